//! The node's gateway to one device: admission, queues, retained messages, output, and asks without an answer.
//!
//! It contains no clock, task or socket: the caller passes the time and delivers the output.

mod backlog;
mod costs;
mod cuts;
pub mod flow_control;
mod hosts;
mod kept;
mod moves;
mod outcome;
mod pace;
mod past;
mod tells;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringhold_cluster::frame::session_and_number;
use ringhold_kernels::hlc::Hlc;
use ringhold_kernels::id::{ActorId, TypeId};
use ringhold_kernels::link::{Link, Reading, Refused};
use ringhold_kernels::message::{Header, Kind, Reason, split_first};
use ringhold_kernels::outbox::{SHARDS, shard_of};
use ringhold_kernels::queue::Queue;
use tokio::time::Instant;

use super::lanes::{Away, ClientLanes, DeviceLanes, Seen};
pub use super::pending_asks::AskState;
use super::pending_asks::PendingAsks;
use super::poison::Poison;
use crate::config::Overflow;
use crate::membership::shards::Shards;
use flow_control::{Entry, FlowControl, LOOKED_AT, Policy};
use kept::{Held, Kept, KeptLane, Undecided};
pub use kept::{Keeping, Noted};
use moves::ShardMove;
pub use moves::{Left, Taken};
pub use outcome::{Admitted, Loss, Outcome, Sender, Totals, Undelivered};
use pace::Pace;
use past::Past;
pub use tells::NewMessages;

/// The most messages that are taken from each worker at a time.
const COLLECT_MAX: usize = 1024;
/// From this share of a device's memory for actors on, clients' messages create none there, until less than the second is used: the
/// rest is for those that actors create.
const MEMORY_SHORT_PERCENT: u64 = 90;
const MEMORY_ENOUGH_PERCENT: u64 = 80;
/// Above this many bytes of messages, only a sample is counted by shard.
const SAMPLE_BYTES: usize = 4 << 20;

/// See the module's documentation.
pub struct DeviceGateway {
    link: Link,
    /// Which new messages of clients may go in.
    flow: FlowControl,
    /// When there may be room again, if the last message was refused for lack of it.
    again_in: Option<Duration>,
    /// Messages of clients create no actors, because the device is short of memory for them.
    refuses_actors: bool,
    /// Messages from clients, where the policy is to drop the oldest: at most as many as the ingress rings hold.
    waiting: Queue,
    waiting_max: usize,
    /// Messages from other devices. They are admitted before new ones from outside.
    transit: Queue,
    /// Messages accepted earlier, from any sender, for shards that admit nothing now.
    blocked: Queue,
    /// Shards that are about to leave or arrive.
    moving: Option<ShardMove>,
    pending: PendingAsks,
    /// Lanes to and from other devices.
    lanes: DeviceLanes,
    /// The most asks that may wait at a time, so that the egress rings always have room for all answers.
    asks_max: usize,
    /// The gateway's clock, which stamps every message that is admitted.
    clock: Hlc,
    past: Past,
    /// Why nothing is admitted any more: there is no host, and there will be none.
    closed: Option<Reason>,
    /// `Some` if the device makes checkpoints: what is needed to resume from the last one.
    kept: Option<Kept>,
    /// A host has this term and is not known to have exited.
    has_host: bool,
    /// All output is held, as that of committed types always is: the device is about to continue from its next checkpoint, on
    /// another host.
    holds_all: bool,
    /// The same for good, whatever host the device has: the node is stopping.
    ends: bool,
    /// The next checkpoint is the last: output held for it is released when the device starts from it.
    is_last: bool,
}

/// Returns the device that a held message goes to, if it goes to one.
fn goes_to(shards: &Shards, header: &Header) -> Option<u16> {
    header.is(Kind::Tell).then(|| shards.number_of(header.to().key))
}

const ELSEWHERE: &str = "it holds actors that belong to another device now: start with as many devices as there were, in the same \
                         order";

/// The kinds of records that the gateway adds to a checkpoint, beside those of its lanes ([`lanes::record`]).
pub(super) mod node_record {
    /// A message that was admitted but not taken by a worker: for its lane, in order.
    pub const ADMITTED: u8 = 7;
    /// A message that was held for the checkpoint that contains this record. One for another device has no sequence number yet.
    pub const HELD: u8 = 8;
}

impl DeviceGateway {
    /// Creates a gateway to a device with actors of these types, in the registry's order. With `keeping`, it retains what its device
    /// may have to process again.
    pub fn new(
        link: Link,
        policy: Policy,
        keeping: Option<Keeping>,
        types: impl Iterator<Item = TypeId>,
    ) -> DeviceGateway {
        let shape = *link.segment().shape();
        let lanes = || (0..link.ring_pairs()).map(|_| KeptLane::default()).collect();
        DeviceGateway {
            kept: keeping.map(|keeping| Kept {
                keeping,
                pace: Pace::default(),
                lanes: lanes(),
                closing: None,
                poison: Poison::default(),
                unnumbered: VecDeque::new(),
                forwarded: 0,
                undecided: Undecided::default(),
                adopted: 0,
                adopted_durably: 0,
                adoption: 0,
                passed_over: false,
            }),
            has_host: false,
            holds_all: false,
            ends: false,
            is_last: false,
            flow: FlowControl::new(policy, link.ring_pairs(), types),
            again_in: None,
            refuses_actors: false,
            waiting: Queue::default(),
            waiting_max: shape.ingress_slots as usize * shape.workers as usize,
            transit: Queue::default(),
            blocked: Queue::default(),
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

    /// Has messages of clients create actors, or not, by how much of its memory for them the device has used.
    pub fn watch_memory(&mut self, used_percent: u64) {
        let short = if self.refuses_actors { MEMORY_ENOUGH_PERCENT } else { MEMORY_SHORT_PERCENT };
        self.refuses_actors = used_percent >= short;
    }

    /// Returns when there may be room again, if the message before was refused because the device's queue stays full.
    pub fn again_in(&mut self) -> Option<Duration> {
        self.again_in.take()
    }

    /// Decides whether a client's new message may go in now.
    fn flow_to(&mut self, to: ActorId, sender: &Sender) -> Entry {
        let Some(lane) = self.link.ring_pair_of(to.key).filter(|lane| !self.flow.is_open(*lane)) else {
            return Entry::Open;
        };
        let DeviceGateway { link, flow, .. } = self;
        flow.learn(sender.at, || link.type_counts());
        flow.look(lane, (sender.client, to.type_id), sender.at, link.queue(lane), |last| {
            let mut senders = Vec::new();
            link.recall(lane, last, LOOKED_AT, |header| {
                if header.from().is_client() {
                    senders.push((session_and_number(header.from()).0, header.to().type_id));
                }
            });
            senders
        })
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
        let overflow = if again { Overflow::Block } else { self.flow.policy().overflow };
        if let Some(reason) = self.closed {
            return self.refuse(reason);
        }
        if self.takes_none(header) {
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
        } else if self.transit.is_empty() && self.waiting.is_empty() {
            if self.keeps_too_much(sender.map(|sender| sender.at)) {
                return Admitted::Full;
            }
            match sender.map_or(Entry::Open, |sender| self.flow_to(header.to(), sender)) {
                Entry::Open => push(&mut self.link, &mut self.kept, &mut self.flow, &header, payload).err(),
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

    /// Whether it must wait before it admits more, because of what it retains until there is a checkpoint. No policy drops anything
    /// for that: the wait is short. Clients, which say the time, are slowed down before.
    fn keeps_too_much(&mut self, client_at: Option<Instant>) -> bool {
        let Some(kept) = &mut self.kept else { return false };
        let (bytes, most) = (kept.bytes() + self.lanes.bytes(), kept.keeping.retained_bytes_max);
        match client_at {
            Some(now) => !kept.pace.allows(bytes, most, now),
            None => bytes >= most,
        }
    }

    /// Notes that a checkpoint begins, and how long the last one took.
    pub fn expect_checkpoint(&mut self, now: Instant, last_took: Duration) {
        if let Some(kept) = &mut self.kept {
            kept.pace.expect(now, last_took);
        }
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
        if self.waiting.len() >= self.waiting_max {
            let mut first = true;
            let DeviceGateway { pending, .. } = self;
            self.waiting.drain(|header, payload| {
                if std::mem::take(&mut first) {
                    pending.count(Reason::DroppedOldest);
                    if is_ask(header) {
                        pending.asks.remove(&header.from().key.0);
                    }
                    letters.push(Undelivered::new(header, payload, Reason::DroppedOldest));
                    return true;
                }
                false
            });
        }
        self.waiting.push(header, payload);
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
        if self.takes_none(header) {
            return self.blocked.push(header, payload);
        }
        if !self.transit.is_empty() || push(&mut self.link, &mut self.kept, &mut self.flow, header, payload).is_err() {
            self.transit.push(header, payload);
        }
    }

    /// Takes the answer to an ask that was admitted here, whichever device it comes from. What goes to the client is among the letters.
    fn take_answer(&mut self, header: &Header, payload: &[u8], letters: &mut Vec<Undelivered>) {
        // What is known of the ask is on its way to another device, and the answer follows.
        if self.moving.as_ref().is_some_and(|moving| moving.has_left(header.to().key)) {
            return self.blocked.push(header, payload);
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
        match self.transit.is_empty() {
            true => self.link.ring(),
            false => self.let_in(),
        }
    }

    /// Records a numbered message from another device that is to be passed on. Returns false if it came before.
    pub fn takes(&mut self, from: u16, number: u64) -> bool {
        self.lanes.takes(from, number)
    }

    /// Accepts a numbered message, which is no duplicate, for an actor that has moved to a device of another node since: the next
    /// checkpoint contains it, and numbers it for that device. Returns false, and does not accept it, if there will be no
    /// checkpoint.
    pub fn forwards(&mut self, header: &Header, payload: &[u8]) -> bool {
        let covers = self.covers();
        self.clock = self.clock.merge(Hlc(header.hlc));
        let Some(kept) = self.kept.as_mut().filter(|_| covers) else { return false };
        kept.unnumbered.push_back((*header, payload.to_vec()));
        kept.forwarded += 1;
        true
    }

    /// Returns the retained messages that were numbered for another device, after this sequence number.
    pub fn kept_after(&self, device: u16, number: u64) -> impl Iterator<Item = &Away> {
        self.lanes.kept_after(device, number)
    }

    /// Returns how many messages may be sent to a device again, or will be retained for it once a checkpoint is durable.
    pub fn keeps_for(&self, device: u16) -> usize {
        let closing = self.kept.as_ref().and_then(|kept| kept.closing.as_ref());
        let closing = closing.map_or(0, |closing| {
            let numbered = closing.away.iter().map(|(_, _, away)| away).chain(&closing.again);
            numbered.filter(|away| away.device == device).count()
        });
        self.lanes.keeps_for(device) + closing
    }

    /// Whether there are no actors and no timers, every message to or from this device is in a durable checkpoint of the device
    /// that has it, and no client waits for an answer or may not have read one.
    pub fn has_nothing(&self) -> bool {
        let Some(kept) = &self.kept else { return false };
        let held = kept.lanes.iter().any(|lane| !lane.held.is_empty()) || !kept.unnumbered.is_empty();
        let here = self.link.read().iter().any(|r| r.actors + r.timers > 0);
        let asked =
            !self.pending.asks.is_empty() || !self.pending.later.is_empty() || self.pending.clients.keep_answers();
        let moving = kept.closing.is_some() || kept.adopted_durably != kept.adoption.max(kept.adopted);
        !held && !here && !asked && !moving && self.queued() == 0 && self.retained_bytes() == 0
    }

    /// Returns how many messages wait for room in the device.
    pub fn waits(&self) -> usize {
        self.transit.len() + self.blocked.len()
    }

    /// Moves waiting messages into the rings as far as there is room. The bell rings when there is more.
    pub fn let_in(&mut self) {
        if !self.move_in() {
            self.want_room();
        }
        self.link.ring();
    }

    /// Asks for the bell to ring once there is room, unless there is room already.
    pub fn want_room(&mut self) {
        self.link.want_room(self.flow.wanted_room(self.link.segment().shape().ingress_slots));
        // Try once more: room made before the request rings no bell.
        self.move_in();
    }

    /// Moves waiting messages into the rings. Returns whether none is left.
    fn move_in(&mut self) -> bool {
        let DeviceGateway { link, kept, transit, waiting, flow, .. } = self;
        // First the messages that an earlier host was given too.
        for lane in kept.iter_mut().flat_map(|kept| &mut kept.lanes) {
            while let Some((header, payload)) = lane.log.peek()
                && link.push(&header, payload).is_ok()
            {
                lane.log.sent();
            }
        }
        let handed_over = flow.policy().handed_over;
        transit.drain(|header, payload| push(link, kept, flow, header, payload).is_ok());
        if transit.is_empty() {
            waiting.drain(|header, payload| {
                // The rest can still be dropped.
                let lane = link.ring_pair_of(header.to().key);
                let is_handed_over = lane.is_some_and(|lane| link.queue(lane).waiting < handed_over);
                is_handed_over && self::push(link, kept, flow, header, payload).is_ok()
            });
        }
        self.transit.is_empty() && self.waiting.is_empty() && self.unsent() == 0
    }

    /// Returns how many messages an earlier host was given and the present one was not yet.
    fn unsent(&self) -> u64 {
        self.kept.iter().flat_map(|kept| &kept.lanes).map(|lane| lane.log.unsent()).sum()
    }

    /// Collects the device's output. Returns how many messages there were.
    pub fn collect(&mut self, out: &mut Outcome) -> usize {
        let first = out.letters.len();
        let DeviceGateway { link, kept, pending, holds_all, moving, .. } = self;
        let moving = moving.as_ref();
        let collected = link.drain_ring_pairs(COLLECT_MAX, |lane, number, header, payload| match kept {
            Some(kept)
                if *holds_all || kept.holds(header) || moving.is_some_and(|moving| moving.leaves_with(header)) =>
            {
                kept.lanes[lane].held.push_back(Held { in_ring: number, header: *header, payload: payload.to_vec() });
            }
            _ => pending.hand_on(header, payload, out),
        });
        self.judge(out, first);
        collected
    }

    /// Whether nothing is in flight: on its way in, out or inside.
    pub fn is_quiet(&mut self) -> bool {
        if self.closed.is_some() {
            return true;
        }
        let waits = !(self.transit.is_empty() && self.blocked.is_empty() && self.waiting.is_empty());
        !self.holds_output() && !waits && self.moving.is_none() && self.unsent() == 0 && self.link.is_quiet()
    }

    /// Adds the crash history to the quarantined messages among the letters from this index on. Removes those that were reported
    /// before.
    fn judge(&mut self, out: &mut Outcome, first: usize) {
        let Some(kept) = &mut self.kept else { return };
        for index in (first..out.letters.len()).rev() {
            let letter = &mut out.letters[index];
            if letter.reason != Reason::Poison {
                continue;
            }
            match kept.poison.put_aside(&letter.header, &letter.payload) {
                Some(history) => letter.history = history,
                None => {
                    out.letters.remove(index);
                    *self.pending.unhandled.entry(Reason::Poison).or_default() -= 1;
                }
            }
        }
    }

    /// Returns the epoch of the last checkpoint.
    pub fn epoch(&self) -> u64 {
        self.kept.as_ref().map_or(0, |kept| kept.keeping.epoch)
    }

    pub fn retained_bytes(&self) -> usize {
        self.kept.as_ref().map_or(0, |kept| kept.bytes() + self.lanes.bytes())
    }

    /// Returns how many messages came in for each shard since about the last checkpoint; of many, only a sample is counted. It
    /// costs nothing until it is called.
    pub fn lately(&self) -> Vec<u64> {
        let mut lately = vec![0; SHARDS];
        if let Some(kept) = &self.kept {
            let one_in = kept.bytes() / SAMPLE_BYTES + 1;
            kept.lanes.iter().for_each(|lane| lane.log.sample(one_in, |header| lately[shard_of(header.to().key)] += 1));
        }
        lately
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

    /// Returns a counter that grows with each client message taken, and with each adoption.
    pub fn moved(&self) -> u64 {
        self.pending.clients.moved() + self.adopted().0
    }

    /// Whether there will be checkpoints to wait for.
    fn covers(&self) -> bool {
        self.kept.is_some() && self.closed.is_none()
    }

    /// Returns the sequence number up to which messages from a device need not be retained any more.
    pub fn covered_from(&self, device: u16) -> u64 {
        if self.covers() { self.lanes.covered(device) } else { u64::MAX }
    }

    /// Drops the retained messages for a device, up to this sequence number.
    pub fn cover_away(&mut self, device: u16, number: u64) {
        self.lanes.cover(device, number);
    }

    /// Returns the last sequence number taken from a device.
    pub fn taken_from(&self, device: u16) -> u64 {
        self.lanes.taken(device)
    }

    /// Records the last sequence number that a device has taken from this one. Call it before the first host starts.
    pub fn skip_away(&mut self, device: u16, taken: u64) {
        self.lanes.skip(device, taken);
    }

    pub fn retained_bytes_max(&self) -> usize {
        self.kept.as_ref().map_or(0, |kept| kept.keeping.retained_bytes_max)
    }

    /// Whether a checkpoint should not wait: output is held for it, or half of what may be retained is used. What is retained for other
    /// devices counts less, because a checkpoint does not release it.
    pub fn wants_checkpoint(&self) -> bool {
        let keeps_much = |kept: &Kept| {
            let most = kept.keeping.retained_bytes_max;
            kept.bytes() >= (most.saturating_sub(self.lanes.bytes()) / 2).max(most / 16)
        };
        self.holds_output() || self.kept.as_ref().is_some_and(keeps_much)
    }

    /// Whether any output waits for the next checkpoint.
    pub fn holds_output(&self) -> bool {
        let held = |kept: &Kept| kept.lanes.iter().any(|lane| !lane.held.is_empty()) || kept.has_unnumbered();
        self.kept.as_ref().is_some_and(held)
    }

    /// Whether any output waits for the checkpoint that is being made durable.
    pub fn closes_output(&self) -> bool {
        let closing = self.kept.as_ref().and_then(|kept| kept.closing.as_ref());
        closing.is_some_and(|cut| {
            cut.outputs.len() + cut.away.len() + cut.again.len() + cut.leaving.len() + cut.undecided.len() > 0
        })
    }

    /// Whether there is a message that the next checkpoint numbers.
    pub fn has_unnumbered(&self) -> bool {
        self.kept.as_ref().is_some_and(Kept::has_unnumbered)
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
        inside + (self.transit.len() + self.blocked.len() + self.waiting.len()) as u64
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.link.read()
    }

    /// Returns which new messages may go in.
    pub fn flow(&self) -> &FlowControl {
        &self.flow
    }

    pub fn unhandled(&self) -> &BTreeMap<Reason, u64> {
        &self.pending.unhandled
    }
}

/// Pushes a message into its lane's ring, counts it there, and retains it if the device makes checkpoints.
#[inline]
fn push(
    link: &mut Link,
    kept: &mut Option<Kept>,
    flow: &mut FlowControl,
    header: &Header,
    payload: &[u8],
) -> Result<(), Refused> {
    let lane = link.ring_pair_of(header.to().key).ok_or(Refused::NotHere)?;
    if let Some(kept) = kept {
        let log = &mut kept.lanes[lane].log;
        if log.unsent() > 0 {
            return Err(Refused::Full);
        }
        link.push_to(lane, header, payload)?;
        log.push_sent(header, payload);
    } else {
        link.push_to(lane, header, payload)?;
    }
    flow.count(lane, header.to().type_id);
    Ok(())
}

/// Whether the sender waits for an answer.
fn is_ask(header: &Header) -> bool {
    header.is(Kind::Ask) || header.is(Kind::Inspect)
}

fn is_answer(header: &Header) -> bool {
    matches!(header.kind(), Some(Kind::Reply | Kind::Error | Kind::Inspected)) && !header.is_fault_report()
}

/// Returns an error as the answer to an ask.
fn error_to(ask: &Header, reason: Reason, clock: Hlc) -> Header {
    Header::new(Kind::Error, ask.from(), ask.to(), 0, clock).with_reason(reason)
}
