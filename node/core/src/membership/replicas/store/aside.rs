//! Keeps this node's copy of a device after an accepted loss. The copy may have data that the device now lacks.

use std::time::Duration;

use ringhold_cluster::state::{AcceptedLoss, State};
use ringhold_storage::accepted_loss;
use ringhold_storage::checkpoints::replica_name;
use ringhold_storage::folder::DataFolder;

use super::ReplicaStore;
use super::recovery::cluster_id;
use crate::membership::{APART_MAX, Cluster};

impl ReplicaStore {
    /// Names the data directory in which copies are set aside. Without one, they are overwritten.
    #[must_use]
    pub fn within(self, folder: Option<&DataFolder>) -> ReplicaStore {
        ReplicaStore { directory: folder.map(|folder| (folder.path().into(), folder.node_id().into_bytes())), ..self }
    }

    /// Copies this node's checkpoints of a device into `set-aside/`, unless that was done before or they were made after the
    /// loss.
    ///
    /// # Errors
    /// If the disk fails or is full. The error is worded to follow "waits for".
    pub async fn set_aside(&self, state: &State, loss: AcceptedLoss) -> Result<(), String> {
        let Some((data_dir, node_id)) = self.directory.clone() else { return Ok(()) };
        let (store, cluster, device) = (self.store.clone(), cluster_id(state), loss.device);
        let copy = move |_| {
            let path = accepted_loss::aside_path(&data_dir, device, loss.at_s);
            // Another node's clock has dated the loss.
            let latest = Duration::from_secs(loss.at_s) + APART_MAX;
            let is_later =
                |name: &String| store.newest(name).is_some_and(|mark| Duration::from_micros(mark.at_us) > latest);
            let names = store.tagged(&cluster, device).into_iter().chain([replica_name(device)]);
            let names: Vec<String> = names.filter(|name| store.has_data_of(name) && !is_later(name)).collect();
            if names.is_empty() || path.exists() {
                return Ok(());
            }
            let place = path.display();
            let copied = accepted_loss::set_aside(&store, &names, node_id, &path);
            copied.map_err(|why| format!("its copy of device {device} to be set aside in {place}: {why}"))?;
            tracing::warn!(
                device,
                "an operator has accepted a loss, so this node's copy of the device is kept in {place}"
            );
            Ok(())
        };
        self.change(device, copy).await
    }
}

impl Cluster {
    /// Sets aside the copies of other nodes' devices that have continued with a loss, before a starting node deletes them.
    pub(in crate::membership) async fn set_all_aside(&self, state: &State) -> Result<(), String> {
        let Some(held) = &self.options.held else { return Ok(()) };
        let is_own =
            |loss: &AcceptedLoss| state.devices.get(&loss.device).is_some_and(|device| device.node == self.number());
        for loss in
            state.accepted_losses().filter(|loss| state.accepted_loss(loss.device) == Some(*loss) && !is_own(loss))
        {
            held.set_aside(state, loss).await?;
        }
        Ok(())
    }
}
