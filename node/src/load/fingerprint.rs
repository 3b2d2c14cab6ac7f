//! The description of a file that a load stores with its producer.
//!
//! The cluster drops rows by their numbers, so it cannot notice that a file has changed. The fingerprint has the hashes of the messages
//! up to each of at most 256 evenly spaced rows. Its numbers are little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the number of rows |
//! | 8 for each part | the hash of the messages' bytes. Release b5156826 writes and reads only up to here |
//! | 8 | [`MAGIC`] |
//! | 4 | the id of the actor type |
//! | 8 + 8 | the first row that a restore may have undone, and the row after the last |
//! | 7 for each part | the hash of the messages' meanings, which outlasts a compatible change of their layout |

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use ring::digest::{Context, SHA256};
use ringhold_actor::id::TypeId;
use ringhold_actor::schema::Schema;

use super::loader::Loader;
use crate::exit::Failure;

const PARTS_MAX: u64 = 256;
const MAGIC: &[u8; 8] = b"ringload";

type BytesHash = [u8; 8];
type MeaningHash = [u8; 7];

/// A stored fingerprint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    rows: u64,
    of_bytes: Vec<BytesHash>,
    /// `None` if an earlier release has written the fingerprint.
    pub type_id: Option<TypeId>,
    /// The rows whose effects a restore may have undone, counted from 0.
    pub undone: Range<u64>,
    of_meanings: Vec<MeaningHash>,
}

impl Fingerprint {
    /// Returns `None` if the bytes are not from a load.
    pub fn decode(bytes: &[u8]) -> Option<Fingerprint> {
        let (rows, rest) = bytes.split_first_chunk()?;
        let rows = u64::from_le_bytes(*rows);
        let parts = ends(rows).count();
        let (of_bytes, rest) = rest.split_at_checked(parts * size_of::<BytesHash>())?;
        let first_part = Fingerprint { rows, of_bytes: of_bytes.as_chunks().0.to_vec(), ..Fingerprint::default() };
        if rest.is_empty() {
            return Some(first_part);
        }
        let (type_id, rest) = rest.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (start, rest) = rest.split_first_chunk()?;
        let (end, rest) = rest.split_first_chunk()?;
        (rest.len() == parts * size_of::<MeaningHash>()).then(|| Fingerprint {
            type_id: Some(TypeId(u32::from_le_bytes(*type_id))),
            undone: u64::from_le_bytes(*start)..u64::from_le_bytes(*end),
            of_meanings: rest.as_chunks().0.to_vec(),
            ..first_part
        })
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.rows.to_le_bytes().to_vec();
        bytes.extend(self.of_bytes.as_flattened());
        if let Some(type_id) = self.type_id {
            bytes.extend(MAGIC);
            bytes.extend(type_id.0.to_le_bytes());
            bytes.extend(self.undone.start.to_le_bytes());
            bytes.extend(self.undone.end.to_le_bytes());
            bytes.extend(self.of_meanings.as_flattened());
        }
        bytes
    }
}

/// The hashes of a file's beginnings, by their numbers of rows.
pub struct Hashes {
    type_id: TypeId,
    rows: u64,
    by_rows: BTreeMap<u64, (BytesHash, MeaningHash)>,
}

impl Hashes {
    /// Hashes a checked file of `rows` rows, for its own fingerprint and for a comparison with `before`.
    pub fn of(loader: &Loader, schema: &Schema, rows: u64, before: &Fingerprint) -> Result<Hashes, Failure> {
        let type_id = schema.type_id();
        let mut wanted: Vec<u64> = ends(rows).chain(ends(before.rows)).collect();
        wanted.sort_unstable();
        let mut of_bytes = Context::new(&SHA256);
        of_bytes.update(&type_id.0.to_le_bytes());
        let mut of_meanings = of_bytes.clone();
        let mut by_rows = BTreeMap::new();
        let mut meaning = Vec::new();
        let mut done = 0;
        loader.encode(&mut |row| {
            of_bytes.update(&row.key.0.to_le_bytes());
            of_bytes.update(row.bytes);
            meaning.clear();
            meaning.extend(row.key.0.to_le_bytes());
            schema.write_meaning(row.bytes, &mut meaning);
            of_meanings.update(&meaning);
            done += 1;
            if wanted.binary_search(&done).is_ok() {
                by_rows.insert(done, (so_far(&of_bytes), so_far(&of_meanings)));
            }
            ControlFlow::Continue(())
        })?;
        Ok(Hashes { type_id, rows, by_rows })
    }

    /// Returns whether the file certainly begins with the first `reached` rows that `before` describes.
    pub fn continues(&self, before: &Fingerprint, reached: u64) -> bool {
        if reached == 0 {
            return true;
        }
        let Some((part, end)) = ends(before.rows).enumerate().find(|(_, end)| *end >= reached) else { return false };
        // The bytes also stay the same if only names have changed.
        self.by_rows.get(&end).is_some_and(|(of_bytes, of_meanings)| {
            before.of_bytes[part] == *of_bytes || before.of_meanings.get(part) == Some(of_meanings)
        })
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let (of_bytes, of_meanings) = ends(self.rows).map(|end| self.by_rows[&end]).unzip();
        Fingerprint { rows: self.rows, of_bytes, type_id: Some(self.type_id), undone: 0..0, of_meanings }
    }
}

fn so_far<const N: usize>(context: &Context) -> [u8; N] {
    *context.clone().finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Returns the number of rows at the end of each part.
fn ends(total: u64) -> impl Iterator<Item = u64> {
    let part = total.div_ceil(PARTS_MAX).max(1);
    (1..=total.div_ceil(part)).map(move |index| index.saturating_mul(part).min(total))
}
