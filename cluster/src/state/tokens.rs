//! Used join tokens and revoked certificates, and the key prefixes of the other entries in [`State::tokens`].

use super::{Outcome, Refused, State};

/// The maximum number of used join tokens that are remembered.
pub const TOKENS_MAX: usize = 65_536;
/// The maximum number of revoked certificates that are remembered.
pub const REVOKED_MAX: usize = 16_384;
/// The prefix of a revoked certificate's serial number in [`State::tokens`]. No token's serial number begins with it,
/// because serial numbers are positive (RFC 5280 §4.1.2.2).
pub(super) const REVOKED: u8 = 0xff;
/// The prefix of the extension values that version 3 and later versions add to [`State::tokens`]. The next byte
/// identifies the value: 0 is the setting `rebalance`, 1 and 2 belong to `min_copies`, 3 and 4 to idempotency keys,
/// 5 to dead letters, 6 is the setting `deploy`, 16 to 18 belong to scheduled backups, 32 to access tokens, 48 to 54 to the
/// program, and 64 to 66 to events.
pub(super) const FACT: u8 = 0xfd;
/// The length that precedes an encoded value. A value in a key is stored without it.
pub(super) const LENGTH_BYTES: usize = 4;
/// How long an expired token or certificate is remembered, if there is room: a node whose clock is behind may still
/// accept it.
pub(super) const TOKEN_KEPT_S: u64 = 24 * 3_600;

impl State {
    pub(super) fn use_token(&mut self, serial: Vec<u8>, expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        if expires_s <= now_s {
            return Err(Refused::TokenExpired);
        }
        if self.tokens.contains_key(&serial) {
            return Err(Refused::TokenUsed);
        }
        let kept_s = if self.tokens.len() < TOKENS_MAX { TOKEN_KEPT_S } else { 0 };
        self.tokens.retain(|serial, expires| is_no_token(serial) || expires.saturating_add(kept_s) > now_s);
        if self.tokens.len() >= TOKENS_MAX {
            let what = "join tokens that are used and have not expired".into();
            return Err(Refused::TooMany { what, count: TOKENS_MAX as u64 + 1, most: TOKENS_MAX as u64 });
        }
        self.tokens.insert(serial, expires_s);
        Ok(Outcome::Done)
    }

    pub(super) fn revoke(&mut self, serial: &[u8], expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        self.tokens.retain(|serial, expires| !is_revoked(serial) || expires.saturating_add(TOKEN_KEPT_S) > now_s);
        let count = self.revoked().count();
        if count >= REVOKED_MAX && !self.has_revoked(serial) {
            let what = "revoked certificates that have not expired".into();
            return Err(Refused::TooMany { what, count: count as u64 + 1, most: REVOKED_MAX as u64 });
        }
        self.tokens.insert(revoked_key(serial), expires_s);
        Ok(Outcome::Done)
    }

    /// Forgets the used join tokens, because they are not valid for any other cluster. Revoked certificates, tenants
    /// and extension values are kept.
    pub fn forget_tokens(&mut self) {
        self.tokens.retain(|serial, _| is_no_token(serial));
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    pub fn has_revoked(&self, serial: &[u8]) -> bool {
        self.tokens.contains_key(&revoked_key(serial))
    }

    /// Returns the serial numbers of revoked certificates, and when they expire.
    pub fn revoked(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.tokens.range(vec![REVOKED]..).map(|(serial, expires_s)| (&serial[1..], *expires_s))
    }
}

fn revoked_key(serial: &[u8]) -> Vec<u8> {
    [&[REVOKED], serial].concat()
}

fn is_no_token(key: &[u8]) -> bool {
    key.first().is_some_and(|first| *first >= FACT)
}

fn is_revoked(key: &[u8]) -> bool {
    key.first() == Some(&REVOKED)
}
