//! Finds the devices of the cluster that own shards and do not run, for `health cluster`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringhold_cluster::state::DeviceNumber;
use ringhold_wire::wire::{DeviceVerdict, Health, Request, Response};
use tokio::task::JoinSet;

use super::{Admin, peers};

/// How long a node has to report its devices. A node that takes longer would also count as silent.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Returns why each such device does not run.
    pub(super) async fn stopped_devices(&self) -> BTreeMap<DeviceNumber, String> {
        let cluster = &self.router.cluster;
        let state = cluster.state();
        let shards = state.shard_counts();
        let owners: Vec<_> = state.devices.iter().filter(|(number, _)| shards[*number] > 0).collect();
        let mut asked = JoinSet::new();
        let nodes: BTreeSet<_> = owners.iter().map(|(_, device)| device.node).collect();
        for node in nodes.into_iter().filter(|node| *node != cluster.number()) {
            let cluster = cluster.clone();
            asked.spawn(async move {
                let health = match peers::query(&cluster, node, Request::Health, REPORT_TIMEOUT).await {
                    Ok(Response::Health(health)) => Ok(health),
                    Ok(_) => Err(peers::unexpected().text),
                    Err(failed) => Err(failed.text),
                };
                (node, health)
            });
        }
        let mut reports = BTreeMap::from_iter(asked.join_all().await);
        reports.insert(cluster.number(), Ok(self.health()));
        let stopped = owners
            .into_iter()
            .filter_map(|(number, device)| Some((*number, why_stopped(&device.about.name, &reports[&device.node])?)));
        stopped.collect()
    }
}

/// Returns why a device does not run, judging by its node's report. Returns `None` if it runs.
fn why_stopped(name: &str, report: &Result<Health, String>) -> Option<String> {
    match report.as_ref().map(|health| health.devices.iter().find(|device| device.name == name)) {
        Ok(Some(device)) => (device.verdict == DeviceVerdict::Down).then(|| device.reason.clone()),
        Ok(None) => Some("it has not started: see `ringhold health` on that node".into()),
        Err(why) => Some(why.clone()),
    }
}

#[cfg(test)]
mod tests {
    use ringhold_wire::wire::{DeviceHealth, DeviceState, Verdict};

    use super::*;

    #[test]
    fn a_device_runs_only_if_its_node_reports_that() {
        let device = |name: &str, verdict| DeviceHealth {
            name: name.into(),
            state: DeviceState::Running,
            verdict,
            reason: "the reason".into(),
        };
        let devices = vec![device("slow", DeviceVerdict::Degraded), device("failed", DeviceVerdict::Down)];
        let verdict = Verdict { ok: true, reasons: Vec::new() };
        let report = Ok(Health::new(verdict, Vec::new(), devices));
        assert_eq!(why_stopped("slow", &report), None);
        assert_eq!(why_stopped("failed", &report).unwrap(), "the reason");
        assert!(why_stopped("cpu0@1", &report).unwrap().contains("has not started"));
        assert_eq!(why_stopped("slow", &Err("it is starting".into())).unwrap(), "it is starting");
    }
}
