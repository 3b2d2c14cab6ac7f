//! How a worker measures its own work: it times a sample of its messages, and traces those that are marked.

use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::clock::{MonotonicClock, SteadyClock};
use ringhold_actor::id::Form;
use ringhold_actor::log_line::LINES_PER_MS;
use ringhold_actor::message::{Header, Reason};
use ringhold_actor::outbox::RunFlags;
use ringhold_actor::queue::parts;
use ringhold_actor::schema::packed::payload;

use super::Worker;
use crate::cpu::table::Slot;
use crate::segment::trace::{Event, Handled, TRACED_PER_MS};

/// The minimum interval between two timed messages. It keeps the cost of timing the same, however many messages there are.
const TIMING_INTERVAL_US: u64 = 16;

/// The sources of a step's messages, in the order in which they run. The sources take turns at being timed, because the first
/// messages of a step are often of one kind.
#[derive(Clone, Copy)]
pub(super) enum From {
    Here = 0,
    Siblings = 1,
    Outside = 2,
}
const FROM: usize = 3;

/// A batch ends early once its step has taken this long. That is checked after this many messages.
const LONG_STEP_US: u64 = 5_000;
pub(super) const CHECKED_MESSAGES: usize = 8;

/// How many messages may be skipped before one is timed.
const SKIPPED_MAX: u64 = 8;

#[derive(Default)]
pub(super) struct Watch {
    /// Without a clock, nothing is timed.
    clock: Option<MonotonicClock>,
    /// Whether a message is about to be timed, and how many to skip first.
    pub(super) is_due: bool,
    skip: u64,
    /// When the last message was timed.
    timed_us: u64,
    /// Whether this step should time a message, which source has the turn, and which source is running now.
    wanted: bool,
    turn: usize,
    from: usize,
    /// Messages since the last timed one, by source; and how many were timed since `enter`.
    untimed: [u64; FROM],
    timed: u64,
    /// How many messages each source had on its last turn.
    came: [u64; FROM],
    /// When the current step began, and whether the previous one ran anything.
    pub(super) step_us: u64,
    pub(super) worked: bool,
    /// How long the worker has had something to do.
    pub(super) busy_us: u64,
    /// The current millisecond, and how many more messages may be traced in it.
    traced_ms: u64,
    traces_left: u32,
    /// How many more lines handlers may log in it.
    lines_left: u32,
}

impl Watch {
    #[inline(always)]
    pub(super) fn begin_step(&mut self, now_us: u64) {
        if self.worked {
            self.busy_us += now_us.saturating_sub(self.step_us);
        }
        self.step_us = now_us;
        if self.wanted {
            // The source that had the turn delivered nothing, or is not being read now.
            self.turn = (self.turn + 1) % FROM;
        }
        self.wanted = self.clock.is_some() && now_us.wrapping_sub(self.timed_us) >= TIMING_INTERVAL_US;
    }

    /// Notes that messages from this source are about to run.
    #[inline(always)]
    pub(super) fn enter(&mut self, from: From) {
        self.from = from as usize;
        if self.wanted && self.turn == self.from {
            self.is_due = true;
            let random = (self.timed_us ^ self.step_us).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            self.skip = random % self.came[self.from].clamp(1, SKIPPED_MAX);
        }
    }

    /// Notes how many messages from the current source have run.
    #[inline(always)]
    pub(super) fn leave(&mut self, ran: usize) {
        self.untimed[self.from] += ran as u64 - self.timed;
        if self.wanted && self.turn == self.from {
            self.came[self.from] = ran as u64;
            if self.timed > 0 || ran == 0 {
                self.turn = (self.turn + 1) % FROM;
            }
            self.wanted = self.timed == 0;
            (self.is_due, self.timed) = (false, 0);
        }
    }

    pub(super) fn now_ns(&self) -> u64 {
        self.clock.map_or(self.step_us * 1_000, |clock| clock.now_ns())
    }

    fn update_time(&mut self) {
        let now_ms = self.step_us / 1_000;
        if now_ms != self.traced_ms {
            (self.traced_ms, self.traces_left, self.lines_left) = (now_ms, TRACED_PER_MS, LINES_PER_MS);
        }
    }

    /// Returns whether one more message may be traced in this millisecond.
    fn may_trace(&mut self) -> bool {
        self.update_time();
        let left = self.traces_left.checked_sub(1);
        self.traces_left = left.unwrap_or(0);
        left.is_some()
    }
}

impl Worker {
    /// Makes the worker time some of its messages with this clock.
    pub fn time_by(&mut self, clock: MonotonicClock) {
        self.watch.clock = Some(clock);
    }

    /// Whether a batch of which `ran` messages have run must end early. Otherwise slow handlers would delay the worker's output, and every
    /// commit of its device, by a whole batch.
    #[inline(always)]
    pub(super) fn must_end_batch(&self, ran: usize) -> bool {
        ran.is_multiple_of(CHECKED_MESSAGES) && self.is_step_long()
    }

    /// Reads the clock only while messages are timed or a cut waits. A sweep has its own pace.
    #[inline(always)]
    pub(super) fn is_step_long(&self) -> bool {
        (self.watch.is_due || self.cuts.is_requested(&self.segment))
            && self.cuts.meeting.sweeping.load(Relaxed) == 0
            && (self.watch.now_ns() / 1_000).saturating_sub(self.watch.step_us) > LONG_STEP_US
    }

    /// Runs a message, and notes how long it has waited and how long it takes.
    #[cold]
    #[inline(never)]
    pub(super) fn run_timed(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let (sent, to) = unsafe { (at.as_ref().hlc >> ringhold_actor::hlc::LOGICAL_BITS, at.as_ref().to()) };
        if self.watch.skip > 0 {
            self.watch.skip -= 1;
            return self.run_now(slot, at);
        }
        let begun = self.watch.now_ns();
        self.run_now(slot, at);
        let took = self.watch.now_ns().saturating_sub(begun);
        let times = std::mem::take(&mut self.watch.untimed[self.watch.from]) + 1;
        self.watch.timed += 1;
        let timings = &self.segment.worker(self.index).timings;
        timings.waits.record_alone(begun.saturating_sub(sent * 1_000), times);
        timings.handlers.record_alone(took, times);
        self.counts.from_future += u64::from(sent > begun / 1_000);
        if let Some(index) = self.registry.index_of(to.type_id) {
            self.hot[index].busy_ns += took * times;
        }
        self.watch.timed_us = begun / 1_000;
        // While messages take long, time every one.
        self.watch.is_due = took >= TIMING_INTERVAL_US * 1_000;
    }

    /// Runs a message that has a mark in its header, or an unexpected length, or may be packed.
    #[cold]
    #[inline(never)]
    pub(super) fn run_marked(&mut self, mut slot: NonNull<Slot>, mut at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        let (held, header) = unsafe { (slot.as_mut(), at.as_ref()) };
        let type_index = held.type_index as usize;
        if header.form().conflicts_with(Form::split(held.handled).1) {
            // The message was counted, but is not this actor's.
            held.handled -= 1;
            return self.not_handled(at, Reason::KeyCollision, None);
        }
        held.handled = header.form().join(held.handled);
        if header.len() != self.hot[type_index].plain as usize {
            let of = &self.registry.types()[type_index];
            // SAFETY: as for `run_on`.
            let Ok(plain) = (unsafe { self.scratch.plain_message(of, at) }) else {
                return self.not_handled(at, Reason::Malformed, None);
            };
            at = plain;
            // SAFETY: the scratch keeps the message until the next one runs.
            if payload::trailer(unsafe { parts(at) }.1, of.message_bytes) != Some(&[]) {
                let Some(asker) = self.forwarded_asker(at) else {
                    return self.not_handled(at, Reason::Malformed, None);
                };
                self.outbox.asker = asker;
                return self.handle_asked(slot, at, RunFlags::ASKED | RunFlags::HANDED_ON);
            }
        }
        let Some(hops) = header.hops().filter(|_| self.watch.may_trace()) else { return self.handle(slot, at) };
        let (span, to, sent) = (header.span(), header.to(), ringhold_actor::hlc::Hlc(header.hlc));
        let (asked, faults) = (header.is(ringhold_actor::message::Kind::Ask), self.counts.faults);
        self.outbox.trace(Some(hops + 1));
        let begun_ns = self.watch.now_ns();
        self.handle(slot, at);
        let ended_ns = self.watch.now_ns();
        self.outbox.trace(None);
        let traces = self.segment.traces();
        let (fault, worker) = (self.counts.faults > faults, self.index as u32);
        traces.write(Event::Handled(Handled { span, to, asked, fault, worker, sent, begun_ns, ended_ns }));
        for (led_to, later) in self.outbox.led_to.drain(..) {
            traces.write(Event::Sent { span: led_to, cause: span, later });
        }
    }

    /// Publishes the lines that this message's handler has logged.
    #[cold]
    pub(super) fn pass_on_log(&mut self, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let (actor, stamp) = (unsafe { at.as_ref() }.to(), self.outbox.now);
        self.watch.update_time();
        for line in self.outbox.logged.drain(..) {
            if self.watch.lines_left > 0 {
                self.watch.lines_left -= 1;
                self.segment.traces().write(Event::Logged { actor, stamp, line });
            }
        }
    }

    /// Records that a traced delayed message is due, and continues under another stamp.
    #[cold]
    pub(super) fn trace_timer(&self, set: &Header, sent: &Header) {
        self.segment.traces().write(Event::Due { span: sent.span(), was: set.span() });
    }
}
