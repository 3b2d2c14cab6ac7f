//! Ids for records that are ordered by age.

use ringhold_actor::id::{ActorId, Key, SHARDS, TypeId};

const SHARD_BITS: u32 = SHARDS.trailing_zeros();
/// A clock that was set back by more than this must not leave all later serials in the future.
const AHEAD_US_MAX: u64 = 1_000_000;

/// Identifies a record, and orders records by age: a date in µs since the Unix epoch, above the record's shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(u64);

impl Serial {
    pub fn new(at_us: u64, shard: usize) -> Serial {
        assert!(shard < SHARDS, "there is no shard {shard}");
        Serial(at_us << SHARD_BITS | shard as u64)
    }

    /// Returns the serial of a stored record.
    pub fn of(id: ActorId) -> Serial {
        Serial(id.key.mix().rotate_left(SHARD_BITS))
    }

    /// Returns the id of the record. [`Key::mix`] of its key has the shard (12 bits) above the date (52 bits).
    pub fn id(self, type_id: TypeId) -> ActorId {
        ActorId::new(type_id, Key::unmix(self.0.rotate_right(SHARD_BITS)))
    }

    pub fn at_us(self) -> u64 {
        self.0 >> SHARD_BITS
    }

    pub fn shard(self) -> usize {
        self.0 as usize % SHARDS
    }
}

/// Issues serials that increase unless the clock is set back.
#[derive(Default)]
pub struct Serials {
    last_us: u64,
}

impl Serials {
    /// Returns an unused serial with about this date.
    pub fn next(&mut self, now_us: u64, shard: usize, is_used: impl Fn(Serial) -> bool) -> Serial {
        let is_behind = (now_us..now_us + AHEAD_US_MAX).contains(&self.last_us);
        self.last_us = if is_behind { self.last_us + 1 } else { now_us };
        while is_used(Serial::new(self.last_us, shard)) {
            self.last_us += 1;
        }
        Serial::new(self.last_us, shard)
    }
}
