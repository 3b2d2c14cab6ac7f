//! Reads CSV as people and spreadsheets save it: with any common delimiter, and with other lines above the header.

use std::borrow::Cow;
use std::ops::ControlFlow;

use csv::{Reader, ReaderBuilder, StringRecord};

use super::input::{Cell, Place, Problem, Record};

const DELIMITERS: [u8; 4] = *b",;\t|";
/// How many lines that are not blank may be the header, and how long it may be.
const HEADER_LINES_MAX: usize = 100;
const HEADER_BYTES_MAX: usize = 256 << 10;

/// The header of a file.
pub struct Header {
    pub place: Place,
    pub delimiter: u8,
    /// The names, up to the last that is not empty.
    pub columns: Vec<String>,
    /// The number of cells, including empty ones at the end.
    width: usize,
}

impl Header {
    /// Finds the first line and the delimiter with which `score` rates the names highest. The text is not blank.
    pub fn find(text: &str, score: impl Fn(&[String]) -> usize) -> Result<Header, Problem> {
        let (mut best, mut offset) = (None::<(usize, Header)>, 0);
        let starts = text.split_inclusive(['\n', '\r']).filter_map(|line| {
            offset += line.len();
            (!line.trim().is_empty()).then_some(offset - line.len())
        });
        for start in starts.take(HEADER_LINES_MAX) {
            let candidates = DELIMITERS.into_iter().rev().filter_map(|delimiter| Header::at(text, start, delimiter));
            let rated = candidates.map(|header| (score(&header.columns), header));
            if let Some((score, header)) = rated.max_by_key(|(score, header)| (*score, header.width))
                && best.as_ref().is_none_or(|(best, _)| score > *best)
            {
                best = Some((score, header));
            }
        }
        best.map(|(_, header)| header).ok_or_else(|| Place::at(0).problem("the file has no header with column names"))
    }

    fn at(text: &str, start: usize, delimiter: u8) -> Option<Header> {
        let text = &text[start..text.floor_char_boundary(start + HEADER_BYTES_MAX)];
        let mut record = StringRecord::new();
        reader(text, delimiter).read_record(&mut record).ok()?;
        let cells = cells(&record, text).ok()?;
        let mut columns: Vec<String> = cells.iter().map(|(name, _)| name.trim().into()).collect();
        columns.truncate(columns.iter().rposition(|name| !name.is_empty())? + 1);
        Some(Header { place: Place::at(start), delimiter, columns, width: cells.len() })
    }

    /// Visits the rows below the header. Skips blank rows, and repetitions of the header in concatenated files.
    pub fn each(&self, text: &str, visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>) -> Result<(), Problem> {
        let rest = &text[self.place.offset..];
        let (mut reader, mut record, mut first_width) = (reader(rest, self.delimiter), StringRecord::new(), None);
        loop {
            // The reader stops within a line end, and skips empty lines before a record.
            let raw =
                rest.get(reader.position().byte() as usize..).unwrap_or_default().trim_start_matches(['\n', '\r']);
            let place = Place::at(text.len() - raw.len());
            if !reader.read_record(&mut record).map_err(|error| place.problem(error.to_string()))? {
                return Ok(());
            }
            let is_header = place.offset == self.place.offset || self.is_repeated(&record);
            if is_header || record.iter().all(|cell| cell.trim().is_empty()) {
                continue;
            }
            let first_width = *first_width.get_or_insert(record.len());
            let cells = cells(&record, raw).and_then(|cells| self.fit(cells, first_width));
            if visit(Record { place, columns: &self.columns, cells }).is_break() {
                return Ok(());
            }
        }
    }

    fn is_repeated(&self, record: &StringRecord) -> bool {
        let names = record.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim().trim_matches('"').trim());
        record.len() == self.width && names.zip(&self.columns).all(|(name, column)| name == column)
    }

    /// Checks the number of cells. Empty cells at the end are allowed only if the header or the first row has as many,
    /// because a stray delimiter within a row also shifts an empty cell to there.
    fn fit<'a>(&self, mut cells: Vec<(Cow<'a, str>, bool)>, first_width: usize) -> Result<Vec<Cell<'a>>, String> {
        let (width, named) = (cells.len(), self.columns.len());
        if width < named {
            return Err(format!("the row has only {width} of the header's {named} cells"));
        }
        if (width != self.width && width != first_width) || cells[named..].iter().any(|(text, _)| !text.is_empty()) {
            let delimiter = char::from(self.delimiter);
            return Err(format!(
                "the row has {width} cells, but the header names {named}: put quotes around a value that contains {delimiter:?}"
            ));
        }
        cells.truncate(named);
        Ok(cells.into_iter().map(|(text, is_quoted)| Cell::Csv { text, is_quoted }).collect())
    }
}

fn reader(text: &str, delimiter: u8) -> Reader<&[u8]> {
    ReaderBuilder::new().has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes())
}

/// Returns the text of each cell, and whether it was quoted. `raw` begins with the record.
///
/// The parser accepts any quoting and does not report it. But quotes distinguish empty text from null, and a quote that
/// is not closed would swallow the following rows.
fn cells<'a>(record: &'a StringRecord, mut raw: &str) -> Result<Vec<(Cow<'a, str>, bool)>, String> {
    let mut cells = Vec::with_capacity(record.len());
    for (number, cell) in (1..).zip(record) {
        let unbalanced =
            || format!("cell {number} has a quote that is not closed: write a quote within quotes as \"\"");
        let (text, is_quoted, raw_bytes) = if let Some(inside) = raw.strip_prefix('"') {
            let (end, doubled) = closing_quote(inside).ok_or_else(unbalanced)?;
            let (text, after) = cell.split_at_checked(end - doubled).ok_or_else(unbalanced)?;
            if !after.trim().is_empty() {
                return Err(unbalanced());
            }
            (Cow::Borrowed(text), true, end + 2 + after.len())
        } else if let Some(inside) = cell.trim().strip_prefix('"') {
            // After a space, the parser takes a quote for text.
            let spaced = || format!("cell {number} has a space before its opening quote: remove the space");
            let (end, _) = closing_quote(inside).filter(|(end, _)| end + 1 == inside.len()).ok_or_else(spaced)?;
            (Cow::Owned(inside[..end].replace("\"\"", "\"")), true, cell.len())
        } else {
            (Cow::Borrowed(cell.trim()), false, cell.len())
        };
        cells.push((text, is_quoted));
        raw = raw.get(raw_bytes + 1..).unwrap_or_default();
    }
    Ok(cells)
}

/// Returns the offset of the quote that ends a cell, and the number of doubled quotes before it.
fn closing_quote(inside: &str) -> Option<(usize, usize)> {
    let (mut at, mut doubled) = (0, 0);
    loop {
        at += inside[at..].find('"')?;
        if !inside[at + 1..].starts_with('"') {
            return Some((at, doubled));
        }
        (at, doubled) = (at + 2, doubled + 1);
    }
}
