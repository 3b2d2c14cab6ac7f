//! The methods of `ctx`, and the messages and replies that are passed to them.

use proc_macro2::Ident;
use syn::{Expr, ExprMethodCall, Member};

use super::body::{Checker, Hint, Origin};
use super::calls::{Arguments, finish_all};
use super::errors::At;
use super::infer::{Kind, Type};
use super::tree::Node;
use super::{math, times};
use crate::ir::{self, BinOp, BuiltinType, ExprKind, Int, Ty};

/// The limits on values per log line and on lines per actor, which `kernels/actor/src/handler/log_line.rs` sets.
const VALUES_MAX: usize = 3;
const LINES_MAX: usize = 4096;

/// The number of counter bits in a stamp: `LOGICAL_BITS` in `kernels/actor/src/message/hlc.rs`.
const LOGICAL_BITS: i128 = 12;

const CONTEXT_OFFERS: &str = "`id()`, `key()`, `sender()`, `time()`, `now_us()`, `now()`, `random()`, `random_uniform()`, `random_normal()`, `reply(reply)`, `send(id, message)`, `send_after(delay_us, id, message)`, `forward(id, message)`, `asker()`, `answer(asker, reply)`, `emit(event)`, `timer()`, `log(text, values)`, `stop()`, and `threads(range)` for a wide actor's loops";

impl Checker<'_, '_> {
    /// The context parameter, where `e` is its name.
    pub fn context_named<'e>(&self, e: &'e Expr) -> Option<&'e Ident> {
        let Expr::Path(path) = e else { return None };
        let ident = path.path.get_ident()?;
        let local = self.find(ident)?;
        (self.locals[local.0].origin == Origin::Context).then_some(ident)
    }

    pub fn context_call(&mut self, call: &ExprMethodCall, at: At) -> Node {
        let name = &call.method;
        let args = &call.args;
        match name.to_string().as_str() {
            "id" => self.context_value(call, Type::ActorId, at, || ExprKind::CtxId),
            "key" => {
                self.fixed_arguments(args, &[], name);
                self.own_key(at)
            }
            "sender" => self.context_value(call, Type::ActorId, at, || ExprKind::CtxSender),
            "now" => self.context_value(call, Type::Int(Int::U64), at, || ExprKind::CtxNow),
            "random" => self.context_value(call, Type::Int(Int::U64), at, || ExprKind::CtxRandom),
            name if math::is_method_of_context(name) => self.random_method(call, at),
            "now_us" => self.now_us(call, at),
            "time" => {
                let now_us = self.now_us(call, at);
                let micros = Node::new(Type::Int(Int::I64), at, move |f| ExprKind::Cast(now_us.boxed(f)));
                times::from_micros(BuiltinType::Timestamp, micros, at)
            }
            "stop" => self.context_value(call, Type::Unit, at, || ExprKind::CtxStop),
            "reply" => self.with_reply(call, "reply", at, ExprKind::CtxReply),
            "emit" => self.with_reply(call, "event", at, ExprKind::CtxEmit),
            "send" if self.has_count(args, &["id", "message"], name) => {
                let to = self.addressee(&args[0]);
                let message = self.message(&args[1]);
                Node::new(Type::Unit, at, move |f| ExprKind::CtxSend { to: to.boxed(f), message: message.boxed(f) })
            }
            "send_after" if self.has_count(args, &["delay_us", "id", "message"], name) => {
                let delay_us = self.delay(&args[0]);
                let to = self.addressee(&args[1]);
                let message = self.message(&args[2]);
                Node::new(Type::Unit, at, move |f| ExprKind::CtxSendAfter {
                    delay_us: delay_us.boxed(f),
                    to: to.boxed(f),
                    message: message.boxed(f),
                })
            }
            "forward" if self.has_count(args, &["id", "message"], name) => {
                let to = self.addressee(&args[0]);
                let message = self.message(&args[1]);
                if let Type::Foreign(foreign) = message.ty {
                    let other = &self.world.foreign[foreign].ident;
                    let advice = format!(
                        "cannot forward to `{other}`, because the asker expects this actor's reply type: send `ctx.asker()` in a \
                         field of the message, and have `{other}` answer with `ctx.answer(asker, ..)`"
                    );
                    self.error(&args[1], advice);
                }
                Node::new(Type::Unit, at, move |f| ExprKind::CtxForward { to: to.boxed(f), message: message.boxed(f) })
            }
            "asker" => self.context_value(call, Type::Asker(None), at, || ExprKind::CtxAsker),
            "timer" => self.context_value(call, Type::Timer, at, || ExprKind::CtxTimer),
            "log" => self.log(call, at),
            "answer" if self.has_count(args, &["asker", "reply"], name) => self.answer(args, at),
            "send" | "send_after" | "forward" | "answer" => Node::error(at),
            "threads" => self.refuse_threads(call, at),
            other => {
                self.error(name, format!("the context has no method `{other}`: its methods are {CONTEXT_OFFERS}"));
                self.check_anyway(args);
                Node::error(at)
            }
        }
    }

    /// Checks a method whose only argument is this module's `Reply`.
    fn with_reply(
        &mut self,
        call: &ExprMethodCall,
        parameter: &str,
        at: At,
        kind: fn(Box<ir::Expr>) -> ExprKind,
    ) -> Node {
        let reply = self.world.types.get("Reply").copied().map_or(Type::Error, Type::from);
        let mut arguments = self.fixed_arguments(&call.args, &[(parameter, reply)], &call.method);
        let Some(reply) = arguments.pop() else { return Node::error(at) };
        Node::new(Type::Unit, at, move |f| kind(reply.boxed(f)))
    }

    fn now_us(&mut self, call: &ExprMethodCall, at: At) -> Node {
        self.fixed_arguments(&call.args, &[], &call.method);
        let span = call.method.span();
        Node::new(Type::Int(Int::U64), at, move |_| {
            let int = |kind| Box::new(ir::Expr::new(Ty::Int(Int::U64), span, kind));
            ExprKind::Binary(BinOp::Shr, int(ExprKind::CtxNow), int(ExprKind::Int(LOGICAL_BITS)))
        })
    }

    /// Checks `ctx.answer(asker, reply)`. The reply belongs to the same module as the asker.
    fn answer(&mut self, args: &Arguments, at: At) -> Node {
        let asker = self.operand(&args[0], Hint::None);
        let reply = match self.vars.shallow(&asker.ty) {
            Type::Asker(None) => {
                let reply = self.world.types.get("Reply").copied().map_or(Type::Error, Type::from);
                self.expect(&args[1], &reply)
            }
            Type::Asker(Some(foreign)) => {
                let reply = self.foreign_variant(&args[1], "Reply");
                if !matches!(reply.ty, Type::Foreign(of) if of == foreign) && reply.ty != Type::Error {
                    let other = &self.world.foreign[foreign].ident;
                    self.error(
                        &args[1],
                        format!("this asker expects a reply of `{other}`: write `{other}::Reply::..`"),
                    );
                }
                reply
            }
            Type::Error => {
                self.check_anyway(args);
                Node::error(at)
            }
            ty => {
                let found = self.world.quoted(&self.vars, &ty);
                self.error(&args[0], format!("expected an `Asker`, found {found}: `ctx.asker()` returns one"));
                Node::error(at)
            }
        };
        Node::new(Type::Unit, at, move |f| ExprKind::CtxAnswer { asker: asker.boxed(f), reply: reply.boxed(f) })
    }

    fn context_value(&mut self, call: &ExprMethodCall, ty: Type, at: At, kind: fn() -> ExprKind) -> Node {
        self.fixed_arguments(&call.args, &[], &call.method);
        Node::new(ty, at, move |_| kind())
    }

    /// The message of a send: this module's, or a literal of another module's.
    fn message(&mut self, e: &Expr) -> Node {
        self.foreign_variant(e, "Message")
    }

    /// Checks a literal of another module's `Message` or `Reply`.
    fn foreign_variant(&mut self, e: &Expr, which: &'static str) -> Node {
        let (path, fields) = match e {
            Expr::Struct(literal) => (&literal.path, Some(literal)),
            Expr::Path(path) => (&path.path, None),
            Expr::Paren(inner) => return self.foreign_variant(&inner.expr, which),
            _ if which == "Reply" => return self.expr(e, Hint::None),
            _ => return self.own_message(e),
        };
        let Some(foreign) = path.segments.first().and_then(|first| self.world.foreign_named(&first.ident)) else {
            return if which == "Reply" { self.expr(e, Hint::None) } else { self.own_message(e) };
        };
        let at = At::of(e);
        let variant = match path.segments.iter().map(|segment| &segment.ident).collect::<Vec<_>>()[..] {
            [_, message, variant] if message == which => variant.clone(),
            _ => {
                let name = &self.world.foreign[foreign].ident;
                let what = if which == "Message" { "messages" } else { "replies" };
                self.error(
                    path,
                    format!("expected one of the other actor's {what}: write `{name}::{which}::Variant {{ .. }}`"),
                );
                return Node::error(at);
            }
        };
        if let Some(dots) = fields.and_then(|literal| literal.dot2_token.as_ref()) {
            self.error(dots, "struct update syntax is not supported: write every field");
        }
        let fields: Vec<(Ident, Node)> =
            fields.iter().flat_map(|literal| &literal.fields).filter_map(|field| self.foreign_field(field)).collect();
        Node::new(Type::Foreign(foreign), at, move |f| {
            let fields = fields.into_iter().map(|(name, value)| (name, value.finish(f))).collect();
            ExprKind::ForeignVariant { foreign, is_reply: which == "Reply", variant, fields }
        })
    }

    fn own_message(&mut self, e: &Expr) -> Node {
        let message = self.world.types.get("Message").copied().map_or(Type::Error, Type::from);
        self.expect(e, &message)
    }

    fn foreign_field(&mut self, field: &syn::FieldValue) -> Option<(Ident, Node)> {
        let Member::Named(name) = &field.member else {
            self.error(&field.member, "fields must be named: write `name: value`");
            return None;
        };
        let value = self.operand(&field.expr, Hint::None);
        let is_own = match self.vars.shallow(&value.ty) {
            Type::Struct(id) => !self.world.structs[id].shared,
            Type::Enum(id) => !self.world.enums[id].shared,
            _ => false,
        };
        if is_own {
            let rule = "cannot send this type to another actor type, which accepts only numbers, `bool`s, `ActorId`s and types of \
                 a `#[ringhold::shared]` module: declare the type there, or pass the fields one by one";
            self.error(&field.expr, rule);
        }
        self.foreign_fields.push((At::of(&field.expr), value.ty.clone()));
        Some((name.clone(), value))
    }

    /// `ctx.log("text with {}", value)`
    fn log(&mut self, call: &ExprMethodCall, at: At) -> Node {
        let mut arguments = call.args.iter();
        let Some(Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. })) = arguments.next() else {
            self.error(
                &call.method,
                "`log` takes a string literal, and a number for each of up to three `{}` in it: `ctx.log(\"sold {}\", n)`",
            );
            self.check_anyway(&call.args);
            return Node::error(at);
        };
        let places = text.value().matches("{}").count();
        let given = call.args.len() - 1;
        if places != given || given > VALUES_MAX {
            let rule = match places == given {
                true => format!("a log line can have at most {VALUES_MAX} values: split it into two"),
                false => format!(
                    "wrong number of values to log: the string has {places} `{{}}`, and the call passes {given}"
                ),
            };
            self.error(text, rule);
        }
        if text.value().replace("{}", "").contains(['{', '}']) {
            self.error(text, "format options are not supported: write `{}` for each value");
        }
        let mut values = Vec::new();
        for argument in arguments {
            let value = self.operand(argument, Hint::None);
            let ty = self.vars.shallow(&value.ty);
            if !matches!(self.vars.kind(&ty), Kind::Integer | Kind::Float) && !matches!(ty, Type::Bool | Type::Error) {
                let found = self.world.quoted(&self.vars, &ty);
                let advice = match ty {
                    Type::ActorId => ": write its `key()`",
                    _ if self.time_of(&ty).is_some() => ": write `as_micros()` or `as_secs()`",
                    _ => "",
                };
                self.error(argument, format!("only numbers and `bool`s can be logged, found {found}{advice}"));
            }
            values.push(value);
        }
        let (text, span) = (text.value(), call.method.span());
        Node::new(Type::Unit, at, move |f| {
            let mut lines = f.world.log_lines.borrow_mut();
            let line = lines.iter().position(|line| *line == text).unwrap_or(lines.len());
            if line == lines.len() {
                lines.push(text);
            }
            drop(lines);
            if line == LINES_MAX {
                f.world
                    .errors
                    .at(&At::from(span), format!("an actor can have at most {LINES_MAX} log statements: remove some"));
            }
            ExprKind::CtxLog { line, values: finish_all(values, f) }
        })
    }
}
