//! Expressions: literals, names, structs and arrays, and the dispatch to all other kinds.

use proc_macro2::Ident;
use syn::{Expr, ExprStruct, Lit, Member, Path};

use super::advice;
use super::body::{Checker, Hint};
use super::builtins;
use super::checks;
use super::consts::Value;
use super::errors::{At, sketch};
use super::infer::{Kind, Type, float_named, primitive_named};
use super::refuse;
use super::sugar;
use super::tree::{BlockNode, Finish, Node};
use super::world::Named;
use crate::ir::{Block, BuiltinType, Enum, ExprKind, Field, Float, Int, Statement, Ty, UnOp};

impl Checker<'_, '_> {
    /// Checks an expression. If `hint` requires a type and the expression has branches, each branch must have that type.
    /// Otherwise the caller enforces it with [`Checker::coerce`].
    pub fn expr(&mut self, e: &Expr, hint: Hint) -> Node {
        let node = match e {
            Expr::Paren(inner) => self.expr(&inner.expr, hint),
            Expr::Group(inner) => self.expr(&inner.expr, hint),
            Expr::Lit(literal) => self.literal(&literal.lit, false, At::of(e), hint),
            Expr::Path(path) if path.qself.is_none() => self.path(e, &path.path, hint),
            Expr::Unary(unary) => self.unary(e, unary, hint),
            Expr::Binary(binary) => self.binary(e, binary),
            Expr::Cast(cast) => self.cast(e, cast),
            Expr::Assign(assign) => self.assign(e, assign),
            Expr::Field(_) | Expr::Index(_) => self.named_value(e),
            Expr::Array(array) => self.array(e, array, hint),
            Expr::Repeat(repeat) => self.repeat(e, repeat, hint),
            Expr::Struct(literal) => self.struct_literal(e, literal),
            Expr::Call(call) => self.call(e, call, hint),
            Expr::MethodCall(call) => self.method_call(e, call),
            Expr::If(branch) => self.branch(e, branch, hint),
            Expr::Match(choice) => self.choice(e, choice, hint),
            Expr::Block(block) => self.block_expression(e, block, hint),
            Expr::Loop(endless) => self.endless(e, endless, hint),
            Expr::While(conditional) => self.conditional(e, conditional),
            Expr::ForLoop(counted) => self.counted(e, counted),
            Expr::Break(exit) => self.exit(e, exit),
            Expr::Continue(next) => self.next(e, next),
            Expr::Return(exit) => self.give_back(e, exit),
            Expr::Let(condition) => self.misplaced_let(condition),
            Expr::Reference(reference) => self.borrow(e, reference),
            Expr::Tuple(tuple) => self.tuple(e, tuple, hint),
            Expr::Try(tried) => self.tried(e, tried),
            Expr::Macro(call) if call.mac.path.is_ident(sugar::LEAVES) => {
                let block: syn::Block = call.mac.parse_body().expect("it was written here");
                let node = self.block(&block, Hint::None);
                if node.ty != Type::Never {
                    let advice = "this block must diverge: end it with `return`, `break` or `continue`";
                    self.error(&At::from(block.brace_token.span.close()), advice);
                    return Node::error(At::of(e));
                }
                node.into_node(At::of(e))
            }
            Expr::Macro(call) if checks::is_check(&call.mac) => self.check_macro(&call.mac),
            Expr::Macro(call) if call.mac.path.is_ident("matches") => match sugar::matches(&call.mac) {
                Some(code) => self.expr(&code, hint),
                None => {
                    self.error(&call.mac.path, "write `matches!(value, PATTERN)`");
                    Node::error(At::of(e))
                }
            },
            other => {
                refuse::expression(other, self.world.errors);
                Node::error(At::of(e))
            }
        };
        self.diverges |= node.ty == Type::Never;
        node
    }

    /// Checks an expression that must be of type `ty`.
    pub fn expect(&mut self, e: &Expr, ty: &Type) -> Node {
        let mut node = self.expr(e, Hint::Is(ty));
        if node.ty == Type::Never && self.vars.shallow(ty) != Type::Unit {
            self.error(e, "this expression never produces a value: write it as a separate statement");
            node.ty = Type::Error;
        }
        self.coerce(&node.ty, e, ty);
        node
    }

    /// Checks an expression whose value is used, whatever its type. A reference is not accepted.
    pub fn operand(&mut self, e: &Expr, hint: Hint) -> Node {
        let node = self.operand_or_reference(e, hint);
        self.no_reference(node, e)
    }

    /// Reports a reference where a value has to be.
    pub fn no_reference(&mut self, mut node: Node, e: &Expr) -> Node {
        if matches!(self.vars.shallow(&node.ty), Type::Ref(..)) {
            self.error(e, is_reference(e));
            node.ty = Type::Error;
        }
        node
    }

    pub fn operand_or_reference(&mut self, e: &Expr, hint: Hint) -> Node {
        let mut node = self.expr(e, hint);
        if matches!(self.vars.shallow(&node.ty), Type::Unit | Type::Never) {
            let adds = matches!(e, Expr::MethodCall(call) if ["insert", "push", "push_str"].iter().any(|name| call.method == name));
            let advice = if adds { ": without a capacity, it always succeeds" } else { "" };
            self.error(e, format!("expected a value, but this expression has none{advice}"));
            node.ty = Type::Error;
        }
        node
    }

    /// Unifies the types, or reports the mismatch at `e` with a suggestion.
    pub fn coerce(&mut self, found: &Type, e: &Expr, expected: &Type) {
        self.coerce_beside(found, e, expected, false);
    }

    /// Like `coerce`, for an operand. Next to an `operator`, the suggestion is parenthesized.
    pub fn coerce_beside(&mut self, found: &Type, e: &Expr, expected: &Type, operator: bool) {
        if *found == Type::Never {
            return;
        }
        match (self.vars.shallow(found), self.vars.shallow(expected)) {
            // As in Rust, a mutable reference coerces to a shared one.
            (Type::Ref(to, true), Type::Ref(wanted, false)) if self.vars.unify(&to, &wanted) => return,
            (Type::Ref(..), Type::Ref(..) | Type::Var(_)) | (Type::Var(_) | Type::Error, _) => {}
            (Type::Ref(..), wanted) if wanted != Type::Error => return self.error(e, is_reference(e)),
            (to, Type::Ref(wanted, mutable)) if self.vars.unify(&to, &wanted) => {
                let sign = if mutable { "&mut " } else { "&" };
                return self.error(e, format!("expected a reference: write `{sign}{}`", sketch(e)));
            }
            _ => {}
        }
        if self.vars.unify(found, expected) {
            return;
        }
        let (want, have) = (self.world.quoted(&self.vars, expected), self.world.quoted(&self.vars, found));
        let advice = match self.conversion(found, e, expected) {
            Some(advice) if operator && advice.contains(' ') && !advice.ends_with(')') => {
                format!(": write `({advice})`")
            }
            Some(advice) => format!(": write `{advice}`"),
            None => String::new(),
        };
        self.error(e, format!("expected {want}, found {have}{advice}"));
    }

    /// Unifies the types, or reports the mismatch at tokens that are not an expression.
    pub fn same(&mut self, found: &Type, expected: &Type, tokens: &impl quote::ToTokens) {
        if !self.vars.unify(found, expected) {
            let (want, have) = (self.world.quoted(&self.vars, expected), self.world.quoted(&self.vars, found));
            self.error(tokens, format!("expected {want}, found {have}"));
        }
    }

    /// Suggests the code that converts one type to the other.
    fn conversion(&self, found: &Type, e: &Expr, expected: &Type) -> Option<String> {
        let (text, operand) = (sketch(e), advice::term(e));
        let (found, expected) = (self.vars.shallow(found), self.vars.shallow(expected));
        let target = self.world.describe(&self.vars, &expected);
        let named = !target.contains(' ');
        match (self.vars.kind(&found), self.vars.kind(&expected)) {
            (Kind::Integer, Kind::Float) if advice::as_float(e).is_some() => advice::as_float(e),
            (Kind::Integer | Kind::Float, Kind::Integer | Kind::Float) if named => {
                Some(format!("{operand} as {target}"))
            }
            (Kind::Other, Kind::Integer) if found == Type::Bool && named => Some(format!("{operand} as {target}")),
            _ if expected == Type::Unit => Some(format!("{text};")),
            (Kind::Integer, _) if expected == Type::Bool => Some(format!("{operand} != 0")),
            (Kind::Integer, _) if expected == Type::ActorId => Some(match found {
                Type::Int(int) if int != Int::U64 => format!("id({operand} as u64)"),
                _ => format!("id({text})"),
            }),
            (Kind::Other, Kind::Integer) if found == Type::ActorId => Some(match expected {
                Type::Int(int) if int != Int::U64 => format!("{operand}.key() as {target}"),
                _ => format!("{operand}.key()"),
            }),
            _ => None,
        }
    }

    pub fn require_integer(&mut self, node: &Node, e: &Expr) {
        if !matches!(self.vars.kind(&node.ty), Kind::Integer) && node.ty != Type::Error {
            let found = self.world.quoted(&self.vars, &node.ty);
            self.error(e, format!("expected an integer, found {found}"));
        }
    }

    /// Reports a `let` inside a larger condition. It still declares its names, so that their uses cause no further errors.
    fn misplaced_let(&mut self, condition: &syn::ExprLet) -> Node {
        let message = "`let` chains are not supported: nest the conditions, as in `if let .. = .. { if .. { } }`";
        self.error(&condition.let_token, message);
        self.operand(&condition.expr, Hint::None);
        self.declare_refused_names(&condition.pat);
        Node::error(At::of(condition))
    }

    pub fn literal(&mut self, literal: &Lit, negative: bool, at: At, hint: Hint) -> Node {
        match literal {
            Lit::Bool(value) => {
                let value = value.value;
                Node::new(Type::Bool, at, move |_| ExprKind::Bool(value))
            }
            Lit::Byte(value) if !negative => {
                let value = i128::from(value.value());
                Node::new(Type::Int(crate::ir::Int::U8), at, move |_| ExprKind::Int(value))
            }
            Lit::Int(number) if float_named(number.suffix()).is_none() => {
                let ty = self.literal_type(number.suffix(), &at, hint, Kind::Integer);
                let value = number.base10_parse::<u128>().ok().and_then(|value| i128::try_from(value).ok());
                integer_literal(ty, at, value.map(|value| if negative { -value } else { value }))
            }
            Lit::Int(number) => self.float_literal((number.base10_digits(), number.suffix()), negative, at, hint),
            Lit::Float(number) => self.float_literal((number.base10_digits(), number.suffix()), negative, at, hint),
            Lit::Char(_) => {
                self.refuse_literal(at, "`char` is not supported: write a byte `b'a'`, or the number as a `u32`")
            }
            Lit::Str(text) => self.text(text, at, hint),
            Lit::CStr(_) => self.refuse_literal(at, "unsupported string literal: write a plain one, `\"..\"`"),
            Lit::ByteStr(_) => {
                self.refuse_literal(at, "byte strings are not supported: write an array such as `[b'a', b'b']`")
            }
            _ => self.refuse_literal(at, "unsupported literal: write a number, `true` or `false`"),
        }
    }

    /// Checks a text literal, whose capacity comes from the context.
    fn text(&mut self, text: &syn::LitStr, at: At, hint: Hint) -> Node {
        if hint.required().is_some_and(|ty| self.is_string(ty)) {
            let bytes = text.value().len() as u32;
            if bytes == 0 {
                return self.empty_string(at);
            }
            let text = self.text(text, at, Hint::Is(&Type::Builtin(BuiltinType::Text(bytes), Vec::new())));
            return self.string_of(text, at);
        }
        let Some(Type::Builtin(BuiltinType::Text(length), _)) = hint.required().map(|ty| self.vars.shallow(ty)) else {
            let advice = "cannot infer the capacity of this text: use it where a `Text<32>` is expected, as in `let name: Text<32> = \"..\"`";
            return self.refuse_literal(at, advice);
        };
        let mut bytes = text.value().into_bytes();
        if bytes.len() > length as usize || bytes.contains(&0) {
            let message = match bytes.contains(&0) {
                true => "text cannot contain zero bytes, because they mark its end".to_owned(),
                false => format!("this text has {} bytes, but `Text<{length}>` holds only {length}", bytes.len()),
            };
            return self.refuse_literal(at, &message);
        }
        bytes.resize(length as usize, 0);
        let ty = Type::Builtin(BuiltinType::Text(length), Vec::new());
        let value = Value::Fields(vec![Value::Array(bytes.iter().map(|byte| Value::Int(i128::from(*byte))).collect())]);
        let own = ty.clone();
        Node::new(ty, at, move |f| match f.ty(&own, at) {
            ty @ Ty::Struct(_) => value.literal(f.world, &ty, at.start).kind,
            _ => ExprKind::Bool(false),
        })
    }

    fn tuple(&mut self, e: &Expr, tuple: &syn::ExprTuple, hint: Hint) -> Node {
        let at = At::of(e);
        if tuple.elems.is_empty() {
            let nothing = BlockNode { statements: Vec::new(), value: None, ty: Type::Unit };
            return nothing.into_node(at);
        }
        let wanted = match hint.required().map(|ty| self.vars.shallow(ty)) {
            Some(Type::Builtin(BuiltinType::Tuple, types)) if types.len() == tuple.elems.len() => types,
            _ => tuple.elems.iter().map(|_| self.vars.any()).collect(),
        };
        let items: Vec<Node> = tuple.elems.iter().zip(&wanted).map(|(e, ty)| self.held(e, ty)).collect();
        let ty = Type::Builtin(BuiltinType::Tuple, wanted);
        let own = ty.clone();
        Node::new(ty, at, move |f| {
            let fields = items.into_iter().enumerate().map(|(index, item)| (index, item.finish(f))).collect();
            match f.ty(&own, at) {
                Ty::Struct(id) => ExprKind::Struct { id, fields },
                _ => ExprKind::Bool(false),
            }
        })
    }

    /// `None`, `Some(value)`, `Ok(value)` and `Err(value)`.
    pub fn builtin_variant(&mut self, name: &str, value: Option<&Expr>, at: At, hint: Hint) -> Node {
        let (made, place, count) = match name {
            "None" | "Some" => (BuiltinType::Option, 0, 1),
            _ => (BuiltinType::Result, usize::from(name == "Err"), 2),
        };
        let types = match hint.required().map(|ty| self.vars.shallow(ty)) {
            Some(Type::Builtin(of, types)) if of == made => types,
            Some(Type::Error) => vec![Type::Error; count],
            _ => (0..count).map(|_| self.vars.any()).collect(),
        };
        let value = value.map(|e| {
            let value = self.expr(e, Hint::Is(&types[place]));
            self.coerce(&value.ty, e, &types[place]);
            value
        });
        let variant = usize::from(matches!(name, "Some" | "Err"));
        let ty = Type::Builtin(made, types);
        let own = ty.clone();
        Node::new(ty, at, move |f| {
            let Ty::Enum(id) = f.ty(&own, at) else { return ExprKind::Bool(false) };
            let value = value.map(|value| value.finish(f));
            match value {
                Some(nothing) if nothing.ty == Ty::Unit => {
                    let kind = ExprKind::Variant { id, variant, fields: Vec::new() };
                    let ok = crate::ir::Expr::new(Ty::Enum(id), at.start, kind);
                    let statements = vec![Statement::Expr(nothing)];
                    ExprKind::Block(Block { statements, value: Some(Box::new(ok)), ty: Ty::Enum(id) })
                }
                value => ExprKind::Variant { id, variant, fields: value.map(|value| (0, value)).into_iter().collect() },
            }
        })
    }

    fn refuse_literal(&mut self, at: At, message: &str) -> Node {
        self.error(&at, message);
        Node::error(at)
    }

    fn float_literal(&mut self, (digits, suffix): (&str, &str), negative: bool, at: At, hint: Hint) -> Node {
        let ty = self.literal_type(suffix, &at, hint, Kind::Float);
        let digits = digits.to_owned();
        let (own, inner) = (ty.clone(), ty.clone());
        let magnitude = move |f: &mut Finish<'_, '_>| float_value(f, &digits, &own, at);
        let number = Node::new(ty, at, magnitude);
        if negative {
            return Node::new(inner, at, |f| ExprKind::Unary(UnOp::Neg, number.boxed(f)));
        }
        number
    }

    /// Returns the type of an unsigned literal: that of its suffix, else the type that the context expects, else a type variable.
    fn literal_type(&mut self, suffix: &str, at: &At, hint: Hint, kind: Kind) -> Type {
        if !suffix.is_empty() {
            return primitive_named(suffix).filter(|ty| self.vars.kind(ty) == kind).unwrap_or_else(|| {
                let advice = refuse::type_name(suffix).unwrap_or("unknown suffix on a number");
                self.error(at, advice);
                Type::Error
            });
        }
        if let Hint::Is(ty) | Hint::Cast(ty) = hint {
            let ty = self.vars.shallow(ty);
            if matches!((&ty, kind), (Type::Int(_), Kind::Integer) | (Type::Float(_), Kind::Float)) {
                return ty;
            }
        }
        if kind == Kind::Integer { self.vars.integer() } else { self.vars.float() }
    }

    fn path(&mut self, e: &Expr, path: &Path, hint: Hint) -> Node {
        let at = At::of(e);
        if path.get_ident().is_some_and(|ident| self.find(ident).is_some()) {
            return self.named_value(e);
        }
        if let Some((named, variant)) = self.variant_named(path) {
            return self.unit_variant(named, variant, path, at);
        }
        if let Some(ident) = path.get_ident() {
            return self.global(ident, at, hint);
        }
        if let Some(node) = self.time_constant(path, at).or_else(|| self.decimal_constant(path, at)) {
            return node;
        }
        if let Some((ty, value)) = self.constant_path(path) {
            let span = at.start;
            return Node::new(self.world.type_of(&ty), at, move |f| value.literal(f.world, &ty, span).kind);
        }
        self.unknown_path(path);
        Node::error(at)
    }

    /// Reads a local or a part of one, which may be a reference.
    fn named_value(&mut self, e: &Expr) -> Node {
        let place = self.place_or_reference(e);
        let was_reference = self.locals[place.root.0].was_reference;
        if place.bare { self.reference_to(place) } else { place.read() }.for_reference(was_reference)
    }

    /// Resolves a single name that is not a local.
    fn global(&mut self, ident: &Ident, at: At, hint: Hint) -> Node {
        if ident == "None" {
            return self.builtin_variant("None", None, at, hint);
        }
        if self.world.consts.contains(ident) {
            let Some((ty, value)) = self.world.constant(ident) else { return Node::error(at) };
            let span = at.start;
            return Node::new(self.world.type_of(&ty), at, move |f| value.literal(f.world, &ty, span).kind);
        }
        if self.world.is_refused(ident) {
            return Node::error(at);
        }
        let message = match ident.to_string().as_str() {
            name @ ("Some" | "Ok" | "Err") => format!("`{name}` needs a value: write `{name}(value)`"),
            "self" => "`self` is only available in methods that take `self`, `&self` or `&mut self`".to_owned(),
            "id" => "`id` is a function: write `id(key)`".to_owned(),
            name if self.world.free_function(ident).is_some() => {
                format!(
                    "cannot use a function as a value: write `{name}(..)`; to choose among several, use an enum and a `match`"
                )
            }
            name => match self.world.types.get(name) {
                Some(_) => format!(
                    "`{name}` is a type, not a value: write a variant `{name}::..` or the fields `{name} {{ .. }}`"
                ),
                None if self.in_constant => {
                    format!(
                        "no constant `{name}`: constants and array lengths can use only numbers and other constants"
                    )
                }
                None => {
                    match self.world.enums.iter().find(|of| of.variants.iter().any(|variant| variant.ident == name)) {
                        Some(of) => {
                            format!("the variant is not in scope: write `{0}::{name}`, or add `use {0}::*;`", of.ident)
                        }
                        None => format!("cannot find `{name}` in this scope"),
                    }
                }
            },
        };
        self.error(&at, message);
        Node::error(at)
    }

    fn unknown_path(&mut self, path: &Path) {
        let text = sketch(path);
        let (first, last) = (&path.segments[0].ident, &path.segments[path.segments.len() - 1].ident);
        let message = if self.world.foreign_named(first).is_some() {
            format!(
                "cannot use this item of the actor `{first}`: use only its ids, `{first}::id(key)`, and its messages in \
                 `ctx.send(id, {first}::Message::..)`"
            )
        } else if let Some(Named::Enum(id)) = self.owner_named(first) {
            let enumeration = &self.world.enums[id];
            format!("no variant `{last}` in `{}`: the variants are {}", enumeration.ident, variant_names(enumeration))
        } else if self.owner_named(first).is_some() {
            format!("`{text}` is not a value: to call it, write `{text}(..)`")
        } else if self.world.is_refused(first) {
            return;
        } else if refuse::type_name(&first.to_string()).is_some() {
            refuse::type_name(&first.to_string()).unwrap_or_default().to_owned()
        } else if primitive_named(&first.to_string()).is_some() {
            format!(
                "the constant `{text}` is not supported: use `MAX`, `MIN`, `BITS` for integers, or the usual constants of floats"
            )
        } else {
            format!(
                "cannot find `{text}`: an actor sees only its own module, and the modules that it imports with `use`"
            )
        };
        self.error(path, message);
    }

    /// The module's type of this name; `Self` in an `impl`.
    pub fn owner_named(&self, ident: &Ident) -> Option<Named> {
        let named = if ident == "Self" { self.owner } else { self.world.named(ident) };
        named.filter(|named| self.world.is_declared(&Type::from(*named)))
    }

    pub fn struct_named(&self, path: &Path) -> Option<usize> {
        match self.owner_named(path.get_ident()?) {
            Some(Named::Struct(id)) => Some(id),
            _ => None,
        }
    }

    /// Resolves `Enum::Variant`, or a `Variant` that was imported with `use`.
    pub fn variant_named(&self, path: &Path) -> Option<(usize, usize)> {
        if let Some(name) = path.get_ident() {
            return self.imported_variant(name);
        }
        let [owner, variant] = [path.segments.first()?, path.segments.get(1)?];
        let Some(Named::Enum(id)) = self.owner_named(&owner.ident) else { return None };
        let index = self.world.enums[id].variants.iter().position(|other| other.ident == variant.ident)?;
        (path.segments.len() == 2).then_some((id, index))
    }

    /// `u32::MAX`, `std::f64::consts::PI`.
    pub fn constant_path(&self, path: &Path) -> Option<(Ty, Value)> {
        let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        match names[..] {
            [ty, name] | ["std" | "core", ty, name] => builtins::constant(ty, name),
            ["std" | "core", ty, "consts", name] => builtins::math_constant(ty, name),
            _ => None,
        }
    }

    fn unit_variant(&mut self, id: usize, variant: usize, path: &Path, at: At) -> Node {
        let fields = &self.world.enums[id].variants[variant].fields;
        if !fields.is_empty() {
            let text = sketch(path);
            let fields = advice::given(fields, std::iter::empty());
            self.error(&at, format!("`{text}` has fields: write `{text} {{ {fields} }}`"));
        }
        Node::new(Type::Enum(id), at, move |_| ExprKind::Variant { id, variant, fields: Vec::new() })
    }

    fn array(&mut self, e: &Expr, array: &syn::ExprArray, hint: Hint) -> Node {
        if array.elems.is_empty() {
            self.error(e, "an array must have at least one item");
            return Node::error(At::of(e));
        }
        let item = self.item_type(hint);
        let items: Vec<Node> = array.elems.iter().map(|e| self.item(e, &item)).collect();
        let ty = Type::Array(Box::new(item), items.len() as u32);
        Node::new(ty, At::of(e), |f| ExprKind::Array(items.into_iter().map(|item| item.finish(f)).collect()))
    }

    fn repeat(&mut self, e: &Expr, repeat: &syn::ExprRepeat, hint: Hint) -> Node {
        let item = self.item_type(hint);
        let value = self.item(&repeat.expr, &item);
        let Some(length) = self.world.length(&repeat.len) else { return Node::error(At::of(e)) };
        let ty = Type::Array(Box::new(item), length);
        Node::new(ty, At::of(e), move |f| ExprKind::Repeat(value.boxed(f), length))
    }

    /// The type that an array's items have to be, or a new one.
    fn item_type(&mut self, hint: Hint) -> Type {
        match hint.required().map(|ty| self.vars.shallow(ty)) {
            Some(Type::Array(item, _)) => *item,
            _ => self.vars.any(),
        }
    }

    fn item(&mut self, e: &Expr, ty: &Type) -> Node {
        let node = self.operand(e, Hint::Is(ty));
        self.coerce(&node.ty, e, ty);
        node
    }

    /// Checks an item of a tuple, which may be a reference.
    fn held(&mut self, e: &Expr, ty: &Type) -> Node {
        let node = self.operand_or_reference(e, Hint::Is(ty));
        self.coerce(&node.ty, e, ty);
        node
    }

    fn struct_literal(&mut self, e: &Expr, literal: &ExprStruct) -> Node {
        let at = At::of(e);
        if let Some(dots) = &literal.dot2_token {
            self.error(dots, "struct update syntax is not supported: write every field");
        }
        if let Some(id) = self.struct_named(&literal.path) {
            let world = self.world;
            let fields = self.field_values(literal, &world.structs[id].fields);
            return Node::new(Type::Struct(id), at, move |f| ExprKind::Struct { id, fields: finish_fields(fields, f) });
        }
        if let Some((id, variant)) = self.variant_named(&literal.path) {
            let world = self.world;
            let fields = self.field_values(literal, &world.enums[id].variants[variant].fields);
            return Node::new(Type::Enum(id), at, move |f| ExprKind::Variant {
                id,
                variant,
                fields: finish_fields(fields, f),
            });
        }
        match literal.path.get_ident() {
            Some(name) if self.owner_named(name).is_some() => {
                self.error(
                    &literal.path,
                    format!("`{name}` is an enum: write one of its variants, `{name}::.. {{ .. }}`"),
                );
            }
            Some(name) if self.world.is_refused(name) => {}
            Some(name) => self.error(name, format!("no struct `{name}` in this module")),
            None => self.unknown_path(&literal.path),
        }
        Node::error(at)
    }

    /// The values of a literal's fields, as written, each given once.
    fn field_values(&mut self, literal: &ExprStruct, declared: &[Field]) -> Vec<(usize, Node)> {
        let mut values: Vec<(usize, Node)> = Vec::new();
        for field in &literal.fields {
            let Some(index) = self.field_index(&field.member, declared, &sketch(&literal.path)) else { continue };
            let value = self.expect(&field.expr, &self.world.type_of_field(&declared[index].ty));
            if values.iter().any(|(other, _)| *other == index) {
                self.error(&field.member, "this field is given twice: remove one");
            } else {
                values.push((index, value));
            }
        }
        let missing: Vec<String> = (0..declared.len())
            .filter(|index| !values.iter().any(|(given, _)| given == index))
            .map(|index| format!("`{}`", declared[index].ident))
            .collect();
        if !missing.is_empty() && literal.dot2_token.is_none() && values.len() == literal.fields.len() {
            self.error(&literal.path, format!("missing fields: add {}", missing.join(", ")));
        }
        values
    }

    pub fn field_index(&mut self, member: &Member, declared: &[Field], of: &str) -> Option<usize> {
        let index = match member {
            Member::Named(name) => declared.iter().position(|field| field.ident == *name),
            Member::Unnamed(_) => None,
        };
        if index.is_none() {
            let there_are = match declared.is_empty() {
                true => "it has none".to_owned(),
                false => format!("there are {}", field_list_quoted(declared)),
            };
            self.error(member, format!("no field `{}` in `{of}`: {there_are}", sketch(member)));
        }
        index
    }
}

/// The literal under parentheses.
pub fn literal_under(e: &Expr) -> Option<&Lit> {
    match e {
        Expr::Lit(literal) => Some(&literal.lit),
        Expr::Paren(inner) => literal_under(&inner.expr),
        Expr::Group(inner) => literal_under(&inner.expr),
        _ => None,
    }
}

pub fn is_unit_only(enumeration: &Enum) -> bool {
    enumeration.variants.iter().all(|variant| variant.fields.is_empty())
}

pub fn variant_names(enumeration: &Enum) -> String {
    let names: Vec<String> = enumeration.variants.iter().map(|variant| format!("`{}`", variant.ident)).collect();
    names.join(", ")
}

pub fn field_list(fields: &[Field]) -> String {
    let names: Vec<String> = fields.iter().map(|field| field.ident.to_string()).collect();
    names.join(", ")
}

fn field_list_quoted(fields: &[Field]) -> String {
    let names: Vec<String> = fields.iter().map(|field| format!("`{}`", field.ident)).collect();
    names.join(", ")
}

pub fn negative_unsigned(name: &str) -> String {
    format!("`{name}` has no negative values: write a signed type, or `x.wrapping_neg()`")
}

pub fn integer_literal(ty: Type, at: At, value: Option<i128>) -> Node {
    let own = ty.clone();
    Node::new(ty, at, move |f| {
        if let Ty::Int(int) = f.ty(&own, at) {
            let (low, high) = int.limits();
            let fits = value.is_some_and(|value| (low..=high).contains(&value));
            // A negative unsigned number has its own error.
            if !fits && (int.is_signed() || value.is_none_or(|value| value >= 0)) {
                let name = int.name();
                let text = value.map_or("this number".to_owned(), |value| value.to_string());
                f.world.errors.at(
                    &at,
                    format!("{text} does not fit `{name}`, whose range is {low} to {high}: write a wider type"),
                );
            } else if !fits && !f.quiet {
                f.world.errors.at(&at, negative_unsigned(int.name()));
            }
        }
        ExprKind::Int(value.unwrap_or_default())
    })
}

fn float_value(f: &mut Finish, digits: &str, ty: &Type, at: At) -> ExprKind {
    let value = match f.ty(ty, at) {
        Ty::Float(Float::F32) => digits.parse::<f32>().map(f64::from),
        _ => digits.parse::<f64>(),
    };
    let value = value.unwrap_or(f64::INFINITY);
    if value.is_infinite() {
        f.world.errors.at(&at, "this number is too large for its type: write `f64::INFINITY`, or a smaller one");
    }
    ExprKind::Float(value)
}

fn finish_fields(fields: Vec<(usize, Node)>, f: &mut Finish) -> Vec<(usize, crate::ir::Expr)> {
    fields.into_iter().map(|(index, value)| (index, value.finish(f))).collect()
}

fn is_reference(e: &Expr) -> String {
    match advice::under_parentheses(e) {
        Expr::Reference(reference) => {
            format!("expected a value, found a reference: write `{}`", sketch(&reference.expr))
        }
        _ => format!("`{0}` is a reference here: write `*{0}` for the value", sketch(e)),
    }
}
