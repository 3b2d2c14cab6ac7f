//! The protocol of named producers.
//!
//! Each *instance* of a producer is a dedicated client, and nodes identify it by that client's id. Its tells carry offsets. Every shard
//! has a *mark* for the producer, and drops the offsets below it. The *directory* in one shard stores the names and positions.
//!
//! A [`Request`] travels on a lane as [`Kind::ProducerRequest`], so it is routed, resent and made durable like any message. It is
//! answered before it is durable, and may run again after a crash. So each request is idempotent, and an instance waits until one step
//! is durable before it begins the next:
//!
//! | operation | steps |
//! |---|---|
//! | open | `Open`; `Read`; `Announce` to every shard; `Read` |
//! | save | the tells below the position; `Save` |
//! | delete | `Delete`; `Read`; `Forget` to every shard |
//! | read the progress | `Find`; `ReadMark` to every shard. Neither needs to be durable |

use ringhold_actor::message::{Header, Kind};
use serde::{Deserialize, Serialize};

use crate::name::problem_with_name;
use crate::wire::{Code, Failed};

/// The shard of the directory.
pub const DIRECTORY_SHARD: usize = 0;
/// The maximum number of one tenant's producers.
pub const PRODUCERS_MAX: u16 = 1_024;
pub const NAME_BYTES_MAX: usize = 255;
/// The largest offset. The position after it still fits a signed 64-bit number.
pub const OFFSET_MAX: u64 = i64::MAX as u64 - 1;
pub const FINGERPRINT_BYTES_MAX: usize = 4_096;
pub const REQUEST_BYTES_MAX: usize = FINGERPRINT_BYTES_MAX + 64;
/// The maximum number of producers in one [`Response::Listed`], which must fit into a message.
pub const LISTED_MAX: usize = 128;

/// The right of one instance to send as a producer. Epochs increase, and are times in µs since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The producer's number within its tenant. It is assigned again after a deletion.
    pub slot: u16,
    /// The epoch of the producer's first instance. Marks with another value belong to a deleted producer.
    pub created: u64,
    pub epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Creates the producer if necessary, and assigns it to the sender with a new epoch.
    Open { name: String },
    /// Removes the producer's name, and assigns its slot to the sender with a new epoch.
    Delete { name: String },
    /// Returns the entry that is assigned to the sender.
    Read,
    /// Raises the position of that entry, and replaces its fingerprint if there is one.
    Save { position: u64, fingerprint: Option<Vec<u8>> },
    /// Lists producers in the order of their names.
    List { after: String },
    /// Makes the receiving shard accept the sender's tells, and refuse those of earlier instances.
    Announce(Claim),
    /// Removes the receiving shard's mark, if it is from an earlier epoch.
    Forget(Claim),
    /// Returns the entry with this name, or `Done` if a producer could be created under it. It changes nothing.
    Find { name: String },
    /// Returns the receiving shard's mark, and changes nothing.
    ReadMark(Claim),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Done,
    Entry {
        claim: Claim,
        position: u64,
        fingerprint: Vec<u8>,
    },
    Listed(Vec<ProducerInfo>),
    /// The shard's mark: one more than its highest accepted offset, or 0.
    Mark(u64),
    Failed(Failed),
}

/// A named producer, as it is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProducerInfo {
    /// The name under which it is opened.
    pub name: String,
    /// The position from which a new instance would continue.
    pub position: u64,
    /// When it was last opened or its position last changed, in µs since the Unix epoch.
    pub active_us: u64,
}

impl ProducerInfo {
    #[doc(hidden)]
    pub fn new(name: String, position: u64, active_us: u64) -> ProducerInfo {
        ProducerInfo { name, position, active_us }
    }
}

/// Encodes a request or a response as the payload of a message.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    crate::wire::encode(value).expect("requests and responses are small").split_off(4)
}

/// Returns the offset of an [unpacked](crate::frame::unpack) message, if it is a producer's tell. Until the message is stamped, its
/// `hlc` is one more than the offset.
#[inline(always)]
pub fn offset_of(header: &Header) -> Option<u64> {
    header.hlc.checked_sub(1).filter(|_| header.is(Kind::Tell))
}

/// Checks a producer's name.
pub fn check_name(name: &str) -> Result<(), String> {
    let Some(problem) = problem_with_name(name, NAME_BYTES_MAX) else { return Ok(()) };
    Err(format!("invalid producer name: {problem}. Use 1 to {NAME_BYTES_MAX} bytes of text"))
}

/// Returns the error of an instance that may send nothing more.
pub fn fenced() -> Failed {
    let text = "the producer is fenced: it was opened again or deleted. Run only one instance of each producer";
    Failed::new(Code::ProducerFenced, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_request_and_response_fit_into_their_messages() {
        let save = Request::Save { position: u64::MAX, fingerprint: Some(vec![255; FINGERPRINT_BYTES_MAX]) };
        assert!(encode(&save).len() <= REQUEST_BYTES_MAX);
        let producer = ProducerInfo::new("n".repeat(NAME_BYTES_MAX), u64::MAX, u64::MAX);
        assert!(encode(&Response::Listed(vec![producer; LISTED_MAX])).len() <= u16::MAX.into());
    }
}
