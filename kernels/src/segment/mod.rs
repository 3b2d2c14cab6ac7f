//! The shared memory through which a node and a device host communicate. They share nothing else.
//!
//! It is a memfd, so it has no name, outlives the device host, and disappears with the node. Most words have one writer. Every
//! word that both sides access while running is atomic and on a dedicated cache line.
//!
//! | offset | content |
//! |---|---|
//! | 0 | the head: written once, by the node, before the host starts |
//! | 256 | [`NodeLine`]: the node's words |
//! | 384 | [`DeviceLine`]: the device host's words |
//! | 512 | [`ClockLine`]: samples of the device's clock, and the mapping that its host derives |
//! | 640 | [`KernelLine`]: a ring kernel's words |
//! | 768 | [`GpuLine`]: the GPU's usage |
//! | 1024 | [`Suspects`]: messages that ended a host, written by the node before the next one starts |
//! | 2048 | [`Tenants`]: their limits, their usage, and the types whose timers wait |
//! | 20480 | the shard table: 4096 × u16, each the owning worker, or [`AWAY`](ringhold_actor::outbox::AWAY), or [`PARKED`](ringhold_actor::outbox::PARKED); the node rewrites it for a cut that is a switch |
//! | 28672 | a [`WorkerBlock`] for each worker |
//! | then | for each worker, a [`TypeCounts`] for each actor type |
//! | then | the same for each tenant, summed over the workers |
//! | then, 4096-aligned | [`Traces`]: the events of traced messages |
//! | then, 4096-aligned | ingress rings, one per ring pair, then egress rings, one per ring pair |
//! | then, 4096-aligned | for each ring pair [`StagingWords`], then for each ring pair a staging ring up and one down |
//! | then | for each worker, the [size of the blocks](Segment::block_bytes) of each actor type |
//! | then, 4096-aligned | on a CPU, for each ring pair the ingress and the egress ring's bytes for long messages: see `long.rs` |
//!
//! A *ring pair* is an ingress ring and an egress ring. On a CPU, each worker has its own ring pair. A GPU's many workers share a
//! few: a worker's ring pair is its number modulo the number of ring pairs.

pub mod bell;
pub(crate) mod flit;
pub mod link;
mod long;
mod outgrown;
pub mod ring;
mod rings;
pub mod staging;
pub mod suspects;
pub mod telemetry;
pub mod trace;
mod words;

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};

use ringhold_actor::clock::MonotonicClock;
use ringhold_actor::id::TypeId;
use ringhold_actor::message::{PAYLOAD_BYTES_MAX, PLAIN_BYTES_MAX, payload_bytes_max};
use ringhold_actor::outbox::{Owner, Owners, SHARDS};
use ringhold_actor::registry::TYPES_MAX;
use ringhold_actor::tenant::{TENANTS_MAX, Tenant};

use rustix::fs::{MemfdFlags, SealFlags};
use rustix::mm::{MapFlags, ProtFlags};

use crate::segment::staging::StagingWords;
use crate::segment::telemetry::{GpuLine, TypeCounts};
use crate::segment::trace::Traces;
pub use outgrown::{Limit, Outgrown};
use rings::Slots;
pub use rings::{LocalRing, SegmentRing};
pub use words::{
    CAREFUL, ClockLine, DeviceLine, IngressWords, KernelLine, NodeLine, OfTenant, STOP_AT_ONCE, SUSPECTS_MAX,
    SuspectWords, Suspects, Tenants, WorkerBlock,
};

const MAGIC: u64 = u64::from_le_bytes(*b"ringhold");
/// Incremented with every change of the layout. Both ends must come from the same build.
const VERSION: u32 = 15;

const NODE_LINE: usize = 256;
const DEVICE_LINE: usize = 384;
const CLOCK_LINE: usize = 512;
const KERNEL_LINE: usize = 640;
const GPU_LINE: usize = 768;
const SUSPECTS: usize = 1024;
const TENANTS: usize = 2048;
const SHARD_TABLE: usize = 20480;
const WORKER_BLOCKS: usize = SHARD_TABLE + SHARDS * size_of::<Owner>();
const PAGE: usize = 4096;

/// The maximum number of workers in a device.
pub const WORKERS_MAX: usize = 1024;
/// The maximum number of slots in a ring.
pub const RING_SLOTS_MAX: usize = 1 << 20;

/// The dimensions of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub struct Shape {
    /// The number of workers.
    pub workers: u32,
    /// The number of ring pairs, at most as many as there are workers. 0 means one for each worker.
    pub ring_pairs: u32,
    /// [`Framing`] as a number.
    pub framing: u32,
    /// Actor types in the registry.
    pub types: u32,
    /// A power of two from 64 to 4096. On a CPU, longer messages lie beside their slots.
    pub slot_bytes: u32,
    /// The largest payload on a CPU, at most [`PAYLOAD_BYTES_MAX`].
    pub long_bytes_max: u32,
    /// Non-zero if this is a ring kernel that hands its device over to a CPU when it is [outgrown](Outgrown). It then accepts messages
    /// of up to `long_bytes_max`.
    pub hands_over: u32,
    /// On a CPU, the room for a long message beside each slot of the segment's rings, with the same rule as `slot_bytes`.
    pub long_slot_bytes: u32,
    /// A power of two, at most [`RING_SLOTS_MAX`]; the same for `egress_slots` and `inbox_slots`.
    pub ingress_slots: u32,
    /// The slots of each egress ring.
    pub egress_slots: u32,
    /// Slots of a worker's inbox for the device's other workers. The water marks of its run queue are relative to this too.
    pub inbox_slots: u32,
    /// How many messages a worker runs before it checks for other work.
    pub batch: u32,
    /// The queue length, in percent of `inbox_slots`, at which a worker stops taking messages from its ingress ring.
    pub high_water_percent: u32,
    /// The percentage below which it resumes.
    pub low_water_percent: u32,
    /// The most messages that may wait in a worker of a CPU device, whether queued or delayed. Beyond that the worker handles
    /// none, and they become dead letters.
    pub waiting_max: u32,
    /// The size of each of a ring pair's two staging rings, which carry checkpoints out of the device and back. It is a power of
    /// two of at least 4096. Memory is allocated only when it is used.
    pub staging_bytes: u32,
}

impl Default for Shape {
    fn default() -> Shape {
        Shape {
            workers: 1,
            ring_pairs: 0,
            framing: Framing::Slots as u32,
            types: 1,
            slot_bytes: 128,
            long_bytes_max: PAYLOAD_BYTES_MAX as u32,
            hands_over: 0,
            long_slot_bytes: 128,
            ingress_slots: 16_384,
            egress_slots: 16_384,
            inbox_slots: 16_384,
            batch: 256,
            high_water_percent: 80,
            low_water_percent: 60,
            waiting_max: 1 << 24,
            staging_bytes: 1 << 20,
        }
    }
}

/// How messages are laid out in the slots of the segment's rings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Framing {
    /// Unchanged, with the lap in the header's first word. Used between CPU threads.
    Slots = 0,
    /// In 16-byte flits, each with its own lap. Used when a GPU is at one end. See `flit.rs`.
    Flits = 1,
}

/// Why a segment cannot be made or used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("the {0} of a device must be {1}, not {2}")]
    Shape(&'static str, &'static str, u32),
    #[error("cannot {0} the shared segment of {1} bytes: {2}")]
    Io(&'static str, usize, io::Error),
    #[error("the file descriptor is not a Ringhold segment of this build: start device hosts through the node")]
    Foreign,
    #[error(
        "the node and the device host were built with different actor types (layouts {0:016x} and {1:016x}): use one binary"
    )]
    Registry(u64, u64),
}

impl Shape {
    /// Returns the largest payload that a message may have here.
    pub fn payload_bytes_max(&self) -> usize {
        if self.is_ring_kernel() { payload_bytes_max(self.slot_bytes as usize) } else { self.long_bytes_max as usize }
    }

    /// Returns the largest payload that the device accepts, if necessary by a hand-over.
    pub fn accepted_bytes_max(&self) -> usize {
        if self.hands_over != 0 { self.long_bytes_max as usize } else { self.payload_bytes_max() }
    }

    /// Returns the largest payload that the device makes up itself: a piece of an inspected state, or the text of an error.
    pub fn piece_bytes_max(&self) -> usize {
        self.payload_bytes_max().min(PLAIN_BYTES_MAX)
    }

    /// Checks that all dimensions are within their limits.
    pub fn check(&self) -> Result<(), Error> {
        let ring = |name, slots: u32| {
            if slots.is_power_of_two() && (2..=RING_SLOTS_MAX as u32).contains(&slots) {
                Ok(())
            } else {
                Err(Error::Shape(name, "a power of two from 2 to 1,048,576", slots))
            }
        };
        ring("ingress slots", self.ingress_slots)?;
        ring("egress slots", self.egress_slots)?;
        ring("inbox slots", self.inbox_slots)?;
        for bytes in [self.slot_bytes, self.long_slot_bytes] {
            if !bytes.is_power_of_two() || !(64..=4096).contains(&bytes) {
                return Err(Error::Shape("slot bytes", "a power of two from 64 to 4096", bytes));
            }
        }
        if self.long_bytes_max as usize > PAYLOAD_BYTES_MAX {
            return Err(Error::Shape("largest payload", "at most 1,001,024", self.long_bytes_max));
        }
        if !(1..=WORKERS_MAX as u32).contains(&self.workers) {
            return Err(Error::Shape("workers", "1 to 1024", self.workers));
        }
        if self.ring_pairs > self.workers {
            return Err(Error::Shape("lanes", "at most the workers", self.ring_pairs));
        }
        if self.framing > Framing::Flits as u32 {
            return Err(Error::Shape("framing", "0 or 1", self.framing));
        }
        if self.types as usize > TYPES_MAX {
            return Err(Error::Shape("actor types", "at most 1024", self.types));
        }
        if self.batch == 0 {
            return Err(Error::Shape("batch", "at least 1", 0));
        }
        if self.high_water_percent > 100 || self.low_water_percent >= self.high_water_percent {
            return Err(Error::Shape("low water percent", "below the high water percent", self.low_water_percent));
        }
        if !self.staging_bytes.is_power_of_two() || (self.staging_bytes as usize) < PAGE {
            return Err(Error::Shape("staging bytes", "a power of two of at least 4096", self.staging_bytes));
        }
        Ok(())
    }

    /// Returns whether the device is a ring kernel. Its states are never packed.
    pub fn is_ring_kernel(&self) -> bool {
        self.framing == Framing::Flits as u32
    }

    /// Returns the number of ring pairs.
    pub fn ring_pairs(&self) -> usize {
        if self.ring_pairs == 0 { self.workers as usize } else { self.ring_pairs as usize }
    }

    fn ring_bytes(&self, slots: u32) -> usize {
        (slots as usize * self.slot_bytes as usize).next_multiple_of(PAGE)
    }

    fn types_offset(&self) -> usize {
        WORKER_BLOCKS + self.workers as usize * size_of::<WorkerBlock>()
    }

    /// Returns the size of a worker's type counters, in whole cache lines, so that no two workers write to the same line.
    fn types_bytes(&self) -> usize {
        (self.types as usize * size_of::<TypeCounts>()).next_multiple_of(128)
    }

    fn tenant_counts_offset(&self, tenant: usize) -> usize {
        let first = self.types_offset() + self.workers as usize * self.types_bytes();
        first + tenant * self.types as usize * size_of::<TypeCounts>()
    }

    fn traces_offset(&self) -> usize {
        self.tenant_counts_offset(TENANTS_MAX).next_multiple_of(PAGE)
    }

    fn rings_offset(&self) -> usize {
        (self.traces_offset() + size_of::<Traces>()).next_multiple_of(PAGE)
    }

    fn ingress_offset(&self, ring_pair: usize) -> usize {
        self.rings_offset() + ring_pair * self.ring_bytes(self.ingress_slots)
    }

    fn egress_offset(&self, ring_pair: usize) -> usize {
        self.ingress_offset(self.ring_pairs()) + ring_pair * self.ring_bytes(self.egress_slots)
    }

    /// Returns the offsets that a ring kernel needs.
    pub(crate) fn offsets(&self) -> Offsets {
        Offsets {
            node: NODE_LINE,
            device: DEVICE_LINE,
            clock: CLOCK_LINE,
            kernel: KERNEL_LINE,
            owners: SHARD_TABLE,
            workers: WORKER_BLOCKS,
            types: self.types_offset(),
            types_bytes: self.types_bytes(),
            blocks: self.block_bytes_offset(0),
            blocks_bytes: self.block_bytes_offset(1) - self.block_bytes_offset(0),
            traces: self.traces_offset(),
            ingress: self.ingress_offset(0),
            ingress_bytes: self.ring_bytes(self.ingress_slots),
            egress: self.egress_offset(0),
            egress_bytes: self.ring_bytes(self.egress_slots),
            suspects: SUSPECTS,
            tenants: TENANTS,
            tenant_counts: self.tenant_counts_offset(0),
            staging: self.staging_offset(),
            staging_rings: self.staging_rings_offset(),
        }
    }

    fn staging_offset(&self) -> usize {
        self.egress_offset(self.ring_pairs())
    }

    fn staging_rings_offset(&self) -> usize {
        (self.staging_offset() + self.ring_pairs() * size_of::<StagingWords>()).next_multiple_of(PAGE)
    }

    fn block_bytes_offset(&self, worker: usize) -> usize {
        let first = self.staging_rings_offset() + 2 * self.ring_pairs() * self.staging_bytes as usize;
        first + worker * (self.types as usize * size_of::<AtomicU64>()).next_multiple_of(128)
    }

    /// Ring pair `n` has the rings `2n` and `2n + 1`.
    fn long_offset(&self, ring: usize) -> usize {
        let rings = if self.is_ring_kernel() { 0 } else { ring };
        let [ingress, egress] =
            [self.ingress_slots, self.egress_slots].map(|slots| long::ring_bytes(slots, self.long_slot_bytes));
        self.block_bytes_offset(self.workers as usize).next_multiple_of(PAGE)
            + rings.div_ceil(2) * ingress
            + rings / 2 * egress
    }

    /// Returns the size of the whole segment.
    pub fn bytes(&self) -> usize {
        self.long_offset(2 * self.ring_pairs())
    }
}

/// Offsets in a segment, and the strides from one worker or ring pair to the next.
pub(crate) struct Offsets {
    pub node: usize,
    pub device: usize,
    pub clock: usize,
    pub kernel: usize,
    pub owners: usize,
    pub workers: usize,
    pub types: usize,
    pub types_bytes: usize,
    pub blocks: usize,
    pub blocks_bytes: usize,
    pub traces: usize,
    pub ingress: usize,
    pub ingress_bytes: usize,
    pub egress: usize,
    pub egress_bytes: usize,
    pub suspects: usize,
    pub tenants: usize,
    pub tenant_counts: usize,
    pub staging: usize,
    pub staging_rings: usize,
}

/// The data that the node writes before the host starts.
#[repr(C)]
struct Head {
    magic: u64,
    version: u32,
    shape: Shape,
    /// [`Registry::layout_hash`](ringhold_actor::registry::Registry::layout_hash) of the node.
    registry_hash: u64,
}
const _: () = assert!(size_of::<Head>() == 88 && size_of::<Head>() <= NODE_LINE);

/// A mapped segment. It is cheap to share, and is unmapped when its last user drops it.
pub struct Segment {
    base: NonNull<u8>,
    shape: Shape,
    fd: OwnedFd,
}

// SAFETY: all memory that is written while both sides run is atomic, or a slot that the ring protocol gives to one side.
unsafe impl Send for Segment {}
// SAFETY: as above.
unsafe impl Sync for Segment {}

impl Segment {
    /// Creates a segment that is all zeros except for its head, its shard table, and tenants without limits.
    pub fn create(shape: Shape, registry_hash: u64, owners: &Owners) -> Result<Arc<Segment>, Error> {
        shape.check()?;
        let bytes = shape.bytes();
        let fail = |what| move |e: rustix::io::Errno| Error::Io(what, bytes, e.into());
        let fd = rustix::fs::memfd_create("ringhold-device", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)
            .map_err(fail("create"))?;
        rustix::fs::ftruncate(&fd, bytes as u64).map_err(fail("size"))?;
        // A host that shrank the file would kill the node with SIGBUS. The seals prevent that.
        rustix::fs::fcntl_add_seals(&fd, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)
            .map_err(fail("seal"))?;
        let segment = Segment { base: map(&fd, bytes)?, shape, fd };
        // SAFETY: the segment is not shared yet, and the head lies in its first page.
        unsafe {
            let head = Head { magic: MAGIC, version: VERSION, shape, registry_hash };
            segment.base.cast::<Head>().write(head);
        }
        segment.set_owners(owners);
        for of in &segment.tenants().of {
            of.actors_max.store(u64::MAX, Ordering::Relaxed);
            of.bytes_max.store(u64::MAX, Ordering::Relaxed);
        }
        segment.refuse_hand_over(shape.hands_over == 0);
        segment.node().spare_bytes.store(u64::MAX, Ordering::Relaxed);
        segment.node().clock_offset_ns.store(MonotonicClock::of_this_process().offset_ns, Ordering::Relaxed);
        Ok(Arc::new(segment))
    }

    /// Maps the segment behind a descriptor that a node handed over.
    pub fn open(fd: OwnedFd, registry_hash: u64) -> Result<Arc<Segment>, Error> {
        let bytes = rustix::fs::fstat(&fd).map_err(|_| Error::Foreign)?.st_size as usize;
        if bytes < WORKER_BLOCKS {
            return Err(Error::Foreign);
        }
        let base = map(&fd, bytes)?;
        // SAFETY: at least the first pages are mapped, and any bytes are a `Head`.
        let head = unsafe { base.cast::<Head>().read() };
        let segment = Segment { base, shape: head.shape, fd };
        if head.magic != MAGIC || head.version != VERSION || head.shape.check().is_err() || head.shape.bytes() != bytes
        {
            // The mapping's true length is `bytes`. Skip the drop, which would trust the invalid shape.
            std::mem::forget(segment);
            return Err(Error::Foreign);
        }
        if head.registry_hash != registry_hash {
            return Err(Error::Registry(head.registry_hash, registry_hash));
        }
        Ok(Arc::new(segment))
    }

    /// Returns the segment's dimensions.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Returns the descriptor, to pass it to a device host.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    /// Returns the clock that hosts of this segment use. It does not jump while the node runs.
    pub fn host_clock(&self) -> MonotonicClock {
        MonotonicClock { offset_ns: self.node().clock_offset_ns.load(Ordering::Relaxed) }
    }

    /// Returns the words that the node writes.
    pub fn node(&self) -> &NodeLine {
        // SAFETY: mapped, aligned, and made of atomics alone.
        unsafe { self.base.add(NODE_LINE).cast().as_ref() }
    }

    /// Returns the words that the device host writes.
    pub fn device(&self) -> &DeviceLine {
        // SAFETY: as for `node`.
        unsafe { self.base.add(DEVICE_LINE).cast().as_ref() }
    }

    /// Returns the words that map the device's clock.
    pub fn clock(&self) -> &ClockLine {
        // SAFETY: as for `node`.
        unsafe { self.base.add(CLOCK_LINE).cast().as_ref() }
    }

    /// Returns a worker's words.
    ///
    /// # Panics
    /// If there is no such worker.
    pub fn worker(&self, worker: usize) -> &WorkerBlock {
        assert!(worker < self.shape.workers as usize);
        // SAFETY: mapped (the shape was checked against the length), aligned, and made of atomics alone.
        unsafe { self.base.add(WORKER_BLOCKS + worker * size_of::<WorkerBlock>()).cast().as_ref() }
    }

    /// Returns a worker's counters for each actor type, in the registry's order.
    ///
    /// # Panics
    /// If there is no such worker.
    pub fn type_counts(&self, worker: usize) -> &[TypeCounts] {
        assert!(worker < self.shape.workers as usize);
        let offset = self.shape.types_offset() + worker * self.shape.types_bytes();
        // SAFETY: mapped (the shape was checked against the length), aligned, and made of atomics alone.
        unsafe { std::slice::from_raw_parts(self.base.add(offset).as_ptr().cast(), self.shape.types as usize) }
    }

    /// Returns the memory that a CPU worker's actors of each type take beside their slots, in the registry's order.
    ///
    /// # Panics
    /// If there is no such worker.
    pub fn block_bytes(&self, worker: usize) -> &[AtomicU64] {
        assert!(worker < self.shape.workers as usize);
        let offset = self.shape.block_bytes_offset(worker);
        // SAFETY: as for `type_counts`.
        unsafe { std::slice::from_raw_parts(self.base.add(offset).as_ptr().cast(), self.shape.types as usize) }
    }

    /// Decides whether a value that [outgrows](Outgrown) the ring kernel is an error from now on.
    pub fn refuse_hand_over(&self, refuses: bool) {
        self.node().refuses_hand_over.store(refuses.into(), Ordering::Relaxed);
    }

    /// Returns a tenant's counters for each actor type. The default tenant's counters and `busy_ns` stay zero.
    ///
    /// # Panics
    /// If no tenant can have this number.
    pub fn tenant_counts(&self, Tenant(number): Tenant) -> &[TypeCounts] {
        assert!(usize::from(number) < TENANTS_MAX);
        let offset = self.shape.tenant_counts_offset(number.into());
        // SAFETY: as for `type_counts`.
        unsafe { std::slice::from_raw_parts(self.base.add(offset).as_ptr().cast(), self.shape.types as usize) }
    }

    /// Returns the ring of trace events.
    pub fn traces(&self) -> &Traces {
        // SAFETY: as for `type_counts`.
        unsafe { self.base.add(self.shape.traces_offset()).cast().as_ref() }
    }

    /// Reads the shard table. Workers read it when they start, and at a switch.
    pub fn owners(&self) -> Owners {
        Owners::from_fn(|shard| self.owner(shard).load(Ordering::Relaxed))
    }

    /// Writes the shard table. The caller must then use a release store for the word that makes a host read it.
    pub(crate) fn set_owners(&self, owners: &Owners) {
        owners.iter().enumerate().for_each(|(shard, owner)| self.owner(shard).store(owner, Ordering::Relaxed));
    }

    fn owner(&self, shard: usize) -> &AtomicU16 {
        assert!(shard < SHARDS);
        // SAFETY: the table is mapped, aligned, and made of atomics alone.
        unsafe { self.base.add(SHARD_TABLE).cast::<AtomicU16>().add(shard).as_ref() }
    }

    /// Returns a ring kernel's words.
    pub fn kernel(&self) -> &KernelLine {
        // SAFETY: as for `node`.
        unsafe { self.base.add(KERNEL_LINE).cast().as_ref() }
    }

    /// Returns the usage of the GPU that runs the device.
    pub fn gpu(&self) -> &GpuLine {
        // SAFETY: as for `node`.
        unsafe { self.base.add(GPU_LINE).cast().as_ref() }
    }

    /// Returns the messages that may have crashed a host.
    pub fn suspects(&self) -> &Suspects {
        // SAFETY: as for `node`.
        unsafe { self.base.add(SUSPECTS).cast().as_ref() }
    }

    /// Returns the tenants' limits and usage.
    pub fn tenants(&self) -> &Tenants {
        // SAFETY: as for `node`.
        unsafe { self.base.add(TENANTS).cast().as_ref() }
    }

    /// Makes due timers wait if they are for these types, each given by its tenant and its index in the registry.
    pub fn hold_timers(&self, types: &[(Tenant, usize)]) {
        let mut words = vec![0; self.tenants().held_timers.len()];
        for bit in types.iter().map(|(tenant, index)| self.timer_bit(*tenant, *index)) {
            words[bit / 32] |= 1 << (bit % 32);
        }
        let (node, shared) = (self.node(), &self.tenants().held_timers);
        if shared.iter().zip(&words).all(|(shared, word)| shared.load(Ordering::Relaxed) == *word) {
            return;
        }
        let odd = node.timer_holds_made.fetch_add(2, Ordering::Relaxed) | 1;
        node.timer_holds.store(odd, Ordering::Relaxed);
        // Release, all: a worker that sees a new word also sees that its version is outdated.
        for (shared, word) in shared.iter().zip(words) {
            shared.store(word, Ordering::Release);
        }
        node.timer_holds.store(if types.is_empty() { 0 } else { odd.wrapping_add(1).max(2) }, Ordering::Release);
    }

    /// Returns whether due timers for a type [must wait](Segment::hold_timers). Check [`NodeLine::timer_holds`] afterwards.
    pub fn holds_timers(&self, tenant: Tenant, type_index: usize) -> bool {
        let bit = self.timer_bit(tenant, type_index);
        self.tenants().held_timers[bit / 32].load(Ordering::Acquire) >> (bit % 32) & 1 != 0
    }

    fn timer_bit(&self, Tenant(number): Tenant, type_index: usize) -> usize {
        usize::from(number) * self.shape.types as usize + type_index
    }

    /// Sets how many actors a tenant may have from now on, and how much memory they may use.
    pub fn limit_tenant(&self, Tenant(number): Tenant, actors_max: u64, bytes_max: u64) {
        let of = &self.tenants().of[usize::from(number)];
        of.actors_max.store(actors_max, Ordering::Relaxed);
        of.bytes_max.store(bytes_max, Ordering::Relaxed);
        self.tenants().any.0.fetch_max(number.into(), Ordering::Relaxed);
    }

    /// Copies the limits of the segment that this one replaces. The node renews them only periodically, and a backlog runs at once.
    pub fn inherit_limits(&self, from: &Segment) {
        let highest = from.tenants().any.0.load(Ordering::Relaxed) as u8;
        for number in 1..=highest {
            let [actors_max, bytes_max] = from.tenants().of[usize::from(number)].may_have();
            self.limit_tenant(Tenant(number), actors_max, bytes_max);
        }
        self.node().spare_bytes.store(from.node().spare_bytes.load(Ordering::Relaxed), Ordering::Relaxed);
        self.node().pause.store(from.node().pause.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Returns the types whose actors all tenants share.
    pub fn shared_types(&self) -> Vec<TypeId> {
        let types = self.tenants().shared_types.iter().map(|of| TypeId(of.load(Ordering::Relaxed)));
        types.take_while(|of| *of != TypeId::default()).collect()
    }

    /// Sets the types whose actors all tenants share. Call it before any host starts.
    ///
    /// # Panics
    /// If there are more types than a registry can have.
    pub fn share_types(&self, types: &[TypeId]) {
        assert!(types.len() <= TYPES_MAX);
        types.iter().zip(&self.tenants().shared_types).for_each(|(of, word)| word.store(of.0, Ordering::Relaxed));
    }

    /// Returns the start of the mapping, which is [`Shape::bytes`] long and aligned to a page.
    pub fn base(&self) -> NonNull<u8> {
        self.base
    }

    /// Returns a ring pair's ring from node to device.
    pub fn ingress(self: &Arc<Segment>, ring_pair: usize) -> SegmentRing {
        let consumed = NonNull::from(&self.worker(ring_pair).ingress.0.consumed);
        self.ring(self.shape.ingress_offset(ring_pair), self.shape.ingress_slots, consumed, 2 * ring_pair)
    }

    /// Returns a ring pair's ring from device to node.
    pub fn egress(self: &Arc<Segment>, ring_pair: usize) -> SegmentRing {
        let consumed = NonNull::from(&self.worker(ring_pair).egress_consumed.0);
        self.ring(self.shape.egress_offset(ring_pair), self.shape.egress_slots, consumed, 2 * ring_pair + 1)
    }

    fn ring(
        self: &Arc<Segment>,
        offset: usize,
        slots: u32,
        consumed: NonNull<AtomicU64>,
        number: usize,
    ) -> SegmentRing {
        // SAFETY: the shape was checked against the mapping's length, so the ring's slots and bytes lie inside it.
        let (base, long) = unsafe { (self.base.add(offset), self.base.add(self.shape.long_offset(number))) };
        let long_bytes = long::ring_bytes(slots, self.shape.long_slot_bytes);
        let slots = Slots { base, capacity: slots as u64, slot_bytes: self.shape.slot_bytes as usize };
        let flits = self.shape.is_ring_kernel();
        SegmentRing { slots, consumed, flits, long, long_bytes, occupied: None, _segment: self.clone() }
    }

    /// Returns the counters of a ring pair's staging rings.
    ///
    /// # Panics
    /// If there is no such ring pair.
    pub fn staging(&self, ring_pair: usize) -> &StagingWords {
        assert!(ring_pair < self.shape.ring_pairs());
        let offset = self.shape.staging_offset() + ring_pair * size_of::<StagingWords>();
        // SAFETY: mapped (the shape was checked against the length), aligned, and made of atomics alone.
        unsafe { self.base.add(offset).cast().as_ref() }
    }

    /// Returns the start of a ring pair's staging ring from device to node.
    pub(crate) fn staging_up(&self, ring_pair: usize) -> NonNull<u8> {
        assert!(ring_pair < self.shape.ring_pairs());
        // SAFETY: mapped: the shape was checked against the length.
        unsafe { self.base.add(self.shape.staging_rings_offset() + 2 * ring_pair * self.shape.staging_bytes as usize) }
    }

    /// Returns the start of a ring pair's staging ring from node to device.
    pub(crate) fn staging_down(&self, ring_pair: usize) -> NonNull<u8> {
        // SAFETY: as for `staging_up`, which this ring follows.
        unsafe { self.staging_up(ring_pair).add(self.shape.staging_bytes as usize) }
    }

    /// Empties the staging rings. No host may be serving the segment.
    pub(crate) fn reset_staging(&self) {
        for ring_pair in 0..self.shape.ring_pairs() {
            // SAFETY: integers, all of which may be stored to as atomics.
            unsafe { clear(self.staging(ring_pair)) };
        }
    }

    /// Returns how many messages of broadcasts a ring kernel has finished, or `None` for a CPU device. A ring kernel frees a message's
    /// ingress slot before it runs the message.
    pub fn swept_shards(&self) -> Option<u64> {
        let moved = (0..self.shape().workers as usize)
            .map(|worker| self.worker(worker).telemetry.moved.load(Ordering::Relaxed));
        self.shape().is_ring_kernel().then(|| moved.sum())
    }

    /// Resets the counters of all workers and the clock line, for a new host.
    pub fn reset_telemetry(&self) {
        let kernel = self.kernel();
        kernel.up.store(0, Ordering::Relaxed);
        kernel.failed.store(0, Ordering::Relaxed);
        kernel.passes.store(0, Ordering::Relaxed);
        kernel.leaving.store(0, Ordering::Relaxed);
        kernel.launch_ns.store(0, Ordering::Relaxed);
        kernel.launches.store(0, Ordering::Relaxed);
        kernel.suspended.store(0, Ordering::Relaxed);
        kernel.outgrown_limit.store(0, Ordering::Relaxed);
        kernel.outgrown_restore.store(0, Ordering::Relaxed);
        self.device().throttled.store(0, Ordering::Relaxed);
        self.device().compiling.store(0, Ordering::Relaxed);
        for of in &self.tenants().of {
            of.actors.store(0, Ordering::Relaxed);
            of.bytes.store(0, Ordering::Relaxed);
        }
        for counts in Tenant::all().flat_map(|tenant| self.tenant_counts(tenant)) {
            // SAFETY: integers, all of which may be stored to as atomics.
            unsafe { clear(counts) };
        }
        for worker in 0..self.shape.workers as usize {
            self.worker(worker).ingress.0.sweeping.store(0, Ordering::Relaxed);
            // SAFETY: integers, all of which may be stored to as atomics.
            unsafe {
                clear(&self.worker(worker).telemetry);
                clear(&self.worker(worker).timings);
                self.type_counts(worker).iter().for_each(|counts| clear(counts));
            }
            for bytes in self.block_bytes(worker) {
                bytes.store(0, Ordering::Relaxed);
            }
            self.worker(worker).parked.0.store(0, Ordering::Relaxed);
        }
        // The next host knows nothing of its device's clock yet.
        // SAFETY: as above.
        unsafe {
            clear(self.clock());
            clear(self.traces());
        }
        self.gpu().forget();
    }
}

/// Sets all words of the block to zero.
///
/// # Safety
/// The block consists only of integers and is aligned to 8 bytes. No other user relies on two of them being consistent.
unsafe fn clear<T>(block: &T) {
    let words = std::ptr::from_ref(block).cast::<AtomicU64>();
    for word in 0..size_of::<T>() / 8 {
        // SAFETY: guaranteed by the caller.
        unsafe { (*words.add(word)).store(0, Ordering::Relaxed) };
    }
}

fn map(fd: &OwnedFd, bytes: usize) -> Result<NonNull<u8>, Error> {
    let prot = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a fresh mapping at an address of the kernel's choice.
    let base = unsafe { rustix::mm::mmap(std::ptr::null_mut(), bytes, prot, MapFlags::SHARED, fd, 0) };
    let base = base.map_err(|e| Error::Io("map", bytes, e.into()))?;
    Ok(NonNull::new(base.cast()).expect("a mapping is never at address zero"))
}

impl Drop for Segment {
    fn drop(&mut self) {
        // SAFETY: mapped by us with this length; rings hold the segment, so nothing refers to it any more.
        let _ = unsafe { rustix::mm::munmap(self.base.as_ptr().cast(), self.shape.bytes()) };
    }
}
