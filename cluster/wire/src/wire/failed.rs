//! A failed request, and the two ways in which its [`Code`] travels.
//!
//! Both use fields that earlier releases already have, so codes need no new protocol version and survive being forwarded by an
//! older node. [`Failed`] puts the number in its `reason`, where older peers ignore unknown values. [`Tagged`] appends the name to
//! the message, for fields that the protocol defines as a string.

use std::fmt;

use ringhold_actor::message::Reason;
use serde::{Deserialize, Serialize};

use super::{Code, compat};

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failed {
    /// The number of the [`Code`]. Earlier releases set it only for a [`Reason`].
    pub reason: Option<u8>,
    /// For people: the failed operation, the cause and the remedy.
    pub text: String,
}

impl Failed {
    /// Creates a failure from a [`Code`] or a [`Reason`].
    pub fn new(code: impl Into<Code>, text: impl Into<String>) -> Failed {
        Failed { reason: Some(code.into() as u8), text: text.into() }
    }

    /// Creates a failure without a code, as earlier releases send it.
    #[doc(hidden)]
    pub fn text(text: impl Into<String>) -> Failed {
        Failed { reason: None, text: text.into() }
    }

    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        match self.reason {
            Some(number) => Code::from_number(number).unwrap_or(Code::Unknown),
            None => compat::code_of(&self.text),
        }
    }

    /// Returns the code as a [`Reason`], if it is one.
    pub fn reason(&self) -> Option<Reason> {
        self.reason.and_then(Reason::from_u8)
    }

    /// Prefixes the message with `context` and a colon, and keeps the code.
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Failed {
        Failed { reason: self.reason.or(Some(self.code() as u8)), text: format!("{context}: {}", self.text) }
    }
}

/// A [`Failed`] that is encoded as one string: the message, followed by the code's name in brackets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Tagged(pub Failed);

const TAG_START: &str = " [code: ";
const TAG_END: char = ']';

impl From<Tagged> for String {
    fn from(Tagged(failed): Tagged) -> String {
        match failed.reason {
            Some(_) => format!("{}{TAG_START}{}{TAG_END}", failed.text, failed.code()),
            None => failed.text,
        }
    }
}

impl From<String> for Tagged {
    fn from(encoded: String) -> Tagged {
        Tagged(match encoded.strip_suffix(TAG_END).and_then(|rest| rest.rsplit_once(TAG_START)) {
            Some((text, name)) => Failed::new(Code::from_name(name).unwrap_or(Code::Unknown), text),
            None => Failed::text(encoded),
        })
    }
}

impl From<Tagged> for Failed {
    fn from(Tagged(failed): Tagged) -> Failed {
        failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{decode, encode};

    #[test]
    fn a_code_wins_over_the_text_and_survives_context() {
        let failed = Failed::new(Code::NotFound, "there is no device `x needs the role `y`");
        assert_eq!((failed.code(), failed.reason()), (Code::NotFound, None));
        let wrapped = failed.context("cannot retry");
        assert_eq!(wrapped.code(), Code::NotFound);
        assert!(wrapped.text.starts_with("cannot retry: there is no device"));
        let of_later_release = Failed { reason: Some(127), text: "no snapshot was taken".into() };
        assert_eq!(of_later_release.code(), Code::Unknown);
        assert_eq!(of_later_release.context("x").reason, Some(127));
    }

    #[test]
    fn a_tagged_failure_is_a_string_on_the_wire() {
        for &code in Code::ALL {
            let tagged = Tagged(Failed::new(code, "a [b] c"));
            let bytes = encode(&tagged).unwrap();
            assert_eq!(decode::<Tagged>(&bytes[4..]).unwrap(), tagged);
            assert_eq!(decode::<String>(&bytes[4..]).unwrap(), format!("a [b] c [code: {code}]"));
        }
        let of_earlier_release = encode(&"a [b]").unwrap();
        let tagged: Tagged = decode(&of_earlier_release[4..]).unwrap();
        assert_eq!(tagged.0, Failed::text("a [b]"));
        assert_eq!(encode(&tagged).unwrap(), of_earlier_release);
    }
}
