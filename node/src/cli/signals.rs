//! The signals that a node reacts to.

use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

use crate::exit::{self, Failure};

/// Signals within this time of a request to stop are the same request. `timeout`, shells and service managers send one to a
/// process and then to its whole group.
pub const SAME_REQUEST: Duration = Duration::from_millis(500);

/// The signals that a node has received.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// When it was last asked to stop.
    asked: Option<Instant>,
}

impl Signals {
    /// Receives the process's signals from now on: they no longer end it.
    pub fn new() -> Result<Signals, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::new(exit::FAILED, format!("cannot handle signals: {error}")));
        let (terminate, interrupt) = (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?);
        Ok(Signals { terminate, interrupt, hangup: listen(SignalKind::hangup())?, asked: None })
    }

    /// Resolves with the signal's name when the node is asked to stop, for the first time or once more.
    pub async fn next(&mut self) -> &'static str {
        loop {
            let name = tokio::select! {
                _ = self.terminate.recv() => "SIGTERM",
                _ = self.interrupt.recv() => "SIGINT",
                _ = self.hangup.recv() => {
                    tracing::info!(
                        "SIGHUP: the node continues. It reloads changed certificates automatically, and its \
                         configuration at the next restart"
                    );
                    continue;
                }
            };
            if self.asked.is_none_or(|asked| asked.elapsed() >= SAME_REQUEST) {
                self.asked = Some(Instant::now());
                return name;
            }
        }
    }
}
