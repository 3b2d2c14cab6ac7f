//! Finds the classes of `ringhold/_values.py`.

use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyType};
use ringhold_actor::schema::Field;

const MODULE: &str = "ringhold._values";

pub fn actor_id(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    CLASS.import(py, MODULE, "ActorId")
}

pub fn bits(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    CLASS.import(py, MODULE, "Bits")
}

pub fn guessed_name(py: Python<'_>) -> PyResult<&Bound<'_, PyType>> {
    static CLASS: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    CLASS.import(py, MODULE, "GuessedName")
}

/// Returns the class of a struct, whose `owner` is empty, or of a variant of the enum `owner`.
pub fn record<'py>(py: Python<'py>, owner: &str, name: &str, fields: &[Field]) -> PyResult<Bound<'py, PyAny>> {
    static CLASSES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    let mut signature = [owner, "\n", name].concat();
    fields.iter().for_each(|field| signature.extend(["\n", &field.name]));
    // The dictionary makes the classes that it lacks.
    CLASSES.import(py, MODULE, "classes")?.as_any().get_item(signature)
}

/// Returns the name and the fields of an instance of such a class, as the schema has them.
pub fn parts<'py>(value: &Bound<'py, PyAny>) -> PyResult<Option<(String, Bound<'py, PyDict>)>> {
    static RECORD: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    if !value.is_instance(RECORD.import(value.py(), MODULE, "Record")?.as_any())? {
        return Ok(None);
    }
    value.call_method0(pyo3::intern!(value.py(), "__ringhold_parts__"))?.extract().map(Some)
}
