//! Constants, converted to the type of the field that they are compared with.

use std::cmp::Ordering;

use ringhold_actor::decimal::{self, Decimal};
use ringhold_actor::id::{Key, KeyType};
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::{Enum, Shape, Type};
use ringhold_actor::suggest;
use ringhold_actor::uuid::Uuid;

use crate::error::excerpt;
use crate::path::{Kind, Literal, Path};
use crate::reader::Comparable;

#[derive(Clone, Debug)]
pub(super) enum Constant {
    /// A number to compare integers with. It equals `floor`, or lies between `floor` and the next integer.
    Integer {
        floor: i128,
        has_fraction: bool,
    },
    Float(f64),
    Text(String),
}

/// How a constant is compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    Equality,
    Range,
}

impl Constant {
    /// Converts a literal for the scalar at the end of a path. The error says why they cannot be compared.
    pub fn new(literal: &Literal, path: &Path, usage: Usage) -> Result<Constant, String> {
        let name = &path.name;
        match (&path.kind, literal) {
            (Kind::Value(Type::Enum(of)), Literal::Word(word)) if of.variants.iter().any(|v| v.name == *word) => {
                variant(name, of, word)
            }
            (_, Literal::Word(word)) if word.eq_ignore_ascii_case("null") => {
                Err(format!("nothing compares with null: write `{name} is null` or `{name} is not null`"))
            }
            (kind, _) if let Some(Shape::Time(time)) = kind.shape() => {
                let micros = match literal {
                    Literal::Text(text) => time.parse(text),
                    _ => Err(format!("compare it with text in quotes, such as \"{}\"", time.example())),
                };
                micros.map(Constant::integer).map_err(|hint| format!("`{name}` is a {}: {hint}", time.name()))
            }
            (kind, _) if let Some(Shape::Decimal) = kind.shape() => {
                let floor = match literal {
                    Literal::Number(number) => number.decimal_floor().ok_or(decimal::Error::Exponent),
                    Literal::Text(text) => text.parse::<Decimal>().map(|decimal| (decimal.rank(), false)),
                    Literal::Word(_) => Err(decimal::Error::Syntax),
                };
                let (floor, has_fraction) = floor.map_err(|hint| format!("`{name}` is a Decimal: {hint}"))?;
                Ok(Constant::Integer { floor, has_fraction })
            }
            (Kind::Value(Type::Enum(of)), Literal::Word(word)) => variant(name, of, word),
            (Kind::Value(Type::Enum(of)), Literal::Text(text)) => variant(name, of, text),
            (Kind::Value(Type::Bool), _) if let Some(flag) = literal.as_bool() => Ok(Constant::integer(flag)),
            (kind, Literal::Text(text)) if usage == Usage::Equality && is_uuid(kind) && !text.is_empty() => {
                Uuid::parse(text).map(|uuid| Constant::Text(uuid.to_string())).map_err(|error| error.to_string())
            }
            (Kind::Value(Type::Struct(_)) | Kind::Name | Kind::Form | Kind::StoredName(_), Literal::Text(text)) => {
                Ok(Constant::Text(text.clone()))
            }
            (Kind::Key | Kind::ActorKey, Literal::Text(text)) => match usage {
                Usage::Equality => Key::parse(text).map(|untyped| Constant::integer(untyped.key.0)),
                Usage::Range => Err(format!("`{name}` is ordered as a number; only `_name` is ordered as text")),
            },
            (Kind::ActorType, Literal::Text(text)) => match usage {
                Usage::Equality => TypeNames::default().parse(text).map(|id| Constant::integer(id.0)),
                Usage::Range => Err("actor types have no order: use `=`, `!=` or `in`".into()),
            },
            (Kind::Value(ty @ (Type::F32 | Type::F64)), Literal::Number(number)) => {
                let float = if *ty == Type::F32 { number.to_f32() } else { number.to_f64() };
                let is_finite = float.is_finite();
                is_finite
                    .then_some(Constant::Float(float))
                    .ok_or("this number is too large for a float: write `inf`".into())
            }
            (Kind::Value(Type::F32 | Type::F64), Literal::Word(word)) if let Some(float) = named_float(word) => {
                if float.is_nan() && usage == Usage::Range {
                    return Err(format!("NaN has no order: write `{name} = NaN` or `{name} != NaN`"));
                }
                Ok(Constant::Float(float))
            }
            (kind, Literal::Number(number)) if takes_numbers(kind) => {
                let (floor, has_fraction) = number.floor();
                Ok(Constant::Integer { floor, has_fraction })
            }
            _ => Err(mismatch(literal, path)),
        }
    }

    pub fn integer(value: impl Into<i128>) -> Constant {
        Constant::Integer { floor: value.into(), has_fraction: false }
    }

    /// Returns how the constant is ordered against a value. NaN equals itself and is above every number.
    #[inline]
    pub fn compare(&self, value: Comparable) -> Ordering {
        match (self, value) {
            (Constant::Integer { floor, has_fraction }, Comparable::Integer(value)) => {
                (*floor, *has_fraction).cmp(&(value, false))
            }
            (Constant::Float(float), Comparable::Float(value)) => {
                float.partial_cmp(&value).unwrap_or_else(|| float.is_nan().cmp(&value.is_nan()))
            }
            (Constant::Text(text), Comparable::Text(value)) => text.as_bytes().cmp(value),
            _ => unreachable!("a constant has the type of its field"),
        }
    }

    /// Sorts the constants of one field for a binary search, without those that no value equals.
    pub fn sort(constants: &mut Vec<Constant>) {
        constants.retain(|constant| !matches!(constant, Constant::Integer { has_fraction: true, .. }));
        constants.sort_by(|a, b| {
            a.compare(match b {
                Constant::Integer { floor, .. } => Comparable::Integer(*floor),
                Constant::Float(float) => Comparable::Float(*float),
                Constant::Text(text) => Comparable::Text(text.as_bytes()),
            })
        });
    }
}

fn variant(name: &str, of: &Enum, wanted: &str) -> Result<Constant, String> {
    let names = of.variants.iter().map(|variant| variant.name.as_str());
    match names.clone().position(|known| known == wanted) {
        Some(tag) => Ok(Constant::integer(tag as u32)),
        None => Err(format!("`{name}` has no variant `{}`; {}", excerpt(wanted), suggest::hint(wanted, names))),
    }
}

fn named_float(word: &str) -> Option<f64> {
    let named = [("nan", f64::NAN), ("inf", f64::INFINITY), ("-inf", f64::NEG_INFINITY)];
    named.into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name)).map(|(_, float)| float)
}

fn is_uuid(kind: &Kind) -> bool {
    matches!(kind, Kind::StoredName(KeyType::Uuid)) || matches!(kind, Kind::Value(ty) if ty.is_uuid())
}

fn takes_numbers(kind: &Kind) -> bool {
    !matches!(
        kind,
        Kind::Name
            | Kind::Form
            | Kind::StoredName(_)
            | Kind::ActorType
            | Kind::Value(Type::Bool | Type::Struct(_) | Type::Enum(_))
    )
}

fn mismatch(literal: &Literal, path: &Path) -> String {
    let found = match literal {
        Literal::Number(_) => "a number".into(),
        Literal::Text(_) => "text".into(),
        Literal::Word(word) => format!("`{}`", excerpt(word)),
    };
    let hint = match (&path.kind, literal) {
        (Kind::Value(Type::Bool), _) => "write `true` or `false`, without quotes".into(),
        (Kind::Value(Type::Enum(of)), _) => {
            format!("write one of {}", suggest::list(of.variants.iter().map(|variant| variant.name.as_str())))
        }
        (Kind::Name, Literal::Number(_)) => "compare `_key` with numbers, and write a name in quotes".into(),
        // Double quotes survive inside a shell's single quotes, which is how the quotes are usually lost.
        (kind, Literal::Word(word)) if !takes_numbers(kind) || matches!(kind, Kind::Key | Kind::ActorKey) => {
            format!("write text in quotes, \"{}\"", excerpt(word))
        }
        (_, Literal::Number(_)) => "write text in quotes".into(),
        (_, Literal::Text(_)) => "write a number, without quotes".into(),
        (_, Literal::Word(_)) => "write a number".into(),
    };
    format!("`{}` is {}, and cannot be compared with {found}: {hint}", path.name, path.kind.describe())
}
