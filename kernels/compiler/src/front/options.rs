//! The methods of `Option`, `Result` and `bool`, and other methods that return an `Option`. Each expands to code: see
//! [`super::inline`].

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{Expr, ExprMethodCall};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::calls::value_of;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::{Node, PlaceNode};
use crate::ir::BuiltinType;

pub const OF_OPTIONS: &str = "`is_some()`, `is_none()`, `is_some_and(..)`, `unwrap_or(..)`, `unwrap_or_else(..)`, \
    `unwrap_or_default()`, `map(..)`, `map_or(..)`, `and_then(..)`, `filter(..)`, `or(..)`, `or_else(..)`, `ok_or(..)`, `as_ref()`, \
    `as_mut()`, `copied()`, `take()` and `replace(..)`";
pub const OF_RESULTS: &str = "`is_ok()`, `is_err()`, `unwrap_or(..)`, `unwrap_or_else(..)`, `map(..)`, `map_err(..)`, \
    `and_then(..)`, `ok()` and `err()`";

/// How a method gets its receiver, as `__it`.
#[derive(Clone, Copy, PartialEq)]
enum Receiver {
    Value,
    Shared,
    Exclusive,
}

/// A method's arguments. A value is bound to `__other`.
#[derive(Clone, Copy, PartialEq)]
enum MethodArguments {
    Nothing,
    /// A value of the type that the receiver holds.
    Held,
    Any,
    Closure,
    AnyAndClosure,
}

fn of_option(name: &str, span: Span) -> Option<(Receiver, MethodArguments, TokenStream)> {
    use {MethodArguments::*, Receiver::*};
    macro_rules! arms {
        ($($arms:tt)*) => { quote_spanned!(span=> match __it { $($arms)* }) };
    }
    Some(match name {
        "is_some" => (Shared, Nothing, arms!(Some(_) => true, None => false)),
        "is_none" => (Shared, Nothing, arms!(Some(_) => false, None => true)),
        "is_some_and" => (Value, Closure, arms!(None => false, Some(__value) => __call(0, __value))),
        "is_none_or" => (Value, Closure, arms!(None => true, Some(__value) => __call(0, __value))),
        "unwrap_or" => (Value, Held, arms!(Some(__value) => __value, None => __other)),
        "unwrap_or_else" => (Value, Closure, arms!(Some(__value) => __value, None => __call(0))),
        "unwrap_or_default" => (Value, Nothing, arms!(Some(__value) => __value, None => __zero())),
        "map" => (Value, Closure, arms!(Some(__value) => Some(__call(0, __value)), None => None)),
        "map_or" => (Value, AnyAndClosure, arms!(None => __other, Some(__value) => __call(0, __value))),
        "and_then" => (Value, Closure, arms!(None => None, Some(__value) => __call(0, __value))),
        "filter" => {
            let code = arms!(Some(__value) => if __call(0, __value) { Some(__value) } else { None }, None => None);
            (Value, Closure, code)
        }
        "or" => (Value, Any, arms!(Some(__value) => Some(__value), None => __other)),
        "or_else" => (Value, Closure, arms!(Some(__value) => Some(__value), None => __call(0))),
        "ok_or" => (Value, Any, arms!(Some(__value) => Ok(__value), None => Err(__other))),
        "copied" | "cloned" => (Value, Nothing, arms!(Some(__value) => Some(__read(__value)), None => None)),
        "as_ref" => (Shared, Nothing, arms!(Some(__value) => Some(__value), None => None)),
        "as_mut" => (Exclusive, Nothing, arms!(Some(__value) => Some(__value), None => None)),
        "take" => (Exclusive, Nothing, quote_spanned!(span=> { let __had = __moved(*__it); *__it = None; __had })),
        "replace" => {
            (Exclusive, Held, quote_spanned!(span=> { let __had = __moved(*__it); *__it = Some(__other); __had }))
        }
        _ => return None,
    })
}

fn of_result(name: &str, span: Span) -> Option<(Receiver, MethodArguments, TokenStream)> {
    use {MethodArguments::*, Receiver::*};
    macro_rules! arms {
        ($($arms:tt)*) => { quote_spanned!(span=> match __it { $($arms)* }) };
    }
    Some(match name {
        "is_ok" => (Shared, Nothing, arms!(Ok(_) => true, Err(_) => false)),
        "is_err" => (Shared, Nothing, arms!(Ok(_) => false, Err(_) => true)),
        "unwrap_or" => (Value, Held, arms!(Ok(__value) => __value, Err(_) => __other)),
        "unwrap_or_else" => (Value, Closure, arms!(Ok(__value) => __value, Err(__error) => __call(0, __error))),
        "map" => (Value, Closure, arms!(Ok(__value) => Ok(__call(0, __value)), Err(__error) => Err(__error))),
        "map_err" => (Value, Closure, arms!(Ok(__value) => Ok(__value), Err(__error) => Err(__call(0, __error)))),
        "and_then" => (Value, Closure, arms!(Err(__error) => Err(__error), Ok(__value) => __call(0, __value))),
        "ok" => (Value, Nothing, arms!(Ok(__value) => Some(__value), Err(_) => None)),
        "err" => (Value, Nothing, arms!(Ok(_) => None, Err(__error) => Some(__error))),
        _ => return None,
    })
}

fn of_bool(name: &str, span: Span) -> Option<(Receiver, MethodArguments, TokenStream)> {
    let (takes, value) = match name {
        "then_some" => (MethodArguments::Any, quote_spanned!(span=> __other)),
        "then" => (MethodArguments::Closure, quote_spanned!(span=> __call(0))),
        _ => return None,
    };
    Some((Receiver::Value, takes, quote_spanned!(span=> if __it { Some(#value) } else { None })))
}

impl Checker<'_, '_> {
    /// Checks a method of an `Option`, a `Result` or a `bool`. Returns `None` where there is none of this name.
    pub fn option_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Option<Node> {
        let (span, name) = (call.method.span(), call.method.to_string());
        let ((receiver, takes, code), held) = match self.vars.shallow(&place.ty) {
            Type::Builtin(BuiltinType::Option, of) => (of_option(&name, span)?, of[0].clone()),
            Type::Builtin(BuiltinType::Result, of) => (of_result(&name, span)?, of[0].clone()),
            Type::Bool => (of_bool(&name, span)?, Type::Bool),
            _ => return None,
        };
        let (count, described) = match takes {
            MethodArguments::Nothing => (0, "nothing"),
            MethodArguments::Held | MethodArguments::Any => (1, "one value"),
            MethodArguments::Closure => (1, "a closure"),
            MethodArguments::AnyAndClosure => (2, "a value and a closure"),
        };
        if !self.takes(call, count, described) {
            return Some(Node::error(at));
        }
        let mut expansion = Expansion::new(&call.method, at);
        let mut was_reference = self.locals[place.root.0].was_reference;
        let holds_reference = matches!(self.vars.shallow(&held), Type::Ref(..));
        if holds_reference && name.starts_with("as_") {
            self.error(&call.method, format!("this already holds a reference: remove `{name}()`"));
            return Some(Node::error(at));
        }
        if receiver == Receiver::Exclusive && self.holds_exclusive(&held) {
            self.error(&call.method, format!("cannot move a `&mut` out: remove `{name}`, and match on the `Option`"));
            return Some(Node::error(at));
        }
        if receiver == Receiver::Exclusive {
            self.require_mutable(&place);
        }
        // A reference cannot outlive a temporary.
        let by_value = receiver == Receiver::Value || receiver == Receiver::Shared && place.is_value();
        was_reference |= by_value && name == "as_ref";
        let borrowed = if by_value {
            self.name(&mut expansion, "__it", value_of(PlaceNode { bare: false, ..place }));
            None
        } else {
            Some(self.pin(&mut expansion, place))
        };
        let mut code = code;
        match (takes, call.args.first()) {
            (MethodArguments::Held, Some(e))
                if name == "unwrap_or" && self.is_value_for_reference(e, &held, was_reference) =>
            {
                // `*items.first().unwrap_or(&0)`: nothing keeps the 0, so the result is a value.
                let to = if let Type::Ref(to, _) = self.vars.shallow(&held) { *to } else { held };
                let value = if let Expr::Reference(reference) = under_parentheses(e) { &reference.expr } else { e };
                let other = self.expect(value, &to);
                self.name(&mut expansion, "__other", other);
                code = quote_spanned!(span=> match __it { Some(__value) => __read(__value), None => __other });
                was_reference = true;
            }
            (MethodArguments::Held, Some(e)) => {
                let other = self.expect(e, &held);
                let fits = self.vars.unify(&other.ty, &held);
                self.name(&mut expansion, "__other", if fits { other } else { other.retyped(Type::Error) });
            }
            (MethodArguments::Any | MethodArguments::AnyAndClosure, Some(e)) => {
                let other = self.operand_or_reference(e, Hint::None);
                self.name(&mut expansion, "__other", other);
            }
            _ => {}
        }
        if matches!(takes, MethodArguments::Closure | MethodArguments::AnyAndClosure) {
            expansion.closure(call);
        }
        if let Some(place) = borrowed {
            let it = self.reference(place, receiver == Receiver::Exclusive);
            self.name(&mut expansion, "__it", it);
        }
        Some(self.expand(expansion, code).for_reference(was_reference))
    }

    /// Whether this stands in for a reference that an `Option` holds, and is a value: `&0`, or `0`.
    fn is_value_for_reference(&self, e: &Expr, held: &Type, was_reference: bool) -> bool {
        let is_shared = matches!(self.vars.shallow(held), Type::Ref(_, false));
        match under_parentheses(e) {
            Expr::Reference(reference) => reference.mutability.is_none() && (is_shared || was_reference),
            Expr::Lit(_) => is_shared,
            _ => false,
        }
    }

    /// `value?`
    pub fn tried(&mut self, e: &Expr, tried: &syn::ExprTry) -> Node {
        let (at, span) = (At::of(e), tried.question_token.span);
        let value = self.operand(&tried.expr, Hint::None);
        let (made, early, code) = match self.vars.shallow(&value.ty) {
            Type::Builtin(made @ BuiltinType::Option, _) => {
                let code = quote_spanned!(span=> match __tried { Some(__value) => __value, None => return None });
                (made, "`None`", code)
            }
            Type::Builtin(made @ BuiltinType::Result, _) => {
                let code = quote_spanned! {span=>
                    match __tried { Ok(__value) => __value, Err(__error) => return Err(__error) }
                };
                (made, "its `Err`", code)
            }
            Type::Error => return Node::error(at),
            ty => {
                let found = self.world.quoted(&self.vars, &ty);
                self.error(&tried.question_token, format!("`?` requires an `Option` or a `Result`, found {found}"));
                return Node::error(at);
            }
        };
        if self.leaves_closure(&tried.question_token) {
            return Node::error(at);
        }
        if !matches!(self.vars.shallow(&self.result), Type::Builtin(gives, _) if gives == made) {
            let gives = match self.vars.shallow(&self.result) {
                Type::Unit => "nothing".to_owned(),
                ty => self.world.quoted(&self.vars, &ty),
            };
            let advice = "write `let .. else { .. }`, or do this in a function that returns the same type";
            self.error(
                &tried.question_token,
                format!("`?` returns {early}, but this function returns {gives}: {advice}"),
            );
            return Node::error(at);
        }
        let (mut expansion, was_reference) = (Expansion::new(&Ident::new("try_", span), at), value.was_reference);
        self.name(&mut expansion, "__tried", value);
        self.expand(expansion, code).for_reference(was_reference)
    }

    /// Checks a method such as `a.checked_add(b)`, `a.strict_add(b)` or `a.wrapping_div(b)`.
    pub fn integer_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let (span, name) = (call.method.span(), call.method.to_string());
        if !self.takes(call, 1, "one value") {
            return Node::error(at);
        }
        let ty = place.ty.clone();
        let (a, b) = (value_of(PlaceNode { bare: false, ..place }), self.expect(&call.args[0], &ty));
        let (kind, operation) = name.split_once('_').expect("the caller has compared its name");
        let by = |kind: &str| Ident::new(&format!("{kind}_{operation}"), span);
        let (wrapping, saturating) = (by("wrapping"), by("saturating"));
        // A wrapped sum or difference equals the saturated one exactly if it did not overflow.
        let fits = match operation {
            "mul" => quote_spanned!(span=> !__a.__overflowing_mul(__b)),
            _ => quote_spanned!(span=> __a.#saturating(__b) == __a.#wrapping(__b)),
        };
        let mut expansion = Expansion::new(&call.method, at);
        self.name(&mut expansion, "__a", a);
        self.name(&mut expansion, "__b", b);
        let code = match (kind, operation) {
            ("wrapping", "div") => quote_spanned!(span=> __a / __b),
            ("wrapping", _) => quote_spanned!(span=> __a % __b),
            ("strict", _) => quote_spanned!(span=> { __fits(#fits); __a.#wrapping(__b) }),
            _ => quote_spanned!(span=> if #fits { Some(__a.#wrapping(__b)) } else { None }),
        };
        self.expand(expansion, code)
    }
}
