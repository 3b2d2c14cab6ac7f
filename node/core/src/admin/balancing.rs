//! Rebalances shards automatically while this node is the leader, by executing the decisions of [`ringhold_cluster::balancer`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::balancer::{Balancer, Next, Seen, shares};
use ringhold_cluster::placement::{self, Move};
use ringhold_cluster::state::{NodeNumber, Rebalance, State};
use ringhold_wire::wire::admin::{self, Balance};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep, timeout};

use super::Admin;
use super::peers::unexpected;
use super::placing::Survey;
use crate::membership::Cluster;

/// How often the balancer is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node counts as silent once the leader has not heard from it for this long, or for its lease if that is longer.
const SILENT: Duration = Duration::from_secs(2);
/// How long the leader may take to report the balancer's state.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

impl Admin {
    /// Polls the balancer and executes its decisions while this node is the leader. Never returns.
    pub async fn balance(self: Arc<Admin>) {
        let (cluster, began) = (self.router.cluster.clone(), Instant::now());
        let mut balancer = Balancer::default();
        loop {
            sleep(POLL_INTERVAL).await;
            let (state, leads) = (cluster.state(), cluster.leads());
            let silent = leads.then(|| silent(&cluster, &state));
            cluster.spread.lock().update(began.elapsed(), &state, cluster.number(), silent.as_ref());
            let Some(silent) = silent else {
                balancer.follow(began.elapsed(), &state);
                cluster.spread.lock().balancing = None;
                continue;
            };
            let seen = Seen {
                state: &state,
                silent,
                stopping: stopping(&cluster, &state),
                backs_up: self.snapshots.is_backing_up(),
                moves: self.migrator.is_moving(),
            };
            let next = balancer.look(began.elapsed(), &seen);
            let show = |balancer: &Balancer| {
                cluster.spread.lock().balancing = Some(balancer.report(began.elapsed(), &cluster.state()));
            };
            show(&balancer);
            match next {
                Next::Nothing => {}
                // Without a quorum there is no plan.
                Next::Plan => {
                    if let Ok(Survey { state, view, silent }) = self.survey(&cluster).await {
                        let (plan, mute) = (placement::plan(&state, &view), silent.into_keys().collect::<Vec<_>>());
                        balancer.consider(began.elapsed(), &state, &view, &mute, plan);
                        show(&balancer);
                    }
                }
                Next::Move(each) => {
                    tracing::info!("the cluster rebalances: {each}");
                    let moved = self.execute(each).await.map_err(|failed| failed.text);
                    if let Err(why) = &moved {
                        tracing::warn!("cannot move shards, and will retry: {why}");
                    }
                    balancer.ended(began.elapsed(), &cluster.state(), moved);
                    show(&balancer);
                }
            }
        }
    }

    /// Executes a move as `ringhold cluster rebalance` does. Returns the number of moved shards.
    async fn execute(&self, Move { shards, to, .. }: Move) -> Result<u32, Failed> {
        match self.about_cluster(admin::Request::Migrate { shards, to }).await? {
            admin::Response::Migrated(moved) => Ok(moved.shards),
            _ => Err(unexpected()),
        }
    }

    /// Reports the distribution of the shards, and the state of the leader's balancer.
    pub(super) async fn balancing(&self, cluster: &Arc<Cluster>) -> Result<admin::Response, Failed> {
        let leader = cluster.control().leader().map(|leader| leader as NodeNumber);
        // Without automatic rebalancing, the leader has nothing to add.
        let asks = cluster.state().settings.rebalance == Rebalance::Auto;
        match leader.filter(|leader| asks && *leader != cluster.number()) {
            Some(leader) => {
                match timeout(ANSWER_TIMEOUT, self.ask_other(cluster, leader, admin::Request::Balancing)).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        Err(Failed::new(Code::Unavailable, format!("the leader, node {leader}, does not answer")))
                    }
                }
            }
            None => {
                let balancing = cluster.spread.lock().balancing.clone();
                let balance = Balance { shares: shares(&cluster.state()), balancing };
                Ok(admin::Response::Balancing(Box::new(balance)))
            }
        }
    }
}

/// Returns the nodes that this node, the leader, has not heard from.
fn silent(cluster: &Cluster, state: &State) -> BTreeSet<NodeNumber> {
    let heard = cluster.heard_here();
    let is_heard = |node: &NodeNumber, lease_ms: u32| {
        let limit = SILENT.max(Duration::from_millis(lease_ms.into())).as_millis() as u64;
        heard.get(node).is_some_and(|ago| *ago < limit)
    };
    let silent = state.nodes.iter().filter(|(node, member)| !is_heard(node, member.lease_ms));
    silent.map(|(node, _)| *node).collect()
}

fn stopping(cluster: &Cluster, state: &State) -> BTreeSet<NodeNumber> {
    let nodes = state.nodes.keys().map(|node| u64::from(*node)).collect();
    cluster.control().ending(&nodes).into_iter().map(|node| node as NodeNumber).collect()
}
