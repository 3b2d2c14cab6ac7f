//! Sorts a module's items by kind, and reports unsupported items.

use std::collections::HashMap;

use proc_macro2::{Ident, TokenStream};
use syn::{
    Attribute, Block, Fields, GenericParam, Generics, ImplItem, Item, ItemConst, ItemEnum, ItemFn, ItemImpl, ItemMod,
    ItemStruct, ItemUse, Path, Signature, UseTree, Visibility,
};

use super::errors::Errors;
use super::shared::{self, Import, code_of};
use super::{imports, refuse};
use crate::ir::Foreign;

/// The items of a module as written.
#[derive(Default)]
pub struct Declared<'a> {
    pub consts: Vec<&'a ItemConst>,
    pub structs: Vec<&'a ItemStruct>,
    pub enums: Vec<&'a ItemEnum>,
    pub functions: Vec<FunctionItem<'a>>,
    pub foreign: Vec<Foreign>,
    /// Each `use` of variants, and whether it is in a shared module.
    pub variants: Vec<(&'a UseTree, bool)>,
    /// Names of generic parameters and imports that were refused: their uses are not errors as well.
    pub refused: Vec<String>,
    /// How many of the constants, structs and enums are of shared modules: they come first.
    pub shared: (usize, usize, usize),
}

/// A free function, a method or an associated function.
pub struct FunctionItem<'a> {
    /// The type of the `impl` block.
    pub owner: Option<&'a Ident>,
    pub vis: &'a Visibility,
    /// Whether it is written in a shared module.
    pub shared: bool,
    pub attrs: &'a [Attribute],
    pub sig: &'a Signature,
    pub block: &'a Block,
}

/// Names that are reserved in every actor module.
const TAKEN: &[&str] = &[
    "Actor", "ActorId", "Box", "Context", "Err", "Fault", "Key", "None", "Ok", "Option", "Result", "Schema", "Self",
    "Some", "String", "TypeId", "Vec", "bool", "char", "f32", "f64", "i128", "i16", "i32", "i64", "i8", "isize", "str",
    "u128", "u16", "u32", "u64", "u8", "usize",
];

const USES: &str = "an actor can only import other actor modules (`use super::account;`), items of a `#[ringhold::shared]` module, \
     and an enum's variants; `Context`, `ActorId` and the number types need no import";

/// The items of the module, and before them those of the shared modules that it uses.
pub fn collect<'a>(shared: &'a [ItemMod], items: &'a [Item], uses: &[Path], errors: &Errors) -> Declared<'a> {
    let mut declared = Declared::default();
    for module in shared {
        sort(module.content.iter().flat_map(|(_, items)| items), &mut declared, &[], errors);
    }
    declared.functions.iter_mut().for_each(|function| function.shared = true);
    declared.variants.iter_mut().for_each(|(_, shared)| *shared = true);
    declared.shared = (declared.consts.len(), declared.structs.len(), declared.enums.len());
    sort(items, &mut declared, uses, errors);
    names_are_free_and_unique(&declared, errors);
    declared
}

fn sort<'a>(
    items: impl IntoIterator<Item = &'a Item> + Clone,
    declared: &mut Declared<'a>,
    uses: &[Path],
    errors: &Errors,
) {
    let code = code_of(items.clone());
    for item in items {
        match item {
            Item::Const(item) => constant(item, declared, errors),
            Item::Struct(item) => structure(item, declared, errors),
            Item::Enum(item) => enumeration(item, declared, errors),
            Item::Fn(item) => function(item, declared, errors),
            Item::Impl(item) => implementation(item, declared, errors),
            Item::Use(item) if imports::of_variants(&item.tree).is_some() => {
                declared.variants.push((&item.tree, false))
            }
            Item::Use(item) if is_shared(item, &code, uses) => {}
            Item::Use(item) => match actor_module(item, errors) {
                Some(foreign) => declared.foreign.push(foreign),
                None => declared.refused.extend(imports::names(&item.tree)),
            },
            other => refuse::item(other, errors),
        }
    }
}

fn is_shared(item: &ItemUse, code: &TokenStream, uses: &[Path]) -> bool {
    matches!(shared::import(&item.tree, code), Import::Items(path) | Import::Module(path) if uses.contains(&path))
}

/// Whether this uses an actor's module, or one of the shared modules `uses`.
pub fn is_of_module(item: &ItemUse, code: &TokenStream, uses: &[Path]) -> bool {
    is_shared(item, code, uses) || actor_module(item, &Errors::default()).is_some()
}

/// The attributes that stay: documentation and lint levels.
pub fn kept(attrs: &[Attribute]) -> Vec<Attribute> {
    // They are emitted before their item, also if they were written inside it.
    let outer = |attr: &Attribute| Attribute { style: syn::AttrStyle::Outer, ..attr.clone() };
    attrs.iter().filter(|attr| refuse::is_kept(attr)).map(outer).collect()
}

fn constant<'a>(item: &'a ItemConst, declared: &mut Declared<'a>, errors: &Errors) {
    no_generics(&item.generics, declared, errors);
    if item.ident == "_" {
        errors.at(&item.ident, "a constant must have a name");
    } else {
        declared.consts.push(item);
    }
}

fn structure<'a>(item: &'a ItemStruct, declared: &mut Declared<'a>, errors: &Errors) {
    no_generics(&item.generics, declared, errors);
    match &item.fields {
        Fields::Named(fields) => unique_names(fields.named.iter().filter_map(|f| f.ident.as_ref()), "field", errors),
        Fields::Unnamed(fields) => {
            let example = format!(
                "tuple structs are not supported: name the fields, as in `struct {} {{ value: i64 }}`",
                item.ident
            );
            errors.at(fields, example);
        }
        Fields::Unit => {
            errors.at(&item.ident, format!("unit structs are not supported: write `struct {} {{}}`", item.ident))
        }
    }
    declared.structs.push(item);
}

fn enumeration<'a>(item: &'a ItemEnum, declared: &mut Declared<'a>, errors: &Errors) {
    no_generics(&item.generics, declared, errors);
    if item.variants.is_empty() {
        errors.at(&item.ident, "an enum needs at least one variant");
    }
    unique_names(item.variants.iter().map(|variant| &variant.ident), "variant", errors);
    for variant in &item.variants {
        match &variant.fields {
            Fields::Named(fields) => {
                unique_names(fields.named.iter().filter_map(|f| f.ident.as_ref()), "field", errors)
            }
            Fields::Unnamed(fields) => {
                errors.at(
                    fields,
                    format!(
                        "tuple variants are not supported: name the fields, as in `{} {{ value: i64 }}`",
                        variant.ident
                    ),
                );
            }
            Fields::Unit => {}
        }
        if let Some((_, value)) = &variant.discriminant {
            errors.at(value, "explicit discriminants are not supported: remove this; variants are numbered from 0");
        }
    }
    declared.enums.push(item);
}

fn function<'a>(item: &'a ItemFn, declared: &mut Declared<'a>, errors: &Errors) {
    plain_signature(&item.sig, declared, errors);
    let ItemFn { attrs, vis, sig, block, .. } = item;
    declared.functions.push(FunctionItem { owner: None, vis, shared: false, attrs, sig, block });
}

fn implementation<'a>(item: &'a ItemImpl, declared: &mut Declared<'a>, errors: &Errors) {
    no_generics(&item.generics, declared, errors);
    if let Some((path, _)) = &item.trait_ {
        errors.at(path, "trait implementations are not supported: write `impl Type { .. }` with the methods in it");
        return;
    }
    if let Some(word) = &item.unsafety {
        errors.at(word, "`unsafe` is not supported: remove it");
    }
    let owner = match &*item.self_ty {
        syn::Type::Path(path) if path.qself.is_none() => path.path.get_ident(),
        _ => None,
    };
    let Some(owner) = owner else {
        errors.at(
            &item.self_ty,
            "methods can only be defined on this module's structs and enums: write `impl State { .. }`",
        );
        return;
    };
    for part in &item.items {
        match part {
            ImplItem::Fn(method) => {
                plain_signature(&method.sig, declared, errors);
                let (vis, attrs, sig, block) = (&method.vis, &method.attrs, &method.sig, &method.block);
                declared.functions.push(FunctionItem { owner: Some(owner), vis, shared: false, attrs, sig, block });
            }
            ImplItem::Const(part) => errors.at(
                &part.ident,
                format!(
                    "associated constants are not supported: move it out of the `impl` block, as `const {}: ..`",
                    part.ident
                ),
            ),
            other => errors.at(other, "an `impl` block can contain only functions"),
        }
    }
}

/// Returns the actor module that this imports, or reports an unsupported import.
fn actor_module(item: &ItemUse, errors: &Errors) -> Option<Foreign> {
    let mut path: Vec<&Ident> = Vec::new();
    let mut tree = &item.tree;
    while let UseTree::Path(part) = tree {
        path.push(&part.ident);
        tree = &part.tree;
    }
    let is_outside = path.is_empty() || shared::is_library(&path);
    let is_module = |name: &Ident| !is_outside && name != "self" && !name.to_string().starts_with(char::is_uppercase);
    let message = match tree {
        UseTree::Name(name) if is_module(&name.ident) && item.leading_colon.is_none() => {
            let segments = path.into_iter().chain([&name.ident]).cloned().map(syn::PathSegment::from);
            let path = syn::Path { leading_colon: None, segments: segments.collect() };
            return Some(Foreign { ident: name.ident.clone(), path });
        }
        UseTree::Name(name) if is_module(&name.ident) => {
            "unsupported path: write `use super::account;` or `use crate::account;`".to_owned()
        }
        UseTree::Rename(rename) if is_module(&rename.ident) => {
            format!("cannot rename an actor module: write `use ..::{};`", rename.ident)
        }
        UseTree::Glob(_) if !is_outside => {
            "name the actor module that this one sends to: `use super::account;`".to_owned()
        }
        _ => {
            let mut names = path.iter().map(|name| name.to_string()).chain(imports::names(tree));
            let advice = names.find_map(|name| refuse::outside(&name));
            advice.map_or(USES.to_owned(), |advice| format!("remove this `use`: {advice}"))
        }
    };
    errors.at(&item.tree, message);
    None
}

fn no_generics(generics: &Generics, declared: &mut Declared, errors: &Errors) {
    for param in &generics.params {
        match param {
            GenericParam::Type(param) => {
                let rule = "generics are only supported for functions over integers, as in `fn larger<T: Integer>(a: T, b: T) -> \
                     T`: write the concrete type";
                errors.at(param, rule);
                declared.refused.push(param.ident.to_string());
            }
            GenericParam::Lifetime(param) => errors.at(param, "lifetimes are not supported: remove this one"),
            GenericParam::Const(param) => {
                errors.at(param, "const generics are not supported: declare a `const` in the module");
                declared.refused.push(param.ident.to_string());
            }
        }
    }
    if let Some(clause) = &generics.where_clause {
        errors.at(clause, "`where` clauses are not supported: remove this one");
    }
}

/// Returns the function's integer type parameter. The function is copied for each integer type.
pub fn number_of(sig: &Signature) -> Option<&Ident> {
    let [GenericParam::Type(param)] = &sig.generics.params.iter().collect::<Vec<_>>()[..] else { return None };
    let is_integer =
        |bound: &syn::TypeParamBound| matches!(bound, syn::TypeParamBound::Trait(of) if of.path.is_ident("Integer"));
    (sig.generics.where_clause.is_none() && param.bounds.len() == 1 && param.bounds.iter().all(is_integer))
        .then_some(&param.ident)
}

fn plain_signature(sig: &Signature, declared: &mut Declared, errors: &Errors) {
    if number_of(sig).is_none() {
        no_generics(&sig.generics, declared, errors);
    }
    if let Some(word) = &sig.constness {
        errors.at(word, "`const fn` is not supported: write a plain `fn`, or a `const` with the value");
    }
    if let Some(word) = &sig.asyncness {
        errors
            .at(word, "`async` is not supported: remove it, send a message, and handle the answer as another message");
    }
    match &sig.safety {
        syn::Safety::Unsafe(word) => errors.at(word, "`unsafe` is not supported: remove it"),
        syn::Safety::Safe(word) => errors.at(word, "`safe` is not supported: remove it"),
        syn::Safety::Default => {}
    }
    if let Some(word) = &sig.abi {
        errors.at(word, "`extern` functions are not supported: remove `extern`");
    }
    if let Some(dots) = &sig.variadic {
        errors.at(dots, "variadic functions are not supported: list the parameters");
    }
}

fn names_are_free_and_unique(declared: &Declared, errors: &Errors) {
    let types = declared.structs.iter().map(|item| &item.ident).chain(declared.enums.iter().map(|item| &item.ident));
    let free_functions = declared.functions.iter().filter(|f| f.owner.is_none()).map(|f| &f.sig.ident);
    let constants = declared.consts.iter().map(|item| &item.ident);
    for name in types.clone().chain(constants.clone()) {
        if TAKEN.contains(&name.to_string().as_str()) {
            errors.at(name, format!("`{name}` is reserved in an actor module: choose another name"));
        }
    }
    for name in free_functions.clone().filter(|name| *name == "id") {
        errors.at(name, "`id` is reserved for the function that returns this type's actor ids: choose another name");
    }
    unique_names(types.chain(declared.foreign.iter().map(|f| &f.ident)), "type or module", errors);
    unique_names(free_functions.chain(constants), "function or constant", errors);
    methods_are_unique(declared, errors);
}

fn methods_are_unique(declared: &Declared, errors: &Errors) {
    let mut owners: HashMap<&Ident, Vec<&Ident>> = HashMap::new();
    for function in &declared.functions {
        if let Some(owner) = function.owner {
            owners.entry(owner).or_default().push(&function.sig.ident);
        }
    }
    for names in owners.into_values() {
        unique_names(names.into_iter(), "method", errors);
    }
}

fn unique_names<'a>(names: impl Iterator<Item = &'a Ident>, what: &str, errors: &Errors) {
    let mut seen: Vec<&Ident> = Vec::new();
    for name in names {
        if seen.contains(&name) {
            errors.at(name, format!("duplicate {what} `{name}`: choose another name"));
        }
        seen.push(name);
    }
}
