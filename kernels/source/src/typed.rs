//! Verifies that the types in the IR agree.
//!
//! The front end applies some rules before inference has finished, and under the macro rustc catches what then slips through. The
//! checks of `flow`, and the memory safety of a handler, depend on right types, so they are derived again here.

use proc_macro2::Span;
use ringhold_compiler::ir::{
    Argument, BinOp, Block, Builtin, BuiltinType, Expr, ExprKind, Field, Function, HeapOp, Int, Local, Module, Pass,
    Pattern, Place, Projection, Statement, Ty, UnOp,
};
use ringhold_compiler::layout;
use ringhold_compiler::walk::Part;

use crate::problem::Problems;

/// Returns whether the types in all functions agree.
pub fn check(module: &Module, problems: &mut Problems) -> bool {
    let before = problems.count();
    for function in &module.functions {
        problems.item = Some(function.ident.span());
        if let Some(span) = (Typing { module, function }).first_mismatch() {
            problems.at(span, "the types here are unsupported or do not agree: annotate the variables, as in `let x: Option<u32> = ..`");
        }
    }
    problems.count() == before
}

/// Returns whether a value of the type `found` can be used as an `expected`.
fn fits(found: &Ty, expected: &Ty) -> bool {
    match (found, expected) {
        (Ty::Never, _) => true,
        (Ty::Ref(to, true), Ty::Ref(wanted, false)) => to == wanted,
        _ => found == expected,
    }
}

fn is_number(ty: &Ty) -> bool {
    matches!(ty, Ty::Int(_) | Ty::Float(_))
}

struct Typing<'a> {
    module: &'a Module,
    function: &'a Function,
}

impl Typing<'_> {
    fn first_mismatch(&self) -> Option<Span> {
        let Function { ident, body, result, locals, .. } = self.function;
        let mut mismatch = locals.iter().find(|local| !self.is_supported(&local.ty)).map(|local| local.ident.span());
        // A loop is visited before its `break`s, and labels are unique.
        let mut loops = Vec::new();
        Part::Block(body).each(&mut |part| {
            let (agrees, span) = match part {
                Part::Expr(expr) => (self.is_supported(&expr.ty) && self.expr(expr, &mut loops), expr.span),
                Part::Place(place, _) => (self.place(place).is_some(), place.span),
                Part::Block(block) => (self.block(block), ident.span()),
            };
            mismatch = mismatch.or((!agrees).then_some(span));
        });
        mismatch.or((!fits(&body.ty, result)).then_some(ident.span()))
    }

    /// A reference to a reference would make it ambiguous whether a pattern copies or borrows.
    fn is_supported(&self, ty: &Ty) -> bool {
        match ty {
            Ty::Ref(to, _) => !matches!(**to, Ty::Ref(..)) && self.is_supported(to),
            Ty::Array(item, _) => self.is_supported(item),
            Ty::Struct(id) if self.module.structs[*id].made.is_some() => {
                self.module.structs[*id].fields.iter().all(|field| self.is_supported(&field.ty))
            }
            Ty::Enum(id) if self.module.enums[*id].made.is_some() => self.module.enums[*id]
                .variants
                .iter()
                .flat_map(|variant| &variant.fields)
                .all(|field| self.is_supported(&field.ty)),
            _ => true,
        }
    }

    fn local(&self, local: Local) -> &Ty {
        &self.function.locals[local.0].ty
    }

    fn block(&self, block: &Block) -> bool {
        let lets_agree = block.statements.iter().all(|statement| match statement {
            Statement::Let { local, value: Some(value) } => fits(&value.ty, self.local(*local)),
            _ => true,
        });
        lets_agree
            && block.value.as_ref().map_or(matches!(block.ty, Ty::Unit | Ty::Never), |value| value.ty == block.ty)
    }

    fn place(&self, place: &Place) -> Option<()> {
        let is_by_reference = self.function.params.get(place.root.0).is_some_and(|param| param.pass != Pass::Value);
        let mut ty = match (self.local(place.root), place.deref, is_by_reference) {
            (Ty::Ref(to, _), true, false) => to,
            (ty, true, true) | (ty, false, false) => ty,
            _ => return None,
        };
        for projection in &place.projections {
            ty = match (projection, ty) {
                (Projection::Field { id, index }, Ty::Struct(of)) if id == of => {
                    &self.module.structs[*id].fields.get(*index)?.ty
                }
                // No back end evaluates a place of the type `()`.
                (Projection::Index { index, length, .. }, Ty::Array(item, of))
                    if length == of && matches!(index.ty, Ty::Int(_)) && place.ty != Ty::Unit =>
                {
                    item
                }
                _ => return None,
            };
        }
        (*ty == place.ty).then_some(())
    }

    /// Checks an expression against the types of its direct parts.
    fn expr<'e>(&self, expr: &'e Expr, loops: &mut Vec<(u32, &'e Ty)>) -> bool {
        use ExprKind as Kind;
        let (module, ty) = (self.module, &expr.ty);
        let type_of = |value: &Option<Box<Expr>>| value.as_ref().map_or(Ty::Unit, |value| value.ty.clone());
        let is_message =
            |message: &Expr| message.ty == Ty::Enum(module.message) || matches!(message.ty, Ty::ForeignMessage(_));
        match &expr.kind {
            Kind::Bool(_) => *ty == Ty::Bool,
            Kind::Int(_) => matches!(ty, Ty::Int(_)),
            Kind::Float(_) => matches!(ty, Ty::Float(_)),
            Kind::Zero => !layout::has_references(module, ty),
            Kind::Place(place) | Kind::TakeAsker(place) => fits(&place.ty, ty),
            Kind::Borrow(Place { ty: to, .. }, is_mutable) => fits(&Ty::Ref(Box::new(to.clone()), *is_mutable), ty),
            Kind::BorrowTemporary(value, is_mutable) => fits(&Ty::Ref(Box::new(value.ty.clone()), *is_mutable), ty),
            Kind::Array(items) => {
                matches!(ty, Ty::Array(of, length) if items.len() == *length as usize && items.iter().all(|item| fits(&item.ty, of)))
            }
            Kind::Repeat(item, count) => matches!(ty, Ty::Array(of, length) if length == count && fits(&item.ty, of)),
            Kind::Struct { id, fields } => *ty == Ty::Struct(*id) && are_all_given(fields, &module.structs[*id].fields),
            Kind::Variant { id, variant, fields } => {
                *ty == Ty::Enum(*id) && are_all_given(fields, &module.enums[*id].variants[*variant].fields)
            }
            Kind::Unary(op, value) => {
                value.ty == *ty && if *op == UnOp::Neg { is_number(ty) } else { matches!(ty, Ty::Int(_) | Ty::Bool) }
            }
            Kind::Binary(op, left, right) => self.operator(*op, &left.ty, &right.ty).as_ref() == Some(ty),
            Kind::AssignOp(op, place, value) => self.operator(*op, &place.ty, &value.ty).as_ref() == Some(&place.ty),
            Kind::Assign(place, value) => fits(&value.ty, &place.ty),
            Kind::And(left, right) | Kind::Or(left, right) => {
                [&left.ty, &right.ty, ty].iter().all(|ty| **ty == Ty::Bool)
            }
            Kind::Cast(value) => is_number(ty) && (is_number(&value.ty) || matches!(value.ty, Ty::Bool | Ty::Enum(_))),
            Kind::Builtin(Builtin::Check(_), arguments) => fits(&arguments[0].ty, &Ty::Bool),
            Kind::Builtin(Builtin::Heap(op), arguments) => self.heap_operation(*op, arguments, ty),
            Kind::Builtin(_, arguments) => arguments.iter().all(|argument| is_number(&argument.ty)),
            Kind::Call { function, arguments } => {
                let callee = &module.functions[*function];
                let mut pairs = arguments.iter().zip(&callee.params);
                let agree = pairs
                    .all(|(argument, param)| argument_fits(argument, param.pass, &callee.locals[param.local.0].ty));
                agree && arguments.len() == callee.params.len() && fits(&callee.result, ty)
            }
            Kind::If { condition, then, otherwise } => {
                condition.ty == Ty::Bool && fits(&then.ty, ty) && fits(&type_of(otherwise), ty)
            }
            Kind::Match { subject, arms } => arms.iter().all(|arm| {
                let is_condition = arm.guard.as_ref().is_none_or(|guard| guard.ty == Ty::Bool);
                is_condition && self.pattern(&arm.pattern, &subject.ty, None, &mut Vec::new()) && fits(&arm.body.ty, ty)
            }),
            Kind::Block(block) => fits(&block.ty, ty),
            Kind::Loop { label, .. } => {
                loops.push((*label, ty));
                true
            }
            Kind::While { condition, .. } => condition.ty == Ty::Bool,
            Kind::For { local, from, to, .. } => self.counts(*local, from, to),
            Kind::Threads(threads) => self.counts(threads.local, &threads.from, &threads.to),
            Kind::Break { label, value } => {
                fits(&type_of(value), loops.iter().rfind(|(of, _)| of == label).map_or(&Ty::Unit, |(_, result)| result))
            }
            Kind::Return(value) => fits(&type_of(value), &self.function.result),
            Kind::CtxReply(reply) | Kind::CtxEmit(reply) => reply.ty == Ty::Enum(module.reply),
            Kind::CtxSend { to, message }
            | Kind::CtxSendAfter { to, message, .. }
            | Kind::CtxForward { to, message } => to.ty == Ty::ActorId && is_message(message),
            // The front end knows these types when it meets the expression. `links` checks those of other actors.
            Kind::Continue { .. }
            | Kind::ForeignVariant { .. }
            | Kind::MakeId { .. }
            | Kind::CtxId
            | Kind::CtxSender
            | Kind::CtxKey
            | Kind::CtxNow
            | Kind::CtxRandom
            | Kind::CtxHasRoom
            | Kind::CtxAsker
            | Kind::CtxAnswer { .. }
            | Kind::CtxLog { .. }
            | Kind::CtxTimer
            | Kind::CtxStop
            | Kind::IsSet(_)
            | Kind::IsWaiting(_)
            | Kind::IdKey(_)
            | Kind::IdType(_) => true,
        }
    }

    fn heap_operation(&self, op: HeapOp, arguments: &[Expr], result: &Ty) -> bool {
        use BuiltinType::{Dict, GrowingSet, List, String, Text, Uuid};
        let [first, second] = arguments else { return op == HeapOp::Move && arguments[0].ty == *result };
        let target = |reference: &Expr| match &reference.ty {
            Ty::Ref(to, _) if let Ty::Struct(id) = **to => {
                self.module.structs[id].made.zip(self.module.structs[id].fields.first())
            }
            _ => None,
        };
        let is_text = |text: &Expr| matches!(target(text), Some((String | Text(_) | Uuid, _)));
        match (op, target(first)) {
            (HeapOp::Insert, Some((List, _)))
            | (HeapOp::Remove, Some((List | Dict | GrowingSet, _)))
            | (HeapOp::SlotAt | HeapOp::PositionOf, Some((Dict | GrowingSet, _)))
            | (HeapOp::Characters, Some((String, _))) => second.ty == Ty::Int(Int::U32),
            (HeapOp::Add | HeapOp::Find, Some((Dict | GrowingSet, keys))) => {
                matches!((&keys.ty, &second.ty), (Ty::Array(key, _), Ty::Ref(given, _)) if key == given)
            }
            (HeapOp::Append | HeapOp::Compare | HeapOp::Search, Some((String, _))) => is_text(second),
            _ => false,
        }
    }

    fn counts(&self, counter: Local, from: &Expr, to: &Expr) -> bool {
        matches!(from.ty, Ty::Int(_)) && from.ty == to.ty && from.ty == *self.local(counter)
    }

    /// Returns the type of an operator's result, if it applies to these operands.
    fn operator(&self, op: BinOp, left: &Ty, right: &Ty) -> Option<Ty> {
        use BinOp::*;
        let applies = match op {
            Shl | Shr => matches!((left, right), (Ty::Int(_), Ty::Int(_))),
            Add | Sub | Mul | Div | Rem | Lt | Le | Gt | Ge => left == right && is_number(left),
            BitAnd | BitOr | BitXor => left == right && matches!(left, Ty::Int(_) | Ty::Bool),
            Eq | Ne => left == right && *left != Ty::Unit && !layout::has_references(self.module, left),
        };
        applies.then(|| if matches!(op, Eq | Ne | Lt | Le | Gt | Ge) { Ty::Bool } else { left.clone() })
    }

    /// `by` is the kind of reference that the pattern has gone through, and `bound` collects its names.
    fn pattern(&self, pattern: &Pattern, ty: &Ty, by: Option<bool>, bound: &mut Vec<usize>) -> bool {
        let all = |given: &[(usize, Pattern)], declared: &[Field], bound: &mut Vec<usize>| {
            given.iter().all(|(index, inner)| {
                declared.get(*index).is_some_and(|field| self.pattern(inner, &field.ty, by, bound))
            })
        };
        match (pattern, ty) {
            (Pattern::Wild, _)
            | (Pattern::Bool(_), Ty::Bool)
            | (Pattern::Int(_) | Pattern::Range { .. }, Ty::Int(_)) => true,
            (Pattern::Bind { local, inner }, _) => {
                let (is_new, expected) =
                    (!bound.contains(&local.0), by.map_or(ty.clone(), |by| Ty::Ref(Box::new(ty.clone()), by)));
                bound.push(local.0);
                is_new
                    && *self.local(*local) == expected
                    && inner.as_ref().is_none_or(|inner| self.pattern(inner, ty, by, bound))
            }
            (Pattern::Or(alternatives), _) => {
                let names = |alternative| {
                    let mut names = bound.clone();
                    let agrees = self.pattern(alternative, ty, by, &mut names);
                    names.sort_unstable();
                    agrees.then_some(names)
                };
                let all: Option<Vec<Vec<usize>>> = alternatives.iter().map(names).collect();
                let common = all.and_then(|mut all| all.pop().filter(|last| all.iter().all(|other| other == last)));
                common.map(|common| *bound = common).is_some()
            }
            (Pattern::Deref(inner, _), Ty::Ref(to, _)) => by.is_none() && self.pattern(inner, to, None, bound),
            (_, Ty::Ref(to, is_mutable)) => self.pattern(pattern, to, Some(*is_mutable && by != Some(false)), bound),
            (Pattern::Struct { id, fields }, Ty::Struct(of)) if id == of => {
                all(fields, &self.module.structs[*id].fields, bound)
            }
            (Pattern::Variant { id, variant, fields }, Ty::Enum(of)) if id == of => {
                all(fields, &self.module.enums[*id].variants[*variant].fields, bound)
            }
            _ => false,
        }
    }
}

fn are_all_given(given: &[(usize, Expr)], declared: &[Field]) -> bool {
    given.len() == declared.len()
        && given.iter().all(|(index, value)| declared.get(*index).is_some_and(|field| fits(&value.ty, &field.ty)))
}

fn argument_fits(argument: &Argument, pass: Pass, ty: &Ty) -> bool {
    let reference = |to: &Ty, is_mutable: bool| Ty::Ref(Box::new(to.clone()), is_mutable);
    let found = match argument {
        Argument::Value(value) => value.ty.clone(),
        Argument::Ref(place) => reference(&place.ty, false),
        Argument::RefMut(place) => reference(&place.ty, true),
        Argument::Context => reference(&Ty::Unit, true),
    };
    fits(&found, &if pass == Pass::Value { ty.clone() } else { reference(ty, pass == Pass::RefMut) })
}
