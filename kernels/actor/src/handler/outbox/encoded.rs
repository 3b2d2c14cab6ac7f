//! Effects whose message is given as bytes: the slow paths of compiled-in handlers, and all paths of [`crate::untyped`] ones.

use std::borrow::Cow;

use super::{LATER_ONE_IN, OUTPUT_BYTES_MAX, Outbox, RunFlags, TRACED_PER_MS, Timer};
use crate::actor::{Actor, MessageOf};
use crate::asker::{self, TRAILER_BYTES};
use crate::event;
use crate::hlc::Hlc;
use crate::id::{ActorId, Form, TypeId};
use crate::message::{HEADER_BYTES, Header, Kind, PLAIN_BYTES_MAX, Reason};
use crate::queue::{Queue, Streak};

/// An outgoing message.
pub(crate) struct Encoded<'a> {
    /// The actor type that handles it.
    pub of: TypeId,
    /// The message, followed by the text of its receiver's key.
    pub payload: Cow<'a, [u8]>,
    /// The waiting askers in it.
    pub askers: Vec<ActorId>,
}

impl Encoded<'_> {
    pub fn new<M: MessageOf>(message: &M, key: &[u8]) -> Encoded<'static> {
        let mut payload = message.to_bytes();
        payload.extend_from_slice(key);
        payload.resize(M::PAYLOAD_BYTES, 0);
        let askers = if M::HAS_ASKERS { asker::waiting_in(message) } else { Vec::new() };
        Encoded { of: M::Actor::TYPE, payload: payload.into(), askers }
    }
}

impl Outbox {
    /// Begins an untraced message without askers or a stored key, and returns the room for its padded payload. The caller must
    /// write all of it. Returns `None` if the message needs [`Outbox::send_encoded`].
    #[inline(always)]
    pub(crate) fn reserve_tell(
        &mut self,
        streak: &mut Streak,
        from: ActorId,
        to: ActorId,
        bytes: usize,
    ) -> Option<*mut u8> {
        if bytes > self.plain_bytes_max || self.traced.is_some() {
            return None;
        }
        let (of, to, stamp) = (to.type_id, self.with_mark(to), self.next_stamp());
        if !self.alone && self.owners.of(to.key) != self.near {
            return Some(payload_of(put_header(self.queue_for(to.key), Kind::Tell, to, from, bytes, stamp)));
        }
        // SAFETY: as in `Outbox::send`.
        let follower = unsafe { streak.reserve(&mut self.here, of, to.key, stamp, bytes) };
        follower.or_else(|| {
            let header = put_header(&mut self.here, Kind::Tell, to, from, bytes, stamp);
            streak.lead_with(header);
            Some(payload_of(header))
        })
    }

    /// Begins a reply like [`Outbox::reserve_tell`]. Returns `None` if it needs [`Outbox::reply_encoded`].
    #[inline(always)]
    pub(crate) fn reserve_reply(&mut self, asked: &Header, bytes: usize) -> Option<*mut u8> {
        if !self.replies_directly() || bytes > self.plain_bytes_max {
            return None;
        }
        self.done = self.done | RunFlags::REPLIED;
        let stamp = self.next_stamp();
        Some(payload_of(put_header(&mut self.replies, Kind::Reply, asked.from(), asked.to(), bytes, stamp)))
    }

    /// Emits an event. `key` is the stored text of the emitter's key.
    #[inline(always)]
    pub(crate) fn emit_encoded(&mut self, from: ActorId, value: &[u8], key: &[u8], form: Form) {
        let value = self.packed_reply(from.type_id, value);
        self.reserve_event(from, value.len(), key, form).copy_from_slice(&value);
    }

    /// Returns a reply of the type `of` in the form in which it is sent.
    #[inline(always)]
    pub(super) fn packed_reply<'a>(&mut self, of: TypeId, reply: &'a [u8]) -> Cow<'a, [u8]> {
        if reply.len() <= PLAIN_BYTES_MAX {
            return reply.into();
        }
        let reply = self.registry.get(of).map_or(reply.into(), |of| of.replies.pack(reply));
        self.charge(reply.len());
        reply
    }

    /// Returns a message in the form in which it is sent.
    #[inline(always)]
    fn packed<'a>(&mut self, mut message: Encoded<'a>) -> Encoded<'a> {
        if message.payload.len() > PLAIN_BYTES_MAX {
            if let Some(Cow::Owned(packed)) = self.registry.get(message.of).map(|of| of.messages.pack(&message.payload))
            {
                message.payload = packed.into();
            }
            self.charge(message.payload.len());
        }
        message
    }

    /// Counts a packed payload against the running handler's [limit](Outbox::has_room).
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.hlc.0 += bytes as u64 * self.outputs_max / OUTPUT_BYTES_MAX as u64;
    }

    /// Begins an event, and returns the zeroed room for its value. `key` is the stored text of the emitter's key.
    #[inline(always)]
    pub(crate) fn reserve_event(&mut self, from: ActorId, value_bytes: usize, key: &[u8], form: Form) -> &mut [u8] {
        let bytes = event::payload_bytes(value_bytes, key.len());
        assert!(bytes <= self.payload_bytes_max, "a node refuses a type whose events are too large");
        let stamp = self.next_stamp();
        let header = put_header(&mut self.away, Kind::Tell, event::receiver(from), from, bytes, stamp);
        let at = payload_of(header);
        // SAFETY: the header was just written. There is room for the padded payload, and all of it is written before the slice is made.
        let payload = unsafe {
            if form != Form::Unknown {
                header.write(header.read().with_form(form));
            }
            at.write_bytes(0, bytes.next_multiple_of(8));
            std::slice::from_raw_parts_mut(at, bytes)
        };
        let (value, suffix) = payload.split_at_mut(value_bytes);
        event::write_suffix(suffix, key);
        value
    }

    /// Handles a reply that is unasked, large, or for a forwarded ask.
    #[inline(never)]
    pub(crate) fn reply_encoded(&mut self, asked: &Header, reply: &[u8]) {
        if !self.awaits_reply() {
            self.replies_unasked += 1;
            return;
        }
        self.done = self.done | RunFlags::REPLIED;
        if self.done.any(RunFlags::HANDED_ON) {
            return self.answer(asked.to(), self.asker, (Kind::Reply, None), reply);
        }
        let reply = self.packed_reply(asked.to().type_id, reply);
        let header = Header::new(Kind::Reply, asked.from(), asked.to(), 0, self.next_stamp());
        if reply.len() > self.payload_bytes_max {
            return self.replies.push(&header.with_kind(Kind::Error).with_reason(Reason::TooLarge), &[]);
        }
        self.replies.push(&header.with_len(reply.len()), &reply);
    }

    pub(crate) fn send_encoded(&mut self, from: ActorId, to: ActorId, message: Encoded<'_>) {
        let message = self.packed(message);
        let Some(header) = self.address(from, to, &message) else { return };
        let header = self.traced_now(header);
        self.queue_for(to.key).push(&header, &message.payload);
    }

    #[inline(never)]
    pub(crate) fn send_after(&mut self, delay_us: u64, from: ActorId, to: ActorId, message: Encoded<'_>) {
        let message = self.packed(message);
        let Some(mut header) = self.address(from, to, &message) else { return };
        if let Some(hops) = self.traced.filter(|_| self.led_to.len() < TRACED_PER_MS as usize) {
            let later = delay_us > 0;
            if !later || (header.span() / 2).is_multiple_of(LATER_ONE_IN) {
                header = header.traced(if later { 0 } else { hops });
            }
            if header.hops().is_some() {
                self.led_to.push((header.span(), later));
            }
        }
        self.timers.push(Timer { delay_us, header, payload: message.payload.into() });
    }

    /// Forwards the ask: sends a message whose handler answers the asker.
    #[cold]
    pub(crate) fn hand_on(&mut self, asked: &Header, to: ActorId, message: Encoded<'_>) {
        let asker = self.take_asker(asked);
        if !asker::is_waiting(asker) {
            return self.send_encoded(asked.to(), to, message);
        }
        let message = self.packed(message);
        let refused = match () {
            () if to.type_id != message.of => Some(Reason::WrongType),
            () if message.payload.len() + TRAILER_BYTES > self.payload_bytes_max => Some(Reason::TooLarge),
            () => None,
        };
        if let Some(reason) = refused {
            let stamp = self.next_stamp();
            self.refuse(asked.to(), to, &message.payload, reason, stamp);
            return self.serve_error(asked.to(), asker, reason);
        }
        self.served.extend(message.askers);
        self.served.push(asker);
        let mut payload = message.payload.into_owned();
        payload.extend(asker::encode_trailer(asker));
        let header = Header::new(Kind::Tell, self.with_mark(to), asked.to(), payload.len(), self.next_stamp());
        self.queue_for(to.key).push(&header, &payload);
    }

    /// Stamps a message, records its askers as served, and returns its header.
    ///
    /// A message that has the wrong type for its receiver, or is too large, becomes a dead letter instead. The letter keeps
    /// as much of it as fits.
    fn address(&mut self, from: ActorId, to: ActorId, message: &Encoded<'_>) -> Option<Header> {
        let (bytes, stamp) = (message.payload.len(), self.next_stamp());
        let fits = bytes <= self.payload_bytes_max;
        if fits && to.type_id == message.of {
            self.served.extend(&message.askers);
            return Some(Header::new(Kind::Tell, self.with_mark(to), from, bytes, stamp));
        }
        self.refuse(from, to, &message.payload, if fits { Reason::WrongType } else { Reason::TooLarge }, stamp);
        None
    }

    /// Turns a message that cannot be sent into a dead letter.
    fn refuse(&mut self, from: ActorId, to: ActorId, payload: &[u8], reason: Reason, stamp: Hlc) {
        self.dead += 1;
        let payload = &payload[..payload.len().min(self.payload_bytes_max)];
        let header = Header::new(Kind::DeadLetter, self.with_mark(to), from, payload.len(), stamp);
        self.away.push(&header.with_reason(reason), payload);
    }

    /// Marks an undelayed message as traced, if the running one is.
    pub(super) fn traced_now(&mut self, header: Header) -> Header {
        let Some(hops) = self.traced.filter(|_| self.led_to.len() < TRACED_PER_MS as usize) else { return header };
        let header = header.traced(hops);
        self.led_to.extend(header.hops().map(|_| (header.span(), false)));
        header
    }
}

/// Pushes a message whose payload is still to be written, and returns where it is.
#[inline(always)]
fn put_header(queue: &mut Queue, kind: Kind, to: ActorId, from: ActorId, bytes: usize, stamp: Hlc) -> *mut Header {
    let at = queue.reserve_here(bytes).unwrap_or_else(|| queue.reserve(bytes)).cast::<Header>();
    // SAFETY: the room begins with a header's.
    unsafe { at.write(Header::new(kind, to, from, bytes, stamp)) };
    at
}

#[inline(always)]
fn payload_of(header: *mut Header) -> *mut u8 {
    header.cast::<u8>().wrapping_add(HEADER_BYTES)
}
