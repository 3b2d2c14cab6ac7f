//! The parts that all scenarios share: the runtime of a seed, its report, and its counters.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::random::seed_secrets;
use crate::trace::Trace;

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Report<F> {
    pub seed: u64,
    /// The guarantees that were violated, if any.
    pub violations: Vec<String>,
    /// The hash of the trace, and how many events it has.
    pub hash: u64,
    pub events: u64,
    pub simulated: Duration,
    pub figures: F,
}

impl<F> Report<F> {
    /// Returns the report of a run that has ended.
    pub(crate) fn new(seed: u64, trace: &Trace, violations: Vec<String>, figures: F) -> Report<F> {
        Report { seed, violations, hash: trace.hash(), events: trace.events(), simulated: trace.elapsed(), figures }
    }

    /// Returns the same report with its counters converted.
    pub fn map<G>(self, convert: impl FnOnce(F) -> G) -> Report<G> {
        let Report { seed, violations, hash, events, simulated, figures } = self;
        Report { seed, violations, hash, events, simulated, figures: convert(figures) }
    }
}

/// Declares a struct of counters, and its method `named`. A last field `..name: Type` nests another such struct.
macro_rules! counters {
    (
        $(#[$doc:meta])*
        pub struct $name:ident {
            $($(#[$field_doc:meta])* pub $field:ident: u64,)*
            $(..$nested:ident: $nested_type:ty,)?
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: u64,)*
            $(pub $nested: $nested_type,)?
        }

        impl $name {
            /// Returns the counters with their names, except nested ones.
            pub fn named(self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($field), self.$field)),*]
            }
        }
    };
}
pub(crate) use counters;

thread_local! {
    static PANICS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Installs a hook, once per process, that collects panics on simulation threads for their reports instead of printing
/// them.
fn watch_panics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let kept = PANICS.with(|panics| match &mut *panics.borrow_mut() {
                Some(panics) => {
                    panics.push(info.to_string().replace('\n', ": "));
                    true
                }
                None => false,
            });
            if !kept {
                before(info);
            }
        }));
    });
}

/// Runs a simulation on its own runtime, in which the seed determines every choice.
pub(crate) fn in_runtime<F: Default>(seed: u64, simulation: impl Future<Output = Report<F>>) -> Report<F> {
    watch_panics();
    PANICS.with(|panics| *panics.borrow_mut() = Some(Vec::new()));
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_time().start_paused(true);
        #[cfg(tokio_unstable)]
        builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
        let runtime = builder.build().expect("a runtime of timers alone needs nothing of the system");
        seed_secrets(seed);
        runtime.block_on(simulation)
    }));
    let panics = PANICS.with(|panics| panics.borrow_mut().take()).unwrap_or_default();
    let mut report = result.unwrap_or_else(|_| Report {
        seed,
        violations: Vec::new(),
        hash: 0,
        events: 0,
        simulated: Duration::ZERO,
        figures: F::default(),
    });
    report.violations.extend(panics);
    report
}
