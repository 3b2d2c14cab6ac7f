//! The right to answer an ask, which an actor can forward or keep for later.
//!
//! A forwarded ask is a tell with the asker appended to its message. The answer goes to the dispatcher of the device that owns the
//! actor that was asked first, because the client waits there. The answer is a tell to the type [`ANSWERS`], which has no actors,
//! in that actor's shard. A trailer after the reply holds the kind of answer and its recipient. So both travel like any other
//! message between actors, with the same ordering and the same behaviour on failures.
//!
//! A reply has the layout of the type that was asked first, and nodes need that type to convert it. If an actor of another type
//! answers, the low 32 bits of the receiver's [mixed key](Key::mix) are the asked type. Otherwise they are zero. Releases before
//! 0.3.0 have always stored zero.

use std::marker::PhantomData;

use crate::actor::Actor;
use crate::hlc::Hlc;
pub use crate::id::reserved::ANSWERS;
use crate::id::{ActorId, Key, SHARDS, TypeId, shard_of};
use crate::message::{Header, Kind, Reason, version_byte, version_of};
use crate::outbox::{Outbox, RunFlags};
use crate::plain::Plain;
use crate::schema;

/// The right to answer an ask with a reply of the actor type `A`. All zeros mean that there is no asker. It is plain data, like
/// an [`ActorId`]: its key is the asker's key, and its type is a shard number plus one.
#[repr(transparent)]
pub struct Asker<A>(ActorId, PhantomData<fn() -> A>);

impl<A> Asker<A> {
    pub(crate) fn new(id: ActorId) -> Asker<A> {
        Asker(id, PhantomData)
    }

    pub(crate) fn id(self) -> ActorId {
        self.0
    }

    /// Returns whether this value holds an asker, and is not empty.
    #[inline(always)]
    pub fn is_waiting(self) -> bool {
        is_waiting(self.0)
    }
}

impl<A> Clone for Asker<A> {
    fn clone(&self) -> Asker<A> {
        *self
    }
}
impl<A> Copy for Asker<A> {}
impl<A> Default for Asker<A> {
    fn default() -> Asker<A> {
        Asker::new(ActorId::default())
    }
}
impl<A> PartialEq for Asker<A> {
    fn eq(&self, other: &Asker<A>) -> bool {
        self.0 == other.0
    }
}
impl<A> std::fmt::Debug for Asker<A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_waiting() { "Asker(waiting)" } else { "Asker" })
    }
}

// SAFETY: it has the representation of an `ActorId`.
unsafe impl<A: Actor> Plain for Asker<A> {
    const SIZE: usize = ActorId::SIZE;
    const ALIGN: usize = ActorId::ALIGN;
    const HAS_ASKERS: bool = true;
    fn describe() -> schema::Type {
        ActorId::describe()
    }
    fn each_asker(&self, see: &mut dyn FnMut(&ActorId)) {
        see(&self.0);
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { ActorId::read(from) }.map(Asker::new)
    }
}

/// The size of the trailer that follows the message of a forwarded ask, and the reply in an answer.
pub const TRAILER_BYTES: usize = 12;

/// Returns the asker that waits for the answer to this client's ask.
pub(crate) fn of_client(asked: &Header) -> ActorId {
    ActorId::new(TypeId(shard_of(asked.to().key) as u32 + 1), asked.from().key)
}

pub(crate) fn is_waiting(asker: ActorId) -> bool {
    (1..=SHARDS as u32).contains(&asker.type_id.0)
}

/// Returns the waiting askers in a value.
#[cold]
pub(crate) fn waiting_in<T: Plain>(value: &T) -> Vec<ActorId> {
    let mut found = Vec::new();
    value.each_asker(&mut |&asker| found.extend(Some(asker).filter(|asker| is_waiting(*asker))));
    found
}

/// Notifies the askers that can no longer be answered: the handler had the right to answer them, but did not use it, keep it or
/// pass it on.
#[cold]
pub(crate) fn settle(header: &Header, mut had: Vec<ActorId>, mut kept: Vec<ActorId>, outbox: &mut Outbox) {
    if outbox.done.any(RunFlags::TAKEN) {
        had.push(outbox.asker);
    }
    if outbox.done.any(RunFlags::STOPPED) {
        kept.clear();
    }
    if !kept.starts_with(&had) {
        let mut settled: foldhash::HashSet<ActorId> = kept.into_iter().chain(outbox.served.drain(..)).collect();
        for asker in had.into_iter().filter(|asker| settled.insert(*asker)) {
            outbox.serve_error(header.to(), asker, Reason::NoReply);
        }
    }
    outbox.served.clear();
}

/// Returns the trailer to append to the message of a forwarded ask.
pub(crate) fn encode_trailer(asker: ActorId) -> [u8; TRAILER_BYTES] {
    let mut behind = [0; TRAILER_BYTES];
    behind[..8].copy_from_slice(&asker.key.0.to_le_bytes());
    behind[8..].copy_from_slice(&asker.type_id.0.to_le_bytes());
    behind
}

/// Decodes the asker from a message's trailer.
pub fn decode_trailer(behind: &[u8; TRAILER_BYTES]) -> ActorId {
    let [k0, k1, k2, k3, k4, k5, k6, k7, t0, t1, t2, t3] = *behind;
    ActorId::new(
        TypeId(u32::from_le_bytes([t0, t1, t2, t3])),
        Key(u64::from_le_bytes([k0, k1, k2, k3, k4, k5, k6, k7])),
    )
}

/// Builds the message that carries an answer to its dispatcher.
#[doc(hidden)]
pub fn answer(
    from: ActorId,
    asker: ActorId,
    (kind, reason): (Kind, Option<Reason>),
    reply: &[u8],
    stamp: Hlc,
) -> (Header, Vec<u8>) {
    let mut payload = reply.to_vec();
    payload.extend(asker.key.0.to_le_bytes());
    payload.extend(match reason {
        // A handler has run, so the client's code must not invite a retry. The third byte has the cause.
        Some(reason) if reason.is_lack_of_room() => [kind as u8, Reason::NoReply as u8, reason as u8, 0],
        _ => [kind as u8, reason.map_or(0, |reason| reason as u8), 0, 0],
    });
    let to = ActorId::new(ANSWERS, Key::of_shard(asker.type_id.0 - 1));
    (Header::new(Kind::Tell, to, from, payload.len(), stamp), payload)
}

/// Names the type that was asked in the header of an answer from an actor of another type.
#[doc(hidden)]
pub fn on_behalf_of(asked: TypeId, answer: Header) -> Header {
    answer.with_to(ActorId::new(ANSWERS, key_with_type(answer.to().key, asked)))
}

/// Returns a key in the same shard that carries a type.
fn key_with_type(key: Key, of: TypeId) -> Key {
    Key::unmix(Key::of_shard(shard_of(key) as u32).mix() | u64::from(of.0))
}

fn type_in_key(key: Key) -> Option<TypeId> {
    Some(TypeId(key.mix() as u32)).filter(|of| of.0 != 0)
}

/// Marks the reply in an answer message as [`Header::of_version`] does; `None` removes the mark. Returns false if the message
/// holds no reply.
pub fn mark_answer(payload: &mut [u8], version: Option<u32>) -> bool {
    let Some([kind, reason, _, _]) = payload.last_chunk_mut() else { return false };
    let is_reply = *kind == Kind::Reply as u8;
    if is_reply {
        *reason = version.map_or(0, version_byte);
    }
    is_reply
}

/// Replaces the reply in an answer message with an error.
pub fn fail_answer(payload: &[u8], why: Reason) -> Vec<u8> {
    let mut behind = payload[payload.len().saturating_sub(TRAILER_BYTES)..].to_vec();
    if let Some([kind, reason, _, _]) = behind.last_chunk_mut() {
        (*kind, *reason) = (Kind::Error as u8, why as u8);
    }
    behind
}

/// Decodes an answer message into the client's answer. Its sender is in the shard of the actor that was asked first, and the
/// sender of a reply also has that actor's type. [`Header::answered_by`] returns the true sender's type.
pub fn read_answer<'a>(header: &Header, payload: &'a [u8]) -> Option<(Header, &'a [u8])> {
    let (reply, behind) = payload.split_last_chunk::<TRAILER_BYTES>()?;
    let [.., kind, reason, actual_reason, _] = *behind;
    let kind = Kind::from_u8(kind).filter(|kind| matches!(kind, Kind::Reply | Kind::Error))?;
    let to = ActorId::new(TypeId::CLIENT, decode_trailer(behind).key);
    let from = match type_in_key(header.to().key) {
        Some(asked) => ActorId::new(asked, key_with_type(header.to().key, header.from().type_id)),
        None => ActorId::new(header.from().type_id, header.to().key),
    };
    let answer = Header::new(kind, to, from, reply.len(), Hlc(header.hlc));
    let answer = match Reason::from_u8(actual_reason).or(Reason::from_u8(reason)) {
        Some(reason) => answer.with_reason(reason),
        None => version_of(reason).map_or(answer, |version| answer.of_version(version)),
    };
    Some((answer, reply))
}

impl Header {
    /// Returns whether this is for the dispatcher of the device that owns the shard, rather than for an actor: see [`read_answer`]
    /// and [`crate::event`].
    pub fn is_for_dispatcher(&self) -> bool {
        self.to().type_id == ANSWERS
    }

    /// Returns the actor type whose `Reply` this reply or answer message contains.
    #[doc(hidden)]
    pub fn reply_type(&self) -> TypeId {
        type_in_key(self.to().key).filter(|_| self.is_for_dispatcher()).unwrap_or(self.from().type_id)
    }

    /// Returns the type of the actor that has made this answer to a client, which has asked the actor `asked`.
    #[doc(hidden)]
    pub fn answered_by(&self, asked: ActorId) -> TypeId {
        let is_deferred = self.is(Kind::Reply) && self.from().key != asked.key;
        type_in_key(self.from().key).filter(|_| is_deferred).unwrap_or(self.from().type_id)
    }

    /// Builds the notice that tells the dispatcher that the answer to a client's ask may come later, and from any actor.
    pub(crate) fn handed_on(asked: &Header, stamp: Hlc) -> Header {
        Header::new(Kind::Reply, asked.from(), asked.to(), 0, stamp).with_reason(Reason::NoReply)
    }

    /// Returns whether this is the notice that the answer to an ask may come later, and from any actor.
    pub fn is_handed_on(&self) -> bool {
        self.is(Kind::Reply) && self.reason() == Some(Reason::NoReply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_keeps_its_stored_encoding() {
        let actor = ActorId::new(TypeId(1), Key(1));
        let (header, payload) = answer(actor, actor, (Kind::Error, Some(Reason::OverQuota)), &[], Hlc(1));
        assert_eq!(payload[8..10], [Kind::Error as u8, Reason::NoReply as u8]);
        assert_eq!(read_answer(&header, &payload).unwrap().0.reason(), Some(Reason::OverQuota));
    }

    #[test]
    fn a_reply_has_the_asked_type_whichever_actor_makes_it() {
        let asked = ActorId::new(TypeId(7), Key(3));
        let other = ActorId::new(TypeId(9), Key(4));
        let client = ActorId::new(TypeId::CLIENT, Key(5));
        let direct = Header::new(Kind::Reply, client, asked, 0, Hlc(2));
        assert_eq!((direct.reply_type(), direct.answered_by(asked)), (asked.type_id, asked.type_id));

        let asker = of_client(&Header::new(Kind::Ask, asked, client, 0, Hlc(1)));
        let (own, payload) = answer(asked, asker, (Kind::Reply, None), b"text", Hlc(2));
        for header in [own, on_behalf_of(asked.type_id, own.with_from(other))] {
            let (reply, _) = read_answer(&header, &payload).unwrap();
            assert_eq!([header.reply_type(), reply.reply_type()], [asked.type_id; 2]);
            assert_eq!([header.to().key, reply.from().key].map(shard_of), [shard_of(asked.key); 2]);
            assert_eq!(reply.answered_by(asked), header.from().type_id);
        }
    }

    #[test]
    fn an_answer_finds_the_dispatcher_of_the_actor_that_was_asked_and_then_its_client() {
        for key in 0..500 {
            let (actor, client) = (ActorId::new(TypeId(7), Key(key)), ActorId::new(TypeId::CLIENT, Key(key << 32 | 5)));
            let asker = of_client(&Header::new(Kind::Ask, actor, client, 0, Hlc(1)));
            assert!(is_waiting(asker) && !is_waiting(client));
            assert_eq!(decode_trailer(&encode_trailer(asker)), asker);
            let other = ActorId::new(TypeId(9), Key(1));
            let (header, payload) = answer(other, asker, (Kind::Error, Some(Reason::NoReply)), b"text", Hlc(2));
            assert_eq!(shard_of(header.to().key), shard_of(actor.key));
            assert!(header.is_for_dispatcher() && !header.is_handed_on());
            let (header, reply) = read_answer(&header, &payload).unwrap();
            assert_eq!((header.to(), header.reason(), reply), (client, Some(Reason::NoReply), &b"text"[..]));
            assert_eq!(shard_of(header.from().key), shard_of(actor.key));
        }
        assert_eq!(read_answer(&Header::default(), &[0; 11]), None);
    }
}
