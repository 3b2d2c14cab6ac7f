//! What goes through a gateway, and what becomes of it.

use ringhold_kernels::id::ActorId;
use ringhold_kernels::link::Reading;
use ringhold_kernels::message::{Header, Reason};
use ringhold_kernels::suspects::Suspect;
use ringhold_storage::dead_letters::Strike;
use tokio::time::Instant;

use super::super::faults::FaultReport;
use super::super::lanes::Away;

/// Counts summed over hosts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub finished: u64,
    pub sent: u64,
    pub faults: u64,
    pub dead: u64,
    pub replies: u64,
    pub created: u64,
    pub spilled: u64,
    pub busy_ns: u64,
    pub throttles: u64,
    pub from_future: u64,
}

impl Totals {
    pub(super) fn add(&mut self, r: &Reading) {
        self.finished += r.finished;
        self.sent += r.sent;
        self.faults += r.faults;
        self.dead += r.dead;
        self.replies += r.replies;
        self.created += r.created;
        self.spilled += r.spilled;
        self.busy_ns += r.busy_ns;
        self.throttles += r.throttles;
        self.from_future += r.from_future;
    }
}

/// Identifies a message of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The session number.
    pub client: u32,
    /// The client's connection that it came on.
    pub connection: u64,
    pub number: u64,
    /// When it came.
    pub at: Instant,
    /// An earlier connection has carried it. It may have been answered, so no policy rejects it: it waits until there is room.
    pub again: bool,
}

/// What became of a message at the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admitted {
    /// It was admitted, now or before.
    Taken,
    /// It is an ask that came before, and this is its answer.
    Answered(Box<(Header, Vec<u8>)>),
    /// There is no room now and the policy is to wait, or its shard is moving.
    Full,
    /// It is an ask that came before, when its shard may have been on another device: the gateway there may know its outcome.
    Unknown,
    /// It is rejected: its asker gets an error, or it becomes a dead letter.
    Refused(Reason),
}

/// The output of a device. The batches are in the format of [`append`](ringhold_kernels::message::append).
#[derive(Default)]
pub struct Outcome {
    /// Answers, addressed to their askers.
    pub answers: Vec<u8>,
    /// Messages for actors of other devices.
    pub away: Vec<u8>,
    /// Those that have a sequence number.
    pub numbered: Vec<Away>,
    pub letters: Vec<Undelivered>,
    /// Tells that ended in a fault, for the log. Each is among the letters too.
    pub faults: Vec<FaultReport>,
}

/// A message that was not handled.
pub struct Undelivered {
    pub header: Header,
    pub payload: Vec<u8>,
    pub reason: Reason,
    /// For a quarantined message: the hosts that it crashed.
    pub history: Vec<Strike>,
}

impl Undelivered {
    pub fn new(header: &Header, payload: &[u8], reason: Reason) -> Undelivered {
        Undelivered { header: *header, payload: payload.to_vec(), reason, history: Vec::new() }
    }
}

/// What was lost with a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub actors: u64,
    /// Messages that it had taken or produced and not handed on, at most: a batch in progress counts whole.
    pub in_hand: u64,
    /// The actors whose messages the workers were running when it ended.
    pub hands: Vec<ActorId>,
    /// Those messages, as far as the workers identify them.
    pub in_hand_now: Vec<Suspect>,
    /// Timers that had not fired.
    pub timers: u64,
    /// Asks that were lost, and have been answered with an error.
    pub asks: u64,
}
