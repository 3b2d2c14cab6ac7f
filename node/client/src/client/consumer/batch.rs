//! The events that a consumer receives together.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Range;
use std::sync::Arc;

use ringhold_actor::actor::Actor;
use ringhold_actor::carry::carry_either_way;
use ringhold_actor::id::{FullKey, KeyType};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::packed::payload;
use ringhold_actor::schema::{Schema, Type};
use ringhold_actor::time::Timestamp;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::events::{Packed, Position};

use super::instance::Instance;
use crate::client::{Code, Error, refusal};

/// Events of actors of the type `A`, from [`Consumer::next`](super::Consumer::next). A batch without events has a gap.
pub struct EventBatch<A> {
    received: Received,
    actor: PhantomData<fn() -> A>,
}

/// The content of a batch.
pub(super) struct Received {
    pub instance: Arc<Instance>,
    /// The positions after this batch and all earlier ones.
    pub positions: Vec<Position>,
    pub bytes: Vec<u8>,
    pub entries: Vec<Entry>,
    /// The position after each gap and run of this batch, with the count of the entries before that position.
    pub ends: Vec<(usize, Position)>,
    pub gap: Option<Gap>,
    /// This program's version of the type.
    pub schema: Arc<Schema>,
    /// It holds the key of every event, also if a deploy has made the keys longer.
    pub key_type: KeyType,
}

/// An event among the bytes of a batch.
pub(super) struct Entry {
    pub id: u64,
    pub offset: usize,
    /// The `Reply` of the layout in which it was emitted, if that is not this program's.
    pub reply: Option<Arc<Type>>,
}

/// An event that an actor of the type `A` has emitted.
pub struct Event<'a, A> {
    id: u64,
    packed: Packed<'a>,
    /// See [`Entry::reply`].
    reply: Option<&'a Type>,
    batch: &'a Received,
    actor: PhantomData<fn() -> A>,
}

/// Reports events that the consumer will never receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// How many events are missing. The count may include events that the consumer has received but not acknowledged, and earlier
    /// gaps that it has not acknowledged. `None` if a device has lost its data.
    pub events_max: Option<u64>,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.events_max {
            Some(count) => write!(f, "up to {count} events were dropped before the consumer received them"),
            None => f.write_str("events may be missing, because a device has lost its data"),
        }
    }
}

impl<A> EventBatch<A> {
    pub(super) fn new(received: Received) -> EventBatch<A> {
        EventBatch { received, actor: PhantomData }
    }

    /// Returns the events. Each actor's events are in the order in which it emitted them.
    pub fn events(&self) -> impl ExactSizeIterator<Item = Event<'_, A>> {
        (0..self.received.entries.len()).map(|index| self.event(index))
    }

    /// Returns one of the [events](EventBatch::events).
    ///
    /// # Panics
    /// If the batch has no event with this index.
    pub fn event(&self, index: usize) -> Event<'_, A> {
        let entry = &self.received.entries[index];
        let (packed, _) = Packed::split_first(&self.received.bytes[entry.offset..]).expect("the page was checked");
        Event { id: entry.id, packed, reply: entry.reply.as_deref(), batch: &self.received, actor: PhantomData }
    }

    /// Returns the type of the events' keys.
    #[doc(hidden)]
    pub fn key_type(&self) -> KeyType {
        self.received.key_type
    }

    /// Returns the gap, if events are missing since the previous batch and [gaps are accepted](super::Consumer::accept_gaps).
    pub fn gap(&self) -> Option<Gap> {
        self.received.gap
    }

    /// Acknowledges this batch and all earlier ones, with their gaps, and waits until that is durable. No instance of the consumer
    /// receives their events again.
    ///
    /// # Errors
    /// [`Code::ConsumerFenced`], or [`Code::DeadlineExceeded`] if a shard is unavailable for
    /// [`Options::stuck_after`](crate::client::Options::stuck_after). Some of the events may then count as acknowledged. The call
    /// may be repeated.
    pub fn ack(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.received.instance.ack(&self.received.positions))
    }

    /// Acknowledges the events with these indices, once all earlier ones are acknowledged. The first part covers the gap. A shard's
    /// events of one commit are acknowledged only with the last of them.
    #[doc(hidden)]
    pub fn ack_part(&self, part: Range<usize>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { self.received.instance.ack(&self.positions_after(part)).await })
    }

    /// Fails if the instance is fenced. It acknowledges nothing.
    #[doc(hidden)]
    pub fn check_claim(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.received.instance.store(vec![Position { shard: 0, number: 0 }]))
    }

    /// Returns the text for [`Client::acknowledge`](crate::client::Client::acknowledge). It covers earlier batches only in the shards
    /// of this batch, which keeps it short.
    #[doc(hidden)]
    pub fn receipt(&self) -> String {
        self.received.instance.receipt(self.positions_after(0..usize::MAX)).to_string()
    }

    fn positions_after(&self, part: Range<usize>) -> Vec<Position> {
        let ends = &self.received.ends;
        let ends = &ends[ends.partition_point(|(before, _)| *before < part.start)..];
        let ends = ends.iter().take_while(|(before, _)| *before <= part.end);
        let last: BTreeMap<u16, Position> = ends.map(|(_, end)| (end.shard, *end)).collect();
        last.into_values().collect()
    }
}

impl<'a, A> Event<'a, A> {
    /// Returns a number that no other event of the cluster has, and that stays the same if the event is delivered again. The ids of
    /// one actor's events increase. An id also fits into an `i64`.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the key of the actor that has emitted the event.
    pub fn key(&self) -> FullKey {
        let Packed { key, key_text, .. } = self.packed;
        let text = str::from_utf8(key_text).ok().filter(|text| !text.is_empty());
        let parsed = text.and_then(|text| self.batch.key_type.parse(text).ok()).filter(|full| full.key == key);
        parsed.unwrap_or_else(|| self.batch.key_type.without_text(key))
    }

    /// Returns when the handler emitted the event.
    pub fn time(&self) -> Timestamp {
        Timestamp::from_micros(self.packed.at_us as i64)
    }

    /// Returns the `Reply` of the version that has emitted the event, and the event's bytes in that layout.
    pub fn as_emitted(&self) -> (&'a Type, Cow<'a, [u8]>) {
        let reply = self.reply.unwrap_or(&self.batch.schema.reply);
        (reply, payload::unpack(reply, self.packed.value).unwrap_or_default())
    }

    /// Returns the event's bytes in this program's `Reply`, or `None` if [`Event::value`] would fail.
    pub fn converted(&self) -> Option<Cow<'a, [u8]>> {
        let (emitted, bytes) = self.as_emitted();
        match self.reply {
            _ if !emitted.accepts(&bytes) => None,
            None => Some(bytes),
            Some(_) => carry_either_way(emitted, &self.batch.schema.reply, &bytes).map(Cow::Owned),
        }
    }
}

impl<A: Actor> Event<'_, A> {
    /// Returns the emitted value. If another version of the type has emitted it, variants and fields are matched by name. A field that
    /// the event lacks gets its default, and one that this program lacks is left out.
    ///
    /// # Errors
    /// [`Code::ClientLayout`] if this program's `Reply` lacks the variant, a field was renamed, a value does not fit, or the event lacks
    /// a field that has no default.
    pub fn value(&self) -> Result<A::Reply, Error> {
        let value = match self.reply {
            None => crate::client::encoding::decode::<A>(self.packed.value),
            Some(_) => self.converted().and_then(|bytes| A::Reply::from_bytes(&bytes)),
        };
        value.ok_or_else(|| {
            let why = "another version of the type has emitted it, and this program's `Reply` has no counterpart";
            let remedy = "Read it with a program that has that version, or acknowledge it to skip it";
            refusal(Code::ClientLayout, format!("cannot decode event {} of `{}`: {why}. {remedy}", self.id, A::NAME))
        })
    }
}
