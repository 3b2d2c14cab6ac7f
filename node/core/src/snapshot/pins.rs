//! What a node holds and has pinned for backups.
//!
//! Nothing here outlives its client for long: a hold ends by itself, and checkpoints that are no longer read are
//! released. Nothing is stored on disk, so a restarted node has no sessions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::DeviceNumber;
use ringhold_storage::checkpoints::Pinned;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The longest that a node keeps its devices from committing because of a backup, unless it is released earlier.
pub(super) const HOLD_LIMIT: Duration = Duration::from_secs(5);
/// How long a pinned checkpoint that is not being read is kept.
pub(super) const IDLE_LIMIT: Duration = Duration::from_secs(60);
/// The most backups at a time.
const SESSIONS_MAX: usize = 8;
/// The approximate size of an item.
const ITEM_BYTES: usize = 1 << 20;

/// See the module's documentation.
#[derive(Default)]
pub struct BackupSessions(Mutex<BTreeMap<u64, BackupSession>>);

struct BackupSession {
    /// `None` once the devices have resumed.
    hold: Option<Hold>,
    pins: BTreeMap<DeviceNumber, Arc<tokio::sync::Mutex<Reading>>>,
    touched: Instant,
    /// Notified when the session ends.
    ended: Arc<Notify>,
}

/// While this exists, these devices commit nothing, and no shard of this node moves.
pub struct Hold {
    pub devices: Vec<DeviceNumber>,
    pub guards: Vec<Box<dyn Send>>,
}

/// A pinned checkpoint that is being read.
pub struct Reading {
    pinned: Pinned,
    /// The number of the next item.
    next: u64,
    /// The previous item, in case its answer was lost.
    last: Option<Vec<u8>>,
}

const UNKNOWN: &str =
    "it no longer has this backup: it has restarted since, or the backup has not been read for a minute";

impl BackupSessions {
    /// Begins a session. It ends by itself if the returned future is run.
    ///
    /// # Errors
    /// There are too many sessions, or this one exists already.
    pub fn begin(self: &Arc<BackupSessions>, id: u64, hold: Hold) -> Result<impl Future<Output = ()> + use<>, String> {
        let mut sessions = self.0.lock();
        if sessions.len() >= SESSIONS_MAX || sessions.contains_key(&id) {
            return Err(format!("{SESSIONS_MAX} backups are already in progress there: try again"));
        }
        let ended = Arc::new(Notify::new());
        let session =
            BackupSession { hold: Some(hold), pins: BTreeMap::new(), touched: Instant::now(), ended: ended.clone() };
        sessions.insert(id, session);
        Ok(self.clone().watch(id, ended))
    }

    async fn watch(self: Arc<BackupSessions>, id: u64, ended: Arc<Notify>) {
        tokio::select! {
            biased;
            () = ended.notified() => return,
            () = sleep(HOLD_LIMIT) => {}
        }
        if self.release(id) {
            tracing::warn!("a backup was not released within {} s: devices resume checkpoints", HOLD_LIMIT.as_secs());
        }
        loop {
            let Some(idle) = self.0.lock().get(&id).map(|session| session.touched.elapsed()) else { return };
            if idle >= IDLE_LIMIT {
                tracing::warn!("a backup is no longer being read: its pinned checkpoints are released");
                return self.end(id);
            }
            tokio::select! {
                biased;
                () = ended.notified() => return,
                () = sleep(IDLE_LIMIT - idle) => {}
            }
        }
    }

    /// Returns whether there is a session.
    pub fn is_any(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Returns the devices that are kept from committing.
    pub fn held(&self, id: u64) -> Result<Vec<DeviceNumber>, String> {
        let sessions = self.0.lock();
        let session = sessions.get(&id).ok_or(UNKNOWN)?;
        session.hold.as_ref().map(|hold| hold.devices.clone()).ok_or_else(|| "it has already resumed".into())
    }

    /// Stores what was pinned while nothing was committed.
    pub fn pin(&self, id: u64, pins: BTreeMap<DeviceNumber, Pinned>) -> Result<(), String> {
        self.held(id)?;
        let reading = |pinned| Arc::new(tokio::sync::Mutex::new(Reading { pinned, next: 0, last: None }));
        if let Some(session) = self.0.lock().get_mut(&id) {
            session.pins = pins.into_iter().map(|(device, pinned)| (device, reading(pinned))).collect();
            session.touched = Instant::now();
        }
        Ok(())
    }

    /// Lets the devices commit again. Returns whether they were held until now.
    pub fn release(&self, id: u64) -> bool {
        let hold = self.0.lock().get_mut(&id).and_then(|session| session.hold.take());
        hold.map(|hold| drop(hold.guards)).is_some()
    }

    /// Returns the pinned checkpoint of a device.
    pub fn reading(&self, id: u64, device: DeviceNumber) -> Result<Arc<tokio::sync::Mutex<Reading>>, String> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(&id).ok_or(UNKNOWN)?;
        session.touched = Instant::now();
        session.pins.get(&device).cloned().ok_or_else(|| format!("no checkpoint of device {device} is pinned there"))
    }

    pub fn end(&self, id: u64) {
        let session = self.0.lock().remove(&id);
        if let Some(session) = session {
            session.ended.notify_one();
        }
    }
}

impl Reading {
    /// Returns the item of this number; `None` after the last.
    pub fn item(&mut self, number: u64) -> Result<Option<Vec<u8>>, String> {
        if number + 1 == self.next {
            return Ok(self.last.clone());
        }
        if number != self.next {
            return Err(format!("part {number} was requested, but {} comes next", self.next));
        }
        let item = self.pinned.next(ITEM_BYTES).map_err(|e| e.to_string())?;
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
    async fn a_hold_that_nobody_releases_ends_by_itself_and_so_does_what_nobody_reads() {
        let blocks = Arc::new(InMemory::default());
        let store = Checkpoints::open(blocks.clone(), Options { kept: 1 }).unwrap();
        let one = Arc::new(tokio::sync::Mutex::new(()));
        let sessions = Arc::new(BackupSessions::default());
        let hold = Hold { devices: vec![3], guards: vec![Box::new(one.clone().lock_owned().await)] };
        tokio::spawn(sessions.begin(7, hold).unwrap());
        assert!(sessions.begin(7, Hold { devices: Vec::new(), guards: Vec::new() }).is_err(), "it is there");
        commit(&store, 1);
        sessions.pin(7, BTreeMap::from([(3, store.pin("cpu0").unwrap())])).unwrap();
        // Counts the checkpoints that still have chunks.
        let chunks = || {
            let (mut sets, mut from) = (0, vec![b'c']);
            while let Some(key) = blocks.first_from(&from).unwrap().filter(|key| key[0] == b'c') {
                sets += 1;
                from = [&key[..9], &[0xff; 9]].concat();
            }
            sets
        };
        sleep(HOLD_LIMIT - Duration::from_millis(1)).await;
        assert!(one.try_lock().is_err(), "nothing is committed");
        sleep(Duration::from_millis(2)).await;
        assert!(one.try_lock().is_ok(), "the device has resumed");
        assert!(!sessions.release(7), "a later release reports that it has resumed");
        assert!(sessions.pin(7, BTreeMap::new()).is_err(), "nor can anything be pinned");

        commit(&store, 2);
        commit(&store, 3);
        assert_eq!(chunks(), 2, "what is pinned is there beside the one that is kept");
        // It is read from time to time.
        for _ in 0..3 {
            sleep(IDLE_LIMIT - 2 * HOLD_LIMIT).await;
            assert!(sessions.reading(7, 3).unwrap().lock().await.item(0).unwrap().is_some());
        }
        assert!(sessions.reading(7, 3).unwrap().lock().await.item(5).is_err());
        assert!(sessions.reading(7, 4).is_err());
        assert_eq!(chunks(), 2);
        sleep(IDLE_LIMIT + Duration::from_secs(1)).await;
        assert!(sessions.reading(7, 3).is_err(), "it has not been read for a minute");
        commit(&store, 4);
        assert_eq!(chunks(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_is_over_leaves_nothing() {
        let sessions = Arc::new(BackupSessions::default());
        let one = Arc::new(tokio::sync::Mutex::new(()));
        let hold = Hold { devices: Vec::new(), guards: vec![Box::new(one.clone().lock_owned().await)] };
        let watching = tokio::spawn(sessions.begin(7, hold).unwrap());
        assert!(sessions.release(7));
        assert!(one.try_lock().is_ok());
        sessions.end(7);
        watching.await.unwrap();
        assert!(sessions.held(7).is_err());
    }
}
