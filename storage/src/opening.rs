//! Opens sled's folders. It retries transient failures, and checks first whether the system is short of resources.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::shortage::check_threads;

/// How often, and after what pause, to retry a folder that another handle may still be closing.
const ATTEMPTS: u32 = 40;
const PAUSE: Duration = Duration::from_millis(50);
/// Threads that sled starts once. If any of them cannot start, sled waits for ever.
const THREADS_ONCE: usize = 7;
/// Threads that each store has: sled's and ours.
const THREADS_EACH: usize = 2;

/// Opens a sled folder that another handle may still be closing.
pub(crate) fn open_patiently(config: &sled::Config) -> Result<sled::Db, sled::Error> {
    static HAS_THREADS: AtomicBool = AtomicBool::new(false);
    check_threads(THREADS_EACH + if HAS_THREADS.load(Ordering::Relaxed) { 0 } else { THREADS_ONCE })?;
    HAS_THREADS.store(true, Ordering::Relaxed);
    let mut attempts = 1;
    loop {
        match config.open() {
            Err(error) if is_locked(&error) && attempts < ATTEMPTS => {
                attempts += 1;
                sleep(PAUSE);
            }
            opened => return opened,
        }
    }
}

/// Waits until no handle has a sled folder open any more. Sled holds the lock of its file until its last write.
pub(crate) fn wait_until_closed(file: &File) {
    let mut attempts = 1;
    while file.try_lock().is_err() && attempts < ATTEMPTS {
        attempts += 1;
        sleep(PAUSE);
    }
}

/// Returns whether another handle has the folder open. sled has no error kind for that, only a text.
pub(crate) fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().starts_with("could not acquire lock"))
}
