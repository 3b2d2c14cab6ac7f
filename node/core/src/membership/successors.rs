//! Whether other nodes can take over what this one runs, while it still runs it.

use std::collections::BTreeSet;
use std::time::Duration;

use ringhold_cluster::control::failover;
use ringhold_cluster::state::{Member, NodeNumber};
use tokio::task::JoinSet;

use super::Cluster;
use super::calls::call;
use super::protocol::{Message, Reply};

/// The first version of the agreed state whose release answers [`Message::Serves`].
const ANSWERS_SINCE: u16 = 3;

impl Cluster {
    /// Returns whether every device of this node that has shards could start on another node, which has a complete copy of it and
    /// serves clients itself. That is so only if there is such a device. Only nodes that answer `within` this time count, and a
    /// node writes to its disk before it answers.
    pub(crate) async fn has_successors(&self, within: Duration) -> bool {
        let (state, own) = (self.state(), self.number());
        let has_shards = |device| state.shards_of(device).next().is_some();
        let run: Vec<_> = state.devices_of(own).filter(|(number, _)| has_shards(*number)).collect();
        let others: BTreeSet<NodeNumber> = run.iter().flat_map(|(_, device)| device.in_sync.iter().copied()).collect();
        let mut asked = JoinSet::new();
        let answers = |member: &&Member| member.versions.1 >= ANSWERS_SINCE;
        for number in others.into_iter().filter(|other| *other != own) {
            let Some(member) = state.nodes.get(&number).filter(answers).cloned() else { continue };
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
