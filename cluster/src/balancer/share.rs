//! Compares each node's shard count with its fair share.

use std::collections::BTreeMap;

use super::NodeShare;
use crate::placement::{self, View};
use crate::state::placement::Strategy;
use crate::state::{NodeNumber, State};

/// A node that owns at least this percentage of its fair share counts as far above it.
const FAR_PERCENT: u64 = 150;

/// Returns the share of each node that has devices.
pub fn shares(state: &State) -> Vec<NodeShare> {
    let strategy = state.settings.placement.strategy;
    let by_count = matches!(strategy, Strategy::RoundRobin | Strategy::Topology);
    let view = View { alive: state.nodes.keys().copied().collect(), ..View::default() };
    let plan = if by_count {
        placement::plan(state, &view)
    } else {
        let mut state = state.clone();
        state.settings.placement.strategy = Strategy::RoundRobin;
        placement::plan(&state, &view)
    };
    let mut nodes: BTreeMap<NodeNumber, (u32, u32)> = BTreeMap::new();
    for (device, after) in &plan.after {
        let (shards, share) = nodes.entry(state.devices[device].node).or_default();
        *shards += plan.before[device].shards;
        *share += after.shards;
    }
    let one_lacks = nodes.values().any(|(shards, share)| *shards == 0 && *share > 0);
    let is_far_over = |shards: u32, share: u32| {
        // A draining node has a share of zero, and is being emptied anyway.
        share > 0
            && u64::from(shards) * 100 >= u64::from(share) * FAR_PERCENT
            && shards > share + 1
            && (by_count || one_lacks)
    };
    let all = nodes.into_iter().map(|(node, (shards, share))| NodeShare {
        node,
        shards,
        share,
        is_far_over: is_far_over(shards, share),
    });
    all.collect()
}
