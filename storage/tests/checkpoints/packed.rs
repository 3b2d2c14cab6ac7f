//! Tests of checkpoints that are large enough to be packed and grouped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringhold_actor::id::{ActorId, Key, TypeId, shard_of};
use ringhold_kernels::checkpoint::{self, Cut, IDEMPOTENCY_KEYS, Record, Stored};
use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{Checkpoints, Error, Manifest, Options, Part, Piece, Replica, Seen, replica_name};

use crate::model::{NAME, Random, about, keys};

const DEVICE: &str = "cpu0";
const TYPE: TypeId = TypeId::of(NAME);

/// The number of messages that each actor has handled, by type and key. 0 stands for a removal.
type Actors = BTreeMap<(u32, u64), u64>;

fn open(disk: InMemory) -> (Arc<InMemory>, Checkpoints) {
    let disk = Arc::new(disk);
    (disk.clone(), Checkpoints::open(disk, Options::default()).unwrap())
}

fn accounts(count: u64) -> Actors {
    (0..count).map(|key| ((TYPE.0, key), 1 + key % 100)).collect()
}

fn commit(store: &Checkpoints, epoch: u64, actors: &Actors) -> Arc<Manifest> {
    let mut draft = store.begin(DEVICE, epoch, (epoch > 1).then(|| epoch - 1)).unwrap();
    let mut records = Vec::new();
    for (&(type_id, key), &handled) in actors {
        let id = ActorId::new(TypeId(type_id), Key(key));
        if handled == 0 {
            checkpoint::push_removed(&mut records, id);
        } else {
            let state = u128::from(handled * 500).to_le_bytes();
            checkpoint::push_actor(&mut records, id, handled, 0, state.len()).copy_from_slice(&state);
        }
    }
    checkpoint::push_cut(&mut records, &Cut { epoch, ..Cut::default() });
    for piece in records.chunks(1_001) {
        draft.append(Part::RingPair(0), piece).unwrap();
    }
    draft.commit(about(epoch)).unwrap()
}

fn collect(found: &mut Actors) -> impl FnMut(Part, Record<'_>, &[u8]) -> Result<(), Error> {
    let mut has_ended = false;
    move |_, record, _| {
        assert!(!has_ended, "the cut comes last");
        match record {
            Record::Actor { id, handled, state: Stored::Plain(state), .. } => {
                assert_eq!(state, u128::from(handled * 500).to_le_bytes());
                assert_eq!(found.insert((id.type_id.0, id.key.0), handled), None, "each actor once");
            }
            Record::Cut(_) => has_ended = true,
            other => panic!("{other:?}"),
        }
        Ok(())
    }
}

fn visit(store: &Checkpoints, device: &str, epoch: u64) -> Actors {
    let mut found = Actors::new();
    store.visit(device, epoch, collect(&mut found)).unwrap();
    found
}

/// Brings a replica up to date, and returns the sizes of the pieces.
fn replicate(from: &Checkpoints, to: &Checkpoints) -> Vec<usize> {
    let mut replica = Replica::open(to, 0).unwrap();
    let mut sizes = Vec::new();
    for mut sending in from.lacks(DEVICE, replica.hear(1).unwrap()).unwrap() {
        while let Some(piece) = sending.next(50_000).unwrap() {
            let bytes = piece.to_bytes();
            replica.take(1, Piece::from_bytes(&bytes).unwrap()).unwrap();
            sizes.push(bytes.len());
        }
    }
    sizes
}

#[test]
fn every_reader_sees_the_newest_states_in_any_mix_of_plain_packed_and_grouped_checkpoints() {
    for seed in 0..12 {
        let random = &mut Random::new(seed);
        let (_, store) = open(InMemory::with_threshold_divisor([128, 1 << 14][random.below(2)]));
        let replicas = [open(InMemory::with_threshold_divisor(256)).1, open(InMemory::default()).1];
        let mut all = Actors::new();
        for epoch in 1..=10 {
            let mut changes = Actors::new();
            for _ in 0..[1, 60, 2_500][random.below(3)] {
                let type_id = [TYPE, TYPE, TypeId(77), IDEMPOTENCY_KEYS][random.below(4)];
                let key = [Key(random.below(300) as u64), Key::near(5, random.below(600) as u32)][random.below(2)];
                changes.insert((type_id.0, key.0), if epoch > 1 && random.below(4) == 0 { 0 } else { epoch });
            }
            commit(&store, epoch, &changes);
            all.extend(changes);
            all.retain(|_, handled| *handled > 0);
            if random.below(6) == 0 {
                store.compact(DEVICE, &mut |_| ()).unwrap();
            }
            check_readers(&store, epoch, &all);
            let replica = &replicas[random.below(2)];
            replicate(&store, replica);
            assert!(visit(replica, &replica_name(0), epoch) == all, "seed {seed}, epoch {epoch}");
        }
    }
}

fn check_readers(store: &Checkpoints, epoch: u64, all: &Actors) {
    let of_type = |of: TypeId| all.clone().into_iter().filter(|((id, _), _)| *id == of.0).collect::<Actors>();
    assert_eq!(store.latest(DEVICE).unwrap().passed_over, []);
    assert!(visit(store, DEVICE, epoch) == *all);

    let mut scanned = Actors::new();
    let mut scan = store.chain_of(DEVICE, epoch).unwrap().scan(TYPE);
    let mut note = |seen: Seen<'_>| {
        let Seen::Actor { key, handled, .. } = seen else { panic!("{seen:?}") };
        assert_eq!(scanned.insert((TYPE.0, key.0), handled), None);
    };
    while scan.step(&mut note).unwrap() {}
    assert!(scanned == of_type(TYPE));

    let mut shard_records = Actors::new();
    let shards = store.visit_without_actors(DEVICE, epoch, collect(&mut shard_records)).unwrap();
    assert!(shard_records == of_type(IDEMPOTENCY_KEYS));
    let possible: BTreeSet<usize> = (0..300).map(Key).chain([Key::near(5, 0)]).map(shard_of).collect();
    assert!(shards.iter().all(|shard| possible.contains(shard)));
    assert!(scanned.keys().all(|(_, key)| shards.contains(&shard_of(Key(*key)))));
}

#[test]
fn an_account_takes_less_than_eight_bytes_on_the_disk_and_on_its_way_to_a_replica() {
    let (disk, store) = open(InMemory::default());
    let manifest = commit(&store, 1, &accounts(60_000));
    assert!(manifest.has_runs() && manifest.bytes() > 60_000 * 48);
    assert!(disk.bytes_on_disk() < 60_000 * 8);
    assert!(replicate(&store, &open(InMemory::default()).1).iter().sum::<usize>() < 60_000 * 8);
}

#[test]
fn a_huge_record_travels_in_pieces_of_the_requested_size() {
    let (_, store) = open(InMemory::default());
    let random = &mut Random::new(1);
    let mut record = Vec::new();
    checkpoint::push_node(&mut record, 7, &(0..500_000).map(|_| random.below(256) as u8).collect::<Vec<_>>());
    let mut draft = store.begin(DEVICE, 1, None).unwrap();
    draft.append(Part::Node, &record).unwrap();
    draft.commit(about(1)).unwrap();
    let (_, replica) = open(InMemory::default());
    assert!(replicate(&store, &replica).iter().all(|bytes| *bytes < 120_000));
    assert!(crate::model::read(&replica, &replica_name(0), 1).unwrap().others == [(Part::Node, record)]);
}

#[test]
fn a_chain_grows_quickly_only_if_it_is_due_and_its_last_increment_is_large() {
    let (_, store) = open(InMemory::default());
    for (epoch, (count, is_quick)) in (1..).zip([(40_000, false), (25_000, false), (25_000, true), (10, false)]) {
        commit(&store, epoch, &accounts(count));
        assert_eq!(store.grows_quickly(DEVICE), is_quick, "epoch {epoch}");
    }
}

#[test]
fn a_packed_manifest_that_lacks_its_last_byte_counts_as_torn() {
    let (disk, store) = open(InMemory::default());
    commit(&store, 1, &accounts(1_000));
    let key = keys(&disk).into_iter().find(|key| key[0] == b'm').unwrap();
    disk.put(&key, disk.get(&key).unwrap().unwrap().split_last().unwrap().1).unwrap();
    let store = Checkpoints::open(disk, Options::default()).unwrap();
    store.forget_torn(DEVICE).unwrap();
    assert_eq!(store.latest(DEVICE).unwrap().newest, None);
}
