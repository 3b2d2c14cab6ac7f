//! Exports rows through Arrow's C stream interface: <https://arrow.apache.org/docs/format/CStreamInterface.html>.
//!
//! A reader may call from any thread, one at a time, and may hold the interpreter on another thread while it waits. So
//! a callback touches the interpreter only on the Python thread that opened the stream. There it checks for signals,
//! and lets other threads run while it waits.

use std::ffi::{CString, c_char, c_int, c_void};
use std::ptr;
use std::thread::{self, ThreadId};

use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;
use ringhold_client::client::{ArrowArray, ArrowSchema, Code, Scales};
use tokio::time::timeout;

use super::{Rows, TableReader};
use crate::call::{SIGNAL_CHECK_INTERVAL, block_on};
use crate::errors;

const EIO: c_int = 5;

pub enum Source {
    Table(TableReader),
    /// Rows that are here already, until they are read.
    Batch(Option<Rows>),
}

/// A callback that writes the schema or the next array of a stream.
pub type Getter<T> = Option<unsafe extern "C" fn(*mut ArrowArrayStream, *mut T) -> c_int>;

/// The C struct `ArrowArrayStream`. A reader that moves it out may leave zeros.
#[repr(C)]
pub struct ArrowArrayStream {
    pub get_schema: Getter<ArrowSchema>,
    pub get_next: Getter<ArrowArray>,
    pub get_last_error: Option<unsafe extern "C" fn(*mut ArrowArrayStream) -> *const c_char>,
    release: Option<unsafe extern "C" fn(*mut ArrowArrayStream)>,
    private_data: *mut c_void,
}

const _: () = assert!(size_of::<ArrowArrayStream>() == 40);

// SAFETY: only streams from `export` are ever moved, and each is the only owner of its state, which is `Send`.
unsafe impl Send for ArrowArrayStream {}

struct StreamState {
    header: Rows,
    scales: Scales,
    source: Source,
    opener: ThreadId,
    error: Option<CString>,
}

/// Returns the capsule of a stream whose rows have the columns of `header`. `scales` includes all of its decimals.
pub fn export(py: Python<'_>, header: Rows, scales: Scales, source: Source) -> PyResult<Bound<'_, PyCapsule>> {
    header.to_arrow(&scales).map_err(|why| errors::coded(py, Code::InvalidArgument, why.to_string()))?;
    let state = StreamState { header, scales, source, opener: thread::current().id(), error: None };
    let stream = ArrowArrayStream {
        get_schema: Some(get_schema),
        get_next: Some(get_next),
        get_last_error: Some(get_last_error),
        release: Some(release),
        private_data: Box::into_raw(Box::new(state)).cast(),
    };
    PyCapsule::new_with_value(py, stream, c"arrow_array_stream")
}

impl StreamState {
    fn next(&mut self) -> Result<Option<Rows>, String> {
        let reader = match &mut self.source {
            Source::Table(reader) => &*reader,
            Source::Batch(rows) => return Ok(rows.take()),
        };
        // SAFETY: it needs no interpreter. A reader's own thread has no state, except while it calls into Python.
        let is_python = unsafe { !ffi::PyGILState_GetThisThreadState().is_null() };
        let may_attach = is_python && thread::current().id() == self.opener;
        loop {
            let wait =
                || reader.next_rows().and_then(|next| block_on(async { timeout(SIGNAL_CHECK_INTERVAL, next).await }));
            let attached = may_attach.then(|| Python::try_attach(|py| check_signals(py).map(|()| py.detach(wait))));
            match attached.flatten().unwrap_or_else(|| Ok(wait()))? {
                Ok(Ok(rows)) => return rows.map_err(|error| error.to_string()),
                Ok(Err(_still_waiting)) => {}
                // Formatting that error would take the interpreter.
                Err(_) => return Err("cannot read a table after `fork`: connect again in the child".into()),
            }
        }
    }
}

/// Runs the handlers of signals. An exception cannot pass through the reader, so the interpreter raises it again once the
/// reader has returned.
fn check_signals(py: Python<'_>) -> Result<(), String> {
    py.check_signals().map_err(|error| {
        let text = format!("reading the table was interrupted by {error}");
        // SAFETY: it may be called at any time. The callback takes over the reference, which leaks if the queue is full.
        unsafe { ffi::Py_AddPendingCall(Some(raise), error.into_value(py).into_ptr().cast()) };
        text
    })
}

extern "C" fn raise(exception: *mut c_void) -> c_int {
    let exception = exception.cast::<ffi::PyObject>();
    // SAFETY: a pending call runs with the interpreter, and `check_signals` has passed an owned reference to an exception.
    unsafe {
        ffi::PyErr_SetObject(ffi::Py_TYPE(exception).cast(), exception);
        ffi::Py_DecRef(exception);
    }
    -1
}

/// # Safety
/// As for all callbacks: `stream` was made by [`export`], has not been released, and no other thread is in a callback of it.
/// `out` has room for its struct.
unsafe extern "C" fn get_schema(stream: *mut ArrowArrayStream, out: *mut ArrowSchema) -> c_int {
    // SAFETY: see above.
    let state = unsafe { &*(*stream).private_data.cast::<StreamState>() };
    let (schema, _) = state.header.to_arrow(&state.scales).expect("`export` has converted the header");
    // SAFETY: see above.
    unsafe { out.write(schema) };
    0
}

/// # Safety
/// See [`get_schema`].
unsafe extern "C" fn get_next(stream: *mut ArrowArrayStream, out: *mut ArrowArray) -> c_int {
    // SAFETY: see above.
    let state = unsafe { &mut *(*stream).private_data.cast::<StreamState>() };
    let rows = state.next();
    let convert = |rows: Rows| rows.to_arrow(&state.scales).map_err(|why| why.to_string());
    match rows.and_then(|rows| rows.map(convert).transpose()) {
        // SAFETY: see above.
        Ok(Some((_, array))) => unsafe { out.write(array) },
        // SAFETY: see above. An array of zeros is a released one, which marks the end.
        Ok(None) => unsafe { out.write_bytes(0, 1) },
        Err(text) => {
            state.error = CString::new(text.replace('\0', "")).ok();
            return EIO;
        }
    }
    0
}

/// # Safety
/// See [`get_schema`].
unsafe extern "C" fn get_last_error(stream: *mut ArrowArrayStream) -> *const c_char {
    // SAFETY: see above.
    unsafe { &(*(*stream).private_data.cast::<StreamState>()).error }.as_ref().map_or(ptr::null(), |text| text.as_ptr())
}

/// # Safety
/// See [`get_schema`].
unsafe extern "C" fn release(stream: *mut ArrowArrayStream) {
    // SAFETY: such a struct is the only owner of its box.
    unsafe {
        drop(Box::from_raw((*stream).private_data.cast::<StreamState>()));
        (*stream).release = None;
    }
}

impl Drop for ArrowArrayStream {
    fn drop(&mut self) {
        if let Some(release) = self.release {
            // SAFETY: a reader that releases or moves the stream clears its callback.
            unsafe { release(self) }
        }
    }
}
