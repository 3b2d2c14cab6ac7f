//! The follower's side of a move. While another node leads a move, this node holds back its messages for the shards,
//! and receives the shards if the target is a local device. [`crate::migration`] describes the steps.
//!
//! A follower learns the outcome from the agreed state, or by polling the leading node. It holds its messages until then,
//! however long that takes: on the old route, they could be overtaken by later ones once the shards have moved.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ringhold_actor::id::TypeId;
use ringhold_actor::outbox::{AWAY, PARKED};
use ringhold_actor::tenant::Tenant;
use ringhold_cluster::peers::lane::Envelope;
use ringhold_cluster::state::{DeviceNumber, NodeNumber, State, SwitchStep};
use tokio::sync::{OwnedMutexGuard, OwnedRwLockReadGuard, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::lead::HOLD_TIMEOUT;
use super::{BUSY_TIMEOUT, Migrator, POLL_INTERVAL, incarnation, movable, table_of, table_with, taken};
use crate::device::former::Conversion;
use crate::device::switch::{Carried, Switch};
use crate::device::{Device, Outlet, stamps};
use crate::membership::shards::ShardSet;
use crate::membership::{MigrationRequest, MigrationResponse, Stage, has};
use crate::messaging::arrivals::Transfer;

/// The interval at which a follower polls the leading node for the stage of the move.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the leading node may be unreachable before the target resumes its checkpoints.
const SILENT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a follower waits for the agreed state to show a move that the leading node has already forgotten.
const FORGOTTEN_TIMEOUT: Duration = Duration::from_secs(10);
const BUSY: &str = "it is busy with another migration or a backup: try again";
/// The error with which a stopping node refuses shards.
const STOPS: &str = "it is stopping, and accepts no shards";

/// A move that another node leads.
struct Following {
    id: u64,
    /// The node that leads, and its incarnation.
    leader: (NodeNumber, u64),
    shards: ShardSet,
    from: DeviceNumber,
    to: DeviceNumber,
    /// The target, if it is a device of this node.
    target: Option<Arc<Device>>,
    /// Suspends the target's periodic checkpoints.
    still: Option<OwnedMutexGuard<()>>,
    /// These guards prevent backups from starting, and the target from taking part in another move.
    _alone: (OwnedRwLockReadGuard<()>, Option<OwnedMutexGuard<()>>),
}

/// Returns whether this incarnation of a node runs the device `from`. Otherwise the cluster refuses its move.
fn can_give(state: &State, (node, run): (NodeNumber, u64), from: DeviceNumber) -> bool {
    // A node that restarts during a deploy keeps its agreed incarnation until all other nodes have stopped.
    let has_stopped = state.switch_step(node) >= Some(SwitchStep::Stopped);
    let owns_device = state.devices.get(&from).is_some_and(|device| device.node == node);
    incarnation(state, node) == Some(run) && owns_device && !has_stopped
}

impl Migrator {
    /// Answers a request from a node that leads a move, or from a follower of a move that this node leads.
    pub(crate) async fn answer_moving(
        self: Arc<Migrator>,
        from: NodeNumber,
        asked: MigrationRequest,
    ) -> Result<MigrationResponse, String> {
        match asked {
            MigrationRequest::Hold { id, run, shards, from: device, to } => {
                let shards = shards.into_iter().flatten().map(|shard| shard as usize).collect();
                let migrator = self.clone();
                let (done, holds) = oneshot::channel();
                // The task continues if the other node stops waiting, because the held messages must be released in any
                // case.
                self.run_with_node(async move {
                    let _ = done.send(migrator.hold((from, run), id, shards, device, to).await);
                });
                holds.await.map_err(|_| "the node is stopping".to_string())?
            }
            MigrationRequest::Carry { id, at, bytes, last } => self.receive_part(from, id, at, bytes, last).await,
            MigrationRequest::Arrive { id } => {
                while self.router.moving.arriving.contains(id) {
                    sleep(POLL_INTERVAL).await;
                }
                Ok(MigrationResponse::Arrived)
            }
            MigrationRequest::Keeps { device, version } => self.keeps_by(device, version).await,
            MigrationRequest::Look { id } => {
                let stage = self.led.lock().iter().find(|(other, _)| *other == id).map(|(_, stage)| *stage);
                Ok(MigrationResponse::Stage(stage.unwrap_or(Stage::Unknown)))
            }
        }
    }

    /// Holds back this node's messages for these shards. After a successful answer, they stay held until the shards
    /// have moved or the move is cancelled.
    async fn hold(
        self: Arc<Migrator>,
        leader: (NodeNumber, u64),
        id: u64,
        shards: ShardSet,
        from: DeviceNumber,
        to: DeviceNumber,
    ) -> Result<MigrationResponse, String> {
        let target = self.router.routes.place_of(to).map(|place| self.router.devices()[place].clone());
        if target.is_some() && !self.makes_checkpoints {
            return Err("it makes no checkpoints (checkpoints.enabled)".into());
        }
        // This node must know of every failover that the leading node knows of.
        self.router.cluster.can_move_shards().await.map_err(|why| why.to_string())?;
        self.devices_started(BUSY_TIMEOUT).await?;
        // Use a timeout, so that two nodes that wait for each other cannot deadlock.
        let alone = timeout(BUSY_TIMEOUT, async {
            let moves = self.moves.clone().read_owned().await;
            match &target {
                Some(target) => (moves, Some(target.moves_alone().await)),
                None => (moves, None),
            }
        });
        let _alone = alone.await.map_err(|_| BUSY)?;
        let mut following = Following { id, leader, shards, from, to, target, still: None, _alone };
        match self.begin(&mut following).await {
            Ok(adoption) => {
                self.run_with_node(self.clone().hold_until_decided(following));
                Ok(MigrationResponse::Holds { adoption })
            }
            Err(why) => {
                self.release_held(&following).await;
                Err(why)
            }
        }
    }

    /// Prepares this node for a move. Returns the adoption number if the target is a local device, and 0 otherwise.
    async fn begin(&self, following: &mut Following) -> Result<u64, String> {
        let Following { id, leader: (leader, run), shards, from, to, target, still, .. } = following;
        self.defer(*id, shards, *from, *to).await?;
        // The source node may have restarted while `defer` waited for it. This node would then never learn the outcome.
        let until = Instant::now() + BUSY_TIMEOUT;
        while incarnation(&self.router.cluster.state(), *leader) != Some(*run) {
            if Instant::now() >= until {
                return Err(format!("node {leader} has restarted since it asked"));
            }
            sleep(POLL_INTERVAL).await;
        }
        let mut adoption = 0;
        if let Some(target) = target {
            // A stopping node would have to give the shards away again immediately.
            let stops = || self.router.draining.load(SeqCst);
            if stops() {
                return Err(STOPS.into());
            }
            *still = Some(target.checkpointing.hold().await);
            movable(target).map_err(|e| e.to_string())?;
            taken(target).await.map_err(|e| e.to_string())?;
            let parked = table_of(target, shards, |_| PARKED);
            let cut = target.switch(&*self.router, &mut Switch::new(parked)).await;
            cut.map_err(|e| format!("the checkpoint of device `{}` failed: {e}", target.name))?;
            // The node may have been told to stop in the meantime.
            if stops() {
                return Err(STOPS.into());
            }
            let mut dispatcher = target.dispatcher.lock();
            dispatcher.journal.unnumbered.defer(*id, shards);
            adoption = dispatcher.adoptions.taken() + 1;
            drop(dispatcher);
            self.router.moving.arriving.begin(*id, shards.clone(), target.clone(), adoption);
        }
        self.router.moving.held.lock().begin(*id, shards.clone());
        let until = Instant::now() + HOLD_TIMEOUT;
        let late = || format!("messages sent to node {leader} have not arrived within {} s", HOLD_TIMEOUT.as_secs());
        let gives_up = || match can_give(&self.router.cluster.state(), (*leader, *run), *from) {
            true => (Instant::now() >= until).then(late),
            false => Some(format!("node {leader} no longer runs device {from}")),
        };
        self.arrived_at((*leader, *run), gives_up).await?;
        Ok(adoption)
    }

    async fn hold_until_decided(self: Arc<Migrator>, mut following: Following) {
        let cluster = self.router.cluster.clone();
        let (leader, run) = following.leader;
        let mut reached = Instant::now();
        let mut forgotten_at = None;
        let mut ask_at = Instant::now() + LEADER_POLL_INTERVAL;
        loop {
            let (seen, state) = (cluster.changes(), cluster.state());
            let Following { id, shards, from, to, .. } = &following;
            if has(&state, shards, *to) {
                return self.arrive_or_release(following, &state).await;
            }
            if !can_give(&state, (leader, run), *from) || !has(&state, shards, *from) {
                return self.release_held(&following).await;
            }
            tokio::select! {
                biased;
                _ = cluster.changed(seen) => continue,
                () = sleep_until(ask_at) => {}
            }
            let looked = cluster.ask_moving(leader, MigrationRequest::Look { id: *id }, LEADER_POLL_INTERVAL * 5).await;
            ask_at = Instant::now() + LEADER_POLL_INTERVAL;
            match looked {
                Ok(MigrationResponse::Stage(Stage::CalledOff)) => return self.release_held(&following).await,
                // This node is about to learn of the change.
                Ok(MigrationResponse::Stage(Stage::UnderWay | Stage::Moved)) => reached = Instant::now(),
                Ok(MigrationResponse::Stage(Stage::Unknown))
                    if forgotten_at.get_or_insert_with(Instant::now).elapsed() >= FORGOTTEN_TIMEOUT
                        && following.target.is_none()
                        && cluster.can_move_shards().await.is_ok()
                        && has(&cluster.state(), shards, *from) =>
                {
                    return self.release_held(&following).await;
                }
                Ok(_) | Err(_) => {}
            }
            if reached.elapsed() >= SILENT_TIMEOUT && following.still.take().is_some() {
                tracing::warn!(node = leader, "the node that moves shards here cannot be reached");
            }
        }
    }

    /// Completes a move. If the target is a local device, it takes over the shards. Otherwise the held messages are
    /// sent to the target node.
    async fn arrive_or_release(self: &Arc<Migrator>, mut following: Following, state: &State) {
        let Some(target) = following.target.clone() else {
            self.router.follow();
            return self.release_held(&following).await;
        };
        if following.still.is_none() {
            following.still = Some(target.checkpointing.hold().await);
        }
        let (id, shards) = (following.id, &following.shards);
        let Transfer { adoption, bytes, .. } =
            self.router.moving.arriving.take(id).expect("it stays until they are here");
        let arrived = table_with(&target, shards);
        let (mut letters, mut others) = (Vec::new(), Vec::new());
        loop {
            let is_beginning = {
                // Admit all held messages before any new ones.
                let mut held = self.router.moving.held.lock();
                let mut dispatcher = target.dispatcher.lock();
                // A host that is starting uses the old table, and admits nothing for the shards.
                let is_beginning = target.is_beginning(&mut dispatcher);
                if !is_beginning {
                    let term = |shard: usize| state.shards[shard].term as u32;
                    dispatcher.take_over(shards, target.index, term, adoption, &bytes, arrived.clone());
                    for (envelope, header, payload) in held.release(id) {
                        match envelope.numbered {
                            None => dispatcher.pass_on(&header, &payload, &mut letters),
                            // The message was numbered for the source device, so the source node must accept it first.
                            Some(numbered) if numbered.to != target.number => others.push((envelope, header, payload)),
                            Some(numbered) => {
                                if !self.router.let_in_numbered(
                                    &target,
                                    &mut dispatcher,
                                    numbered,
                                    &header,
                                    &payload,
                                    &mut letters,
                                ) {
                                    others.push((Envelope { numbered: None, ..envelope }, header, payload));
                                }
                            }
                        }
                    }
                }
                is_beginning
            };
            if !is_beginning {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        for (envelope, header, payload) in others {
            self.router.send_elsewhere(envelope, &header, &payload, &mut letters);
        }
        self.router.settle_undelivered(&target.name, letters);
        let mut switch = Switch::new(arrived);
        (switch.arriving, switch.opens) = (bytes, true);
        if let Err(e) = target.switch(&*self.router, &mut switch).await {
            tracing::warn!(device = target.name, "shards have arrived, but the checkpoint failed: {e}");
        }
        {
            let mut dispatcher = target.dispatcher.lock();
            dispatcher.adoptions.mark_taken(adoption);
            // If the target's host has exited, the next host starts with the shards, and then handles the messages
            // admitted in the meantime.
            dispatcher.open_shards();
        }
        self.decide(id);
        Outlet::room(&*self.router);
        self.router.moving.arriving.remove(id);
        tracing::info!(device = target.name, shards = shards.len(), "shards have arrived from another node");
    }

    /// Sends the held messages to the shards' owner, and discards any transfer that this node was receiving.
    async fn release_held(&self, following: &Following) {
        let Following { id, shards, target, still, .. } = following;
        if let Some(Transfer { target, adoption, .. }) = self.router.moving.arriving.remove(*id) {
            target.cancel_adoption(adoption).await;
        }
        if let Some(target) = target {
            let _still = match still {
                Some(_) => None,
                None => Some(target.checkpointing.hold().await),
            };
            // If the target's workers were parking messages for the shards, let them send again.
            let away = table_of(target, shards, |_| AWAY);
            if (target.is_quiesced() || target.dispatcher.lock().link().segment().owners() != away)
                && let Err(e) = target.switch(&*self.router, &mut Switch::new(away)).await
            {
                tracing::warn!(device = target.name, "shards have not arrived, and the checkpoint failed: {e}");
            }
        }
        let mut letters = Vec::new();
        {
            let mut held = self.router.moving.held.lock();
            for (envelope, header, payload) in held.release(*id) {
                self.router.send_now(envelope, &header, &payload, &mut letters);
            }
        }
        self.router.settle_undelivered("", letters);
        self.decide(*id);
    }

    /// Receives a part of a transfer, and makes it durable once it is complete.
    async fn receive_part(
        &self,
        from: NodeNumber,
        id: u64,
        at: u64,
        part: Vec<u8>,
        last: bool,
    ) -> Result<MigrationResponse, String> {
        let Some(Transfer { target, adoption, bytes }) = self.router.moving.arriving.append(id, at, part, last)? else {
            return Ok(MigrationResponse::Carried);
        };
        let network = &*self.router.network;
        let carried = Carried(bytes).rebased(network.steady_us(), stamps::present_us(network));
        let carried = carried.ok_or("the transfer is incomplete")?;
        let state = self.router.cluster.state();
        let sender = state.nodes.get(&from).ok_or("its node is not a member")?;
        let registry = &self.router.registry;
        let former = Conversion::from_node(sender, registry);
        if let Some(unknown) = carried.unknown_type(&former) {
            let has_id = |name: &&String| Tenant::all().any(|tenant| TypeId::of(name).of_tenant(tenant) == unknown);
            let name = sender.types.keys().find(has_id).map_or_else(|| format!("{:08x}", unknown.0), String::clone);
            return Err(format!(
                "the receiving node lacks the actor type `{name}`: start it with the same actor types"
            ));
        }
        let carried = carried.converted(&former).map_err(|e| e.to_string())?;
        self.router.moving.arriving.put_back(id, &carried.0);
        let bytes = carried.to_stored(registry);
        drop(carried);
        target.checkpointing.store_adoption(adoption, bytes).await.map_err(|e| e.to_string())?;
        Ok(MigrationResponse::Carried)
    }
}
