//! Nodes join, leave, change their addresses and are replaced.

use std::time::Duration;

use ringhold_cluster::control::{Control, Error, Timing};
use ringhold_cluster::state::{Command, ranges};
use tokio::time::{Instant, sleep, timeout};

use crate::world::*;

#[tokio::test(start_paused = true)]
async fn twenty_nodes_have_five_voters_and_all_learn_everything() {
    let world = World::new(20, Timing::default());
    let nodes = cluster(&world, 20).await;
    for (n, node) in (0..).zip(&nodes) {
        proposed(node, token(n)).await.unwrap();
    }
    let state = converged(&nodes).await;
    assert_eq!((state.used_tokens.len(), state.nodes.len()), (20, 20));
    let leader = leader_of(&nodes).await;
    sleep(Duration::from_secs(1)).await;
    let heard = leader.heard();
    assert_eq!(heard.len(), 20, "{heard:?}");
    assert!(heard.values().all(|heard| *heard < Duration::from_millis(500)), "{heard:?}");
    let follower = nodes.iter().find(|node| node.number() != leader.number()).unwrap();
    assert_eq!(follower.heard().len(), 0, "only the leader knows");
}

/// Until the change from one voter to three is complete, every quorum includes the first voter.
#[tokio::test(start_paused = true)]
async fn a_leader_completes_a_change_of_voters_before_it_stops() {
    let world = World::new(47, Timing::default());
    world.delay(Duration::from_millis(20));
    let mut nodes = cluster(&world, 1).await;
    for number in 2..=3 {
        proposed(&nodes[0], admission(number)).await.unwrap();
        let node = world.start(number, &address(number)).await.unwrap();
        keep_members(&node);
        nodes.push(node);
    }
    until("the change has begun", || nodes[1].members().changing).await;
    let first = nodes.remove(0);
    timeout(SOON, first.maintain_voters()).await.expect("the change completes");
    first.hand_over().await.unwrap();
    until("another leads", || first.leader().is_some_and(|leader| leader != 1)).await;
    world.crash(first).await;
    proposed(&nodes[0], token(1)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_stays_away_is_replaced_and_stays_a_member() {
    let world = World::new(21, Timing::default());
    let mut nodes = cluster(&world, 4).await;
    proposed(&nodes[0], Command::Set { name: "voters_max".into(), value: "3".into() }).await.unwrap();
    let voters = leader_of(&nodes).await.members().voters;
    assert_eq!(voters, [1, 2, 3].into());
    let gone = nodes.remove(1);
    world.crash(gone).await;
    let began = Instant::now();
    until("node 4 votes", || nodes[0].members().voters == [1, 3, 4].into() && !nodes[0].members().changing).await;
    assert!(began.elapsed() > Duration::from_secs(25), "it had time to come back: {:?}", began.elapsed());
    nodes.push(world.start(2, &address(2)).await.unwrap());
    converged(&nodes).await;
    let leader = leader_of(&nodes).await;
    assert!(leader.members().learners.contains(&2));
}

#[tokio::test(start_paused = true)]
async fn who_leaves_is_drained_then_removed_the_leader_too() {
    let world = World::new(22, Timing::default());
    let nodes = cluster(&world, 5).await;
    let leader = leader_of(&nodes).await;
    let number = leader.number();
    let refused = leader.remove(number).await.unwrap_err();
    assert!(matches!(refused, Error::Votes(n) if n == number), "{refused}");
    // The first node's devices own the shards, so it cannot leave until they have moved.
    if number == 1 {
        let moved = Command::Move { shards: ranges(0..16), from: 0, to: 1, runs: (1, 1), at_s: 1 };
        proposed(&nodes[1], moved).await.unwrap();
    }
    proposed(&leader, Command::Drain { node: number as u32, draining: true }).await.unwrap();
    let rest: Vec<_> = nodes.iter().filter(|node| node.number() != number).cloned().collect();
    until("another leads", || rest.iter().all(|node| node.leader().is_some_and(|leader| leader != number))).await;
    let new = leader_of(&rest).await;
    assert_eq!(new.members().voters.len(), 5, "a node that drains votes on: there is no other in its place");
    proposed(&new, Command::Remove { node: number as u32 }).await.unwrap();
    until("it is no member", || rest.iter().all(|node| !node.members().addresses.contains_key(&number))).await;
    assert_eq!(new.members().voters.len(), 3);
    proposed(&rest[0], token(1)).await.unwrap();
    converged(&rest).await;
}

/// Moves the shards, which the first node's devices own, to a device of another node.
async fn own_nothing(nodes: &[Control], node: u64, to: u64) {
    let device = |node: u64| (node - 1) as u16;
    let state = nodes[0].read(SOON).await.unwrap();
    let shards: Vec<u32> = state.shards_of(device(node)).collect();
    if !shards.is_empty() {
        let moved = Command::Move { shards: ranges(shards), from: device(node), to: device(to), runs: (1, 1), at_s: 1 };
        proposed(&nodes[0], moved).await.unwrap();
    }
}

/// Covers every choice of the dead node, the leader, and the node that is removed immediately afterwards.
#[tokio::test(start_paused = true)]
async fn those_that_stay_go_on_when_a_live_node_is_removed_while_another_is_dead() {
    for (seed, count) in [(40, 3), (41, 3), (42, 3), (43, 5), (44, 5)] {
        for gone in 1..=count {
            let world = World::new(seed, Timing::default());
            let mut nodes = cluster(&world, count).await;
            let leader = leader_of(&nodes).await.number();
            let dead = leader % count + 1;
            if dead == gone {
                continue;
            }
            let stays = (1..=count).find(|number| ![gone, dead].contains(number)).unwrap();
            own_nothing(&nodes, gone, stays).await;
            own_nothing(&nodes, dead, stays).await;
            world.crash(nodes.remove(dead as usize - 1)).await;
            proposed(&nodes[0], Command::Remove { node: gone as u32 }).await.unwrap();
            // The removed node learns of its removal and exits.
            let at = nodes.iter().position(|node| node.number() == gone).unwrap();
            world.crash(nodes.remove(at)).await;
            for (n, node) in (0..).zip(&nodes) {
                proposed(node, token(n)).await.unwrap();
            }
            let members = leader_of(&nodes).await.members();
            assert!(!members.voters.contains(&gone) && members.voters.len() as u64 == count - 2, "{members:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_node_whose_vote_no_other_can_take_ends_in_time() {
    let world = World::new(46, Timing::default());
    let mut nodes = cluster(&world, 2).await;
    own_nothing(&nodes, 1, 2).await;
    world.crash(nodes.remove(1)).await;
    sleep(Duration::from_secs(1)).await;
    let removed = timeout(SOON * 2, nodes[0].propose(Command::Remove { node: 1 }, SOON)).await.expect("it ends");
    assert!(
        matches!(&removed, Err(Error::Change(why)) if why.contains("cannot remove node 1 from the voters")),
        "{removed:?}"
    );
    proposed(&nodes[0], token(1)).await.unwrap();
}

/// Two new nodes still have to copy a large state. Until they have, the first node commits alone.
#[tokio::test(start_paused = true)]
async fn decisions_do_not_wait_for_new_nodes_to_copy_the_state() {
    let timing = Timing { snapshot_entries: 50, ..Timing::default() };
    let world = World::new(45, timing);
    let mut nodes = cluster(&world, 1).await;
    let large = |n: u64| {
        let serial = [vec![n as u8; 20_000], n.to_be_bytes().to_vec()].concat();
        Command::UseToken { serial, expires_s: 1_000, now_s: 1 }
    };
    for n in 0..300 {
        proposed(&nodes[0], large(n)).await.unwrap();
    }
    world.narrow(600_000);
    for number in 2..=3 {
        proposed(&nodes[0], admission(number)).await.unwrap();
        let node = world.start(number, &address(number)).await.unwrap();
        keep_members(&node);
        nodes.push(node);
    }
    let (mut copying, mut n) = (0, 1_000);
    while nodes[0].members().voters.len() < 3 {
        let began = Instant::now();
        proposed(&nodes[0], token(n)).await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1), "it took {:?}", began.elapsed());
        copying += u32::from(nodes[0].members().learners.len() == 2);
        n += 1;
        sleep(Duration::from_millis(250)).await;
    }
    assert!(copying > 20, "there was time to copy: {copying}");
    converged(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_comes_back_elsewhere_is_found_there() {
    let world = World::new(23, Timing::default());
    let mut nodes = cluster(&world, 3).await;
    let node = nodes.remove(2);
    world.crash(node).await;
    let back = world.start(3, "10.9.9.9:1").await.unwrap();
    let leader = leader_of(&nodes).await;
    let wrong = leader.add_learner(3, &address(2)).await.unwrap_err();
    assert!(matches!(wrong, Error::OtherNode { number: 3, found, .. } if found == 2 || found == 1), "{wrong}");
    // Act as the node would: request admission again, with the new address.
    let Command::Admit(mut again) = admission(3) else { unreachable!("it is one") };
    again.member.address = "10.9.9.9:1".into();
    proposed(&back, Command::Admit(again)).await.unwrap();
    nodes.push(back);
    until("it is known there", || nodes.iter().all(|node| node.members().addresses[&3] == "10.9.9.9:1")).await;
    proposed(&nodes[2], token(1)).await.unwrap();
    converged(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn addresses_are_used_again_by_other_members() {
    let world = World::new(26, Timing::default());
    (1..=4).for_each(|number| world.install(number, (1, 2)));
    let mut nodes = cluster(&world, 3).await;
    for number in 1..=3 {
        proposed(&nodes[0], world.admission(number)).await.unwrap();
    }
    let admission_at = |number: u64, at: u64| {
        let Command::Admit(mut admission) = world.admission(number) else { unreachable!("it is one") };
        admission.member.address = address(at);
        Command::Admit(admission)
    };
    // Two of the three nodes return with their addresses swapped.
    for node in nodes.split_off(1) {
        world.crash(node).await;
    }
    for (number, at) in [(2, 3), (3, 2)] {
        let node = world.start(number, &address(at)).await.unwrap();
        keep_members(&node);
        nodes.push(node);
    }
    for (number, at) in [(2, 3), (3, 2)] {
        proposed(&nodes[number as usize - 1], admission_at(number, at)).await.unwrap();
    }
    let is_at = |nodes: &[Control], number: u64, at| {
        nodes.iter().all(|node| node.members().addresses.get(&number) == Some(&address(at)))
    };
    until("both are known there", || is_at(&nodes, 2, 3) && is_at(&nodes, 3, 2)).await;
    converged(&nodes).await;
    // One node dies permanently, and a new node takes its address.
    world.crash(nodes.pop().unwrap()).await;
    proposed(&nodes[0], admission_at(4, 2)).await.unwrap();
    nodes.push(world.start(4, &address(2)).await.unwrap());
    until("the new one is a member", || is_at(&nodes, 4, 2)).await;
    converged(&nodes).await;
}

/// Kills a node and restores an older copy of its disk. The node must stop without participating.
async fn goes_back(world: &World, nodes: &mut Vec<Control>, number: u64, copy: &Content) {
    let at = nodes.iter().position(|node| node.number() == number).unwrap();
    world.crash(nodes.remove(at)).await;
    world.put_back(number, copy);
    let back = world.start(number, &address(number)).await.unwrap();
    let why = timeout(SOON, back.stopped()).await.unwrap();
    assert!(why.contains("older") && why.contains(&format!("node remove {number}")), "{why}");
    let refused = back.propose(token(99), SOON).await;
    assert!(matches!(refused, Err(Error::Stopped(_))), "{refused:?}");
    world.crash(back).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_an_older_copy_of_its_data_ends_before_it_takes_part() {
    let world = World::new(27, Timing::default());
    let mut nodes = cluster(&world, 3).await;
    converged(&nodes).await;
    let copies: Vec<Content> = (1..=3).map(|number| world.copy_of_disk(number)).collect();
    for n in 0..5 {
        proposed(&nodes[0], token(n)).await.unwrap();
    }
    converged(&nodes).await;
    let follower = leader_of(&nodes).await.number() % 3 + 1;
    goes_back(&world, &mut nodes, follower, &copies[follower as usize - 1]).await;
    proposed(&nodes[0], token(5)).await.unwrap();
    assert!((0..6).all(|n| has_token(&nodes[0].state(), n)), "the others go on with all there was");
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_copy_from_when_it_was_alone_ends_once_another_member_calls_it() {
    let world = World::new(29, Timing::default());
    let mut nodes = cluster(&world, 1).await;
    let copy = world.copy_of_disk(1);
    for number in 2..=3 {
        proposed(&nodes[0], admission(number)).await.unwrap();
        let node = world.start(number, &address(number)).await.unwrap();
        keep_members(&node);
        nodes.push(node);
    }
    until("all three vote", || {
        nodes.iter().map(Control::members).all(|members| members.voters.len() == 3 && !members.changing)
    })
    .await;
    world.crash(nodes.remove(0)).await;
    world.put_back(1, &copy);
    let back = world.start(1, &address(1)).await.unwrap();
    let why = timeout(SOON, back.stopped()).await.unwrap();
    assert!(why.contains("older") && why.contains("node remove 1"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_forgotten_that_it_was_elected_ends_as_well() {
    let world = World::new(28, Timing::default());
    let mut nodes = cluster(&world, 3).await;
    converged(&nodes).await;
    let copies: Vec<Content> = (1..=3).map(|number| world.copy_of_disk(number)).collect();
    let first = leader_of(&nodes).await.number();
    let at = nodes.iter().position(|node| node.number() == first).unwrap();
    world.crash(nodes.remove(at)).await;
    let second = leader_of(&nodes).await.number();
    goes_back(&world, &mut nodes, second, &copies[second as usize - 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_all_of_whose_nodes_come_back_elsewhere_finds_itself() {
    let world = World::new(25, Timing::default());
    let mut nodes = cluster(&world, 3).await;
    for node in nodes.split_off(1) {
        world.crash(node).await;
    }
    // The remaining node has no quorum with which to commit the others' new addresses.
    for number in 2..=3 {
        nodes.push(world.start(number, &format!("10.9.9.{number}:1")).await.unwrap());
    }
    for (n, node) in (0..).zip(&nodes) {
        proposed(node, token(n)).await.unwrap();
    }
    converged(&nodes).await;
}

/// All nodes have moved. The first is configured with the second's address, the second with the third's, and the third
/// with none.
#[tokio::test(start_paused = true)]
async fn nodes_that_have_all_moved_find_each_other_through_the_configuration_of_some() {
    let world = World::new(27, Timing::default());
    for node in cluster(&world, 3).await {
        world.crash(node).await;
    }
    let now_at = |number: u64| format!("10.9.9.{number}:1");
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let node = world.start(number, &now_at(number)).await.unwrap();
        node.look_at((number + 1..=3).take(1).map(now_at).collect());
        nodes.push(node);
    }
    for (n, node) in (0..).zip(&nodes) {
        proposed(node, token(n)).await.unwrap();
    }
    converged(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_names_a_wrong_address_is_still_reached_where_it_answers() {
    // A different member responds at the second wrong address.
    for wrong in ["10.9.9.9:1", &address(1)] {
        let world = World::new(28, Timing::default());
        let mut nodes = cluster(&world, 3).await;
        world.crash(nodes.remove(2)).await;
        let back = world.start(3, &address(3)).await.unwrap();
        back.advertise(wrong);
        nodes.push(back);
        for n in 0..20 {
            proposed(&nodes[2], token(n)).await.unwrap();
            sleep(Duration::from_secs(1)).await;
        }
        converged(&nodes).await;
    }
}

/// The third node knows both new addresses, while the two moved nodes do not know each other's.
#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_leader_and_another_that_come_back_elsewhere_at_once_find_each_other() {
    for seed in 70..90 {
        let world = World::new(seed, Timing::default());
        let mut nodes = cluster(&world, 3).await;
        let leader = leader_of(&nodes).await.number();
        let other = 1 + (leader + seed % 2) % 3;
        for number in [leader, other] {
            let at = nodes.iter().position(|node| node.number() == number).unwrap();
            world.crash(nodes.remove(at)).await;
        }
        for number in [leader, other] {
            nodes.push(world.start(number, &format!("10.9.9.{number}:1")).await.unwrap());
        }
        for node in &nodes {
            node.read(SOON).await.unwrap_or_else(|e| panic!("seed {seed}, node {}: {e}", node.number()));
        }
        for (n, node) in (0..).zip(&nodes) {
            proposed(node, token(n)).await.unwrap();
        }
        converged(&nodes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_leader_changes_members_and_only_with_those_that_are_there() {
    let world = World::new(24, Timing::default());
    let nodes = cluster(&world, 3).await;
    let leader = leader_of(&nodes).await;
    let other = nodes.iter().find(|node| node.number() != leader.number()).unwrap();
    let refused = other.add_learner(4, &address(4)).await;
    assert!(matches!(refused, Err(Error::Unreachable { number: 4, .. })), "{refused:?}");
    let refused = other.change_voters([other.number()].into()).await;
    assert!(matches!(refused, Err(Error::NotLeader(Some(n))) if n == leader.number()), "{refused:?}");
    let error = leader.add_learner(4, &address(4)).await.unwrap_err();
    assert!(error.to_string().contains("nobody is there"), "{error}");
    assert!(matches!(leader.change_voters([9].into()).await, Err(Error::Change(_))));
}
