//! Collects the state of the cluster's disks for `health cluster`: the results of scrubbing, missing replicas, and failing backups.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_wire::wire::admin::{self, Disks};
use ringhold_wire::wire::{Request, Response, Severity};
use tokio::task::JoinSet;

use super::{Admin, peers};
use crate::telemetry::health::{disks, handlers};

/// How long a node has to report its results.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    pub(super) async fn disks(&self) -> Disks {
        let cluster = &self.router.cluster;
        let (state, own) = (cluster.state(), cluster.number());
        let mut asked = JoinSet::new();
        for node in state.nodes.keys().copied().filter(|node| *node != own) {
            let cluster = cluster.clone();
            asked.spawn(async move {
                let ask = |request| peers::query(&cluster, node, request, REPORT_TIMEOUT);
                (node, tokio::join!(biased; ask(Request::Cluster(admin::Request::Scrub)), ask(Request::Health)))
            });
        }
        let here = self.router.scrubs.read().map(|scrub| (own, scrub));
        // A node without checkpoints does not scrub, and its commits wait for nothing.
        let waiting = if here.is_some() { disks::waiting(&state, None) } else { Vec::new() };
        let (mut scrubs, mut findings) = (BTreeMap::from_iter(here), self.health().findings);
        for (node, (scrub, health)) in BTreeMap::from_iter(asked.join_all().await) {
            if let Ok(Response::Cluster(admin::Response::Scrub(Some(scrub)))) = scrub {
                scrubs.insert(node, scrub);
            }
            if let Ok(Response::Health(health)) = health {
                findings.extend(health.findings);
            }
        }
        // Most warnings of a node follow from the agreed state, but only the node knows why its backups fail.
        let mut warnings = [disks::warnings(&state, None), handlers::warnings(&state)].concat();
        for (severity, text) in findings {
            if severity == Severity::Warning && !warnings.contains(&text) {
                warnings.push(text);
            }
        }
        Disks { scrubs, warnings, waiting }
    }
}
