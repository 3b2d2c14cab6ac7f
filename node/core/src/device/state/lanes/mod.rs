//! Lanes deduplicate resent messages. They track the numbered messages that a device has accepted, the messages that it
//! has sent and still retains, and how much of both is durable.
//!
//! Both kinds of lanes work alike. The sender numbers its messages and retains them. The receiver keeps a *mark* for
//! each sender, the last number that it accepted, and drops messages at or below the mark as duplicates. The receiver's
//! checkpoint contains the mark. Once that checkpoint is durable, the mark *covers* the messages up to it, and the
//! sender may drop them. After a crash of either side, the sender resends its retained messages.
//!
//! [`ClientLanes`] are the lanes from clients, which number their messages across all devices. Since these messages
//! arrive in order, a device's mark means that the device has accepted all messages addressed to it up to that number.
//! [`DeviceLanes`] are the lanes to and from other devices. This module uses no clock, socket or disk.

mod by_client;
mod clients;
mod devices;

pub use clients::{Client, ClientLanes, Payload, Seen, key_of};
pub use devices::{Away, DeviceLanes};

/// The kinds of records that lanes add to a checkpoint.
pub mod record {
    use ringhold_storage::checkpoints::{clients, pending};

    /// A client: its number u32, zero u32, its mark u64, born u64, seen u64 (wall time, µs since the Unix epoch), its
    /// id of 16 bytes.
    pub const CLIENT: u8 = clients::CLIENT;
    /// A reply that a client may not have received: the full number of its ask u64, then the reply.
    pub const ANSWER: u8 = clients::ANSWER;
    /// A message for another device that is not known to be in any checkpoint of that device: device u16, zeros, the
    /// message's number u64, then the message.
    pub const AWAY: u8 = 11;
    /// Another device: its number u16, zeros, the last number assigned to a message for it u64, and the mark for
    /// messages from it u64.
    pub const DEVICE: u8 = 12;
    /// The newest client that was forgotten: born u64.
    pub const FORGOTTEN: u8 = 13;
    /// A separate mark for some shards: the same fields as `CLIENT`, then the number of shards u16 and each shard's
    /// number u16; or else 65535 and a bit for each possible shard.
    pub const APART: u8 = clients::APART;
    /// Asks that may be answered later, and by other devices.
    pub const LATER: u8 = pending::LATER;
}

/// The last message number accepted from a sender, and the last that is in a durable checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Mark {
    taken: u64,
    covered: u64,
    /// The mark in the checkpoint in progress.
    closing: Option<u64>,
}

impl Mark {
    /// Creates a mark that is restored from a durable checkpoint.
    const fn durable(taken: u64) -> Mark {
        Mark { taken, covered: taken, closing: None }
    }

    /// Returns whether this number is new, and records it as accepted.
    fn takes(&mut self, number: u64) -> bool {
        let new = number > self.taken;
        self.taken = self.taken.max(number);
        new
    }

    fn close(&mut self) -> u64 {
        self.closing = Some(self.taken);
        self.taken
    }

    fn commit(&mut self) {
        self.covered = self.covered.max(self.closing.take().unwrap_or(0));
    }

    fn give_back(&mut self) {
        self.closing = None;
    }
}

/// A record that does not match its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotWhole;

/// Reads the number at this offset of a record.
fn u64_at(body: &[u8], at: usize) -> Option<u64> {
    body.get(at..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests;
