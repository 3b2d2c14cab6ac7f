//! Decides from literal operands which operations cannot fault.
//!
//! The front end uses this to compute `can_fault`, and the back ends use it when they emit the operation. They must agree, because
//! a function that cannot fault has no way to report a fault.

use crate::ir::{BinOp, Builtin, Expr, ExprKind, Ty};

/// Returns whether an operation can fault once its operands are known. This does not cover indexes and calls.
pub fn checks_operands(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Binary(BinOp::Div | BinOp::Rem, _, divisor)
        | ExprKind::AssignOp(BinOp::Div | BinOp::Rem, _, divisor) => {
            matches!(divisor.ty, Ty::Int(_)) && !known_divisor(divisor)
        }
        ExprKind::Builtin(Builtin::DivEuclid | Builtin::RemEuclid, arguments) => !known_divisor(&arguments[1]),
        ExprKind::Builtin(Builtin::Clamp, arguments) => !known_bounds(&arguments[1], &arguments[2]),
        _ => false,
    }
}

/// The index, if it is a literal inside the array.
pub fn known_index(index: &Expr, length: u32) -> Option<u32> {
    match index.kind {
        ExprKind::Int(value) if (0..i128::from(length)).contains(&value) => Some(value as u32),
        _ => None,
    }
}

/// Whether the divisor is a literal other than zero.
pub fn known_divisor(divisor: &Expr) -> bool {
    matches!(divisor.kind, ExprKind::Int(value) if value != 0)
}

/// Whether both bounds of a `clamp` are literals in order.
pub fn known_bounds(low: &Expr, high: &Expr) -> bool {
    match (&low.kind, &high.kind) {
        (ExprKind::Int(low), ExprKind::Int(high)) => low <= high,
        (ExprKind::Float(low), ExprKind::Float(high)) => low <= high,
        _ => false,
    }
}
