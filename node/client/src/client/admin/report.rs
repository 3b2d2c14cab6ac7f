//! Conclusions from a cluster's status that both the command line and the console show.

use std::collections::BTreeMap;

use ringhold_actor::histogram::Counts;
use ringhold_actor::tenant::TENANTS_MAX;
use ringhold_wire::wire::admin::{Node, NodeShare, Status};

use super::{Latencies, NodeNumber};
use crate::client::text::{counted, number, span};

/// A node counts as silent if the leader has not heard from it for this long.
pub const SILENT_MS: u64 = 2_000;

/// The latency histograms of each node.
pub type NodeLatencies = BTreeMap<NodeNumber, Latencies>;

/// Returns whether the leader has not heard from a node lately.
pub fn is_silent(node: &Node) -> bool {
    node.heard_ms.is_none_or(|ago| ago >= SILENT_MS)
}

/// Returns the value of a setting, or `None` if the node's release lacks it.
pub fn setting<'a>(status: &'a Status, name: &str) -> Option<&'a str> {
    status.settings.iter().find(|setting| setting.name == name).map(|setting| setting.value.as_str())
}

/// Names a node in a sentence.
pub fn node_name(node: &Node) -> String {
    format!("node {} ({})", node.number, node.name)
}

/// Describes whether a node is up, and whether it is draining.
pub fn node_state(node: &Node) -> String {
    let heard = match node.heard_ms {
        Some(ago) if ago < SILENT_MS => "up".to_string(),
        Some(ago) => format!("silent for {}", span(ago)),
        // The node was down when the leader was elected, or has shut down cleanly.
        None => "not heard from".into(),
    };
    if node.draining { format!("{heard}, draining") } else { heard }
}

/// Counts the shards of silent nodes: they have no in-sync replica, or they would have failed over.
pub fn unreachable_shards(status: &Status) -> u32 {
    // A leader has never heard from nodes that were already silent when it was elected.
    let knows = status.nodes.iter().any(|node| node.heard_ms.is_some());
    let silent = status.nodes.iter().filter(|node| node.heard_ms.map_or(knows, |ago| ago >= SILENT_MS));
    silent.map(|node| node.shards).sum()
}

/// Describes a node that has more shards than its share.
pub fn over_share(status: &Status, NodeShare { node, shards, share, .. }: &NodeShare) -> String {
    let name = status.nodes.iter().find(|other| other.number == *node).map_or("?", |node| node.name.as_str());
    format!(
        "node {node} ({name}) has {} shards, and its share is {}",
        number((*shards).into()),
        number((*share).into())
    )
}

/// Describes the replicas that these settings would delete, if any.
pub fn deleted_replicas(status: &Status, set: &[(&str, &str)]) -> Option<String> {
    let wanted = set.iter().rfind(|(name, _)| *name == "replication_factor")?.1.parse::<usize>().ok()?;
    let now: usize = setting(status, "replication_factor")?.parse().ok()?;
    // A device's temporary extra replicas are deleted anyway.
    let fewer = status.devices.iter().filter(|device| wanted < now && device.replicas.len() >= wanted).count();
    let left = match wanted {
        1 => "no other node keeps one, so losing a node loses its actors' state",
        _ => "each keeps one on another node",
    };
    let devices = counted(fewer as u64, "device");
    (fewer > 0).then(|| format!("copies of the checkpoints of {devices} would be deleted within a minute: {left}"))
}

/// Describes the effect of adding a tenant.
pub fn effect_of_adding(name: &str) -> String {
    format!(
        "the cluster has no tenant `{name}`. Once it is added, its clients get separate actors and cannot reach any others"
    )
}

/// Describes the effect of removing a tenant.
pub fn effect_of_removing(name: &str) -> String {
    format!(
        "once tenant `{name}` is removed, its certificates and tokens are refused for good, and its dead letters are dropped. It still counts towards the {} \
         tenants that a cluster can have",
        TENANTS_MAX - 1
    )
}

/// Returns the growth of the histograms between two samples.
pub fn since(now: &NodeLatencies, before: &NodeLatencies) -> NodeLatencies {
    let counts = |now: &[u64], before: Option<&[u64]>| {
        let before = before.unwrap_or_default();
        let difference = |(at, now): (usize, &u64)| now.checked_sub(before.get(at).copied().unwrap_or(0));
        // A restart resets the counts.
        now.iter().enumerate().map(difference).collect::<Option<Vec<u64>>>().unwrap_or_else(|| now.to_vec())
    };
    let one = |(node, now): (&NodeNumber, &Latencies)| {
        let before = before.get(node);
        let waits = now.waits.iter().map(|(device, waits)| {
            let before = before.and_then(|before| before.waits.iter().find(|(name, _)| name == device));
            (device.clone(), counts(waits, before.map(|(_, waits)| waits.as_slice())))
        });
        let asks = counts(&now.asks, before.map(|before| before.asks.as_slice()));
        (*node, Latencies { asks, waits: waits.collect(), windows: now.windows.clone() })
    };
    now.iter().map(one).collect()
}

/// Returns a quantile over several histograms, in nanoseconds.
pub fn quantile<'a>(counted: impl IntoIterator<Item = &'a Vec<u64>>, share: f64) -> Option<u64> {
    let mut all = Counts::default();
    for counted in counted {
        all.buckets.iter_mut().zip(counted).for_each(|(sum, count)| *sum += count);
    }
    all.quantile(share).map(|time| time.as_nanos() as u64)
}

/// Returns the histogram of a device's queueing times.
pub fn waits<'a>(latencies: &'a NodeLatencies, node: NodeNumber, device: &str) -> Option<&'a Vec<u64>> {
    latencies.get(&node)?.waits.iter().find(|(name, _)| name == device).map(|(_, waits)| waits)
}
