//! Rolling upgrades. The releases are simulated by restricting the state versions that each node supports.

use std::time::Duration;

use ringhold_cluster::control::{Control, Dismissed, Error, Start, Timing};
use ringhold_cluster::state::{Command, Refused};
use tokio::time::timeout;

use crate::world::*;

/// The range of state versions that each release supports.
const FORMER: (u16, u16) = (1, 1);
const NEXT: (u16, u16) = (1, 2);

/// Restarts a node with another release.
async fn install(world: &World, nodes: &mut Vec<Control>, number: u64, release: (u16, u16)) {
    let at = nodes.iter().position(|node| node.number() == number).unwrap();
    world.crash(nodes.remove(at)).await;
    // The other nodes keep working meanwhile.
    leader_of(nodes).await;
    for node in nodes.iter() {
        proposed(node, token(100 * number + 10 * u64::from(release.1) + node.number())).await.unwrap();
    }
    world.install(number, release);
    let node = world.start(number, &address(number)).await.unwrap();
    keep_members(&node);
    proposed(&node, world.admission(number)).await.unwrap();
    nodes.push(node);
}

#[tokio::test(start_paused = true)]
async fn nodes_are_upgraded_one_after_the_other_and_what_is_newer_begins_with_the_last() {
    for (seed, order) in (60..).zip([[1, 2, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]]) {
        // Some nodes catch up through a snapshot.
        let timing = Timing { snapshot_entries: 8, ..Timing::default() };
        let world = World::new(seed, timing);
        let mut nodes = cluster(&world, 3).await;
        for number in order {
            assert_eq!(converged(&nodes).await.version(), Some(1), "seed {seed}");
            install(&world, &mut nodes, number, NEXT).await;
            for n in 0..10 {
                proposed(&nodes[n as usize % 3], token(1_000 * number + n)).await.unwrap();
            }
        }
        let state = converged(&nodes).await;
        assert_eq!((state.version(), state.used_tokens.len()), (Some(2), 36), "seed {seed}");

        // From now on, a node of the former release can neither join nor rejoin.
        world.install(4, FORMER);
        let refused = proposed(&nodes[0], world.admission(4)).await.unwrap_err();
        assert_eq!(refused, Refused::Version { version: 2, versions: FORMER });
        let node = nodes.pop().unwrap();
        let number = node.number();
        world.crash(node).await;
        world.install(number, FORMER);
        let error = world.start(number, &address(number)).await.err().unwrap();
        let text = error.to_string();
        assert!(
            matches!(error, Error::Log(_)) && text.contains("version 2") && text.contains("reads 1 to 1"),
            "{text}"
        );
        world.install(number, NEXT);
        nodes.push(world.start(number, &address(number)).await.unwrap());
        proposed(&nodes[2], token(1)).await.unwrap();
        converged(&nodes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_can_be_taken_back_until_the_last_node_has_it() {
    let world = World::new(64, Timing::default());
    let mut nodes = cluster(&world, 3).await;
    for (number, release) in [(1, NEXT), (2, NEXT), (1, FORMER), (2, FORMER)] {
        install(&world, &mut nodes, number, release).await;
        assert_eq!(converged(&nodes).await.version(), Some(1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_node_of_the_former_release_may_be_removed_and_is_told_so() {
    let world = World::new(65, Timing::default());
    let mut nodes = cluster(&world, 4).await;
    for number in 1..=3 {
        install(&world, &mut nodes, number, NEXT).await;
    }
    assert_eq!(converged(&nodes).await.version(), Some(1));
    let at = nodes.iter().position(|node| node.number() == 4).unwrap();
    let last = nodes.remove(at);
    for node in &nodes {
        let node = node.clone();
        tokio::spawn(async move { node.keep_leases().await });
    }
    let told = tokio::spawn(async move { last.keep_lease(Start { run: 1, given_up: 0 }).await });
    proposed(&nodes[0], Command::Drain { node: 4, draining: true }).await.unwrap();
    until("it does not vote", || nodes.iter().all(|node| !node.members().voters.contains(&4))).await;
    proposed(&nodes[0], Command::Remove { node: 4 }).await.unwrap();
    assert_eq!(timeout(Duration::from_secs(10), told).await.unwrap().unwrap(), Dismissed::Removed);
    proposed(&nodes[0], token(1)).await.unwrap();
    assert_eq!(converged(&nodes).await.version(), Some(2));
}
