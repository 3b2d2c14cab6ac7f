//! Sends metrics and traces to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! The export runs on a dedicated thread, so a slow or unavailable collector does not affect the node. Spans that do
//! not fit in the queue are dropped and counted, and the next export of metrics makes up for a failed one.

mod collector;
mod metrics;
pub mod settings;
mod spans;
#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use parking_lot::Mutex;
use ringhold_actor::clock::{MonotonicClock, SteadyClock};
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{RealNetwork, chance};
use ringhold_wire::wire::NodeName;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::metrics::{Read, Snapshot};
use crate::messaging::observed::Observed;
use collector::{Collector, Outcome};
use metrics::Exports;
use settings::Settings;
use spans::Spans;

/// The interval between span exports, and the maximum number of spans in one request.
const SPANS_INTERVAL: Duration = Duration::from_secs(1);
const SPANS_MAX: usize = 512;
/// The backoff for resending metrics, unless the collector asks for a different delay.
const RETRY: Backoff = Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(30) };
/// How long a stopping node waits for the last export.
const END_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum interval between warnings that a collector accepts only part of the data.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Exports telemetry until it is dropped.
pub struct Otlp {
    stop: watch::Sender<bool>,
    ended: Mutex<Receiver<()>>,
    /// The thread holds only a weak reference to the node, because a hung collector may block the thread beyond the
    /// node's lifetime.
    _read: Read,
}

impl Otlp {
    /// Starts exporting.
    ///
    /// # Errors
    /// The reason why the export cannot start.
    pub fn start(settings: Settings, node: &NodeName, observed: Arc<Observed>, read: Read) -> Result<Otlp, String> {
        let Settings { traces, metrics, interval, delta, .. } = settings;
        let metrics = metrics.map(Collector::new).transpose()?;
        let traces = traces.map(|to| Spans::new(Collector::new(to)?, node)).transpose()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build();
        let runtime = runtime.map_err(|e| e.to_string())?;
        let ((stop, stopped), (end, ended)) = (watch::channel(false), channel::<()>());
        let exports = Exports::new(Source::new(node), delta, now_ns());
        let reader = Arc::downgrade(&read);
        let thread = std::thread::Builder::new().name("telemetry".into()).spawn(move || {
            runtime.block_on(async {
                let traces = async {
                    if let Some(to) = &traces {
                        send_spans(to, &observed, stopped.clone()).await;
                    }
                };
                let metrics = async {
                    if let Some(to) = &metrics {
                        send_metrics(to, &observed, interval, exports, reader, stopped.clone()).await;
                    }
                };
                tokio::join!(traces, metrics);
            });
            runtime.shutdown_background();
            drop(end);
        });
        thread.map_err(|e| e.to_string())?;
        Ok(Otlp { stop, ended: Mutex::new(ended), _read: read })
    }
}

impl Drop for Otlp {
    /// Waits briefly for the last export.
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let _ = self.ended.lock().recv_timeout(END_TIMEOUT);
    }
}

fn now_ns() -> u64 {
    MonotonicClock::of_this_process().now_ns()
}

/// The resource and scope that identify this node in every export.
#[derive(Clone, Debug)]
struct Source {
    resource: Resource,
    scope: InstrumentationScope,
}

impl Source {
    fn new(node: &NodeName) -> Source {
        let attributes = about(node).into_iter().map(|(key, value)| attribute(key, value)).collect();
        let scope = InstrumentationScope {
            name: "ringhold".into(),
            version: node.version.clone(),
            ..InstrumentationScope::default()
        };
        Source { resource: Resource { attributes, ..Resource::default() }, scope }
    }
}

fn attribute(key: impl Into<String>, value: impl Into<String>) -> KeyValue {
    with_value(key, any_value::Value::StringValue(value.into()))
}

fn with_value(key: impl Into<String>, value: any_value::Value) -> KeyValue {
    KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

/// Returns the node's OpenTelemetry resource attributes. `OTEL_SERVICE_NAME` and `OTEL_RESOURCE_ATTRIBUTES` take
/// precedence.
fn about(node: &NodeName) -> Vec<(&'static str, String)> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let given = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let given = settings::pairs(&given);
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let own = [
        ("service.name", variable("OTEL_SERVICE_NAME").unwrap_or_else(|| "ringhold".into())),
        ("service.namespace", node.cluster.clone()),
        ("service.instance.id", node.id.clone()),
        ("service.version", node.version.clone()),
        ("host.name", host),
        ("ringhold.node.name", node.name.clone()),
    ];
    let named = variable("OTEL_SERVICE_NAME").is_some();
    let mut all: Vec<(&'static str, String)> = own
        .into_iter()
        .map(|(key, value)| match given.iter().find(|(known, _)| known == key && !(named && key == "service.name")) {
            Some((_, given)) => (key, given.clone()),
            None => (key, value),
        })
        .collect();
    let known: Vec<&str> = all.iter().map(|(key, _)| *key).collect();
    // Leaking the keys is fine: there are few, and they are needed for the life of the process.
    let others = given.iter().filter(|(key, _)| !known.contains(&key.as_str()));
    all.extend(others.map(|(key, value)| (&*key.clone().leak(), value.clone())).collect::<Vec<_>>());
    all
}

/// Logs when exports begin to fail, when they recover, and when the collector rejects data.
struct Outcomes<'a> {
    what: &'static str,
    to: &'a Collector,
    fail: bool,
    said: Option<Instant>,
}

impl<'a> Outcomes<'a> {
    fn new(what: &'static str, to: &'a Collector) -> Outcomes<'a> {
        Outcomes { what, to, fail: false, said: None }
    }

    fn record(&mut self, outcome: &Outcome) {
        let Outcomes { what, fail: failed, .. } = *self;
        let to = self.to.address();
        self.fail = !matches!(outcome, Outcome::Taken { .. });
        match outcome {
            Outcome::Taken { rejected, why } => {
                if failed {
                    tracing::info!("{what} arrive at {to} again");
                }
                let is_partial = *rejected > 0 || !why.is_empty();
                if is_partial && self.said.is_none_or(|said| said.elapsed() >= LOG_INTERVAL) {
                    self.said = Some(Instant::now());
                    tracing::warn!(rejected, "the collector at {to} does not accept all {what}: {why}");
                }
            }
            Outcome::Postponed { why, .. } | Outcome::Unknown { why } if !failed => {
                tracing::warn!("{what} do not arrive at {to}: {why}. The node tries again");
            }
            Outcome::Refused { why } if !failed => tracing::warn!("{what} are refused at {to}, and dropped: {why}"),
            _ => {}
        }
    }
}

/// Returns the delay before the next attempt, after `failures` consecutive failures.
fn pause(outcome: &Outcome, failures: u32) -> Duration {
    match outcome {
        Outcome::Postponed { after: Some(after), .. } => *after,
        _ => RETRY.after(failures, chance(&RealNetwork)),
    }
}

async fn send_spans(to: &Spans, observed: &Observed, mut stopped: watch::Receiver<bool>) {
    let (tracer, mut outcomes) = (observed.tracer(), Outcomes::new("traces", to.collector()));
    loop {
        let last = *stopped.borrow_and_update();
        loop {
            let batch = tracer.finished(SPANS_MAX);
            let count = batch.len();
            if count == 0 {
                break;
            }
            let outcome = to.export(batch, tracer).await;
            outcomes.record(&outcome);
            tracer.count_dropped(match outcome {
                Outcome::Taken { rejected, .. } => rejected,
                _ => count as u64,
            });
            if count < SPANS_MAX {
                break;
            }
        }
        if last {
            return;
        }
        let _ = timeout(SPANS_INTERVAL, stopped.changed()).await;
    }
}

/// Waits until the next retry is due. Returns false if the node stops before then. `ends` is the shutdown deadline,
/// once the node is stopping.
async fn waits(until: Instant, stopped: &mut watch::Receiver<bool>, ends: &mut Option<Instant>) -> bool {
    if ends.is_none() && timeout_at(until, stopped.changed()).await.is_ok() {
        *ends = Some(Instant::now() + END_TIMEOUT);
    }
    let is_in_time = ends.is_none_or(|ends| until < ends);
    if is_in_time {
        sleep_until(until).await;
    }
    is_in_time
}

async fn send_metrics(
    to: &Collector,
    observed: &Observed,
    interval: Duration,
    mut exports: Exports,
    reader: Weak<dyn Fn() -> Snapshot + Send + Sync>,
    mut stopped: watch::Receiver<bool>,
) {
    let mut outcomes = Outcomes::new("metrics", to);
    // Read on a blocking thread, because this may wait for the node's locks.
    let read = async || {
        let reader = reader.clone();
        tokio::task::spawn_blocking(move || Some(reader.upgrade()?())).await.ok().flatten()
    };
    if exports.are_deltas()
        && let Some(snapshot) = read().await
    {
        exports.sent(&snapshot, now_ns());
    }
    let (mut ends, mut failures) = (None, 0);
    loop {
        if failures == 0 && timeout(interval, stopped.changed()).await.is_ok() {
            ends = Some(Instant::now() + END_TIMEOUT);
        }
        let Some(snapshot) = read().await else {
            if ends.is_some() {
                return;
            }
            failures = 0;
            continue;
        };
        let now_ns = now_ns();
        let outcome = to.send(&exports.request(&snapshot, now_ns)).await;
        outcomes.record(&outcome);
        if let Outcome::Taken { rejected, .. } = outcome {
            observed.points_rejected.fetch_add(rejected, Relaxed);
        }
        // Deltas that may have arrived must not be resent, or they would be counted twice.
        let is_over = match outcome {
            Outcome::Taken { .. } | Outcome::Refused { .. } => true,
            Outcome::Unknown { .. } => exports.are_deltas(),
            Outcome::Postponed { .. } => false,
        };
        match is_over {
            true => {
                exports.sent(&snapshot, now_ns);
                failures = 0;
            }
            // The next export includes all data of this one.
            false if waits(Instant::now() + pause(&outcome, failures), &mut stopped, &mut ends).await => failures += 1,
            false => return,
        }
        if is_over && ends.is_some() {
            return;
        }
    }
}
