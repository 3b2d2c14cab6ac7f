//! Interprets the GPU code that NVIDIA's compiler generates for ring kernels. It runs any number of seeds, each with a different
//! schedule. `docs/internals/ring-kernel.md` explains the checks and the paths.
//!
//! As `ptx demo` and `ptx gpu-check` it also acts as the shipped binary, for tests that give it a fake driver.
//!
//! It exits with 0 if no seed failed, with 1 if one did or sharing costs too much, and with 2 if there is no compiler, no assembler or no kernel.

use std::ops::Range;
use std::process::ExitCode;

use clap::Parser;
use ringhold_node::device::{cuda, host};
use ringhold_tests::carts::CARTS;
use ringhold_tests::differential::nvrtc::{self, Nvrtc};
use ringhold_tests::interpreted::{driver, paths, seeds};
use ringhold_tests::machine_code;
use serde_json::{Map, json};

/// Runs the GPU code of ring kernels in an interpreter, and reports the cost of a message.
#[derive(Parser)]
struct Arguments {
    /// The seeds, as in 0..100
    #[arg(long, default_value = "0..10", value_parser = range)]
    seeds: Range<u64>,
    /// Replaces a text in the kernel's C++, to check that the seeds find the planted fault
    #[arg(long, num_args = 2, value_names = ["TEXT", "INSTEAD"])]
    plant: Option<Vec<String>>,
    /// The workers of the device whose paths are measured. An H200 has 123, which takes minutes
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(2..=256))]
    workers: u32,
    /// Measures the kernel that returns instead, and fails if it loses more than 5 % of any throughput of the endless kernel
    #[arg(long)]
    shared: bool,
    /// Only predicts the times of a shopping cart that grows, and of one with declared capacities
    #[arg(long, conflicts_with_all = ["shared", "json", "plant"])]
    carts: bool,
    /// Lists this many of the most expensive C++ lines for each path
    #[arg(long, default_value_t = 0)]
    lines: usize,
    /// Writes one JSON object instead of text
    #[arg(long)]
    json: bool,
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || "write FIRST..END, as in 0..100: END is not one of them, and is larger".to_owned();
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let (from, to) = (from.parse().map_err(|_| wrong())?, to.parse().map_err(|_| wrong())?);
    if from < to { Ok(from..to) } else { Err(wrong()) }
}

/// The share of its throughput that a device may lose by sharing its GPU.
const LOSS_MAX: f64 = 0.05;
/// With one round, a loss varies by as much as that limit.
const COMPARED_ROUNDS: u64 = 8;

/// The share of the throughput that is lost on each path.
type Losses = Vec<(&'static str, f64)>;

fn measure(workers: u32, shared: bool) -> Result<(paths::Paths, Losses), String> {
    let rounds = if shared { COMPARED_ROUNDS } else { 1 };
    let paths = paths::all(workers, shared, rounds)?;
    let losses = if shared { paths.losses(&paths::all(workers, false, rounds)?).into() } else { Vec::new() };
    Ok((paths, losses))
}

fn predict_carts(workers: u32, lines: usize) -> ExitCode {
    for cart @ (name, ..) in CARTS {
        match paths::of_cart(cart, workers) {
            Ok(paths) => println!("{name} carts\n{}", paths.table(lines)),
            Err(why) => {
                eprintln!("{name} carts: {why}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}

/// The roles in which a node starts this program, and the commands that use a GPU.
const ROLES: [&str; 4] = [host::ROLE, cuda::PROBE, "demo", "gpu-check"];

fn main() -> ExitCode {
    let role = std::env::args().nth(1).unwrap_or_default();
    if role == driver::COMPILER {
        return driver::compile_here();
    }
    if ROLES.contains(&role.as_str()) {
        // SAFETY: no other thread runs yet.
        unsafe { driver::serve() };
        let mut registry = ringhold::Registry::new();
        ringhold::shipped::register(&mut registry).expect("the shipped types have distinct names");
        return ringhold::cli::main(registry);
    }
    let Arguments { seeds, plant, workers, shared, carts, lines, json } = Arguments::parse();
    if Nvrtc::look().is_none() {
        eprintln!("there is no NVRTC, which compiles the kernels: {}", nvrtc::HOW_TO_GET_IT);
        return ExitCode::from(2);
    }
    if !machine_code::has_tools() {
        eprintln!("cannot predict times without ptxas and nvdisasm: {}", machine_code::HOW_TO_GET_THEM);
        return ExitCode::from(2);
    }
    if carts {
        return predict_carts(workers, lines);
    }
    // The reason for a seed's failure is printed below.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let planted = plant.map(|texts| (texts[0].clone(), texts[1].clone()));
    let (mut failures, mut instructions) = (Vec::new(), 0);
    for seed in seeds.clone() {
        let ran = seeds::run(seed, planted.clone());
        instructions += ran.instructions;
        if let Some(why) = ran.failed {
            eprintln!("seed {seed}: {why}");
            if ran.instructions == 0 {
                // No kernel was compiled, and the next seed would fail the same way.
                return ExitCode::from(2);
            }
            failures.push(seed);
        }
    }
    std::panic::set_hook(hook);
    let (paths, losses) = match measure(workers, shared) {
        Ok(measured) => measured,
        Err(why) => {
            eprintln!("the paths: {why}");
            return ExitCode::FAILURE;
        }
    };
    let (count, failed) =
        (seeds.end - seeds.start, !failures.is_empty() || losses.iter().any(|(_, loss)| *loss > LOSS_MAX));
    if json {
        let costs: Map<_, _> = paths.costs.iter().map(|(name, cost)| (name.to_string(), json!(cost))).collect();
        let losses: Map<_, _> = losses.iter().map(|(name, loss)| (name.to_string(), json!(loss))).collect();
        println!(
            "{}",
            json!({"seeds": count, "failures": failures, "instructions": instructions, "paths": costs, "losses": losses})
        );
    } else {
        println!("{count} seeds, {} failures, {} million instructions\n", failures.len(), instructions / 1_000_000);
        print!("{}", paths.table(lines));
        losses.iter().for_each(|(name, loss)| println!("{name:48}{:6.1} % less throughput", loss * 100.0));
    }
    ExitCode::from(u8::from(failed))
}
