//! An in-memory block store.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::{Blocks, Error, VALUE_BYTES_MAX, hold};

/// An in-memory store for nodes without a data directory. Tests and the simulator also use it, because it can simulate
/// the loss of unsynced writes.
#[derive(Debug, Default)]
pub struct InMemory(Mutex<Memory>);

#[derive(Debug, Default)]
struct Memory {
    synced: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The writes to each key since the last sync, oldest first. `None` is a removal.
    unsynced: BTreeMap<Vec<u8>, Vec<Option<Vec<u8>>>>,
    threshold_divisor: Option<usize>,
}

impl InMemory {
    /// Creates an empty store with this [`Blocks::threshold_divisor`].
    pub fn with_threshold_divisor(divisor: usize) -> InMemory {
        assert!(divisor > 0, "cannot divide by zero");
        InMemory(Mutex::new(Memory { threshold_divisor: Some(divisor), ..Memory::default() }))
    }

    /// Simulates a power failure: each key keeps its synced value or any one of the later writes. `pick` makes each
    /// choice by returning a number below its argument.
    pub fn crash(&self, mut pick: impl FnMut(usize) -> usize) {
        let mut memory = hold(&self.0);
        for (key, mut writes) in std::mem::take(&mut memory.unsynced) {
            match pick(writes.len() + 1) {
                0 => {}
                kept => memory.settle(key, writes.swap_remove(kept - 1)),
            }
        }
    }
}

impl Memory {
    fn settle(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        match value {
            Some(value) => self.synced.insert(key, value),
            None => self.synced.remove(&key),
        };
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.unsynced.entry(key.to_vec()).or_default().push(value.map(<[u8]>::to_vec));
    }

    fn get(&self, key: &[u8]) -> Option<&Vec<u8>> {
        match self.unsynced.get(key).and_then(|writes| writes.last()) {
            Some(written) => written.as_ref(),
            None => self.synced.get(key),
        }
    }
}

impl Blocks for InMemory {
    fn threshold_divisor(&self) -> usize {
        hold(&self.0).threshold_divisor.unwrap_or(1)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        Ok(hold(&self.0).get(key).cloned())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        assert!(value.len() <= VALUE_BYTES_MAX, "a value of {} bytes", value.len());
        hold(&self.0).write(key, Some(value));
        Ok(())
    }

    fn remove(&self, key: &[u8]) -> Result<(), Error> {
        hold(&self.0).write(key, None);
        Ok(())
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let memory = hold(&self.0);
        let synced = memory.synced.range(key.to_vec()..).map(|(key, _)| key).find(|key| memory.get(key).is_some());
        let unsynced = memory.unsynced.range(key.to_vec()..).map(|(key, _)| key).find(|key| memory.get(key).is_some());
        Ok(synced.into_iter().chain(unsynced).min().cloned())
    }

    fn sync(&self) -> Result<(), Error> {
        self.sync_prefix(&[])
    }

    fn sync_prefix(&self, prefix: &[u8]) -> Result<(), Error> {
        let mut memory = hold(&self.0);
        let due: Vec<_> = memory.unsynced.extract_if(prefix.to_vec().., |key, _| key.starts_with(prefix)).collect();
        for (key, mut writes) in due {
            let last = writes.pop().expect("a key is there for a write");
            memory.settle(key, last);
        }
        Ok(())
    }

    fn bytes_on_disk(&self) -> u64 {
        let memory = hold(&self.0);
        let synced = memory.synced.iter().map(|(key, value)| key.len() + value.len());
        let unsynced = memory
            .unsynced
            .iter()
            .flat_map(|(key, writes)| writes.iter().map(|value| key.len() + value.as_ref().map_or(0, Vec::len)));
        synced.chain(unsynced).sum::<usize>() as u64
    }
}
