//! Actors on one machine: compares Ringhold with other actor frameworks and with bare programs, in one run.

mod ask;
mod bare;
mod cases;
mod definitions;
pub mod memory;
mod ours;
mod peers;
mod quic;
mod telemetry;

use clap::{Args, ValueEnum};

use crate::harness::{Failure, Output, Report, selected};
use definitions::{Case, RUNNERS, Runner};
pub use ours::register;

#[derive(Args)]
pub struct Arguments {
    /// Smaller sizes and fewer repetitions: a smoke test, not a measurement.
    #[arg(long)]
    quick: bool,
    /// Only these sections.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    /// Only these of the Savina cases, by their names in the report.
    #[arg(long, value_parser = case)]
    case: Vec<Case>,
    /// Only these runners of the Savina cases.
    #[arg(long, value_parser = RUNNERS)]
    runner: Vec<String>,
    /// Repeat each of the Savina cases this many times.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    repetitions: Option<u32>,
    #[command(flatten)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// The memory of idle actors, and how fast they are created.
    Memory,
    /// The Savina cases, and the time of one hop.
    Cases,
    /// The cost of telemetry in the Savina cases.
    Telemetry,
    /// The cost of `Text` and `Uuid` keys.
    Keys,
    /// Actors from a source file, beside the same actors compiled in.
    Source,
    /// Ask round trips from another thread.
    Ask,
    /// Asks and tells through QUIC.
    Quic,
    /// Asks of many clients with a connection each.
    Clients,
}

fn case(name: &str) -> Result<Case, String> {
    let case = Case::ALL.into_iter().find(|case| case.name() == name);
    case.ok_or_else(|| format!("must be one of {}", Case::ALL.map(Case::name).join(", ")))
}

pub fn run(arguments: &Arguments) -> Result<(), Failure> {
    let quick = arguments.quick;
    let mut report = Report::new("savina", quick, &arguments.output)?;
    for section in selected(Section::value_variants(), &arguments.only) {
        let outcome = match section {
            Section::Memory => memory::run(quick, &mut report),
            Section::Cases => {
                let mut runners = runners();
                runners.retain(|runner| {
                    arguments.runner.is_empty() || arguments.runner.iter().any(|name| name == runner.name())
                });
                cases::run(quick, &selected(&Case::ALL, &arguments.case), &runners, arguments.repetitions, &mut report);
                Ok(())
            }
            Section::Telemetry => {
                telemetry::run(quick, &mut report);
                Ok(())
            }
            Section::Keys => {
                ours::keys::run(quick, &mut report);
                Ok(())
            }
            Section::Source => ours::source_files::run(quick, &mut report),
            Section::Ask => {
                ask::run(quick, &mut report);
                Ok(())
            }
            Section::Quic => quic::one_client(quick, &mut report),
            Section::Clients => quic::many_clients(quick, &mut report),
        };
        report.end_section(section, outcome);
    }
    report.finish()
}

/// Returns all runners of the Savina cases.
fn runners() -> Vec<Box<dyn Runner>> {
    let mut runners: Vec<Box<dyn Runner>> = vec![Box::new(bare::Bare)];
    for flavour in ours::Ours::BOTH {
        runners.push(Box::new(flavour));
    }
    for flavour in peers::Flavour::BOTH {
        runners.push(Box::new(peers::ractor::Ractor(flavour)));
        runners.push(Box::new(peers::kameo::Kameo(flavour)));
    }
    for flavour in peers::actix::Actix::BOTH {
        runners.push(Box::new(flavour));
    }
    runners
}
