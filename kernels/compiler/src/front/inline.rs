//! Built-in methods that expand to code. The expansion is checked in place of the call, so the back ends never see these methods.
//!
//! An [`Expansion`] collects the user's part: values, each computed once and in order, and closures. The user's tokens never become
//! part of the generated code, which refers to the values by name and to the rest through these intrinsics:
//!
//! | intrinsic | meaning |
//! |---|---|
//! | `__call(n, a, ..)` | the body of the `n`th closure, with these locals for its parameters |
//! | `__body(item)` | the body of the user's `for` loop |
//! | `__read(x)` | `x`, dereferenced if it is a reference |
//! | `__number(x)` | the same, which has to be a number |
//! | `__order(x)` | an integer, a decimal or a `String` that is ordered as `x` is |
//! | `__like(x, y)` | `x`, cast to the type of `y` |
//! | `__index(x, most)` | `x`, cast to the integer that its use asks for, which has to hold `most` |
//! | `__zero()` | the value that zero bytes encode |
//! | `__zero_like(x)` | the same, of the type of the place `x` |
//! | `__moved(x)` | the place `x`, which gives up its buffers |
//! | `__heap(Op, x, y)` | a [`HeapOp`](crate::ir::HeapOp) on the place `x` |
//! | `__neutral(0)`, `__neutral(1)` | the initial value of a sum or a product |
//! | `__checked(x)` | `x`, with its indexes checked |
//! | `__exact(x)` | `x`, whose operators overflow as those of the user's code do |
//! | `__require(x, "cause")` | a fault with this cause, unless `x` is true |
//! | `__fits(x)`, `__fits(x, "cause")` | an overflow, unless `x` is true |
//! | `__struct(Date, a, ..)` | a `Decimal` or a time with these fields |
//!
//! Every other index in generated code is in bounds, and is not checked. Generated code can also access the fields of
//! built-in types.

use std::rc::Rc;

use proc_macro2::{Group, Ident, Span, TokenStream, TokenTree};
use quote::{format_ident, quote_spanned};
use syn::{Expr, ExprCall, ExprForLoop, ExprMethodCall, Lit, Pat, ReturnType};

use super::advice::under_parentheses;
use super::body::{Checker, Hint, Origin};
use super::calls::value_of;
use super::consts::Value;
use super::errors::{At, sketch};
use super::expr::{integer_literal, is_unit_only};
use super::infer::{Kind, Type};
use super::sugar::written;
use super::times;
use super::tree::{BlockNode, Node, PlaceNode, ProjectionNode, StatementNode};
use crate::faults::CheckKind;
use crate::ir::{self, BuiltinType, ExprKind, Int, Local, Ty};
use crate::layout;

/// The user's values and closures in the call of a built-in method.
pub struct Expansion {
    at: At,
    lets: Vec<StatementNode>,
    names: Vec<(String, Local)>,
    inline: Inline,
}

/// The user's code that an expansion can call while it is checked.
#[derive(Clone)]
pub struct Inline {
    /// The method, which errors name and point at.
    method: Ident,
    /// Each with the method that it was given to.
    closures: Vec<(Ident, Expr)>,
    /// The loop, and whether its items are values where Rust has references.
    body: Option<(ExprForLoop, bool)>,
    pub checks_indexes: bool,
    pub computes_for_user: bool,
}

impl Expansion {
    pub fn new(method: &Ident, at: At) -> Expansion {
        let inline = Inline {
            method: method.clone(),
            closures: Vec::new(),
            body: None,
            checks_indexes: false,
            computes_for_user: false,
        };
        Expansion { at, lets: Vec::new(), names: Vec::new(), inline }
    }

    /// Adds the last argument of the call as a closure, and returns its number for `__call`.
    pub fn closure(&mut self, call: &ExprMethodCall) -> usize {
        let closure = call.args.last().expect("the arguments were counted");
        self.inline.closures.push((call.method.clone(), closure.clone()));
        self.inline.closures.len() - 1
    }

    /// Adds the loop whose body `__body` is.
    pub fn body(&mut self, counted: &ExprForLoop, was_reference: bool) {
        self.inline.body = Some((counted.clone(), was_reference));
    }
}

/// Locates the tokens that have no place in the source, such as interpolated numbers. Their line would otherwise be that of the
/// attribute under the macro, and 1 in a source file.
fn located(code: TokenStream, at: Span) -> TokenStream {
    let nowhere = Span::call_site().start();
    let each = |mut token: TokenTree| {
        let span = token.span();
        if let TokenTree::Group(group) = &token {
            token = Group::new(group.delimiter(), located(group.stream(), at)).into();
        }
        token.set_span(if span.start() == nowhere { span.located_at(at) } else { span });
        token
    };
    code.into_iter().map(each).collect()
}

impl Checker<'_, '_> {
    /// Evaluates the value next, and binds it to this name in the generated code.
    pub fn name(&mut self, expansion: &mut Expansion, name: &str, value: Node) -> Ident {
        let ident = Ident::new(name, expansion.at.start);
        let local = self.scoped(|this| this.local(&ident, value.ty.clone(), false, Origin::Let));
        expansion.lets.push(StatementNode::Let { local, value: Some(value) });
        expansion.names.push((name.to_owned(), local));
        ident
    }

    /// Evaluates the place's subexpressions next. The place is borrowed only after the arguments, which may read it.
    pub fn pin(&mut self, expansion: &mut Expansion, mut place: PlaceNode) -> PlaceNode {
        place.bare = false;
        // These methods evaluate their arguments before a call that returns the receiver, so that `side(state).fill(state.value)`
        // compiles.
        let is_late = ["fill", "swap", "contains", "replace"].iter().any(|name| expansion.inline.method == name);
        if is_late && place.deref && place.temporary.is_some() {
            return place;
        }
        if let Some((local, value)) = place.take_temporary() {
            expansion.lets.push(StatementNode::Let { local, value: Some(value) });
        }
        for projection in &mut place.projections {
            if let ProjectionNode::Index { index, is_fixed: false, .. } = projection {
                let (local, ty, at) = (self.hidden(index.ty.clone(), index.span), index.ty.clone(), index.at);
                let value = std::mem::replace(&mut **index, PlaceNode::local(local, ty, at).read());
                expansion.lets.push(StatementNode::Let { local, value: Some(value) });
            }
        }
        place
    }

    /// Checks the generated code, after the values that it refers to.
    pub fn expand(&mut self, expansion: Expansion, code: TokenStream) -> Node {
        let Expansion { at, lets, names, inline } = expansion;
        let code = located(code, inline.method.span());
        let value = self.scoped(|this| {
            names.into_iter().for_each(|(name, local)| this.bring_in(name, local));
            this.within(Some(Rc::new(inline)), |this| this.expr(&written(code), Hint::None))
        });
        let ty = value.ty.clone();
        BlockNode { statements: lets, value: Some(Box::new(value)), ty }.into_node(at)
    }

    /// Checks generated code, or the user's code if `inline` is `None`.
    fn within<T>(&mut self, inline: Option<Rc<Inline>>, inside: impl FnOnce(&mut Self) -> T) -> T {
        let around = std::mem::replace(&mut self.inline, inline);
        let result = inside(self);
        self.inline = around;
        result
    }

    /// Checks that the call has `count` arguments. The error describes them as `takes`.
    pub fn takes(&mut self, call: &ExprMethodCall, count: usize, takes: &str) -> bool {
        let given = call.args.len();
        if given != count {
            self.error(&call.method, format!("`{}` takes {takes}: {given} given", call.method));
        }
        given == count
    }

    /// Checks an argument that is a count or a position. Also returns its value if that is constant.
    pub fn count_argument(&mut self, e: &Expr) -> (Node, Option<i128>) {
        let mut node = self.operand(e, Hint::None);
        self.require_integer(&node, e);
        if self.vars.kind(&node.ty) != Kind::Integer {
            node.ty = Type::Error;
        }
        (node, self.known_integer(e))
    }

    /// Returns the value of a literal, or of a constant that is an integer.
    pub fn known_integer(&self, e: &Expr) -> Option<i128> {
        match under_parentheses(e) {
            Expr::Path(path) => {
                match self.world.constant(path.path.get_ident().filter(|name| self.find(name).is_none())?) {
                    Some((_, Value::Int(value))) => Some(value),
                    _ => None,
                }
            }
            Expr::Unary(syn::ExprUnary { op: syn::UnOp::Neg(_), expr, .. }) => {
                number(expr).map(|value| -i128::from(value))
            }
            e => number(e).map(i128::from),
        }
    }

    /// Checks an argument that Rust takes by reference, and gives its value: `&key`, or a reference to a key.
    pub fn borrowed_argument(&mut self, e: &Expr, ty: &Type) -> Node {
        if let Expr::Reference(reference) = under_parentheses(e) {
            return self.expect(&reference.expr, ty);
        }
        let node = self.operand_or_reference(e, Hint::Is(ty));
        let is_reference = matches!(self.vars.shallow(&node.ty), Type::Ref(..) | Type::Error);
        if !is_reference && !node.was_reference {
            self.error(e, format!("expected a reference: write `&{}`", sketch(e)));
        }
        let node = self.read_through(node);
        self.coerce(&node.ty, e, ty);
        node
    }

    /// Dereferences the value if it is a reference.
    pub fn read_through(&mut self, node: Node) -> Node {
        match self.vars.shallow(&node.ty) {
            Type::Ref(..) => value_of(self.place_of(node)),
            _ => node,
        }
    }

    /// Checks a call of an intrinsic.
    pub fn intrinsic(&mut self, call: &ExprCall, at: At, hint: Hint) -> Option<Node> {
        let (inline, Expr::Path(function)) = (self.inline.clone()?, &*call.func) else { return None };
        let arguments: Vec<&Expr> = call.args.iter().collect();
        let known = |e: &Expr| number(e).expect("our code has a number here");
        Some(match (function.path.get_ident()?.to_string().as_str(), &arguments[..]) {
            ("__call", [which, given @ ..]) => {
                let (method, closure) = &inline.closures[known(which) as usize];
                self.within(None, |this| this.apply(method, closure, given, hint))
            }
            ("__body", [item]) => {
                let (counted, was_reference) = inline.body.as_ref().expect("only a loop has a body");
                self.within(None, |this| this.loop_over(counted, item, *was_reference))
            }
            ("__read", [value]) => self.value(value),
            ("__number", [value]) => self.number_for(&inline.method, value),
            ("__order", [value]) => self.order_for(&inline.method, value),
            ("__like", [value, other]) => {
                let (value, ty) = (self.value(value), self.value(other).ty);
                Node::new(ty, at, |f| ExprKind::Cast(value.boxed(f)))
            }
            ("__index", [value, most]) => {
                let (value, ty) = (self.value(value), self.vars.integer());
                self.indexes.push(ty.clone());
                let most = integer_literal(ty.clone(), at, Some(known(most).into()));
                Node::new(ty, at, |f| {
                    // It reports a type that is too narrow.
                    most.finish(f);
                    ExprKind::Cast(value.boxed(f))
                })
            }
            ("__zero", []) => {
                let ty = hint.required().cloned().unwrap_or_else(|| self.vars.any());
                zero(ty, at)
            }
            ("__zero_like", [place]) => zero(self.place_or_reference(place).ty, at),
            ("__moved", [place]) => self.moved(place, at, hint),
            ("__heap", [op, arguments @ ..]) => self.heap_operation(op, arguments, at, inline.method.span()),
            ("__neutral", [value]) => {
                let (value, ty) = (known(value), self.vars.any());
                Node::new(ty.clone(), at, move |f| match f.ty(&ty, at) {
                    // As in Rust, a sum of negative zeros is negative zero.
                    Ty::Float(_) => ExprKind::Float(if value == 0 { -0.0 } else { 1.0 }),
                    Ty::Struct(id) => {
                        let word = |word: u64| ir::Expr::new(Ty::Int(Int::U64), at.start, ExprKind::Int(word.into()));
                        ExprKind::Struct { id, fields: vec![(0, word(value)), (1, word(0))] }
                    }
                    _ => ExprKind::Int(value.into()),
                })
            }
            ("__require", [condition, Expr::Lit(syn::ExprLit { lit: Lit::Str(cause), .. })]) => {
                self.explicit_check(condition, CheckKind::Assertion, &cause.value(), inline.method.span())
            }
            ("__fits", [condition]) => {
                self.explicit_check(condition, CheckKind::Overflow, "overflow", inline.method.span())
            }
            ("__fits", [condition, Expr::Lit(syn::ExprLit { lit: Lit::Str(cause), .. })]) => {
                self.explicit_check(condition, CheckKind::Overflow, &cause.value(), inline.method.span())
            }
            ("__struct", [Expr::Path(name), fields @ ..]) => {
                let made = times::named(name.path.get_ident()?).unwrap_or(BuiltinType::Decimal);
                built(made, fields.iter().map(|field| self.value(field)).collect(), at)
            }
            ("__checked", [value]) => {
                let checking = Inline { checks_indexes: true, ..Inline::clone(&inline) };
                self.within(Some(Rc::new(checking)), |this| this.expr(value, hint))
            }
            ("__exact", [value]) => {
                let computing = Inline { computes_for_user: true, ..Inline::clone(&inline) };
                self.within(Some(Rc::new(computing)), |this| this.expr(value, hint))
            }
            _ => return None,
        })
    }

    fn value(&mut self, e: &Expr) -> Node {
        let node = self.operand_or_reference(e, Hint::None);
        self.read_through(node)
    }

    fn number_for(&mut self, method: &Ident, e: &Expr) -> Node {
        let value = self.value(e);
        if matches!(self.vars.kind(&value.ty), Kind::Integer | Kind::Float)
            || self.is_decimal(&value.ty)
            || value.ty == Type::Error
        {
            return value;
        }
        let found = self.world.quoted(&self.vars, &value.ty);
        let advice = match self.vars.shallow(&value.ty) {
            Type::Bool => "write `filter(|flag| **flag).count()` to count them",
            _ => "write `map(|item| ..)` before it",
        };
        self.error(method, format!("`{method}` requires numbers, found {found}: {advice}"));
        Node::error(value.at)
    }

    fn order_for(&mut self, method: &Ident, e: &Expr) -> Node {
        let (value, span) = (self.value(e), method.span());
        let code = match (self.vars.kind(&value.ty), self.vars.shallow(&value.ty)) {
            (Kind::Integer, _) | (_, Type::Error) => return value,
            _ if self.is_decimal(&value.ty) || self.is_string(&value.ty) => return value,
            _ if self.time_of(&value.ty).is_some() => return self.micros_of(value),
            // As `total_cmp`. Every NaN has one pattern, which is above all numbers.
            (Kind::Float, _) => quote_spanned! {span=> {
                let __bits = (__value as f64).to_bits();
                if __bits >> 63 == 0 { __bits | 1 << 63 } else { !__bits }
            }},
            (_, Type::Bool) => quote_spanned!(span=> __value as u32),
            (_, Type::Enum(id)) if is_unit_only(&self.world.enums[id]) => quote_spanned!(span=> __value as u32),
            (_, ty) => {
                let (found, name) = (self.world.quoted(&self.vars, &ty), method.to_string());
                let advice = match name.ends_with("_by_key") {
                    true => "make the closure return one number".to_owned(),
                    false => {
                        format!("write `{name}_by_key(|item| ..)`, with a closure that returns the number to compare")
                    }
                };
                self.error(method, format!("`{name}` requires numbers, found {found}: {advice}"));
                return Node::error(value.at);
            }
        };
        let mut expansion = Expansion::new(method, value.at);
        self.name(&mut expansion, "__value", value);
        self.expand(expansion, code)
    }

    /// Binds a user's pattern to a local of the generated code.
    fn bind_given(&mut self, pattern: &Pat, given: &Expr, was_reference: bool, out: &mut Vec<StatementNode>) {
        let Expr::Path(path) = given else { unreachable!("our code passes locals") };
        let local = self.find(&path.path.segments[0].ident).expect("our code passes locals");
        let ty = self.vars.shallow(&self.locals[local.0].ty);
        if let Pat::Ident(name @ syn::PatIdent { mutability: None, by_ref: None, subpat: None, .. }) = pattern
            && matches!(ty, Type::Builtin(..))
            && self.holds_exclusive(&ty)
        {
            // A `let` would move the value away from the code after `filter`. So the name becomes an alias of the generated local,
            // which must not be shadowed.
            let data = &mut self.locals[local.0];
            (data.ident, data.was_reference) =
                (format_ident!("__{}", local.0, span = name.ident.span()), was_reference);
            return self.bring_in(name.ident.to_string(), local);
        }
        let place = PlaceNode::local(local, ty, At::of(pattern));
        self.bind_place(pattern, place, was_reference, out);
    }

    /// Whether the type is a `&mut` or holds one, so that its values move where all others are copied.
    pub fn holds_exclusive(&self, ty: &Type) -> bool {
        match self.vars.shallow(ty) {
            Type::Ref(_, mutable) => mutable,
            Type::Builtin(_, of) => of.iter().any(|ty| self.holds_exclusive(ty)),
            _ => false,
        }
    }

    /// Checks the body of a closure where it is called.
    fn apply(&mut self, method: &Ident, e: &Expr, given: &[&Expr], hint: Hint) -> Node {
        let names = ["", "item", "a, b"][given.len()];
        let closure = match under_parentheses(e) {
            Expr::Closure(closure) if closure.inputs.len() == given.len() => closure,
            other => {
                let body = if let Expr::Path(_) = other { format!("{}({names})", sketch(other)) } else { "..".into() };
                self.error(e, format!("`{method}` takes an inline closure: write `|{names}| {body}`"));
                return Node::error(At::of(e));
            }
        };
        if let Some(word) = &closure.asyncness {
            self.error(word, "`async` is not supported: remove it");
        }
        let (loops, diverges) = (std::mem::take(&mut self.loops), self.diverges);
        let was_in_closure = std::mem::replace(&mut self.in_closure, true);
        let node = self.scoped(|this| {
            let mut statements = Vec::new();
            for (pattern, given) in closure.inputs.iter().zip(given) {
                this.bind_given(pattern, given, true, &mut statements);
            }
            let ty = match &closure.output {
                ReturnType::Type(_, ty) => Some(this.annotation(ty)),
                ReturnType::Default => hint.required().cloned(),
            };
            let value = match ty {
                Some(ty) => {
                    let value = this.expr(&closure.body, Hint::Is(&ty));
                    this.coerce(&value.ty, &closure.body, &ty);
                    // A type mismatch or an early exit has already been reported at the body.
                    let fits = value.ty != Type::Never && this.vars.unify(&value.ty, &ty);
                    if fits { value } else { value.retyped(Type::Error) }
                }
                None => this.expr(&closure.body, Hint::None),
            };
            let ty = value.ty.clone();
            BlockNode { statements, value: Some(Box::new(value)), ty }.into_node(At::of(&closure.body))
        });
        (self.loops, self.diverges, self.in_closure) = (loops, diverges, was_in_closure);
        node
    }

    /// Checks the body of the user's loop for one item.
    fn loop_over(&mut self, counted: &ExprForLoop, item: &Expr, was_reference: bool) -> Node {
        self.scoped(|this| {
            let mut statements = Vec::new();
            this.bind_given(&counted.pat, item, was_reference, &mut statements);
            let body = this.loop_body(&counted.body).into_node(At::of(&counted.body));
            let ty = if body.ty == Type::Never { Type::Never } else { Type::Unit };
            statements.push(StatementNode::Expr(body));
            BlockNode { statements, value: None, ty }.into_node(At::of(&counted.body))
        })
    }

    /// Reports a `return`, `break` or `continue` inside a closure, and returns whether it did.
    pub fn leaves_closure(&mut self, token: &impl quote::ToTokens) -> bool {
        if self.in_closure {
            self.error(token, "cannot return early from a closure: write `if` and `else`, or call a function in it");
            self.diverges = true;
        }
        self.in_closure
    }

    /// Creates a generated local with a unique name.
    pub fn hidden(&mut self, ty: Type, span: proc_macro2::Span) -> Local {
        let ident = format_ident!("__{}", self.locals.len(), span = span);
        self.scoped(|this| this.local(&ident, ty, false, Origin::Let))
    }

    /// Checks an argument of type `u32`, and names it.
    pub fn name_u32(&mut self, expansion: &mut Expansion, name: &str, e: &Expr) {
        let value = self.expect(e, &Type::Int(Int::U32));
        self.name(expansion, name, value);
    }
}

/// Builds a value of a built-in struct without type parameters from its fields.
pub fn built(made: BuiltinType, fields: Vec<Node>, at: At) -> Node {
    let ty = Type::Builtin(made, Vec::new());
    Node::new(ty.clone(), at, move |f| {
        let fields = fields.into_iter().map(|field| field.finish(f)).enumerate().collect();
        match f.ty(&ty, at) {
            Ty::Struct(id) => ExprKind::Struct { id, fields },
            _ => unreachable!("this built-in type is a struct"),
        }
    })
}

/// Returns the value of this type that zero bytes encode.
pub fn zero(ty: Type, at: At) -> Node {
    Node::new(ty.clone(), at, move |f| {
        let ty = f.ty(&ty, at);
        if layout::has_references(f.world, &ty) {
            f.world.errors.at(&at, "a reference has no default: write `copied()` before this");
        }
        ExprKind::Zero
    })
}

/// The value of a whole number as it is written.
fn number(e: &Expr) -> Option<u64> {
    match e {
        Expr::Lit(syn::ExprLit { lit: Lit::Int(number), .. }) => number.base10_parse().ok(),
        _ => None,
    }
}
