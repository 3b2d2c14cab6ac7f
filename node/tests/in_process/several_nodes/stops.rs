//! Nodes that stop in an orderly way.

use super::*;

/// Much longer than the timeouts of a node that stops without a quorum, which add up to nine seconds.
const LEASE: Duration = Duration::from_secs(40);
/// A stop that completes within this time has waited neither for a lease to expire, which takes at least three quarters of it, nor
/// for the 25 seconds that a draining node gives its clients.
const SOON: Duration = Duration::from_secs(20);

/// The running nodes, by number.
struct Running {
    nodes: BTreeMap<NodeNumber, Node>,
    client: Client,
    /// The number of messages that each actor has received.
    puts: u32,
}

impl Running {
    fn state(&self) -> Arc<State> {
        self.nodes.values().next().unwrap().cluster().unwrap().state()
    }

    fn leader(&self) -> Option<NodeNumber> {
        self.nodes.values().next().unwrap().cluster().unwrap().control().leader().map(|leader| leader as NodeNumber)
    }

    /// Returns the node that owns all shards.
    fn owner(&self) -> NodeNumber {
        self.state().devices[&0].node
    }

    /// Waits until all nodes are voters and hold their leases, and three nodes are in sync with the first device.
    async fn are_well(&self) {
        let since = Instant::now();
        loop {
            let control = |node: &Node| node.cluster().unwrap().control().clone();
            let all_vote = |node: &Node| control(node).members().voters.len() == 5 && !control(node).members().changing;
            if self.state().devices[&0].in_sync.len() == 3
                && self.nodes.values().all(|node| all_vote(node) && control(node).lease().holds())
            {
                return;
            }
            assert!(since.elapsed() < PATIENCE, "they are not well: {:#?}", self.state().devices);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sends each actor a message, and checks that the actor has received all earlier ones.
    async fn put(&mut self) {
        let number = self.puts;
        self.puts += 1;
        let asks = (0..KEYS).map(|key| self.client.ask_with(Key(key), tally::Message::Put { number }, PATIENCE));
        for answer in asks.collect::<JoinSet<_>>().join_all().await {
            let tally::Reply::Next { number, out_of_order } = answer.unwrap();
            assert_eq!((number, out_of_order), (self.puts, 0));
        }
    }

    /// Stops these nodes gracefully and concurrently while asks are running. Checks that none of this takes long.
    async fn stop(&mut self, stopped: &[NodeNumber]) {
        let since = Instant::now();
        let ends = stopped.iter().map(|number| self.nodes.remove(number).unwrap().drain());
        let ended = ends.collect::<JoinSet<_>>();
        if !self.nodes.is_empty() {
            self.put().await;
        }
        let ended = ended.join_all().await;
        assert!(ended.iter().all(|drained| drained.complete), "{ended:?}");
        let (took, ended) = (since.elapsed(), Instant::now());
        if !self.nodes.is_empty() {
            self.put().await;
            println!("all actors have answered {} ms after nodes {stopped:?} had ended", ended.elapsed().as_millis());
        }
        println!("nodes {stopped:?} had ended after {} ms", took.as_millis());
        assert!(since.elapsed() < SOON, "{stopped:?} took {:?}", since.elapsed());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn what_a_stopped_node_ran_goes_on_elsewhere_without_waiting_for_its_lease() {
    let authority = authority();
    let places = ["a", "b", "c", "d", "e"].map(|name| place(&authority, name, LEASE));
    let a = places[0].start_member(None).await;
    let thrice = Command::Set { name: "replication_factor".into(), value: "3".into() };
    a.cluster().unwrap().control().propose(thrice, PATIENCE).await.unwrap().unwrap();
    let mut nodes = BTreeMap::from([(1, a)]);
    for (number, place) in (2..).zip(&places[1..]) {
        let node = place.start_member(nodes.get(&1)).await;
        nodes.insert(number, node);
    }
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let mut options = Options::new("", identity).with::<tally::Actor>();
    options.addresses = nodes.values().map(|node| node.address().to_string()).collect();
    let client = Client::connect(options).await.unwrap();
    let mut cluster = Running { nodes, client, puts: 0 };
    cluster.are_well().await;
    cluster.put().await;

    // Stop the leader, which owns all shards.
    assert_eq!((cluster.leader(), cluster.owner()), (Some(1), 1));
    cluster.stop(&[1]).await;
    assert_ne!(cluster.owner(), 1);

    // The node rejoins as a member. Next, stop an owner that is not the leader, together with its first choice for
    // failover.
    let a = places[0].start_member(None).await;
    assert_eq!(a.cluster().unwrap().state().times_given_up(1), 1);
    cluster.nodes.insert(1, a);
    cluster.are_well().await;
    cluster.put().await;
    let (state, owner) = (cluster.state(), cluster.owner());
    while cluster.leader() == Some(owner) {
        let _ = cluster.nodes[&owner].cluster().unwrap().control().hand_over().await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (in_sync, term) = (&state.devices[&0].in_sync, state.devices[&0].term);
    let first = failover::choose(&state, owner, in_sync, false)[&0];
    cluster.stop(&[owner, first]).await;
    assert!(in_sync.contains(&cluster.owner()) && ![owner, first].contains(&cluster.owner()));
    assert_eq!(cluster.state().devices[&0].term, term + 1, "nothing was given to the other");

    // Three of the five voters are left. Stop one more: the other two would not be able to run its device.
    let (before, last) = (cluster.state(), cluster.owner());
    let drained = cluster.nodes.remove(&last).unwrap().drain().await;
    assert!(drained.complete, "{drained:?}");
    let state = cluster.state();
    assert_eq!((state.devices[&0].node, state.devices[&0].term), (last, before.devices[&0].term));
    assert_eq!(state.times_given_up(last), before.times_given_up(last));

    // Stop all remaining nodes.
    let left: Vec<NodeNumber> = cluster.nodes.keys().copied().collect();
    cluster.stop(&left).await;
}

#[tokio::test]
async fn a_dropped_node_leaves_raft_although_its_cluster_is_still_referenced() {
    let node = place(&authority(), "a", LEASE).start().await;
    let cluster = node.cluster().unwrap().clone();
    drop(node);
    let set = Command::Set { name: "rebalance".into(), value: "manual".into() };
    cluster.control().propose(set, Duration::from_secs(1)).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_node_that_stops_does_not_wait_for_what_an_actor_keeps_to_answer_later() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, LEASE));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&b, &c]).await;
    let (key, sooner) = (Key(7), Duration::from_millis(200));
    let waits = tokio::spawn(client.ask_with(key, account::Message::Await {}, PATIENCE));
    client.ask_with(Key(8), account::Message::Deposit { cents: 1 }, PATIENCE).await.unwrap();
    tokio::time::sleep(sooner).await;
    let drained = a.drain().await;
    assert!(drained.complete && drained.unanswered == 0 && drained.took < SOON, "{drained:?}");
    client.ask_with(key, account::Message::Deposit { cents: 5 }, PATIENCE).await.unwrap();
    assert!(matches!(waits.await.unwrap().unwrap(), account::Reply::Has { cents: 5 }));
    client.close().await.unwrap();
    drop((b, c));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_is_retired_during_a_drain_needs_no_last_checkpoint() {
    let node = Setup::new(1, &authority(), types!(ringhold::shipped::counter::Actor)).start().await;
    let device = node.router().devices()[0].clone();
    device.hold_to_end();
    device.retire();
    assert!(device.hand_over(node.router().clone(), PATIENCE, PATIENCE, |_| panic!("it makes a checkpoint")).await);
}
