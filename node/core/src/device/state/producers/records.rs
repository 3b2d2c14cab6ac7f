//! Writes named producers into checkpoints and transfers of shards, and restores them.
//!
//! Each mark and each entry of the directory is an `Actor` record of the type [`PRODUCERS`]. [`Key::mix`] of its key has the shard in
//! the highest 12 bits, [`ENTRY`] for an entry, the tenant in bits 16 to 23, and the slot below. `handled` is the mark or the position.
//! `faults` is the length of an entry's name. The state is, in little-endian numbers:
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 8 | the claim's `created` |
//! | 8 | 8 | the claim's `epoch` |
//! | 16 | 8 | the first half of the id of the claim's client |
//! | 24 | 8 | only in an entry: when it was last active |
//! | 32 | | only in an entry: the name, and then the fingerprint |

use ringhold_actor::id::{ActorId, Key, SHARDS, TypeId, shard_of};
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::checkpoint::{self, PRODUCERS, Record};
use ringhold_wire::producer::{Claim, DIRECTORY_SHARD, PRODUCERS_MAX};

use super::{ABSENT, Entry, Id, Instance, Marks, Producers};
use crate::device::state::shard_records::{HeldAnswers, Origin, Records};
use crate::membership::shards::ShardSet;

const ENTRY: u64 = 1 << 24;

impl Records for Producers {
    fn type_id(&self) -> TypeId {
        PRODUCERS
    }

    /// Captures the records now, because later tells change the marks in place.
    fn note(&mut self, is_full: bool) {
        for id in self.changes.unnoted() {
            if let Some(marks) = self.marks.get_mut(&id) {
                marks.unsaved = marks.unsaved.or(&std::mem::take(&mut marks.changed));
            }
        }
        self.changes.note();
        self.changes.write();
        let mut out = Vec::new();
        if is_full {
            self.write_shards(&(0..SHARDS).collect(), &HeldAnswers::new(), &mut out);
        } else {
            self.write_unsaved(&mut out);
        }
        self.noted = out;
    }

    fn write(&mut self, _: bool, out: &mut Vec<u8>) {
        out.extend(std::mem::take(&mut self.noted));
    }

    fn commit(&mut self) {
        for id in self.changes.commit() {
            let Some(marks) = self.marks.get_mut(&id) else { continue };
            marks.unsaved = ShardSet::default();
            if self.changes.is_noted(id) && marks.by_shard.iter().all(|mark| *mark == ABSENT) {
                self.slots.remove(&(id.0, marks.client));
                self.marks.remove(&id);
            }
        }
    }

    fn write_shards(&mut self, shards: &ShardSet, _: &HeldAnswers<'_>, out: &mut Vec<u8>) {
        for (id, marks) in &self.marks {
            for shard in shards.iter().filter(|shard| marks.by_shard[*shard] != ABSENT) {
                push_mark(out, *id, marks, shard);
            }
        }
        if shards.contains(DIRECTORY_SHARD) {
            for (id, entry) in &self.directory {
                push_entry(out, *id, entry);
            }
        }
    }

    fn restore(&mut self, record: &Record<'_>, _: Origin) -> Result<(), &'static str> {
        Producers::restore(self, record)
    }

    fn let_go_of(&mut self, shards: &ShardSet) {
        self.remove(|_| true, shards);
    }

    fn remove_tenants(&mut self, removed: &[Tenant]) {
        if removed.iter().any(|tenant| self.has_any(*tenant)) {
            self.remove(|tenant| removed.contains(&tenant), &(0..SHARDS).collect());
        }
    }
}

impl Producers {
    fn write_unsaved(&self, out: &mut Vec<u8>) {
        for id in self.changes.written() {
            if let Some(marks) = self.marks.get(&id) {
                for shard in marks.unsaved.iter() {
                    match marks.by_shard[shard] {
                        ABSENT => checkpoint::push_removed(out, record_id(id, shard, 0)),
                        _ => push_mark(out, id, marks, shard),
                    }
                }
            }
            match self.directory.get(&id) {
                Some(entry) => push_entry(out, id, entry),
                None => checkpoint::push_removed(out, record_id(id, DIRECTORY_SHARD, ENTRY)),
            }
        }
    }

    /// Restores a record from a checkpoint or a transfer, unless the device has a newer one.
    ///
    /// # Errors
    /// If the record is not valid.
    pub fn restore(&mut self, record: &Record<'_>) -> Result<(), &'static str> {
        self.try_restore(record).ok_or("a record of a producer is invalid")
    }

    fn try_restore(&mut self, record: &Record<'_>) -> Option<()> {
        let Record::Actor { id: ActorId { key, .. }, handled, faults, state: checkpoint::Stored::Plain(state) } =
            *record
        else {
            return None;
        };
        let id @ (tenant, slot) = (Tenant((key.mix() >> 16) as u8), key.mix() as u16);
        let word = |index: usize| state.as_chunks().0.get(index).copied().map(u64::from_le_bytes);
        let (claim, client) = (Claim { slot, created: word(0)?, epoch: word(1)? }, word(2)?);
        if slot >= PRODUCERS_MAX {
            return None;
        }
        if key.mix() & ENTRY == 0 {
            if let Some(marks) = self.claimed(claim, Instance { tenant, client })
                && (marks.by_shard[shard_of(key)] == ABSENT || marks.by_shard[shard_of(key)] < handled)
            {
                marks.set(shard_of(key), handled);
            }
            return Some(());
        }
        let (name, fingerprint) = state.get(32..)?.split_at_checked(faults as usize)?;
        let (name, fingerprint) = (str::from_utf8(name).ok()?.into(), fingerprint.into());
        let entry = Entry { name, claim, client, position: handled, active_us: word(3)?, fingerprint };
        if self.directory.get(&id).is_none_or(|here| (here.claim.epoch, here.position) <= (claim.epoch, handled)) {
            self.directory.insert(id, entry);
            self.changes.admit(id);
        }
        Some(())
    }
}

fn record_id((tenant, slot): Id, shard: usize, flags: u64) -> ActorId {
    assert!(slot < PRODUCERS_MAX, "a slot is checked before it is used");
    let mixed = Key::of_shard(shard as u32).mix() | flags | u64::from(tenant.0) << 16 | u64::from(slot);
    ActorId::new(PRODUCERS, Key::unmix(mixed))
}

fn push_mark(out: &mut Vec<u8>, id: Id, marks: &Marks, shard: usize) {
    let words = [marks.claim.created, marks.claim.epoch, marks.client].map(u64::to_le_bytes);
    let state = words.as_flattened();
    checkpoint::push_actor(out, record_id(id, shard, 0), marks.by_shard[shard], 0, state.len()).copy_from_slice(state);
}

fn push_entry(out: &mut Vec<u8>, id: Id, entry: &Entry) {
    let words = [entry.claim.created, entry.claim.epoch, entry.client, entry.active_us].map(u64::to_le_bytes);
    let state = [words.as_flattened(), entry.name.as_bytes(), &entry.fingerprint].concat();
    let id = record_id(id, DIRECTORY_SHARD, ENTRY);
    checkpoint::push_actor(out, id, entry.position, entry.name.len() as u32, state.len()).copy_from_slice(&state);
}
