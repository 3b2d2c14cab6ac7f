//! `/console/history`, `/console/slow` and `/console/traces`: the nodes' recent metrics, slow asks and traces.

use std::sync::Arc;

use ringhold_client::client::admin::nodes::Nodes;
use ringhold_wire::wire::recent::{Actor, Found, Point, Query, STEP, SlowAsk, Span, Trace};
use serde_json::{Value, json};

use super::keys::{Keys, Reported};
use super::{Answer, actors};
use crate::error::Error;

pub async fn answer(nodes: &Arc<Nodes>, query: Query) -> Answer {
    let (recent, types) = tokio::try_join!(
        nodes.any(move |admin| async move { admin.recent(query).await }),
        actors::types_of_any(nodes),
    )?;
    let actors = match &recent.found {
        Found::History(_) => Vec::new(),
        Found::SlowAsks(hours) => hours.iter().flat_map(|hour| &hour.asks).map(|ask| reported(&ask.actor)).collect(),
        Found::Traces(traces) => traces.iter().map(|trace| reported(&trace.actor)).collect(),
        Found::Trace(spans) => spans.iter().map(|span| reported(&span.actor)).collect(),
    };
    let keys = Keys::look_up(nodes, &types, actors).await;
    let mut value = match &recent.found {
        Found::History(points) => {
            json!({"step_s": STEP.as_secs(), "points": points.iter().map(point).collect::<Value>()})
        }
        Found::SlowAsks(hours) => {
            let asks = |asks: &[SlowAsk]| asks.iter().map(|ask| slow_ask(ask, &keys)).collect::<Value>();
            json!({"hours": hours.iter().map(|hour| json!({"at_us": hour.at_us, "asks": asks(&hour.asks)})).collect::<Value>()})
        }
        Found::Traces(traces) => json!({"traces": traces.iter().map(|one| trace(one, &keys)).collect::<Value>()}),
        Found::Trace(spans) => json!({"spans": spans.iter().map(|one| span(one, &keys)).collect::<Value>()}),
    };
    value["silent"] = recent.silent.iter().map(|silent| json!({"node": silent.node, "why": silent.why})).collect();
    Ok(value)
}

pub fn trace_id(text: &str) -> Result<u128, Error> {
    let is_id = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = u128::from_str_radix(text, 16).ok().filter(|_| is_id);
    id.ok_or_else(|| Error::invalid(format!("`{text}` is not a trace id, which has 32 hexadecimal digits")))
}

fn point(point: &Point) -> Value {
    let per_second = |count: u64| count as f64 / STEP.as_secs_f64();
    let quantile_us = |share| point.quantile(share).map(|time| micros(time.as_nanos() as u64));
    json!({
        "at_us": point.at_us,
        "messages_per_s": per_second(point.handled),
        "asks_per_s": per_second(point.asks),
        "p50_us": quantile_us(0.5),
        "p99_us": quantile_us(0.99),
        "dead_letters": point.dead_letters,
    })
}

fn micros(ns: u64) -> f64 {
    (ns / 1_000) as f64 + (ns % 1_000) as f64 / 1_000.0
}

fn reported(actor: &Actor) -> Reported {
    (actor.type_id, actor.key.into(), Some(actor.tenant.clone()))
}

/// Adds the fields that name an actor.
fn of_actor(actor: &Actor, keys: &Keys, mut value: Value) -> Value {
    value["tenant"] = actor.tenant.as_str().into();
    keys.describe(&reported(actor), value)
}

fn slow_ask(ask: &SlowAsk, keys: &Keys) -> Value {
    let value = json!({
        "at_us": ask.at_us,
        "took_us": ask.took_us,
        "node": ask.node,
        "device": ask.device,
        "client": ask.client,
        "failed": ask.failed,
        "parts": ask.parts.iter().map(|(part, us)| json!({"kind": part, "what": part.what(), "us": us})).collect::<Value>(),
        "meanwhile": ask.meanwhile,
        "trace": ask.trace.map(|id| format!("{id:032x}")),
    });
    of_actor(&ask.actor, keys, value)
}

fn trace(Trace { id, at_us, took_us, actor, spans, failed }: &Trace, keys: &Keys) -> Value {
    let value =
        json!({"id": format!("{id:032x}"), "at_us": at_us, "took_us": took_us, "spans": spans, "failed": failed});
    of_actor(actor, keys, value)
}

fn span(span: &Span, keys: &Keys) -> Value {
    let (device, worker) = span.ran_on.clone().unzip();
    let value = json!({
        "id": format!("{:016x}", span.id),
        "parent": span.parent.map(|id| format!("{id:016x}")),
        "kind": span.kind,
        "node": span.node,
        "device": device,
        "worker": worker,
        "at_us": micros(span.at_ns),
        "took_us": micros(span.took_ns),
        "held_us": micros(span.held_ns),
        "failed": span.failed,
    });
    of_actor(&span.actor, keys, value)
}
