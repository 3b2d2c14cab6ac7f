//! Syntactic sugar. It is expanded here, and the expansion is then checked.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::parse::{ParseStream, Parser};
use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Expr, ExprWhile, Macro, Pat, PatIdent, Token};

/// Wraps a block that must diverge.
pub const LEAVES: &str = "__leaves";

/// Expands `let PATTERN = value else { .. }` to a `match` that yields its names, and the pattern that binds them. Without the
/// `else`, the pattern must be irrefutable.
pub fn let_else(pattern: &Pat, value: &Expr, otherwise: Option<&Expr>) -> (Expr, Pat) {
    struct Names<'p>(Vec<&'p PatIdent>);
    impl<'p> Visit<'p> for Names<'p> {
        fn visit_pat_ident(&mut self, name: &'p PatIdent) {
            // Others are constants and `None`.
            if !name.ident.to_string().starts_with(|c: char| c.is_uppercase()) {
                self.0.push(name);
            }
            syn::visit::visit_pat_ident(self, name);
        }
    }
    let mut names = Names(Vec::new());
    names.visit_pat(pattern);
    let idents = names.0.iter().map(|name| &name.ident);
    let taken = names.0.iter().map(|PatIdent { mutability, ident, .. }| quote!(#mutability #ident));
    let (given, taken) = match names.0.len() {
        0 => (quote!(true), quote!(_)),
        1 => (quote!(#(#idents)*), quote!(#(#taken)*)),
        _ => (quote!((#(#idents),*)), quote!((#(#taken),*))),
    };
    let pattern = without_mut(pattern.to_token_stream());
    let span = otherwise.map_or_else(|| value.span(), |otherwise| otherwise.span());
    let leaves = proc_macro2::Ident::new(LEAVES, span);
    let otherwise = otherwise.map(|otherwise| quote_spanned!(span=> _ => #leaves! { #otherwise }));
    let code = matching(value, quote_spanned!(span=> #pattern => #given, #otherwise), span);
    (code, Pat::parse_single.parse2(taken).expect("names are a pattern"))
}

fn without_mut(tokens: TokenStream) -> TokenStream {
    let kept = tokens.into_iter().filter(|token| !matches!(token, TokenTree::Ident(word) if word == "mut"));
    kept.map(|token| match token {
        TokenTree::Group(group) => {
            let mut inner = proc_macro2::Group::new(group.delimiter(), without_mut(group.stream()));
            inner.set_span(group.span());
            TokenTree::Group(inner)
        }
        token => token,
    })
    .collect()
}

/// `while let PATTERN = value { .. }`, as a `loop`.
pub fn while_let(conditional: &ExprWhile, condition: &syn::ExprLet) -> Expr {
    let (label, body) = (&conditional.label, &conditional.body);
    let (pattern, value) = (&condition.pat, &condition.expr);
    let span = conditional.while_token.span;
    written(quote_spanned!(span=> #label loop { match #value { #pattern => #body _ => break, } }))
}

/// Expands `matches!(value, PATTERN if guard)` to a `match`. Returns `None` if the call has another form.
pub fn matches(call: &Macro) -> Option<Expr> {
    let parser = |input: ParseStream| {
        let value: Expr = input.parse()?;
        input.parse::<Token![,]>()?;
        let pattern = Pat::parse_multi_with_leading_vert(input)?;
        let guard = match input.parse::<Option<Token![if]>>()? {
            Some(word) => Some((word, input.parse::<Expr>()?)),
            None => None,
        };
        input.parse::<Option<Token![,]>>()?;
        Ok((value, pattern, guard.map(|(word, guard)| quote!(#word #guard))))
    };
    let (value, pattern, guard) = parser.parse2(call.tokens.clone()).ok()?;
    let span = call.path.span();
    Some(matching(&value, quote_spanned!(span=> #pattern #guard => true, _ => false), span))
}

/// Builds a `match`. A subject with a struct literal needs parentheses.
fn matching(value: &Expr, arms: TokenStream, span: Span) -> Expr {
    let plain = syn::parse2(quote_spanned!(span=> match #value { #arms }));
    plain.unwrap_or_else(|_| written(quote_spanned!(span=> match (#value) { #arms })))
}

/// Parses generated code as if the user had written it.
pub fn written(code: TokenStream) -> Expr {
    syn::parse2(code).expect("what was written out here is an expression")
}
