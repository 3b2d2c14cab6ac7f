//! `/console/types` and `/console/busy`: the actors of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringhold_client::client;
use ringhold_client::client::admin::nodes::Nodes;
use ringhold_client::client::admin::{ActorType, Busy, NodeNumber};
use ringhold_wire::wire::BusyActor;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::keys::{Keys, Reported};
use super::{Answer, RECENT};

const BUSY_SHOWN: u32 = 20;
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);

/// The last counts of the nodes, and when they came.
pub type Earlier = Option<(Instant, BTreeMap<NodeNumber, Vec<ActorType>>)>;

pub async fn types_of_any(nodes: &Arc<Nodes>) -> Result<Vec<ActorType>, client::Error> {
    nodes.any(|admin| async move { admin.actor_types().await }).await
}

/// Sums the counters of each type over the nodes that answer.
pub async fn types(nodes: &Arc<Nodes>, earlier: &Mutex<Earlier>) -> Answer {
    let asked = Instant::now();
    let now = nodes.each(|admin| async move { admin.actor_types().await }).await;
    let now = now.at_least_one()?.answered;
    let before = earlier.lock().await.replace((asked, now.clone())).filter(|(at, _)| at.elapsed() < RECENT);
    let mut by_name: BTreeMap<&str, Vec<(NodeNumber, &ActorType)>> = BTreeMap::new();
    for (node, types) in &now {
        types.iter().for_each(|of| by_name.entry(&of.schema.name).or_default().push((*node, of)));
    }
    let describe = |(name, each): (&&str, &Vec<(NodeNumber, &ActorType)>)| {
        let sum = |figure: fn(&ActorType) -> u64| each.iter().map(|(_, of)| figure(of)).sum::<u64>();
        let per_second = before.as_ref().map(|(at, before)| {
            // The counts of a node that was restarted are new.
            let grown = each.iter().filter_map(|(node, of)| {
                of.handled.checked_sub(before.get(node)?.iter().find(|then| then.type_id == of.type_id)?.handled)
            });
            (grown.sum::<u64>() as f64 / (asked - *at).as_secs_f64()).round()
        });
        json!({
            "name": name,
            "about": each[0].1.schema.about,
            "actors": sum(|of| of.actors),
            "memory_bytes": sum(|of| of.memory_bytes),
            "handled": sum(|of| of.handled),
            "handled_per_s": per_second,
            "faults": sum(|of| of.faults),
        })
    };
    Ok(by_name.iter().map(describe).collect())
}

pub async fn busy(nodes: &Arc<Nodes>) -> Answer {
    const WHICH: Busy = Busy { type_id: None, limit: BUSY_SHOWN, all_nodes: true, tenant: None };
    // One node asks the others: one with slow handlers takes seconds longer, and would count as silent here.
    let (node, types) =
        nodes.any(|admin| async move { Ok((admin.client().welcome().number, admin.actor_types().await?)) }).await?;
    let busy = nodes.one(node, |admin| async move { admin.within(BUSY_TIMEOUT).busy_actors(WHICH).await }).await?;
    let reported: Vec<Reported> =
        busy.actors.iter().map(|(actor, tenant)| (actor.type_id, actor.key.into(), tenant.clone())).collect();
    let keys = Keys::look_up(nodes, &types, reported.clone()).await;
    let actors = busy.actors.iter().zip(&reported).map(|((actor, tenant), reported)| {
        let BusyActor { node, device, per_second, .. } = actor;
        keys.describe(reported, json!({"tenant": tenant, "node": node, "device": device, "per_second": per_second}))
    });
    Ok(json!({"actors": actors.collect::<Value>(), "silent": busy.silent}))
}
