//! Operators and casts.

use proc_macro2::Span;
use syn::{Expr, ExprBinary, ExprUnary, Lit, UnOp as Sign};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::errors::{At, sketch};
use super::expr::{is_unit_only, literal_under, negative_unsigned};
use super::infer::{Kind, Type};
use super::tree::{Finish, Node};
use crate::faults;
use crate::ir::{BinOp, BuiltinType, ExprKind, Ty, UnOp};
use crate::layout::Types;

impl Checker<'_, '_> {
    pub fn unary(&mut self, e: &Expr, unary: &ExprUnary, hint: Hint) -> Node {
        let at = At::of(e);
        match unary.op {
            Sign::Deref(_) => self.place(e).read(),
            Sign::Neg(_) => match literal_under(&unary.expr) {
                Some(literal @ (Lit::Int(_) | Lit::Float(_))) => {
                    let node = self.literal(literal, true, at, hint);
                    self.refuse_negative_unsigned(&node.ty, unary);
                    node
                }
                _ => self.negated(unary, at, hint),
            },
            Sign::Not(_) => {
                let operand = self.operand_of_operator(&unary.expr, hint);
                let ty = self.vars.shallow(&operand.ty);
                if !matches!(ty, Type::Bool | Type::Error) && self.vars.kind(&ty) != Kind::Integer {
                    let found = self.world.quoted(&self.vars, &ty);
                    self.error(unary, format!("`!` requires a `bool` or an integer, found {found}"));
                }
                Node::new(ty, at, |f| ExprKind::Unary(UnOp::Not, operand.boxed(f)))
            }
            _ => Node::error(at),
        }
    }

    /// Checks an operand. As in Rust, operators read through a shared reference.
    pub fn operand_of_operator(&mut self, e: &Expr, hint: Hint) -> Node {
        if let Expr::Reference(reference @ syn::ExprReference { mutability: None, .. }) = under_parentheses(e) {
            return self.operand_of_operator(&reference.expr, hint);
        }
        let node = self.operand_or_reference(e, hint);
        match self.vars.shallow(&node.ty) {
            Type::Ref(_, false) => self.read_through(node),
            _ => self.no_reference(node, e),
        }
    }

    /// Whether values of this type are compared with `==`.
    pub fn is_equatable(&self, ty: &Type) -> bool {
        matches!(self.vars.kind(ty), Kind::Integer | Kind::Float) || self.is_comparable(&self.vars.shallow(ty))
    }

    fn negated(&mut self, unary: &ExprUnary, at: At, hint: Hint) -> Node {
        let operand = self.operand_of_operator(&unary.expr, hint);
        if self.time_of(&operand.ty) == Some(BuiltinType::Duration) {
            return self.negated_duration(operand, at);
        }
        if self.is_decimal(&operand.ty) {
            return self.negated_decimal(operand, at);
        }
        let ty = self.vars.shallow(&operand.ty);
        if !matches!(self.vars.kind(&ty), Kind::Integer | Kind::Float) && ty != Type::Error {
            let found = self.world.quoted(&self.vars, &ty);
            self.error(unary, format!("`-` requires a number, found {found}"));
        }
        self.refuse_negative_unsigned(&ty, unary);
        Node::new(ty, at, move |f| {
            let operand = operand.boxed(f);
            if let Ty::Int(int) = operand.ty
                && !int.is_signed()
                && !f.quiet
            {
                f.world.errors.at(&at, negative_unsigned(int.name()));
            }
            ExprKind::Unary(UnOp::Neg, operand)
        })
        .computed(self.arithmetic())
    }

    /// Refuses to negate a type that is already known to be unsigned. Other cases are caught when types are final.
    fn refuse_negative_unsigned(&mut self, ty: &Type, unary: &ExprUnary) {
        if let Type::Int(int) = self.vars.shallow(ty)
            && !int.is_signed()
        {
            self.error(unary, negative_unsigned(int.name()));
        }
    }

    pub fn binary(&mut self, e: &Expr, binary: &ExprBinary) -> Node {
        use syn::BinOp as Op;
        let (op, assigns) = match &binary.op {
            Op::And(_) | Op::Or(_) => return self.logical(e, binary),
            Op::Add(_) => (BinOp::Add, false),
            Op::Sub(_) => (BinOp::Sub, false),
            Op::Mul(_) => (BinOp::Mul, false),
            Op::Div(_) => (BinOp::Div, false),
            Op::Rem(_) => (BinOp::Rem, false),
            Op::BitAnd(_) => (BinOp::BitAnd, false),
            Op::BitOr(_) => (BinOp::BitOr, false),
            Op::BitXor(_) => (BinOp::BitXor, false),
            Op::Shl(_) => (BinOp::Shl, false),
            Op::Shr(_) => (BinOp::Shr, false),
            Op::Eq(_) => (BinOp::Eq, false),
            Op::Ne(_) => (BinOp::Ne, false),
            Op::Lt(_) => (BinOp::Lt, false),
            Op::Le(_) => (BinOp::Le, false),
            Op::Gt(_) => (BinOp::Gt, false),
            Op::Ge(_) => (BinOp::Ge, false),
            Op::AddAssign(_) => (BinOp::Add, true),
            Op::SubAssign(_) => (BinOp::Sub, true),
            Op::MulAssign(_) => (BinOp::Mul, true),
            Op::DivAssign(_) => (BinOp::Div, true),
            Op::RemAssign(_) => (BinOp::Rem, true),
            Op::BitAndAssign(_) => (BinOp::BitAnd, true),
            Op::BitOrAssign(_) => (BinOp::BitOr, true),
            Op::BitXorAssign(_) => (BinOp::BitXor, true),
            Op::ShlAssign(_) => (BinOp::Shl, true),
            Op::ShrAssign(_) => (BinOp::Shr, true),
            _ => {
                self.error(&binary.op, "this operator is not supported");
                return Node::error(At::of(e));
            }
        };
        if assigns { self.assign_op(e, binary, op) } else { self.operator(e, binary, op) }
    }

    fn logical(&mut self, e: &Expr, binary: &ExprBinary) -> Node {
        let left = self.expect(&binary.left, &Type::Bool);
        let diverges = self.diverges;
        let right = self.expect(&binary.right, &Type::Bool);
        self.diverges = diverges;
        let both = matches!(binary.op, syn::BinOp::And(_));
        Node::new(Type::Bool, At::of(e), move |f| {
            let (left, right) = (left.boxed(f), right.boxed(f));
            if both { ExprKind::And(left, right) } else { ExprKind::Or(left, right) }
        })
    }

    fn operator(&mut self, e: &Expr, binary: &ExprBinary, op: BinOp) -> Node {
        let left = self.operand_of_operator(&binary.left, Hint::None);
        if let Some(time) = self.time_of(&left.ty) {
            return self.time_operator(time, op, left, binary, At::of(e));
        }
        if self.is_decimal(&left.ty) {
            return self.decimal_operator(op, left, binary, At::of(e));
        }
        if self.is_string(&left.ty) {
            return self.string_operator(op, left, binary, At::of(e));
        }
        let is_text = matches!(self.vars.shallow(&left.ty), Type::Builtin(BuiltinType::Text(_), _));
        let right = self.operand_of_operator(&binary.right, if is_text { Hint::Is(&left.ty) } else { Hint::None });
        self.operator_fits(op, &left.ty, (&right, &binary.right), binary);
        let ty = if is_comparison(op) { Type::Bool } else { left.ty.clone() };
        let node = Node::new(ty, At::of(e), move |f| {
            let (left, right) = (left.boxed(f), right.boxed(f));
            note_division(f, op, &right);
            ExprKind::Binary(op, left, right)
        });
        node.pointing_at(operator_span(binary)).computed(self.arithmetic())
    }

    /// Requires that the operator exists for these operands, and that they have the same type.
    pub fn operator_fits(&mut self, op: BinOp, left: &Type, (right, e): (&Node, &Expr), binary: &ExprBinary) {
        if *left == Type::Error || right.ty == Type::Error {
            return;
        }
        if matches!(op, BinOp::Shl | BinOp::Shr) {
            self.require_integer(right, e);
        } else {
            let assigns = sketch(&binary.op).ends_with('=') && !is_comparison(op);
            self.coerce_beside(&right.ty, e, left, !assigns);
        }
        let ty = self.vars.shallow(left);
        let kind = self.vars.kind(&ty);
        let number = matches!(kind, Kind::Integer | Kind::Float);
        let fits = match op {
            BinOp::Add | BinOp::Sub | BinOp::Mul | BinOp::Div | BinOp::Rem => number,
            BinOp::BitAnd | BinOp::BitOr | BinOp::BitXor => kind == Kind::Integer || ty == Type::Bool,
            BinOp::Shl | BinOp::Shr => kind == Kind::Integer,
            // A type with its own operators gets here only if the left operand's type was still unknown.
            BinOp::Eq | BinOp::Ne => self.is_equatable(&ty) && !self.has_own_operators(&ty),
            BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge => number,
        };
        if !fits && ty != Type::Error {
            self.refuse_operator(op, &ty, binary);
        }
    }

    fn has_own_operators(&self, ty: &Type) -> bool {
        self.time_of(ty).is_some() || self.is_decimal(ty) || self.is_string(ty)
    }

    fn is_comparable(&self, ty: &Type) -> bool {
        match ty {
            Type::Bool | Type::ActorId | Type::Timer => true,
            Type::Enum(id) => is_unit_only(&self.world.enums[*id]),
            Type::Builtin(
                BuiltinType::Text(_)
                | BuiltinType::String
                | BuiltinType::Uuid
                | BuiltinType::Timestamp
                | BuiltinType::Duration
                | BuiltinType::Date
                | BuiltinType::Decimal,
                _,
            ) => true,
            _ => false,
        }
    }

    fn refuse_operator(&mut self, op: BinOp, ty: &Type, binary: &ExprBinary) {
        let found = self.world.quoted(&self.vars, ty);
        let way_out = match (op, ty) {
            _ if self.has_own_operators(ty) => "annotate the left operand's type where the value is created",
            (_, Type::Var(_)) if self.vars.kind(ty) == Kind::Unknown => {
                "annotate the type where the value is created, as in `let x: u32 = ..`"
            }
            (BinOp::Eq | BinOp::Ne, Type::Enum(_)) => "its variants have fields: write a `match`",
            (BinOp::Eq | BinOp::Ne, Type::Builtin(BuiltinType::Option | BuiltinType::Result, _)) => {
                "write `matches!(value, Some(5))`, `is_none()` or `if let`"
            }
            (BinOp::Eq | BinOp::Ne, Type::Struct(_)) => "compare its fields",
            (BinOp::Eq | BinOp::Ne, Type::Array(..)) => "compare its items in a loop",
            (_, Type::Enum(_)) => "cast its variants to numbers, or write a `match`",
            (_, Type::ActorId) => "compare the keys: `a.key() < b.key()`",
            (_, Type::Bool) => "cast to a number: `flag as u32`",
            (_, Type::Float(_) | Type::Var(_)) => "use integers, or `to_bits()`",
            _ => "use its fields or items",
        };
        let sign = sketch(&binary.op);
        self.error(binary, format!("cannot apply `{sign}` to {found}: {way_out}"));
    }

    pub fn cast(&mut self, e: &Expr, cast: &syn::ExprCast) -> Node {
        let at = At::of(e);
        let to = self.world.ty(&cast.ty, self.owner);
        let operand = self.operand(&cast.expr, Hint::Cast(&to));
        if !matches!(to, Type::Int(_) | Type::Float(_) | Type::Error) {
            let advice = match to {
                Type::Bool => "write `value != 0`",
                Type::ActorId => "write `id(key)`",
                Type::Enum(_) => "write a `match` that returns the variants",
                _ => "only casts to numbers are supported: build the value from its parts",
            };
            self.error(&cast.ty, format!("`as` can only produce numbers: {advice}"));
            return Node::error(at);
        }
        let operand_at = At::of(&cast.expr);
        let target = to.clone();
        Node::new(to, at, move |f| {
            let operand = operand.boxed(f);
            check_cast(f, &operand.ty, &target, operand_at);
            ExprKind::Cast(operand)
        })
    }
}

pub fn is_comparison(op: BinOp) -> bool {
    matches!(op, BinOp::Eq | BinOp::Ne | BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge)
}

/// Returns the location to report for a fault of this operator.
pub fn operator_span(binary: &ExprBinary) -> Span {
    At::of(&binary.op).start
}

/// Records that an integer division can fault, unless its divisor is known.
pub fn note_division(f: &mut Finish, op: BinOp, divisor: &crate::ir::Expr) {
    let divides = matches!((op, &divisor.ty), (BinOp::Div | BinOp::Rem, Ty::Int(_)));
    if divides && matches!(divisor.kind, ExprKind::Int(0)) {
        f.world.errors.at(&At::from(divisor.span), "division by zero: use another divisor");
    }
    f.can_fault |= divides && !faults::known_divisor(divisor);
}

fn check_cast(f: &mut Finish, from: &Ty, to: &Type, at: At) {
    let advice = match (from, to) {
        (Ty::Int(_) | Ty::Float(_), _) | (Ty::Bool, Type::Int(_)) | (Ty::Unit | Ty::Never, _) | (_, Type::Error) => {
            return;
        }
        (Ty::Enum(id), Type::Int(_)) if is_unit_only(f.world.enumeration(*id)) => return,
        (Ty::Bool, _) => "cast to an integer first: `flag as u32 as f64`",
        (Ty::Enum(id), _) if is_unit_only(f.world.enumeration(*id)) => "cast to an integer first: `kind as u32 as f64`",
        (Ty::Enum(_), _) => "its variants have fields: write a `match`",
        (Ty::Asker(_), _) => "write `asker.is_waiting()`",
        (Ty::Timer, _) => "write `timer.is_set()`",
        (Ty::ActorId, _) => "write `actor.key()` or `actor.type_id()`",
        (Ty::Struct(id), _)
            if matches!(f.world.structure(*id).made, Some(BuiltinType::Timestamp | BuiltinType::Duration)) =>
        {
            "choose a unit with `as_micros()`, `as_millis()` or `as_secs()`"
        }
        (Ty::Struct(id), _) if f.world.structure(*id).made == Some(BuiltinType::Date) => "write `as_days()`",
        (Ty::Struct(id), _) if f.world.structure(*id).made == Some(BuiltinType::Decimal) => {
            "write `to_i64()` or `to_f64()`"
        }
        (Ty::Struct(_), _) => "cast one of its fields",
        (Ty::Array(..), _) => "cast its items one by one",
        (Ty::Ref(..), _) => "dereference it first: `*value as u32`",
        (Ty::ForeignMessage(_), _) => "it is a message of another actor",
    };
    let found = f.world.describe_final(from);
    f.world.errors.at(&at, format!("`{found}` cannot be cast: {advice}"));
}
