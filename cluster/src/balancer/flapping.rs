//! Tracks nodes that keep failing, and how long each must stay up before it receives shards again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::state::{NodeNumber, State};

/// The back-off after a node's second failover. It doubles with each further failover.
const BACKOFF_MIN: Duration = Duration::from_secs(20);
const BACKOFF_MAX: Duration = Duration::from_secs(30 * 60);
/// A node that has had no failover for this long starts with a clean record.
const FORGET_AFTER: Duration = Duration::from_secs(60 * 60);

/// Returns how long a node receives no shards after this many consecutive failovers.
pub fn backoff(failovers: u64) -> Duration {
    match failovers.checked_sub(2) {
        None => Duration::ZERO,
        Some(more) => (BACKOFF_MIN * (1 << more.min(16))).min(BACKOFF_MAX),
    }
}

/// The recent failovers of each node. Every node keeps this record, so that it survives a change of leader.
#[derive(Debug, Default)]
pub(super) struct Flapping(BTreeMap<NodeNumber, Record>);

#[derive(Debug)]
struct Record {
    /// [`State::times_given_up`] and the node's incarnation, when last observed.
    total: u64,
    incarnation: u64,
    /// The number of failovers since the record was last reset.
    recent: u64,
    /// The time of the last failover or restart.
    since: Duration,
}

impl Flapping {
    pub fn observe(&mut self, now: Duration, state: &State) {
        self.0.retain(|node, _| state.nodes.contains_key(node));
        for (node, member) in &state.nodes {
            let (total, incarnation) = (state.times_given_up(*node), member.incarnation);
            let record = self.0.entry(*node).or_insert(Record { total, incarnation, recent: 0, since: now });
            if now >= record.since + FORGET_AFTER {
                record.recent = 0;
            }
            if (total, incarnation) != (record.total, record.incarnation) {
                let recent = record.recent + total.saturating_sub(record.total);
                *record = Record { total, incarnation, recent, since: now };
            }
        }
    }

    /// Returns a node's number of recent failovers and its remaining back-off, or `None` if the back-off has expired.
    pub fn holds_back(&self, now: Duration, node: NodeNumber) -> Option<(u64, Duration)> {
        let record = self.0.get(&node)?;
        let left = (record.since + backoff(record.recent)).saturating_sub(now);
        (!left.is_zero()).then_some((record.recent, left))
    }
}
