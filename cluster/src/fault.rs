//! Protocol violations that close a connection, and helpers that read stream preambles and detect silent peers.

use std::time::Duration;

use quinn::{Connection, RecvStream};
use ringhold_wire::counters::{Counters, bump};
use ringhold_wire::wire::{self, Close, ControlError, PREAMBLE_BYTES, Preamble};
use tokio::time::{Instant, sleep};

/// A peer's protocol violation, for which its connection is closed.
#[derive(Debug)]
pub struct Fault {
    pub close: Close,
    pub text: String,
}

impl Fault {
    pub fn new(close: Close, text: impl Into<String>) -> Fault {
        Fault { close, text: text.into() }
    }

    /// Closes the connection with this reason.
    pub fn end(&self, connection: &Connection) {
        tracing::debug!(address = %connection.remote_address(), close = ?self.close, "{}", self.text);
        connection.close(self.close.code(), self.text.as_bytes());
    }
}

/// The result of serving a connection or stream. `Err(None)` means that the connection is gone, and `Err(Some(_))` that
/// it must be closed.
pub type Served = Result<(), Option<Fault>>;

/// Reads the preamble of a stream. The caller sets the deadline.
pub async fn preamble(recv: &mut RecvStream, counters: &Counters) -> Result<Preamble, Option<Fault>> {
    let mut bytes = [0; PREAMBLE_BYTES];
    if let Err(e) = wire::read_exact(recv, &mut bytes).await {
        return Err(match e {
            ControlError::Connection(_) => None,
            e => {
                bump(&counters.bad_preambles);
                Some(Fault::new(Close::Preamble, format!("incomplete preamble: {e}")))
            }
        });
    }
    parse(bytes, counters)
}

/// Parses the preamble of a stream.
pub(crate) fn parse(bytes: [u8; PREAMBLE_BYTES], counters: &Counters) -> Result<Preamble, Option<Fault>> {
    Preamble::from_bytes(bytes).map_err(|e| {
        bump(&counters.bad_preambles);
        Some(Fault::new(Close::Preamble, e.to_string()))
    })
}

/// Returns the fault for a control value that could not be read; `None` if the connection is gone.
pub fn control_fault(error: &ControlError, counters: &Counters) -> Option<Fault> {
    if matches!(error, ControlError::Connection(_)) {
        return None;
    }
    bump(&counters.bad_controls);
    Some(Fault::new(Close::Control, error.to_string()))
}

/// Resolves once nothing has arrived from the peer for [`wire::IDLE_TIMEOUT`], or a little longer.
///
/// QUIC's own idle timeout is at least three times its probe timeout (RFC 9000, 10.1), and a single late
/// acknowledgement can raise that to half a minute. A live peer is heard from more often, because it acknowledges
/// keep-alives.
pub async fn silence(connection: &Connection) {
    let mut heard = (connection.stats().udp_rx.datagrams, Instant::now());
    while heard.1.elapsed() < wire::IDLE_TIMEOUT {
        sleep(wire::KEEP_ALIVE / 2).await;
        let datagrams = connection.stats().udp_rx.datagrams;
        if datagrams != heard.0 {
            heard = (datagrams, Instant::now());
        }
    }
}

/// Returns whether any datagram arrives from the peer within this time. The caller must have just sent data that
/// requires an acknowledgement.
pub(crate) async fn is_heard(connection: &Connection, within: Duration) -> bool {
    const LOOK: Duration = Duration::from_millis(10);
    let (before, started) = (connection.stats().udp_rx.datagrams, Instant::now());
    while connection.close_reason().is_none() && started.elapsed() < within {
        sleep(LOOK).await;
        if connection.stats().udp_rx.datagrams != before {
            // A datagram that closed the connection does not count as a sign of life.
            return connection.close_reason().is_none();
        }
    }
    false
}
