//! Keys that share a shard: `Key::near(group, member)`, and `group()` and `member()` of an id.
//!
//! The arithmetic is that of `Key` in `kernels/actor/src/id/mod.rs`, and a test there compares the two.

use proc_macro2::Ident;
use quote::quote_spanned;
use syn::{ExprCall, ExprMethodCall};

use super::body::Checker;
use super::errors::At;
use super::inline::Expansion;
use super::tree::Node;

impl Checker<'_, '_> {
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
