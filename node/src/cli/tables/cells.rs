//! Rows of actors as text for people.

use ringhold_actor::json::TypeNames;
use ringhold_table::Rows;
use serde_json::Value;
use unicode_width::UnicodeWidthStr;

use crate::columns::{line, printable};

/// The longest array or struct in a cell; the other formats have all of it.
const NESTED_CHARS_MAX: usize = 60;

/// Writes a value as it is, or the beginning of a long array or struct.
pub fn cell(value: &Value) -> String {
    match value {
        Value::String(text) => printable(text),
        Value::Null => "-".into(),
        other => {
            let text = printable(&other.to_string());
            match text.char_indices().nth(NESTED_CHARS_MAX) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text,
            }
        }
    }
}

/// A table that is printed as its rows arrive. Its columns are as wide as the widest cell so far.
pub struct Aligned {
    columns: Vec<Column>,
    /// Rows that have not been printed, at first with the heading.
    waiting: Vec<Vec<String>>,
}

struct Column {
    /// The column's index among the values of a row; `None` for the key as users type it.
    value: Option<usize>,
    width: usize,
    is_number: bool,
}

impl Aligned {
    /// Begins a table of these columns. Unless the user has chosen them, `_key` stands for `_name` too.
    pub fn new(names: &[&str], are_chosen: bool) -> Aligned {
        let has_name = are_chosen && names.contains(&"_name");
        let shown = || names.iter().enumerate().filter(|(_, name)| are_chosen || **name != "_name");
        let columns = shown().map(|(at, name)| {
            let is_typed = *name == "_name" || *name == "_key" && !has_name;
            Column { value: (!is_typed).then_some(at), width: 0, is_number: false }
        });
        Aligned { columns: columns.collect(), waiting: vec![shown().map(|(_, name)| name.to_string()).collect()] }
    }

    pub fn add(&mut self, rows: &Rows, names: &TypeNames) {
        for at in 0..rows.len() {
            let values = rows.values(at, names);
            let cells = self.columns.iter_mut().map(|column| match column.value {
                None => rows.full_key(at).to_string(),
                Some(value) => {
                    column.is_number |= values[value].is_number();
                    cell(&values[value])
                }
            });
            self.waiting.push(cells.collect());
        }
    }

    /// Returns how many lines have not been printed.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Writes the lines that have not been printed.
    pub fn write(&mut self, out: &mut Vec<u8>) {
        for (column, cell) in self.waiting.iter().flat_map(|row| row.iter().enumerate()) {
            self.columns[column].width = self.columns[column].width.max(cell.width());
        }
        for row in self.waiting.drain(..) {
            out.extend(line(&row, self.columns.iter().map(|column| (column.width, column.is_number))).as_bytes());
        }
    }
}
