//! Fills a directory so that an interruption never leaves something that looks complete.
//!
//! A new directory is built beside its target, and renamed. An existing one may be a mount point or a link, or have a read-only
//! parent, so it cannot be replaced. Its files are built in a subdirectory and moved up, and the file that marks it as complete moves last.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ringhold_backup::INCOMPLETE_PREFIX;
use tempfile::TempDir;

use super::Error;
use super::files::{io_at, sync_directory, write_private};

/// An empty ext4 volume contains this directory.
const LOST_AND_FOUND: &str = "lost+found";
/// A file in the subdirectory that lists the names in the order in which they move up.
const MOVES: &str = ".moves";

/// A temporary directory. Dropping it deletes it with its contents, unless it was published.
pub struct StagedDirectory {
    directory: TempDir,
    target: PathBuf,
    /// Set if the directory is inside its target. Dropped after the directory.
    claim: Option<Claim>,
}

/// The lock on a target, which distinguishes a running command from a killed one.
struct Claim {
    lock: File,
    /// The target, if it did not exist before.
    created: Option<PathBuf>,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if let Some(target) = &self.created {
            // This fails if the files were published.
            let _ = fs::remove_dir(target);
        }
        // A child process that is being spawned shares the lock, so closing the file may not release it.
        let _ = self.lock.unlock();
    }
}

impl StagedDirectory {
    /// Fails unless the target is absent or empty. An absent target appears only when it is complete.
    pub fn new(target: &Path) -> Result<StagedDirectory, Error> {
        let target = &target.components().collect::<PathBuf>();
        if fs::symlink_metadata(target).is_ok() {
            return StagedDirectory::inside(target);
        }
        create_durably(parent(target))?;
        let prefix = format!(".{}.", target.file_name().unwrap_or_default().to_string_lossy());
        Ok(StagedDirectory { directory: temporary(parent(target), &prefix)?, target: target.into(), claim: None })
    }

    /// Like `new`, for a data directory. Creates an absent target at once, so that a node notices an interruption.
    pub fn for_node(target: &Path) -> Result<StagedDirectory, Error> {
        let staged = StagedDirectory::inside(&target.components().collect::<PathBuf>())?;
        // As at a node's first start. This fails on a volume that belongs to another user.
        let _ = fs::set_permissions(target, Permissions::from_mode(0o700));
        Ok(staged)
    }

    /// Stages inside the target, and deletes the files of a killed command.
    fn inside(target: &Path) -> Result<StagedDirectory, Error> {
        let created = create_durably(target)?.then(|| target.into());
        let claim = Claim { lock: File::open(target).map_err(io_at("open", target))?, created };
        // Some network file systems have no locks.
        if let Err(TryLockError::WouldBlock) = claim.lock.try_lock() {
            return Err(Error::NotEmpty(target.into()));
        }
        let abandoned = incomplete_entries(target)?;
        // The new directory comes first, so that the target never looks unused.
        let directory = temporary(target, INCOMPLETE_PREFIX)?;
        sync_directory(target)?;
        for path in abandoned.iter().map(|name| target.join(name)) {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(io_at("delete", &path))?;
        }
        Ok(StagedDirectory { directory, target: target.into(), claim: Some(claim) })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Moves the files to the target, durably. Readers recognise a complete target by the file `last`.
    pub fn publish(self, last: &str) -> Result<(), Error> {
        let (staged, target) = (self.directory.path(), &self.target);
        sync_directory(staged)?;
        if self.claim.is_none() {
            fs::rename(staged, target).map_err(io_at("create", target))?;
            // The temporary name no longer exists, so there is nothing to delete.
            let _ = self.directory.keep();
            return sync_directory(parent(target));
        }
        incomplete_entries(target)?;
        let mut names = entries(staged)?;
        names.sort_by_key(|name| name == last);
        write_private(&staged.join(MOVES), names.join(OsStr::new("\n")).as_encoded_bytes())?;
        sync_directory(staged)?;
        let moved = names.iter().try_for_each(|name| {
            if name == last {
                sync_directory(target)?;
            }
            fs::rename(staged.join(name), target.join(name)).map_err(io_at("write to", target))
        });
        moved.and_then(|()| sync_directory(target)).inspect_err(|_| {
            for name in names.iter().rev() {
                let _ = fs::rename(target.join(name), staged.join(name));
            }
        })
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn temporary(parent: &Path, prefix: &str) -> Result<TempDir, Error> {
    let directory =
        tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
    directory.map_err(io_at("write to", parent))
}

/// Creates a directory and its missing parents, so that they survive a power failure. Returns whether it was missing.
fn create_durably(path: &Path) -> Result<bool, Error> {
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound && parent(path) != path => create_durably(parent(path))?,
        found => return found.map(|_| false).map_err(io_at("open", path)),
    };
    match fs::create_dir(path) {
        Err(_) if path.is_symlink() => Err(io_at("follow the link", path)(ErrorKind::NotFound.into())),
        Err(error) if !path.is_dir() => Err(io_at("create", path)(error)),
        created => sync_directory(parent(path)).map(|()| created.is_ok()),
    }
}

fn entries(directory: &Path) -> Result<Vec<OsString>, Error> {
    let names: io::Result<_> =
        fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
    names.map_err(io_at("list", directory))
}

/// Returns the names that unfinished commands have in a target, with their staged directories last. Fails if the target contains
/// anything else.
fn incomplete_entries(target: &Path) -> Result<Vec<OsString>, Error> {
    let names = entries(target)?.into_iter().filter(|name| name != LOST_AND_FOUND);
    let (staged, others): (Vec<_>, Vec<_>) =
        names.partition(|name| name.to_string_lossy().starts_with(INCOMPLETE_PREFIX));
    let moved: Vec<OsString> = staged.iter().flat_map(|name| half_moved(&target.join(name))).collect();
    if others.iter().all(|name| moved.contains(name)) {
        Ok([others, staged].concat())
    } else {
        Err(Error::NotEmpty(target.into()))
    }
}

/// Returns the names that have moved out of a staged directory, unless the last one has, which completed the target.
fn half_moved(staged: &Path) -> Vec<OsString> {
    let moves = fs::read_to_string(staged.join(MOVES)).unwrap_or_default();
    let is_left = |name: &&str| staged.join(name).exists();
    let is_unfinished = moves.lines().next_back().as_ref().is_some_and(is_left);
    moves.lines().filter(|name| is_unfinished && !is_left(name)).map(OsString::from).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    fn filled(staged: Result<StagedDirectory, Error>) -> StagedDirectory {
        let staged = staged.unwrap();
        ["data", "last"].iter().for_each(|name| fs::write(staged.path().join(name), name).unwrap());
        staged
    }

    fn names(directory: &Path) -> Vec<OsString> {
        let mut names = entries(directory).unwrap();
        names.sort();
        names
    }

    #[test]
    fn an_existing_directory_is_filled_in_place_without_a_write_to_its_parent() {
        let root = tempfile::tempdir().unwrap();
        let [volume, link] = ["volume", "link"].map(|name| root.path().join(name));
        fs::create_dir_all(volume.join(LOST_AND_FOUND)).unwrap();
        symlink("volume", &link).unwrap();
        let (inode, staged) = (fs::metadata(&volume).unwrap().ino(), filled(StagedDirectory::new(&link)));
        assert_eq!(names(root.path()), ["link", "volume"]);
        assert!(matches!(StagedDirectory::new(&volume), Err(Error::NotEmpty(_))), "it is in use");
        staged.publish("last").unwrap();
        assert_eq!(names(&volume), ["data", "last", LOST_AND_FOUND]);
        assert!(link.is_symlink() && fs::metadata(&volume).unwrap().ino() == inode);
    }

    #[test]
    fn a_failure_leaves_nothing_and_a_killed_command_can_be_repeated() {
        let root = tempfile::tempdir().unwrap();
        let target = root.path().join("target");
        for begin in [StagedDirectory::new, StagedDirectory::for_node] {
            drop(filled(begin(&target)));
            assert!(names(root.path()).is_empty());
        }
        let killed = filled(StagedDirectory::inside(&target)).directory.keep();
        assert!(killed.exists() && !target.join("last").exists());
        filled(StagedDirectory::new(&target)).publish("last").unwrap();
        assert_eq!(names(&target), ["data", "last"]);
    }

    #[test]
    fn files_that_a_killed_command_has_moved_up_are_deleted_unless_they_are_complete() {
        for (moved, is_complete) in [(&["data"][..], false), (&["data", "last"], true)] {
            let target = tempfile::tempdir().unwrap();
            let killed = filled(StagedDirectory::new(target.path())).directory.keep();
            fs::write(killed.join(MOVES), "data\nlast").unwrap();
            moved.iter().for_each(|name| fs::rename(killed.join(name), target.path().join(name)).unwrap());
            assert_eq!(StagedDirectory::new(target.path()).is_err(), is_complete);
            assert_eq!(target.path().join("data").exists(), is_complete);
        }
    }

    #[test]
    fn files_that_appear_meanwhile_are_not_overwritten() {
        let target = tempfile::tempdir().unwrap();
        let staged = filled(StagedDirectory::new(target.path()));
        fs::write(target.path().join("data"), "mine").unwrap();
        assert!(matches!(staged.publish("last"), Err(Error::NotEmpty(_))));
        assert_eq!(fs::read_to_string(target.path().join("data")).unwrap(), "mine");
        assert_eq!(names(target.path()), ["data"]);
    }
}
