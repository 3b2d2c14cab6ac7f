//! Reads the nodes' disks directly, to find out which copies of a device's checkpoints are intact.
//!
//! The cluster's own state is not enough, because a node counts as in sync until its damage is detected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_storage::checkpoints::{self, Checkpoints, replica_name};
use tokio::time::{Instant, sleep};

use super::World;
use super::site::CHECKPOINTS;

/// How often the disks are read while their copies differ. No checkpoint interval is a multiple of it.
const AUDIT_INTERVAL: Duration = Duration::from_millis(23);

/// The state that a device would start from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The epoch of the newest intact checkpoint, and the time of its cut.
    checkpoint: Option<(u64, u64)>,
    /// The numbers of the adoptions that this checkpoint does not include.
    adoptions: Vec<u64>,
}

/// A node's copy of a device, or the reason why it cannot be read.
pub type Stored = Result<Position, String>;

impl World {
    /// Returns the copy of each device on a node that counts as in sync with it.
    pub(super) fn copies_on(&self, state: &State, node: NodeNumber) -> BTreeMap<DeviceNumber, Stored> {
        let Some(site) = self.site_of(state, node) else { return BTreeMap::new() };
        let options = checkpoints::Options { kept: self.plan.config.checkpoints.kept as usize };
        let store = Checkpoints::open(Arc::new(site.disk.copy_of(CHECKPOINTS)), options);
        let mut copies = BTreeMap::new();
        for (number, device) in state.devices.iter().filter(|(_, device)| device.in_sync.contains(&node)) {
            let name =
                if device.node == node && !device.adopted { device.about.name.clone() } else { replica_name(*number) };
            let copy = match &store {
                Ok(store) => position(store, &name).map_err(|error| error.to_string()),
                Err(error) => Err(error.to_string()),
            };
            copies.insert(*number, copy);
        }
        copies
    }

    /// Waits until the cluster is healthy, and all in-sync copies of each device have been seen intact and equal.
    pub(super) async fn intact_within(&self, budget: Duration) -> Result<(), String> {
        let since = Instant::now();
        // Busy devices are rarely all between two commits at once, so each is verified at a different time.
        let mut verified = BTreeSet::new();
        loop {
            match self.well().and_then(|()| self.audit(&mut verified)) {
                Ok(()) => return Ok(()),
                Err(why) if since.elapsed() > budget => return Err(why),
                Err(_) => sleep(AUDIT_INTERVAL).await,
            }
        }
    }

    /// Adds the devices whose copies are intact and equal to the set `verified`. The error describes a device that is
    /// not verified yet.
    fn audit(&self, verified: &mut BTreeSet<DeviceNumber>) -> Result<(), String> {
        let state = self.newest().ok_or("no node runs")?;
        let mut devices: BTreeMap<DeviceNumber, BTreeMap<NodeNumber, Stored>> = BTreeMap::new();
        for node in state.nodes.keys() {
            for (device, copy) in self.copies_on(&state, *node) {
                devices.entry(device).or_default().insert(*node, copy);
            }
        }
        let mut outcome = Ok(());
        for (device, copies) in devices {
            if copies.values().all(|copy| copy.is_ok() && Some(copy) == copies.values().next()) {
                verified.insert(device);
            } else if !verified.contains(&device) {
                outcome = Err(format!("the in-sync copies of device {device} differ: {copies:?}"));
            }
        }
        outcome
    }
}

fn position(store: &Checkpoints, name: &str) -> Result<Position, checkpoints::Error> {
    let manifest = store.latest(name)?.checkpoint;
    // A checkpoint's metadata begins with the number of the last adoption that it includes.
    let about = manifest.as_ref().map(|manifest| store.about(manifest)).transpose()?.unwrap_or_default();
    let adopted = about.node.first_chunk().map_or(0, |number| u64::from_le_bytes(*number));
    let adoptions = store.adoptions_after(name, adopted)?.into_iter().map(|(number, _)| number).collect();
    Ok(Position { checkpoint: manifest.map(|manifest| (manifest.epoch, manifest.at_us)), adoptions })
}
