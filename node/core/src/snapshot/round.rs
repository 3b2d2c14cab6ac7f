//! The coordinator's side of one attempt: it sends each step to all nodes, and records their answers.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::wire::Failed;
use tokio::task::JoinSet;

use super::{Snapshots, unexpected};
use crate::membership::{Purpose, Reached, SnapshotRequest, SnapshotResponse, SnapshotStep as Step};

/// One attempt to take a snapshot.
pub(super) struct Round {
    pub id: u64,
    purpose: Purpose,
    /// The nodes that still take part, with their latest answers.
    pub nodes: BTreeMap<NodeNumber, Reached>,
    /// The nodes that have dropped out, with the reasons.
    pub absent: BTreeMap<NodeNumber, Failed>,
}

impl Round {
    pub fn new(id: u64, purpose: Purpose, nodes: impl IntoIterator<Item = NodeNumber>) -> Round {
        let nodes = nodes.into_iter().map(|node| (node, Reached::default())).collect();
        Round { id, purpose, nodes, absent: BTreeMap::new() }
    }
}

impl Snapshots {
    /// Leads all nodes through a step concurrently. A node that fails, or takes longer than `limit` for one answer, drops out.
    pub(super) async fn step_all(&self, round: &mut Round, step: Step, limit: Duration) {
        let (id, purpose) = (round.id, round.purpose);
        let mut stepping = JoinSet::new();
        for node in round.nodes.keys().copied() {
            let snapshots = self.clone();
            stepping.spawn(async move { (node, snapshots.step_node(node, id, purpose, step, limit).await) });
        }
        for (node, reached) in stepping.join_all().await {
            match reached {
                Ok(reached) => {
                    round.nodes.insert(node, reached);
                }
                Err(failed) => {
                    round.nodes.remove(&node);
                    round.absent.insert(node, failed);
                }
            }
        }
    }

    /// Polls a node until it has completed a step. The participant's own timeouts bound the loop.
    pub(super) async fn step_node(
        &self,
        node: NodeNumber,
        id: u64,
        purpose: Purpose,
        step: Step,
        limit: Duration,
    ) -> Result<Reached, Failed> {
        loop {
            match self.ask(node, SnapshotRequest::Step { id, purpose, step }, limit).await? {
                SnapshotResponse::Reached(Some(reached)) => return Ok(reached),
                SnapshotResponse::Reached(None) => {}
                _ => return Err(unexpected()),
            }
        }
    }
}
