//! Encodes the meaning of a message, so that equal messages can be recognised by a hash, even under different layouts.
//!
//! The encoding omits padding, capacities, the widths of numbers, the order of fields, of variants and of a map's entries, and fields
//! that are `None`. Idempotency keys and producers store its hashes, so **it must never change**. Types that [convert](super::carry)
//! into each other share an encoding: a decimal means its text, a date its midnight, and a set a map to `true`.

use super::growing::string_at;
use super::{Collection, Field, Out, Scalar, ScalarValue, Schema, Shape, Type};
use crate::carry::carry;
use crate::decimal::Decimal;
use crate::id::{ActorId, unpadded};
use crate::plain::Plain;
use crate::time::{Date, Kind};

impl Schema {
    /// Appends the meaning of a message. An invalid message means its bytes.
    #[doc(hidden)]
    pub fn write_meaning(&self, message: &[u8], out: &mut Vec<u8>) {
        self.write_meaning_as_in(self, message, out);
    }

    /// Like [`Schema::write_meaning`]. If the message was [carried](super::carry) over from the layout `then`, the result is the
    /// original's meaning: the parts that were added are left out, unless they differ from their defaults.
    #[doc(hidden)]
    pub fn write_meaning_as_in(&self, then: &Schema, message: &[u8], out: &mut Vec<u8>) {
        let message = &*super::packed::payload::unpack(&self.message, message).unwrap_or(message.into());
        if message.len() != self.message.size() && !self.message.grows() || !self.message.accepts(message) {
            return write_bytes(message, out);
        }
        write(&self.message, &then.message, message, out);
        if let Some(at) = self.message.key_at(self.key_type())
            && then.key_type().is_stored()
        {
            write_bytes(unpadded(&message[at..self.message.size()]), out);
        }
    }
}

impl Type {
    /// Returns bytes that are equal for two valid values of this type exactly if the values are equal.
    #[doc(hidden)]
    pub fn meaning(&self, bytes: &[u8]) -> Vec<u8> {
        let mut meaning = Vec::new();
        write(self, self, bytes, &mut meaning);
        meaning
    }
}

/// Appends a valid value of the type `ty`, which was `then` before.
fn write(ty: &Type, then: &Type, bytes: &[u8], out: &mut Vec<u8>) {
    if !std::ptr::eq(ty, then)
        && has_other_encoding(ty, then)
        && let Some(original) = carry(ty, then, bytes)
    {
        return write(then, then, &original, out);
    }
    match ty.shape() {
        Shape::Scalar(scalar) => write_scalar(scalar, then, bytes, out),
        Shape::Time(Kind::Date) => {
            let date = Date::from_bytes(bytes).expect("any bytes are a date");
            out.extend(i128::from(date.midnight().as_micros()).to_le_bytes());
        }
        Shape::Decimal => {
            write_bytes(Decimal::from_bytes(bytes).expect("any bytes decode").to_string().as_bytes(), out)
        }
        Shape::Time(_) => write_scalar(Scalar::I64, then, bytes, out),
        Shape::Text(capacity) => write_bytes(unpadded(&bytes[..capacity]), out),
        Shape::String => write_bytes(string_at(bytes), out),
        Shape::ActorId => {
            let id = ActorId::from_bytes(&bytes[..ty.size()]).expect("any bytes are an id");
            out.extend(id.type_id.0.to_le_bytes());
            out.extend(id.key.0.to_le_bytes());
        }
        Shape::Array(item, length) => {
            let (former_item, former_length) = match then.shape() {
                Shape::Array(item, length) => (item, length),
                _ => (item, length),
            };
            let added = bytes[..ty.size()].get(former_length * item.size()..);
            let length = if added.is_some_and(is_zero) { former_length } else { length };
            write_count(length, out);
            for index in 0..length {
                write(item, former_item, &bytes[index * item.size()..], out);
            }
        }
        Shape::Ring(collection) | Shape::Map(collection) | Shape::Set(collection) => {
            write_collection(&collection, then, bytes, out)
        }
        Shape::Tuple(_) | Shape::Struct(_) => write_fields(ty.fields(), then.fields(), bytes, out),
        Shape::Option(_) | Shape::Enum(_) => {
            let Type::Enum(of) = ty else { unreachable!("these shapes are enums") };
            let variant = &of.variants[tag(bytes)];
            let former = match then {
                Type::Enum(then) => then.variants.iter().find(|former| former.name == variant.name),
                _ => None,
            };
            write_bytes(variant.name.as_bytes(), out);
            write_fields(&variant.fields, &former.unwrap_or(variant).fields, bytes, out);
        }
    }
}

/// Returns whether a value has become optional or another kind of number, or the reverse.
fn has_other_encoding(ty: &Type, then: &Type) -> bool {
    let is_integer = |ty: &Type| ty.scalar().is_some_and(|scalar| scalar.range().is_some());
    ty.is_option() != then.is_option() || is_integer(ty) != is_integer(then)
}

fn is_initial(field: &Field, value: &[u8]) -> bool {
    let mut initial = vec![0; field.ty.size()];
    field.write_initial(&mut Out::new(&mut initial));
    if field.ty.grows() { field.ty.meaning(&initial) == field.ty.meaning(value) } else { value.starts_with(&initial) }
}

fn write_fields(fields: &[Field], then: &[Field], bytes: &[u8], out: &mut Vec<u8>) {
    let mut by_name: Vec<&Field> = fields.iter().collect();
    by_name.sort_unstable_by_key(|field| &field.name);
    for field in by_name {
        let value = &bytes[field.offset as usize..];
        let former = then.iter().find(|former| former.name == field.name);
        let is_added = former.is_none() && is_initial(field, value);
        let is_none = field.ty.is_option() && tag(value) == 0;
        if !is_added && !is_none {
            write_bytes(field.name.as_bytes(), out);
            write(&field.ty, &former.unwrap_or(field).ty, value, out);
        }
    }
    // No field has an empty name.
    write_bytes(&[], out);
}

fn write_collection(collection: &Collection, then: &Type, bytes: &[u8], out: &mut Vec<u8>) {
    let (former, was_ring) = match then.shape() {
        Shape::Ring(former) if collection.is_map() => (former.unzipped().unwrap_or(former).columns, true),
        Shape::Ring(former) => (former.columns, true),
        Shape::Map(former) | Shape::Set(former) => (former.columns, false),
        _ => (Vec::new(), false),
    };
    let is_ordered = was_ring || !collection.is_keyed();
    let was_pairs = was_ring && collection.is_map();
    let mut entries = Vec::new();
    for slot in collection.slots(bytes) {
        let mut entry = Vec::new();
        for (column, (_, ty)) in collection.columns.iter().enumerate() {
            let then = former.get(column).map_or(ty, |(_, then)| then);
            if was_pairs {
                write_bytes(column.to_string().as_bytes(), &mut entry);
            }
            write(ty, then, &bytes[collection.offset(bytes, column, slot)..], &mut entry);
        }
        if was_pairs {
            write_bytes(&[], &mut entry);
        } else if !is_ordered && collection.is_set() {
            entry.push(true.into());
        }
        entries.push(entry);
    }
    if !is_ordered {
        entries.sort_unstable();
    }
    write_count(entries.len(), out);
    out.extend(entries.concat());
}

fn write_scalar(scalar: Scalar, then: &Type, bytes: &[u8], out: &mut Vec<u8>) {
    match scalar.read(bytes).expect("the value is valid") {
        ScalarValue::Bool(value) => out.push(value.into()),
        ScalarValue::Unsigned(value) => out.extend(i128::from(value).to_le_bytes()),
        ScalarValue::Signed(value) => out.extend(i128::from(value).to_le_bytes()),
        ScalarValue::F32(value) => write_float(as_written(value), out),
        ScalarValue::F64(value) if *then == Type::F32 => write_float(as_written(value as f32), out),
        ScalarValue::F64(value) => write_float(value, out),
    }
}

/// Returns the number that an `f32` prints as, so that the text `0.1` has one meaning for both widths.
fn as_written(value: f32) -> f64 {
    format!("{value:e}").parse().expect("a printed float can be parsed")
}

fn write_float(value: f64, out: &mut Vec<u8>) {
    // Adding zero turns -0.0 into 0.0.
    let bits = if value.is_nan() { u64::MAX } else { (value + 0.0).to_bits() };
    out.extend(bits.to_le_bytes());
}

fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_count(bytes.len(), out);
    out.extend(bytes);
}

fn write_count(count: usize, out: &mut Vec<u8>) {
    out.extend((count as u32).to_le_bytes());
}

fn tag(bytes: &[u8]) -> usize {
    u32::from_le_bytes(*bytes.first_chunk().expect("an enum has a tag of four bytes")) as usize
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::actor::Actor;
    use crate::carry::carry;
    use crate::collections::Ring;
    use crate::id::fnv1a;
    use crate::json::{TypeNames, parse, to_bytes};

    #[crate::actor]
    pub mod narrow {
        pub struct State {}

        pub enum Message {
            Pay { cents: u32, rate: f32, note: Text<4> },
            Refund { cents: u32, rate: f32, note: Text<4> },
            Order { items: Map<Text<4>, u8, 3>, recent: Ring<u8, 2>, sizes: [u8; 2] },
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[crate::actor]
    pub mod wide {
        pub struct State {}

        pub enum Speed {
            Slow,
            Fast,
        }

        pub enum Message {
            Order { speed: Speed, items: Map<Text<8>, u64, 4>, recent: Ring<i16, 5>, sizes: [u16; 3] },
            Pay { note: Text<9>, tip: Option<u8>, rate: f64, cents: i64 },
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[crate::actor]
    pub mod general {
        pub struct State {}

        pub enum Message {
            Book {
                price: Text<40>,
                tags: Map<Text<4>, bool, 2>,
                days: Ring<Timestamp, 2>,
                seats: Ring<(Timestamp, u8), 2>,
            },
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[crate::actor]
    pub mod specific {
        pub struct State {}

        pub enum Message {
            Book { price: Decimal, tags: Set<Text<4>, 2>, days: Set<Date, 2>, seats: Map<Date, u8, 2> },
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    fn encode(schema: &Schema, message: &Value) -> Vec<u8> {
        to_bytes(&schema.message, message, &TypeNames::default()).unwrap()
    }

    fn meaning_of(schema: &Schema, then: &Schema, message: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        schema.write_meaning_as_in(then, message, &mut out);
        out
    }

    fn meaning<A: Actor>(message: Value) -> Vec<u8> {
        let schema = A::schema();
        meaning_of(&schema, &schema, &encode(&schema, &message))
    }

    fn pay(cents: u32, rate: f64, note: &str) -> Value {
        json!({"Pay": {"cents": cents, "rate": rate, "note": note}})
    }

    fn without_tip(mut payment: Value) -> Value {
        payment["Pay"]["tip"] = Value::Null;
        payment
    }

    fn order(items: &str, recent: [u8; 2]) -> Value {
        parse(&format!(r#"{{"Order": {{"items": {items}, "recent": {recent:?}, "sizes": [1, 0]}}}}"#)).unwrap()
    }

    #[test]
    fn equal_messages_have_one_meaning_whatever_their_bytes() {
        let schema = narrow::Actor::schema();
        let order = |names: [&str; 2], recent: Ring<u8, 2>| {
            let mut items = crate::collections::Map::new();
            for name in names {
                assert!(items.insert(name.parse().unwrap(), name.len() as u8));
            }
            narrow::Message::Order { items, recent, sizes: [0; 2] }.to_bytes()
        };
        let first = order(["a", "bb"], (2..=3).collect());
        let second = order(["bb", "a"], (1..=3).collect());
        assert_ne!(first, second);
        assert_eq!(meaning_of(&schema, &schema, &first), meaning_of(&schema, &schema, &second));
        assert_eq!(meaning::<narrow::Actor>(pay(5, 0.0, "a")), meaning::<narrow::Actor>(pay(5, -0.0, "a")));
        assert_eq!(meaning::<narrow::Actor>(pay(5, 0.1, "a")), meaning::<wide::Actor>(without_tip(pay(5, 0.1, "a"))));
    }

    #[test]
    fn different_messages_have_different_meanings() {
        let messages = [
            pay(5, 0.1, "a"),
            pay(6, 0.1, "a"),
            pay(5, 0.2, "a"),
            pay(5, 0.1, ""),
            json!({"Refund": pay(5, 0.1, "a")["Pay"]}),
            order(r#"{"a": 1, "b": 2}"#, [1, 2]),
            order(r#"{"a": 2, "b": 1}"#, [1, 2]),
            order(r#"{"a": 1, "b": 2}"#, [2, 1]),
            order(r#"{"a": 1}"#, [1, 2]),
        ];
        let mut meanings = messages.map(meaning::<narrow::Actor>).to_vec();
        meanings.push(meaning::<wide::Actor>(json!({"Pay": {"cents": 5, "rate": 0.1, "note": "a", "tip": 0}})));
        let schema = narrow::Actor::schema();
        for invalid in [vec![], vec![9; schema.message.size()]] {
            meanings.push(meaning_of(&schema, &schema, &invalid));
        }
        meanings.sort();
        assert!(meanings.windows(2).all(|pair| pair[0] != pair[1]));
    }

    #[test]
    fn a_carried_message_keeps_its_meaning_until_a_new_part_is_used() {
        let then = narrow::Actor::schema();
        let now = wide::Actor::schema();
        let original = order(r#"{"a": 1}"#, [1, 2]);
        for message in [pay(5, 0.1, "a"), original.clone()] {
            let carried = carry(&then.message, &now.message, &encode(&then, &message)).unwrap();
            assert_eq!(meaning_of(&now, &then, &carried), meaning::<narrow::Actor>(message));
        }
        let third = pay(5, 1.0 / 3.0, "a");
        assert_eq!(
            meaning_of(&now, &then, &encode(&now, &without_tip(third.clone()))),
            meaning::<narrow::Actor>(third)
        );
        for (speed, sizes, is_same) in
            [("Slow", [1, 0, 0], true), ("Fast", [1, 0, 0], false), ("Slow", [1, 0, 1], false)]
        {
            let message = json!({"Order": {"speed": speed, "items": {"a": 1}, "recent": [1, 2], "sizes": sizes}});
            let found = meaning_of(&now, &then, &encode(&now, &message));
            assert_eq!(found == meaning::<narrow::Actor>(original.clone()), is_same, "{message}");
        }
    }

    #[test]
    fn a_message_keeps_its_meaning_when_its_values_get_specific_types() {
        let then = general::Actor::schema();
        let now = specific::Actor::schema();
        let days = ["2026-02-01", "2026-01-31"];
        let message =
            json!({"Book": {"price": "12.50", "tags": {"b": true, "a": true}, "days": days, "seats": [[days[0], 2]]}});
        let carried = carry(&then.message, &now.message, &encode(&then, &message)).unwrap();
        assert_eq!(meaning_of(&now, &then, &carried), meaning::<general::Actor>(message));
        let with_tags = |tags| json!({"Book": {"price": 1, "tags": tags, "days": [], "seats": {}}});
        assert_eq!(
            meaning::<specific::Actor>(with_tags(["a", "b"])),
            meaning::<specific::Actor>(with_tags(["b", "a"]))
        );
    }

    #[test]
    fn the_encoding_never_changes() {
        let messages = [pay(5, 0.1, "a"), order(r#"{"b": 1, "a": 2}"#, [1, 2])];
        assert_eq!(
            messages.map(|message| fnv1a(&meaning::<narrow::Actor>(message))),
            [0xe270_97ef_7d9f_ad30, 0x5210_a752_f746_7c3b]
        );
    }
}
