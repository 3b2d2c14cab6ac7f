//! Removes a node without losing anything that the other nodes need.
//!
//! The steps, in order: wait until no other node retains a message for its devices, make sure that the authority's key stays in
//! the cluster, let the leader move the node's vote (see [`ringhold_cluster::control`]), and delete the member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::{Command, NodeNumber, State};
use ringhold_wire::wire::{Code, Failed, admin};

use super::Admin;
use super::cluster::{ClusterAdmin, refusal};
use crate::membership::Cluster;
use crate::membership::issue::KeyStays;

/// How long a quorum may take to confirm the replicated state.
const AGREED_TIMEOUT: Duration = Duration::from_secs(2);
/// The first version of the agreed state whose release takes the vote from a node before it removes the node.
const VOTES_FIRST_SINCE: u16 = 3;
/// A voter that the leader has not heard from for this long may be gone.
const SILENT_MS: u64 = 2_000;

impl Admin {
    pub(super) async fn remove(&self, cluster: &Arc<Cluster>, node: NodeNumber) -> Result<admin::Response, Failed> {
        let unchanged = |code: Code, why: String| Failed::new(code, why).context("nothing was changed");
        let state =
            cluster.control().read(AGREED_TIMEOUT).await.map_err(|why| unchanged(Code::NoQuorum, why.to_string()))?;
        State::clone(&state).apply(Command::Remove { node }).map_err(|refused| refusal(&refused))?;
        self.migrator.finish_with(node).await.map_err(|why| Failed::new(Code::Unavailable, why))?;
        match cluster.keep_key(&state, node).await.map_err(|why| unchanged(Code::Conflict, why))? {
            KeyStays::Here => {}
            // This node is the one that is removed, and another has to fetch the key from here.
            KeyStays::With(other) => return self.ask_other(cluster, other, admin::Request::Remove { node }).await,
        }
        if let Some(leader) = cluster.control().leader().and_then(|leader| state.nodes.get(&(leader as NodeNumber)))
            && leader.versions.1 < VOTES_FIRST_SINCE
        {
            let heard = ClusterAdmin(cluster).heard().await;
            let is_silent = |voter: &NodeNumber| heard.get(voter).is_none_or(|ms| *ms > SILENT_MS);
            let voters = cluster.control().members().voters.into_iter().map(|voter| voter as NodeNumber).collect();
            if let Some(silent) = too_few(&voters, node, is_silent) {
                let named = |number: &NodeNumber| state.nodes.get(number).map_or("?", |member| &member.name);
                let silent: Vec<String> = silent.iter().map(|number| format!("`{}`", named(number))).collect();
                return Err(unchanged(
                    Code::NoQuorum,
                    format!(
                        "the other nodes would have no quorum without this node, because these voters do not answer: \
                     {}. Start them, or remove them first",
                        silent.join(", ")
                    ),
                ));
            }
        }
        ClusterAdmin(cluster).answer(admin::Request::Remove { node }).await
    }
}

/// Returns the silent voters if the live voters would not form a quorum without this node.
fn too_few(
    voters: &BTreeSet<NodeNumber>,
    without: NodeNumber,
    is_silent: impl Fn(&NodeNumber) -> bool,
) -> Option<Vec<NodeNumber>> {
    let others = voters.iter().copied().filter(|voter| *voter != without);
    let (silent, live): (Vec<_>, Vec<_>) = others.partition(is_silent);
    (voters.contains(&without) && 2 * live.len() <= voters.len()).then_some(silent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn those_that_stay_must_be_more_than_half_of_those_that_voted() {
        let too_few = |voters: u32, without, silent: &[u32]| {
            too_few(&(1..=voters).collect(), without, |voter| silent.contains(voter))
        };
        assert_eq!(too_few(3, 2, &[]), None);
        assert_eq!(too_few(3, 2, &[3]), Some(vec![3]));
        assert_eq!(too_few(3, 3, &[3]), None, "the dead one first");
        assert_eq!(too_few(5, 1, &[5]), None);
        assert_eq!(too_few(5, 1, &[4, 5]), Some(vec![4, 5]));
        assert_eq!(too_few(3, 4, &[3]), None, "it does not vote");
    }
}
