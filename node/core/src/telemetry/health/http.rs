//! Serves health and metrics over HTTP/1.1 for external monitoring: `/live`, `/ready`, `/serving`, `/devices` and
//! `/metrics`.
//!
//! The server has a dedicated thread and runtime, so that it answers even if the node's threads are busy or hung, and
//! so that frequent requests slow down nothing else.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use ringhold_wire::wire::{DeviceVerdict, Verdict};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::report::{Report, Reports};
use crate::runtime::critical::caught;
use crate::telemetry::metrics::accepted::Format;

/// The maximum number of concurrent requests. Further connections wait to be accepted.
const CONNECTIONS_MAX: usize = 16;
/// The limits of a request line with its headers.
const HEAD_BYTES_MAX: usize = 8 << 10;
const HEADERS_MAX: usize = 32;
/// The timeout for reading a request's headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for a whole request, including the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the node to report its health.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait at shutdown for the port to become free.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The paths that are served.
const PATHS: [&str; 5] = ["/live", "/ready", "/serving", "/devices", "/metrics"];

/// Serves health until it is dropped.
pub struct Http {
    address: SocketAddr,
    /// Dropping this sender stops the thread.
    stop: Option<oneshot::Sender<()>>,
    listens: Mutex<Receiver<()>>,
}

/// Waits until the port is free, because a node that restarts in this process binds it again immediately.
impl Drop for Http {
    fn drop(&mut self) {
        self.stop = None;
        let _ = self.listens.get_mut().recv_timeout(END_TIMEOUT);
    }
}

impl Http {
    /// Binds the address, and serves requests on a dedicated thread.
    pub fn start(listen: SocketAddr, reports: Arc<Reports>) -> io::Result<Http> {
        let listener = TcpListener::bind(listen)?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            // Reports may block on the node's locks. If both threads are blocked, further requests time out.
            .max_blocking_threads(2)
            .build()?;
        let ((stop, stopped), (listening, listens)) = (oneshot::channel(), channel());
        std::thread::Builder::new().name("health".into()).spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    // This resolves whether a value was sent or the sender was dropped.
                    _ = stopped => {}
                    () = accept(listener, reports) => {}
                }
            });
            drop(listening);
            // A report that hangs must not delay the node's exit.
            runtime.shutdown_background();
        })?;
        Ok(Http { address, stop: Some(stop), listens: Mutex::new(listens) })
    }

    /// Returns the address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn accept(listener: TcpListener, reports: Arc<Reports>) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(e) => return tracing::error!("cannot serve health over HTTP: {e}"),
    };
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let reports = reports.clone();
                tokio::spawn(async move {
                    if let Err(why) = caught(serve(stream, reports)).await {
                        tracing::error!("serving a health request panicked ({why}): this is a bug in Ringhold");
                    }
                    drop(slot);
                });
            }
            // The process has most likely run out of file descriptors. Wait for some to be freed.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn serve(stream: TcpStream, reports: Arc<Reports>) {
    let answer = service_fn(move |request: Request<Incoming>| {
        let reports = reports.clone();
        async move { Ok::<_, Infallible>(answer(&request, &reports).await) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX)
        // An idle keep-alive connection would occupy a slot that other clients need.
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), answer);
    // Ignore errors. A bad request is the client's problem, and the client has been sent an error response.
    let _ = timeout(REQUEST_TIMEOUT, connection).await;
}

async fn answer(request: &Request<Incoming>, reports: &Arc<Reports>) -> Response<Full<Bytes>> {
    let path = request.uri().path();
    if !PATHS.contains(&path) {
        let body = json!({"error": "there is no such path", "paths": PATHS});
        return response(StatusCode::NOT_FOUND, &body);
    }
    // HEAD needs no special case: hyper leaves out the body.
    if request.method() != Method::GET && request.method() != Method::HEAD {
        let mut refused = response(StatusCode::METHOD_NOT_ALLOWED, &json!({"error": "only GET and HEAD are answered"}));
        refused.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return refused;
    }
    // This is the only path that takes no lock, so that a hung node can be distinguished from a slow one.
    if path == "/live" {
        let live = reports.pulse.live();
        return response(status(live.ok), &verdict("live", &live));
    }
    if path == "/metrics" {
        let read = reports.clone();
        let read = timeout(REPORT_TIMEOUT, tokio::task::spawn_blocking(move || read.metrics())).await;
        let accepts = request.headers().get(ACCEPT).and_then(|accepts| accepts.to_str().ok());
        let error = match read {
            Ok(Ok(Some(snapshot))) => {
                let format = Format::accepted(accepts);
                let mut response = Response::new(Full::new(Bytes::from(format.encode(&snapshot))));
                response.headers_mut().insert(CONTENT_TYPE, format.content_type());
                return response;
            }
            Ok(Ok(None)) => "the node is starting",
            _ => "the node did not report its metrics in time",
        };
        return response(StatusCode::SERVICE_UNAVAILABLE, &json!({"error": error}));
    }
    let looking = reports.clone();
    let look = tokio::task::spawn_blocking(move || looking.report());
    let Ok(Ok(Report { health, serving })) = timeout(REPORT_TIMEOUT, look).await else {
        let reasons = vec![format!("the node did not report its health within {} s", REPORT_TIMEOUT.as_secs())];
        return response(StatusCode::SERVICE_UNAVAILABLE, &verdict(&path[1..], &Verdict { ok: false, reasons }));
    };
    match path {
        "/ready" => response(status(health.ready.ok), &verdict("ready", &health.ready)),
        "/serving" => response(status(serving.ok), &verdict("serving", &serving)),
        _ => {
            // A starting node has no devices yet.
            let all =
                !health.devices.is_empty() && health.devices.iter().all(|device| device.verdict != DeviceVerdict::Down);
            response(status(all), &json!({"devices": health.devices}))
        }
    }
}

fn status(ok: bool) -> StatusCode {
    if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

fn verdict(what: &str, verdict: &Verdict) -> Value {
    json!({what: verdict.ok, "reasons": verdict.reasons})
}

fn response(status: StatusCode, body: &Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(format!("{body}\n"))));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
