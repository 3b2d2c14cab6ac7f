//! A worker: the event loop that runs actors, one batch per step.
//!
//! It owns no clock and no thread. Its driver is a thread (see [`crate::cpu`]) or a task of the simulator. The driver calls
//! [`Worker::step`] with the time, and parks when there is nothing to do.
//!
//! A step first takes part in a cut, if one is requested (see `cut.rs`), and fires due timers. It runs at most a batch from its own
//! queue, then messages from other workers, and then messages from outside, unless the queue is past its high-water mark. Finally
//! it delivers the handlers' output. `dispatch.rs` runs each message, and `sweep.rs` a broadcast.

mod changes;
mod cut;
mod dispatch;
mod growing;
mod inspect;
mod packed;
mod reject;
mod report;
mod scratch;
mod stop;
mod sweep;
mod switch;
mod tenants;
mod timers;
mod watch;

use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::TypeId;
use ringhold_actor::message::{HEADER_BYTES, Kind, Reason};
use ringhold_actor::outbox::{Outbox, Owner, PARKED, RunFlags};
use ringhold_actor::queue::{CHUNK_BYTES, Queue};
use ringhold_actor::registry::{ActorType, Registry, Run};

use crate::cpu::table::Table;
use crate::segment::bell::{Bell, park, wake, wake_for};
use crate::segment::ring::{Consumer, Inbox, InboxEnd, Producer};
use crate::segment::suspects::{self, Suspect};
use crate::segment::telemetry::{Pulse, Telemetry};
use crate::segment::{LocalRing, STOP_AT_ONCE, Segment, SegmentRing};
use changes::Changes;
use cut::{Barriers, Cuts};
use inspect::Inspection;
use report::Counts;
use scratch::Scratch;
use sweep::Sweep;
use timers::Timers;
use watch::{CHECKED_MESSAGES, From, Watch};

type Siblings = Arc<Vec<Inbox<LocalRing>>>;

/// How many messages ahead an actor is prefetched, if actors do not fit into the cache.
const FETCHED_AHEAD: u64 = 4;
/// How many actors are prefetched together. A prefetch may wait for the page table, and such waits overlap only if they are adjacent.
const FETCHED_TOGETHER: u64 = 8;

/// How often a worker checks whether a pause or the wait of its timers has ended. This is also its heartbeat.
const HOLD_POLL_US: u64 = 10_000;

/// Against the limit of the backlog, a long message counts once more for each of these units. The default then allows 4 GiB of them.
const BACKLOG_UNIT_BYTES: usize = 256;
/// While the node has not taken this much of long messages, no handler runs.
const UNTAKEN_LONG_BYTES_MAX: usize = 64 << 20;

/// One of a device's workers.
pub struct Worker {
    index: usize,
    segment: Arc<Segment>,
    telemetry: NonNull<Telemetry>,
    registry: Arc<Registry>,
    /// The data that each message needs about its type, by the type's index in the registry.
    hot: Box<[Hot]>,
    table: Table,
    scratch: Scratch,
    /// The size of the states of the [cached](packed) actors.
    cached_bytes: usize,
    /// Whether the blocks are being tidied, which takes several steps.
    is_tidying: bool,
    outbox: Outbox,
    ingress: Consumer<SegmentRing>,
    egress: Producer<SegmentRing>,
    inbox: InboxEnd<LocalRing, OwnInbox>,
    siblings: Siblings,
    bells: Bells,
    timers: Timers,
    throttled: bool,
    /// Whether the node has paused the handlers in the last step.
    is_paused: bool,
    /// Messages taken from the ingress ring since the node was last told of room.
    room_made: u64,
    changes: Changes,
    /// Whether the last step has advanced a cut, a restore or the growth of the index.
    pub(super) has_progressed: bool,
    cuts: Cuts,
    suspects: Vec<Suspect>,
    inspection: Option<Inspection>,
    sweep: Option<Box<Sweep>>,
    watch: Watch,
    counts: Counts,
    handled_for_tenants: tenants::Handled,
}

// SAFETY: the telemetry is atomics in the segment, which is shared between threads and processes.
unsafe impl Send for Worker {}

struct Hot {
    type_id: TypeId,
    run: Run,
    /// [`ringhold_actor::message::Header::len_and_reason`] of its messages. If those are packed, it is a value that no header
    /// has, which closes the fast paths.
    plain: u32,
    /// The same, but also closed if the states are packed.
    in_place: u32,
    /// Whether the states are packed.
    packs: bool,
    /// Whether the states grow.
    grows: bool,
    /// The flags with which each run begins.
    flags: RunFlags,
    actors: u64,
    handled: u64,
    faults: u64,
    busy_ns: u64,
}

/// The bells of a device: every worker's, and the node's.
#[derive(Clone)]
pub struct Bells {
    /// The workers' bells, by index.
    pub workers: Arc<Vec<Arc<dyn Bell>>>,
    /// The node's bell.
    pub node: Arc<dyn Bell>,
}

/// A worker's own inbox among those of its device.
struct OwnInbox(Siblings, usize);

impl std::ops::Deref for OwnInbox {
    type Target = Inbox<LocalRing>;
    #[inline(always)]
    fn deref(&self) -> &Inbox<LocalRing> {
        &self.0[self.1]
    }
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// Messages run.
    pub ran: usize,
    /// Nothing can run and nothing waits to leave: the caller may park until the bell or the next timer.
    pub idle: bool,
    /// When the next timer is due, in microseconds since the Unix epoch.
    pub next_timer_us: Option<u64>,
}

/// Creates all workers of a device on its segment. They start with no actors, or with those that the node gives them to load.
pub fn workers(segment: &Arc<Segment>, registry: &Arc<Registry>, bells: &Bells) -> Vec<Worker> {
    let shape = segment.shape();
    let count = shape.workers as usize;
    let inbox = || Inbox::new(LocalRing::new(shape.inbox_slots, shape.slot_bytes));
    let siblings: Siblings = Arc::new((0..count).map(|_| inbox()).collect());
    let owners = segment.owners();
    let meeting = Arc::new(Barriers::of(count));
    let shared_types: Arc<[TypeId]> = segment.shared_types().into();
    let plain = |t: &ActorType| if t.messages.is_used() { u32::MAX } else { t.message_bytes as u32 };
    let hot = |t: &ActorType| Hot {
        type_id: t.type_id,
        run: t.run,
        plain: plain(t),
        in_place: if t.packing.is_used() { u32::MAX } else { plain(t) },
        packs: t.packing.is_used(),
        grows: t.packing.grows(),
        flags: if t.undoes_effects { RunFlags::UNDOABLE } else { RunFlags::default() },
        actors: 0,
        handled: 0,
        faults: 0,
        busy_ns: 0,
    };
    let worker = |index| Worker {
        index,
        segment: segment.clone(),
        telemetry: NonNull::from(&segment.worker(index).telemetry),
        registry: registry.clone(),
        hot: registry.types().iter().map(hot).collect(),
        table: Table::new(registry),
        scratch: Scratch::default(),
        cached_bytes: 0,
        is_tidying: false,
        outbox: Outbox::new(index as Owner, count, owners.clone(), shape.payload_bytes_max())
            .with_shared_types(shared_types.clone())
            .with_types(registry.clone(), shape.slot_bytes),
        ingress: resume(segment, index),
        egress: Producer::attach(segment.egress(index)),
        inbox: InboxEnd::new(OwnInbox(siblings.clone(), index)),
        siblings: siblings.clone(),
        bells: bells.clone(),
        timers: Timers::new(),
        throttled: false,
        is_paused: false,
        room_made: 0,
        suspects: suspects::read(segment),
        changes: Changes::new(registry, segment.node().restores.load(Acquire) != 0),
        has_progressed: false,
        cuts: Cuts::new(meeting.clone(), segment, index),
        inspection: None,
        sweep: None,
        watch: Watch::default(),
        counts: Counts::default(),
        handled_for_tenants: tenants::Handled::new(registry.types().len()),
    };
    (0..count).map(worker).collect()
}

/// Returns the consumer of a worker's ingress ring, positioned after the messages that the previous host had begun.
fn resume(segment: &Arc<Segment>, index: usize) -> Consumer<SegmentRing> {
    let mut ingress = Consumer::attach(segment.ingress(index));
    ingress.skip_to(segment.worker(index).ingress.0.begun.load(Acquire));
    ingress
}

impl Worker {
    /// Runs at most a few batches. `now_us` is the time in microseconds since the Unix epoch.
    pub fn step(&mut self, now_us: u64) -> Step {
        self.outbox.hlc = self.outbox.hlc.max(Hlc::at_us(now_us));
        let telemetry = self.telemetry();
        telemetry.pulse.store(Pulse::Busy as u32, Relaxed);
        telemetry.beat_us.store(now_us, Relaxed);
        self.watch.begin_step(now_us);
        self.has_progressed = false;
        self.outbox.heap.spare_bytes = self.segment.node().spare_bytes.load(Relaxed);

        if self.cuts.are_due(&self.segment)
            && let Some(still) = self.step_for_cuts(now_us)
        {
            return still;
        }
        self.is_paused = self.must_pause();
        let ran = if self.is_paused { 0 } else { self.run_due(now_us) };
        self.start_timers(now_us);
        self.flush();
        if self.throttled {
            // Update the throttle now: a worker that parks while it reports being throttled would get no messages.
            self.admits();
        }
        // If cuts are made, the slots that they list must not move until the next cut.
        if self.table.needs_tidying() && !self.changes.makes_checkpoints() && self.sweep.is_none() {
            self.table.tidy();
        }
        if !self.changes.to_close.is_empty() {
            self.close_captured();
        }
        if self.is_tidying || self.table.blocks.needs_tidying() {
            self.is_tidying = self.table.tidy_blocks();
            self.has_progressed = true;
        }
        if self.table.is_growing() {
            self.table.grow(ran);
            self.has_progressed = true;
        }
        self.watch.worked = ran > 0;

        let idle = self.nothing_queued() && self.inbox.is_empty() && self.ingress.is_empty() && self.sweep.is_none();
        self.report(idle);
        let waits = idle || self.is_paused && self.waiting() == 0;
        let idle = waits && !self.cuts.are_due(&self.segment) && !self.table.is_growing() && !self.is_tidying;
        let due_us = self.timers.peek().map(|due| due.at_us).filter(|_| !self.is_paused);
        let poll_us = (self.is_paused || self.timers.holds_any()).then_some(now_us + HOLD_POLL_US);
        Step { ran, idle, next_timer_us: due_us.into_iter().chain(poll_us).min() }
    }

    /// See [`NodeLine::pause`](crate::segment::NodeLine::pause).
    #[inline(always)]
    fn must_pause(&self) -> bool {
        let node = self.segment.node();
        node.pause.load(Relaxed) != 0
            && node.asks.load(Relaxed) == 0
            && node.stop.load(Relaxed) == 0
            && self.cuts.meeting.sweeping.load(Relaxed) == 0
    }

    /// Fires due timers, and runs messages. Returns how many ran.
    #[inline(always)]
    fn run_due(&mut self, now_us: u64) -> usize {
        self.fire_timers(now_us);
        if self.sweep.is_some() {
            self.step_sweep(now_us)
        } else if self.cuts.is_deferred {
            self.run_between_batches(0) + self.pass_other_sweeps()
        } else if self.is_backlog_full() {
            self.shed_queued()
        } else if self.outbox.away.len() as u64 > self.outbox.outputs_max || self.has_untaken_bytes() {
            // The node can enforce its quotas only on the output that it has taken.
            0
        } else {
            self.run_batches()
        }
    }

    /// Marks the worker as about to wait for its bell. Returns false if something has just arrived; the caller must then step
    /// again instead.
    pub fn park(&mut self) -> bool {
        let parked = &self.segment.worker(self.index).parked.0;
        park(parked, 1);
        let has_no_work = self.inbox.is_empty() && self.ingress.is_empty() || self.must_pause();
        if has_no_work && !self.cuts.are_due(&self.segment) {
            // The node may be waiting for the device to become idle.
            wake(&self.segment.node().wants_room, &*self.bells.node);
            return true;
        }
        parked.store(0, Relaxed);
        false
    }

    /// Marks the worker as awake.
    pub fn unpark(&mut self) {
        self.segment.worker(self.index).parked.0.store(0, Relaxed);
    }

    /// Returns whether the node has asked the worker to stop, and no work is left. An immediate stop ignores remaining work. The
    /// worker does not wait for timers: they are in the last checkpoint. Without checkpoints their messages go to the dead-letter
    /// queue, which takes another step.
    pub fn may_end(&mut self, idle: bool) -> bool {
        match self.segment.node().stop.load(Relaxed) {
            STOP_AT_ONCE => return true,
            0 => return false,
            _ if !idle || self.is_paused => return false,
            _ => {}
        }
        if self.changes.makes_checkpoints() {
            return true;
        }
        let waited = !self.timers.is_empty();
        self.timers.release(|_| true);
        while let Some(due) = self.timers.pop() {
            self.dead_letter(&due.header, &due.payload, Reason::Stopping);
        }
        !waited
    }

    /// Reports that this worker has stopped permanently.
    pub fn end(&mut self) {
        self.telemetry().pulse.store(Pulse::Stopped as u32, Release);
        wake(&self.segment.node().parked, &*self.bells.node);
    }

    /// Returns the worker's number within its device.
    pub fn index(&self) -> usize {
        self.index
    }

    #[inline(always)]
    fn telemetry(&self) -> &Telemetry {
        // SAFETY: it lies in the segment, which this worker keeps mapped.
        unsafe { self.telemetry.as_ref() }
    }

    /// Runs a batch from each source of messages.
    fn run_batches(&mut self) -> usize {
        let batch = self.segment.shape().batch as usize;
        let has_restored = self.cuts.runs_restored(&self.outbox.here);
        let mut ran = if has_restored { self.run_restored(batch) } else { self.run_queued(batch) };
        let behind = has_restored && (self.cuts.runs_restored(&self.outbox.here) || self.sweep.is_some());
        if !behind {
            ran += self.run_inbox(batch);
        }
        if !behind && self.admits() {
            ran += self.run_ingress(batch);
        }
        ran
    }

    /// Like [`Worker::run_queued`], while the run queue has restored messages. Only these can belong to a broadcast.
    #[cold]
    fn run_restored(&mut self, batch: usize) -> usize {
        let mut ran = 0;
        while ran < batch && !self.outbox.here.is_empty() && !self.begin_restored_sweep() {
            ran += self.run_queued(1);
            if self.must_end_batch(ran) {
                break;
            }
        }
        ran
    }

    /// Returns whether its actors have sent so much more than they handle that the backlog would use up the machine's memory.
    fn is_backlog_full(&self) -> bool {
        // Spilled messages that wait for the node do not count, because they include dead letters.
        let for_node = self.outbox.replies.len() + self.outbox.away.len();
        let spilled = self.counts.spill_waiting.saturating_sub(for_node);
        let others = self.outbox.others.iter().chain([&self.outbox.here, &self.outbox.parked]);
        let long_bytes = others.map(Queue::long_bytes).sum::<usize>() + self.timers.long_bytes();
        let backlog = self.outbox.here.len() + spilled + self.timers.len() + long_bytes / BACKLOG_UNIT_BYTES;
        backlog > self.segment.shape().waiting_max as usize
    }

    fn has_untaken_bytes(&self) -> bool {
        self.outbox.replies.long_bytes() + self.outbox.away.long_bytes() > UNTAKEN_LONG_BYTES_MAX
    }

    /// Turns a batch of waiting messages into dead letters instead of running them, because their handlers' output would add to the
    /// backlog. Does nothing while the node is behind with taking dead letters.
    #[cold]
    fn shed_queued(&mut self) -> usize {
        let shape = *self.segment.shape();
        let mut given_up = 0;
        while given_up < shape.batch as usize
            && self.outbox.away.len() < shape.waiting_max as usize
            && !self.has_untaken_bytes()
        {
            if self.begin_restored_sweep() {
                break;
            } else if let Some(front) = self.outbox.here.front() {
                self.not_handled(front.message, Reason::OutOfMemory, None);
                self.outbox.here.pop(front);
            } else if let Some(at) = self.inbox.next(|at| at) {
                self.not_handled(at, Reason::OutOfMemory, None);
            } else {
                break;
            }
            given_up += 1;
        }
        self.inbox.give_credits();
        self.counts.finished += given_up as u64;
        self.telemetry().finished.store(self.counts.finished, Relaxed);
        given_up
    }

    #[inline(never)]
    fn run_queued(&mut self, batch: usize) -> usize {
        self.watch.enter(From::Here);
        let mut ran = 0;
        let mut ahead = None;
        let small = self.table.is_small();
        while ran < batch {
            let Some(front) = self.outbox.here.front() else { break };
            if front.has_followers() {
                // Slow handlers are all timed.
                let end = if self.watch.is_due { batch.min(ran + CHECKED_MESSAGES) } else { batch };
                (ran, ahead) = (self.run_burst(ran, end), None);
                if self.is_step_long() {
                    break;
                }
                continue;
            }
            // SAFETY: the queue returns a whole message, which stays where it is until it is popped.
            let id = unsafe { front.message.as_ref() }.to();
            let guess = ahead.unwrap_or_else(|| self.table.guess(id));
            // While this message runs, prefetch the next one's actor and a later one's index entry.
            // SAFETY: as above.
            ahead = self.outbox.here.second(&front).map(|next| self.table.guess(unsafe { next.as_ref() }.to()));
            if !small && let Some(later) = self.outbox.here.far_ahead(&front) {
                self.table.expect(later);
            }
            self.run_for(self.table.find_from(guess, id), front.message);
            ran += 1;
            self.telemetry().finished.store(self.counts.finished + ran as u64, Relaxed);
            self.outbox.here.pop(front);
            if self.must_end_batch(ran) {
                break;
            }
        }
        self.counts.finished += ran as u64;
        self.watch.leave(ran);
        ran
    }

    fn run_inbox(&mut self, batch: usize) -> usize {
        self.watch.enter(From::Siblings);
        let mut ran = 0;
        // The slot stays ours until credits are given, so the message is run in place.
        while ran < batch
            && let Some(at) = self.inbox.next(|at| at)
        {
            self.run(at);
            ran += 1;
            if self.must_end_batch(ran) {
                break;
            }
        }
        self.inbox.give_credits();
        self.watch.leave(ran);
        ran
    }

    fn run_ingress(&mut self, batch: usize) -> usize {
        self.watch.enter(From::Outside);
        let mut ran = 0;
        let large = self.table.is_large();
        while ran < batch
            && let Some(at) = self.ingress.next(|at| at)
        {
            let begun = &self.segment.worker(self.index).ingress.0.begun;
            // Release: a reader that sees the count after this host dies treats the message as begun, not as waiting.
            begun.store(self.ingress.taken(), Release);
            // SAFETY: a whole message lies there until it is published.
            if unsafe { at.as_ref() }.is(Kind::Every) {
                self.begin_sweep(at);
                break;
            }
            self.counts.accepted += 1;
            self.telemetry().accepted.store(self.counts.accepted, Relaxed);
            if large && self.ingress.taken().is_multiple_of(FETCHED_TOGETHER) {
                self.fetch_ahead();
            }
            self.run(at);
            ran += 1;
            if self.must_end_batch(ran) {
                break;
            }
        }
        self.watch.leave(ran);
        if ran > 0 && self.sweep.is_none() {
            self.ingress.publish();
            self.room_made += ran as u64;
            let wants_room = &self.segment.node().wants_room;
            // A bell for each batch would cost more than it saves.
            let wanted = u64::from(wants_room.load(Relaxed));
            if (wanted != 0 && self.room_made >= wanted) || self.ingress.is_empty() {
                self.room_made = 0;
                wake(wants_room, &*self.bells.node);
            }
        }
        ran
    }

    /// Prefetches the actors of later messages from outside: first the index entry, then the actor.
    #[inline(always)]
    fn fetch_ahead(&self) {
        let group = |first| (first..first + FETCHED_TOGETHER).map_while(|places| self.ingress.receiver_ahead(places));
        group(FETCHED_AHEAD).for_each(|id| _ = self.table.guess(id));
        group(FETCHED_AHEAD + FETCHED_TOGETHER).for_each(|id| self.table.expect(id));
    }

    /// Returns whether messages from outside are admitted. Admission stops when the queue passes its high-water mark, and resumes
    /// when it falls below its low-water mark.
    fn admits(&mut self) -> bool {
        let shape = self.segment.shape();
        let percent = if self.throttled { shape.low_water_percent } else { shape.high_water_percent };
        let throttled = self.weight(CHUNK_BYTES) > shape.inbox_slots as usize * percent as usize / 100;
        if throttled != self.throttled {
            self.throttled = throttled;
            self.counts.throttles += u64::from(throttled);
            let all = &self.segment.device().throttled;
            _ = if throttled { all.fetch_add(1, Relaxed) } else { all.fetch_sub(1, Relaxed) };
        }
        !self.throttled || self.segment.node().asks.load(Relaxed) != 0
    }

    /// Returns the number of queued messages, plus the size of the long ones in units of this many bytes.
    fn weight(&self, unit_bytes: usize) -> usize {
        let Outbox { others, here, replies, away, parked, .. } = &self.outbox;
        let queues = others.iter().chain([here, replies, away, parked]);
        queues.map(|queue| queue.len() + queue.long_bytes() / unit_bytes).sum()
    }

    fn queued(&self) -> usize {
        self.outbox.here.len() + self.waiting()
    }

    /// Returns the number of messages in spill lists.
    fn waiting(&self) -> usize {
        let others: usize = self.outbox.others.iter().map(Queue::len).sum();
        others + self.outbox.replies.len() + self.outbox.away.len() + self.outbox.parked.len()
    }

    fn nothing_queued(&self) -> bool {
        self.queued() == 0
    }

    /// Delivers the handlers' output, as far as there are credits and room. The rest stays queued, in order.
    fn flush(&mut self) {
        for (worker, queue) in self.outbox.others.iter_mut().enumerate() {
            if !queue.is_empty() && self.siblings[worker].send_from(queue) > 0 {
                wake(&self.segment.worker(worker).parked.0, &*self.bells.workers[worker]);
            }
        }
        let before = self.egress.pushed();
        let egress = &mut self.egress;
        self.outbox.replies.drain(|header, payload| egress.push(header, payload));
        // Half of the ring is kept for replies: messages for elsewhere never hold one up.
        let reserve = egress.capacity() / 2;
        self.outbox.away.drain(|header, payload| egress.room(reserve + 1) > reserve && egress.push(header, payload));
        if self.egress.pushed() != before {
            let waiting = || (self.egress.pushed() - self.egress.consumed()) as u32;
            wake_for(&self.segment.node().parked, &*self.bells.node, waiting);
        }
        let waiting = self.waiting();
        self.counts.spilled += waiting.saturating_sub(self.counts.spill_waiting) as u64;
        self.counts.spill_waiting = waiting;
    }
}

const _: () = assert!(HEADER_BYTES >= size_of::<u64>() && PARKED as usize >= crate::segment::WORKERS_MAX);
