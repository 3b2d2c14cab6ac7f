//! Text that actors can hold: plain data with a fixed capacity.

use std::fmt;
use std::str::FromStr;

use crate::plain::Plain;
use crate::schema;

/// Text of up to `N` bytes of UTF-8. Make one with [`Text::new`], or from a `&str` with `try_into()`.
///
/// An actor can store, compare and send it. It is text in JSON and on the command line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(transparent)]
pub struct Text<const N: usize> {
    /// The text, padded with zeros.
    #[doc(hidden)]
    pub bytes: [u8; N],
}

/// Why a string cannot become a [`Text`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is too long. The fields are its length and the capacity.
    #[error("the text has {0} bytes, but the limit is {1}: shorten it")]
    TooLong(usize, usize),
    /// The text contains a zero byte.
    #[error("the text contains a zero byte: remove it")]
    Zero,
}

impl<const N: usize> Text<N> {
    /// Copies a string.
    ///
    /// # Errors
    /// If the string is longer than `N` bytes, or contains a zero byte.
    pub fn new(text: &str) -> Result<Text<N>, Error> {
        let mut bytes = [0; N];
        bytes.get_mut(..text.len()).ok_or(Error::TooLong(text.len(), N))?.copy_from_slice(text.as_bytes());
        if text.contains('\0') { Err(Error::Zero) } else { Ok(Text { bytes }) }
    }

    /// Returns the text up to the first invalid UTF-8. Ringhold's clients never send invalid UTF-8.
    pub fn as_str(&self) -> &str {
        let end = self.bytes.iter().position(|byte| *byte == 0).unwrap_or(N);
        let text = &self.bytes[..end];
        std::str::from_utf8(text)
            .unwrap_or_else(|e| std::str::from_utf8(&text[..e.valid_up_to()]).expect("it is valid up to there"))
    }

    /// Wraps bytes that the macro has checked. It is meant for the macro's output.
    #[doc(hidden)]
    pub const fn of_bytes(bytes: [u8; N]) -> Text<N> {
        Text { bytes }
    }
}

impl<const N: usize> TryFrom<&str> for Text<N> {
    type Error = Error;

    fn try_from(text: &str) -> Result<Text<N>, Error> {
        Text::new(text)
    }
}

impl<const N: usize> FromStr for Text<N> {
    type Err = Error;

    fn from_str(text: &str) -> Result<Text<N>, Error> {
        Text::new(text)
    }
}

impl<const N: usize> Default for Text<N> {
    /// Returns the empty text.
    fn default() -> Text<N> {
        Text { bytes: [0; N] }
    }
}

impl<const N: usize> PartialEq<str> for Text<N> {
    fn eq(&self, other: &str) -> bool {
        self.as_str() == other
    }
}

impl<const N: usize> PartialEq<&str> for Text<N> {
    fn eq(&self, other: &&str) -> bool {
        self.as_str() == *other
    }
}

impl<const N: usize> fmt::Display for Text<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl<const N: usize> fmt::Debug for Text<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

// SAFETY: an array of bytes.
unsafe impl<const N: usize> Plain for Text<N> {
    const SIZE: usize = N;
    const ALIGN: usize = 1;
    fn describe() -> schema::Type {
        let bytes = (schema::HELD, 0, <[u8; N]>::describe as fn() -> schema::Type, None);
        schema::Type::structure(&format!("Text<{N}>"), N as u32, 1, &[bytes])
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { self.bytes.write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { <[u8; N]>::read(from) }.map(Text::of_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_what_it_was_made_of() {
        let name: Text<6> = "Zoë".try_into().unwrap();
        assert_eq!((name.as_str(), name.to_string().as_str()), ("Zoë", "Zoë"));
        assert!(name == "Zoë" && name != Text::new("Zo").unwrap() && Text::<3>::default() == "");
        assert_eq!(Text::<6>::new("Johanna"), Err(Error::TooLong(7, 6)));
        assert_eq!(Text::<6>::new("a\0b"), Err(Error::Zero));
        assert_eq!(Text::of_bytes([b'a', 0xc3]).as_str(), "a", "half a character is left away");
        assert_eq!(Text::<6>::from_bytes(&name.to_bytes()), Some(name));
    }
}
