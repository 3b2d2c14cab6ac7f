//! The cost of checkpoints, and how fast a device and a node recover from SIGKILL. Each result has its bound beside it.

mod actors;
mod growth;
mod local;
mod pause;
mod restart;
mod throughput;

use std::time::Duration;

use clap::{Args, ValueEnum};
use ringhold::client::Client;
use ringhold::{Key, Registry};
use ringhold_actor::registry;

use crate::harness::{Cluster, Failure, Output, Report, Settings, selected, settle};
use actors::{cell, tally};

#[derive(Args)]
pub struct Arguments {
    /// Smaller sizes and fewer repetitions: a smoke test, not a measurement.
    #[arg(long)]
    quick: bool,
    /// Only these sections.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// How long a device pauses for a checkpoint, compared with a memcpy of the changed bytes.
    Pause,
    /// Messages per second with checkpoints off, every second and every 10 ms.
    Throughput,
    /// From SIGKILL to the first answer.
    Restart,
    /// The cost of a message with checkpoints, by the number of actors.
    Growth,
}

pub fn register(registry: &mut Registry) -> Result<(), registry::Error> {
    registry.register_fast::<cell::Actor>()?.register_fast::<tally::Actor>()?;
    Ok(())
}

pub async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let quick = arguments.quick;
    let mut report = Report::new("recovery", quick, &arguments.output)?;
    for section in selected(Section::value_variants(), &arguments.only) {
        let outcome = match section {
            Section::Pause => pause::run(quick, &mut report).await,
            Section::Throughput => throughput::run(quick, &mut report).await,
            Section::Restart => restart::run(quick, &mut report).await,
            Section::Growth => growth::run(quick, &mut report).await,
        };
        report.end_section(section, outcome);
    }
    report.finish()
}

/// Starts a node as a separate process, with one device of this kind. The node abandons a GPU at its first failure.
async fn start_node(kind: &'static str, checkpoints: bool) -> Result<Cluster, Failure> {
    let more = [
        if checkpoints { "checkpoints.enabled = 'on'" } else { "checkpoints.enabled = 'off'" },
        "supervision.restart_backoff_max = '100ms'",
        "supervision.breaker_failures = 1",
        "supervision.breaker_retry_min = '1h'",
        "supervision.breaker_retry_max = '1h'",
    ];
    let default_lease = Duration::from_millis(400);
    Cluster::start(1, Settings { kind, more: more.map(String::from).into(), ..Settings::new(default_lease, false) })
        .await
}

/// Changes every `step`th of `cells` cells, and waits until the messages are handled.
async fn touch(client: &Client, cells: u64, step: u64) -> Result<(), Failure> {
    for key in (0..cells).step_by(step as usize) {
        client.tell(Key(key), cell::Message::Touch).await?;
    }
    settle(client).await
}
