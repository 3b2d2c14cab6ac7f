//! The file in which `actor changes` keeps its place.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::cli::exit::{self, Failure};
use crate::client::Cursor;

/// Longer than any cursor.
const CURSOR_BYTES_MAX: u64 = 1 << 20;
/// How often a cursor is stored that has advanced without a line of output. One that is too old would begin with the whole table.
const QUIET_STORE_INTERVAL: Duration = Duration::from_secs(5);

pub struct CursorFile {
    path: PathBuf,
    /// The file's content, and when it was written.
    stored: String,
    stored_at: Instant,
}

impl CursorFile {
    /// Reads the file. Returns no cursor if it does not exist or is empty.
    pub fn open(path: &Path) -> Result<(CursorFile, Option<Cursor>), Failure> {
        let wrong = |what: String| Failure::usage(format!("--cursor {}: {what}", path.display()));
        let mut bytes = Vec::new();
        // A device such as /dev/null must not be replaced.
        if path.exists() && !path.is_file() {
            return Err(wrong("not a regular file".into()));
        }
        match File::open(path).and_then(|file| file.take(CURSOR_BYTES_MAX).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(wrong(error.to_string())),
            _ => {}
        }
        let stored = String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').trim().to_owned();
        let cursor = (!stored.is_empty()).then(|| stored.parse()).transpose().map_err(|_| {
            wrong(
                "the file contains no cursor, and is left unchanged. Name another file, or delete this one to begin \
                 again"
                    .into(),
            )
        })?;
        Ok((CursorFile { path: path.into(), stored, stored_at: Instant::now() }, cursor))
    }

    /// Returns whether a cursor is worth storing although no line was printed since the last.
    pub fn is_stale(&self) -> bool {
        self.stored_at.elapsed() >= QUIET_STORE_INTERVAL
    }

    /// Replaces the file atomically, unless it has this cursor.
    pub fn store(&mut self, cursor: &Cursor) -> Result<(), Failure> {
        let text = cursor.to_string();
        if text != self.stored {
            self.replace(&text).map_err(|error| {
                Failure::new(exit::FAILED, format!("cannot write the cursor to {}: {error}", self.path.display()))
            })?;
            (self.stored, self.stored_at) = (text, Instant::now());
        }
        Ok(())
    }

    fn replace(&self, text: &str) -> io::Result<()> {
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let opened = File::open(folder)?;
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        writeln!(file, "{text}")?;
        file.as_file().sync_all()?;
        file.persist(&self.path)?;
        opened.sync_all()
    }
}
