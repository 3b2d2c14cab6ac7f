//! The types of a module as Rust: declarations, layout assertions, reading, writing and describing.

use proc_macro2::{Ident, Literal, TokenStream};
use quote::{ToTokens, format_ident, quote};

use super::plain_name;
use crate::ir::{BuiltinType, Enum, Field, Int, KeyType, Module, Struct, Ty, Variant};
use crate::layout::{self, Fields};

pub fn emit(module: &Module) -> TokenStream {
    let consts = module.consts.iter().map(|constant| {
        let (docs, vis, ident, ty) = (&constant.docs, &constant.vis, &constant.ident, ty(module, &constant.ty));
        let value = super::code::constant(module, &constant.value);
        // Uses of a constant are folded, so rustc cannot see them.
        quote!(#(#docs)* #[allow(dead_code)] #vis const #ident: #ty = #value;)
    });
    let own = |made: Option<BuiltinType>, shared: bool| made.is_none() && !shared;
    let structs = (0..module.structs.len()).filter(|id| own(module.structs[*id].made, module.structs[*id].shared));
    let structs = structs.map(|id| struct_type(module, id));
    let enums = (0..module.enums.len()).filter(|id| own(module.enums[*id].made, module.enums[*id].shared));
    let enums = enums.map(|id| enum_type(module, id));
    quote!(#(#consts)* #(#structs)* #(#enums)*)
}

/// Emits `Default` for the state, which returns the state of a new actor.
pub fn default_state(module: &Module, id: usize) -> TokenStream {
    let state = &module.structs[id].ident;
    let initial = if layout::has_defaults(module, &Ty::Struct(id)) {
        quote! {
            let mut state = ::core::mem::MaybeUninit::uninit();
            // SAFETY: the call initializes the state.
            unsafe {
                ::ringhold::rt::write_initial(state.as_mut_ptr());
                state.assume_init()
            }
        }
    } else if layout::is_c(module, &Ty::Struct(id)) {
        quote! {
            // SAFETY: zero bytes are a valid value of every type that has the C layout.
            unsafe { ::core::mem::zeroed() }
        }
    } else {
        quote!(<Self as ::ringhold::rt::Plain>::zeros())
    };
    quote! {
        impl ::core::default::Default for #state {
            /// Returns the state of a new actor.
            #[inline]
            fn default() -> Self {
                #initial
            }
        }
    }
}

pub fn ty(module: &Module, of: &Ty) -> TokenStream {
    match of {
        Ty::Unit => quote!(()),
        Ty::Never => quote!(!),
        Ty::Bool => quote!(bool),
        Ty::Int(int) => int_ident(*int).into_token_stream(),
        Ty::Float(float) => format_ident!("{}", float.name()).into_token_stream(),
        Ty::ActorId => quote!(::ringhold::rt::ActorId),
        Ty::Timer => quote!(::ringhold::rt::Timer),
        Ty::Asker(None) => quote!(::ringhold::rt::Asker<Actor>),
        Ty::Asker(Some(foreign)) => {
            let path = &module.foreign[*foreign].path;
            quote!(::ringhold::rt::Asker<#path::Actor>)
        }
        Ty::Array(item, length) => {
            let (item, length) = (ty(module, item), Literal::u32_unsuffixed(*length));
            quote!([#item; #length])
        }
        Ty::Struct(id) => match &module.structs[*id] {
            Struct { made: Some(BuiltinType::Text(length)), .. } => {
                let length = Literal::u32_unsuffixed(*length);
                quote!(::ringhold::rt::Text<#length>)
            }
            Struct {
                made:
                    Some(made @ (BuiltinType::Ring(capacity) | BuiltinType::Map(capacity) | BuiltinType::Set(capacity))),
                fields,
                ..
            } => {
                let held = fields.iter().filter_map(|field| match &field.ty {
                    Ty::Array(item, _) => Some(ty(module, item)),
                    _ => None,
                });
                let (name, capacity) = (bounded(*made), Literal::u32_unsuffixed(*capacity));
                quote!(#name<#(#held,)* #capacity>)
            }
            Struct { made: Some(BuiltinType::Uuid), .. } => quote!(::ringhold::rt::Uuid),
            Struct { made: Some(BuiltinType::Timestamp), .. } => quote!(::ringhold::rt::Timestamp),
            Struct { made: Some(BuiltinType::Duration), .. } => quote!(::ringhold::rt::Duration),
            Struct { made: Some(BuiltinType::Date), .. } => quote!(::ringhold::rt::Date),
            Struct { made: Some(BuiltinType::Decimal), .. } => quote!(::ringhold::rt::Decimal),
            Struct { made: Some(_), fields, .. } => {
                let items = fields.iter().map(|field| ty(module, &field.ty));
                quote!((#(#items,)*))
            }
            Struct { ident, .. } => ident.to_token_stream(),
        },
        Ty::Enum(id) => match &module.enums[*id] {
            Enum { made: Some(made), variants, .. } => {
                let held = |variant: &Variant| variant.fields.first().map_or(quote!(()), |field| ty(module, &field.ty));
                match made {
                    BuiltinType::Option => {
                        let some = held(&variants[1]);
                        quote!(::core::option::Option<#some>)
                    }
                    _ => {
                        let (ok, err) = (held(&variants[0]), held(&variants[1]));
                        quote!(::core::result::Result<#ok, #err>)
                    }
                }
            }
            Enum { ident, .. } => ident.to_token_stream(),
        },
        Ty::Ref(to, mutable) => {
            let (to, mutable) = (ty(module, to), mutable.then(|| quote!(mut)));
            quote!(&#mutable #to)
        }
        Ty::ForeignMessage(foreign) => {
            let path = &module.foreign[*foreign].path;
            quote!(#path::Message)
        }
    }
}

pub fn key_type(key: KeyType) -> TokenStream {
    match key {
        KeyType::Untyped => quote!(::ringhold::rt::KeyType::Untyped),
        KeyType::U64 => quote!(::ringhold::rt::KeyType::U64),
        KeyType::Text(capacity) => quote!(::ringhold::rt::KeyType::Text(#capacity)),
        KeyType::Uuid => quote!(::ringhold::rt::KeyType::Uuid),
    }
}

fn bounded(made: BuiltinType) -> TokenStream {
    match made {
        BuiltinType::Ring(_) => quote!(::ringhold::rt::Ring),
        BuiltinType::Set(_) => quote!(::ringhold::rt::Set),
        _ => quote!(::ringhold::rt::Map),
    }
}

/// Returns code for the value that zero bytes encode, without a call that allocates.
pub fn zero(module: &Module, of: &Ty) -> TokenStream {
    let named = |fields: &[Field]| {
        let (names, values) =
            (fields.iter().map(|field| &field.ident), fields.iter().map(|field| zero(module, &field.ty)));
        quote!({ #(#names: #values),* })
    };
    match of {
        Ty::Unit => quote!(()),
        _ if layout::is_c(module, of) => {
            let of = ty(module, of);
            // Zero bytes are a valid value of every type that has the C layout.
            quote!((unsafe { ::core::mem::zeroed::<#of>() }))
        }
        Ty::Array(item, length) => {
            let (item, length) = (zero(module, item), Literal::u32_unsuffixed(*length));
            quote!([#item; #length])
        }
        Ty::Struct(id) => match &module.structs[*id] {
            Struct { made: Some(BuiltinType::Tuple), fields, .. } => {
                let items = fields.iter().map(|field| zero(module, &field.ty));
                quote!((#(#items,)*))
            }
            Struct { made, ident, fields, .. } => {
                let (name, fields) = (made.map_or_else(|| ident.to_token_stream(), bounded), named(fields));
                quote!((#name #fields))
            }
        },
        Ty::Enum(id) => match &module.enums[*id] {
            Enum { made: Some(BuiltinType::Option), .. } => quote!(::core::option::Option::None),
            Enum { made: Some(_), variants, .. } => {
                let held = zero(module, variants[0].fields.first().map_or(&Ty::Unit, |field| &field.ty));
                quote!(::core::result::Result::Ok(#held))
            }
            Enum { ident, variants, .. } => {
                let (variant, fields) = (&variants[0].ident, named(&variants[0].fields));
                quote!((#ident::#variant #fields))
            }
        },
        _ => unreachable!("all other types are laid out as C does"),
    }
}

pub fn int_ident(int: Int) -> Ident {
    format_ident!("{}", int.name())
}

/// The first line of documentation, or nothing.
pub fn about(docs: &[syn::Attribute]) -> String {
    let lines = docs.iter().filter_map(|doc| match &doc.meta {
        syn::Meta::NameValue(meta) => match &meta.value {
            syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
            _ => None,
        },
        _ => None,
    });
    lines.map(|line| line.trim().to_owned()).find(|line| !line.is_empty()).unwrap_or_default()
}

fn struct_type(module: &Module, id: usize) -> TokenStream {
    let Struct { ident, vis, docs, fields, .. } = &module.structs[id];
    let Fields { offsets, layout } = layout::struct_fields(module, id);
    let declared = declare_fields(module, fields, true);
    let names: Vec<_> = fields.iter().map(|field| &field.ident).collect();
    let at: Vec<_> = offsets.iter().map(|offset| bytes(*offset)).collect();
    let types: Vec<_> = fields.iter().map(|field| ty(module, &field.ty)).collect();
    let (size, align) = (bytes(layout.size), bytes(layout.align));
    let name = plain_name(ident);
    let described = describe_fields(module, fields, &offsets);
    let askers = layout::has_askers(module, &Ty::Struct(id)).then(|| {
        quote! {
            const HAS_ASKERS: bool = true;
            fn each_asker(&self, see: &mut dyn ::core::ops::FnMut(&::ringhold::rt::ActorId)) {
                #(<#types as ::ringhold::rt::Plain>::each_asker(&self.#names, see);)*
            }
        }
    });
    let is_c = layout::is_c(module, &Ty::Struct(id));
    let (laid_out, zeroed) = (laid_out(ident, is_c, &size, &align), zeroed(is_c));
    let offsets = is_c.then(|| quote!(#(assert!(::core::mem::offset_of!(#ident, #names) == #at);)*));
    quote! {
        #(#docs)*
        #[derive(Clone, Copy, Debug, PartialEq)]
        #[repr(C)]
        #vis struct #ident { #declared }

        #laid_out
        const _: () = { #offsets };

        // SAFETY: every offset is asserted above.
        unsafe impl ::ringhold::rt::Plain for #ident {
            const SIZE: usize = #size;
            const ALIGN: usize = #align;
            #zeroed
            #askers
            fn describe() -> ::ringhold::rt::schema::Type {
                ::ringhold::rt::schema::Type::structure(#name, #size, #align, #described)
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                // SAFETY: the caller's: `to` has SIZE bytes.
                unsafe { #(<#types as ::ringhold::rt::Plain>::write(&self.#names, to.add(#at));)* }
                let _ = to;
            }
            #[inline(always)]
            unsafe fn read(from: *const u8) -> ::core::option::Option<Self> {
                let _ = from;
                // SAFETY: the caller's: `from` has SIZE bytes.
                ::core::option::Option::Some(unsafe {
                    Self { #(#names: <#types as ::ringhold::rt::Plain>::read(from.add(#at))?),* }
                })
            }
            #[inline]
            unsafe fn read_into(from: *const u8, to: *mut Self) -> bool {
                let _ = (from, to);
                // SAFETY: the caller's: `from` has SIZE bytes, and `to` has room for every field.
                unsafe { true #(&& <#types as ::ringhold::rt::Plain>::read_into(from.add(#at), &raw mut (*to).#names))* }
            }
        }
    }
}

fn enum_type(module: &Module, id: usize) -> TokenStream {
    let Enum { ident, vis, docs, variants, .. } = &module.enums[id];
    let layout = layout::of(module, &Ty::Enum(id));
    let declared = variants.iter().map(|variant| {
        let (docs, name) = (&variant.docs, &variant.ident);
        if variant.fields.is_empty() {
            quote!(#(#docs)* #name)
        } else {
            let fields = declare_fields(module, &variant.fields, false);
            quote!(#(#docs)* #name { #fields })
        }
    });
    let repr = if layout::has_payload(module, id) { quote!(C, u32) } else { quote!(u32) };
    let (size, align) = (bytes(layout.size), bytes(layout.align));
    let name = plain_name(ident);

    let is_c = layout::is_c(module, &Ty::Enum(id));
    let (laid_out, zeroed) = (laid_out(ident, is_c, &size, &align), zeroed(is_c));
    let mut described = Vec::new();
    let mut writes = Vec::new();
    let mut reads = Vec::new();
    let mut asserts = Vec::new();
    let mut askers = Vec::new();
    for (tag, variant) in variants.iter().enumerate() {
        let offsets = layout::variant_fields(module, id, tag).offsets;
        let (variant_ident, variant_name) = (&variant.ident, plain_name(&variant.ident));
        let names: Vec<_> = variant.fields.iter().map(|field| &field.ident).collect();
        // Bind generated names, because a field may have the name of a constant.
        let bound: Vec<_> = (0..names.len()).map(|index| format_ident!("field_{index}")).collect();
        let at: Vec<_> = offsets.iter().map(|offset| bytes(*offset)).collect();
        let types: Vec<_> = variant.fields.iter().map(|field| ty(module, &field.ty)).collect();
        let fields = describe_fields(module, &variant.fields, &offsets);
        described.push(quote!((#variant_name, #fields)));
        let tag = Literal::u32_suffixed(tag as u32);
        writes.push(quote! {
            Self::#variant_ident { #(#names: #bound),* } => {
                to.cast::<u32>().write_unaligned(#tag);
                #(<#types as ::ringhold::rt::Plain>::write(#bound, to.add(#at));)*
            }
        });
        askers.push(quote! {
            Self::#variant_ident { #(#names: #bound),* } => {
                #(<#types as ::ringhold::rt::Plain>::each_asker(#bound, see);)*
            }
        });
        reads.push(quote! {
            #tag => Self::#variant_ident {
                #(#names: <#types as ::ringhold::rt::Plain>::read(from.add(#at))?),*
            },
        });
        if !names.is_empty() && is_c {
            asserts.push(quote! {
                const _: () = {
                    let mut bytes = ::core::mem::MaybeUninit::<#ident>::zeroed();
                    // SAFETY: the tag lies at 0, and zero bytes are a value of every plain type.
                    let value = unsafe {
                        bytes.as_mut_ptr().cast::<u32>().write(#tag);
                        bytes.assume_init_ref()
                    };
                    let start = ::core::ptr::from_ref(value);
                    match value {
                        #ident::#variant_ident { #(#names: #bound),* } => {
                            // SAFETY: both point into `bytes`.
                            unsafe { #(assert!(::core::ptr::from_ref(#bound).byte_offset_from(start) == #at);)* }
                        }
                        #[allow(unreachable_patterns)]
                        _ => panic!("the tag of a variant is its index"),
                    }
                };
            });
        }
    }
    let askers = layout::has_askers(module, &Ty::Enum(id)).then(|| {
        quote! {
            const HAS_ASKERS: bool = true;
            fn each_asker(&self, see: &mut dyn ::core::ops::FnMut(&::ringhold::rt::ActorId)) {
                match self { #(#askers)* }
            }
        }
    });
    quote! {
        #(#docs)*
        #[derive(Clone, Copy, Debug, PartialEq)]
        #[repr(#repr)]
        #vis enum #ident { #(#declared),* }

        #laid_out
        #(#asserts)*

        // SAFETY: every offset is asserted above.
        unsafe impl ::ringhold::rt::Plain for #ident {
            const SIZE: usize = #size;
            const ALIGN: usize = #align;
            #zeroed
            #askers
            fn describe() -> ::ringhold::rt::schema::Type {
                ::ringhold::rt::schema::Type::enumeration(#name, #size, #align, &[#(#described),*])
            }
            #[inline(always)]
            unsafe fn write(&self, to: *mut u8) {
                // SAFETY: the caller's: `to` has SIZE bytes.
                unsafe {
                    match self { #(#writes)* }
                }
            }
            #[inline(always)]
            unsafe fn read(from: *const u8) -> ::core::option::Option<Self> {
                // SAFETY: the caller's: `from` has SIZE bytes.
                ::core::option::Option::Some(unsafe {
                    match from.cast::<u32>().read_unaligned() {
                        #(#reads)*
                        _ => return ::core::option::Option::None,
                    }
                })
            }
        }
    }
}

/// Asserts the computed size. The type may be smaller if Rust chooses the layout of a part.
fn laid_out(ident: &Ident, is_c: bool, size: &Literal, align: &Literal) -> TokenStream {
    let is = if is_c { quote!(==) } else { quote!(<=) };
    quote! {
        const _: () =
            assert!(::core::mem::size_of::<#ident>() #is #size && ::core::mem::align_of::<#ident>() #is #align);
    }
}

fn zeroed(is_c: bool) -> Option<TokenStream> {
    (!is_c).then(|| {
        quote!(
            const IS_ZEROED: bool = false;
        )
    })
}

fn declare_fields(module: &Module, fields: &[Field], with_vis: bool) -> TokenStream {
    let fields = fields.iter().map(|field| {
        let (docs, ident, ty) = (&field.docs, &field.ident, ty(module, &field.ty));
        let vis = with_vis.then_some(&field.vis);
        quote!(#(#docs)* #vis #ident: #ty)
    });
    quote!(#(#fields),*)
}

fn describe_fields(module: &Module, fields: &[Field], offsets: &[u64]) -> TokenStream {
    let fields = fields.iter().zip(offsets).map(|(field, offset)| {
        let (name, offset, ty) = (plain_name(&field.ident), bytes(*offset), ty(module, &field.ty));
        let default = field.default.as_deref().map(Literal::byte_string);
        let default =
            default.map_or(quote!(::core::option::Option::None), |it| quote!(::core::option::Option::Some(#it)));
        quote!((#name, #offset, <#ty as ::ringhold::rt::Plain>::describe, #default))
    });
    quote!(&[#(#fields),*])
}

fn bytes(number: u64) -> Literal {
    Literal::u64_unsuffixed(number)
}
