//! This node's view of how the shards are distributed over the nodes, for status, health and metrics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::balancer::{Balancing, NodeShare, shares};
use ringhold_cluster::state::{NodeNumber, Rebalance, State};

/// How long a node may own far more than its share of shards before its health reports it. Migrations take time.
const UNEVEN_FOR: Duration = Duration::from_secs(600);
/// How long shards may be unreachable before the node's health reports it. A failover takes less time.
const AWAY_FOR: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub struct Spread {
    /// Each node's share of the shards.
    pub shares: Vec<NodeShare>,
    /// The balancer's status, if this node is the leader.
    pub balancing: Option<Balancing>,
    /// On the leader, the number of shards on unresponsive nodes. No other node has a complete replica of these shards.
    pub away: Option<u32>,
    /// Since when this node has owned far more than its share, and since when shards have been unreachable.
    uneven_since: Option<Duration>,
    away_since: Option<Duration>,
    now: Duration,
    /// The agreed state from which `shares` was computed.
    state: Arc<State>,
}

impl Spread {
    /// Updates the view. On the leader, `silent` lists the unresponsive nodes.
    pub fn update(
        &mut self,
        now: Duration,
        state: &Arc<State>,
        own: NodeNumber,
        silent: Option<&BTreeSet<NodeNumber>>,
    ) {
        self.now = now;
        if !Arc::ptr_eq(&self.state, state) {
            (self.shares, self.state) = (shares(state), state.clone());
        }
        self.away = silent.map(|silent| {
            let of_silent = self.shares.iter().filter(|share| silent.contains(&share.node));
            of_silent.map(|share| share.shards).sum()
        });
        let is_over = self.share_of(own).is_some_and(|share| share.is_far_over);
        self.uneven_since = is_over.then(|| self.uneven_since.unwrap_or(now));
        self.away_since = self.away.filter(|away| *away > 0).map(|_| self.away_since.unwrap_or(now));
    }

    /// Returns the share of a node.
    pub fn share_of(&self, node: NodeNumber) -> Option<&NodeShare> {
        self.shares.iter().find(|share| share.node == node)
    }

    /// Returns the problems that have lasted long enough to report to operators.
    pub fn reasons(&self, own: NodeNumber) -> Vec<String> {
        let lasts = |since: Option<Duration>, long: Duration| since.is_some_and(|since| self.now >= since + long);
        let mut reasons = Vec::new();
        if let Some(away) = self.away.filter(|_| lasts(self.away_since, AWAY_FOR)) {
            reasons.push(format!(
                "the actors of {away} shards cannot be reached: their node is silent, and no other node has a \
                 complete replica"
            ));
        }
        if let Some(share) = self.share_of(own).filter(|_| lasts(self.uneven_since, UNEVEN_FOR)) {
            let what_to_do = match self.state.settings.rebalance {
                Rebalance::Manual => "`ringhold cluster rebalance` spreads them",
                Rebalance::Auto => "`ringhold cluster status` says why they do not move",
            };
            reasons
                .push(format!("the node has {} shards, and its share is {}: {what_to_do}", share.shards, share.share));
        }
        reasons
    }
}
