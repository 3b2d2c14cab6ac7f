//! The words in a segment, grouped by their writer.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use ringhold_actor::registry::TYPES_MAX;
use ringhold_actor::tenant::TENANTS_MAX;

use super::{CLOCK_LINE, KERNEL_LINE, SHARD_TABLE, SUSPECTS, TENANTS};
use crate::segment::ring::Line;
use crate::segment::telemetry::{Telemetry, Timings};

/// The value of [`NodeLine::stop`] that tells a host to end as soon as it can, without finishing its work.
pub const STOP_AT_ONCE: u32 = 2;

/// The words the node writes.
#[repr(C, align(128))]
pub struct NodeLine {
    /// Non-zero tells the host to finish its queued messages and exit. [`STOP_AT_ONCE`] tells it to abandon them.
    pub stop: AtomicU32,
    /// Non-zero while the node waits for its bell: the number of messages from one worker that it waits for.
    pub parked: AtomicU32,
    /// Non-zero while the node waits for room in an ingress ring: roughly how much room justifies ringing the bell. A CPU
    /// worker also rings when it parks, so the node can wait for an idle device. The worker that rings clears the word.
    pub wants_room: AtomicU32,
    /// Non-zero while workers must run no handler, because the node has no room for more events or dead letters. They still take part
    /// in cuts. They continue while a broadcast runs, while the node itself `asks`, and once they are told to `stop`.
    pub pause: AtomicU32,
    /// How many hosts have served this segment, including the current one.
    pub term: AtomicU64,
    /// The epoch of the newest cut that the node has asked for. At the start of a term, it is the epoch of the checkpoint to
    /// restore.
    pub epoch: AtomicU64,
    /// Non-zero if the host has to restore its actors from the staging rings before it runs anything.
    pub restores: AtomicU32,
    /// Non-zero if the cut that `epoch` asks for must contain all actors. Written before `epoch`.
    pub whole: AtomicU32,
    /// The offset of the host's clock, so that the timers of node and host agree: see [`ringhold_actor::clock::MonotonicClock`].
    pub clock_offset_ns: AtomicU64,
    /// The epoch of the cut at which the workers switch to another shard table. The table and this word are written before the
    /// cut is requested.
    pub switch: AtomicU64,
    /// Non-zero while the node itself has asks pending. A worker then accepts messages even if its queue is past the high-water
    /// mark, because the queue may never shrink otherwise.
    pub asks: AtomicU32,
    /// The cut that `epoch` asks for must contain all timers that are due by this time. Written before `epoch`.
    pub timers_replaced_us: AtomicU64,
    /// The version of [`Tenants::held_timers`], or zero if that is empty. It is odd during a change.
    pub timer_holds: AtomicU32,
    /// Twice the number of such versions so far.
    pub(super) timer_holds_made: AtomicU32,
    /// How much more memory the CPU workers may allocate for packed states. They subtract from it, and the node sets it again
    /// whenever it has measured its memory.
    pub spare_bytes: AtomicU64,
    /// Non-zero while a run that outgrows a ring kernel must fault, because the device would not fit into the node's memory.
    pub refuses_hand_over: AtomicU32,
}

/// The words the device host writes.
#[repr(C, align(128))]
pub struct DeviceLine {
    /// The term of the host whose workers are all up. It is smaller than the node's term while a host starts.
    pub running_term: AtomicU32,
    /// How many workers accept nothing new from outside, because their queues are past the high-water mark.
    pub throttled: AtomicU32,
    /// Not zero while the host compiles its kernel. It grows while the compiler uses processor time.
    pub compiling: AtomicU32,
}

/// The words a ring kernel writes.
#[repr(C, align(128))]
pub struct KernelLine {
    /// Not zero once every block is up.
    pub up: AtomicU32,
    /// Non-zero if the kernel has ended because it could not continue: a `DeviceError` of `kernels/cuda/memory.cuh`.
    pub failed: AtomicU32,
    /// How often the workers' counters have been copied to the segment. Zero if workers write their counters themselves.
    pub passes: AtomicU64,
    /// Messages that had left their workers in that pass and were not in an egress ring yet.
    pub leaving: AtomicU64,
    /// Bytes that the device has for its actors. Written by the device host, before the kernel starts.
    pub table_bytes_max: AtomicU64,
    /// How long a launch may take, or zero for an endless kernel. Like `launches`, it is written by the device host: see
    /// [`crate::ring_kernel::relaunch`].
    pub launch_ns: AtomicU64,
    /// How often a kernel that returns was launched.
    pub launches: AtomicU64,
    /// Non-zero if the kernel has returned and must be launched again. The device host clears it before that launch.
    pub suspended: AtomicU32,
    /// When a suspended kernel has work again, by the host's clock: zero if it has some now, or else the time of its first timer.
    pub due_us: AtomicU64,
    /// The epoch of the last cut that a suspended kernel has begun.
    pub epoch: AtomicU64,
    /// Non-zero once the kernel is [outgrown](super::Outgrown). The next three words are written before it.
    pub(crate) outgrown_limit: AtomicU64,
    pub(crate) outgrown_key: AtomicU64,
    pub(crate) outgrown_type: AtomicU32,
    pub(crate) outgrown_restore: AtomicU32,
}

/// How a device's own clock is mapped to its host's: see [`crate::ring_kernel::clock_host`]. All zero if the device uses the host's clock.
///
/// When the device sees a new `request`, it reads its clock, stores `device_ns`, and stores the request's number in `reply` with
/// release. It adopts no mapping while `paused` is non-zero. `reply` and `device_ns` share 16 aligned bytes, so that a GPU may
/// store both at once. The device host writes everything else. The words from `reference_ns` on are consistent if `version` is
/// even, and the same before and after reading them.
#[derive(Default)]
#[repr(C, align(128))]
pub struct ClockLine {
    /// The number of the newest request, counted from 1. Written by the device host.
    pub request: AtomicU64,
    /// Non-zero while the device must not report the time: its mapping is wrong or outdated, and a new one is on its way.
    pub paused: AtomicU64,
    /// The number of the newest request that was answered. Written by the device.
    pub reply: AtomicU64,
    /// The device's clock, read between seeing the request and replying. Written by the device before `reply`.
    pub device_ns: AtomicU64,
    /// Odd while the words that follow are being written.
    pub version: AtomicU64,
    /// The device's time at which the mapping below was made.
    pub reference_ns: AtomicU64,
    /// Host time minus device time at the reference, an i64.
    pub offset_ns: AtomicU64,
    /// Nanoseconds that the mapping adds to the offset per second of the device's time, an i64.
    pub rate_ppb: AtomicU64,
    /// The mapping never reports a time before this.
    pub floor_ns: AtomicU64,
    /// How far the mapping may be off at the reference.
    pub error_ns: AtomicU64,
    /// How fast that error grows with the distance from the reference.
    pub error_ppb: AtomicU64,
    /// The estimated rate at which the offset grows, an i64. `rate_ppb` differs from it while the mapping is slewed.
    pub drift_ppb: AtomicU64,
    /// Samples taken into account since the host started; zero as long as there is no mapping.
    pub samples: AtomicU64,
    /// How often the device was paused.
    pub pauses: AtomicU64,
    /// The total duration of those pauses.
    pub paused_ns: AtomicU64,
    _spare: u64,
}
const _: () = assert!(size_of::<ClockLine>() == 128 && CLOCK_LINE + size_of::<ClockLine>() <= KERNEL_LINE);

/// Messages that may have ended a host, including those that must not be run again: see [`crate::segment::suspects`].
#[repr(C, align(128))]
pub struct Suspects {
    /// The number of entries, combined with the [`CAREFUL`] flag.
    pub count: AtomicU64,
    /// The suspects. Only the first `count` are valid.
    pub entries: [SuspectWords; SUSPECTS_MAX],
}
const _: () = assert!(std::mem::offset_of!(Suspects, entries) == 8, "as `kernel.cuh` reads them");

/// The encoding of a [`Suspect`](crate::segment::suspects::Suspect).
#[repr(C)]
pub struct SuspectWords {
    /// The receiver's key.
    pub key: AtomicU64,
    /// The receiver's type.
    pub type_id: AtomicU32,
    /// Non-zero if the message must not be run.
    pub condemned: AtomicU32,
    /// The message's stamp.
    pub hlc: AtomicU64,
    /// The message's hash.
    pub hash: AtomicU64,
}

/// The maximum number of suspects.
pub const SUSPECTS_MAX: usize = 16;

/// A flag in [`Suspects::count`]: the previous host ended through its own fault. A ring kernel then starts by running one message
/// at a time in each worker, and records each in the segment before it runs it. The usual report could come too late for a crash.
pub const CAREFUL: u64 = 1 << 32;
const _: () = assert!(size_of::<SuspectWords>() == 32 && SUSPECTS + size_of::<Suspects>() <= SHARD_TABLE);

/// The tenants' settings, which the node writes, and the usage of their actors, which the device writes.
#[repr(C, align(128))]
pub struct Tenants {
    /// The highest number of a tenant, so zero if there is only the default one. Written by the node.
    pub any: Line<AtomicU64>,
    /// The types whose actors all tenants share, followed by zeros. Written by the node, before the host starts.
    pub shared_types: [AtomicU32; TYPES_MAX],
    /// Indexed by tenant. Nothing is counted for the default one.
    pub of: [OfTenant; TENANTS_MAX],
    /// A bit for each type whose due timers wait, numbered by tenant and then by the type's index. Written by the node.
    pub held_timers: [AtomicU32; TENANTS_MAX * TYPES_MAX / 32],
}
const _: () = assert!(SUSPECTS + size_of::<Suspects>() <= TENANTS && TENANTS + size_of::<Tenants>() <= SHARD_TABLE);

/// A tenant's usage of a device, counted from the start of its host, and the tenant's limits.
#[repr(C)]
pub struct OfTenant {
    /// The number of the tenant's actors.
    pub actors: AtomicU64,
    /// The memory that these actors use.
    pub bytes: AtomicU64,
    /// The limit on `actors`. Written by the node.
    pub actors_max: AtomicU64,
    /// The limit on `bytes`. Written by the node.
    pub bytes_max: AtomicU64,
}

impl OfTenant {
    /// Returns how many actors the tenant has, and how much memory they use.
    pub fn has(&self) -> [u64; 2] {
        [self.actors.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed)]
    }

    /// Returns the tenant's limits on actors and on memory.
    pub fn may_have(&self) -> [u64; 2] {
        [self.actors_max.load(Ordering::Relaxed), self.bytes_max.load(Ordering::Relaxed)]
    }

    /// Returns whether one more actor of this size would exceed a limit.
    pub fn is_full(&self, bytes: u64) -> bool {
        let ([actors, taken], [actors_max, bytes_max]) = (self.has(), self.may_have());
        actors >= actors_max || taken.saturating_add(bytes) > bytes_max
    }
}

/// One worker's words. Every counter counts from the start of its host.
#[repr(C, align(128))]
pub struct WorkerBlock {
    /// Written by the worker: its position in its ingress ring.
    pub ingress: Line<IngressWords>,
    /// Written by the node: messages taken from the worker's egress ring, since the ring's beginning.
    pub egress_consumed: Line<AtomicU64>,
    /// Non-zero while the worker waits for its bell. Set by the worker, cleared by the side that rings.
    pub parked: Line<AtomicU32>,
    /// The worker's counters.
    pub telemetry: Telemetry,
    /// The worker's histograms.
    pub timings: Timings,
}

/// How far a worker got in its ingress ring, counted from the ring's beginning.
#[repr(C)]
#[derive(Default)]
pub struct IngressWords {
    /// Messages whose slots are free again.
    pub consumed: AtomicU64,
    /// Messages begun, each counted before it is run. The next host starts here and not at `consumed`, so a message that killed
    /// its host is lost with it, and cannot kill another.
    pub begun: AtomicU64,
    /// While a CPU worker runs a broadcast, the count up to and including its first message. Otherwise 0.
    pub sweeping: AtomicU64,
}
