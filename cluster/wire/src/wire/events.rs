//! The protocol of the consumers of events: see [`table::Request::Events`].
//!
//! The agreed state lists the consumers. Each shard stores its events, and a *position* for each consumer: the number of the first
//! event that the consumer has not acknowledged. Numbers increase within a shard, and have holes.
//!
//! A client sends [`Action::Read`] and [`Action::Ack`] to every node that owns shards, and a node answers only for its own. No
//! request uses a lane, which the quota of events may block. All but [`Action::Delete`] may be repeated.
//!
//! To open a consumer, a client sends `Open`, acknowledges position 0 in every shard, and sends `Ready` if the consumer is new. That
//! acknowledgement changes no position. It proves that every shard stores events for the consumer, and refuses earlier instances.

use ringhold_actor::id::{Key, SHARDS, TypeId};
use serde::{Deserialize, Serialize};

use super::{Code, Failed, table};
use crate::name::problem_with_name;

/// The usual limit for the events of a page.
pub const PAGE_BYTES: u32 = 1 << 20;

/// The maximum number of one tenant's consumers.
pub const CONSUMERS_MAX: usize = 64;
pub const NAME_BYTES_MAX: usize = 64;
/// The value of [`Gap::events`] if the shard has lost its data.
pub const UNKNOWN: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub action: Action,
    /// The node sets it.
    pub tenant: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates the consumer if necessary, and assigns it to the instance with this random number.
    Open {
        type_id: TypeId,
        name: String,
        instance: u64,
    },
    /// Records that every shard has a position for the consumer. From then on, a missing position is a gap.
    Ready(Claim),
    /// Returns committed events, and waits briefly if there are none. `after` has the shards that the instance has read beyond
    /// their positions.
    Read {
        claim: Claim,
        after: Vec<Position>,
        /// Roughly how many bytes of events to return, up to [`PAGE_BYTES`].
        bytes_max: u32,
    },
    /// Raises positions, and waits until that is durable.
    Ack {
        claim: Claim,
        positions: Vec<Position>,
    },
    List,
    /// The type is given by its name, because it may no longer exist.
    Delete {
        type_name: String,
        name: String,
    },
    /// Asks another node for its part of the tenant's backlogs.
    Backlogs,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Done,
    Opened {
        claim: Claim,
        is_ready: bool,
    },
    Page(Page),
    /// The shards whose positions are durable.
    Acked(Vec<u16>),
    Listed(Vec<ConsumerInfo>),
    Backlogs(Vec<Backlog>),
}

/// The stored events that a consumer has not acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    pub consumer: u64,
    /// How many shards were counted.
    pub shards: usize,
    pub events: u64,
    /// The time since the commit of the oldest, in µs.
    pub lag_us: u64,
}

/// The right of one instance to read and acknowledge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The consumer's id, which is never reused.
    pub consumer: u64,
    /// The version of the cluster's list of consumers in which the instance was opened.
    pub epoch: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub shard: u16,
    pub number: u64,
}

/// Events of some shards. Within a shard, a gap precedes the runs, and the runs are in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub gaps: Vec<Gap>,
    pub runs: Vec<Run>,
    /// The [packed](Packed) events of all runs.
    #[serde(with = "serde_bytes")]
    pub events: Vec<u8>,
}

impl Page {
    pub fn is_empty(&self) -> bool {
        self.gaps.is_empty() && self.runs.is_empty()
    }
}

/// Events that a shard has dropped before the consumer acknowledged them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The position after them.
    pub end: Position,
    /// Their count, or [`UNKNOWN`].
    pub events: u64,
}

/// Events with consecutive numbers and one layout. A position never lies inside a run.
///
/// A run with the layout [`LOST_LAYOUT`](ringhold_actor::event::LOST_LAYOUT) has no bytes, and stands for events that were never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub first: Position,
    pub count: u32,
    pub layout_hash: u64,
}

impl Position {
    /// Returns the id of the event at this position.
    pub fn id(self) -> u64 {
        self.number.wrapping_mul(SHARDS as u64) | u64::from(self.shard)
    }
}

/// An event, as it is stored and sent. Numbers are little-endian:
///
/// | offset | bytes | field |
/// |---|---|---|
/// | 0 | 8 | the actor's key |
/// | 8 | 8 | the time, in µs since the Unix epoch |
/// | 16 | 2 | the size of the value |
/// | 18 | 1 | the size of the key's text |
/// | 19 | | the value, and then the text |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packed<'a> {
    pub key: Key,
    pub at_us: u64,
    pub value: &'a [u8],
    pub key_text: &'a [u8],
}

const HEAD_BYTES: usize = 19;
/// In place of a value's length: the length follows the head, in four bytes.
const LONG: u16 = u16::MAX;

impl<'a> Packed<'a> {
    /// Appends the event, which must be the content of a message.
    #[inline]
    pub fn push(&self, out: &mut Vec<u8>) {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&self.key.0.to_le_bytes());
        head[8..16].copy_from_slice(&self.at_us.to_le_bytes());
        let value_bytes = u16::try_from(self.value.len()).unwrap_or(LONG);
        head[16..18].copy_from_slice(&value_bytes.to_le_bytes());
        head[18] = u8::try_from(self.key_text.len()).expect("a trailer has a u8 length");
        out.extend_from_slice(&head);
        if value_bytes == LONG {
            out.extend_from_slice(&(self.value.len() as u32).to_le_bytes());
        }
        out.extend_from_slice(self.value);
        out.extend_from_slice(self.key_text);
    }

    /// Returns the first event, and the bytes after it.
    pub fn split_first(bytes: &'a [u8]) -> Option<(Packed<'a>, &'a [u8])> {
        let (key, rest) = bytes.split_first_chunk()?;
        let (at_us, rest) = rest.split_first_chunk()?;
        let (&[low, high, text_bytes], rest) = rest.split_first_chunk()?;
        let (value_bytes, rest) = match u16::from_le_bytes([low, high]) {
            LONG => rest.split_first_chunk().map(|(bytes, rest)| (u32::from_le_bytes(*bytes), rest))?,
            bytes => (bytes.into(), rest),
        };
        let (value, rest) = rest.split_at_checked(value_bytes as usize)?;
        let (key_text, rest) = rest.split_at_checked(text_bytes.into())?;
        Some((Packed { key: Key(u64::from_le_bytes(*key)), at_us: u64::from_le_bytes(*at_us), value, key_text }, rest))
    }
}

/// A consumer of events, as it is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The actor type whose events it receives.
    pub type_name: String,
    /// The name under which it is opened.
    pub name: String,
    /// When it was last opened, in µs since the Unix epoch.
    pub opened_us: u64,
    /// False until it has been opened successfully. Some shards may not store events for it yet.
    pub is_ready: bool,
    /// How many stored events it has not acknowledged.
    pub unacknowledged: u64,
    /// The time since the oldest of them was committed, in µs.
    pub lag_us: u64,
    /// Whether some shards are unavailable, so that their events are missing from both figures.
    pub is_partial: bool,
}

impl ConsumerInfo {
    #[doc(hidden)]
    pub fn new(type_name: String, name: String, opened_us: u64, is_ready: bool) -> ConsumerInfo {
        ConsumerInfo { type_name, name, opened_us, is_ready, unacknowledged: 0, lag_us: 0, is_partial: false }
    }
}

impl From<Action> for super::Request {
    fn from(action: Action) -> super::Request {
        super::Request::Table(table::Request::Events(Request { action, tenant: 0 }))
    }
}

/// Checks a consumer's name.
pub fn check_name(name: &str) -> Result<(), String> {
    let Some(problem) = problem_with_name(name, NAME_BYTES_MAX) else { return Ok(()) };
    Err(format!("invalid consumer name: {problem}. Use 1 to {NAME_BYTES_MAX} bytes of text"))
}

/// Returns the error of an instance that may read and acknowledge nothing more.
pub fn fenced() -> Failed {
    let text = "the consumer is fenced: it was opened again or deleted. Run only one instance of each consumer";
    Failed::new(Code::ConsumerFenced, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{REQUEST_BYTES_MAX, encode};

    #[test]
    fn a_position_for_every_shard_fits_into_a_request() {
        let positions = (0..SHARDS as u16).map(|shard| Position { shard, number: u64::MAX }).collect();
        let ack = Action::Ack { claim: Claim { consumer: u64::MAX, epoch: u64::MAX }, positions };
        assert!(encode(&crate::wire::Request::from(ack)).unwrap().len() < REQUEST_BYTES_MAX);
    }

    #[test]
    fn a_packed_event_has_the_documented_bytes_and_is_read_whole_or_not_at_all() {
        let event = Packed { key: Key(1), at_us: 2, value: b"late", key_text: b"N1" };
        let mut bytes = Vec::new();
        event.push(&mut bytes);
        assert_eq!(bytes, b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x04\0\x02lateN1");
        assert_eq!(Packed::split_first(&bytes), Some((event, &[][..])));
        assert!((0..bytes.len()).all(|end| Packed::split_first(&bytes[..end]).is_none()));
    }
}
