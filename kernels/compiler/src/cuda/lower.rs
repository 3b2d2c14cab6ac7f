//! The functions of a module as C++ statements.
//!
//! An expression is lowered to statements, which are written at once, and a [`Value`]: C++ text without effects. If lowering a
//! later operand writes statements, the earlier operands' values are first saved in constants, so that nothing is read later than
//! Rust would read it. An expression that diverges has no value, and nothing more is written.
//!
//! A function that can fault returns an `rh::Fault` and passes its result through its first parameter; its callers return the fault
//! at once.

mod calls;
mod flow;
mod heap;
mod places;
mod writes;

use super::patterns::{self, Alternative};
use super::threads::Inside;
use super::{names, outlining};
use crate::faults;
use crate::ir::{
    Argument, Arm, BinOp, Block, Builtin, Expr, ExprKind, Float, Function, Local, Module, ParamKind, Pass, Place,
    Projection, Statement, Ty, UnOp,
};
use crate::native::line;
use crate::undo::Plan;

/// Emits the module's functions, and their journaling twins.
pub fn emit(module: &Module, plan: &Plan) -> String {
    let heap = &crate::heap::Plan::of_actor(module);
    let both = outlining::of(module).into_iter().enumerate().flat_map(|(id, is_outlined)| {
        let twin =
            plan.has_twin(id).then(|| Lower { undo: Some(plan), ..Lower::new(module, heap, id) }.function(is_outlined));
        [Lower::new(module, heap, id).function(is_outlined)].into_iter().chain(twin)
    });
    both.collect()
}

/// The result of lowering an expression: text without effects.
#[derive(Clone)]
pub struct Value {
    pub text: String,
    /// Whether the text still has the same value after later statements.
    stable: bool,
}

impl Value {
    pub fn stable(text: impl Into<String>) -> Value {
        Value { text: text.into(), stable: true }
    }

    fn now(text: impl Into<String>) -> Value {
        Value { text: text.into(), stable: false }
    }

    pub fn unit() -> Value {
        Value::stable("")
    }
}

/// A loop around the code being written.
pub struct EnclosingLoop {
    label: u32,
    /// The number of its C++ labels: one Rust loop may be written twice, in the guard of an or-pattern.
    number: u32,
    breaks_from_inside: bool,
    continues_from_inside: bool,
    has_break: bool,
    result: Option<String>,
}

/// An operand of a call or an operator.
enum Operand<'a> {
    Expr(&'a Expr),
    Argument(&'a Argument),
}

pub struct Lower<'a> {
    module: &'a Module,
    heap: &'a crate::heap::Plan,
    pub function: &'a Function,
    pub id: usize,
    lines: Vec<String>,
    pub indent: usize,
    numbers: u32,
    pub around: Vec<EnclosingLoop>,
    /// The line of the source that was last named in a comment.
    pub line: u32,
    /// In the body of a data-parallel loop.
    pub inside: Option<Inside>,
    /// The structs of the function's data-parallel loops.
    pub loops: Vec<String>,
    /// In a twin, the plan of the places to save.
    pub undo: Option<&'a Plan<'a>>,
}

impl<'a> Lower<'a> {
    fn new(module: &'a Module, heap: &'a crate::heap::Plan, id: usize) -> Lower<'a> {
        Lower {
            module,
            heap,
            function: &module.functions[id],
            id,
            lines: Vec::new(),
            indent: 1,
            numbers: 0,
            around: Vec::new(),
            line: 0,
            inside: None,
            loops: Vec::new(),
            undo: None,
        }
    }

    fn function(mut self, is_outlined: bool) -> String {
        let (id, function) = (self.id, self.function);
        let mut params = Vec::new();
        if function.can_fault && function.result != Ty::Unit {
            params.push(format!("{}* out", self.ty(&function.result)));
        }
        for param in &function.params {
            let local = &function.locals[param.local.0];
            let (name, ty) = (names::local(function, param.local), self.ty(&local.ty));
            match (param.kind, param.pass) {
                (ParamKind::Context, _) => params.push(format!("Context* {name}")),
                _ if local.ty == Ty::Unit => {}
                (_, Pass::Value) => params.push(format!("{ty} {name}")),
                (_, Pass::Ref) => params.push(format!("const {ty}* {name}")),
                (_, Pass::RefMut) => params.push(format!("{ty}* {name}")),
            }
        }
        if self.module.grows_at.is_some() {
            params.push("rh::Heap* heap".into());
        }
        if self.undo.is_some() {
            params.push("Journal* journal".into());
        }
        function.params.iter().for_each(|param| self.own_buffers(param.local));
        if let Some(value) = self.block(&function.body) {
            self.return_value(value);
        }
        let template = if self.context().is_some() { "template <class Context>\n" } else { "" };
        let result = if function.can_fault { "rh::Fault".into() } else { self.ty(&function.result) };
        let name = names::function(id, &function.ident, self.undo.is_some());
        let mut text = self.loops.concat();
        let linkage = if is_outlined { "RH_OUTLINE" } else { "RH_FN" };
        text.push_str(&format!("{template}{linkage} {result} {name}({}) {{\n", params.join(", ")));
        for line in &self.lines {
            text.push_str(line);
            text.push('\n');
        }
        text.push_str("}\n");
        text
    }

    // ---- Writing.

    pub fn put(&mut self, line: impl AsRef<str>) {
        self.lines.push(format!("{:width$}{}", "", line.as_ref(), width = self.indent * 4));
    }

    pub fn number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    /// Writes a comment that maps the following statements to their line of Rust.
    fn mark(&mut self, line: u32) {
        if line != 0 && line != self.line {
            self.line = line;
            self.put(format!("// line {line}"));
        }
    }

    /// Captures the lines that `inner` writes, indented one level deeper.
    pub fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> T) -> (Vec<String>, T) {
        let outside = std::mem::take(&mut self.lines);
        self.indent += 1;
        let result = inner(self);
        self.indent -= 1;
        (std::mem::replace(&mut self.lines, outside), result)
    }

    /// Saves the value in a constant.
    fn hold(&mut self, value: Value, ty: &Ty) -> Value {
        // A held value is used twice, so even a stable one is computed only once, unless it is a name or a number.
        let is_work = ["::", "?", "&&", "||"].iter().any(|sign| value.text.contains(sign));
        if *ty == Ty::Unit || (value.stable && !is_work) {
            return value;
        }
        let name = format!("t{}", self.number());
        self.put(format!("{} {name} = {};", names::constant(self.module, ty), value.text));
        Value::stable(name)
    }

    pub fn ty(&self, ty: &Ty) -> String {
        names::ty(self.module, ty)
    }

    pub fn local(&self, local: Local) -> String {
        let name = names::local(self.function, local);
        match &self.inside {
            Some(inside) if inside.reduced.contains(&local) => format!("partial.{name}"),
            _ => name,
        }
    }

    fn context(&self) -> Option<String> {
        let mut params = self.function.params.iter();
        params.find(|param| param.kind == ParamKind::Context).map(|param| self.local(param.local))
    }

    fn return_value(&mut self, value: Value) {
        match (self.function.can_fault, self.function.result == Ty::Unit) {
            (true, true) => self.put("return 0;"),
            (true, false) => {
                self.put(format!("*out = {};", value.text));
                self.put("return 0;");
            }
            (false, true) => self.put("return;"),
            (false, false) => self.put(format!("return {};", value.text)),
        }
    }

    fn fault_if(&mut self, condition: String, kind: &str, line: u32) {
        let line = self.module.reported_line(line);
        self.put(format!("if ({condition}) return rh::fault(rh::{kind}, {line}u);"));
    }

    // ---- Statements.

    /// Lowers a block without opening a C++ scope, because the names of locals are unique in their function.
    pub fn block(&mut self, block: &Block) -> Option<Value> {
        for statement in &block.statements {
            match statement {
                Statement::Let { local, value } => self.declare(*local, value.as_ref())?,
                Statement::Expr(expr) => {
                    self.mark(line(expr.span));
                    self.expr(expr)?;
                }
            }
        }
        match &block.value {
            Some(value) => {
                self.mark(line(value.span));
                self.expr(value)
            }
            None if block.ty == Ty::Never => None,
            None => Some(Value::unit()),
        }
    }

    fn declare(&mut self, local: Local, value: Option<&Expr>) -> Option<()> {
        let info = &self.function.locals[local.0];
        if let Some(value) = value {
            self.mark(line(value.span));
        }
        let value = match value {
            Some(value) => Some(self.expr(value)?),
            None => None,
        };
        if info.ty == Ty::Unit {
            return Some(());
        }
        let (ty, name) = (self.ty(&info.ty), self.local(local));
        match value {
            Some(value) if info.mutable => self.put(format!("{ty} {name} = {};", value.text)),
            Some(value) => self.put(format!("{} {name} = {};", names::constant(self.module, &info.ty), value.text)),
            None => self.put(format!("{ty} {name};")),
        }
        Some(())
    }

    // ---- Expressions.

    fn expr(&mut self, expr: &Expr) -> Option<Value> {
        let value = self.shallow(expr)?;
        Some(if self.heap.copies(expr) { self.deep_copy(value, expr) } else { value })
    }

    /// Lowers an expression, whose value may share buffers with a place.
    fn shallow(&mut self, expr: &Expr) -> Option<Value> {
        let ty = &expr.ty;
        self.save_before(expr);
        Some(match &expr.kind {
            ExprKind::Bool(value) => Value::stable(value.to_string()),
            ExprKind::Int(value) => match ty {
                Ty::Int(int) => Value::stable(names::int_literal(*value, *int)),
                _ => unreachable!("an integer literal has an integer type"),
            },
            ExprKind::Float(value) => {
                let float = if *ty == Ty::Float(Float::F32) { Float::F32 } else { Float::F64 };
                Value::stable(names::float_literal(*value, float))
            }
            ExprKind::Zero if *ty == Ty::Unit => Value::unit(),
            ExprKind::Zero => Value::stable(format!("{}{{}}", self.ty(ty))),
            ExprKind::Place(place) => self.read(place)?,
            ExprKind::Borrow(place, _) => self.address(place)?,
            ExprKind::BorrowTemporary(value, _) => {
                let (ty, value, name) = (self.ty(&value.ty), self.expr(value)?, format!("t{}", self.number()));
                self.put(format!("{ty} {name} = {};", value.text));
                Value::stable(format!("&{name}"))
            }
            ExprKind::Array(items) => {
                let values = self.exprs(items)?;
                Value {
                    stable: values.iter().all(|value| value.stable),
                    text: format!("{}{{{{{}}}}}", self.ty(ty), texts(&values).join(", ")),
                }
            }
            ExprKind::Repeat(value, length) => {
                let item = self.ty(&value.ty);
                let value = self.expr(value)?;
                Value { text: format!("rh::repeat<{item}, {length}>({})", value.text), ..value }
            }
            ExprKind::Struct { fields, .. } => {
                let values = self.operands(fields.iter().map(|(_, value)| Operand::Expr(value)))?;
                let declared = in_declared_order(fields, &values);
                Value {
                    stable: values.iter().all(|value| value.stable),
                    text: format!("{}{{{}}}", self.ty(ty), declared.join(", ")),
                }
            }
            ExprKind::Variant { id, variant, fields } => {
                let definition = &self.module.enums[*id].variants[*variant];
                let values = self.operands(fields.iter().map(|(_, value)| Operand::Expr(value)))?;
                let declared = in_declared_order(fields, &values);
                Value {
                    stable: values.iter().all(|value| value.stable),
                    text: format!("{}({})", names::make(*id, &definition.ident), declared.join(", ")),
                }
            }
            ExprKind::ForeignVariant { foreign, is_reply, variant, fields } => {
                let values = self.operands(fields.iter().map(|(_, value)| Operand::Expr(value)))?;
                let message = match is_reply {
                    true => format!("{}::T_Reply", names::foreign_namespace(self.module, *foreign)),
                    false => names::foreign_message(self.module, *foreign),
                };
                let name = format!("t{}", self.number());
                self.put(format!("{message} {name};"));
                self.put(format!("{name}.tag = {message}::{};", names::tag(variant)));
                for ((field, _), value) in fields.iter().zip(&values) {
                    let member = format!("{name}.{}.{}", names::variant(variant), names::field(field));
                    self.put(format!("rh::set({member}, {});", value.text));
                }
                Value::stable(name)
            }
            ExprKind::MakeId { foreign, key } => {
                let key = self.expr(key)?;
                Value { text: self.make_id(*foreign, &key.text), ..key }
            }
            ExprKind::Unary(op, value) => {
                let function = if *op == UnOp::Neg { "neg" } else { "bit_not" };
                let operand = self.expr(value)?;
                let operands = self.fitting(function, vec![operand], [&value.ty], expr);
                apply(function, &operands)
            }
            ExprKind::Binary(op, left, right) => {
                let values = self.exprs([&**left, right])?;
                self.binary(*op, &left.ty, [values[0].clone(), values[1].clone()], right, expr)
            }
            ExprKind::And(left, right) => self.short_circuit(left, right, "&&")?,
            ExprKind::Or(left, right) => self.short_circuit(left, right, "||")?,
            ExprKind::Cast(value) => {
                let from_enum = matches!(value.ty, Ty::Enum(_));
                let value = self.expr(value)?;
                let tag = if from_enum { ".tag" } else { "" };
                Value { text: format!("rh::cast<{}>({}{tag})", self.ty(ty), value.text), ..value }
            }
            ExprKind::Assign(place, value) => self.assign(place, value)?,
            ExprKind::AssignOp(op, place, value) => {
                let (right, target) = self.value_then_place(value, place)?;
                let left = Value::now(target.text.clone());
                let result = self.binary(*op, &place.ty, [left, right], value, expr);
                self.save(place, &target);
                self.put(format!("{} = {};", target.text, result.text));
                Value::unit()
            }
            ExprKind::Call { function, arguments } => {
                self.call(*function, arguments, self.undo.is_some_and(|plan| plan.calls_twin(expr)))?
            }
            ExprKind::Builtin(Builtin::Heap(op), arguments) => self.heap_operation(*op, arguments, expr)?,
            ExprKind::Builtin(builtin, arguments) => self.builtin(*builtin, arguments, expr)?,
            ExprKind::If { condition, then, otherwise } => self.branch(condition, then, otherwise.as_deref(), ty)?,
            ExprKind::Match { subject, arms } => self.select(subject, arms, ty)?,
            ExprKind::Block(block) => self.block(block)?,
            ExprKind::Loop { label, body } => self.endless(*label, body, expr)?,
            ExprKind::While { label, condition, body } => self.while_loop(*label, condition, body, expr)?,
            ExprKind::For { label, local, from, to, inclusive, reversed, body } => {
                self.for_loop(*label, *local, [&**from, to], (*inclusive, *reversed), body, expr)?
            }
            ExprKind::Threads(threads) => self.threads(threads)?,
            ExprKind::Break { label, value } => {
                let value = match value {
                    Some(value) => Some(self.expr(value)?),
                    None => None,
                };
                self.leave(*label, value);
                return None;
            }
            ExprKind::Continue { label } => {
                self.repeat_loop(*label);
                return None;
            }
            ExprKind::Return(value) => {
                let value = match value {
                    Some(value) => self.expr(value)?,
                    None => Value::unit(),
                };
                self.return_value(value);
                return None;
            }
            ExprKind::CtxId if self.inside.is_some() => Value::stable("self_id"),
            ExprKind::CtxSender if self.inside.is_some() => Value::stable("sender_id"),
            ExprKind::CtxNow if self.inside.is_some() => Value::stable("stamp"),
            ExprKind::CtxId => Value::stable(format!("{}->id()", self.the_context())),
            ExprKind::CtxSender => Value::stable(format!("{}->sender()", self.the_context())),
            ExprKind::CtxKey => Value::stable(format!("{}{{{}->key}}", self.ty(ty), self.the_context())),
            ExprKind::CtxNow => Value::stable(format!("{}->now()", self.the_context())),
            ExprKind::CtxReply(reply) => {
                let reply = self.expr(reply)?;
                self.put(format!("{}->reply({});", self.the_context(), reply.text));
                Value::unit()
            }
            ExprKind::CtxEmit(event) => {
                let event = self.expr(event)?;
                self.put(format!("{}->emit({});", self.the_context(), event.text));
                Value::unit()
            }
            ExprKind::CtxSend { to, message } => self.send("send(0ull, ", None, to, message)?,
            ExprKind::CtxSendAfter { delay_us, to, message } => self.send("send(", Some(&**delay_us), to, message)?,
            ExprKind::CtxForward { to, message } => self.send("forward(", None, to, message)?,
            ExprKind::CtxAsker => {
                let name = format!("t{}", self.number());
                self.put(format!("const rh::ActorId {name} = {}->asker();", self.the_context()));
                Value::stable(name)
            }
            ExprKind::CtxAnswer { asker, reply } => {
                let values = self.exprs([&**asker, reply])?;
                self.put(format!("{}->answer({}, {});", self.the_context(), values[0].text, values[1].text));
                Value::unit()
            }
            ExprKind::CtxHasRoom => {
                let name = format!("t{}", self.number());
                self.put(format!("const bool {name} = {}->has_room();", self.the_context()));
                Value::stable(name)
            }
            ExprKind::CtxRandom => {
                let name = format!("t{}", self.number());
                self.put(format!("const rh::u64 {name} = {}->random();", self.the_context()));
                Value::stable(name)
            }
            ExprKind::CtxTimer => {
                let name = format!("t{}", self.number());
                self.put(format!("const rh::ActorId {name} = {}->timer();", self.the_context()));
                Value::stable(name)
            }
            ExprKind::CtxLog { line, values } => {
                let mut words: Vec<String> =
                    self.exprs(values)?.iter().map(|value| format!("rh::word_of({})", value.text)).collect();
                words.resize(3, "0ull".into());
                // As `LogLine::with` of `kernels/actor/src/handler/log_line.rs`.
                let kinds = values.iter().enumerate().map(|(index, value)| log_kind(&value.ty) << (12 + 3 * index));
                let which = *line as u32 | kinds.sum::<u32>();
                self.put(format!("{}->log({which}u, {});", self.the_context(), words.join(", ")));
                Value::unit()
            }
            ExprKind::CtxStop => {
                self.put(format!("{}->stop();", self.the_context()));
                Value::unit()
            }
            ExprKind::TakeAsker(place) => {
                let (target, name) = (self.place(place)?, format!("t{}", self.number()));
                self.put(format!("const rh::ActorId {name} = {};", target.text));
                self.save(place, &target);
                self.put(format!("{} = rh::make_id(0u, 0ull);", target.text));
                Value::stable(name)
            }
            ExprKind::IsWaiting(asker) => self.pure("is_waiting", [&**asker])?,
            ExprKind::IsSet(timer) => self.pure("is_set", [&**timer])?,
            ExprKind::IdKey(id) => {
                let id = self.expr(id)?;
                Value { text: format!("{}.key", id.text), ..id }
            }
            ExprKind::IdType(id) => {
                let id = self.expr(id)?;
                Value { text: format!("{}.type", id.text), ..id }
            }
        })
    }

    pub fn the_context(&self) -> String {
        self.context().expect("a function that uses the context has it as a parameter")
    }

    /// A function of `rh` over operands, without effects.
    fn pure<'e>(&mut self, function: &str, operands: impl IntoIterator<Item = &'e Expr>) -> Option<Value> {
        let values = self.exprs(operands)?;
        Some(apply(function, &values))
    }

    pub fn exprs<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>) -> Option<Vec<Value>> {
        self.operands(exprs.into_iter().map(Operand::Expr))
    }

    /// The values of operands evaluated one after another.
    fn operands<'e>(&mut self, operands: impl IntoIterator<Item = Operand<'e>>) -> Option<Vec<Value>> {
        // Each value, its type, and the position in the output at which it was computed.
        let mut values: Vec<(Value, Ty, usize)> = Vec::new();
        for operand in operands {
            let (value, ty) = match operand {
                Operand::Expr(expr) => (self.expr(expr)?, expr.ty.clone()),
                Operand::Argument(Argument::Value(expr)) => (self.expr(expr)?, expr.ty.clone()),
                Operand::Argument(Argument::Ref(place) | Argument::RefMut(place)) => {
                    (self.address(place)?, place.ty.clone())
                }
                Operand::Argument(Argument::Context) => (Value::stable(self.the_context()), Ty::Unit),
            };
            values.push((value, ty, self.lines.len()));
        }
        let end = self.lines.len();
        for (value, ty, at) in values.iter_mut().rev() {
            if *at == end || value.stable {
                continue;
            }
            // Statements were written after this value was computed, so save it before them.
            let after = self.lines.split_off(*at);
            *value = self.hold(value.clone(), ty);
            self.lines.extend(after);
        }
        Some(values.into_iter().map(|(value, ..)| value).collect())
    }
}

/// Whether nothing but comments was written.
fn is_quiet(lines: &[String]) -> bool {
    lines.iter().all(|line| line.trim_start().starts_with("//"))
}

/// Returns the kind of a value in a log line.
fn log_kind(ty: &Ty) -> u32 {
    match ty {
        Ty::Int(int) if int.is_signed() => 1,
        Ty::Float(Float::F32) => 2,
        Ty::Float(Float::F64) => 3,
        Ty::Bool => 4,
        _ => 0,
    }
}

fn has_value(ty: &Ty) -> bool {
    !matches!(ty, Ty::Unit | Ty::Never)
}

fn apply(function: &str, values: &[Value]) -> Value {
    Value {
        text: format!("rh::{function}({})", texts(values).join(", ")),
        stable: values.iter().all(|value| value.stable),
    }
}

fn texts(values: &[Value]) -> Vec<String> {
    values.iter().map(|value| value.text.clone()).collect()
}

/// The values of fields that were written in any order.
fn in_declared_order(fields: &[(usize, Expr)], values: &[Value]) -> Vec<String> {
    let mut ordered: Vec<_> = fields.iter().zip(values).map(|((index, _), value)| (*index, value)).collect();
    ordered.sort_by_key(|(index, _)| *index);
    ordered.into_iter().map(|(_, value)| value.text.clone()).collect()
}
