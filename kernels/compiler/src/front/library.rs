//! Adds built-in functions to the modules that use them. They are written in the handler language, so the back ends know nothing of them.

use std::collections::HashSet;

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::visit::Visit;
use syn::{Item, ItemMod, PatIdent};

use super::{decimals, math};

/// Returns whether an item comes from a library.
pub fn is_added(name: &Ident) -> bool {
    name.to_string().starts_with("__rh_")
}

/// Returns whether a function of a library is too large to inline at every call.
pub fn is_outlined(function: &Ident) -> bool {
    let name = function.to_string();
    name.strip_prefix("__rh_").is_some_and(|name| math::is_outlined(name) || decimals::is_outlined(name))
}

/// Returns the name that an item or a local of a library has in a module.
pub fn added_name(name: &str, span: Span) -> Ident {
    let prefix = if name.starts_with(char::is_uppercase) { "__RH_" } else { "__rh_" };
    format_ident!("{prefix}{name}", span = span)
}

/// Returns a module's items, followed by those of the libraries that it or its shared modules may use. They are all located at `span`.
pub fn with_libraries(items: &[Item], shared: &[ItemMod], span: Span) -> Vec<Item> {
    let mut mentions = Mentions::default();
    let code = items.iter().map(ToTokens::to_token_stream).chain(shared.iter().map(ToTokens::to_token_stream));
    mentions.add(code.collect());
    let mut all = items.to_vec();
    for (text, needed) in [(math::LIBRARY, math::needed(&mentions)), (decimals::LIBRARY, decimals::needed(&mentions))] {
        let mut needed: Vec<Ident> = needed.iter().map(|name| added_name(name, span)).collect();
        let mut library = if needed.is_empty() { Vec::new() } else { parse(text, span) };
        while let Some(name) = needed.pop() {
            for item in library.extract_if(.., |item| *name_of(item) == name) {
                Names(&mut |used| needed.push(used.clone())).visit_item(&item);
                all.push(item);
            }
        }
    }
    all
}

/// The names in a module's tokens. The tokens are searched, because `matches!` hides them from a parser.
#[derive(Default)]
pub struct Mentions {
    /// The methods that the code may call.
    pub methods: HashSet<String>,
    pub has_decimals: bool,
}

impl Mentions {
    fn add(&mut self, code: TokenStream) {
        let tokens: Vec<TokenTree> = code.into_iter().collect();
        for (at, token) in tokens.iter().enumerate() {
            self.has_decimals |= matches!(token, TokenTree::Ident(name) if name == "Decimal");
            let TokenTree::Group(group) = token else { continue };
            // `ctx.log` begins with a text.
            let has_text = matches!(group.stream().into_iter().next(), Some(TokenTree::Literal(first)) if first.to_string().ends_with('"'));
            if let [.., TokenTree::Punct(sign), TokenTree::Ident(name)] = &tokens[..at]
                && sign.as_char() == '.'
                && !has_text
            {
                self.methods.insert(name.to_string());
            }
            self.add(group.stream());
        }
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

/// Returns a library's items. Their locals are renamed too, because a module's constant could have the same name.
fn parse(text: &str, span: Span) -> Vec<Item> {
    let file: syn::File = syn::parse_str(text).expect("the library is Rust");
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
