//! Takes snapshots: a new checkpoint of every device, all of one moment. The leader does it, one at a time, and requests that have
//! arrived meanwhile share the next.
//!
//! | step | each node that owns shards | what waits |
//! |---|---|---|
//! | `Still` | lets no shard move, and waits for checkpoints in progress | moves |
//! | | the leader reads who owns what | |
//! | `Hold` | lets no checkpoint begin | also commits |
//! | `Cut` | holds all output of its devices, and then cuts them | also the replies of `fast` types |
//! | `Pin` | releases the output and the shards; commits the checkpoints, and pins them | |
//!
//! Each step begins when all nodes have taken the one before.
//!
//! **Why this is one moment.** Nothing that a device does after its cut leaves it before all devices are cut. So no checkpoint has the
//! effect of something that another does not have, neither through a message between actors nor through a client. A backup needs less,
//! because it is only recovered from.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, ranges};
use ringhold_wire::wire::table::{Request, Snapshot};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::participant::{ANSWER_AFTER, MOVES, PIN_LIMIT};
use super::sessions::SNAPSHOTS_MAX;
use super::{NO_CHECKPOINTS, Tables, described};
use crate::membership::{SnapshotStep as Step, StepReached, TableRequest, TableResponse};

/// The longest that a client may have a snapshot tried again.
const WITHIN_MAX: Duration = Duration::from_secs(300);
/// How long a node may take to answer, and the cluster to confirm its state.
const CALL_LIMIT: Duration = ANSWER_AFTER.saturating_add(Duration::from_millis(1_250));
/// The same for the cut: the other nodes hold their output meanwhile, and give up after a second.
const CUT_CALL_LIMIT: Duration = ANSWER_AFTER.saturating_add(Duration::from_millis(450));
/// The least time from the beginning of an attempt to that of the next. Devices also get as long as they were held, up to
/// [`REST_MAX`], so that clients cannot keep them from committing.
const ATTEMPT_EVERY: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(1);

/// The requests that wait for the next attempt. `None` while no task makes attempts.
#[derive(Default)]
pub(super) struct Waiters(Mutex<Option<Vec<Waiter>>>);

struct Waiter {
    tenant: u8,
    /// From then on it takes a snapshot that lacks devices.
    until: Instant,
    answer: oneshot::Sender<Result<Snapshot, String>>,
}

/// One try to take a snapshot.
struct Round {
    id: u64,
    /// The nodes that take part, with their last answers, and why the others do not.
    nodes: BTreeMap<NodeNumber, StepReached>,
    absent: BTreeMap<NodeNumber, String>,
    /// When devices were first kept from committing.
    held: Option<Instant>,
}

impl Tables {
    /// Has the leader take a snapshot for a client of this tenant.
    pub(super) async fn snapshot(&self, within: Duration, tenant: u8) -> Result<Snapshot, String> {
        let (control, until) = (self.router.cluster.control(), Instant::now() + within.min(WITHIN_MAX));
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let asked = TableRequest::Lead { within_ms: left.as_millis() as u64, tenant };
            let leader = control.leader();
            let replaced = async {
                while control.leader() == leader {
                    sleep(ATTEMPT_EVERY).await;
                }
            };
            let answer = match leader {
                None => Err("the cluster has no leader: `ringhold cluster status` shows which nodes answer".into()),
                Some(leader) => tokio::select! {
                    biased;
                    answer = self.ask(leader as NodeNumber, asked, left + 2 * PIN_LIMIT) => {
                        answer.map_err(|why| format!("the leader cannot be asked, since {why}"))
                    }
                    () = replaced => Err("the cluster's leader has changed meanwhile: try again".into()),
                },
            };
            match answer {
                Ok(TableResponse::Led(taken)) => return taken,
                Ok(_) => return Err("unexpected response from the leader".into()),
                Err(why) if Instant::now() >= until => return Err(why),
                Err(_) => sleep(ATTEMPT_EVERY).await,
            }
        }
    }

    /// Waits for an attempt that begins after this call, and that is whole or comes after `within`.
    pub(super) async fn lead(&self, within: Duration, tenant: u8) -> Result<Snapshot, String> {
        let (answer, answered) = oneshot::channel();
        {
            let mut waiters = self.waiters.0.lock();
            if waiters.is_none() {
                self.migrator.run_with_node(self.clone().make_attempts());
            }
            waiters.get_or_insert_default().push(Waiter { tenant, until: Instant::now() + within, answer });
        }
        answered.await.unwrap_or_else(|_| Err("the leader is stopping: try again".into()))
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
            let nodes = owners.map(|(device, _)| (state.devices[&device].node, StepReached::default())).collect();
            let mut round = Round { id: self.random(), nodes, absent: BTreeMap::new(), held: None };
            let taken = self.attempt(&mut round, waiting.iter().any(|waiter| waiter.until <= began)).await;
            let is_final = |snapshot: &Snapshot| snapshot.lacking.iter().all(|lacking| lacking.why == NO_CHECKPOINTS);
            let is_done = matches!(&taken, Ok(snapshot) if is_final(snapshot));
            let served = waiting.extract_if(.., |waiter| is_done || waiter.until <= began);
            let served: Vec<(u64, Waiter)> = served.map(|waiter| (self.random(), waiter)).collect();
            let snapshots = served.iter().filter(|_| taken.is_ok()).map(|(id, waiter)| (*id, waiter.tenant)).collect();
            let refused = self.end(&round, snapshots).await;
            for (id, Waiter { answer, .. }) in served {
                let taken = match refused.contains(&id) {
                    true => {
                        Err(format!("the tenant has {SNAPSHOTS_MAX} open already: close one, or try again in a moment"))
                    }
                    false => taken.clone().map(|snapshot| Snapshot { id, ..snapshot }),
                };
                if taken.is_err() | answer.send(taken).is_err() {
                    self.tell_all(Request::Close { snapshot: id });
                }
            }
            let rest = round.held.map_or(Duration::ZERO, |held| held.elapsed().min(REST_MAX));
            sleep_until((began + ATTEMPT_EVERY).max(Instant::now() + rest)).await;
        }
    }

    /// Takes the steps. Unless it `is_last`, it ends as soon as something lacks that another attempt may have.
    async fn attempt(&self, round: &mut Round, is_last: bool) -> Result<Snapshot, String> {
        let step = async |round: &mut Round, step| {
            self.step_all(round, step).await;
            let left_out = round.nodes.values().flat_map(|reached| reached.left_out.values());
            let lacks = round.absent.values().filter(|why| *why != NO_CHECKPOINTS).chain(left_out).next();
            lacks.filter(|_| !is_last).map_or(Ok(()), |why| Err(why.clone()))
        };
        step(round, Step::Still).await?;
        let state = self.router.cluster.control().read(CALL_LIMIT).await.map_err(|why| why.to_string())?;
        round.held = Some(Instant::now());
        step(round, Step::Hold).await?;
        step(round, Step::Cut).await?;
        let at_us = self.router.network.wall_us();
        self.step_all(round, Step::Pin).await;

        let mut snapshot = Snapshot { id: 0, at_us, devices: Vec::new(), lacking: Vec::new() };
        for (number, _) in state.shard_counts().into_iter().filter(|(_, shards)| *shards > 0) {
            let (device, shards) = (described(&state, number), ranges(state.shards_of(number)));
            match round.lacks(&state, number) {
                None => snapshot.devices.push((device, shards)),
                Some(why) => snapshot.lacking.push(device.lacking(shards, why)),
            }
        }
        if state.shards.iter().any(|shard| shard.owner.is_none()) {
            return Err("some shards belong to no device: see `ringhold cluster shards`".into());
        }
        Ok(snapshot)
    }

    /// Has all nodes take a step at once. Those that fail take no further part.
    async fn step_all(&self, round: &mut Round, step: Step) {
        let (id, limit) = (round.id, if step == Step::Cut { CUT_CALL_LIMIT } else { CALL_LIMIT });
        let take = |node: &NodeNumber| {
            let (tables, node) = (self.clone(), *node);
            async move {
                loop {
                    match tables.ask(node, TableRequest::Step { id, step }, limit).await {
                        Ok(TableResponse::Reached(Ok(None))) => {}
                        Ok(TableResponse::Reached(Ok(Some(reached)))) => return (node, Ok(reached)),
                        Ok(TableResponse::Reached(Err(why))) | Err(why) => return (node, Err(why)),
                        Ok(_) => return (node, Err("unexpected response".into())),
                    }
                }
            }
        };
        for (node, reached) in round.nodes.keys().map(take).collect::<JoinSet<_>>().join_all().await {
            match reached {
                Ok(reached) => drop(round.nodes.insert(node, reached)),
                Err(why) => drop((round.nodes.remove(&node), round.absent.insert(node, why))),
            }
        }
    }

    /// Ends an attempt, and has the nodes keep it as these snapshots. Returns those for which a node has no room.
    async fn end(&self, round: &Round, snapshots: Vec<(u64, u8)>) -> BTreeSet<u64> {
        let end = |node: &NodeNumber, snapshots: &[(u64, u8)]| {
            let (tables, node, asked) =
                (self.clone(), *node, TableRequest::End { id: round.id, snapshots: snapshots.into() });
            async move {
                match tables.ask(node, asked, CALL_LIMIT).await {
                    Ok(TableResponse::Refused(refused)) => refused,
                    // The client learns of it when it reads.
                    _ => Vec::new(),
                }
            }
        };
        for absent in round.absent.keys().map(|node| end(node, &[])) {
            self.migrator.run_with_node(async move { drop(absent.await) });
        }
        let ending: JoinSet<_> = round.nodes.keys().map(|node| end(node, &snapshots)).collect();
        ending.join_all().await.into_iter().flatten().collect()
    }
}

impl Round {
    /// Returns why a device is not in the snapshot. It is only if its node has pinned it with the term and the shards that the
    /// cluster has agreed on.
    fn lacks(&self, state: &State, number: DeviceNumber) -> Option<String> {
        let device = &state.devices[&number];
        let starts = || "it has only just come to this node".to_string();
        let Some(reached) = self.nodes.get(&device.node) else {
            return Some(self.absent.get(&device.node).cloned().unwrap_or_else(starts));
        };
        if let Some(why) = reached.left_out.get(&number) {
            return Some(why.clone());
        }
        match reached.pinned.iter().find(|(pinned, term, _)| (*pinned, *term) == (number, device.term)) {
            Some((_, _, shards)) if *shards == ranges(state.shards_of(number)) => None,
            Some(_) => Some(MOVES.into()),
            None => Some(starts()),
        }
    }
}
