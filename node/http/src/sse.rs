//! [Server-sent events](https://html.spec.whatwg.org/multipage/server-sent-events.html).

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;

use super::body::{self, Response};
use super::error::Error;
use super::server::Server;

pub const EVENT_STREAM: &str = "text/event-stream";

/// After this much silence a comment is sent, so that neither the reader nor a proxy takes the stream for dead.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Sends the events of a stream.
pub struct Events(mpsc::Sender<Vec<u8>>);

impl Events {
    /// Sends an event, once the reader has taken the earlier ones. `json` is one line. A reader that reconnects sends the last `id`
    /// as `Last-Event-ID`.
    pub async fn send(&self, name: &str, id: Option<&str>, json: impl AsRef<[u8]>) {
        let _ = self.0.send(event(name, id, json.as_ref())).await;
    }
}

/// Answers with the events of a task, until the reader leaves or the server stops. If the task fails, the last event is `failed`.
pub fn stream<F>(server: &Server, produce: impl FnOnce(Events) -> F) -> Response
where
    F: Future<Output = Result<Infallible, Error>> + Send + 'static,
{
    let (to, mut events) = mpsc::channel(1);
    let (producing, stopping) = (produce(Events(to.clone())), server.stopping());
    let producing = async move {
        let Err(error) = producing.await;
        let _ = to.send(event("failed", None, error.to_json().to_string().as_bytes())).await;
    };
    body::streamed(EVENT_STREAM, |writer| async move {
        let forwarding = async {
            while let Some(chunk) = timeout(KEEP_ALIVE, events.recv()).await.unwrap_or_else(|_| Some(b":\n\n".into())) {
                writer.write(chunk).await?;
            }
            Ok(())
        };
        tokio::select! {
            ended = async { tokio::try_join!(forwarding, async { producing.await; Ok(()) }) } => ended.map(drop),
            () = stopping => Ok(()),
        }
    })
}

fn event(name: &str, id: Option<&str>, json: &[u8]) -> Vec<u8> {
    debug_assert!(!json.contains(&b'\n'), "a line break would end the data");
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    [format!("event: {name}\n{id}data: ").as_bytes(), json, b"\n\n"].concat()
}
