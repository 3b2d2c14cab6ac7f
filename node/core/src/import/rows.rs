//! Rows to import: which layout they have, and how each becomes the state of an actor.
//!
//! A state may contain any value that a client's message could produce. A host trusts only its bools and tags: lengths of `Ring` and `Map`,
//! and the bytes of `Text`, are bounded where they are used. Askers and timers are the exception. A forged asker could answer
//! another client's ask, so askers are cleared. A timer stays set only if its message is imported too.

use std::borrow::Cow;
use std::sync::Arc;

use ringhold_actor::former::Version;
use ringhold_actor::id::{ActorId, Form, Key, TypeId};
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{ActorType, Registry, STATE_BYTES_MAX};
use ringhold_actor::schema::packed::{Packing, Stored, payload};
use ringhold_actor::schema::{Field, Type};
use ringhold_actor::timer::TIMERS;
use ringhold_table::{Row, state_hash};
use ringhold_wire::wire::{EditRequest, Existing, IMPORT_HEAD_BYTES, IMPORT_TIMER_BYTES};

use super::staging::StagedRows;
use crate::device::edit::{ImportedActors, ImportedTimer};
use crate::membership::shards::ShardSet;

/// The largest counts of a row. Workers add to them without a check.
const FAULTS_MAX: u32 = u32::MAX / 2;
const DROP_TIMERS: &str = "To restore the actors without their timers, add `--drop-timers`";

/// A version of an actor type, in which rows come.
#[derive(Clone)]
pub(super) struct RowLayout {
    registry: Arc<Registry>,
    type_id: TypeId,
    /// The index among the type's former versions; `None` for the present one.
    former: Option<usize>,
    /// Whether the sender has this very version, and not just its state.
    is_exact: bool,
}

impl RowLayout {
    /// Returns the version that the sender of a request knows, or else the newest with the same state, if there is one.
    pub fn of(registry: &Arc<Registry>, request: &EditRequest) -> Option<RowLayout> {
        let now = registry.get(request.type_id)?;
        let formers = now.formers.iter().enumerate().map(|(index, of)| (Some(index), of.layout_hash, &of.schema.state));
        let versions = std::iter::once((None, now.layout_hash, &now.schema.state)).chain(formers);
        let fitting = versions.filter(|(.., state)| state_hash(state) == request.state_hash);
        let (former, layout_hash, _) = fitting.min_by_key(|(_, layout_hash, _)| *layout_hash != request.layout_hash)?;
        Some(RowLayout {
            registry: registry.clone(),
            type_id: request.type_id,
            former,
            is_exact: layout_hash == request.layout_hash,
        })
    }

    fn actor(&self) -> &ActorType {
        self.registry.get(self.type_id).expect("it was found when the layout was")
    }

    fn version(&self) -> Option<&Version> {
        self.former.map(|index| &self.actor().formers[index])
    }

    fn packing(&self) -> &Packing {
        self.version().map_or(&self.actor().packing, |version| &version.packing)
    }

    /// Returns the size of a row as it comes, without a tail.
    fn row_bytes(&self) -> usize {
        IMPORT_HEAD_BYTES + self.version().map_or(self.actor().state_bytes, |version| version.schema.state.size())
    }

    /// Takes the first of some timers, unless it is incomplete.
    fn take_timer<'a>(&self, timers: &mut &'a [u8]) -> Option<&'a [u8]> {
        let plain_bytes = self.version().map_or(self.actor().message_bytes, |version| version.schema.message.size());
        let rest = payload::trailer(timers.get(IMPORT_TIMER_BYTES..)?, plain_bytes)?;
        timers.split_off(..timers.len() - rest.len())
    }

    /// Returns how many rows fit into so many bytes, both before and after their conversion; at least one.
    pub fn rows_in(&self, bytes: usize) -> usize {
        (bytes / self.row_bytes().max(IMPORT_HEAD_BYTES + self.actor().state_bytes)).max(1)
    }
}

/// Whole rows of one layout.
pub(super) struct RowBatch {
    layout: RowLayout,
    rows: StagedRows,
    pub existing: Existing,
    has_timers: bool,
}

/// A row, whose state is [exported](Packing::exported), with its encoded timers, and all bytes of both.
type Entry<'a> = (Row<'a>, &'a [u8], &'a [u8]);

impl RowBatch {
    /// # Errors
    /// If the bytes are not whole rows, or more than `rows_max`.
    pub fn new(
        layout: RowLayout,
        rows: StagedRows,
        existing: Existing,
        has_timers: bool,
        rows_max: usize,
    ) -> Result<RowBatch, String> {
        if has_timers && !layout.is_exact {
            return Err(format!("cannot restore timers in a layout that the node does not know. {DROP_TIMERS}"));
        }
        let batch = RowBatch { layout, rows, existing, has_timers };
        let (bytes, row_bytes) = (batch.rows.bytes.len(), batch.layout.row_bytes());
        let (count, whole_bytes) = batch.rows().fold((0, 0), |(count, sum), (.., all)| (count + 1, sum + all.len()));
        if whole_bytes != bytes || count > rows_max {
            return Err(format!(
                "a batch has up to {rows_max} rows of {row_bytes} bytes, and this one has {bytes} bytes"
            ));
        }
        Ok(batch)
    }

    /// Ends before a row that is incomplete.
    fn rows(&self) -> impl Iterator<Item = Entry<'_>> {
        let packing = self.layout.packing();
        let mut rest = &self.rows.bytes[..];
        std::iter::from_fn(move || {
            let state_bytes = packing.exported_bytes(rest.get(IMPORT_HEAD_BYTES..)?)?;
            let (bytes, mut after) = rest.split_at_checked(IMPORT_HEAD_BYTES + state_bytes)?;
            let mut timers: &[u8] = &[];
            if self.has_timers {
                let (count, behind) = after.split_first_chunk()?;
                after = behind;
                (0..u32::from_le_bytes(*count)).try_for_each(|_| self.layout.take_timer(&mut after).map(drop))?;
                timers = &behind[..behind.len() - after.len()];
            }
            let all = &rest[..rest.len() - after.len()];
            rest = after;
            let faults = u32::from_le_bytes(*bytes[16..].first_chunk().expect("a row has a head"));
            let row =
                Row { key: Key(word(bytes, 0)), handled: word(bytes, 8), faults, state: &bytes[IMPORT_HEAD_BYTES..] };
            Some((row, timers, all))
        })
    }

    /// Checks every row, and returns the shards that have any.
    ///
    /// # Errors
    /// The first row that cannot be imported, and why.
    pub fn check(&self) -> Result<ShardSet, String> {
        let actor = self.layout.actor();
        let shard = |(row, timers, _): Entry<'_>| {
            self.timers_of(actor, row.key, timers)?;
            self.state_of(actor, &row).map(|_| shard_of(row.key))
        };
        self.rows().map(shard).collect()
    }

    /// Returns the rows of these shards, as they came.
    pub fn bytes_of(&self, shards: &ShardSet) -> Vec<u8> {
        let mut of_shards = Vec::new();
        self.rows().filter(|(row, ..)| shards.has(row.key)).for_each(|(.., bytes)| of_shards.extend_from_slice(bytes));
        of_shards
    }

    /// Returns the rows of these shards as a device imports them.
    ///
    /// # Errors
    /// As [`RowBatch::check`], and if the keys of two rows have the same hash.
    pub fn actors_of(&self, shards: &ShardSet) -> Result<ImportedActors, String> {
        let actor = self.layout.actor();
        let (mut actors, has_ids) = (ImportedActors::new(self.existing, &actor.schema), has_ids(&actor.schema.state));
        actors.timers = self.has_timers.then(Vec::new);
        let registry = &self.layout.registry;
        for (row, timers, _) in self.rows().filter(|(row, ..)| shards.has(row.key)) {
            let mut state = self.state_of(actor, &row)?;
            let mut timers = self.timers_of(actor, row.key, timers)?;
            let mut set = Vec::new();
            for timer in &mut timers {
                retain_ids(&actor.schema.message, &mut timer.payload, &mut |id| {
                    set.extend(Some(id).filter(|id| id.type_id == TIMERS));
                    !is_asker(id, registry)
                });
                timer.payload = actor.messages.pack(&timer.payload).into_owned();
            }
            if has_ids {
                let stays = &mut |id: ActorId| !is_asker(id, registry) && (id.type_id != TIMERS || set.contains(&id));
                retain_ids(&actor.schema.state, state.to_mut(), stays);
            }
            actors.push(Row { state: &state, ..row })?;
            if let Some(all) = &mut actors.timers {
                all.append(&mut timers);
            }
        }
        Ok(actors)
    }

    /// Decodes the timers of a row, with their messages in the present layout.
    fn timers_of(&self, actor: &ActorType, key: Key, mut encoded: &[u8]) -> Result<Vec<ImportedTimer>, String> {
        let invalid =
            |why: String| format!("cannot restore a timer of {} {key}: {why}. {DROP_TIMERS}", actor.schema.name);
        let decode = |bytes: &[u8]| {
            let message = &bytes[IMPORT_TIMER_BYTES..];
            let payload = match self.layout.version() {
                None => message.to_vec(),
                Some(former) => former.message(message).map_err(|why| invalid(why.to_string()))?,
            };
            let plain = actor.messages.unpack(&payload).ok().filter(|plain| actor.schema.message.is_valid(plain));
            let payload = plain.ok_or_else(|| invalid("its message is invalid".into()))?.into_owned();
            Ok(ImportedTimer { key, due_us: word(bytes, 0), stamp: word(bytes, 8), payload })
        };
        std::iter::from_fn(|| self.layout.take_timer(&mut encoded)).map(decode).collect()
    }

    /// Returns the state of a row in the present layout.
    fn state_of<'a>(&self, actor: &ActorType, row: &Row<'a>) -> Result<Cow<'a, [u8]>, String> {
        let invalid = |why: String| format!("the row of {} {} cannot be imported: {why}", actor.schema.name, row.key);
        let (count, form) = Form::split(row.handled);
        if form.join(count.min(Form::COUNT_MAX)) != row.handled || row.faults > FAULTS_MAX {
            let (handled, faults) = (row.handled, row.faults);
            return Err(invalid(format!(
                "it counts {handled} messages and {faults} faults, more than an actor can have"
            )));
        }
        let state = match (self.layout.version(), self.layout.packing().imported(row.state)) {
            (None, Stored::Plain(plain)) => Cow::Borrowed(plain),
            (None, packed) => {
                let mut plain = Vec::new();
                let unpacked = actor.packing.plain(packed, &mut plain).map(drop);
                unpacked.map_err(|_| {
                    invalid(format!("its state is invalid, or takes more than {} MiB", STATE_BYTES_MAX >> 20))
                })?;
                Cow::Owned(plain)
            }
            (Some(former), stored) => Cow::Owned(former.stored_state(stored).map_err(|why| {
                invalid(format!(
                    "its state of version {} cannot be converted to the current version: {why}",
                    former.version
                ))
            })?),
        };
        let named = actor.schema.key_in_state(row.key, &state);
        if named.text().is_some_and(|text| actor.schema.key_type().parse(text).as_ref() != Ok(&named)) {
            return Err(invalid(format!("its key `{named}` is invalid, or has another hash")));
        }
        match actor.schema.state.is_valid(&state) {
            true => Ok(state),
            false => Err(invalid(
                "its state has an invalid bool, variant, decimal or date, or a set with an item twice".into(),
            )),
        }
    }
}

/// Returns whether a value of this type can hold an [`ActorId`]. A schema describes askers and timers as that.
fn has_ids(of: &Type) -> bool {
    let any = |fields: &[Field]| fields.iter().any(|field| has_ids(&field.ty));
    match of {
        Type::ActorId => true,
        Type::Array(item, _) => has_ids(item),
        Type::Struct(of) => any(&of.fields),
        Type::Enum(of) => of.variants.iter().any(|variant| any(&variant.fields)),
        _ => false,
    }
}

fn word(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the head is complete"))
}

/// The type id of an asker tells it from the id of an actor.
fn is_asker(id: ActorId, registry: &Registry) -> bool {
    (1..=SHARDS as u32).contains(&id.type_id.0) && registry.get(id.type_id).is_none()
}

/// Sets those ids, askers and timers in a valid value to zero that do not stay.
fn retain_ids(of: &Type, bytes: &mut [u8], stays: &mut dyn FnMut(ActorId) -> bool) {
    for at in of.id_offsets(bytes) {
        let id = &mut bytes[at..][..ActorId::SIZE];
        if ActorId::from_bytes(id).is_some_and(|id| !stays(id)) {
            id.fill(0);
        }
    }
}
