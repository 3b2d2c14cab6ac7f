//! Updates the views of earlier layouts after a deploy.

use super::mapping::{held_mut, paired_items, parts, parts_mut};
use crate::carry::{DROPPED, GONE, TRIMMED, collections, unions, unmarked};
use crate::schema::{Field, Schema, Type};

/// Updates the view of an earlier layout, whose names are those of the layout `replaced`, which has just got the view `its_view`.
pub(super) fn follow(view: &mut Schema, replaced: &Schema, its_view: &Schema) {
    let replaced = parts(replaced).into_iter().zip(parts(its_view));
    for (view, ((_, replaced), (_, its_view))) in parts_mut(view).into_iter().zip(replaced) {
        follow_type(view, replaced, its_view);
    }
}

fn follow_type(view: &mut Type, replaced: &Type, its_view: &Type) {
    match (view.is_option(), replaced.is_option()) {
        (true, false) => return follow_type(held_mut(view), replaced, its_view),
        (false, true) => return follow_type(view, replaced.without_option(), its_view.without_option()),
        _ => {}
    }
    if let Some((tag, _)) = unions::member(view, replaced)
        && let Type::Enum(union) = view
    {
        let [replaced, its_view] = [replaced, its_view].map(unions::member_fields);
        return follow_fields(&mut union.variants[tag].fields, &replaced, &its_view);
    }
    if let Some((tag, variant)) = unions::member(replaced, view)
        && let Type::Enum(its_view) = its_view
    {
        let its_fields = &its_view.variants[tag].fields;
        return match (unions::wrapped(variant, view), view) {
            (Some(held), view) => follow_type(view, &held.ty, &its_fields[0].ty),
            (None, Type::Struct(record)) => follow_fields(&mut record.fields, &variant.fields, its_fields),
            (None, _) => {}
        };
    }
    if collections(view, replaced).is_some() {
        let originals: Vec<&Type> = paired_items(view, replaced).into_iter().map(|(_, item)| item).collect();
        for ((view, its_view), replaced) in paired_items(view, its_view).into_iter().zip(originals) {
            follow_type(view, replaced, its_view);
        }
        return;
    }
    match (view, replaced, its_view) {
        (Type::Array(view, _), Type::Array(replaced, _), Type::Array(its_view, _)) => {
            follow_type(view, replaced, its_view)
        }
        (Type::Struct(view), ..) => follow_fields(&mut view.fields, replaced.fields(), its_view.fields()),
        (Type::Enum(view), Type::Enum(replaced), Type::Enum(its_view)) => {
            for variant in &mut view.variants {
                let mut pairs = replaced.variants.iter().zip(&its_view.variants);
                if let Some((replaced, its_view)) = pairs.find(|(replaced, _)| replaced.name == variant.name) {
                    variant.name.clone_from(&its_view.name);
                    follow_fields(&mut variant.fields, &replaced.fields, &its_view.fields);
                }
            }
        }
        _ => {}
    }
}

fn follow_fields(view: &mut [Field], replaced: &[Field], its_view: &[Field]) {
    for field in view {
        let mut pairs = replaced.iter().zip(its_view);
        if let Some((replaced, its_view)) = pairs.find(|(it, _)| it.name == unmarked(&field.name)) {
            let stays_trimmed = field.name.starts_with(TRIMMED) && ![GONE, DROPPED].contains(&its_view.name.as_str());
            field.name =
                if stays_trimmed { format!("{TRIMMED}{}", unmarked(&its_view.name)) } else { its_view.name.clone() };
            follow_type(&mut field.ty, &replaced.ty, &its_view.ty);
        }
    }
}
