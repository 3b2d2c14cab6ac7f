//! Builds the code that errors suggest. A suggestion must give the same results as the refused code, for any expression:
//! `advice_tests.rs` compiles both and compares them.

use proc_macro2::Ident;
use syn::punctuated::Punctuated;
use syn::{Expr, ExprLit, Lit, Token, UnOp};

use super::errors::sketch;
use crate::ir::Field;

/// Formats an expression so that it is safe next to any operator.
pub fn term(e: &Expr) -> String {
    let text = sketch(e);
    match e {
        Expr::Path(_) | Expr::Lit(_) | Expr::Field(_) | Expr::Index(_) | Expr::Call(_) | Expr::MethodCall(_) => text,
        Expr::Paren(_) | Expr::Array(_) | Expr::Repeat(_) | Expr::Macro(_) => text,
        _ => format!("({text})"),
    }
}

pub fn under_parentheses(e: &Expr) -> &Expr {
    match e {
        Expr::Paren(inner) => under_parentheses(&inner.expr),
        Expr::Group(inner) => under_parentheses(&inner.expr),
        other => other,
    }
}

/// Formats a cast so that it is safe next to any operator. Unparenthesized, `-x as i64` and `x as i64 < y` mean something else,
/// or do not parse.
pub fn cast(e: &Expr, to: &str) -> String {
    format!("({} as {to})", term(e))
}

/// The fields of a variant or a struct with these values, as far as there is one for each.
pub fn given(fields: &[Field], values: impl Iterator<Item = String>) -> String {
    let values: Vec<String> = values.collect();
    let value = |at: usize| if values.len() == fields.len() { &values[at] } else { ".." };
    let fields = fields.iter().enumerate().map(|(at, field)| match value(at) {
        value if field.ident == value => value.to_owned(),
        value => format!("{}: {value}", field.ident),
    });
    fields.collect::<Vec<_>>().join(", ")
}

/// `u32::min(a, b)` as a method.
pub fn method(arguments: &Punctuated<Expr, Token![,]>, name: &Ident, ty: &str) -> String {
    let Some(receiver) = arguments.first() else { return format!("x.{name}(..)") };
    // A number alone would leave its type open.
    let receiver = if is_number(receiver) { cast(receiver, ty) } else { term(receiver) };
    let others: Vec<String> = arguments.iter().skip(1).map(sketch).collect();
    format!("{receiver}.{name}({})", others.join(", "))
}

/// A whole number without a type as a float.
pub fn as_float(e: &Expr) -> Option<String> {
    match e {
        Expr::Lit(ExprLit { lit: Lit::Int(number), .. }) if number.suffix().is_empty() => {
            Some(format!("{}.0", number.base10_digits()))
        }
        _ => None,
    }
}

fn is_number(e: &Expr) -> bool {
    match e {
        Expr::Lit(literal) => matches!(literal.lit, Lit::Int(_) | Lit::Float(_)),
        Expr::Unary(unary) => matches!(unary.op, UnOp::Neg(_)) && is_number(&unary.expr),
        Expr::Paren(inner) => is_number(&inner.expr),
        _ => false,
    }
}
