//! Converts values from one layout to another. Fields and variants that have the same name in both are carried over, and a value
//! either stays the same or is refused.

mod differences;
mod forms;
mod losses;
mod numbers;
pub(super) mod unions;

use std::collections::HashSet;

use crate::json::{self, TypeNames};
use crate::schema::growing::TooLarge;
use crate::schema::{Collection, Enum, Field, Out, Shape, Type};
use crate::suggest::excerpt;
pub use differences::differences;
pub(super) use forms::{collections, may_refuse_entries};
pub use losses::lost;
pub(super) use losses::{Fit, depends_on_values, leaf_fit, refuses_every_value};

/// In a [view](super::lineage), the name of a field or variant that has no counterpart. A value that contains it cannot be carried.
pub(super) const GONE: &str = "!";
/// In a view, the name of a field whose values are discarded. As the name of an `Option`'s `None`, it stands for the default.
pub(super) const DROPPED: &str = "-";
/// In a view, this precedes the name of a field whose values are discarded where they do not fit.
pub(super) const TRIMMED: char = '?';

/// Returns the name of a field's counterpart.
pub(super) fn unmarked(name: &str) -> &str {
    name.trim_start_matches(TRIMMED)
}

/// Converts a value to the type `to`. Each part goes to the part with the same name, and added fields get their defaults or are zero.
/// Returns `None` if a part of the value has no counterpart, or does not fit it.
pub fn carry(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    Direction::Forward.convert(from, to, bytes).ok()
}

/// Converts a value for a reader whose layout `to` is an earlier or a later one. The reader does not get the fields that it lacks.
/// Returns `None` if the value lacks a field that has no default, or if each layout has a field that the other lacks, because that
/// may have been renamed.
pub fn carry_either_way(from: &Type, to: &Type, bytes: &[u8]) -> Option<Vec<u8>> {
    Direction::Back.convert(from, to, bytes).ok()
}

/// Which of the two layouts decides whether a conversion is complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// Every part of the value needs a counterpart.
    Forward,
    /// Like `Forward`, within a field that is [`TRIMMED`]: collections leave out the entries that do not fit, and
    /// arrays reset such items.
    Trimming,
    /// Like `Forward`, and an added field needs a default.
    Strict,
    /// For a reader, as in [`carry_either_way`]. A float is rounded to the reader's width.
    Back,
}

/// Why a value cannot be carried.
pub(super) enum Misfit {
    /// A part of it has no counterpart.
    Layout,
    /// The counterpart's type has no such value. `why` follows the path in a sentence.
    Value { path: String, why: String },
    /// It is a variant that has no counterpart.
    Variant { path: String },
}

type Filled = Result<(), Misfit>;

fn require(has_counterpart: bool) -> Filled {
    if has_counterpart { Ok(()) } else { Err(Misfit::Layout) }
}

fn misfit(why: String) -> Misfit {
    Misfit::Value { path: String::new(), why }
}

fn shown(ty: &Type, bytes: &[u8]) -> String {
    excerpt(&json::from_bytes(ty, bytes, &TypeNames::default()).unwrap_or_default().to_string()).to_string()
}

impl From<TooLarge> for Misfit {
    fn from(why: TooLarge) -> Misfit {
        misfit(format!("is too large: {why}"))
    }
}

impl Misfit {
    fn within(mut self, field: &str) -> Misfit {
        if let Misfit::Value { path, .. } | Misfit::Variant { path } = &mut self {
            *path = if path.is_empty() { field.into() } else { format!("{field}.{path}") };
        }
        self
    }
}

impl Direction {
    pub(super) fn convert(self, from: &Type, to: &Type, bytes: &[u8]) -> Result<Vec<u8>, Misfit> {
        let mut out = vec![0; to.size()];
        let zeros = &mut Out::new(&mut out);
        self.fill(from, to, bytes, zeros)?;
        zeros.check()?;
        Ok(out)
    }

    fn fill(self, from: &Type, to: &Type, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        match (from.shape(), to.shape()) {
            (Shape::Scalar(was), Shape::Scalar(is)) if was == is => copy(to, bytes, out),
            (Shape::Time(was), Shape::Time(is)) if was == is => copy(to, bytes, out),
            (Shape::Decimal, Shape::Decimal) | (Shape::ActorId, Shape::ActorId) => copy(to, bytes, out),
            (Shape::Option(_), Shape::Option(_)) if bytes[0] == 0 => Ok(()),
            (Shape::Option(_), _) if bytes[0] == 0 => Err(misfit(format!("is None, which is no {}", to.name()))),
            (Shape::Option(was), Shape::Option(is)) => self.some(&was.ty, is, &bytes[was.offset as usize..], out),
            (Shape::Option(was), _) => self.fill(&was.ty, to, &bytes[was.offset as usize..], out),
            (_, Shape::Option(is)) => self.some(from, is, bytes, out),
            (Shape::Tuple(_) | Shape::Struct(_), Shape::Tuple(_) | Shape::Struct(_)) => {
                self.fields(from.fields(), to.fields(), bytes, out)
            }
            (Shape::Enum(was), Shape::Enum(is)) if was.name == is.name => self.variant(was, is, bytes, out),
            _ if let Some((tag, variant)) = unions::member(from, to) => {
                if bytes[..4] != (tag as u32).to_le_bytes() {
                    return Err(Misfit::Variant { path: String::new() });
                }
                self.fields(&variant.fields, &unions::member_fields(to), bytes, out)
            }
            _ if let Some((tag, variant)) = unions::member(to, from) => {
                out[..4].copy_from_slice(&(tag as u32).to_le_bytes());
                self.fields(&unions::member_fields(from), &variant.fields, bytes, out)
            }
            (Shape::Enum(was), Shape::Enum(is)) => self.variant(was, is, bytes, out),
            (Shape::Array(item, _), _) if item.scalar().is_some() && from == to => copy(to, bytes, out),
            (Shape::Array(was, was_length), Shape::Array(is, length)) => {
                let kept = was_length.min(length);
                let is_rest_zero = || bytes[kept * was.size()..from.size()].iter().all(|byte| *byte == 0);
                require(was_length <= length || self == Direction::Back && is_rest_zero())?;
                (0..kept).try_for_each(|i| self.item(was, is, &bytes[i * was.size()..], &mut out.at(i * is.size())))
            }
            _ if let Some((was, is)) = collections(from, to) => self.entries(&was, &is, bytes, out),
            _ if numbers::fit(from, to) != Fit::Never => {
                numbers::convert(from, to, bytes, out, self == Direction::Back)
            }
            _ => forms::convert(from, to, bytes, out),
        }
    }

    fn item(self, from: &Type, to: &Type, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        match self.fill(from, to, bytes, out) {
            Err(_) if self == Direction::Trimming => {
                out[..to.size()].fill(0);
                to.write_initial(out);
                Ok(())
            }
            filled => filled,
        }
    }

    fn some(self, from: &Type, some: &Field, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        out[0] = 1;
        self.fill(from, &some.ty, bytes, &mut out.at(some.offset as usize))
    }

    /// A view may give several variants the same name. The first one that holds the value is taken.
    fn variant(self, from: &Enum, to: &Enum, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        let tag = u32::from_le_bytes(bytes[..4].try_into().expect("an enum has a tag of four bytes"));
        let variant = from.variants.get(tag as usize).ok_or(Misfit::Layout)?;
        let mut failure = Misfit::Variant { path: String::new() };
        for (tag, target) in (0u32..).zip(&to.variants).filter(|(_, it)| it.name == variant.name && it.name != GONE) {
            out[..4].copy_from_slice(&tag.to_le_bytes());
            let filled = match (variant.held(), target.held()) {
                (Some(was), Some(is)) if was.name == is.name => {
                    self.fill(&was.ty, &is.ty, &bytes[was.offset as usize..], &mut out.at(is.offset as usize))
                }
                _ => self.fields(&variant.fields, &target.fields, bytes, out).map_err(|why| why.within(&target.name)),
            };
            let Err(why) = filled else { return Ok(()) };
            failure = why;
            out[..to.size as usize].fill(0);
        }
        Err(failure)
    }

    /// Carries the items or entries of a collection over in their order, to the first slots.
    fn entries(self, from: &Collection, to: &Collection, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        let slots = from.slots(bytes);
        if slots.len() > to.capacity && self != Direction::Trimming {
            return Err(misfit(format!("has {} entries, and the new capacity is {}", slots.len(), to.capacity)));
        }
        let mut keys = forms::may_repeat_keys(from, to).then(HashSet::new);
        to.begin(out, slots.len().min(to.capacity))?;
        let mut len = 0;
        for slot in slots {
            if len == to.capacity {
                break;
            }
            let filled = self.entry((from, slot), (to, len), bytes, out);
            match filled.and_then(|()| keys.as_mut().map_or(Ok(()), |keys| add_key(keys, to, len, out))) {
                Ok(()) => len += 1,
                Err(why) if self != Direction::Trimming => return Err(why),
                Err(_) => {
                    for (column, (_, item)) in to.columns.iter().enumerate() {
                        out.slot(to, column, len)[..item.size()].fill(0);
                    }
                }
            }
        }
        to.set_len(out, len);
        Ok(())
    }

    fn entry(
        self,
        (from, slot): (&Collection, usize),
        (to, position): (&Collection, usize),
        bytes: &[u8],
        out: &mut Out<'_>,
    ) -> Filled {
        for (column, ((_, was), (_, is))) in from.columns.iter().zip(&to.columns).enumerate() {
            self.fill(was, is, &bytes[from.offset(bytes, column, slot)..], &mut out.slot(to, column, position))?;
        }
        if from.is_set() && to.is_map() {
            out.slot(to, 1, position)[0] = true.into();
        } else if from.is_map() && to.is_set() && bytes[from.offset(bytes, 1, slot)] == 0 {
            let key = shown(from.columns[0].1, &bytes[from.offset(bytes, 0, slot)..]);
            return Err(misfit(format!("maps {key} to `false`, which a set cannot express")));
        }
        Ok(())
    }

    fn fields(self, from: &[Field], to: &[Field], bytes: &[u8], out: &mut Out<'_>) -> Filled {
        let mut carried = 0;
        let mut is_any_missing = false;
        for target in to {
            let out = &mut out.at(target.offset as usize);
            let name = unmarked(&target.name);
            match from.iter().find(|field| unmarked(&field.name) == name && name != DROPPED && name != GONE) {
                Some(field) => {
                    self.field(field, target, &bytes[field.offset as usize..], out).map_err(|why| why.within(name))?;
                    carried += 1;
                }
                None => {
                    require(self != Direction::Back || name == DROPPED || name != GONE && target.may_be_omitted())?;
                    if self == Direction::Strict && !target.may_be_omitted() {
                        return Err(misfit("is new, and has no default".into()).within(name));
                    }
                    is_any_missing |= name != DROPPED;
                    target.write_initial(out);
                }
            }
        }
        let is_any_left = carried < from.iter().filter(|field| field.name != DROPPED).count();
        require(!is_any_left || self == Direction::Back && !is_any_missing)
    }

    fn field(self, from: &Field, to: &Field, bytes: &[u8], out: &mut Out<'_>) -> Filled {
        if none_is_default(&from.ty) && bytes[0] == 0 {
            to.write_initial(out);
        } else if !from.name.starts_with(TRIMMED) {
            self.fill(&from.ty, &to.ty, bytes, out)?;
        } else if Direction::Trimming.fill(&from.ty, &to.ty, bytes, out).is_err() {
            out[..to.ty.size()].fill(0);
            to.write_initial(out);
        }
        Ok(())
    }
}

/// Returns whether this is the view of an `Option` whose `None` stands for the field's default.
pub(super) fn none_is_default(ty: &Type) -> bool {
    matches!(ty, Type::Enum(of) if of.optional().is_some() && of.variants[0].name == DROPPED)
}

/// Fails if the key in this slot equals an earlier one.
fn add_key(keys: &mut HashSet<Vec<u8>>, of: &Collection, slot: usize, bytes: &[u8]) -> Filled {
    let (ty, key) = (of.columns[0].1, &bytes[of.offset(bytes, 0, slot)..]);
    if keys.insert(ty.meaning(key)) { Ok(()) } else { Err(misfit(format!("contains {} twice", shown(ty, key)))) }
}

fn copy(ty: &Type, bytes: &[u8], out: &mut Out<'_>) -> Filled {
    out[..ty.size()].copy_from_slice(&bytes[..ty.size()]);
    Ok(())
}

#[cfg(test)]
mod tests;
