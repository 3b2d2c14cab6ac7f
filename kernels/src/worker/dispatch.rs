//! Runs one message: finds or creates its actor, calls the handler, and finishes the run.

use std::ptr::NonNull;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::Worker;
use crate::hlc::Hlc;
use crate::id::TypeId;
use crate::message::{Header, Kind, Reason};
use crate::outbox::Done;
use crate::queue::parts;
use crate::registry::Ran;
use crate::suspects::{self, Suspect};
use crate::table::{SLOT_BYTES, Slot, state_of};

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
        let id = header.to();
        let telemetry = self.telemetry();
        telemetry.hand_key.store(id.key.0, Relaxed);
        telemetry.hand_type.store(id.type_id.0, Relaxed);
        telemetry.hand_hlc.store(header.hlc, Relaxed);
        if !self.suspects.is_empty() && self.is_condemned(at) {
            return self.not_handled(at, Reason::Poison, None);
        }
        self.outbox.hlc = self.outbox.hlc.merge(Hlc(header.hlc));
        match slot {
            Some(slot) => self.run_on(slot, at),
            None => self.create_and_run(at),
        }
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
    pub(super) fn run_on(&mut self, mut slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: the slot came from the table, which alone refers to it; it does not move while handlers run. The
        // message is as `run` says.
        let (held, header) = unsafe { (slot.as_mut(), at.as_ref()) };
        // SAFETY: slots are made with their type's index into the registry, which `hot` follows.
        let actor = unsafe { self.hot.get_unchecked_mut(held.type_index as usize) };
        if held.touched != self.changes.generation {
            self.changes.touch(slot);
        }
        held.handled += 1;
        actor.handled += 1;
        if held.type_id != actor.type_id {
            return self.run_for_tenant(slot, at);
        }
        if header.len_and_reason() != actor.plain {
            return self.run_marked(slot, at);
        }
        self.handle(slot, at);
    }

    /// Runs a message for an actor of a non-default tenant.
    #[inline(never)]
    fn run_for_tenant(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run_on`.
        let (held, header) = unsafe { (slot.as_ref(), at.as_ref()) };
        let actor = &self.hot[held.type_index as usize];
        self.outbox.mark = held.type_id.0 ^ actor.type_id.0;
        match header.len_and_reason() == actor.plain {
            true => self.handle(slot, at),
            false => self.run_marked(slot, at),
        }
        self.outbox.mark = 0;
    }

    /// Runs the handler for a message that has the expected length.
    #[inline(always)]
    pub(super) fn handle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        // SAFETY: as for `run`.
        let asked = if unsafe { at.as_ref() }.is(Kind::Ask) { Done::ASKED } else { Done::default() };
        self.handle_asked(slot, at, asked);
    }

    /// Does the same when it is already known whether an asker is waiting.
    #[inline(always)]
    pub(super) fn handle_asked(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, asked: Done) {
        // SAFETY: as for `run_on`.
        let (held, state) = unsafe { (slot.as_ref(), state_of(slot)) };
        // SAFETY: as for `run_on`.
        let actor = unsafe { self.hot.get_unchecked(held.type_index as usize) };
        self.outbox.begin(actor.flags | asked);
        // SAFETY: the state is this slot's, of this type; the payload has the type's message size.
        let ran = unsafe { (actor.run)(state, at, held.handled, &mut self.outbox) };
        if ran != Ran::DONE {
            return self.handle_failed_run(slot, at, ran);
        }
        if self.outbox.done.any(Done::ASKED | Done::STOPPED | Done::LOGGED) {
            self.settle(slot, at);
        }
    }

    /// Finishes the run of a handler that was asked, stopped its actor, or logged a line.
    #[inline(never)]
    pub(super) fn settle(&mut self, slot: NonNull<Slot>, at: NonNull<Header>) {
        let done = self.outbox.done;
        if done.any(Done::LOGGED) {
            self.pass_on_log(at);
        }
        if done.any(Done::ASKED) {
            self.counts.replies += 1;
            if !done.any(Done::REPLIED) {
                self.answer_error(at, Reason::NoReply, &[]);
            }
        }
        if done.any(Done::STOPPED) {
            self.free(slot);
        }
    }

    /// Frees an actor: the next message finds a new one. The slot came from the table, which still holds it.
    pub(super) fn free(&mut self, slot: NonNull<Slot>) {
        // SAFETY: the caller's.
        let (id, type_index) = unsafe { (slot.as_ref().id(), slot.as_ref().type_index as usize) };
        self.hot[type_index].actors -= 1;
        self.counts.stopped += 1;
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
        // SAFETY: as for `run`.
        if unsafe { at.as_ref() }.creates_nothing() {
            return self.not_handled(at, Reason::Overloaded, None);
        }
        if self.is_over_quota(id.type_id, type_index) {
            return self.not_handled(at, Reason::OverQuota, None);
        }
        match self.table.create(id, type_index) {
            Some(slot) => {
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

    /// Counts an actor that was made, or freed, if it is a tenant's.
    #[inline]
    pub(super) fn count_for_tenant(&self, type_id: TypeId, type_index: usize, made: bool) {
        if type_id == self.hot[type_index].type_id {
            return;
        }
        let Some(tenant) = self.registry.tenant_of(type_id) else { return };
        let of = &self.segment.tenants().of[usize::from(tenant.0)];
        let add = |count: &AtomicU64, by: u64| {
            _ = if made { count.fetch_add(by, Relaxed) } else { count.fetch_sub(by, Relaxed) }
        };
        add(&of.actors, 1);
        add(&of.bytes, self.actor_bytes(type_index));
    }

    fn actor_bytes(&self, type_index: usize) -> u64 {
        (SLOT_BYTES + self.registry.types()[type_index].state_bytes.next_multiple_of(8)) as u64
    }

    /// Returns whether the tenant's quota forbids creating this actor.
    fn is_over_quota(&self, type_id: TypeId, type_index: usize) -> bool {
        type_id != self.hot[type_index].type_id
            && self.registry.tenant_of(type_id).is_some_and(|tenant| {
                self.segment.tenants().of[usize::from(tenant.0)].is_full(self.actor_bytes(type_index))
            })
    }
}
