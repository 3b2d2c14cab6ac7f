//! Calls the conversions of `ringhold/_scalars.py`, for values that are not plain Python numbers.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::PyString;
use ringhold_actor::time::Kind;

fn call<'py>(function: &str, value: &Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>> {
    module(value.py())?.call_method1(function, (value,))
}

fn module(py: Python<'_>) -> PyResult<&Bound<'_, PyAny>> {
    static MODULE: PyOnceLock<Py<PyAny>> = PyOnceLock::new();
    MODULE.import(py, "ringhold", "_scalars")
}

/// Returns the integer that a float or a decimal stands for exactly.
pub fn whole_number(value: &Bound<'_, PyAny>) -> PyResult<Option<i128>> {
    call("whole_number", value)?.extract()
}

/// Returns whether this is NaN, or the missing value of pandas or NumPy.
pub fn is_missing(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    call("is_missing", value)?.is_truthy()
}

/// Returns whether this is one of NumPy's times, which `float()` can turn into a count of an arbitrary unit.
pub fn is_numpy_time(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    call("is_numpy_time", value)?.is_truthy()
}

/// Converts a time, or its text, to microseconds. The inner error is a suggestion for the user.
pub fn micros(kind: Kind, value: &Bound<'_, PyAny>) -> PyResult<Result<i64, String>> {
    if let Ok(text) = value.cast::<PyString>() {
        return Ok(kind.parse(&text.to_string_lossy()));
    }
    let converted = call(if kind == Kind::Timestamp { "timestamp_micros" } else { "duration_micros" }, value)?;
    if converted.is_instance_of::<PyString>() { converted.extract().map(Err) } else { converted.extract().map(Ok) }
}

/// Creates a `datetime` or a `timedelta`. A timestamp outside Python's years 1 to 9999 becomes text.
pub fn time(py: Python<'_>, kind: Kind, micros: i64) -> PyResult<Bound<'_, PyAny>> {
    let function = if kind == Kind::Timestamp { intern!(py, "timestamp") } else { intern!(py, "duration") };
    let time = module(py)?.call_method1(function, (micros,))?;
    Ok(if time.is_none() { PyString::new(py, &kind.format(micros)).into_any() } else { time })
}
