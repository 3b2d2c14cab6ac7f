//! Runs [`Call`]s for one asyncio event loop, which is woken once for all calls that are ready.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use pyo3::exceptions::{PyException, PyReferenceError};
use pyo3::intern;
use pyo3::prelude::*;
use ringhold_client::client::Client;

use crate::call::{Call, Work};
use crate::errors;
use crate::process::{Local, Process};

/// When this many asks end together, the next messages of their client are gathered.
const BURST_MIN: usize = 8;
/// Gathered messages leave after this time, even if a task blocks the loop.
const GATHER_DELAY: Duration = Duration::from_millis(1);

#[pyclass(frozen, module = "ringhold._native")]
pub struct Poller {
    waiting: Local<Mutex<HashMap<u64, Waiting>>>,
    woken: Arc<Woken>,
    next: AtomicU64,
    gathering: Local<Mutex<Option<Gathering>>>,
}

/// A client that gathers its messages until this is dropped.
struct Gathering(Client);

impl Drop for Gathering {
    fn drop(&mut self) {
        self.0.gather(0, Duration::ZERO);
    }
}

struct Waiting {
    asker: Option<Client>,
    work: Work,
    waker: Waker,
    /// A weak proxy of the `asyncio.Future` that gets the result. The garbage collector cannot see references from here.
    future: Py<PyAny>,
}

/// The calls to poll. The reader has a byte whenever there are any.
struct Woken {
    numbers: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

struct CallWaker {
    number: u64,
    woken: Arc<Woken>,
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        let mut numbers = self.woken.numbers.lock();
        numbers.push(self.number);
        if numbers.len() == 1 {
            drop(numbers);
            // A socket that is full wakes the loop too.
            let _ = (&self.woken.writer).write(&[0]);
        }
    }
}

#[pymethods]
impl Poller {
    #[new]
    fn new() -> PyResult<Poller> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        let woken = Arc::new(Woken { numbers: Mutex::default(), reader, writer });
        Ok(Poller {
            waiting: Local::new(Mutex::default()),
            woken,
            next: AtomicU64::new(0),
            gathering: Local::new(Mutex::default()),
        })
    }

    /// Returns the descriptor that is readable when `poll` has something to do.
    fn fileno(&self) -> RawFd {
        self.woken.reader.as_raw_fd()
    }

    /// Begins a call, whose result goes to `future`. Returns its number.
    fn start(&self, py: Python<'_>, call: &Call, future: Py<PyAny>) -> PyResult<u64> {
        let number = self.next.fetch_add(1, Relaxed);
        let waker = Arc::new(CallWaker { number, woken: self.woken.clone() }).into();
        self.advance(py, number, Waiting { asker: call.asker()?, work: call.for_event_loop(py)?, waker, future })?;
        Ok(number)
    }

    /// Drops a call, unless it has ended.
    fn cancel(&self, number: u64) {
        // Dropped after the lock is released: that can run Python code.
        let _call = self.waiting.get().ok().and_then(|waiting| waiting.lock().remove(&number));
    }

    /// Advances the calls that were woken. If many are asks, their tasks will probably ask again, which would cost a packet each.
    /// So messages are then gathered, and this returns true: call `end_gathering` once the tasks have run.
    fn poll(&self, py: Python<'_>) -> PyResult<bool> {
        let waiting = self.waiting.get()?;
        // Read first: a wake after the numbers are taken must leave its byte.
        let _ = (&self.woken.reader).read(&mut [0; 64]);
        let numbers = std::mem::take(&mut *self.woken.numbers.lock());
        let (mut result, mut askers) = (Ok(()), Vec::new());
        for number in numbers {
            let Some(mut call) = waiting.lock().remove(&number) else { continue };
            askers.extend(call.asker.take());
            result = result.and(self.advance(py, number, call));
        }
        result?;
        let Some(client) = askers.get(BURST_MIN - 1) else { return Ok(false) };
        *self.gathering.get()?.lock() = Some(Gathering(client.clone()));
        client.gather(u32::MAX, GATHER_DELAY);
        Ok(true)
    }

    fn end_gathering(&self) {
        let _ended = self.gathering.get().ok().and_then(|gathering| gathering.lock().take());
    }
}

impl Poller {
    fn advance(&self, py: Python<'_>, number: u64, mut call: Waiting) -> PyResult<()> {
        let process = Process::current()?;
        // A panic must not leave this call, and the others that were woken with it, waiting for ever.
        let polled = catch_unwind(AssertUnwindSafe(|| {
            let _runtime = process.runtime.enter();
            call.work.as_mut().poll(&mut Context::from_waker(&call.waker)).map(|finish| finish(py))
        }));
        let result = match polled {
            Ok(Poll::Pending) => {
                self.waiting.get()?.lock().insert(number, call);
                return Ok(());
            }
            Ok(Poll::Ready(result)) => result,
            Err(_) => Err(errors::error(py, "the client panicked: please report its output as a bug".into())),
        };
        let future = call.future.bind(py);
        let is_done = match future.call_method0(intern!(py, "done")) {
            Err(error) if error.is_instance_of::<PyReferenceError>(py) => true,
            done => done?.is_truthy()?,
        };
        if is_done {
            // Nobody waits for the result, but an interrupt during its conversion must not be lost.
            return match result {
                Err(error) if !error.is_instance_of::<PyException>(py) => Err(error),
                _ => Ok(()),
            };
        }
        match result {
            Ok(value) => future.call_method1(intern!(py, "set_result"), (value,)).map(drop),
            Err(error) => future.call_method1(intern!(py, "set_exception"), (error.into_value(py),)).map(drop),
        }
    }
}
