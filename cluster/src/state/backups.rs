//! The state of scheduled backups: when the last successful one began, and which node is taking the next.
//!
//! A node claims the next backup for a short time, and renews the claim while it works. So only one node at a time
//! takes a backup, and another takes over if that node dies. The values are stored in the [token map](State::tokens),
//! so the state's encoding is unchanged.

use super::tokens::FACT;
use super::{NodeNumber, Outcome, State};

/// How long a claim lasts unless it is renewed.
pub const BACKUP_CLAIM_US: u64 = 20_000_000;
/// A timestamp further in the future than this comes from a wrong clock. It is ignored, because it would suspend
/// backups until then.
const AHEAD_MAX_US: u64 = 300_000_000;

const LAST_GOOD_US: [u8; 2] = [FACT, 16];
const CLAIMED_BY: [u8; 2] = [FACT, 17];
const CLAIMED_AT_US: [u8; 2] = [FACT, 18];

impl State {
    /// Returns when the last successful scheduled backup began, in microseconds since the Unix epoch.
    pub fn last_backup_us(&self) -> Option<u64> {
        self.tokens.get(&LAST_GOOD_US[..]).copied()
    }

    /// Returns whether the current interval has no backup yet. Intervals are counted from the Unix epoch.
    pub fn is_backup_due(&self, now_us: u64, interval_us: u64) -> bool {
        self.last_backup_us().is_none_or(|last_us| {
            last_us / interval_us < now_us / interval_us || last_us > now_us.saturating_add(AHEAD_MAX_US)
        })
    }

    /// Returns the node whose claim is valid at this time.
    pub fn backup_claimant(&self, now_us: u64) -> Option<NodeNumber> {
        let (node, at_us) = (*self.tokens.get(&CLAIMED_BY[..])?, *self.tokens.get(&CLAIMED_AT_US[..])?);
        let valid = at_us.saturating_sub(AHEAD_MAX_US)..at_us.saturating_add(BACKUP_CLAIM_US);
        NodeNumber::try_from(node).ok().filter(|_| valid.contains(&now_us))
    }

    pub(super) fn claim_backup(&mut self, node: NodeNumber, now_us: u64) -> Outcome {
        if self.backup_claimant(now_us).is_none_or(|claimant| claimant == node) {
            self.tokens.insert(CLAIMED_BY.to_vec(), u64::from(node));
            self.tokens.insert(CLAIMED_AT_US.to_vec(), now_us);
        }
        Outcome::Done
    }

    pub(super) fn release_backup(&mut self, node: NodeNumber, good_us: Option<u64>) -> Outcome {
        if self.tokens.get(&CLAIMED_BY[..]) == Some(&u64::from(node)) {
            self.tokens.remove(&CLAIMED_BY[..]);
            self.tokens.remove(&CLAIMED_AT_US[..]);
        }
        if let Some(at_us) = good_us {
            self.tokens.insert(LAST_GOOD_US.to_vec(), at_us);
        }
        Outcome::Done
    }

    /// A cluster that is founded from the state of another has no backup yet.
    pub(super) fn forget_backups(&mut self) {
        for key in [LAST_GOOD_US, CLAIMED_BY, CLAIMED_AT_US] {
            self.tokens.remove(&key[..]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Cluster, Command};
    use super::*;

    const HOUR_US: u64 = 3_600_000_000;

    #[test]
    fn one_node_holds_the_claim_until_it_releases_it_or_stops_renewing_it() {
        let mut state = State::default();
        let mut claim = |node, now_us| {
            state.apply(Command::ClaimBackup { node, now_us }).unwrap();
            state.backup_claimant(now_us)
        };
        assert_eq!([claim(1, 0), claim(2, 1), claim(1, 10)], [Some(1); 3]);
        assert_eq!([claim(2, BACKUP_CLAIM_US), claim(2, BACKUP_CLAIM_US + 10)], [Some(1), Some(2)]);
        // A claim from a node whose clock is far ahead blocks no other node.
        assert_eq!([claim(3, HOUR_US), claim(2, 0)], [Some(3), Some(2)]);
        state.apply(Command::ReleaseBackup { node: 1, good_us: None }).unwrap();
        assert_eq!(state.backup_claimant(0), Some(2));
        state.apply(Command::ReleaseBackup { node: 2, good_us: None }).unwrap();
        assert_eq!((state.backup_claimant(0), state.last_backup_us()), (None, None));
    }

    #[test]
    fn a_backup_is_due_once_in_each_interval() {
        let mut state = State::default();
        assert!(state.is_backup_due(0, HOUR_US));
        state.apply(Command::ReleaseBackup { node: 1, good_us: Some(5 * HOUR_US + 1) }).unwrap();
        let is_due = |now_us| state.is_backup_due(now_us, HOUR_US);
        assert!(!is_due(5 * HOUR_US - 1) && !is_due(6 * HOUR_US - 1) && is_due(6 * HOUR_US));
        assert!(is_due(HOUR_US), "a wrong clock has dated the last one");
        let restored = state.for_new_cluster(Cluster { id: [1; 16], name: "new".into() });
        assert_eq!(restored.last_backup_us(), None);
    }
}
