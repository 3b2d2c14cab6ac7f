//! `/metrics` and `/ready`: the gateway's state, for monitoring. Both need no token, so they name no tenant, type or node.

use std::time::Duration;

use hyper::StatusCode;
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use serde_json::json;

use super::body::{self, Response};
use super::error::{Error, Kind};
use super::server::Server;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Route = [(&'static str, &'static str); 1];
type Status = [(&'static str, u16); 1];

pub struct Metrics {
    requests: Family<(Route, Status), Counter>,
    durations: Family<Route, Histogram>,
}

impl Metrics {
    pub fn new() -> Metrics {
        // From 0.1 ms to 26 s.
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.000_1, 4.0, 10));
        Metrics { requests: Family::default(), durations: Family::new_with_constructor(histogram) }
    }

    /// Counts a request. `took` is the time until the headers of its response.
    pub fn record(&self, route: &'static str, status: StatusCode, took: Duration) {
        let route = [("route", route)];
        self.requests.get_or_create(&(route, [("status", status.as_u16())])).inc();
        self.durations.get_or_create(&route).observe(took.as_secs_f64());
    }
}

pub fn ready(server: &Server) -> Result<Response, Error> {
    if !is_ready(server) {
        return Err(Error::new(Kind::Unreachable, "the gateway cannot use the cluster: its log has the cause"));
    }
    Ok(body::json(&json!({"ready": true})))
}

fn is_ready(server: &Server) -> bool {
    server.callers.own.cluster.session().is_ok()
}

pub fn scrape(server: &Server) -> Response {
    let mut registry = Registry::with_prefix("ringhold_http");
    registry.register("requests", "Requests that were answered", server.metrics.requests.clone());
    registry.register("request_seconds", "The time until a response began", server.metrics.durations.clone());
    let abandoned = server.callers.abandoned_tells();
    registry.register("abandoned_tells", "Tells that were dropped before they were known to be durable", abandoned);
    for (name, help, value) in [
        ("ready", "Whether the gateway reaches the cluster", usize::from(is_ready(server))),
        ("nodes", "Nodes whose addresses the gateway has learned", server.callers.own.cluster.members().len()),
        ("connections", "Open connections, including streams", server.open_connections()),
        ("connections_max", "The limit of --max-connections", usize::from(server.connections_max)),
        ("tokens", "Tokens that have connections to the cluster", server.callers.tokens_in_use()),
    ] {
        registry.register(name, help, ConstGauge::new(value as i64));
    }
    let mut encoded = String::new();
    text::encode(&mut encoded, &registry).expect("a string takes any text");
    body::whole(OPEN_METRICS, encoded)
}
