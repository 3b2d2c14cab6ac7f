//! A sweep has the effects of one tell to each actor, however its messages arrive.

use std::collections::HashMap;
use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::actor::Actor as _;
use ringhold_actor::id::{Key, TypeId};
use ringhold_actor::message::Reason;
use ringhold_actor::outbox::Owners;
use ringhold_actor::plain::Plain;
use ringhold_actor::registry::Registry;

use super::*;
use crate::checkpoint::Record;
use crate::cpu::table::Table;
use crate::cpu::worker::{Bells, workers};
use crate::segment::bell::{Bell, NoBell};
use crate::segment::ring::{Consumer, Producer};
use crate::segment::suspects::Suspect;
use crate::segment::{Segment, SegmentRing, Shape};

/// Hashes its messages. Some make it fault or stop.
#[ringhold_actor::actor]
pub mod cell {
    pub struct State {
        pub seen: u64,
    }

    pub enum Message {
        Note {
            number: u64,
        },
        /// Creates another actor.
        Split,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Note { number } => {
                state.seen = state.seen.wrapping_mul(31) ^ ctx.random();
                if number > 0 {
                    state.seen += 1 / (state.seen % 43);
                    if state.seen % 13 == 0 {
                        ctx.stop();
                    }
                }
            }
            Message::Split => ctx.send(id(ctx.random()), Message::Note { number: 0 }),
        }
    }
}

const CELL: TypeId = cell::Actor::TYPE;
const NOTE: cell::Message = cell::Message::Note { number: 0 };
const STAMP: u64 = 77;

struct Device {
    worker: Worker,
    siblings: Vec<Worker>,
    ingress: Producer<SegmentRing>,
    egress: Consumer<SegmentRing>,
    /// Whether messages arrive as those of a checkpoint do.
    restores: bool,
    now_us: u64,
    letters: Vec<(ActorId, Option<Reason>)>,
}

impl Device {
    fn new(ingress_slots: u32, batch: u32) -> Device {
        Device::with_shape(Shape { workers: 1, ingress_slots, batch, ..Shape::default() })
    }

    fn with_shape(shape: Shape) -> Device {
        let (mut registry, count) = (Registry::new(), shape.workers as usize);
        registry.register::<cell::Actor>().unwrap();
        let segment =
            Segment::create(Shape { types: 1, ..shape }, registry.layout_hash(), &Owners::all_here(count)).unwrap();
        let bell: Arc<dyn Bell> = Arc::new(NoBell);
        let bells = Bells { workers: Arc::new(vec![bell.clone(); count]), node: bell };
        let mut siblings = workers(&segment, &Arc::new(registry), &bells);
        let worker = siblings.remove(0);
        let (ingress, egress) = (Producer::attach(segment.ingress(0)), Consumer::attach(segment.egress(0)));
        Device { worker, siblings, ingress, egress, restores: false, now_us: 0, letters: Vec::new() }
    }

    fn with_cells(count: u64) -> Device {
        let mut device = Device::new(8_192, 16);
        (0..count).for_each(|key| device.send(Kind::Tell, cell::id(key), NOTE));
        device.actors();
        device
    }

    /// Returns whether the worker is idle afterwards.
    fn step(&mut self) -> bool {
        self.now_us += 10;
        let is_idle = self.worker.step(self.now_us).idle;
        while let Some(header) = self.egress.next(|at| unsafe { at.read() }) {
            self.letters.extend(header.is(Kind::DeadLetter).then(|| (header.to(), header.reason())));
        }
        self.egress.publish();
        is_idle
    }

    fn send(&mut self, kind: Kind, to: ActorId, message: cell::Message) {
        let payload = &message.to_bytes();
        let header = Header::new(kind, to, ActorId::default(), payload.len(), Hlc(STAMP));
        if self.restores {
            self.worker.apply_record(Record::Queued { phase: 0, header, payload }, Table::create);
            return;
        }
        while !self.ingress.push(&header, payload) {
            self.step();
        }
    }

    fn broadcast(&mut self, of: TypeId, message: cell::Message) {
        (0..SHARDS).for_each(|shard| self.send(Kind::Every, ActorId::new(of, Key::of_broadcast(shard)), message));
    }

    /// Runs until the worker is idle. Returns each actor's count of messages, its faults and its state.
    fn actors(&mut self) -> HashMap<ActorId, (u64, u32, u64)> {
        while !self.step() {}
        let counts = &self.worker.counts;
        assert_eq!(
            counts.accepted + self.worker.outbox.sent(),
            counts.finished + counts.moved,
            "it would never settle"
        );
        self.letters.sort_by_key(|(id, reason)| (id.type_id.0, id.key.0, *reason));
        let actor = |slot: NonNull<Slot>| unsafe {
            let held = slot.as_ref();
            (held.id(), (held.handled, held.faults, state_of(slot).cast::<u64>().read()))
        };
        self.worker.table.sweep().map(actor).collect()
    }
}

#[test]
fn a_broadcast_equals_a_tell_to_each_actor_of_its_tenant() {
    for seed in 0..12 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        let mut swept = Device::new([256, 16_384][below(2) as usize], [1, 7, 256][below(3) as usize]);
        let mut told = Device::new(16_384, 256);
        swept.restores = seed % 3 == 0;
        let tenants = [CELL, TypeId(CELL.0 ^ ringhold_actor::tenant::MARK)];
        for round in 0..10 {
            for _ in 0..if round == 0 { 10_000 } else { below(2) * 100 } {
                let to = ActorId::new(tenants[below(2) as usize], Key(below(20_000)));
                [&mut swept, &mut told].into_iter().for_each(|device| device.send(Kind::Tell, to, NOTE));
            }
            let (of, message) = (tenants[below(2) as usize], cell::Message::Note { number: below(2) });
            swept.broadcast(of, message);
            told.actors().into_keys().filter(|id| id.type_id == of).for_each(|id| told.send(Kind::Tell, id, message));
        }
        swept.broadcast(TypeId(12_345), NOTE);
        assert!(swept.actors() == told.actors(), "seed {seed}");
        assert!(swept.letters == told.letters && !told.letters.is_empty(), "seed {seed}");
        assert_eq!(swept.worker.counts.finished, told.worker.counts.finished, "seed {seed}");
    }
}

#[test]
fn a_later_message_passes_a_sweep_but_not_its_own_actors_broadcast() {
    let mut device = Device::with_cells(20_000);
    let handled = |device: &Device, key| unsafe { device.worker.table.find(cell::id(key)).unwrap().as_ref() }.handled;
    // The next new actor gets this slot, which lies ahead of the sweep.
    device.worker.free(device.worker.table.find(cell::id(15_000)).unwrap());
    device.broadcast(CELL, NOTE);
    for key in [19_999, 19_999, 30_000] {
        device.send(Kind::Tell, cell::id(key), NOTE);
    }
    device.step();
    device.step();
    assert_eq!([19_998, 19_999, 30_000].map(|key| handled(&device, key)), [1, 4, 1]);
    let segment = device.worker.segment.clone();
    let words = &segment.worker(0).ingress.0;
    assert_eq!((words.sweeping.load(Relaxed), words.consumed.load(Relaxed)), (20_001, device.ingress.pushed()));
    device.actors();
    assert_eq!([19_998, 19_999, 30_000].map(|key| handled(&device, key)), [2, 4, 1]);
    assert_eq!(words.sweeping.load(Relaxed), 0);
}

#[test]
fn tells_between_the_messages_of_a_broadcast_keep_their_order_in_each_shard() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut swept = Device::with_cells(12_000);
    let mut told = Device::with_cells(12_000);
    let message = cell::Message::Note { number: 1 };
    for _ in 0..12 {
        for first in (0..SHARDS).step_by(512) {
            for shard in first..first + 512 {
                swept.send(Kind::Every, ActorId::new(CELL, Key::of_broadcast(shard)), message);
            }
            for id in told.actors().into_keys().filter(|id| (first..first + 512).contains(&shard_of(id.key))) {
                told.send(Kind::Tell, id, message);
            }
            for _ in 0..random.next_u32() % 8 {
                let to = cell::id(random.next_u64() % 12_500);
                swept.send(Kind::Tell, to, NOTE);
                told.send(Kind::Tell, to, NOTE);
            }
        }
    }
    assert!(swept.actors() == told.actors());
}

#[test]
fn a_cut_waits_for_the_end_of_a_sweep() {
    let mut device = Device::with_cells(1_000);
    device.broadcast(CELL, NOTE);
    while device.worker.counts.finished == 1_000 {
        device.step();
    }
    assert!(device.worker.counts.finished < 2_000);
    device.worker.segment.node().epoch.fetch_add(1, Release);
    while device.worker.cuts_made() == 0 {
        device.step();
    }
    assert_eq!(device.worker.counts.finished, 2_000);
}

#[test]
fn a_poison_message_is_withheld_only_from_its_actor() {
    let mut device = Device::with_cells(100);
    device.worker.suspects.push(Suspect { actor: cell::id(7), hlc: STAMP, hash: 0, condemned: true });
    device.broadcast(CELL, NOTE);
    assert!(device.actors().iter().all(|(id, (handled, ..))| *handled == if id.key == Key(7) { 1 } else { 2 }));
    assert_eq!(device.letters, [(cell::id(7), Some(Reason::Poison))]);
}

#[test]
fn a_sweep_ends_although_it_creates_actors_and_their_messages_do_not_pile_up() {
    let mut device = Device::with_cells(1_000);
    device.broadcast(CELL, cell::Message::Split);
    while !device.step() {
        assert!(device.worker.outbox.here.len() < 100);
    }
    let actors = device.actors();
    assert!((0..1_000).all(|key| actors[&cell::id(key)].0 == 2));
    assert_eq!(actors.len(), 2_000);
}

#[test]
fn a_sweep_waits_for_a_slow_sibling_even_while_a_cut_is_due() {
    let mut device =
        Device::with_shape(Shape { workers: 2, batch: 8, inbox_slots: 16, waiting_max: 256, ..Shape::default() });
    let is_own = |key: &Key| shard_of(*key).is_multiple_of(2);
    (0..).map(Key).filter(is_own).take(2_000).for_each(|key| device.send(Kind::Tell, cell::id(key.0), NOTE));
    device.actors();
    for key in (0..SHARDS).map(Key::of_broadcast).filter(is_own) {
        device.send(Kind::Every, ActorId::new(CELL, key), cell::Message::Split);
    }
    device.step();
    device.worker.segment.node().epoch.fetch_add(1, Release);
    while device.worker.cuts_made() == 0 {
        (0..20).for_each(|_| _ = device.step());
        device.siblings[0].step(device.now_us);
        assert!(device.worker.queued() < 100);
    }
    assert!(device.siblings[0].table.len() > 800 && device.letters.is_empty());
}

#[test]
fn a_worker_that_parks_wakes_a_node_that_waits_for_it() {
    let mut device = Device::with_cells(10);
    let segment = device.worker.segment.clone();
    segment.node().wants_room.store(u32::MAX, Relaxed);
    assert!(device.step());
    assert_eq!(segment.node().wants_room.load(Relaxed), u32::MAX);
    assert!(device.worker.park());
    assert_eq!(segment.node().wants_room.load(Relaxed), 0);
}
