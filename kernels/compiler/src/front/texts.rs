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
use crate::ir::{BuiltinType, Int};

/// Returns the code for the number of bytes in a text.
pub fn length_of(text: TokenStream, capacity: u32, span: Span) -> TokenStream {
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
            "byte" => return Some(self.byte(place, capacity, call, at)),
            "push_str" => return Some(self.push_str(place, capacity, call, at)),
            "set_bytes" => return Some(self.set_bytes(place, capacity, call, at)),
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

    fn byte(&mut self, place: PlaceNode, capacity: u32, call: &ExprMethodCall, at: At) -> Node {
        if !self.takes(call, 1, "the position of a byte") {
            return Node::error(at);
        }
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let (position, _) = self.count_argument(&call.args[0]);
        if position.ty == Type::Error {
            return position;
        }
        self.name(&mut expansion, "__at", position);
        let it = self.reference(place, false);
        self.name(&mut expansion, "__it", it);
        let code = quote_spanned! {call.method.span()=> {
            let __byte = if (__at as u64) < #capacity as u64 { __it.bytes[__at] } else { 0 };
            if __byte != 0 { Some(__byte) } else { None }
        }};
        self.expand(expansion, code)
    }

    /// Replaces the text by an array's bytes up to its first zero, unless they are invalid UTF-8.
    fn set_bytes(&mut self, place: PlaceNode, capacity: u32, call: &ExprMethodCall, at: At) -> Node {
        if !self.takes(call, 1, "an array of bytes with the text's capacity") {
            return Node::error(at);
        }
        self.require_mutable(&place);
        let span = call.method.span();
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let ty = Type::Array(Box::new(Type::Int(Int::U8)), capacity);
        let bytes = self.expect(&call.args[0], &ty);
        if bytes.ty == Type::Error || !self.vars.unify(&bytes.ty, &ty) {
            return Node::error(at);
        }
        self.name(&mut expansion, "__bytes", bytes);
        let it = self.reference(place, true);
        self.name(&mut expansion, "__it", it);
        // The ranges are those of table 3-7 in the Unicode Standard. `__owed` counts the bytes that a character still needs.
        let code = quote_spanned! {span=> {
            let mut __length = 0u32;
            let mut __owed = 0u32;
            let mut __low = 0x80u8;
            let mut __high = 0xbfu8;
            let mut __is_valid = true;
            while __is_valid && __length < #capacity && __bytes[__length] != 0 {
                let __byte = __bytes[__length];
                if __owed > 0 {
                    __is_valid = __low <= __byte && __byte <= __high;
                    __low = 0x80;
                    __high = 0xbf;
                    __owed -= 1;
                } else if __byte >= 0x80 {
                    __is_valid = 0xc2 <= __byte && __byte <= 0xf4;
                    __owed = if __byte < 0xe0 { 1 } else if __byte < 0xf0 { 2 } else { 3 };
                    __low = if __byte == 0xe0 { 0xa0 } else if __byte == 0xf0 { 0x90 } else { 0x80 };
                    __high = if __byte == 0xed { 0x9f } else if __byte == 0xf4 { 0x8f } else { 0xbf };
                }
                __length += 1;
            }
            let __is_set = __is_valid && __owed == 0;
            if __is_set { for __at in 0..#capacity { __it.bytes[__at] = if __at < __length { __bytes[__at] } else { 0 }; } }
            __is_set
        }};
        let mut node = self.expand(expansion, code);
        node.must_use = Some(
            "the result of `set_bytes` must be used, because it changes nothing and returns `false` if the bytes are not UTF-8: \
             write `if !text.set_bytes(..) { .. }`, or `let _ = ..` if they always are",
        );
        node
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
        let is_string = self.is_string(&other.ty);
        if !is_string && self.text_capacity(&other.ty).is_none() {
            if other.ty != Type::Error {
                let found = self.world.quoted(&self.vars, &other.ty);
                self.error(argument, format!("expected a `Text` or a literal, found {found}"));
            }
            return Node::error(at);
        }
        let more = self.bytes_in(quote!(__other), &other.ty, span);
        self.name(&mut expansion, "__other", other);
        let it = self.reference(place, true);
        self.name(&mut expansion, "__it", it);
        let end = length_of(quote!(__it), capacity, span);
        // A zero byte would end the text.
        let has_no_zero = is_string.then(|| {
            quote_spanned! {span=> && {
                let mut __clean = 0u32;
                while __clean < __more && __other.bytes[__clean] != 0 { __clean += 1; }
                __clean == __more
            }}
        });
        let code = quote_spanned! {span=> {
            let __end = #end;
            let __more = #more;
            let __fits = __more <= #capacity - __end #has_no_zero;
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
