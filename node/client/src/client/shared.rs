//! The state that a client's handles and links share, and how messages get into the outbox.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};

use parking_lot::Mutex;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::TypeId;
use ringhold_actor::id::{Recipient, shard_of};
use ringhold_actor::message::Kind;
use ringhold_wire::transport::Lost;
use ringhold_wire::wire::{Before, FailureMark, Senders};
use tokio::sync::Notify;

use super::Options;
use super::asks::{Asks as AskTable, Ticket};
use super::durable::Durability;
use super::error::Error;
use super::outbox::Outbox;
use super::traces::{CallerTrace, said};

/// The state that a client's handles and tasks share. Locks are taken in the order of the fields.
pub(super) struct Shared {
    pub options: Options,
    /// The ids of the types in `options`.
    pub type_ids: Vec<TypeId>,
    /// This client's identity across all connections.
    pub client: [u8; 16],
    pub outbox: Mutex<Outbox>,
    pub asks: Mutex<AskTable>,
    // Here in the lock order: each link's `retained`, by link number.
    pub known: Mutex<ClientState>,
    // Here in the lock order: each link's connection `state`.
    /// Wakes tasks that wait for room in the outbox or for a free ask slot.
    pub room: Notify,
    /// Whether any task waits for room, so that nothing pays for a wake otherwise.
    pub wants_room: AtomicBool,
    /// Wakes tasks that wait for a link, a confirmation or the end of the client.
    pub changed: Notify,
    pub unconfirmed_lost: AtomicU64,
    /// The first message that was dropped before it was known to be durable; [`u64::MAX`] if there is none.
    pub first_abandoned: AtomicU64,
    /// The tells that were dropped before they were known to be durable, even if a node had admitted them.
    pub abandoned_tells: AtomicU64,
    /// How often a node has closed a session and asked for a new one, as it does when the certificate's rights change.
    pub dismissals: AtomicU64,
    /// How often a node has ended a connection because it was stopping.
    pub stops: AtomicU64,
    pub durability: Durability,
    /// The latest timestamp of any answer. Every message carries it, so that this client's effects are stamped later
    /// than the answers that it has seen.
    pub heard: AtomicU64,
    /// How long messages may wait for others, in microseconds: see [`Client::gather`](super::Client::gather).
    pub gather_us: AtomicU64,
    /// Whether this client is the instance of a [producer](super::Producer).
    pub is_producer: AtomicBool,
    pub closing: AtomicBool,
    /// Nothing is sent or answered any more.
    pub over: AtomicBool,
    pub reconnects: AtomicU64,
}

/// The state of the client as a whole.
pub(super) struct ClientState {
    /// The client's identity, as a node has assigned it.
    pub who: Option<Before>,
    /// A loss that no flush has reported yet, with the node's address, and the number of tells that were in flight.
    pub unreported: Option<(Lost, String)>,
    pub unreported_tells: u64,
    /// The failures that have been reported: by their senders, by whether the report was an error, and by node.
    pub reported_failures: BTreeMap<(Senders, bool), BTreeMap<u32, FailureMark>>,
    /// No link is driven any more.
    pub ended: bool,
}

/// Whether a message was pushed; if not, [`Outbox::check`] tells why.
pub(super) enum Pushed {
    Done,
    Not,
}

/// The part of an answered message that only the dispatcher reads, so that it need not fit a slot.
#[derive(Clone, Copy, Default)]
pub(super) struct Extra {
    pub bytes: usize,
    /// Whether the actor gets the message as a tell.
    pub is_tell: bool,
}

impl Shared {
    /// Pushes a tell if that is possible now. Small and without a `Result`: see [`FrameBuffer::push_packed`].
    ///
    /// [`FrameBuffer::push_packed`]: ringhold_wire::frame::FrameBuffer::push_packed
    #[inline(always)]
    pub(super) fn push_tell(&self, to: Recipient, size: usize, write: impl FnOnce(&mut [u8])) -> Pushed {
        let mut outbox = self.outbox.lock();
        let index = outbox.routes.of(to.key);
        if !outbox.has_room(index, to, size) {
            return Pushed::Not;
        }
        if outbox.push(index, (to, size), Kind::Tell, Hlc(self.heard.load(Relaxed)), said(), write) {
            let link = outbox.links[index].link.clone();
            drop(outbox);
            link.writer.notify_one();
        }
        Pushed::Done
    }

    /// Returns `None` if there is no room.
    pub(super) fn try_tell(
        &self,
        to: Recipient,
        size: usize,
        write: impl FnOnce(&mut [u8]),
    ) -> Result<Option<()>, Error> {
        match self.push_tell(to, size, write) {
            Pushed::Done => Ok(Some(())),
            Pushed::Not => self.outbox.lock().check(to, size).map(|()| None),
        }
    }

    pub(super) fn try_ask(
        &self,
        to: Recipient,
        size: usize,
        write: impl Fn(&mut [u8]),
    ) -> Result<Option<Ticket>, Error> {
        self.try_ask_as(Kind::Ask, to, size, Extra::default(), write)
    }

    /// Pushes a message of a kind that is answered. Returns `None` if there is no room. `write` receives `size` bytes and
    /// the `extra` ones.
    #[inline(always)]
    pub(super) fn try_ask_as(
        &self,
        kind: Kind,
        to: Recipient,
        size: usize,
        extra: Extra,
        write: impl Fn(&mut [u8]),
    ) -> Result<Option<Ticket>, Error> {
        let said = if matches!(kind, Kind::Inspect | Kind::ProducerRequest) { CallerTrace::Nothing } else { said() };
        let (ticket, link) = {
            let mut outbox = self.outbox.lock();
            outbox.check(to, size)?;
            let shard = shard_of(to.key) as u16;
            let index = outbox.routes.of_shard(shard);
            let asks_max = outbox.links[index].asks_max;
            let mut asks = self.asks.lock();
            if !outbox.has_room(index, to, size) || !asks.has_room(asks_max) {
                return Ok(None);
            }
            outbox.links[index].unsent.tells += u64::from(extra.is_tell);
            let wakes = outbox.push(index, (to, size + extra.bytes), kind, Hlc(self.heard.load(Relaxed)), said, write);
            if extra.is_tell {
                outbox.note_tell(to.type_id);
            }
            let ticket = asks.begin(asks_max, outbox.pushed, shard).expect("there was room just now");
            (ticket, wakes.then(|| outbox.links[index].link.clone()))
        };
        if let Some(link) = link {
            link.writer.notify_one();
        }
        Ok(Some(ticket))
    }

    /// Retries until there is room.
    pub(super) async fn when_room<T>(&self, mut attempt: impl FnMut() -> Result<Option<T>, Error>) -> Result<T, Error> {
        loop {
            let room = self.room.notified();
            tokio::pin!(room);
            room.as_mut().enable();
            // Set before the attempt: room that comes after the attempt then wakes this waiter.
            self.wants_room.store(true, SeqCst);
            if let Some(done) = attempt()? {
                return Ok(done);
            }
            room.await;
        }
    }

    /// Wakes the tasks that wait for room in the outbox or for an ask slot.
    pub(super) fn wake_for_room(&self) {
        if self.wants_room.swap(false, SeqCst) {
            self.room.notify_waiters();
        }
    }

    pub(super) fn wake_writers(&self) {
        for out in &self.outbox.lock().links {
            out.link.writer.notify_one();
        }
    }

    pub(super) fn begin_close(&self) {
        self.closing.store(true, SeqCst);
        self.wake_writers();
        self.changed.notify_waiters();
    }

    /// Reports, once, that tells were in flight when a connection was lost.
    pub(super) fn report_loss(&self, doing: &'static str) -> Result<(), Error> {
        let mut known = self.known.lock();
        let Some((lost, address)) = known.unreported.take() else { return Ok(()) };
        let unconfirmed = std::mem::take(&mut known.unreported_tells);
        Err(Error::ConnectionLost { address, doing, lost, unconfirmed })
    }
}
