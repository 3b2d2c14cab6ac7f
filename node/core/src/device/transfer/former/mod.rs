//! Converts checkpoint records from former versions of actor types to the current versions, and corrects their
//! [timestamps](super::stamps).
//!
//! Records are converted as they are read, whenever a device starts from such a checkpoint. The device's next
//! checkpoint is a full one, so the older checkpoints stay unchanged for the release that wrote them. A message that has no
//! counterpart is [labelled].

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use ringhold_actor::asker::{mark_answer, read_answer};
use ringhold_actor::event::{Event, mark_layout};
use ringhold_actor::former::{NotConverted, Version};
use ringhold_actor::id::TypeId;
use ringhold_actor::message::{Header, Kind, Reason, append, split_first};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::packed::payload;
use ringhold_cluster::state::Member;
use ringhold_kernels::checkpoint::{self, Kind as RecordKind, Record, Stored};
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_wire::labelled::{self, label};
use ringhold_wire::wire::program::Unconverted;

use super::stamps::corrected_record;
use super::switch::Carried;
use crate::device::dispatcher::node_record;
use crate::device::hosts::CheckpointError as Error;
use crate::device::state::lanes::record;

/// Returns the offset of the message in the body of a node record, if this kind of record contains one.
pub(super) fn message_at(kind: u8) -> Option<usize> {
    match kind {
        node_record::ADMITTED | node_record::HELD => Some(0),
        record::ANSWER => Some(8),
        record::AWAY => Some(16),
        _ => None,
    }
}

/// Counts messages by the hash of their layout and the tag of their variant. The counts have no names yet.
pub(crate) type UnconvertedCounts = BTreeMap<(u64, u32), Unconverted>;

/// Converts the records of the actor types whose layout in a checkpoint is not the current one.
pub(crate) struct Conversion {
    registry: Arc<Registry>,
    /// The checkpoint's layout hash for each such type. The registry may lack the layout, or the whole type.
    had: Vec<(TypeId, u64)>,
    /// The current time.
    now_us: u64,
    unconverted: Mutex<UnconvertedCounts>,
}

impl Conversion {
    /// Creates a conversion for records in these layouts.
    pub(super) fn new(
        layouts: impl Iterator<Item = (TypeId, u64)>,
        registry: &Arc<Registry>,
        now_us: u64,
    ) -> Conversion {
        let had = layouts.filter(|(id, hash)| registry.get(*id).is_none_or(|now| now.layout_hash != *hash)).collect();
        Conversion { registry: registry.clone(), had, now_us, unconverted: Mutex::default() }
    }

    /// # Errors
    /// If the checkpoint cannot be read.
    pub fn of(
        store: &Checkpoints,
        device: &str,
        epoch: u64,
        registry: &Arc<Registry>,
        now_us: u64,
    ) -> Result<Conversion, checkpoints::Error> {
        let (mut had, mut seen) = (BTreeMap::new(), HashMap::new());
        let chain = if epoch > 0 { store.chain(device, epoch)? } else { Vec::new() };
        for manifest in &chain {
            for kept in store.about(manifest)?.types {
                let holds = kept.actors + kept.messages > 0;
                let is_better = seen.get(&kept.type_id).is_none_or(|held| holds && !held);
                if is_better {
                    seen.insert(kept.type_id, holds);
                    had.insert(registry.plain(kept.type_id), kept.layout_hash);
                }
            }
        }
        Ok(Conversion::new(had.into_iter(), registry, now_us))
    }

    /// Creates a conversion for records written by a node with these actor types. Their timestamps must already be
    /// corrected.
    pub fn from_node(sender: &Member, registry: &Arc<Registry>) -> Conversion {
        let layouts = sender.types().map(|(name, hash)| (TypeId::of(name), *hash));
        Conversion::new(layouts, registry, u64::MAX)
    }

    /// Returns the conversion for an adoption that follows this checkpoint. The node may have been upgraded between the two.
    pub fn for_adoption(&self, adoption: &Carried) -> Conversion {
        let layouts = adoption.layouts().unwrap_or_else(|| self.had.clone());
        Conversion::new(layouts.into_iter(), &self.registry, self.now_us)
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Whether anything may have to be converted.
    pub fn is_needed(&self) -> bool {
        !self.had.is_empty()
    }

    /// Returns the messages that have had no counterpart.
    pub fn into_unconverted(self) -> UnconvertedCounts {
        self.unconverted.into_inner()
    }

    /// Whether the stored actors of this type can be loaded.
    pub fn loads(&self, id: TypeId) -> bool {
        self.registry.get(id).is_some()
            && (self.layout(id).is_none() || self.version(id).is_some_and(Version::converts_states))
    }

    /// Calls `then` with the record converted to the current versions.
    pub fn each<E: From<Error>>(
        &self,
        record: &Record<'_>,
        bytes: &[u8],
        then: impl FnOnce(&Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        match corrected_record(record, bytes, self.now_us) {
            None => self.each_converted(record, bytes, then),
            Some(bytes) => {
                let record = checkpoint::records(&bytes).next().expect("only its stamp has changed");
                self.each_converted(&record.map_err(Error::Record)?, &bytes, then)
            }
        }
    }

    fn each_converted<E: From<Error>>(
        &self,
        record: &Record<'_>,
        bytes: &[u8],
        then: impl FnOnce(&Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.is_needed() {
            return then(record, bytes);
        }
        match self.converted(record)? {
            None => then(record, bytes),
            Some(bytes) => {
                let record = checkpoint::records(&bytes).next().expect("it has just been written");
                then(&record.map_err(Error::Record)?, &bytes)
            }
        }
    }

    fn converted(&self, record: &Record<'_>) -> Result<Option<Vec<u8>>, Error> {
        let mut out = Vec::new();
        match *record {
            Record::Actor { id, handled, faults, state } => {
                let Some(version) = self.version(id.type_id) else { return Ok(None) };
                let state = version
                    .stored_state(state)
                    .map_err(|why| self.failed(version, &format!("actor {}", id.key), why))?;
                let packing = &self.registry.get(id.type_id).expect("a version belongs to a registered type").packing;
                let mut packed = Vec::new();
                checkpoint::push_stored(
                    &mut out,
                    id,
                    handled,
                    faults,
                    packing.stored(Stored::Plain(&state), &mut packed),
                );
            }
            Record::Queued { phase, header, payload } => {
                let Some((header, payload)) = self.message(&header, payload, false)? else { return Ok(None) };
                checkpoint::push_message(&mut out, RecordKind::Queued, phase, &header, &payload);
            }
            Record::Out { header, payload } => {
                let Some((header, payload)) = self.message(&header, payload, false)? else { return Ok(None) };
                checkpoint::push_message(&mut out, RecordKind::Out, 0, &header, &payload);
            }
            Record::Timer { due_us, header, payload } => {
                let Some((header, payload)) = self.message(&header, payload, true)? else { return Ok(None) };
                checkpoint::push_timer(&mut out, due_us, &header, &payload);
            }
            Record::Node { kind, body } => {
                let Some((head, message)) = message_at(kind).and_then(|at| body.split_at_checked(at)) else {
                    return Ok(None);
                };
                let Some((header, payload, _)) = split_first(message) else { return Ok(None) };
                let Some((header, payload)) = self.message(&header, payload, false)? else { return Ok(None) };
                let mut body = head.to_vec();
                append(&mut body, &header, &payload);
                checkpoint::push_node(&mut out, kind, &body);
            }
            Record::Removed { .. } | Record::Cut(_) => return Ok(None),
        }
        Ok(Some(out))
    }

    /// Returns the former version of this type that the checkpoint uses, if any.
    pub fn version(&self, id: TypeId) -> Option<&Version> {
        self.registry.get(id)?.former(self.layout(id)?)
    }

    /// Returns the checkpoint's layout of this type, unless it is the current one.
    fn layout(&self, id: TypeId) -> Option<u64> {
        let now = self.registry.get(id);
        let is_it = |of: TypeId| now.map_or_else(|| of.is_type_of(id), |now| now.type_id == of);
        self.had.iter().find(|(of, _)| is_it(*of)).map(|(_, hash)| *hash)
    }

    /// Converts a message to the current version. Returns `None` if it is unchanged.
    fn message(&self, header: &Header, payload: &[u8], is_timer: bool) -> Result<Option<(Header, Vec<u8>)>, Error> {
        if Event::read(header, payload).is_some() {
            return Ok(self.event(header, payload));
        }
        if header.is(Kind::Reply) || header.is_for_dispatcher() {
            return Ok(self.reply(header, payload));
        }
        // A dead letter that has not been stored yet would get the current layout.
        let is_letter = header.is(Kind::DeadLetter);
        let is_message = header.is_for_handlers() || (is_letter && header.reason() != Some(Reason::WrongType));
        if !is_message {
            return Ok(None);
        }
        let resized = |payload: Vec<u8>| (header.with_len(payload.len()), payload);
        // After a rollback, the type may have the message again.
        if let Some((layout, original)) = labelled::split(payload) {
            let now = self.registry.get(header.to().type_id).filter(|now| now.layout_hash == layout);
            return Ok(now.map(|_| resized(original.to_vec())));
        }
        let Some(layout) = self.layout(header.to().type_id) else { return Ok(None) };
        let converted = match self.version(header.to().type_id).map(|of| (of, of.message(payload))) {
            Some((_, Ok(converted))) => Some(converted),
            // The payload was never a valid message, a value does not fit its new type, or the layout is unknown here.
            None | Some((_, Err(NotConverted::NoValue(_) | NotConverted::Value { .. }))) => None,
            Some((of, Err(NotConverted::NeedsFunction { .. } | NotConverted::NoCounterpart(_)))) if of.is_retired() => {
                None
            }
            // A letter must not keep its device from starting.
            Some(_) if is_letter => None,
            Some((of, Err(why))) => {
                return Err(self.failed(of, &format!("a message to actor {}", header.to().key), why));
            }
        };
        if converted.is_none() && !is_letter {
            let tag = payload::tag(payload).unwrap_or(u32::MAX);
            let mut unconverted = self.unconverted.lock();
            let counts = unconverted.entry((layout, tag)).or_default();
            let others = if header.is(Kind::Ask) { &mut counts.asks } else { &mut counts.tells };
            *(if is_timer { &mut counts.timers } else { others }) += 1;
        }
        // The device refuses both. An ask gets an error instead of a dead letter.
        let payload =
            converted.unwrap_or_else(|| if header.is(Kind::Ask) { Vec::new() } else { label(layout, payload) });
        Ok(Some(resized(payload)))
    }

    /// An event is not converted, only marked with the layout that it was emitted in. Its consumers convert it.
    fn event(&self, header: &Header, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        let layout = self.layout(header.from().type_id)?;
        let mut payload = payload.to_vec();
        mark_layout(&mut payload, layout);
        Some((*header, payload))
    }

    /// A reply is not converted, only marked with the version that produced it, because the client that asked may know
    /// only that version.
    fn reply(&self, header: &Header, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        let version = self.version(header.reply_type())?;
        if version.schema.reply == self.registry.get(header.reply_type())?.schema.reply {
            return None;
        }
        let mut payload = payload.to_vec();
        if header.is_for_dispatcher() {
            let is_marked = read_answer(header, &payload).is_none_or(|(answer, _)| answer.version().is_some());
            return (!is_marked && mark_answer(&mut payload, Some(version.version))).then_some((*header, payload));
        }
        let is_plain = header.version().is_none() && header.reason().is_none();
        is_plain.then(|| (header.of_version(version.version), payload))
    }

    fn failed(&self, version: &Version, what: &str, why: NotConverted) -> Error {
        Error::NotConverted {
            name: version.schema.name.clone(),
            what: what.into(),
            version: version.version,
            why: Box::new(why),
        }
    }
}

#[cfg(test)]
mod tests;
