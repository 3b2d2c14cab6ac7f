//! The checks of [strict](Expr::is_strict) operations.

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::I64;
use cranelift_codegen::ir::{InstBuilder, Value};
use ringhold_actor::actor::FaultKind;
use ringhold_actor::untyped::Service;
use ringhold_compiler::ir::{BinOp, Builtin, Expr, Int, Ty};
use ringhold_compiler::native::line;

use super::builder::{Builder, ins};

impl Builder<'_, '_> {
    /// Like [`Builder::binary`], with the check that `whole` asks for.
    pub fn operator(&mut self, op: BinOp, (a, b): (Value, Value), ty: &Ty, right: &Expr, whole: &Expr) -> Value {
        if let (Ty::Int(int), true) = (ty, whole.is_strict) {
            match op {
                BinOp::Add | BinOp::Sub | BinOp::Mul if !self.is_known_to_fit(op, a, b, *int) => {
                    let (result, has_wrapped) = self.overflowing(op, a, b, ty);
                    let fits = ins!(self.icmp_imm_u(IntCC::Equal, has_wrapped, 0));
                    self.overflow_unless(fits, whole);
                    return result;
                }
                BinOp::Div | BinOp::Rem => self.check_quotient(a, b, *int, whole),
                // Read as unsigned, a negative count is too large.
                BinOp::Shl | BinOp::Shr if self.bound(b) >= int.bits().into() => {
                    let fits = ins!(self.icmp_imm_u(IntCC::UnsignedLessThan, b, i64::from(int.bits())));
                    self.overflow_unless(fits, whole);
                }
                _ => {}
            }
        }
        self.binary(op, (a, b), ty, right, line(whole.span))
    }

    pub fn check_negation(&mut self, value: Value, whole: &Expr) {
        if let (Ty::Int(int), true) = (&whole.ty, whole.is_strict) {
            let fits = self.is_above_least(value, *int);
            self.overflow_unless(fits, whole);
        }
    }

    pub fn check_method(&mut self, builtin: Builtin, values: &[Value], arguments: &[Expr], whole: &Expr) {
        let (&Ty::Int(int), true) = (&whole.ty, whole.is_strict) else { return };
        match builtin {
            Builtin::Abs => self.check_negation(values[0], whole),
            Builtin::DivEuclid | Builtin::RemEuclid => self.check_quotient(values[0], values[1], int, whole),
            Builtin::Pow => {
                let [base, exponent] = [0, 1].map(|at| self.resize(values[at], &arguments[at].ty, I64));
                let [least, greatest] = <[i128; 2]>::from(int.limits()).map(|limit| self.int(I64, limit));
                let fits = self.call_for(I64, Service::PowFits, &[base, exponent, least, greatest]);
                self.overflow_unless(fits, whole);
            }
            _ => unreachable!("no other method is strict"),
        }
    }

    fn check_quotient(&mut self, a: Value, b: Value, int: Int, whole: &Expr) {
        let keeps_sign = ins!(self.icmp(IntCC::NotEqual, b, self.int(self.type_of(b), -1)));
        let fits = ins!(self.bor(self.is_above_least(a, int), keeps_sign));
        self.overflow_unless(fits, whole);
    }

    fn is_above_least(&mut self, value: Value, int: Int) -> Value {
        ins!(self.icmp(IntCC::NotEqual, value, self.int(self.type_of(value), int.limits().0)))
    }

    /// Returns whether the bounds of the operands, such as a loop's counter, rule out an overflow.
    fn is_known_to_fit(&self, op: BinOp, a: Value, b: Value, int: Int) -> bool {
        let (a, b) = (i128::from(self.bound(a)), i128::from(self.bound(b)));
        let greatest = match op {
            BinOp::Add => Some(a + b),
            BinOp::Mul => a.checked_mul(b),
            _ => int.is_signed().then_some(a.max(b)),
        };
        greatest.is_some_and(|greatest| greatest <= int.limits().1)
    }

    fn overflow_unless(&mut self, fits: Value, whole: &Expr) {
        self.fault_unless(fits, FaultKind::Overflow, line(whole.span));
    }
}
