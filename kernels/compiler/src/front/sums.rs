//! Sums of integers in a data-parallel loop, which fault if their total does not fit.
//!
//! Threads add in any order, so a check of each addition would fault on one device and not on another. The sum wraps instead, and a
//! second reduction adds up the terms' upper 32 bits in an `i64`. After the loop, that number shows whether the sum has wrapped.

use proc_macro2::Span;
use quote::format_ident;

use super::body::{Checker, Origin};
use super::errors::At;
use super::infer::{Kind, Type};
use super::tree::{Finish, Node, PlaceNode};
use crate::faults::CheckKind;
use crate::ir::{BinOp, Block, Expr, ExprKind, Int, Local, Place, Statement, Ty};
use crate::overflow::Arithmetic;

const I64: Ty = Ty::Int(Int::I64);
const U64: Ty = Ty::Int(Int::U64);

/// The sums of one loop.
pub struct Sums {
    /// How many locals were declared before the loop.
    outside: usize,
    all: Vec<Sum>,
}

struct Sum {
    total: Local,
    ty: Type,
    /// The sum of the upper bits.
    upper: Local,
    /// The first `+=`, whose line a fault reports.
    span: Span,
}

impl Checker<'_, '_> {
    /// Checks the body of a data-parallel loop, and returns its sums too.
    pub fn collecting_sums<T>(&mut self, body: impl FnOnce(&mut Self) -> T) -> (T, Sums) {
        let around = self.sums.replace(Sums { outside: self.locals.len(), all: Vec::new() });
        let checked = body(self);
        (checked, std::mem::replace(&mut self.sums, around).expect("it was set above"))
    }

    /// Returns whether a `+=` to this place is a reduction that must not overflow.
    pub fn is_parallel_sum(&self, place: &PlaceNode) -> bool {
        let is_outside = self.sums.as_ref().is_some_and(|sums| place.root.0 < sums.outside);
        let is_whole = !place.deref && place.projections.is_empty() && place.temporary.is_none();
        is_outside && is_whole && self.arithmetic() == Arithmetic::Strict && self.vars.kind(&place.ty) != Kind::Float
    }

    /// Checks `total += term`, for which [`Checker::is_parallel_sum`] is true.
    pub fn add_to_sum(&mut self, total: PlaceNode, term: Node, span: Span, at: At) -> Node {
        let held = self.hidden(term.ty.clone(), span);
        let upper = self.upper_of(&total, span);
        let node = Node::new(Type::Unit, at, move |f| {
            let total = total.finish(f);
            let term = term.finish(f);
            let Ty::Int(int) = term.ty else { return ExprKind::AssignOp(BinOp::Add, total, Box::new(term)) };
            let add = |to, value| {
                Statement::Expr(Expr::new(Ty::Unit, span, ExprKind::AssignOp(BinOp::Add, to, Box::new(value))))
            };
            block(vec![
                Statement::Let { local: held, value: Some(term) },
                add(total, read(held, Ty::Int(int), span)),
                add(place(upper, I64, span), upper_bits(held, int, span)),
            ])
        });
        node.pointing_at(span)
    }

    fn upper_of(&mut self, total: &PlaceNode, span: Span) -> Local {
        if let Some(sum) = self.sums.iter().flat_map(|sums| &sums.all).find(|sum| sum.total == total.root) {
            return sum.upper;
        }
        let ident = format_ident!("__{}", self.locals.len(), span = span);
        let upper = self.scoped(|this| this.local(&ident, Type::Int(Int::I64), true, Origin::Let));
        let sums = self.sums.as_mut().expect("the caller is in a loop");
        sums.all.push(Sum { total: total.root, ty: total.ty.clone(), upper, span });
        upper
    }
}

impl Sums {
    /// Returns each total, with the reduction that checks it.
    pub fn locals(&self) -> Vec<(Local, Local)> {
        self.all.iter().map(|sum| (sum.total, sum.upper)).collect()
    }

    /// Surrounds the loop with the declarations of the added reductions, and the checks of the totals.
    pub fn around(self, f: &mut Finish, threads: Expr) -> ExprKind {
        let mut before = Vec::new();
        let mut after = Vec::new();
        for Sum { total, ty, upper, span } in self.all {
            let Ty::Int(int) = f.ty(&ty, At::from(span)) else { continue };
            before.push(Statement::Let { local: upper, value: Some(upper_bits(total, int, span)) });
            // The difference counts the carries out of the lower bits, one for a term at most. Each wrap moves it by 2^32.
            let carries = binary(BinOp::Sub, I64, upper_bits(total, int, span), read(upper, I64, span));
            let carries = Expr::new(U64, span, ExprKind::Cast(Box::new(carries)));
            let limit = Expr::new(U64, span, ExprKind::Int(1 << lower_bits(int)));
            let check =
                f.check(binary(BinOp::Lt, Ty::Bool, carries, limit), CheckKind::Overflow, "overflow".into(), span);
            after.push(Statement::Expr(Expr::new(Ty::Unit, span, check)));
        }
        if before.is_empty() {
            return threads.kind;
        }
        block(before.into_iter().chain([Statement::Expr(threads)]).chain(after).collect())
    }
}

fn lower_bits(int: Int) -> u32 {
    int.bits().saturating_sub(32)
}

fn upper_bits(local: Local, int: Int, span: Span) -> Expr {
    let count = Expr::new(Ty::Int(Int::U32), span, ExprKind::Int(lower_bits(int).into()));
    let shifted = binary(BinOp::Shr, Ty::Int(int), read(local, Ty::Int(int), span), count);
    Expr::new(I64, span, ExprKind::Cast(Box::new(shifted)))
}

fn binary(op: BinOp, ty: Ty, left: Expr, right: Expr) -> Expr {
    Expr::new(ty, left.span, ExprKind::Binary(op, Box::new(left), Box::new(right)))
}

fn place(root: Local, ty: Ty, span: Span) -> Place {
    Place { root, deref: false, projections: Vec::new(), ty, span, end: span }
}

fn read(local: Local, ty: Ty, span: Span) -> Expr {
    Expr::new(ty.clone(), span, ExprKind::Place(place(local, ty, span)))
}

fn block(statements: Vec<Statement>) -> ExprKind {
    ExprKind::Block(Block { statements, value: None, ty: Ty::Unit })
}
