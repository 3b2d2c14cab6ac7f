//! Waiting until no actor of the cluster has anything left to do.
//!
//! A message may travel between nodes for as long as it likes, and is seen on neither of two that are looked at one after the other. So
//! all nodes are looked at in rounds. In each, a node must be idle, with nothing in flight from it, and then says how many messages it
//! has handled. Once these numbers are the same in three rounds, nothing was under way in the second: what a node had sent before it
//! gave its number for the first time had arrived when it was idle in the second round, and its receiver would have had to handle it
//! before it was idle in the third (F. Mattern, "Algorithms for distributed termination detection", 1987).
//!
//! Failures bring work that is in no queue: a device starts from a checkpoint, or is sent again what its node has lost. So a node
//! is not idle while a device is due to start there, or while it retains messages for another device. It knows of the first from the
//! agreed state, so the rounds count only if all nodes have applied the same entries of the log throughout.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_cluster::failpoint;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_kernels::outbox::SHARDS;
use ringhold_wire::wire::{DeviceState, DeviceStatus, Request, Response, Settled};
use tokio::time::{Instant, sleep, timeout};

use super::Admin;
use crate::device::Device;
use crate::membership::shards::ShardSet;
use crate::runtime::failpoint::Failpoint;

/// How many rounds have to agree.
const ROUNDS: u32 = 3;
/// The pause after a round in which something was under way.
const PAUSE: Duration = Duration::from_millis(2);

/// What a round has found in which all nodes were idle.
#[derive(PartialEq)]
struct Round {
    /// The last entry of the log that all had applied.
    applied: u64,
    /// How many messages each had handled.
    handled: BTreeMap<NodeNumber, u64>,
}

/// A node was busy, or did not answer. It had so many messages in its queues, as far as is known.
struct NotIdle {
    queued: u64,
}

impl Admin {
    /// Waits until all nodes are idle, for at most `limit`. With a limit of zero, only this node is looked at, once: so nodes ask each
    /// other.
    pub(super) async fn settle(&self, limit: Duration) -> Settled {
        let started = Instant::now();
        let left = || limit.saturating_sub(started.elapsed());
        // A node that is about to end does not wait for this.
        let ends = || self.router.draining.load(SeqCst);
        // A client learns that an ask was admitted from its answer, which may be long in coming.
        self.router.sessions.all().iter().for_each(|session| session.writer.notify_one());
        let (mut before, mut agree) = (None, 0);
        loop {
            let here = self.router.settle(left(), ends).await;
            failpoint!(Failpoint::SettlesAlone => return here);
            let (settled, queued) = if !here.settled || limit.is_zero() || self.is_alone() {
                (here.settled && self.look_here().await.is_ok(), here.queued)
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

    /// Looks at every node that runs devices, once; also at those behind a busy one, which may wait for their checkpoints.
    async fn round(&self) -> Result<Round, NotIdle> {
        let cluster = &self.router.cluster;
        let (applied, state) = cluster.control().state_at();
        let applied = applied.unwrap_or(0);
        let is_other = |node: &NodeNumber| *node != cluster.number() && state.devices_of(*node).next().is_some();
        let mut looks = Vec::new();
        for node in state.nodes.keys().copied().filter(is_other) {
            match cluster.ask_node(node, Request::Owners).await {
                Ok(Response::Owners(owners)) if owners.version == applied => {
                    looks.push((node, self.look_at(node).await))
                }
                // It may be dead, and has nothing to do.
                Err(_) | Ok(Response::Failed(_)) if !has_shards(&state, node) => {}
                _ => return Err(NotIdle { queued: 0 }),
            }
        }
        looks.push((cluster.number(), self.look_here().await));
        let queued = looks.iter().filter_map(|(_, look)| Some(look.as_ref().err()?.queued)).sum();
        let handled: Option<_> = looks.into_iter().map(|(node, look)| Some((node, look.ok()?))).collect();
        handled.map(|handled| Round { applied, handled }).ok_or(NotIdle { queued })
    }

    /// Returns how many messages another node has handled, if it is idle.
    async fn look_at(&self, node: NodeNumber) -> Result<u64, NotIdle> {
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

    /// Does the same for this node. It is idle if it has nothing to do, nothing on its way to others, and nothing that a failure has
    /// left or a move holds back.
    async fn look_here(&self) -> Result<u64, NotIdle> {
        let router = &self.router;
        // This queues what is due to a device that has changed its node.
        router.follow();
        let state = router.cluster.state();
        // Without its lease, the node cannot know that its devices do not run elsewhere by now.
        let knows = self.is_alone() || router.cluster.lease().is_some_and(|lease| lease.holds());
        let all: ShardSet = (0..SHARDS).collect();
        let waits = router.routes.is_starting_devices()
            || router.routes.present().any(|device| {
                has_failed(device, &state) || device.gateway.lock().journal.unnumbered.has_deferred(&all)
            });
        let here = router.settle(Duration::ZERO, || false).await;
        match knows && !waits && here.settled && router.lanes.are_empty() && self.secure_sent(&state) {
            true => Ok(router.routes.present().map(|device| device.gateway.lock().totals().finished).sum()),
            false => Err(NotIdle { queued: here.queued }),
        }
    }

    /// Asks for a checkpoint where a device has taken messages of committed actors that its last one lacks. Returns whether all that
    /// this node's devices have sent is in the checkpoints of its receivers, so that no failure makes them send it again.
    fn secure_sent(&self, state: &State) -> bool {
        let others = state.devices.iter().filter(|(_, other)| has_shards(state, other.node)).map(|(number, _)| *number);
        let others: Vec<DeviceNumber> = others.collect();
        let mut is_secure = true;
        for device in self.router.routes.present() {
            let gateway = device.gateway.lock();
            if state.devices.keys().any(|from| gateway.covered_from(*from) < gateway.lanes.taken(*from)) {
                device.checkpointing.hurry();
            }
            is_secure &= others.iter().all(|to| gateway.lanes.kept_after(*to, 0).next().is_none());
        }
        is_secure
    }
}

/// Returns whether a device with shards was given up, and may have left messages in its checkpoint.
fn has_failed(device: &Device, state: &State) -> bool {
    let is_given_up = |status: DeviceStatus| status.state == DeviceState::Failed && status.checkpoints.is_some();
    !device.is_running() && is_given_up(device.status()) && state.shards_of(device.number).next().is_some()
}

fn has_shards(state: &State, node: NodeNumber) -> bool {
    state.devices_of(node).any(|(device, _)| state.shards_of(device).next().is_some())
}
