//! Buffers a handler's effects before they leave the worker.
//!
//! Every effect of a handler, except changes to its state, goes here so that a fault can undo it. The outbox marks the ends of
//! its queues when the handler begins, and truncates them to these marks after a fault.

mod encoded;

use std::sync::Arc;

use super::heap::Heap;
use super::journal::Journal;
use crate::actor::{Actor, MessageOf};
use crate::asker::{self, TRAILER_BYTES};
use crate::hlc::Hlc;
use crate::id::{ActorId, Key, TypeId};
use crate::log_line::{LINES_PER_RUN, LogLine};
use crate::message::{HEADER_BYTES, Header, Kind, PLAIN_BYTES_MAX, Reason};
use crate::plain::Plain;
use crate::queue::{Mark, Queue, Streak};
use crate::registry::Registry;

pub use crate::id::{SHARDS, shard_of};
pub(crate) use encoded::Encoded;

/// The maximum number of traced messages per worker and millisecond, and per run of a handler. Further messages stay untraced, so
/// that a message with a large fan-out cannot slow the device down.
pub const TRACED_PER_MS: u32 = 64;
/// Only one in this many of the delayed messages that traced handlers send is traced, because such chains often never end.
pub const LATER_ONE_IN: u64 = 128;

/// The slots that the messages and events of one run of a handler may fill.
const OUTPUT_BYTES_MAX: usize = 256 << 20;

/// Returns how many messages and events one run of a handler may produce on a device with such slots.
pub const fn outputs_max(slot_bytes: usize) -> u64 {
    (OUTPUT_BYTES_MAX / slot_bytes) as u64
}

/// A worker of this device by its number, or [`AWAY`].
pub type Owner = u16;

/// The shard is on another device.
pub const AWAY: Owner = u16::MAX;

/// The shard is moving from one device to another. Messages to its actors wait in the sender's worker until a later switch assigns
/// the new owner.
pub const PARKED: Owner = u16::MAX - 1;

/// An owner that no shard has.
const NO_WORKER: Owner = u16::MAX - 2;

/// Which worker of this device owns each shard.
#[derive(Clone, PartialEq, Eq)]
pub struct Owners(Arc<[Owner; SHARDS]>);

impl Owners {
    /// Puts every shard on this device, assigned to its workers round-robin.
    pub fn all_here(workers: usize) -> Owners {
        Owners::from_fn(|shard| (shard % workers) as Owner)
    }

    pub fn from_fn(owner: impl FnMut(usize) -> Owner) -> Owners {
        let owners: Vec<Owner> = (0..SHARDS).map(owner).collect();
        Owners(Arc::new(owners.try_into().unwrap_or_else(|_| unreachable!("SHARDS entries were collected"))))
    }

    #[inline(always)]
    pub fn of(&self, key: Key) -> Owner {
        self.0[shard_of(key)]
    }

    /// Returns the shard's worker, [`AWAY`] or [`PARKED`].
    pub fn of_shard(&self, shard: usize) -> Owner {
        self.0[shard]
    }

    /// Returns whether a worker of this device owns the shard.
    pub fn has(&self, shard: usize) -> bool {
        self.0[shard] < PARKED
    }

    pub fn iter(&self) -> impl Iterator<Item = Owner> + '_ {
        self.0.iter().copied()
    }
}

/// A delayed message.
pub struct Timer {
    pub delay_us: u64,
    pub header: Header,
    pub payload: Box<[u8]>,
}

/// Flags that describe the running handler's message and effects. They share one byte, so that the worker can set and test them
/// together.
#[derive(Clone, Copy, Default)]
#[repr(transparent)]
pub struct RunFlags(u8);

impl RunFlags {
    /// An asker is waiting for a reply.
    pub const ASKED: RunFlags = RunFlags(1);
    pub const REPLIED: RunFlags = RunFlags(2);
    pub const STOPPED: RunFlags = RunFlags(4);
    /// The handler can fault after an effect, so its effects are recorded for undoing.
    pub const UNDOABLE: RunFlags = RunFlags(8);
    /// Another actor has forwarded the ask, and [`Outbox::asker`] is waiting.
    pub const HANDED_ON: RunFlags = RunFlags(16);
    /// The handler has taken the right to answer.
    pub(crate) const TAKEN: RunFlags = RunFlags(32);
    /// The handler has logged a line.
    pub const LOGGED: RunFlags = RunFlags(64);

    #[inline(always)]
    pub fn any(self, of: RunFlags) -> bool {
        self.0 & of.0 != 0
    }

    /// Returns the byte, which generated code tests.
    pub fn bits(self) -> u8 {
        self.0
    }
}

impl std::ops::BitOr for RunFlags {
    type Output = RunFlags;
    #[inline(always)]
    fn bitor(self, other: RunFlags) -> RunFlags {
        RunFlags(self.0 | other.0)
    }
}

/// The messages that a worker's handlers have sent, by destination.
pub struct Outbox {
    worker: Owner,
    /// This worker's number while handlers may use the fast path to send to its actors, and otherwise `NO_WORKER`.
    near: Owner,
    /// The largest payload, in bytes.
    payload_bytes_max: usize,
    /// The largest payload that is written straight into a queue. Larger ones are packed, or refused.
    plain_bytes_max: usize,
    /// The types whose messages and replies are packed.
    registry: Arc<Registry>,
    /// See [`outputs_max`].
    pub outputs_max: u64,
    owners: Owners,
    /// Whether this worker owns every shard.
    owns_all: bool,
    /// Whether `owns_all` holds and handlers may use the fast path. No owner needs to be looked up then.
    alone: bool,
    /// The worker's clock. Every send takes the next stamp.
    pub hlc: Hlc,
    /// The run queue: messages to this worker's actors.
    pub here: Queue,
    /// Messages to this device's other workers, by worker. Messages without a credit wait here.
    pub others: Vec<Queue>,
    /// Answers, for the node.
    pub replies: Queue,
    /// Messages to actors on other devices, events and dead letters. The node takes them.
    pub away: Queue,
    /// Messages to actors of shards that are moving.
    pub parked: Queue,
    pub timers: Vec<Timer>,

    /// Types whose actors all tenants share.
    pub shared_types: Arc<[TypeId]>,

    // These fields describe the running handler:
    /// The tenant's mark in its actor's type id: see [`crate::tenant`].
    pub mark: u32,
    /// The handler's timestamp.
    pub now: Hlc,
    pub done: RunFlags,
    here_mark: Mark,
    reply_mark: Mark,
    away_mark: Mark,
    timers_mark: usize,
    /// Each `others[i]` that this run has sent to, with its mark from before the send. [`PARKED`] stands for `parked`.
    touched: Vec<(Owner, Mark)>,
    /// The asker that waits for its answer, if [`RunFlags::HANDED_ON`] is set.
    pub asker: ActorId,
    /// The askers that the handler has answered or forwarded.
    pub served: Vec<ActorId>,
    /// If the handler's message is traced, the hop count of the messages that the handler sends.
    traced: Option<u8>,
    /// The spans of the messages that the handler has sent, and whether each is delayed.
    pub led_to: Vec<(u64, bool)>,
    /// The lines that the handler has logged. They are kept even after a fault.
    pub logged: Vec<LogLine>,
    /// The journal, for handlers that use one. It is taken out while they run.
    pub(crate) journal: Option<Box<Journal>>,
    /// The memory of growing texts and collections.
    pub heap: Heap,

    /// Replies that were dropped because the message was not an ask, or already had a reply.
    pub replies_unasked: u64,
    pub dead: u64,
}

impl Outbox {
    pub fn new(worker: Owner, workers: usize, owners: Owners, payload_bytes_max: usize) -> Outbox {
        let empty = Queue::default().mark();
        Outbox {
            worker,
            near: worker,
            payload_bytes_max,
            plain_bytes_max: payload_bytes_max.min(PLAIN_BYTES_MAX),
            registry: Arc::default(),
            outputs_max: outputs_max(128),
            owns_all: is_alone(worker, &owners),
            alone: is_alone(worker, &owners),
            owners,
            hlc: Hlc(0),
            here: Queue::default(),
            others: (0..workers).map(|_| Queue::default()).collect(),
            replies: Queue::default(),
            away: Queue::default(),
            parked: Queue::default(),
            timers: Vec::new(),
            shared_types: Arc::new([]),
            mark: 0,
            now: Hlc(0),
            done: RunFlags::default(),
            here_mark: empty,
            reply_mark: empty,
            away_mark: empty,
            timers_mark: 0,
            touched: Vec::new(),
            asker: ActorId::default(),
            served: Vec::new(),
            traced: None,
            led_to: Vec::new(),
            logged: Vec::new(),
            journal: None,
            heap: Heap::default(),
            replies_unasked: 0,
            dead: 0,
        }
    }

    pub fn with_shared_types(self, shared_types: Arc<[TypeId]>) -> Outbox {
        Outbox { shared_types, ..self }
    }

    /// Packs the large messages and replies of these types, and limits the output of a handler for the slots that they need.
    pub fn with_types(self, registry: Arc<Registry>, slot_bytes_min: u32) -> Outbox {
        Outbox { outputs_max: outputs_max(registry.slot_bytes(slot_bytes_min) as usize), registry, ..self }
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn registry_and_heap(&mut self) -> (&Registry, &mut Heap) {
        (&self.registry, &mut self.heap)
    }

    /// Returns whether the running handler is within its limit of messages and events. Each of them has taken a stamp, and a packed
    /// one a stamp for each slot that it would fill.
    #[inline(always)]
    pub fn has_room(&self) -> bool {
        self.hlc.0.wrapping_sub(self.now.0) <= self.outputs_max
    }

    /// Prepares for a handler's run. With [`RunFlags::UNDOABLE`], it marks the ends of the queues.
    #[inline(always)]
    pub fn begin(&mut self, flags: RunFlags) {
        self.now = self.hlc;
        self.done = flags;
        if flags.any(RunFlags::UNDOABLE) {
            self.here_mark = self.here.mark();
            self.reply_mark = self.replies.mark();
            self.away_mark = self.away.mark();
            self.timers_mark = self.timers.len();
            self.touched.clear();
        }
    }

    /// Undoes the handler's effects after a fault. Only the clock keeps its ticks.
    #[cold]
    pub fn undo(&mut self) {
        if self.done.any(RunFlags::UNDOABLE) {
            self.truncate_to_marks();
        } else {
            assert!(self.hlc == self.now, "the compiler has missed an effect before a fault");
        }
        self.led_to.clear();
        self.served.clear();
        self.done = RunFlags(self.done.0 & (RunFlags::ASKED.0 | RunFlags::HANDED_ON.0));
    }

    fn truncate_to_marks(&mut self) {
        self.here.truncate(self.here_mark);
        self.replies.truncate(self.reply_mark);
        self.away.truncate(self.away_mark);
        self.timers.truncate(self.timers_mark);
        // A queue may have several marks here. The first is the oldest, so it is applied last.
        for (worker, mark) in self.touched.drain(..).rev() {
            match worker {
                PARKED => self.parked.truncate(mark),
                worker => self.others[worker as usize].truncate(mark),
            }
        }
    }

    /// Sets whether the next handler's sends are traced. Tracing disables the fast path, which does not check for it.
    pub fn trace(&mut self, hops: Option<u8>) {
        (self.traced, self.near) = match hops {
            Some(_) => (hops, NO_WORKER),
            None => (None, self.worker),
        };
        self.alone = hops.is_none() && self.owns_all;
    }

    /// Returns an id as the running handler should see it.
    #[inline(always)]
    pub(crate) fn without_mark(&self, id: ActorId) -> ActorId {
        if self.mark == 0 || id.is_client() { id } else { self.marked(id) }
    }

    /// Returns the cluster's internal form of an id that the running handler sends to.
    #[inline(always)]
    fn with_mark(&self, to: ActorId) -> ActorId {
        if self.mark == 0 { to } else { self.marked(to) }
    }

    /// Toggles the tenant's mark.
    #[cold]
    fn marked(&self, id: ActorId) -> ActorId {
        match self.shared_types.contains(&id.type_id) {
            true => id,
            false => ActorId::new(TypeId(id.type_id.0 ^ self.mark), id.key),
        }
    }

    /// Sends a message. `streak` belongs to this run of the handler, and is empty when the run begins. `key` is the text of the
    /// receiver's key, or empty.
    #[inline(always)]
    pub(crate) fn send<M: MessageOf>(
        &mut self,
        streak: &mut Streak,
        from: ActorId,
        to: ActorId,
        message: &M,
        key: &[u8],
    ) {
        if to.type_id != M::Actor::TYPE || M::PAYLOAD_BYTES > self.plain_bytes_max {
            return self.send_indirectly(from, to, *message, key);
        }
        let to = self.with_mark(to);
        self.pass_on_askers(message);
        let stamp = self.next_stamp();
        if M::Actor::KEY.is_stored() {
            self.send_with_key(to, from, stamp, message, key);
        } else if self.alone || self.owners.of(to.key) == self.near {
            // SAFETY: nothing is popped or truncated while a handler runs, all that it pushes takes a stamp, and an actor type
            // has one type of messages.
            match unsafe { streak.reserve(&mut self.here, M::Actor::TYPE, to.key, stamp, M::SIZE) } {
                // SAFETY: there is room for the padded payload.
                Some(body) => unsafe { fill_payload(body, message) },
                None => streak.lead_with(put(&mut self.here, Kind::Tell, to, from, stamp, message)),
            }
        } else {
            self.send_remote(to, from, stamp, *message);
        }
    }

    #[inline(never)]
    fn send_remote<M: Plain>(&mut self, to: ActorId, from: ActorId, stamp: Hlc, message: M) {
        if self.traced.is_none() {
            put(self.queue_for(to.key), Kind::Tell, to, from, stamp, &message);
            return;
        }
        let header = self.traced_now(Header::new(Kind::Tell, to, from, M::SIZE, stamp));
        self.queue_for(to.key).push(&header, &message.to_bytes());
    }

    fn send_with_key<M: MessageOf>(&mut self, to: ActorId, from: ActorId, stamp: Hlc, message: &M, key: &[u8]) {
        let header = self.traced_now(Header::new(Kind::Tell, to, from, M::PAYLOAD_BYTES, stamp));
        let at = self.queue_for(to.key).reserve(M::PAYLOAD_BYTES);
        // SAFETY: there is room for the header and the padded payload, and all of it is written before the slice is made.
        let payload = unsafe {
            let body = at.add(HEADER_BYTES);
            at.cast::<Header>().write(header);
            body.write_bytes(0, M::PAYLOAD_BYTES.next_multiple_of(8));
            message.write(body);
            std::slice::from_raw_parts_mut(body, M::PAYLOAD_BYTES)
        };
        payload[M::SIZE..][..key.len()].copy_from_slice(key);
    }

    /// Sends a delayed message that is due, with a new stamp. Returns its header.
    pub fn forward(&mut self, header: &Header, payload: &[u8]) -> Header {
        let mut header = *header;
        header.hlc = self.next_stamp().0;
        self.queue_for(header.to().key).push(&header, payload);
        header
    }

    /// Returns the queue for messages to an actor.
    pub fn queue_for(&mut self, to: Key) -> &mut Queue {
        let (owner, queue) = match self.owners.of(to) {
            owner if owner == self.worker => return &mut self.here,
            AWAY => return &mut self.away,
            PARKED => (PARKED, &mut self.parked),
            owner => (owner, &mut self.others[owner as usize]),
        };
        if self.done.any(RunFlags::UNDOABLE) {
            self.touched.push((owner, queue.mark()));
        }
        queue
    }

    pub fn owners(&self) -> &Owners {
        &self.owners
    }

    /// Switches to another shard table. Call it only between two messages.
    pub fn set_owners(&mut self, owners: Owners) {
        self.done = RunFlags::default();
        self.owns_all = is_alone(self.worker, &owners);
        self.alone = self.owns_all;
        self.owners = owners;
    }

    /// Returns how many messages were ever sent to this device's workers, for the device's count of messages in flight.
    pub fn sent(&self) -> u64 {
        self.here.pushed() + self.others.iter().map(Queue::pushed).sum::<u64>()
    }

    /// Sends a message that is large, or has the wrong type for its receiver.
    #[cold]
    #[inline(never)]
    fn send_indirectly<M: MessageOf>(&mut self, from: ActorId, to: ActorId, message: M, key: &[u8]) {
        self.send_encoded(from, to, Encoded::new(&message, key));
    }

    #[inline(always)]
    pub(crate) fn reply<R: Plain>(&mut self, asked: &Header, reply: &R) {
        if !self.replies_directly() || R::SIZE > self.plain_bytes_max {
            if !self.awaits_reply() {
                self.replies_unasked += 1;
                return;
            }
            return self.reply_indirectly(asked, reply.to_bytes());
        }
        self.done = self.done | RunFlags::REPLIED;
        let stamp = self.next_stamp();
        put(&mut self.replies, Kind::Reply, asked.from(), asked.to(), stamp, reply);
    }

    #[cold]
    #[inline(never)]
    fn reply_indirectly(&mut self, asked: &Header, reply: Vec<u8>) {
        self.reply_encoded(asked, &reply);
    }

    /// Returns whether the running message is an ask without a reply.
    #[inline(always)]
    fn awaits_reply(&self) -> bool {
        self.done.any(RunFlags::ASKED) && !self.done.any(RunFlags::REPLIED)
    }

    /// Returns whether a reply is awaited by the message's own sender.
    #[inline(always)]
    fn replies_directly(&self) -> bool {
        self.done.0 & (RunFlags::ASKED | RunFlags::REPLIED | RunFlags::HANDED_ON).0 == RunFlags::ASKED.0
    }

    /// Answers an asker through the dispatcher that knows it.
    #[cold]
    pub fn answer(&mut self, from: ActorId, asker: ActorId, what: (Kind, Option<Reason>), reply: &[u8]) {
        self.answer_for(None, from, asker, what, reply);
    }

    /// `other` is the type that was asked, unless that is the sender's own.
    #[cold]
    fn answer_for(
        &mut self,
        other: Option<TypeId>,
        from: ActorId,
        asker: ActorId,
        what: (Kind, Option<Reason>),
        reply: &[u8],
    ) {
        if !asker::is_waiting(asker) {
            self.replies_unasked += 1;
            return;
        }
        let reply = &self.packed_reply(other.unwrap_or(from.type_id), reply);
        let stamp = self.next_stamp();
        if reply.len() + TRAILER_BYTES > self.payload_bytes_max {
            let (header, payload) = asker::answer(from, asker, (Kind::Error, Some(Reason::TooLarge)), &[], stamp);
            return self.away.push(&header, &payload);
        }
        let (header, payload) = asker::answer(from, asker, what, reply, stamp);
        self.away.push(&other.map_or(header, |asked| asker::on_behalf_of(asked, header)), &payload);
    }

    /// Answers an asker that the handler holds with a reply of the type `asked`, and records the asker as served.
    pub(crate) fn serve(&mut self, from: ActorId, asker: ActorId, asked: TypeId, reply: &[u8]) {
        self.served.extend(Some(asker).filter(|asker| asker::is_waiting(*asker)));
        let other = (asked != self.without_mark(from).type_id).then_some(asked);
        self.answer_for(other, from, asker, (Kind::Reply, None), reply);
    }

    /// Like [`Outbox::serve`], but answers with an error.
    pub(crate) fn serve_error(&mut self, from: ActorId, asker: ActorId, reason: Reason) {
        self.served.extend(Some(asker).filter(|asker| asker::is_waiting(*asker)));
        self.answer(from, asker, (Kind::Error, Some(reason)), &[]);
    }

    /// Returns the asker of the running message. It is waiting, unless the message is not an ask or already has a reply.
    fn waiting_asker(&self, asked: &Header) -> ActorId {
        match () {
            () if !self.awaits_reply() => ActorId::default(),
            () if self.done.any(RunFlags::HANDED_ON) => self.asker,
            () => asker::of_client(asked),
        }
    }

    /// Takes the right to reply away from the handler.
    #[cold]
    pub(crate) fn take_asker(&mut self, asked: &Header) -> ActorId {
        let asker = self.waiting_asker(asked);
        if asker::is_waiting(asker) {
            if !self.done.any(RunFlags::HANDED_ON) {
                let stamp = self.next_stamp();
                self.replies.push(&Header::handed_on(asked, stamp), &[]);
            }
            self.asker = asker;
            self.done = self.done | RunFlags::REPLIED | RunFlags::TAKEN;
        }
        asker
    }

    /// Records the askers in an outgoing message as served.
    #[inline(always)]
    fn pass_on_askers<M: Plain>(&mut self, message: &M) {
        if M::HAS_ASKERS {
            self.served.extend(asker::waiting_in(message));
        }
    }

    /// Returns the queue for a message that was in flight. A message for a dispatcher goes to the node.
    pub fn queue_of(&mut self, header: &Header) -> &mut Queue {
        if header.is_for_dispatcher() { &mut self.away } else { self.queue_for(header.to().key) }
    }

    #[cold]
    pub(crate) fn log(&mut self, line: LogLine) {
        if self.logged.len() < LINES_PER_RUN {
            self.logged.push(line);
        }
        self.done = self.done | RunFlags::LOGGED;
    }

    #[inline(always)]
    pub(crate) fn stop(&mut self) {
        self.done = self.done | RunFlags::STOPPED;
    }

    #[inline(always)]
    fn next_stamp(&mut self) -> Hlc {
        self.hlc = Hlc(self.hlc.0 + 1);
        self.hlc
    }
}

fn is_alone(worker: Owner, owners: &Owners) -> bool {
    owners.iter().all(|owner| owner == worker)
}

/// Pushes a message whose payload is `value`, and returns where it is. The header is built in place. If it were built elsewhere
/// and copied, its fields would be stored one by one and loaded again in wider pieces, which stalls until the stores are in the
/// cache.
#[inline(always)]
fn put<T: Plain>(queue: &mut Queue, kind: Kind, to: ActorId, from: ActorId, stamp: Hlc, value: &T) -> *mut Header {
    match queue.reserve_here(T::SIZE) {
        // SAFETY: there is room for the message, as `fill` requires.
        Some(at) => unsafe { fill(at, kind, to, from, stamp, value) },
        // Passed by value: a reference would make every caller store its message twice.
        None => put_in_new_chunk(queue, kind, to, from, stamp, *value),
    }
}

#[cold]
#[inline(never)]
fn put_in_new_chunk<T: Plain>(
    queue: &mut Queue,
    kind: Kind,
    to: ActorId,
    from: ActorId,
    stamp: Hlc,
    value: T,
) -> *mut Header {
    let at = queue.reserve(T::SIZE);
    // SAFETY: there is room for the message, as `fill` requires.
    unsafe { fill(at, kind, to, from, stamp, &value) }
}

/// # Safety
/// `at` has room for the header and the payload padded to eight bytes; all of it is written.
#[inline(always)]
unsafe fn fill<T: Plain>(at: *mut u8, kind: Kind, to: ActorId, from: ActorId, stamp: Hlc, value: &T) -> *mut Header {
    // SAFETY: the caller's.
    unsafe {
        at.cast::<Header>().write(Header::new(kind, to, from, T::SIZE, stamp));
        fill_payload(at.add(HEADER_BYTES), value);
    }
    at.cast()
}

/// # Safety
/// `body` has room for the payload padded to eight bytes; all of it is written.
#[inline(always)]
unsafe fn fill_payload<T: Plain>(body: *mut u8, value: &T) {
    // SAFETY: the caller's.
    unsafe {
        body.write_bytes(0, (T::SIZE + 7) & !7);
        value.write(body);
    }
}
