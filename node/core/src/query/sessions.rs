//! The state that a node keeps for clients of tables: readers between two pages, and histories of checkpoints.
//!
//! It exists only in memory, and expires when its client is gone. Limits apply to each tenant, so that none can lock out another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::DeviceNumber;
use ringhold_storage::checkpoints::History;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::reader::{NoPage, Reader};
use crate::device::snapshot::Committed;
use crate::snapshot::pins::{EXPIRY_INTERVAL, IDLE_TIMEOUT, PinStore};

const READERS_MAX: usize = 64;
/// How long histories and readers of changes are kept after they were last read.
const CHANGES_IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// A reader that has been idle for this long is evicted if its tenant needs the slot.
const EVICT_AFTER: Duration = Duration::from_secs(5);

pub(super) type SharedReader = Arc<tokio::sync::Mutex<Reader>>;

struct Reading {
    tenant: u8,
    /// The reader is closed together with this snapshot.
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
pub(super) struct TableSessions {
    kept: Mutex<Kept>,
    added: Notify,
    /// Locked after `kept`, never before it.
    pins: Arc<PinStore>,
}

/// The entries, each with the time of its last use.
#[derive(Default)]
struct Kept {
    readers: BTreeMap<u64, (Instant, Reading)>,
    histories: BTreeMap<DeviceNumber, (Instant, History)>,
}

impl TableSessions {
    pub fn new(pins: Arc<PinStore>) -> TableSessions {
        TableSessions { kept: Mutex::default(), added: Notify::new(), pins }
    }

    /// Releases unused readers and histories. Never returns.
    pub async fn expire(self: Arc<TableSessions>) {
        loop {
            self.added.notified().await;
            let mut is_any = true;
            while is_any {
                sleep(EXPIRY_INTERVAL).await;
                let Kept { readers, histories } = &mut *self.kept.lock();
                self.pins.garbage.retain(histories, |used, _| used.elapsed() < CHANGES_IDLE_TIMEOUT);
                self.pins.garbage.retain(readers, |used, reading| match reading.snapshot {
                    _ if reading.has_ended() => used.elapsed() < IDLE_TIMEOUT,
                    Some(snapshot) => self.pins.contains(snapshot),
                    None => used.elapsed() < CHANGES_IDLE_TIMEOUT,
                });
                is_any = readers.len() + histories.len() > 0;
            }
        }
    }

    /// Closes a snapshot and its readers.
    pub fn close(&self, snapshot: u64) {
        self.pins.close(snapshot);
        self.pins.garbage.retain(&mut self.kept.lock().readers, |_, reading| reading.snapshot != Some(snapshot));
    }

    /// Returns the checkpoint of a device in a snapshot.
    pub fn pinned(&self, snapshot: u64, device: DeviceNumber) -> Result<Arc<Committed>, NoPage> {
        let why = "the node no longer has this snapshot, because it has restarted or has not heard from the client: take another";
        self.pins.pinned(snapshot, device).ok_or_else(|| NoPage::Unavailable(why.into()))
    }

    /// Keeps a reader for its further pages.
    pub fn add_reader(&self, id: u64, tenant: u8, snapshot: Option<u64>, reader: SharedReader) -> Result<(), NoPage> {
        let (readers, garbage) = (&mut self.kept.lock().readers, &self.pins.garbage);
        let has_ended = |other: &Reading| other.tenant == tenant && other.has_ended();
        garbage.make_room(readers, has_ended, READERS_MAX, Duration::ZERO);
        let is_active = |other: &Reading| other.tenant == tenant && !other.has_ended();
        if !garbage.make_room(readers, is_active, READERS_MAX, EVICT_AFTER) {
            garbage.add(reader);
            let why = format!("the tenant is reading {READERS_MAX} tables of the node's devices already: try again");
            return Err(NoPage::Unavailable(why));
        }
        readers.insert(id, (Instant::now(), Reading { tenant, snapshot, reader }));
        self.added.notify_one();
        Ok(())
    }

    pub fn reader(&self, id: u64) -> Result<SharedReader, NoPage> {
        let readers = &mut self.kept.lock().readers;
        let Some((used, reading)) = readers.get_mut(&id) else {
            return Err(NoPage::Unavailable(
                "the node has restarted, or has closed the idle reader: read again".into(),
            ));
        };
        *used = Instant::now();
        if let Some(snapshot) = reading.snapshot {
            self.pins.keep(snapshot);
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
