//! Waiting until the client's messages are durable.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};

use ringhold_actor::id::Key;
use ringhold_wire::network::BoxFuture;

use super::outbox::Outbox;
use super::{Client, Code, Error, Shared, link, refusal};

const LOST: &str =
    "a node no longer knows which messages it has received, or a device has stopped before it committed them";

/// The state of a client's waits for durability.
#[derive(Default)]
pub(super) struct Durability {
    /// Whether the nodes are asked for checkpoints although no call is waiting.
    pub hurries: AtomicBool,
    /// The number of calls that are waiting.
    waiters: AtomicU32,
    /// The number of urgent waits so far, such as [`Client::make_durable`]. Each makes the links ask for a checkpoint at once.
    pub calls: AtomicU64,
    /// How often messages were dropped that may not be durable, and how many of those times were reported.
    losses: AtomicU64,
    reported_losses: AtomicU64,
}

impl Durability {
    /// Whether the nodes should be asked for checkpoints.
    pub fn is_awaited(&self) -> bool {
        self.hurries.load(SeqCst) || self.waiters.load(SeqCst) > 0
    }
}

impl Client {
    /// Waits until all earlier messages of this client are durable, in both grades. They then survive a node's failure even if this
    /// program has exited. A durable message may still wait for its handler: [`Client::settle`] waits for that.
    ///
    /// Without checkpoints nothing is durable, and this waits only as [`Client::flush`] does.
    ///
    /// # Errors
    /// [`Code::Interrupted`] if a node commits nothing for [`Options::stuck_after`](super::Options::stuck_after); another call
    /// continues waiting. [`Code::ConnectionLost`] if some messages since the previous call may never become durable.
    pub fn make_durable(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let shared = self.shared();
            let Durability { calls, losses, reported_losses, .. } = &shared.durability;
            let reported = reported_losses.load(SeqCst);
            let _hurry = shared.hurry_for_now();
            calls.fetch_add(1, SeqCst);
            shared.wake_writers();
            shared.until_released().await?;
            let lost = losses.load(SeqCst);
            if lost == reported {
                return Ok(());
            }
            reported_losses.fetch_max(lost, SeqCst);
            let failed = shared.outbox.lock().failed.as_ref().map(ToString::to_string);
            let why = failed.as_deref().unwrap_or(LOST);
            Err(refusal(Code::ConnectionLost, format!("some messages may not be durable: {why}")))
        })
    }
}

impl Shared {
    /// Records that messages from this number on are dropped before they are known to be durable.
    pub(super) fn abandon_from(&self, number: u64) {
        self.first_abandoned.fetch_min(number, SeqCst);
        self.durability.losses.fetch_add(1, SeqCst);
    }

    /// Fails once the client has abandoned messages that may not be durable.
    pub(super) fn check_retained(&self) -> Result<(), Error> {
        if self.first_abandoned.load(SeqCst) == u64::MAX {
            return Ok(());
        }
        let forgotten = || refusal(Code::ConnectionLost, LOST);
        Err(self.outbox.lock().failed.clone().unwrap_or_else(forgotten))
    }

    /// Waits until all messages pushed so far are durable. Fails if the client has ever abandoned one.
    pub(super) async fn until_durable(&self) -> Result<(), Error> {
        self.until_released().await?;
        self.check_retained()
    }

    /// Waits until the messages pushed so far to the node of this key's shard are durable or abandoned. Other nodes do not delay it.
    pub(super) async fn until_shard_durable(&self, key: Key) {
        let last = self.outbox.lock().pushed;
        let _hurry = self.hurry_for_now();
        self.durability.calls.fetch_add(1, SeqCst);
        self.wake_writers();
        let is_released = || {
            let outbox = self.outbox.lock();
            let carrier = outbox.routes.of(key);
            !outbox.uncovered().any(|(link, first)| link == carrier && first <= last)
        };
        link::when(self, is_released).await;
    }

    /// Waits until no message pushed so far is retained, because it is durable or was abandoned.
    async fn until_released(&self) -> Result<(), Error> {
        let last = self.outbox.lock().pushed;
        let waited_for = |outbox: &Outbox| -> Vec<usize> {
            outbox.uncovered().filter(|(_, first)| *first <= last).map(|(link, _)| link).collect()
        };
        let released = async {
            link::when(self, || waited_for(&self.outbox.lock()).is_empty()).await;
            Ok(())
        };
        self.unless_stuck(waited_for, released).await
    }

    /// Asks the nodes for checkpoints, until `hurries` is cleared.
    pub(super) fn hurry(&self) {
        self.durability.hurries.store(true, SeqCst);
        self.wake_writers();
    }

    /// Asks the nodes for checkpoints until the guard is dropped.
    pub(super) fn hurry_for_now(&self) -> impl Drop {
        struct Waiter<'a>(&'a AtomicU32);
        impl Drop for Waiter<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        self.durability.waiters.fetch_add(1, SeqCst);
        self.wake_writers();
        Waiter(&self.durability.waiters)
    }
}
