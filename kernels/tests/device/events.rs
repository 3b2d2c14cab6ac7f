//! Every engine emits the same events, in each actor's order.

use std::collections::BTreeMap;

use ringhold_actor::event::Event;
use ringhold_actor::id::{FullKey, SHARDS, shard_of};
use ringhold_actor::rt::MessageOf;
use ringhold_actor::tenant::Tenant;

use super::*;

/// Numbers its events, so that a gap, a repeat or a swap shows.
#[ringhold::actor(key = Text<21>)]
pub mod siren {
    pub struct State {
        pub emitted: u32,
    }

    pub enum Message {
        /// Emits `count` events, and faults afterwards if `by` is zero. It does so `again` more times.
        Sound { count: u32, by: u32, again: u32 },
    }

    pub enum Reply {
        Sounded { number: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let Message::Sound { count, by, again } = message;
        for _event in 0..count {
            ctx.emit(Reply::Sounded { number: state.emitted });
            state.emitted += 1;
        }
        if again > 0 {
            ctx.send(ctx.id(), Message::Sound { count, by, again: again - 1 });
        }
        state.emitted /= by;
    }
}

const SIRENS: u64 = 60;

fn name(number: u64) -> String {
    format!("siren {number}")
}

fn siren(number: u64) -> (ActorId, FullKey) {
    let key = FullKey::of::<siren::Actor, _>(&*name(number)).unwrap();
    (ActorId::new(siren::Actor::TYPE.of_tenant(Tenant((number % 2) as u8)), key.key), key)
}

fn payload(count: u32, by: u32, again: u32) -> Vec<u8> {
    let mut payload = siren::Message::Sound { count, by, again }.to_bytes();
    payload.resize(siren::Message::PAYLOAD_BYTES, 0);
    payload
}

fn push(bench: &mut Bench, kind: Kind, to: ActorId, payload: &[u8]) {
    bench.push_bytes(Header::new(kind, to, ActorId::default(), payload.len(), Hlc(0)), payload);
}

/// Returns the numbers of the collected events, by the text of their key.
fn numbers(bench: &Bench) -> BTreeMap<String, Vec<u32>> {
    let mut numbers = BTreeMap::<_, Vec<_>>::new();
    let mut stamps = BTreeMap::new();
    for (header, payload) in &bench.answers {
        let Some(Event { value, key }) = Event::read(header, payload) else { continue };
        let name = str::from_utf8(key).unwrap().trim_end_matches('\0');
        assert_eq!(header.from(), siren(name["siren ".len()..].parse().unwrap()).0);
        assert_eq!(shard_of(header.to().key), shard_of(header.from().key));
        assert!(stamps.insert(name, header.hlc).is_none_or(|earlier| earlier < header.hlc));
        let siren::Reply::Sounded { number } = Plain::from_bytes(value).unwrap();
        numbers.entry(name.to_owned()).or_default().push(number);
    }
    numbers
}

fn emits_in_order(engine: Engine) {
    let mut registry = Registry::new();
    registry.register::<siren::Actor>().unwrap();
    let mut bench = Bench::of(engine, small(3), registry, &Owners::all_here(3));
    bench.segment.limit_tenant(Tenant(1), u64::MAX, u64::MAX);
    // The bursts are longer than the rings.
    for (count, by, again) in [(1, 1, 0), (3, 0, 2), (40, 1, 0), (40, 0, 0), (2, 1, 9)] {
        for (to, key) in (0..SIRENS).map(siren) {
            let mut payload = payload(count, by, again);
            key.write(&siren::Actor::schema().message, &mut payload);
            push(&mut bench, Kind::Tell, to, &payload);
        }
    }
    // A broadcast has no key's text, so its events take the stored one.
    for by in [0, 1] {
        for shard in 0..SHARDS {
            let to = ActorId::new(siren::Actor::TYPE, Key::of_broadcast(shard));
            push(&mut bench, Kind::Every, to, &payload(5, by, 0));
        }
    }
    bench.run_until_quiet();
    let emitted = |number: u64| 61 + if number.is_multiple_of(2) { 5 } else { 0 };
    let expected = (0..SIRENS).map(|number| (name(number), (0..emitted(number)).collect())).collect();
    assert_eq!(numbers(&bench), expected, "{engine:?}");
}

#[test]
fn workers_emit_in_order_and_nothing_after_a_fault() {
    emits_in_order(Engine::Cpu);
}

#[test]
#[ignore = "slow"]
fn ring_kernels_emit_in_order_and_nothing_after_a_fault() {
    for engine in [Engine::Emulated(1), Engine::Emulated(32)] {
        emits_in_order(engine);
    }
}
