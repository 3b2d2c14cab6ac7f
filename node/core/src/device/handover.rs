//! How a device that makes checkpoints stops with its node: with a last checkpoint, from which it resumes wherever it starts
//! next.
//!
//! It need not become idle for that. From [`Device::hold_to_end`] on, its output is held. Once the checkpoint is durable, its
//! host ends, and what it has done since the cut is dropped: none of that was visible outside. All devices of a node hold their
//! output before the first one is cut. So what one had sent to another before is in the other's checkpoint, and what it sends
//! later has a sequence number in its own checkpoint, so that it arrives once.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::checkpointer::{Checkpointer, Error};
use super::{Device, Outlet};
use crate::membership::NotReplicated;

/// The pause before a last checkpoint that failed is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a device without a host is polled.
const LOOK_EVERY: Duration = Duration::from_millis(2);

impl Device {
    /// Prepares for the end of the node: workers take what clients have asked even if their queues are long, because these may
    /// never get shorter; and copies are not waited for any more if the node has no lease.
    pub fn will_end(&self) {
        self.gateway.lock().link().segment().node().asks.fetch_add(1, SeqCst);
        if let Some(copies) = self.checkpointing.replicator() {
            copies.end();
        }
    }

    /// Holds all output from now on. Earlier output has been delivered once this returns.
    pub fn hold_to_end(&self) {
        let _carry = self.pump.hold();
        self.gateway.lock().journal.hold_to_end();
    }

    /// Makes the last checkpoint, after [`Device::hold_to_end`]. If the host has just ended, the checkpoint is made with the next
    /// one. Returns false, and logs why, if that was not possible within `limit`.
    pub async fn hand_over(self: Arc<Device>, outlet: Arc<dyn Outlet>, limit: Duration) -> bool {
        let Some(checkpointer) = self.checkpointing.get() else { return false };
        let mut why = String::from("its host was not up");
        let made = timeout(limit, async {
            // A device that was given up has nothing newer than its last checkpoint.
            while self.given_up().is_none() {
                if !self.is_running() {
                    sleep(LOOK_EVERY).await;
                    continue;
                }
                // In a task of its own: once begun, it must run to its end, even if the time is up.
                let last = tokio::spawn(self.clone().make_last(checkpointer.clone(), outlet.clone()));
                match last.await.unwrap_or_else(|ended| std::panic::resume_unwind(ended.into_panic())) {
                    Ok(()) => return,
                    Err(failed) => why = failed.to_string(),
                }
                sleep(RETRY_PAUSE).await;
            }
        });
        let made = made.await.is_ok();
        if !made {
            tracing::error!(
                device = self.name,
                "no last checkpoint within the time limit ({why}): what was done since the previous one is lost, or done again"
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
        self.gateway.lock().journal.set_last(true);
        match checkpointer.checkpoint(&self, &*outlet, None).await {
            Ok(()) => {}
            // The next start resumes from it all the same.
            Err(alone @ Error::Replicator(NotReplicated::Alone(_))) => {
                tracing::warn!(device = self.name, "the last checkpoint: {alone}");
            }
            Err(failed) => {
                self.gateway.lock().journal.set_last(false);
                return Err(failed);
            }
        }
        // Before another checkpoint can start.
        self.lifecycle.mark_handed_over();
        Ok(())
    }
}
