//! `/console/cluster`: the nodes, their devices, the owners of the shards, and what is wrong.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use ringhold_cluster::state::NodeNumber;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::admin::{self, Balance, Device, LEASE, Node, Owned};
use ringhold_wire::wire::plan::Move;
use ringhold_wire::wire::{Health, Request, Response, Status};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::nodes::{Answers, Nodes, pick};
use super::{Answer, RECENT};
use crate::cli::cluster::{self, balance};
use crate::cli::http::error::{Error, Kind};
use crate::cli::output::counted;
use crate::cli::top;
use crate::runtime::time::utc;

/// How long a majority has to confirm the cluster's status.
const AGREED_WITHIN_MS: u64 = 1_000;
/// A certificate that expires within this time is a problem.
const EXPIRY_WARNING_S: u64 = 30 * 86_400;

/// What is kept from one look to the next.
#[derive(Default)]
pub struct Earlier {
    /// The oldest first.
    latencies: VecDeque<(Instant, top::All)>,
    owners: Vec<Owned>,
}

/// What the nodes have said at one look.
struct Look {
    cluster: admin::Status,
    balance: Balance,
    health: Answers<Health>,
    statuses: BTreeMap<NodeNumber, Box<Status>>,
    /// Of the last seconds.
    latencies: top::All,
}

pub async fn status(nodes: &Arc<Nodes>) -> Result<admin::Status, Error> {
    let request = Request::Cluster(admin::Request::Status { within_ms: AGREED_WITHIN_MS });
    let status = nodes.any(request, pick!(Response::Cluster(admin::Response::Status(status)) => *status)).await?;
    nodes.set_leader(status.leader);
    Ok(status)
}

pub async fn owners(nodes: &Arc<Nodes>) -> Result<Vec<Owned>, Error> {
    let request = Request::Cluster(admin::Request::Shards);
    nodes.any(request, pick!(Response::Cluster(admin::Response::Shards(owned)) => owned)).await
}

pub async fn look(nodes: &Arc<Nodes>, earlier: &Mutex<Earlier>) -> Answer {
    let balancing = Request::Cluster(admin::Request::Balancing);
    let (cluster, owners, balance, health, statuses, latencies) = tokio::join!(
        status(nodes),
        owners(nodes),
        nodes.any(balancing, pick!(Response::Cluster(admin::Response::Balancing(balance)) => *balance)),
        nodes.each(Request::Health, pick!(Response::Health(health) => health)),
        nodes.each(Request::Status, pick!(Response::Status(status) => status)),
        nodes.each(Request::Latencies, pick!(Response::Latencies(latencies) => latencies)),
    );
    let health = health.at_least_one()?;
    let (cluster, limited) = match cluster {
        Ok(cluster) => (cluster, None),
        Err(why) if why.kind == Kind::Denied => (outline(nodes), Some(why.message)),
        Err(why) => return Err(why),
    };
    let mut earlier = earlier.lock().await;
    if let Ok(owners) = owners {
        earlier.owners = owners;
    }
    let latencies = earlier.lately(latencies.answered);
    let look = Look { cluster, balance: balance.unwrap_or_default(), health, statuses: statuses.answered, latencies };
    let (cluster, balancing) = (&look.cluster, look.balance.balancing.clone().unwrap_or_default());
    let grant = nodes.principal()?.grant;
    let owners = earlier.owners.iter().map(|owned| json!({"device": owned.device, "shards": ranges(&owned.shards)}));
    Ok(json!({
        "name": cluster.name,
        "leader": cluster.leader,
        "agreed": cluster.agreed,
        "why_not": cluster.why_not,
        "lease": cluster.settings.iter().find(|setting| setting.name == LEASE).map(|setting| &setting.value),
        // A cluster without tenants takes every client for one of the default tenant.
        "you": {"role": grant.role, "tenant": if limited.is_some() { grant.tenant.as_str() } else { DEFAULT_TENANT }},
        "limited": limited,
        "problems": look.problems(&earlier.owners, nodes.identity().expires_s()),
        "nodes": cluster.nodes.iter().map(|node| look.node(node)).collect::<Value>(),
        "devices": cluster.devices.iter().map(|device| look.device(device)).collect::<Value>(),
        "owners": owners.collect::<Value>(),
        "moving": balancing.moving.as_ref().map(move_json),
        "planned": balancing.planned.iter().map(move_json).collect::<Value>(),
        "balancer_waits": balancing.waits,
    }))
}

/// Returns what a client of another tenant knows of the cluster: which nodes it has.
fn outline(nodes: &Nodes) -> admin::Status {
    let nodes =
        nodes.list().into_iter().map(|(number, (name, address))| Node { number, name, address, ..Node::default() });
    admin::Status { agreed: true, nodes: nodes.collect(), ..admin::Status::default() }
}

impl Earlier {
    /// Records the nodes' counts, and returns how they have grown lately. Nodes that are new to this have no figures yet.
    fn lately(&mut self, now: top::All) -> top::All {
        self.latencies.retain(|(at, _)| at.elapsed() < RECENT);
        let lately = self.latencies.front().map(|(_, before)| {
            top::since(&now, before).into_iter().filter(|(node, _)| before.contains_key(node)).collect()
        });
        self.latencies.push_back((Instant::now(), now));
        lately.unwrap_or_default()
    }
}

impl Look {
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
            "why": self.health.silent.get(&node.number).map(|why| &why.message),
            "state": if is_outline && answers { "up".into() } else { cluster::state(node) },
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
            "wait_p99_us": quantile_us(top::waits(&self.latencies, device.node, &device.name), 0.99),
            "checkpoint_age_ms": own.and_then(|own| own.checkpoints.as_ref()?.age_ms),
            "replicas": device.replicas,
            "in_sync": device.in_sync,
        })
    }

    /// Returns what is wrong: silent nodes, other errors, warnings. Most of it is what `ringhold health` says.
    fn problems(&self, owners: &[Owned], expires_s: Option<u64>) -> Value {
        let (mut errors, mut warnings) = (balance::judge(&self.cluster, None).reasons, Vec::new());
        let mut silent = Vec::new();
        for node in &self.cluster.nodes {
            let named = format!("node {} ({})", node.number, node.name);
            if self.health.silent.contains_key(&node.number) {
                silent.push(format!(
                    "{named} does not answer at {}. Start it again, or remove it with `ringhold node remove {}` if it is gone for good",
                    node.address, node.number
                ));
            }
            for reason in self.health.answered.get(&node.number).iter().flat_map(|health| &health.ready.reasons) {
                match reason.strip_prefix("degraded: ") {
                    Some(reason) => warnings.push(format!("{named}: {reason}")),
                    None => errors.push(format!("{named}: {reason}")),
                }
            }
        }
        let unowned = owners.iter().filter(|owned| owned.device.is_none()).flat_map(|owned| &owned.shards);
        if let shards @ 1.. = unowned.map(|range| u64::from(range.end - range.start)).sum() {
            errors.push(format!("no device owns {}: `ringhold cluster plan` says why", counted(shards, "shard")));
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

/// Makes a sentence of a line of a command's output.
pub fn sentence(text: &str) -> String {
    let mut text = text.trim().to_owned();
    // A line may begin with a serial number.
    if text.split(' ').next().is_some_and(|word| !word.contains(|c: char| c.is_ascii_digit())) {
        text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    }
    if text.ends_with(['.', ':']) { text } else { text + "." }
}

fn quantile_us<'a>(counts: impl IntoIterator<Item = &'a Vec<u64>>, share: f64) -> Option<f64> {
    top::quantile(counts, share).map(|ns| ns as f64 / 1_000.0)
}

fn ranges(shards: &[Range<u32>]) -> Value {
    shards.iter().map(|range| json!([range.start, range.end])).collect()
}

fn move_json(each: &Move) -> Value {
    json!({"from": each.from, "to": each.to, "shards": ranges(&each.shards)})
}
