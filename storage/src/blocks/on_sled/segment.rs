//! Parses one segment of sled's log, to find out how much of it sled would accept after a restart. Does no I/O.
//!
//! The format is defined by sled 0.34 (`pagecache/logger.rs` and `serialization.rs`). A segment consists of a header
//! and then records. The last record of a full segment is a *cap*, unless there is no room for one.

/// The size of a segment's header: the checksum, the segment's position in the log, and the position up to which the
/// log was stable.
pub(super) const HEADER_BYTES: usize = 20;
/// The longest header of a record. sled leaves a remainder of this size unused.
const RECORD_HEADER_BYTES_MAX: usize = 32;
/// The kind of the record that ends a segment.
const CAP: u8 = 2;

/// How much of a segment is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    /// The segment is full, and all its records are valid.
    Full,
    /// The header consists of zeros.
    Blank,
    /// The bytes at `offset` are not valid: they are either damaged or not written yet. `number` is the segment's
    /// sequence number in the log.
    Until { number: Option<u64>, offset: usize },
}

/// Parses a segment. `bytes` is shorter than `segment_bytes` at the end of the file.
pub(super) fn extent(bytes: &[u8], segment_bytes: usize) -> Extent {
    if bytes.iter().take(HEADER_BYTES).all(|byte| *byte == 0) {
        return Extent::Blank;
    }
    let Some(number) = position(bytes).map(|position| position / segment_bytes as u64) else {
        return Extent::Until { number: None, offset: 0 };
    };
    let mut offset = HEADER_BYTES;
    while segment_bytes - offset > RECORD_HEADER_BYTES_MAX {
        match record(&bytes[offset..], number) {
            Some((CAP, _)) => break,
            Some((_, length)) => offset += length,
            None => return Extent::Until { number: Some(number), offset },
        }
    }
    Extent::Full
}

/// Returns the offset of an invalid header, or of an invalid record that a valid one follows. Unlike the unwritten end of a
/// segment, that is a loss.
pub(super) fn gap(bytes: &[u8], segment_bytes: usize) -> Option<usize> {
    let Extent::Until { number, offset } = extent(bytes, segment_bytes) else { return None };
    let is_followed = |number| (offset + 1..bytes.len()).any(|at| record(&bytes[at..], number).is_some());
    number.is_none_or(is_followed).then_some(offset)
}

/// Returns the segment's position in the log, if its header is valid.
fn position(segment: &[u8]) -> Option<u64> {
    let (crc, fields) = segment.get(..HEADER_BYTES)?.split_first_chunk()?;
    let position = u64::from_le_bytes(*fields.first_chunk()?) ^ (u64::MAX >> 1);
    (!u32::from_le_bytes(*crc) == crc32fast::hash(fields)).then_some(position)
}

/// Returns the kind and the size of the record at the start of `bytes`, if it is valid and belongs to this segment.
fn record(bytes: &[u8], segment: u64) -> Option<(u8, usize)> {
    let (crc, header) = bytes.split_first_chunk()?;
    let (kind, mut rest) = header.split_first()?;
    let (length, number, _page) = (varint(&mut rest)?, varint(&mut rest)?, varint(&mut rest)?);
    if *kind == 0 || number != segment {
        return None;
    }
    let body = rest.get(..usize::try_from(length).ok()?)?;
    let header = &header[..header.len() - rest.len()];
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(body);
    hasher.update(header);
    let is_valid = !u32::from_le_bytes(*crc) == hasher.finalize();
    is_valid.then_some((*kind, crc.len() + header.len() + body.len()))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let (first, rest) = bytes.split_first()?;
    let more = match *first {
        0..=240 => 0,
        241..=248 => 1,
        first => usize::from(first) - 247,
    };
    let (tail, rest) = rest.split_at_checked(more)?;
    *bytes = rest;
    let first = u64::from(*first);
    Some(match first {
        0..=240 => first,
        241..=248 => 240 + 256 * (first - 241) + u64::from(tail[0]),
        249 => 2_288 + 256 * u64::from(tail[0]) + u64::from(tail[1]),
        _ => tail.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte)),
    })
}
