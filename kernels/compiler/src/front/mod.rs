//! The front end, which checks a module and produces the [`Module`] of the IR, or errors with suggestions.
//!
//! It runs in stages. Every stage continues after an error, so that all errors of a module are reported at once.
//!
//! | stage | files |
//! |---|---|
//! | sort the attribute's options and the module's items | `attribute`, `items`, `imports` |
//! | resolve types, constants and signatures | `world`, `layout`, `types`, `consts` |
//! | check each function and infer its types | `body`, `expr`, `operators`, `places`, `calls`, `methods`, `context`, `control`, `patterns`, `infer` |
//! | expand built-in methods while doing so | `inline`, `sequences`, `growing`, `texts`, `strings`, `options`, `chains`, `times`, `dates`, `decimals`, `math`, `library`, `validity` |
//! | order the functions, finish the IR, and check data-parallel loops | `order`, `tree`, `threads`, `sums` |
//!
//! `refuse` reports the constructs outside the subset, and `advice` builds the suggested code.

mod advice;
mod attribute;
mod bindings;
mod body;
mod builtins;
mod calls;
mod chains;
mod checks;
mod consts;
mod consumers;
mod context;
mod control;
mod dates;
mod decimals;
mod defaults;
mod errors;
mod exhaustive;
mod expr;
mod former;
mod growing;
mod imports;
mod infer;
mod inline;
mod items;
mod keys;
mod layout;
mod library;
mod math;
mod methods;
mod operators;
mod options;
mod order;
mod output;
mod patterns;
mod places;
mod refuse;
mod sequences;
pub(crate) mod shared;
mod strings;
mod sugar;
mod sums;
mod texts;
mod threads;
mod times;
mod tree;
mod types;
mod validity;
mod world;

#[cfg(test)]
mod advice_tests;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{Item, ItemMod, Path, Visibility};

use self::body::Checked;
use self::errors::Errors;
use self::infer::Type;
use self::items::kept;
pub use self::library::is_outlined;
use self::shared::{Import, code_of, unqualified};
pub use self::shared::{Used, wanted};
use self::world::{INTS, Named, World};
use crate::ir::{Const, Function, Int, KeyType, Module, ParamKind, Pass, Ty};
use crate::native::plain_name;
use crate::overflow::Arithmetic;

/// All errors of a module. If possible, they come with an outline: a module with the same types and signatures, so that code using
/// the actor gets no further errors.
pub type Refusal = (syn::Error, Option<Box<Module>>);

/// Checks the module `item` under `#[ringhold::actor(attribute)]`. `used` are the modules that it imports.
///
/// # Errors
/// If the module is not a valid actor. Definite assignment, borrows and the messages of other actor modules are left to rustc, or
/// to `ringhold-source`.
pub fn compile(
    attribute: TokenStream,
    item: TokenStream,
    used: Vec<Used>,
    arithmetic: Arithmetic,
) -> Result<Module, Refusal> {
    let mut module: ItemMod = syn::parse2(item).map_err(|error| (error, None))?;
    let formers = former::take(&mut module);
    flatten_uses(&mut module);
    let (mut shared, mut uses) = (Vec::new(), Vec::new());
    for Used { path, module: tokens } in used {
        let Some(tokens) = tokens else { continue };
        // Its own macro has already checked it.
        shared.extend(syn::parse2::<ItemMod>(tokens).map(|mut module| {
            flatten_uses(&mut module);
            module
        }));
        if let Some((_, items)) = &mut module.content {
            unqualify(items, &path);
        }
        uses.push(path);
    }
    let errors = Errors::default();
    let compiled = compile_module(attribute.clone(), &module, &formers, (&shared, &uses), arithmetic, &errors);
    match errors.into_result() {
        Ok(()) => Ok(compiled.expect("without errors there is a module")),
        Err(errors) => Err((errors, outline(Some(attribute), &module, (&shared, &uses)).map(Box::new))),
    }
}

/// Checks the module under `#[ringhold::shared]`.
///
/// # Errors
/// If the module is outside the subset.
pub fn compile_shared(item: TokenStream) -> Result<Module, Refusal> {
    let mut module: ItemMod = syn::parse2(item).map_err(|error| (error, None))?;
    flatten_uses(&mut module);
    let errors = Errors::default();
    let compiled = shared_module(&module, &errors);
    errors.into_result().map_err(|errors| (errors, outline(None, &module, (&[], &[])).map(Box::new)))?;
    Ok(compiled.expect("without errors there is a module"))
}

fn flatten_uses(module: &mut ItemMod) {
    if let Some((_, items)) = &mut module.content {
        imports::flatten(items);
    }
}

/// Removes the prefix `prices::` if the module uses `super::prices`.
fn unqualify(items: &mut Vec<Item>, path: &Path) {
    let code = code_of(&*items);
    let is_module = |item: &Item| match item {
        Item::Use(item) => matches!(shared::import(&item.tree, &code), Import::Module(of) if of == *path),
        _ => false,
    };
    let name = &path.segments[path.segments.len() - 1].ident;
    let before = items.len();
    items.retain(|item| !is_module(item));
    if items.len() < before {
        for item in items.iter_mut().filter(|item| !matches!(item, Item::Use(_))) {
            // An item with an invalid path stays as it is, and is reported later.
            if let Ok(plain) = syn::parse2(unqualified(item.to_token_stream(), name)) {
                *item = plain;
            }
        }
    }
}

const HANDLE: &str = "`pub fn handle(state: &mut State, message: Message, ctx: &mut Context)`";

fn compile_module(
    attribute: TokenStream,
    module: &ItemMod,
    formers: &[(u32, ItemMod)],
    (shared, uses): (&[ItemMod], &[Path]),
    arithmetic: Arithmetic,
    errors: &Errors,
) -> Option<Module> {
    let options = attribute::parse(attribute, errors);
    let items = checked_items(module, errors)?;
    let version = options.version.unwrap_or(1);
    let formers = former::compile(formers, version, items, (shared, uses), errors);
    let items = library::with_libraries(items, shared, module.ident.span());
    let mut declared = items::collect(shared, &items, uses, errors);
    let consts = declared.consts[declared.shared.0..].to_vec();
    let threads_per_actor = options.threads_per_actor.unwrap_or(1);
    let mut world = World::new(&mut declared, threads_per_actor, false, errors);
    world.key = options.key.map_or(KeyType::Untyped, |ty| world.key_type(&ty));
    world.arithmetic = arithmetic;
    let roles = Roles::find(&world, module);
    let consts = consts.iter().filter_map(|item| constant(&world, item)).collect();
    let (functions, order) = functions(&world);
    let roles = roles?;
    let name = options.name.unwrap_or_else(|| plain_name(&module.ident));
    let whole = Module {
        name,
        threads_per_actor,
        key: world.key,
        version,
        formers,
        consts,
        functions,
        state: roles.state,
        message: roles.message,
        reply: roles.reply,
        handle: order[roles.handle],
        shared: uses.to_vec(),
        ..bare(module)
    };
    Some(with_types(whole, world))
}

fn shared_module(module: &ItemMod, errors: &Errors) -> Option<Module> {
    let items = library::with_libraries(checked_items(module, errors)?, &[], module.ident.span());
    let mut declared = items::collect(&[], &items, &[], errors);
    for name in declared.structs.iter().map(|item| &item.ident).chain(declared.enums.iter().map(|item| &item.ident)) {
        if ["State", "Message", "Reply"].iter().any(|role| name == role) {
            errors.at(name, format!("`{name}` is reserved for actor modules: choose another name"));
        }
    }
    for used in &declared.foreign {
        errors.at(&used.path, "a shared module cannot import actor modules: remove this");
    }
    let consts = declared.consts.clone();
    let world = World::new(&mut declared, 1, true, errors);
    let consts = consts.iter().filter_map(|item| constant(&world, item)).collect();
    let (functions, _) = functions(&world);
    Some(with_types(Module { consts, functions, ..bare(module) }, world))
}

fn checked_items<'m>(module: &'m ItemMod, errors: &Errors) -> Option<&'m [Item]> {
    refuse::attributes(module, errors);
    if let Some(word) = &module.unsafety {
        errors.at(word, "`unsafe` is not supported: remove it");
    }
    let Some((_, items)) = &module.content else {
        errors.at(&module.ident, "the module must be inline: write its items here, `mod name { .. }`");
        return None;
    };
    Some(items)
}

/// A module without anything in it.
fn bare(module: &ItemMod) -> Module {
    Module {
        ident: module.ident.clone(),
        name: plain_name(&module.ident),
        vis: module.vis.clone(),
        docs: kept(&module.attrs),
        threads_per_actor: 1,
        key: KeyType::Untyped,
        version: 1,
        formers: Vec::new(),
        consts: Vec::new(),
        structs: Vec::new(),
        enums: Vec::new(),
        functions: Vec::new(),
        state: 0,
        message: 0,
        reply: 0,
        handle: 0,
        foreign: Vec::new(),
        log_lines: Vec::new(),
        checks: Vec::new(),
        shared: Vec::new(),
        origins: Vec::new(),
        renamed_causes: Vec::new(),
        grows_at: None,
    }
}

fn with_types(module: Module, world: World) -> Module {
    let log_lines = world.log_lines.take();
    let checks = world.checks.take();
    let (grows_at, errors) = (world.grows_at.get(), world.errors);
    let (structs, enums, foreign) = world.into_types();
    let mut module = Module { structs, enums, foreign, log_lines, checks, grows_at, ..module };
    growing::finish(&mut module, errors);
    crate::faults::number_checks(&mut module);
    module
}

/// Returns the types and signatures of a module that has errors, or `None` if even they are invalid. A shared module has no
/// `attribute`.
fn outline(attribute: Option<TokenStream>, module: &ItemMod, (shared, uses): (&[ItemMod], &[Path])) -> Option<Module> {
    let (errors, is_shared) = (Errors::default(), attribute.is_none());
    let options = attribute.map(|attribute| attribute::parse(attribute, &errors)).unwrap_or_default();
    let (_, items) = module.content.as_ref()?;
    // Leave out a refused `use`, and anything else that the module may not contain.
    let (code, mut refused) = (code_of(items), Vec::new());
    let kept = |item: &&Item| match item {
        Item::Use(item) if imports::of_variants(&item.tree).is_some() => false,
        Item::Use(item) if !is_shared && items::is_of_module(item, &code, uses) => true,
        Item::Use(item) => {
            refused.extend(imports::names(&item.tree));
            false
        }
        _ => matches!(item, Item::Const(_) | Item::Struct(_) | Item::Enum(_) | Item::Fn(_) | Item::Impl(_)),
    };
    let items: Vec<Item> = items.iter().filter(kept).cloned().collect();
    let mut declared = items::collect(shared, &items, uses, &errors);
    if errors.count() > 0 {
        return None;
    }
    declared.refused = refused;
    let consts = declared.consts[declared.shared.0..].to_vec();
    let world = World::new(&mut declared, 1, is_shared, &errors);
    let mut whole = Module { shared: uses.to_vec(), ..bare(module) };
    if !is_shared {
        Roles { state: whole.state, message: whole.message, reply: whole.reply, handle: whole.handle } =
            Roles::find(&world, module)?;
    }
    if errors.count() > 0 {
        return None;
    }
    whole.name = options.name.unwrap_or(whole.name);
    whole.key = options.key.map_or(KeyType::Untyped, |ty| world.key_type(&ty));
    whole.functions = (0..world.functions.len()).map(|index| body::outline(&world, index)).collect();
    // A constant with an error is left out.
    whole.consts = consts.iter().filter_map(|item| constant(&world, item)).collect();
    whole.docs.push(syn::parse_quote!(#[allow(warnings)]));
    Some(with_types(whole, world))
}

fn constant(world: &World, item: &syn::ItemConst) -> Option<Const> {
    let (ty, value) = world.constant(&item.ident)?;
    let value = value.literal(world, &ty, item.ident.span());
    Some(Const { ident: item.ident.clone(), vis: item.vis.clone(), docs: kept(&item.attrs), ty, value })
}

/// Returns the functions, callees first, and the position of each of the world's functions among them. A generic function
/// contributes the copies that are called.
fn functions(world: &World) -> (Vec<Function>, Vec<usize>) {
    let mut complaints = Vec::new();
    let checked: Vec<Checked> = (0..world.functions.len())
        .map(|index| {
            let before = world.errors.count();
            let checked = body::check(world, index);
            let is_copy = world.functions[index].number.is_some();
            complaints.push(if is_copy { world.errors.take_from(before) } else { Vec::new() });
            checked
        })
        .collect();
    let called = called(world, &checked);
    // An error that all copies share is reported once.
    let mut said = Vec::new();
    for (index, complaints) in complaints.into_iter().enumerate() {
        for complaint in complaints.into_iter().filter(|_| called[index]) {
            let at = complaint.span().start();
            if !said.contains(&(at.line, at.column)) {
                said.push((at.line, at.column));
                world.errors.push(complaint);
            }
        }
    }
    let callees_first: Vec<usize> =
        order::callees_first(world, &checked).into_iter().filter(|function| called[*function]).collect();
    let mut order = vec![0; checked.len()];
    for (position, function) in callees_first.iter().enumerate() {
        order[*function] = position;
    }
    let mut checked: Vec<Option<Checked>> = checked.into_iter().map(Some).collect();
    let mut functions: Vec<Function> = Vec::new();
    for index in callees_first {
        let body = checked[index].take().expect("each function comes once in the order");
        let function = body.finish(world, index, &order, &functions);
        functions.push(function);
    }
    (functions, order)
}

/// Selects the functions to emit: all ordinary ones, the called ones of the libraries, and the called copies of a generic
/// one, or one copy if none is called.
fn called(world: &World, checked: &[Checked]) -> Vec<bool> {
    let number = |function: usize| world.functions[function].number.as_ref().map(|(_, int)| *int);
    let mut called = vec![false; checked.len()];
    let is_ordinary =
        |function: usize| number(function).is_none() && !library::is_added(&world.functions[function].item.sig.ident);
    let mut open: Vec<usize> = (0..checked.len()).filter(|function| is_ordinary(*function)).collect();
    loop {
        while let Some(function) = open.pop() {
            if !std::mem::replace(&mut called[function], true) {
                open.extend(checked[function].calls.iter().map(|(callee, _)| *callee));
            }
        }
        let mut firsts = (0..checked.len()).filter(|function| number(*function) == Some(INTS[0]));
        // One copy is checked in any case.
        match firsts.find(|first| !called[*first..*first + INTS.len()].contains(&true)) {
            Some(first) => open.push(body::copy_of(first, Ok(Ty::Int(Int::I32)))),
            None => return called,
        }
    }
}

/// The items that every actor has.
struct Roles {
    state: usize,
    message: usize,
    reply: usize,
    handle: usize,
}

impl Roles {
    /// Finds the items by their names, and reports any that is missing or of the wrong kind.
    fn find(world: &World, module: &ItemMod) -> Option<Roles> {
        let public = |vis: &Visibility, named: Named, what: &str| {
            if !matches!(vis, Visibility::Public(_)) {
                world.errors.at(
                    world.name_of(named),
                    format!(
                        "this type must be public, because other code uses it: write `pub {what} {}`",
                        world.name_of(named)
                    ),
                );
            }
        };
        for name in ["State", "Message", "Reply"] {
            match world.types.get(name) {
                Some(named @ Named::Struct(id)) => public(&world.structs[*id].vis, *named, "struct"),
                Some(named @ Named::Enum(id)) => public(&world.enums[*id].vis, *named, "enum"),
                None => {}
            }
        }
        let missing = |what: &str| {
            world.errors.at(&module.ident, format!("an actor needs {what} in its module"));
            None
        };
        let other_kind = |named: Named, what: &str| {
            world.errors.at(world.name_of(named), format!("this must be {what}"));
            None
        };
        let state = match world.types.get("State") {
            Some(Named::Struct(id)) => Some(*id),
            Some(named) => other_kind(*named, "`pub struct State { .. }`"),
            None => missing("`pub struct State { .. }`"),
        };
        let message = match world.types.get("Message") {
            Some(Named::Enum(id)) => Some(*id),
            Some(named) => other_kind(*named, "`pub enum Message { .. }`"),
            None => missing("`pub enum Message { .. }`"),
        };
        let reply = match world.types.get("Reply") {
            Some(Named::Enum(id)) => Some(*id),
            Some(named) => other_kind(*named, "`pub enum Reply { .. }`"),
            None => None,
        };
        let handle = match world.free_function(&syn::parse_quote!(handle)) {
            Some(handle) => handles(world, handle).then_some(handle),
            None => missing(HANDLE),
        };
        Some(Roles { state: state?, message: message?, reply: reply?, handle: handle? })
    }
}

/// Whether this is the signature that `handle` must have.
fn handles(world: &World, handle: usize) -> bool {
    let signature = &world.functions[handle];
    let named = |name: &str| world.types.get(name).copied().map_or(Type::Error, Type::from);
    let is = |index: usize, pass: Pass, kind: ParamKind, ty: Type| {
        signature.params.get(index).is_some_and(|param| {
            let same = kind == ParamKind::Context || param.ty == ty || param.ty == Type::Error || ty == Type::Error;
            param.pass == pass && param.kind == kind && same
        })
    };
    let fits = signature.params.len() == 3
        && is(0, Pass::RefMut, ParamKind::Plain, named("State"))
        && is(1, Pass::Value, ParamKind::Plain, named("Message"))
        && is(2, Pass::RefMut, ParamKind::Context, Type::Unit)
        && signature.result == Type::Unit;
    if !fits {
        world.errors.at(&signature.item.sig, format!("write {HANDLE}"));
    }
    fits
}
