//! The forms of `use` that do not import a single module: groups, and the variants of an enum.

use proc_macro2::Ident;
use syn::{Item, ItemUse, UseTree};

use super::body::Checker;
use super::errors::Errors;
use super::expr::variant_names;
use super::shared::{code_of, is_library, is_path_start};
use super::world::{Named, World};

/// Names that programs import from `ringhold`, and that actors can use without an import.
const KNOWN: [&str; 11] =
    ["ActorId", "Date", "Decimal", "Duration", "Key", "Map", "Ring", "Set", "Text", "Timestamp", "Uuid"];

/// Stands for all names, among those that a refused `use` would have brought in.
pub const ALL: &str = "*";

/// A variant that can be used without its enum's name.
#[derive(Clone)]
pub struct Imported {
    name: String,
    id: usize,
    variant: usize,
    /// Whether it was imported by name, and so shadows glob imports.
    is_named: bool,
    /// Whether the `use` is in a shared module.
    shared: bool,
}

/// Splits a `use` of several modules into one `use` for each. If a shared module's variants are imported, also imports that module.
pub fn flatten(items: &mut Vec<Item>) {
    let code = code_of(&*items);
    let mut flat = Vec::new();
    for item in std::mem::take(items) {
        let Item::Use(import) = item else {
            flat.push(item);
            continue;
        };
        let mut trees = Vec::new();
        split(&mut Vec::new(), &import.tree, &|name| is_path_start(name, &code), &mut trees);
        flat.extend(trees.into_iter().map(|tree| Item::Use(ItemUse { tree, ..import.clone() })));
    }
    *items = flat;
}

fn split(path: &mut Vec<Ident>, tree: &UseTree, is_module: &dyn Fn(&Ident) -> bool, out: &mut Vec<UseTree>) {
    let under = |path: &[Ident], tree: UseTree| {
        path.iter().rev().fold(tree, |tree, ident| {
            UseTree::Path(syn::UsePath { ident: ident.clone(), colon2_token: Default::default(), tree: tree.into() })
        })
    };
    let named = |ident: &Ident| UseTree::Name(syn::UseName { ident: ident.clone() });
    let within = path.last().is_some_and(|last| !is_relative(last));
    match tree {
        UseTree::Path(part) if is_type(&part.ident) && is_enum_path(path) => {
            if within {
                out.push(under(path, named(&part.ident)));
            }
            out.push(under(std::slice::from_ref(&part.ident), (*part.tree).clone()));
        }
        UseTree::Path(part) => {
            path.push(part.ident.clone());
            split(path, &part.tree, is_module, out);
            path.pop();
        }
        UseTree::Name(name) if name.ident == "self" && within => {
            let (module, around) = path.split_last().expect("it is within a module");
            out.extend(is_module(module).then(|| under(around, named(module))));
        }
        UseTree::Name(name) if path.len() == 1 && path[0] == "ringhold" && KNOWN.iter().any(|of| name.ident == of) => {}
        UseTree::Group(group) => {
            // Items of one shared module stay together: a name alone does not tell a function from a module.
            let is_item = |tree: &&UseTree| match tree {
                UseTree::Name(name) => name.ident != "self" && (is_type(&name.ident) || !is_module(&name.ident)),
                UseTree::Rename(_) => true,
                _ => false,
            };
            let (items, others): (Vec<_>, Vec<_>) =
                group.items.iter().partition(|tree| within && path[0] != "ringhold" && is_item(tree));
            if !items.is_empty() {
                let items = items.into_iter().cloned().collect();
                out.push(under(path, UseTree::Group(syn::UseGroup { items, ..group.clone() })));
            }
            others.into_iter().for_each(|tree| split(path, tree, is_module, out));
        }
        tree => out.push(under(path, tree.clone())),
    }
}

fn is_type(name: &Ident) -> bool {
    name.to_string().starts_with(|c: char| c.is_uppercase())
}

fn is_relative(name: &Ident) -> bool {
    ["super", "crate", "self"].iter().any(|word| name == word)
}

/// Whether a type at this path belongs to this module or to a shared module.
fn is_enum_path(path: &[Ident]) -> bool {
    match path {
        [] => true,
        [only] => only == "self",
        [first, .., last] => !is_relative(last) && !is_library(&[first, last]),
    }
}

/// If this `use` imports variants, returns the enum and the rest of the tree.
pub fn of_variants(tree: &UseTree) -> Option<(&Ident, &UseTree)> {
    match tree {
        UseTree::Path(part) if part.ident == "self" => of_variants(&part.tree),
        UseTree::Path(part) if is_type(&part.ident) => Some((&part.ident, &part.tree)),
        _ => None,
    }
}

/// The names that a `use` brings in.
pub fn names(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(part) => names(&part.tree),
        UseTree::Name(name) => vec![name.ident.to_string()],
        UseTree::Rename(rename) => vec![rename.rename.to_string()],
        UseTree::Glob(_) => vec![ALL.to_owned()],
        UseTree::Group(group) => group.items.iter().flat_map(names).collect(),
    }
}

impl World<'_> {
    /// Returns the variants that a `use` imports, and reports invalid names. `owner` is the meaning of `Self`.
    pub fn variants_of(&self, tree: &UseTree, owner: Option<Named>, shared: bool) -> Vec<Imported> {
        let (errors, mut imported) = (self.errors.count(), Vec::new());
        match of_variants(tree).map(|(name, used)| (name, used, if name == "Self" { owner } else { self.named(name) }))
        {
            Some((_, used, Some(Named::Enum(id)))) => self.import(id, used, shared, &mut imported),
            Some((name, ..)) => self.errors.at(name, format!("no enum `{name}` in this module")),
            None => self
                .errors
                .at(tree, "inside a function, `use` can only import an enum's variants: move this to the module"),
        }
        if self.errors.count() > errors {
            self.refused.borrow_mut().extend(names(tree));
        }
        imported
    }

    fn import(&self, id: usize, used: &UseTree, shared: bool, out: &mut Vec<Imported>) {
        let (of, errors): (_, &Errors) = (&self.enums[id], self.errors);
        let mut add = |name: &Ident, variant: usize, is_named: bool| {
            if ["None", "Some", "Ok", "Err"].iter().any(|taken| name == taken) {
                let advice = format!("import the other variants by name, and write `{}::{name}`", of.ident);
                return errors.at(used, format!("this would shadow the `{name}` of `Option` or `Result`: {advice}"));
            }
            out.push(Imported { name: name.to_string(), id, variant, is_named, shared });
        };
        let mut add_named = |variant: &Ident, name: &Ident| match of.variants.iter().position(|of| of.ident == *variant)
        {
            Some(variant) => add(name, variant, true),
            None => errors.at(
                variant,
                format!("no variant `{variant}` in `{}`: the variants are {}", of.ident, variant_names(of)),
            ),
        };
        match used {
            UseTree::Name(name) => add_named(&name.ident, &name.ident),
            UseTree::Rename(rename) => add_named(&rename.ident, &rename.rename),
            UseTree::Glob(_) => of.variants.iter().enumerate().for_each(|(at, variant)| add(&variant.ident, at, false)),
            UseTree::Group(group) => group.items.iter().for_each(|used| self.import(id, used, shared, out)),
            UseTree::Path(part) => errors.at(part, "cannot import from a variant: end the path with its name"),
        }
    }

    /// Returns whether the import of this name was refused, so that its uses need no further error.
    pub fn is_refused(&self, name: &Ident) -> bool {
        self.refused.borrow().iter().any(|refused| name == refused || refused == ALL)
    }
}

impl Checker<'_, '_> {
    /// Resolves a bare name to an enum and a variant by the innermost `use`. Reports an ambiguous name.
    pub fn imported_variant(&self, name: &Ident) -> Option<(usize, usize)> {
        if self.world.consts.contains(name) {
            return None;
        }
        let is_seen = |variant: &&Imported| self.is_shared.is_none_or(|shared| shared == variant.shared);
        self.imports.iter().rev().chain([&self.world.variants]).find_map(|imported| {
            let all = imported.iter().filter(is_seen).filter(|variant| *name == variant.name);
            let found = all.clone().max_by_key(|variant| variant.is_named)?;
            if let Some(other) = all.clone().find(|other| other.id != found.id && other.is_named == found.is_named) {
                let (a, b) = (&self.world.enums[other.id].ident, &self.world.enums[found.id].ident);
                self.error(name, format!("`{name}` is a variant of two enums: write `{a}::{name}` or `{b}::{name}`"));
            }
            Some((found.id, found.variant))
        })
    }
}
