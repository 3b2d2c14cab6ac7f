//! Estimates the memory that the actors would take under a revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringhold_actor::registry::{self, Registry};
use ringhold_actor::schema::packed::{Packing, Stored};
use ringhold_kernels::checkpoint::Record;
use ringhold_kernels::table::{actor_bytes, slot_bytes};
use ringhold_storage::checkpoints::{self, Checkpoints};
use ringhold_wire::wire::{ActorType, Code, Failed};

use crate::device::former::Conversion;

/// A sample ends once the layouts of its actors add up to this size.
const SAMPLE_BYTES: u64 = 64 << 20;

/// Converted actors of one packed type.
#[derive(Default)]
pub(super) struct Sample {
    actors: u64,
    /// Their memory on a CPU.
    bytes: u64,
}

/// Converts some of the actors in a device's newest checkpoint, for each packed type whose state changes. Their size depends on their
/// contents. A checkpoint is ordered by a hash of the keys, so its first actors are typical.
pub(super) fn sample(
    store: &Checkpoints,
    device: &str,
    next: &Arc<Registry>,
    samples: &mut BTreeMap<String, Sample>,
) -> Result<(), checkpoints::Error> {
    let epochs = store.manifests().into_iter().filter(|of| of.device == device).map(|of| of.epoch);
    let Some(epoch) = epochs.max() else { return Ok(()) };
    let conversion = Conversion::of(store, device, epoch, next, u64::MAX)?;
    let changes = |of: &&registry::ActorType| {
        of.packing.is_used() && conversion.version(of.type_id).is_some_and(|old| old.schema.state != of.schema.state)
    };
    let changing: Vec<_> = next.types().iter().filter(changes).collect();
    if changing.is_empty() {
        return Ok(());
    }
    let mut packed = Vec::new();
    store.visit(device, epoch, |_, record, _| {
        if let Record::Actor { id, state, .. } = record
            && let Some(of) = changing.iter().find(|of| of.type_id.is_type_of(id.type_id))
            && let sample = samples.entry(of.schema.name.clone()).or_default()
            && sample.bytes.max(sample.actors * of.state_bytes as u64) < SAMPLE_BYTES
            && let Some(Ok(plain)) = conversion.version(id.type_id).map(|old| old.stored_state(state))
        {
            sample.actors += 1;
            sample.bytes += actor_bytes(of, of.packing.stored(Stored::Plain(&plain), &mut packed).bytes().len()) as u64;
        }
        Ok(())
    })
}

/// The actors that a node has now.
pub(super) struct Running<'a> {
    pub types: &'a [ActorType],
    /// Whether a device is a ring kernel. Every actor then counts with its whole layout, unless that grows.
    pub is_unpacked: bool,
}

/// Refuses states that would outgrow the memory, because they could not be shrunk again. A checkpoint needs a copy of them.
pub(super) fn check(
    running: &Running<'_>,
    next: &Registry,
    samples: &BTreeMap<String, Sample>,
    limit_bytes: u64,
) -> Result<(), Failed> {
    let (mut before, mut after) = (0, 0);
    for of in running.types {
        before += if running.is_unpacked && !of.schema.state.grows() {
            of.actors * of.schema.state.size() as u64
        } else {
            of.memory_bytes
        };
        let Some(next) = next.by_name(&of.schema.name) else { continue };
        after += match next.packing.initial() {
            _ if running.is_unpacked && !next.packing.grows() => of.actors * next.state_bytes as u64,
            None => of.actors * slot_bytes(next) as u64,
            Some(initial) => {
                // Actors that no checkpoint has yet grow at least by their new fields.
                let added =
                    initial.len().saturating_sub(Packing::of(&of.schema.state).initial().map_or(0, <[u8]>::len));
                let mean = samples.get(&of.schema.name).and_then(|sample| sample.bytes.checked_div(sample.actors));
                (of.memory_bytes + of.actors * added as u64).max(of.actors * mean.unwrap_or(0))
            }
        };
    }
    if after <= before.max(limit_bytes / 2) {
        return Ok(());
    }
    let text = format!(
        "its states would take {} MiB, more than half of the {} MiB that it may use: make the fields smaller",
        after >> 20,
        limit_bytes >> 20
    );
    Err(Failed::new(Code::Overloaded, text))
}
