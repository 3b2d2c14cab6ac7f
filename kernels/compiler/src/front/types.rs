//! Resolves the syntax of types.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{GenericArgument, PathArguments, TypePath};

use super::infer::{Type, primitive_named};
use super::world::{Named, World};
use super::{decimals, refuse, times};
use crate::ir::BuiltinType;

/// The most items that an array may have, including those of nested arrays.
const ITEMS_MAX: u64 = 1 << 20;

/// The largest tuple for which `kernels/actor/src/value/plain.rs` implements `Plain`.
const ITEMS_OF_TUPLE_MAX: usize = 8;

impl World<'_> {
    /// Resolves a type, and reports one outside the subset. `owner` is the meaning of `Self`.
    pub fn ty(&self, ty: &syn::Type, owner: Option<Named>) -> Type {
        match ty {
            syn::Type::Path(path) => self.type_path(path, owner),
            syn::Type::Paren(inner) => self.ty(&inner.elem, owner),
            syn::Type::Group(inner) => self.ty(&inner.elem, owner),
            syn::Type::Array(array) => {
                let item = self.ty(&array.elem, owner);
                match self.length(&array.len) {
                    Some(length) => self.array(item, length, array),
                    None => Type::Error,
                }
            }
            syn::Type::Reference(reference) => {
                self.errors.at(ty, refuse::reference_type(&reference.elem));
                Type::Error
            }
            syn::Type::Tuple(tuple) if tuple.elems.len() > ITEMS_OF_TUPLE_MAX => {
                self.errors.at(tuple, format!("a tuple can have at most {ITEMS_OF_TUPLE_MAX} items: write a struct"));
                Type::Error
            }
            syn::Type::Tuple(tuple) if !tuple.elems.is_empty() => self.made(BuiltinType::Tuple, &tuple.elems, owner),
            other => {
                self.errors.at(other, refuse::type_form(other));
                Type::Error
            }
        }
    }

    /// A reference's type, where there may be one.
    pub fn reference(&self, reference: &syn::TypeReference, owner: Option<Named>) -> Type {
        if let Some(lifetime) = &reference.lifetime {
            self.errors.at(lifetime, "lifetimes are not supported: write `&T` or `&mut T`");
        }
        if matches!(&*reference.elem, syn::Type::Slice(_)) {
            self.errors.at(&reference.elem, refuse::type_form(&reference.elem));
            return Type::Error;
        }
        match self.ty(&reference.elem, owner) {
            Type::Error => Type::Error,
            to => Type::Ref(Box::new(to), reference.mutability.is_some()),
        }
    }

    /// The type of a local, which may be a reference, or an `Option` or a tuple with references in it.
    pub fn type_of_local(&self, ty: &syn::Type, owner: Option<Named>) -> Type {
        let (made, held): (_, Vec<&syn::Type>) = match ty {
            syn::Type::Reference(reference) => return self.reference(reference, owner),
            _ if !has_reference(ty.to_token_stream()) => return self.ty(ty, owner),
            syn::Type::Tuple(tuple) => (BuiltinType::Tuple, tuple.elems.iter().collect()),
            syn::Type::Path(path) if path.path.segments.len() == 1 && path.path.segments[0].ident == "Option" => {
                match &path.path.segments[0].arguments {
                    PathArguments::AngleBracketed(of)
                        if let [GenericArgument::Type(held)] = of.args.iter().collect::<Vec<_>>()[..] =>
                    {
                        (BuiltinType::Option, vec![held])
                    }
                    _ => return self.ty(ty, owner),
                }
            }
            _ => return self.ty(ty, owner),
        };
        let of: Vec<Type> = held.into_iter().map(|ty| self.type_of_local(ty, owner)).collect();
        if of.contains(&Type::Error) { Type::Error } else { Type::Builtin(made, of) }
    }

    fn made<'t>(&self, made: BuiltinType, of: impl IntoIterator<Item = &'t syn::Type>, owner: Option<Named>) -> Type {
        let of: Vec<Type> = of.into_iter().map(|ty| self.held(ty, owner)).collect();
        if of.contains(&Type::Error) { Type::Error } else { Type::Builtin(made, of) }
    }

    /// Resolves a type inside an `Option` or a `Result`, where `()` is allowed too.
    fn held(&self, ty: &syn::Type, owner: Option<Named>) -> Type {
        match ty {
            syn::Type::Tuple(tuple) if tuple.elems.is_empty() => Type::Unit,
            _ => self.ty(ty, owner),
        }
    }

    /// `Option<T>`, `Result<T, E>`, `Text<N>`, `Ring<T, N>`, `Map<K, V, N>` and `Set<T, N>`, and the collections that grow.
    fn generic(&self, path: &TypePath, name: &str, owner: Option<Named>) -> Option<Type> {
        let (made, example) = match name {
            "Option" => (BuiltinType::Option, "`Option<u32>`"),
            "Result" => (BuiltinType::Result, "`Result<u32, Refused>`, with an enum or a number for the error"),
            "Text" => (BuiltinType::Text(0), "`Text<32>`, for text of up to 32 bytes"),
            "Ring" => (BuiltinType::Ring(0), "`Ring<u32, 16>`, for a queue of up to 16 items"),
            "Map" => (BuiltinType::Map(0), "`Map<u64, u32, 16>`, for up to 16 keys and their values"),
            "Set" => (BuiltinType::Set(0), "`Set<u64>`, or `Set<u64, 16>` for up to 16 different items"),
            "List" => (BuiltinType::List, "`List<u32>`"),
            "Dict" => (BuiltinType::Dict, "`Dict<u64, u32>`"),
            _ => return None,
        };
        let arguments = match &path.path.segments.last()?.arguments {
            PathArguments::AngleBracketed(arguments) => arguments.args.iter().collect(),
            _ => Vec::new(),
        };
        let types: Vec<&syn::Type> = arguments
            .iter()
            .filter_map(|argument| match argument {
                GenericArgument::Type(ty) => Some(ty),
                _ => None,
            })
            .collect();
        let length = match arguments.last() {
            Some(GenericArgument::Const(length)) => Some(length.clone()),
            // A constant's name looks like a type's.
            Some(GenericArgument::Type(syn::Type::Path(name))) => {
                Some(syn::Expr::Path(syn::ExprPath { attrs: Vec::new(), qself: None, path: name.path.clone() }))
            }
            _ => None,
        };
        let held = &types[..types.len().min(arguments.len().saturating_sub(1))];
        let ty = match (made, &arguments[..]) {
            (BuiltinType::Text(_), [_]) if let Some(length) = &length => self.text(length),
            (BuiltinType::Ring(_) | BuiltinType::Set(_), [_, _]) | (BuiltinType::Map(_), [_, _, _])
                if let Some(length) = &length
                    && held.len() + 1 == arguments.len() =>
            {
                self.bounded(made, held, length, owner)
            }
            (BuiltinType::List | BuiltinType::Set(_), [_]) | (BuiltinType::Dict, [_, _])
                if types.len() == arguments.len() =>
            {
                let made = if made == BuiltinType::Set(0) { BuiltinType::GrowingSet } else { made };
                let of: Vec<Type> = types.iter().map(|ty| self.ty(ty, owner)).collect();
                let is_valid = !of.contains(&Type::Error) && self.has_valid_keys(made, &of[0], types[0]);
                if is_valid { self.growing(made, of, path.path.segments[0].ident.span()) } else { Type::Error }
            }
            (BuiltinType::Option, [_]) | (BuiltinType::Result, [_, _]) if types.len() == arguments.len() => {
                self.made(made, types, owner)
            }
            _ => {
                self.errors.at(path, format!("write {example}"));
                Type::Error
            }
        };
        Some(ty)
    }

    /// A `Ring`, a `Map` or a `Set` of these types.
    fn bounded(&self, made: BuiltinType, held: &[&syn::Type], capacity: &syn::Expr, owner: Option<Named>) -> Type {
        let of: Vec<Type> = held.iter().map(|ty| self.ty(ty, owner)).collect();
        let Some(length) = self.length(capacity).filter(|_| !of.contains(&Type::Error)) else { return Type::Error };
        let sized = match made {
            BuiltinType::Ring(_) => BuiltinType::Ring(length),
            BuiltinType::Map(_) => BuiltinType::Map(length),
            _ => BuiltinType::Set(length),
        };
        let ty = Type::Builtin(sized, of.clone());
        if items(&ty) > ITEMS_MAX {
            self.errors
                .at(capacity, format!("too many items, the limit is {ITEMS_MAX}: spread them over several actors"));
            return Type::Error;
        }
        if self.has_valid_keys(made, &of[0], held[0]) { ty } else { Type::Error }
    }

    /// Checks the first type of a collection.
    fn has_valid_keys(&self, made: BuiltinType, ty: &Type, written: &syn::Type) -> bool {
        let what = match made {
            BuiltinType::Ring(_) | BuiltinType::List => return true,
            _ if self.is_key(ty) => return true,
            BuiltinType::Map(_) => "a map's key",
            BuiltinType::Dict => "a dict's key",
            _ => "a set's item",
        };
        let keys = "an integer, a `bool`, a text, a time, an enum without fields, a tuple or struct of such values, or an `ActorId`";
        self.errors.at(written, format!("{what} must be {keys}: encode it as one number"));
        false
    }

    /// Returns a type that grows, which is used at this place.
    pub fn growing(&self, made: BuiltinType, of: Vec<Type>, at: Span) -> Type {
        self.grows_at.update(|first| first.or(Some(at)));
        Type::Builtin(made, of)
    }

    fn text(&self, length: &syn::Expr) -> Type {
        match self.length(length) {
            Some(length) if u64::from(length) <= ITEMS_MAX => Type::Builtin(BuiltinType::Text(length), Vec::new()),
            Some(_) => {
                self.errors.at(length, "this capacity is too large for a `Text`: use fewer bytes");
                Type::Error
            }
            None => Type::Error,
        }
    }

    fn array(&self, item: Type, length: u32, array: &syn::TypeArray) -> Type {
        if items(&item).saturating_mul(u64::from(length)) > ITEMS_MAX {
            self.errors.at(array, format!("too many items, the limit is {ITEMS_MAX}: spread them over several actors"));
            return Type::Error;
        }
        if item == Type::Error { Type::Error } else { Type::Array(Box::new(item), length) }
    }

    fn type_path(&self, path: &TypePath, owner: Option<Named>) -> Type {
        let last = path.path.segments.last().expect("a path has a segment");
        let name = last.ident.to_string();
        if let Some(ty) = path.path.get_ident().and_then(|ident| self.type_named(ident, owner)) {
            return ty;
        }
        if path.path.segments.len() == 1
            && let Some(ty) = self.generic(path, &name, owner)
        {
            return ty;
        }
        let first = &path.path.segments[0].ident;
        if let (Some(foreign), 2, "Asker") = (self.foreign_named(first), path.path.segments.len(), name.as_str()) {
            return Type::Asker(Some(foreign));
        }
        let plain = last.arguments == PathArguments::None;
        if self.is_refused(first) {
            // The error is reported where the name is introduced.
        } else if let Some(advice) = refuse::type_name(&name) {
            self.errors.at(path, advice);
        } else if name == "Context" {
            self.errors.at(path, "`Context` can only be the type of a parameter: `ctx: &mut Context`");
        } else if path.path.segments.len() > 1 && self.foreign_named(first).is_some() {
            let rule = "cannot use another actor module's types, except its `Asker`: this module can only create its ids and send it messages";
            self.errors.at(path, rule);
        } else if name == "Self" {
            self.errors.at(path, "`Self` is only available in `impl` blocks: write the type's name");
        } else if !plain {
            self.errors.at(path, "generic types are not supported: define a type without parameters");
        } else if path.path.segments.len() > 1 {
            self.errors.at(path, "paths are not supported in types: use the plain name of a type in this module");
        } else {
            self.errors.at(path, format!("no type `{name}` in this module: write the struct or enum here"));
        }
        Type::Error
    }

    /// The type of this single name.
    pub fn type_named(&self, ident: &Ident, owner: Option<Named>) -> Option<Type> {
        let name = ident.to_string();
        match name.as_str() {
            _ if self.number.borrow().as_ref().is_some_and(|(number, _)| *number == name) => {
                self.number.borrow().as_ref().map(|(_, int)| Type::Int(*int))
            }
            "Self" => owner.map(Type::from),
            "ActorId" => Some(Type::ActorId),
            _ => {
                // A module may have a type of this name.
                let ours = || match name.as_str() {
                    "Asker" => Some(Type::Asker(None)),
                    "Timer" => Some(Type::Timer),
                    "Uuid" => Some(Type::Builtin(BuiltinType::Uuid, Vec::new())),
                    "String" => Some(self.growing(BuiltinType::String, Vec::new(), ident.span())),
                    "Decimal" => Some(decimals::DECIMAL),
                    _ => times::named(ident).map(times::type_of),
                };
                primitive_named(&name).or_else(|| self.named(ident).map(Type::from)).or_else(ours)
            }
        }
    }
}

fn has_reference(ty: TokenStream) -> bool {
    ty.into_iter().any(|token| match token {
        TokenTree::Group(group) => has_reference(group.stream()),
        token => matches!(token, TokenTree::Punct(sign) if sign.as_char() == '&'),
    })
}

fn items(ty: &Type) -> u64 {
    match ty {
        Type::Array(item, length) => items(item) * u64::from(*length),
        Type::Builtin(BuiltinType::Ring(length) | BuiltinType::Map(length) | BuiltinType::Set(length), of) => {
            of.iter().map(items).max().unwrap_or(1) * u64::from(*length)
        }
        _ => 1,
    }
}
