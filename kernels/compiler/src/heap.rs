//! Plans where a handler copies its growing texts and collections, and which loops free their garbage.
//!
//! Values are copied as in the rest of the language, but the bytes of a growing value are only a handle. So reading a place must also
//! copy the buffers, unless sharing them cannot change a result:
//!
//! - The value is used at once, as by `ctx.reply`, or a local gives it up: as the result of its block, or for its own next value.
//! - The value goes to a local that never changes, and its source cannot change while that local exists. Such a local is an *alias*.
//!
//! The bytes of a text never change, so a local that holds only texts can be an alias of any place. The runtime's part is in
//! `kernels/actor/src/handler/heap/`.

use std::collections::{HashMap, HashSet};

use crate::ir::{
    Argument, Arm, Block, Builtin, BuiltinType, Expr, ExprKind, Function, HeapOp, Local, LocalInfo, Module, Pass,
    Pattern, Place, Projection, Statement, Ty,
};
use crate::layout;
use crate::walk::{self, Part};

/// The copies and releases of a module. Nodes of the IR are identified by their addresses.
#[derive(Default)]
pub struct Plan {
    copies: HashSet<*const Expr>,
    copied_locals: HashSet<*const LocalInfo>,
    releases: HashSet<*const Expr>,
    /// The types that are copied, or are the first argument of a [`HeapOp`].
    pub types: Vec<Ty>,
}

impl Plan {
    pub fn of_actor(module: &Module) -> Plan {
        let mut analysis = Analysis {
            module,
            plan: Plan::default(),
            buffers: HashMap::new(),
            written: Vec::new(),
            allocates: Vec::new(),
            aliases: HashSet::new(),
            brief_aliases: HashSet::new(),
            last_reads: HashSet::new(),
        };
        if module.grows_at.is_some() {
            module.functions.iter().for_each(|function| analysis.function(function));
            // The runtime reads the message again after the handler.
            let handle = &module.functions[module.handle];
            let message = handle.params[1].local;
            if analysis.written[module.handle].contains(&message) {
                analysis.copy_local(&handle.locals[message.0]);
            }
        }
        analysis.plan
    }

    /// Returns whether the value of an expression gets its own buffers.
    pub fn copies(&self, expr: &Expr) -> bool {
        self.copies.contains(&std::ptr::from_ref(expr))
    }

    /// Returns whether a local of a pattern, or the message of `handle`, gets its own buffers.
    pub fn copies_local(&self, local: &LocalInfo) -> bool {
        self.copied_locals.contains(&std::ptr::from_ref(local))
    }

    /// Returns whether each iteration of a loop frees everything that the earlier ones have allocated.
    pub fn releases(&self, looping: &Expr) -> bool {
        self.releases.contains(&std::ptr::from_ref(looping))
    }

    /// Returns the position of a type in [`Plan::types`].
    pub fn position(&self, ty: &Ty) -> usize {
        self.types.iter().position(|known| known == ty).expect("the analysis has seen this use")
    }

    fn add_type(&mut self, ty: &Ty) {
        if !self.types.contains(ty) {
            self.types.push(ty.clone());
        }
    }
}

/// How long the user of a value relies on its buffers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// It may change them.
    Owned,
    /// It reads them at any later time.
    Lasting,
    /// It reads them before anything is written.
    Brief,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Buffers {
    None,
    Texts,
    Collections,
}

/// The buffers of a `match`'s subject.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Owned,
    Unchanging,
    Changing,
}

struct Analysis<'m> {
    module: &'m Module,
    plan: Plan,
    buffers: HashMap<Ty, Buffers>,
    /// For each function up to the current one, the locals that change after their declaration.
    written: Vec<HashSet<Local>>,
    /// For each earlier function, whether it may allocate.
    allocates: Vec<bool>,
    aliases: HashSet<Local>,
    /// The aliases whose sources may change after their blocks.
    brief_aliases: HashSet<Local>,
    /// The reads of a local in the value that is assigned to it.
    last_reads: HashSet<*const Place>,
}

impl<'m> Analysis<'m> {
    fn function(&mut self, function: &'m Function) {
        let mut written = HashSet::new();
        Part::Block(&function.body).each(&mut |part| match part {
            Part::Place(place, true) if !place.deref => written.extend([place.root]),
            _ => {}
        });
        self.aliases =
            function.params.iter().map(|param| param.local).filter(|local| !written.contains(local)).collect();
        self.brief_aliases.clear();
        self.written.push(written);
        self.statements(&function.body);
        function.body.value.iter().for_each(|value| self.result(value));
        let allocates = self.may_allocate(Part::Block(&function.body));
        self.allocates.push(allocates);
    }

    fn current(&self) -> &'m Function {
        &self.module.functions[self.written.len() - 1]
    }

    fn is_written(&self, local: Local) -> bool {
        self.written[self.written.len() - 1].contains(&local)
    }

    fn buffers(&mut self, ty: &Ty) -> Buffers {
        if let Some(known) = self.buffers.get(ty) {
            return *known;
        }
        let module = self.module;
        let is_collection = |ty: &Ty| layout::growing(module, ty).is_some_and(|made| made != BuiltinType::String);
        let buffers = match layout::grows(module, ty) {
            true if layout::holds(module, ty, &is_collection) => Buffers::Collections,
            true => Buffers::Texts,
            false => Buffers::None,
        };
        self.buffers.insert(ty.clone(), buffers);
        buffers
    }

    fn grows(&mut self, ty: &Ty) -> bool {
        self.buffers(ty) != Buffers::None
    }

    fn copy(&mut self, expr: &Expr) {
        if self.grows(&expr.ty) {
            self.plan.copies.insert(expr);
            self.plan.add_type(&expr.ty);
        }
    }

    fn copy_local(&mut self, local: &LocalInfo) {
        if self.grows(&local.ty) {
            self.plan.copied_locals.insert(local);
            self.plan.add_type(&local.ty);
        }
    }

    fn is_unchanging(&mut self, place: &Place) -> bool {
        self.buffers(&place.ty) != Buffers::Collections
            || !place.deref && !self.is_written(place.root) && !self.brief_aliases.contains(&place.root)
    }

    /// Returns whether no part of this code can change a place. The borrow check excludes references that were made before it.
    fn stays_unchanged(&self, place: &Place, code: impl Iterator<Item = Part<'m>>) -> bool {
        let is_param = self.current().params.iter().any(|param| param.local == place.root);
        // The target of any other reference can change as soon as that is no longer used.
        let mut stays = !place.deref || is_param && !self.is_written(place.root);
        for part in code {
            part.each(&mut |part| match part {
                Part::Place(other, is_written) if other.root == place.root && !are_apart(place, other) => {
                    stays &= !is_written && !self.lends_buffers(&other.ty);
                }
                _ => {}
            });
        }
        stays
    }

    /// Plans an expression, and returns whether its value may share buffers with a place.
    fn expr(&mut self, expr: &'m Expr, need: Need) -> bool {
        use ExprKind as Kind;
        match &expr.kind {
            Kind::Place(place) if self.last_reads.contains(&std::ptr::from_ref(place)) => {}
            Kind::Assign(to, value) if self.grows(&to.ty) => {
                self.last_reads.extend(last_read(to, value).map(std::ptr::from_ref));
                self.parts(Part::Expr(expr));
            }
            Kind::Place(place) => {
                self.parts(Part::Place(place, false));
                let shares = need == Need::Brief || need == Need::Lasting && self.is_unchanging(place);
                if !shares {
                    self.copy(expr);
                }
                return shares && self.grows(&expr.ty);
            }
            Kind::Builtin(Builtin::Heap(HeapOp::Move), read) => return self.moved(&read[0], need, &|_| true),
            Kind::Builtin(Builtin::Heap(_), arguments) => {
                if let Ty::Ref(to, _) = &arguments[0].ty {
                    self.plan.add_type(to);
                }
                self.parts(Part::Expr(expr));
            }
            Kind::Array(_) | Kind::Struct { .. } | Kind::Variant { .. } | Kind::ForeignVariant { .. } => {
                let need = if need == Need::Brief && self.may_change_buffers(expr) { Need::Lasting } else { need };
                return operands(expr).fold(false, |shares, operand| self.expr(operand, need) | shares);
            }
            Kind::Repeat(item, _) => {
                self.expr(item, Need::Brief);
                if !matches!(item.kind, Kind::Zero) {
                    self.copy(expr);
                }
            }
            Kind::BorrowTemporary(value, false) => _ = self.expr(value, Need::Lasting),
            Kind::Block(_) | Kind::If { .. } => return self.moved(expr, need, &|_| false),
            Kind::Match { subject, arms } => return self.matching(subject, arms, need),
            Kind::Return(Some(value)) => self.result(value),
            Kind::Call { function, arguments } => self.call(expr, *function, arguments),
            // The value that is sent is the last operand, and the only one that can grow.
            Kind::CtxReply(_)
            | Kind::CtxEmit(_)
            | Kind::CtxSend { .. }
            | Kind::CtxSendAfter { .. }
            | Kind::CtxForward { .. }
            | Kind::CtxAnswer { .. } => operands(expr).for_each(|operand| _ = self.expr(operand, Need::Brief)),
            Kind::Loop { .. } | Kind::While { .. } | Kind::For { .. } => {
                self.parts(Part::Expr(expr));
                if self.may_allocate(Part::Expr(expr)) && !self.lets_buffers_escape(expr) {
                    self.plan.releases.insert(expr);
                }
            }
            _ => self.parts(Part::Expr(expr)),
        }
        false
    }

    fn parts(&mut self, whole: Part<'m>) {
        for part in whole.parts() {
            match part {
                Part::Expr(expr) => _ = self.expr(expr, Need::Owned),
                Part::Block(block) => _ = self.block(block, Need::Owned, &|_| false),
                Part::Place(..) => self.parts(part),
            }
        }
    }

    /// Plans a value that needs no copy if it is a place that owns its buffers, and that `is_last_use` accepts.
    fn moved(&mut self, value: &'m Expr, need: Need, is_last_use: &dyn Fn(&Place) -> bool) -> bool {
        match &value.kind {
            ExprKind::Place(place) if is_last_use(place) && (place.deref || !self.aliases.contains(&place.root)) => {
                self.parts(Part::Place(place, false));
                false
            }
            ExprKind::Block(block) => self.block(block, need, is_last_use),
            ExprKind::If { condition, then, otherwise } => {
                self.expr(condition, Need::Brief);
                self.block(then, need, is_last_use)
                    | otherwise.as_ref().is_some_and(|value| self.moved(value, need, is_last_use))
            }
            _ => self.expr(value, need),
        }
    }

    fn result(&mut self, value: &'m Expr) {
        self.moved(value, Need::Owned, &|place| !place.deref);
    }

    fn statements(&mut self, block: &'m Block) {
        for (index, statement) in block.statements.iter().enumerate() {
            let later = block.statements[index + 1..].iter().filter_map(|statement| match statement {
                Statement::Let { value, .. } => value.as_ref(),
                Statement::Expr(expr) => Some(expr),
            });
            match statement {
                Statement::Let { local, value: Some(Expr { kind: ExprKind::Place(place), .. }) }
                    if !self.is_written(*local)
                        && !self.is_unchanging(place)
                        && self.stays_unchanged(place, later.chain(block.value.as_deref()).map(Part::Expr)) =>
                {
                    self.parts(Part::Place(place, false));
                    self.aliases.insert(*local);
                    self.brief_aliases.insert(*local);
                }
                Statement::Let { local, value: Some(value) } => {
                    if self.expr(value, if self.is_written(*local) { Need::Owned } else { Need::Lasting }) {
                        self.aliases.insert(*local);
                    }
                }
                Statement::Let { value: None, .. } => {}
                Statement::Expr(expr) => _ = self.expr(expr, Need::Brief),
            }
        }
    }

    fn block(&mut self, block: &'m Block, need: Need, is_last_use: &dyn Fn(&Place) -> bool) -> bool {
        self.statements(block);
        let ends_here =
            |place: &Place| is_last_use(place) || !place.deref && declared(block).any(|local| local == place.root);
        block.value.as_ref().is_some_and(|value| self.moved(value, need, &ends_here))
    }

    fn call(&mut self, call: &'m Expr, callee: usize, arguments: &'m [Argument]) {
        let unchanged = if self.may_change_buffers(call) { Need::Lasting } else { Need::Brief };
        for (argument, param) in arguments.iter().zip(&self.module.functions[callee].params) {
            let is_written = param.pass != Pass::Value || self.written[callee].contains(&param.local);
            match walk::of_argument(argument) {
                Some(Part::Expr(value)) => _ = self.expr(value, if is_written { Need::Owned } else { unchanged }),
                Some(place) => self.parts(place),
                None => {}
            }
        }
    }

    fn matching(&mut self, subject: &'m Expr, arms: &'m [Arm], need: Need) -> bool {
        let source = match &subject.kind {
            ExprKind::Place(place) => {
                self.parts(Part::Place(place, false));
                if self.is_unchanging(place) { Subject::Unchanging } else { Subject::Changing }
            }
            _ if self.expr(subject, Need::Lasting) => Subject::Unchanging,
            _ => Subject::Owned,
        };
        // A pattern may look behind a reference.
        let source = if layout::has_references(self.module, &subject.ty) { Subject::Changing } else { source };
        let mut shares = false;
        for Arm { pattern, guard, body } in arms {
            if source != Subject::Owned || binds_twice(pattern) {
                pattern.each_bound(&mut |local| self.bind(local, source));
            }
            guard.iter().for_each(|guard| _ = self.expr(guard, Need::Brief));
            shares |= self.expr(body, need);
        }
        shares
    }

    fn bind(&mut self, local: Local, source: Subject) {
        let info = &self.current().locals[local.0];
        if !self.is_written(local) && (source != Subject::Changing || self.buffers(&info.ty) != Buffers::Collections) {
            self.aliases.insert(local);
        } else {
            self.copy_local(info);
        }
    }

    /// Returns whether the items of a collection that exists already may be written while an expression is evaluated.
    fn may_change_buffers(&mut self, expr: &Expr) -> bool {
        let mut may_change = false;
        Part::Expr(expr).each(&mut |part| {
            if let Part::Place(place, is_written) = part {
                let root = &self.current().locals[place.root.0].ty;
                may_change |= is_written && (place.deref || self.grows(root)) || self.lends_buffers(&place.ty);
            }
        });
        may_change
    }

    /// Returns whether a type has a reference through which buffers, or items in them, can be written.
    fn lends_buffers(&self, ty: &Ty) -> bool {
        matches!(ty, Ty::Ref(..) | Ty::Struct(_) | Ty::Enum(_) | Ty::Array(..))
            && layout::holds(self.module, ty, &|ty| matches!(ty, Ty::Ref(_, true)))
    }

    fn may_allocate(&mut self, part: Part<'_>) -> bool {
        let mut allocates = false;
        part.each(&mut |part| {
            let Part::Expr(expr) = part else { return };
            allocates |= match &expr.kind {
                ExprKind::Builtin(Builtin::Heap(op), _) => op.can_fault(),
                ExprKind::Call { function, .. } => self.allocates[*function],
                ExprKind::Match { arms, .. } => arms.iter().any(|arm| self.copies_bound(&arm.pattern)),
                _ => self.plan.copies(expr) && self.buffers(&expr.ty) == Buffers::Collections,
            };
        });
        allocates
    }

    fn copies_bound(&self, pattern: &Pattern) -> bool {
        let mut copies = false;
        pattern.each_bound(&mut |local| copies |= self.plan.copies_local(&self.current().locals[local.0]));
        copies
    }

    /// Returns whether an iteration of a loop may store a handle where a later one, or the code after the loop, finds it.
    fn lets_buffers_escape(&mut self, looping: &Expr) -> bool {
        let mut inner = HashSet::new();
        let mut escapes = false;
        // A local is declared before its uses are visited.
        Part::Expr(looping).each(&mut |part| match part {
            Part::Block(block) => inner.extend(declared(block)),
            Part::Expr(Expr { kind: ExprKind::Match { arms, .. }, .. }) => {
                arms.iter().for_each(|arm| arm.pattern.each_bound(&mut |local| inner.extend([local])));
            }
            Part::Place(place, is_written) if !inner.contains(&place.root) => {
                escapes |= is_written && self.grows(&place.ty) || self.lends_buffers(&place.ty);
            }
            Part::Expr(_) | Part::Place(..) => {}
        });
        escapes
    }
}

/// Returns whether two places with one root lie in different fields.
fn are_apart(a: &Place, b: &Place) -> bool {
    let differ = |pair: (&Projection, &Projection)| matches!(pair, (Projection::Field { index: a, .. }, Projection::Field { index: b, .. }) if a != b);
    a.deref == b.deref && a.projections.iter().zip(&b.projections).any(differ)
}

/// Returns the only use of a local in its next value, if that reads all of it, runs at most once, and is followed by the assignment.
fn last_read<'a>(to: &Place, value: &'a Expr) -> Option<&'a Place> {
    let is_whole = |place: &Place| !place.deref && place.projections.is_empty();
    let mut uses = Vec::new();
    let mut is_straight = is_whole(to);
    Part::Expr(value).each(&mut |part| match part {
        Part::Place(place, _) if place.root == to.root => uses.push(place),
        Part::Expr(expr) => {
            use ExprKind::{Break, Continue, For, Loop, While};
            is_straight &=
                !matches!(expr.kind, Break { .. } | Continue { .. } | Loop { .. } | While { .. } | For { .. });
        }
        _ => {}
    });
    Some(*uses.first()?).filter(|place| is_straight && uses.len() == 1 && is_whole(place))
}

fn operands(expr: &Expr) -> impl Iterator<Item = &Expr> {
    walk::parts(expr).into_iter().filter_map(|part| if let Part::Expr(operand) = part { Some(operand) } else { None })
}

fn declared(block: &Block) -> impl Iterator<Item = Local> {
    block.statements.iter().filter_map(|statement| match statement {
        Statement::Let { local, .. } => Some(*local),
        Statement::Expr(_) => None,
    })
}

/// Returns whether a pattern may bind a value and also a part of it.
fn binds_twice(pattern: &Pattern) -> bool {
    match pattern {
        Pattern::Bind { inner, .. } => inner.is_some(),
        Pattern::Variant { fields, .. } | Pattern::Struct { fields, .. } => {
            fields.iter().any(|(_, inner)| binds_twice(inner))
        }
        Pattern::Or(alternatives) => alternatives.iter().any(binds_twice),
        Pattern::Deref(inner, _) => binds_twice(inner),
        Pattern::Wild | Pattern::Bool(_) | Pattern::Int(_) | Pattern::Range { .. } => false,
    }
}
