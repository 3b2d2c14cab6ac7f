//! Answers requests that hyper cannot parse, such as one with `where=balance<0` in its URL.
//!
//! hyper answers such requests itself, without a body, and offers no hook. So this wrapper intercepts its answer and
//! replaces it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::body::JSON;
use super::error::Error;
use super::listen::Stream;

/// A connection as hyper sees it. Only [`ErrorRewriter::finish`] shuts it down.
pub struct ErrorRewriter<'a> {
    stream: &'a mut dyn Stream,
    has_held_back: bool,
}

impl<'a> ErrorRewriter<'a> {
    pub fn new(stream: &'a mut dyn Stream) -> ErrorRewriter<'a> {
        ErrorRewriter { stream, has_held_back: false }
    }

    /// Sends the answer that replaces hyper's, if there is one, and shuts the connection down.
    pub async fn finish(self, ended: hyper::Result<()>) -> io::Result<()> {
        if let (true, Err(why)) = (self.has_held_back, ended) {
            let error = Error::invalid(format!(
                "cannot parse the request: {why}. Use HTTP/1.1, and percent-encode `<`, `>`, quotes and spaces in \
                 the URL, as `curl -G --data-urlencode` does"
            ));
            let body = format!("{}\n", json!({"error": error.to_json()}));
            let headers =
                format!("content-type: {JSON}\r\nx-content-type-options: nosniff\r\ncontent-length: {}", body.len());
            let answer = format!("HTTP/1.1 400 Bad Request\r\nconnection: close\r\n{headers}\r\n\r\n{body}");
            self.stream.write_all(answer.as_bytes()).await?;
        }
        self.stream.shutdown().await
    }
}

/// Returns whether the bytes are a client error with an empty body. All of the server's own have one.
fn is_bare_refusal(bytes: &[u8]) -> bool {
    bytes.starts_with(b"HTTP/1.1 4")
        && bytes.ends_with(b"GMT\r\n\r\n")
        && str::from_utf8(bytes).is_ok_and(|head| head.contains("\r\ncontent-length: 0\r\n"))
}

impl AsyncRead for ErrorRewriter<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_read(cx, to)
    }
}

impl AsyncWrite for ErrorRewriter<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if is_bare_refusal(bytes) {
            self.has_held_back = true;
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut *self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
