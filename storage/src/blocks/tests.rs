//! Tests the guarantees of the block stores.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_actor::trial::skipped;

use super::reopening::drop_page_cache;
use super::*;

fn keys(blocks: &dyn Blocks) -> Vec<Vec<u8>> {
    let (mut keys, mut from) = (Vec::new(), Vec::new());
    while let Some(key) = blocks.first_from(&from).unwrap() {
        from = [key.as_slice(), &[0]].concat();
        keys.push(key);
    }
    keys
}

/// Compares the store with a map, using random keys that are often neighbours.
fn is_a_map(blocks: &dyn Blocks) {
    let random = &mut ChaCha8Rng::seed_from_u64(1);
    let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for _ in 0..3_000 {
        let key = vec![(random.next_u32() % 3) as u8; (random.next_u32() % 4) as usize];
        match random.next_u32() % 4 {
            0 => {
                blocks.remove(&key).unwrap();
                model.remove(&key);
            }
            1 => blocks.sync().unwrap(),
            _ => {
                let value = vec![random.next_u32() as u8; random.next_u32() as usize % 100];
                blocks.put(&key, &value).unwrap();
                model.insert(key.clone(), value);
            }
        }
        assert_eq!(blocks.get(&key).unwrap(), model.get(&key).cloned());
        assert_eq!(blocks.first_from(&key).unwrap().as_ref(), model.range(key..).next().map(|(key, _)| key));
    }
    assert_eq!(keys(blocks), model.into_keys().collect::<Vec<_>>());
    assert!(blocks.bytes_on_disk() > 0);
}

#[test]
fn both_stores_are_maps() {
    is_a_map(&InMemory::default());
    let scratch = tempfile::tempdir().unwrap();
    is_a_map(&Sled::open(scratch.path()).unwrap());
}

#[test]
fn memory_loses_unsynced_writes_one_by_one_and_no_others() {
    let disk = InMemory::default();
    disk.put(b"a", b"synced").unwrap();
    disk.put(b"b", b"synced").unwrap();
    disk.sync().unwrap();
    disk.put(b"a", b"1").unwrap();
    disk.put(b"a", b"2").unwrap();
    disk.remove(b"b").unwrap();
    disk.put(b"c", b"new").unwrap();
    assert_eq!(keys(&disk), [b"a", b"c"]);
    // Keeps the first write to a, no write to b, and the only write to c.
    let mut kept = [1, 0, 1].into_iter();
    disk.crash(|bound| kept.next().filter(|kept| *kept < bound).unwrap());
    let values = [&b"a"[..], b"b", b"c"].map(|key| disk.get(key).unwrap().unwrap());
    assert_eq!(values, [&b"1"[..], b"synced", b"new"]);
}

#[test]
fn values_survive_a_reopening_and_the_folder_is_private() {
    use std::os::unix::fs::PermissionsExt;
    let scratch = tempfile::tempdir().unwrap();
    let path = scratch.path().join("checkpoints");
    for n in 0..3u8 {
        let store = Sled::open(&path).unwrap();
        assert_eq!((keys(&store).len(), store.lost_syncs()), (n as usize, 0));
        store.put(&[n], &vec![n; VALUE_BYTES_MAX]).unwrap();
        store.sync().unwrap();
        assert_eq!(store.get(&[n]).unwrap(), Some(vec![n; VALUE_BYTES_MAX]));
    }
    assert_eq!(fs::metadata(path.join("sled")).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn nothing_is_committed_in_a_folder_that_was_deleted_or_moved_away() {
    let scratch = tempfile::tempdir().unwrap();
    let [path, moved] = ["store", "moved"].map(|name| scratch.path().join(name));
    let store = Reopening::open(&path).unwrap();
    let commit = || store.put(b"a", b"1").and_then(|()| store.sync());
    commit().unwrap();
    fs::rename(&path, &moved).unwrap();
    assert!(matches!(commit(), Err(Error::Gone(_))));
    fs::rename(&moved, &path).unwrap();
    commit().unwrap();
    fs::remove_dir_all(&path).unwrap();
    assert!(matches!(commit(), Err(Error::Gone(_))));
    assert!(!path.exists(), "a new store in its place would hide the loss");
}

/// Returns whether the first page of a file is in the page cache, or `None` if the file system cannot tell.
fn is_cached(path: &Path) -> Option<bool> {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    let (file, mut page) = (File::open(path).unwrap(), [0; 4096]);
    match preadv2(&file, &mut [io::IoSliceMut::new(&mut page)], 0, ReadWriteFlags::NOWAIT) {
        Ok(_) => Some(true),
        Err(Errno::AGAIN) => Some(false),
        Err(_) => None,
    }
}

#[test]
fn a_store_whose_disk_has_failed_is_read_from_the_disk_again() {
    let scratch = tempfile::tempdir().unwrap();
    let store = Sled::open(scratch.path()).unwrap();
    store.put(b"a", b"1").unwrap();
    store.sync().unwrap();
    drop(store);
    let log = scratch.path().join("sled/db");
    fs::read(&log).unwrap();
    if is_cached(&log) != Some(true) {
        return skipped(format!("the file system of {} does not report cached pages", scratch.path().display()));
    }
    // The query makes the kernel start to read the page. On a busy machine, the page can arrive before the answer.
    let dropped = (0..100).any(|_| {
        drop_page_cache(scratch.path()).unwrap();
        is_cached(&log) == Some(false)
    });
    assert!(dropped);
    assert_eq!(Sled::open(scratch.path()).unwrap().get(b"a").unwrap().as_deref(), Some(&b"1"[..]));
}
