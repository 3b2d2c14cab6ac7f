//! Repairs the damage that a scrub has found.
//!
//! | damaged | the good copy |
//! |---|---|
//! | the files of a store | the values that can still be read, from the disk or from a cache |
//! | the checkpoints of a device that runs here | the device's memory |
//! | a replica | the node that runs the device |

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{self, Command, DeviceNumber};
use ringhold_storage::checkpoints::{Checkpoints, Error, replica_name, replica_of};
use ringhold_storage::scrub::{Files, Findings};
use tokio::time::{Instant, sleep};

use super::{Scrubber, Target};
use crate::device::running::{Device, Outlet};

/// After this many bytes a rewrite sleeps for as long as they took, which leaves half of the time to commits.
const REST_BYTES: u64 = 1 << 20;
/// The timeout for the cluster to agree that a replica is out of sync, and the number of attempts.
const AGREE_TIMEOUT: Duration = Duration::from_secs(3);
const PROPOSALS_MAX: usize = 3;
const PROPOSAL_INTERVAL: Duration = Duration::from_millis(100);

impl Scrubber {
    /// Rewrites the files of the checkpoints, and returns whether values were lost. The replicas in those files are
    /// marked out of sync meanwhile, because the next start might not find the data that they have acknowledged.
    pub(super) async fn repair_checkpoint_files(&self, damage: &str) -> Result<bool, String> {
        self.refuse_replicas(Some(format!("its disk is being repaired: {damage}")));
        let withdraw_all = async {
            for device in self.store.replicas() {
                if let Err(why) = self.withdraw(device).await {
                    tracing::warn!(device, "{why}");
                }
            }
        };
        let (has_gaps, ()) = tokio::join!(biased; self.rewrite(self.store.files()), withdraw_all);
        if !has_gaps? {
            return Ok(false);
        }
        // A lost term or adoption leaves no trace that a check could find.
        for device in self.store.replicas() {
            if let Err(why) = self.change_replica(device, |_| Ok(())).await {
                tracing::warn!(device, "cannot restore the term of a replica: {why}");
            }
        }
        for device in (self.devices)() {
            if let Err(why) = device.checkpoint_in_full(&*self.outlet).await {
                tracing::warn!(device = device.name, "cannot replace checkpoints that may have gaps: {why}");
            }
        }
        Ok(true)
    }

    /// Rewrites the files of a store, and returns whether values were lost.
    pub(super) async fn rewrite(&self, files: Files) -> Result<bool, String> {
        let jobs = self.jobs.clone();
        let rewritten = on(&*self.jobs, move || {
            let (mut rested, mut began) = (0, Instant::now());
            files.rewrite(&mut |done| {
                if done - rested >= REST_BYTES {
                    jobs.rest(began.elapsed());
                    (rested, began) = (done, Instant::now());
                }
            })
        });
        rewritten.await.map_err(|why| why.to_string())
    }

    pub(super) fn refuse_replicas(&self, why: Option<String>) {
        if let Some(replicas) = &self.cluster.options.held {
            replicas.refuse(why);
        }
    }

    pub(super) async fn repair_chain(&self, name: &str, findings: Findings) -> Result<(), String> {
        let is_stored_as = |device: &Arc<Device>| device.checkpointing.get().is_some_and(|own| own.stored_as == name);
        if let Some(device) = (self.devices)().into_iter().find(is_stored_as) {
            // A stand-in's checkpoints are stored as a replica, which has a term.
            if replica_of(name).is_some() {
                self.change_replica(device.number, |_| Ok(())).await?;
            }
            device.checkpoint_in_full(&*self.outlet).await?;
            // A disk that loses writes can bring back a part of an adoption that was deleted long ago.
            let (store, name, contained) =
                (self.store.clone(), name.to_owned(), device.dispatcher.lock().adoptions.durable());
            let repair = move || store.forget_adoptions(&name, contained).and_then(|()| store.repair(&findings));
            return on(&*self.jobs, repair).await.map(drop).map_err(|why| why.to_string());
        }
        let (state, own) = (self.cluster.state(), self.cluster.number());
        match replica_of(name).filter(|device| state.devices.get(device).is_none_or(|device| device.node != own)) {
            Some(device) => self.repair_replica(device, findings).await,
            None => Err("the device is not running".into()),
        }
    }

    /// Marks a replica as damaged, so that the device's node resends all of it. The replica is not deleted before then,
    /// because it may be the last copy.
    async fn repair_replica(&self, device: DeviceNumber, findings: Findings) -> Result<(), String> {
        let has_damaged_adoptions = findings.has_damaged_adoptions();
        let is_intact = self.change_replica(device, move |store| store.repair(&findings)).await;
        if is_intact == Ok(true) && !has_damaged_adoptions {
            return Ok(());
        }
        self.withdraw(device).await?;
        if has_damaged_adoptions {
            self.change_replica(device, move |store| store.forget_damaged_adoptions(&replica_name(device))).await?;
        }
        if !is_intact? {
            tracing::info!(device, "waiting until {} are sent again", Target::Chain(replica_name(device)));
        }
        Ok(())
    }

    /// Restores a replica's term and runs a job, while writes to the replica are paused.
    async fn change_replica<T: Send + 'static>(
        &self,
        device: DeviceNumber,
        job: impl FnOnce(&Checkpoints) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, String> {
        let replicas = self.cluster.options.held.as_ref().ok_or("the node stores no replicas")?;
        let agreed = self.cluster.state().devices.get(&device).map_or(1, |device| device.term);
        let store = self.store.clone();
        let changed = replicas.change(device, move |heard| {
            store.restore_term(&replica_name(device), heard.max(agreed))?;
            job(&store)
        });
        changed.await.map_err(|why| why.to_string())
    }

    /// Takes this node's replica of a device out of the in-sync set.
    async fn withdraw(&self, device: DeviceNumber) -> Result<(), String> {
        let (node, mut why) = (self.cluster.number(), String::new());
        for _ in 0..PROPOSALS_MAX {
            let state = self.cluster.state();
            let in_sync =
                state.devices.get(&device).filter(|known| known.node != node && known.in_sync.contains(&node));
            let Some(&state::Device { term, changes, .. }) = in_sync else { return Ok(()) };
            let command = Command::InSync { device, term, changes, node, in_sync: false };
            why = match self.cluster.control().propose(command, AGREE_TIMEOUT).await {
                Ok(Ok(_)) => {
                    tracing::warn!(device, "a replica on this node is out of sync until it is repaired");
                    return Ok(());
                }
                Ok(Err(refused)) => refused.to_string(),
                Err(why) => why.to_string(),
            };
            sleep(PROPOSAL_INTERVAL).await;
        }
        Err(format!("cannot take a damaged replica out of the in-sync set: {why}"))
    }
}

impl Device {
    /// Makes a full checkpoint, which depends on no earlier one. If that is not possible now, the next checkpoint will
    /// be full.
    async fn checkpoint_in_full(&self, outlet: &dyn Outlet) -> Result<(), String> {
        let checkpointer = self.checkpointing.get().ok_or("the device makes no checkpoints")?;
        // Set the flag under the lock, because a checkpoint in progress may clear it.
        let _one = checkpointer.one.lock().await;
        checkpointer.stale.store(true, SeqCst);
        let is_held = {
            let dispatcher = self.dispatcher.lock();
            dispatcher.journal.holds_to_end() || dispatcher.waits_for_decision()
        };
        if is_held || self.is_retired() || !self.is_running() {
            return Err("the device is starting, stopping or moving shards".into());
        }
        checkpointer.checkpoint(self, outlet, None).await.map_err(|why| why.to_string())
    }
}
