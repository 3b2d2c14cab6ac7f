//! Runs the lease protocol on each node, and checks that no two nodes hold one device and that a dead node's devices
//! fail over.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_cluster::control::{Control, Members, Start};
use ringhold_cluster::state::{Command, Device, DeviceNumber, NodeNumber};
use tokio::time::{Instant, sleep};

use super::site::{Order, Site};
use super::{PATIENCE, World};

/// The interval between checks that no two nodes hold a device.
const LOOK: Duration = Duration::from_millis(5);
/// The interval at which a node checks which of its replicas have caught up.
const REPLICATE: Duration = Duration::from_millis(300);
/// How long to wait for three voters and for in-sync replicas once the faults have stopped.
const REPLICATED_BUDGET: Duration = Duration::from_secs(10);
/// The restart delay for a process that exited because its node was declared dead.
const RESTART: Duration = Duration::from_millis(200);
/// The timeout for a node to report its shutdown.
const ENDED_LIMIT: Duration = Duration::from_millis(1_500);
/// A dead node's device must fail over within this time after the lease expires, if the leader stays the same.
const FAILOVER_BUDGET: Duration = Duration::from_millis(600);
/// The extra time for a failover if another leader is elected meanwhile.
const ELECTION_BUDGET: Duration = Duration::from_secs(4);
/// The extra time for a failover if calls get lost, because Raft waits a second for a response before it retries.
const LOSS_BUDGET: Duration = Duration::from_secs(10);

/// Runs a node's part of the lease protocol for as long as the node lives.
pub async fn run_lease_protocol(site: Arc<Site>, world: Arc<World>, node: Control) {
    let part = async {
        // A process that has just started learns the current state before it runs anything.
        while node.read(PATIENCE).await.is_err() {}
        readmit(&site, &world, &node).await;
        tokio::select! {
            biased;
            _ = node.keep_lease(start(&site, &node)) => {}
            () = node.keep_leases() => {}
            () = replicate(&node) => {}
        }
    };
    tokio::select! {
        biased;
        () = site.death(&node) => return,
        () = world.wires.while_awake(site.number, part) => {}
    }
    world.trace.event(format_args!("node {} was given up", site.number));
    site.order(Order::Crash { down: RESTART });
}

fn start(site: &Site, node: &Control) -> Start {
    Start { run: site.run(), given_up: node.state().times_given_up(site.number as NodeNumber) }
}

/// Readmits a node after a graceful shutdown, as a new incarnation, unless it was removed meanwhile.
async fn readmit(site: &Site, world: &World, node: &Control) {
    let number = site.number as NodeNumber;
    while node.state().nodes.get(&number).is_some_and(|member| member.incarnation != site.run()) {
        world.admit(number as u8, &site.address(), site.run()).await;
        sleep(PATIENCE / 10).await;
    }
}

/// Shuts a node down gracefully, and reports to the leader that it no longer runs any device.
pub async fn end(site: &Site, world: &World, node: &Control) {
    let start = start(site, node);
    node.will_end();
    let _ = node.hand_over().await;
    node.say_that_it_ends(start).await;
    let said = node.ended(start, ENDED_LIMIT).await;
    world.trace.event(format_args!("node {} has ended: {said:?}", site.number));
    world.figures.lock().ended += u64::from(said.is_ok());
}

/// Marks the replicas of the node's devices as in sync after a while. Never returns.
async fn replicate(node: &Control) {
    loop {
        sleep(REPLICATE).await;
        let (state, own) = (node.state(), node.number() as NodeNumber);
        for (number, device) in state.devices_of(own) {
            let late = device.replicas.iter().find(|node| !device.in_sync.contains(node));
            if let Some(late) = late.filter(|_| node.lease().holds()) {
                let command = Command::InSync {
                    device: number,
                    term: device.term,
                    changes: device.changes,
                    node: *late,
                    in_sync: true,
                };
                // A refused or lost command is retried later, based on the state at that time.
                let _ = node.propose(command, PATIENCE).await;
            }
        }
    }
}

/// Keeps checking that no two nodes hold a device. Never returns.
pub async fn watch(world: Arc<World>) {
    loop {
        check(&world);
        sleep(LOOK).await;
    }
}

/// Checks that at most one node considers itself the holder of each device.
pub fn check(world: &World) {
    let mut held: BTreeMap<DeviceNumber, u64> = BTreeMap::new();
    for site in world.all() {
        let Some(node) = site.node().filter(|node| node.lease().holds()) else { continue };
        for (device, _) in node.state().devices_of(site.number as NodeNumber) {
            if let Some(other) = held.insert(device, site.number) {
                world.once(format!("nodes {other} and {} both hold device {device}", site.number));
            }
        }
    }
}

/// Kills a node that runs a device with an in-sync replica, once the faults have stopped, and checks that the device
/// fails over soon.
pub async fn check_failover(world: &Arc<World>) {
    let live = |number: NodeNumber| {
        let site = world.all().into_iter().find(|site| site.number == u64::from(number))?;
        site.node().is_some_and(|node| node.lease().holds()).then_some(site)
    };
    let replicated = |(number, device): (&DeviceNumber, &Device)| {
        let other = device.in_sync.iter().any(|node| *node != device.node && live(*node).is_some());
        live(device.node).filter(|_| other).map(|site| (*number, site))
    };
    let since = Instant::now();
    let (number, site) = loop {
        let state = world.read_somewhere().await;
        // The loss of the only voter is fatal. That also holds during a change from one voter to three, until all nodes
        // know that the change is complete.
        let three = |members: Members| members.voters.len() >= 3 && !members.changing;
        let survives = world.all().iter().all(|site| site.node().is_none_or(|node| three(node.members())));
        if let Some(found) = state.and_then(|state| state.devices.iter().find_map(replicated)).filter(|_| survives) {
            break found;
        }
        if since.elapsed() > REPLICATED_BUDGET {
            return world.trace.event(format_args!("there are not three voters, or no device has a replica in sync"));
        }
        sleep(REPLICATE).await;
    };
    let led = site.node().is_some_and(|node| node.leader() == Some(site.number));
    world.trace.event(format_args!("node {} dies for good, which runs device {number}", site.number));
    site.order(Order::Stop);
    let died = Instant::now();
    let term = || world.all().iter().filter_map(|site| Some(site.node()?.role().1)).max();
    let before = term();
    let loss = if world.plan.weather.loss_per_mille > 0 { LOSS_BUDGET } else { Duration::ZERO };
    let budget = || {
        let election = if led || term() != before { ELECTION_BUDGET } else { Duration::ZERO };
        world.plan.timing.lease + FAILOVER_BUDGET + election + loss
    };
    let holds = |other: &Arc<Site>| {
        other.number != site.number
            && other.node().is_some_and(|node| {
                node.lease().holds() && node.state().devices[&number].node == other.number as NodeNumber
            })
    };
    while !world.all().iter().any(holds) {
        if world.all().iter().any(|other| other.number != site.number && other.node().is_none()) {
            return world.trace.event(format_args!("another dies too, so that nothing follows from how long it takes"));
        }
        if died.elapsed() > budget() {
            let led = if led { ", which led" } else { "" };
            return world.violation(format!(
                "device {number} of node {}{led} was nobody's {} ms after that had died",
                site.number,
                died.elapsed().as_millis()
            ));
        }
        sleep(LOOK).await;
    }
    let mut figures = world.figures.lock();
    let took = died.elapsed().as_millis() as u64;
    let longest = if led { &mut figures.failover_of_leader_ms } else { &mut figures.failover_ms };
    *longest = took.max(*longest);
    world.trace.event(format_args!("device {number} was another's after {took} ms"));
}

/// Returns a node that should hold its lease and does not, if there is one.
pub fn missing(world: &World) -> Option<u64> {
    let holds = |site: &Arc<Site>| site.wiped.load(Relaxed) || site.node().is_some_and(|node| node.lease().holds());
    world.all().iter().find(|site| !holds(site)).map(|site| site.number)
}
