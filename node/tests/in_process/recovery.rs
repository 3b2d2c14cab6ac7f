//! Checkpoints of a whole in-process node, on a store that fails on demand.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::client::Client;
use ringhold::config;
use ringhold::config::DeviceKind;
use ringhold::node::Node;
use ringhold::shipped::counter;
use ringhold::{Key, Registry};
use ringhold_kernels::bell::Bell;
use ringhold_kernels::checkpoint::{self, Cut};
use ringhold_kernels::segment::Segment;
use ringhold_kernels::staging;
use ringhold_kernels::telemetry::Pulse;
use ringhold_node::device::host::{DeviceBells, DeviceHost, Devices, NotifyBell};
use ringhold_node::device::supervisor::Over;
use ringhold_wire::network::BoxFuture;
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::wire::{Busy, CheckpointStatus, Request, Response};

use crate::disks::Disk;
use crate::setup::{Setup, authority, in_process, options, types};
use crate::testkit::{PATIENCE, device, eventually};

/// Sends itself messages until told to halt. With every 64th message, it sends a number to another actor.
#[ringhold::actor]
pub mod busy {
    pub struct State {
        pub runs: u64,
        pub halted: bool,
        pub next: u64,
        pub out_of_order: u64,
    }

    pub enum Message {
        Run { to: u64 },
        Halt,
        Got { number: u64 },
        Read,
    }

    pub enum Reply {
        Is { runs: u64, next: u64, out_of_order: u64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Run { to } => {
                if state.runs % 64 == 0 {
                    ctx.send(id(to), Message::Got { number: state.runs / 64 });
                }
                state.runs += 1;
                if !state.halted {
                    ctx.send(ctx.id(), Message::Run { to });
                }
            }
            Message::Halt => state.halted = true,
            Message::Got { number } => {
                state.out_of_order += (state.next != number) as u64;
                state.next = number + 1;
            }
            Message::Read => {}
        }
        ctx.reply(Reply::Is { runs: state.runs, next: state.next, out_of_order: state.out_of_order });
    }
}

/// Describes a node with this many CPU devices.
fn setup(authority: &Authority, devices: usize) -> Setup {
    let mut setup = Setup::new(1, authority, types![counter::Actor, busy::Actor]);
    setup.config.actors.fast = vec!["counter".into(), "busy".into()];
    setup.config.devices = in_process(&vec![DeviceKind::Cpu; devices], 1);
    // A long interval, so that many actors change and a cut does not reach the node in a single piece.
    setup.config.checkpoints.interval = Duration::from_millis(400);
    setup
}

async fn client(node: &Node, authority: &Authority) -> Client {
    let options = options(node, authority, Role::Operator);
    Client::connect(options.with::<counter::Actor>().with::<busy::Actor>()).await.unwrap()
}

async fn add(client: &Client, keys: std::ops::Range<u64>) {
    for key in keys {
        client.tell(Key(key), counter::Message::Add { amount: key }).await.unwrap();
    }
    client.flush().await.unwrap();
}

async fn checkpoints(client: &Client) -> CheckpointStatus {
    device(client).await.checkpoints.unwrap()
}

async fn until(client: &Client, what: &str, holds: impl Fn(&CheckpointStatus) -> bool) -> CheckpointStatus {
    eventually(what, async || checkpoints(client).await, holds).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_replies_of_an_idle_client_are_not_in_the_checkpoints_of_others() {
    const ASKS: u64 = 2_000;
    let authority = authority();
    let mut setup = setup(&authority, 1);
    setup.config.actors.fast.clear();
    let node = setup.start().await;
    let (idle, other) = (client(&node, &authority).await, client(&node, &authority).await);
    idle.ask_all(0..ASKS, counter::Message::Add { amount: 1 }, PATIENCE, |_, _| ()).await.unwrap();
    let commit = async || {
        other.ask(Key(0), counter::Message::Add { amount: 1 }).await.unwrap();
        checkpoints(&other).await.bytes
    };
    eventually("a checkpoint with less than a byte for each reply", commit, |bytes| *bytes < ASKS).await;
    let counter::Reply::Count { count } = idle.ask(Key(1), counter::Message::Read).await.unwrap();
    assert_eq!(count, 1, "the idle client continues on its connection");
    node.drain().await;
}

/// When the disk fails during a cut, the part already received must not enter the next checkpoint, and the remaining
/// part must not be lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn checkpoints_go_on_after_the_disk_was_full_in_the_middle_of_one() {
    const ACTORS: u64 = 100_000;
    let authority = authority();
    let (disk, mut setup) = (Disk::new(), setup(&authority, 1));
    setup.checkpoints = Some(disk.clone());
    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    add(&ours, 0..1).await;
    until(&ours, "a first checkpoint", |status| status.count > 0).await;
    // Leave space for only a few chunks of the next checkpoint.
    disk.fill_after(5);
    add(&ours, 0..ACTORS).await;
    until(&ours, "a failure", |status| status.failed.is_some()).await;
    assert!(disk.refused() > 0);
    // Count while the disk is full: the next checkpoint may be the last one, because nothing changes after it.
    let failed = checkpoints(&ours).await.count;
    disk.make_room();
    until(&ours, "no checkpoint since", |status| status.failed.is_none() && status.count > failed).await;
    assert_eq!(device(&ours).await.restarts, 0, "its workers have not noticed");
    ours.close().await.unwrap();
    assert!(node.drain().await.complete);

    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    for key in (0..ACTORS).step_by(997) {
        let counter::Reply::Count { count } = ours.ask(Key(key), counter::Message::Read).await.unwrap();
        assert_eq!(count, key, "of actor {key}");
    }
    ours.close().await.unwrap();
    node.drain().await;
}

/// Two actors on different devices send to each other, so neither device ever becomes idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn actors_that_keep_themselves_busy_do_not_hold_up_the_end_of_their_node_and_go_on_where_they_were() {
    let authority = authority();
    let setup = setup(&authority, 2);
    let mut pair = Vec::new();
    let mut runs = [0; 2];
    for round in 0..3 {
        let node = setup.start().await;
        let ours = client(&node, &authority).await;
        if round == 0 {
            let on = |device| (0..).find(|key| node.router().shards().of(Key(*key)) == device).unwrap();
            pair = vec![on(0), on(1)];
            ours.ask(Key(pair[0]), busy::Message::Run { to: pair[1] }).await.unwrap();
            ours.ask(Key(pair[1]), busy::Message::Run { to: pair[0] }).await.unwrap();
        }
        for (key, before) in pair.iter().zip(&mut runs) {
            let began = Instant::now();
            let more = *before + 10_000;
            while *before < more {
                let busy::Reply::Is { runs, .. } = ours.ask(Key(*key), busy::Message::Read).await.unwrap();
                assert!(runs >= *before && began.elapsed() < PATIENCE, "{runs} after {before}");
                *before = runs;
            }
        }
        if round < 2 {
            ours.close().await.unwrap();
            let drained = node.drain().await;
            assert!(drained.complete && drained.took < Duration::from_secs(10), "{drained:?}");
            continue;
        }
        for key in &pair {
            ours.ask(Key(*key), busy::Message::Halt).await.unwrap();
        }
        assert!(node.router().settled(PATIENCE).await);
        let busy::Reply::Is { runs: one, next: got_one, out_of_order: first } =
            ours.ask(Key(pair[0]), busy::Message::Read).await.unwrap();
        let busy::Reply::Is { runs: other, next: got_other, out_of_order: second } =
            ours.ask(Key(pair[1]), busy::Message::Read).await.unwrap();
        assert_eq!(
            (got_one, got_other),
            (other.div_ceil(64), one.div_ceil(64)),
            "each got what the other had sent, once"
        );
        assert_eq!((first, second), (0, 0));
        ours.close().await.unwrap();
        assert!(node.drain().await.complete);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_actor_that_an_operator_finds_busy_and_stops_does_not_go_on_after_a_crash() {
    let authority = authority();
    let setup = setup(&authority, 1);
    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    let (stopped, deleted, heard) = (Key(1), Key(2), 3);
    for key in [stopped, deleted] {
        ours.ask(key, busy::Message::Run { to: heard }).await.unwrap();
    }
    add(&ours, 0..10).await;
    let request = async |request| ours.request(request, PATIENCE).await.unwrap();
    let type_id = busy::id(0).type_id;
    let asked = Busy { type_id: None, limit: 2, all_nodes: true, tenant: None };
    let Response::Busy(found) = request(Request::Busy(asked)).await else { panic!("another answer") };
    let mut keys: Vec<u64> = found.actors.iter().filter(|(a, _)| a.type_id == type_id).map(|(a, _)| a.key.0).collect();
    keys.sort_unstable();
    assert_eq!(keys, [1, 2], "{found:?}");
    assert!(found.actors.iter().all(|(actor, _)| actor.per_second > 1_000 && actor.device == "cpu0"), "{found:?}");
    for (key, frees) in [(stopped, false), (deleted, true)] {
        let answer = request(Request::StopActor { type_id, key: key.into(), frees }).await;
        assert!(matches!(&answer, Response::StoppedActor(stopped) if stopped.not_run == 1), "{answer:?}");
    }
    let busy::Reply::Is { runs, .. } = ours.ask(stopped, busy::Message::Read).await.unwrap();
    assert!(runs > 1_000, "it has its state");
    drop(ours);
    drop(node);

    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    assert!(node.router().settled(PATIENCE).await, "nothing goes on by itself");
    for (key, had) in [(stopped, runs), (deleted, 0)] {
        let busy::Reply::Is { runs, .. } = ours.ask(key, busy::Message::Read).await.unwrap();
        assert_eq!(runs, had, "of actor {key}");
    }
    ours.close().await.unwrap();
    node.drain().await;
}

/// Without one of the devices, its actors would have no owner. An additional device takes no actors from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_node_starts_with_more_devices_than_before_and_not_with_fewer() {
    let authority = authority();
    for (before, after) in [(1, 2), (2, 1)] {
        let mut setup = setup(&authority, before);
        let node = setup.start().await;
        let ours = client(&node, &authority).await;
        add(&ours, 0..100).await;
        ours.close().await.unwrap();
        assert!(node.drain().await.complete);
        if after < before {
            setup.config.devices = in_process(&vec![DeviceKind::Cpu; after], 1);
            let refused = setup.try_start().await.err().expect("it would leave actors out").to_string();
            assert!(refused.contains("`cpu1`"), "{refused}");
        }
        setup.config.devices = in_process(&vec![DeviceKind::Cpu; before.max(after)], 1);
        let node = setup.start().await;
        let ours = client(&node, &authority).await;
        let counter::Reply::Count { count } = ours.ask(Key(99), counter::Message::Read).await.unwrap();
        assert_eq!(count, 99, "nothing was lost by it");
        ours.close().await.unwrap();
        node.drain().await;
    }
}

/// Hosts that have no actors but take part in cuts. They report a cut as complete only after the node has consumed all
/// of its data.
#[derive(Default)]
struct LateHosts {
    killed: Arc<AtomicU64>,
}

struct LateHost {
    killed: Arc<AtomicU64>,
    /// The stop flag of the running host.
    end: Option<Arc<AtomicBool>>,
    worker: Arc<NotifyBell>,
    node: Arc<NotifyBell>,
}

impl Devices for LateHosts {
    fn host(&self, _: &config::Device, _: u32, _: usize, _: &Arc<Registry>) -> io::Result<Box<dyn DeviceHost>> {
        let killed = self.killed.clone();
        Ok(Box::new(LateHost { killed, end: None, worker: Arc::default(), node: Arc::default() }))
    }
}

impl DeviceHost for LateHost {
    fn bells(&self) -> DeviceBells {
        DeviceBells { workers: Arc::new(vec![self.worker.clone()]), node: self.node.clone() }
    }

    fn start(&mut self, segment: &Arc<Segment>) -> io::Result<Option<u32>> {
        let (segment, node, end) = (segment.clone(), self.node.clone(), Arc::new(AtomicBool::new(false)));
        self.end = Some(end.clone());
        std::thread::spawn(move || {
            let (mut up, mut down) = staging::host(&segment, 0);
            segment.worker(0).telemetry.pulse.store(Pulse::Idle as u32, SeqCst);
            segment.device().running_term.store(segment.node().term.load(SeqCst) as u32, SeqCst);
            let (mut epoch, mut bytes) = (segment.node().epoch.load(SeqCst), Vec::new());
            while !end.load(SeqCst) && segment.node().stop.load(SeqCst) == 0 {
                std::thread::sleep(Duration::from_millis(1));
                down.read(&mut Vec::new(), 1 << 20);
                let wanted = segment.node().epoch.load(SeqCst);
                if wanted == epoch {
                    continue;
                }
                epoch = wanted;
                bytes.clear();
                checkpoint::push_cut(&mut bytes, &Cut { epoch, ring_pair: 0, ingress: 0, egress: 0, hlc: 0 });
                assert_eq!(up.write(&bytes), bytes.len(), "it is empty");
                node.ring();
                let words = segment.staging(0);
                while words.node.0.taken.load(SeqCst) < up.position() && !end.load(SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                // Meanwhile the node polls and finds nothing.
                std::thread::sleep(Duration::from_millis(30));
                words.host.0.end.store(up.position(), SeqCst);
                words.host.0.epoch.store(epoch, SeqCst);
                node.ring();
            }
            end.store(true, SeqCst);
        });
        Ok(None)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(async {
            let Some(end) = &self.end else { return std::future::pending().await };
            while !end.load(SeqCst) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            self.end = None;
            "ended".into()
        })
    }

    fn kill(&mut self) {
        self.killed.fetch_add(1, SeqCst);
        if let Some(end) = &self.end {
            end.store(true, SeqCst);
        }
    }
}

/// Once a cut has arrived, the node expects nothing more from the device, so its silence must not count as a stall.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_host_is_not_killed_after_a_cut_whose_end_it_told_late() {
    let authority = authority();
    let mut setup = setup(&authority, 1);
    let hosts = Arc::new(LateHosts::default());
    setup.devices = hosts.clone();
    setup.config.checkpoints.interval = Duration::from_millis(20);
    setup.config.supervision.stalled_after = Duration::from_secs(1);
    let node = setup.start().await;
    let ours = client(&node, &authority).await;
    // The first checkpoint is always made. Nothing happens that would trigger a second one.
    until(&ours, "a first checkpoint", |status| status.count > 0).await;
    tokio::time::sleep(3 * setup.config.supervision.stalled_after).await;
    assert_eq!((hosts.killed.load(SeqCst), device(&ours).await.restarts), (0, 0));
    ours.close().await.unwrap();
    node.drain().await;
}
