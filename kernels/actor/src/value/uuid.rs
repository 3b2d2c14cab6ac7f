//! UUIDs that actors can hold, and use as keys.

use std::fmt;
use std::str::FromStr;

use crate::plain::Plain;
use crate::schema;
use crate::suggest::excerpt;

/// The length of a UUID's text.
pub const BYTES: usize = 36;
/// The name in a schema. No user-defined type can have it.
pub(crate) const SCHEMA_NAME: &str = "Uuid<36>";
const HYPHENS: [usize; 4] = [8, 13, 18, 23];

/// A UUID (RFC 9562). In a new actor it is empty.
///
/// It is stored as its text, in lower case and with hyphens, so that tables, filters and hashes treat it like a `Text`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Uuid {
    /// The text, or zeros.
    #[doc(hidden)]
    pub bytes: [u8; BYTES],
}

/// A string is not a UUID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a UUID: write 32 hexadecimal digits, as in 123e4567-e89b-12d3-a456-426614174000")]
pub struct Error(String);

impl Uuid {
    /// Reads 32 hexadecimal digits in either case, with all four hyphens or with none.
    ///
    /// # Errors
    /// If the text has another form.
    pub fn parse(text: &str) -> Result<Uuid, Error> {
        let invalid = || Error(excerpt(text).to_string());
        let has_hyphens = text.len() == BYTES && HYPHENS.iter().all(|at| text.as_bytes()[*at] == b'-');
        if !has_hyphens && text.len() != BYTES - HYPHENS.len() {
            return Err(invalid());
        }
        let mut digits = text.chars().enumerate().filter(|(at, _)| !(has_hyphens && HYPHENS.contains(at)));
        let number = digits.try_fold(0u128, |number, (_, digit)| Some(number << 4 | u128::from(digit.to_digit(16)?)));
        number.map(Uuid::from_u128).ok_or_else(invalid)
    }

    /// Converts the number whose highest digit comes first in the text, as `as_u128` of the crate `uuid` returns it.
    pub fn from_u128(mut number: u128) -> Uuid {
        let mut bytes = [b'-'; BYTES];
        for (_, byte) in bytes.iter_mut().enumerate().rev().filter(|(at, _)| !HYPHENS.contains(at)) {
            *byte = b"0123456789abcdef"[(number & 0xf) as usize];
            number >>= 4;
        }
        Uuid { bytes }
    }

    /// Returns the text, which is empty for an empty value.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes).unwrap_or_default().trim_end_matches('\0')
    }
}

impl FromStr for Uuid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Uuid, Error> {
        Uuid::parse(text)
    }
}

impl Default for Uuid {
    /// Returns the empty value.
    fn default() -> Uuid {
        Uuid { bytes: [0; BYTES] }
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

// SAFETY: an array of bytes.
unsafe impl Plain for Uuid {
    const SIZE: usize = BYTES;
    const ALIGN: usize = 1;
    fn describe() -> schema::Type {
        let bytes = (schema::HELD, 0, <[u8; BYTES]>::describe as fn() -> schema::Type, None);
        schema::Type::structure(SCHEMA_NAME, BYTES as u32, 1, &[bytes])
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.bytes.write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { <[u8; BYTES]>::read(from) }.map(|bytes| Uuid { bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_uuid_is_one_value() {
        let text = "123e4567-e89b-12d3-a456-426614174000";
        for spelling in [text.to_owned(), text.to_uppercase(), text.replace('-', "")] {
            assert_eq!(Uuid::parse(&spelling).unwrap().as_str(), text);
        }
        assert_eq!(Uuid::from_u128(0x123e_4567_e89b_12d3_a456_4266_1417_4000).as_str(), text);
        for wrong in ["", &text[1..], &text.replace('e', "g"), &text.replace('-', "0"), &"é".repeat(16)] {
            assert!(Uuid::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(Uuid::default().as_str(), "");
    }
}
