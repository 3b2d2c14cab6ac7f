//! Runs real nodes under load: a stated mix of messages for an hour, with bursts and crowds on top. At the end it compares every
//! actor's state with a plain computation.
//!
//! `cargo run --release -p ringhold-tests --bin load -- [--minutes N] [--nodes 1|3] [--actors N] [--rate N] [--workers N] [--gather MS]
//! [--set SECTION.FIELD=VALUE]... [--only PART]... [--json] [--out FOLDER]`
//!
//! The mix is in `rounds.rs`; `tests/README.md` says what is judged. Nodes are processes of this program on this machine, with
//! their own device hosts. Figures are worthless if anything else runs on the machine.

mod actors;
mod cable;
mod chart;
mod crowd;
mod curves;
mod disturbances;
// Only part of it is used here.
#[allow(dead_code)]
#[path = "../cluster/machine.rs"]
mod machine;
mod nodes;
mod plain;
mod processes;
mod report;
mod rounds;
mod size;
mod steady;
mod tenants;
mod trend;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use ringhold::Registry;
use ringhold::device::host;

use report::Report;

/// Nodes under load.
#[derive(Parser)]
#[command(name = "load")]
struct Arguments {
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
    /// Ends with one line that is a JSON object.
    #[arg(long)]
    json: bool,
    /// A folder for report.md, a picture of each curve, and load.json with all samples.
    #[arg(long)]
    out: Option<PathBuf>,
}

/// The parts of the program.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The steady load by itself.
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

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn main() -> ExitCode {
    // This program also serves as the nodes, their device hosts, and the command that manages them.
    if std::env::args().nth(1).is_some_and(|role| [host::ROLE, "node", "cluster"].contains(&role.as_str())) {
        return ringhold::cli::main(registry());
    }
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime can be made");
    let run = async {
        tokio::select! {
            done = run(&arguments) => done,
            // Dropping the run here ends the nodes.
            stopped = stopped() => Err(stopped),
        }
    };
    match runtime.block_on(run) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("load: {error}");
            ExitCode::FAILURE
        }
    }
}

fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register::<actors::cell::Actor>().expect("no other is called so");
    registry.register::<actors::tally::Actor>().expect("no other is called so");
    registry.register::<actors::guest::Actor>().expect("no other is called so");
    registry.register::<actors::slow::Actor>().expect("no other is called so");
    registry
}

/// Runs the selected parts, and returns whether all passed.
async fn run(arguments: &Arguments) -> Result<bool, Failure> {
    if let Some(folder) = &arguments.out {
        // Fail now rather than after an hour.
        std::fs::create_dir_all(folder).map_err(|e| format!("cannot make the folder {}: {e}", folder.display()))?;
    }
    raise_file_limit();
    let mut report = Report::new();
    let is_apart = |part: &Part| matches!(part, Part::Tenants | Part::Size);
    if (arguments.only.is_empty() || !arguments.only.iter().all(is_apart))
        && let Err(error) = steady::run(arguments, &mut report).await
    {
        failed("steady load", &error, &mut report);
    }
    if arguments.wants(Part::Tenants)
        && let Err(error) = tenants::run(arguments, &mut report).await
    {
        failed("part with tenants", &error, &mut report);
    }
    if arguments.wants(Part::Size)
        && let Err(error) = size::run(arguments, &mut report).await
    {
        failed("larger size", &error, &mut report);
    }
    let ok = report.verdict();
    if let Some(folder) = &arguments.out {
        report.write(folder)?;
    }
    if arguments.json {
        println!("{}", report.line());
    }
    Ok(ok)
}

/// Waits for a signal that ends this program early.
async fn stopped() -> Failure {
    use tokio::signal::unix::{SignalKind, signal};
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
            "stopped before its end".into()
        }
        (Err(error), _) | (_, Err(error)) => error.into(),
    }
}

/// Records that a part failed. The other parts are still worth running.
fn failed(part: &str, error: &Failure, report: &mut Report) {
    eprintln!("load: {error}");
    report.fail(format!("the {part} failed: {}", error.to_string().lines().next().unwrap_or_default()));
}

/// Raises the limit on open files. Each client of the crowd has a socket, and many systems allow 1,024 files by default.
fn raise_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // If that is refused, a crowd that is too large fails and says why.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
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

/// Returns the value with the fraction `part` of the sorted figures at or below it.
fn percentile<T: Copy>(sorted: &[T], part: f64) -> T {
    sorted[((sorted.len() as f64 * part).ceil() as usize).clamp(1, sorted.len()) - 1]
}
