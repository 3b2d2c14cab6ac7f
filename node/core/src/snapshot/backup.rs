//! Takes the snapshot of a backup, and reads its checkpoints part by part. The node that receives the request coordinates.
//!
//! A backup consists of the pinned checkpoints of all devices and the cluster's replicated state. That state is read between `Pin`
//! and `Release`. If it shows that a device now runs on another node or in another term, the backup is aborted. No shard moves
//! meanwhile, because a move needs the nodes that run the devices, and all of them are held.

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, ranges};
use ringhold_storage::checkpoints::Checkpoints;
use ringhold_wire::wire::admin::{BackupBegun, BackupDevice};
use ringhold_wire::wire::{Code, Failed};
use tokio::time::{Instant, sleep, timeout_at};

use super::participant::IDLE_TIMEOUT;
use super::round::Round;
use super::{Snapshots, unexpected};
use crate::membership::{PinnedDevice, Purpose, SnapshotRequest, SnapshotResponse, SnapshotStep as Step};

/// How long a node or the quorum may take to answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const _: () = assert!(IDLE_TIMEOUT.as_secs() < CALL_TIMEOUT.as_secs());
/// How long reading a part may take.
const PART_TIMEOUT: Duration = Duration::from_secs(5);
/// The least pause before another attempt.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The longest that a backup may take to begin.
const BEGIN_TIMEOUT_MAX: Duration = Duration::from_secs(30);

impl Snapshots {
    /// Pins the newest checkpoints of all devices of the cluster at one moment.
    pub(crate) async fn back_up(&self, within: Duration) -> Result<BackupBegun, Failed> {
        let begun = self.attempt_backups(within.min(BEGIN_TIMEOUT_MAX)).await;
        begun.map_err(|failed| failed.context("no backup was made"))
    }

    async fn attempt_backups(&self, within: Duration) -> Result<BackupBegun, Failed> {
        let cluster = &self.router.cluster;
        let until = Instant::now() + within;
        // Check for a quorum first: without one no device commits anything, and each would merely seem slow.
        cluster.control().read(within / 2).await.map_err(no_quorum)?;
        let mut earlier = None;
        loop {
            let (state, mut held_since) = (cluster.state(), None);
            let nodes = state.devices.values().map(|device| device.node);
            let nodes = nodes.filter(|node| cluster.has_taken_part(&state, *node));
            let mut round = Round::new(self.random_id(), Purpose::Backup, nodes);
            let attempt = async {
                tokio::select! {
                    biased;
                    begun = self.attempt_backup(&mut round, &mut held_since) => begun,
                    failed = self.failover_since(&state) => Err(failed),
                }
            };
            let failed = match timeout_at(until, attempt).await {
                Ok(Ok(begun)) => return Ok(begun),
                Ok(Err(failed)) => failed,
                Err(_) => earlier.unwrap_or_else(|| {
                    let why = format!(
                        "not all nodes were ready for it within {} ms: try again, with a longer deadline",
                        within.as_millis()
                    );
                    Failed::new(Code::Unavailable, why)
                }),
            };
            self.close_everywhere(round.id, Purpose::Backup);
            // Moves, failovers and repairs end soon. Devices rest for as long as their commits were blocked.
            let pause = held_since.map_or(Duration::ZERO, |since| since.elapsed()).max(RETRY_INTERVAL);
            if matches!(failed.code(), Code::NoCheckpoints | Code::Internal) || Instant::now() + pause >= until {
                return Err(failed);
            }
            earlier = Some(failed);
            sleep(pause).await;
        }
    }

    /// Resolves once a device runs on another node than in `state`. An attempt may still be waiting for the dead node then.
    async fn failover_since(&self, state: &State) -> Failed {
        let control = self.router.cluster.control();
        loop {
            let (seen, now) = (control.changes(), control.state());
            for (number, device) in &state.devices {
                if now.devices.get(number).is_some_and(|moved| moved.node != device.node) {
                    return Failed::new(Code::Unavailable, format!("device {number} has just failed over: try again"));
                }
            }
            control.changed(seen).await;
        }
    }

    async fn attempt_backup(&self, round: &mut Round, held_since: &mut Option<Instant>) -> Result<BackupBegun, Failed> {
        self.step_everywhere(round, Step::Still).await?;
        let (cluster, began) = (&self.router.cluster, *held_since.insert(Instant::now()));
        for step in [Step::Hold, Step::Pin] {
            self.step_everywhere(round, step).await?;
        }
        let pinned: BTreeMap<NodeNumber, Vec<PinnedDevice>> =
            round.nodes.iter().map(|(node, reached)| (*node, reached.chains.clone())).collect();
        let at_us = self.router.network.wall_us();
        let state = cluster.control().read(CALL_TIMEOUT).await.map_err(no_quorum)?;
        let has_nothing = |node| !pinned.contains_key(&node) && !cluster.has_taken_part(&state, node);
        let devices = all_pinned(&state, &pinned, has_nothing)?;
        self.step_everywhere(round, Step::Release).await?;
        let held_us = began.elapsed().as_micros() as u64;

        let identity = state.cluster.clone().expect("a running node's cluster has been founded");
        let types = state.types().into_keys().map(|(name, layout_hash)| (name.into(), layout_hash)).collect();
        let mut agreed = State::clone(&state);
        // The used join tokens may be many, and a restored cluster does not need them.
        agreed.forget_tokens();
        let state = agreed.to_bytes().map_err(|why| Failed::new(Code::Internal, why.to_string()))?;
        tracing::info!(devices = devices.len(), held_us, "a backup has begun");
        Ok(BackupBegun {
            id: round.id,
            at_us,
            held_us,
            state,
            cluster_id: identity.id,
            cluster_name: identity.name,
            types,
            devices,
        })
    }

    /// Takes a step that every node must complete. The error lists the reason of each node that dropped out.
    async fn step_everywhere(&self, round: &mut Round, step: Step) -> Result<(), Failed> {
        self.step_all(round, step, CALL_TIMEOUT).await;
        if round.absent.is_empty() {
            return Ok(());
        }
        let is_reported = |code: &Code| round.absent.values().any(|failed| failed.code() == *code);
        let code = [Code::NoCheckpoints, Code::ShardsMoving, Code::Storage].into_iter().find(is_reported);
        let reasons: Vec<String> =
            round.absent.iter().map(|(node, failed)| self.of_node(*node, failed.clone()).text).collect();
        Err(Failed::new(code.unwrap_or(Code::Unavailable), reasons.join("; ")))
    }

    fn of_node(&self, node: NodeNumber, failed: Failed) -> Failed {
        match self.router.cluster.state().nodes.get(&node) {
            Some(member) => failed.context(format!("node `{}`", member.name)),
            None => failed.context(format!("node {node}")),
        }
    }

    /// Fetches one part of a device's pinned checkpoint from the node that runs the device. Returns `None` after the last.
    pub(crate) async fn backup_part(
        &self,
        id: u64,
        node: NodeNumber,
        device: DeviceNumber,
        number: u64,
    ) -> Result<Option<Vec<u8>>, Failed> {
        match self.ask(node, SnapshotRequest::Part { id, device, number }, PART_TIMEOUT).await {
            Ok(SnapshotResponse::Part(item)) => Ok(item),
            Ok(_) => Err(unexpected()),
            Err(failed) => Err(self.of_node(node, failed)),
        }
    }

    /// Reads such a part on this node.
    pub(super) async fn read_part(
        &self,
        id: u64,
        device: DeviceNumber,
        number: u64,
    ) -> Result<Option<Vec<u8>>, Failed> {
        let mut chain = self.pins.chain(id, device)?.lock_owned().await;
        let Some(place) = self.router.routes.place_of(device) else {
            return Err(Failed::new(Code::NotFound, format!("device {device} no longer runs there")));
        };
        // The read completes even if this request is cancelled.
        let read = move |store: &Checkpoints, _: &str| {
            // The disk may have filled up since the backup began.
            store.keep_readable().map_err(|why| Failed::new(Code::Storage, why.to_string()))?;
            chain.item(number)
        };
        self.router.devices()[place].checkpointing.on_store(read).await
    }
}

fn no_quorum(error: ringhold_cluster::control::Error) -> Failed {
    Failed::new(Code::NoQuorum, error.to_string())
}

/// Returns the devices of a backup, provided that each was pinned by the node that runs it in `state`, in its current term.
/// `has_nothing` tells whether a node has never started its devices.
fn all_pinned(
    state: &State,
    pinned: &BTreeMap<NodeNumber, Vec<PinnedDevice>>,
    has_nothing: impl Fn(NodeNumber) -> bool,
) -> Result<Vec<BackupDevice>, Failed> {
    let of = |(number, device): (&DeviceNumber, &ringhold_cluster::state::Device)| {
        let described = |checkpoint, bytes| BackupDevice {
            device: *number,
            name: device.about.name.clone(),
            kind: device.about.kind.clone(),
            shards: ranges(state.shards_of(*number)),
            node: device.node,
            checkpoint,
            bytes,
        };
        if has_nothing(device.node) {
            return Ok(described(None, 0));
        }
        let by = pinned.get(&device.node).and_then(|of_it| of_it.iter().find(|pinned| pinned.device == *number));
        match by.filter(|pinned| pinned.term == device.term) {
            Some(pinned) => Ok(described(pinned.checkpoint, pinned.bytes)),
            None => Err(Failed::new(
                Code::Unavailable,
                format!(
                    "device {number} (`{}`) has just started on node {} or does not run there yet; try again",
                    device.about.name, device.node
                ),
            )),
        }
    };
    state.devices.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::state::{Device, sample};

    use super::*;

    #[test]
    fn each_device_is_pinned_by_the_node_that_runs_it_in_its_term() {
        let about = |name| sample::device(name, "cpu");
        let mut state = State::default();
        state.devices.insert(0, Device::new(1, about("a")));
        state.devices.insert(1, Device { term: 4, ..Device::new(2, about("b")) });
        let pin = |device, term| PinnedDevice { device, term, checkpoint: Some((9, 99)), bytes: 5 };
        let pins = |one: Vec<PinnedDevice>, two: Vec<PinnedDevice>| BTreeMap::from([(1, one), (2, two)]);
        let all_pinned = |pinned: &BTreeMap<_, _>| super::all_pinned(&state, pinned, |_| false);
        let all = all_pinned(&pins(vec![pin(0, 1)], vec![pin(1, 4)])).unwrap();
        assert_eq!(all.iter().map(|device| (device.device, device.node)).collect::<Vec<_>>(), [(0, 1), (1, 2)]);
        // The device has failed over, and its new node has not pinned it in the new term.
        assert!(all_pinned(&pins(vec![pin(0, 1)], vec![pin(1, 3)])).is_err());
        assert!(all_pinned(&pins(vec![pin(0, 1), pin(1, 4)], vec![])).is_err());
        let error = all_pinned(&BTreeMap::from([(1, vec![pin(0, 1)])])).unwrap_err().text;
        assert!(error.contains("device 1 (`b`)") && error.contains("try again"), "{error}");
        let all = super::all_pinned(&state, &BTreeMap::from([(1, vec![pin(0, 1)])]), |node| node == 2).unwrap();
        assert_eq!((all.len(), all[1].checkpoint), (2, None), "it has never run");
    }
}
