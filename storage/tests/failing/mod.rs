//! A disk whose power can fail at any call. It loses each unsynced write independently, and tears new values.

// Each test program uses only some of its faults.
#![allow(dead_code)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use ringhold_storage::blocks::{Blocks, Error, InMemory};

/// A seeded random number generator.
pub struct Random(ChaCha8Rng);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(ChaCha8Rng::seed_from_u64(seed))
    }

    /// Overwrites bytes with some that cannot be compressed.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill_bytes(bytes);
    }

    pub fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % bound as u64) as usize
    }
}

#[derive(Clone, Default)]
pub struct Disk {
    memory: Arc<InMemory>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
struct Faults {
    /// The number of calls until the power fails.
    left: usize,
    /// A deliberate bug: a sync does nothing.
    forgetful: bool,
    fails_to_sync: bool,
    /// The keys that were written since the last sync, and whether each is new.
    unsynced: BTreeMap<Vec<u8>, bool>,
}

impl Disk {
    /// Creates a disk whose power fails after this many calls.
    pub fn on(memory: Arc<InMemory>, calls: usize) -> Disk {
        Disk { memory, faults: Arc::new(Mutex::new(Faults { left: calls, ..Faults::default() })) }
    }

    pub fn with(values: BTreeMap<Vec<u8>, Vec<u8>>) -> Disk {
        let memory = InMemory::default();
        for (key, value) in values {
            memory.put(&key, &value).unwrap();
        }
        memory.sync().unwrap();
        Disk::on(Arc::new(memory), usize::MAX)
    }

    pub fn power(&self, calls: usize) {
        self.faults.lock().unwrap().left = calls;
    }

    pub fn forget_syncs(&self) {
        self.faults.lock().unwrap().forgetful = true;
    }

    /// Makes the next sync fail. Like fsync on Linux, it fails only once.
    pub fn fail_to_sync(&self) {
        self.faults.lock().unwrap().fails_to_sync = true;
    }

    /// Simulates a power failure. `pick` makes each choice by returning a number below its argument.
    pub fn crash(&self, mut pick: impl FnMut(usize) -> usize) {
        self.memory.crash(&mut pick);
        for (key, is_new) in std::mem::take(&mut self.faults.lock().unwrap().unsynced) {
            if let Some(value) =
                self.memory.get(&key).unwrap().filter(|value| is_new && value.len() > 8 && pick(4) == 0)
            {
                self.memory.put(&key, &value[..pick(value.len())]).unwrap();
            }
        }
        self.memory.sync().unwrap();
    }

    /// Returns all current values.
    pub fn values(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let first_from = |key: &[u8]| self.memory.first_from(key).unwrap();
        let keys = std::iter::successors(first_from(&[]), |key| first_from(&[&key[..], &[0]].concat()));
        keys.map(|key| (key.clone(), self.memory.get(&key).unwrap().unwrap())).collect()
    }

    fn call(&self) -> Result<&InMemory, Error> {
        let mut faults = self.faults.lock().unwrap();
        faults.left = faults.left.checked_sub(1).ok_or_else(|| Error::DiskFull("the power is gone".into()))?;
        Ok(&self.memory)
    }

    fn write(&self, key: &[u8]) -> Result<&InMemory, Error> {
        let is_new = self.call()?.get(key)?.is_none();
        self.faults.lock().unwrap().unsynced.entry(key.to_vec()).or_insert(is_new);
        Ok(&self.memory)
    }
}

impl Blocks for Disk {
    fn threshold_divisor(&self) -> usize {
        self.memory.threshold_divisor()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.call()?.get(key)
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.write(key)?.put(key, value)
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        self.write(key)?.remove(key)
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.call()?.first_from(key)
    }

    fn sync(&self) -> Result<(), Error> {
        self.sync_prefix(&[])
    }

    fn sync_prefix(&self, prefix: &[u8]) -> Result<(), Error> {
        if std::mem::take(&mut self.faults.lock().unwrap().fails_to_sync) {
            let source = std::io::Error::other("the disk has failed");
            return Err(Error::NotSynced { path: "the folder".into(), source });
        }
        let memory = self.call()?;
        let mut faults = self.faults.lock().unwrap();
        if faults.forgetful {
            return Ok(());
        }
        faults.unsynced.retain(|key, _| !key.starts_with(prefix));
        memory.sync_prefix(prefix)
    }

    fn bytes_on_disk(&self) -> u64 {
        self.memory.bytes_on_disk()
    }
}
