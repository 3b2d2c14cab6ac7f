//! Method calls: the methods of each receiver type, and suggestions for missing ones.

use syn::{Expr, ExprMethodCall};

use super::body::Checker;
use super::calls::{finish_all, value_of};
use super::errors::At;
use super::infer::{Type, unsigned};
use super::options::{OF_OPTIONS, OF_RESULTS};
use super::sequences::Sequence;
use super::tree::{Node, PlaceNode};
use super::world::Named;
use super::{advice, builtins, math, refuse, strings};
use crate::faults;
use crate::ir::{self, Block, Builtin, BuiltinType, ExprKind, Int, Statement, Ty};
use crate::overflow::Arithmetic;

/// The methods of integers that expand to code.
const EXPANDED: [&str; 8] = [
    "checked_add",
    "checked_sub",
    "checked_mul",
    "strict_add",
    "strict_sub",
    "strict_mul",
    "wrapping_div",
    "wrapping_rem",
];

impl Checker<'_, '_> {
    pub fn method_call(&mut self, e: &Expr, call: &ExprMethodCall) -> Node {
        let at = At::of(e);
        self.call_span = call.method.span();
        if self.refuse_unconsumed_chain(e, call) {
            return Node::error(at);
        }
        if let Some(chain) = self.chain(&call.receiver) {
            return self.consume(&chain, call, at);
        }
        if let Some(generics) = &call.turbofish {
            self.error(generics, "generic arguments are not supported: remove them");
        }
        if self.context_named(&call.receiver).is_some() {
            return self.context_call(call, at);
        }
        if matches!(&*call.receiver, Expr::Lit(literal) if !is_number(&literal.lit)) {
            return self.refuse_method(call, &Type::Error, at);
        }
        let place = self.place_or_reference(&call.receiver);
        self.settle_index(&place.ty);
        let ty = self.vars.shallow(&place.ty);
        match &ty {
            Type::Struct(id) => self.own_method(Named::Struct(*id), place, call, at),
            Type::Enum(id) => self.own_method(Named::Enum(*id), place, call, at),
            Type::ActorId => self.id_method(place, call, at),
            Type::Asker(_) => self.asker_method(place, call, at),
            Type::Timer => self.timer_method(place, call, at),
            Type::Builtin(BuiltinType::Decimal, _) => self.decimal_method(place, call, at),
            Type::Builtin(time @ (BuiltinType::Timestamp | BuiltinType::Duration | BuiltinType::Date), _) => {
                self.time_method(*time, place, call, at)
            }
            Type::Builtin(..) | Type::Array(..) | Type::Bool => {
                let found = match &ty {
                    Type::Builtin(BuiltinType::Text(_), _) => self.text_method(place, call, at),
                    Type::Builtin(BuiltinType::String, _) => self.string_method(place, call, at),
                    Type::Builtin(BuiltinType::Option | BuiltinType::Result, _) | Type::Bool => {
                        self.option_method(place, call, at)
                    }
                    _ => self.sequence_method(place, call, at),
                };
                found.unwrap_or_else(|| self.refuse_method(call, &ty, at))
            }
            Type::Error => {
                self.check_anyway(&call.args);
                Node::error(at)
            }
            Type::Int(_) if EXPANDED.iter().any(|name| call.method == name) => self.integer_method(place, call, at),
            Type::Float(float) if math::is_method_of_floats(&call.method) => self.math_method(*float, place, call, at),
            ty => match builtins::method(&call.method.to_string(), ty) {
                Some(method) => self.number_method(method, place, call, at),
                None => self.refuse_method(call, ty, at),
            },
        }
    }

    fn own_method(&mut self, owner: Named, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let Some(function) = self.world.method(owner, &call.method) else {
            return self.refuse_method(call, &Type::from(owner), at);
        };
        if self.world.functions[function].item.sig.receiver().is_none() {
            let (name, owner) = (&call.method, self.world.name_of(owner).clone());
            self.error(&call.method, format!("`{name}` has no `self`: write `{owner}::{name}(..)`"));
            return Node::error(at);
        }
        self.call_function(function, Some(place), &call.args, &call.method, at)
    }

    fn number_method(&mut self, method: builtins::Method, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let wanted: Vec<(&str, Type)> = method.arguments.iter().map(|ty| ("value", ty.clone())).collect();
        let receiver = PlaceNode { bare: false, ..place };
        let receiver = value_of(receiver);
        let mut nodes = vec![receiver];
        nodes.extend(self.fixed_arguments(&call.args, &wanted, &call.method));
        let builtin = method.builtin;
        let node = Node::new(method.result, at, move |f| {
            let arguments = finish_all(nodes, f);
            f.can_fault |= match builtin {
                Builtin::DivEuclid | Builtin::RemEuclid => !faults::known_divisor(&arguments[1]),
                Builtin::Clamp => !faults::known_bounds(&arguments[1], &arguments[2]),
                _ => false,
            };
            ExprKind::Builtin(builtin, arguments)
        });
        let wraps = call.method.to_string().starts_with("wrapping_");
        node.pointing_at(call.method.span()).computed(if wraps { Arithmetic::Wrapping } else { self.arithmetic() })
    }

    fn id_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let is_key = match call.method.to_string().as_str() {
            "key" => true,
            "type_id" => false,
            "group" | "member" => return self.key_part(value_of(PlaceNode { bare: false, ..place }), call, at),
            _ => return self.refuse_method(call, &Type::ActorId, at),
        };
        self.fixed_arguments(&call.args, &[], &call.method);
        let actor = value_of(PlaceNode { bare: false, ..place });
        let ty = Type::Int(if is_key { Int::U64 } else { Int::U32 });
        Node::new(ty, at, move |f| {
            let actor = actor.boxed(f);
            if is_key { ExprKind::IdKey(actor) } else { ExprKind::IdType(actor) }
        })
    }

    fn asker_method(&mut self, mut place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        let ty = place.ty.clone();
        place.bare = false;
        match call.method.to_string().as_str() {
            "is_waiting" => {
                self.fixed_arguments(&call.args, &[], &call.method);
                let asker = value_of(place);
                Node::new(Type::Bool, at, move |f| ExprKind::IsWaiting(asker.boxed(f)))
            }
            "take" if place.temporary.is_none() => {
                self.fixed_arguments(&call.args, &[], &call.method);
                self.require_mutable(&place);
                Node::new(ty, at, move |f| ExprKind::TakeAsker(place.finish(f)))
            }
            _ => self.refuse_method(call, &ty, at),
        }
    }

    fn timer_method(&mut self, mut place: PlaceNode, call: &ExprMethodCall, at: At) -> Node {
        place.bare = false;
        match call.method.to_string().as_str() {
            "is_set" => {
                self.fixed_arguments(&call.args, &[], &call.method);
                let timer = value_of(place);
                Node::new(Type::Bool, at, move |f| ExprKind::IsSet(timer.boxed(f)))
            }
            "cancel" if place.temporary.is_none() => {
                self.fixed_arguments(&call.args, &[], &call.method);
                self.require_mutable(&place);
                Node::new(Type::Unit, at, move |f| {
                    let taken = ir::Expr::new(Ty::Timer, at.start, ExprKind::TakeAsker(place.finish(f)));
                    ExprKind::Block(Block { statements: vec![Statement::Expr(taken)], value: None, ty: Ty::Unit })
                })
            }
            _ => self.refuse_method(call, &Type::Timer, at),
        }
    }

    fn refuse_method(&mut self, call: &ExprMethodCall, ty: &Type, at: At) -> Node {
        let name = call.method.to_string();
        let found = self.world.quoted(&self.vars, ty);
        let advice = refuse::method(&name);
        let kind = self.vars.kind(ty);
        let message = match ty {
            Type::Builtin(BuiltinType::Option | BuiltinType::Result, _)
                if ["unwrap", "expect"].contains(&name.as_str()) =>
            {
                let variant = if matches!(ty, Type::Builtin(BuiltinType::Option, _)) { "Some" } else { "Ok" };
                format!(
                    "`{name}` is not supported: write `let {variant}(value) = .. else {{ .. }}`, or `unwrap_or(..)`"
                )
            }
            Type::Builtin(BuiltinType::Option, _) => {
                format!("`{name}`: `Option` supports {OF_OPTIONS}; for anything else, write a `match` or `if let`")
            }
            Type::Builtin(BuiltinType::Result, _) => {
                format!("`{name}`: `Result` supports {OF_RESULTS}; for anything else, write a `match` or `if let`")
            }
            _ if let Some((sequence, _)) = Sequence::of(ty) => match refuse::sequence_method(sequence, &name) {
                Some(advice) => format!("`{name}`: {advice}"),
                None if !advice.is_empty() => format!("`{name}`: {advice}"),
                None => format!("{found} has no method `{name}`: the supported methods are {}", sequence.methods()),
            },
            Type::Builtin(BuiltinType::Text(_), _) => {
                "a `Text` has `len()`, `is_empty()`, `push_str(text)`, `byte(i)`, `padded_bytes()` and `set_bytes(bytes)`, and is \
                 compared with `==`"
                    .to_owned()
            }
            Type::Builtin(BuiltinType::String, _) if name != "clone" => strings::METHODS.to_owned(),
            Type::Var(_) if advice.is_empty() => {
                format!("cannot infer the type: annotate it, as in `5u32.{name}(..)` or `let x: u32 = ..`")
            }
            _ if !advice.is_empty() => format!("`{name}`: {advice}"),
            Type::Int(int) if int.is_signed() && name == "is_power_of_two" => {
                let receiver = advice::cast(&call.receiver, unsigned(*int).name());
                format!("`{name}` requires an unsigned integer: write `{receiver}.{name}()`")
            }
            Type::Int(_)
                if matches!(name.as_str(), "abs" | "signum" | "is_negative" | "is_positive" | "unsigned_abs") =>
            {
                format!("{found} has no negative values: remove `{name}`")
            }
            Type::Int(_) | Type::Float(_) => {
                format!("{found} has no method `{name}`: the supported methods are {}", builtins::method_names(kind))
            }
            Type::ActorId => {
                "an `ActorId` has `key()`, `type_id()`, `group()` and `member()`, and is compared with `==`".to_owned()
            }
            Type::Bool => "a `bool` has `then_some(value)` and `then(|| value)`".to_owned(),
            Type::Timer => "a `Timer` has `is_set()`, and in a field or a `let mut` also `cancel()`".to_owned(),
            Type::Asker(_) => "an `Asker` has `is_waiting()`, and in a field or a `let mut` also `take()`".to_owned(),
            Type::Struct(id) => self.no_such_method(Named::Struct(*id), &name),
            Type::Enum(id) => self.no_such_method(Named::Enum(*id), &name),
            _ => format!("{found} has no methods"),
        };
        self.error(&call.method, message);
        self.check_anyway(&call.args);
        Node::error(at)
    }

    fn no_such_method(&self, owner: Named, name: &str) -> String {
        let owner_name = self.world.name_of(owner);
        let there_are = self.world.methods_of(owner);
        let known = if there_are.is_empty() { String::new() } else { format!(" (there are {})", there_are.join(", ")) };
        format!("no method `{name}` in `{owner_name}`{known}: write it in `impl {owner_name} {{ .. }}`")
    }
}

fn is_number(literal: &syn::Lit) -> bool {
    matches!(literal, syn::Lit::Int(_) | syn::Lit::Float(_) | syn::Lit::Byte(_) | syn::Lit::Bool(_))
}
