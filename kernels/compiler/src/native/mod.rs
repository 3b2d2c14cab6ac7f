//! The native back end, which emits an actor module as Rust.
//!
//! The output resembles hand-written code: plain types with the C layout, plain functions, and a unit struct `Actor` that ties them
//! to the runtime. Identifiers and expressions keep the spans of the user's tokens. So errors that only rustc finds (an unassigned
//! local, a wrong field of another actor's message, conflicting borrows) are reported where the user wrote them.

mod code;
mod types;

pub use code::line;
pub use types::about;

use proc_macro2::{Ident, Literal, TokenStream};
use quote::{format_ident, quote, quote_spanned};

use crate::front::shared;
use crate::ir::{Former, FormerType, Function, KeyType, Module, ParamKind, Pass, Ty};
use crate::undo::{Plan, Target};
use crate::{cuda, large, layout};

/// Emits an actor module as Rust. Two of its constants contain the module's CUDA C++.
pub fn emit(module: &Module) -> TokenStream {
    let Module { ident, vis, docs, .. } = module;
    let (types, default_state) = (types::emit(module), types::default_state(module, module.state));
    let plan = Plan::of_actor(module, Target::Native);
    let functions = code::emit(module, &plan);
    let actor = actor(module, &plan);
    let foreign = foreign(module);
    let (allowed, shared) = (allowed(), &module.shared);
    let answers = answers(&format_ident!("{}", shared::MACRO), &quote!(()));
    let formers = module.formers.iter().map(former);
    quote! {
        #(#docs)*
        #allowed
        #vis mod #ident {
            #(use #shared::*;)*
            #types
            #default_state
            #functions
            #actor
            #foreign
            #(#formers)*
            #answers
            pub(crate) use ringhold_shared;
        }
    }
}

/// A former version as Rust: its types, and its functions as they are written.
fn former(former: &Former) -> TokenStream {
    let (Module { ident, vis, docs, .. }, code) = (&former.module, &former.code);
    let (types, allowed) = (types::emit(&former.module), allowed());
    // Keep a `Default` that the version's own code defines.
    let has_default = code.iter().any(|item| syn::parse2(item.clone()).is_ok_and(|item| is_default_of_state(&item)));
    let state = former.state.as_ref().filter(|_| !has_default).and_then(|state| {
        former.module.structs.iter().position(|definition| definition.ident == state.ident && !definition.shared)
    });
    let default_state = state.map(|state| types::default_state(&former.module, state));
    quote! {
        #(#docs)*
        #allowed
        #[allow(dead_code)]
        #vis mod #ident {
            use super::*;
            #types
            #default_state
            #(#code)*
        }
    }
}

fn is_default_of_state(item: &syn::ItemImpl) -> bool {
    let is = |path: &syn::Path, name: &str| path.segments.last().is_some_and(|last| last.ident == name);
    item.trait_.as_ref().is_some_and(|(path, _)| is(path, "Default"))
        && matches!(&*item.self_ty, syn::Type::Path(of) if is(&of.path, "State"))
}

/// The type's former versions, for the registry.
fn formers(module: &Module) -> TokenStream {
    let part = |at: usize, name: &str, of: fn(&Former) -> &Option<FormerType>, now: &Ident| {
        let FormerType { ident, function } = of(&module.formers[at]).as_ref()?;
        let old = &module.formers[at].module.ident;
        let next = module.formers[at + 1..].iter().find(|later| of(later).is_some());
        let next = next.map_or(quote!(#now), |later| {
            let later = &later.module.ident;
            quote!(#later::#ident)
        });
        let method = format_ident!("{name}");
        let function = match function {
            Some(function) => quote_spanned!(function.span()=> ::core::option::Option::Some(#old::#function)),
            None => quote!(::core::option::Option::None),
        };
        Some(quote!(.#method::<#old::#ident, #next>(#function)))
    };
    let formers = (0..module.formers.len()).map(|at| {
        let version = module.formers[at].version;
        let state = part(at, "state", |of| &of.state, &module.structs[module.state].ident);
        let message = part(at, "message", |of| &of.message, &module.enums[module.message].ident);
        let reply = part(at, "reply", |of| &of.reply, &module.enums[module.reply].ident);
        let key = module.formers[at].key.map(types::key_type).map(|key| quote!(.key(#key)));
        let retired = module.formers[at].is_retired.then(|| quote!(.retired()));
        quote!(::ringhold::rt::Former::new(#version) #retired #key #state #message #reply)
    });
    quote! {
        fn formers() -> ::std::vec::Vec<::ringhold::rt::Former> {
            ::std::vec::Vec::from([#(#formers),*])
        }
    }
}

/// Emits a shared module as Rust, with the macro that passes its tokens to the actors that use it. `item` are those tokens.
pub fn emit_shared(module: &Module, item: &TokenStream) -> TokenStream {
    let Module { ident, vis, docs, .. } = module;
    let (types, functions, allowed) = (types::emit(module), code::emit(module, &Plan::of_shared(module)), allowed());
    // From another crate a macro is found only if it is exported, and then its name is the crate's.
    let name = format_ident!("ringhold_shared_{}_{:08x}", plain_name(ident), type_number(&item.to_string()));
    let answers = answers(&name, &quote!({ #item }));
    let (export, reach) = match vis {
        syn::Visibility::Public(_) => (quote!(#[macro_export]), quote!(pub)),
        _ => (quote!(), quote!(pub(crate))),
    };
    quote! {
        #(#docs)*
        #allowed
        #vis mod #ident {
            #types
            #functions
            #export
            #answers
            #[doc(hidden)]
            #reach use #name as ringhold_shared;
        }
    }
}

/// The macro that answers an actor's module that uses this one: see `front::shared`.
fn answers(name: &Ident, answer: &TokenStream) -> TokenStream {
    quote! {
        #[doc(hidden)]
        macro_rules! #name {
            ($($rest:tt)*) => { ::ringhold::rt::with_shared! { #answer $($rest)* } };
        }
    }
}

fn allowed() -> TokenStream {
    quote! {
        #[allow(
            unused_parens, unused_braces, unused_labels, unused_imports, unused_macros, unreachable_code, unreachable_patterns,
            redundant_semicolons, while_true, unsafe_code, clippy::all, clippy::pedantic, clippy::nursery,
            clippy::restriction
        )]
    }
}

/// Returns the id of an actor type. The generated code asserts that it equals `TypeId::of`.
pub(crate) fn type_number(name: &str) -> u32 {
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    ((hash ^ (hash >> 32)) as u32).max(1)
}

fn actor(module: &Module, plan: &Plan) -> TokenStream {
    let Module { name, threads_per_actor, .. } = module;
    let module_name = plain_name(&module.ident);
    let state = &module.structs[module.state].ident;
    let message = &module.enums[module.message].ident;
    let reply = &module.enums[module.reply].ident;
    let handle = &module.functions[module.handle];
    let undoes_effects = plan.undoes_effects;
    let defers = module.defers().then(|| {
        quote!(
            const DEFERS: bool = true;
        )
    });
    let call = call_of_handle(module, handle, plan);
    let about = types::about(&module.docs);
    let source = cuda::emit(module);
    let (cuda_types, cuda_functions) = (source.types, source.functions);
    let (stack_bytes, slot_spare_bytes) = (large::stack_bytes(module) as usize, source.slot_spare_bytes as usize);
    let number = Literal::u32_suffixed(type_number(name));
    let emits = module.emits().then(|| {
        quote!(
            const EMITS: bool = true;
        )
    });
    let receivers = module.receivers();
    let receivers = (!receivers.is_empty()).then(|| {
        let actors = receivers.iter().map(|receiver| match receiver {
            Some(foreign) => {
                let path = &module.foreign[*foreign].path;
                quote!(#path::Actor)
            }
            None => quote!(Self),
        });
        quote!(const RECEIVERS: &'static [::ringhold::rt::TypeId] = &[#(<#actors as ::ringhold::rt::Actor>::TYPE),*];)
    });
    let log_lines = (!module.log_lines.is_empty()).then(|| {
        let lines = &module.log_lines;
        quote!(const LOG_LINES: &'static [&'static str] = &[#(#lines),*];)
    });
    let checks = module.checks.iter().map(|check| {
        let crate::faults::Check { line, number, cause, .. } = check;
        let tag = check.tag();
        quote!(::ringhold::rt::Check { site: ::ringhold::rt::Site { line: #line, check: #number }, tag: #tag, cause: #cause })
    });
    let version = (module.version > 1).then(|| {
        let version = module.version;
        quote!(const VERSION: u32 = #version;)
    });
    let formers = (!module.formers.is_empty()).then(|| formers(module));
    let (key, id) = (types::key_type(module.key), id_function(module.key));
    let unless_cancelled = layout::messages_have_timers(module).then(|| {
        quote! {
            if ::ringhold::rt::timer::is_cancelled(state, &message) {
                return ::core::result::Result::Ok(());
            }
            ::ringhold::rt::timer::resume(state, &message);
        }
    });
    quote! {
        /// The actor type of this module, for the registry, the client and the device.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Actor;

        impl ::ringhold::rt::Actor for Actor {
            type State = #state;
            type Message = #message;
            type Reply = #reply;
            const NAME: &'static str = #name;
            const KEY: ::ringhold::rt::KeyType = #key;
            const MODULE: &'static str = #module_name;
            const UNDOES_EFFECTS: bool = #undoes_effects;
            const THREADS_PER_ACTOR: u32 = #threads_per_actor;
            const STACK_BYTES: usize = #stack_bytes;
            const CUDA_SPARE_BYTES: usize = #slot_spare_bytes;
            #defers
            #emits
            #receivers
            #log_lines
            const CHECKS: &'static [::ringhold::rt::Check] = &[#(#checks),*];
            #version
            const CUDA_TYPES: &'static str = #cuda_types;
            const CUDA_FUNCTIONS: &'static str = #cuda_functions;

            fn schema() -> ::ringhold::rt::schema::Schema {
                ::ringhold::rt::schema::Schema {
                    name: ::std::string::String::from(#name),
                    about: ::std::string::String::from(#about),
                    threads_per_actor: #threads_per_actor,
                    state: <#state as ::ringhold::rt::Plain>::describe(),
                    message: <#message as ::ringhold::rt::Plain>::describe(),
                    reply: <#reply as ::ringhold::rt::Plain>::describe(),
                }
                .with_key(#key)
            }

            #formers

            #[inline(always)]
            fn handle(
                state: &mut #state,
                message: #message,
                ctx: &mut ::ringhold::rt::Context<'_>,
            ) -> ::ringhold::rt::Handled {
                #unless_cancelled
                #call
            }
        }

        // The device's C++ holds this number; it was worked out by the macro.
        const _: () = assert!(<Actor as ::ringhold::rt::Actor>::TYPE.0 == #number);

        impl ::ringhold::rt::MessageOf for #message {
            type Actor = Actor;
        }

        #id
    }
}

/// Emits the function `id`, for programs and tests.
fn id_function(key: KeyType) -> TokenStream {
    if key.bytes() == 0 {
        return quote! {
            /// Returns the id of this type's actor with this key.
            #[inline]
            pub fn id(key: impl ::core::convert::Into<::ringhold::rt::Key>) -> ::ringhold::rt::ActorId {
                ::ringhold::rt::ActorId::new(<Actor as ::ringhold::rt::Actor>::TYPE, ::core::convert::Into::into(key))
            }
        };
    }
    quote! {
        /// Returns the id of this type's actor with this key. An id holds only the key's hash.
        ///
        /// # Panics
        /// If the text is not a key of this type.
        pub fn id(key: impl ::ringhold::rt::AsKey) -> ::ringhold::rt::ActorId {
            let full = ::ringhold::rt::FullKey::of::<Actor, _>(key).expect("invalid key");
            ::ringhold::rt::ActorId::new(<Actor as ::ringhold::rt::Actor>::TYPE, full.key)
        }
    }
}

/// Emits the call of the user's `handle` from the trait's method, and the code that undoes it after a fault.
fn call_of_handle(module: &Module, handle: &Function, plan: &Plan) -> TokenStream {
    let arguments = handle.params.iter().map(|param| {
        let ty = &handle.locals[param.local.0].ty;
        match (param.kind, param.pass) {
            (ParamKind::Context, _) => quote!(ctx),
            (ParamKind::Plain, Pass::RefMut) if *ty == Ty::Struct(module.state) => quote!(state),
            (ParamKind::Plain, Pass::Ref) if *ty == Ty::Struct(module.state) => quote!(&*state),
            (ParamKind::Plain, Pass::Ref) => quote!(&message),
            (ParamKind::Plain, _) => quote!(message),
        }
    });
    let ident = &handle.ident;
    if !handle.can_fault {
        return quote! {
            #ident(#(#arguments),*);
            ::core::result::Result::Ok(())
        };
    }
    let call = if plan.has_twin(module.handle) {
        let (twin, journal) = (code::twin_name(handle), code::journal());
        // SAFETY: the twin saves a place before it writes it, except for the kept fields, which are restored below.
        quote!(unsafe { ctx.journaled(state, |state, ctx, #journal| #twin(#(#arguments,)* #journal)) })
    } else {
        quote!(#ident(#(#arguments),*))
    };
    let places = plan.kept.iter().map(|kept| {
        let fields = &kept.fields;
        quote!((*state)#(.#fields)*)
    });
    let places: Vec<_> = places.collect();
    let names: Vec<_> = (0..places.len()).map(|number| format_ident!("__kept_{number}")).collect();
    let fail_timers =
        layout::messages_have_timers(module).then(|| quote!(::ringhold::rt::timer::fail(state, &message);));
    quote! {
        #(let #names = #places;)*
        let __handled = #call;
        if let ::core::result::Result::Err(__abort) = __handled {
            #(#places = #names;)*
            #fail_timers
            return ::core::result::Result::Err(ctx.abort(__abort, <Self as ::ringhold::rt::Actor>::CHECKS));
        }
        ::core::result::Result::Ok(())
    }
}

/// The device's C++ calls another actor's types by the last segment of the path in `use`: it must be the
/// module's own name, and not that of a re-export.
fn foreign(module: &Module) -> TokenStream {
    let asserts = module.foreign.iter().map(|foreign| {
        let path = &foreign.path;
        let segment = path.segments.last().map(|segment| plain_name(&segment.ident)).unwrap_or_default();
        let complaint =
            format!("`{segment}` is not the actor module's own name: `use` it from where it is defined, by that name");
        quote_spanned! {foreign.ident.span()=>
            const _: () = assert!(
                ::ringhold::rt::arith::same_text(<#path::Actor as ::ringhold::rt::Actor>::MODULE, #segment),
                #complaint
            );
        }
    });
    quote!(#(#asserts)*)
}

/// An identifier's text without `r#`.
pub fn plain_name(ident: &Ident) -> String {
    let text = ident.to_string();
    text.strip_prefix("r#").map(str::to_owned).unwrap_or(text)
}
