//! Benchmarks a cluster: messages between nodes (compared with a bare quinn stream and other frameworks' remote actors),
//! failover, shard migration, the cost of the control plane, tables of actors (compared with PostgreSQL), and durable
//! commits (compared with Redis and PostgreSQL).
//!
//! `cargo run --release -p ringhold-tests --bin cluster -- [--quick] [--only SECTION]... [--runs N] [--out FOLDER]`
//!
//! `tests/README.md` says what is measured and why it is fair, and each module says how it times. Nodes are processes of this
//! program on this machine. Figures are worthless if anything else runs on the machine.

mod actors;
mod bare;
mod durable;
mod failover;
mod growth;
mod machine;
mod messages;
mod migration;
mod peers;
mod postgres;
mod redundancy;
mod report;
mod size;
mod tables;
mod writes;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use ringhold::Registry;
use ringhold::device::host;
use tokio::task::block_in_place;

use report::Report;

/// Benchmarks a cluster.
#[derive(Parser)]
#[command(name = "cluster")]
struct Arguments {
    /// Smaller sizes and fewer repetitions: a smoke test of less than a minute, not a measurement.
    #[arg(long)]
    quick: bool,
    /// Only these sections.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    /// How often a node is killed: 20, or 1 with --quick.
    #[arg(long)]
    runs: Option<usize>,
    /// A folder for report.md and for cluster.json, which has all raw figures.
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    durable: durable::Options,
}

/// The parts of the program.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Tells and asks between two nodes, compared with bare quinn, ractor_cluster and kameo.
    Messages,
    /// From the SIGKILL of one of three nodes to the first answer from every shard.
    Failover,
    /// From the SIGKILL of a replica's node until a million actors have three copies again.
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

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    // This program also serves as the nodes, their device hosts, the other end of the bare program, and a reader of tables.
    match std::env::args().nth(1).as_deref() {
        Some(host::ROLE | "node") => return ringhold::cli::main(registry()),
        Some(bare::ROLE) => return ended(bare::serve()),
        Some(tables::memory::ROLE) => return ended(tables::memory::read()),
        _ => {}
    }
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime can be made");
    ended(runtime.block_on(measure(&arguments)))
}

fn ended(how: Result<(), Failure>) -> ExitCode {
    match how {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register::<actors::pair::Actor>().expect("no other is called so");
    registry.register::<actors::cell::Actor>().expect("no other is called so");
    registry.register::<actors::account::Actor>().expect("no other is called so");
    registry.register::<actors::wallet::Actor>().expect("the name is unique");
    registry
}

async fn measure(arguments: &Arguments) -> Result<(), Failure> {
    let quick = arguments.quick;
    let wanted = |section: Section| arguments.only.is_empty() || arguments.only.contains(&section);
    let runs = arguments.runs.unwrap_or(if quick { 1 } else { 20 });
    let mut report = Report::new(quick);
    let mut failed = None;
    for section in Section::value_variants().iter().filter(|section| wanted(**section)) {
        let done = match section {
            Section::Messages => messages::run(quick, &mut report).await,
            Section::Failover => failover::run(quick, runs, &mut report).await,
            Section::Redundancy => redundancy::run(quick, &mut report).await,
            Section::Migration => migration::run(quick, &mut report).await,
            Section::Writes => writes::run(quick, &mut report).await,
            Section::Size => size::run(quick, &mut report).await,
            Section::Growth => growth::run(quick, &mut report).await,
            Section::Tables => tables::run(quick, &mut report).await,
            Section::Durable => block_in_place(|| durable::run(quick, &arguments.durable, &mut report)),
        };
        // The other sections are still worth running.
        if let Err(error) = done {
            report.say(&format!("**This part failed**: {}\n", error.to_string().lines().next().unwrap_or_default()));
            failed = Some(error);
        }
    }
    if let Some(folder) = &arguments.out {
        report.write(folder)?;
    }
    failed.map_or(Ok(()), Err)
}

/// Returns the value with the fraction `part` of the sorted figures at or below it.
fn percentile<T: Copy>(sorted: &[T], part: f64) -> T {
    sorted[((sorted.len() as f64 * part).ceil() as usize).clamp(1, sorted.len()) - 1]
}
