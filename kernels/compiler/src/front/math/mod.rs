//! Mathematical functions and random distributions. They are written in the handler language (`library.rs`), and become ordinary
//! functions of the modules that use them, so the back ends know nothing of them.

use std::collections::HashSet;

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote_spanned};
use syn::visit::Visit;
use syn::{ExprMethodCall, Item, ItemMod, PatIdent};

use super::body::Checker;
use super::calls::value_of;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::{Node, PlaceNode};
use crate::ir::{ExprKind, Float, Int};

const LIBRARY: &str = include_str!("library.rs");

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

/// Returns whether an item comes from the library.
pub fn is_added(name: &Ident) -> bool {
    name.to_string().starts_with("__rh_")
}

/// Returns whether a function implements a method of floats, or draws a normal variate. These are too large to inline at every call.
pub fn is_outlined(function: &Ident) -> bool {
    let mut methods = OF_FLOATS.iter().map(|(name, _)| *name).chain(["random_normal"]);
    is_added(function) && methods.any(|name| added_name(name, function.span()) == *function)
}

/// Returns the name that an item or a local of the library has in a module.
fn added_name(name: &str, span: Span) -> Ident {
    let name = if name == "powi" { "powf" } else { name };
    let prefix = if name.starts_with(char::is_uppercase) { "__RH_" } else { "__rh_" };
    format_ident!("{prefix}{name}", span = span)
}

/// Returns a module's items, followed by those of the library that it or its shared modules may use. They are all located at `span`.
pub fn with_library(items: &[Item], shared: &[ItemMod], span: Span) -> Vec<Item> {
    let mut methods = HashSet::new();
    let code = items.iter().map(ToTokens::to_token_stream).chain(shared.iter().map(ToTokens::to_token_stream));
    called_methods(code.collect(), &mut methods);
    let offered = OF_FLOATS.iter().map(|(name, _)| *name).chain(OF_CONTEXT.map(|(name, _)| name));
    let mut needed: Vec<Ident> =
        offered.filter(|name| methods.contains(*name)).map(|name| added_name(name, span)).collect();
    let mut all = items.to_vec();
    let mut library = if needed.is_empty() { Vec::new() } else { library(span) };
    while let Some(name) = needed.pop() {
        for item in library.extract_if(.., |item| *name_of(item) == name) {
            Names(&mut |used| needed.push(used.clone())).visit_item(&item);
            all.push(item);
        }
    }
    all
}

/// Adds the names of the methods that the code may call. The tokens are searched, because `matches!` hides them from a parser.
fn called_methods(code: TokenStream, found: &mut HashSet<String>) {
    let tokens: Vec<TokenTree> = code.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        // `ctx.log` begins with a text.
        let has_text = matches!(group.stream().into_iter().next(), Some(TokenTree::Literal(first)) if first.to_string().ends_with('"'));
        if let [.., TokenTree::Punct(sign), TokenTree::Ident(name)] = &tokens[..at]
            && sign.as_char() == '.'
            && !has_text
        {
            found.insert(name.to_string());
        }
        called_methods(group.stream(), found);
    }
}

/// Calls a function with each identifier.
struct Names<'a>(&'a mut dyn FnMut(&Ident));

impl Visit<'_> for Names<'_> {
    fn visit_ident(&mut self, name: &Ident) {
        self.0(name);
    }
}

/// Collects the names of locals and parameters.
struct Locals(HashSet<String>);

impl Visit<'_> for Locals {
    fn visit_pat_ident(&mut self, local: &PatIdent) {
        self.0.insert(local.ident.to_string());
    }
}

/// Returns the library's items. Their locals are renamed too, because a module's constant could have the same name.
fn library(span: Span) -> Vec<Item> {
    let file: syn::File = syn::parse_str(LIBRARY).expect("the library is Rust");
    let mut names = Locals(file.items.iter().map(|item| name_of(item).to_string()).collect());
    names.visit_file(&file);
    syn::parse2::<syn::File>(relocated(file.to_token_stream(), &names.0, span)).expect("it is still Rust").items
}

fn name_of(item: &Item) -> &Ident {
    match item {
        Item::Fn(function) => &function.sig.ident,
        Item::Const(constant) => &constant.ident,
        _ => unreachable!("the library has only functions and constants"),
    }
}

/// Gives all tokens this span, and these names their prefix.
fn relocated(tokens: TokenStream, names: &HashSet<String>, span: Span) -> TokenStream {
    let each = |token: TokenTree| {
        let mut token = match token {
            TokenTree::Group(group) => Group::new(group.delimiter(), relocated(group.stream(), names, span)).into(),
            TokenTree::Ident(name) if names.contains(&name.to_string()) => added_name(&name.to_string(), span).into(),
            token => token,
        };
        token.set_span(span);
        token
    };
    tokens.into_iter().map(each).collect()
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
        self.expand(expansion, write(added_name(&method.to_string(), method.span()), names))
    }
}
