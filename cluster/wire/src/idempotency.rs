//! How an idempotency key travels with its message, and how a node identifies it.
//!
//! The message has the kind [`Kind::Keyed`], and a trailer behind its payload: the key, the key's length (u8), and the message's own
//! kind (u8). So a key is routed, retained and resent with its message, and needs no room in a device's slots.
//!
//! A batch first *claims* its key with a message of the kind [`CLAIM`], whose payload is a hash of all rows. A claim reaches no actor.
//! The dispatcher stores and answers it like a tell, so it refuses another batch before any row is sent.

use ring::digest::{Context, SHA256};
use ringhold_actor::id::ActorId;
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::schema::Schema;
use ringhold_actor::tenant::Tenant;

use crate::name::problem_with_name;

/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 255;

/// The kind in the trailer of a batch's claim. Nodes accept it from state version 6 on.
pub const CLAIM: Kind = Kind::Inspect;

/// Identifies a key of one tenant for one actor. Its 128 bits are from SHA-256.
pub type Digest = [u8; 16];

/// The payload of a claim, which fits the smallest slots: four bytes of the hash of the batch's kind and receivers, and four of that of
/// its messages. Only the first half is independent of the type's layout.
pub type BatchHash = [u8; 8];

/// The trailer of a keyed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trailer<'a> {
    pub key: &'a [u8],
    /// [`Kind::Tell`], [`Kind::Ask`] or [`CLAIM`].
    pub kind: Kind,
}

impl Trailer<'_> {
    pub fn bytes(&self) -> usize {
        self.key.len() + 2
    }

    /// Appends the trailer to a payload. The key must have passed [`check_key`].
    pub fn append(&self, payload: &mut Vec<u8>) {
        payload.extend(self.key);
        payload.extend([self.key.len() as u8, self.kind as u8]);
    }

    /// Splits the payload of a keyed message. Returns `None` if its trailer is invalid.
    pub fn split(payload: &[u8]) -> Option<(&[u8], Trailer<'_>)> {
        let (rest, [len @ 1..=u8::MAX, kind]) = payload.split_last_chunk()? else { return None };
        let kind = Kind::from_u8(*kind).filter(|kind| matches!(*kind, Kind::Tell | Kind::Ask | CLAIM))?;
        let (message, key) = rest.split_at(rest.len().checked_sub((*len).into())?);
        Some((message, Trailer { key, kind }))
    }
}

/// Returns a validated message as its actor will get it, and its key if it has one.
#[inline]
pub fn without_key(header: Header, payload: &[u8]) -> (Header, &[u8], Option<&[u8]>) {
    if header.is(Kind::Keyed)
        && let Some((message, Trailer { key, kind })) = Trailer::split(payload)
    {
        return (header.with_kind(kind).with_len(message.len()), message, Some(key));
    }
    (header, payload, None)
}

/// Checks a user's key.
pub fn check_key(key: &str) -> Result<(), String> {
    let Some(problem) = problem_with_name(key, KEY_BYTES_MAX) else { return Ok(()) };
    Err(format!("invalid idempotency key: {problem}. Use 1 to {KEY_BYTES_MAX} bytes of text, such as a UUID"))
}

/// Returns the identity of a key. The tenant is the sender's, because the actors of shared types have none.
pub fn digest(tenant: Tenant, to: ActorId, key: &[u8]) -> Digest {
    sha256(&[&[tenant.0], &to.type_id.0.to_le_bytes(), &to.key.0.to_le_bytes(), key])
}

/// Returns the hash by which a repeat is compared with the first message.
pub fn message_hash(payload: &[u8]) -> u64 {
    u64::from_le_bytes(sha256(&[payload]))
}

/// Returns the payload of a batch's claim. `rows` has each receiver and its message.
pub fn batch_hash(kind: Kind, schema: &Schema, rows: impl Iterator<Item = (ActorId, Vec<u8>)>) -> BatchHash {
    let mut receivers = Context::new(&SHA256);
    let mut messages = Context::new(&SHA256);
    let mut meaning = Vec::new();
    receivers.update(&[kind as u8]);
    for (to, message) in rows {
        receivers.update(&to.key.0.to_le_bytes());
        meaning.clear();
        schema.write_meaning(&message, &mut meaning);
        messages.update(&meaning);
    }
    let mut hash = BatchHash::default();
    hash[..4].copy_from_slice(&receivers.finish().as_ref()[..4]);
    hash[4..].copy_from_slice(&messages.finish().as_ref()[..4]);
    hash
}

fn sha256<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    *context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use ringhold_actor::id::{Key, TypeId};

    use super::*;

    #[test]
    fn a_trailer_is_read_back_and_an_invalid_one_is_refused() {
        for (message, key) in [(&b""[..], &b"k"[..]), (b"message", &[7; KEY_BYTES_MAX])] {
            let (mut payload, trailer) = (message.to_vec(), Trailer { key, kind: Kind::Tell });
            trailer.append(&mut payload);
            assert_eq!(Trailer::split(&payload), Some((message, trailer)));
        }
        for invalid in [&[][..], &[2], &[9, 0, 2], &[9, 2, 2], &[9, 1, Kind::Every as u8], &[9, 1, 0]] {
            assert_eq!(Trailer::split(invalid), None, "{invalid:?}");
        }
    }

    #[test]
    fn keys_are_short_text() {
        assert!(["k", "order 17/é", &"k".repeat(255)].iter().all(|key| check_key(key).is_ok()));
        assert!(["", "a\nb", &"é".repeat(128)].iter().all(|key| check_key(key).is_err()));
    }

    /// Checkpoints store these hashes.
    #[test]
    fn the_hashes_never_change() {
        assert_eq!(message_hash(b"abc").to_le_bytes(), [0xba, 0x78, 0x16, 0xbf, 0x8f, 0x01, 0xcf, 0xea]);
        let digest = digest(Tenant(1), ActorId::new(TypeId(2), Key(3)), b"key");
        assert_eq!(u128::from_be_bytes(digest), 0x8688_105f_2151_6ab3_5c87_3877_2997_1706);
    }
}
