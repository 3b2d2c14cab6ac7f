//! Used join tokens and revoked certificates.

use super::{Outcome, Refused, State};

/// The maximum number of used join tokens that are remembered.
pub const TOKENS_MAX: usize = 65_536;
/// The maximum number of revoked certificates that are remembered.
pub const REVOKED_MAX: usize = 16_384;
/// How long an expired token or certificate is remembered, if there is room: a node whose clock is behind may still
/// accept it.
pub(super) const TOKEN_KEPT_S: u64 = 24 * 3_600;

impl State {
    pub(super) fn use_token(&mut self, serial: Vec<u8>, expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        if expires_s <= now_s {
            return Err(Refused::TokenExpired);
        }
        if self.used_tokens.contains_key(&serial) {
            return Err(Refused::TokenUsed);
        }
        let kept_s = if self.used_tokens.len() < TOKENS_MAX { TOKEN_KEPT_S } else { 0 };
        self.used_tokens.retain(|_, expires| expires.saturating_add(kept_s) > now_s);
        if self.used_tokens.len() >= TOKENS_MAX {
            let what = "join tokens that are used and have not expired".into();
            return Err(Refused::TooMany { what, count: TOKENS_MAX as u64 + 1, most: TOKENS_MAX as u64 });
        }
        self.used_tokens.insert(serial, expires_s);
        Ok(Outcome::Done)
    }

    pub(super) fn revoke(&mut self, serial: &[u8], expires_s: u64, now_s: u64) -> Result<Outcome, Refused> {
        self.revoked.retain(|_, expires| expires.saturating_add(TOKEN_KEPT_S) > now_s);
        let count = self.revoked.len();
        if count >= REVOKED_MAX && !self.has_revoked(serial) {
            let what = "revoked certificates that have not expired".into();
            return Err(Refused::TooMany { what, count: count as u64 + 1, most: REVOKED_MAX as u64 });
        }
        self.revoked.insert(serial.into(), expires_s);
        Ok(Outcome::Done)
    }

    /// Forgets the used join tokens and the accepted losses, which mean nothing to another cluster.
    pub fn forget_tokens(&mut self) {
        self.used_tokens.clear();
        self.losses.clear();
    }

    /// Returns whether the certificate with this serial number, without leading zeros, was revoked.
    pub fn has_revoked(&self, serial: &[u8]) -> bool {
        self.revoked.contains_key(serial)
    }

    /// Returns the serial numbers of revoked certificates, and when they expire.
    pub fn revoked(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.revoked.iter().map(|(serial, expires_s)| (&serial[..], *expires_s))
    }
}
