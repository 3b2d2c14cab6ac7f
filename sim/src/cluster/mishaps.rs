//! Injects the planned faults and changes of membership.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold_cluster::state::Command;
use tokio::time::{Instant, sleep};

use super::World;
use super::plan::Mishap;
use super::site::{Order, Site};

/// Injects a mishap and waits until it is over.
pub(super) async fn inject(world: Arc<World>, mishap: Mishap) {
    let cut = async |pairs: Vec<(u64, u64)>, span: Duration| {
        pairs.iter().for_each(|(from, to)| world.wires.cut(*from, *to));
        sleep(span).await;
        pairs.iter().for_each(|(from, to)| world.wires.mend(*from, *to));
    };
    match mishap {
        Mishap::Crash { node, down } => crash(&world, &world.pick(node), Order::Crash { down }),
        Mishap::CrashAll { down } => {
            for site in world.all() {
                crash(&world, &site, Order::Crash { down });
            }
        }
        Mishap::CutOff { node, deaf, mute, span } => {
            let one = world.pick(node).number;
            let others: Vec<u64> = world.all().iter().map(|site| site.number).filter(|other| *other != one).collect();
            let heard = others.iter().filter(|_| mute).map(|other| (one, *other));
            let told = others.iter().filter(|_| deaf).map(|other| (*other, one));
            cut(heard.chain(told).collect(), span).await;
        }
        Mishap::Split { node, span } => {
            let mut all: Vec<u64> = world.all().iter().map(|site| site.number).collect();
            let turn = node as usize % all.len();
            all.rotate_left(turn);
            let (here, there) = all.split_at(all.len() / 2);
            let pairs = here.iter().flat_map(|a| there.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
            cut(pairs.collect(), span).await;
        }
        Mishap::Flap { node, other, times, span } => {
            let (a, b) = (world.pick(node).number, world.pick(other).number);
            for _ in 0..times {
                cut(vec![(a, b), (b, a)], span).await;
                sleep(span).await;
            }
        }
        Mishap::Slow { node, by, span } => {
            let number = world.pick(node).number;
            world.wires.slow_down(number, by);
            sleep(span).await;
            world.wires.slow_down(number, Duration::ZERO);
        }
        Mishap::PauseBeforeGrant { span } => {
            let (leader, lease) = (world.pick(0).number, world.plan.timing.lease);
            let all: Vec<u64> = world.all().iter().map(|site| site.number).collect();
            let Some(one) = all.iter().copied().find(|number| *number != leader) else { return };
            // A node requests its lease four times per lease duration, so with this delay a grant is always in flight.
            world.wires.slow_down(one, lease * 3 / 10);
            sleep(lease).await;
            world.wires.slow_down(one, Duration::ZERO);
            world.figures.lock().paused += 1;
            world.wires.pause(one, span);
            // The partition outlasts the pause, so that the node does not learn immediately that it was declared dead.
            cut(all.iter().flat_map(|other| [(one, *other), (*other, one)]).collect(), span + lease).await;
        }
        Mishap::Move { node, down } => {
            let site = world.pick(node);
            crash(&world, &site, Order::Move { down });
            sleep(down + Duration::from_millis(500)).await;
            // A node announces its address when it starts.
            world.admit(site.number as u8, &site.address(), site.run()).await;
        }
        Mishap::MoveAll { down } => {
            for site in world.all() {
                match site.node() {
                    Some(_) => crash(&world, &site, Order::Move { down }),
                    None => site.relocate(),
                }
            }
            sleep(down + Duration::from_millis(500)).await;
            for site in world.all().into_iter().filter(|site| !site.wiped.load(Relaxed)) {
                world.admit_as(Some(site.number as u32), site.number as u8, &site.address(), site.run()).await;
            }
        }
        Mishap::Wipe { node } => {
            let Some(site) = world.pick_mobile(node).filter(|site| site.is_in()) else { return };
            // One at a time: nothing can recover a cluster in which two of three voters have lost their disks.
            if world.all().iter().any(|site| site.wiped.load(Relaxed)) {
                return;
            }
            world.figures.lock().wiped += 1;
            site.wiped.store(true, Relaxed);
            site.order(Order::Wipe);
            sleep(Duration::from_secs(5)).await;
            leave(&world, &site).await;
            join(&world).await;
        }
        Mishap::Voters { most } => {
            world.settle(Command::Set { name: "voters_max".into(), value: most.to_string() }).await;
        }
        Mishap::Join => join(&world).await,
        Mishap::Leave { node } => {
            if let Some(site) = world.pick_mobile(node) {
                leave(&world, &site).await;
            }
        }
    }
}

/// Pauses nodes repeatedly, as planned.
pub(super) async fn pause(world: Arc<World>) {
    let until = Instant::now() + world.plan.span;
    for (after, node, span) in world.plan.pauses.clone() {
        sleep(after).await;
        if Instant::now() >= until {
            return;
        }
        let number = world.pick(node).number;
        world.trace.event(format_args!("node {number} is paused for {} ms", span.as_millis()));
        world.figures.lock().paused += 1;
        world.wires.pause(number, span);
        sleep(span).await;
    }
}

/// Shuts nodes down gracefully and restarts them, as planned.
pub(super) async fn end(world: Arc<World>) {
    let until = Instant::now() + world.plan.span;
    for (after, node, down) in world.plan.ends.clone() {
        sleep(after).await;
        if Instant::now() >= until {
            return;
        }
        let site = world.pick(node);
        if site.is_in() && !site.wiped.load(Relaxed) {
            site.order(Order::End { down });
        }
    }
}

fn crash(world: &World, site: &Site, order: Order) {
    if site.node().is_some() {
        world.figures.lock().power_failures += 1;
        site.order(order);
    }
}

async fn join(world: &Arc<World>) {
    let newest = world.sites.lock().last_key_value().map_or(0, |(number, _)| *number);
    // The id and the address derive from the number that the node is likely to get. The cluster assigns the actual
    // number.
    let id = newest as u8 + 1;
    if id > 60 {
        return;
    }
    let address = format!("10.0.0.{id}:7000");
    let Some(number) = world.admit(id, &address, 1).await else { return };
    if number == u64::from(id) && !world.sites.lock().contains_key(&number) {
        world.figures.lock().joined += 1;
        world.add_site(number);
    }
}

/// Drains a node, and removes it once it no longer votes.
async fn leave(world: &Arc<World>, site: &Arc<Site>) {
    let node = site.number as u32;
    if world.settle(Command::Drain { node, draining: true }).await.is_none() {
        return;
    }
    let votes = || {
        let others = world.all();
        let known = others.iter().filter(|other| other.number != site.number).filter_map(|other| other.node());
        known
            .filter(|other| other.leader() == Some(other.number()))
            .any(|leader| leader.members().voters.contains(&site.number))
    };
    let began = Instant::now();
    while votes() && began.elapsed() < Duration::from_secs(40) {
        sleep(Duration::from_millis(500)).await;
    }
    // This may be refused because an earlier attempt succeeded and its response was lost.
    let removed = world.settle(Command::Remove { node }).await.is_some();
    let gone = async || world.read_somewhere().await.is_some_and(|state| !state.nodes.contains_key(&node));
    if (removed || gone().await) && world.sites.lock().remove(&site.number).is_some() {
        world.figures.lock().left += 1;
        site.order(Order::Stop);
    }
}
