//! The ring kernel as the emulated device runs it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::registry::Registry;
pub use ringhold_actor::trial::sanitizer;
use ringhold_kernels::bell::Bell;
use ringhold_kernels::emulated::{Host, Program};
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::Segment;

/// The clock of timeouts. The kernel runs on other threads, for which the test waits.
pub const TIMEOUT_CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

/// Returns the range of a launch's time, if the kernel returns. Its workers begin after about a millisecond. ThreadSanitizer slows
/// their steps and the start of their threads about a hundredfold, so they would get nothing done in that time.
pub fn launch_ns() -> std::ops::Range<u64> {
    let slowdown = if sanitizer().contains(&"-fsanitize=thread") { 100 } else { 1 };
    slowdown * 500_000..slowdown * 4_000_000
}

/// A running kernel.
pub struct Kernel(Host);

impl Kernel {
    pub fn start(registry: &Registry, plan: &Plan, segment: &Arc<Segment>, node: Arc<dyn Bell>) -> Kernel {
        let source = ring_kernel::source(registry, segment.shape(), plan).unwrap();
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let program = Program::compile(&source, &sanitizer(), folder).unwrap_or_else(|e| panic!("{e}"));
        Kernel(Arc::new(program).start(segment, node).unwrap())
    }

    /// Lets the kernel run for a moment.
    pub fn advance(&mut self) {
        std::thread::sleep(Duration::from_micros(20));
    }

    pub fn is_over(&self) -> bool {
        self.0.is_over()
    }

    /// Waits until the kernel has exited after a stop request.
    pub fn join(self) {
        self.0.join().unwrap();
    }
}
