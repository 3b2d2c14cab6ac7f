use super::*;
use crate::collections::{Map, Ring, Set};
use crate::decimal::Decimal;
use crate::plain::Plain;
use crate::schema::{Struct, Variant};
use crate::text::Text;
use crate::time::{Date, Duration, Timestamp};
use crate::trial::Random;

const PLAIN: [Type; 12] = [
    Type::Bool,
    Type::U8,
    Type::U16,
    Type::U32,
    Type::U64,
    Type::I8,
    Type::I16,
    Type::I32,
    Type::I64,
    Type::F32,
    Type::F64,
    Type::ActorId,
];

fn any(random: &mut Random, depth: u32) -> Type {
    match random.below(if depth == 0 { 3 } else { 6 }) {
        3 => Type::Array(Box::new(any(random, depth - 1)), 1 + random.below(3) as u32),
        4 => structure(fields_of(random, depth)),
        5 => enumeration((0..1 + random.below(3)).map(|i| (format!("V{i}"), fields_of(random, depth))).collect()),
        _ => PLAIN[random.below(12) as usize].clone(),
    }
}

fn fields_of(random: &mut Random, depth: u32) -> Vec<(String, Type)> {
    (0..random.below(4)).map(|i| (format!("f{i}"), any(random, depth.saturating_sub(1)))).collect()
}

/// Lays the fields out consecutively. Their readers use the offsets.
fn laid_out(from: u32, fields: Vec<(String, Type)>) -> (Vec<Field>, u32) {
    let mut offset = from;
    let place = |(name, ty): (String, Type)| {
        let field = Field::new(name, offset, ty);
        offset += field.ty.size() as u32;
        field
    };
    let fields = fields.into_iter().map(place).collect();
    (fields, offset)
}

fn structure(fields: Vec<(String, Type)>) -> Type {
    let (fields, size) = laid_out(0, fields);
    Type::Struct(Struct { name: "S".into(), size, align: 1, fields })
}

fn enumeration(variants: Vec<(String, Vec<(String, Type)>)>) -> Type {
    let mut size = 4;
    let variants = variants.into_iter().map(|(name, fields)| {
        let (fields, end) = laid_out(4, fields);
        size = size.max(end);
        Variant { name, fields }
    });
    let variants = variants.collect();
    Type::Enum(Enum { name: "E".into(), size, align: 1, variants })
}

/// Returns an extended type: more fields and variants at both ends, longer arrays, wider numbers.
fn grown(random: &mut Random, ty: &Type) -> Type {
    let mut with_more = |fields: &[Field]| {
        let mut more: Vec<(String, Type)> = vec![("a".into(), any(random, 0))];
        more.extend(fields.iter().map(|field| (field.name.clone(), grown(random, &field.ty))));
        more.push(("z".into(), any(random, 0)));
        if random.below(2) == 0 {
            more.reverse();
        }
        more
    };
    match ty {
        Type::Struct(s) => structure(with_more(&s.fields)),
        Type::Enum(e) => {
            let mut variants = vec![("First".into(), Vec::new())];
            variants.extend(e.variants.iter().map(|variant| (variant.name.clone(), with_more(&variant.fields))));
            enumeration(variants)
        }
        Type::Array(item, length) => Type::Array(Box::new(grown(random, item)), length + 1),
        Type::U8 => Type::I16,
        Type::U32 => Type::U64,
        Type::I32 => Type::I64,
        Type::F32 => Type::F64,
        other => other.clone(),
    }
}

/// Writes a random, valid value of the type.
fn value(random: &mut Random, ty: &Type, out: &mut [u8]) {
    match ty {
        Type::Bool => out[0] = random.below(2) as u8,
        Type::F32 => out[..4].copy_from_slice(&(random.below(1 << 20) as f32 / 8.0).to_le_bytes()),
        Type::F64 => out[..8].copy_from_slice(&(random.below(1 << 40) as f64 / 8.0).to_le_bytes()),
        Type::Array(item, length) => {
            (0..*length as usize).for_each(|i| value(random, item, &mut out[i * item.size()..]))
        }
        Type::Struct(s) => s.fields.iter().for_each(|f| value(random, &f.ty, &mut out[f.offset as usize..])),
        Type::Enum(e) => {
            let tag = random.below(e.variants.len() as u64) as u32;
            out[..4].copy_from_slice(&tag.to_le_bytes());
            let fields = &e.variants[tag as usize].fields;
            fields.iter().for_each(|f| value(random, &f.ty, &mut out[f.offset as usize..]));
        }
        plain => out[..plain.size()].iter_mut().for_each(|byte| *byte = random.below(256) as u8),
    }
}

#[test]
fn whatever_grows_keeps_all_that_was_in_it() {
    for seed in 0..3_000 {
        let random = &mut Random(seed);
        let was = any(random, 3);
        let is = grown(random, &was);
        assert_eq!(lost(&was, &is, false), None, "seed {seed}");
        let mut bytes = vec![0; was.size()];
        value(random, &was, &mut bytes);
        let now = carry(&was, &is, &bytes).expect("it has all variants");
        assert!(is.accepts(&now), "seed {seed}");
        assert!(is_in(&was, &is, &bytes, &now), "seed {seed}");
    }
}

/// Returns whether the grown value contains all of the original.
fn is_in(was: &Type, is: &Type, bytes: &[u8], now: &[u8]) -> bool {
    let all = |was: &[Field], is: &[Field]| {
        was.iter().all(|was| {
            let is = is.iter().find(|is| is.name == was.name).expect("it has grown");
            is_in(&was.ty, &is.ty, &bytes[was.offset as usize..], &now[is.offset as usize..])
        })
    };
    match (was, is) {
        (Type::Struct(was), Type::Struct(is)) => all(&was.fields, &is.fields),
        (Type::Enum(was), Type::Enum(is)) => {
            let tag = bytes[0] as usize;
            now[0] as usize == tag + 1 && all(&was.variants[tag].fields, &is.variants[tag + 1].fields)
        }
        (Type::Array(was, length), Type::Array(is, _)) => {
            (0..*length as usize).all(|i| is_in(was, is, &bytes[i * was.size()..], &now[i * is.size()..]))
        }
        (Type::F32, Type::F64) => {
            let small = f32::from_le_bytes(bytes[..4].try_into().unwrap());
            f64::from_le_bytes(now[..8].try_into().unwrap()) == f64::from(small)
        }
        // The sign of a wider number has a test of its own.
        _ => now[..was.size()] == bytes[..was.size()],
    }
}

/// Converts the value to another type, if a state would lose nothing by that.
fn carried<Old: Plain, New: Plain>(old: Old) -> Option<New> {
    let (from, to) = (Old::describe(), New::describe());
    let bytes = carry(&from, &to, &old.to_bytes()).filter(|_| lost(&from, &to, true).is_none())?;
    New::from_bytes(&bytes)
}

#[test]
fn a_ring_and_a_map_keep_their_order_when_they_grow() {
    let ring: Ring<u32, 4> = (1..=6).collect();
    let mut grown: Ring<u64, 6> = carried(ring).unwrap();
    grown.push(7);
    assert_eq!(grown, (3..=7).collect());
    let mut map = Map::<Text<2>, i8, 3>::new();
    assert!(map.insert("b".parse().unwrap(), -2) && map.insert("a".parse().unwrap(), 1));
    assert_eq!(format!("{:?}", carried::<_, Map<Text<8>, i64, 9>>(map).unwrap()), r#"{"b": -2, "a": 1}"#);

    let (four, three) = (Ring::<u32, 4>::describe(), Ring::<u32, 3>::describe());
    assert_eq!(lost(&four, &three, false).unwrap(), "`Ring<u32, 4>` was Ring<u32, 4> and is Ring<u32, 3>");
    assert_eq!(carry(&four, &three, &ring.to_bytes()), None, "a full one does not fit");
    assert!(carried::<_, Ring<u8, 4>>(ring).is_none() && carried::<_, Map<u32, u32, 4>>(ring).is_none());
    assert!(carried::<_, Ring<u32, 4>>([1u32; 4]).is_none(), "nothing says which items of an array count");
}

#[test]
fn a_time_is_carried_only_to_the_same_type() {
    let stay = Duration::from_secs(90);
    assert_eq!(carried(stay), Some(stay));
    assert!(carried::<_, Timestamp>(stay).is_none() && carried::<_, (i64,)>(stay).is_none());
    assert!(carried::<_, Duration>(90i64).is_none(), "the number's unit is unknown");
}

#[test]
fn numbers_grow_with_their_sign() {
    let carried = |from: Type, to: Type, bytes: &[u8]| carry(&from, &to, bytes);
    assert_eq!(carried(Type::I8, Type::I32, &[0xfe]), Some(vec![0xfe, 0xff, 0xff, 0xff]));
    assert_eq!(carried(Type::U8, Type::I32, &[0xfe]), Some(vec![0xfe, 0, 0, 0]));
    assert_eq!(carried(Type::F32, Type::F64, &1.5f32.to_le_bytes()), Some(1.5f64.to_le_bytes().into()));
    for (from, to) in [(Type::U32, Type::I32), (Type::I32, Type::U64), (Type::U64, Type::U32), (Type::U8, Type::Bool)] {
        assert!(lost(&from, &to, false).is_some(), "{from:?} as {to:?}");
        assert_eq!(carry(&from, &to, &[0xff; 8]), None);
    }
}

#[test]
fn a_reader_may_lack_fields_but_gets_no_invented_ones() {
    let bytes = |names: &[&str]| structure(names.iter().map(|name| (name.to_string(), Type::U8)).collect());
    assert_eq!(carry_either_way(&bytes(&["a"]), &bytes(&["b", "a"]), &[1]), None, "`b` has no default");
    assert_eq!(carry_either_way(&bytes(&["b", "a"]), &bytes(&["a"]), &[2, 1]), Some(vec![1]));
    assert_eq!(carry_either_way(&bytes(&["b", "a"]), &bytes(&["c", "a"]), &[2, 1]), None);
}

#[test]
fn what_would_be_lost_has_a_name() {
    let field = |name: &str, ty| (name.to_string(), ty);
    let was = structure(vec![field("cents", Type::I64), field("open", Type::Bool)]);
    let is = structure(vec![field("open", Type::Bool), field("amount", Type::I64)]);
    assert_eq!(lost(&was, &is, true).unwrap(), "`S.cents` is gone");
    let variants = |names: &[&str]| enumeration(names.iter().map(|name| (name.to_string(), Vec::new())).collect());
    assert_eq!(lost(&variants(&["A", "B"]), &variants(&["B"]), true).unwrap(), "`E::A` is gone");
    // A ring buffer would be out of order.
    let array = |length| structure(vec![field("items", Type::Array(Type::U32.into(), length))]);
    let grows = "`S.items` grows from 4 to 6 items, and their positions may be significant";
    assert_eq!(lost(&array(4), &array(6), true).unwrap(), grows);
    assert_eq!(lost(&array(4), &array(6), false), None);
    assert_eq!(lost(&Text::<4>::describe(), &Text::<6>::describe(), true), None);
    assert!(lost(&Text::<6>::describe(), &Text::<4>::describe(), false).is_some());
    let mut all = Vec::new();
    differences::differ(&was, &is, "State", &mut all);
    assert_eq!(all, ["`State.cents` (i64) is gone", "`State.amount` (i64) is new"]);
}

/// Returns why the value does not convert to the other type, although the layouts do.
fn misfit<Old: Plain, New: Plain>(old: Old) -> String {
    let (from, to) = (Old::describe(), New::describe());
    assert!(lost(&from, &to, true).is_none() && depends_on_values(&from, &to));
    match Direction::Forward.convert(&from, &to, &old.to_bytes()) {
        Err(Misfit::Value { path, why }) => format!("{path} {why}"),
        _ => panic!("the value has no misfit"),
    }
}

#[test]
fn text_and_timestamps_become_decimals_and_dates_only_if_they_are_exact() {
    let text = |text: &str| text.parse::<Text<40>>().unwrap();
    let day: Date = "2026-01-31".parse().unwrap();
    let converted: (Option<Decimal>, Decimal, Date) =
        carried((Some(text("-12.50")), text(""), day.midnight())).unwrap();
    assert_eq!(format!("{converted:?}"), "(Some(-12.50), 0, 2026-01-31)");
    assert_eq!(carried(converted), Some((Some(text("-12.50")), text("0"), day.midnight())));
    assert!(!depends_on_values(&Decimal::describe(), &Text::<40>::describe()));
    assert!(carried::<_, Text<5>>(Decimal::new(-1250, 2)).is_none() && carried::<_, Decimal>(day).is_none());

    let why = misfit::<_, (u8, Option<Decimal>)>((0u8, Some(text("1,200.00"))));
    assert!(why.starts_with("1 contains \"1,200.00\", which is no Decimal: write a decimal like"), "{why}");
    assert!(misfit::<Text<8>, Decimal>(Text::default()).contains("no Decimal"));
    assert!(misfit::<_, Date>(day.midnight() - Duration::from_hours(1)).ends_with("a date has no time of day"));
}

#[test]
fn lists_and_maps_become_sets_and_maps_only_without_duplicates() {
    let days = |days: &[i64]| days.iter().map(|day| Date::from_days(*day).midnight()).collect::<Ring<Timestamp, 3>>();
    let set: Set<Date, 4> = carried(days(&[0, 9, 2, 1])).unwrap();
    assert_eq!(format!("{set:?}"), "{1970-01-10, 1970-01-03, 1970-01-02}");
    assert_eq!(misfit::<_, Set<Date, 3>>(days(&[1, 2, 1])), " contains \"1970-01-02\" twice");

    let mut flags: Map<Date, bool, 4> = carried(set).unwrap();
    assert!(flags.keys().eq(set.iter()) && flags.values().all(|flag| *flag) && carried(flags) == Some(set));
    assert!(flags.insert(Date::UNIX_EPOCH, false));
    assert!(misfit::<_, Set<Date, 4>>(flags).contains("to `false`"));

    let pairs = |keys: [u8; 4]| keys.into_iter().zip(1u64..).collect::<Ring<(u8, u64), 3>>();
    let map: Map<u16, u64, 3> = carried(pairs([7, 7, 8, 9])).unwrap();
    assert_eq!(format!("{map:?}"), "{7: 2, 8: 3, 9: 4}");
    assert_eq!(format!("{:?}", carried::<_, Ring<(u16, u64), 3>>(map).unwrap()), "[(7, 2), (8, 3), (9, 4)]");
    assert_eq!(misfit::<_, Map<u8, u64, 3>>(pairs([0, 7, 8, 7])), " contains 7 twice");
}

/// Converts a value although the layouts alone do not allow that.
fn fitted<Old: Plain, New: Plain>(old: Old) -> Option<New> {
    New::from_bytes(&carry(&Old::describe(), &New::describe(), &old.to_bytes())?)
}

#[test]
fn a_number_converts_to_any_type_that_has_the_same_number() {
    assert_eq!((fitted(-128i64), fitted(255i64), fitted(1i64 << 53)), (Some(-128i8), Some(255u8), Some(2f64.powi(53))));
    assert_eq!(
        (fitted(-3.0f64), fitted(0.5f64), fitted(Decimal::new(-500, 2))),
        (Some(-3i8), Some(0.5f32), Some(-5i16))
    );
    assert_eq!(fitted::<_, Decimal>(u64::MAX).unwrap().to_string(), u64::MAX.to_string());
    assert_eq!(fitted(Decimal::new(7, -3)), Some(7_000u16));

    assert_eq!((fitted::<_, u8>(256i64), fitted::<_, u64>(-1i8), fitted::<_, i64>(u64::MAX)), (None, None, None));
    assert_eq!(
        (fitted::<_, f64>((1i64 << 53) + 1), fitted::<_, f64>(i64::MAX), fitted::<_, f32>(0.1f64)),
        (None, None, None)
    );
    for float in [0.5, f64::NAN, f64::INFINITY, 1e300, 2f64.powi(63)] {
        assert_eq!(fitted::<_, i64>(float), None, "{float}");
    }
    for decimal in [Decimal::new(501, 2), Decimal::new(1, 99), Decimal::new(1, -99)] {
        assert_eq!(fitted::<_, i64>(decimal), None, "{decimal}");
    }
    assert_eq!((fitted::<_, Decimal>(0.5f64), fitted::<_, u8>(true)), (None, None));
}

#[test]
fn options_texts_and_collections_convert_while_the_value_fits() {
    assert_eq!((fitted(7u8), fitted(Some(7u8)), fitted::<_, u8>(None::<u8>)), (Some(Some(7i64)), Some(7i64), None));
    let text = |text: &str| text.parse::<Text<8>>().unwrap();
    assert_eq!((fitted(text("aä")), fitted::<_, Text<2>>(text("aä"))), (Text::<3>::new("aä").ok(), None));
    let ring = |items: u8| (0..items).collect::<Ring<u8, 3>>();
    assert_eq!((fitted(ring(2)), fitted::<_, Ring<u8, 2>>(ring(3))), (Some((0..2).collect::<Ring<u8, 2>>()), None));
}

#[test]
fn a_reader_gets_a_default_for_a_missing_field_unless_that_may_be_a_rename() {
    let record = |names: &[&str], has_default: bool| {
        let mut ty = structure(names.iter().map(|name| (name.to_string(), Type::U8)).collect());
        let Type::Struct(of) = &mut ty else { unreachable!() };
        of.fields.iter_mut().for_each(|field| field.default = has_default.then(|| vec![9]));
        ty
    };
    let read =
        |names: &[&str], has_default| carry_either_way(&record(&["cents"], false), &record(names, has_default), &[5]);
    assert_eq!((read(&["fee", "cents"], true), read(&[], false)), (Some(vec![9, 5]), Some(Vec::new())));
    assert_eq!((read(&["fee", "cents"], false), read(&["amount"], true)), (None, None));
}
