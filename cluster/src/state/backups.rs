//! The state of scheduled backups: when the last successful one began, and which node is taking the next.
//!
//! A node claims the next backup for a short time, and renews the claim while it works. So only one node at a time
//! takes a backup, and another takes over if that node dies.

use serde::{Deserialize, Serialize};

use super::{NodeNumber, Outcome, State};

/// How long a claim lasts unless it is renewed.
pub const BACKUP_CLAIM_US: u64 = 20_000_000;
/// A timestamp further in the future than this comes from a wrong clock. It is ignored, because it would suspend
/// backups until then.
const AHEAD_MAX_US: u64 = 300_000_000;

/// Times are in microseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backups {
    pub last_good_us: Option<u64>,
    /// The node that takes the next backup, and when it last renewed its claim.
    pub claim: Option<(NodeNumber, u64)>,
}

impl State {
    /// Returns when the last successful scheduled backup began, in microseconds since the Unix epoch.
    pub fn last_backup_us(&self) -> Option<u64> {
        self.backups.last_good_us
    }

    /// Returns whether the current interval has no backup yet. Intervals are counted from the Unix epoch.
    pub fn is_backup_due(&self, now_us: u64, interval_us: u64) -> bool {
        self.last_backup_us().is_none_or(|last_us| {
            last_us / interval_us < now_us / interval_us || last_us > now_us.saturating_add(AHEAD_MAX_US)
        })
    }

    /// Returns the node whose claim is valid at this time.
    pub fn backup_claimant(&self, now_us: u64) -> Option<NodeNumber> {
        let (node, at_us) = self.backups.claim?;
        let valid = at_us.saturating_sub(AHEAD_MAX_US)..at_us.saturating_add(BACKUP_CLAIM_US);
        valid.contains(&now_us).then_some(node)
    }

    pub(super) fn claim_backup(&mut self, node: NodeNumber, now_us: u64) -> Outcome {
        if self.backup_claimant(now_us).is_none_or(|claimant| claimant == node) {
            self.backups.claim = Some((node, now_us));
        }
        Outcome::Done
    }

    pub(super) fn release_backup(&mut self, node: NodeNumber, good_us: Option<u64>) -> Outcome {
        self.backups.claim.take_if(|(claimant, _)| *claimant == node);
        self.backups.last_good_us = good_us.or(self.backups.last_good_us);
        Outcome::Done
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
