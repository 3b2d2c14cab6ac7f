//! Runs whole modules through the front end, and checks inferred types and the absence of errors.

use proc_macro2::TokenStream;
use quote::quote;

use super::compile;
use crate::ir::{ExprKind, Float, Function, Int, KeyType, Module, Statement, Ty};

fn module(helpers: TokenStream, body: TokenStream) -> syn::Result<Module> {
    compile(
        TokenStream::new(),
        quote! {
            pub mod probe {
                pub struct State { pub total: i64, pub items: [u16; 8] }
                pub enum Message { Add { value: i64 }, Read }
                #helpers
                pub fn handle(state: &mut State, message: Message, ctx: &mut Context) { #body }
            }
        },
        Vec::new(),
        crate::overflow::Arithmetic::Strict,
    )
    .map_err(|(errors, _)| errors)
}

fn accepted(helpers: TokenStream, body: TokenStream) -> Module {
    module(helpers, body).unwrap_or_else(|errors| panic!("refused: {}", messages(&errors).join("; ")))
}

fn messages(errors: &syn::Error) -> Vec<String> {
    errors.into_iter().map(|error| error.to_string()).collect()
}

fn handle(module: &Module) -> &Function {
    &module.functions[module.handle]
}

/// The type inferred for the local of this name.
fn type_of(module: &Module, name: &str) -> Ty {
    let local = handle(module).locals.iter().find(|local| local.ident == name);
    local.unwrap_or_else(|| panic!("no local {name}")).ty.clone()
}

#[test]
fn literals_take_the_type_of_what_they_meet() {
    let module = accepted(
        quote!(),
        quote! {
            let a = 1;
            let b = 2;
            let c = 2.5;
            let mut d = 3;
            let sum = state.total + b;
            if d < 10 { d = state.items[0]; }
            let halves = c * 0.5;
        },
    );
    assert_eq!(type_of(&module, "a"), Ty::Int(Int::I32));
    assert_eq!(type_of(&module, "b"), Ty::Int(Int::I64));
    assert_eq!(type_of(&module, "c"), Ty::Float(Float::F64));
    assert_eq!(type_of(&module, "d"), Ty::Int(Int::U16));
    assert_eq!(type_of(&module, "sum"), Ty::Int(Int::I64));
    assert_eq!(type_of(&module, "halves"), Ty::Float(Float::F64));
}

#[test]
fn an_index_that_nothing_else_fixes_is_a_u32() {
    let module = accepted(
        quote!(),
        quote! {
            let mut i = 0;
            while i < 8 { state.items[i] += 1; i += 1; }
            for j in 0..8 { state.items[j] = 0; }
            let k = 2;
            state.items[k as u8] = 5;
        },
    );
    assert_eq!(type_of(&module, "i"), Ty::Int(Int::U32));
    assert_eq!(type_of(&module, "j"), Ty::Int(Int::U32));
    assert_eq!(type_of(&module, "k"), Ty::Int(Int::I32));
}

#[test]
fn later_uses_fix_earlier_variables() {
    let module = accepted(quote!(), quote! { let x; let list = [0; 4]; x = list[1]; state.total = x; });
    assert_eq!(type_of(&module, "x"), Ty::Int(Int::I64));
    assert_eq!(type_of(&module, "list"), Ty::Array(Box::new(Ty::Int(Int::I64)), 4));
}

#[test]
fn constants_are_folded_where_they_are_used() {
    let module = accepted(
        quote! {
            const LENGTH: u32 = BASE * 2;
            const BASE: u32 = 1 << 2;
            const TABLE: [u8; LENGTH] = [b'a'; LENGTH];
            const THIRD: u8 = TABLE[2];
            pub struct Padded { pub bytes: [u8; LENGTH - 1] }
        },
        quote! { let x = LENGTH; let y = THIRD; },
    );
    let padded = module.structs.iter().find(|item| item.ident == "Padded").unwrap();
    assert_eq!(padded.fields[0].ty, Ty::Array(Box::new(Ty::Int(Int::U8)), 7));
    let values: Vec<i128> = handle(&module)
        .body
        .statements
        .iter()
        .map(|statement| match statement {
            Statement::Let { value: Some(value), .. } => match value.kind {
                ExprKind::Int(value) => value,
                _ => panic!("not folded"),
            },
            _ => panic!("not a let"),
        })
        .collect();
    assert_eq!(values, [8, b'a' as i128]);
}

#[test]
fn callees_come_before_callers_and_tell_of_their_faults() {
    let module = accepted(
        quote! {
            fn outer(x: i64) -> i64 { inner(x) + 1 }
            fn inner(x: i64) -> i64 { x / (x - 1) }
            fn pure(x: i64) -> i64 { x ^ 3 }
        },
        quote! { state.total = pure(outer(1)); },
    );
    let names: Vec<String> = module.functions.iter().map(|function| function.ident.to_string()).collect();
    let position = |name: &str| names.iter().position(|other| other == name).unwrap();
    assert!(position("inner") < position("outer") && position("outer") < position("handle"));
    let faults = |name: &str| module.functions[position(name)].can_fault;
    assert!(faults("inner") && faults("outer") && faults("handle") && !faults("pure"));
    assert_eq!(module.handle, position("handle"));
}

#[test]
fn literals_that_rule_a_fault_out_do_not_count_as_one() {
    let faults = |body| handle(&accepted(quote!(), body)).can_fault;
    assert!(!faults(quote! { state.total = state.total / 60 + state.items[7] as i64; }));
    assert!(!faults(quote! { state.total %= 7; state.total = state.total.clamp(-5, 5).div_euclid(3); }));
    assert!(faults(quote! { state.total /= state.total; }));
    assert!(faults(quote! { state.items[state.total] = 1; }));
    assert!(faults(quote! { state.total = state.total.clamp(5, state.total); }));
}

#[test]
fn types_come_before_what_holds_them() {
    let module = accepted(
        quote! {
            pub struct Outer { pub inner: [Inner; 2], pub kind: Kind }
            pub enum Kind { Small { inner: Inner }, Large }
            pub struct Inner { pub x: u8 }
        },
        quote!(),
    );
    let position = |name: &str| module.structs.iter().position(|item| item.ident == name).unwrap();
    assert!(position("Inner") < position("Outer"));
}

#[test]
fn a_module_without_replies_can_say_nothing() {
    let module = accepted(quote!(), quote! { ctx.reply(Reply::Nothing); });
    assert_eq!(module.enums[module.reply].variants[0].ident, "Nothing");
}

#[test]
fn all_errors_of_a_module_come_at_once() {
    let helpers = quote! {
        pub struct Text { pub text: char, pub count: usize }
        fn one(x: u32) -> i64 { x }
    };
    let Err(errors) = module(helpers, quote! { state.total = 1u8; state.nothing = 2; todo!("no"); }) else {
        panic!("accepted");
    };
    assert_eq!(messages(&errors).len(), 6, "{:#?}", messages(&errors));
}

#[test]
fn a_shadowed_name_is_a_local_of_its_own() {
    let module = accepted(quote!(), quote! { let x = 1u8; let x = x as i64; state.total = x; });
    let named_x: Vec<&Ty> =
        handle(&module).locals.iter().filter(|local| local.ident == "x").map(|local| &local.ty).collect();
    assert_eq!(named_x, [&Ty::Int(Int::U8), &Ty::Int(Int::I64)]);
}

#[test]
fn a_field_of_a_value_goes_through_a_temporary() {
    let module = accepted(
        quote! {
            pub struct Point { pub x: i64, pub y: i64 }
            impl Point { pub fn new(x: i64) -> Point { Self { x, y: x } } fn sum(&self) -> i64 { self.x + self.y } }
        },
        quote! { state.total = Point::new(1).x + Point::new(2).sum(); },
    );
    assert_eq!(handle(&module).locals.iter().filter(|local| local.ident == "__temporary").count(), 2);
}

#[test]
fn a_time_never_mixes_with_a_bare_number_or_the_other_time_type() {
    for (body, expected) in [
        (quote!(let t = ctx.time() + 5;), "expected `Duration`, found a number"),
        (quote!(let t = ctx.time() + ctx.time();), "expected `Duration`, found `Timestamp`"),
        (quote!(let t = ctx.time() * 2;), "cannot apply `*` to `Timestamp`"),
        (quote!(let t = ctx.time() < Duration::ZERO;), "expected `Timestamp`, found `Duration`"),
        (quote!(state.total = ctx.time() as i64;), "choose a unit"),
        (quote!(let t = Timestamp::now();), "use `ctx.time()`"),
        (quote!(ctx.send_after(ctx.time(), ctx.id(), Message::Read);), "found `Timestamp`"),
    ] {
        let Err(errors) = module(quote!(), body) else { panic!("accepted, but expected: {expected}") };
        assert!(matches!(&messages(&errors)[..], [only] if only.contains(expected)), "{:?}", messages(&errors));
    }
}

#[test]
fn decimals_dates_and_sets_refuse_code_that_could_change_a_value() {
    for (body, expected) in [
        (quote!(let d = Decimal::ZERO * 3;), "write `Decimal::from(..)`"),
        (quote!(let d = Decimal::ZERO + 0.5;), "`Decimal::new(1250, 2)`"),
        (quote!(let d = Decimal::from(1.5);), "a float is not exact"),
        (quote!(let d = Decimal::from(u64::MAX);), "check that it fits"),
        (quote!(let d = Decimal::new(1, 100_000);), "at most 99,999 places"),
        (quote!(let d = Decimal::ZERO as f64;), "`to_f64()`"),
        (quote!(let d = Date::from_days(99_999_999);), "years 1 to 9999"),
        (quote!(let d = ctx.time().date() + Duration::ZERO;), "`date.add_days(n)`"),
        (quote!(let s: Set<Decimal, 2> = Set::new();), "a set's item must be"),
        (quote!(let mut s: Set<u8, 2> = Set::new(); for item in s.iter_mut() {}), "cannot change the items"),
    ] {
        let Err(errors) = module(quote!(), body) else { panic!("accepted, but expected: {expected}") };
        assert!(messages(&errors)[0].contains(expected), "{:?}", messages(&errors));
    }
}

#[test]
fn a_type_of_the_module_shadows_a_time_type() {
    let own = quote! {
        pub struct Duration { pub days: u8 }
        impl Duration { fn from_secs(days: u8) -> Duration { Duration { days } } }
    };
    let module = accepted(own, quote!(let days = Duration::from_secs(1).days;));
    assert_eq!(type_of(&module, "days"), Ty::Int(Int::U8));
}

#[test]
fn a_text_key_is_declared_and_never_becomes_a_bare_id() {
    let keyed = |key: TokenStream, body: TokenStream| {
        let module = quote! {
            pub mod probe {
                const BYTES: u32 = 40;
                pub struct State { pub friend: ActorId }
                pub enum Message { Read }
                pub fn handle(state: &mut State, message: Message, ctx: &mut Context) { #body }
            }
        };
        compile(quote!(key = #key, name = "probe"), module, Vec::new(), crate::overflow::Arithmetic::Strict)
            .map_err(|(errors, _)| messages(&errors).join("; "))
    };
    let to_itself = quote!(ctx.send(id(ctx.key()), Message::Read););
    for (key, expected) in
        [(quote!(u64), KeyType::U64), (quote!(Text<BYTES>), KeyType::Text(40)), (quote!(Uuid), KeyType::Uuid)]
    {
        assert_eq!(keyed(key, to_itself.clone()).map(|module| module.key), Ok(expected));
    }
    for (key, body, expected) in [
        (quote!(Text<256>), quote!(), "1 to 255 bytes"),
        (quote!(u32), quote!(), "invalid type of keys"),
        (quote!(Uuid), quote!(state.friend = id(ctx.key());), "an `ActorId` cannot hold"),
        (quote!(Text<8>), quote!(ctx.send(id(""), Message::Read);), "invalid key"),
    ] {
        let Err(error) = keyed(key, body) else { panic!("accepted, but expected: {expected}") };
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_default_must_be_a_constant_that_fits_its_field() {
    for (field, expected) in [
        (quote!(#[default(256)] pub a: u8), "256"),
        (quote!(#[default("long")] pub a: Text<3>), "3"),
        (quote!(#[default(one())] pub a: u8), "constant"),
        (quote!(#[default = 1] pub a: u8), "in parentheses"),
        (quote!(pub a: u8 = 1), "`#[default(1)]`"),
        (quote!(#[default(1)] #[default(1)] pub a: u8), "two defaults"),
        (quote!(#[default([1, 2, 3])] pub a: Ring<u8, 2>), "more than 2 entries"),
        (quote!(#[default([1, 1])] pub a: Set<u8, 2>), "twice"),
        (quote!(#[default([1])] pub a: Map<u8, u8, 2>), "`(key, value)`"),
        (quote!(#[default(Ring::new())] pub a: Ring<u8, 2>), "as an array"),
        (quote!(#[default("1,5")] pub a: Decimal), "invalid decimal"),
        (quote!(#[default("1e100000")] pub a: Decimal), "invalid decimal"),
        (quote!(#[default("1")] pub a: Uuid), "write a UUID"),
    ] {
        let Err(errors) = module(quote!(pub struct Extra { #field } fn one() -> u8 { 1 }), quote!()) else {
            panic!("accepted: {field}");
        };
        assert!(messages(&errors).concat().contains(expected), "{field}: {:?}", messages(&errors));
    }
}
