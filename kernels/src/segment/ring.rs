//! Rings of slots between threads and processes.
//!
//! A slot's first word is its *lap*. In a ring of `c` slots, message `n` is present once its slot's lap is `n / c + 1`. The
//! writer stores the lap last, with release, and the reader loads it with acquire. So a reader that sees the lap sees the
//! message, and needs no other word to detect it. Laps wrap after 2³² rounds of the ring. That is harmless: every round stores
//! every slot's lap, so a stale one is behind by 1 and not by 2³².
//!
//! Two kinds of ring use these slots:
//! - [`Producer`] and [`Consumer`]: one writer, one reader (node to worker, worker to node). The reader publishes its position
//!   once per batch, and the writer reads it only when the ring seems full.
//! - [`Inbox`]: many writers (the other workers of a device), one reader. A writer takes *credits* before it
//!   takes tickets, so a ticket always has a free slot behind it and no writer ever waits for another.
//!
//! The protocol is generic over [`Memory`], so that loom can run the very same code (see `tests/loom.rs`).

use std::ptr::NonNull;

use ringhold_actor::id::ActorId;
use ringhold_actor::message::{HEADER_BYTES, Header, copy_payload};
use ringhold_actor::queue::{Queue, parts};

use crate::atomic::{AtomicI64, AtomicU32, AtomicU64, Ordering};

/// The slots of one ring, and the word in which its reader publishes its position.
pub trait Memory {
    /// Returns the number of slots, a power of two.
    fn capacity(&self) -> u64;
    /// Returns a slot's lap word.
    fn lap(&self, slot: u64) -> &AtomicU32;
    /// Returns the count of messages that the reader is done with, since the ring's beginning.
    fn consumed(&self) -> &AtomicU64;
    /// Runs `f` on the message in a slot to which the caller has exclusive access. If the memory reframes messages, the pointer is
    /// valid only while `f` runs.
    fn with<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R;

    /// Writes a message into the slot of `index` and publishes it.
    #[inline(always)]
    fn publish(&self, index: u64, header: &Header, payload: &[u8])
    where
        Self: Sized,
    {
        publish(self, index, header, payload);
    }

    /// Like [`Memory::publish`], for a ring's only writer. Returns false if a long message finds no room beside its slot.
    #[inline(always)]
    fn try_publish(&mut self, index: u64, header: &Header, payload: &[u8]) -> bool
    where
        Self: Sized,
    {
        self.publish(index, header, payload);
        true
    }

    /// Like [`Memory::with`], but does not follow a long message to the place of its payload.
    #[inline(always)]
    fn with_slot<R>(&self, slot: u64, f: impl FnOnce(NonNull<Header>) -> R) -> R {
        self.with(slot, f)
    }

    /// Returns whether any message has needed memory beside its slot that its reader must [release](Memory::release).
    #[inline(always)]
    fn needs_release(&self) -> bool {
        false
    }

    /// Returns whether so much memory beside the slots is in use that no further long message should be written.
    fn is_crowded(&self) -> bool {
        false
    }

    /// Frees the memory beside a consumed slot.
    fn release(&self, _slot: u64) {}

    /// Returns whether message `index` has been published.
    #[inline(always)]
    fn present(&self, index: u64) -> bool
    where
        Self: Sized,
    {
        present(self, index)
    }
}

/// Returns the lap that marks message `index` as present.
#[inline(always)]
pub(crate) fn lap_of(index: u64, capacity: u64) -> u32 {
    ((index >> capacity.trailing_zeros()) as u32).wrapping_add(1)
}

/// Writes a message into the slot of `index` and publishes it.
#[inline(always)]
pub(crate) fn publish(memory: &impl Memory, index: u64, header: &Header, payload: &[u8]) {
    let slot = index & (memory.capacity() - 1);
    memory.with_slot(slot, |at| {
        // SAFETY: the caller owns the slot until its lap is stored, and has checked that the payload fits. The lap word is
        // skipped here: the atomic store below writes it. The header is copied in the same pieces in which headers are copied and
        // stamped elsewhere, because a load that spans two stores has to wait until both are in the cache.
        unsafe {
            let (at, from) = (at.as_ptr().cast::<u32>(), std::ptr::from_ref(header).cast::<u32>());
            at.add(1).write(from.add(1).read());
            at.add(2).cast::<u64>().write(from.add(2).cast::<u64>().read());
            at.add(4).cast::<u128>().write_unaligned(from.add(4).cast::<u128>().read_unaligned());
            at.add(8).cast::<u64>().write(from.add(8).cast::<u64>().read());
            copy_payload(at.cast::<u8>().add(HEADER_BYTES), payload);
        }
    });
    // Pairs with the acquire load in `present`: a reader that sees the lap sees the message written above.
    memory.lap(slot).store(lap_of(index, memory.capacity()), Ordering::Release);
}
const _: () = assert!(HEADER_BYTES == 40);

/// Returns whether message `index` has been published.
#[inline(always)]
pub(crate) fn present(memory: &impl Memory, index: u64) -> bool {
    let slot = index & (memory.capacity() - 1);
    // Pairs with the release store in `publish`.
    memory.lap(slot).load(Ordering::Acquire) == lap_of(index, memory.capacity())
}

/// The writing end of a ring with one writer.
pub struct Producer<M> {
    memory: M,
    tail: u64,
    /// `consumed` as last seen.
    consumed: u64,
}

impl<M: Memory> Producer<M> {
    /// Attaches to the writing end where the previous writer left it. That writer may have died at any instruction.
    ///
    /// A slot that it wrote but did not publish is overwritten. A slot that it published is kept.
    pub fn attach(memory: M) -> Producer<M> {
        let consumed = memory.consumed().load(Ordering::Acquire);
        let mut tail = consumed;
        while tail - consumed < memory.capacity() && memory.present(tail) {
            tail += 1;
        }
        Producer { memory, tail, consumed }
    }

    /// Returns how many messages can be pushed now. It reloads the reader's position only if fewer than `wanted` seem to fit.
    #[inline(always)]
    pub fn room(&mut self, wanted: u64) -> u64 {
        let free = self.memory.capacity() - (self.tail - self.consumed);
        if free >= wanted {
            return free;
        }
        // Pairs with the release store in `Consumer::publish`: its reads of the slots are done.
        self.consumed = self.memory.consumed().load(Ordering::Acquire);
        self.memory.capacity() - (self.tail - self.consumed)
    }

    /// Publishes a message, or returns false if there is no room.
    #[inline(always)]
    #[must_use]
    pub fn push(&mut self, header: &Header, payload: &[u8]) -> bool {
        if self.room(1) == 0 || !self.memory.try_publish(self.tail, header, payload) {
            return false;
        }
        self.tail += 1;
        true
    }

    /// Calls `f` on the messages from `first` on, counted from the ring's beginning. The reader must be dead, because it could
    /// otherwise take them meanwhile. It must not have freed `first`.
    pub fn for_each_from(&self, first: u64, mut f: impl FnMut(NonNull<Header>)) {
        for index in first.max(self.consumed())..self.tail {
            self.memory.with(index & (self.memory.capacity() - 1), &mut f);
        }
    }

    /// Calls `f` on the header of the message `back` places before the next one to be pushed. Its slot still holds that, even if it
    /// has been taken. `back` must not exceed the number of messages pushed or the number of slots.
    pub fn recall<R>(&self, back: u64, f: impl FnOnce(&Header) -> R) -> R {
        debug_assert!((1..=self.memory.capacity().min(self.tail)).contains(&back));
        // SAFETY: the slot holds a header. Its writer is the caller, which does not write meanwhile.
        self.memory.with_slot((self.tail - back) & (self.memory.capacity() - 1), |at| f(unsafe { at.as_ref() }))
    }

    /// Returns how many messages were pushed since the ring's beginning.
    pub fn pushed(&self) -> u64 {
        self.tail
    }

    /// Returns the number of slots.
    pub fn capacity(&self) -> u64 {
        self.memory.capacity()
    }

    /// Returns how many messages the reader has published as taken.
    pub fn consumed(&self) -> u64 {
        self.memory.consumed().load(Ordering::Acquire)
    }
}

/// The reading end of a ring with one writer.
pub struct Consumer<M> {
    memory: M,
    head: u64,
}

impl<M: Memory> Consumer<M> {
    /// Attaches to the reading end at the position that the previous reader published.
    pub fn attach(memory: M) -> Consumer<M> {
        let head = memory.consumed().load(Ordering::Acquire);
        Consumer { memory, head }
    }

    /// Skips everything before message `first`, counted from the ring's beginning.
    pub fn skip_to(&mut self, first: u64) {
        self.head = self.head.max(first);
        self.publish();
    }

    /// Runs `f` on the next message in place, if one has arrived. The next [`Consumer::publish`] frees its slot.
    #[inline(always)]
    pub fn next<R>(&mut self, f: impl FnOnce(NonNull<Header>) -> R) -> Option<R> {
        if !self.memory.present(self.head) {
            return None;
        }
        let slot = self.head & (self.memory.capacity() - 1);
        self.head += 1;
        Some(self.memory.with(slot, f))
    }

    /// Runs `f` on the message `places` after the next one, if it has arrived.
    #[inline(always)]
    pub fn ahead<R>(&self, places: u64, f: impl FnOnce(NonNull<Header>) -> R) -> Option<R> {
        let index = self.head + places;
        self.memory.present(index).then(|| self.memory.with(index & (self.memory.capacity() - 1), f))
    }

    /// Returns the receiver of the message `places` after the next one, if that has arrived.
    #[inline(always)]
    pub fn receiver_ahead(&self, places: u64) -> Option<ActorId> {
        let index = self.head + places;
        // SAFETY: the slot has a header, which stays there until the message is taken.
        let receiver = |at: NonNull<Header>| unsafe { at.as_ref() }.to();
        if self.has(places) {
            Some(self.memory.with_slot(index & (self.memory.capacity() - 1), receiver))
        } else {
            None
        }
    }

    /// Returns whether the next message has yet to arrive.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        !self.has(0)
    }

    /// Returns whether the message `places` after the next one has arrived.
    #[inline(always)]
    pub fn has(&self, places: u64) -> bool {
        self.memory.present(self.head + places)
    }

    /// Gives the slots of all consumed messages back to the writer.
    #[inline(always)]
    pub fn publish(&mut self) {
        // Pairs with the acquire loads in `Producer`: our reads of the slots happen before this store.
        self.memory.consumed().store(self.head, Ordering::Release);
    }

    /// Returns how many messages were taken since the ring's beginning.
    pub fn taken(&self) -> u64 {
        self.head
    }
}

/// Keeps a word on a dedicated cache line, which is also a GPU's 128-byte sector pair.
#[repr(align(128))]
#[derive(Default)]
pub struct Line<T>(pub T);

/// A worker's inbox for the other workers of its device: many writers, one reader.
pub struct Inbox<M> {
    memory: M,
    /// Unclaimed slots. A writer takes credits before it takes tickets, and the reader gives them back.
    credits: Line<AtomicI64>,
    /// The next ticket: the index of the next message.
    tail: Line<AtomicU64>,
}

impl<M: Memory> Inbox<M> {
    /// Creates an empty inbox over fresh (zeroed) memory.
    pub fn new(memory: M) -> Inbox<M> {
        let credits = Line(AtomicI64::new(memory.capacity() as i64));
        Inbox { memory, credits, tail: Line(AtomicU64::new(0)) }
    }

    /// Moves as many messages from the front of `queue` into the inbox as there are credits for, and returns how many. The rest
    /// must be sent first next time, to preserve the order.
    pub fn send_from(&self, queue: &mut Queue) -> usize {
        let mut sent = 0;
        while queue.long_bytes() > 0 {
            if self.memory.is_crowded() || self.send(queue, 1) == 0 {
                return sent;
            }
            queue.shrink();
            sent += 1;
        }
        sent + self.send(queue, queue.len())
    }

    #[inline(always)]
    fn send(&self, queue: &mut Queue, wanted: usize) -> usize {
        let taken = self.take_credits(wanted as i64);
        if taken == 0 {
            return 0;
        }
        // Relaxed: a ticket only names slots; the credits made sure that they are free.
        let first = self.tail.0.fetch_add(taken as u64, Ordering::Relaxed);
        for ticket in first..first + taken as u64 {
            let front = queue.front().expect("no more credits are taken than there are messages");
            // SAFETY: the message stays where it is until it is popped, below.
            let (header, payload) = unsafe { parts(front.message) };
            self.memory.publish(ticket, header, payload);
            queue.pop(front);
        }
        taken as usize
    }

    /// Returns how many messages were ever sent here. All of them are readable while no writer is running.
    pub fn sent(&self) -> u64 {
        self.tail.0.load(Ordering::Acquire)
    }

    fn take_credits(&self, wanted: i64) -> i64 {
        // Acquire pairs with the release in `InboxEnd::give_credits`: the reader is done with the slots that these
        // credits stand for before we write to them.
        let before = self
            .credits
            .0
            .try_update(Ordering::Acquire, Ordering::Relaxed, |free| (free > 0).then(|| free - free.min(wanted)));
        before.map_or(0, |free| free.min(wanted))
    }
}

/// The reading end of an [`Inbox`].
pub struct InboxEnd<M, P: std::ops::Deref<Target = Inbox<M>>> {
    inbox: P,
    head: u64,
    /// Messages that were taken, and whose credits have not been given back yet.
    owed: i64,
}

impl<M: Memory, P: std::ops::Deref<Target = Inbox<M>>> InboxEnd<M, P> {
    /// Attaches to the reading end of an empty inbox.
    pub fn new(inbox: P) -> InboxEnd<M, P> {
        InboxEnd { inbox, head: 0, owed: 0 }
    }

    /// Runs `f` on the next message in place, if it has arrived.
    #[inline(always)]
    pub fn next<R>(&mut self, f: impl FnOnce(NonNull<Header>) -> R) -> Option<R> {
        if self.is_empty() {
            return None;
        }
        let memory = &self.inbox.memory;
        let slot = self.head & (memory.capacity() - 1);
        self.head += 1;
        self.owed += 1;
        Some(memory.with(slot, f))
    }

    /// Returns whether the next message has yet to arrive.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        !self.inbox.memory.present(self.head)
    }

    /// Calls `f` on the messages that have not been taken, up to the `end`-th ever sent. All of them must have arrived.
    pub fn for_each_until(&self, end: u64, mut f: impl FnMut(NonNull<Header>)) {
        let memory = &self.inbox.memory;
        for index in self.head..end {
            debug_assert!(memory.present(index));
            memory.with(index & (memory.capacity() - 1), &mut f);
        }
    }

    /// Gives the credits of all consumed messages back to the writers.
    #[inline(always)]
    pub fn give_credits(&mut self) {
        if self.owed > 0 {
            let memory = &self.inbox.memory;
            if memory.needs_release() {
                for index in self.head - self.owed as u64..self.head {
                    memory.release(index & (memory.capacity() - 1));
                }
            }
            // Pairs with the acquire in `Inbox::take_credits`.
            self.inbox.credits.0.fetch_add(self.owed, Ordering::Release);
            self.owed = 0;
        }
    }
}
