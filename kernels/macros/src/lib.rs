//! The attributes `#[ringhold::actor]` and `#[ringhold::shared]`. They only pass their tokens to [`ringhold_compiler::expand`].

#![deny(missing_docs)]

use proc_macro::TokenStream;
use ringhold_compiler::expand;

/// Compiles a module to an actor type that runs on CPUs and GPUs.
///
/// The module defines `pub struct State`, `pub enum Message`, optionally `pub enum Reply`, and
/// `pub fn handle(state: &mut State, message: Message, ctx: &mut Context)`. The macro adds the type `Actor`, which you register
/// and send messages to.
///
/// | option | meaning | default |
/// |---|---|---|
/// | `name = "…"` | the registered name of the type | the module's name |
/// | `version = N` | the version of the state, messages and replies | 1 |
/// | `threads_per_actor = N` | how many GPU threads run one handler | 1 |
#[proc_macro_attribute]
pub fn actor(attribute: TokenStream, item: TokenStream) -> TokenStream {
    expand::actor(attribute.into(), item.into()).into()
}

/// Makes a module's types, constants and functions available both to actors and to ordinary Rust code.
#[proc_macro_attribute]
pub fn shared(_: TokenStream, item: TokenStream) -> TokenStream {
    expand::shared(item.into()).into()
}

/// Continues the expansion of an actor that uses a shared module. Only generated code calls it.
#[doc(hidden)]
#[proc_macro]
pub fn with_shared(input: TokenStream) -> TokenStream {
    expand::with_shared(input.into()).into()
}
