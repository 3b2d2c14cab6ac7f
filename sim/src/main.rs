//! `ringhold-sim`: runs seeds of the simulator.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::thread::{available_parallelism, scope};
use std::time::{Duration, Instant};

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, ValueEnum};
use ringhold_sim::driver::Report;
use ringhold_sim::nodes::plan::Bias;
use ringhold_sim::trace::say;
use ringhold_sim::{cluster, nodes, recovery, single_node};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Map, Value, json};

/// Runs whole nodes in simulated time, one run per seed, and checks what they promise.
#[derive(Parser)]
#[command(name = "ringhold-sim", version)]
struct Arguments {
    /// The seeds to run: from A up to, and not including, B.
    #[arg(long, value_name = "A..B", value_parser = range, conflicts_with = "seed", required_unless_present = "seed")]
    seeds: Option<std::ops::Range<u64>>,

    /// One seed to run.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// What is simulated.
    #[arg(long, value_enum, default_value_t = Scenario::Node)]
    scenario: Scenario,

    /// What the scenario `nodes` makes likely.
    #[arg(long, value_enum)]
    bias: Option<Bias>,

    /// Print everything that happens.
    #[arg(long, requires = "seed")]
    trace: bool,

    /// How many seeds run at the same time, each on its own thread. The default is the number of cores.
    #[arg(long, value_name = "N")]
    jobs: Option<std::num::NonZeroUsize>,

    /// Fail if the simulated time is less than this multiple of the processor time of this process.
    #[arg(long, value_name = "TIMES")]
    at_least: Option<f64>,

    /// Print one JSON object as the last line.
    #[arg(long)]
    json: bool,
}

/// The counters of a run, by name.
type Figures = Vec<(&'static str, u64)>;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// A node on a bad network whose devices crash, without checkpoints.
    Node,
    /// A node that recovers from its checkpoints after device crashes and power failures.
    Recovery,
    /// The control plane of a cluster whose nodes crash, are partitioned, move, join and leave.
    Cluster,
    /// Whole nodes of a cluster, which take over each other's devices.
    Nodes,
}

impl Scenario {
    fn run(self, seed: u64, print: bool, bias: Option<Bias>) -> Report<Figures> {
        match self {
            Scenario::Node => {
                single_node::run(seed, single_node::Options { print, plant: None }).map(single_node::Figures::named)
            }
            Scenario::Recovery => {
                recovery::run(seed, recovery::Options { print, plant: None }).map(recovery::Figures::named)
            }
            Scenario::Cluster => cluster::run(seed, cluster::Options { print, plant: None, situation: None })
                .map(cluster::Figures::named),
            Scenario::Nodes => nodes::run(seed, nodes::Options { print, plant: None, bias, stop_early: false })
                .map(|figures| [figures.named(), figures.disks.named()].concat()),
        }
    }

    /// Returns the command-line flag that replays a seed of this scenario.
    fn flag(self) -> &'static str {
        match self {
            Scenario::Node => "",
            Scenario::Recovery => " --scenario recovery",
            Scenario::Cluster => " --scenario cluster",
            Scenario::Nodes => " --scenario nodes",
        }
    }
}

fn range(text: &str) -> Result<std::ops::Range<u64>, String> {
    let number = |text: &str| text.trim().parse::<u64>().map_err(|e| format!("`{text}` is no seed: {e}"));
    let (from, to) = text.split_once("..").ok_or("write it as A..B, for example 0..100")?;
    let (from, to) = (number(from)?, number(to)?);
    if from < to { Ok(from..to) } else { Err("A must be below B".into()) }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seeds = match (arguments.seeds.clone(), arguments.seed) {
        (Some(seeds), _) => seeds,
        (None, Some(seed)) => seed..seed + 1,
        (None, None) => unreachable!("one of the two is required"),
    };
    if arguments.bias.is_some() && arguments.scenario != Scenario::Nodes {
        Arguments::command().error(ErrorKind::ArgumentConflict, "only the scenario `nodes` knows --bias").exit();
    }
    let started = Instant::now();
    let mut sum = Sum::default();
    run(&arguments, seeds, |report| {
        tell(&arguments, &report);
        sum.add(&report);
    });
    let spent = Spent { wall: started.elapsed(), cpu: cpu_time() };
    if arguments.json {
        say(format_args!("{}", sum.to_json(&spent)));
    } else {
        sum.print(&spent);
    }
    let too_slow = arguments.at_least.filter(|least| sum.speed(spent.cpu) < *least);
    if let Some(least) = too_slow {
        eprintln!(
            "error: {:.0} s are simulated in one of processor time, and {least} are wanted",
            sum.speed(spent.cpu)
        );
    }
    if sum.failures.is_empty() && too_slow.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs several seeds at a time, and passes their reports to `done` in seed order.
fn run(arguments: &Arguments, seeds: std::ops::Range<u64>, mut done: impl FnMut(Report<Figures>)) {
    let jobs = arguments.jobs.or(available_parallelism().ok()).map_or(1, |jobs| jobs.get() as u64);
    let (next, (reports, finished)) = (AtomicU64::new(seeds.start), channel());
    scope(|scope| {
        for _ in 0..jobs.min(seeds.end - seeds.start) {
            let (next, end, reports) = (&next, seeds.end, reports.clone());
            scope.spawn(move || {
                while let seed = next.fetch_add(1, Relaxed)
                    && seed < end
                {
                    let report = arguments.scenario.run(seed, arguments.trace, arguments.bias);
                    reports.send(report).expect("it is received until all are done");
                }
            });
        }
        drop(reports);
        let mut early = BTreeMap::new();
        for seed in seeds {
            while !early.contains_key(&seed) {
                let report = finished.recv().expect("a seed's thread has panicked");
                early.insert(report.seed, report);
            }
            done(early.remove(&seed).expect("it is there"));
        }
    });
}

/// How long a run took in wall time and in processor time. They are the same on an otherwise idle machine.
struct Spent {
    wall: Duration,
    cpu: Duration,
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn tell(arguments: &Arguments, report: &Report<Figures>) {
    let (seed, alone) = (report.seed, arguments.seed.is_some());
    if alone {
        say(format_args!("seed {seed}: trace {:016x}, {} events", report.hash, report.events));
    }
    for violation in &report.violations {
        say(format_args!("seed {seed} FAILED: {violation}"));
    }
    if !report.violations.is_empty() && !alone {
        let scenario = arguments.scenario.flag();
        let bias = arguments.bias.and_then(|bias| Some(format!(" --bias {}", bias.to_possible_value()?.get_name())));
        let flags = format!("{scenario}{}", bias.unwrap_or_default());
        say(format_args!("    replay: cargo run --release -p ringhold-sim --{flags} --seed {seed} --trace"));
    }
}

#[derive(Default)]
struct Sum {
    seeds: u64,
    failures: Vec<u64>,
    simulated: Duration,
    events: u64,
    figures: Figures,
}

impl Sum {
    fn add(&mut self, report: &Report<Figures>) {
        self.seeds += 1;
        if !report.violations.is_empty() {
            self.failures.push(report.seed);
        }
        self.simulated += report.simulated;
        self.events += report.events;
        if self.figures.is_empty() {
            self.figures = report.figures.iter().map(|(name, _)| (*name, 0)).collect();
        }
        for ((name, sum), (_, value)) in self.figures.iter_mut().zip(&report.figures) {
            // For a duration, keep the longest of all runs.
            *sum = if name.ends_with("_ms") { (*sum).max(*value) } else { *sum + value };
        }
    }

    /// Returns how many times faster than real time the runs were.
    fn speed(&self, took: Duration) -> f64 {
        self.simulated.as_secs_f64() / took.as_secs_f64()
    }

    fn print(&self, spent: &Spent) {
        let (simulated, wall_s, cpu_s) =
            (self.simulated.as_secs_f64(), spent.wall.as_secs_f64(), spent.cpu.as_secs_f64());
        say(format_args!("seeds              {}", self.seeds));
        say(format_args!("failures           {} {:?}", self.failures.len(), self.failures));
        say(format_args!("simulated_seconds  {simulated:.1}"));
        say(format_args!("wall_seconds       {wall_s:.2}"));
        say(format_args!("cpu_seconds        {cpu_s:.2}"));
        let (by_clock, by_cpu) = (self.speed(spent.wall), self.speed(spent.cpu));
        say(format_args!("speed              {by_clock:.0} x real time; {by_cpu:.0} x by processor time"));
        for (name, value) in &self.figures {
            say(format_args!("{name:<18} {value}"));
        }
    }

    fn to_json(&self, spent: &Spent) -> Value {
        let figures: Map<String, Value> =
            self.figures.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        json!({
            "seeds": self.seeds,
            "failures": self.failures,
            "simulated_seconds": self.simulated.as_secs_f64(),
            "wall_seconds": spent.wall.as_secs_f64(),
            "cpu_seconds": spent.cpu.as_secs_f64(),
            "simulated_per_wall": self.speed(spent.wall),
            "simulated_per_cpu": self.speed(spent.cpu),
            "events": self.events,
            "figures": figures,
        })
    }
}
