//! Lowers expressions, in Rust's order of evaluation.

use std::rc::Rc;

use cranelift_codegen::ir::types::{I8, I32};
use cranelift_codegen::ir::{InstBuilder, Type, Value};
use proc_macro2::Ident;
use ringhold_actor::untyped::Sending;
use ringhold_compiler::ir::{BinOp, Builtin, Expr, ExprKind, Place, Threads, Ty};
use ringhold_compiler::native::line;
use ringhold_compiler::walk::Part;

use super::builder::Builder;
use super::flow::Counting;
use super::shape::{Kind, Shape};
use super::values::Val;
use super::{Actor, checks};

/// An array of literals with more items is stored in the image.
const BUILT_ITEMS_MAX: usize = 2;
/// A larger repetition is not stored there, because a few tokens would make the image huge.
const STORED_REPETITION_BYTES_MAX: u32 = 1024;

/// Returns whether evaluating something may write to an existing place.
pub fn may_write(part: Part) -> bool {
    let mut found = false;
    part.each(&mut |part| {
        found |= matches!(part, Part::Place(_, true) | Part::Expr(Expr { kind: ExprKind::Call { .. }, .. }));
    });
    found
}

impl<'m> Builder<'_, 'm> {
    pub fn expr(&mut self, expr: &'m Expr) -> Option<Val> {
        let value = self.shallow(expr)?;
        Some(if self.actor.heap.copies(expr) { self.deep_copy(&value, &expr.ty, expr.span) } else { value })
    }

    /// Evaluates an expression, whose value may share buffers with a place.
    fn shallow(&mut self, expr: &'m Expr) -> Option<Val> {
        use ExprKind as K;
        let ty = &expr.ty;
        if matches!(expr.kind, K::Loop { .. } | K::While { .. } | K::For { .. } | K::Threads(_)) {
            self.save_before(expr);
        }
        let scalar = match &expr.kind {
            K::Bool(value) => self.int(I8, (*value).into()),
            K::Int(value) => self.register(ty, |this, of| this.int(of, *value)),
            K::Float(value) => self.register(ty, |this, of| this.float(of, *value)),
            K::Zero | K::Place(Place { ty: Ty::Unit, .. }) => return Some(Val::Zero),
            K::Place(place) => {
                let (home, shape) = (self.place(place)?, self.shape(&place.ty));
                return Some(self.read(&home, &shape));
            }
            K::Array(items) => return self.array(expr, items),
            K::Repeat(item, _) if is_zero(item) => return Some(Val::Zero),
            K::Repeat(item, _) => return Some(Val::Repeat(Box::new(self.expr(item)?))),
            K::Struct { fields, .. } => return self.fields(fields.iter().map(|(at, of)| (*at, of))).map(Val::Fields),
            K::Variant { variant, fields, .. } => {
                return Some(Val::Variant(*variant, self.fields(fields.iter().map(|(at, of)| (*at, of)))?));
            }
            K::ForeignVariant { foreign, is_reply, variant, fields } => {
                return self.foreign_variant(self.foreign(*foreign), *is_reply, variant, fields);
            }
            K::Borrow(place, _) => self.place(place).map(|home| self.pointer(home.address()))?,
            K::BorrowTemporary(value, _) => {
                let (held, shape) = (self.expr(value)?, self.shape(&value.ty));
                let at = self.spill(&held, &shape);
                self.pointer(at)
            }
            K::Unary(op, value) => {
                let value = self.number(value)?;
                self.check_negation(value, expr);
                self.unary(*op, value, ty)
            }
            K::Binary(op, left, right) if self.shape(&left.ty).scalar().is_none() => {
                let ([a, b], shape) = (self.operands([left, right])?, self.shape(&left.ty));
                let is_equal = self.equal(&a, &b, &shape);
                self.b.ins().bxor_imm_u(is_equal, i64::from(*op == BinOp::Ne))
            }
            K::Binary(BinOp::Eq, left, right)
                if let Some((op, operands)) = checks::tested_for_overflow(left, right) =>
            {
                self.fits(op, operands)?
            }
            K::Binary(op, left, right) => {
                let operands = (self.number(left)?, self.number(right)?);
                self.operator(*op, operands, &left.ty, right, expr)
            }
            K::And(left, right) => return self.branch(left, ty, |this| this.expr(right), |_| Some(Val::Zero)),
            K::Or(left, right) => {
                return self.branch(left, ty, |this| Some(Val::Scalar(this.int(I8, 1))), |this| this.expr(right));
            }
            K::Cast(value) => {
                self.number(value).map(|from| self.register(ty, |this, to| this.cast(from, &value.ty, to, ty)))?
            }
            K::Builtin(Builtin::Check(index), arguments) => return self.explicit_check(&arguments[0], *index),
            K::Builtin(Builtin::Heap(op), arguments) => return self.heap_operation(*op, arguments, expr.span),
            K::Builtin(builtin, arguments) => {
                let values: Vec<Value> =
                    arguments.iter().map(|argument| self.number(argument)).collect::<Option<_>>()?;
                self.check_method(*builtin, &values, arguments, expr);
                self.builtin(*builtin, &values, arguments, line(expr.span))
            }
            K::Assign(place, value) => return self.assign(place, value),
            K::AssignOp(op, place, value) => return self.assign_op(*op, place, value, expr),
            K::TakeAsker(place) => {
                let (home, shape) = (self.target(place)?, self.shape(&place.ty));
                let taken = self.read(&home, &shape);
                self.write(&home, &Val::Zero, &shape);
                return Some(taken);
            }
            K::Call { function, arguments } => return self.call_function(expr, *function, arguments),
            K::If { condition, then, otherwise } => return self.choose(condition, then, otherwise.as_deref(), ty),
            K::Match { subject, arms } => return self.matching(subject, arms, ty),
            K::Block(block) => return self.block(block),
            K::Loop { label, body } => return self.repeat(*label, None, body, expr),
            K::While { label, condition, body } => return self.repeat(*label, Some(condition), body, expr),
            &K::For { label, local, ref from, ref to, inclusive, reversed, ref body } => {
                let releases = self.actor.heap.releases(expr);
                return self.count(label, Counting { local, from, to, inclusive, reversed, releases }, body);
            }
            // A CPU runs a handler on one thread.
            K::Threads(threads) => {
                let &Threads { label, local, ref from, ref to, inclusive, ref body, .. } = &**threads;
                return self.count(
                    label,
                    Counting { local, from, to, inclusive, reversed: false, releases: false },
                    body,
                );
            }
            K::Break { label, value } => {
                return self.exit(value.as_deref(), |this| this.scope().loops[label].end.clone());
            }
            K::Continue { label } => return self.exit(None, |this| this.scope().loops[label].next.clone()),
            K::Return(value) => return self.exit(value.as_deref(), Self::end_of_function),
            K::MakeId { foreign, key } => return self.make_id(*foreign, key),
            K::CtxId | K::CtxSender => return Some(self.id_in_header(matches!(expr.kind, K::CtxId))),
            K::CtxKey => return Some(self.own_key()),
            K::CtxNow => self.now(),
            K::CtxHasRoom => self.has_room(),
            K::CtxRandom => self.random(),
            K::CtxReply(reply) => return self.reply(reply),
            K::CtxEmit(event) => return self.emit_event(event),
            K::CtxSend { to, message } => return self.send(Sending::Now, None, to, message),
            K::CtxSendAfter { delay_us, to, message } => return self.send(Sending::Later, Some(delay_us), to, message),
            K::CtxForward { to, message } => return self.send(Sending::Forward, None, to, message),
            K::CtxAsker => return Some(self.take_asker()),
            K::CtxAnswer { asker, reply } => return self.answer(asker, reply),
            K::CtxLog { line, values } => return self.log(*line, values),
            K::CtxTimer => return Some(self.new_timer()),
            K::CtxStop => return Some(self.stop()),
            K::IsSet(timer) => self.type_in(timer).map(|of| self.is_timer(of))?,
            K::IsWaiting(asker) => self.type_in(asker).map(|of| self.is_waiting(of))?,
            K::IdKey(id) => self.key_in(id)?,
            K::IdType(id) => self.type_in(id)?,
        };
        Some(Val::Scalar(scalar))
    }

    /// Calls `make` with the register type of a scalar.
    pub fn register(&mut self, ty: &Ty, make: impl FnOnce(&mut Self, Type) -> Value) -> Value {
        let of = self.shape(ty).scalar().expect("it is a number");
        make(self, of)
    }

    /// Evaluates a scalar.
    pub fn number(&mut self, expr: &'m Expr) -> Option<Value> {
        let value = self.expr(expr)?;
        let Some(of) = self.shape(&expr.ty).scalar() else {
            // Its type is `Never`.
            self.trap();
            return None;
        };
        Some(self.scalar(&value, of))
    }

    pub fn shape_of(&mut self, expr: &Expr) -> Rc<Shape> {
        let ExprKind::ForeignVariant { foreign, is_reply, .. } = expr.kind else { return self.shape(&expr.ty) };
        let other = self.foreign(foreign);
        self.unit.shapes.of(other, &Ty::Enum(if is_reply { other.module.reply } else { other.module.message }))
    }

    /// Evaluates a value that is used later, possibly after a write.
    pub fn operand(&mut self, expr: &'m Expr, may_change: bool) -> Option<Val> {
        let (value, shape) = (self.expr(expr)?, self.shape_of(expr));
        Some(if may_change { self.stable(value, &shape) } else { value })
    }

    pub fn all_operands(&mut self, all: &[&'m Expr]) -> Option<Vec<Val>> {
        let last_write = all.iter().rposition(|expr| may_write(Part::Expr(expr)));
        all.iter().enumerate().map(|(position, expr)| self.operand(expr, last_write > Some(position))).collect()
    }

    pub fn operands<const N: usize>(&mut self, all: [&'m Expr; N]) -> Option<[Val; N]> {
        self.all_operands(&all)?.try_into().ok()
    }

    /// Evaluates fields in the order given, and returns them in the order of their indexes.
    fn fields(&mut self, given: impl Iterator<Item = (usize, &'m Expr)>) -> Option<Vec<Val>> {
        let (indexes, values): (Vec<usize>, Vec<&Expr>) = given.unzip();
        let mut fields = vec![Val::Zero; indexes.len()];
        indexes.into_iter().zip(self.all_operands(&values)?).for_each(|(index, value)| fields[index] = value);
        Some(fields)
    }

    pub fn foreign(&self, foreign: usize) -> &'m Actor<'m> {
        let name = &self.actor.module.foreign[foreign].ident;
        self.unit.actors.iter().find(|other| other.module.ident == *name).expect("the import was resolved")
    }

    fn foreign_variant(&mut self, of: &Actor, is_reply: bool, name: &Ident, given: &'m [(Ident, Expr)]) -> Option<Val> {
        let variants = &of.module.enums[if is_reply { of.module.reply } else { of.module.message }].variants;
        let tag = variants.iter().position(|variant| variant.ident == *name).expect("`links` found the variant");
        let index = |name: &Ident| variants[tag].fields.iter().position(|field| field.ident == *name);
        let fields = given.iter().map(|(name, value)| (index(name).expect("`links` found the field"), value));
        Some(Val::Variant(tag, self.fields(fields)?))
    }

    fn array(&mut self, array: &'m Expr, items: &'m [Expr]) -> Option<Val> {
        if items.len() > BUILT_ITEMS_MAX {
            let shape = self.shape(&array.ty);
            let mut bytes = vec![0; shape.bytes as usize];
            if encode_literal(array, &shape, &mut bytes).is_some() {
                return Some(Val::At(self.constant(bytes)));
            }
        }
        self.all_operands(&items.iter().collect::<Vec<_>>()).map(Val::Fields)
    }

    fn assign(&mut self, place: &'m Place, value: &'m Expr) -> Option<Val> {
        let (mut value, shape) = (self.expr(value)?, self.shape(&place.ty));
        // A literal is written part by part, and a later part may be read from the same place.
        if value.address().is_none() || Part::Place(place, true).parts().into_iter().any(may_write) {
            value = self.stable(value, &shape);
        }
        let home = self.target(place)?;
        self.write(&home, &value, &shape);
        Some(Val::Zero)
    }

    fn assign_op(&mut self, op: BinOp, place: &'m Place, value: &'m Expr, whole: &Expr) -> Option<Val> {
        let (right, home, shape) = (self.number(value)?, self.target(place)?, self.shape(&place.ty));
        let left = self.view(&home);
        let left = self.register(&place.ty, |this, of| this.scalar(&left, of));
        let result = self.operator(op, (left, right), &place.ty, value, whole);
        self.write(&home, &Val::Scalar(result), &shape);
        Some(Val::Zero)
    }

    /// Compares ids, timers, times or texts.
    fn equal(&mut self, a: &Val, b: &Val, shape: &Shape) -> Value {
        match &shape.kind {
            Kind::Scalar(of, _) => {
                let (a, b) = (self.scalar(a, *of), self.scalar(b, *of));
                self.compare(BinOp::Eq, a, b, &Ty::Bool)
            }
            Kind::Array(..) => {
                let (a, b) = (self.readable(a, shape), self.readable(b, shape));
                self.has_equal_bytes(a, b, shape.bytes)
            }
            Kind::Struct(members) => members.iter().enumerate().fold(self.int(I8, 1), |all, (index, member)| {
                let same = self.equal(&a.part(shape, 0, index), &b.part(shape, 0, index), &member.shape);
                self.b.ins().band(all, same)
            }),
            Kind::Enum(_) => unreachable!("the front end compares no enum with fields"),
        }
    }
}

fn is_zero(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Zero | ExprKind::Int(0) | ExprKind::Bool(false) => true,
        ExprKind::Float(value) => value.to_bits() == 0,
        ExprKind::Repeat(item, _) => is_zero(item),
        _ => false,
    }
}

/// Writes a value into zeroed bytes, if it consists of literals.
fn encode_literal(expr: &Expr, shape: &Shape, to: &mut [u8]) -> Option<()> {
    let part = |variant: usize, index: usize, value: &Expr, to: &mut [u8]| {
        let member = shape.member(variant, index);
        encode_literal(value, &member.shape, &mut to[member.offset as usize..])
    };
    let mut put = |bits: u64, bytes: u32| to[..bytes as usize].copy_from_slice(&bits.to_le_bytes()[..bytes as usize]);
    match &expr.kind {
        ExprKind::Bool(value) => put((*value).into(), 1),
        ExprKind::Int(value) => put(*value as u64, shape.bytes),
        ExprKind::Float(value) if shape.bytes == 4 => put((*value as f32).to_bits().into(), 4),
        ExprKind::Float(value) => put(value.to_bits(), 8),
        ExprKind::Zero | ExprKind::Repeat(..) if shape.bytes > STORED_REPETITION_BYTES_MAX => return None,
        ExprKind::Zero => {}
        ExprKind::Repeat(item, length) if *length > 0 => {
            (0..*length as usize).try_for_each(|at| part(0, at, item, to))?
        }
        ExprKind::Array(items) => items.iter().enumerate().try_for_each(|(at, item)| part(0, at, item, to))?,
        ExprKind::Struct { fields, .. } => fields.iter().try_for_each(|(at, field)| part(0, *at, field, to))?,
        ExprKind::Variant { variant, fields, .. } => {
            put(*variant as u64, I32.bytes());
            fields.iter().try_for_each(|(at, field)| part(*variant, *at, field, to))?;
        }
        _ => return None,
    }
    Some(())
}
