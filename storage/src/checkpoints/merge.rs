//! Finds the newest record of each actor in a chain. Restores, scans, feeds, compaction and imports all read through it.
//!
//! The *age* of a checkpoint is its index in the chain, and the record with the lowest age wins. A merge therefore has to
//! remember the actors that it has met. It reads in three stages, so that it remembers few at a time:
//!
//! 1. The parts that are not runs, newest first. An actor is reported at once, unless a newer checkpoint has runs. In
//!    that case only its age is noted.
//! 2. The runs, one group at a time. A group's actors fit the processor's cache, and are forgotten afterwards.
//! 3. The parts with noted actors again, for those that no run has replaced.
//!
//! Many small increments, or keys that share a group, can still exceed a scan's limit. The scan then continues with half of
//! the key space, and makes another pass for the other half.

use std::collections::hash_map::Entry;
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringhold_actor::id::{TypeId, reserved};
use ringhold_kernels::checkpoint::Record;
use rustc_hash::FxHashMap;

use super::cursor::{Buffers, Cursor};
use super::layout::{PartInfo, UNGROUPED};
use super::packing::id_of;
use super::packing::run::{GROUPS, Index, group_of};
use super::{Error, Manifest, Part, Store};

/// The number of keys that a scan may remember. They fit hash tables with 2²⁰ slots in total, which take 17 MiB.
pub(super) const KEYS_MAX: usize = if cfg!(test) { 20 } else { 800_000 };
/// A scan may also remember one key for this many bytes of ungrouped checkpoints. That bounds the number of its passes.
const BYTES_PER_KEY: u64 = if cfg!(test) { u64::MAX } else { 512 };
/// A step ends once it has read this many bytes of records.
const STEP_BYTES: usize = 24 << 10;
/// The cost of turning to another part or group, expressed in bytes of records.
const SOURCE_BYTES: usize = 64;
/// Further runs read their current chunk again for each group, instead of keeping it in memory.
const CACHING_RUNS_MAX: usize = if cfg!(test) { 2 } else { 512 };

/// A part of the key space, by [`Key::mix`](ringhold_actor::id::Key::mix).
pub(super) type Keys = RangeInclusive<u64>;
pub(super) const ALL_KEYS: Keys = 0..=u64::MAX;

/// Keeps the lower half of a part of the key space, and returns the upper one.
pub(super) fn halve(keys: &mut Keys) -> Keys {
    let (first, last) = keys.clone().into_inner();
    let middle = first.midpoint(last);
    *keys = first..=middle;
    middle + 1..=last
}

/// Selects the records that a merge reports. Of the records without an id, it reports those of every checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    /// All records of the ring pairs.
    All,
    /// The same, but runs are skipped, and the other actors are reported even if they are outdated.
    Ungrouped,
    /// The actors of one type, in bounded memory.
    Type(TypeId),
}

/// Where a merge has found a record.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub age: usize,
    pub part: Part,
    /// The size of the records read so far. Stage 3 does not count.
    pub read_bytes: u64,
}

/// An incremental reader of a chain. Removals are reported only if the chain's oldest checkpoint is an increment.
pub(super) struct Merge {
    chain: Arc<[Arc<Manifest>]>,
    wanted: Wanted,
    /// The parts of stage 1, each with its age.
    ungrouped: Vec<(usize, PartInfo)>,
    runs: Vec<Run>,
    keys_max: usize,
    pass: Pass,
    later: Vec<Pass>,
    position: Position,
    /// The part of stage 1 or 3 that is being read.
    cursor: Option<Cursor>,
    met: Met,
    buffers: Buffers,
    read_bytes: u64,
}

struct Run {
    age: usize,
    cursor: Cursor,
    index: Option<Index>,
}

/// One pass over the chain.
struct Pass {
    keys: Keys,
    /// The position at which these keys were deferred. Earlier records have been reported.
    reported: Position,
}

/// Orders the reads of a pass. A read has the same position in every pass.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    stage: Stage,
    /// An index into [`Merge::runs`] in stage 2, and otherwise into [`Merge::ungrouped`].
    source: usize,
    reads: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Ungrouped,
    Group(usize),
    Noted,
    Done,
}

impl Merge {
    pub fn new(chain: Arc<[Arc<Manifest>]>, wanted: Wanted, keys: Keys) -> Merge {
        let mut ungrouped = Vec::new();
        let mut runs = Vec::new();
        let wants_only_actors = matches!(wanted, Wanted::Type(id) if !reserved::is_shard_record(id));
        for (age, manifest) in chain.iter().enumerate() {
            for part in manifest.parts.iter().filter(|part| matches!(part.records(), Some(Part::RingPair(_)))) {
                if part.is_run() {
                    runs.extend((wanted != Wanted::Ungrouped).then(|| Run {
                        age,
                        cursor: Cursor::new(*part),
                        index: None,
                    }));
                } else if !wants_only_actors || may_have_actors(manifest, *part) {
                    ungrouped.push((age, *part));
                }
            }
        }
        let is_remembered =
            |manifest: &&Arc<Manifest>| !manifest.has_runs() && (manifest.base.is_some() || !runs.is_empty());
        let ungrouped_bytes: u64 = chain.iter().filter(is_remembered).map(|manifest| manifest.bytes()).sum();
        let keys_max = match wanted {
            Wanted::Type(_) => KEYS_MAX.max((ungrouped_bytes / BYTES_PER_KEY) as usize),
            Wanted::All | Wanted::Ungrouped => usize::MAX,
        };
        Merge {
            chain,
            wanted,
            ungrouped,
            runs,
            keys_max,
            pass: Pass { keys, reported: Position::default() },
            later: Vec::new(),
            position: Position::default(),
            cursor: None,
            met: Met::default(),
            buffers: Buffers::default(),
            read_bytes: 0,
        }
    }

    /// Reads about a chunk of records, and calls `each` with those that count. Returns `false` if nothing was left.
    pub fn step<E: From<Error>>(
        &mut self,
        store: &Store,
        mut each: impl FnMut(Origin, &Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut cost = 0;
        while cost < STEP_BYTES && self.position.stage != Stage::Done {
            cost += SOURCE_BYTES;
            if !self.open_source(store)? {
                continue;
            }
            self.read(store, &mut each)?;
            cost += self.buffers.records.len();
            self.position.reads += 1;
            while self.met.len > self.keys_max {
                let reported = self.pass.reported.max(self.position);
                self.later.push(Pass { keys: halve(&mut self.pass.keys), reported });
                for group in 0..GROUPS {
                    self.met.retain(group, |id, _| self.pass.keys.contains(&{ id.mix }));
                }
            }
        }
        Ok(cost > 0)
    }

    /// Returns the size of the records read so far: see [`Origin::read_bytes`].
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// Returns whether the current source has more records. If not, advances to the next source or stage.
    fn open_source(&mut self, store: &Store) -> Result<bool, Error> {
        let Position { stage, source, reads } = self.position;
        let has_records = match stage {
            Stage::Group(group) if let Some(run) = self.runs.get_mut(source) => {
                if reads == 0 {
                    let index = match &mut run.index {
                        Some(index) => index,
                        unread => unread.insert(run.cursor.read_index(store, &self.chain[run.age])?),
                    };
                    run.cursor.seek(index.range(group));
                }
                if run.cursor.is_at_end() && source >= CACHING_RUNS_MAX {
                    run.cursor.forget_chunk();
                }
                !run.cursor.is_at_end()
            }
            Stage::Ungrouped | Stage::Noted if let Some(&(age, part)) = self.ungrouped.get(source) => {
                let is_needed = stage == Stage::Ungrouped
                    || self.met.len > 0 && self.is_behind_run(age) && may_have_actors(&self.chain[age], part);
                is_needed && !self.cursor.get_or_insert_with(|| Cursor::new(part)).is_at_end()
            }
            _ => {
                self.end_stage();
                return Ok(false);
            }
        };
        if !has_records {
            self.cursor = None;
            self.position = Position { stage, source: source + 1, reads: 0 };
        }
        Ok(has_records)
    }

    fn end_stage(&mut self) {
        let stage = match self.position.stage {
            Stage::Ungrouped if !self.runs.is_empty() => Stage::Group(group_of(*self.pass.keys.start())),
            Stage::Group(group) => {
                let size = self.met.group(group).len();
                self.met.retain(group, |_, age| age != REPORTED);
                if group < group_of(*self.pass.keys.end()) {
                    // Groups are about equally large, and a table that grows moves all its entries.
                    let next = self.met.group(group + 1);
                    next.reserve(size.saturating_sub(next.len()));
                    Stage::Group(group + 1)
                } else {
                    Stage::Noted
                }
            }
            _ => {
                self.met = Met::default();
                self.later.pop().map_or(Stage::Done, |next| {
                    self.pass = next;
                    Stage::Ungrouped
                })
            }
        };
        self.position = Position { stage, source: 0, reads: 0 };
    }

    /// Returns whether a checkpoint is older than one that has runs.
    fn is_behind_run(&self, age: usize) -> bool {
        self.runs.first().is_some_and(|run| run.age < age)
    }

    /// Reads a block or a chunk of the open source.
    fn read<E: From<Error>>(
        &mut self,
        store: &Store,
        each: &mut impl FnMut(Origin, &Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Position { stage, source, .. } = self.position;
        let age = if let Stage::Group(_) = stage { self.runs[source].age } else { self.ungrouped[source].0 };
        let only_notes = stage == Stage::Ungrouped && self.is_behind_run(age);
        let is_new = self.position >= self.pass.reported;
        let Merge { chain, wanted, runs, pass, cursor, met, buffers, read_bytes, .. } = self;
        let cursor = cursor.as_mut().unwrap_or_else(|| &mut runs[source].cursor);
        let part = cursor.part().records().expect("only parts of records are listed");
        // Nothing is older than a snapshot, and a ring pair names each actor once. Two ring pairs should not name the same actor
        // either, but a restore does not rely on that.
        let is_unique = matches!(wanted, Wanted::Type(_))
            || cursor.part().number < UNGROUPED
                && (chain[age].is_packed() || chain[age].parts.last() == Some(&cursor.part()));
        let is_last_mention = chain[age].base.is_none() && is_unique;
        let keeps_removals = chain.last().is_some_and(|oldest| oldest.base.is_some());
        cursor.step(store, &chain[age], buffers, |record, bytes| {
            *read_bytes += if stage == Stage::Noted { 0 } else { bytes.len() as u64 };
            let counts = match (id_of(record), *wanted) {
                (None, Wanted::Type(_)) => false,
                (None, _) => stage == Stage::Ungrouped,
                (Some(id), Wanted::Type(of)) if id.type_id != of || !pass.keys.contains(&id.key.mix()) => false,
                (Some(id), Wanted::Ungrouped) if !reserved::is_shard_record(id.type_id) => true,
                (Some(id), _) => {
                    let mixed = MixedId { mix: id.key.mix(), type_id: id.type_id };
                    if stage == Stage::Noted {
                        met.take_noted(mixed, age as u32)
                    } else if only_notes && !reserved::is_shard_record(id.type_id) {
                        met.note(mixed, age as u32);
                        false
                    } else if is_last_mention {
                        !met.contains(mixed)
                    } else {
                        met.claim(mixed, age as u32)
                    }
                }
            };
            if counts && is_new && (keeps_removals || !matches!(record, Record::Removed { .. })) {
                each(Origin { age, part, read_bytes: *read_bytes }, record, bytes)?;
            }
            Ok(())
        })
    }
}

/// Returns whether a ring pair's part that is not a run may contain actors other than shard records.
fn may_have_actors(manifest: &Manifest, part: PartInfo) -> bool {
    !manifest.is_packed() || part.number == UNGROUPED
}

/// An actor's id in 12 bytes. The key is mixed, because users choose keys and the tables' hash function is weak.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C, packed(4))]
struct MixedId {
    mix: u64,
    type_id: TypeId,
}

impl Hash for MixedId {
    #[inline]
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        // The top bits are the same throughout a group, and the low bits are the least mixed.
        hasher.write_u64(self.mix ^ self.mix >> 32 ^ u64::from(self.type_id.0));
    }
}

/// Replaces the age of an actor that has been reported. The newest checkpoint is never behind a run, so it notes no actor.
const REPORTED: u32 = 0;

/// The actors that a pass has met, by group. Each has the age of its newest record, or [`REPORTED`].
#[derive(Default)]
struct Met {
    groups: Vec<FxHashMap<MixedId, u32>>,
    len: usize,
}

impl Met {
    #[inline]
    fn group(&mut self, group: usize) -> &mut FxHashMap<MixedId, u32> {
        if self.groups.is_empty() {
            self.groups.resize_with(GROUPS, FxHashMap::default);
        }
        &mut self.groups[group]
    }

    #[inline]
    fn contains(&self, id: MixedId) -> bool {
        self.groups.get(group_of(id.mix)).is_some_and(|group| group.contains_key(&id))
    }

    /// Notes a record for stage 3, unless a newer one has been met.
    fn note(&mut self, id: MixedId, age: u32) {
        if let Entry::Vacant(vacant) = self.group(group_of(id.mix)).entry(id) {
            vacant.insert(age);
            self.len += 1;
        }
    }

    /// Returns whether a record of this age is the actor's newest. If so, the actor counts as reported.
    #[inline]
    fn claim(&mut self, id: MixedId, age: u32) -> bool {
        match self.group(group_of(id.mix)).entry(id) {
            Entry::Occupied(newer) if *newer.get() <= age => return false,
            Entry::Occupied(mut older) => *older.get_mut() = REPORTED,
            Entry::Vacant(vacant) => {
                vacant.insert(REPORTED);
                self.len += 1;
            }
        }
        true
    }

    /// Returns whether a record of this age is noted, and forgets it.
    fn take_noted(&mut self, id: MixedId, age: u32) -> bool {
        let group = self.group(group_of(id.mix));
        let is_noted = group.get(&id) == Some(&age);
        if is_noted {
            group.remove(&id);
            self.len -= 1;
        }
        is_noted
    }

    /// Keeps only some actors of a group, and frees the memory of the others.
    fn retain(&mut self, group: usize, keeps: impl Fn(MixedId, u32) -> bool) {
        let all = std::mem::take(self.group(group));
        self.len -= all.len();
        let kept: Vec<_> = all.into_iter().filter(|(id, age)| keeps(*id, *age)).collect();
        self.len += kept.len();
        self.groups[group].extend(kept);
    }
}
