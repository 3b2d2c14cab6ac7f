//! What a device leaves behind that its node's configuration no longer has.
//!
//! Whether it may go at all, the cluster knows: it must own no shards. What its checkpoint has of actors is at other devices then. Only
//! messages between devices may still be under way: their sender keeps each until the receiver has it in a checkpoint.

use std::collections::BTreeSet;

use ringhold_kernels::checkpoint::Record;
use ringhold_storage::checkpoints::{Checkpoints, Error};

use super::lanes::record::AWAY;

/// Returns the numbers of the devices to which this one has sent messages that they may not have, by its newest checkpoint.
///
/// # Errors
/// If that cannot be read.
pub fn sends_to(store: &Checkpoints, device: &str) -> Result<BTreeSet<u16>, Error> {
    let mut to = BTreeSet::new();
    if let Some(newest) = store.latest(device)?.checkpoint {
        store.visit::<Error>(device, newest.epoch, |_, record, _| {
            if let Record::Node { kind: AWAY, body: [low, high, ..] } = record {
                to.insert(u16::from_le_bytes([*low, *high]));
            }
            Ok(())
        })?;
    }
    Ok(to)
}
