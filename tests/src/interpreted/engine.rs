//! A ring kernel that runs only on request, on its own clock. The same seed reproduces the same run.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use ringhold_actor::registry::Registry;
use ringhold_kernels::bell::Bell;
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::Segment;
use ringhold_ptx::{Fault, Module, Options, Pace};

use super::{Launched, seeds_architecture};
use crate::differential::nvrtc::Nvrtc;

/// The clock of timeouts. The calling thread does all the work, so a busy machine must not count against a seed.
pub const TIMEOUT_CLOCK: rustix::time::ClockId = rustix::time::ClockId::ThreadCPUTime;

/// Returns the range of a launch's time, if the kernel returns. Its workers begin after about 20 µs.
pub fn launch_ns() -> std::ops::Range<u64> {
    15_000..70_000
}

/// How long a kernel runs during one action of its host.
const MOMENT_NS: u64 = 2_000;
/// How long a kernel may take to exit after a stop request.
const END_NS: u64 = 2_000_000_000;

/// The settings for this thread's next kernels.
#[derive(Clone, Default)]
pub struct Trial {
    pub seed: u64,
    /// A text in the kernel's C++, and its replacement.
    pub planted: Option<(String, String)>,
    /// The time on the clock, which continues from one kernel to the next.
    pub now_ns: u64,
    /// The warp instructions that the kernels have run.
    pub instructions: u64,
}

thread_local! {
    static TRIAL: RefCell<Trial> = RefCell::default();
}

/// Calls `run` with this trial's kernels, and returns the trial's final state.
pub fn with_trial(trial: Trial, run: impl FnOnce()) -> Trial {
    // In the year 2033.
    TRIAL.set(Trial { now_ns: 2_000_000_000_000_000_000, ..trial });
    run();
    TRIAL.take()
}

/// Compiles a ring kernel's source, or returns the cached result.
///
/// # Errors
/// If there is no NVRTC, if it refuses the source, or if the interpreter does not know an instruction.
pub fn compile(source: &str) -> Result<Arc<Module>, String> {
    static MADE: Mutex<Option<HashMap<String, Arc<Module>>>> = Mutex::new(None);
    let mut made = MADE.lock().unwrap_or_else(PoisonError::into_inner);
    let made = made.get_or_insert_default();
    if let Some(module) = made.get(source) {
        return Ok(module.clone());
    }
    let nvrtc = Nvrtc::find().ok_or("there is no NVRTC")?;
    let ptx = nvrtc.ptx(source, seeds_architecture())?;
    let module = Arc::new(Module::read(&String::from_utf8_lossy(&ptx))?);
    made.insert(source.to_owned(), module.clone());
    Ok(module)
}

/// A running kernel.
pub struct Kernel {
    launched: Launched,
    source: String,
    over: bool,
}

impl Kernel {
    /// Starts the kernel for these actors.
    pub fn start(registry: &Registry, plan: &Plan, segment: &Arc<Segment>, _node: Arc<dyn Bell>) -> Kernel {
        let source = ring_kernel::source(registry, segment.shape(), plan).expect("the actors fit the slots");
        let options = TRIAL.with_borrow_mut(|trial| {
            trial.seed = trial.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            Options { pace: Pace::Chance, seed: trial.seed, late_stores: true, start_ns: trial.now_ns }
        });
        let source = TRIAL.with_borrow(|trial| match &trial.planted {
            Some((text, _)) if !source.contains(text) => panic!("the kernel's C++ has no `{text}`"),
            Some((text, instead)) => source.replace(text, instead),
            None => source,
        });
        let module = compile(&source).unwrap_or_else(|why| panic!("{why}"));
        Kernel { launched: Launched::new(module, plan.threads, segment, options), source, over: false }
    }

    /// Lets the kernel run for a moment.
    pub fn advance(&mut self) {
        self.run(MOMENT_NS);
    }

    fn run(&mut self, ns: u64) {
        self.over = self.over || self.launched.run_for(ns).unwrap_or_else(|fault| panic!("{}", self.explain(&fault)));
    }

    /// Describes a fault with its lines of C++.
    fn explain(&self, fault: &Fault) -> String {
        let text = |line: u32| self.source.lines().nth((line as usize).checked_sub(1)?).map(str::trim);
        let mut said = fault.to_string();
        for (which, (line, caller)) in ["at", "after"].into_iter().zip(&fault.sources) {
            said.extend(text(*line).map(|text| format!("\n  {which}: {text}")));
            said.extend(text(*caller).map(|text| format!("\n    called in: {text}")));
        }
        said
    }

    pub fn is_over(&self) -> bool {
        self.over
    }

    /// Waits until the kernel has exited after a stop request.
    pub fn join(mut self) {
        for _ in 0..END_NS / 1_000_000 {
            if self.over {
                return;
            }
            self.run(1_000_000);
        }
        panic!("the kernel does not end");
    }
}

impl Drop for Kernel {
    fn drop(&mut self) {
        TRIAL.with_borrow_mut(|trial| {
            trial.instructions += self.launched.instructions();
            trial.now_ns = self.launched.now_ns();
        });
    }
}
