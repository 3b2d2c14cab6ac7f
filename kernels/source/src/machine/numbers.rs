//! Operators, casts and the methods of numbers. `ringhold_actor::arith` is the counterpart for compiled-in handlers.

use std::cmp::Ordering;

use cranelift_codegen::ir::condcodes::{FloatCC, IntCC};
use cranelift_codegen::ir::types::{F32, F64, I8, I32, I64};
use cranelift_codegen::ir::{InstBuilder, MemFlagsData, Type, Value};
use ringhold_actor::actor::FaultKind;
use ringhold_actor::untyped::Service;
use ringhold_compiler::faults;
use ringhold_compiler::ir::{BinOp, Builtin, Expr, ExprKind, Int, Ty, UnOp};

use super::builder::{Builder, ins};

const UNSIGNED: &Ty = &Ty::Int(Int::U64);

pub fn is_signed(ty: &Ty) -> bool {
    matches!(ty, Ty::Int(int) if int.is_signed())
}

impl Builder<'_, '_> {
    /// Converts an integer of the type `from` to another width.
    pub fn resize(&mut self, value: Value, from: &Ty, to: Type) -> Value {
        match self.type_of(value).bits().cmp(&to.bits()) {
            Ordering::Equal => value,
            Ordering::Greater => ins!(self.ireduce(to, value)),
            Ordering::Less if is_signed(from) => ins!(self.sextend(to, value)),
            Ordering::Less => ins!(self.uextend(to, value)),
        }
    }

    fn resize_float(&mut self, value: Value, to: Type) -> Value {
        match self.type_of(value).bits().cmp(&to.bits()) {
            Ordering::Equal => value,
            Ordering::Greater => ins!(self.fdemote(to, value)),
            Ordering::Less => ins!(self.fpromote(to, value)),
        }
    }

    /// Returns the bits of a float. All NaNs have the same.
    pub fn canonical_bits(&mut self, value: Value) -> Value {
        let (of, nan) = if self.type_of(value) == F32 { (I32, 0x7fc0_0000) } else { (I64, 0x7ff8 << 48) };
        ins!(self.select(self.is_nan(value), self.int(of, nan), ins!(self.bitcast(of, MemFlagsData::new(), value))))
    }

    fn is_nan(&mut self, value: Value) -> Value {
        ins!(self.fcmp(FloatCC::Unordered, value, value))
    }

    pub fn unary(&mut self, op: UnOp, a: Value, ty: &Ty) -> Value {
        match (op, ty) {
            (UnOp::Neg, Ty::Float(_)) => ins!(self.fneg(a)),
            (UnOp::Neg, _) => ins!(self.ineg(a)),
            (UnOp::Not, Ty::Bool) => ins!(self.icmp_imm_u(IntCC::Equal, a, 0)),
            (UnOp::Not, _) => ins!(self.bnot(a)),
        }
    }

    pub fn compare(&mut self, op: BinOp, a: Value, b: Value, ty: &Ty) -> Value {
        let (float, signed) = match op {
            BinOp::Eq => (FloatCC::Equal, IntCC::Equal),
            BinOp::Ne => (FloatCC::NotEqual, IntCC::NotEqual),
            BinOp::Lt => (FloatCC::LessThan, IntCC::SignedLessThan),
            BinOp::Le => (FloatCC::LessThanOrEqual, IntCC::SignedLessThanOrEqual),
            BinOp::Gt => (FloatCC::GreaterThan, IntCC::SignedGreaterThan),
            BinOp::Ge => (FloatCC::GreaterThanOrEqual, IntCC::SignedGreaterThanOrEqual),
            _ => unreachable!("it is no comparison"),
        };
        match ty {
            Ty::Float(_) => ins!(self.fcmp(float, a, b)),
            _ => ins!(self.icmp(if is_signed(ty) { signed } else { signed.unsigned() }, a, b)),
        }
    }

    /// `ty` is the type of the left operand.
    pub fn binary(&mut self, op: BinOp, (a, b): (Value, Value), ty: &Ty, right: &Expr, line: u32) -> Value {
        match (op, matches!(ty, Ty::Float(_))) {
            (BinOp::Add, true) => ins!(self.fadd(a, b)),
            (BinOp::Sub, true) => ins!(self.fsub(a, b)),
            (BinOp::Mul, true) => ins!(self.fmul(a, b)),
            (BinOp::Div, true) => ins!(self.fdiv(a, b)),
            (BinOp::Rem, true) => {
                let doubles = [a, b].map(|value| self.resize_float(value, F64));
                let rest = self.call_for(F64, Service::Remainder, &doubles);
                self.resize_float(rest, self.type_of(a))
            }
            (BinOp::Add, false) => ins!(self.iadd(a, b)),
            (BinOp::Sub, false) => ins!(self.isub(a, b)),
            (BinOp::Mul, false) => ins!(self.imul(a, b)),
            (BinOp::Div | BinOp::Rem, false) => {
                if !faults::known_divisor(right) {
                    self.fault_unless(b, FaultKind::DivisionByZero, line);
                }
                self.divide(op, (a, b), ty, right)
            }
            (BinOp::BitAnd, _) => ins!(self.band(a, b)),
            (BinOp::BitOr, _) => ins!(self.bor(a, b)),
            (BinOp::BitXor, _) => ins!(self.bxor(a, b)),
            // Cranelift masks the count as the language does.
            (BinOp::Shl, _) => ins!(self.ishl(a, b)),
            (BinOp::Shr, _) if is_signed(ty) => ins!(self.sshr(a, b)),
            (BinOp::Shr, _) => ins!(self.ushr(a, b)),
            (BinOp::Eq | BinOp::Ne | BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge, _) => self.compare(op, a, b, ty),
        }
    }

    /// Divides by a number other than zero.
    fn divide(&mut self, op: BinOp, (a, b): (Value, Value), ty: &Ty, right: &Expr) -> Value {
        let of = self.type_of(a);
        match (op, is_signed(ty)) {
            (BinOp::Div, false) => ins!(self.udiv(a, b)),
            (_, false) => ins!(self.urem(a, b)),
            (BinOp::Div, true) if matches!(right.kind, ExprKind::Int(divisor) if divisor != -1) => {
                ins!(self.sdiv(a, b))
            }
            // `sdiv` traps for `MIN / -1`, whereas `srem` gives zero.
            (BinOp::Div, true) => {
                let negates = ins!(self.icmp(IntCC::Equal, b, self.int(of, -1)));
                let quotient = ins!(self.sdiv(a, ins!(self.select(negates, self.int(of, 1), b))));
                ins!(self.select(negates, ins!(self.ineg(a)), quotient))
            }
            (_, true) => ins!(self.srem(a, b)),
        }
    }

    pub fn cast(&mut self, a: Value, from: &Ty, of: Type, to: &Ty) -> Value {
        match (from, to) {
            (Ty::Float(_), Ty::Float(_)) => self.resize_float(a, of),
            (Ty::Int(Int::U64), Ty::Float(_)) => ins!(self.fcvt_from_uint(of, a)),
            (_, Ty::Float(_)) => ins!(self.fcvt_from_sint(of, self.resize(a, from, I64))),
            (Ty::Float(_), Ty::Int(Int::I32 | Int::I64)) => ins!(self.fcvt_to_sint_sat(of, a)),
            (Ty::Float(_), Ty::Int(Int::U32 | Int::U64)) => ins!(self.fcvt_to_uint_sat(of, a)),
            // Cranelift saturates only to 32 and 64 bits.
            (Ty::Float(_), Ty::Int(int)) => {
                let (least, greatest) = int.limits();
                let above = ins!(self.smax(ins!(self.fcvt_to_sint_sat(I32, a)), self.int(I32, least)));
                ins!(self.ireduce(of, ins!(self.smin(above, self.int(I32, greatest)))))
            }
            _ => self.resize(a, from, of),
        }
    }

    pub fn builtin(&mut self, builtin: Builtin, values: &[Value], arguments: &[Expr], line: u32) -> Value {
        use Builtin::*;
        let (a, b, ty) = (values[0], values[1.min(values.len() - 1)], &arguments[0].ty);
        let of = self.type_of(a);
        let zero = self.zero(of);
        match builtin {
            WrappingAdd => ins!(self.iadd(a, b)),
            WrappingSub => ins!(self.isub(a, b)),
            WrappingMul => ins!(self.imul(a, b)),
            WrappingNeg => ins!(self.ineg(a)),
            WrappingShl => ins!(self.ishl(a, b)),
            WrappingShr => self.binary(BinOp::Shr, (a, b), ty, &arguments[1], line),
            SaturatingAdd => self.saturating(BinOp::Add, a, b, ty),
            SaturatingSub => self.saturating(BinOp::Sub, a, b, ty),
            SaturatingMul => self.saturating(BinOp::Mul, a, b, ty),
            OverflowingMul => self.overflowing(BinOp::Mul, a, b, ty).1,
            Pow => {
                let words = [a, b].map(|value| self.resize(value, UNSIGNED, I64));
                let power = self.call_for(I64, Service::Pow, &words);
                self.resize(power, ty, of)
            }
            RotateLeft => ins!(self.rotl(a, b)),
            RotateRight => ins!(self.rotr(a, b)),
            LeadingZeros | TrailingZeros | CountOnes | CountZeros => {
                let bits = match builtin {
                    LeadingZeros => ins!(self.clz(a)),
                    TrailingZeros => ins!(self.ctz(a)),
                    CountOnes => ins!(self.popcnt(a)),
                    _ => ins!(self.popcnt(ins!(self.bnot(a)))),
                };
                self.resize(bits, UNSIGNED, I32)
            }
            SwapBytes if of == I8 => a,
            SwapBytes => ins!(self.bswap(a)),
            ReverseBits => ins!(self.bitrev(a)),
            AbsDiff => {
                ins!(self.select(self.compare(BinOp::Lt, a, b, ty), ins!(self.isub(b, a)), ins!(self.isub(a, b))))
            }
            UnsignedAbs | Abs => ins!(self.iabs(a)),
            Signum => ins!(self.smin(ins!(self.smax(a, self.int(of, -1))), self.int(of, 1))),
            IsPositive => self.compare(BinOp::Gt, a, zero, ty),
            IsNegative => self.compare(BinOp::Lt, a, zero, ty),
            DivEuclid | RemEuclid => {
                let rest = self.binary(BinOp::Rem, (a, b), ty, &arguments[1], line);
                let is_negative = self.compare(BinOp::Lt, rest, zero, ty);
                if builtin == RemEuclid {
                    return ins!(self.select(is_negative, ins!(self.iadd(rest, ins!(self.iabs(b)))), rest));
                }
                let quotient = self.divide(BinOp::Div, (a, b), ty, &arguments[1]);
                let step = ins!(self.select(self.compare(BinOp::Gt, b, zero, ty), self.int(of, -1), self.int(of, 1)));
                ins!(self.select(is_negative, ins!(self.iadd(quotient, step)), quotient))
            }
            IsPowerOfTwo => ins!(self.icmp_imm_u(IntCC::Equal, ins!(self.popcnt(a)), 1)),
            // `fmin` and `fmax` order the zeros as the language does, but prefer a NaN.
            Min | Max if of.is_float() => {
                let chosen = if builtin == Min { ins!(self.fmin(a, b)) } else { ins!(self.fmax(a, b)) };
                ins!(self.select(self.is_nan(b), a, ins!(self.select(self.is_nan(a), b, chosen))))
            }
            Min if is_signed(ty) => ins!(self.smin(a, b)),
            Max if is_signed(ty) => ins!(self.smax(a, b)),
            Min => ins!(self.umin(a, b)),
            Max => ins!(self.umax(a, b)),
            Check(_) | Heap(_) => unreachable!("these do not compute a number"),
            Clamp => {
                let (low, high) = (b, values[2]);
                if !faults::known_bounds(&arguments[1], &arguments[2]) {
                    let is_ordered = self.compare(BinOp::Le, low, high, ty);
                    self.fault_unless(is_ordered, FaultKind::ClampBounds, line);
                }
                let capped = ins!(self.select(self.compare(BinOp::Gt, a, high, ty), high, a));
                ins!(self.select(self.compare(BinOp::Lt, a, low, ty), low, capped))
            }
            FloatAbs => ins!(self.fabs(a)),
            Sqrt => ins!(self.sqrt(a)),
            Floor => ins!(self.floor(a)),
            Ceil => ins!(self.ceil(a)),
            Trunc => ins!(self.trunc(a)),
            // `nearest` rounds ties to even. Adding the largest number below a half rounds them away from zero.
            Round => {
                let almost_half = if of == F32 { f64::from(0.5f32.next_down()) } else { 0.5f64.next_down() };
                ins!(self.trunc(ins!(self.fadd(a, ins!(self.fcopysign(self.float(of, almost_half), a))))))
            }
            MulAdd => ins!(self.fma(a, b, values[2])),
            IsNan => self.is_nan(a),
            IsFinite => ins!(self.fcmp(FloatCC::LessThan, ins!(self.fabs(a)), self.float(of, f64::INFINITY))),
            IsInfinite => ins!(self.fcmp(FloatCC::Equal, ins!(self.fabs(a)), self.float(of, f64::INFINITY))),
            ToBits => self.canonical_bits(a),
            FromBits => ins!(self.bitcast(if of == I32 { F32 } else { F64 }, MemFlagsData::new(), a)),
        }
    }

    /// Returns the wrapped result of an addition, a subtraction or a multiplication, and whether it has wrapped.
    pub fn overflowing(&mut self, op: BinOp, a: Value, b: Value, ty: &Ty) -> (Value, Value) {
        match (op, is_signed(ty)) {
            (BinOp::Add, true) => ins!(self.sadd_overflow(a, b)),
            (BinOp::Add, false) => ins!(self.uadd_overflow(a, b)),
            (BinOp::Sub, true) => ins!(self.ssub_overflow(a, b)),
            (BinOp::Sub, false) => ins!(self.usub_overflow(a, b)),
            (_, true) => ins!(self.smul_overflow(a, b)),
            (_, false) => ins!(self.umul_overflow(a, b)),
        }
    }

    fn saturating(&mut self, op: BinOp, a: Value, b: Value, ty: &Ty) -> Value {
        let (&Ty::Int(int), of) = (ty, self.type_of(a)) else { unreachable!("only integers saturate") };
        let ((least, greatest), (result, has_wrapped)) = (int.limits(), self.overflowing(op, a, b, ty));
        let limit = if is_signed(ty) {
            let sign = if op == BinOp::Mul { ins!(self.bxor(a, b)) } else { a };
            let is_negative = ins!(self.icmp(IntCC::SignedLessThan, sign, self.zero(of)));
            ins!(self.select(is_negative, self.int(of, least), self.int(of, greatest)))
        } else {
            self.int(of, if op == BinOp::Sub { least } else { greatest })
        };
        ins!(self.select(has_wrapped, limit, result))
    }
}
