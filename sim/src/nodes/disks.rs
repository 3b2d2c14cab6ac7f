//! Disks that lose durable data, and disks that hang.
//!
//! No fault may destroy the last good copy of any data. So [`damage`] begins only after an audit has found all in-sync
//! copies intact, and then damages one disk: from that audit on, the cluster guarantees two disks for every commit. A
//! second disk is damaged only while all nodes are down and a third disk is in sync with every device. A Raft log is
//! damaged while all nodes are down only if two other nodes are in sync with every device.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_cluster::state::State;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::site::{CHECKPOINTS, CONTROL, Order, STEP_DOWN_AFTER, Site};
use super::{LOOK, World};
use crate::disk::{Fault, Image};
use crate::random::Random;
use crate::recovery::clients::may_go_unanswered;

/// A node that is down for this long returns before its lease has expired.
pub const BRIEFLY: Duration = Duration::from_millis(30);
/// A node that is down for this long is declared dead, and its devices fail over.
pub const PAST_LEASE: Duration = Duration::from_secs(3);
/// The minimum number of voters with which the Raft log survives the loss of one voter's copy.
const VOTERS_MIN: usize = 3;
/// How long a fault waits for the replicas on a node that has just joined or returned.
const REPLICAS_TIMEOUT: Duration = Duration::from_secs(10);

/// A mishap in which a disk loses durable data.
#[derive(Clone, Copy, Debug)]
pub struct Damage {
    /// Selects the node, as in every mishap.
    pub node: u64,
    pub fault: Fault,
    /// The fault includes the Raft log, as when a virtual machine's snapshot is restored. A node that detects this must
    /// stop, and is replaced.
    pub whole_disk: bool,
    /// The time between taking the image, to which the disk may roll back, and the fault.
    pub age: Duration,
    pub moment: Moment,
}

/// The state of the nodes when a disk is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The node runs, and keeps running.
    Running,
    /// The node runs, and is restarted soon afterwards.
    BeforeRestart,
    /// The node runs, and soon afterwards another node dies, whose devices may fail over to the damaged disk.
    BeforeFailover,
    /// The node is down for this long.
    Down(Duration),
    /// The node is down briefly. Another node has been down since the image was taken, and returns later.
    Degraded,
    /// The node is down briefly, while two other nodes are partitioned from each other. With three nodes, no new leader
    /// is elected.
    WithoutElection,
    /// All nodes are down. With `two`, a second node's checkpoints are damaged too.
    Blackout { two: bool },
}

impl Damage {
    /// Returns every combination of a fault and a moment, as `(fault, whole_disk, moment)`.
    fn cases() -> Vec<(Fault, bool, Moment)> {
        let running = [Moment::Running, Moment::BeforeRestart, Moment::BeforeFailover];
        let blackouts = [false, true].map(|two| Moment::Blackout { two });
        let down = [Moment::Down(BRIEFLY), Moment::Down(PAST_LEASE), Moment::Degraded].into_iter().chain(blackouts);
        let mut cases = Vec::new();
        for fault in [Fault::FlipBits, Fault::TruncateValues, Fault::LoseWrites, Fault::RollBack] {
            cases.extend(running.into_iter().chain(down.clone()).map(|moment| (fault, false, moment)));
        }
        // The remaining faults take effect when the stores are opened.
        cases.extend(down.clone().map(|moment| (Fault::TruncateFile, false, moment)));
        cases.extend(down.filter(|moment| *moment != Moment::Degraded).map(|moment| (Fault::RollBack, true, moment)));
        for fault in [Fault::FlipBits, Fault::TruncateFile] {
            cases.extend([Moment::Down(BRIEFLY), blackouts[0]].map(|moment| (fault, true, moment)));
        }
        cases
    }

    /// Returns how many combinations of a fault and a moment there are.
    pub fn count() -> u64 {
        Damage::cases().len() as u64
    }

    /// Returns the combination with this number, modulo [`Damage::count`], for a random node.
    pub fn numbered(number: u64, r: &mut Random) -> Damage {
        let (fault, whole_disk, moment) = Damage::cases()[(number % Damage::count()) as usize];
        let age =
            if moment == Moment::Degraded { PAST_LEASE } else { Duration::from_millis(r.pick(&[50, 300, 1_500])) };
        Damage { node: r.word(), fault, whole_disk, age, moment }
    }
}

/// Damages a disk. The caller has just found all copies intact.
pub async fn damage(world: &World, damage: Damage) {
    let site = world.pick(damage.node);
    let members = world.members();
    let place = members.iter().position(|member| member.number == site.number).unwrap_or(0);
    let other = members[(place + 1) % members.len()];
    let (image, other_image) = (site.disk.image(), other.disk.image());
    if damage.moment == Moment::Degraded {
        world.power_off(&[other], damage.age + Duration::from_millis(500)).await;
    }
    sleep(damage.age).await;
    let mut whole_disk = damage.whole_disk;
    if whole_disk && matches!(damage.moment, Moment::Blackout { .. }) {
        // The node may never return. After a restart of all nodes, a single copy is indistinguishable from a
        // rolled-back one, so its device would correctly wait for an operator.
        whole_disk = timeout(REPLICAS_TIMEOUT, world.until_two_other_copies(site)).await.is_ok();
    }
    // This comes last, so that all voters also have the entries that added those copies.
    let whole_disk = whole_disk && world.raft_log_is_redundant().await;
    let Some(state) = world.newest() else { return };
    let apply = |site, image, whole_disk| world.apply(&state, site, damage.fault, image, whole_disk);
    match damage.moment {
        Moment::Running => apply(site, &image, false),
        Moment::BeforeRestart | Moment::BeforeFailover => {
            apply(site, &image, false);
            sleep(Duration::from_millis(site.disk.draw(300))).await;
            if damage.moment == Moment::BeforeRestart {
                world.power_off(&[site], BRIEFLY).await;
            } else {
                world.power_off(&[other], PAST_LEASE).await;
            }
        }
        Moment::Down(_) | Moment::Degraded => {
            let down = if let Moment::Down(down) = damage.moment { down } else { BRIEFLY };
            if world.power_off(&[site], down).await {
                apply(site, &image, whole_disk);
            }
        }
        Moment::WithoutElection => {
            let third = members[(place + 2) % members.len()];
            world.net.cut(&other.machine, &third.machine, true);
            if world.power_off(&[site], BRIEFLY).await {
                apply(site, &image, whole_disk);
            }
            sleep(PAST_LEASE).await;
            world.net.cut(&other.machine, &third.machine, false);
        }
        Moment::Blackout { two } => {
            world.figures.lock().full_stops += 1;
            if !world.power_off(&members, BRIEFLY).await {
                return;
            }
            apply(site, &image, whole_disk);
            if two && world.has_third_copies(&state, [site, other]) {
                world.figures.lock().disks.second_disks += 1;
                apply(other, &other_image, false);
            }
        }
    }
}

/// Makes a node's disk hang for `span`, while the node runs or, with `restart`, while it starts.
pub async fn hang(world: &World, node: u64, span: Duration, restart: bool) {
    let site = world.pick(node);
    world.figures.lock().disks.hangs += 1;
    site.hang(world, true);
    if restart {
        world.power_off(&[site], BRIEFLY).await;
    }
    sleep(span).await;
    site.hang(world, false);
}

/// Makes a node's disk hang until the other nodes have served a new client, and checks that they do so in time.
pub async fn hang_until_served(world: &World, node: u64) {
    let site = world.pick(node);
    world.figures.lock().disks.hangs += 1;
    site.hang(world, true);
    let mut working = JoinSet::new();
    // The node still accepts messages, and loses those of `fast` actors when it fails over. An ask that such an actor
    // has delegated would correctly wait for its deadline, so only the mishap's other client sends those.
    world.begin_with(world.plan.newcomer.clone(), |operation| !may_go_unanswered(operation), &mut working);
    let budget = STEP_DOWN_AFTER + world.failover_budget();
    let served = timeout(budget, world.finish(&mut working)).await;
    if served.is_err() {
        let (number, ms) = (site.number, budget.as_millis());
        world.violation(format!("the disk of node {number} hangs, and {ms} ms later not all is served"));
    }
    site.hang(world, false);
    world.finish(&mut working).await;
}

impl World {
    /// Cuts the power of these nodes at once, each for at least `down`. Returns whether all of them are off now: a node
    /// that is just starting keeps its power.
    pub(super) async fn power_off(&self, sites: &[&Arc<Site>], down: Duration) -> bool {
        let running: Vec<_> = sites.iter().filter_map(|site| Some((site, site.node()?))).collect();
        for (site, _) in &running {
            self.figures.lock().power_failures += 1;
            let later = Duration::from_millis(site.disk.draw(BRIEFLY.as_millis() as u64));
            site.order(Order::Crash { down: Some(down + later) });
        }
        for (site, node) in &running {
            site.death(node).await;
        }
        sites.iter().all(|site| !site.disk.has_power())
    }

    /// Returns whether one node may lose the tail of its Raft log now. Raft tolerates that only while the other voters
    /// store every committed entry and there is no other fault.
    async fn raft_log_is_redundant(&self) -> bool {
        self.plan.one_by_one && self.members().len() >= VOTERS_MIN && self.well_within(PAST_LEASE).await.is_ok()
    }

    /// Waits until every device is in sync on two nodes other than this one.
    async fn until_two_other_copies(&self, site: &Site) {
        let has_copies = |state: &State| {
            state.devices.values().all(|device| {
                let holders = device.in_sync.iter().filter_map(|node| self.site_of(state, *node));
                holders.filter(|holder| holder.number != site.number).count() >= 2
            })
        };
        while !self.newest().is_some_and(|state| has_copies(&state)) {
            sleep(LOOK).await;
        }
    }

    /// Waits until every device has a replica, including the devices without shards.
    pub(super) async fn until_all_have_replicas(&self) {
        let has_replicas =
            |state: &State| state.devices.values().all(|device| device.in_sync.len() >= state.nodes.len().min(2));
        while !self.newest().is_some_and(|state| has_replicas(&state)) {
            sleep(LOOK).await;
        }
    }

    /// Returns whether every device is in sync on a node other than these two.
    fn has_third_copies(&self, state: &State, two: [&Arc<Site>; 2]) -> bool {
        let is_third = |site: &Arc<Site>| two.iter().all(|damaged| damaged.number != site.number);
        let mut devices = state.devices.values();
        devices.all(|device| device.in_sync.iter().any(|node| self.site_of(state, *node).is_some_and(is_third)))
    }

    /// Applies a fault to a disk, and counts the copies that it has changed.
    fn apply(&self, state: &State, site: &Site, fault: Fault, image: &Image, whole_disk: bool) {
        let Some((node, _)) = state.nodes.iter().find(|(_, member)| member.name == site.name()) else { return };
        self.trace.event(format_args!("the disk of node {} is damaged", site.number));
        let before = self.copies_on(state, *node);
        let log_damaged = whole_disk && site.disk.damage(CONTROL, fault, image) > 0;
        site.log_damaged.fetch_or(log_damaged, Relaxed);
        if site.disk.damage(CHECKPOINTS, fault, image) == 0 && !log_damaged {
            return;
        }
        let after = self.copies_on(state, *node);
        let figures = &mut self.figures.lock().disks;
        *match fault {
            Fault::FlipBits => &mut figures.bit_flips,
            Fault::TruncateValues | Fault::TruncateFile => &mut figures.truncations,
            Fault::LoseWrites => &mut figures.synced_writes_lost,
            Fault::RollBack if log_damaged => &mut figures.disk_rollbacks,
            Fault::RollBack => &mut figures.store_rollbacks,
        } += 1;
        for (device, copy) in after.iter().filter(|(device, copy)| before.get(*device) != Some(*copy)) {
            self.trace.event(format_args!("its copy of device {device} was {:?}, and is {copy:?}", before[device]));
            if state.devices[device].node == *node {
                figures.owners_damaged += 1;
            } else {
                figures.replicas_damaged += 1;
            }
        }
    }
}
