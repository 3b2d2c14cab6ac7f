//! Measures how long clients wait during `ringhold deploy`, and whether many deploys make the nodes grow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ringhold::Key;
use ringhold::client::Client;
use serde_json::{Value, json};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

use super::actors::pair;
use crate::harness::process::{open_files, resident_bytes, this_program};
use crate::harness::{
    Cluster, Failure, PATIENCE, Report, Settings, join_all, median, percentile, progress, settle, shard,
};

/// The number of actors that clients keep incrementing, and the key of the first.
const COUNTED: u64 = 12;
const FIRST_COUNTED: u64 = 1 << 40;
/// The time between two deploys.
const INTERVAL: Duration = Duration::from_millis(500);

const METHOD: &str = "\
Three nodes, each with one CPU device of one worker, replication factor 3, and the default lease of 400 ms (3 s with --quick). They have \
actors of a `committed` type with 256 bytes of state, from a source file. Each deploy changes its handler, and in turn adds or drops a \
field, so that all actors are converted. Twelve tasks of one client, which keeps the first layout, ask all the time and check every count. \
Two `fast` actors on two nodes pass a message back and forth, which must never be lost. The pause is the longest ask during a deploy. \
Memory and open files are those of the three node processes after a deploy.";

/// The client's description of the deployed type.
#[ringhold::actor]
pub mod tally {
    pub struct State {
        pub words: [u64; 31],
        pub touched: u64,
    }

    pub enum Message {
        Touch,
        Read,
    }

    pub enum Reply {
        Is { touched: u64, edition: u64 },
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// The results of one deploy.
struct Run {
    pause_s: f64,
    command_s: f64,
    resident_bytes: u64,
    open_files: u64,
}

pub async fn run(quick: bool, runs: usize, report: &mut Report) -> Result<(), Failure> {
    let actors = if quick { 2_000 } else { 100_000 };
    report.section("Deploys", METHOD);
    let lease = Duration::from_millis(if quick { 3_000 } else { 400 });
    let cluster = Cluster::start(3, Settings::new(lease, true)).await?;
    let all = measure(&cluster, actors, runs).await.map_err(|e| cluster.with_logs(e))?;
    let pauses: Vec<f64> = all.iter().map(|run| run.pause_s).collect();
    let commands: Vec<f64> = all.iter().map(|run| run.command_s).collect();
    let row = |name: &str, seconds: &[f64]| {
        let cells = [0.5, 0.99, 1.0].map(|part| format!("{:.2} s", percentile(seconds, part)));
        [&[name.to_owned()], &cells[..]].concat()
    };
    report.say(&format!("{actors} actors, {runs} deploys.\n"));
    report.table(&["", "p50", "p99", "longest"], &[row("the clients' pause", &pauses), row("the command", &commands)]);
    let quarter = |runs: &[Run]| {
        let resident: Vec<u64> = runs.iter().map(|run| run.resident_bytes >> 20).collect();
        let files: Vec<u64> = runs.iter().map(|run| run.open_files).collect();
        vec![format!("{} MiB", median(&resident)), median(&files).to_string()]
    };
    let quarters: Vec<_> = all.chunks(runs.div_ceil(4)).map(quarter).collect();
    report.table(&["memory, median of each quarter", "open files"], &quarters);
    let p50 = median(&pauses);
    report.budget("the clients' pause, p50", "at most 2 s", &format!("{p50:.2} s"), p50 <= 2.0);
    let raw = |run: &Run| json!({"pause_s": run.pause_s, "command_s": run.command_s, "resident_bytes": run.resident_bytes, "open_files": run.open_files});
    report.raw("deploy", json!({"actors": actors, "runs": all.iter().map(raw).collect::<Value>()}));
    Ok(())
}

async fn measure(cluster: &Cluster, actors: u64, runs: usize) -> Result<Vec<Run>, Failure> {
    cluster.deal().await?;
    block_in_place(|| deploy(cluster, 0))?;
    let client = Client::connect(cluster.options(&[0, 1, 2])?.with::<tally::Actor>()).await?;
    let mut tells = client.tells();
    for key in 0..actors {
        tells.send(Key(key), tally::Message::Touch).await?;
    }
    settle(&client).await?;
    cluster.until("all replicas are in sync", |status| status.devices.iter().all(|it| it.in_sync.len() == 3)).await?;
    let owners = cluster.owners().await?;
    let other = (1..).find(|key| owners[shard(*key)] != owners[shard(0)]).expect("there are three nodes");
    client.tell(Key(0), pair::Message::Travel { other, trips: u32::MAX }).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let longest_us = Arc::new(AtomicU64::new(0));
    let mut counts = JoinSet::new();
    for key in 0..COUNTED {
        counts.spawn(count(client.clone(), FIRST_COUNTED + key, stop.clone(), longest_us.clone()));
    }
    let pids: Vec<u32> = cluster.nodes.iter().map(|node| node.process.id()).collect();
    let mut all = Vec::new();
    for edition in 1..=runs as u64 {
        longest_us.store(0, Relaxed);
        let began = Instant::now();
        block_in_place(|| deploy(cluster, edition))?;
        let command_s = began.elapsed().as_secs_f64();
        let tally::Reply::Is { edition: answered, .. } = client.ask(Key(0), tally::Message::Read).await?;
        if answered != edition {
            return Err(format!("edition {answered} has answered instead of {edition}").into());
        }
        await_trip(&client).await?;
        sleep(INTERVAL).await;
        all.push(Run {
            pause_s: longest_us.load(Relaxed) as f64 / 1e6,
            command_s,
            resident_bytes: resident_bytes(&pids),
            open_files: open_files(&pids),
        });
        progress("deploy", all.len(), runs);
    }
    stop.store(true, Relaxed);
    join_all(counts).await?;
    let mut touched_once = 0;
    let check = |_, tally::Reply::Is { touched, .. }| touched_once += u64::from(touched == 1);
    client.ask_all(0..actors, tally::Message::Read, PATIENCE, check).await?;
    if touched_once != actors {
        return Err(format!("only {touched_once} of {actors} actors have kept their state").into());
    }
    Ok(all)
}

/// Deploys a text at the first node. Odd editions have one more field.
fn deploy(cluster: &Cluster, edition: u64) -> Result<(), Failure> {
    let node = &cluster.nodes[0];
    let file = node.data.with_file_name("tally.rs");
    let field = if edition % 2 == 1 { "pub added: u64," } else { "" };
    let text = format!(
        "#[ringhold::actor]
        pub mod tally {{
            pub struct State {{ {field} pub words: [u64; 31], pub touched: u64 }}
            pub enum Message {{ Touch, Read }}
            pub enum Reply {{ Is {{ touched: u64, edition: u64 }} }}
            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {{
                if let Message::Touch = message {{
                    state.touched += 1;
                    for i in 0..31 {{
                        state.words[i] = state.touched;
                    }}
                }}
                ctx.reply(Reply::Is {{ touched: state.touched, edition: {edition} }});
            }}
        }}"
    );
    std::fs::write(&file, text)?;
    let mut command = this_program("deploy")?;
    command.arg(&file).args(["--address", &node.address, "--data-dir"]).arg(&node.data);
    if edition > 0 && field.is_empty() {
        command.args(["--drop", "tally.added"]);
    }
    let output = command.output()?;
    if !output.status.success() {
        return Err(format!("a deploy has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(())
}

/// Waits until the two `fast` actors have made another round trip.
async fn await_trip(client: &Client) -> Result<(), Failure> {
    let trips = async || match client.ask(Key(0), pair::Message::Read).await? {
        pair::Reply::Is { trips, .. } => Ok::<_, Failure>(trips),
        _ => Err("an actor has given another reply than `Is`".into()),
    };
    let (before, began) = (trips().await?, Instant::now());
    while trips().await? == before {
        if began.elapsed() > PATIENCE {
            return Err("a message between two `fast` actors was lost".into());
        }
    }
    Ok(())
}

/// Keeps incrementing an actor until `stop` is set. Checks that each count is the previous one plus one.
async fn count(client: Client, key: u64, stop: Arc<AtomicBool>, longest_us: Arc<AtomicU64>) -> Result<(), Failure> {
    let mut expected = 0;
    while !stop.load(Relaxed) {
        let began = Instant::now();
        let tally::Reply::Is { touched: times, .. } = client.ask(Key(key), tally::Message::Touch).await?;
        longest_us.fetch_max(began.elapsed().as_micros() as u64, Relaxed);
        expected += 1;
        if times != expected {
            return Err(format!("actor {key} has counted {times}, not {expected}").into());
        }
    }
    Ok(())
}
