//! A running [`Device`], with the tasks that deliver its output and make its checkpoints.

pub mod checkpointer;
mod checkpointing;
pub mod faults;
pub(super) mod lifecycle;
mod pump;
pub(crate) mod quiesce;
mod rate;
mod restore;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, TypeId};
use ringhold_actor::json::TypeNames;
use ringhold_actor::log_line::LogLine;
use ringhold_actor::outbox::Owners;
use ringhold_actor::registry::Registry;
use ringhold_kernels::segment::Segment;
use ringhold_kernels::trace;
use ringhold_storage::checkpoints::replica_name;
use ringhold_wire::network::Network;
use ringhold_wire::wire::{BackendStatus, BreakerState, Code, DeviceState, Failed};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use checkpointer::Checkpointer;
pub use checkpointing::Checkpointing;
use faults::FaultLog;
use lifecycle::{Lifecycle, Request};
pub use pump::Batches;
use pump::Pump;
use quiesce::Quiescence;
use rate::Rate;
use restore::RestoredDispatcher;

use super::dispatcher::{Dispatcher, Outcome, Retention, flow_control};
use super::hosts::host::NodeBell;
use super::hosts::{Backend, Error};
use super::transfer::former::UnconvertedCounts;
use crate::config;
use crate::membership::shards::Shards;
use crate::runtime::time::utc;
use crate::runtime::tracer::{OfDevice, Tracer};

/// The maximum number of handler log lines per device and poll. There are 20 polls a second.
const LINES_AT_ONCE: usize = 25;

/// A device of this node. Shared by its tasks and the router.
pub struct Device {
    pub name: String,
    /// Whether the device failed over to this node.
    stands_in: bool,
    /// The device's index on this node.
    pub index: u16,
    /// The device's number in lanes between devices: the number that its cluster assigned, or else its index.
    pub number: u16,
    pub dispatcher: Mutex<Dispatcher>,
    /// The map from shards to devices.
    pub(super) shards: Arc<Shards>,
    pub checkpointing: Checkpointing,
    pub(crate) pump: Pump,
    pub(super) lifecycle: Lifecycle,
    /// If both are needed, lock the dispatcher first.
    pub(super) quiescence: Quiescence,
    pub(super) serving: Mutex<Serving>,
    pub(super) registry: Arc<Registry>,
    pub(super) network: Arc<dyn Network>,
    pub(super) report: Mutex<Report>,
    /// When the device was created. The times in `rate` count from here.
    pub(super) origin: Instant,
    /// The rate of messages handled.
    pub(super) rate: Mutex<Rate>,
    fault_log: FaultLog,
    /// Locked while shards move to or from the device.
    pub(super) moves: Arc<tokio::sync::Mutex<()>>,
    /// The segment from which trace events are read, and the read position.
    traces: Mutex<Option<(Arc<Segment>, trace::Reader)>>,
    /// The pending messages in the device's checkpoint that this start could not convert.
    pub(crate) unconverted: UnconvertedCounts,
}

/// The backend that currently runs the device.
pub(super) struct Serving {
    /// The backend's display name, such as `cuda:0`.
    pub name: String,
    pub kind: config::DeviceKind,
    /// See [`DeviceHost::switches`](super::hosts::host::DeviceHost::switches).
    pub switches: bool,
    pub bell: Arc<dyn NodeBell>,
}

/// The supervision task's latest report.
pub(super) struct Report {
    pub state: DeviceState,
    pub backends: Vec<BackendStatus>,
    pub detail: String,
    pub pid: Option<u32>,
    pub restarts: u32,
    pub started: Instant,
    /// How long the current host took to start.
    pub start: Duration,
    /// The number of hosts started, by reason.
    pub starts: BTreeMap<&'static str, u32>,
}

impl Report {
    /// Records that a host has been started, for one of the [`START_REASONS`].
    pub fn host_started(&mut self, pid: Option<u32>, reason: &'static str) {
        (self.pid, self.started) = (pid, Instant::now());
        *self.starts.entry(reason).or_default() += 1;
    }
}

/// Delivers the output of devices.
pub trait Outlet: Send + Sync {
    /// Delivers answers, messages for other devices and dead letters, and leaves the buffers empty.
    fn carry(&self, from: &Device, out: &mut Outcome);

    /// Called when a dispatcher may have room again.
    fn room(&self);

    /// Called when a checkpoint of the device is durable.
    fn committed(&self, device: &Device);

    /// Returns the name of the tenant whose actors have this type id.
    fn tenant_of(&self, type_id: TypeId) -> Option<String>;
}

/// The reasons for starting a new host. The first four are planned.
pub const START_REASONS: [&str; 9] = [
    "node_start",
    "shards_moved",
    "actors_edited",
    "backend_changed",
    "ended",
    "stalled",
    "program_error",
    "short_of_resources",
    "gpu_failed",
];

/// How long the host of a ring kernel has to exit before it is killed. It can exit unless a handler never returns. A
/// CPU worker that is stuck in a message cannot.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration of a device.
pub struct About {
    pub name: String,
    /// The name under which the device's checkpoints are stored.
    pub kept_as: String,
    pub index: u16,
    pub number: u16,
    /// The flow control policy for new client messages.
    pub flow: flow_control::Policy,
    pub batches: Batches,
    /// The checkpoint options and the dispatcher's retention settings, if the device makes checkpoints.
    pub keeps: Option<(checkpointer::Options, Retention)>,
    /// The map from shards to devices.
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
        let (options, retention) = keeps.unzip();
        let epoch = retention.as_ref().map_or(0, |retention: &Retention| retention.epoch);
        let owners = shards.deal(index, backend.shape.workers as usize);
        let mut dispatcher =
            Dispatcher::new(backend.link(&name, registry, &owners)?, flow, retention, shards.clone(), registry);
        let restored = match &options {
            Some(options) if epoch > 0 => {
                let own = shards.owned_by(index);
                restore::restore_dispatcher(options, &kept_as, epoch, registry, &own, &mut dispatcher, &*network)
            }
            _ => Ok(Default::default()),
        };
        let RestoredDispatcher { out, is_stale, unconverted } =
            restored.map_err(|e| Error::Checkpoint(name.clone(), e))?;
        let device = Device {
            checkpointing: Checkpointing::new(
                options.map(|options| Checkpointer::new(options, kept_as.clone(), is_stale)),
            ),
            pump: Pump::new(batches, out),
            lifecycle: Lifecycle::default(),
            quiescence: Quiescence::default(),
            name,
            stands_in: kept_as == replica_name(number),
            index,
            number,
            shards,
            dispatcher: Mutex::new(dispatcher),
            serving: Mutex::new(Serving {
                name: backend.name.clone(),
                kind: backend.kind,
                switches: backend.host.switches(),
                bell: backend.host.bells().node,
            }),
            registry: registry.clone(),
            network,
            report: Mutex::new(Report {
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
            fault_log: FaultLog::new(),
            moves: Arc::default(),
            traces: Mutex::default(),
            unconverted,
        };
        Ok(Arc::new(device))
    }

    /// Distributes the device's shards among this many workers.
    pub(super) fn deal(&self, workers: u32) -> Owners {
        self.shards.deal(self.index, workers as usize)
    }

    /// Asks the device to finish its work and stop.
    pub fn stop(&self) {
        self.lifecycle.request(Request::Stop);
    }

    /// Asks the device to stop immediately, abandoning the messages in progress. Try this before killing its host,
    /// which could leave a GPU in a bad state. Returns false if the device does not support it.
    pub fn leave(&self) -> bool {
        let can = !self.serving.lock().switches;
        if can {
            self.dispatcher.lock().link().stop_at_once();
        }
        can
    }

    /// Whether this device failed over to this node.
    pub fn stands_in(&self) -> bool {
        self.stands_in
    }

    /// Retires an empty device, and stops its host.
    pub fn retire(&self) {
        self.lifecycle.mark_retired();
        self.checkpointing.stop_replicating();
        self.stop();
    }

    pub fn is_retired(&self) -> bool {
        self.lifecycle.is_retired()
    }

    /// Whether the device has no actors, and no unfinished messages to or from it.
    pub fn has_nothing(&self) -> bool {
        let mut dispatcher = self.dispatcher.lock();
        !self.pump.is_carrying() && dispatcher.is_quiet() && dispatcher.has_nothing()
    }

    /// Resolves once the device has no host any more, after [`Device::stop`].
    pub async fn ended(&self) {
        self.lifecycle.ended().await;
    }

    /// If the device is idle and none of its output is in flight, returns the number of messages handled so far.
    pub fn quiet(&self) -> Option<u64> {
        let mut dispatcher = self.dispatcher.lock();
        self.hurry_for_letters(&dispatcher);
        let releases = self.checkpointing.is_releasing();
        let has_output = self.pump.is_carrying() || releases || dispatcher.journal.closes_output();
        (!has_output && dispatcher.is_quiet()).then(|| dispatcher.totals().finished)
    }

    /// Requests a checkpoint if durable letters wait for one. Returns whether they do.
    pub(crate) fn hurry_for_letters(&self, dispatcher: &Dispatcher) -> bool {
        let holds_letters = dispatcher.journal.holds_letters();
        if holds_letters && !self.checkpointing.is_busy() {
            self.checkpointing.hurry();
        }
        holds_letters
    }

    /// Points the trace reader at the device's current segment.
    pub fn follow_traces(&self) {
        let segment = self.dispatcher.lock().link().segment().clone();
        let mut traces = self.traces.lock();
        if traces.as_ref().is_none_or(|(followed, _)| !Arc::ptr_eq(followed, &segment)) {
            *traces = Some((segment, trace::Reader::default()));
        }
    }

    /// Passes the device's trace events to the tracer, and logs its handlers' log lines.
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
            tracing::warn!(device = self.name, left_out, "handlers log lines faster than the node can read them");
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
        let key = TypeNames::default().key_to_json(of.schema.key_type(), actor.key);
        let (name, at) = (&of.schema.name, utc(stamp.us()));
        tracing::info!(target: "ringhold::actor", actor = name, %key, at, device = self.name, "{}", line.text(of.log_lines));
    }

    pub(crate) fn name_of(&self, id: &ActorId) -> String {
        match self.registry.get(id.type_id) {
            Some(actor) => format!("{} {}", actor.schema.name, id.key),
            None => format!("{id:?}"),
        }
    }

    pub fn is_running(&self) -> bool {
        self.report.lock().state == DeviceState::Running
    }

    /// Returns the compiler's progress while the device's host compiles its kernel.
    pub(crate) fn compiling(&self) -> Option<u32> {
        self.dispatcher.lock().link().compiling()
    }

    /// Whether the device runs on a fallback instead of its configured backend.
    pub fn has_fallen_back(&self) -> bool {
        self.report.lock().backends.first().is_some_and(|own| own.breaker != BreakerState::Closed)
    }

    /// Retries the backends whose breakers are not closed, after an operator has fixed them. Returns their names.
    pub fn try_again(&self) -> Vec<String> {
        self.lifecycle.request(Request::Retry);
        let report = self.report.lock();
        let left = report.backends.iter().filter(|backend| backend.breaker != BreakerState::Closed);
        left.map(|backend| backend.name.clone()).collect()
    }

    /// Moves the device to another backend, so that an operator can service its GPU. The device stays there until the
    /// old backend is [retried](Device::try_again). Returns the new backend's name.
    ///
    /// # Errors
    /// If there is no other backend, or the device cannot move. The message includes the remedy.
    pub fn leave_backend(&self) -> Result<String, Failed> {
        let name = &self.name;
        if !self.checkpointing.is_on() {
            return Err(Failed::new(
                Code::NoCheckpoints,
                format!(
                    "device `{name}` makes no checkpoints (checkpoints.enabled), and cannot move to another backend"
                ),
            ));
        }
        let report = self.report.lock();
        let serving = self.serving.lock().name.clone();
        if report.state != DeviceState::Running {
            return Err(Failed::new(
                Code::Unavailable,
                format!(
                    "device `{name}` is not running on {serving}: try again once `ringhold status` shows it as running"
                ),
            ));
        }
        let mut others = report.backends.iter().filter(|backend| backend.name != serving);
        let Some(other) = others.find(|backend| backend.breaker == BreakerState::Closed) else {
            let why = match report.backends.len() {
                1 => format!(
                    "device `{name}` runs on {serving} and has nothing to fall back to: give it `fallback = \"cpu\"` and restart \
                     the node, or move its shards to another device"
                ),
                _ => format!(
                    "device `{name}` runs on {serving}, and no other backend is available now: see `ringhold status`"
                ),
            };
            return Err(Failed::new(Code::Conflict, why));
        };
        self.lifecycle.request(Request::LeaveBackend);
        Ok(other.name.clone())
    }

    /// Waits until the device takes part in no move, and excludes other moves until the guard is dropped.
    pub(crate) async fn moves_alone(&self) -> OwnedMutexGuard<()> {
        self.moves.clone().lock_owned().await
    }

    /// Whether the device's host is up and not known to have exited.
    pub(crate) fn has_running_host(&self) -> bool {
        let mut dispatcher = self.dispatcher.lock();
        dispatcher.has_host() && dispatcher.link().is_running()
    }

    /// Returns the id of the device's host process, if the device is running in one.
    pub fn running_pid(&self) -> Option<u32> {
        let report = self.report.lock();
        report.pid.filter(|_| report.state == DeviceState::Running)
    }

    /// Returns the reason why the device has failed permanently, if it has.
    pub fn given_up(&self) -> Option<String> {
        let report = self.report.lock();
        (report.state == DeviceState::Failed).then(|| report.detail.clone())
    }
}
