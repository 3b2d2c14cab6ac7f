//! Converts a cell to the JSON of a field, or to a key.

use std::borrow::Cow;

use ringhold_kernels::id::{FullKey, KeyType};
use ringhold_kernels::json;
use ringhold_kernels::schema::{Scalar, Shape, Type};
use ringhold_kernels::suggest::excerpt;
use ringhold_table::CsvText;
use serde_json::Value;

use super::input::Cell;
use super::number::{self, Mark, Number};

/// The words with which databases and statistics programs write a missing number.
const NULLS: [&str; 6] = ["null", "none", "na", "n/a", "#n/a", "\\n"];
/// How tables print a timer that is set. An import clears timers.
const TIMER: &str = "a timer";

/// The conventions of one file.
#[derive(Clone, Copy)]
pub struct Style {
    pub text: CsvText,
    /// The decimal separator, if the user has named it or the file shows it.
    pub mark: Option<Mark>,
    /// Whether `1.234` is a fraction unless `mark` says otherwise. Programs that separate cells with commas write it so.
    pub prefers_point: bool,
}

impl Style {
    /// Converts a cell for a field of this type. The JSON encoder checks ranges, lengths and nested values.
    pub fn value<'a>(self, cell: &'a Cell<'_>, ty: &Type) -> Result<Cow<'a, Value>, String> {
        let mut value = match cell {
            Cell::Csv { text, is_quoted } => Cow::Owned(self.of_text(self.text.read(text), *is_quoted, ty)?),
            Cell::Json(Value::String(text)) if scalar_of(ty).is_some() => Cow::Owned(self.of_text(text, true, ty)?),
            Cell::Json(value) => Cow::Borrowed(*value),
        };
        if mentions_timer(&value) {
            clear_timers(value.to_mut(), ty);
        }
        Ok(value)
    }

    fn of_text(self, text: &str, is_quoted: bool, ty: &Type) -> Result<Value, String> {
        let word = text.trim();
        Ok(match ty.shape() {
            Shape::Text(_) => text.into(),
            // `{"Some": null}` is JSON even around a number.
            Shape::Option(some) if !(json::may_be_null(&some.ty) && word.starts_with('{')) => {
                let is_null = match some.ty.shape() {
                    Shape::Text(_) => text.is_empty() && !is_quoted,
                    Shape::Scalar(_) => word.is_empty() || NULLS.iter().any(|null| word.eq_ignore_ascii_case(null)),
                    _ => word.is_empty(),
                };
                if is_null { Value::Null } else { self.of_text(text, is_quoted, &some.ty)? }
            }
            Shape::ActorId if word.is_empty() => Value::Null,
            _ if word.is_empty() => {
                return Err(format!("the cell is empty, but needs a value of the type {}", ty.name()));
            }
            Shape::Scalar(Scalar::Bool) => match word.to_lowercase().as_str() {
                "true" | "yes" | "1" => Value::Bool(true),
                "false" | "no" | "0" => Value::Bool(false),
                _ => return Err(format!("`{}` is neither true nor false", excerpt(word))),
            },
            Shape::Scalar(scalar) if scalar.is_float() => self.float(word, scalar)?,
            Shape::Scalar(scalar) => self.integer(word, scalar)?,
            _ if word.starts_with(['{', '[']) => {
                json::parse(word).map_err(|error| format!("invalid JSON: {error} of the cell"))?
            }
            Shape::Enum(of) => {
                let mut alike = of.variants.iter().filter(|variant| variant.name.eq_ignore_ascii_case(word));
                match (alike.next(), alike.next()) {
                    (Some(only), None) => only.name.as_str().into(),
                    _ => word.into(),
                }
            }
            // Times are text in JSON too.
            _ => word.into(),
        })
    }

    fn integer(self, word: &str, scalar: Scalar) -> Result<Value, String> {
        let value = word.parse::<i128>().or_else(|_| Number::parse(word, self.mark)?.integer());
        let value = value.map_err(|error| self.not_a_number(word, error))?;
        if let Some(range) = scalar.range().filter(|range| !range.contains(&value)) {
            let (least, most, name) = (range.start(), range.end(), scalar.name());
            return Err(format!("`{}` is not from {least} to {most} ({name})", excerpt(word)));
        }
        Ok(if value < 0 { Value::from(value as i64) } else { Value::from(value as u64) })
    }

    fn float(self, word: &str, scalar: Scalar) -> Result<Value, String> {
        match word.to_lowercase().as_str() {
            "nan" => return Ok("NaN".into()),
            "inf" | "infinity" => return Ok("inf".into()),
            "-inf" | "-infinity" => return Ok("-inf".into()),
            _ => {}
        }
        let number = match Number::parse(word, self.mark) {
            Err(number::Error::Ambiguous) if self.prefers_point && word.contains('.') => {
                Number::parse(word, Some(Mark::Point))
            }
            number => number,
        };
        let plain = number.map_err(|error| self.not_a_number(word, error))?.plain();
        // Rounding to f64 first could miss the nearest f32.
        let float = if scalar == Scalar::F32 { plain.parse::<f32>().map(f64::from) } else { plain.parse::<f64>() };
        let finite = float.ok().and_then(serde_json::Number::from_f64).map(Value::Number);
        finite.ok_or_else(|| format!("`{}` is too large for {}", excerpt(word), scalar.name()))
    }

    fn not_a_number(self, word: &str, error: number::Error) -> String {
        let with = match self.mark.filter(|_| error == number::Error::Invalid && word.contains(['.', ','])) {
            Some(Mark::Point) => " with a decimal point",
            Some(Mark::Comma) => " with a decimal comma",
            None => "",
        };
        format!("`{}` {}{with}", excerpt(word), error.why())
    }

    /// Converts a cell to a key. `is_number` is for the column `_key`, whose digits are never a name.
    pub fn key(self, cell: &Cell<'_>, key_type: KeyType, is_number: bool) -> Result<FullKey, String> {
        let text = match cell {
            Cell::Csv { text, .. } => self.text.read(text),
            Cell::Json(Value::String(text)) => text.as_str(),
            Cell::Json(Value::Null) => "",
            Cell::Json(value) => return key_type.of_json(value),
        };
        if text.is_empty() {
            return Err("the key is empty".into());
        }
        if is_number {
            return key_type.number(text.parse().map_err(|_| format!("`{}` is not a whole number", excerpt(text)))?);
        }
        if matches!(cell, Cell::Csv { .. }) && text.contains(['.', ',']) {
            // These would be accepted as names, and reach other actors than the numbers that they once were.
            match Number::parse(text, None).and_then(|number| number.integer()) {
                Err(error @ number::Error::Rounded) => return Err(format!("`{text}` {}", error.why())),
                Ok(whole) if matches!(key_type, KeyType::Untyped) => {
                    return Err(format!("`{text}` is ambiguous: write `{whole}` for the number, or `name:{text}`"));
                }
                _ => {}
            }
        }
        key_type.parse(text)
    }
}

/// Returns the number or boolean that a field stores, with or without an `Option` around it.
pub fn scalar_of(ty: &Type) -> Option<Scalar> {
    match ty.shape() {
        Shape::Option(some) => some.ty.scalar(),
        _ => ty.scalar(),
    }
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
