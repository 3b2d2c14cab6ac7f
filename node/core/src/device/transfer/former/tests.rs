use ringhold_actor::actor::Actor;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::ActorType;
use ringhold_actor::tenant::Tenant;
use ringhold_actor::{asker, event};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{About, Part, Type};

use super::*;
use crate::device::dispatcher::Left;
use crate::membership::shards::ShardSet;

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

fn registry<A: Actor>() -> Arc<Registry> {
    let mut registry = Registry::new();
    registry.register::<A>().unwrap();
    Arc::new(registry)
}

/// Returns the conversion from the first version.
fn from_before(registry: &Arc<Registry>) -> Conversion {
    let old = ActorType::of::<before::Actor>();
    Conversion::new([(old.type_id, old.layout_hash)].into_iter(), registry, u64::MAX)
}

/// Returns the messages and the states that a conversion makes of these records.
fn contents(former: &Conversion, records: Vec<u8>) -> Vec<Vec<u8>> {
    let converted = Carried(records).converted(former).unwrap();
    let content = |record: Record<'_>| match record {
        Record::Queued { payload, .. } | Record::Timer { payload, .. } | Record::Out { payload, .. } => {
            Some(payload.to_vec())
        }
        Record::Node { kind, body } => Some(split_first(&body[message_at(kind)?..])?.1.to_vec()),
        Record::Actor { state: Stored::Plain(state), .. } => Some(state.to_vec()),
        _ => None,
    };
    checkpoint::records(&converted.0).filter_map(|record| content(record.unwrap())).collect()
}

/// Returns a message of the first version, and four records of it: a queued one, a timer, a dead letter and an admitted one.
fn pending_sets() -> (Vec<u8>, Vec<u8>) {
    let message = before::Message::Set { watts: 700 }.to_bytes();
    let to = ActorId::new(before::Actor::TYPE.of_tenant(Tenant(3)), Key(3));
    let tell = Header::new(Kind::Tell, to, ActorId::default(), message.len(), Hlc(1));
    let (mut records, mut admitted) = (Vec::new(), Vec::new());
    checkpoint::push_message(&mut records, RecordKind::Queued, 0, &tell, &message);
    checkpoint::push_timer(&mut records, 9, &tell, &message);
    let letter = tell.with_kind(Kind::DeadLetter).with_reason(Reason::Stopping);
    checkpoint::push_message(&mut records, RecordKind::Out, 0, &letter, &message);
    append(&mut admitted, &tell, &message);
    checkpoint::push_node(&mut records, node_record::ADMITTED, &admitted);
    (message, records)
}

#[ringhold::actor(name = "meter")]
pub mod unrelated {
    pub struct State {}
    pub enum Message {
        Drain { litres: u16 },
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_message_without_a_counterpart_keeps_its_bytes_and_its_layout() {
    let (message, records) = pending_sets();
    let layout_hash = ActorType::of::<before::Actor>().layout_hash;
    let labelled = label(layout_hash, &message);
    for registry in [registry::<without_set::Actor>(), registry::<unrelated::Actor>(), Arc::default()] {
        let former = from_before(&registry);
        assert_eq!(contents(&former, records.clone()), [&labelled[..]; 4]);
        let again = Carried(records.clone()).converted(&former).unwrap();
        assert_eq!(contents(&from_before(&self::registry::<meter::Actor>()), again.0), [&labelled[..]; 4]);
    }
}

#[test]
fn an_event_inside_a_worker_keeps_its_bytes_and_its_first_layout() {
    let value = before::Reply::Is { watts: 700 }.to_bytes();
    let payload = [&value[..], &[0; 8], &[Kind::Tell as u8, 0, 0, 0]].concat();
    let emitter = ActorId::new(before::Actor::TYPE.of_tenant(Tenant(3)), Key(3));
    let header = Header::new(Kind::Tell, ActorId::new(asker::ANSWERS, Key(0)), emitter, payload.len(), Hlc(1));
    let mut records = Vec::new();
    checkpoint::push_message(&mut records, RecordKind::Out, 0, &header, &payload);
    let new = registry::<meter::Actor>();
    let converted = Carried(records).converted(&from_before(&new)).unwrap();
    let layouts = new.types().iter().map(|of| (of.type_id, of.layout_hash));
    let marked = contents(&Conversion::new(layouts, &registry::<unrelated::Actor>(), u64::MAX), converted.0).remove(0);
    assert_eq!(Event::read(&header, &marked).unwrap().value, value);
    assert_eq!(event::layout_of(&marked), Some(ActorType::of::<before::Actor>().layout_hash));
}

#[test]
fn a_rollback_removes_the_labels() {
    let (message, records) = pending_sets();
    let new = registry::<without_set::Actor>();
    let labelled = Carried(records).converted(&from_before(&new)).unwrap();
    let layouts = new.types().iter().map(|of| (of.type_id, of.layout_hash));
    let back = Conversion::new(layouts, &registry::<before::Actor>(), u64::MAX);
    assert_eq!(contents(&back, labelled.0), [&message[..]; 4]);
}

#[test]
fn an_adoption_is_read_under_its_own_layouts_and_not_those_of_the_checkpoint() {
    let (old, new) = (registry::<before::Actor>(), registry::<meter::Actor>());
    let adoption = |state: Vec<u8>| {
        let mut carried = Carried::new(1, 0, &ShardSet::default(), &[], &Left::default());
        checkpoint::push_actor(&mut carried.0, meter::id(3u64), 0, 0, state.len()).copy_from_slice(&state);
        carried
    };
    let (then, now) = (before::State { watts: 700 }.to_bytes(), meter::State { watts: 700 }.to_bytes());
    let unchanged = Conversion::new([].into_iter(), &new, u64::MAX);
    for (checkpoint, stored) in [
        (&from_before(&new), adoption(now.clone()).to_stored(&new)),
        (&unchanged, adoption(then.clone()).to_stored(&old)),
        // An earlier release has stored it.
        (&from_before(&new), adoption(then.clone()).0),
    ] {
        let stored = Carried(stored);
        assert_eq!(stored.head(), Some((0, ShardSet::default())));
        assert_eq!(contents(&checkpoint.for_adoption(&stored), stored.0), [&now[..]]);
    }
    let stored = Carried(adoption(now).to_stored(&new));
    let rolled_back = Conversion::new([].into_iter(), &old, u64::MAX);
    assert_eq!(stored.unknown_type(&rolled_back.for_adoption(&stored)), Some(meter::Actor::TYPE));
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
                    Record::Actor { handled: 5, faults: 1, state: Stored::Plain(state), .. } => {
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

#[test]
fn an_answer_from_another_type_is_marked_with_the_version_of_the_asked_type() {
    let former = from_before(&registry::<meter::Actor>());
    let reply = before::Reply::Is { watts: 700 }.to_bytes();
    let waiting = ActorId::new(TypeId(1), Key(5));
    let (meter, other) = (before::Actor::TYPE, TypeId::of("other"));
    for (asked, sender, version) in [(meter, other, Some(1)), (other, meter, None)] {
        let (header, payload) =
            asker::answer(ActorId::new(sender, Key(3)), waiting, (Kind::Reply, None), &reply, Hlc(1));
        let header = asker::on_behalf_of(asked, header);
        let on_its_way = former.reply(&header, &payload);
        assert_eq!(on_its_way.and_then(|(header, payload)| read_answer(&header, &payload)?.0.version()), version);
        let retained = former.reply(&read_answer(&header, &payload).unwrap().0, &reply);
        assert_eq!(retained.and_then(|(header, _)| header.version()), version);
    }
}

/// Its messages contain the key, and are the same in both versions.
#[ringhold::actor(key = Text<16>, version = 2)]
pub mod named {
    pub struct State {
        pub watts: u32,
    }
    pub enum Message {
        Reset,
    }
    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    pub mod v1 {
        pub struct State {
            pub watts: u16,
        }
    }
}

#[test]
fn a_labelled_message_survives_a_later_change_of_the_state() {
    let registry = registry::<named::Actor>();
    let first = registry.types()[0].formers[0].layout_hash;
    let former = Conversion::new([(named::Actor::TYPE, first)].into_iter(), &registry, u64::MAX);
    let labelled = label(5, &[0, 7].repeat(12));
    let to = ActorId::new(named::Actor::TYPE, Key(3));
    let mut records = Vec::new();
    checkpoint::push_timer(&mut records, 9, &Header::new(Kind::Tell, to, to, labelled.len(), Hlc(1)), &labelled);
    assert_eq!(contents(&former, records), [labelled]);
}
