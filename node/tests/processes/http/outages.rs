//! Nodes that stop, and restart with different actor types.

use std::path::Path;

use ringhold::config::{Config, Device, DeviceKind, Devices, Host};
use ringhold::node::{self, Environment};
use ringhold::{Key, Registry};
use ringhold_actor::outbox::shard_of;
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use serde_json::json;
use tokio::runtime::Runtime;

use super::{CONFIG, Http, cli, command, join};
use crate::testkit::net::free_address;
use crate::testkit::{self, Node};

#[test]
#[ignore = "slow"]
fn a_table_breaks_off_with_its_node_and_the_server_comes_back_with_it() {
    let (folder, address) = (tempfile::tempdir().unwrap(), free_address().to_string());
    let node = Node::start_at(folder.path(), CONFIG, &address);
    let http = Http::start(&node, &[]);
    // 16 MB of rows: far more than sockets and queues hold.
    let rods: String = (0..4_000).map(|key| format!("{}\n", json!({"key": key, "message": "Read"}))).collect();
    http.post("/actors/rod/ask", rods).text(200);
    http.deposit("alice", 5);
    let mut table = http.get("/tables/rod");
    assert_eq!(table.status, 200);

    node.signal(Signal::STOP);
    waitpid(Some(Pid::from_child(&node.process)), WaitOptions::UNTRACED).unwrap();
    for verb in ["ask", "tell"] {
        http.post(&format!("/actors/account/alice/{verb}?timeout=10ms"), "Read").fails(504, "deadline", "be handled");
    }
    node.signal(Signal::CONT);
    node.stop();
    http.until("/openapi.json", 503).fails(503, "unreachable", "keeps trying");
    http.post("/actors/account/alice/tell", json!({"Deposit": {"cents": 100}})).fails(503, "unreachable", "");
    http.get("/ready").fails(503, "unreachable", "");
    // An `EventSource` retries a stream that ends, but not a status.
    let events = http.send("GET", "/changes/account", "Accept: text/event-stream\r\n", "").text(200);
    assert!(events.starts_with("retry: 1000\n\nevent: failed\n") && events.contains("keeps trying"), "{events}");

    let _node = Node::start_at(folder.path(), CONFIG, &address);
    http.until("/actors", 200);
    assert_eq!(http.deposit("alice", 1), 6);
    assert_eq!(table.rest().map(|rows| rows.len()), None);
    assert!(http.0.stop().contains("a response was broken off"));
}

#[test]
#[ignore = "slow"]
fn a_dead_node_delays_no_tell_to_a_healthy_one() {
    let folder = tempfile::tempdir().unwrap();
    let healthy = Node::start_at(folder.path(), CONFIG, &free_address().to_string());
    // Without replicas, the dead node keeps its shards.
    cli(&healthy, &["cluster", "settings", "--yes", "rebalance=manual", "replication_factor=1"]);
    let dying = join(folder.path(), "b", CONFIG, &healthy);
    let runtime = Runtime::new().unwrap();
    let admin = runtime.block_on(healthy.client()).admin();
    let owners: Vec<u32> = testkit::until("shards on both nodes", || {
        runtime.block_on(async {
            admin.rebalance(admin.plan().await.ok()?, |_, _| ()).await.ok()?;
            Some(admin.owners().await.ok()?.of_shards().collect()).filter(|owners: &Vec<u32>| owners.contains(&2))
        })
    });
    let key_on = |node: u32| (0..).find(|key| owners[shard_of(Key(*key))] == node).unwrap();

    let http = Http::start(&healthy, &[]);
    let tell = |node: u32, timeout: &str| {
        http.post(&format!("/actors/account/number:{}/tell?timeout={timeout}", key_on(node)), "Read")
    };
    tell(2, "100s").json(202);
    testkit::until("a warning about a single voter", || {
        let mut preview = http.post("/console/operate/setting/preview", json!({"name": "voters_max", "value": "1"}));
        preview.rest()?.contains("With one voter").then_some(())
    });
    dying.kill();
    tell(2, "100ms").fails(504, "deadline", "may or may not");
    tell(1, "100s").json(202);
    http.post("/actors/account/tell?timeout=100s", json!({"key": key_on(1), "message": "Read"})).json(202);
    // On a busy machine, the healthy node may be reported as silent for a moment.
    testkit::until("the outage of node 2 with its remedy", || {
        let outage = http.until("/console/cluster", 200).json(200)["outage"].take();
        let (what, remedy) = (outage["what"].as_str()?, outage["remedy"].as_str()?);
        (what.ends_with("of 4,096 shards are unavailable") && remedy.starts_with("Restart node 2 (b)")).then_some(())
    });
}

mod before {
    #[ringhold::actor]
    pub mod gauge {
        pub struct State {
            pub level: u32,
        }

        pub enum Message {
            Raise { by: u32 },
        }

        pub enum Reply {
            Level { level: u32 },
        }

        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Raise { by } => state.level += by,
            }
            ctx.reply(Reply::Level { level: state.level });
        }
    }
}

/// `Lower` has the tag that `Raise` had.
#[ringhold::actor(version = 2)]
pub mod gauge {
    pub struct State {
        pub level: u32,
    }

    pub enum Message {
        Lower { by: u32 },
        Raise { by: u32 },
    }

    pub enum Reply {
        Level { level: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Lower { by } => state.level -= by,
            Message::Raise { by } => state.level += by,
        }
        ctx.reply(Reply::Level { level: state.level });
    }

    pub mod v1 {
        pub enum Message {
            Raise { by: u32 },
        }
    }
}

fn embedded(runtime: &Runtime, data: &Path, address: &str, register: fn(&mut Registry)) -> node::Node {
    let mut config = Config::default();
    (config.node.data_dir, config.node.listen) = (data.into(), address.parse().unwrap());
    config.devices = Devices(vec![Device { kind: DeviceKind::Cpu, host: Host::InProcess, ..Device::default() }]);
    // The previous node releases its port and its directory a moment after it stops.
    testkit::until("the node's start", || {
        let mut registry = Registry::new();
        register(&mut registry);
        runtime.block_on(async { node::Node::start(&config, registry, Environment::real(&config).ok()?).await.ok() })
    })
}

#[test]
fn types_that_change_or_appear_are_learnt() {
    let (folder, address, runtime) =
        (tempfile::tempdir().unwrap(), free_address().to_string(), Runtime::new().unwrap());
    let data = folder.path().join("data");
    let node = embedded(&runtime, &data, &address, |old| {
        old.register::<before::gauge::Actor>().unwrap();
    });
    let http = Http::spawn(&address, &data, &["--listen", "127.0.0.1:0"]).unwrap();
    http.until("/actors", 200);
    let ask = |message: &str| http.post("/actors/gauge/tank/ask", json!({message: {"by": 5}}));
    let level =
        |message| testkit::until("a node", || Some(ask(message)).filter(|answer| answer.status != 503)).json(200);
    assert_eq!(level("Raise"), json!({"Level": {"level": 5}}));
    ask("Lower").fails(400, "invalid", "`Lower`");
    assert!(runtime.block_on(async { node.drain().await }).complete);

    let _node = embedded(&runtime, &data, &address, |new| {
        new.register::<gauge::Actor>().unwrap();
        new.register::<ringhold::shipped::account::Actor>().unwrap();
    });
    assert_eq!(level("Raise"), json!({"Level": {"level": 10}}));
    http.until("/tables/account/count", 200);
    assert_eq!(level("Lower"), json!({"Level": {"level": 5}}));
}

#[test]
#[ignore = "slow"]
fn a_request_that_has_succeeded_survives_the_gateway_and_its_node() {
    // No checkpoint is made unless something waits for it.
    let config = CONFIG.replace("interval = \"100ms\"", "committed_interval = \"10m\"");
    let folder = tempfile::tempdir().unwrap();
    let deposit = json!({"Deposit": {"cents": 1}});
    let batch = json!([{"key": "alice", "message": deposit}]);
    let requests = [
        ("alice/tell", "", &deposit, 202),
        ("alice/tell", "Idempotency-Key: one\r\n", &deposit, 202),
        ("tell", "", &batch, 202),
        ("tell", "Idempotency-Key: many\r\n", &batch, 202),
        ("tell-every", "", &deposit, 202),
        ("step-every", "", &deposit, 200),
    ];
    let mut node = Node::start_with(folder.path(), &config);
    for (cents, (path, headers, body, status)) in (1..).zip(requests) {
        let http = Http::start(&node, &[]);
        http.send("POST", &format!("/actors/account/{path}"), headers, &body.to_string()).json(status);
        drop(http);
        node.kill();
        node = Node::start_with(folder.path(), &config);
        let balance = cli(&node, &["actor", "ask", "account", "alice", "Read"]);
        assert_eq!(balance["Balance"]["cents"], cents, "{path} {headers}");
    }
}

#[test]
#[ignore = "slow"]
fn a_gateway_reports_that_the_removal_of_its_node_has_revoked_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let first = Node::start_at(folder.path(), CONFIG, &free_address().to_string());
    let second = join(folder.path(), "b", CONFIG, &first);
    let http = Http::start(&second, &[]);
    http.until("/actors", 200);
    cli(&first, &["node", "drain", "2"]);
    testkit::until("the removal", || {
        let run = |args: &[&str]| testkit::run(&mut command(&first.address, &first.folder, args)).0;
        run(&["cluster", "rebalance", "--yes"]);
        (run(&["node", "remove", "2", "--yes"]) == 0).then_some(())
    });
    assert!(http.until("/actors", 502).text(502).contains("was revoked"));
}
