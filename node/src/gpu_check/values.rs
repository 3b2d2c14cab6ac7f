//! Random values of any type, as bytes. Most are edge cases, where bugs are likely.

use ringhold_actor::decimal::Decimal;
use ringhold_actor::id::TypeId;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Enum, Field, Schema, Shape, Type};
use ringhold_actor::time::{Date, Kind};

use super::random::Random;

/// Returns a random value of the type, as `Plain::write` would write it. Ids have one of `types`, or no type.
pub fn value(ty: &Type, types: &[TypeId], random: &mut Random) -> Vec<u8> {
    let mut bytes = vec![0; ty.size()];
    fill(ty, types, random, &mut bytes);
    bytes
}

/// Returns a random value of an enum's variant that contains no ids.
pub fn variant(of: &Enum, tag: usize, random: &mut Random) -> Vec<u8> {
    let mut bytes = vec![0; of.size as usize];
    put(&mut bytes, tag as u64, 4);
    fill_fields(&of.variants[tag].fields, &[], random, &mut bytes);
    bytes
}

/// Returns a random message. If keys are text, it usually has the same key, and otherwise another one or none.
pub fn message(schema: &Schema, types: &[TypeId], random: &mut Random) -> Vec<u8> {
    let (of, mut bytes) = (schema.key_type(), value(&schema.message, types, random));
    if of.is_stored()
        && let Ok(key) = of.parse(["ada", "ada", "ada", "adam", ""][random.below(5)])
    {
        key.write(&schema.message, &mut bytes);
    }
    bytes
}

fn fill(ty: &Type, types: &[TypeId], random: &mut Random, to: &mut [u8]) {
    match ty {
        Type::Bool => to[0] = random.chance(50) as u8,
        Type::U8 | Type::I8 => put(to, integer(8, random), 1),
        Type::U16 | Type::I16 => put(to, integer(16, random), 2),
        Type::U32 | Type::I32 => put(to, integer(32, random), 4),
        Type::U64 | Type::I64 => put(to, integer(64, random), 8),
        Type::F32 => put(to, u64::from(single(random)), 4),
        Type::F64 => put(to, double(random), 8),
        Type::ActorId => {
            put(to, integer(64, random), 8);
            let type_id = if random.chance(10) { TypeId::CLIENT } else { *random.pick(types) };
            put(&mut to[8..], u64::from(type_id.0), 4);
        }
        Type::Array(item, length) => {
            for i in 0..*length as usize {
                fill(item, types, random, &mut to[i * item.size()..][..item.size()]);
            }
        }
        // A handler refuses most bytes as a decimal, a date or a set.
        Type::Struct(of) => match ty.shape() {
            Shape::Decimal if random.chance(99) => to[..Decimal::SIZE].copy_from_slice(&decimal(random).to_bytes()),
            Shape::Time(Kind::Date) if random.chance(50) => {
                let (first, last) = Date::DAYS.into_inner();
                put(to, (first + random.below((last - first + 1) as usize) as i64) as u64, 8);
            }
            Shape::Set(layout) => {
                fill_fields(&of.fields, types, random, to);
                layout.set_len(to, random.below(layout.capacity + 2));
            }
            _ => fill_fields(&of.fields, types, random, to),
        },
        Type::Enum(of) => {
            let tag = random.below(of.variants.len());
            put(to, tag as u64, 4);
            fill_fields(&of.variants[tag].fields, types, random, to);
        }
    }
}

fn fill_fields(fields: &[Field], types: &[TypeId], random: &mut Random, to: &mut [u8]) {
    for field in fields {
        let at = field.offset as usize;
        fill(&field.ty, types, random, &mut to[at..at + field.ty.size()]);
    }
}

fn put(to: &mut [u8], value: u64, size: usize) {
    to[..size].copy_from_slice(&value.to_le_bytes()[..size]);
}

fn integer(bits: u32, random: &mut Random) -> u64 {
    let power = 1u64 << random.below(bits as usize);
    match random.below(8) {
        0 => 0,
        1 => (random.below(16) as u64).wrapping_neg(),
        2 => power,
        3 => power.wrapping_sub(1),
        4 => power.wrapping_neg(),
        5 => random.bits(),
        _ => random.below(20) as u64,
    }
}

/// Returns a decimal of any length, often with runs of zeros or nines.
fn decimal(random: &mut Random) -> Decimal {
    let alphabet = *random.pick(&[&[0u8, 1, 2, 3, 4, 5, 6, 7, 8, 9][..], &[0, 9], &[0, 0, 0, 5]]);
    let digits = (0..=random.below(28)).fold(0u128, |digits, _| digits * 10 + u128::from(*random.pick(alphabet)));
    let places_max = *random.pick(&[2, 2, 10, 40, 350, 99_999]);
    let places = random.below(2 * places_max + 1) as i64 - places_max as i64;
    Decimal::from_digits(random.chance(40), digits, places).expect("it is within the limits")
}

/// Returns the bits of an f32. A NaN has the canonical pattern, because any other NaN in a message is normalized before
/// a handler sees it.
fn single(random: &mut Random) -> u32 {
    const EDGES: [f32; 14] = [
        0.0,
        -0.0,
        1.0,
        -1.0,
        0.5,
        2.5,
        -3.5,
        f32::INFINITY,
        f32::NEG_INFINITY,
        f32::MAX,
        f32::MIN_POSITIVE,
        2_147_483_648.0,
        -9_223_372_036_854_775_808.0,
        18_446_744_073_709_551_616.0,
    ];
    let value = match random.below(6) {
        0 => f32::NAN,
        1 => f32::from_bits(random.below(1 << 23) as u32),
        2 => f32::from_bits(random.bits() as u32),
        3 => random.below(2000) as f32 / 8.0 - 100.0,
        _ => *random.pick(&EDGES),
    };
    if value.is_nan() { 0x7fc0_0000 } else { value.to_bits() }
}

fn double(random: &mut Random) -> u64 {
    const EDGES: [f64; 15] = [
        0.0,
        -0.0,
        1.0,
        -1.0,
        0.5,
        2.5,
        -3.5,
        f64::INFINITY,
        f64::NEG_INFINITY,
        f64::MAX,
        f64::MIN_POSITIVE,
        2_147_483_647.5,
        -9_223_372_036_854_775_808.0,
        18_446_744_073_709_551_616.0,
        1e-310,
    ];
    let value = match random.below(6) {
        0 => f64::NAN,
        1 => f64::from_bits(random.bits() >> 12),
        2 => f64::from_bits(random.bits()),
        3 => random.below(2000) as f64 / 8.0 - 100.0,
        _ => *random.pick(&EDGES),
    };
    if value.is_nan() { 0x7ff8_0000_0000_0000 } else { value.to_bits() }
}
