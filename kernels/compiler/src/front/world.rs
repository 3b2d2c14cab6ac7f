//! The scope of every function body: the module's types, constants and functions, and the actors that it imports.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use proc_macro2::{Ident, Span};
use quote::format_ident;
use syn::{FnArg, Pat, ReturnType};

use super::consts::Consts;
use super::errors::Errors;
use super::imports::Imported;
use super::infer::{Kind, Type, Vars};
use super::items::{Declared, FunctionItem, number_of};
use super::{layout, refuse};
use crate::ir::{BuiltinType, Enum, Field, Foreign, Int, KeyType, ParamKind, Pass, Struct, Ty, UUID_BYTES, Variant};
use crate::layout::Types;
use crate::overflow::Arithmetic;

/// The types that a generic function is copied for.
pub const INTS: [Int; 8] = [Int::I8, Int::I16, Int::I32, Int::I64, Int::U8, Int::U16, Int::U32, Int::U64];

/// A struct or an enum of the module, by its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Named {
    Struct(usize),
    Enum(usize),
}

impl From<Named> for Type {
    fn from(named: Named) -> Type {
        match named {
            Named::Struct(id) => Type::Struct(id),
            Named::Enum(id) => Type::Enum(id),
        }
    }
}

impl From<Named> for Ty {
    fn from(named: Named) -> Ty {
        match named {
            Named::Struct(id) => Ty::Struct(id),
            Named::Enum(id) => Ty::Enum(id),
        }
    }
}

/// The module, with all names resolved except those in function bodies.
pub struct World<'a> {
    pub errors: &'a Errors,
    pub consts: Consts<'a>,
    pub types: HashMap<String, Named>,
    pub structs: Vec<Struct>,
    pub enums: Vec<Enum>,
    /// How many structs and enums the module declares. The built-in types that it uses follow them.
    pub declared: (usize, usize),
    made: BuiltinTypes,
    /// Whether this is a shared module and not an actor.
    pub is_shared: bool,
    /// The name and value of the type parameter, in the copy of a generic function that is being checked.
    pub number: RefCell<Option<(String, Int)>>,
    /// The texts of the lines that are logged.
    pub log_lines: RefCell<Vec<String>>,
    pub checks: RefCell<Vec<crate::faults::Check>>,
    /// As [`Module::grows_at`](crate::ir::Module::grows_at).
    pub grows_at: Cell<Option<Span>>,
    pub functions: Vec<Signature<'a>>,
    pub foreign: Vec<Foreign>,
    /// Variants that a `use` in the module brings in.
    pub variants: Vec<Imported>,
    /// Names of generic parameters and imports that were refused.
    pub refused: RefCell<Vec<String>>,
    pub threads_per_actor: u32,
    /// The actor's declared key, which is set before functions are checked.
    pub key: KeyType,
    /// It is set before functions are checked too.
    pub arithmetic: Arithmetic,
    free: HashMap<String, usize>,
    methods: HashMap<(Named, String), usize>,
}

/// The definitions of built-in types. They live until the compilation ends, which is soon.
#[derive(Default)]
struct BuiltinTypes {
    structs: RefCell<Vec<(BuiltinType, Vec<Ty>, &'static Struct)>>,
    enums: RefCell<Vec<(BuiltinType, Vec<Ty>, &'static Enum)>>,
}

/// A function as its callers see it.
pub struct Signature<'a> {
    pub item: &'a FunctionItem<'a>,
    pub owner: Option<Named>,
    pub params: Vec<Parameter>,
    pub result: Type,
    /// For a copy of a generic function, the type parameter's name and its integer type. All copies are consecutive, in the order
    /// of [`INTS`].
    pub number: Option<(String, Int)>,
}

impl Signature<'_> {
    /// Returns the function's name. A copy's name includes its type.
    pub fn ident(&self) -> Ident {
        let ident = &self.item.sig.ident;
        match self.number {
            Some((_, int)) => format_ident!("{ident}__{}", int.name()),
            None => ident.clone(),
        }
    }
}

pub struct Parameter {
    pub ident: Ident,
    pub mutable: bool,
    pub pass: Pass,
    pub kind: ParamKind,
    pub ty: Type,
}

impl Types for World<'_> {
    fn structure(&self, id: usize) -> &Struct {
        match id.checked_sub(self.declared.0) {
            Some(made) => self.made.structs.borrow()[made].2,
            None => &self.structs[id],
        }
    }

    fn enumeration(&self, id: usize) -> &Enum {
        match id.checked_sub(self.declared.1) {
            Some(made) => self.made.enums.borrow()[made].2,
            None => &self.enums[id],
        }
    }
}

impl<'a> World<'a> {
    pub fn new(
        declared: &'a mut Declared<'_>,
        threads_per_actor: u32,
        is_shared: bool,
        errors: &'a Errors,
    ) -> World<'a> {
        let foreign = std::mem::take(&mut declared.foreign);
        let declared = &*declared;
        let mut world = World {
            errors,
            consts: Consts::new(&declared.consts),
            types: HashMap::new(),
            structs: Vec::new(),
            enums: Vec::new(),
            declared: (0, 0),
            made: BuiltinTypes::default(),
            is_shared,
            log_lines: RefCell::default(),
            checks: RefCell::default(),
            grows_at: Cell::default(),
            number: RefCell::default(),
            functions: Vec::new(),
            foreign,
            variants: Vec::new(),
            refused: RefCell::new(declared.refused.clone()),
            threads_per_actor,
            key: KeyType::Untyped,
            arithmetic: Arithmetic::Strict,
            free: HashMap::new(),
            methods: HashMap::new(),
        };
        layout::declare(&mut world, declared);
        world.variants =
            declared.variants.iter().flat_map(|(tree, shared)| world.variants_of(tree, None, *shared)).collect();
        for item in &declared.functions {
            match number_of(item.sig) {
                Some(name) => {
                    for int in INTS {
                        world.number.replace(Some((name.to_string(), int)));
                        world.sign(item);
                    }
                    world.number.replace(None);
                }
                None => world.sign(item),
            }
        }
        super::defaults::declare(&mut world, declared);
        world
    }

    pub fn named(&self, name: &Ident) -> Option<Named> {
        self.types.get(&name.to_string()).copied()
    }

    /// Returns whether the fields of every type in `ty` are known. They are not while an earlier type is being declared.
    pub fn is_declared(&self, ty: &Type) -> bool {
        match ty {
            Type::Struct(id) => *id < self.structs.len(),
            Type::Enum(id) => *id < self.enums.len(),
            Type::Array(item, _) => self.is_declared(item),
            Type::Builtin(_, of) => of.iter().all(|ty| self.is_declared(ty)),
            _ => true,
        }
    }

    pub fn free_function(&self, name: &Ident) -> Option<usize> {
        self.free.get(&name.to_string()).copied()
    }

    pub fn method(&self, owner: Named, name: &Ident) -> Option<usize> {
        self.methods.get(&(owner, name.to_string())).copied()
    }

    /// Whether any type of the module has a method of this name.
    pub fn has_method(&self, name: &Ident) -> bool {
        self.methods.keys().any(|(_, method)| name == method)
    }

    /// The final type, as of [`Vars::settle`].
    pub fn settle(&self, vars: &Vars, ty: &Type) -> Result<Ty, bool> {
        vars.settle(ty, &|made, of| self.make(made, of))
    }

    /// The type as inference knows it.
    pub fn type_of(&self, ty: &Ty) -> Type {
        let all = |of: &[Ty]| of.iter().map(|ty| self.type_of(ty)).collect();
        match ty {
            Ty::Unit => Type::Unit,
            Ty::Never => Type::Never,
            Ty::Bool => Type::Bool,
            Ty::Int(int) => Type::Int(*int),
            Ty::Float(float) => Type::Float(*float),
            Ty::ActorId => Type::ActorId,
            Ty::Asker(of) => Type::Asker(*of),
            Ty::Timer => Type::Timer,
            Ty::Array(item, length) => Type::Array(Box::new(self.type_of(item)), *length),
            Ty::Struct(id) if *id >= self.declared.0 => {
                let (made, of, _) = &self.made.structs.borrow()[id - self.declared.0];
                Type::Builtin(*made, all(of))
            }
            Ty::Enum(id) if *id >= self.declared.1 => {
                let (made, of, _) = &self.made.enums.borrow()[id - self.declared.1];
                Type::Builtin(*made, all(of))
            }
            Ty::Struct(id) => Type::Struct(*id),
            Ty::Enum(id) => Type::Enum(*id),
            Ty::Ref(to, mutable) => Type::Ref(Box::new(self.type_of(to)), *mutable),
            Ty::ForeignMessage(id) => Type::Foreign(*id),
        }
    }

    /// The type of a field, whose `Unit` stands for a type that was refused.
    pub fn type_of_field(&self, ty: &Ty) -> Type {
        if *ty == Ty::Unit { Type::Error } else { self.type_of(ty) }
    }

    /// Returns the definition of a built-in type, and creates it on first use.
    fn make(&self, made: BuiltinType, of: Vec<Ty>) -> Ty {
        let field = |(index, ty): (usize, &Ty)| Field {
            ident: format_ident!("_{index}"),
            vis: syn::Visibility::Inherited,
            docs: Vec::new(),
            ty: ty.clone(),
            default: None,
        };
        let variant = |name: &str, holds: Option<&Ty>| Variant {
            ident: format_ident!("{name}"),
            docs: Vec::new(),
            fields: holds.into_iter().filter(|ty| **ty != Ty::Unit).map(|ty| field((0, ty))).collect(),
        };
        let parts = || {
            let parts = parts_of(made, &of, Ty::Int, |item, length| Ty::Array(Box::new(item), length));
            parts.into_iter().map(|(name, ty)| Field { ident: format_ident!("{name}"), ..field((0, &ty)) }).collect()
        };
        let (fields, variants, name) = match made {
            BuiltinType::Ring(_) => (parts(), None, "Ring"),
            BuiltinType::Map(_) => (parts(), None, "Map"),
            BuiltinType::Set(_) => (parts(), None, "Set"),
            BuiltinType::String => (parts(), None, "String"),
            BuiltinType::List => (parts(), None, "List"),
            BuiltinType::Dict => (parts(), None, "Dict"),
            BuiltinType::GrowingSet => (parts(), None, "Set"),
            BuiltinType::Date => (parts(), None, "Date"),
            BuiltinType::Decimal => (parts(), None, "Decimal"),
            BuiltinType::Tuple => (of.iter().enumerate().map(field).collect(), None, "Tuple"),
            BuiltinType::Text(_) => (parts(), None, "Text"),
            BuiltinType::Uuid => (parts(), None, "Uuid"),
            BuiltinType::Timestamp => (parts(), None, "Timestamp"),
            BuiltinType::Duration => (parts(), None, "Duration"),
            BuiltinType::Option => {
                (Vec::new(), Some(vec![variant("None", None), variant("Some", of.first())]), "Option")
            }
            BuiltinType::Result => {
                (Vec::new(), Some(vec![variant("Ok", of.first()), variant("Err", of.get(1))]), "Result")
            }
        };
        // In C++ it is a type among the module's.
        let named = |number: usize| {
            let mut name = format!("{name}_{number}");
            while self.types.contains_key(&name) {
                name.push('_');
            }
            format_ident!("{name}")
        };
        let (vis, docs) = (syn::Visibility::Inherited, Vec::new());
        if let Some(variants) = variants {
            let mut enums = self.made.enums.borrow_mut();
            let number = enums.iter().position(|(other, with, _)| *other == made && *with == of).unwrap_or(enums.len());
            if number == enums.len() {
                let definition = Enum { made: Some(made), shared: false, ident: named(number), vis, docs, variants };
                enums.push((made, of, Box::leak(Box::new(definition))));
            }
            return Ty::Enum(self.declared.1 + number);
        }
        let mut structs = self.made.structs.borrow_mut();
        let number = structs.iter().position(|(other, with, _)| *other == made && *with == of).unwrap_or(structs.len());
        if number == structs.len() {
            let definition = Struct { made: Some(made), shared: false, ident: named(number), vis, docs, fields };
            structs.push((made, of, Box::leak(Box::new(definition))));
        }
        Ty::Struct(self.declared.0 + number)
    }

    /// All definitions, the module's own first.
    pub fn into_types(self) -> (Vec<Struct>, Vec<Enum>, Vec<Foreign>) {
        let (mut structs, mut enums) = (self.structs, self.enums);
        structs.extend(self.made.structs.into_inner().into_iter().map(|(.., definition)| definition.clone()));
        enums.extend(self.made.enums.into_inner().into_iter().map(|(.., definition)| definition.clone()));
        (structs, enums, self.foreign)
    }

    /// The names of the methods of a type, for a suggestion.
    pub fn methods_of(&self, owner: Named) -> Vec<String> {
        let mut names: Vec<String> =
            self.methods.keys().filter(|(named, _)| *named == owner).map(|(_, name)| format!("`{name}`")).collect();
        names.sort();
        names
    }

    pub fn foreign_named(&self, name: &Ident) -> Option<usize> {
        self.foreign.iter().position(|foreign| foreign.ident == *name)
    }

    pub fn name_of(&self, named: Named) -> &Ident {
        match named {
            Named::Struct(id) => &self.structs[id].ident,
            Named::Enum(id) => &self.enums[id].ident,
        }
    }

    /// `handle`, or `State::grow`.
    pub fn function_name(&self, function: usize) -> String {
        let signature = &self.functions[function];
        match signature.owner {
            Some(owner) => format!("{}::{}", self.name_of(owner), signature.item.sig.ident),
            None => signature.item.sig.ident.to_string(),
        }
    }

    /// The type as a person reads it.
    pub fn describe(&self, vars: &Vars, ty: &Type) -> String {
        match vars.shallow(ty) {
            Type::Array(item, length) => format!("[{}; {length}]", self.describe(vars, &item)),
            Type::Var(_) => match vars.kind(ty) {
                Kind::Integer => "an integer".to_owned(),
                Kind::Float => "a float".to_owned(),
                _ => "_".to_owned(),
            },
            Type::Unit => "()".to_owned(),
            Type::Never => "!".to_owned(),
            Type::Bool => "bool".to_owned(),
            Type::Int(int) => int.name().to_owned(),
            Type::Float(float) => float.name().to_owned(),
            Type::ActorId => "ActorId".to_owned(),
            Type::Timer => "Timer".to_owned(),
            Type::Asker(None) => "Asker".to_owned(),
            Type::Asker(Some(id)) => format!("{}::Asker", self.foreign[id].ident),
            Type::Builtin(BuiltinType::Text(length), _) => format!("Text<{length}>"),
            Type::Builtin(BuiltinType::Uuid, _) => "Uuid".to_owned(),
            Type::Builtin(
                made @ (BuiltinType::Timestamp
                | BuiltinType::Duration
                | BuiltinType::Date
                | BuiltinType::Decimal
                | BuiltinType::String),
                _,
            ) => format!("{made:?}"),
            Type::Builtin(made, of) => {
                let of = of.iter().map(|ty| self.describe(vars, ty)).collect::<Vec<_>>().join(", ");
                match made {
                    BuiltinType::Option => format!("Option<{of}>"),
                    BuiltinType::Result => format!("Result<{of}>"),
                    BuiltinType::Ring(capacity) => format!("Ring<{of}, {capacity}>"),
                    BuiltinType::Map(capacity) => format!("Map<{of}, {capacity}>"),
                    BuiltinType::Set(capacity) => format!("Set<{of}, {capacity}>"),
                    BuiltinType::List | BuiltinType::Dict => format!("{made:?}<{of}>"),
                    BuiltinType::GrowingSet => format!("Set<{of}>"),
                    _ => format!("({of})"),
                }
            }
            Type::Ref(to, false) => format!("&{}", self.describe(vars, &to)),
            Type::Ref(to, true) => format!("&mut {}", self.describe(vars, &to)),
            Type::Struct(id) => self.structs[id].ident.to_string(),
            Type::Enum(id) => self.enums[id].ident.to_string(),
            Type::Foreign(id) => format!("{}::Message", self.foreign[id].ident),
            Type::Error => "_".to_owned(),
        }
    }

    /// The type as it stands in a message: in backquotes where it is a name.
    pub fn quoted(&self, vars: &Vars, ty: &Type) -> String {
        let text = self.describe(vars, ty);
        if text.starts_with("a") && text.contains(' ') { text } else { format!("`{text}`") }
    }

    /// Final types in messages.
    pub fn describe_final(&self, ty: &Ty) -> String {
        self.describe(&Vars::default(), &self.type_of(ty))
    }

    fn sign(&mut self, item: &'a FunctionItem<'a>) {
        let owner = match item.owner.map(|name| (name, self.named(name))) {
            Some((name, None)) => {
                let rule = format!(
                    "no struct or enum `{name}` in this module: methods can only be defined on the module's own types"
                );
                return self.errors.at(name, rule);
            }
            Some((_, owner)) => owner,
            None => None,
        };
        let params: Vec<Parameter> = item.sig.inputs.iter().map(|input| self.parameter(input, owner)).collect();
        self.check_parameters(item, &params);
        self.check_source(item, &params);
        let result = match &item.sig.output {
            ReturnType::Default => Type::Unit,
            ReturnType::Type(_, ty) => self.result_type(ty, owner),
        };
        let index = self.functions.len();
        let name = item.sig.ident.to_string();
        match owner {
            Some(owner) => self.methods.entry((owner, name)).or_insert(index),
            None => self.free.entry(name).or_insert(index),
        };
        let number = self.number.borrow().clone();
        self.functions.push(Signature { item, owner, params, result, number });
    }

    fn check_parameters(&self, item: &FunctionItem, params: &[Parameter]) {
        let contexts = params.iter().filter(|param| param.kind == ParamKind::Context).count();
        if contexts > 1 {
            self.errors.at(&item.sig.inputs, "a function can have only one `ctx: &mut Context`: remove the others");
        }
        for (index, param) in params.iter().enumerate() {
            if params[..index].iter().any(|other| other.ident == param.ident) && param.ident != "_" {
                self.errors.at(&param.ident, format!("duplicate parameter `{}`: rename it", param.ident));
            }
        }
    }

    /// Requires that it is unambiguous which parameter a returned reference points into.
    fn check_source(&self, item: &FunctionItem, params: &[Parameter]) {
        let is_reference = |param: &&Parameter| param.kind == ParamKind::Plain && param.pass != Pass::Value;
        let references: Vec<&Parameter> = params.iter().filter(is_reference).collect();
        let ReturnType::Type(_, result) = &item.sig.output else { return };
        let is_clear = matches!(&references[..], [_]) || references.first().is_some_and(|first| first.ident == "self");
        if matches!(&**result, syn::Type::Reference(_)) && !is_clear {
            let rule = "a returned reference must borrow from `self`, or from the only reference parameter: return an index or a value";
            self.errors.at(result, rule);
        }
    }

    fn result_type(&self, ty: &syn::Type, owner: Option<Named>) -> Type {
        match ty {
            syn::Type::Tuple(tuple) if tuple.elems.is_empty() => Type::Unit,
            syn::Type::Reference(reference) => self.reference(reference, owner),
            _ => self.ty(ty, owner),
        }
    }

    fn parameter(&self, input: &FnArg, owner: Option<Named>) -> Parameter {
        match input {
            FnArg::Receiver(receiver) => self.receiver(receiver, owner),
            FnArg::Typed(param) => {
                let (ident, mutable) = self.parameter_name(&param.pat);
                let (pass, kind, ty) = self.parameter_type(&param.ty, owner);
                Parameter { ident, mutable, pass, kind, ty }
            }
        }
    }

    fn receiver(&self, receiver: &syn::Receiver, owner: Option<Named>) -> Parameter {
        let pass = match &receiver.kind {
            syn::ReceiverKind::Value => Pass::Value,
            syn::ReceiverKind::Reference(_, lifetime, mutability) => {
                if let Some(lifetime) = lifetime {
                    self.errors.at(lifetime, "lifetimes are not supported: write `&self` or `&mut self`");
                }
                if mutability.is_some() { Pass::RefMut } else { Pass::Ref }
            }
            _ => {
                self.errors.at(receiver, "unsupported receiver: write `self`, `&self` or `&mut self`");
                Pass::Value
            }
        };
        if owner.is_none() {
            self.errors.at(receiver, "`self` is only available in an `impl` block: name the parameter and its type");
        }
        Parameter {
            ident: Ident::new("self", receiver.self_token.span),
            mutable: receiver.mutability.is_some(),
            pass,
            kind: ParamKind::Plain,
            ty: owner.map_or(Type::Error, Type::from),
        }
    }

    fn parameter_name(&self, pattern: &Pat) -> (Ident, bool) {
        match pattern {
            Pat::Ident(name) if name.by_ref.is_none() && name.subpat.is_none() => {
                if self.consts.contains(&name.ident) {
                    self.errors.at(name, format!("`{}` is a constant: choose another name", name.ident));
                }
                (name.ident.clone(), name.mutability.is_some())
            }
            Pat::Wild(_) => {
                self.errors.at(pattern, "a parameter needs a name: write `_unused`");
                (Ident::new("_unused", Span::call_site()), false)
            }
            _ => {
                self.errors
                    .at(pattern, "patterns are not supported in parameters: use a name, and destructure it with `let`");
                (Ident::new("_pattern", Span::call_site()), false)
            }
        }
    }

    fn parameter_type(&self, ty: &syn::Type, owner: Option<Named>) -> (Pass, ParamKind, Type) {
        let is_context = |ty: &syn::Type| match ty {
            syn::Type::Path(path) => path.path.segments.last().is_some_and(|segment| segment.ident == "Context"),
            _ => false,
        };
        match ty {
            syn::Type::Reference(reference) => {
                if let Some(lifetime) = &reference.lifetime {
                    self.errors.at(lifetime, "lifetimes are not supported: write `&T` or `&mut T`");
                }
                let pass = if reference.mutability.is_some() { Pass::RefMut } else { Pass::Ref };
                if is_context(&reference.elem) && self.is_shared {
                    let rule = "a shared function cannot take the context: pass the values that it needs, and use `ctx` in the actor";
                    self.errors.at(ty, rule);
                    return (Pass::RefMut, ParamKind::Context, Type::Unit);
                }
                if is_context(&reference.elem) {
                    if pass == Pass::Ref || !is_plain_path(&reference.elem) {
                        self.errors.at(ty, "the context must be a mutable reference: write `ctx: &mut Context`");
                    }
                    return (Pass::RefMut, ParamKind::Context, Type::Unit);
                }
                if let syn::Type::Slice(slice) = &*reference.elem {
                    self.errors.at(slice, refuse::type_form(&reference.elem));
                    return (pass, ParamKind::Plain, Type::Error);
                }
                (pass, ParamKind::Plain, self.ty(&reference.elem, owner))
            }
            _ if is_context(ty) => {
                self.errors.at(ty, "the context must be a mutable reference: write `ctx: &mut Context`");
                (Pass::RefMut, ParamKind::Context, Type::Unit)
            }
            _ => (Pass::Value, ParamKind::Plain, self.ty(ty, owner)),
        }
    }
}

/// The fields of a time, a `Decimal`, a text, or a collection of these types, as `kernels/actor/src/` defines them.
pub fn parts_of<T: Clone>(
    made: BuiltinType,
    of: &[T],
    int: fn(Int) -> T,
    array: fn(T, u32) -> T,
) -> Vec<(&'static str, T)> {
    let (count, items) =
        (|name| (name, int(Int::U32)), |name, at: usize, length| (name, array(of[at].clone(), length)));
    let handle = |columns: Vec<_>| [columns, vec![("at", int(Int::U64)), count("len"), count("room")]].concat();
    match made {
        BuiltinType::String => handle(vec![("bytes", array(int(Int::U8), 0))]),
        BuiltinType::List => handle(vec![items("items", 0, 0)]),
        BuiltinType::Dict => handle(vec![items("keys", 0, 0), items("values", 1, 0)]),
        BuiltinType::GrowingSet => handle(vec![items("keys", 0, 0)]),
        BuiltinType::Text(length) => vec![("bytes", array(int(Int::U8), length))],
        BuiltinType::Uuid => vec![("bytes", array(int(Int::U8), UUID_BYTES))],
        BuiltinType::Ring(capacity) => vec![count("head"), count("len"), items("items", 0, capacity)],
        BuiltinType::Map(capacity) => vec![count("len"), items("keys", 0, capacity), items("values", 1, capacity)],
        BuiltinType::Timestamp | BuiltinType::Duration => vec![("micros", int(Int::I64))],
        BuiltinType::Set(capacity) => vec![count("len"), items("keys", 0, capacity)],
        BuiltinType::Date => vec![("days", int(Int::I64))],
        BuiltinType::Decimal => vec![("low", int(Int::U64)), ("high", int(Int::U64))],
        BuiltinType::Option | BuiltinType::Result | BuiltinType::Tuple => Vec::new(),
    }
}

fn is_plain_path(ty: &syn::Type) -> bool {
    matches!(ty, syn::Type::Path(path) if path.path.get_ident().is_some())
}
