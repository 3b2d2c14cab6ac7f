//! Forwards commands and reads to the leader, and handles requests from other nodes.

use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::StreamAppendError;
use ringhold_storage::raft_log;
use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, timeout};

use super::network::{self, Answer, Message, Piece, Request, Rpc, Sender};
use super::types::{Applied, BYTES_MAX, Proposal, Types};
use super::{Control, Error};
use crate::state::{Command, Outcome, Refused, State};

/// The timeout for requesting the read index from one leader, unless the election timeout is longer.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

impl Control {
    /// Sends a command to the leader and returns its outcome.
    ///
    /// # Errors
    ///
    /// After [`Error::Unknown`], the command may have been applied, or may be applied later. Any other error guarantees
    /// that it is never applied.
    pub fn propose(
        &self,
        command: Command,
        within: Duration,
    ) -> BoxFuture<'_, Result<Result<Outcome, Refused>, Error>> {
        Box::pin(async move {
            self.check_size(&command)?;
            let deadline = Instant::now() + within;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(self.no_leader(within));
                }
                let seen = self.0.consensus.changes().count();
                match self.find_leader(left).await {
                    Some(leader) if leader == self.0.number => match self.propose_here(command.clone(), left).await {
                        Err(Error::NotLeader(_)) => {}
                        done => return done.map(|applied| applied.0),
                    },
                    Some(leader) => {
                        let request = Request::Propose { command: command.clone(), within: left };
                        match self.ask_leader(leader, &request, left).await? {
                            Answer::Applied(applied) => return Ok(applied.0),
                            Answer::Unknown(why) => return Err(Error::Unknown { leader, why }),
                            // The command was not applied.
                            _ => {}
                        }
                    }
                    None => {}
                }
                self.pause(seen, deadline).await;
            }
        })
    }

    /// Returns a state that contains everything that was applied before this call (a linearizable read).
    pub fn read(&self, within: Duration) -> BoxFuture<'_, Result<Arc<State>, Error>> {
        Box::pin(async move {
            let deadline = Instant::now() + within;
            loop {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Err(self.no_leader(within));
                }
                let seen = self.0.consensus.changes().count();
                // Do not wait for a dead leader until the deadline: a new leader may be elected before then.
                let once = left.min(READ_TIMEOUT.max(self.0.timing.election_min));
                let index = match self.find_leader(once).await {
                    Some(leader) if leader == self.0.number => self.0.consensus.read_index_here(once).await?,
                    Some(leader) => match self.ask_leader(leader, &Request::ReadIndex { within: once }, once).await {
                        Ok(Answer::ReadIndex(index)) => Some(index),
                        // A read has no effect, so it can be retried.
                        Ok(_) | Err(Error::Unknown { .. }) => None,
                        Err(e) => return Err(e),
                    },
                    None => None,
                };
                match index {
                    Some(index) if self.0.consensus.applied_by(index, deadline).await? => return Ok(self.state()),
                    _ => self.pause(seen, deadline).await,
                }
            }
        })
    }

    /// Handles a request that another node has sent through its [`Calls`](super::Calls).
    pub fn answer(&self, request: Vec<u8>) -> BoxFuture<'_, Vec<u8>> {
        Box::pin(async move {
            let dialect = &self.0.dialect;
            let answer = match dialect.decode(&request) {
                Ok(Message { from, request }) => {
                    self.0.verification.note_caller(&from, &request);
                    self.0.links.heard_from(from.clone());
                    self.answer_to(&from, request).await
                }
                Err(e) => Answer::Failed(format!("node {} cannot read the request: {e}", self.0.number)),
            };
            dialect.encode_answer(&request, &answer).unwrap_or_else(|e| {
                let failed = Answer::Unknown(format!("node {} cannot write its answer: {e}", self.0.number));
                dialect.encode_answer(&request, &failed).expect("a short text can be written")
            })
        })
    }

    async fn answer_to(&self, from: &Sender, request: Request) -> Answer {
        let failed = |why: String| Answer::Failed(format!("node {}: {why}", self.0.number));
        match request {
            Request::Raft { .. } if !self.0.verification.is_done() => {
                failed("it has just started, and first checks whether its log was rolled back".into())
            }
            Request::Raft { to, log, .. }
                if to == self.0.number && log == self.0.identity && self.0.verification.is_still_alone() =>
            {
                failed("it knows of no other member, and first checks whether its log was rolled back".into())
            }
            Request::Raft { to, log, rpc } if to == self.0.number && log == self.0.identity => {
                match self.answer_raft(rpc).await {
                    Ok(answer) => answer,
                    Err(why) => failed(why),
                }
            }
            Request::Raft { to, .. } if to == self.0.number => failed(network::OTHER_LOG.into()),
            Request::Raft { to, .. } => failed(format!("it is not node {to}")),
            Request::Propose { command, within } => match self.propose_here(command, within).await {
                Ok(applied) => Answer::Applied(applied),
                Err(Error::NotLeader(_)) => Answer::NotLeader,
                Err(Error::Unknown { why, .. }) => Answer::Unknown(why),
                // The sender would retry after `Failed`, so report an unknown outcome.
                Err(why @ Error::Change(_)) => Answer::Unknown(why.to_string()),
                Err(e) => failed(e.to_string()),
            },
            Request::ReadIndex { within } => match self.0.consensus.read_index_here(within).await {
                Ok(Some(index)) => Answer::ReadIndex(index),
                Ok(None) => Answer::NotLeader,
                Err(e) => failed(e.to_string()),
            },
            Request::Renew { node, start, ends } => Answer::Renewed(self.0.lease_manager.renew_here(node, start, ends)),
            Request::Ended { node, start } => self.ended_here(node, start).await,
            Request::Forsake { node } => self.0.lease_manager.abandon_here(node),
            Request::Started { node, promises, alone } => self.0.verification.answer_started(node, promises, alone),
            Request::Rejoin => match self.let_rejoin(from).await {
                Ok(()) => Answer::More,
                Err(Error::NotLeader(_)) => Answer::NotLeader,
                Err(why) => failed(why.to_string()),
            },
            Request::Who => Answer::Who {
                number: self.0.number,
                log: self.0.identity,
                leader: self.leader(),
                elsewhere: self.0.links.elsewhere(),
            },
        }
    }

    async fn answer_raft(&self, rpc: Rpc) -> Result<Answer, String> {
        let raft = self.0.consensus.raft();
        Ok(match rpc {
            Rpc::Append(request) => {
                let mut hearing = self.0.lease_manager.hears();
                self.0.consensus.leading().announce(&request.vote);
                let response = self.0.confirmed.append(&self.0.consensus, &self.0.timing, request).await?;
                match response {
                    Err(StreamAppendError::HigherVote(_)) => hearing.refuses(),
                    _ => self.0.consensus.leading().heard(),
                }
                Answer::Append(response)
            }
            Rpc::Vote(request) => {
                let handed_over = request.leadership_transfer_from.is_some();
                let mut response = raft.vote(request).await.map_err(|e| e.to_string())?;
                // Raft has processed the vote, so this voter acknowledges no further messages from the previous leader.
                response.vote_granted &= handed_over || self.0.lease_manager.may_elect();
                Answer::Vote(response)
            }
            Rpc::PreVote(request) => Answer::Vote(raft.pre_vote(request).await.map_err(|e| e.to_string())?),
            Rpc::Transfer(request) => {
                Answer::Transfer(raft.handle_transfer_leader(request).await.map_err(|e| e.to_string())?)
            }
            Rpc::Snapshot(piece) => match self.0.arriving.take(piece)? {
                None => Answer::More,
                Some(Piece { vote, meta, bytes, .. }) => {
                    let _hearing = self.0.lease_manager.hears();
                    let snapshot = openraft::alias::SnapshotOf::<Types, Vec<u8>> { meta, snapshot: bytes };
                    Answer::Snapshot(raft.install_full_snapshot(vote, snapshot).await.map_err(|e| e.to_string())?)
                }
            },
        })
    }

    /// Proposes a command on this node, which must be the leader.
    pub(super) async fn propose_here(&self, command: Command, within: Duration) -> Result<Applied, Error> {
        self.check_size(&command)?;
        let unknown = |why: String| Error::Unknown { leader: self.0.number, why };
        if self.leader() != Some(self.0.number) {
            return Err(Error::NotLeader(self.leader()));
        }
        let began = Instant::now();
        let _leaving = match command {
            Command::Remove { node } => Some(self.take_vote(node, within).await?),
            _ => None,
        };
        let within = within.saturating_sub(began.elapsed());
        match timeout(within, self.0.consensus.raft().client_write(Proposal(command))).await {
            Ok(Ok(response)) => Ok(response.data),
            Ok(Err(RaftError::Fatal(e))) => Err(unknown(e.to_string())),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))) => Err(Error::NotLeader(to.leader_id)),
            Ok(Err(RaftError::APIError(e))) => Err(unknown(e.to_string())),
            Err(_) => Err(unknown(format!("no quorum has agreed within {} ms", within.as_millis()))),
        }
    }

    /// Sends a request to the node that is believed to be the leader. Returns [`Error::Unknown`] if it is unclear
    /// whether the request arrived.
    pub(super) async fn ask_leader(&self, leader: u64, request: &Request, within: Duration) -> Result<Answer, Error> {
        let Some(peer) = self.0.consensus.peer(leader) else {
            return Ok(Answer::NotLeader);
        };
        let asked = self.0.links.ask(leader, &peer.address, request, within).await;
        asked.map_err(|why| Error::Unknown { leader, why })
    }

    /// Returns the leader. If this node knows of none, it queries the other voters, because its own address or the
    /// leader's may have changed.
    pub(super) async fn find_leader(&self, within: Duration) -> Option<u64> {
        // Until verification is done, a node with a rolled-back log could pose as the member that it used to be.
        if !self.0.verification.is_done() {
            return None;
        }
        if let Some(leader) = self.leader() {
            return Some(leader);
        }
        let members = self.members();
        let within = within.min(self.0.timing.election_min);
        let others = members.voters.iter().filter(|number| **number != self.0.number);
        let asked = others.filter_map(|number| {
            let address = members.addresses.get(number)?;
            Some(self.0.links.ask(*number, address, &Request::Who, within))
        });
        let answers = futures_util::future::join_all(asked).await;
        let mut named = None;
        for answer in answers {
            let Ok(Answer::Who { leader, elsewhere, .. }) = answer else { continue };
            // Ignore claims that this node is the leader: it knows that better than the others.
            named = leader.filter(|leader| *leader != self.0.number).or(named);
            elsewhere.into_iter().for_each(|sender| self.0.links.heard_of(sender));
        }
        self.leader().or(named)
    }

    /// Waits for a change, for at most one heartbeat interval.
    pub(super) async fn pause(&self, seen: u64, deadline: Instant) {
        let until = deadline.min(Instant::now() + self.0.timing.heartbeat);
        let _ = tokio::time::timeout_at(until, self.changed(seen)).await;
    }

    pub(super) fn no_leader(&self, within: Duration) -> Error {
        if let Some(why) = self.0.consensus.interruption() {
            return why;
        }
        let members = self.members();
        let silent = members.voters.iter().filter_map(|number| {
            let why = self.0.links.silence(*number)?;
            let address = self.0.links.address_of(*number, members.addresses.get(number)?);
            Some((*number, address, why))
        });
        // A leader that was just elected or lost may not have been noticed yet.
        let lasts = self.0.consensus.leading().missed_for().unwrap_or_default().max(within);
        Error::NoLeader { lasts, silent: silent.collect() }
    }

    /// Checks that an entry fits into the log and into a call, with room to spare.
    fn check_size(&self, command: &Command) -> Result<(), Error> {
        let most = raft_log::ENTRY_BYTES_MAX / 2;
        let bytes = self.0.dialect.encode(command).map_or(BYTES_MAX, |bytes| bytes.len());
        if bytes <= most { Ok(()) } else { Err(Error::TooLarge { bytes, most }) }
    }
}
