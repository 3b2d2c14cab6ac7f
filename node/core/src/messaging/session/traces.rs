//! Decides which of a client's messages are traced, and tracks its unanswered traced asks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering::Acquire, Ordering::Relaxed, Ordering::Release};

use parking_lot::Mutex;
use ringhold_actor::clock::{MonotonicClock, SteadyClock};
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind};
use ringhold_wire::frame::session_and_number;
use ringhold_wire::trace::TraceContext;

use crate::runtime::tracer::{Caller, Origin, Tracer};

/// The maximum number of a client's unanswered traced asks. The traces of older asks lack the ask's span.
const TRACED_ASKS_MAX: usize = 64;

/// The tracing state of one session.
#[derive(Default)]
pub(crate) struct Traces {
    decides: AtomicBool,
    /// Whether the client has ever sent a span.
    any_noted: AtomicBool,
    /// The low half of a message's number, and the span that the client sends it in.
    noted: Mutex<Option<(u32, TraceContext)>>,
    /// The unanswered traced asks, newest first: the low half of the number, the span, and the actor.
    waiting: Mutex<VecDeque<(u32, u64, ActorId)>>,
    any_waits: AtomicBool,
}

impl Traces {
    /// Records whether the client decides which of its messages are traced.
    pub fn set_client_decides(&self, decides: bool) {
        self.decides.store(decides, Relaxed);
    }

    /// Notes the span in which the client sends its next message.
    pub fn note(&self, header: &Header, context: &[u8]) {
        let next = session_and_number(header.from()).1.wrapping_add(1);
        self.any_noted.store(true, Relaxed);
        *self.noted.lock() = TraceContext::from_bytes(context).map(|context| (next, context));
    }

    /// Returns whether any message of the current frame may be traced.
    pub fn may_have_any(&self, tracer: &Tracer) -> bool {
        tracer.begins_traces() || tracer.is_on() && self.decides.load(Relaxed)
    }

    /// Returns the trace that a message belongs to, if it is to be traced.
    pub fn origin(&self, header: &Header, tracer: &Tracer) -> Option<Origin> {
        let (_, number) = session_and_number(header.from());
        if self.any_noted.load(Relaxed)
            && let Some((noted, context)) = *self.noted.lock()
            && noted == number
        {
            return tracer.samples(header.span(), Caller::Recorded(context));
        }
        let caller = if self.decides.load(Relaxed) { Caller::NotRecorded } else { Caller::InNoTrace };
        tracer.samples(header.span(), caller).filter(|_| !header.is(Kind::Inspect) && !header.is(Kind::Every))
    }

    /// Remembers the span of a traced ask until its answer.
    pub(super) fn begin_ask(&self, header: &Header, span: u64) {
        let (_, number) = session_and_number(header.from());
        let mut waiting = self.waiting.lock();
        waiting.truncate(TRACED_ASKS_MAX - 1);
        waiting.push_front((number, span, header.to()));
        self.any_waits.store(true, Release);
    }

    /// Ends the span of an ask if it is traced, and returns its trace.
    #[inline]
    pub(super) fn end_ask(&self, answer: &Header, tracer: &Tracer) -> Option<u128> {
        if self.any_waits.load(Acquire) { self.end_waiting(answer, tracer) } else { None }
    }

    fn end_waiting(&self, answer: &Header, tracer: &Tracer) -> Option<u128> {
        let (_, number) = session_and_number(answer.to());
        let mut waiting = self.waiting.lock();
        let at = waiting.iter().position(|(waits, ..)| *waits == number)?;
        let (_, span, to) = waiting.remove(at)?;
        self.any_waits.store(!waiting.is_empty(), Release);
        let now_ns = MonotonicClock::of_this_process().now_ns();
        tracer.answered(span, to, answer.is(Kind::Error), now_ns)
    }
}
