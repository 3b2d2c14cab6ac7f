//! Stores the schemas of actor types by layout hash, so that a build with another layout can report the differences.

use ringhold_actor::carry::differences;
use ringhold_actor::former::advice;
use ringhold_actor::json;
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::Schema;

use super::layout::{CHUNK_BYTES, empty_chunk, seal, unseal};
use super::{Checkpoints, Error, Mismatch};

fn key(layout_hash: u64) -> Vec<u8> {
    [b"l".as_slice(), &layout_hash.to_be_bytes()].concat()
}

impl Checkpoints {
    /// Stores the schemas of these types, unless they are already stored. A schema that does not fit into a value is
    /// skipped.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn keep_schemas(&self, registry: &Registry) -> Result<(), Error> {
        let blocks = &*self.0.blocks;
        let mut is_new = false;
        for of in registry.types() {
            let (key, text) = (key(of.layout_hash), json::schema_to_text(&of.schema));
            if text.len() > CHUNK_BYTES || blocks.get(&key)?.is_some() {
                continue;
            }
            let mut value = empty_chunk();
            value.extend(text.as_bytes());
            seal(&key, &mut value);
            blocks.put(&key, &value)?;
            is_new = true;
        }
        if is_new { Ok(blocks.sync()?) } else { Ok(()) }
    }

    /// Returns a stored schema, if it can be read.
    pub fn schema(&self, layout_hash: u64) -> Option<Schema> {
        let key = key(layout_hash);
        let value = self.0.blocks.get(&key).ok()??;
        json::schema_from_text(unseal(&key, &value).ok()?)
    }

    /// Adds the field differences to each mismatch whose stored schema is available.
    pub(super) fn explain(&self, mismatches: &mut [Mismatch], registry: &Registry) {
        for mismatch in mismatches {
            if let (Some(then), Some(now)) = (self.schema(mismatch.kept), registry.by_name(&mismatch.name)) {
                mismatch.differences = differences(&then, &now.schema);
                mismatch.advice = advice(Some(&then), now);
            }
        }
    }
}
