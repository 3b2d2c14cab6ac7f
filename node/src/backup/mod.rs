//! Verifying, restoring and scheduling backups. [`client::admin::backup`] takes them, and describes their files.
//!
//! A backup is restored as the data directory of a new cluster's first node. A cluster that has lost its quorum can also be
//! recovered without a backup, from the remaining data directories.

mod actors;
#[doc(hidden)]
mod recover;
#[doc(hidden)]
mod remains;
#[doc(hidden)]
mod restore;
mod retention;
mod schedule;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use ringhold_cluster::state::{DeviceNumber, Unreadable};
use ringhold_storage::backup;
use ringhold_storage::checkpoints::Mismatch;

pub(crate) use actors::{BackedUp, Item};
#[doc(hidden)]
pub use recover::Recovered;
pub(crate) use remains::Survivors;
#[doc(hidden)]
pub use remains::{Error as NotRecovered, LeftCopy, LeftDevice, Remains};
#[doc(hidden)]
pub use restore::{Restored, Verified, verify};
pub(crate) use restore::{read_state, verify_files};
pub use schedule::Schedule;

pub(crate) use crate::client::admin::backup::CONTENTS;
use crate::client::admin::backup::{BadManifest, STATE, StagedDirectory, file_of, hex, sync_directory};
pub use crate::client::admin::backup::{Contents, FORMAT, OfCluster, OfDevice, OfType, StateFile};
use crate::client::{self, Client};
use crate::config::DEVICES_MAX;
use crate::node;
use ringhold_node::membership as cluster;

/// Backs up the client's cluster, as [`Admin::backup`](client::admin::Admin::backup) does. `limit` applies to each request.
///
/// # Errors
/// No backup was made, and the directory is unchanged.
#[doc(hidden)]
pub async fn fetch(
    client: &Client,
    limit: Duration,
    folder: &Path,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Contents, Error> {
    Ok(client.admin().within(limit).backup(folder, progress).await?)
}

/// Why no backup was made or restored. Nothing was created.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Client(#[from] client::Error),
    /// No longer returned: an unexpected response is now a [`client::Error::Protocol`]. Kept for existing programs.
    #[error("unexpected response from the node: use a client of its release")]
    Answer,
    #[error("{}", client::admin::backup::Error::NotEmpty(.0.clone()))]
    NotEmpty(PathBuf),
    #[error("cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is not a backup: it contains no {CONTENTS}", .0.display())]
    NoBackup(PathBuf),
    #[error("{} is damaged ({what}): take another backup", path.display())]
    Contents { path: PathBuf, what: String },
    #[error("{} has format {found}, and this build of Ringhold reads {FORMAT}: use the Ringhold that made it", path.display())]
    OtherFormat { path: PathBuf, found: u64 },
    #[error("{} is missing: take another backup", .0.display())]
    Missing(PathBuf),
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: backup::Error },
    #[error(
        "{} is not the file in {CONTENTS}: it has {} bytes with checksum {} instead of {} with {}; take another backup",
        path.display(), found.0, found.1, told.0, told.1
    )]
    OtherFile { path: PathBuf, found: (u64, String), told: (u64, String) },
    #[error("{}: {why}", path.display())]
    State { path: PathBuf, why: Unreadable },
    #[error("{} and {CONTENTS} describe different clusters: {what}; take another backup", path.display())]
    OtherState { path: PathBuf, what: String },
    #[error("device {device} (`{name}`) holds actors whose types differ in this binary: {}", list(mismatches))]
    Types { device: DeviceNumber, name: String, mismatches: Vec<Mismatch> },
    #[error("the backup has {0} devices, and a node runs at most {DEVICES_MAX} with its own")]
    TooManyDevices(usize),
    #[error(
        "cannot restore a backup on a node that joins a cluster: remove `node.join` from its configuration until another node has joined it"
    )]
    Joins,
    #[error("a node without checkpoints cannot restore a backup: set checkpoints.enabled")]
    NoCheckpoints,
    #[error(transparent)]
    Node(Box<node::Error>),
    #[error(transparent)]
    Cluster(#[from] cluster::Error),
}

impl From<client::admin::backup::Error> for Error {
    fn from(error: client::admin::backup::Error) -> Error {
        use client::admin::backup::Error::{Client, Io, NotEmpty};
        match error {
            Client(error) => Error::Client(error),
            NotEmpty(path) => Error::NotEmpty(path),
            Io { action, path, source } => Error::Io { what: action, path, source },
        }
    }
}

impl From<node::Error> for Error {
    fn from(error: node::Error) -> Error {
        Error::Node(Box::new(error))
    }
}

fn list(mismatches: &[Mismatch]) -> String {
    mismatches.iter().map(Mismatch::to_string).collect::<Vec<_>>().join("; ")
}

fn io_at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_path_buf();
    move |source| Error::Io { what, path, source }
}

/// Reads and checks the manifest of a backup.
fn read_manifest(directory: &Path) -> Result<Contents, Error> {
    let path = directory.join(CONTENTS);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(Error::NoBackup(directory.into())),
        read => read.map_err(io_at("read", &path))?,
    };
    Contents::parse(&bytes).map_err(|error| match error {
        BadManifest::Damaged(what) => Error::Contents { path, what },
        BadManifest::Format(found) => Error::OtherFormat { path, found },
    })
}
