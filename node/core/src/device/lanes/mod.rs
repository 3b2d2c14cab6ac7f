//! How far lanes have got: what a device has taken of the messages that others number, what it retains of those that it numbers
//! itself, and how much of either is durable.
//!
//! Both kinds of lanes work alike. The sender numbers its messages and retains them. The receiver has a *mark* for each sender,
//! the last number that it took, and drops what is at or below it. The receiver's checkpoint contains the mark; once that is
//! durable, the sender may drop what the mark *covers*. After a crash of either, the sender sends again what it retains.
//!
//! [`ClientLanes`] are the lanes from clients, which number their messages across all devices. Since these come in order, a
//! device's mark says that it has taken all of its own messages up to it. [`DeviceLanes`] are the lanes to and from other
//! devices. Nothing here has a clock, a socket or a disk.

mod by_client;
mod clients;
mod devices;

pub use clients::{Client, ClientLanes, Seen, key_of};
pub use devices::{Away, DeviceLanes};

/// The kinds of records that lanes add to a checkpoint.
pub mod record {
    use ringhold_storage::checkpoints::clients;

    /// A client: its number u32, zero u32, its mark u64, born u64, seen u64 (wall time, µs since the Unix epoch), its id of 16
    /// bytes.
    pub const CLIENT: u8 = clients::CLIENT;
    /// An answer that a client may not have: the whole number of its ask u64; the answer.
    pub const ANSWER: u8 = clients::ANSWER;
    /// A message for another device that no checkpoint of that device is known to have: device u16, zeros, its number u64; the
    /// message.
    pub const AWAY: u8 = 11;
    /// A device: number u16, zeros, the last number given to a message for it u64, its own mark u64.
    pub const DEVICE: u8 = 12;
    /// The youngest client that was forgotten: born u64.
    pub const FORGOTTEN: u8 = 13;
    /// A mark that some shards have apart from the others: as `CLIENT`, then the number of shards u16, and their numbers u16
    /// each; or 65535, and a bit for each possible shard.
    pub const APART: u8 = clients::APART;
    /// Asks that may be answered later, and by other devices: each its asker's key u64, and the shard of the actor that was asked
    /// u64.
    pub const LATER: u8 = 16;
}

/// A mark, and how much of it is in a durable checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Mark {
    taken: u64,
    covered: u64,
    /// The mark in the checkpoint in progress.
    closing: Option<u64>,
}

impl Mark {
    /// Creates a mark as a durable checkpoint has it.
    const fn durable(taken: u64) -> Mark {
        Mark { taken, covered: taken, closing: None }
    }

    /// Returns whether this number is new, and records it as taken.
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
