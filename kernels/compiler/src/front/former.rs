//! Former versions of an actor, which are declared as `pub mod v1 { .. }` in its module.
//!
//! Its types are read like the actor's own. Its functions run on the host and stay as written, because a node converts data
//! before a device gets it.

use proc_macro2::Ident;
use quote::ToTokens;
use syn::{Item, ItemMod, Meta, Path, Visibility};

use super::errors::Errors;
use super::items;
use super::world::{Named, World};
use super::{bare, constant, with_types};
use crate::ir::{Former, FormerType};

/// Takes the modules of former versions out of an actor's, with their numbers, in ascending order.
pub fn take(module: &mut ItemMod) -> Vec<(u32, ItemMod)> {
    let Some((_, items)) = &mut module.content else { return Vec::new() };
    let mut formers = Vec::new();
    items.retain(|item| match item {
        Item::Mod(item) => match version_of(&item.ident) {
            Some(version) => {
                formers.push((version, item.clone()));
                false
            }
            None => true,
        },
        _ => true,
    });
    formers.sort_by_key(|(version, _)| *version);
    formers
}

fn version_of(ident: &Ident) -> Option<u32> {
    let text = ident.to_string();
    text.strip_prefix('v')?.parse().ok().filter(|version| *version > 0 && text == format!("v{version}"))
}

/// Compiles the modules that [`take`] returned. `around` are the actor's items, whose types a former version may still use.
pub fn compile(
    formers: &[(u32, ItemMod)],
    version: u32,
    around: &[Item],
    (shared, uses): (&[ItemMod], &[Path]),
    errors: &Errors,
) -> Vec<Former> {
    let mut compiled = Vec::new();
    for (number, module) in formers {
        if *number >= version {
            let rule = format!(
                "this module describes version {number}, so the actor's version must be higher: write `#[ringhold::actor(version = {})]`",
                number + 1
            );
            errors.at(&module.ident, rule);
            continue;
        }
        compiled.extend(former(*number, module, around, (shared, uses), errors));
    }
    compiled
}

fn is_type(item: &Item) -> bool {
    matches!(item, Item::Struct(_) | Item::Enum(_) | Item::Const(_))
}

/// Returns the type in `type Key = ..;`.
fn key_of(item: &Item) -> Option<&syn::Type> {
    match item {
        Item::Type(alias) if alias.ident == "Key" => Some(&*alias.ty),
        _ => None,
    }
}

fn name(item: &Item) -> Option<&Ident> {
    match item {
        Item::Struct(item) => Some(&item.ident),
        Item::Enum(item) => Some(&item.ident),
        Item::Const(item) => Some(&item.ident),
        _ => None,
    }
}

fn former(
    version: u32,
    module: &ItemMod,
    around: &[Item],
    (shared, uses): (&[ItemMod], &[Path]),
    errors: &Errors,
) -> Option<Former> {
    let Some((_, items)) = &module.content else {
        errors.at(&module.ident, "the module must be inline: write its items here");
        return None;
    };
    if !matches!(module.vis, Visibility::Public(_)) {
        errors.at(&module.ident, format!("a former version must be public: write `pub mod {}`", module.ident));
    }
    let (types, code): (Vec<&Item>, Vec<&Item>) =
        items.iter().filter(|item| key_of(item).is_none()).partition(|item| is_type(item));
    // A type that the version declares itself hides the present type of that name.
    let own = |item: &Item| name(item).is_some_and(|name| types.iter().any(|own| self::name(own) == Some(name)));
    let outer = shared.iter().filter_map(|module| module.content.as_ref()).flat_map(|(_, items)| items);
    let mut others = module.clone();
    let still = outer.chain(around).filter(|item| is_type(item) && !own(item)).cloned().collect();
    others.content = Some((syn::token::Brace::default(), still));
    let written: Vec<Item> = around.iter().filter(|item| matches!(item, Item::Use(_))).chain(types).cloned().collect();
    let others = [others];
    let mut declared = items::collect(&others, &written, uses, errors);
    let consts = declared.consts[declared.shared.0..].to_vec();
    let mut world = World::new(&mut declared, 1, false, errors);
    // The version's module sees everything in the actor's module.
    world.foreign.iter_mut().for_each(|foreign| foreign.path = foreign.ident.clone().into());
    let of = |name: &str, function: &str, is_struct: bool| {
        let function = code.iter().find_map(|item| match item {
            Item::Fn(item) if item.sig.ident == function => Some(&item.sig.ident),
            _ => None,
        });
        let named = world.types.get(name).copied().filter(|named| match named {
            Named::Struct(id) => !world.structs[*id].shared,
            Named::Enum(id) => !world.enums[*id].shared,
        });
        let Some(named) = named else {
            if let Some(function) = function {
                errors.at(
                    function,
                    format!("this function converts a `{name}`: declare that type as it was in this version"),
                );
            }
            return None;
        };
        let (ident, what) = (world.name_of(named).clone(), if is_struct { "struct" } else { "enum" });
        if matches!(named, Named::Struct(_)) != is_struct {
            errors.at(&ident, format!("this must be `pub {what} {name} {{ .. }}`"));
        }
        Some(FormerType { ident, function: function.cloned() })
    };
    let (state, message, reply) =
        (of("State", "state", true), of("Message", "message", false), of("Reply", "reply", false));
    let consts = consts.iter().filter_map(|item| constant(&world, item)).collect();
    let key = items.iter().find_map(key_of).map(|ty| world.key_type(ty));
    let code = code.iter().map(|item| item.to_token_stream()).collect();
    let is_retired = module.attrs.iter().any(|attr| matches!(&attr.meta, Meta::Path(path) if path.is_ident("retired")));
    let module = with_types(crate::ir::Module { consts, ..bare(module) }, world);
    Some(Former { version, is_retired, module, code, key, state, message, reply })
}
