//! Sends spans through OpenTelemetry's exporter, which encodes them and retries.
//!
//! The exporter includes the full address, with any password, in its errors, and does not report spans that a collector
//! rejects. So it is given a dummy address, and an HTTP client that knows the real address and classifies the
//! responses.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use hyper::{Request, Response};
use opentelemetry::trace::{Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use parking_lot::Mutex;
use ringhold_wire::trace::TraceContext;
use ringhold_wire::wire::NodeName;

use super::about;
use super::collector::{Collector, Outcome};
use crate::runtime::tracer::{self, Span, Tracer};

/// The upper bound on one export including its retries, even if the configured timeout is unlimited.
const EXPORT_MAX: Duration = Duration::from_secs(86_400);

/// Sends spans to a collector.
pub struct Spans {
    exporter: SpanExporter,
    client: Client,
    scope: InstrumentationScope,
}

impl Spans {
    /// # Errors
    /// The reason why the exporter cannot be created.
    pub fn new(to: Collector, node: &NodeName) -> Result<Spans, String> {
        let timeout = to.timeout().min(EXPORT_MAX);
        let client = Client { to: Arc::new(to), outcome: Arc::default() };
        let builder = SpanExporter::builder().with_http().with_http_client(client.clone()).with_timeout(timeout);
        let builder = builder.with_protocol(Protocol::HttpBinary).with_endpoint("http://collector");
        let mut exporter = builder.build().map_err(|e| e.to_string())?;
        let attributes = about(node).into_iter().map(|(key, value)| KeyValue::new(key, value));
        exporter.set_resource(&Resource::builder_empty().with_attributes(attributes).build());
        let scope = InstrumentationScope::builder("ringhold").with_version(node.version.clone()).build();
        Ok(Spans { exporter, client, scope })
    }

    pub fn collector(&self) -> &Collector {
        &self.client.to
    }

    /// Sends spans, retrying if necessary. Returns the outcome of the last attempt.
    pub async fn export(&self, spans: Vec<Span>, tracer: &Tracer) -> Outcome {
        let spans = spans.into_iter().map(|span| data(span, tracer, &self.scope)).collect();
        let sent = self.exporter.export(spans).await;
        let outcome = self.client.outcome.lock().take();
        outcome.unwrap_or_else(|| Outcome::Refused { why: sent.err().map_or_else(String::new, |e| e.to_string()) })
    }
}

/// The HTTP client that the exporter uses.
#[derive(Clone)]
struct Client {
    to: Arc<Collector>,
    /// The outcome of the last request.
    outcome: Arc<Mutex<Option<Outcome>>>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to.address())
    }
}

impl HttpClient for Client {
    fn send_bytes<'a, 'b>(
        &'a self,
        request: Request<Bytes>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Bytes>, HttpError>> + Send + 'b>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let (outcome, answer) = self.to.exchange(request.into_body().into()).await;
            *self.outcome.lock() = Some(outcome);
            answer.ok_or_else(|| "there is no answer".into())
        })
    }
}

fn context(TraceContext { trace, span }: TraceContext) -> SpanContext {
    let (trace, span) = (TraceId::from_bytes(trace.to_be_bytes()), SpanId::from_bytes(span.to_be_bytes()));
    SpanContext::new(trace, span, TraceFlags::SAMPLED, true, TraceState::default())
}

fn time(ns: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(ns)
}

fn data(span: Span, tracer: &Tracer, scope: &InstrumentationScope) -> SpanData {
    let type_name = tracer.name_of(span.to).to_string();
    let (kind, what) = match span.kind {
        tracer::SpanKind::Ask => (SpanKind::Server, "ask"),
        tracer::SpanKind::Message => (SpanKind::Consumer, "tell"),
        tracer::SpanKind::Handler => (SpanKind::Internal, "handle"),
    };
    let name = format!("{what} {type_name}");
    let mut attributes = vec![
        KeyValue::new("ringhold.actor.type", type_name),
        KeyValue::new("ringhold.actor.key", tracer.key_of(&span).to_string()),
    ];
    if span.held_ns > 0 {
        attributes.push(KeyValue::new("ringhold.held_back_ns", span.held_ns as i64));
    }
    if let Some(device) = span.device {
        attributes.push(KeyValue::new("ringhold.device", device.name));
        attributes.push(KeyValue::new("ringhold.worker", i64::from(device.worker)));
        if let Some(error) = device.clock_error_ns {
            attributes.push(KeyValue::new("ringhold.clock.error_ns", error as i64));
        }
    }
    let mut links = SpanLinks::default();
    links.links.extend(span.link.map(|link| Link::new(context(link), Vec::new(), 0)));
    SpanData {
        span_context: context(span.context),
        parent_span_id: span.parent.map_or(SpanId::INVALID, |parent| SpanId::from_bytes(parent.to_be_bytes())),
        parent_span_is_remote: span.kind == tracer::SpanKind::Ask,
        span_kind: kind,
        name: name.into(),
        start_time: time(span.start_ns),
        end_time: time(span.end_ns.max(span.start_ns)),
        attributes,
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links,
        status: if span.failed { Status::error("the message was not handled") } else { Status::Unset },
        instrumentation_scope: scope.clone(),
    }
}
