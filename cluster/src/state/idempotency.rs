//! The settings for idempotency keys. They are stored among the [tokens](State::tokens), so that [`Settings`] is encoded as in
//! earlier versions.

use ringhold_wire::settings::idempotency::{self, BYTES_DEFAULT, RETENTION, RETENTION_MS_DEFAULT};

use super::tokens::FACT;
use super::{Outcome, Refused, Settings, State};

const RETENTION_KEY: [u8; 2] = [FACT, 3];
const BYTES_KEY: [u8; 2] = [FACT, 4];

impl State {
    /// Returns the setting `idempotency_retention`.
    pub fn idempotency_retention_ms(&self) -> u64 {
        self.tokens.get(&RETENTION_KEY[..]).copied().unwrap_or(RETENTION_MS_DEFAULT)
    }

    /// Returns the setting `idempotency_bytes`.
    pub fn idempotency_bytes(&self) -> u64 {
        self.tokens.get(&BYTES_KEY[..]).copied().unwrap_or(BYTES_DEFAULT)
    }

    /// Changes one of the two settings.
    pub(super) fn set_idempotency(&mut self, name: &str, value: &str) -> Result<Outcome, Refused> {
        Settings::check(name, value)?;
        let key = if name == RETENTION.name { RETENTION_KEY } else { BYTES_KEY };
        self.tokens.insert(key.into(), idempotency::parse(name, value).expect("the value was checked"));
        Ok(Outcome::Done)
    }
}
