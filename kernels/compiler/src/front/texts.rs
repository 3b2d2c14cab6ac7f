//! The methods of `Text`. Each expands to code: see [`super::inline`].

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Expr, ExprLit, ExprMethodCall, Lit};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::{Node, PlaceNode};
use crate::ir::BuiltinType;

/// Returns the code for the number of bytes in a text.
fn length_of(text: TokenStream, capacity: u32, span: Span) -> TokenStream {
    quote_spanned! {span=> {
        let mut __length = 0u32;
        while __length < #capacity && #text.bytes[__length] != 0 { __length += 1; }
        __length
    }}
}

impl Checker<'_, '_> {
    /// Checks a method of a `Text`. Returns `None` where there is none of this name.
    pub fn text_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Option<Node> {
        let (span, capacity) = (call.method.span(), self.text_capacity(&place.ty)?);
        let code = match call.method.to_string().as_str() {
            "is_empty" if call.args.is_empty() => quote_spanned!(span=> __it.bytes[0] == 0),
            "len" if call.args.is_empty() => length_of(quote!(__it), capacity, span),
            "padded_bytes" if call.args.is_empty() => quote_spanned!(span=> __it.bytes),
            "push_str" => return Some(self.push_str(place, capacity, call, at)),
            _ => return None,
        };
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let it = self.reference(place, false);
        self.name(&mut expansion, "__it", it);
        Some(self.expand(expansion, code))
    }

    fn text_capacity(&mut self, ty: &Type) -> Option<u32> {
        match self.vars.shallow(ty) {
            Type::Builtin(BuiltinType::Text(capacity), _) => Some(capacity),
            _ => None,
        }
    }

    /// Appends all of another text or nothing, so that the result is valid UTF-8.
    fn push_str(&mut self, place: PlaceNode, capacity: u32, call: &ExprMethodCall, at: At) -> Node {
        if !self.takes(call, 1, "a `Text` or a literal") {
            return Node::error(at);
        }
        self.require_mutable(&place);
        let (span, argument) = (call.method.span(), &call.args[0]);
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let other = match under_parentheses(argument) {
            Expr::Lit(ExprLit { lit: Lit::Str(_), .. }) => self.expect(argument, &place.ty),
            _ => self.operand(argument, Hint::None),
        };
        let Some(other_capacity) = self.text_capacity(&other.ty) else {
            if other.ty != Type::Error {
                let found = self.world.quoted(&self.vars, &other.ty);
                self.error(argument, format!("expected a `Text` or a literal, found {found}"));
            }
            return Node::error(at);
        };
        self.name(&mut expansion, "__other", other);
        let it = self.reference(place, true);
        self.name(&mut expansion, "__it", it);
        let (end, more) = (length_of(quote!(__it), capacity, span), length_of(quote!(__other), other_capacity, span));
        let code = quote_spanned! {span=> {
            let __end = #end;
            let __more = #more;
            let __fits = __more <= #capacity - __end;
            if __fits { for __at in 0..__more { __it.bytes[__end + __at] = __other.bytes[__at]; } }
            __fits
        }};
        let mut node = self.expand(expansion, code);
        node.must_use = Some(
            "the result of `push_str` must be used, because it appends nothing and returns `false` if the text does not fit: write \
             `if !text.push_str(..) { .. }`, or `let _ = ..` if it always fits",
        );
        node
    }
}
