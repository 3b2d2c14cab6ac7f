//! Converts between types that hold the same values in different forms. The type on the right has fewer values, so a conversion to it
//! checks each one.
//!
//! | general form | specific form |
//! |---|---|
//! | `Text` or `String` | `Decimal` |
//! | `String` | `Text` |
//! | a `Timestamp` at midnight in UTC | `Date` |
//! | `Ring<T, N>`, or a `Map<T, bool, N>` to `true` | `Set<T, N>` |
//! | `Ring<(K, V), N>` | `Map<K, V, N>` |
//!
//! Release 0.3.0 stored the values of Python classes in the general forms.

use super::{Filled, Fit, misfit, shown};
use crate::decimal::{Decimal, TEXT_BYTES};
use crate::id::unpadded;
use crate::plain::Plain;
use crate::schema::growing::string_at;
use crate::schema::{Collection, Out, Shape, Type};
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

/// Returns which values [`convert`] takes.
pub(super) fn fit(from: &Type, to: &Type) -> Fit {
    let holds = |bytes: usize, capacity: usize| if bytes <= capacity { Fit::Always } else { Fit::Depends };
    match (from.shape(), to.shape()) {
        _ if is_specific(from, to) => Fit::Depends,
        _ if to.is_uuid() => Fit::Never,
        (Shape::Text(bytes), Shape::Text(capacity)) => holds(bytes, capacity),
        (Shape::Text(_) | Shape::Decimal, Shape::String) => Fit::Always,
        (Shape::String, Shape::Text(_)) => Fit::Depends,
        (Shape::Decimal, Shape::Text(capacity)) => holds(TEXT_BYTES, capacity),
        (Shape::Time(Kind::Date), Shape::Time(Kind::Timestamp)) => Fit::Always,
        _ => Fit::Never,
    }
}

/// Returns whether `to` is the specific form of the single value `from`.
pub(super) fn is_specific(from: &Type, to: &Type) -> bool {
    match (from.shape(), to.shape()) {
        (Shape::Text(_) | Shape::String, Shape::Decimal) => !from.is_uuid(),
        (Shape::Time(Kind::Timestamp), Shape::Time(Kind::Date)) => true,
        _ => false,
    }
}

/// Returns whether an entry may be refused although its parts fit.
pub(in crate::schema) fn may_refuse_entries(from: &Collection, to: &Collection) -> bool {
    may_repeat_keys(from, to) || from.is_map() && to.is_set()
}

/// Returns whether a set or a map may get a key twice. Keys can become equal by losing a field.
pub(super) fn may_repeat_keys(from: &Collection, to: &Collection) -> bool {
    let (was, is) = (from.columns[0].1, to.columns[0].1);
    let may_merge = || matches!(was.shape(), Shape::Tuple(_) | Shape::Struct(_) | Shape::Option(_)) && was != is;
    to.is_keyed() && (!from.is_keyed() || may_merge())
}

/// Converts a single value to its other form.
pub(super) fn convert(from: &Type, to: &Type, bytes: &[u8], out: &mut Out<'_>) -> Filled {
    let refuse = |why: String| misfit(format!("contains {}, which is no {}: {why}", shown(from, bytes), to.name()));
    let converted = match (from.shape(), to.shape()) {
        (Shape::Text(capacity), Shape::Text(_)) if from.is_uuid() || !to.is_uuid() => {
            bytes[..bytes[..capacity].iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)].to_vec()
        }
        (Shape::String, Shape::String) => return Ok(out.put_string(string_at(bytes))?),
        (Shape::Text(capacity), Shape::String) => return Ok(out.put_string(unpadded(&bytes[..capacity]))?),
        (Shape::Decimal, Shape::String) => {
            return Ok(out.put_string(Decimal::from_bytes(bytes).expect(FITS).to_string().as_bytes())?);
        }
        (Shape::String, Shape::Text(_)) if !to.is_uuid() => match string_at(bytes) {
            text if text.contains(&0) => return Err(refuse("it has a zero byte".into())),
            text => text.to_vec(),
        },
        (Shape::String, Shape::Decimal) => String::from_utf8_lossy(string_at(bytes))
            .parse::<Decimal>()
            .map_err(|why| refuse(why.to_string()))?
            .to_bytes(),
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
        _ => return Err(misfit(format!("contains {}, which is no {}", shown(from, bytes), to.name()))),
    };
    if converted.len() > to.size() {
        return Err(refuse(format!("it has {} bytes", converted.len())));
    }
    out[..converted.len()].copy_from_slice(&converted);
    Ok(())
}
