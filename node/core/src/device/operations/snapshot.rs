//! A device's support for tables and backups: it makes their checkpoints, and pins its last committed checkpoint.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_cluster::failpoint;
use ringhold_storage::checkpoints::{Chain, History};
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::{Instant, sleep};

use crate::device::running::checkpointer::Error;
use crate::device::running::quiesce::Holding;
use crate::device::running::{Device, Outlet};
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// How often a backup checks whether its checkpoint is committed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A committed checkpoint of a device.
pub(crate) struct Committed {
    pub chain: Chain,
    /// The shards that the device owns. The checkpoint may also contain outdated actors of other shards.
    pub shards: ShardSet,
}

impl Device {
    /// Waits until an undamaged checkpoint contains every message that the device has received. A device that cannot commit
    /// passes if its last checkpoint covers all of its replies.
    ///
    /// # Errors
    /// The reason why replies of `fast` types are still not covered after `limit`, or cannot be.
    pub(crate) async fn flush(&self, limit: Duration) -> Result<(), String> {
        let (checkpointer, until) = (self.checkpointing.required(), Instant::now() + limit);
        let (needed, wanted) = {
            let dispatcher = self.dispatcher.lock();
            let needed = dispatcher.journal.covering_epoch();
            (needed, if dispatcher.retained_bytes() > 0 { checkpointer.next_epoch.load(SeqCst) } else { needed })
        };
        checkpointer.wanted_epoch.fetch_max(wanted, SeqCst);
        loop {
            let epoch = self.dispatcher.lock().journal.epoch();
            if epoch >= wanted && !checkpointer.needs_full() {
                return Ok(());
            }
            if !self.checkpointing.is_busy() {
                self.checkpointing.hurry();
            }
            let stopped = || (!self.is_running() || self.is_retired()).then(|| "it is not running".into());
            let late =
                || (Instant::now() >= until).then(|| format!("it has committed nothing for {} s", limit.as_secs()));
            if let Some(why) = self.commits_nothing().or_else(stopped).or_else(late) {
                return if epoch >= needed { Ok(()) } else { Err(why) };
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Makes a checkpoint, and holds all output from before the cut until `flow` resolves. Calls `is_cut` in between.
    /// `_one` is the guard of [`Checkpointing::hold`](crate::device::running::Checkpointing::hold).
    pub(crate) async fn checkpoint_in_step(
        &self,
        _one: &OwnedMutexGuard<()>,
        outlet: &dyn Outlet,
        is_cut: impl FnOnce() + Send + 'static,
        flow: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        {
            let mut dispatcher = self.dispatcher.lock();
            if dispatcher.journal.holds_to_end() {
                return Err(Error::HostEnded);
            }
            let mut holds = true;
            failpoint!(Failpoint::CutsApart => holds = false);
            if holds {
                dispatcher.journal.hold_all();
            }
        }
        let (holding, (released, is_released)) = (Holding { device: self, outlet }, oneshot::channel::<()>());
        let release = async {
            flow.await;
            drop((holding, released));
        };
        // Output that is still held when the cut is closed would wait for the disk, and later output would overtake it.
        let at_cut = Box::pin(async {
            is_cut();
            let _ = is_released.await;
        });
        let checkpointer = self.checkpointing.required();
        let ((), made) = tokio::join!(biased; release, checkpointer.checkpoint_with(self, outlet, None, Some(at_cut)));
        made.inspect(|()| checkpointer.shorten_chain(self))
    }

    /// Returns the reason why the device currently cannot commit, if one is known.
    pub(crate) fn commits_nothing(&self) -> Option<String> {
        let failed = || Some(format!("its checkpoints are failing: {}", self.checkpointing.figures()?.failed?));
        self.given_up().map(|why| format!("it was declared dead: {why}")).or_else(failed)
    }

    /// Pins the last committed checkpoint. Returns `None` if it lacks shards that have just arrived.
    ///
    /// This walks the whole chain, and so does dropping the result. Do both in a job.
    pub(crate) fn committed(&self, _one: &OwnedMutexGuard<()>) -> Result<Option<Committed>, Error> {
        let checkpointer = self.checkpointing.required();
        let (epoch, shards) = {
            let dispatcher = self.dispatcher.lock();
            if dispatcher.adoptions.missing_after().is_some() {
                return Ok(None);
            }
            (dispatcher.journal.epoch(), self.shards.owned_by(self.index))
        };
        Ok(Some(Committed { chain: checkpointer.options.store.chain_of(&checkpointer.stored_as, epoch)?, shards }))
    }

    /// Returns the history of the device's checkpoints, which includes `committed`. This may walk the whole chain, so
    /// call it from a job.
    pub(crate) fn history(&self, _one: &OwnedMutexGuard<()>, committed: &Committed) -> Result<History, Error> {
        let checkpointer = self.checkpointing.required();
        Ok(checkpointer.options.store.history(&checkpointer.stored_as, committed.chain.mark())?)
    }
}
