//! Benchmarks a cluster: messages between nodes (compared with a bare quinn stream and other frameworks' remote actors),
//! failover, deploys, shard migration, the cost of the control plane, tables of actors (compared with PostgreSQL), and durable
//! commits (compared with Redis and PostgreSQL).

pub mod actors;
pub mod bare;
mod deploy;
mod durable;
mod failover;
mod growth;
mod messages;
mod migration;
mod peers;
pub mod postgres;
mod redundancy;
mod size;
pub mod tables;
mod writes;

use clap::{Args, ValueEnum};
use ringhold::Registry;
use ringhold_actor::registry;
use tokio::task::block_in_place;

use crate::harness::{Failure, Output, Report, selected};
use actors::{account, cell, pair, wallet};

#[derive(Args)]
pub struct Arguments {
    /// Smaller sizes and fewer repetitions: a smoke test of less than a minute, not a measurement.
    #[arg(long)]
    quick: bool,
    /// Only these sections.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    /// How often a node is killed, or a file deployed: 20, or 1 with --quick.
    #[arg(long)]
    runs: Option<usize>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    durable: durable::Options,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Tells and asks between two nodes, compared with bare quinn, ractor_cluster and kameo.
    Messages,
    /// From the SIGKILL of one of three nodes to the first answer from every shard.
    Failover,
    /// How long clients wait during a deploy, and the nodes' memory over many deploys.
    Deploy,
    /// From the SIGKILL of a replica's node until a million actors have three replicas again.
    Redundancy,
    /// How long a client waits while the shard of its actor moves to another node.
    Migration,
    /// Commands per second that a control plane of three nodes commits.
    Writes,
    /// A control plane of 1,000 nodes: its size, its snapshot and its startup time.
    Size,
    /// The traffic of an idle control plane of 3 to 100 nodes.
    Growth,
    /// Tables of a million actors, compared with PostgreSQL; ten million; asks meanwhile; importing and deleting.
    Tables,
    /// Durable deposits and transfers among a million accounts, compared with Redis and PostgreSQL.
    Durable,
}

pub fn register(registry: &mut Registry) -> Result<(), registry::Error> {
    registry.register_fast::<pair::Actor>()?.register_fast::<cell::Actor>()?;
    registry.register_fast::<account::Actor>()?.register_fast::<wallet::Actor>()?;
    Ok(())
}

pub async fn run(arguments: &Arguments) -> Result<(), Failure> {
    let quick = arguments.quick;
    let runs = arguments.runs.unwrap_or(if quick { 1 } else { 20 });
    let mut report = Report::new("cluster", quick, &arguments.output)?;
    for section in selected(Section::value_variants(), &arguments.only) {
        let outcome = match section {
            Section::Messages => messages::run(quick, &mut report).await,
            Section::Failover => failover::run(quick, runs, &mut report).await,
            Section::Deploy => deploy::run(quick, runs, &mut report).await,
            Section::Redundancy => redundancy::run(quick, &mut report).await,
            Section::Migration => migration::run(quick, &mut report).await,
            Section::Writes => writes::run(quick, &mut report).await,
            Section::Size => size::run(quick, &mut report).await,
            Section::Growth => growth::run(quick, &mut report).await,
            Section::Tables => tables::run(quick, &mut report).await,
            Section::Durable => block_in_place(|| durable::run(quick, &arguments.durable, &mut report)),
        };
        report.end_section(section, outcome);
    }
    report.finish()
}
