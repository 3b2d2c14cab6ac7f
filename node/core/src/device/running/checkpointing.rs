//! The node's interface to a device's checkpoints, which also works for devices that have checkpoints disabled.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_storage::checkpoints::Checkpoints;
use tokio::sync::OwnedMutexGuard;

use super::checkpointer::{Checkpointer, Error, Figures};
use crate::device::dispatcher::Dispatcher;
use crate::membership::Replicator;

/// The checkpointer of a device, if it has one. Without one, requests do nothing and no checkpoint is ever in progress.
pub struct Checkpointing(Option<Arc<Checkpointer>>);

impl Checkpointing {
    pub(super) fn new(checkpointer: Option<Checkpointer>) -> Checkpointing {
        Checkpointing(checkpointer.map(Arc::new))
    }

    /// Returns whether the device takes checkpoints.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(in crate::device) fn get(&self) -> Option<&Arc<Checkpointer>> {
        self.0.as_ref()
    }

    /// Returns the checkpointer, for operations that require checkpoints: shard moves, backups and backend changes.
    ///
    /// # Panics
    /// Unless checkpoints [are on](Checkpointing::is_on).
    pub(in crate::device) fn required(&self) -> &Checkpointer {
        self.get().expect("the caller has made sure that the device makes checkpoints")
    }

    /// Prevents checkpoints and host starts until the guard is dropped. First waits for any that is in progress.
    ///
    /// # Panics
    /// Unless checkpoints [are on](Checkpointing::is_on).
    pub(crate) async fn hold(&self) -> OwnedMutexGuard<()> {
        self.required().one.clone().lock_owned().await
    }

    /// Runs a blocking job on the checkpoint store, and passes it the device's name in the store. Checkpoints must be
    /// on.
    pub(crate) async fn on_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Checkpoints, &str) -> T + Send + 'static,
    ) -> T {
        let checkpointer = self.required();
        let (store, name) = (checkpointer.options.store.clone(), checkpointer.stored_as.clone());
        checkpointer.run(move || job(&store, &name)).await
    }

    /// Stores an adoption, the state that the device is about to take over. On success, the adoption is durable here
    /// and on every in-sync replica.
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

    /// Requests an immediate checkpoint, because a caller is waiting for one.
    pub fn hurry(&self) {
        if let Some(checkpointer) = self.get() {
            checkpointer.is_requested.store(true, SeqCst);
            checkpointer.early.notify_one();
        }
    }

    /// Requests an immediate checkpoint if the dispatcher needs one.
    pub fn hurry_if_wanted(&self, dispatcher: &Dispatcher) {
        if let Some(checkpointer) = self.get().filter(|_| dispatcher.wants_checkpoint()) {
            checkpointer.early.notify_one();
        }
    }

    /// Wakes the task that collects a cut, because more data may have arrived or the host has exited.
    pub(in crate::device) fn wake_collector(&self) {
        if let Some(checkpointer) = self.get() {
            checkpointer.staged.notify_one();
        }
    }

    /// Returns whether a checkpoint is in progress, or checkpoints are on hold.
    pub fn is_busy(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.one.try_lock().is_err())
    }

    /// Returns whether output that was held for a checkpoint has left the dispatcher but has not been delivered yet.
    pub(super) fn is_releasing(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.releasing.load(SeqCst))
    }

    /// Returns the bytes of a cut received so far, while the device still has to send more.
    pub(in crate::device) fn awaited(&self) -> Option<u64> {
        *self.get()?.awaited.lock()
    }

    /// Returns a progress counter that increases while a host's initial state is read and sent to the host.
    pub fn restored(&self) -> u64 {
        self.get().map_or(0, |checkpointer| checkpointer.restored.load(SeqCst))
    }

    /// Returns for how long the store has failed every checkpoint, if the last attempt failed in the store.
    pub fn refused_for(&self) -> Option<Duration> {
        self.get()?.refused.lock().map(|since| since.elapsed())
    }

    /// Returns whether the last attempt at a checkpoint failed.
    pub(in crate::device) fn is_failing(&self) -> bool {
        self.get().is_some_and(|checkpointer| checkpointer.figures.lock().failed.is_some())
    }

    pub(in crate::device) fn figures(&self) -> Option<Figures> {
        Some(self.get()?.figures.lock().clone())
    }

    /// Returns the replicator, which sends the checkpoints to other nodes.
    pub(in crate::device) fn replicator(&self) -> Option<&Arc<Replicator>> {
        self.get()?.options.copies.as_ref()
    }

    /// Waits until the checkpoint that the device starts from is on every in-sync replica. If that takes long, calls
    /// `say` with the reason.
    ///
    /// # Errors
    /// If the checkpoint cannot be read.
    pub async fn wait_for_replicas(&self, say: impl Fn(String)) -> Result<(), Error> {
        match self.replicator() {
            Some(replicator) => Ok(replicator.copied(say).await?),
            None => Ok(()),
        }
    }

    /// Stops replication. A checkpoint that is still in progress no longer waits for its replicas.
    pub fn stop_replicating(&self) {
        if let Some(replicator) = self.replicator() {
            replicator.retire();
        }
    }
}
