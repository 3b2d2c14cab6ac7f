//! Accepts connections, serves HTTP/1.1 on each, and shuts them down gracefully.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hyper::body::Body;
use hyper::header::{CACHE_CONTROL, CONNECTION, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use ringhold_client::client::{self, Code, Failed};
use rustix::process::geteuid;
use tokio::io::{copy, sink};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use super::body::{READ_TIMEOUT, Request, Response};
use super::callers::Callers;
use super::error::{Error, Kind};
use super::https::Https;
use super::listen::{Listener, Stream};
use super::malformed::ErrorRewriter;
use super::metrics::Metrics;
use super::site::{self, Site};
use super::{Options, accept, peer, routes, sse};

/// How many connections beyond the limit, or of other users, may send one request, which is refused unless it is for monitoring.
/// Further ones are closed without an answer.
const REFUSALS_MAX: usize = 64;
/// How long a refused connection may take to send its request, and a finished one to stop sending.
const LINGER: Duration = Duration::from_secs(2);
/// The most that a request line and its headers may take. A cursor of a large cluster has tens of kilobytes.
const HEAD_BYTES_MAX: usize = 256 << 10;

const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");

/// The error for the requests on a connection that is not admitted.
type Refusal = (Kind, String);

/// The state that all requests share.
pub struct Server {
    pub site: Site,
    pub callers: Callers,
    pub metrics: Metrics,
    pub connections_max: u16,
    connections: Arc<Semaphore>,
    https: Option<Https>,
    idle_timeout: Duration,
    /// Announces the idle timeout.
    keep_alive: HeaderValue,
    stopping: watch::Sender<bool>,
}

impl Server {
    /// Loads the HTTPS certificate, and makes the first attempt to connect to the cluster.
    pub async fn start(options: Options) -> Result<Server, client::Error> {
        let Options { login, public_url, allowed_origins, max_connections, idle_timeout, .. } = options;
        let https = options.https.map(Https::load).transpose();
        let https = https.map_err(|why| client::Error::Failed(Failed::new(Code::ClientSetup, why)))?;
        let (stopping, is_stopping) = watch::channel(false);
        let callers = Callers::start(options.client, options.type_version, options.files, is_stopping).await?;
        let keep_alive = format!("timeout={}", idle_timeout.as_secs());
        Ok(Server {
            site: Site { has_login: login, is_https: https.is_some(), public_url, allowed_origins },
            callers,
            metrics: Metrics::new(),
            connections_max: max_connections,
            connections: Arc::new(Semaphore::new(max_connections.into())),
            https,
            idle_timeout,
            keep_alive: HeaderValue::from_str(&keep_alive).expect("the text is ASCII"),
            stopping,
        })
    }

    pub fn open_connections(&self) -> usize {
        usize::from(self.connections_max) - self.connections.available_permits()
    }

    /// Resolves once the server has begun to stop.
    async fn stopping(&self) {
        let _ = self.stopping.subscribe().wait_for(|stops| *stops).await;
    }

    /// Serves each connection in a separate task.
    pub async fn accept(self: &Arc<Self>, listener: &Listener) -> Infallible {
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        loop {
            let (stream, addresses) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    // The process has probably run out of file descriptors, until a connection closes.
                    tracing::warn!("cannot accept a connection: {error}");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let admitted = self.admit(addresses);
            let refusal = admitted.as_ref().err().cloned();
            let Ok(slot) = admitted.or_else(|_| refusals.clone().try_acquire_owned()) else { continue };
            let server = self.clone();
            tokio::spawn(async move {
                let _slot = slot;
                let Some(mut stream) = server.secure(stream, refusal.is_none()).await else { return };
                let mut connection = ErrorRewriter::new(&mut *stream);
                let ended = server.serve(&mut connection, refusal.as_ref()).await;
                let _ = timeout(LINGER, connection.finish(ended)).await;
                // Closing with unread input resets the connection, and the client may lose the error response.
                tokio::select! {
                    _ = timeout(LINGER, async { copy(&mut stream, &mut sink()).await }) => {}
                    () = server.stopping() => {}
                }
            });
        }
    }

    /// Returns a place for a connection with this remote and this local address, or the answer to its requests.
    fn admit(&self, addresses: Option<(SocketAddr, SocketAddr)>) -> Result<OwnedSemaphorePermit, Refusal> {
        if let Some((remote, local)) = addresses.filter(|_| !self.site.has_login) {
            let cause = match peer::user(remote, local) {
                Ok(user) if user == geteuid().as_raw() => None,
                Ok(user) => Some(format!("the connection is from the user {user}")),
                Err(why) => Some(format!("the user of the connection is unknown ({why})")),
            };
            if let Some(cause) = cause {
                let remedy = "To serve others, start it with --login and give them tokens";
                let text = format!("permission denied: the gateway serves only its own user, and {cause}. {remedy}");
                return Err((Kind::Forbidden, text));
            }
        }
        self.connections.clone().try_acquire_owned().map_err(|_| {
            let max = self.connections_max;
            (
                Kind::Unreachable,
                format!("all {max} connections are in use: reuse or close some, or raise --max-connections"),
            )
        })
    }

    /// Performs the TLS handshake, if the server has a certificate.
    async fn secure(&self, stream: Box<dyn Stream>, is_admitted: bool) -> Option<Box<dyn Stream>> {
        let Some(https) = &self.https else { return Some(stream) };
        let handshake = Box::pin(https.acceptor().accept(stream));
        match timeout(first_request_timeout(is_admitted), handshake).await.ok()? {
            Ok(stream) => Some(Box::new(stream)),
            Err(why) => {
                tracing::debug!("a TLS handshake failed: {why}");
                None
            }
        }
    }

    async fn serve(&self, stream: &mut ErrorRewriter<'_>, refusal: Option<&Refusal>) -> hyper::Result<()> {
        let has_request = AtomicBool::new(false);
        let service = service_fn(|request| {
            has_request.store(true, Relaxed);
            async move { Ok::<_, Infallible>(self.answer(request, refusal).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            // hyper's timer also runs between requests.
            .header_read_timeout(self.idle_timeout)
            .max_buf_size(HEAD_BYTES_MAX)
            .max_header_size(HEAD_BYTES_MAX)
            // A client that closes its sending side still wants the answer (RFC 9112, section 9.6).
            .half_close(true)
            // Most answers are small: copying them behind their headers costs less than a vectored write.
            .writev(false)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let unused = async {
            sleep(first_request_timeout(refusal.is_none())).await;
            if has_request.load(Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            ended = connection.as_mut() => return ended,
            () = unused => return Ok(()),
            () = self.stopping() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    }

    async fn answer(&self, request: Request, refusal: Option<&Refusal>) -> Response {
        let path = self.site.local_path(request.uri().path());
        let (began, route) = (Instant::now(), routes::name(path));
        let is_event_source =
            matches!(route, "changes" | "events") && accept::names(request.headers(), sse::EVENT_STREAM);
        let has_body = !request.body().is_end_stream();
        let (answered, origin) = match self.site.check(&request) {
            Err(refused) => (Err(refused), None),
            Ok(origin @ Some(_)) if request.method() == Method::OPTIONS => {
                (Ok(site::preflight(request.headers())), origin)
            }
            Ok(origin) => match refusal.filter(|_| !matches!(path, "/ready" | "/metrics")) {
                Some((kind, text)) => (Err(Error::new(*kind, text)), origin),
                None => (routes::answer(self, request).await, origin),
            },
        };
        let status: StatusCode = answered.as_ref().map_or_else(Error::status, Response::status);
        self.metrics.record(route, status, began.elapsed());
        // The gateway's own refusals may leave the body unread. hyper would then close the connection unannounced.
        let closes = refusal.is_some() || (has_body && answered.as_ref().is_err_and(|error| error.code.is_none()));
        let mut response = match answered {
            Ok(response) => response,
            Err(error) if is_event_source && error.is_temporary() => sse::retry_later(&error),
            Err(error) => error.into_response(),
        };
        let headers = response.headers_mut();
        headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        headers.entry(CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
        if let Some(origin) = origin {
            site::allow(origin, headers);
        }
        if closes {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        } else {
            headers.insert(KEEP_ALIVE, self.keep_alive.clone());
        }
        response
    }

    /// Waits for open requests until the deadline, and for running actions. Then closes the clients.
    ///
    /// # Errors
    /// If tells may not have reached their node.
    pub async fn stop(&self) -> Result<(), client::Error> {
        self.stopping.send_replace(true);
        let _ = timeout(self.callers.own.deadline, self.connections.acquire_many(self.connections_max.into())).await;
        self.callers.close().await
    }
}

fn first_request_timeout(is_admitted: bool) -> Duration {
    if is_admitted { READ_TIMEOUT } else { LINGER }
}
