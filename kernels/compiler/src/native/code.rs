//! The functions of a module as Rust.
//!
//! The structure of the user's code is kept. Only operations that may differ between devices, or between debug and release, are
//! rewritten: integer arithmetic, and faults. A function that can fault returns a `Result` and is called with `?`.

mod calls;
mod literals;
mod patterns;
mod writes;

use std::cell::Cell;

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};

use super::types::{int_ident, key_type, ty, zero};
use crate::faults;
use crate::ir::{
    Argument, Arm, BinOp, Block, Builtin, BuiltinType, Expr, ExprKind, Float, Function, Int, KeyType, Local, Module,
    ParamKind, Pass, Pattern, Place, Projection, Statement, Struct, Threads, Ty, UnOp,
};
use crate::undo::Plan;
use calls::arithmetic;
use literals::{float_literal, int_literal};

pub fn emit(module: &Module, plan: &Plan) -> TokenStream {
    let own = module.functions.iter().enumerate().filter(|(_, function)| !function.shared);
    let functions = own.map(|(id, function)| {
        let emitter = || Emitter::new(module, Some(function));
        let twin = plan.has_twin(id).then(|| Emitter { undo: Some(plan), ..emitter() }.function(true));
        let plain = emitter().function(twin.is_some());
        quote!(#plain #twin)
    });
    quote!(#(#functions)*)
}

/// Emits the value of a constant, which consists of literals.
pub fn constant(module: &Module, value: &Expr) -> TokenStream {
    Emitter::new(module, None).expr(value)
}

struct Emitter<'a> {
    module: &'a Module,
    /// `None` for the value of a constant, which has no locals.
    function: Option<&'a Function>,
    /// How often an expression has changed the context so far, as by taking an asker or a random number from it.
    askers: Cell<u32>,
    /// In a twin, the plan of the places to save.
    undo: Option<&'a Plan<'a>>,
}

impl<'a> Emitter<'a> {
    fn new(module: &'a Module, function: Option<&'a Function>) -> Emitter<'a> {
        Emitter { module, function, askers: Cell::new(0), undo: None }
    }
}

impl Emitter<'_> {
    /// Writes the function. If it has a twin, either of the two may be unused.
    fn function(&self, has_twin: bool) -> TokenStream {
        let function = self.function.expect("only constants are emitted without a function");
        let Function { ident, docs, params, result, body, .. } = function;
        let source = function.source();
        let params = params.iter().enumerate().map(|(at, param)| {
            let local = &function.locals[param.local.0];
            let (name, of) = (&local.ident, ty(self.module, &local.ty));
            let mutable = local.mutable.then(|| quote!(mut));
            let life = (source == Some(at)).then(|| quote!('r));
            match (param.kind, param.pass, name == "self") {
                (ParamKind::Context, ..) => quote!(#name: &mut ::ringhold::rt::Context<'_>),
                (_, Pass::Value, true) => quote!(#mutable #name),
                (_, Pass::Ref, true) => quote!(&#life #name),
                (_, Pass::RefMut, true) => quote!(&#life mut #name),
                (_, Pass::Value, false) => quote!(#mutable #name: #of),
                (_, Pass::Ref, false) => quote!(#name: &#life #of),
                (_, Pass::RefMut, false) => quote!(#name: &#life mut #of),
            }
        });
        let life = source.map(|_| quote!(<'r>));
        let given = match result {
            Ty::Ref(to, mutable) => {
                let (to, mutable) = (ty(self.module, to), mutable.then(|| quote!(mut)));
                quote!(&'r #mutable #to)
            }
            result => ty(self.module, result),
        };
        let (result, body) = if function.can_fault {
            let (of, body) = (given.clone(), self.block(body));
            let result = quote!(::core::result::Result<#of, ::ringhold::rt::Abort>);
            (Some(quote!(-> #result)), quote!({ ::core::result::Result::Ok(#body) }))
        } else {
            let of = given.clone();
            ((*result != Ty::Unit).then(|| quote!(-> #of)), self.block(body))
        };
        let (vis, inner) = (function.is_open().then_some(&function.vis), inner_name(function));
        let mut params: Vec<TokenStream> = params.collect();
        let inner = if self.undo.is_some() { twin_name(function) } else { inner };
        if self.undo.is_some() {
            let journal = journal();
            params.push(quote!(#journal: &mut ::ringhold::rt::Journal));
        }
        let hidden = (inner != *ident).then(|| quote!(#[doc(hidden)]));
        let maybe_unused = has_twin.then(|| quote!(#[allow(dead_code)]));
        let definition = quote! {
            #(#docs)*
            #hidden
            #maybe_unused
            #[inline]
            #vis fn #inner #life (#(#params),*) #result #body
        };
        let definition = match hidden.filter(|_| self.undo.is_none()) {
            Some(_) => {
                let open = self.open_function(function, (&life, &given));
                quote!(#definition #open)
            }
            None => definition,
        };
        match &function.owner {
            Some(owner) => {
                let owner = ty(self.module, owner);
                quote!(impl #owner { #definition })
            }
            None => definition,
        }
    }

    /// The function as tests and programs call it: a fault is a panic there.
    fn open_function(&self, function: &Function, (life, given): (&Option<TokenStream>, &TokenStream)) -> TokenStream {
        let Function { ident, vis, docs, params, .. } = function;
        let inner = inner_name(function);
        let source = function.source();
        let (mut declared, mut passed) = (Vec::new(), Vec::new());
        for (at, param) in params.iter().enumerate() {
            let local = &function.locals[param.local.0];
            let (name, of) = (&local.ident, ty(self.module, &local.ty));
            let life = (source == Some(at)).then(|| quote!('r));
            let reference = match param.pass {
                Pass::Value => quote!(),
                Pass::Ref => quote!(&#life),
                Pass::RefMut => quote!(&#life mut),
            };
            declared.push(if name == "self" { quote!(#reference self) } else { quote!(#name: #reference #of) });
            passed.push(name);
        }
        let path = function.owner.as_ref().map(|_| quote!(Self::));
        quote! {
            #(#docs)*
            ///
            /// # Panics
            /// Where a handler would end in a fault.
            #vis fn #ident #life (#(#declared),*) -> #given {
                #path #inner(#(#passed),*).unwrap_or_else(|fault| ::core::panic!("{fault}"))
            }
        }
    }

    fn block(&self, block: &Block) -> TokenStream {
        let statements = block.statements.iter().map(|statement| self.statement(statement));
        let value = block.value.as_ref().map(|value| self.expr(value));
        quote!({ #(#statements)* #value })
    }

    fn statement(&self, statement: &Statement) -> TokenStream {
        match statement {
            Statement::Let { local, value } => {
                let info = &self.locals()[local.0];
                let (name, of) = (&info.ident, ty(self.module, &info.ty));
                let mutable = info.mutable.then(|| quote!(mut));
                let annotation = (info.ty != Ty::Never).then(|| quote!(: #of));
                let value = value.as_ref().map(|value| {
                    let value = self.expr(value);
                    quote!(= #value)
                });
                quote!(let #mutable #name #annotation #value;)
            }
            Statement::Expr(expr) => {
                let value = self.expr(expr);
                match expr.ty {
                    Ty::Unit | Ty::Never => quote!(#value;),
                    _ => quote!(let _ = #value;),
                }
            }
        }
    }

    fn expr(&self, expr: &Expr) -> TokenStream {
        self.after_saves(expr, self.unsaved(expr))
    }

    fn unsaved(&self, expr: &Expr) -> TokenStream {
        let span = expr.span;
        match &expr.kind {
            ExprKind::Bool(value) => quote_spanned!(span=> #value),
            ExprKind::Int(value) => int_literal(*value, &expr.ty, span),
            ExprKind::Float(value) => float_literal(*value, &expr.ty, span),
            ExprKind::Zero => zero(self.module, &expr.ty),
            // `Ok(())` stores no value to read.
            ExprKind::Place(Place { ty: Ty::Unit, .. }) => quote_spanned!(span=> ()),
            ExprKind::Place(place) => self.place(place),
            ExprKind::Borrow(place, mutable) => {
                let (place, mutable) = (self.place(place), mutable.then(|| quote_spanned!(span=> mut)));
                quote_spanned!(span=> &#mutable #place)
            }
            ExprKind::BorrowTemporary(value, mutable) => {
                let (value, mutable) = (self.operand(value), mutable.then(|| quote_spanned!(span=> mut)));
                quote_spanned!(span=> &#mutable #value)
            }
            ExprKind::Array(items) => {
                let items = items.iter().map(|item| self.expr(item));
                quote_spanned!(span=> [#(#items),*])
            }
            ExprKind::Repeat(value, length) => {
                let (value, length) = (self.expr(value), Literal::u32_unsuffixed(*length));
                quote_spanned!(span=> [#value; #length])
            }
            ExprKind::Struct { id, fields } => {
                let definition = &self.module.structs[*id];
                if let Some(made) = definition.made {
                    // The items of a tuple are written in their order.
                    let items = fields.iter().map(|(_, value)| self.expr(value));
                    return match made {
                        BuiltinType::Text(_) => quote_spanned!(span=> ::ringhold::rt::Text::of_bytes(#(#items)*)),
                        BuiltinType::Timestamp => {
                            quote_spanned!(span=> ::ringhold::rt::Timestamp::from_micros(#(#items)*))
                        }
                        BuiltinType::Duration => {
                            quote_spanned!(span=> ::ringhold::rt::Duration::from_micros(#(#items)*))
                        }
                        BuiltinType::Date => quote_spanned!(span=> (::ringhold::rt::Date { days: #(#items)* })),
                        BuiltinType::Decimal => quote_spanned!(span=> ::ringhold::rt::Decimal::of_words(#(#items),*)),
                        _ => quote_spanned!(span=> (#(#items,)*)),
                    };
                }
                let name = respan(&definition.ident, span);
                let fields = fields.iter().map(|(index, value)| {
                    let (field, value) = (&definition.fields[*index].ident, self.expr(value));
                    quote!(#field: #value)
                });
                quote_spanned!(span=> #name { #(#fields),* })
            }
            ExprKind::Variant { id, variant, fields } => {
                let definition = &self.module.enums[*id];
                if let Some(made) = definition.made {
                    let path = builtin_variant(made, &definition.variants[*variant].ident);
                    let value = fields.first().map_or(quote!(()), |(_, value)| self.expr(value));
                    let held = (made != BuiltinType::Option || *variant != 0).then(|| quote_spanned!(span=> (#value)));
                    return quote_spanned!(span=> #path #held);
                }
                let (name, variant) = (respan(&definition.ident, span), &definition.variants[*variant]);
                let variant_name = respan(&variant.ident, span);
                if variant.fields.is_empty() {
                    return quote_spanned!(span=> #name::#variant_name);
                }
                let fields = fields.iter().map(|(index, value)| {
                    let (field, value) = (&variant.fields[*index].ident, self.expr(value));
                    quote!(#field: #value)
                });
                quote_spanned!(span=> #name::#variant_name { #(#fields),* })
            }
            ExprKind::ForeignVariant { foreign, is_reply, variant, fields } => {
                let path = &self.module.foreign[*foreign].path;
                let which = if *is_reply { quote!(Reply) } else { quote!(Message) };
                let fields = fields.iter().map(|(field, value)| {
                    let value = self.expr(value);
                    quote!(#field: #value)
                });
                quote_spanned!(span=> #path::#which::#variant { #(#fields),* })
            }
            ExprKind::MakeId { foreign, key } => self.make_id(*foreign, key, span),
            ExprKind::Unary(op, value) => {
                let operand = self.operand(value);
                match (op, &expr.ty) {
                    (UnOp::Neg, Ty::Int(int)) => arithmetic(*int, "neg", [self.expr(value)], expr),
                    (UnOp::Neg, _) => quote_spanned!(span=> -#operand),
                    (UnOp::Not, _) => quote_spanned!(span=> !#operand),
                }
            }
            ExprKind::Binary(op, left, right) => {
                let (a, b) = (self.expr(left), self.expr(right));
                self.binary(*op, &left.ty, a, b, right, expr)
            }
            ExprKind::And(left, right) => {
                let (a, b) = (self.operand(left), self.operand(right));
                quote_spanned!(span=> #a && #b)
            }
            ExprKind::Or(left, right) => {
                let (a, b) = (self.operand(left), self.operand(right));
                quote_spanned!(span=> #a || #b)
            }
            ExprKind::Cast(value) => {
                let (value, to) = (self.operand(value), ty(self.module, &expr.ty));
                quote_spanned!(span=> #value as #to)
            }
            ExprKind::Assign(place, value) => self.assign(place, value, span),
            ExprKind::AssignOp(op, place, value) => self.assign_op(*op, place, value, expr),
            ExprKind::Call { function, arguments } => {
                self.call(*function, arguments, self.undo.is_some_and(|plan| plan.calls_twin(expr)), span)
            }
            ExprKind::Builtin(builtin, arguments) => self.builtin(*builtin, arguments, expr),
            ExprKind::If { condition, then, otherwise } => {
                let (condition, then) = (self.operand(condition), self.block(then));
                let otherwise = otherwise.as_ref().map(|otherwise| {
                    let inner = self.expr(otherwise);
                    match otherwise.kind {
                        ExprKind::Block(_) | ExprKind::If { .. } => quote!(else #inner),
                        _ => quote!(else { #inner }),
                    }
                });
                quote_spanned!(span=> if #condition #then #otherwise)
            }
            ExprKind::Match { subject, arms } => {
                let subject = self.operand(subject);
                let arms = arms.iter().map(|arm| self.arm(arm));
                quote_spanned!(span=> match #subject { #(#arms)* })
            }
            ExprKind::Block(block) => self.block(block),
            ExprKind::Loop { label, body } => {
                let (label, body) = (lifetime(*label), self.block(body));
                quote_spanned!(span=> #label: loop #body)
            }
            ExprKind::While { label, condition, body } => {
                let (label, condition, body) = (lifetime(*label), self.operand(condition), self.block(body));
                quote_spanned!(span=> #label: while #condition #body)
            }
            ExprKind::For { label, local, from, to, inclusive, reversed, body } => {
                let (label, info, body) = (lifetime(*label), &self.locals()[local.0], self.block(body));
                let (name, mutable) = (&info.ident, info.mutable.then(|| quote!(mut)));
                let (from, to) = (self.operand(from), self.operand(to));
                let mut range = if *inclusive { quote!(#from..=#to) } else { quote!(#from..#to) };
                if *reversed {
                    range = quote!((#range).rev());
                }
                quote_spanned!(span=> #label: for #mutable #name in #range #body)
            }
            // One thread: a plain loop. The context is used, as far as rustc can tell.
            ExprKind::Threads(threads) => {
                let Threads { label, local, from, to, inclusive, body, .. } = &**threads;
                let (label, name, body) = (lifetime(*label), &self.locals()[local.0].ident, self.block(body));
                let (from, to) = (self.operand(from), self.operand(to));
                let range = if *inclusive { quote!(#from..=#to) } else { quote!(#from..#to) };
                let context = self.context();
                quote_spanned!(span=> { let _ = &#context; #label: for #name in #range #body })
            }
            ExprKind::Break { label, value } => {
                let (label, value) = (lifetime(*label), value.as_ref().map(|value| self.expr(value)));
                quote_spanned!(span=> break #label #value)
            }
            ExprKind::Continue { label } => {
                let label = lifetime(*label);
                quote_spanned!(span=> continue #label)
            }
            ExprKind::Return(value) => {
                let value = value.as_ref().map(|value| self.expr(value));
                let can_fault = self.function.is_some_and(|function| function.can_fault);
                match (can_fault, value) {
                    (true, Some(value)) => quote_spanned!(span=> return ::core::result::Result::Ok(#value)),
                    (true, None) => quote_spanned!(span=> return ::core::result::Result::Ok(())),
                    (false, value) => quote_spanned!(span=> return #value),
                }
            }
            ExprKind::CtxId => self.context_method("id", [], span),
            ExprKind::CtxSender => self.context_method("sender", [], span),
            ExprKind::CtxKey => {
                let (context, of) = (self.context(), ty(self.module, &expr.ty));
                quote_spanned!(span=> #context.key::<#of>())
            }
            ExprKind::CtxHasRoom => self.context_method("has_room", [], span),
            ExprKind::CtxNow => self.context_method("now", [], span),
            ExprKind::CtxReply(reply) => self.context_method("reply", [&**reply], span),
            ExprKind::CtxEmit(event) => self.context_method("emit", [&**event], span),
            ExprKind::CtxSend { to, message } => self.context_method("send", [&**to, message], span),
            ExprKind::CtxSendAfter { delay_us, to, message } => {
                self.context_method("send_after", [&**delay_us, to, message], span)
            }
            ExprKind::CtxForward { to, message } => self.context_method("forward", [&**to, message], span),
            ExprKind::CtxAsker => {
                self.askers.update(|askers| askers + 1);
                let context = self.context();
                quote_spanned!(span=> #context.asker::<Actor>())
            }
            ExprKind::CtxAnswer { asker, reply } => self.context_method("answer", [&**asker, reply], span),
            ExprKind::CtxRandom => {
                self.askers.update(|askers| askers + 1);
                self.context_method("random", [], span)
            }
            ExprKind::CtxTimer => {
                self.askers.update(|askers| askers + 1);
                self.context_method("timer", [], span)
            }
            ExprKind::CtxLog { line, values } => {
                let (context, line) = (self.context(), *line as u32);
                let values = values.iter().enumerate().map(|(index, value)| {
                    let value = self.expr(value);
                    quote_spanned!(span=> .with(#index, #value))
                });
                quote_spanned!(span=> { let line = ::ringhold::rt::LogLine::new(#line) #(#values)*; #context.log(line); })
            }
            ExprKind::CtxStop => self.context_method("stop", [], span),
            ExprKind::TakeAsker(place) => self.take(place, span),
            ExprKind::IsSet(timer) => {
                let timer = self.operand(timer);
                quote_spanned!(span=> #timer.is_set())
            }
            ExprKind::IsWaiting(asker) => {
                let asker = self.operand(asker);
                quote_spanned!(span=> #asker.is_waiting())
            }
            ExprKind::IdKey(id) => {
                let id = self.operand(id);
                quote_spanned!(span=> #id.key.0)
            }
            ExprKind::IdType(id) => {
                let id = self.operand(id);
                quote_spanned!(span=> #id.type_id.0)
            }
        }
    }

    /// The expression where an operator, a method or a brace follows.
    fn operand(&self, expr: &Expr) -> TokenStream {
        let inner = self.expr(expr);
        let atomic = match &expr.kind {
            ExprKind::Bool(_) => true,
            ExprKind::Int(value) => *value >= 0,
            ExprKind::Place(place) => !place.deref || !place.projections.is_empty(),
            _ => false,
        };
        if atomic { inner } else { quote!((#inner)) }
    }

    fn place(&self, place: &Place) -> TokenStream {
        let root = respan(&self.locals()[place.root.0].ident, place.span);
        let root = if place.deref && place.projections.is_empty() { quote!(*#root) } else { quote!(#root) };
        self.projected(root, place)
    }

    /// The place's projections, applied to `tokens`.
    fn projected(&self, mut tokens: TokenStream, place: &Place) -> TokenStream {
        for projection in &place.projections {
            tokens = match projection {
                Projection::Field { id, index } => match &self.module.structs[*id] {
                    Struct { made: Some(BuiltinType::Tuple), .. } => {
                        let mut item = Literal::usize_unsuffixed(*index);
                        item.set_span(place.span);
                        quote_spanned!(place.span=> #tokens.#item)
                    }
                    definition => {
                        let field = respan(&definition.fields[*index].ident, place.span);
                        quote_spanned!(place.span=> #tokens.#field)
                    }
                },
                Projection::Index { index, inside: true, .. } => {
                    let index = self.operand(index);
                    quote_spanned!(place.span=> #tokens[#index as usize])
                }
                Projection::Index { index, length, span, .. } => {
                    let index = self.index(index, *length, *span);
                    quote_spanned!(place.span=> #tokens[#index])
                }
            };
        }
        tokens
    }

    fn index(&self, index: &Expr, length: u32, span: Span) -> TokenStream {
        if let Some(known) = faults::known_index(index, length) {
            let mut literal = Literal::u32_unsuffixed(known);
            literal.set_span(index.span);
            return quote!(#literal);
        }
        let (index, line) = (self.expr(index), line(span));
        quote_spanned!(span=> ::ringhold::rt::arith::index(#index, #length, #line)?)
    }

    fn context(&self) -> &Ident {
        let params = self.function.map(|function| &function.params[..]).unwrap_or_default();
        let param = params.iter().find(|param| param.kind == ParamKind::Context);
        let Local(local) = param.expect("a function that uses the context has it as a parameter").local;
        &self.locals()[local].ident
    }

    fn locals(&self) -> &[crate::ir::LocalInfo] {
        self.function.map(|function| &function.locals[..]).unwrap_or_default()
    }
}

/// Returns the name by which the actor calls the function. If outside code can call it and it can fault, the original name is
/// left for that code.
fn inner_name(function: &Function) -> Ident {
    match function.is_open() && function.can_fault {
        true => format_ident!("__{}", function.ident),
        false => function.ident.clone(),
    }
}

/// Returns the name of the function's twin, which saves places before it writes them.
pub fn twin_name(function: &Function) -> Ident {
    format_ident!("__undoable_{}", function.ident)
}

/// Returns the name of a generated local, which no name of the user's can hide.
fn ours(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

/// The last parameter of a twin.
pub fn journal() -> Ident {
    ours("journal")
}

/// `::core::option::Option::Some`
fn builtin_variant(made: BuiltinType, variant: &Ident) -> TokenStream {
    match made {
        BuiltinType::Option => quote!(::core::option::Option::#variant),
        _ => quote!(::core::result::Result::#variant),
    }
}

/// The line of the user's file, by which faults are reported.
pub fn line(span: Span) -> u32 {
    span.start().line as u32
}

/// The same name at another place of the source.
fn respan(ident: &Ident, span: Span) -> Ident {
    let mut ident = ident.clone();
    ident.set_span(span.resolved_at(ident.span()));
    ident
}

fn lifetime(label: u32) -> syn::Lifetime {
    syn::Lifetime::new(&format!("'l{label}"), Span::mixed_site())
}
