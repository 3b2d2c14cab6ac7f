//! The fast path for runs of plain tells, asks and broadcasts, which make up most of the traffic.

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::shard_of;
use ringhold_actor::message::{Header, Kind, split_first};
use ringhold_wire::frame::{session_and_number, whole_number};
use ringhold_wire::producer::offset_of;
use tokio::time::Instant;

use super::Dispatcher;
use super::long_asks::long_reply_bytes;
use crate::device::state::producers::{Instance, Verdict};

/// Identifies a client's messages that no earlier connection has carried.
#[derive(Clone, Copy, Debug)]
pub struct NewMessages {
    pub client: u32,
    pub connection: u64,
    /// A nearby full message number, for expanding the low half that each message carries.
    pub near: u64,
    /// New messages have numbers above this one.
    pub after: u64,
    /// The client's identity, if it is a producer.
    pub producer: Option<Instance>,
}

impl Dispatcher {
    /// Admits messages from the front of a batch while they are new, there is room, and none needs the slow
    /// path of [`Dispatcher::admit`]. The effect is the same as admitting each message. Returns the rest of the batch.
    #[inline]
    pub fn admit_run<'a>(
        &mut self,
        batch: &'a [u8],
        new: &NewMessages,
        at: Instant,
        now: Hlc,
        is_plain: impl Fn(&Header) -> bool,
    ) -> &'a [u8] {
        let waits = !self.queues.is_clear() || self.moving.is_some() || self.is_any_quota_full();
        if waits
            || self.closed.is_some()
            || self.memory.is_short()
            || self.journal.is_full(self.lanes.bytes(), Some(at))
        {
            return batch;
        }
        if split_first(batch).is_some_and(|(first, ..)| first.is(Kind::Every)) {
            return self.continue_slice(batch, new, now, is_plain);
        }
        self.queues.follow_throttle(&self.link);
        let asks_max = self.pending_asks_max();
        let Dispatcher { link, journal, pending, clock, queues, memory, registry, has_large_replies, .. } = self;
        // The slow path bounds the size of replies.
        let is_long = |ask: &Header| *has_large_replies && long_reply_bytes(registry, ask).is_some();
        let Some(mut lane) = pending.clients.in_order(new.client, new.connection) else { return batch };
        let mut marks = new.producer.and_then(|instance| pending.records.producers.of(instance));
        let mut rest = batch;
        while let Some((mut header, payload, after)) = split_first(rest)
            && (header.is(Kind::Tell) || header.is(Kind::Ask) && pending.asks.len() < asks_max && !is_long(&header))
            && is_plain(&header)
            && link.carries(payload)
        {
            if link.ring_pair_of(header.to().key).is_none_or(|ring| !queues.flow().is_open(ring))
                || !memory.has_credit(link, journal)
            {
                break;
            }
            let produced = offset_of(&header).map(|offset| (shard_of(header.to().key), offset));
            if let Some((shard, offset)) = produced
                && marks.as_ref().is_none_or(|marks| marks.check(shard, offset) != Verdict::New)
            {
                break;
            }
            let number = whole_number(new.near, session_and_number(header.from()).1);
            *clock = clock.tick(now);
            header.hlc = clock.0;
            if number <= new.after || !lane.is_new(number) || queues.push(link, journal, &header, payload).is_err() {
                break;
            }
            if header.is(Kind::Ask) {
                pending.asks.insert(header.from().key.0);
            }
            if let Some((shard, offset)) = produced
                && let Some(marks) = &mut marks
            {
                marks.accept(shard, offset);
            }
            memory.charge(header.to().type_id);
            lane.take(number, now.us());
            rest = after;
        }
        rest
    }

    /// Admits messages from other devices from the front of a batch while there is room and none needs the slow path of
    /// [`Dispatcher::accept`]. The effect is the same as accepting each message. Returns the rest of the batch. Call
    /// [`Dispatcher::let_in_taken`] after the last.
    #[inline]
    pub fn accept_tells<'a>(&mut self, batch: &'a [u8], is_here: impl Fn(&Header) -> bool) -> &'a [u8] {
        if self.queues.has_transit() || self.moving.is_some() || self.closed.is_some() {
            return batch;
        }
        let Dispatcher { link, journal, queues, clock, .. } = self;
        let mut rest = batch;
        while let Some((header, payload, after)) = split_first(rest)
            && !header.is_for_dispatcher()
            && is_here(&header)
            && link.carries(payload)
        {
            *clock = clock.merge(Hlc(header.hlc));
            if queues.push(link, journal, &header, payload).is_err() {
                break;
            }
            rest = after;
        }
        rest
    }
}
