//! A worker's part in checkpoints: the restore in a new host, and the cut.
//!
//! The node asks for a cut by a number, its *epoch*. Each worker that sees the request stops between two messages. When all have
//! stopped, each notes where its inbox ends. When all have done that, each copies its queues and timers, and resumes at once.
//! While it runs, it [captures its actors](super::changes) and streams the records through its ring pair's staging ring. Messages
//! that a worker sends after it has resumed lie beyond the ends that the others noted, so the copies describe a single moment.

use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::queue::{Queue, parts};

use super::switch::{HandedOver, Switch};
use super::timers::Due;
use super::{Step, Worker};
use crate::checkpoint::{self, Cut, Kind as RecordKind, Record, Splitter};
use crate::cpu::table::{Slot, Table};
use crate::segment::Segment;
use crate::segment::bell::wake;
use crate::segment::staging::{self, Reader, Writer};
use crate::segment::telemetry::Pulse;

/// How many bytes a worker streams in one step, or reads in one step of a restore. It is limited because a message may arrive
/// meanwhile.
pub(super) const STREAM_BYTES: usize = 64 * 1024;
/// A sweep waits while this many bytes have not been streamed, because it would otherwise copy all actors into memory. This much
/// memory is also kept for the next cut.
const UNSTREAMED_BYTES_MAX: usize = 4 << 20;
/// A sweep does not wait for a node that has taken nothing for this long, as when its disk hangs.
const STREAM_PATIENCE_US: u64 = 2_000_000;
pub(super) const FITS_AGAIN: &str = "there is memory for the actors that were there before";

/// The barriers at which the workers of a device meet. The counters accumulate over all cuts since the host's start.
#[derive(Default)]
pub(super) struct Barriers {
    stand: AtomicU64,
    noted: AtomicU64,
    /// For each worker, the due time up to which the cut must replace timers. It is written before `stand`.
    timers_removed_us: Vec<AtomicU64>,
    /// Workers that have handed over their messages for other workers, counted over the switches at which shards left.
    pub(super) handed: AtomicU64,
    pub(super) handed_over: HandedOver,
    /// Workers that have loaded their initial state.
    ready: AtomicU64,
    /// Workers that are in a sweep now. Others read it only as a hint.
    pub(super) sweeping: AtomicU64,
}

impl Barriers {
    pub(super) fn of(workers: usize) -> Barriers {
        Barriers {
            handed_over: HandedOver::new((0..workers).map(|_| Vec::new()).collect()),
            timers_removed_us: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            ..Barriers::default()
        }
    }
}

pub(super) struct Cuts {
    pub(super) meeting: Arc<Barriers>,
    /// The newest cut that this worker took part in, and how many cuts it has taken part in.
    epoch: u64,
    count: u64,
    /// How many of them were switches at which shards left the device.
    departures: u64,
    pub(super) switch: Option<Switch>,
    stage: Stage,
    is_streaming: bool,
    /// The cut's records that follow the actors.
    tail: Vec<u8>,
    /// How many bytes of the captured records have been streamed, and when the last of them were.
    streamed: usize,
    streamed_us: u64,
    up: Writer,
    pub(super) down: Reader,
    /// When the worker stopped for the cut. It is kept until the length of the pause is known.
    stood_us: Option<u64>,
    loading: Option<Loading>,
    /// The run queue's count of pushed messages after the last message that was restored or arrived by a switch. The senders of
    /// those messages may belong to another worker by now, so nothing else is admitted until the messages have run.
    restored: u64,
    up_yet: bool,
    /// Whether the requested cut waits for a sweep.
    pub(super) is_deferred: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    /// Stopped between two messages, until all workers have stopped.
    Standing,
    /// The worker has noted where its inbox ends, and waits until all have noted theirs.
    Noted {
        inbox_end: u64,
    },
    /// At a switch: the worker has captured and handed over, and waits until all workers have.
    HandedOver,
}

/// The part of a new host's initial state that has been received so far.
#[derive(Default)]
struct Loading {
    splitter: Splitter,
    bytes: Vec<u8>,
}

impl Cuts {
    pub(super) fn new(meeting: Arc<Barriers>, segment: &Arc<Segment>, ring_pair: usize) -> Cuts {
        let (up, down) = staging::host(segment, ring_pair);
        let node = segment.node();
        Cuts {
            meeting,
            epoch: node.epoch.load(Acquire),
            count: 0,
            departures: 0,
            switch: None,
            stage: Stage::Running,
            is_streaming: false,
            tail: Vec::new(),
            streamed: 0,
            streamed_us: 0,
            up,
            down,
            stood_us: None,
            loading: (node.restores.load(Acquire) != 0).then(Loading::default),
            restored: 0,
            up_yet: false,
            is_deferred: false,
        }
    }

    /// Keeps other messages out until everything that is now in the run queue has run.
    pub(super) fn protect(&mut self, here: &Queue) {
        self.restored = here.pushed();
    }

    /// Returns whether restored messages are still in the run queue.
    #[inline(always)]
    pub(super) fn runs_restored(&self, here: &Queue) -> bool {
        here.popped() < self.restored
    }

    /// Returns whether the node waits for a cut.
    #[inline(always)]
    pub(super) fn is_requested(&self, segment: &Segment) -> bool {
        segment.node().epoch.load(Relaxed) != self.epoch
    }

    /// Returns whether a step has any checkpoint work to do.
    #[inline(always)]
    pub(super) fn are_due(&self, segment: &Segment) -> bool {
        !self.up_yet || segment.node().epoch.load(Acquire) != self.epoch || self.is_streaming
    }
}

impl Worker {
    /// Returns how many cuts this worker has taken part in.
    pub(crate) fn cuts_made(&self) -> u64 {
        self.cuts.count
    }

    /// Does the checkpoint work that comes before anything else. Returns a step if the worker has to stay paused.
    #[cold]
    pub(super) fn step_for_cuts(&mut self, now_us: u64) -> Option<Step> {
        if self.cuts.loading.is_some() && !self.load() {
            return Some(self.paused_step());
        }
        if !self.cuts.up_yet {
            self.mark_running();
        }
        self.stream(now_us);
        let wanted = self.segment.node().epoch.load(Acquire);
        // A checkpoint cannot describe half a sweep. Other workers keep running meanwhile, to take the sweep's messages.
        let is_sweeping = self.cuts.meeting.sweeping.load(Relaxed) > 0;
        self.cuts.is_deferred = wanted != self.cuts.epoch && self.cuts.stage == Stage::Running && is_sweeping;
        if wanted == self.cuts.epoch || self.cuts.is_deferred {
            return None;
        }
        let switches = self.segment.node().switch.load(Relaxed) == wanted;
        if switches && self.cuts.stage == Stage::Running && !self.receive() {
            return None;
        }
        let workers = u64::from(self.segment.shape().workers);
        // Every worker has reached the barrier once for each earlier cut, and once for this one.
        let all = (self.cuts.count + 1) * workers;
        if self.cuts.stage == Stage::Running {
            self.cuts.stage = Stage::Standing;
            self.cuts.stood_us = Some(now_us);
            self.cuts.meeting.timers_removed_us[self.index].store(self.timers.removed_us(), Relaxed);
            // Release, and acquire below: a worker that sees that all have stopped also sees the messages that they have sent.
            self.cuts.meeting.stand.fetch_add(1, AcqRel);
        }
        if self.cuts.stage == Stage::Standing {
            if self.cuts.meeting.stand.load(Acquire) < all {
                return Some(self.paused_step());
            }
            self.cuts.stage = Stage::Noted { inbox_end: self.siblings[self.index].sent() };
            self.cuts.meeting.noted.fetch_add(1, AcqRel);
        }
        if let Stage::Noted { inbox_end } = self.cuts.stage {
            if self.cuts.meeting.noted.load(Acquire) < all {
                return Some(self.paused_step());
            }
            let leaving = if switches { self.prepare_to_leave() } else { Vec::new() };
            self.capture(wanted, inbox_end);
            self.cuts.streamed_us = now_us;
            // Leaving actors are about to be freed, and arriving ones must not be part of this cut.
            while switches && self.changes.is_capturing() {
                self.changes.capture(&self.table, STREAM_BYTES);
            }
            if switches && self.leave(leaving) {
                self.cuts.departures += 1;
                self.cuts.stage = Stage::HandedOver;
                self.mark_handed_over();
            }
        }
        if self.cuts.stage == Stage::HandedOver && !self.all_have_handed_over(self.cuts.departures) {
            return Some(self.paused_step());
        }
        if self.table.needs_tidying() {
            self.changes.tidy(&mut self.table, UNSTREAMED_BYTES_MAX);
        }
        if switches {
            self.enter();
        }
        self.cuts.stage = Stage::Running;
        self.cuts.count += 1;
        self.cuts.epoch = wanted;
        None
    }

    fn paused_step(&mut self) -> Step {
        self.telemetry().pulse.store(Pulse::Waiting as u32, Release);
        Step { ran: 0, idle: false, next_timer_us: None }
    }

    /// Marks this worker as running. The last worker to do so marks the device as running.
    fn mark_running(&mut self) {
        self.cuts.up_yet = true;
        let ready = self.cuts.meeting.ready.fetch_add(1, AcqRel) + 1;
        if ready == u64::from(self.segment.shape().workers) {
            let term = self.segment.node().term.load(Acquire);
            self.segment.device().running_term.store(term as u32, Release);
            self.bells.node.ring();
        }
    }

    /// Copies this worker's part of the cut, except for the actors.
    fn capture(&mut self, epoch: u64, inbox_end: u64) {
        self.cuts.is_streaming = true;
        let out = &mut self.cuts.tail;
        self.table.blocks.list_idle(&mut self.changes.to_close);
        self.changes.cut(&self.table, self.segment.node().whole.load(Relaxed) != 0, out);

        let mut queued = |phase, header: &Header, payload: &[u8]| {
            checkpoint::push_message(out, RecordKind::Queued, phase, header, payload);
        };
        self.outbox.here.for_each(|header, payload| queued(0, header, payload));
        self.inbox.for_each_until(inbox_end, |at| {
            // SAFETY: a whole message lies there until its credit is given back.
            let (header, payload) = unsafe { parts(at) };
            queued(0, header, payload);
        });
        // These come after the messages that have already reached the other workers' inboxes.
        for others in &self.outbox.others {
            others.for_each(|header, payload| queued(1, header, payload));
        }
        let least_us = self.segment.node().timers_replaced_us.load(Relaxed);
        let replaced_us =
            self.cuts.meeting.timers_removed_us.iter().map(|us| us.load(Relaxed)).fold(least_us, u64::max);
        self.segment.staging(self.index).host.0.timers_replaced_us.store(replaced_us, Relaxed);
        self.timers.capture(replaced_us, |due| checkpoint::push_timer(out, due.at_us, &due.header, &due.payload));
        for queue in [&self.outbox.replies, &self.outbox.away, &self.outbox.parked] {
            queue.for_each(|header, payload| checkpoint::push_message(out, RecordKind::Out, 0, header, payload));
        }
        let (ingress, egress, hlc) = (self.ingress.taken(), self.egress.pushed(), self.outbox.hlc.0);
        checkpoint::push_cut(out, &Cut { epoch, ring_pair: self.index as u32, ingress, egress, hlc });
    }

    /// Captures and streams more records, as far as the node has made room.
    fn stream(&mut self, now_us: u64) {
        let cuts = &mut self.cuts;
        if !cuts.is_streaming || cuts.stage != Stage::Running {
            return;
        }
        let words = &self.segment.staging(self.index).host.0;
        if let Some(since) = cuts.stood_us.take() {
            words.pause_ns.store(now_us.saturating_sub(since) * 1_000, Relaxed);
        }
        if self.changes.records.len() - cuts.streamed < STREAM_BYTES && self.changes.is_capturing() {
            self.changes.capture(&self.table, STREAM_BYTES);
            self.has_progressed = true;
        }
        let has_actors = !self.changes.is_capturing();
        let records = &mut self.changes.records;
        if has_actors {
            records.append(&mut cuts.tail);
        }
        let written = cuts.up.write(&records[cuts.streamed..records.len().min(cuts.streamed + STREAM_BYTES)]);
        if written > 0 {
            cuts.streamed += written;
            cuts.streamed_us = now_us;
            self.has_progressed = true;
        }
        if cuts.streamed >= records.len() / 4 * 3 {
            // Further records must begin at whole words.
            let dropped = cuts.streamed - cuts.streamed % size_of::<u64>();
            records.drain(..dropped);
            cuts.streamed -= dropped;
        }
        if has_actors && records.is_empty() {
            words.end.store(cuts.up.position(), Relaxed);
            // Release: a reader that sees the epoch also sees where it ends.
            words.epoch.store(cuts.epoch, Release);
            cuts.is_streaming = false;
            records.shrink_to(UNSTREAMED_BYTES_MAX);
            cuts.tail.shrink_to(UNSTREAMED_BYTES_MAX);
        }
        wake(&self.segment.node().parked, &*self.bells.node);
    }

    /// Returns whether a sweep must wait for the stream.
    pub(super) fn is_ahead_of_stream(&self, now_us: u64) -> bool {
        self.changes.is_capturing()
            && self.changes.records.len() - self.cuts.streamed > UNSTREAMED_BYTES_MAX
            && now_us.abs_diff(self.cuts.streamed_us) < STREAM_PATIENCE_US
    }

    /// Loads more of the device's initial state. Returns true once it is complete.
    fn load(&mut self) -> bool {
        let mut loading = self.cuts.loading.take().expect("the caller has looked");
        loading.bytes.clear();
        self.cuts.down.read(&mut loading.bytes, STREAM_BYTES);
        self.has_progressed = !loading.bytes.is_empty();
        let mut whole = false;
        let bytes = std::mem::take(&mut loading.bytes);
        let taken = loading.splitter.feed::<checkpoint::Error>(&bytes, |record, _| {
            whole |= matches!(record, Record::Cut(_));
            self.apply_record(record, Table::append);
            Ok(())
        });
        // The node has validated these records.
        taken.expect("the node sends valid records");
        loading.bytes = bytes;
        if whole {
            self.table.index_appended().expect(FITS_AGAIN);
            self.changes.size_list(&self.table);
            return true;
        }
        self.cuts.loading = Some(loading);
        false
    }

    /// Applies a record of the initial state or of an arriving shard. Returns the actor's slot if the record is an actor,
    /// which `create` adds to the table.
    pub(super) fn apply_record(
        &mut self,
        record: Record<'_>,
        create: fn(&mut Table, ActorId, usize) -> Option<NonNull<Slot>>,
    ) -> Option<NonNull<Slot>> {
        match record {
            Record::Actor { id, handled, faults, state } => {
                let type_index =
                    self.registry.index_of(id.type_id).expect("the node restores types that are registered");
                let slot = create(&mut self.table, id, type_index).expect(FITS_AGAIN);
                self.changes.create(slot);
                let loaded = if self.hot[type_index].packs {
                    self.restore_packed(slot, state)
                } else {
                    // SAFETY: the slot is fresh and its type's.
                    unsafe { self.scratch.load(&self.registry.types()[type_index], state, slot) }
                };
                let name = &self.registry.types()[type_index].schema.name;
                assert!(loaded, "a state of {name} {} is not a valid value of its type", id.key);
                // SAFETY: as above.
                let held = unsafe { &mut *slot.as_ptr() };
                (held.handled, held.faults) = (handled, faults);
                self.hot[type_index].actors += 1;
                self.count_for_tenant(id.type_id, type_index, true);
                return Some(slot);
            }
            // The message belongs to an actor that was stopped on a ring kernel.
            Record::Queued { header, payload, .. } | Record::Timer { header, payload, .. } if header.is_stopped() => {
                self.dead_letter(&header, payload, Reason::Stopped);
            }
            // A query or an order from the node, which a ring kernel had accepted. In the run queue it would be run as an
            // ordinary message.
            Record::Queued { header, .. } if header.is(Kind::Inspect) => {
                let answer = Header::new(Kind::Error, header.from(), header.to(), 0, Hlc(header.hlc));
                self.outbox.replies.push(&answer.with_reason(Reason::ConnectionLost), &[]);
            }
            Record::Queued { header, payload, .. } => {
                self.outbox.here.push(&header, payload);
                self.cuts.protect(&self.outbox.here);
            }
            Record::Timer { due_us, header, payload } => {
                self.timers.push(Due { at_us: due_us, header, payload: payload.into() });
            }
            Record::Out { header, payload } => match header.kind() {
                Some(Kind::Reply | Kind::Error | Kind::Inspected) => self.outbox.replies.push(&header, payload),
                // Its receiver may have moved to this device since.
                Some(Kind::Tell) => self.outbox.queue_of(&header).push(&header, payload),
                _ => self.outbox.away.push(&header, payload),
            },
            Record::Cut(cut) => self.outbox.hlc = self.outbox.hlc.max(Hlc(cut.hlc)),
            // The node never sends down removals from a checkpoint's base, or its own records.
            Record::Removed { .. } | Record::Node { .. } => {}
        }
        None
    }
}
