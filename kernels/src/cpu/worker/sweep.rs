//! Runs a broadcast.
//!
//! A client sends one message of the kind [`Kind::Every`] to each shard. The dispatcher gives them one sender and one stamp. The
//! worker gathers consecutive ones that differ only in their shard, and then passes once over the type's slots in memory order. Each
//! actor in those shards runs an ordinary tell, so faults, dead letters and poison strikes name that actor.
//!
//! A sweep takes many steps. Cuts and later broadcasts wait for its end. Messages between actors run meanwhile, so that they do not
//! pile up, and so do [other messages from outside](passing).

mod passing;

use std::ptr::NonNull;
use std::sync::atomic::Ordering::{Relaxed, Release};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, SHARDS, shard_of};
use ringhold_actor::message::{HEADER_BYTES, Header, Kind};
use ringhold_actor::queue::parts;
use ringhold_actor::schema::packed::{self, payload};

use super::dispatch::publish_running;
use super::{BACKLOG_UNIT_BYTES, Hot, Worker};
use crate::cpu::table::blocks::{Handle, Held};
use crate::cpu::table::{Cursor, Slot, state_of};
use crate::segment::bell::wake;

/// How often a step takes a batch of slots at most, if few of their actors are wanted.
const ROUNDS_MAX: usize = 64;
/// A worker waits for further shards for about as long as another pass would take. Beyond a millisecond, it waits for only a
/// part of that time, because each slice of a slow broadcast waits in vain.
const SLOTS_PER_US: u64 = 256;
const GATHER_LONG_US: u64 = 1_000;
const GATHER_LONG_PARTS: u64 = 4;
/// The time that other messages may take before a sweep has run.
const SPARE_NS: i64 = 1_000_000;
/// While the backlog exceeds this part of its limit, a sweep runs one batch per interval. It must not stop, because the backlog may
/// be waiting for a cut.
const CROWDED_PARTS: usize = 16;
const CROWDED_INTERVAL_US: u64 = 1_000;

/// A broadcast that a worker is gathering or running.
pub(super) struct Sweep {
    /// The first message's header, as that of a tell.
    header: Header,
    /// The payload as it was sent, without the key of a receiver.
    payload: Vec<u8>,
    /// The running tell: a header and the payload, aligned to words. That is plain, unless its layout grows.
    message: Vec<u64>,
    wanted: [bool; SHARDS],
    /// How many of the worker's shards are not wanted. It receives messages for no others.
    missing: usize,
    /// When the last shard arrived; `None` once no more are accepted.
    gathered_us: Option<u64>,
    /// When the last batch began.
    batch_us: u64,
    /// How much longer the sweep has run than other work. Messages from outside wait while this is negative, because cuts wait for
    /// the sweep.
    spare_ns: i64,
    /// Whether those messages have sent others.
    has_passed_senders: bool,
    /// `None` if the type is not registered, and so has no actors.
    pass: Option<Pass>,
}

struct Pass {
    type_index: usize,
    cursor: Cursor,
    key_text: Option<KeyText>,
}

/// Where a `Text` or `Uuid` key is stored. Each tell carries its receiver's key.
#[derive(Clone, Copy)]
struct KeyText {
    in_state: usize,
    in_message: usize,
    bytes: usize,
    packs: bool,
}

/// Addresses a sweep's tell to an actor.
///
/// # Safety
/// `at` came from [`Sweep::tell`], and the slot holds an actor of the type whose schema gave the offsets.
#[inline(always)]
unsafe fn address(mut at: NonNull<Header>, slot: NonNull<Slot>, key_text: Option<KeyText>) {
    // SAFETY: the caller's promise.
    unsafe {
        let header = at.as_mut();
        *header = header.with_to(ActorId { key: slot.as_ref().key, ..header.to() });
        let Some(KeyText { in_state, in_message, bytes, packs }) = key_text else { return };
        let to = at.add(1).cast::<u8>().add(in_message).as_ptr();
        match if packs { Handle::of(slot).block() } else { Some(Held::Open(state_of(slot))) } {
            Some(Held::Open(state)) => to.copy_from_nonoverlapping(state.add(in_state), bytes),
            Some(Held::Packed(state)) => {
                let text = packed::key_text(state);
                to.write_bytes(0, bytes);
                to.copy_from_nonoverlapping(text.as_ptr(), text.len());
            }
            None => to.write_bytes(0, bytes),
        }
    }
}

impl Sweep {
    /// Returns the tell that each actor runs, once it is [addressed](address).
    fn tell(&mut self) -> NonNull<Header> {
        let at = NonNull::from(&mut self.message[..]).cast::<Header>();
        // SAFETY: `message` has room for a header.
        unsafe { at.write(self.header) };
        at
    }

    /// Adds the shard of the message at `at`, if the message continues this broadcast. Returns whether it does.
    fn add(&mut self, at: NonNull<Header>) -> bool {
        // SAFETY: as for `run` in `dispatch.rs`.
        let (header, payload) = unsafe { parts(at) };
        let shard = shard_of(header.to().key);
        let common = |header: &Header| (header.to().type_id, header.from(), header.hlc);
        let is_alike = header.is(Kind::Every) && common(header) == common(&self.header);
        let continues = is_alike && !self.wanted[shard] && payload == self.payload;
        if continues {
            self.wanted[shard] = true;
            self.missing = self.missing.saturating_sub(1);
        }
        continues
    }
}

impl Worker {
    /// Starts a sweep with a message from outside.
    #[cold]
    #[inline(never)]
    pub(super) fn begin_sweep(&mut self, first: NonNull<Header>) {
        let mut sweep = self.new_sweep(first);
        sweep.add(first);
        // Relaxed: the node reads it after the count of consumed messages, which is published later.
        self.segment.worker(self.index).ingress.0.sweeping.store(self.ingress.taken(), Relaxed);
        sweep.gathered_us = Some(self.watch.step_us);
        self.sweep = Some(sweep);
    }

    /// Starts a sweep if the run queue begins with a broadcast. Returns whether it did.
    pub(super) fn begin_restored_sweep(&mut self) -> bool {
        let first = self.outbox.here.front().map(|front| front.message);
        // SAFETY: the queue returns a whole message, which stays where it is until it is popped.
        let Some(first) = first.filter(|first| unsafe { first.as_ref() }.is(Kind::Every)) else { return false };
        let mut sweep = self.new_sweep(first);
        while let Some(front) = self.outbox.here.front()
            && sweep.add(front.message)
        {
            self.outbox.here.pop(front);
            self.counts.moved += 1;
        }
        // The broadcast precedes everything that is still in the ring. Relaxed: as in `begin_sweep`.
        self.segment.worker(self.index).ingress.0.sweeping.store(self.ingress.taken() + 1, Relaxed);
        self.sweep = Some(sweep);
        true
    }

    /// Creates a sweep without shards for messages like this one.
    fn new_sweep(&self, like: NonNull<Header>) -> Box<Sweep> {
        // SAFETY: as for `run` in `dispatch.rs`.
        let (header, sent) = unsafe { parts(like) };
        let of = self.registry.get(header.to().type_id);
        let payload =
            of.filter(|of| !of.messages.grows()).and_then(|of| of.messages.unpack(sent).ok()).unwrap_or(sent.into());
        let pass = self.registry.index_of(header.to().type_id).map(|type_index| {
            let of = &self.registry.types()[type_index];
            let key = of.schema.key_type();
            let in_message = if of.messages.grows() {
                (payload::is_packed(&payload) && payload.len() >= payload::KEY_AT + key.bytes())
                    .then_some(payload::KEY_AT)
            } else {
                of.schema.message.key_at(key).filter(|_| payload.len() == of.message_bytes)
            };
            let key_text = of.schema.state.key_at(key).zip(in_message).map(|(in_state, in_message)| KeyText {
                in_state,
                in_message,
                bytes: key.bytes(),
                packs: of.packing.is_used(),
            });
            Pass { type_index, cursor: self.table.cursor(type_index), key_text }
        });
        let mut sweep = Box::new(Sweep {
            header: Header::new(Kind::Tell, header.to(), header.from(), payload.len(), Hlc(header.hlc)),
            message: vec![0; (HEADER_BYTES + payload.len()).div_ceil(size_of::<u64>())],
            payload: sent.to_vec(),
            wanted: [false; SHARDS],
            missing: self.outbox.owners().iter().filter(|owner| usize::from(*owner) == self.index).count(),
            gathered_us: None,
            batch_us: 0,
            spare_ns: SPARE_NS,
            has_passed_senders: false,
            pass,
        });
        // SAFETY: `message` was sized for the header and the payload.
        unsafe { sweep.tell().add(1).cast::<u8>().as_ptr().copy_from_nonoverlapping(payload.as_ptr(), payload.len()) };
        self.cuts.meeting.sweeping.fetch_add(1, Relaxed);
        sweep
    }

    /// Continues the sweep. Returns how many messages ran, and at least 1 if there was progress.
    #[inline(never)]
    pub(super) fn step_sweep(&mut self, now_us: u64) -> usize {
        let mut sweep = self.sweep.take().expect("the caller has checked");
        if let Some(passed) = self.gather(&mut sweep, now_us) {
            self.sweep = Some(sweep);
            return passed;
        }
        let is_crowded = self.weight(BACKLOG_UNIT_BYTES) > self.segment.shape().waiting_max as usize / CROWDED_PARTS;
        let is_ahead = self.is_ahead_of_stream(now_us);
        if is_ahead {
            // Other messages do not delay a sweep that waits anyway.
            sweep.spare_ns = sweep.spare_ns.max(SPARE_NS);
        }
        if is_ahead || self.has_untaken_bytes() || is_crowded && now_us.abs_diff(sweep.batch_us) < CROWDED_INTERVAL_US {
            let passed = self.let_pass(&mut sweep);
            self.sweep = Some(sweep);
            return passed + self.run_between_batches(0);
        }
        sweep.batch_us = now_us;
        let queued = self.outbox.here.len();
        let sent = self.outbox.sent();
        let mut ran = self.sweep_batch(&mut sweep);
        if sweep.pass.as_ref().is_none_or(|pass| pass.cursor.is_at_end()) {
            self.cuts.meeting.sweeping.fetch_sub(1, Relaxed);
            // The dispatcher waits for the end, and then reads the sweep's cost from the counters.
            self.report(false);
            self.ingress.publish();
            self.segment.worker(self.index).ingress.0.sweeping.store(0, Release);
            wake(&self.segment.node().wants_room, &*self.bells.node);
        } else {
            // If the batch has sent nothing, messages between actors may be the effects of those that have passed.
            let is_other_work = sweep.has_passed_senders && self.outbox.sent() == sent;
            let begun_ns = is_other_work.then(|| self.watch.now_ns());
            ran += self.run_between_batches(self.outbox.here.len() - queued);
            sweep.spare_ns -= begun_ns.map_or(0, |begun_ns| self.watch.now_ns().saturating_sub(begun_ns) as i64);
            ran += self.let_pass(&mut sweep);
            self.sweep = Some(sweep);
        }
        ran.max(1)
    }

    /// Takes the broadcast's further messages from the ingress ring. If the sweep waits for more, returns how many other messages
    /// have run.
    fn gather(&mut self, sweep: &mut Sweep, now_us: u64) -> Option<usize> {
        let mut last_us = sweep.gathered_us?;
        let mut passed = 0;
        let may_continue = loop {
            match self.ingress.ahead(0, |at| sweep.add(at)) {
                Some(true) => self.ingress.next(|_| last_us = now_us),
                Some(false) => {
                    // Another client's message must not divide the broadcast, because each part costs a pass.
                    passed = self.let_pass(sweep);
                    break passed > 0 && sweep.missing > 0;
                }
                None => break sweep.missing > 0,
            };
        };
        // Release: as in `run_ingress`.
        self.segment.worker(self.index).ingress.0.begun.store(self.ingress.taken(), Release);
        let actors = sweep.pass.as_ref().map_or(0, |pass| self.hot[pass.type_index].actors);
        let pass_us = actors / SLOTS_PER_US;
        let waits =
            may_continue && now_us.abs_diff(last_us) < pass_us.min(GATHER_LONG_US).max(pass_us / GATHER_LONG_PARTS);
        sweep.gathered_us = waits.then_some(last_us);
        waits.then_some(passed)
    }

    /// Runs about a batch of the sweep's actors, and returns how many.
    fn sweep_batch(&mut self, sweep: &mut Sweep) -> usize {
        let Some(mut pass) = sweep.pass.take() else { return 0 };
        let (begun_ns, before) = (self.watch.now_ns(), self.counts.finished);
        // SAFETY: the telemetry lies in the segment, which this worker keeps mapped.
        let (like, telemetry) = (sweep.header, unsafe { self.telemetry.as_ref() });
        let Hot { type_id, run, in_place, flags, .. } = self.hot[pass.type_index];
        if like.to().type_id == type_id && like.len_and_reason() == in_place && self.suspects.is_empty() {
            // As in `run_burst`, the checks of `run_now` are made once.
            publish_running(telemetry, like.to(), like.hlc);
            self.outbox.hlc = self.outbox.hlc.max(Hlc(like.hlc));
            self.for_each_tell(sweep, &mut pass, move |worker, slot, at| {
                // SAFETY: the slot holds an actor.
                telemetry.hand_key.store(unsafe { slot.as_ref() }.key.0, Relaxed);
                worker.count_message(slot);
                worker.outbox.hlc.0 += 1;
                worker.call(run, flags, slot, at);
            });
            self.hot[pass.type_index].handled += self.counts.finished - before;
        } else {
            self.for_each_tell(sweep, &mut pass, |worker, slot, at| worker.run_now(Some(slot), at));
        }
        let ran = (self.counts.finished - before) as usize;
        self.counts.accepted += ran as u64;
        telemetry.accepted.store(self.counts.accepted, Relaxed);
        let took_ns = self.watch.now_ns().saturating_sub(begun_ns);
        self.hot[pass.type_index].busy_ns += took_ns;
        sweep.spare_ns += took_ns as i64;
        if ran > 0 && took_ns > 0 {
            self.segment.worker(self.index).timings.handlers.record_alone(took_ns / ran as u64, ran as u64);
        }
        sweep.pass = Some(pass);
        ran
    }

    /// Calls `run` for about a batch of wanted actors, each with the tell that is addressed to it.
    #[inline(never)]
    fn for_each_tell(
        &mut self,
        sweep: &mut Sweep,
        pass: &mut Pass,
        run: impl Fn(&mut Worker, NonNull<Slot>, NonNull<Header>),
    ) {
        let (batch, type_id, key_text) =
            (self.segment.shape().batch as usize, sweep.header.to().type_id, pass.key_text);
        let at = sweep.tell();
        let wants_all = sweep.missing == 0;
        // SAFETY: as in `sweep_batch`.
        let telemetry = unsafe { self.telemetry.as_ref() };
        let mut finished = self.counts.finished;
        for _ in 0..ROUNDS_MAX {
            if pass.cursor.is_at_end() || finished - self.counts.finished >= batch as u64 {
                break;
            }
            for slot in self.table.advance(&mut pass.cursor, batch) {
                // SAFETY: the slot is initialised. A free slot has a type that no actor has.
                let id = unsafe { slot.as_ref() }.id();
                if id.type_id != type_id || !(wants_all || sweep.wanted[shard_of(id.key)]) {
                    continue;
                }
                // SAFETY: the slot holds an actor of the sweep's type.
                unsafe { address(at, slot, key_text) };
                run(self, slot, at);
                finished += 1;
                telemetry.finished.store(finished, Relaxed);
            }
        }
        self.counts.finished = finished;
    }

    /// Runs messages between actors, at least as many as the last batch has `added` to the run queue.
    pub(super) fn run_between_batches(&mut self, added: usize) -> usize {
        let shape = *self.segment.shape();
        // Restored messages may be later ones of the broadcast's client.
        if self.cuts.runs_restored(&self.outbox.here) {
            0
        } else if self.is_backlog_full() {
            self.shed_queued()
        } else if self.has_untaken_bytes() {
            0
        } else {
            self.run_queued(added + shape.batch as usize) + self.run_inbox(shape.inbox_slots as usize)
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
