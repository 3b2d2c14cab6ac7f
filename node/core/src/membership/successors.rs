//! Checks whether other nodes could take over this node's devices, while this node still runs them.

use std::collections::BTreeSet;
use std::time::Duration;

use ringhold_cluster::control::failover;
use ringhold_cluster::state::NodeNumber;
use tokio::task::JoinSet;

use super::Cluster;
use super::calls::call;
use super::protocol::{Message, Reply};

impl Cluster {
    /// Returns whether every local device that owns shards could fail over to a node that has a complete replica and
    /// serves clients. Returns false if no local device owns shards. Only nodes that answer `within` the timeout count,
    /// and each node tests its disk with a write before it answers.
    pub(crate) async fn has_successors(&self, within: Duration) -> bool {
        let (state, own) = (self.state(), self.number());
        let has_shards = |device| state.shards_of(device).next().is_some();
        let run: Vec<_> = state.devices_of(own).filter(|(number, _)| has_shards(*number)).collect();
        let others: BTreeSet<NodeNumber> = run.iter().flat_map(|(_, device)| device.in_sync.iter().copied()).collect();
        let mut asked = JoinSet::new();
        for number in others.into_iter().filter(|other| *other != own) {
            let Some(member) = state.nodes.get(&number).cloned() else { continue };
            let (peers, address) = (self.peers.clone(), self.control().address_of(number.into(), &member.address));
            asked.spawn(async move {
                let answer = call(&peers, &address, Some(member.id), &Message::Serves, within).await;
                matches!(answer, Ok(Reply::Serves(true))).then_some(number)
            });
        }
        let mut serve = BTreeSet::new();
        while let Some(answer) = asked.join_next().await {
            serve.extend(answer.ok().flatten());
        }
        let taken_over = failover::choose(&state, own, &serve, false);
        !run.is_empty() && run.iter().all(|(number, _)| taken_over.contains_key(number))
    }
}
