//! At shutdown, hands the node's actors over to the nodes that will run its devices next.

use std::time::Duration;

use ringhold_cluster::state::NodeNumber;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Migrator;
use crate::messaging::SETTLE_INTERVAL;

impl Migrator {
    /// Returns whether the node's devices can resume from checkpoints, so that they need not drain before it shuts
    /// down.
    pub fn hands_over(&self) -> bool {
        self.router.routes.present().all(|device| device.checkpointing.is_on())
    }

    /// Makes the last checkpoint of each device, and waits until other nodes have received all messages that local
    /// actors sent them. Returns false if any of this did not succeed within `limit`. The node must already have
    /// stopped admitting messages. It does not wait longer than `host_limit` for a device whose host is down.
    pub async fn hand_over(&self, limit: Duration, host_limit: Duration) -> bool {
        self.router.lanes.finish_taking();
        self.router.routes.present().for_each(|device| device.hold_to_end());
        let mut ending = JoinSet::new();
        for device in self.router.routes.present().cloned() {
            let tasks = self.tasks.clone();
            ending.spawn(device.hand_over(self.router.clone(), limit, host_limit, move |task| drop(tasks.send(task))));
        }
        let ended = async {
            let mut all = true;
            while let Some(made) = ending.join_next().await {
                all &= made.unwrap_or_else(|e| std::panic::resume_unwind(e.into_panic()));
            }
            all
        };
        let (ended, sent) = tokio::join!(biased; ended, timeout(limit, self.sent_all()));
        if sent.is_err() {
            tracing::error!(
                "the node is exiting before all messages from its actors have arrived: {}",
                self.on_its_way()
            );
        }
        ended && sent.is_ok()
    }

    /// Describes the messages that [`Migrator::sent_all`] is still waiting for.
    fn on_its_way(&self) -> String {
        let state = self.router.cluster.state();
        let name = |node: NodeNumber| match state.nodes.get(&node) {
            Some(member) => format!("node `{}`", member.name),
            None => format!("node {node}"),
        };
        let unsent = self.router.lanes.unsent().into_iter();
        let mut parts: Vec<String> = unsent.map(|(node, bytes)| format!("{bytes} bytes for {}", name(node))).collect();
        if self.router.moving.is_under_way() {
            parts.push("messages held for shards that are migrating".into());
        }
        match parts.is_empty() {
            true => "the last messages have just arrived".into(),
            false => parts.join(", "),
        }
    }

    /// Waits until no message is in flight to a reachable node, or held for migrating shards.
    async fn sent_all(&self) {
        while self.router.moving.is_under_way() || !self.router.lanes.are_quiet() {
            sleep(SETTLE_INTERVAL).await;
        }
    }
}
