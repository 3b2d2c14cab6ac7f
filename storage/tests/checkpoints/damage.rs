//! Tests that damage is detected and reported, and that recovery avoids damaged checkpoints.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{Checkpoints, Error, Options};
use ringhold_storage::commit_log::PAGE_KEY_PREFIX;

use crate::crash::assert_no_garbage;
use crate::model::{Content, DIVISORS, Device, Random, about, keys, read};

/// Writes two restore points of two checkpoints each, 1 ← 2 and 3 ← 4, and returns their contents.
fn filled(disk: &Arc<InMemory>) -> Vec<Content> {
    let store = open(disk).unwrap();
    let random = &mut Random::new(5);
    let mut device = Device::default();
    let mut contents = vec![Content::default()];
    for base in [None, Some(1), None, Some(3)] {
        device.step(random, 4, 60);
        let mut draft = store.begin("cpu0", device.epoch, base).unwrap();
        device.write(&mut draft, base.is_none(), random).unwrap();
        draft.commit(about(device.epoch)).unwrap();
        contents.push(device.content.clone());
    }
    contents
}

fn open(disk: &Arc<InMemory>) -> Result<Checkpoints, Error> {
    Checkpoints::open(disk.clone(), Options::default())
}

/// Returns the keys of the commit log if `of_log` is set, or else the keys of the snapshots and the format.
fn keys_of(disk: &InMemory, of_log: bool) -> Vec<Vec<u8>> {
    keys(disk).into_iter().filter(|key| key.starts_with(PAGE_KEY_PREFIX) == of_log).collect()
}

/// Returns the epoch that a key belongs to, by its set or its name, or `None` for the format's key.
fn epoch_of(key: &[u8]) -> Option<u64> {
    let word = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
    match key[0] {
        // Sets are counted from 1, in the order of the drafts.
        b'c' => Some(word(&key[1..9])),
        b'm' => Some(word(&key[key.len() - 8..])),
        _ => None,
    }
}

/// Checks that the damaged checkpoint is reported, and that recovery uses the newest one that does not depend on it.
fn check(store: &Checkpoints, damaged: u64, contents: &[Content]) {
    let standing = |epoch: u64| epoch == damaged || (damaged % 2 == 1 && epoch == damaged + 1);
    let whole = (1..=4).rev().find(|epoch| !standing(*epoch)).unwrap();
    let bad: BTreeSet<u64> = (1..=4).filter(|epoch| standing(*epoch)).collect();
    let verified = store.verify(&mut |_| ()).unwrap();
    let named: BTreeSet<u64> = verified.iter().filter(|v| v.damage.is_some()).map(|v| v.epoch).collect();
    assert_eq!((verified.len(), &named), (4, &bad));
    let found = store.latest("cpu0").unwrap();
    assert_eq!(found.checkpoint.as_ref().map(|manifest| manifest.epoch), Some(whole));
    assert_eq!(found.newest, Some(4));
    assert_eq!(read(store, "cpu0", whole).unwrap(), contents[whole as usize]);
    let passed: Vec<u64> = found.passed_over.iter().map(|damage| damage.epoch).collect();
    assert_eq!(passed, bad.iter().rev().copied().filter(|epoch| *epoch > whole).collect::<Vec<_>>());
    match found.cost() {
        Some(cost) => assert!(
            cost.contains("checkpoint 4 of `cpu0` is damaged")
                && cost.contains(&format!("after checkpoint {whole}, up to 4, is lost"))
                // If the newest manifest is still readable, the message says how much is lost.
                && (cost.ends_with(&format!("is lost: {} ms of work.", 4 - whole)) || cost.ends_with("is lost.")),
            "{cost}"
        ),
        None => assert_eq!(whole, 4),
    }
    // A damaged checkpoint cannot be read or used as a base.
    for epoch in &bad {
        assert!(matches!(store.begin("cpu0", 9, Some(*epoch)), Err(Error::Base { .. })));
        assert!(matches!(store.chain("cpu0", *epoch), Err(Error::Damaged(_))));
    }
}

#[test]
fn a_second_search_reads_only_what_the_first_has_not_verified() {
    let disk = Arc::new(InMemory::default());
    filled(&disk);
    let store = open(&disk).unwrap();
    let again = || store.latest_again("cpu0").unwrap().checkpoint.unwrap().epoch;
    let chunks = || keys(&disk).into_iter().filter(|key| key[0] == b'c');
    let verified: Vec<_> = chunks().collect();
    store.latest("cpu0").unwrap();

    let mut draft = store.begin("cpu0", 5, None).unwrap();
    Device::default().write(&mut draft, true, &mut Random::new(6)).unwrap();
    draft.finish(about(5)).unwrap().commit().unwrap();
    for key in chunks().filter(|key| !verified.contains(key) || epoch_of(key) == Some(3)) {
        disk.put(&key, b"damaged").unwrap();
    }
    assert_eq!(again(), 4, "checkpoint 5 is read, and checkpoint 3 is not");
    assert!(store.latest_again("cpu0").unwrap().passed_over.iter().any(|damage| damage.epoch == 4));
}

#[test]
fn a_damaged_byte_anywhere_is_found_and_named() {
    damage_each_byte(Arc::default());
}

#[test]
#[ignore = "slow"]
fn a_damaged_byte_in_a_packed_checkpoint_is_found_and_named() {
    damage_each_byte(Arc::new(InMemory::with_threshold_divisor(DIVISORS[2])));
}

fn damage_each_byte(disk: Arc<InMemory>) {
    let contents = filled(&disk);
    let mut bytes = 0;
    for key in keys_of(&disk, false) {
        let good = disk.get(&key).unwrap().unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 8);
            disk.put(&key, &bad).unwrap();
            match epoch_of(&key) {
                Some(epoch) => check(&open(&disk).unwrap(), epoch, &contents),
                None => assert!(matches!(open(&disk), Err(Error::Foreign(_)))),
            }
            bytes += 1;
        }
        for bad in [&good[..good.len() - 1], &good[..3], &[], &[good.as_slice(), &[0]].concat()] {
            disk.put(&key, bad).unwrap();
            match epoch_of(&key) {
                Some(epoch) => check(&open(&disk).unwrap(), epoch, &contents),
                None => assert!(matches!(open(&disk), Err(Error::Foreign(_)))),
            }
        }
        disk.put(&key, &good).unwrap();
    }
    // The first key is the witness. The records can be recovered without it.
    let log = keys_of(&disk, true);
    let pages: Vec<Vec<u8>> = log.iter().map(|key| disk.get(key).unwrap().unwrap()).collect();
    let second_record = pages[1..].concat().windows(4).rposition(|bytes| bytes == b"rhlg").unwrap() - 4;
    let mut offset = 0;
    for (index, (key, good)) in log.iter().zip(&pages).enumerate() {
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 8);
            disk.put(key, &bad).unwrap();
            if index == 0 {
                check_whole(&disk, &contents);
                continue;
            }
            check(&open(&disk).unwrap(), if offset < second_record { 2 } else { 4 }, &contents);
            offset += 1;
        }
        disk.put(key, good).unwrap();
    }
    assert!(bytes > 750 && offset > 750, "{bytes} {offset}");
    check_whole(&disk, &contents);
}

fn check_whole(disk: &Arc<InMemory>, contents: &[Content]) {
    let store = open(disk).unwrap();
    let found = store.latest("cpu0").unwrap();
    assert_eq!((found.checkpoint.map(|manifest| manifest.epoch), found.passed_over), (Some(4), vec![]));
    assert_eq!(read(&store, "cpu0", 4).unwrap(), contents[4]);
}

#[test]
fn a_chunk_that_is_missing_or_another_ones_is_found_and_named() {
    for divisor in DIVISORS {
        replace_each_chunk(Arc::new(InMemory::with_threshold_divisor(divisor)));
    }
}

fn replace_each_chunk(disk: Arc<InMemory>) {
    let contents = filled(&disk);
    let chunks: Vec<Vec<u8>> = keys(&disk).into_iter().filter(|key| key[0] == b'c').collect();
    for key in &chunks {
        let good = disk.get(key).unwrap().unwrap();
        disk.remove(key).unwrap();
        check(&open(&disk).unwrap(), epoch_of(key).unwrap(), &contents);
        for other in chunks.iter().filter(|other| *other != key) {
            disk.put(key, &disk.get(other).unwrap().unwrap()).unwrap();
            check(&open(&disk).unwrap(), epoch_of(key).unwrap(), &contents);
        }
        disk.put(key, &good).unwrap();
    }
    check_whole(&disk, &contents);
}

#[test]
fn chunks_stay_as_long_as_a_manifest_cannot_be_read_and_go_with_it() {
    let disk = Arc::new(InMemory::default());
    filled(&disk);
    let before = keys(&disk).len();
    let manifest = keys(&disk).into_iter().find(|key| key[0] == b'm').unwrap();
    disk.put(&manifest, b"damaged").unwrap();
    let store = open(&disk).unwrap();
    assert_eq!(keys(&disk).len(), before);
    // After two newer restore points, the damaged checkpoint is no longer kept for inspection.
    for epoch in [5, 6] {
        store.begin("cpu0", epoch, None).unwrap().commit(about(epoch)).unwrap();
    }
    drop(store);
    let store = open(&disk).unwrap();
    assert_no_garbage(&disk, &store, 1, 0);
    assert_eq!(store.manifests().iter().map(|manifest| manifest.epoch).collect::<Vec<_>>(), [5, 6]);
}

#[test]
fn another_format_and_a_foreign_folder_are_refused_untouched() {
    let disk = Arc::new(InMemory::default());
    drop(open(&disk).unwrap());
    let key = keys(&disk).pop().unwrap();
    // Write the format number as a future release would.
    let mut value = disk.get(&key).unwrap().unwrap();
    value[4..].copy_from_slice(&6u32.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&key);
    hasher.update(&value[4..]);
    value[..4].copy_from_slice(&hasher.finalize().to_le_bytes());
    disk.put(&key, &value).unwrap();
    let text = open(&disk).err().unwrap().to_string();
    assert!(text.contains("have format 6") && text.contains("reads 5"), "{text}");
    assert_eq!(disk.get(&key).unwrap().unwrap(), value);

    let foreign = Arc::new(InMemory::default());
    foreign.put(b"somebody's", b"data").unwrap();
    assert!(matches!(open(&foreign), Err(Error::Foreign(_))));
    assert_eq!(keys(&foreign).len(), 1);
}

#[test]
fn a_torn_manifest_is_told_apart_from_a_damaged_one() {
    let damaged_after = |change: &dyn Fn(&mut Vec<u8>)| {
        let disk = Arc::new(InMemory::default());
        filled(&disk);
        open(&disk).unwrap().begin("cpu0", 5, None).unwrap().commit(about(5)).unwrap();
        let key = keys(&disk).into_iter().rfind(|key| key[0] == b'm').unwrap();
        let mut value = disk.get(&key).unwrap().unwrap();
        change(&mut value);
        disk.put(&key, &value).unwrap();
        let store = open(&disk).unwrap();
        store.forget_torn("cpu0").unwrap();
        let found = store.latest("cpu0").unwrap();
        (found.checkpoint.unwrap().epoch, found.passed_over.len())
    };
    assert_eq!(damaged_after(&|_| ()), (5, 0));
    for length in [0, 39, 40, 55] {
        assert_eq!(damaged_after(&|value| value.truncate(length)), (4, 0), "{length} bytes");
    }
    assert_eq!(damaged_after(&|value| value[20] ^= 1), (4, 1));
}
