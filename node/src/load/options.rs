//! The options for reading a file. The doc comments here are the text of `--help` and of the reference.

use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;

use super::input::Input;
use super::number::Mark;
use super::time;

/// How the rows of a file are read.
#[derive(Args, Clone, Default, PartialEq)]
pub struct FileArgs {
    /// For a file: the column with the actors' keys [default: _key or _name, as `actor list` prints them]
    #[arg(long = "key", value_name = "COLUMN")]
    pub key_column: Option<String>,

    /// For a file: how to read all keys [default: numbers, if all are]
    #[arg(long, value_enum)]
    pub key_format: Option<KeyFormat>,

    /// For a file: its format [default: by its name and content]
    #[arg(long, value_enum)]
    pub format: Option<Format>,

    /// For a file: the sign between its cells [default: the one in the header]
    #[arg(long, value_enum)]
    pub delimiter: Option<Delimiter>,

    /// For a file without a header: the names of its columns, with commas between them
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub header: Vec<String>,

    /// For a file: skip exactly this many lines at its start [default: the titles above the header]
    #[arg(long, value_name = "LINES")]
    pub skip_lines: Option<usize>,

    /// For a file: read a field from a column that has another name
    #[arg(long = "column", value_name = "FIELD=COLUMN", value_parser = renamed)]
    pub renamed: Vec<(String, String)>,

    /// For a file: do not read this column
    #[arg(long = "ignore", value_name = "COLUMN")]
    pub ignored: Vec<String>,

    /// For a file: the decimal separator [default: the one that the file's numbers show]
    #[arg(long, value_enum)]
    pub decimal: Option<Mark>,

    /// For a file: the cell that means null [default: an empty cell, \N, and the NA of R]
    #[arg(long, value_name = "TEXT", allow_negative_numbers = true)]
    pub null: Option<String>,

    /// For a file: the zone of times that name none, such as UTC, +01:00 or Europe/Berlin
    #[arg(long, value_name = "ZONE", value_parser = time::zone, allow_hyphen_values = true)]
    pub time_zone: Option<TimeZone>,

    /// For a file: the unit of durations and times that are bare numbers; times count from 1970
    #[arg(long, value_name = "UNIT", value_parser = time::UNITS)]
    pub time_unit: Option<String>,

    /// For a file: keep the apostrophe before text such as '+4915, with which `actor list` escapes formulas
    #[arg(long)]
    pub no_escape: bool,

    /// For a file: check all rows, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl FileArgs {
    pub(crate) fn is_json(&self, input: &Input) -> bool {
        self.format.map_or(input.is_json, |format| format == Format::Json)
    }
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum KeyFormat {
    /// Whole numbers in any format
    Number,
    /// Text as it is written; up to 8 bytes if the type declares no key
    Text,
    /// The hash of the text, if the type declares no key
    Hash,
    /// Digits are numbers and other cells are names, if the type declares no key
    Mixed,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Format {
    /// Cells between commas, semicolons, tabs or bars, with quotes
    Csv,
    /// JSON lines, or an array of objects
    #[value(alias = "jsonl")]
    Json,
    /// The text format of PostgreSQL's COPY, with tabs and backslashes
    Postgres,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
#[repr(u8)]
pub enum Delimiter {
    #[value(alias = ",")]
    Comma = b',',
    #[value(alias = ";")]
    Semicolon = b';',
    #[value(aliases = ["\t", "\\t"])]
    Tab = b'\t',
    #[value(alias = "|")]
    Bar = b'|',
}

fn renamed(text: &str) -> Result<(String, String), &'static str> {
    let (field, column) = text.split_once('=').ok_or("write FIELD=COLUMN, as in cents=Amount")?;
    Ok((field.trim().into(), column.into()))
}
