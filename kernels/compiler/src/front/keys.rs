//! Keys: their declared type, `id(key)`, `ctx.key()`, and keys that share a shard.
//!
//! The arithmetic of `Key::near`, `group()` and `member()` is that of `Key` in `kernels/actor/src/id/mod.rs`, and a test there compares the two.

use proc_macro2::Ident;
use quote::quote_spanned;
use syn::{Expr, ExprCall, ExprLit, ExprMethodCall, Lit};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::calls::Arguments;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::Node;
use super::world::World;
use crate::ir::{self, BuiltinType, ExprKind, Int, KeyType, Ty};

const KEY_TYPES: &str = "a key is a `u64`, a `Uuid`, or a `Text<N>` of 1 to 255 bytes";

impl World<'_> {
    /// Resolves the declared type of keys.
    pub fn key_type(&self, ty: &syn::Type) -> KeyType {
        match self.ty(ty, None) {
            Type::Int(Int::U64) => KeyType::U64,
            Type::Builtin(BuiltinType::Text(capacity @ 1..=255), _) => KeyType::Text(capacity as u8),
            Type::Builtin(BuiltinType::Uuid, _) => KeyType::Uuid,
            Type::Error => KeyType::Untyped,
            _ => {
                self.errors.at(ty, format!("invalid type of keys: {KEY_TYPES}"));
                KeyType::Untyped
            }
        }
    }
}

impl Checker<'_, '_> {
    /// Checks `ctx.key()`.
    pub fn own_key(&mut self, at: At) -> Node {
        let text = match self.world.key {
            KeyType::Text(capacity) => BuiltinType::Text(capacity.into()),
            KeyType::Uuid => BuiltinType::Uuid,
            KeyType::Untyped | KeyType::U64 => {
                let id = ir::Expr::new(Ty::ActorId, at.start, ExprKind::CtxId);
                return Node::new(Type::Int(Int::U64), at, move |_| ExprKind::IdKey(Box::new(id)));
            }
        };
        Node::new(Type::Builtin(text, Vec::new()), at, |_| ExprKind::CtxKey)
    }

    /// Checks the receiver of a message, which is the only place for `id(key)` with a `Text` or a `Uuid`.
    pub fn addressee(&mut self, e: &Expr) -> Node {
        if let Expr::Call(call) = under_parentheses(e)
            && call.args.len() == 1
            && let Expr::Path(function) = &*call.func
            && function.path.segments.iter().all(|segment| segment.arguments.is_empty())
        {
            let segments: Vec<&Ident> = function.path.segments.iter().map(|segment| &segment.ident).collect();
            match segments[..] {
                [name] if name == "id" && self.find(name).is_none() => {
                    return self.make_id(None, &call.args, At::of(e), true);
                }
                [module, name] if name == "id" && self.world.foreign_named(module).is_some() => {
                    return self.make_id(self.world.foreign_named(module), &call.args, At::of(e), true);
                }
                _ => {}
            }
        }
        self.expect(e, &Type::ActorId)
    }

    /// Checks `id(key)`. Whether the key has the type that the actor declares is left to rustc, which knows other modules too.
    pub fn make_id(&mut self, foreign: Option<usize>, arguments: &Arguments, at: At, is_receiver: bool) -> Node {
        if !self.has_count(arguments, &["key"], &"id") {
            self.check_anyway(arguments);
            return Node::error(at).retyped(Type::ActorId);
        }
        let (e, number) = (&arguments[0], Type::Int(Int::U64));
        let key = match under_parentheses(e) {
            Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => {
                self.expect(e, &Type::Builtin(BuiltinType::Text(text.value().len() as u32), Vec::new()))
            }
            _ => self.expr(e, Hint::Is(&number)),
        };
        match self.vars.shallow(&key.ty) {
            Type::Builtin(BuiltinType::Text(_) | BuiltinType::Uuid, _) if !is_receiver => self.error(
                &at,
                "an `ActorId` cannot hold a `Text` or `Uuid` key: keep the key itself, and write `ctx.send(id(key), ..)`",
            ),
            Type::Builtin(BuiltinType::Text(1..=255) | BuiltinType::Uuid, _) => {}
            Type::Builtin(BuiltinType::Text(_), _) => self.error(e, format!("invalid key: {KEY_TYPES}")),
            Type::Builtin(BuiltinType::String, _) => self.error(
                e,
                "a key has a capacity: copy this `String` into the receiver's type of `Text` with `push_str`",
            ),
            Type::Never => self.error(e, "this expression never produces a value: write it as a separate statement"),
            _ => self.coerce(&key.ty, e, &number),
        }
        Node::new(Type::ActorId, at, move |f| ExprKind::MakeId { foreign, key: key.boxed(f) })
    }

    /// Checks a function of `Key`.
    pub fn key_function(&mut self, name: &Ident, call: &ExprCall, at: At) -> Node {
        if name != "near" || call.args.len() != 2 {
            let rule = "keys are `u64`s in a handler: write the number, or `Key::near(group, member)` for keys that share a shard";
            self.error(&call.func, rule);
            return Node::error(at);
        }
        let mut expansion = Expansion::new(name, at);
        self.name_u32(&mut expansion, "__group", &call.args[0]);
        self.name_u32(&mut expansion, "__member", &call.args[1]);
        let code = quote_spanned! {name.span()=> {
            let __mixed = (((__group * 0x9e37_79b1) as u64) << 32 | __member as u64) * 0x96de_1b17_3f11_9089;
            let __half = (__mixed ^ __mixed >> 29 ^ __mixed >> 58) * 0xf1de_83e1_9937_733d;
            __half ^ __half >> 32
        }};
        self.expand(expansion, code)
    }

    /// Checks `id.group()` or `id.member()`.
    pub fn key_part(&mut self, id: Node, call: &ExprMethodCall, at: At) -> Node {
        let span = call.method.span();
        if !self.takes(call, 0, "nothing") {
            return Node::error(at);
        }
        let mut expansion = Expansion::new(&call.method, at);
        self.name(&mut expansion, "__id", id);
        let part = match call.method == "group" {
            true => quote_spanned!(span=> (__mixed >> 32) as u32 * 0x0e8b_2f51),
            false => quote_spanned!(span=> __mixed as u32),
        };
        let code = quote_spanned! {span=> {
            let __half = (__id.key() ^ __id.key() >> 32) * 0x9e37_79b9_7f4a_7c15;
            let __mixed = (__half ^ __half >> 29) * 0xbf58_476d_1ce4_e5b9;
            #part
        }};
        self.expand(expansion, code)
    }
}
