//! Turns a message that no handler answers into an error for its asker, or into a dead letter.

use std::ptr::NonNull;

use ringhold_actor::actor::FaultKind;
use ringhold_actor::asker::{self, TRAILER_BYTES};
use ringhold_actor::cause::Site;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::outbox::RunFlags;
use ringhold_actor::queue::parts;
use ringhold_actor::registry::RunResult;
use ringhold_actor::schema::packed::payload;

use super::Worker;
use crate::cpu::table::Slot;

impl Worker {
    #[cold]
    pub(super) fn handle_failed_run(&mut self, slot: NonNull<Slot>, at: NonNull<Header>, ran: RunResult) {
        if let Some((excess, line)) = ran.as_excess() {
            self.count_fault(slot);
            let site = excess.reason().is_fault().then_some(Site { line, check: excess as u8 });
            return self.undo_run(at, excess.reason(), site);
        }
        let Some(fault) = ran.as_fault() else {
            return self.not_handled(at, Reason::Malformed, None);
        };
        self.count_fault(slot);
        // The handler has not run.
        if fault.kind == FaultKind::KeyCollision {
            return self.not_handled(at, Reason::KeyCollision, None);
        }
        self.undo_run(at, fault.kind.into(), Some(Site { line: fault.line, check: ran.check() }));
    }

    pub(super) fn count_fault(&mut self, mut slot: NonNull<Slot>) {
        // SAFETY: the slot came from the table, which still holds it: a handler that faulted has not stopped.
        let held = unsafe { slot.as_mut() };
        held.faults += 1;
        self.hot[held.type_index as usize].faults += 1;
        self.counts.faults += 1;
        self.count_fault_for_tenant(held.type_id, held.type_index as usize);
    }

    /// Drops the output of a run that has failed, except for its log lines.
    pub(super) fn undo_run(&mut self, at: NonNull<Header>, reason: Reason, site: Option<Site>) {
        if self.outbox.done.any(RunFlags::LOGGED) {
            self.pass_on_log(at);
        }
        self.outbox.undo();
        self.not_handled(at, reason, site);
    }

    /// Disposes of a message that no handler will answer: its asker gets an error, or it goes to the dead-letter queue. Both happen
    /// for a poison message, so that an operator can inspect it, and for a forwarded ask, whose sender's changes remain.
    #[cold]
    pub(super) fn not_handled(&mut self, at: NonNull<Header>, reason: Reason, site: Option<Site>) {
        // SAFETY: as for `run` in `dispatch.rs`.
        let (header, payload) = unsafe { parts(at) };
        let is_direct = matches!(header.kind(), Some(Kind::Ask | Kind::Inspect));
        if !is_direct || reason == Reason::Poison {
            if let Some(site) = site {
                self.outbox.hlc = Hlc(self.outbox.hlc.0 + 1);
                let report = Header::fault_report(header.to(), reason, self.outbox.hlc);
                self.outbox.away.push(&report, &site.to_report());
            }
            self.dead_letter(header, payload, reason);
        }
        if is_direct || self.forwarded_asker(at).is_some() {
            self.counts.replies += 1;
            let room = self.segment.shape().piece_bytes_max() - if is_direct { 0 } else { TRAILER_BYTES };
            self.answer_error(at, reason, &site.map_or(Vec::new(), |site| site.to_error(room)));
        }
    }

    /// Drops a message for a missing actor if it contains a timer, which that actor cannot have. Returns whether it did. The asks
    /// that the message carries fail, as they do when an existing actor has cancelled the timer.
    pub(super) fn drop_if_cancelled(&mut self, at: NonNull<Header>, type_index: usize) -> bool {
        // SAFETY: as for `run` in `dispatch.rs`.
        let (header, payload) = unsafe { parts(at) };
        let of = &self.registry.types()[type_index];
        let Some(has_timer) = &of.has_timer else { return false };
        let payload = &of.messages.unpack(payload).unwrap_or_default();
        if payload.len() < of.message_bytes || !has_timer(payload) {
            return false;
        }
        // A right to answer is only valid if it comes from an actor.
        if !header.from().is_client() {
            for asker in (of.askers_in)(payload) {
                self.outbox.answer(header.to(), asker, (Kind::Error, Some(Reason::NoReply)), &[]);
            }
        }
        if header.is(Kind::Ask) || self.forwarded_asker(at).is_some() {
            self.counts.replies += 1;
            self.answer_error(at, Reason::NoReply, &[]);
        }
        true
    }

    pub(super) fn dead_letter(&mut self, header: &Header, payload: &[u8], reason: Reason) {
        self.outbox.dead += 1;
        // The node recognises a poison message by its bytes.
        let of = self.registry.get(header.to().type_id).filter(|_| reason != Reason::Poison);
        let payload = of.map_or(payload.into(), |of| of.messages.pack(payload));
        self.outbox
            .away
            .push(&header.with_kind(Kind::DeadLetter).with_reason(reason).with_len(payload.len()), &payload);
    }

    /// Returns the asker of a message that another actor has forwarded.
    pub(super) fn forwarded_asker(&self, at: NonNull<Header>) -> Option<ActorId> {
        // SAFETY: as for `run` in `dispatch.rs`.
        let (header, payload) = unsafe { parts(at) };
        let trailer = payload::trailer(payload, self.registry.get(header.to().type_id)?.message_bytes)?;
        let is_from_actor = header.is(Kind::Tell) && !header.from().is_client();
        trailer.try_into().ok().filter(|_| is_from_actor).map(asker::decode_trailer)
    }

    #[cold]
    pub(super) fn answer_error(&mut self, at: NonNull<Header>, reason: Reason, text: &[u8]) {
        // SAFETY: as for `run` in `dispatch.rs`.
        let asked = unsafe { at.as_ref() };
        if let Some(asker) = self.forwarded_asker(at) {
            return self.outbox.answer(asked.to(), asker, (Kind::Error, Some(reason)), text);
        }
        self.send_error(asked, reason, text);
    }

    /// Sends an error to a client, or to the node itself.
    pub(super) fn send_error(&mut self, asked: &Header, reason: Reason, text: &[u8]) {
        let header = self.answer(asked, Kind::Error, text.len()).with_reason(reason);
        self.outbox.replies.push(&header, text);
    }

    pub(super) fn answer(&mut self, asked: &Header, kind: Kind, len: usize) -> Header {
        self.outbox.hlc = Hlc(self.outbox.hlc.0 + 1);
        Header::new(kind, asked.from(), asked.to(), len, self.outbox.hlc)
    }
}
