//! Tests that damage is found and repaired while the store is in use.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringhold_storage::blocks::{Blocks, InMemory, Reopening};
use ringhold_storage::checkpoints::{Checkpoints, Options};
use ringhold_storage::commit_log::{PAGE_KEY_PREFIX, witnessed};
use ringhold_storage::scrub::Findings;

use crate::model::{Device, Random, about, keys, read};

/// A device that commits to a store.
struct Writer {
    store: Checkpoints,
    device: Device,
    random: Random,
}

impl Writer {
    fn new(store: Checkpoints) -> Writer {
        Writer { store, device: Device::default(), random: Random::new(7) }
    }

    fn commit(&mut self, is_full: bool, actors: usize, state_bytes: usize) {
        let base = (!is_full).then_some(self.device.epoch);
        // A step changes few actors.
        for _ in 0..if is_full { actors } else { 1 } {
            self.device.step(&mut self.random, actors, state_bytes);
        }
        let mut draft = self.store.begin("cpu0", self.device.epoch, base).unwrap();
        self.device.write(&mut draft, is_full, &mut self.random).unwrap();
        draft.commit(about(self.device.epoch)).unwrap();
    }

    fn commit_chain(&mut self, checkpoints: usize) {
        (0..checkpoints).for_each(|number| self.commit(number == 0, 20, 100));
    }

    /// Restarts the store, and returns whether it still contains everything that was committed.
    fn survives_restart(self, path: &Path) -> bool {
        drop(self.store);
        let Ok(blocks) = Reopening::open_from_disk(path) else { return false };
        let Ok(store) = Checkpoints::open(Arc::new(blocks), Options::default()) else { return false };
        store.lost_syncs() == 0 && read(&store, "cpu0", self.device.epoch).is_ok_and(|read| read == self.device.content)
    }
}

fn open(path: &Path) -> Checkpoints {
    Checkpoints::open(Arc::new(Reopening::open_from_disk(path).unwrap()), Options::default()).unwrap()
}

fn scratch() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("checkpoints");
    (directory, path)
}

fn file_damage(store: &Checkpoints) -> Option<String> {
    let files = store.files();
    (0..).map_while(|part| files.check(part).unwrap()).find_map(|checked| checked.damage)
}

fn findings(store: &Checkpoints) -> Findings {
    let mut check = store.check_chain("cpu0");
    while !check.is_done() {
        assert!(check.step().unwrap() < 2 << 20);
    }
    check.finish().unwrap()
}

/// Returns the length of a file without the zeros at its end.
fn used(file: &Path) -> u64 {
    fs::read(file).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1
}

fn overwrite(file: &Path, at: u64, change: impl FnOnce(u8) -> Vec<u8>) {
    let (file, mut byte) = (OpenOptions::new().read(true).write(true).open(file).unwrap(), [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&change(byte[0]), at).unwrap();
    file.sync_all().unwrap();
}

fn flip(file: &Path, at: u64) {
    overwrite(file, at, |byte| vec![byte ^ 4]);
}

fn log_files(path: &Path) -> Vec<PathBuf> {
    fs::read_dir(path.join("log")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn a_reader_reports_damage_and_no_older_checkpoint_is_pinned_in_its_place() {
    let (_directory, path) = scratch();
    let mut writer = Writer::new(open(&path));
    writer.commit_chain(10);
    let (store, (report, reported)) = (writer.store.clone(), std::sync::mpsc::channel());
    store.on_damage(move |damage| report.send(damage.epoch).unwrap());
    let chain = store.chain_of("cpu0", writer.device.epoch).unwrap();
    assert!(chain.verify(u64::MAX).is_ok() && !store.needs_full("cpu0"));

    let log = &log_files(&path)[0];
    flip(log, used(log) - 8);
    assert!(chain.verify(0).is_ok() && chain.verify(u64::MAX).is_err() && store.needs_full("cpu0"));
    assert_eq!(reported.try_recv(), Ok(writer.device.epoch));
    assert!(store.compact("cpu0", &mut |_| ()).is_err() && store.pin("cpu0").is_err());

    writer.commit(true, 20, 100);
    assert!(chain.verify(u64::MAX).is_err() && !store.needs_full("cpu0"), "the damaged chain was replaced");
    assert_eq!(store.pin("cpu0").unwrap().mark().unwrap().epoch, writer.device.epoch);
}

#[test]
fn a_pinned_chain_stays_readable_and_keeps_no_later_log_file() {
    let disk = Arc::new(InMemory::default());
    let mut writer = Writer::new(Checkpoints::open(disk.clone(), Options::default()).unwrap());
    writer.commit_chain(3);
    let pinned = writer.store.chain_of("cpu0", writer.device.epoch).unwrap();
    let mut pages_after = |chains: usize| {
        (0..chains).for_each(|_| writer.commit_chain(50));
        keys(&disk).iter().filter(|key| key.starts_with(PAGE_KEY_PREFIX)).count()
    };
    let (early, late) = (pages_after(4), pages_after(40));
    assert!(late < 2 * early, "{early} pages grew to {late}");
    pinned.verify(u64::MAX).unwrap();
    let restarted = Checkpoints::open(disk, Options { kept: 100 }).unwrap();
    assert!(restarted.verify(&mut |_| ()).unwrap().iter().all(|found| found.damage.is_none()));
    assert_eq!(read(&restarted, "cpu0", writer.device.epoch).unwrap(), writer.device.content);
}

/// Shows why scrubbing must read and replace the file itself.
#[test]
fn sled_hides_a_flipped_bit_and_then_loses_even_a_later_full_checkpoint() {
    let (_directory, path) = scratch();
    let mut writer = Writer::new(open(&path));
    writer.commit_chain(10);
    let log = path.join("sled/db");
    flip(&log, used(&log) / 2);
    assert!(writer.store.verify(&mut |_| ()).unwrap().iter().all(|checkpoint| checkpoint.damage.is_none()));
    writer.commit(true, 20, 100);
    assert!(!writer.survives_restart(&path));
}

#[test]
fn damage_anywhere_in_the_files_is_found_and_repaired_from_the_cache() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 8] = [
        ("the header of a segment", |log| flip(log, 9)),
        ("the first record", |log| flip(log, 21)),
        ("the middle", |log| flip(log, used(log) / 2)),
        ("the last record", |log| flip(log, used(log) - 1)),
        ("a block of zeros", |log| overwrite(log, 0, |_| vec![0; 4_096])),
        ("truncated", |log| OpenOptions::new().write(true).open(log).unwrap().set_len(1_000).unwrap()),
        ("emptied", |log| fs::write(log, b"").unwrap()),
        ("the configuration", |log| flip(&log.with_file_name("conf"), 3)),
    ];
    for (what, damage) in damages {
        let (_directory, path) = scratch();
        let mut writer = Writer::new(open(&path));
        writer.commit_chain(10);
        assert_eq!(file_damage(&writer.store), None, "{what}");
        damage(&path.join("sled/db"));
        assert!(file_damage(&writer.store).is_some(), "{what}");
        assert!(!writer.store.files().rewrite(&mut |_| ()).unwrap(), "{what}: no value is lost");
        assert_eq!((file_damage(&writer.store), findings(&writer.store).damage()), (None, None), "{what}");
        assert!(!path.join("rewrite").exists(), "{what}");
        writer.commit(false, 20, 100);
        assert!(writer.survives_restart(&path), "{what}");
    }
}

#[test]
fn damage_to_the_commit_log_is_found_and_replaced_by_a_full_checkpoint() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 5] = [
        ("the first record", |log| flip(log, 21)),
        ("the middle", |log| flip(log, used(log) / 2)),
        ("the last record", |log| flip(log, used(log) - 1)),
        ("truncated", |log| OpenOptions::new().write(true).open(log).unwrap().set_len(1_000).unwrap()),
        ("deleted", |log| fs::remove_file(log).unwrap()),
    ];
    for (what, damage) in damages {
        let (_directory, path) = scratch();
        let mut writer = Writer::new(open(&path));
        writer.commit_chain(10);
        damage(&fs::read_dir(path.join("log")).unwrap().next().unwrap().unwrap().path());
        let found = findings(&writer.store);
        assert!(found.damage().is_some_and(|damage| damage.contains("commit log")), "{what}: {found:?}");
        assert!(!writer.store.repair(&found).unwrap(), "{what}: the newest checkpoint is damaged");
        writer.commit(true, 20, 100);
        assert!(writer.store.repair(&findings(&writer.store)).unwrap(), "{what}");
        assert_eq!(findings(&writer.store).damage(), None, "{what}");
        writer.commit(false, 20, 100);
        assert!(writer.survives_restart(&path), "{what}");
    }
}

#[test]
fn values_that_no_cache_has_are_reported_as_lost_and_replaced_by_a_full_checkpoint() {
    let (_directory, path) = scratch();
    let mut writer = Writer::new(open(&path));
    writer.commit_chain(60);
    let mut other = writer.store.begin("cpu1", 1, None).unwrap();
    writer.device.write(&mut other, true, &mut writer.random).unwrap();
    other.commit(about(1)).unwrap();
    let (Writer { store, device, random }, log) = (writer, path.join("sled/db"));
    drop(store);
    let mut writer = Writer { store: open(&path), device, random };
    // Opening reads the first chunk of each checkpoint, so only a large checkpoint stays out of the cache.
    writer.commit(true, 2_000, 2_000);
    let Writer { store, device, random } = writer;
    drop(store);
    let mut writer = Writer { store: open(&path), device, random };
    let end = used(&log);
    (4..7).for_each(|tenth| overwrite(&log, end * tenth / 10, |_| vec![0x55; 400 << 10]));

    assert!(file_damage(&writer.store).is_some());
    assert!(writer.store.files().rewrite(&mut |_| ()).unwrap(), "values are lost");
    assert_eq!(file_damage(&writer.store), None);
    assert!(read(&writer.store, "cpu1", 1).is_ok(), "other values are kept");
    let found = findings(&writer.store);
    assert!(found.damage().is_some_and(|damage| damage.contains("is missing")), "{found:?}");
    assert!(!writer.store.repair(&found).unwrap(), "the newest checkpoint is damaged");
    assert_eq!(writer.store.newest("cpu0").unwrap().epoch, writer.device.epoch, "it is kept until it is replaced");
    writer.commit(true, 20, 100);
    assert!(writer.store.repair(&findings(&writer.store)).unwrap());
    assert_eq!(findings(&writer.store).damage(), None);
    assert!(writer.survives_restart(&path));
}

#[test]
fn commits_during_checks_and_rewrites_are_neither_reported_as_damage_nor_lost() {
    let (_directory, path) = scratch();
    let mut writer = Writer::new(open(&path));
    // Each start frees and erases segments, and continues in the middle of one.
    for start in 0..3 {
        let (store, is_done) = (writer.store.clone(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| {
                for number in 0.. {
                    writer.commit(number % 8 == 0, 100, 2_000);
                    if number >= 24 && is_done.load(SeqCst) {
                        break;
                    }
                }
            });
            let checking = scope.spawn(|| {
                for round in 0..6 {
                    assert_eq!((file_damage(&store), findings(&store).damage()), (None, None), "start {start}");
                    if (start, round) == (2, 3) {
                        assert!(!store.files().rewrite(&mut |_| ()).unwrap());
                    }
                }
            });
            let checked = checking.join();
            is_done.store(true, SeqCst);
            writing.join().unwrap();
            checked.unwrap();
        });
        assert_eq!((file_damage(&store), findings(&store).damage()), (None, None));
        let Writer { store: own, device, random } = writer;
        drop((store, own));
        writer = Writer { store: open(&path), device, random };
    }
    assert!(writer.survives_restart(&path));
}

#[test]
fn every_damaged_or_missing_value_is_found_and_repaired() {
    for case in 0.. {
        let disk = Arc::new(InMemory::default());
        let mut writer = Writer::new(Checkpoints::open(disk.clone(), Options::default()).unwrap());
        writer.commit_chain(2);
        writer.commit_chain(2);
        // The witness of a log is rewritten by each commit, and is not checked.
        let is_checked = |key: &Vec<u8>| witnessed(key, &disk.get(key).unwrap().unwrap()).is_none();
        let Some(key) = keys(&disk).into_iter().filter(is_checked).nth(case / 2) else {
            assert!(case > 20, "{case}");
            return;
        };
        if case % 2 == 0 {
            let mut value = disk.get(&key).unwrap().unwrap();
            value[5] ^= 1;
            disk.put(&key, &value).unwrap();
        } else {
            disk.remove(&key).unwrap();
        }
        let found = findings(&writer.store);
        assert!(found.damage().is_some(), "{key:?}");
        if !writer.store.repair(&found).unwrap() {
            writer.commit(true, 20, 100);
            assert!(writer.store.repair(&findings(&writer.store)).unwrap());
        }
        assert_eq!(findings(&writer.store).damage(), None, "{key:?}");
        let restarted = Checkpoints::open(disk, Options::default()).unwrap();
        assert_eq!(read(&restarted, "cpu0", writer.device.epoch).unwrap(), writer.device.content);
    }
}
