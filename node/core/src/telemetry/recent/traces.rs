//! Lists the traces for which a node still has spans.

use std::cmp::Reverse;
use std::collections::HashMap;

use ringhold_actor::tenant::Tenant;
use ringhold_wire::wire::recent::{Span, SpanKind, Trace};

use super::{named, sees};
use crate::messaging::Router;
use crate::runtime::tracer;

/// How many traces are listed.
const LISTED_MAX: usize = 100;

/// Returns a function that converts span times to wall-clock times.
fn to_wall_clock(router: &Router) -> impl Fn(u64) -> u64 {
    // Take the median, because the thread may be preempted between reading the two clocks.
    let mut offsets_us = [(); 3].map(|()| router.network.wall_us() as i64 - router.network.steady_us() as i64);
    offsets_us.sort_unstable();
    move |steady_ns| steady_ns.saturating_add_signed(offsets_us[1].saturating_mul(1_000))
}

/// Returns this node's part of the newest traces, limited to the spans that the tenant may see.
pub(super) fn newest(router: &Router, tenant: Tenant) -> Vec<Trace> {
    let wall_ns = to_wall_clock(router);
    let (mut traces, mut places) = (Vec::<Trace>::new(), HashMap::new());
    for span in router.tracer().recent().iter().rev().filter(|span| sees(router, tenant, span.to)) {
        let id = span.context.trace;
        if traces.len() == LISTED_MAX && !places.contains_key(&id) {
            continue;
        }
        let (at_us, took_us) = (wall_ns(span.start_ns) / 1_000, span.end_ns.saturating_sub(span.start_ns) / 1_000);
        let part = Trace { id, at_us, took_us, actor: named(router, span.to), spans: 1, failed: span.failed };
        add(&mut traces, &mut places, part);
    }
    traces
}

/// Adds a part of a trace to a list. `places` maps each trace id to its index in the list.
fn add(traces: &mut Vec<Trace>, places: &mut HashMap<u128, usize>, part: Trace) {
    let place = *places.entry(part.id).or_insert(traces.len());
    let Some(trace) = traces.get_mut(place) else { return traces.push(part) };
    let end_us = (trace.at_us + trace.took_us).max(part.at_us + part.took_us);
    if part.at_us < trace.at_us {
        (trace.at_us, trace.actor) = (part.at_us, part.actor);
    }
    trace.took_us = end_us - trace.at_us;
    trace.spans += part.spans;
    trace.failed |= part.failed;
}

/// Merges the partial traces from several nodes, and returns the newest.
pub(super) fn merge(parts: Vec<Trace>) -> Vec<Trace> {
    let (mut traces, mut places) = (Vec::new(), HashMap::new());
    parts.into_iter().for_each(|part| add(&mut traces, &mut places, part));
    traces.sort_by_key(|trace| Reverse((trace.at_us, trace.id)));
    traces.truncate(LISTED_MAX);
    traces
}

/// Returns this node's spans of a trace that the tenant may see.
pub(super) fn spans(router: &Router, tenant: Tenant, trace: u128) -> Vec<Span> {
    let wall_ns = to_wall_clock(router);
    let to_wire = |span: &tracer::Span| Span {
        id: span.context.span,
        parent: span.parent.or(span.link.filter(|link| link.trace == trace).map(|link| link.span)),
        kind: match span.kind {
            tracer::SpanKind::Ask => SpanKind::Ask,
            tracer::SpanKind::Message => SpanKind::Message,
            tracer::SpanKind::Handler => SpanKind::Handler,
        },
        actor: named(router, span.to),
        node: router.name.name.clone(),
        ran_on: span.device.as_ref().map(|device| (device.name.clone(), device.worker)),
        at_ns: wall_ns(span.start_ns),
        took_ns: span.end_ns.saturating_sub(span.start_ns),
        held_ns: span.held_ns,
        failed: span.failed,
    };
    let recent = router.tracer().recent();
    recent.iter().filter(|span| span.context.trace == trace && sees(router, tenant, span.to)).map(to_wire).collect()
}
