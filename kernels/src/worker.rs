//! A worker: the event loop that runs actors, one batch per step.
//!
//! It has no clock and no thread of its own. Its driver is a thread (see [`crate::cpu`]) or a task of the simulator. The driver
//! calls [`Worker::step`] with the time, and parks when there is nothing to do.
//!
//! A step first takes part in a cut, if one is requested (see `cut.rs`), and fires due timers. It runs at most a batch from its
//! own queue, then messages from other workers, and then messages from outside, unless the queue is past its high-water mark.
//! Finally it sends on what the handlers sent.

mod cut;
mod inspect;
mod stop;
mod switch;
mod watch;

use std::collections::BinaryHeap;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use crate::actor::FaultKind;
use crate::asker::{self, BEHIND_BYTES};
use crate::bell::{Bell, park, wake, wake_for};
use crate::hlc::Hlc;
use crate::id::{ActorId, TypeId};
use crate::message::{HEADER_BYTES, Header, Kind, Reason};
use crate::outbox::{Done, Outbox, Owner, PARKED, Timer};
use crate::queue::{Queue, parts};
use crate::registry::{ActorType, Ran, Registry, Run};
use crate::ring::{Consumer, Inbox, InboxEnd, Producer};
use crate::segment::{LocalRing, STOP_AT_ONCE, Segment, SegmentRing};
use crate::suspects::{self, Suspect};
use crate::table::{SLOT_BYTES, Slot, Table, state_of};
use crate::telemetry::{Pulse, Telemetry};
use cut::{Changes, Cuts, Meeting};
use inspect::Inspection;
use watch::{From, Watch};

type Siblings = Arc<Vec<Inbox<LocalRing>>>;

/// How many messages ahead an actor is prefetched, if actors do not fit into the cache.
const FETCHED_AHEAD: u64 = 6;

/// One of a device's workers. See the module's documentation.
pub struct Worker {
    index: usize,
    segment: Arc<Segment>,
    telemetry: NonNull<Telemetry>,
    registry: Arc<Registry>,
    /// What each message needs of its type, by the type's index in the registry.
    hot: Box<[Hot]>,
    table: Table,
    outbox: Outbox,
    ingress: Consumer<SegmentRing>,
    egress: Producer<SegmentRing>,
    inbox: InboxEnd<LocalRing, OwnInbox>,
    siblings: Siblings,
    bells: Bells,
    timers: BinaryHeap<Due>,
    throttled: bool,
    /// Messages taken from the ingress ring since the node was last told of room.
    room_made: u64,
    changes: Changes,
    cuts: Cuts,
    suspects: Vec<Suspect>,
    inspection: Option<Inspection>,
    watch: Watch,
    counts: Counts,
}

// SAFETY: the telemetry is atomics in the segment, which is shared between threads and processes.
unsafe impl Send for Worker {}

struct Hot {
    type_id: TypeId,
    run: Run,
    /// [`Header::len_and_reason`] of its messages.
    plain: u32,
    /// The flags with which each run begins.
    flags: Done,
    actors: u64,
    handled: u64,
    faults: u64,
    busy_ns: u64,
}

/// The bells of a device: every worker's, and the node's.
#[derive(Clone)]
pub struct Bells {
    pub workers: Arc<Vec<Arc<dyn Bell>>>,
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
    /// Nothing is queued and nothing waits to leave: the caller may park until the bell or the next timer.
    pub idle: bool,
    /// When the next timer is due, in microseconds since the Unix epoch.
    pub next_timer_us: Option<u64>,
}

#[derive(Default)]
struct Counts {
    accepted: u64,
    finished: u64,
    faults: u64,
    replies: u64,
    created: u64,
    stopped: u64,
    spilled: u64,
    /// Messages that were already counted as spilled and still wait.
    spill_waiting: usize,
    /// See [`Telemetry::moved`].
    moved: u64,
    throttles: u64,
    from_future: u64,
}

/// A timer in the heap. The earliest comes first. On a tie the smaller stamp comes first, which is the older timer if both have
/// the same sender.
struct Due {
    at_us: u64,
    header: Header,
    payload: Box<[u8]>,
}

impl PartialEq for Due {
    fn eq(&self, other: &Due) -> bool {
        self.cmp(other).is_eq()
    }
}
impl Eq for Due {}
impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Due) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Due {
    fn cmp(&self, other: &Due) -> std::cmp::Ordering {
        (other.at_us, other.header.hlc).cmp(&(self.at_us, self.header.hlc))
    }
}

/// Creates all workers of a device on its segment. They start with no actors, or with those that the node gives them to load.
pub fn workers(segment: &Arc<Segment>, registry: &Arc<Registry>, bells: &Bells) -> Vec<Worker> {
    let shape = segment.shape();
    let count = shape.workers as usize;
    let inbox = || Inbox::new(LocalRing::new(shape.inbox_slots, shape.slot_bytes));
    let siblings: Siblings = Arc::new((0..count).map(|_| inbox()).collect());
    let owners = segment.owners();
    let meeting = Arc::new(Meeting::of(count));
    let shared_types: Arc<[TypeId]> = segment.shared_types().into();
    let hot = |t: &ActorType| Hot {
        type_id: t.type_id,
        run: t.run,
        plain: t.message_bytes as u32,
        flags: if t.can_fault { Done::UNDOABLE } else { Done::default() },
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
        outbox: Outbox::new(index as Owner, count, owners.clone(), shape.payload_bytes_max())
            .with_shared_types(shared_types.clone()),
        ingress: resume(segment, index),
        egress: Producer::attach(segment.egress(index)),
        inbox: InboxEnd::new(OwnInbox(siblings.clone(), index)),
        siblings: siblings.clone(),
        bells: bells.clone(),
        timers: BinaryHeap::new(),
        throttled: false,
        room_made: 0,
        suspects: suspects::read(segment),
        changes: Changes::new(segment),
        cuts: Cuts::new(meeting.clone(), segment, index),
        inspection: None,
        watch: Watch::default(),
        counts: Counts::default(),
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

        if self.cuts.are_due(&self.segment)
            && let Some(still) = self.step_for_cuts(now_us)
        {
            return still;
        }
        self.fire_timers(now_us);
        let ran = match self.holds_too_much() {
            true => self.give_up_queued(),
            false => self.run_batches(),
        };
        self.start_timers(now_us);
        self.flush();
        if self.throttled {
            // Update the throttle now: a worker that parks while it reports being throttled would get no messages.
            self.admits();
        }
        // If cuts are made, the slots that they list must not move until the next cut.
        if self.table.is_untidy() && self.changes.generation == 0 {
            self.table.tidy();
        }
        self.watch.worked = ran > 0;

        let idle = self.nothing_queued() && self.inbox.is_empty() && self.ingress.is_empty();
        self.report(idle);
        let idle = idle && !self.cuts.are_due(&self.segment);
        Step { ran, idle, next_timer_us: self.timers.peek().map(|due| due.at_us) }
    }

    /// Marks the worker as about to wait for its bell. Returns false if something has just arrived; the caller must then step
    /// again instead.
    pub fn park(&mut self) -> bool {
        let parked = &self.segment.worker(self.index).parked.0;
        park(parked, 1);
        if self.inbox.is_empty() && self.ingress.is_empty() && !self.cuts.are_due(&self.segment) {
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
            _ if !idle => return false,
            _ => {}
        }
        if self.changes.generation != 0 {
            return true;
        }
        let waited = !self.timers.is_empty();
        while let Some(due) = self.timers.pop() {
            self.dead_letter(&due.header, &due.payload, Reason::Stopping);
        }
        !waited
    }

    /// Reports that this worker has stopped for good.
    pub fn end(&mut self) {
        self.telemetry().pulse.store(Pulse::Stopped as u32, Release);
        wake(&self.segment.node().parked, &*self.bells.node);
    }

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
        let mut ran = self.run_queued(batch);
        let behind = self.cuts.runs_restored(&self.outbox.here);
        if !behind {
            ran += self.run_inbox(batch);
        }
        if !behind && self.admits() {
            ran += self.run_ingress(batch);
        }
        ran
    }

    /// Returns whether its actors have sent so much more than they handle that the backlog would use up the machine's memory.
    fn holds_too_much(&self) -> bool {
        // Spilled messages that wait for the node do not count, because they include dead letters.
        let for_node = self.outbox.replies.len() + self.outbox.away.len();
        let spilled = self.counts.spill_waiting.saturating_sub(for_node);
        self.outbox.here.len() + spilled + self.timers.len() > self.segment.shape().waiting_max as usize
    }

    /// Turns a batch of waiting messages into dead letters instead of running them, since what they sent would wait too. Does
    /// nothing while the node is behind with taking dead letters.
    #[cold]
    fn give_up_queued(&mut self) -> usize {
        let shape = *self.segment.shape();
        let mut given_up = 0;
        while given_up < shape.batch as usize && self.outbox.away.len() < shape.waiting_max as usize {
            if let Some(front) = self.outbox.here.front() {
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

    fn run_queued(&mut self, batch: usize) -> usize {
        self.watch.enter(From::Here);
        let mut ran = 0;
        let mut ahead = None;
        while ran < batch {
            let Some(front) = self.outbox.here.front() else { break };
            // SAFETY: the queue returns a whole message, which stays where it is until it is popped.
            let id = unsafe { front.message.as_ref() }.to();
            let guess = ahead.unwrap_or_else(|| self.table.guess(id));
            // While this message runs, prefetch the next one's actor and a later one's index entry.
            if let Some(later) = self.outbox.here.far_ahead(&front) {
                self.table.expect(later);
            }
            // SAFETY: as above.
            ahead = self.outbox.here.second(&front).map(|next| self.table.guess(unsafe { next.as_ref() }.to()));
            self.run_for(self.table.find_from(guess, id), front.message);
            ran += 1;
            self.telemetry().finished.store(self.counts.finished + ran as u64, Relaxed);
            self.outbox.here.pop(front);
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
            self.counts.accepted += 1;
            self.telemetry().accepted.store(self.counts.accepted, Relaxed);
            if large {
                self.fetch_ahead();
            }
            self.run(at);
            ran += 1;
        }
        self.watch.leave(ran);
        if ran > 0 {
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
        // SAFETY: a whole message lies there, which stays where it is until it is taken.
        let to = |places| self.ingress.ahead(places, |at| unsafe { at.as_ref() }.to());
        if let Some(id) = to(2 * FETCHED_AHEAD) {
            self.table.expect(id);
        }
        if let Some(id) = to(FETCHED_AHEAD) {
            self.table.guess(id);
        }
    }

    /// Returns whether messages from outside are admitted. Admission stops when the queue passes its high-water mark, and resumes
    /// when it falls below its low-water mark.
    fn admits(&mut self) -> bool {
        let shape = self.segment.shape();
        let percent = if self.throttled { shape.low_water_percent } else { shape.high_water_percent };
        let throttled = self.queued() > shape.inbox_slots as usize * percent as usize / 100;
        if throttled != self.throttled {
            self.throttled = throttled;
            self.counts.throttles += u64::from(throttled);
            let all = &self.segment.device().throttled;
            _ = if throttled { all.fetch_add(1, Relaxed) } else { all.fetch_sub(1, Relaxed) };
        }
        !self.throttled || self.segment.node().asks.load(Relaxed) != 0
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

    /// Runs one message in place.
    fn run(&mut self, at: NonNull<Header>) {
        // SAFETY: a whole message lies there, and its place stays as it is until the caller frees it.
        let header = unsafe { at.as_ref() };
        if header.is(Kind::Tell) || header.is(Kind::Ask) {
            self.run_for(self.table.find(header.to()), at);
        } else {
            self.run_other(at);
        }
        self.counts.finished += 1;
        self.telemetry().finished.store(self.counts.finished, Relaxed);
    }

    /// Runs a tell or an ask for the actor in `slot`; without one, for a new actor.
    #[inline(always)]
    fn run_for(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        if self.watch.is_due {
            return self.run_timed(slot, at);
        }
        self.run_now(slot, at);
    }

    #[inline(always)]
    fn run_now(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let header = unsafe { at.as_ref() };
        let id = header.to();
        let telemetry = self.telemetry();
        telemetry.hand_key.store(id.key.0, Relaxed);
        telemetry.hand_type.store(id.type_id.0, Relaxed);
        telemetry.hand_hlc.store(header.hlc, Relaxed);
        if !self.suspects.is_empty() && self.is_condemned(at) {
            return self.not_handled(at, Reason::Poison, None);
        }
        self.outbox.hlc = self.outbox.hlc.merge(Hlc(header.hlc));
        match slot {
            Some(slot) => self.run_on(slot, at),
            None => self.create_and_run(at),
        }
    }

    /// Returns whether the message has crashed two hosts. If its actor has a suspected message, this also publishes which message
    /// is running.
    #[cold]
    fn is_condemned(&self, at: NonNull<Header>) -> bool {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        let mut found = Suspect { actor: header.to(), hlc: header.hlc, hash: 0, condemned: false };
        if self.suspects.iter().any(|suspect| suspect.actor == found.actor) {
            found.hash = suspects::hash_of(header, payload);
        }
        self.telemetry().hand_hash.store(found.hash, Relaxed);
        self.suspects.iter().any(|suspect| suspect.condemned && suspect.is(&found))
    }

    #[inline(always)]
    fn run_on(&mut self, mut slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: the slot came from the table, which alone refers to it; it does not move while handlers run. The
        // message is as `run` says.
        let (held, header) = unsafe { (slot.as_mut(), at.as_ref()) };
        // SAFETY: slots are made with their type's index into the registry, which `hot` follows.
        let actor = unsafe { self.hot.get_unchecked_mut(held.type_index as usize) };
        if held.touched != self.changes.generation {
            self.changes.touch(slot);
        }
        held.handled += 1;
        actor.handled += 1;
        if held.type_id != actor.type_id {
            return self.run_for_tenant(slot, at);
        }
        if header.len_and_reason() != actor.plain {
            return self.run_marked(slot, at);
        }
        self.handle(slot, at);
    }

    /// Runs a message for an actor of a non-default tenant.
    #[inline(never)]
    fn run_for_tenant(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        let (held, header) = unsafe { (slot.as_ref(), at.as_ref()) };
        let actor = &self.hot[held.type_index as usize];
        self.outbox.mark = held.type_id.0 ^ actor.type_id.0;
        match header.len_and_reason() == actor.plain {
            true => self.handle(slot, at),
            false => self.run_marked(slot, at),
        }
        self.outbox.mark = 0;
    }

    /// Counts an actor that was made, or freed, if it is a tenant's.
    #[inline]
    fn count_for_tenant(&self, type_id: TypeId, type_index: usize, made: bool) {
        if type_id == self.hot[type_index].type_id {
            return;
        }
        let Some(tenant) = self.registry.tenant_of(type_id) else { return };
        let of = &self.segment.tenants().of[usize::from(tenant.0)];
        let add = |count: &AtomicU64, by: u64| {
            _ = if made { count.fetch_add(by, Relaxed) } else { count.fetch_sub(by, Relaxed) }
        };
        add(&of.actors, 1);
        add(&of.bytes, self.actor_bytes(type_index));
    }

    fn actor_bytes(&self, type_index: usize) -> u64 {
        (SLOT_BYTES + self.registry.types()[type_index].state_bytes.next_multiple_of(8)) as u64
    }

    /// Returns whether the tenant's quota forbids creating this actor.
    fn is_over_quota(&self, type_id: TypeId, type_index: usize) -> bool {
        type_id != self.hot[type_index].type_id
            && self.registry.tenant_of(type_id).is_some_and(|tenant| {
                self.segment.tenants().of[usize::from(tenant.0)].is_full(self.actor_bytes(type_index))
            })
    }

    /// Runs the handler for a message that has the expected length.
    #[inline(always)]
    fn handle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let asked = if unsafe { at.as_ref() }.is(Kind::Ask) { Done::ASKED } else { Done::default() };
        self.handle_asked(slot, at, asked);
    }

    /// Does the same when it is already known whether an asker is waiting.
    #[inline(always)]
    fn handle_asked(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, asked: Done) {
        // SAFETY: as for `run_on`.
        let (held, state) = unsafe { (slot.as_ref(), state_of(slot)) };
        // SAFETY: as for `run_on`.
        let actor = unsafe { self.hot.get_unchecked(held.type_index as usize) };
        self.outbox.begin(actor.flags | asked);
        // SAFETY: the state is this slot's, of this type; the payload has the type's message size.
        let ran = unsafe { (actor.run)(state, at, held.handled, &mut self.outbox) };
        if ran != Ran::DONE {
            return self.ran_badly(slot, at, ran);
        }
        if self.outbox.done.any(Done::ASKED | Done::STOPPED | Done::LOGGED) {
            self.settle(slot, at);
        }
    }

    /// Finishes the run of a handler that was asked, stopped its actor, or logged a line.
    #[inline(never)]
    fn settle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        let done = self.outbox.done;
        if done.any(Done::LOGGED) {
            self.pass_on_log(at);
        }
        if done.any(Done::ASKED) {
            self.counts.replies += 1;
            if !done.any(Done::REPLIED) {
                self.answer_error(at, Reason::NoReply, &[]);
            }
        }
        if done.any(Done::STOPPED) {
            self.free(slot);
        }
    }

    /// Frees an actor: the next message finds a new one. The slot came from the table, which still holds it.
    fn free(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller's.
        let (id, type_index) = unsafe { (slot.as_ref().id(), slot.as_ref().type_index as usize) };
        self.hot[type_index].actors -= 1;
        self.counts.stopped += 1;
        self.changes.remove(id);
        self.count_for_tenant(id.type_id, type_index, false);
        self.table.remove(slot);
    }

    #[cold]
    fn ran_badly(&mut self, mut slot: NonNull<Slot>, at: NonNull<Header>, ran: Ran) {
        let Some(fault) = ran.as_fault() else {
            return self.not_handled(at, Reason::Malformed, None);
        };
        // SAFETY: the slot came from the table, which still holds it: a handler that faulted has not stopped.
        let held = unsafe { slot.as_mut() };
        held.faults += 1;
        self.hot[held.type_index as usize].faults += 1;
        self.counts.faults += 1;
        if self.outbox.done.any(Done::LOGGED) {
            self.pass_on_log(at);
        }
        self.outbox.undo();
        let reason = match fault.kind {
            FaultKind::DivisionByZero => Reason::FaultDivisionByZero,
            FaultKind::IndexOutOfBounds => Reason::FaultIndexOutOfBounds,
            FaultKind::ClampBounds => Reason::FaultClampBounds,
        };
        self.not_handled(at, reason, Some(fault.line));
    }

    #[inline(never)]
    fn create_and_run(&mut self, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let id = unsafe { at.as_ref() }.to();
        let Some(type_index) = self.registry.index_of(id.type_id) else {
            return self.not_handled(at, Reason::UnknownType, None);
        };
        // SAFETY: as for `run`.
        if unsafe { at.as_ref() }.creates_nothing() {
            return self.not_handled(at, Reason::Overloaded, None);
        }
        if self.is_over_quota(id.type_id, type_index) {
            return self.not_handled(at, Reason::OverQuota, None);
        }
        match self.table.create(id, type_index) {
            Some(slot) => {
                self.count_for_tenant(id.type_id, type_index, true);
                self.counts.created += 1;
                self.hot[type_index].actors += 1;
                self.run_on(slot, at);
            }
            None => self.not_handled(at, Reason::OutOfMemory, None),
        }
    }

    #[cold]
    fn run_other(&mut self, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        match (header.kind(), payload.first_chunk::<4>()) {
            (Some(Kind::Inspect), Some(frees)) if header.stops() => self.stop_actor(header, *frees != [0; 4]),
            (Some(Kind::Inspect), Some(offset)) => self.inspect(header, u32::from_le_bytes(*offset)),
            _ => self.not_handled(at, Reason::Malformed, None),
        }
    }

    /// Disposes of a message that no handler will answer: its asker gets an error, or it goes to the dead-letter queue. A poison
    /// message always goes there, so that an operator can inspect it.
    #[cold]
    fn not_handled(&mut self, at: NonNull<Header>, reason: Reason, line: Option<u32>) {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        if matches!(header.kind(), Some(Kind::Ask | Kind::Inspect)) || self.asker_behind(at).is_some() {
            self.counts.replies += 1;
            let text = line.map_or(String::new(), |line| format!("line {line} of the actor's source"));
            let text = &text.as_bytes()[..text.len().min(self.segment.shape().payload_bytes_max())];
            self.answer_error(at, reason, text);
            if reason != Reason::Poison {
                return;
            }
        }
        self.dead_letter(header, payload, reason);
        if let Some(line) = line {
            self.outbox.hlc = Hlc(self.outbox.hlc.0 + 1);
            let report = Header::fault_report(header.to(), reason, self.outbox.hlc);
            self.outbox.away.push(&report, &line.to_le_bytes());
        }
    }

    fn dead_letter(&mut self, header: &Header, payload: &[u8], reason: Reason) {
        self.outbox.dead += 1;
        self.outbox.away.push(&header.with_kind(Kind::DeadLetter).with_reason(reason), payload);
    }

    /// Returns the asker of a message that another actor has forwarded.
    fn asker_behind(&self, at: NonNull<Header>) -> Option<ActorId> {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        let actor = &self.hot[self.registry.index_of(header.to().type_id)?];
        let is_longer = payload.len() == actor.plain as usize + BEHIND_BYTES;
        let handed_on = header.is(Kind::Tell) && is_longer && !header.from().is_client();
        payload.last_chunk().filter(|_| handed_on).map(asker::read_behind)
    }

    #[cold]
    fn answer_error(&mut self, at: NonNull<Header>, reason: Reason, text: &[u8]) {
        // SAFETY: as for `run`.
        let asked = unsafe { at.as_ref() };
        if let Some(asker) = self.asker_behind(at) {
            return self.outbox.answer(asked.to(), asker, (Kind::Error, Some(reason)), text);
        }
        self.say_error(asked, reason, text);
    }

    /// Sends an error to a client, or to the node itself.
    fn say_error(&mut self, asked: &Header, reason: Reason, text: &[u8]) {
        let header = self.answer(asked, Kind::Error, text.len()).with_reason(reason);
        self.outbox.replies.push(&header, text);
    }

    fn answer(&mut self, asked: &Header, kind: Kind, len: usize) -> Header {
        self.outbox.hlc = Hlc(self.outbox.hlc.0 + 1);
        Header::new(kind, asked.from(), asked.to(), len, self.outbox.hlc)
    }

    /// Puts the timers that handlers set into the heap.
    fn start_timers(&mut self, now_us: u64) {
        for Timer { delay_us, header, payload } in self.outbox.timers.drain(..) {
            let at_us = now_us.saturating_add(delay_us);
            self.timers.push(Due { at_us, header, payload });
        }
    }

    fn fire_timers(&mut self, now_us: u64) {
        while self.timers.peek().is_some_and(|due| due.at_us <= now_us) {
            let due = self.timers.pop().expect("one was just seen");
            let sent = self.outbox.forward(&due.header, &due.payload);
            if sent.hops().is_some() {
                self.trace_timer(&due.header, &sent);
            }
        }
    }

    /// Sends on what handlers sent, as far as there are credits and room. What is left stays, in order.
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

    /// Publishes the counters. `accepted` and `finished` are published after each message. The pulse is written last, so that a
    /// reader that sees an idle worker also sees current counters.
    fn report(&self, idle: bool) {
        let telemetry = self.telemetry();
        let counts = &self.counts;
        telemetry.hand_hlc.store(0, Relaxed);
        telemetry.hand_type.store(0, Relaxed);
        telemetry.sent.store(self.outbox.sent(), Relaxed);
        telemetry.faults.store(counts.faults, Relaxed);
        telemetry.dead.store(self.outbox.dead, Relaxed);
        telemetry.replies.store(counts.replies, Relaxed);
        telemetry.replies_unasked.store(self.outbox.replies_unasked, Relaxed);
        telemetry.actors.store(self.table.len() as u64, Relaxed);
        telemetry.created.store(counts.created, Relaxed);
        telemetry.stopped.store(counts.stopped, Relaxed);
        telemetry.queued.store(self.queued() as u64, Relaxed);
        telemetry.spilled.store(counts.spilled, Relaxed);
        telemetry.spilled_now.store(counts.spill_waiting as u64, Relaxed);
        telemetry.timers.store(self.timers.len() as u64, Relaxed);
        telemetry.table_bytes.store(self.table.memory_bytes() as u64, Relaxed);
        telemetry.free_bytes.store(self.table.free_bytes() as u64, Relaxed);
        telemetry.throttled.store(self.throttled.into(), Relaxed);
        telemetry.finished_published.store(counts.finished, Relaxed);
        telemetry.away_waiting.store((self.outbox.away.len() + self.outbox.parked.len()) as u64, Relaxed);
        telemetry.moved.store(counts.moved, Relaxed);
        telemetry.busy_ns.store(self.watch.busy_us * 1_000, Relaxed);
        telemetry.throttles.store(counts.throttles, Relaxed);
        telemetry.clock_us.store(self.outbox.hlc.us(), Relaxed);
        telemetry.from_future.store(counts.from_future, Relaxed);
        for (counts, hot) in self.segment.type_counts(self.index).iter().zip(&self.hot) {
            counts.actors.store(hot.actors, Relaxed);
            counts.handled.store(hot.handled, Relaxed);
            counts.faults.store(hot.faults, Relaxed);
            counts.busy_ns.store(hot.busy_ns, Relaxed);
        }
        let pulse = if idle { Pulse::Idle } else { Pulse::Busy };
        telemetry.pulse.store(pulse as u32, Release);
    }
}

const _: () = assert!(HEADER_BYTES >= size_of::<u64>() && PARKED as usize >= crate::segment::WORKERS_MAX);
