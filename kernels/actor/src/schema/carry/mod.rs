//! Converts values from one layout to another. Fields and variants that have the same name in both are carried over.

mod forms;

use crate::id::KeyType;
use crate::schema::{Collection, Enum, Field, ScalarValue, Schema, Shape, Type, Variant};
pub(super) use forms::collections;

/// In a [view](super::lineage), the name of a field or variant that has no counterpart. A value that contains it cannot be carried.
pub(super) const GONE: &str = "!";
/// In a view, the name of a field whose values are discarded.
pub(super) const DROPPED: &str = "-";

/// Converts a value to the type `to`. Each part goes to the part with the same name, whose type is the same or wider, and the
/// rest is zero. Returns `None` if a part of the value has no counterpart.
pub fn carry(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    Direction::Forward.convert(from, to, bytes).ok()
}

/// Like [`carry`], but also for a reader whose layout `to` is the earlier one. That reader does not get the added fields. Returns
/// `None` if each layout has a field that the other lacks, because the field may have been renamed.
pub fn carry_either_way(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    carry(from, to, bytes)
        .or_else(|| Direction::Back.convert(from, to, bytes).ok().filter(|value| carry(to, from, value).is_some()))
}

/// Which of the two layouts decides whether a conversion is complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// Every part of the value needs a counterpart.
    Forward,
    /// For a reader that knows an earlier layout. It does not get the added fields, and a widened value must fit its type.
    Back,
}

/// Why a value cannot be carried.
pub(super) enum Misfit {
    /// A part of it has no counterpart.
    Layout,
    /// The counterpart's type has no such value. `why` follows the path in a sentence.
    Value { path: String, why: String },
}

type Filled = Result<(), Misfit>;

fn require(has_counterpart: bool) -> Filled {
    if has_counterpart { Ok(()) } else { Err(Misfit::Layout) }
}

impl Misfit {
    fn within(mut self, field: &str) -> Misfit {
        if let Misfit::Value { path, .. } = &mut self {
            *path = if path.is_empty() { field.into() } else { format!("{field}.{path}") };
        }
        self
    }
}

impl Direction {
    pub(super) fn convert(self, from: &Type, to: &Type, bytes: &[u8]) -> Result<Vec<u8>, Misfit> {
        let mut out = vec![0; to.size()];
        self.fill(from, to, bytes, &mut out).map(|()| out)
    }

    fn fill(self, from: &Type, to: &Type, bytes: &[u8], out: &mut [u8]) -> Filled {
        match (from, to) {
            (Type::Struct(was), Type::Struct(is)) => match (from.shape(), to.shape()) {
                (Shape::Time(was), Shape::Time(is)) if was == is => copy(to, bytes, out),
                (Shape::Decimal, Shape::Decimal) => copy(to, bytes, out),
                (Shape::Text(was), Shape::Text(is)) => {
                    let (kept, rest) = bytes[..was].split_at(was.min(is));
                    out[..kept.len()].copy_from_slice(kept);
                    require(rest.is_empty() || self == Direction::Back && is_zero(rest))
                }
                _ if !is_opaque(from) && !is_opaque(to) => self.fields(&was.fields, &is.fields, bytes, out),
                _ if let Some((was, is)) = collections(from, to) => self.entries(&was, &is, bytes, out),
                _ => forms::convert(from, to, bytes, out),
            },
            (Type::Enum(from), Type::Enum(to)) => {
                let tag = u32::from_le_bytes(bytes[..4].try_into().expect("an enum has a tag of four bytes"));
                let variant = from.variants.get(tag as usize).filter(|it| it.name != GONE).ok_or(Misfit::Layout)?;
                let (tag, to) =
                    (0u32..).zip(&to.variants).find(|(_, to)| to.name == variant.name).ok_or(Misfit::Layout)?;
                out[..4].copy_from_slice(&tag.to_le_bytes());
                match (variant.held(), to.held()) {
                    (Some(was), Some(is)) => {
                        self.fill(&was.ty, &is.ty, &bytes[was.offset as usize..], &mut out[is.offset as usize..])
                    }
                    _ => self.fields(&variant.fields, &to.fields, bytes, out).map_err(|why| why.within(&to.name)),
                }
            }
            (Type::Array(item, _), _) if item.scalar().is_some() && from == to => copy(to, bytes, out),
            (Type::Array(from, from_length), Type::Array(to, to_length)) => {
                let kept = *from_length.min(to_length) as usize;
                let rest = &bytes[kept * from.size()..*from_length as usize * from.size()];
                require(from_length <= to_length || self == Direction::Back && is_zero(rest))?;
                (0..kept).try_for_each(|i| self.fill(from, to, &bytes[i * from.size()..], &mut out[i * to.size()..]))
            }
            (Type::F32, Type::F64) => {
                let value = f32::from_le_bytes(bytes[..4].try_into().expect("four bytes"));
                out[..8].copy_from_slice(&f64::from(value).to_le_bytes());
                Ok(())
            }
            _ if from == to => copy(to, bytes, out),
            _ => require(widen(from, to, bytes, out) || self == Direction::Back && narrow(from, to, bytes, out)),
        }
    }

    /// Carries the items or entries of a collection over in their order, to the first slots.
    fn entries(self, from: &Collection, to: &Collection, bytes: &[u8], out: &mut [u8]) -> Filled {
        let slots = from.slots(bytes);
        require(slots.len() <= to.capacity)?;
        to.set_len(out, slots.len());
        for (position, slot) in slots.enumerate() {
            for (column, ((_, was), (_, is))) in from.columns.iter().zip(&to.columns).enumerate() {
                self.fill(was, is, &bytes[from.offset(column, slot)..], &mut out[to.offset(column, position)..])?;
            }
        }
        forms::complete(from, to, bytes, out)
    }

    fn fields(self, from: &[Field], to: &[Field], bytes: &[u8], out: &mut [u8]) -> Filled {
        require(self == Direction::Forward || to.iter().all(|to| to.name != GONE))?;
        for from in from.iter().filter(|from| from.name != DROPPED) {
            match to.iter().find(|to| to.name == from.name) {
                Some(to) => self
                    .fill(&from.ty, &to.ty, &bytes[from.offset as usize..], &mut out[to.offset as usize..])
                    .map_err(|why| why.within(&to.name))?,
                None => require(self == Direction::Back)?,
            }
        }
        Ok(())
    }
}

fn copy(ty: &Type, bytes: &[u8], out: &mut [u8]) -> Filled {
    out[..ty.size()].copy_from_slice(&bytes[..ty.size()]);
    Ok(())
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Returns whether this is a built-in struct whose fields must not be matched by name with those of another type.
fn is_opaque(ty: &Type) -> bool {
    matches!(ty.shape(), Shape::Ring(_) | Shape::Map(_) | Shape::Set(_) | Shape::Time(_) | Shape::Decimal)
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
    lost_in(from, to, from.name(), Strictness { is_fixed: fixed, is_certain: false })
}

/// Returns whether [`carry`] may refuse a value, although nothing is [`lost`]: a text may be no decimal, for example.
pub(super) fn depends_on_values(from: &Type, to: &Type) -> bool {
    lost_in(from, to, String::new(), Strictness { is_fixed: false, is_certain: true }).is_some()
}

#[derive(Clone, Copy)]
struct Strictness {
    /// Arrays must keep their lengths.
    is_fixed: bool,
    /// Every value must convert.
    is_certain: bool,
}

fn lost_in(from: &Type, to: &Type, path: String, strictness: Strictness) -> Option<String> {
    let changed = || Some(format!("`{path}` was {} and is {}", from.name(), to.name()));
    match (from, to) {
        (Type::Struct(was), Type::Struct(is)) => match (from.shape(), to.shape()) {
            _ if to.is_uuid() && !from.is_uuid() => changed(),
            // A text keeps its meaning when its capacity grows.
            (Shape::Text(was), Shape::Text(is)) if was <= is => None,
            _ if strictness.is_certain && forms::is_narrower(from, to) => changed(),
            _ if let Some((was, is)) = collections(from, to).filter(|(was, is)| was.capacity <= is.capacity) => {
                let mut columns = was.columns.iter().zip(&is.columns);
                columns.find_map(|((_, was), (_, is))| lost_in(was, is, format!("{path}[..]"), strictness))
            }
            (Shape::Time(was), Shape::Time(is)) if was == is => None,
            (Shape::Decimal, Shape::Decimal) => None,
            _ if forms::converts(from, to) => None,
            _ if is_opaque(from) || is_opaque(to) => changed(),
            _ => lost_of(&was.fields, &is.fields, &path, strictness),
        },
        (Type::Enum(from), Type::Enum(to)) => from.variants.iter().find_map(|variant| {
            let path = format!("{path}::{}", variant.name);
            match to.variants.iter().find(|to| to.name == variant.name) {
                Some(to) => lost_of(&variant.fields, &to.fields, &path, strictness),
                None => Some(format!("`{path}` is gone")),
            }
        }),
        (Type::Array(from, was), Type::Array(to, is)) if was == is || was < is && !strictness.is_fixed => {
            lost_in(from, to, format!("{path}[..]"), strictness)
        }
        (Type::Array(_, from_length), Type::Array(_, to_length)) if from_length < to_length => Some(format!(
            "`{path}` grows from {from_length} to {to_length} items, and their positions may be significant"
        )),
        (Type::F32, Type::F64) => None,
        _ if from == to || is_wider(from, to) => None,
        _ => changed(),
    }
}

fn lost_of(from: &[Field], to: &[Field], path: &str, strictness: Strictness) -> Option<String> {
    from.iter().filter(|field| field.name != DROPPED).find_map(|field| {
        let path = format!("{path}.{}", field.name);
        match to.iter().find(|to| to.name == field.name) {
            Some(to) => lost_in(&field.ty, &to.ty, path, strictness),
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
    from.name() == to.name() && matches!(to.shape(), Shape::Ring(_) | Shape::Map(_) | Shape::Set(_))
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
mod tests;
