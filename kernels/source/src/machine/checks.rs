//! Explicit checks, and the front end's tests for overflow, which Cranelift does not simplify.

use cranelift_codegen::ir::{InstBuilder, Value};
use ringhold_actor::actor::FaultKind;
use ringhold_compiler::faults::CheckKind;
use ringhold_compiler::ir::{BinOp, Builtin, Expr, ExprKind, Local};

use super::builder::Builder;
use super::values::Val;

/// Recognises the operands of `a.saturating_add(b) == a.wrapping_add(b)`, and the same with `sub`.
pub fn tested_for_overflow<'m>(left: &'m Expr, right: &Expr) -> Option<(BinOp, &'m [Expr])> {
    let (ExprKind::Builtin(saturating, operands), ExprKind::Builtin(wrapping, others)) = (&left.kind, &right.kind)
    else {
        return None;
    };
    let op = match (saturating, wrapping) {
        (Builtin::SaturatingAdd, Builtin::WrappingAdd) => BinOp::Add,
        (Builtin::SaturatingSub, Builtin::WrappingSub) => BinOp::Sub,
        _ => return None,
    };
    let are_same = operands.iter().zip(others).all(|(a, b)| variable(a).is_some() && variable(a) == variable(b));
    are_same.then_some((op, operands))
}

fn variable(expr: &Expr) -> Option<Local> {
    match &expr.kind {
        ExprKind::Place(place) if !place.deref && place.projections.is_empty() => Some(place.root),
        _ => None,
    }
}

impl<'m> Builder<'_, 'm> {
    /// Faults unless the condition of the module's check with this index is true.
    pub fn explicit_check(&mut self, condition: &'m Expr, index: usize) -> Option<Val> {
        let holds = self.number(condition)?;
        let check = &self.actor.module.checks[index];
        let kind = match check.kind {
            CheckKind::Assertion => FaultKind::Assertion,
            CheckKind::Overflow => FaultKind::Overflow,
            CheckKind::Exception => FaultKind::Exception,
        };
        self.fault_at_check_unless(holds, kind, check.line, check.number);
        Some(Val::Zero)
    }

    /// Returns whether the result of an operator fits its type.
    pub fn fits(&mut self, op: BinOp, operands: &'m [Expr]) -> Option<Value> {
        let (a, b) = (self.number(&operands[0])?, self.number(&operands[1])?);
        let (_, has_wrapped) = self.overflowing(op, a, b, &operands[0].ty);
        Some(self.b.ins().bxor_imm_u(has_wrapped, 1))
    }
}
