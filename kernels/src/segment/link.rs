//! The node's end of a device. It pushes messages in, collects the device's output, and reads the device's words.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};
use std::sync::atomic::fence;

use ringhold_actor::histogram::Counts;
use ringhold_actor::id::Key;
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::outbox::{Owners, PARKED};
use ringhold_actor::queue::parts;
use ringhold_actor::tenant::Tenant;

use crate::checkpoint::Record;
use crate::segment::bell::{Bell, park, wake};
use crate::segment::ring::{Consumer, Producer};
use crate::segment::staging::{self, Reader, Writer};
use crate::segment::telemetry::{Pulse, Telemetry, TypeCounts};
use crate::segment::{Framing, Limit, Outgrown, STOP_AT_ONCE, Segment, SegmentRing};

/// The node's access to one device's segment. One thread uses it at a time.
pub struct Link {
    segment: Arc<Segment>,
    owners: Owners,
    workers: Arc<Vec<Arc<dyn Bell>>>,
    ingress: Vec<Producer<SegmentRing>>,
    egress: Vec<Consumer<SegmentRing>>,
    /// Ring pairs that were pushed to since the last [`Link::ring`].
    pushed: Vec<bool>,
    /// Each ring pair's staging rings, which carry checkpoints: one down to the device and one up from it.
    staging: Vec<(Writer, Reader)>,
    /// How far each upward ring had been written when [`Link::park`] last checked.
    staged: Vec<u64>,
    /// Used when a ring kernel copies the workers' counters to the segment: the pass in which they last showed nothing in flight,
    /// and their values.
    quiet: Option<(u64, Vec<Reading>)>,
    payload_bytes_max: usize,
    /// The first message that waits for a hand-over.
    outgrown: Option<Outgrown>,
}

/// Maps actors to the ring pairs of a device.
pub struct Router {
    owners: Owners,
    ring_pairs: usize,
}

#[inline]
fn ring_pair_of(owners: &Owners, ring_pairs: usize, key: Key) -> Option<usize> {
    let worker = owners.of(key);
    (worker < PARKED).then(|| worker as usize % ring_pairs)
}

impl Router {
    /// Returns the ring pair on which to send a checkpoint record down. Returns `None` for records that are not sent down, and
    /// for those of other devices' actors.
    pub fn ring_pair_of_record(&self, record: &Record<'_>) -> Option<usize> {
        let ring_pair = |key| ring_pair_of(&self.owners, self.ring_pairs, key);
        match record {
            _ if record.is_dispatcher_state() => None,
            Record::Actor { id, .. } => ring_pair(id.key),
            Record::Queued { header, .. } if header.is_for_dispatcher() => None,
            Record::Queued { header, .. } => ring_pair(header.to().key),
            // A timer is kept by its sender's worker, so it follows its sender.
            Record::Timer { header, .. } => ring_pair(header.from().key),
            Record::Out { header, .. } if header.is(Kind::Tell) => ring_pair(header.from().key),
            Record::Out { header, .. } if header.is_letter_of_receiver() => ring_pair(header.to().key),
            // This device still has to deliver the answer, even if its actor has moved.
            Record::Out { header, .. } => Some(ring_pair(header.from().key).unwrap_or(0)),
            Record::Removed { .. } | Record::Cut(_) | Record::Node { .. } => None,
        }
    }
}

/// Why a message was not pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The worker's ingress ring is full.
    Full,
    /// The rings cannot carry a payload of this size.
    TooLarge,
    /// The actor's shard is not on this device.
    NotHere,
}

/// A snapshot of a ring pair's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RingPairQueue {
    /// Messages that were pushed but not begun, including those in a ring kernel's inboxes.
    pub waiting: u64,
    /// The capacity for waiting messages.
    pub room: u64,
    /// Messages pushed into the ring since its beginning.
    pub pushed: u64,
    /// Messages that the device has taken from the ring since its beginning.
    pub taken: u64,
    /// How many messages the ring pair's workers may run at the same time.
    pub at_once: u64,
    /// A worker of the ring pair accepts nothing new, because its own queue is past the high-water mark.
    pub is_throttled: bool,
}

/// The counters of an actor type; see [`TypeCounts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TypeFigures {
    /// Actors that exist now.
    pub actors: u64,
    /// Messages handled.
    pub handled: u64,
    /// Messages that ended in a fault.
    pub faults: u64,
    /// The estimated time spent in handlers.
    pub busy_ns: u64,
}

impl TypeFigures {
    fn read(counts: &TypeCounts) -> TypeFigures {
        TypeFigures {
            actors: counts.actors.load(Relaxed),
            handled: counts.handled.load(Relaxed),
            faults: counts.faults.load(Relaxed),
            busy_ns: counts.busy_ns.load(Relaxed),
        }
    }

    /// Adds another worker's counters.
    pub fn add(&mut self, other: &TypeFigures) {
        self.actors += other.actors;
        self.handled += other.handled;
        self.faults += other.faults;
        self.busy_ns += other.busy_ns;
    }
}

/// A snapshot of [`Timings`](crate::segment::telemetry::Timings).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimingCounts {
    /// How long messages waited.
    pub waits: Counts,
    /// How long handlers ran.
    pub handlers: Counts,
}

impl TimingCounts {
    /// Adds another snapshot's counts.
    pub fn add(&mut self, other: &TimingCounts) {
        self.waits.add(&other.waits);
        self.handlers.add(&other.handlers);
    }
}

/// An approximately consistent snapshot of one worker; see [`Telemetry`] for the meanings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`Telemetry` documents the fields")]
pub struct Reading {
    pub pulse: Pulse,
    pub hand_type: u32,
    pub hand_key: u64,
    pub finished: u64,
    pub beat_us: u64,
    pub accepted: u64,
    pub sent: u64,
    pub faults: u64,
    pub dead: u64,
    pub replies: u64,
    pub replies_unasked: u64,
    pub actors: u64,
    pub created: u64,
    pub stopped: u64,
    pub queued: u64,
    pub spilled: u64,
    pub spilled_now: u64,
    pub timers: u64,
    pub table_bytes: u64,
    pub free_bytes: u64,
    pub throttled: bool,
    pub finished_published: u64,
    pub away_waiting: u64,
    pub hand_hlc: u64,
    pub hand_hash: u64,
    pub moved: u64,
    pub busy_ns: u64,
    pub throttles: u64,
    pub clock_us: u64,
    pub from_future: u64,
    /// Messages in the worker's ingress ring.
    pub ingress_waiting: u64,
}

impl Link {
    /// Attaches to the node's end. `workers` are the bells of the device's workers.
    pub fn new(segment: Arc<Segment>, workers: Arc<Vec<Arc<dyn Bell>>>) -> Link {
        let count = segment.shape().workers as usize;
        assert_eq!(count, workers.len(), "each worker has one bell");
        let ring_pairs = segment.shape().ring_pairs();
        Link {
            owners: segment.owners(),
            ingress: (0..ring_pairs).map(|ring_pair| Producer::attach(segment.ingress(ring_pair))).collect(),
            egress: (0..ring_pairs).map(|ring_pair| Consumer::attach(segment.egress(ring_pair))).collect(),
            pushed: vec![false; count],
            staging: (0..ring_pairs).map(|ring_pair| staging::node(&segment, ring_pair)).collect(),
            staged: vec![0; ring_pairs],
            quiet: None,
            payload_bytes_max: segment.shape().payload_bytes_max(),
            outgrown: None,
            workers,
            segment,
        }
    }

    /// Returns the device's segment.
    pub fn segment(&self) -> &Arc<Segment> {
        &self.segment
    }

    /// Returns whether the rings can carry the payload.
    #[inline]
    pub fn carries(&self, payload: &[u8]) -> bool {
        payload.len() <= self.payload_bytes_max
    }

    /// Returns whether the device can take the payload, now or after a hand-over. Pushing it requests that hand-over, and finds the
    /// ring full.
    #[inline]
    pub fn holds(&self, payload: &[u8]) -> bool {
        self.carries(payload) || payload.len() <= self.segment.shape().accepted_bytes_max()
    }

    /// Requests the hand-over for a new message that the rings cannot carry. Returns false if the device does not hold the message, or
    /// [refuses](Segment::refuse_hand_over) the hand-over.
    pub fn request_hand_over(&mut self, header: &Header, payload: &[u8]) -> bool {
        self.segment.node().refuses_hand_over.load(Relaxed) == 0 && self.refuse_long(header, payload) == Refused::Full
    }

    #[cold]
    fn refuse_long(&mut self, header: &Header, payload: &[u8]) -> Refused {
        if !self.holds(payload) {
            return Refused::TooLarge;
        }
        let limit_bytes = self.payload_bytes_max as u32;
        self.outgrown.get_or_insert(Outgrown {
            actor: header.to(),
            limit: Limit::Slot,
            limit_bytes,
            is_restored: false,
        });
        Refused::Full
    }

    /// Returns why the device must be handed over to a CPU, if it must.
    pub fn outgrown(&self) -> Option<Outgrown> {
        Outgrown::read(self.segment.kernel()).or(self.outgrown)
    }

    /// Puts a message into the ingress ring of its actor's worker. Call [`Link::ring`] after the last of several.
    #[inline]
    pub fn push(&mut self, header: &Header, payload: &[u8]) -> Result<(), Refused> {
        let ring_pair = self.ring_pair_of(header.to().key).ok_or(Refused::NotHere)?;
        self.push_to(ring_pair, header, payload)
    }

    /// Works like [`Link::push`], for a caller that knows the [ring pair](Link::ring_pair_of).
    #[inline(always)]
    pub fn push_to(&mut self, ring_pair: usize, header: &Header, payload: &[u8]) -> Result<(), Refused> {
        if !self.carries(payload) {
            return Err(self.refuse_long(header, payload));
        }
        let ring = &mut self.ingress[ring_pair];
        if !ring.push(header, payload) {
            return Err(Refused::Full);
        }
        self.pushed[ring_pair] = true;
        self.quiet = None;
        Ok(())
    }

    /// Returns the ring pair that leads to an actor, if its shard is on this device.
    #[inline]
    pub fn ring_pair_of(&self, key: Key) -> Option<usize> {
        ring_pair_of(&self.owners, self.ingress.len(), key)
    }

    /// Returns the number of ring pairs.
    pub fn ring_pairs(&self) -> usize {
        self.ingress.len()
    }

    /// Returns which worker owns each shard. The next host starts with this table.
    pub fn owners(&self) -> &Owners {
        &self.owners
    }

    /// Routes messages by another table from now on, and makes the next host start with it. The current host keeps its own table
    /// until it is asked to [switch](Link::ask_switch).
    pub fn set_owners(&mut self, owners: Owners) {
        self.owners = owners;
    }

    /// Returns how many messages of a ring pair's ingress ring the device has consumed since the ring's beginning. The count
    /// stops before a broadcast that a CPU worker is running, even if later messages have passed it.
    pub fn done(&self, ring_pair: usize) -> u64 {
        let consumed = self.ingress[ring_pair].consumed();
        let sweeping = self.segment.worker(ring_pair).ingress.0.sweeping.load(Acquire);
        sweeping.checked_sub(1).map_or(consumed, |before| before.min(consumed))
    }

    /// Returns how many messages were ever pushed into a ring pair's ingress ring.
    #[inline]
    pub fn pushed(&self, ring_pair: usize) -> u64 {
        self.ingress[ring_pair].pushed()
    }

    /// Returns how many messages were ever taken from a ring pair's egress ring.
    pub fn taken(&self, ring_pair: usize) -> u64 {
        self.egress[ring_pair].taken()
    }

    /// Wakes the workers that were pushed to, if they are parked. For a ring kernel it wakes the pump, which has the first bell.
    pub fn ring(&mut self) {
        for (ring_pair, pushed) in self.pushed.iter_mut().enumerate() {
            if std::mem::take(pushed) {
                let worker = if self.segment.shape().is_ring_kernel() { 0 } else { ring_pair };
                wake(&self.segment.worker(worker).parked.0, &*self.workers[worker]);
            }
        }
    }

    /// Asks for the node's bell to be rung once a worker has made room for about this many messages, has emptied its ring, or
    /// parks. After this, try to push once more before waiting.
    pub fn want_room(&self, messages: u32) {
        self.segment.node().wants_room.store(messages.max(1), Relaxed);
        fence(SeqCst);
    }

    /// Returns whether any worker accepts nothing new, because its own queue is past the high-water mark.
    #[inline]
    pub fn is_throttled(&self) -> bool {
        self.segment.device().throttled.load(Relaxed) != 0
    }

    /// Returns a snapshot of a ring pair's queue.
    pub fn queue(&self, ring_pair: usize) -> RingPairQueue {
        let (shape, ring) = (self.segment.shape(), &self.ingress[ring_pair]);
        let (pushed, taken, room) = (ring.pushed(), ring.consumed(), ring.capacity());
        let mut queue = RingPairQueue { waiting: pushed - taken, room, pushed, taken, at_once: 0, is_throttled: false };
        for worker in (ring_pair..self.workers.len()).step_by(self.ingress.len()) {
            let telemetry = &self.segment.worker(worker).telemetry;
            queue.is_throttled |= telemetry.throttled.load(Relaxed) != 0;
            queue.at_once += 1;
            if shape.is_ring_kernel() {
                queue.at_once += u64::from(shape.batch);
                queue.waiting += telemetry.queued.load(Relaxed);
                queue.room += u64::from(shape.inbox_slots);
            }
        }
        queue
    }

    /// Calls `f` on an evenly spread sample of at most `most` of the `last` messages that were pushed into a ring pair.
    pub fn recall(&self, ring_pair: usize, last: u64, most: u64, mut f: impl FnMut(&Header)) {
        let ring = &self.ingress[ring_pair];
        let last = last.min(ring.pushed()).min(ring.capacity());
        for back in (1..=last).step_by(last.div_ceil(most).max(1) as usize) {
            ring.recall(back, &mut f);
        }
    }

    /// Calls `f` on each message in the ingress rings that no worker has begun. The host must be dead.
    pub fn for_each_waiting(&self, mut f: impl FnMut(&Header, &[u8])) {
        for (worker, ring) in self.ingress.iter().enumerate() {
            let begun = self.segment.worker(worker).ingress.0.begun.load(Acquire);
            ring.for_each_from(begun, |at| {
                // SAFETY: we pushed the message, and it stays until a host takes it. No host is running.
                let (header, payload) = unsafe { parts(at) };
                f(header, payload)
            });
        }
    }

    /// Sums the workers' counters for each actor type, in the registry's order.
    pub fn type_counts(&self) -> Vec<TypeFigures> {
        let mut sums = vec![TypeFigures::default(); self.segment.shape().types as usize];
        for worker in 0..self.workers.len() {
            for (sum, counts) in sums.iter_mut().zip(self.segment.type_counts(worker)) {
                sum.add(&TypeFigures::read(counts));
            }
        }
        sums
    }

    /// Returns a tenant's part of [`Link::type_counts`]. See [`Segment::tenant_counts`].
    pub fn tenant_counts(&self, tenant: Tenant) -> Vec<TypeFigures> {
        self.segment.tenant_counts(tenant).iter().map(TypeFigures::read).collect()
    }

    /// Returns how long messages have waited and how long their handlers have run, since the host started.
    pub fn timings(&self) -> TimingCounts {
        let mut sum = TimingCounts::default();
        for worker in 0..self.workers.len() {
            let timings = &self.segment.worker(worker).timings;
            sum.add(&TimingCounts { waits: timings.waits.read(), handlers: timings.handlers.read() });
        }
        sum
    }

    /// Collects the device's output, at most `most` messages per worker, and returns how many there were.
    pub fn drain(&mut self, most: usize, mut f: impl FnMut(&Header, &[u8])) -> usize {
        self.drain_ring_pairs(most, |_, _, header, payload| f(header, payload))
    }

    /// Works like [`Link::drain`], and also passes each message's ring pair and its number there, counted from the ring's
    /// beginning.
    pub fn drain_ring_pairs(&mut self, most: usize, mut f: impl FnMut(usize, u64, &Header, &[u8])) -> usize {
        let mut drained = 0;
        for (ring_pair, ring) in self.egress.iter_mut().enumerate() {
            let mut taken = 0;
            while taken < most
                && let number = ring.taken()
                && ring
                    .next(|at| {
                        // SAFETY: the slot is ours until `publish`.
                        let (header, payload) = unsafe { parts(at) };
                        f(ring_pair, number, header, payload)
                    })
                    .is_some()
            {
                taken += 1;
            }
            if taken > 0 {
                ring.publish();
            }
            drained += taken;
        }
        drained
    }

    /// Announces that the node is about to wait for its bell until a worker has sent this many messages. Returns false if they,
    /// or a part of a cut, have just arrived.
    pub fn park(&mut self, messages: u32) -> bool {
        let segment = self.segment.clone();
        let parked = &segment.node().parked;
        park(parked, messages);
        let staged = self.has_staged();
        let behind = u64::from(messages) - 1;
        if !staged && self.egress.iter().all(|egress| !egress.has(behind)) {
            return true;
        }
        parked.store(0, Relaxed);
        false
    }

    /// Returns whether more of a cut has come up since the last call.
    fn has_staged(&mut self) -> bool {
        let mut more = false;
        for (ring_pair, seen) in self.staged.iter_mut().enumerate() {
            let words = &self.segment.staging(ring_pair).host.0;
            // Include the epoch, which may be stored after the last byte.
            let written = words.written.load(Relaxed) + words.epoch.load(Relaxed);
            more |= written != *seen;
            *seen = written;
        }
        more
    }

    /// Returns whether the host of the newest term is up.
    pub fn is_running(&self) -> bool {
        let term = self.segment.node().term.load(Relaxed) as u32;
        term != 0 && self.segment.device().running_term.load(Acquire) == term
    }

    /// Returns how many hosts there have been, including the current one.
    pub fn term(&self) -> u64 {
        self.segment.node().term.load(Relaxed)
    }

    /// Sets the term, so that the next host gets the one after it. Call it before there is a host.
    pub fn set_term(&mut self, term: u64) {
        self.segment.node().term.store(term, Relaxed);
    }

    /// Returns whether every worker has started, at least far enough to wait for its initial state.
    pub fn is_there(&self) -> bool {
        self.read().iter().all(|worker| worker.pulse != Pulse::Starting)
    }

    /// Returns the compiler's progress, in no particular unit, while the host compiles its kernel.
    pub fn compiling(&self) -> Option<u32> {
        Some(self.segment.device().compiling.load(Relaxed)).filter(|progress| *progress != 0)
    }

    /// Begins the term of a new host. The previous host must be dead, because this clears its counters.
    pub fn begin_term(&mut self) -> u64 {
        self.segment.node().restores.store(0, Relaxed);
        self.begin()
    }

    /// Begins the term of a host that restores the actors of a checkpoint. The caller sends each ring pair its part with
    /// [`Link::send_down`], and ends it with a cut record. Messages in the ingress rings are discarded: the caller has to push
    /// them again, from the position in the checkpoint.
    pub fn begin_restored_term(&mut self, epoch: u64) -> u64 {
        let node = self.segment.node();
        node.restores.store(1, Relaxed);
        node.epoch.store(epoch, Relaxed);
        for (ring_pair, ring) in self.ingress.iter().enumerate() {
            let words = &self.segment.worker(ring_pair).ingress.0;
            words.consumed.store(ring.pushed(), Relaxed);
            words.begun.store(ring.pushed(), Relaxed);
        }
        self.begin()
    }

    fn begin(&mut self) -> u64 {
        self.segment.set_owners(&self.owners);
        self.segment.reset_telemetry();
        self.segment.reset_staging();
        self.quiet = None;
        self.staged.fill(0);
        self.segment.node().stop.store(0, Relaxed);
        // Release: a host that sees its term also sees its initial state.
        self.segment.node().term.fetch_add(1, Release) + 1
    }

    /// Asks for a cut. The previous cut must have been collected completely, and checkpoints must be on in this term. With
    /// `whole`, the cut contains all actors, not only those that changed since the previous cut. It contains all timers.
    pub fn ask_cut(&mut self, epoch: u64, whole: bool) {
        self.request_cut(epoch, whole, u64::MAX);
    }

    /// Asks for a cut of the changed actors that may leave out unchanged timers: see [`Link::timers_replaced_us`].
    pub fn ask_changes(&mut self, epoch: u64) {
        self.request_cut(epoch, false, 0);
    }

    fn request_cut(&mut self, epoch: u64, whole: bool, timers_replaced_us: u64) {
        self.segment.node().timers_replaced_us.store(timers_replaced_us, Relaxed);
        self.segment.node().whole.store(whole.into(), Relaxed);
        self.segment.node().epoch.store(epoch, Release);
        for (worker, bell) in self.workers.iter().enumerate() {
            wake(&self.segment.worker(worker).parked.0, &**bell);
        }
    }

    /// Asks for a cut at which the workers also switch to another shard table. The cut contains all actors of the shards that the
    /// table gives to another device, and afterwards they are gone from this one. The caller then sends each ring pair the
    /// records of the arriving shards with [`Link::send_down`], and ends them with a cut record. A worker keeps running until it
    /// has them.
    ///
    /// A shard never moves between two workers of the device.
    pub fn ask_switch(&mut self, epoch: u64, whole: bool, owners: &Owners) {
        self.segment.set_owners(owners);
        self.segment.node().switch.store(epoch, Relaxed);
        self.ask_cut(epoch, whole);
    }

    /// Appends at most `most` newly received bytes of a ring pair's part of a cut to `into`. Returns true once the part is
    /// complete.
    pub fn collect_cut(&mut self, ring_pair: usize, epoch: u64, into: &mut Vec<u8>, most: usize) -> bool {
        let words = &self.segment.staging(ring_pair).host.0;
        // Acquire: `end` belongs to this epoch, and all bytes before it are visible.
        let whole = words.epoch.load(Acquire) == epoch;
        let reader = &mut self.staging[ring_pair].1;
        reader.read(into, most);
        whole && reader.position() == words.end.load(Relaxed)
    }

    /// Returns the current mapping from actors to ring pairs.
    pub fn router(&self) -> Router {
        Router { owners: self.owners.clone(), ring_pairs: self.ring_pairs() }
    }

    /// Returns the due time up to which the last cut replaces the timers of earlier cuts. Their later timers are still pending,
    /// and are not repeated. The first cut of a term replaces all timers.
    pub fn timers_replaced_us(&self) -> u64 {
        self.segment.staging(0).host.0.timers_replaced_us.load(Relaxed)
    }

    /// Returns how long the device paused for its last cut, in nanoseconds.
    pub fn pause_ns(&self) -> u64 {
        let pause = |ring_pair| self.segment.staging(ring_pair).host.0.pause_ns.load(Relaxed);
        (0..self.ring_pairs()).map(pause).max().unwrap_or(0)
    }

    /// Sends records down to a ring pair's workers, as far as there is room, and returns how many bytes it sent.
    pub fn send_down(&mut self, ring_pair: usize, bytes: &[u8]) -> usize {
        self.staging[ring_pair].0.write(bytes)
    }

    /// Asks the workers to finish their queued messages and exit.
    pub fn stop(&mut self) {
        self.segment.node().stop.store(1, Release);
        self.workers.iter().for_each(|bell| bell.ring());
    }

    /// Asks the workers to end as soon as they can. Their unfinished work is lost, as if the host were killed. A worker that
    /// never returns from a handler keeps the host from ending.
    pub fn stop_at_once(&mut self) {
        self.segment.node().stop.store(STOP_AT_ONCE, Release);
        self.workers.iter().for_each(|bell| bell.ring());
    }

    /// Returns a snapshot of each worker's counters.
    pub fn read(&self) -> Vec<Reading> {
        (0..self.workers.len()).map(|worker| self.read_worker(worker)).collect()
    }

    fn read_worker(&self, worker: usize) -> Reading {
        let t: &Telemetry = &self.segment.worker(worker).telemetry;
        // If a ring pair has several workers, its messages are attributed to the first.
        let ring = self.ingress.get(worker);
        // Load the pulse first: with acquire, an idle pulse makes the counters stored before it visible.
        let pulse = Pulse::from_u32(t.pulse.load(Acquire));
        Reading {
            pulse,
            hand_type: t.hand_type.load(Relaxed),
            hand_key: t.hand_key.load(Relaxed),
            finished: t.finished.load(Relaxed),
            beat_us: t.beat_us.load(Relaxed),
            accepted: t.accepted.load(Relaxed),
            sent: t.sent.load(Relaxed),
            faults: t.faults.load(Relaxed),
            dead: t.dead.load(Relaxed),
            replies: t.replies.load(Relaxed),
            replies_unasked: t.replies_unasked.load(Relaxed),
            actors: t.actors.load(Relaxed),
            created: t.created.load(Relaxed),
            stopped: t.stopped.load(Relaxed),
            queued: t.queued.load(Relaxed),
            spilled: t.spilled.load(Relaxed),
            spilled_now: t.spilled_now.load(Relaxed),
            timers: t.timers.load(Relaxed),
            table_bytes: t.table_bytes.load(Relaxed),
            free_bytes: t.free_bytes.load(Relaxed),
            throttled: t.throttled.load(Relaxed) != 0,
            finished_published: t.finished_published.load(Relaxed),
            away_waiting: t.away_waiting.load(Relaxed),
            hand_hlc: t.hand_hlc.load(Relaxed),
            hand_hash: t.hand_hash.load(Relaxed),
            moved: t.moved.load(Relaxed),
            busy_ns: t.busy_ns.load(Relaxed),
            throttles: t.throttles.load(Relaxed),
            clock_us: t.clock_us.load(Relaxed),
            from_future: t.from_future.load(Relaxed),
            ingress_waiting: ring.map_or(0, |ring| ring.pushed() - ring.consumed()),
        }
    }

    /// Returns whether the device was idle at one moment, with no message in a ring, in a queue or being handled. Timers that are
    /// not due yet do not count. Nothing may be pushed meanwhile, which `&mut` ensures.
    pub fn is_quiet(&mut self) -> bool {
        let quiet = |readings: &[Reading]| {
            let idle = |r: &Reading| r.pulse == Pulse::Idle && r.queued == 0 && r.ingress_waiting == 0;
            let begun: u64 = readings.iter().map(|r| r.accepted + r.sent).sum();
            let finished: u64 = readings.iter().map(|r| r.finished + r.moved).sum();
            readings.iter().all(idle) && begun == finished
        };
        let counters = |readings: &[Reading]| -> Vec<_> {
            readings.iter().map(|r| (r.accepted, r.sent, r.finished, r.moved, r.timers)).collect()
        };
        // Acquire pairs with the ring kernel's release: the counters are from this pass or a later one.
        let pass = self.segment.kernel().passes.load(Acquire);
        let first = self.read();
        let leaving = self.segment.kernel().leaving.load(Relaxed);
        if !quiet(&first) || leaving != 0 || !self.egress.iter().all(Consumer::is_empty) {
            self.quiet = None;
            return false;
        }
        // Require two equal readings: a worker that woke for a sibling's message between them has changed a counter.
        if self.segment.shape().framing == Framing::Slots as u32 {
            let second = self.read();
            return quiet(&second) && counters(&first) == counters(&second);
        }
        // A ring kernel copies the counters here in passes, so they may be from different moments of one pass. If they are equal
        // in two passes with a full pass between them, they describe a single moment.
        match &self.quiet {
            // The first pass has not finished.
            _ if pass == 0 => false,
            Some((before, then)) if counters(then) == counters(&first) => *before + 2 <= pass,
            _ => {
                // Acquire keeps this load from happening before the rings are read. A message that has just left a ring is
                // counted in the pass after the next, because that pass begins later. That might not hold for the number that was
                // loaded earlier.
                self.quiet = Some((self.segment.kernel().passes.load(Acquire), first));
                false
            }
        }
    }
}
