//! Checks an actor's messages, replies and keys against the actors that they are for.

use proc_macro2::{Ident, Span};
use ringhold_actor::id::KeyType;
use ringhold_actor::suggest;
use ringhold_compiler::ir::{BuiltinType, Expr, ExprKind, Module, Ty};
use ringhold_compiler::layout;
use ringhold_compiler::native::plain_name;
use ringhold_compiler::walk::Part;

use crate::file::File;
use crate::problem::Problems;
use crate::schema;

pub fn check(file: &File, problems: &mut Problems) {
    file.shared.iter().for_each(|shared| check_shared(shared, problems));
    for actor in &file.actors {
        // An actor that is missing here has errors, which were reported.
        let target = |foreign: usize| file.actors.iter().find(|other| other.ident == actor.foreign[foreign].ident);
        for function in actor.functions.iter().filter(|function| !function.shared) {
            problems.item = Some(function.ident.span());
            Part::Block(&function.body).each(&mut |part| match part {
                Part::Expr(Expr { kind: ExprKind::MakeId { foreign, key }, .. }) => {
                    if let Some(target) = foreign.map_or(Some(actor), target) {
                        check_key(actor, key, target, problems);
                    }
                }
                Part::Expr(Expr { kind: ExprKind::ForeignVariant { foreign, is_reply, variant, fields }, .. }) => {
                    if let Some(target) = target(*foreign) {
                        let id = if *is_reply { target.reply } else { target.message };
                        check_variant(file, (actor, variant, fields), (target, id), problems);
                    }
                }
                _ => {}
            });
        }
    }
}

/// `id(key)` and `Asker` belong to an actor type, and a shared module has none.
fn check_shared(shared: &Module, problems: &mut Problems) {
    let check_type = |ty: &Ty, span: Span, problems: &mut Problems| {
        if layout::holds(shared, if let Ty::Ref(to, _) = ty { to } else { ty }, &|ty| matches!(ty, Ty::Asker(_))) {
            problems.at(span, "a shared module cannot use `Asker`: move this into the actor");
        }
    };
    let variants = shared.enums.iter().filter(|of| of.made.is_none()).flat_map(|of| &of.variants);
    let structs = shared.structs.iter().filter(|of| of.made.is_none());
    for field in structs.flat_map(|of| &of.fields).chain(variants.flat_map(|variant| &variant.fields)) {
        check_type(&field.ty, field.ident.span(), problems);
    }
    for function in &shared.functions {
        problems.item = Some(function.ident.span());
        check_type(&function.result, function.ident.span(), problems);
        function.locals.iter().for_each(|local| check_type(&local.ty, local.ident.span(), problems));
        Part::Block(&function.body).each(&mut |part| {
            if let Part::Expr(Expr { kind: ExprKind::MakeId { .. }, span, .. }) = part {
                problems.at(*span, "a shared module cannot use `id(key)`: pass the `ActorId` as an argument");
            }
        });
    }
}

fn check_key(sender: &Module, key: &Expr, target: &Module, problems: &mut Problems) {
    let made = if let Ty::Struct(id) = key.ty { sender.structs[id].made } else { None };
    let given = match made {
        Some(BuiltinType::Text(capacity)) => KeyType::Text(capacity as u8),
        Some(_) => KeyType::Uuid,
        None => KeyType::U64,
    };
    let declared = schema::key_type(target.key);
    if !declared.holds(given) {
        let declared = if declared == KeyType::Untyped { KeyType::U64 } else { declared };
        let name = &target.ident;
        let message = format!(
            "expected a key of `{name}`, which is a `{declared}`, found a `{given}`: change this key, or the actor's `key`"
        );
        problems.at(key.span, message);
    }
}

/// Checks a literal of the enum `id` of `target`.
fn check_variant(
    file: &File,
    (sender, name, given): (&Module, &Ident, &[(Ident, Expr)]),
    (target, id): (&Module, usize),
    problems: &mut Problems,
) {
    let of = &target.enums[id];
    let path = format!("{}::{}", target.ident, of.ident);
    let hint = |name: &Ident, names: Vec<String>| suggest::hint(&plain_name(name), names.iter().map(String::as_str));
    let Some(variant) = of.variants.iter().find(|variant| variant.ident == *name) else {
        let hint = hint(name, of.variants.iter().map(|variant| plain_name(&variant.ident)).collect());
        return problems.at(name.span(), format!("no variant `{name}` in `{path}`: {hint}"));
    };
    let before = problems.count();
    for (position, (field, value)) in given.iter().enumerate() {
        let Some(declared) = variant.fields.iter().find(|declared| declared.ident == *field) else {
            let hint = hint(field, variant.fields.iter().map(|field| plain_name(&field.ident)).collect());
            problems.at(field.span(), format!("no field `{field}` in `{path}::{name}`: {hint}"));
            continue;
        };
        if given[..position].iter().any(|(other, _)| other == field) {
            problems.at(field.span(), "this field is given twice: remove one");
        }
        let (expected, found) = (full_name(file, target, &declared.ty), full_name(file, sender, &value.ty));
        if expected != found {
            let remedy = match (&declared.ty, &value.ty) {
                (Ty::Int(_) | Ty::Float(_), Ty::Int(_) | Ty::Float(_)) => format!("convert it with `as {expected}`"),
                _ => "pass that type. A struct or an enum must be declared in a shared module".into(),
            };
            problems.at(value.span, format!("expected `{expected}` for `{field}`, found `{found}`: {remedy}"));
        }
    }
    let missing = variant.fields.iter().filter(|declared| !given.iter().any(|(field, _)| *field == declared.ident));
    let missing: Vec<String> = missing.map(|declared| format!("`{}`", declared.ident)).collect();
    if !missing.is_empty() && problems.count() == before {
        problems.at(name.span(), format!("missing fields: add {}", missing.join(", ")));
    }
}

/// Returns a name that is the same for two types of the file exactly if they are the same type.
fn full_name(file: &File, actor: &Module, ty: &Ty) -> String {
    let declared = |name: &Ident, is_shared: bool| {
        let module = if is_shared { file.home_of(actor, name) } else { None };
        Some(format!("{}::{name}", module.unwrap_or(actor).ident))
    };
    schema::name(actor, ty, &|ty| match ty {
        Ty::Timer => Some("Timer".into()),
        Ty::Asker(of) => Some(format!("{}::Asker", of.map_or(&actor.ident, |foreign| &actor.foreign[foreign].ident))),
        Ty::Struct(id) if actor.structs[*id].made.is_none() => {
            declared(&actor.structs[*id].ident, actor.structs[*id].shared)
        }
        Ty::Enum(id) if actor.enums[*id].made.is_none() => declared(&actor.enums[*id].ident, actor.enums[*id].shared),
        _ => None,
    })
}
