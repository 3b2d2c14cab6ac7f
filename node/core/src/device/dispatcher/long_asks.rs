//! Bounds the size of the replies that a device owes. The limit on the number of asks alone would allow gigabytes.

use ringhold_actor::message::{Header, Kind, PLAIN_BYTES_MAX, VALUE_BYTES_MAX};
use ringhold_actor::registry::Registry;

use super::Dispatcher;

/// The size of the replies' layouts up to which asks are admitted: for the asks in the device, and for those that a handler has
/// forwarded or kept. The second limit is generous, because such asks may wait for a long time.
const RUNNING_BYTES_MAX: usize = 16 << 20;
const DEFERRED_BYTES_MAX: usize = 1 << 30;

/// The admitted asks whose replies are packed. They are looked up only at a limit, so some may have moved on.
#[derive(Default)]
pub(super) struct LongAsks {
    running: Owed,
    deferred: Owed,
}

/// Whether another ask may be admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// Once handlers have run.
    Soon,
    /// Once deferred asks are answered.
    Unknown,
}

#[derive(Default)]
struct Owed {
    /// The asker's key, and the size of the reply's layout.
    asks: Vec<(u64, usize)>,
    bytes: usize,
}

impl Owed {
    fn insert(&mut self, asker: u64, bytes: usize) {
        self.asks.push((asker, bytes));
        self.bytes += bytes;
    }
}

impl LongAsks {
    pub fn room(&mut self, is_running: impl Fn(u64) -> bool, is_deferred: impl Fn(u64) -> bool) -> Room {
        if self.known_room() == Room::Free {
            return Room::Free;
        }
        let mut asks = std::mem::take(&mut self.running).asks;
        if self.deferred.bytes >= DEFERRED_BYTES_MAX {
            asks.extend(std::mem::take(&mut self.deferred).asks);
        }
        for (asker, bytes) in asks {
            if is_running(asker) {
                self.running.insert(asker, bytes);
            } else if is_deferred(asker) {
                self.deferred.insert(asker, bytes);
            }
        }
        self.known_room()
    }

    fn known_room(&self) -> Room {
        if self.deferred.bytes >= DEFERRED_BYTES_MAX {
            Room::Unknown
        } else if self.running.bytes >= RUNNING_BYTES_MAX {
            Room::Soon
        } else {
            Room::Free
        }
    }

    pub fn insert(&mut self, asker: u64, reply_bytes: usize) {
        self.running.insert(asker, reply_bytes);
    }
}

/// Returns the size of the layout of an ask's reply, if that is large enough to be packed.
pub(super) fn long_reply_bytes(registry: &Registry, ask: &Header) -> Option<usize> {
    Some(registry.get(ask.to().type_id)?.reply_bytes).filter(|bytes| *bytes > PLAIN_BYTES_MAX)
}

impl Dispatcher {
    /// Like `long_reply_bytes`, for any message.
    #[inline]
    pub(crate) fn long_reply_bytes(&self, ask: &Header) -> Option<usize> {
        if !self.has_large_replies || !ask.is(Kind::Ask) {
            return None;
        }
        long_reply_bytes(&self.registry, ask)
    }

    /// Returns the limit on a type's replies. An ask to a type that exceeds it is refused, because its handler could not answer.
    pub(super) fn reply_bytes_max(&self) -> usize {
        self.link.segment().shape().payload_bytes_max().min(VALUE_BYTES_MAX)
    }

    /// Explains why an ask is refused, if its reply is too large.
    pub(crate) fn explain_large_reply(&self, ask: &Header) -> Option<String> {
        let bytes = self.long_reply_bytes(ask).filter(|bytes| *bytes > self.reply_bytes_max())?;
        let (place, limit) =
            if bytes > VALUE_BYTES_MAX { ("", VALUE_BYTES_MAX) } else { (" on a GPU", PLAIN_BYTES_MAX) };
        Some(format!("its reply takes {bytes} bytes, and the limit{place} is {limit}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_ask_is_admitted_while_the_unanswered_ones_could_fill_a_limit() {
        let mut long = LongAsks::default();
        let mut next = 0;
        let mut admit = |is_running: fn(u64) -> bool, is_deferred: fn(u64) -> bool| {
            while next < 5_000 && long.room(is_running, is_deferred) == Room::Free {
                long.insert(next, 1 << 20);
                next += 1;
            }
            (next, long.room(is_running, is_deferred))
        };
        assert_eq!(admit(|_| true, |_| false), (16, Room::Soon));
        assert_eq!(admit(|asker| asker != 7, |_| false), (17, Room::Soon));
        assert_eq!(admit(|_| false, |_| true), (1_025, Room::Unknown));
        assert_eq!(admit(|_| false, |_| false), (5_000, Room::Free));
    }
}
