//! Collects the state of the cluster's disks for `health cluster`: the results of scrubbing, and missing replicas.

use std::time::Duration;

use ringhold_wire::wire::admin::{self, Disks};
use ringhold_wire::wire::{Request, Response};
use tokio::task::JoinSet;

use super::{Admin, peers};
use crate::telemetry::health::{disks, handlers};

/// How long a node has to report its results.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Nodes that read this version of the agreed state scrub, and know [`admin::Request::Scrub`].
const SCRUBS_SINCE: u16 = 4;

impl Admin {
    pub(super) async fn disks(&self) -> Disks {
        let cluster = &self.router.cluster;
        let (state, own) = (cluster.state(), cluster.number());
        let mut asked = JoinSet::new();
        for (&node, _) in state.nodes.iter().filter(|(node, member)| **node != own && member.versions.1 >= SCRUBS_SINCE)
        {
            let cluster = cluster.clone();
            asked.spawn(async move {
                match peers::query(&cluster, node, Request::Cluster(admin::Request::Scrub), REPORT_TIMEOUT).await {
                    Ok(Response::Cluster(admin::Response::Scrub(scrub))) => Some((node, scrub?)),
                    _ => None,
                }
            });
        }
        let here = self.router.scrubs.read().map(|scrub| (own, scrub));
        // A node without checkpoints does not scrub, and its commits wait for nothing.
        let waiting = if here.is_some() { disks::waiting(&state, None) } else { Vec::new() };
        let scrubs = asked.join_all().await.into_iter().flatten().chain(here).collect();
        Disks { scrubs, warnings: [disks::warnings(&state, None), handlers::warnings(&state)].concat(), waiting }
    }
}
