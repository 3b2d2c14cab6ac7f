//! Compares the table with a hash map, and checks the memory that it holds.

use std::collections::HashMap;

use super::slab::{CHUNK_BYTES, HUGE_FROM_BYTES};
use super::*;

fn table(types: usize) -> Table {
    Table::of((0..types).map(|i| Slab::new(8 + i * 20, None)).collect())
}

#[test]
fn appended_actors_are_found_once_they_are_indexed() {
    for count in [0, 1, 32, 33, 20_000] {
        let mut table = table(2);
        let id = |key: u64| ActorId::new(TypeId(key as u32 % 2 + 1), Key(key));
        let slots: Vec<_> = (0..count).map(|key| table.append(id(key), key as usize % 2)).collect();
        table.index_appended().unwrap();
        let later = table.create(id(count), count as usize % 2);
        assert!((0..=count).map(|key| table.find(id(key))).eq(slots.into_iter().chain([later])));
        assert!(table.index.len() >= 2 * table.len() && table.find(id(count + 1)).is_none());
    }
}

#[test]
fn only_a_large_slab_takes_huge_pages_and_it_returns_them() {
    const ACTORS: u64 = 5_000;
    let mut table = Table::of(vec![Slab::new(4_096, None)]);
    let id = |key| ActorId::new(TypeId(1), Key(key));
    for key in 0..ACTORS {
        unsafe { *state_of(table.create(id(key), 0).unwrap()).cast::<u64>() = key };
    }
    let are_huge = table.slabs[0].chunks.iter().map(|chunk| unsafe { chunk.as_ref() }.is_huge);
    assert_eq!(are_huge.filter(|is_huge| !is_huge).count(), HUGE_FROM_BYTES / CHUNK_BYTES);
    assert!(table.memory_bytes() > HUGE_FROM_BYTES + 8 * CHUNK_BYTES);

    for key in (0..ACTORS).filter(|key| key % 100 != 0) {
        table.remove(table.find(id(key)).unwrap());
    }
    while table.needs_tidying() {
        table.tidy();
    }
    assert!(table.memory_bytes() < 8 * CHUNK_BYTES);
    for key in (0..ACTORS).step_by(100) {
        assert_eq!(unsafe { *state_of(table.find(id(key)).unwrap()).cast::<u64>() }, key);
    }
}

#[test]
fn it_agrees_with_a_hash_map_under_random_creation_and_removal() {
    let mut table = table(3);
    let mut model: HashMap<ActorId, u64> = HashMap::new();
    let mut random = ringhold_actor::trial::Random(1);
    for round in 0..200_000u64 {
        let random = random.bits();
        let type_index = (random >> 60) as usize % 3;
        let id = ActorId::new(TypeId(type_index as u32 + 1), Key((random >> 33) % 5_000));
        match (table.find(id), model.get(&id)) {
            (None, None) => {
                let slot = table.create(id, type_index).unwrap();
                unsafe {
                    assert_eq!(*state_of(slot).cast::<u64>(), 0, "a new state is zero");
                    *state_of(slot).cast::<u64>() = round;
                }
                model.insert(id, round);
            }
            (Some(slot), Some(value)) => {
                assert_eq!(unsafe { *state_of(slot).cast::<u64>() }, *value);
                if random & 1 == 0 {
                    table.remove(slot);
                    model.remove(&id);
                }
                if random & 0xff0 == 0 {
                    table.tidy();
                }
            }
            (found, expected) => panic!("{id:?}: found {}, expected {expected:?}", found.is_some()),
        }
        assert_eq!(table.len(), model.len());
    }
    assert_eq!(table.sweep().count(), model.len());
}

#[test]
fn memory_stays_flat_while_one_type_takes_the_place_of_another() {
    const ACTORS: u64 = 60_000;
    let mut table = table(2);
    let mut most = Vec::new();
    for round in 0..8u64 {
        let type_index = round as usize % 2;
        let type_id = TypeId(type_index as u32 + 1);
        for key in 0..ACTORS {
            let id = ActorId::new(type_id, Key(key));
            let slot = table.find(id).or_else(|| table.create(id, type_index)).unwrap();
            unsafe { *state_of(slot).cast::<u64>() = key };
        }
        // A worker does this in each step.
        while table.is_growing() {
            table.grow(0);
        }
        most.push(table.memory_bytes());
        // Remove nine in ten, from all over the chunks.
        for key in (0..ACTORS).filter(|key| key % 10 != 3) {
            let slot = table.find(ActorId::new(type_id, Key(key))).unwrap();
            table.remove(slot);
            if table.needs_tidying() {
                table.tidy();
            }
        }
        while table.needs_tidying() {
            table.tidy();
        }
        for key in (0..ACTORS).filter(|key| key % 10 == 3) {
            let slot = table.find(ActorId::new(type_id, Key(key))).unwrap();
            assert_eq!(unsafe { *state_of(slot).cast::<u64>() }, key, "what was moved is whole");
        }
        let used: usize = table.slabs.iter().map(|slab| (slab.chunks.len() + 4) * CHUNK_BYTES).sum();
        assert!(2 * table.free_bytes() <= used, "{} bytes are free", table.free_bytes());
    }
    let (first, last) = (most[1], most[7]);
    assert!(last <= first + 2 * CHUNK_BYTES, "{first} bytes became {last}");
}

#[test]
fn actors_come_and_go_while_the_next_index_is_filled() {
    let mut table = table(2);
    let id = |key: u64| ActorId::new(TypeId(key as u32 % 2 + 1), Key(key));
    let mut slots = HashMap::new();
    let mut steps = 0;
    for key in 0..500_000 {
        let entries = table.index.len();
        slots.insert(key, table.create(id(key), key as usize % 2).unwrap());
        assert!(entries < GRADUAL_FROM || table.index.len() == entries, "a large index was rebuilt at once");
        if key % 3 == 0
            && let Some(slot) = slots.remove(&(Key(key).mix() % (key + 1)))
        {
            table.remove(slot);
        }
        if key % 256 == 0 && table.is_growing() {
            table.grow(256);
            steps += 1;
        }
    }
    assert!(steps > 20 && table.index.len() >= 2 * table.len(), "{steps}");
    assert!((0..500_000).all(|key| table.find(id(key)) == slots.get(&key).copied()));
    assert_eq!(table.index.occupied(), slots.len());
}

#[test]
fn an_index_that_gets_no_time_to_grow_is_rebuilt_before_it_is_full() {
    let mut table = table(1);
    for key in 0..4 * GRADUAL_FROM as u64 {
        table.create(ActorId::new(TypeId(1), Key(key)), 0).unwrap();
        assert!(4 * table.len() <= 3 * table.index.len());
    }
}
