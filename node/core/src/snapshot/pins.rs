//! The checkpoints that a node keeps pinned for tables and backups.
//!
//! Pins exist only in memory, and expire when their client stops using them. Tables have a limit for each tenant, so that no tenant
//! can lock out another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::DeviceNumber;
use ringhold_storage::checkpoints::Pinned;
use ringhold_wire::wire::{Code, Failed};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::garbage::Garbage;
use crate::device::snapshot::Committed;

/// The most open snapshots of one tenant.
pub(super) const SNAPSHOTS_MAX: usize = 32;
const BACKUPS_MAX: usize = 8;
/// How long an unused snapshot or backup is kept.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A snapshot that has been unused for this long is evicted if its tenant needs the slot.
const EVICT_AFTER: Duration = Duration::from_secs(15);
pub(crate) const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// The approximate size of a backup's item.
const ITEM_BYTES: usize = 1 << 20;

/// The checkpoints of a node's devices in a table's snapshot.
pub(super) type Pins = BTreeMap<DeviceNumber, Arc<Committed>>;

type SharedChain = Arc<tokio::sync::Mutex<ChainReader>>;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct PinStore {
    kept: Mutex<Kept>,
    added: Notify,
    /// Receives everything that is removed from `kept`.
    pub garbage: Arc<Garbage>,
}

/// The entries by id, each with the time of its last use.
#[derive(Default)]
struct Kept {
    snapshots: BTreeMap<u64, (Instant, (u8, Pins))>,
    backups: BTreeMap<u64, (Instant, BTreeMap<DeviceNumber, SharedChain>)>,
}

impl PinStore {
    /// Releases unused pins. Never returns.
    pub(super) async fn expire(self: Arc<PinStore>) {
        loop {
            self.added.notified().await;
            let mut is_any = true;
            while is_any {
                sleep(EXPIRY_INTERVAL).await;
                let Kept { snapshots, backups } = &mut *self.kept.lock();
                self.garbage.retain(snapshots, |used, _| used.elapsed() < IDLE_TIMEOUT);
                let before = backups.len();
                self.garbage.retain(backups, |used, _| used.elapsed() < IDLE_TIMEOUT);
                if backups.len() < before {
                    tracing::warn!("a backup is no longer being read: its pinned checkpoints are released");
                }
                is_any = snapshots.len() + backups.len() > 0;
            }
        }
    }

    /// Adds a table's snapshot. Returns false if its tenant has too many.
    pub(super) fn add(&self, id: u64, tenant: u8, pins: Pins) -> bool {
        let snapshots = &mut self.kept.lock().snapshots;
        let has_room = self.garbage.make_room(snapshots, |(of, _)| *of == tenant, SNAPSHOTS_MAX, EVICT_AFTER);
        if has_room {
            snapshots.insert(id, (Instant::now(), (tenant, pins)));
            self.added.notify_one();
        }
        has_room
    }

    /// Returns the number of snapshots for tables.
    pub fn count(&self) -> usize {
        self.kept.lock().snapshots.len()
    }

    pub fn contains(&self, snapshot: u64) -> bool {
        self.kept.lock().snapshots.contains_key(&snapshot)
    }

    /// Restarts a snapshot's idle timeout.
    pub fn keep(&self, snapshot: u64) {
        if let Some((used, _)) = self.kept.lock().snapshots.get_mut(&snapshot) {
            *used = Instant::now();
        }
    }

    pub fn close(&self, snapshot: u64) {
        if let Some(closed) = self.kept.lock().snapshots.remove(&snapshot) {
            self.garbage.add(closed);
        }
    }

    /// Returns the checkpoint of a device in a snapshot, unless the snapshot has expired.
    pub fn pinned(&self, snapshot: u64, device: DeviceNumber) -> Option<Arc<Committed>> {
        self.keep(snapshot);
        self.kept.lock().snapshots.get(&snapshot).and_then(|(_, (_, pins))| pins.get(&device).cloned())
    }

    pub(super) fn add_backup(&self, id: u64, pins: BTreeMap<DeviceNumber, Pinned>) -> Result<(), Failed> {
        let backups = &mut self.kept.lock().backups;
        if backups.len() >= BACKUPS_MAX {
            return Err(Failed::new(
                Code::Unavailable,
                format!("{BACKUPS_MAX} backups are already in progress: try again"),
            ));
        }
        let reader = |pinned| Arc::new(tokio::sync::Mutex::new(ChainReader { pinned, next: 0, last: None }));
        backups
            .insert(id, (Instant::now(), pins.into_iter().map(|(device, pinned)| (device, reader(pinned))).collect()));
        self.added.notify_one();
        Ok(())
    }

    pub(super) fn has_backups(&self) -> bool {
        !self.kept.lock().backups.is_empty()
    }

    /// Returns the reader of a device's checkpoint in a backup.
    pub(super) fn chain(&self, backup: u64, device: DeviceNumber) -> Result<SharedChain, Failed> {
        let backups = &mut self.kept.lock().backups;
        let Some((used, chains)) = backups.get_mut(&backup) else {
            let why = "the node no longer has this backup: it has restarted, or the backup was not read for a minute";
            return Err(Failed::new(Code::NotFound, why));
        };
        *used = Instant::now();
        let missing = || Failed::new(Code::NotFound, format!("the node has pinned no checkpoint of device {device}"));
        chains.get(&device).cloned().ok_or_else(missing)
    }

    pub(super) fn close_backup(&self, backup: u64) {
        if let Some(closed) = self.kept.lock().backups.remove(&backup) {
            self.garbage.add(closed);
        }
    }
}

/// Reads a pinned checkpoint as the raw items of a backup.
pub(super) struct ChainReader {
    pinned: Pinned,
    /// The number of the next item.
    next: u64,
    /// The previous item, in case its answer was lost.
    last: Option<Vec<u8>>,
}

impl ChainReader {
    /// Returns the item with this number; `None` after the last.
    pub fn item(&mut self, number: u64) -> Result<Option<Vec<u8>>, Failed> {
        if self.next.checked_sub(1) == Some(number) {
            return Ok(self.last.clone());
        }
        if number != self.next {
            let why = format!("part {number} was requested, but {} comes next", self.next);
            return Err(Failed::new(Code::InvalidRequest, why));
        }
        let item = self.pinned.next(ITEM_BYTES).map_err(|why| Failed::new(Code::Storage, why.to_string()))?;
        (self.next, self.last) = (number + 1, item.map(|item| item.to_bytes()));
        Ok(self.last.clone())
    }
}

#[cfg(test)]
mod tests {
    use ringhold_storage::blocks::{Blocks, InMemory};
    use ringhold_storage::checkpoints::{About, Checkpoints, Options, Part};

    use super::*;

    /// Commits a full checkpoint that replaces all earlier ones.
    fn commit(store: &Checkpoints, epoch: u64) {
        let mut draft = store.begin("cpu0", epoch, None).unwrap();
        let mut records = Vec::new();
        let cut = ringhold_kernels::checkpoint::Cut { epoch, ring_pair: 0, ingress: 0, egress: 0, hlc: 0 };
        ringhold_kernels::checkpoint::push_cut(&mut records, &cut);
        draft.append(Part::RingPair(0), &records).unwrap();
        draft.commit(About { at_us: epoch, ring_pairs: 1, ..About::default() }).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_backup_stays_pinned_while_it_is_read_and_expires_afterwards() {
        let blocks = Arc::new(InMemory::default());
        let store = Checkpoints::open(blocks.clone(), Options { kept: 1 }).unwrap();
        let pins = Arc::new(PinStore::default());
        tokio::spawn(pins.clone().expire());
        commit(&store, 1);
        pins.add_backup(7, BTreeMap::from([(3, store.pin("cpu0").unwrap())])).unwrap();
        // Counts the checkpoints that still have chunks.
        let chunks = || {
            let (mut sets, mut from) = (0, vec![b'c']);
            while let Some(key) = blocks.first_from(&from).unwrap().filter(|key| key[0] == b'c') {
                sets += 1;
                from = [&key[..9], &[0xff; 9]].concat();
            }
            sets
        };
        commit(&store, 2);
        commit(&store, 3);
        assert_eq!(chunks(), 2, "the pinned checkpoint stays beside the newest");
        for _ in 0..3 {
            sleep(IDLE_TIMEOUT - 2 * EXPIRY_INTERVAL).await;
            assert!(pins.chain(7, 3).unwrap().lock().await.item(0).unwrap().is_some());
        }
        assert!(pins.chain(7, 3).unwrap().lock().await.item(5).is_err());
        assert!(pins.chain(7, 4).is_err());
        assert_eq!(chunks(), 2);
        sleep(IDLE_TIMEOUT + 2 * EXPIRY_INTERVAL).await;
        assert!(pins.chain(7, 3).is_err() && !pins.has_backups(), "it was not read for a minute");
        drop(pins.garbage.take());
        commit(&store, 4);
        assert_eq!(chunks(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn backups_are_limited_and_closing_one_makes_room() {
        let pins = PinStore::default();
        assert!((0..BACKUPS_MAX as u64).all(|id| pins.add_backup(id, BTreeMap::new()).is_ok()));
        assert_eq!(pins.add_backup(100, BTreeMap::new()).unwrap_err().code(), Code::Unavailable);
        pins.close(0);
        assert!(pins.add_backup(100, BTreeMap::new()).is_err(), "a table's client cannot close a backup");
        pins.close_backup(0);
        pins.add_backup(100, BTreeMap::new()).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn snapshots_are_limited_for_each_tenant_and_expire_without_their_client() {
        let pins = Arc::new(PinStore::default());
        tokio::spawn(pins.clone().expire());
        let has = |id| pins.contains(id);
        assert!((0..SNAPSHOTS_MAX as u64).all(|id| pins.add(id, 1, Pins::new())));
        assert!(!pins.add(100, 1, Pins::new()) && pins.add(100, 2, Pins::new()));
        sleep(EVICT_AFTER).await;
        pins.keep(0);
        assert!(pins.add(101, 1, Pins::new()) && has(0) && !has(1), "an idle one is evicted");
        sleep(IDLE_TIMEOUT - EXPIRY_INTERVAL).await;
        assert!(has(0) && !has(2) && !has(100));
        pins.close(0);
        assert!(!has(0));
    }
}
