//! Makes small files durable in the background, so that their writers do not wait for the disk.

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, LazyLock};
use std::thread::{Builder, sleep};
use std::time::{Duration, Instant};

/// The time from a write to its sync. All writes in this time share one sync.
const DELAY: Duration = Duration::from_secs(1);

/// The requests for the one thread that syncs. If it cannot start, the system writes the files back, only later.
static REQUESTS: LazyLock<Sender<(Instant, Arc<DeferredSync>)>> = LazyLock::new(|| {
    let (sender, requests) = channel::<(Instant, Arc<DeferredSync>)>();
    let _ = Builder::new().name("deferred sync".into()).spawn(move || {
        for (due, file) in requests {
            sleep(due.saturating_duration_since(Instant::now()));
            file.sync();
        }
    });
    sender
});

/// A file that is synced a second after it is written.
pub(crate) struct DeferredSync {
    path: PathBuf,
    is_requested: AtomicBool,
    /// Whether the file's name is known to be durable.
    is_linked: AtomicBool,
}

impl DeferredSync {
    pub fn new(path: PathBuf) -> Arc<DeferredSync> {
        Arc::new(DeferredSync { path, is_requested: AtomicBool::new(false), is_linked: AtomicBool::new(false) })
    }

    /// Schedules a sync. Call this after each write.
    pub fn request(self: &Arc<DeferredSync>) {
        if !self.is_requested.swap(true, SeqCst) {
            let _ = REQUESTS.send((Instant::now() + DELAY, self.clone()));
        }
    }

    /// Failures are ignored: the file may have been removed, and commits report a disk that fails.
    fn sync(&self) {
        self.is_requested.store(false, SeqCst);
        let is_synced = File::open(&self.path).and_then(|file| file.sync_data()).is_ok();
        if let Some(directory) = self.path.parent().filter(|_| is_synced && !self.is_linked.load(SeqCst)) {
            self.is_linked.store(File::open(directory).and_then(|directory| directory.sync_all()).is_ok(), SeqCst);
        }
    }
}
