//! Slow disks and slow responses only slow the control plane down, and cause no other harm.

use std::time::Duration;

use ringhold_cluster::control::{Control, LOG_HUNG_AFTER, Start, Timing};
use tokio::time::{Instant, sleep};

use crate::world::{World, cluster, leader_of, token, until};

const LEASE: Duration = Duration::from_millis(400);
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts three nodes that hold their leases. Returns the leader first.
async fn with_leases(world: &World) -> Vec<Control> {
    let mut nodes = cluster(world, 3).await;
    for node in &nodes {
        let (grants, renews) = (node.clone(), node.clone());
        tokio::spawn(async move { grants.keep_leases().await });
        tokio::spawn(async move { renews.keep_lease(Start { run: 1, given_up: 0 }).await });
    }
    until("all hold their leases", || nodes.iter().all(|node| node.lease().holds())).await;
    let leader = leader_of(&nodes).await.number();
    nodes.sort_by_key(|node| node.number() != leader);
    nodes
}

#[tokio::test(start_paused = true)]
async fn no_lease_expires_and_the_leader_stays_while_every_write_takes_five_leases() {
    let world = World::new(80, Timing::of_lease(LEASE));
    let nodes = with_leases(&world).await;
    let role = nodes[0].role();
    (1..=3).for_each(|number| world.slow_disk(number, LEASE * 5));
    let follower = nodes[1].clone();
    let proposing = tokio::spawn(async move {
        for n in 0..3 {
            follower.propose(token(n), PATIENCE).await.unwrap().unwrap();
        }
    });
    while !proposing.is_finished() {
        for node in &nodes {
            assert!(node.lease().holds(), "node {} has lost its lease", node.number());
        }
        sleep(Duration::from_millis(5)).await;
    }
    proposing.await.unwrap();
    assert_eq!(nodes[0].role(), role);
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_elected_though_a_vote_takes_longer_than_the_election_timeout() {
    for seed in 0..8 {
        let world = World::new(seed, Timing::of_lease(LEASE));
        let mut nodes = with_leases(&world).await;
        (1..=3).for_each(|number| world.slow_disk(number, LEASE * 2));
        world.crash(nodes.remove(0)).await;
        sleep(LEASE).await;
        until("the others hold their leases", || nodes.iter().all(|node| node.lease().holds())).await;
        nodes[0].propose(token(1), PATIENCE).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_count_that_take_longer_than_their_interval() {
    let timing = Timing::of_lease(LEASE * 2);
    let world = World::new(81, timing);
    let nodes = with_leases(&world).await;
    let role = nodes[0].role();
    world.delay(timing.heartbeat * 3 / 4);
    sleep(LEASE * 20).await;
    assert!(nodes.iter().all(|node| node.lease().holds()));
    nodes[1].propose(token(1), PATIENCE).await.unwrap().unwrap();
    assert_eq!(nodes[0].role(), role);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_log_hangs_loses_its_lease_and_its_leadership() {
    for hung in [0, 1] {
        let world = World::new(82, Timing::of_lease(LEASE));
        let mut nodes = with_leases(&world).await;
        let (leader, hung, began) = (nodes[0].clone(), nodes.remove(hung), Instant::now());
        world.slow_disk(hung.number(), Duration::from_secs(3_600));
        tokio::spawn(async move { leader.propose(token(1), PATIENCE).await });
        until("its lease has expired", || !hung.lease().holds()).await;
        assert!((LOG_HUNG_AFTER..LOG_HUNG_AFTER + LEASE * 2).contains(&began.elapsed()), "{:?}", began.elapsed());
        until("the others hold their leases", || nodes.iter().all(|node| node.lease().holds())).await;
        sleep(LEASE * 5).await;
        nodes[1].propose(token(2), PATIENCE).await.unwrap().unwrap();
        assert!(!hung.lease().holds());
    }
}
