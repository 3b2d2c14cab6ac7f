//! Work that may wait for a disk, and that must not hold up other tasks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_wire::network::{BoxFuture, joined};

/// Runs work that may wait for a disk.
pub trait Jobs: Send + Sync + 'static {
    /// Runs the job, on another thread if need be. It is done when this resolves: if the job is dropped instead, as by a runtime
    /// that shuts down, this never resolves.
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Waits for `span` where that blocks nothing else. Called by jobs that are in no hurry.
    fn rest(&self, span: Duration) {
        std::thread::sleep(span);
    }
}

/// Runs a job that may wait for the disk. The job runs to its end even if the caller no longer waits for it.
pub async fn on<T: Send + 'static>(jobs: &dyn Jobs, job: impl FnOnce() -> T + Send + 'static) -> T {
    let result = Arc::new(Mutex::new(None));
    let to = result.clone();
    jobs.run(Box::new(move || *to.lock() = Some(job()))).await;
    result.lock().take().expect("`Jobs::run` resolves only once the job is done")
}

/// Tokio's threads for blocking work.
pub struct Blocking;

impl Jobs for Blocking {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        Box::pin(joined(tokio::task::spawn_blocking(job)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_job_that_a_stopping_runtime_drops_is_never_reported_as_done() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(on(&Blocking, || 7)), 7);
        let handle = runtime.handle().clone();
        drop(runtime);
        let _entered = handle.enter();
        assert_eq!(on(&Blocking, || 7).now_or_never(), None);
    }
}
