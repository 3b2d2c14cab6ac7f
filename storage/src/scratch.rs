//! Temporary directories for copies of stored data, which may be larger than the machine's memory.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PREFIX: &str = "ringhold-scratch.";
/// A younger directory may be so new that its process has not locked it yet.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// A private directory that is deleted when this is dropped. If its process is killed, the next one deletes it.
pub struct Scratch {
    directory: tempfile::TempDir,
    _lock: File,
}

impl Scratch {
    /// Creates a directory for at least `bytes`: below `TMPDIR` if that is set, and otherwise below `/tmp` or `/var/tmp`, preferably
    /// not in memory. `fallback` is used if these have no room or are not writable.
    pub fn new(bytes: u64, fallback: Option<&Path>) -> io::Result<Scratch> {
        let usual = match std::env::var_os("TMPDIR").filter(|path| !path.is_empty()) {
            Some(path) => vec![path.into()],
            None => disks_first(vec!["/tmp".into(), "/var/tmp".into()]),
        };
        Scratch::below_any(usual.iter().map(PathBuf::as_path).chain(fallback), bytes)
    }

    fn below_any<'a>(parents: impl Iterator<Item = &'a Path>, bytes: u64) -> io::Result<Scratch> {
        let mut reasons = Vec::new();
        for parent in parents {
            match Scratch::below(parent) {
                Ok(scratch) if has_room(parent, bytes) => return Ok(scratch),
                Ok(_) => reasons.push(format!("{} has no room for {bytes} bytes", parent.display())),
                Err(error) => reasons.push(format!("{}: {}", parent.display(), error.kind())),
            }
        }
        Err(io::Error::other(format!("{}. Set TMPDIR to use another directory", reasons.join("; "))))
    }

    fn below(parent: &Path) -> io::Result<Scratch> {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX) {
                // A directory that cannot be deleted only takes space.
                let _ = delete_if_abandoned(&entry.path());
            }
        }
        let directory =
            tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir_in(parent)?;
        let lock = File::open(directory.path())?;
        lock.lock()?;
        Ok(Scratch { directory, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

fn disks_first(mut parents: Vec<PathBuf>) -> Vec<PathBuf> {
    parents.sort_by_key(|parent| rustix::fs::statfs(parent).is_ok_and(|found| found.f_type == TMPFS_MAGIC));
    parents
}

/// Some file systems report no size, and are assumed to have room.
fn has_room(parent: &Path, bytes: u64) -> bool {
    let sized = rustix::fs::statvfs(parent).ok().filter(|found| found.f_blocks > 0);
    sized.is_none_or(|found| found.f_bavail.saturating_mul(found.f_frsize) >= bytes)
}

fn delete_if_abandoned(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    let is_own = found.is_dir() && found.uid() == rustix::process::geteuid().as_raw();
    let is_old = found.modified()?.elapsed().is_ok_and(|age| age >= ABANDONED_AFTER);
    if is_own && is_old && File::open(path)?.try_lock().is_ok() {
        fs::remove_dir_all(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn memory_is_the_last_choice_and_unusable_directories_are_skipped() {
        assert_eq!(disks_first(vec!["/dev/shm".into(), "/proc".into()]), ["/proc", "/dev/shm"].map(PathBuf::from));
        let parent = tempfile::tempdir().unwrap();
        let missing = parent.path().join("missing");
        let create = |bytes| Scratch::below_any([&missing, parent.path()].into_iter(), bytes);
        assert_eq!(create(1).unwrap().path().parent(), Some(parent.path()));
        assert!(create(u64::MAX).is_err_and(|why| why.to_string().contains("has no room")));
    }

    #[test]
    fn only_the_directories_of_killed_processes_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = Scratch::below(parent.path()).unwrap();
        let [killed, foreign, young] = ["ringhold-scratch.killed", "other", "ringhold-scratch.young"].map(|name| {
            fs::create_dir(parent.path().join(name)).unwrap();
            parent.path().join(name)
        });
        for path in [in_use.directory.path(), killed.as_path(), foreign.as_path()] {
            File::open(path).unwrap().set_modified(SystemTime::now() - 2 * ABANDONED_AFTER).unwrap();
        }
        Scratch::below(parent.path()).unwrap();
        assert!(!killed.exists() && foreign.exists() && young.exists() && in_use.directory.path().exists());
    }
}
