//! `Decimal`, a struct of two words. Its arithmetic is a [library](super::library) in the handler language: `library.rs`.
//!
//! `kernels/actor/src/value/decimal/mod.rs` describes the words, and has the same methods for programs.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote_spanned};
use syn::{Expr, ExprBinary, ExprCall, ExprMethodCall, Path};

use super::body::{Checker, Hint};
use super::calls::value_of;
use super::errors::{At, sketch};
use super::infer::{Kind, Type};
use super::inline::Expansion;
use super::library::{Mentions, added_name};
use super::operators::{is_comparison, operator_span};
use super::tree::{Node, PlaceNode};
use crate::ir::{BinOp, BuiltinType, ExprKind, Int};

pub const LIBRARY: &str = include_str!("library.rs");

pub const DECIMAL: Type = Type::Builtin(BuiltinType::Decimal, Vec::new());
const I64: Type = Type::Int(Int::I64);
const U64: Type = Type::Int(Int::U64);

const LIMB: u64 = 10u64.pow(18);
const SIGN: u64 = 1 << 39;
const UPPER: u64 = SIGN - 1;
const DIGITS_MAX: u32 = 28;
const PLACES_MAX: i128 = 99_999;

/// The methods that round, in the order of the library's modes.
const ROUNDINGS: [&str; 7] = ["round", "round_half_up", "round_half_down", "round_up", "trunc", "ceil", "floor"];

const FROM_DIGITS: &str = "write its digits and places, as in `Decimal::new(1250, 2)` for 12.50";
const METHODS: &str = "`round`, `round_half_up`, `round_half_down`, `round_up`, `trunc`, `ceil` and `floor`, which take the \
    places; `abs`, `min`, `max`, `normalize`, `div_trunc`, `is_zero`, `is_sign_negative`, `places`, `to_i64`, `to_f64`, `to_text`, \
    `to_parts`, and `checked_add` to `checked_rem`";

/// Returns the functions of the library that a module may call.
pub fn needed(mentions: &Mentions) -> Vec<&'static str> {
    if !mentions.has_decimals {
        return Vec::new();
    }
    let mut needed =
        vec!["decimal_sub", "decimal_mul", "decimal_div", "decimal_rem", "decimal_compare", "decimal_round"];
    let others = ["decimal_normalize", "decimal_to_i64", "decimal_to_f64", "decimal_to_text"];
    needed.extend(others.into_iter().filter(|function| mentions.methods.contains(&function["decimal_".len()..])));
    needed
}

pub fn is_outlined(function: &str) -> bool {
    function == "multiply_pairs" || function.starts_with("decimal_") && function != "decimal_of_parts"
}

/// Returns the code for whether the bytes of a decimal are within the limits.
pub fn is_valid(value: &TokenStream, span: Span) -> TokenStream {
    quote_spanned! {span=>
        #value.low < #LIMB && #value.high & #UPPER < 10_000_000_000 && (#value.high as i64 >> 40).abs() <= 99_999
    }
}

/// Returns the words of `digits` with this many places.
fn words(digits: i128, places: i128) -> [u64; 2] {
    let (magnitude, limb) = (digits.unsigned_abs(), u128::from(LIMB));
    [(magnitude % limb) as u64, (-places << 40) as u64 | if digits < 0 { SIGN } else { 0 } | (magnitude / limb) as u64]
}

/// Returns the words of a decimal that is written like `-12.50` or `1.2E+7`.
pub fn parse(text: &str) -> Option<[u64; 2]> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let unsigned = number.strip_prefix('-').unwrap_or(number);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let digits = Some([whole, fraction].concat()).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    let digits = digits.parse().ok().filter(|digits| *digits < 10i128.pow(DIGITS_MAX))?;
    let places = fraction.len() as i128 - i128::from(exponent.parse::<i32>().ok()?);
    let [low, high] = (places.abs() <= PLACES_MAX).then(|| words(digits, places))?;
    Some([low, if unsigned == number { high } else { high | SIGN }])
}

/// Writes the code of operations on the decimals `__a` and `__b`.
#[derive(Clone, Copy)]
struct Code(Span);

impl Code {
    /// Calls a function of the library with `__a`, and then with these arguments.
    fn call(self, function: &str, more: TokenStream) -> TokenStream {
        let function = added_name(&format!("decimal_{function}"), self.0);
        quote_spanned!(self.0=> #function((__a.low, __a.high), #more))
    }

    fn call_with_both(self, function: &str) -> TokenStream {
        self.call(function, quote_spanned!(self.0=> (__b.low, __b.high)))
    }

    /// Turns a result of the library into a decimal, or into a fault.
    fn strict(self, words: TokenStream) -> TokenStream {
        quote_spanned! {self.0=> {
            let __words = #words;
            __fits(__words.1 != u64::MAX, "decimal overflow");
            __struct(Decimal, __words.0, __words.1)
        }}
    }

    fn optional(self, words: TokenStream) -> TokenStream {
        quote_spanned! {self.0=> {
            let __words = #words;
            if __words.1 != u64::MAX { Some(__struct(Decimal, __words.0, __words.1)) } else { None }
        }}
    }

    /// An operation on both decimals that faults as that of integers does.
    fn arithmetic(self, function: &str) -> TokenStream {
        let result = self.strict(self.call_with_both(function));
        if ["add", "sub", "mul"].contains(&function) {
            return result;
        }
        quote_spanned!(self.0=> { if __b.low | __b.high & #UPPER == 0 { let _ = 1u64 / __b.low; } #result })
    }

    fn is_zero(self) -> TokenStream {
        quote_spanned!(self.0=> __a.low | __a.high & #UPPER == 0)
    }
}

fn function_of(op: BinOp) -> Option<&'static str> {
    Some(match op {
        BinOp::Add => "add",
        BinOp::Sub => "sub",
        BinOp::Mul => "mul",
        BinOp::Div => "div",
        BinOp::Rem => "rem",
        _ => return None,
    })
}

impl Checker<'_, '_> {
    pub fn is_decimal(&self, ty: &Type) -> bool {
        self.vars.shallow(ty) == DECIMAL
    }

    /// Returns whether this names the built-in type, and not a type of the module.
    pub fn names_decimal(&self, name: &Ident) -> bool {
        name == "Decimal" && self.owner_named(name).is_none()
    }

    /// Checks `Decimal::ZERO`. Returns `None` unless the path starts with `Decimal`.
    pub fn decimal_constant(&mut self, path: &Path, at: At) -> Option<Node> {
        let name = &path.segments.get(1).filter(|_| self.names_decimal(&path.segments[0].ident))?.ident;
        if name != "ZERO" || path.segments.len() > 2 {
            self.error(
                path,
                "the only constant of `Decimal` is `Decimal::ZERO`: write `Decimal::new(1250, 2)` for 12.50",
            );
            return Some(Node::error(at));
        }
        Some(literal(0, 0, at))
    }

    /// Checks a constructor, such as `Decimal::new(1250, 2)`.
    pub fn decimal_function(&mut self, name: &Ident, call: &ExprCall, at: At) -> Node {
        let wanted: &[(&str, Type)] = match name.to_string().as_str() {
            "from" => &[("digits", I64)],
            "new" => &[("digits", I64), ("places", I64)],
            "from_parts" => &[("is_negative", Type::Bool), ("upper", U64), ("lower", U64), ("places", I64)],
            _ => {
                let known = "`Decimal::new(1250, 2)` for 12.50, `from` or `from_parts`";
                self.error(&call.func, format!("`Decimal` has no function `{name}` in a handler: use {known}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        let (span, errors) = (name.span(), self.world.errors.count());
        self.call_span = span;
        let values = match call.args.first() {
            Some(digits) if wanted[0].0 == "digits" && call.args.len() == wanted.len() => {
                let digits = self.digits_argument(digits);
                [digits].into_iter().chain(call.args.get(1).map(|places| self.expect(places, &I64))).collect()
            }
            _ => self.fixed_arguments(&call.args, wanted, name),
        };
        let places =
            if wanted.len() == 2 { call.args.get(1).and_then(|places| self.known_integer(places)) } else { Some(0) };
        if places.is_some_and(|places| places.abs() > PLACES_MAX) {
            self.error(&call.args[1], "a `Decimal` has at most 99,999 places");
        }
        if self.world.errors.count() > errors {
            return Node::error(at);
        }
        let digits = self.known_integer(&call.args[0]).filter(|digits| i64::try_from(*digits).is_ok());
        if let Some((digits, places)) = digits.zip(places) {
            return literal(digits, places, at);
        }
        let mut expansion = Expansion::new(name, at);
        for (value, (name, _)) in values.into_iter().zip(wanted) {
            self.name(&mut expansion, &format!("__{name}"), value);
        }
        let (code, function) = (Code(span), added_name("decimal_of_parts", span));
        let digits = quote_spanned!(span=> __digits.unsigned_abs());
        let exponent = quote_spanned!(span=> __places.wrapping_neg());
        let made = match wanted.len() {
            1 => {
                quote_spanned!(span=> __struct(Decimal, #digits % #LIMB, ((__digits < 0) as u64) << 39 | #digits / #LIMB))
            }
            2 => {
                code.strict(quote_spanned!(span=> #function(__digits < 0, #digits / #LIMB, #digits % #LIMB, #exponent)))
            }
            _ => code.optional(quote_spanned!(span=> #function(__is_negative, __upper, __lower, #exponent))),
        };
        self.expand(expansion, made)
    }

    /// Checks the digits of a new decimal. A cast to `i64` would change the value of a float or a large `u64`.
    fn digits_argument(&mut self, e: &Expr) -> Node {
        let digits = self.operand(e, Hint::None);
        if self.vars.kind(&digits.ty) == Kind::Float {
            self.error(e, format!("a float is not exact: {FROM_DIGITS}"));
        } else if self.vars.shallow(&digits.ty) == U64 {
            self.error(
                e,
                "expected `i64`, found `u64`: check that it fits before casting it, or use `Decimal::from_parts`",
            );
        } else {
            self.coerce(&digits.ty, e, &I64);
        }
        digits
    }

    pub fn decimal_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let (span, name) = (call.method.span(), call.method.to_string());
        let code = Code(span);
        let order = code.call_with_both("compare");
        let (other, places) = (Some(("other", DECIMAL)), Some(("places", I64)));
        let (argument, result) = match name.as_str() {
            "checked_add" | "checked_sub" | "checked_mul" | "checked_div" | "checked_rem" => {
                (other, code.optional(code.call_with_both(&name["checked_".len()..])))
            }
            "div_trunc" => (other, code.arithmetic("div_trunc")),
            "min" => (other, quote_spanned!(span=> if #order > 0 { __b } else { __a })),
            "max" => (other, quote_spanned!(span=> if #order > 0 { __a } else { __b })),
            _ if let Some(mode) = (0u32..).zip(ROUNDINGS).find_map(|(mode, of)| (of == name).then_some(mode)) => {
                (places, code.strict(code.call("round", quote_spanned!(span=> __b, #mode))))
            }
            "normalize" => (None, code.strict(code.call(&name, TokenStream::new()))),
            "to_i64" | "to_f64" => (None, code.call(&name, TokenStream::new())),
            "to_text" => {
                let bytes = code.call(&name, TokenStream::new());
                (None, quote_spanned!(span=> { let mut __text: Text<40> = __zero(); __text.bytes = #bytes; __text }))
            }
            "abs" => (None, quote_spanned!(span=> __struct(Decimal, __a.low, __a.high & !#SIGN))),
            "is_zero" => (None, code.is_zero()),
            "is_sign_negative" => (None, quote_spanned!(span=> __a.high & #SIGN != 0)),
            "places" => (None, quote_spanned!(span=> -(__a.high as i64 >> 40))),
            "to_parts" => {
                (None, quote_spanned!(span=> (__a.is_sign_negative(), __a.high & #UPPER, __a.low, __a.places())))
            }
            _ => {
                self.error(&call.method, format!("`Decimal` has no method `{name}`: its methods are {METHODS}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        let mut expansion = Expansion::new(&call.method, at);
        self.name(&mut expansion, "__a", value_of(PlaceNode { bare: false, ..place }));
        let errors = self.world.errors.count();
        for value in self.fixed_arguments(&call.args, argument.as_slice(), &call.method) {
            self.name(&mut expansion, "__b", value);
        }
        if self.world.errors.count() > errors { Node::error(at) } else { self.expand(expansion, result) }
    }

    /// Checks a binary operator whose left operand is a decimal.
    pub fn decimal_operator(&mut self, op: BinOp, left: Node, e: &ExprBinary, at: At) -> Node {
        let right = self.operand_of_operator(&e.right, Hint::None);
        let code = Code(operator_span(e));
        let result = match function_of(op) {
            _ if !self.is_decimal_operand(&right, is_comparison(op) || function_of(op).is_some(), e) => {
                return Node::error(at);
            }
            Some(function) => code.arithmetic(function),
            None => {
                let (order, sign) = (code.call_with_both("compare"), &e.op);
                quote_spanned!(code.0=> #order #sign 0)
            }
        };
        let mut expansion = Expansion::new(&format_ident!("operator", span = code.0), at);
        self.name(&mut expansion, "__a", left);
        self.name(&mut expansion, "__b", right);
        self.expand(expansion, result)
    }

    /// Checks `place += value` and the like, where the place is a decimal.
    pub fn decimal_assignment(&mut self, op: BinOp, place: PlaceNode, value: Node, e: &ExprBinary, at: At) -> Node {
        let (code, function) = (Code(operator_span(e)), function_of(op));
        let is_valid = self.is_decimal_operand(&value, function.is_some(), e);
        let Some(function) = function.filter(|_| is_valid) else { return Node::error(at) };
        let mut expansion = Expansion::new(&format_ident!("operator", span = code.0), at);
        self.name(&mut expansion, "__b", value);
        let place = self.pin(&mut expansion, place);
        let it = self.reference(place, true);
        self.name(&mut expansion, "__it", it);
        let result = code.arithmetic(function);
        self.expand(expansion, quote_spanned!(code.0=> { let __a = *__it; *__it = #result; }))
    }

    /// Reports an operator that decimals lack, and a right operand of another type.
    fn is_decimal_operand(&mut self, right: &Node, has_operator: bool, e: &ExprBinary) -> bool {
        if !has_operator {
            self.error(e, format!("cannot apply `{}` to `Decimal`: it has `+`, `-`, `*`, `/` and `%`", sketch(&e.op)));
            return false;
        }
        let advice = match self.vars.kind(&right.ty) {
            Kind::Integer => "write `Decimal::from(..)`",
            Kind::Float => FROM_DIGITS,
            _ => {
                self.coerce_beside(&right.ty, &e.right, &DECIMAL, true);
                return self.is_decimal(&right.ty);
            }
        };
        self.error(&e.right, format!("expected `Decimal`, found a number: {advice}"));
        false
    }

    /// As in Python, the negation of zero has no sign.
    pub fn negated_decimal(&mut self, value: Node, at: At) -> Node {
        let (span, mut expansion) = (at.start, Expansion::new(&format_ident!("operator", span = at.start), at));
        self.name(&mut expansion, "__a", value);
        let is_zero = Code(span).is_zero();
        let high = quote_spanned!(span=> if #is_zero { __a.high & !#SIGN } else { __a.high ^ #SIGN });
        self.expand(expansion, quote_spanned!(span=> __struct(Decimal, __a.low, #high)))
    }
}

/// Returns a decimal that constants can contain.
fn literal(digits: i128, places: i128, at: At) -> Node {
    let word = |word: u64| Node::new(U64, at, move |_| ExprKind::Int(word.into()));
    super::inline::built(BuiltinType::Decimal, words(digits, places).map(word).into(), at)
}
