//! One device, as the node sees it: a gateway for messages, a task that delivers the device's output, and a task that keeps its
//! host running.

pub mod breaker;
pub mod checkpointer;
pub mod cuda;
pub mod emptied;
pub mod exit_reason;
pub mod faults;
pub(crate) mod former;
pub mod gateway;
mod gpu_monitor;
mod handover;
pub mod host;
pub mod lanes;
pub mod machine;
pub mod observed_time;
mod pending_asks;
mod poison;
pub(crate) mod quiesce;
mod rate;
mod restore;
mod retained;
pub(crate) mod stamps;
mod status;
pub mod supervise;
pub mod supervisor;
pub mod switch;
pub mod table;
pub mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::network::Network;
use ringhold_cluster::wire::{BackendStatus, BreakerState, DeviceState};
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::ActorId;
use ringhold_kernels::json::key_to_json;
use ringhold_kernels::log_line::LogLine;
use ringhold_kernels::outbox::Owners;
use ringhold_kernels::registry::Registry;
use ringhold_kernels::segment::{self, Segment};
use ringhold_kernels::trace;
use ringhold_storage::checkpoints::{Checkpoints, replica_name};
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, timeout};

use checkpointer::Checkpointer;
use faults::FaultLog;
use gateway::{DeviceGateway, Keeping, Outcome, flow_control};
use host::NodeBell;
use quiesce::Quiescence;
use rate::Rate;
use supervise::Backend;

use crate::config;
use crate::membership::shards::Shards;
use crate::runtime::time::utc;
use crate::runtime::tracer::{OfDevice, Tracer};

/// Lines of handlers that are logged at a time, of each device: in a second, 20 times as many.
const LINES_AT_ONCE: usize = 25;
pub use status::{DeviceFigures, DeviceSignals};

/// A device of this node. Shared by its tasks and the router.
pub struct Device {
    pub name: String,
    /// The name under which its checkpoints are stored.
    kept_as: String,
    /// Its index among the devices of the node.
    pub index: u16,
    /// Its number in lanes between devices: the one that its cluster assigned, or else its index.
    pub number: u16,
    pub gateway: Mutex<DeviceGateway>,
    /// Which device owns which shards.
    shards: Arc<Shards>,
    /// Held from taking messages out of the gateway until they have been delivered.
    pub(crate) carry: Mutex<()>,
    serving: Mutex<Serving>,
    registry: Arc<Registry>,
    network: Arc<dyn Network>,
    /// What the supervisor last reported, for `status`.
    known: Mutex<Known>,
    /// When the device was created: the rate's times count from here.
    origin: Instant,
    /// The rate of messages handled.
    rate: Mutex<Rate>,
    /// The pump has taken, or is about to take, messages out of the gateway that are not delivered yet.
    carrying: AtomicBool,
    /// A sender waits for room at this gateway.
    pub wants_room: AtomicBool,
    batches: Batches,
    fault_log: FaultLog,
    /// `Some` if the device makes checkpoints.
    checkpointer: Option<Checkpointer>,
    /// Output that was held for the checkpoint that the device starts from, until it is released.
    taken_up: Mutex<Outcome>,
    stop: Notify,
    /// An operator asked for a retry.
    retry: Notify,
    leave_backend: Notify,
    /// The last checkpoint before the node stops has been made.
    handed_over: AtomicBool,
    /// Whether the device is quiesced while its shards move. Lock the gateway first where both are needed.
    still: Mutex<Quiescence>,
    still_changed: Notify,
    /// Locked while the device gives or takes shards.
    moves: Arc<tokio::sync::Mutex<()>>,
    ended: AtomicBool,
    retired: AtomicBool,
    over: Notify,
    /// Where the device's records of traced messages are read, and how far.
    traces: Mutex<Option<(Arc<Segment>, trace::Reader)>>,
}

/// What runs the device.
struct Serving {
    /// For people to read: `cuda:0`.
    name: String,
    kind: config::DeviceKind,
    /// See [`host::DeviceHost::switches`].
    switches: bool,
    bell: Arc<dyn NodeBell>,
}

struct Known {
    state: DeviceState,
    backends: Vec<BackendStatus>,
    detail: String,
    pid: Option<u32>,
    restarts: u32,
    started: Instant,
    /// How long the present host took to start.
    start: Duration,
    /// Hosts started, by what made it necessary.
    starts: BTreeMap<&'static str, u32>,
}

/// Delivers the output of devices.
pub trait Outlet: Send + Sync {
    /// Delivers answers, messages for other devices and dead letters, and leaves the buffers empty.
    fn carry(&self, from: &Device, out: &mut Outcome);

    /// Called when a gateway may have room again.
    fn room(&self);

    /// Called when a checkpoint of the device is durable.
    fn committed(&self, device: &Device);
}

/// What makes another host necessary. The first three are planned.
pub const START_REASONS: [&str; 8] = [
    "node_start",
    "shards_moved",
    "backend_changed",
    "ended",
    "stalled",
    "program_error",
    "short_of_resources",
    "gpu_failed",
];

/// How long the host of a ring kernel has to exit by itself before it is killed. It can exit unless a handler never returns. On a
/// CPU device, a worker that holds a message for too long cannot.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a device could not be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("device `{0}`: {1}")]
    Segment(String, segment::Error),
    #[error("device `{0}`: cannot make its bells: {1}")]
    Bells(String, std::io::Error),
    #[error("device `{name}` cannot have GPU {gpu}: {why}")]
    Gpu { name: String, gpu: u32, why: String },
    #[error("device `{0}`: {1}")]
    Checkpoint(String, checkpointer::Error),
}

/// When a batch of messages leaves a device: once there are so many, or after this time.
#[derive(Clone, Copy, Debug)]
pub struct Batches {
    pub messages: u32,
    pub delay: Duration,
}

/// The configuration of a device.
pub struct About {
    pub name: String,
    pub kept_as: String,
    pub index: u16,
    pub number: u16,
    /// Which new messages of clients go in.
    pub flow: flow_control::Policy,
    pub batches: Batches,
    /// `Some` if the device makes checkpoints: how it makes them, and what the gateway retains for them.
    pub keeps: Option<(checkpointer::Options, Keeping)>,
    /// Which device owns which shards.
    pub shards: Arc<Shards>,
}

impl Device {
    /// Creates a device that is not started yet, with a segment for hosts of this backend.
    pub fn new(
        About { name, kept_as, index, number, flow, batches, keeps, shards }: About,
        backend: &Backend,
        registry: &Arc<Registry>,
        network: Arc<dyn Network>,
    ) -> Result<Arc<Device>, Error> {
        let (options, keeping) = keeps.unzip();
        let epoch = keeping.as_ref().map_or(0, |keeping: &Keeping| keeping.epoch);
        let owners = shards.deal(index, backend.shape.workers as usize);
        let types = registry.types().iter().map(|of| of.type_id);
        let mut gateway = DeviceGateway::new(backend.link(&name, registry, &owners)?, flow, keeping, types);
        let taken_up = match &options {
            Some(options) if epoch > 0 => {
                let (own, now_us) = (shards.owned_by(index), network.steady_us());
                restore::take_up(options, &kept_as, epoch, registry, &own, &mut gateway, now_us)
            }
            _ => Ok(Outcome::default()),
        };
        let taken_up = taken_up.map_err(|e| Error::Checkpoint(name.clone(), e))?;
        let stale = gateway.has_passed_over();
        let device = Device {
            checkpointer: options.map(|options| Checkpointer::new(options, stale)),
            taken_up: Mutex::new(taken_up),
            name,
            kept_as,
            index,
            number,
            shards,
            gateway: Mutex::new(gateway),
            carry: Mutex::default(),
            serving: Mutex::new(Serving {
                name: backend.name.clone(),
                kind: backend.kind,
                switches: backend.host.switches(),
                bell: backend.host.bells().node,
            }),
            registry: registry.clone(),
            network,
            known: Mutex::new(Known {
                state: DeviceState::Starting,
                backends: Vec::new(),
                detail: String::new(),
                pid: None,
                restarts: 0,
                started: Instant::now(),
                start: Duration::ZERO,
                starts: BTreeMap::new(),
            }),
            origin: Instant::now(),
            rate: Mutex::default(),
            carrying: AtomicBool::new(false),
            wants_room: AtomicBool::new(false),
            batches,
            fault_log: FaultLog::new(),
            stop: Notify::new(),
            retry: Notify::new(),
            leave_backend: Notify::new(),
            handed_over: AtomicBool::new(false),
            still: Mutex::default(),
            still_changed: Notify::new(),
            moves: Arc::default(),
            ended: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            over: Notify::new(),
            traces: Mutex::default(),
        };
        Ok(Arc::new(device))
    }

    /// Waits until the checkpoint that the device starts from is on every in-sync replica. Calls `say` with what it waits for, if
    /// that takes long.
    ///
    /// # Errors
    /// If the checkpoint cannot be read.
    pub async fn begins_committed(&self, say: impl Fn(String)) -> Result<(), checkpointer::Error> {
        match self.checkpointer.as_ref().and_then(|checkpointer| checkpointer.options.copies.as_ref()) {
            Some(copies) => Ok(copies.copied(say).await?),
            None => Ok(()),
        }
    }

    /// Releases the output that was held for the checkpoint that the device starts from. Call it once, before the device starts.
    pub fn release_taken_over(&self, outlet: &dyn Outlet) {
        outlet.carry(self, &mut self.taken_up.lock());
    }

    /// Distributes the device's shards among this many workers.
    fn deal(&self, workers: u32) -> Owners {
        self.shards.deal(self.index, workers as usize)
    }

    /// Asks the device to finish its work and stop.
    pub fn stop(&self) {
        self.stop.notify_one();
    }

    /// Asks the device to stop at once, with messages in hand, before its host is killed: that could leave a GPU in disorder.
    /// Returns false if the device cannot do that.
    pub fn leave(&self) -> bool {
        let can = !self.serving.lock().switches;
        if can {
            self.gateway.lock().link().stop_at_once();
        }
        can
    }

    /// Whether this device failed over to this node.
    pub fn stands_in(&self) -> bool {
        self.kept_as == replica_name(self.number)
    }

    /// Removes the device, which has nothing left: its host exits.
    pub fn retire(&self) {
        self.retired.store(true, SeqCst);
        if let Some(copies) = self.checkpointer.as_ref().and_then(|checkpointer| checkpointer.options.copies.as_ref()) {
            copies.retire();
        }
        self.stop();
    }

    pub fn is_retired(&self) -> bool {
        self.retired.load(SeqCst)
    }

    /// Whether the device has no actors, and no unfinished messages to or from it.
    pub fn has_nothing(&self) -> bool {
        let mut gateway = self.gateway.lock();
        !self.carrying.load(SeqCst) && gateway.is_quiet() && gateway.has_nothing()
    }

    /// Resolves once the device has no host any more, after [`Device::stop`].
    pub async fn ended(&self) {
        while !self.ended.load(SeqCst) {
            self.over.notified().await;
        }
        self.over.notify_one();
    }

    /// Delivers the device's output to `outlet`, for as long as the node runs.
    pub async fn pump(self: Arc<Device>, outlet: Arc<dyn Outlet>) {
        let mut out = Outcome::default();
        loop {
            self.carrying.store(true, SeqCst);
            let carry = self.carry.lock();
            let (collected, room) = {
                let mut gateway = self.gateway.lock();
                let collected = gateway.collect(&mut out);
                gateway.let_in();
                if let Some(checkpointer) = &self.checkpointer {
                    // The bell that woke this task may have rung for its records.
                    checkpointer.staged.notify_one();
                }
                self.look_for_early(&gateway);
                (collected, self.wants_room.swap(false, SeqCst))
            };
            if collected > 0 {
                outlet.carry(&self, &mut out);
            }
            drop(carry);
            self.carrying.store(false, SeqCst);
            if room {
                outlet.room();
            }
            if collected > 0 {
                // Others have work too: a busy device must not starve the runtime's other tasks.
                tokio::task::yield_now().await;
            } else if let Some(bell) = self.parked(1) {
                bell.rung().await;
                self.gather().await;
            }
        }
    }

    /// Lets a batch of what the device sends get fuller, if the configuration wants that.
    async fn gather(&self) {
        let Batches { messages, delay } = self.batches;
        if !delay.is_zero()
            && let Some(bell) = self.parked(messages)
        {
            let _ = timeout(delay, bell.rung()).await;
        }
    }

    /// Returns the bell to wait for, if fewer messages of a worker than these are there.
    fn parked(&self, messages: u32) -> Option<Arc<dyn NodeBell>> {
        let mut gateway = self.gateway.lock();
        // Both are of one segment: the segment is replaced under this lock, and then the old bell rings.
        gateway.link().park(messages).then(|| self.serving.lock().bell.clone())
    }

    /// Requests a checkpoint now if one should not wait.
    pub fn look_for_early(&self, gateway: &DeviceGateway) {
        if let Some(checkpointer) = &self.checkpointer
            && gateway.wants_checkpoint()
        {
            checkpointer.early.notify_one();
        }
    }

    /// Requests a checkpoint now, if the device makes any, because something waits for it.
    pub fn hurry(&self) {
        if let Some(checkpointer) = &self.checkpointer {
            checkpointer.early.notify_one();
        }
    }

    /// Returns the number of messages handled so far, if there is nothing to do in the device or in flight from it.
    pub fn quiet(&self) -> Option<u64> {
        let mut gateway = self.gateway.lock();
        let releases = self.checkpointer.as_ref().is_some_and(|checkpointer| checkpointer.releasing.load(SeqCst));
        let has_output = self.carrying.load(SeqCst) || releases || gateway.closes_output();
        (!has_output && gateway.is_quiet()).then(|| gateway.totals().finished)
    }

    /// Notes in which segment the device's records of traced messages are now.
    pub fn follow_traces(&self) {
        let segment = self.gateway.lock().link().segment().clone();
        let mut traces = self.traces.lock();
        if traces.as_ref().is_none_or(|(followed, _)| !Arc::ptr_eq(followed, &segment)) {
            *traces = Some((segment, trace::Reader::default()));
        }
    }

    /// Passes on what the device says of traced messages, and logs what its handlers have logged.
    pub fn read_traces(&self, tracer: &Tracer) {
        let mut traces = self.traces.lock();
        let Some((segment, reader)) = &mut *traces else { return };
        let (mut events, mut lines) = (Vec::new(), 0);
        let lost = reader.lost;
        reader.read(segment, |event| match event {
            trace::Event::Logged { actor, stamp, line } => {
                lines += 1;
                if lines <= LINES_AT_ONCE {
                    self.log_line(actor, stamp, &line);
                }
            }
            event => events.push(event),
        });
        if lines > LINES_AT_ONCE {
            let left_out = lines - LINES_AT_ONCE;
            tracing::warn!(device = self.name, left_out, "handlers log more lines than the node takes");
        }
        if !tracer.is_on() {
            return;
        }
        tracer.count_dropped(reader.lost - lost);
        let clock = segment.clock().read();
        let error =
            clock.map(|clock| clock.mapping.error_at_ns(clock.mapping.device_ns(self.network.wall_us() * 1_000)));
        tracer.hear(events, &OfDevice { name: self.name.clone(), worker: 0, clock_error_ns: error });
    }

    fn log_line(&self, actor: ActorId, stamp: Hlc, line: &LogLine) {
        let Some(of) = self.registry.get(actor.type_id) else { return };
        let (name, key, at) = (&of.schema.name, key_to_json(actor.key), utc(stamp.us()));
        tracing::info!(target: "ringhold::actor", actor = name, %key, at, device = self.name, "{}", line.text(of.log_lines));
    }

    pub fn is_running(&self) -> bool {
        self.known.lock().state == DeviceState::Running
    }

    /// Whether it runs on a fallback instead of its own backend.
    pub fn has_fallen_back(&self) -> bool {
        self.known.lock().backends.first().is_some_and(|own| own.breaker != BreakerState::Closed)
    }

    /// Retries backends that were given up, because an operator has fixed them. Returns their names.
    pub fn try_again(&self) -> Vec<String> {
        self.retry.notify_one();
        let known = self.known.lock();
        let left = known.backends.iter().filter(|backend| backend.breaker != BreakerState::Closed);
        left.map(|backend| backend.name.clone()).collect()
    }

    /// Moves the device off its current backend, whose GPU an operator wants to service, to another one until it is
    /// [retried](Device::try_again). Returns the other backend's name.
    ///
    /// # Errors
    /// If there is no other backend, or the device cannot move: why, and what to do.
    pub fn leave_backend(&self) -> Result<String, String> {
        let name = &self.name;
        if self.checkpointer.is_none() {
            return Err(format!(
                "device `{name}` makes no checkpoints (checkpoints.enabled), and cannot move to another backend"
            ));
        }
        let known = self.known.lock();
        let serving = self.serving.lock().name.clone();
        if known.state != DeviceState::Running {
            return Err(format!(
                "device `{name}` does not run on {serving} now: try again once `ringhold status` says that it runs"
            ));
        }
        let mut others = known.backends.iter().filter(|backend| backend.name != serving);
        let Some(other) = others.find(|backend| backend.breaker == BreakerState::Closed) else {
            return Err(match known.backends.len() {
                1 => format!(
                    "device `{name}` runs on {serving} and has nothing to fall back to: give it `fallback = \"cpu\"` and restart \
                     the node, or move its shards to another device"
                ),
                _ => format!(
                    "device `{name}` runs on {serving}, and no other backend is available now: see `ringhold status`"
                ),
            });
        };
        self.leave_backend.notify_one();
        Ok(other.name.clone())
    }

    /// Waits until the device neither gives nor takes shards, and keeps other moves from using it until the guard is dropped.
    pub(crate) async fn moves_alone(&self) -> OwnedMutexGuard<()> {
        self.moves.clone().lock_owned().await
    }

    /// Prevents checkpoints and host starts until the guard is dropped. Waits for one that is in progress.
    ///
    /// # Panics
    /// If the device makes no checkpoints.
    pub(crate) async fn hold_checkpoints(&self) -> OwnedMutexGuard<()> {
        self.checkpointer().one.clone().lock_owned().await
    }

    /// Runs a blocking job on the checkpoint store, with the name that the device has there.
    pub(crate) async fn on_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Checkpoints, &str) -> T + Send + 'static,
    ) -> T {
        let (store, name) = (self.checkpointer().options.store.clone(), self.kept_as.clone());
        self.checkpointer().run(move || job(&store, &name)).await
    }

    /// Stores an adoption, the state that the device is about to take over. Once this has returned, it is durable here and on
    /// every in-sync replica.
    pub(crate) async fn keep_adoption(&self, number: u64, bytes: Vec<u8>) -> Result<(), checkpointer::Error> {
        let bytes = Arc::new(bytes);
        let put = {
            let bytes = bytes.clone();
            self.on_store(move |store, name| store.put_adoption(name, number, &bytes))
        };
        let copy = async {
            match &self.checkpointer().options.copies {
                Some(copies) => copies.copy_adoption(number, &bytes).await,
                None => Ok(()),
            }
        };
        // Wait for both even if one fails: after an error, nothing may be in flight any more.
        let (put, copied) = tokio::join!(biased; put, copy);
        put?;
        Ok(copied?)
    }

    fn checkpointer(&self) -> &Checkpointer {
        self.checkpointer.as_ref().expect("only devices with checkpoints give and take shards")
    }

    /// Whether its host is up and not known to have exited.
    pub(crate) fn has_running_host(&self) -> bool {
        let mut gateway = self.gateway.lock();
        gateway.has_host() && gateway.link().is_running()
    }

    /// Returns the process that the device runs in, while it runs in one.
    pub fn running_pid(&self) -> Option<u32> {
        let known = self.known.lock();
        known.pid.filter(|_| known.state == DeviceState::Running)
    }

    /// Returns a counter that grows while a host's initial state is read and sent to it.
    pub fn restored(&self) -> u64 {
        self.checkpointer.as_ref().map_or(0, |checkpointer| checkpointer.restored.load(SeqCst))
    }

    /// Whether a checkpoint is in progress.
    pub fn is_making_checkpoint(&self) -> bool {
        self.checkpointer.as_ref().is_some_and(|checkpointer| checkpointer.one.try_lock().is_err())
    }

    /// Returns why the device was given up, if it was.
    pub fn given_up(&self) -> Option<String> {
        let known = self.known.lock();
        (known.state == DeviceState::Failed).then(|| known.detail.clone())
    }
}

#[cfg(test)]
mod tests;
