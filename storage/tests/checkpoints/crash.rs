//! Simulates a power failure at any point of any operation, on a disk that may lose each unsynced write independently.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_storage::blocks::{Blocks, InMemory};
use ringhold_storage::checkpoints::{Checkpoints, Error, Options};
use ringhold_storage::commit_log::PAGE_KEY_PREFIX;

use crate::failing::Disk;
use crate::model::{Content, DIVISORS, Device, Random, about, keys, read};

/// A device, and the expected state of its checkpoints.
#[derive(Default)]
struct Tracked {
    device: Device,
    /// The newest checkpoint whose commit returned.
    committed: Option<u64>,
    /// The content of each checkpoint that was committed or begun.
    contents: BTreeMap<u64, Content>,
}

impl Tracked {
    /// Writes a full or an incremental checkpoint, and sometimes abandons it before the commit.
    fn checkpoint(&mut self, name: &str, store: &Checkpoints, random: &mut Random) -> Result<(), Error> {
        // Occasionally use states that span several chunks.
        let state_bytes = if random.below(4) == 0 { 60_000 } else { 300 };
        self.device.step(random, 6, state_bytes);
        let epoch = self.device.epoch;
        let base = self.committed.filter(|base| base + 1 == epoch && random.below(8) > 0);
        self.contents.insert(epoch, self.device.content.clone());
        let mut draft = store.begin(name, epoch, base)?;
        self.device.write(&mut draft, base.is_none(), random)?;
        if random.below(6) > 0 {
            draft.commit(about(epoch))?;
            self.committed = Some(epoch);
        }
        Ok(())
    }

    /// Checks that recovery after a power failure finds an intact checkpoint: the last committed one, or a newer one
    /// that was begun.
    fn check(&mut self, name: &str, store: &Checkpoints, seed: u64) {
        let found = store.latest(name).unwrap();
        assert_eq!(found.passed_over, [], "seed {seed}");
        assert_eq!(found.cost(), None);
        let newest = found.checkpoint.map(|manifest| manifest.epoch);
        assert!(newest >= self.committed, "seed {seed}: {newest:?} is older than {:?}", self.committed);
        if let Some(epoch) = newest {
            assert_eq!(read(store, name, epoch).unwrap(), self.contents[&epoch], "seed {seed}");
            // The device continues from the recovered checkpoint.
            self.device.content = self.contents[&epoch].clone();
        }
        self.committed = newest;
        self.device.epoch = self.device.epoch.max(newest.unwrap_or(0));
    }
}

pub fn open(disk: &Arc<InMemory>, calls: usize) -> Result<Checkpoints, Error> {
    Checkpoints::open(Arc::new(Disk::on(disk.clone(), calls)), Options::default())
}

fn work(store: &Checkpoints, tracked: &mut [Tracked; 2], random: &mut Random) -> Result<(), Error> {
    for _ in 0..1 + random.below(25) {
        let n = random.below(2);
        let name = ["cpu0", "cpu1"][n];
        if random.below(5) > 0 {
            tracked[n].checkpoint(name, store, random)?;
            continue;
        }
        // Commits continue during a compaction.
        let mut outcome = Ok(());
        let mut at = random.below(40);
        store.compact(name, &mut |_| {
            if at == 0 && outcome.is_ok() {
                outcome = tracked[n].checkpoint(name, store, random);
                at = random.below(40);
            }
            at = at.saturating_sub(1);
        })?;
        outcome?;
    }
    Ok(())
}

/// Checks that nothing is left of drafts or of removed checkpoints. `others` is the number of keys that belong to no
/// checkpoint.
pub fn assert_no_garbage(disk: &InMemory, store: &Checkpoints, others: u64, seed: u64) {
    let (in_blocks, logged): (Vec<_>, Vec<_>) = store.manifests().into_iter().partition(|found| found.is_in_blocks());
    let (pages, values): (Vec<_>, Vec<_>) = keys(disk).into_iter().partition(|key| key.starts_with(PAGE_KEY_PREFIX));
    let held: u64 = in_blocks.iter().map(|manifest| manifest.chunks() + 1).sum();
    assert_eq!(values.len() as u64, held + others, "seed {seed}");
    assert_eq!(pages.is_empty(), logged.is_empty(), "seed {seed}");
}

#[test]
#[ignore = "slow"]
fn what_was_committed_survives_a_power_failure_at_any_point() {
    let mut crashes = 0;
    for seed in 0..1_500 {
        let random = &mut Random::new(seed);
        let disk = Arc::new(InMemory::with_threshold_divisor(DIVISORS[seed as usize % DIVISORS.len()]));
        let mut tracked = [Tracked::default(), Tracked::default()];
        for _ in 0..6 {
            // Half of the failures come right after successful work.
            let calls = if random.below(2) == 0 { 400 } else { 100_000 };
            let calls = random.below(calls);
            let outcome = open(&disk, calls).and_then(|store| work(&store, &mut tracked, random));
            assert!(matches!(outcome, Ok(()) | Err(Error::Blocks(_) | Error::Damaged(_))), "seed {seed}: {outcome:?}");
            crashes += outcome.is_err() as u32;
            disk.crash(|bound| random.below(bound));
            let store = open(&disk, usize::MAX >> 1).unwrap();
            for (tracked, name) in tracked.iter_mut().zip(["cpu0", "cpu1"]) {
                tracked.check(name, &store, seed);
            }
            for verified in store.verify(&mut |_| ()).unwrap() {
                assert_eq!(verified.damage, None, "seed {seed}");
            }
            for name in store.devices() {
                store.compact(&name, &mut |_| ()).unwrap();
            }
            assert_no_garbage(&disk, &store, 1, seed);
        }
    }
    assert!(crashes > 1_500, "{crashes}");
}

/// A replica may be sent another checkpoint with the same or a lower epoch after a failover.
#[test]
fn a_failed_commit_that_reached_the_disk_does_not_hide_a_later_one() {
    for (failed_base, base) in [(Some(1), None), (None, Some(1))] {
        for (failed_epoch, calls) in [2, 5].into_iter().flat_map(|epoch| (0..12).map(move |calls| (epoch, calls))) {
            let disk = Arc::new(InMemory::default());
            let failing = Arc::new(Disk::on(disk.clone(), usize::MAX));
            let store = Checkpoints::open(failing.clone(), Options::default()).unwrap();
            let commit = |epoch, base, at| store.begin("cpu0", epoch, base)?.commit(about(at));
            commit(1, None, 1).unwrap();
            failing.power(calls);
            if commit(failed_epoch, failed_base, 7).is_ok() {
                continue;
            }
            failing.power(usize::MAX);
            let committed = commit(2, base, 8).unwrap();
            disk.sync().unwrap();
            let found = open(&disk, usize::MAX >> 1).unwrap().latest("cpu0").unwrap();
            let newest = found.checkpoint.map(|manifest| (manifest.epoch, manifest.at_us));
            assert_eq!(
                (newest, found.passed_over),
                (Some((2, committed.at_us)), vec![]),
                "{failed_base:?}, {calls} calls"
            );
        }
    }
}
