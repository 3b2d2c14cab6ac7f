//! Stores the messages that could not be delivered.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use ringhold_kernels::registry::Registry;
use ringhold_storage::dead_letters::{self, DeadLetters};
use ringhold_wire::network::Network;

use crate::device::gateway::Undelivered;

/// Turns undelivered tells into dead letters. Each is either stored or counted as lost.
pub(crate) struct DeadLetterSink {
    store: Arc<dyn DeadLetters>,
    lost: AtomicU64,
    registry: Arc<Registry>,
    network: Arc<dyn Network>,
}

impl DeadLetterSink {
    pub fn new(store: Arc<dyn DeadLetters>, registry: Arc<Registry>, network: Arc<dyn Network>) -> DeadLetterSink {
        DeadLetterSink { store, lost: AtomicU64::new(0), registry, network }
    }

    /// Returns the store, to read or remove dead letters.
    pub fn store(&self) -> &Arc<dyn DeadLetters> {
        &self.store
    }

    /// Returns how many dead letters the store has refused.
    pub fn lost(&self) -> u64 {
        self.lost.load(SeqCst)
    }

    /// Stores a device's dead letters. If the write fails they are only counted, because that failure must not stop
    /// anything else.
    pub fn append(&self, device: &str, letters: Vec<Undelivered>) {
        if letters.is_empty() {
            return;
        }
        let at_us = self.network.wall_us();
        let letters: Vec<_> = letters
            .into_iter()
            .map(|l| dead_letters::DeadLetter {
                header: l.header,
                payload: l.payload,
                reason: l.reason,
                at_us,
                device: device.into(),
                history: l.history,
                detail: l.detail,
                layout: self.registry.get(l.header.to().type_id).map(|of| of.layout_hash),
            })
            .collect();
        if let Err(e) = self.store.append(&letters) {
            let lost = match &e {
                dead_letters::Error::NoRoom { lost, .. } => *lost,
                _ => letters.len() as u64,
            };
            let before = self.lost.fetch_add(lost, SeqCst);
            // Log only each time the count doubles: there may be many.
            if before == 0 || (before + lost).ilog2() > before.ilog2() {
                tracing::error!(lost = before + lost, "cannot store dead letters, so they are only counted: {e}");
            }
        }
    }
}
