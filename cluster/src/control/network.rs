//! The messages between control planes, sent through [`Calls`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::alias::SnapshotOf;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::leading::Leading;
use super::reverted::Promises;
use super::tasks::REQUEST_TIMEOUT;
use super::types::{Applied, Dialect, Peer, Raft, SnapshotMeta, Types, Vote};
use super::whereabouts::Whereabouts;
use super::{Calls, Timing};
use crate::state::{Command, NodeNumber};

/// The range of the size limit for the entries in one call, in bytes. The limit is halved after each failed call,
/// because the network may be too slow to transfer more in time, and doubled after each successful call.
const APPEND_BYTES: Range<usize> = 32 << 10..16 << 20;
/// The maximum size of one snapshot piece.
const PIECE_BYTES: usize = 4 << 20;

/// The response of a node whose log identity does not match the member with its number.
pub(super) const OTHER_LOG: &str =
    "its control data is not that of the member with its number, which has to be removed";

/// A request and its sender.
#[derive(Serialize, Deserialize)]
pub(super) struct Message<R> {
    pub from: Sender,
    pub request: R,
}

/// The sender's identity and address, included in every request. Other nodes can thus find a node before the membership
/// contains its new address, which is necessary when so many nodes have moved that no membership change can be
/// committed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Sender {
    pub number: u64,
    pub log: [u8; 16],
    /// The advertised address; empty if none has been set.
    pub address: String,
}

/// A request from one node to another.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// To the member `to` with the log identity `log`. Any other node must refuse it.
    Raft { to: u64, log: [u8; 16], rpc: Rpc },
    /// To the leader.
    Propose { command: Command, within: Duration },
    /// To the leader: requests the index up to which entries must be applied before a read.
    ReadIndex { within: Duration },
    /// To any node: requests its identity and the leader that it knows.
    Who,
    /// To the leader: renews this node's lease. `ends` announces that the node is about to shut down.
    Renew { node: NodeNumber, start: Start, ends: bool },
    /// To the leader: fails over this node's devices. This incarnation has stopped them, has released its lease, and
    /// will request no other.
    Ended { node: NodeNumber, start: Start },
    /// To the leader: declares this node permanently lost. Other nodes take over its devices, without the data that
    /// only it stored.
    Forsake { node: NodeNumber },
    /// To any member: asks whether a starting node, which found `promises` on its disk, has lost any. `alone` is set if
    /// the node knows of no other voter.
    Started { node: u64, promises: Promises, alone: bool },
    /// To the leader: replaces the member with the sender's number, whose log is lost, by the sender.
    Rejoin,
}

/// Identifies an incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The node's [`Member::incarnation`](crate::state::Member::incarnation).
    pub run: u64,
    /// How often the node had been declared dead, according to the state from which it started its devices.
    pub given_up: u64,
}

/// The response to a lease request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Renewal {
    /// The lease is valid for this duration, measured from when the node sent the request.
    Granted {
        span_us: u64,
    },
    NotNow,
    /// The node has been declared dead this many times, and other nodes may be running its devices.
    GivenUp {
        times: u64,
    },
    /// The node was removed from the cluster.
    Removed,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Rpc {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(Piece),
    Transfer(TransferLeaderRequest<Types>),
}

/// A piece of a snapshot. Pieces are sent in order.
#[derive(Serialize, Deserialize)]
pub(super) struct Piece {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    pub offset: u64,
    /// The size of the whole snapshot in bytes.
    pub whole: u64,
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Answer {
    Append(StreamAppendResult<Types>),
    Vote(VoteResponse<Types>),
    /// The piece was accepted, and more are to come. Or the sender has rejoined, and the log is to come.
    More,
    Snapshot(SnapshotResponse<Types>),
    Transfer(TransferLeaderResponse<Types>),
    Applied(Applied),
    ReadIndex(u64),
    Who {
        number: u64,
        log: [u8; 16],
        leader: Option<u64>,
        /// The addresses that this node knows for the other voters, and for members that are not at their address in
        /// the membership.
        elsewhere: Vec<Sender>,
    },
    /// Nothing was done: this node is not the leader.
    NotLeader,
    /// The request was started, and its outcome is unknown.
    Unknown(String),
    /// Nothing was done, for this reason.
    Failed(String),
    Renewed(Renewal),
    /// The leader has finished handling the shutdown of that incarnation.
    Ended,
    /// `leader` is the leader, as far as the responding node knows. `forgotten` is a human-readable description of the
    /// promises that the starting node has lost, if any.
    Started {
        number: u64,
        leader: Option<u64>,
        forgotten: Option<String>,
    },
}

/// This node's connections to other members, used both by openraft and for forwarding requests.
#[derive(Clone)]
pub(super) struct Links(Arc<Inner>);

struct Inner {
    calls: Arc<dyn Calls>,
    dialect: Dialect,
    timing: Timing,
    leading: Arc<Leading>,
    /// The nodes whose last request failed or was refused, with the reason.
    silent: Mutex<BTreeMap<u64, String>>,
    whereabouts: Mutex<Whereabouts>,
    own: Mutex<Sender>,
    /// Provides the current membership with its addresses.
    raft: Mutex<Weak<Raft>>,
    /// The reduced size limits for calls to some nodes, in bytes.
    room: Mutex<BTreeMap<u64, usize>>,
    /// The last term in which this node campaigned because of a leadership transfer.
    handed_over: AtomicU64,
}

impl Links {
    pub fn new(
        calls: Arc<dyn Calls>,
        dialect: Dialect,
        timing: Timing,
        leading: Arc<Leading>,
        number: u64,
        log: [u8; 16],
    ) -> Links {
        let own = Mutex::new(Sender { number, log, address: String::new() });
        let (silent, whereabouts, room) = (Mutex::default(), Mutex::default(), Mutex::default());
        let (raft, handed_over) = (Mutex::default(), AtomicU64::new(0));
        Links(Arc::new(Inner { calls, dialect, timing, leading, silent, whereabouts, own, raft, room, handed_over }))
    }

    /// Sets this node's advertised address.
    pub fn advertise(&self, address: &str) {
        self.0.own.lock().address = address.into();
    }

    /// Returns this node's advertised address; empty if none has been set.
    pub fn own_address(&self) -> String {
        self.0.own.lock().address.clone()
    }

    /// Records the address that a member reports about itself.
    pub fn heard_from(&self, sender: Sender) {
        if let Some(peer) = self.peer_of(&sender) {
            self.0.whereabouts.lock().reported(sender.number, &peer.address, &sender.address);
        }
    }

    /// Records an address at which a member was found, or which a third node reported. Ignored while the member
    /// responds at its current address, because that evidence is more recent.
    pub fn heard_of(&self, sender: Sender) {
        if sender.number != self.0.own.lock().number
            && self.silence(sender.number).is_some()
            && let Some(peer) = self.peer_of(&sender)
        {
            self.0.whereabouts.lock().may_be_at(sender.number, &peer.address, &sender.address);
        }
    }

    fn peer_of(&self, sender: &Sender) -> Option<Peer> {
        self.peer(sender.number).filter(|peer| peer.log == sender.log && !sender.address.is_empty())
    }

    /// Returns the addresses of the other voters, and of members that are not at their address in the membership.
    pub fn elsewhere(&self) -> Vec<Sender> {
        let Some(raft) = self.0.raft.lock().upgrade() else { return Vec::new() };
        let metrics = raft.metrics();
        let metrics = openraft::async_runtime::WatchReceiver::borrow_watched(&metrics);
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let (whereabouts, own) = (self.0.whereabouts.lock(), self.0.own.lock().number);
        let others = membership.nodes().filter(|(number, _)| **number != own);
        let others = others.filter_map(|(number, peer)| {
            let address = whereabouts.address_of(*number, &peer.address);
            let counts = voters.contains(number) || address != peer.address;
            counts.then(|| Sender { number: *number, log: peer.log, address: address.into() })
        });
        others.collect()
    }

    /// Returns the address to use for a member. `known` is its address in the membership or in the agreed state.
    pub fn address_of(&self, number: u64, known: &str) -> String {
        self.0.whereabouts.lock().address_of(number, known).into()
    }

    /// Returns whether a member may be at another address than the one in use.
    pub fn is_uncertain(&self, number: u64) -> bool {
        self.0.whereabouts.lock().is_uncertain(number)
    }

    /// Resolves addresses through this Raft instance's latest membership from now on.
    pub fn attach(&self, raft: &Arc<Raft>) {
        *self.0.raft.lock() = Arc::downgrade(raft);
    }

    /// Sends a request to a member. `known` is its address in the membership.
    pub async fn ask(&self, number: u64, known: &str, request: &Request, within: Duration) -> Result<Answer, String> {
        let address = self.address_of(number, known);
        let answer = self.ask_address(&address, request, within).await;
        let peer = self.peer(number);
        let is_other = |found: u64, log: Option<[u8; 16]>| match found == number {
            true => log.is_some_and(|log| peer.as_ref().is_some_and(|peer| peer.log != log)).then(|| OTHER_LOG.into()),
            false => Some(format!("node {found} is there now")),
        };
        let (is_there, why) = match &answer {
            Err(why) => (false, Some(why.clone())),
            Ok(Answer::Failed(why)) => (true, Some(why.clone())),
            Ok(Answer::Who { number: found, log, .. }) => {
                let other = is_other(*found, Some(*log));
                (other.is_none(), other)
            }
            Ok(Answer::Started { number: found, .. }) => {
                let other = is_other(*found, None);
                (other.is_none(), other)
            }
            Ok(_) => (true, None),
        };
        if let Some(peer) = peer {
            self.0.whereabouts.lock().asked(number, &peer.address, &address, is_there);
        }
        let mut silent = self.0.silent.lock();
        match why {
            Some(why) => silent.insert(number, why),
            None => silent.remove(&number),
        };
        answer
    }

    /// Sends a request to an address, without checking which node is there.
    pub async fn ask_address(&self, address: &str, request: &Request, within: Duration) -> Result<Answer, String> {
        let from = self.0.own.lock().clone();
        let request = self.0.dialect.encode(&Message { from, request }).map_err(|e| e.to_string())?;
        let answer = timeout(within, self.0.calls.call(address, request, within)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} ms", within.as_millis())))?;
        self.0.dialect.decode(&answer).map_err(|e| format!("its answer cannot be read: {e}"))
    }

    /// Returns whether this node campaigned in this term because of a leadership transfer, in which case the voters
    /// skipped their waiting period.
    pub fn was_handed_over(&self, term: u64) -> bool {
        self.0.handed_over.load(SeqCst) == term
    }

    /// Returns why a member could not be reached, if the last attempt failed.
    pub fn silence(&self, number: u64) -> Option<String> {
        self.0.silent.lock().get(&number).cloned()
    }

    /// Returns how many bytes of new data a call to this node may carry.
    fn room(&self, number: u64) -> usize {
        self.0.room.lock().get(&number).copied().unwrap_or(APPEND_BYTES.end)
    }

    /// Adjusts the size limit for calls to a node, depending on whether a call of `bytes` arrived in time.
    fn note_room(&self, number: u64, bytes: usize, arrived: bool) {
        let mut room = self.0.room.lock();
        let before = room.get(&number).copied().unwrap_or(APPEND_BYTES.end);
        let after = if arrived { before.max(bytes * 2) } else { before.min(bytes / 2).max(APPEND_BYTES.start) };
        match after < APPEND_BYTES.end {
            true => room.insert(number, after),
            false => room.remove(&number),
        };
    }

    /// Returns how many of the entries fit into a call, at least one if there are any, and their size in bytes.
    fn fitting(&self, request: &AppendEntriesRequest<Types>, room: usize) -> Result<(usize, usize), RPCError<Types>> {
        let mut bytes = 0;
        for (number, entry) in request.entries.iter().enumerate() {
            let more = self.0.dialect.encode(entry).map_err(|e| RPCError::from(unreachable(e.to_string())))?.len();
            if bytes + more > room && number > 0 {
                return Ok((number, bytes));
            }
            bytes += more;
        }
        Ok((request.entries.len(), bytes))
    }

    fn peer(&self, number: u64) -> Option<Peer> {
        let raft = self.0.raft.lock().upgrade()?;
        let metrics = raft.metrics();
        let metrics = openraft::async_runtime::WatchReceiver::borrow_watched(&metrics);
        metrics.membership_config.membership().get_node(&number).cloned()
    }
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, number: u64, peer: &Peer) -> Link {
        Link { links: self.clone(), number, peer: peer.clone() }
    }
}

/// The connection to a member, as openraft uses it.
pub(super) struct Link {
    links: Links,
    number: u64,
    peer: Peer,
}

impl Link {
    async fn ask(&mut self, rpc: Rpc, within: Duration) -> Result<Answer, Unreachable<Types>> {
        if let Some(peer) = self.links.peer(self.number) {
            self.peer = peer;
        }
        let request = Request::Raft { to: self.number, log: self.peer.log, rpc };
        match self.links.ask(self.number, &self.peer.address, &request, within).await {
            Ok(Answer::Failed(why) | Answer::Unknown(why)) => Err(unreachable(why)),
            Ok(answer) => Ok(answer),
            Err(why) => Err(unreachable(why)),
        }
    }

    /// Sends a request that carries this many bytes of new data.
    async fn bring(&mut self, rpc: Rpc, bytes: usize, within: Duration) -> Result<Answer, Unreachable<Types>> {
        let answer = self.ask(rpc, within).await;
        if bytes > 0 {
            self.links.note_room(self.number, bytes, answer.is_ok());
        }
        answer
    }
}

fn unreachable(why: String) -> Unreachable<Types> {
    Unreachable::new(&io::Error::other(why))
}

fn unexpected<E: From<Unreachable<Types>>>() -> E {
    unreachable("the response is of an unexpected kind".into()).into()
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        // A heartbeat acknowledgement is useless after the election timeout. Entries need longer, because the follower
        // waits for its disk.
        let timing = self.links.0.timing;
        let within =
            if request.entries.is_empty() { timing.election_max } else { timing.append.max(option.hard_ttl()) };
        let (fitting, bytes) = self.links.fitting(&request, self.links.room(self.number))?;
        // The follower acknowledges the last entry that it gets, and Raft sends the rest later.
        request.entries.truncate(fitting);
        match self.bring(Rpc::Append(request), bytes, within).await? {
            Answer::Append(response) => Ok(response.map_err(Into::into)),
            _ => Err(unexpected()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if request.leadership_transfer_from.is_some() {
            self.links.0.handed_over.store(request.vote.leader_id.term, SeqCst);
        }
        match self.ask(Rpc::Vote(request), REQUEST_TIMEOUT).await? {
            Answer::Vote(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        // Every election that is caused by a timeout starts here.
        if !self.links.0.leading.may_campaign() {
            return Err(unreachable("this node still waits for the leader, or for the last election".into()).into());
        }
        match self.ask(Rpc::PreVote(request), self.links.0.timing.election_max).await? {
            Answer::Vote(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<Types, Vec<u8>>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let send = async {
            let whole = snapshot.snapshot.len() as u64;
            let mut offset = 0;
            for bytes in snapshot.snapshot.chunks(PIECE_BYTES.min(self.links.room(self.number))) {
                let meta = snapshot.meta.clone();
                let piece = Piece { vote, meta, offset, whole, bytes: bytes.to_vec() };
                offset += bytes.len() as u64;
                match self.bring(Rpc::Snapshot(piece), bytes.len(), option.hard_ttl()).await? {
                    Answer::More if offset < whole => {}
                    Answer::Snapshot(response) => return Ok(response),
                    _ => return Err(unexpected()),
                }
            }
            Err(unexpected())
        };
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = send => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        match self.ask(Rpc::Transfer(request), option.hard_ttl()).await? {
            Answer::Transfer(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let heartbeat = self.links.0.timing.heartbeat;
        Some(Backoff::new([heartbeat, heartbeat * 2].into_iter().chain(std::iter::repeat(heartbeat * 4))))
    }
}

/// The pieces of an incoming snapshot.
#[derive(Default)]
pub(super) struct Arriving(Mutex<Option<Piece>>);

impl Arriving {
    /// Adds a piece. Returns the whole snapshot once it is complete; fails if a piece is missing.
    pub fn take(&self, piece: Piece) -> Result<Option<Piece>, String> {
        let mut arriving = self.0.lock();
        let so_far = match arriving.take() {
            _ if piece.offset == 0 => piece,
            Some(mut so_far)
                if (so_far.vote, &so_far.meta, so_far.whole) == (piece.vote, &piece.meta, piece.whole)
                    && so_far.bytes.len() as u64 == piece.offset =>
            {
                so_far.bytes.extend_from_slice(&piece.bytes);
                so_far
            }
            _ => return Err("earlier pieces of the snapshot are missing: it has to be sent again".into()),
        };
        match (so_far.bytes.len() as u64).cmp(&so_far.whole) {
            std::cmp::Ordering::Less => {
                *arriving = Some(so_far);
                Ok(None)
            }
            std::cmp::Ordering::Equal => Ok(Some(so_far)),
            std::cmp::Ordering::Greater => Err("the snapshot is larger than announced".into()),
        }
    }
}
