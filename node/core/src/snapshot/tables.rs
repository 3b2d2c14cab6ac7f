//! Takes snapshots for tables. The leader coordinates them one at a time, and requests that arrive meanwhile share the next attempt.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, ranges};
use ringhold_wire::wire::table::{Device, Snapshot};
use ringhold_wire::wire::{Code, Failed};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::participant::{ANSWER_AFTER, MOVES, PIN_TIMEOUT};
use super::pins::SNAPSHOTS_MAX;
use super::round::Round;
use super::{Snapshots, unexpected};
use crate::membership::protocol::{Message, Reply};
use crate::membership::{
    Purpose, SnapshotRequest, SnapshotResponse, SnapshotStep as Step, TableRequest, TableResponse,
};

/// The longest that a client's snapshot is retried.
const WITHIN_MAX: Duration = Duration::from_secs(300);
/// How long a node may take to answer, and the quorum to confirm the replicated state.
const CALL_TIMEOUT: Duration = ANSWER_AFTER.saturating_add(Duration::from_millis(1_250));
/// The same for the cut. The other nodes hold their output meanwhile, and give up after a second.
const CUT_CALL_TIMEOUT: Duration = ANSWER_AFTER.saturating_add(Duration::from_millis(450));
/// The least time between the starts of two attempts. Devices also rest for as long as they were held, up to [`REST_MAX`], so that
/// clients cannot keep them from committing.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(1);

/// The requests that wait for the next attempt. `None` while no task makes attempts.
#[derive(Default)]
pub(super) struct Waiters(Mutex<Option<Vec<Waiter>>>);

struct Waiter {
    tenant: u8,
    /// After this time, the client accepts a snapshot that lacks devices.
    until: Instant,
    answer: oneshot::Sender<Result<Snapshot, Failed>>,
}

impl Snapshots {
    /// Asks the leader for a snapshot for a client of this tenant.
    pub(crate) async fn for_tables(&self, within: Duration, tenant: u8) -> Result<Snapshot, Failed> {
        self.request_from_leader(within, tenant).await.map_err(|failed| {
            let code = if failed.code() == Code::TooManySnapshots { failed.code() } else { Code::SnapshotUnavailable };
            Failed::new(code, failed.text).context("no snapshot was taken")
        })
    }

    async fn request_from_leader(&self, within: Duration, tenant: u8) -> Result<Snapshot, Failed> {
        let (control, until) = (self.router.cluster.control(), Instant::now() + within.min(WITHIN_MAX));
        let no_leader = |why: &str| Failed::new(Code::NoQuorum, why);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let leader = control.leader();
            let replaced = async {
                while control.leader() == leader {
                    sleep(ATTEMPT_INTERVAL).await;
                }
            };
            let answer = match leader {
                None => Err(no_leader("the cluster has no leader: `ringhold cluster status` shows which nodes answer")),
                Some(leader) => tokio::select! {
                    biased;
                    answer = self.ask_leader(leader as NodeNumber, left, tenant) => answer,
                    () = replaced => Err(no_leader("the cluster's leader has changed meanwhile: try again")),
                },
            };
            match answer {
                Ok(taken) => return taken,
                Err(failed) if Instant::now() >= until => return Err(failed),
                Err(_) => sleep(ATTEMPT_INTERVAL).await,
            }
        }
    }

    /// Returns the leader's answer. The outer error means that there was none.
    async fn ask_leader(
        &self,
        leader: NodeNumber,
        within: Duration,
        tenant: u8,
    ) -> Result<Result<Snapshot, Failed>, Failed> {
        if leader == self.router.cluster.number() {
            return Ok(self.lead(within, tenant).await);
        }
        let request = Message::Table(TableRequest::Lead { within_ms: within.as_millis() as u64, tenant });
        match self.call(leader, request, within + 2 * PIN_TIMEOUT).await {
            Ok(Reply::Table(TableResponse::Led(taken))) => Ok(taken),
            Ok(_) => Ok(Err(unexpected())),
            Err(failed) => Err(failed.context("cannot ask the leader")),
        }
    }

    /// Waits for an attempt that begins after this call, and that is complete or begins after `within`.
    pub(crate) async fn lead(&self, within: Duration, tenant: u8) -> Result<Snapshot, Failed> {
        let (answer, answered) = oneshot::channel();
        {
            let mut waiters = self.waiters.0.lock();
            if waiters.is_none() {
                self.migrator.run_with_node(self.clone().make_attempts());
            }
            waiters.get_or_insert_default().push(Waiter { tenant, until: Instant::now() + within, answer });
        }
        answered.await.unwrap_or_else(|_| Err(Failed::new(Code::Unavailable, "the leader is stopping: try again")))
    }

    async fn make_attempts(self) {
        let mut waiting: Vec<Waiter> = Vec::new();
        loop {
            {
                let mut waiters = self.waiters.0.lock();
                waiting.append(waiters.get_or_insert_default());
                waiting.retain(|waiter| !waiter.answer.is_closed());
                if waiting.is_empty() {
                    *waiters = None;
                    return;
                }
            }
            let began = Instant::now();
            let state = self.router.cluster.state();
            let owners = state.shard_counts().into_iter().filter(|(_, shards)| *shards > 0);
            let nodes: Vec<NodeNumber> = owners.map(|(device, _)| state.devices[&device].node).collect();
            let (mut round, mut held_since) = (Round::new(self.random_id(), Purpose::Table, nodes), None);
            let is_last = waiting.iter().any(|waiter| waiter.until <= began);
            let taken = self.attempt(&mut round, is_last, &mut held_since).await;
            let is_final =
                |snapshot: &Snapshot| snapshot.lacking.iter().all(|lacking| lacking.code() == Code::NoCheckpoints);
            let is_done = taken.as_ref().is_ok_and(is_final);
            let served: Vec<Waiter> = waiting.extract_if(.., |waiter| is_done || waiter.until <= began).collect();
            self.serve(&round, served, taken).await;
            let rest = held_since.map_or(Duration::ZERO, |since| since.elapsed().min(REST_MAX));
            sleep_until((began + ATTEMPT_INTERVAL).max(Instant::now() + rest)).await;
        }
    }

    /// Takes the steps. Unless it `is_last`, the attempt is aborted as soon as a device is missing that a later one may include.
    async fn attempt(
        &self,
        round: &mut Round,
        is_last: bool,
        held_since: &mut Option<Instant>,
    ) -> Result<Snapshot, Failed> {
        let check = |round: &Round| match temporary_failure(round) {
            Some(failed) if !is_last => Err(failed),
            _ => Ok(()),
        };
        self.step_all(round, Step::Still, CALL_TIMEOUT).await;
        check(round)?;
        let state = self.router.cluster.control().read(CALL_TIMEOUT).await;
        let state = state.map_err(|why| Failed::new(Code::NoQuorum, why.to_string()))?;
        *held_since = Some(Instant::now());
        self.step_all(round, Step::Hold, CALL_TIMEOUT).await;
        check(round)?;
        self.step_all(round, Step::Cut, CUT_CALL_TIMEOUT).await;
        check(round)?;
        let at_us = self.router.network.wall_us();
        self.step_all(round, Step::Pin, CALL_TIMEOUT).await;

        let mut snapshot = Snapshot { id: 0, at_us, devices: Vec::new(), lacking: Vec::new() };
        for (number, _) in state.shard_counts().into_iter().filter(|(_, shards)| *shards > 0) {
            let (device, shards) = (described(&state, number), ranges(state.shards_of(number)));
            match check_pinned(round, &state, number) {
                Ok(()) => snapshot.devices.push((device, shards)),
                Err(cause) => snapshot.lacking.push(device.left_out(shards, cause)),
            }
        }
        if state.shards.iter().any(|shard| shard.owner.is_none()) {
            return Err(Failed::new(
                Code::Unavailable,
                "some shards belong to no device: see `ringhold cluster shards`",
            ));
        }
        Ok(snapshot)
    }

    /// Ends an attempt, and gives each of these clients a separate snapshot of it.
    async fn serve(&self, round: &Round, served: Vec<Waiter>, taken: Result<Snapshot, Failed>) {
        let served: Vec<(u64, Waiter)> = served.into_iter().map(|waiter| (self.random_id(), waiter)).collect();
        let snapshots = served.iter().filter(|_| taken.is_ok()).map(|(id, waiter)| (*id, waiter.tenant)).collect();
        let refused = self.end(round, snapshots).await;
        for (id, Waiter { answer, .. }) in served {
            let own = if refused.contains(&id) {
                let why = format!("the tenant has {SNAPSHOTS_MAX} open already: close one, or try again in a moment");
                Err(Failed::new(Code::TooManySnapshots, why))
            } else {
                taken.clone().map(|snapshot| Snapshot { id, ..snapshot })
            };
            let is_taken = own.is_ok();
            let is_delivered = answer.send(own).is_ok();
            if !(is_taken && is_delivered) {
                self.close_everywhere(id, Purpose::Table);
            }
        }
    }

    /// Tells the nodes to keep an attempt as these snapshots. Returns the snapshots for which a node has no room.
    async fn end(&self, round: &Round, snapshots: Vec<(u64, u8)>) -> BTreeSet<u64> {
        let end = |node: &NodeNumber, snapshots: &[(u64, u8)]| {
            let (this, node, request) =
                (self.clone(), *node, SnapshotRequest::End { id: round.id, snapshots: snapshots.into() });
            async move {
                match this.ask(node, request, CALL_TIMEOUT).await {
                    Ok(SnapshotResponse::Refused(refused)) => refused,
                    // The client notices the failure when it reads.
                    _ => Vec::new(),
                }
            }
        };
        for absent in round.absent.keys().map(|node| end(node, &[])) {
            self.migrator.run_with_node(async move {
                absent.await;
            });
        }
        let ending: JoinSet<_> = round.nodes.keys().map(|node| end(node, &snapshots)).collect();
        ending.join_all().await.into_iter().flatten().collect()
    }
}

/// Returns why a node or device has dropped out, if another attempt may include it.
fn temporary_failure(round: &Round) -> Option<Failed> {
    let of_node = round.absent.values().find(|failed| failed.code() != Code::NoCheckpoints);
    let of_device = round.nodes.values().flat_map(|reached| reached.devices.left_out.values()).next();
    of_node.cloned().or_else(|| Some(Failed::new(Code::Unavailable, of_device?)))
}

/// Checks that a device's node has pinned it with the term and the shards that it has in the replicated state.
fn check_pinned(round: &Round, state: &State, number: DeviceNumber) -> Result<(), Failed> {
    let device = &state.devices[&number];
    let starting = || Failed::new(Code::Unavailable, "the device has only just arrived on this node");
    let Some(reached) = round.nodes.get(&device.node) else {
        return Err(round.absent.get(&device.node).cloned().unwrap_or_else(starting));
    };
    if let Some(why) = reached.devices.left_out.get(&number) {
        return Err(Failed::new(Code::Unavailable, why));
    }
    match reached.devices.pinned.iter().find(|(pinned, term, _)| (*pinned, *term) == (number, device.term)) {
        Some((_, _, shards)) if *shards == ranges(state.shards_of(number)) => Ok(()),
        Some(_) => Err(Failed::new(Code::ShardsMoving, MOVES)),
        None => Err(starting()),
    }
}

/// Describes a device of this state for clients.
pub(crate) fn described(state: &State, number: DeviceNumber) -> Device {
    let device = &state.devices[&number];
    let node_name = state.nodes.get(&device.node).map_or_else(|| device.node.to_string(), |node| node.name.clone());
    Device { number, name: device.about.name.clone(), node: device.node, node_name }
}
