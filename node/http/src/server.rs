//! Accepts connections, serves HTTP/1.1 on each, and shuts them down gracefully.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CACHE_CONTROL, CONNECTION, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use ringhold_client::client;
use ringhold_client::client::dynamic::Supervisor;
use tokio::io::{copy, sink};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use super::body::{READ_TIMEOUT, Request, Response};
use super::console::Console;
use super::error::{Error, Kind};
use super::listen::Listener;
use super::malformed::ErrorRewriter;
use super::{TypeVersion, guard, routes};

/// How many connections beyond the limit may wait for their 503. Further ones are closed without an answer.
const REFUSALS_MAX: usize = 64;
/// How long a refused connection may take to send its request, and a finished one to stop sending.
const LINGER: Duration = Duration::from_secs(2);
/// The most that a request line and its headers may take. A cursor of a large cluster has tens of kilobytes.
const HEAD_BYTES_MAX: usize = 256 << 10;

/// The state that all requests share.
pub struct Server {
    pub cluster: Arc<Supervisor>,
    pub console: Console,
    pub type_version: TypeVersion,
    /// How long a request waits for the cluster, unless it has a `timeout`.
    pub deadline: Duration,
    connections_max: u16,
    connections: Arc<Semaphore>,
    stopping: watch::Sender<bool>,
}

impl Server {
    pub fn new(
        cluster: Arc<Supervisor>,
        console: Console,
        type_version: TypeVersion,
        deadline: Duration,
        connections_max: u16,
    ) -> Server {
        let connections = Arc::new(Semaphore::new(connections_max.into()));
        Server {
            cluster,
            console,
            type_version,
            deadline,
            connections_max,
            connections,
            stopping: watch::Sender::new(false),
        }
    }

    /// Resolves once the server has begun to stop. Endless streams close then.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.subscribe();
        async move { drop(stopping.wait_for(|stops| *stops).await) }
    }

    /// Serves each connection in a separate task.
    pub async fn accept(self: &Arc<Self>, listener: &Listener) -> Infallible {
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        loop {
            let mut stream = match listener.accept().await {
                Ok(stream) => stream,
                Err(error) => {
                    // The process has probably run out of file descriptors, until a connection closes.
                    tracing::warn!("cannot accept a connection: {error}");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let admitted = self.connections.clone().try_acquire_owned();
            let has_room = admitted.is_ok();
            let Ok(slot) = admitted.or_else(|_| refusals.clone().try_acquire_owned()) else { continue };
            let server = self.clone();
            tokio::spawn(async move {
                let mut connection = ErrorRewriter::new(&mut *stream);
                let ended = server.serve(&mut connection, has_room).await;
                let _ = timeout(LINGER, connection.finish(ended)).await;
                // Closing with unread input resets the connection, and the client may lose the error response.
                tokio::select! {
                    _ = timeout(LINGER, async { copy(&mut stream, &mut sink()).await }) => {}
                    () = server.stopping() => {}
                }
                drop(slot);
            });
        }
    }

    async fn serve(&self, stream: &mut ErrorRewriter<'_>, has_room: bool) -> hyper::Result<()> {
        let service = service_fn(|request| async move { Ok::<_, Infallible>(self.answer(request, has_room).await) });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(if has_room { READ_TIMEOUT } else { LINGER })
            .max_buf_size(HEAD_BYTES_MAX)
            // Most answers are small: copying them behind their headers costs less than a vectored write.
            .writev(false)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        tokio::select! {
            biased;
            ended = connection.as_mut() => return ended,
            () = self.stopping() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    }

    async fn answer(&self, request: Request, has_room: bool) -> Response {
        let answered = match guard::check(&request) {
            Ok(()) if has_room => routes::answer(self, request).await,
            Ok(()) => Err(self.full()),
            Err(refused) => Err(refused),
        };
        let mut response = answered.unwrap_or_else(Error::into_response);
        let headers = response.headers_mut();
        headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        headers.entry(CACHE_CONTROL).or_insert(const { HeaderValue::from_static("no-store") });
        if !has_room {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    fn full(&self) -> Error {
        let max = self.connections_max;
        Error::new(
            Kind::Unreachable,
            format!("all {max} connections are in use: reuse or close some, or raise --max-connections"),
        )
    }

    /// Waits for open requests until the deadline, and for running actions. Then closes the client.
    ///
    /// # Errors
    /// If tells may not have reached their node.
    pub async fn stop(&self) -> Result<(), client::Error> {
        self.stopping.send_replace(true);
        let _ = timeout(self.deadline, self.connections.acquire_many(self.connections_max.into())).await;
        self.console.finish_actions().await;
        self.cluster.close().await
    }
}
