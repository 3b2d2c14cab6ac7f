//! Opens sled databases. Checks first that the system has enough resources, and retries transient failures.

use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::shortage::check_threads;

/// The number of attempts to open a database that another handle may still be closing, and the pause between them.
const ATTEMPTS: u32 = 40;
const PAUSE: Duration = Duration::from_millis(50);
/// The threads that sled starts once per process. If any of them cannot start, sled hangs.
const THREADS_ONCE: usize = 7;
/// The threads per store, counting both sled's and ours.
const THREADS_EACH: usize = 2;

/// Opens a sled database that another handle may still be closing.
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

/// Waits until all handles to a sled database are closed. sled holds its file lock until its last write.
pub(crate) fn wait_until_closed(file: &File) {
    let mut attempts = 1;
    while file.try_lock().is_err() && attempts < ATTEMPTS {
        attempts += 1;
        sleep(PAUSE);
    }
}

/// Returns whether another handle has the database open. sled has no error kind for that, only a message.
pub(crate) fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().starts_with("could not acquire lock"))
}
