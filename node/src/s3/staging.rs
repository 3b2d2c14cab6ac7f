//! The temporary directory for the local copy of an upload or a download.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Error, staging_error};

const PREFIX: &str = "ringhold-s3.";
/// A younger directory may be so new that its process has not locked it yet.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// A private directory below `TMPDIR` that is deleted when this is dropped. If its process is killed, the next one deletes it.
pub struct Staging {
    directory: tempfile::TempDir,
    _lock: File,
}

impl Staging {
    pub fn new() -> Result<Staging, Error> {
        let parent = std::env::temp_dir();
        Staging::below(&parent).map_err(staging_error(&parent))
    }

    fn below(parent: &Path) -> io::Result<Staging> {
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
        Ok(Staging { directory, _lock: lock })
    }

    /// Returns the path of the copy, a file or a directory. It does not exist at first.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("copy")
    }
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
    fn only_the_directories_of_killed_processes_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let in_use = Staging::below(parent.path()).unwrap();
        let [killed, foreign, young] = ["ringhold-s3.killed", "other", "ringhold-s3.young"].map(|name| {
            fs::create_dir(parent.path().join(name)).unwrap();
            parent.path().join(name)
        });
        for path in [in_use.directory.path(), killed.as_path(), foreign.as_path()] {
            File::open(path).unwrap().set_modified(SystemTime::now() - 2 * ABANDONED_AFTER).unwrap();
        }
        Staging::below(parent.path()).unwrap();
        assert!(!killed.exists() && foreign.exists() && young.exists() && in_use.directory.path().exists());
    }
}
