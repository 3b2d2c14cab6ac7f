//! Makes the checkpoints of a device. How a new host starts from one is in `restore.rs`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::jobs::Jobs;
use ringhold_cluster::wire::RecoveryStatus;
use ringhold_kernels::checkpoint::{self, Cut, Record, Splitter};
use ringhold_kernels::former::NotConverted;
use ringhold_storage::checkpoints::{self, About, Checkpoints, Draft, Manifest, Part, Type};
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};

use super::gateway::Outcome;
use super::switch::{Carried, Leaving, LeftLane, Switch};
use super::{Device, Outlet};
use crate::membership::chain::compact;
use crate::membership::shards::ShardSet;
use crate::membership::{NotReplicated, Replicator};

/// How a device's checkpoints are made.
#[derive(Clone)]
pub struct Options {
    pub store: Checkpoints,
    pub jobs: Arc<dyn Jobs>,
    /// From one checkpoint to the next, while anything happens. One that output is held for is made at once.
    pub interval: Duration,
    /// The newest epoch that ever existed: the next one is greater.
    pub newest: u64,
    /// The copies on other nodes without which nothing is committed; `None` in tests of one device.
    pub copies: Option<Arc<Replicator>>,
}

/// Figures of a device's checkpoints, for `status`.
#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub count: u64,
    pub epoch: u64,
    /// When the last one became durable.
    pub at: Option<Instant>,
    pub bytes: u64,
    /// How long the device was paused for it, and how long it took until it was durable.
    pub pause: Duration,
    pub took: Duration,
    /// Why the last attempt failed, if it did.
    pub failed: Option<String>,
    pub recoveries: u64,
    /// From the end of a host until the next one ran with its state: the last time, and the longest.
    pub recovery: Duration,
    pub recovery_max: Duration,
    /// How many recoveries continued on another backend.
    pub moves: u64,
    pub last: Option<RecoveryStatus>,
}

/// See the module's documentation.
pub(crate) struct Checkpointer {
    pub(super) options: Options,
    /// There may be more of a cut to collect.
    pub staged: Notify,
    /// A checkpoint should not wait for the interval.
    pub early: Notify,
    pub figures: Mutex<Figures>,
    /// Since when the disk has taken no checkpoint, if the last attempt failed for that.
    refused: Mutex<Option<Instant>>,
    /// How much of a cut has arrived, while the device still has to send more.
    pub awaited: Mutex<Option<u64>>,
    /// Grows while a host's initial state is read and sent to it.
    pub restored: Arc<AtomicU64>,
    /// Held while a checkpoint is made, and while a host's term begins.
    pub one: Arc<tokio::sync::Mutex<()>>,
    pub next_epoch: AtomicU64,
    /// What was held for a checkpoint has left the gateway, and is not delivered yet.
    pub(super) releasing: AtomicBool,
    /// A cut that was requested and has not arrived completely: the term of the host that was asked, and its epoch.
    open: Mutex<Option<(u64, u64)>>,
    /// The next checkpoint is a full one: the last attempt failed after the device was cut, or most actors change all the time.
    whole_next: Mutex<bool>,
    /// The last checkpoint contains actors of shards that belong to another device by now, or lacks some that the host started
    /// with: the next one is a full one.
    pub(super) stale: Arc<AtomicBool>,
    compacting: Arc<AtomicBool>,
    /// Held while chunks of older checkpoints are removed.
    sweeping: Arc<tokio::sync::Mutex<()>>,
}

/// Why there was no checkpoint.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the device's host ended meanwhile")]
    HostEnded,
    #[error(transparent)]
    Store(#[from] checkpoints::Error),
    #[error("the device sent an invalid record of a checkpoint: {0}")]
    Record(#[from] checkpoint::Error),
    #[error(transparent)]
    Replicator(#[from] NotReplicated),
    #[error("a checkpoint of device `{device}` cannot be restored: {why}")]
    Part { device: String, why: &'static str },
    #[error(
        "{what} of type `{name}` was made by version {version} of the type, and cannot become the present one: {why}. Nothing was \
         changed: correct the conversion, or start the release that ran before"
    )]
    NotConverted { name: String, what: String, version: u32, why: Box<NotConverted> },
}

/// How much of a cut is collected at a time, from each lane.
const COLLECT_BYTES: usize = 1 << 20;
/// How often a cut is polled in any case, because a bell may be missed.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// The longest rest of a device after a checkpoint that took long.
const REST_MAX: Duration = Duration::from_secs(10);
/// A disk that takes longer for one job is reported as not answering.
const DISK_LIMIT: Duration = Duration::from_secs(30);
/// The pause after a disk has failed.
const FAILED_PAUSE: Duration = Duration::from_secs(1);

/// Tells the supervisor how much of a cut has arrived while more is awaited. Dropping it ends that, however the attempt at a
/// checkpoint ends: a device that sends nothing, and from which nothing is awaited, has not stalled.
struct Awaiting<'a>(&'a Mutex<Option<u64>>);

impl Awaiting<'_> {
    fn more_than(&self, bytes: u64) {
        *self.0.lock() = Some(bytes);
    }

    fn nothing(&self) {
        *self.0.lock() = None;
    }
}

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        self.nothing();
    }
}

/// Guards a device that is about to continue on another host, from the checkpoint that was just made. While this lives, no other
/// checkpoint is made, and the device's output is held: it will be produced again. If the device stays, dropping this releases
/// the output.
pub(super) struct CutToMove {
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
    /// `stale`: the checkpoint that the device starts from contains actors that belong to another device by now.
    pub fn new(options: Options, stale: bool) -> Checkpointer {
        Checkpointer {
            stale: Arc::new(AtomicBool::new(stale)),
            one: Arc::default(),
            next_epoch: AtomicU64::new(options.newest + 1),
            options,
            staged: Notify::new(),
            early: Notify::new(),
            figures: Mutex::default(),
            refused: Mutex::default(),
            awaited: Mutex::default(),
            restored: Arc::default(),
            open: Mutex::default(),
            whole_next: Mutex::new(false),
            releasing: AtomicBool::new(false),
            compacting: Arc::default(),
            sweeping: Arc::default(),
        }
    }

    /// Starts to remove a part of what older checkpoints left, while the next one is made. Waits first until the previous removal is
    /// over.
    async fn sweep(&self, committed: Option<Arc<Manifest>>) {
        let Some(committed) = committed else { return };
        let sweeping = self.sweeping.clone().lock_owned().await;
        let Options { store, jobs, .. } = self.options.clone();
        tokio::spawn(async move {
            jobs.run(Box::new(move || store.sweep(&committed))).await;
            drop(sweeping);
        });
    }

    /// Waits until the newest checkpoint, which is durable here, is durable on every in-sync replica.
    pub(super) async fn copied(&self) -> Result<(), Error> {
        let Some(copies) = &self.options.copies else { return Ok(()) };
        let say = |why| self.figures.lock().failed = Some(why);
        Ok(copies.copied(say).await?)
    }

    pub(super) async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let result = Arc::new(Mutex::new(None));
        let to = result.clone();
        let mut job = self.options.jobs.run(Box::new(move || *to.lock() = Some(job())));
        // The job cannot be cancelled: its writes may still happen. So the delay is reported, and the device starts no other job
        // meanwhile.
        let began = Instant::now();
        while timeout(DISK_LIMIT, &mut job).await.is_err() {
            let why = format!("the disk has not answered for {} s", began.elapsed().as_secs());
            tracing::error!("no checkpoint: {why}");
            self.figures.lock().failed = Some(why);
        }
        result.lock().take().expect("the job was done")
    }
}

/// Returns how long a device rests after a checkpoint that took this long. Otherwise, a checkpoint that takes longer than the
/// interval would be followed by the next at once, and the device would do nothing else: it rests for as long as it took.
fn rest(interval: Duration, took: Duration) -> Duration {
    interval.saturating_sub(took).max(took.min(REST_MAX))
}

impl Device {
    /// Makes checkpoints for as long as the node runs.
    pub async fn keep(self: Arc<Device>, outlet: Arc<dyn Outlet>) {
        let Some(checkpointer) = &self.checkpointer else { return };
        let (mut last, mut took) = (None, Duration::ZERO);
        loop {
            tokio::select! {
                biased;
                () = checkpointer.early.notified() => {}
                () = sleep(rest(checkpointer.options.interval, took)) => {}
            }
            // The node is stopping, and the last checkpoint is made elsewhere.
            if self.is_retired() || self.gateway.lock().holds_to_end() {
                return;
            }
            let began = Instant::now();
            // Make none if nothing has happened since the last, unless output was held while that was made, which waits for this
            // one, or a later one failed: then the disk has yet to show that it takes them again.
            let now = self.happened();
            let (holds, waits) = {
                let gateway = self.gateway.lock();
                (gateway.holds_output(), gateway.waits_for_decision())
            };
            let is_refused = checkpointer.refused.lock().is_some();
            if !self.is_running() || waits || (last == Some(now) && !holds && !is_refused) {
                continue;
            }
            match self.checkpoint(&*outlet).await {
                Ok(()) => {
                    (last, took) = (Some(now), began.elapsed());
                    let Options { store, jobs, .. } = &checkpointer.options;
                    match store.changes_most(&self.kept_as) {
                        true => *checkpointer.whole_next.lock() = true,
                        false => compact(store, jobs, &self.kept_as, &checkpointer.compacting),
                    }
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
            if self.gateway.lock().wants_checkpoint() {
                checkpointer.early.notify_one();
            }
        }
    }

    /// Returns for how long the disk has taken no checkpoint, if the last attempt failed for that.
    pub fn refused_for(&self) -> Option<Duration> {
        self.checkpointer.as_ref()?.refused.lock().map(|since| since.elapsed())
    }

    /// Returns counters that change when anything happens.
    fn happened(&self) -> (u64, u64, u64, usize, u64) {
        let gateway = self.gateway.lock();
        let totals = gateway.totals();
        (totals.finished, totals.sent, totals.replies + totals.dead, gateway.retained_bytes(), gateway.moved())
    }

    /// Makes one checkpoint, and releases the output that was held for it.
    pub async fn checkpoint(&self, outlet: &dyn Outlet) -> Result<(), Error> {
        let checkpointer = self.checkpointer.as_ref().expect("the device makes checkpoints");
        // Two at a time would cut the device twice, and no host may start before its checkpoint is known.
        let _one = checkpointer.one.lock().await;
        if self.gateway.lock().holds_to_end() {
            return Err(Error::HostEnded);
        }
        self.checkpoint_alone(checkpointer, outlet, None).await
    }

    /// Makes a checkpoint at which the device switches to other shards. No other may be in progress.
    pub(crate) async fn switch(&self, outlet: &dyn Outlet, switch: &mut Switch) -> Result<(), Error> {
        let checkpointer = self.checkpointer.as_ref().expect("only a device with checkpoints gives and takes shards");
        let switches = self.serving.lock().switches;
        let made = match switches {
            true => self.checkpoint_alone(checkpointer, outlet, Some(switch)).await,
            false => self.switch_still(checkpointer, outlet, switch).await,
        };
        // Without a cut nothing leaves, and the receiver must not wait for ever.
        switch.leaving = None;
        made
    }

    /// Makes the checkpoint from which the device is to continue on another host, while that is `wanted`.
    pub(super) async fn cut_to_move(
        self: Arc<Device>,
        outlet: Arc<dyn Outlet>,
        wanted: Arc<AtomicBool>,
    ) -> Result<CutToMove, Error> {
        let checkpointer = self.checkpointer.as_ref().expect("only a device with checkpoints changes its host");
        let one = checkpointer.one.clone().lock_owned().await;
        if !wanted.load(SeqCst) {
            return Err(Error::HostEnded);
        }
        self.gateway.lock().hold_all();
        let cut = CutToMove { device: self.clone(), outlet, _one: one };
        self.checkpoint_alone(checkpointer, &*cut.outlet, None).await?;
        Ok(cut)
    }

    /// Makes a checkpoint. No other may be in progress.
    pub(crate) async fn keep_all(&self, outlet: &dyn Outlet) -> Result<(), Error> {
        self.checkpoint_alone(self.checkpointer(), outlet, None).await
    }

    /// Prepares for shards that are about to move from the device `from` to another: see [`DeviceGateway::defer`]. Once this has
    /// returned, all that this device has numbered for them is on its way, and all that `from` had sent here is durable.
    ///
    /// If the latter fails, for example because there is no host, that is only logged: it must not block the move.
    pub(crate) async fn defer(&self, id: u64, shards: &ShardSet, from: u16, outlet: &dyn Outlet) {
        let Some(checkpointer) = &self.checkpointer else { return };
        let _one = checkpointer.one.lock().await;
        let has_all = {
            let gateway = self.gateway.lock();
            gateway.covered_from(from) >= gateway.taken_from(from) && !gateway.has_unnumbered()
        };
        if !has_all && let Err(why) = self.checkpoint_alone(checkpointer, outlet, None).await {
            tracing::debug!(device = self.name, "no checkpoint before shards move: {why}");
        }
        self.gateway.lock().defer(id, shards);
    }

    pub(super) async fn checkpoint_alone(
        &self,
        checkpointer: &Checkpointer,
        outlet: &dyn Outlet,
        switch: Option<&mut Switch>,
    ) -> Result<(), Error> {
        let made = match self.throw_away_open_cut(checkpointer).await {
            Ok(()) => self.make(checkpointer, outlet, switch).await,
            ended => ended,
        };
        if let Err(Error::Store(_)) = made {
            checkpointer.refused.lock().get_or_insert_with(Instant::now);
        }
        if let Err(Error::HostEnded) = made {
            // The next host has made no cut.
            *checkpointer.open.lock() = None;
            *checkpointer.whole_next.lock() = false;
        }
        made
    }

    /// Discards the rest of a cut whose checkpoint failed in the store: it is not part of the next one.
    async fn throw_away_open_cut(&self, checkpointer: &Checkpointer) -> Result<(), Error> {
        let Some((term, epoch)) = *checkpointer.open.lock() else { return Ok(()) };
        let mut thrown = Vec::new();
        loop {
            {
                let mut gateway = self.gateway.lock();
                if !gateway.has_host() {
                    return Err(Error::HostEnded);
                }
                let link = gateway.link();
                if link.term() != term {
                    // It is gone with its host.
                    *checkpointer.open.lock() = None;
                    return Ok(());
                }
                let lanes = 0..link.ring_pairs();
                // Each lane, whether another is complete or not.
                let whole = lanes.filter(|lane| link.collect_cut(*lane, epoch, &mut thrown, COLLECT_BYTES)).count();
                if whole == link.ring_pairs() {
                    *checkpointer.open.lock() = None;
                    return Ok(());
                }
            }
            thrown.clear();
            sleep(Duration::from_millis(1)).await;
        }
    }

    async fn make(
        &self,
        checkpointer: &Checkpointer,
        outlet: &dyn Outlet,
        mut switch: Option<&mut Switch>,
    ) -> Result<(), Error> {
        let began = Instant::now();
        // If the workers cannot switch, the shards that leave are taken from a full cut.
        let switches = self.serving.lock().switches;
        let leaving = switch.as_mut().and_then(|switch| switch.leaving.take());
        let whole =
            *checkpointer.whole_next.lock() || checkpointer.stale.load(SeqCst) || (leaving.is_some() && !switches);
        let cut_us = self.network.steady_us();
        let (epoch, base, lanes, mut down) = {
            let mut gateway = self.gateway.lock();
            if !gateway.has_host() || !gateway.link().is_running() {
                return Err(Error::HostEnded);
            }
            let base = gateway.epoch();
            let epoch = checkpointer.next_epoch.fetch_add(1, SeqCst);
            let whole = whole || base == 0;
            let down = match &switch {
                Some(switch) if switches => {
                    gateway.link().ask_switch(epoch, whole, &switch.owners);
                    switch.down(gateway.link(), epoch)
                }
                _ => {
                    gateway.link().ask_cut(epoch, whole);
                    VecDeque::new()
                }
            };
            // Until this cut has a checkpoint, no checkpoint contains what it took from the lists of changes.
            *checkpointer.open.lock() = Some((gateway.link().term(), epoch));
            *checkpointer.whole_next.lock() = true;
            gateway.expect_checkpoint(began, checkpointer.figures.lock().took);
            (epoch, (!whole).then_some(base), gateway.link().ring_pairs(), down)
        };
        let mut parts: Vec<Collecting> = (0..lanes).map(|_| Collecting::default()).collect();
        let (store, name) = (checkpointer.options.store.clone(), self.kept_as.clone());
        let mut draft = checkpointer.run(move || store.begin(&name, epoch, base)).await;
        let (mut bytes, mut noted) = (0u64, None);
        let awaiting = Awaiting(&checkpointer.awaited);
        while parts.iter().any(|part| !part.whole) {
            {
                let mut gateway = self.gateway.lock();
                if !gateway.has_host() {
                    return Err(Error::HostEnded);
                }
                // The workers wait for what arrives, and make no cut before they have it.
                for (lane, down) in down.iter_mut().enumerate().filter(|(_, down)| !down.is_empty()) {
                    let sent = gateway.link().send_down(lane, down);
                    down.drain(..sent);
                }
                for (lane, part) in parts.iter_mut().enumerate().filter(|(_, part)| !part.whole) {
                    part.whole = gateway.link().collect_cut(lane, epoch, &mut part.bytes, COLLECT_BYTES);
                }
                // Where shards move, what comes for them meanwhile moves too.
                if noted.is_none() && switch.is_none() && parts.iter().any(|part| !part.bytes.is_empty()) {
                    noted = Some(gateway.note_cut());
                }
            }
            let collected: usize = parts.iter().map(|part| part.bytes.len()).sum();
            if collected == 0 {
                awaiting.more_than(bytes);
                let look_every = if down.iter().all(Vec::is_empty) { LOOK_EVERY } else { Duration::from_millis(1) };
                tokio::select! {
                    biased;
                    () = checkpointer.staged.notified() => {}
                    () = sleep(look_every) => {}
                }
                continue;
            }
            awaiting.nothing();
            bytes += collected as u64;
            for part in &mut parts {
                part.look(leaving.as_ref().map(|leaving| &leaving.shards))?;
            }
            let mut taken: Vec<Vec<u8>> = parts.iter_mut().map(|part| std::mem::take(&mut part.bytes)).collect();
            draft = match draft {
                Ok(mut draft) => {
                    let append = move || {
                        for (lane, bytes) in taken.drain(..).enumerate().filter(|(_, bytes)| !bytes.is_empty()) {
                            draft.append(Part::RingPair(lane as u32), &bytes)?;
                        }
                        Ok::<Draft, checkpoints::Error>(draft)
                    };
                    checkpointer.run(append).await
                }
                // What leaves exists nowhere else: the whole cut is collected, though there will be no checkpoint of it.
                Err(e) if switch.is_some() => Err(e),
                Err(e) => return Err(e.into()),
            };
        }
        // The end of a cut may be reported after its last bytes, which leaves this set.
        drop(awaiting);
        *checkpointer.open.lock() = None;
        let mut opened = false;
        if let Some(switch) = &mut switch {
            switch.done = true;
            switch.left = parts.iter_mut().map(|part| std::mem::take(&mut part.left)).collect();
            // Before anything that may wait for the disk.
            opened = switch.opens;
            switch.opened = opened.then(Instant::now);
            if switch.returns {
                // The next checkpoint is a full one.
                return Ok(());
            }
        }
        if draft.is_err() && opened {
            self.gateway.lock().open_shards();
            outlet.room();
        }
        let mut draft = draft?;
        let cuts: Vec<Cut> = parts.iter().map(|part| part.cut.expect("a whole part ends with its cut")).collect();
        let (mut out, mut part) = (Outcome::default(), Vec::new());
        let (adopted, pause) = {
            // What came out before the cut goes behind what the pump took out earlier and has not delivered yet.
            let _carry = self.carry.lock();
            let mut gateway = self.gateway.lock();
            if !gateway.has_host() {
                return Err(Error::HostEnded);
            }
            gateway.close_cut(&cuts, noted, &mut part, &mut out);
            if let (Some(Leaving { shards, adoption, carried }), Some(switch)) = (leaving, &switch) {
                // If the receiver is gone, the migration was cancelled.
                let _ = carried.send(Carried::new(adoption, cut_us, &shards, &switch.left, &gateway.write_leaving()));
            }
            let adopted = gateway.closing_adopted();
            if opened {
                gateway.open_shards();
            }
            let pause = Duration::from_nanos(gateway.link().pause_ns());
            drop(gateway);
            outlet.carry(self, &mut out);
            (adopted, pause)
        };
        if opened {
            outlet.room();
        }
        bytes += part.len() as u64;
        let about = About {
            at_us: self.network.steady_us(),
            types: self.registry.types().iter().map(Type::from).collect(),
            ring_pairs: lanes as u32,
            node: adopted.to_le_bytes().into(),
        };
        let finish = move || {
            draft.append(Part::Node, &part)?;
            draft.finish(about)
        };
        let committed = match checkpointer.run(finish).await {
            Ok(written) => {
                // After a failure the next one is likely, and replicas need nothing that never becomes durable here.
                if let Some(copies) = &checkpointer.options.copies
                    && checkpointer.refused.lock().is_none()
                {
                    copies.begin();
                }
                checkpointer.run(move || written.commit()).await
            }
            Err(why) => Err(why),
        };
        let (committed, manifest) = match committed {
            Ok(manifest) => (checkpointer.copied().await, Some(manifest)),
            Err(why) => (Err(why.into()), None),
        };
        let adopted_before = {
            let mut gateway = self.gateway.lock();
            let (_, before) = gateway.adopted();
            checkpointer.releasing.store(committed.is_ok(), SeqCst);
            match &committed {
                Ok(()) => gateway.commit(&mut out),
                Err(_) => gateway.give_back(),
            }
            gateway.let_in();
            before
        };
        if committed.is_err() {
            checkpointer.sweep(manifest).await;
            return committed;
        }
        outlet.carry(self, &mut out);
        checkpointer.releasing.store(false, SeqCst);
        outlet.committed(self);
        outlet.room();
        let took = began.elapsed();
        *checkpointer.whole_next.lock() = false;
        if base.is_none() {
            checkpointer.stale.store(false, SeqCst);
        }
        if adopted > adopted_before {
            let (store, name) = (checkpointer.options.store.clone(), self.kept_as.clone());
            if let Err(e) = checkpointer.run(move || store.forget_adoptions(&name, adopted)).await {
                tracing::warn!(device = self.name, "adoptions that a checkpoint contains could not be deleted: {e}");
            }
        }
        *checkpointer.refused.lock() = None;
        {
            let mut figures = checkpointer.figures.lock();
            figures.count += 1;
            (figures.epoch, figures.bytes, figures.pause) = (epoch, bytes, pause);
            (figures.at, figures.took, figures.failed) = (Some(Instant::now()), took, None);
        }
        checkpointer.sweep(manifest).await;
        Ok(())
    }
}

/// What has arrived of one lane's part of a cut.
#[derive(Default)]
struct Collecting {
    bytes: Vec<u8>,
    splitter: Splitter,
    cut: Option<Cut>,
    whole: bool,
    /// The part of it that leaves.
    left: LeftLane,
}

impl Collecting {
    fn look(&mut self, leaving: Option<&ShardSet>) -> Result<(), checkpoint::Error> {
        let Collecting { cut, left, .. } = self;
        self.splitter.feed(&self.bytes, |record, bytes| {
            if let Record::Cut(found) = record {
                *cut = Some(found);
            }
            if let Some(leaving) = leaving {
                left.look(leaving, &record, bytes);
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests;
