//! Converts a cell to the JSON of a field.

use jiff::tz::TimeZone;
use ringhold_actor::json;
use ringhold_actor::schema::{Scalar, Shape, Type};
use ringhold_actor::suggest::excerpt;
use ringhold_actor::time::{Date, Kind, Timestamp};
use ringhold_table::CsvText;
use serde_json::Value;

use super::input::Cell;
use super::number::{self, Mark, Number};
use super::options::{FileArgs, KeyFormat};
use super::table::{BACKSLASH_NULL, Table};
use super::time;

/// The words with which databases and statistics programs write a missing value.
const NULLS: [&str; 9] = ["null", "none", "na", "n/a", "#n/a", "<na>", "nan", "nat", "\\n"];
/// How tables print a timer that is set. An import clears timers.
const TIMER: &str = "a timer";
/// R writes 15 digits, so it rounds no smaller number.
const EXACT_IN_R: i128 = 1_000_000_000_000_000;

/// The conventions of a file, or of one of its columns.
#[derive(Clone)]
pub struct Style {
    escapes: CsvText,
    /// The decimal separator, if the user has named it or a cell depends on it.
    pub mark: Option<Mark>,
    /// Whether `1.234` is a fraction unless other cells disagree. Programs that write JSON or separate cells with commas write it so.
    pub prefers_point: bool,
    /// The cells that are null in a field of any type.
    pub nulls: Vec<String>,
    /// The marker of null is not known for certain.
    pub guesses_nulls: bool,
    /// The file is quoted as R does that.
    pub is_from_r: bool,
    pub may_be_postgres: bool,
    /// A spreadsheet may have written the file.
    may_be_rounded: bool,
    pub keys: Option<KeyFormat>,
    zone: Option<TimeZone>,
    unit: Option<String>,
}

impl Style {
    /// Returns the conventions of a table, or of JSON. `is_listed` is for the output of `actor list`.
    pub fn new(args: &FileArgs, table: Option<&Table>, is_listed: bool) -> Style {
        let is_postgres = table.is_some_and(|table| table.dialect.is_postgres);
        let nulls: &[&str] = match (&args.null, table) {
            (Some(marker), _) => &[marker],
            (None, None) => &[],
            _ if is_postgres => &[BACKSLASH_NULL],
            _ if is_listed => &[""],
            _ => &["", BACKSLASH_NULL],
        };
        Style {
            escapes: if args.no_escape || is_postgres || !is_listed { CsvText::Unchanged } else { CsvText::Escaped },
            mark: args.decimal,
            prefers_point: is_postgres || table.is_none_or(|table| table.dialect.delimiter == b','),
            nulls: nulls.iter().map(|null| null.to_string()).collect(),
            guesses_nulls: args.null.is_none() && !is_postgres && !is_listed,
            is_from_r: table.is_some_and(|table| table.is_quoted),
            may_be_postgres: table.is_some_and(|table| table.dialect.may_be_postgres),
            may_be_rounded: table.is_some() && !is_postgres && !is_listed,
            keys: args.key_format,
            zone: args.time_zone.clone(),
            unit: args.time_unit.clone(),
        }
    }

    /// Returns the text of a cell of a table, or of a JSON string.
    pub fn text<'a>(&self, cell: &'a Cell<'_>) -> Option<&'a str> {
        match cell {
            Cell::Csv { text, .. } => Some(self.escapes.read(text)),
            Cell::String(text) => Some(text),
            Cell::NotFinite(_) | Cell::Json(_) => None,
        }
    }

    /// Returns whether a cell is a marker of null. In a column of text, quotes make it text.
    pub fn is_null(&self, cell: &Cell<'_>, is_text: bool) -> bool {
        !(is_text && matches!(cell, Cell::Csv { is_quoted: true, .. }))
            && self.nulls.iter().any(|null| null == cell.as_str())
    }

    /// Returns whether a cell gives no value for a field of this type. An empty text is a value, and so is null for an `Option`.
    pub fn is_blank(&self, cell: &Cell<'_>, ty: &Type) -> bool {
        let text = cell.as_str();
        let is_null = matches!(cell, Cell::Json("null")) || self.is_null(cell, is_text(ty));
        !json::may_be_null(ty) && if text.trim().is_empty() { !is_text(ty) } else { is_null }
    }

    /// Converts a cell for a field of this type. The JSON encoder checks ranges, lengths and nested values.
    pub fn value(&self, cell: &Cell<'_>, ty: &Type) -> Result<Value, String> {
        let inner = ty.without_option();
        if self.is_null(cell, matches!(inner.shape(), Shape::Text(_) | Shape::String)) {
            if json::may_be_null(ty) {
                return Ok(Value::Null);
            }
            if !cell.as_str().is_empty() {
                let (marker, name) = (excerpt(cell.as_str()), ty.name());
                return Err(format!(
                    "`{marker}` means null, but {name} is not an Option: fill the cell, or name another marker with --null"
                ));
            }
        }
        let mut value = match (cell, inner.shape()) {
            (Cell::Csv { text, .. }, _) => self.of_text(self.escapes.read(text), ty)?,
            (Cell::String(_) | Cell::NotFinite(_), Shape::Scalar(_) | Shape::Time(_) | Shape::Decimal) => {
                self.of_text(cell.as_str(), ty)?
            }
            (Cell::String(text), _) => text.as_ref().into(),
            (Cell::NotFinite("NaN"), _) => Value::Null,
            (Cell::Json(raw), Shape::Time(kind)) if raw.ends_with(|c: char| c.is_ascii_digit()) => {
                self.time(raw, kind, Some(Mark::Point))?
            }
            (Cell::Json(raw), Shape::Decimal) if raw.ends_with(|c: char| c.is_ascii_digit()) => (*raw).into(),
            (Cell::Json(raw) | Cell::NotFinite(raw), _) => parse_json(raw)?,
        };
        if mentions_timer(&value) {
            clear_timers(&mut value, ty);
        }
        Ok(value)
    }

    fn of_text(&self, text: &str, ty: &Type) -> Result<Value, String> {
        let word = text.trim();
        Ok(match ty.shape() {
            Shape::Text(_) | Shape::String => text.into(),
            // `{"Some": null}` is JSON even around a number.
            Shape::Option(some) if !(json::may_be_null(&some.ty) && word.starts_with('{')) => {
                let is_empty = word.is_empty() && !matches!(some.ty.shape(), Shape::Text(_) | Shape::String);
                let is_null =
                    is_empty || (!is_text(some.ty.without_option()) && null_word(word, Some(&some.ty)).is_some());
                if is_null { Value::Null } else { self.of_text(text, &some.ty)? }
            }
            Shape::ActorId if word.is_empty() => Value::Null,
            _ if word.is_empty() => {
                return Err(format!("the cell is empty, but needs a value of the type {}", ty.name()));
            }
            Shape::Scalar(Scalar::Bool) => match word.to_lowercase().as_str() {
                "true" | "t" | "yes" | "y" | "1" | "1.0" => Value::Bool(true),
                "false" | "f" | "no" | "n" | "0" | "0.0" => Value::Bool(false),
                _ => return Err(format!("`{}` is neither true nor false", excerpt(word))),
            },
            Shape::Scalar(scalar) if scalar.is_float() => self.float(word, scalar)?,
            Shape::Scalar(scalar) => self.integer(word, scalar)?,
            Shape::Time(kind) => self.time(word, kind, self.mark)?,
            Shape::Decimal => self.decimal(word)?,
            // PostgreSQL writes an array of numbers in braces.
            Shape::Array(..) | Shape::Ring(_) | Shape::Set(_) if word.starts_with('{') && !word.contains('"') => {
                parse_json(&word.replace('{', "[").replace('}', "]").replace("NULL", "null"))?
            }
            _ if word.starts_with(['{', '[']) => parse_json(word)?,
            Shape::Enum(of) => {
                let mut alike = of.variants.iter().filter(|variant| variant.name.eq_ignore_ascii_case(word));
                match (alike.next(), alike.next()) {
                    (Some(only), None) => only.name.as_str().into(),
                    _ => word.into(),
                }
            }
            _ => word.into(),
        })
    }

    fn time(&self, word: &str, kind: Kind, mark: Option<Mark>) -> Result<Value, String> {
        let micros = match (Number::parse(word, mark), kind) {
            // pandas writes dates as milliseconds. A spreadsheet's days have another origin, and would pass for dates.
            (Ok(number), Kind::Date) if self.unit.as_ref().is_some_and(|unit| unit != "d") => {
                let midnight = time::in_units(&number, self.unit.as_deref()).map(Timestamp::from_micros);
                midnight.and_then(Date::of_midnight).map(Date::as_days)
            }
            (_, Kind::Date) => kind.parse(word),
            (Ok(number), _) => time::in_units(&number, self.unit.as_deref()),
            (Err(_), Kind::Timestamp) => time::timestamp(word, self.zone.as_ref()),
            (Err(_), Kind::Duration) => time::duration(word),
        };
        Ok(kind.format(micros.map_err(|why| format!("`{}` is not a {}: {why}", excerpt(word), kind.name()))?).into())
    }

    pub fn whole_number(&self, word: &str) -> Result<i128, String> {
        let value = word.parse::<i128>().or_else(|_| {
            let number = Number::parse(word, self.mark)?;
            match number.integer() {
                // Spreadsheets write a capital E.
                Err(error @ number::Error::Rounded) if self.is_from_r && word.contains('e') => {
                    number.truncated(0).filter(|value| value.abs() < EXACT_IN_R).ok_or(error)
                }
                value => value,
            }
        });
        value.map_err(|error| self.not_a_number(word, error))
    }

    fn integer(&self, word: &str, scalar: Scalar) -> Result<Value, String> {
        let value = self.whole_number(word)?;
        if let Some(range) = scalar.range().filter(|range| !range.contains(&value)) {
            let (least, most, name) = (range.start(), range.end(), scalar.name());
            return Err(format!("`{}` is not from {least} to {most} ({name})", excerpt(word)));
        }
        Ok(if value < 0 { Value::from(value as i64) } else { Value::from(value as u64) })
    }

    fn float(&self, word: &str, scalar: Scalar) -> Result<Value, String> {
        match word.to_lowercase().as_str() {
            "nan" => return Ok("NaN".into()),
            "inf" | "infinity" => return Ok("inf".into()),
            "-inf" | "-infinity" => return Ok("-inf".into()),
            _ => {}
        }
        let plain = Number::parse(word, self.mark).map_err(|error| self.not_a_number(word, error))?.plain();
        // Rounding to f64 first could miss the nearest f32.
        let float = if scalar == Scalar::F32 { plain.parse::<f32>().map(f64::from) } else { plain.parse::<f64>() };
        let finite = float.ok().and_then(serde_json::Number::from_f64).map(Value::Number);
        finite.ok_or_else(|| format!("`{}` is too large for {}", excerpt(word), scalar.name()))
    }

    fn decimal(&self, word: &str) -> Result<Value, String> {
        let number = Number::parse(word, self.mark).map_err(|error| self.not_a_number(word, error))?;
        if self.may_be_rounded && number.is_rounded() {
            return Err(self.not_a_number(word, number::Error::Rounded));
        }
        let decimal = number.decimal().map_err(|why| format!("`{}` is not a Decimal: {why}", excerpt(word)))?;
        Ok(decimal.to_string().into())
    }

    pub fn not_a_number(&self, word: &str, error: number::Error) -> String {
        let with = match self.mark.filter(|_| error == number::Error::Invalid && word.contains(['.', ','])) {
            Some(Mark::Point) => " with a decimal point",
            Some(Mark::Comma) => " with a decimal comma",
            None => "",
        };
        format!("`{}` {}{with}", excerpt(word), error.why())
    }
}

/// Returns whether any word is a value of the type.
pub fn is_text(ty: &Type) -> bool {
    matches!(ty.shape(), Shape::Text(_) | Shape::String) && !ty.is_uuid()
}

/// Returns the entry of [`NULLS`] for a word, unless the word names a variant or a float of this type.
pub fn null_word(word: &str, ty: Option<&Type>) -> Option<&'static str> {
    let null = *NULLS.iter().find(|null| word.eq_ignore_ascii_case(null))?;
    let is_value = match ty.map(|ty| ty.without_option().shape()) {
        Some(Shape::Enum(of)) => of.variants.iter().any(|variant| variant.name.eq_ignore_ascii_case(word)),
        Some(Shape::Scalar(scalar)) => scalar.is_float() && null == "nan",
        _ => false,
    };
    (!is_value).then_some(null)
}

fn parse_json(text: &str) -> Result<Value, String> {
    json::parse(text).map_err(|error| format!("invalid JSON: {error} of the cell"))
}

fn mentions_timer(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(mentions_timer),
        Value::Object(fields) => fields.values().any(mentions_timer),
        other => other.as_str() == Some(TIMER),
    }
}

fn clear_timers(value: &mut Value, ty: &Type) {
    match ty.shape() {
        Shape::ActorId if value.as_str() == Some(TIMER) => *value = Value::Null,
        Shape::Array(item, _) => value.as_array_mut().into_iter().flatten().for_each(|value| clear_timers(value, item)),
        Shape::Ring(of) | Shape::Map(of) => {
            let (_, item) = of.columns[of.columns.len() - 1];
            match value {
                Value::Array(items) if !of.is_map() => items.iter_mut().for_each(|value| clear_timers(value, item)),
                Value::Array(pairs) => {
                    pairs.iter_mut().filter_map(|pair| pair.get_mut(1)).for_each(|value| clear_timers(value, item))
                }
                Value::Object(entries) => entries.values_mut().for_each(|value| clear_timers(value, item)),
                _ => {}
            }
        }
        Shape::Struct(of) => {
            for field in &of.fields {
                if let Some(value) = value.get_mut(&field.name) {
                    clear_timers(value, &field.ty);
                }
            }
        }
        Shape::Option(some) => {
            if let Some(value) = value.get_mut("Some") {
                clear_timers(value, &some.ty);
            }
        }
        _ => {}
    }
}
