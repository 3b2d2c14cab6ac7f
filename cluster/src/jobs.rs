//! Work that may wait for a disk, and that must not hold up other tasks.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_wire::network::BoxFuture;

/// Runs work that may wait for a disk.
pub trait Jobs: Send + Sync + 'static {
    /// Runs the job, on another thread if need be. It is done when this resolves.
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()>;

    /// Waits for `span` where that blocks nothing else. Called by jobs that are in no hurry.
    fn rest(&self, span: Duration) {
        std::thread::sleep(span);
    }
}

/// Runs a job that may wait for the disk. The job runs to its end even if the caller no longer waits for it. Returns `None` if the
/// runtime shuts down, which drops jobs.
pub async fn try_on<T: Send + 'static>(jobs: &dyn Jobs, job: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let result = Arc::new(Mutex::new(None));
    let to = result.clone();
    jobs.run(Box::new(move || *to.lock() = Some(job()))).await;
    result.lock().take()
}

/// Does the same while the runtime is known to run.
pub async fn on<T: Send + 'static>(jobs: &dyn Jobs, job: impl FnOnce() -> T + Send + 'static) -> T {
    try_on(jobs, job).await.expect("the job was done")
}

/// Tokio's threads for blocking work.
pub struct Blocking;

impl Jobs for Blocking {
    fn run(&self, job: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
        let job = tokio::task::spawn_blocking(job);
        Box::pin(async move {
            if let Err(e) = job.await
                && e.is_panic()
            {
                std::panic::resume_unwind(e.into_panic());
            }
        })
    }
}
