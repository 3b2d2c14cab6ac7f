//! The recent metrics, slow asks and traces that nodes keep in memory, without a collector.
//!
//! Any node answers for the whole cluster. Times of day are in microseconds since the Unix epoch, unless their names end in `_ns`.

use std::time::Duration;

use ringhold_actor::histogram::Counts;
use ringhold_actor::id::TypeId;
use serde::{Deserialize, Serialize};

use super::{Key64, SilentNode};

/// The time that a [`Point`] covers.
pub const STEP: Duration = Duration::from_secs(10);
/// The time that an [`Hour`] covers.
pub const HOUR: Duration = Duration::from_secs(3_600);

/// A request for recent metrics, slow asks or traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub query: Query,
    /// Whether to include the whole cluster, or only the node that receives the request.
    pub all_nodes: bool,
    /// The number of the client's tenant. The client's node fills it in. The default tenant sees the actors of all.
    pub tenant: u8,
}

impl From<Query> for Request {
    /// Asks the whole cluster.
    fn from(query: Query) -> Request {
        Request { query, all_nodes: true, tenant: 0 }
    }
}

/// The kind of data that is requested. Each is answered with the [`Found`] of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The figures of the last hour. They are of all tenants, so only the default one may ask.
    History,
    /// The slowest asks of each hour.
    SlowAsks,
    /// The newest traces. Nodes without a collector trace messages for a while after this request.
    Traces,
    /// The spans of the trace with this id. It has the same effect.
    Trace(u128),
}

/// The response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    pub found: Found,
    /// Nodes whose part is missing: they did not respond.
    pub silent: Vec<SilentNode>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Found {
    /// The oldest first. A step that no node remembers has no point.
    History(Vec<Point>),
    /// The newest first. An hour without asks is left out.
    SlowAsks(Vec<Hour>),
    /// The newest first.
    Traces(Vec<Trace>),
    /// In the order in which they began. Empty if no node has the trace.
    Trace(Vec<Span>),
}

/// The metrics of one [`STEP`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// When the step ended: a multiple of [`STEP`].
    pub at_us: u64,
    /// Messages that actors have handled.
    pub handled: u64,
    /// Asks of clients that were answered.
    pub asks: u64,
    pub dead_letters: u64,
    /// How long the asks took that were timed: the buckets of [`Counts`] that are not empty, and their counts.
    pub latencies: Vec<(u8, u32)>,
}

impl Point {
    /// Estimates the time that this share of the asks stayed below. Returns `None` if no ask was timed.
    pub fn quantile(&self, share: f64) -> Option<Duration> {
        let mut counts = Counts::default();
        for &(bucket, count) in &self.latencies {
            *counts.buckets.get_mut(usize::from(bucket))? += u64::from(count);
        }
        counts.quantile(share)
    }
}

/// An actor as its tenant's clients name it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The id of the type itself, whichever the tenant.
    pub type_id: TypeId,
    pub key: Key64,
    pub tenant: String,
}

/// The slowest of the asks that were answered in one [`HOUR`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hour {
    /// When the hour began: a multiple of [`HOUR`].
    pub at_us: u64,
    /// The slowest first.
    pub asks: Vec<SlowAsk>,
}

/// An ask of a client, as the node saw it that has answered it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowAsk {
    /// When it came to the node.
    pub at_us: u64,
    /// The time from then until its answer left.
    pub took_us: u64,
    /// The actor that was asked.
    pub actor: Actor,
    pub node: String,
    /// `None` if no device of the node had the actor's shard.
    pub device: Option<String>,
    /// The name that the client gives itself.
    pub client: String,
    /// Whether the answer was an error.
    pub failed: bool,
    /// Where the time went, in order and in microseconds. The parts add up to `took_us`; none is zero.
    pub parts: Vec<(Part, u64)>,
    /// The node's other incidents during that time, as sentences.
    pub meanwhile: Vec<String>,
    /// Its trace, if it was traced. Nodes forget traces much sooner than slow asks.
    pub trace: Option<u128>,
}

/// A part of the time of an ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    HeldBack,
    /// Until a worker began the batch in which the answer was made.
    Queued,
    /// From then on.
    Handled,
    /// The same for a type of the grade `committed`.
    Committed,
    /// The answer does not say when the handler ran.
    Undivided,
}

impl Part {
    /// Describes this phase of the ask, for people.
    pub const fn what(self) -> &'static str {
        match self {
            Part::HeldBack => "held back until the node had room",
            Part::Queued => "waiting for the handler that answered",
            Part::Handled => "handled, and on the way out",
            Part::Committed => "handled, and waiting for the commit",
            Part::Undivided => "waiting for the answer",
        }
    }
}

/// A trace in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    pub id: u128,
    /// When its first span began.
    pub at_us: u64,
    /// The time from then until its last span ended.
    pub took_us: u64,
    /// The receiver of its first message.
    pub actor: Actor,
    pub spans: u32,
    /// Whether any span has failed.
    pub failed: bool,
}

/// A span of a trace: see `docs/traces.md`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    pub id: u64,
    /// The span around it or, of a message, the one that it was sent in. That may be a caller's, which no node has.
    pub parent: Option<u64>,
    pub kind: SpanKind,
    pub actor: Actor,
    pub node: String,
    /// Of a handler: the device and the worker that ran it.
    pub ran_on: Option<(String, u32)>,
    /// When it began, by the clock of its node.
    pub at_ns: u64,
    pub took_ns: u64,
    /// How much of that the client had to wait until the node accepted the message.
    pub held_ns: u64,
    pub failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpanKind {
    /// An ask of a client, from its arrival to its answer.
    Ask,
    /// Any other message, from when it was sent until it was handled.
    Message,
    Handler,
}
