//! The ring kernel as one translation unit: the headers, the registered actors, the sizes of one device, the runtime.
//!
//! Every parameter of a device is a constant in the source, so the compiler sees it. A kernel allocates nothing: the device memory
//! that it needs is known before it starts. The same source is compiled by NVRTC for a GPU, and by a host compiler for the emulated
//! device.

pub mod clock_host;
pub mod clock_map;
pub mod cuda;
pub mod emulated;
pub mod pump;
pub mod relaunch;

use std::fmt::Write;

use ringhold_actor::message::payload_bytes_max;
use ringhold_actor::outbox::outputs_max;
use ringhold_actor::registry::{self, ActorType, Registry};
use ringhold_actor::tenant::{MARK, TENANTS_MAX};
use ringhold_actor::{histogram, log_line};

use self::cuda::Source;
use crate::cpu::table::SLOT_BYTES;
use crate::segment::telemetry::{Telemetry, Timings, TypeCounts};
use crate::segment::trace;
use crate::segment::{
    CAREFUL, ClockLine, DeviceLine, Framing, IngressWords, KernelLine, NodeLine, STOP_AT_ONCE, Shape, Tenants,
    WorkerBlock,
};

/// The parts of the device runtime, in dependency order. They depend on [`cuda::PRELUDE`], the device's sizes, and, from
/// `worker.cuh` on, the actors.
pub const RUNTIME: [(&str, &str); 47] = [
    ("machine.cuh", include_str!("../../cuda/machine.cuh")),
    ("emulated.cuh", include_str!("../../cuda/emulated.cuh")),
    ("flit.cuh", include_str!("../../cuda/flit.cuh")),
    ("memory.cuh", include_str!("../../cuda/memory.cuh")),
    ("group.cuh", include_str!("../../cuda/group.cuh")),
    ("bookmark.cuh", include_str!("../../cuda/bookmark.cuh")),
    ("staged.cuh", include_str!("../../cuda/staged.cuh")),
    ("outlet.cuh", include_str!("../../cuda/outlet.cuh")),
    ("intake.cuh", include_str!("../../cuda/intake.cuh")),
    ("lookout.cuh", include_str!("../../cuda/lookout.cuh")),
    ("table.cuh", include_str!("../../cuda/table.cuh")),
    ("chunks.cuh", include_str!("../../cuda/chunks.cuh")),
    ("known.cuh", include_str!("../../cuda/known.cuh")),
    ("spill.cuh", include_str!("../../cuda/spill.cuh")),
    ("timers.cuh", include_str!("../../cuda/timers.cuh")),
    ("wide.cuh", include_str!("../../cuda/wide.cuh")),
    ("records.cuh", include_str!("../../cuda/records.cuh")),
    ("telemetry.cuh", include_str!("../../cuda/telemetry.cuh")),
    ("worker.cuh", include_str!("../../cuda/worker.cuh")),
    ("growing.cuh", include_str!("../../cuda/growing.cuh")),
    ("outgrown.cuh", include_str!("../../cuda/outgrown.cuh")),
    ("inspect.cuh", include_str!("../../cuda/inspect.cuh")),
    ("suspects.cuh", include_str!("../../cuda/suspects.cuh")),
    ("effects.cuh", include_str!("../../cuda/effects.cuh")),
    ("handle.cuh", include_str!("../../cuda/handle.cuh")),
    ("stop.cuh", include_str!("../../cuda/stop.cuh")),
    ("run.cuh", include_str!("../../cuda/run.cuh")),
    ("cut.cuh", include_str!("../../cuda/cut.cuh")),
    ("tidy.cuh", include_str!("../../cuda/tidy.cuh")),
    ("stream.cuh", include_str!("../../cuda/stream.cuh")),
    ("restore.cuh", include_str!("../../cuda/restore.cuh")),
    ("sort.cuh", include_str!("../../cuda/sort.cuh")),
    ("batch.cuh", include_str!("../../cuda/batch.cuh")),
    ("broadcast.cuh", include_str!("../../cuda/broadcast.cuh")),
    ("sweep.cuh", include_str!("../../cuda/sweep.cuh")),
    ("report.cuh", include_str!("../../cuda/report.cuh")),
    ("queue.cuh", include_str!("../../cuda/queue.cuh")),
    ("lone.cuh", include_str!("../../cuda/lone.cuh")),
    ("loop.cuh", include_str!("../../cuda/loop.cuh")),
    ("io.cuh", include_str!("../../cuda/io.cuh")),
    ("ingress.cuh", include_str!("../../cuda/ingress.cuh")),
    ("egress.cuh", include_str!("../../cuda/egress.cuh")),
    ("quiet.cuh", include_str!("../../cuda/quiet.cuh")),
    ("carry.cuh", include_str!("../../cuda/carry.cuh")),
    ("suspend.cuh", include_str!("../../cuda/suspend.cuh")),
    ("launch.cuh", include_str!("../../cuda/launch.cuh")),
    ("control.cuh", include_str!("../../cuda/control.cuh")),
];
const ENTRY: (&str, &str) = ("kernel.cuh", include_str!("../../cuda/kernel.cuh"));

/// The name of the kernel.
pub const KERNEL: &str = "rh_ring_kernel";
/// The name of the 8-byte constant in a cubin that holds the amount of device memory that the kernel needs.
pub const ARENA_BYTES: &str = "rh_arena_bytes";

/// Threads in a GPU's block, unless an actor asks for more.
pub const THREADS_MIN: u32 = 128;
/// Threads that any GPU runs in one block.
pub const THREADS_MAX: u32 = 1024;

/// Returns the threads per block that give every actor type as many as it asks for, but no fewer than `least`.
pub fn threads(registry: &Registry, least: u32) -> u32 {
    registry.types().iter().map(|actor| actor.schema.threads_per_actor).fold(least, u32::max)
}

/// How a device's memory and threads are divided. The numbers of workers, ring pairs and slots come from its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Threads of each block: a power of two, at most [`THREADS_MAX`]. See [`threads`].
    pub threads: u32,
    /// Messages that a worker can hold back because they lack a credit or are delayed. A power of two.
    pub entries: u32,
    /// Timers of a worker.
    pub timers: u32,
    /// Entries in a worker's index of actors, of which three quarters are used. A power of two.
    pub index_slots: u32,
    /// The size of the buffer into which a worker copies its part of a cut. If a cut needs more, the worker pauses until the rest
    /// has left.
    pub staging_bytes: u64,
    /// The size of a page of actors. At least one actor of any type fits.
    pub page_bytes: u64,
    /// Pages of the whole device.
    pub pages: u32,
    /// The size of each thread's heap for the values that grow, or 0 if no type has any. A packed state may take a quarter of it.
    pub heap_bytes: u64,
    /// Whether the kernel returns between short launches, instead of running in one: see [`relaunch`].
    pub returns: bool,
}

impl Plan {
    /// Divides about `bytes` of device memory between the workers. Three eighths are for actors. The rest is for waiting
    /// messages, the index, the lists of changes, and the copies of cuts. If a type uses values that grow, at least an eighth is first set
    /// aside for the heaps. The kernel is endless.
    pub fn divide(bytes: u64, threads: u32, registry: &Registry, shape: &Shape) -> Plan {
        let workers = u64::from(shape.workers);
        let page_bytes = page_bytes(registry);
        let (bytes, heap_bytes) = if registry.grows() {
            let heaps = workers * u64::from(threads.min(HEAPS_MAX));
            let rest = bytes.saturating_sub(heaps * HEAP_BYTES_MIN).clamp(bytes / 4, bytes / 8 * 7);
            (rest, (bytes / 8 / heaps).clamp(HEAP_BYTES_MIN, HEAP_BYTES_MAX))
        } else {
            (bytes, 0)
        };
        let share = bytes / workers / 8;
        let below = |count: u64| if count.is_power_of_two() { count } else { count.next_power_of_two() / 2 };
        let entry = 32 + 40 + payload_bytes_max(shape.slot_bytes as usize) as u64 + 4;
        let entries = below((share * 2 / entry).clamp(256, 1 << 20));
        Plan {
            threads,
            entries: entries as u32,
            timers: (entries / 2) as u32,
            index_slots: below((share / 8).clamp(256, 1 << 24)) as u32,
            staging_bytes: share.clamp(64 << 10, 8 << 30) / 8 * 8,
            page_bytes,
            pages: (bytes / 8 * 3 / page_bytes)
                .clamp(workers * registry.types().len() as u64, PAGE_BYTES_MAX / page_bytes) as u32,
            heap_bytes: heap_bytes / 1024 * 1024,
            returns: false,
        }
    }

    /// Returns the plan of a ring kernel that reports this much memory for actors, apart from its threads. Pages and index both grow
    /// with the device's memory, so their sum determines each.
    pub fn with_table_bytes(table_bytes: u64, registry: &Registry, shape: &Shape) -> Plan {
        let plan = |bytes| Plan::divide(bytes, THREADS_MIN, registry, shape);
        let (mut low, mut high) = (0u64, 1 << 50);
        while low < high {
            let middle = low.midpoint(high);
            if plan(middle).table_bytes(shape.workers) < table_bytes {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        plan(low)
    }

    /// Returns how many actors fit into a worker's index.
    pub fn actors_per_worker(&self) -> u64 {
        u64::from(self.index_slots / 4 * 3)
    }

    /// Returns the bytes that this many workers have for actors and their index. Telemetry counts the used bytes the same way.
    pub fn table_bytes(&self, workers: u32) -> u64 {
        u64::from(self.pages) * self.page_bytes + u64::from(workers) * u64::from(self.index_slots) * 8
    }
}

/// Returns the size of an actor's slot in a ring kernel.
pub fn slot_bytes(of: &ActorType) -> u64 {
    // A state that grows has only the size of its packed form, its first chunk and its key there.
    let state_bytes = if of.packing.grows() { 8 + of.schema.key_type().bytes() } else { of.state_bytes };
    (SLOT_BYTES + state_bytes.next_multiple_of(8) + of.cuda_spare_bytes) as u64
}

/// Returns the size of the chunks that hold a stored state of this size in a ring kernel. Only a state that grows has any.
pub fn chunk_bytes(of: &ActorType, stored_bytes: usize) -> u64 {
    if of.packing.grows() { stored_bytes.div_ceil(248) as u64 * 256 } else { 0 }
}

/// No more threads of a worker run handlers.
const HEAPS_MAX: u32 = 256;
const HEAP_BYTES_MIN: u64 = 16 << 10;
const HEAP_BYTES_MAX: u64 = 1 << 20;

/// The maximum size of all pages together. A reference to an actor has 32 bits, in units of 8 bytes, and 0 means none.
const PAGE_BYTES_MAX: u64 = (1 << 35) - (1 << 20);

/// Returns the page size: 64 KiB, or enough for one of the largest actors.
fn page_bytes(registry: &Registry) -> u64 {
    registry.types().iter().map(slot_bytes).max().unwrap_or(0).next_multiple_of(256).max(64 * 1024)
}

/// Why a device cannot be made of these actors.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(transparent)]
    TooLarge(#[from] registry::TooLarge),
    #[error("a ring kernel's blocks have 1, 2, 4, … or {THREADS_MAX} threads, not {0}")]
    Threads(u32),
}

/// Returns the source of the ring kernel that serves a segment of this shape.
///
/// # Errors
/// If the messages of some type are too large for the slots.
///
/// # Panics
/// If the segment is not framed in flits.
pub fn source(registry: &Registry, shape: &Shape, plan: &Plan) -> Result<String, Error> {
    assert_eq!(shape.framing, Framing::Flits as u32, "a ring kernel needs a segment with flit framing");
    if !plan.threads.is_power_of_two() || plan.threads > THREADS_MAX {
        return Err(Error::Threads(plan.threads));
    }
    registry.check_slots(shape.payload_bytes_max())?;
    let actors: Vec<Source> = registry.types().iter().map(Source::from).collect();
    let mut text = cuda::translation_unit(&actors);
    sizes(&mut text, registry, shape, plan);
    let cases = actors.iter().enumerate().map(|(index, actor)| format!(" DO({index}, {})", actor.namespace()));
    let _ = writeln!(text, "#define RH_ACTORS(DO){}", cases.collect::<String>());
    for (name, part) in RUNTIME.iter().chain([&ENTRY]) {
        let _ = writeln!(text, "// ---- {name}\n{part}");
    }
    Ok(text)
}

/// Writes the device's sizes as constants of the namespace `rh::shape`.
fn sizes(text: &mut String, registry: &Registry, shape: &Shape, plan: &Plan) {
    let state_bytes = registry.types().iter().map(|t| t.state_bytes.next_multiple_of(8)).max().unwrap_or(8);
    let heap_bytes = plan.heap_bytes as usize;
    let offsets = shape.offsets();
    // The largest record: of an actor, or of a timer with the longest message.
    let record_words =
        ((32 + state_bytes.max(heap_bytes / 4)).max(56 + shape.payload_bytes_max().next_multiple_of(8)) / 8) as u64;
    let staging_words = (plan.staging_bytes / 8).max(record_words);
    let feed_words = (2 * record_words).next_power_of_two().max(8 * 1024);
    let mark = |percent: u32| u64::from(shape.inbox_slots) * u64::from(percent) / 100;
    let small = [
        ("workers", shape.workers as u64),
        ("ring_pairs", shape.ring_pairs() as u64),
        ("threads", plan.threads as u64),
        ("types", registry.types().len() as u64),
        ("slot_bytes", shape.slot_bytes as u64),
        ("inbox_slots", shape.inbox_slots as u64),
        ("ingress_slots", shape.ingress_slots as u64),
        ("host_egress_slots", shape.egress_slots as u64),
        ("high_water", mark(shape.high_water_percent)),
        ("low_water", mark(shape.low_water_percent)),
        ("entries", plan.entries as u64),
        ("timers", plan.timers as u64),
        ("index_slots", plan.index_slots as u64),
        ("pages", plan.pages as u64),
        ("state_bytes_max", state_bytes.max(heap_bytes) as u64),
        ("heaps", u64::from(plan.threads.min(HEAPS_MAX))),
        ("heap_bytes", plan.heap_bytes),
        // A handler should fault before it has used up its worker's entries.
        ("outputs_max", outputs_max(shape.slot_bytes as usize).min(u64::from(plan.entries - plan.entries / 8))),
        ("stop_at_once", u64::from(STOP_AT_ONCE)),
    ];
    let large = [
        ("page_bytes", plan.page_bytes),
        // The most slots that a worker can have: live ones for three quarters of its index, plus those that are gone.
        ("changes", 2 * u64::from(plan.index_slots)),
        ("handler_stack_bytes", registry.stack_bytes().next_multiple_of(1 << 16) as u64),
        ("careful", CAREFUL),
        ("staging_words", staging_words),
        ("feed_words", feed_words),
        ("staging_bytes", u64::from(shape.staging_bytes)),
        ("segment_suspects", offsets.suspects as u64),
        ("segment_tenants", offsets.tenants as u64),
        ("segment_tenant_counts", offsets.tenant_counts as u64),
        ("segment_staging", offsets.staging as u64),
        ("segment_staging_rings", offsets.staging_rings as u64),
        ("segment_node", offsets.node as u64),
        ("segment_device", offsets.device as u64),
        ("segment_clock", offsets.clock as u64),
        ("segment_kernel", offsets.kernel as u64),
        ("segment_owners", offsets.owners as u64),
        ("segment_workers", offsets.workers as u64),
        ("segment_types", offsets.types as u64),
        ("segment_types_bytes", offsets.types_bytes as u64),
        ("segment_blocks", offsets.blocks as u64),
        ("segment_blocks_bytes", offsets.blocks_bytes as u64),
        ("segment_traces", offsets.traces as u64),
        ("segment_ingress", offsets.ingress as u64),
        ("segment_ingress_bytes", offsets.ingress_bytes as u64),
        ("segment_egress", offsets.egress as u64),
        ("segment_egress_bytes", offsets.egress_bytes as u64),
    ];
    text.push_str("// ---- the sizes of this device\nnamespace rh {\nnamespace shape {\n");
    small.iter().for_each(|(name, value)| _ = writeln!(text, "static constexpr u32 {name} = {value}u;"));
    large.iter().for_each(|(name, value)| _ = writeln!(text, "static constexpr u64 {name} = {value}ull;"));
    let _ = writeln!(text, "static constexpr bool returns = {};", plan.returns);
    text.push_str("}  // namespace shape\n}  // namespace rh\n");
    segment_words(text);
}

/// Writes the offsets of the fields that a ring kernel accesses in a block of the segment. Each block gets a namespace.
macro_rules! offsets {
    ($text:expr, $namespace:literal, $Block:ty: $($field:ident),+) => {
        let _ = writeln!($text, concat!("namespace ", $namespace, " {{\nstatic constexpr u64 bytes = {}ull;"), size_of::<$Block>());
        $(let _ = writeln!($text, "static constexpr u64 {} = {}ull;", stringify!($field), std::mem::offset_of!($Block, $field));)+
        let _ = writeln!($text, "}}");
    };
}

fn segment_words(text: &mut String) {
    text.push_str("namespace rh {\n// Offsets in the segment's blocks, in bytes.\nnamespace segment {\n");
    offsets!(text, "node", NodeLine: stop, epoch, restores, whole, asks, timers_replaced_us, pause, timer_holds, refuses_hand_over);
    offsets!(text, "device", DeviceLine: throttled);
    offsets!(text, "tenants", Tenants: any, shared_types, of, held_timers);
    offsets!(text, "clock", ClockLine: request, paused, reply, device_ns, version, reference_ns, offset_ns, rate_ppb, floor_ns, samples);
    offsets!(text, "kernel", KernelLine: up, failed, passes, leaving, launch_ns, suspended, due_us, epoch, outgrown_limit, outgrown_key,
        outgrown_type, outgrown_restore);
    offsets!(text, "worker", WorkerBlock: ingress, egress_consumed, telemetry, timings);
    offsets!(text, "ingress", IngressWords: consumed, begun);
    offsets!(text, "telemetry", Telemetry: pulse, hand_type, hand_key, finished, beat_us, accepted, sent, faults, dead, replies,
        replies_unasked, actors, created, stopped, queued, spilled, spilled_now, timers, table_bytes, free_bytes, finished_published,
        away_waiting, hand_hlc, hand_hash, moved, busy_ns, clock_us, from_future, throttled, throttles);
    offsets!(text, "timings", Timings: waits, handlers);
    offsets!(text, "type_counts", TypeCounts: actors, handled, faults, busy_ns);
    let constants = [
        ("duration_buckets", histogram::BUCKETS as u64),
        ("trace_records", trace::RECORDS as u64),
        ("traced_per_ms", trace::TRACED_PER_MS.into()),
        ("lines_per_ms", log_line::LINES_PER_MS.into()),
        ("lines_per_run", log_line::LINES_PER_RUN as u64),
        ("traced_later_one_in", trace::LATER_ONE_IN),
        ("launch_per_linger", relaunch::LAUNCH_PER_LINGER),
        ("tenants_max", TENANTS_MAX as u64),
        ("tenant_mark", MARK.into()),
        ("shared_types_max", registry::TYPES_MAX as u64),
    ];
    constants.iter().for_each(|(name, value)| _ = writeln!(text, "static constexpr u64 {name} = {value}ull;"));
    text.push_str("}  // namespace segment\n}  // namespace rh\n");
}
