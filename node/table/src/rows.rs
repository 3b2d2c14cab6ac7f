//! A batch of packed rows, and the formats that it can be read in.

use std::fmt;
use std::sync::Arc;

use ringhold_actor::id::{FullKey, Key, NameBuffer};
use ringhold_actor::json::TypeNames;
use serde_json::Value;

use crate::cell::Cell;
use crate::columns::Columns;
use crate::csv::CsvText;
use crate::path::Kind;
use crate::selection::Selection;
use crate::{Row, csv, key_at};

/// Rows as [`Selection::pack`] wrote them, one after another.
///
/// Methods that take the position of a row panic unless it is below [`Rows::len`].
#[derive(Clone)]
pub struct Rows {
    selection: Arc<Selection>,
    bytes: Vec<u8>,
    /// The end of each row, if rows have tails.
    ends: Vec<usize>,
}

impl Rows {
    /// Wraps packed rows. Returns `None` if the bytes end in the middle of a row, or a column has no fixed size.
    pub fn new(selection: Arc<Selection>, bytes: Vec<u8>) -> Option<Rows> {
        let are_whole = !selection.grows && bytes.len().is_multiple_of(selection.row_bytes());
        are_whole.then_some(Rows { selection, bytes, ends: Vec::new() })
    }

    /// Returns a batch without rows.
    pub fn empty(selection: Arc<Selection>) -> Rows {
        Rows { selection, bytes: Vec::new(), ends: Vec::new() }
    }

    /// Appends the selected parts of a row.
    ///
    /// # Panics
    /// As [`Selection::pack`].
    pub fn push(&mut self, row: &Row) {
        self.selection.pack(row, &mut self.bytes);
        self.ends.extend(self.selection.grows.then_some(self.bytes.len()));
    }

    pub(crate) fn push_with<T>(&mut self, append: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = append(&mut self.bytes);
        self.ends.extend(self.selection.grows.then_some(self.bytes.len()));
        result
    }

    /// Returns a batch with a copy of one row.
    pub fn only(&self, i: usize) -> Rows {
        let mut one = Rows::empty(self.selection.clone());
        one.push_with(|bytes| bytes.extend_from_slice(self.packed(i)));
        one
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        if self.selection.grows { self.ends.len() } else { self.bytes.len() / self.selection.row_bytes() }
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns the selection that the rows were packed for.
    pub fn selection(&self) -> &Arc<Selection> {
        &self.selection
    }

    /// Returns the packed rows.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns a row's key, whether or not it is a column.
    pub fn key(&self, i: usize) -> Key {
        key_at(self.packed(i), 0)
    }

    /// Returns a row's key as its user knows it. The text of a `Text` or `Uuid` key is known only if `_name` is a column.
    pub fn full_key(&self, i: usize) -> FullKey {
        let (packed, of) = (self.packed(i), self.selection.key_type());
        let name = self.selection.columns.iter().find(|column| matches!(column.kind, Kind::StoredName(_)));
        let stored = name.and_then(|column| column.locate(packed)).map(|at| &packed[at..]);
        of.with_stored(key_at(packed, 0), stored.unwrap_or_default()).with_form(self.selection.form(packed))
    }

    /// Returns a whole row, or `None` if columns were selected.
    pub fn row(&self, i: usize) -> Option<Row<'_>> {
        self.selection.unpack(self.packed(i))
    }

    /// Returns a row's value for each column, as [`ringhold_actor::json`] writes it. An invalid value is null.
    pub fn values(&self, i: usize, names: &TypeNames) -> Vec<Value> {
        let (packed, mut name) = (self.packed(i), NameBuffer::default());
        self.selection.columns.iter().map(|column| Cell::read(column, packed, names, &mut name).into_value()).collect()
    }

    /// Appends a line of CSV for each row; [`Selection::write_csv_header`] writes the line before them.
    ///
    /// Null is an empty cell, and a nested value is JSON. Text that a spreadsheet would take for a formula gets a leading
    /// apostrophe.
    pub fn write_csv(&self, names: &TypeNames, out: &mut Vec<u8>) {
        self.write_csv_with(CsvText::Escaped, names, out);
    }

    /// Like [`Rows::write_csv`], with or without the apostrophes.
    pub fn write_csv_with(&self, style: CsvText, names: &TypeNames, out: &mut Vec<u8>) {
        let mut name = NameBuffer::default();
        for packed in self.all_packed() {
            csv::write_line(&self.selection.columns, out, |column, out| {
                match (Cell::read(column, packed, names, &mut name), &column.kind) {
                    // A file without `_key` must still identify each line's actor.
                    (Cell::Json(Value::Null), Kind::Name) => csv::write_text(&key_at(packed, 0).number(), style, out),
                    (cell, _) => cell.write_csv(style, out),
                }
            });
        }
    }

    /// Appends a line for each row, with a JSON object of its columns.
    pub fn write_json_lines(&self, names: &TypeNames, out: &mut Vec<u8>) {
        let label = |(i, name)| format!("{}{}:", if i == 0 { '{' } else { ',' }, Value::from(name));
        let labels: Vec<String> = self.selection.names().into_iter().enumerate().map(label).collect();
        let mut name = NameBuffer::default();
        for packed in self.all_packed() {
            for (label, column) in labels.iter().zip(&self.selection.columns) {
                out.extend_from_slice(label.as_bytes());
                Cell::read(column, packed, names, &mut name).write_json(out);
            }
            out.extend_from_slice(b"}\n");
        }
    }

    /// Copies the rows into columns with Arrow's memory layout.
    ///
    /// # Panics
    /// If one column has 2 GiB of text, or 2³¹ items of rings or maps. A batch from a node is far smaller.
    pub fn columns(&self) -> Columns {
        Columns::build(self)
    }

    fn packed(&self, i: usize) -> &[u8] {
        assert!(i < self.len(), "row {i} of {}", self.len());
        &self.bytes[self.start(i)..self.start(i + 1)]
    }

    fn all_packed(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.len()).map(|i| &self.bytes[self.start(i)..self.start(i + 1)])
    }

    /// Returns the offset of a row, or of the end.
    #[inline]
    pub(crate) fn start(&self, i: usize) -> usize {
        if self.selection.grows && i > 0 { self.ends[i - 1] } else { i * self.selection.row_bytes() }
    }
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("len", &self.len()).field("columns", &self.selection.names()).finish()
    }
}
