//! Explicit faults: `assert!`, `panic!`, `unreachable!` and the `strict_` methods of integers.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::punctuated::Punctuated;
use syn::{Expr, ExprLit, Lit, Macro, Token};

use super::body::{Checker, Hint};
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::{Finish, Node};
use crate::faults::{Check, CheckKind, as_cause};
use crate::ir::{self, Builtin, ExprKind};

pub fn is_check(call: &Macro) -> bool {
    ["assert", "panic", "unreachable"].iter().any(|name| call.path.is_ident(name))
}

/// Returns a statement that faults unless the condition is true.
fn fault_unless(condition: TokenStream, cause: &str, span: Span) -> TokenStream {
    quote_spanned!(span=> __require(#condition, #cause);)
}

impl Checker<'_, '_> {
    /// Checks a macro for which [`is_check`] is true.
    pub fn check_macro(&mut self, call: &Macro) -> Node {
        let (at, name) = (At::of(call), call.path.get_ident().expect("the caller has compared its name"));
        let parsed = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        let arguments: Option<Vec<&Expr>> = parsed.as_ref().ok().map(|list| list.iter().collect());
        let conditions = usize::from(name == "assert");
        let Some((condition, text @ ([] | [Expr::Lit(ExprLit { lit: Lit::Str(_), .. })]))) =
            arguments.as_ref().and_then(|arguments| arguments.split_at_checked(conditions))
        else {
            let first = if conditions == 1 { "condition, " } else { "" };
            self.error(name, format!("write `{name}!({first}\"text\")`, and report values with `ctx.log(..)`"));
            return Node::error(at);
        };
        let cause = match text {
            [Expr::Lit(ExprLit { lit: Lit::Str(text), .. })] if !text.value().is_empty() => {
                text.value().replace("{{", "{").replace("}}", "}")
            }
            _ if name == "assert" => "assertion failed".into(),
            _ if name == "panic" => "explicit panic".into(),
            _ => "unreachable code".into(),
        };
        let (span, mut expansion) = (name.span(), Expansion::new(name, at));
        let Some(condition) = condition.first() else {
            let fault = fault_unless(quote_spanned!(span=> false), &cause, span);
            return self.expand(expansion, quote_spanned!(span=> { #fault loop {} }));
        };
        let condition = self.expect(condition, &Type::Bool);
        self.name(&mut expansion, "__holds", condition);
        let fault = fault_unless(quote_spanned!(span=> __holds), &cause, span);
        self.expand(expansion, quote_spanned!(span=> { #fault }))
    }

    /// Checks a statement that faults unless its condition is true.
    pub fn explicit_check(&mut self, condition: &Expr, kind: CheckKind, cause: &str, span: Span) -> Node {
        // A wrong type has been reported at the user's own expression.
        let condition = self.expr(condition, Hint::None);
        let cause = as_cause(cause);
        Node::new(Type::Unit, At::from(span), move |f| {
            let condition = condition.finish(f);
            f.check(condition, kind, cause, span)
        })
    }
}

impl Finish<'_, '_> {
    /// Returns a statement that faults unless its condition is true.
    pub(super) fn check(&mut self, condition: ir::Expr, kind: CheckKind, cause: String, span: Span) -> ExprKind {
        self.can_fault = true;
        let mut checks = self.world.checks.borrow_mut();
        checks.push(Check { line: span.start().line as u32, number: 0, cause, kind });
        ExprKind::Builtin(Builtin::Check(checks.len() - 1), vec![condition])
    }
}
