//! Operators, calls and built-in methods as C++.

use super::*;
use crate::faults::CheckKind;

impl Lower<'_> {
    pub(super) fn binary(&mut self, op: BinOp, of: &Ty, [a, b]: [Value; 2], right: &Expr, whole: &Expr) -> Value {
        let [a, b] = match of {
            Ty::Enum(_) => [a, b].map(|value| Value { text: format!("{}.tag", value.text), ..value }),
            Ty::Struct(id) => {
                let bytes = names::field(&self.module.structs[*id].fields[0].ident);
                [a, b].map(|value| Value { text: format!("{}.{bytes}", value.text), ..value })
            }
            _ => [a, b],
        };
        let function = match op {
            BinOp::Add => "add",
            BinOp::Sub => "sub",
            BinOp::Mul => "mul",
            BinOp::Div | BinOp::Rem => {
                let function = if op == BinOp::Div { "div" } else { "rem" };
                return self.division(function, vec![a, b], right, whole);
            }
            BinOp::BitAnd => "bit_and",
            BinOp::BitOr => "bit_or",
            BinOp::BitXor => "bit_xor",
            BinOp::Shl | BinOp::Shr => {
                let function = if op == BinOp::Shl { "shl" } else { "shr" };
                let mut values = self.fitting("shift", vec![a, b], [of, &right.ty], whole);
                values[1].text = format!("rh::cast<rh::u32>({})", values[1].text);
                return apply(function, &values);
            }
            BinOp::Eq => "eq",
            BinOp::Ne => "ne",
            BinOp::Lt => "lt",
            BinOp::Le => "le",
            BinOp::Gt => "gt",
            BinOp::Ge => "ge",
        };
        apply(function, &self.fitting(function, vec![a, b], [of, &right.ty], whole))
    }

    fn division(&mut self, function: &str, operands: Vec<Value>, divisor: &Expr, whole: &Expr) -> Value {
        let mut operands = self.fitting("div", operands, [&divisor.ty; 2], whole);
        if matches!(divisor.ty, Ty::Int(_)) && !faults::known_divisor(divisor) {
            operands[1] = self.hold(operands[1].clone(), &divisor.ty);
            self.fault_if(format!("rh::is_zero({})", operands[1].text), "division_by_zero", line(whole.span));
        }
        apply(function, &operands)
    }

    /// Returns the operands of an operation. If `whole` is strict, it first checks that the operation does not overflow.
    pub(super) fn fitting<'t>(
        &mut self,
        operation: &str,
        operands: Vec<Value>,
        types: impl IntoIterator<Item = &'t Ty>,
        whole: &Expr,
    ) -> Vec<Value> {
        if !whole.is_strict {
            return operands;
        }
        let held: Vec<Value> = operands.into_iter().zip(types).map(|(operand, ty)| self.hold(operand, ty)).collect();
        self.fault_if(apply(&format!("overflowing_{operation}"), &held).text, "overflowed", line(whole.span));
        held
    }

    pub(super) fn short_circuit(&mut self, left: &Expr, right: &Expr, operator: &str) -> Option<Value> {
        let left = self.expr(left)?;
        let (lines, value) = self.nested(|inner| inner.expr(right));
        if let (true, Some(right)) = (is_quiet(&lines), &value) {
            let text = format!("({} {operator} {})", left.text, right.text);
            return Some(Value { text, stable: left.stable && right.stable });
        }
        let name = format!("t{}", self.number());
        self.put(format!("bool {name} = {};", left.text));
        self.put(if operator == "&&" { format!("if ({name}) {{") } else { format!("if (!{name}) {{") });
        self.lines.extend(lines);
        if let Some(value) = value {
            self.put(format!("    {name} = {};", value.text));
        }
        self.put("}");
        Some(Value::stable(name))
    }

    pub(super) fn call(&mut self, id: usize, arguments: &[Argument], to_twin: bool) -> Option<Value> {
        let function = &self.module.functions[id];
        let values = self.operands(arguments.iter().map(Operand::Argument))?;
        let mut texts = texts(&values);
        // A unit has no parameter in C++.
        texts.retain(|text| !text.is_empty());
        texts.extend(self.module.grows_at.map(|_| "heap".to_owned()));
        texts.extend(to_twin.then(|| "journal".to_owned()));
        let name = names::function(id, &function.ident, to_twin);
        let has_result = function.result != Ty::Unit;
        let result = format!("t{}", self.number());
        if !function.can_fault {
            let call = format!("{name}({});", texts.join(", "));
            let constant = names::constant(self.module, &function.result);
            self.put(if has_result { format!("{constant} {result} = {call}") } else { call });
        } else {
            if has_result {
                self.put(format!("{} {result};", self.ty(&function.result)));
                texts.insert(0, format!("&{result}"));
            }
            self.put(format!("if (const rh::Fault fault = {name}({})) return fault;", texts.join(", ")));
        }
        Some(if has_result { Value::stable(result) } else { Value::unit() })
    }

    pub(super) fn make_id(&self, foreign: Option<usize>, key: &str) -> String {
        let namespace = foreign.map(|foreign| names::foreign_namespace(self.module, foreign) + "::");
        format!("rh::make_id({}type_id, {key})", namespace.unwrap_or_default())
    }

    /// Calls a method of the context that sends a message, and adds the receiver's key to it. `call` is the start of the call.
    pub(super) fn send(&mut self, call: &str, delay: Option<&Expr>, to: &Expr, message: &Expr) -> Option<Value> {
        let by_text = match &to.kind {
            ExprKind::MakeId { foreign, key } if matches!(key.ty, Ty::Struct(_)) => Some((*foreign, &**key)),
            _ => None,
        };
        let receiver = by_text.map_or(to, |(_, key)| key);
        let mut arguments = texts(&self.exprs(delay.into_iter().chain([receiver, message]))?);
        let context = self.the_context();
        let [.., receiver, value] = &mut arguments[..] else { unreachable!("there is a receiver and a message") };
        let of_module = if let Ty::ForeignMessage(foreign) = message.ty { Some(foreign) } else { None };
        // A message of another actor type than its receiver's becomes a dead letter, which has no key.
        if by_text.is_some_and(|(foreign, _)| foreign == of_module) {
            *value = format!("rh::with_key({value}, {receiver}.m_bytes, true)");
        } else if of_module.is_some() || by_text.is_some() {
            *value = format!("rh::without_key({value})");
        } else if self.module.key.bytes() > 0 {
            *value = format!("rh::with_key({value}, {context}->key, rh::is_same({receiver}, {context}->id()))");
        }
        if let Some((foreign, _)) = by_text {
            *receiver = self.make_id(foreign, &format!("rh::hash_key({receiver}.m_bytes)"));
        }
        self.put(format!("{context}->{call}{});", arguments.join(", ")));
        Some(Value::unit())
    }

    pub(super) fn builtin(&mut self, builtin: Builtin, arguments: &[Expr], whole: &Expr) -> Option<Value> {
        use Builtin::*;
        let result = &whole.ty;
        let values = self.exprs(arguments)?;
        let function = match builtin {
            WrappingAdd => "add",
            WrappingSub => "sub",
            WrappingMul => "mul",
            WrappingNeg => "neg",
            WrappingShl => "shl",
            WrappingShr => "shr",
            SaturatingAdd => "saturating_add",
            SaturatingSub => "saturating_sub",
            SaturatingMul => "saturating_mul",
            OverflowingMul => "overflowing_mul",
            Pow => "pow",
            RotateLeft => "rotate_left",
            RotateRight => "rotate_right",
            LeadingZeros => "leading_zeros",
            TrailingZeros => "trailing_zeros",
            CountOnes => "count_ones",
            CountZeros => "count_zeros",
            SwapBytes => "swap_bytes",
            ReverseBits => "reverse_bits",
            AbsDiff => "abs_diff",
            UnsignedAbs => "unsigned_abs",
            Abs | FloatAbs => "abs",
            Signum => "signum",
            IsPositive => "is_positive",
            IsNegative => "is_negative",
            DivEuclid | RemEuclid => {
                let function = if builtin == DivEuclid { "div_euclid" } else { "rem_euclid" };
                return Some(self.division(function, values, &arguments[1], whole));
            }
            IsPowerOfTwo => "is_power_of_two",
            Min => "min",
            Max => "max",
            Clamp => {
                if faults::known_bounds(&arguments[1], &arguments[2]) {
                    return Some(apply("clamp", &values));
                }
                let low = self.hold(values[1].clone(), result);
                let high = self.hold(values[2].clone(), result);
                self.fault_if(
                    format!("rh::bounds_crossed({}, {})", low.text, high.text),
                    "clamp_bounds",
                    line(whole.span),
                );
                return Some(apply("clamp", &[values[0].clone(), low, high]));
            }
            Check(index) => {
                let check = &self.module.checks[index];
                let site = format!("{}u, {}u", self.module.reported_line(check.line), check.number);
                let kind = match check.kind {
                    CheckKind::Assertion => "failed_assertion",
                    CheckKind::Overflow => "overflowed",
                    CheckKind::Exception => "uncaught_exception",
                };
                self.put(format!("if (rh::is_false({})) return rh::fault(rh::{kind}, {site});", values[0].text));
                return Some(Value::unit());
            }
            Sqrt => "sqrt",
            Floor => "floor",
            Ceil => "ceil",
            Trunc => "trunc",
            Round => "round",
            MulAdd => "mul_add",
            IsNan => "is_nan",
            IsFinite => "is_finite",
            IsInfinite => "is_infinite",
            ToBits => "to_bits",
            FromBits => "from_bits",
            Heap(_) => unreachable!("it is lowered as a heap operation"),
        };
        Some(apply(function, &self.fitting(function, values, arguments.iter().map(|argument| &argument.ty), whole)))
    }
}
