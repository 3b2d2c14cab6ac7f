//! Rows to import: which layout they have, and how each becomes the state of an actor.
//!
//! A state may contain any value that a client's message could produce. A host trusts only its bools and tags: lengths of `Ring` and `Map`,
//! and the bytes of `Text`, are bounded where they are used. Askers and timers are the exception. They stand for asks and delayed
//! messages that are not imported, and a forged asker could answer another client's ask, so both are cleared.

use std::borrow::Cow;
use std::sync::Arc;

use ringhold_actor::former::Version;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::outbox::{SHARDS, shard_of};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::{ActorType, Registry};
use ringhold_actor::schema::{Field, Type};
use ringhold_actor::timer::Timer;
use ringhold_table::{Row, state_hash};
use ringhold_wire::wire::{EditRequest, Existing, IMPORT_HEAD_BYTES};

use super::staging::StagedRows;
use crate::device::edit::ImportedActors;
use crate::membership::shards::ShardSet;

/// The largest counts of a row. Workers add to them without a check.
const HANDLED_MAX: u64 = u64::MAX / 2;
const FAULTS_MAX: u32 = u32::MAX / 2;

/// A version of an actor type, in which rows come.
#[derive(Clone)]
pub(super) struct RowLayout {
    registry: Arc<Registry>,
    type_id: TypeId,
    /// The index among the type's former versions; `None` for the present one.
    former: Option<usize>,
}

impl RowLayout {
    /// Returns the version that the sender of a request knows, or else the newest with the same state, if there is one.
    pub fn of(registry: &Arc<Registry>, request: &EditRequest) -> Option<RowLayout> {
        let now = registry.get(request.type_id)?;
        let formers = now.formers.iter().enumerate().map(|(index, of)| (Some(index), of.layout_hash, &of.schema.state));
        let versions = std::iter::once((None, now.layout_hash, &now.schema.state)).chain(formers);
        let fitting = versions.filter(|(.., state)| state_hash(state) == request.state_hash);
        let (former, ..) = fitting.min_by_key(|(_, layout_hash, _)| *layout_hash != request.layout_hash)?;
        Some(RowLayout { registry: registry.clone(), type_id: request.type_id, former })
    }

    fn actor(&self) -> &ActorType {
        self.registry.get(self.type_id).expect("it was found when the layout was")
    }

    fn version(&self) -> Option<&Version> {
        self.former.map(|index| &self.actor().formers[index])
    }

    /// Returns the size of a row as it comes.
    fn row_bytes(&self) -> usize {
        IMPORT_HEAD_BYTES + self.version().map_or(self.actor().state_bytes, |version| version.schema.state.size())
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
}

impl RowBatch {
    /// # Errors
    /// If the bytes are not whole rows, or more than `rows_max`.
    pub fn new(layout: RowLayout, rows: StagedRows, existing: Existing, rows_max: usize) -> Result<RowBatch, String> {
        let (bytes, row_bytes) = (rows.bytes.len(), layout.row_bytes());
        match bytes.is_multiple_of(row_bytes) && bytes / row_bytes <= rows_max {
            true => Ok(RowBatch { layout, rows, existing }),
            false => {
                Err(format!("a batch has up to {rows_max} rows of {row_bytes} bytes, and this one has {bytes} bytes"))
            }
        }
    }

    fn rows(&self) -> impl Iterator<Item = (Row<'_>, &[u8])> {
        self.rows.bytes.chunks_exact(self.layout.row_bytes()).map(|bytes| {
            let word = |at: usize| u64::from_le_bytes(*bytes[at..].first_chunk().expect("a row has a head"));
            let faults = u32::from_le_bytes(*bytes[16..].first_chunk().expect("a row has a head"));
            (Row { key: Key(word(0)), handled: word(8), faults, state: &bytes[IMPORT_HEAD_BYTES..] }, bytes)
        })
    }

    /// Checks every row, and returns the shards that have any.
    ///
    /// # Errors
    /// The first row that cannot be imported, and why.
    pub fn check(&self) -> Result<ShardSet, String> {
        let actor = self.layout.actor();
        let shard = |(row, _): (Row<'_>, _)| self.state_of(actor, &row).map(|_| shard_of(row.key));
        self.rows().map(shard).collect()
    }

    /// Returns the rows of these shards, as they came.
    pub fn bytes_of(&self, shards: &ShardSet) -> Vec<u8> {
        let mut of_shards = Vec::new();
        self.rows().filter(|(row, _)| shards.has(row.key)).for_each(|(_, bytes)| of_shards.extend_from_slice(bytes));
        of_shards
    }

    /// Returns the rows of these shards as a device imports them.
    ///
    /// # Errors
    /// As [`RowBatch::check`], and if the keys of two rows have the same hash.
    pub fn actors_of(&self, shards: &ShardSet) -> Result<ImportedActors, String> {
        let actor = self.layout.actor();
        let (mut actors, has_ids) = (ImportedActors::new(self.existing, &actor.schema), has_ids(&actor.schema.state));
        for (row, _) in self.rows().filter(|(row, _)| shards.has(row.key)) {
            let mut state = self.state_of(actor, &row)?;
            if has_ids {
                clear_askers_and_timers(&actor.schema.state, state.to_mut(), &self.layout.registry);
            }
            actors.push(Row { state: &state, ..row })?;
        }
        Ok(actors)
    }

    /// Returns the state of a row in the present layout.
    fn state_of<'a>(&self, actor: &ActorType, row: &Row<'a>) -> Result<Cow<'a, [u8]>, String> {
        let invalid = |why: String| format!("the row of {} {} cannot be imported: {why}", actor.schema.name, row.key);
        if row.handled > HANDLED_MAX || row.faults > FAULTS_MAX {
            let (handled, faults) = (row.handled, row.faults);
            return Err(invalid(format!(
                "it counts {handled} messages and {faults} faults, more than an actor can have"
            )));
        }
        let state = match self.layout.former.map(|index| &actor.formers[index]) {
            None => Cow::Borrowed(row.state),
            Some(former) => Cow::Owned(former.state(row.state).map_err(|why| {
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
        match actor.schema.state.accepts(&state) {
            true => Ok(state),
            false => {
                Err(invalid("its state has a bool that is neither 0 nor 1, or an enum without such a variant".into()))
            }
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

/// Sets the askers and timers in a valid value to zero. Their type ids tell them from ids of actors.
fn clear_askers_and_timers(of: &Type, bytes: &mut [u8], registry: &Registry) {
    let fields = match of {
        Type::ActorId => {
            let bytes = &mut bytes[..ActorId::SIZE];
            let is_asker = ActorId::from_bytes(bytes)
                .is_some_and(|id| (1..=SHARDS as u32).contains(&id.type_id.0) && registry.get(id.type_id).is_none());
            if is_asker || Timer::from_bytes(bytes).is_some_and(Timer::is_set) {
                bytes.fill(0);
            }
            return;
        }
        Type::Array(item, length) if has_ids(item) => {
            let items = (0..*length as usize).map(|index| index * item.size());
            return items.for_each(|at| clear_askers_and_timers(item, &mut bytes[at..], registry));
        }
        Type::Struct(of) => &of.fields,
        Type::Enum(of) => {
            let tag = u32::from_le_bytes(*bytes.first_chunk().expect("an enum has a tag"));
            &of.variants[tag as usize].fields
        }
        _ => return,
    };
    for field in fields {
        clear_askers_and_timers(&field.ty, &mut bytes[field.offset as usize..], registry);
    }
}
