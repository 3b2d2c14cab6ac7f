//! Durable deposits and transfers, compared with Redis and PostgreSQL.
//!
//! [`cases`] defines the measurements and their goals, [`systems`] starts the servers and lets them take turns, and [`load`] is the
//! client loop that Ringhold and Redis share. The section blocks its thread: each turn runs on a single-threaded runtime.

mod cases;
mod disk;
mod ledger;
mod load;
mod nodes;
mod postgres;
mod redis;
mod resp;
mod results;
mod systems;

use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::harness::{Failure, Report};
use cases::Case;
use results::Results;
use systems::Systems;

const METHOD: &str = "\
Each system stores a million accounts (2,000 with --quick) and answers only after a sync. Ringhold has one worker per node, and the \
Rust client runs on one thread, over TLS. Redis has `appendfsync always` and one connection per outstanding request, without TLS. \
PostgreSQL has synchronous commit, and `pgbench` is its client. Replicated systems have a primary and one replica, which both sync \
before the answer. The systems take turns, and percentiles cover all turns. Bytes and syncs are those of the block device of the \
temporary directory. The balances are verified after each case.";

// The command-line options of this section. A doc comment here would replace the program's description in the help.
#[derive(Args)]
pub struct Options {
    /// Only these cases of the section `durable`, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<Case>,
    /// The duration of one turn of the section `durable`: 700, or 20 with --quick. PostgreSQL rounds it up to seconds.
    #[arg(long)]
    turn_ms: Option<u64>,
    /// The duration of the case `steady`: 600, or one turn with --quick.
    #[arg(long)]
    steady_seconds: Option<u64>,
}

/// The sizes of a run.
#[derive(Clone, Copy)]
pub struct Plan {
    quick: bool,
    accounts: u64,
    /// The number of outstanding requests in the concurrent cases.
    callers: usize,
    idle_clients: usize,
    rounds: usize,
    turn: Duration,
    steady: Duration,
}

impl Plan {
    fn new(quick: bool, options: &Options) -> Plan {
        let (accounts, callers, idle_clients, rounds) =
            if quick { (2_000, 4, 4, 1) } else { (1_000_000, 64, 1_000, 3) };
        let turn = Duration::from_millis(options.turn_ms.unwrap_or(if quick { 20 } else { 700 }));
        let steady = if quick { turn } else { Duration::from_secs(600) };
        let steady = options.steady_seconds.map_or(steady, Duration::from_secs);
        Plan { quick, accounts, callers, idle_clients, rounds, turn, steady }
    }
}

/// Runs the selected cases. The calling thread must belong to a multi-threaded runtime and be allowed to block.
pub fn run(quick: bool, options: &Options, report: &mut Report) -> Result<(), Failure> {
    report.section("Durable commits", METHOD);
    let is_selected = |case: &Case| options.cases.is_empty() || options.cases.contains(case);
    let cases: Vec<Case> = Case::value_variants().iter().copied().filter(is_selected).collect();
    let mut systems = Systems::new(Plan::new(quick, options));
    let mut results = Results::new(report);
    let outcome = run_cases(&cases, &mut systems, &mut results);
    results.finish();
    outcome
}

fn run_cases(cases: &[Case], systems: &mut Systems, results: &mut Results) -> Result<(), Failure> {
    for (index, case) in cases.iter().enumerate() {
        let name = case.to_possible_value().expect("no case is hidden");
        results.begin_case(name.get_name(), &name.get_help().map(ToString::to_string).unwrap_or_default());
        // Even an idle server uses the processor and the disk.
        systems.retain(|system| cases[index..].iter().any(|later| later.systems().contains(&system)));
        systems.start(case.systems(), results)?;
        case.measure(systems, results)?;
        systems.verify(case.systems())?;
    }
    Ok(())
}
