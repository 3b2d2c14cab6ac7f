//! Converts actors' records for a ring kernel, where only states that grow are [packed](ringhold_actor::schema::packed). Checkpoints and moves
//! thus have the same records for every kind of device. Also finds the room that stored messages need in its slots.

use std::sync::Arc;

use ringhold_actor::registry::Registry;
use ringhold_kernels::checkpoint::{self, Record, Splitter, Stored};
use ringhold_storage::checkpoints::{self, Checkpoints};

use super::former::Conversion;
use crate::device::hosts::CheckpointError;

/// Packs the states in the records that one ring pair sends.
pub(crate) struct StatePacker {
    registry: Arc<Registry>,
    splitter: Splitter,
    state: Vec<u8>,
    records: Vec<u8>,
}

impl StatePacker {
    /// Returns `None` if no type packs.
    pub fn new(registry: &Arc<Registry>) -> Option<StatePacker> {
        registry.types().iter().any(|of| of.packing.is_used()).then(|| StatePacker {
            registry: registry.clone(),
            splitter: Splitter::default(),
            state: Vec::new(),
            records: Vec::new(),
        })
    }

    /// Replaces the next bytes of the stream by the records that they complete.
    pub fn pack(&mut self, bytes: &mut Vec<u8>) -> Result<(), checkpoint::Error> {
        let StatePacker { registry, splitter, state: buffer, records } = self;
        records.clear();
        splitter.feed(bytes, |record, own| {
            match record {
                Record::Actor { id, handled, faults, state } if let Some(of) = registry.get(id.type_id) => {
                    checkpoint::push_stored(records, id, handled, faults, of.packing.stored(state, buffer));
                }
                _ => records.extend_from_slice(own),
            }
            Ok::<_, checkpoint::Error>(())
        })?;
        std::mem::swap(bytes, records);
        Ok(())
    }
}

/// Appends a record with its state unpacked, unless that grows. `bytes` are those of the record.
pub(crate) fn push_unpacked(
    out: &mut Vec<u8>,
    registry: &Registry,
    record: &Record<'_>,
    bytes: &[u8],
) -> Result<(), CheckpointError> {
    match *record {
        Record::Actor { id, handled, faults, state: Stored::Packed(packed) }
            if let Some(of) = registry.get(id.type_id).filter(|of| !of.packing.grows()) =>
        {
            let zeros = checkpoint::push_actor(out, id, handled, faults, of.state_bytes);
            of.packing
                .unpack(packed, zeros)
                .map_err(|_| CheckpointError::State { name: of.schema.name.clone(), key: id.key })
        }
        _ => {
            out.extend_from_slice(bytes);
            Ok(())
        }
    }
}

/// Returns the largest payload among the unsent output in a device's adoptions, and in its checkpoint if that has other layouts than
/// the present ones. Replies and events keep the layout in which they were made.
pub(crate) fn largest_output_bytes(
    store: &Checkpoints,
    device: &str,
    epoch: u64,
    registry: &Arc<Registry>,
) -> Result<usize, checkpoints::Error> {
    let mut largest = 0;
    let mut see = |record: &Record<'_>| {
        if let Record::Out { payload, .. } = record {
            largest = largest.max(payload.len());
        }
    };
    if Conversion::of(store, device, epoch, registry, u64::MAX)?.is_needed() {
        store.visit_without_actors::<checkpoints::Error>(device, epoch, |_, record, _| {
            see(&record);
            Ok(())
        })?;
    }
    for (_, adoption) in store.adoptions_after(device, 0)? {
        // The restore reports invalid records.
        checkpoint::records(&adoption).map_while(Result::ok).for_each(|record| see(&record));
    }
    Ok(largest)
}
