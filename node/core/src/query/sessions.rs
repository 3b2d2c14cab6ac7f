//! What a node keeps for clients that read tables: snapshots, readers between two pages, and histories of checkpoints.
//!
//! All of it is in memory, and ends by itself when its client is gone. The limits are for each tenant, so none can lock out another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::DeviceNumber;
use ringhold_storage::checkpoints::History;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::garbage::Garbage;
use super::reader::Reader;
use crate::device::snapshot::Committed;

pub(super) const SNAPSHOTS_MAX: usize = 32;
const READERS_MAX: usize = 64;
/// How long a snapshot is kept that its client neither reads nor asks to keep, and how long if another needs its place.
const SNAPSHOT_IDLE: Duration = Duration::from_secs(60);
const SNAPSHOT_DISPLACED: Duration = Duration::from_secs(15);
/// How long histories and readers of changes are kept after they were last read.
const CHANGES_IDLE: Duration = Duration::from_secs(600);
/// A reader that has been idle for so long gives way to another.
const READER_DISPLACED: Duration = Duration::from_secs(5);
const EXPIRE_EVERY: Duration = Duration::from_secs(5);

/// The checkpoints of a node's devices in a snapshot.
pub(super) type Pins = BTreeMap<DeviceNumber, Arc<Committed>>;

pub(super) type SharedReader = Arc<tokio::sync::Mutex<Reader>>;

struct Reading {
    tenant: u8,
    /// It ends with this snapshot.
    snapshot: Option<u64>,
    reader: SharedReader,
}

impl Reading {
    /// Whether it is kept only in case its last page was lost.
    fn has_ended(&self) -> bool {
        self.reader.try_lock().is_ok_and(|reader| reader.has_ended())
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct TableSessions {
    kept: Mutex<Kept>,
    added: Notify,
    /// Receives everything that is removed from `kept`.
    pub garbage: Arc<Garbage>,
}

/// Each with the time at which it was last used.
#[derive(Default)]
struct Kept {
    snapshots: BTreeMap<u64, (Instant, (u8, Pins))>,
    readers: BTreeMap<u64, (Instant, Reading)>,
    histories: BTreeMap<DeviceNumber, (Instant, History)>,
}

impl TableSessions {
    /// Releases what is no longer used. Never returns.
    pub async fn expire(self: Arc<TableSessions>) {
        loop {
            self.added.notified().await;
            let mut is_any = true;
            while is_any {
                sleep(EXPIRE_EVERY).await;
                let Kept { snapshots, readers, histories } = &mut *self.kept.lock();
                retain(snapshots, &self.garbage, |used, _| used.elapsed() < SNAPSHOT_IDLE);
                retain(histories, &self.garbage, |used, _| used.elapsed() < CHANGES_IDLE);
                retain(readers, &self.garbage, |used, reading| match reading.snapshot {
                    _ if reading.has_ended() => used.elapsed() < SNAPSHOT_IDLE,
                    Some(snapshot) => snapshots.contains_key(&snapshot),
                    None => used.elapsed() < CHANGES_IDLE,
                });
                is_any = snapshots.len() + readers.len() + histories.len() > 0;
            }
        }
    }

    /// Adds a snapshot. Returns false if its tenant has too many.
    pub fn add(&self, id: u64, tenant: u8, pins: Pins) -> bool {
        let snapshots = &mut self.kept.lock().snapshots;
        let has_room = make_room(snapshots, &self.garbage, |(of, _)| *of == tenant, SNAPSHOTS_MAX, SNAPSHOT_DISPLACED);
        if has_room {
            snapshots.insert(id, (Instant::now(), (tenant, pins)));
            self.added.notify_one();
        }
        has_room
    }

    pub fn keep(&self, snapshot: u64) {
        if let Some((used, _)) = self.kept.lock().snapshots.get_mut(&snapshot) {
            *used = Instant::now();
        }
    }

    pub fn close(&self, snapshot: u64) {
        let mut kept = self.kept.lock();
        if let Some(closed) = kept.snapshots.remove(&snapshot) {
            self.garbage.add(closed);
        }
        retain(&mut kept.readers, &self.garbage, |_, reading| reading.snapshot != Some(snapshot));
    }

    /// Returns the checkpoint of a device in a snapshot.
    pub fn pinned(&self, snapshot: u64, device: DeviceNumber) -> Result<Arc<Committed>, String> {
        self.keep(snapshot);
        let kept = self.kept.lock();
        let pinned = kept.snapshots.get(&snapshot).and_then(|(_, (_, pins))| pins.get(&device).cloned());
        pinned.ok_or_else(|| {
            "the node no longer has this snapshot, because it has restarted or has not heard from the client: take another".into()
        })
    }

    /// Keeps a reader for its further pages.
    pub fn add_reader(&self, id: u64, tenant: u8, snapshot: Option<u64>, reader: SharedReader) -> Result<(), String> {
        let readers = &mut self.kept.lock().readers;
        let has_ended = |other: &Reading| other.tenant == tenant && other.has_ended();
        make_room(readers, &self.garbage, has_ended, READERS_MAX, Duration::ZERO);
        let is_active = |other: &Reading| other.tenant == tenant && !other.has_ended();
        if !make_room(readers, &self.garbage, is_active, READERS_MAX, READER_DISPLACED) {
            self.garbage.add(reader);
            return Err(format!("the tenant is reading {READERS_MAX} tables of the node's devices already: try again"));
        }
        readers.insert(id, (Instant::now(), Reading { tenant, snapshot, reader }));
        self.added.notify_one();
        Ok(())
    }

    pub fn reader(&self, id: u64) -> Result<SharedReader, String> {
        let Kept { snapshots, readers, .. } = &mut *self.kept.lock();
        let (used, reading) = readers
            .get_mut(&id)
            .ok_or("the node has restarted, or has ended the reading because it stood still: read again")?;
        *used = Instant::now();
        if let Some((used, _)) = reading.snapshot.and_then(|snapshot| snapshots.get_mut(&snapshot)) {
            *used = Instant::now();
        }
        Ok(reading.reader.clone())
    }

    pub fn keep_histories(&self) {
        self.kept.lock().histories.values_mut().for_each(|(used, _)| *used = Instant::now());
    }

    /// Keeps a device's history. Call it from a job, because it drops the history that it replaces.
    pub fn keep_history(&self, device: DeviceNumber, history: History) {
        // Bound to a name, so that it is dropped after the lock is released.
        let _replaced = self.kept.lock().histories.insert(device, (Instant::now(), history));
        self.added.notify_one();
    }
}

/// Moves the entries that `keeps` rejects to the garbage. `keeps` receives an entry and the time of its last use.
fn retain<K: Copy + Ord, T: Send + 'static>(
    entries: &mut BTreeMap<K, (Instant, T)>,
    garbage: &Garbage,
    keeps: impl Fn(Instant, &T) -> bool,
) {
    let rejected: Vec<K> =
        entries.iter().filter(|(_, (used, entry))| !keeps(*used, entry)).map(|(id, _)| *id).collect();
    for id in rejected {
        garbage.add(entries.remove(&id));
    }
}

/// Returns whether fewer than `most` entries count, if need be after removing one that has been idle for `displaced`.
fn make_room<T: Send + 'static>(
    entries: &mut BTreeMap<u64, (Instant, T)>,
    garbage: &Garbage,
    counts: impl Fn(&T) -> bool,
    most: usize,
    displaced: Duration,
) -> bool {
    let counted = || entries.iter().filter(|(_, (_, entry))| counts(entry)).map(|(id, (used, _))| (*used, *id));
    if counted().count() < most {
        return true;
    }
    let idle = counted().min().filter(|(used, _)| used.elapsed() >= displaced);
    let Some((_, id)) = idle else { return false };
    garbage.add(entries.remove(&id));
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn snapshots_are_limited_for_each_tenant_and_end_without_their_client() {
        let sessions = Arc::new(TableSessions::default());
        tokio::spawn(sessions.clone().expire());
        let has = |id| sessions.kept.lock().snapshots.contains_key(&id);
        assert!((0..SNAPSHOTS_MAX as u64).all(|id| sessions.add(id, 1, Pins::new())));
        assert!(!sessions.add(100, 1, Pins::new()) && sessions.add(100, 2, Pins::new()));
        sleep(SNAPSHOT_DISPLACED).await;
        sessions.keep(0);
        assert!(sessions.add(101, 1, Pins::new()) && has(0) && !has(1), "an idle one gives way");
        sleep(SNAPSHOT_IDLE - EXPIRE_EVERY).await;
        assert!(has(0) && !has(2) && !has(100));
        sessions.close(0);
        assert!(!has(0));
    }
}
