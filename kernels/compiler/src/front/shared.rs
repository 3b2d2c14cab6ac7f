//! Modules that actors share: `#[ringhold::shared]`.
//!
//! A macro sees only the tokens that it is applied to. So a shared module defines its own macro, [`MACRO`], which passes its
//! tokens on, and an actor that uses the module is compiled in that macro's expansion. On the device, the shared functions and
//! types become part of every actor that uses them. In Rust they stay where they are.

use proc_macro2::{Delimiter, Group, Ident, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::{Item, ItemMod, Path, UseTree};

/// The macro that an actor's module looks for in a module that it uses. If it is missing, rustc reports this name.
pub const MACRO: &str = "ringhold_shared";

/// The items of an actor that other modules use.
const OF_ACTORS: [&str; 7] = ["Actor", "Asker", "Message", "Reply", "State", "handle", "id"];

/// A module that an actor imports.
pub struct Used {
    /// The path as it is written in the actor's `use`.
    pub path: Path,
    /// The tokens of a shared module, or `None` for another actor.
    pub module: Option<TokenStream>,
}

/// The meaning of a `use`, as inferred from its form and from the uses of the name.
pub enum Import {
    /// Another actor, to send to.
    Actor,
    /// Items of the module with this path.
    Items(Path),
    /// The module with this path itself, for `module::item`.
    Module(Path),
}

/// Returns whether a path is known to lead to neither an actor's module nor a shared one.
pub fn is_library(path: &[&Ident]) -> bool {
    let libraries = ["std", "core", "alloc", "rand", "fastrand", "chrono"];
    path.first()
        .is_some_and(|first| libraries.iter().any(|name| *first == name) || path.len() == 1 && *first == "ringhold")
}

pub fn import(tree: &UseTree, code: &TokenStream) -> Import {
    let mut names: Vec<&Ident> = Vec::new();
    let mut tree = tree;
    while let UseTree::Path(part) = tree {
        names.push(&part.ident);
        tree = &part.tree;
    }
    let is_module = |name: &Ident| !["super", "crate", "self"].contains(&name.to_string().as_str());
    let library = is_library(&names);
    let within = names.last().is_some_and(|name| is_module(name)) && !library;
    let path = |names: &[&Ident]| Path {
        leading_colon: None,
        segments: names.iter().map(|name| syn::PathSegment::from((*name).clone())).collect(),
    };
    match tree {
        UseTree::Glob(_) | UseTree::Group(_) if within => Import::Items(path(&names)),
        UseTree::Name(name) if name.ident.to_string().starts_with(|c: char| c.is_uppercase()) => match within {
            true => Import::Items(path(&names)),
            false => Import::Actor,
        },
        UseTree::Name(name) if !names.is_empty() && !library => {
            let mut used = (Vec::new(), false);
            uses(&name.ident, code.clone(), &mut used);
            let (items, is_called) = used;
            if items.iter().any(|item| OF_ACTORS.contains(&item.as_str())) {
                Import::Actor
            } else if !items.is_empty() {
                Import::Module(path(&[&names[..], &[&name.ident]].concat()))
            } else if is_called && within {
                Import::Items(path(&names))
            } else {
                Import::Actor
            }
        }
        _ => Import::Actor,
    }
}

/// Whether the code has `name::` in it.
pub fn is_path_start(name: &Ident, code: &TokenStream) -> bool {
    let mut used = (Vec::new(), false);
    uses(name, code.clone(), &mut used);
    !used.0.is_empty()
}

/// Collects the names that follow `name::`, and whether `name` is called.
fn uses(name: &Ident, code: TokenStream, found: &mut (Vec<String>, bool)) {
    let trees: Vec<TokenTree> = code.into_iter().collect();
    for (at, tree) in trees.iter().enumerate() {
        match (tree, &trees[at + 1..]) {
            (TokenTree::Group(group), _) => uses(name, group.stream(), found),
            (TokenTree::Ident(word), [TokenTree::Punct(a), TokenTree::Punct(b), TokenTree::Ident(item), ..])
                if word == name && a.as_char() == ':' && b.as_char() == ':' =>
            {
                found.0.push(item.to_string());
            }
            (TokenTree::Ident(word), [TokenTree::Group(arguments), ..])
                if word == name && arguments.delimiter() == Delimiter::Parenthesis =>
            {
                found.1 = true;
            }
            _ => {}
        }
    }
}

/// The modules to ask for their tokens, by their paths in the module.
pub fn wanted(item: &TokenStream) -> Vec<Path> {
    let Ok(ItemMod { content: Some((_, mut items)), .. }) = syn::parse2(item.clone()) else { return Vec::new() };
    super::imports::flatten(&mut items);
    let mut wanted: Vec<Path> = Vec::new();
    for item in &items {
        let Item::Use(import_item) = item else { continue };
        if super::imports::of_variants(&import_item.tree).is_some() {
            continue;
        }
        match import(&import_item.tree, &code_of(&items)) {
            Import::Items(path) | Import::Module(path) if !wanted.contains(&path) => wanted.push(path),
            _ => {}
        }
    }
    wanted
}

/// Returns the module's code without its `use` items.
pub fn code_of<'i>(items: impl IntoIterator<Item = &'i Item>) -> TokenStream {
    items.into_iter().filter(|item| !matches!(item, Item::Use(_))).map(ToTokens::to_token_stream).collect()
}

/// Asks the first of `wanted` for its tokens. The paths are relative to the module, but this call is outside it.
pub fn ask(attribute: &TokenStream, item: &TokenStream, known: &TokenStream, wanted: &[Path]) -> TokenStream {
    let mut path = wanted[0].clone();
    if path.segments[0].ident == "super" {
        path.segments = path.segments.into_iter().skip(1).collect();
    }
    // If the macro is missing, rustc points at the module that the user named.
    let span = path.segments[path.segments.len() - 1].ident.span();
    let (name, wanted) = (format_ident!("{MACRO}", span = span), wanted.iter());
    quote!(#path::#name! { (#attribute) { #item } [#known] [#((#wanted))*] })
}

/// The arguments that [`ask`] passed to the macro, preceded by the macro's answer.
pub struct Answer {
    pub attribute: TokenStream,
    pub item: TokenStream,
    pub known: TokenStream,
    /// Not yet asked.
    pub wanted: Vec<Path>,
}

pub fn answer(input: TokenStream) -> Answer {
    let groups: Vec<Group> = input
        .into_iter()
        .filter_map(|tree| match tree {
            TokenTree::Group(group) => Some(group),
            _ => None,
        })
        .collect();
    let [answer, attribute, item, known, wanted] = &groups[..] else {
        panic!("this macro is for `#[ringhold::shared]`")
    };
    let mut wanted = wanted.stream().into_iter().filter_map(|tree| match tree {
        TokenTree::Group(path) => syn::parse2::<Path>(path.stream()).ok(),
        _ => None,
    });
    let (path, known) = (wanted.next().expect("one was asked"), known.stream());
    Answer {
        attribute: attribute.stream(),
        item: item.stream(),
        known: quote!(#known (#path) #answer),
        wanted: wanted.collect(),
    }
}

/// The answers that were collected.
pub fn used(known: TokenStream) -> Vec<Used> {
    let groups: Vec<Group> = known
        .into_iter()
        .filter_map(|tree| match tree {
            TokenTree::Group(group) => Some(group),
            _ => None,
        })
        .collect();
    let pairs = groups.as_chunks().0.iter().map(|[path, module]| Used {
        path: syn::parse2(path.stream()).expect("a path was asked for"),
        module: (module.delimiter() == Delimiter::Brace).then(|| module.stream()),
    });
    pairs.collect()
}

/// Removes `module::` from the code, because that module's items are local here.
pub fn unqualified(code: TokenStream, module: &Ident) -> TokenStream {
    let trees: Vec<TokenTree> = code.into_iter().collect();
    let mut kept = TokenStream::new();
    let mut at = 0;
    while at < trees.len() {
        match &trees[at..] {
            [TokenTree::Ident(word), TokenTree::Punct(a), TokenTree::Punct(b), ..]
                if word == module && a.as_char() == ':' && b.as_char() == ':' =>
            {
                at += 3;
                continue;
            }
            [TokenTree::Group(group), ..] => {
                let mut inner = Group::new(group.delimiter(), unqualified(group.stream(), module));
                inner.set_span(group.span());
                kept.extend([TokenTree::Group(inner)]);
            }
            [tree, ..] => kept.extend([tree.clone()]),
            [] => {}
        }
        at += 1;
    }
    kept
}
