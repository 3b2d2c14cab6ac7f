//! Increments that contain only the changed timers and deferred asks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{Header, Kind};
use ringhold_kernels::checkpoint::{self, Cut, Record};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::pending::{
    GONE, LATER, LATER_CHANGES, decode_asks, encode_ask, push_timers_replaced,
};
use ringhold_storage::checkpoints::{About, Checkpoints, Error, Options, Part, Replica, Taken, replica_name};

const DEVICE: &str = "cpu0";

#[derive(Clone, Debug, Default, PartialEq)]
struct Pending {
    /// The due time and the stamp of each timer.
    timers: BTreeSet<(u64, u64)>,
    asks: BTreeMap<u64, u64>,
}

fn open(disk: Arc<InMemory>) -> Checkpoints {
    Checkpoints::open(disk, Options::default()).unwrap()
}

fn commit(store: &Checkpoints, epoch: u64, written: &Pending, replaced_us: u64, asks_kind: u8) {
    let mut draft = store.begin(DEVICE, epoch, (epoch > 1).then(|| epoch - 1)).unwrap();
    for ring_pair in 0..2 {
        let mut part = Vec::new();
        for (due_us, stamp) in written.timers.iter().filter(|(_, stamp)| *stamp as u32 % 2 == ring_pair) {
            let header = Header::new(Kind::Tell, Default::default(), Default::default(), 0, Hlc(*stamp));
            checkpoint::push_timer(&mut part, *due_us, &header, &[]);
        }
        checkpoint::push_cut(&mut part, &Cut { epoch, ring_pair, ..Cut::default() });
        draft.append(Part::RingPair(ring_pair), &part).unwrap();
    }
    let asks: Vec<u8> = written.asks.iter().flat_map(|(key, shard)| encode_ask(*key, *shard)).collect();
    let mut part = Vec::new();
    if asks_kind == LATER_CHANGES || !asks.is_empty() {
        checkpoint::push_node(&mut part, asks_kind, &asks);
    }
    push_timers_replaced(&mut part, replaced_us);
    draft.append(Part::Node, &part).unwrap();
    draft.commit(About { at_us: epoch, ring_pairs: 2, ..About::default() }).unwrap();
}

fn restored(store: &Checkpoints, name: &str, epoch: u64) -> Pending {
    let (mut found, mut ended) = (Pending::default(), Vec::new());
    let visited = store.visit(name, epoch, |part, record, _| {
        assert!(!ended.contains(&part), "{record:?} follows its part's cut");
        match record {
            Record::Timer { due_us, header, .. } => assert!(found.timers.insert((due_us, header.hlc))),
            Record::Node { kind: LATER, body } => found.asks.extend(decode_asks(body)),
            Record::Cut(_) => ended.push(part),
            _ => panic!("{record:?}"),
        }
        Ok::<_, Error>(())
    });
    visited.unwrap();
    found
}

#[test]
fn changes_add_up_in_a_chain_a_compaction_and_a_replica_that_is_behind() {
    for seed in 0..50 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut below = |bound: u64| random.next_u64() % bound;
        let (store, copy) = (open(Arc::default()), open(Arc::default()));
        let (mut replica, mut all) = (Replica::open(&copy, 1).unwrap(), Pending::default());
        for epoch in 1..=40 {
            let replaced_us = if below(8) == 0 { u64::MAX } else { below(epoch) };
            all.timers.retain(|(due_us, _)| *due_us > replaced_us || below(3) == 0);
            let mut written = Pending::default();
            written.timers.extend(all.timers.range(..=(replaced_us, u64::MAX)));
            for number in 0..below(4) {
                let due_us = if below(20) == 0 { u64::MAX } else { below(60) };
                written.timers.insert((due_us, 4 * epoch + number));
                written.asks.insert(below(6), if below(2) == 0 { GONE } else { epoch });
            }
            all.timers.extend(&written.timers);
            all.asks.extend(&written.asks);
            all.asks.retain(|_, shard| *shard != GONE);
            let asks_kind = if below(8) == 0 { LATER } else { LATER_CHANGES };
            if asks_kind == LATER {
                written.asks.clone_from(&all.asks);
            }
            commit(&store, epoch, &written, replaced_us, asks_kind);
            if below(10) == 0 {
                store.compact(DEVICE, &mut |_| ()).unwrap();
            }
            assert_eq!(restored(&store, DEVICE, epoch), all, "seed {seed}, epoch {epoch}");
            if below(4) == 0 {
                for mut sending in store.lacks(DEVICE, replica.hear(1).unwrap()).unwrap() {
                    assert_eq!(replica.take(1, sending.next(1 << 20).unwrap().unwrap()).unwrap(), Taken::Whole);
                }
                assert_eq!(restored(&copy, &replica_name(1), epoch), all, "seed {seed}, epoch {epoch}");
            }
        }
    }
}

#[test]
fn a_store_of_an_earlier_format_gets_the_present_number_and_its_chain_continues() {
    let disk = Arc::new(InMemory::default());
    let of = |numbers: &[u64]| Pending {
        timers: numbers.iter().map(|number| (*number, 0)).collect(),
        asks: numbers.iter().map(|number| (*number, 0)).collect(),
    };
    commit(&open(disk.clone()), 1, &of(&[2, 3]), u64::MAX, LATER);
    let present = disk.get(b"f").unwrap();
    disk.put(b"f", &[crc32fast::hash(b"f\x01\0\0\0"), 1].map(u32::to_le_bytes).concat()).unwrap();
    commit(&open(disk.clone()), 2, &of(&[4]), 0, LATER_CHANGES);
    assert_eq!(disk.get(b"f").unwrap(), present);
    assert_eq!(restored(&open(disk), DEVICE, 2), of(&[2, 3, 4]));
}
