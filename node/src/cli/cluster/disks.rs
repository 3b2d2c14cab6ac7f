//! The disk checks of `health cluster`: damage, repairs, the age of the last scrub, and replies that depend on one disk.

use ringhold_wire::wire::admin::{Disks, Scrub, Status};
use serde_json::{Value, json};

use super::super::output::{counted, span};
use crate::client::admin::Admin;

/// The state of the cluster's disks, in words.
#[derive(Default)]
pub struct DiskHealth {
    /// Why the cluster is not well.
    pub reasons: Vec<String>,
    /// Risks in spite of which the cluster is well.
    pub warnings: Vec<String>,
    /// The results of scrubbing: a line and a JSON object for each node.
    pub lines: Vec<String>,
    pub scrubs: Vec<Value>,
}

/// Asks for the state of the disks.
pub(super) async fn health(admin: &Admin, status: &Status) -> DiskHealth {
    match admin.disks().await {
        Ok(disks) => describe(status, disks),
        Err(_) => {
            DiskHealth { warnings: vec!["the node did not report the state of the disks".into()], ..Default::default() }
        }
    }
}

fn describe(status: &Status, Disks { scrubs, warnings, waiting }: Disks) -> DiskHealth {
    let mut health = DiskHealth { reasons: waiting, warnings, ..DiskHealth::default() };
    for node in &status.nodes {
        let Some(Scrub { completed, age_ms, found, repaired, unrepaired, .. }) = scrubs.get(&node.number) else {
            continue;
        };
        let name = format!("node {} ({})", node.number, node.name);
        health.reasons.extend(unrepaired.iter().map(|damage| format!("{name} has damaged data: {damage}")));
        let age_ms = (*completed > 0).then_some(*age_ms);
        let age = age_ms.map_or("not scrubbed since its start".into(), |ms| format!("scrubbed {} ago", span(ms)));
        health.lines.push(match found {
            0 => format!("{name}: {age}"),
            _ => format!("{name}: {age}; damage found {}, {}", counted(*found, "time"), counted(*repaired, "repair")),
        });
        health.scrubs.push(json!({
            "node": node.number,
            "name": node.name,
            "age_ms": age_ms,
            "found": found,
            "repaired": repaired,
            "unrepaired": unrepaired,
        }));
    }
    health
}
