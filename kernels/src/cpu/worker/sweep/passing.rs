//! Lets later messages from outside pass a sweep, so that an ask need not wait for millions of other actors.
//!
//! Each actor still sees its messages in order. If the sweep has yet to reach a message's receiver, that actor runs the broadcast
//! first, and the sweep skips it. The sweep also skips an actor that such a message creates.

use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;

use ringhold_actor::id::{ActorId, shard_of};
use ringhold_actor::message::Kind;

use super::{Sweep, Worker, address};
use crate::cpu::table::Slot;

impl Sweep {
    /// Returns whether an actor with this id gets the broadcast, if it exists.
    fn includes(&self, id: ActorId) -> bool {
        id.type_id == self.header.to().type_id && self.wanted[shard_of(id.key)]
    }
}

impl Worker {
    /// Returns the receiver of the next message from outside, if that message may run now. Another broadcast has to wait.
    fn next_to_pass(&mut self) -> Option<ActorId> {
        // SAFETY: a whole message lies there until it is published.
        let header = self.ingress.ahead(0, |at| unsafe { at.read() })?;
        let waits = header.is(Kind::Every) || self.cuts.runs_restored(&self.outbox.here) || self.is_backlog_full();
        (!waits && self.admits()).then(|| header.to())
    }

    /// Runs a batch of messages from outside while a cut waits for another worker's sweep.
    pub(in crate::cpu::worker) fn pass_other_sweeps(&mut self) -> usize {
        let mut ran = 0;
        while ran < self.segment.shape().batch as usize && self.next_to_pass().is_some() {
            ran += self.run_ingress(1);
        }
        ran
    }

    /// Runs at most a batch of messages from outside, for as long as the sweep has time to spare.
    pub(super) fn let_pass(&mut self, sweep: &mut Sweep) -> usize {
        let mut ran = 0;
        while ran < self.segment.shape().batch as usize
            && sweep.spare_ns >= 0
            && let Some(id) = self.next_to_pass()
        {
            // The broadcast's message for this shard may still come, and the sweep would miss the new actor.
            let may_follow =
                sweep.gathered_us.is_some() && id.type_id == sweep.header.to().type_id && !sweep.includes(id);
            if may_follow && self.table.find(id).is_none() {
                break;
            }
            let begun_ns = self.watch.now_ns();
            if let Some(slot) = self.skip_in(sweep, id) {
                self.run_early(sweep, slot);
            }
            let sent = self.outbox.sent();
            ran += self.run_ingress(1);
            sweep.has_passed_senders |= self.outbox.sent() != sent;
            self.skip_in(sweep, id);
            sweep.spare_ns -= self.watch.now_ns().saturating_sub(begun_ns) as i64;
        }
        ran
    }

    /// Makes a sweep skip an actor. Returns the actor's slot if the sweep would have run it.
    fn skip_in(&self, sweep: &mut Sweep, id: ActorId) -> Option<NonNull<Slot>> {
        let slot = sweep.includes(id).then(|| self.table.find(id))??;
        self.table.skip(&mut sweep.pass.as_mut()?.cursor, slot).then_some(slot)
    }

    /// Runs the broadcast for one actor, out of turn.
    fn run_early(&mut self, sweep: &mut Sweep, slot: NonNull<Slot>) {
        let at = sweep.tell();
        // SAFETY: the slot holds an actor of the sweep's type.
        unsafe { address(at, slot, sweep.pass.as_ref().and_then(|pass| pass.key_text)) };
        self.counts.accepted += 1;
        self.telemetry().accepted.store(self.counts.accepted, Relaxed);
        self.run(at);
    }
}
