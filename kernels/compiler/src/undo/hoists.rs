//! Finds places that are cheaper to save once before a loop than at each write in it.
//!
//! The candidate is the array that contains a written place, if that array is small or the loop covers much of it. `needs.rs`
//! decides whether it has to be saved at all.

use std::collections::HashMap;

use super::Target;
use super::origins::can_write;
use crate::ir::{Block, Expr, ExprKind, Function, Local, Module, Place, Projection, Statement, Ty};
use crate::layout;
use crate::walk::{self, Part};

/// Copying this many bytes takes about as long as one journal entry.
const BYTES_PER_TRIP: u64 = 32;
/// Up to this many bytes are saved before a loop of any length.
const BYTES_ANYWAY: u64 = 1024;

/// A place that can be saved before a loop.
pub struct Hoist {
    pub function: usize,
    pub before: *const Expr,
    /// Has no indexes.
    pub place: Place,
}

#[derive(Default)]
pub struct Hoists {
    pub all: Vec<Hoist>,
    /// For a place in a loop, the index of the hoisted place that contains it.
    by_place: HashMap<*const Place, usize>,
}

impl Hoists {
    pub fn of(module: &Module, target: Target) -> Hoists {
        let mut hoists = Hoists::default();
        for (id, function) in module.functions.iter().enumerate() {
            let scope = function.params.iter().map(|param| Reference { local: param.local, is_fixed: true }).collect();
            let mut search =
                Search { module, target, id, function, scope, calls: 0, loops: Vec::new(), hoists: &mut hoists };
            search.block(&function.body);
        }
        hoists
    }

    pub fn of_place(&self, place: &Place) -> Option<usize> {
        self.by_place.get(&std::ptr::from_ref(place)).copied()
    }
}

/// A parameter, or a local that is a `&mut`.
#[derive(Clone, Copy)]
struct Reference {
    local: Local,
    /// Whether its target never changes.
    is_fixed: bool,
}

/// A loop around the place that is being examined.
struct Enclosing<'a> {
    expr: &'a Expr,
    /// Iterations that are certain; 1 if that is not known.
    trips: u64,
    /// Branches between it and the next loop inside of it.
    branches: u32,
    /// How much of the scope is declared outside of it.
    outside: usize,
    /// It is part of an argument, so earlier arguments may hold references.
    in_call: bool,
}

struct Search<'a> {
    module: &'a Module,
    target: Target,
    id: usize,
    function: &'a Function,
    /// In the order of declaration.
    scope: Vec<Reference>,
    calls: u32,
    loops: Vec<Enclosing<'a>>,
    hoists: &'a mut Hoists,
}

impl<'a> Search<'a> {
    fn block(&mut self, block: &'a Block) {
        let outside = self.scope.len();
        for statement in &block.statements {
            match statement {
                Statement::Let { local, value } => {
                    value.iter().for_each(|value| self.expr(value));
                    self.declare(*local, value.is_some());
                }
                Statement::Expr(expr) => self.expr(expr),
            }
        }
        block.value.iter().for_each(|value| self.expr(value));
        self.scope.truncate(outside);
    }

    fn declare(&mut self, local: Local, has_value: bool) {
        let info = &self.function.locals[local.0];
        if can_write(self.module, &info.ty) {
            self.scope.push(Reference { local, is_fixed: has_value && !info.mutable });
        }
    }

    fn parts(&mut self, parts: &[Part<'a>]) {
        for part in parts {
            match *part {
                Part::Expr(expr) => self.expr(expr),
                Part::Block(block) => self.block(block),
                Part::Place(place, writes) => {
                    self.parts(&part.parts());
                    let hands_on = matches!(place.ty, Ty::Ref(_, true)) && place.projections.is_empty() && !writes;
                    if (writes && place.deref) || hands_on {
                        self.place(place);
                    }
                }
            }
        }
    }

    fn expr(&mut self, expr: &'a Expr) {
        let parts = walk::parts(expr);
        match &expr.kind {
            ExprKind::Loop { .. } | ExprKind::While { .. } => self.repeated(expr, &parts),
            ExprKind::For { .. } | ExprKind::Threads(_) => {
                self.parts(&parts[..2]);
                self.repeated(expr, &parts[2..]);
            }
            ExprKind::If { .. } | ExprKind::And(..) | ExprKind::Or(..) => {
                self.parts(&parts[..1]);
                self.branch(|search| search.parts(&parts[1..]));
            }
            ExprKind::Match { subject, arms } => {
                self.expr(subject);
                for arm in arms {
                    let outside = self.scope.len();
                    arm.pattern.each_bound(&mut |local| self.declare(local, false));
                    self.branch(|search| arm.guard.iter().chain([&arm.body]).for_each(|expr| search.expr(expr)));
                    self.scope.truncate(outside);
                }
            }
            ExprKind::Call { .. } => {
                self.calls += 1;
                self.parts(&parts);
                self.calls -= 1;
            }
            _ => self.parts(&parts),
        }
    }

    fn branch(&mut self, inside: impl FnOnce(&mut Self)) {
        self.loops.last_mut().into_iter().for_each(|around| around.branches += 1);
        inside(self);
        self.loops.last_mut().into_iter().for_each(|around| around.branches -= 1);
    }

    fn repeated(&mut self, expr: &'a Expr, inside: &[Part<'a>]) {
        let mut ends_early = false;
        Part::Expr(expr).each(&mut |part| {
            ends_early |= matches!(part, Part::Expr(Expr { kind: ExprKind::Break { .. } | ExprKind::Return(_), .. }));
        });
        let trips = walk::trips(expr).filter(|_| !ends_early).unwrap_or(1);
        self.loops.push(Enclosing { expr, trips, branches: 0, outside: self.scope.len(), in_call: self.calls > 0 });
        self.parts(inside);
        self.loops.pop();
    }

    /// Finds the outermost loop before which a place that may be written is better saved.
    fn place(&mut self, place: &Place) {
        let Some(root) = self.scope.iter().position(|reference| reference.local == place.root) else { return };
        let field = |projection: &Projection| match projection {
            Projection::Field { id, index } => Some((*id, *index)),
            Projection::Index { .. } => None,
        };
        let fields: Vec<(usize, usize)> = place.projections.iter().map_while(field).collect();
        let ty = match (fields.last(), &self.function.locals[place.root.0].ty) {
            (Some((id, index)), _) => &self.module.structs[*id].fields[*index].ty,
            (None, Ty::Ref(to, _)) => &**to,
            (None, of_param) => of_param,
        };
        let bytes = layout::of(self.module, ty).size;
        let Some(at) = (0..self.loops.len()).find(|at| self.is_saved_before(*at, root, bytes)) else { return };
        let before = std::ptr::from_ref(self.loops[at].expr);
        let is_same = |hoist: &Hoist| {
            let has_fields = hoist.place.projections.iter().map_while(field).eq(fields.iter().copied());
            hoist.before == before && hoist.place.root == place.root && has_fields
        };
        let hoist = self.hoists.all.iter().position(is_same).unwrap_or_else(|| {
            let projections = fields.iter().map(|&(id, index)| Projection::Field { id, index }).collect();
            let place = Place { deref: true, projections, ty: ty.clone(), ..*place };
            self.hoists.all.push(Hoist { function: self.id, before, place });
            self.hoists.all.len() - 1
        });
        self.hoists.by_place.insert(place, hoist);
    }

    /// Whether this many bytes at the target of the scope's `root`th reference are saved before the `at`th loop.
    fn is_saved_before(&self, at: usize, root: usize, bytes: u64) -> bool {
        let around = &self.loops[at];
        if root >= around.outside {
            return false;
        }
        if self.target == Target::Device && matches!(around.expr.kind, ExprKind::Threads(_)) {
            return true;
        }
        // Another reference may point into the saved place, beside the part that the loop writes, and rustc would then refuse the
        // read.
        let outside = &self.scope[..around.outside];
        let is_alone = around.outside <= (root + 1).max(self.function.params.len())
            && outside.iter().all(|reference| reference.is_fixed)
            && !around.in_call;
        let mut trips = 1u64;
        for inner in &self.loops[at..] {
            trips = trips.saturating_mul(inner.trips);
            if inner.branches > 0 {
                break;
            }
        }
        self.scope[root].is_fixed
            && (is_alone || self.target == Target::Device)
            && bytes <= trips.saturating_mul(BYTES_PER_TRIP).max(BYTES_ANYWAY)
    }
}
