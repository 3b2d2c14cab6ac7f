//! Explicit faults: `assert!`, `panic!`, `unreachable!` and the `strict_` methods of integers.
//!
//! They expand to a `clamp`, whose own fault is a failed assertion about its bounds. A kind of fault is stored in dead letters and
//! is known to released clients, so these checks share that kind instead of adding one.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::punctuated::Punctuated;
use syn::{Expr, ExprLit, Lit, Macro, Token};

use super::body::Checker;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::Node;

pub fn is_check(call: &Macro) -> bool {
    ["assert", "panic", "unreachable"].iter().any(|name| call.path.is_ident(name))
}

/// Returns a statement that faults unless the condition is true.
pub fn fault_unless(condition: TokenStream, span: Span) -> TokenStream {
    quote_spanned!(span=> 0u8.clamp(1, (#condition) as u8);)
}

impl Checker<'_, '_> {
    /// Checks a macro for which [`is_check`] is true.
    pub fn check_macro(&mut self, call: &Macro) -> Node {
        let (at, name) = (At::of(call), call.path.get_ident().expect("the caller has compared its name"));
        let parsed = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        let arguments: Option<Vec<&Expr>> = parsed.as_ref().ok().map(|list| list.iter().collect());
        let conditions = usize::from(name == "assert");
        let Some((condition, [] | [Expr::Lit(ExprLit { lit: Lit::Str(_), .. })])) =
            arguments.as_ref().and_then(|arguments| arguments.split_at_checked(conditions))
        else {
            let first = if conditions == 1 { "condition, " } else { "" };
            self.error(name, format!("write `{name}!({first}\"text\")`, and report values with `ctx.log(..)`"));
            return Node::error(at);
        };
        let (span, mut expansion) = (name.span(), Expansion::new(name, at));
        let Some(condition) = condition.first() else {
            let fault = fault_unless(quote_spanned!(span=> false), span);
            return self.expand(expansion, quote_spanned!(span=> { #fault loop {} }));
        };
        let condition = self.expect(condition, &Type::Bool);
        self.name(&mut expansion, "__holds", condition);
        let fault = fault_unless(quote_spanned!(span=> __holds), span);
        self.expand(expansion, quote_spanned!(span=> { #fault }))
    }
}
