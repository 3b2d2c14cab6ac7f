//! Stores files in S3-compatible storage, and fetches them.
//!
//! Backups and exports are always written to and read from a local directory. For an `s3://` URL that is a temporary [`Staging`]
//! directory: an [`Upload`] publishes it afterwards, and [`download`] fills it beforehand.
//!
//! | idea | file |
//! |---|---|
//! | the `AWS_*` variables | `settings.rs` |
//! | the operations on a bucket | `bucket.rs` |
//! | one attempt, with its timeout | `transport.rs` |
//! | publishing files completely or not at all | `upload.rs` |
//! | fetching them | `download.rs` |

mod bucket;
mod download;
mod settings;
mod transport;
mod upload;

use std::io;
use std::path::{Path, PathBuf};

pub use bucket::Bucket;
pub use download::download;
use ringhold_storage::scratch::Scratch;
pub use transport::Cause;
pub use upload::Upload;

use crate::config::S3Url;

/// The size of the parts in which large objects are uploaded and downloaded. S3 requires at least 5 MiB.
const PART_BYTES: u64 = 8 << 20;

/// The location that a URL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One object.
    File,
    /// The objects directly below a prefix. They are complete only if the manifest is among them.
    Directory { manifest: &'static str },
}

/// The temporary directory for the local copy of an upload or a download.
pub struct Staging(Scratch);

impl Staging {
    pub fn new() -> Result<Staging, Error> {
        Scratch::new(0, None).map(Staging).map_err(Error::NoStaging)
    }

    /// Returns the path of the copy, a file or a directory. It does not exist at first.
    pub fn path(&self) -> PathBuf {
        self.0.path().join("copy")
    }
}

/// Why files were not stored or fetched.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot use S3: {0}")]
    Settings(String),
    #[error("cannot get credentials for S3: {why}. Check {variables}")]
    Credentials { why: String, variables: String },
    #[error("cannot {action} {url} at {endpoint}: {cause}")]
    Request { action: &'static str, url: Box<S3Url>, endpoint: String, cause: Cause },
    #[error("cannot write to {0}: it already exists. Choose another name, or delete it")]
    Exists(S3Url),
    #[error("cannot use {0}: it names no object. Write s3://BUCKET/KEY")]
    NoKey(S3Url),
    #[error("cannot read {url}: {why}")]
    NotFound { url: S3Url, why: String },
    #[error("cannot complete {0}: another program has deleted or changed the uploaded objects")]
    Changed(S3Url),
    #[error("cannot use the temporary copy {}: {source}. TMPDIR names another directory for it", path.display())]
    Staging { path: PathBuf, source: io::Error },
    #[error("cannot create a temporary copy: {0}")]
    NoStaging(io::Error),
    #[error("the upload was interrupted")]
    Interrupted,
    /// An upload has failed. `left` describes the objects that remain.
    #[error("{cause}\n{left}")]
    Abandoned { cause: Box<Error>, left: String },
}

fn staging_error(path: &Path) -> impl Fn(io::Error) -> Error + '_ {
    move |source| Error::Staging { path: path.into(), source }
}
