//! Injects mishaps into nodes, and moves shards concurrently.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold::client::Client;
use ringhold_actor::id::Key;
use ringhold_actor::outbox::shard_of;
use ringhold_cluster::state::{DeviceNumber, NodeNumber};
use ringhold_wire::wire::Request;
use ringhold_wire::wire::admin;
use tokio::time::{sleep, timeout};

use super::plan::Mishap;
use super::site::{Order, Site};
use super::{ADMIN_PATIENCE, World, deploys, disks, late, takeover};
use crate::network::Machine;
use crate::random::{Random, Stream};
use crate::recovery::clients::connect;
use crate::recovery::plan::{Moves, SHARED};

/// How long a power failure waits for a disk write before it happens anyway.
const WRITE_LIMIT: Duration = Duration::from_secs(3);
/// With fewer nodes, a split would only cut off one node.
const SPLIT_MIN: usize = 4;
/// At most this many devices give shards to a new node's device.
const GIVERS_MAX: usize = 4;
/// An operator retries after this long.
const AGAIN: Duration = Duration::from_millis(100);

impl World {
    /// Picks a node. Some numbers pick the leader.
    pub(super) fn pick(&self, number: u64) -> &Arc<Site> {
        let leads = |site: &&Arc<Site>| {
            let control = site.node().map(|node| node.cluster.control().clone());
            control.is_some_and(|control| control.leader() == Some(control.number()))
        };
        match number % 4 {
            0 => self.sites.iter().find(leads),
            _ => None,
        }
        .unwrap_or_else(|| {
            let members = self.members();
            members[(number / 4) as usize % members.len()]
        })
    }
}

/// Injects a mishap, and waits until it is over.
pub async fn inject(world: Arc<World>, mishap: Mishap) {
    match mishap {
        Mishap::Crash { node, write, down } => {
            let site = world.pick(node);
            // A node that is down cannot lose power.
            let Some(node) = site.node() else { return };
            world.figures.lock().power_failures += 1;
            if let Some(write) = write {
                site.disk.fail_at_write(write);
                if timeout(WRITE_LIMIT, site.death(&node)).await.is_ok() {
                    return;
                }
            }
            site.order(Order::Crash { down: Some(down) });
            site.death(&node).await;
        }
        Mishap::CutOff { node, deaf, mute, clients, span } => {
            cut_off(&world, world.pick(node), (deaf, mute), clients, span).await;
        }
        Mishap::Flap { node, other, times, span } => {
            let (one, other) = (world.pick(node), world.pick(other));
            if one.number == other.number {
                return;
            }
            for _ in 0..times {
                cut(&world, &one.machine, std::slice::from_ref(&other.machine), (true, true), span).await;
                sleep(span).await;
            }
        }
        Mishap::Stop { node, down } => {
            let site = world.pick(node);
            let Some(node) = site.node() else { return };
            world.figures.lock().stops += 1;
            site.order(Order::Stop { down });
            site.death(&node).await;
        }
        Mishap::Pause { node, span } => {
            let site = world.pick(node);
            world.figures.lock().pauses += 1;
            site.pause(&world, true);
            sleep(span).await;
            site.pause(&world, false);
        }
        Mishap::Blackout { down } => {
            world.figures.lock().full_stops += 1;
            let mut dying = Vec::new();
            for site in &world.sites {
                let Some(node) = site.node() else { continue };
                world.figures.lock().power_failures += 1;
                let down_ms = site.disk.draw(down.as_millis() as u64);
                site.order(Order::Crash { down: Some(Duration::from_millis(down_ms)) });
                dying.push((site, node));
            }
            for (site, node) in dying {
                site.death(&node).await;
            }
        }
        Mishap::Drain { node, span } => drain(&world, &world.pick(node).name(), span).await,
        Mishap::Slow { node, by, span } => {
            let site = world.pick(node);
            world.figures.lock().slowed += 1;
            world.net.slow_down(&site.machine, by);
            sleep(span).await;
            world.net.slow_down(&site.machine, Duration::ZERO);
        }
        Mishap::Split { node, span } => {
            let mut all = world.member_machines();
            if all.len() < SPLIT_MIN {
                return;
            }
            let turn = node as usize % all.len();
            all.rotate_left(turn);
            world.figures.lock().splits += 1;
            let (here, there) = all.split_at(all.len() / 2);
            let set = |cut| here.iter().for_each(|a| there.iter().for_each(|b| world.net.cut(a, b, cut)));
            set(true);
            sleep(span).await;
            set(false);
        }
        Mishap::Damage(damage) => disks::damage(&world, damage).await,
        Mishap::Hang { node, span, restart } => disks::hang(&world, node, span, restart).await,
        Mishap::HangUntilServed { node } => disks::hang_until_served(&world, node).await,
        Mishap::MissedFailover { key } => late::miss_failover(&world, key).await,
        Mishap::MoveBeforeStart => takeover::move_before_start(&world).await,
        Mishap::Deploy(deploy) => deploys::deploy(&world, deploy).await,
        Mishap::Join => join(&world).await,
        Mishap::Leave { node } => leave(&world, world.pick(node)).await,
    }
}

/// Cuts a node off from the other nodes, and perhaps from the clients.
pub async fn cut_off(world: &World, site: &Site, directions: (bool, bool), clients: bool, span: Duration) {
    let mut others = world.member_machines();
    others.retain(|other| !Arc::ptr_eq(other, &site.machine));
    if clients {
        others.extend(world.machines.lock().iter().cloned());
    }
    cut(world, &site.machine, &others, directions, span).await;
}

/// Cuts the network between one machine and others, in either or both directions.
async fn cut(world: &World, one: &Machine, others: &[Arc<Machine>], (deaf, mute): (bool, bool), span: Duration) {
    world.figures.lock().cuts += 1;
    let set = |cut| {
        for other in others {
            if mute {
                world.net.cut_one_way(one, other, cut);
            }
            if deaf {
                world.net.cut_one_way(other, one, cut);
            }
        }
    };
    set(true);
    sleep(span).await;
    set(false);
}

impl World {
    fn member_machines(&self) -> Vec<Arc<Machine>> {
        self.members().into_iter().map(|site| site.machine.clone()).collect()
    }

    /// Returns the number that the cluster has assigned to a node, if it is a member. Waits until at least one node is
    /// running.
    async fn number_of(&self, name: &str) -> Option<NodeNumber> {
        let state = loop {
            match self.newest() {
                Some(state) => break state,
                None => sleep(AGAIN).await,
            }
        };
        state.nodes.iter().find(|(_, member)| member.name == name).map(|(number, _)| *number)
    }

    /// Sends an operator's request, and returns whether it succeeded.
    pub(super) async fn ask(&self, client: &Client, request: admin::Request) -> bool {
        let request = Request::Cluster(request);
        let done = client.request(request.clone(), ADMIN_PATIENCE).await;
        self.trace.event(format_args!("{request:?} came to {:?}", done.as_ref().map_err(|e| e.to_string())));
        done.is_ok()
    }

    /// Tries to move shards to a draining node. The cluster refuses at the last step, when the target and its replicas
    /// have already stored the shards.
    async fn move_back(&self, client: &Client, node: NodeNumber) {
        let Some(state) = self.newest() else { return };
        if let Some((to, _)) = state.devices_of(node).next() {
            self.migrate(client, vec![shard_of(Key(0)) as u32], to).await;
        }
    }

    /// Moves all shards of a node to another node.
    async fn move_away(&self, client: &Client, node: NodeNumber) {
        let state = self.newest();
        for (device, _) in state.iter().flat_map(|state| state.devices_of(node)) {
            let state = state.as_ref().expect("it has devices");
            let Some((to, _)) = state.devices.iter().find(|(_, device)| device.node != node) else { continue };
            let shards: Vec<u32> = state.shards_of(device).collect();
            if !shards.is_empty() {
                self.migrate(client, shards, *to).await;
            }
        }
    }
}

/// Drains a node for a while: it gets no new shards, and its shards move to other nodes.
async fn drain(world: &World, name: &str, span: Duration) {
    let client = connect(world.client_options(true)).await;
    let Some(node) = world.number_of(name).await else { return };
    if world.ask(&client, admin::Request::Drain { node, draining: true }).await {
        world.move_away(&client, node).await;
        world.move_back(&client, node).await;
        sleep(span).await;
    }
    // Retry until the drain is cancelled or the node is removed.
    while !world.ask(&client, admin::Request::Drain { node, draining: false }).await
        && world.number_of(name).await.is_some()
    {
        sleep(AGAIN).await;
    }
    let _ = client.close().await;
}

/// Adds a new node, and gives it some shards of the other nodes.
async fn join(world: &World) {
    let Some(site) = world.sites.iter().find(|site| site.absent.load(Relaxed) && !site.lost.load(Relaxed)) else {
        return;
    };
    site.join();
    while site.node().is_none() {
        // The node was removed before it had started.
        if site.absent.load(Relaxed) {
            return;
        }
        sleep(AGAIN).await;
    }
    world.figures.lock().joined += 1;
    let client = connect(world.client_options(true)).await;
    let state = world.newest().unwrap_or_default();
    let own = world.number_of(&site.name()).await.and_then(|node| Some(state.devices_of(node).next()?.0));
    if let Some(to) = own {
        let givers: Vec<DeviceNumber> = state.devices.keys().copied().filter(|from| *from != to).collect();
        for from in givers.into_iter().take(GIVERS_MAX) {
            let shards: Vec<u32> = state.shards_of(from).step_by(state.nodes.len()).collect();
            if !shards.is_empty() {
                world.migrate(&client, shards, to).await;
            }
        }
    }
    let _ = client.close().await;
}

/// Removes a node permanently, as an operator does: drains it, moves its shards away, and removes it.
async fn leave(world: &World, site: &Site) {
    let client = connect(world.client_options(true)).await;
    // Retry a refused request, because shards may have come back to the node when others died. Retry an unanswered one
    // too.
    while let Some(node) = world.number_of(&site.name()).await {
        if world.ask(&client, admin::Request::Drain { node, draining: true }).await {
            world.move_away(&client, node).await;
        }
        if world.ask(&client, admin::Request::Remove { node }).await {
            break;
        }
        sleep(AGAIN).await;
    }
    world.figures.lock().left += 1;
    let _ = client.close().await;
}

/// Removes a node that has stopped permanently, as an operator does. The removal is refused until its devices have
/// failed over.
pub async fn remove(world: &World, site: &Site) {
    let client = connect(world.client_options(true)).await;
    while let Some(node) = world.number_of(&site.name()).await
        && !world.ask(&client, admin::Request::Remove { node }).await
    {
        upgrade_successor(world, node).await;
        sleep(AGAIN).await;
    }
    let _ = client.close().await;
}

/// Upgrades another node, if a device of this one has replicas only on nodes that cannot run its actor types.
async fn upgrade_successor(world: &World, node: NodeNumber) -> Option<()> {
    let state = world.newest()?;
    let member = state.nodes.get(&node)?;
    let is_older = |other: &NodeNumber| state.nodes[other].cannot_go_on_from(member).is_some();
    let (_, device) = state
        .devices_of(node)
        .find(|(_, device)| device.in_sync.iter().all(|other| *other == node || is_older(other)))?;
    let site = world.site_of(&state, *device.in_sync.iter().find(|other| **other != node)?)?;
    let running = site.node()?;
    site.order(Order::Stop { down: AGAIN });
    site.death(&running).await;
    Some(())
}

/// Keeps moving shards from one device to another, until `World::stays` is set.
pub async fn move_shards(world: Arc<World>, moves: Moves) {
    let client = connect(world.client_options(true)).await;
    let mut random = Random::new(world.seed, Stream::Moves, 0);
    while !world.stays.load(Relaxed) {
        let pause_us = random.between(1, moves.pause_max.as_micros() as u64);
        sleep(Duration::from_micros(pause_us)).await;
        let Some(state) = world.newest() else { continue };
        let devices: Vec<DeviceNumber> = state.devices.keys().copied().collect();
        let from = random.pick(&devices);
        let near = |device: &DeviceNumber| {
            !world.plan.moves_within_nodes || state.devices[device].node == state.devices[&from].node
        };
        let others: Vec<DeviceNumber> = devices.into_iter().filter(|device| *device != from && near(device)).collect();
        if others.is_empty() {
            continue;
        }
        let to = random.pick(&others);
        let shards: Vec<u32> = match world.plan.moves_one {
            true => {
                let used: Vec<u32> = (0..SHARED).map(|key| shard_of(Key(key)) as u32).collect();
                let one = used[random.below(SHARED) as usize];
                state.shards_of(from).filter(|shard| *shard == one).collect()
            }
            false => state.shards_of(from).filter(|_| random.per_mille(moves.shards_per_mille)).collect(),
        };
        if !shards.is_empty() {
            world.migrate(&client, shards, to).await;
        }
    }
}
