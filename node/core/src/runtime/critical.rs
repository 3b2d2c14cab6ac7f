//! Handles panics in the node's own tasks, and stuck handlers that cannot be killed.
//!
//! When a task panics, Tokio ends it, reports the panic on stderr, and continues. A node that has silently lost a
//! component is worse than one that exits and is restarted, so every task follows one of these rules:
//!
//! | task | when it panics |
//! |---|---|
//! | a device's message pump, host supervisor and checkpointer | the node exits ([`NodeFailure`]) |
//! | load shedding, and the pulse that shows that the node is live | the node exits |
//! | accepting clients, serving health over HTTP | the panic is logged, and the task continues |
//! | a client's session | the session is closed, and the client is told |
//! | answering another node | the connection is closed; the other node is told, and reconnects |
//! | sending a device's host its initial state | the host does not come up in time, and another is started |
//!
//! A worker with a stuck handler is killed with its process. A worker thread in the node's own process cannot be
//! killed, so in that case the node exits as well.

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

/// Records the reason why a node cannot continue, if any. Clones share the record.
#[derive(Clone, Default)]
pub struct NodeFailure(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// The first reason.
    why: Mutex<Option<String>>,
    told: Notify,
}

impl NodeFailure {
    /// Runs a task, and fails the node if the task panics.
    pub async fn watch(&self, name: String, task: impl Future<Output = ()>) {
        if let Err(why) = caught(task).await {
            self.fail(format!("the task that {name} has panicked ({why}), which is a bug in Ringhold"));
        }
    }

    /// Reports that the node cannot continue. Only the first reason is kept.
    pub fn fail(&self, why: String) {
        tracing::error!("{why}");
        self.0.why.lock().get_or_insert(why);
        self.0.told.notify_waiters();
    }

    /// Waits until the node cannot continue, and returns the reason.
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
    // After a panic only the state behind locks is used again, and that state is never inconsistent for long.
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

/// The tasks that a node cannot run without. They are aborted with the node.
#[derive(Default)]
pub struct CriticalTasks {
    tasks: Mutex<JoinSet<()>>,
    failure: NodeFailure,
}

impl CriticalTasks {
    /// Runs a task for as long as the node runs, and fails the node if the task panics. `what` completes the phrase
    /// "the task that …".
    pub fn spawn(&self, what: impl Into<String>, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let (failure, what) = (self.failure.clone(), what.into());
        // Box the task, so that the runtime's task code is compiled once instead of once per task type.
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.tasks.lock().spawn(async move { failure.watch(what, task).await })
    }

    /// Returns the handle through which other tasks report that the node has failed.
    pub fn failure(&self) -> NodeFailure {
        self.failure.clone()
    }

    /// Waits until the node cannot continue: see [`NodeFailure::failed`].
    pub async fn failed(&self) -> String {
        self.failure.failed().await
    }

    /// Aborts all tasks, and waits until they have stopped.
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
        let why = "the task that fails as 1 has panicked (number 1), which is a bug in Ringhold";
        assert_eq!(tokio::time::timeout(Duration::from_secs(10), early).await.unwrap().unwrap(), why);
        assert_eq!(failure.failed().await, why);
    }
}
