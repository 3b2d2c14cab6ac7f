//! The events of traced messages. The device records them while it runs, and the node turns them into spans.
//!
//! A traced message has a mark in its header: see [`Header::hops`](ringhold_actor::message::Header::hops). A device that runs one records when it began and ended, marks
//! the messages that the handler sends, and records which message led to which. It writes into a ring and never waits: records
//! that the node does not read in time are overwritten, and counted as lost. The lines that handlers log take the same path.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, fence};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key, TypeId};
use ringhold_actor::log_line::LogLine;

use crate::segment::Segment;
use crate::segment::ring::Line;

pub use ringhold_actor::outbox::{LATER_ONE_IN, TRACED_PER_MS};

/// Records in a device's ring.
pub const RECORDS: usize = 4096;

/// The ring. `kernels/cuda/telemetry.cuh` writes it too.
#[repr(C, align(128))]
pub struct Traces {
    /// Records that CPU workers have begun. A ring kernel counts its own.
    begun: Line<AtomicU64>,
    records: [Words; RECORDS],
}

#[repr(C)]
#[derive(Default)]
struct Words {
    /// The record's number, from 1; zero while it is being written.
    number: AtomicU64,
    about: [AtomicU64; 7],
}
const _: () = assert!(size_of::<Words>() == 64 && std::mem::offset_of!(Traces, records) == 128);

/// An event of a traced message. Messages are identified by their [span](ringhold_actor::message::Header::span).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants' documentation describes their fields")]
pub enum Event {
    /// A handler has run.
    Handled(Handled),
    /// The handler of `cause` has sent another message, with a delay if `later` is set.
    Sent { span: u64, cause: u64, later: bool },
    /// The delayed message `was` is due, and continues under another stamp.
    Due { span: u64, was: u64 },
    /// A handler has logged a line, in the run with this stamp.
    Logged { actor: ActorId, stamp: Hlc, line: LogLine },
}

/// A run of a handler for a traced message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handled {
    /// The message's span.
    pub span: u64,
    /// The message's receiver.
    pub to: ActorId,
    /// Whether the message was an ask.
    pub asked: bool,
    /// Whether the handler faulted.
    pub fault: bool,
    /// The worker that ran the handler.
    pub worker: u32,
    /// The message's stamp, which holds the time at which it was sent or reached the node.
    pub sent: Hlc,
    /// When the handler began, in nanoseconds since the Unix epoch.
    pub begun_ns: u64,
    /// When the handler returned.
    pub ended_ns: u64,
}

const HANDLED: u64 = 1;
const SENT: u64 = 2;
const LATER: u64 = 3;
const DUE: u64 = 4;
const LOGGED: u64 = 5;
const FAULT: u64 = 1 << 8;
const ASKED: u64 = 1 << 9;

impl Event {
    fn to_words(self) -> [u64; 7] {
        match self {
            Event::Handled(h) => {
                let flags = if h.fault { FAULT } else { 0 } | if h.asked { ASKED } else { 0 };
                let about = HANDLED | flags | u64::from(h.worker) << 16 | u64::from(h.to.type_id.0) << 32;
                [about, h.span, h.to.key.0, h.sent.0, h.begun_ns, h.ended_ns, 0]
            }
            Event::Sent { span, cause, later } => [if later { LATER } else { SENT }, span, cause, 0, 0, 0, 0],
            Event::Due { span, was } => [DUE, span, was, 0, 0, 0, 0],
            Event::Logged { actor, stamp, line: LogLine { which, values: [a, b, c] } } => {
                let about = LOGGED | u64::from(which) << 8 | u64::from(actor.type_id.0) << 32;
                [about, actor.key.0, stamp.0, a, b, c, 0]
            }
        }
    }

    fn from_words([about, span, key, sent, begun_ns, ended_ns, _]: [u64; 7]) -> Option<Event> {
        Some(match about & 0xff {
            HANDLED => Event::Handled(Handled {
                span,
                to: ActorId::new(TypeId((about >> 32) as u32), Key(key)),
                asked: about & ASKED != 0,
                fault: about & FAULT != 0,
                worker: (about >> 16) as u32 & 0xffff,
                sent: Hlc(sent),
                begun_ns,
                ended_ns,
            }),
            kind @ (SENT | LATER) => Event::Sent { span, cause: key, later: kind == LATER },
            DUE => Event::Due { span, was: key },
            LOGGED => Event::Logged {
                actor: ActorId::new(TypeId((about >> 32) as u32), Key(span)),
                stamp: Hlc(key),
                line: LogLine { which: (about >> 8) as u32 & 0xff_ffff, values: [sent, begun_ns, ended_ns] },
            },
            _ => return None,
        })
    }
}

impl Traces {
    pub(crate) fn write(&self, event: Event) {
        let number = self.begun.0.fetch_add(1, Relaxed);
        let record = &self.records[number as usize % RECORDS];
        record.number.store(0, Relaxed);
        // A reader that sees a word of this record must not mistake it for a word of the previous one.
        fence(Release);
        record.about.iter().zip(event.to_words()).for_each(|(word, value)| word.store(value, Relaxed));
        record.number.store(number + 1, Release);
    }
}

/// Reads a device's ring.
#[derive(Default)]
pub struct Reader {
    term: u64,
    next: u64,
    /// Records that were overwritten before they were read.
    pub lost: u64,
}

impl Reader {
    /// Calls `f` on every event that was written since the last call.
    pub fn read(&mut self, segment: &Segment, mut f: impl FnMut(Event)) {
        // Each host numbers its records from 1.
        let term = segment.node().term.load(Acquire);
        if self.term != term {
            (self.term, self.next) = (term, 0);
        }
        let traces = segment.traces();
        // Two rounds at most, or a busy device could keep the caller here.
        for _ in 0..2 * RECORDS {
            let record = &traces.records[self.next as usize % RECORDS];
            let number = record.number.load(Acquire);
            if number <= self.next {
                return;
            }
            if number > self.next + 1 {
                // The writers have wrapped around. The next slot has the oldest record that may be left.
                let gone = number - RECORDS as u64;
                self.lost += gone - self.next;
                self.next = gone;
                continue;
            }
            self.next = number;
            let words = std::array::from_fn(|word| record.about[word].load(Relaxed));
            fence(Acquire);
            match Event::from_words(words).filter(|_| record.number.load(Relaxed) == number) {
                Some(event) => f(event),
                None => self.lost += 1,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::outbox::Owners;

    use super::*;
    use crate::segment::Shape;

    fn event(n: u64) -> Event {
        let handled = Handled {
            span: n,
            to: ActorId::new(TypeId(7), Key(n)),
            asked: n.is_multiple_of(2),
            fault: n.is_multiple_of(3),
            worker: 1_023,
            sent: Hlc(5),
            begun_ns: 6,
            ended_ns: 7,
        };
        match n % 5 {
            4 => Event::Logged { actor: handled.to, stamp: Hlc(n), line: LogLine::new(7).with(0, n).with(2, -5i8) },
            0 => Event::Sent { span: n, cause: n + 1, later: n.is_multiple_of(5) },
            1 => Event::Due { span: n, was: n + 1 },
            _ => Event::Handled(handled),
        }
    }

    #[test]
    fn what_is_written_is_read_once_and_what_is_lost_is_counted() {
        let segment = Segment::create(Shape::default(), 0, &Owners::all_here(1)).unwrap();
        let (mut reader, mut read) = (Reader::default(), Vec::new());
        let mut look = |reader: &mut Reader| {
            read.clear();
            reader.read(&segment, |event| read.push(event));
            read.clone()
        };
        assert_eq!(look(&mut reader), []);
        (1..=9).for_each(|n| segment.traces().write(event(n)));
        assert_eq!(look(&mut reader), (1..=9).map(event).collect::<Vec<_>>());
        assert_eq!(look(&mut reader), []);
        (0..RECORDS as u64 + 5).for_each(|n| segment.traces().write(event(n)));
        assert_eq!((look(&mut reader).len(), reader.lost), (RECORDS, 5));
        segment.reset_telemetry();
        segment.node().term.store(1, Relaxed);
        segment.traces().write(event(1));
        assert_eq!(look(&mut reader), [event(1)], "of another host");
    }
}
