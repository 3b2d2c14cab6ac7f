//! Refuses the names that the front end and rustc would resolve differently.

use proc_macro2::{Ident, TokenStream, TokenTree};
use ringhold_compiler::ir::Module;
use ringhold_compiler::native::plain_name;

use crate::problem::Problems;

/// The items of shared modules are resolved again among an actor's, where a type with one of these names would replace the built-in one.
const BUILT_IN_TYPES: [&str; 8] = ["Asker", "Duration", "Map", "Ring", "Text", "Timer", "Timestamp", "Uuid"];
/// In Rust, these are patterns or constructors in every actor's module.
const VALUES: [&str; 5] = ["Actor", "Err", "None", "Ok", "Some"];

/// Checks the text of a module, before the front end can mistake a name for one that it has generated.
pub fn check_tokens(tokens: TokenStream, problems: &mut Problems) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => check_tokens(group.stream(), problems),
            // The parser does not know this keyword of Rust 2024.
            TokenTree::Ident(name) if name == "gen" || name.to_string().contains("__") => {
                problems.at(name.span(), "`gen` and names with `__` are reserved: choose another name");
            }
            TokenTree::Ident(name) if is_needlessly_raw(&name) => {
                problems.at(name.span(), "this is not a keyword: remove `r#`")
            }
            _ => {}
        }
    }
}

/// The front end takes `r#a` and `a` for two names.
fn is_needlessly_raw(name: &Ident) -> bool {
    let plain = plain_name(name);
    *name != plain && plain != "gen" && syn::parse_str::<Ident>(&plain).is_ok()
}

pub fn check_module(module: &Module, problems: &mut Problems) {
    // The variables in generated code have lower-case names.
    for name in module.consts.iter().map(|constant| &constant.ident) {
        if !name.to_string().contains(char::is_uppercase) {
            problems.at(
                name.span(),
                format!("a constant's name needs capitals: write `{}`", plain_name(name).to_uppercase()),
            );
        }
    }
    for function in module.functions.iter().filter(|function| !function.shared) {
        let own = function.owner.is_none().then_some(&function.ident);
        for name in function.locals.iter().map(|local| &local.ident).chain(own) {
            if VALUES.iter().any(|value| name == value) || module.consts.iter().any(|constant| constant.ident == *name)
            {
                problems.at(name.span(), format!("`{name}` is taken by a constant or a variant: choose another name"));
            }
        }
    }
    let structs = module.structs.iter().filter(|of| of.made.is_none()).map(|of| &of.ident);
    for name in structs.chain(module.enums.iter().filter(|of| of.made.is_none()).map(|of| &of.ident)) {
        if !module.shared.is_empty() && BUILT_IN_TYPES.iter().any(|built_in| name == built_in) {
            problems.at(
                name.span(),
                format!("this would hide the built-in `{name}` from shared modules: choose another name"),
            );
        }
    }
}
