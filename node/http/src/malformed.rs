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
use super::error::{Error, Kind};
use super::listen::Stream;

/// A connection as hyper sees it. Only [`ErrorRewriter::finish`] shuts it down.
pub struct ErrorRewriter<'a> {
    stream: &'a mut dyn Stream,
    /// The kind of hyper's answer, once it was held back.
    held_back: Option<Kind>,
}

impl<'a> ErrorRewriter<'a> {
    pub fn new(stream: &'a mut dyn Stream) -> ErrorRewriter<'a> {
        ErrorRewriter { stream, held_back: None }
    }

    /// Sends the answer that replaces hyper's, if there is one, and shuts the connection down.
    pub async fn finish(self, ended: hyper::Result<()>) -> io::Result<()> {
        if let (Some(kind), Err(why)) = (self.held_back, ended) {
            let message = match kind {
                Kind::UrlTooLong => "the URL is longer than 65,534 bytes: shorten the filter, or send the cursor as \
                                     `Last-Event-ID`"
                    .into(),
                Kind::HeadersTooLarge => {
                    "the request has more than 100 headers, or they exceed 256 KiB: send fewer".into()
                }
                _ => format!(
                    "cannot parse the request: {why}. Use HTTP/1.1, and percent-encode `<`, `>`, quotes and spaces in \
                     the URL, as `curl -G --data-urlencode` does"
                ),
            };
            let error = Error::new(kind, message);
            let body = format!("{}\n", json!({"error": error.to_json()}));
            let headers =
                format!("content-type: {JSON}\r\nx-content-type-options: nosniff\r\ncontent-length: {}", body.len());
            let answer = format!("HTTP/1.1 {}\r\nconnection: close\r\n{headers}\r\n\r\n{body}", error.status());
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
            self.held_back = Some(match &bytes["HTTP/1.1 ".len()..] {
                [b'4', b'1', b'4', ..] => Kind::UrlTooLong,
                [b'4', b'3', b'1', ..] => Kind::HeadersTooLarge,
                _ => Kind::Invalid,
            });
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
