//! Events: values of its `Reply` that a handler emits for consumers outside the cluster.
//!
//! An event leaves its device like a [deferred answer](crate::asker): as a tell to [`ANSWERS`] in the emitter's shard. So a fault
//! undoes it, and checkpoints and moves carry it like any other message that an actor has sent.
//!
//! The payload is the value, then the stored text of the emitter's key, then a trailer of [`TRAILER_BYTES`]. Where the trailer of
//! an answer has its kind, that of an event has [`Kind::Tell`], which no release accepts as an answer. The last byte is the size
//! of the key's text. The first eight bytes are zero, unless the event has outlived its type's layout: see [`mark_layout`].

use crate::asker::{ANSWERS, TRAILER_BYTES};
use crate::id::{ActorId, Key, shard_of};
use crate::message::{Header, Kind};

/// The parts of an event's payload. The message's sender is the actor that has emitted the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The encoded `Reply`.
    pub value: &'a [u8],
    /// The stored text of the emitter's key. It is empty if the keys are numbers.
    pub key: &'a [u8],
}

impl<'a> Event<'a> {
    /// Decodes a message. Returns `None` if the message is not an event.
    #[inline]
    pub fn read(header: &Header, payload: &'a [u8]) -> Option<Event<'a>> {
        if !header.is_for_dispatcher() || !header.is(Kind::Tell) {
            return None;
        }
        let (body, &[.., kind, _, _, key_bytes]) = payload.split_last_chunk::<TRAILER_BYTES>()?;
        let (value, key) = body.split_at(body.len().checked_sub(key_bytes.into())?);
        (kind == Kind::Tell as u8).then_some(Event { value, key })
    }
}

/// The layout of an event whose value is lost. Consumers receive it as a gap. No actor type has this hash.
pub const LOST_LAYOUT: u64 = u64::MAX;

/// Returns the layout hash in an event's payload, or `None` if the event has its type's current layout.
#[inline]
pub fn layout_of(payload: &[u8]) -> Option<u64> {
    let hash = payload.last_chunk::<TRAILER_BYTES>()?.first_chunk()?;
    Some(u64::from_le_bytes(*hash)).filter(|hash| *hash != 0)
}

/// Records the layout in which an event was emitted, unless its payload already has one.
pub fn mark_layout(payload: &mut [u8], layout_hash: u64) {
    if layout_of(payload).is_none()
        && let Some(trailer) = payload.last_chunk_mut::<TRAILER_BYTES>()
    {
        trailer[..8].copy_from_slice(&layout_hash.to_le_bytes());
    }
}

/// Returns the size of an event's payload.
#[inline(always)]
pub const fn payload_bytes(value_bytes: usize, key_bytes: usize) -> usize {
    value_bytes + key_bytes + TRAILER_BYTES
}

/// Returns the receiver of an actor's events.
#[inline(always)]
pub(crate) fn receiver(emitter: ActorId) -> ActorId {
    ActorId::new(ANSWERS, Key::of_shard(shard_of(emitter.key) as u32))
}

/// Writes the part of a payload that follows the value.
#[inline(always)]
pub(crate) fn write_suffix(suffix: &mut [u8], key: &[u8]) {
    let (text, trailer) = suffix.split_at_mut(key.len());
    text.copy_from_slice(key);
    trailer.copy_from_slice(&[0, 0, 0, 0, 0, 0, 0, 0, Kind::Tell as u8, 0, 0, key.len() as u8]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::asker::{answer, mark_answer, read_answer};
    use crate::hlc::Hlc;
    use crate::id::TypeId;

    const EMITTER: ActorId = ActorId::new(TypeId(7), Key(3));

    fn message(value: &[u8], key: &[u8]) -> (Header, Vec<u8>) {
        let mut payload = value.to_vec();
        payload.resize(payload_bytes(value.len(), key.len()), 0);
        write_suffix(&mut payload[value.len()..], key);
        (Header::new(Kind::Tell, receiver(EMITTER), EMITTER, payload.len(), Hlc(1)), payload)
    }

    #[test]
    fn an_event_has_its_value_and_key_and_stays_in_its_shard() {
        for key in [&[][..], b"N14228\0\0", &[b'k'; 255]] {
            let (header, payload) = message(b"late", key);
            assert_eq!(Event::read(&header, &payload), Some(Event { value: b"late", key }));
            assert_eq!((shard_of(header.to().key), header.reply_type()), (shard_of(EMITTER.key), EMITTER.type_id));
        }
    }

    #[test]
    fn an_event_keeps_the_first_layout_that_it_is_marked_with() {
        let (header, mut payload) = message(b"late", b"key");
        assert_eq!(layout_of(&payload), None);
        mark_layout(&mut payload, 5);
        mark_layout(&mut payload, 6);
        assert_eq!(layout_of(&payload), Some(5));
        assert_eq!(Event::read(&header, &payload), Some(Event { value: b"late", key: b"key" }));
    }

    #[test]
    fn an_event_and_an_answer_are_never_confused() {
        let (header, mut payload) = message(b"late", b"key");
        assert_eq!(read_answer(&header, &payload), None);
        assert!(!mark_answer(&mut payload, Some(2)));
        for kind in [Kind::Reply, Kind::Error] {
            let (header, payload) = answer(EMITTER, EMITTER, (kind, None), b"late", Hlc(1));
            assert_eq!(Event::read(&header, &payload), None);
        }
    }

    #[test]
    fn other_messages_with_the_same_bytes_are_not_events() {
        let (header, payload) = message(b"late", b"key");
        // A handler can send to any id. If that has the wrong type, the message becomes a dead letter.
        let letter = Header::new(Kind::DeadLetter, header.to(), EMITTER, payload.len(), Hlc(1));
        assert_eq!(Event::read(&letter, &payload), None);
        assert_eq!(Event::read(&header.with_to(EMITTER), &payload), None);
        assert_eq!(Event::read(&header, &payload[5..]), None, "the key is cut off");
    }
}
