//! How long a client waits while the shard of its actor moves to another node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use serde_json::json;
use tokio::task::JoinSet;

use super::actors::cell;
use crate::harness::{
    Cluster, Failure, Report, Settings, join_all, median, migrate, percentile, progress, settle, shard, status,
};

const ACTORS: usize = 1_000;
/// The number of shards that move, in turns.
const SHARDS_MOVED: usize = 4;
/// How long to watch for the longest gap before each move, as a baseline.
const BEFORE: Duration = Duration::from_millis(150);
/// The number of background asks in flight, and the pause after each. The machine should have work, but not run short of
/// processors.
const BESIDE: usize = 8;
const REST: Duration = Duration::from_millis(2);

const METHOD: &str = "\
Two nodes, each with one CPU device of one worker. Four shards, of 1,000 actors with 256 bytes of state each, move to and fro between \
them, one at a time. A client asks one actor of the shard, one ask after the other, from before the move until after it; beside it eight \
tasks of another client ask all the 4,000 actors in turn, each with a rest of 2 ms after an answer. *Pause* is the longest time between two answers to the first client from the \
order to move until 50 ms after its end; *before* is the same in the 150 ms before; *others* is the same as the pause, for a client that \
asks an actor of another of the four shards meanwhile. *Stood* is what the node says: how long it let \
nothing in for the shard. An ask of a `committed` type takes a checkpoint, so there are long gaps without a move.";

pub async fn run(quick: bool, report: &mut Report) -> Result<(), Failure> {
    report.section("Moving shards", METHOD);
    let mut rows = Vec::new();
    let mut verdicts = Vec::new();
    for committed in [false, true] {
        let moves = if quick { 2 } else { 100 };
        let cluster = Cluster::start(2, Settings::new(Duration::from_secs(3), committed)).await?;
        let moved = measure(&cluster, moves).await.map_err(|e| cluster.with_logs(e))?;
        let name = if committed { "committed" } else { "fast" };
        let mut row = vec![name.to_string(), moves.to_string()];
        for figures in [&moved.pauses, &moved.before, &moved.others, &moved.stood] {
            row.extend([0.5, 0.99, 1.0].map(|part| format!("{:.1}", percentile(figures, part))));
        }
        verdicts.push((name, percentile(&moved.pauses, 0.99)));
        row.push(format!("{:.0}", median(&moved.bytes)));
        rows.push(row);
        report.raw(
            &format!("migration_{name}"),
            json!({ "pauses_ms": moved.pauses, "before_ms": moved.before, "others_ms": moved.others, "stood_ms": moved.stood, "bytes": moved.bytes }),
        );
    }
    let mut head = vec!["type", "moves"];
    for first in ["pause p50, ms", "before p50", "others p50", "stood p50"] {
        head.extend([first, "p99", "longest"]);
    }
    head.push("bytes");
    report.table(&head, &rows);
    for (name, p99) in verdicts {
        report.budget(&format!("pause, {name}, p99"), "at most 50 ms", &format!("{p99:.1} ms"), p99 <= 50.0);
    }
    report.say("");
    Ok(())
}

/// One value of each kind for each move. Times are in milliseconds.
#[derive(Default)]
struct Samples {
    pauses: Vec<f64>,
    before: Vec<f64>,
    others: Vec<f64>,
    stood: Vec<f64>,
    bytes: Vec<f64>,
}

async fn measure(cluster: &Cluster, moves: usize) -> Result<Samples, Failure> {
    cluster.deal().await?;
    let admin = cluster.nodes[0].client().await?;
    let devices = status(&admin).await?.devices;
    let client = cluster.client(&[0, 1]).await?;
    let shards = populate(&client, cluster).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let all: Arc<Vec<u64>> = Arc::new(shards.iter().flat_map(|(_, keys)| keys.clone()).collect());
    let mut beside = JoinSet::new();
    for task in 0..BESIDE {
        let (client, all, stop) = (client.clone(), all.clone(), stop.clone());
        beside.spawn(async move {
            for turn in (task..).step_by(BESIDE) {
                if stop.load(Relaxed) {
                    return Ok(());
                }
                client.ask(Key(all[turn % all.len()]), cell::Message::Count).await.map_err(Failure::from)?;
                tokio::time::sleep(REST).await;
            }
            Ok::<(), Failure>(())
        });
    }
    let mut done = Samples::default();
    for number in 0..moves {
        let (shard, keys) = &shards[number % shards.len()];
        let there = (number / shards.len()).is_multiple_of(2);
        let to = devices[usize::from(there)].number;
        let stop = Arc::new(AtomicBool::new(false));
        let (_, others) = &shards[(number + 1) % shards.len()];
        let mut watches = Vec::new();
        for watched in [keys[0], others[0]] {
            let watching = cluster.client(&[0, 1]).await?;
            // Connect to both nodes before the measurement starts.
            for key in [watched, all[0], all[all.len() - 1]] {
                watching.ask(Key(key), cell::Message::Read).await?;
            }
            watches.push(tokio::spawn(watch(watching, watched, stop.clone())));
        }
        tokio::time::sleep(BEFORE).await;
        let began = Instant::now();
        let moved = migrate(&admin, *shard as u32..*shard as u32 + 1, to).await?;
        let ended = Instant::now();
        tokio::time::sleep(Duration::from_millis(50)).await;
        stop.store(true, Relaxed);
        let others = watches.remove(1).await??;
        let answers = watches.remove(0).await??;
        done.others.push(longest_gap(&others, Some(began), Some(ended + Duration::from_millis(50))));
        done.before.push(longest_gap(&answers, None, Some(began)));
        done.pauses.push(longest_gap(&answers, Some(began), Some(ended + Duration::from_millis(50))));
        done.stood.push(moved.stood_us as f64 / 1e3);
        done.bytes.push(moved.bytes as f64);
        progress("moves", number + 1, moves);
    }
    stop.store(true, Relaxed);
    join_all(beside).await?;
    Ok(done)
}

/// Picks shards of the first node and touches their actors. Returns each shard with the keys of its actors.
async fn populate(client: &Client, cluster: &Cluster) -> Result<Vec<(usize, Vec<u64>)>, Failure> {
    let owners = cluster.owners().await?;
    let first = cluster.nodes[0].number;
    let chosen = (0..owners.len()).filter(|shard| owners[*shard] == first).take(SHARDS_MOVED);
    let mut shards: Vec<(usize, Vec<u64>)> = chosen.map(|shard| (shard, Vec::with_capacity(ACTORS))).collect();
    for key in 0u64.. {
        if let Some((_, keys)) = shards.iter_mut().find(|(number, _)| *number == shard(key))
            && keys.len() < ACTORS
        {
            keys.push(key);
        }
        if shards.iter().all(|(_, keys)| keys.len() == ACTORS) {
            break;
        }
    }
    let mut tells = client.tells();
    for key in shards.iter().flat_map(|(_, keys)| keys) {
        tells.send(Key(*key), cell::Message::Touch).await?;
    }
    settle(client).await?;
    Ok(shards)
}

/// Asks one actor repeatedly, and returns the time of each answer.
async fn watch(client: Client, key: u64, stop: Arc<AtomicBool>) -> Result<Vec<Instant>, Failure> {
    let mut answers = Vec::new();
    while !stop.load(Relaxed) {
        client.ask(Key(key), cell::Message::Read).await?;
        answers.push(Instant::now());
    }
    client.close().await?;
    Ok(answers)
}

/// Returns the longest gap between two answers that ends after `from` and starts before `until`, in milliseconds.
fn longest_gap(answers: &[Instant], from: Option<Instant>, until: Option<Instant>) -> f64 {
    let gaps = answers
        .windows(2)
        .filter(|pair| from.is_none_or(|from| pair[1] > from) && until.is_none_or(|until| pair[0] < until));
    // A gap in which a move begins counts towards the move.
    let gaps = gaps.filter(|pair| from.is_some() || until.is_none_or(|until| pair[1] <= until));
    gaps.map(|pair| (pair[1] - pair[0]).as_secs_f64() * 1e3).fold(0.0, f64::max)
}
