//! The methods of `List`, `Dict` and a `Set` without a capacity that differ from those of [other sequences](super::sequences), and the
//! rules for the modules that use such types or a `String`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{Expr, ExprCall};

use super::body::{Checker, Hint};
use super::calls::finish_all;
use super::errors::{At, Errors, sketch};
use super::infer::Type;
use super::inline::{Expansion, zero};
use super::sequences::{Code, Sequence};
use super::tree::Node;
use crate::ir::{Builtin, BuiltinType, ExprKind, HeapOp, Int, Module, Ty};
use crate::layout;

/// No collection has more items, because each takes a byte of the heap at least.
pub const ITEMS_MAX: u32 = 1 << 28;

/// Checks a module that uses growing types. Any of its functions can fault, because any copy can exhaust the heap.
pub fn finish(module: &mut Module, errors: &Errors) {
    let Some(at) = module.grows_at.map(At::from) else { return };
    module.functions.iter_mut().for_each(|function| function.can_fault = true);
    if module.threads_per_actor > 1 {
        errors.at(
            &at,
            "an actor with several threads cannot use a type that grows: give it a capacity, as in `Text<32>`",
        );
    }
    // The error may be a type that contains itself.
    if errors.count() > 0 {
        return;
    }
    let handles = module.structs.iter().filter(|of| of.made.is_some_and(BuiltinType::grows));
    for field in handles.flat_map(|of| &of.fields) {
        match &field.ty {
            Ty::Array(item, _) if layout::has_references(module, item) => {
                return errors.at(&at, "a `List` cannot hold references: copy the values, or keep their positions");
            }
            Ty::Array(item, _) if is_empty(module, item) => {
                let declared = match **item {
                    Ty::Struct(id) if module.structs[id].made.is_none() => At::from(module.structs[id].ident.span()),
                    _ => at,
                };
                return errors.at(&declared, "the items of a collection that grows need a field: keep a count instead");
            }
            _ => {}
        }
    }
}

fn is_empty(module: &Module, ty: &Ty) -> bool {
    match ty {
        Ty::Unit => true,
        Ty::Array(item, _) => is_empty(module, item),
        Ty::Struct(id) => module.structs[*id].fields.iter().all(|field| is_empty(module, &field.ty)),
        _ => false,
    }
}

impl Code {
    pub fn of_list(&self, name: &str) -> TokenStream {
        let span = self.span;
        let take = |at: TokenStream| {
            quote_spanned! {span=> {
                let __at = #at;
                let __had = __moved(__it.items[__at]);
                __heap(Remove, __it, __at);
                __had
            }}
        };
        let (first, last, given) = (
            take(quote_spanned!(span=> 0u32)),
            take(quote_spanned!(span=> __it.len - 1)),
            take(quote_spanned!(span=> __first as u32)),
        );
        match name {
            "push" => quote_spanned! {span=> {
                let __at = __it.len;
                __heap(Insert, __it, __at);
                __it.items[__at] = __moved(__first);
            }},
            "insert" => quote_spanned! {span=> {
                if __first as u64 > __it.len as u64 { let _ = __checked(&__it.items[__first]); }
                __heap(Insert, __it, __first as u32);
                __it.items[__first] = __moved(__second);
            }},
            "pop" => quote_spanned!(span=> if __it.len > 0 { Some(#first) } else { None }),
            "pop_last" => quote_spanned!(span=> if __it.len > 0 { Some(#last) } else { None }),
            "remove" => quote_spanned!(span=> { let _ = __checked(&__it.items[__first]); #given }),
            "clear" => quote_spanned!(span=> { __it.len = 0; }),
            "truncate" => quote_spanned!(span=> if (__first as u64) < __it.len as u64 { __it.len = __first as u32; }),
            "reverse" => self.reverse(quote_spanned!(span=> 0u32), quote_spanned!(span=> __it.len)),
            "retain" => quote_spanned! {span=> {
                let mut __kept = 0u32;
                for __from in 0..__it.len {
                    let __item = &__it.items[__from];
                    if __call(0, __item) {
                        if __kept != __from { __it.items[__kept] = __moved(__it.items[__from]); }
                        __kept += 1;
                    }
                }
                __it.len = __kept;
            }},
            _ => self.merge_sort(name),
        }
    }

    /// Merges runs of doubling width. It keeps the order of equal keys.
    fn merge_sort(&self, name: &str) -> TokenStream {
        let (span, key) = (self.span, self.sort_key(name));
        quote_spanned! {span=> {
            let __count = __it.len;
            let mut __spare = __zero_like(__it);
            for __at in 0..__count { __heap(Insert, __spare, __at); }
            let mut __width = 1u32;
            while __width < __count {
                let mut __left = 0u32;
                while __left < __count {
                    let __middle = (__left + __width).min(__count);
                    let __end = (__middle + __width).min(__count);
                    let mut __right = __middle;
                    for __to in __left..__end {
                        let __takes_left = __right == __end || __left < __middle && {
                            let __one = { let __item = &__it.items[__left]; #key };
                            let __other = { let __item = &__it.items[__right]; #key };
                            __one <= __other
                        };
                        let __from = if __takes_left { __left += 1; __left - 1 } else { __right += 1; __right - 1 };
                        __spare.items[__to] = __moved(__it.items[__from]);
                    }
                    __left = __end;
                }
                for __at in 0..__count { __it.items[__at] = __moved(__spare.items[__at]); }
                __width *= 2;
            }
        }}
    }

    /// The methods of a dict, and of a set, which is a dict without values.
    pub fn of_dict(&self, name: &str) -> TokenStream {
        let (span, sign, is_dict) = (self.span, &self.sign, self.sequence == Sequence::Dict);
        let of_values = |code: TokenStream| is_dict.then_some(code);
        let search =
            quote_spanned!(span=> let mut __at = __heap(Find, __it, __first); let __is_found = __at != u32::MAX;);
        let locate = of_values(quote_spanned!(span=> __at = __heap(SlotAt, __it, __it.len - 1);));
        let store = of_values(quote_spanned!(span=> __it.values[__at] = __moved(__second);));
        let name_value = of_values(quote_spanned!(span=> let __value = &mut __it.values[__at];));
        let pass_value = of_values(quote_spanned!(span=> __value));
        match name {
            "contains_key" | "contains" => quote_spanned!(span=> { #search __is_found }),
            "position" => {
                quote_spanned!(span=> { #search if __is_found { Some(__heap(PositionOf, __it, __at)) } else { None } })
            }
            "get" | "get_mut" => {
                quote_spanned!(span=> { #search if __is_found { Some(#sign __it.values[__at]) } else { None } })
            }
            "insert" => {
                quote_spanned!(span=> { #search if !__is_found { __heap(Add, __it, __first); #locate } #store })
            }
            "remove" if !is_dict => {
                quote_spanned!(span=> { #search if __is_found { __heap(Remove, __it, __at); } __is_found })
            }
            "remove" => quote_spanned! {span=> {
                #search
                if __is_found {
                    let __had = __moved(__it.values[__at]);
                    __heap(Remove, __it, __at);
                    Some(__moved(__had))
                } else {
                    None
                }
            }},
            "retain" => quote_spanned! {span=> {
                let mut __kept = 0u32;
                while __kept < __it.len {
                    let __at = __heap(SlotAt, __it, __kept);
                    let __key = &__it.keys[__at];
                    #name_value
                    if __call(0, __key, #pass_value) { __kept += 1; } else { __heap(Remove, __it, __at); }
                }
            }},
            _ => quote_spanned!(span=> { *__it = __zero(); }),
        }
    }
}

impl Checker<'_, '_> {
    /// Checks `__heap(Op, place, ..)`. A further argument is a `u32` if the operation takes a position or a slot, and otherwise a place.
    pub fn heap_operation(&mut self, op: &Expr, arguments: &[&Expr], at: At, span: Span) -> Node {
        use HeapOp::*;
        let all = [Insert, Add, Remove, Find, SlotAt, PositionOf, Append, Compare, Search, Characters];
        let op = all.into_iter().find(|known| format!("{known:?}") == sketch(op)).expect("our code names an operation");
        let first = self.place_or_reference(arguments[0]);
        let first = self.reference(first, matches!(op, Insert | Add | Remove | Append));
        let second = if matches!(op, Insert | Remove | SlotAt | PositionOf | Characters) {
            self.expect(arguments[1], &Type::Int(Int::U32))
        } else {
            let second = self.place_or_reference(arguments[1]);
            self.reference(second, false)
        };
        let ty = match op {
            Find | SlotAt | PositionOf | Search | Characters => Type::Int(Int::U32),
            Compare => Type::Int(Int::I32),
            _ => Type::Unit,
        };
        Node::new(ty, at, move |f| ExprKind::Builtin(Builtin::Heap(op), finish_all(vec![first, second], f)))
            .pointing_at(span)
    }

    /// Checks `__moved(place)`.
    pub fn moved(&mut self, place: &Expr, at: At, hint: Hint) -> Node {
        let read = self.expr(place, hint);
        Node::new(read.ty.clone(), at, |f| {
            let read = read.finish(f);
            let grows =
                f.world.grows_at.get().is_some() && f.world.errors.count() == 0 && layout::grows(f.world, &read.ty);
            if grows { ExprKind::Builtin(Builtin::Heap(HeapOp::Move), vec![read]) } else { read.kind }
        })
    }

    /// Checks `List::from(array)`.
    pub fn list_from(&mut self, name: &Ident, call: &ExprCall, hint: Hint) -> Node {
        let (at, span) = (At::of(call), name.span());
        let item = match hint.required().map(|ty| self.vars.shallow(ty)) {
            Some(Type::Builtin(BuiltinType::List, of)) => Some(of[0].clone()),
            _ => None,
        };
        let items = match (&call.args[0], item) {
            (Expr::Array(array), Some(item)) if !array.elems.is_empty() => {
                self.expect(&call.args[0], &Type::Array(Box::new(item), array.elems.len() as u32))
            }
            (argument, _) => self.operand(argument, Hint::None),
        };
        let Type::Array(item, length) = self.vars.shallow(&items.ty) else {
            if items.ty != Type::Error {
                self.error(&call.args, "`List::from` takes an array: write `List::from([1, 2])`, or `push` each item");
            }
            return Node::error(at);
        };
        let mut expansion = Expansion::new(name, at);
        self.name(&mut expansion, "__items", items);
        self.name(&mut expansion, "__empty", zero(self.world.growing(BuiltinType::List, vec![*item], span), at));
        let code = quote_spanned! {span=> {
            let mut __list = __moved(__empty);
            for __at in 0..#length { __heap(Insert, __list, __at); __list.items[__at] = __moved(__items[__at]); }
            __list
        }};
        self.expand(expansion, code)
    }
}
