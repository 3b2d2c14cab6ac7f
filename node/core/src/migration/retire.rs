//! Retires stand-ins (devices that this node took over from a failed node) once they are empty.
//!
//! A stand-in runs beside the node's own devices ([`crate::node::adopt`]) until a rebalance moves its shards away.
//! After that, there may still be messages to or from it that the receiver has not made durable. The sender retains
//! each such message until a checkpoint covers it. Messages are numbered for the owner of their shard, so once neither
//! side retains any, none will be retained again, provided that the other nodes know the current owners. Then only the
//! host process and the replicas remain, and both are removed. The device's entry in the node's table, and its dispatcher,
//! stay for as long as the node runs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_cluster::state::{self, DeviceNumber, NodeNumber};
use tokio::time::{Instant, sleep, timeout};

use super::{Migrator, others};
use crate::device::Device;
use crate::membership::{Cluster, MigrationRequest, MigrationResponse};

/// The interval between checks for empty stand-ins.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a device must have had no shards before it is retired, so that moving shards back and forth restarts no
/// processes.
const EMPTY_MIN: Duration = Duration::from_secs(5);
/// The timeout for another node to report how many messages it retains.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// For the removal of a node: how long to wait for other nodes to release the messages that they retain for it, the
/// timeout for one answer, and the polling interval. The total must be less than a command's timeout.
const FINISH_TIMEOUT: Duration = Duration::from_secs(3);
const FINISH_ASK_TIMEOUT: Duration = Duration::from_millis(1_500);
const AGAIN_AFTER: Duration = Duration::from_millis(50);

fn go(device: &Device) {
    device.retire();
    tracing::info!(device = device.name, "the device had nothing left, and was retired");
}

impl Migrator {
    /// Retires devices that are no longer needed, for as long as the node runs.
    pub async fn retire_stand_ins(self: Arc<Migrator>) {
        let cluster = self.router.cluster.clone();
        let mut empty: BTreeMap<DeviceNumber, Instant> = BTreeMap::new();
        loop {
            sleep(POLL_INTERVAL).await;
            if self.router.draining.load(SeqCst) {
                continue;
            }
            let (state, own) = (cluster.state(), cluster.number());
            for device in self.router.routes.present().filter(|device| device.stands_in()) {
                match state.devices.get(&device.number) {
                    // The cluster agreed to retire it, but this node did not learn of that.
                    None if state.nodes.contains_key(&own) => go(device),
                    Some(agreed)
                        if agreed.node == own && agreed.adopted && state.shards_of(device.number).next().is_none() =>
                    {
                        let since = *empty.entry(device.number).or_insert_with(Instant::now);
                        if since.elapsed() < EMPTY_MIN {
                            continue;
                        }
                        match self.retire(&cluster, device, agreed).await {
                            Ok(()) => go(device),
                            Err(why) => tracing::debug!(
                                device = device.name,
                                "the device has no shards, but is still needed: {why}"
                            ),
                        }
                    }
                    _ => drop(empty.remove(&device.number)),
                }
            }
        }
    }

    async fn retire(&self, cluster: &Cluster, device: &Device, agreed: &state::Device) -> Result<(), String> {
        let left = |why: &str| Err(why.to_string());
        let Ok(_alone) = self.moves.clone().try_write_owned() else { return left("shards are migrating") };
        if !device.has_nothing() {
            return left("it still has actors or unfinished messages");
        }
        if self.router.routes.is_starting_devices() {
            return left("another device is about to start here");
        }
        self.is_owed_nothing(device.number, None, ASK_TIMEOUT).await?;
        // The device had no shards, so it should not have received any message in the meantime.
        if !device.has_nothing() {
            return left("it has received messages");
        }
        cluster.retire(device.number, agreed.term).await
    }

    /// Waits until no other node retains messages for the devices of a node that is about to be removed and owns no
    /// shards. Otherwise those messages would be resent to the shards' new owners, which may already have them.
    ///
    /// # Errors
    /// If another node retains messages for too long, or does not answer.
    pub(crate) async fn finish_with(&self, node: NodeNumber) -> Result<(), String> {
        let (state, until) = (self.router.cluster.state(), Instant::now() + FINISH_TIMEOUT);
        // Skip devices with shards: the cluster refuses to remove their node, with its own error.
        for (device, _) in state.devices_of(node).filter(|(device, _)| state.shards_of(*device).next().is_none()) {
            while let Err(why) = self.is_owed_nothing(device, Some(node), FINISH_ASK_TIMEOUT).await {
                if Instant::now() >= until {
                    return Err(format!(
                        "device {device} of node {node} is still needed: {why}. Try again. If the other node is gone for good as well, name \
                         both in one `ringhold node remove`"
                    ));
                }
                sleep(AGAIN_AFTER).await;
            }
        }
        Ok(())
    }

    /// Checks that no device retains a message for `device`, ignoring the devices of the node `without`.
    async fn is_owed_nothing(
        &self,
        device: DeviceNumber,
        without: Option<NodeNumber>,
        within: Duration,
    ) -> Result<(), String> {
        let cluster = &self.router.cluster;
        let (version, state) = cluster.control().state_at();
        let may_retain = |node: &NodeNumber| Some(*node) != without && cluster.has_taken_part(&state, *node);
        for node in others(&state, cluster).filter(may_retain) {
            let asked = MigrationRequest::Keeps { device, version: version.unwrap_or(0) };
            match cluster.ask_moving(node, asked, within).await? {
                MigrationResponse::Keeps { messages: 0 } => {}
                MigrationResponse::Keeps { messages } => {
                    return Err(format!("node {node} retains {messages} messages for it"));
                }
                _ => return Err(format!("unexpected response from node {node}")),
            }
        }
        match without != Some(cluster.number()) && self.keeps(device) > 0 {
            true => Err("devices of this node retain messages for it".into()),
            false => Ok(()),
        }
    }

    /// Reports how many messages local devices retain for another node's device, once this node has seen `version` of
    /// the agreed state.
    pub(crate) async fn keeps_by(&self, device: DeviceNumber, version: u64) -> Result<MigrationResponse, String> {
        let cluster = &self.router.cluster;
        let known = async {
            loop {
                let seen = cluster.changes();
                if cluster.control().state_at().0.is_some_and(|now| now >= version) {
                    return;
                }
                cluster.changed(seen).await;
            }
        };
        timeout(ASK_TIMEOUT, known).await.map_err(|_| "it is behind the cluster's log")?;
        self.router.follow();
        if self.router.routes.is_starting_devices() {
            return Err("a device is about to start there".into());
        }
        if self.router.moving.is_under_way() {
            return Err("shards are migrating there".into());
        }
        Ok(MigrationResponse::Keeps { messages: self.keeps(device) })
    }

    /// Returns how many messages devices of this node retain for a device.
    fn keeps(&self, device: DeviceNumber) -> u64 {
        self.router.routes.present().map(|own| own.dispatcher.lock().keeps_for(device) as u64).sum()
    }
}
