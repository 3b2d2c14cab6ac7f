//! The file in which `actor changes` keeps its place.
//!
//! The file must not pass lines that are still unread in a pipe: if the reader fails, they are lost with the pipe. So a
//! cursor is stored only once the reader has taken all output before it.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};

use crate::client::Cursor;
use crate::exit::{self, Failure};

/// Longer than any cursor.
const CURSOR_BYTES_MAX: u64 = 1 << 20;

pub struct CursorFile {
    path: PathBuf,
    /// The file's content.
    stored: String,
    /// How many bytes have been printed.
    printed: u64,
    /// The cursors that wait for the reader, each with the number of bytes before it.
    waiting: VecDeque<(u64, String)>,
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
        Ok((CursorFile { path: path.into(), stored, printed: 0, waiting: VecDeque::new() }, cursor))
    }

    /// Counts bytes that the output has accepted.
    pub fn count(&mut self, bytes: usize) {
        self.printed += bytes as u64;
    }

    /// Adds a cursor that covers everything printed so far.
    pub fn add(&mut self, cursor: &Cursor) {
        if self.waiting.back().is_some_and(|(before, _)| *before == self.printed) {
            self.waiting.pop_back();
        }
        self.waiting.push_back((self.printed, cursor.to_string()));
    }

    /// Returns whether a cursor waits to be stored.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Replaces the file atomically with the newest cursor that the reader of `output` has reached.
    pub fn store(&mut self, output: BorrowedFd<'_>) -> Result<(), Failure> {
        let read = self.printed.saturating_sub(unread(output).unwrap_or(u64::MAX));
        let reached = self.waiting.partition_point(|(before, _)| *before <= read);
        let newest = self.waiting.drain(..reached).next_back();
        if let Some((_, text)) = newest.filter(|(_, text)| *text != self.stored) {
            self.replace(&text).map_err(|error| {
                Failure::new(exit::FAILED, format!("cannot write the cursor to {}: {error}", self.path.display()))
            })?;
            self.stored = text;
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

/// Returns an upper bound on the written bytes that the reader has not taken, or `None` if that cannot be known.
pub fn unread(output: BorrowedFd<'_>) -> Option<u64> {
    match FileType::from_raw_mode(fstat(output).ok()?.st_mode) {
        // A pipe keeps its bytes after its reader has gone.
        FileType::Fifo => rustix::io::ioctl_fionread(output).ok(),
        // Node.js and some shells connect programs with sockets.
        FileType::Socket => {
            let mut queued: libc::c_int = 0;
            // SAFETY: the descriptor is open, and this request writes one `int`.
            let is_known = unsafe { libc::ioctl(output.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) } == 0;
            // A socket discards its bytes when its reader closes it.
            let is_closed = poll(&mut [PollFd::new(&output, PollFlags::empty())], Some(&Timespec::default())).ok()? > 0;
            u64::try_from(queued).ok().filter(|_| is_known && !is_closed)
        }
        _ => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use ringhold_actor::id::TypeId;

    use super::*;

    fn cursor(number: u64) -> Cursor {
        Cursor { type_id: TypeId(7), tenant: None, devices: Default::default() }.with_filter_hash(number)
    }

    /// Prints two lines, each followed by a cursor. The reader takes only the first.
    fn follows_the_reader(mut reader: impl Read, mut writer: impl Write + AsFd) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        let (mut file, stored) = (CursorFile::open(&path).unwrap().0, || CursorFile::open(&path).unwrap().1);
        let mut print = |file: &mut CursorFile, number| {
            writer.write_all(b"line\n").unwrap();
            file.count(5);
            file.add(&cursor(number));
            file.store(writer.as_fd()).unwrap();
            writer.as_fd().try_clone_to_owned().unwrap()
        };
        let output = print(&mut file, 1);
        assert_eq!((stored(), file.is_waiting()), (None, true));
        reader.read_exact(&mut [0; 5]).unwrap();
        file.store(output.as_fd()).unwrap();
        assert_eq!((stored(), file.is_waiting()), (Some(cursor(1)), false));
        print(&mut file, 2);
        drop(reader);
        file.store(output.as_fd()).unwrap();
        assert_eq!(stored(), Some(cursor(1)));
    }

    #[test]
    fn a_cursor_never_passes_unread_output() {
        let (reader, writer) = io::pipe().unwrap();
        follows_the_reader(reader, writer);
        let (reader, writer) = UnixStream::pair().unwrap();
        follows_the_reader(reader, writer);
    }
}
