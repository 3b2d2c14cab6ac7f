//! A simulated disk for checkpoints and logs, which loses data in power failures, and the executor for its jobs.
//!
//! Until a sync, each write is lost or kept independently, and the value of a new key may be torn. The power can fail
//! at any write in the middle of a checkpoint. The disk can also be temporarily full, hang, or lose synced data
//! ([`Fault`]).

mod damage;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use ringhold_storage::blocks::{Blocks, Error};
use ringhold_storage::commit_log::{PAGE_KEY_PREFIX, witnessed};
use ringhold_wire::network::BoxFuture;
use tokio::sync::Notify;
use tokio::time::sleep;

pub use self::damage::{Fault, Image};
use crate::random::{Random, Stream};
use crate::trace::Trace;

/// A disk, which survives its machine's power failures. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<DiskState>>,
    /// Notified when the power fails at a write.
    failed: Arc<Notify>,
    /// Notified when the disk's jobs may resume.
    goes_on: Arc<Notify>,
}

/// How a disk behaves.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The disk is full at these times.
    pub full: Vec<Range<Duration>>,
    /// The longest time that a job takes.
    pub job_max: Duration,
    /// A planted fault: manifests are synced, and the chunks before them are not.
    pub manifests_first: bool,
    /// A planted fault: keys with this prefix are never synced, whatever a sync reports.
    pub forgets: Option<&'static [u8]>,
    /// A planted fault: a power failure rolls the disk back by some syncs, as if a backup had replaced it.
    pub goes_back: bool,
}

struct DiskState {
    plan: Plan,
    threshold_divisor: usize,
    random: Random,
    trace: Trace,
    synced: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The writes to each key since its last sync, oldest first. `None` is a removal.
    unsynced: BTreeMap<Vec<u8>, Vec<Option<Vec<u8>>>>,
    /// The contents that `Plan::goes_back` rolls back to.
    before: BTreeMap<Vec<u8>, Vec<u8>>,
    /// How often the disk was powered on. Handles from before the last power-on are invalid.
    life: u64,
    powered: bool,
    /// The disk runs no jobs, because its machine is paused.
    held: bool,
    /// The disk runs no jobs, while the rest of its machine works.
    hung: bool,
    /// A job that reads a key which contains this text takes this much longer.
    slow_read: Option<(String, Duration)>,
    /// How much longer the job in progress takes.
    job_longer: Duration,
    /// The syncs that each directory has lost to a truncation, until the directory is synced again.
    lost_syncs: BTreeMap<Vec<u8>, u64>,
    /// The power fails after this many more writes.
    fails_after: Option<u64>,
    off: Box<dyn Fn() + Send>,
    /// The epochs of each device whose manifest was synced, or whose record in the log was witnessed.
    epochs: BTreeMap<Vec<u8>, BTreeSet<u64>>,
    /// Epochs that did not increase.
    violations: Vec<String>,
    figures: Figures,
}

/// The disk's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    pub syncs: u64,
    /// Writes that a power failure lost. `torn` counts the writes that it left incomplete.
    pub lost: u64,
    pub torn: u64,
    pub full: u64,
}

impl SimDisk {
    /// Creates an empty disk without power. `off` is called at the moment of each power failure.
    pub fn new(seed: u64, plan: Plan, trace: Trace, off: Box<dyn Fn() + Send>) -> SimDisk {
        let inner = DiskState {
            plan,
            // On a third of the disks, ten actors are enough for a checkpoint with runs.
            threshold_divisor: if seed.is_multiple_of(3) { 2_048 } else { 1 },
            random: Random::new(seed, Stream::Disk, 0),
            trace,
            synced: BTreeMap::new(),
            unsynced: BTreeMap::new(),
            before: BTreeMap::new(),
            life: 0,
            powered: false,
            held: false,
            hung: false,
            slow_read: None,
            job_longer: Duration::ZERO,
            lost_syncs: BTreeMap::new(),
            fails_after: None,
            off,
            epochs: BTreeMap::new(),
            violations: Vec::new(),
            figures: Figures::default(),
        };
        SimDisk { inner: Arc::new(Mutex::new(inner)), failed: Arc::default(), goes_on: Arc::default() }
    }

    /// Powers the disk on. `fails_after` is the write, counted from now, at which the power fails.
    pub fn power_on(&self, fails_after: Option<u64>) -> Handle {
        let mut inner = self.inner.lock();
        inner.life += 1;
        (inner.powered, inner.fails_after) = (true, fails_after);
        if inner.plan.goes_back {
            inner.before = inner.synced.clone();
        }
        Handle { disk: self.clone(), life: inner.life }
    }

    /// Makes the power fail at this write, counted from now.
    pub fn fail_at_write(&self, writes: u64) {
        self.inner.lock().fails_after = Some(writes);
    }

    /// Suspends or resumes the disk's jobs.
    pub fn hold(&self, hold: bool) {
        self.inner.lock().held = hold;
        self.goes_on.notify_waiters();
    }

    /// Starts or ends a hang of the disk. A hang outlasts power failures.
    pub fn hang(&self, hung: bool) {
        self.inner.lock().hung = hung;
        self.goes_on.notify_waiters();
    }

    /// Makes each job that reads the checkpoints with this name take longer, as if they were large. `None` ends that.
    pub fn read_slowly(&self, name_and_delay: Option<(String, Duration)>) {
        self.inner.lock().slow_read = name_and_delay;
    }

    fn runs_jobs(&self) -> bool {
        let inner = self.inner.lock();
        !inner.held && !inner.hung
    }

    async fn goes_on(&self) {
        loop {
            let goes_on = self.goes_on.notified();
            if self.runs_jobs() {
                return;
            }
            goes_on.await;
        }
    }

    /// Cuts the power.
    pub fn power_off(&self) {
        let mut inner = self.inner.lock();
        if inner.powered {
            inner.fail();
        }
    }

    pub fn has_power(&self) -> bool {
        self.inner.lock().powered
    }

    /// Resolves once the disk has lost power.
    pub async fn failure(&self) {
        while self.has_power() {
            self.failed.notified().await;
        }
    }

    /// Draws a number up to and including `most` from the disk's random stream.
    pub fn draw(&self, most: u64) -> u64 {
        self.inner.lock().random.below(most + 1)
    }

    /// Returns the newest epoch of a device that the disk has reported as durable.
    pub fn epoch(&self, device: &str) -> u64 {
        self.inner.lock().epochs.get(device.as_bytes()).and_then(BTreeSet::last).copied().unwrap_or(0)
    }

    pub fn violations(&self) -> Vec<String> {
        self.inner.lock().violations.clone()
    }

    pub fn figures(&self) -> Figures {
        self.inner.lock().figures
    }
}

/// Access to the disk during one start of a machine.
#[derive(Clone)]
pub struct Handle {
    disk: SimDisk,
    life: u64,
}

impl DiskState {
    /// Applies a power failure: each key keeps its synced value or any one of the later writes.
    fn fail(&mut self) {
        self.powered = false;
        let mut kept = 0;
        for (key, mut writes) in std::mem::take(&mut self.unsynced) {
            let picked = self.random.below(writes.len() as u64 + 1) as usize;
            let Some(written) = picked.checked_sub(1).map(|picked| writes.swap_remove(picked)) else {
                self.figures.lost += 1;
                continue;
            };
            kept += 1;
            match written {
                None => {
                    self.synced.remove(&key);
                }
                Some(mut value) => {
                    // A value is replaced atomically, but a new one may be torn. The format marker is written before
                    // anything else, and is too small to be torn.
                    if !self.synced.contains_key(&key) && value.len() > 8 && self.random.per_mille(200) {
                        value.truncate(self.random.below(value.len() as u64) as usize);
                        self.figures.torn += 1;
                    }
                    self.synced.insert(key, value);
                }
            }
        }
        if self.plan.goes_back {
            self.synced = std::mem::take(&mut self.before);
        }
        self.trace.event(format_args!("power fails; the disk keeps {kept} unsynced writes"));
        (self.off)();
    }

    /// Records that a checkpoint was reported as durable. Only a snapshot may repeat an epoch, as the result of a
    /// compaction.
    fn note_durable(&mut self, device: &[u8], epoch: u64, is_snapshot: bool) {
        let epochs = self.epochs.entry(device.to_vec()).or_default();
        let newest = epochs.last().copied().unwrap_or(0);
        if epoch <= newest && !(is_snapshot && epochs.contains(&epoch)) {
            self.violations.push(format!("checkpoint {epoch} was made after {newest}"));
        }
        epochs.insert(epoch);
    }

    fn last(&self, key: &[u8]) -> Option<&Vec<u8>> {
        match self.unsynced.get(key).and_then(|writes| writes.last()) {
            Some(written) => written.as_ref(),
            None => self.synced.get(key),
        }
    }

    /// Makes a directory's writes durable: the keys with `prefix`, or without one, all keys except commit log pages.
    fn sync(&mut self, folder: &[u8], prefix: Option<&[u8]>) {
        self.figures.syncs += 1;
        if prefix.is_none() {
            self.lost_syncs.remove(folder);
        }
        if self.plan.goes_back && self.figures.syncs.is_multiple_of(20) {
            self.before = self.synced.clone();
        }
        let is_synced = |key: &[u8]| prefix.map_or(!key.starts_with(PAGE_KEY_PREFIX), |prefix| key.starts_with(prefix));
        let mut all: BTreeMap<_, _> =
            self.unsynced.extract_if(.., |key, _| key.strip_prefix(folder).is_some_and(is_synced)).collect();
        if self.plan.manifests_first && prefix.is_none() {
            let later = |key: &Vec<u8>| !key.starts_with(b"m") && !key.starts_with(b"f");
            self.unsynced.extend(all.extract_if(.., |key, _| later(key)));
        }
        if let Some(forgotten) = self.plan.forgets {
            self.unsynced.extend(all.extract_if(.., |key, _| key.starts_with(forgotten)));
        }
        for (key, mut writes) in all {
            match writes.pop().expect("a key is there for a write") {
                None => {
                    self.synced.remove(&key);
                }
                Some(value) => {
                    if let Some((device, epoch)) = manifest_of(&key) {
                        self.note_durable(device, epoch, true);
                    }
                    self.synced.insert(key, value);
                }
            }
        }
    }
}

/// Returns the device and the epoch in a manifest's key.
fn manifest_of(key: &[u8]) -> Option<(&[u8], u64)> {
    let (name, epoch) = key.strip_prefix(b"m")?.split_last_chunk()?;
    Some((name.strip_suffix(b"\0")?, u64::from_be_bytes(*epoch)))
}

fn path() -> PathBuf {
    PathBuf::from("the simulated disk")
}

impl Handle {
    /// Returns whether the power has stayed on since this handle was created.
    pub fn has_power(&self) -> bool {
        let inner = self.disk.inner.lock();
        inner.powered && inner.life == self.life
    }

    fn with<T>(&self, doing: &'static str, f: impl FnOnce(&mut DiskState) -> T) -> Result<T, Error> {
        let mut inner = self.disk.inner.lock();
        if !inner.powered || inner.life != self.life {
            return Err(Error::Io { doing, path: path(), source: io::Error::other("it has no power") });
        }
        Ok(f(&mut inner))
    }

    /// Like [`Handle::with`], for an operation at which the power may fail.
    fn write(&self, doing: &'static str, f: impl FnOnce(&mut DiskState) -> Result<(), Error>) -> Result<(), Error> {
        let failed = self.with(doing, |inner| {
            if let Some(left) = &mut inner.fails_after {
                *left = left.saturating_sub(1);
            }
            let fails = inner.fails_after == Some(0);
            // If the power fails during a sync, nothing is guaranteed to be synced.
            if !fails || doing != "sync" {
                f(inner)?;
            }
            if fails {
                inner.fail();
            }
            Ok(fails)
        })??;
        if failed {
            self.disk.failed.notify_one();
            return Err(Error::Io { doing, path: path(), source: io::Error::other("its power fails") });
        }
        Ok(())
    }
}

impl Handle {
    fn sync_folder(&self, folder: &[u8], prefix: Option<&[u8]>) -> Result<(), Error> {
        self.write("sync", |inner| {
            inner.sync(folder, prefix);
            Ok(())
        })
    }
}

/// A directory on a disk. Each directory is synced separately.
pub struct Folder {
    disk: Handle,
    prefix: &'static str,
    lost_syncs: u64,
}

impl Folder {
    /// Opens the directory whose keys begin with `prefix`. No other directory's keys may begin with it.
    pub fn open(disk: Handle, prefix: &'static str) -> Folder {
        let lost_syncs = disk.disk.inner.lock().lost_syncs.get(prefix.as_bytes()).copied().unwrap_or(0);
        Folder { disk, prefix, lost_syncs }
    }

    fn key(&self, key: &[u8]) -> Vec<u8> {
        [self.prefix.as_bytes(), key].concat()
    }
}

impl Blocks for Folder {
    fn threshold_divisor(&self) -> usize {
        self.disk.threshold_divisor()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.disk.get(&self.key(key))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.disk.put(&self.key(key), value)
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.disk.remove(&self.key(key))
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let found = self.disk.first_from(&self.key(key))?;
        Ok(found.and_then(|found| Some(found.strip_prefix(&*self.key(b""))?.to_vec())))
    }

    fn sync(&self) -> Result<(), Error> {
        self.disk.sync_folder(self.prefix.as_bytes(), None)
    }

    fn sync_prefix(&self, prefix: &[u8]) -> Result<(), Error> {
        self.disk.sync_folder(self.prefix.as_bytes(), Some(prefix))
    }

    fn bytes_on_disk(&self) -> u64 {
        self.disk.bytes_on_disk()
    }

    fn lost_syncs(&self) -> u64 {
        self.lost_syncs
    }
}

impl Blocks for Handle {
    fn threshold_divisor(&self) -> usize {
        self.disk.inner.lock().threshold_divisor
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.with("read", |inner| {
            if let Some((name, delay)) = &inner.slow_read
                && key.windows(name.len()).any(|part| part == name.as_bytes())
            {
                inner.job_longer = *delay;
            }
            inner.last(key).cloned()
        })
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.write("write to", |inner| {
            let now = inner.trace.elapsed();
            if inner.plan.full.iter().any(|full| full.contains(&now)) {
                inner.figures.full += 1;
                return Err(Error::DiskFull(path()));
            }
            if let Some((device, epoch @ 1..)) = witnessed(key, value) {
                inner.note_durable(device.as_bytes(), epoch, false);
            }
            inner.unsynced.entry(key.to_vec()).or_default().push(Some(value.to_vec()));
            Ok(())
        })
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.write("write to", |inner| {
            inner.unsynced.entry(key.to_vec()).or_default().push(None);
            Ok(())
        })
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.with("read", |inner| {
            let there = |key: &&Vec<u8>| inner.last(key).is_some();
            let synced = inner.synced.range(key.to_vec()..).map(|(key, _)| key).find(there);
            let unsynced = inner.unsynced.range(key.to_vec()..).map(|(key, _)| key).find(there);
            synced.into_iter().chain(unsynced).min().cloned()
        })
    }

    fn sync(&self) -> Result<(), Error> {
        self.sync_folder(b"", None)
    }

    fn sync_prefix(&self, prefix: &[u8]) -> Result<(), Error> {
        self.sync_folder(b"", Some(prefix))
    }

    fn bytes_on_disk(&self) -> u64 {
        self.disk.inner.lock().synced.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() as u64
    }
}

/// A job runs uninterrupted after a delay, and only while the disk has power.
impl Jobs for Handle {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let handle = self.clone();
        Box::pin(async move {
            let wait_us = {
                let mut inner = handle.disk.inner.lock();
                let most = inner.plan.job_max.as_micros() as u64;
                inner.random.below(most + 1)
            };
            sleep(Duration::from_micros(wait_us)).await;
            handle.disk.goes_on().await;
            if !handle.has_power() {
                return std::future::pending().await;
            }
            handle.disk.inner.lock().job_longer = Duration::ZERO;
            job();
            let longer = handle.disk.inner.lock().job_longer;
            if !longer.is_zero() {
                sleep(longer).await;
            }
        })
    }

    // No simulated time passes within a job.
    fn rest(&self, _: Duration) {}
}
