//! The registry of connected peers, in either direction. Detects two nodes that run with the same identity.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::Connection;
use ringhold_wire::wire::{Close, PEERS_MAX};
use tokio::sync::Notify;

use super::hello::{PeerName, PeerRefused};
use crate::fault::is_heard;

/// How long a connected peer has to prove that it is alive when another process connects with its identity.
///
/// A restarted node reconnects before its old connection has timed out. If the old connection stays silent for this
/// long, it is closed.
const PROOF_OF_LIFE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Present(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    entries: Vec<Entry>,
    next: u64,
}

#[derive(Clone)]
struct Entry {
    number: u64,
    node: PeerName,
    connection: Connection,
    ping: Arc<Notify>,
}

/// A guard that keeps a peer registered until it is dropped.
pub(super) struct Presence {
    present: Arc<Present>,
    number: u64,
    /// Requests a ping, to check that the peer is still alive.
    pub ping: Arc<Notify>,
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.present.0.lock().entries.retain(|entry| entry.number != self.number);
    }
}

impl Present {
    /// Registers a node, unless another one with its identity is connected and alive.
    pub(super) async fn arrive(
        self: &Arc<Present>,
        node: &PeerName,
        connection: &Connection,
    ) -> Result<Presence, PeerRefused> {
        loop {
            let other = {
                let mut inner = self.0.lock();
                let same = |entry: &&Entry| entry.node.id == node.id && entry.node.incarnation != node.incarnation;
                match inner.entries.iter().find(same) {
                    Some(other) => other.clone(),
                    // Each node has a data and a control connection, in each direction.
                    None if inner.entries.len() >= 4 * PEERS_MAX => {
                        return Err(PeerRefused::TooMany { peers_max: PEERS_MAX as u32 });
                    }
                    None => return Ok(self.enter(&mut inner, node, connection)),
                }
            };
            other.ping.notify_one();
            if is_heard(&other.connection, PROOF_OF_LIFE).await {
                let (there, here) = (Box::new(node.clone()), Box::new(other.node));
                return Err(PeerRefused::SameIdentity { there, here });
            }
            // That incarnation is gone, so its other connections need no separate check.
            let is_gone =
                |entry: &mut Entry| entry.node.id == node.id && entry.node.incarnation == other.node.incarnation;
            let gone: Vec<Entry> = self.0.lock().entries.extract_if(.., is_gone).collect();
            for entry in gone {
                entry.connection.close(Close::TooMany.code(), b"the node has come back on another connection");
            }
        }
    }

    /// Closes the connections of nodes with these numbers.
    pub(super) fn close(&self, of: impl Fn(u32) -> bool, why: &str) {
        let inner = self.0.lock();
        for Entry { connection, .. } in inner.entries.iter().filter(|entry| entry.node.number.is_some_and(&of)) {
            connection.close(Close::Refused.code(), why.as_bytes());
        }
    }

    pub(super) fn connections(&self) -> Vec<Connection> {
        self.0.lock().entries.iter().map(|entry| entry.connection.clone()).collect()
    }

    fn enter(self: &Arc<Present>, inner: &mut Inner, node: &PeerName, connection: &Connection) -> Presence {
        let (number, ping) = (inner.next, Arc::new(Notify::new()));
        inner.next += 1;
        let (node, connection) = (node.clone(), connection.clone());
        inner.entries.push(Entry { number, node, connection, ping: ping.clone() });
        Presence { present: self.clone(), number, ping }
    }
}
