//! The source node's side of a move, which leads it. [`crate::migration`] describes the steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::MutexGuard;
use ringhold_actor::outbox::{AWAY, Owners, PARKED};
use ringhold_cluster::peers::lane::Envelope;
use ringhold_cluster::state::{Command, DeviceNumber, NodeNumber, State, ranges};
use ringhold_wire::wire::PEER_REQUEST_BYTES_MAX;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{
    Error, Migrator, Moved, POLL_INTERVAL, REMEMBERED_MAX, incarnation, movable, others, table_of, table_with, taken,
};
use crate::device::dispatcher::{Dispatcher, Left, Outcome};
use crate::device::switch::{Carried, LeavingPart, Switch};
use crate::device::{Device, Outlet};
use crate::membership::shards::{ELSEWHERE, ShardSet};
use crate::membership::{Cluster, MigrationRequest, MigrationResponse, NotMoved, Stage};
use crate::messaging::Router;

/// The timeout for the other nodes' in-flight messages to arrive.
pub(super) const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the target node to store a part of the transfer, or to confirm that the shards are running.
const CARRY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for the admitted asks to be handled.
const HANDLED_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of transferred bytes in one request.
const PART_BYTES: usize = 8 << 20;
const _: () = assert!(PART_BYTES < PEER_REQUEST_BYTES_MAX / 2);

impl Migrator {
    /// Moves shards from one local device to the local device named `to`. All shards must have the same owner. The move
    /// runs until it is complete or cancelled, even if the caller stops waiting.
    ///
    /// # Errors
    /// On any error, the shards stay where they were.
    pub async fn migrate(self: &Arc<Migrator>, shards: ShardSet, to: &str) -> Result<Moved, Error> {
        let Some(to) = self.router.devices().iter().find(|device| device.name == to) else {
            let names: Vec<&str> = self.router.devices().iter().map(|device| device.name.as_str()).collect();
            return Err(Error::NoDevice(to.into(), names.join(", ")));
        };
        self.migrate_to(shards, to.number).await
    }

    /// Like [`Migrator::migrate`], but the target may be any device of the cluster.
    ///
    /// # Errors
    /// On any error, the shards stay where they were.
    pub async fn migrate_to(self: &Arc<Migrator>, shards: ShardSet, to: DeviceNumber) -> Result<Moved, Error> {
        let (migrator, (done, moved)) = (self.clone(), oneshot::channel());
        self.run_with_node(async move {
            // This fails if the caller has stopped waiting.
            let _ = done.send(migrator.lead(shards, to).await);
        });
        moved.await.unwrap_or_else(|_| Err(Error::Node("the node is stopping".into())))
    }

    async fn lead(self: Arc<Migrator>, shards: ShardSet, to: DeviceNumber) -> Result<Moved, Error> {
        if !self.makes_checkpoints {
            return Err(Error::NoCheckpoints);
        }
        let _moves = self.moves.clone().read_owned().await;
        let (source, here, _alone) = self.devices_alone(&shards, to).await?;
        let (began, cluster) = (Instant::now(), self.router.cluster.clone());
        let state = cluster.state();
        let node = state.devices.get(&to).ok_or_else(|| Error::Node(format!("there is no device {to}")))?.node;
        let members = state.nodes.get(&node).zip(state.nodes.get(&cluster.number()));
        if let Some(name) = members.and_then(|(there, here)| there.cannot_go_on_from(here)) {
            return Err(Error::Node(format!("node {node} cannot convert from this node's version of `{name}`")));
        }
        cluster.can_move_shards().await.map_err(Error::Table)?;
        let places = places(&cluster.state());
        self.devices_started(HOLD_TIMEOUT).await.map_err(Error::Node)?;
        [Some(&source), here.as_ref()].into_iter().flatten().try_for_each(|device| movable(device))?;
        let mut id = [0; 8];
        self.router.network.random(&mut id);
        let run = |node| incarnation(&state, node).unwrap_or(0);
        let mut moving = Move {
            id: u64::from_le_bytes(id),
            migrator: &self,
            router: &self.router,
            cluster: &cluster,
            source,
            here,
            node,
            to,
            runs: (run(cluster.number()), run(node)),
            places,
            shards,
            source_still: None,
            target_still: None,
            adoption: None,
            before: None,
            closed: None,
            left: None,
        };
        let mut moved = moving.run().await?;
        moved.took = began.elapsed();
        tracing::info!(
            from = moving.source.name,
            to,
            node,
            shards = moved.shards,
            bytes = moved.bytes,
            stood_us = moved.stood.as_micros(),
            "shards have moved"
        );
        Ok(moved)
    }

    /// Returns the device that owns these shards, and the target if it is local. Waits until neither takes part in
    /// another move, and excludes other moves of both devices until the guards are dropped.
    async fn devices_alone(
        &self,
        shards: &ShardSet,
        to: DeviceNumber,
    ) -> Result<(Arc<Device>, Option<Arc<Device>>, Vec<OwnedMutexGuard<()>>), Error> {
        loop {
            let source = self.source_of(shards)?;
            let here = self.router.routes.place_of(to).map(|place| self.router.devices()[place].clone());
            if source.number == to {
                let first = shards.iter().next().expect("there is one at least");
                return Err(Error::ThereAlready(first, source.name.clone(), to));
            }
            let mut devices: Vec<_> = std::iter::once(&source).chain(&here).collect();
            // Lock in a fixed order, so that two moves cannot deadlock.
            devices.sort_by_key(|device| device.index);
            let mut alone = Vec::new();
            for device in devices {
                alone.push(device.moves_alone().await);
            }
            // The shards may have moved meanwhile.
            if self.source_of(shards)?.index == source.index {
                return Ok((source, here, alone));
            }
        }
    }

    /// Returns the one device that owns these shards.
    fn source_of(&self, shards: &ShardSet) -> Result<Arc<Device>, Error> {
        let name = |shard| self.router.devices()[usize::from(self.router.shards().of_shard(shard))].name.clone();
        let first = shards.iter().next().ok_or(Error::NoShards)?;
        // A device that is about to start on this node gives no shards away yet.
        let of = |shard| match self.router.shards().of_shard(shard) {
            place if usize::from(place) < self.router.devices().len() => place,
            _ => ELSEWHERE,
        };
        if let Some(elsewhere) = shards.iter().find(|shard| of(*shard) == ELSEWHERE) {
            return Err(Error::Elsewhere(elsewhere));
        }
        if let Some(other) = shards.iter().find(|shard| of(*shard) != of(first)) {
            return Err(Error::NotOfOne(first, name(first), other, name(other)));
        }
        Ok(self.router.devices()[usize::from(of(first))].clone())
    }

    /// Records the stage of a move that this node leads, for followers that poll it. If there are too many records,
    /// forgets the oldest finished move.
    fn leads(&self, id: u64, stage: Stage) {
        let mut led = self.led.lock();
        led.retain(|(other, _)| *other != id);
        led.push((id, stage));
        if led.len() > REMEMBERED_MAX
            && let Some(oldest) = led.iter().position(|(_, stage)| *stage != Stage::UnderWay)
        {
            led.remove(oldest);
        }
    }
}

struct Move<'a> {
    id: u64,
    migrator: &'a Migrator,
    router: &'a Router,
    cluster: &'a Arc<Cluster>,
    source: Arc<Device>,
    /// The target, if it is a device of this node.
    here: Option<Arc<Device>>,
    node: NodeNumber,
    to: DeviceNumber,
    /// The incarnations of the source node and the target node.
    runs: (u64, u64),
    /// The node of each device when the move began.
    places: BTreeMap<DeviceNumber, NodeNumber>,
    shards: ShardSet,
    /// These guards suspend the periodic checkpoints of the source, and of the target if it is local.
    source_still: Option<OwnedMutexGuard<()>>,
    target_still: Option<OwnedMutexGuard<()>>,
    /// The number of the adoption with which the target takes over the shards.
    adoption: Option<u64>,
    /// The owner table that the source's workers used before the move.
    before: Option<Owners>,
    /// When the shards stopped admitting messages.
    closed: Option<Instant>,
    /// The shards' data from each of the source's workers, once the shards have left the workers.
    left: Option<Vec<LeavingPart>>,
}

impl Move<'_> {
    async fn run(&mut self) -> Result<Moved, Error> {
        self.migrator.leads(self.id, Stage::UnderWay);
        match self.leave().await {
            Ok(carried) => {
                let bytes = carried.0.len() as u64;
                let opened = match self.here.clone() {
                    Some(target) => self.arrive_here(&target, carried).await,
                    None => self.arrive_there().await,
                };
                self.migrator.leads(self.id, Stage::Moved);
                let stood = self.closed.map_or(Duration::ZERO, |closed| opened - closed);
                Ok(Moved { shards: self.shards.len(), bytes, stood, took: Duration::ZERO })
            }
            Err(why) => {
                self.call_off().await;
                self.migrator.leads(self.id, Stage::CalledOff);
                tracing::warn!(from = self.source.name, to = self.to, "the migration was cancelled: {why}");
                Err(why)
            }
        }
    }

    /// Runs the move until the cluster has agreed that the target owns the shards.
    async fn leave(&mut self) -> Result<Carried, Error> {
        let runs = self.prepare().await?;
        let adoption = self.hold(&runs).await?;
        self.adoption = Some(adoption);
        self.close().await?;
        let parked = table_of(&self.source, &self.shards, |_| PARKED);
        let (mut switch, carried) = Switch::leaving(parked, self.shards.clone(), adoption);
        // Wait for both, even if one fails, so that nothing of a cancelled move is still in flight.
        let (cut, carried) = tokio::join!(biased; self.cut(&self.source, &mut switch), self.carry(adoption, carried));
        self.left = switch.done.then_some(switch.left);
        if self.left.is_none() {
            return Err(cut.err().unwrap_or(Error::NotRunning(self.source.name.clone())));
        }
        cut?;
        let carried = carried?.ok_or_else(|| Error::NotRunning(self.source.name.clone()))?;
        let shards = ranges(self.shards.iter().map(|shard| shard as u32));
        let (from, to, runs, at_s) = (self.source.number, self.to, self.runs, self.cluster.now_s());
        let command = Command::Move { shards, from, to, runs, at_s };
        self.cluster.agree_on_move(command, &self.shards, self.to).await.map_err(Error::Table)?;
        Ok(carried)
    }

    /// Starts holding back the messages that the shards' actors send, and waits until their earlier messages have
    /// arrived. Returns the incarnation of each node that has received them.
    async fn prepare(&self) -> Result<BTreeMap<NodeNumber, u64>, Error> {
        {
            let _still = self.source.checkpointing.hold().await;
            // Make a checkpoint first, because the next one would number some of the shards' messages.
            if self.source.dispatcher.lock().journal.unnumbered.has_decided() {
                self.checkpoint().await?;
            }
            // Once the pump is held, every message that it took earlier has reached its destination, or is held here
            // for another move.
            let _carry = self.source.pump.hold();
            let mut held = self.router.moving.held.lock();
            self.source.dispatcher.lock().prepare_to_leave(&self.shards, held.take_from(&self.shards));
        }
        let (until, state) = (Instant::now() + HOLD_TIMEOUT, self.cluster.state());
        let runs = others(&state, self.cluster).filter_map(|node| Some((node, incarnation(&state, node)?)));
        let runs: BTreeMap<_, _> = runs.collect();
        for (&node, &run) in &runs {
            let gives_up = || match others(&self.cluster.state(), self.cluster).any(|other| other == node) {
                true if Instant::now() < until => None,
                true => {
                    Some(format!("messages sent to node {node} have not arrived within {} s", HOLD_TIMEOUT.as_secs()))
                }
                false => Some(format!("node {node} was declared dead in the meantime")),
            };
            self.migrator.arrived_at((node, run), gives_up).await.map_err(Error::Node)?;
        }
        Ok(runs)
    }

    /// Makes all other devices and nodes hold back or block their messages for the shards. Returns the adoption number.
    async fn hold(&mut self, runs: &BTreeMap<NodeNumber, u64>) -> Result<u64, Error> {
        let state = self.cluster.state();
        // Its former node is no longer asked to hold, and its new node may be this one.
        let has_failed_over = |(number, node): &(&DeviceNumber, &NodeNumber)| {
            state.devices.get(number).is_some_and(|device| device.node != **node)
        };
        if let Some((number, _)) = self.places.iter().find(has_failed_over) {
            return Err(Error::Node(format!("device {number} has failed over in the meantime: try again")));
        }
        let shards = ranges(self.shards.iter().map(|shard| shard as u32));
        let hold =
            MigrationRequest::Hold { id: self.id, run: self.runs.0, shards, from: self.source.number, to: self.to };
        let (deferred, adoptions) = tokio::join!(
            biased;
            self.migrator.defer(self.id, &self.shards, self.source.number, self.to),
            hold_elsewhere(self.cluster, &state, &hold),
        );
        let adoptions = adoptions?;
        deferred.map_err(Error::Node)?;
        // A node that has restarted lacks the messages that it had not made durable, and this node may notice the
        // restart only now.
        let has_restarted = |node: &&NodeNumber| {
            let address = state.nodes.get(node).map(|member| member.address.as_str()).unwrap_or_default();
            let address = self.cluster.control().address_of(u64::from(**node), address);
            self.cluster.peers().run_at(&address) != runs.get(node).copied()
        };
        if let Some(node) = adoptions.keys().find(has_restarted) {
            return Err(Error::Node(format!("node {node} has restarted in the meantime: try again")));
        }
        let Some(target) = self.here.clone() else {
            let why = || Error::Table(NotMoved("the target's node is no longer a member".into()));
            return adoptions.get(&self.node).copied().ok_or_else(why);
        };
        self.target_still = Some(target.checkpointing.hold().await);
        taken(&target).await?;
        let parked = table_of(&target, &self.shards, |_| PARKED);
        self.cut(&target, &mut Switch::new(parked)).await?;
        let adopted = target.dispatcher.lock().adoptions.taken();
        Ok(adopted + 1)
    }

    /// Stops admitting messages for the shards. Returns once the source's workers have consumed all admitted messages.
    async fn close(&mut self) -> Result<(), Error> {
        self.source_still = Some(self.source.checkpointing.hold().await);
        movable(&self.source)?;
        // Make a checkpoint first, so that the cut, during which the shards are paused, has little to write.
        self.checkpoint().await?;
        let leaves_node = self.here.is_none();
        let mut asks = {
            let mut dispatcher = self.source.dispatcher.lock();
            self.before = Some(dispatcher.link().segment().owners());
            dispatcher.close_shards(leaves_node);
            dispatcher.asks(leaves_node)
        };
        self.closed = Some(Instant::now());
        taken(&self.source).await?;
        let until = Instant::now() + HANDLED_TIMEOUT;
        loop {
            self.source.dispatcher.lock().leave_out_handled(&mut asks);
            match asks.is_empty() {
                true => return Ok(()),
                false if Instant::now() >= until => return Err(Error::TooBusy(self.source.name.clone())),
                false => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Transfers the shards' data to the target, and waits until it is durable there. Returns `None` if there was no
    /// cut.
    async fn carry(&self, adoption: u64, carried: oneshot::Receiver<Carried>) -> Result<Option<Carried>, Error> {
        let Ok(carried) = carried.await else { return Ok(None) };
        if let Some(target) = &self.here {
            target
                .checkpointing
                .store_adoption(adoption, carried.to_stored(&self.migrator.router.registry))
                .await
                .map_err(Error::NotKept)?;
            return Ok(Some(carried));
        }
        for (number, part) in carried.0.chunks(PART_BYTES).enumerate() {
            let at = number * PART_BYTES;
            let last = at + part.len() == carried.0.len();
            let part = MigrationRequest::Carry { id: self.id, at: at as u64, bytes: part.into(), last };
            self.cluster.ask_moving(self.node, part, CARRY_TIMEOUT).await.map_err(Error::Node)?;
        }
        Ok(Some(carried))
    }

    /// Completes a move within the node, which can no longer be cancelled. Returns the time at which the shards
    /// reopened.
    async fn arrive_here(&mut self, target: &Arc<Device>, carried: Carried) -> Instant {
        let adoption = self.adoption.expect("the target has prepared for it");
        let arrived = table_with(target, &self.shards);
        let gone = table_of(&self.source, &self.shards, |_| AWAY);
        let answers = {
            let (mut source, mut dispatcher) = both_dispatchers(&self.source, target);
            source.hand_over(&mut dispatcher, target.index, adoption, &carried.0, gone.clone(), arrived.clone())
        };
        let mut letters = Vec::new();
        for (header, payload) in answers {
            self.router.pass_on_one(Envelope::default(), &header, &payload, &mut letters);
        }
        self.router.settle_undelivered(&target.name, letters);
        let mut switch = Switch::new(arrived);
        (switch.arriving, switch.opens) = (carried.0, true);
        let arrives = async {
            if let Err(e) = self.cut(target, &mut switch).await {
                tracing::warn!(device = target.name, "shards have arrived, but the checkpoint failed: {e}");
            }
            {
                let mut dispatcher = target.dispatcher.lock();
                dispatcher.adoptions.mark_taken(adoption);
                // If the target's host has exited, the next host starts with the shards, and then handles the messages
                // admitted in the meantime.
                dispatcher.open_shards();
            }
            Outlet::room(self.router);
            switch.opened.unwrap_or_else(Instant::now)
        };
        let opened = match self.source.is_quiesced() {
            // Messages that the source sends to the shards before they reopen are blocked at the target's dispatcher.
            true => tokio::join!(biased; arrives, self.go_on(gone)).0,
            false => {
                let opened = arrives.await;
                self.go_on(gone).await;
                opened
            }
        };
        (self.source_still, self.target_still) = (None, None);
        self.migrator.decide(self.id);
        opened
    }

    /// Completes a move to another node, which can no longer be cancelled. Returns the time at which the shards
    /// reopened, as far as this node knows.
    async fn arrive_there(&mut self) -> Instant {
        let gone = table_of(&self.source, &self.shards, |_| AWAY);
        let (router, index) = (self.router, self.source.index);
        let leave = || self.source.dispatcher.lock().hand_over_elsewhere(index, self.to, gone.clone());
        // The target node may have died since, and the target device may have failed over to this node or a third one.
        match router.routes.place_of(self.to) {
            None => router.lanes.push_first(router.node_of(self.to).unwrap_or(self.node), leave),
            Some(_) => {
                let mut letters = Vec::new();
                for (header, payload) in leave() {
                    router.pass_on_one(Envelope::default(), &header, &payload, &mut letters);
                }
                router.settle_undelivered(&self.source.name, letters);
            }
        }
        self.migrator.decide(self.id);
        Outlet::room(router);
        self.go_on(gone).await;
        self.source_still = None;
        // If the target has failed over since, its former node cannot confirm anything.
        if router.node_of(self.to) == Some(self.node)
            && let Err(why) =
                self.cluster.ask_moving(self.node, MigrationRequest::Arrive { id: self.id }, CARRY_TIMEOUT).await
        {
            tracing::warn!(
                node = self.node,
                "shards have moved to another node, which has not confirmed that they run: {why}"
            );
        }
        Instant::now()
    }

    /// Makes the source's workers forward the messages that they have parked for the shards.
    async fn go_on(&self, gone: Owners) {
        if let Err(e) = self.cut(&self.source, &mut Switch::new(gone)).await {
            tracing::warn!(device = self.source.name, "shards have left, but the checkpoint failed: {e}");
        }
    }

    /// Cancels the move. If the shards had left the source's workers, they return. If the source's host has exited in
    /// the meantime, the next host starts with the shards.
    async fn call_off(&mut self) {
        if self.source_still.is_none() {
            self.source_still = Some(self.source.checkpointing.hold().await);
        }
        if let (Some(lanes), Some(before)) = (self.left.take(), self.before.take()) {
            let mut switch = Switch::new(before);
            switch.arriving = Carried::new(0, 0, &self.shards, &lanes, &Left::default()).0;
            switch.returns = true;
            if let Err(e) = self.cut(&self.source, &mut switch).await {
                tracing::warn!(device = self.source.name, "shards are back, but the checkpoint failed: {e}");
            }
        }
        let mut out = Outcome::default();
        {
            // Hold the pump, so that these messages follow the ones that it is handling, and precede all later output.
            let _carry = self.source.pump.hold();
            self.source.dispatcher.lock().call_off(&mut out);
            self.router.carry(&self.source, &mut out);
        }
        if let Some(target) = &self.here {
            if let Some(adoption) = self.adoption {
                target.cancel_adoption(adoption).await;
            }
            let away = table_of(target, &self.shards, |_| AWAY);
            if (target.is_quiesced() || target.dispatcher.lock().link().segment().owners() != away)
                && let Err(e) = self.cut(target, &mut Switch::new(away)).await
            {
                tracing::warn!(device = target.name, "shards have not arrived, and the checkpoint failed: {e}");
            }
        }
        (self.source_still, self.target_still) = (None, None);
        self.migrator.decide(self.id);
        Outlet::room(self.router);
    }

    /// Makes a checkpoint of the source while its periodic checkpoints are suspended.
    async fn checkpoint(&self) -> Result<(), Error> {
        let made = self.source.checkpoint_while_held(self.router).await;
        made.map_err(|e| Error::Cut(self.source.name.clone(), e))
    }

    async fn cut(&self, device: &Device, switch: &mut Switch) -> Result<(), Error> {
        let made = device.switch(self.router, switch).await;
        made.map_err(|e| Error::Cut(device.name.clone(), e))
    }
}

fn places(state: &State) -> BTreeMap<DeviceNumber, NodeNumber> {
    state.devices.iter().map(|(number, device)| (*number, device.node)).collect()
}

/// Locks the dispatchers of the source and the target, in the order in which all dispatchers are locked.
fn both_dispatchers<'a>(
    source: &'a Device,
    target: &'a Device,
) -> (MutexGuard<'a, Dispatcher>, MutexGuard<'a, Dispatcher>) {
    if source.index < target.index {
        let source = source.dispatcher.lock();
        (source, target.dispatcher.lock())
    } else {
        let target = target.dispatcher.lock();
        (source.dispatcher.lock(), target)
    }
}

/// Makes all other nodes hold back their messages for the shards until the move completes or is cancelled. On return,
/// their earlier messages have arrived here. Returns each node's adoption number, which is 0 except for the target
/// node.
async fn hold_elsewhere(
    cluster: &Arc<Cluster>,
    state: &State,
    hold: &MigrationRequest,
) -> Result<BTreeMap<NodeNumber, u64>, Error> {
    let mut holding = JoinSet::new();
    for node in others(state, cluster) {
        let (cluster, hold) = (cluster.clone(), hold.clone());
        holding.spawn(async move { (node, cluster.ask_moving(node, hold, HOLD_TIMEOUT * 2).await) });
    }
    let mut adoptions = BTreeMap::new();
    while let Some(held) = holding.join_next().await {
        match held.map_err(|e| Error::Node(e.to_string()))? {
            (node, Ok(MigrationResponse::Holds { adoption })) => drop(adoptions.insert(node, adoption)),
            (node, Ok(_)) => return Err(Error::Node(format!("unexpected response from node {node}"))),
            (_, Err(why)) => return Err(Error::Node(why)),
        }
    }
    Ok(adoptions)
}
