//! Every operation that waits is a [`Call`], so that blocking and asyncio calls share their code.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pyo3::prelude::*;
use ringhold_client::client::Client;
use tokio::task::JoinHandle;

use crate::errors;
use crate::process::{Local, Process};

/// How often a waiting thread lets Python handle signals.
pub const SIGNAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Makes a Python value of the result of some work.
pub type Finish = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
pub type Work = Pin<Box<dyn Future<Output = Finish> + Send>>;

/// Work that begins when it is waited for, and is dropped if the wait is interrupted.
#[pyclass(frozen, module = "ringhold._native")]
pub struct Call {
    work: Local<Mutex<Option<Work>>>,
    is_brief: bool,
    /// The client, if the work is a single ask.
    asker: Local<Option<Client>>,
}

impl Call {
    /// `work` runs without the interpreter, and `finish` with it.
    pub fn new<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
        finish: impl FnOnce(Python<'_>, T) -> PyResult<Py<PyAny>> + Send + 'static,
    ) -> Call {
        let work = async move {
            let result = work.await;
            Box::new(move |py: Python<'_>| finish(py, result)) as Finish
        };
        Call { work: Local::new(Mutex::new(Some(Box::pin(work)))), is_brief: false, asker: Local::new(None) }
    }

    /// Marks work that computes next to nothing, so that an event loop polls it itself.
    #[must_use]
    pub fn brief(self) -> Call {
        Call { is_brief: true, ..self }
    }

    /// Marks a single ask of this client.
    #[must_use]
    pub fn asked_by(self, client: Client) -> Call {
        Call { asker: Local::new(Some(client)), ..self }
    }

    pub fn asker(&self) -> PyResult<Option<Client>> {
        self.asker.get().cloned()
    }

    /// Takes the work, in a form that does not hold up an event loop.
    pub fn for_event_loop(&self, py: Python<'_>) -> PyResult<Work> {
        let work = self.take(py)?;
        Ok(if self.is_brief { work } else { Box::pin(Spawned::new(Process::current()?, work)) })
    }

    fn take(&self, py: Python<'_>) -> PyResult<Work> {
        let work = self.work.get()?.lock().take();
        work.ok_or_else(|| errors::error(py, "this call was waited for already".into()))
    }
}

#[pymethods]
impl Call {
    /// Runs the work on this thread, with the interpreter released.
    pub fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let (mut work, process) = (self.take(py)?, Process::current()?);
        loop {
            match py.detach(|| poll_for(process, work.as_mut(), SIGNAL_CHECK_INTERVAL)) {
                Poll::Ready(finish) => return finish(py),
                Poll::Pending => py.check_signals()?,
            }
        }
    }
}

/// Waits on a thread that does not hold the interpreter.
pub fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> PyResult<T> {
    let (mut work, process) = (pin!(work), Process::current()?);
    loop {
        if let Poll::Ready(result) = poll_for(process, work.as_mut(), SIGNAL_CHECK_INTERVAL) {
            return Ok(result);
        }
    }
}

/// Polls for at most `limit`. A timer of the runtime would cost each call a wake of the runtime's thread.
fn poll_for<F: Future + ?Sized>(process: &Process, mut work: Pin<&mut F>, limit: Duration) -> Poll<F::Output> {
    thread_local!(static WAKER: Waker = Arc::new(Unpark(thread::current())).into());
    let _runtime = process.runtime.enter();
    let end = Instant::now() + limit;
    WAKER.with(|waker| {
        loop {
            let polled = work.as_mut().poll(&mut Context::from_waker(waker));
            match end.checked_duration_since(Instant::now()) {
                Some(left) if polled.is_pending() => thread::park_timeout(left),
                _ => return polled,
            }
        }
    })
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A task on the runtime's threads, which is aborted when this is dropped.
pub struct Spawned<T>(JoinHandle<T>);

impl<T: Send + 'static> Spawned<T> {
    pub fn new(process: &Process, work: impl Future<Output = T> + Send + 'static) -> Spawned<T> {
        Spawned(process.runtime.spawn(work))
    }
}

impl<T> Future for Spawned<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        // Only the drop cancels it, so an error is a panic.
        Poll::Ready(
            ready!(Pin::new(&mut self.0).poll(cx))
                .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())),
        )
    }
}

impl<T> Drop for Spawned<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
