//! Converts messages, replies and states to and from JSON.
//!
//! | schema | JSON |
//! |---|---|
//! | integers | a whole number in the type's range; every `u64` and `i64` exactly. `5.0`, `1e3` and `"5"` are read too |
//! | `f32`, `f64` | a number, or `"NaN"`, `"inf"`, `"-inf"` |
//! | `bool` | `true`, `false` |
//! | array | an array of exactly its length |
//! | struct | an object with its fields. One that has a default or is an `Option` may be left out |
//! | tuple | an array of its items |
//! | enum | `{"Variant": {fields}}`; `"Variant"` where it needs no fields |
//! | `Option` | the value, or `null`; `{"Some": value}` where the value itself may be `null` |
//! | `Result` | `{"Ok": value}` or `{"Err": value}` |
//! | `Text`, `String`, `Uuid` | text |
//! | `Decimal` | text: `"12.50"`. A whole number is read too |
//! | `Timestamp`, `Date`, `Duration` | text: `"2026-01-31T09:30:00.000000Z"`, `"2026-01-31"`, `"1.5s"` |
//! | `Ring`, `List` | an array of up to its capacity, the oldest item first |
//! | `Set` | an array without duplicates |
//! | `Map`, `Dict` | an object; where its keys are actor ids or have parts, an array of `[key, value]` |
//! | `Timer` | `null`; one that is set is shown as text, and cannot be written |
//! | actor id | `{"type": "airport", "key": "JFK"}`; the type may be hex (`"0x1a2b3c4d"`), and `null` is no actor |

mod collections;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::LazyLock;

use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Number, Value, json};

use crate::asker::is_waiting;
use crate::decimal::Decimal;
use crate::id::reserved::FAILED_TIMERS;
use crate::id::{ActorId, Form, Key, KeyType, NUMBER, NameBuffer, TypeId, UntypedKey};
use crate::plain::Plain;
use crate::schema::growing::{TooLarge, string_at};
use crate::schema::{Enum, Field, Out, Scalar, ScalarValue, Schema, Shape, Type, Variant};
use crate::suggest::{self, excerpt};
use crate::time;
use crate::timer::is_timer;
use crate::uuid::Uuid;

/// Why JSON is not a value of a type. It describes the first mismatch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// The location, such as `Deposit.cents` or `legs[2].delay`. Empty for the whole value.
    pub path: String,
    /// A description of the expected value.
    pub expected: String,
    /// A description of the actual value.
    pub found: String,
    /// A suggested correction.
    pub hint: Option<String>,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "at {}: ", self.path)?;
        }
        write!(f, "expected {}, found {}", self.expected, self.found)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

/// The actor types that ids may name, and how 64-bit integers are written. If there are no types, any name is accepted, and ids
/// print their type as hex.
#[derive(Clone, Debug, Default)]
pub struct TypeNames {
    names: Vec<String>,
    /// The types that declare their keys.
    keys: Vec<(TypeId, KeyType)>,
    string_integers: bool,
}

impl TypeNames {
    /// Creates the list from registered names. All keys count as untyped.
    pub fn new<T: Into<String>>(names: impl IntoIterator<Item = T>) -> TypeNames {
        TypeNames { names: names.into_iter().map(Into::into).collect(), ..TypeNames::default() }
    }

    /// Creates the list from these types.
    pub fn of<'a>(schemas: impl IntoIterator<Item = &'a Schema>) -> TypeNames {
        let mut all = TypeNames::default();
        for schema in schemas {
            all.names.push(schema.name.clone());
            all.keys.extend((schema.key_type() != KeyType::Untyped).then(|| (schema.type_id(), schema.key_type())));
        }
        all
    }

    /// Writes every `u64` and `i64` as a string, because JavaScript rounds numbers beyond 2⁵³.
    #[must_use]
    pub fn with_string_integers(self) -> TypeNames {
        TypeNames { string_integers: true, ..self }
    }

    /// Returns whether values of this scalar type are written as strings.
    pub fn is_string(&self, scalar: Scalar) -> bool {
        self.string_integers && matches!(scalar, Scalar::U64 | Scalar::I64)
    }

    /// Returns the type of an actor type's keys.
    pub fn key_type(&self, type_id: TypeId) -> KeyType {
        self.keys.iter().find(|(id, _)| *id == type_id).map_or(KeyType::Untyped, |(_, key)| *key)
    }

    /// Converts the 64 bits of a key to JSON, as in an actor id. For a `Text` or `Uuid` key, they are its hash.
    pub fn key_to_json(&self, of: KeyType, key: Key) -> Value {
        match (of, self.string_integers) {
            (KeyType::Untyped, _) => self.untyped_to_json(UntypedKey { key, form: Form::Unknown }),
            (_, false) => key.0.into(),
            (KeyType::U64, true) => key.0.to_string().into(),
            (KeyType::Text(_) | KeyType::Uuid, true) => format!("{NUMBER}{}", key.0).into(),
        }
    }

    /// Returns the registered name, or else `0x` and eight hex digits.
    pub fn name(&self, type_id: TypeId) -> String {
        match self.names.iter().find(|name| TypeId::of(name) == type_id) {
            Some(name) => name.clone(),
            None => format!("0x{:08x}", type_id.0),
        }
    }

    /// Parses the output of [`TypeNames::name`]. The error is a suggestion for the user.
    pub fn parse(&self, text: &str) -> Result<TypeId, String> {
        if let Some(hex) = text.strip_prefix("0x") {
            return u32::from_str_radix(hex, 16)
                .map(TypeId)
                .map_err(|_| "a type id is `0x` and up to eight hex digits".into());
        }
        if self.names.is_empty() || self.names.iter().any(|name| name == text) {
            return Ok(TypeId::of(text));
        }
        Err(suggest::hint(text, self.names.iter().map(String::as_str)))
    }

    /// Converts an untyped key to JSON. A name becomes a string that [`Key::parse`] reads back as the same key.
    pub fn untyped_to_json(&self, untyped: UntypedKey) -> Value {
        match untyped.shown_name(&mut NameBuffer::default()) {
            Some(name) => name.into(),
            None if self.string_integers => untyped.key.number().into(),
            None => untyped.key.0.into(),
        }
    }
}

/// Encodes a schema as text, for [`schema_from_text`].
pub fn schema_to_text(schema: &Schema) -> String {
    serde_json::to_string(schema).expect("a schema has names and numbers alone")
}

/// Decodes a schema from text. Returns `None` if this build cannot read it.
pub fn schema_from_text(text: &[u8]) -> Option<Schema> {
    serde_json::from_slice(text).ok()
}

/// Parses JSON. It rejects an object that has a field twice, because it cannot know which value was meant.
pub fn parse(text: &str) -> Result<Value, serde_json::Error> {
    serde_json::from_str(text).map(|Unique(value)| value)
}

/// A value whose objects have each field once.
struct Unique(Value);

impl<'de> Deserialize<'de> for Unique {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Unique, D::Error> {
        deserializer.deserialize_any(UniqueVisitor).map(Unique)
    }
}

struct UniqueVisitor;

impl<'de> Visitor<'de> for UniqueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut array = Vec::new();
        while let Some(Unique(item)) = items.next_element()? {
            array.push(item);
        }
        Ok(array.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(name) = fields.next_key::<String>()? {
            if object.contains_key(&name) {
                return Err(A::Error::custom(format!("the field `{}` is given twice", excerpt(&name))));
            }
            let Unique(value) = fields.next_value()?;
            object.insert(name, value);
        }
        Ok(object.into())
    }
}

/// Encodes the value that the JSON describes. Padding is zero.
pub fn to_bytes(ty: &Type, value: &Value, names: &TypeNames) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; ty.size()];
    write_bytes(ty, value, names, &mut Out::new(&mut bytes))?;
    Ok(bytes)
}

/// Like [`to_bytes`], but writes a part of a value.
#[doc(hidden)]
pub fn write_bytes(ty: &Type, value: &Value, names: &TypeNames, zeros: &mut Out<'_>) -> Result<(), Error> {
    let mut encoder = Encoder { names, path: Vec::new() };
    encoder.value(ty, value, zeros)?;
    zeros.check().map_err(|why| encoder.too_large(why))
}

/// Decodes a value to JSON. Returns `None` if the bytes are not a value of the type (see [`Type::accepts`]).
pub fn from_bytes(ty: &Type, bytes: &[u8], names: &TypeNames) -> Option<Value> {
    ty.accepts(bytes).then(|| decode(ty, bytes, names))
}

struct Encoder<'a> {
    names: &'a TypeNames,
    path: Vec<Step<'a>>,
}

enum Step<'a> {
    Name(&'a str),
    Index(usize),
}

impl<'a> Encoder<'a> {
    fn value(&mut self, ty: &'a Type, value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        match ty.shape() {
            Shape::Scalar(Scalar::Bool) => match value {
                Value::Bool(b) => to[0] = *b as u8,
                _ => return Err(self.mismatch("true or false", value)),
            },
            Shape::Scalar(Scalar::F32) => self.f32(value, to)?,
            Shape::Scalar(Scalar::F64) => put(self.float("f64", value)?, to),
            Shape::Scalar(integer) => self.integer(integer, value, to)?,
            Shape::ActorId => put(self.actor_id(value)?, to),
            Shape::Array(item, length) => self.array(item, length, value, to)?,
            Shape::Text(_) if ty.is_uuid() => put(self.uuid(value)?, to),
            Shape::Text(capacity) => self.text(capacity, value, to)?,
            Shape::String => {
                let text = value.as_str().ok_or_else(|| self.mismatch("text", value))?;
                to.put_string(text.as_bytes()).map_err(|why| self.too_large(why))?;
            }
            Shape::Time(kind) => put(self.time(kind, value)?, to),
            Shape::Decimal => put(self.decimal(value)?, to),
            Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout) => self.collection(&layout, value, to)?,
            Shape::Tuple(items) => self.tuple(items, value, to)?,
            Shape::Struct(s) => self.fields(&s.fields, &format!("an object, the struct {}", s.name), value, to)?,
            Shape::Option(some) => self.option(some, value, to)?,
            Shape::Enum(e) => self.variant(e, value, to)?,
        }
        Ok(())
    }

    fn at<T>(&mut self, step: Step<'a>, run: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        self.path.push(step);
        let result = run(self);
        self.path.pop();
        result
    }

    fn integer(&self, ty: Scalar, value: &Value, to: &mut [u8]) -> Result<(), Error> {
        let range = ty.range().expect("the caller handles the other scalars");
        let number = whole_number(value);
        if let Some(number) = number.filter(|number| range.contains(number)) {
            to[..ty.size()].copy_from_slice(&number.to_le_bytes()[..ty.size()]);
            return Ok(());
        }
        let expected = format!("a whole number from {} to {} ({})", range.start(), range.end(), ty.name());
        let error = self.mismatch(&expected, value);
        let is_rounded = |float: f64| float.abs() >= EXACT_FLOAT_LIMIT && float.abs() < *range.end() as f64;
        if number.is_none() && value.as_f64().is_some_and(is_rounded) {
            return Err(error.hint("write all digits of such a large number, without a point or an exponent".into()));
        }
        Err(error)
    }

    fn time(&self, kind: time::Kind, value: &Value) -> Result<i64, Error> {
        let error = |hint| self.mismatch(&format!("a {}", kind.name()), value).hint(hint);
        match value {
            Value::String(text) => kind.parse(text).map_err(error),
            _ => Err(error(format!("write it as text, such as \"{}\"", kind.example()))),
        }
    }

    fn decimal(&self, value: &Value) -> Result<Decimal, Error> {
        let parsed = match value {
            Value::String(text) => text.parse::<Decimal>(),
            Value::Number(number) if !number.is_f64() => number.to_string().parse(),
            // JSON's parsers round a number with a fraction, and drop its final zeros.
            _ => return Err(self.mismatch("a Decimal", value).hint("write it as text, such as \"12.50\"".into())),
        };
        parsed.map_err(|why| self.mismatch("a Decimal", value).hint(why.to_string()))
    }

    fn float(&self, name: &str, value: &Value) -> Result<f64, Error> {
        let float = match value {
            Value::Number(n) => n.as_f64(),
            Value::String(text) => match text.as_str() {
                "NaN" => Some(f64::NAN),
                "inf" => Some(f64::INFINITY),
                "-inf" => Some(f64::NEG_INFINITY),
                _ => None,
            },
            _ => None,
        };
        float.ok_or_else(|| self.mismatch(&format!("a number, \"NaN\", \"inf\" or \"-inf\" ({name})"), value))
    }

    fn f32(&self, value: &Value, to: &mut [u8]) -> Result<(), Error> {
        let wide = self.float("f32", value)?;
        let float = wide as f32;
        if float.is_infinite() && wide.is_finite() {
            return Err(self.mismatch(&format!("a number from {:e} to {:e} (f32)", f32::MIN, f32::MAX), value));
        }
        put(float, to);
        Ok(())
    }

    fn actor_id(&mut self, value: &'a Value) -> Result<ActorId, Error> {
        const EXPECTED: &str = "an actor id, {\"type\": …, \"key\": …}";
        let Value::Object(object) = value else {
            return if value.is_null() { Ok(ActorId::default()) } else { Err(self.mismatch(EXPECTED, value)) };
        };
        if let Some(name) = object.keys().find(|name| !["type", "key"].contains(&name.as_str())) {
            return Err(self
                .error(EXPECTED, format!("the field `{}`", excerpt(name)))
                .hint(suggest::hint(name, ["type", "key"])));
        }
        let (Some(type_name), Some(key)) = (object.get("type"), object.get("key")) else {
            let missing = if object.contains_key("type") { "key" } else { "type" };
            return Err(self.error(EXPECTED, format!("no `{missing}`")));
        };
        let type_id = self.at(Step::Name("type"), |this| match type_name {
            Value::Null => Ok(TypeId::CLIENT),
            Value::String(text) => this.names.parse(text).map_err(|hint| {
                this.mismatch("an actor type's name, or its id as hex (\"0x1a2b3c4d\")", type_name).hint(hint)
            }),
            _ => Err(this.mismatch("an actor type's name, or its id as hex (\"0x1a2b3c4d\")", type_name)),
        })?;
        let key = self.at(Step::Name("key"), |this| {
            let expected = "a key: a whole number from 0, or text";
            match key {
                Value::Number(_) => {
                    let number = whole_number(key).and_then(|number| u64::try_from(number).ok());
                    number.map(Key).ok_or_else(|| this.mismatch(expected, key))
                }
                Value::String(text) => {
                    let parsed = parse_id_key(this.names.key_type(type_id), text);
                    parsed.map_err(|hint| this.mismatch(expected, key).hint(hint))
                }
                _ => Err(this.mismatch(expected, key)),
            }
        })?;
        Ok(ActorId::new(type_id, key))
    }

    fn array(&mut self, item: &'a Type, length: usize, value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        let items = match value {
            Value::Array(items) => items,
            _ => return Err(self.mismatch(&format!("an array of {length} items"), value)),
        };
        if items.len() != length {
            return Err(self.error(&format!("an array of {length} items"), format!("one of {}", items.len())));
        }
        for (i, value) in items.iter().enumerate() {
            let to = &mut to.at(i * item.size());
            self.at(Step::Index(i), |this| this.value(item, value, to))?;
        }
        Ok(())
    }

    fn fields(&mut self, fields: &'a [Field], what: &str, value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        let names = || fields.iter().map(|field| field.name.as_str());
        let Value::Object(object) = value else { return Err(self.mismatch(what, value)) };
        let missing = || names().filter(|name| !object.contains_key(*name));
        if let Some(name) = object.keys().find(|name| !names().any(|known| known == name.as_str())) {
            // Do not suggest a field that is already present.
            let hint = match missing().next() {
                Some(_) => suggest::hint(name, missing().collect::<Vec<_>>()),
                None => format!("known: {}", suggest::list(names())),
            };
            return Err(self.error(what, format!("the unknown field `{}`", excerpt(name))).hint(hint));
        }
        let mut needed = fields.iter().filter(|field| !object.contains_key(&field.name) && !field.may_be_omitted());
        if let Some(Field { name, .. }) = needed.next() {
            let also = needed.map(|field| &field.name).map(|name| format!(", nor `{name}`")).collect::<String>();
            return Err(self.error(what, format!("no field `{name}`{also}")));
        }
        for field in fields {
            let to = &mut to.at(field.offset as usize);
            match object.get(&field.name) {
                Some(value) => self.at(Step::Name(&field.name), |this| this.value(&field.ty, value, to))?,
                None => field.write_initial(to),
            }
        }
        Ok(())
    }

    fn text(&mut self, length: usize, value: &Value, to: &mut [u8]) -> Result<(), Error> {
        let expected = format!("text of up to {length} bytes");
        let Value::String(text) = value else { return Err(self.mismatch(&expected, value)) };
        if text.len() > length {
            return Err(self.error(&expected, format!("{} bytes", text.len())));
        }
        if text.contains('\0') {
            return Err(self.error(&expected, "a zero byte in it".into()));
        }
        to[..text.len()].copy_from_slice(text.as_bytes());
        Ok(())
    }

    fn uuid(&self, value: &Value) -> Result<Uuid, Error> {
        let error = || self.mismatch("a UUID, such as \"123e4567-e89b-12d3-a456-426614174000\"", value);
        match value.as_str() {
            Some("") => Ok(Uuid::default()),
            Some(text) => Uuid::parse(text).map_err(|_| error()),
            None => Err(error()),
        }
    }

    fn tuple(&mut self, items: &'a [Field], value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        let expected = format!("an array of {} items", items.len());
        let Value::Array(values) = value else { return Err(self.mismatch(&expected, value)) };
        if values.len() != items.len() {
            return Err(self.error(&expected, format!("one of {}", values.len())));
        }
        for (i, (item, value)) in items.iter().zip(values).enumerate() {
            self.at(Step::Index(i), |this| this.value(&item.ty, value, &mut to.at(item.offset as usize)))?;
        }
        Ok(())
    }

    fn option(&mut self, some: &'a Field, value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        let inner = match value {
            Value::Null => return Ok(()),
            Value::Object(object) if may_be_null(&some.ty) && object.len() == 1 => object.get("Some"),
            _ => None,
        };
        put(1u32, to);
        self.value(&some.ty, inner.unwrap_or(value), &mut to.at(some.offset as usize))
    }

    fn variant(&mut self, e: &'a Enum, value: &'a Value, to: &mut Out<'_>) -> Result<(), Error> {
        static EMPTY: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));
        let what = format!("a {}: one of {}", e.name, suggest::list(e.variants.iter().map(|v| v.name.as_str())));
        let (name, fields) = match value {
            Value::String(name) => (name, None),
            Value::Object(object) => match object.iter().next() {
                Some((name, fields)) if object.len() == 1 => (name, Some(fields)),
                _ => return Err(self.error(&what, format!("an object with {} fields", object.len())).hint(example(e))),
            },
            _ => return Err(self.mismatch(&what, value).hint(example(e))),
        };
        let Some(tag) = e.variants.iter().position(|variant| variant.name == *name) else {
            let near = suggest::nearest(name, e.variants.iter().map(|v| v.name.as_str()));
            let error = self.error(&what, format!("`{}`", excerpt(name)));
            return Err(match near {
                Some(near) => error.hint(format!("did you mean `{near}`?")),
                None => error,
            });
        };
        put(tag as u32, to);
        let variant = &e.variants[tag];
        if fields.is_none() && (variant.held().is_some() || !variant.fields.iter().all(Field::may_be_omitted)) {
            let hint = format!("write {}", variant_example(variant));
            return Err(self.error(&format!("`{name}` with its fields"), format!("\"{name}\" alone")).hint(hint));
        }
        if let (Some(held), Some(value)) = (variant.held(), fields) {
            let to = &mut to.at(held.offset as usize);
            return self.at(Step::Name(&variant.name), |this| this.value(&held.ty, value, to));
        }
        let what = match variant.fields.as_slice() {
            [] => format!("an empty object, {name} has no fields"),
            fields => format!("an object with {name}'s {}", suggest::list(fields.iter().map(|f| f.name.as_str()))),
        };
        self.at(Step::Name(&variant.name), |this| this.fields(&variant.fields, &what, fields.unwrap_or(&EMPTY), to))
    }

    fn too_large(&self, why: TooLarge) -> Error {
        self.error("a smaller value", format!("that {why}"))
    }

    fn mismatch(&self, expected: &str, found: &Value) -> Error {
        self.error(expected, shortened(found))
    }

    fn error(&self, expected: &str, found: String) -> Error {
        let mut path = String::new();
        for step in &self.path {
            match step {
                Step::Name(name) if path.is_empty() => path.push_str(&excerpt(name)),
                Step::Name(name) => path.extend([".", &*excerpt(name)]),
                Step::Index(i) => path.push_str(&format!("[{i}]")),
            }
        }
        Error { path, expected: expected.into(), found, hint: None }
    }
}

impl Error {
    fn hint(self, hint: String) -> Error {
        Error { hint: Some(hint), ..self }
    }
}

/// From 2⁵³ on, a float may be the rounded form of another integer.
const EXACT_FLOAT_LIMIT: f64 = (1u64 << 53) as f64;

/// Reads an integer that is written as one, as a float without a fraction, or as a string of digits. JSON Schema counts `5.0` as
/// an integer, and JavaScript needs strings for 64 bits.
pub(crate) fn whole_number(value: &Value) -> Option<i128> {
    match value {
        Value::Number(number) => number.as_i128().or_else(|| {
            let is_exact = |float: &f64| float.fract() == 0.0 && float.abs() < EXACT_FLOAT_LIMIT;
            number.as_f64().filter(is_exact).map(|float| float as i128)
        }),
        Value::String(text) => text.parse().ok(),
        _ => None,
    }
}

/// Reads the key of an actor id. Text is never hashed here, because a collision could not be detected without the text.
fn parse_id_key(of: KeyType, text: &str) -> Result<Key, String> {
    match text.strip_prefix(NUMBER) {
        Some(_) => text.parse(),
        None if of.is_stored() => {
            Err(format!("an actor id holds only the hash of a `{of}` key: send the key in a field"))
        }
        None => of.parse(text).map(|full| full.key),
    }
}

/// Describes a value briefly enough for one line.
fn shortened(value: &Value) -> String {
    match value {
        Value::Object(object) if object.is_empty() => "an empty object".into(),
        Value::Object(object) => {
            format!("an object with {}", excerpt(&suggest::list(object.keys().map(String::as_str))))
        }
        Value::Array(items) => format!("an array of {} items", items.len()),
        Value::String(text) if text.chars().count() > 40 => {
            format!("\"{}…\"", text.chars().take(40).collect::<String>())
        }
        other => other.to_string(),
    }
}

fn example(e: &Enum) -> String {
    e.variants.first().map_or(String::new(), |variant| format!("write, for example, {}", variant_example(variant)))
}

/// Returns an example of the variant as a user would write it, with a placeholder for each field's value.
fn variant_example(variant: &Variant) -> String {
    if variant.fields.is_empty() {
        return format!("\"{}\"", variant.name);
    }
    if let Some(held) = variant.held() {
        return format!("{{\"{}\": {}}}", variant.name, placeholder(&held.ty));
    }
    let fields: Vec<String> =
        variant.fields.iter().map(|f| format!("\"{}\": {}", f.name, placeholder(&f.ty))).collect();
    format!("{{\"{}\": {{{}}}}}", variant.name, fields.join(", "))
}

/// Returns every message of an enum type as JSON to copy and edit, with zeros as values.
pub fn examples(e: &Enum) -> Vec<String> {
    e.variants.iter().map(variant_example).collect()
}

fn placeholder(ty: &Type) -> String {
    match ty.shape() {
        Shape::Scalar(Scalar::Bool) => "false".into(),
        Shape::Scalar(number) => if number.is_float() { "0.0" } else { "0" }.into(),
        Shape::ActorId => "{\"type\": \"TYPE\", \"key\": 0}".into(),
        Shape::Array(item, length) => format!("[{}]", vec![placeholder(item); length].join(", ")),
        Shape::Text(_) | Shape::String => "\"\"".into(),
        Shape::Time(kind) => format!("\"{}\"", kind.format(0)),
        Shape::Decimal => "\"0\"".into(),
        Shape::Map(layout) if layout.has_named_keys() => "{}".into(),
        Shape::Ring(_) | Shape::Map(_) | Shape::Set(_) => "[]".into(),
        Shape::Tuple(items) => format!("[{}]", items.iter().map(|f| placeholder(&f.ty)).collect::<Vec<_>>().join(", ")),
        Shape::Struct(s) => {
            let fields: Vec<String> =
                s.fields.iter().map(|f| format!("\"{}\": {}", f.name, placeholder(&f.ty))).collect();
            format!("{{{}}}", fields.join(", "))
        }
        Shape::Option(_) => "null".into(),
        Shape::Enum(e) => e.variants.first().map_or("null".into(), variant_example),
    }
}

fn decode(ty: &Type, bytes: &[u8], names: &TypeNames) -> Value {
    let field = |field: &Field| decode(&field.ty, &bytes[field.offset as usize..], names);
    let tagged = |name: &str, value: Value| Value::Object(Map::from_iter([(name.to_owned(), value)]));
    match ty.shape() {
        Shape::Scalar(scalar) => match scalar.read(bytes).map_or(Value::Null, scalar_to_json) {
            number if names.is_string(scalar) => number.to_string().into(),
            value => value,
        },
        Shape::ActorId => decode_actor_id(get(bytes), names),
        Shape::Array(item, length) => (0..length).map(|i| decode(item, &bytes[i * item.size()..], names)).collect(),
        Shape::Text(capacity) => {
            let text = bytes[..capacity].split(|byte| *byte == 0).next().unwrap_or_default();
            Value::String(String::from_utf8_lossy(text).into())
        }
        Shape::String => Value::String(String::from_utf8_lossy(string_at(bytes)).into()),
        Shape::Time(kind) => Value::String(kind.format(get(bytes))),
        Shape::Decimal => Value::String(get::<Decimal>(bytes).to_string()),
        Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout) => {
            collections::decode_collection(&layout, bytes, names)
        }
        Shape::Tuple(items) => items.iter().map(field).collect(),
        Shape::Struct(s) => decode_fields(&s.fields, bytes, names),
        Shape::Option(_) if get::<u32>(bytes) == 0 => Value::Null,
        Shape::Option(some) if may_be_null(&some.ty) => tagged("Some", field(some)),
        Shape::Option(some) => field(some),
        Shape::Enum(e) => {
            let variant = &e.variants[get::<u32>(bytes) as usize];
            match variant.held() {
                Some(only) => tagged(&variant.name, field(only)),
                None if variant.fields.is_empty() => Value::String(variant.name.clone()),
                None => tagged(&variant.name, decode_fields(&variant.fields, bytes, names)),
            }
        }
    }
}

/// Converts a boolean or a number to JSON.
pub fn scalar_to_json(value: ScalarValue) -> Value {
    match value {
        ScalarValue::Bool(flag) => flag.into(),
        ScalarValue::Unsigned(number) => number.into(),
        ScalarValue::Signed(number) => number.into(),
        ScalarValue::F32(number) => decode_f32(number),
        ScalarValue::F64(number) => decode_f64(number),
    }
}

/// Returns whether a value of this type can be `null` in JSON. An `Option` of such a type wraps its value in `{"Some": …}`.
pub fn may_be_null(ty: &Type) -> bool {
    matches!(ty.shape(), Shape::ActorId | Shape::Option(_))
}

fn decode_fields(fields: &[Field], bytes: &[u8], names: &TypeNames) -> Value {
    let field = |f: &Field| (f.name.clone(), decode(&f.ty, &bytes[f.offset as usize..], names));
    Value::Object(fields.iter().map(field).collect())
}

fn decode_actor_id(id: ActorId, names: &TypeNames) -> Value {
    if id == ActorId::default() || id.type_id == FAILED_TIMERS {
        return Value::Null;
    }
    if is_timer(id) {
        // Only the actor that created a timer can use it.
        return json!("a timer");
    }
    let type_name = if id.is_client() || is_waiting(id) { Value::Null } else { Value::String(names.name(id.type_id)) };
    json!({"type": type_name, "key": names.key_to_json(names.key_type(id.type_id), id.key)})
}

fn decode_f64(float: f64) -> Value {
    match Number::from_f64(float) {
        Some(number) => Value::Number(number),
        None if float.is_nan() => json!("NaN"),
        None => json!(if float > 0.0 { "inf" } else { "-inf" }),
    }
}

/// Returns the shortest decimal that identifies this f32: 0.1 rather than 0.10000000149011612.
fn decode_f32(float: f32) -> Value {
    let shortest: f64 = format!("{float:?}").parse().expect("a float prints as one");
    // Rounding twice (decimal to f64 to f32) can, rarely, miss by one.
    decode_f64(if shortest as f32 == float { shortest } else { f64::from(float) })
}

fn put<T: Plain>(value: T, to: &mut [u8]) {
    let to = &mut to[..T::SIZE];
    // SAFETY: the slice has SIZE bytes.
    unsafe { value.write(to.as_mut_ptr()) }
}

fn get<T: Plain>(from: &[u8]) -> T {
    T::from_bytes(from).expect("accepted bytes hold a value of every part")
}
