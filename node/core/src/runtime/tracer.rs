//! Tracks traced messages, and builds spans from the events that the node and its devices report.
//!
//! A message is identified by its [span](ringhold_actor::message::Header::span), which is also the id of its span in
//! the trace. That span lasts from when the message was sent, or reached the node, until it was handled or, for an ask,
//! answered. The handler's span is its child. An ask has the caller's span as its parent. A tell has no parent: it is
//! linked to the span in which it was sent, in the same trace. A message that an actor sends with a delay begins a new
//! trace.
//!
//! With a collector, a [`Sampler`] decides which messages are traced. Without one, messages are traced only for a while
//! after someone reads the traces. In both cases the newest spans are kept.

mod watch;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, MutexGuard};
use ringhold_actor::id::{ActorId, FullKey, Key, KeyType, TypeId};
use ringhold_kernels::trace::{Event, Handled};
use ringhold_wire::trace::TraceContext;

use watch::Watch;

/// The maximum number of tracked messages. At least the newest half of this number is always kept.
const FOLLOWED_MAX: usize = 1 << 16;
/// The maximum number of spans waiting for export.
const WAITING_MAX: usize = 1 << 13;
/// The number of recent spans kept for reading.
const RECENT_MAX: usize = 1 << 12;
const _: () = assert!(RECENT_MAX * size_of::<Span>() <= 832 << 10);
/// How many times a device's event is retried while its message is not known yet.
const TRIES_MAX: u8 = 5;

/// A span of a trace.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    pub context: TraceContext,
    pub parent: Option<u64>,
    pub link: Option<TraceContext>,
    pub kind: SpanKind,
    pub to: ActorId,
    pub start_ns: u64,
    pub end_ns: u64,
    pub failed: bool,
    /// How long the node made the client wait before it accepted the message, because a queue was full.
    pub held_ns: u64,
    pub device: Option<OfDevice>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// A client's ask, from its arrival to its answer.
    Ask,
    /// Any other message, from when it was sent until it was handled.
    Message,
    Handler,
}

/// Where a handler ran.
#[derive(Clone, Debug, PartialEq)]
pub struct OfDevice {
    pub name: String,
    pub worker: u32,
    /// The maximum error of the span's times, if the device has its own clock.
    pub clock_error_ns: Option<u64>,
}

/// A tracked message.
#[derive(Clone, Copy, Debug)]
struct Followed {
    trace: u128,
    /// The span in which the message was sent.
    cause: Option<TraceContext>,
    /// For an ask, when it was accepted.
    asked_ns: Option<u64>,
    /// See [`Span::held_ns`].
    held_ns: u64,
}

#[derive(Default)]
struct Table {
    /// The older half is dropped when the newer one is full.
    newer: HashMap<u64, Followed>,
    older: HashMap<u64, Followed>,
    /// Events whose messages are not known yet.
    early: VecDeque<(Event, OfDevice, u8)>,
}

impl Table {
    fn get(&self, span: u64) -> Option<Followed> {
        self.newer.get(&span).or_else(|| self.older.get(&span)).copied()
    }

    fn insert(&mut self, span: u64, followed: Followed) {
        if self.newer.len() >= FOLLOWED_MAX / 2 {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(span, followed);
    }
}

/// Decides which traces are recorded. All of OpenTelemetry's standard samplers are of this form: see
/// <https://opentelemetry.io/docs/specs/otel/trace/sdk/#sampling>.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampler {
    /// Whether to follow the caller's sampling decision, if there is a caller.
    pub follows_parent: bool,
    /// The sampling probability for all other traces, from 0 to 1.
    pub ratio: f64,
}

impl Sampler {
    /// Follows the caller's decision, and records one in `count` of the other traces, or none if `count` is zero.
    pub fn one_in(count: u64) -> Sampler {
        Sampler { follows_parent: true, ratio: if count == 0 { 0.0 } else { 1.0 / count as f64 } }
    }

    /// Returns whether to record a trace. `parent` is the caller's decision, if there is a caller.
    ///
    /// The decision is derived from the trace id as in OpenTelemetry's SDKs, so that all nodes and programs with the
    /// same ratio agree.
    fn samples(&self, trace: u128, parent: Option<bool>) -> bool {
        let bound = || (self.ratio * (1u64 << 63) as f64) as u64;
        parent.filter(|_| self.follows_parent).unwrap_or_else(|| (trace as u64 >> 1) < bound())
    }
}

/// The trace context that a client sends with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// The client sent the message outside any trace.
    InNoTrace,
    NotRecorded,
    /// The client records the trace, and sent the message in this span.
    Recorded(TraceContext),
}

/// The trace that a client's traced message belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub trace: u128,
    /// The span in which the message was sent, if the client has one.
    pub cause: Option<TraceContext>,
}

/// Tracks traced messages and builds their spans: see the module's documentation.
#[derive(Default)]
pub struct Tracer {
    /// Set once spans are exported.
    sampler: OnceLock<Sampler>,
    watch: Watch,
    names: OnceLock<BTreeMap<TypeId, (String, KeyType)>>,
    table: Mutex<Table>,
    /// The `Text` and `Uuid` keys of traced messages, by span: the newer half, and the older one.
    keys: Mutex<[HashMap<u64, FullKey>; 2]>,
    waiting: Mutex<VecDeque<Span>>,
    /// The recent spans, oldest first.
    recent: Mutex<VecDeque<Span>>,
    spans: AtomicU64,
    dropped: AtomicU64,
}

/// Returns the span id of a message's handler.
const fn handler_of(span: u64) -> u64 {
    span ^ 0x5bd1_e995_0000_0000
}

impl Tracer {
    /// Starts tracing for a collector. `names` contains the name and the key type of each actor type.
    pub fn begin(&self, sampler: Sampler, names: BTreeMap<TypeId, (String, KeyType)>) {
        let _ = self.names.set(names);
        let _ = self.sampler.set(sampler);
    }

    /// Returns whether messages are being traced.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.exports() || self.is_watched()
    }

    #[inline]
    fn exports(&self) -> bool {
        self.sampler.get().is_some()
    }

    /// Returns whether messages are being traced only because someone has read the traces.
    #[inline]
    pub fn is_watched(&self) -> bool {
        self.watch.is_on()
    }

    /// Returns whether a message outside any trace may begin a new trace now.
    #[inline]
    pub fn begins_traces(&self) -> bool {
        self.exports() || self.watch.has_turn()
    }

    /// Turns tracing on for a while, unless it is already on for a collector. `now_us` is the wall-clock time.
    pub fn watch(&self, now_us: u64) {
        if !self.exports() {
            self.watch.renew(now_us);
        }
    }

    /// While traces are watched, allows one more trace to begin. Stops tracing once the watch has expired.
    pub fn tick(&self, now_us: u64) {
        if self.watch.tick(now_us) {
            *self.table.lock() = Table::default();
        }
    }

    /// Returns how many spans were exported, or are about to be.
    pub fn spans(&self) -> u64 {
        self.spans.load(Relaxed)
    }

    /// Returns how many spans and events were dropped before reaching the collector.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    pub fn count_dropped(&self, count: u64) {
        if self.exports() {
            self.dropped.fetch_add(count, Relaxed);
        }
    }

    /// Returns the name of an actor's type.
    pub fn name_of(&self, to: ActorId) -> &str {
        self.names.get().and_then(|names| names.get(&to.type_id)).map_or("unknown", |(name, _)| name.as_str())
    }

    /// Remembers the text of the key to which a traced message is sent, for the export of its spans.
    pub fn name(&self, span: u64, key: FullKey) {
        if self.exports() && key.text().is_some_and(|text| Key::hashed(text) == key.key) {
            let [newer, older] = &mut *self.keys.lock();
            if newer.len() >= WAITING_MAX {
                *older = std::mem::take(newer);
            }
            newer.insert(span, key);
        }
    }

    /// Returns the key of a span's actor. Devices report only hashes, so the text is known only after [`Tracer::name`].
    pub fn key_of(&self, span: &Span) -> FullKey {
        let message = if span.kind == SpanKind::Handler { handler_of(span.context.span) } else { span.context.span };
        let named = self.keys.lock().iter().find_map(|keys| keys.get(&message).cloned());
        let of = self.names.get().and_then(|names| names.get(&span.to.type_id));
        named.unwrap_or_else(|| of.map_or(KeyType::Untyped, |(_, key)| *key).without_text(span.to.key))
    }

    /// Decides whether to trace a client's message. `hash` is the message's hash.
    pub fn samples(&self, hash: u64, caller: Caller) -> Option<Origin> {
        let (origin, parent) = match caller {
            Caller::Recorded(cause) => (Origin { trace: cause.trace, cause: Some(cause) }, Some(true)),
            Caller::NotRecorded => (Origin { trace: new_trace(hash), cause: None }, Some(false)),
            Caller::InNoTrace => (Origin { trace: new_trace(hash), cause: None }, None),
        };
        let is_traced = match self.sampler.get() {
            Some(sampler) => sampler.samples(origin.trace, parent),
            None => self.is_watched() && parent.unwrap_or_else(|| self.watch.has_turn()),
        };
        is_traced.then_some(origin)
    }

    /// Decides whether to trace a message that another node traces.
    pub fn continues(&self, cause: TraceContext) -> bool {
        self.sampler.get().map_or(self.is_watched(), |sampler| sampler.samples(cause.trace, Some(true)))
    }

    /// Starts tracking a client's message, which waited `held_ns` before it was accepted.
    pub fn follow_client(&self, span: u64, Origin { trace, cause }: Origin, asked_ns: Option<u64>, held_ns: u64) {
        if cause.is_none() {
            self.watch.take_turn();
        }
        self.table.lock().insert(span, Followed { trace, cause, asked_ns, held_ns });
    }

    /// Starts tracking a message from another node.
    pub fn follow(&self, span: u64, cause: TraceContext) {
        self.table.lock().insert(span, Followed { trace: cause.trace, cause: Some(cause), asked_ns: None, held_ns: 0 });
    }

    /// Returns the span that a message was sent in.
    pub fn cause_of(&self, span: u64) -> Option<TraceContext> {
        self.table.lock().get(span)?.cause
    }

    /// Returns a message's trace context, if the message is traced.
    pub fn place_of(&self, span: u64) -> Option<TraceContext> {
        let is_on = self.is_on();
        is_on
            .then(|| self.table.lock().get(span))
            .flatten()
            .map(|followed| TraceContext { trace: followed.trace, span })
    }

    /// Ends the span of an answered ask, and returns its trace id.
    pub fn answered(&self, span: u64, to: ActorId, failed: bool, now_ns: u64) -> Option<u128> {
        let Some(Followed { trace, cause, asked_ns: Some(asked_ns), held_ns }) = self.table.lock().get(span) else {
            return None;
        };
        self.finish(Span {
            context: TraceContext { trace, span },
            parent: cause.map(|cause| cause.span),
            link: None,
            kind: SpanKind::Ask,
            to,
            start_ns: asked_ns.saturating_sub(held_ns),
            end_ns: now_ns,
            failed,
            held_ns,
            device: None,
        });
        Some(trace)
    }

    /// Processes a device's events about traced messages.
    pub fn hear(&self, events: impl IntoIterator<Item = Event>, device: &OfDevice) {
        let mut table = self.table.lock();
        let early: Vec<_> = table.early.drain(..).collect();
        for (event, device, tries) in early {
            self.take(&mut table, event, &device, tries);
        }
        events.into_iter().for_each(|event| self.take(&mut table, event, device, 0));
    }

    fn take(&self, table: &mut Table, event: Event, device: &OfDevice, tries: u8) {
        let known = match event {
            Event::Handled(handled) => {
                table.get(handled.span).map(|followed| self.handled(&handled, followed, device)).is_some()
            }
            Event::Sent { span, cause, later } => match table.get(cause) {
                Some(Followed { trace, .. }) => {
                    let cause = TraceContext { trace, span: handler_of(cause) };
                    // Keep the half of the id that sampling uses, so that other nodes decide as they did for the cause.
                    let half = u128::from(u64::MAX);
                    let trace = if later { new_trace(span) & !half | trace & half } else { trace };
                    table.insert(span, Followed { trace, cause: Some(cause), asked_ns: None, held_ns: 0 });
                    true
                }
                None => false,
            },
            Event::Due { span, was } => table.get(was).map(|followed| table.insert(span, followed)).is_some(),
            // The device has already logged this line.
            Event::Logged { .. } => true,
        };
        if known {
            return;
        }
        match tries < TRIES_MAX && table.early.len() < WAITING_MAX {
            true => table.early.push_back((event, device.clone(), tries + 1)),
            false => self.count_dropped(1),
        }
    }

    fn handled(&self, handled: &Handled, followed: Followed, device: &OfDevice) {
        let Followed { trace, cause, asked_ns, held_ns } = followed;
        let Handled { span, to, sent, begun_ns, ended_ns, fault, worker, .. } = *handled;
        if asked_ns.is_none() {
            self.finish(Span {
                context: TraceContext { trace, span },
                parent: None,
                link: cause,
                kind: SpanKind::Message,
                to,
                start_ns: (sent.us() * 1_000).min(begun_ns).saturating_sub(held_ns),
                end_ns: ended_ns,
                failed: fault,
                held_ns,
                device: None,
            });
        }
        self.finish(Span {
            context: TraceContext { trace, span: handler_of(span) },
            parent: Some(span),
            link: None,
            kind: SpanKind::Handler,
            to,
            start_ns: begun_ns,
            end_ns: ended_ns,
            failed: fault,
            held_ns: 0,
            device: Some(OfDevice { worker, ..device.clone() }),
        });
    }

    fn finish(&self, span: Span) {
        if self.exports() {
            self.export(span.clone());
        }
        let mut recent = self.recent.lock();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(span);
    }

    /// Returns the recent spans, oldest first. No span can finish while the guard is held.
    pub fn recent(&self) -> MutexGuard<'_, VecDeque<Span>> {
        self.recent.lock()
    }

    fn export(&self, span: Span) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            return self.count_dropped(1);
        }
        waiting.push_back(span);
        self.spans.fetch_add(1, Relaxed);
    }

    /// Removes and returns up to `most` finished spans.
    pub fn finished(&self, most: usize) -> Vec<Span> {
        let mut waiting = self.waiting.lock();
        let count = waiting.len().min(most);
        waiting.drain(..count).collect()
    }
}

/// Derives the id of a new trace from the hash of its first message.
fn new_trace(hash: u64) -> u128 {
    use std::hash::{BuildHasher, RandomState};
    // Two per-process seeds, so that trace ids from different nodes and runs do not collide.
    static SEEDS: OnceLock<[u64; 2]> = OnceLock::new();
    let seeds = SEEDS.get_or_init(|| [(); 2].map(|()| RandomState::new().hash_one(0)));
    // Use the cheap finalizer of MurmurHash3, because this runs for every client message.
    let [high, low] = seeds.map(|seed| {
        let mixed = (hash ^ seed ^ (hash ^ seed) >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        let mixed = (mixed ^ mixed >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        u128::from(mixed ^ mixed >> 33)
    });
    (high << 64 | low).max(1)
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;

    use super::*;

    fn exporting() -> Tracer {
        let tracer = Tracer::default();
        tracer.begin(Sampler::one_in(1), BTreeMap::new());
        tracer
    }

    fn handled(span: u64) -> Event {
        Event::Handled(Handled {
            span,
            to: ActorId::new(TypeId(1), Key(span)),
            asked: false,
            fault: false,
            worker: 3,
            sent: Hlc::at_us(10),
            begun_ns: 12_000,
            ended_ns: 15_000,
        })
    }

    #[test]
    fn a_trace_follows_an_ask_and_what_it_leads_to() {
        let tracer = exporting();
        let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
        let caller = TraceContext { trace: 7, span: 8 };
        // A device's events may arrive before the node has recorded the ask.
        tracer.hear([handled(101), Event::Sent { span: 103, cause: 101, later: false }, handled(103)], &device);
        assert_eq!(tracer.finished(9), []);
        tracer.follow_client(101, Origin { trace: caller.trace, cause: Some(caller) }, Some(9_000), 2_500);
        tracer.hear([], &device);
        tracer.answered(101, ActorId::new(TypeId(1), Key(101)), false, 20_000);
        let spans = tracer.finished(9);
        let found: Vec<_> = spans.iter().map(|s| (s.kind, s.context.span, s.parent, s.link.map(|l| l.span))).collect();
        let (first, second) = (handler_of(101), handler_of(103));
        let expected = [
            (SpanKind::Handler, first, Some(101), None),
            (SpanKind::Message, 103, None, Some(first)),
            (SpanKind::Handler, second, Some(103), None),
            (SpanKind::Ask, 101, Some(8), None),
        ];
        assert_eq!(found, expected);
        assert!(spans.iter().all(|span| span.context.trace == 7));
        assert_eq!((spans[3].start_ns, spans[3].end_ns, tracer.spans(), tracer.dropped()), (6_500, 20_000, 4, 0));
        assert_eq!(spans.iter().map(|span| span.held_ns).collect::<Vec<_>>(), [0, 0, 0, 2_500]);
    }

    #[test]
    fn the_spans_of_a_message_have_the_text_of_its_key() {
        let tracer = exporting();
        let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
        let key = KeyType::Text(20).parse("ada@example.com").unwrap();
        tracer.name(1, key.clone());
        tracer.follow_client(1, Origin { trace: 7, cause: None }, None, 0);
        tracer.hear([handled(1), Event::Sent { span: 5, cause: 1, later: false }, handled(5)], &device);
        let is_named: Vec<bool> = tracer.finished(9).iter().map(|span| tracer.key_of(span) == key).collect();
        assert_eq!(is_named, [true, true, false, false]);
    }

    #[test]
    fn a_message_with_a_delay_begins_a_trace_that_is_linked() {
        let tracer = exporting();
        let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
        tracer.follow_client(1, Origin { trace: 7, cause: None }, None, 0);
        tracer.hear([handled(1), Event::Sent { span: 5, cause: 1, later: true }], &device);
        tracer.hear([Event::Due { span: 3, was: 5 }, handled(3)], &device);
        let spans = tracer.finished(9);
        let (first, later) = (&spans[0], &spans[2]);
        assert_ne!(first.context.trace, later.context.trace);
        assert_eq!(later.link.unwrap(), TraceContext { trace: first.context.trace, span: handler_of(1) });
    }

    #[test]
    fn what_is_never_explained_is_dropped_and_counted() {
        let tracer = exporting();
        let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
        tracer.hear([handled(5)], &device);
        (0..TRIES_MAX).for_each(|_| tracer.hear([], &device));
        assert_eq!((tracer.finished(9).len(), tracer.dropped()), (0, 1));
    }

    #[test]
    fn without_a_collector_one_trace_begins_in_each_tick_until_nothing_reads_them() {
        let tracer = Tracer::default();
        let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
        let caller = Caller::Recorded(TraceContext { trace: 7, span: 8 });
        let send = |caller, spans: std::ops::Range<u64>| {
            for span in spans {
                if let Some(origin) = tracer.samples(span, caller) {
                    tracer.follow_client(span, origin, None, 0);
                    tracer.hear([handled(span)], &device);
                }
            }
            tracer.recent().len()
        };
        tracer.watch(0);
        tracer.tick(29_000_000);
        assert_eq!((send(caller, 1..4), send(Caller::InNoTrace, 4..100)), (6, 8));
        assert_eq!(send(caller, 100..5_000), RECENT_MAX);
        assert_eq!((tracer.finished(9).len(), tracer.spans()), (0, 0), "nothing is exported");
        tracer.tick(30_000_000);
        assert!(!tracer.is_on() && !tracer.begins_traces() && tracer.samples(1, caller).is_none());
    }

    #[test]
    fn a_ratio_is_the_probability_that_a_trace_is_recorded() {
        for ratio in [0.0, 0.001, 0.4, 0.7, 1.0] {
            let tracer = Tracer::default();
            tracer.begin(Sampler { follows_parent: false, ratio }, BTreeMap::new());
            const COUNT: u64 = 100_000;
            let hash = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
            let sampled =
                (0..COUNT).filter(|number| tracer.samples(hash(*number), Caller::InNoTrace).is_some()).count();
            let off = (sampled as f64 / COUNT as f64 - ratio).abs();
            assert!(off < 0.01, "{sampled} of {COUNT} at {ratio}");
        }
    }

    #[test]
    fn a_callers_decision_counts_only_where_the_sampler_follows_it() {
        // The lowest and the highest id, as the ratio sampler compares them.
        let [first, last] = [TraceContext { trace: 1, span: 2 }, TraceContext { trace: u128::MAX, span: 2 }];
        let sampled = |follows_parent, ratio| {
            let tracer = Tracer::default();
            tracer.begin(Sampler { follows_parent, ratio }, BTreeMap::new());
            let callers = [Caller::Recorded(first), Caller::Recorded(last), Caller::NotRecorded];
            assert_eq!(tracer.continues(last), tracer.samples(5, callers[1]).is_some(), "nodes decide alike");
            callers.map(|caller| tracer.samples(5, caller).is_some())
        };
        assert_eq!([sampled(true, 0.0), sampled(true, 1.0)], [[true, true, false]; 2]);
        assert_eq!((sampled(false, 0.0), sampled(false, 1.0)), ([false; 3], [true; 3]));
        assert_eq!(sampled(false, 0.5)[..2], [true, false]);
        let tracer = Tracer::default();
        assert_eq!(tracer.samples(5, Caller::Recorded(first)), None, "nothing is traced before it begins");
    }
}
