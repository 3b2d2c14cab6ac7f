//! The encoding of retained messages. Most differ from their predecessor only in the receiver's key, and slightly in
//! the sender's key and the stamp. They need 12 bytes instead of a header.
//!
//! A message begins with a `u32`. Zero is the lap of a complete header. Any other value has the increases of the
//! sender's key and of the stamp, 16 bits each, and the receiver's key follows. The payload is not padded.

use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{HEADER_BYTES, Header, copy_payload};

const SHORT_BYTES: usize = 12;

#[inline(always)]
fn successor(before: &Header, steps: u32, to: Key) -> Header {
    let from = Key(before.from().key.0.wrapping_add((steps >> 16).into()));
    let mut header =
        before.with_to(ActorId { key: to, ..before.to() }).with_from(ActorId { key: from, ..before.from() });
    header.hlc = before.hlc.wrapping_add((steps & 0xffff).into());
    header
}

/// Appends a message after the one with the header `before`, which it updates. The first follows the default header.
#[inline(always)]
pub(super) fn append(bytes: &mut Vec<u8>, before: &mut Header, header: &Header, payload: &[u8]) {
    assert_eq!(header.len(), payload.len());
    let mut header = *header;
    header.lap = 0;
    let from_step = header.from().key.0.wrapping_sub(before.from().key.0) as u16;
    let steps = u32::from(from_step) << 16 | u32::from(header.hlc.wrapping_sub(before.hlc) as u16);
    if steps != 0 && successor(before, steps, header.to().key) == header {
        let short = u128::from(header.to().key.0) << 32 | u128::from(steps);
        bytes.extend_from_slice(&short.to_le_bytes()[..SHORT_BYTES]);
    } else {
        bytes.extend_from_slice(header.as_bytes());
    }
    *before = header;
    bytes.reserve(payload.len());
    // SAFETY: the room has just been reserved, and is written before the length covers it.
    unsafe {
        copy_payload(bytes.as_mut_ptr().add(bytes.len()), payload);
        bytes.set_len(bytes.len() + payload.len());
    }
}

/// Returns the first message and the bytes after it.
pub(super) fn split_first<'a>(bytes: &'a [u8], before: &Header) -> Option<(Header, &'a [u8], &'a [u8])> {
    let (steps, rest) = bytes.split_first_chunk()?;
    let (header, head_bytes) = match u32::from_le_bytes(*steps) {
        0 => (Header::from_bytes(bytes.first_chunk()?), HEADER_BYTES),
        steps => (successor(before, steps, Key(u64::from_le_bytes(*rest.first_chunk()?))), SHORT_BYTES),
    };
    let (payload, rest) = bytes[head_bytes..].split_at(header.len());
    Some((header, payload, rest))
}

pub(super) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (Header, &[u8])> {
    let mut header = Header::default();
    std::iter::from_fn(move || {
        let payload;
        (header, payload, bytes) = split_first(bytes, &header)?;
        Some((header, payload))
    })
}

#[cfg(test)]
mod tests {
    use ringhold_actor::hlc::Hlc;
    use ringhold_actor::id::TypeId;
    use ringhold_actor::message::Kind;

    use super::*;

    #[test]
    fn only_a_close_successor_is_shortened_and_all_are_read_back() {
        let id = |type_id, key| ActorId::new(TypeId(type_id), Key(key));
        let tell = |to, from, stamp| Header::new(Kind::Tell, id(1, to), id(0, from), 3, Hlc(stamp));
        let (first, close) = (tell(5, 10, 10), tell(u64::MAX, 11, 11));
        let short = [close, tell(5, 10, 11), tell(5, 11, 10), tell(0, 65_545, 65_545)];
        let distant = [first, tell(5, 9, 11), tell(5, 11, 9), tell(5, 65_546, 11), tell(5, 11, 65_546)];
        let other = [close.with_kind(Kind::Ask), close.traced(1), close.with_to(id(2, 5)), close.with_from(id(1, 11))];
        for second in [&short[..], &distant, &other].concat() {
            let (mut bytes, mut before) = (Vec::new(), Header::default());
            let both = [(first, &b"abc"[..]), (second, b"def")];
            both.iter().for_each(|(header, payload)| append(&mut bytes, &mut before, header, payload));
            assert_eq!(messages(&bytes).collect::<Vec<_>>(), both);
            assert_eq!(bytes.len(), if short.contains(&second) { 58 } else { 86 }, "{second:?}");
        }
    }
}
