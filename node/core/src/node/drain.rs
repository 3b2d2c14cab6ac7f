//! Graceful shutdown of a node, as on `SIGTERM`.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_wire::network::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::device::LEAVE_TIMEOUT;

use super::{Drained, Node};

/// The time reserved for the last checkpoints, however long pending asks take. At most half of the drain timeout is
/// reserved.
const LAST_CHECKPOINT: Duration = Duration::from_secs(5);
/// How long a device may take to stop after its last checkpoint. Its host is killed after the first half.
pub(super) const STOP_TIMEOUT: Duration = LEAVE_TIMEOUT.saturating_mul(2);

impl Node {
    /// Drains the node: it stops accepting messages, answers pending asks, and shuts down. Actors resume from the last
    /// checkpoint, here or on another node. Without checkpoints, the node first waits for the actors to finish their
    /// work. After the drain timeout the node shuts down regardless.
    pub fn drain(self) -> BoxFuture<'static, Drained> {
        Box::pin(async move {
            let started = Instant::now();
            let left = |limit: Duration| limit.saturating_sub(started.elapsed());
            self.router.draining.store(true, SeqCst);
            self.cluster.prepare_to_end().await;
            self.router.devices().iter().for_each(|device| device.will_end());
            // With checkpoints, actors that keep themselves busy continue from the last one, and the node does not wait
            // for them.
            let hands_over = self.migrator.hands_over();
            let kept_back = if hands_over { LAST_CHECKPOINT.min(self.drain_timeout / 2) } else { Duration::ZERO };
            let drained = self.server.finish(self.drain_timeout - kept_back).await;
            // Anything accepted from here on would not be in the last checkpoint.
            self.cluster.close();
            let answered = started.elapsed();
            let finished = match hands_over {
                true => self.migrator.hand_over(left(self.drain_timeout), self.drain_timeout).await,
                false => self.router.settled(left(self.drain_timeout)).await,
            };
            let finished_after = started.elapsed();
            let limit = match hands_over && finished {
                true => STOP_TIMEOUT,
                false => left(self.drain_timeout).max(Duration::from_secs(1)),
            };
            let (in_order, nothing_runs) = self.stop_devices(limit).await;
            tracing::info!(
                answered_ms = answered.as_millis(),
                finished_ms = (finished_after - answered).as_millis(),
                ended_ms = (started.elapsed() - finished_after).as_millis(),
                "the node's devices have ended"
            );
            let leave = async {
                self.cluster.end(nothing_runs).await;
                self.server.close().await;
            };
            self.shut_down(leave).await;
            Drained {
                complete: drained.complete && finished && in_order,
                unanswered: drained.unanswered,
                took: started.elapsed(),
            }
        })
    }

    /// Stops the devices. Returns whether they have ended within `limit`, and whether they have ended at all.
    pub(super) async fn stop_devices(&self, limit: Duration) -> (bool, bool) {
        for device in self.router.devices() {
            device.stop();
        }
        let ended = async || {
            for device in self.router.devices() {
                device.ended().await;
            }
        };
        let in_order = timeout(limit, ended()).await.is_ok();
        // Workers with a stuck handler never exit, so they are killed along with the tasks.
        if !in_order && self.router.devices().iter().filter(|device| device.leave()).count() > 0 {
            return (false, timeout(LEAVE_TIMEOUT, ended()).await.is_ok());
        }
        (in_order, in_order)
    }

    /// Ends the node's tasks, and then awaits `leave`, which ends its membership and closes its port.
    pub(super) async fn shut_down(&self, leave: impl Future<Output = ()>) {
        self.tasks.shutdown().await;
        self.router.devices().iter().for_each(|device| device.checkpointing.stop_replicating());
        self.router.give_up_lanes();
        leave.await;
        if let Err(e) = self.storage.dead_letters.flush() {
            tracing::error!("cannot flush the dead letters: {e}");
        }
    }
}
