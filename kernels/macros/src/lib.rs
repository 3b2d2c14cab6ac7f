//! `#[ringhold::actor]`: one Rust module as an actor type, for the CPU and for CUDA.
//!
//! `front` checks the module and types it, giving the `ir`; `native` writes that as Rust, `cuda` as C++.

mod cuda;
mod faults;
mod front;
mod ir;
mod large;
mod layout;
mod native;
mod undo;
mod walk;

use proc_macro::TokenStream;

/// Makes the module an actor type.
#[proc_macro_attribute]
pub fn actor(attribute: TokenStream, item: TokenStream) -> TokenStream {
    let (attribute, item) = (attribute.into(), item.into());
    let wanted = front::shared::wanted(&item);
    actor_with(attribute, item, proc_macro2::TokenStream::new(), &wanted)
}

/// Makes the module's types, constants and functions available to actors, beside the host's code.
#[proc_macro_attribute]
pub fn shared(_: TokenStream, item: TokenStream) -> TokenStream {
    let item = proc_macro2::TokenStream::from(item);
    match front::compile_shared(item.clone()) {
        Ok(module) => native::emit_shared(&module, &item).into(),
        Err(refusal) => refused(&item, refusal, |outline| native::emit_shared(outline, &item)).into(),
    }
}

/// What a shared module's macro calls, with its tokens before what it was given.
#[doc(hidden)]
#[proc_macro]
pub fn with_shared(input: TokenStream) -> TokenStream {
    let front::shared::Answer { attribute, item, known, wanted } = front::shared::answer(input.into());
    actor_with(attribute, item, known, &wanted)
}

fn actor_with(
    attribute: proc_macro2::TokenStream,
    item: proc_macro2::TokenStream,
    known: proc_macro2::TokenStream,
    wanted: &[syn::Path],
) -> TokenStream {
    if !wanted.is_empty() {
        return front::shared::ask(&attribute, &item, &known, wanted).into();
    }
    match front::compile(attribute, item.clone(), front::shared::used(known)) {
        Ok(module) => native::emit(&module).into(),
        Err(refusal) => refused(&item, refusal, native::emit).into(),
    }
}

/// Returns the errors, and a stub module with the items that the rest of the program uses, so that rustc reports no follow-up
/// errors.
fn refused(
    item: &proc_macro2::TokenStream,
    (errors, outline): (syn::Error, Option<Box<ir::Module>>),
    emit: impl Fn(&ir::Module) -> proc_macro2::TokenStream,
) -> proc_macro2::TokenStream {
    let errors = errors.into_compile_error();
    let module = match outline {
        Some(module) => Some(emit(&module)),
        None => syn::parse2::<syn::ItemMod>(item.clone()).ok().map(|module| {
            let (vis, ident) = (module.vis, module.ident);
            quote::quote!(#vis mod #ident {})
        }),
    };
    quote::quote!(#errors #module)
}
