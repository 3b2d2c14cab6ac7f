//! Compares scans and changes with a map as the model. The limits are small in tests, so the key space is split many
//! times.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::id::ActorId;
use ringhold_actor::plain::Plain;
use ringhold_actor::tenant::Tenant;
use ringhold_actor::text::Text;
use ringhold_kernels::checkpoint::{self, Cut, Stored};

use super::*;
use crate::blocks::InMemory;
use crate::checkpoints::{About, Options, Part, Type};

const DEVICE: &str = "cpu0";
const TYPE: TypeId = TypeId(7);

/// How many messages each actor has handled, or `None` for one that was removed.
type Actors = BTreeMap<Key, Option<u64>>;

fn layout() -> Layout {
    Layout { hash: 5, packing: Arc::new(Packing::of(&Text::<600>::describe())) }
}

/// States are plain in odd epochs and packed in even ones, which is no change.
fn commit(store: &Checkpoints, epoch: u64, base: Option<u64>, actors: &Actors) {
    let mut parts = [Vec::new(), Vec::new()];
    let plain = Text::<600>::new(&"x".repeat(298)).unwrap().to_bytes();
    let mut packed = Vec::new();
    let packing = layout().packing;
    let state = if epoch % 2 == 1 { Stored::Plain(&plain) } else { packing.stored(Stored::Plain(&plain), &mut packed) };
    for (key, handled) in actors {
        let (to, id) = (&mut parts[key.0 as usize % 2], ActorId::new(TYPE, *key));
        match handled {
            Some(handled) => checkpoint::push_stored(to, id, *handled, 0, state),
            None => checkpoint::push_removed(to, id),
        }
        checkpoint::push_actor(to, ActorId::new(TYPE.of_tenant(Tenant(1)), *key), 0, 0, 300);
    }
    let mut draft = store.begin(DEVICE, epoch, base).unwrap();
    for (ring_pair, mut records) in (0..).zip(parts) {
        checkpoint::push_cut(&mut records, &Cut { epoch, ring_pair, ..Cut::default() });
        draft.append(Part::RingPair(ring_pair), &records).unwrap();
    }
    let of = Type { name: "t".into(), type_id: TYPE, layout_hash: 5, state_bytes: 600, actors: 0, messages: 0 };
    draft.commit(About { at_us: epoch, ring_pairs: 2, types: vec![of], node: Vec::new() }).unwrap();
}

fn read(mut step: impl FnMut(&mut dyn FnMut(Seen<'_>)) -> Result<bool, Error>) -> Actors {
    let mut found = Actors::new();
    let mut note = |seen: Seen<'_>| {
        let handled = match seen {
            Seen::Actor { handled, layout_hash: 5, .. } => Some(handled),
            Seen::Removed(_) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(found.insert(seen.key(), handled), None, "each actor once");
    };
    while step(&mut note).unwrap() {}
    found
}

#[test]
#[ignore = "slow"]
fn tables_and_changes_are_exact_through_compactions_and_full_checkpoints() {
    let (mut exact, mut too_old) = (0, 0);
    for seed in 0..16 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // No checkpoint has runs, about half have one, or nearly all have several.
        let disk = InMemory::with_threshold_divisor([1, 64, 64, 1 << 16][seed as usize % 4]);
        let store = Checkpoints::open(Arc::new(disk), Options { kept: 1 }).unwrap();
        let history = store.history(DEVICE, Mark::EMPTY).unwrap();
        let (mut actors, mut changed, mut pinned) = (Actors::new(), Vec::new(), Vec::new());
        for epoch in 1..=40 {
            let mut changes = Actors::new();
            for _ in 0..random.next_u32() % 60 {
                // Half of the keys are in one shard, and so in one corner of the key space.
                let number = random.next_u32() % 200;
                let key = if number < 100 { Key(number.into()) } else { Key::near(1, number) };
                let removes = actors.contains_key(&key) && random.next_u32() % 4 == 0;
                changes.insert(key, (!removes).then_some(epoch));
            }
            actors.extend(changes.clone());
            actors.retain(|_, handled| handled.is_some());
            match epoch == 1 || random.next_u32() % 5 == 0 {
                true => commit(&store, epoch, None, &actors),
                false => commit(&store, epoch, Some(epoch - 1), &changes),
            }
            changed.push(changes);
            let chain = store.chain_of(DEVICE, epoch).unwrap();
            if random.next_u32() % 5 == 0 {
                store.compact(DEVICE, &mut |_| ()).unwrap();
            }
            let since = epoch - 1 - random.next_u64() % epoch.min(if epoch % 8 == 0 { 40 } else { 3 });
            match history.changes(TYPE, &layout(), Mark { epoch: since, at_us: since }, chain.mark()) {
                Some(found) => {
                    let found = found.into_iter().map(|mut changes| read(|each| changes.step(each)));
                    assert_eq!(found.collect::<Vec<_>>(), changed[since as usize..], "seed {seed}, epoch {epoch}");
                    exact += 1;
                }
                None => {
                    assert!(since + 3 < epoch, "seed {seed}: {since} is not kept at {epoch}");
                    too_old += 1;
                }
            }
            pinned.push((chain, actors.clone()));
        }
        for (chain, actors) in pinned.into_iter().step_by(3) {
            let mut scan = chain.scan(TYPE);
            assert_eq!(read(|each| scan.step(each)), actors, "seed {seed}, {:?}", chain.mark());
        }
    }
    assert!(exact > 400 && too_old > 0, "{exact} and {too_old}");
}
