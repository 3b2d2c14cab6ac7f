//! The data that a dispatcher keeps about its shards and its senders. This layer uses no clock, socket or disk.

pub mod emptied;
pub(super) mod events;
pub mod idempotency;
pub mod lanes;
pub mod letters;
pub(super) mod poison;
pub mod producers;
pub(super) mod retained;
pub(super) mod shard_records;
