//! Limits the messages and events that one run of a handler produces. Only a loop can produce many, so only loops are checked.

use super::tree::Finish;
use crate::faults::CheckKind;
use crate::ir::{Argument, Expr, ExprKind, Function, Statement, Ty};
use crate::walk::{Part, trips};

/// A loop that cannot produce more than this has no check, because a handler that can fault is slower.
const UNCHECKED_MAX: u64 = 1_024;
const CAUSE: &str = "too many messages and events from one message";

impl Finish<'_, '_> {
    /// Makes each iteration of a loop fault if the handler has exceeded its limit. Other expressions stay unchanged.
    pub(super) fn limit_output(&mut self, expr: &mut Expr) {
        let is_loop = matches!(expr.kind, ExprKind::Loop { .. } | ExprKind::While { .. } | ExprKind::For { .. });
        if !is_loop || outputs_max(Part::Expr(expr), self.functions) <= UNCHECKED_MAX {
            return;
        }
        let span = expr.span;
        if let ExprKind::Loop { body, .. } | ExprKind::While { body, .. } | ExprKind::For { body, .. } = &mut expr.kind
        {
            let has_room = Expr::new(Ty::Bool, span, ExprKind::CtxHasRoom);
            let kind = self.check(has_room, CheckKind::Assertion, CAUSE.into(), span);
            body.statements.insert(0, Statement::Expr(Expr::new(Ty::Unit, span, kind)));
        }
    }
}

/// Returns an upper bound of the messages and events that a part produces.
pub(super) fn outputs_max(part: Part<'_>, functions: &[Function]) -> u64 {
    let inside = part.parts().into_iter().map(|part| outputs_max(part, functions)).fold(0, u64::saturating_add);
    let Part::Expr(expr) = part else { return inside };
    match &expr.kind {
        ExprKind::CtxSend { .. }
        | ExprKind::CtxSendAfter { .. }
        | ExprKind::CtxForward { .. }
        | ExprKind::CtxAnswer { .. }
        | ExprKind::CtxEmit(_) => inside.saturating_add(1),
        // The callee is missing if the calls are recursive, which was already reported.
        ExprKind::Call { function, arguments } if arguments.iter().any(|of| matches!(of, Argument::Context)) => {
            inside.saturating_add(functions.get(*function).map_or(0, |callee| callee.outputs_max))
        }
        ExprKind::Loop { .. } | ExprKind::While { .. } | ExprKind::For { .. } => {
            inside.saturating_mul(trips(expr).unwrap_or(u64::MAX))
        }
        _ => inside,
    }
}
