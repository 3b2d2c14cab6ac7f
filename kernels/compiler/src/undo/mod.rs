//! Plans which parts of the state a handler saves, so that a fault can be undone.
//!
//! Only a write that a fault may follow needs its old value (`needs.rs`), and only if it may reach the state (`origins.rs`). The old
//! value is saved in one of two ways:
//!
//! - Small fields are *kept*: copied to locals before the handler, and put back after a fault.
//! - Everything else goes into a *journal* just before it is written, so an item of an array costs that item. A loop that goes over
//!   most of an array saves the array once, before it begins (`hoists.rs`).
//!
//! A function that adds to the journal is emitted twice: as it is, and as a *twin* that takes the journal as its last parameter.
//! The twin saves whatever any of its callers needs. That may be more than one of them needs, which is harmless: the journal
//! ignores places outside the state.
//!
//! A module with types that grow saves every write. The worker may undo its run after the handler has returned, and a local may own a
//! buffer that the state had before. A device runs on a copy of a state that grows, and then saves nothing.

mod hoists;
mod needs;
mod origins;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};

use proc_macro2::Ident;

use crate::ir::{Expr, ExprKind, Module, Place, Projection, Ty};
use crate::layout;
use crate::walk::{self, Part};
use hoists::Hoists;
use needs::Needs;
use origins::{Origin, Path};

/// The maximum size of the kept fields. Up to this size, a copy for each message costs less than a journal.
const KEPT_BYTES_MAX: u64 = 256;

/// The back end that a plan is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Rust: a save before a loop must pass the borrow checker.
    Native,
    /// C++: the threads of a loop cannot add to the journal, so all that they write is saved before it.
    Device,
}

/// A part of the state that is copied before the handler runs.
pub struct Kept<'m> {
    /// The fields that lead to it; none for the whole state.
    pub fields: Vec<&'m Ident>,
    pub ty: Ty,
}

/// The places that the twins of a module's functions save. Nodes of the IR are identified by their addresses.
#[derive(Default)]
struct Marks {
    twins: BTreeSet<usize>,
    writes: HashSet<*const Place>,
    calls: HashSet<*const Expr>,
    hoists: BTreeSet<usize>,
}

/// The kept fields and the journaled places of a module.
pub struct Plan<'m> {
    module: &'m Module,
    pub kept: Vec<Kept<'m>>,
    /// Whether a fault may follow a send, a reply or an event. Most handlers compute first, and then need no marks in the outbox.
    pub undoes_effects: bool,
    saves_all: bool,
    hoists: Hoists,
    marks: Marks,
}

impl<'m> Plan<'m> {
    /// Plans for an actor's handler.
    pub fn of_actor(module: &'m Module, target: Target) -> Plan<'m> {
        if module.grows_at.is_some() {
            let (hoists, marks) = Default::default();
            let saves_all = target == Target::Native || !layout::grows(module, &Ty::Struct(module.state));
            return Plan { module, kept: Vec::new(), undoes_effects: true, saves_all, hoists, marks };
        }
        let hoists = Hoists::of(module, target);
        let run = |kept: &[Path]| {
            let mut needs = Needs::new(module, &hoists, kept);
            needs.of_function(module.handle, &Origin::state(), false);
            (needs.written, needs.undoes_effects, needs.marks)
        };
        let kept = smallest(module, run(&[]).0);
        let (_, undoes_effects, marks) = run(&kept);
        Plan {
            module,
            kept: kept.iter().map(|path| resolve(module, path)).collect(),
            undoes_effects,
            saves_all: false,
            hoists,
            marks,
        }
    }

    /// Plans for a shared module, which does not know its callers: any reference may be into a state, and a fault may follow.
    pub fn of_shared(module: &'m Module) -> Plan<'m> {
        let hoists = Hoists::of(module, Target::Native);
        let mut needs = Needs::new(module, &hoists, &[]);
        for function in 0..module.functions.len() {
            needs.of_function(function, &Origin::state().somewhere_inside(), true);
        }
        let marks = needs.marks;
        Plan { module, kept: Vec::new(), undoes_effects: true, saves_all: module.grows_at.is_some(), hoists, marks }
    }

    pub fn has_twin(&self, function: usize) -> bool {
        self.saves_all || self.marks.twins.contains(&function)
    }

    /// Whether a twin saves this place before it writes it.
    pub fn saves(&self, place: &Place) -> bool {
        let is_in_buffer = || place.projections.iter().any(|step| matches!(step, Projection::Index { length: 0, .. }));
        self.saves_all && (place.deref || is_in_buffer()) || self.marks.writes.contains(&std::ptr::from_ref(place))
    }

    /// Whether a twin's call goes to a twin.
    pub fn calls_twin(&self, call: &Expr) -> bool {
        self.saves_all || self.marks.calls.contains(&std::ptr::from_ref(call))
    }

    /// Returns the places that a twin saves before this expression. Only loops have any.
    pub fn saves_before(&self, expr: &Expr) -> Vec<&Place> {
        let hoists = self.marks.hoists.iter().map(|hoist| &self.hoists.all[*hoist]);
        hoists.filter(|hoist| std::ptr::eq(hoist.before, expr)).map(|hoist| &hoist.place).collect()
    }

    /// Returns how many bytes the handler's journal takes at most on a device: `u64::MAX` if that depends on the message.
    pub fn journal_bytes(&self) -> u64 {
        let mut of_twins = Vec::new();
        for function in &self.module.functions {
            of_twins.push(self.bytes_of(Part::Block(&function.body), &of_twins));
        }
        of_twins[self.module.handle]
    }

    fn bytes_of(&self, part: Part<'_>, of_twins: &[u64]) -> u64 {
        let of = |part| self.bytes_of(part, of_twins);
        let sum = |parts: &[Part]| parts.iter().map(|part| self.bytes_of(*part, of_twins)).fold(0, u64::saturating_add);
        // As `Journal::save` of `kernels/cuda/journal.cuh`.
        let entry = |place: &Place| layout::of(self.module, &place.ty).size.next_multiple_of(8) + 8;
        let parts = part.parts();
        let expr = match part {
            Part::Place(place, _) if self.saves(place) => return sum(&parts).saturating_add(entry(place)),
            Part::Place(..) | Part::Block(_) => return sum(&parts),
            Part::Expr(expr) => expr,
        };
        let inside = match &expr.kind {
            ExprKind::Call { function, .. } if self.calls_twin(expr) => sum(&parts).saturating_add(of_twins[*function]),
            ExprKind::If { .. } => of(parts[0]).saturating_add(sum(&parts[1..2]).max(sum(&parts[2..]))),
            ExprKind::Match { subject, arms } => {
                // A guard is tried once for each alternative of its pattern.
                let guards: Vec<_> = arms.iter().filter_map(|arm| arm.guard.as_ref()).map(Part::Expr).collect();
                let body = arms.iter().map(|arm| of(Part::Expr(&arm.body))).max().unwrap_or(0);
                of(Part::Expr(subject)).saturating_add(sum(&guards).saturating_mul(u64::MAX)).saturating_add(body)
            }
            ExprKind::Loop { .. } | ExprKind::While { .. } => sum(&parts).saturating_mul(u64::MAX),
            ExprKind::For { .. } | ExprKind::Threads(_) => {
                sum(&parts[..2]).saturating_add(of(parts[2]).saturating_mul(walk::trips(expr).unwrap_or(u64::MAX)))
            }
            _ => sum(&parts),
        };
        self.saves_before(expr).into_iter().map(entry).fold(inside, u64::saturating_add)
    }
}

/// Chooses the written parts of the state to keep: the smallest first, and none that is inside another.
fn smallest(module: &Module, written: BTreeSet<Path>) -> Vec<Path> {
    let bytes = |path: &Path| layout::of(module, &resolve(module, path).ty).size;
    let mut written: Vec<Path> = written.into_iter().collect();
    written.sort_by_key(bytes);
    let mut kept: Vec<Path> = Vec::new();
    for path in written {
        if kept.iter().any(|outer| path.starts_with(outer)) {
            continue;
        }
        let mut with_it: Vec<Path> = kept.iter().filter(|inner| !inner.starts_with(&path)).cloned().collect();
        with_it.push(path);
        if with_it.iter().map(bytes).sum::<u64>() <= KEPT_BYTES_MAX {
            kept = with_it;
        }
    }
    kept.sort();
    kept
}

fn resolve<'m>(module: &'m Module, path: &Path) -> Kept<'m> {
    let fields: Vec<_> = path.iter().map(|(id, index)| &module.structs[*id].fields[*index]).collect();
    let ty = fields.last().map_or(Ty::Struct(module.state), |field| field.ty.clone());
    Kept { fields: fields.iter().map(|field| &field.ident).collect(), ty }
}
