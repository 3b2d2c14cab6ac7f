//! Schedules and takes the checkpoints of a device. `restore.rs` starts a new host from a checkpoint.

mod attempt;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use ringhold_storage::checkpoints::{Checkpoints, Manifest};
use ringhold_wire::wire::RecoveryStatus;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::{Device, Outlet};
pub use crate::device::hosts::CheckpointError as Error;
use crate::device::transfer::switch::Switch;
use crate::membership::Replicator;
use crate::membership::chain::Compactor;
use crate::membership::shards::ShardSet;

/// The configuration of a device's checkpointer.
#[derive(Clone)]
pub struct Options {
    pub store: Checkpoints,
    pub jobs: Arc<dyn Jobs>,
    /// The time between checkpoints while the device is active. A checkpoint starts immediately if output is held for
    /// it.
    pub interval: Duration,
    /// The time between checkpoints while no `committed` actor is active. `None` if no type is `fast`.
    pub fast_interval: Option<Duration>,
    /// The newest epoch that ever existed. The next epoch must be greater.
    pub newest: u64,
    /// Replicates checkpoints to other nodes, which every commit waits for. `None` in tests of a single device.
    pub copies: Option<Arc<Replicator>>,
}

/// Metrics of a device's checkpoints, for `status`.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub count: u64,
    pub epoch: u64,
    /// When the last checkpoint became durable.
    pub at: Option<Instant>,
    pub bytes: u64,
    /// How long the device was paused for the last checkpoint, and how long that checkpoint took to become durable.
    pub pause: Duration,
    pub took: Duration,
    /// The duration of the slowest checkpoint since the device's condition was last read, and the part of that time
    /// spent waiting for replicas.
    pub longest: (Duration, Duration),
    /// Why the last attempt failed, if it did.
    pub failed: Option<String>,
    pub recoveries: u64,
    /// The time from a host's exit until the next host ran with its state: for the last recovery, and for the longest.
    pub recovery: Duration,
    pub recovery_max: Duration,
    /// How many recoveries continued on another backend.
    pub moves: u64,
    pub last: Option<RecoveryStatus>,
}

/// The state of a device's checkpointing, shared by the checkpoint task and the rest of the device.
pub(crate) struct Checkpointer {
    pub(in crate::device) options: Options,
    /// The name of the device in the store.
    pub(in crate::device) stored_as: String,
    /// Notified when there may be more of a cut to collect.
    pub staged: Notify,
    /// Notified when a checkpoint may be needed before the interval is over: the dispatcher wants one, or `is_requested`
    /// was set.
    pub early: Notify,
    pub is_requested: AtomicBool,
    pub figures: Mutex<Figures>,
    /// The time since which the store has failed every checkpoint, if the last attempt failed in the store.
    pub(in crate::device) refused: Mutex<Option<Instant>>,
    /// The bytes of a cut received so far, while the device still has to send more.
    pub awaited: Mutex<Option<u64>>,
    /// A progress counter that increases while a host's initial state is read and sent to the host.
    pub restored: Arc<AtomicU64>,
    /// Held while a checkpoint is taken, and while a host's term begins.
    pub one: Arc<tokio::sync::Mutex<()>>,
    pub next_epoch: AtomicU64,
    /// A backup waits for this epoch, so the device must reach it even if it is idle.
    pub(in crate::device) wanted_epoch: AtomicU64,
    /// Set while output that was held for a checkpoint has left the dispatcher but has not been delivered yet.
    pub(in crate::device) releasing: AtomicBool,
    /// A requested cut that has not arrived completely: the term of the host that was asked, and the cut's epoch.
    open: Mutex<Option<(u64, u64)>>,
    /// Whether the next checkpoint must be a full one: the last attempt failed after the device was cut, most actors
    /// change between checkpoints, or compaction cannot keep up.
    whole_next: Mutex<bool>,
    /// Set if the last checkpoint contains actors of shards that now belong to another device, or is missing actors
    /// that the host started with. The next checkpoint must then be a full one.
    pub(in crate::device) stale: Arc<AtomicBool>,
    compactor: Arc<Compactor>,
    /// Held while chunks of older checkpoints are removed.
    sweeping: Arc<tokio::sync::Mutex<()>>,
}

/// The maximum pause after a slow checkpoint.
const REST_MAX: Duration = Duration::from_secs(10);
/// A device without activity for this long is polled less often, which spares the processor.
const IDLE_AFTER: Duration = Duration::from_secs(1);
const IDLE_POLL: Duration = Duration::from_millis(100);
/// A disk job that takes longer than this is reported as unresponsive.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a disk has failed.
const FAILED_PAUSE: Duration = Duration::from_secs(1);

/// Guards a device that is about to continue on another host, from the checkpoint that was just taken. While the guard
/// exists, no other checkpoint is taken, and the device's output is held, because the new host will produce it again.
/// If the device does not move, dropping the guard releases the output.
pub(in crate::device) struct CutToMove {
    device: Arc<Device>,
    outlet: Arc<dyn Outlet>,
    _one: OwnedMutexGuard<()>,
}

impl Drop for CutToMove {
    fn drop(&mut self) {
        self.device.release_held(&*self.outlet);
    }
}

impl Checkpointer {
    /// Creates a checkpointer. `stale` means that the device starts from a checkpoint with actors that now belong to
    /// another device.
    pub fn new(options: Options, stored_as: String, stale: bool) -> Checkpointer {
        Checkpointer {
            stale: Arc::new(AtomicBool::new(stale)),
            one: Arc::default(),
            next_epoch: AtomicU64::new(options.newest + 1),
            wanted_epoch: AtomicU64::new(0),
            compactor: options.copies.as_ref().map_or_else(
                || Compactor::new(options.store.clone(), options.jobs.clone(), &stored_as),
                |copies| copies.compactor.clone(),
            ),
            options,
            stored_as,
            staged: Notify::new(),
            early: Notify::new(),
            is_requested: AtomicBool::new(false),
            figures: Mutex::default(),
            refused: Mutex::default(),
            awaited: Mutex::default(),
            restored: Arc::default(),
            open: Mutex::default(),
            whole_next: Mutex::new(false),
            releasing: AtomicBool::new(false),
            sweeping: Arc::default(),
        }
    }

    /// Returns whether the stored chain is damaged, so that a full checkpoint must replace it.
    pub(in crate::device) fn needs_full(&self) -> bool {
        self.options.store.needs_full(&self.stored_as)
    }

    /// After a snapshot, starts removing some of the data of obsolete checkpoints, concurrently with the next
    /// checkpoint. First waits for the previous removal to finish. A commit to the log leaves nothing to remove, and
    /// never waits here.
    async fn sweep(&self, committed: Option<Arc<Manifest>>) {
        let Some(committed) = committed.filter(|committed| committed.is_in_blocks()) else { return };
        let sweeping = self.sweeping.clone().lock_owned().await;
        let Options { store, jobs, .. } = self.options.clone();
        tokio::spawn(async move {
            jobs.run(Box::new(move || store.sweep(&committed))).await;
            drop(sweeping);
        });
    }

    /// Keeps the chain short after a commit, either by making the next checkpoint a full one or by compacting if that
    /// is due.
    pub(in crate::device) fn shorten_chain(&self, device: &Device) {
        // A ring kernel pauses to copy its actors, and `committed` replies wait for the next checkpoint.
        let delays_nothing = || {
            let is_on_cpu = device.serving.lock().switches;
            is_on_cpu && device.dispatcher.lock().counts_by_grade().0.actors == 0
        };
        if self.options.store.changes_most(&self.stored_as)
            || self.compactor.is_outrun()
            || self.compactor.falls_behind() && delays_nothing()
        {
            *self.whole_next.lock() = true;
        } else {
            self.compactor.compact_if_due();
        }
    }

    /// Waits until the newest checkpoint, which is durable here, is durable on every in-sync replica.
    pub(in crate::device) async fn copied(&self) -> Result<(), Error> {
        let Some(copies) = &self.options.copies else { return Ok(()) };
        let say = |why| self.figures.lock().failed = Some(why);
        Ok(copies.copied(say).await?)
    }

    pub(in crate::device) async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let result = Arc::new(Mutex::new(None));
        let to = result.clone();
        let mut job = self.options.jobs.run(Box::new(move || *to.lock() = Some(job())));
        // The job cannot be cancelled: its writes may still happen. So the delay is reported, and the device starts no
        // other job meanwhile.
        let mut since = Instant::now();
        let mut restored = self.restored.load(SeqCst);
        while timeout(DISK_TIMEOUT, &mut job).await.is_err() {
            // A restore is one job, however large its checkpoint is.
            if restored != self.restored.load(SeqCst) {
                since = Instant::now();
                restored = self.restored.load(SeqCst);
                continue;
            }
            let why = format!("the disk has not answered for {} s", since.elapsed().as_secs());
            tracing::error!("no checkpoint: {why}");
            self.figures.lock().failed = Some(why);
        }
        result.lock().take().expect("the job was done")
    }
}

/// Returns the pause after a checkpoint that took `took`. The pause is at least as long as the checkpoint, up to
/// `REST_MAX`. Otherwise checkpoints that take longer than the interval would run back to back, and the device would do
/// nothing else.
fn rest(interval: Duration, took: Duration) -> Duration {
    interval.saturating_sub(took).max(took.min(REST_MAX))
}

impl Device {
    /// Takes checkpoints for as long as the node runs.
    pub async fn run_checkpoints(self: Arc<Device>, outlet: Arc<dyn Outlet>) {
        let Some(checkpointer) = self.checkpointing.get() else { return };
        let Options { interval, fast_interval, .. } = checkpointer.options;
        let (mut last, mut took) = (None, Duration::ZERO);
        // The end of the last checkpoint, and the messages that each grade had handled at its start.
        let (mut ended, mut handled_before) = (Instant::now(), (0, 0));
        let mut pause_min = Duration::ZERO;
        loop {
            let pause = rest(interval, took).max(pause_min);
            let is_urgent = timeout(pause, self.until_checkpoint_is_needed(checkpointer)).await.is_ok();
            // The node is stopping, and the final checkpoint is taken elsewhere.
            if self.is_retired() || self.dispatcher.lock().journal.holds_to_end() {
                return;
            }
            let began = Instant::now();
            // Skip the checkpoint if nothing has happened since the last one, unless held output or a backup waits for
            // it, it replaces a damaged chain, or the disk must prove after a failure that it accepts checkpoints again.
            let now = self.activity();
            pause_min = if last == Some(now) && began - ended >= IDLE_AFTER { IDLE_POLL } else { Duration::ZERO };
            let (is_awaited, waits) = {
                let dispatcher = self.dispatcher.lock();
                let is_wanted = dispatcher.journal.epoch() < checkpointer.wanted_epoch.load(SeqCst);
                (
                    is_wanted || dispatcher.journal.holds_output() || dispatcher.journal.holds_letters(),
                    dispatcher.waits_for_decision(),
                )
            };
            let is_refused = checkpointer.refused.lock().is_some();
            let ((committed, fast), is_reading) = {
                let dispatcher = self.dispatcher.lock();
                (dispatcher.counts_by_grade(), dispatcher.has_own_asks())
            };
            let handled = (committed.handled, fast.handled);
            // Reading a large state is much activity, but changes nothing.
            let is_only_reading = is_reading && handled == handled_before;
            let has_rested = fast_interval.is_none_or(|interval| began - ended >= rest(interval, took));
            let is_due = is_urgent || handled.0 != handled_before.0 || has_rested && !is_only_reading;
            let is_needed = is_due && last != Some(now) || is_awaited || is_refused || checkpointer.needs_full();
            if !self.is_running() || waits || !is_needed {
                continue;
            }
            match self.checkpoint(&*outlet).await {
                Ok(()) => {
                    (last, took) = (Some(now), began.elapsed());
                    (ended, handled_before) = (Instant::now(), handled);
                    checkpointer.shorten_chain(&self);
                }
                Err(Error::HostEnded) => {}
                Err(e) => {
                    tracing::error!(
                        device = self.name,
                        "checkpoint failed: {e}; retrying in {} s",
                        FAILED_PAUSE.as_secs()
                    );
                    checkpointer.figures.lock().failed = Some(e.to_string());
                    sleep(FAILED_PAUSE).await;
                }
            }
            if self.dispatcher.lock().wants_checkpoint() {
                checkpointer.early.notify_one();
            }
        }
    }

    async fn until_checkpoint_is_needed(&self, checkpointer: &Checkpointer) {
        loop {
            checkpointer.early.notified().await;
            // The last checkpoint may have covered the output for which the dispatcher wanted one.
            if checkpointer.is_requested.swap(false, SeqCst) || self.dispatcher.lock().wants_checkpoint() {
                return;
            }
        }
    }

    /// Returns counters that change when anything happens.
    fn activity(&self) -> (u64, u64, u64, usize, u64) {
        let dispatcher = self.dispatcher.lock();
        let totals = dispatcher.totals();
        (totals.finished, totals.sent, totals.replies + totals.dead, dispatcher.retained_bytes(), dispatcher.moved())
    }

    /// Takes one checkpoint, and releases the output that was held for it.
    pub async fn checkpoint(&self, outlet: &dyn Outlet) -> Result<(), Error> {
        let checkpointer = self.checkpointing.required();
        // Concurrent checkpoints would cut the device twice, and no host may start before its checkpoint is known.
        let _one = checkpointer.one.lock().await;
        if self.dispatcher.lock().journal.holds_to_end() {
            return Err(Error::HostEnded);
        }
        checkpointer.checkpoint(self, outlet, None).await
    }

    /// Takes a checkpoint at which the device switches to another set of shards. No other checkpoint may be in
    /// progress.
    pub(crate) async fn switch(&self, outlet: &dyn Outlet, switch: &mut Switch) -> Result<(), Error> {
        let checkpointer = self.checkpointing.required();
        let switches = self.serving.lock().switches;
        let made = match switches {
            true => checkpointer.checkpoint(self, outlet, Some(switch)).await,
            false => self.switch_by_quiescing(checkpointer, outlet, switch).await,
        };
        // Without a cut, no shards leave. Drop the channel so that the receiver does not wait forever.
        switch.leaving = None;
        made
    }

    /// Takes the checkpoint from which the device will continue on another host, provided that `wanted` is still set.
    pub(in crate::device) async fn cut_to_move(
        self: Arc<Device>,
        outlet: Arc<dyn Outlet>,
        wanted: Arc<AtomicBool>,
    ) -> Result<CutToMove, Error> {
        let checkpointer = self.checkpointing.required();
        let one = checkpointer.one.clone().lock_owned().await;
        if !wanted.load(SeqCst) {
            return Err(Error::HostEnded);
        }
        self.dispatcher.lock().journal.hold_all();
        let cut = CutToMove { device: self.clone(), outlet, _one: one };
        checkpointer.checkpoint(&self, &*cut.outlet, None).await?;
        Ok(cut)
    }

    /// Takes a checkpoint while the caller [holds](super::Checkpointing::hold) the lock that excludes all others.
    pub(crate) async fn checkpoint_while_held(&self, outlet: &dyn Outlet) -> Result<(), Error> {
        self.checkpointing.required().checkpoint(self, outlet, None).await
    }

    /// Discards the adoption of a cancelled move.
    pub(crate) async fn cancel_adoption(&self, number: u64) {
        // If this fails, the next checkpoint deletes it.
        let _ = self.checkpointing.on_store(move |store, name| store.forget_adoption(name, number)).await;
        self.dispatcher.lock().adoptions.cancel(number);
    }

    /// Prepares for shards that are about to move from the device `from` to another: see
    /// [`Unnumbered::defer`](crate::device::dispatcher::Unnumbered::defer). On return, all messages that this device has numbered
    /// for these shards are in flight, and all messages that `from` had sent here are durable.
    ///
    /// # Errors
    /// If messages from `from` cannot be made durable, for example because the host is restarting. After a crash of this
    /// node they would be sent again, and could be overtaken by those that their actors send from the new device.
    pub(crate) async fn defer(&self, id: u64, shards: &ShardSet, from: u16, outlet: &dyn Outlet) -> Result<(), Error> {
        let Some(checkpointer) = self.checkpointing.get() else { return Ok(()) };
        let _one = checkpointer.one.lock().await;
        let (taken, has_all) = {
            let dispatcher = self.dispatcher.lock();
            let taken = dispatcher.lanes.taken(from);
            (taken, dispatcher.covered_from(from) >= taken && !dispatcher.journal.unnumbered.has_decided())
        };
        let made = if has_all { Ok(()) } else { checkpointer.checkpoint(self, outlet, None).await };
        let mut dispatcher = self.dispatcher.lock();
        dispatcher.journal.unnumbered.defer(id, shards);
        // Messages that this device could not number are deferred like later ones, so they need not block the move.
        if dispatcher.covered_from(from) >= taken { Ok(()) } else { made }
    }
}

#[cfg(test)]
mod tests;
