//! Replicas that are slow or lost.

use super::*;

/// A disk on which every operation is slow.
struct SlowDisk;

impl Jobs for SlowDisk {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Blocking.run(job).await;
        })
    }

    fn rest(&self, span: Duration) {
        Blocking.rest(span);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replica_comes_in_though_checkpoints_are_made_faster_than_it_takes_them() {
    let authority = authority();
    let mut places = ["a", "b"].map(|name| place(&authority, name, LEASE));
    for place in &mut places {
        place.config.checkpoints.committed_interval = Duration::from_millis(10);
    }
    places[1].jobs = Arc::new(SlowDisk);
    let a = places[0].start_member(None).await;
    let identity = authority.identity(Role::Client, &RealNetwork).unwrap();
    let options = Options::new(a.address().to_string(), identity).with::<tally::Actor>();
    let client = Client::connect(options).await.unwrap();
    let teller = tokio::spawn({
        let client = client.clone();
        async move {
            for number in 0..u32::MAX {
                client.tell(Key(7), tally::Message::Put { number }).await.unwrap();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    });
    let b = places[1].start_member(Some(&a)).await;
    let comes_in = async {
        let control = a.cluster().unwrap().control();
        let mut seen = control.changes();
        while !control.state().devices[&0].in_sync.contains(&2) {
            seen = control.changed(seen).await;
        }
    };
    tokio::time::timeout(PATIENCE, comes_in).await.expect("it comes in while the client sends");
    assert!(!teller.is_finished());
    teller.abort();
    client.flush().await.unwrap();
    let (number, out_of_order) = read(&client, 7).await;
    assert!(number > 0 && out_of_order == 0, "{number}, {out_of_order}");
    client.close().await.unwrap();
    drop((a, b));
}

/// Two nodes lose power at once. One of them also loses its checkpoints but not its Raft log, or restarts with
/// checkpoints disabled.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_node_whose_copies_are_gone_does_not_begin_a_device_with_nothing() {
    let authority = authority();
    for keeps in [true, false] {
        let mut places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
        let [a, b, c] = three_with_a_copy(&authority, &places).await;
        drop((a, b));
        places[1].checkpoints = keeps.then(|| Arc::new(InMemory::default()) as _);
        let b = places[1].start_member(Some(&c)).await;
        // Long enough for the node to be declared dead, if any other node could take over its device.
        tokio::time::sleep(Duration::from_secs(7)).await;
        let state = c.cluster().unwrap().state();
        assert_eq!((state.devices[&0].node, &state.devices[&0].in_sync), (1, &BTreeSet::from([1])), "{keeps}");
        drop((b, c));
    }
}

/// The node returns before its absence is noticed, and the device whose replica it held is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "slow"]
async fn a_copy_that_was_lost_is_made_again_though_its_device_is_idle() {
    let authority = authority();
    let places = ["a", "b", "c"].map(|name| place(&authority, name, Duration::from_secs(2)));
    let [a, b, c] = three_with_a_copy(&authority, &places).await;
    drop(b);
    let store = Checkpoints::open(places[1].checkpoints.clone().unwrap(), checkpoints::Options::default()).unwrap();
    store.forget_replica(0).unwrap();
    let b = places[1].start_member(Some(&a)).await;
    until(&b, "it has a copy again", |control| control.state().devices[&0].in_sync == BTreeSet::from([1, 2])).await;
    drop(a);
    let client = client_of(&authority, &[&b, &c]).await;
    assert_eq!(read(&client, 7).await, (10, 0));
    assert_eq!(b.cluster().unwrap().state().devices[&0].node, 2);
    client.close().await.unwrap();
    drop((b, c));
}
