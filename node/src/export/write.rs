//! Writes an export from a snapshot.

use std::path::Path;

use ringhold_actor::schema::Schema;

use super::manifest::ExportedType;
use super::rows::RowWriter;
use super::{Error, FORMAT, MANIFEST, Manifest, Origin, io_at};
use crate::client::admin::backup::{self, StagedDirectory};
use crate::client::{Table, Untyped};
use ringhold_node::runtime::time::utc;

/// How much of a type's name its file has.
const NAME_CHARS_MAX: usize = 100;

/// An export that is being written. If it is dropped, nothing is left of it.
pub struct Draft {
    staged: StagedDirectory,
    types: Vec<ExportedType>,
}

impl Draft {
    /// Begins an export into a directory that is absent or empty.
    pub fn begin(folder: &Path) -> Result<Draft, Error> {
        Ok(Draft { staged: StagedDirectory::new(folder)?, types: Vec::new() })
    }

    /// Adds a table of whole rows, which has `counted` of them. Calls `progress` with the rows done.
    pub async fn add(
        &mut self,
        schema: &Schema,
        table: Table<Untyped>,
        counted: u64,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Error> {
        let plain = schema.name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' });
        let file = format!("{}-{}.rows", self.types.len() + 1, plain.take(NAME_CHARS_MAX).collect::<String>());
        let path = self.staged.path().join(&file);
        let mut writer = RowWriter::new(backup::create_private(&path)?, path, schema.clone());
        if counted > 0 {
            let (mut batches, mut done) = (table.batches()?, 0);
            while let Some(rows) = batches.next().await? {
                for at in 0..rows.len() {
                    writer.push(&rows.row(at).expect("no columns were selected"))?;
                }
                done += rows.len() as u64;
                progress(done);
            }
        }
        let (written, crc32) = writer.end()?;
        if written.actors != counted {
            return Err(Error::Count { name: schema.name.clone(), counted, sent: written.actors });
        }
        written.file.sync_all().map_err(io_at("write", &written.path))?;
        self.types.push(ExportedType {
            name: schema.name.clone(),
            actors: counted,
            file,
            crc32: format!("{crc32:08x}"),
            layout_hash: format!("{:016x}", schema.layout_hash()),
            schema: written.schema,
        });
        Ok(())
    }

    /// Writes the manifest, and moves the files to their target.
    pub fn finish(self, origin: Origin, at_us: u64) -> Result<Manifest, Error> {
        let manifest = Manifest { format: FORMAT, origin, at: utc(at_us), at_us, types: self.types };
        let text = serde_json::to_string_pretty(&manifest).expect("it is maps with text for keys");
        backup::write_private(&self.staged.path().join(MANIFEST), format!("{text}\n").as_bytes())?;
        self.staged.publish(MANIFEST)?;
        Ok(manifest)
    }
}
