//! The protocol's version, and how two sides with different versions refuse each other.
//!
//! A release speaks one version. Only the newer side knows which release an older version belongs to, so it writes the message: a
//! node refuses an older caller with the text, and a newer caller with the numbers. For that, three things never change: the
//! [preamble](super::Preamble), the [`Protocol`] at the start of every hello, and the encoding of these two refusals.

use serde::{Deserialize, Serialize};

use super::{ControlError, decode_beginning};

/// The version of everything in this directory and in [`crate::frame`]. Raise it with any change that the previous release would
/// misread, and add that release to `release_of`.
pub const VERSION: u16 = 11;

/// The oldest and the newest version that one side speaks. They differ only in releases before 0.4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocol(pub u16, pub u16);

impl Default for Protocol {
    fn default() -> Protocol {
        Protocol::OWN
    }
}

/// How a node refuses a caller with another protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The message for an older caller.
    Older(String),
    /// The protocol of a newer caller.
    Newer(Protocol),
}

impl Protocol {
    /// The protocol of this release.
    pub const OWN: Protocol = Protocol(VERSION, VERSION);

    /// Reads the start of a hello. The rest can be decoded only if this is [`Protocol::OWN`].
    pub fn of_hello(bytes: &[u8]) -> Result<Protocol, ControlError> {
        decode_beginning(bytes)
    }

    /// Checks the protocol of a caller, which the message calls `who`.
    pub fn check(self, who: &str) -> Result<(), Mismatch> {
        match self {
            Protocol::OWN => Ok(()),
            Protocol(_, ..=VERSION) => Err(Mismatch::Older(self.explain_refusal(who, Protocol::OWN))),
            _ => Err(Mismatch::Newer(self)),
        }
    }

    /// Explains to a user why a node has refused a caller with this protocol.
    pub fn explain_refusal(self, who: &str, node: Protocol) -> String {
        format!(
            "{who} runs {}, and the node that it contacted runs {}. Install the same release on both. To upgrade a cluster, stop its \
             clients and all its nodes, replace the binaries, and start the nodes together",
            self.describe(),
            node.describe()
        )
    }

    /// Names the release and its protocol, such as `Ringhold 0.3.0 (protocol 10)`.
    pub fn describe(self) -> String {
        format!("{} (protocol {})", release_of(self.1), self.1)
    }
}

fn release_of(version: u16) -> &'static str {
    match version {
        ..=9 => "Ringhold 0.2.0 or earlier",
        10 => "Ringhold 0.3.0",
        VERSION => concat!("Ringhold ", env!("CARGO_PKG_VERSION")),
        _ => "a later release of Ringhold",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newer_side_names_both_releases() {
        assert_eq!(Protocol::OWN.check("the client"), Ok(()));
        let Err(Mismatch::Older(text)) = Protocol(6, 10).check("the client") else { panic!("it gets the text") };
        let own = format!("Ringhold {} (protocol {VERSION})", env!("CARGO_PKG_VERSION"));
        assert!(text.starts_with("the client runs Ringhold 0.3.0 (protocol 10), and") && text.contains(&own), "{text}");
        let newer = Protocol(VERSION + 1, VERSION + 1);
        assert_eq!(newer.check("the client"), Err(Mismatch::Newer(newer)));
        assert!(release_of(VERSION - 1).starts_with("Ringhold 0."), "the previous release has a name");
    }
}
