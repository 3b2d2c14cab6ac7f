//! Compares this node's copy of a device with the copies on the other in-sync nodes, before the device starts. The
//! rules are in `position.rs`.

mod loss;

use std::collections::BTreeMap;
use std::time::Duration;

use ringhold_cluster::failpoint;
use ringhold_cluster::jobs::on;
use ringhold_cluster::state::{AcceptedLoss, DeviceNumber, NodeNumber, State};
use ringhold_storage::accepted_loss;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::position::{self, Patience, Position};
use super::{ReplicaRequest, ReplicaResponse};
use crate::membership::Cluster;
use crate::membership::calls::call;
use crate::membership::protocol::{Message, Reply};
use crate::runtime::failpoint::Failpoint;

/// The time that a node may take to check its copy or to read a part of it. A node that is down is detected sooner.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The allowed delay between nodes that are restarted together. A node that is silent for longer counts as down.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// The comparison of the copies of one device in one term. Responses are cached between attempts.
pub struct Comparison {
    device: DeviceNumber,
    term: u64,
    began: Instant,
    own: Option<Position>,
    /// The positions reported by other nodes. Nodes with damaged copies are queried again on each attempt.
    answers: BTreeMap<NodeNumber, Position>,
    /// Set once an operator has accepted a loss.
    accepted: Option<AcceptedLoss>,
    /// Whether this node's copy was chosen.
    is_kept: bool,
    /// The last node whose copy was logged as better.
    logged: Option<NodeNumber>,
}

impl Comparison {
    /// Returns the comparison for a device in its current term, and begins one if there is none.
    pub fn of<'a>(
        all: &'a mut BTreeMap<DeviceNumber, Comparison>,
        state: &State,
        device: DeviceNumber,
    ) -> &'a mut Self {
        let term = state.devices[&device].term;
        all.retain(|number, comparison| *number != device || comparison.term == term);
        let new = || Comparison {
            device,
            term,
            began: Instant::now(),
            own: None,
            answers: BTreeMap::new(),
            accepted: None,
            is_kept: false,
            logged: None,
        };
        all.entry(device).or_insert_with(new)
    }

    /// Returns the node that stores the copy to start from. If that is this node, its copy is ready for use.
    ///
    /// # Errors
    /// If no copy can be chosen yet; retry later. The error is the reason, worded to follow "waits for".
    pub async fn best(&mut self, cluster: &Cluster, state: &State) -> Result<NodeNumber, String> {
        let (own, device) = (cluster.number(), &state.devices[&self.device]);
        if self.is_kept {
            return Ok(own);
        }
        let others: Vec<NodeNumber> = device.in_sync.iter().copied().filter(|node| *node != own).collect();
        self.answers.retain(|node, answer| others.contains(node) && answer.damage.is_none());
        let mut asks = JoinSet::new();
        // A node that has just started always needs the responses, so query early: all nodes then read their disks in
        // parallel.
        let mut is_asked = !device.adopted;
        if is_asked {
            self.ask(cluster, state, &others, &mut asks);
        }
        let mut position = self.own_position(cluster, state).await?;
        let mut silent = BTreeMap::new();
        let best = loop {
            let is_overdue = self.began.elapsed() >= OVERDUE_AFTER;
            let patience = if !is_overdue {
                Patience::Waiting
            } else if state.shards_of(self.device).next().is_some() {
                Patience::Overdue
            } else {
                // A device without shards has no actors that could be lost.
                Patience::None
            };
            let mut best = position::choose((own, &position), &self.answers, others.len(), patience);
            failpoint!(Failpoint::TrustsOwnDisk => best = Some(own));
            // A salvage that has failed halfway leaves a copy that looks intact.
            if self.accepted.is_some() && best == Some(own) {
                best = None;
            }
            if let Some(best) = best {
                break best;
            }
            if !std::mem::replace(&mut is_asked, true) {
                self.ask(cluster, state, &others, &mut asks);
            }
            tokio::select! {
                biased;
                answered = asks.join_next() => match answered.map(Result::ok) {
                    Some(Some((node, Ok(answer)))) => drop(self.answers.insert(node, answer)),
                    Some(Some((node, Err(why)))) => drop(silent.insert(node, why)),
                    Some(None) => {}
                    None => {
                        position = self.without_good_copy(cluster, state, &position, &others, &silent).await?;
                        break own;
                    }
                },
                () = sleep_until(self.began + OVERDUE_AFTER), if !is_overdue => {}
            }
        };
        let epoch = |position: &Position| position.mark().map_or(0, |mark| mark.epoch);
        if best == own {
            if let Some(damage) = &position.damage {
                let (device, epoch) = (&device.about.name, epoch(&position));
                tracing::warn!(device, epoch, "the device starts from its newest intact checkpoint: {damage}");
            }
            self.keep(cluster, state, &position).await?;
            self.is_kept = true;
        } else if self.logged.replace(best) != Some(best) {
            let (name, best_name) = (&device.about.name, &state.nodes[&best].name);
            tracing::warn!(
                device = name,
                epoch_here = epoch(&position),
                epoch_there = epoch(&self.answers[&best]),
                damage = position.damage,
                "this node's replica of the device is behind the replica on node `{best_name}`, and is not used"
            );
        }
        if let Some(data_dir) = cluster.options.data_dir.clone() {
            let number = self.device;
            on(&*cluster.options.jobs, move || accepted_loss::clear(&data_dir, number)).await;
        }
        Ok(best)
    }

    /// Ensures that this node stores the best copy of a device that has failed over to it, and fetches any missing
    /// data.
    ///
    /// # Errors
    /// As for [`Comparison::best`].
    pub async fn repair(&mut self, cluster: &Cluster, state: &State) -> Result<(), String> {
        let best = self.best(cluster, state).await?;
        if best == cluster.number() { Ok(()) } else { self.fetch(cluster, state, best).await }
    }

    /// Makes this node's copy of one of its own devices equal to the better copy on the node `best`, and chooses it.
    ///
    /// # Errors
    /// As for [`Comparison::best`].
    pub async fn take_from(&mut self, cluster: &Cluster, state: &State, best: NodeNumber) -> Result<(), String> {
        let position = self.own_position(cluster, state).await?;
        self.replace(cluster, state, &position, best).await?;
        self.is_kept = true;
        Ok(())
    }

    /// Replaces this node's copy, which is at `position`, by the one on the node `best`.
    async fn replace(
        &mut self,
        cluster: &Cluster,
        state: &State,
        position: &Position,
        best: NodeNumber,
    ) -> Result<(), String> {
        if position.mark().is_none() {
            // The checkpoints may be those of an earlier device.
            self.keep(cluster, state, position).await?;
        }
        self.fetch(cluster, state, best).await
    }

    /// Brings this node's copy up to the newest intact checkpoint of the copy on the node `best`.
    async fn fetch(&mut self, cluster: &Cluster, state: &State, best: NodeNumber) -> Result<(), String> {
        let Some(held) = &cluster.options.held else { return Ok(()) };
        // Whether or not the fetch succeeds, both copies have to be read again.
        self.own = None;
        let salvages = self.answers.remove(&best).is_some_and(|answer| answer.damage.is_some());
        let (device, term, name) = (self.device, self.term, &state.nodes[&best].name);
        let failed = |why: String| format!("the replica of device {device} to be fetched from node `{name}`: {why}");
        let mut fetching = held.begin_fetch(state, device).await.map_err(|why| failed(why.to_string()))?;
        let has = fetching.has();
        for item in 0.. {
            let asked =
                if salvages { ReplicaRequest::Salvage { has, item } } else { ReplicaRequest::Fetch { has, item } };
            let asked = Message::Replica { device, term, asked };
            let bytes = match cluster.call_member(state, best, &asked, ANSWER_TIMEOUT).await {
                Ok(Reply::Replica(ReplicaResponse::Item(Some(bytes)))) => bytes,
                Ok(Reply::Replica(ReplicaResponse::Item(None))) => break,
                Ok(_) => return Err(failed("unexpected response".into())),
                Err(why) => return Err(failed(why.to_string())),
            };
            let taken = on(&*cluster.options.jobs, move || fetching.take(&bytes).map(|()| fetching));
            fetching = taken.await.map_err(|why| failed(why.to_string()))?;
        }
        on(&*cluster.options.jobs, move || fetching.finish()).await.map_err(|why| failed(why.to_string()))?;
        tracing::warn!(device, "this node's replica of the device was repaired from node `{name}`");
        Ok(())
    }

    /// Queries the nodes whose positions are unknown.
    fn ask(
        &self,
        cluster: &Cluster,
        state: &State,
        nodes: &[NodeNumber],
        asks: &mut JoinSet<(NodeNumber, Result<Position, String>)>,
    ) {
        for node in nodes.iter().copied().filter(|node| !self.answers.contains_key(node)) {
            let Some(member) = state.nodes.get(&node) else { continue };
            let message = Message::Replica { device: self.device, term: self.term, asked: ReplicaRequest::Position };
            let (peers, id) = (cluster.peers.clone(), member.id);
            let control = cluster.control();
            let address = control.address_of(node.into(), &member.address);
            // The agreed address is outdated if the node has moved again before Raft's membership had followed its last move. The
            // node corrects it only after its own comparison.
            let in_raft =
                control.members().addresses.get(&node.into()).map(|known| control.address_of(node.into(), known));
            asks.spawn(async move {
                let mut reply = call(&peers, &address, Some(id), &message, ANSWER_TIMEOUT).await;
                if let Some(other) = in_raft.filter(|other| reply.is_err() && *other != address) {
                    reply = call(&peers, &other, Some(id), &message, ANSWER_TIMEOUT).await;
                }
                let answer = match reply {
                    Ok(Reply::Replica(ReplicaResponse::Position(position))) => Ok(position),
                    Ok(_) => Err("unexpected response".into()),
                    Err(why) => Err(why.to_string()),
                };
                (node, answer)
            });
        }
    }

    async fn own_position(&mut self, cluster: &Cluster, state: &State) -> Result<Position, String> {
        if let Some(known) = &self.own {
            return Ok(known.clone());
        }
        let position = match &cluster.options.held {
            Some(held) => held.own_position(state, self.device).await,
            None => Ok(Position::at(None)),
        };
        let position =
            position.map_err(|why| format!("its replica of device {} to be readable: {why}", self.device))?;
        Ok(self.own.insert(position).clone())
    }

    /// Makes this node's copy the best remaining one and returns its position, if an operator has accepted the loss.
    /// Otherwise returns the reason for waiting.
    async fn without_good_copy(
        &mut self,
        cluster: &Cluster,
        state: &State,
        position: &Position,
        others: &[NodeNumber],
        silent: &BTreeMap<NodeNumber, String>,
    ) -> Result<Position, String> {
        let (number, name) = (self.device, &state.devices[&self.device].about.name);
        let mut reasons = vec![match (&position.damage, position.mark()) {
            (Some(damage), Some(mark)) => {
                format!("the local replica is intact only up to checkpoint {}: {damage}", mark.epoch)
            }
            (Some(damage), None) => format!("the local replica has no intact checkpoint: {damage}"),
            (None, Some(_)) => "the local replica must be compared with another, because the node has restarted".into(),
            (None, None) => "this node has no checkpoint of the device".into(),
        }];
        let node = |number: &NodeNumber| state.nodes.get(number).map_or("?", |member| member.name.as_str());
        reasons.extend(silent.iter().map(|(other, why)| format!("node `{}` does not answer ({why})", node(other))));
        let damaged = self.answers.iter().filter_map(|(other, answer)| Some((node(other), answer.damage.as_ref()?)));
        reasons.extend(damaged.map(|(other, damage)| format!("the replica on node `{other}` is damaged ({damage})")));
        if others.is_empty() {
            reasons.push("no other node has an in-sync replica".into());
        }
        let reasons = reasons.join("; ");
        let data_dir = cluster.options.data_dir.clone();
        let is_accepted = move || data_dir.is_some_and(|data_dir| accepted_loss::is_recorded(&data_dir, number));
        if self.accepted.is_none() && on(&*cluster.options.jobs, is_accepted).await {
            self.accepted = Some(AcceptedLoss { device: number, at_s: cluster.now_s().into() });
        }
        if let Some(loss) = self.accepted {
            return self.continue_with(loss, cluster, state, position, &reasons).await;
        }
        let remedy = if silent.is_empty() { "Restore a backup" } else { "Start the nodes that do not answer" };
        Err(format!(
            "a good replica of device {number} (`{name}`): {reasons}. {remedy}, or run `ringhold storage accept-loss \
             {number}` on this node's machine to continue from the best remaining replica, which may lack committed \
             data"
        ))
    }

    /// Prepares this node's copy for the start of the device.
    async fn keep(&self, cluster: &Cluster, state: &State, position: &Position) -> Result<(), String> {
        let Some(held) = &cluster.options.held else { return Ok(()) };
        let kept = held.start_from(state, self.device, position).await;
        kept.map_err(|why| format!("the damaged checkpoints of device {} to be removed: {why}", self.device))
    }
}
