//! A device's status and metrics, for operators.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::Reason;
use ringhold_kernels::clock_host::ClockReading;
use ringhold_kernels::gpu::nvml::Usage;
use ringhold_kernels::link::{Reading, TimingCounts};
use ringhold_kernels::ring_kernel::relaunch;
use ringhold_kernels::segment::{Segment, Shape};
use ringhold_kernels::telemetry::Pulse;
use ringhold_wire::wire::{
    BreakerState, CheckpointStatus, ClockStatus, DeviceKind, DeviceState, DeviceStatus, WorkerState, WorkerStatus,
};

use crate::config;
use crate::device::dispatcher::Totals;
use crate::device::running::Device;

/// The backpressure signals of a device.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeviceSignals {
    pub name: String,
    pub running: bool,
    /// The number of messages that wait for the device, and its capacity.
    pub waiting: u64,
    pub room: u64,
    /// Whether the device's last checkpoint failed.
    pub failing: bool,
    /// Bytes retained for the next checkpoint, and the limit.
    pub retained: u64,
    pub retained_max: u64,
}

/// The metrics of a device that only monitoring needs, in addition to its [`DeviceStatus`].
#[derive(Clone, Debug, Default)]
pub struct DeviceFigures {
    pub name: String,
    pub totals: Totals,
    pub timings: TimingCounts,
    /// The age of the oldest message that a worker is handling, and the furthest that a worker's clock is ahead of the
    /// wall clock. Both are in microseconds.
    pub oldest_us: u64,
    pub ahead_us: u64,
    /// How long the current host has run, and how long it took to start.
    pub uptime: Duration,
    pub start: Duration,
    /// The number of hosts started, by reason.
    pub starts: BTreeMap<&'static str, u32>,
    pub unhandled: BTreeMap<Reason, u64>,
    /// The smallest flow control window of any worker, in messages. `None` before the first message.
    pub window: Option<u64>,
    /// How often clients were made to wait because they had filled a queue.
    pub slowed: u64,
    /// The number of idempotency keys, and the largest share of their quota that a tenant uses.
    pub idempotency_keys: (usize, f64),
    /// The same for durable dead letters.
    pub durable_letters: (u64, f64),
    /// The memory that actors use, and the memory available to them. The latter is 0 for a device without dedicated
    /// memory.
    pub memory: (u64, u64),
    /// The part of the used memory that actors have since freed.
    pub free_bytes: u64,
    /// How often the device's clock was compared with the host's, and how long the device was paused because its time
    /// was wrong.
    pub clock: Option<(u64, Duration)>,
    /// If the device shares its GPU: how often its current host has launched the kernel, and whether the device is idle without one.
    pub launches: Option<(u64, bool)>,
    /// The GPU's usage, and the number of errors that it has reported.
    pub gpu: Option<(Usage, u64)>,
}

fn clock_status(clock: &ClockReading, at_us: u64, segment: &Segment) -> ClockStatus {
    // A kernel that returns replaces an old mapping before it uses the time, so the error does not grow while it is idle.
    let now_ns =
        if relaunch::returns(segment) { clock.mapping.host_ns(clock.mapping.reference_ns) } else { at_us * 1_000 };
    ClockStatus {
        offset_ns: clock.mapping.offset_at_ns(now_ns),
        drift_ppb: clock.mapping.drift_ppb,
        error_ns: clock.mapping.error_at_ns(clock.mapping.device_ns(now_ns)),
        samples: clock.samples,
        pauses: clock.pauses,
        paused: clock.paused,
    }
}

fn worker_status(number: usize, r: &Reading, age_ms: u64, shape: &Shape) -> WorkerStatus {
    let busy = r.pulse == Pulse::Busy;
    WorkerStatus {
        number: number as u32,
        state: match r.pulse {
            Pulse::Idle => WorkerState::Idle,
            // A worker waits only briefly, while its device is cut.
            Pulse::Busy | Pulse::Waiting => WorkerState::Busy,
            Pulse::Starting | Pulse::Stopped => WorkerState::Dead,
        },
        heartbeat_age_ms: age_ms,
        busy_ms: if busy { age_ms } else { 0 },
        handled: r.finished,
        actors: r.actors,
        inbox_used: r.queued + r.ingress_waiting,
        inbox_slots: shape.inbox_slots as u64 + shape.ingress_slots as u64,
        spilled_now: r.spilled_now,
    }
}

impl Device {
    /// Returns the device's backpressure signals.
    pub fn signals(&self) -> DeviceSignals {
        // Messages that wait for a quiesced device are not rejected.
        let running = self.is_running() || self.is_quiesced();
        let (shape, waiting, retained, retained_max) = {
            let mut dispatcher = self.dispatcher.lock();
            // Messages that wait for a running device are merely in flight.
            let waiting = if running { 0 } else { dispatcher.queued() };
            let shape = *dispatcher.link().segment().shape();
            (shape, waiting, dispatcher.retained_bytes() as u64, dispatcher.journal.bytes_max() as u64)
        };
        DeviceSignals {
            name: self.name.clone(),
            running,
            waiting,
            room: u64::from(shape.ingress_slots) * u64::from(shape.ring_pairs),
            failing: self.checkpointing.is_failing(),
            retained,
            retained_max,
        }
    }

    /// Returns the percentage of its actor memory that the device uses, if it has dedicated memory.
    pub fn memory_percent(&self) -> Option<u64> {
        self.dispatcher.lock().memory.allocated_percent()
    }

    /// Returns the device's metrics for monitoring.
    pub fn figures(&self) -> DeviceFigures {
        let now_us = self.network.wall_us();
        let mut dispatcher = self.dispatcher.lock();
        let (readings, totals, timings) = (dispatcher.readings(), dispatcher.totals(), dispatcher.timings());
        let segment = dispatcher.link().segment().clone();
        let unhandled = dispatcher.unhandled().clone();
        let (window, slowed) = (dispatcher.queues.flow().window(), dispatcher.queues.flow().slowed());
        let idempotency_keys = dispatcher.idempotency_keys().usage();
        let durable_letters = (dispatcher.letters().count(), dispatcher.letters().quota_ratio());
        drop(dispatcher);
        let report = self.report.lock();
        let in_hand = readings.iter().filter(|r| r.pulse == Pulse::Busy && r.hand_hlc != 0);
        DeviceFigures {
            name: self.name.clone(),
            totals,
            timings,
            oldest_us: in_hand.map(|r| now_us.saturating_sub(Hlc(r.hand_hlc).us())).max().unwrap_or(0),
            ahead_us: readings.iter().map(|r| r.clock_us.saturating_sub(now_us)).max().unwrap_or(0),
            uptime: report.started.elapsed(),
            start: report.start,
            starts: report.starts.clone(),
            unhandled,
            window,
            slowed,
            idempotency_keys,
            durable_letters,
            memory: (readings.iter().map(|r| r.table_bytes).sum(), segment.kernel().table_bytes_max.load(Relaxed)),
            free_bytes: readings.iter().map(|r| r.free_bytes).sum(),
            clock: segment.clock().read().map(|clock| (clock.samples, Duration::from_nanos(clock.paused_ns))),
            launches: relaunch::returns(&segment)
                .then(|| (segment.kernel().launches.load(Relaxed), relaunch::is_idle(&segment))),
            gpu: segment.gpu().read(),
        }
    }

    /// Returns the device's current status.
    pub fn status(&self) -> DeviceStatus {
        let at_us = self.network.wall_us();
        let mut dispatcher = self.dispatcher.lock();
        let (readings, totals) = (dispatcher.readings(), dispatcher.totals());
        let unhandled = dispatcher.unhandled().iter().map(|(reason, count)| (*reason as u8, *count)).collect();
        let queued = dispatcher.queued();
        let retained_bytes = dispatcher.retained_bytes() as u64;
        let segment = dispatcher.link().segment().clone();
        let (backend, serving) = {
            let serving = self.serving.lock();
            (serving.name.clone(), serving.kind)
        };
        drop(dispatcher);
        let report = self.report.lock();
        let running = report.state == DeviceState::Running;
        let per_second = self.rate.lock().per_second(self.origin.elapsed(), totals.finished);
        let (shape, backends) = (segment.shape(), report.backends.clone());
        let is_closed = backends.iter().any(|of| of.name == backend && of.breaker == BreakerState::Closed);
        let shares_gpu = is_closed && relaunch::returns(&segment);
        let sum = |f: fn(&Reading) -> u64| readings.iter().map(f).sum::<u64>();
        let age_ms = |r: &Reading| at_us.saturating_sub(r.beat_us) / 1000;
        DeviceStatus {
            name: self.name.clone(),
            kind: match serving {
                // `auto` was resolved before the device was created.
                config::DeviceKind::Auto | config::DeviceKind::Cpu => DeviceKind::Cpu,
                config::DeviceKind::Cuda => DeviceKind::Cuda,
                config::DeviceKind::Emulated => DeviceKind::Emulated,
            },
            backend,
            backends,
            shares_gpu,
            state: report.state,
            detail: report.detail.clone(),
            pid: report.pid,
            restarts: report.restarts,
            uptime_ms: report.started.elapsed().as_millis() as u64,
            at_us,
            // A parked worker is healthy however long ago it parked.
            heartbeat_age_ms: readings.iter().filter(|r| r.pulse == Pulse::Busy).map(age_ms).max().unwrap_or(0),
            workers: readings
                .iter()
                .enumerate()
                .map(|(number, r)| worker_status(number, r, age_ms(r), shape))
                .collect(),
            actors: sum(|r| r.actors),
            actors_created: totals.created,
            memory_bytes: sum(|r| r.table_bytes),
            handled: totals.finished,
            handled_per_s: if running { per_second } else { 0 },
            faults: totals.faults,
            replies: totals.replies,
            sent: totals.sent,
            timers: sum(|r| r.timers),
            inbox_used: queued,
            inbox_slots: (shape.inbox_slots as u64 + shape.ingress_slots as u64) * shape.workers as u64,
            spilled: totals.spilled,
            spilled_now: sum(|r| r.spilled_now),
            dead_letters: totals.dead,
            unhandled,
            clock: segment.clock().read().map(|clock| clock_status(&clock, at_us, &segment)),
            shards: self.shards.owned_by(self.index).len() as u32,
            checkpoints: self.checkpointing.figures().map(|figures| CheckpointStatus {
                epoch: figures.epoch,
                count: figures.count,
                age_ms: figures.at.map(|at| at.elapsed().as_millis() as u64),
                bytes: figures.bytes,
                pause_us: figures.pause.as_micros() as u64,
                took_us: figures.took.as_micros() as u64,
                failed: figures.failed,
                retained_bytes,
                recoveries: figures.recoveries,
                recovery_us: figures.recovery.as_micros() as u64,
                recovery_max_us: figures.recovery_max.as_micros() as u64,
                moves: figures.moves,
                last_recovery: figures.last,
            }),
        }
    }

    /// Names the actors whose messages the workers were handling. They are the first suspects if a host keeps crashing.
    pub(super) fn describe(&self, hands: &[ActorId]) -> String {
        match hands {
            [] => String::new(),
            hands => {
                let names: Vec<String> = hands.iter().map(|id| self.name_of(id)).collect();
                format!("; it was running a message of {}", names.join(", "))
            }
        }
    }
}
