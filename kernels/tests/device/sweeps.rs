//! A broadcast has the same effects on a ring kernel as on a CPU device.

use ringhold_actor::id::{FullKey, SHARDS, TypeId};
use ringhold_actor::rt::MessageOf;
use ringhold_actor::tenant::Tenant;

use super::*;

/// Hashes its messages. Its key begins in the staged part of a message, and ends after it.
#[ringhold::actor(key = Text<64>)]
pub mod plant {
    use super::tally;

    pub struct State {
        pub digest: u64,
        /// Spreads the actors over many pages.
        pub leaves: [u64; 100],
    }

    pub enum Message {
        /// Faults in some actors, and stops this percentage of the others.
        Grow {
            wilting: u64,
        },
        Read,
    }

    pub enum Reply {
        Digest { digest: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Grow { wilting } => {
                state.digest = state.digest.wrapping_mul(31) ^ ctx.random();
                ctx.send_after(
                    state.digest % 2,
                    tally::id(state.digest % 5),
                    tally::Message::Add { amount: state.digest },
                );
                state.leaves[0] = 1 / (state.digest % 43);
                if ctx.random() % 100 < wilting {
                    ctx.stop();
                }
            }
            Message::Read => ctx.reply(Reply::Digest { digest: state.digest }),
        }
    }
}

#[ringhold::actor]
pub mod tally {
    pub struct State {
        pub sum: u64,
    }

    pub enum Message {
        Add {
            amount: u64,
        },
        /// Sends `count` messages to the first actor.
        Flood {
            count: u32,
        },
        /// Creates another actor.
        Split,
    }

    pub enum Reply {
        Sum { sum: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Add { amount } => state.sum = state.sum.wrapping_add(amount),
            Message::Flood { count } => {
                for _copy in 0..count {
                    ctx.send(id(0), Message::Add { amount: 1 });
                }
            }
            Message::Split => {
                state.sum += 1;
                ctx.send(id(ctx.random()), Message::Add { amount: 0 });
            }
        }
        ctx.reply(Reply::Sum { sum: state.sum });
    }
}

const PLANTS: u64 = 600;
const READ: tally::Message = tally::Message::Add { amount: 0 };

fn bench(engine: Engine) -> Bench {
    let mut registry = Registry::new();
    registry
        .register::<plant::Actor>()
        .unwrap()
        .register::<tally::Actor>()
        .unwrap()
        .register::<mixer::Actor>()
        .unwrap();
    let bench = Bench::of(engine, Shape { workers: 2, ..Shape::default() }, registry, &Owners::all_here(2));
    bench.segment.limit_tenant(Tenant(1), u64::MAX, u64::MAX);
    bench
}

fn payload<M: MessageOf>(message: M) -> Vec<u8> {
    let mut payload = message.to_bytes();
    payload.resize(M::PAYLOAD_BYTES, 0);
    payload
}

fn push(bench: &mut Bench, kind: Kind, to: ActorId, payload: &[u8]) {
    bench.push_bytes(Header::new(kind, to, ActorId::default(), payload.len(), Hlc(0)), payload);
}

fn broadcast(bench: &mut Bench, of: TypeId, payload: &[u8]) {
    (0..SHARDS).for_each(|shard| push(bench, Kind::Every, ActorId::new(of, Key::of_broadcast(shard)), payload));
}

fn push_to_plant(bench: &mut Bench, kind: Kind, number: u64, message: plant::Message) {
    let (key, mut payload) = (FullKey::of::<plant::Actor, _>(&*format!("{number:064}")).unwrap(), payload(message));
    key.write(&plant::Actor::schema().message, &mut payload);
    let tenant = Tenant(number.is_multiple_of(3).into());
    push(bench, kind, ActorId::new(plant::Actor::TYPE.of_tenant(tenant), key.key), &payload);
}

#[test]
#[ignore = "slow"]
fn states_dead_letters_and_counters_equal_those_of_a_cpu_device() {
    let mut expected = None;
    for engine in ENGINES {
        let mut bench = bench(engine);
        // Whole pages are emptied, returned to the pool, and used again.
        for (round, wilting) in (1..).zip([0, 20, 100, 10, 0]) {
            let grow = plant::Message::Grow { wilting: 0 };
            (0..PLANTS).step_by(round).for_each(|number| push_to_plant(&mut bench, Kind::Tell, number, grow));
            for tenant in [0, 0, 1] {
                broadcast(
                    &mut bench,
                    plant::Actor::TYPE.of_tenant(Tenant(tenant)),
                    &payload(plant::Message::Grow { wilting }),
                );
            }
            push(&mut bench, Kind::Ask, mixer::id(round as u64), &payload(mixer::Message::Fill { seed: 7 }));
            broadcast(&mut bench, mixer::Actor::TYPE, &payload(mixer::Message::Mix { rounds: 1 }));
        }
        broadcast(&mut bench, TypeId(12_345), &[]);
        broadcast(&mut bench, plant::Actor::TYPE, &[9; 4]);
        broadcast(&mut bench, mixer::Actor::TYPE, &payload(mixer::Message::Spoil { at: 70 }));
        wait_until(&mut bench, "the timers have run", |bench| {
            bench.run_until_quiet();
            bench.link.read().iter().all(|reading| reading.timers == 0)
        });
        bench.run_until_quiet();
        (0..PLANTS).for_each(|number| push_to_plant(&mut bench, Kind::Ask, number, plant::Message::Read));
        for key in 0..6u64 {
            push(&mut bench, Kind::Ask, tally::id(key), &payload(READ));
            push(&mut bench, Kind::Ask, mixer::id(key), &payload(mixer::Message::Read));
        }
        bench.run_until_quiet();

        let answers = bench.answers.iter().filter(|(header, _)| !header.is_fault_report());
        let describe = |(header, payload): &(Header, Vec<u8>)| {
            format!("{:?} {:?} {:?} {:?} {payload:?}", header.kind(), header.reason(), header.to(), header.from())
        };
        let mut seen: Vec<_> = answers.map(describe).collect();
        seen.sort();
        assert!(
            ["FaultDivisionByZero", "Malformed"].iter().all(|why| seen
                .iter()
                .filter(|line| line.contains(why))
                .count()
                > 50)
        );
        seen.extend(bench.link.type_counts().iter().map(|of| format!("{:?}", (of.actors, of.handled, of.faults))));
        seen.push(bench.link.read().iter().map(|reading| reading.finished).sum::<u64>().to_string());
        let expected = expected.get_or_insert(seen.clone());
        assert_eq!(seen.iter().zip(expected.iter()).find(|(seen, expected)| seen != expected), None, "{engine:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_sweep_that_sends_more_than_a_worker_can_hold_waits_for_the_receivers() {
    let mut bench = bench(Engine::Emulated(32));
    let (actors, count) = (2_000u64, 100);
    let entries = Plan::divide(MEMORY_BYTES, 32, &bench.registry, bench.segment.shape()).entries;
    assert!(actors / 2 * u64::from(count) > 2 * u64::from(entries));
    (0..actors).for_each(|key| push(&mut bench, Kind::Tell, tally::id(key), &payload(READ)));
    broadcast(&mut bench, tally::Actor::TYPE, &payload(tally::Message::Flood { count }));
    bench.run_until_quiet();
    assert_eq!(bench.ask(tally::id(0u64), READ), Ok(tally::Reply::Sum { sum: actors * u64::from(count) }));
}

#[test]
fn a_sweep_ends_although_it_creates_actors() {
    let mut bench = bench(Engine::Emulated(32));
    let keys = 0..4_000u64;
    keys.clone().for_each(|key| push(&mut bench, Kind::Tell, tally::id(key), &payload(READ)));
    broadcast(&mut bench, tally::Actor::TYPE, &payload(tally::Message::Split));
    keys.clone().for_each(|key| push(&mut bench, Kind::Ask, tally::id(key), &payload(READ)));
    bench.run_until_quiet();
    let once = tally::Reply::Sum { sum: 1 }.to_bytes();
    assert_eq!(bench.answers.iter().filter(|(_, reply)| *reply == once).count(), keys.count());
}
