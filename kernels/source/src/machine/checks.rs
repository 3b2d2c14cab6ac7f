//! Recognises the front end's expansions of `assert!` and of overflow checks, which Cranelift does not simplify.

use cranelift_codegen::ir::types::I8;
use cranelift_codegen::ir::{InstBuilder, Value};
use ringhold_actor::actor::FaultKind;
use ringhold_compiler::ir::{Builtin, Expr, ExprKind, Local, Ty};

use super::builder::Builder;

/// Returns the condition of `0.clamp(1, condition as u8)`.
pub fn asserted(arguments: &[Expr]) -> Option<&Expr> {
    let [value, low, high] = arguments else { return None };
    match (&value.kind, &low.kind, &high.kind) {
        (ExprKind::Int(0), ExprKind::Int(1), ExprKind::Cast(condition)) if condition.ty == Ty::Bool => Some(condition),
        _ => None,
    }
}

/// Recognises the operands of `a.saturating_add(b) == a.wrapping_add(b)`, and the same with `sub`.
pub fn tested_for_overflow<'m>(left: &'m Expr, right: &Expr) -> Option<(Builtin, &'m [Expr])> {
    let (ExprKind::Builtin(saturating, operands), ExprKind::Builtin(wrapping, others)) = (&left.kind, &right.kind)
    else {
        return None;
    };
    let is_pair = matches!(
        (saturating, wrapping),
        (Builtin::SaturatingAdd, Builtin::WrappingAdd) | (Builtin::SaturatingSub, Builtin::WrappingSub)
    );
    let are_same = operands.iter().zip(others).all(|(a, b)| variable(a).is_some() && variable(a) == variable(b));
    (is_pair && are_same).then_some((*saturating, operands))
}

fn variable(expr: &Expr) -> Option<Local> {
    match &expr.kind {
        ExprKind::Place(place) if !place.deref && place.projections.is_empty() => Some(place.root),
        _ => None,
    }
}

impl<'m> Builder<'_, 'm> {
    /// Faults unless the condition is true. Returns the result of the `clamp`.
    pub fn assertion(&mut self, condition: &'m Expr, clamp: &Expr, line: u32) -> Option<Value> {
        let holds = self.number(condition)?;
        self.fault_unless(holds, FaultKind::ClampBounds, line);
        let one = self.int(I8, 1);
        Some(self.register(&clamp.ty, |this, of| this.cast(one, &Ty::Bool, of, &clamp.ty)))
    }

    /// Returns whether the result of a saturating operation is exact.
    pub fn fits(&mut self, builtin: Builtin, operands: &'m [Expr]) -> Option<Value> {
        let (a, b) = (self.number(&operands[0])?, self.number(&operands[1])?);
        let (_, has_wrapped) = self.overflowing(builtin, a, b, &operands[0].ty);
        Some(self.b.ins().bxor_imm_u(has_wrapped, 1))
    }
}
