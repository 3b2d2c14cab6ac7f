//! Reads and verifies a checkpoint's chunks, records and metadata.

use std::cmp::Reverse;
use std::sync::Arc;

use ringhold_kernels::checkpoint::{self, Record};

use super::cursor::{Buffers, Cursor};
use super::layout::{ABOUT, CHUNK_BYTES, CRC_BYTES, PartInfo, Place, chunk_key, chunk_name, decode_chunk};
use super::logged::{chunk_offset, logged_chunk_name};
use super::merge::{ALL_KEYS, Merge, Origin, Wanted};
use super::packing::block;
use super::packing::run::GROUPS;
use super::{About, Error, Manifest, Part, Store};
use crate::blocks;

impl Store {
    /// Reads and verifies a chunk. Damage makes the checkpoint [suspect](super::suspect).
    pub(super) fn chunk(&self, manifest: &Manifest, part: PartInfo, number: u32) -> Result<Vec<u8>, Error> {
        self.try_chunk(manifest, part, number).inspect_err(|error| {
            if let Error::Damaged(damage) = error {
                self.suspect(manifest, damage);
            }
        })
    }

    /// Like `chunk`, for a caller that handles damage itself.
    pub(super) fn try_chunk(&self, manifest: &Manifest, part: PartInfo, number: u32) -> Result<Vec<u8>, Error> {
        let damage = |what: String| manifest.damage(format!("chunk {number} of {part} {what}"));
        let length = (part.bytes - u64::from(number) * CHUNK_BYTES as u64).min(CHUNK_BYTES as u64) as usize;
        let in_record = || {
            let start = chunk_offset(manifest, part.number, number);
            (logged_chunk_name(manifest, part.number, number), start..start + (CRC_BYTES + length) as u64)
        };
        let (name, value) = match &manifest.place {
            Place::Blocks => {
                let key = chunk_key(manifest.set, part.number, number);
                (chunk_name(&manifest.device, manifest.epoch, &key), self.blocks.get(&key))
            }
            Place::Log(location) => {
                let (name, range) = in_record();
                (name, location.read(&*self.log_files, range).map(Some))
            }
            Place::Memory(content) => {
                let (name, range) = in_record();
                (name, Ok(Some(content[range.start as usize..range.end as usize].to_vec())))
            }
        };
        let value = value.map_err(|error| match error {
            // These say nothing about the stored data.
            blocks::Error::DiskFull(_) | blocks::Error::Shortage { .. } => Error::Blocks(error),
            error => damage(format!("cannot be read: {error}")).into(),
        })?;
        Ok(decode_chunk(&name, value.ok_or_else(|| damage("is missing".into()))?, length).map_err(damage)?)
    }

    /// Passes a part's records to a callback.
    pub(super) fn records<E: From<Error>>(
        &self,
        manifest: &Manifest,
        part: PartInfo,
        mut each: impl FnMut(&Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut cursor = Cursor::new(part);
        let mut buffers = Buffers::default();
        let mut read_to_end = |cursor: &mut Cursor| {
            while !cursor.is_at_end() {
                cursor.step(self, manifest, &mut buffers, &mut each)?;
            }
            Ok(())
        };
        if !part.is_run() {
            return read_to_end(&mut cursor);
        }
        // Follow the index as a merge does, so that a verification covers it.
        let index = cursor.read_index(self, manifest)?;
        (0..GROUPS).try_for_each(|group| {
            cursor.seek(index.range(group));
            read_to_end(&mut cursor)
        })
    }

    pub(super) fn about(&self, manifest: &Manifest) -> Result<About, Error> {
        let mut bytes = Vec::new();
        for part in manifest.parts.iter().filter(|part| part.number == ABOUT) {
            for number in 0..part.chunks {
                bytes.extend(self.chunk(manifest, *part, number)?);
            }
        }
        let about = About::from_bytes(manifest.at_us, manifest.ring_pairs, &bytes);
        Ok(about.ok_or_else(|| manifest.damage("its metadata cannot be read".into()))?)
    }

    /// Visits the contents of a chain. If the oldest checkpoint is an increment, the contents form an increment too,
    /// and include removals. `progress` receives the number of bytes processed, out of the chain's total.
    pub(super) fn visit<E: From<Error>>(
        &self,
        chain: &[Arc<Manifest>],
        wanted: Wanted,
        progress: &mut dyn FnMut(u64),
        each: &mut impl FnMut(Part, &Record<'_>, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let (node_records, pending) = self.node_records(chain)?;
        let mut others: Vec<(usize, Part, Vec<u8>)> = Vec::new();
        let mut merge = Merge::new(chain.into(), wanted, ALL_KEYS);
        while merge.step(self, |Origin { age, part, read_bytes }, record, bytes| {
            progress(read_bytes);
            let is_current = match *record {
                Record::Actor { .. } | Record::Removed { .. } => return each(part, record, bytes),
                Record::Timer { due_us, .. } => pending.has_timer(age, due_us),
                _ => age == 0,
            };
            match others.last_mut() {
                _ if !is_current => {}
                Some((last_age, last_part, records)) if (*last_age, *last_part) == (age, part) => {
                    records.extend_from_slice(bytes);
                }
                _ => others.push((age, part, bytes.to_vec())),
            }
            Ok(())
        })? {
            progress(merge.read_bytes());
        }
        progress(merge.read_bytes().max(chain.iter().map(|manifest| manifest.bytes()).sum()));
        // The newest checkpoint comes last, because its cuts end the parts.
        others.sort_by_key(|(age, ..)| Reverse(*age));
        for (_, part, records) in [(0, Part::Node, node_records)].into_iter().chain(others) {
            for (record, bytes) in checkpoint::records(&records).zip(block::split(&records)) {
                each(part, &record.expect("these records have just been decoded"), bytes)?;
            }
        }
        Ok(())
    }
}
