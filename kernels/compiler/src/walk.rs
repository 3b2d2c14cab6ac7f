//! The direct parts of an expression, for analyses that treat most kinds of expression alike.

use crate::ir::{Argument, Block, Expr, ExprKind, Local, Module, Pattern, Place, Projection, Statement, Ty};

/// A direct part of an expression.
#[derive(Clone, Copy)]
pub enum Part<'a> {
    Expr(&'a Expr),
    Block(&'a Block),
    /// A place, and whether it is written or lent for writing.
    Place(&'a Place, bool),
}

/// Returns the parts in the order in which they are first evaluated.
pub fn parts(expr: &Expr) -> Vec<Part<'_>> {
    use ExprKind::*;
    fn all<'a>(exprs: impl IntoIterator<Item = &'a Expr>) -> Vec<Part<'a>> {
        exprs.into_iter().map(Part::Expr).collect()
    }
    match &expr.kind {
        Bool(_) | Int(_) | Float(_) | Zero | Continue { .. } => Vec::new(),
        CtxId | CtxSender | CtxKey | CtxNow | CtxRandom | CtxHasRoom | CtxAsker | CtxTimer | CtxStop => Vec::new(),
        Place(place) => vec![Part::Place(place, false)],
        Borrow(place, mutable) => vec![Part::Place(place, *mutable)],
        TakeAsker(place) => vec![Part::Place(place, true)],
        Assign(place, value) | AssignOp(_, place, value) => vec![Part::Expr(value), Part::Place(place, true)],
        Array(items) | Builtin(_, items) | CtxLog { values: items, .. } => all(items),
        Struct { fields, .. } | Variant { fields, .. } => all(fields.iter().map(|(_, value)| value)),
        ForeignVariant { fields, .. } => all(fields.iter().map(|(_, value)| value)),
        Repeat(only, _) | MakeId { key: only, .. } | BorrowTemporary(only, _) | Unary(_, only) | Cast(only) => {
            all([&**only])
        }
        CtxReply(only) | CtxEmit(only) | IsSet(only) | IsWaiting(only) | IdKey(only) | IdType(only) => all([&**only]),
        Binary(_, a, b) | And(a, b) | Or(a, b) | CtxAnswer { asker: a, reply: b } => all([&**a, b]),
        CtxSend { to, message } | CtxForward { to, message } => all([&**to, message]),
        CtxSendAfter { delay_us, to, message } => all([&**delay_us, to, message]),
        Break { value, .. } | Return(value) => all(value.as_deref()),
        Call { arguments, .. } => arguments.iter().filter_map(of_argument).collect(),
        If { condition, then, otherwise } => {
            [Part::Expr(condition), Part::Block(then)].into_iter().chain(all(otherwise.as_deref())).collect()
        }
        Match { subject, arms } => {
            all([&**subject].into_iter().chain(arms.iter().flat_map(|arm| arm.guard.iter().chain([&arm.body]))))
        }
        Block(body) | Loop { body, .. } => vec![Part::Block(body)],
        While { condition, body, .. } => vec![Part::Expr(condition), Part::Block(body)],
        For { from, to, body, .. } => vec![Part::Expr(from), Part::Expr(to), Part::Block(body)],
        Threads(threads) => vec![Part::Expr(&threads.from), Part::Expr(&threads.to), Part::Block(&threads.body)],
    }
}

pub fn of_argument(argument: &Argument) -> Option<Part<'_>> {
    match argument {
        Argument::Value(value) => Some(Part::Expr(value)),
        Argument::Ref(place) => Some(Part::Place(place, false)),
        Argument::RefMut(place) => Some(Part::Place(place, true)),
        Argument::Context => None,
    }
}

impl<'a> Part<'a> {
    /// Returns its direct parts: a block's statements, or a place's indexes.
    pub fn parts(self) -> Vec<Part<'a>> {
        match self {
            Part::Expr(expr) => parts(expr),
            Part::Block(block) => {
                let statements = block.statements.iter().filter_map(|statement| match statement {
                    Statement::Let { value, .. } => value.as_ref(),
                    Statement::Expr(expr) => Some(expr),
                });
                statements.chain(block.value.as_deref()).map(Part::Expr).collect()
            }
            Part::Place(place, _) => {
                let index = |projection: &'a Projection| match projection {
                    Projection::Index { index, .. } => Some(Part::Expr(index)),
                    Projection::Field { .. } => None,
                };
                place.projections.iter().filter_map(index).collect()
            }
        }
    }

    /// Calls `see` with this part and with all parts inside it.
    pub fn each(self, see: &mut impl FnMut(Part<'a>)) {
        see(self);
        self.parts().into_iter().for_each(|part| part.each(see));
    }
}

impl Pattern {
    /// Calls `see` with each local that the pattern binds.
    pub fn each_bound(&self, see: &mut impl FnMut(Local)) {
        match self {
            Pattern::Bind { local, inner } => {
                see(*local);
                inner.iter().for_each(|inner| inner.each_bound(see));
            }
            Pattern::Variant { fields, .. } | Pattern::Struct { fields, .. } => {
                fields.iter().for_each(|(_, inner)| inner.each_bound(see));
            }
            Pattern::Deref(inner, _) => inner.each_bound(see),
            // All alternatives bind the same locals.
            Pattern::Or(alternatives) => alternatives.iter().take(1).for_each(|first| first.each_bound(see)),
            Pattern::Wild | Pattern::Bool(_) | Pattern::Int(_) | Pattern::Range { .. } => {}
        }
    }
}

impl Module {
    /// Returns whether any function has an expression of such a kind.
    pub fn has(&self, is_kind: impl Fn(&ExprKind) -> bool) -> bool {
        let mut has = false;
        for function in &self.functions {
            Part::Block(&function.body)
                .each(&mut |part| has |= matches!(part, Part::Expr(expr) if is_kind(&expr.kind)));
        }
        has
    }

    pub fn emits(&self) -> bool {
        self.has(|kind| matches!(kind, ExprKind::CtxEmit(_)))
    }

    /// Returns whether a handler can keep or forward an ask.
    pub fn defers(&self) -> bool {
        self.has(|kind| matches!(kind, ExprKind::CtxAsker | ExprKind::CtxForward { .. }))
    }

    /// Returns the modules whose messages it sends: indices into [`Module::foreign`], and `None` for itself.
    pub fn receivers(&self) -> Vec<Option<usize>> {
        let sends_to = |module: &Option<usize>| {
            self.has(|kind| match kind {
                ExprKind::CtxSend { message, .. }
                | ExprKind::CtxSendAfter { message, .. }
                | ExprKind::CtxForward { message, .. } => match message.ty {
                    Ty::ForeignMessage(foreign) => *module == Some(foreign),
                    _ => module.is_none(),
                },
                _ => false,
            })
        };
        (0..self.foreign.len()).map(Some).chain([None]).filter(sends_to).collect()
    }
}

/// Returns how often a loop runs its body at most, if its bounds are literals.
pub fn trips(expr: &Expr) -> Option<u64> {
    let (from, to, inclusive) = match &expr.kind {
        ExprKind::For { from, to, inclusive, .. } => (&**from, &**to, *inclusive),
        ExprKind::Threads(threads) => (&threads.from, &threads.to, threads.inclusive),
        _ => return None,
    };
    match (&from.kind, &to.kind) {
        (ExprKind::Int(from), ExprKind::Int(to)) => u64::try_from((to - from + i128::from(inclusive)).max(0)).ok(),
        _ => None,
    }
}
