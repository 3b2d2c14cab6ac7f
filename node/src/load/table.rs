//! Reads the rows of a table: CSV with any common delimiter, or the text format of PostgreSQL's `COPY`.

use std::borrow::Cow;
use std::io::{Read, Take};
use std::ops::ControlFlow;

use csv::{Reader, ReaderBuilder, StringRecord};

use super::columns::folded;
use super::input::{COLUMNS_MAX, Cell, Place, Problem, Record};
use super::options::{FileArgs, Format};

/// How databases write null.
pub const BACKSLASH_NULL: &str = "\\N";
/// The letters that PostgreSQL writes after a backslash, and their meanings.
const ESCAPES: [(char, char); 7] =
    [('\\', '\\'), ('t', '\t'), ('n', '\n'), ('r', '\r'), ('b', '\x08'), ('f', '\x0c'), ('v', '\x0b')];

/// The text of each cell, and whether it was quoted or escaped.
type Cells<'a> = Vec<(Cow<'a, str>, bool)>;

/// The layout of a file.
pub struct Table {
    /// The header or, without one, the first row.
    pub place: Place,
    pub has_header: bool,
    pub dialect: Dialect,
    /// The names, up to the last that is not empty.
    pub columns: Vec<String>,
    /// The number of cells, including empty ones at the end.
    pub width: usize,
    /// All names are in quotes, as R writes them.
    pub is_quoted: bool,
    pub line_bytes_max: usize,
    /// `None` if every line is a row, even one that resembles a header.
    pub repeats: Option<Repeats>,
}

/// How to recognise the later headers of concatenated files.
pub struct Repeats {
    /// The name of the column of keys, which every header contains.
    pub key: String,
    /// The names would be an invalid row, because some field is not text.
    pub is_invalid_row: bool,
}

#[derive(Clone, Copy)]
pub struct Dialect {
    pub delimiter: u8,
    /// Quotes are text, and backslashes escape.
    pub is_postgres: bool,
    /// The file is read as CSV, but its backslashes would all be valid escapes.
    pub may_be_postgres: bool,
}

impl Table {
    /// Visits the rows, except for blank ones and repetitions of the header. Returns the number of those repetitions.
    pub fn each(&self, text: &str, visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>) -> Result<u64, Problem> {
        let rest = &text[self.place.offset..];
        let (mut reader, mut record) = (self.dialect.reader(rest), StringRecord::new());
        let (mut first_width, mut has_numbers, mut repeated) = (None, false, 0);
        loop {
            // The reader stops within a line end, and skips empty lines before a record.
            let unread = rest.get(reader.position().byte() as usize..).unwrap_or_default();
            let raw = unread.trim_start_matches(['\n', '\r']);
            let place = Place::at(text.len() - raw.len());
            reader.get_mut().set_limit((unread.len() - raw.len() + self.line_bytes_max + 1) as u64);
            let read = reader.read_record(&mut record);
            if (self.place.offset + reader.position().byte() as usize).saturating_sub(place.offset)
                > self.line_bytes_max
            {
                return Err(place.too_long(self.line_bytes_max));
            }
            if !read.map_err(|error| place.problem(error.to_string()))? {
                return Ok(repeated);
            }
            if record.len() > COLUMNS_MAX {
                return Err(place.too_wide());
            }
            if (self.has_header && place.offset == self.place.offset) || record.as_slice().trim().is_empty() {
                continue;
            }
            if self.is_repeated(&record, has_numbers).map_err(|why| place.problem(why))? {
                repeated += 1;
                continue;
            }
            has_numbers |= first_width.is_none() && record.iter().any(is_numeric);
            let first_width = *first_width.get_or_insert(record.len());
            let cells = self.dialect.cells(&record, raw).and_then(|cells| self.fit(cells, first_width));
            if visit(Record { place, columns: &self.columns, cells }).is_break() {
                return Ok(repeated);
            }
        }
    }

    /// Returns whether a line repeats the header. Fails if the line is a different header, or could be a row as well.
    fn is_repeated(&self, record: &StringRecord, has_numbers: bool) -> Result<bool, String> {
        const REMEDY: &str =
            "If it is a row, name the columns with --header, and skip the first header with --skip-lines";
        let Some(Repeats { key, is_invalid_row }) = &self.repeats else { return Ok(false) };
        let names =
            || record.iter().map(|cell| cell.trim_matches(|c| matches!(c, '\u{feff}' | '\u{a0}' | ' ' | '\t' | '"')));
        // Trimming the cells of every row would be a large part of a load's time.
        let may_have_key = key
            .bytes()
            .next()
            .is_none_or(|first| record.as_slice().bytes().any(|byte| byte.eq_ignore_ascii_case(&first)));
        if !may_have_key || !names().any(|name| name.eq_ignore_ascii_case(key)) {
            return Ok(false);
        }
        let (names, known): (Vec<_>, Vec<_>) =
            (names().map(folded).collect(), self.columns.iter().map(|name| folded(name)).collect());
        if names.len() == self.width && names.starts_with(&known) {
            let is_certain = *is_invalid_row || has_numbers || known.len() > 2 || record[0].starts_with('\u{feff}');
            return if is_certain {
                Ok(true)
            } else {
                Err(format!("this line equals the header: delete it. {REMEDY}"))
            };
        }
        let shared = known.iter().filter(|name| !name.is_empty() && names.contains(name)).count();
        let is_keyed_by_name = record.iter().zip(&self.columns).any(|(cell, column)| cell == key && column == key);
        if (shared >= 2 || is_keyed_by_name) && !record.iter().any(is_numeric) {
            return Err(format!("this is a header with other columns: load the parts as separate files. {REMEDY}"));
        }
        Ok(false)
    }

    /// Checks the number of cells. Empty cells at the end are allowed only if the header or the first row has as many,
    /// because a stray delimiter within a row also shifts an empty cell to there.
    fn fit<'a>(&self, mut cells: Cells<'a>, first_width: usize) -> Result<Vec<Cell<'a>>, String> {
        let (width, named) = (cells.len(), self.columns.len());
        if width < named {
            return Err(format!("the row has only {width} of the header's {named} cells"));
        }
        if (width != self.width && width != first_width) || cells[named..].iter().any(|(text, _)| !text.is_empty()) {
            let delimiter = char::from(self.dialect.delimiter);
            return Err(format!(
                "the row has {width} cells, but the header names {named}: put quotes around a value that contains {delimiter:?}"
            ));
        }
        cells.truncate(named);
        Ok(cells.into_iter().map(|(text, is_quoted)| Cell::Csv { text, is_quoted }).collect())
    }
}

impl Dialect {
    pub fn postgres(delimiter: u8) -> Dialect {
        Dialect { is_postgres: true, ..Dialect::csv(delimiter) }
    }

    pub fn csv(delimiter: u8) -> Dialect {
        Dialect { delimiter, is_postgres: false, may_be_postgres: false }
    }

    /// Recognises PostgreSQL's format by its tabs and escapes, together with a `\N` or the lack of a header.
    /// Fails with the offset of a quoted cell, which the two formats read differently.
    pub fn detect(text: &str, delimiter: u8, is_header_quoted: bool, args: &FileArgs) -> Result<Dialect, usize> {
        const ENDS: [char; 3] = ['\t', '\n', '\r'];
        if args.format == Some(Format::Postgres) {
            return Ok(Dialect::postgres(delimiter));
        }
        if args.format.is_some() || delimiter != b'\t' || is_header_quoted {
            return Ok(Dialect::csv(delimiter));
        }
        let cell_at =
            |at: usize| (at == 0 || text[..at].ends_with(ENDS)).then(|| text[at..].split(ENDS).next()).flatten();
        let (mut rest, mut has_null) = (text, false);
        while let Some((_, after)) = rest.split_once('\\') {
            let is_null = cell_at(text.len() - after.len() - 1) == Some(BACKSLASH_NULL);
            if !is_null && !ESCAPES.iter().any(|(letter, _)| after.starts_with(*letter)) {
                return Ok(Dialect::csv(delimiter));
            }
            (rest, has_null) = (&after[1..], has_null || is_null);
        }
        if !has_null && args.header.is_empty() {
            return Ok(Dialect { may_be_postgres: true, ..Dialect::csv(delimiter) });
        }
        let is_quoted = |at: &usize| cell_at(*at).is_some_and(|cell| cell[1..].ends_with('"'));
        text.match_indices('"').map(|(at, _)| at).find(is_quoted).map_or(Ok(Dialect::postgres(delimiter)), Err)
    }

    /// Returns the trimmed cells of the first line, and whether all are quoted. Returns `None` if the line is invalid.
    pub fn first_line(self, text: &str) -> Option<(Vec<String>, bool)> {
        let mut record = StringRecord::new();
        self.reader(text).read_record(&mut record).ok().filter(|_| record.len() <= COLUMNS_MAX)?;
        if self.is_postgres {
            return Some((record.iter().map(|cell| cell.trim().into()).collect(), false));
        }
        let cells = csv_cells(&record, text).ok()?;
        Some((
            cells.iter().map(|(name, _)| name.trim().into()).collect(),
            cells.iter().all(|(_, is_quoted)| *is_quoted),
        ))
    }

    fn reader(self, text: &str) -> Reader<Take<&[u8]>> {
        let mut builder = ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(self.delimiter).quoting(!self.is_postgres);
        builder.from_reader(text.as_bytes().take(u64::MAX))
    }

    fn cells<'a>(self, record: &'a StringRecord, raw: &str) -> Result<Cells<'a>, String> {
        if self.is_postgres { record.iter().map(unescape).collect() } else { csv_cells(record, raw) }
    }
}

/// Returns whether a cell resembles a number or a time, which no column is named like.
pub fn is_numeric(cell: &str) -> bool {
    cell.contains(|c: char| c.is_ascii_digit()) && !cell.contains(|c: char| c.is_alphabetic() && !"eETZ".contains(c))
}

fn unescape(cell: &str) -> Result<(Cow<'_, str>, bool), String> {
    if cell == BACKSLASH_NULL || !cell.contains('\\') {
        return Ok((cell.into(), false));
    }
    let (mut text, mut rest) = (String::new(), cell);
    while let Some((before, after)) = rest.split_once('\\') {
        let escape = ESCAPES.iter().find(|(letter, _)| after.starts_with(*letter));
        let (_, meaning) =
            escape.ok_or("a backslash begins no escape of PostgreSQL: write it twice, or add --format csv")?;
        text.push_str(before);
        text.push(*meaning);
        rest = &after[1..];
    }
    Ok(((text + rest).into(), true))
}

/// Returns the text of each cell, and whether it was quoted. `raw` begins with the record.
///
/// The parser accepts any quoting and does not report it. But quotes distinguish empty text from null, and a quote that
/// is not closed would swallow the following rows.
fn csv_cells<'a>(record: &'a StringRecord, mut raw: &str) -> Result<Cells<'a>, String> {
    let mut cells = Vec::with_capacity(record.len());
    for (number, cell) in (1..).zip(record) {
        let unbalanced =
            || format!("cell {number} has a quote that is not closed: write a quote within quotes as \"\"");
        let (text, is_quoted, raw_bytes) = if let Some(inside) = raw.strip_prefix('"') {
            let (end, doubled) = closing_quote(inside).ok_or_else(unbalanced)?;
            let (text, after) = cell.split_at_checked(end - doubled).ok_or_else(unbalanced)?;
            if !after.trim().is_empty() {
                return Err(format!(
                    "cell {number} has text after its closing quote: close the cell with a quote, and write a quote within it as \"\""
                ));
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
