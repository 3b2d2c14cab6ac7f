//! What happens when one of the node's own tasks panics, or when a handler that cannot be killed never returns.
//!
//! Tokio ends the task, reports it on stderr, and goes on. A node that has silently lost a part is worse than one that has exited
//! and is restarted, so each task is one of these:
//!
//! | task | when it panics |
//! |---|---|
//! | a device's: carrying its messages, keeping its host alive, making its checkpoints | the node ends ([`NodeFailure`]) |
//! | load shedding, and the pulse that shows that the node is live | the node ends |
//! | accepting clients, serving health over HTTP | the panic is logged, and the task goes on |
//! | a client's session | the session ends; the client is told |
//! | answering another node | its connection ends; that node is told, and reconnects |
//! | sending a device's host its initial state | the host does not come up in time, and another is started |
//!
//! A worker whose handler does not return is killed with its process. A worker that is a thread of the node's own process cannot
//! be killed, so that ends the node as well.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use ringhold_wire::network::BoxFuture;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};

/// Records why its node cannot go on, if it cannot. Clones share the record.
#[derive(Clone, Default)]
pub struct NodeFailure(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// The first reason.
    why: Mutex<Option<String>>,
    told: Notify,
}

impl NodeFailure {
    /// Runs a task. Its panic is the node's failure.
    pub async fn watch(&self, name: String, task: impl Future<Output = ()>) {
        if let Err(why) = caught(task).await {
            self.fail(format!("the task that {name} has panicked ({why}), which is a bug of Ringhold"));
        }
    }

    /// Reports that the node cannot go on, and why. Only the first reason is kept.
    pub fn fail(&self, why: String) {
        tracing::error!("{why}");
        self.0.why.lock().get_or_insert(why);
        self.0.told.notify_waiters();
    }

    /// Waits until the node cannot go on, and returns why.
    pub async fn failed(&self) -> String {
        loop {
            let told = self.0.told.notified();
            let mut told = pin!(told);
            told.as_mut().enable();
            if let Some(why) = self.0.why.lock().clone() {
                return why;
            }
            told.await;
        }
    }
}

/// Returns the future's output, or the message of its panic.
pub async fn caught<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let mut future = pin!(future);
    // Nothing that a panic leaves behind is used again, except for what is behind locks, and that is never half done for long.
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic_text(&*panic))),
    })
    .await
}

/// Returns the message of a panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "it said nothing".into())
}

/// The tasks that a node cannot run without. They end with it.
#[derive(Default)]
pub struct CriticalTasks {
    tasks: Mutex<JoinSet<()>>,
    failure: NodeFailure,
}

impl CriticalTasks {
    /// Runs a task for as long as the node runs; its panic is the node's failure. `what` completes "the task that …".
    pub fn spawn(&self, what: impl Into<String>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let (failure, what) = (self.failure.clone(), what.into());
        // Boxed, so that the runtime's code for a task is compiled once and not for each of them.
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.tasks.lock().spawn(async move { failure.watch(what, task).await })
    }

    /// Returns the handle through which other tasks report that the node has failed.
    pub fn failure(&self) -> NodeFailure {
        self.failure.clone()
    }

    /// Waits until the node cannot go on: see [`NodeFailure::failed`].
    pub async fn failed(&self) -> String {
        self.failure.failed().await
    }

    /// Ends all of them, and waits until they have ended.
    pub async fn shutdown(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn the_first_panic_is_told_whoever_asks_before_or_after() {
        let failure = NodeFailure::default();
        failure.watch("ends well".into(), async {}).await;
        let early = tokio::spawn({
            let failure = failure.clone();
            async move { failure.failed().await }
        });
        tokio::task::yield_now().await;
        assert!(!early.is_finished());
        for number in 1..3 {
            let task = async move {
                tokio::task::yield_now().await;
                panic!("number {number}");
            };
            tokio::spawn({
                let failure = failure.clone();
                async move { failure.watch(format!("fails as {number}"), task).await }
            })
            .await
            .expect("the panic goes no further");
        }
        let why = "the task that fails as 1 has panicked (number 1), which is a bug of Ringhold";
        assert_eq!(tokio::time::timeout(Duration::from_secs(10), early).await.unwrap().unwrap(), why);
        assert_eq!(failure.failed().await, why);
    }
}
