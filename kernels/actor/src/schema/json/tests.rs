//! Tests JSON to bytes and back, and the errors for wrong JSON.

use super::*;
use crate::schema::Struct;
use crate::trial::Random;

fn field(name: &str, offset: u32, ty: Type) -> Field {
    Field::new(name, offset, ty)
}

fn message() -> Type {
    let variant = |name: &str, fields| Variant { name: name.into(), fields };
    Type::Enum(Enum {
        name: "Message".into(),
        size: 32,
        align: 8,
        variants: vec![
            variant("Deposit", vec![field("cents", 8, Type::I64)]),
            variant("Link", vec![field("to", 8, Type::ActorId), field("weight", 24, Type::F32)]),
            variant("Read", vec![]),
            variant("Legs", vec![field("legs", 4, Type::Array(Box::new(Type::U8), 3))]),
        ],
    })
}

fn names() -> TypeNames {
    TypeNames::new(["airport", "carrier"])
}

fn encode(text: &str) -> Result<Vec<u8>, Error> {
    to_bytes(&message(), &serde_json::from_str(text).unwrap(), &names())
}

fn says(text: &str, error: &str) {
    assert_eq!(encode(text).unwrap_err().to_string(), error, "{text}");
}

#[test]
fn messages_are_written_at_their_offsets() {
    let bytes = encode(r#"{"Deposit": {"cents": -5}}"#).unwrap();
    assert_eq!((&bytes[..4], &bytes[8..16]), (&[0u8; 4][..], &(-5i64).to_le_bytes()[..]));
    assert_eq!(encode("\"Read\"").unwrap()[0], 2);
    assert_eq!(encode("\"Read\""), encode("{\"Read\": {}}"));
    let link = encode(r#"{"Link": {"to": {"type": "airport", "key": "JFK"}, "weight": 0.1}}"#).unwrap();
    let to = ActorId::from_bytes(&link[8..]).unwrap();
    assert_eq!(to, ActorId::new(TypeId::of("airport"), Key::name("JFK").unwrap()));
    assert_eq!(link[24..28], 0.1f32.to_le_bytes());
    assert_eq!(encode(r#"{"Link": {"to": null, "weight": "NaN"}}"#).unwrap()[8..24], [0; 16]);
}

#[test]
fn types_of_rust_are_written_as_people_do() {
    type Given = (Option<u32>, Option<Option<u8>>, Result<(), i8>, crate::text::Text<4>);
    let both = |value: Given, text: &str| {
        let (ty, json) = (Given::describe(), serde_json::from_str(text).unwrap());
        assert_eq!(from_bytes(&ty, &value.to_bytes(), &names()), Some(json), "{text}");
        assert_eq!(to_bytes(&ty, &serde_json::from_str(text).unwrap(), &names()), Ok(value.to_bytes()), "{text}");
    };
    let name = |text: &str| text.try_into().unwrap();
    both((None, None, Ok(()), name("")), r#"[null, null, "Ok", ""]"#);
    both((Some(5), Some(None), Err(-1), name("Zoë")), r#"[5, {"Some": null}, {"Err": -1}, "Zoë"]"#);
    both((Some(0), Some(Some(7)), Ok(()), name("abcd")), r#"[0, {"Some": 7}, "Ok", "abcd"]"#);
    let says = |text: &str| {
        let value = serde_json::from_str(text).unwrap();
        to_bytes(&Given::describe(), &value, &names()).unwrap_err().to_string()
    };
    assert_eq!(says(r#"[null, null, "Ok", "abcde"]"#), "at [3]: expected text of up to 4 bytes, found 5 bytes");
    assert_eq!(says(r#"[null, null, "Ok"]"#), "expected an array of 4 items, found one of 3");
}

#[test]
fn an_integer_may_be_a_whole_float_or_a_string_of_digits() {
    let read = |text: &str| to_bytes(&Type::U64, &parse(text).unwrap(), &names()).map(|bytes| get::<u64>(&bytes));
    let accepted = [("500.0", 500), ("1e3", 1000), ("-0", 0), ("\"500\"", 500), ("\"18446744073709551615\"", u64::MAX)];
    for (text, number) in accepted {
        assert_eq!(read(text), Ok(number), "{text}");
    }
    for text in ["500.5", "-1.0", "1e30", "\"5 \"", "\"\"", "true"] {
        assert!(read(text).is_err(), "{text}");
    }
    assert!(read("9007199254740993.0").unwrap_err().to_string().contains("write all digits"));
}

#[test]
fn times_are_text_and_never_numbers() {
    type Given = (time::Timestamp, time::Duration);
    let (ty, value) = (Given::describe(), (time::Timestamp::from_secs(86_400), time::Duration::from_millis(1_500)));
    let json = json!(["1970-01-02T00:00:00.000000Z", "1.5s"]);
    assert_eq!(to_bytes(&ty, &json, &names()), Ok(value.to_bytes()));
    assert_eq!(from_bytes(&ty, &value.to_bytes(), &names()), Some(json));
    let error = to_bytes(&ty, &json!(["1970-01-02", 90]), &names()).unwrap_err();
    assert_eq!(error.to_string(), "at [1]: expected a Duration, found 90; write it as text, such as \"1.5s\"");
}

#[test]
fn an_error_is_short_however_long_a_name_is() {
    let long = "x".repeat(1 << 20);
    for text in [r#""@""#, r#"{"Deposit": {"@": 1}}"#, r#"{"Deposit": {"cents": {"@": 1}}}"#] {
        assert!(encode(&text.replace('@', &long)).unwrap_err().to_string().len() < 300, "{text}");
    }
    assert!(parse(&format!(r#"{{"{long}": 1, "{long}": 2}}"#)).unwrap_err().to_string().len() < 300);
}

#[test]
fn mistyped_json_is_told_where_what_and_how() {
    says(
        r#"{"Deposit": {"cents": 5.5}}"#,
        "at Deposit.cents: expected a whole number from -9223372036854775808 to 9223372036854775807 (i64), \
         found 5.5",
    );
    says(
        r#"{"Deposit": {"cent": 5}}"#,
        "at Deposit: expected an object with Deposit's cents, found the unknown field `cent`; did you mean `cents`?",
    );
    says(
        r#"{"Deposit": {"cents": 5, "currency": 1}}"#,
        "at Deposit: expected an object with Deposit's cents, found the unknown field `currency`; known: cents",
    );
    says(r#"{"Link": {}}"#, "at Link: expected an object with Link's to, weight, found no field `to`, nor `weight`");
    says(
        r#""Deposit""#,
        "expected `Deposit` with its fields, found \"Deposit\" alone; write {\"Deposit\": {\"cents\": 0}}",
    );
    says(
        r#"{"deposit": {"cents": 5}}"#,
        "expected a Message: one of Deposit, Link, Read, Legs, found `deposit`; did you mean `Deposit`?",
    );
    says(
        r#"{"Deposit": {}, "Read": {}}"#,
        "expected a Message: one of Deposit, Link, Read, Legs, found an object with 2 fields; \
         write, for example, {\"Deposit\": {\"cents\": 0}}",
    );
    says(
        r#"{"Read": {"x": 1}}"#,
        "at Read: expected an empty object, Read has no fields, found the unknown field `x`; known: none",
    );
    says(
        r#"{"Legs": {"legs": [1, 2, 256]}}"#,
        "at Legs.legs[2]: expected a whole number from 0 to 255 (u8), found 256",
    );
    says(r#"{"Legs": {"legs": [1, 2]}}"#, "at Legs.legs: expected an array of 3 items, found one of 2");
    says(
        r#"{"Link": {"to": {"type": "airprt", "key": 1}, "weight": 0}}"#,
        "at Link.to.type: expected an actor type's name, or its id as hex (\"0x1a2b3c4d\"), found \"airprt\"; \
         did you mean `airport`?",
    );
    says(
        r#"{"Link": {"to": null, "weight": 1e39}}"#,
        "at Link.weight: expected a number from -3.4028235e38 to 3.4028235e38 (f32), found 1e+39",
    );
}

#[test]
fn the_ends_of_each_integer_fit_and_the_next_numbers_do_not() {
    let ends: [(Type, i128, i128); 8] = [
        (Type::U8, 0, u8::MAX.into()),
        (Type::U16, 0, u16::MAX.into()),
        (Type::U32, 0, u32::MAX.into()),
        (Type::U64, 0, u64::MAX.into()),
        (Type::I8, i8::MIN.into(), i8::MAX.into()),
        (Type::I16, i16::MIN.into(), i16::MAX.into()),
        (Type::I32, i32::MIN.into(), i32::MAX.into()),
        (Type::I64, i64::MIN.into(), i64::MAX.into()),
    ];
    for (ty, low, high) in ends {
        for (number, fits) in [(low, true), (high, true), (low - 1, false), (high + 1, false)] {
            let value: Value = serde_json::from_str(&number.to_string()).unwrap();
            let bytes = to_bytes(&ty, &value, &TypeNames::default());
            assert_eq!(bytes.is_ok(), fits, "{ty:?} {number}");
            if let Ok(bytes) = bytes {
                assert_eq!(from_bytes(&ty, &bytes, &TypeNames::default()).unwrap().to_string(), number.to_string());
            }
        }
    }
}

#[test]
fn keys_read_back_as_themselves() {
    for text in ["JFK", "12", "name:abc", "hash:abc", "7", "with sp"] {
        for key in Key::name(text).into_iter().chain([Key(0), Key(u64::MAX), Key::hashed(text)]) {
            let read = match TypeNames::default().key_to_json(KeyType::Untyped, key) {
                Value::String(text) => text.parse().unwrap(),
                number => Key(number.as_u64().unwrap()),
            };
            assert_eq!(read, key);
        }
    }
}

#[test]
fn a_field_given_twice_is_refused_by_its_name() {
    let text = r#"{"Deposit": {"cents": 5}, "list": [1, -2, 0.5, 18446744073709551615, null, true, "x"]}"#;
    assert_eq!(parse(text).unwrap(), serde_json::from_str::<Value>(text).unwrap());
    let error = parse(r#"{"Deposit": {"cents": 5, "cents": 500}}"#).unwrap_err();
    assert!(error.is_data() && error.line() == 1, "{error}");
    assert!(error.to_string().starts_with("the field `cents` is given twice at line 1 column"), "{error}");
    assert!(parse("{\"a\": ").unwrap_err().is_eof());
}

impl Random {
    fn fields(&mut self, depth: u32, start: u32) -> (Vec<Field>, u32) {
        let mut end = start;
        let fields = (0..self.below(4)).map(|i| {
            let ty = self.ty(depth);
            // Gaps are padding: the values must not depend on how it is aligned.
            let offset = end + self.below(5) as u32;
            end = offset + ty.size() as u32;
            field(&format!("f{i}"), offset, ty)
        });
        (fields.collect(), end)
    }

    fn ty(&mut self, depth: u32) -> Type {
        use Type::*;
        match self.below(if depth == 0 { 12 } else { 15 }) {
            12 => Array(Box::new(self.ty(depth - 1)), self.below(4) as u32),
            13 => {
                let (fields, size) = self.fields(depth - 1, 0);
                Struct(self::Struct { name: "S".into(), size, align: 1, fields })
            }
            14 => {
                let mut size = 4;
                let variants = (0..=self.below(3)).map(|i| {
                    let (fields, end) = self.fields(depth - 1, 4);
                    size = size.max(end);
                    Variant { name: format!("V{i}"), fields }
                });
                let variants = variants.collect();
                Enum(self::Enum { name: "E".into(), size, align: 1, variants })
            }
            n => [Bool, U8, U16, U32, U64, I8, I16, I32, I64, F32, F64, ActorId][n as usize].clone(),
        }
    }

    /// Writes any bits that a value can have. Floats are often NaN, infinite or subnormal.
    fn bytes(&mut self, ty: &Type, to: &mut [u8]) {
        let any = self.bits();
        match ty {
            Type::Bool => to[0] = (any & 1) as u8,
            Type::F32 => put(f32::from_bits([any as u32, 0x7f80_0000, 1, 0x8000_0000][self.below(4) as usize]), to),
            Type::F64 => put(f64::from_bits([any, 0x7ff0 << 48, 1, 1 << 63][self.below(4) as usize]), to),
            Type::ActorId => {
                let key = if any & 1 == 0 { Key(any) } else { Key::name(&(any % 10_000).to_string()).unwrap() };
                let types = [TypeId::of("airport"), TypeId(any as u32), TypeId::CLIENT];
                put(self::ActorId::new(types[self.below(3) as usize], key), to);
            }
            Type::Array(item, n) => (0..*n as usize).for_each(|i| self.bytes(item, &mut to[i * item.size()..])),
            Type::Struct(s) => s.fields.iter().for_each(|f| self.bytes(&f.ty, &mut to[f.offset as usize..])),
            Type::Enum(e) => {
                let tag = self.below(e.variants.len() as u64);
                put(tag as u32, to);
                for f in &e.variants[tag as usize].fields {
                    self.bytes(&f.ty, &mut to[f.offset as usize..]);
                }
            }
            _ => to[..ty.size()].copy_from_slice(&any.to_le_bytes()[..ty.size()]),
        }
    }
}

#[test]
fn random_values_of_random_types_survive_json_text() {
    let mut random = Random(2013);
    for case in 0..5_000 {
        let ty = random.ty(3);
        let mut bytes = vec![0; ty.size()];
        random.bytes(&ty, &mut bytes);
        let text = from_bytes(&ty, &bytes, &names()).expect("a value").to_string();
        let back = to_bytes(&ty, &serde_json::from_str(&text).unwrap(), &names());
        assert_eq!(back.as_deref(), Ok(bytes.as_slice()), "case {case}: {text} of {ty:?}");
    }
}

#[test]
fn random_json_never_panics_and_what_it_encodes_is_a_value() {
    fn any(random: &mut Random, depth: u32) -> Value {
        match random.below(if depth == 0 { 5 } else { 7 }) {
            0 => Value::Null,
            1 => json!(random.below(2) == 0),
            2 => json!(random.bits() as i64),
            3 => json!(random.bits() as f64 / 1e3),
            4 => json!(["V0", "V1", "NaN", "JFK", ""][random.below(5) as usize]),
            5 => (0..random.below(4)).map(|_| any(random, depth - 1)).collect(),
            _ => {
                let mut object = serde_json::Map::new();
                for name in ["f0", "f1", "f2", "V0", "type", "key"] {
                    if random.below(2) == 0 {
                        object.insert(name.into(), any(random, depth - 1));
                    }
                }
                Value::Object(object)
            }
        }
    }
    let mut random = Random(7);
    for _ in 0..20_000 {
        let ty = random.ty(2);
        let value = any(&mut random, 3);
        if let Ok(bytes) = to_bytes(&ty, &value, &names()) {
            assert!(ty.accepts(&bytes), "{value} of {ty:?}");
        }
    }
}

#[test]
fn every_example_is_a_message() {
    let Type::Enum(e) = message() else { unreachable!("it is an enum") };
    for example in examples(&e) {
        let value = serde_json::from_str(&example).unwrap();
        to_bytes(&message(), &value, &TypeNames::default()).unwrap();
    }
}

#[test]
fn a_ring_is_an_array_from_its_oldest_item_and_a_map_an_object() {
    use crate::collections::{Map, Ring};
    use crate::text::Text;

    fn reads_as<T: Plain + PartialEq + fmt::Debug>(value: T, text: &str) {
        let (ty, names) = (T::describe(), TypeNames::default());
        assert_eq!(from_bytes(&ty, &value.to_bytes(), &names).unwrap().to_string(), text);
        assert_eq!(T::from_bytes(&to_bytes(&ty, &parse(text).unwrap(), &names).unwrap()), Some(value));
    }
    fn map<K: Plain + PartialEq>(keys: [K; 2]) -> Map<K, i8, 3> {
        let mut map = Map::new();
        assert!(map.insert(keys[0], -1) && map.insert(keys[1], 2));
        map
    }
    fn refusal<T: Plain>(text: &str) -> String {
        to_bytes(&T::describe(), &parse(text).unwrap(), &TypeNames::default()).unwrap_err().to_string()
    }
    reads_as((1..=6).collect::<Ring<u8, 4>>(), "[3,4,5,6]");
    reads_as(Ring::<Option<u64>, 2>::new(), "[]");
    reads_as(map([9i64, -4]), r#"{"9":-1,"-4":2}"#);
    reads_as(map([true, false]), r#"{"true":-1,"false":2}"#);
    reads_as(map::<Text<4>>(["7".parse().unwrap(), "null".parse().unwrap()]), r#"{"7":-1,"null":2}"#);
    reads_as(
        map([ActorId::default(), ActorId::new(TypeId(0x1a2b_3c4d), Key(2))]),
        r#"[[null,-1],[{"type":"0x1a2b3c4d","key":2},2]]"#,
    );

    assert_eq!(refusal::<Ring<u8, 2>>("[1,2,3]"), "expected an array of up to 2 items, found one of 3");
    assert_eq!(refusal::<Ring<u8, 2>>("[1,300]"), "at [1]: expected a whole number from 0 to 255 (u8), found 300");
    assert_eq!(refusal::<Map<u8, u8, 1>>(r#"{"1":1,"2":2}"#), "expected an object of up to 1 entries, found one of 2");
    assert_eq!(
        refusal::<Map<u8, u8, 2>>(r#"{"x":1}"#),
        "at x: expected a whole number from 0 to 255 (u8), found \"x\""
    );
    assert_eq!(refusal::<Map<u8, u8, 2>>(r#"{"1":1," 1":2}"#), "at  1: expected each key once, found this one again");
    assert_eq!(
        refusal::<Map<ActorId, u8, 2>>("[[null]]"),
        "at [0]: expected a key and its value, found an array of 1 items"
    );
}
