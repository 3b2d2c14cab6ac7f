//! Lowers `match`. Any arm may be taken, and a guard sees the bindings through shared references, as in Rust.

use std::collections::BTreeMap;

use proc_macro2::Span;
use ringhold_compiler::ir::{Arm, Expr, ExprKind, Pattern, Ty};

use super::graph::{Access, Cause, VariableId};
use super::lower::{Lowering, Value};
use super::places::Place;
use super::types;

/// For each binding of a guard, the temporary that borrows the matched part. It is empty outside a guard.
type Views = BTreeMap<VariableId, VariableId>;

impl Lowering<'_> {
    pub fn choice(&mut self, subject: &Expr, arms: &[Arm], ty: &Ty) -> Value {
        let subject = match &subject.kind {
            ExprKind::Place(place) => self.place(place),
            _ => {
                let (value, held) = (self.expr(subject), self.temporary(subject.ty.clone()));
                self.bind(held, value, subject.span);
                self.whole(held, subject.span)
            }
        };
        self.access(Access::Read, &subject, &[]);
        let (result, mut untaken, mut ends) = (self.temporary_for(ty), self.current.clone(), Vec::new());
        for Arm { pattern, guard, body } in arms {
            self.current = untaken;
            self.point(None, &[], subject.at);
            untaken = self.current.clone();
            let mut bound = Vec::new();
            pattern.each_bound(&mut |local| bound.push(local.0));
            if let Some(guard) = guard {
                self.guard(&subject, (pattern, &bound), guard);
                untaken.extend(&self.current);
            }
            let value = self.scoped(|this| {
                this.pattern(pattern, subject.clone(), &Views::new());
                bound.iter().for_each(|local| this.declare(*local));
                this.scoped(|this| this.expr(body))
            });
            self.give(result, value, body.span);
            ends.append(&mut self.current);
        }
        self.current = ends;
        result
    }

    fn guard(&mut self, subject: &Place, (pattern, bound): (&Pattern, &[VariableId]), guard: &Expr) {
        let start = self.point(None, &[], subject.at);
        let mut views = Views::new();
        for local in bound {
            let ty = Ty::Ref(Box::new(self.graph.variables[*local].ty.clone()), false);
            views.insert(*local, self.temporary(ty));
        }
        self.pattern(pattern, subject.clone(), &views);
        let mut frozen = vec![self.borrow(subject, false, Cause::Guard)];
        frozen.extend(bound.iter().map(|local| self.borrow(&self.whole(*local, guard.span), false, Cause::Guard)));
        let first_point = self.graph.points.len();
        let first_loan = self.graph.loans.len();
        self.scoped(|this| this.expr(guard));
        // A guard that never completes freezes nothing, but its bindings and the references to them still keep their parts borrowed.
        for point in &mut self.graph.points[first_point..] {
            let used = point.needs().map(|path| &path.root).into_iter().chain(&point.uses);
            let used: Vec<_> = used.filter_map(|variable| views.get(variable)).collect();
            point.uses.extend(used);
        }
        for loan in &self.graph.loans[first_loan..] {
            if let Some(view) = views.get(&loan.path.root) {
                self.graph.flows[self.graph.variables[*view].regions.start].push(loan.region);
            }
        }
        self.point(None, &frozen, subject.at);
        // The guard runs again for each alternative that matches.
        if has_alternatives(pattern) {
            self.link(&self.current.clone(), start);
        }
    }

    fn pattern(&mut self, pattern: &Pattern, mut place: Place, views: &Views) {
        let module = self.module;
        match pattern {
            Pattern::Wild | Pattern::Bool(_) | Pattern::Int(_) | Pattern::Range { .. } => {}
            Pattern::Bind { local, inner } => {
                let span = self.function.locals[local.0].ident.span();
                place.at = (span, span);
                if let Some(inner) = inner {
                    self.check_inner_bindings(local.0, inner, &place);
                    self.pattern(inner, place.clone(), views);
                }
                self.binding(local.0, &place, views.get(&local.0).copied(), span);
            }
            Pattern::Struct { id, fields } => {
                let place = target(place);
                for (index, inner) in fields {
                    self.pattern(inner, self.field(&place, *index, &module.structs[*id].fields[*index].ty), views);
                }
            }
            Pattern::Variant { id, variant, fields } => {
                let place = target(place);
                for (index, inner) in fields {
                    let ty = &module.enums[*id].variants[*variant].fields[*index].ty;
                    self.pattern(inner, self.field(&place, types::position(module, *id, *variant, *index), ty), views);
                }
            }
            Pattern::Or(alternatives) => {
                let (start, mut ends) = (self.current.clone(), Vec::new());
                for alternative in alternatives {
                    self.current = start.clone();
                    self.pattern(alternative, place.clone(), views);
                    ends.append(&mut self.current);
                }
                self.current = ends;
                self.point(None, &[], place.at);
            }
            Pattern::Deref(inner, _) => self.pattern(inner, place.deref(), views),
        }
    }

    fn binding(&mut self, local: VariableId, place: &Place, view: Option<VariableId>, span: Span) {
        let value = match self.graph.variables[local].ty {
            Ty::Ref(_, is_mutable) if !matches!(place.ty, Ty::Ref(..)) => {
                Some(self.borrow(place, is_mutable && view.is_none(), Cause::Reference))
            }
            _ if let Some(view) = view => {
                let part = self.borrow(place, false, Cause::Guard);
                self.bind(view, Some(part), span);
                self.copy_or_move(place, false)
            }
            _ => self.copy_or_move(place, types::moves(self.module, &place.ty)),
        };
        self.bind(local, value, span);
    }

    /// Refuses `whole @ Some(part)` if either name holds a `&mut`.
    fn check_inner_bindings(&mut self, whole: VariableId, inner: &Pattern, place: &Place) {
        let moves = |local: VariableId| types::moves(self.module, &self.graph.variables[local].ty);
        let mut overlaps = false;
        inner.each_bound(&mut |part| overlaps |= moves(whole) || moves(part.0));
        if overlaps {
            self.refuse(place, "cannot bind both a mutable value and its parts: remove one of the names".into());
        }
    }
}

/// Returns the place behind all references.
fn target(mut place: Place) -> Place {
    while matches!(place.ty, Ty::Ref(..)) {
        place = place.deref();
    }
    place
}

fn has_alternatives(pattern: &Pattern) -> bool {
    match pattern {
        Pattern::Or(_) => true,
        Pattern::Struct { fields, .. } | Pattern::Variant { fields, .. } => {
            fields.iter().any(|(_, inner)| has_alternatives(inner))
        }
        Pattern::Bind { inner: Some(inner), .. } | Pattern::Deref(inner, _) => has_alternatives(inner),
        _ => false,
    }
}
