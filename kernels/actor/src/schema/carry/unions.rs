//! Relates a union to its members. A union is an enum as Python's `A | B` is translated: a record lends its name and its fields to its
//! variant, and any other member is the field `value`.

use std::mem::discriminant;

use super::{Fit, GONE, leaf_fit, unmarked};
use crate::schema::{Field, Shape, Type, Variant};

const VALUE: &str = "value";

/// Returns the tag and the variant of `union` that holds values like those of `of`.
pub(in crate::schema) fn member<'a>(union: &'a Type, of: &Type) -> Option<(usize, &'a Variant)> {
    let Shape::Enum(union) = union.shape() else { return None };
    let kind = of.shape();
    if matches!((&kind, of), (Shape::Enum(_), Type::Enum(of)) if of.name == union.name) {
        return None;
    }
    let find = |is_it: &dyn Fn(&Variant) -> bool| {
        union.variants.iter().enumerate().find(|(_, variant)| variant.name != GONE && is_it(variant))
    };
    let is_similar = |held: &Type| match kind {
        Shape::Enum(_) | Shape::Option(_) => false,
        Shape::Scalar(_) | Shape::Time(_) | Shape::Text(_) | Shape::String if leaf_fit(of, held) == Fit::Never => false,
        Shape::Text(_) | Shape::String => matches!(held.shape(), Shape::Text(_) | Shape::String),
        _ => discriminant(&held.shape()) == discriminant(&kind),
    };
    match kind {
        Shape::Struct(record) => find(&|variant| variant.name == record.name),
        _ => find(&|variant| wrapped(variant, of).is_some_and(|held| held.ty.name() == of.name()))
            .or_else(|| find(&|variant| wrapped(variant, of).is_some_and(|held| is_similar(&held.ty)))),
    }
}

/// Returns the field in which a variant holds a member of the type `of`, unless that is a record.
pub(in crate::schema) fn wrapped<'a>(variant: &'a Variant, of: &Type) -> Option<&'a Field> {
    match &variant.fields[..] {
        [field] if unmarked(&field.name) == VALUE && !matches!(of.shape(), Shape::Struct(_)) => Some(field),
        _ => None,
    }
}

/// Returns the fields that a value of this type would have as a variant.
pub(in crate::schema) fn member_fields(of: &Type) -> Vec<Field> {
    if let Shape::Struct(record) = of.shape() { record.fields.clone() } else { vec![Field::new(VALUE, 0, of.clone())] }
}
