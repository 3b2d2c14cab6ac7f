//! The node's data directory.
//!
//! | name | contents |
//! |---|---|
//! | `VERSION` | the format version of the directory |
//! | `LOCK` | locked while a node uses the directory; contains its process id |
//! | `NODE_ID` | this node's identity, for as long as the directory exists |
//! | `MEMBER` | see [`Membership`] |
//! | `tls/` | certificates and keys |
//! | `dead-letters/` | sled: see [`crate::dead_letters`] |
//! | `checkpoints/` | sled: see [`crate::checkpoints`] |
//! | `checkpoints.damaged/`, `dead-letters.damaged/` | the same, after they were [set aside](DataFolder::set_aside) |
//! | `ACCEPT_LOSS.N`, `set-aside/` | see [`crate::accepted_loss`] |
//! | `control/` | sled: the cluster's Raft log, see [`crate::raft_log`] |
//! | `control.new/`, `control.old/` | the new and the old log of a [replacement](DataFolder::replace_control) |
//! | `kernels/` | compiled kernels: see [`crate::kernels`] |
//!
//! Opening restores a member's `VERSION` and `NODE_ID` if they are damaged. A directory that has another version, belongs to
//! another program or is in use is refused and left unchanged.
//! The exceptions are version 1, which had no checkpoints, and version 2, which had no control
//! plane. They are upgraded to version 3, which changes only the version number. An older build then refuses the
//! directory, instead of silently restarting the actors from nothing or running shards that have moved.

mod membership;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_backup::INCOMPLETE_PREFIX;
use uuid::Uuid;

use crate::blocks::damaged_metadata;
use crate::opening::{damaged_derived_files, has_data, wait_until_closed};
use crate::shortage::Shortage;
pub use membership::Membership;

/// The format this build reads and writes.
pub const VERSION: u32 = 3;
/// The versions without a control plane or without checkpoints. They are otherwise the same.
const VERSIONS_BEFORE: std::ops::RangeInclusive<u32> = 1..=2;

/// A directory without this file is not a data directory yet.
pub const VERSION_FILE: &str = "VERSION";
const LOCK_FILE: &str = "LOCK";
const NODE_ID_FILE: &str = "NODE_ID";
const PROBE_FILE: &str = "PROBE";
const CHECKPOINTS: &str = "checkpoints";
const DEAD_LETTERS: &str = "dead-letters";
const CONTROL: &str = "control";
const NEXT_CONTROL: &str = "control.new";
const OLD_CONTROL: &str = "control.old";
/// The size of the write probe. A node that cannot write this much has too little space to start.
const PROBE_BYTES: usize = 64 * 1024;
/// Locking is retried, because a process that was just killed, or is between fork and exec, holds the lock briefly.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// An open data directory. This process has exclusive use of it until the value is dropped.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    node_id: Uuid,
    membership: Option<Membership>,
    damage: Vec<String>,
    /// Kept open for its lock, which the system releases however the process exits.
    _lock: Option<File>,
}

/// Why a data directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the data directory {} is a file, not a directory: move it away, or choose another directory", .0.display())]
    NotAFolder(PathBuf),
    #[error(
        "the directory {} is not empty and has no VERSION file, so it is not a Ringhold data directory: choose \
         another, or an empty one",
        .0.display()
    )]
    NotOurs(PathBuf),
    #[error(
        "the data directory {} has format version {found}, and this build of Ringhold reads {VERSION}: {}",
        path.display(),
        if *found > VERSION { "use the newer Ringhold that wrote it. If there was none, its file VERSION is damaged: delete that file" }
        else { "convert it with the Ringhold that wrote it, or use another directory" }
    )]
    OtherVersion { path: PathBuf, found: u32 },
    #[error(
        "{} is damaged: it holds {found:?}, not {expected}: restore the directory from a backup, or use another \
         directory",
        path.display()
    )]
    Damaged { path: PathBuf, found: String, expected: &'static str },
    #[error(
        "the data directory {} is in use by {}: stop it, or use another directory (`--data-dir`)",
        path.display(),
        holder.as_deref().unwrap_or("another process")
    )]
    Locked {
        path: PathBuf,
        /// `process 4711 (ringhold)`, or `process 4711 on machine b`, if it could be determined.
        holder: Option<String>,
    },
    #[error(
        "the data directory {} cannot be locked ({source}). Its lock keeps two nodes from using it at the same time, \
         so a node does not run without one. On NFS, mount the directory with version 4, or with version 3 and \
         `rpc.statd` running on this machine and the server; or use a directory on a local disk (`--data-dir`)",
        path.display()
    )]
    NoLock { path: PathBuf, source: io::Error },
    #[error("no permission to {doing} {}: it must belong to the user that runs the node (id {}), and be writable", path.display(), user())]
    NoPermission { doing: &'static str, path: PathBuf },
    #[error("the file system of {} is mounted read-only: choose a directory on another file system", .0.display())]
    ReadOnly(PathBuf),
    #[error(
        "no space is left on the disk of {}: could not write {PROBE_BYTES} bytes to {}; free some, or use a directory \
         on another disk",
        folder(path).display(), path.display()
    )]
    DiskFull { path: PathBuf },
    #[error("could not {doing} {}: {what}. Its files are intact", path.display())]
    Shortage { doing: &'static str, path: PathBuf, what: Shortage },
    #[error("could not {doing} {}: {source}", path.display())]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
}

impl DataFolder {
    /// Opens the directory, and creates it if it does not exist. Keeps it locked until the value is dropped.
    ///
    /// `random` provides the node id for a new directory.
    pub fn open(path: &Path, random: impl FnOnce() -> [u8; 16]) -> Result<DataFolder, Error> {
        create(path)?;
        let path = &fs::canonicalize(path).map_err(at("resolve", path))?;
        check_ours(path)?;
        let lock = lock(path)?;
        let found = Found::read(path)?;
        probe(path)?;
        let node_id = found.node_id.unwrap_or_else(|| uuid::Builder::from_random_bytes(random()).into_uuid());
        // The version is written last. Without it, the leftovers of an interrupted start are ignored.
        if read_node_id(path).ok() != Some(node_id) {
            write_durably(&path.join(NODE_ID_FILE), format!("{node_id}\n").as_bytes())?;
        }
        if found.version != Some(VERSION) {
            write_durably(&path.join(VERSION_FILE), format!("{VERSION}\n").as_bytes())?;
        }
        complete_replacement(path)?;
        Ok(DataFolder::new(path.clone(), node_id, found, Some(lock)))
    }

    fn new(path: PathBuf, node_id: Uuid, found: Found, lock: Option<File>) -> DataFolder {
        let Found { membership, mut damaged, .. } = found;
        damaged.extend([CONTROL, CHECKPOINTS].iter().flat_map(|store| damaged_metadata(&path.join(store))));
        damaged.extend(damaged_derived_files(&path.join(DEAD_LETTERS)));
        let rebuilt =
            damaged.iter().map(|file| format!("{} is damaged or missing, and can be rebuilt", file.display()));
        let lost = membership.iter().flat_map(|membership| membership.lost_files(&path));
        let lost =
            lost.map(|file| format!("{} is missing or empty, but was there when the node last ran", file.display()));
        let damage = rebuilt.chain(lost).collect();
        DataFolder { path, node_id, membership, damage, _lock: lock }
    }

    /// Opens an existing directory without changing it, also on a read-only file system. No node can use it meanwhile.
    pub fn inspect(path: &Path) -> Result<DataFolder, Error> {
        let path = fs::canonicalize(path).map_err(at("resolve", path))?;
        let lock_path = path.join(LOCK_FILE);
        let lock = match File::open(&lock_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            file => Some(acquire(&path, file.map_err(at("open", &lock_path))?, File::try_lock_shared)?),
        };
        let found = Found::read(&path)?;
        let node_id = found.node_id.ok_or_else(|| Error::NotOurs(path.clone()))?;
        Ok(DataFolder::new(path, node_id, found, lock))
    }

    /// Returns whether the path is a data directory, possibly a damaged one.
    pub fn exists(path: &Path) -> bool {
        !fs::metadata(path.join(VERSION_FILE)).is_err_and(|error| error.kind() == ErrorKind::NotFound) || was_used(path)
    }

    /// Checks whether a directory can be opened, without changing anything. A missing directory passes, because it can
    /// be created.
    pub fn check(path: &Path) -> Result<(), Error> {
        match fs::metadata(path) {
            Ok(metadata) if !metadata.is_dir() => return Err(Error::NotAFolder(path.into())),
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(at("open", path)(error)),
        }
        if Found::read(path)?.node_id.is_some() { Ok(()) } else { is_new(path).map(drop) }
    }

    /// Returns the absolute path, with links resolved.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn node_id(&self) -> Uuid {
        self.node_id
    }

    /// Returns the node's record of its cluster, unless that is missing or damaged.
    pub fn membership(&self) -> Option<&Membership> {
        self.membership.as_ref()
    }

    /// Returns whether the directory has a record of a cluster, even a damaged one.
    pub fn has_membership_file(&self) -> bool {
        self.path.join(membership::FILE).exists()
    }

    /// Describes the damaged and missing files that were found at opening. The contents of the stores are not read.
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Returns whether the checkpoint store exists. Opening it would create an empty one.
    pub fn has_checkpoint_store(&self) -> bool {
        has_data(&self.checkpoints_path().join("sled"))
    }

    pub fn tls_path(&self) -> PathBuf {
        self.path.join("tls")
    }

    pub fn dead_letters_path(&self) -> PathBuf {
        self.path.join(DEAD_LETTERS)
    }

    pub fn checkpoints_path(&self) -> PathBuf {
        self.path.join(CHECKPOINTS)
    }

    pub fn control_path(&self) -> PathBuf {
        self.path.join(CONTROL)
    }

    pub fn kernels_path(&self) -> PathBuf {
        self.path.join("kernels")
    }

    /// Returns where the [replacement](DataFolder::replace_control) for `control/` is built.
    fn next_control_path(&self) -> PathBuf {
        self.path.join(NEXT_CONTROL)
    }

    /// Removes an unfinished replacement for `control/`, and returns its path.
    pub fn begin_next_control(&self) -> Result<PathBuf, Error> {
        let next = self.next_control_path();
        if next.exists() {
            fs::remove_dir_all(&next).map_err(at("remove", &next))?;
        }
        Ok(next)
    }

    /// Replaces `control/` with `control.new/`, which must be complete and closed. The old log is kept as
    /// `control.old/`. If a crash interrupts the replacement, the next open completes it.
    pub fn replace_control(&self) -> Result<(), Error> {
        let (control, old) = (self.control_path(), self.path.join(OLD_CONTROL));
        for log in [&control, &self.next_control_path()] {
            // If this fails, the directory is not a node's log.
            let _ = File::open(log.join("sled/db")).map(|file| wait_until_closed(&file));
        }
        if old.exists() {
            fs::remove_dir_all(&old).map_err(at("remove", &old))?;
        }
        match fs::rename(&control, &old) {
            Err(error) if error.kind() == ErrorKind::NotFound => create(&old)?,
            renamed => renamed.map_err(at("rename", &control))?,
        }
        complete_replacement(&self.path)
    }

    /// Adds `.damaged` to the name of one of the directory's stores, which must be closed. Replaces any earlier store of
    /// that name, and returns the new path.
    pub fn set_aside(&self, store: &Path) -> Result<PathBuf, Error> {
        let aside = self.path.join(store).with_added_extension("damaged");
        if aside.exists() {
            fs::remove_dir_all(&aside).map_err(at("remove", &aside))?;
        }
        fs::rename(store, &aside).map_err(at("rename", store))?;
        Ok(aside)
    }
}

/// The files that identify a directory.
struct Found {
    /// `None` if the file has to be written.
    version: Option<u32>,
    /// `None` in a new directory.
    node_id: Option<Uuid>,
    membership: Option<Membership>,
    /// The files that can be rebuilt.
    damaged: Vec<PathBuf>,
}

impl Found {
    fn read(folder: &Path) -> Result<Found, Error> {
        let is_used = was_used(folder);
        let version = match read_version(folder) {
            // Each store has a format number too.
            Err(Error::Damaged { .. }) if is_used => None,
            version => version?,
        };
        let mut damaged = Vec::from_iter((version.is_none() && is_used).then(|| folder.join(VERSION_FILE)));
        let membership = Membership::read(folder).unwrap_or_else(|file| {
            damaged.push(file);
            None
        });
        let node_id = match &membership {
            _ if version.is_none() && !is_used => None,
            Some(membership) if read_node_id(folder).ok() != Some(membership.node_id) => {
                damaged.push(folder.join(NODE_ID_FILE));
                Some(membership.node_id)
            }
            _ => Some(read_node_id(folder)?),
        };
        Ok(Found { version, node_id, membership, damaged })
    }
}

/// Returns whether a node has run in the directory, judging by other files than `VERSION`.
fn was_used(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let is_complete = !entries.any(|entry| entry.file_name().to_string_lossy().starts_with(INCOMPLETE_PREFIX));
    let has_log = folder.join(NODE_ID_FILE).exists() && has_data(&folder.join(CONTROL).join("sled"));
    is_complete && (has_log || matches!(Membership::read(folder), Ok(Some(_))))
}

/// Completes an interrupted [`DataFolder::replace_control`], which leaves no `control/`.
fn complete_replacement(folder: &Path) -> Result<(), Error> {
    let (control, next) = (folder.join(CONTROL), folder.join(NEXT_CONTROL));
    if control.exists() || !next.exists() || !folder.join(OLD_CONTROL).exists() {
        return Ok(());
    }
    fs::rename(&next, &control).map_err(at("rename", &next))?;
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at("sync", folder))
}

/// Replaces a file atomically and durably: after a crash, it has either the old or the new content. Only its owner can
/// read it.
pub fn write_durably(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let new = path.with_extension("new");
    let mut options = OpenOptions::new();
    let mut file =
        options.write(true).create(true).truncate(true).mode(0o600).open(&new).map_err(at("create", &new))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(at("write", &new))?;
    fs::rename(&new, path).map_err(at("write", path))?;
    let folder = folder(path);
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(at("sync", folder))
}

fn create(path: &Path) -> Result<(), Error> {
    match fs::metadata(path) {
        Ok(metadata) if !metadata.is_dir() => return Err(Error::NotAFolder(path.into())),
        Ok(_) => return Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(at("open", path)(error)),
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at("create", path))
}

/// Returns whether a directory without a version is still empty. Fails if it contains another program's files.
fn is_new(path: &Path) -> Result<bool, Error> {
    let names = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let names: Vec<OsString> = names.map_err(at("list", path))?;
    if names.iter().any(|name| name.to_string_lossy().starts_with(INCOMPLETE_PREFIX)) {
        let source =
            io::Error::other("a restore into it is running or was interrupted. Let it finish, or run it again");
        return Err(Error::Io { doing: "use", path: path.into(), source });
    }
    let mut new = true;
    for name in names {
        // The leftovers of an interrupted first start, and the contents of a fresh ext4 volume.
        let start = ["LOCK", "PROBE", "NODE_ID", "NODE_ID.new", "VERSION.new", "lost+found"];
        if !start.iter().any(|known| name == *known) {
            return Err(Error::NotOurs(path.into()));
        }
        new &= name == "lost+found";
    }
    Ok(new)
}

/// Checks that the directory is a data directory, or can become one.
fn check_ours(path: &Path) -> Result<(), Error> {
    if DataFolder::exists(path) {
        return Ok(());
    }
    let new = is_new(path)?;
    if new {
        // The directory will contain keys. This may fail on a mounted volume that belongs to another user and is shared
        // by group, in which case the keys' own permissions must suffice.
        let _ = fs::set_permissions(path, Permissions::from_mode(0o700));
    }
    Ok(())
}

fn lock(folder: &Path) -> Result<File, Error> {
    let path = folder.join(LOCK_FILE);
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .map_err(at("open", &path))?;
    let mut file = acquire(folder, file, File::try_lock)?;
    file.set_len(0)
        .and_then(|()| file.write_all(format!("{}\n{}\n", std::process::id(), machine()).as_bytes()))
        .map_err(at("write", &path))?;
    Ok(file)
}

fn acquire(folder: &Path, mut file: File, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<File, Error> {
    let mut attempts = 1;
    loop {
        match try_lock(&file) {
            Ok(()) => break,
            Err(TryLockError::Error(source)) => return Err(Error::NoLock { path: folder.into(), source }),
            Err(TryLockError::WouldBlock) if attempts < LOCK_ATTEMPTS => {
                attempts += 1;
                std::thread::sleep(LOCK_PAUSE);
            }
            Err(TryLockError::WouldBlock) => {
                return Err(Error::Locked { path: folder.into(), holder: holder(&mut file) });
            }
        }
    }
    Ok(file)
}

/// Describes the process that holds the lock, which may be on another machine that mounts the directory over NFS.
fn holder(lock: &mut File) -> Option<String> {
    // A reader does not write its process id.
    if lock.try_lock_shared().is_ok() {
        return Some("a `ringhold storage` command".into());
    }
    let mut text = String::new();
    lock.read_to_string(&mut text).ok()?;
    let mut lines = text.lines();
    let pid: u32 = lines.next()?.trim().parse().ok()?;
    if let Some(other) = lines.next().filter(|name| *name != machine()) {
        return Some(format!("process {pid} on machine {other}"));
    }
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    Some(if name.is_empty() { format!("process {pid}") } else { format!("process {pid} ({})", name.trim()) })
}

fn machine() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the directory's version, or `None` if it has none yet. Fails if this build can neither read nor upgrade that
/// version.
fn read_version(folder: &Path) -> Result<Option<u32>, Error> {
    let path = folder.join(VERSION_FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(at("read", &path)(error)),
    };
    let text = String::from_utf8_lossy(&bytes);
    match text.trim().parse() {
        Ok(found) if found == VERSION || VERSIONS_BEFORE.contains(&found) => Ok(Some(found)),
        Ok(found) => Err(Error::OtherVersion { path: folder.into(), found }),
        Err(_) => Err(damaged(path, &text, "a format version")),
    }
}

fn read_node_id(folder: &Path) -> Result<Uuid, Error> {
    let path = folder.join(NODE_ID_FILE);
    let bytes = fs::read(&path).map_err(at("read", &path))?;
    let text = String::from_utf8_lossy(&bytes);
    text.trim().parse().map_err(|_| damaged(path, &text, "a node id (a UUID)"))
}

fn damaged(path: PathBuf, found: &str, expected: &'static str) -> Error {
    Error::Damaged { path, found: found.chars().take(40).collect(), expected }
}

/// Tests that the directory is writable, so that a problem causes a clear error at startup instead of later.
fn probe(folder: &Path) -> Result<(), Error> {
    let path = folder.join(PROBE_FILE);
    let mut options = OpenOptions::new();
    let mut file =
        options.write(true).create(true).truncate(true).mode(0o600).open(&path).map_err(at("create", &path))?;
    let written = file.write_all(&[0x5a; PROBE_BYTES]).and_then(|()| file.sync_all());
    let removed = fs::remove_file(&path);
    written.map_err(at("write", &path))?;
    removed.map_err(at("remove", &path))
}

/// Maps the I/O errors that have a remedy to dedicated variants.
fn at(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_path_buf();
    move |source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::DiskFull { path },
        ErrorKind::PermissionDenied => Error::NoPermission { doing, path },
        ErrorKind::ReadOnlyFilesystem => Error::ReadOnly(path),
        ErrorKind::NotADirectory => Error::NotAFolder(path),
        _ => match Shortage::of(&source) {
            Some(what) => Error::Shortage { doing, path, what },
            None => Error::Io { doing, path, source },
        },
    }
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}
