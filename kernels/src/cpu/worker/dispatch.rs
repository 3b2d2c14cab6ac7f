//! Runs one message: finds or creates its actor, calls the handler, and finishes the run.

use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::RunFlags;
use ringhold_actor::queue::{PLACES_AHEAD, parts};
use ringhold_actor::registry::{Run, RunResult};

use super::{Hot, Worker};
use crate::cpu::table::{Slot, state_of};
use crate::segment::suspects::{self, Suspect};
use crate::segment::telemetry::Telemetry;

impl Worker {
    /// Runs one message in place.
    pub(super) fn run(&mut self, at: NonNull<Header>) {
        // SAFETY: a whole message lies there, and its place stays as it is until the caller frees it.
        let header = unsafe { at.as_ref() };
        if header.is(Kind::Tell) || header.is(Kind::Ask) {
            self.run_for(self.table.find(header.to()), at);
        } else {
            self.run_other(at);
        }
        self.counts.finished += 1;
        self.telemetry().finished.store(self.counts.finished, Relaxed);
    }

    /// Runs a tell or an ask for the actor in `slot`; without one, for a new actor.
    #[inline(always)]
    pub(super) fn run_for(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        if self.watch.is_due {
            return self.run_timed(slot, at);
        }
        self.run_now(slot, at);
    }

    #[inline(always)]
    pub(super) fn run_now(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let header = unsafe { at.as_ref() };
        publish_running(self.telemetry(), header.to(), header.hlc);
        if !self.suspects.is_empty() && self.is_condemned(at) {
            return self.not_handled(at, Reason::Poison, None);
        }
        self.outbox.hlc = self.outbox.hlc.merge(Hlc(header.hlc));
        match slot {
            Some(slot) => self.run_on(slot, at),
            None => self.create_and_run(at),
        }
    }

    /// Continues a batch, of which `ran` messages have run, for as long as the run queue's first message has followers. Returns
    /// the new count.
    ///
    /// Each message runs as in [`Worker::run_for`], but checks that depend only on the shared header are made once.
    #[inline(never)]
    pub(super) fn run_burst(&mut self, mut ran: usize, batch: usize) -> usize {
        let mut front = self.outbox.here.front().expect("the caller has seen a message");
        // SAFETY: the queue returns a whole message, which stays where it is until it is popped. The telemetry lies in the
        // segment, which this worker keeps mapped.
        let (leader, telemetry) = unsafe { (front.message.read(), self.telemetry.as_ref()) };
        let (mut id, mut stamp) = (leader.to(), leader.hlc);
        let is_plain = |hot: &Hot| hot.type_id == id.type_id && hot.in_place == leader.len_and_reason();
        // SAFETY: as for `run_on`.
        let plain = self.table.find(id).map(|slot| unsafe { slot.as_ref() }.type_index as usize);
        let plain = plain.filter(|index| is_plain(&self.hot[*index]) && self.suspects.is_empty());
        let handler = plain.map(|index| (self.hot[index].run, self.hot[index].flags));
        let (small, mut guess, mut handled) = (self.table.is_small(), self.table.guess(id), 0);
        while ran < batch && front.has_followers() {
            let (slot, next) = (self.table.find_from(guess, id), front.receiver_ahead(1));
            if let Some(key) = next {
                guess = self.table.guess(ActorId { key, ..id });
                if !small && let Some(key) = front.receiver_ahead(PLACES_AHEAD) {
                    self.table.expect(ActorId { key, ..id });
                }
            }
            match (slot, handler) {
                (Some(slot), Some((run, flags))) if !self.watch.is_due => {
                    publish_running(telemetry, id, stamp);
                    self.count_message(slot);
                    handled += 1;
                    self.outbox.hlc = self.outbox.hlc.merge(Hlc(stamp));
                    self.call(run, flags, slot, front.message);
                }
                _ => self.run_in_burst(slot, front.message),
            }
            (id.key, stamp) = (next.unwrap_or(id.key), stamp + 1);
            ran += 1;
            telemetry.finished.store(self.counts.finished + ran as u64, Relaxed);
            front = self.outbox.here.pop_to_follower(front);
        }
        if let Some(index) = plain {
            self.hot[index].handled += handled;
        }
        ran
    }

    /// Keeps the general path out of the loop of [`Worker::run_burst`].
    #[inline(never)]
    fn run_in_burst(&mut self, slot: Option<NonNull<Slot>>, at: NonNull<Header>) {
        self.run_for(slot, at);
    }

    /// Returns whether the message has crashed two hosts. If its actor has a suspected message, this also publishes which message
    /// is running.
    #[cold]
    fn is_condemned(&self, at: NonNull<Header>) -> bool {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        let mut found = Suspect { actor: header.to(), hlc: header.hlc, hash: 0, condemned: false };
        if self.suspects.iter().any(|suspect| suspect.actor == found.actor) {
            found.hash = suspects::hash_of(header, payload);
        }
        self.telemetry().hand_hash.store(found.hash, Relaxed);
        self.suspects.iter().any(|suspect| suspect.condemned && suspect.is(&found))
    }

    #[inline(always)]
    pub(super) fn run_on(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        self.count_message(slot);
        // SAFETY: the slot came from the table, which alone refers to it; it does not move while handlers run. The
        // message is as `run` says.
        let (held, header) = unsafe { (slot.as_ref(), at.as_ref()) };
        let type_index = held.type_index as usize;
        // SAFETY: slots are made with their type's index into the registry, which `hot` follows.
        let actor = unsafe { self.hot.get_unchecked(type_index) };
        if held.type_id != actor.type_id {
            self.run_for_tenant(slot, at);
        } else if header.len_and_reason() != actor.in_place {
            self.run_checked(slot, at);
        } else {
            self.call(actor.run, actor.flags | asked(header), slot, at);
        }
        // Counted last: this address is known late, and the handler's loads may have to wait for it.
        // SAFETY: as above.
        unsafe { self.hot.get_unchecked_mut(type_index) }.handled += 1;
    }

    /// Counts a message for its actor, which the next checkpoint must then include.
    #[inline(always)]
    pub(super) fn count_message(&mut self, mut slot: NonNull<Slot>) {
        self.changes.touch(slot);
        // SAFETY: as for `run_on`.
        unsafe { slot.as_mut() }.handled += 1;
    }

    /// Runs a message for an actor of a non-default tenant.
    #[inline(never)]
    fn run_for_tenant(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        let held = unsafe { slot.as_ref() };
        if let Some(tenant) = self.other_tenant(held.type_id, held.type_index as usize) {
            self.handled_for_tenants.count(held.type_index as usize, tenant);
        }
        let actor = &self.hot[held.type_index as usize];
        self.outbox.mark = held.type_id.0 ^ actor.type_id.0;
        self.run_checked(slot, at);
        self.outbox.mark = 0;
    }

    /// Runs a message that may have a mark or an unexpected length, for a type that may pack.
    #[inline(never)]
    fn run_checked(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        let (held, header) = unsafe { (slot.as_ref(), at.as_ref()) };
        if header.len_and_reason() == self.hot[held.type_index as usize].plain {
            self.handle(slot, at);
        } else {
            self.run_marked(slot, at);
        }
    }

    /// Runs the handler for a message that has the expected length.
    #[inline(always)]
    pub(super) fn handle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        self.handle_asked(slot, at, asked(unsafe { at.as_ref() }));
    }

    /// Like [`Worker::handle`], when it is already known whether an asker is waiting.
    #[inline(always)]
    pub(super) fn handle_asked(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, asked: RunFlags) {
        // SAFETY: as for `run_on`.
        let actor = unsafe { self.hot.get_unchecked(slot.as_ref().type_index as usize) };
        if actor.grows {
            self.call_growing(actor.run, actor.flags | asked, slot, at);
        } else if actor.packs {
            self.call_packed(actor.run, actor.flags | asked, slot, at);
        } else {
            self.call(actor.run, actor.flags | asked, slot, at);
        }
    }

    /// Calls `run`, which is the handler of the slot's type, and finishes its run. The type must not pack.
    #[inline(always)]
    pub(super) fn call(&mut self, run: Run, flags: RunFlags, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        self.call_on(unsafe { state_of(slot) }, run, flags, slot, at);
    }

    /// Like [`Worker::call`], wherever the actor's state is.
    #[inline(always)]
    pub(super) fn call_on(
        &mut self,
        state: *mut u8,
        run: Run,
        flags: RunFlags,
        slot: NonNull<Slot>,
        at: NonNull<Header>,
    ) {
        self.outbox.begin(flags);
        // SAFETY: the state is this actor's, of this type; the payload has the type's message size.
        let ran = unsafe { run(state, at, slot.as_ref().handled, &mut self.outbox) };
        self.finish(slot, at, ran);
    }

    /// Finishes a run.
    #[inline(always)]
    pub(super) fn finish(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, ran: RunResult) {
        if ran != RunResult::DONE {
            return self.handle_failed_run(slot, at, ran);
        }
        if self.outbox.done.any(RunFlags::ASKED | RunFlags::STOPPED | RunFlags::LOGGED) {
            self.settle(slot, at);
        }
    }

    /// Finishes the run of a handler that was asked, stopped its actor, or logged a line.
    #[inline(never)]
    pub(super) fn settle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        let done = self.outbox.done;
        if done.any(RunFlags::LOGGED) {
            self.pass_on_log(at);
        }
        if done.any(RunFlags::ASKED) {
            self.counts.replies += 1;
            if !done.any(RunFlags::REPLIED) {
                self.answer_error(at, Reason::NoReply, &[]);
            }
        }
        if done.any(RunFlags::STOPPED) {
            self.free(slot);
        }
    }

    /// Frees an actor: the next message creates a new one. The slot came from the table, which still holds it.
    pub(super) fn free(&mut self, slot: NonNull<Slot>) {
        self.counts.stopped += 1;
        self.changes.touch(slot);
        self.remove(slot);
    }

    /// Removes an actor that no cut is waiting for.
    pub(super) fn remove(&mut self, slot: NonNull<Slot>) {
        // SAFETY: as for `free`.
        let (id, type_index) = unsafe { (slot.as_ref().id(), slot.as_ref().type_index as usize) };
        if self.hot[type_index].packs {
            self.free_block(slot);
        }
        self.hot[type_index].actors -= 1;
        self.changes.remove(id);
        self.count_for_tenant(id.type_id, type_index, false);
        self.table.remove(slot);
    }

    #[inline(never)]
    fn create_and_run(&mut self, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let id = unsafe { at.as_ref() }.to();
        let Some(type_index) = self.registry.index_of(id.type_id) else {
            return self.not_handled(at, Reason::UnknownType, None);
        };
        if self.drop_if_cancelled(at, type_index) {
            return;
        }
        // SAFETY: as for `run`.
        if unsafe { at.as_ref() }.creates_nothing() {
            return self.not_handled(at, Reason::Overloaded, None);
        }
        if self.is_over_quota(id.type_id, type_index) {
            return self.not_handled(at, Reason::OverQuota, None);
        }
        match self.table.create(id, type_index) {
            Some(slot) => {
                self.changes.create(slot);
                self.count_for_tenant(id.type_id, type_index, true);
                self.counts.created += 1;
                self.hot[type_index].actors += 1;
                self.run_on(slot, at);
            }
            None => self.not_handled(at, Reason::OutOfMemory, None),
        }
    }

    #[cold]
    fn run_other(&mut self, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let (header, payload) = unsafe { parts(at) };
        match (header.kind(), payload.first_chunk::<4>()) {
            (Some(Kind::Inspect), Some(frees)) if header.stops() => self.stop_actor(header, *frees != [0; 4]),
            (Some(Kind::Inspect), Some(offset)) => self.inspect(header, u32::from_le_bytes(*offset)),
            _ => self.not_handled(at, Reason::Malformed, None),
        }
    }
}

/// Returns [`RunFlags::ASKED`] for an ask.
#[inline(always)]
fn asked(header: &Header) -> RunFlags {
    if header.is(Kind::Ask) { RunFlags::ASKED } else { RunFlags::default() }
}

/// Publishes which message is running, so that the node knows it if the handler stalls or crashes.
#[inline(always)]
pub(super) fn publish_running(telemetry: &Telemetry, to: ActorId, stamp: u64) {
    telemetry.hand_key.store(to.key.0, Relaxed);
    telemetry.hand_type.store(to.type_id.0, Relaxed);
    telemetry.hand_hlc.store(stamp, Relaxed);
}

#[cfg(test)]
mod tests;
