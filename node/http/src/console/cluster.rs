//! `/console/cluster`: the nodes, their devices, the owners of the shards, and current problems.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringhold_client::client::admin::nodes::{Answers, Nodes};
use ringhold_client::client::admin::report::{self, NodeLatencies};
use ringhold_client::client::admin::{Balance, ClusterStatus, Device, Health, Move, Node, NodeNumber, Owned, Status};
use ringhold_client::client::dynamic::ranges_json;
use ringhold_client::client::text::{counted, explain};
use ringhold_client::client::{Code, Error};
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::time::utc;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::admin::LEASE;
use ringhold_wire::wire::compat::Severity;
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
    let (cluster, owners, balance, health, statuses, latencies) = tokio::join!(
        status(nodes),
        owners(nodes),
        nodes.any(|admin| async move { admin.balance().await }),
        nodes.each(|admin| async move { admin.health().await }),
        nodes.each(|admin| async move { admin.node_status().await }),
        nodes.each(|admin| async move { admin.latencies().await }),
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
    let grant = principal(nodes)?.grant;
    let owners =
        earlier.owners.iter().map(|owned| json!({"device": owned.device, "shards": ranges_json(&owned.shards)}));
    Ok(json!({
        "name": cluster.name,
        "leader": cluster.leader,
        "agreed": cluster.agreed,
        "why_not": cluster.why_not,
        "lease": report::setting(cluster, LEASE),
        // A cluster without tenants takes every client for one of the default tenant.
        "you": {"role": grant.role, "tenant": if limited.is_some() { grant.tenant.as_str() } else { DEFAULT_TENANT }},
        "limited": limited,
        "problems": sample.problems(&earlier.owners, nodes.options().identity.expires_s()),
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

    /// Lists silent nodes, other errors and warnings. Most come from the same checks as `ringhold health`.
    fn problems(&self, owners: &[Owned], expires_s: Option<u64>) -> Value {
        let (mut errors, mut warnings) = (report::verdict(&self.cluster, None).reasons, Vec::new());
        let mut silent = Vec::new();
        for node in &self.cluster.nodes {
            let named = format!("node {} ({})", node.number, node.name);
            if self.health.silent.contains_key(&node.number) {
                silent.push(format!(
                    "{named} does not answer at {}. Restart it, or remove it with `ringhold node remove {}` if it is \
                     permanently lost",
                    node.address, node.number
                ));
            }
            for reason in self.health.answered.get(&node.number).iter().flat_map(|health| &health.ready.reasons) {
                match Severity::decode(reason) {
                    (Severity::Error, text) => errors.push(format!("{named}: {text}")),
                    (Severity::Degraded | Severity::Warning, text) => warnings.push(format!("{named}: {text}")),
                }
            }
        }
        let unowned = owners.iter().filter(|owned| owned.device.is_none()).flat_map(|owned| &owned.shards);
        if let shards @ 1.. = unowned.map(|range| u64::from(range.end - range.start)).sum() {
            errors.push(format!("no device owns {}: `ringhold cluster plan` shows why", counted(shards, "shard")));
        }
        let now_s = RealNetwork.wall_us() / 1_000_000;
        if let Some(expires_s) = expires_s.filter(|expires_s| *expires_s < now_s + EXPIRY_WARNING_S) {
            warnings.push(format!(
                "the certificate of `ringhold http` expires at {} UTC: `ringhold cluster certificate` renews it",
                utc(expires_s * 1_000_000)
            ));
        }
        let errors = silent.iter().chain(&errors).map(|text| ("error", text));
        let all = errors.chain(warnings.iter().map(|text| ("warning", text)));
        all.map(|(severity, text)| json!({"severity": severity, "text": sentence(text)})).collect()
    }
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
