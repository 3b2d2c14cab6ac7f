//! A batch of rows, as Arrow's capsules or as dicts with the same values.

use std::sync::Arc;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyCapsule, PyDict, PyList, PyString};
use ringhold_actor::id::KeyType;
use ringhold_client::client::{
    self, ArrowArray, ArrowSchema, Code, Column, DataType, Primitive, Scales, Selection, TooManyDigits,
};

use super::stream;
use crate::errors;
use crate::values::{keys, scalars};

#[pyclass(frozen, module = "ringhold._native")]
#[derive(Clone)]
pub struct Rows(pub client::Rows);

impl Rows {
    pub fn none(selection: &Arc<Selection>) -> Rows {
        Rows(client::Rows::empty(selection.clone()))
    }

    /// Exports the rows. Their decimals get the places of `scales`, or more if they need them.
    pub fn to_arrow(&self, scales: &Scales) -> Result<(ArrowSchema, ArrowArray), TooManyDigits> {
        let mut columns = self.0.columns();
        columns.scale_decimals(scales)?;
        Ok(columns.into_arrow())
    }

    /// Returns the capsules of a schema and of an array. A capsule releases its struct unless a reader has moved that out.
    pub fn capsules<'py>(
        &self,
        py: Python<'py>,
        scales: &Scales,
    ) -> PyResult<(Bound<'py, PyCapsule>, Bound<'py, PyCapsule>)> {
        let (schema, array) =
            self.to_arrow(scales).map_err(|why| errors::coded(py, Code::InvalidArgument, why.to_string()))?;
        let schema = PyCapsule::new_with_value(py, schema, c"arrow_schema")?;
        Ok((schema, PyCapsule::new_with_value(py, array, c"arrow_array")?))
    }
}

#[pymethods]
impl Rows {
    fn __len__(&self) -> usize {
        self.0.len()
    }

    fn names(&self) -> Vec<&str> {
        self.0.selection().names()
    }

    fn dicts<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyDict>>> {
        let columns = self.0.columns();
        let named: Vec<_> = columns.iter().map(|column| (PyString::new(py, column.name()), column)).collect();
        let is_untyped = self.0.selection().key_type() == KeyType::Untyped;
        let key_at = columns.iter().position(|column| is_untyped && column.name() == "_key");
        let dict_at = |row| {
            let dict = PyDict::new(py);
            for (at, (name, column)) in named.iter().enumerate() {
                let cell = if Some(at) == key_at { keys::bits(py, self.0.key(row)) } else { value(py, column, row) };
                dict.set_item(name, cell?)?;
            }
            Ok(dict)
        };
        (0..columns.len()).map(dict_at).collect()
    }

    fn array<'py>(&self, py: Python<'py>) -> PyResult<(Bound<'py, PyCapsule>, Bound<'py, PyCapsule>)> {
        self.capsules(py, &Scales::default())
    }

    fn stream<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        let (header, mut scales) = (Rows::none(self.0.selection()), Scales::default());
        if header.0.columns().has_decimals() {
            scales.include(&self.0.columns());
        }
        stream::export(py, header, scales, stream::Source::Batch(Some(self.clone())))
    }
}

fn value<'py>(py: Python<'py>, column: &Column, at: usize) -> PyResult<Bound<'py, PyAny>> {
    fn number<T: Primitive>(column: &Column, at: usize) -> Option<T> {
        column.values().map(|values| values[at])
    }
    match column.data_type() {
        _ if column.is_null(at) => Ok(py.None().into_bound(py)),
        DataType::Bool => column.bool(at).into_bound_py_any(py),
        DataType::U8 => number::<u8>(column, at).into_bound_py_any(py),
        DataType::U16 => number::<u16>(column, at).into_bound_py_any(py),
        DataType::U32 => number::<u32>(column, at).into_bound_py_any(py),
        DataType::U64 => number::<u64>(column, at).into_bound_py_any(py),
        DataType::I8 => number::<i8>(column, at).into_bound_py_any(py),
        DataType::I16 => number::<i16>(column, at).into_bound_py_any(py),
        DataType::I32 | DataType::I64 => {
            match (column.time(), number::<i64>(column, at).or_else(|| number::<i32>(column, at).map(i64::from))) {
                (Some(kind), Some(count)) => scalars::time(py, kind, count),
                (_, plain) => plain.into_bound_py_any(py),
            }
        }
        DataType::F32 => number::<f32>(column, at).into_bound_py_any(py),
        DataType::F64 => number::<f64>(column, at).into_bound_py_any(py),
        DataType::Decimal | DataType::ScaledDecimal(_) => {
            scalars::decimal(py, column.decimal(at).expect("only Arrow gets scaled decimals"))
        }
        DataType::Text => column.text(at).into_bound_py_any(py),
        DataType::List | DataType::FixedSizeList(_) => {
            let (list, items) = (PyList::empty(py), &column.children()[0]);
            column.items(at).into_iter().flatten().try_for_each(|item| list.append(value(py, items, item)?))?;
            Ok(list.into_any())
        }
        DataType::Struct => {
            let dict = PyDict::new(py);
            column.children().iter().try_for_each(|child| dict.set_item(child.name(), value(py, child, at)?))?;
            Ok(dict.into_any())
        }
    }
}
