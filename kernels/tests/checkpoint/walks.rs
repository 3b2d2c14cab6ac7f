//! Walks of actors on devices that die, and their expected results. `tests/src/interpreted` runs them too, on a
//! kernel's PTX.

use std::collections::HashMap;
use std::ops::AddAssign;

use ringhold_actor::id::ActorId;
use ringhold_actor::message::Kind;
use ringhold_actor::plain::Plain;
use ringhold_kernels::checkpoint::{self, Record, Stored};
use ringhold_kernels::link::Reading;

use super::actors::{CELLS, LIFE, Model, TILES, WALKERS, WIDE, listener, mayfly, tile, walker, wide};
use super::world::{Choose, Engine, World, start_timeout};

/// How often a run calls [`paint`].
const PAINTINGS: u64 = 3;

/// The parameters of a world's run.
#[derive(Clone, Copy)]
pub struct Life {
    pub rounds: u64,
    /// How many walks to begin.
    pub walks: u64,
    /// In this many rounds, the device dies once and is cut `cuts` times, on average.
    pub crash_one_in: u64,
    pub cuts: u64,
}

/// The statistics of a run.
#[derive(Debug, Default)]
pub struct Lived {
    /// The engine of each device that died, and that of its successor.
    pub crashes: Vec<(Engine, Engine)>,
    pub commits: u64,
    /// How many messages the checkpoints contained.
    pub queued: u64,
    pub pauses: u64,
}

impl AddAssign for Lived {
    fn add_assign(&mut self, other: Lived) {
        self.crashes.extend(other.crashes);
        self.commits += other.commits;
        self.queued += other.queued;
        self.pauses += other.pauses;
    }
}

/// Lets actors walk in a world whose device dies repeatedly, until all walks are finished. Then compares the result
/// with the model. If the last device is a ring kernel, it is stopped gracefully.
pub fn live(seed: u64, real_time: bool, choose: Choose, life: Life) -> Lived {
    let mut world = World::new(seed, real_time, choose);
    let (mut model, mut made, about, mut lived) = (Model::default(), 0, format!("seed {seed}"), Lived::default());
    for round in 0..life.rounds {
        walk(&mut world, &mut model, &mut made, life.walks);
        if round % (life.rounds / PAINTINGS) == 0 {
            paint(&mut world, &mut model);
        }
        let before = world.committed.epoch;
        world.step();
        lived.commits += world.committed.epoch - before;
        lived.queued += (world.committed.epoch - before) * world.committed.others.len() as u64;
        match world.random.below(life.crash_one_in) {
            0 => {
                let before = world.device.engine;
                if world.random.below(2) == 0 {
                    world.crash()
                } else {
                    world.crash_with_all_queued()
                }
                lived.crashes.push((before, world.device.engine));
            }
            chance if chance <= life.cuts => world.ask_cut(),
            _ => {}
        }
        if round == life.rounds * 2 / 3 {
            walk_and_rest(&mut world);
        }
    }
    finish(&mut world, &about);
    compare(&mut world, model, &about);
    if matches!(world.device.engine, Engine::Kernel { .. }) {
        stop_while_busy(&mut world, &about);
    }
    lived.pauses = u64::from(world.pause_ns > 0);
    lived
}

/// Begins a walk now and then, up to `most` in all. Every third one comes with a trip, which must leave no trace.
fn walk(world: &mut World, model: &mut Model, made: &mut u64, most: u64) {
    if *made < most && world.random.below(20) == 0 {
        let (first, left, token) = (world.random.below(WALKERS), world.random.below(40) as u32, *made + 1);
        model.walk(first, left, token);
        world.tell(walker::Message::Walk { left, token }, first);
        if token % 3 == 0 {
            world.tell(walker::Message::Trip { left: left % 4 }, first);
        }
        *made += 1;
    }
}

/// Sends broadcasts to the tiles and the wide actors, among tells that create some of them.
fn paint(world: &mut World, model: &mut Model) {
    for _ in 0..2 {
        for _ in 0..world.random.below(TILES / 2) {
            let (key, colour) = (world.random.below(TILES), world.random.below(1 << 30));
            model.paint(key, colour);
            world.send(Kind::Tell, tile::id(key), None, tile::Message::Paint { colour }.to_bytes());
        }
        let colour = world.random.below(1 << 30);
        model.tiles.clone().into_keys().for_each(|key| model.paint(key, colour));
        world.broadcast(tile::id(0).type_id, TILES, &tile::Message::Paint { colour }.to_bytes());
    }
    let add = wide::Message::Add { token: 1 }.to_bytes();
    (0..WIDE).for_each(|key| world.send(Kind::Tell, wide::id(key), None, add.clone()));
    world.broadcast(wide::id(0).type_id, WIDE, &add);
    model.added.iter_mut().for_each(|added| *added += 2);
}

/// Gives an idle kernel some trips, and immediately stops it gracefully. Each trip must run to its end, and its dead
/// letter must leave the device.
fn stop_while_busy(world: &mut World, about: &str) {
    let total = |world: &World, count: fn(&Reading) -> u64| world.device.link.read().iter().map(count).sum::<u64>();
    let (before, trips) = (total(world, |r| r.finished), 1 + world.random.below(3));
    let mut runs = 0;
    for _ in 0..trips {
        let (first, left) = (world.random.below(WALKERS), world.random.below(60));
        world.tell(walker::Message::Trip { left: left as u32 }, first);
        runs += left + 1;
    }
    world.push();
    let left = world.device.stop();
    let letters = left.iter().filter(|header| header.kind() == Some(Kind::DeadLetter) && !header.is_fault_report());
    assert_eq!(total(world, |r| r.finished) - before, runs, "{about}: messages that ran before the stop");
    assert_eq!(letters.count() as u64, trips, "{about}: dead letters that left before the stop");
    let begun = total(world, |r| r.accepted + r.sent) - total(world, |r| r.moved);
    assert_eq!(begun, before + runs, "{about}: messages that were begun");
    assert_eq!(total(world, |r| r.queued + r.spilled_now + r.ingress_waiting), 0, "{about}: messages left behind");
}

/// Actors that no longer exist at a cut are not restored.
fn walk_and_rest(world: &mut World) {
    (100..105).for_each(|key| world.tell(walker::Message::Walk { left: 0, token: 0 }, key));
    (100..105).for_each(|key| world.tell(walker::Message::Rest, key));
    world.step();
    world.ask_cut();
}

/// Cuts a device that has finished its work, and compares the result with the model.
pub fn compare(world: &mut World, mut model: Model, about: &str) {
    // The visits of the walkers that rest.
    model.visits[0] += 5;
    let last = world.committed.epoch;
    while world.committed.epoch < last + 2 {
        world.ask_cut();
        world.step();
    }
    let others = world.committed.others.iter().flat_map(|(_, bytes)| checkpoint::records(bytes));
    let (missing, others) = (&world.missing, Vec::from_iter(others));
    assert!(missing.is_empty() && others.is_empty(), "{about}: not all is done: {missing:?} {others:?}");
    compare_actors(&world.committed.actors, &model, 5, about);
}

/// Compares the actors' states with the model. `more` is the number of steps that the model does not include.
pub fn compare_actors(actors: &HashMap<ActorId, Vec<u8>>, model: &Model, more: u64, about: &str) {
    let (mut steps, mut tiles) = (0, HashMap::new());
    let (mut visits, mut heard) = (model.visits, 0);
    for (id, bytes) in actors {
        let record = checkpoint::records(bytes).next().unwrap().unwrap();
        let Record::Actor { state: Stored::Plain(state), .. } = record else { panic!("an actor's record") };
        match (id.type_id, id.key.0) {
            (of, key) if of == walker::id(0).type_id => {
                let walker::State { steps: one, sum } = walker::State::from_bytes(state).unwrap();
                assert!(key < WALKERS, "{about}: {id:?} had stopped");
                // A trip creates walkers too.
                assert_eq!((one, sum), model.walkers.get(&key).copied().unwrap_or_default(), "{about}: {id:?}");
                steps += one;
            }
            (of, _) if of == listener::id(0).type_id => {
                let state = listener::State::from_bytes(state).unwrap();
                assert_eq!(state.out_of_order, 0, "{about}: {id:?}");
                heard += state.heard;
            }
            (of, key) if of == mayfly::id(0).type_id => {
                let read = mayfly::State::from_bytes(state).unwrap();
                assert_eq!(read.to_bytes(), state, "{about}: bytes that mean nothing are zero");
                let visits = &mut visits[key as usize];
                assert_eq!(u64::from(read.visits), *visits % LIFE, "{about}: {id:?}");
                *visits = 0;
            }
            (of, key) if of == tile::id(0).type_id => {
                let tile::State { coats, digest } = tile::State::from_bytes(state).unwrap();
                tiles.insert(key, (coats, digest));
            }
            (_, key) => {
                let state = wide::State::from_bytes(state).unwrap();
                let wanted: Vec<u64> = (1..=CELLS as u64).map(|cell| model.added[key as usize] * cell).collect();
                assert_eq!(state.cells.as_slice(), wanted, "{about}: {id:?}");
            }
        }
    }
    let expected: u64 = model.walkers.values().map(|(steps, _)| steps).sum();
    assert_eq!(tiles, model.tiles, "{about}");
    let coats: u64 = tiles.values().map(|(coats, _)| coats).sum();
    assert_eq!((steps, heard), (expected, expected + more + coats), "{about}");
    assert!(
        visits.iter().all(|visits| visits % LIFE == 0),
        "{about}: those that are not there have stopped: {visits:?}"
    );
}

/// Steps until everything is done.
pub fn finish(world: &mut World, about: &str) {
    let is_in_time = start_timeout();
    while !world.is_done() {
        for _ in 0..20 {
            world.step();
        }
        assert!(is_in_time(), "{about}: it does not come to rest: {:#?}", world.device.link.read());
    }
}
