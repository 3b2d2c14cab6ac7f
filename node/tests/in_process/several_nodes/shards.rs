//! Clients and operators reach the shards of all nodes, also while shards move.

use super::*;
use crate::testkit::eventually;

/// A machine that reports the location of its devices.
struct Slot(&'static str);

impl Devices for Slot {
    fn plan(&self, devices: &config::Devices) -> Result<Vec<Planned>, ringhold_node::device::Error> {
        let place = placement::Place { pci: Some(self.0.into()), ..Default::default() };
        let planned = RealDevices::default().plan(devices)?;
        Ok(planned.into_iter().map(|planned| Planned { place: place.clone(), ..planned }).collect())
    }

    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> std::io::Result<Box<dyn DeviceHost>> {
        RealDevices::default().host(config, sharers, workers, registry)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_client_that_knows_one_node_reaches_the_actors_of_both_and_follows_shards_from_one_to_the_other() {
    let authority = authority();
    let places = ["a", "b"].map(|name| place(&authority, name, LEASE));
    let a = places[0].start_member(None).await;
    // Without replicas, no other node takes over the device of a stopped node.
    let alone = Command::Set { name: "replication_factor".into(), value: "1".into() };
    a.cluster().unwrap().control().propose(alone, PATIENCE).await.unwrap().unwrap();
    let b = places[1].start_member(Some(&a)).await;
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let options = |node: &Node| Options::new(node.address().to_string(), identity.clone()).with::<tally::Actor>();
    let client = Client::connect(options(&a)).await.unwrap();
    // A client that connects to a node without actors learns from that node where the actors are.
    let other = Client::connect(options(&b)).await.unwrap();
    assert_eq!(read(&other, 1_000_000).await, (0, 0));

    // These shards have never had actors, so they move empty.
    let moved: ShardSet = (0..SHARDS).filter(|shard| shard % 2 == 1 && *shard != shard_of(Key(1_000_000))).collect();
    let control = a.cluster().unwrap().control();
    let (shards, run) =
        (ranges(moved.iter().map(|shard| shard as u32)), |node| control.state().nodes[&node].incarnation);
    let move_shards = Command::Move { shards, from: 0, to: 1, runs: (run(1), run(2)), at_s: 0 };
    control.propose(move_shards, PATIENCE).await.unwrap().unwrap();
    a.router().shards().give(&moved, ELSEWHERE);
    b.drain().await;
    // The node restarts on another port, and the other nodes learn the new address.
    let b = places[1].start_member(Some(&a)).await;
    assert_eq!(b.router().shards().owned_by(0).len(), moved.len());

    // The client's shard table is stale.
    for number in 0..100 {
        for key in 0..KEYS {
            client.tell(Key(key), tally::Message::Put { number }).await.unwrap();
        }
    }
    client.flush().await.unwrap();
    for key in 0..KEYS {
        assert_eq!(read(&client, key).await, (100, 0), "key {key}");
    }
    let here = (0..KEYS).filter(|key| moved.has(Key(*key))).count() as u64;
    let actors = |node: &Node| node.router().devices()[0].status().actors;
    assert_eq!((actors(&a), actors(&b)), (KEYS - here + 1, here));
    assert_eq!(client.stats().unconfirmed, 0);

    // The node that the client did not initially connect to stops and comes back.
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for number in 100..2_000 {
                for key in 0..KEYS {
                    client.tell(Key(key), tally::Message::Put { number }).await.unwrap();
                }
                if number % 50 == 0 {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            client.flush().await.unwrap();
        }
    });
    b.drain().await;
    let b = places[1].start_member(Some(&a)).await;
    teller.await.unwrap();
    for key in 0..KEYS {
        assert_eq!(read(&client, key).await, (2_000, 0), "key {key}");
    }
    assert_eq!(client.stats().unconfirmed, 0);
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    client.close().await.unwrap();
    other.close().await.unwrap();
    // The node has had three addresses by now.
    let peers = || a.cluster().unwrap().peer_status().into_iter();
    let known = async || peers().map(|peer| (peer.node, peer.address)).collect::<Vec<_>>();
    eventually("only the new address", known, |known| *known == [("b".into(), b.address().to_string())]).await;
    drop((a, b));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_device_that_was_put_into_another_slot_is_the_same_and_the_cluster_knows_where_it_is() {
    let authority = authority();
    let mut kept = place(&authority, "a", LEASE);
    for slot in ["0000:3b:00.0", "0000:af:00.0"] {
        kept.devices = Arc::new(Slot(slot));
        let node = kept.start_member(None).await;
        let state = node.cluster().unwrap().control().state();
        let known: Vec<_> = state.devices.values().map(|device| device.about.place.pci.as_deref()).collect();
        assert_eq!(known, [Some(slot)]);
        assert_eq!(state.shard_counts()[&0], SHARDS as u32);
        node.drain().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn an_operator_learns_from_one_node_of_all() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a]).await;
    let ask = async |request| client.request(request, PATIENCE).await;

    let (to, from) = (ActorId::default(), ActorId::default());
    let header = Header::new(Kind::Tell, to, from, 0, Hlc(0));
    let (payload, device, history) = (Vec::new(), String::new(), Vec::new());
    let letter = DeadLetter {
        header,
        payload,
        detail: String::new(),
        reason: Reason::Rejected,
        at_us: 1,
        device,
        history,
        layout: None,
    };
    places[2].letters.append(&[letter]).unwrap();
    let list = LetterRequest::List { filter: LetterFilter::default(), limit: 10 };
    for (node, matching) in [(1, 0), (2, 0), (3, 1)] {
        let listed = ask(Request::DeadLettersOf { node, request: list.clone() }).await.unwrap();
        assert!(matches!(&listed, Response::DeadLetters(all) if all.matching == matching), "{node}: {listed:?}");
    }

    assert!(c.drain().await.complete);
    let status = ask(Request::Cluster(admin::Request::Status { within_ms: 1_000 })).await.unwrap();
    let Response::Cluster(admin::Response::Status(status)) = status else { panic!("{status:?}") };
    let heard: Vec<bool> = status.nodes.iter().map(|node| node.heard_ms.is_some()).collect();
    assert_eq!(heard, [true, true, false], "one that has ended is not up");

    drop(b);
    let refused = ask(Request::Cluster(admin::Request::BackUp { within_ms: 2_000 })).await.unwrap_err().to_string();
    assert!(refused.contains("a quorum of its voters"), "{refused}");
    client.close().await.unwrap();
}

/// Otherwise its messages would take a detour through the source, and later ones would overtake them.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_device_that_is_taken_over_during_a_move_defers_its_messages_until_the_move_is_decided() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let shard = (shard_of(Key(7)) + 1) % SHARDS;
    let moving: ShardSet = [shard].into_iter().collect();
    let defers = |number: u16| {
        let device = b.router().devices().iter().find(|device| device.number == number).unwrap();
        device.dispatcher.lock().journal.unnumbered.has_deferred(&moving)
    };
    a.migrator().migrate_to(moving.clone(), 2).await.unwrap();
    until(&b, "the shard is on c", |control| control.state().shards[shard].owner == Some(2) && !defers(1)).await;

    // Begin a move from c to b, and leave it undecided. The target's node waits for the outcome without a time limit.
    let leader = c.cluster().unwrap().clone();
    let (run, shards) = (leader.state().nodes[&3].incarnation, ranges(std::iter::once(shard as u32)));
    leader.ask_moving(2, MigrationRequest::Hold { id: 1, run, shards, from: 2, to: 1 }, PATIENCE).await.unwrap();
    drop((a, leader));
    let client = client_of(&authority, &[&b, &c]).await;
    assert_eq!(read(&client, 7).await, (10, 0));
    assert!(defers(0), "the device that b has taken over numbers messages for the moving shard");
    client.close().await.unwrap();

    // A restart of the leader cancels the move.
    drop(c);
    let c = places[2].start_member(Some(&b)).await;
    until(&b, "the device numbers messages for the shard again", |_| !defers(0)).await;
    drop((b, c));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_step_waits_for_what_actors_send_between_nodes_and_none_is_over_while_a_node_with_shards_is_dead() {
    let authority = authority();
    // The lease outlasts the test: no other node takes over from a dead one.
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(60)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    let client = client_of(&authority, &[&a]).await;
    for to in [1, 2] {
        let shards = ranges((u32::from(to)..SHARDS as u32).step_by(3));
        client.request(Request::Cluster(admin::Request::Migrate { shards, to }), PATIENCE).await.unwrap();
    }
    let mut values: Vec<u64> = (0..KEYS).map(|key| key * key).collect();
    client.tell_all(0..KEYS, |key| cell::Message::Start { value: key * key }).await.unwrap();
    for _ in 0..3 {
        client.step(0..KEYS, cell::Message::Tick, PATIENCE).await.unwrap();
        let mut found = Vec::new();
        let note = |_, cell::Reply::Has { value }| found.push(value);
        client.ask_all(0..KEYS, cell::Message::Take, PATIENCE, note).await.unwrap();
        values = (0..values.len()).map(|at| values[at] + values[(at + values.len() - 1) % values.len()]).collect();
        assert_eq!(found, values);
    }

    let other = client_of(&authority, &[&a]).await;

    drop(c);
    assert!(!other.settle(Duration::from_millis(200)).await.unwrap().settled);
    drop((a, b));
}
