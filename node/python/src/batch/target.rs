//! Checks the values of arrays, and writes them in the layout of a field or a key.

use ringhold_actor::decimal::Decimal;
use ringhold_actor::id::{Form, Key, KeyType, NAME_RULE, UntypedKey, fnv1a, unpadded};
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Scalar, Shape, Type};
use ringhold_actor::time::{Date, Kind, Timestamp};

use super::array::{Cell, Item, Text};
use super::times::Meaning;
use crate::values::PREFIX_HINT;
use crate::values::keys::NAME_PREFIX;

/// A type that the values of an array can be written as.
pub enum Target {
    Bool,
    Int {
        scalar: Scalar,
        min: i128,
        max: i128,
    },
    F32,
    F64,
    Text,
    Time(Kind),
    Decimal,
    Option {
        offset: usize,
        size: usize,
        some: Box<Target>,
    },
    Array {
        len: usize,
        size: usize,
        item: Box<Target>,
    },
    /// An untyped key, as [`write_untyped`] writes it.
    Key,
    /// A declared key, or a `Uuid`: the number, or the text as it is stored.
    Typed(KeyType),
    /// The key that is the hash of a text.
    Hash,
}

/// Why a value is not one of its target.
pub struct Flaw {
    /// The indices of the array item that has it.
    pub within: Vec<usize>,
    pub found: String,
    pub hint: Option<String>,
}

type Written = Result<(), Box<Flaw>>;

impl Target {
    /// Returns `None` for a type that arrays cannot express.
    pub fn of(ty: &Type) -> Option<Target> {
        Some(match ty.shape() {
            Shape::Scalar(Scalar::Bool) => Target::Bool,
            Shape::Scalar(Scalar::F32) => Target::F32,
            Shape::Scalar(Scalar::F64) => Target::F64,
            Shape::Scalar(scalar) => {
                let (min, max) = scalar.range()?.into_inner();
                Target::Int { scalar, min, max }
            }
            Shape::Array(item, len) => Target::Array { len, size: item.size(), item: Box::new(Target::of(item)?) },
            Shape::Text(_) if ty.is_uuid() => Target::Typed(KeyType::Uuid),
            Shape::Text(_) => Target::Text,
            Shape::Time(kind) => Target::Time(kind),
            Shape::Decimal => Target::Decimal,
            Shape::Option(some) => {
                let (offset, size) = (some.offset as usize, some.ty.size());
                Target::Option { offset, size, some: Box::new(Target::of(&some.ty)?) }
            }
            Shape::ActorId
            | Shape::String
            | Shape::Ring(_)
            | Shape::Map(_)
            | Shape::Set(_)
            | Shape::Tuple(_)
            | Shape::Struct(_)
            | Shape::Enum(_) => {
                return None;
            }
        })
    }

    /// Returns whether every value of this type is valid, so that a column of it needs no check.
    pub fn takes_all(&self, of: Item) -> bool {
        let Item::Scalar(of) = of else { return false };
        match self {
            Target::Int { scalar, .. } => *scalar == of,
            Target::Key | Target::Typed(KeyType::U64) => of.is_unsigned(),
            Target::F32 => of == Scalar::F32,
            Target::F64 => of.is_float(),
            Target::Bool => of == Scalar::Bool,
            Target::Text
            | Target::Typed(_)
            | Target::Time(_)
            | Target::Decimal
            | Target::Option { .. }
            | Target::Array { .. }
            | Target::Hash => false,
        }
    }

    /// Writes a value to `out`, which has the target's size. It leaves the bytes alone that are zero in the value's layout.
    #[inline(always)]
    pub fn write(&self, cell: Cell<'_>, out: &mut [u8]) -> Written {
        match (self, cell) {
            (Target::Key, Cell::Int(number)) if let Ok(number) = u64::try_from(number) => {
                write_untyped(UntypedKey::number(number), out)
            }
            (Target::Typed(KeyType::U64), Cell::Int(number)) if u64::try_from(number).is_ok() => write_int(number, out),
            (Target::Int { min, max, .. }, Cell::Int(number)) if (*min..=*max).contains(&number) => {
                write_int(number, out)
            }
            (Target::F64, Cell::Float(number, _)) if !number.is_nan() => out.copy_from_slice(&number.to_le_bytes()),
            _ => return self.write_other(cell, out),
        }
        Ok(())
    }

    fn write_other(&self, cell: Cell<'_>, out: &mut [u8]) -> Written {
        match (self, cell) {
            (Target::Decimal, Cell::Int(_) | Cell::Decimal(..) | Cell::Text(_) | Cell::Float(..)) => {
                return write_decimal(cell, out);
            }
            (
                Target::Int { .. } | Target::Key | Target::Typed(_) | Target::F32 | Target::F64,
                Cell::Decimal(digits, places),
            ) => {
                let unit = 10i128.pow(places.into());
                // A float without exact bits never passes for an integer.
                let number = if digits % unit == 0 {
                    Cell::Int(digits / unit)
                } else {
                    Cell::Float(digits as f64 / unit as f64, 0)
                };
                return self.write(number, out);
            }
            (Target::Int { min, max, .. }, Cell::Int(_)) => {
                return flaw(cell, &format!("it must be from {min} to {max}"));
            }
            (Target::Key | Target::Typed(KeyType::U64), Cell::Int(_)) => {
                return flaw(cell, &format!("it must be from 0 to {}", u64::MAX));
            }
            (Target::Int { .. } | Target::Key | Target::Typed(KeyType::U64), Cell::Float(number, bits)) => {
                return match number {
                    _ if number.fract() != 0.0 => flaw(cell, "it is not a whole number"),
                    _ if number.abs() >= (1u64 << bits) as f64 => {
                        flaw(cell, "it may have been rounded: use a column of integers")
                    }
                    _ => self.write(Cell::Int(number as i128), out),
                };
            }
            (Target::F32 | Target::F64, Cell::Int(number)) => {
                return self.write(Cell::Float(number as f64, f64::MANTISSA_DIGITS), out);
            }
            (Target::F64, Cell::Float(number, _)) => write_plain(number, out),
            (Target::F32, Cell::Float(number, _)) if number.is_finite() && (number as f32).is_infinite() => {
                return flaw(cell, "it is too large");
            }
            (Target::F32, Cell::Float(number, _)) => write_plain(number as f32, out),
            (Target::Bool, Cell::Bool(value)) => out[0] = value.into(),
            (Target::Text, Cell::Text(text)) => return write_text(text, out, "shorten it"),
            (Target::Typed(_), Cell::Int(_) | Cell::Float(..)) => return flaw(cell, "convert the column to text"),
            (Target::Typed(of), Cell::Text(text)) => match str::from_utf8(&text.to_vec()).map(|text| of.parse(text)) {
                Ok(Ok(key)) if of.is_stored() => key.fill(out),
                Ok(Ok(key)) => write_int(key.key.0.into(), out),
                Ok(Err(why)) => return flaw(cell, &why),
                Err(_) => return flaw(cell, "it is not valid UTF-8"),
            },
            (Target::Key, Cell::Text(text)) => {
                let mut name = [0; size_of::<Key>()];
                write_text(text, &mut name, "use ringhold.hashed(names) as the keys").map_err(|mut flaw| {
                    if text.to_vec().starts_with(NAME_PREFIX.as_bytes()) {
                        flaw.hint = Some(PREFIX_HINT.into());
                    }
                    flaw
                })?;
                match str::from_utf8(unpadded(&name)).ok().and_then(UntypedKey::name) {
                    Some(name) => write_untyped(name, out),
                    None => return flaw(cell, NAME_RULE),
                }
            }
            (Target::Hash, Cell::Text(text)) => match text.to_vec() {
                bytes if str::from_utf8(&bytes).is_ok() => write_int(fnv1a(&bytes).into(), out),
                _ => return flaw(cell, "it is not valid UTF-8"),
            },
            (Target::Time(kind), Cell::Time(meaning, micros)) => match time(*kind, meaning, micros) {
                Ok(count) => write_plain(count, out),
                Err(hint) => return flaw(cell, &hint),
            },
            (Target::Time(kind), Cell::Text(text)) => match kind.parse(&String::from_utf8_lossy(&text.to_vec())) {
                Ok(micros) => write_plain(micros, out),
                Err(hint) => return flaw(cell, &hint),
            },
            (Target::Time(_), Cell::Int(_) | Cell::Float(..) | Cell::Decimal(..)) => {
                return flaw(cell, "a number has no unit: convert the column to a time type");
            }
            (Target::Int { .. } | Target::F32 | Target::F64, Cell::Time(..)) => {
                return flaw(cell, "convert the column to numbers in the field's unit");
            }
            (Target::Option { .. }, Cell::Null) => {}
            // NumPy and pandas have no other way to mark an integer as missing.
            (Target::Option { some, .. }, Cell::Float(number, _))
                if number.is_nan() && !matches!(**some, Target::F32 | Target::F64) => {}
            (Target::Option { offset, size, some }, _) => {
                out[0] = 1;
                return some.write(cell, &mut out[*offset..][..*size]);
            }
            (Target::Array { len, size, item }, Cell::List(list)) if list.len == *len => {
                for (index, cell) in list.cells().enumerate() {
                    item.write(cell, &mut out[index * size..][..*size]).map_err(|mut flaw| {
                        flaw.within.insert(0, index);
                        flaw
                    })?;
                }
            }
            (_, Cell::Null) => return flaw(cell, "only an `Option` can be missing: fill it in, or drop the row"),
            (_, Cell::Refused(_, hint)) => return flaw(cell, hint),
            _ => return flaw(cell, ""),
        }
        Ok(())
    }
}

/// Returns the microseconds of a time, or the days of a date. The error is a suggestion for the user.
fn time(wanted: Kind, meaning: Meaning, micros: i128) -> Result<i64, String> {
    let micros = i64::try_from(micros).map_err(|_| "it is beyond 292,000 years")?;
    match (wanted, meaning) {
        (Kind::Duration, Meaning::Duration) | (Kind::Timestamp, Meaning::Utc | Meaning::Zoned) => Ok(micros),
        (Kind::Date, Meaning::Utc | Meaning::Local) => {
            Date::of_midnight(Timestamp::from_micros(micros)).map(Date::as_days)
        }
        (Kind::Date, Meaning::Zoned) => Err("convert the column to dates, as with dt.date in pandas".into()),
        (Kind::Timestamp, Meaning::Local) => Err("give the column a zone, as with dt.tz_localize(\"UTC\") in pandas, \
            dt.replace_time_zone(\"UTC\") in Polars, or AT TIME ZONE 'UTC' in DuckDB"
            .into()),
        (Kind::Duration, _) | (_, Meaning::Duration) => Err(String::new()),
    }
}

fn write_decimal(cell: Cell<'_>, out: &mut [u8]) -> Written {
    let decimal = match cell {
        Cell::Int(whole) => Decimal::from_digits(whole < 0, whole.unsigned_abs(), 0),
        Cell::Decimal(digits, places) => Decimal::from_digits(digits < 0, digits.unsigned_abs(), places.into()),
        Cell::Text(text) => String::from_utf8_lossy(&text.to_vec()).parse(),
        _ => return flaw(cell, "a float is not exact: convert the column to decimals or to text"),
    };
    decimal.map(|decimal| write_plain(decimal, out)).or_else(|why| flaw(cell, &why.to_string()))
}

#[inline(always)]
fn write_int(number: i128, out: &mut [u8]) {
    // Each copy has a constant size, so none is a call.
    match out.len() {
        1 => out[0] = number as u8,
        2 => out.copy_from_slice(&(number as u16).to_le_bytes()),
        4 => out.copy_from_slice(&(number as u32).to_le_bytes()),
        _ => out.copy_from_slice(&(number as u64).to_le_bytes()),
    }
}

/// Writes a number, a NaN in its one pattern.
fn write_plain<T: Plain>(number: T, out: &mut [u8]) {
    assert_eq!(out.len(), T::SIZE);
    // SAFETY: the slice has SIZE bytes, as was just checked.
    unsafe { number.write(out.as_mut_ptr()) }
}

fn write_text(text: Text<'_>, out: &mut [u8], advice: &str) -> Written {
    let (len, most) = (text.copy_to(out), out.len());
    match out.get(..len) {
        None => flaw(Cell::Text(text), &format!("it has {len} bytes, and {most} is the most: {advice}")),
        Some(bytes) if bytes.contains(&0) => flaw(Cell::Text(text), "it has a zero byte in it"),
        Some(bytes) if str::from_utf8(bytes).is_err() => flaw(Cell::Text(text), "it is not valid UTF-8"),
        Some(_) => Ok(()),
    }
}

#[cold]
fn flaw(cell: Cell<'_>, why: &str) -> Written {
    const SHOWN_CHARS_MAX: usize = 40;
    let found = match cell {
        Cell::Null => "a null".into(),
        Cell::Bool(value) => if value { "True" } else { "False" }.into(),
        Cell::Int(number) => number.to_string(),
        Cell::Float(number, _) => format!("{number:?}"),
        Cell::Text(text) => {
            format!("{:?}", String::from_utf8_lossy(&text.to_vec()).chars().take(SHOWN_CHARS_MAX).collect::<String>())
        }
        Cell::List(list) => format!("a list of {}", list.len),
        Cell::Decimal(digits, places) => format!("the decimal {digits}E-{places}"),
        Cell::Time(Meaning::Utc | Meaning::Zoned, _) => "a timestamp".into(),
        Cell::Time(Meaning::Local, _) => "a timestamp without a time zone".into(),
        Cell::Time(Meaning::Duration, _) => "a duration".into(),
        Cell::Refused(description, _) => description.into(),
        Cell::Broken => "a value that points outside of its array".into(),
    };
    Err(Box::new(Flaw { within: Vec::new(), found, hint: (!why.is_empty()).then(|| why.into()) }))
}

/// The size of an untyped key with its form.
pub const UNTYPED_BYTES: usize = size_of::<Key>() + 1;

#[inline(always)]
pub fn write_untyped(UntypedKey { key, form }: UntypedKey, out: &mut [u8]) {
    out[..size_of::<Key>()].copy_from_slice(&key.0.to_le_bytes());
    out[size_of::<Key>()] = form as u8;
}

#[inline(always)]
pub fn read_untyped([key @ .., form]: [u8; UNTYPED_BYTES]) -> UntypedKey {
    UntypedKey { key: Key(u64::from_le_bytes(key)), form: Form::from_u8(form) }
}
