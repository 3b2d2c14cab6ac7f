//! `health`.

use ringhold_wire::wire::admin::{Disks, Node, Scrub};
use ringhold_wire::wire::{DeviceHealth, DeviceVerdict, Health, Refused, Severity, Verdict};
use serde_json::{Value, json};

use super::connect;
use super::output::{Output, Table, counted, printable, span};
use super::{Globals, HealthOf};
use crate::client::Error;
use crate::client::admin::Admin;
use crate::client::admin::health::problems;
use crate::client::admin::report::node_name;
use crate::exit::{self, Failure};
use ringhold_node::telemetry::health::report::Reports;

pub fn run(globals: &Globals, of: HealthOf, output: Output) -> Result<u8, Failure> {
    if of == HealthOf::Cluster {
        return connect::run(globals, async |admin| cluster(admin, output).await);
    }
    let tell = |health: Health| {
        let ok = match of {
            HealthOf::Live => told("live", &health.live, output),
            HealthOf::Ready => told("ready", &health.ready, output),
            HealthOf::Devices => {
                output.result(json!({"devices": health.devices}), || devices_text(&health.devices));
                // A node that is starting has none yet.
                !health.devices.is_empty() && health.devices.iter().all(|device| device.verdict != DeviceVerdict::Down)
            }
            HealthOf::Cluster => unreachable!("it was asked for above"),
        };
        Ok(if ok { exit::OK } else { exit::FAILED })
    };
    connect::run_or(
        globals,
        |_| (),
        async |admin: &Admin| tell(admin.health().await?),
        |error| match error {
            Error::Refused { refused: Refused::Starting(waits_for), .. } => tell(starting(waits_for)),
            Error::Refused { refused: Refused::Stopping, .. } => tell(draining()),
            error => Err(error.into()),
        },
    )
}

async fn cluster(admin: &Admin, output: Output) -> Result<u8, Failure> {
    let status = admin.status().await?;
    let (balance, disks) = tokio::join!(admin.balance(), admin.disks());
    let Disks { scrubs, health } = disks?;
    let problems = problems(&status, balance.as_ref().ok(), &health);
    let texts = |is_error| Vec::from_iter(problems.iter().filter(|one| one.is_error == is_error).map(|one| &one.text));
    let (reasons, warnings) = (texts(true), texts(false));
    let scrubs = status.nodes.iter().filter_map(|node| Some(describe_scrub(node, scrubs.get(&node.number)?)));
    let (lines, scrubs): (Vec<String>, Vec<Value>) = scrubs.unzip();
    let ok = reasons.is_empty();
    output.result(json!({"cluster": ok, "reasons": reasons, "warnings": warnings, "scrubs": scrubs}), || {
        let mut text = match warnings.len() as u64 {
            _ if !ok => "the cluster is not well\n".into(),
            0 => "the cluster is well\n".into(),
            count => format!("the cluster is well, apart from {}\n", counted(count, "warning")),
        };
        text.extend(reasons.iter().map(|reason| printable(reason) + "\n"));
        text.extend(warnings.iter().map(|warning| format!("warning: {}\n", printable(warning))));
        text + &lines.concat()
    });
    Ok(if ok { exit::OK } else { exit::FAILED })
}

/// Returns the results of a node's scrubbing as a line, and in JSON.
fn describe_scrub(
    node: &Node,
    Scrub { completed, age_ms, found, repaired, unrepaired, .. }: &Scrub,
) -> (String, Value) {
    let name = node_name(node);
    let age_ms = (*completed > 0).then_some(*age_ms);
    let age = age_ms.map_or("not scrubbed since its start".into(), |ms| format!("scrubbed {} ago", span(ms)));
    let line = match found {
        0 => format!("{name}: {age}\n"),
        _ => format!("{name}: {age}; damage found {}, {}\n", counted(*found, "time"), counted(*repaired, "repair")),
    };
    let value = json!({
        "node": node.number,
        "name": node.name,
        "age_ms": age_ms,
        "found": found,
        "repaired": repaired,
        "unrepaired": unrepaired,
    });
    (line, value)
}

/// Returns the health of a node that reports that it is starting: it answers, so it is live.
fn starting(waits_for: String) -> Health {
    let reports = Reports::default();
    reports.waits_for.set(waits_for);
    reports.report().health
}

/// Returns the health of a node that refuses clients because it drains: it answers, so it is live.
fn draining() -> Health {
    let findings = vec![(Severity::Error, "the node is draining".into())];
    Health::new(Verdict { ok: true, reasons: Vec::new() }, findings, Vec::new())
}

/// Prints a verdict as the HTTP endpoint does.
fn told(what: &str, verdict: &Verdict, output: Output) -> bool {
    output.result(json!({what: verdict.ok, "reasons": verdict.reasons}), || {
        let first = if verdict.ok { what.to_string() } else { format!("not {what}") };
        std::iter::once(&first).chain(&verdict.reasons).map(|line| format!("{line}\n")).collect()
    });
    verdict.ok
}

fn devices_text(devices: &[DeviceHealth]) -> String {
    let mut table = Table::new(["DEVICE", "VERDICT", "WHY"]);
    for device in devices {
        let verdict = match device.verdict {
            DeviceVerdict::Well => "well",
            DeviceVerdict::Degraded => "degraded",
            DeviceVerdict::Down => "down",
        };
        table.row([device.name.clone(), verdict.into(), device.reason.clone()]);
    }
    table.text()
}
