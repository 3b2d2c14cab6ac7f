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
    match with_capacities(front::compile_shared(item.clone())) {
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
    match with_capacities(front::compile(attribute, item.clone(), shared::used(known), Arithmetic::Strict)) {
        Ok(module) => native::emit(&module),
        Err(refusal) => report(&item, refusal, native::emit),
    }
}

/// Refuses a module with a type that grows.
fn with_capacities(compiled: Result<ir::Module, Refusal>) -> Result<ir::Module, Refusal> {
    let grows_at =
        |module: &ir::Module| module.grows_at.or(module.formers.iter().find_map(|former| former.module.grows_at));
    let rule = "a type without a capacity needs a source file: write `Text<32>`, `Ring<u32, 16>`, `Map<u64, u32, 16>` or `Set<u64, 16>`";
    match compiled {
        Ok(module) => grows_at(&module).map_or(Ok(module), |at| Err((syn::Error::new(at, rule), None))),
        Err((errors, outline)) => Err((errors, outline.filter(|outline| grows_at(outline).is_none()))),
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
