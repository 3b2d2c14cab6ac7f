//! Reads the records of one part of a checkpoint, packed or not.

use std::ops::Range;

use ringhold_kernels::checkpoint::{self, Record, Splitter};

use super::layout::{ABOUT, CHUNK_BYTES, PartInfo};
use super::packing::block::{self, Head};
use super::packing::run::{INDEX_BYTES, Index};
use super::{Error, Manifest, Store};

/// A position in a part. Every call must pass the manifest that lists the part.
pub(super) struct Cursor {
    part: PartInfo,
    /// The bytes of the part that are still to be read.
    unread: Range<u64>,
    /// The last chunk that was read from a packed part, with its number.
    chunk: Option<(u32, Vec<u8>)>,
    splitter: Splitter,
}

/// The memory that reads reuse.
#[derive(Default)]
pub(super) struct Buffers {
    /// The block that was read last.
    pub block: Vec<u8>,
    /// The records that were read last. The first and the last may be incomplete.
    pub records: Vec<u8>,
}

/// Why the iteration over records has ended early.
enum Stop<E> {
    Invalid(checkpoint::Error),
    Caller(E),
}

impl<E> From<checkpoint::Error> for Stop<E> {
    fn from(error: checkpoint::Error) -> Stop<E> {
        Stop::Invalid(error)
    }
}

impl Cursor {
    /// Returns a cursor at the first record of a part.
    pub fn new(part: PartInfo) -> Cursor {
        let start = if part.is_run() { INDEX_BYTES as u64 } else { 0 };
        Cursor { part, unread: start..part.bytes, chunk: None, splitter: Splitter::default() }
    }

    pub fn part(&self) -> PartInfo {
        self.part
    }

    pub fn is_at_end(&self) -> bool {
        self.unread.is_empty()
    }

    /// Continues with a range from the run's [`Index`].
    pub fn seek(&mut self, range: Range<u64>) {
        self.unread = range;
    }

    /// Frees the memory of the last chunk.
    pub fn forget_chunk(&mut self) {
        self.chunk = None;
    }

    /// Reads the index of a run. The cursor is then at the run's first record.
    pub fn read_index(&mut self, store: &Store, manifest: &Manifest) -> Result<Index, Error> {
        assert!(self.part.is_run(), "only runs have an index");
        self.unread = 0..self.part.bytes;
        let mut bytes = Vec::new();
        self.copy(store, manifest, INDEX_BYTES, &mut bytes)?;
        Index::new(bytes, self.part.bytes).ok_or_else(|| self.invalid(store, manifest))
    }

    /// Appends the next block of a packed part to `out`, and returns the size of its records.
    pub fn read_block(&mut self, store: &Store, manifest: &Manifest, out: &mut Vec<u8>) -> Result<usize, Error> {
        let start = out.len();
        self.copy(store, manifest, block::HEAD_BYTES, out)?;
        let head = Head::read(&out[start..]).map_err(|_| self.invalid(store, manifest))?;
        self.copy(store, manifest, head.body_bytes, out)?;
        Ok(head.record_bytes)
    }

    /// Reads the next block or chunk into [`Buffers::records`].
    pub fn read(&mut self, store: &Store, manifest: &Manifest, buffers: &mut Buffers) -> Result<(), Error> {
        assert!(!self.is_at_end(), "the part has been read");
        if manifest.is_packed() && self.part.number != ABOUT {
            buffers.block.clear();
            self.read_block(store, manifest, &mut buffers.block)?;
            block::unpack(&buffers.block, &mut buffers.records).map_err(|_| self.invalid(store, manifest))?;
        } else {
            buffers.records = store.chunk(manifest, self.part, (self.unread.start / CHUNK_BYTES as u64) as u32)?;
            self.unread.start += buffers.records.len() as u64;
        }
        Ok(())
    }

    /// Like [`Cursor::read`], and calls `each` with every record that is now complete.
    pub fn step<E: From<Error>>(
        &mut self,
        store: &Store,
        manifest: &Manifest,
        buffers: &mut Buffers,
        mut each: impl FnMut(&Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.read(store, manifest, buffers)?;
        let mut fed = self.splitter.feed(&buffers.records, |record, bytes| each(&record, bytes).map_err(Stop::Caller));
        if fed.is_ok() && self.is_at_end() {
            fed = self.splitter.finish().map_err(Stop::Invalid);
        }
        fed.map_err(|stop| match stop {
            Stop::Invalid(error) => Error::from(manifest.damage(error.to_string())).into(),
            Stop::Caller(error) => error,
        })
    }

    /// Appends the next `count` bytes of the part to `out`.
    fn copy(&mut self, store: &Store, manifest: &Manifest, count: usize, out: &mut Vec<u8>) -> Result<(), Error> {
        let end = self.unread.start + count as u64;
        if end > self.unread.end {
            return Err(self.invalid(store, manifest));
        }
        while self.unread.start < end {
            let number = (self.unread.start / CHUNK_BYTES as u64) as u32;
            let chunk = match &mut self.chunk {
                Some((cached, chunk)) if *cached == number => chunk,
                other => &mut other.insert((number, store.chunk(manifest, self.part, number)?)).1,
            };
            let rest = &chunk[(self.unread.start % CHUNK_BYTES as u64) as usize..];
            let taken = rest.len().min((end - self.unread.start) as usize);
            out.extend_from_slice(&rest[..taken]);
            self.unread.start += taken as u64;
        }
        Ok(())
    }

    fn invalid(&self, store: &Store, manifest: &Manifest) -> Error {
        let damage = manifest.damage(format!("{} cannot be unpacked at byte {}", self.part, self.unread.start));
        store.suspect(manifest, &damage);
        damage.into()
    }
}
