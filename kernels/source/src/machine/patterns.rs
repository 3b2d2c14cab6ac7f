//! Lowers `match` to a chain of tests.

use std::rc::Rc;

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::types::{I32, I64};
use cranelift_codegen::ir::{Block, InstBuilder};
use ringhold_compiler::ir::{Arm, Expr, ExprKind, Field, Local, Pattern, Ty};

use super::builder::{Builder, ins};
use super::memory::Address;
use super::shape::Shape;
use super::values::Val;

/// A pattern, and the value that it is tested on.
#[derive(Clone)]
struct Test<'m> {
    pattern: &'m Pattern,
    value: Val,
    ty: &'m Ty,
}

impl<'m> Builder<'_, 'm> {
    pub fn matching(&mut self, subject: &'m Expr, arms: &'m [Arm], ty: &Ty) -> Option<Val> {
        // No guard can change the subject, so a place is not copied.
        let value = match &subject.kind {
            ExprKind::Place(place) if place.ty != Ty::Unit => self.place(place).map(|home| self.view(&home))?,
            _ => self.operand(subject, arms.iter().any(|arm| arm.guard.is_some()))?,
        };
        let end = self.join(ty);
        for Arm { pattern, guard, body } in arms {
            let (matched, next) = (self.b.create_block(), self.b.create_block());
            let test = Test { pattern, value: value.clone(), ty: &subject.ty };
            self.test_all(vec![test], guard.as_ref(), matched, next);
            self.b.switch_to_block(matched);
            let value = self.expr(body);
            self.leave(&end, value);
            self.b.switch_to_block(next);
        }
        self.trap();
        self.resume(&end)
    }

    /// Runs the tests, the last first, and binds their names. Then tries the guard, and jumps to `matched` or to `failed`.
    fn test_all(&mut self, mut tests: Vec<Test<'m>>, guard: Option<&'m Expr>, matched: Block, failed: Block) {
        while let Some(test) = tests.pop() {
            let Pattern::Or(alternatives) = test.pattern else {
                tests.extend(self.test(test, failed).into_iter().rev());
                continue;
            };
            // A guard is tried for each alternative that matches. If several can, each needs a copy of the remaining tests.
            let guard = guard.filter(|_| has_overlapping_alternatives(test.pattern));
            let (rest, after) = if guard.is_some() { (&tests[..], matched) } else { (&[][..], self.b.create_block()) };
            for pattern in alternatives {
                let other = self.b.create_block();
                self.test_all([rest, &[Test { pattern, ..test.clone() }]].concat(), guard, after, other);
                self.b.switch_to_block(other);
            }
            self.b.ins().jump(failed, &[]);
            if guard.is_some() {
                return;
            }
            self.b.switch_to_block(after);
        }
        match guard.map(|guard| self.number(guard)) {
            None => self.b.ins().jump(matched, &[]),
            Some(Some(holds)) => self.b.ins().brif(holds, matched, &[], failed, &[]),
            Some(None) => return,
        };
    }

    /// Tests the outermost part of a pattern, and returns the tests of its parts.
    fn test(&mut self, Test { pattern, value, ty }: Test<'m>, failed: Block) -> Vec<Test<'m>> {
        let (module, shape) = (self.actor.module, self.shape(ty));
        let parts = |variant: usize, given: &'m [(usize, Pattern)], declared: &'m [Field]| {
            let part = |(index, pattern): &'m (usize, Pattern)| Test {
                pattern,
                value: value.part(&shape, variant, *index),
                ty: &declared[*index].ty,
            };
            given.iter().map(part).collect()
        };
        let (low, high) = match (pattern, ty) {
            (Pattern::Wild, _) => return Vec::new(),
            (Pattern::Bind { local, inner }, _) => {
                self.bind(*local, &value, ty, &shape);
                return inner.iter().map(|pattern| Test { pattern, value: value.clone(), ty }).collect();
            }
            (_, Ty::Ref(to, _)) => {
                let pattern = if let Pattern::Deref(inner, _) = pattern { inner } else { pattern };
                return vec![Test { pattern, value: Val::At(Address::of(self.scalar(&value, I64))), ty: to }];
            }
            (Pattern::Struct { id, fields }, _) => return parts(0, fields, &module.structs[*id].fields),
            (Pattern::Variant { id, variant, fields }, _) => {
                let is_it = ins!(self.icmp_imm_u(IntCC::Equal, self.scalar(&value, I32), *variant as i64));
                self.require(is_it, failed);
                return parts(*variant, fields, &module.enums[*id].variants[*variant].fields);
            }
            (Pattern::Bool(is), _) => (i128::from(*is), i128::from(*is)),
            (Pattern::Int(is), _) => (*is, *is),
            (Pattern::Range { low, high }, _) => (*low, *high),
            (Pattern::Or(_) | Pattern::Deref(..), _) => unreachable!("the caller or the arm for references handles it"),
        };
        let of = shape.scalar().expect("a literal matches a scalar");
        let distance = ins!(self.isub(self.scalar(&value, of), self.int(of, low)));
        let is_inside = ins!(self.icmp(IntCC::UnsignedLessThanOrEqual, distance, self.int(of, high - low)));
        self.require(is_inside, failed);
        Vec::new()
    }

    /// Binds a name to a copy of a value, or to its address if the pattern has gone through a reference.
    fn bind(&mut self, local: Local, value: &Val, ty: &Ty, shape: &Rc<Shape>) {
        if matches!(self.scope().function.locals[local.0].ty, Ty::Ref(..)) && !matches!(ty, Ty::Ref(..)) {
            let at = self.readable(value, shape);
            let pointer = self.pointer(at);
            self.assign_local(local, &Val::Scalar(pointer));
        } else {
            self.assign_local(local, value);
            self.own_buffers(local);
        }
    }
}

/// Returns whether a value may match a pattern in several ways.
pub fn has_overlapping_alternatives(pattern: &Pattern) -> bool {
    match pattern {
        Pattern::Or(alternatives) => {
            let Some(mut ranges) = alternatives.iter().map(outermost_range).collect::<Option<Vec<_>>>() else {
                return true;
            };
            ranges.sort_unstable();
            ranges.windows(2).any(|pair| pair[1].0 <= pair[0].1)
                || alternatives.iter().any(has_overlapping_alternatives)
        }
        Pattern::Struct { fields, .. } | Pattern::Variant { fields, .. } => {
            fields.iter().any(|(_, inner)| has_overlapping_alternatives(inner))
        }
        Pattern::Bind { inner: Some(inner), .. } | Pattern::Deref(inner, _) => has_overlapping_alternatives(inner),
        _ => false,
    }
}

/// Returns the least and the greatest number or tag that a pattern matches, if it tests one.
fn outermost_range(pattern: &Pattern) -> Option<(i128, i128)> {
    match pattern {
        Pattern::Bool(is) => Some((i128::from(*is), i128::from(*is))),
        Pattern::Int(is) => Some((*is, *is)),
        Pattern::Range { low, high } => Some((*low, *high)),
        Pattern::Variant { variant, .. } => Some((*variant as i128, *variant as i128)),
        Pattern::Bind { inner: Some(inner), .. } | Pattern::Deref(inner, _) => outermost_range(inner),
        _ => None,
    }
}
