//! Tests the store on a real file system: killed processes, truncated files and disk usage.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_storage::blocks::{self, Sled};
use ringhold_storage::checkpoints::{Checkpoints, Error, Options};

use crate::model::{Device, Random, about, read};

fn open(path: &Path) -> Result<Checkpoints, Error> {
    Checkpoints::open(Arc::new(Sled::open(path)?), Options::default())
}

/// Returns the device as it is at an epoch.
fn device_at(epoch: u64, actors: usize, state_bytes: usize) -> Device {
    let (mut device, mut random) = (Device::default(), Random::new(3));
    while device.epoch < epoch {
        device.step(&mut random, actors, state_bytes);
    }
    device
}

/// Commits the device's next epoch, usually as an increment.
fn commit(store: &Checkpoints, device: &mut Device, random: &mut Random, actors: usize, state_bytes: usize) {
    device.step(random, actors, state_bytes);
    let base = (device.epoch % 50 > 1).then(|| device.epoch - 1);
    let mut draft = store.begin("cpu0", device.epoch, base).unwrap();
    device.write(&mut draft, base.is_none(), &mut Random::new(1)).unwrap();
    draft.commit(about(device.epoch)).unwrap();
}

fn files(path: &Path) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    for entry in fs::read_dir(path).unwrap() {
        let entry = entry.unwrap();
        names.push(entry.path().display().to_string());
        if entry.path().is_dir() {
            names.extend(files(&entry.path()));
        }
    }
    names.sort();
    names
}

#[test]
fn restarts_of_an_idle_device_do_not_pile_up_log_files() {
    let scratch = tempfile::tempdir().unwrap();
    let (mut device, random) = (Device::default(), &mut Random::new(3));
    for _ in 0..30 {
        let store = open(scratch.path()).unwrap();
        commit(&store, &mut device, random, 1, 8);
        if store.is_due("cpu0") {
            store.compact("cpu0", &mut |_| ()).unwrap();
            assert!(!store.is_due("cpu0"));
        }
    }
    let left = files(&scratch.path().join("log"));
    assert!(left.len() <= 8, "{left:?}");
    assert_eq!(read(&open(scratch.path()).unwrap(), "cpu0", device.epoch).unwrap(), device.content);
}

#[test]
#[ignore = "slow"]
fn ten_thousand_checkpoints_stay_within_bounds_on_disk() {
    let scratch = tempfile::tempdir().unwrap();
    let store = open(scratch.path()).unwrap();
    let (mut device, random) = (Device::default(), &mut Random::new(3));
    let made = files(&scratch.path().join("sled"));
    let (mut largest, mut compactions) = (0, 0);
    for n in 0..10_000 {
        // Two chains in three are left to compaction.
        device.step(random, 40, 900);
        let base = (n % 3_000 > 0).then(|| device.epoch - 1);
        let mut draft = store.begin("cpu0", device.epoch, base).unwrap();
        device.write(&mut draft, base.is_none(), random).unwrap();
        draft.commit(about(device.epoch)).unwrap();
        if n % 20 == 0 && store.is_due("cpu0") {
            compactions += store.compact("cpu0", &mut |_| ()).unwrap().is_some() as u32;
        }
        if n % 200 == 0 {
            largest = largest.max(store.bytes_on_disk());
        }
    }
    let kept = store.manifests();
    let bytes: u64 = kept.iter().map(|manifest| manifest.bytes()).sum();
    println!("at most {largest} bytes on disk, {compactions} compactions, {} checkpoints of {bytes} bytes", kept.len());
    assert!(largest < 64 << 20, "{largest}");
    assert!(compactions > 10 && kept.len() < 2_000, "{compactions} {}", kept.len());
    // A file that is not explicitly fsynced could be lost, so sled must not have created any file or blob since it was
    // opened.
    assert_eq!(files(&scratch.path().join("sled")), made);
    assert_eq!(read(&store, "cpu0", device.epoch).unwrap(), device.content);
}

fn commit_until_killed(path: &Path) -> ! {
    let store = open(path).unwrap();
    let from = store.latest("cpu0").unwrap().newest.unwrap_or(0);
    let (mut device, mut random) = (Device::default(), Random::new(3));
    while device.epoch < from {
        device.step(&mut random, 20, 30_000);
    }
    let compactor = store.clone();
    std::thread::spawn(move || {
        loop {
            compactor.compact("cpu0", &mut |_| ()).unwrap();
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    loop {
        commit(&store, &mut device, &mut random, 20, 30_000);
        println!("\ncommitted {}", device.epoch);
    }
}

#[test]
fn a_killed_process_loses_nothing_that_was_committed() {
    // The killed process runs this test too.
    if let Some(path) = std::env::var_os("RINGHOLD_TEST_COMMIT") {
        commit_until_killed(Path::new(&path));
    }
    let scratch = tempfile::tempdir().unwrap();
    let random = &mut Random::new(std::process::id().into());
    for _ in 0..8 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture", "disk::a_killed_process_loses_nothing_that_was_committed"])
            .env("RINGHOLD_TEST_COMMIT", scratch.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut committed = || lines.find_map(|line| line.strip_prefix("committed ")?.parse::<u64>().ok());
        let first = committed().unwrap();
        let until = first + random.below(60) as u64;
        while committed().unwrap() < until {}
        let late = Duration::from_micros(random.below(20_000) as u64);
        std::thread::sleep(late);
        child.kill().unwrap();
        child.wait().unwrap();
        let last = std::iter::from_fn(committed).last().unwrap_or(until);

        let store = open(scratch.path()).unwrap();
        let found = store.latest("cpu0").unwrap();
        assert_eq!(found.cost(), None);
        let epoch = found.checkpoint.unwrap().epoch;
        assert!(epoch >= last, "{last} was committed, and {epoch} is the newest");
        assert_eq!(read(&store, "cpu0", epoch).unwrap(), device_at(epoch, 20, 30_000).content);
        assert!(store.verify(&mut |_| ()).unwrap().iter().all(|verified| verified.damage.is_none()));
    }
}

#[test]
fn a_file_cut_short_or_damaged_is_told_and_never_taken_for_whole() {
    let scratch = tempfile::tempdir().unwrap();
    let whole = scratch.path().join("whole");
    {
        // Open the store twice, so that sled also writes its own snapshot file.
        let (mut device, mut random) = (Device::default(), Random::new(3));
        for _ in 0..2 {
            let store = open(&whole).unwrap();
            for _ in 0..30 {
                commit(&store, &mut device, &mut random, 8, 60_000);
            }
        }
    }
    // The snapshots, and the last file of the commit log.
    let newest_log = PathBuf::from(files(&whole.join("log")).pop().unwrap());
    let victims = [Path::new("sled/db"), newest_log.strip_prefix(&whole).unwrap()];
    let random = &mut Random::new(7);
    let (mut refused, mut recovered) = (0, 0);
    for (victim, n) in victims.into_iter().flat_map(|victim| (0..30).map(move |n| (victim, n))) {
        let copy = scratch.path().join("copy");
        let _ = fs::remove_dir_all(&copy);
        for directory in ["sled/blobs", "log"] {
            fs::create_dir_all(copy.join(directory)).unwrap();
        }
        for name in files(&whole).iter().filter(|name| !Path::new(name).is_dir()) {
            fs::copy(name, copy.join(Path::new(name).strip_prefix(&whole).unwrap())).unwrap();
        }
        let mut bytes = fs::read(copy.join(victim)).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
        match n % 2 {
            0 => bytes.truncate((used / 15) * (n / 2)),
            _ => bytes[random.below(used)] ^= 0x10,
        }
        fs::write(copy.join(victim), bytes).unwrap();
        let store = match open(&copy) {
            Ok(store) => store,
            Err(error) => {
                let text = error.to_string();
                assert!(text.contains("is damaged") && text.contains(&copy.display().to_string()), "{text}");
                refused += 1;
                continue;
            }
        };
        let found = store.latest("cpu0").unwrap();
        let epoch = found.checkpoint.as_ref().map_or(0, |manifest| manifest.epoch);
        // The remaining data is correct, and any loss is reported.
        if epoch > 0 {
            assert_eq!(read(&store, "cpu0", epoch).unwrap(), device_at(epoch, 8, 60_000).content);
        }
        assert_eq!(found.cost().is_some(), epoch < 60, "{epoch}: {:?}", found.cost());
        recovered += (1..60).contains(&epoch) as u32;
    }
    println!("{refused} refused, {recovered} recovered from an older checkpoint");
    assert!(refused > 0 && recovered > 0);
}

#[test]
fn a_folder_that_another_has_open_is_refused() {
    let scratch = tempfile::tempdir().unwrap();
    let _held = Sled::open(scratch.path()).unwrap();
    let begun = Instant::now();
    assert!(matches!(Sled::open(scratch.path()), Err(blocks::Error::InUse(_))));
    assert!(begun.elapsed() > Duration::from_secs(1), "one that is closing is waited for");
}
