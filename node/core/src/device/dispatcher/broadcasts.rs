//! Admits the messages of broadcasts, one for each shard.
//!
//! They wait for room under every overflow policy, and bypass the windows of flow control. A worker passes over all actors of the
//! type for each group of shards that it receives, so the groups must be large. But cuts wait for such a sweep, as do other
//! messages on a GPU, so it must be short. The dispatcher therefore admits one *slice* of a broadcast at a time, and sizes it by the
//! time that the same kind of message took before. A sweep cannot wait for a quota, so its events and dead letters limit it too.

use std::collections::BTreeMap;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{SHARDS, TypeId, shard_of};
use ringhold_actor::message::BROADCAST_BYTES_MAX;
use ringhold_actor::message::{Header, Kind, Reason, split_first};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::packed::payload;
use ringhold_cluster::failpoint;
use ringhold_kernels::link::{Link, TypeFigures};
use ringhold_kernels::ring_kernel::THREADS_MIN;
use ringhold_wire::frame::{client_id, session_and_number, whole_number};
use ringhold_wire::labelled::LABEL_BYTES;

use super::{Admitted, Dispatcher, NewMessages, Sender};
use crate::runtime::failpoint::Failpoint;

/// How long a slice should take.
const SLICE_NS: u64 = 20_000_000;
/// A broadcast has at most one slice for each such time in its handler, so that the additional passes cost little.
const PASS_BUDGET_NS: u64 = 100;
/// The assumed time of a handler that has not been timed yet.
const UNKNOWN_NS: u64 = 100_000;
/// How many bytes of events and dead letters a slice should produce at most.
const SLICE_OUTPUT_BYTES: u64 = 16 << 20;

/// A type's index, its id for a tenant, and the first byte of a payload, which tells its variants apart.
type Variant = (usize, TypeId, u8);

/// Divides broadcasts into slices.
#[derive(Default)]
pub(super) struct Pacer {
    /// For each type, how many actors a ring kernel's worker runs at once.
    at_once: Vec<u64>,
    handler_ns: BTreeMap<Variant, u64>,
    /// The estimated bytes of events and dead letters for each actor, and all such bytes since the last slice began.
    actor_output_bytes: BTreeMap<Variant, u64>,
    output_bytes: u64,
    slice: Option<Slice>,
}

struct Slice {
    /// The sender's key in the broadcast's first message.
    broadcast: u64,
    /// The stamp of all its messages. Workers merge only equal stamps, so a replay has the same slices.
    stamp: Option<Hlc>,
    /// How many shards were admitted, and how many may be.
    shards: u64,
    shards_max: u64,
    /// Each ring's position after the slice's last message.
    ends: Vec<u64>,
    /// A ring kernel's count of swept shards before the slice.
    swept: Option<u64>,
    /// The type's counters before the slice; `None` for an unknown type.
    before: Option<(Variant, TypeFigures)>,
}

impl Pacer {
    pub fn new(registry: &Registry) -> Pacer {
        let at_once =
            registry.types().iter().map(|of| if of.schema.threads_per_actor > 1 { 1 } else { THREADS_MIN.into() });
        Pacer { at_once: at_once.collect(), ..Pacer::default() }
    }

    /// Counts an event or a dead letter in the device's output.
    #[inline]
    pub fn count_output(&mut self, bytes: usize) {
        self.output_bytes += bytes as u64;
    }

    /// Stops waiting for the current slice, because the rings or the counters start again.
    pub fn forget_slice(&mut self) {
        self.slice = None;
    }

    /// Returns the slice that a broadcast's next message belongs to, or `None` while the previous slice runs.
    fn slice(&mut self, link: &Link, broadcast: u64, variant: impl FnOnce() -> Option<Variant>) -> Option<&mut Slice> {
        if let Some(slice) = &self.slice {
            if slice.broadcast == broadcast && slice.shards < slice.shards_max {
                return self.slice.as_mut();
            }
            if slice.ends.iter().enumerate().any(|(ring, end)| link.done(ring) < link.pushed(ring).min(*end))
                || link.segment().swept_shards() < slice.swept.map(|before| before + slice.shards)
            {
                return None;
            }
        }
        let figures = link.type_counts();
        let owned = (0..SHARDS).filter(|shard| link.owners().has(*shard)).count().max(1) as u64;
        if let Some(slice) = self.slice.take() {
            self.learn(&slice, &figures, owned, slice.broadcast == broadcast);
        }
        let before = variant().and_then(|variant| Some((variant, *figures.get(variant.0)?)));
        let (workers, swept) = (link.segment().shape().workers.into(), link.segment().swept_shards());
        let slices = before.map_or(1, |(variant, figures)| {
            let handler_ns = self.handler_ns.get(&variant).copied().unwrap_or(UNKNOWN_NS);
            let actors = figures.actors.div_ceil(workers);
            if swept.is_none() {
                return slices(actors, handler_ns);
            }
            // A slice should occupy all threads of all workers.
            let at_once = self.at_once[variant.0];
            slices(actors, handler_ns / at_once).min(actors / at_once).min(owned / workers).max(1)
        });
        let output_bytes = before.and_then(|(variant, of)| Some(of.actors * self.actor_output_bytes.get(&variant)?));
        let slices = slices.max(output_bytes.unwrap_or(0).div_ceil(SLICE_OUTPUT_BYTES));
        self.output_bytes = 0;
        let ends = vec![0; link.ring_pairs()];
        Some(self.slice.insert(Slice {
            broadcast,
            stamp: None,
            shards: 0,
            shards_max: owned.div_ceil(slices),
            ends,
            swept,
            before,
        }))
    }

    /// Estimates the time per actor from a finished slice, on a device that has `owned` shards.
    fn learn(&mut self, slice: &Slice, figures: &[TypeFigures], owned: u64, is_recent: bool) {
        let Some((variant, before)) = slice.before else { return };
        let after = figures[variant.0];
        let (busy_ns, handled) =
            (after.busy_ns.saturating_sub(before.busy_ns), after.handled.saturating_sub(before.handled));
        // This includes the actors of other tenants, which cost a pass too.
        let actors = (before.actors * slice.shards).div_ceil(owned);
        // Later counters may mostly describe other messages.
        if actors > 0 && (is_recent || handled <= 2 * actors) {
            self.handler_ns.insert(variant, busy_ns / actors);
            // Some of the output may not have been collected yet, so the estimate falls slowly.
            let bytes = self.actor_output_bytes.entry(variant).or_default();
            *bytes = (self.output_bytes / actors).max(*bytes / 2);
        }
    }
}

/// Returns the number of slices for a broadcast to this many actors on each worker.
fn slices(actors: u64, handler_ns: u64) -> u64 {
    actors.saturating_mul(handler_ns).div_ceil(SLICE_NS).min(handler_ns / PASS_BUDGET_NS).min(actors).max(1)
}

impl Dispatcher {
    /// Admits a broadcast's new message for an open shard.
    pub(super) fn admit_broadcast(
        &mut self,
        header: &Header,
        payload: &[u8],
        sender: Option<&Sender>,
        now: Hlc,
    ) -> Admitted {
        failpoint!(Failpoint::DropsResentBroadcasts => if sender.is_some_and(|sender| sender.again) { return Admitted::Taken });
        let Some(ring) = self.link.ring_pair_of(header.to().key) else { return self.refuse(Reason::NoDevice) };
        if payload.len() > BROADCAST_BYTES_MAX + LABEL_BYTES {
            return self.refuse(Reason::TooLarge);
        }
        let mut header = numbered_as_first(header);
        let broadcast = header.from().key.0;
        let (client, _) = session_and_number(header.from());
        let has_begun = self.broadcasts.slice.as_ref().is_some_and(|slice| slice.broadcast == broadcast);
        // Under the drop-oldest policy, other clients may keep their queue filled forever.
        let overtakes = self.queues.has_transit() || (!has_begun && self.queues.has_waiting_from(client));
        if overtakes || self.journal.is_full(self.lanes.bytes(), sender.map(|sender| sender.at)) {
            return Admitted::Full;
        }
        let (of, tag) = (header.to().type_id, payload::tag(payload).unwrap_or(0) as u8);
        let variant = || Some((self.queues.flow().type_index(of)?, of, tag));
        let Some(slice) = self.broadcasts.slice(&self.link, broadcast, variant) else { return Admitted::Full };
        self.clock = self.clock.tick(now);
        header.hlc = slice.stamp.get_or_insert(self.clock).0;
        if self.queues.push(&mut self.link, &mut self.journal, &header, payload).is_err() {
            return Admitted::Full;
        }
        (slice.shards, slice.ends[ring]) = (slice.shards + 1, self.link.pushed(ring));
        Admitted::Taken
    }

    /// The part of [`Dispatcher::admit_run`] for messages that continue the current slice.
    pub(super) fn continue_slice<'a>(
        &mut self,
        batch: &'a [u8],
        new: &NewMessages,
        now: Hlc,
        is_plain: impl Fn(&Header) -> bool,
    ) -> &'a [u8] {
        let Dispatcher { link, journal, pending, queues, broadcasts, .. } = self;
        let Some(slice @ &mut Slice { stamp: Some(stamp), .. }) = broadcasts.slice.as_mut() else { return batch };
        let Some(mut lane) = pending.clients.in_order(new.client, new.connection) else { return batch };
        let mut rest = batch;
        while slice.shards < slice.shards_max
            && let Some((sent, payload, after)) = split_first(rest)
            && sent.is(Kind::Every)
            && payload.len() <= BROADCAST_BYTES_MAX
            && is_plain(&sent)
            && let Some(ring) = link.ring_pair_of(sent.to().key)
        {
            let number = whole_number(new.near, session_and_number(sent.from()).1);
            let mut header = numbered_as_first(&sent);
            header.hlc = stamp.0;
            let continues = header.from().key.0 == slice.broadcast && number > new.after && lane.is_new(number);
            if !continues || queues.push(link, journal, &header, payload).is_err() {
                break;
            }
            (slice.shards, slice.ends[ring]) = (slice.shards + 1, link.pushed(ring));
            lane.take(number, now.us());
            rest = after;
        }
        rest
    }
}

/// A client numbers the messages of a broadcast in the order of their shards. In the device, all have the number of the first.
#[inline]
fn numbered_as_first(header: &Header) -> Header {
    let (client, number) = session_and_number(header.from());
    header.with_from(client_id(client, number.wrapping_sub(shard_of(header.to().key) as u32)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering::Relaxed;

    use ringhold_actor::outbox::Owners;
    use ringhold_kernels::segment::{Framing, Segment, Shape};

    use super::*;
    use crate::device::hosts::host::NotifyBell;

    #[test]
    fn a_ring_kernel_gets_the_next_slice_once_it_has_swept_the_last() {
        for (at_once, shards) in [(128, 2_048), (1, 16)] {
            let shape = Shape { ring_pairs: 1, framing: Framing::Flits as u32, ..Shape::default() };
            let segment = Segment::create(shape, 0, &Owners::all_here(1)).unwrap();
            let link = Link::new(segment.clone(), Arc::new(vec![Arc::new(NotifyBell::default())]));
            segment.type_counts(0)[0].actors.store(256 * SLICE_NS / UNKNOWN_NS, Relaxed);
            let mut pacer = Pacer { at_once: vec![at_once], ..Pacer::new(&Registry::new()) };
            let variant = || Some((0, TypeId(1), 0));
            let slice = pacer.slice(&link, 1, variant).unwrap();
            assert_eq!(slice.shards_max, shards);
            slice.shards = shards;
            for swept in [shards - 1, shards] {
                segment.worker(0).telemetry.moved.store(swept, Relaxed);
                assert_eq!(pacer.slice(&link, 1, variant).is_some(), swept == shards);
            }
        }
    }

    #[test]
    fn a_fast_broadcast_with_many_events_has_slices() {
        let segment = Segment::create(Shape::default(), 0, &Owners::all_here(1)).unwrap();
        let link = Link::new(segment.clone(), Arc::new(vec![Arc::new(NotifyBell::default())]));
        segment.type_counts(0)[0].actors.store(1 << 20, Relaxed);
        let mut pacer = Pacer::default();
        let variant = || Some((0, TypeId(1), 0));
        let first = pacer.slice(&link, 1, variant).unwrap();
        first.shards = first.shards_max;
        let actors = 256 * first.shards as usize;
        pacer.count_output(actors * 512);
        assert_eq!(pacer.slice(&link, 1, variant).unwrap().shards_max * 256 * 512, SLICE_OUTPUT_BYTES);
    }

    #[test]
    fn only_slow_handlers_make_slices() {
        assert_eq!(slices(0, UNKNOWN_NS), 1);
        assert_eq!(slices(1_000_000, 10), 1);
        assert_eq!(slices(100_000_000, 10), 1, "each slice would cost a pass");
        assert_eq!(slices(10_000, 100_000), 50);
        assert_eq!(slices(3, 1_000_000_000), 3);
    }

    #[test]
    fn neither_other_tenants_nor_later_messages_distort_the_estimate() {
        let (mut pacer, before) =
            (Pacer::new(&Registry::new()), TypeFigures { actors: 1_000_000, ..TypeFigures::default() });
        let half = Slice {
            broadcast: 1,
            stamp: None,
            shards: 2_048,
            shards_max: 2_048,
            ends: Vec::new(),
            swept: None,
            before: Some(((0, TypeId(1), 0), before)),
        };
        pacer.learn(&half, &[TypeFigures { handled: 3, busy_ns: 2_000_000, ..before }], 4_096, true);
        assert_eq!(pacer.handler_ns[&(0, TypeId(1), 0)], 4);
        pacer.learn(&half, &[TypeFigures { handled: 1 << 30, busy_ns: 1 << 40, ..before }], 4_096, false);
        assert_eq!(pacer.handler_ns[&(0, TypeId(1), 0)], 4);
    }
}
