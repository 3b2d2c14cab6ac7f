//! Kills and observes a real node and its device host, to test behaviour that needs separate processes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{AskError, Client};
use ringhold::shipped::{counter, rod};
use ringhold_actor::actor::{Actor, MessageOf};
use ringhold_actor::message::Reason;
use ringhold_actor::outbox::SHARDS;
use ringhold_wire::wire::admin;
use ringhold_wire::wire::{BreakerState, DeviceState, DeviceStatus, Request, Response};

use crate::testkit::{self, Node, PATIENCE, device, eventually};

fn signal(pid: u32, signal: rustix::process::Signal) {
    rustix::process::kill_process(rustix::process::Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_killed_device_host_is_replaced_and_nothing_is_lost() {
    askers_under_kills(FAST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_killed_device_host_is_replaced_and_nothing_is_lost_where_answers_wait_for_the_disk() {
    askers_under_kills("").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_checkpoints_state_is_lost_and_every_ask_is_answered() {
    askers_under_kills("[checkpoints]\nenabled = \"off\"\n").await;
}

const FAST: &str = "[actors]\nfast = [\"counter\"]\n";
const EMULATED: &str = "[[devices]]\nname = \"one\"\nkind = \"emulated\"\nworkers = 2\n";

// Not marked as slow, so that `cargo test` includes a real ring kernel.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_host_of_a_ring_kernel_is_replaced_and_nothing_is_lost() {
    askers_under_kills(&format!("{FAST}{EMULATED}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_killed_host_of_a_ring_kernel_is_replaced_and_nothing_is_lost_where_answers_wait_for_the_disk() {
    askers_under_kills(EMULATED).await;
}

async fn askers_under_kills(toml: &str) {
    let checkpoints = !toml.contains("off");
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), toml);
    let client = node.client().await;

    // These askers run continuously while the host is killed.
    let stop = Arc::new(AtomicBool::new(false));
    let replies: Arc<[AtomicU64; 8]> = Arc::default();
    let askers: Vec<_> = (0..8u64)
        .map(|key| {
            let (client, stop, replies) = (client.clone(), stop.clone(), replies.clone());
            tokio::spawn(async move {
                let (mut replied, mut lost) = (0u64, 0u64);
                while !stop.load(SeqCst) {
                    match client.ask(Key(key), counter::Message::Add { amount: 1 }).await {
                        Ok(counter::Reply::Count { count }) => {
                            match checkpoints {
                                true => assert_eq!(count, replied + 1, "all before was handled, and once"),
                                false => assert!(count <= replied + lost + 1, "nothing is handled twice"),
                            }
                            replied += 1;
                            replies[key as usize].store(replied, SeqCst);
                        }
                        Err(AskError::NotHandled { reason: Reason::StateLost, .. }) => lost += 1,
                        Err(other) => panic!("{other}"),
                    }
                }
                (replied, lost)
            })
        })
        .collect();
    let mut pids = vec![];
    for is_killed in [true, true, true, false] {
        let is_new =
            |now: &DeviceStatus| now.state == DeviceState::Running && now.pid.is_some() && !pids.contains(&now.pid);
        let pid = eventually("another host", async || device(&client).await, is_new).await.pid;
        // Wait for two more replies per asker: the second one comes from this host. A failed asker is reported below.
        for (asker, replies) in askers.iter().zip(&*replies) {
            let before = replies.load(SeqCst);
            eventually("replies", async || replies.load(SeqCst), |now| *now >= before + 2 || asker.is_finished()).await;
        }
        if is_killed {
            tokio::time::sleep(Duration::from_millis(600)).await;
            signal(pid.expect("the device has a process of its own"), rustix::process::Signal::KILL);
            pids.push(pid);
        }
    }
    stop.store(true, SeqCst);
    let (mut replied, mut lost) = (0, 0);
    for asker in askers {
        let (r, l) = asker.await.expect("every ask is answered, by a reply or by the news that state was lost");
        assert!(r > 0);
        (replied, lost) = (replied + r, lost + l);
    }
    let lost_max = if checkpoints { 0 } else { 3 * 8 };
    assert!(lost <= lost_max, "each asker had at most one ask under way at each kill: {lost} of {replied}");

    let status = device(&client).await;
    assert_eq!(status.restarts, 3);
    let mut counted = 0;
    for key in 0..8 {
        let Ok(counter::Reply::Count { count }) = client.ask(Key(key), counter::Message::Read).await else { panic!() };
        counted += count;
    }
    // Without checkpoints, the state is lost and the counters restart from zero.
    assert!(if checkpoints { counted == replied } else { counted < replied }, "{counted} of {replied}");
    client.close().await.unwrap();
    let log = node.stop();
    assert_eq!(log.matches("killed by signal 9").count(), 3, "{log}");
    assert_eq!(log.contains("state of 8 actors"), !checkpoints, "{log}");
    if checkpoints {
        // A new node on the same directory restores all state, whichever backend runs its device.
        let node = Node::start_with(folder.path(), &toml.replace("emulated", "cpu"));
        let client = node.client().await;
        for key in 0..8 {
            let Ok(counter::Reply::Count { count }) = client.ask(Key(key), counter::Message::Read).await else {
                panic!()
            };
            replied -= count;
        }
        assert_eq!(replied, 0);
        client.close().await.unwrap();
        node.stop();
    }
}

/// Moves shards back and forth between a ring kernel and a CPU. The ring kernel's host is killed during the cut, while
/// the device is paused, and while the next host starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn nothing_is_lost_though_a_host_of_a_ring_kernel_is_killed_while_its_shards_move() {
    let folder = tempfile::tempdir().unwrap();
    let toml = format!("{EMULATED}fallback = \"none\"\n[[devices]]\nname = \"two\"\nkind = \"cpu\"\nworkers = 1\n");
    let node = Node::start_with(folder.path(), &toml);
    let client = node.client().await;
    let manual = admin::Request::Set { name: "rebalance".into(), value: "manual".into() };
    client.request(Request::Cluster(manual), PATIENCE).await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let askers: Vec<_> = (0..8u64)
        .map(|key| {
            let (client, stop) = (client.clone(), stop.clone());
            tokio::spawn(async move {
                let mut asked = 0;
                while !stop.load(SeqCst) {
                    let added = client.ask(Key(key), counter::Message::Add { amount: 1 }).await.unwrap();
                    asked += 1;
                    assert_eq!(added, counter::Reply::Count { count: asked }, "all before was handled, and once");
                }
                asked
            })
        })
        .collect();
    // The shards that the ring kernel owns initially.
    let shards: Vec<_> = (0..SHARDS as u32).step_by(2).map(|shard| shard..shard + 1).collect();
    let (mut at, mut moved, mut killed) = (0, 0, 0);
    for round in 0..10u64 {
        let own = runs_on(&client, "emulated").await;
        let request = async || loop {
            let request = Request::Cluster(admin::Request::Migrate { shards: shards.clone(), to: 1 - at });
            let done = client.request(request, PATIENCE).await;
            // The node may only now notice that the host was killed in the previous round, or the next host may still
            // be starting.
            let said = format!("{done:?}");
            if round % 2 == 1
                || !(said.contains("is not running") || said.contains("host exited during the checkpoint"))
            {
                break done;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let (done, ()) = tokio::join!(request(), async {
            if round % 2 == 1 {
                tokio::time::sleep(Duration::from_millis(9 * round)).await;
                // A paused device has no process id, and this process may have just exited.
                let pid = device(&client).await.pid.or(own.pid).unwrap();
                let pid = rustix::process::Pid::from_raw(pid as i32).unwrap();
                killed += u32::from(rustix::process::kill_process(pid, rustix::process::Signal::KILL).is_ok());
            }
        });
        // If the migration was cancelled, the shards have not moved.
        if done.is_ok() {
            (at, moved) = (1 - at, moved + 1);
        }
        assert!(done.is_ok() || round % 2 == 1, "{done:?}");
    }
    runs_on(&client, "emulated").await;
    stop.store(true, SeqCst);
    for asker in askers {
        assert!(asker.await.unwrap() > 0);
    }
    println!("{moved} moves went to their end, and {killed} hosts were killed");
    assert!(moved >= 5 && killed > 0);
    client.close().await.unwrap();
    node.stop();
}

/// Waits until the device runs on this backend.
async fn runs_on(client: &Client, backend: &str) -> DeviceStatus {
    let runs = |device: &DeviceStatus| device.backend == backend && device.state == DeviceState::Running;
    eventually(backend, async || device(client).await, runs).await
}

/// The emulated device stands in for a GPU.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_device_whose_gpu_fails_goes_on_with_the_cpu_and_moves_back_while_asks_go_on() {
    let folder = tempfile::tempdir().unwrap();
    let toml = "[[devices]]\nkind = \"emulated\"\nworkers = 2\n\
                [supervision]\nbreaker_failures = 1\nbreaker_retry_min = \"8s\"\n";
    let node = Node::start_with(folder.path(), toml);
    let client = node.client().await;
    let own = runs_on(&client, "emulated").await;
    let moved_back = Arc::new(AtomicBool::new(false));
    let askers: Vec<_> = (0..4u64)
        .map(|key| {
            let (client, moved_back) = (client.clone(), moved_back.clone());
            tokio::spawn(async move {
                for asked in 1.. {
                    match client.ask(Key(key), counter::Message::Add { amount: 1 }).await.unwrap() {
                        counter::Reply::Count { count } => assert_eq!(count, asked, "all before was handled, and once"),
                    }
                    if moved_back.load(SeqCst) {
                        return asked;
                    }
                }
                0
            })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(300)).await;
    signal(own.pid.unwrap(), rustix::process::Signal::KILL);
    let fallen = runs_on(&client, "cpu").await;
    let recovery = fallen.checkpoints.unwrap().last_recovery.unwrap();
    assert_eq!((&*recovery.from, &*recovery.to, &*recovery.why), ("emulated", "cpu", "killed by signal 9"));
    assert!(recovery.gone_us <= recovery.launched_us && recovery.launched_us <= recovery.running_us, "{recovery:?}");
    let back = runs_on(&client, "emulated").await;
    assert_eq!(back.checkpoints.unwrap().moves, 2);
    // For GPU maintenance, the device leaves the GPU and returns only when the maintenance is finished.
    let leave = || client.request(Request::LeaveBackend { device: "emulated0".into() }, PATIENCE);
    assert_eq!(leave().await.unwrap(), Response::LeavingBackend("cpu".into()));
    let until = Instant::now() + PATIENCE;
    loop {
        let left = runs_on(&client, "cpu").await;
        let breaker = &left.backends[0];
        // The status shows the new backend a moment before it shows the breaker's state.
        if (breaker.breaker, breaker.retry_ms) == (BreakerState::Open, None) {
            break;
        }
        assert!(Instant::now() < until, "{breaker:?}");
    }
    let refused = leave().await.unwrap_err().to_string();
    assert!(refused.contains("no other backend is available now"), "{refused}");
    client.request(Request::Retry { device: "emulated0".into() }, PATIENCE).await.unwrap();
    let back = runs_on(&client, "emulated").await;
    assert_eq!(back.checkpoints.unwrap().moves, 4);
    moved_back.store(true, SeqCst);
    let mut asked = Vec::new();
    for asker in askers {
        asked.push(asker.await.expect("every ask is answered, and rightly"));
    }
    client.close().await.unwrap();
    let log = node.stop();
    assert!(log.contains("the device moves to cpu") && log.contains("moving from cpu to emulated"), "{log}");

    // A checkpoint from one backend can also be restored on the other when the node starts.
    let node = Node::start_with(folder.path(), "[[devices]]\nkind = \"cpu\"\nname = \"emulated0\"\n");
    let client = node.client().await;
    for (key, asked) in (0..).zip(asked) {
        match client.ask(Key(key), counter::Message::Read).await.unwrap() {
            counter::Reply::Count { count } => assert_eq!(count, asked),
        }
    }
}

/// Warms each rod by as many millidegrees as its key, all at once. Returns how many rods fitted in memory.
async fn warm_rods(client: &Client, rods: u64) -> u64 {
    let warm = |key| client.ask(Key(key), rod::Message::Warm { cell: 1, millidegrees: key as i32 });
    let asked: Vec<_> = (0..rods).map(|key| tokio::spawn(warm(key))).collect();
    let mut created = 0;
    for (key, ask) in (0..).zip(asked) {
        match ask.await.unwrap() {
            Ok(rod::Reply::Rod { total, .. }) => {
                assert_eq!(total, key, "it has what it was told, once");
                created += 1;
            }
            // The reason changes once the node has noticed that the device is short of memory.
            Err(AskError::NotHandled { reason: Reason::OutOfMemory | Reason::Overloaded, .. }) => {}
            Err(other) => panic!("{other}"),
        }
    }
    created
}

const SMALL_GPU: &str = "[[devices]]\nname = \"one\"\nkind = \"emulated\"\nworkers = 2\nmemory_bytes = 33554432\n";

/// Tells more actors than fit into a small GPU, and deletes the first half once the tells wait. None of them may fail.
async fn overfill<M: MessageOf + Send>(config: &str, actors: u64, message: M) {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), config);
    let client = node.client().await;
    runs_on(&client, "emulated").await;
    for key in 0..actors {
        client.tell(Key(key), message).await.unwrap();
    }
    let is_full =
        |cause: &Option<String>| cause.as_ref().is_some_and(|cause| cause.contains("no memory for more actors"));
    eventually("the tells to wait", async || client.cause_of_delay(), is_full).await;
    assert!(device(&client).await.actors < actors);

    let (mut delete, half) = (testkit::ringhold(), format!("_key < {}", actors / 2));
    delete.args(["actor", "delete", M::Actor::NAME, "--where", &half, "--yes", "--deadline", "120s"]);
    let (code, _, stderr) = testkit::run(delete.args(["--address", &node.address, "--data-dir"]).arg(&node.folder));
    assert_eq!(code, 0, "{stderr}");
    client.make_durable().await.unwrap();
    assert!(client.settle(PATIENCE).await.unwrap().settled);
    let device = runs_on(&client, "emulated").await;
    assert_eq!((device.actors, device.unhandled.len()), (actors / 2, 0), "{device:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn tells_wait_while_large_actors_fill_a_gpus_pages() {
    overfill(SMALL_GPU, 1_000, rod::Message::Warm { cell: 1, millidegrees: 1 }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn tells_wait_while_small_actors_fill_a_gpus_index() {
    // Just below a power of two, the index is at its smallest beside the pages.
    overfill(&SMALL_GPU.replace("33554432", "67000000"), 400_000, counter::Message::Add { amount: 1 }).await;
}

/// `Scatter` sends a message to every `step`-th cell from 1 on.
const CELLS: &str = "#[ringhold::actor] pub mod cell {
    pub struct State { pub words: [u64; 32] }
    pub enum Message { Scatter { step: u64, stops: bool }, Touch { stops: bool } }
    pub enum Reply { Done }
    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Scatter { step, stops } => {
                state.words[0] += step;
                if state.words[0] < 48_000 {
                    ctx.send(id(state.words[0]), Message::Touch { stops });
                    ctx.send(ctx.id(), Message::Scatter { step, stops });
                } else {
                    state.words[0] = 0;
                }
            }
            Message::Touch { stops } => if stops { ctx.stop(); },
        }
        ctx.reply(Reply::Done);
    }
}";

#[test]
#[ignore = "slow"]
fn tells_continue_once_actors_have_stopped_all_over_a_full_gpus_pages() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("cells.rs");
    std::fs::write(&source, CELLS).unwrap();
    let node =
        Node::start_with(folder.path(), &format!("{SMALL_GPU}fallback = \"none\"\n[actors]\nsource = {source:?}\n"));
    let run = |args: &[&str], deadline| {
        let mut command = testkit::ringhold();
        testkit::run(
            command
                .args(args)
                .args(["--deadline", deadline, "--address", &node.address, "--data-dir"])
                .arg(&node.folder),
        )
    };
    let scatter = |step: u64, stops: bool| {
        let message = serde_json::json!({"Scatter": {"step": step, "stops": stops}}).to_string();
        assert_eq!(run(&["actor", "ask", "cell", "0", &message], "120s").0, 0);
    };
    let touch = |deadline| run(&["actor", "tell", "cell", "1", r#"{"Touch": {"stops": false}}"#], deadline);
    scatter(1, false);
    testkit::until("the tells to wait", || touch("1s").2.contains("no memory for more actors").then_some(()));
    testkit::until("the last cell", || {
        run(&["actor", "inspect", "cell", "0", "--json"], "120s").1.contains("\"words\":[0,").then_some(())
    });
    // Every page stays about three quarters full.
    scatter(4, true);
    let (code, _, stderr) = touch("120s");
    assert_eq!(code, 0, "{stderr}");
}

/// The emulated device stands in for a GPU. A rod takes 8 KiB, and less than half of the 32 MiB is for actors.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn where_a_gpus_memory_is_not_enough_new_actors_are_refused_and_those_that_were_there_go_on_with_the_cpu() {
    const RODS: u64 = 3_000;
    let folder = tempfile::tempdir().unwrap();
    let small = &format!(
        "{SMALL_GPU}[supervision]\nbreaker_failures = 2\nbreaker_retry_min = \"1h\"\nbreaker_retry_max = \"1h\"\n"
    );
    let node = Node::start_with(folder.path(), small);
    let client = node.client().await;
    let there = warm_rods(&client, RODS).await;
    assert!(there > 100 && there < RODS, "{there}");
    let device = runs_on(&client, "emulated").await;
    assert_eq!((device.actors, device.restarts), (there, 0), "nothing had to end for that");
    client.close().await.unwrap();
    node.stop();

    // A device with enough memory for all rods.
    let node = Node::start_with(folder.path(), "[[devices]]\nname = \"one\"\nkind = \"cpu\"\n");
    let client = node.client().await;
    for key in 0..RODS {
        let rod::Reply::Rod { total, .. } = client.ask(Key(key), rod::Message::Read).await.unwrap();
        assert!(total == key as i64 || total == 0);
    }
    client.close().await.unwrap();
    node.stop();

    let node = Node::start_with(folder.path(), small);
    let client = node.client().await;
    assert_eq!(runs_on(&client, "cpu").await.actors, RODS);
    client.close().await.unwrap();
    let log = node.stop();
    assert!(log.contains("memory_bytes") && log.contains("the device moves to cpu"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_whose_gpu_is_gone_starts_with_what_its_device_had() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), "[[devices]]\nkind = \"cpu\"\nname = \"cuda0\"\n");
    let client = node.client().await;
    client.ask(Key(7), counter::Message::Add { amount: 5 }).await.unwrap();
    client.close().await.unwrap();
    node.stop();
    // No machine has this many GPUs.
    let toml = "[[devices]]\nkind = \"cuda\"\nname = \"cuda0\"\ngpu = 255\n";
    let node = Node::start_with(folder.path(), toml);
    let client = node.client().await;
    assert!(matches!(
        client.ask(Key(7), counter::Message::Add { amount: 1 }).await,
        Ok(counter::Reply::Count { count: 6 })
    ));
    let fallen = runs_on(&client, "cpu").await;
    assert_eq!((&*fallen.backends[0].name, fallen.backends[0].breaker), ("cuda:255", BreakerState::Open));
    client.close().await.unwrap();
    let log = node.stop();
    assert!(log.contains("cuda:255 is not available"), "{log}");

    // The same holds for a node that detects its devices automatically.
    let node = Node::start_with(folder.path(), "");
    let client = node.client().await;
    assert!(matches!(client.ask(Key(7), counter::Message::Read).await, Ok(counter::Reply::Count { count: 6 })));
    assert_eq!(device(&client).await.name, "cuda0");
    client.close().await.unwrap();
    node.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_node_and_its_device_use_less_than_two_percent_of_a_core() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), "");
    let client = node.client().await;
    client.ask(Key(1), counter::Message::Add { amount: 1 }).await.unwrap();
    let processes = [node.process.id(), device(&client).await.pid.unwrap()];
    let before = processes.map(cpu_ms);
    let watched = Duration::from_secs(5);
    tokio::time::sleep(watched).await;
    for (pid, before) in processes.into_iter().zip(before) {
        let used_ms = cpu_ms(pid) - before;
        assert!(used_ms <= watched.as_millis() as u64 * 2 / 100, "process {pid} used {used_ms} ms in {watched:?}");
    }
    client.close().await.unwrap();
    node.stop();
}

/// Returns a process's user and system time from `/proc/PID/stat`, which counts in hundredths of a second.
fn cpu_ms(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    (fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()) * 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_host_ends_with_its_node_even_if_that_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::start_with(folder.path(), "");
    let client = node.client().await;
    let host = device(&client).await.pid.unwrap();
    node.process.kill().unwrap();
    node.process.wait().unwrap();
    let deadline = Instant::now() + PATIENCE;
    // A dead process remains a zombie (state `Z`) until its new parent reaps it.
    let alive = || std::fs::read_to_string(format!("/proc/{host}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    while alive() {
        assert!(Instant::now() < deadline, "the device host outlived its node");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
