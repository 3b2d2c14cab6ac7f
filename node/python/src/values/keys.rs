//! Keys as Python gives them, for each type of keys.

use std::ffi::CString;
use std::sync::{Mutex, PoisonError};

use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyUserWarning;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyBool, PyBytes, PyInt, PyString, PyType};
use ringhold_actor::id::{self, Form, FullKey, KeyType, NameBuffer, TypeId, UntypedKey};
use ringhold_actor::schema::Schema;

use super::write::Mismatch;
use super::{checked_key, classes, name_of};

/// How tables mark an untyped name that other interfaces would read as another key.
pub const NAME_PREFIX: &str = "name:";
/// Points a warning at the caller of `actors[key]` or of a batch, two frames of the package below it.
const STACK_LEVEL: i32 = 3;

/// A key that its actor type has accepted.
#[pyclass(frozen, module = "ringhold._native")]
pub struct Key(pub FullKey);

#[pymethods]
impl Key {
    /// The number, or the hash of the text.
    #[getter]
    fn number(&self) -> u64 {
        self.0.key.0
    }

    /// The `int` or `str` that names the actor.
    #[getter]
    pub fn value(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let is_untyped = self.0.key_type() == KeyType::Untyped;
        let name = if is_untyped { name_of(self.0.untyped()) } else { self.0.text().map(String::from) };
        match (name, is_untyped && self.0.form() == Form::Unknown) {
            (Some(name), true) => classes::guessed_name(py)?.call1((name,)).map(Bound::unbind),
            (Some(name), false) => name.into_py_any(py),
            (None, true) => bits(py, self.0.key).map(Bound::unbind),
            (None, false) => self.0.key.0.into_py_any(py),
        }
    }
}

/// Returns an `int` that reaches the actor with these bits, whether it has a name or a number.
pub fn bits(py: Python<'_>, key: id::Key) -> PyResult<Bound<'_, PyAny>> {
    match Form::of_number(key) {
        Form::Unknown => key.0.into_bound_py_any(py),
        _ => classes::bits(py)?.call1((key.0,)),
    }
}

/// Returns whether a key was made from bits alone, by [`bits`] or as a guess.
fn has_no_form(value: &Bound<'_, PyAny>) -> PyResult<bool> {
    let is_plain = value.is_exact_instance_of::<PyInt>() || value.is_exact_instance_of::<PyString>();
    Ok(!is_plain
        && (value.is_instance(classes::bits(value.py())?)? || value.is_instance(classes::guessed_name(value.py())?)?))
}

/// Reads a key of this actor type, and warns if it is an ambiguous name.
pub fn of_schema(schema: &Schema, value: &Bound<'_, PyAny>) -> PyResult<FullKey> {
    let key = typed(schema.key_type(), value).map_err(|mismatch| mismatch.raise(value.py(), ""))?;
    if key.key_type() == KeyType::Untyped && is_text(value) && is_ambiguous(key.key) {
        warn(value.py(), schema, key.key)?;
    }
    Ok(key)
}

/// Reads the 64 bits of a key, which may also be given as the hash of a `Text` or `Uuid` key.
pub fn routed(of: KeyType, value: &Bound<'_, PyAny>) -> PyResult<id::Key> {
    let of = if of.is_stored() && value.extract::<u64>().is_ok() { KeyType::U64 } else { of };
    typed(of, value).map(|key| key.key).map_err(|mismatch| mismatch.raise(value.py(), ""))
}

pub(super) fn typed(of: KeyType, value: &Bound<'_, PyAny>) -> Result<FullKey, Mismatch> {
    if of == KeyType::Untyped {
        let untyped = checked_key(value)?;
        return Ok(if has_no_form(value)? { of.without_text(untyped.key) } else { untyped.into() });
    }
    let wrong = || Mismatch::of(format!("a key of the type `{of}`"), value);
    let read = match text(value)? {
        Some(text) => of.parse(&text),
        None if value.is_instance_of::<PyBool>() => return Err(wrong()),
        None => of.number(value.extract::<u64>().map_err(|error| Mismatch::unless_raised(error, value, wrong))?),
    };
    read.map_err(|why| wrong().hint(why))
}

/// Returns the text of a `str`, of `bytes` in UTF-8, or of a `uuid.UUID`.
pub(super) fn text(value: &Bound<'_, PyAny>) -> PyResult<Option<String>> {
    static UUID: PyOnceLock<Py<PyType>> = PyOnceLock::new();
    Ok(match (value.cast::<PyString>(), value.cast::<PyBytes>()) {
        (Ok(text), _) => text.to_str().ok().map(String::from),
        (_, Ok(bytes)) => str::from_utf8(bytes.as_bytes()).ok().map(String::from),
        _ if value.is_instance(UUID.import(value.py(), "uuid", "UUID")?.as_any())? => Some(value.str()?.to_string()),
        _ => None,
    })
}

pub fn is_text(value: &Bound<'_, PyAny>) -> bool {
    value.is_instance_of::<PyString>() || value.is_instance_of::<PyBytes>()
}

/// Returns whether tables, HTTP or the command line would spell this untyped name differently.
pub fn is_ambiguous(name: id::Key) -> bool {
    UntypedKey { key: name, form: Form::Name }
        .shown_name(&mut NameBuffer::default())
        .is_none_or(|shown| shown.starts_with(NAME_PREFIX))
}

/// Warns of an [ambiguous](is_ambiguous) name, once for each actor type and kind of mistake.
pub fn warn(py: Python<'_>, schema: &Schema, key: id::Key) -> PyResult<()> {
    static WARNED: Mutex<Vec<(TypeId, bool)>> = Mutex::new(Vec::new());
    let warned = || WARNED.lock().unwrap_or_else(PoisonError::into_inner);
    let bytes = key.0.to_le_bytes();
    let name = String::from_utf8_lossy(&bytes);
    let name = name.trim_end_matches('\0');
    let case = (schema.type_id(), name.starts_with(NAME_PREFIX));
    if warned().contains(&case) {
        return Ok(());
    }
    let problem = match name.strip_prefix(NAME_PREFIX) {
        Some(rest) => format!("Python takes it literally. If it comes from a table, pass {rest:?}"),
        None => {
            format!("HTTP and the command line need `{NAME_PREFIX}{name}` for this actor, and `_name` has that prefix")
        }
    };
    let message = format!(
        "the key {name:?} of `{}` is ambiguous: {problem}. Declare the type's key, as in #[ringhold::actor(key = Text<32>)]",
        schema.name
    );
    PyErr::warn(py, py.get_type::<PyUserWarning>().as_any(), &CString::new(message)?, STACK_LEVEL)?;
    // A warning that a filter has turned into an exception is raised every time.
    warned().push(case);
    Ok(())
}
