//! Checks that ten times the actors, messages and state take at most ten times the time and the memory.

use std::time::{Duration, Instant};

use serde_json::json;

use super::plain::{Differences, MESSAGES_A_ROUND};
use super::rounds::{self, CLIENTS, Until};
use super::{Arguments, nodes};
use crate::harness::process::memory_bytes;
use crate::harness::{Cluster, Failure, Report, median, rounded, thousands};

/// The rounds that each actor is sent. At two messages per round, that is ten messages for each actor.
const ROUNDS: u64 = 5;
const TIMES: u64 = 10;
/// The usual size finishes quickly, so it runs this many times and the median counts.
const TURNS: usize = 3;
/// The limit for both ratios. The extra tenth allows for noise.
const RATIO_MAX: f64 = 11.0;
/// With fewer actors the time is not judged: the usual size fits into the processor's caches, and ten times that does not.
const JUDGED_FROM: u64 = 1_000_000;

/// The cost of one size.
#[derive(Clone, Copy)]
struct Taken {
    time_s: f64,
    memory_bytes: f64,
}

pub async fn run(arguments: &Arguments, report: &mut Report, differences: &mut Differences) -> Result<(), Failure> {
    report.section(
        "Ten times the size",
        "Each size has fresh nodes. The time is from the first message until all are handled.",
    );
    let mut turns = Vec::new();
    for _ in 0..TURNS {
        turns.push(take(arguments, arguments.actors, differences).await?);
    }
    let median_of = |field: fn(&Taken) -> f64| median(&turns.iter().map(field).collect::<Vec<_>>());
    let usual = Taken { time_s: median_of(|taken| taken.time_s), memory_bytes: median_of(|taken| taken.memory_bytes) };
    let large = take(arguments, arguments.actors * TIMES, differences).await?;
    let (time, memory) = (large.time_s / usual.time_s, large.memory_bytes / usual.memory_bytes);

    let mut rows = Vec::new();
    for (actors, taken) in [(arguments.actors, usual), (arguments.actors * TIMES, large)] {
        let messages = thousands(actors * ROUNDS * MESSAGES_A_ROUND);
        let memory = format!("{:.0} MiB", taken.memory_bytes / 1_048_576.0);
        rows.push(vec![thousands(actors), messages, format!("{:.2} s", taken.time_s), memory]);
    }
    rows.push(vec!["ratio".into(), "10".into(), format!("{time:.1} x"), format!("{memory:.1} x")]);
    report.table(&["actors", "messages", "time", "peak memory"], &rows);
    for (resource, ratio) in [("time", time), ("memory", memory)] {
        report.summary(&format!("size_{resource}_ratio"), json!(rounded(ratio, 2)));
        if ratio > RATIO_MAX && (resource == "memory" || arguments.actors >= JUDGED_FROM) {
            report.fail(format!("ten times the size takes {ratio:.1} times the {resource}"));
        }
    }
    Ok(())
}

async fn take(arguments: &Arguments, actors: u64, differences: &mut Differences) -> Result<Taken, Failure> {
    let cluster = nodes::start(arguments).await?;
    measure(&cluster, arguments, actors, differences).await.map_err(|e| cluster.with_logs(e))
}

async fn measure(
    cluster: &Cluster,
    arguments: &Arguments,
    actors: u64,
    differences: &mut Differences,
) -> Result<Taken, Failure> {
    let clients = nodes::senders(cluster, arguments, CLIENTS).await?;
    let began = Instant::now();
    let sent = rounds::send(clients.clone(), actors, None, Until::Rounds(ROUNDS)).await?;
    nodes::settle(&clients).await?;
    let time_s = began.elapsed().as_secs_f64();
    let mut processes = Vec::new();
    for node in &cluster.nodes {
        processes.push(node.process.id());
        processes.extend(nodes::devices(&node.client().await?, Duration::from_secs(5)).await?.hosts);
    }
    // Shared memory counts for each process.
    let peak_bytes: u64 = processes.into_iter().filter_map(|pid| memory_bytes(pid, "VmHWM")).sum();
    *differences += rounds::compare(clients, &sent).await?;
    Ok(Taken { time_s, memory_bytes: peak_bytes as f64 })
}
