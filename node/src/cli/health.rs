//! `health`.

use ringhold_wire::wire::{DeviceHealth, DeviceVerdict, Health, Refused, Severity, Verdict};
use serde_json::json;

use super::cluster::balance;
use super::connect;
use super::output::{Output, Table};
use super::{Globals, HealthOf};
use crate::client::Error;
use crate::client::admin::Admin;
use crate::exit::{self, Failure};
use ringhold_node::telemetry::health::report::Reports;

pub fn run(globals: &Globals, of: HealthOf, output: Output) -> Result<u8, Failure> {
    if of == HealthOf::Cluster {
        return connect::run(globals, async |admin| {
            let (verdict, disks) = balance::health(admin).await?;
            let ok = verdict.ok && disks.reasons.is_empty();
            let reasons = [verdict.reasons, disks.reasons].concat();
            let value = json!({"cluster": ok, "reasons": reasons, "warnings": disks.warnings, "scrubs": disks.scrubs});
            output.result(value, || {
                let first = if ok { "the cluster is well" } else { "the cluster is not well" };
                let warnings = disks.warnings.iter().map(|warning| format!("warning: {warning}"));
                let lines = std::iter::once(first.to_owned()).chain(reasons.clone()).chain(warnings);
                lines.chain(disks.lines.clone()).map(|line| format!("{line}\n")).collect()
            });
            Ok(if ok { exit::OK } else { exit::FAILED })
        });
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
