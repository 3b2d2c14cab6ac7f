//! The benchmarks: `cargo run --release -p ringhold-bench -- BENCHMARK [--quick] [--only SECTION]...`
//!
//! Each benchmark is a module, and [`harness`] contains their common parts. `tests/README.md` explains the methods. Results are
//! worthless if anything else runs on the machine.

mod cluster;
mod harness;
mod load;
mod peers;
mod recovery;
mod savina;

use std::process::ExitCode;

use clap::Parser;
use ringhold::Registry;

use harness::Failure;

/// Names the running benchmark. Child processes inherit the variable, and so know that they are children.
const RUNNING: &str = "RINGHOLD_BENCH_RUNNING";

/// Ringhold's benchmarks
#[derive(Parser)]
#[command(name = "bench")]
enum Benchmark {
    /// Actors on one machine, beside ractor, kameo, actix and bare programs
    Savina(savina::Arguments),
    /// The cost of checkpoints, and recovery from SIGKILL
    Recovery(recovery::Arguments),
    /// Messages between nodes, failover, migration, the control plane, tables and durable commits
    Cluster(cluster::Arguments),
    /// An hour of load with bursts and crowds, after which every actor's state is checked
    Load(load::Arguments),
    /// The Rust peers that tests/python/bench.py starts
    #[command(subcommand)]
    Peer(peers::Peer),
}

fn main() -> ExitCode {
    let first = std::env::args().nth(1).unwrap_or_default();
    let outcome = match first.as_str() {
        _ if std::env::var_os(RUNNING).is_none() => {
            // SAFETY: the program has no other thread yet.
            unsafe { std::env::set_var(RUNNING, &first) };
            run(Benchmark::parse())
        }
        cluster::bare::ROLE => cluster::bare::serve(),
        cluster::tables::memory::ROLE => cluster::tables::memory::read(),
        savina::memory::ROLE => savina::memory::child(),
        // A node, a device host, or a command that manages a cluster.
        _ => return ringhold::cli::main(registry()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(benchmark: Benchmark) -> Result<(), Failure> {
    match benchmark {
        Benchmark::Savina(arguments) => savina::run(&arguments),
        Benchmark::Recovery(arguments) => harness::on_all_cores(recovery::run(&arguments)),
        Benchmark::Cluster(arguments) => harness::on_all_cores(cluster::run(&arguments)),
        Benchmark::Load(arguments) => harness::on_all_cores(load::run(&arguments)),
        Benchmark::Peer(peer) => harness::on_this_thread(peers::run(peer)),
    }
}

/// Returns the actor types of the running benchmark. Several benchmarks have a type named `cell`, so no registry has all types.
fn registry() -> Registry {
    let mut registry = Registry::new();
    let registered = match std::env::var(RUNNING).unwrap_or_default().as_str() {
        "savina" => savina::register(&mut registry),
        "recovery" => recovery::register(&mut registry),
        "cluster" => cluster::register(&mut registry),
        "load" => load::register(&mut registry),
        _ => Ok(()),
    };
    registered.expect("a benchmark's types have distinct names");
    registry
}
