//! Decides from literal operands which operations cannot fault, and numbers the explicit checks.
//!
//! The front end uses this to compute `can_fault`, and the back ends use it when they emit the operation. They must agree, because
//! a function that cannot fault has no way to report a fault.

use std::collections::HashMap;

use crate::ir::{BinOp, Builtin, Expr, ExprKind, Module, Ty};

/// The number of a line's further causes, as `Site::UNKNOWN_CHECK` in `kernels/actor/src/handler/cause.rs`.
const UNKNOWN_CHECK: usize = 31;
/// A longer cause is cut, because errors and dead letters store it.
const CAUSE_BYTES_MAX: usize = 200;

/// An assertion, a panic, or the test of a `strict_` method.
#[derive(Clone, Debug)]
pub struct Check {
    pub line: u32,
    /// Tells apart the causes within a reported line, from 1.
    pub number: u8,
    pub cause: String,
    pub kind: CheckKind,
}

/// The kind of fault that a failed [`Check`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckKind {
    Assertion,
    Overflow,
    /// Any check of a module that was translated from Python.
    Exception,
}

impl Check {
    /// Returns the non-zero hash by which generated Rust identifies the cause.
    pub fn tag(&self) -> u16 {
        (crate::native::type_number(&self.cause) as u16).max(1)
    }
}

/// Turns a text into one short line, which fits into logs and tables.
pub fn as_cause(text: &str) -> String {
    text[..text.floor_char_boundary(CAUSE_BYTES_MAX)].replace(char::is_control, " ")
}

/// Numbers a module's checks, and marks those of a translation as exceptions. Call it again after changing the module's origins.
pub fn number_checks(module: &mut Module) {
    let mut checks = std::mem::take(&mut module.checks);
    let mut by_line: HashMap<u32, HashMap<&str, usize>> = HashMap::new();
    for check in &mut checks {
        if !module.origins.is_empty() {
            check.kind = CheckKind::Exception;
        }
        let numbers = by_line.entry(module.reported_line(check.line)).or_default();
        let next = UNKNOWN_CHECK.min(numbers.len() + 1);
        check.number = *numbers.entry(&check.cause).or_insert(next) as u8;
    }
    module.checks = checks;
}

/// Returns whether an operation can fault once its operands are known. This does not cover indexes and calls.
pub fn checks_operands(expr: &Expr) -> bool {
    match &expr.kind {
        _ if expr.is_strict => true,
        ExprKind::Binary(BinOp::Div | BinOp::Rem, _, divisor)
        | ExprKind::AssignOp(BinOp::Div | BinOp::Rem, _, divisor) => {
            matches!(divisor.ty, Ty::Int(_)) && !known_divisor(divisor)
        }
        ExprKind::Builtin(Builtin::DivEuclid | Builtin::RemEuclid, arguments) => !known_divisor(&arguments[1]),
        ExprKind::Builtin(Builtin::Clamp, arguments) => !known_bounds(&arguments[1], &arguments[2]),
        ExprKind::Builtin(Builtin::Check(_), _) => true,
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
