//! How an operator stops an actor that keeps itself busy.
//!
//! An actor has one worker, so its messages to itself never leave that worker: they are in the run queue, or are delayed. Between
//! two messages, the worker takes all of them out and turns them into dead letters. It has nothing to remember afterwards:
//! whatever arrives later is run, and a later checkpoint contains none of the removed messages. A host that starts from an
//! earlier checkpoint is sent the order again.

use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_actor::queue::Queue;

use super::{Worker, scratch};

impl Worker {
    /// Stops the actor that `order` is for, and replies with the number of its messages to itself that will not run. The asks
    /// that those messages carry fail, and so do those in a state that is freed.
    pub(super) fn stop_actor(&mut self, order: &Header, frees: bool) {
        let id = order.to();
        let is_own = |header: &Header| header.to() == id && header.from() == id;
        let (mut own, mut others) = (Queue::default(), Queue::default());
        let moved = &mut self.counts.moved;
        self.outbox.here.drain(|header, payload| {
            *moved += 1;
            let to = if is_own(header) { &mut own } else { &mut others };
            to.push(header, payload);
            true
        });
        others.drain(|header, payload| {
            self.outbox.here.push(header, payload);
            true
        });
        let mut stays = |header: &Header, payload: &[u8]| {
            let own_timer = is_own(header);
            if own_timer {
                own.push(header, payload);
            }
            !own_timer
        };
        self.timers.retain(|due| stays(&due.header, &due.payload));
        // These timers were set by messages of this step.
        self.outbox.timers.retain(|timer| stays(&timer.header, &timer.payload));
        let count = own.len() as u64;
        let registry = self.registry.clone();
        let of = registry.index_of(id.type_id).map(|index| &registry.types()[index]);
        let mut askers = Vec::new();
        own.drain(|header, payload| {
            self.dead_letter(header, payload, Reason::Stopped);
            if let Some((in_fields, forwarded)) = of.map(|of| of.askers_of(payload)) {
                askers.extend(in_fields.into_iter().chain(forwarded));
            }
            true
        });
        let slot = self.table.find(id);
        if slot.is_none() && count == 0 {
            return self.send_error(order, Reason::NoActor, &[]);
        }
        if let Some((slot, of)) = slot.zip(of).filter(|_| frees) {
            // SAFETY: the slot holds an actor of this type.
            let state = unsafe { scratch::encode(of, slot) };
            askers.extend((of.askers_in_state)(&state));
            self.free(slot);
        }
        for asker in askers {
            self.outbox.answer(id, asker, (Kind::Error, Some(Reason::NoReply)), &[]);
        }
        let header = self.answer(order, Kind::Inspected, size_of::<u64>());
        self.outbox.replies.push(&header, &count.to_le_bytes());
        self.counts.replies += 1;
    }
}
