//! Decides which integer operations may overflow, from the literals, casts and masks in their operands.
//!
//! The others need no check. A function whose operations all fit cannot fault, so its callers save nothing for a rollback.

use crate::ir::{BinOp, Builtin, Expr, ExprKind, Int, Ty, UnOp};

/// The least and the greatest value of an integer.
type Range = (i128, i128);

/// The meaning of an overflow in the operators of a module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    /// It is a fault.
    Strict,
    /// The result wraps.
    Wrapping,
}

/// Returns whether an operation overflows for some operands.
pub fn is_possible(expr: &Expr) -> bool {
    match (&expr.kind, &expr.ty) {
        (ExprKind::Binary(op, left, right), Ty::Int(int)) => overflows(*op, *int, range(left), range(right)),
        (ExprKind::AssignOp(op, place, right), _) => {
            matches!(place.ty, Ty::Int(int) if overflows(*op, int, int.limits(), range(right)))
        }
        (ExprKind::Unary(UnOp::Neg, value), Ty::Int(int)) => range(value).0 == int.limits().0,
        (ExprKind::Builtin(Builtin::Abs, arguments), Ty::Int(int)) => range(&arguments[0]).0 == int.limits().0,
        (ExprKind::Builtin(Builtin::DivEuclid | Builtin::RemEuclid, arguments), Ty::Int(int)) => {
            matches!(&arguments[..], [a, b] if overflows(BinOp::Div, *int, range(a), range(b)))
        }
        (ExprKind::Builtin(Builtin::Pow, _), _) => true,
        _ => false,
    }
}

fn overflows(op: BinOp, int: Int, a: Range, b: Range) -> bool {
    match op {
        BinOp::Add | BinOp::Sub | BinOp::Mul => !exact(op, a, b).is_some_and(|result| is_within(result, int.limits())),
        BinOp::Div | BinOp::Rem => int.is_signed() && a.0 == int.limits().0 && is_within((-1, -1), b),
        BinOp::Shl | BinOp::Shr => !is_within(b, shift_counts(int)),
        _ => false,
    }
}

/// Returns bounds of an expression's value.
fn range(expr: &Expr) -> Range {
    let int = match expr.ty {
        Ty::Int(int) => int,
        Ty::Bool => return (0, 1),
        _ => return (i128::MIN, i128::MAX),
    };
    let known = match &expr.kind {
        ExprKind::Int(value) => Some((*value, *value)),
        ExprKind::Cast(value) => Some(range(value)),
        ExprKind::Binary(op, left, right) => {
            let count = range(right);
            let is_masked = matches!(op, BinOp::Shl | BinOp::Shr) && !is_within(count, shift_counts(int));
            exact(*op, range(left), count).filter(|_| !is_masked)
        }
        _ => None,
    };
    known.filter(|range| is_within(*range, int.limits())).unwrap_or(int.limits())
}

/// Returns bounds of an operator's result in unlimited precision, if they are known.
fn exact(op: BinOp, a: Range, b: Range) -> Option<Range> {
    let at_corners = |apply: fn(i128, i128) -> Option<i128>| {
        let corners = [apply(a.0, b.0)?, apply(a.0, b.1)?, apply(a.1, b.0)?, apply(a.1, b.1)?];
        Some((corners.into_iter().min()?, corners.into_iter().max()?))
    };
    match op {
        BinOp::Add => at_corners(i128::checked_add),
        BinOp::Sub => at_corners(i128::checked_sub),
        BinOp::Mul => at_corners(i128::checked_mul),
        BinOp::Div if b.0 > 0 => at_corners(i128::checked_div),
        BinOp::Shl => at_corners(|value, count| value.checked_mul(2i128.checked_pow(count.try_into().ok()?)?)),
        BinOp::Shr => at_corners(|value, count| value.checked_shr(count.try_into().ok()?)),
        BinOp::Rem if a.0 >= 0 && b.0 > 0 => Some((0, b.1 - 1)),
        BinOp::BitAnd if b.0 >= 0 => Some((0, b.1)),
        _ => None,
    }
}

fn shift_counts(int: Int) -> Range {
    (0, i128::from(int.bits()) - 1)
}

fn is_within(inner: Range, outer: Range) -> bool {
    outer.0 <= inner.0 && inner.1 <= outer.1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::front::compile;

    fn can_fault(arithmetic: Arithmetic, statement: &str) -> bool {
        let source = format!(
            "pub mod meter {{
                pub struct State {{ pub a: u8, pub b: i32, pub c: u64, pub d: Duration, pub items: [u8; 4] }}
                pub enum Message {{ Go }}
                pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) {{ let _ = {statement}; }}
            }}"
        );
        let module = compile(Default::default(), source.parse().unwrap(), Vec::new(), arithmetic);
        let module = module.unwrap_or_else(|(error, _)| panic!("{statement}: {error}"));
        module.functions[module.handle].can_fault
    }

    #[test]
    fn an_operation_that_may_overflow_can_fault_unless_the_module_wraps() {
        for statement in [
            "state.a + 1",
            "{ state.c -= 1; 0 }",
            "-state.b",
            "state.b.abs()",
            "state.a.pow(2)",
            "state.b / -1",
            "state.b.rem_euclid(-1)",
            "state.c << state.a",
            "state.c >> (state.b % 64)",
            "(state.b as u64) * 2",
            "(state.a << 9) as u16 * 300",
            "state.items.iter().sum::<u8>()",
            "state.d + state.d",
            "Duration::from_secs(state.c as i64)",
        ] {
            assert!(can_fault(Arithmetic::Strict, statement), "{statement}");
            assert!(!can_fault(Arithmetic::Wrapping, statement), "{statement}");
        }
    }

    #[test]
    fn an_operation_that_always_fits_has_no_check() {
        for statement in [
            "state.a as u32 * 1_000 + 7",
            "(1u64 << 20) - 1",
            "state.c >> (state.a & 63)",
            "state.c << (state.c % 64)",
            "state.c / 2 + state.c / 2",
            "state.b / 2",
            "-(state.a as i32)",
            "state.c.wrapping_add(1)",
            "state.b.wrapping_abs().wrapping_pow(9)",
            "state.items.iter().count()",
            "Duration::from_secs(5)",
        ] {
            assert!(!can_fault(Arithmetic::Strict, statement), "{statement}");
        }
    }
}
