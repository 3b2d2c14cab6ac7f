//! Makes Python values of bytes that their type accepts.

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PyTuple};
use ringhold_actor::collections::Shape;
use ringhold_actor::id::ActorId;
use ringhold_actor::json::TypeNames;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Field, Type};

use super::classes;

pub fn value<'py>(py: Python<'py>, ty: &Type, bytes: &[u8], names: &TypeNames) -> PyResult<Bound<'py, PyAny>> {
    let at = |ty: &Type, offset: usize| value(py, ty, &bytes[offset..], names);
    let all = |fields: &[Field]| {
        let values: PyResult<Vec<_>> = fields.iter().map(|field| at(&field.ty, field.offset as usize)).collect();
        PyTuple::new(py, values?)
    };
    match ty {
        Type::Bool => (bytes[0] == 1).into_bound_py_any(py),
        Type::U8 => get::<u8>(bytes).into_bound_py_any(py),
        Type::U16 => get::<u16>(bytes).into_bound_py_any(py),
        Type::U32 => get::<u32>(bytes).into_bound_py_any(py),
        Type::U64 => get::<u64>(bytes).into_bound_py_any(py),
        Type::I8 => get::<i8>(bytes).into_bound_py_any(py),
        Type::I16 => get::<i16>(bytes).into_bound_py_any(py),
        Type::I32 => get::<i32>(bytes).into_bound_py_any(py),
        Type::I64 => get::<i64>(bytes).into_bound_py_any(py),
        Type::F32 => get::<f32>(bytes).into_bound_py_any(py),
        Type::F64 => get::<f64>(bytes).into_bound_py_any(py),
        Type::ActorId => match get::<ActorId>(bytes) {
            id if id == ActorId::default() => Ok(py.None().into_bound(py)),
            id => classes::actor_id(py)?.call1((names.name(id.type_id), id.key.0)),
        },
        Type::Array(item, length) => list(py, (0..*length as usize).map(|index| at(item, index * item.size()))),
        Type::Struct(s) if let Some(capacity) = s.text_bytes() => {
            let text = bytes[..capacity].split(|byte| *byte == 0).next().unwrap_or_default();
            String::from_utf8_lossy(text).into_bound_py_any(py)
        }
        Type::Struct(s) if let Some(shape) = Shape::of(s) => {
            let cell = |column: usize, slot: usize| at(shape.columns[column].1, shape.offset(column, slot));
            if !shape.is_map() {
                return list(py, shape.slots(bytes).map(|slot| cell(0, slot)));
            }
            let map = PyDict::new(py);
            shape.slots(bytes).try_for_each(|slot| map.set_item(cell(0, slot)?, cell(1, slot)?))?;
            Ok(map.into_any())
        }
        Type::Struct(s) if s.is_tuple() => Ok(all(&s.fields)?.into_any()),
        Type::Struct(s) => classes::record(py, "", &s.name, &s.fields)?.call1(all(&s.fields)?),
        Type::Enum(e) => {
            let variant = &e.variants[get::<u32>(bytes) as usize];
            let fields = all(&variant.fields)?;
            match e.optional() {
                Some(_) if fields.is_empty() => Ok(py.None().into_bound(py)),
                Some(held) if !is_option(&held.ty) => fields.get_item(0),
                _ => classes::record(py, &e.name, &variant.name, &variant.fields)?.call1(fields),
            }
        }
    }
}

/// Returns whether it is an `Option`. Within another it needs `Some`, or `None` would have two meanings.
fn is_option(ty: &Type) -> bool {
    matches!(ty, Type::Enum(e) if e.optional().is_some())
}

fn list<'py>(py: Python<'py>, items: impl Iterator<Item = PyResult<Bound<'py, PyAny>>>) -> PyResult<Bound<'py, PyAny>> {
    Ok(PyList::new(py, items.collect::<PyResult<Vec<_>>>()?)?.into_any())
}

fn get<T: Plain>(bytes: &[u8]) -> T {
    T::from_bytes(bytes).expect("accepted bytes hold a value of every part")
}
