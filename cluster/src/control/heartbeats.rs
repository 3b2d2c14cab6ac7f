//! Heartbeats that do not wait for the disk.
//!
//! openraft neither sends nor acknowledges heartbeats while it writes its log. Leases are based on acknowledged
//! heartbeats, so one slow sync would pause every node and then cause an election. While a write is pending, and until
//! it [counts as hung](super::LOG_HUNG_AFTER), this module sends and acknowledges heartbeats in openraft's place. They
//! are ordinary empty `AppendEntries` messages, so the peer may run any release.
//!
//! An acknowledgement makes two promises, and neither needs the disk:
//!
//! - The follower has not voted for another leader. [`LogWatch::vote`] changes before any vote is written or sent.
//! - The follower stores the log up to `prev_log_id`, which it has already confirmed to the same leader.

use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::Timing;
use super::log_watch::LogWatch;
use super::network::{Answer, Links, Request, Rpc};
use super::running::Consensus;
use super::types::{LogId, Types, Vote};

/// The follower's side: the last leader whose message Raft accepted, and how much of that leader's log is durable here.
#[derive(Default)]
pub(super) struct Confirmed(Mutex<Option<(Vote, Option<LogId>)>>);

impl Confirmed {
    /// Passes a leader's message to Raft and returns the response. If Raft is waiting for the disk, a heartbeat is
    /// acknowledged directly, and Raft processes it later.
    pub async fn append(
        &self,
        consensus: &Consensus,
        timing: &Timing,
        request: AppendEntriesRequest<Types>,
    ) -> Result<StreamAppendResult<Types>, String> {
        let (vote, is_heartbeat) = (request.vote, request.entries.is_empty());
        let last = request.entries.last().map(|entry| entry.log_id()).or(request.prev_log_id);
        let without_raft = async {
            loop {
                sleep(timing.heartbeat / 8).await;
                if self.may_acknowledge(consensus.leading().log(), vote, last) {
                    return;
                }
            }
        };
        let raft = consensus.raft();
        let response = tokio::select! {
            biased;
            response = raft.append_entries(request) => response.map_err(|e| e.to_string())?.map_err(Into::into),
            () = without_raft, if is_heartbeat => return Ok(Ok(last)),
        };
        if response.is_ok() {
            let mut confirmed = self.0.lock();
            let before = confirmed.filter(|(of, _)| *of == vote).and_then(|(_, before)| before);
            *confirmed = Some((vote, last.max(before)));
        }
        Ok(response)
    }

    fn may_acknowledge(&self, log: &LogWatch, vote: Vote, up_to: Option<LogId>) -> bool {
        let is_confirmed = self.0.lock().is_some_and(|(of, confirmed)| of == vote && up_to <= confirmed);
        is_confirmed && log.vote() == Some(vote) && log.pending_for().is_some() && !log.is_hung()
    }
}

/// The leader's side: sends heartbeats while Raft waits for the disk. On every node, this task also measures timer
/// delay. Never returns.
pub(super) async fn stand_in(consensus: Arc<Consensus>, links: Links, timing: Timing) {
    let mut sending = FuturesUnordered::new();
    loop {
        let seen = consensus.changes().count();
        if consensus.members().addresses.len() < 2 {
            consensus.changes().since(seen).await;
            continue;
        }
        let due = Instant::now() + timing.heartbeat;
        loop {
            tokio::select! {
                biased;
                Some(()) = sending.next() => {}
                () = sleep_until(due) => break,
            }
        }
        consensus.leading().record_lateness(due.elapsed());
        let log = consensus.leading().log();
        // A committed vote for itself means that the node was elected. Raft's metrics show the election only after the
        // first writes.
        let leads = |vote: &Vote| vote.committed && vote.leader_id.voted_for == consensus.number();
        if let Some(vote) = log.vote().filter(leads)
            && log.pending_for().is_some()
            && !log.is_hung()
        {
            for to in consensus.members().addresses.into_keys().filter(|to| *to != consensus.number()) {
                sending.push(send(&consensus, &links, &timing, vote, to));
            }
        }
    }
}

async fn send(consensus: &Consensus, links: &Links, timing: &Timing, vote: Vote, to: u64) {
    let Some(peer) = consensus.peer(to) else { return };
    let heartbeat = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let request = Request::Raft { to, log: peer.log, rpc: Rpc::Append(heartbeat) };
    let sent = Instant::now();
    let answer = links.ask(to, &peer.address, &request, timing.election_max).await;
    if let Ok(Answer::Append(Ok(_))) = answer {
        consensus.leading().acknowledged(vote, to, sent);
    }
}
