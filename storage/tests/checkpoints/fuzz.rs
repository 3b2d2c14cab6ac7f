//! Fuzzes the readers of stored checkpoints, replica pieces, the files of backups, and storage exports.

use std::sync::Arc;

use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_kernels::checkpoint::push_actor;
use ringhold_storage::blocks::{Blocks, InMemory, VALUE_BYTES_MAX};
use ringhold_storage::checkpoints::{Checkpoints, Error, Options, Part, Piece, Replica, Taken, replica_name};
use ringhold_storage::commit_log::PAGE_KEY_PREFIX;
use ringhold_storage::{archive, backup};
use uuid::Uuid;

use crate::fuzzer::{self, Mutator};
use crate::model::{DIVISORS, Device, NAME, Random, about, keys, read};

const DEVICE: &str = "cpu0";
const NUMBER: u16 = 7;
const NEWEST: u64 = 5;
/// The name that a piece's checksum covers.
const PIECE: &[u8] = b"piece";

type Entry = (Vec<u8>, Vec<u8>);

fn empty() -> Checkpoints {
    Checkpoints::open(Arc::new(InMemory::default()), Options::default()).unwrap()
}

/// Creates a store with two chains, an adoption and the term of a replica.
fn filled() -> (Arc<InMemory>, Checkpoints) {
    filled_with(1)
}

fn filled_with(threshold_divisor: usize) -> (Arc<InMemory>, Checkpoints) {
    let disk = Arc::new(InMemory::with_threshold_divisor(threshold_divisor));
    let store = Checkpoints::open(disk.clone(), Options::default()).unwrap();
    let (random, mut device) = (&mut Random::new(2), Device::default());
    for base in [None, Some(1), None, Some(3), Some(4)] {
        device.step(random, 6, 60);
        let mut draft = store.begin(DEVICE, device.epoch, base).unwrap();
        if threshold_divisor > 1 {
            // Equal records in one group are stored as columns.
            let mut records = Vec::new();
            for number in 0..12 {
                push_actor(&mut records, ActorId::new(TypeId::of(NAME), Key::near(1, number)), number.into(), 0, 8);
            }
            draft.append(Part::RingPair(0), &records).unwrap();
        }
        device.write(&mut draft, base.is_none(), random).unwrap();
        draft.commit(about(device.epoch)).unwrap();
    }
    store.put_adoption(DEVICE, 1, &device.content.others[0].1).unwrap();
    Replica::open(&store, NUMBER).unwrap().hear(3).unwrap();
    (disk, store)
}

/// Writes the checksum of a name and the rest of a value into the value's first four bytes.
fn seal(name: &[u8], value: &mut [u8]) {
    if let Some((crc, rest)) = value.split_first_chunk_mut() {
        *crc = backup::crc32(&[name, rest].concat()).to_le_bytes();
    }
}

/// Reads a device in every way. Returns an error if any reader finds damage.
fn read_all(store: &Checkpoints, device: &str) -> Result<(), Error> {
    let found = store.latest(device)?;
    let mut pinned = store.pin(device)?;
    while pinned.next(300)?.is_some() {}
    store.is_due(device);
    store.changes_most(device);
    if let Some(manifest) = found.checkpoint {
        store
            .visit(device, manifest.epoch, |_, _, _| Ok::<_, Error>(()))
            .expect("a checkpoint that passed the check is readable");
        store.visit_without_actors(device, manifest.epoch, |_, _, _| Ok::<_, Error>(()))?;
        let mut scan = store.chain_of(device, manifest.epoch)?.scan(TypeId::of(NAME));
        while scan.step(|_| ())? {}
    }
    store.compact(device, &mut |_| ())?;
    found.passed_over.into_iter().next().map_or(Ok(()), |damage| Err(damage.into()))
}

/// Returns the entries of a disk that belong to the commit log, and the others.
fn log_and_values(disk: &InMemory) -> (Vec<Entry>, Vec<Entry>) {
    let entries = keys(disk).into_iter().map(|key| (key.clone(), disk.get(&key).unwrap().unwrap()));
    entries.partition(|(key, _)| key.starts_with(PAGE_KEY_PREFIX))
}

/// Opens a store with these entries, reads it, and replaces its content. Returns whether the store was intact.
fn is_read_and_written_again<'a>(entries: impl Iterator<Item = &'a Entry>) -> bool {
    let disk = Arc::new(InMemory::default());
    entries.for_each(|(key, value)| disk.put(key, value).unwrap());
    let Ok(store) = Checkpoints::open(disk.clone(), Options::default()) else { return false };
    let is_whole = store.verify(&mut |_| ()).is_ok_and(|all| all.iter().all(|looked| looked.damage.is_none()));
    let is_readable = read_all(&store, DEVICE).and(Replica::open(&store, NUMBER)).is_ok();
    let (random, mut device) = (&mut Random::new(1), Device::default());
    for is_full in [true, false] {
        device.step(random, 6, 60);
        let mut draft = if is_full { store.begin_instead(DEVICE, 1) } else { store.begin(DEVICE, 2, Some(1)) }.unwrap();
        device.write(&mut draft, is_full, random).unwrap();
        draft.commit(about(device.epoch)).unwrap();
    }
    store.compact(DEVICE, &mut |_| ()).unwrap();
    assert!(read(&store, DEVICE, 2).unwrap() == device.content, "the damage has reached a new checkpoint");
    is_whole && is_readable
}

#[test]
fn a_damaged_store_is_refused_or_read_and_can_be_written_again() {
    fuzz_values(&filled().0);
}

#[test]
#[ignore = "slow"]
fn damaged_blocks_and_runs_are_refused_or_read_and_can_be_written_again() {
    fuzz_values(&filled_with(DIVISORS[1]).0);
    fuzz_values(&filled_with(DIVISORS[2]).0);
}

fn fuzz_values(disk: &InMemory) {
    let (log, entries) = log_and_values(disk);
    // The checksum of a chunk also covers the key of its manifest.
    let prefix_of = |(key, value): &Entry| {
        let mut prefixes = entries.iter().map(|(key, _)| key.as_slice()).chain([&[][..]]);
        let covers =
            |prefix: &&[u8]| backup::crc32(&[prefix, &key[..], &value[4..]].concat()).to_le_bytes() == value[..4];
        prefixes.find(covers).expect("every value is sealed").to_vec()
    };
    let prefixes: Vec<Vec<u8>> = entries.iter().map(prefix_of).collect();
    fuzzer::run(4_000, |mutator| {
        let mut entries = entries.clone();
        let at = mutator.below(entries.len());
        let (key, value) = &mut entries[at];
        let part = if mutator.below(8) == 0 { &mut *key } else { &mut *value };
        mutator.bytes(part);
        value.truncate(VALUE_BYTES_MAX);
        seal(&[&prefixes[at][..], key].concat(), value);
        is_read_and_written_again(entries.iter().chain(&log))
    });
}

#[test]
#[ignore = "slow"]
fn a_commit_log_with_any_records_is_refused_or_read_and_can_be_written_again() {
    fuzz_log(&filled().0);
    fuzz_log(&filled_with(DIVISORS[1]).0);
}

fn fuzz_log(disk: &InMemory) {
    const PAGE_BYTES: usize = 1_024;
    let (log, values) = log_and_values(disk);
    let (witness, pages) = log.split_first().unwrap();
    // The key of a page ends with the numbers of its log, its file and the page.
    let (file_key, _) = pages[0].0.split_last_chunk::<2>().unwrap();
    let file: Vec<u8> = pages.iter().flat_map(|(_, page)| page.clone()).collect();
    let mut starts: Vec<usize> = (0..file.len()).step_by(8).filter(|at| file[at + 4..].starts_with(b"rhl")).collect();
    starts.push(file.len());
    let records: Vec<Vec<u8>> = starts.windows(2).map(|ends| file[ends[0]..ends[1]].to_vec()).collect();
    let join = |records: &[Vec<u8>]| {
        let mut file = Vec::new();
        for record in records {
            let start = file.len();
            let place: Vec<u8> = file_key[1..].chunks(8).flat_map(|word| word.iter().rev().copied()).collect();
            file.extend(record);
            file.resize(file.len().next_multiple_of(8), 0);
            seal(&[&place[..], &(start as u64).to_le_bytes()].concat(), &mut file[start..]);
        }
        file
    };
    assert_eq!((records.len(), &join(&records)), (3, &file));

    fuzzer::run(4_000, |mutator| {
        let (mut records, mut witness) = (records.clone(), witness.clone());
        if mutator.below(8) == 0 {
            mutator.bytes(&mut witness.1);
            witness.1.truncate(VALUE_BYTES_MAX);
            seal(&[], &mut witness.1);
        } else {
            mutator.items(&mut records, |_| ());
        }
        let page = |(number, page): (u16, &[u8])| ([file_key, &number.to_be_bytes()].concat(), page.to_vec());
        let pages: Vec<Entry> = (0..).zip(join(&records).chunks(PAGE_BYTES)).map(page).collect();
        is_read_and_written_again(values.iter().chain(&pages).chain([&witness]))
    });
}

#[test]
fn a_replica_stores_only_whole_checkpoints_whatever_its_pieces_contain() {
    fuzz_pieces(&filled().1);
    fuzz_pieces(&filled_with(DIVISORS[1]).1);
}

fn fuzz_pieces(source: &Checkpoints) {
    let mut pieces = Vec::new();
    for mut sending in source.lacks(DEVICE, None).unwrap() {
        while let Some(piece) = sending.next(200).unwrap() {
            pieces.push(piece.to_bytes());
        }
    }
    fuzzer::run(4_000, |mutator| {
        let mut pieces = pieces.clone();
        mutator.items(&mut pieces, |piece| seal(PIECE, piece));
        let store = empty();
        let mut replica = Replica::open(&store, NUMBER).unwrap();
        let taken: Vec<_> = pieces.iter().map(|bytes| replica.take(1, Piece::from_bytes(bytes)?)).collect();
        read_all(&store, &replica_name(NUMBER)).unwrap();
        taken.iter().all(|taken| matches!(taken, Ok(Taken::Some | Taken::Whole)))
    });
}

#[test]
fn a_backup_file_restores_only_whole_checkpoints() {
    let (mut pinned, mut items) = (filled().1.pin(DEVICE).unwrap(), Vec::new());
    while let Some(item) = pinned.next(200).unwrap() {
        items.push(item.to_bytes());
    }
    fuzzer::run(4_000, |mutator| {
        let mut items = items.clone();
        let changes_framing = mutator.below(4) == 0;
        if !changes_framing {
            mutator.items(&mut items, |item| {
                if let [0, piece @ ..] = &mut item[..] {
                    seal(PIECE, piece);
                }
            });
        }
        let mut writer = backup::Writer::begin(Vec::new(), NUMBER.into()).unwrap();
        items.iter().for_each(|item| writer.put(item).unwrap());
        let (mut file, _) = writer.end().unwrap();
        if changes_framing {
            mutator.bytes(&mut file);
        }
        let (store, looked) = (empty(), backup::look(&mut &file[..], NUMBER, &mut |_| ()));
        let restored = backup::restore(&store, NUMBER, 1, &mut &file[..], &mut |_| ());
        read_all(&store, &replica_name(NUMBER)).unwrap();
        looked.is_ok() && restored.is_ok()
    });
}

#[test]
fn a_storage_export_imports_only_whole_checkpoints() {
    let mut file = Vec::new();
    archive::write(&filled().1, Uuid::nil(), &[(DEVICE.into(), NEWEST)], true, &mut file, &mut |_| ()).unwrap();
    // The head without its checksum, then each frame as its kind and its content.
    let (mut items, mut rest) = (vec![file[..36].to_vec()], &file[40..]);
    while let Some((head, after)) = rest.split_first_chunk::<12>() {
        let (content, after) = after.split_at(u32::from_le_bytes(head[8..].try_into().unwrap()) as usize);
        items.push([&head[4..8], content].concat());
        rest = after;
    }
    assert_eq!(export_file(&items), file);
    fuzzer::run(4_000, |mutator| {
        let file = mutated_export(mutator, items.clone());
        let (store, looked) = (empty(), archive::look(&mut &file[..], &mut |_| ()));
        let imported = archive::import(&store, &mut &file[..], &mut |_| ());
        store.devices().iter().for_each(|device| read_all(&store, device).unwrap());
        looked.is_ok() && imported.is_ok()
    });
}

fn mutated_export(mutator: &mut Mutator, mut items: Vec<Vec<u8>>) -> Vec<u8> {
    if mutator.below(4) == 0 {
        let mut file = export_file(&items);
        mutator.bytes(&mut file);
        return file;
    }
    mutator.items(&mut items, |item| item.resize(item.len().max(4), 0));
    export_file(&items)
}

fn export_file(items: &[Vec<u8>]) -> Vec<u8> {
    let mut file = [&items[0][..], &backup::crc32(&items[0]).to_le_bytes()].concat();
    for (number, item) in (0u64..).zip(&items[1..]) {
        let (kind, content) = item.split_at(4);
        let mut frame = [&[0; 4], kind, &(content.len() as u32).to_le_bytes(), content].concat();
        seal(&number.to_le_bytes(), &mut frame);
        file.extend(frame);
    }
    file
}
