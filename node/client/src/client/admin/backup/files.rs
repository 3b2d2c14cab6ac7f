//! Private files, and directories that appear either complete or not at all.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use super::Error;

/// A temporary directory beside its target. Dropping it deletes it with its contents, unless it was published.
pub struct StagedDirectory {
    directory: tempfile::TempDir,
    target: PathBuf,
    parent: PathBuf,
}

impl StagedDirectory {
    /// Fails unless the target is absent or empty.
    pub fn new(target: &Path) -> Result<StagedDirectory, Error> {
        match fs::read_dir(target).map(|mut entries| entries.next().is_some()) {
            Ok(true) => return Err(Error::NotEmpty(target.into())),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_at("list", target)(error)),
            _ => {}
        }
        let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        fs::create_dir_all(parent).map_err(io_at("create", parent))?;
        let prefix = format!(".{}.", target.file_name().unwrap_or_default().to_string_lossy());
        let directory =
            tempfile::Builder::new().prefix(&prefix).permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
        Ok(StagedDirectory {
            directory: directory.map_err(io_at("write to", parent))?,
            target: target.into(),
            parent: parent.into(),
        })
    }

    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Renames the directory to its target, atomically and durably.
    pub fn publish(self) -> Result<(), Error> {
        sync_directory(self.directory.path())?;
        fs::rename(self.directory.path(), &self.target).map_err(io_at("create", &self.target))?;
        // The temporary name no longer exists, so there is nothing to delete.
        let _ = self.directory.keep();
        sync_directory(&self.parent)
    }
}

/// Makes the entries of a directory durable.
pub fn sync_directory(directory: &Path) -> Result<(), Error> {
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(io_at("sync", directory))
}

/// Creates a file that only its owner can read, because it will contain the state of actors.
pub fn create_private(path: &Path) -> Result<File, Error> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(io_at("create", path))
}

/// Creates such a file, and durably writes its contents.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    let mut file = create_private(path)?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(io_at("write", path))
}

pub(super) fn io_at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let path = path.to_path_buf();
    move |source| Error::Io { action, path, source }
}
