//! Real nodes with real device hosts and disks, killed, hung, filled up and damaged while clients ask, and every actor compared
//! with a model of what it was asked.
//!
//! `RINGHOLD_CHAOS_KILLS=200 cargo test --release -p ringhold --test processes chaos::kills -- --ignored --nocapture` for a long run;
//! `RINGHOLD_CHAOS_SEED` for other blows and other damage than the fixed ones (what they hit depends on the machine too).

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::{AskError, Client, Error};
use ringhold::shipped::account;
use ringhold_actor::actor::Actor;
use ringhold_actor::message::Reason;
use ringhold_actor::plain::Plain;
use ringhold_actor::trial::{Random, skipped};
use ringhold_wire::wire::{DeviceState, Request, Response};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use crate::testkit::{self, Node, PATIENCE, SmallDisk, StoreFile, device, ringhold, run};

const CONFIG: &str = r#"
[[devices]]
kind = "cpu"
workers = 2

[supervision]
stalled_after = "500ms"
restart_backoff_max = "100ms"
"#;

/// Waits until the device runs, and says in which process.
async fn host(client: &Client) -> Pid {
    let until = Instant::now() + PATIENCE;
    loop {
        let device = device(client).await;
        if let (DeviceState::Running, Some(pid)) = (device.state, device.pid) {
            return Pid::from_raw(pid as i32).unwrap();
        }
        assert!(Instant::now() < until, "{device:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn state(client: &Client, key: u64) -> account::State {
    match client.request(Request::Inspect { type_id: account::Actor::TYPE, key: Key(key).into() }, PATIENCE).await {
        Ok(Response::Inspected(actor)) => account::State::from_bytes(&actor.state).unwrap(),
        Err(Error::Failed(failed)) if failed.reason() == Some(Reason::NoActor) => {
            account::State { balance: 0, operations: 0 }
        }
        other => panic!("{other:?}"),
    }
}

async fn deposit(client: Client, key: u64, cents: i64) -> Result<i64, AskError> {
    match client.ask(Key(key), account::Message::Deposit { cents }).await? {
        account::Reply::Balance { cents } => Ok(cents),
        other => panic!("{other:?}"),
    }
}

fn number_of(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Returns random numbers from the seed in `RINGHOLD_CHAOS_SEED`.
pub fn seeded() -> Random {
    let seed = number_of("RINGHOLD_CHAOS_SEED").unwrap_or(1);
    println!("RINGHOLD_CHAOS_SEED={seed}");
    Random(seed)
}

/// What is known of one account. Its deposits are 1, 2, 4, …: one bit of its balance for each.
#[derive(Clone, Copy, Default)]
struct Model {
    /// Told to the node.
    issued: i64,
    /// Known to be applied: answered, or in the balance of an answer.
    known: i64,
}

impl Model {
    /// Takes in the balance that a deposit was answered with.
    fn answered(&mut self, bit: i64, balance: i64) {
        assert_eq!(balance & bit, bit, "the answer to a deposit has it");
        // What one client tells one actor is handled in its order.
        assert_eq!(balance & !(bit | (bit - 1)), 0, "and nothing that came later: {balance:b} to {bit:b}");
        assert_eq!(balance & self.known & (bit - 1), self.known & (bit - 1), "and all that was known: {balance:b}");
        assert_eq!(balance & !self.issued, 0, "and only what there was: {balance:b}");
        self.known |= balance;
    }

    fn check(&self, key: u64, found: account::State) {
        let account::State { balance, operations } = found;
        assert_eq!(balance & self.known, self.known, "account {key}: an answered deposit is lost: {balance:b}");
        assert_eq!(balance & !self.issued, 0, "account {key} has what it was never told: {balance:b}");
        // A deposit that came twice is carried into the next bit.
        assert_eq!(balance.count_ones(), operations, "account {key}: a deposit was applied twice: {balance:b}");
    }
}

/// The node in use, and how many times it has been killed.
#[derive(Clone)]
struct Life {
    number: u64,
    client: Client,
}

/// The answer, or why there is none in this life: the client of a killed node would wait on for a while.
async fn deposit_in(mut life: watch::Receiver<Life>, client: Client, key: u64, cents: i64) -> Result<i64, String> {
    tokio::select! {
        biased;
        answer = deposit(client, key, cents) => answer.map_err(|error| error.to_string()),
        _ = life.changed() => Err("another node has begun".into()),
    }
}

/// Asks until told to stop, four deposits at a time, and returns the models of its accounts.
async fn ask_on(
    asker: u64,
    mut life: watch::Receiver<Life>,
    killed: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> BTreeMap<u64, Model> {
    const DEPOSITS: u32 = 60;
    let mut models = BTreeMap::new();
    for number in 0.. {
        let key = asker << 32 | number;
        let mut model = Model::default();
        for first in (0..DEPOSITS).step_by(4) {
            if stop.load(SeqCst) {
                models.insert(key, model);
                return models;
            }
            let Life { number, client } = life.borrow_and_update().clone();
            let bits = [0, 1, 2, 3].map(|next| 1i64 << (first + next));
            model.issued |= bits.iter().sum::<i64>();
            let [a, b, c, d] = bits.map(|bit| deposit_in(life.clone(), client.clone(), key, bit));
            // Polled in this order, and so sent in it.
            let (a, b, c, d) = tokio::join!(biased; a, b, c, d);
            let mut failed = false;
            for (bit, answer) in bits.into_iter().zip([a, b, c, d]) {
                match answer {
                    Ok(balance) => model.answered(bit, balance),
                    Err(why) => {
                        let node_lived = killed.load(SeqCst) == number;
                        assert!(!node_lived, "an ask of account {key} while the node lived: {why}");
                        failed = true;
                    }
                }
            }
            if failed && life.borrow().number == number {
                life.changed().await.unwrap();
            }
        }
        models.insert(key, model);
    }
    unreachable!("there are more numbers than time")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Blow {
    KillHost,
    HangHost,
    KillNode,
}

/// Kills and hangs while asks are under way, idle or not; everything answered is there, once, and while the node lives
/// everything is answered.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn kills_and_hangs_lose_and_double_nothing_that_was_answered() {
    const ASKERS: u64 = 8;
    let kills = number_of("RINGHOLD_CHAOS_KILLS").unwrap_or(8);
    let mut random = seeded();

    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::start_with(folder.path(), CONFIG);
    let mut client = node.client().await;
    let (tell_life, life) = watch::channel(Life { number: 0, client: client.clone() });
    let (killed, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let askers: Vec<_> =
        (0..ASKERS).map(|asker| tokio::spawn(ask_on(asker, life.clone(), killed.clone(), stop.clone()))).collect();

    let mut took: BTreeMap<Blow, Vec<Duration>> = BTreeMap::new();
    for number in 0..kills {
        tokio::time::sleep(Duration::from_millis(random.below(300))).await;
        let blow = match number {
            // One of each at least.
            0 => Blow::KillHost,
            1 => Blow::HangHost,
            2 => Blow::KillNode,
            _ => [Blow::KillHost, Blow::KillHost, Blow::HangHost, Blow::KillNode][random.below(4) as usize],
        };
        let old = host(&client).await;
        let struck = Instant::now();
        match blow {
            Blow::KillHost => kill_process(old, Signal::KILL).unwrap(),
            Blow::HangHost => kill_process(old, Signal::STOP).unwrap(),
            Blow::KillNode => {
                killed.fetch_add(1, SeqCst);
                node.signal(Signal::KILL);
                node.process.wait().unwrap();
                node = Node::start_with(folder.path(), CONFIG);
                client = node.client().await;
                tell_life.send_replace(Life { number: killed.load(SeqCst), client: client.clone() });
            }
        }
        if blow != Blow::KillNode {
            let until = struck + PATIENCE;
            while host(&client).await == old {
                assert!(
                    Instant::now() < until,
                    "its host was struck ({blow:?}), and there is no other: {}",
                    node.log()
                );
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        }
        // An account of its own, outside of the model.
        client.ask(Key(u64::MAX), account::Message::Read).await.unwrap();
        took.entry(blow).or_default().push(struck.elapsed());
    }
    stop.store(true, SeqCst);
    let mut models = BTreeMap::new();
    for asker in askers {
        models.extend(asker.await.unwrap());
    }
    for (blow, mut took) in took {
        took.sort_unstable();
        let (median, most) = (took[took.len() / 2], took[took.len() - 1]);
        println!("{blow:?}: {} times, to the first answer: median {median:?}, longest {most:?}", took.len());
    }
    let deposits = |of: fn(&Model) -> i64| models.values().map(|model| of(model).count_ones()).sum::<u32>();
    println!("{} accounts, {} deposits, {} known", models.len(), deposits(|m| m.issued), deposits(|m| m.known));

    for (key, model) in &models {
        model.check(*key, state(&client, *key).await);
    }
    client.close().await.unwrap();
    node.stop();
    // And once more from what is on the disk.
    let node = Node::start_with(folder.path(), CONFIG);
    let client = node.client().await;
    for (key, model) in &models {
        model.check(*key, state(&client, *key).await);
    }
    client.close().await.unwrap();
    node.stop();
}

/// A hung host says for ever that it is idle; what waits for it tells that it is not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_hangs_while_it_is_idle_is_replaced_once_there_is_work() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    let client = node.client().await;
    assert_eq!(deposit(client.clone(), 1, 5).await.unwrap(), 5);
    // Long enough to come to rest.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let old = host(&client).await;
    kill_process(old, Signal::STOP).unwrap();
    // The workers run until the thread that receives the signal is scheduled.
    testkit::until("all threads have stopped", || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", old.as_raw_pid())).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
        states.all(|state| state.contains(") T ")).then_some(())
    });
    assert_eq!(deposit(client.clone(), 1, 2).await.unwrap(), 7);
    assert_ne!(host(&client).await, old);
    client.close().await.unwrap();
    node.stop();
}

/// The node goes on and says what is wrong, answers wait, and come once there is room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_full_disk_makes_committed_answers_wait_until_there_is_room() {
    let folder = tempfile::tempdir().unwrap();
    let disk = match SmallDisk::mount(folder.path().join("disk"), 64) {
        Ok(disk) => disk,
        Err(why) => return skipped(format!("no tmpfs can be mounted here ({why})")),
    };
    let data = disk.0.join("data");
    let node = Node::try_start(folder.path(), &data, CONFIG).unwrap();
    let client = node.client().await;
    for key in 0..100 {
        assert_eq!(deposit(client.clone(), key, 1).await.unwrap(), 1);
    }
    let filler = disk.fill();
    let waiting: Vec<_> = (0..100).map(|key| tokio::spawn(deposit(client.clone(), key, 2))).collect();
    // Commits succeed until the preallocated part of the log is used up.
    let (until, mut fillers) = (Instant::now() + PATIENCE, Vec::new());
    let failed = loop {
        let checkpoints = device(&client).await.checkpoints.expect("the device makes checkpoints");
        if let Some(failed) = checkpoints.failed {
            break failed;
        }
        fillers.push(tokio::spawn(deposit(client.clone(), u64::MAX, 1)));
        assert!(Instant::now() < until, "{checkpoints:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert!(failed.contains("space"), "{failed}");
    let late = tokio::spawn(deposit(client.clone(), 0, 4));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!late.is_finished(), "an answer came that no checkpoint has");
    assert_eq!(device(&client).await.state, DeviceState::Running);
    let set = |setting: &str| {
        run(ringhold().args(["cluster", "settings", setting, "--address", &node.address, "--data-dir"]).arg(&data))
    };
    // The control plane may have found room for this, or not.
    set("placement=load");

    fs::remove_file(filler).unwrap();
    assert_eq!(late.await.unwrap().unwrap(), 7);
    for answer in waiting {
        assert_eq!(answer.await.unwrap().unwrap(), 3);
    }
    for answer in fillers {
        answer.await.unwrap().unwrap();
    }
    assert_eq!(device(&client).await.checkpoints.unwrap().failed, None);
    testkit::until("the control plane to go on", || (set("placement=round-robin").0 == 0).then_some(()));
    client.close().await.unwrap();
    node.stop();
    let node = Node::try_start(folder.path(), &data, CONFIG).unwrap();
    let client = node.client().await;
    for key in 0..100 {
        assert_eq!(state(&client, key).await.balance, if key == 0 { 7 } else { 3 });
    }
    client.close().await.unwrap();
    node.stop();
}

/// Starts a node on `place/data`. If it waits for a good replica of its device, accepts the loss as an operator would. Returns the
/// result of the start, and whether a loss was accepted.
fn start_accepting_loss(place: &Path) -> (Result<Node, String>, bool) {
    let data = place.join("data");
    std::thread::scope(|scope| {
        let starting = scope.spawn(|| Node::try_start(place, &data, CONFIG));
        let waits = testkit::until("the node to start, exit or wait", || {
            let waits = fs::read_to_string(place.join("log")).is_ok_and(|log| log.contains("a good replica of device"));
            (waits || starting.is_finished()).then_some(waits)
        });
        if waits {
            let (code, _, stderr) =
                run(ringhold().args(["storage", "accept-loss", "0", "--yes", "--data-dir"]).arg(&data));
            assert_eq!(code, 0, "{stderr}");
        }
        (starting.join().unwrap(), waits)
    })
}

/// However its store is damaged, a single node starts with the last state, exits with the reason, or waits. Only after an operator
/// has accepted the loss does it start with an earlier state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_damaged_disk_is_told_of_and_never_believed() {
    const DEPOSITS: u32 = 40;
    const KEYS: u64 = 200;
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start_with(folder.path(), CONFIG);
    let client = node.client().await;
    for bit in 0..DEPOSITS {
        let asks: Vec<_> = (0..KEYS).map(|key| tokio::spawn(deposit(client.clone(), key, 1 << bit))).collect();
        for ask in asks {
            ask.await.unwrap().unwrap();
        }
    }
    client.close().await.unwrap();
    node.stop();

    let (mut refused, mut older, mut unharmed) = (0, 0, 0);
    let mut random = seeded();
    for round in 0..12 {
        let store = StoreFile::BOTH[round % 2].path(&folder.path().join("data"));
        let whole = fs::read(&store).unwrap();
        // The blocks to which anything was written. Files grow in large steps, and the rest is zeros.
        let used: Vec<usize> =
            whole.chunks(4096).enumerate().filter(|(_, c)| c.iter().any(|b| *b != 0)).map(|c| c.0).collect();
        let at = used[random.below(used.len() as u64) as usize] * 4096 + random.below(4096) as usize;
        let mut bytes = whole.clone();
        match round % 3 {
            0 => bytes.truncate(at),
            1 => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << random.below(8)),
            _ => bytes.iter_mut().skip(at).take(4096).for_each(|byte| *byte = 0),
        }
        let place = tempfile::tempdir().unwrap();
        let copied = Command::new("cp").arg("-a").arg(folder.path().join("data")).arg(place.path()).status().unwrap();
        assert!(copied.success());
        fs::write(place.path().join(store.strip_prefix(folder.path()).unwrap()), bytes).unwrap();
        let (started, is_loss_accepted) = start_accepting_loss(place.path());
        let node = match started {
            Ok(node) => node,
            Err(log) => {
                refused += 1;
                assert!(!is_loss_accepted, "round {round}: the node exits although the loss was accepted: {log}");
                assert!(log.contains("damaged") || log.contains("lost"), "round {round}: {log}");
                continue;
            }
        };
        let client = node.client().await;
        let mut last = true;
        for key in 0..KEYS {
            let account::State { balance, operations } = state(&client, key).await;
            // Every state that an account ever had is a row of ones.
            assert_eq!(
                (balance & (balance + 1), balance.count_ones()),
                (0, operations),
                "round {round}, account {key}"
            );
            last &= operations == DEPOSITS;
        }
        assert!(
            last || is_loss_accepted,
            "round {round}: an older state without an operator's decision: {}",
            node.log()
        );
        if last {
            unharmed += 1
        } else {
            older += 1
        }
        client.close().await.unwrap();
        node.stop();
    }
    println!("{refused} refused, {older} began with an older checkpoint, {unharmed} with the last");
}
