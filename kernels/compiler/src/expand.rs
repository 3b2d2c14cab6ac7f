//! The expansions of the procedural macros. Errors become `compile_error!` calls in the output.

use proc_macro2::TokenStream;
use quote::quote;

use crate::front::{self, Refusal, shared};
use crate::overflow::Arithmetic;
use crate::{ir, native};

/// Expands `#[ringhold::actor(attribute)]` on the module `item`.
pub fn actor(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let wanted = shared::wanted(&item);
    continue_actor(attribute, item, TokenStream::new(), &wanted)
}

/// Expands `#[ringhold::shared]` on the module `item`.
pub fn shared(item: TokenStream) -> TokenStream {
    match front::compile_shared(item.clone()) {
        Ok(module) => native::emit_shared(&module, &item),
        Err(refusal) => report(&item, refusal, |outline| native::emit_shared(outline, &item)),
    }
}

/// Continues the expansion of an actor, after the macro of a module that it uses has added that module's tokens.
///
/// # Panics
/// If `input` does not come from such a macro.
pub fn with_shared(input: TokenStream) -> TokenStream {
    let shared::Answer { attribute, item, known, wanted } = shared::answer(input);
    continue_actor(attribute, item, known, &wanted)
}

/// Requests the tokens of the next module in `wanted`, or compiles the actor if none is left.
fn continue_actor(attribute: TokenStream, item: TokenStream, known: TokenStream, wanted: &[syn::Path]) -> TokenStream {
    if !wanted.is_empty() {
        return shared::ask(&attribute, &item, &known, wanted);
    }
    match front::compile(attribute, item.clone(), shared::used(known), Arithmetic::Strict) {
        Ok(module) => native::emit(&module),
        Err(refusal) => report(&item, refusal, native::emit),
    }
}

/// Returns the errors, and a stub module with the items that the rest of the program uses, so that rustc reports no follow-up
/// errors.
fn report(item: &TokenStream, (errors, outline): Refusal, emit: impl Fn(&ir::Module) -> TokenStream) -> TokenStream {
    let errors = errors.into_compile_error();
    let module = match outline {
        Some(module) => Some(emit(&module)),
        None => syn::parse2::<syn::ItemMod>(item.clone()).ok().map(|module| {
            let (vis, ident) = (module.vis, module.ident);
            quote!(#vis mod #ident {})
        }),
    };
    quote!(#errors #module)
}
