//! Keeps names and numbers apart among untyped keys, where `Al` and 27,713 have the same 64 bits.
//!
//! A client's message tells its [`Form`] in its header. An actor takes the form of the first message that has one, and refuses
//! messages with the other. It stores the form in the top bits of its count of handled messages, so checkpoints, moves, backups and
//! exports carry it. `kernels/cuda/flit.cuh` has the same numbers.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::{ActorId, Key, NAME, NameBuffer, is_plain_name};

/// Whether an untyped key was given as a number or as a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Form {
    /// Only the 64 bits are known, as in an [`ActorId`], or no name has these bits.
    #[default]
    Unknown = 0,
    /// A number whose bytes are also a name.
    Number = 1,
    /// A name.
    Name = 2,
}

const COUNT_BITS: u32 = 62;

impl Form {
    /// The largest count of handled messages that an imported actor may have.
    pub const COUNT_MAX: u64 = u64::MAX >> 3;

    /// Returns the form with this number, or else [`Form::Unknown`].
    #[inline(always)]
    pub const fn from_u8(number: u8) -> Form {
        match number {
            1 => Form::Number,
            2 => Form::Name,
            _ => Form::Unknown,
        }
    }

    /// Returns the form of a key that was given as a number. Most numbers need none, and their messages take the fast path.
    #[inline(always)]
    pub fn of_number(key: Key) -> Form {
        const EACH: u64 = u64::MAX / 255;
        // Pads the bytes with spaces, and tests them all for control characters at once.
        let unused_bits = key.0.leading_zeros() & !7;
        let padded = key.0 | (0x20 * EACH) & !(u64::MAX >> unused_bits.min(56));
        let has_control = padded.wrapping_sub(0x20 * EACH) & !padded & (0x80 * EACH) != 0;
        if !has_control && str::from_utf8(&padded.to_le_bytes()).is_ok() { Form::Number } else { Form::Unknown }
    }

    /// Splits an actor's stored count into the number of handled messages and the form.
    #[inline(always)]
    pub const fn split(stored: u64) -> (u64, Form) {
        (stored & ((1 << COUNT_BITS) - 1), Form::from_u8((stored >> COUNT_BITS) as u8))
    }

    /// Inverts [`Form::split`]. The count must have no form, or the same.
    #[inline(always)]
    pub const fn join(self, count: u64) -> u64 {
        count | (self as u64) << COUNT_BITS
    }

    /// Returns whether one is a number and the other a name.
    #[inline(always)]
    pub const fn conflicts_with(self, other: Form) -> bool {
        self as u8 | other as u8 == Form::Number as u8 | Form::Name as u8
    }
}

/// A key of an actor type that declares none, as [`Key::parse`] reads it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct UntypedKey {
    /// The 64 bits.
    pub key: Key,
    /// Whether they were given as a number or a name.
    pub form: Form,
}

impl UntypedKey {
    /// Creates the key that is this number.
    #[inline(always)]
    pub fn number(number: u64) -> UntypedKey {
        UntypedKey { key: Key(number), form: Form::of_number(Key(number)) }
    }

    /// Creates the key that is this name, unless [`Key::name`] refuses it.
    pub fn name(text: &str) -> Option<UntypedKey> {
        Key::name(text).map(|key| UntypedKey { key, form: Form::Name })
    }

    /// Returns `name` or `number`, or `None` if the key may be either.
    pub fn kind(self) -> Option<&'static str> {
        match self.form {
            Form::Name => Some("name"),
            Form::Unknown if Form::of_number(self.key) == Form::Number => None,
            Form::Number | Form::Unknown => Some("number"),
        }
    }

    /// Returns whether the form is known, and the bits alone would suggest the other.
    pub fn contradicts_guess(self) -> bool {
        let seems_a_name = || self.key.shown_name(&mut NameBuffer::default()).is_some();
        self.form != Form::Unknown && seems_a_name() != (self.form == Form::Name)
    }

    /// Like [`Key::shown_name`], but guesses only if the form is unknown.
    #[inline]
    pub fn shown_name(self, buffer: &mut NameBuffer) -> Option<&str> {
        match self.form {
            Form::Unknown => self.key.shown_name(buffer),
            Form::Number => None,
            Form::Name => {
                let prefixed = self.key.prefixed(buffer)?;
                Some(Some(&prefixed[NAME.len()..]).filter(|name| is_plain_name(name)).unwrap_or(prefixed))
            }
        }
    }
}

impl From<UntypedKey> for Key {
    fn from(untyped: UntypedKey) -> Key {
        untyped.key
    }
}

impl PartialEq<Key> for UntypedKey {
    fn eq(&self, other: &Key) -> bool {
        self.key == *other
    }
}

impl PartialEq<UntypedKey> for Key {
    fn eq(&self, other: &UntypedKey) -> bool {
        *self == other.key
    }
}

/// Writes the key so that [`Key::parse`] reads it back.
impl fmt::Display for UntypedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shown_name(&mut NameBuffer::default()) {
            Some(name) => f.pad(name),
            None => f.pad(&self.key.number()),
        }
    }
}

impl fmt::Debug for UntypedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// The actor to which a client sends a message, with the form of its key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Recipient {
    /// The actor.
    pub id: ActorId,
    /// The form in which the client was given its key.
    pub form: Form,
}

impl From<ActorId> for Recipient {
    #[inline(always)]
    fn from(id: ActorId) -> Recipient {
        Recipient { id, form: Form::Unknown }
    }
}

impl Deref for Recipient {
    type Target = ActorId;

    #[inline(always)]
    fn deref(&self) -> &ActorId {
        &self.id
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}/{}", self.type_id, UntypedKey { key: self.key, form: self.form })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_numbers_that_are_names_have_a_form() {
        let long = ["alice", "Zoë", "abcdefgh", "a b", "日本", "\x7f"].map(|name| Key::name(name).unwrap().0);
        let odd = [u64::MAX, u64::from_le_bytes(*b"abcdefg\x01"), u64::from_le_bytes(*b"ab\0cdefg"), 1 << 63];
        for number in (0..200_000).chain(0x20_0000..0x22_0000).chain(long).chain(odd) {
            let bytes = number.to_le_bytes();
            let is_name = str::from_utf8(&bytes).is_ok_and(|text| Key::name(text.trim_end_matches('\0')).is_some());
            assert_eq!(Form::of_number(Key(number)) == Form::Number, is_name, "{number}");
        }
    }

    #[test]
    fn a_key_is_shown_in_the_form_that_it_was_given_in() {
        let names = ["Al", "A", "*", "007", "alice", "a b"].map(|name| UntypedKey::name(name).unwrap());
        for name in names {
            let number = UntypedKey::number(name.key.0);
            assert!(name.form.conflicts_with(number.form), "{name}");
            for key in [name, number] {
                assert_eq!(Key::parse(&key.to_string()), Ok(key));
            }
        }
        assert_eq!([names[0], UntypedKey::number(27_713)].map(|key| key.to_string()), ["Al", "number:27713"]);
    }

    #[test]
    fn a_count_keeps_its_form_while_it_grows() {
        for form in [Form::Unknown, Form::Number, Form::Name] {
            assert_eq!(Form::split(form.join(Form::COUNT_MAX) + 1), (Form::COUNT_MAX + 1, form));
            assert!(!form.conflicts_with(form) && !form.conflicts_with(Form::Unknown));
        }
    }
}
