//! Keeps the [labelled] messages and the unsent events of a checkpoint or an adoption that no slot of the device takes.
//!
//! The host never gets such a message, so the next checkpoint lacks it. That same checkpoint stores its dead letter, or the event,
//! instead.

use ringhold_actor::event::Event;
use ringhold_actor::message::{Header, Kind, Reason};
use ringhold_kernels::checkpoint::Record;
use ringhold_wire::labelled;

use super::{Dispatcher, Undelivered};

/// The letters of such messages and the events, until a checkpoint without the messages is durable.
#[derive(Default)]
pub(super) struct Oversized {
    letters: Vec<Waiting>,
    events: Vec<WaitingEvent>,
}

struct WaitingEvent {
    header: Header,
    payload: Vec<u8>,
    /// As in [`Waiting`].
    adoption: u64,
    /// Whether the checkpoint of the closed cut stores the event.
    is_staged: bool,
}

struct Waiting {
    letter: Undelivered,
    /// The adoption that contains the message; 0 if the restored checkpoint does.
    adoption: u64,
    /// Whether the checkpoint of the closed cut stores the letter; `None` if it does not replace the message.
    is_stored: Option<bool>,
}

/// Returns the message of a record for the host, if it is too large, and labelled or an event.
pub(in crate::device) fn oversized<'a>(record: &Record<'a>, payload_bytes_max: usize) -> Option<(Header, &'a [u8])> {
    let (Record::Queued { header, payload, .. }
    | Record::Timer { header, payload, .. }
    | Record::Out { header, payload }) = *record
    else {
        return None;
    };
    let is_kept = || labelled::split(payload).is_some() || Event::read(&header, payload).is_some();
    (payload.len() > payload_bytes_max && is_kept()).then_some((header, payload))
}

impl Oversized {
    pub fn push(&mut self, header: &Header, payload: &[u8], adoption: u64) {
        if Event::read(header, payload).is_some() {
            let event = WaitingEvent { header: *header, payload: payload.to_vec(), adoption, is_staged: false };
            return self.events.push(event);
        }
        let reason = header.reason().filter(|_| header.is(Kind::DeadLetter)).unwrap_or(Reason::Malformed);
        self.letters.push(Waiting { letter: Undelivered::new(header, payload, reason), adoption, is_stored: None });
    }

    /// Offers the letters to the checkpoint of a closed cut, which contains the adoptions up to `adopted`. `store` returns whether it
    /// has taken a letter.
    pub fn stage(&mut self, adopted: u64, mut store: impl FnMut(&Undelivered) -> bool) {
        for waiting in &mut self.letters {
            waiting.is_stored = (waiting.adoption <= adopted).then(|| store(&waiting.letter));
        }
    }

    /// Returns the events for the checkpoint of a closed cut, which contains the adoptions up to `adopted`.
    pub fn stage_events(&mut self, adopted: u64) -> impl Iterator<Item = (Header, &[u8])> {
        for event in &mut self.events {
            event.is_staged = event.adoption <= adopted;
        }
        self.events.iter().filter(|event| event.is_staged).map(|event| (event.header, &event.payload[..]))
    }

    /// Forgets the letters and events of a checkpoint that has become durable. Returns the letters that it has not stored.
    pub fn commit(&mut self) -> impl Iterator<Item = Undelivered> {
        self.events.retain(|event| !event.is_staged);
        let covered = self.letters.extract_if(.., |waiting| waiting.is_stored.is_some());
        covered.filter(|waiting| waiting.is_stored == Some(false)).map(|waiting| waiting.letter)
    }
}

impl Dispatcher {
    /// Requests a hand-over to the CPU for a new message that no slot takes. Returns false if the message must be refused instead.
    #[cold]
    pub(super) fn request_hand_over(&mut self, header: &Header, payload: &[u8]) -> bool {
        let grows = self.registry.get(header.to().type_id).is_some_and(|of| of.messages.grows());
        grows && !header.is(Kind::Every) && self.link.request_hand_over(header, payload)
    }

    /// Keeps the message of a record if it is [oversized], and belongs to this device.
    pub(super) fn keep_if_oversized(&mut self, record: &Record<'_>, adoption: u64) {
        if let Some((header, payload)) = oversized(record, self.link.segment().shape().accepted_bytes_max())
            && self.link.router().ring_pair_of_record(record).is_some()
        {
            self.oversized.push(&header, payload, adoption);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::ActorId;

    use super::*;

    #[test]
    fn a_letter_waits_for_the_first_durable_checkpoint_that_replaces_its_message() {
        let mut oversized = Oversized::default();
        let header = Header::new(Kind::Tell, ActorId::default(), ActorId::default(), 1, Hlc(1));
        for (mark, adoption) in [(1, 0), (2, 0), (3, 7)] {
            oversized.push(&header, &[mark], adoption);
        }
        let stage = |oversized: &mut Oversized, adopted| {
            let mut offered = Vec::new();
            oversized.stage(adopted, |letter| {
                offered.push(letter.payload[0]);
                letter.payload != [2]
            });
            offered
        };
        assert_eq!(stage(&mut oversized, 6), [1, 2]);
        assert_eq!(stage(&mut oversized, 6), [1, 2], "the checkpoint has failed");
        assert_eq!(oversized.commit().map(|letter| letter.payload).collect::<Vec<_>>(), [[2]]);
        assert_eq!(stage(&mut oversized, 7), [3]);
        assert_eq!(oversized.commit().count(), 0);
        assert!(stage(&mut oversized, 7).is_empty());
    }
}
