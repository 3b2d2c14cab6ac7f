//! Backups of a whole cluster while it runs: `ringhold cluster backup`.
//!
//! A backup is what a simultaneous power failure of all machines would leave: the newest durable checkpoint of each
//! device, with the state that the cluster has agreed on. Whatever the moment, all devices recover from it with the
//! guarantees of any recovery, since no device sends out anything that depends on state that is not durable yet
//! (`docs/recovery.md`). A backup therefore only needs one common moment:
//!
//! | | the node that was asked | each node that runs devices |
//! |---|---|---|
//! | 1 | asks all to hold | no checkpoint is in progress or starts; no shard is about to move |
//! | 2 | once **all** hold: asks all to pin | pins the newest checkpoint of each device that it holds |
//! | 3 | reads the state that the cluster has agreed on | |
//! | 4 | asks all to continue | continues, and reports whether it has held until now |
//! | 5 | | returns the pinned checkpoints, part by part |
//!
//! **Why this is one moment.** Nothing becomes durable between the last answer of step 1 and the first request of step
//! 4. The agreed state of step 3 is read after everything is pinned: it shows whether a device runs on another node by
//! now, or in another term, and the backup is then aborted. No shard moves meanwhile, since that would need the nodes
//! that run the devices, and they are all holding.
//!
//! A node holds for at most [`HOLD_LIMIT`](sessions); one that continues by itself reports so in step 4.

mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringhold_cluster::state::{DeviceNumber, NodeNumber, State};
use ringhold_wire::wire::Failed;
use ringhold_wire::wire::admin::{BackupBegun, BackupDevice};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::membership::{BackupRequest, BackupResponse, Cluster, PinnedDevice};
use crate::messaging::Router;
use crate::migration::Migrator;
use sessions::{BackupSessions, HOLD_LIMIT, Hold};

/// How long a node may take until no checkpoint is in progress and no shard is about to move.
const STILL_LIMIT: Duration = Duration::from_secs(2);
/// How long a node may take to report that, and for any other request while a backup begins.
const ASK_LIMIT: Duration = Duration::from_secs(3);
/// How long reading a part may take.
const PART_LIMIT: Duration = Duration::from_secs(5);
/// Why a node cannot hold its devices while one of them gives or takes shards, and how soon it is asked again.
const MOVES: &str = "shards are about to move on that node";
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The longest that a backup may take to begin.
const BEGIN_LIMIT_MAX: Duration = Duration::from_secs(30);
const _: () = assert!(STILL_LIMIT.as_secs() < ASK_LIMIT.as_secs() && ASK_LIMIT.as_secs() < HOLD_LIMIT.as_secs());

/// Takes part in backups. Clones share their state.
#[derive(Clone)]
pub struct Backups {
    router: Arc<Router>,
    migrator: Arc<Migrator>,
    /// The devices held and the checkpoints pinned for backups.
    sessions: Arc<BackupSessions>,
}

impl Backups {
    pub fn new(router: Arc<Router>, migrator: Arc<Migrator>) -> Backups {
        Backups { router, migrator, sessions: Arc::default() }
    }

    /// Returns whether a backup is being made of this node's devices.
    pub(super) fn is_under_way(&self) -> bool {
        self.sessions.is_any()
    }

    /// Pins the newest checkpoints of all devices of the cluster at one moment.
    pub(super) async fn back_up(&self, cluster: &Arc<Cluster>, within: Duration) -> Result<BackupBegun, Failed> {
        let within = within.min(BEGIN_LIMIT_MAX);
        let no_backup = |why: String| Failed::text(format!("no backup was made: {why}"));
        // Check for a majority first: without one no device commits anything, and each would merely seem slow.
        let state =
            cluster.control().read(ASK_LIMIT.min(within / 2)).await.map_err(|why| no_backup(why.to_string()))?;
        let nodes = state.devices.values().map(|device| device.node);
        let nodes: BTreeSet<NodeNumber> = nodes.filter(|node| cluster.has_taken_part(&state, *node)).collect();
        let until = Instant::now() + within;
        loop {
            let mut id = [0; 8];
            self.router.network.random(&mut id);
            let id = u64::from_le_bytes(id);
            let why = match timeout_at(until, self.begin_backup(cluster, id, &nodes)).await {
                Ok(Ok(begun)) => return Ok(begun),
                Ok(Err(why)) => why,
                Err(_) => format!("not all nodes were ready for it within {} ms; try again", within.as_millis()),
            };
            self.end_backup(cluster, id);
            // Shards that move by themselves do so for a moment, and then wait for the backup.
            if !why.contains(MOVES) || Instant::now() + AGAIN_AFTER + STILL_LIMIT >= until {
                return Err(no_backup(why));
            }
            sleep(AGAIN_AFTER).await;
        }
    }

    async fn begin_backup(
        &self,
        cluster: &Arc<Cluster>,
        id: u64,
        nodes: &BTreeSet<NodeNumber>,
    ) -> Result<BackupBegun, String> {
        let began = Instant::now();
        self.ask_all(cluster, nodes, BackupRequest::Hold { id }).await?;
        let mut pinned = BTreeMap::new();
        for (node, answer) in self.ask_all(cluster, nodes, BackupRequest::Pin { id }).await? {
            let BackupResponse::Pinned(devices) = answer else { return Err(another_answer(node)) };
            pinned.insert(node, devices);
        }
        let at_us = self.router.network.wall_us();
        let state = cluster.control().read(ASK_LIMIT).await.map_err(|e| e.to_string())?;
        let has_nothing = |node| !nodes.contains(&node) && !cluster.has_taken_part(&state, node);
        let devices = all_pinned(&state, &pinned, has_nothing)?;
        for (node, answer) in self.ask_all(cluster, nodes, BackupRequest::Release { id }).await? {
            if answer != BackupResponse::Released(true) {
                return Err(format!("node {node} resumed checkpoints before all nodes had pinned theirs; try again"));
            }
        }
        let held_us = began.elapsed().as_micros() as u64;
        let mut agreed = State::clone(&state);
        // There may be many of them.
        agreed.forget_tokens();
        let state = agreed.to_bytes().map_err(|e| e.to_string())?;
        tracing::info!(devices = devices.len(), held_us, "a backup has begun");
        Ok(BackupBegun { id, at_us, held_us, state, devices })
    }

    /// Sends the same request to all of these nodes at once. The error has the reason of each node that failed.
    async fn ask_all(
        &self,
        cluster: &Arc<Cluster>,
        nodes: &BTreeSet<NodeNumber>,
        asked: BackupRequest,
    ) -> Result<BTreeMap<NodeNumber, BackupResponse>, String> {
        let mut asking = JoinSet::new();
        for node in nodes.iter().copied() {
            let (cluster, backups) = (cluster.clone(), self.clone());
            asking.spawn(async move {
                let answer = match node == cluster.number() {
                    true => backups.answer_backing(asked).await,
                    false => cluster.ask_backing(node, asked, ASK_LIMIT).await,
                };
                (node, answer)
            });
        }
        let (mut answers, mut failed) = (BTreeMap::new(), BTreeMap::new());
        while let Some(answer) = asking.join_next().await {
            match answer.map_err(|e| e.to_string())? {
                (node, Ok(answer)) => drop(answers.insert(node, answer)),
                (node, Err(why)) => drop(failed.insert(node, why)),
            }
        }
        match failed.is_empty() {
            true => Ok(answers),
            false => Err(failed.into_values().collect::<Vec<_>>().join("; ")),
        }
    }

    /// Returns one part of a device's pinned checkpoint from the node that runs the device.
    pub(super) async fn backup_part(
        &self,
        cluster: &Cluster,
        node: NodeNumber,
        part: BackupRequest,
    ) -> Result<Option<Vec<u8>>, Failed> {
        let answer = match node == cluster.number() {
            true => self.answer_backing(part).await,
            false => cluster.ask_backing(node, part, PART_LIMIT).await,
        };
        match answer.map_err(Failed::text)? {
            BackupResponse::Part(item) => Ok(item),
            _ => Err(Failed::text(another_answer(node))),
        }
    }

    /// Asks all nodes to release a backup, without waiting for them: a node that this does not reach releases it by
    /// itself.
    pub(super) fn end_backup(&self, cluster: &Arc<Cluster>, id: u64) {
        let (cluster, backups) = (cluster.clone(), self.clone());
        self.migrator.run_with_node(async move {
            let mut ending = JoinSet::new();
            for node in cluster.state().nodes.keys().copied() {
                let (cluster, backups) = (cluster.clone(), backups.clone());
                // Ask each node separately: one that does not answer must not keep the others from releasing.
                ending.spawn(async move {
                    let _ = backups.ask_all(&cluster, &BTreeSet::from([node]), BackupRequest::End { id }).await;
                });
            }
            ending.join_all().await;
        });
    }

    /// Answers another node's request for a backup.
    pub(crate) async fn answer_backing(&self, asked: BackupRequest) -> Result<BackupResponse, String> {
        match asked {
            BackupRequest::Hold { id } => self.hold_for_backup(id).await.map(|()| BackupResponse::Holds),
            BackupRequest::Pin { id } => self.pin_for_backup(id).await.map(BackupResponse::Pinned),
            BackupRequest::Release { id } => Ok(BackupResponse::Released(self.sessions.release(id))),
            BackupRequest::Part { id, device, number } => {
                let mut reading = self.sessions.reading(id, device)?.lock_owned().await;
                let place = self
                    .router
                    .routes
                    .place_of(device)
                    .ok_or_else(|| format!("device {device} no longer runs there"))?;
                // The read finishes even if nothing waits for it any more.
                self.router.devices()[place]
                    .checkpointing
                    .on_store(move |_, _| reading.item(number))
                    .await
                    .map(BackupResponse::Part)
            }
            BackupRequest::End { id } => {
                self.sessions.end(id);
                Ok(BackupResponse::Ended)
            }
        }
    }

    async fn hold_for_backup(&self, id: u64) -> Result<(), String> {
        if !self.migrator.makes_checkpoints() {
            return Err("it makes no checkpoints (checkpoints.enabled)".into());
        }
        let until = Instant::now() + STILL_LIMIT;
        let moving = || format!("{MOVES}: try again");
        let alone = timeout_at(until, self.migrator.moves.clone().write_owned()).await.map_err(|_| moving())?;
        if self.router.moving.is_under_way() {
            return Err(moving());
        }
        let (mut guards, mut devices): (Vec<Box<dyn Send>>, _) = (vec![Box::new(alone)], Vec::new());
        for device in self.router.routes.present() {
            let still = timeout_at(until, device.checkpointing.hold()).await;
            let why = || format!("device `{}` was still making a checkpoint after 2 s: try again", device.name);
            guards.push(Box::new(still.map_err(|_| why())?));
            devices.push(device.number);
        }
        let watching = self.sessions.begin(id, Hold { devices, guards })?;
        self.migrator.run_with_node(watching);
        Ok(())
    }

    async fn pin_for_backup(&self, id: u64) -> Result<Vec<PinnedDevice>, String> {
        let cluster = &self.router.cluster;
        let (mut pins, mut pinned) = (BTreeMap::new(), Vec::new());
        for device in self.sessions.held(id)? {
            let term = cluster.state().devices.get(&device).map_or(0, |device| device.term);
            let place =
                self.router.routes.place_of(device).ok_or_else(|| format!("device {device} no longer runs there"))?;
            let pin = self.router.devices()[place]
                .checkpointing
                .on_store(|store, name| store.pin(name))
                .await
                .map_err(|e| e.to_string())?;
            let checkpoint = pin.mark().map(|mark| (mark.epoch, mark.at_us));
            pinned.push(PinnedDevice { device, term, checkpoint, bytes: pin.bytes() });
            pins.insert(device, pin);
        }
        self.sessions.pin(id, pins)?;
        Ok(pinned)
    }
}

fn another_answer(node: NodeNumber) -> String {
    format!("unexpected response from node {node}")
}

/// Returns the devices of a backup, provided that the node that runs each has pinned it in its current term, by the
/// cluster's latest agreed state. `has_nothing`: the devices of this node have yet to start for the first time.
fn all_pinned(
    state: &State,
    pinned: &BTreeMap<NodeNumber, Vec<PinnedDevice>>,
    has_nothing: impl Fn(NodeNumber) -> bool,
) -> Result<Vec<BackupDevice>, String> {
    let of = |(number, device): (&DeviceNumber, &ringhold_cluster::state::Device)| {
        if has_nothing(device.node) {
            return Ok(BackupDevice { device: *number, node: device.node, checkpoint: None, bytes: 0 });
        }
        let by = pinned.get(&device.node).and_then(|of_it| of_it.iter().find(|pinned| pinned.device == *number));
        match by.filter(|pinned| pinned.term == device.term) {
            Some(pinned) => Ok(BackupDevice {
                device: *number,
                node: device.node,
                checkpoint: pinned.checkpoint,
                bytes: pinned.bytes,
            }),
            None => Err(format!(
                "device {number} (`{}`) has just started on node {} or does not run there yet; try again",
                device.about.name, device.node
            )),
        }
    };
    state.devices.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_cluster::placement::Place;
    use ringhold_cluster::state::{AboutDevice, Device};

    use super::*;

    #[test]
    fn each_device_is_pinned_by_the_node_that_runs_it_in_its_term() {
        let about = |name: &str| AboutDevice {
            name: name.into(),
            kind: "cpu".into(),
            workers: 1,
            memory_bytes: None,
            place: Place::default(),
        };
        let mut state = State::default();
        state.devices.insert(0, Device::new(1, about("a")));
        state.devices.insert(1, Device { term: 4, ..Device::new(2, about("b")) });
        let pin = |device, term| PinnedDevice { device, term, checkpoint: Some((9, 99)), bytes: 5 };
        let pins = |one: Vec<PinnedDevice>, two: Vec<PinnedDevice>| BTreeMap::from([(1, one), (2, two)]);
        let all_pinned = |pinned: &BTreeMap<_, _>| super::all_pinned(&state, pinned, |_| false);
        let all = all_pinned(&pins(vec![pin(0, 1)], vec![pin(1, 4)])).unwrap();
        assert_eq!(all.iter().map(|device| (device.device, device.node)).collect::<Vec<_>>(), [(0, 1), (1, 2)]);
        // Its node was given up meanwhile, or the device's new node has not started it yet, or only just.
        assert!(all_pinned(&pins(vec![pin(0, 1)], vec![pin(1, 3)])).is_err());
        assert!(all_pinned(&pins(vec![pin(0, 1), pin(1, 4)], vec![])).is_err());
        let error = all_pinned(&BTreeMap::from([(1, vec![pin(0, 1)])])).unwrap_err();
        assert!(error.contains("device 1 (`b`)") && error.contains("try again"), "{error}");
        let all = super::all_pinned(&state, &BTreeMap::from([(1, vec![pin(0, 1)])]), |node| node == 2).unwrap();
        assert_eq!((all.len(), all[1].checkpoint), (2, None), "it has never run");
    }
}
