//! Turns the records of a checkpoint into the parts of a *packed* checkpoint. This module does no I/O.
//!
//! Every part of records becomes a sequence of [blocks](block). The actors and their removals move to separate parts: to
//! [`UNGROUPED`] if there are few, and otherwise to [runs](run). All other records keep their part and their order. That
//! includes shard records, so that a dispatcher can be restored without reading any actor.

pub(super) mod block;
pub(super) mod run;

use std::collections::BTreeMap;

use ringhold_actor::id::{ActorId, reserved};
use ringhold_kernels::checkpoint::{self, Record};

use super::Part;
use super::layout::{FIRST_RUN, UNGROUPED};
use run::RunWriter;

/// A smaller checkpoint is not packed, because it costs one write and one sync either way.
pub(super) const PACKED_FROM_BYTES: usize = 8 << 10;
/// Fewer actors are not grouped, because their blocks would be too small.
pub(super) const GROUPED_FROM_BYTES: usize = 1 << 20;
/// The size of the records that are packed at a time. Each group has a buffer of this size.
const BLOCK_BYTES: usize = 12 << 10;
/// The size of the first runs. Later runs grow, so that their number stays far below [`super::PARTS_MAX`].
const RUN_BYTES: usize = 16 << 20;
const RUNS_PER_DOUBLING: u32 = 64;
const RUN_BYTES_MAX: usize = 1 << 30;

/// Returns the id in the record of an actor or of its removal. Shard records have one too.
#[inline]
pub(super) fn id_of(record: &Record<'_>) -> Option<ActorId> {
    match record {
        Record::Actor { id, .. } | Record::Removed { id } => Some(*id),
        _ => None,
    }
}

/// Packs the records of one checkpoint.
pub(super) struct Packer {
    /// See [`Blocks::threshold_divisor`](crate::blocks::Blocks::threshold_divisor).
    divisor: usize,
    /// For each part, the records that do not fill a block yet.
    open: BTreeMap<u32, Vec<u8>>,
    /// The actors, until there are enough to group them.
    ungrouped: Vec<u8>,
    grouped: Option<RunWriter>,
    runs: u32,
    /// Part numbers, each with the next bytes of that part.
    output: Vec<(u32, Vec<u8>)>,
}

impl Packer {
    pub fn new(divisor: usize) -> Packer {
        Packer { divisor, open: BTreeMap::new(), ungrouped: Vec::new(), grouped: None, runs: 0, output: Vec::new() }
    }

    #[inline]
    pub fn push(&mut self, part: Part, record: &Record<'_>, bytes: &[u8]) {
        let actor = id_of(record).filter(|id| part != Part::Node && !reserved::is_shard_record(id.type_id));
        match (actor, &mut self.grouped) {
            (Some(id), Some(grouped)) => grouped.push(id.key, bytes),
            (Some(_), None) => {
                self.ungrouped.extend_from_slice(bytes);
                if self.ungrouped.len() >= GROUPED_FROM_BYTES / self.divisor {
                    self.begin_to_group();
                }
            }
            (None, _) => {
                let open = self.open.entry(part.number()).or_default();
                open.extend_from_slice(bytes);
                if open.len() >= BLOCK_BYTES {
                    self.output.push((part.number(), packed(open)));
                    open.clear();
                }
            }
        }
    }

    fn begin_to_group(&mut self) {
        let grouped = self.grouped.insert(RunWriter::new());
        let actors = std::mem::take(&mut self.ungrouped);
        for (record, bytes) in checkpoint::records(&actors).zip(block::split(&actors)) {
            let id = record.ok().as_ref().and_then(id_of).expect("only actors were collected");
            grouped.push(id.key, bytes);
        }
    }

    /// Takes the bytes that are ready to be appended to their parts.
    pub fn take_output(&mut self) -> Vec<(u32, Vec<u8>)> {
        let run_bytes = ((RUN_BYTES / self.divisor) << (self.runs / RUNS_PER_DOUBLING)).min(RUN_BYTES_MAX);
        self.end_run(run_bytes);
        std::mem::take(&mut self.output)
    }

    /// Packs the remaining records, and returns the last output.
    pub fn finish(mut self) -> Vec<(u32, Vec<u8>)> {
        self.output.extend(self.open.iter().map(|(number, open)| (*number, packed(open))));
        let mut rest = &self.ungrouped[..];
        while !rest.is_empty() {
            let mut length = 0;
            for record in block::split(rest) {
                length += record.len();
                if length >= BLOCK_BYTES {
                    break;
                }
            }
            let mut blocks = Vec::new();
            pack_actors(&rest[..length], &mut blocks);
            self.output.push((UNGROUPED, blocks));
            rest = &rest[length..];
        }
        if let Some(grouped) = &mut self.grouped {
            grouped.close_all();
        }
        self.end_run(1);
        self.output
    }

    /// Ends the current run if it has at least this size.
    fn end_run(&mut self, bytes: usize) {
        if let Some(grouped) = self.grouped.as_mut().filter(|grouped| grouped.packed_bytes() >= bytes) {
            self.output.extend(grouped.take_run().map(|piece| (FIRST_RUN + self.runs, piece)));
            self.runs += 1;
        }
    }
}

fn packed(records: &[u8]) -> Vec<u8> {
    let mut blocks = Vec::new();
    block::pack(records, &mut blocks);
    blocks
}

/// Packs actors and removals. Their order does not matter, so records of one kind and length are brought together first.
fn pack_actors(records: &[u8], out: &mut Vec<u8>) {
    let head = |record: &[u8]| record.first_chunk().map(|head| u64::from_le_bytes(*head));
    let Some(first) = block::split(records).next() else { return };
    if records.chunks(first.len()).all(|record| head(record) == head(first)) {
        return block::pack(records, out);
    }
    let mut sorted: Vec<&[u8]> = block::split(records).collect();
    sorted.sort_by_key(|record| head(record));
    block::pack(&sorted.concat(), out);
}
