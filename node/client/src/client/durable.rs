//! Waiting until the client's messages are admitted or durable.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};

use ringhold_actor::id::{Key, shard_of};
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
    /// Waits until the nodes have admitted all earlier tells, and until those to `committed` types are durable. If a node dies, this
    /// waits until its shards are available again. A durable tell may still wait for its handler: [`Client::settle`] waits for that.
    ///
    /// # Errors
    /// [`Error::ConnectionLost`] if some tells since the last flush may have been lost. [`Error::Stuck`] if a node accepts or commits
    /// nothing for [`Options::stuck_after`](super::Options::stuck_after); another flush continues waiting.
    pub fn flush(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.shared().flush(None, Until::Committed))
    }

    /// Like [`Client::flush`], but waits only for the nodes that own these keys. Another node that is down does not delay it.
    pub fn flush_to(&self, keys: &[Key]) -> BoxFuture<'_, Result<(), Error>> {
        let shards = shards_of(keys.iter().copied());
        Box::pin(async move { self.shared().flush(Some(&shards), Until::Committed).await })
    }

    /// Like [`Client::flush`], but waits until all earlier messages are durable, also those to `fast` types. They then survive a
    /// node's failure even if this program has exited.
    ///
    /// Without checkpoints nothing is durable, and this waits only until the messages are admitted.
    ///
    /// # Errors
    /// [`Code::Interrupted`] if a node commits nothing for [`Options::stuck_after`](super::Options::stuck_after); another call
    /// continues waiting. [`Code::ConnectionLost`] if some messages since the previous call may never become durable.
    pub fn make_durable(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let shared = self.shared();
            let Durability { losses, reported_losses, .. } = &shared.durability;
            let reported = reported_losses.load(SeqCst);
            let _hurry = shared.hurry_at_once();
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

    /// Does the waiting of [`Client::close`], and leaves the connections open.
    #[doc(hidden)]
    pub async fn prepare_close(&self) -> Result<(), Error> {
        let shared = self.shared();
        // The reply to an ask proves that it is durable, unless a `fast` actor may have sent the reply.
        let has_fast_types = shared.outbox.lock().has_fast_types();
        let durable = if has_fast_types { self.make_durable().await } else { Ok(()) };
        let flushed = if matches!(durable, Err(Error::Stuck { .. })) { Ok(()) } else { self.flush().await };
        flushed.and(durable).map_err(|error| match error {
            // The message of `Stuck` promises that the tells are still sent.
            Error::Stuck { address, waited, why } => {
                let waited = waited.as_secs_f64();
                let text = format!(
                    "cannot make the last messages durable, so they may be lost: the node at {address} has made no progress for \
                     {waited} s. {why}"
                );
                refusal(Code::Interrupted, text)
            }
            error => error,
        })
    }
}

/// The progress of tells that a flush waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    Admitted,
    /// The tells to `committed` types must also be durable.
    Committed,
}

pub(super) fn shards_of(keys: impl Iterator<Item = Key>) -> BTreeSet<u16> {
    keys.map(|key| shard_of(key) as u16).collect()
}

impl Outbox {
    /// Whether a link carries any of these shards. Messages change their link together with their shard.
    fn carries(&self, link: usize, shards: &BTreeSet<u16>) -> bool {
        shards.iter().any(|shard| self.routes.of_shard(*shard) == link)
    }
}

impl Shared {
    /// Waits for the earlier tells on the links that carry these shards, or on all links.
    pub(super) async fn flush(&self, shards: Option<&BTreeSet<u16>>, until: Until) -> Result<(), Error> {
        let (last, last_durable, needs_commit) = {
            let outbox = self.outbox.lock();
            let last_durable = if until == Until::Committed { outbox.last_committed_tell } else { 0 };
            (outbox.pushed, last_durable, outbox.uncovered_up_to(last_durable).next().is_some())
        };
        let _hurry = needs_commit.then(|| self.hurry_at_once());
        let waited_for = |outbox: &Outbox| -> Vec<usize> {
            let links = outbox.unconfirmed(last).chain(outbox.uncovered_up_to(last_durable));
            links.filter(|link| shards.is_none_or(|shards| outbox.carries(*link, shards))).collect()
        };
        self.unless_stuck(waited_for, self.confirmed(&waited_for)).await
    }

    /// Waits until no link is left to wait for.
    async fn confirmed(&self, waited_for: &(dyn Fn(&Outbox) -> Vec<usize> + Sync)) -> Result<(), Error> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            // Check this first: a loss is recorded before it counts as confirmed.
            let (confirmed, failed) = {
                let outbox = self.outbox.lock();
                (waited_for(&outbox).is_empty(), outbox.failed.clone())
            };
            self.report_loss("a flush")?;
            if confirmed {
                return Ok(());
            }
            if let Some(error) = failed {
                return Err(error);
            }
            changed.await;
        }
    }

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

    /// Waits until the messages pushed so far to the nodes of these shards are durable or abandoned. Other nodes do not delay it.
    pub(super) async fn until_shards_durable(&self, shards: &BTreeSet<u16>) {
        let last = self.outbox.lock().pushed;
        let _hurry = self.hurry_at_once();
        let is_released = || {
            let outbox = self.outbox.lock();
            !outbox.uncovered_up_to(last).any(|link| outbox.carries(link, shards))
        };
        link::when(self, is_released).await;
    }

    /// Waits until no message pushed so far is retained, because it is durable or was abandoned.
    async fn until_released(&self) -> Result<(), Error> {
        let last = self.outbox.lock().pushed;
        let waited_for = |outbox: &Outbox| -> Vec<usize> { outbox.uncovered_up_to(last).collect() };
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

    /// Like [`Shared::hurry_for_now`], but idle links ask without delay.
    fn hurry_at_once(&self) -> impl Drop {
        let hurry = self.hurry_for_now();
        self.durability.calls.fetch_add(1, SeqCst);
        self.wake_writers();
        hurry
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
