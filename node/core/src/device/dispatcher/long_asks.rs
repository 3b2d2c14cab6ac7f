//! Bounds the size of the replies that a device owes. The limit on the number of asks alone would allow gigabytes.

use ringhold_actor::message::{Header, Kind, PLAIN_BYTES_MAX, VALUE_BYTES_MAX};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::packed::payload::is_packed;

use super::Dispatcher;

/// The size of the replies' layouts up to which asks are admitted: for the asks in the device, and for those that a handler has
/// forwarded or kept. The second limit is generous, because such asks may wait for a long time.
const RUNNING_BYTES_MAX: usize = 16 << 20;
const DEFERRED_BYTES_MAX: usize = 1 << 30;
/// The assumed size of a reply that grows, until there have been some.
const FIRST_GUESS_BYTES: usize = 64 << 10;

/// The admitted asks whose replies are packed. They are looked up only at a limit, so some may have moved on.
#[derive(Default)]
pub(super) struct LongAsks {
    running: Owed,
    deferred: Owed,
    /// If replies can grow, the size of the largest recent one. Each ask counts with at least this much.
    recent_bytes: usize,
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
    pub fn new(registry: &Registry) -> LongAsks {
        let grows = registry.types().iter().any(|of| of.replies.grows());
        LongAsks { recent_bytes: if grows { FIRST_GUESS_BYTES } else { 0 }, ..LongAsks::default() }
    }

    /// Adjusts the size that is assumed for replies that grow.
    #[inline]
    pub fn note_answer(&mut self, payload: &[u8]) {
        if self.recent_bytes != 0 && is_packed(payload) {
            self.recent_bytes = (self.recent_bytes - self.recent_bytes / 256).max(payload.len()).max(PLAIN_BYTES_MAX);
        }
    }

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
        self.running.insert(asker, reply_bytes.max(self.recent_bytes));
    }
}

/// Returns the size of the layout of an ask's reply, if that is packed.
pub(super) fn long_reply_bytes(registry: &Registry, ask: &Header) -> Option<usize> {
    registry.get(ask.to().type_id).filter(|of| of.replies.is_used()).map(|of| of.reply_bytes)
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
        self.link.segment().shape().accepted_bytes_max().min(VALUE_BYTES_MAX)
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

    #[test]
    fn an_ask_counts_with_the_size_of_recent_replies_that_grow() {
        let admitted = |recent_bytes| {
            let mut long = LongAsks { recent_bytes, ..LongAsks::default() };
            (0..).find(|asker| {
                long.insert(*asker, 24);
                long.room(|_| true, |_| false) != Room::Free
            })
        };
        let mut long = LongAsks { recent_bytes: FIRST_GUESS_BYTES, ..LongAsks::default() };
        let packed = [0, 0, 0, 0xfe].repeat(VALUE_BYTES_MAX / 4);
        long.note_answer(&packed);
        assert_eq!(admitted(long.recent_bytes), Some(16));
        (0..2_000).for_each(|_| long.note_answer(&packed[..16]));
        assert_eq!(admitted(long.recent_bytes), Some(5_526));
    }
}
