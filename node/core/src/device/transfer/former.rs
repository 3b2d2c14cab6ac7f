//! Converts checkpoint records from former versions of actor types to the current versions, and corrects their
//! [timestamps](super::stamps).
//!
//! Records are converted as they are read, whenever a device starts from such a checkpoint. The device's next
//! checkpoint is a full one, so the older checkpoints stay unchanged for the release that wrote them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use ringhold_kernels::asker::{mark_answer, read_answer};
use ringhold_kernels::checkpoint::{self, Kind as RecordKind, Record};
use ringhold_kernels::former::{NotConverted, Version};
use ringhold_kernels::id::TypeId;
use ringhold_kernels::message::{Header, Kind, append, split_first};
use ringhold_kernels::registry::Registry;
use ringhold_storage::checkpoints::{self, Checkpoints};

use super::stamps::corrected_record;
use crate::device::gateway::node_record;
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

/// Converts the records of the actor types whose layout in a checkpoint is not the current one.
pub(crate) struct Conversion {
    registry: Arc<Registry>,
    /// The checkpoint's layout hash for each such type, by type id.
    had: HashMap<TypeId, u64>,
    /// The current time.
    now_us: u64,
}

impl Conversion {
    /// # Errors
    /// If the checkpoint cannot be read.
    pub fn of(
        store: &Checkpoints,
        device: &str,
        epoch: u64,
        registry: &Arc<Registry>,
        now_us: u64,
    ) -> Result<Conversion, checkpoints::Error> {
        let (mut had, mut seen) = (HashMap::new(), HashMap::new());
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
        had.retain(|id, hash| registry.get(*id).is_some_and(|now| now.former(*hash).is_some()));
        Ok(Conversion { registry: registry.clone(), had, now_us })
    }

    /// Creates a conversion for records written by a node with these actor types. Their timestamps must already be
    /// corrected.
    pub fn from_node(types: &BTreeMap<String, u64>, registry: &Arc<Registry>) -> Conversion {
        let former = types.iter().filter_map(|(name, hash)| {
            let now = registry.by_name(name)?;
            now.former(*hash).map(|_| (now.type_id, *hash))
        });
        Conversion { had: former.collect(), registry: registry.clone(), now_us: u64::MAX }
    }

    /// Whether anything may have to be converted.
    pub fn is_needed(&self) -> bool {
        !self.had.is_empty()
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
                let state =
                    version.state(state).map_err(|why| self.failed(version, &format!("actor {}", id.key), why))?;
                checkpoint::push_actor(&mut out, id, handled, faults, state.len()).copy_from_slice(&state);
            }
            Record::Queued { phase, header, payload } => {
                let Some((header, payload)) = self.message(&header, payload)? else { return Ok(None) };
                checkpoint::push_message(&mut out, RecordKind::Queued, phase, &header, &payload);
            }
            Record::Out { header, payload } => {
                let Some((header, payload)) = self.message(&header, payload)? else { return Ok(None) };
                checkpoint::push_message(&mut out, RecordKind::Out, 0, &header, &payload);
            }
            Record::Timer { due_us, header, payload } => {
                let Some((header, payload)) = self.message(&header, payload)? else { return Ok(None) };
                checkpoint::push_timer(&mut out, due_us, &header, &payload);
            }
            Record::Node { kind, body } => {
                let Some((head, message)) = message_at(kind).and_then(|at| body.split_at_checked(at)) else {
                    return Ok(None);
                };
                let Some((header, payload, _)) = split_first(message) else { return Ok(None) };
                let Some((header, payload)) = self.message(&header, payload)? else { return Ok(None) };
                let mut body = head.to_vec();
                append(&mut body, &header, &payload);
                checkpoint::push_node(&mut out, kind, &body);
            }
            Record::Removed { .. } | Record::Cut(_) => return Ok(None),
        }
        Ok(Some(out))
    }

    /// Returns the former version of this type that the checkpoint uses, if any.
    fn version(&self, id: TypeId) -> Option<&Version> {
        let now = self.registry.get(id)?;
        now.former(*self.had.get(&now.type_id)?)
    }

    /// Converts a message to the current version. Returns `None` if it is unchanged.
    fn message(&self, header: &Header, payload: &[u8]) -> Result<Option<(Header, Vec<u8>)>, Error> {
        if header.is(Kind::Reply) || header.is_for_gateway() {
            return Ok(self.reply(header, payload));
        }
        // A dead letter that has not been stored yet will be labelled with the current layout.
        let is_message = header.is_for_handlers() || header.is_letter_of_receiver();
        let Some(of) = self.version(header.to().type_id).filter(|_| is_message) else { return Ok(None) };
        let payload = match of.message(payload) {
            Ok(payload) => payload,
            // A letter must neither lose its bytes nor keep its device from starting.
            Err(_) if header.is(Kind::DeadLetter) => return Ok(None),
            // The payload was never a valid message. The device refuses it, as it would have before.
            Err(NotConverted::NoValue(_)) => Vec::new(),
            // The device makes a dead letter of it.
            Err(NotConverted::NeedsFunction { .. }) if of.is_retired() => Vec::new(),
            Err(why) => return Err(self.failed(of, &format!("a message to actor {}", header.to().key), why)),
        };
        let mut header = *header;
        header.len = payload.len() as u16;
        Ok(Some((header, payload)))
    }

    /// A reply is not converted, only marked with the version that produced it, because the client that asked may know
    /// only that version.
    fn reply(&self, header: &Header, payload: &[u8]) -> Option<(Header, Vec<u8>)> {
        let version = self.version(header.from().type_id)?;
        if version.schema.reply == self.registry.get(header.from().type_id)?.schema.reply {
            return None;
        }
        let mut payload = payload.to_vec();
        if header.is_for_gateway() {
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
mod tests {
    use ringhold_kernels::hlc::Hlc;
    use ringhold_kernels::id::{ActorId, Key};
    use ringhold_kernels::plain::Plain;
    use ringhold_kernels::registry::ActorType;
    use ringhold_storage::blocks::InMemory;
    use ringhold_storage::checkpoints::{About, Part, Type};

    use super::*;

    #[ringhold::actor(name = "meter")]
    pub mod before {
        pub struct State {
            pub watts: u16,
        }
        pub enum Message {
            Set { watts: u16 },
        }
        pub enum Reply {
            Is { watts: u16 },
        }
        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            let Message::Set { watts } = message;
            state.watts = watts;
            ctx.reply(Reply::Is { watts });
        }
    }

    #[ringhold::actor(version = 2)]
    pub mod meter {
        pub struct State {
            pub watts: u32,
        }
        pub enum Message {
            Reset,
            Set { watts: u32 },
        }
        pub enum Reply {
            Is { watts: u32 },
        }
        pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
            match message {
                Message::Reset => state.watts = 0,
                Message::Set { watts } => state.watts = watts,
            }
        }
        pub mod v1 {
            pub struct State {
                pub watts: u16,
            }
            pub enum Message {
                Set { watts: u16 },
            }
            pub enum Reply {
                Is { watts: u16 },
            }
            pub fn reply(new: super::Reply) -> Reply {
                let super::Reply::Is { watts } = new;
                Reply::Is { watts: watts as u16 }
            }
        }
    }

    #[ringhold::actor(name = "meter", version = 2)]
    pub mod without_set {
        pub struct State {
            pub watts: u16,
        }
        pub enum Message {
            Reset,
        }
        pub enum Reply {
            Is { watts: u16 },
        }
        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
        #[retired]
        pub mod v1 {
            pub enum Message {
                Set { watts: u16 },
            }
        }
    }

    #[test]
    fn a_message_that_only_a_retired_version_has_is_left_for_the_device_to_refuse() {
        let (old, mut registry) = (ActorType::of::<before::Actor>(), Registry::new());
        registry.register::<without_set::Actor>().unwrap();
        let former = Conversion::from_node(&[("meter".into(), old.layout_hash)].into(), &Arc::new(registry));
        let message = before::Message::Set { watts: 700 }.to_bytes();
        let tell =
            Header::new(Kind::Tell, ActorId::new(old.type_id, Key(3)), ActorId::default(), message.len(), Hlc(1));
        let (header, payload) = former.message(&tell, &message).unwrap().unwrap();
        assert_eq!((header.len, payload), (0, Vec::new()));
    }

    #[test]
    fn every_kind_of_record_of_a_former_version_becomes_one_of_the_present() {
        let (old, mut registry) = (ActorType::of::<before::Actor>(), Registry::new());
        registry.register::<meter::Actor>().unwrap();
        let actor = ActorId::new(old.type_id, Key(3));
        let message = before::Message::Set { watts: 700 }.to_bytes();
        let answer = before::Reply::Is { watts: 700 }.to_bytes();
        let tell = Header::new(Kind::Tell, actor, ActorId::default(), message.len(), Hlc(1));
        let reply = Header::new(Kind::Reply, ActorId::default(), actor, answer.len(), Hlc(1));
        let mut records = Vec::new();
        let state = before::State { watts: 700 }.to_bytes();
        checkpoint::push_actor(&mut records, actor, 5, 1, state.len()).copy_from_slice(&state);
        checkpoint::push_message(&mut records, RecordKind::Queued, 1, &tell, &message);
        checkpoint::push_timer(&mut records, 9, &tell, &message);
        checkpoint::push_message(&mut records, RecordKind::Out, 0, &reply, &answer);
        checkpoint::push_message(&mut records, RecordKind::Out, 0, &tell.with_kind(Kind::DeadLetter), &message);
        for (kind, before, (header, payload)) in [
            (node_record::ADMITTED, 0, (&tell, &message)),
            (node_record::HELD, 0, (&reply, &answer)),
            (record::ANSWER, 8, (&reply, &answer)),
            (record::AWAY, 16, (&tell, &message)),
        ] {
            let mut body = vec![1; before];
            append(&mut body, header, payload);
            checkpoint::push_node(&mut records, kind, &body);
        }
        checkpoint::push_cut(&mut records, &checkpoint::Cut { epoch: 1, ..Default::default() });
        let store = Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default()).unwrap();
        let mut draft = store.begin("cpu0", 1, None).unwrap();
        draft.append(Part::RingPair(0), &records).unwrap();
        draft.commit(About { ring_pairs: 1, types: vec![Type::from(&old)], ..About::default() }).unwrap();

        let former = Conversion::of(&store, "cpu0", 1, &Arc::new(registry), 0).unwrap();
        let message = meter::Message::Set { watts: 700 }.to_bytes();
        let mut seen = 0;
        store
            .visit::<Error>("cpu0", 1, |_, record, bytes| {
                former.each(&record, bytes, |record, _| {
                    let body = match *record {
                        Record::Actor { handled: 5, faults: 1, state, .. } => {
                            assert_eq!(state, meter::State { watts: 700 }.to_bytes());
                            seen += 1;
                            return Ok(());
                        }
                        Record::Queued { phase: 1, header, payload } | Record::Timer { due_us: 9, header, payload } => {
                            (header, payload)
                        }
                        Record::Out { header, payload } => (header, payload),
                        Record::Node { kind, body } => {
                            let before = [(record::ANSWER, 8), (record::AWAY, 16)].into_iter().find(|of| of.0 == kind);
                            let before = before.map_or(0, |(_, before)| before);
                            assert_eq!(body[..before], vec![1; before]);
                            let (header, payload, rest) = split_first(&body[before..]).unwrap();
                            assert!(rest.is_empty());
                            (header, payload)
                        }
                        Record::Cut(_) => return Ok(()),
                        other => panic!("{other:?}"),
                    };
                    let is_reply = body.0.is(Kind::Reply);
                    assert_eq!(body.1, if is_reply { &answer } else { &message });
                    assert_eq!(body.0.version(), is_reply.then_some(1));
                    seen += 1;
                    Ok(())
                })
            })
            .unwrap();
        assert_eq!(seen, 9);
    }
}
