//! The records of the gateway's access tokens, so that any quorum can list them and revoke them by name.
//!
//! A record grants nothing: a token is valid without one.

use ringhold_wire::tls::unhex;
use ringhold_wire::wire::admin::TokenRecord;

use super::tokens::TOKEN_KEPT_S;
use super::{Outcome, State};

/// The most records, so that a restored state fits into one entry of the log. Revoked tokens are dropped first, and then
/// the tokens that expire soonest.
const RECORDS_MAX: usize = 10_000;

impl State {
    /// Returns the recorded access tokens. Some may have expired, or be revoked.
    pub fn access_tokens(&self) -> impl Iterator<Item = TokenRecord> {
        self.access_tokens.values().cloned()
    }

    pub(super) fn record_tokens(&mut self, records: Vec<TokenRecord>, now_s: u64) -> Outcome {
        self.access_tokens.extend(records.into_iter().map(|record| (record.serial.clone(), record)));
        self.access_tokens.retain(|_, record| record.expires_s.saturating_add(TOKEN_KEPT_S) > now_s);
        if self.access_tokens.len() > RECORDS_MAX {
            let is_valid = |serial: &str| !unhex(serial).is_some_and(|serial| self.has_revoked(&serial));
            let ranked =
                self.access_tokens.iter().map(|(serial, record)| (is_valid(serial), record.expires_s, serial.clone()));
            let mut ranked: Vec<_> = ranked.collect();
            ranked.sort();
            for (_, _, serial) in &ranked[..ranked.len() - RECORDS_MAX] {
                self.access_tokens.remove(serial);
            }
        }
        Outcome::Done
    }
}

#[cfg(test)]
mod tests {
    use ringhold_wire::tls::{Grant, Permission};

    use super::super::{Cluster, Command};
    use super::*;

    fn record(expires_s: u64) -> TokenRecord {
        TokenRecord {
            serial: format!("7f{expires_s:030x}"),
            name: "billing".into(),
            grant: Grant::new(Permission::Use),
            issued: "2026-01-01T00:00:00Z".into(),
            by: "operator".into(),
            expires_s,
        }
    }

    fn add(state: &mut State, expiries_s: impl IntoIterator<Item = u64>, now_s: u64) {
        state.apply(Command::RecordTokens { records: expiries_s.into_iter().map(record).collect(), now_s }).unwrap();
    }

    #[test]
    fn a_token_is_recorded_once_until_it_expires_and_is_restored_with_its_cluster() {
        let mut state = State::default();
        state.apply(Command::Revoke { serial: vec![5], expires_s: 1, now_s: 0 }).unwrap();
        add(&mut state, [10, 20], 0);
        add(&mut state, [20], 0);
        assert!(state.access_tokens().eq([10, 20].map(record)));
        add(&mut state, [30], TOKEN_KEPT_S + 10);
        let restored = state.for_new_cluster(Cluster { id: [1; 16], name: "new".into() });
        assert!(restored.access_tokens().eq([20, 30].map(record)));
        assert!(restored.has_revoked(&[5]) && restored.tenants().is_empty());
    }

    #[test]
    fn revoked_tokens_make_room_and_then_those_that_expire_first() {
        let (mut state, most) = (State::default(), RECORDS_MAX as u64);
        add(&mut state, 2..2 + most, 0);
        add(&mut state, [1, 2 + most], 0);
        assert!(state.access_tokens().eq((3..3 + most).map(record)));
        let serial = unhex(&record(2 + most).serial).unwrap();
        state.apply(Command::Revoke { serial, expires_s: 2 + most, now_s: 0 }).unwrap();
        add(&mut state, [2], 0);
        assert!(state.access_tokens().eq((2..2 + most).map(record)));
    }
}
