//! Tests which places are saved for handlers of different shapes. The differential tests show that they suffice.

use proc_macro2::TokenStream;
use quote::quote;

use super::{Plan, Target};
use crate::front::compile;
use crate::ir::Module;
use crate::overflow::Arithmetic;

fn probe(body: TokenStream) -> Module {
    let item = quote! {
        pub mod probe {
            pub struct Window { pub items: [u64; 1000], pub next: u32 }
            pub struct State { pub window: Window, pub values: [u64; 1000], pub few: [u8; 8], pub count: u32, pub ring: Ring<u64, 1000> }
            pub enum Message { Put { at: u32, value: u64 } }
            impl Window {
                fn push(&mut self, value: u64) {
                    self.items[self.next] = value;
                    self.next = self.next.wrapping_add(1) % 1000;
                }
                fn first(&mut self) -> &mut u64 { &mut self.items[0] }
            }
            fn pass(value: u64, ctx: &mut Context) { ctx.send(ctx.id(), Message::Put { at: 0, value }); }
            pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
                let Message::Put { at, value } = message;
                #body
            }
        }
    };
    compile(quote!(threads_per_actor = 32), item, Vec::new(), Arithmetic::Strict)
        .unwrap_or_else(|(error, _)| panic!("{error}"))
}

/// Returns the kept fields, and the size of the journal. Each entry takes eight bytes more than it saves.
fn saved(target: Target, body: TokenStream) -> (String, u64) {
    let module = probe(body);
    let plan = Plan::of_actor(&module, target);
    let names = plan.kept.iter().map(|kept| kept.fields.iter().map(ToString::to_string).collect::<Vec<_>>().join("."));
    (names.collect::<Vec<_>>().join(" "), plan.journal_bytes())
}

#[track_caller]
fn saves(body: TokenStream, kept: &str, journal_bytes: u64) {
    for target in [Target::Native, Target::Device] {
        assert_eq!(saved(target, body.clone()), (kept.to_owned(), journal_bytes));
    }
}

#[test]
fn writes_after_the_last_check_cost_nothing() {
    saves(quote!(state.values[at] = value; state.count ^= 1;), "", 0);
    saves(quote!(state.window.push(value / at as u64); state.values.fill(0);), "", 0);
    saves(quote!(if at == 0 { state.values[0] = 1; return; } state.count /= at;), "", 0);
    saves(quote!(let mut own = [0; 9]; own[1] = 1; state.values[at] = own[at];), "", 0);
}

#[test]
fn small_fields_are_kept_and_an_item_of_a_large_array_costs_the_item() {
    saves(quote!(state.count += 1; state.few[at] = 1; state.values[at] = value;), "few count", 0);
    saves(quote!(state.values[at] = value; state.count /= at;), "", 16);
    saves(quote!(state.values[at] = value; state.count += 1;), "", 16);
    saves(quote!(state.values.swap(at, value);), "", 16);
    saves(quote!(state.window.push(value); state.window.push(value);), "window.next", 16);
    saves(quote!(let first = state.window.first(); *first = value; state.count /= at;), "", 16);
}

#[test]
fn a_ring_and_a_reference_in_an_option_cost_their_items() {
    saves(quote!(if let Some(item) = state.values.get_mut(at) { *item = value; } state.count /= at;), "", 16);
    let (kept, journal_bytes) = saved(Target::Device, quote!(state.ring.push(value); state.count /= at;));
    assert!(kept.is_empty() && (16..=64).contains(&journal_bytes), "{journal_bytes}");
}

#[test]
fn a_loop_over_an_array_saves_it_once_and_a_short_one_its_items() {
    saves(
        quote!(for item in state.values.iter_mut() {
            *item /= value;
        }),
        "",
        8008,
    );
    saves(
        quote!(for _ in 0..at {
            for i in 0..1000 {
                state.values[i] /= value;
            }
        }),
        "",
        8008,
    );
    saves(
        quote!(for i in 0..4 {
            state.values[at + i] = value;
        }),
        "",
        64,
    );
    saves(
        quote!(for i in 0..at {
            state.values[i] = value;
            state.count += 1;
        }),
        "count",
        u64::MAX,
    );
}

#[test]
fn what_the_threads_of_a_device_write_is_saved_before_their_loop() {
    let body = quote!(for i in ctx.threads(0..4u32) {
        state.values[i] /= value;
    });
    assert_eq!((saved(Target::Device, body.clone()).1, saved(Target::Native, body).1), (8008, 64));
}

#[test]
fn effects_are_undone_only_if_a_fault_may_follow_them() {
    let undoes = |body| Plan::of_actor(&probe(body), Target::Native).undoes_effects;
    let send = quote!(ctx.send(ctx.id(), Message::Put { at: at + 1, value }););
    assert!(!undoes(quote!(state.count += 1; #send)));
    assert!(!undoes(quote!(state.count += 1; pass(value, ctx);)));
    assert!(!undoes(quote!(if at == 0 { #send return; } state.count += 1;)));
    assert!(undoes(quote!(#send state.count += 1;)));
    assert!(undoes(quote!(#send #send)));
    assert!(undoes(quote!(let _asker = ctx.asker(); state.count += 1;)));
    assert!(undoes(quote!(pass(value, ctx); state.values[at] = 1;)));
    assert!(undoes(quote!(for _ in 0..3 {
        state.count += 1;
        pass(value, ctx);
    })));
}
