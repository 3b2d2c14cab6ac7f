//! Decides whether a node's scheduled backups deserve a warning.

use std::sync::atomic::Ordering::Relaxed;

use ringhold_wire::time::utc;

use crate::messaging::BackupCounters;

/// A backup is overdue this long after one and a half intervals, as for the alert `RingholdBackupOverdue`.
const GRACE_US: u64 = 30 * 60_000_000;

/// Returns a warning if the node has failed since the cluster's last good backup began, or if the next one is overdue, which
/// reveals a hung destination.
pub fn warning(node: &str, backups: &BackupCounters, good_us: Option<u64>, now_us: u64) -> Option<String> {
    let interval_us = Some(backups.interval_us.load(Relaxed)).filter(|interval_us| *interval_us > 0)?;
    let waited_us = now_us.saturating_sub(good_us.unwrap_or_else(|| backups.started_us.load(Relaxed)));
    let problem = match &*backups.last_failure.lock() {
        Some((at_us, what)) if Some(*at_us) > good_us => format!("node `{node}` {}", what.replace('\n', "; ")),
        _ if waited_us > interval_us + interval_us / 2 + GRACE_US => "the scheduled backup is overdue".into(),
        _ => return None,
    };
    Some(match good_us {
        Some(at_us) => format!("{problem}. The last good backup began at {} UTC", utc(at_us)),
        None => format!("{problem}. No scheduled backup has succeeded yet"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_US: u64 = 3_600_000_000;

    #[test]
    fn a_failure_is_reported_until_a_later_backup_succeeds_and_so_is_a_backup_that_hangs() {
        let backups = BackupCounters::default();
        let at = |good_us, now_us| warning("a", &backups, good_us, now_us);
        assert_eq!(at(None, 9 * HOUR_US), None, "the node has no schedule");
        backups.interval_us.store(HOUR_US, Relaxed);
        assert_eq!(at(None, 2 * HOUR_US), None);
        assert!(at(None, 3 * HOUR_US).unwrap().contains("overdue. No scheduled backup"));
        *backups.last_failure.lock() = Some((5, "cannot\nwrite".into()));
        assert!(at(Some(4), 9).unwrap().starts_with("node `a` cannot; write. The last good backup began at 1970"));
        assert_eq!(at(Some(6), 9), None);
    }
}
