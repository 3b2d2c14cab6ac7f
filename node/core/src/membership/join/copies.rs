//! Checks the checkpoints and replicas on a starting node's disk against the cluster, before the node runs a device or
//! requests its lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;

use ringhold_cluster::control::failover;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{Command, Device, DeviceNumber, NodeNumber, State};
use ringhold_storage::raft_log::{self, RaftLog};
use tokio::time::sleep;

use super::super::Cluster;
use super::super::replicas::Comparison;
use super::{Error, Joining, PAUSE};

/// The log's record of damage to the checkpoint store that cannot be attributed to a device; empty if there is none.
/// The store reports such damage only until its next sync, and a restart must not make a device start from a damaged
/// copy.
const STORE_DAMAGE: &str = "store-damage";

/// Records that any copy in the checkpoint store may have lost data, until all devices of the node have found a good
/// copy.
///
/// # Errors
/// If the log cannot be written.
pub fn record_store_damage(log: &RaftLog, damage: &str) -> Result<(), raft_log::Error> {
    log.set_record(STORE_DAMAGE, damage.as_bytes())
}

impl Cluster {
    /// Marks all copies on this node as damaged if the store has lost data, in this start or an unfinished earlier one.
    pub(super) fn load_store_damage(&self) -> Result<(), raft_log::Error> {
        let Some(held) = &self.options.held else { return Ok(()) };
        if let lost @ 1.. = held.lost_syncs() {
            record_store_damage(
                &self.options.log,
                &format!("the checkpoint store has lost the last {lost} of its syncs"),
            )?;
        }
        if let Some(damage) = self.options.log.record(STORE_DAMAGE)?.filter(|damage| !damage.is_empty()) {
            let damage = String::from_utf8_lossy(&damage).into_owned();
            tracing::error!("{damage}: its checkpoints are compared with those of other nodes before they are used");
            held.distrust(damage);
            self.has_store_damage.store(true, SeqCst);
        }
        Ok(())
    }

    /// Makes the next start distrust all copies on this node, unless its devices have started by then.
    pub(in crate::membership) async fn distrust_next_start(&self, damage: &'static str) -> Result<(), raft_log::Error> {
        let log = self.options.log.clone();
        self.has_store_damage.store(true, SeqCst);
        on(&*self.options.jobs, move || record_store_damage(&log, damage)).await
    }

    /// Clears the record of damage, once every device that the node is to run has started from a good copy.
    pub(crate) async fn clear_store_damage(&self) {
        if !self.has_store_damage.load(SeqCst) {
            return;
        }
        let log = self.options.log.clone();
        if on(&*self.options.jobs, move || record_store_damage(&log, "")).await.is_ok() {
            self.has_store_damage.store(false, SeqCst);
        }
    }
}

impl Joining<'_> {
    /// Compares this node's copy of each device that it ran with the in-sync replicas, and hands the device over if a
    /// replica is newer. This must happen before the node is readmitted, because its devices then start from the local
    /// checkpoints and overwrite their replicas.
    pub(super) async fn compare_copies(&self) -> Result<(), Error> {
        let mut comparisons = BTreeMap::new();
        loop {
            let state = self.read().await?;
            let Some((own, before)) = state.by_id(&self.options.id) else { return Ok(()) };
            if before.incarnation == self.cluster.incarnation {
                return Ok(());
            }
            // The comparison may take long, and a deploy may be waiting for this node.
            state.check_revision(&self.member())?;
            if let Err(why) = self.cluster.set_all_aside(&state).await {
                self.say(&format!("for {why}"));
                sleep(PAUSE).await;
                continue;
            }
            self.keep_former_copies(&state).await;
            let devices = match self.find_better_copies(&state, own, &mut comparisons).await {
                Ok(devices) if devices.is_empty() => return Ok(()),
                Ok(devices) => devices,
                Err(why) => {
                    self.say(&format!("for {why}"));
                    sleep(PAUSE).await;
                    continue;
                }
            };
            for (number, to) in &devices {
                let (device, to) = (&state.devices[number].about.name, &state.nodes[to].name);
                tracing::warn!(
                    device,
                    "node `{to}` has a complete replica, and this node does not: the device fails over to that node"
                );
            }
            // The previous incarnation must have exited, because this one uses the same data directory.
            let (run, times) = (before.incarnation, state.times_given_up(own));
            let command = Command::Ended { node: own, run, times, devices };
            match self.propose(command, "for other nodes to take over its devices").await {
                Ok(_) => return Ok(()),
                // Another change to the node or its devices was agreed on first.
                Err(Error::Refused(_)) => sleep(PAUSE).await,
                Err(why) => return Err(why),
            }
        }
    }

    /// Returns the local devices for which another node has a better replica, each with that node. If that node cannot run
    /// the device, fetches its replica instead. The error contains the reason to wait.
    async fn find_better_copies(
        &self,
        state: &State,
        own: NodeNumber,
        comparisons: &mut BTreeMap<DeviceNumber, Comparison>,
    ) -> Result<BTreeMap<DeviceNumber, NodeNumber>, String> {
        let (mut found, mut waits) = (BTreeMap::new(), Vec::new());
        for (number, device) in state.devices_of(own) {
            let comparison = Comparison::of(comparisons, state, number);
            match comparison.best(self.cluster, state).await {
                Ok(best) if best == own => {}
                Ok(best) if failover::choose(state, own, &BTreeSet::from([best]), false).contains_key(&number) => {
                    found.insert(number, best);
                }
                // That node has older versions of actor types, so the device stays here. A stand-in fetches its replica
                // when it starts.
                Ok(_) if device.adopted => {}
                Ok(best) => waits.extend(comparison.take_from(self.cluster, state, best).await.err()),
                Err(why) => waits.push(why),
            }
        }
        if waits.is_empty() { Ok(found) } else { Err(waits.join("; and for ")) }
    }

    /// For devices that have failed over from this node, keeps their local checkpoints as replicas while this node is
    /// in sync. This node may have the only good copy.
    pub(super) async fn keep_former_copies(&self, state: &State) {
        let (Some(held), own) = (&self.options.held, self.cluster.number()) else { return };
        for (number, device) in
            state.devices.iter().filter(|(_, device)| device.adopted && device.in_sync.contains(&own))
        {
            if let Err(why) = held.keep_former(state, *number).await {
                tracing::warn!(device = device.about.name, "cannot keep the device's checkpoints as a replica: {why}");
            }
        }
    }

    /// Tells the cluster which in-sync replicas this node has lost because its disk was wiped. This must happen before
    /// the node requests its lease, because from then on those devices may fail over to it.
    pub(super) async fn give_up_lost_copies(&self) -> Result<(), Error> {
        let own = self.cluster.number();
        for number in self.cluster.copies_lost().await? {
            loop {
                let state = self.cluster.state();
                let is_in = |device: &&Device| device.node != own && device.in_sync.contains(&own);
                let Some(device) = state.devices.get(&number).filter(is_in) else { break };
                let Device { term, changes, .. } = *device;
                let command = Command::InSync { device: number, term, changes, node: own, in_sync: false };
                match self.propose(command, "for the cluster to record which replicas it has lost").await {
                    Ok(_) => {
                        tracing::warn!(
                            device = device.about.name,
                            "the replica of the device's checkpoints is gone: it is copied again"
                        );
                        break;
                    }
                    // Another change to the device was agreed on first.
                    Err(Error::Refused(_)) => sleep(PAUSE).await,
                    Err(why) => return Err(why),
                }
            }
        }
        Ok(())
    }
}
