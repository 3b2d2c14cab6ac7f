//! Runs real nodes under load: a stated mix of messages for an hour, with bursts and crowds on top. At the end it compares every
//! actor's state with a sequential computation. [`rounds`] defines the mix.

pub mod actors;
mod cable;
mod chart;
mod crowd;
mod curves;
mod disturbances;
mod nodes;
mod plain;
mod rounds;
mod size;
mod steady;
mod tenants;
mod trend;
mod watch;

use std::time::Duration;

use clap::{Args, ValueEnum};
use ringhold::Registry;
use ringhold_actor::registry;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use crate::harness::process::raise_file_limit;
use crate::harness::{Failure, Output, Report, thousands};
use actors::{cell, guest, slow, tally};
use plain::Differences;

#[derive(Args)]
pub struct Arguments {
    /// How long the steady load lasts.
    #[arg(long, default_value_t = 60.0, value_parser = minutes)]
    minutes: f64,
    /// Nodes that share the load: 1, or a cluster of 3.
    #[arg(long, default_value_t = 1, value_parser = nodes_count)]
    nodes: usize,
    /// Actors that the steady load goes to.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=100_000_000))]
    actors: u64,
    /// The required messages per second, which is also the sending rate. 0: as fast as possible, with no requirement.
    #[arg(long, default_value_t = 2_000_000)]
    rate: u64,
    /// Workers of each node's device.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    workers: u32,
    /// For how many milliseconds the clients of the steady load batch messages.
    #[arg(long, default_value_t = 1, value_name = "MS")]
    gather: u64,
    /// Further node configuration, such as `checkpoints.retained_bytes=1073741824`.
    #[arg(long, value_name = "SECTION.FIELD=VALUE")]
    set: Vec<String>,
    /// Only these parts. A disturbance implies the steady load.
    #[arg(long, value_enum)]
    only: Vec<Part>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The steady load alone.
    Steady,
    /// Ten messages for each actor, as fast as possible.
    Burst,
    /// 16 clients send to one actor.
    Hot,
    /// Actors that take a long time for each message.
    Slow,
    /// 1,000 clients that connect at once, are cut, and connect again.
    Crowd,
    /// A modest tenant beside a greedy one, on fresh nodes.
    Tenants,
    /// Ten times as many actors and messages, on fresh nodes.
    Size,
}

impl Arguments {
    fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

pub fn register(registry: &mut Registry) -> Result<(), registry::Error> {
    registry.register_fast::<cell::Actor>()?.register_fast::<tally::Actor>()?;
    registry.register_fast::<guest::Actor>()?.register_fast::<slow::Actor>()?;
    Ok(())
}

pub async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    // Dropping the run kills its nodes.
    tokio::select! {
        outcome = run_parts(arguments) => outcome,
        _ = interrupt.recv() => Err("interrupted".into()),
        _ = terminate.recv() => Err("terminated".into()),
    }
}

async fn run_parts(arguments: &Arguments) -> Result<(), Failure> {
    raise_file_limit();
    let mut report = Report::new("load", false, &arguments.output)?;
    // These fields must be present whichever parts run.
    for field in ["messages_per_s", "memory_slope_bytes_per_s", "latency_p99_drift"] {
        report.summary(field, Value::Null);
    }
    let mut differences = Differences::default();
    if arguments.only.is_empty() || arguments.only.iter().any(|part| !matches!(part, Part::Tenants | Part::Size)) {
        let outcome = steady::run(arguments, &mut report, &mut differences).await;
        report.end_section(Part::Steady, outcome);
    }
    if arguments.wants(Part::Tenants) {
        let outcome = tenants::run(arguments, &mut report).await;
        report.end_section(Part::Tenants, outcome);
    }
    if arguments.wants(Part::Size) {
        let outcome = size::run(arguments, &mut report, &mut differences).await;
        report.end_section(Part::Size, outcome);
    }
    judge(differences, &mut report);
    report.finish()
}

/// Reports the comparison of all states, and completes the summary.
fn judge(Differences { lost, doubled, states, compared }: Differences, report: &mut Report) {
    if lost + doubled + states > 0 {
        report.fail(format!("{lost} messages lost, {doubled} handled twice, {states} states differ"));
    }
    report.say(&format!(
        "{} states were compared with a sequential computation, and {states} differ.
",
        thousands(compared)
    ));
    report.summary("ok", json!(report.failures().is_empty()));
    report.summary("why", json!(report.failures()));
    report.summary("lost", json!(lost));
    report.summary("doubled", json!(doubled));
    report.summary("states_that_differ", json!(states));
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| (0.1..=10_080.0).contains(minutes));
    minutes.ok_or("a number of minutes from 0.1 to 10080".into())
}

fn nodes_count(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("1, or 3".into()),
    }
}
