//! The data that belongs to a shard but to none of its actors, and that must be saved together with the shard's messages.
//!
//! Each kind is stored as `Actor` records of a [reserved type](reserved::is_shard_record), with keys in its shard. Increments,
//! compaction, replicas and backups therefore treat the records like actors. [`Records`] is what a kind implements, and
//! [`ShardRecords`] is what the dispatcher calls.
//!
//! A checkpoint begins, is *noted* at least once, is written, and then commits. It contains exactly the messages that were admitted
//! before its last note, so it must contain the records that go with those messages and no others. A checkpoint may fail at any
//! step. The next one then contains its changes too.

mod barriers;
mod changes;
mod queue;
mod serial;
mod tenant_bytes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_actor::id::{TypeId, reserved};
use ringhold_actor::message::Header;
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::checkpoint::{self, Record};

use super::events::Events;
use super::idempotency::IdempotencyKeys;
use super::letters::Letters;
use super::producers::Producers;
use crate::membership::shards::ShardSet;
pub(super) use barriers::Barriers;
pub(super) use changes::Changes;
pub(super) use queue::{Item, Queue};
pub(super) use serial::{Serial, Serials};
pub(super) use tenant_bytes::TenantBytes;

/// One kind of shard record. The methods are those of [`ShardRecords`].
pub(super) trait Records {
    fn type_id(&self) -> TypeId;
    fn note(&mut self, is_full: bool);
    fn write(&mut self, is_full: bool, out: &mut Vec<u8>);
    fn commit(&mut self);
    fn write_shards(&mut self, shards: &ShardSet, held: &HeldAnswers<'_>, out: &mut Vec<u8>);
    fn restore(&mut self, record: &Record<'_>, origin: Origin) -> Result<(), &'static str>;
    fn let_go_of(&mut self, shards: &ShardSet);
    fn remove_tenants(&mut self, removed: &[Tenant]);
}

/// The answers that leave once the current checkpoint is durable, by the keys of their askers.
pub type HeldAnswers<'a> = BTreeMap<u64, (&'a Header, &'a [u8])>;

/// Where a restored record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The device's last checkpoint.
    Checkpoint,
    /// A transfer of shards. The device's next checkpoint must add the record.
    Transfer,
}

/// The last step of the newest checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Committed,
    Begun,
    Noted,
    Written,
}

/// All shard records of one device: see the module's documentation.
#[derive(Default)]
pub struct ShardRecords {
    pub keys: IdempotencyKeys,
    pub producers: Producers,
    pub letters: Letters,
    pub events: Events,
    step: Step,
    is_full: bool,
}

impl ShardRecords {
    pub fn new(registry: &Arc<Registry>, makes_checkpoints: bool) -> ShardRecords {
        ShardRecords { keys: IdempotencyKeys::new(registry.clone(), makes_checkpoints), ..ShardRecords::default() }
    }

    fn kinds(&mut self) -> [&mut dyn Records; 4] {
        [&mut self.keys, &mut self.producers, &mut self.letters, &mut self.events]
    }

    /// Begins a checkpoint, which contains either all records or only the changed ones.
    pub fn begin_checkpoint(&mut self, is_full: bool) {
        self.step = Step::Begun;
        self.is_full = is_full;
    }

    /// Records that the checkpoint contains the messages admitted so far, and no later ones.
    pub fn note(&mut self) {
        assert!(matches!(self.step, Step::Begun | Step::Noted), "a checkpoint is noted before it is written");
        self.step = Step::Noted;
        let is_full = self.is_full;
        for kind in self.kinds() {
            kind.note(is_full);
        }
    }

    /// Returns the records for the checkpoint, whose cut has just been closed.
    pub fn write(&mut self) -> Vec<u8> {
        assert_eq!(self.step, Step::Noted, "a checkpoint is written once, after its note");
        self.step = Step::Written;
        let is_full = self.is_full;
        let mut out = Vec::new();
        for kind in self.kinds() {
            let start = out.len();
            kind.write(is_full, &mut out);
            debug_assert!(are_valid(&out[start..], kind.type_id(), !is_full, None));
        }
        out
    }

    /// Records that the checkpoint is durable.
    pub fn commit(&mut self) {
        assert_eq!(self.step, Step::Written, "only a written checkpoint commits");
        self.step = Step::Committed;
        for kind in self.kinds() {
            kind.commit();
        }
    }

    /// Writes all records of leaving shards, as they will be once the checkpoint is durable and the `held` answers have left.
    pub fn write_shards(&mut self, shards: &ShardSet, held: &HeldAnswers<'_>, out: &mut Vec<u8>) {
        assert_eq!(self.step, Step::Written, "shards leave at a closed cut");
        for kind in self.kinds() {
            let start = out.len();
            kind.write_shards(shards, held, out);
            debug_assert!(are_valid(&out[start..], kind.type_id(), false, Some(shards)));
        }
    }

    /// Restores a record for which [`Record::is_dispatcher_state`] is true. A newer record that is already here stays.
    ///
    /// # Errors
    /// If the record is not valid.
    pub fn restore(&mut self, record: &Record<'_>, origin: Origin) -> Result<(), &'static str> {
        let Record::Actor { id, .. } = record else { panic!("a shard record is stored as an actor") };
        assert!(reserved::is_shard_record(id.type_id), "an actor is no shard record");
        let kind = self.kinds().into_iter().find(|kind| kind.type_id() == id.type_id);
        kind.expect("every reserved type has its kind").restore(record, origin)
    }

    /// Forgets the records of these shards, which belong to another device now.
    pub fn let_go_of(&mut self, shards: &ShardSet) {
        for kind in self.kinds() {
            kind.let_go_of(shards);
        }
    }

    /// Deletes the records of tenants that were removed. This is quick if there are none.
    pub fn remove_tenants(&mut self, removed: &[Tenant]) {
        for kind in self.kinds() {
            kind.remove_tenants(removed);
        }
    }
}

/// Whether all records have this type, and are in these shards.
fn are_valid(bytes: &[u8], type_id: TypeId, may_remove: bool, shards: Option<&ShardSet>) -> bool {
    checkpoint::records(bytes).all(|record| match record {
        Ok(Record::Actor { id, .. }) => id.type_id == type_id && shards.is_none_or(|shards| shards.has(id.key)),
        Ok(Record::Removed { id }) => id.type_id == type_id && may_remove,
        _ => false,
    })
}

/// Applies the records of a checkpoint to a test's disk, which stores each encoded by its key.
#[cfg(test)]
pub fn store(disk: &mut std::collections::BTreeMap<ringhold_actor::id::Key, Vec<u8>>, written: &[u8]) {
    use ringhold_kernels::checkpoint::{Record, push_stored, records};
    for record in records(written) {
        match record.unwrap() {
            Record::Actor { id, handled, faults, state } => {
                let mut bytes = Vec::new();
                push_stored(&mut bytes, id, handled, faults, state);
                disk.insert(id.key, bytes);
            }
            Record::Removed { id } => _ = disk.remove(&id.key),
            other => panic!("{other:?}"),
        }
    }
}
