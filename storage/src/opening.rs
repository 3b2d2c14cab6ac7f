//! Opens and closes sled databases. Checks first that the system has enough resources, retries transient failures, and turns
//! sled's panics into errors.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::ops::Deref;
use std::panic::{self, AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use crate::blocks::unreadable;
use crate::shortage::check_threads;

/// The number of attempts to open a database that another handle may still be closing, and the pause between them.
const ATTEMPTS: u32 = 40;
const PAUSE: Duration = Duration::from_millis(50);
/// The threads that sled starts once per process. If any of them cannot start, sled hangs.
const THREADS_ONCE: usize = 7;
/// The threads per store, counting both sled's and ours.
const THREADS_EACH: usize = 2;
/// The extension of a snapshot while sled writes it. A full disk or a crash leaves the file behind, and sled would then read it as its
/// newest snapshot, and never open again.
const UNFINISHED: &str = "generating";

/// An open sled database. Its trees must be dropped before it.
pub(crate) struct Database(Option<sled::Db>);

impl Database {
    /// Opens the database in `directory`, which another handle may still be closing. Rebuilds the
    /// [derived files](damaged_derived_files) that are damaged, and removes [unfinished snapshots](UNFINISHED).
    pub fn open(directory: &Path, config: sled::Config) -> sled::Result<Database> {
        let unfinished = snapshots(directory).filter(|path| is_unfinished(path));
        for path in unfinished.chain(damaged_derived_files(directory)) {
            match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        // sled's own thread would sync the file twice a second, also when nothing has changed.
        let config = config.path(directory).flush_every_ms(None);
        contain_panic(|| open_patiently(&config)).map(|db| Database(Some(db)))
    }
}

impl Deref for Database {
    type Target = sled::Db;

    fn deref(&self) -> &sled::Db {
        self.0.as_ref().expect("it is taken only by `drop`")
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // sled panics if its last fsync fails. No committed data depends on that fsync.
        let _ = contain_panic(|| {
            self.0 = None;
            Ok(())
        });
    }
}

/// Runs a call of sled, and returns a panic as an error instead of printing it. sled panics on damaged files and on some
/// failed system calls.
pub(crate) fn contain_panic<T>(call: impl FnOnce() -> sled::Result<T>) -> sled::Result<T> {
    thread_local!(static IS_CONTAINED: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_CONTAINED.get() {
                print(panic);
            }
        }));
    });
    let was_contained = IS_CONTAINED.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(call));
    IS_CONTAINED.set(was_contained);
    outcome.unwrap_or_else(|panic| {
        let code = |text: &String| text.split_once("Os { code: ")?.1.split(',').next()?.parse().ok();
        Err(match panic.downcast_ref().and_then(code) {
            Some(code) => io::Error::from_raw_os_error(code).into(),
            None => sled::Error::ReportableBug("sled panicked while accessing it".into()),
        })
    })
}

/// Returns the damaged or missing files that sled can rebuild from `db`: its configuration, and its snapshot of the page table.
pub(crate) fn damaged_derived_files(directory: &Path) -> Vec<PathBuf> {
    if !has_data(directory) {
        return Vec::new();
    }
    // Both end with the crc32 of their content. In a snapshot, its length lies in between.
    let is_damaged = |(path, trailer_bytes): &(PathBuf, usize)| match fs::read(path) {
        Ok(bytes) if bytes.len() <= *trailer_bytes => true,
        Ok(bytes) => !bytes.ends_with(&crc32fast::hash(&bytes[..bytes.len() - trailer_bytes]).to_le_bytes()),
        Err(error) => unreadable(path, error).is_ok(),
    };
    let files = snapshots(directory)
        .filter(|path| !is_unfinished(path))
        .map(|path| (path, 12))
        .chain([(directory.join("conf"), 4)]);
    files.filter(is_damaged).map(|(path, _)| path).collect()
}

fn snapshots(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"snap.")).map(|entry| entry.path())
}

fn is_unfinished(snapshot: &Path) -> bool {
    snapshot.extension().is_some_and(|extension| extension == UNFINISHED)
}

/// Returns whether the directory contains a database that is not empty.
pub(crate) fn has_data(directory: &Path) -> bool {
    fs::metadata(directory.join("db")).is_ok_and(|file| file.len() > 0)
}

fn open_patiently(config: &sled::Config) -> sled::Result<sled::Db> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shortage::Shortage;

    #[test]
    fn an_unfinished_snapshot_is_no_damage_and_costs_no_data() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Database::open(directory.path(), sled::Config::new()).unwrap();
        for (round, written) in [&b""[..], &[7; 100]].into_iter().enumerate() {
            let db = open();
            db.insert([round as u8], b"kept").unwrap();
            db.flush().unwrap();
            drop(db);
            fs::write(directory.path().join("snap.0000000000FFFFFF.generating"), written).unwrap();
            assert_eq!(damaged_derived_files(directory.path()), [] as [PathBuf; 0]);
            assert_eq!(open().len(), round + 1);
        }
    }

    #[test]
    fn a_panic_over_a_failed_system_call_is_that_failure_and_no_damage() {
        let panic_over = |code| {
            let failed = || io::Result::<()>::Err(io::Error::from_raw_os_error(code));
            contain_panic(|| {
                failed().unwrap();
                Ok(())
            })
        };
        assert!(
            matches!(panic_over(11), Err(sled::Error::Io(error)) if Shortage::of(&error) == Some(Shortage::Threads))
        );
        assert!(matches!(panic_over(5), Err(sled::Error::Io(error)) if error.raw_os_error() == Some(5)));
        assert!(matches!(contain_panic::<()>(|| panic!("a page is {}", "torn")), Err(sled::Error::ReportableBug(_))));
    }
}
