//! Mathematical functions and random distributions. They are a [library](super::library) in the handler language: `library.rs`.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote_spanned};
use syn::ExprMethodCall;

use super::body::Checker;
use super::calls::value_of;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::library::{Mentions, added_name};
use super::tree::{Node, PlaceNode};
use crate::ir::{ExprKind, Float, Int};

pub const LIBRARY: &str = include_str!("library.rs");

/// The methods of floats, each with the name of its argument if it has one.
const OF_FLOATS: [(&str, Option<&str>); 13] = [
    ("exp", None),
    ("ln", None),
    ("log", Some("base")),
    ("log2", None),
    ("log10", None),
    ("powf", Some("exponent")),
    ("powi", Some("exponent")),
    ("sin", None),
    ("cos", None),
    ("tan", None),
    ("tanh", None),
    ("atan", None),
    ("atan2", Some("x")),
];

/// The methods of the context, each with how many random numbers it draws.
const OF_CONTEXT: [(&str, usize); 2] = [("random_uniform", 1), ("random_normal", 2)];

pub fn is_method_of_floats(name: &Ident) -> bool {
    OF_FLOATS.iter().any(|(method, _)| name == method)
}

pub fn is_method_of_context(name: &str) -> bool {
    OF_CONTEXT.iter().any(|(method, _)| name == *method)
}

/// Returns the function of the library that implements a method.
fn function_of(method: &str) -> &str {
    if method == "powi" { "powf" } else { method }
}

/// Returns whether a function implements a method of floats, or draws a normal variate.
pub fn is_outlined(function: &str) -> bool {
    function == "random_normal" || OF_FLOATS.iter().any(|(method, _)| function == *method)
}

/// Returns the functions of the library that a module may call.
pub fn needed(mentions: &Mentions) -> Vec<&'static str> {
    let offered = OF_FLOATS.iter().map(|(name, _)| *name).chain(OF_CONTEXT.map(|(name, _)| name));
    offered.filter(|name| mentions.methods.contains(*name)).map(function_of).collect()
}

impl Checker<'_, '_> {
    /// Checks `x.exp()` and the like. An `f32` is computed as an `f64`, and rounded.
    pub fn math_method(&mut self, float: Float, receiver: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let (name, span) = (&call.method, call.method.span());
        let (_, argument) = OF_FLOATS.iter().find(|(method, _)| name == method).expect("the caller found it");
        let of_argument = if name == "powi" { Type::Int(Int::I32) } else { Type::Float(float) };
        let wanted: Vec<_> = argument.iter().map(|argument| (*argument, of_argument.clone())).collect();
        let mut values = vec![value_of(PlaceNode { bare: false, ..receiver })];
        values.extend(self.fixed_arguments(&call.args, &wanted, name));
        if values.len() != 1 + wanted.len() {
            return Node::error(at);
        }
        let result = format_ident!("{}", if float == Float::F32 { "f32" } else { "f64" }, span = span);
        self.call_library(
            name,
            values,
            at,
            |function, values| quote_spanned!(span=> #function(#(#values as f64),*) as #result),
        )
    }

    /// Checks `ctx.random_uniform()` or `ctx.random_normal()`.
    pub fn random_method(&mut self, call: &ExprMethodCall, at: At) -> Node {
        let name = &call.method;
        self.fixed_arguments(&call.args, &[], name);
        let (_, draws) = OF_CONTEXT.iter().find(|(method, _)| name == method).expect("the caller found it");
        let values = (0..*draws).map(|_| Node::new(Type::Int(Int::U64), at, |_| ExprKind::CtxRandom)).collect();
        self.call_library(name, values, at, |function, values| quote_spanned!(name.span()=> #function(#(#values),*)))
    }

    /// Evaluates the values, and then the code that `write` returns for the function's and the values' names.
    fn call_library(
        &mut self,
        method: &Ident,
        values: Vec<Node>,
        at: At,
        write: impl FnOnce(Ident, Vec<Ident>) -> TokenStream,
    ) -> Node {
        let mut expansion = Expansion::new(method, at);
        let named = values.into_iter().zip(["__first", "__second"]);
        let names = named.map(|(value, name)| self.name(&mut expansion, name, value)).collect();
        self.expand(expansion, write(added_name(function_of(&method.to_string()), method.span()), names))
    }
}
