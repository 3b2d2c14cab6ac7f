//! Collects recent metrics, slow asks and traces from all nodes.

use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::NodeNumber;
use ringhold_wire::wire::recent::{self, Found};
use ringhold_wire::wire::{Failed, Request, Response, SilentNode};
use tokio::task::JoinSet;

use super::{Admin, peers};
use crate::membership::Cluster;
use crate::telemetry::recent::merge;

/// How long another node has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    pub(super) async fn recent(&self, request: recent::Request) -> recent::Response {
        let cluster = &self.router.cluster;
        let (mut asked, mut others, mut silent) = (JoinSet::new(), Vec::new(), Vec::new());
        let state = cluster.state();
        for (&number, member) in state.nodes.iter().filter(|(n, _)| request.all_nodes && **n != cluster.number()) {
            let (node, cluster) = (member.name.clone(), cluster.clone());
            asked.spawn(async move {
                ask(cluster, number, request).await.map_err(|failed| SilentNode { node, why: failed.text })
            });
        }
        let own = self.recent.find(request.query, Tenant(request.tenant));
        for answer in asked.join_all().await {
            match answer {
                Ok(found) => others.push(found),
                Err(node) => silent.push(node),
            }
        }
        silent.sort_by(|one, other| one.node.cmp(&other.node));
        recent::Response { found: merge(own, others), silent }
    }
}

/// Asks another node for its own part.
async fn ask(cluster: Arc<Cluster>, node: NodeNumber, request: recent::Request) -> Result<Found, Failed> {
    let request = Request::Recent(recent::Request { all_nodes: false, ..request });
    match peers::query(&cluster, node, request, ANSWER_TIMEOUT).await? {
        Response::Recent(response) => Ok(response.found),
        _ => Err(peers::unexpected()),
    }
}
