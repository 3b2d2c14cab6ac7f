//! The node's gateway to one device: admission, queues, retained messages, output, and asks without an answer.
//!
//! [`DeviceGateway`] coordinates its parts: [`AdmissionQueues`] lead into the device's rings, and the [`Journal`] has what is
//! needed to resume from the last checkpoint.
//!
//! It contains no clock, task or socket: the caller passes the time and delivers the output.

mod adoptions;
mod backlog;
mod costs;
mod cuts;
pub mod flow_control;
mod hosts;
mod journal;
mod moves;
mod outcome;
mod pace;
mod past;
mod queues;
mod tells;
#[cfg(test)]
mod tests;
mod unnumbered;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::TypeId;
use ringhold_kernels::link::{Link, Reading, Refused};
use ringhold_kernels::message::{Header, Kind, Reason, split_first};

use super::lanes::{ClientLanes, DeviceLanes, Seen};
pub use super::pending_asks::AskState;
use super::pending_asks::{PendingAsks, is_ask};
use super::poison::Poison;
use crate::config::Overflow;
use crate::membership::shards::Shards;
pub use adoptions::Adoptions;
pub use cuts::Noted;
use flow_control::{Entry, Policy};
pub use journal::{Journal, Retention};
pub use moves::Left;
use moves::ShardMove;
pub use outcome::{Admitted, Loss, Outcome, Sender, Totals, Undelivered};
use past::Past;
pub use queues::{AdmissionPoint, AdmissionQueues};
pub use tells::NewMessages;
pub use unnumbered::Unnumbered;

/// The most messages that are taken from each worker at a time.
const COLLECT_MAX: usize = 1024;
/// From this share of a device's memory for actors on, clients' messages create none there, until less than the second is used: the
/// rest is for those that actors create.
const MEMORY_SHORT_PERCENT: u64 = 90;
const MEMORY_ENOUGH_PERCENT: u64 = 80;

/// See the module's documentation.
pub struct DeviceGateway {
    pub queues: AdmissionQueues,
    pub journal: Journal,
    /// Lanes to and from other devices.
    pub lanes: DeviceLanes,
    pub adoptions: Adoptions,
    link: Link,
    /// Which device owns each shard.
    shards: Arc<Shards>,
    /// When there may be room again, if the last message was refused for lack of it.
    again_in: Option<Duration>,
    /// Messages of clients create no actors, because the device is short of memory for them.
    refuses_actors: bool,
    /// Shards that are about to leave or arrive.
    moving: Option<ShardMove>,
    pending: PendingAsks,
    /// The most asks that may wait at a time, so that the egress rings always have room for all answers.
    asks_max: usize,
    /// The gateway's clock, which stamps every message that is admitted.
    clock: Hlc,
    past: Past,
    poison: Poison,
    /// Why nothing is admitted any more: there is no host, and there will be none.
    closed: Option<Reason>,
    /// A host has this term and is not known to have exited.
    has_host: bool,
}

const ELSEWHERE: &str = "it holds actors that belong to another device now: start with as many devices as there were, in the same \
                         order";

/// The kinds of records that the gateway adds to a checkpoint, beside those of its [lanes](crate::device::lanes::record).
pub(super) mod node_record {
    /// A message that was admitted but not taken by a worker: for its ring, in order.
    pub const ADMITTED: u8 = 7;
    /// A message that was held for the checkpoint that contains this record. One for another device has no sequence number yet.
    pub const HELD: u8 = 8;
}

impl DeviceGateway {
    /// Creates a gateway to a device with actors of these types, in the registry's order. With `retention`, it retains what its
    /// device may have to process again.
    pub fn new(
        link: Link,
        policy: Policy,
        retention: Option<Retention>,
        shards: Arc<Shards>,
        types: impl Iterator<Item = TypeId>,
    ) -> DeviceGateway {
        let shape = *link.segment().shape();
        DeviceGateway {
            queues: AdmissionQueues::new(&link, policy, types),
            journal: Journal::new(retention, link.ring_pairs()),
            adoptions: Adoptions::default(),
            shards,
            poison: Poison::default(),
            has_host: false,
            again_in: None,
            refuses_actors: false,
            moving: None,
            pending: PendingAsks::default(),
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

    /// Admits a message from outside, if it is not a duplicate and the policy allows it. `sender` is `None` where the node itself
    /// sends it.
    pub fn admit(
        &mut self,
        header: &Header,
        payload: &[u8],
        sender: Option<Sender>,
        now: Hlc,
        letters: &mut Vec<Undelivered>,
    ) -> Admitted {
        match sender {
            Some(sender) => self
                .once(header, &sender, now, |gateway| gateway.admit_new(header, payload, Some(&sender), now, letters)),
            None => self.admit_new(header, payload, None, now, letters),
        }
    }

    /// Decides whether messages of clients may create actors, by how much of its memory for them the device has used.
    pub fn watch_memory(&mut self, used_percent: u64) {
        let short = if self.refuses_actors { MEMORY_ENOUGH_PERCENT } else { MEMORY_SHORT_PERCENT };
        self.refuses_actors = used_percent >= short;
    }

    /// Returns when there may be room again, if the message before was refused because the device's queue stays full.
    pub fn again_in(&mut self) -> Option<Duration> {
        self.again_in.take()
    }

    /// Returns the timestamp of the message that was admitted last.
    pub fn last_stamp(&self) -> Hlc {
        self.clock
    }

    /// Rejects a message from a client, unless it is a duplicate.
    pub fn turn_away(&mut self, header: &Header, sender: Sender, reason: Reason, now: Hlc) -> Admitted {
        self.once(header, &sender, now, |gateway| gateway.refuse(reason))
    }

    /// Calls `admit` for a message that has not come before; returns the earlier outcome for a duplicate.
    fn once(
        &mut self,
        header: &Header,
        &Sender { client, connection, number, .. }: &Sender,
        now: Hlc,
        admit: impl FnOnce(&mut DeviceGateway) -> Admitted,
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
        if admitted != Admitted::Full {
            self.pending.clients.take(client, number, header.to().key, now.us());
        }
        if let Admitted::Refused(reason) = admitted
            && is_ask(header)
        {
            // This answer is sent directly; it is kept in case the connection is lost.
            self.pending.clients.answer(&error_to(header, reason, self.clock), &[]);
        }
        admitted
    }

    fn admit_new(
        &mut self,
        header: &Header,
        payload: &[u8],
        sender: Option<&Sender>,
        now: Hlc,
        letters: &mut Vec<Undelivered>,
    ) -> Admitted {
        let again = sender.is_some_and(|sender| sender.again);
        let overflow = if again { Overflow::Block } else { self.queues.flow().policy().overflow };
        if let Some(reason) = self.closed {
            return self.refuse(reason);
        }
        if self.is_shard_closed(header) {
            return Admitted::Full;
        }
        let asks = is_ask(header);
        if asks && self.pending.asks.len() >= self.asks_max {
            return self.no_room(overflow);
        }
        let mut header = *header;
        self.clock = self.clock.tick(now);
        header.hlc = self.clock.0;
        if self.refuses_actors && !again && !header.is(Kind::Inspect) {
            header = header.creating_nothing();
        }
        let refused = if !self.link.holds(payload) {
            Some(Refused::TooLarge)
        } else if self.queues.is_clear() {
            if self.journal.is_full(self.lanes.bytes(), sender.map(|sender| sender.at)) {
                return Admitted::Full;
            }
            match sender.map_or(Entry::Open, |sender| self.queues.entry(&self.link, header.to(), sender)) {
                Entry::Open => self.queues.push(&mut self.link, &mut self.journal, &header, payload).err(),
                Entry::Refused { again_in } if !again => {
                    self.again_in = Some(again_in);
                    return self.refuse(Reason::Overloaded);
                }
                Entry::Waits | Entry::Refused { .. } => Some(Refused::Full),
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
        Admitted::Taken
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

    /// Appends a message to the waiting ones, which may drop the oldest. If that was an ask, its sender gets an error.
    fn wait(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        self.queues.queue_dropping_oldest(header, payload, |header, payload| {
            letters.push(self.pending.abandon(header, payload, Reason::DroppedOldest));
        });
        self.let_in();
    }

    /// Admits a message from another device, which keeps its timestamp.
    pub fn pass_on(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        self.accept(header, payload, letters);
        self.let_in_taken();
    }

    /// Like [`DeviceGateway::pass_on`], for several messages: call [`DeviceGateway::let_in_taken`] after the last.
    pub fn accept(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        if let Some(reason) = self.closed {
            self.refuse(reason);
            return letters.push(Undelivered::new(header, payload, reason));
        }
        // What waits here is retried until there is room: a message that never fits would block all that is behind it.
        if !self.link.holds(payload) {
            self.refuse(Reason::TooLarge);
            return letters.push(Undelivered::new(header, payload, Reason::TooLarge));
        }
        self.clock = self.clock.merge(Hlc(header.hlc));
        if header.is_for_gateway() {
            return self.take_answer(header, payload, letters);
        }
        if self.is_shard_closed(header) {
            return self.queues.block(header, payload);
        }
        self.queues.push_or_queue(&mut self.link, &mut self.journal, header, payload);
    }

    /// Takes the answer to an ask that was admitted here, whichever device it comes from. What goes to the client is among the letters.
    fn take_answer(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        // What is known of the ask is on its way to another device, and the answer follows.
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

    /// Admits what was taken and had no room yet, and wakes the workers that now have messages.
    pub fn let_in_taken(&mut self) {
        match self.queues.has_transit() {
            true => self.let_in(),
            false => self.link.ring(),
        }
    }

    /// Accepts a numbered message, which is no duplicate, for an actor that has moved to a device of another node since: the next
    /// checkpoint contains it, and numbers it for that device. Returns false, and does not accept it, if there will be no
    /// checkpoint.
    pub fn forwards(&mut self, header: &Header, payload: &[u8]) -> bool {
        self.clock = self.clock.merge(Hlc(header.hlc));
        let covers = self.covers();
        if covers {
            self.journal.unnumbered.forward((*header, payload.to_vec()));
        }
        covers
    }

    /// Returns how many messages may be sent to a device again, or will be retained for it once a checkpoint is durable.
    pub fn keeps_for(&self, device: u16) -> usize {
        self.lanes.keeps_for(device) + self.journal.closing_numbered().filter(|away| away.device == device).count()
    }

    /// Whether there are no actors and no timers, every message to or from this device is in a durable checkpoint of the device
    /// that has it, and no client waits for an answer or may not have read one.
    pub fn has_nothing(&self) -> bool {
        let settled = self.journal.is_on() && self.journal.is_settled() && self.adoptions.are_durable();
        let here = || self.link.read().iter().any(|r| r.actors + r.timers > 0);
        let asked =
            !self.pending.asks.is_empty() || !self.pending.later.is_empty() || self.pending.clients.keep_answers();
        settled && !here() && !asked && self.queued() == 0 && self.retained_bytes() == 0
    }

    /// Moves waiting messages into the rings as far as there is room. The bell rings when there is more.
    pub fn let_in(&mut self) {
        if !self.queues.move_in(&mut self.link, &mut self.journal) {
            self.want_room();
        }
        self.link.ring();
    }

    /// Asks for the bell to ring once there is room, unless there is room already.
    pub fn want_room(&mut self) {
        self.link.want_room(self.queues.flow().wanted_room(self.link.segment().shape().ingress_slots));
        // Try once more: room made before the request rings no bell.
        self.queues.move_in(&mut self.link, &mut self.journal);
    }

    /// Collects the device's output. Returns how many messages there were.
    pub fn collect(&mut self, out: &mut Outcome) -> usize {
        let first = out.letters.len();
        let collected = self.link.drain_ring_pairs(COLLECT_MAX, |ring, number, header, payload| {
            if !self.journal.hold(ring, number, header, payload, self.moving.as_ref()) {
                self.pending.hand_on(header, payload, out);
            }
        });
        self.annotate_poison(out, first);
        collected
    }

    /// Whether nothing is in flight: on its way in, out or inside.
    pub fn is_quiet(&mut self) -> bool {
        if self.closed.is_some() {
            return true;
        }
        let waits = self.queues.len() > 0 || self.journal.unsent() > 0;
        !self.journal.holds_output() && !waits && self.moving.is_none() && self.link.is_quiet()
    }

    /// Adds the crash history to the quarantined messages among the letters from this index on. Removes those that were reported
    /// before.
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

    /// Returns its lanes from clients.
    pub fn clients(&mut self) -> &mut ClientLanes {
        &mut self.pending.clients
    }

    /// Returns what is known of an ask of a client.
    pub fn known(&self, client: u32, number: u64) -> AskState {
        self.pending.known(client, number)
    }

    /// Returns how many asks of a client are kept by actors, and will be in the next checkpoint.
    pub fn kept_asks(&self, client: u32) -> usize {
        let of_client = u64::from(client) << 32..=u64::from(client) << 32 | u64::from(u32::MAX);
        if self.covers() { self.pending.later.range(of_client).count() } else { 0 }
    }

    /// Returns the session numbers of clients with asks that have no answer yet.
    pub fn awaited(&self) -> impl Iterator<Item = u32> {
        self.pending.asks.iter().chain(self.pending.later.keys()).map(|key| (key >> 32) as u32)
    }

    /// Returns the number of the client's first message that may not be in a durable checkpoint; `None` if all are, or if there
    /// will be no checkpoint to wait for.
    pub fn uncovered(&self, client: u32) -> Option<u64> {
        self.covers().then(|| self.pending.clients.uncovered(client)).flatten()
    }

    /// Returns a counter that grows with each message taken from a client or another device, and with each adoption. One whose actor
    /// has moved to another device of the node changes nothing else here, and its sender still waits for a checkpoint.
    pub fn moved(&self) -> u64 {
        self.pending.clients.moved() + self.lanes.taken_from_all() + self.adoptions.taken()
    }

    /// Whether there will be checkpoints to wait for.
    fn covers(&self) -> bool {
        self.journal.is_on() && self.closed.is_none()
    }

    /// Returns the sequence number up to which messages from a device need not be retained any more.
    pub fn covered_from(&self, device: u16) -> u64 {
        if self.covers() { self.lanes.covered(device) } else { u64::MAX }
    }

    /// Whether a checkpoint should not wait: output is held for it, or half of what may be retained is used.
    pub fn wants_checkpoint(&self) -> bool {
        self.journal.holds_output() || self.journal.is_half_full(self.lanes.bytes())
    }

    /// Whether the host of this term is not known to have exited.
    pub fn has_host(&self) -> bool {
        self.has_host
    }

    /// Returns how many messages are between this gateway and its actors.
    pub fn queued(&self) -> u64 {
        // What is left in the rings of a closed gateway will not be handled.
        if self.closed.is_some() {
            return 0;
        }
        let inside: u64 = self.link.read().iter().map(|r| r.queued + r.ingress_waiting).sum();
        inside + self.queues.len() as u64
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.link.read()
    }

    pub fn unhandled(&self) -> &BTreeMap<Reason, u64> {
        &self.pending.unhandled
    }
}

fn is_answer(header: &Header) -> bool {
    matches!(header.kind(), Some(Kind::Reply | Kind::Error | Kind::Inspected)) && !header.is_fault_report()
}

/// Returns an error as the answer to an ask.
fn error_to(ask: &Header, reason: Reason, clock: Hlc) -> Header {
    Header::new(Kind::Error, ask.from(), ask.to(), 0, clock).with_reason(reason)
}
