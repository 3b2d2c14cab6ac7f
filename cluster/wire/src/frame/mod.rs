//! The frames of a lane: how messages are packed into them, and how received ones are validated before anything in them is used.
//!
//! A frame is a header of 32 bytes, followed by messages: those of a client [packed], answers exactly as
//! [`ringhold_actor::message::append`] writes them. Framing costs are per batch: the writer fills a [`FrameBuffer`] while the
//! previous one is in flight, so that batches form automatically under load, and a lone message is sent at once.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 4 | `len`: bytes after the header; without [`FLAG_PACKED`] a multiple of eight |
//! | 4 | 1 | version: [`FRAME_VERSION`] |
//! | 5 | 1 | `flags` |
//! | 6 | 2 | zero |
//! | 8 | 4 | `count`: messages |
//! | 12 | 4 | zero |
//! | 16 | 8 | `mark` |
//! | 24 | 8 | `release` |
//!
//! A client numbers its messages from 1, across all nodes and connections. A lane carries the messages for one node, in order.
//! Answers name a message by the low 32 bits of its number.
//!
//! In frames to the node, `mark` is one less than the number of the frame's first message. In frames to the client it is the
//! number of the last message that the node has accepted, which is what a flush waits for. `release` is the number up to which
//! the receiver may discard the data that it retains for the frame's sender: a client its messages, because their effects are
//! durable; a node its answers, because they have arrived or are no longer awaited.
//!
//! | idea | file |
//! |---|---|
//! | the messages of a client | `packed.rs` |
//! | outgoing frames | `buffer.rs` |
//! | frames from a stream | `reader.rs` |

mod buffer;
pub mod packed;
mod reader;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::message::{self, HEADER_BYTES, PAYLOAD_BYTES_MAX};

pub use buffer::{FrameBuffer, Spare};
pub use packed::Head;
pub use packed::{Checked, ClientMessage, client_messages, unpack};
pub use reader::{FrameReader, LaneError};

pub const FRAME_HEADER_BYTES: usize = 32;
/// The largest `len` a frame may have.
pub const FRAME_BYTES_MAX: usize = (1 << 20) + FRAME_BYTES_TARGET;
/// The `len` at which writers start the next frame. The reader starts to work once it has a complete frame.
pub const FRAME_BYTES_TARGET: usize = 64 << 10;
/// Any message still fits into a frame that is just under the target.
const _: () = assert!(FRAME_BYTES_TARGET + HEADER_BYTES + PAYLOAD_BYTES_MAX <= FRAME_BYTES_MAX);

/// The version of the frame format: the protocol version that introduced it.
pub const FRAME_VERSION: u8 = 11;

/// In frames to the client: the node is stopping. The client finishes its side of the lane, and keeps unsent messages for the
/// next connection.
pub const FLAG_STOPPING: u8 = 1;
/// In frames to the node: the client's retained messages have reached half of their limit, and it waits for checkpoints to
/// release them.
pub const FLAG_HURRY: u8 = 2;
/// In frames to the client: the messages after `mark` were not accepted, because the next one is for a shard that another node
/// owns. The lane ends. The client fetches the current owners, and sends these messages again to the right nodes.
pub const FLAG_MOVED: u8 = 4;
/// In frames to the node: the client decides which of its messages are traced. Those that no [`Kind::Trace`] precedes are not.
///
/// [`Kind::Trace`]: ringhold_actor::message::Kind::Trace
pub const FLAG_TRACES: u8 = 8;
/// In every frame to the node: the messages are [packed].
pub const FLAG_PACKED: u8 = 16;
/// In frames to the client: a batch may widen its window. The node delays asks that find no room instead of refusing them.
pub const FLAG_WIDE: u8 = 32;
/// In frames to the client: `release` includes messages that are not durable and never will be, because their device has stopped.
pub const FLAG_NOT_DURABLE: u8 = 64;
/// A node reports each tell of a client that becomes a dead letter. The report travels among the answers: it has the kind
/// `DeadLetter`, the tell's number, the reason and no payload. It may be repeated on a later session.
///
/// This value takes the place of the reason if the tell has not failed, but waits because dead letters exceed their quota.
pub const FULL_LETTERS: u8 = u8::MAX;
/// Likewise for a tell or an ask that waits for another reason. The payload is text that explains the cause and the remedy.
pub const DELAYED: u8 = u8::MAX - 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameHeader {
    pub len: u32,
    pub flags: u8,
    pub count: u32,
    pub mark: u64,
    pub release: u64,
}

impl FrameHeader {
    pub fn to_bytes(self) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        bytes[0..4].copy_from_slice(&self.len.to_le_bytes());
        bytes[4] = FRAME_VERSION;
        bytes[5] = self.flags;
        bytes[8..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.mark.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.release.to_le_bytes());
        bytes
    }

    pub fn from_bytes(bytes: &[u8; FRAME_HEADER_BYTES]) -> Result<FrameHeader, FrameError> {
        let word = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let long = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let header = FrameHeader { len: word(0), flags: bytes[5], count: word(8), mark: long(16), release: long(24) };
        if bytes[4] != FRAME_VERSION {
            return Err(FrameError::Version(bytes[4]));
        }
        if bytes[6..8] != [0; 2]
            || bytes[12..16] != [0; 4]
            || header.flags
                & !(FLAG_STOPPING | FLAG_HURRY | FLAG_MOVED | FLAG_TRACES | FLAG_PACKED | FLAG_WIDE | FLAG_NOT_DURABLE)
                != 0
        {
            return Err(FrameError::Reserved);
        }
        if header.len as usize > FRAME_BYTES_MAX {
            return Err(FrameError::TooLarge(header.len));
        }
        if (!header.len.is_multiple_of(8) && header.flags & FLAG_PACKED == 0) || header.count > header.len {
            return Err(FrameError::Count);
        }
        Ok(header)
    }
}

/// Why a frame is invalid. Each error closes the connection and is counted by [`FrameError::cause`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("a frame has version {0}; this side speaks {FRAME_VERSION}")]
    Version(u8),
    #[error("a frame sets bits that must be zero")]
    Reserved,
    #[error("a frame of {0} bytes is over the limit of {FRAME_BYTES_MAX}")]
    TooLarge(u32),
    #[error("a frame's length, its count and its messages do not agree")]
    Count,
    #[error("message numbers must increase, and number {got} follows number {last}")]
    Sequence { last: u64, got: u64 },
    #[error("the lane ended inside a frame")]
    Truncated,
    #[error("a message runs past the end of its frame")]
    Overrun,
    #[error("a message of kind {0} may not come from a client")]
    Kind(u8),
    #[error("a payload of {len} bytes is over the limit of {max}")]
    Payload { len: u32, max: u32 },
    #[error("a message sets fields that must be zero")]
    Message,
}

/// The names of the causes by which bad frames are counted, indexed by [`FrameError::cause`].
pub const FRAME_ERROR_CAUSES: [&str; 10] =
    ["version", "reserved", "too_large", "count", "sequence", "truncated", "overrun", "kind", "payload", "message"];

impl FrameError {
    pub fn cause(&self) -> usize {
        match self {
            FrameError::Version(_) => 0,
            FrameError::Reserved => 1,
            FrameError::TooLarge(_) => 2,
            FrameError::Count => 3,
            FrameError::Sequence { .. } => 4,
            FrameError::Truncated => 5,
            FrameError::Overrun => 6,
            FrameError::Kind(_) => 7,
            FrameError::Payload { .. } => 8,
            FrameError::Message => 9,
        }
    }
}

/// Returns the full numbers of a client's messages in a frame, which follow `last`.
pub fn numbers_of(messages: &[u8], mut last: u64) -> impl Iterator<Item = u64> {
    let mut rest = messages;
    std::iter::from_fn(move || {
        let (header, _, after) = message::split_first(rest)?;
        rest = after;
        last = next_number(last, header.from().key.0 as u32);
        Some(last)
    })
}

/// Returns the actor id that stands for a client's message: it identifies the client by its session number, and the message by
/// the low 32 bits of its number. Answers are sent to this id.
#[inline]
pub const fn client_id(session: u32, number: u32) -> ActorId {
    ActorId::new(TypeId::CLIENT, Key((session as u64) << 32 | number as u64))
}

/// Returns the session number and the low 32 bits of the message's number: the inverse of [`client_id`].
pub const fn session_and_number(id: ActorId) -> (u32, u32) {
    ((id.key.0 >> 32) as u32, id.key.0 as u32)
}

/// Returns the first number after `last` whose low 32 bits are `low`.
pub const fn next_number(last: u64, low: u32) -> u64 {
    let ahead = low.wrapping_sub(last as u32) as u64;
    last + if ahead == 0 { 1 << 32 } else { ahead }
}

/// Returns the message number with these low 32 bits that is less than 2^31 away from `near`.
pub const fn whole_number(near: u64, low: u32) -> u64 {
    let ahead = low.wrapping_sub(near as u32) as i32;
    near.wrapping_add_signed(ahead as i64)
}

#[cfg(test)]
mod tests;
