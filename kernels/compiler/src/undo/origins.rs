//! Finds the parts of the state that a function's `&mut` references may point to.
//!
//! The order of statements is ignored: a local points to everything that it is ever given.

use std::collections::BTreeSet;

use super::hoists::Hoists;
use crate::ir::{Argument, Expr, ExprKind, Function, Module, Place, Projection, Statement, Ty};
use crate::layout;
use crate::walk::{self, Part};

/// Fields that lead from the state to a part of it: each with its struct, which is one of the actor's own.
pub type Path = Vec<(usize, usize)>;

/// A part of the state that a reference may point to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    pub path: Path,
    /// It points to all of that part, and not to somewhere inside.
    exact: bool,
    /// The hoisted place that saves it before a loop, if there is one.
    pub hoist: Option<usize>,
}

pub type Origins = BTreeSet<Origin>;

impl Origin {
    pub fn state() -> Origin {
        Origin { path: Path::new(), exact: true, hoist: None }
    }

    pub fn somewhere_inside(self) -> Origin {
        Origin { exact: false, ..self }
    }
}

/// Whether a value of this type is, or holds, a reference that can write.
pub fn can_write(module: &Module, ty: &Ty) -> bool {
    layout::holds(module, ty, &|ty| matches!(ty, Ty::Ref(_, true)))
}

/// The origins of all locals, in one call of a function.
pub struct References<'a> {
    module: &'a Module,
    hoists: &'a Hoists,
    locals: Vec<Origins>,
}

impl<'a> References<'a> {
    /// `arguments` has an entry for each parameter.
    pub fn new(module: &'a Module, hoists: &'a Hoists, function: &Function, arguments: &[Origins]) -> References<'a> {
        let mut references = References { module, hoists, locals: vec![Origins::new(); function.locals.len()] };
        for (param, origins) in function.params.iter().zip(arguments) {
            references.locals[param.local.0].clone_from(origins);
        }
        loop {
            let before = references.locals.clone();
            Part::Block(&function.body).each(&mut |part| references.follow(function, part));
            if references.locals == before {
                return references;
            }
        }
    }

    /// Records the origins that a `let`, an assignment or a pattern gives to locals.
    fn follow(&mut self, function: &Function, part: Part<'_>) {
        match part {
            Part::Block(block) => {
                for statement in &block.statements {
                    if let Statement::Let { local, value: Some(value) } = statement {
                        let origins = self.of_value(value);
                        self.locals[local.0].extend(origins);
                    }
                }
            }
            Part::Expr(Expr { kind: ExprKind::Assign(place, value), .. }) => {
                let origins = self.of_value(value);
                self.locals[place.root.0].extend(origins);
            }
            Part::Expr(Expr { kind: ExprKind::Match { subject, arms }, .. }) => {
                let mut origins = self.of_value(subject);
                if let ExprKind::Place(place) = &subject.kind {
                    origins.extend(self.of_place(place));
                }
                for arm in arms {
                    arm.pattern.each_bound(&mut |local| {
                        if can_write(self.module, &function.locals[local.0].ty) {
                            self.locals[local.0].extend(origins.iter().cloned().map(Origin::somewhere_inside));
                        }
                    });
                }
            }
            // A reference to references: whatever goes through it may come out of any local.
            Part::Expr(Expr { kind: ExprKind::Borrow(place, true), .. }) if can_write(self.module, &place.ty) => {
                let all: Origins = self.locals.iter().flatten().cloned().map(Origin::somewhere_inside).collect();
                for (origins, local) in self.locals.iter_mut().zip(&function.locals) {
                    if can_write(self.module, &local.ty) {
                        origins.extend(all.iter().cloned());
                    }
                }
            }
            Part::Expr(_) | Part::Place(..) => {}
        }
    }

    /// Returns where a place may lie.
    pub fn of_place(&self, place: &Place) -> Origins {
        if !place.deref {
            return Origins::new();
        }
        let project = |mut origin: Origin| {
            for projection in &place.projections {
                match projection {
                    Projection::Field { id, index } if origin.exact && self.is_own(*id) => {
                        origin.path.push((*id, *index))
                    }
                    _ => origin.exact = false,
                }
            }
            origin
        };
        self.of_root(place).map(project).collect()
    }

    fn of_root(&self, place: &Place) -> impl Iterator<Item = Origin> {
        let hoist = self.hoists.of_place(place);
        self.locals[place.root.0].iter().map(move |origin| Origin { hoist: origin.hoist.or(hoist), ..origin.clone() })
    }

    /// Whether the actor's module can name the fields of a struct.
    fn is_own(&self, id: usize) -> bool {
        self.module.structs[id].made.is_none() && !self.module.structs[id].shared
    }

    pub fn of_argument(&self, argument: &Argument) -> Origins {
        match argument {
            Argument::RefMut(place) => self.of_place(place),
            Argument::Value(value) => self.of_value(value),
            Argument::Ref(_) | Argument::Context => Origins::new(),
        }
    }

    fn of_value(&self, expr: &Expr) -> Origins {
        if !can_write(self.module, &expr.ty) {
            return Origins::new();
        }
        let inside = |origins: Origins| origins.into_iter().map(Origin::somewhere_inside);
        let of_last = |last: Option<&Expr>| last.map(|last| self.of_value(last)).unwrap_or_default();
        match &expr.kind {
            ExprKind::Borrow(place, _) => self.of_place(place),
            ExprKind::Place(place) => self.of_root(place).collect(),
            ExprKind::Block(block) => of_last(block.value.as_deref()),
            ExprKind::If { then, otherwise, .. } => &of_last(then.value.as_deref()) | &of_last(otherwise.as_deref()),
            ExprKind::Match { arms, .. } => arms.iter().flat_map(|arm| self.of_value(&arm.body)).collect(),
            ExprKind::Call { arguments, .. } => {
                arguments.iter().flat_map(|argument| inside(self.of_argument(argument))).collect()
            }
            // Any reference in it, as the value of a `break`.
            _ => {
                let mut origins = Origins::new();
                for part in walk::parts(expr) {
                    part.each(&mut |part| {
                        if let Part::Expr(inner) = part {
                            origins.extend(inside(self.of_value(inner)));
                        }
                    });
                }
                origins
            }
        }
    }
}
