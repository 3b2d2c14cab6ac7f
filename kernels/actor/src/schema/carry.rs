//! Converts values from one layout to another. Fields and variants that have the same name in both are carried over.

use crate::id::KeyType;
use crate::schema::{Collection, Enum, Field, ScalarValue, Schema, Shape, Type, Variant};

/// In a [view](super::lineage), the name of a field or variant that has no counterpart. A value that contains it cannot be carried.
pub(super) const GONE: &str = "!";
/// In a view, the name of a field whose values are discarded.
pub(super) const DROPPED: &str = "-";

/// Converts a value to the type `to`. Each part goes to the part with the same name, whose type is the same or wider, and the
/// rest is zero. Returns `None` if a part of the value has no counterpart.
pub fn carry(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    Direction::Forward.convert(from, to, bytes)
}

/// Like [`carry`], but also for a reader whose layout `to` is the earlier one. That reader does not get the added fields. Returns
/// `None` if each layout has a field that the other lacks, because the field may have been renamed.
pub fn carry_either_way(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    carry(from, to, bytes)
        .or_else(|| Direction::Back.convert(from, to, bytes).filter(|value| carry(to, from, value).is_some()))
}

/// Which of the two layouts decides whether a conversion is complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// Every part of the value needs a counterpart.
    Forward,
    /// For a reader that knows an earlier layout. It does not get the added fields, and a widened value must fit its type.
    Back,
}

impl Direction {
    pub(super) fn convert(self, from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut out = vec![0; to.size()];
        self.fill(from, to, bytes, &mut out).then_some(out)
    }

    fn fill(self, from: &Type, to: &Type, bytes: &[u8], out: &mut [u8]) -> bool {
        match (from, to) {
            (Type::Struct(was), Type::Struct(is)) => match (from.shape(), to.shape()) {
                (Shape::Ring(was), Shape::Ring(is)) | (Shape::Map(was), Shape::Map(is)) => {
                    self.entries(&was, &is, bytes, out)
                }
                (Shape::Time(was), Shape::Time(is)) if was == is => self.fill(&Type::I64, &Type::I64, bytes, out),
                (Shape::Text(was), Shape::Text(is)) => {
                    let (kept, rest) = bytes[..was].split_at(was.min(is));
                    out[..kept.len()].copy_from_slice(kept);
                    rest.is_empty() || self == Direction::Back && is_zero(rest)
                }
                _ => !is_opaque(from) && !is_opaque(to) && self.fields(&was.fields, &is.fields, bytes, out),
            },
            (Type::Enum(from), Type::Enum(to)) => {
                let tag = u32::from_le_bytes(bytes[..4].try_into().expect("an enum has a tag of four bytes"));
                let Some(variant) = from.variants.get(tag as usize).filter(|it| it.name != GONE) else { return false };
                let Some((tag, to)) = (0u32..).zip(&to.variants).find(|(_, to)| to.name == variant.name) else {
                    return false;
                };
                out[..4].copy_from_slice(&tag.to_le_bytes());
                self.fields(&variant.fields, &to.fields, bytes, out)
            }
            (Type::Array(item, _), _) if item.scalar().is_some() && from == to => copy(to, bytes, out),
            (Type::Array(from, from_length), Type::Array(to, to_length)) => {
                let kept = *from_length.min(to_length) as usize;
                let rest = &bytes[kept * from.size()..*from_length as usize * from.size()];
                (from_length <= to_length || self == Direction::Back && is_zero(rest))
                    && (0..kept).all(|i| self.fill(from, to, &bytes[i * from.size()..], &mut out[i * to.size()..]))
            }
            (Type::F32, Type::F64) => {
                let value = f32::from_le_bytes(bytes[..4].try_into().expect("four bytes"));
                out[..8].copy_from_slice(&f64::from(value).to_le_bytes());
                true
            }
            _ if from == to => copy(to, bytes, out),
            _ => widen(from, to, bytes, out) || self == Direction::Back && narrow(from, to, bytes, out),
        }
    }

    /// Carries the items of a `Ring` or the entries of a `Map` over in their order, to the first slots.
    fn entries(self, from: &Collection, to: &Collection, bytes: &[u8], out: &mut [u8]) -> bool {
        let slots = from.slots(bytes);
        to.set_len(out, slots.len());
        slots.len() <= to.capacity
            && slots.enumerate().all(|(position, slot)| {
                (0..from.columns.len()).all(|column| {
                    let (was, is) = (from.columns[column].1, to.columns[column].1);
                    self.fill(was, is, &bytes[from.offset(column, slot)..], &mut out[to.offset(column, position)..])
                })
            })
    }

    fn fields(self, from: &[Field], to: &[Field], bytes: &[u8], out: &mut [u8]) -> bool {
        if self == Direction::Back && to.iter().any(|to| to.name == GONE) {
            return false;
        }
        from.iter().filter(|from| from.name != DROPPED).all(|from| match to.iter().find(|to| to.name == from.name) {
            Some(to) => self.fill(&from.ty, &to.ty, &bytes[from.offset as usize..], &mut out[to.offset as usize..]),
            None => self == Direction::Back,
        })
    }
}

fn copy(ty: &Type, bytes: &[u8], out: &mut [u8]) -> bool {
    out[..ty.size()].copy_from_slice(&bytes[..ty.size()]);
    true
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Returns whether this is a built-in struct whose fields must not be matched by name with those of another type.
fn is_opaque(ty: &Type) -> bool {
    matches!(ty.shape(), Shape::Ring(_) | Shape::Map(_) | Shape::Time(_))
}

/// Returns whether `to` is a larger integer type that holds every value of `from`.
fn is_wider(from: &Type, to: &Type) -> bool {
    let range = |ty: &Type| ty.scalar()?.range();
    let Some((from, to)) = range(from).zip(range(to)) else { return false };
    from != to && to.contains(from.start()) && to.contains(from.end())
}

fn widen(from: &Type, to: &Type, bytes: &[u8], out: &mut [u8]) -> bool {
    if !is_wider(from, to) {
        return false;
    }
    let is_negative = from.scalar().is_some_and(|from| from.is_signed()) && bytes[from.size() - 1] & 0x80 != 0;
    out[..to.size()].fill(if is_negative { 0xff } else { 0 });
    out[..from.size()].copy_from_slice(&bytes[..from.size()]);
    true
}

/// Converts a number to a narrower type, if it is within that type's range. A float is rounded.
fn narrow(from: &Type, to: &Type, bytes: &[u8], out: &mut [u8]) -> bool {
    let value = match from.scalar().and_then(|from| from.read(bytes)) {
        Some(ScalarValue::F64(value)) if *to == Type::F32 => {
            out[..4].copy_from_slice(&(value as f32).to_le_bytes());
            return (value as f32).is_finite() == value.is_finite();
        }
        Some(ScalarValue::Unsigned(value)) => i128::from(value),
        Some(ScalarValue::Signed(value)) => i128::from(value),
        _ => return false,
    };
    let fits = to.scalar().and_then(|to| to.range()).is_some_and(|range| range.contains(&value));
    if fits {
        out[..to.size()].copy_from_slice(&value.to_le_bytes()[..to.size()]);
    }
    fits
}

/// Describes the first field or variant that [`carry`] would lose because it has no counterpart. If arrays are `fixed`, an array
/// that grows counts too, because the items of a ring buffer have other positions in a longer array.
pub fn lost(from: &Type, to: &Type, fixed: bool) -> Option<String> {
    lost_in(from, to, from.name(), fixed)
}

fn lost_in(from: &Type, to: &Type, path: String, fixed: bool) -> Option<String> {
    let changed = || Some(format!("`{path}` was {} and is {}", from.name(), to.name()));
    match (from, to) {
        (Type::Struct(was), Type::Struct(is)) => match (from.shape(), to.shape()) {
            _ if to.is_uuid() && !from.is_uuid() => changed(),
            // A text keeps its meaning when its capacity grows.
            (Shape::Text(was), Shape::Text(is)) if was <= is => None,
            (Shape::Ring(was), Shape::Ring(is)) | (Shape::Map(was), Shape::Map(is)) if was.capacity <= is.capacity => {
                let mut columns = was.columns.iter().zip(&is.columns);
                columns.find_map(|((_, was), (_, is))| lost_in(was, is, format!("{path}[..]"), fixed))
            }
            (Shape::Time(was), Shape::Time(is)) if was == is => None,
            _ if is_opaque(from) || is_opaque(to) => changed(),
            _ => lost_of(&was.fields, &is.fields, &path, fixed),
        },
        (Type::Enum(from), Type::Enum(to)) => from.variants.iter().find_map(|variant| {
            let path = format!("{path}::{}", variant.name);
            match to.variants.iter().find(|to| to.name == variant.name) {
                Some(to) => lost_of(&variant.fields, &to.fields, &path, fixed),
                None => Some(format!("`{path}` is gone")),
            }
        }),
        (Type::Array(from, was), Type::Array(to, is)) if was == is || was < is && !fixed => {
            lost_in(from, to, format!("{path}[..]"), fixed)
        }
        (Type::Array(_, from_length), Type::Array(_, to_length)) if from_length < to_length => Some(format!(
            "`{path}` grows from {from_length} to {to_length} items, and their positions may be significant"
        )),
        (Type::F32, Type::F64) => None,
        _ if from == to || is_wider(from, to) => None,
        _ => changed(),
    }
}

fn lost_of(from: &[Field], to: &[Field], path: &str, fixed: bool) -> Option<String> {
    from.iter().filter(|field| field.name != DROPPED).find_map(|field| {
        let path = format!("{path}.{}", field.name);
        match to.iter().find(|to| to.name == field.name) {
            Some(to) => lost_in(&field.ty, &to.ty, path, fixed),
            None => Some(format!("`{path}` is gone")),
        }
    })
}

/// Lists the differences between two layouts of one actor type, field by field.
pub fn differences(from: &Schema, to: &Schema) -> Vec<String> {
    let mut all = Vec::new();
    if from.key_type() != to.key_type() {
        all.push(format!("the keys were {} and are {}", from.key_type(), to.key_type()));
    }
    let (from, to) = (from.clone().with_key(KeyType::Untyped), to.clone().with_key(KeyType::Untyped));
    for (from, to) in [(&from.state, &to.state), (&from.message, &to.message), (&from.reply, &to.reply)] {
        differ(from, to, &from.name(), &mut all);
    }
    all
}

fn differ(from: &Type, to: &Type, path: &str, all: &mut Vec<String>) {
    match (from, to) {
        _ if from == to => {}
        (Type::Struct(was), Type::Struct(is)) if !is_opaque(from) && !is_opaque(to) || is_same_collection(from, to) => {
            differ_in(&was.fields, &is.fields, path, all);
        }
        (Type::Enum(Enum { variants: from, .. }), Type::Enum(Enum { variants: to, .. })) => {
            let find = |all: &[Variant], name: &str| all.iter().position(|variant| variant.name == name);
            for (at, variant) in from.iter().enumerate() {
                let path = format!("{path}::{}", variant.name);
                match find(to, &variant.name) {
                    Some(now) => {
                        if now != at {
                            all.push(format!("`{path}` was variant {at} and is variant {now}"));
                        }
                        differ_in(&variant.fields, &to[now].fields, &path, all);
                    }
                    None => all.push(format!("`{path}` is gone")),
                }
            }
            let new = to.iter().filter(|variant| find(from, &variant.name).is_none());
            all.extend(new.map(|variant| format!("`{path}::{}` is new", variant.name)));
        }
        _ => all.push(format!("`{path}` was {} and is {}", from.name(), to.name())),
    }
}

fn is_same_collection(from: &Type, to: &Type) -> bool {
    from.name() == to.name() && matches!(to.shape(), Shape::Ring(_) | Shape::Map(_))
}

fn differ_in(from: &[Field], to: &[Field], path: &str, all: &mut Vec<String>) {
    for field in from {
        match to.iter().find(|to| to.name == field.name) {
            Some(now) if now.ty != field.ty => differ(&field.ty, &now.ty, &format!("{path}.{}", field.name), all),
            Some(_) => {}
            None => all.push(format!("`{path}.{}` ({}) is gone", field.name, field.ty.name())),
        }
    }
    for field in to.iter().filter(|to| from.iter().all(|from| from.name != to.name)) {
        all.push(format!("`{path}.{}` ({}) is new", field.name, field.ty.name()));
    }
    let names = |fields: &[Field]| fields.iter().map(|field| field.name.clone()).collect::<Vec<_>>();
    let (mut was, mut is) = (names(from), names(to));
    let (in_both, was_all) = (is.clone(), was.clone());
    was.retain(|name| in_both.contains(name));
    is.retain(|name| was_all.contains(name));
    if was != is {
        all.push(format!("the fields of `{path}` are in a different order"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collections::{Map, Ring};
    use crate::plain::Plain;
    use crate::schema::Struct;
    use crate::text::Text;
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
            let field = Field { name, offset, ty };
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
        use crate::time::{Duration, Timestamp};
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
        for (from, to) in
            [(Type::U32, Type::I32), (Type::I32, Type::U64), (Type::U64, Type::U32), (Type::U8, Type::Bool)]
        {
            assert!(lost(&from, &to, false).is_some(), "{from:?} as {to:?}");
            assert_eq!(carry(&from, &to, &[1; 8]), None);
        }
    }

    #[test]
    fn either_layout_may_have_more_fields_but_not_both() {
        let bytes = |names: &[&str]| structure(names.iter().map(|name| (name.to_string(), Type::U8)).collect());
        assert_eq!(carry_either_way(&bytes(&["a"]), &bytes(&["b", "a"]), &[1]), Some(vec![0, 1]));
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
        differ(&was, &is, "State", &mut all);
        assert_eq!(all, ["`State.cents` (i64) is gone", "`State.amount` (i64) is new"]);
    }
}
