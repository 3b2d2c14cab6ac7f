//! Where the values of a field, or the keys, come from.

use pyo3::prelude::*;
use pyo3::types::PyList;
use ringhold_actor::id::Key;
use ringhold_actor::json;
use ringhold_actor::schema::Out;

use super::array::{Cell, Column};
use super::target::{Flaw, Target, UNTYPED_BYTES, read_untyped};
use super::times::TimeUnit;
use super::{arrow, buffer};
use crate::errors;
use crate::values::keys::is_ambiguous;

/// How many rows are converted or checked between two checks for signals.
pub const ROWS_AT_ONCE: usize = 1 << 16;

/// A `Column` of `ringhold/_batch.py`.
#[derive(FromPyObject)]
pub struct Input<'py> {
    pub array: Bound<'py, PyAny>,
    to_list: Bound<'py, PyAny>,
    pub may_be_value: bool,
    time_format: Option<String>,
}

/// A value of `size` bytes for each row.
pub struct Source {
    /// The name in error messages.
    pub path: String,
    expected: String,
    pub size: usize,
    pub rows: usize,
    values: Values,
}

enum Values {
    InPlace(Column, Target),
    /// The values, and then their tails.
    Converted(Vec<u8>),
}

impl Source {
    /// Reads the input in place if it is an array and there is a `target`. Otherwise `convert` checks and writes each of its values.
    pub fn new(
        input: &Input<'_>,
        (path, expected): (String, String),
        (target, size): (Option<Target>, usize),
        convert: impl Fn(&Bound<'_, PyAny>, &mut Out<'_>) -> PyResult<()>,
    ) -> PyResult<Source> {
        if let Some(target) = target
            && let Some(column) = input.column()?
        {
            return Ok(Source { path, expected, size, rows: column.rows(), values: Values::InPlace(column, target) });
        }
        let (py, list) = (input.array.py(), input.to_list.call0()?.cast_into::<PyList>()?);
        let rows = list.len();
        let mut bytes = vec![0; rows * size];
        for (row, value) in list.iter().take(rows).enumerate() {
            convert(&value, &mut Out::unlimited(&mut bytes, row * size))
                .map_err(|error| in_row(py, error, &path, row))?;
            if row % ROWS_AT_ONCE == 0 {
                py.check_signals()?;
            }
        }
        Ok(Source { path, expected, size, rows, values: Values::Converted(bytes) })
    }

    /// Checks and copies all values, so that later changes of the array have no effect.
    pub fn copied(self, py: Python<'_>) -> PyResult<Source> {
        if matches!(self.values, Values::Converted(_)) {
            return Ok(self);
        }
        let mut bytes = vec![0; self.rows * self.size];
        for first in (0..self.rows).step_by(ROWS_AT_ONCE) {
            let copy =
                |row: usize| self.write(row, &mut bytes[row * self.size..][..self.size]).map_err(|flaw| (row, flaw));
            let mut rows = first..self.rows.min(first + ROWS_AT_ONCE);
            py.detach(|| rows.try_for_each(copy)).map_err(|(row, flaw)| self.error(py, row, *flaw))?;
            py.check_signals()?;
        }
        Ok(Source { values: Values::Converted(bytes), ..self })
    }

    /// Returns a value of a source that was [copied](Source::copied).
    pub fn copy_of(&self, row: usize) -> &[u8] {
        let Values::Converted(bytes) = &self.values else { unreachable!("the source was copied") };
        &bytes[row * self.size..][..self.size]
    }

    /// Returns a value that grows, and all that follows it. Such values are always converted.
    pub fn with_tail(&self, row: usize) -> &[u8] {
        let Values::Converted(bytes) = &self.values else { unreachable!("no array has such values") };
        &bytes[row * self.size..]
    }

    /// Returns the first ambiguous name in an array of untyped keys that is read in place.
    pub fn ambiguous_name(&self) -> Option<Key> {
        let Values::InPlace(column, target) = &self.values else { return None };
        let texts = (0..self.rows).map(|row| column.get(row)).take_while(|cell| matches!(cell, Cell::Text(_)));
        let mut names = texts.filter_map(|cell| {
            let mut key = [0; UNTYPED_BYTES];
            target.write(cell, &mut key).ok().map(|()| read_untyped(key).key)
        });
        names.find(|name| is_ambiguous(*name))
    }

    /// Returns whether [`Source::write`] is known to succeed for every row.
    pub fn is_checked(&self) -> bool {
        match &self.values {
            Values::InPlace(column, target) => column.item().is_some_and(|item| target.takes_all(item)),
            Values::Converted(_) => true,
        }
    }

    /// Writes the value of a row to `out` as [`Target::write`] does.
    #[inline(always)]
    pub fn write(&self, row: usize, out: &mut [u8]) -> Result<(), Box<Flaw>> {
        match &self.values {
            Values::InPlace(column, target) => return target.write(column.get(row), out),
            Values::Converted(bytes) => out.copy_from_slice(&bytes[row * self.size..][..self.size]),
        }
        Ok(())
    }

    pub fn error(&self, py: Python<'_>, row: usize, flaw: Flaw) -> PyErr {
        let path = flaw.within.iter().fold(self.path.clone(), |path, index| format!("{path}[{index}]"));
        let error = json::Error { path, expected: self.expected.clone(), found: flaw.found, hint: flaw.hint };
        errors::message_error(py, format!("row {row}: {error}"), &error.path, Some(row), &error.expected)
    }
}

impl Input<'_> {
    fn column(&self) -> PyResult<Option<Column>> {
        let time = self.time_format.as_deref().and_then(TimeUnit::of_numpy);
        buffer::column(&self.array, time)?.map_or_else(|| arrow::column(&self.array), |column| Ok(Some(column)))
    }
}

/// Adds the row to a `MessageError`, and the path if it has none.
fn in_row(py: Python<'_>, error: PyErr, outer: &str, row: usize) -> PyErr {
    let part = |name| error.value(py).getattr(name).and_then(|part| part.extract::<String>());
    let (Ok(path), Ok(expected)) = (part("path"), part("expected")) else { return error };
    let path = if path.is_empty() { outer } else { &path };
    errors::message_error(py, format!("row {row}: {}", error.value(py)), path, Some(row), &expected)
}
