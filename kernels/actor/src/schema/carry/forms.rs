//! Converts between types that hold the same values in different forms. The type on the right has fewer values, so a conversion to it
//! checks each one.
//!
//! | general form | specific form |
//! |---|---|
//! | `Text` | `Decimal` |
//! | a `Timestamp` at midnight in UTC | `Date` |
//! | `Ring<T, N>`, or a `Map<T, bool, N>` to `true` | `Set<T, N>` |
//! | `Ring<(K, V), N>` | `Map<K, V, N>` |
//!
//! Release 0.3.0 stored the values of Python classes in the general forms.

use super::{Filled, Misfit, require};
use crate::decimal::{Decimal, TEXT_BYTES};
use crate::id::unpadded;
use crate::json::{self, TypeNames};
use crate::plain::Plain;
use crate::schema::{Collection, Shape, Type};
use crate::suggest::excerpt;
use crate::time::{Date, Kind, Timestamp};

const FITS: &str = "the bytes have the size of their type";

/// Returns the layouts of two collections that convert into each other. Their columns correspond, except that a set has none for a
/// map's values.
pub(in crate::schema) fn collections<'a>(from: &'a Type, to: &'a Type) -> Option<(Collection<'a>, Collection<'a>)> {
    let has_flags = |map: &Collection| *map.columns[1].1 == Type::Bool;
    match (from.shape(), to.shape()) {
        (Shape::Ring(was) | Shape::Set(was), Shape::Ring(is) | Shape::Set(is)) | (Shape::Map(was), Shape::Map(is)) => {
            Some((was, is))
        }
        (Shape::Map(was), Shape::Set(is)) => has_flags(&was).then_some((was, is)),
        (Shape::Set(was), Shape::Map(is)) => has_flags(&is).then_some((was, is)),
        (Shape::Ring(was), Shape::Map(is)) => Some((was.unzipped()?, is)),
        (Shape::Map(was), Shape::Ring(is)) => Some((was, is.unzipped()?)),
        _ => None,
    }
}

/// Returns whether [`convert`] takes these types.
pub(super) fn converts(from: &Type, to: &Type) -> bool {
    match (from.shape(), to.shape()) {
        (Shape::Text(_), Shape::Decimal) => !from.is_uuid(),
        (Shape::Decimal, Shape::Text(capacity)) => capacity >= TEXT_BYTES,
        (Shape::Time(Kind::Timestamp), Shape::Time(Kind::Date))
        | (Shape::Time(Kind::Date), Shape::Time(Kind::Timestamp)) => true,
        _ => false,
    }
}

/// Returns whether `to` is a specific form of `from`, or has other keys. Keys can become equal by losing a field.
pub(super) fn is_narrower(from: &Type, to: &Type) -> bool {
    match (from.shape(), to.shape()) {
        (Shape::Text(_), Shape::Decimal) | (Shape::Time(Kind::Timestamp), Shape::Time(Kind::Date)) => true,
        (Shape::Ring(_), Shape::Set(_) | Shape::Map(_)) | (Shape::Map(_), Shape::Set(_)) => true,
        (Shape::Map(was) | Shape::Set(was), Shape::Map(is) | Shape::Set(is)) => may_merge_keys(&was, &is),
        _ => false,
    }
}

fn may_merge_keys(from: &Collection, to: &Collection) -> bool {
    let (was, is) = (from.columns[0].1, to.columns[0].1);
    matches!(was.shape(), Shape::Tuple(_) | Shape::Struct(_) | Shape::Option(_)) && was != is
}

/// Converts a single value to its other form.
pub(super) fn convert(from: &Type, to: &Type, bytes: &[u8], out: &mut [u8]) -> Filled {
    let refuse = |why: String| misfit(format!("contains {}, which is no {}: {why}", shown(from, bytes), to.name()));
    let converted = match (from.shape(), to.shape()) {
        (Shape::Text(capacity), Shape::Decimal) => match unpadded(&bytes[..capacity]) {
            // This was the zero of a Python class's `Decimal`.
            [] if capacity == TEXT_BYTES => Vec::new(),
            text => String::from_utf8_lossy(text).parse::<Decimal>().map_err(|why| refuse(why.to_string()))?.to_bytes(),
        },
        (Shape::Decimal, Shape::Text(_)) => Decimal::from_bytes(bytes).expect(FITS).to_string().into_bytes(),
        (Shape::Time(Kind::Timestamp), Shape::Time(Kind::Date)) => {
            Date::of_midnight(Timestamp::from_bytes(bytes).expect(FITS)).map_err(refuse)?.to_bytes()
        }
        (Shape::Time(Kind::Date), Shape::Time(Kind::Timestamp)) => {
            Date::from_bytes(bytes).expect(FITS).midnight().to_bytes()
        }
        _ => return Err(Misfit::Layout),
    };
    require(converted.len() <= to.size())?;
    out[..converted.len()].copy_from_slice(&converted);
    Ok(())
}

/// Finishes a collection whose corresponding columns have been converted.
pub(super) fn complete(from: &Collection, to: &Collection, bytes: &[u8], out: &mut [u8]) -> Filled {
    if from.is_set() && to.is_map() {
        let start = to.offset(1, 0);
        out[start..][..from.slots(bytes).len()].fill(true.into());
    } else if from.is_map()
        && to.is_set()
        && let Some(slot) = from.slots(bytes).find(|slot| bytes[from.offset(1, *slot)] == 0)
    {
        let key = shown(from.columns[0].1, &bytes[from.offset(0, slot)..]);
        return Err(misfit(format!("maps {key} to `false`, which a set cannot express")));
    }
    let may_repeat = to.head_at.is_none() && (from.head_at.is_some() || may_merge_keys(from, to));
    match may_repeat.then(|| to.repeated_key(out)).flatten() {
        Some(at) => Err(misfit(format!("contains {} twice", shown(to.columns[0].1, &out[at..])))),
        None => Ok(()),
    }
}

fn misfit(why: String) -> Misfit {
    Misfit::Value { path: String::new(), why }
}

fn shown(ty: &Type, bytes: &[u8]) -> String {
    excerpt(&json::from_bytes(ty, bytes, &TypeNames::default()).unwrap_or_default().to_string()).to_string()
}
