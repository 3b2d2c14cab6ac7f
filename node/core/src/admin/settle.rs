//! Waits until no actor of the cluster has any work left.
//!
//! A message can be in flight between nodes for any time, so polling two nodes in turn may miss it on both. All nodes are
//! therefore polled in rounds. In each round, a node must be idle with nothing in flight from it, and then reports how many
//! messages it has handled. If these counts are equal in three rounds, nothing was in flight during the second: every message
//! that a node sent before its first report had arrived by its second, and the receiver would have had to handle the message
//! before being idle in the third (F. Mattern, "Algorithms for distributed termination detection", 1987).
//!
//! Failures create work that is in no queue: a device restarts from a checkpoint, or lost messages are resent to it. So a node
//! is not idle while a device is due to start there, or while it retains messages for another device. It learns of the first
//! case from the replicated state, so rounds count only if all nodes have applied the same log entries throughout.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::outbox::SHARDS;
use ringhold_cluster::failpoint;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_wire::wire::{DeviceState, DeviceStatus, Request, Response, Settled};
use tokio::time::{Instant, sleep, timeout};

use super::Admin;
use crate::device::Device;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// How many rounds have to agree.
const ROUNDS: u32 = 3;
/// The pause after a round in which a node was busy.
const PAUSE: Duration = Duration::from_millis(2);

/// The result of a round in which all nodes were idle.
#[derive(PartialEq)]
struct Round {
    /// The last entry of the log that all had applied.
    applied: u64,
    /// How many messages each had handled.
    handled: BTreeMap<NodeNumber, u64>,
}

/// A node was busy, or did not answer. `queued` counts the messages that are known to be queued.
struct NotIdle {
    queued: u64,
}

impl Admin {
    /// Waits until all nodes are idle, for at most `limit`. With a limit of zero, only this node is checked, once. Nodes
    /// poll each other that way.
    pub(super) async fn settle(&self, limit: Duration) -> Settled {
        let started = Instant::now();
        let left = || limit.saturating_sub(started.elapsed());
        // A stopping node does not wait for this.
        let ends = || self.router.draining.load(SeqCst);
        // A client learns that an ask was admitted from its answer, which may take a long time.
        self.router.sessions.all().iter().for_each(|session| session.writer.notify_one());
        let (mut before, mut agree) = (None, 0);
        loop {
            let here = self.router.settle(left(), ends).await;
            failpoint!(Failpoint::SettlesAlone => return here);
            let (settled, queued) = if !here.settled || limit.is_zero() || self.is_alone() {
                (here.settled && self.poll_local().await.is_ok(), here.queued)
            } else {
                match timeout(left(), self.round()).await.unwrap_or(Err(NotIdle { queued: 0 })) {
                    Ok(round) => {
                        agree = if before.as_ref() == Some(&round) { agree + 1 } else { 1 };
                        before = Some(round);
                        (agree == ROUNDS, 0)
                    }
                    Err(NotIdle { queued }) => {
                        (before, agree) = (None, 0);
                        (false, queued)
                    }
                }
            };
            let waited = started.elapsed();
            if settled || waited >= limit || ends() {
                return Settled { settled, queued, waited_ms: waited.as_millis() as u64 };
            }
            if agree == 0 {
                sleep(PAUSE).await;
            }
        }
    }

    fn is_alone(&self) -> bool {
        self.router.cluster.state().nodes.len() <= 1
    }

    /// Polls every node that runs devices. It continues past a busy node, which may be waiting for the others' checkpoints.
    async fn round(&self) -> Result<Round, NotIdle> {
        let cluster = &self.router.cluster;
        let (applied, state) = cluster.control().state_at();
        let applied = applied.unwrap_or(0);
        let is_other = |node: &NodeNumber| *node != cluster.number() && state.devices_of(*node).next().is_some();
        let mut polls = Vec::new();
        for node in state.nodes.keys().copied().filter(is_other) {
            match cluster.ask_node(node, Request::Owners).await {
                Ok(Response::Owners(owners)) if owners.version == applied => {
                    polls.push((node, self.poll_remote(node).await))
                }
                // It may be dead, and has nothing to do.
                Err(_) | Ok(Response::Failed(_)) if !has_shards(&state, node) => {}
                _ => return Err(NotIdle { queued: 0 }),
            }
        }
        polls.push((cluster.number(), self.poll_local().await));
        let queued = polls.iter().filter_map(|(_, poll)| Some(poll.as_ref().err()?.queued)).sum();
        let handled: Option<_> = polls.into_iter().map(|(node, poll)| Some((node, poll.ok()?))).collect();
        handled.map(|handled| Round { applied, handled }).ok_or(NotIdle { queued })
    }

    /// Returns how many messages another node has handled, if it is idle.
    async fn poll_remote(&self, node: NodeNumber) -> Result<u64, NotIdle> {
        let ask = |request| self.router.cluster.ask_node(node, request);
        match ask(Request::Settle { timeout_ms: 0 }).await {
            Ok(Response::Settled(there)) if there.settled => {}
            Ok(Response::Settled(there)) => return Err(NotIdle { queued: there.queued }),
            _ => return Err(NotIdle { queued: 0 }),
        }
        match ask(Request::Devices).await {
            Ok(Response::Devices(devices)) => Ok(devices.iter().map(|device| device.handled).sum()),
            _ => Err(NotIdle { queued: 0 }),
        }
    }

    /// Returns how many messages this node has handled, if it is idle: nothing is queued, in flight to other nodes, left over
    /// from a failure or held back by a migration.
    async fn poll_local(&self) -> Result<u64, NotIdle> {
        let router = &self.router;
        // Queues the retained messages for devices that have moved to another node.
        router.follow();
        let state = router.cluster.state();
        // Without its lease, the node cannot know that its devices do not run elsewhere by now.
        let knows = self.is_alone() || router.cluster.lease().is_some_and(|lease| lease.holds());
        let all: ShardSet = (0..SHARDS).collect();
        let waits = router.routes.is_starting_devices()
            || router.routes.present().any(|device| {
                has_failed(device, &state) || device.dispatcher.lock().journal.unnumbered.has_deferred(&all)
            });
        let here = router.settle(Duration::ZERO, || false).await;
        if knows && !waits && here.settled && router.lanes.are_empty() && self.secure_sent(&state) {
            Ok(router.routes.present().map(|device| device.dispatcher.lock().totals().finished).sum())
        } else {
            Err(NotIdle { queued: here.queued })
        }
    }

    /// Requests a checkpoint of each device whose last one lacks messages from committed actors. Returns whether the receivers'
    /// checkpoints cover every message that this node's devices have sent, so that no failure can cause a resend.
    fn secure_sent(&self, state: &State) -> bool {
        let others = state.devices.iter().filter(|(_, other)| has_shards(state, other.node)).map(|(number, _)| *number);
        let others: Vec<DeviceNumber> = others.collect();
        let mut is_secure = true;
        for device in self.router.routes.present() {
            let dispatcher = device.dispatcher.lock();
            if state.devices.keys().any(|from| dispatcher.covered_from(*from) < dispatcher.lanes.taken(*from)) {
                device.checkpointing.hurry();
            }
            is_secure &= others.iter().all(|to| dispatcher.lanes.kept_after(*to, 0).next().is_none());
        }
        is_secure
    }
}

/// Returns whether a device with shards was declared dead, and may have left messages in its checkpoint.
fn has_failed(device: &Device, state: &State) -> bool {
    let is_given_up = |status: DeviceStatus| status.state == DeviceState::Failed && status.checkpoints.is_some();
    !device.is_running() && is_given_up(device.status()) && state.shards_of(device.number).next().is_some()
}

fn has_shards(state: &State, node: NodeNumber) -> bool {
    state.devices_of(node).any(|(device, _)| state.shards_of(device).next().is_some())
}
