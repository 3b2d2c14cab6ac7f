//! The text of a file, its records, and the places in it that errors name.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use serde_json::Value;

use crate::cli::exit::Failure;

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
}

/// The position of a record.
#[derive(Clone, Copy)]
pub struct Place {
    /// Its first byte in the text, or that of the JSON array that contains it.
    pub offset: usize,
    /// Its number in that array, from 1.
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
    /// Unless it was quoted, the text has no spaces around it.
    Csv {
        text: Cow<'a, str>,
        is_quoted: bool,
    },
    Json(&'a Value),
}

/// A mistake in a file.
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
        let mut text = decode(bytes)?;
        text.replace_range(..text.len() - text.trim_start_matches('\u{feff}').len(), "");
        if let Some(at) = text.find('\0') {
            let line = line_at(text.as_bytes(), at);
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
        Ok(Input { name: name.into(), text, is_json })
    }

    /// Returns the line of a place, from 1. It reads the text up to there, so call it only to report something.
    pub fn line(&self, place: Place) -> usize {
        line_at(self.text.as_bytes(), place.offset)
    }

    pub fn describe(&self, place: Place) -> String {
        place.item.map_or_else(|| format!("line {}", self.line(place)), |item| format!("item {item}"))
    }
}

/// Decodes UTF-8, or UTF-16 with a byte-order mark.
fn decode(bytes: Vec<u8>) -> Result<String, String> {
    if let Some((_, why)) = BINARY.iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err((*why).into());
    }
    let unit: fn([u8; 2]) -> u16 = match bytes[..] {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => {
            return String::from_utf8(bytes).map_err(|error| {
                let line = line_at(error.as_bytes(), error.utf8_error().valid_up_to());
                format!("line {line} is not UTF-8: save the file as CSV UTF-8, or convert it with `iconv -t UTF-8`")
            });
        }
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let text: Option<String> = char::decode_utf16(pairs.iter().map(|pair| unit(*pair))).map(Result::ok).collect();
    text.filter(|_| rest.is_empty()).ok_or_else(|| "it begins as UTF-16, but is damaged or truncated".into())
}

/// Counts the lines up to an offset. A line ends with LF, CRLF or CR.
fn line_at(text: &[u8], offset: usize) -> usize {
    let ends_line = |at: &usize| text[*at] == b'\n' || (text[*at] == b'\r' && text.get(at + 1) != Some(&b'\n'));
    (0..offset).filter(ends_line).count() + 1
}
