//! The per-process runtime. A forked child lacks its parent's threads, so it starts a new runtime and never touches
//! inherited state, in which one of those threads may have held a lock.

use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::ptr;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicPtr, AtomicU32};

use parking_lot::Mutex;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Runtime};

use crate::errors;
use crate::session::Sessions;

/// The most threads that drive connections. Each one more makes a lone ask slower.
const THREADS_MAX: usize = 4;

pub struct Process {
    id: u32,
    pub runtime: Runtime,
    pub sessions: Mutex<Sessions>,
}

static CURRENT: AtomicPtr<Process> = AtomicPtr::new(ptr::null_mut());

/// Returns the process's id. It is cached, because every ask checks it about ten times.
fn process_id() -> u32 {
    static ID: AtomicU32 = AtomicU32::new(0);
    extern "C" fn update() {
        ID.store(std::process::id(), Relaxed);
    }
    if let id @ 1.. = ID.load(Relaxed) {
        return id;
    }
    // SAFETY: the handler is async-signal-safe, and Python never unloads the module. Registering it twice does no harm.
    if unsafe { libc::pthread_atfork(None, None, Some(update)) } == 0 {
        update();
    }
    std::process::id()
}

impl Process {
    /// Returns this process's instance. Fails if the process has never connected, in which case the caller's objects
    /// belong to its parent.
    pub fn current() -> PyResult<&'static Process> {
        // SAFETY: it is null or comes from `Box::into_raw`, and is never freed.
        let process = unsafe { CURRENT.load(Acquire).as_ref() };
        process.filter(|process| process.is_current()).ok_or_else(errors::forked)
    }

    /// Returns this process's instance, and starts its threads on first use.
    pub fn start(py: Python<'_>) -> PyResult<&'static Process> {
        let before = CURRENT.load(Acquire);
        if let Ok(process) = Process::current() {
            return Ok(process);
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, THREADS_MAX))
            .thread_name("ringhold")
            .enable_io()
            .enable_time()
            .build()
            .map_err(|error| errors::error(py, format!("cannot start the client's threads: {error}")))?;
        let process = Box::new(Process { id: process_id(), runtime, sessions: Mutex::default() });
        // If another thread was faster, its runtime serves both.
        let _ = CURRENT.compare_exchange(before, Box::into_raw(process), AcqRel, Acquire);
        Process::current()
    }

    fn is_current(&self) -> bool {
        self.id == process_id()
    }
}

/// A value that only the process that made it may use or drop.
pub struct Local<T> {
    id: u32,
    value: ManuallyDrop<T>,
}

impl<T> Local<T> {
    pub fn new(value: T) -> Local<T> {
        Local { id: process_id(), value: ManuallyDrop::new(value) }
    }

    pub fn get(&self) -> PyResult<&T> {
        if self.id == process_id() { Ok(self.value.deref()) } else { Err(errors::forked()) }
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        if self.id == process_id() {
            // SAFETY: it is not used again.
            unsafe { ManuallyDrop::drop(&mut self.value) }
        }
    }
}
