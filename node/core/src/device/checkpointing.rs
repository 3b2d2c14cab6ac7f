//! Whether a device makes checkpoints, and what the rest of the node may ask of them either way.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_storage::checkpoints::Checkpoints;
use tokio::sync::OwnedMutexGuard;

use super::checkpointer::{Checkpointer, Error, Figures};
use super::gateway::DeviceGateway;
use crate::membership::Replicator;

/// The checkpointer of a device, if it has one. Without one, requests do nothing and no checkpoint is ever in progress.
pub struct Checkpointing(Option<Arc<Checkpointer>>);

impl Checkpointing {
    pub(super) fn new(checkpointer: Option<Checkpointer>) -> Checkpointing {
        Checkpointing(checkpointer.map(Arc::new))
    }

    /// Whether the device makes checkpoints.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn get(&self) -> Option<&Arc<Checkpointer>> {
        self.0.as_ref()
    }

    /// Returns the checkpointer, for what only a device with checkpoints does: moves of shards, backups, changes of its backend.
    ///
    /// # Panics
    /// Unless checkpoints [are on](Checkpointing::is_on).
    pub(super) fn required(&self) -> &Checkpointer {
        self.get().expect("the caller has made sure that the device makes checkpoints")
    }

    /// Prevents checkpoints and host starts until the guard is dropped. Waits for one that is in progress.
    ///
    /// # Panics
    /// Unless checkpoints [are on](Checkpointing::is_on).
    pub(crate) async fn hold(&self) -> OwnedMutexGuard<()> {
        self.required().one.clone().lock_owned().await
    }

    /// Runs a blocking job on the checkpoint store, with the name that the device has there. Checkpoints must be on.
    pub(crate) async fn on_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Checkpoints, &str) -> T + Send + 'static,
    ) -> T {
        let checkpointer = self.required();
        let (store, name) = (checkpointer.options.store.clone(), checkpointer.stored_as.clone());
        checkpointer.run(move || job(&store, &name)).await
    }

    /// Stores an adoption, the state that the device is about to take over. Once this has returned, it is durable here and on
    /// every in-sync replica.
    pub(crate) async fn store_adoption(&self, number: u64, bytes: Vec<u8>) -> Result<(), Error> {
        let bytes = Arc::new(bytes);
        let put = {
            let bytes = bytes.clone();
            self.on_store(move |store, name| store.put_adoption(name, number, &bytes))
        };
        let copy = async {
            match self.replicator() {
                Some(copies) => copies.copy_adoption(number, &bytes).await,
                None => Ok(()),
            }
        };
        // Wait for both even if one fails: after an error, nothing may be in flight any more.
        let (put, copied) = tokio::join!(biased; put, copy);
        put?;
        Ok(copied?)
    }

    /// Requests a checkpoint now, because something waits for it.
    pub fn hurry(&self) {
        if let Some(checkpointer) = self.get() {
            checkpointer.is_requested.store(true, SeqCst);
            checkpointer.early.notify_one();
        }
    }

    /// Requests a checkpoint now if the gateway says that one should not wait.
    pub fn hurry_if_wanted(&self, gateway: &DeviceGateway) {
        if let Some(checkpointer) = self.get().filter(|_| gateway.wants_checkpoint()) {
            checkpointer.early.notify_one();
        }
    }

    /// Wakes the task that collects a cut: there may be more of it, or its host has ended.
    pub(super) fn wake_collector(&self) {
        if let Some(checkpointer) = self.get() {
            checkpointer.staged.notify_one();
        }
    }

    /// Whether a checkpoint is in progress, or checkpoints are held.
    pub fn is_busy(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.one.try_lock().is_err())
    }

    /// Whether output that was held for a checkpoint has left the gateway, and is not delivered yet.
    pub(super) fn is_releasing(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.releasing.load(SeqCst))
    }

    /// Returns how much of a cut has arrived, while the device still has to send more.
    pub(super) fn awaited(&self) -> Option<u64> {
        *self.get()?.awaited.lock()
    }

    /// Returns a counter that grows while a host's initial state is read and sent to it.
    pub fn restored(&self) -> u64 {
        self.get().map_or(0, |checkpointer| checkpointer.restored.load(SeqCst))
    }

    /// Returns for how long the disk has taken no checkpoint, if the last attempt failed for that.
    pub fn refused_for(&self) -> Option<Duration> {
        self.get()?.refused.lock().map(|since| since.elapsed())
    }

    /// Whether the last attempt at a checkpoint failed.
    pub(super) fn is_failing(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.figures.lock().failed.is_some())
    }

    pub(super) fn figures(&self) -> Option<Figures> {
        Some(self.get()?.figures.lock().clone())
    }

    /// Returns what copies the checkpoints to other nodes.
    pub(super) fn replicator(&self) -> Option<&Arc<Replicator>> {
        self.get()?.options.copies.as_ref()
    }

    /// Waits until the checkpoint that the device starts from is on every in-sync replica. Calls `say` with what it waits for, if
    /// that takes long.
    ///
    /// # Errors
    /// If the checkpoint cannot be read.
    pub async fn wait_for_replicas(&self, say: impl Fn(String)) -> Result<(), Error> {
        match self.replicator() {
            Some(replicator) => Ok(replicator.copied(say).await?),
            None => Ok(()),
        }
    }

    /// Stops copying: a checkpoint that is still in progress does not wait for its copies.
    pub fn stop_replicating(&self) {
        if let Some(replicator) = self.replicator() {
            replicator.retire();
        }
    }
}
