//! The types that describe a dispatcher's input, output and admission results.

use ringhold_actor::cause::Site;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Reason};
use ringhold_actor::registry::Registry;
use ringhold_kernels::link::Reading;
use ringhold_kernels::suspects::Suspect;
use ringhold_storage::dead_letters::{DeadLetter, Strike};
use ringhold_wire::labelled;
use ringhold_wire::wire::Detail;
use tokio::time::Instant;

use crate::device::state::lanes::Away;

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
    /// The number of the connection on which the message arrived.
    pub connection: u64,
    pub number: u64,
    /// When the message arrived.
    pub at: Instant,
    /// Whether an earlier connection has carried the message. It may have been answered, so no policy rejects it: it
    /// waits until there is room.
    pub again: bool,
    /// Whether the node is so short of resources that tells wait.
    pub is_shed: bool,
    /// The number of the client's unanswered asks on this node.
    pub asks: usize,
}

/// The result of offering a message to the dispatcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admitted {
    /// The message was admitted, now or earlier.
    Taken,
    /// The message is a duplicate ask, or its idempotency key decides its outcome. This is its answer.
    Answered(Box<(Header, Vec<u8>)>),
    /// The message must wait: there is no room for it, or its shard is moving.
    Full,
    /// The message is a duplicate ask whose shard may have been on another device. That device's dispatcher may know the
    /// outcome.
    Unknown,
    /// The message is rejected: an ask gets an error, and a tell becomes a dead letter.
    Refused(Reason),
    /// The message is from a producer's instance that was replaced. It is never consumed, so it never counts as durable.
    Fenced,
}

/// The output of a device. The batches are in the format of [`append`](ringhold_actor::message::append).
#[derive(Default)]
pub struct Outcome {
    /// Answers, addressed to their askers.
    pub answers: Vec<u8>,
    /// Messages for actors of other devices.
    pub away: Vec<u8>,
    /// Messages for other devices that have a sequence number.
    pub numbered: Vec<Away>,
    pub letters: Vec<Undelivered>,
    /// The headers and reasons of messages whose dead letters are durable, or will be.
    pub kept: Vec<(Header, Reason)>,
    /// Tells that ended in a fault, for the log. Each is in `letters` or in `kept` too.
    pub faults: Vec<FaultReport>,
}

/// A message that was not handled.
#[derive(Clone)]
pub struct Undelivered {
    pub header: Header,
    pub payload: Vec<u8>,
    pub reason: Reason,
    /// For a quarantined message, the host crashes that it caused.
    pub history: Vec<Strike>,
    /// For a fault, its encoded [`Detail`].
    pub detail: String,
}

impl Undelivered {
    pub fn new(header: &Header, payload: &[u8], reason: Reason) -> Undelivered {
        Undelivered { header: *header, payload: payload.to_vec(), reason, history: Vec::new(), detail: String::new() }
    }

    /// Returns the dead letter that a device makes of the message at this wall time.
    pub fn dated(self, device: &str, at_us: u64, registry: &Registry) -> DeadLetter {
        let Undelivered { header, payload, reason, history, detail } = self;
        let (layout, payload) = match labelled::split(&payload) {
            Some((layout, original)) => (Some(layout), original.to_vec()),
            None => (registry.get(header.to().type_id).map(|of| of.layout_hash), payload),
        };
        let header = header.with_len(payload.len());
        DeadLetter { header, payload, reason, at_us, device: device.into(), history, layout, detail }
    }
}

/// A tell whose handler ended in a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultReport {
    pub actor: ActorId,
    pub reason: Reason,
    pub site: Site,
}

impl FaultReport {
    /// Looks up the cause of the fault.
    pub fn detail(&self, registry: &Registry) -> Detail {
        let mut detail = Detail::default();
        detail.line = Some(self.site.line);
        detail.cause =
            registry.get(self.actor.type_id).and_then(|of| of.causes.get(self.reason, self.site)).map(String::from);
        detail
    }
}

/// The state that was lost with a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    pub actors: u64,
    /// An upper bound on the messages that the host had consumed or produced but not passed on. A batch in progress
    /// counts in full.
    pub in_hand: u64,
    /// The actors whose messages the workers were handling when the host exited.
    pub hands: Vec<ActorId>,
    /// Those messages, as far as the workers identify them.
    pub in_hand_now: Vec<Suspect>,
    /// Timers that had not fired.
    pub timers: u64,
    /// Asks that were lost, and have been answered with an error.
    pub asks: u64,
}
