//! Stops a node for a deploy, together with all other nodes.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_cluster::failpoint;
use ringhold_cluster::state::{State, SwitchStep};
use ringhold_wire::network::BoxFuture;
use ringhold_wire::wire::program::RevisionSource;
use tokio::time::{Instant, sleep, timeout};

use super::phase::{Event, Phase};
use crate::messaging::SETTLE_INTERVAL;
use crate::node::Node;
use crate::node::drain::STOP_TIMEOUT;
use crate::runtime::failpoint::Failpoint;

/// The least time for delivering messages, and for the last checkpoints. Unlike a drain, a switch is not about to be killed.
const STEP_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// How long all nodes wait for a device whose host is down. The revision that is being replaced may be what keeps it down.
const HOST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node waits for its lanes if a device has failed over during the switch. That device starts only afterwards, and messages
/// for it may block a lane.
const FAILOVER_PATIENCE: Duration = Duration::from_millis(500);
/// How long a leader stays after the switch is complete, so that the other nodes learn of that without an election.
const LEADER_LINGER: Duration = Duration::from_millis(20);

impl Node {
    /// Resolves once the cluster has activated another revision. Call [`Node::switch`] then.
    #[doc(hidden)]
    pub async fn deploy_begun(&self) {
        if self.preparer.is_none() {
            return std::future::pending().await;
        }
        self.cluster.switch_begun().await;
    }

    /// Stops the node, so that its [`Deployer`](super::Deployer) can start it with the deployed revision. Every wait has a
    /// timeout, because the next start completes the node's part in any case.
    #[doc(hidden)]
    pub fn switch(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(preparer) = self.preparer.clone() else { return };
            let state = self.cluster.switch_begun().await;
            let wanted = state.current_source().filter(|source| source.is_deployed);
            if let Some(wanted) = &wanted {
                tracing::info!("the node switches to revision {}", wanted.revision.number);
            }
            preparer
                .deployer
                .step(Event::Switches { wanted: wanted.clone().map(Box::new), planned: preparer.planned.clone() });
            let was_up = matches!(preparer.deployer.memory.lock().phase, Phase::Switching { was_up: true, .. });
            // A device that has not come up may never make its last checkpoint.
            let limit = if was_up { self.drain_timeout.max(STEP_TIMEOUT_MIN) } else { self.drain_timeout };
            tokio::select! {
                biased;
                why = self.dismissed() => tracing::warn!("{why}"),
                is_complete = self.stop_with_others(&state, wanted.filter(|_| was_up), limit) => {
                    preparer.deployer.memory.lock().is_stop_incomplete = was_up && !is_complete;
                }
            }
            let now = self.cluster.state();
            if now.deployed_revision() != state.deployed_revision() {
                let retracted = now.current_source().filter(|source| source.is_deployed);
                preparer.deployer.step(Event::Wants(retracted.map(Box::new)));
            }
            let leave = async {
                self.cluster.end_for_restart().await;
                self.server.close_for_restart().await;
            };
            self.shut_down(leave).await;
        })
    }

    /// Returns whether all messages have been delivered or are in the last checkpoints. `limit` applies to each of those two steps.
    /// If the revision `checked` cannot load the actors of those checkpoints, the deploy is retracted.
    async fn stop_with_others(&self, before: &State, checked: Option<RevisionSource>, limit: Duration) -> bool {
        let began = Instant::now();
        failpoint!(Failpoint::ReportsStopEarly => {
            self.cluster.report_step(SwitchStep::Stopped).await;
            sleep(Duration::from_secs(self.cluster.number().into())).await;
        });
        self.router.draining.store(true, SeqCst);
        self.server.pause_clients().await;
        let has_sent = timeout(limit, self.hold_output(before)).await.is_ok();
        if !has_sent {
            tracing::error!("some messages for other nodes have not arrived within {} s", limit.as_secs());
        }
        let mut waits_for_others = true;
        failpoint!(Failpoint::SwitchesAlone => waits_for_others = false);
        if waits_for_others {
            self.await_step(SwitchStep::Holding, limit).await;
        }
        let held = began.elapsed();
        self.cluster.close();
        self.router.devices().iter().for_each(|device| device.will_end());
        let has_stored = self.migrator.hand_over(limit, HOST_TIMEOUT).await;
        let stored = began.elapsed();
        self.stop_devices(STOP_TIMEOUT).await;
        // No node starts before this one has reported its stop.
        if let Some((preparer, wanted)) = self.preparer.as_ref().zip(checked)
            && let Some(retraction) = preparer.check_again(wanted, before).await
        {
            tracing::warn!("the nodes return to the previous revision: {}", retraction.refusal);
            let _ = timeout(limit, self.cluster.retract(retraction)).await;
        }
        // Until then, other nodes need this one for their quorum and their replicas.
        self.await_step(SwitchStep::Stopped, limit).await;
        if self.cluster.leads() && before.nodes.len() > 1 {
            sleep(LEADER_LINGER).await;
        }
        tracing::info!(
            held_ms = held.as_millis(),
            stored_ms = (stored - held).as_millis(),
            stopped_ms = (began.elapsed() - stored).as_millis(),
            "the node has stopped the previous revision"
        );
        has_sent && has_stored
    }

    /// Holds the output of all devices, and waits until their earlier messages have reached the other nodes.
    async fn hold_output(&self, before: &State) {
        // The cluster agrees on no further move, but cancelling one needs the devices' output.
        while self.migrator.is_moving() {
            sleep(SETTLE_INTERVAL).await;
        }
        self.router.follow();
        self.router.routes.present().for_each(|device| device.hold_to_end());
        // A checkpoint that has begun still releases its output.
        for device in self.router.routes.present().cloned().collect::<Vec<_>>() {
            drop(device.checkpointing.hold().await);
        }
        let mut failed_over_at = None;
        loop {
            let state = self.cluster.state();
            if state.nodes.keys().any(|node| state.times_given_up(*node) > before.times_given_up(*node)) {
                failed_over_at.get_or_insert_with(Instant::now);
            }
            let is_blocked = failed_over_at.is_some_and(|at: Instant| at.elapsed() >= FAILOVER_PATIENCE);
            let has_sent = self.router.lanes.are_empty_to(|node| state.awaits_stop_of(node));
            if is_blocked || has_sent && !self.migrator.is_moving() {
                return;
            }
            sleep(SETTLE_INTERVAL).await;
        }
    }

    /// Reports a step, and waits until all nodes have reached it.
    async fn await_step(&self, step: SwitchStep, limit: Duration) {
        let reached = async {
            self.cluster.report_step(step).await;
            self.cluster.until(|state| state.all_have_reached(step)).await;
        };
        if timeout(limit.max(STEP_TIMEOUT_MIN) * 2, reached).await.is_err() {
            tracing::warn!(?step, "the node continues its switch, although not all nodes have reached this step");
        }
    }
}
