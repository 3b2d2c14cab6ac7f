//! Dead letters: messages that were not handled.

use std::collections::BTreeMap;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Form, TypeId};
#[cfg(doc)]
use ringhold_actor::message::Reason;
use serde::{Deserialize, Serialize};

use super::Key64;

/// Selects the dead letters that match all of these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterFilter {
    pub numbers: Option<Vec<u64>>,
    /// Only up to this number.
    pub newest: Option<u64>,
    pub to_type: Option<TypeId>,
    /// [`Reason`] as a number.
    pub reason: Option<u8>,
    /// Only faults whose cause begins with these words, such as the class of a Python exception.
    pub cause: Option<String>,
    /// Only the letters to the actors of the tenant with this number. For a listing, the client's node sets it.
    #[doc(hidden)]
    pub tenant: Option<u8>,
}

/// The dead letters that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetters {
    /// The number of matches.
    pub matching: u64,
    /// The number of the newest match; `None` if there is none.
    pub newest: Option<u64>,
    /// The newest matches, newest first.
    pub letters: Vec<DeadLetter>,
}

/// The outcome of a retry or a drop of dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LettersDone {
    /// The number of letters that matched the filter.
    pub matching: u64,
    /// The number of letters that were sent again or dropped.
    pub done: u64,
    /// Letters that could not be sent and are still kept: their number for each [`Reason`] (as a number).
    pub left: Vec<(u8, u64)>,
}

/// The actors of one node that have not handled a broadcast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BroadcastFailures {
    /// One of the actors, and its [`Reason`] as a number.
    pub key: Key64,
    pub reason: u8,
    /// How many actors the node remembers. There may be more.
    pub count: u64,
}

/// Whose failed messages a client asks about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Senders {
    /// The client itself.
    Client,
    /// The actors of its tenant.
    Actors,
}

/// Asks for the messages that have become dead letters since a client connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureQuery {
    pub senders: Senders,
    /// The marks from earlier answers, by node. The failures before them are left out.
    pub marks: BTreeMap<u32, FailureMark>,
    /// The client's node sets the other fields.
    pub client: u32,
    pub born_us: u64,
    pub tenant: u8,
    pub all_nodes: bool,
}

/// A moment in the failures of one node. Only that node interprets it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureMark {
    pub at_us: u64,
    /// The number of the node's next letter.
    pub number: u64,
    /// How many letters of the senders had entered the node's queue, which evicts the oldest.
    pub queued: u64,
}

/// One node's answer to a [`FailureQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    pub count: u64,
    /// The newest letter, and its encoded [`Detail`](super::Detail). Its number is 0 if it was evicted.
    pub newest: Option<(DeadLetter, String)>,
    pub mark: FailureMark,
}

/// The most dead letters in one answer.
pub const LETTERS_MAX: u32 = 1_000;

/// A message that was not handled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    pub number: u64,
    /// When it became a dead letter, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The device that rejected it; empty if it had not reached one.
    pub device: String,
    /// The device hosts that crashed while handling it.
    pub history: Vec<LetterStrike>,
    pub hlc: Hlc,
    /// [`Reason`] as a number.
    pub reason: u8,
    pub to_type: TypeId,
    pub to_key: Key64,
    pub to_form: Form,
    /// The tenant of its receiver, or of its sender if the receiver is shared. `None` if neither type is known.
    pub tenant: Option<String>,
    pub from_type: TypeId,
    pub from_key: Key64,
    pub payload: Vec<u8>,
}

/// A device host that ended while handling a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterStrike {
    pub at_us: u64,
    /// The number of this host among its device's hosts since the node's start.
    pub term: u64,
    pub how: String,
}

impl DeadLetter {
    pub fn to(&self) -> ActorId {
        ActorId::new(self.to_type, self.to_key.into())
    }

    pub fn from(&self) -> ActorId {
        ActorId::new(self.from_type, self.from_key.into())
    }
}
