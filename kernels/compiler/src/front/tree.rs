//! Checked code whose types are not final yet.
//!
//! Checking an expression gives a [`Node`]: its type, perhaps still a variable, and a closure that makes
//! the IR once inference is over. So each construct is written down in one place: how it is checked, and
//! which IR it becomes.

use proc_macro2::Span;

use super::errors::At;
use super::infer::{Type, Vars};
use super::world::World;
use crate::ir::{Argument, Block, Expr, ExprKind, Function, Local, Pattern, Place, Projection, Statement, Ty};
use crate::overflow::Arithmetic;
use crate::{faults, overflow};

/// Makes a piece of IR, once types are final.
pub type Build<T> = Box<dyn FnOnce(&mut Finish<'_, '_>) -> T>;

/// A checked expression.
pub struct Node {
    pub ty: Type,
    pub at: At,
    /// The location for faults and compile errors.
    pub span: Span,
    /// It is or holds a copy where Rust has a reference, such as an item of a constant: `*` and `&` in a pattern change nothing.
    pub was_reference: bool,
    /// The error to report if the value is unused.
    pub must_use: Option<&'static str>,
    /// Whether an overflow of this operation is a fault.
    is_strict: bool,
    build: Build<ExprKind>,
}

pub struct BlockNode {
    pub statements: Vec<StatementNode>,
    pub value: Option<Box<Node>>,
    pub ty: Type,
}

pub enum StatementNode {
    Let { local: Local, value: Option<Node> },
    Expr(Node),
}

pub struct PatternNode(pub Build<Pattern>);

pub struct PlaceNode {
    pub root: Local,
    pub deref: bool,
    /// A reference that has not been dereferenced yet by `*`, a field, an index or a method.
    pub bare: bool,
    pub projections: Vec<ProjectionNode>,
    pub ty: Type,
    pub at: At,
    /// The value to put into `root` first, if the user wrote a temporary and not a place.
    pub temporary: Option<Box<Node>>,
}

pub enum ProjectionNode {
    Field {
        id: usize,
        index: usize,
    },
    /// An item of a tuple, or a field of a `Text`, a `Ring` or a `Map`, whose definition is made when types are final.
    Part {
        of: Type,
        index: usize,
    },
    /// `inside`: known to be in the array. `is_fixed`: the same whenever it is computed.
    Index {
        index: Box<Node>,
        is_fixed: bool,
        length: u32,
        span: Span,
        inside: bool,
    },
}

pub enum ArgumentNode {
    Value(Node),
    Ref(PlaceNode),
    RefMut(PlaceNode),
    Context,
}

/// The end of inference for one function.
pub struct Finish<'f, 'a> {
    pub world: &'f World<'a>,
    pub vars: &'f Vars,
    /// Where each function of the world comes in the module's order.
    pub order: &'f [usize],
    /// In the module's order, as far as they are finished.
    pub functions: &'f [Function],
    pub can_fault: bool,
    /// As in [`Function`].
    pub in_state: Vec<Local>,
    /// How many of the function's first locals are parameters.
    pub params: usize,
    /// Whether errors were already reported. Unknown types are then likely a consequence of them.
    pub quiet: bool,
}

impl<'f, 'a> Finish<'f, 'a> {
    /// Creates one for code that calls no functions.
    pub fn new(world: &'f World<'a>, vars: &'f Vars) -> Finish<'f, 'a> {
        Finish {
            world,
            vars,
            order: &[],
            functions: &[],
            can_fault: false,
            in_state: Vec::new(),
            params: 0,
            quiet: false,
        }
    }

    /// Returns the final type, or reports that it cannot be inferred.
    pub fn ty(&mut self, ty: &Type, at: At) -> Ty {
        self.world.settle(self.vars, ty).unwrap_or_else(|unknown| {
            if unknown && !self.quiet {
                self.quiet = true;
                self.world.errors.at(&at, "cannot infer the type: annotate it, as in `let x: u32 = ..`");
            }
            Ty::Unit
        })
    }

    /// Returns the function's position in the module's order. Whatever its threads access must be in the state.
    pub fn call(&mut self, function: usize, arguments: &[Argument]) -> usize {
        let index = self.order[function];
        // The callee is missing if the calls are recursive, which was already reported.
        let Some(callee) = self.functions.get(index) else { return index };
        self.can_fault |= callee.can_fault;
        for (param, argument) in callee.params.iter().zip(arguments) {
            if !callee.in_state.contains(&param.local) {
                continue;
            }
            let at = match argument {
                Argument::Ref(place) | Argument::RefMut(place) if place.deref && place.root.0 < self.params => {
                    self.in_state.push(place.root);
                    continue;
                }
                Argument::Ref(place) | Argument::RefMut(place) => At { start: place.span, end: place.end },
                Argument::Value(value) => At::from(value.span),
                Argument::Context => continue,
            };
            let name = &callee.ident;
            let rule = format!(
                "a parallel loop in `{name}` accesses this argument: pass a part of `state`, such as `&mut state.items`"
            );
            self.world.errors.at(&at, rule);
        }
        index
    }
}

impl Node {
    pub fn new(ty: Type, at: At, build: impl FnOnce(&mut Finish<'_, '_>) -> ExprKind + 'static) -> Node {
        Node { ty, at, span: at.start, was_reference: false, must_use: None, is_strict: false, build: Box::new(build) }
    }

    /// Returns a placeholder for an expression whose error was reported.
    pub fn error(at: At) -> Node {
        Node::new(Type::Error, at, |_| ExprKind::Bool(false))
    }

    /// Returns the node with a different location.
    pub fn pointing_at(self, span: Span) -> Node {
        Node { span, ..self }
    }

    /// Returns an operation with the meaning that this arithmetic gives to its overflow.
    pub fn computed(self, arithmetic: Arithmetic) -> Node {
        Node { is_strict: arithmetic == Arithmetic::Strict, ..self }
    }

    /// Returns the node with [`Node::was_reference`] set as given.
    pub fn for_reference(self, was_reference: bool) -> Node {
        Node { was_reference, ..self }
    }

    /// Returns the node with this type. A mismatch inside it was already reported there.
    pub fn retyped(self, ty: Type) -> Node {
        Node { ty, ..self }
    }

    pub fn finish(self, f: &mut Finish) -> Expr {
        let ty = f.ty(&self.ty, self.at);
        let kind = (self.build)(f);
        let mut expr = Expr::new(ty, self.span, kind);
        expr.is_strict = self.is_strict && overflow::is_possible(&expr);
        f.can_fault |= expr.is_strict;
        f.limit_output(&mut expr);
        expr
    }

    pub fn boxed(self, f: &mut Finish) -> Box<Expr> {
        Box::new(self.finish(f))
    }
}

impl BlockNode {
    pub fn finish(self, f: &mut Finish) -> Block {
        let mut statements: Vec<Statement> = self.statements.into_iter().map(|statement| statement.finish(f)).collect();
        let mut value = self.value.map(|value| value.boxed(f));
        if value.as_ref().is_some_and(|value| matches!(value.ty, Ty::Unit | Ty::Never)) {
            statements.extend(value.take().map(|value| Statement::Expr(*value)));
        }
        let ty = match &value {
            Some(value) => value.ty.clone(),
            None if self.ty == Type::Never => Ty::Never,
            None => Ty::Unit,
        };
        Block { statements, value, ty }
    }

    pub fn into_node(self, at: At) -> Node {
        Node::new(self.ty.clone(), at, |f| ExprKind::Block(self.finish(f)))
    }
}

impl StatementNode {
    fn finish(self, f: &mut Finish) -> Statement {
        match self {
            StatementNode::Let { local, value } => Statement::Let { local, value: value.map(|value| value.finish(f)) },
            StatementNode::Expr(node) => Statement::Expr(node.finish(f)),
        }
    }
}

impl PatternNode {
    pub fn new(build: impl FnOnce(&mut Finish<'_, '_>) -> Pattern + 'static) -> PatternNode {
        PatternNode(Box::new(build))
    }

    pub fn finish(self, f: &mut Finish) -> Pattern {
        (self.0)(f)
    }
}

impl PlaceNode {
    /// A whole local.
    pub fn local(root: Local, ty: Type, at: At) -> PlaceNode {
        PlaceNode { root, deref: false, bare: false, projections: Vec::new(), ty, at, temporary: None }
    }

    /// The place itself; a temporary must have been taken out before.
    pub fn finish(self, f: &mut Finish) -> Place {
        let ty = f.ty(&self.ty, self.at);
        let projections = self.projections.into_iter().map(|projection| projection.finish(f)).collect();
        Place { root: self.root, deref: self.deref, projections, ty, span: self.at.start, end: self.at.end }
    }

    /// Whether the two may share storage, as far as rustc can tell: any two items of an array may.
    pub fn overlaps(&self, other: &PlaceNode) -> bool {
        let apart = |pair: (&ProjectionNode, &ProjectionNode)| match pair {
            (ProjectionNode::Field { index: a, .. }, ProjectionNode::Field { index: b, .. })
            | (ProjectionNode::Part { index: a, .. }, ProjectionNode::Part { index: b, .. }) => a != b,
            _ => false,
        };
        self.root == other.root && !self.projections.iter().zip(&other.projections).any(apart)
    }

    /// Whether this is a temporary or a part of one, which lives only as long as its expression.
    pub fn is_value(&self) -> bool {
        self.temporary.is_some() && !self.deref
    }

    /// Reads the place.
    pub fn read(mut self) -> Node {
        let temporary = self.take_temporary();
        let node = Node::new(self.ty.clone(), self.at, |f| ExprKind::Place(self.finish(f)));
        with_temporary(temporary, node)
    }

    pub fn take_temporary(&mut self) -> Option<(Local, Node)> {
        self.temporary.take().map(|value| (self.root, *value))
    }
}

/// `{ let temporary = value; node }`.
pub fn with_temporary(temporary: Option<(Local, Node)>, node: Node) -> Node {
    let Some((local, value)) = temporary else { return node };
    let (ty, at) = (node.ty.clone(), node.at);
    let statements = vec![StatementNode::Let { local, value: Some(value) }];
    BlockNode { statements, value: Some(Box::new(node)), ty }.into_node(at)
}

impl ProjectionNode {
    /// Copies the projection, if it selects a part of a value.
    pub fn again(&self) -> ProjectionNode {
        match self {
            ProjectionNode::Field { id, index } => ProjectionNode::Field { id: *id, index: *index },
            ProjectionNode::Part { of, index } => ProjectionNode::Part { of: of.clone(), index: *index },
            ProjectionNode::Index { .. } => unreachable!("patterns have no indexes"),
        }
    }

    fn finish(self, f: &mut Finish) -> Projection {
        match self {
            ProjectionNode::Field { id, index } => Projection::Field { id, index },
            ProjectionNode::Part { of, index } => match f.ty(&of, At::from(Span::call_site())) {
                Ty::Struct(id) => Projection::Field { id, index },
                // Its error was reported.
                _ => Projection::Field { id: 0, index: 0 },
            },
            ProjectionNode::Index { index, length, span, inside, .. } => {
                let index = index.finish(f);
                let known = faults::known_index(&index, length);
                f.can_fault |= known.is_none() && !inside;
                if known.is_none() && length > 0 && fits_its_type(&index) {
                    let last = length - 1;
                    f.world.errors.at(
                        &At::from(index.span),
                        format!("out of bounds: the array has {length} items, so use 0 to {last}"),
                    );
                }
                Projection::Index { index, length, span, inside }
            }
        }
    }
}

/// Whether this is a literal within its type's range. Other literals get a separate error.
fn fits_its_type(literal: &Expr) -> bool {
    match (&literal.kind, &literal.ty) {
        (ExprKind::Int(value), Ty::Int(int)) => (int.limits().0..=int.limits().1).contains(value),
        _ => false,
    }
}

impl ArgumentNode {
    pub fn finish(self, f: &mut Finish) -> Argument {
        match self {
            ArgumentNode::Value(node) => Argument::Value(node.finish(f)),
            ArgumentNode::Ref(place) => Argument::Ref(place.finish(f)),
            ArgumentNode::RefMut(place) => Argument::RefMut(place.finish(f)),
            ArgumentNode::Context => Argument::Context,
        }
    }
}
