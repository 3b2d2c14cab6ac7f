//! The bodies of requests and responses.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::error::{Error, Kind};

pub type Request = hyper::Request<Incoming>;
pub type Response = hyper::Response<Body>;

pub const JSON: &str = "application/json";
pub const JSON_LINES: &str = "application/x-ndjson";

/// How long the first request of a connection may take to arrive, and the body of each request.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The JSON of the largest message usually fits.
const REQUEST_BYTES_MAX: usize = 8 << 20;

/// Reads the body of a request, whatever its content type.
pub async fn text(request: &mut Request) -> Result<String, Error> {
    let is_encoded = |coding: &HeaderValue| !coding.is_empty() && !coding.as_bytes().eq_ignore_ascii_case(b"identity");
    if request.headers().get_all(CONTENT_ENCODING).iter().any(is_encoded) {
        let why = "the body has a `Content-Encoding`: send it uncompressed. Nothing was sent";
        return Err(Error::new(Kind::Encoding, why));
    }
    let body = request.body_mut();
    let read = async {
        let mut bytes = Vec::new();
        // The hint is the unread part of `Content-Length`.
        while body.size_hint().lower().saturating_add(bytes.len() as u64) <= REQUEST_BYTES_MAX as u64 {
            let Some(frame) = body.frame().await else { return Ok(bytes) };
            let frame =
                frame.map_err(|why| Error::invalid(format!("cannot read the body: {why}. Nothing was sent")))?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        Err(Error::new(
            Kind::TooLarge,
            "the body is larger than 8 MiB: split it into several requests. Nothing was sent",
        ))
    };
    let slow = |_| {
        let limit = READ_TIMEOUT.as_secs();
        Error::new(
            Kind::Slow,
            format!("the body did not arrive within {limit} s: check its Content-Length. Nothing was sent"),
        )
    };
    let mut text = String::from_utf8(timeout(READ_TIMEOUT, read).await.map_err(slow)??).map_err(|error| {
        Error::invalid(format!("the body is not UTF-8 from byte {} on: convert it", error.utf8_error().valid_up_to()))
    })?;
    if text.starts_with('\u{feff}') {
        text.remove(0);
    }
    Ok(text)
}

pub fn json(value: &Value) -> Response {
    let mut bytes = serde_json::to_vec(value).expect("a value can be written to memory");
    bytes.push(b'\n');
    whole(JSON, bytes)
}

pub fn whole(content_type: &'static str, bytes: impl Into<Bytes>) -> Response {
    response(content_type, Body::Whole(Some(bytes.into())))
}

pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::Whole(None));
    *response.status_mut() = status;
    response
}

/// Streams the output of a task. The task is cancelled when the reader disconnects.
///
/// Unless it returns `Ok`, the connection is closed without the last chunk, so that no reader takes a part for the whole.
pub fn streamed<F>(content_type: &'static str, produce: impl FnOnce(Writer) -> F) -> Response
where
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let ((to, chunks), mut tasks) = (mpsc::channel(1), JoinSet::new());
    let producing = produce(Writer(to.clone()));
    tasks.spawn(async move {
        match producing.await {
            Ok(()) => drop(to.send(None).await),
            Err(error) => tracing::warn!("a response was broken off: {}", error.message),
        }
    });
    response(content_type, Body::Streamed { chunks, tasks })
}

fn response(content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Writes the body of a [`streamed`] response.
pub struct Writer(mpsc::Sender<Option<Bytes>>);

impl Writer {
    /// Waits until the reader has taken the earlier chunks, and adds one.
    pub async fn write(&self, chunk: impl Into<Bytes>) -> Result<(), Error> {
        self.0.send(Some(chunk.into())).await.map_err(|_| Error::new(Kind::Lost, "the reader has disconnected"))
    }
}

pub enum Body {
    Whole(Option<Bytes>),
    /// The last of the chunks is `None`.
    Streamed {
        chunks: mpsc::Receiver<Option<Bytes>>,
        tasks: JoinSet<()>,
    },
}

impl Body {
    /// Keeps a value alive until a streamed body has ended.
    pub fn hold(&mut self, value: impl Send + 'static) {
        if let Body::Streamed { tasks, .. } = self {
            tasks.spawn(async move {
                let _held = value;
                std::future::pending().await
            });
        }
    }
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let chunk = match self.get_mut() {
            Body::Whole(bytes) => Ok(bytes.take()),
            Body::Streamed { chunks, .. } => ready!(chunks.poll_recv(cx)).ok_or(io::ErrorKind::UnexpectedEof.into()),
        };
        Poll::Ready(chunk.map(|chunk| chunk.map(Frame::data)).transpose())
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Body::Streamed { .. } => SizeHint::default(),
        }
    }
}
