//! Runs blocking disk work without stalling other tasks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_wire::network::{BoxFuture, joined};

/// An executor for work that may block on a disk.
pub trait Jobs: Send + Sync + 'static {
    /// Runs the job, on another thread if necessary, and resolves when it has finished. Never resolves if the job is
    /// dropped instead, for example by a runtime that is shutting down.
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Sleeps for `span`, if that blocks nothing else. Background jobs call this to throttle themselves.
    fn rest(&self, span: Duration) {
        std::thread::sleep(span);
    }
}

/// Runs a job that may block on a disk. The job runs to completion even if the caller stops waiting.
pub async fn on<T: Send + 'static>(jobs: &dyn Jobs, job: impl FnOnce() -> T + Send + 'static) -> T {
    let result = Arc::new(Mutex::new(None));
    let to = result.clone();
    jobs.run(Box::new(move || *to.lock() = Some(job()))).await;
    result.lock().take().expect("`Jobs::run` resolves only once the job is done")
}

/// Runs jobs on tokio's blocking thread pool.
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
