//! Checks whether a device that was removed from the configuration still has undelivered messages.
//!
//! The cluster decides whether the device may be removed at all: it must own no shards. The actors in its checkpoint
//! then live on other devices. Only messages between devices may still be in flight, because the sender retains each
//! one until the receiver has it in a checkpoint.

use std::collections::BTreeSet;

use ringhold_kernels::checkpoint::Record;
use ringhold_storage::checkpoints::{Checkpoints, Error};

use super::lanes::record::AWAY;

/// Returns the numbers of the devices that may not have received all of this device's messages, according to its newest
/// checkpoint.
///
/// # Errors
/// If the checkpoint cannot be read.
pub fn sends_to(store: &Checkpoints, device: &str) -> Result<BTreeSet<u16>, Error> {
    let mut to = BTreeSet::new();
    if let Some(newest) = store.latest(device)?.checkpoint {
        store.visit_without_actors::<Error>(device, newest.epoch, |_, record, _| {
            if let Record::Node { kind: AWAY, body: [low, high, ..] } = record {
                to.insert(u16::from_le_bytes([*low, *high]));
            }
            Ok(())
        })?;
    }
    Ok(to)
}
