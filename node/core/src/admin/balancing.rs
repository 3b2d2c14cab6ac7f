//! Moves shards without being asked, while this node leads its cluster: [`ringhold_cluster::balancer`] decides, and this does it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::balancer::{Balancer, Next, Seen, shares};
use ringhold_cluster::placement::{self, Move};
use ringhold_cluster::state::{NodeNumber, Rebalance, State};
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::admin::{self, Balance};
use tokio::time::{Instant, sleep, timeout};

use super::Admin;
use super::placing::Survey;
use crate::membership::Cluster;

/// How often the balancer is asked.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A node that the leader has not heard from for so long, and for its lease, counts as silent.
const SILENT: Duration = Duration::from_secs(2);
/// How long the leader may take to say what it does.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

impl Admin {
    /// Asks the balancer again and again, and does what it says, while this node leads. Never returns.
    pub async fn balance(self: Arc<Admin>) {
        let (cluster, began) = (self.router.cluster.clone(), Instant::now());
        let mut balancer = Balancer::default();
        loop {
            sleep(LOOK_EVERY).await;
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
                backs_up: self.backups.is_under_way(),
                moves: self.migrator.is_moving(),
            };
            let next = balancer.look(began.elapsed(), &seen);
            let show = |balancer: &Balancer| {
                cluster.spread.lock().balancing = Some(balancer.report(began.elapsed(), &cluster.state()));
            };
            show(&balancer);
            match next {
                Next::Nothing => {}
                // Without a majority there is no plan.
                Next::Plan => {
                    if let Ok(Survey { state, view, silent }) = self.survey(&cluster).await {
                        let (plan, mute) = (placement::plan(&state, &view), silent.into_keys().collect::<Vec<_>>());
                        balancer.consider(began.elapsed(), &state, &view, &mute, plan);
                        show(&balancer);
                    }
                }
                Next::Move(each) => {
                    tracing::info!("the cluster rebalances: {each}");
                    let moved = self.make(each).await;
                    if let Err(why) = &moved {
                        tracing::warn!("shards were not moved, which is tried again: {why}");
                    }
                    balancer.ended(began.elapsed(), &cluster.state(), moved);
                    show(&balancer);
                }
            }
        }
    }

    /// Makes a move as an operator's `ringhold cluster rebalance` does. Returns how many shards have moved.
    async fn make(&self, Move { shards, to, .. }: Move) -> Result<u32, String> {
        match self.about_cluster(admin::Request::Migrate { shards, to }).await {
            Ok(admin::Response::Migrated(moved)) => Ok(moved.shards),
            Ok(_) => Err("unexpected response".into()),
            Err(failed) => Err(failed.text),
        }
    }

    /// Says how the shards are spread, and what the leader does about it.
    pub(super) async fn balancing(&self, cluster: &Arc<Cluster>) -> Result<admin::Response, Failed> {
        let leader = cluster.control().leader().map(|leader| leader as NodeNumber);
        // While there are nodes of an earlier release, no shards move by themselves, and the leader may be one of them.
        let asks = cluster.state().rebalance() == Rebalance::Auto;
        match leader.filter(|leader| asks && *leader != cluster.number()) {
            Some(leader) => {
                match timeout(ANSWER_LIMIT, self.ask_other(cluster, leader, admin::Request::Balancing)).await {
                    Ok(answer) => answer,
                    Err(_) => Err(Failed::text(format!("the leader, node {leader}, does not answer"))),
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

/// Returns the nodes that the leader, which is this one, has not heard from.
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
