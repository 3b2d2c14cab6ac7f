//! The node's data directory.
//!
//! | name | contents |
//! |---|---|
//! | `VERSION` | the format version of the directory |
//! | `LOCK` | locked while a node uses the directory; contains its process id |
//! | `NODE_ID` | this node's identity, for as long as the directory exists |
//! | `tls/` | certificates and keys |
//! | `dead-letters/` | sled: see [`crate::dead_letters`] |
//! | `checkpoints/` | sled: see [`crate::checkpoints`] |
//! | `checkpoints.damaged/` | the same, after it was [set aside](DataFolder::set_checkpoints_aside) |
//! | `ACCEPT_LOSS.N` | see [`crate::accepted_loss`] |
//! | `control/` | sled: the cluster's Raft log, see [`crate::raft_log`] |
//! | `control.new/`, `control.old/` | the new and the old log of a [replacement](DataFolder::replace_control) |
//! | `kernels/` | compiled kernels: see [`crate::kernels`] |
//!
//! Opening never repairs a directory. One that has another version, belongs to another program or is in use is refused
//! and left unchanged. The exceptions are version 1, which had no checkpoints, and version 2, which had no control
//! plane. They are upgraded to version 3, which changes only the version number. An older build then refuses the
//! directory, instead of silently restarting the actors from nothing or running shards that have moved.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_backup::INCOMPLETE_PREFIX;
use uuid::Uuid;

use crate::opening::wait_until_closed;
use crate::shortage::Shortage;

/// The format this build reads and writes.
pub const VERSION: u32 = 3;
/// The versions without a control plane or without checkpoints. They are otherwise the same.
const VERSIONS_BEFORE: std::ops::RangeInclusive<u32> = 1..=2;

/// A directory without this file is not a data directory yet.
pub const VERSION_FILE: &str = "VERSION";
const LOCK_FILE: &str = "LOCK";
const NODE_ID_FILE: &str = "NODE_ID";
const PROBE_FILE: &str = "PROBE";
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
        if *found > VERSION { "use the newer Ringhold that wrote it, or another directory" }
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
        let found = read_version(path)?;
        probe(path)?;
        if found.is_none() {
            // The version is written last. Without it, the leftovers of an interrupted start are ignored.
            let node_id = uuid::Builder::from_random_bytes(random()).into_uuid();
            write_durably(&path.join(NODE_ID_FILE), format!("{node_id}\n").as_bytes())?;
        }
        if found != Some(VERSION) {
            write_durably(&path.join(VERSION_FILE), format!("{VERSION}\n").as_bytes())?;
        }
        let node_id = read_node_id(path)?;
        complete_replacement(path)?;
        Ok(DataFolder { path: path.clone(), node_id, _lock: Some(lock) })
    }

    /// Opens an existing directory without changing it, also on a read-only file system. No node can use it meanwhile.
    pub fn inspect(path: &Path) -> Result<DataFolder, Error> {
        let path = fs::canonicalize(path).map_err(at("resolve", path))?;
        let lock_path = path.join(LOCK_FILE);
        let lock = match File::open(&lock_path) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            file => Some(acquire(&path, file.map_err(at("open", &lock_path))?, File::try_lock_shared)?),
        };
        read_version(&path)?.ok_or_else(|| Error::NotOurs(path.clone()))?;
        Ok(DataFolder { node_id: read_node_id(&path)?, path, _lock: lock })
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
        if read_version(path)?.is_some() { read_node_id(path).map(drop) } else { is_new(path).map(drop) }
    }

    /// Returns the absolute path, with links resolved.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn node_id(&self) -> Uuid {
        self.node_id
    }

    pub fn tls_path(&self) -> PathBuf {
        self.path.join("tls")
    }

    pub fn dead_letters_path(&self) -> PathBuf {
        self.path.join("dead-letters")
    }

    pub fn checkpoints_path(&self) -> PathBuf {
        self.path.join("checkpoints")
    }

    pub fn control_path(&self) -> PathBuf {
        self.path.join(CONTROL)
    }

    pub fn kernels_path(&self) -> PathBuf {
        self.path.join("kernels")
    }

    /// Returns where the [replacement](DataFolder::replace_control) for `control/` is built.
    pub fn next_control_path(&self) -> PathBuf {
        self.path.join(NEXT_CONTROL)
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
        fs::rename(&control, &old).map_err(at("rename", &control))?;
        complete_replacement(&self.path)
    }

    /// Renames `checkpoints/`, which must be closed, to `checkpoints.damaged/`, replacing any earlier one. Returns the
    /// new path.
    pub fn set_checkpoints_aside(&self) -> Result<PathBuf, Error> {
        let (checkpoints, aside) = (self.checkpoints_path(), self.path.join("checkpoints.damaged"));
        if aside.exists() {
            fs::remove_dir_all(&aside).map_err(at("remove", &aside))?;
        }
        fs::rename(&checkpoints, &aside).map_err(at("rename", &checkpoints))?;
        Ok(aside)
    }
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
    if path.join(VERSION_FILE).exists() {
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

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    fn open(path: &Path) -> Result<DataFolder, Error> {
        DataFolder::open(path, || [7; 16])
    }

    fn scratch() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    #[test]
    fn a_new_folder_is_private_and_keeps_its_node_id() {
        let scratch = scratch();
        let path = scratch.path().join("a/b");
        let first = open(&path).unwrap().node_id();
        assert_eq!(first.get_version_num(), 4);
        let again = DataFolder::open(&path, || panic!("only a new folder needs an id")).unwrap();
        assert_eq!(again.node_id(), first);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(!path.join(PROBE_FILE).exists());
    }

    #[test]
    fn looking_at_a_folder_finds_what_opening_it_would_and_changes_nothing() {
        let scratch = scratch();
        let [new, old, foreign] = ["new", "old", "foreign"].map(|name| scratch.path().join(name));
        assert!(DataFolder::check(&new).is_ok() && !new.exists());
        drop(open(&old).unwrap());
        DataFolder::check(&old).unwrap();
        fs::write(old.join("VERSION"), "99").unwrap();
        assert!(matches!(DataFolder::check(&old), Err(Error::OtherVersion { found: 99, .. })));
        fs::create_dir(&foreign).unwrap();
        DataFolder::check(&foreign).unwrap();
        fs::write(foreign.join("file"), "mine").unwrap();
        assert!(matches!(DataFolder::check(&foreign), Err(Error::NotOurs(_))));
        assert!(matches!(DataFolder::check(&foreign.join("file")), Err(Error::NotAFolder(_))));
        assert_eq!(fs::read_dir(&foreign).unwrap().count(), 1);
    }

    #[test]
    fn an_interrupted_first_start_is_no_obstacle() {
        let scratch = scratch();
        for name in ["LOCK", "NODE_ID", "VERSION.new", "PROBE"] {
            fs::write(scratch.path().join(name), "").unwrap();
        }
        open(scratch.path()).unwrap();
    }

    #[test]
    fn another_version_is_refused_with_both_numbers() {
        let scratch = scratch();
        drop(open(scratch.path()).unwrap());
        for (version, advice) in [("4", "newer Ringhold"), ("0", "convert it")] {
            fs::write(scratch.path().join("VERSION"), version).unwrap();
            let error = open(scratch.path()).unwrap_err();
            assert!(matches!(error, Error::OtherVersion { found, .. } if found.to_string() == version));
            let text = error.to_string();
            assert!(text.contains(&format!("version {version}")) && text.contains("reads 3"), "{text}");
            assert!(text.contains(advice), "{text}");
            assert_eq!(fs::read(scratch.path().join("VERSION")).unwrap(), version.as_bytes());
        }
    }

    #[test]
    fn a_folder_from_before_there_were_checkpoints_or_a_control_plane_is_taken_over_as_it_is() {
        let scratch = scratch();
        let first = open(scratch.path()).unwrap().node_id();
        for before in ["1\n", "2\n"] {
            fs::write(scratch.path().join("VERSION"), before).unwrap();
            assert_eq!(open(scratch.path()).unwrap().node_id(), first);
            // The version number now makes an older build refuse the directory.
            assert_eq!(fs::read_to_string(scratch.path().join("VERSION")).unwrap(), "3\n");
        }
    }

    #[test]
    fn damaged_files_are_named_with_what_they_hold() {
        let scratch = scratch();
        drop(open(scratch.path()).unwrap());
        let says = |name: &str, bytes: &[u8], expected: &str| {
            let good = fs::read(scratch.path().join(name)).unwrap();
            fs::write(scratch.path().join(name), bytes).unwrap();
            let text = open(scratch.path()).unwrap_err().to_string();
            assert!(text.contains(name) && text.contains(expected), "{text}");
            fs::write(scratch.path().join(name), good).unwrap();
        };
        says("VERSION", b"one", "holds \"one\", not a format version");
        says("VERSION", b"", "holds \"\"");
        says("VERSION", &[0xff, 0xfe], "not a format version");
        says("NODE_ID", b"nobody", "not a node id");
        open(scratch.path()).unwrap();
    }

    #[test]
    fn a_file_and_a_folder_of_someone_else_are_refused_untouched() {
        let scratch = scratch();
        let file = scratch.path().join("file");
        fs::write(&file, "mine").unwrap();
        assert!(matches!(open(&file), Err(Error::NotAFolder(_))));
        assert!(matches!(open(&file.join("under")), Err(Error::NotAFolder(_))));
        assert!(matches!(open(scratch.path()), Err(Error::NotOurs(_))));
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 1);
    }

    /// Not a real test: the next test runs it as a child process.
    #[test]
    fn holds_the_folder_named_in_the_environment() {
        let Some(path) = std::env::var_os("RINGHOLD_TEST_HOLD") else { return };
        let _held = open(Path::new(&path)).unwrap();
        println!("\nheld");
        let _ = io::stdin().read(&mut [0]);
    }

    #[test]
    fn a_folder_held_by_another_process_names_it_until_it_dies() {
        let scratch = scratch();
        let mut other = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "--nocapture", "folder::tests::holds_the_folder_named_in_the_environment"])
            .env("RINGHOLD_TEST_HOLD", scratch.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = io::BufRead::lines(io::BufReader::new(other.stdout.take().unwrap()));
        assert!(lines.any(|line| line.unwrap() == "held"));
        let text = open(scratch.path()).unwrap_err().to_string();
        assert!(text.contains(&format!("in use by process {}", other.id())), "{text}");
        other.kill().unwrap();
        other.wait().unwrap();
        open(scratch.path()).unwrap();
    }

    #[test]
    fn a_process_on_another_machine_is_not_taken_for_one_here() {
        let scratch = scratch();
        let _held = open(scratch.path()).unwrap();
        fs::write(scratch.path().join(LOCK_FILE), "1\nelsewhere\n").unwrap();
        let text = open(scratch.path()).unwrap_err().to_string();
        assert!(text.contains("in use by process 1 on machine elsewhere: stop it"), "{text}");
    }

    #[test]
    fn what_takes_the_place_of_the_control_data_does_so_though_the_process_dies_in_the_middle() {
        let scratch = scratch();
        let folder = open(scratch.path()).unwrap();
        let has = |name: &str| fs::read_to_string(scratch.path().join(name).join("log")).ok();
        let make = |path: PathBuf, text: &str| {
            fs::create_dir(&path).unwrap();
            fs::write(path.join("log"), text).unwrap();
        };
        make(folder.control_path(), "first");
        make(folder.next_control_path(), "second");
        folder.replace_control().unwrap();
        assert_eq!([has("control"), has("control.old")], [Some("second".into()), Some("first".into())]);

        make(folder.next_control_path(), "third");
        drop(folder);
        drop(open(scratch.path()).unwrap());
        assert_eq!(has("control").unwrap(), "second", "it may not be complete");
        fs::remove_dir_all(scratch.path().join("control.old")).unwrap();
        fs::rename(scratch.path().join("control"), scratch.path().join("control.old")).unwrap();
        drop(open(scratch.path()).unwrap());
        assert_eq!([has("control"), has("control.old")], [Some("third".into()), Some("second".into())]);
    }

    #[test]
    fn readers_share_a_directory_and_keep_a_node_out() {
        let scratch = scratch();
        drop(open(scratch.path()).unwrap());
        let _readers = [(); 2].map(|()| DataFolder::inspect(scratch.path()).unwrap());
        assert!(open(scratch.path()).unwrap_err().to_string().contains("in use by a `ringhold storage` command"));
    }

    #[test]
    fn one_process_cannot_hold_a_folder_twice() {
        let scratch = scratch();
        let _held = open(scratch.path()).unwrap();
        let text = open(scratch.path()).unwrap_err().to_string();
        assert!(text.contains(&format!("process {}", std::process::id())), "{text}");
    }

    #[test]
    fn a_full_disk_is_found_at_the_start() {
        let scratch = scratch();
        // Every write to /dev/full fails with ENOSPC, as the disk's would.
        std::os::unix::fs::symlink("/dev/full", scratch.path().join(PROBE_FILE)).unwrap();
        let error = open(scratch.path()).unwrap_err();
        assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
        assert!(error.to_string().contains("no space is left"), "{error}");
        assert!(!scratch.path().join(VERSION_FILE).exists());
    }

    #[test]
    fn no_permission_is_said_so() {
        let scratch = scratch();
        if user() == 0 {
            // Root may write anywhere except in the kernel's own file systems.
            let text = open(Path::new("/proc/ringhold")).unwrap_err().to_string();
            assert!(text.contains("/proc/ringhold"), "{text}");
        } else {
            fs::set_permissions(scratch.path(), Permissions::from_mode(0o500)).unwrap();
            assert!(matches!(open(&scratch.path().join("new")), Err(Error::NoPermission { .. })));
            fs::set_permissions(scratch.path(), Permissions::from_mode(0o700)).unwrap();
        }
        let error = at("create", Path::new("x"))(io::Error::from_raw_os_error(13));
        assert!(error.to_string().contains(&format!("id {}", user())), "{error}");
        assert!(matches!(at("create", Path::new("x"))(io::Error::from_raw_os_error(30)), Error::ReadOnly(_)));
    }
}
