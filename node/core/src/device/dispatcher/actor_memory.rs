//! Keeps client messages within a ring kernel's memory for actors.
//!
//! The dispatcher does not know which actors exist, so it charges each message as if that created one. The messages in the device may
//! together take half of the free memory. The other half covers partly filled pages, uneven workers and late counters.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::TypeId;
use ringhold_actor::message::PLAIN_BYTES_MAX;
use ringhold_actor::registry::Registry;
use ringhold_kernels::link::{Link, Reading};
use ringhold_kernels::ring_kernel::{self, Plan};

use super::Journal;

/// From this use on, asks create no actors.
const SHORT_PERCENT: u64 = 90;
/// From this use on, tells wait. The rest is reserved for actors that other actors create.
const FULL_PERCENT: u64 = 95;
/// The free slots of a page serve only its type, so tells also wait while each worker has fewer free pages than this. One compaction
/// returns more. The reserve is at most a hundredth of the memory.
const RESERVED_PAGES: u64 = 2;

/// The use of one device's memory for actors. A CPU device has no limit here, because it shares its node's memory.
pub struct ActorMemory {
    registry: Arc<Registry>,
    is_limited: bool,
    /// `None` until a ring kernel has reported its memory.
    plan: Option<Plan>,
    /// The percentages that hold actors, and that are allocated to a type.
    used_percent: u64,
    allocated_percent: u64,
    lacks_pages: bool,
    /// The bytes that may be charged before the device's counters are read again.
    credit_bytes: u64,
    /// How many of the charged messages the device's counters may not include yet, and the largest charge among them.
    unfinished: u64,
    largest_bytes: u64,
    /// Whether the unfinished messages are those of a previous host, which may be of any type.
    is_replaying: bool,
    /// The device's count of finished messages at the last reading.
    finished: u64,
    /// An actor's share of the memory, if its worker's index fills before the pages do.
    indexed_bytes: u64,
    /// The most recently charged type, and its charge.
    last: Option<(TypeId, u64)>,
}

impl ActorMemory {
    pub(super) fn new(link: &Link, registry: Arc<Registry>) -> ActorMemory {
        ActorMemory {
            registry,
            is_limited: link.segment().shape().is_ring_kernel(),
            plan: None,
            used_percent: 0,
            allocated_percent: 0,
            lacks_pages: false,
            credit_bytes: 0,
            unfinished: 0,
            largest_bytes: 0,
            is_replaying: false,
            finished: 0,
            indexed_bytes: 0,
            last: None,
        }
    }

    /// Returns the percentage that is allocated to actors, if the device has dedicated memory.
    pub fn allocated_percent(&self) -> Option<u64> {
        self.plan.map(|_| self.allocated_percent)
    }

    /// Whether asks may not create actors.
    pub(super) fn is_short(&self) -> bool {
        self.used_percent >= SHORT_PERCENT || self.is_full()
    }

    /// Whether tells wait until actors are removed.
    pub fn is_full(&self) -> bool {
        self.used_percent >= FULL_PERCENT || self.lacks_pages
    }

    /// Prepares for a new host, which counts from zero and creates the actors of the replayed messages again.
    pub(super) fn begin_term(&mut self, journal: &Journal) {
        self.credit_bytes = 0;
        self.unfinished = journal.unsent();
        self.is_replaying = self.unfinished > 0;
        self.finished = 0;
    }

    /// Charges a message to an actor of this type.
    #[inline]
    pub(super) fn charge(&mut self, to: TypeId) {
        if !self.is_limited {
            return;
        }
        let bytes = match self.last {
            Some((last, bytes)) if last == to => bytes,
            _ => self.last.insert((to, self.actor_bytes(to))).1,
        };
        self.credit_bytes = self.credit_bytes.saturating_sub(bytes);
        self.unfinished += 1;
        self.largest_bytes = self.largest_bytes.max(bytes);
    }

    /// Whether a tell may enter now. Reads the device's counters if the credit is used up.
    #[inline]
    pub(super) fn has_credit(&mut self, link: &Link, journal: &Journal) -> bool {
        if self.is_limited && self.credit_bytes == 0 {
            self.read(link, journal);
        }
        !self.is_limited || self.credit_bytes > 0
    }

    /// Reads the device's counters. Call it regularly, because actors also create and stop actors.
    pub(super) fn poll(&mut self, link: &mut Link, journal: &Journal) {
        if !self.is_limited {
            return;
        }
        // This also forgets the messages that the device does not count as finished.
        if journal.unsent() == 0 && link.is_quiet() {
            self.unfinished = 0;
            self.largest_bytes = 0;
        }
        self.read(link, journal);
    }

    #[cold]
    fn read(&mut self, link: &Link, journal: &Journal) {
        let readings = link.read();
        let shape = link.segment().shape();
        let max_bytes = link.segment().kernel().table_bytes_max.load(Relaxed);
        // A host that is starting has not counted its actors yet.
        if !link.is_running() || max_bytes == 0 || readings.iter().any(|reading| reading.table_bytes == 0) {
            return;
        }
        let plan = match self.plan {
            Some(plan) if plan.table_bytes(shape.workers) == max_bytes => plan,
            _ => {
                self.last = None;
                *self.plan.insert(Plan::with_table_bytes(max_bytes, &self.registry, shape))
            }
        };
        let sum = |field: fn(&Reading) -> u64| readings.iter().map(field).sum::<u64>();
        let fullest = readings.iter().map(|reading| reading.actors).max().unwrap_or(0);
        let index_bytes = fullest * max_bytes / plan.actors_per_worker();
        let table_bytes = sum(|reading| reading.table_bytes);
        let allocated_bytes = table_bytes.max(index_bytes);
        let used_bytes = table_bytes.saturating_sub(sum(|reading| reading.free_bytes)).max(index_bytes);
        self.used_percent = used_bytes * 100 / max_bytes;
        self.allocated_percent = allocated_bytes * 100 / max_bytes;
        let reserved_bytes = (RESERVED_PAGES * u64::from(shape.workers) * plan.page_bytes).min(max_bytes / 100);
        self.lacks_pages = table_bytes + reserved_bytes >= max_bytes;
        self.indexed_bytes = max_bytes.div_ceil(plan.actors_per_worker() * u64::from(shape.workers));

        // The count includes messages between actors, so it is exact only without those.
        let finished = sum(|reading| reading.finished + reading.moved);
        self.unfinished = self.unfinished.saturating_sub(finished.saturating_sub(self.finished));
        self.finished = finished;
        self.unfinished = self.unfinished.max(sum(|reading| reading.ingress_waiting) + journal.unsent());
        if self.is_replaying {
            self.is_replaying = false;
            self.largest_bytes = self.registry.types().iter().map(|of| self.actor_bytes(of.type_id)).max().unwrap_or(0);
        }
        let waiting_bytes = self.unfinished * self.largest_bytes;
        let free_bytes = if self.is_full() { 0 } else { max_bytes.saturating_sub(allocated_bytes) };
        self.credit_bytes = (free_bytes / 2).saturating_sub(waiting_bytes);
    }

    /// Returns the memory that one more actor of a type takes.
    #[cold]
    fn actor_bytes(&self, of: TypeId) -> u64 {
        let (Some(plan), Some(of)) = (&self.plan, self.registry.get(of)) else { return 0 };
        let slot_bytes = plan.page_bytes.div_ceil(plan.page_bytes / ring_kernel::slot_bytes(of));
        // A state that grows may keep the whole message.
        let stored_bytes = of.packing.initial().map_or(0, <[u8]>::len) + PLAIN_BYTES_MAX;
        (slot_bytes + ring_kernel::chunk_bytes(of, stored_bytes)).max(self.indexed_bytes)
    }
}
