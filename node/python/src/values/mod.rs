//! Python values to and from the layouts of a schema. `docs/python.md` has the table.

mod classes;
pub mod keys;
mod read;
pub mod scalars;
mod write;

use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyString};
use ringhold_actor::id::{Form, Key, NAME_RULE, NameBuffer, UntypedKey};
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::{Out, Type, Variant};

use crate::errors;
use write::{Mismatch, Writer};

pub const PREFIX_HINT: &str = "if it comes from a table, remove its prefix `name:`";

/// Reads an untyped key: an integer, or a name of up to eight bytes.
fn key(value: &Bound<'_, PyAny>) -> PyResult<Key> {
    checked_key(value).map(Key::from).map_err(|mismatch| mismatch.raise(value.py(), ""))
}

fn checked_key(value: &Bound<'_, PyAny>) -> Result<UntypedKey, Mismatch> {
    let wrong = || Mismatch::of("a key: a whole number from 0 to 2**64 - 1, or a name of 1 to 8 bytes", value);
    let name = match (value.cast::<PyString>(), value.cast::<PyBytes>()) {
        (Ok(name), _) => name.to_str().map_err(|_| wrong())?,
        (_, Ok(name)) => std::str::from_utf8(name.as_bytes()).map_err(|_| wrong())?,
        _ if value.is_instance_of::<PyBool>() => return Err(wrong()),
        _ => {
            return value
                .extract()
                .map(UntypedKey::number)
                .map_err(|error| Mismatch::unless_raised(error, value, wrong));
        }
    };
    UntypedKey::name(name).ok_or_else(|| match name.len() {
        0 => wrong(),
        1..=8 => wrong().hint(NAME_RULE.into()),
        _ if name.starts_with(keys::NAME_PREFIX) => wrong().hint(PREFIX_HINT.into()),
        len => wrong().hint(format!("it has {len} bytes: use ringhold.hashed(name) as the key")),
    })
}

/// Checks a value and writes it over zeros. Errors call it `path`.
pub fn write(ty: &Type, value: &Bound<'_, PyAny>, names: &TypeNames, path: &str, out: &mut Out<'_>) -> PyResult<()> {
    Writer { names }.value(ty, value, out).map_err(|mismatch| mismatch.raise(value.py(), path))
}

/// Returns whether a value is of this type.
pub fn fits(ty: &Type, value: &Bound<'_, PyAny>, names: &TypeNames) -> PyResult<bool> {
    match (Writer { names }).value(ty, value, &mut Out::new(&mut vec![0; ty.size()])) {
        Err(Mismatch::Raised(error)) => Err(error),
        written => Ok(written.is_ok()),
    }
}

/// Encodes a message that is given by its name and its fields, or as one value.
pub fn message(
    ty: &Type,
    message: &Bound<'_, PyAny>,
    fields: &Bound<'_, PyDict>,
    names: &TypeNames,
) -> PyResult<Vec<u8>> {
    let (writer, mut bytes) = (Writer { names }, vec![0; ty.size()]);
    let mut out = Out::new(&mut bytes);
    let written = match (ty, message.cast::<PyString>()) {
        (Type::Enum(messages), Ok(name)) => writer.variant(messages, &name.to_string_lossy(), fields, &mut out),
        _ if fields.is_empty() => writer.value(ty, message, &mut out),
        _ => Err(Mismatch::of("the name of a message before its fields", message)),
    };
    written.and_then(|()| Ok(out.check()?)).map(|()| bytes).map_err(|mismatch| mismatch.raise(message.py(), ""))
}

/// Decodes the value at the start of `bytes`.
pub fn read(py: Python<'_>, ty: &Type, bytes: &[u8], names: &TypeNames) -> PyResult<Py<PyAny>> {
    if !ty.accepts(bytes) {
        return Err(errors::error(py, format!("cannot decode the node's {} bytes as `{}`", bytes.len(), ty.name())));
    }
    read::value(py, ty, bytes, names).map(Bound::unbind)
}

/// Returns the class of the values of an enum's variant.
pub fn variant_class<'py>(py: Python<'py>, of: &Type, variant: &Variant) -> PyResult<Bound<'py, PyAny>> {
    classes::record(py, &of.name(), &variant.name, &variant.fields)
}

/// Returns the number that a key stands for.
#[pyfunction]
pub fn key_number(value: &Bound<'_, PyAny>) -> PyResult<u64> {
    key(value).map(|key| key.0)
}

/// Returns the name that a key most likely is, or `None` if it is more likely a number.
#[pyfunction]
pub fn key_name(key: u64) -> Option<String> {
    name_of(UntypedKey { key: Key(key), form: Form::Unknown })
}

fn name_of(untyped: UntypedKey) -> Option<String> {
    untyped
        .shown_name(&mut NameBuffer::default())
        .map(|name| name.strip_prefix(keys::NAME_PREFIX).unwrap_or(name).into())
}

/// Returns the key for text of any length: its 64-bit FNV-1a hash, as `Key::hashed` in Rust and `hash:TEXT` on the command line.
#[pyfunction]
#[pyo3(signature = (text, /))]
pub fn hashed(text: &str) -> u64 {
    Key::hashed(text).0
}
