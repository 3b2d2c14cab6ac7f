//! `/console/cluster`: the nodes, their devices, the owners of the shards, and current problems.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringhold_client::client::admin::health::{self, Problem};
use ringhold_client::client::admin::nodes::{Answers, Nodes};
use ringhold_client::client::admin::report::{self, NodeLatencies, node_name};
use ringhold_client::client::admin::{Balance, ClusterStatus, Device, Health, Move, Node, NodeNumber, Owned, Status};
use ringhold_client::client::dynamic::ranges_json;
use ringhold_client::client::text::{explain, number};
use ringhold_client::client::{Code, Error};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::time::utc;
use ringhold_wire::tls::{Permission, Principal};
use ringhold_wire::wire::admin::LEASE;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{Answer, RECENT, principal};

/// A certificate that expires within this time is a problem.
const EXPIRY_WARNING_S: u64 = 30 * 86_400;

/// The state that is kept between samples.
#[derive(Default)]
pub struct Earlier {
    /// The oldest first.
    latencies: VecDeque<(Instant, NodeLatencies)>,
    owners: Vec<Owned>,
}

/// The answers of the nodes at one time.
struct Sample {
    cluster: ClusterStatus,
    balance: Balance,
    health: Answers<Health>,
    statuses: BTreeMap<NodeNumber, Status>,
    /// The histograms of the last few seconds.
    latencies: NodeLatencies,
}

pub async fn status(nodes: &Arc<Nodes>) -> Result<ClusterStatus, Error> {
    let status = nodes.any(|admin| async move { admin.status().await }).await?;
    nodes.set_leader(status.leader);
    Ok(status)
}

pub async fn owners(nodes: &Arc<Nodes>) -> Result<Vec<Owned>, Error> {
    nodes.any(|admin| async move { admin.shards().await }).await
}

pub async fn overview(nodes: &Arc<Nodes>, earlier: &Mutex<Earlier>) -> Answer {
    let (cluster, owners, balance, health, statuses, latencies, tenancy) = tokio::join!(
        status(nodes),
        owners(nodes),
        nodes.any(|admin| async move { admin.balance().await }),
        nodes.each(|admin| async move { admin.health().await }),
        nodes.each(|admin| async move { admin.node_status().await }),
        nodes.each(|admin| async move { admin.latencies().await }),
        nodes.any(|admin| async move { admin.tenancy().await }),
    );
    let health = health.at_least_one()?;
    let (cluster, limited) = match cluster {
        Ok(cluster) => (cluster, None),
        Err(error) if error.code() == Code::Denied => (outline(nodes), Some(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    let mut earlier = earlier.lock().await;
    if let Ok(owners) = owners {
        earlier.owners = owners;
    }
    let latencies = earlier.lately(latencies.answered);
    let sample =
        Sample { cluster, balance: balance.unwrap_or_default(), health, statuses: statuses.answered, latencies };
    let (cluster, balancing) = (&sample.cluster, sample.balance.balancing.clone().unwrap_or_default());
    let Principal { subject, grant, .. } = principal(nodes)?;
    let other_tenants = tenancy.map(|tenancy| tenancy.others).ok().filter(|_| grant.role == Permission::Operate);
    let outage = sample.outage(&earlier.owners);
    let owners =
        earlier.owners.iter().map(|owned| json!({"device": owned.device, "shards": ranges_json(&owned.shards)}));
    Ok(json!({
        "name": cluster.name,
        // Without a quorum, a node still names the last leader that it knew.
        "leader": cluster.leader.filter(|_| cluster.agreed),
        "agreed": cluster.agreed,
        "why_not": cluster.why_not,
        "lease": report::setting(cluster, LEASE),
        "you": {"role": grant.role, "tenant": grant.tenant},
        "holder": subject,
        "other_tenants": other_tenants.unwrap_or_default(),
        "limited": limited,
        "outage": outage.as_ref().map(|(what, remedy)| json!({"what": what, "remedy": sentence(remedy)})),
        "problems": sample.problems(nodes.options().identity.expires_s()),
        "nodes": cluster.nodes.iter().map(|node| sample.node(node)).collect::<Value>(),
        "devices": cluster.devices.iter().map(|device| sample.device(device)).collect::<Value>(),
        "owners": owners.collect::<Value>(),
        "moving": balancing.moving.as_ref().map(move_json),
        "planned": balancing.planned.iter().map(move_json).collect::<Value>(),
        "balancer_waits": balancing.waits,
    }))
}

/// Returns the only part of the status that a client of another tenant can see: the list of nodes.
fn outline(nodes: &Nodes) -> ClusterStatus {
    let nodes =
        nodes.list().into_iter().map(|(number, (name, address))| Node { number, name, address, ..Node::default() });
    ClusterStatus { agreed: true, nodes: nodes.collect(), ..ClusterStatus::default() }
}

impl Earlier {
    /// Records the nodes' histograms, and returns their recent growth. A node's first sample yields nothing.
    fn lately(&mut self, now: NodeLatencies) -> NodeLatencies {
        self.latencies.retain(|(at, _)| at.elapsed() < RECENT);
        let lately = self.latencies.front().map(|(_, before)| {
            report::since(&now, before).into_iter().filter(|(node, _)| before.contains_key(node)).collect()
        });
        self.latencies.push_back((Instant::now(), now));
        lately.unwrap_or_default()
    }
}

impl Sample {
    fn node(&self, node: &Node) -> Value {
        let answers = self.health.answered.contains_key(&node.number);
        let asks = self.latencies.get(&node.number).map(|latencies| &latencies.asks);
        let is_outline = self.cluster.id.is_empty();
        json!({
            "number": node.number,
            "name": node.name,
            "address": node.address,
            "zone": node.zone,
            "release": node.release,
            "role": (!is_outline).then_some(node.role),
            "draining": node.draining,
            "answers": answers,
            "is_heard": is_outline || !report::is_silent(node),
            "why": self.health.silent.get(&node.number).map(explain),
            "state": if is_outline && answers { "up".into() } else { report::node_state(node) },
            "heard_ms": node.heard_ms,
            "shards": (!is_outline).then_some(node.shards),
            "share": self.balance.shares.iter().find(|share| share.node == node.number).map(|share| share.share),
            "uptime_ms": self.statuses.get(&node.number).map(|status| status.uptime_ms),
            "asks_p50_us": quantile_us(asks, 0.5),
            "asks_p99_us": quantile_us(asks, 0.99),
        })
    }

    fn device(&self, device: &Device) -> Value {
        let status = self.statuses.get(&device.node);
        let own = status.and_then(|status| status.devices.iter().find(|own| own.name == device.name));
        json!({
            "number": device.number,
            "node": device.node,
            "name": device.name,
            "kind": device.kind,
            "state": own.map(|own| own.state),
            "detail": own.map(|own| &own.detail),
            "shards": device.shards,
            "actors": own.map(|own| own.actors),
            "memory_bytes": own.map(|own| own.memory_bytes),
            "handled_per_s": own.map(|own| own.handled_per_s),
            "inbox_used": own.map(|own| own.inbox_used),
            "inbox_slots": own.map(|own| own.inbox_slots),
            "wait_p99_us": quantile_us(report::waits(&self.latencies, device.node, &device.name), 0.99),
            "checkpoint_age_ms": own.and_then(|own| own.checkpoints.as_ref()?.age_ms),
            "replicas": device.replicas,
            "in_sync": device.in_sync,
        })
    }

    /// Describes the actors that cannot be used now, and the remedy. Returns `None` if all are available.
    fn outage(&self, owners: &[Owned]) -> Option<(String, String)> {
        let cluster = &self.cluster;
        let is_unheard = |node: &Node| node.heard_ms.is_some_and(|ago_ms| ago_ms >= report::SILENT_MS);
        let is_down = |node: &&Node| self.health.silent.contains_key(&node.number) || is_unheard(node);
        let down: Vec<&Node> = cluster.nodes.iter().filter(is_down).collect();
        let list = |nodes: &[&Node]| nodes.iter().map(|node| node_name(node)).collect::<Vec<_>>().join(" and ");
        if !cluster.agreed {
            let remedy = if down.is_empty() {
                "all nodes run, but have no leader. If this lasts, check that they reach each other over UDP".into()
            } else {
                format!("restart {}. If most nodes are permanently lost, see `ringhold cluster recover`", list(&down))
            };
            return Some(("Actors are unavailable: the cluster has no quorum".into(), remedy));
        }
        let owning: Vec<&Node> = down.iter().copied().filter(|node| node.shards > 0).collect();
        let away = unowned_shards(owners) + owning.iter().map(|node| u64::from(node.shards)).sum::<u64>();
        if away == 0 {
            return None;
        }
        let is_up = |replica: &NodeNumber| down.iter().all(|node| node.number != *replica);
        let cannot_fail_over = |node: &&Node| {
            let mut devices = cluster.devices.iter().filter(|device| device.node == node.number && device.shards > 0);
            devices.any(|device| !device.in_sync.iter().any(is_up))
        };
        let stranded: Vec<&Node> = owning.iter().copied().filter(cannot_fail_over).collect();
        let remedy = match (&stranded[..], &owning[..]) {
            ([first, ..], _) => format!(
                "restart {}: no other node has a complete replica. If the disk is permanently lost, \
                 `ringhold node remove {} --lose-shards` continues without its actors",
                list(&stranded),
                first.number
            ),
            ([], []) => "no device owns these shards: `ringhold cluster plan` shows why".into(),
            ([], _) => format!(
                "other nodes take over from {} automatically. If that does not happen, restart it or check the network",
                list(&owning)
            ),
        };
        let what =
            format!("The actors of {} of {} shards are unavailable", number(away), number(cluster.shards.into()));
        Some((what, remedy))
    }

    /// Lists the problems of `ringhold health cluster`, and the expiry of the console's own certificate.
    fn problems(&self, expires_s: Option<u64>) -> Value {
        let answered = self.health.answered.iter().map(|(node, health)| (*node, Ok(health.clone())));
        let silent = self.health.silent.iter().map(|(node, why)| (*node, Err(why.to_string())));
        let mut problems = health::problems(&self.cluster, Some(&self.balance), &answered.chain(silent).collect());
        let now_s = RealNetwork.wall_us() / 1_000_000;
        if let Some(expires_s) = expires_s.filter(|expires_s| *expires_s < now_s + EXPIRY_WARNING_S) {
            let expires = utc(expires_s * 1_000_000);
            let text = format!("the console's certificate expires at {expires} UTC: issue another");
            problems.push(Problem { is_error: false, text, node: None });
        }
        let describe = |Problem { is_error, text, node }| json!({"severity": if is_error { "error" } else { "warning" }, "text": sentence(&text), "node": node});
        problems.into_iter().map(describe).collect()
    }
}

fn unowned_shards(owners: &[Owned]) -> u64 {
    let unowned = owners.iter().filter(|owned| owned.device.is_none()).flat_map(|owned| &owned.shards);
    unowned.map(|range| u64::from(range.end - range.start)).sum()
}

/// Capitalizes a line, and ends it with a full stop.
pub fn sentence(text: &str) -> String {
    let mut text = text.trim().to_owned();
    // A serial number must stay as it is.
    if text.split(' ').next().is_some_and(|word| !word.contains(|c: char| c.is_ascii_digit())) {
        text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    }
    if text.ends_with(['.', ':']) { text } else { text + "." }
}

fn quantile_us<'a>(counts: impl IntoIterator<Item = &'a Vec<u64>>, share: f64) -> Option<f64> {
    report::quantile(counts, share).map(|ns| ns as f64 / 1_000.0)
}

fn move_json(each: &Move) -> Value {
    json!({"from": each.from, "to": each.to, "shards": ranges_json(&each.shards)})
}
