//! Nodes whose runtime is blocked, as by a long computation or a lock that waits for the disk.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use ringhold::node::Node;
use ringhold::shipped::counter;
use ringhold_cluster::control::{Control, Dismissed};
use tokio::runtime::{Builder, Runtime};

use crate::setup::{Setup, authority, types};
use crate::testkit::until;

const LEASE: Duration = Duration::from_secs(3);

fn control(node: &Node) -> &Control {
    node.cluster().unwrap().control()
}

#[test]
#[ignore = "slow"]
fn a_blocked_runtime_delays_no_lease_until_it_counts_as_hung() {
    // The first node is the leader and owns all shards. Its runtime has a single worker.
    let (blocked, other) =
        (Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap(), Runtime::new().unwrap());
    let authority = authority();
    let [a, b, c] = [1, 2, 3].map(|id| {
        let mut setup = Setup::new(id, &authority, types!(counter::Actor));
        setup.config.node.lease = LEASE;
        setup
    });
    let a = blocked.block_on(a.start_member(None));
    let (b, c) = (other.block_on(b.start_member(Some(&a))), other.block_on(c.start_member(Some(&a))));
    let all_hold = || [&a, &b, &c].iter().all(|node| control(node).lease().holds());
    until("all vote, and a replica is in sync", || {
        let (members, state) = (control(&b).members(), control(&b).state());
        (members.voters.len() == 3 && !members.changing && state.devices[&0].in_sync.len() > 1 && all_hold())
            .then_some(())
    });

    let (release, released) = mpsc::channel::<()>();
    blocked.spawn(async move { released.recv() });
    let began = Instant::now();
    while began.elapsed() < LEASE * 2 {
        assert!(all_hold(), "a lease has expired after {:?}", began.elapsed());
        std::thread::sleep(Duration::from_millis(20));
    }
    until("its device has failed over", || (control(&b).state().devices[&0].node != 1).then_some(()));
    drop(release);
    assert_eq!(blocked.block_on(a.dismissed()), Dismissed::GivenUp);
}
