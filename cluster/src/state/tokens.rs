//! Used join tokens, revoked certificates, and the certificates that a node's removal revokes.

use std::collections::BTreeMap;

use super::{NodeNumber, Outcome, Refused, State};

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

    pub(super) fn record_certificates(
        &mut self,
        node: NodeNumber,
        certificates: BTreeMap<Vec<u8>, u64>,
        now_s: u64,
    ) -> Result<Outcome, Refused> {
        self.nodes.get(&node).ok_or(Refused::NoSuchNode(node))?;
        // A certificate that was replaced stays valid until it expires.
        let recorded = self.node_certificates.entry(node).or_default();
        recorded.retain(|_, expires| expires.saturating_add(TOKEN_KEPT_S) > now_s);
        recorded.extend(certificates);
        Ok(Outcome::Done)
    }

    /// Returns whether the removal of this node would know of a certificate.
    pub fn has_certificate(&self, node: NodeNumber, serial: &[u8]) -> bool {
        self.node_certificates.get(&node).is_some_and(|recorded| recorded.contains_key(serial))
    }

    /// Revokes the certificates of a removed node, except those of which another member has a copy.
    pub(super) fn revoke_certificates_of(&mut self, node: NodeNumber) {
        let mut certificates = self.node_certificates.remove(&node).unwrap_or_default();
        certificates.retain(|serial, _| !self.nodes.keys().any(|other| self.has_certificate(*other, serial)));
        self.revoked.extend(certificates);
    }

    /// Returns the serial numbers of the revoked certificates that may be those of nodes, which access tokens never are.
    pub fn revoked_nodes(&self) -> Vec<Vec<u8>> {
        self.revoked.keys().filter(|serial| !self.access_tokens.contains_key(&hex::encode(serial))).cloned().collect()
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

#[cfg(test)]
mod tests {
    use super::super::Command;
    use super::super::tests::{admit, founded};
    use super::*;

    #[test]
    fn a_removal_revokes_the_present_and_earlier_certificates_that_no_other_member_has() {
        let mut state = founded();
        for node in 1..=3 {
            admit(&mut state, node, &["a"]).unwrap();
        }
        let later_s = 2 * TOKEN_KEPT_S;
        for (node, serial, expires_s, now_s) in [
            (2, 1, 5, 0),
            (2, 2, u64::MAX, 0),
            (2, 3, u64::MAX, later_s),
            (2, 4, u64::MAX, later_s),
            (3, 4, u64::MAX, 0),
        ] {
            let certificates = [(vec![serial], expires_s)].into();
            state.apply(Command::RecordCertificates { node, certificates, now_s }).unwrap();
        }
        let mut state = State::from_bytes(&state.to_bytes().unwrap()).unwrap();
        state.apply(Command::Remove { node: 2 }).unwrap();
        assert_eq!(state.revoked_nodes(), [[2], [3]]);
        state.apply(Command::Remove { node: 3 }).unwrap();
        assert_eq!(state.revoked_nodes(), [[2], [3], [4]]);
        let late = Command::RecordCertificates { node: 3, certificates: BTreeMap::new(), now_s: 0 };
        assert_eq!(state.apply(late), Err(Refused::NoSuchNode(3)));
    }
}
