//! The node's dispatcher to one device: admission, queues, retained messages, output, and unanswered asks.
//!
//! [`Dispatcher`] coordinates the parts: the [`AdmissionQueues`] feed the device's rings, and the [`Journal`] stores
//! the messages needed to resume from the last checkpoint.
//!
//! The dispatcher contains no clock, task or socket: the caller passes the time and delivers the output.

mod actor_memory;
mod adoptions;
mod backlog;
mod broadcasts;
mod costs;
mod cuts;
mod dropped;
mod events;
pub mod flow_control;
mod held_events;
mod hosts;
mod journal;
mod keyed;
mod letters;
mod long_asks;
mod moves;
mod outcome;
pub(in crate::device) mod oversized;
mod pace;
mod past;
mod pending_asks;
mod produced;
mod queues;
mod quotas;
mod runs;
#[cfg(test)]
mod tests;
mod unnumbered;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_actor::event::Event;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::message::{HEADER_BYTES, Header, Kind, Reason, split_first};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::failpoint;
use ringhold_kernels::link::{Link, Reading, Refused};
use tokio::time::Instant;

use crate::config::Overflow;
use crate::device::state::idempotency::is_refusal;
use crate::device::state::lanes::{ClientLanes, DeviceLanes, Seen};
use crate::device::state::letters::LETTER_BYTES;
use crate::device::state::poison::Poison;
use crate::device::state::shard_records::ShardRecords;
use crate::membership::shards::Shards;
use crate::runtime::failpoint::Failpoint;
pub use actor_memory::ActorMemory;
pub use adoptions::Adoptions;
use broadcasts::Pacer;
pub use cuts::Noted;
use dropped::DroppedAsks;
use flow_control::{Entry, Policy};
pub use journal::{Journal, Retention};
use letters::{KEPT_LETTER, LetterSorter, Sorting};
use long_asks::{LongAsks, Room};
pub use moves::Left;
use moves::ShardMove;
pub use outcome::{Admitted, FaultReport, Loss, Outcome, Sender, Totals, Undelivered};
use past::Past;
pub use pending_asks::AskState;
use pending_asks::{Failures, PendingAsks, is_ask};
pub use produced::Produced;
pub use queues::{AdmissionPoint, AdmissionQueues};
use quotas::Reserve;
pub(crate) use quotas::{Holds, RESERVE_BYTES};
pub use runs::NewMessages;
pub use unnumbered::Unnumbered;

/// The session number of the node's own messages. It is never assigned to a client.
pub(crate) const OWN_SESSION: u32 = 0;
/// The maximum number of messages collected from each worker at a time.
const COLLECT_MAX: usize = 1024;
/// The limit on uncounted held answers, as a multiple of the limit on asks in the device.
const HELD_ANSWERS_FACTOR: usize = 3;

/// The dispatcher to one device: see the module's documentation.
pub struct Dispatcher {
    pub queues: AdmissionQueues,
    pub journal: Journal,
    /// Lanes to and from other devices.
    pub lanes: DeviceLanes,
    pub adoptions: Adoptions,
    pub memory: ActorMemory,
    link: Link,
    registry: Arc<Registry>,
    /// Whether the replies of any type are packed.
    has_large_replies: bool,
    long_asks: LongAsks,
    /// Which device owns each shard.
    shards: Arc<Shards>,
    /// When to retry, if the last ask was refused for lack of room.
    again_in: Option<Duration>,
    /// Shards that are about to leave or arrive.
    moving: Option<ShardMove>,
    broadcasts: Pacer,
    pending: PendingAsks,
    dropped: DroppedAsks,
    sorter: LetterSorter,
    holds: Arc<Holds>,
    reserve: Reserve,
    /// The number of events that could not be stored, because the device makes no checkpoints or does not know their type.
    events_discarded: u64,
    oversized: oversized::Oversized,
    /// The limit on asks in the device: as many as the part of an egress ring that is reserved for answers.
    asks_max: usize,
    /// The dispatcher's clock, which stamps every message that is admitted.
    clock: Hlc,
    past: Past,
    poison: Poison,
    /// The reason why the dispatcher is closed. Set once there is no host and there will be none.
    closed: Option<Reason>,
    /// Whether a host has started this term and is not known to have exited.
    has_host: bool,
}

const ELSEWHERE: &str = "it holds actors that belong to another device now: start with as many devices as there were, in the same \
                         order";

/// The kinds of records that the dispatcher adds to a checkpoint, in addition to the records of its
/// [lanes](crate::device::state::lanes::record).
pub(super) mod node_record {
    /// A message that was admitted but not yet consumed by a worker. These records are in ring order.
    pub const ADMITTED: u8 = 7;
    /// A message that was held for the checkpoint that contains this record. If it is for another device, it has no
    /// sequence number yet.
    pub const HELD: u8 = 8;
}

impl Dispatcher {
    /// Creates a dispatcher to a device with these actor types, in the registry's order. With `retention`, the dispatcher
    /// retains the messages that the device may have to process again.
    pub fn new(
        link: Link,
        policy: Policy,
        retention: Option<Retention>,
        shards: Arc<Shards>,
        registry: &Arc<Registry>,
    ) -> Dispatcher {
        let shape = *link.segment().shape();
        let records = ShardRecords::new(registry, retention.is_some());
        Dispatcher {
            queues: AdmissionQueues::new(&link, policy, registry.types().iter().map(|of| of.type_id)),
            journal: Journal::new(retention, link.ring_pairs()),
            adoptions: Adoptions::default(),
            memory: ActorMemory::new(&link, registry.clone()),
            registry: registry.clone(),
            has_large_replies: registry.types().iter().any(|of| of.replies.is_used()),
            long_asks: LongAsks::new(registry),
            shards,
            poison: Poison::default(),
            has_host: false,
            again_in: None,
            moving: None,
            broadcasts: Pacer::new(registry),
            pending: PendingAsks { records, failures: Failures::new(registry.clone()), ..PendingAsks::default() },
            dropped: DroppedAsks::default(),
            sorter: LetterSorter::new(registry.clone()),
            holds: Arc::default(),
            reserve: Reserve::default(),
            events_discarded: 0,
            oversized: Default::default(),
            lanes: DeviceLanes::default(),
            asks_max: (shape.egress_slots / 2) as usize,
            clock: Hlc::default(),
            past: Past::new(shape.types as usize),
            closed: None,
            link,
        }
    }

    pub fn link(&mut self) -> &mut Link {
        &mut self.link
    }

    /// Admits a client's message, unless it is a duplicate or the policy refuses it. `sender` is `None` for the node's
    /// own messages.
    pub fn admit(
        &mut self,
        header: &Header,
        payload: &[u8],
        sender: Option<Sender>,
        now: Hlc,
        letters: &mut Vec<Undelivered>,
    ) -> Admitted {
        let overflow = self.overflow(sender.as_ref());
        let mut admit = |dispatcher: &mut Dispatcher| {
            dispatcher.admit_new(header, payload, sender.as_ref(), overflow, now, letters)
        };
        match &sender {
            Some(sender) => self.once(header, sender, now, admit),
            None => admit(self),
        }
    }

    /// Returns the overflow policy for a message.
    fn overflow(&self, sender: Option<&Sender>) -> Overflow {
        if sender.is_some_and(|sender| sender.again) { Overflow::Block } else { self.queues.flow().policy().overflow }
    }

    /// Measures the device's memory for actors. Call it regularly.
    pub fn poll_memory(&mut self) {
        self.memory.poll(&mut self.link, &self.journal);
    }

    /// Whether the queue of a message has been full for `queues.refuse_after`.
    pub fn is_overloaded(&self, header: &Header, now: Instant) -> bool {
        self.link.ring_pair_of(header.to().key).is_some_and(|ring| self.queues.flow().is_overloaded(ring, now))
    }

    /// Returns when to retry, if the previous ask was refused because the device's queue stays full.
    pub fn again_in(&mut self) -> Option<Duration> {
        self.again_in.take()
    }

    /// Returns the timestamp of the message that was admitted last.
    pub fn last_stamp(&self) -> Hlc {
        self.clock
    }

    /// Rejects a message from a client, unless it is a duplicate.
    pub fn turn_away(&mut self, header: &Header, sender: Sender, reason: Reason, now: Hlc) -> Admitted {
        self.once(header, &sender, now, |dispatcher| dispatcher.refuse(reason))
    }

    /// Calls `admit` for a new message, or returns the earlier outcome for a duplicate.
    fn once(
        &mut self,
        header: &Header,
        &Sender { client, connection, number, .. }: &Sender,
        now: Hlc,
        admit: impl FnOnce(&mut Dispatcher) -> Admitted,
    ) -> Admitted {
        match self.pending.clients.look(client, connection, number, header.to().key) {
            Seen::New => {}
            Seen::Before if is_ask(header) => {
                return match self.pending.known(client, number) {
                    AskState::Waits => Admitted::Taken,
                    AskState::Answered(header, payload) => Admitted::Answered(Box::new((header, payload))),
                    AskState::Nothing => Admitted::Unknown,
                };
            }
            Seen::Before | Seen::Elsewhere => return Admitted::Taken,
        }
        let admitted = admit(self);
        if !matches!(admitted, Admitted::Full | Admitted::Fenced) {
            self.pending.clients.take(client, number, header.to().key, now.us());
        }
        // These answers are sent directly; they are kept in case the connection is lost.
        match &admitted {
            Admitted::Refused(reason) if is_ask(header) => {
                self.pending.clients.answer(&error_to(header, *reason, self.clock), &[]);
            }
            Admitted::Answered(answer) => _ = self.pending.clients.answer(&answer.0, &answer.1),
            _ => {}
        }
        admitted
    }

    fn admit_new(
        &mut self,
        header: &Header,
        payload: &[u8],
        sender: Option<&Sender>,
        overflow: Overflow,
        now: Hlc,
        letters: &mut Vec<Undelivered>,
    ) -> Admitted {
        let again = sender.is_some_and(|sender| sender.again);
        // A client does not learn in time that its tell was refused, so a lack of resources makes the tell wait.
        let is_client_tell = sender.is_some() && header.is(Kind::Tell);
        match self.closed {
            Some(Reason::Stopping) if sender.is_some() && !is_ask(header) => return Admitted::Full,
            Some(reason) => return self.refuse(reason),
            None => {}
        }
        if is_client_tell
            && (sender.is_some_and(|sender| sender.is_shed) || !self.memory.has_credit(&self.link, &self.journal))
        {
            return Admitted::Full;
        }
        if self.is_shard_closed(header) || sender.is_some() && self.waits_for_quota(header) {
            return Admitted::Full;
        }
        if !self.link.carries(payload) {
            return if self.request_hand_over(header, payload) {
                Admitted::Full
            } else {
                self.refuse(Reason::TooLarge)
            };
        }
        if header.is(Kind::Every) {
            return self.admit_broadcast(header, payload, sender, now);
        }
        let long_reply_bytes = self.long_reply_bytes(header);
        if long_reply_bytes.is_some_and(|bytes| bytes > self.reply_bytes_max()) {
            return self.refuse(Reason::TooLarge);
        }
        // A client's only ask does not wait for the batches of others.
        let long_reply_bytes = long_reply_bytes.filter(|_| sender.is_some_and(|sender| sender.asks > 1));
        if long_reply_bytes.is_some() {
            let PendingAsks { asks, later, .. } = &self.pending;
            match self.long_asks.room(|asker| asks.contains(&asker), |asker| later.contains_key(&asker)) {
                Room::Free => {}
                Room::Soon => return self.no_room(overflow),
                Room::Unknown if again => {}
                // Waiting would block the messages that end the deferred asks.
                Room::Unknown => return self.refuse(Reason::Overloaded),
            }
        }
        let asks = is_ask(header);
        // One wide batch can reach the limit, so clients with few asks have a reserve beyond it.
        let has_few = sender.is_some_and(|sender| sender.asks <= self.asks_max / 8);
        let reserve = if has_few && overflow == Overflow::Block { self.asks_max / 8 } else { 0 };
        if asks && self.pending.asks.len() >= self.pending_asks_max() + reserve {
            return self.no_room(overflow);
        }
        let mut header = *header;
        self.clock = self.clock.tick(now);
        header.hlc = self.clock.0;
        if self.memory.is_short() && !again && !is_client_tell && !header.is(Kind::Inspect) {
            header = header.creating_nothing();
        }
        let refused = if self.queues.is_clear() {
            if self.journal.is_full(self.lanes.bytes(), sender.map(|sender| sender.at)) {
                return Admitted::Full;
            }
            match sender.map_or(Entry::Open, |sender| self.queues.entry(&self.link, header.to(), sender)) {
                Entry::Open => self.queues.push(&mut self.link, &mut self.journal, &header, payload).err(),
                Entry::Refused { again_in } if !again && !is_client_tell => {
                    self.again_in = Some(again_in);
                    return self.refuse(Reason::Overloaded);
                }
                Entry::Refused { .. } => {
                    failpoint!(Failpoint::RefusesTellsWhenBusy => return self.refuse(Reason::Overloaded));
                    Some(Refused::Full)
                }
                Entry::Waits => Some(Refused::Full),
            }
        } else {
            Some(Refused::Full)
        };
        match refused {
            None => {}
            Some(Refused::TooLarge) => return self.refuse(Reason::TooLarge),
            Some(Refused::NotHere) => return self.refuse(Reason::NoDevice),
            Some(Refused::Full) if overflow == Overflow::DropOldest => self.wait(&header, payload, letters),
            Some(Refused::Full) => return self.no_room(overflow),
        }
        if asks {
            self.pending.asks.insert(header.from().key.0);
        }
        if let Some(bytes) = long_reply_bytes {
            self.long_asks.insert(header.from().key.0, bytes);
        }
        self.memory.charge(header.to().type_id);
        Admitted::Taken
    }

    /// Returns how many asks may be in the device.
    pub(crate) fn asks_max(&self) -> usize {
        self.asks_max
    }

    /// Whether the node itself waits for answers from the device, as it does while it reads a state.
    pub(crate) fn has_own_asks(&self) -> bool {
        self.link.segment().node().asks.load(Relaxed) > 0
    }

    /// Returns how many asks may be pending. Answers that wait for a checkpoint have left the rings, so they do not count, up to a
    /// limit that bounds their memory while the disk is slow.
    fn pending_asks_max(&self) -> usize {
        self.asks_max + self.journal.held_answers().min(HELD_ANSWERS_FACTOR * self.asks_max)
    }

    fn no_room(&mut self, overflow: Overflow) -> Admitted {
        match overflow {
            Overflow::Block => Admitted::Full,
            Overflow::Reject => self.refuse(Reason::Rejected),
            Overflow::DropNewest => self.refuse(Reason::DroppedNewest),
            // Only asks get here: there would be no room for their answers.
            Overflow::DropOldest => Admitted::Full,
        }
    }

    fn refuse(&mut self, reason: Reason) -> Admitted {
        self.pending.count(reason);
        Admitted::Refused(reason)
    }

    /// Queues a message, which may drop the oldest waiting message. If the dropped message was an ask, its sender gets
    /// an error.
    fn wait(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        self.queues.queue_dropping_oldest(header, payload, |header, payload| {
            letters.extend(self.dropped.hold(self.pending.abandon(header, payload, Reason::DroppedOldest)));
        });
        self.let_in();
    }

    /// Admits a message from another device, which keeps its timestamp.
    pub fn pass_on(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        self.accept(header, payload, letters);
        self.let_in_taken();
    }

    /// Like [`Dispatcher::pass_on`], for several messages: call [`Dispatcher::let_in_taken`] after the last.
    pub fn accept(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        if let Some(reason) = self.closed {
            self.refuse(reason);
            return letters.push(Undelivered::new(header, payload, reason));
        }
        // Queued messages are retried until there is room, so a message that can never fit would block all later ones.
        let is_taken = if header.is_for_dispatcher() {
            self.link.holds(payload)
        } else {
            self.link.carries(payload) || self.request_hand_over(header, payload)
        };
        if !is_taken {
            self.refuse(Reason::TooLarge);
            return letters.push(Undelivered::new(header, payload, Reason::TooLarge));
        }
        self.clock = self.clock.merge(Hlc(header.hlc));
        if header.is_for_dispatcher() {
            return self.take_answer(header, payload, letters);
        }
        if self.is_shard_closed(header) {
            return self.queues.block(header, payload);
        }
        self.queues.push_or_queue(&mut self.link, &mut self.journal, header, payload);
    }

    /// Accepts the answer to an ask that was admitted here, from whichever device. The answer for the client is
    /// returned among the letters.
    fn take_answer(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        self.long_asks.note_answer(payload);
        // The ask's record is moving to another device, so the answer must follow it.
        if self.moving.as_ref().is_some_and(|moving| moving.has_left(header.to().key)) {
            return self.queues.block(header, payload);
        }
        let mut out = Outcome::default();
        self.pending.take_answer(header, payload, &mut out);
        let mut rest = &out.answers[..];
        while let Some((answer, reply, after)) = split_first(rest) {
            letters.push(Undelivered::new(&answer, reply, Reason::NoReply));
            rest = after;
        }
    }

    /// Moves accepted messages that had no room into the rings, and wakes the workers that now have messages.
    pub fn let_in_taken(&mut self) {
        match self.queues.has_transit() {
            true => self.let_in(),
            false => self.link.ring(),
        }
    }

    /// Accepts a new numbered message whose actor has since moved to another node. The next checkpoint stores the
    /// message, and numbers it for the actor's new device. Returns false, without accepting the message, if there will
    /// be no checkpoint.
    pub fn forwards(&mut self, header: &Header, payload: &[u8]) -> bool {
        self.clock = self.clock.merge(Hlc(header.hlc));
        let covers = self.covers();
        if covers {
            self.journal.unnumbered.forward((*header, payload.to_vec()));
        }
        covers
    }

    /// Returns how many messages are retained for a device, or will be once a checkpoint is durable.
    pub fn keeps_for(&self, device: u16) -> usize {
        self.lanes.keeps_for(device) + self.journal.closing_numbered().filter(|away| away.device == device).count()
    }

    /// Whether the device is empty: it has no actors or timers, every message to or from it is in a durable checkpoint
    /// of the receiver, and no client is waiting for an answer or may have missed one.
    pub fn has_nothing(&self) -> bool {
        let settled = self.journal.is_on() && self.journal.is_settled() && self.adoptions.are_durable();
        let here = || self.link.read().iter().any(|r| r.actors + r.timers > 0);
        let asked =
            !self.pending.asks.is_empty() || !self.pending.later.is_empty() || self.pending.clients.keep_answers();
        settled && !here() && !asked && self.queued() == 0 && self.retained_bytes() == 0
    }

    /// Moves waiting messages into the rings as far as there is room. The bell rings when there is more room.
    pub fn let_in(&mut self) {
        if !self.queues.move_in(&mut self.link, &mut self.journal) {
            self.want_room();
        }
        self.link.ring();
    }

    /// Asks for the bell to ring once there is room, unless there is room already.
    pub fn want_room(&mut self) {
        self.link.want_room(self.queues.flow().wanted_room(self.link.segment().shape().ingress_slots));
        // Try once more, because room that was freed before the request rings no bell.
        self.queues.move_in(&mut self.link, &mut self.journal);
    }

    /// Collects the device's output. Returns how many messages there were.
    pub fn collect(&mut self, out: &mut Outcome) -> usize {
        let first = out.letters.len();
        let Dispatcher {
            link, journal, pending, moving, sorter, poison, events_discarded, registry, broadcasts, ..
        } = self;
        let moving = moving.as_ref();
        let mut has_events = false;
        let collected = link.drain_ring_pairs(COLLECT_MAX, |ring, in_ring, header, payload| {
            if Event::read(header, payload).is_some() {
                has_events = true;
                let emitter = header.from().type_id;
                if journal.is_on()
                    && pending.records.events.count_held(emitter, || registry.tenant_of(emitter), payload.len())
                {
                    journal.hold_event(ring, in_ring, header, payload);
                    broadcasts.count_output(HEADER_BYTES + payload.len());
                } else {
                    *events_discarded += 1;
                }
                return;
            }
            if header.is(Kind::Error) || header.is(Kind::DeadLetter) {
                if header.is(Kind::DeadLetter) {
                    broadcasts.count_output(LETTER_BYTES as usize + payload.len());
                }
                let explained = pending.failures.explain(header, payload).map(|error| vec![error]);
                let sorting = Sorting { journal, pending, poison, ring, in_ring };
                if let Some(instead) = explained.or_else(|| sorter.sort(header, payload, sorting)) {
                    for (header, payload) in &instead {
                        hold_or_release(journal, pending, moving, (ring, in_ring), header, payload, out);
                    }
                    return;
                }
            }
            hold_or_release(journal, pending, moving, (ring, in_ring), header, payload, out);
        });
        if has_events {
            self.pending.records.events.check_quota();
        }
        if collected > 0 && self.is_any_quota_full() {
            self.follow_reserve();
        }
        self.annotate_poison(out, first);
        collected
    }

    /// Whether no message is in flight into, inside or out of the device.
    pub fn is_quiet(&mut self) -> bool {
        if self.closed.is_some() {
            return true;
        }
        let waits = self.queues.len() > 0 || self.journal.unsent() > 0;
        !self.journal.holds_output()
            && !self.journal.holds_letters()
            && !waits
            && self.moving.is_none()
            && self.link.is_quiet()
            && self.link.outgrown().is_none()
    }

    /// Adds the crash history to the quarantined messages among the letters from index `first` on. Removes the ones
    /// that were already reported.
    fn annotate_poison(&mut self, out: &mut Outcome, first: usize) {
        if !self.journal.is_on() {
            return;
        }
        for index in (first..out.letters.len()).rev() {
            let letter = &mut out.letters[index];
            if letter.reason != Reason::Poison {
                continue;
            }
            match self.poison.put_aside(&letter.header, &letter.payload) {
                Some(history) => letter.history = history,
                None => {
                    out.letters.remove(index);
                    *self.pending.unhandled.entry(Reason::Poison).or_default() -= 1;
                }
            }
        }
    }

    pub fn retained_bytes(&self) -> usize {
        self.journal.bytes() + self.lanes.bytes()
    }

    /// Returns the dispatcher's lanes from clients.
    pub fn clients(&mut self) -> &mut ClientLanes {
        &mut self.pending.clients
    }

    /// Deletes the shard records of tenants that were removed.
    pub(crate) fn remove_tenants(&mut self, removed: &[Tenant]) {
        self.pending.records.remove_tenants(removed);
    }

    /// Returns the state of a client's ask.
    pub fn known(&self, client: u32, number: u64) -> AskState {
        self.pending.known(client, number)
    }

    /// Returns how many asks of a client are kept by actors or wait as repeats, and will be in the next checkpoint.
    pub fn kept_asks(&self, client: u32) -> usize {
        let of_client = u64::from(client) << 32..=u64::from(client) << 32 | u64::from(u32::MAX);
        let repeats = self.pending.records.keys.waiting().range(of_client.clone()).count();
        if self.covers() { self.pending.later.range(of_client).count() + repeats } else { 0 }
    }

    /// Returns the session numbers of clients with asks that have no answer yet.
    pub fn awaited(&self) -> impl Iterator<Item = u32> {
        let deferred = self.pending.later.keys().chain(self.pending.records.keys.waiting());
        self.pending.asks.iter().chain(deferred.copied()).map(|key| (key >> 32) as u32)
    }

    /// Returns the number of the client's first message that may not be in a durable checkpoint; `None` if all are, or
    /// if there will be no checkpoint to wait for. A producer also waits for a closed dispatcher, because its position
    /// must not pass a message that the device's next start has lost.
    pub fn uncovered(&self, client: u32, is_producer: impl FnOnce() -> bool) -> Option<u64> {
        (self.covers() || self.journal.is_on() && is_producer())
            .then(|| self.pending.clients.uncovered(client))
            .flatten()
    }

    /// Returns the number of the client's last message, if that is in no checkpoint and the dispatcher will make none.
    pub fn stranded(&self, client: u32) -> Option<u64> {
        if self.closed.is_none() || !self.journal.is_on() {
            return None;
        }
        self.pending.clients.uncovered(client).and(self.pending.clients.newest(client))
    }

    /// Returns a counter that increases with each adoption, each change of a durable letter or of stored events, and each message
    /// accepted from a client or another device. A message whose actor has moved to another local device changes nothing else here,
    /// but its sender still waits for a checkpoint.
    pub fn moved(&self) -> u64 {
        self.pending.clients.moved()
            + self.lanes.taken_from_all()
            + self.adoptions.taken()
            + self.pending.records.letters.changes()
            + self.pending.records.events.changes()
    }

    /// Whether there will be checkpoints to wait for.
    fn covers(&self) -> bool {
        self.journal.is_on() && self.closed.is_none()
    }

    /// Returns the sequence number up to which messages from a device need not be retained any more.
    pub fn covered_from(&self, device: u16) -> u64 {
        if self.covers() { self.lanes.covered(device) } else { u64::MAX }
    }

    /// Whether a checkpoint should start now, because output is held for it or half of the retention limit is used.
    pub fn wants_checkpoint(&self) -> bool {
        self.journal.holds_output() || !self.dropped.is_empty() || self.journal.is_half_full(self.lanes.bytes())
    }

    /// Whether the host of this term is not known to have exited.
    pub fn has_host(&self) -> bool {
        self.has_host
    }

    /// Returns how many messages are queued between this dispatcher and its actors.
    pub fn queued(&self) -> u64 {
        // Messages left in the rings of a closed dispatcher will not be handled.
        if self.closed.is_some() {
            return 0;
        }
        let inside: u64 = self.link.read().iter().map(|r| r.queued + r.ingress_waiting).sum();
        inside + self.queues.len() as u64
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.link.read()
    }

    /// Returns how many events were dropped while their type had no consumer.
    pub fn events_discarded(&self) -> u64 {
        self.events_discarded + self.events().discarded()
    }

    pub fn unhandled(&self) -> &BTreeMap<Reason, u64> {
        &self.pending.unhandled
    }
}

/// Holds the output message at this position of an egress ring, or releases it if it need not wait for a checkpoint.
#[inline(always)]
fn hold_or_release(
    journal: &mut Journal,
    pending: &mut PendingAsks,
    moving: Option<&ShardMove>,
    (ring, in_ring): (usize, u64),
    header: &Header,
    payload: &[u8],
    out: &mut Outcome,
) {
    if !journal.hold(ring, in_ring, header, payload, must_wait(moving, pending, header)) {
        pending.hand_on(header, payload, out);
    }
}

/// Whether an output message waits for a checkpoint whatever its type: it moves with its sender, or it invites a retry. Without
/// the checkpoint, a new host could replay the refused ask with success, in addition to that retry.
#[inline]
fn must_wait(moving: Option<&ShardMove>, pending: &PendingAsks, header: &Header) -> bool {
    // Load is shed when checkpoints fail, so that refusal cannot wait for one. Its ask stays marked, and a replay creates no actor.
    let is_shed = || header.reason() == Some(Reason::Overloaded) && !pending.records.keys.is_freed_by(header);
    moving.is_some_and(|moving| moving.leaves_with(header)) || is_refusal(header) && !is_shed()
}

fn is_answer(header: &Header) -> bool {
    matches!(header.kind(), Some(Kind::Reply | Kind::Error | Kind::Inspected)) && !header.is_fault_report()
}

/// Returns an error as the answer to an ask.
fn error_to(ask: &Header, reason: Reason, clock: Hlc) -> Header {
    Header::new(Kind::Error, ask.from(), ask.to(), 0, clock).with_reason(reason)
}
