//! A worker runs a burst exactly as it runs the same messages when each is whole.

use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::actor::Actor as _;
use ringhold_actor::id::{Key, TypeId};
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_actor::queue::Queue;
use ringhold_actor::registry::Registry;

use super::*;
use crate::cpu::worker::changes::Changes;
use crate::cpu::worker::{Bells, workers};
use crate::segment::bell::NoBell;
use crate::segment::{Segment, Shape};

/// Records everything that it can observe about its messages. Some messages make it send, fault or stop.
#[ringhold_actor::actor]
pub mod fan {
    pub struct State {
        pub seen: u64,
    }

    pub enum Message {
        Spread { count: u64, receivers: u64, divisor: u64 },
        Note { number: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.seen = state.seen.wrapping_mul(31) ^ ctx.now() ^ ctx.random();
        match message {
            Message::Spread { count, receivers, divisor } => {
                for number in 0..count {
                    ctx.send(id(number % receivers), Message::Note { number });
                }
                state.seen /= divisor;
            }
            Message::Note { number } => {
                if number % 97 == 50 {
                    ctx.send(ctx.sender(), Message::Spread { count: 20, receivers: 2, divisor: number % 2 });
                }
                if number % 61 == 30 {
                    ctx.stop();
                }
                state.seen /= number % 43;
            }
        }
    }
}

fn worker(registry: &Arc<Registry>) -> Worker {
    let shape = Shape { workers: 1, types: 1, ..Shape::default() };
    let segment = Segment::create(shape, registry.layout_hash(), &Owners::all_here(1)).unwrap();
    let bells = Bells { workers: Arc::new(vec![Arc::new(NoBell)]), node: Arc::new(NoBell) };
    let mut worker = workers(&segment, registry, &bells).remove(0);
    worker.changes = Changes::new(&worker.registry, true);
    worker
}

fn messages(queue: &Queue) -> Vec<(Header, Vec<u8>)> {
    let mut all = Vec::new();
    queue.for_each(|header, payload| all.push((*header, payload.to_vec())));
    all
}

/// Runs the first message as a whole one, without followers.
fn run_whole(worker: &mut Worker) {
    if worker.outbox.here.front().unwrap().has_followers() {
        let queue = std::mem::take(&mut worker.outbox.here);
        queue.for_each(|header, payload| worker.outbox.here.push(header, payload));
    }
    assert_eq!(worker.run_queued(1), 1);
}

/// Returns everything that a worker's messages have changed.
fn outcome(worker: &Worker) -> impl PartialEq + use<> {
    let actor = |slot: NonNull<Slot>| unsafe {
        let held = slot.as_ref();
        (held.id(), held.handled, held.faults, held.touched, state_of(slot).cast::<u64>().read())
    };
    let (counts, telemetry) = (&worker.counts, worker.telemetry());
    (
        worker.table.sweep().map(actor).collect::<Vec<_>>(),
        [messages(&worker.outbox.here), messages(&worker.outbox.away)],
        [counts.finished, counts.faults, counts.created, counts.stopped, worker.hot[0].handled, worker.outbox.hlc.0],
        [&telemetry.finished, &telemetry.hand_key, &telemetry.hand_hlc].map(|word| word.load(Relaxed)),
    )
}

/// Cuts the worker's actors, and returns the records of the increment.
fn changed_actors(worker: &mut Worker) -> Vec<u8> {
    let mut records = Vec::new();
    worker.changes.cut(&worker.table, false, &mut records);
    while worker.changes.is_capturing() {
        worker.changes.capture(&worker.table, 4_096);
    }
    records.append(&mut worker.changes.records);
    records
}

#[test]
fn a_burst_has_the_effects_of_its_messages() {
    let mut registry = Registry::new();
    registry.register::<fan::Actor>().unwrap();
    let registry = Arc::new(registry);
    let mut ended_in_a_burst = 0;
    for seed in 0..48 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        let mut both = [worker(&registry), worker(&registry)];
        let mark = if seed % 4 == 1 { ringhold_actor::tenant::MARK } else { 0 };
        let to = ActorId::new(TypeId(fan::Actor::TYPE.0 ^ mark), Key(0));
        if seed % 4 == 2 {
            let payload = fan::Message::Note { number: 18 }.to_bytes();
            let hash = suspects::hash_of(&Header::new(Kind::Tell, to, to, payload.len(), Hlc(0)), &payload);
            both.iter_mut().for_each(|one| one.suspects.push(Suspect { actor: to, hlc: 0, hash, condemned: true }));
        }
        for _ in 0..6 {
            let receivers = [1, 3, 200][below(3) as usize];
            let payload = fan::Message::Spread { count: below(500), receivers, divisor: below(5) }.to_bytes();
            let header = Header::new(Kind::Tell, to, to, payload.len(), Hlc(below(10_000)));
            both.iter_mut().for_each(|one| one.outbox.here.push(&header, &payload));
            let [bursts, whole] = &mut both;
            for _ in 0..below(10) {
                let batch = 1 + below(100) as usize;
                let ran = bursts.run_queued(batch);
                assert!(ran == batch || (ran < batch && bursts.outbox.here.is_empty()), "seed {seed}");
                (0..ran).for_each(|_| run_whole(whole));
                assert!(outcome(bursts) == outcome(whole), "seed {seed}");
                ended_in_a_burst += u32::from(bursts.outbox.here.front().is_some_and(|front| front.has_followers()));
                assert!(changed_actors(bursts) == changed_actors(whole));
            }
        }
    }
    assert!(ended_in_a_burst > 200, "only {ended_in_a_burst} batches ended in a burst");
}
