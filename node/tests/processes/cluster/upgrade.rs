//! The two ways to replace the binaries of a cluster, as `docs/upgrading.md` describes them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use ringhold_wire::network::Network;
use ringhold_wire::transport;
use ringhold_wire::wire::{self, Greeting, Protocol, Refused};

use super::*;

const ADD: counter::Message = counter::Message::Add { amount: 1 };
/// The keys of the counters that get tells. Those below get asks.
const TOLD: std::ops::Range<u64> = ACTORS..ACTORS + 100;

fn upgrade_check(place: &Place, node: &Node, name: &str, more: &[&str]) -> (i32, Value) {
    let config = place.folder(&format!("{name}.toml"));
    let (code, stdout, _) =
        node.run(&[&["node", "upgrade-check", "--json", "--config", config.to_str().unwrap()], more].concat());
    (code, serde_json::from_str(&stdout).unwrap())
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_under_load_loses_and_repeats_nothing() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let (b, c) = (place.join("b", &a), place.join("c", &a));
    let is_whole = |status: &Value| in_sync(status).len() == 3 && three_voters(status);
    a.until("all copies in sync", is_whole);

    let runtime = Runtime::new().unwrap();
    let client = runtime.block_on(client(&[&a, &b, &c]));
    let is_over = Arc::new(AtomicBool::new(false));
    let load = runtime.spawn({
        let (client, is_over) = (client.clone(), is_over.clone());
        async move {
            let mut rounds = 0;
            while !is_over.load(SeqCst) {
                rounds += 1;
                for key in TOLD {
                    client.tell(key, ADD).await.unwrap();
                }
                add_to_all(&client, rounds).await;
            }
            rounds
        }
    });

    let mut nodes = [("a", a), ("b", b), ("c", c)];
    for (name, node) in &mut nodes {
        let (code, checked) = upgrade_check(&place, node, name, &[]);
        assert_eq!((code, checked["restart"].as_str()), (0, Some("rolling")), "{checked}");
        node.json(&["node", "drain", name]);
        node.json(&["cluster", "rebalance", "--yes", "--deadline", "120s"]);
        node.signal(Signal::TERM);
        node.wait_for_success();
        *node = place.start(name, &[]);
        node.json(&["node", "drain", name, "--undo"]);
        node.until("three voters", three_voters);
    }

    is_over.store(true, SeqCst);
    let rounds = runtime.block_on(load).unwrap();
    runtime.block_on(async {
        for key in TOLD {
            assert_eq!(add(&client, key).await, rounds + 1, "actor {key}");
        }
        client.close().await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn a_node_of_another_protocol_needs_a_joint_restart_and_its_types_are_still_compared() {
    let place = Place::new();
    let mut node = place.start("a", &[]);
    node.signal(Signal::TERM);
    node.wait_for_success();

    // This server refuses every client as a node of release 0.3.0 does.
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let network: Arc<dyn Network> = Arc::new(RealNetwork);
    let identity = Identity::load(Files::node(&node.folder.join("tls")), Role::Node, &*network).unwrap();
    let any = "127.0.0.1:0".parse().unwrap();
    let endpoint = transport::server_endpoint(&network, any, &identity, &Arc::default()).unwrap();
    node.address = endpoint.local_addr().unwrap().to_string();
    runtime.spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(async move {
                let connection = incoming.await.unwrap();
                let (mut send, _hello) = connection.accept_bi().await.unwrap();
                let refused = Refused::Version { client: Protocol::OWN, node: Protocol(6, 10) };
                wire::send(&mut send, &Greeting::Refused(refused)).await.unwrap();
                connection.closed().await;
            });
        }
    });

    let (code, _, stderr) = node.run(&["status"]);
    let names_both = stderr.contains("Ringhold 0.3.0") && stderr.contains(env!("CARGO_PKG_VERSION"));
    assert!(code == 4 && names_both && stderr.contains("start the nodes together"), "{stderr}");
    let (code, checked) = upgrade_check(&place, &node, "a", &[]);
    assert_eq!((code, checked["restart"].as_str(), checked["problems"].to_string()), (4, Some("joint"), "[]".into()));
    let source = place.folder("other.rs");
    std::fs::write(&source, super::program::FIRST).unwrap();
    let (_, checked) = upgrade_check(&place, &node, "a", &["--actors", source.to_str().unwrap()]);
    assert!(checked["problems"].to_string().contains("layout of `counter`"), "{checked}");
}
