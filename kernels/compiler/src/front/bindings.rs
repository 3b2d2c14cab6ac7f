//! Irrefutable patterns, in `let`, in `for` and in a closure's parameters. Each name becomes a separate `let`.

use proc_macro2::Ident;
use syn::Pat;
use syn::spanned::Spanned;

use super::body::{Checker, Origin};
use super::errors::At;
use super::infer::Type;
use super::patterns::{HOLDS_REFERENCE, items_of};
use super::refuse;
use super::tree::{Node, PlaceNode, ProjectionNode, StatementNode};
use crate::ir::BuiltinType;

const MAY_NOT_MATCH: &str = "this pattern may not match: write `let .. else { return };`, `if let` or a `match`";

/// How the names in a pattern are bound.
#[derive(Clone, Copy)]
struct Mode {
    /// The pattern has gone through a reference without a `&`: its names are references.
    by_reference: bool,
    /// As [`Node::was_reference`].
    was_reference: bool,
}

impl Checker<'_, '_> {
    /// Returns the name of a simple binding, and reports any other form.
    pub fn plain_name(&mut self, name: &syn::PatIdent) -> Option<Ident> {
        if let Some(word) = &name.by_ref {
            self.error(word, "`ref` is not supported, because patterns copy values: remove it");
        }
        if self.world.consts.contains(&name.ident) {
            self.error(&name.ident, format!("`{}` is a constant: choose another name", name.ident));
            return None;
        }
        if let Some((_, inner)) = &name.subpat {
            self.error(
                inner,
                "unsupported pattern in `let`: bind a name, or a struct's fields as in `let Point { x, y } = point;`",
            );
        }
        Some(name.ident.clone())
    }

    /// `let pattern = value`, where the value has this type.
    pub fn bind_irrefutable(&mut self, pattern: &Pat, ty: Type, value: Node, out: &mut Vec<StatementNode>) {
        match pattern {
            Pat::Ident(name) => {
                let Some(ident) = self.plain_name(name) else { return };
                let local = self.local(&ident, ty, name.mutability.is_some(), Origin::Let);
                self.locals[local.0].was_reference = value.was_reference;
                out.push(StatementNode::Let { local, value: Some(value) });
            }
            Pat::Wild(_) => out.push(StatementNode::Expr(value)),
            Pat::Paren(inner) => self.bind_irrefutable(&inner.pat, ty, value, out),
            _ => {
                let (local, was_reference) = (self.hidden(ty.clone(), pattern.span()), value.was_reference);
                out.push(StatementNode::Let { local, value: Some(value) });
                self.bind_place(pattern, PlaceNode::local(local, ty, At::of(pattern)), was_reference, out);
            }
        }
    }

    /// `let pattern = place`
    pub fn bind_place(&mut self, pattern: &Pat, place: PlaceNode, was_reference: bool, out: &mut Vec<StatementNode>) {
        self.bind_as(pattern, place, Mode { by_reference: false, was_reference }, out);
    }

    fn bind_as(&mut self, pattern: &Pat, place: PlaceNode, mode: Mode, out: &mut Vec<StatementNode>) {
        let is_reference = matches!(self.vars.shallow(&place.ty), Type::Ref(..));
        match pattern {
            Pat::Wild(_) => {}
            Pat::Tuple(nothing) if nothing.elems.is_empty() => self.same(&Type::Unit, &place.ty, pattern),
            Pat::Paren(inner) => self.bind_as(&inner.pat, place, mode, out),
            Pat::Type(typed) => {
                let (written, found) = (self.annotation(&typed.ty), self.behind(&place.ty));
                self.same(&found, &self.behind(&written), &typed.ty);
                self.bind_as(&typed.pat, place, mode, out);
            }
            Pat::Ident(_) if mode.by_reference && is_reference => {
                self.error(pattern, HOLDS_REFERENCE);
                self.declare_refused_names(pattern);
            }
            Pat::Ident(_) => {
                let value = if mode.by_reference { self.reference_to(place) } else { place.read() };
                self.bind_irrefutable(pattern, value.ty.clone(), value.for_reference(mode.was_reference), out);
            }
            Pat::Reference(inner) if is_reference || mode.was_reference || place.ty == Type::Error => {
                let place = if is_reference { self.pointee(place, out) } else { place };
                self.bind_as(&inner.pat, place, Mode { by_reference: false, ..mode }, out);
            }
            Pat::Struct(_) | Pat::Tuple(_) => {
                let place = if is_reference { self.pointee(place, out) } else { place };
                self.bind_parts(pattern, place, Mode { by_reference: mode.by_reference || is_reference, ..mode }, out);
            }
            other => {
                match other {
                    Pat::Slice(_) => {
                        self.error(other, "slice patterns are not supported: write `let a = items[0];` for each item")
                    }
                    Pat::TupleStruct(of) if ["Some", "Ok", "Err"].iter().any(|name| of.path.is_ident(name)) => {
                        self.error(other, MAY_NOT_MATCH);
                    }
                    Pat::TupleStruct(_) | Pat::Reference(_) | Pat::Macro(_) => {
                        refuse::pattern(other, self.world.errors)
                    }
                    _ => self.error(other, MAY_NOT_MATCH),
                }
                self.declare_refused_names(other);
            }
        }
    }

    /// Returns the type, or its target if it is a reference.
    pub fn behind(&self, ty: &Type) -> Type {
        match self.vars.shallow(ty) {
            Type::Ref(to, _) => *to,
            ty => ty,
        }
    }

    /// Returns the target of the reference in this place.
    fn pointee(&mut self, place: PlaceNode, out: &mut Vec<StatementNode>) -> PlaceNode {
        let (mut root, at, ty) = (place.root, place.at, self.behind(&place.ty));
        if !place.projections.is_empty() {
            root = self.hidden(place.ty.clone(), at.start);
            out.push(StatementNode::Let { local: root, value: Some(place.read()) });
        }
        PlaceNode { deref: true, ..PlaceNode::local(root, ty, at) }
    }

    /// Binds a pattern of fields, or of a tuple's items.
    fn bind_parts(&mut self, pattern: &Pat, place: PlaceNode, mode: Mode, out: &mut Vec<StatementNode>) {
        let parts: Vec<(ProjectionNode, Type, &Pat)> = match pattern {
            _ if place.ty == Type::Error => return self.declare_refused_names(pattern),
            Pat::Tuple(tuple) => {
                let types = self.tuple_types(tuple, &place.ty);
                let of = Type::Builtin(BuiltinType::Tuple, types.clone());
                if !self.vars.unify(&of, &place.ty) {
                    self.same(&of, &place.ty, tuple);
                    return self.declare_refused_names(pattern);
                }
                let items = items_of(tuple, types.len()).into_iter();
                items
                    .map(|(index, inner)| (ProjectionNode::Part { of: of.clone(), index }, types[index].clone(), inner))
                    .collect()
            }
            Pat::Struct(fields) => {
                let Some(id) = self.struct_named(&fields.path) else {
                    self.error(&fields.path, MAY_NOT_MATCH);
                    return self.declare_refused_names(pattern);
                };
                self.same(&Type::Struct(id), &place.ty, &fields.path);
                let world = self.world;
                let ty = |index: usize| world.type_of_field(&world.structs[id].fields[index].ty);
                let fields = self.struct_pattern_fields(id, fields).into_iter();
                fields.map(|(index, inner)| (ProjectionNode::Field { id, index }, ty(index), inner)).collect()
            }
            _ => return,
        };
        for (projection, ty, inner) in parts {
            let mut part = PlaceNode::local(place.root, ty, At::of(inner));
            part.deref = place.deref;
            part.projections = place.projections.iter().map(ProjectionNode::again).chain([projection]).collect();
            self.bind_as(inner, part, mode, out);
        }
    }
}
