//! Finds the actors and shared modules of a file, resolves their imports, and runs the front end on each.

use proc_macro2::{Ident, TokenStream};
use quote::ToTokens;
use ringhold_compiler::front::{self, Used};
use ringhold_compiler::ir::Module;
use ringhold_compiler::large;
use ringhold_compiler::overflow::Arithmetic;
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Attribute, Item, ItemMod, Meta, Path};

use crate::problem::Problems;
use crate::{limits, names};

const NO_CONDITIONS: &str = "conditional compilation is not supported in a source file: remove the condition";

/// A GPU reports the line of a fault in 24 bits.
const FAULT_LINE_MAX: u32 = (1 << 24) - 1;

/// The modules of a file that the front end accepts, and whose types are within the limits.
#[derive(Default)]
pub struct File {
    pub shared: Vec<Module>,
    pub actors: Vec<Module>,
}

impl File {
    /// Returns the shared module from which an actor has the type with this name.
    pub fn home_of(&self, actor: &Module, name: &Ident) -> Option<&Module> {
        let is_used = |shared: &&Module| {
            actor.shared.iter().any(|path| path.segments.last().is_some_and(|last| last.ident == shared.ident))
        };
        let declares = |shared: &&Module| {
            shared.structs.iter().any(|of| of.made.is_none() && of.ident == *name)
                || shared.enums.iter().any(|of| of.made.is_none() && of.ident == *name)
        };
        self.shared.iter().filter(is_used).find(declares)
    }
}

/// A module under `#[ringhold::actor]` or `#[ringhold::shared]`.
struct Marked {
    name: Ident,
    is_actor: bool,
    arguments: TokenStream,
    /// The module without that attribute.
    tokens: TokenStream,
}

pub fn compile(tokens: TokenStream, arithmetic: Arithmetic, problems: &mut Problems) -> File {
    let mut file = File::default();
    // An unexpected end of the file has no token.
    problems.item = tokens.clone().into_iter().last().map(|last| last.span());
    let items = match syn::parse2::<syn::File>(tokens) {
        Ok(parsed) => parsed.items,
        Err(error) => {
            problems.at(error.span(), format!("syntax error: {error}"));
            return file;
        }
    };
    problems.item = None;
    let marked = find(items, problems);
    if !marked.iter().any(|module| module.is_actor) && problems.count() == 0 {
        let message = "the file has no actor: write `#[ringhold::actor] pub mod NAME { .. }` at its top level";
        problems.at(proc_macro2::Span::call_site(), message);
    }
    // The front end would mistake a reserved name for one that it has generated.
    let before = problems.count();
    marked.iter().for_each(|module| names::check_tokens(module.tokens.clone(), problems));
    if problems.count() > before {
        return file;
    }
    for module in marked.iter().filter(|module| !module.is_actor) {
        problems.item = Some(module.name.span());
        match front::compile_shared(module.tokens.clone()) {
            Ok(shared) if limits::check_types(&shared, problems) => file.shared.push(shared),
            Ok(_) => {}
            Err((errors, _)) => problems.extend(errors),
        }
    }
    for module in marked.iter().filter(|module| module.is_actor) {
        problems.item = Some(module.name.span());
        let actor = compile_actor(module, &marked, &file.shared, arithmetic, problems);
        file.actors.extend(actor);
    }
    file
}

/// Finds the comments `//@ line N`, with which a translator names the original of the lines that follow.
pub fn origins(text: &str) -> Vec<(u32, u32)> {
    let original = |line: &str| line.trim_start().strip_prefix("//@ line ")?.split(' ').next()?.parse().ok();
    let found = (1..).zip(text.lines()).filter_map(|(number, line)| Some((number, original(line)?)));
    found.filter(|(_, original)| *original <= FAULT_LINE_MAX).collect()
}

/// Finds the comments `//@ cause overflow = OverflowError`, with which a translator gives a cause its name in the original language.
pub fn renamed_causes(text: &str) -> Vec<(String, String)> {
    let found = text.lines().filter_map(|line| line.strip_prefix("//@ cause ")?.split_once(" = "));
    found.map(|(from, to)| (from.into(), ringhold_compiler::faults::as_cause(to))).collect()
}

fn compile_actor(
    module: &Marked,
    all: &[Marked],
    shared: &[Module],
    arithmetic: Arithmetic,
    problems: &mut Problems,
) -> Option<Module> {
    let mut used = Vec::new();
    for path in front::wanted(&module.tokens) {
        let found = resolve(&path, all, problems)?;
        // The errors of a shared module are reported once, and not for each of its users.
        if !found.is_actor && !shared.iter().any(|valid| valid.ident == found.name) {
            return None;
        }
        used.push(Used { path, module: (!found.is_actor).then(|| found.tokens.clone()) });
    }
    let compiled = front::compile(module.arguments.clone(), module.tokens.clone(), used, arithmetic);
    let actor = compiled.map_err(|(errors, _)| problems.extend(errors)).ok()?;
    for foreign in &actor.foreign {
        if resolve(&foreign.path, all, problems).is_some_and(|found| !found.is_actor) {
            let name = &foreign.ident;
            problems.at(
                name.span(),
                format!("the shared module `{name}` is not used: write `use super::{name}::*;`, or remove this"),
            );
        }
    }
    let versions: Vec<&Module> = actor.formers.iter().map(|former| &former.module).chain([&actor]).collect();
    if !versions.into_iter().rev().all(|version| limits::check_types(version, problems)) {
        return None;
    }
    limits::check_stack(&actor, large::stack_bytes(&actor), problems);
    Some(actor)
}

/// Returns the module that an actor imports by this path.
fn resolve<'a>(path: &Path, all: &'a [Marked], problems: &mut Problems) -> Option<&'a Marked> {
    let names: Vec<&Ident> = path.segments.iter().map(|segment| &segment.ident).collect();
    let last = names[names.len() - 1];
    let found = all.iter().find(|module| module.name == *last);
    let message = match (&names[..], found) {
        ([root, _], Some(found)) if *root == "super" || *root == "crate" => return Some(found),
        (_, Some(_)) => format!("unsupported path to a module of this file: write `super::{last}`"),
        ([root, ..], None) if *root == "ringhold" => {
            "an actor needs no import from `ringhold`: remove this `use`".into()
        }
        (_, None) => format!(
            "cannot find the module `{last}`: write it in this file, under `#[ringhold::actor]` or `#[ringhold::shared]`"
        ),
    };
    problems.between(names[0].span(), last.span(), message);
    None
}

/// Returns the marked modules at the top level, and reports marks elsewhere. Tests are skipped.
fn find(items: Vec<Item>, problems: &mut Problems) -> Vec<Marked> {
    let mut marked: Vec<Marked> = Vec::new();
    for item in items {
        match item {
            Item::Mod(module) if module.attrs.iter().any(is_test) => {}
            Item::Mod(module) if module.attrs.iter().any(|attribute| mark(attribute).is_some()) => {
                if marked.iter().any(|other| other.name == module.ident) {
                    problems
                        .at(module.ident.span(), format!("duplicate module `{}`: choose another name", module.ident));
                }
                if module.ident == "ringhold" {
                    problems.at(module.ident.span(), "this name hides the crate `ringhold`: choose another");
                }
                marked.push(unmark(module, problems));
            }
            other => Misplaced(problems).visit_item(&other),
        }
    }
    marked
}

fn is_test(attribute: &Attribute) -> bool {
    let is_condition = attribute.path().is_ident("cfg") && attribute.parse_args::<Ident>().is_ok_and(|on| on == "test");
    is_condition || attribute.path().segments.last().is_some_and(|last| last.ident == "test")
}

/// Returns the last name of an attribute that is meant for Ringhold.
fn mark(attribute: &Attribute) -> Option<&Ident> {
    let segments = &attribute.path().segments;
    let last = &segments.last()?.ident;
    (segments[0].ident == "ringhold" || last == "actor" || last == "shared").then_some(last)
}

fn unmark(mut module: ItemMod, problems: &mut Problems) -> Marked {
    let position =
        module.attrs.iter().position(|attribute| mark(attribute).is_some()).expect("the caller found a mark");
    let attribute = module.attrs.remove(position);
    let (path, is_actor) = (attribute.path(), mark(&attribute).is_some_and(|name| name != "shared"));
    let name = if is_actor { "actor" } else { "shared" };
    let is_spelled = path.segments.len() == 2 && path.segments[0].ident == "ringhold" && path.segments[1].ident == name;
    if !is_spelled || matches!(attribute.meta, Meta::NameValue(_)) {
        problems.at(attribute.meta.span(), format!("unknown attribute: write `#[ringhold::{name}]`"));
    }
    for condition in
        module.attrs.extract_if(.., |other| other.path().is_ident("cfg") || other.path().is_ident("cfg_attr"))
    {
        problems.at(condition.span(), NO_CONDITIONS);
    }
    let tokens = module.to_token_stream();
    let arguments = attribute.meta.require_list().map(|list| list.tokens.clone()).unwrap_or_default();
    Marked { name: module.ident, is_actor, arguments, tokens }
}

/// Reports the marks inside an item that is not checked, so that no actor is left out silently.
struct Misplaced<'p>(&'p mut Problems);

impl Visit<'_> for Misplaced<'_> {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(ItemMod { attrs, .. }) | Item::Fn(syn::ItemFn { attrs, .. }) if attrs.iter().any(is_test) => {}
            item => syn::visit::visit_item(self, item),
        }
    }

    fn visit_attribute(&mut self, attribute: &Attribute) {
        if attribute.path().is_ident("cfg_attr") && attribute.to_token_stream().to_string().contains("ringhold ::") {
            self.0.at(attribute.span(), NO_CONDITIONS);
        } else if mark(attribute).is_some() && attribute.path().segments[0].ident == "ringhold" {
            self.0
                .at(attribute.span(), "this attribute belongs on a `mod` at the top level of the file: move it there");
        }
    }
}
