//! Files of whole actors of one type. A file is rows and nothing else; all numbers are little-endian:
//!
//! | offset | bytes | row |
//! |---|---|---|
//! | 0 | 8 | the key |
//! | 8 | 8 | messages handled |
//! | 16 | 4 | faults |
//! | 20 | | the state, in the layout of the type's schema; if that grows, a `u32` with its packed size and the packed state |

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};

use ringhold_actor::former::Version;
use ringhold_actor::id::{Form, Key};
use ringhold_actor::registry::STATE_BYTES_MAX;
use ringhold_actor::schema::Schema;
use ringhold_actor::schema::packed::Packing;
use ringhold_table::Row;

use super::{Error, damaged, io_at};
use crate::client::{Client, Edited, ImportOptions};

const HEAD_BYTES: usize = 20;
const BUFFER_BYTES: usize = 256 << 10;

/// A file that is being written.
pub struct RowWriter {
    out: BufWriter<File>,
    path: PathBuf,
    schema: Schema,
    packing: Packing,
    actors: u64,
    hasher: crc32fast::Hasher,
}

impl RowWriter {
    /// Begins to write to an empty file. Errors call it `path`.
    pub fn new(file: File, path: PathBuf, schema: Schema) -> RowWriter {
        let out = BufWriter::with_capacity(BUFFER_BYTES, file);
        RowWriter {
            out,
            path,
            packing: Packing::of(&schema.state),
            schema,
            actors: 0,
            hasher: crc32fast::Hasher::new(),
        }
    }

    pub fn push(&mut self, row: &Row<'_>) -> Result<(), Error> {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&row.key.0.to_le_bytes());
        head[8..16].copy_from_slice(&row.handled.to_le_bytes());
        head[16..].copy_from_slice(&row.faults.to_le_bytes());
        let mut buffer = Vec::new();
        let state = self.packing.exported(row.state, &mut buffer).map_err(|_| no_state(&self.path, row.key))?;
        for bytes in [&head, state] {
            self.hasher.update(bytes);
            self.out.write_all(bytes).map_err(io_at("write", &self.path))?;
        }
        self.actors += 1;
        Ok(())
    }

    /// Ends the file, and returns it with its checksum.
    pub fn end(self) -> Result<(RowFile, u32), Error> {
        let RowWriter { out, path, schema, actors, hasher, .. } = self;
        let file = out.into_inner().map_err(|error| io_at("write", &path)(error.into_error()))?;
        Ok((RowFile { schema, actors, timers: None, file, path }, hasher.finalize()))
    }
}

/// The messages of actors to themselves.
#[derive(Default)]
pub struct Timers(HashMap<Key, Vec<Timer>>);

struct Timer {
    due_us: u64,
    stamp: u64,
    /// It may be packed.
    message: Box<[u8]>,
}

impl Timers {
    pub fn push(&mut self, key: Key, due_us: u64, stamp: u64, message: &[u8]) {
        let timer = Timer { due_us, stamp, message: message.into() };
        self.0.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(timer);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Encodes an actor's timers as an import takes them.
    fn encode(&self, key: Key) -> Vec<u8> {
        let timers = self.0.get(&key).map_or(&[][..], Vec::as_slice);
        let mut encoded = (timers.len() as u32).to_le_bytes().to_vec();
        for Timer { due_us, stamp, message } in timers {
            encoded.extend(due_us.to_le_bytes().into_iter().chain(stamp.to_le_bytes()));
            encoded.extend_from_slice(message);
        }
        encoded
    }
}

/// A complete file. It stays open, so that the verified bytes are the imported ones.
pub struct RowFile {
    pub schema: Schema,
    pub actors: u64,
    /// The timers that are imported with the rows.
    pub timers: Option<Timers>,
    pub(super) file: File,
    pub(super) path: PathBuf,
}

impl RowFile {
    /// Reads the whole file, and checks its size, its checksum and every state. Calls `progress` with the rows done.
    pub(super) fn verify(&self, crc32: &str, progress: &mut dyn FnMut(u64)) -> Result<(), Error> {
        let found = self.file.metadata().map_err(io_at("read", &self.path))?.len();
        let expected = u128::from(self.actors) * (HEAD_BYTES + self.schema.state.size()) as u128;
        if u128::from(found) != expected && !self.schema.state.grows() {
            return Err(damaged(
                &self.path,
                format!("it has {found} bytes, and {} actors take {expected}", self.actors),
            ));
        }
        let (mut reader, mut hasher, mut invalid) = (self.reader()?, crc32fast::Hasher::new(), None);
        let mut read = 0;
        for done in 0..self.actors {
            let row = reader.next()?;
            invalid = invalid.or((!self.schema.state.accepts(row.state)).then_some(row.key));
            hasher.update(&reader.bytes);
            read += reader.bytes.len() as u64;
            progress(done);
        }
        if read != found || u32::from_str_radix(crc32, 16) != Ok(hasher.finalize()) {
            return Err(damaged(&self.path, "its checksum does not match"));
        }
        invalid.map_or(Ok(()), |key| Err(no_state(&self.path, key)))
    }

    /// Converts all rows to the layout `now`, in a temporary file.
    pub fn converted(&self, version: &Version, now: &Schema) -> Result<RowFile, Error> {
        let folder = std::env::temp_dir();
        let file = tempfile::tempfile_in(&folder).map_err(io_at("write", &folder))?;
        let (mut reader, mut writer) = (self.reader()?, RowWriter::new(file, folder, now.clone()));
        for _ in 0..self.actors {
            let row = reader.next()?;
            let state = version.state(row.state).map_err(|why| {
                let key = self.schema.key_in_state(row.key, row.state).with_form(Form::split(row.handled).1);
                let actor = format!("{} {key}", now.name);
                Error::NotConverted { actor, why }
            })?;
            writer.push(&Row { state: &state, ..row })?;
        }
        Ok(writer.end()?.0)
    }

    /// Imports all rows into the client's cluster. Calls `progress` with the rows done.
    pub async fn import(
        &self,
        client: &Client,
        options: ImportOptions,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Edited, Error> {
        let (mut reader, mut import) = (self.reader()?, client.import(&self.schema, options));
        for done in 0..self.actors {
            let row = reader.next()?;
            let timers = self.timers.as_ref().map(|timers| timers.encode(row.key));
            import.push_with_timers(row, timers.as_deref()).await?;
            progress(done);
        }
        Ok(import.finish().await?)
    }

    fn reader(&self) -> Result<RowReader<'_>, Error> {
        (&self.file).rewind().map_err(io_at("read", &self.path))?;
        Ok(RowReader {
            from: BufReader::with_capacity(BUFFER_BYTES, &self.file),
            path: &self.path,
            packing: Packing::of(&self.schema.state),
            bytes: Vec::new(),
            plain: Vec::new(),
        })
    }
}

struct RowReader<'a> {
    from: BufReader<&'a File>,
    path: &'a Path,
    packing: Packing,
    /// The last row as it is in the file, and its state if that was packed.
    bytes: Vec<u8>,
    plain: Vec<u8>,
}

impl RowReader<'_> {
    fn next(&mut self) -> Result<Row<'_>, Error> {
        self.bytes.clear();
        self.read_up_to(HEAD_BYTES + if self.packing.grows() { size_of::<u32>() } else { 0 })?;
        let word = |at: usize| u64::from_le_bytes(*self.bytes[at..].first_chunk().expect("the head is complete"));
        let (key, handled, faults) = (Key(word(0)), word(8), (word(12) >> 32) as u32);
        let state_bytes =
            self.packing.exported_bytes(&self.bytes[HEAD_BYTES..]).filter(|bytes| *bytes <= 2 * STATE_BYTES_MAX);
        self.read_up_to(HEAD_BYTES + state_bytes.ok_or_else(|| no_state(self.path, key))?)?;
        let state = self.packing.plain(self.packing.imported(&self.bytes[HEAD_BYTES..]), &mut self.plain);
        Ok(Row { key, handled, faults, state: state.map_err(|_| no_state(self.path, key))? })
    }

    fn read_up_to(&mut self, end: usize) -> Result<(), Error> {
        let start = self.bytes.len();
        self.bytes.resize(end, 0);
        self.from.read_exact(&mut self.bytes[start..]).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => damaged(self.path, "it ends before its last actor"),
            _ => io_at("read", self.path)(error),
        })
    }
}

fn no_state(path: &Path, key: Key) -> Error {
    damaged(path, format!("actor {key} has no state of its type"))
}
