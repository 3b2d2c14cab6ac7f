//! `for i in ctx.threads(LOW..HIGH)`: a loop whose iterations are distributed over the actor's threads.
//!
//! The threads run at the same time and in any order, and the result has to be that of a plain loop. So an iteration may change its
//! own locals, its own item of arrays in the state (`state.cells[i]`), and locals that all iterations only combine into (`sum +=
//! e`); no iteration reads a place that another writes. The rules are checked on the finished body, where every name is resolved.

use std::collections::HashSet;

use proc_macro2::{Ident, Span};
use syn::{Expr, ExprForLoop, ExprMethodCall};

use super::body::{Checker, Hint, Origin};
use super::errors::At;
use super::infer::Type;
use super::tree::{Finish, Node};
use crate::ir::{
    self, Argument, BinOp, Block, Builtin, Combine, ExprKind, Int, Local, Pattern, Place, Projection, Reduction,
    Statement, Threads, Ty,
};
use crate::layout::{self, Types};

/// The maximum size of the outer locals that a loop captures. Each thread gets a copy. It matches `kernels/cuda/context.cuh`.
const LOOP_BYTES_MAX: u64 = 512;
/// Locals that one loop combines into. `kernels/cuda/context.cuh` has room for twice as many, because each sum of integers needs two.
const REDUCTIONS_MAX: usize = 8;

const HOW_TO_COMBINE: &str = "`+=`, `|=`, `&=`, `^=`, `x = x.min(..)` or `x = x.max(..)`";

impl Checker<'_, '_> {
    /// The call of `threads`, where a `for` loop is over one.
    pub fn threads_call<'e>(&self, over: &'e Expr) -> Option<&'e ExprMethodCall> {
        match over {
            Expr::Paren(inner) => self.threads_call(&inner.expr),
            Expr::Group(inner) => self.threads_call(&inner.expr),
            Expr::MethodCall(call) if call.method == "threads" => self.context_named(&call.receiver).map(|_| call),
            _ => None,
        }
    }

    pub fn data_parallel(&mut self, e: &Expr, counted: &ExprForLoop, call: &ExprMethodCall) -> Node {
        let at = At::of(e);
        let is_wide = self.world.threads_per_actor > 1;
        if !is_wide {
            let advice = "`threads` requires a wide actor: write a plain range, `for i in 0..LENGTH`, or set \
                 `#[ringhold::actor(threads_per_actor = 32)]`";
            self.error(&call.method, advice);
        }
        if let syn::Pat::Ident(syn::PatIdent { mutability: Some(word), .. }) = &*counted.pat {
            self.error(word, "the counter of a parallel loop cannot be mutable: remove `mut`");
        }
        let [Expr::Range(range)] = &call.args.iter().collect::<Vec<_>>()[..] else {
            self.error(&call.method, "`threads` takes the loop's range: write `for i in ctx.threads(0..LENGTH)`");
            return Node::error(at);
        };
        let Some((from, to, inclusive)) = self.range(&Expr::Range(range.clone())) else {
            return Node::error(at);
        };
        let ((label, local, body), sums) =
            self.collecting_sums(|this| this.counted_body(counted, from.ty.clone(), Origin::Iteration));
        let mut locals: Vec<(Ident, Type)> =
            self.locals.iter().map(|local| (local.ident.clone(), local.ty.clone())).collect();
        if matches!(*counted.pat, syn::Pat::Wild(_)) {
            // The name that the suggestion uses.
            locals[local.0].0 = Ident::new("i", at.start);
        }
        Node::new(Type::Unit, at, move |f| {
            let (from, to, body) = (from.finish(f), to.finish(f), body.finish(f));
            if !is_wide {
                return ExprKind::For {
                    label,
                    local,
                    from: from.into(),
                    to: to.into(),
                    inclusive,
                    reversed: false,
                    body,
                };
            }
            let found = Rules::check(f, &locals, (label, local), sums.locals(), &body);
            if layout_bytes(f, &locals, &found, &from.ty) > LOOP_BYTES_MAX {
                let rule = format!(
                    "this loop reads more than {LOOP_BYTES_MAX} bytes of local variables, which are copied to every thread: keep \
                     large values in `State`"
                );
                f.world.errors.at(&At::from(at.start), rule);
            }
            let threads = ExprKind::Threads(Box::new(Threads {
                label,
                local,
                from,
                to,
                inclusive,
                body,
                captures: found.captures,
                reads_id: found.reads_id,
                reads_sender: found.reads_sender,
                reads_now: found.reads_now,
                reductions: found.reductions,
            }));
            sums.around(f, ir::Expr::new(Ty::Unit, at.start, threads))
        })
    }

    /// Refuses a `ctx.threads(..)` that is not a loop's range.
    pub fn refuse_threads(&mut self, call: &ExprMethodCall, at: At) -> Node {
        self.error(
            &call.method,
            "`threads` is only supported as the range of a `for` loop: write `for i in ctx.threads(0..LENGTH) { .. }`",
        );
        for argument in &call.args {
            if !matches!(argument, Expr::Range(_)) {
                self.expr(argument, Hint::None);
            }
        }
        Node::error(at)
    }
}

/// Returns the size of the captured locals, which the C++ copies to each thread.
fn layout_bytes(f: &mut Finish, locals: &[(Ident, Type)], found: &Found, counter: &Ty) -> u64 {
    let mut parts = vec![layout::of(f.world, counter)];
    for local in &found.captures {
        parts.push(match found.in_state.contains(local) {
            true => layout::of(f.world, &Ty::Int(Int::U64)),
            false => {
                let (ident, ty) = &locals[local.0];
                layout::of(f.world, &f.ty(ty, At::from(ident.span())))
            }
        });
    }
    let ids = usize::from(found.reads_id) + usize::from(found.reads_sender) + usize::from(found.reads_now);
    parts.extend((0..ids).map(|_| layout::of(f.world, &Ty::ActorId)));
    parts.iter().fold(0, |offset: u64, part| offset.next_multiple_of(part.align) + part.size)
}

/// The outer locals that a loop's body uses.
#[derive(Default)]
struct Found {
    captures: Vec<Local>,
    /// The reference parameters among them.
    in_state: Vec<Local>,
    reads_id: bool,
    reads_sender: bool,
    reads_now: bool,
    reductions: Vec<Reduction>,
}

/// A place in the state that an iteration uses.
struct Access<'b> {
    place: &'b Place,
    writes: bool,
}

struct Rules<'b, 'f, 'w, 'a> {
    f: &'b Finish<'w, 'a>,
    locals: &'f [(Ident, Type)],
    counter: Local,
    /// Declared in the body, with the counter.
    inside: HashSet<Local>,
    /// Of the loop itself, and of the loops in its body.
    label: u32,
    labels: HashSet<u32>,
    /// Each [checked sum](super::sums), with the reduction that checks it and counts towards no limit.
    sums: Vec<(Local, Local)>,
    accesses: Vec<Access<'b>>,
    /// Reads of locals from outside.
    reads: Vec<(Local, At)>,
    found: Found,
}

impl<'b, 'f, 'w, 'a> Rules<'b, 'f, 'w, 'a> {
    /// Checks the body against the rules for data-parallel loops.
    fn check(
        f: &mut Finish<'w, 'a>,
        locals: &'f [(Ident, Type)],
        (label, counter): (u32, Local),
        sums: Vec<(Local, Local)>,
        body: &'b Block,
    ) -> Found {
        let mut rules = Rules {
            f: &*f,
            locals,
            counter,
            inside: HashSet::from([counter]),
            label,
            labels: HashSet::new(),
            sums,
            accesses: Vec::new(),
            reads: Vec::new(),
            found: Found::default(),
        };
        rules.block(body);
        rules.no_item_is_shared();
        rules.reductions_are_not_read();
        let found = rules.found;
        f.in_state.extend(&found.in_state);
        found
    }

    fn error(&self, at: At, message: impl std::fmt::Display) {
        self.f.world.errors.at(&at, message);
    }

    fn name(&self, local: Local) -> String {
        self.locals[local.0].0.to_string()
    }

    fn block(&mut self, block: &'b Block) {
        for statement in &block.statements {
            match statement {
                Statement::Let { local, value } => {
                    self.all(value);
                    self.inside.insert(*local);
                }
                Statement::Expr(expr) => self.expr(expr),
            }
        }
        self.all(block.value.as_deref());
    }

    fn all(&mut self, exprs: impl IntoIterator<Item = &'b ir::Expr>) {
        exprs.into_iter().for_each(|expr| self.expr(expr));
    }

    fn expr(&mut self, expr: &'b ir::Expr) {
        let at = At::from(expr.span);
        match &expr.kind {
            ExprKind::Bool(_) | ExprKind::Int(_) | ExprKind::Float(_) | ExprKind::Zero => {}
            ExprKind::Place(place) | ExprKind::Borrow(place, false) => self.read(place),
            ExprKind::Borrow(place, true) => self.write(place),
            ExprKind::Array(items) | ExprKind::Builtin(_, items) => self.all(items),
            ExprKind::Struct { fields, .. } | ExprKind::Variant { fields, .. } => {
                self.all(fields.iter().map(|(_, value)| value));
            }
            ExprKind::ForeignVariant { fields, .. } => self.all(fields.iter().map(|(_, value)| value)),
            ExprKind::Repeat(inner, _)
            | ExprKind::MakeId { key: inner, .. }
            | ExprKind::Unary(_, inner)
            | ExprKind::Cast(inner)
            | ExprKind::IdKey(inner)
            | ExprKind::IdType(inner)
            | ExprKind::BorrowTemporary(inner, _)
            | ExprKind::IsSet(inner)
            | ExprKind::IsWaiting(inner) => self.expr(inner),
            ExprKind::Binary(_, a, b) | ExprKind::And(a, b) | ExprKind::Or(a, b) => self.all([&**a, b]),
            ExprKind::Assign(place, value) => self.assign(place, value),
            ExprKind::AssignOp(op, place, value) => self.assign_op(*op, place, value, at),
            ExprKind::Call { arguments, .. } => arguments.iter().for_each(|argument| self.argument(argument, at)),
            ExprKind::If { condition, then, otherwise } => {
                self.expr(condition);
                self.block(then);
                self.all(otherwise.as_deref());
            }
            ExprKind::Match { subject, arms } => {
                self.expr(subject);
                for arm in arms {
                    self.bind(&arm.pattern);
                    self.all(&arm.guard);
                    self.expr(&arm.body);
                }
            }
            ExprKind::Block(block) => self.block(block),
            ExprKind::Loop { label, body } => {
                self.labels.insert(*label);
                self.block(body);
            }
            ExprKind::While { label, condition, body } => {
                self.labels.insert(*label);
                self.expr(condition);
                self.block(body);
            }
            ExprKind::For { label, local, from, to, body, .. } => {
                self.labels.insert(*label);
                self.all([&**from, to]);
                self.inside.insert(*local);
                self.block(body);
            }
            ExprKind::Threads(_) => {
                self.error(at, "parallel loops cannot be nested: write a plain loop, `for j in 0..LENGTH`");
            }
            ExprKind::Break { label, value } => {
                self.all(value.as_deref());
                if !self.labels.contains(label) {
                    let advice = "cannot `break` out of a parallel loop: write `continue` to end this iteration";
                    self.error(at, advice);
                }
            }
            ExprKind::Continue { label } => {
                if *label != self.label && !self.labels.contains(label) {
                    self.error(at, "cannot jump out of a parallel loop: write `continue` to end this iteration");
                }
            }
            ExprKind::Return(value) => {
                self.all(value.as_deref());
                let advice = "cannot return from a parallel loop: reduce into a variable, as in `found |= ..`, and return after the loop";
                self.error(at, advice);
            }
            ExprKind::CtxId => self.found.reads_id = true,
            ExprKind::CtxSender => self.found.reads_sender = true,
            ExprKind::CtxNow => self.found.reads_now = true,
            // The send that it limits is refused.
            ExprKind::CtxHasRoom => {}
            ExprKind::CtxKey => {
                self.error(
                    at,
                    "cannot call `ctx.key()` in a parallel loop: keep the key in a variable before the loop",
                );
            }
            ExprKind::CtxRandom => {
                self.error(
                    at,
                    "cannot draw random numbers in a parallel loop: call `ctx.random()` before the loop, and mix the index into it",
                );
            }
            ExprKind::CtxReply(reply) | ExprKind::CtxEmit(reply) => {
                self.expr(reply);
                self.acts(at);
            }
            ExprKind::CtxSend { to, message } => {
                self.all([&**to, message]);
                self.acts(at);
            }
            ExprKind::CtxSendAfter { delay_us, to, message } => {
                self.all([&**delay_us, to, message]);
                self.acts(at);
            }
            ExprKind::CtxForward { to, message } => {
                self.all([&**to, message]);
                self.acts(at);
            }
            ExprKind::CtxAnswer { asker, reply } => {
                self.all([&**asker, reply]);
                self.acts(at);
            }
            ExprKind::TakeAsker(place) => {
                self.write(place);
                self.acts(at);
            }
            ExprKind::CtxLog { values, .. } => {
                self.all(values);
                self.acts(at);
            }
            ExprKind::CtxAsker | ExprKind::CtxTimer | ExprKind::CtxStop => self.acts(at),
        }
    }

    fn acts(&self, at: At) {
        let advice = "`ctx` is read-only in a parallel loop: store the result in the state or in a variable, and make this call after the loop";
        self.error(at, advice);
    }

    fn bind(&mut self, pattern: &Pattern) {
        pattern.each_bound(&mut |local| _ = self.inside.insert(local));
    }

    fn argument(&mut self, argument: &'b Argument, call: At) {
        match argument {
            Argument::Value(value) => self.expr(value),
            Argument::Ref(place) => self.read(place),
            Argument::RefMut(place) => self.write(place),
            Argument::Context => {
                self.error(
                    call,
                    "cannot pass `ctx` to a function in a parallel loop: call the function before or after the loop",
                );
            }
        }
    }

    // ---- Places.

    /// Returns whether the place is a local of the body, or the target of such a local. A target was checked where it was borrowed.
    fn is_inside(&self, place: &Place) -> bool {
        self.inside.contains(&place.root)
    }

    /// Whether it is a whole local from outside.
    fn is_whole_local(&self, place: &Place) -> bool {
        !place.deref && !self.is_inside(place) && place.projections.is_empty()
    }

    fn is_counter(&self, index: &ir::Expr) -> bool {
        matches!(&index.kind, ExprKind::Place(place) if place.root == self.counter)
    }

    fn indexes(&mut self, place: &'b Place) {
        for projection in &place.projections {
            if let Projection::Index { index, .. } = projection {
                self.expr(index);
            }
        }
    }

    fn capture(&mut self, place: &Place) {
        let ty = self.f.world.settle(self.f.vars, &self.locals[place.root.0].1);
        if ty.is_ok_and(|ty| layout::has_references(self.f.world, &ty)) {
            let name = self.name(place.root);
            let advice = format!(
                "cannot use the reference `{name}` from outside the parallel loop: name its target directly, or put `let {name} = ..` inside the loop"
            );
            return self.error(at(place), advice);
        }
        if !self.found.captures.contains(&place.root) {
            self.found.captures.push(place.root);
            if place.deref {
                self.found.in_state.push(place.root);
            }
        }
    }

    fn read(&mut self, place: &'b Place) {
        self.indexes(place);
        if self.is_inside(place) {
            return;
        }
        self.capture(place);
        if place.deref {
            self.accesses.push(Access { place, writes: false });
        } else {
            self.reads.push((place.root, at(place)));
        }
    }

    fn write(&mut self, place: &'b Place) {
        self.indexes(place);
        if self.is_inside(place) {
            return;
        }
        if !place.deref {
            let name = self.name(place.root);
            let number = if place.projections.is_empty() { "it" } else { "a separate number" };
            let advice = format!(
                "every thread has its own copy of `{name}`: declare it in the loop's body, or reduce into {number} with {HOW_TO_COMBINE}"
            );
            return self.error(at(place), advice);
        }
        let (text, counter) = (self.text(place), self.name(self.counter));
        let indexes = || place.projections.iter().filter(|projection| matches!(projection, Projection::Index { .. }));
        if indexes().any(|projection| matches!(projection, Projection::Index { index, .. } if self.is_counter(index))) {
            self.capture(place);
            return self.accesses.push(Access { place, writes: true });
        }
        let advice = if indexes().next().is_some() {
            format!(
                "an iteration can only write its own item, at `[{counter}]`: loop over the items to write, and compute the indexes \
                 of the items to read"
            )
        } else if matches!(place.ty, Ty::Array(..)) {
            format!("an iteration can only write its own item: write `{text}[{counter}] = ..`")
        } else {
            format!(
                "all threads would modify `{text}` at once: reduce into a variable with {HOW_TO_COMBINE}, and store it in `{text}` after the loop"
            )
        };
        self.error(at(place), advice);
    }

    /// The place as a person writes it, without its indexes.
    fn text(&self, place: &Place) -> String {
        let fields = place.projections.iter().filter_map(|projection| match projection {
            Projection::Field { id, index } => Some(format!(".{}", self.f.world.structure(*id).fields[*index].ident)),
            Projection::Index { .. } => None,
        });
        fields.fold(self.name(place.root), |text, field| text + &field)
    }

    // ---- Combining.

    fn assign(&mut self, place: &'b Place, value: &'b ir::Expr) {
        if let ExprKind::Builtin(builtin @ (Builtin::Min | Builtin::Max | Builtin::WrappingAdd), arguments) =
            &value.kind
            && let ExprKind::Place(receiver) = &arguments[0].kind
            && receiver.root == place.root
            && self.is_whole_local(place)
            && self.is_whole_local(receiver)
        {
            self.expr(&arguments[1]);
            let by = match builtin {
                Builtin::Min => Combine::Min,
                Builtin::Max => Combine::Max,
                _ if self.sums.iter().any(|(total, _)| *total == place.root) => {
                    return self.refuse_mixed(place.root, at(place));
                }
                _ => Combine::Add,
            };
            return self.combine(place, by, at(place));
        }
        self.expr(value);
        self.write(place);
    }

    fn assign_op(&mut self, op: BinOp, place: &'b Place, value: &'b ir::Expr, operator: At) {
        self.expr(value);
        if !self.is_whole_local(place) {
            return self.write(place);
        }
        let by = match op {
            BinOp::Add => Combine::Add,
            BinOp::BitOr => Combine::Or,
            BinOp::BitAnd => Combine::And,
            BinOp::BitXor => Combine::Xor,
            BinOp::Sub => {
                return self
                    .error(operator, "cannot reduce with `-=`: write `+=`, and subtract the sum after the loop");
            }
            _ => {
                let advice = format!(
                    "unsupported reduction, because threads combine their results in any order: use {HOW_TO_COMBINE}"
                );
                return self.error(operator, advice);
            }
        };
        self.combine(place, by, operator);
    }

    fn refuse_mixed(&mut self, local: Local, at: At) {
        let name = self.name(local);
        self.error(at, format!("`{name}` is already reduced with another operator: use one variable for each"));
    }

    fn combine(&mut self, place: &Place, by: Combine, at: At) {
        let local = place.root;
        match self.found.reductions.iter().find(|reduction| reduction.local == local) {
            Some(other) if other.by != by => self.refuse_mixed(local, at),
            Some(_) => {}
            None => {
                self.found.reductions.push(Reduction { local, by, ty: place.ty.clone() });
                let is_written = |local: Local| self.sums.iter().all(|(_, added)| *added != local);
                let written = self.found.reductions.iter().filter(|reduction| is_written(reduction.local));
                if written.count() == REDUCTIONS_MAX + 1 && is_written(local) {
                    let rule =
                        format!("a loop can reduce into at most {REDUCTIONS_MAX} variables: write a second loop");
                    self.error(at, rule);
                }
            }
        }
    }

    fn reductions_are_not_read(&self) {
        for (local, at) in &self.reads {
            if self.found.reductions.iter().any(|reduction| reduction.local == *local) {
                let name = self.name(*local);
                self.error(
                    *at,
                    format!("cannot read `{name}` inside the loop that reduces into it: read it after the loop"),
                );
            }
        }
    }

    // ---- Conflicts between iterations.

    fn no_item_is_shared(&self) {
        for (position, access) in self.accesses.iter().enumerate() {
            let others = self.accesses.iter().enumerate().filter(|(other, _)| *other != position);
            // If two writes clash, the later one is reported.
            let mut clashing = others.filter(|(other, with)| with.writes && (!access.writes || *other < position));
            if clashing.any(|(_, with)| !self.apart(access.place, with.place)) {
                let (text, counter) = (self.text(access.place), self.name(self.counter));
                let advice = format!(
                    "other iterations write to `{text}`, so this one can only use its own item, `[{counter}]`: to read other \
                     items, write to a second array in this loop, and copy it back in another loop"
                );
                self.error(at(access.place), advice);
            }
        }
    }

    /// Returns whether the two places never name the same storage in different iterations.
    fn apart(&self, a: &Place, b: &Place) -> bool {
        let pairs = a.projections.iter().zip(&b.projections);
        a.root != b.root
            || pairs.into_iter().any(|pair| match pair {
                (Projection::Field { index: a, .. }, Projection::Field { index: b, .. }) => a != b,
                (Projection::Index { index: a, .. }, Projection::Index { index: b, .. }) => {
                    let literals = matches!((&a.kind, &b.kind), (ExprKind::Int(a), ExprKind::Int(b)) if a != b);
                    literals || (self.is_counter(a) && self.is_counter(b))
                }
                _ => false,
            })
    }
}

fn at(place: &Place) -> At {
    let (start, end): (Span, Span) = (place.span, place.end);
    At { start, end }
}
