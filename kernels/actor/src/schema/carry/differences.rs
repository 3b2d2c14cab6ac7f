//! Describes how two layouts differ.

use crate::id::KeyType;
use crate::schema::{Enum, Field, Schema, Shape, Type, Variant};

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

pub(super) fn differ(from: &Type, to: &Type, path: &str, all: &mut Vec<String>) {
    match (from, to) {
        _ if from.layout_hash() == to.layout_hash() => {}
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

/// Returns whether this is a built-in struct whose fields must not be matched by name with those of another type.
fn is_opaque(ty: &Type) -> bool {
    matches!(
        ty.shape(),
        Shape::Ring(_) | Shape::Map(_) | Shape::Set(_) | Shape::String | Shape::Time(_) | Shape::Decimal
    )
}
