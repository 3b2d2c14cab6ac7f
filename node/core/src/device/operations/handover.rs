//! Stops a device with a last checkpoint when its node shuts down. The device resumes from that checkpoint wherever it
//! starts next.
//!
//! The device need not become idle first. From [`Device::hold_to_end`] on, its output is held. Once the checkpoint is
//! durable, the host exits, and its work since the cut is discarded: none of that work was visible outside.
//!
//! All devices of a node hold their output before the first one is cut. So a message sent between them before that is
//! in the receiver's checkpoint, and a later message has a sequence number in the sender's checkpoint, which ensures
//! that it arrives exactly once.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::device::running::checkpointer::{Checkpointer, Error};
use crate::device::running::{Device, Outlet};
use crate::membership::NotReplicated;

/// The delay before a failed last checkpoint is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The polling interval while the device has no host.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Device {
    /// Prepares for the node's shutdown. Workers now accept client asks even if their queues are long, because the
    /// queues may never get shorter. Commits stop waiting for replicas if the node has no lease.
    pub fn will_end(&self) {
        self.dispatcher.lock().link().segment().node().asks.fetch_add(1, SeqCst);
        if let Some(copies) = self.checkpointing.replicator() {
            copies.end();
        }
    }

    /// Holds all output from now on. Earlier output has been delivered once this returns.
    pub fn hold_to_end(&self) {
        let _carry = self.pump.hold();
        self.dispatcher.lock().journal.hold_to_end();
    }

    /// Makes the last checkpoint, after [`Device::hold_to_end`]. If the host has just exited, the checkpoint is made
    /// with the next host. Returns false, and logs the reason, if that did not succeed within `limit`, or if the host
    /// is down after `host_limit`.
    ///
    /// `spawn` must run a task until the node ends, because a checkpoint that has begun must continue after the timeout.
    pub async fn hand_over(
        self: Arc<Device>,
        outlet: Arc<dyn Outlet>,
        limit: Duration,
        host_limit: Duration,
        spawn: impl Fn(BoxFuture<'static, ()>),
    ) -> bool {
        let Some(checkpointer) = self.checkpointing.get() else { return false };
        let (mut why, began) = (String::from("its host was not up"), Instant::now());
        let (device, reason) = (&self, &mut why);
        let made = timeout(limit, async move {
            // A permanently failed device has nothing newer than its last checkpoint. A retirement that began before the
            // drain may finish now, and leaves nothing to store.
            while device.given_up().is_none() && !device.is_retired() {
                if !device.is_running() {
                    if began.elapsed() >= host_limit {
                        return false;
                    }
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                let (done, outcome) = oneshot::channel();
                let last = device.clone().make_last(checkpointer.clone(), outlet.clone());
                spawn(Box::pin(async move { drop(done.send(last.await)) }));
                match outcome.await {
                    Ok(Ok(())) => break,
                    Ok(Err(failed)) => *reason = failed.to_string(),
                    Err(_) => return false,
                }
                sleep(RETRY_PAUSE).await;
            }
            true
        });
        let made = made.await.unwrap_or(false);
        if !made {
            tracing::error!(
                device = self.name,
                "no last checkpoint within the time limit ({why}): work since the previous checkpoint is lost or \
                 repeated"
            );
        }
        made
    }

    async fn make_last(
        self: Arc<Device>,
        checkpointer: Arc<Checkpointer>,
        outlet: Arc<dyn Outlet>,
    ) -> Result<(), Error> {
        let _one = checkpointer.one.lock().await;
        self.dispatcher.lock().journal.set_last(true);
        match checkpointer.checkpoint(&self, &*outlet, None).await {
            Ok(()) => {}
            // The checkpoint is not replicated, but the next start still resumes from it.
            Err(alone @ Error::Replicator(NotReplicated::Alone(_))) => {
                tracing::warn!(device = self.name, "the last checkpoint: {alone}");
            }
            Err(failed) => {
                self.dispatcher.lock().journal.set_last(false);
                return Err(failed);
            }
        }
        // Set this under the lock, before another checkpoint can start.
        self.lifecycle.mark_handed_over();
        Ok(())
    }
}
