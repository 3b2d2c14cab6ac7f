//! Exports of actors, as directories: written from a snapshot of a running cluster, and imported into the same or
//! another cluster.
//!
//! | file | content |
//! |---|---|
//! | `export.json` | the [`Manifest`]: whose actors of which moment, and each type's schema, count and checksum |
//! | `N-TYPE.rows` | the actors of one type, as [`rows`] |
//!
//! The manifest appears last, so a directory without it is not an export.

mod manifest;
mod read;
pub mod rows;
mod write;

use std::io;
use std::path::{Path, PathBuf};

pub use manifest::{Manifest, Origin};
pub use read::Export;
pub use write::Draft;

use crate::client::admin::backup;
use crate::client::{EditError, TableError};

/// The version of the directory format that this build reads and writes.
pub const FORMAT: u32 = 1;

pub const MANIFEST: &str = "export.json";

/// Why an export was not written, read or imported.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Table(#[from] TableError),
    #[error(transparent)]
    Edit(#[from] EditError),
    /// The directory cannot be created.
    #[error(transparent)]
    Folder(#[from] backup::Error),
    #[error("cannot {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{} is not an export: {why}", folder.display())]
    NoExport { folder: PathBuf, why: String },
    #[error("{} has format {found}, and this build of Ringhold reads {FORMAT}: use the Ringhold that made it", path.display())]
    OtherFormat { path: PathBuf, found: u64 },
    #[error("{} is damaged ({what}): copy the directory again, or make another export", path.display())]
    Damaged { path: PathBuf, what: String },
    #[error("cannot convert {actor}, and nothing was changed: {why}")]
    NotConverted { actor: String, why: ringhold_actor::former::NotConverted },
    #[error("the nodes counted {counted} actors of `{name}` and sent {sent}: try again")]
    Count { name: String, counted: u64, sent: u64 },
}

fn io_at(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { what, path: path.into(), source }
}

fn damaged(path: &Path, what: impl Into<String>) -> Error {
    Error::Damaged { path: path.into(), what: what.into() }
}
