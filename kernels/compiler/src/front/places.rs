//! Places: locals, fields and indexes, `*x`, and assignment to them.

use syn::spanned::Spanned;
use syn::{Expr, ExprAssign, ExprBinary, Member, UnOp as Sign};

use super::body::{Checker, Hint, Origin};
use super::errors::{At, sketch};
use super::infer::{Kind, Type};
use super::operators::{note_division, operator_span};
use super::tree::{Node, PlaceNode, ProjectionNode, with_temporary};
use super::world::parts_of;
use super::{advice, times};
use crate::ir::{BinOp, BuiltinType, ExprKind, Pass};

impl Checker<'_, '_> {
    /// Checks the place that `e` names, for reading. A reference must be dereferenced with `*`.
    pub fn place(&mut self, e: &Expr) -> PlaceNode {
        let mut place = self.place_or_reference(e);
        if place.bare {
            let name = sketch(e);
            self.error(e, format!("`{name}` is a reference here: write `*{name}` for the value"));
            place.ty = Type::Error;
        }
        place
    }

    /// Checks the place that `e` names, which may be a reference. A value is put into a temporary.
    pub fn place_or_reference(&mut self, e: &Expr) -> PlaceNode {
        match e {
            Expr::Paren(inner) => self.place_or_reference(&inner.expr),
            Expr::Group(inner) => self.place_or_reference(&inner.expr),
            Expr::Path(path) if path.path.get_ident().is_some_and(|ident| self.find(ident).is_some()) => {
                self.local_place(e)
            }
            Expr::Field(field) => self.field(e, field),
            Expr::Index(index) => self.index(e, index),
            Expr::Unary(unary) if matches!(unary.op, Sign::Deref(_)) => self.dereferenced(e, &unary.expr),
            _ => self.value_as_place(e),
        }
    }

    fn local_place(&mut self, e: &Expr) -> PlaceNode {
        let at = At::of(e);
        let Expr::Path(path) = e else { return self.value_as_place(e) };
        let ident = &path.path.segments[0].ident;
        let local = self.find(ident).expect("the caller found this local");
        let data = &self.locals[local.0];
        let (origin, ty) = (data.origin, data.ty.clone());
        let mut place = self.through_reference(PlaceNode::local(local, ty, at));
        place.deref |= matches!(origin, Origin::Param(Pass::Ref | Pass::RefMut));
        place.bare = place.deref;
        if origin == Origin::Context {
            self.error(
                e,
                format!("cannot use `{ident}` as a value: call its methods, or pass it to a function unchanged"),
            );
            place.ty = Type::Error;
        }
        place
    }

    fn value_as_place(&mut self, e: &Expr) -> PlaceNode {
        let value = self.operand_or_reference(e, Hint::None);
        PlaceNode { at: At::of(e), ..self.place_of(value) }
    }

    /// Puts the value into a temporary. For a reference, returns its target.
    pub fn place_of(&mut self, value: Node) -> PlaceNode {
        let root = self.temporary(value.ty.clone(), value.at.start);
        self.locals[root.0].was_reference = value.was_reference;
        let mut place = self.through_reference(PlaceNode::local(root, value.ty.clone(), value.at));
        place.bare = place.deref;
        place.temporary = Some(Box::new(value));
        place
    }

    /// Returns the target of a local that is a reference.
    fn through_reference(&self, mut place: PlaceNode) -> PlaceNode {
        if let Type::Ref(to, _) = self.vars.shallow(&place.ty) {
            (place.deref, place.ty) = (true, *to);
        }
        place
    }

    /// Returns whether the reference that a place goes through is mutable.
    fn is_exclusive(&self, place: &PlaceNode) -> bool {
        let data = &self.locals[place.root.0];
        match self.vars.shallow(&data.ty) {
            Type::Ref(_, mutable) => mutable,
            _ => data.origin == Origin::Param(Pass::RefMut),
        }
    }

    /// `&place` and `&mut place`.
    pub fn borrow(&mut self, e: &Expr, reference: &syn::ExprReference) -> Node {
        let mut place = self.place_or_reference(&reference.expr);
        let inner = sketch(&reference.expr);
        if place.ty == Type::Error {
            return Node::error(At::of(e));
        }
        if place.bare {
            self.error(e, format!("`{inner}` is already a reference: write `{inner}`"));
            return Node::error(At::of(e));
        }
        if place.temporary.is_some() && !place.deref {
            self.error(e, "cannot borrow a temporary value: bind it with `let` first, and borrow the variable");
            return Node::error(At::of(e));
        }
        place.at = At::of(e);
        if reference.mutability.is_some() {
            self.require_mutable(&place);
        }
        self.reference(place, reference.mutability.is_some())
    }

    /// Returns a reference to the place, of the same kind as the one that the place goes through.
    pub fn reference_to(&mut self, place: PlaceNode) -> Node {
        let mutable = self.is_exclusive(&place);
        self.reference(place, mutable)
    }

    pub fn reference(&mut self, mut place: PlaceNode, mutable: bool) -> Node {
        place.bare = false;
        let temporary = place.take_temporary();
        let (at, ty) = (place.at, Type::Ref(Box::new(place.ty.clone()), mutable));
        with_temporary(temporary, Node::new(ty, at, move |f| ExprKind::Borrow(place.finish(f), mutable)))
    }

    fn dereferenced(&mut self, e: &Expr, inner: &Expr) -> PlaceNode {
        let mut place = self.place_or_reference(inner);
        if !place.bare && place.ty != Type::Error && !self.locals[place.root.0].was_reference {
            self.error(e, "cannot dereference a value that is not a reference: remove `*`");
            place.ty = Type::Error;
        }
        place.bare = false;
        place.at = At::of(e);
        place
    }

    fn field(&mut self, e: &Expr, field: &syn::ExprField) -> PlaceNode {
        let mut place = self.place_or_reference(&field.base);
        place.at = At::of(e);
        place.bare = false;
        let ty = self.vars.shallow(&place.ty);
        place.ty = match ty {
            Type::Struct(id) => {
                let world = self.world;
                let (fields, name) = (&world.structs[id].fields, world.structs[id].ident.to_string());
                match self.field_index(&field.member, fields, &name) {
                    Some(index) => {
                        place.projections.push(ProjectionNode::Field { id, index });
                        world.type_of_field(&fields[index].ty)
                    }
                    None => Type::Error,
                }
            }
            Type::Builtin(BuiltinType::Tuple, types) => match &field.member {
                Member::Unnamed(member) if (member.index as usize) < types.len() => {
                    let index = member.index as usize;
                    let item = types[index].clone();
                    place
                        .projections
                        .push(ProjectionNode::Part { of: Type::Builtin(BuiltinType::Tuple, types), index });
                    item
                }
                member => {
                    let last = types.len() - 1;
                    self.error(member, format!("this tuple has the items `.0` to `.{last}`"));
                    Type::Error
                }
            },
            Type::Builtin(made, of) if self.inline.is_some() => {
                let parts = parts_of(made, &of, Type::Int, |item, length| Type::Array(Box::new(item), length));
                let name = sketch(&field.member);
                let index = parts.iter().position(|(part, _)| *part == name).expect("our code names its parts");
                place.projections.push(ProjectionNode::Part { of: Type::Builtin(made, of), index });
                parts[index].1.clone()
            }
            Type::Error => Type::Error,
            ty => {
                self.refuse_field(&ty, &field.member);
                Type::Error
            }
        };
        // An item of a tuple may be a reference.
        if matches!(self.vars.shallow(&place.ty), Type::Ref(..)) {
            let was_reference = self.locals[place.root.0].was_reference;
            return self.place_of(place.read().for_reference(was_reference));
        }
        place
    }

    fn refuse_field(&mut self, ty: &Type, member: &Member) {
        let found = self.world.quoted(&self.vars, ty);
        let name = sketch(member);
        let advice = match ty {
            Type::ActorId if name == "key" || name == "type_id" => format!("write `{name}()`"),
            Type::Enum(_) | Type::Builtin(BuiltinType::Option | BuiltinType::Result, _) => {
                "destructure it with `if let`, `let .. else` or a `match`".to_owned()
            }
            Type::Var(_) => "annotate the type where the value is created, as in `let x: Point = ..`".to_owned(),
            Type::Array(..) => "write an index: `items[0]`".to_owned(),
            Type::Builtin(made, _)
                if made.grows() || matches!(made, BuiltinType::Ring(_) | BuiltinType::Map(_) | BuiltinType::Set(_)) =>
            {
                "write one of its methods, such as `len()`".to_owned()
            }
            _ => "only structs have fields".to_owned(),
        };
        self.error(member, format!("{found} has no field `{name}`: {advice}"));
    }

    fn index(&mut self, e: &Expr, index: &syn::ExprIndex) -> PlaceNode {
        let mut place = self.place_or_reference(&index.expr);
        place.at = At::of(e);
        place.bare = false;
        if let Expr::Range(range) = &*index.index {
            self.error(
                range,
                "slices are not supported: iterate over `iter().take(to).skip(from)`, or pass the array and the two ends",
            );
            place.ty = Type::Error;
            return place;
        }
        let is_fixed = match advice::under_parentheses(&index.index) {
            Expr::Path(path) => {
                let local = path.path.get_ident().and_then(|ident| self.find(ident));
                local.is_none_or(|local| !self.locals[local.0].mutable)
            }
            e => matches!(e, Expr::Lit(_)),
        };
        let at = self.operand(&index.index, Hint::None);
        // A key of a map gets the advice below.
        if !matches!(self.vars.shallow(&place.ty), Type::Builtin(BuiltinType::Map(_) | BuiltinType::Dict, _)) {
            self.require_integer(&at, &index.index);
        }
        self.indexes.push(at.ty.clone());
        let mut ty = self.vars.shallow(&place.ty);
        if let Type::Builtin(BuiltinType::List, of) = &ty {
            let items = Type::Array(Box::new(of[0].clone()), 0);
            place.projections.push(ProjectionNode::Part { of: std::mem::replace(&mut ty, items), index: 0 });
        }
        place.ty = match ty {
            Type::Array(item, length) => {
                let span = index.index.span();
                let inside = self.inline.as_ref().is_some_and(|inline| !inline.checks_indexes);
                place.projections.push(ProjectionNode::Index { index: Box::new(at), is_fixed, length, span, inside });
                *item
            }
            Type::Error => Type::Error,
            ty => {
                let found = self.world.quoted(&self.vars, &ty);
                let advice = match ty {
                    Type::Builtin(BuiltinType::Ring(_) | BuiltinType::Set(_) | BuiltinType::GrowingSet, _) => {
                        ": write `get(i)`, which counts from the oldest item"
                    }
                    Type::Builtin(BuiltinType::Map(_) | BuiltinType::Dict, _) => ": write `get(&key)`",
                    Type::Builtin(BuiltinType::String, _) => ": write `byte(i)`",
                    _ => "",
                };
                self.error(&index.expr, format!("only arrays and lists can be indexed, found {found}{advice}"));
                Type::Error
            }
        };
        place
    }

    /// Requires that the place may be changed.
    pub fn require_mutable(&mut self, place: &PlaceNode) {
        let data = &self.locals[place.root.0];
        let name = &data.ident;
        let is_let = !matches!(data.origin, Origin::Param(_) | Origin::Context);
        let refusal = match data.origin {
            _ if place.deref && is_let && self.is_exclusive(place) => None,
            Origin::Temporary if place.deref => {
                Some("cannot modify through a shared reference: write `&mut` where it is created".to_owned())
            }
            _ if place.deref && data.was_reference => {
                Some(format!("cannot modify through `{name}`, a shared reference: write `iter_mut()` or `as_mut()`"))
            }
            _ if place.deref && is_let => {
                Some(format!("cannot modify through `{name}`, a shared reference: write `&mut` where it is created"))
            }
            Origin::Param(Pass::RefMut) | Origin::Context => None,
            Origin::Param(Pass::Ref) if name == "self" => {
                Some("cannot modify `self` here: write `&mut self`".to_owned())
            }
            Origin::Param(Pass::Ref) => Some(format!("cannot modify through `{name}`: make its parameter `&mut`")),
            Origin::Temporary => Some("cannot modify a temporary value: bind it with `let mut` first".to_owned()),
            Origin::Iteration => {
                Some(format!("cannot modify the loop counter `{name}`: copy it with `let mut n = {name};`"))
            }
            Origin::LetLater if place.projections.is_empty() => None,
            _ if data.mutable => None,
            _ if data.was_reference => {
                Some(format!("`{name}` is a copy of the item: iterate over `iter_mut()` to modify the original"))
            }
            Origin::Param(_) => Some(format!("`{name}` is not `mut`: write `mut {name}` among the parameters")),
            _ => Some(format!("`{name}` is not `mut`: write `let mut {name}`, or `mut {name}` in the pattern")),
        };
        if let Some(refusal) = refusal.filter(|_| place.ty != Type::Error) {
            self.error(&place.at, refusal);
        }
    }

    /// The place on the left of `=` or of `op=`.
    fn target(&mut self, e: &Expr) -> Option<PlaceNode> {
        match e {
            Expr::Paren(inner) => self.target(&inner.expr),
            Expr::Group(inner) => self.target(&inner.expr),
            Expr::Path(path) => {
                let ident = path.path.get_ident().filter(|ident| self.find(ident).is_some());
                if ident.is_none() {
                    self.refuse_target(e);
                    return None;
                }
                Some(self.checked_target(e))
            }
            Expr::Field(_) | Expr::Index(_) => Some(self.checked_target(e)),
            Expr::Unary(unary) if matches!(unary.op, Sign::Deref(_)) => Some(self.checked_target(e)),
            Expr::Infer(_) => {
                self.error(e, "cannot assign to `_`: write `let _ = ..;`, or the expression alone");
                None
            }
            Expr::Tuple(_) | Expr::Struct(_) | Expr::Array(_) => {
                self.error(e, "destructuring assignment is not supported: write one assignment for each part");
                None
            }
            _ => {
                self.error(
                    e,
                    "cannot assign to this expression: only variables, fields and array items are assignable",
                );
                None
            }
        }
    }

    fn refuse_target(&mut self, e: &Expr) {
        let name = sketch(e);
        let constant = matches!(e, Expr::Path(path)
            if path.path.get_ident().is_some_and(|ident| self.world.consts.contains(ident)));
        let message = match constant {
            true => format!("`{name}` is a constant: keep values that change in a field of `State`"),
            false => format!("no local named `{name}` here: write `let mut {name} = ..;` first"),
        };
        self.error(e, message);
    }

    fn checked_target(&mut self, e: &Expr) -> PlaceNode {
        let place = self.place(e);
        self.require_mutable(&place);
        place
    }

    /// `name = &mut other`, for a local that is a reference.
    fn redirect(&mut self, assign: &ExprAssign, at: At) -> Option<Node> {
        let Expr::Path(path) = &*assign.left else { return None };
        let local = path.path.get_ident().and_then(|ident| self.find(ident))?;
        let ty = self.locals[local.0].ty.clone();
        let points = matches!(self.vars.shallow(&ty), Type::Ref(..));
        if !points
            || !matches!(advice::under_parentheses(&assign.right), Expr::Reference(_) | Expr::Path(_) | Expr::If(_))
        {
            return None;
        }
        let place = PlaceNode::local(local, ty.clone(), At::of(&assign.left));
        self.require_mutable(&place);
        let value = self.expect(&assign.right, &ty);
        Some(Node::new(Type::Unit, at, move |f| {
            let place = place.finish(f);
            ExprKind::Assign(place, value.boxed(f))
        }))
    }

    pub fn assign(&mut self, e: &Expr, assign: &ExprAssign) -> Node {
        let at = At::of(e);
        if let Some(redirected) = self.redirect(assign, at) {
            return redirected;
        }
        let Some(place) = self.target(&assign.left) else {
            self.expr(&assign.right, Hint::None);
            return Node::error(at);
        };
        let value = self.expect(&assign.right, &place.ty.clone());
        self.value_then_place(value, place, |value, place| {
            Node::new(Type::Unit, at, move |f| {
                let place = place.finish(f);
                ExprKind::Assign(place, value.boxed(f))
            })
        })
    }

    /// Builds an assignment. If a call returns the reference to the place, as in `*side(state) = 5`, the call is evaluated after
    /// the value.
    fn value_then_place(
        &mut self,
        value: Node,
        mut place: PlaceNode,
        make: impl FnOnce(Node, PlaceNode) -> Node,
    ) -> Node {
        let Some(reference) = place.take_temporary() else { return make(value, place) };
        let local = self.hidden(value.ty.clone(), value.span);
        let assignment = make(PlaceNode::local(local, value.ty.clone(), value.at).read(), place);
        with_temporary(Some((local, value)), with_temporary(Some(reference), assignment))
    }

    pub fn assign_op(&mut self, e: &Expr, binary: &ExprBinary, op: BinOp) -> Node {
        let at = At::of(e);
        let Some(place) = self.target(&binary.left) else {
            self.expr(&binary.right, Hint::None);
            return Node::error(at);
        };
        let value = self.operand_of_operator(&binary.right, Hint::None);
        // The total of `sum` has no type until its first term is added.
        if self.is_decimal(&value.ty) && self.vars.kind(&place.ty) == Kind::Unknown {
            self.vars.unify(&place.ty, &value.ty);
        }
        if self.is_decimal(&place.ty) {
            return self.decimal_assignment(op, place, value, binary, at);
        }
        let (place, value) = match self.time_of(&place.ty) {
            Some(time) => (times::micros_in(place, time), self.time_operand(time, op, value, binary)),
            None => {
                self.operator_fits(op, &place.ty.clone(), (&value, &binary.right), binary);
                (place, value)
            }
        };
        if op == BinOp::Add && self.is_parallel_sum(&place) {
            return self.add_to_sum(place, value, operator_span(binary), at);
        }
        let arithmetic = self.arithmetic();
        self.value_then_place(value, place, |value, place| {
            let node = Node::new(Type::Unit, at, move |f| {
                let (place, value) = (place.finish(f), value.boxed(f));
                note_division(f, op, &value);
                ExprKind::AssignOp(op, place, value)
            });
            node.pointing_at(operator_span(binary)).computed(arithmetic)
        })
    }
}
