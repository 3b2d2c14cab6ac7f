//! The literals, functions, methods and comparisons of `String`. Each expands to code: see [`super::inline`].

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Expr, ExprBinary, ExprCall, ExprLit, ExprMethodCall, Lit};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::errors::At;
use super::infer::{Kind, Type};
use super::inline::{Expansion, zero};
use super::operators::{is_comparison, operator_span};
use super::texts::length_of;
use super::tree::{Node, PlaceNode};
use crate::ir::{BinOp, BuiltinType};

pub const METHODS: &str = "a `String` has `len()`, `char_count()`, `is_empty()`, `push_str(text)`, `clear()`, `starts_with(text)`, \
     `ends_with(text)`, `contains(text)`, `find(text)`, `substring(from, to)` and `byte(i)`, and is compared with `==` and `<`";

impl Checker<'_, '_> {
    pub fn is_string(&self, ty: &Type) -> bool {
        matches!(self.vars.shallow(ty), Type::Builtin(BuiltinType::String, _))
    }

    /// Checks a literal, a `Text`, a `Uuid` or a `String`, or a reference to one.
    pub fn any_text(&mut self, e: &Expr) -> Node {
        let hint = match under_parentheses(e) {
            Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => {
                Some(Type::Builtin(BuiltinType::Text(text.value().len().max(1) as u32), Vec::new()))
            }
            Expr::If(_) | Expr::Match(_) => Some(Type::Builtin(BuiltinType::String, Vec::new())),
            _ => None,
        };
        let text = self.operand_of_operator(e, hint.as_ref().map_or(Hint::None, Hint::Is));
        if matches!(self.vars.kind(&text.ty), Kind::Unknown) {
            self.vars.unify(&text.ty, &Type::Builtin(BuiltinType::String, Vec::new()));
        }
        match self.vars.shallow(&text.ty) {
            Type::Builtin(BuiltinType::Text(_) | BuiltinType::Uuid | BuiltinType::String, _) | Type::Error => text,
            ty => {
                let found = self.world.quoted(&self.vars, &ty);
                self.error(e, format!("expected a `String`, a `Text` or a literal, found {found}"));
                Node::error(text.at)
            }
        }
    }

    /// Returns the code for the number of bytes in the result of [`Checker::any_text`], which has this name.
    pub fn bytes_in(&self, name: TokenStream, ty: &Type, span: Span) -> TokenStream {
        match self.vars.shallow(ty) {
            Type::Builtin(BuiltinType::Text(capacity), _) => length_of(name, capacity, span),
            Type::Builtin(BuiltinType::Uuid, _) => length_of(name, crate::ir::UUID_BYTES, span),
            _ => quote_spanned!(span=> #name.len),
        }
    }

    /// Converts the result of [`Checker::any_text`].
    pub fn string_of(&mut self, text: Node, at: At) -> Node {
        if text.ty == Type::Error || self.is_string(&text.ty) {
            return text;
        }
        let span = at.start;
        let mut expansion = Expansion::new(&Ident::new("from", span), at);
        self.name(&mut expansion, "__text", text);
        self.name(&mut expansion, "__empty", self.empty_string(at));
        self.expand(
            expansion,
            quote_spanned!(span=> { let mut __string = __moved(__empty); __heap(Append, __string, __text); __string }),
        )
    }

    pub fn empty_string(&self, at: At) -> Node {
        zero(self.world.growing(BuiltinType::String, Vec::new(), at.start), at)
    }

    /// Checks `String::new()` and `String::from(text)`.
    pub fn string_function(&mut self, name: &Ident, call: &ExprCall, at: At) -> Node {
        match (name.to_string().as_str(), call.args.len()) {
            ("new" | "default", 0) => self.empty_string(at),
            ("from", 1) => {
                let text = self.any_text(&call.args[0]);
                self.string_of(text, at)
            }
            _ => {
                self.error(&call.func, "write `String::new()`, or `String::from(text)` for a `Text` or a literal");
                Node::error(at)
            }
        }
    }

    /// Checks an operator whose left operand is a `String`.
    pub fn string_operator(&mut self, op: BinOp, left: Node, binary: &ExprBinary, at: At) -> Node {
        if !is_comparison(op) {
            self.error(&binary.op, "a `String` can only be compared: write `push_str(text)` to append to it");
            return Node::error(at);
        }
        let (right, span, sign) = (self.any_text(&binary.right), operator_span(binary), &binary.op);
        if right.ty == Type::Error {
            return right;
        }
        let mut expansion = Expansion::new(&Ident::new("compare", span), at);
        self.name(&mut expansion, "__left", left);
        self.name(&mut expansion, "__right", right);
        self.expand(expansion, quote_spanned!(span=> __heap(Compare, __left, __right) #sign 0))
    }

    /// Checks a method of a `String`. Returns `None` where there is none of this name.
    pub fn string_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Option<Node> {
        let (span, name) = (call.method.span(), call.method.to_string());
        let (count, takes) = match name.as_str() {
            "len" | "char_count" | "is_empty" | "clear" => (0, "nothing"),
            "push_str" | "starts_with" | "ends_with" | "contains" | "find" => (1, "a `String`, a `Text` or a literal"),
            "byte" => (1, "the position of a byte"),
            "substring" => (2, "the positions of its first byte, and of the byte after its last"),
            _ => return None,
        };
        if !self.takes(call, count, takes) {
            return Some(Node::error(at));
        }
        let changes = name == "push_str" || name == "clear";
        if changes {
            self.require_mutable(&place);
        }
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let mut length = TokenStream::new();
        for (e, local) in call.args.iter().zip(["__first", "__second"]) {
            let value = if name == "byte" || name == "substring" { self.count_argument(e).0 } else { self.any_text(e) };
            if value.ty == Type::Error {
                return Some(value);
            }
            length = self.bytes_in(quote!(__first), &value.ty, span);
            self.name(&mut expansion, local, value);
        }
        let it = self.reference(place, changes);
        self.name(&mut expansion, "__it", it);
        Some(self.expand(expansion, method(&name, &length, span)))
    }
}

/// `length` is the code for the number of bytes in an argument that is a text.
fn method(name: &str, length: &TokenStream, span: Span) -> TokenStream {
    let has_at = |start: TokenStream| {
        quote_spanned! {span=> {
            let __count = #length;
            let mut __same = 0u32;
            while __count <= __it.len && __same < __count && __it.bytes[#start + __same] == __first.bytes[__same] { __same += 1; }
            __same == __count
        }}
    };
    // A byte that continues a character has the bits 10 at its top.
    let is_boundary = |at: TokenStream| quote_spanned!(span=> (#at as u32 == __it.len || __it.bytes[#at] >> 6 != 2));
    let (from_fits, to_fits) = (is_boundary(quote!(__first)), is_boundary(quote!(__second)));
    match name {
        "len" => quote_spanned!(span=> __it.len),
        "char_count" => quote_spanned!(span=> { let __end = __it.len; __heap(Characters, __it, __end) }),
        "is_empty" => quote_spanned!(span=> __it.len == 0),
        "clear" => quote_spanned!(span=> { *__it = __zero(); }),
        "push_str" => quote_spanned!(span=> __heap(Append, __it, __first)),
        "starts_with" => has_at(quote!(0)),
        "ends_with" => has_at(quote_spanned!(span=> __it.len - __count)),
        "contains" => quote_spanned!(span=> __heap(Search, __it, __first) != u32::MAX),
        "find" => quote_spanned! {span=> {
            let __at = __heap(Search, __it, __first);
            if __at != u32::MAX { Some(__at) } else { None }
        }},
        "byte" => {
            quote_spanned!(span=> if (__first as u64) < __it.len as u64 { Some(__it.bytes[__first]) } else { None })
        }
        _ => quote_spanned! {span=> {
            __require(__first as u64 <= __second as u64 && __second as u64 <= __it.len as u64, "a substring is out of bounds");
            __require(#from_fits && #to_fits, "a substring begins or ends inside a character");
            let mut __part = *__it;
            __part.at += __first as u64;
            __part.len = __second as u32 - __first as u32;
            __part
        }},
    }
}
