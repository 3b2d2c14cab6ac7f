//! `Timestamp` and `Duration`. Each is a struct with one `i64` of microseconds. A [`Date`](super::dates) counts days, and shares
//! their comparisons.
//!
//! Their operations are lowered to integer arithmetic on that field, so the back ends see only a struct.
//! `kernels/actor/src/value/time/mod.rs` defines the same operations for programs.

use proc_macro2::Ident;
use syn::{Expr, ExprBinary, ExprCall, ExprMethodCall, Path};

use super::body::{Checker, Hint};
use super::calls::{finish_all, value_of};
use super::errors::{At, sketch};
use super::infer::{Kind, Type};
use super::inline::built;
use super::operators::{is_comparison, note_division, operator_span};
use super::tree::{Node, PlaceNode, ProjectionNode};
use crate::ir::BuiltinType::{self, Date, Duration, Timestamp};
use crate::ir::{BinOp, Builtin, ExprKind, Float, Int, UnOp};

const MICROS: Type = Type::Int(Int::I64);
const MILLISECOND: i128 = 1_000;
const SECOND: i128 = 1_000_000;

/// Returns the time type with this name.
pub fn named(name: &Ident) -> Option<BuiltinType> {
    match name.to_string().as_str() {
        "Timestamp" => Some(Timestamp),
        "Duration" => Some(Duration),
        "Date" => Some(Date),
        _ => None,
    }
}

pub fn type_of(time: BuiltinType) -> Type {
    Type::Builtin(time, Vec::new())
}

/// Builds a value of a time type from its microseconds.
pub fn from_micros(time: BuiltinType, micros: Node, at: At) -> Node {
    built(time, vec![micros], at)
}

/// Extends the place of a time value to its microseconds.
pub fn micros_in(mut place: PlaceNode, time: BuiltinType) -> PlaceNode {
    place.projections.push(ProjectionNode::Part { of: type_of(time), index: 0 });
    PlaceNode { ty: MICROS, bare: false, ..place }
}

fn literal(value: i128, at: At) -> Node {
    Node::new(MICROS, at, move |_| ExprKind::Int(value))
}

fn binary(op: BinOp, left: Node, right: Node, at: At) -> Node {
    let ty = if is_comparison(op) { Type::Bool } else { left.ty.clone() };
    Node::new(ty, at, move |f| {
        let (left, right) = (left.boxed(f), right.boxed(f));
        note_division(f, op, &right);
        ExprKind::Binary(op, left, right)
    })
}

/// Calls an integer method that has no divisor of zero.
fn builtin(builtin: Builtin, arguments: Vec<Node>, at: At) -> Node {
    Node::new(MICROS, at, move |f| ExprKind::Builtin(builtin, finish_all(arguments, f)))
}

fn cast(value: Node, to: Type, at: At) -> Node {
    Node::new(to, at, move |f| ExprKind::Cast(value.boxed(f)))
}

fn operations(time: BuiltinType) -> &'static str {
    match time {
        Timestamp => "compare timestamps, subtract one from another, or add or subtract a `Duration`",
        Date => "compare dates, write `date.add_days(n)`, or subtract their `as_days()`",
        _ => "compare, add or subtract durations, or multiply or divide one by an `i64`",
    }
}

impl Checker<'_, '_> {
    /// Returns which time type this is, if any.
    pub fn time_of(&self, ty: &Type) -> Option<BuiltinType> {
        match self.vars.shallow(ty) {
            Type::Builtin(time @ (Timestamp | Duration | Date), _) => Some(time),
            _ => None,
        }
    }

    /// Returns the time type with this name, unless a type of the module shadows it.
    pub fn time_named(&self, name: &Ident) -> Option<BuiltinType> {
        named(name).filter(|_| self.owner_named(name).is_none())
    }

    /// Reads the microseconds of a time value. A value of another type is returned unchanged.
    pub fn micros_of(&mut self, value: Node) -> Node {
        match self.time_of(&value.ty) {
            Some(time) => micros_in(self.place_of(value), time).read(),
            None => value,
        }
    }

    /// Checks `Timestamp::UNIX_EPOCH` and `Duration::ZERO`. Returns `None` unless the path starts with a time type.
    pub fn time_constant(&mut self, path: &Path, at: At) -> Option<Node> {
        let time = self.time_named(&path.segments.first()?.ident)?;
        let (name, zero) = (&path.segments.get(1)?.ident, if time == Duration { "ZERO" } else { "UNIX_EPOCH" });
        if name != zero || path.segments.len() > 2 {
            self.error(path, format!("the only constant of `{time:?}` is `{time:?}::{zero}`"));
            return Some(Node::error(at));
        }
        Some(from_micros(time, literal(0, at), at))
    }

    /// Checks a constructor, such as `Duration::from_secs(5)`.
    pub fn time_function(&mut self, time: BuiltinType, name: &Ident, call: &ExprCall, at: At) -> Node {
        let unit = match (name.to_string().as_str(), time) {
            (_, Date) => return self.date_function(name, call, at),
            ("from_micros", _) => 1,
            ("from_millis", _) => MILLISECOND,
            ("from_secs", _) => SECOND,
            ("from_mins", Duration) => 60 * SECOND,
            ("from_hours", Duration) => 3_600 * SECOND,
            ("from_days", Duration) => 86_400 * SECOND,
            _ => {
                let known = match time {
                    Timestamp => "`ctx.time()`, `from_micros`, `from_millis` or `from_secs`",
                    _ => "`from_micros`, `from_millis`, `from_secs`, `from_mins`, `from_hours` or `from_days`",
                };
                self.error(&call.func, format!("`{time:?}` has no function `{name}` in a handler: use {known}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        self.call_span = name.span();
        let Some(count) = self.fixed_arguments(&call.args, &[("count", MICROS)], name).pop() else {
            return Node::error(at);
        };
        let micros = if unit == 1 {
            count
        } else {
            binary(BinOp::Mul, count, literal(unit, at), at).computed(self.arithmetic())
        };
        from_micros(time, micros, at)
    }

    pub fn time_method(&mut self, time: BuiltinType, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let (name, micros) = (call.method.to_string(), value_of(micros_in(place, time)));
        let mut arguments = vec![micros];
        if name == "min" || name == "max" {
            for other in self.fixed_arguments(&call.args, &[("other", type_of(time))], &call.method) {
                arguments.push(self.micros_of(other));
            }
            let method = if name == "min" { Builtin::Min } else { Builtin::Max };
            return from_micros(time, builtin(method, arguments, at), at);
        }
        let node = match (name.as_str(), time) {
            (_, Date) => return self.date_method(arguments.remove(0), call, at),
            ("date", Timestamp) => self.date_of_timestamp(arguments.remove(0), &call.method, at),
            ("as_micros", _) => arguments.remove(0),
            ("as_millis" | "as_secs", _) => {
                let unit = literal(if name == "as_secs" { SECOND } else { MILLISECOND }, at);
                match time {
                    Timestamp => builtin(Builtin::DivEuclid, vec![arguments.remove(0), unit], at),
                    _ => binary(BinOp::Div, arguments.remove(0), unit, at),
                }
            }
            ("as_secs_f64", Duration) => {
                let float = Type::Float(Float::F64);
                let second = Node::new(float.clone(), at, |_| ExprKind::Float(SECOND as f64));
                binary(BinOp::Div, cast(arguments.remove(0), float, at), second, at)
            }
            ("abs", Duration) => {
                from_micros(time, builtin(Builtin::Abs, arguments, at).computed(self.arithmetic()), at)
            }
            _ => {
                let more = if time == Duration { "`as_secs_f64`, `abs`, " } else { "`date`, " };
                let known = format!("`as_micros`, `as_millis`, `as_secs`, {more}`min` and `max`");
                self.error(&call.method, format!("`{time:?}` has no method `{name}`: its methods are {known}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        self.fixed_arguments(&call.args, &[], &call.method);
        node
    }

    /// Checks a binary operator whose left operand is a time value.
    pub fn time_operator(&mut self, time: BuiltinType, op: BinOp, left: Node, e: &ExprBinary, at: At) -> Node {
        let right = self.operand_of_operator(&e.right, Hint::None);
        let is_difference = op == BinOp::Sub && time == Timestamp && self.time_of(&right.ty) == Some(Timestamp);
        let right = if is_difference { self.micros_of(right) } else { self.time_operand(time, op, right, e) };
        let left = self.micros_of(left);
        let node = binary(op, left, right, at).pointing_at(operator_span(e)).computed(self.arithmetic());
        if is_comparison(op) { node } else { from_micros(if is_difference { Duration } else { time }, node, at) }
    }

    /// Checks the right operand of an operator that compares a time value or keeps its type. Returns it as an `i64`.
    pub fn time_operand(&mut self, time: BuiltinType, op: BinOp, right: Node, e: &ExprBinary) -> Node {
        let wanted = match op {
            _ if is_comparison(op) => type_of(time),
            BinOp::Add | BinOp::Sub if time != Date => type_of(Duration),
            BinOp::Mul | BinOp::Div if time == Duration => MICROS,
            _ => {
                self.error(e, format!("cannot apply `{}` to `{time:?}`: {}", sketch(&e.op), operations(time)));
                return Node::error(right.at);
            }
        };
        if wanted != MICROS && matches!(self.vars.kind(&right.ty), Kind::Integer | Kind::Float) {
            let name = self.world.describe(&self.vars, &wanted);
            let unit = if time == Date { "days" } else { "secs" };
            let advice = format!("give the number a unit, as in `{name}::from_{unit}(..)`");
            self.error(&e.right, format!("expected `{name}`, found a number: {advice}"));
            return Node::error(right.at);
        }
        self.coerce_beside(&right.ty, &e.right, &wanted, true);
        self.micros_of(right)
    }

    pub fn negated_duration(&mut self, duration: Node, at: At) -> Node {
        let micros = self.micros_of(duration);
        let negated = Node::new(MICROS, at, move |f| ExprKind::Unary(UnOp::Neg, micros.boxed(f)));
        from_micros(Duration, negated.computed(self.arithmetic()), at)
    }

    /// Checks the delay of `send_after`, a `u64` of microseconds or a `Duration`. A negative duration is no delay.
    pub fn delay(&mut self, e: &Expr) -> Node {
        let (micros, at) = (Type::Int(Int::U64), At::of(e));
        // The two types can only be told apart afterwards, so the expression is checked without an expected type.
        let delay = self.operand_or_reference(e, Hint::None);
        if self.time_of(&delay.ty) != Some(Duration) {
            self.coerce(&delay.ty, e, &micros);
            return delay;
        }
        let delay = self.micros_of(delay);
        cast(builtin(Builtin::Max, vec![delay, literal(0, at)], at), micros, at)
    }
}
