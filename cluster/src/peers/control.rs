//! Watches the control stream of an established connection between nodes. Both sides run the same code.

use quinn::{Connection, RecvStream, SendStream};
use ringhold_wire::wire::Close;

use super::present::Presence;
use crate::fault::{Fault, silence};

/// Keep-alive byte on a control stream. It has no content, but a live peer acknowledges it.
const PING: u8 = 0;

/// The priority of control streams; see [`quinn::SendStream::set_priority`]. Requests have 1 or 0, depending on their
/// size.
pub(super) const CONTROL_PRIORITY: i32 = 2;

/// Waits until the connection is closed. Returns the peer's protocol violation, or `None` if the peer is gone.
pub(super) async fn watch(
    connection: &Connection,
    mut send: SendStream,
    mut recv: RecvStream,
    presence: &Presence,
) -> Option<Fault> {
    let gone = silence(connection);
    tokio::pin!(gone);
    let mut said = [0; 64];
    loop {
        tokio::select! {
            biased;
            () = &mut gone => return Some(Fault::new(Close::TooSlow, "the node has fallen silent")),
            () = presence.ping.notified() => send.write_all(&[PING]).await.ok()?,
            read = recv.read(&mut said) => match read {
                Ok(Some(n)) if said[..n].iter().all(|byte| *byte == PING) => {}
                Ok(Some(_)) => return Some(Fault::new(Close::Control, "unexpected data on the control stream")),
                Ok(None) | Err(_) if connection.close_reason().is_some() => return None,
                Ok(None) | Err(_) => return Some(Fault::new(Close::Done, "the control stream has ended")),
            },
        }
    }
}
