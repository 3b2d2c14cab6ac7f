//! The common parts of the benchmarks: the report, statistics, nodes and other child processes, and a bare QUIC stream.

mod nodes;
pub mod process;
pub mod quic;
mod report;
mod statistics;

use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

pub use nodes::{Cluster, Settings, ask, devices, migrate, options_at, settle, shard, status, with_types};
pub use report::{Output, Report, first_line, progress};
pub use statistics::{grouped, median, percentile, rounded, spread, thousands};

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The longest that a benchmark waits for a reply or an event.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn on_all_cores<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    Runtime::new()?.block_on(work)
}

/// Runs the work on the calling thread alone, so that no request is handed between threads.
pub fn on_this_thread<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// Returns the results of all tasks, or the first failure as soon as it occurs.
pub async fn join_all<T: 'static>(mut tasks: JoinSet<Result<T, Failure>>) -> Result<Vec<T>, Failure> {
    let mut results = Vec::new();
    while let Some(result) = tasks.join_next().await {
        results.push(result??);
    }
    Ok(results)
}

pub fn ms_since(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}

pub fn us_since(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e6
}

/// Returns the items that an option such as `--only` names, in the order of `all`. Without the option, all are selected.
pub fn selected<T: Copy + PartialEq>(all: &[T], only: &[T]) -> Vec<T> {
    all.iter().copied().filter(|item| only.is_empty() || only.contains(item)).collect()
}
