//! Encodes the messages and decodes the replies of compiled-in types.

use std::any;
use std::collections::HashMap;
use std::sync::LazyLock;

use parking_lot::RwLock;
use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::id::FullKey;
use ringhold_actor::message::PLAIN_BYTES_MAX;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::packed::payload::Codec;

/// The codecs of a type's messages and of its replies.
type Codecs = (Codec, Codec);

fn codecs<A: Actor>() -> &'static Codecs {
    static ALL: LazyLock<RwLock<HashMap<any::TypeId, &'static Codecs>>> = LazyLock::new(RwLock::default);
    let known = ALL.read().get(&any::TypeId::of::<A>()).copied();
    known.unwrap_or_else(|| {
        *ALL.write().entry(any::TypeId::of::<A>()).or_insert_with(|| {
            let schema = A::schema();
            Box::leak(Box::new((Codec::of(&schema.message), Codec::of(&schema.reply))))
        })
    })
}

/// A message on its way into a frame. A small one is written there directly.
pub(super) struct Outgoing<'a, M> {
    key: &'a FullKey,
    message: &'a M,
    /// Empty unless the type's messages are packed.
    packed: Vec<u8>,
}

impl<'a, M: MessageOf> Outgoing<'a, M> {
    const IS_PACKED: bool = M::PAYLOAD_BYTES > PLAIN_BYTES_MAX;

    #[inline(always)]
    pub fn new(key: &'a FullKey, message: &'a M) -> Outgoing<'a, M> {
        Outgoing { key, message, packed: if Self::IS_PACKED { encode(Some(key), message) } else { Vec::new() } }
    }

    #[inline(always)]
    pub fn bytes(&self) -> usize {
        if Self::IS_PACKED { self.packed.len() } else { M::PAYLOAD_BYTES }
    }

    /// Writes the message into as many zeros as [`Outgoing::bytes`] says.
    #[inline(always)]
    pub fn write(&self, zeros: &mut [u8]) {
        if Self::IS_PACKED { zeros.copy_from_slice(&self.packed) } else { write(Some(self.key), self.message, zeros) }
    }
}

/// Returns a message as it is sent. A broadcast has no key.
pub(super) fn encode<M: MessageOf>(key: Option<&FullKey>, message: &M) -> Vec<u8> {
    let mut plain = vec![0; M::PAYLOAD_BYTES];
    write(key, message, &mut plain);
    if M::PAYLOAD_BYTES > PLAIN_BYTES_MAX { codecs::<M::Actor>().0.pack(&plain).into_owned() } else { plain }
}

/// Decodes a reply, or the value of an event.
#[inline]
pub(super) fn decode<A: Actor>(payload: &[u8]) -> Option<A::Reply> {
    if A::Reply::SIZE > PLAIN_BYTES_MAX {
        return A::Reply::from_bytes(&codecs::<A>().1.unpack(payload).ok()?);
    }
    A::Reply::from_bytes(payload)
}

#[inline(always)]
fn write<M: MessageOf>(key: Option<&FullKey>, message: &M, zeros: &mut [u8]) {
    let (fields, room) = zeros.split_at_mut(M::SIZE);
    // SAFETY: the slice has SIZE bytes.
    unsafe { message.write(fields.as_mut_ptr()) };
    if M::Actor::KEY.is_stored()
        && let Some(key) = key
    {
        key.fill(room);
    }
}
