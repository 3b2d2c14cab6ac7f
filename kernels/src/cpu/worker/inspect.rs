//! Reading an actor's state from outside, in pieces that fit a slot.

use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Inspected, Kind, Reason};

use super::Worker;
use crate::cpu::table::state_of;

/// A state that is being read in pieces. It is encoded once, not for each piece.
pub(super) struct Inspection {
    id: ActorId,
    handled: u64,
    bytes: Vec<u8>,
}

impl Worker {
    /// Answers with as much of the state as fits, from `offset` on.
    pub(super) fn inspect(&mut self, header: &Header, offset: u32) {
        let Some(slot) = self.table.find(header.to()) else {
            return self.send_error(header, Reason::NoActor, &[]);
        };
        // SAFETY: the slot came from the table just now.
        let (held, state) = unsafe { (slot.as_ref(), state_of(slot)) };
        let actor = &self.registry.types()[held.type_index as usize];
        let is_same = |begun: &Inspection| offset > 0 && begun.id == header.to() && begun.handled == held.handled;
        let inspection = self.inspection.take().filter(is_same).unwrap_or_else(|| {
            let mut bytes = vec![0; actor.state_bytes];
            // SAFETY: the state is this slot's, of this type, and there is room for its bytes.
            unsafe { (actor.store)(state, bytes.as_mut_ptr()) };
            Inspection { id: header.to(), handled: held.handled, bytes }
        });
        let bytes = &inspection.bytes;
        let about = Inspected {
            state_bytes: bytes.len() as u32,
            offset,
            handled: held.handled,
            faults: held.faults,
            worker: self.index as u32,
        };
        let from = bytes.len().min(offset as usize);
        // The smallest slots cannot even hold the description of a state.
        let Some(room) = self.segment.shape().payload_bytes_max().checked_sub(size_of::<Inspected>()) else {
            return self.send_error(header, Reason::TooLarge, &[]);
        };
        let to = bytes.len().min(from + room);
        // SAFETY: `Inspected` is integers without padding.
        let about: [u8; size_of::<Inspected>()] = unsafe { std::mem::transmute(about) };
        let payload = [&about[..], &bytes[from..to]].concat();
        self.inspection = (to < bytes.len()).then_some(inspection);
        let header = self.answer(header, Kind::Inspected, payload.len());
        self.outbox.replies.push(&header, &payload);
        self.counts.replies += 1;
    }
}
