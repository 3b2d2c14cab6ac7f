//! Memory that actors free is available to other actors of any type.

use ringhold_actor::id::ActorId;
use ringhold_actor::message::Kind;
use ringhold_actor::plain::Plain;
use ringhold_kernels::checkpoint::{self, Record, Stored};

use super::actors::{barrel, crate_of_wine};
use super::walks::finish;
use super::world::{Engine, World};

/// More than half of the actors that fit into `MEMORY_BYTES`.
const ACTORS: u64 = 200;
const MEMORY_BYTES: u64 = 4 << 20;
const KEPT: fn(&u64) -> bool = |key| key % 10 == 3;

/// Runs everything that was sent and then makes a cut, three times over.
fn settle(world: &mut World, about: &str) {
    for _ in 0..3 {
        finish(world, about);
        let next = world.committed.epoch + 1;
        while world.committed.epoch < next {
            world.ask_cut();
            world.step();
        }
    }
}

fn one_type_takes_the_place_of_another(engine: fn(&mut super::Random) -> Engine, about: &str) {
    let mut world = World::with_memory(MEMORY_BYTES, 1, true, engine);
    let send = |world: &mut World, to: ActorId, message: Vec<u8>| world.send(Kind::Tell, to, None, message);
    let mut most = Vec::new();
    for round in 0..6u64 {
        let barrels = round % 2 == 0;
        for part in 0..4 {
            for key in (part * ACTORS / 4)..((part + 1) * ACTORS / 4) {
                let with = key + round;
                match barrels {
                    true => send(&mut world, barrel::id(key), barrel::Message::Fill { with }.to_bytes()),
                    false => send(&mut world, crate_of_wine::id(key), crate_of_wine::Message::Fill { with }.to_bytes()),
                }
            }
            settle(&mut world, about);
        }
        let readings = world.device.link.read();
        assert_eq!(readings.iter().map(|r| r.dead).sum::<u64>(), 0, "{about}: round {round} has room");
        most.push(readings.iter().map(|r| r.table_bytes).sum::<u64>());
        for key in (0..ACTORS).filter(|key| !KEPT(key)) {
            match barrels {
                true => send(&mut world, barrel::id(key), barrel::Message::Empty.to_bytes()),
                false => send(&mut world, crate_of_wine::id(key), crate_of_wine::Message::Empty.to_bytes()),
            }
        }
        settle(&mut world, about);
    }
    assert!(most[5] <= most[1] + most[1] / 8, "{about}: memory grows: {most:?}");
    // A sweep finds the actors that were moved to other pages.
    world.broadcast(barrel::id(0).type_id, ACTORS, &barrel::Message::Age.to_bytes());
    settle(&mut world, about);
    let kept = (0..ACTORS).filter(KEPT).count();
    let actors: Vec<_> = world.committed.actors.iter().collect();
    assert_eq!(actors.len(), 2 * kept, "{about}");
    for (id, bytes) in actors {
        let Some(Ok(Record::Actor { state: Stored::Plain(state), .. })) = checkpoint::records(bytes).next() else {
            panic!("an actor's record")
        };
        let wine = match id.type_id == barrel::id(0).type_id {
            true => barrel::State::from_bytes(state).unwrap().wine.to_vec(),
            false => crate_of_wine::State::from_bytes(state).unwrap().wine.to_vec(),
        };
        let last = if id.type_id == barrel::id(0).type_id { 4 + 100 } else { 5 };
        assert!(wine.iter().all(|with| *with == id.key.0 + last), "{about}: {id:?} has {}", wine[0]);
    }
}

#[test]
fn one_type_takes_the_place_of_another_on_a_cpu_device() {
    one_type_takes_the_place_of_another(|_| Engine::Cpu { workers: 2 }, "CPU");
}

#[test]
#[ignore = "slow"]
fn one_type_takes_the_place_of_another_on_a_ring_kernel() {
    one_type_takes_the_place_of_another(|_| Engine::kernel(2, 1, 32), "ring kernel");
}

/// A worker caches the locations of the actors of lone messages. It must invalidate that cache when it moves the
/// actors.
#[test]
#[ignore = "slow"]
fn a_lone_message_finds_an_actor_that_was_moved() {
    let mut world = World::with_memory(MEMORY_BYTES, 1, true, |_| Engine::kernel(2, 1, 32));
    let table_bytes = |world: &World| world.device.link.read().iter().map(|r| r.table_bytes).sum::<u64>();
    let fill_one_by_one = |world: &mut World, with: u64| {
        for key in (0..ACTORS).filter(KEPT) {
            world.send(Kind::Tell, barrel::id(key), None, barrel::Message::Fill { with }.to_bytes());
            finish(world, "one barrel");
        }
    };
    for key in 0..ACTORS {
        world.send(Kind::Tell, barrel::id(key), None, barrel::Message::Fill { with: 1 }.to_bytes());
    }
    finish(&mut world, "barrels");
    for key in (0..ACTORS).filter(|key| !KEPT(key)) {
        world.send(Kind::Tell, barrel::id(key), None, barrel::Message::Empty.to_bytes());
    }
    settle(&mut world, "sparse pages");
    // Crates use up the free pages, so that the next cut moves barrels.
    for key in 0..ACTORS / 2 {
        world.send(Kind::Tell, crate_of_wine::id(key), None, crate_of_wine::Message::Fill { with: 1 }.to_bytes());
    }
    finish(&mut world, "crates");
    fill_one_by_one(&mut world, 2);
    let before = table_bytes(&world);
    settle(&mut world, "moves");
    assert!(table_bytes(&world) < before, "the test must move actors to mean anything");
    fill_one_by_one(&mut world, 3);
    settle(&mut world, "moved barrels");
    for id in (0..ACTORS).filter(KEPT).map(barrel::id) {
        let Some(Ok(Record::Actor { state: Stored::Plain(state), .. })) =
            checkpoint::records(&world.committed.actors[&id]).next()
        else {
            panic!("an actor's record")
        };
        let wine = barrel::State::from_bytes(state).unwrap().wine;
        assert!(wine.iter().all(|with| *with == 3), "{id:?} has {}", wine[0]);
    }
}
