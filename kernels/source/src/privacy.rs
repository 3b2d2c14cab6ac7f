//! Checks that actors use only the public items of shared modules, and add no conflicting methods to their types.

use std::collections::HashSet;

use proc_macro2::{Ident, Span};
use ringhold_compiler::ir::{Expr, ExprKind, Function, Module, Pattern, Projection, Ty};
use ringhold_compiler::walk::Part;
use syn::Visibility;

use crate::file::File;
use crate::problem::Problems;

pub fn check(file: &File, problems: &mut Problems) {
    let mut methods = HashSet::new();
    for actor in file.actors.iter().filter(|actor| !actor.shared.is_empty()) {
        let mut user = User { file, actor, problems };
        let variants = actor.enums.iter().filter(|of| of.made.is_none() && !of.shared).flat_map(|of| &of.variants);
        let structs = actor.structs.iter().filter(|of| of.made.is_none() && !of.shared);
        for field in structs.flat_map(|of| &of.fields).chain(variants.flat_map(|variant| &variant.fields)) {
            user.ty(&field.ty, field.ident.span());
        }
        actor.consts.iter().for_each(|constant| user.expr(&constant.value));
        for function in actor.functions.iter().filter(|function| !function.shared) {
            user.function(function);
            let Some((owner, _)) = function.owner.as_ref().and_then(|owner| shared_type(actor, owner)) else {
                continue;
            };
            let home = file.home_of(actor, owner).map(|home| &home.ident);
            if !methods.insert((home, owner, &function.ident)) {
                let message =
                    format!("another actor defines this method of `{owner}` too: move it into the shared module");
                user.problems.at(function.ident.span(), message);
            }
        }
    }
}

/// Returns the name and the visibility of a type that a shared module declares.
fn shared_type<'m>(actor: &'m Module, ty: &Ty) -> Option<(&'m Ident, &'m Visibility)> {
    match ty {
        Ty::Struct(id) => Some(&actor.structs[*id]).filter(|of| of.shared).map(|of| (&of.ident, &of.vis)),
        Ty::Enum(id) => Some(&actor.enums[*id]).filter(|of| of.shared).map(|of| (&of.ident, &of.vis)),
        _ => None,
    }
}

/// Visits the code of an actor that uses shared modules.
struct User<'a> {
    file: &'a File,
    actor: &'a Module,
    problems: &'a mut Problems,
}

impl User<'_> {
    fn require_public(&mut self, name: &Ident, vis: &Visibility, span: Span) {
        let is_public = match vis {
            Visibility::Public(_) => true,
            Visibility::Restricted(to) => to.path.is_ident("crate") || to.path.is_ident("super"),
            Visibility::Inherited => false,
        };
        if !is_public {
            self.problems.at(span, format!("`{name}` is private to its shared module: declare it with `pub`"));
        }
    }

    fn function(&mut self, function: &Function) {
        self.problems.item = Some(function.ident.span());
        function.owner.iter().chain([&function.result]).for_each(|ty| self.ty(ty, function.ident.span()));
        function.locals.iter().for_each(|local| self.ty(&local.ty, local.ident.span()));
        Part::Block(&function.body).each(&mut |part| self.part(part));
    }

    fn expr(&mut self, expr: &Expr) {
        Part::Expr(expr).each(&mut |part| self.part(part));
    }

    fn part(&mut self, part: Part) {
        match part {
            Part::Expr(Expr { ty, span, kind, .. }) => {
                self.ty(ty, *span);
                match kind {
                    ExprKind::Struct { id, fields } => {
                        fields.iter().for_each(|(index, _)| self.field(*id, *index, *span))
                    }
                    ExprKind::Match { arms, .. } => arms.iter().for_each(|arm| self.pattern(&arm.pattern, *span)),
                    ExprKind::Call { function, .. } if self.actor.functions[*function].shared => {
                        let callee = &self.actor.functions[*function];
                        self.require_public(&callee.ident, &callee.vis, *span);
                        // The macro emits only the copies of a generic function that its own module calls.
                        if !self
                            .file
                            .shared
                            .iter()
                            .flat_map(|shared| &shared.functions)
                            .any(|other| other.ident == callee.ident)
                        {
                            let message = "a generic function of a shared module is not available for this type: move it into the actor";
                            self.problems.at(*span, message);
                        }
                    }
                    _ => {}
                }
            }
            Part::Place(place, _) => {
                for projection in &place.projections {
                    if let Projection::Field { id, index } = projection {
                        self.field(*id, *index, place.end);
                    }
                }
            }
            Part::Block(_) => {}
        }
    }

    /// Checks the types that the name of this type mentions.
    fn ty(&mut self, ty: &Ty, span: Span) {
        let actor = self.actor;
        match ty {
            _ if let Some((name, vis)) = shared_type(actor, ty) => self.require_public(name, vis, span),
            Ty::Array(inner, _) | Ty::Ref(inner, _) => self.ty(inner, span),
            Ty::Struct(id) if actor.structs[*id].made.is_some() => {
                actor.structs[*id].fields.iter().for_each(|field| self.ty(&field.ty, span));
            }
            Ty::Enum(id) if actor.enums[*id].made.is_some() => {
                actor.enums[*id]
                    .variants
                    .iter()
                    .flat_map(|variant| &variant.fields)
                    .for_each(|field| self.ty(&field.ty, span));
            }
            _ => {}
        }
    }

    fn field(&mut self, id: usize, index: usize, span: Span) {
        let of = &self.actor.structs[id];
        if of.shared {
            self.require_public(&of.fields[index].ident, &of.fields[index].vis, span);
        }
    }

    fn pattern(&mut self, pattern: &Pattern, span: Span) {
        match pattern {
            Pattern::Struct { id, fields } => {
                self.ty(&Ty::Struct(*id), span);
                for (index, inner) in fields {
                    self.field(*id, *index, span);
                    self.pattern(inner, span);
                }
            }
            Pattern::Variant { id, fields, .. } => {
                self.ty(&Ty::Enum(*id), span);
                fields.iter().for_each(|(_, inner)| self.pattern(inner, span));
            }
            Pattern::Or(alternatives) => alternatives.iter().for_each(|inner| self.pattern(inner, span)),
            Pattern::Bind { inner: Some(inner), .. } | Pattern::Deref(inner, _) => self.pattern(inner, span),
            _ => {}
        }
    }
}
