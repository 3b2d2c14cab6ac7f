//! Reports the ring kernel's use of registers, stack and shared memory, by GPU architecture. It does so with every shipped actor,
//! with a cart that grows, and with an additional actor of 1024 threads, which leaves each thread 64 registers.
//!
//! `cargo run -p ringhold-tests --bin kernel-report -- [--source] [ARCHITECTURE]...`, as in `70 90`. The default is all.
//!
//! It needs NVRTC (`RINGHOLD_NVRTC` names its directory), `ptxas` and `nvdisasm` (`RINGHOLD_PTXAS` and `RINGHOLD_NVDISASM` are their
//! paths). Without them the program reports that it skips, and exits with 0. It exits with 1 if a kernel is refused, or if a block does
//! not fit a multiprocessor. In the kernel without wide actors, it also refuses spilled registers, large sends and needless atomics.

mod sends;

use std::process::ExitCode;

use ringhold_actor::registry::Registry;
use ringhold_kernels::ring_kernel::{self, Plan, THREADS_MIN};
use ringhold_kernels::segment::{Framing, Shape};
use ringhold_tests::differential::nvrtc::{HOW_TO_GET_IT, Nvrtc};
use ringhold_tests::machine_code::{self, Assembled, HOW_TO_GET_THEM, INSTRUCTION_BYTES};

/// The architectures that Ringhold supports. The report covers those that the compiler knows.
const ARCHITECTURES: [u32; 8] = [70, 75, 80, 86, 89, 90, 100, 120];
/// On all of them: the registers of a multiprocessor, and the bytes of shared memory that a block gets without opting in.
const REGISTERS: u64 = 64 * 1024;
const SHARED: u64 = 48 * 1024;

/// An actor of the maximum width, with a loop of every kind.
#[ringhold::actor(threads_per_actor = 1024)]
pub mod widest {
    const ITEMS: u32 = 4096;

    pub struct State {
        pub items: [f32; ITEMS],
        pub next: [f32; ITEMS],
    }

    pub enum Message {
        Smooth { by: f32 },
        Scale { by: i32 },
    }

    pub enum Reply {
        Summary { least: f32, most: f32, sum: f32, above: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Smooth { by } => {
                for i in ctx.threads(0..ITEMS) {
                    let left = state.items[if i > 0 { i - 1 } else { i }];
                    let right = state.items[(i + 1).min(ITEMS - 1)];
                    state.next[i] = state.items[i] + (left + right - state.items[i] * 2.0) * by;
                }
                for i in ctx.threads(0..ITEMS) {
                    state.items[i] = state.next[i];
                }
            }
            Message::Scale { by } => {
                for i in ctx.threads(0..ITEMS) {
                    state.items[i] *= (1000 / by) as f32;
                }
            }
        }
        let mut least = f32::INFINITY;
        let mut most = f32::NEG_INFINITY;
        let mut sum = 0.0;
        let mut above = 0;
        for i in ctx.threads(0..ITEMS) {
            least = least.min(state.items[i]);
            most = most.max(state.items[i]);
            sum += state.items[i];
            above += (state.items[i] > 1.0) as u32;
        }
        ctx.reply(Reply::Summary { least, most, sum, above });
    }
}

/// Registers the shipped actors that have one thread each, and those that measure a send.
fn register_narrow(registry: &mut Registry) -> Result<(), ringhold_actor::registry::Error> {
    use ringhold::shipped::flights::{aircraft, airport, carrier};
    use ringhold::shipped::{account, counter};
    registry.register::<account::Actor>()?;
    registry.register::<counter::Actor>()?;
    registry.register::<aircraft::Actor>()?;
    registry.register::<airport::Actor>()?;
    registry.register::<carrier::Actor>()?;
    registry.register::<sends::sends_once::Actor>()?;
    registry.register::<sends::sends_thrice::Actor>()?;
    Ok(())
}

/// Returns a cart whose values grow, and the actors whose sends are measured.
fn growing() -> Registry {
    const CART: &str = "#[ringhold::actor(key = Text<32>)] pub mod cart {
        pub struct State { pub lines: Dict<String, u64>, pub notes: List<String> }
        pub enum Message { Add { sku: String, count: u64 }, Remove { sku: String } }
        pub enum Reply { Lines { lines: Dict<String, u64> } }
        pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
            match message {
                Message::Add { sku, count } => state.lines.insert(sku, count),
                Message::Remove { sku } => if state.lines.remove(&sku).is_some() { state.notes.push(sku); },
            }
            ctx.reply(Reply::Lines { lines: state.lines });
        }
    }";
    let (_, program) = ringhold_source::compile(CART).expect("the cart is valid");
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }.expect("the registry is empty");
    let sends =
        registry.register::<sends::sends_once::Actor>().and_then(Registry::register::<sends::sends_thrice::Actor>);
    sends.expect("they have names of their own");
    registry
}

/// Which actors a kernel has, whether it may spill, its threads per block, and its source.
type Kernel = (&'static str, bool, (u32, String));

/// Returns the threads per block and the source of a device's kernel.
fn kernel(registry: &Registry, returns: bool) -> (u32, String) {
    let shape = Shape {
        workers: 132,
        ring_pairs: 4,
        framing: Framing::Flits as u32,
        types: registry.types().len() as u32,
        slot_bytes: if registry.grows() { 4_096 } else { 128 },
        ..Shape::default()
    };
    let threads = ring_kernel::threads(registry, THREADS_MIN);
    let plan = Plan { returns, ..Plan::divide(16 << 30, threads, registry, &shape) };
    (threads, ring_kernel::source(registry, &shape, &plan).expect("these actors fit the default slots"))
}

fn main() -> ExitCode {
    let mut registry = Registry::new();
    ringhold::shipped::register(&mut registry).expect("the shipped actors have names of their own");
    let shipped = kernel(&registry, false);
    let mut wanted = Vec::new();
    for argument in std::env::args().skip(1) {
        match argument.parse().ok().filter(|number| ARCHITECTURES.contains(number)) {
            Some(architecture) => wanted.push(architecture),
            None if argument == "--source" => {
                println!("{}", shipped.1);
                return ExitCode::SUCCESS;
            }
            None => {
                eprintln!("kernel-report: `{argument}` is neither --source nor one of {ARCHITECTURES:?}");
                return ExitCode::from(2);
            }
        }
    }
    if wanted.is_empty() {
        wanted.extend(ARCHITECTURES);
    }
    registry.register::<widest::Actor>().expect("no shipped actor has its name");
    // Code that calls through a pointer, as wide actors do, keeps its values in memory during the call.
    let mut narrow = Registry::new();
    register_narrow(&mut narrow).expect("they have names of their own");
    let kernels: [Kernel; 5] = [
        ("narrow", false, kernel(&narrow, false)),
        ("returning", false, kernel(&narrow, true)),
        ("growing", false, kernel(&growing(), false)),
        ("shipped", true, shipped),
        ("and widest", true, kernel(&registry, false)),
    ];
    let Some(nvrtc) = Nvrtc::find() else {
        println!("skipped: no NVRTC ({HOW_TO_GET_IT})");
        return ExitCode::SUCCESS;
    };
    if !machine_code::has_tools() {
        println!("skipped: no ptxas or nvdisasm ({HOW_TO_GET_THEM})");
        return ExitCode::SUCCESS;
    }
    let known = nvrtc.architectures();
    wanted.retain(|architecture| known.contains(architecture));
    println!("actors      arch    threads  registers  stack  spilled  shared");
    let all_fit = std::thread::scope(|scope| {
        let compiling = kernels.each_ref().map(|kernel| scope.spawn(|| rows(&nvrtc, &wanted, kernel)));
        compiling.map(|rows| {
            let (rows, fit) = rows.join().expect("it says what is wrong");
            print!("{rows}");
            fit
        })
    });
    if all_fit == [true; 5] { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns a row for each architecture with one kernel's resource use, and whether all are within the limits.
fn rows(nvrtc: &Nvrtc, architectures: &[u32], (actors, may_spill, (threads, source)): &Kernel) -> (String, bool) {
    let (mut rows, mut all_fit) = (String::new(), true);
    for architecture in architectures {
        let assembled = nvrtc.ptx(source, *architecture).and_then(|ptx| Assembled::new(&ptx, *architecture));
        let checked = assembled.and_then(|assembled| {
            let code = if *may_spill || *architecture < 75 { String::new() } else { check_code(&assembled)? };
            Ok((resources(&assembled.report), code))
        });
        let row = match checked {
            Ok((Used { registers, stack, spilled, shared }, code)) => {
                let fits = registers * u64::from(*threads) <= REGISTERS && shared <= SHARED;
                all_fit &= fits && (spilled == 0 || *may_spill);
                let says = if fits { "" } else { "  a block does not fit" };
                format!(
                    "{architecture:<5} {threads:>6} {registers:>10} {stack:>6} {spilled:>8} {shared:>7}{code}{says}"
                )
            }
            Err(said) => {
                all_fit = false;
                format!("{architecture}: {said}")
            }
        };
        rows += &format!("{actors:<11} sm_{row}\n");
    }
    (rows, all_fit)
}

/// The resources of one kernel: registers per thread, and otherwise bytes.
struct Used {
    registers: u64,
    stack: u64,
    spilled: u64,
    shared: u64,
}

/// Checks the machine code, and describes its size.
fn check_code(assembled: &Assembled) -> Result<String, String> {
    let instructions = assembled.instructions()?;
    // The next call waits for an atomic's trip to the L2 cache, even if the result goes to the zero register.
    if let Some(atomic) = instructions.iter().find(|of| of.text.contains("ATOMG.E.ADD") && of.text.contains(" PT, RZ,"))
    {
        return Err(format!("{} ignores the result of `{}`: use a reduction", atomic.function, atomic.text));
    }
    let kib = (instructions.len() * INSTRUCTION_BYTES) >> 10;
    Ok(format!("  {kib} KiB of code, {} bytes for each send", sends::bytes(&instructions)?))
}

/// Parses the assembler's report.
fn resources(said: &str) -> Used {
    // A function that is called through a pointer saves its caller's registers, which ptxas counts as spills. The only such
    // functions are the iterations of a wide actor's loop.
    let of_the_kernel = said.split("Function properties for ").skip(1).filter(|text| !text.contains("run_iterations"));
    let of_the_kernel: String = of_the_kernel.collect();
    // "Used 96 registers, …, 20480 bytes smem", "64 bytes stack frame, 0 bytes spill stores, 0 bytes spill loads"
    let before = |said: &str, what: &str| -> u64 {
        let number = |at: usize| said[..at].trim_end().rsplit(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
        said.match_indices(what).filter_map(|(at, _)| number(at)).max().unwrap_or(0)
    };
    Used {
        registers: before(said, " registers"),
        stack: before(said, " bytes stack frame"),
        spilled: before(&of_the_kernel, " bytes spill stores").max(before(&of_the_kernel, " bytes spill loads")),
        shared: before(said, " bytes smem"),
    }
}
