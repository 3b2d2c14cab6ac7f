//! Lowers a function to its graph, in the order of evaluation of the Rust code that the macro emits.
//!
//! A value that holds references is bound to a temporary, which stays live until the value is consumed. Other values leave no trace.

use proc_macro2::Span;
use ringhold_compiler::ir::{Argument, Block, Expr, ExprKind, Function, Local, Module, ParamKind, Pass, Statement, Ty};
use ringhold_compiler::walk::{self, Part};

use super::borrows::reachable;
use super::graph::{Access, Cause, Graph, Path, Point, PointId, Variable, VariableId};
use super::places::Place;
use super::types;
use crate::problem::Problems;

/// The temporary with an expression's value, if that holds references.
pub type Value = Option<VariableId>;

pub struct Lowering<'a> {
    pub module: &'a Module,
    pub function: &'a Function,
    pub problems: &'a mut Problems,
    pub graph: Graph,
    /// The points that precede the next one. There are none in unreachable code.
    pub current: Vec<PointId>,
    /// The variables of each enclosing scope.
    scopes: Vec<Vec<VariableId>>,
    loops: Vec<Loop>,
    result: Value,
}

struct Loop {
    label: u32,
    /// The number of scopes around it.
    scopes: usize,
    result: Value,
    breaks: Vec<PointId>,
    continues: Vec<PointId>,
}

pub fn function(module: &Module, function: &Function, problems: &mut Problems) -> Graph {
    let span = function.ident.span();
    let entry = Point { access: None, uses: Vec::new(), next: Vec::new(), at: (span, span) };
    let graph = Graph { points: vec![entry], ..Graph::default() };
    let mut lowering = Lowering {
        module,
        function,
        problems,
        graph,
        current: vec![0],
        scopes: Vec::new(),
        loops: Vec::new(),
        result: None,
    };
    for (number, local) in function.locals.iter().enumerate() {
        let ty = match function.params.get(number).map(|param| param.pass) {
            Some(pass @ (Pass::Ref | Pass::RefMut)) => Ty::Ref(Box::new(local.ty.clone()), pass == Pass::RefMut),
            _ => local.ty.clone(),
        };
        let name = Some(local.ident.to_string()).filter(|name| !name.starts_with("__"));
        lowering.variable(name, ty, local.mutable);
    }
    lowering.result = lowering.temporary_for(&function.result);
    lowering.graph.result = lowering.result.map(|result| lowering.first_region(result));
    let value = lowering.block(&function.body);
    lowering.give(lowering.result, value, span);
    lowering.check_source();
    lowering.graph
}

impl Lowering<'_> {
    /// Checks that a returned reference comes from no other parameter than the signature says.
    fn check_source(&mut self) {
        let (Some(result), Some(source)) = (self.graph.result, self.function.source()) else { return };
        let params = self.function.params.iter().enumerate();
        for (number, _) in params.filter(|(number, param)| param.pass != Pass::Value && *number != source) {
            let mut seen = std::collections::HashSet::new();
            if reachable(&self.graph, self.first_region(number), |region| seen.insert(region)).contains(&result) {
                let name = &self.function.locals[number].ident;
                let message = format!(
                    "cannot return a reference into `{name}`, because the result borrows from `self`: return a value"
                );
                self.problems.at(name.span(), message);
            }
        }
    }

    fn variable(&mut self, name: Option<String>, ty: Ty, is_mutable: bool) -> VariableId {
        let (graph, count) = (&mut self.graph, types::regions(self.module, &ty));
        let (id, regions) = (graph.variables.len(), graph.holders.len()..graph.holders.len() + count);
        graph.holders.resize(regions.end, id);
        graph.flows.resize(regions.end, Vec::new());
        graph.variables.push(Variable { name, ty, is_mutable, is_deferred: false, regions });
        id
    }

    pub fn temporary(&mut self, ty: Ty) -> VariableId {
        self.variable(None, ty, true)
    }

    /// Returns a new temporary, if values of this type hold references.
    pub fn temporary_for(&mut self, ty: &Ty) -> Value {
        (types::regions(self.module, ty) > 0).then(|| self.temporary(ty.clone()))
    }

    /// Adds the next point, unless it is unreachable.
    pub fn point(&mut self, access: Option<(Access, Path)>, uses: &[VariableId], at: (Span, Span)) -> Option<PointId> {
        if self.current.is_empty() {
            return None;
        }
        let id = self.graph.points.len();
        self.graph.points.push(Point { access, uses: uses.to_vec(), next: Vec::new(), at });
        let before = std::mem::replace(&mut self.current, vec![id]);
        self.link(&before, Some(id));
        Some(id)
    }

    pub fn link(&mut self, from: &[PointId], to: Option<PointId>) {
        from.iter().for_each(|point| self.graph.points[*point].next.extend(to));
    }

    pub fn bind_with(&mut self, variable: VariableId, uses: &[VariableId], at: (Span, Span)) -> Option<PointId> {
        self.point(Some((Access::Bind, self.whole(variable, at.0).path)), uses, at)
    }

    pub fn bind(&mut self, variable: VariableId, value: Value, span: Span) {
        self.flow(value, self.first_region(variable));
        self.bind_with(variable, value.as_slice(), (span, span));
    }

    /// Binds the result of a branch, a loop or the function.
    pub fn give(&mut self, result: Value, value: Value, span: Span) {
        if let Some(result) = result {
            self.bind(result, value, span);
        }
    }

    /// Adds a variable to the innermost scope.
    pub fn declare(&mut self, variable: VariableId) {
        self.scopes.last_mut().expect("the function's body is a scope").push(variable);
    }

    pub fn scoped<T>(&mut self, inside: impl FnOnce(&mut Self) -> T) -> T {
        self.scopes.push(Vec::new());
        let result = inside(self);
        self.end_scopes(self.scopes.len() - 1);
        self.scopes.pop();
        result
    }

    /// Ends the variables of all scopes but the outermost `kept`.
    fn end_scopes(&mut self, kept: usize) {
        for variable in self.scopes[kept..].concat() {
            self.access(Access::End, &self.whole(variable, Span::call_site()), &[]);
        }
    }

    /// Lowers an expression whose temporary values end with it.
    fn enclosed(&mut self, expr: &Expr) -> Value {
        self.scoped(|this| this.expr(expr))
    }

    fn block(&mut self, block: &Block) -> Value {
        self.scoped(|this| {
            block.statements.iter().for_each(|statement| this.statement(statement));
            this.check_divergence(&block.ty, this.function.ident.span());
            block.value.as_ref().and_then(|value| this.enclosed(value))
        })
    }

    fn statement(&mut self, statement: &Statement) {
        match statement {
            Statement::Expr(expr) => _ = self.enclosed(expr),
            Statement::Let { local: Local(local), value } => {
                let span = self.function.locals[*local].ident.span();
                match value {
                    Some(value) => {
                        let value = self.enclosed(value);
                        self.bind(*local, value, span);
                    }
                    None => {
                        self.graph.variables[*local].is_deferred = true;
                        self.access(Access::Declare, &self.whole(*local, span), &[]);
                    }
                }
                self.declare(*local);
            }
        }
    }

    pub fn expr(&mut self, expr: &Expr) -> Value {
        let value = self.evaluate(expr);
        self.check_divergence(&expr.ty, expr.span);
        value
    }

    /// Code of the type `Never` can stand for any value, so nothing may follow it.
    fn check_divergence(&mut self, ty: &Ty, span: Span) {
        if *ty == Ty::Never && !std::mem::take(&mut self.current).is_empty() {
            self.problems.at(
                span,
                "control can reach the end of this code: move its `return`, `break` or `continue` into a statement",
            );
        }
    }

    fn evaluate(&mut self, expr: &Expr) -> Value {
        use ExprKind as Kind;
        let (module, span) = (self.module, expr.span);
        match &expr.kind {
            // The `()` in `Ok(())` is not stored.
            Kind::Place(place) if place.ty == Ty::Unit => None,
            Kind::Place(place) => {
                let place = self.place(place);
                self.read(place)
            }
            Kind::Borrow(place, is_mutable) => {
                let place = self.place(place);
                Some(self.borrow(&place, *is_mutable, Cause::Reference))
            }
            Kind::BorrowTemporary(value, is_mutable) => {
                let (held, value) = (self.temporary(value.ty.clone()), self.expr(value));
                self.bind(held, value, span);
                self.declare(held);
                Some(self.borrow(&self.whole(held, span), *is_mutable, Cause::Reference))
            }
            Kind::TakeAsker(place) => {
                let place = self.place(place);
                self.borrow(&place, true, Cause::Reference);
                None
            }
            Kind::Assign(place, value) | Kind::AssignOp(_, place, value) => {
                let (value, place) = (self.expr(value), self.place(place));
                if matches!(expr.kind, Kind::AssignOp(..)) {
                    self.access(Access::Read, &place, &[]);
                }
                self.assign(&place, value);
                None
            }
            Kind::Array(items) => self.aggregate(expr, items.iter().map(|item| (0, item))),
            Kind::Repeat(item, _) => {
                if types::moves(module, &item.ty) {
                    self.problems.at(item.span, "cannot repeat a value that holds a `&mut`: keep indexes");
                }
                self.aggregate(expr, [(0, &**item)])
            }
            Kind::Struct { fields, .. } => self.aggregate(expr, fields.iter().map(|(index, value)| (*index, value))),
            Kind::Variant { id, variant, fields } => self.aggregate(
                expr,
                fields.iter().map(|(index, value)| (types::position(module, *id, *variant, *index), value)),
            ),
            Kind::Call { function, arguments } => self.call(&module.functions[*function], arguments, expr),
            Kind::And(left, right) | Kind::Or(left, right) => {
                self.enclosed(left);
                let skipped = self.current.clone();
                self.enclosed(right);
                self.join(skipped, span);
                None
            }
            Kind::If { condition, then, otherwise } => {
                self.enclosed(condition);
                let (result, untaken) = (self.temporary_for(&expr.ty), self.current.clone());
                let value = self.block(then);
                self.give(result, value, span);
                let taken = std::mem::replace(&mut self.current, untaken);
                let value = otherwise.as_ref().and_then(|otherwise| self.enclosed(otherwise));
                self.give(result, value, span);
                self.join(taken, span);
                result
            }
            Kind::Match { subject, arms } => self.choice(subject, arms, &expr.ty),
            Kind::Block(block) => self.block(block),
            Kind::Loop { label, body } => self.repeat(*label, expr, body, |_| Vec::new()),
            Kind::While { label, condition, body } => self.repeat(*label, expr, body, |this| {
                this.enclosed(condition);
                this.current.clone()
            }),
            Kind::For { label, local, from, to, body, .. } => self.count((*label, *local), [from, to], body, expr),
            Kind::Threads(threads) => {
                self.use_context(span);
                self.count((threads.label, threads.local), [&threads.from, &threads.to], &threads.body, expr)
            }
            Kind::Break { label, value } => {
                let (value, index) = (value.as_ref().and_then(|value| self.expr(value)), self.leave(*label));
                self.give(self.loops[index].result, value, span);
                self.loops[index].breaks.append(&mut self.current);
                None
            }
            Kind::Continue { label } => {
                let index = self.leave(*label);
                self.loops[index].continues.append(&mut self.current);
                None
            }
            Kind::Return(value) => {
                let value = value.as_ref().and_then(|value| self.expr(value));
                self.give(self.result, value, span);
                self.current.clear();
                None
            }
            Kind::CtxReply(_)
            | Kind::CtxEmit(_)
            | Kind::CtxSend { .. }
            | Kind::CtxSendAfter { .. }
            | Kind::CtxForward { .. }
            | Kind::CtxAnswer { .. } => {
                // The macro evaluates the arguments first if they take something from the context. Otherwise they may only read it.
                let reserved =
                    (!takes_from_context(expr)).then(|| self.borrow(&self.context(span), false, Cause::Context));
                self.operands(expr);
                self.point(None, reserved.as_slice(), (span, span));
                self.borrow(&self.context(span), true, Cause::Context);
                None
            }
            Kind::CtxLog { .. } | Kind::CtxRandom | Kind::CtxAsker | Kind::CtxTimer | Kind::CtxStop => {
                self.operands(expr);
                self.borrow(&self.context(span), true, Cause::Context);
                None
            }
            Kind::CtxId | Kind::CtxSender | Kind::CtxKey | Kind::CtxNow | Kind::CtxHasRoom => {
                self.use_context(span);
                None
            }
            // These have only plain operands, and a plain result.
            Kind::Bool(_)
            | Kind::Int(_)
            | Kind::Float(_)
            | Kind::Zero
            | Kind::ForeignVariant { .. }
            | Kind::MakeId { .. }
            | Kind::Unary(..)
            | Kind::Binary(..)
            | Kind::Cast(_)
            | Kind::Builtin(..)
            | Kind::IsSet(_)
            | Kind::IsWaiting(_)
            | Kind::IdKey(_)
            | Kind::IdType(_) => {
                self.operands(expr);
                None
            }
        }
    }

    /// Evaluates the operands of an expression, and then uses them.
    fn operands(&mut self, expr: &Expr) {
        let operands = walk::parts(expr)
            .into_iter()
            .filter_map(|part| if let Part::Expr(operand) = part { Some(operand) } else { None });
        let values: Vec<VariableId> = operands.filter_map(|operand| self.expr(operand)).collect();
        if !values.is_empty() {
            self.point(None, &values, (expr.span, expr.span));
        }
    }

    /// Builds an array, a struct or a variant. Each part comes with its position among the type's fields.
    fn aggregate<'e>(&mut self, expr: &Expr, parts: impl IntoIterator<Item = (usize, &'e Expr)>) -> Value {
        let values: Vec<(usize, VariableId)> =
            parts.into_iter().filter_map(|(position, part)| Some((position, self.expr(part)?))).collect();
        let whole = self.temporary_for(&expr.ty)?;
        for (position, value) in &values {
            self.flow(Some(*value), self.first_region(whole) + types::regions_before(self.module, &expr.ty, *position));
        }
        self.bind_with(whole, &values.into_iter().map(|(_, value)| value).collect::<Vec<_>>(), (expr.span, expr.span));
        Some(whole)
    }

    fn call(&mut self, callee: &Function, arguments: &[Argument], expr: &Expr) -> Value {
        let (at, mut receiver) = ((expr.span, expr.span), None);
        let is_method = callee.params.first().is_some_and(|param| callee.locals[param.local.0].ident == "self");
        let mut values: Vec<Value> = Vec::new();
        for argument in arguments {
            let value = match argument {
                Argument::Value(value) => self.expr(value),
                Argument::Context => Some(self.borrow(&self.context(expr.span), true, Cause::Context)),
                Argument::Ref(place) | Argument::RefMut(place) => {
                    let (place, is_mutable) = (self.place(place), matches!(argument, Argument::RefMut(_)));
                    // A two-phase borrow: the arguments of a method may still read its receiver.
                    let is_deferred = is_mutable && is_method && values.is_empty();
                    let reference = self.borrow(&place, is_mutable && !is_deferred, Cause::Reference);
                    receiver = receiver.or(is_deferred.then_some(place));
                    Some(reference)
                }
            };
            values.push(value);
        }
        if let Some(receiver) = receiver {
            self.point(None, values[0].as_slice(), at);
            values[0] = Some(self.borrow(&receiver, true, Cause::Reference));
        }
        let uses: Vec<VariableId> = values.iter().flatten().copied().collect();
        let Some(result) = self.temporary_for(&expr.ty) else {
            self.point(None, &uses, at);
            return None;
        };
        if let Some(source) = callee.source().and_then(|source| values[source]) {
            let (from, to) = (self.first_region(source), self.first_region(result));
            self.graph.flows[from].push(to);
        }
        self.bind_with(result, &uses, at);
        Some(result)
    }

    fn context(&self, span: Span) -> Place {
        let param = self.function.params.iter().find(|param| param.kind == ParamKind::Context);
        self.whole(param.expect("a function that uses the context has it as a parameter").local.0, span).deref()
    }

    fn use_context(&mut self, span: Span) {
        self.access(Access::Read, &self.context(span), &[]);
    }

    /// Continues after both the current points and these.
    fn join(&mut self, mut others: Vec<PointId>, span: Span) {
        self.current.append(&mut others);
        self.point(None, &[], (span, span));
    }

    fn count(&mut self, (label, counter): (u32, Local), ends: [&Expr; 2], body: &Block, expr: &Expr) -> Value {
        ends.into_iter().for_each(|end| _ = self.expr(end));
        self.repeat(label, expr, body, |this| {
            let exits = this.current.clone();
            this.bind(counter.0, None, expr.span);
            this.declare(counter.0);
            exits
        })
    }

    /// Lowers a loop. `head` begins each iteration, and returns the points at which the loop may end.
    fn repeat(&mut self, label: u32, expr: &Expr, body: &Block, head: impl FnOnce(&mut Self) -> Vec<PointId>) -> Value {
        let (start, result) = (self.point(None, &[], (expr.span, expr.span)), self.temporary_for(&expr.ty));
        let (scopes, mut exits) = (self.scopes.len(), Vec::new());
        self.scoped(|this| {
            exits = head(this);
            this.loops.push(Loop { label, scopes, result, breaks: Vec::new(), continues: Vec::new() });
            this.block(body);
        });
        let Loop { breaks, continues, .. } = self.loops.pop().expect("it was pushed above");
        let ends = std::mem::replace(&mut self.current, exits);
        self.link(&[ends, continues].concat(), start);
        self.join(breaks, expr.span);
        result
    }

    /// Ends the scopes inside the loop with this label, and returns the loop's index.
    fn leave(&mut self, label: u32) -> usize {
        let index =
            self.loops.iter().rposition(|enclosing| enclosing.label == label).expect("the front end found the loop");
        self.end_scopes(self.loops[index].scopes);
        index
    }
}

/// Returns whether an expression takes an asker, a timer or a random number from the context, or passes the context on.
fn takes_from_context(expr: &Expr) -> bool {
    let mut takes = false;
    Part::Expr(expr).each(&mut |part| {
        takes |= match part {
            Part::Expr(Expr { kind: ExprKind::Call { arguments, .. }, .. }) => {
                arguments.iter().any(|argument| matches!(argument, Argument::Context))
            }
            Part::Expr(Expr { kind, .. }) => {
                matches!(kind, ExprKind::CtxAsker | ExprKind::CtxRandom | ExprKind::CtxTimer)
            }
            _ => false,
        }
    });
    takes
}
