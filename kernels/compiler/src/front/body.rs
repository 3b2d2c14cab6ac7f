//! Function bodies: locals, scopes, blocks and statements.

use std::rc::Rc;

use proc_macro2::{Ident, Span};
use syn::spanned::Spanned;
use syn::{Expr, FnArg, Item, Pat, Stmt};

use super::errors::At;
use super::imports::Imported;
use super::infer::{Kind, Type, Vars};
use super::inline::Inline;
use super::items::kept;
use super::library;
use super::sums::Sums;
use super::tree::{BlockNode, Finish, Node, StatementNode};
use super::world::{INTS, Named, World};
use super::{refuse, sugar};
use crate::ir::{self, Function, Int, Local, LocalInfo, Param, ParamKind, Pass};
use crate::overflow::Arithmetic;

/// The type that the context expects of an expression.
#[derive(Clone, Copy)]
pub enum Hint<'h> {
    None,
    /// The expression must have this type.
    Is(&'h Type),
    /// The expression is cast to this type.
    Cast(&'h Type),
}

impl<'h> Hint<'h> {
    /// Returns the type that the expression must have.
    pub fn required(self) -> Option<&'h Type> {
        match self {
            Hint::Is(ty) => Some(ty),
            _ => None,
        }
    }
}

/// Checks one function body, or the value of one constant.
pub struct Checker<'w, 'a> {
    pub world: &'w World<'a>,
    pub vars: Vars,
    pub locals: Vec<LocalData>,
    scopes: Vec<Vec<(String, Local)>>,
    pub loops: Vec<Frame>,
    pub labels: u32,
    /// Whether control cannot reach the point that is being checked.
    pub diverges: bool,
    pub result: Type,
    pub owner: Option<Named>,
    /// Types of indexes, which are `u32` where nothing else fixes them.
    pub indexes: Vec<Type>,
    /// The argument types of `skip`, `take` and `step_by`, which default to `u64`.
    pub amounts: Vec<Type>,
    /// Fields of other modules' messages, whose types must not be defaulted.
    pub foreign_fields: Vec<(At, Type)>,
    pub calls: Vec<(usize, At)>,
    /// Calls of generic functions, with the type to be inferred.
    pub generic_calls: Vec<(usize, Type, At)>,
    /// The name of the call that is being checked, for errors that have no other tokens.
    pub call_span: Span,
    pub in_constant: bool,
    pub in_closure: bool,
    /// Set while the expansion of a built-in method is being checked.
    pub inline: Option<Rc<Inline>>,
    /// The variants that each enclosing block imports with `use`.
    pub imports: Vec<Vec<Imported>>,
    /// Whether the function is in a shared module. `None` for a constant.
    pub is_shared: Option<bool>,
    /// The arithmetic of the function. The libraries rely on wrapping.
    arithmetic: Arithmetic,
    /// Set while the body of a data-parallel loop is being checked.
    pub sums: Option<Sums>,
}

pub struct LocalData {
    pub ident: Ident,
    pub ty: Type,
    pub mutable: bool,
    pub origin: Origin,
    /// As [`Node::was_reference`].
    pub was_reference: bool,
}

/// How a local was declared, which determines how it may be used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Param(Pass),
    Context,
    Let,
    /// `let x;`: the one assignment that gives it its value needs no `mut`.
    LetLater,
    /// The number of a data-parallel loop's iteration.
    Iteration,
    Temporary,
}

/// A loop that `break` and `continue` can name.
pub struct Frame {
    pub name: Option<String>,
    pub label: u32,
    /// The type of a `loop`'s value; other loops have none.
    pub result: Option<Type>,
    pub broken: bool,
}

/// A function whose body was checked, before its types are final.
pub struct Checked {
    pub calls: Vec<(usize, At)>,
    vars: Vars,
    locals: Vec<LocalData>,
    params: Vec<Param>,
    body: BlockNode,
    quiet: bool,
}

/// Checks the body of the `index`th function.
pub fn check(world: &World, index: usize) -> Checked {
    let errors = world.errors.count();
    let signature = &world.functions[index];
    world.number.replace(signature.number.clone());
    let mut checker = Checker::new(world, signature.result.clone(), signature.owner);
    checker.is_shared = Some(signature.item.shared);
    if library::is_added(&signature.item.sig.ident) {
        checker.arithmetic = Arithmetic::Wrapping;
    }
    let mut params = Vec::new();
    for param in &signature.params {
        let origin = match param.kind {
            ParamKind::Plain => Origin::Param(param.pass),
            ParamKind::Context => Origin::Context,
        };
        let local = checker.local(&param.ident, param.ty.clone(), param.mutable, origin);
        params.push(Param { local, pass: param.pass, kind: param.kind });
    }
    for input in &signature.item.sig.inputs {
        match input {
            FnArg::Typed(param) if !matches!(*param.pat, Pat::Ident(_)) => checker.declare_refused_names(&param.pat),
            _ => {}
        }
    }
    let result = signature.result.clone();
    let block = signature.item.block;
    let name = &signature.item.sig.ident;
    let is_handle = name == "handle" && signature.owner.is_none() && !signature.item.shared && !world.is_shared;
    let message = params.get(1).filter(|message| is_handle && message.pass == Pass::Value);
    let check = message.and_then(|message| checker.message_check(message.local, name));
    let mut body = checker.block(block, Hint::Is(&result));
    body.statements.splice(..0, check.map(StatementNode::Expr));
    checker.coerce_block(&body, block, &result, &signature.item.sig.output);
    checker.settle_open_numbers();
    for (first, ty, at) in std::mem::take(&mut checker.generic_calls) {
        let copy = copy_of(first, world.settle(&checker.vars, &ty));
        checker.calls.push((copy, at));
    }
    world.number.replace(None);
    Checked {
        calls: checker.calls,
        vars: checker.vars,
        locals: checker.locals,
        params,
        body,
        quiet: world.errors.count() > errors,
    }
}

/// Returns a stub with the function's signature, which never returns.
pub fn outline(world: &World, index: usize) -> Function {
    let signature = &world.functions[index];
    let final_type = |ty: &Type| world.settle(&Vars::default(), ty).unwrap_or(ir::Ty::Unit);
    let body = ir::Block { statements: Vec::new(), value: None, ty: ir::Ty::Unit };
    let endless = ir::Expr::new(ir::Ty::Never, signature.item.sig.ident.span(), ir::ExprKind::Loop { label: 0, body });
    let locals = signature.params.iter().map(|param| LocalInfo {
        ident: param.ident.clone(),
        ty: final_type(&param.ty),
        mutable: false,
    });
    let params = signature.params.iter().enumerate();
    Function {
        ident: signature.ident(),
        vis: signature.item.vis.clone(),
        shared: signature.item.shared,
        docs: Vec::new(),
        owner: signature.owner.map(ir::Ty::from),
        params: params.map(|(at, param)| Param { local: Local(at), pass: param.pass, kind: param.kind }).collect(),
        result: final_type(&signature.result),
        body: ir::Block { statements: vec![ir::Statement::Expr(endless)], value: None, ty: ir::Ty::Never },
        locals: locals.collect(),
        can_fault: false,
        outputs_max: 0,
        in_state: Vec::new(),
    }
}

/// The copy of a generic function for this type.
pub fn copy_of(first: usize, ty: Result<ir::Ty, bool>) -> usize {
    match ty {
        Ok(ir::Ty::Int(int)) => first + INTS.iter().position(|other| *other == int).unwrap_or(0),
        _ => first,
    }
}

impl Checked {
    /// The function with its final types. `order` and `functions` are as in [`Finish`].
    pub fn finish(self, world: &World, index: usize, order: &[usize], functions: &[Function]) -> Function {
        let vars = &self.vars;
        let params = self.params.len();
        let mut f = Finish { order, functions, params, quiet: self.quiet, ..Finish::new(world, vars) };
        let locals = self.locals.iter().map(|local| LocalInfo {
            ident: local.ident.clone(),
            ty: f.ty(&local.ty, At::from(local.ident.span())),
            mutable: local.mutable,
        });
        let locals = locals.collect();
        let body = self.body.finish(&mut f);
        let Finish { can_fault, in_state, .. } = f;
        let signature = &world.functions[index];
        Function {
            ident: signature.ident(),
            vis: signature.item.vis.clone(),
            shared: signature.item.shared,
            docs: kept(signature.item.attrs),
            owner: signature.owner.map(ir::Ty::from),
            params: self.params,
            result: world.settle(vars, &signature.result).unwrap_or(ir::Ty::Unit),
            outputs_max: super::output::outputs_max(crate::walk::Part::Block(&body), functions),
            body,
            locals,
            can_fault,
            in_state,
        }
    }
}

impl<'w, 'a> Checker<'w, 'a> {
    fn new(world: &'w World<'a>, result: Type, owner: Option<Named>) -> Checker<'w, 'a> {
        Checker {
            world,
            vars: Vars::default(),
            locals: Vec::new(),
            scopes: vec![Vec::new()],
            loops: Vec::new(),
            labels: 0,
            diverges: false,
            result,
            owner,
            indexes: Vec::new(),
            amounts: Vec::new(),
            foreign_fields: Vec::new(),
            calls: Vec::new(),
            generic_calls: Vec::new(),
            call_span: Span::call_site(),
            in_constant: false,
            in_closure: false,
            inline: None,
            imports: Vec::new(),
            is_shared: None,
            arithmetic: world.arithmetic,
            sums: None,
        }
    }

    /// Returns the arithmetic of the code that is being checked. Expansions wrap, because their counters always fit.
    pub fn arithmetic(&self) -> Arithmetic {
        if self.inline.as_ref().is_none_or(|inline| inline.computes_for_user) {
            self.arithmetic
        } else {
            Arithmetic::Wrapping
        }
    }

    /// The checked value of a constant of type `ty`; `None` where errors were reported.
    pub fn constant(world: &World, e: &Expr, ty: &Type) -> Option<ir::Expr> {
        let mut checker = Checker::new(world, Type::Unit, None);
        checker.in_constant = true;
        let errors = world.errors.count();
        let node = checker.expect(e, ty);
        checker.settle_open_numbers();
        let mut f = Finish::new(world, &checker.vars);
        let value = (world.errors.count() == errors).then(|| node.finish(&mut f))?;
        (world.errors.count() == errors).then_some(value)
    }

    /// The checked length of an array, of any integer type.
    pub fn length(world: &World, e: &Expr) -> Option<ir::Expr> {
        let mut checker = Checker::new(world, Type::Unit, None);
        checker.in_constant = true;
        let errors = world.errors.count();
        let node = checker.operand(e, Hint::None);
        checker.require_integer(&node, e);
        checker.indexes.push(node.ty.clone());
        checker.settle_open_numbers();
        let mut f = Finish::new(world, &checker.vars);
        let value = (world.errors.count() == errors).then(|| node.finish(&mut f))?;
        (world.errors.count() == errors).then_some(value)
    }

    /// Reports an error at tokens.
    pub fn error(&self, tokens: &impl quote::ToTokens, message: impl std::fmt::Display) {
        self.world.errors.at(tokens, message);
    }

    /// Defaults unconstrained indexes to `u32`, and requires the numbers in other modules' messages to have known types.
    fn settle_open_numbers(&mut self) {
        let indexes = std::mem::take(&mut self.indexes).into_iter().map(|ty| (ty, Int::U32));
        for (ty, int) in indexes.chain(std::mem::take(&mut self.amounts).into_iter().map(|ty| (ty, Int::U64))) {
            if self.vars.is_open_number(&ty) {
                self.vars.unify(&ty, &Type::Int(int));
            }
        }
        for (at, ty) in std::mem::take(&mut self.foreign_fields) {
            if self.vars.is_open_number(&ty) {
                let example = if self.vars.kind(&ty) == Kind::Float { "5.0f64" } else { "5u32" };
                self.error(&at, format!("cannot infer this number's type from another module: write `{example}`"));
            }
        }
    }

    /// Makes the type of an index `u32`, if nothing has fixed it: a method has to know its receiver's type.
    pub fn settle_index(&mut self, ty: &Type) {
        let open = self.vars.shallow(ty);
        let is_index =
            matches!(open, Type::Var(_)) && self.indexes.iter().any(|index| self.vars.shallow(index) == open);
        if is_index {
            self.vars.unify(&open, &Type::Int(Int::U32));
        }
    }

    /// A new local, visible from here to the end of the scope.
    pub fn local(&mut self, ident: &Ident, ty: Type, mutable: bool, origin: Origin) -> Local {
        if ident == "self" && !matches!(origin, Origin::Param(_)) {
            self.error(ident, "only a method's receiver can be named `self`: choose another name");
        }
        let local = Local(self.locals.len());
        self.locals.push(LocalData { ident: ident.clone(), ty, mutable, origin, was_reference: false });
        self.bring_in(ident.to_string(), local);
        local
    }

    /// A local that the user did not write.
    pub fn temporary(&mut self, ty: Type, span: Span) -> Local {
        let local = Local(self.locals.len());
        let ident = Ident::new("__temporary", span);
        self.locals.push(LocalData { ident, ty, mutable: true, origin: Origin::Temporary, was_reference: false });
        local
    }

    /// A local that stands for `_`.
    pub fn unused(&mut self, ty: Type, span: Span) -> Local {
        let local = self.temporary(ty, span);
        let data = self.locals.last_mut().expect("it was just made");
        (data.ident, data.mutable) = (Ident::new("__unused", span), false);
        local
    }

    pub fn bring_in(&mut self, name: String, local: Local) {
        self.scopes.last_mut().expect("a function has a scope").push((name, local));
    }

    /// Declares the names in a refused pattern, with unknown types.
    pub fn declare_refused_names(&mut self, pattern: &Pat) {
        for name in refuse::names_in(pattern) {
            self.local(name, Type::Error, true, Origin::Let);
        }
    }

    pub fn find(&self, ident: &Ident) -> Option<Local> {
        let name = ident.to_string();
        let visible = self.scopes.iter().rev().flat_map(|scope| scope.iter().rev());
        visible.into_iter().find(|(other, _)| *other == name).map(|(_, local)| *local)
    }

    pub fn scoped<T>(&mut self, inside: impl FnOnce(&mut Self) -> T) -> T {
        self.scopes.push(Vec::new());
        let result = inside(self);
        self.scopes.pop();
        result
    }

    pub fn block(&mut self, block: &syn::Block, hint: Hint) -> BlockNode {
        let uses = block.stmts.iter().filter_map(|statement| match statement {
            Stmt::Item(Item::Use(item)) => Some(&item.tree),
            _ => None,
        });
        let shared = self.is_shared.unwrap_or(false);
        self.imports.push(uses.flat_map(|tree| self.world.variants_of(tree, self.owner, shared)).collect());
        let node = self.scoped(|this| {
            let mut statements = Vec::new();
            let mut value = None;
            for (index, statement) in block.stmts.iter().enumerate() {
                let last = index + 1 == block.stmts.len();
                match statement {
                    Stmt::Local(local) => this.let_statement(local, &mut statements),
                    Stmt::Expr(e, None) if last => value = Some(Box::new(this.expr(e, hint))),
                    Stmt::Expr(e, None) => statements.push(StatementNode::Expr(this.expect(e, &Type::Unit))),
                    Stmt::Expr(e, Some(_)) => {
                        let node = this.expr(e, Hint::None);
                        node.must_use.iter().for_each(|message| this.error(e, message));
                        statements.push(StatementNode::Expr(node));
                    }
                    Stmt::Item(Item::Use(_)) => {}
                    Stmt::Item(item) => this.error(
                        &At::from(item.span()),
                        "items are not supported inside functions: move it to the module",
                    ),
                    Stmt::Macro(call) if super::checks::is_check(&call.mac) => {
                        let node = this.check_macro(&call.mac);
                        // After an error in `panic!`, the block needs no value.
                        this.diverges |= !call.mac.path.is_ident("assert");
                        statements.push(StatementNode::Expr(node));
                    }
                    Stmt::Macro(call) => {
                        refuse::macro_call(&call.mac.path, this.world.errors);
                        // A diverging macro was meant to end the block, so report no further error.
                        value = last.then(|| Box::new(Node::error(At::of(call))));
                    }
                }
            }
            let ty = match &value {
                Some(value) => value.ty.clone(),
                None if this.diverges => Type::Never,
                None => Type::Unit,
            };
            BlockNode { statements, value, ty }
        });
        self.imports.pop();
        node
    }

    /// Requires that a block has the type `ty`. `promise` is the source of that requirement.
    pub fn coerce_block(&mut self, node: &BlockNode, block: &syn::Block, ty: &Type, promise: &impl quote::ToTokens) {
        match (&node.value, block.stmts.last()) {
            (Some(value), Some(Stmt::Expr(e, _))) => self.coerce(&value.ty, e, ty),
            (Some(_), _) => {}
            (None, _) if node.ty == Type::Never || self.vars.unify(&Type::Unit, ty) => {}
            (None, Some(Stmt::Expr(e, Some(semicolon)))) if !matches!(e, Expr::Assign(_) | Expr::Binary(_)) => {
                let expected = self.world.quoted(&self.vars, ty);
                let advice =
                    format!("expected {expected} at the end of this block: remove this semicolon, or add a value");
                self.error(semicolon, advice);
            }
            _ => {
                let expected = self.world.quoted(&self.vars, ty);
                let at = At::of(promise);
                let empty = promise.to_token_stream().is_empty();
                let at = if empty { At::from(block.brace_token.span.close()) } else { at };
                self.error(&at, format!("the block ends without a value: end it with one of type {expected}"));
            }
        }
    }

    fn let_statement(&mut self, statement: &syn::Local, out: &mut Vec<StatementNode>) {
        let (pattern, annotation) = match &statement.pat {
            Pat::Type(typed) => (&*typed.pat, Some(&*typed.ty)),
            pattern => (pattern, None),
        };
        let ty = annotation.map(|ty| self.annotation(ty));
        let Some(init) = &statement.init else {
            return self.let_later(pattern, ty, out);
        };
        let otherwise = init.diverge.as_ref().map(|(_, otherwise)| &**otherwise);
        if otherwise.is_some() || self.is_only_variant(pattern) {
            let (code, pattern) = sugar::let_else(pattern, &init.expr, otherwise);
            let value = self.operand_or_reference(&code, Hint::None);
            if let Some(ty) = &ty {
                self.error(
                    &statement.pat,
                    "a type annotation is not supported here: remove it, or put the type on the value",
                );
                self.vars.unify(ty, &Type::Error);
            }
            let ty = value.ty.clone();
            return self.bind_irrefutable(&pattern, ty, value, out);
        }
        let value = match &ty {
            Some(ty) => self.expect(&init.expr, ty),
            // This ignores the result of `insert` or `push`, which is `()` if the collection grows.
            None if matches!((pattern, &*init.expr), (Pat::Wild(_), Expr::MethodCall(_))) => {
                self.expr(&init.expr, Hint::None)
            }
            None => self.operand_or_reference(&init.expr, Hint::None),
        };
        let ty = ty.unwrap_or_else(|| value.ty.clone());
        self.bind_irrefutable(pattern, ty, value, out);
    }

    /// Whether the pattern is that of an enum's only variant, which always matches.
    fn is_only_variant(&self, pattern: &Pat) -> bool {
        let variant = match pattern {
            Pat::Struct(fields) => self.variant_named(&fields.path),
            _ => None,
        };
        variant.is_some_and(|(id, _)| self.world.enums[id].variants.len() == 1)
    }

    pub fn annotation(&mut self, ty: &syn::Type) -> Type {
        self.world.type_of_local(ty, self.owner)
    }

    fn let_later(&mut self, pattern: &Pat, ty: Option<Type>, out: &mut Vec<StatementNode>) {
        let Pat::Ident(name) = pattern else {
            return self.error(pattern, "this `let` needs a value: write `let name = value;`");
        };
        let ty = ty.unwrap_or_else(|| self.vars.any());
        let Some(ident) = self.plain_name(name) else { return };
        let local = self.local(&ident, ty, name.mutability.is_some(), Origin::LetLater);
        out.push(StatementNode::Let { local, value: None });
    }
}
