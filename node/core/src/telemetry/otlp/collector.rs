//! Sends requests to an OpenTelemetry collector by OTLP over HTTP, and classifies the responses.
//!
//! See <https://opentelemetry.io/docs/specs/otlp/#otlphttp>.

use std::error::Error;
use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use hyper::{Request, Response, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry_http::HttpClient;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::settings::Target;

/// The longest pause that a collector may ask for.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The maximum length of a collector's error message in the log.
const TEXT_CHARS_MAX: usize = 200;

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request was accepted, except for `rejected` spans or points. If none were rejected, `why` is empty or a
    /// warning.
    Taken { rejected: u64, why: String },
    /// Nothing was accepted, and the request should be retried. `after` is the delay that the collector asked for, if
    /// any.
    Postponed { why: String, after: Option<Duration> },
    /// Nothing was accepted, and a retry would not help.
    Refused { why: String },
    /// The connection closed before the response, so the request may have been accepted.
    Unknown { why: String },
}

pub struct Collector {
    client: HyperClient<HttpsConnector<HttpConnector>>,
    target: Target,
}

impl Collector {
    /// # Errors
    /// A certificate or a key cannot be used.
    pub fn new(target: Target) -> Result<Collector, String> {
        let config = tls(&target)?;
        let connector = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1().build();
        Ok(Collector { client: HyperClient::new(connector, target.timeout, None), target })
    }

    /// Returns the collector's address for display, without passwords and parameters, which may be secret.
    pub fn address(&self) -> String {
        shown(&self.target.url)
    }

    /// Returns how long an export may take.
    pub fn timeout(&self) -> Duration {
        self.target.timeout
    }

    pub async fn send(&self, request: &impl Message) -> Outcome {
        self.exchange(request.encode_to_vec()).await.0
    }

    /// Sends an encoded request. Returns the outcome, and the response if there is one.
    pub async fn exchange(&self, body: Vec<u8>) -> (Outcome, Option<Response<Bytes>>) {
        let request = match self.request(body) {
            Ok(request) => request,
            Err(why) => return (Outcome::Refused { why }, None),
        };
        match self.client.send_bytes(request).await {
            Ok(answer) => (judge(&answer, SystemTime::now()), Some(answer)),
            Err(error) => {
                let is_unsent = error.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect);
                let why = reasons(&*error);
                let outcome =
                    if is_unsent { Outcome::Postponed { why, after: None } } else { Outcome::Unknown { why } };
                (outcome, None)
            }
        }
    }

    fn request(&self, body: Vec<u8>) -> Result<Request<Bytes>, String> {
        let mut request = Request::post(&self.target.url).header(CONTENT_TYPE, "application/x-protobuf");
        for (name, value) in &self.target.headers {
            request = request.header(name, value);
        }
        let body = match self.target.is_gzipped {
            true => {
                request = request.header(CONTENT_ENCODING, "gzip");
                let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
                gzip.write_all(&body).and_then(|()| gzip.finish()).map_err(|e| e.to_string())?
            }
            false => body,
        };
        request.body(Bytes::from(body)).map_err(|_| "a header in OTEL_EXPORTER_OTLP_HEADERS is malformed".into())
    }
}

/// Returns a TLS configuration that trusts the target's certificate authority, or else the machine's authorities.
fn tls(target: &Target) -> Result<rustls::ClientConfig, String> {
    let unreadable = |what: &str, path: &str, why: &dyn std::fmt::Display| {
        format!("the {what} that OTEL_EXPORTER_OTLP_… names, `{path}`, cannot be used: {why}")
    };
    let certificates = |what: &str, path: &str| {
        let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        read.map_err(|e| unreadable(what, path, &e))
    };
    let mut roots = rustls::RootCertStore::empty();
    match &target.authority {
        Some(path) => _ = roots.add_parsable_certificates(certificates("authority", path)?),
        None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
    }
    let provider = Arc::new(ringhold_wire::network::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|e| e.to_string())?.with_root_certificates(roots);
    let Some((certificate, key)) = &target.certificate else { return Ok(config.with_no_client_auth()) };
    let chain = certificates("client's certificate", certificate)?;
    let read = PrivateKeyDer::from_pem_file(key).map_err(|e| unreadable("client's key", key, &e))?;
    config.with_client_auth_cert(chain, read).map_err(|e| unreadable("client's certificate", certificate, &e))
}

fn judge(answer: &Response<Bytes>, now: SystemTime) -> Outcome {
    let status = answer.status();
    if status.is_success() {
        // The answers for traces and metrics are encoded alike.
        let partial = ExportTraceServiceResponse::decode(answer.body().clone()).ok().and_then(|it| it.partial_success);
        let partial = partial.unwrap_or_default();
        let why = partial.error_message.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX).collect();
        return Outcome::Taken { rejected: partial.rejected_spans.max(0) as u64, why };
    }
    let why = format!("it answers {status}");
    match status.as_u16() {
        429 | 502 | 503 | 504 => {
            let after = answer.headers().get(RETRY_AFTER).and_then(|after| pause(after.to_str().ok()?, now));
            Outcome::Postponed { why, after }
        }
        _ => Outcome::Refused { why },
    }
}

/// Reads the header `Retry-After`: seconds, or a date.
fn pause(text: &str, now: SystemTime) -> Option<Duration> {
    let seconds = text.trim().parse().ok().map(Duration::from_secs);
    let until = || Some(httpdate::parse_http_date(text.trim()).ok()?.duration_since(now).unwrap_or_default());
    seconds.or_else(until).map(|pause| pause.min(PAUSE_MAX))
}

/// Formats an error with its chain of causes, because the outermost error alone is rarely informative.
fn reasons(error: &(dyn Error + 'static)) -> String {
    let (mut texts, mut cause) = (vec![error.to_string()], error.source());
    while let Some(error) = cause {
        texts.push(error.to_string());
        cause = error.source();
    }
    texts.dedup();
    texts.join(": ")
}

fn shown(address: &str) -> String {
    let Ok(uri) = address.parse::<Uri>() else { return "the collector".into() };
    let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}://{}{port}{}", uri.scheme_str().unwrap_or("http"), uri.host().unwrap_or_default(), uri.path())
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::metrics::v1::{
        ExportMetricsPartialSuccess, ExportMetricsServiceResponse,
    };

    use super::*;

    #[test]
    fn secrets_of_an_address_are_not_shown() {
        assert_eq!(shown("https://me:secret@b:4318/v1/metrics?key=secret"), "https://b:4318/v1/metrics");
        assert_eq!(shown("secret\n"), "the collector");
    }

    #[test]
    fn only_what_the_collector_may_take_later_is_to_be_sent_again() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:30 GMT").unwrap();
        let judged = |status: u16, after: &str| {
            judge(&Response::builder().status(status).header(RETRY_AFTER, after).body(Bytes::new()).unwrap(), now)
        };
        let after = |status, header| match judged(status, header) {
            Outcome::Postponed { after, .. } => after.map(|after| after.as_secs()),
            other => panic!("{other:?}"),
        };
        assert_eq!([429, 502, 503, 504].map(|status| after(status, "7")), [Some(7); 4]);
        assert_eq!(after(503, "Sun, 06 Nov 1994 08:49:37 GMT"), Some(7));
        assert_eq!((after(503, "soon"), after(503, "99999999")), (None, Some(3_600)));
        for status in [400, 401, 404, 413, 500, 301] {
            assert!(matches!(judged(status, "7"), Outcome::Refused { .. }), "{status}");
        }
    }

    #[test]
    fn what_a_collector_rejects_of_a_request_is_found_in_its_answer() {
        let partial = ExportMetricsPartialSuccess { rejected_data_points: 3, error_message: "too\nold".into() };
        let body = ExportMetricsServiceResponse { partial_success: Some(partial) }.encode_to_vec();
        let judged = |body: Vec<u8>| judge(&Response::new(Bytes::from(body)), SystemTime::now());
        assert_eq!(judged(body), Outcome::Taken { rejected: 3, why: "tooold".into() });
        assert_eq!(judged(Vec::new()), Outcome::Taken { rejected: 0, why: String::new() });
    }
}
