//! A device's telemetry, as it is laid out in the segment.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};

use ringhold_actor::histogram::Histogram;

/// The counters and the heartbeat that a worker publishes from its loop.
#[repr(C, align(128))]
pub struct Telemetry {
    /// [`Pulse`] as a number.
    pub pulse: AtomicU32,
    /// The type for the message being handled; the key is in `hand_key`.
    pub hand_type: AtomicU32,
    /// The key of the actor whose message is being handled.
    pub hand_key: AtomicU64,
    /// Messages finished, each counted before the next is begun. This counter advances while a worker is healthy.
    pub finished: AtomicU64,
    /// When the worker last began a batch or parked, in microseconds since the Unix epoch.
    pub beat_us: AtomicU64,
    /// Messages taken from the ingress ring, and the tells that broadcasts have become.
    pub accepted: AtomicU64,
    /// Messages sent to actors of this device, by handlers and timers.
    pub sent: AtomicU64,
    /// Handlers that ended in a fault.
    pub faults: AtomicU64,
    /// Dead letters made here.
    pub dead: AtomicU64,
    /// Replies and errors sent to askers.
    pub replies: AtomicU64,
    /// Replies to messages that were not asks.
    pub replies_unasked: AtomicU64,
    /// Actors that exist now.
    pub actors: AtomicU64,
    /// Actors created.
    pub created: AtomicU64,
    /// Actors freed.
    pub stopped: AtomicU64,
    /// Messages in the run queue and in spill lists now.
    pub queued: AtomicU64,
    /// Messages that found no credit or no room on their first attempt to leave, and waited in a spill list.
    pub spilled: AtomicU64,
    /// Messages in spill lists now.
    pub spilled_now: AtomicU64,
    /// Delayed messages that are waiting now.
    pub timers: AtomicU64,
    /// The memory that the actor table holds.
    pub table_bytes: AtomicU64,
    /// The part of `table_bytes` that actors once used and have freed.
    pub free_bytes: AtomicU64,
    /// Non-zero while the worker takes nothing from its ingress ring because its queue is past the high-water mark.
    pub throttled: AtomicU64,
    /// The value of `finished` when these counters were last published together. Messages begun since then are lost with the
    /// worker, whether they were finished or not.
    pub finished_published: AtomicU64,
    /// Messages for other devices and dead letters that wait to leave.
    pub away_waiting: AtomicU64,
    /// The stamp of the message being handled; zero between two steps.
    pub hand_hlc: AtomicU64,
    /// The [`hash_of`](crate::segment::suspects::hash_of) the message being handled, if it is for a suspect actor; otherwise zero.
    pub hand_hash: AtomicU64,
    /// Messages that were taken out of this worker's queues by a switch, by a sweep, or because an actor was stopped. A message
    /// that a switch leaves on the device is counted as a new arrival.
    pub moved: AtomicU64,
    /// Nanoseconds in which the worker had something to do.
    pub busy_ns: AtomicU64,
    /// How often the worker stopped taking messages from its ingress ring.
    pub throttles: AtomicU64,
    /// The worker's logical clock, in microseconds since the Unix epoch. It is ahead of real time if other clocks are, or if the
    /// worker has stamped more than 4096 messages in one microsecond.
    pub clock_us: AtomicU64,
    /// Timed messages whose stamp was later than the time at which they were handled.
    pub from_future: AtomicU64,
}

/// A worker's or a tenant's counters for one actor type.
#[repr(C)]
pub struct TypeCounts {
    /// Actors that exist now.
    pub actors: AtomicU64,
    /// Messages handled.
    pub handled: AtomicU64,
    /// Messages that ended in a fault.
    pub faults: AtomicU64,
    /// How long its handlers have run, as estimated from those that were timed.
    pub busy_ns: AtomicU64,
}

/// How long messages took. A ring kernel records all timings in its first worker's block.
#[derive(Default)]
#[repr(C, align(128))]
pub struct Timings {
    /// The time from when a message was sent, or reached the node, until its handler started. Only some messages are timed, and
    /// each also stands for those since the previous one.
    pub waits: Histogram,
    /// How long those handlers ran.
    pub handlers: Histogram,
}

/// A worker's activity. A parked worker is healthy. A busy one is healthy as long as `finished` advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Pulse {
    /// The worker has not started yet.
    Starting = 0,
    /// Nothing queued; parked or about to be.
    Idle = 1,
    /// The worker is running messages.
    Busy = 2,
    /// The worker has exited.
    Stopped = 3,
    /// Paused for a cut until all workers have paused. The worker is healthy, but not idle.
    Waiting = 4,
}

impl Pulse {
    /// Returns the pulse with this number.
    pub fn from_u32(value: u32) -> Pulse {
        match value {
            1 => Pulse::Idle,
            2 => Pulse::Busy,
            3 => Pulse::Stopped,
            4 => Pulse::Waiting,
            _ => Pulse::Starting,
        }
    }
}

/// A GPU's current load, and the errors that it has had. A field is `None` if the GPU cannot report it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The GPU's UUID.
    pub uuid: u128,
    /// The share of the time in which a kernel was running.
    pub utilization_percent: Option<u64>,
    /// The memory that all processes use.
    pub memory_used_bytes: Option<u64>,
    /// The total memory.
    pub memory_bytes: Option<u64>,
    /// The temperature of the chip.
    pub temperature_celsius: Option<u64>,
    /// The power draw.
    pub power_milliwatts: Option<u64>,
    /// Uncorrectable memory errors since the driver was loaded.
    pub ecc_uncorrected: Option<u64>,
}

/// The usage of the GPU that runs the device. The device's host writes it about once a second.
#[derive(Default)]
#[repr(C, align(128))]
pub struct GpuLine {
    /// Non-zero once anything has been written.
    known: AtomicU64,
    uuid: [AtomicU64; 2],
    /// Errors that the GPU has reported since the host's start.
    xids: AtomicU64,
    /// Each value is stored plus one. Zero means unknown.
    values: [AtomicU64; 6],
}

impl GpuLine {
    /// Publishes the GPU's current usage.
    pub fn write(&self, usage: &Usage) {
        self.uuid[0].store((usage.uuid >> 64) as u64, Relaxed);
        self.uuid[1].store(usage.uuid as u64, Relaxed);
        let values = [
            usage.utilization_percent,
            usage.memory_used_bytes,
            usage.memory_bytes,
            usage.temperature_celsius,
            usage.power_milliwatts,
            usage.ecc_uncorrected,
        ];
        self.values
            .iter()
            .zip(values)
            .for_each(|(word, value)| word.store(value.map_or(0, |value| value + 1), Relaxed));
        self.known.store(1, Release);
    }

    /// Clears the GPU's usage, but keeps its error count, because errors often end the process that would report more.
    pub fn forget(&self) {
        self.values.iter().for_each(|word| word.store(0, Relaxed));
    }

    /// Counts an error that the GPU has reported.
    pub fn count_xid(&self) {
        self.xids.fetch_add(1, Relaxed);
    }

    /// Returns the GPU's latest usage and how many errors it has reported, or `None` if nothing is known about a GPU.
    pub fn read(&self) -> Option<(Usage, u64)> {
        if self.known.load(Acquire) == 0 {
            return None;
        }
        let value = |index: usize| self.values[index].load(Relaxed).checked_sub(1);
        let usage = Usage {
            uuid: u128::from(self.uuid[0].load(Relaxed)) << 64 | u128::from(self.uuid[1].load(Relaxed)),
            utilization_percent: value(0),
            memory_used_bytes: value(1),
            memory_bytes: value(2),
            temperature_celsius: value(3),
            power_milliwatts: value(4),
            ecc_uncorrected: value(5),
        };
        Some((usage, self.xids.load(Relaxed)))
    }
}
const _: () = assert!(size_of::<GpuLine>() == 128);
