//! A node's recent history, kept in a fixed amount of memory and without a collector: see `docs/traces.md`.
//!
//! | topic | file |
//! |---|---|
//! | the last hour of metrics | `history.rs` |
//! | the slowest asks of each hour | `slow.rs`, fed by `messaging/session/open_asks.rs` and `messaging/slowest.rs` |
//! | the incidents that delayed those asks | `incidents.rs` |
//! | traces | `traces.rs`; `runtime/tracer.rs` has their spans |

mod history;
mod incidents;
mod slow;
mod traces;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use ringhold_actor::id::ActorId;
use ringhold_actor::tenant::Tenant;
use ringhold_wire::wire::recent::{Actor, Found, Query};
use tokio::time::Instant;

use crate::messaging::Router;
use history::{History, Totals};
use incidents::Incidents;
use slow::{Kept, SlowAsks};

/// The node's recent metrics, slow asks, incidents and traces.
pub(crate) struct Recent {
    router: Arc<Router>,
    history: Mutex<History>,
    incidents: Mutex<Incidents>,
    slow: Mutex<SlowAsks>,
}

impl Recent {
    pub fn new(router: Arc<Router>) -> Recent {
        Recent {
            history: Mutex::new(History::new(router.network.wall_us(), totals(&router))),
            incidents: Mutex::new(Incidents::new(Instant::now())),
            slow: Mutex::default(),
            router,
        }
    }

    /// Records the events since the last call. Called ten times a second, and never waits.
    pub fn sample(&self) {
        let router = &*self.router;
        let now_us = router.network.wall_us();
        self.history.lock().advance(now_us, || totals(router));
        self.keep_slow_asks(now_us);
        router.tracer().tick(now_us);
        if router.tracer().is_watched() {
            router.read_traces();
        }
    }

    fn keep_slow_asks(&self, now_us: u64) {
        let router = &*self.router;
        let slowest = &router.sessions.observed().slowest;
        // Take the asks before sampling the incidents, so that the sample covers the asks' whole duration.
        let asks = slowest.take();
        let (now, steady_us) = (Instant::now(), router.network.steady_us());
        let (mut incidents, mut slow) = (self.incidents.lock(), self.slow.lock());
        incidents.sample(router, now);
        for ask in asks.into_iter().filter(|ask| router.registry.get(ask.actor.type_id).is_some()) {
            let (ago_us, device) = ((now - ask.came).as_micros() as u64, router.routes.device_of(ask.actor));
            let kept = Kept {
                at_us: now_us.saturating_sub(ago_us),
                steady_us: steady_us.saturating_sub(ago_us),
                device,
                is_committed: device.is_some_and(|index| router.devices()[index].commits(ask.answered_by)),
                meanwhile: incidents.during(ask.came, ask.came + ask.took),
                ask,
            };
            slow.keep(now_us, kept);
        }
        slowest.set_floor(slow.floor(now_us));
    }

    /// Returns this node's part of the answer to a tenant's query. The result is sorted only after a [`merge`].
    pub fn find(&self, query: Query, tenant: Tenant) -> Found {
        let router = &*self.router;
        let now_us = router.network.wall_us();
        if matches!(query, Query::Traces | Query::Trace(_)) {
            if !router.tracer().is_on() {
                // Discard the events that the devices reported while tracing was off.
                router.read_traces();
            }
            router.tracer().watch(now_us);
        }
        match query {
            Query::History => Found::History(self.history.lock().points(now_us)),
            Query::SlowAsks => Found::SlowAsks(self.slow.lock().hours(router, tenant, now_us)),
            Query::Traces => Found::Traces(traces::newest(router, tenant)),
            Query::Trace(id) => Found::Trace(traces::spans(router, tenant, id)),
        }
    }
}

/// Merges this node's result with other nodes' results for the same query.
pub(crate) fn merge(mut found: Found, others: Vec<Found>) -> Found {
    for other in others {
        match (&mut found, other) {
            (Found::History(all), Found::History(more)) => all.extend(more),
            (Found::SlowAsks(all), Found::SlowAsks(more)) => all.extend(more),
            (Found::Traces(all), Found::Traces(more)) => all.extend(more),
            (Found::Trace(all), Found::Trace(more)) => all.extend(more),
            _ => {}
        }
    }
    match found {
        Found::History(points) => Found::History(history::merge(points)),
        Found::SlowAsks(hours) => Found::SlowAsks(slow::merge(hours)),
        Found::Traces(parts) => Found::Traces(traces::merge(parts)),
        Found::Trace(mut spans) => {
            spans.sort_by_key(|span| (span.at_ns, std::cmp::Reverse(span.took_ns)));
            Found::Trace(spans)
        }
    }
}

fn totals(router: &Router) -> Totals {
    Totals {
        handled: router.devices().iter().map(|device| device.dispatcher.lock().totals().finished).sum(),
        asks: router.sessions.counters().answers_out.load(Relaxed),
        dead_letters: router.letters.store().totals().appended() + router.letters.lost(),
        latencies: router.sessions.observed().asks.read(),
    }
}

/// Returns whether a tenant's clients may learn of an actor.
fn sees(router: &Router, tenant: Tenant, actor: ActorId) -> bool {
    tenant == Tenant::DEFAULT || router.registry.tenant_of(actor.type_id) == Some(tenant)
}

fn named(router: &Router, actor: ActorId) -> Actor {
    Actor {
        type_id: router.registry.plain(actor.type_id),
        key: actor.key.into(),
        tenant: router.catalog.tenant_of(actor.type_id).unwrap_or_default(),
    }
}
