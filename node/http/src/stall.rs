//! Closes connections whose reader has stopped reading. hyper has no timeout for writing.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// How long a socket may accept nothing. Meanwhile the nodes keep checkpoints for its stream.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// A socket whose writes fail after [`WRITE_TIMEOUT`] without progress.
pub struct WriteTimeout<S> {
    socket: S,
    /// Set while a write waits.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    pub fn new(socket: S) -> WriteTimeout<S> {
        WriteTimeout { socket, timer: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, to)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if let Poll::Ready(written) = Pin::new(&mut self.socket).poll_write(cx, bytes) {
            self.timer = None;
            return Poll::Ready(written);
        }
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT))).as_mut().poll(cx));
        tracing::warn!("a response was broken off: its reader has accepted nothing for {} s", WRITE_TIMEOUT.as_secs());
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_keeps_its_connection_and_a_stalled_one_loses_it() {
        let (socket, mut reader) = duplex(10);
        let mut socket = WriteTimeout::new(socket);
        let read_slowly = async {
            for _ in 0..9 {
                sleep(WRITE_TIMEOUT / 2).await;
                reader.read_exact(&mut [0; 10]).await.unwrap();
            }
        };
        let (written, ()) = tokio::join!(socket.write_all(&[0; 100]), read_slowly);
        written.unwrap();

        let stalled = Instant::now();
        assert_eq!(socket.write_all(&[0]).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(stalled.elapsed().as_secs(), WRITE_TIMEOUT.as_secs());
    }
}
