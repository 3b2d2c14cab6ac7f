//! A failed request.

use std::fmt;

use ringhold_actor::message::Reason;
use serde::{Deserialize, Serialize};

use super::Code;

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{text}")]
pub struct Failed {
    code: Code,
    /// For people: the failed operation, the cause and the remedy.
    pub text: String,
}

impl Failed {
    /// Creates a failure from a [`Code`] or a [`Reason`].
    pub fn new(code: impl Into<Code>, text: impl Into<String>) -> Failed {
        Failed { code: code.into(), text: text.into() }
    }

    /// Returns the cause, for programs.
    pub fn code(&self) -> Code {
        self.code
    }

    /// Returns the code as a [`Reason`], if it is one.
    pub fn reason(&self) -> Option<Reason> {
        Reason::from_u8(self.code as u8)
    }

    /// Prefixes the message with `context` and a colon, and keeps the code.
    #[must_use]
    pub fn context(self, context: impl fmt::Display) -> Failed {
        Failed { code: self.code, text: format!("{context}: {}", self.text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{decode, encode};

    #[test]
    fn a_code_travels_as_its_number_and_survives_context() {
        for &code in Code::ALL {
            let failed = Failed::new(code, "b").context("a");
            let bytes = encode(&failed).unwrap();
            assert_eq!(bytes[4..], [code as u8, 4, b'a', b':', b' ', b'b']);
            assert_eq!(decode::<Failed>(&bytes[4..]).unwrap(), failed);
        }
        assert_eq!(decode::<Failed>(&[127, 0]).unwrap().code(), Code::Unknown);
    }
}
