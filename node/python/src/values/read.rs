//! Makes Python values of bytes that their type accepts.

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyList, PySet, PyTuple};
use ringhold_actor::id::ActorId;
use ringhold_actor::id::reserved::FAILED_TIMERS;
use ringhold_actor::json::TypeNames;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::growing::string_at;
use ringhold_actor::schema::{Field, ScalarValue, Shape, Type};

use super::{classes, scalars};

const ACCEPTED: &str = "the type has accepted these bytes";

pub fn value<'py>(py: Python<'py>, ty: &Type, bytes: &[u8], names: &TypeNames) -> PyResult<Bound<'py, PyAny>> {
    let at = |ty: &Type, offset: usize| value(py, ty, &bytes[offset..], names);
    let all = |fields: &[Field]| {
        let values: PyResult<Vec<_>> = fields.iter().map(|field| at(&field.ty, field.offset as usize)).collect();
        PyTuple::new(py, values?)
    };
    match ty.shape() {
        Shape::Scalar(scalar) => match scalar.read(bytes).expect(ACCEPTED) {
            ScalarValue::Bool(flag) => flag.into_bound_py_any(py),
            ScalarValue::Unsigned(number) => number.into_bound_py_any(py),
            ScalarValue::Signed(number) => number.into_bound_py_any(py),
            ScalarValue::F32(number) => number.into_bound_py_any(py),
            ScalarValue::F64(number) => number.into_bound_py_any(py),
        },
        Shape::ActorId => match get::<ActorId>(bytes) {
            id if id == ActorId::default() || id.type_id == FAILED_TIMERS => Ok(py.None().into_bound(py)),
            id => classes::actor_id(py)?.call1((names.name(id.type_id), id.key.0)),
        },
        Shape::Array(item, length) => list(py, (0..length).map(|index| at(item, index * item.size()))),
        Shape::Text(capacity) => {
            let text = bytes[..capacity].split(|byte| *byte == 0).next().unwrap_or_default();
            String::from_utf8_lossy(text).into_bound_py_any(py)
        }
        Shape::String => String::from_utf8_lossy(string_at(bytes)).into_bound_py_any(py),
        Shape::Time(kind) => scalars::time(py, kind, get(bytes)),
        Shape::Decimal => scalars::decimal(py, get(bytes)),
        Shape::Set(layout) => {
            let set = PySet::empty(py)?;
            layout
                .slots(bytes)
                .try_for_each(|slot| set.add(at(layout.columns[0].1, layout.offset(bytes, 0, slot))?))?;
            Ok(set.into_any())
        }
        Shape::Ring(layout) => {
            list(py, layout.slots(bytes).map(|slot| at(layout.columns[0].1, layout.offset(bytes, 0, slot))))
        }
        Shape::Map(layout) => {
            let cell = |column: usize, slot: usize| at(layout.columns[column].1, layout.offset(bytes, column, slot));
            let map = PyDict::new(py);
            layout.slots(bytes).try_for_each(|slot| map.set_item(cell(0, slot)?, cell(1, slot)?))?;
            Ok(map.into_any())
        }
        Shape::Tuple(items) => Ok(all(items)?.into_any()),
        Shape::Struct(s) => {
            // A state's name ends with the type of its key.
            let name = s.name.split('<').next().unwrap_or_default();
            classes::record(py, "", name, &s.fields)?.call1(all(&s.fields)?)
        }
        Shape::Option(_) if get::<u32>(bytes) == 0 => Ok(py.None().into_bound(py)),
        // A nested `Option` keeps its `Some`, or `None` would have two meanings.
        Shape::Option(some) if some.ty.is_option() => {
            let fields = std::slice::from_ref(some);
            classes::record(py, &ty.name(), "Some", fields)?.call1(all(fields)?)
        }
        Shape::Option(some) => at(&some.ty, some.offset as usize),
        Shape::Enum(e) => {
            let variant = &e.variants[get::<u32>(bytes) as usize];
            classes::record(py, &e.name, &variant.name, &variant.fields)?.call1(all(&variant.fields)?)
        }
    }
}

fn list<'py>(py: Python<'py>, items: impl Iterator<Item = PyResult<Bound<'py, PyAny>>>) -> PyResult<Bound<'py, PyAny>> {
    Ok(PyList::new(py, items.collect::<PyResult<Vec<_>>>()?)?.into_any())
}

fn get<T: Plain>(bytes: &[u8]) -> T {
    T::from_bytes(bytes).expect(ACCEPTED)
}
