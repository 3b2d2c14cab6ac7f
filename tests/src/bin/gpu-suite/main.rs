//! Tests the ring kernel on a GPU, or on the emulated device: correctness first, then speed.
//!
//! Run `cargo build --profile suite -p ringhold-tests --bin gpu-suite`, then `gpu-suite --device cuda:0 --out DIRECTORY` on the
//! machine with the GPU. `docs/internals/benchmarks.md` explains the steps and their results. The suite exits with 0 if nothing
//! failed, and with 1 otherwise.
//!
//! Each step runs in its own process, so that a hang or a crash loses only that step's result: see [`steps`].

mod actors;
mod correctness;
mod evidence;
mod growing;
mod latency;
mod machine;
mod nodes;
mod place;
mod programs;
mod report;
#[path = "../../../../kernels/tests/actors/mod.rs"]
mod shared;
mod speed;
mod steps;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use ringhold::gpu_check::Failed;
use ringhold::gpu_check::kernel::{Kernel, Sizes};
use ringhold_node::device::{cuda, host};

use machine::Machine;
use report::{Outcome, Report};

/// Tests the ring kernel on a GPU, or on the emulated device.
#[derive(Parser)]
struct Arguments {
    /// The device: `cuda:0` or another number, or `emulated`
    #[arg(long, default_value = "cuda:0", value_parser = which)]
    device: Which,
    /// The directory for gpu-suite.json and failures.tar.gz; defaults to the variable OUT, or else the current directory
    #[arg(long)]
    out: Option<PathBuf>,
    /// Only the steps whose names contain this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// The step that this process is for, and the directory of the suite that started it
    #[arg(long, hide = true, num_args = 3, value_names = ["STEP", "FOLDER", "SECONDS"])]
    step: Option<Vec<String>>,
}

#[derive(Clone, Copy)]
pub enum Which {
    Emulated,
    Cuda(u32),
}

impl std::fmt::Display for Which {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Which::Emulated => write!(f, "emulated"),
            Which::Cuda(number) => write!(f, "cuda:{number}"),
        }
    }
}

fn which(text: &str) -> Result<Which, String> {
    match (text, text.strip_prefix("cuda:").map(str::parse)) {
        ("emulated", _) => Ok(Which::Emulated),
        (_, Some(Ok(number))) => Ok(Which::Cuda(number)),
        _ => Err("write `emulated`, or `cuda:` and the number of a GPU".into()),
    }
}

/// The context of checks and measurements.
pub struct Suite {
    which: Which,
    machine: Machine,
    /// Compiled kernels are cached here between steps.
    folder: PathBuf,
}

impl Suite {
    fn new(which: Which, folder: &Path) -> Result<Suite, Failed> {
        let machine = match which {
            Which::Emulated => Machine::Emulated,
            Which::Cuda(number) => Machine::cuda(number)?,
        };
        Ok(Suite { which, machine, folder: folder.into() })
    }

    /// Returns the sizes that most steps use.
    fn usual(&self) -> Sizes {
        self.machine.sizes()
    }

    /// Returns sizes with which every ring has 16 slots, and so is soon full.
    fn short(&self) -> Sizes {
        Sizes { slots: 16, ..self.usual() }
    }

    fn kernel(&self, sizes: Sizes) -> Result<Kernel, Failed> {
        self.machine.compile(actors::for_kernels(), sizes, &self.folder)
    }

    /// Compiles a kernel for wide actors, with `threads` threads per block.
    fn wide_kernel(&self, threads: u32) -> Result<Kernel, Failed> {
        self.machine.compile(actors::wide(), Sizes { threads, ..self.usual() }, &self.folder)
    }

    fn is_emulated(&self) -> bool {
        self.machine.is_emulated()
    }

    /// Picks the value for the emulated device or the one for a GPU.
    fn size<T>(&self, emulated: T, gpu: T) -> T {
        if self.is_emulated() { emulated } else { gpu }
    }

    /// Returns a large number of actors, which is a power of two.
    fn many_actors(&self) -> u64 {
        self.size(1 << 11, 1 << 20)
    }

    /// Returns the number of asks in a comparison with native handlers.
    fn asks(&self) -> u32 {
        self.size(60, 2_000)
    }
}

/// The command of the library that one of the steps runs.
pub const DEMO: &str = "demo";

fn main() -> ExitCode {
    // The roles in which the library and the suite start this binary. The actors must be the same in all of them.
    if std::env::args().nth(1).is_some_and(|role| [host::ROLE, cuda::PROBE, DEMO].contains(&role.as_str())) {
        return ringhold::cli::main(actors::for_nodes());
    }
    let arguments = Arguments::parse();
    if let Some([step, folder, limit_s]) = arguments.step.as_deref() {
        let done = steps::run_here(step, arguments.device, Path::new(folder), limit_s);
        // Exit at once: a stuck device must not keep the process alive.
        std::process::exit(i32::from(done.is_err()));
    }
    let mut report = Report::default();
    let out = arguments.out.or_else(|| std::env::var_os("OUT").map(PathBuf::from)).unwrap_or_else(|| ".".into());
    if !steps::names().iter().any(|name| name.contains(&arguments.only)) {
        eprintln!("no step has `{}` in its name: they are {}", arguments.only, steps::names().join(", "));
        return ExitCode::from(2);
    }
    // Fail before measuring anything that could not be saved.
    if let Err(e) = std::fs::create_dir_all(&out) {
        eprintln!("{}: {e}", out.display());
        return ExitCode::from(2);
    }
    steps::run_all(arguments.device, &arguments.only, &out, &mut report);
    report.print_table();
    let written = report.write(&out);
    if let Err(error) = &written {
        eprintln!("{error}");
    }
    steps::pack_failures(&out);
    ExitCode::from(u8::from(report.count(Outcome::Fail) > 0 || written.is_err()))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use ringhold_kernels::gpu::compile::Compiler;
    use ringhold_kernels::gpu::launch;

    use super::*;

    /// As on an H200.
    const USUAL: Sizes = Sizes {
        workers: 123,
        ring_pairs: 4,
        threads: 256,
        slots: 16_384,
        slot_bytes: 128,
        memory: 70 << 30,
        returns: false,
    };

    #[test]
    #[ignore = "needs NVRTC"]
    fn nvrtc_takes_everything_that_the_suite_has_for_a_gpu() {
        let compiler = match Compiler::find() {
            Ok(compiler) => compiler,
            Err(why) => return ringhold_actor::trial::skipped(why),
        };
        let kernel = |(registry, sizes): (_, Sizes)| {
            let (shape, plan) = sizes.divide(&registry);
            launch::program(&registry, &shape, &plan).expect("the suite's actors fit")
        };
        let programs = [
            ("the suite's actors", kernel((actors::for_kernels(), USUAL))),
            ("wide actors", kernel((actors::wide(), Sizes { threads: 1024, ..USUAL }))),
            ("its nodes' actors", kernel((actors::for_nodes(), USUAL))),
            ("random programs", kernel(programs::tests::first(4, USUAL))),
            ("gpu-check", kernel((ringhold::gpu_check::steps::registry(), Sizes { threads: 128, ..USUAL }))),
            ("the ceilings", ringhold::gpu_check::ceilings::program()),
        ];
        for (name, program) in programs {
            let began = Instant::now();
            let options = ringhold_kernels::gpu::compile::options(90).join(" ");
            let compile = || compiler.compile(&program, 90).map(|compiled| compiled.cubin).map_err(|e| e.to_string());
            let cubin = ringhold_tests::compiled::cached(
                compiler.file(),
                &[program.text(), &options].map(str::as_bytes),
                compile,
            );
            let bytes = cubin.unwrap_or_else(|error| panic!("{name}: {error}")).len();
            println!("{name}: {bytes} bytes after {:?}", began.elapsed());
        }
    }
}
