//! Measures what checkpoints cost, and how fast a device and a node recover from a SIGKILL, each beside its bound in the same
//! run.
//!
//! `cargo run --release -p ringhold-tests --bin recovery -- [--quick] [--only SECTION]...`
//!
//! Each module describes its method, which is also printed with its figures. Figures are worthless if anything else runs on the
//! machine.

mod actors;
mod growth;
mod latency;
mod machine;
mod pause;
mod restart;
mod throughput;

use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use ringhold::Registry;
use ringhold::device::host;

/// Benchmarks checkpoints and recovery.
#[derive(Parser)]
#[command(name = "recovery")]
struct Arguments {
    /// Smaller sizes and fewer repetitions: a smoke test, not a measurement.
    #[arg(long)]
    quick: bool,
    /// Only these sections.
    #[arg(long, value_enum)]
    only: Vec<Section>,
}

/// The parts of the program.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Section {
    /// How long a device pauses for a checkpoint, compared with a memcpy of the changed bytes.
    Pause,
    /// Messages per second with checkpoints off, every second and every 10 ms.
    Throughput,
    /// An ask of a committed type, compared with an fsync.
    Latency,
    /// From SIGKILL to the first answer.
    Restart,
    /// What a message costs with checkpoints, by the number of actors.
    Growth,
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    // This program also serves as the measured nodes and their device hosts.
    if std::env::args().nth(1).is_some_and(|role| role == host::ROLE || role == "node") {
        return ringhold::cli::main(registry());
    }
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime can be made");
    match runtime.block_on(measure(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("recovery: {error}");
            ExitCode::FAILURE
        }
    }
}

fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register::<actors::cell::Actor>().expect("no other is called so");
    registry.register::<actors::meter::Actor>().expect("no other is called so");
    registry
}

async fn measure(arguments: &Arguments) -> Result<(), Failure> {
    let wanted = |section| arguments.only.is_empty() || arguments.only.contains(&section);
    machine::print();
    if wanted(Section::Pause) {
        pause::run(arguments.quick).await?;
    }
    if wanted(Section::Throughput) {
        throughput::run(arguments.quick).await?;
    }
    if wanted(Section::Latency) {
        latency::run(arguments.quick).await?;
    }
    if wanted(Section::Restart) {
        restart::run(arguments.quick).await?;
    }
    if wanted(Section::Growth) {
        growth::run(arguments.quick).await?;
    }
    Ok(())
}

/// Returns the value with the fraction `part` of the sorted figures below it.
fn percentile<T: Copy>(sorted: &[T], part: f64) -> T {
    sorted[((sorted.len() - 1) as f64 * part).round() as usize]
}
