//! [Server-sent events](https://html.spec.whatwg.org/multipage/server-sent-events.html).
//!
//! An `EventSource` reconnects whenever a stream ends, and gives up for good on any status but 200. So a temporary failure must be a
//! stream that ends, and a permanent one must be a status.

use std::time::Duration;

use hyper::header::HeaderValue;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::bearer;
use super::body::{self, Response};
use super::caller::Caller;
use super::error::{Error, Kind};

pub const EVENT_STREAM: &str = "text/event-stream";

/// After this much silence a comment is sent. A proxy then keeps the stream open, and the server notices a reader that has left.
const KEEP_ALIVE: Duration = Duration::from_secs(3);
/// Tells an `EventSource` to reconnect after a second.
const RETRY: &[u8] = b"retry: 1000\n\n";

/// Sends the events of a stream.
pub struct Events(mpsc::Sender<Vec<u8>>);

impl Events {
    /// Sends an event, once the reader has taken the earlier ones. `json` is one line. A reader that reconnects sends the last `id`
    /// as `Last-Event-ID`.
    pub async fn send(&self, name: &str, id: Option<&str>, json: impl AsRef<[u8]>) {
        let _ = self.0.send(event(name, id, json.as_ref())).await;
    }

    /// Sends the event `failed`. It has the id only if reconnecting cannot help, not even with another token.
    pub async fn fail(&self, error: Error, has_token: bool, id: &str) {
        let error = if has_token { bearer::reword(error) } else { error };
        let is_permanent = !error.is_temporary() && error.kind != Kind::Unauthorized;
        self.send("failed", is_permanent.then_some(id), error.to_json().to_string()).await;
    }
}

/// Answers with the events of a task, until it returns, the reader leaves, its token is refused or the server stops.
pub fn stream<F>(caller: &Caller, produce: impl FnOnce(Events) -> F) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let (to, mut events) = mpsc::channel(1);
    let (producing, ended) = (produce(Events(to)), caller.ended());
    let mut response = body::streamed(EVENT_STREAM, |writer| async move {
        let forwarding = async {
            writer.write(RETRY).await?;
            while let Some(chunk) = timeout(KEEP_ALIVE, events.recv()).await.unwrap_or_else(|_| Some(b":\n\n".into())) {
                writer.write(chunk).await?;
            }
            Ok::<(), Error>(())
        };
        tokio::select! {
            done = async { tokio::try_join!(forwarding, async { producing.await; Ok(()) }) } => done.map(drop),
            refusal = ended => match refusal {
                // Without an id, so that the reader can resume with another token.
                Some(error) => writer.write(event("failed", None, error.to_json().to_string().as_bytes())).await,
                None => Ok(()),
            },
        }
    });
    // Otherwise nginx holds the events back until its buffer is full.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Answers with a stream that reports a temporary error and ends.
pub fn retry_later(error: &Error) -> Response {
    let failed = event("failed", None, error.to_json().to_string().as_bytes());
    body::whole(EVENT_STREAM, [RETRY, failed.as_slice()].concat())
}

fn event(name: &str, id: Option<&str>, json: &[u8]) -> Vec<u8> {
    debug_assert!(!json.contains(&b'\n'), "a line break would end the data");
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    [format!("event: {name}\n{id}data: ").as_bytes(), json, b"\n\n"].concat()
}
