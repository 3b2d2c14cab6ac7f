//! The placement of shards on devices, and their migration.

use super::*;

#[test]
#[ignore = "slow"]
fn shards_that_have_moved_are_where_the_cluster_says_after_the_node_died() {
    let place = Place::new();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    let add = |node: &Node, expected: u64| {
        for key in 0..12 {
            let read = node.json(&["actor", "ask", "counter", &key.to_string(), r#"{"Add": {"amount": 1}}"#]);
            assert_eq!(read["Count"]["count"], expected, "{read}");
        }
    };
    let owned = |node: &Node, device: u64| -> Vec<(u64, u64)> {
        let shards = node.json(&["cluster", "shards"]);
        let of = shards["shards"].as_array().unwrap().iter().filter(|row| row["device"] == device);
        let ranges = of.flat_map(|row| row["shards"].as_array().unwrap().clone());
        ranges.map(|range| (range[0].as_u64().unwrap(), range[1].as_u64().unwrap())).collect()
    };
    add(&a, 1);
    let text: Vec<String> = owned(&a, 0).iter().map(|(first, end)| format!("{first}-{}", end - 1)).collect();
    let moved = a.json(&["cluster", "migrate", &text.join(","), "--to", "1"]);
    assert_eq!(moved["migrated"]["shards"], 2048, "{moved}");
    assert_eq!((owned(&a, 0), owned(&a, 1)), (vec![], vec![(0, 4096)]));
    add(&a, 2);
    a.kill();
    let a = place.start("a", &[]);
    assert_eq!((owned(&a, 0), owned(&a, 1)), (vec![], vec![(0, 4096)]));
    add(&a, 3);
    let plan = a.json(&["cluster", "plan"]);
    assert_eq!(plan["plans"][0]["plan"]["Ok"]["after"]["0"]["shards"], 2048, "{plan:#}");
    let error = a.fails(&["cluster", "rebalance"]);
    assert!(error.contains("2048 shards move") && error.contains("--yes"), "{error}");
    a.json(&["cluster", "rebalance", "--yes"]);
    assert_eq!(a.json(&["cluster", "devices"])["devices"][0]["shards"], 2048);
    add(&a, 4);
    a.stop();
}

/// Returns the plan of the node that was asked.
fn planned(node: &Node) -> Value {
    let mut plans = node.json(&["cluster", "plan"]);
    assert!(plans["plans"][0]["plan"]["Ok"].is_object(), "{plans:#}");
    plans["plans"][0]["plan"]["Ok"].take()
}

/// Returns the move in a plan that contains this shard.
fn move_of(plan: &Value, shard: u64) -> Option<&Value> {
    let has = |range: &Value| (range["start"].as_u64().unwrap()..range["end"].as_u64().unwrap()).contains(&shard);
    plan["moves"].as_array().unwrap().iter().find(|each| each["shards"].as_array().unwrap().iter().any(has))
}

#[test]
#[ignore = "slow"]
fn a_plan_goes_by_the_strategy_that_is_set() {
    let place = Place::new();
    let a = place.start("a", &[]);
    place.devices("b", 2);
    let b = place.join("b", &a);
    let set = |setting: &str| drop(a.json(&["cluster", "settings", setting]));
    // All shards are on the last device. The first device is on another node, and the second is on the same node.
    a.json(&["cluster", "migrate", "0-4095", "--to", "2"]);
    assert_eq!(move_of(&planned(&a), 0).unwrap()["to"], 0, "the lowest number is served first");
    set("placement=topology");
    assert_eq!(move_of(&planned(&a), 0).unwrap()["to"], 1, "the nearest is served first");

    a.json(&["cluster", "migrate", "0-1299", "--to", "0"]);
    b.json(&["cluster", "migrate", "1300-2599", "--to", "1"]);
    set("placement=load");
    // Each node has seen both migrations or neither, because plans are based on the agreed state.
    for node in [&a, &b] {
        let early = planned(node);
        assert!(early["obstacles"][0]["LoadUnknown"].is_array(), "{early:#}");
    }
    let since = Instant::now();
    let plan = loop {
        let plan = planned(&a);
        if plan["obstacles"].as_array().unwrap().is_empty() {
            break plan;
        }
        assert!(since.elapsed() < PATIENCE, "{plan:#}");
    };
    assert_eq!(
        (&plan["moves"], &plan["measure"]),
        (&serde_json::json!([]), &"PerSecond".into()),
        "none is over the band"
    );
    set("affinity=7,4000-4009");
    set("placement=affinity");
    let plan = planned(&a);
    let comes_to = |shard, from: u64| move_of(&plan, shard).map_or(from, |each| each["to"].as_u64().unwrap());
    assert!((4_000..4_010).all(|shard| comes_to(shard, 2) == comes_to(7, 0)), "{plan:#}");
    assert!(plan["moves"].as_array().unwrap().iter().any(|each| each["why"]["Even"].is_object()), "{plan:#}");
    set("placement=round-robin");
    let plan = planned(&a);
    let even = |each: &Value| each["from"] == 2 && each["why"]["Even"]["has"] == 1_496;
    assert!(plan["moves"].as_array().unwrap().iter().all(even), "{plan:#}");
    a.json(&["cluster", "rebalance", "--yes"]);
    assert_eq!(planned(&a)["moves"], serde_json::json!([]));
}

#[test]
fn by_load_the_shard_moves_that_has_much_to_do() {
    let runtime = Runtime::new().unwrap();
    let place = Place::new();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    assert!(a.fails(&["cluster", "settings", "weights=cpu=1;99=2"]).contains("names device 99, and there is none"));
    assert!(
        a.fails(&["cluster", "settings", "affinity=0-3;4096"]).contains("names shard 4096, and the last one is 4095")
    );
    a.json(&["cluster", "settings", "placement=load"]);
    // Shards are assigned round-robin.
    let hot: Vec<u64> = (0..).filter(|key| shard_of(Key(*key)).is_multiple_of(2)).take(2).collect();
    let client = runtime.block_on(client(&[&a]));
    let telling = runtime.spawn({
        let (client, hot) = (client.clone(), hot.clone());
        async move {
            loop {
                for key in &hot {
                    client.tell(*key, counter::Message::Add { amount: 1 }).await.unwrap();
                }
                tokio::task::yield_now().await;
            }
        }
    });
    let since = Instant::now();
    loop {
        let plan = planned(&a);
        let moves = |key: &u64| move_of(&plan, shard_of(Key(*key)) as u64).is_some();
        // The plan moves one of the two hot shards, and almost nothing else.
        let moved = u64::from(hot.iter().filter(|key| moves(key)).count() == 1)
            * plan["after"]["1"]["shards"].as_u64().unwrap();
        if (2_049..2_100).contains(&moved) {
            break;
        }
        assert!(since.elapsed() < PATIENCE, "{plan:#}");
    }
    telling.abort();
}

#[test]
fn what_cannot_be_moved_is_told_and_is_no_success() {
    let place = Place::new();
    let a = place.start("a", &[]);
    let (code, stdout, _) = a.run(&["cluster", "rebalance"]);
    assert_eq!((code, stdout.as_str()), (0, "there is nothing to move\n"));
    assert!(a.fails(&["node", "drain", "a"]).contains("no other node could take its shards"));
    a.json(&["cluster", "settings", "weights=0=0"]);
    let (code, stdout, _) = a.run(&["cluster", "rebalance"]);
    assert_eq!(code, 1, "{stdout}");
    assert!(stdout.contains("nothing was moved") && stdout.contains("have nowhere to go"), "{stdout}");
    let (code, stdout, _) = a.run(&["cluster", "rebalance", "--yes", "--json"]);
    let told: Value = serde_json::from_str(&stdout).unwrap();
    assert!(code == 1 && told["obstacles"][0]["Nowhere"].is_object(), "{code}: {told:#}");
}

#[test]
#[ignore = "slow"]
fn a_migration_is_waited_for_however_long_it_takes_and_that_is_shown() {
    let place = Place::new();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    let host = a.json(&["status"])["devices"][0]["pid"].as_i64().unwrap();
    let signal = |signal| kill_process(Pid::from_raw(host as i32).unwrap(), signal).unwrap();
    signal(Signal::STOP);
    let said = place.folder("migrate.log");
    let mut migrate = ringhold();
    migrate.args(["cluster", "migrate", "0", "--to", "1", "--deadline", "1s", "--address", &a.address, "--data-dir"]);
    migrate.arg(&a.folder).stderr(std::fs::File::create(&said).unwrap());
    let said = || std::fs::read_to_string(&said).unwrap();
    let (code, stdout, _) = std::thread::scope(|scope| {
        let moving = scope.spawn(|| testkit::run(&mut migrate));
        testkit::until("its progress", || (said().contains("shards moved") || moving.is_finished()).then_some(()));
        // Longer than the command's deadline.
        std::thread::sleep(Duration::from_millis(1_200));
        signal(Signal::CONT);
        moving.join().unwrap()
    });
    let stderr = said();
    assert_eq!(code, 0, "{stdout}{stderr}{}", a.log());
    assert!(stderr.contains("0 of 1 shards moved"), "{stderr}");
}

#[test]
#[ignore = "slow"]
fn shards_that_have_moved_are_in_the_copies_of_their_new_device() {
    let place = Place::new();
    place.devices("a", 2);
    let a = place.start("a", &[]);
    let (b, _c) = (place.join("b", &a), place.join("c", &a));
    a.until("replicas in sync", |status| {
        let devices = status["devices"].as_array().unwrap();
        three_voters(status) && devices[..2].iter().all(|device| device["in_sync"] == serde_json::json!([1, 2, 3]))
    });
    let add = |expected: u64| {
        for key in 0..6 {
            let read = a.json(&["actor", "ask", "counter", &key.to_string(), r#"{"Add": {"amount": 1}}"#]);
            assert_eq!(read["Count"]["count"], expected, "{read}");
        }
    };
    add(1);
    let shards = a.json(&["cluster", "shards"]);
    let of = shards["shards"].as_array().unwrap().iter().find(|row| row["device"] == 0).unwrap();
    let ranges: Vec<String> = of["shards"]
        .as_array()
        .unwrap()
        .iter()
        .map(|range| format!("{}-{}", range[0], range[1].as_u64().unwrap() - 1))
        .collect();
    a.json(&["cluster", "migrate", &ranges.join(","), "--to", "1"]);
    add(2);
    b.kill();
    for key in 0..6 {
        assert_eq!(copied_of(&place, "b", 1, &key.to_string()), 2, "actor {key}");
    }
}

/// Runs every command of the runbook in order, with an emulated device instead of a GPU. Each command must print the
/// output that the page shows, apart from numbers and the leader: a draining node gives up leadership at an arbitrary
/// time.
#[test]
#[ignore = "slow"]
fn the_runbook_for_the_maintenance_of_a_gpu_goes_as_it_says() {
    let page = include_str!("../../../../docs/runbooks/gpu-maintenance.md");
    let form = |line: &str| -> Vec<String> {
        let number = |word: &str| word.starts_with(|first: char| first.is_ascii_digit());
        let general = |word| match word {
            "leader" | "voter" | "learner" => "some role",
            word if number(word) => "some number",
            word => word,
        };
        line.split_whitespace().map(|word| general(word).into()).collect()
    };
    let place = Place::new();
    let config = std::fs::read_to_string(place.config("a", "")).unwrap();
    let gpu = "[[devices]]\nname = \"gpu0\"\nkind = \"emulated\"\nworkers = 2\n[[devices]]\nname = \"cpu0\"";
    std::fs::write(place.folder("a.toml"), config.replace("[[devices]]", gpu)).unwrap();
    let a = place.start("a", &[]);
    let b = place.join("b", &a);
    let add = |key: u32| a.json(&["actor", "ask", "counter", &key.to_string(), r#"{"Add": {"amount": 1}}"#]);
    (0..8).for_each(|key| drop(add(key)));

    let steps: Vec<&str> = page.split("\n$ ringhold ").skip(1).collect();
    assert!(steps.len() > 8, "{steps:?}");
    for step in steps {
        let (command, rest) = step.split_once('\n').unwrap_or((step, ""));
        let shown: Vec<_> = rest.split("```").next().unwrap().lines().map(form).collect();
        if command == "node drain a" {
            // Otherwise the command also warns of a device whose replica is still catching up.
            let replicated = |device: &Value| device["shards"] == 0 || device["in_sync"].as_array().unwrap().len() == 2;
            a.until("replicated", |status| status["devices"].as_array().unwrap().iter().all(replicated));
        }
        let (code, said, error) = a.run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "`{command}`: {said}{error}\n{}", a.log());
        let is_shown = |line: &str| shown.is_empty() || shown.contains(&form(line));
        assert!(said.lines().all(is_shown), "`{command}` does not say {shown:?}, but {said}");
    }

    // The final check that the runbook recommends.
    a.until_status("back on the GPU", &[], |status| status.contains("gpu0: last recovered from cpu on emulated"));
    a.until_ready("ready, and not degraded", |code, said| code == 0 && !said.contains("degraded"));
    let devices = a.json(&["cluster", "devices"])["devices"].clone();
    let has_some = |device: &Value| device["shards"].as_u64() > Some(1_000);
    assert!(devices.as_array().unwrap().iter().all(has_some) && devices[0]["kind"] == "emulated", "{devices:#}");
    for key in 0..8 {
        add(key);
        assert_eq!(a.json(&["actor", "inspect", "counter", &key.to_string()])["state"]["count"], 2);
    }
    drop(b);
}
