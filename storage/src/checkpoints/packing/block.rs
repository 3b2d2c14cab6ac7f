//! Packs records into *blocks*, and unpacks them. See `docs/internals/storage.md` for the layout.
//!
//! Consecutive records of one length differ in only a few bytes of each word. Storing each word as a column of small
//! differences halves the size that LZ4 reaches, in a fraction of its time.

use ringhold_kernels::checkpoint;

use crate::checkpoints::Reader;

/// The size of a block before its body.
pub const HEAD_BYTES: usize = 10;
const WORD_BYTES: usize = 8;
/// Longer records are left to LZ4, because large states are mostly empty.
const ROW_BYTES_MAX: usize = checkpoint::ACTOR_BYTES + 256;
/// With fewer rows, the heads of the columns cost more than they save.
const ROWS_MIN: usize = 8;
/// The most that a block expands to. A larger record continues in the next block.
const RECORD_BYTES_MAX: usize = 64 << 10;
/// Columns that take more than this part of their records are also compressed, because they may be sparse.
const COMPRESSED_FROM_PARTS: usize = 3;

/// The bytes are not a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invalid;

/// The fields before a block's body.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    is_compressed: bool,
    /// The words of each record, or 0 if the records are not stored as columns.
    columns: usize,
    pub body_bytes: usize,
    pub record_bytes: usize,
}

impl Head {
    /// Decodes the head at the start of a block. A valid head bounds the memory that its block expands to.
    pub fn read(block: &[u8]) -> Result<Head, Invalid> {
        let Some((&[compression @ 0..=1, columns], lengths)) = block.split_first_chunk() else { return Err(Invalid) };
        let mut from = Reader(lengths);
        let body_bytes = from.u32().ok_or(Invalid)? as usize;
        let record_bytes = from.u32().ok_or(Invalid)? as usize;
        let row_bytes = usize::from(columns) * WORD_BYTES;
        let fits = record_bytes <= RECORD_BYTES_MAX && (columns == 0 || record_bytes.is_multiple_of(row_bytes));
        if !fits || !(1..=record_bytes).contains(&body_bytes) {
            return Err(Invalid);
        }
        Ok(Head { is_compressed: compression == 1, columns: columns.into(), body_bytes, record_bytes })
    }
}

/// Iterates over the bytes of each record. The records must be valid.
pub fn split(mut records: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let [_, _, _, _, length @ ..] = *records.first_chunk::<{ checkpoint::HEAD_BYTES }>()?;
        let body_bytes = (u32::from_le_bytes(length) as usize).next_multiple_of(WORD_BYTES);
        records.split_off(..checkpoint::HEAD_BYTES + body_bytes)
    })
}

/// Appends valid records to `out`, as blocks and in their order.
pub fn pack(records: &[u8], out: &mut Vec<u8>) {
    let mut packed = 0;
    let mut at = 0;
    while let Some(first) = split(&records[at..]).next() {
        let rows = records[at..].chunks_exact(first.len()).take((RECORD_BYTES_MAX / first.len()).max(1));
        let head = first.first_chunk::<{ checkpoint::HEAD_BYTES }>();
        let count = rows.take_while(|row| row.first_chunk() == head).count();
        let end = at + count * first.len();
        if count >= ROWS_MIN && first.len() <= ROW_BYTES_MAX {
            push_without_columns(&records[packed..at], out);
            push_block(&records[at..end], first.len() / WORD_BYTES, out);
            packed = end;
        }
        at = end;
    }
    push_without_columns(&records[packed..], out);
}

fn push_without_columns(records: &[u8], out: &mut Vec<u8>) {
    for bytes in records.chunks(RECORD_BYTES_MAX) {
        push_block(bytes, 0, out);
    }
}

fn push_block(records: &[u8], mut columns: usize, out: &mut Vec<u8>) {
    let body = out.len() + HEAD_BYTES;
    out.resize(body, 0);
    for column in 0..columns {
        push_column(records.as_chunks().0, columns, column, out);
    }
    if columns == 0 || out.len() - body > records.len() {
        columns = 0;
        out.truncate(body);
        out.extend_from_slice(records);
    }
    let plain = &out[body..];
    let compressed = (plain.len() > records.len() / COMPRESSED_FROM_PARTS).then(|| lz4_flex::block::compress(plain));
    // A small gain is not worth the time of every reader.
    let compressed = compressed.filter(|compressed| compressed.len() < plain.len() - plain.len() / 8);
    if let Some(compressed) = &compressed {
        out.truncate(body);
        out.extend_from_slice(compressed);
    }
    let lengths = [out.len() - body, records.len()].map(|length| (length as u32).to_le_bytes());
    let head = &mut out[body - HEAD_BYTES..body];
    head[..2].copy_from_slice(&[compressed.is_some().into(), columns as u8]);
    head[2..].copy_from_slice(lengths.as_flattened());
}

type Word = [u8; WORD_BYTES];

fn push_column(words: &[Word], columns: usize, column: usize, out: &mut Vec<u8>) {
    // As signed numbers, small values on both sides of zero are close to each other.
    let values = words.chunks_exact(columns).map(|row| i64::from_le_bytes(row[column]));
    let mut least = i64::MAX;
    let mut most = i64::MIN;
    for value in values.clone() {
        least = least.min(value);
        most = most.max(value);
    }
    let width = (u64::BITS - most.abs_diff(least).leading_zeros()).div_ceil(u8::BITS) as usize;
    out.push(width as u8);
    out.extend(least.to_le_bytes());
    if width == 0 {
        return;
    }
    // Each difference is written as a whole word, whose upper bytes the next one overwrites.
    let mut at = out.len();
    out.resize(at + values.len() * width + WORD_BYTES, 0);
    let bytes = out.as_mut_slice();
    for value in values {
        *bytes[at..].first_chunk_mut().expect("there is a spare word") = value.wrapping_sub(least).to_le_bytes();
        at += width;
    }
    out.truncate(at);
}

/// Replaces `records` with the contents of the first block, and returns the bytes after that block. The caller must still
/// check that the records are valid.
pub fn unpack<'a>(blocks: &'a [u8], records: &mut Vec<u8>) -> Result<&'a [u8], Invalid> {
    let head = Head::read(blocks)?;
    let (mut body, rest) = blocks[HEAD_BYTES..].split_at_checked(head.body_bytes).ok_or(Invalid)?;
    let decompressed;
    if head.is_compressed {
        decompressed = lz4_flex::block::decompress(body, head.record_bytes).map_err(|_| Invalid)?;
        body = &decompressed;
    }
    let mut from = Reader(body);
    records.resize(head.record_bytes, 0);
    if head.columns == 0 {
        records.copy_from_slice(from.take(head.record_bytes).ok_or(Invalid)?);
    }
    for column in 0..head.columns {
        read_column(&mut from, records.as_chunks_mut().0, head.columns, column).ok_or(Invalid)?;
    }
    if from.0.is_empty() { Ok(rest) } else { Err(Invalid) }
}

fn read_column(from: &mut Reader<'_>, words: &mut [Word], columns: usize, column: usize) -> Option<()> {
    let width = usize::from(from.take(1)?[0]);
    let least = from.u64()?;
    let rows = words.chunks_exact_mut(columns);
    let mask = u64::MAX.unbounded_shr(u8::BITS * WORD_BYTES.checked_sub(width)? as u32);
    let mut differences = from.0;
    from.take(rows.len() * width)?;
    if width == 0 {
        for row in rows {
            row[column] = least.to_le_bytes();
        }
        return Some(());
    }
    for row in rows {
        let word = differences.first_chunk().copied().unwrap_or_else(|| {
            let mut padded = Word::default();
            padded[..differences.len()].copy_from_slice(differences);
            padded
        });
        row[column] = least.wrapping_add(u64::from_le_bytes(word) & mask).to_le_bytes();
        differences = &differences[width..];
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};
    use ringhold_actor::id::{ActorId, Key, TypeId};

    use super::*;

    /// Checks that the records come back unchanged, and returns their packed size.
    fn packed_bytes(records: &[u8]) -> usize {
        let mut blocks = Vec::new();
        pack(records, &mut blocks);
        let mut rest = &blocks[..];
        let mut block = Vec::new();
        let mut all = Vec::new();
        while !rest.is_empty() {
            rest = unpack(rest, &mut block).unwrap();
            all.extend_from_slice(&block);
        }
        assert!(all == records);
        blocks.len()
    }

    fn actors(count: u64, state_bytes: usize, mut fill: impl FnMut(u64, &mut [u8])) -> Vec<u8> {
        let mut records = Vec::new();
        for key in 0..count {
            fill(key, checkpoint::push_actor(&mut records, ActorId::new(TypeId(9), Key(key)), 1, 0, state_bytes));
        }
        records
    }

    #[test]
    fn records_of_any_lengths_and_values_come_back_unchanged() {
        for seed in 0..300 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut records = Vec::new();
            for _ in 0..random.next_u32() % 6 {
                let count = [1, 7, 8, 50, 1_025][random.next_u32() as usize % 5];
                let state_bytes = [0, 3, 16, 256, 257][random.next_u32() as usize % 5];
                let least = [0, u64::MAX - 9, i64::MAX as u64 - 9][random.next_u32() as usize % 3];
                let shift = random.next_u32() % 65;
                records.extend(actors(count, state_bytes, |_, state| {
                    for word in state.chunks_mut(WORD_BYTES) {
                        let value = least.wrapping_add(random.next_u64().unbounded_shr(shift));
                        word.copy_from_slice(&value.to_le_bytes()[..word.len()]);
                    }
                }));
            }
            assert!(packed_bytes(&records) <= records.len() + 40 * HEAD_BYTES, "seed {seed}");
        }
    }

    #[test]
    fn small_numbers_and_mostly_empty_states_take_few_bytes() {
        let balances = actors(256, 8, |key, state| state.copy_from_slice(&(key as i64 * 99 - 9_999).to_le_bytes()));
        assert!(packed_bytes(&balances) < 256 * 4);
        for state_bytes in [256, 4_096] {
            let sparse = actors(256, state_bytes, |key, state| state[key as usize] = 0x7f);
            assert!(packed_bytes(&sparse) < sparse.len() / 10, "{state_bytes}");
        }
        assert!(packed_bytes(&actors(1, 8 << 20, |_, _| ())) < 40_000);
    }
}
