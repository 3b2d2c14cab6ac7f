//! Collects the health of all nodes and the results of their scrubbing, for `health cluster`.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_wire::wire::admin::{self, Disks};
use ringhold_wire::wire::{Request, Response};
use tokio::task::JoinSet;

use super::{Admin, peers};

/// How long a node has to report. A node that takes longer would also count as silent.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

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
        let mut scrubs = BTreeMap::from_iter(self.router.scrubs.read().map(|scrub| (own, scrub)));
        let mut health = BTreeMap::from([(own, Ok(self.health()))]);
        for (node, (scrub, report)) in asked.join_all().await {
            if let Ok(Response::Cluster(admin::Response::Scrub(Some(scrub)))) = scrub {
                scrubs.insert(node, scrub);
            }
            let report = match report {
                Ok(Response::Health(report)) => Ok(report),
                Ok(_) => Err(peers::unexpected().text),
                Err(failed) => Err(failed.text),
            };
            health.insert(node, report);
        }
        Disks { scrubs, health }
    }
}
