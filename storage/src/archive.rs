//! The archive that `storage export` writes: a node's checkpoints in a single file, to store them elsewhere or to move the node to
//! another machine.
//!
//! The file consists of a 40-byte header followed by frames. All numbers are little-endian.
//!
//! | offset | bytes | header |
//! |---|---|---|
//! | 0 | 8 | `rhexport` |
//! | 8 | 4 | format version |
//! | 12 | 4 | the number of checkpoints in the file |
//! | 16 | 16 | the node's id |
//! | 32 | 4 | 0, or 1 if the node had more data than the file contains |
//! | 36 | 4 | crc32 of the preceding bytes |
//!
//! | offset | bytes | frame |
//! |---|---|---|
//! | 0 | 4 | crc32 of the frame's number in the file (u64, from 0) and of the rest of the frame |
//! | 4 | 4 | the frame's kind |
//! | 8 | 4 | `len`, at most 65,536 |
//! | 12 | `len` | the content |
//!
//! | kind | content |
//! |---|---|
//! | `0xffffffff` | a checkpoint begins: epoch u64, time u64 (µs since the Unix epoch), ring pairs u32; device name |
//! | 0, 1, 2 + n | its metadata, the node's part, the part of ring pair n: see `docs/internals/storage.md` |
//! | `0xfffffffe` | the checkpoint ends |
//! | `0xfffffffd` | the file ends |
//!
//! Each checkpoint is self-contained: a chain is exported as one equivalent full checkpoint. The frames of a part are
//! in order. Frames of different parts may be interleaved.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};

use uuid::Uuid;

use crate::checkpoints::{self, About, Checkpoints, Part, Reader};

/// The format that this build writes. Format 1 is the same without packed states.
pub const FORMAT: u32 = 2;

const MAGIC: &[u8; 8] = b"rhexport";
const HEAD_BYTES: usize = 40;
const FRAME_BYTES: usize = 12;
const CONTENT_BYTES_MAX: usize = 64 * 1024;
const BEGINS: u32 = u32::MAX;
const ENDS: u32 = u32::MAX - 1;
const FILE_ENDS: u32 = u32::MAX - 2;

/// An error in writing, reading or importing an export file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Checkpoints(#[from] checkpoints::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a Ringhold export")]
    Foreign,
    #[error("it has format {0}, and this build of Ringhold reads {FORMAT}: use the release that wrote it")]
    OtherFormat(u32),
    #[error("it is damaged: {0}; export it again, or take an older file")]
    Damaged(String),
}

/// A checkpoint in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Archived {
    pub device: String,
    pub epoch: u64,
    pub at_us: u64,
    pub ring_pairs: u32,
    /// The total size of the checkpoint's records.
    pub bytes: u64,
}

/// The contents of an export file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contents {
    pub node_id: Uuid,
    /// Whether the file contains all of the node's data.
    pub whole: bool,
    pub checkpoints: Vec<Archived>,
}

/// Writes the checkpoints, each as a full one. `whole` records whether they are all of the node's data. Calls
/// `progress` with the bytes of records written.
pub fn write(
    store: &Checkpoints,
    node_id: Uuid,
    checkpoints: &[(String, u64)],
    whole: bool,
    out: &mut impl Write,
    progress: &mut dyn FnMut(u64),
) -> Result<(), Error> {
    let mut head = [MAGIC.as_slice(), &FORMAT.to_le_bytes(), &(checkpoints.len() as u32).to_le_bytes()].concat();
    head.extend(node_id.as_bytes());
    head.extend(u32::from(!whole).to_le_bytes());
    head.extend(crc32fast::hash(&head).to_le_bytes());
    out.write_all(&head)?;
    let (mut frames, mut done) = (Frames { out, number: 0 }, 0);
    for (device, epoch) in checkpoints {
        let manifest = store.chain(device, *epoch)?.remove(0);
        let mut begins = [epoch.to_le_bytes(), manifest.at_us.to_le_bytes()].concat();
        begins.extend(manifest.ring_pairs.to_le_bytes());
        begins.extend(device.as_bytes());
        frames.write(BEGINS, &begins)?;
        for content in store.about(&manifest)?.to_bytes().chunks(CONTENT_BYTES_MAX) {
            frames.write(checkpoints::ABOUT, content)?;
        }
        // The bytes of each part that do not fill a frame yet.
        let mut gathered: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        store.visit(device, *epoch, |part, _, mut record| {
            done += record.len() as u64;
            progress(done);
            let gathered = gathered.entry(part.number()).or_default();
            while !record.is_empty() {
                let (taken, rest) = record.split_at(record.len().min(CONTENT_BYTES_MAX - gathered.len()));
                gathered.extend(taken);
                record = rest;
                if gathered.len() == CONTENT_BYTES_MAX {
                    frames.write(part.number(), gathered)?;
                    gathered.clear();
                }
            }
            Ok::<_, Error>(())
        })?;
        for (part, content) in gathered.iter().filter(|(_, content)| !content.is_empty()) {
            frames.write(*part, content)?;
        }
        frames.write(ENDS, &[])?;
    }
    frames.write(FILE_ENDS, &[])
}

/// Reads and checks a whole file, and returns its contents. Calls `progress` with the bytes of records read.
pub fn look(from: &mut impl Read, progress: &mut dyn FnMut(u64)) -> Result<Contents, Error> {
    let mut found: Vec<Archived> = Vec::new();
    let mut done = 0;
    let (node_id, whole) = read(from, &mut |event| {
        match event {
            Event::Begins(manifest) => found.push(manifest),
            Event::Part(_, content) => {
                done += content.len() as u64;
                found.last_mut().expect("a checkpoint has begun").bytes += content.len() as u64;
                progress(done);
            }
            Event::Ends(_) => {}
        }
        Ok(())
    })?;
    Ok(Contents { node_id, whole, checkpoints: found })
}

/// Imports each checkpoint in a file, replacing the store's data for its device. If the file turns out to be damaged
/// further on, the checkpoints imported so far remain, so check it with [`look`] first. Calls `progress` with the bytes
/// of records written.
pub fn import(store: &Checkpoints, from: &mut impl Read, progress: &mut dyn FnMut(u64)) -> Result<(), Error> {
    let mut draft = None;
    let mut done = 0;
    read(from, &mut |event| {
        match event {
            Event::Begins(begun) => draft = Some(store.begin_instead(&begun.device, begun.epoch)?),
            Event::Part(part, content) => {
                done += content.len() as u64;
                progress(done);
                draft.as_mut().expect("a checkpoint has begun").append(part, content)?;
            }
            Event::Ends(about) => drop(draft.take().expect("a checkpoint has begun").commit(about)?),
        }
        Ok(())
    })?;
    Ok(())
}

enum Event<'a> {
    Begins(Archived),
    Part(Part, &'a [u8]),
    Ends(About),
}

/// Passes the contents of a file to `each`. Returns the node's id, and whether the file contains all of the node's
/// data.
fn read(from: &mut impl Read, each: &mut dyn FnMut(Event<'_>) -> Result<(), Error>) -> Result<(Uuid, bool), Error> {
    let mut head = [0; HEAD_BYTES];
    let (magic, rest) = head.split_at_mut(MAGIC.len());
    match from.read_exact(magic) {
        Ok(()) if magic == MAGIC => {}
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error.into()),
        _ => return Err(Error::Foreign),
    }
    from.read_exact(rest).map_err(cut_short)?;
    let mut fields = Reader(&head[MAGIC.len()..]);
    let mut field = || fields.u32().expect("the head has its length");
    let (format, count) = (field(), field());
    // Check the version first, because the rest of the header may differ in another version.
    if !(1..=FORMAT).contains(&format) {
        return Err(Error::OtherFormat(format));
    }
    let (bytes, crc) = head.split_at(HEAD_BYTES - 4);
    if crc32fast::hash(bytes).to_le_bytes() != crc {
        return Err(damaged("its header has a wrong checksum"));
    }
    let node_id = Uuid::from_slice(&head[16..32]).expect("sixteen bytes");
    let whole = head[32..36] == [0; 4];
    let (mut number, mut content, mut ended) = (0u64, Vec::new(), 0);
    let mut open: Option<(Archived, Vec<u8>)> = None;
    loop {
        let holds = read_frame(from, number, &mut content)?;
        number += 1;
        match (holds, &mut open) {
            (BEGINS, None) => {
                let begun = begins(&content).ok_or_else(|| damaged("a checkpoint has no name"))?;
                open = Some((begun.clone(), Vec::new()));
                each(Event::Begins(begun))?;
            }
            (ENDS, Some((begun, about))) => {
                let about = About::from_bytes(begun.at_us, begun.ring_pairs, about);
                each(Event::Ends(about.ok_or_else(|| damaged("a checkpoint's metadata cannot be read"))?))?;
                (open, ended) = (None, ended + 1);
            }
            (FILE_ENDS, None) if ended == count => break,
            (checkpoints::ABOUT, Some((_, about))) => about.extend(&content),
            (part, Some(_)) if part < FILE_ENDS => {
                each(Event::Part(Part::of(part).expect("it is not about it"), &content))?;
            }
            (holds, _) => return Err(damaged(&format!("frame {} has the unexpected kind {holds:#x}", number - 1))),
        }
    }
    match from.read(&mut [0])? {
        0 => Ok((node_id, whole)),
        _ => Err(damaged("it has trailing data")),
    }
}

fn begins(content: &[u8]) -> Option<Archived> {
    let mut from = Reader(content);
    let (epoch, at_us, ring_pairs) = (from.u64()?, from.u64()?, from.u32()?);
    let device = String::from_utf8(from.0.to_vec()).ok()?;
    Some(Archived { device, epoch, at_us, ring_pairs, bytes: 0 })
}

fn read_frame(from: &mut impl Read, number: u64, content: &mut Vec<u8>) -> Result<u32, Error> {
    let mut head = [0; FRAME_BYTES];
    from.read_exact(&mut head).map_err(cut_short)?;
    let mut fields = Reader(&head);
    let mut field = || fields.u32().expect("a frame's head has its length");
    let (crc, holds, len) = (field(), field(), field() as usize);
    if len > CONTENT_BYTES_MAX {
        return Err(damaged(&format!("frame {number} is too long")));
    }
    content.resize(len, 0);
    from.read_exact(content).map_err(cut_short)?;
    if checksum(number, &head[4..], content) != crc {
        return Err(damaged(&format!("frame {number} has a wrong checksum")));
    }
    Ok(holds)
}

struct Frames<'a, W> {
    out: &'a mut W,
    number: u64,
}

impl<W: Write> Frames<'_, W> {
    fn write(&mut self, holds: u32, content: &[u8]) -> Result<(), Error> {
        let head = [holds.to_le_bytes(), (content.len() as u32).to_le_bytes()].concat();
        self.out.write_all(&checksum(self.number, &head, content).to_le_bytes())?;
        self.out.write_all(&head)?;
        self.out.write_all(content)?;
        self.number += 1;
        Ok(())
    }
}

fn checksum(number: u64, head: &[u8], content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [&number.to_le_bytes(), head, content].iter().for_each(|bytes| hasher.update(bytes));
    hasher.finalize()
}

fn cut_short(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { damaged("it is truncated") } else { error.into() }
}

fn damaged(what: &str) -> Error {
    Error::Damaged(what.into())
}
