//! The path into a device's ingress rings: three queues in which messages wait for room, and the flow control that
//! keeps clients out while the rings are nearly full.

use ringhold_actor::id::{ActorId, TypeId};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::queue::{CHUNK_BYTES, Queue};
use ringhold_kernels::link::{Link, Refused};
use ringhold_wire::frame::session_and_number;

use super::Sender;
use super::flow_control::{Entry, FlowControl, LOOKED_AT, Policy};
use super::journal::Journal;
use crate::membership::shards::ShardSet;

/// The queues in front of a device's ingress rings.
pub struct AdmissionQueues {
    /// Decides which new client messages may enter.
    flow: FlowControl,
    /// Client messages under the drop-oldest policy. The queue holds at most as many messages as the ingress rings.
    waiting: Queue,
    waiting_max: usize,
    /// Messages from other devices. They are admitted before new ones from outside.
    transit: Queue,
    /// Accepted messages, from any sender, for shards whose admission is closed.
    blocked: Queue,
}

/// A position in the stream of admitted messages, for waiting until the device has consumed them.
pub struct AdmissionPoint {
    transit: u64,
    waiting: u64,
    /// The position in each ring, once all of those messages are in the rings.
    rings: Option<Vec<u64>>,
}

impl AdmissionQueues {
    pub(super) fn new(link: &Link, policy: Policy, types: impl Iterator<Item = TypeId>) -> AdmissionQueues {
        AdmissionQueues {
            flow: FlowControl::new(policy, link.ring_pairs(), types),
            waiting: Queue::default(),
            waiting_max: ingress_slots(link),
            transit: Queue::default(),
            blocked: Queue::default(),
        }
    }

    /// Adapts to the rings of another segment.
    pub(super) fn switch_segment(&mut self, link: &Link) {
        self.flow.reset(link.ring_pairs());
        self.waiting_max = ingress_slots(link);
    }

    pub fn flow(&self) -> &FlowControl {
        &self.flow
    }

    /// Makes flow control inspect every ring before the next message, if a worker is behind.
    #[inline]
    pub(super) fn follow_throttle(&mut self, link: &Link) {
        if link.is_throttled() {
            self.flow.look_again();
        }
    }

    /// Decides whether a client's new message may go in now.
    pub(super) fn entry(&mut self, link: &Link, to: ActorId, sender: &Sender) -> Entry {
        let Some(ring) = link.ring_pair_of(to.key).filter(|ring| !self.flow.is_open(*ring)) else { return Entry::Open };
        self.flow.learn(sender.at, || link.type_counts());
        self.flow.look(ring, (sender.client, to.type_id), sender.at, link.queue(ring), |last| {
            let mut senders = Vec::new();
            link.recall(ring, last, LOOKED_AT, |header| {
                if header.from().is_client() {
                    senders.push((session_and_number(header.from()).0, header.to().type_id));
                }
            });
            senders
        })
    }

    /// Pushes a message straight into its ring. The caller has made sure that it overtakes nothing.
    #[inline]
    pub(super) fn push(
        &mut self,
        link: &mut Link,
        journal: &mut Journal,
        header: &Header,
        payload: &[u8],
    ) -> Result<(), Refused> {
        push(link, journal, &mut self.flow, header, payload)
    }

    /// Pushes a message from another device into its ring, or queues it behind the messages that wait for room.
    #[inline]
    pub(super) fn push_or_queue(&mut self, link: &mut Link, journal: &mut Journal, header: &Header, payload: &[u8]) {
        if self.has_transit() || self.push(link, journal, header, payload).is_err() {
            self.transit.push(header, payload);
        }
    }

    /// Queues a client's message. If the queue is full, removes the oldest messages and passes them to `dropped`.
    pub(super) fn queue_dropping_oldest(
        &mut self,
        header: &Header,
        payload: &[u8],
        mut dropped: impl FnMut(&Header, &[u8]),
    ) {
        while load(&self.waiting) >= self.waiting_max {
            let mut oldest = Some(&mut dropped);
            self.waiting.drain(|header, payload| oldest.take().map(|dropped| dropped(header, payload)).is_some());
        }
        self.waiting.push(header, payload);
    }

    /// Moves waiting messages into the rings. Returns whether none is left.
    pub(super) fn move_in(&mut self, link: &mut Link, journal: &mut Journal) -> bool {
        let AdmissionQueues { transit, waiting, flow, .. } = self;
        // First replay the messages that an earlier host was given.
        journal.replay(link);
        let handed_over = flow.policy().handed_over;
        transit.drain(|header, payload| push(link, journal, flow, header, payload).is_ok());
        if transit.is_empty() {
            waiting.drain(|header, payload| {
                // Keep the rest in this queue, where they can still be dropped.
                let ring = link.ring_pair_of(header.to().key);
                let is_handed_over = ring.is_some_and(|ring| link.queue(ring).waiting < handed_over);
                is_handed_over && push(link, journal, flow, header, payload).is_ok()
            });
        }
        self.is_clear() && journal.unsent() == 0
    }

    /// Whether messages from other devices wait for room.
    #[inline]
    pub(super) fn has_transit(&self) -> bool {
        !self.transit.is_empty()
    }

    /// Whether no message waits for room, so that a new one would overtake none.
    #[inline]
    pub(super) fn is_clear(&self) -> bool {
        self.transit.is_empty() && self.waiting.is_empty()
    }

    /// Whether a message of this client waits in the queue of the drop-oldest policy.
    pub(super) fn has_waiting_from(&self, client: u32) -> bool {
        let mut found = false;
        self.waiting.for_each(|header, _| found |= session_and_number(header.from()).0 == client);
        found
    }

    /// Returns how many messages wait, in all three queues.
    pub(super) fn len(&self) -> usize {
        self.transit.len() + self.blocked.len() + self.waiting.len()
    }

    /// Returns the `load` of the waiting messages that no overflow policy limits.
    pub fn undroppable(&self) -> usize {
        load(&self.transit) + load(&self.blocked)
    }

    /// Returns how many messages wait for closed shards.
    pub(super) fn blocked(&self) -> usize {
        self.blocked.len()
    }

    /// Queues a message for a closed shard.
    pub(super) fn block(&mut self, header: &Header, payload: &[u8]) {
        self.blocked.push(header, payload);
    }

    /// Blocks the waiting messages from other devices for these shards. If `with_clients` is set, also blocks the
    /// clients' messages.
    pub(super) fn block_shards(&mut self, shards: &ShardSet, with_clients: bool) {
        let AdmissionQueues { transit, waiting, blocked, .. } = self;
        for queue in [Some(transit), with_clients.then_some(waiting)].into_iter().flatten() {
            let mut stays = Queue::default();
            drain_all(queue, |header, payload| {
                let to = if shards.has(header.to().key) { &mut *blocked } else { &mut stays };
                to.push(header, payload);
            });
            drain_all(&mut stays, |header, payload| queue.push(header, payload));
        }
    }

    /// Empties the queue of blocked messages. A message for which `goes_in` returns true is queued for the rings.
    pub(super) fn unblock(&mut self, mut goes_in: impl FnMut(&Header, &[u8]) -> bool) {
        drain_all(&mut self.blocked, |header, payload| {
            if goes_in(header, payload) {
                self.transit.push(header, payload);
            }
        });
    }

    /// Empties the queue of blocked messages, and calls `each` with all but the first `skipped`.
    pub(super) fn drain_blocked(&mut self, skipped: usize, mut each: impl FnMut(&Header, &[u8])) {
        let mut seen = 0;
        drain_all(&mut self.blocked, |header, payload| {
            if seen >= skipped {
                each(header, payload);
            }
            seen += 1;
        });
    }

    /// Empties all queues.
    pub(super) fn drain(&mut self, mut each: impl FnMut(&Header, &[u8])) {
        for queue in [&mut self.transit, &mut self.blocked, &mut self.waiting] {
            drain_all(queue, &mut each);
        }
    }

    pub(super) fn for_each(&self, mut each: impl FnMut(&Header, &[u8])) {
        for queue in [&self.transit, &self.blocked, &self.waiting] {
            queue.for_each(&mut each);
        }
    }

    pub(super) fn for_each_blocked(&self, each: impl FnMut(&Header, &[u8])) {
        self.blocked.for_each(each);
    }

    pub(super) fn for_each_droppable(&self, each: impl FnMut(&Header, &[u8])) {
        self.waiting.for_each(each);
    }

    /// Returns the point at which the device will have consumed all messages admitted so far.
    pub fn end(&self) -> AdmissionPoint {
        AdmissionPoint { transit: self.transit.pushed(), waiting: self.waiting.pushed(), rings: None }
    }

    /// Whether the device has reached this point.
    pub(super) fn has_reached(&self, link: &Link, point: &mut AdmissionPoint) -> bool {
        if self.transit.popped() < point.transit || self.waiting.popped() < point.waiting {
            return false;
        }
        let rings = point.rings.get_or_insert_with(|| (0..link.ring_pairs()).map(|ring| link.pushed(ring)).collect());
        rings.iter().enumerate().all(|(ring, until)| link.done(ring) >= *until)
    }
}

/// Pushes a message into its ring through the journal, and counts it for flow control.
#[inline(always)]
fn push(
    link: &mut Link,
    journal: &mut Journal,
    flow: &mut FlowControl,
    header: &Header,
    payload: &[u8],
) -> Result<(), Refused> {
    let ring = link.ring_pair_of(header.to().key).ok_or(Refused::NotHere)?;
    journal.push(link, ring, header, payload)?;
    if header.is(Kind::Every) {
        flow.count_broadcast(ring);
    } else {
        flow.count(ring, header.to().type_id);
    }
    Ok(())
}

/// Returns the number of messages in a queue, in which a long one counts once more for each 4 KiB.
fn load(queue: &Queue) -> usize {
    queue.len() + queue.long_bytes() / CHUNK_BYTES
}

fn ingress_slots(link: &Link) -> usize {
    let shape = link.segment().shape();
    shape.ingress_slots as usize * shape.workers as usize
}

fn drain_all(queue: &mut Queue, mut each: impl FnMut(&Header, &[u8])) {
    queue.drain(|header, payload| {
        each(header, payload);
        true
    });
}
