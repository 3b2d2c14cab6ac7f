//! Tracks the actors that have changed since the last cut, and captures them while the worker keeps running.
//!
//! A cut does not copy the states. It declares the changed actors *owed*, or all actors if it is a full cut. The worker then copies
//! a few of them in each step. An actor that is still owed when it gets a message, or is freed, is copied first. Every record
//! therefore shows its actor as it was at the cut.
//!
//! [`Slot::touched`] holds one of two marks for unchanged actors, or one of two for changed ones. A cut switches to the other mark
//! for changed actors, and a full cut also to the other one for unchanged actors. An actor is owed if it has neither current mark.

use std::ptr::NonNull;
use std::sync::Arc;

use ringhold_actor::id::ActorId;
use ringhold_actor::registry::Registry;

use super::scratch::Scratch;
use crate::checkpoint::{self, Stored};
use crate::cpu::table::blocks::{Handle, Held, is_dense};
use crate::cpu::table::{Slot, Table, Walk, prefetch_slot, state_of};

/// The first mark for changed actors. Each mark differs from its alternative in the lowest bit.
const CHANGED: u32 = 2;
/// Changed actors are listed until they exceed this part of all actors. From then on, a walk over all slots finds them sooner.
const LISTED_PARTS: usize = 8;
/// How many slots are prefetched ahead of the one being copied.
const PREFETCHED: usize = 12;
/// How many slots are examined in one step at most.
const EXAMINED_MAX: usize = 16_384;

/// A worker's changed actors, and the records of its last cut.
pub(super) struct Changes {
    /// The current mark for changed actors. Without checkpoints it is 0, as in every slot.
    changed: u32,
    unchanged: u32,
    /// The changed slots, unless there are more than `listed_max`. A slot that was freed and reused is listed twice.
    listed: Vec<NonNull<Slot>>,
    listed_max: usize,
    removed: Vec<ActorId>,
    owed: Option<Owed>,
    /// The list at the last cut.
    owed_list: Vec<NonNull<Slot>>,
    /// The cut's records that have been captured so far.
    pub records: Vec<u8>,
    /// The actors that are open, and need not stay so.
    pub to_close: Vec<ActorId>,
    scratch: Scratch,
    registry: Arc<Registry>,
    /// The size of the largest record of an actor.
    record_bytes_max: usize,
}

// SAFETY: the slots belong to the worker that holds the lists.
unsafe impl Send for Changes {}

/// Where the search for owed actors continues.
enum Owed {
    /// An index into [`Changes::owed_list`].
    Listed(usize),
    Walked(Walk),
}

impl Changes {
    pub fn new(registry: &Arc<Registry>, makes_checkpoints: bool) -> Changes {
        let state_bytes_max = registry.types().iter().map(|of| of.state_bytes).max().unwrap_or(0);
        Changes {
            changed: if makes_checkpoints { CHANGED } else { 0 },
            unchanged: 0,
            listed: Vec::new(),
            listed_max: 0,
            removed: Vec::new(),
            owed: None,
            owed_list: Vec::new(),
            records: Vec::new(),
            to_close: Vec::new(),
            scratch: Scratch::default(),
            registry: registry.clone(),
            record_bytes_max: checkpoint::ACTOR_BYTES + state_bytes_max,
        }
    }

    pub fn makes_checkpoints(&self) -> bool {
        self.changed != 0
    }

    /// Returns whether the last cut may still lack actors.
    pub fn is_capturing(&self) -> bool {
        self.owed.is_some()
    }

    /// Marks a new actor, which no earlier cut contains.
    #[inline]
    pub fn create(&self, mut slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from its table.
        unsafe { slot.as_mut() }.touched = self.unchanged;
    }

    /// Must be called before an actor is changed or freed.
    #[inline(always)]
    pub fn touch(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller got the slot from its table.
        if unsafe { slot.as_ref() }.touched != self.changed {
            self.touch_first(slot);
        }
    }

    #[cold]
    #[inline(never)]
    fn touch_first(&mut self, mut slot: NonNull<Slot>) {
        self.capture_if_owed(slot);
        // SAFETY: the caller got the slot from its table.
        unsafe { slot.as_mut() }.touched = self.changed;
        if self.listed.len() <= self.listed_max {
            self.listed.push(slot);
        }
    }

    pub fn remove(&mut self, id: ActorId) {
        if self.makes_checkpoints() {
            self.removed.push(id);
        }
    }

    /// Adapts the length of the list to the table. No actor may have been touched since the last cut.
    pub fn size_list(&mut self, table: &Table) {
        assert!(self.listed.is_empty(), "an incomplete list must stay longer than its limit");
        self.listed_max = table.len() / LISTED_PARTS;
    }

    /// Begins the capture of a cut, and appends the cut's removals to `out`.
    pub fn cut(&mut self, table: &Table, is_full: bool, out: &mut Vec<u8>) {
        assert!(!self.is_capturing() && self.records.is_empty(), "the node asks for no cut before it has the last one");
        for id in self.removed.drain(..).filter(|id| !is_full && table.find(*id).is_none()) {
            checkpoint::push_removed(out, id);
        }
        let is_listed = !is_full && self.listed.len() <= self.listed_max;
        self.owed = Some(if is_listed { Owed::Listed(0) } else { Owed::Walked(Walk::default()) });
        std::mem::swap(&mut self.listed, &mut self.owed_list);
        self.listed.clear();
        self.size_list(table);
        self.changed ^= u32::from(self.makes_checkpoints());
        self.unchanged ^= u32::from(is_full);
        // The node learns of a cut from its first record, and a walk may take long to find one.
        for index in 0..self.owed_list.len() {
            if self.capture_if_owed(self.owed_list[index]).is_some() {
                break;
            }
        }
    }

    /// Tidies the table. No actor may have been touched since the cut, because slots move. Up to `bytes` of listed actors are
    /// captured first, which may save a walk over all slots.
    pub fn tidy(&mut self, table: &mut Table, bytes: usize) {
        assert!(self.listed.is_empty(), "a listed slot must not move");
        while matches!(self.owed, Some(Owed::Listed(_))) && self.records.len() < bytes {
            self.capture(table, bytes - self.records.len());
        }
        table.tidy();
        if self.is_capturing() {
            // The marks have moved with their actors.
            self.owed = Some(Owed::Walked(Walk::default()));
        }
    }

    /// Copies owed actors until about `bytes` have been added, or many slots have been examined.
    pub fn capture(&mut self, table: &Table, bytes: usize) {
        let Some(mut owed) = self.owed.take() else { return };
        let end = self.records.len() + bytes;
        let mut examined = 0;
        // The size of the last state is the guess for the next ones.
        let mut state_bytes = 0;
        while self.records.len() < end && examined < EXAMINED_MAX {
            match &mut owed {
                Owed::Listed(next) => {
                    let Some(slot) = self.owed_list.get(*next).copied() else { return };
                    // Slots are scattered in memory. Without a prefetch, the processor would wait for each in turn.
                    if let Some(ahead) = self.owed_list.get(*next + PREFETCHED) {
                        prefetch_slot(*ahead, state_bytes);
                    }
                    state_bytes = self.capture_if_owed(slot).unwrap_or(state_bytes);
                    *next += 1;
                    examined += 1;
                }
                Owed::Walked(walk) => {
                    let Some(slots) = table.walk(walk, bytes.div_ceil(self.record_bytes_max)) else { return };
                    examined += slots.len();
                    for slot in slots {
                        self.capture_if_owed(slot);
                    }
                }
            }
        }
        self.owed = Some(owed);
    }

    /// Returns the size of the state in the actor's slot if it was owed. The slot may be free.
    #[inline(always)]
    fn capture_if_owed(&mut self, mut slot: NonNull<Slot>) -> Option<usize> {
        // SAFETY: slots go back to the system only in `tidy`, after which no list is used.
        let held = unsafe { slot.as_mut() };
        if held.touched == self.unchanged || held.touched == self.changed || !held.is_live() {
            return None;
        }
        held.touched = self.unchanged;
        let actor = &self.registry.types()[held.type_index as usize];
        if actor.packing.is_used() {
            self.capture_packed(slot);
            return Some(size_of::<Handle>());
        }
        let to = checkpoint::push_actor(&mut self.records, held.id(), held.handled, held.faults, actor.state_bytes);
        // SAFETY: the state is this slot's, of this type, and the record has room for its bytes.
        unsafe { (actor.store)(state_of(slot), to.as_mut_ptr()) };
        Some(actor.state_bytes)
    }

    #[inline(never)]
    fn capture_packed(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the slot holds an actor whose type packs.
        let (held, handle) = unsafe { (slot.as_ref(), Handle::of(slot)) };
        let of = &self.registry.types()[held.type_index as usize];
        handle.runs = 0;
        let packed = match handle.held(of) {
            Held::Packed(packed) => packed,
            // SAFETY: an open block is a valid state.
            Held::Open(state) => unsafe { self.scratch.pack(of, state) },
        };
        checkpoint::push_stored(&mut self.records, held.id(), held.handled, held.faults, Stored::Packed(packed));
        let stays_dense = is_dense(of, handle.packed_bytes as usize) && is_dense(of, packed.len());
        if handle.is_open() && !stays_dense && !of.packing.grows() {
            self.to_close.push(held.id());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::checkpoint::Record;
    use crate::cpu::worker::sweep::tests::cell;

    struct Actors {
        table: Table,
        changes: Changes,
        /// Each actor's count of messages.
        model: BTreeMap<u64, u64>,
    }

    impl Actors {
        fn run(&mut self, key: u64, stops: bool) {
            let id = cell::id(key);
            let mut slot = self.table.find(id).unwrap_or_else(|| {
                let slot = self.table.create(id, 0).unwrap();
                self.changes.create(slot);
                slot
            });
            self.changes.touch(slot);
            unsafe { slot.as_mut() }.handled += 1;
            *self.model.entry(key).or_default() += 1;
            if stops {
                self.changes.remove(id);
                self.table.remove(slot);
                self.model.remove(&key);
            }
        }
    }

    #[test]
    fn a_cut_shows_its_moment_while_actors_change_stop_and_move() {
        const KEYS: u64 = 50_000;
        let mut registry = Registry::new();
        registry.register::<cell::Actor>().unwrap();
        let registry = Arc::new(registry);
        let mut actors =
            Actors { table: Table::new(&registry), changes: Changes::new(&registry, true), model: BTreeMap::new() };
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut stored = BTreeMap::new();
        for round in 0..24 {
            for key in 0..[KEYS, 500, KEYS, 3][round % 4] {
                actors.run(key, round % 4 == 2 && key % 10 > 0);
            }
            let expected = actors.model.clone();
            let is_full = round % 3 == 1;
            let mut records = Vec::new();
            actors.changes.cut(&actors.table, is_full, &mut records);
            assert!(actors.changes.records.len() <= 40, "a cut copies one state at most");
            if actors.table.needs_tidying() {
                actors.changes.tidy(&mut actors.table, 400);
            }
            while actors.changes.is_capturing() {
                actors.run(random.next_u64() % [500, KEYS][random.next_u32() as usize % 2], random.next_u32() % 3 == 0);
                actors.changes.capture(&actors.table, 800);
            }
            records.append(&mut actors.changes.records);
            stored.retain(|_, _| !is_full);
            let mut named = BTreeMap::new();
            for record in checkpoint::records(&records) {
                match record.unwrap() {
                    Record::Actor { id, handled, .. } => assert_eq!(named.insert(id.key.0, handled), None),
                    Record::Removed { id } => _ = stored.remove(&id.key.0),
                    other => panic!("{other:?}"),
                }
            }
            assert!(is_full || round % 2 == 0 || named.len() < 4_000, "round {round} has unchanged actors");
            stored.append(&mut named);
            assert!(stored == expected, "round {round}");
        }
    }
}
