//! Encodes and decodes the records and the witness of a commit log. Pure logic, without I/O.

use std::ops::Range;

use super::FileId;
use crate::checkpoints::Reader;

const MAGIC: &[u8; 4] = b"rhlg";
const CANCELLATION_MAGIC: &[u8; 4] = b"rhlc";
/// Records begin at multiples of this.
const ALIGNMENT_BYTES: usize = 8;
/// The checksum, the magic number, the lengths of the name and of the content, the epoch, and the previous position.
const HEADER_BYTES: usize = 48;
/// No log has a file with a higher number.
pub(super) const FILE_NUMBER_MAX: u64 = u64::MAX / 2;

/// What the loss of a record means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Label {
    /// The record's own epoch. For a cancellation it is the newest epoch that remains in the log, or 0.
    pub epoch: u64,
    pub is_cancellation: bool,
}

/// The end of a record, and its label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub file: u64,
    pub end: u32,
    pub label: Label,
}

/// A valid record. Its offsets count from the start of the bytes in which it was found.
pub(super) struct Found<'a> {
    pub name: &'a str,
    pub label: Label,
    pub previous: Position,
    pub offset: usize,
    pub content: Range<usize>,
    pub end: usize,
}

impl Position {
    fn write(self, out: &mut Vec<u8>) {
        out.extend(self.file.to_le_bytes());
        [self.end, self.label.is_cancellation.into()].iter().for_each(|word| out.extend(word.to_le_bytes()));
        out.extend(self.label.epoch.to_le_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Option<Position> {
        let (file, end, is_cancellation, epoch) = (from.u64()?, from.u32()?, from.u32()? != 0, from.u64()?);
        (file <= FILE_NUMBER_MAX).then_some(Position { file, end, label: Label { epoch, is_cancellation } })
    }
}

/// Returns a record for this place, and the offset of its content in it.
pub(super) fn encode(
    file: FileId,
    offset: u64,
    name: &str,
    previous: Position,
    label: Label,
    content: &[u8],
) -> (Vec<u8>, usize) {
    let content_at = HEADER_BYTES + name.len();
    let length = (content_at + content.len()).next_multiple_of(ALIGNMENT_BYTES);
    let mut out = Vec::with_capacity(length);
    out.extend([0; 4]);
    out.extend(if label.is_cancellation { CANCELLATION_MAGIC } else { MAGIC });
    [name.len() as u32, content.len() as u32].iter().for_each(|word| out.extend(word.to_le_bytes()));
    out.extend(label.epoch.to_le_bytes());
    previous.write(&mut out);
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(content);
    out.resize(length, 0);
    let crc = checksum(file, offset, &out[4..]);
    out[..4].copy_from_slice(&crc.to_le_bytes());
    (out, content_at)
}

/// The checksum also covers the record's place, so a copy of a record is not valid anywhere else.
fn checksum(file: FileId, offset: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    [file.log, file.number, offset].iter().for_each(|word| hasher.update(&word.to_le_bytes()));
    hasher.update(bytes);
    hasher.finalize()
}

/// Decodes the record at the start of `bytes`, which were read from this offset of the file.
fn decode(file: FileId, offset: u64, bytes: &[u8]) -> Option<Found<'_>> {
    let mut from = Reader(bytes);
    let crc = from.u32()?;
    let magic = from.take(MAGIC.len()).filter(|magic| magic == MAGIC || magic == CANCELLATION_MAGIC)?;
    let (name_bytes, content_bytes) = (from.u32()? as usize, from.u32()? as usize);
    let (epoch, previous) = (from.u64()?, Position::read(&mut from)?);
    let name = str::from_utf8(from.take(name_bytes)?).ok()?;
    let content = HEADER_BYTES + name_bytes..HEADER_BYTES + name_bytes + content_bytes;
    let end = content.end.next_multiple_of(ALIGNMENT_BYTES);
    (checksum(file, offset, bytes.get(4..end)?) == crc).then_some(Found {
        name,
        label: Label { epoch, is_cancellation: magic == CANCELLATION_MAGIC },
        previous,
        offset: 0,
        content,
        end,
    })
}

pub(super) fn is_valid(file: FileId, offset: u64, bytes: &[u8]) -> bool {
    decode(file, offset, bytes).is_some()
}

/// Iterates over the valid records of a file. It skips invalid bytes, so that damage to an obsolete record costs nothing.
pub(super) fn records(file: FileId, bytes: &[u8]) -> impl Iterator<Item = Found<'_>> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let mut offsets = (next..bytes.len()).step_by(ALIGNMENT_BYTES);
        let (offset, found) =
            offsets.find_map(|offset| Some((offset, decode(file, offset as u64, &bytes[offset..])?)))?;
        next = offset + found.end;
        Some(Found { offset, content: offset + found.content.start..offset + found.content.end, end: next, ..found })
    })
}

pub(super) fn encode_witness(name: &str, last: Position) -> Vec<u8> {
    let mut out = vec![0; 4];
    last.write(&mut out);
    out.extend_from_slice(name.as_bytes());
    let crc = crc32fast::hash(&out[4..]);
    out[..4].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Returns the name of the log and the position of its last record, or `None` if the witness is damaged.
pub(super) fn read_witness(bytes: &[u8]) -> Option<(&str, Position)> {
    let mut from = Reader(bytes);
    let is_valid = from.u32()? == crc32fast::hash(from.0);
    let position = Position::read(&mut from).filter(|_| is_valid)?;
    Some((str::from_utf8(from.0).ok()?, position))
}
