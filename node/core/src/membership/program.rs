//! Records the source file that a node runs in the agreed state, and finds the one for a node that starts without a file.

use std::time::Duration;

use ringhold_actor::registry::Registry;
use ringhold_cluster::state::{Command, NewRevision};
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::wire::program::RevisionSource;
use tokio::time::timeout;

use super::protocol::NotJoined;
use super::{Cluster, Error, LastView, join, stopped_member};
use crate::runtime::signal::WaitsFor;

/// The timeout for one proposal, and the longest pause before the next.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A data directory's knowledge of its node's program.
pub(crate) enum StoredProgram {
    /// The revision to start, or `None` for the types of the binary.
    Known(Option<Box<RevisionSource>>),
    /// The node belongs to no cluster yet.
    NewNode,
    /// The node has joined with a source file, but has not yet received the agreed state.
    NotReceived,
}

/// Reads the program of a stopped node.
///
/// # Errors
/// If the log cannot be read.
pub(crate) fn stored_program(log: &RaftLog, view: Option<LastView>) -> Result<StoredProgram, Error> {
    let Some(logged) = stopped_member(log)? else { return Ok(StoredProgram::NewNode) };
    // A node that rejoins has lost entries that its view includes. After a recovery, the view belongs to the old cluster.
    let viewed = view.map(LastView::into_member).filter(|viewed| {
        let index = |last: Option<(u64, u64)>| last.map(|(_, index)| index);
        viewed.number == logged.number && index(viewed.known.last) > index(logged.known.last)
    });
    let member = viewed.unwrap_or(logged);
    let state = &member.known.state;
    if !state.nodes.contains_key(&member.number) && join::has_joined_with_source(log)? {
        return Ok(StoredProgram::NotReceived);
    }
    let source = state.source_to_start(member.number);
    Ok(StoredProgram::Known(source.map(Box::new)))
}

impl Cluster {
    /// Records the registry's source file, if it has one. Waits for a quorum.
    pub(crate) async fn record_program(&self, registry: &Registry) {
        let author = format!("node {}", self.known.lock().name);
        let Some(new) = NewRevision::of(registry, author, self.options.network.wall_us()) else {
            if let Some(revision) = self.state().current_revision() {
                tracing::warn!(
                    "the node runs only its binary's actor types, but other nodes run revision {revision} of the cluster's \
                     program. To run that too, print it with `ringhold program source`, and name it with `--actors`"
                );
            }
            return;
        };
        let node = self.number();
        loop {
            let seen = self.changes();
            if self.state().has_recorded(node, &new) || self.state().deployed_revision().is_some() {
                // Commands beside the running node read its revision from the view.
                self.store_view().await;
                return;
            }
            let command = Command::RunProgram { node, run: self.incarnation, revision: Box::new(new.clone()) };
            match self.control().propose(command, ATTEMPT_TIMEOUT).await {
                Ok(Ok(_)) => {}
                // Another process has started as this node, so this one is about to be dismissed.
                Ok(Err(refused)) => return tracing::warn!("cannot record the node's source file: {refused}"),
                Err(why) => tracing::warn!("cannot record the node's source file yet: {why}"),
            }
            // The command must be in this node's own log before a start without the file can rely on it.
            let _ = timeout(RETRY_INTERVAL, self.changed(seen)).await;
        }
    }

    /// Asks the nodes in `node.join` for the revision that a new node is to run. Waits for them as joining does.
    pub(crate) async fn ask_for_program(&self, waits_for: &WaitsFor) -> Result<Option<RevisionSource>, Error> {
        join::ask_for_program(self, waits_for).await
    }

    /// Answers a node that is about to join without a source file.
    pub(super) async fn program_for_new_node(&self, cluster_name: String) -> Result<Option<RevisionSource>, NotJoined> {
        let state = self.state_for_joining(cluster_name).await?;
        let own = self.number();
        let has_source = state.nodes.get(&own).is_some_and(|member| member.has_source());
        if has_source && state.current_revision().is_none() {
            return Err(self.is_starting());
        }
        Ok(state.current_source())
    }
}
