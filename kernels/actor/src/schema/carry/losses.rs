//! Tells from two layouts alone which values can be [carried](super::carry) from one to the other.

use super::{DROPPED, GONE, TRIMMED, collections, forms, none_is_default, numbers};
use crate::schema::{Field, Shape, Type};

/// Which values of one type another type can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::schema) enum Fit {
    Never,
    Depends,
    Always,
}

/// Compares two types that have no parts.
pub(in crate::schema) fn leaf_fit(from: &Type, to: &Type) -> Fit {
    match numbers::fit(from, to) {
        _ if from == to => Fit::Always,
        Fit::Never => forms::fit(from, to),
        fit => fit,
    }
}

/// Describes the first field or variant that [`carry`](super::carry) may lose, apart from those that change their form. If arrays are
/// `fixed`, an array that grows counts too, because the items of a ring buffer have other positions in a longer array.
pub fn lost(from: &Type, to: &Type, fixed: bool) -> Option<String> {
    lost_in(from, to, from.name(), Strictness { is_fixed: fixed, is_certain: false })
}

/// Returns whether any value may be refused. A text may be no decimal, for example.
pub(in crate::schema) fn depends_on_values(from: &Type, to: &Type) -> bool {
    lost_in(from, to, String::new(), Strictness { is_fixed: false, is_certain: true }).is_some()
}

/// Returns whether every value of a view contains a field that has no counterpart.
pub(in crate::schema) fn refuses_every_value(view: &Type) -> bool {
    let is_refused = |field: &Field| field.name == GONE || !is_discarded(field) && refuses_every_value(&field.ty);
    view.is_record() && view.fields().iter().any(is_refused)
}

fn is_discarded(field: &Field) -> bool {
    field.name == DROPPED || field.name.starts_with(TRIMMED)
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
    match (from.shape(), to.shape()) {
        (Shape::Option(was), Shape::Option(is)) => lost_in(&was.ty, &is.ty, format!("{path}::Some.0"), strictness),
        (Shape::Option(was), _) if none_is_default(from) => lost_in(&was.ty, to, path, strictness),
        (Shape::Option(_), _) => changed(),
        (_, Shape::Option(is)) => lost_in(from, &is.ty, path, strictness),
        (Shape::Tuple(_) | Shape::Struct(_), Shape::Tuple(_) | Shape::Struct(_)) => {
            lost_of(from.fields(), to.fields(), &path, strictness)
        }
        (Shape::Enum(from), Shape::Enum(to)) => from.variants.iter().find_map(|variant| {
            let path = format!("{path}::{}", variant.name);
            match to.variants.iter().find(|to| to.name == variant.name) {
                Some(to) => lost_of(&variant.fields, &to.fields, &path, strictness),
                None => Some(format!("`{path}` is gone")),
            }
        }),
        (Shape::Array(from, was), Shape::Array(to, is)) if was == is || was < is && !strictness.is_fixed => {
            lost_in(from, to, format!("{path}[..]"), strictness)
        }
        (Shape::Array(_, was), Shape::Array(_, is)) if was < is => {
            Some(format!("`{path}` grows from {was} to {is} items, and their positions may be significant"))
        }
        _ if let Some((was, is)) = collections(from, to) => {
            if was.capacity > is.capacity || strictness.is_certain && forms::may_refuse_entries(&was, &is) {
                return changed();
            }
            let mut columns = was.columns.iter().zip(&is.columns);
            columns.find_map(|((_, was), (_, is))| lost_in(was, is, format!("{path}[..]"), strictness))
        }
        _ if leaf_fit(from, to) == Fit::Always || !strictness.is_certain && forms::is_specific(from, to) => None,
        _ => changed(),
    }
}

fn lost_of(from: &[Field], to: &[Field], path: &str, strictness: Strictness) -> Option<String> {
    from.iter().filter(|field| !is_discarded(field)).find_map(|field| {
        let path = format!("{path}.{}", field.name);
        match to.iter().find(|to| to.name == field.name) {
            Some(to) => lost_in(&field.ty, &to.ty, path, strictness),
            None => Some(format!("`{path}` is gone")),
        }
    })
}
