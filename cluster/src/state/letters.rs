//! The setting for durable dead letters. It is stored among the [tokens](State::tokens), so that [`Settings`] is encoded as in
//! earlier versions.

use ringhold_wire::settings::letters::{BYTES, BYTES_DEFAULT};

use super::tokens::FACT;
use super::{Outcome, Refused, Settings, State};

/// The first version whose nodes read dead letters from checkpoints.
pub const DURABLE_LETTERS_SINCE: u16 = 6;

const BYTES_KEY: [u8; 2] = [FACT, 5];

impl State {
    /// Returns the setting `dead_letter_bytes`.
    pub fn dead_letter_bytes(&self) -> u64 {
        self.tokens.get(&BYTES_KEY[..]).copied().unwrap_or(BYTES_DEFAULT)
    }

    pub(super) fn set_dead_letter_bytes(&mut self, value: &str) -> Result<Outcome, Refused> {
        // Nodes of earlier releases return this error, and all nodes must apply a command identically.
        if self.version() < Some(DURABLE_LETTERS_SINCE) {
            return Err(Refused::NoSuchSetting(BYTES.name.into()));
        }
        Settings::check(BYTES.name, value)?;
        self.tokens.insert(BYTES_KEY.into(), value.parse().expect("the value was checked"));
        Ok(Outcome::Done)
    }
}
