//! Stores that stand for the disks of nodes in this process.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, RwLock};

use ringhold_storage::blocks::{self, Blocks, InMemory, Reopening};
use ringhold_storage::commit_log::LogFiles;

/// Counts the starts of a node, and lets only the latest one write. A dropped node's jobs go on for a moment. In a data directory, the
/// next start waits for their lock, but stores in memory have none.
#[derive(Clone, Default)]
pub struct Mounts(Arc<RwLock<u64>>);

impl Mounts {
    /// Ends the writes of all earlier starts. Returns a function that gives the new start its view of a store.
    pub fn next(&self) -> impl Fn(Arc<dyn Blocks>) -> Arc<dyn Blocks> {
        let mut latest = self.0.write().unwrap();
        *latest += 1;
        let start = *latest;
        move |blocks| Arc::new(Mounted { blocks, start, mounts: self.clone() })
    }
}

struct Mounted {
    blocks: Arc<dyn Blocks>,
    start: u64,
    mounts: Mounts,
}

impl Mounted {
    fn write(&self, write: impl FnOnce() -> Result<(), blocks::Error>) -> Result<(), blocks::Error> {
        let latest = self.mounts.0.read().unwrap();
        if *latest == self.start { write() } else { Err(blocks::Error::InUse("the test's".into())) }
    }
}

impl Blocks for Mounted {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, blocks::Error> {
        self.blocks.get(key)
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), blocks::Error> {
        self.write(|| self.blocks.put(key, value))
    }

    fn remove(&self, key: &[u8]) -> Result<(), blocks::Error> {
        self.write(|| self.blocks.remove(key))
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, blocks::Error> {
        self.blocks.first_from(key)
    }

    fn sync(&self) -> Result<(), blocks::Error> {
        self.write(|| self.blocks.sync())
    }

    fn sync_prefix(&self, prefix: &[u8]) -> Result<(), blocks::Error> {
        self.write(|| self.blocks.sync_prefix(prefix))
    }

    fn log_files(&self) -> Option<Arc<dyn LogFiles>> {
        self.blocks.log_files()
    }

    fn bytes_on_disk(&self) -> u64 {
        self.blocks.bytes_on_disk()
    }

    fn threshold_divisor(&self) -> usize {
        self.blocks.threshold_divisor()
    }

    fn lost_syncs(&self) -> u64 {
        self.blocks.lost_syncs()
    }

    fn reopened(&self) -> u64 {
        self.blocks.reopened()
    }

    fn on_disk(&self) -> Option<&Reopening> {
        self.blocks.on_disk()
    }
}

/// An in-memory store that the test can make full.
pub struct Disk {
    blocks: InMemory,
    /// The number of puts left until the store is full.
    room: AtomicU64,
    refused: AtomicU64,
}

impl Disk {
    pub fn new() -> Arc<Disk> {
        Arc::new(Disk { blocks: InMemory::default(), room: AtomicU64::new(u64::MAX), refused: AtomicU64::new(0) })
    }

    pub fn fill_after(&self, puts: u64) {
        self.room.store(puts, SeqCst);
    }

    pub fn make_room(&self) {
        self.fill_after(u64::MAX);
    }

    /// Returns the number of puts that failed because the store was full.
    pub fn refused(&self) -> u64 {
        self.refused.load(SeqCst)
    }
}

impl Blocks for Disk {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, blocks::Error> {
        self.blocks.get(key)
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<(), blocks::Error> {
        let room = self.room.try_update(SeqCst, SeqCst, |room| room.checked_sub(1));
        if room.is_err() {
            self.refused.fetch_add(1, SeqCst);
            return Err(blocks::Error::DiskFull("the test's".into()));
        }
        self.blocks.put(key, value)
    }

    fn remove(&self, key: &[u8]) -> Result<(), blocks::Error> {
        self.blocks.remove(key)
    }

    fn first_from(&self, key: &[u8]) -> Result<Option<Vec<u8>>, blocks::Error> {
        self.blocks.first_from(key)
    }

    fn sync(&self) -> Result<(), blocks::Error> {
        self.blocks.sync()
    }

    fn bytes_on_disk(&self) -> u64 {
        self.blocks.bytes_on_disk()
    }
}
