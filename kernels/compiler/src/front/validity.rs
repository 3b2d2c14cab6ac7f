//! Generates the comparison of keys, and the check with which a handler begins.
//!
//! A client can send any bytes, and a device's decoder checks only tags and bools. So `handle` first faults unless every decimal and
//! date of its message is within its range, and no set has an item twice. Nothing else can bring such a value into a state.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote_spanned};
use syn::{Index, Visibility};

use super::body::Checker;
use super::errors::At;
use super::expr::is_unit_only;
use super::infer::Type;
use super::inline::Expansion;
use super::sequences::Sequence;
use super::tree::{Node, PlaceNode};
use super::world::World;
use super::{dates, decimals};
use crate::ir::{BuiltinType, Field, Local, Struct};

/// The limits of a type that code is generated for. They are far above those of a source file, which are checked later.
const PARTS_MAX: u32 = 1 << 17;
const DEPTH_MAX: u32 = 256;

/// Generated code is part of the actor, so it cannot read the private fields of a shared module's struct.
fn is_visible(of: &Struct, field: &Field) -> bool {
    !of.shared || !matches!(field.vis, Visibility::Inherited)
}

impl World<'_> {
    /// Returns whether a type is within the limits. A few lines can declare a type with billions of parts.
    fn is_walkable(&self, ty: &Type) -> bool {
        let (mut waiting, mut count) = (vec![(ty.clone(), 0)], 0);
        while let Some((ty, depth)) = waiting.pop() {
            count += 1;
            if count > PARTS_MAX || depth > DEPTH_MAX {
                return false;
            }
            let of_field = |field: &Field| self.type_of_field(&field.ty);
            let parts = match ty {
                Type::Array(item, _) => vec![*item],
                Type::Builtin(_, of) => of,
                Type::Struct(id) => self.structs.get(id).iter().flat_map(|of| &of.fields).map(of_field).collect(),
                Type::Enum(id) => {
                    let variants = self.enums.get(id).into_iter().flat_map(|of| &of.variants);
                    variants.flat_map(|variant| &variant.fields).map(of_field).collect()
                }
                _ => Vec::new(),
            };
            waiting.extend(parts.into_iter().map(|part| (part, depth + 1)));
        }
        true
    }

    /// Returns whether values of this type can be the keys of a map or the items of a set. Equal keys must be indistinguishable.
    pub fn is_key(&self, ty: &Type) -> bool {
        *ty == Type::ActorId || self.is_walkable(ty) && self.is_part_of_key(ty)
    }

    fn is_part_of_key(&self, ty: &Type) -> bool {
        use BuiltinType::{Date, Duration, Option, String, Text, Timestamp, Tuple, Uuid};
        match ty {
            Type::Int(_)
            | Type::Bool
            | Type::Error
            | Type::Builtin(Text(_) | String | Uuid | Timestamp | Duration | Date, _) => true,
            Type::Builtin(Tuple | Option, of) => of.iter().all(|part| self.is_part_of_key(part)),
            // A type that is not declared yet contains this collection, which was reported.
            Type::Enum(id) => self.enums.get(*id).is_none_or(is_unit_only),
            Type::Struct(id) => self.structs.get(*id).is_none_or(|of| {
                of.fields
                    .iter()
                    .all(|field| is_visible(of, field) && self.is_part_of_key(&self.type_of_field(&field.ty)))
            }),
            _ => false,
        }
    }

    /// Returns the code for whether two keys differ.
    pub fn keys_differ(&self, ty: &Type, a: &TokenStream, b: &TokenStream, span: Span) -> TokenStream {
        if let Type::Builtin(BuiltinType::Option, of) = ty {
            let differ = self.keys_differ(&of[0], &quote_spanned!(span=> __one), &quote_spanned!(span=> __other), span);
            return quote_spanned! {span=> (match (#a, #b) {
                (Some(__one), Some(__other)) => #differ,
                (__one, __other) => __one.is_some() || __other.is_some(),
            })};
        }
        let Some(parts) = self.parts(ty) else { return quote_spanned!(span=> #a != #b) };
        let each = parts.iter().map(|(name, ty)| {
            self.keys_differ(ty, &quote_spanned!(span=> #a.#name), &quote_spanned!(span=> #b.#name), span)
        });
        quote_spanned!(span=> (false #(|| #each)*))
    }

    /// Returns the names and types of the parts of a tuple or a struct.
    fn parts(&self, ty: &Type) -> Option<Vec<(syn::Member, Type)>> {
        match ty {
            Type::Builtin(BuiltinType::Tuple, of) => {
                Some(of.iter().enumerate().map(|(at, ty)| (Index::from(at).into(), ty.clone())).collect())
            }
            Type::Struct(id) => {
                let fields = self.structs[*id].fields.iter().filter(|field| is_visible(&self.structs[*id], field));
                Some(fields.map(|field| (field.ident.clone().into(), self.type_of_field(&field.ty))).collect())
            }
            _ => None,
        }
    }

    /// Returns statements that fault unless the value at this place is valid. They are empty if every value is.
    fn validity(&self, ty: &Type, place: &TokenStream, depth: usize, span: Span) -> TokenStream {
        let local = |name: &str| format_ident!("__{name}_{depth}", span = span);
        let inner = |ty: &Type, place: TokenStream| self.validity(ty, &place, depth + 1, span);
        let unless_empty =
            |checks: &TokenStream, code: TokenStream| if checks.is_empty() { TokenStream::new() } else { code };
        if let Some((sequence, of)) = Sequence::of(ty) {
            let (it, at) = (local("it"), local("at"));
            let count = sequence.count(&it);
            let mut checks = inner(&of[of.len() - 1], sequence.item(&it, &quote_spanned!(span=> #at)));
            // The keys of a collection that grows are compared when it is unpacked.
            if sequence.is_map() {
                checks.extend(inner(&of[0], sequence.key(&it, &quote_spanned!(span=> #at))));
            } else if let Sequence::Set(_) = sequence {
                let (a, b) = (quote_spanned!(span=> #it.keys[#at]), quote_spanned!(span=> #it.keys[__earlier]));
                let differ = self.keys_differ(&of[0], &a, &b, span);
                let check = quote_spanned!(span=> __require(#differ, "a set in the message has an item twice"););
                checks.extend(quote_spanned!(span=> for __earlier in 0..#at { #check }));
            }
            return unless_empty(
                &checks,
                quote_spanned!(span=> { let #it = &#place; for #at in 0..#count { #checks } }),
            );
        }
        match ty {
            Type::Builtin(BuiltinType::Decimal, _) => {
                let is_valid = decimals::is_valid(place, span);
                quote_spanned!(span=> __require(#is_valid, "a decimal in the message is invalid");)
            }
            Type::Builtin(BuiltinType::Date, _) => {
                let is_valid = dates::is_valid(&quote_spanned!(span=> #place.days), span);
                quote_spanned!(span=> __require(#is_valid, "a date in the message is invalid");)
            }
            Type::Builtin(made @ (BuiltinType::Option | BuiltinType::Result), of) => {
                let variants: &[&str] = if *made == BuiltinType::Option { &["Some"] } else { &["Ok", "Err"] };
                let each = variants.iter().zip(of).map(|(variant, ty)| {
                    let (variant, held) = (Ident::new(variant, span), local("held"));
                    let checks = inner(ty, quote_spanned!(span=> (*#held)));
                    unless_empty(&checks, quote_spanned!(span=> if let #variant(#held) = &#place { #checks }))
                });
                each.collect()
            }
            Type::Enum(id) => {
                let mut arms = TokenStream::new();
                for variant in &self.enums[*id].variants {
                    let (mut bindings, mut all) = (TokenStream::new(), TokenStream::new());
                    for (at, field) in variant.fields.iter().enumerate() {
                        let (name, held) = (&field.ident, local(&format!("field_{at}")));
                        let checks = inner(&self.type_of_field(&field.ty), quote_spanned!(span=> (*#held)));
                        bindings.extend(unless_empty(&checks, quote_spanned!(span=> #name: #held,)));
                        all.extend(checks);
                    }
                    let (of, name) = (&self.enums[*id].ident, &variant.ident);
                    arms.extend(unless_empty(&all, quote_spanned!(span=> #of::#name { #bindings .. } => { #all })));
                }
                unless_empty(&arms, quote_spanned!(span=> match &#place { #arms _ => {} }))
            }
            _ => {
                let parts = self.parts(ty).unwrap_or_default();
                parts.iter().map(|(name, ty)| inner(ty, quote_spanned!(span=> #place.#name))).collect()
            }
        }
    }
}

impl Checker<'_, '_> {
    /// Returns the check of the message in this parameter of `handle`, or `None` if every message is valid.
    pub fn message_check(&mut self, message: Local, handle: &Ident) -> Option<Node> {
        let (span, at, ty) = (handle.span(), At::of(handle), self.locals[message.0].ty.clone());
        // The error may be a type that contains itself.
        if self.world.errors.count() > 0 {
            return None;
        }
        if !self.world.is_walkable(&ty) {
            self.error(handle, "`Message` has too many fields, or is nested too deeply: use arrays for repeated parts");
            return None;
        }
        let checks = self.world.validity(&ty, &quote_spanned!(span=> (*__message)), 0, span);
        if checks.is_empty() {
            return None;
        }
        let mut expansion = Expansion::new(handle, at);
        let message = self.reference(PlaceNode::local(message, ty, at), false);
        self.name(&mut expansion, "__message", message);
        Some(self.expand(expansion, quote_spanned!(span=> { #checks })))
    }
}
