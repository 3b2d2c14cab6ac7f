//! Reading an actor's state from outside, in pieces that fit a message.

use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Inspected, Kind, Reason};

use super::{Worker, scratch};

/// The copy of a state that is being read in pieces. The actor continues meanwhile.
pub(super) struct Inspection {
    id: ActorId,
    about: Inspected,
    bytes: Vec<u8>,
}

impl Worker {
    /// Answers with as much of the state as fits, from `offset` on.
    pub(super) fn inspect(&mut self, header: &Header, offset: u32) {
        let Some(slot) = self.table.find(header.to()) else {
            return self.send_error(header, Reason::NoActor, &[]);
        };
        // The smallest slots cannot even hold the description of a state.
        let Some(room) = self.segment.shape().piece_bytes_max().checked_sub(size_of::<Inspected>()) else {
            return self.send_error(header, Reason::TooLarge, &[]);
        };
        // SAFETY: the slot came from the table just now.
        let held = unsafe { slot.as_ref() };
        let actor = &self.registry.types()[held.type_index as usize];
        let about =
            Inspected { state_bytes: 0, offset, handled: held.handled, faults: held.faults, worker: self.index as u32 };
        if offset == Inspected::NO_BYTES {
            return self.send_piece(header, Inspected { state_bytes: actor.state_bytes as u32, ..about }, &[]);
        }
        let begun = self.inspection.take_if(|begun| offset > 0 && begun.id == header.to());
        let inspection = begun.unwrap_or_else(|| {
            // SAFETY: the slot holds an actor of this type.
            let bytes = unsafe { scratch::encode(actor, slot) };
            Inspection { id: header.to(), about: Inspected { state_bytes: bytes.len() as u32, ..about }, bytes }
        });
        let rest = inspection.bytes.get(offset as usize..).unwrap_or_default();
        self.send_piece(header, Inspected { offset, ..inspection.about }, &rest[..rest.len().min(room)]);
        if rest.len() > room {
            self.inspection = Some(inspection);
        }
    }

    fn send_piece(&mut self, asked: &Header, about: Inspected, bytes: &[u8]) {
        // SAFETY: `Inspected` is integers without padding.
        let about: [u8; size_of::<Inspected>()] = unsafe { std::mem::transmute(about) };
        let payload = [&about[..], bytes].concat();
        let header = self.answer(asked, Kind::Inspected, payload.len());
        self.outbox.replies.push(&header, &payload);
        self.counts.replies += 1;
    }
}
