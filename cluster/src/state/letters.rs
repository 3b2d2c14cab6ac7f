//! The setting for durable dead letters. It is stored among the [tokens](State::tokens), so that [`Settings`] is encoded as in
//! earlier versions.

use ringhold_wire::settings::letters::{BYTES, BYTES_DEFAULT};

use super::tokens::FACT;
use super::{Outcome, Refused, Settings, State};

const BYTES_KEY: [u8; 2] = [FACT, 5];

impl State {
    /// Returns the setting `dead_letter_bytes`.
    pub fn dead_letter_bytes(&self) -> u64 {
        self.tokens.get(&BYTES_KEY[..]).copied().unwrap_or(BYTES_DEFAULT)
    }

    pub(super) fn set_dead_letter_bytes(&mut self, value: &str) -> Result<Outcome, Refused> {
        Settings::check(BYTES.name, value)?;
        self.tokens.insert(BYTES_KEY.into(), value.parse().expect("the value was checked"));
        Ok(Outcome::Done)
    }
}
