//! Matches the answers to the node's own asks with the tasks that wait for them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use parking_lot::Mutex;
use ringhold_actor::message::Header;
use ringhold_wire::network::Network;
use tokio::sync::oneshot;

/// An answer: its header and its payload.
pub type Answer = (Header, Vec<u8>);

/// The pending asks by ticket, the number that their answers carry.
pub struct OwnAsks {
    waiting: Mutex<HashMap<u32, oneshot::Sender<Answer>>>,
    next_ticket: AtomicU32,
}

impl OwnAsks {
    pub fn new(network: &dyn Network) -> OwnAsks {
        // Start at a random ticket, because a checkpoint may still produce answers to asks from before a restart.
        let mut first_ticket = [0; 4];
        network.random(&mut first_ticket);
        OwnAsks { waiting: Mutex::default(), next_ticket: AtomicU32::new(u32::from_le_bytes(first_ticket)) }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    /// Registers an ask. Returns its ticket and the receiver of the answer, which is valid until [`OwnAsks::forget`].
    pub fn begin(&self) -> (u32, oneshot::Receiver<Answer>) {
        let (send, receive) = oneshot::channel();
        let ticket = self.next_ticket.fetch_add(1, SeqCst);
        self.waiting.lock().insert(ticket, send);
        (ticket, receive)
    }

    pub fn forget(&self, ticket: u32) {
        self.waiting.lock().remove(&ticket);
    }

    pub fn answer(&self, ticket: u32, header: Header, payload: &[u8]) {
        if let Some(waiter) = self.waiting.lock().remove(&ticket) {
            // A task that gave up waiting has dropped the receiver.
            let _ = waiter.send((header, payload.to_vec()));
        }
    }
}
