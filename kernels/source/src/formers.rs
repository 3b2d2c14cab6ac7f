//! The former versions of an actor. Their conversion functions are arbitrary Rust, so a source file cannot have any.

use ringhold_actor::former::{Former, Version};
use ringhold_actor::id::KeyType;
use ringhold_actor::registry::Error;
use ringhold_actor::schema::{Schema, Type};
use ringhold_compiler::ir::{self, Module, Ty};
use ringhold_compiler::layout;
use serde::{Deserialize, Serialize};
use syn::spanned::Spanned;
use syn::{Ident, Item, Visibility};

use crate::problem::Problems;
use crate::schema::{describe, key_type};

const NEEDS_RUSTC: &str = "a conversion function needs a binary that is built with cargo";

/// A former version, as [`Former::by_names`] takes it.
#[derive(Serialize, Deserialize)]
pub struct Described {
    version: u32,
    is_retired: bool,
    is_translated: bool,
    key: Option<KeyType>,
    types: [Option<(Type, Type)>; 3],
}

/// Returns the former versions of the type with this schema, the newest first.
pub fn versions(schema: &Schema, formers: Vec<Described>) -> Vec<Version> {
    let is_translated = formers.iter().any(|former| former.is_translated);
    let former = |Described { version, is_retired, key, types, .. }| {
        let former = Former::by_names(version, key, types);
        if is_retired { former.retired() } else { former }
    };
    let mut versions = Version::all(schema, formers.into_iter().map(former).collect());
    if is_translated {
        versions.iter_mut().for_each(Version::set_translated);
    }
    versions
}

/// Checks and describes the former versions of an actor.
pub fn describe_all(actor: &Module, problems: &mut Problems) -> Vec<Described> {
    let mut next =
        [Ty::Struct(actor.state), Ty::Enum(actor.message), Ty::Enum(actor.reply)].map(|ty| describe(actor, &ty));
    let mut formers = Vec::new();
    for (position, former) in actor.formers.iter().enumerate().rev() {
        let module = &former.module;
        if position > 0 && actor.formers[position - 1].version == former.version {
            problems.at(module.ident.span(), format!("duplicate module `{}`: remove one", module.ident));
        }
        check_items(former, problems);
        check_present_types(actor, module, problems);
        let types = [&former.state, &former.message, &former.reply];
        let types = std::array::from_fn(|part| {
            let old = describe(module, &own_type(module, &types[part].as_ref()?.ident, problems));
            Some((old.clone(), std::mem::replace(&mut next[part], old)))
        });
        let (version, is_retired) = (former.version, former.is_retired);
        let is_translated = !actor.renamed_causes.is_empty();
        formers.push(Described { version, is_retired, is_translated, key: former.key.map(key_type), types });
    }
    formers
}

fn check_items(former: &ir::Former, problems: &mut Problems) {
    for code in &former.code {
        match syn::parse2(code.clone()) {
            Ok(Item::Fn(function)) => {
                let remedy = "keep the names of the fields, so that they are converted without one";
                problems.at(function.sig.ident.span(), format!("{NEEDS_RUSTC}: {remedy}"));
            }
            _ => {
                problems.at(code.span(), "a former version in a source file has only types and constants: remove this")
            }
        }
    }
}

/// Returns the types that a module declares or sees, each with whether it is declared elsewhere.
fn named_types(module: &Module) -> Vec<(&Ident, Ty, bool)> {
    let structs = module.structs.iter().enumerate().map(|(id, of)| (of.made, (&of.ident, Ty::Struct(id), of.shared)));
    let enums = module.enums.iter().enumerate().map(|(id, of)| (of.made, (&of.ident, Ty::Enum(id), of.shared)));
    structs.chain(enums).filter(|(made, _)| made.is_none()).map(|(_, named)| named).collect()
}

/// Checks the present types that a former version uses. The front end resolves their fields in that version, and Rust does not.
fn check_present_types(actor: &Module, former: &Module, problems: &mut Problems) {
    let (present, seen) = (named_types(actor), named_types(former));
    for (name, ty, _) in seen.iter().filter(|(_, _, is_present)| *is_present) {
        let is_used =
            seen.iter().any(|(_, own, is_present)| !is_present && layout::holds(former, own, &|part| part == ty));
        if is_used && !present.iter().any(|(other, of, _)| other == name && describe(actor, of) == describe(former, ty))
        {
            let message =
                format!("this version uses `{name}`, and changes a type or constant in it: copy `{name}` into it too");
            problems.at(former.ident.span(), message);
        }
    }
}

/// Returns the type with this name in a former version, and requires that it is public.
fn own_type(module: &Module, name: &Ident, problems: &mut Problems) -> Ty {
    let structs = module.structs.iter().enumerate().map(|(id, of)| (Ty::Struct(id), &of.ident, &of.vis));
    let enums = module.enums.iter().enumerate().map(|(id, of)| (Ty::Enum(id), &of.ident, &of.vis));
    let (ty, _, vis) = structs.chain(enums).find(|(_, other, _)| *other == name).expect("the front end found it");
    if !matches!(vis, Visibility::Public(_)) {
        problems.at(name.span(), "this type must be public: write `pub` before it");
    }
    ty
}

/// Reports why a node would not register an actor's former versions.
pub fn report(actor: &Module, error: Error, problems: &mut Problems) {
    let (version, message) = match error {
        Error::Loses { version, what, .. } => (
            version,
            format!("cannot convert this version by field names: {what}. Undo that change, because {NEEDS_RUSTC}"),
        ),
        Error::SameLayout { version, .. } => {
            (version, "this version has the same layout as a later one, so they cannot be told apart: remove it".into())
        }
        other => return problems.at(actor.ident.span(), other),
    };
    let former = actor.formers.iter().find(|former| former.version == version);
    problems.at(former.map_or(&actor.ident, |former| &former.module.ident).span(), message);
}
