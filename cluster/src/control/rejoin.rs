//! Lets a member that has lost its log return under its number, with a new log.
//!
//! The node has forgotten its votes and acknowledgements, so to Raft it is a new member. The leader removes the former one, which
//! needs a quorum of the other voters, and adds the new one as a learner. The agreed state does not change, so the node keeps its
//! devices and replicas.
//!
//! The entries that the new log receives name the former member as a voter. So the node does not campaign before its log names its
//! new identity. It cannot vote before then either, because requests are addressed to an identity.

use std::sync::Weak;
use std::time::Duration;

use ringhold_storage::raft_log::{self, RaftLog};
use tokio::time::{sleep, timeout};

use super::network::{Answer, Request, Sender};
use super::{Control, Error, Inner};
use crate::state::{NodeNumber, Refused};

/// The record of a log that replaces a lost one: the addresses of the other members, one on each line.
const RECORD: &str = "rejoins";
/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(500);

/// Marks a new log as the replacement for the lost log of a member, whose peers were last seen at these addresses.
///
/// # Errors
/// If the log cannot be written.
pub fn prepare(log: &RaftLog, addresses: &[String]) -> Result<(), raft_log::Error> {
    log.set_record(RECORD, addresses.join("\n").as_bytes())
}

/// Returns the addresses that were passed to [`prepare`], if the log is a replacement.
pub(super) fn addresses(log: &RaftLog) -> Result<Option<Vec<String>>, raft_log::Error> {
    Ok(log.record(RECORD)?.map(|text| String::from_utf8_lossy(&text).lines().map(String::from).collect()))
}

/// Asks the leader to replace the former member, until this node's log says that it has.
pub(super) async fn run(control: Weak<Inner>, addresses: Vec<String>) {
    loop {
        let Some(control) = control.upgrade().map(Control) else { return };
        if control.has_own_identity() {
            control.0.consensus.set_rejoining(None);
            return control.0.consensus.stand_for_election().await;
        }
        let (seen, mut places) = (control.changes(), control.0.places.lock().clone());
        places.extend(addresses.iter().cloned());
        let asked = places.iter().map(async |address| {
            let why = match control.0.links.ask_address(address, &Request::Rejoin, control.0.timing.change).await {
                Ok(Answer::More) => "it is sending the log".into(),
                Ok(Answer::NotLeader) => "it is not the leader".into(),
                Ok(Answer::Failed(why)) | Err(why) => why,
                Ok(_) => "unexpected response".into(),
            };
            format!("{address}: {why}")
        });
        let reasons = tokio::select! {
            biased;
            () = control.until_own_identity(seen) => continue,
            reasons = futures_util::future::join_all(asked) => reasons,
        };
        control.0.consensus.set_rejoining(Some(reasons.join("; ")));
        drop(control);
        sleep(PAUSE).await;
    }
}

impl Control {
    /// Returns the other nodes' last answers, while this node waits for the leader to accept its new log.
    pub fn rejoining(&self) -> Option<String> {
        self.0.consensus.rejoining()
    }

    /// Returns whether the membership in this node's log names that log.
    pub(super) fn has_own_identity(&self) -> bool {
        self.0.consensus.peer(self.0.number).is_some_and(|peer| peer.log == self.0.identity)
    }

    async fn until_own_identity(&self, mut seen: u64) {
        while !self.has_own_identity() {
            seen = timeout(PAUSE, self.changed(seen)).await.unwrap_or(seen);
        }
    }

    /// On the leader, replaces the member with the sender's number by the sender. An interrupted call can be repeated.
    pub(super) async fn let_rejoin(&self, sender: &Sender) -> Result<(), Error> {
        let (number, node) = (sender.number, sender.number as NodeNumber);
        if self.leader() != Some(self.number()) {
            return Err(Error::NotLeader(self.leader()));
        }
        if !self.state().nodes.contains_key(&node) {
            return Err(Error::Change(Refused::Removed(node).to_string()));
        }
        if sender.address.is_empty() {
            return Err(Error::Change(format!("node {number} has not named its address yet")));
        }
        if self.0.consensus.peer(number).is_some_and(|former| former.log != sender.log) {
            if number == self.number()
                || self.heard().get(&number).is_some_and(|ago| *ago < self.0.timing.election_max * 2)
            {
                return Err(Error::Change(format!("node {number} was running with its former log a moment ago")));
            }
            let _leaving = self.demote(node, self.0.timing.change).await?;
            self.remove(number).await?;
            tracing::warn!("node {number} has lost its Raft log, and rejoins as a learner");
        }
        self.add_learner(number, &sender.address).await
    }
}
