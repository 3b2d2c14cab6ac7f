//! The text of a file, its records, and the places in it that errors name.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use serde::de::IgnoredAny;

use crate::client::text::number;
use crate::exit::Failure;

/// The limits of a line or JSON object, and of a cell that is read. Each grows with the size of the value that it becomes, so that
/// the largest states can be listed and loaded again.
pub const LINE_BYTES_MAX: usize = 2 << 20;
pub const CELL_BYTES_MAX: usize = 64 << 10;
pub const TEXT_BYTES_PER_BYTE: usize = 128;
pub const COLUMNS_MAX: usize = 16_384;

/// The first bytes of files that are not text, and the remedy for each.
const BINARY: [(&[u8], &str); 4] = [
    (b"PK\x03\x04", "it is a workbook or a ZIP archive: save the sheet as CSV UTF-8"),
    (b"\xd0\xcf\x11\xe0", "it is a workbook: save the sheet as CSV UTF-8"),
    (b"PAR1", "it is Parquet, which the Python package loads: see `tell_many` there"),
    (b"\x1f\x8b", "it is compressed: decompress it with `zcat`, and name - as the file to read stdin"),
];

/// A whole file. It is kept in memory, so the rows that are sent are the rows that were checked.
pub struct Input {
    /// The path as the user wrote it, or `stdin`.
    pub name: String,
    pub text: String,
    pub is_json: bool,
    /// The last line, if it was [held back](Input::hold_back_unfinished_line).
    pub unfinished: Option<String>,
}

/// The position of a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Place {
    /// Its first byte in the text.
    pub offset: usize,
    /// Its number in a JSON array, from 1.
    pub item: Option<usize>,
}

/// A row of CSV, or a JSON object.
pub struct Record<'a> {
    pub place: Place,
    pub columns: &'a [String],
    /// A cell for each named column, or why the record has no such cells.
    pub cells: Result<Vec<Cell<'a>>, String>,
}

pub enum Cell<'a> {
    /// A cell of a table. Only one that was neither quoted nor escaped can be a marker of null in a column of text.
    Csv { text: Cow<'a, str>, is_quoted: bool },
    /// The content of a JSON string.
    String(Cow<'a, str>),
    /// `NaN` or an infinity, where JSON has a value.
    NotFinite(&'a str),
    /// The source of any other JSON value.
    Json(&'a str),
}

impl Cell<'_> {
    pub fn as_str(&self) -> &str {
        match self {
            Cell::Csv { text, .. } | Cell::String(text) => text,
            Cell::NotFinite(text) | Cell::Json(text) => text,
        }
    }
}

/// A mistake in a file.
#[derive(Debug)]
pub struct Problem {
    pub place: Place,
    pub column: Option<String>,
    pub why: String,
}

impl Place {
    pub fn at(offset: usize) -> Place {
        Place { offset, item: None }
    }

    pub fn problem(self, why: impl Into<String>) -> Problem {
        Problem { place: self, column: None, why: why.into() }
    }

    pub fn too_long(self, bytes_max: usize) -> Problem {
        let limit = number(bytes_max as u64);
        self.problem(format!("the row exceeds the limit of {limit} bytes: close its quotes, or remove its long cells"))
    }

    pub fn too_wide(self) -> Problem {
        self.problem(format!("the row exceeds the limit of {} cells", number(COLUMNS_MAX as u64)))
    }
}

impl Input {
    /// Reads a file, or stdin for `-`.
    pub fn read(path: &Path) -> Result<Input, Failure> {
        let mut bytes = Vec::new();
        let (name, read) = if path == Path::new("-") {
            ("stdin".to_string(), std::io::stdin().read_to_end(&mut bytes))
        } else {
            (path.display().to_string(), std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)))
        };
        let input = read.map_err(|error| error.to_string()).and_then(|_| Input::new(&name, bytes));
        input.map_err(|why| Failure::usage(format!("cannot read {name}: {why}")))
    }

    /// Decodes a file. The extension of its name decides between CSV and JSON, or else its first character does.
    pub fn new(name: &str, bytes: Vec<u8>) -> Result<Input, String> {
        let mut text = decode(&bytes)?;
        text.replace_range(..text.len() - text.trim_start_matches('\u{feff}').len(), "");
        if let Some(at) = text.find('\0') {
            let line = line_at(&text, at);
            return Err(format!("line {line} contains a NUL character: remove it, or save the file as UTF-8"));
        }
        if text.trim().is_empty() {
            return Err("it is empty".into());
        }
        let is_json = match name.rsplit_once('.').map(|(_, extension)| extension.to_lowercase()).as_deref() {
            Some("csv" | "tsv") => false,
            Some("json" | "jsonl" | "ndjson") => true,
            _ => text.trim_start().starts_with(['{', '[']),
        };
        Ok(Input { name: name.into(), text, is_json, unfinished: None })
    }

    /// Takes the last line out of the text if its writer may not have finished it. A row of a table ends only with a line break.
    pub fn hold_back_unfinished_line(&mut self, is_json: bool) {
        let start = self.text.rfind(['\n', '\r']).map_or(0, |end| end + 1);
        let line = &self.text[start..];
        let is_cut_short = || serde_json::from_str::<IgnoredAny>(line).is_err_and(|error| error.is_eof());
        if !line.trim().is_empty() && (!is_json || line.starts_with('{') && is_cut_short()) {
            self.unfinished = Some(self.text.split_off(start));
        }
    }

    /// Returns the whole file again.
    pub fn with_unfinished_line(mut self) -> Input {
        self.text += &self.unfinished.take().unwrap_or_default();
        self
    }

    /// Returns the offset after this many lines. Returns `None` if no text follows.
    pub fn after_lines(&self, lines: usize) -> Option<usize> {
        (0..lines).try_fold(0, |at, _| Some(at + line_length(&self.text[at..])).filter(|at| *at < self.text.len()))
    }

    /// Returns the line of a place, from 1. It reads the text up to there, so call it only to report something.
    pub fn line(&self, place: Place) -> usize {
        line_at(&self.text, place.offset)
    }

    pub fn describe(&self, place: Place) -> String {
        place.item.map_or_else(|| format!("line {}", self.line(place)), |item| format!("item {item}"))
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark.
fn decode(bytes: &[u8]) -> Result<String, String> {
    if let Some((_, why)) = BINARY.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err((*why).into());
    }
    let (text, encoding, is_damaged) = encoding_rs::UTF_8.decode(bytes);
    if !is_damaged {
        return Ok(text.into_owned());
    }
    // This decoder stops at the first damage.
    let mut valid = String::with_capacity(text.len() + char::MAX_LEN_UTF8);
    let _ = encoding.new_decoder().decode_to_string_without_replacement(bytes, &mut valid, true);
    let line = line_at(&valid, valid.len());
    if encoding == encoding_rs::UTF_8 {
        return Err(format!(
            "line {line} is not UTF-8: save the file as CSV UTF-8, or convert it with `iconv -t UTF-8`"
        ));
    }
    Err(format!("it begins as UTF-16, but is damaged or truncated in line {line}"))
}

/// Counts the lines up to an offset. A line ends with LF, CRLF or CR.
pub fn line_at(text: &str, offset: usize) -> usize {
    let lone_returns = text[..offset].match_indices('\r').filter(|(at, _)| !text[at + 1..].starts_with('\n'));
    text[..offset].matches('\n').count() + lone_returns.count() + 1
}

/// Returns the length of the first line, including its end.
pub fn line_length(text: &str) -> usize {
    let end = text.bytes().position(|byte| byte == b'\n' || byte == b'\r');
    end.map_or(text.len(), |end| end + 1 + usize::from(text[end..].starts_with("\r\n")))
}
