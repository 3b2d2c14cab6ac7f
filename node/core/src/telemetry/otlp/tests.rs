//! Tests exports against a scripted collector on loopback.

use std::io::{Read as _, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use flate2::read::GzDecoder;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::metrics::v1::{metric, number_data_point};
use prost::Message;
use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::ActorId;
use ringhold_kernels::trace::{Event, Handled};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio::task::spawn_blocking;

use super::settings::Target;
use super::*;
use crate::runtime::tracer::{OfDevice, Origin, Sampler};
use crate::telemetry::metrics::tests::full;

const TAKEN: &str = "HTTP/1.1 200 OK\r\n";
const BUSY: &str = "HTTP/1.1 503 Busy\r\nretry-after: 0\r\n";
const REFUSED: &str = "HTTP/1.1 400 Bad\r\n";
/// Makes the collector close the connection instead of answering.
const NOTHING: &str = "";

/// A request's head in lower case, and its body.
type Seen = (String, Vec<u8>);

fn serve(stream: &mut (impl std::io::Read + Write), answer: &str, body: &[u8]) -> Seen {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut request = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut request).unwrap();
    if answer != NOTHING {
        write!(stream, "{answer}connection: close\r\ncontent-length: {}\r\n\r\n", body.len()).unwrap();
        stream.write_all(body).unwrap();
        stream.flush().unwrap();
    }
    (head, request)
}

fn target(url: String) -> Target {
    let timeout = Duration::from_secs(30);
    Target { url, headers: vec![], timeout, is_gzipped: false, authority: None, certificate: None }
}

/// Starts a collector that gives these answers, one per request. Also returns a channel with the requests that it
/// receives.
fn collector(answers: &[(&'static str, Vec<u8>)]) -> (Collector, Receiver<Seen>) {
    let (listener, answers) = (TcpListener::bind("127.0.0.1:0").unwrap(), answers.to_vec());
    let to = Collector::new(target(format!("http://{}/v1/x", listener.local_addr().unwrap()))).unwrap();
    let (seen, requests) = channel();
    std::thread::spawn(move || {
        for (answer, body) in answers {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = seen.send(serve(&mut stream, answer, &body));
        }
    });
    (to, requests)
}

/// Returns the number of dead letters in an export of metrics.
fn letters((_, request): Seen) -> f64 {
    let request = ExportMetricsServiceRequest::decode(&request[..]).unwrap();
    let metrics = &request.resource_metrics[0].scope_metrics[0].metrics;
    let metric = metrics.iter().find(|metric| metric.name == "ringhold.dead_letters").unwrap();
    let Some(metric::Data::Sum(sum)) = &metric.data else { panic!("{metric:?}") };
    let Some(number_data_point::Value::AsDouble(value)) = sum.data_points[0].value else { panic!("{sum:?}") };
    value
}

/// Sends the metrics of a node whose dead letter count increases with every read.
async fn send(to: &Collector, interval: Duration, delta: bool, stopped: watch::Receiver<bool>) {
    let count = AtomicU64::new(0);
    let read: Read = Arc::new(move || {
        let mut snapshot = full(1, 1);
        snapshot.status.dead_letters = count.fetch_add(1, SeqCst) + 1;
        snapshot
    });
    let exports = Exports::new(Source { resource: Resource::default(), scope: Default::default() }, delta, 1);
    send_metrics(to, &Observed::default(), interval, exports, Arc::downgrade(&read), stopped).await;
}

#[tokio::test]
async fn what_a_collector_postpones_is_sent_again_and_with_deltas_nothing_is_counted_twice() {
    let answers = [BUSY, TAKEN, REFUSED, TAKEN, NOTHING, TAKEN].map(|answer| (answer, vec![]));
    for (delta, expected) in [(true, [1.0, 2.0, 1.0, 1.0, 1.0, 1.0]), (false, [1.0, 2.0, 3.0, 4.0, 5.0, 6.0])] {
        let (to, requests) = collector(&answers);
        let (_stop, stopped) = watch::channel(false);
        let seen = spawn_blocking(move || requests.iter().take(6).map(letters).collect::<Vec<_>>());
        tokio::select! {
            seen = seen => assert_eq!(seen.unwrap(), expected),
            () = send(&to, Duration::from_millis(5), delta, stopped) => panic!("nothing has stopped it"),
        }
    }
}

#[tokio::test]
async fn the_last_export_of_a_node_that_stops_is_tried_again() {
    let (to, requests) = collector(&[(BUSY, vec![]), (TAKEN, vec![])]);
    let (stop, stopped) = watch::channel(false);
    stop.send_replace(true);
    send(&to, Duration::from_secs(3_600), false, stopped).await;
    assert_eq!(requests.iter().map(letters).collect::<Vec<_>>(), [1.0, 2.0]);
}

#[tokio::test]
async fn spans_that_a_collector_rejects_are_counted_as_lost() {
    let partial = ExportTracePartialSuccess { rejected_spans: 1, error_message: "too old".into() };
    let partial = ExportTraceServiceResponse { partial_success: Some(partial) }.encode_to_vec();
    let observed = Observed::default();
    let tracer = observed.tracer();
    tracer.begin(Sampler::one_in(1), Default::default());
    let device = OfDevice { name: "cpu0".into(), worker: 0, clock_error_ns: None };
    // A message produces two spans: its own and its handler's.
    let message = |span| {
        let (to, sent) = (ActorId::default(), Hlc::at_us(10));
        tracer.follow_client(span, Origin { trace: 7, cause: None }, None, 0);
        let (asked, fault, worker, begun_ns, ended_ns) = (false, false, 0, 12_000, 15_000);
        tracer.hear([Event::Handled(Handled { span, to, asked, fault, worker, sent, begun_ns, ended_ns })], &device);
    };
    let node = NodeName { cluster: "c".into(), id: "1".into(), name: "a".into(), version: "0.1.0".into() };
    for (answers, dropped) in [(vec![(TAKEN, partial)], 1), (vec![(BUSY, vec![]), (REFUSED, vec![])], 3)] {
        message(dropped);
        let (to, _requests) = collector(&answers);
        let (stop, stopped) = watch::channel(false);
        stop.send_replace(true);
        send_spans(&Spans::new(to, &node).unwrap(), &observed, stopped).await;
        assert_eq!(tracer.dropped(), dropped);
    }
}

#[tokio::test]
async fn a_collector_may_want_a_clients_certificate_and_gets_headers_and_gzip() {
    let directory = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_string()]).unwrap();
    let [pem, key] = ["own.pem", "own.key"].map(|name| directory.path().join(name).to_str().unwrap().to_string());
    std::fs::write(&pem, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();

    let mut roots = rustls::RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let provider = Arc::new(ringhold_wire::network::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build().unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let own: (Vec<CertificateDer>, PrivateKeyDer) =
        (vec![made.cert.der().clone()], PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap());
    let config = Arc::new(config.with_client_cert_verifier(verifier).with_single_cert(own.0, own.1).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let seen = spawn_blocking(move || {
        let stream = listener.accept().unwrap().0;
        let connection = rustls::ServerConnection::new(config).unwrap();
        serve(&mut rustls::StreamOwned::new(connection, stream), TAKEN, &[])
    });

    let target = Target {
        headers: vec![("api-key".into(), "secret".into())],
        is_gzipped: true,
        authority: Some(pem.clone()),
        certificate: Some((pem.clone(), key)),
        ..target(format!("https://localhost:{port}/v1/metrics"))
    };
    let request = ExportTraceServiceResponse { partial_success: Some(Default::default()) };
    let outcome = Collector::new(target.clone()).unwrap().send(&request).await;
    assert_eq!(outcome, Outcome::Taken { rejected: 0, why: String::new() });
    let (head, body) = seen.await.unwrap();
    assert!(head.contains("api-key: secret\r\n") && head.contains("content-encoding: gzip\r\n"), "{head}");
    let mut unpacked = Vec::new();
    GzDecoder::new(&body[..]).read_to_end(&mut unpacked).unwrap();
    assert_eq!(unpacked, request.encode_to_vec());

    let without = Target { certificate: Some((pem, "nowhere.key".into())), ..target };
    let why = Collector::new(without).err().unwrap();
    assert!(why.contains("`nowhere.key`"), "{why}");
}
