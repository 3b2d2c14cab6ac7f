//! Plans an edit against a checkpoint, and writes the resulting amendment.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use ringhold_actor::asker;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Form, Key, KeyType, TypeId, UntypedKey};
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::registry::ActorType;
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::Packing;
use ringhold_kernels::checkpoint::{self, Cut, Record, Stored};
use ringhold_storage::checkpoints::{self, Checkpoints, Part};
use ringhold_table::{Filter, Row};
use ringhold_wire::wire::{EDITED_KEYS_MAX, Edited, Existing};

use super::EditError;
use super::room::Room;
use crate::device::hosts::CheckpointError;
use crate::membership::shards::ShardSet;

/// How many bytes of records are passed to the store at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// A change to the actors of one type of one tenant, in shards that one device owns.
pub(crate) struct Edit {
    pub type_id: TypeId,
    pub shards: ShardSet,
    pub action: EditAction,
}

pub(crate) enum EditAction {
    /// Deletes the actors that match, or all.
    Delete(Option<Filter>),
    Import(Box<ImportedActors>),
}

/// The actors to import. Each key occurs once, with a valid state in the current layout.
pub(crate) struct ImportedActors {
    existing: Existing,
    /// The schema of the actors, for the text of their keys.
    schema: Schema,
    packing: Packing,
    /// The key and the counts of handled messages and of faults.
    heads: Vec<(Key, u64, u32)>,
    /// The states as they are to be stored, and the place of each head's state in them.
    states: Vec<u8>,
    ranges: Vec<Range<usize>>,
    places: HashMap<Key, usize>,
    /// The number of rows whose key repeats an earlier row's key.
    repeated: u64,
    /// If given, these replace the actors' messages to themselves.
    pub timers: Option<Vec<ImportedTimer>>,
}

/// A message of an imported actor to itself, in the current layout.
pub(crate) struct ImportedTimer {
    pub key: Key,
    pub due_us: u64,
    /// Orders the timers that are due at the same time.
    pub stamp: u64,
    pub payload: Vec<u8>,
}

impl ImportedActors {
    pub fn new(existing: Existing, schema: &Schema) -> ImportedActors {
        let (heads, states, places) = Default::default();
        ImportedActors {
            existing,
            schema: schema.clone(),
            packing: Packing::of(&schema.state),
            heads,
            states,
            ranges: Vec::new(),
            places,
            repeated: 0,
            timers: None,
        }
    }

    /// Adds a row. An earlier row with the same key counts as an existing actor.
    ///
    /// # Errors
    /// If an earlier row has another key with the same hash.
    pub fn push(&mut self, Row { key, handled, faults, state }: Row<'_>) -> Result<(), String> {
        let tail_bytes = state.len().checked_sub(self.schema.state.size());
        assert!(tail_bytes.is_some_and(|bytes| bytes == 0 || self.packing.grows()), "the caller has checked the state");
        let place = *self.places.entry(key).or_insert(self.heads.len());
        if place == self.heads.len() {
            self.heads.push((key, handled, faults));
            let range = self.append(state);
            self.ranges.push(range);
            return Ok(());
        }
        self.check_same_key(key, place, handled, state)?;
        self.repeated += 1;
        if self.existing == Existing::Replace {
            self.heads[place] = (key, handled, faults);
            self.ranges[place] = self.append(state);
        }
        Ok(())
    }

    fn append(&mut self, state: &[u8]) -> Range<usize> {
        let start = self.states.len();
        if self.packing.is_used() {
            self.packing.pack(state, &mut self.states)
        } else {
            self.states.extend_from_slice(state)
        }
        start..self.states.len()
    }

    /// Checks that the row at `place` has the same key as another actor with the same 64 bits, which has this count and this state.
    fn check_same_key(&self, key: Key, place: usize, handled: u64, other: &[u8]) -> Result<(), String> {
        let [row, stored] = [self.heads[place].1, handled].map(|count| UntypedKey { key, form: Form::split(count).1 });
        if self.schema.key_type() == KeyType::Untyped && row.form.conflicts_with(stored.form) {
            let name = &self.schema.name;
            return Err(format!(
                "the keys `{row}` and `{stored}` of `{name}` have the same 64 bits: change one, or delete its actor"
            ));
        }
        if self.schema.state.key_at(self.schema.key_type()).is_none() {
            return Ok(());
        }
        let mut plain = Vec::new();
        let row = self.packing.plain(self.stored(place), &mut plain).map_err(|why| why.to_string())?;
        let [row, other] = [row, other].map(|state| self.schema.key_in_state(key, state));
        if row.text().is_some() && other.text().is_some() && row != other {
            let name = &self.schema.name;
            return Err(format!(
                "the keys `{row}` and `{other}` of `{name}` have the same 64-bit hash: change one, or delete its actor"
            ));
        }
        Ok(())
    }

    /// Returns the state at `place` as it is to be stored.
    fn stored(&self, place: usize) -> Stored<'_> {
        let state = &self.states[self.ranges[place].clone()];
        if self.packing.is_used() { Stored::Packed(state) } else { Stored::Plain(state) }
    }

    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }
}

/// The changes that an [`Edit`] makes to one checkpoint.
pub(crate) struct EditPlan {
    pub edited: Edited,
    /// The epoch of that checkpoint.
    base: u64,
    /// The actors that get a record in the amendment, in order.
    changed: Vec<Key>,
    /// The known forms of the keys of the actors that an import finds. A row that has none keeps it.
    forms: HashMap<Key, Form>,
    /// The checkpoint's non-actor records that are kept, by part.
    rest: Vec<(Part, Vec<u8>)>,
    cuts: Vec<(Part, Cut)>,
}

impl EditPlan {
    pub fn changes_nothing(&self) -> bool {
        self.changed.is_empty()
    }

    /// Returns the first few of the actors that change.
    pub fn some_keys(&self) -> impl Iterator<Item = Key> {
        self.changed.iter().copied().take(EDITED_KEYS_MAX)
    }

    fn last_stamp(&self) -> Hlc {
        Hlc(self.cuts.iter().map(|(_, cut)| cut.hlc).max().unwrap_or(0))
    }

    fn add_timers<'a>(&mut self, type_id: TypeId, timers: impl Iterator<Item = &'a ImportedTimer>) {
        let latest = self.last_stamp();
        let mut records = Vec::new();
        for ImportedTimer { key, due_us, stamp, payload } in timers {
            let actor = ActorId::new(type_id, *key);
            let header = Header::new(Kind::Tell, actor, actor, payload.len(), Hlc(*stamp).min(latest));
            checkpoint::push_timer(&mut records, *due_us, &header, payload);
        }
        if !records.is_empty() {
            self.rest.push((Part::RingPair(0), records));
        }
    }

    /// Makes each actor send `no_reply` to an asker, as if it had stopped.
    fn fail_asks(&mut self, dropped: &[(ActorId, ActorId)]) {
        let stamp = self.last_stamp();
        let mut records = Vec::new();
        for (actor, waiting) in dropped {
            let (header, payload) = asker::answer(*actor, *waiting, (Kind::Error, Some(Reason::NoReply)), &[], stamp);
            checkpoint::push_message(&mut records, checkpoint::Kind::Out, 0, &header, &payload);
        }
        if !records.is_empty() {
            self.rest.push((Part::RingPair(0), records));
        }
    }
}

impl Edit {
    /// Plans the edit against the checkpoint with the epoch `base`.
    ///
    /// # Errors
    /// If the checkpoint cannot be read, there is no room for the new actors, or a key collides with an actor's.
    pub(super) fn plan(
        &self,
        store: &Checkpoints,
        device: &str,
        base: u64,
        of: &ActorType,
        mut room: Room,
    ) -> Result<EditPlan, EditError> {
        let (edited, changed, forms, rest, cuts) = Default::default();
        let mut plan = EditPlan { edited, base, changed, forms, rest, cuts };
        // The checkpoint's actors that the edit applies to. An import marks its rows, which saves a lookup while the device is paused.
        let mut deleted = HashSet::new();
        let mut exists = match &self.action {
            EditAction::Delete(_) => Vec::new(),
            EditAction::Import(actors) => vec![false; actors.heads.len()],
        };
        // The asks that those actors can no longer answer: each actor with an asker.
        let mut dropped = Vec::new();
        let mut messages = 0;
        let mut plain = Vec::new();
        let ends_found = !matches!(&self.action, EditAction::Import(actors) if actors.existing == Existing::Keep);
        store.visit::<EditError>(device, base, |part, record, bytes| {
            // Actors are visited before all other records.
            let is_ended = |header: &Header| {
                let to = header.to();
                let is_found = || match &self.action {
                    EditAction::Delete(_) => deleted.contains(&to.key),
                    // An actor that has stopped may have left the very timers that are restored.
                    EditAction::Import(actors) => {
                        actors.places.get(&to.key).is_some_and(|place| exists[*place] || actors.timers.is_some())
                    }
                };
                ends_found && header.from() == to && to.type_id == self.type_id && is_found()
            };
            if matches!(record, Record::Queued { .. } | Record::Timer { .. } | Record::Out { .. }) {
                messages += 1;
            }
            if let Record::Timer { header, .. } = &record
                && !is_ended(header)
            {
                room.count_timer(header.from().key);
            }
            match record {
                Record::Actor { id, handled, faults, state: stored } => {
                    room.count(id, stored);
                    if id.type_id != self.type_id || !self.shards.has(id.key) {
                        return Ok(());
                    }
                    let invalid = |_| CheckpointError::State { name: of.schema.name.clone(), key: id.key };
                    let state;
                    match &self.action {
                        EditAction::Delete(filter) => {
                            state = of.packing.plain(stored, &mut plain).map_err(invalid)?;
                            let row = Row { key: id.key, handled, faults, state };
                            if filter.as_ref().is_some_and(|filter| !filter.matches(&row)) {
                                return Ok(());
                            }
                            deleted.insert(id.key);
                        }
                        EditAction::Import(actors) => {
                            let Some(&place) = actors.places.get(&id.key) else { return Ok(()) };
                            state = of.packing.plain(stored, &mut plain).map_err(invalid)?;
                            actors.check_same_key(id.key, place, handled, state).map_err(EditError::KeyCollision)?;
                            exists[place] = true;
                            if ends_found {
                                room.replace(stored, actors.stored(place));
                            }
                            if let form @ (Form::Number | Form::Name) = Form::split(handled).1
                                && actors.schema.key_type() == KeyType::Untyped
                            {
                                plan.forms.insert(id.key, form);
                            }
                        }
                    }
                    if ends_found {
                        dropped.extend((of.askers_in_state)(state).into_iter().map(|asker| (id, asker)));
                    }
                }
                // Drop the actor's messages to itself: they would revive a deleted actor, or act on a state that they
                // were not meant for.
                Record::Queued { header, payload, .. } | Record::Timer { header, payload, .. } if is_ended(&header) => {
                    let (in_fields, forwarded) = of.askers_of(payload);
                    let askers = in_fields.into_iter().chain(forwarded);
                    dropped.extend(askers.map(|asker| (header.to(), asker)));
                }
                Record::Cut(cut) => plan.cuts.push((part, cut)),
                _ => match plan.rest.last_mut() {
                    Some((last, records)) if *last == part => records.extend_from_slice(bytes),
                    _ => plan.rest.push((part, bytes.to_vec())),
                },
            }
            Ok(())
        })?;
        // The other asks end at their deadlines.
        dropped.truncate(room.spare_messages(messages));
        plan.fail_asks(&dropped);
        match &self.action {
            EditAction::Delete(_) => {
                plan.edited.deleted = deleted.len() as u64;
                plan.changed.extend(deleted);
                // A set has no order, and a run must be reproducible.
                plan.changed.sort_unstable_by_key(|key| key.0);
            }
            EditAction::Import(actors) => {
                let is_changed = |timer: &&ImportedTimer| ends_found || !exists[actors.places[&timer.key]];
                let timers = || actors.timers.iter().flatten().filter(is_changed);
                if timers().next().is_some() {
                    timers().for_each(|timer| room.count_timer(timer.key));
                    room.check_timers().map_err(EditError::NoRoom)?;
                    plan.add_timers(self.type_id, timers());
                }
                for (place, (&(key, ..), exists)) in actors.heads.iter().zip(exists).enumerate() {
                    let is_new = !exists;
                    if is_new {
                        plan.edited.created += 1;
                        room.create(key, actors.stored(place));
                    }
                    if is_new || ends_found {
                        plan.changed.push(key);
                    }
                }
                let existing = actors.heads.len() as u64 - plan.edited.created + actors.repeated;
                match actors.existing {
                    Existing::Keep => plan.edited.kept = existing,
                    Existing::Replace => plan.edited.replaced = existing,
                }
                room.check(plan.edited.created).map_err(EditError::NoRoom)?;
            }
        }
        Ok(plan)
    }

    /// Commits the amendment, as the checkpoint with this epoch. It names each actor at most once.
    ///
    /// # Errors
    /// If the disk fails. The amendment may exist nevertheless.
    pub(super) fn write(
        &self,
        plan: &EditPlan,
        store: &Checkpoints,
        device: &str,
        epoch: u64,
    ) -> Result<(), checkpoints::Error> {
        // Keep the cut's time, because the checkpoint's timers count from it.
        let about = store.about(&*store.manifest(device, plan.base)?)?;
        let (mut draft, mut records) = (store.begin(device, epoch, Some(plan.base))?, Vec::new());
        let mut place = 0;
        for key in &plan.changed {
            let id = ActorId::new(self.type_id, *key);
            match &self.action {
                EditAction::Delete(_) => checkpoint::push_removed(&mut records, id),
                EditAction::Import(actors) => {
                    let heads = &actors.heads;
                    place +=
                        heads[place..].iter().position(|head| head.0 == *key).expect("the plan keeps the rows' order");
                    let (_, handled, faults) = heads[place];
                    let handled = plan.forms.get(key).map_or(handled, |form| form.join(handled));
                    checkpoint::push_stored(&mut records, id, handled, faults, actors.stored(place));
                }
            }
            if records.len() >= CHUNK_BYTES {
                // A restore routes each actor by its key, so the part does not matter.
                draft.append(Part::RingPair(0), &records)?;
                records.clear();
            }
        }
        draft.append(Part::RingPair(0), &records)?;
        for (part, records) in &plan.rest {
            draft.append(*part, records)?;
        }
        for (part, cut) in &plan.cuts {
            records.clear();
            checkpoint::push_cut(&mut records, &Cut { epoch, ..*cut });
            draft.append(*part, &records)?;
        }
        draft.commit(about).map(drop)
    }
}
