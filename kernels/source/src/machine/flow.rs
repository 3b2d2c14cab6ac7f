//! Blocks, branches and loops.

use std::ops::Range;
use std::rc::Rc;

use cranelift_codegen::ir::condcodes::IntCC;
use cranelift_codegen::ir::{self, InstBuilder, Value};
use ringhold_compiler::ir::{BinOp, Block, Expr, Local, Statement, Ty};
use ringhold_compiler::walk::Part;

use super::builder::{Builder, ins};
use super::facts;
use super::numbers::is_signed;
use super::shape::Shape;
use super::values::{Home, Val};

/// A loop of at most this many rounds is unrolled, unless all copies of its body together would be larger than this.
const UNROLLED_ROUNDS_MAX: u64 = 8;
const UNROLLED_SIZE_MAX: u64 = 400;

/// A point at which several paths meet, each with a value.
#[derive(Clone)]
pub struct Join {
    block: ir::Block,
    home: Home,
    shape: Rc<Shape>,
}

/// The targets of `continue` and `break`.
#[derive(Clone)]
pub struct Loop {
    pub next: Join,
    pub end: Join,
}

/// The counter of a `for` loop, and its values.
#[derive(Clone, Copy)]
pub struct Counting<'m> {
    pub local: Local,
    pub from: &'m Expr,
    pub to: &'m Expr,
    pub inclusive: bool,
    pub reversed: bool,
    /// Whether each iteration frees the garbage of the last.
    pub releases: bool,
}

impl<'m> Builder<'_, 'm> {
    pub fn join(&mut self, ty: &Ty) -> Join {
        let shape = self.shape(ty);
        Join { block: self.b.create_block(), home: self.new_home(&shape), shape }
    }

    /// Ends the current path at a join, unless it has ended already.
    pub fn leave(&mut self, join: &Join, value: Option<Val>) {
        if let Some(value) = value {
            self.write(&join.home, &value, &join.shape);
            self.b.ins().jump(join.block, &[]);
            self.reached.insert(join.block);
        }
    }

    /// Continues at a join, if any path leads there.
    pub fn resume(&mut self, join: &Join) -> Option<Val> {
        self.reached.contains(&join.block).then(|| {
            self.b.switch_to_block(join.block);
            self.take(&join.home, &join.shape)
        })
    }

    /// Continues if the condition holds, and otherwise leaves for a join without a value.
    fn leave_unless(&mut self, condition: Value, join: &Join) {
        self.require(condition, join.block);
        self.reached.insert(join.block);
    }

    pub fn block(&mut self, block: &'m Block) -> Option<Val> {
        for statement in &block.statements {
            match statement {
                Statement::Let { local, value: Some(value) } => {
                    let value = self.expr(value)?;
                    self.declare(*local, &value);
                }
                Statement::Let { value: None, .. } => {}
                Statement::Expr(expr) => {
                    self.expr(expr)?;
                }
            }
        }
        self.optional(block.value.as_deref())
    }

    fn optional(&mut self, value: Option<&'m Expr>) -> Option<Val> {
        value.map_or(Some(Val::Zero), |value| self.expr(value))
    }

    /// Evaluates one of two branches, which the closures generate.
    pub fn branch(
        &mut self,
        condition: &'m Expr,
        ty: &Ty,
        then: impl FnOnce(&mut Self) -> Option<Val>,
        otherwise: impl FnOnce(&mut Self) -> Option<Val>,
    ) -> Option<Val> {
        let condition = self.number(condition)?;
        let (other, end) = (self.b.create_block(), self.join(ty));
        self.require(condition, other);
        let value = then(self);
        self.leave(&end, value);
        self.b.switch_to_block(other);
        let value = otherwise(self);
        self.leave(&end, value);
        self.resume(&end)
    }

    pub fn choose(&mut self, condition: &'m Expr, then: &'m Block, other: Option<&'m Expr>, ty: &Ty) -> Option<Val> {
        self.branch(condition, ty, |this| this.block(then), |this| this.optional(other))
    }

    fn begin_loop(&mut self, label: u32, ty: &Ty) -> Loop {
        let targets = Loop { next: self.join(&Ty::Unit), end: self.join(ty) };
        self.scope().loops.insert(label, targets.clone());
        targets
    }

    /// Lowers `loop`, or `while` if there is a condition.
    pub fn repeat(&mut self, label: u32, condition: Option<&'m Expr>, body: &'m Block, whole: &Expr) -> Option<Val> {
        let Loop { next, end } = self.begin_loop(label, &whole.ty);
        let mark = self.actor.heap.releases(whole).then(|| self.heap_used());
        self.enter(next.block);
        self.release(mark);
        let mut round = || {
            if let Some(condition) = condition {
                let condition = self.number(condition)?;
                self.leave_unless(condition, &end);
            }
            self.block(body)
        };
        let value = round();
        self.leave(&next, value);
        self.resume(&end)
    }

    pub fn count(&mut self, label: u32, counting: Counting<'m>, body: &'m Block) -> Option<Val> {
        let Counting { local, from, to, inclusive, reversed, releases } = counting;
        let (low, high) = (self.number(from)?, self.number(to)?);
        let is_natural = !is_signed(&from.ty) || (self.cannot_be_negative(low) && self.cannot_be_negative(high));
        // One more than the greatest value that the counter can have.
        let limit = self.bound(high).checked_add(inclusive.into()).filter(|_| is_natural);
        if let (Some(first), Some(limit)) = (self.known(low), limit)
            && !reversed
            && !releases
            && self.is_worth_unrolling(limit.saturating_sub(first), body)
        {
            return self.unroll(label, counting, (first..limit, high), body);
        }
        let Loop { next, end } = self.begin_loop(label, &Ty::Unit);
        let has_rounds = self.compare(if inclusive { BinOp::Le } else { BinOp::Lt }, low, high, &from.ty);
        self.leave_unless(has_rounds, &end);
        // The counter wraps, so the value after the last may equal the first.
        let of = self.type_of(low);
        let high = ins!(self.isub(high, self.int(of, (!inclusive).into())));
        let (first, last, step) = if reversed { (high, low, -1) } else { (low, high, 1) };
        let step = self.int(of, step);
        let (counter, head, stop) = (self.b.declare_var(of), self.b.create_block(), self.b.ins().iadd(last, step));
        self.b.def_var(counter, first);
        let mark = releases.then(|| self.heap_used());
        self.enter(head);
        self.release(mark);
        let now = self.b.use_var(counter);
        self.counters.extend(limit.map(|limit| (now, limit.saturating_sub(1))));
        self.declare(local, &Val::Scalar(now));
        let value = self.block(body);
        self.leave(&next, value);
        if self.resume(&next).is_some() {
            let following = self.b.ins().iadd(now, step);
            self.b.def_var(counter, following);
            let continues = self.b.ins().icmp(IntCC::NotEqual, following, stop);
            self.b.ins().brif(continues, head, &[], end.block, &[]);
        }
        self.resume(&end)
    }

    fn is_worth_unrolling(&self, rounds: u64, body: &Block) -> bool {
        let size = || facts::size_of(self.actor.module, Part::Block(body), &self.actor.facts).max(1);
        rounds <= UNROLLED_ROUNDS_MAX && rounds * self.copies * size() <= UNROLLED_SIZE_MAX
    }

    /// Lowers a copy of the body for each value that the counter may have. The loop's own upper end is `high`.
    fn unroll(
        &mut self,
        label: u32,
        counting: Counting,
        (values, high): (Range<u64>, Value),
        body: &'m Block,
    ) -> Option<Val> {
        let (end, copies) = (self.join(&Ty::Unit), self.copies);
        self.copies *= values.end.saturating_sub(values.start).max(1);
        let reaches_end = values.into_iter().try_for_each(|value| {
            let now = self.int(self.type_of(high), value.into());
            if self.known(high).is_none() {
                let continues =
                    self.compare(if counting.inclusive { BinOp::Le } else { BinOp::Lt }, now, high, &counting.to.ty);
                self.leave_unless(continues, &end);
            }
            let next = self.join(&Ty::Unit);
            self.scope().loops.insert(label, Loop { next: next.clone(), end: end.clone() });
            self.declare(counting.local, &Val::Scalar(now));
            let value = self.block(body);
            self.leave(&next, value);
            self.resume(&next).map(drop)
        });
        self.copies = copies;
        self.leave(&end, reaches_end.map(|()| Val::Zero));
        self.resume(&end)
    }

    /// Lowers `break`, `continue` or `return`.
    pub fn exit(&mut self, value: Option<&'m Expr>, target: impl FnOnce(&mut Self) -> Join) -> Option<Val> {
        let value = self.optional(value)?;
        let target = target(self);
        self.leave(&target, Some(value));
        None
    }

    pub fn end_of_function(&mut self) -> Join {
        let function = self.scope().function;
        let end = self.scope().end.take().unwrap_or_else(|| self.join(&function.result));
        self.scope().end.insert(end).clone()
    }
}
