//! Calls the conversions of `ringhold/_scalars.py`, for values that are not plain Python numbers.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyString, PyType};
use ringhold_actor::decimal::Decimal;
use ringhold_actor::plain::Plain;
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

/// Converts a time, or its text, to microseconds, or a date to days. The inner error is a suggestion for the user.
pub fn count(kind: Kind, value: &Bound<'_, PyAny>) -> PyResult<Result<i64, String>> {
    if let Ok(text) = value.cast::<PyString>() {
        return Ok(kind.parse(&text.to_string_lossy()));
    }
    let function = match kind {
        Kind::Timestamp => "timestamp_micros",
        Kind::Duration => "duration_micros",
        Kind::Date => "date_days",
    };
    let converted = call(function, value)?;
    if converted.is_instance_of::<PyString>() { converted.extract().map(Err) } else { converted.extract().map(Ok) }
}

/// Creates a `datetime`, a `timedelta` or a `date`. A time outside Python's years 1 to 9999 becomes text.
pub fn time(py: Python<'_>, kind: Kind, count: i64) -> PyResult<Bound<'_, PyAny>> {
    let function = match kind {
        Kind::Timestamp => intern!(py, "timestamp"),
        Kind::Duration => intern!(py, "duration"),
        Kind::Date => intern!(py, "date"),
    };
    let time = module(py)?.call_method1(function, (count,))?;
    Ok(if time.is_none() { PyString::new(py, &kind.format(count)).into_any() } else { time })
}

fn decimal_class(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    CLASS.import(py, "decimal", "Decimal")
}

/// Creates Python's `Decimal`.
pub fn decimal(py: Python<'_>, value: Decimal) -> PyResult<Bound<'_, PyAny>> {
    decimal_class(py)?.call1((value.to_string(),))
}

/// Converts a `Decimal`, an integer or text. The inner error is a suggestion for the user.
pub fn exact_decimal(value: &Bound<'_, PyAny>) -> PyResult<Result<Decimal, String>> {
    let parsed = if value.is_instance_of::<PyString>() || value.is_instance(decimal_class(value.py())?)? {
        value.str()?.to_string_lossy().parse()
    } else if let Ok(whole) = value.extract::<i128>()
        && !value.is_instance_of::<PyBool>()
    {
        Decimal::from_digits(whole < 0, whole.unsigned_abs(), 0)
    } else {
        return Ok(Err("pass a Decimal, an integer or text, because a float is not exact".into()));
    };
    Ok(parsed.map_err(|why| why.to_string()))
}

/// Converts the bytes of an array of decimals.
#[pyfunction]
pub fn decimals<'py>(py: Python<'py>, bytes: &[u8]) -> PyResult<Vec<Bound<'py, PyAny>>> {
    bytes
        .as_chunks::<{ Decimal::SIZE }>()
        .0
        .iter()
        .filter_map(|bytes| Decimal::from_bytes(bytes))
        .map(|value| decimal(py, value))
        .collect()
}
