//! Removes a node without losing anything that the other nodes need.
//!
//! The steps, in order: wait until no other node retains a message for its devices, make sure that the authority's key stays in
//! the cluster, let the node give up its credentials, let the leader move the node's vote (see [`ringhold_cluster::control`]), and
//! delete the member.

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
        cluster.announce_removal(&state, node).await;
        ClusterAdmin(cluster).answer(admin::Request::Remove { node }).await
    }
}
