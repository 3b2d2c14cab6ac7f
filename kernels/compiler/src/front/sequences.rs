//! The methods of arrays and collections. Each expands to code: see [`super::inline`].
//!
//! `kernels/actor/src/value/collections/` defines the same collections for programs, and documents their fields. All counts
//! are valid, so every length is clamped to the capacity and every slot is taken modulo it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::visit::Visit;
use syn::{Expr, ExprCall, ExprMethodCall};

use super::body::{Checker, Hint};
use super::errors::At;
use super::expr::integer_literal;
use super::growing::ITEMS_MAX;
use super::infer::Type;
use super::inline::{Expansion, zero};
use super::tree::{Node, PlaceNode};
use crate::ir::BuiltinType;

/// A type with items at positions from 0, and its capacity.
#[derive(Clone, Copy, PartialEq)]
pub enum Sequence {
    Array(u32),
    Ring(u32),
    Map(u32),
    Set(u32),
    List,
    Dict,
    GrowingSet,
}

impl Sequence {
    /// The sequence that a type is, with the types of its items, or of its keys and values.
    pub fn of(ty: &Type) -> Option<(Sequence, Vec<Type>)> {
        match ty {
            Type::Array(item, length) => Some((Sequence::Array(*length), vec![(**item).clone()])),
            Type::Builtin(BuiltinType::Ring(capacity), of) => Some((Sequence::Ring(*capacity), of.clone())),
            Type::Builtin(BuiltinType::Map(capacity), of) => Some((Sequence::Map(*capacity), of.clone())),
            Type::Builtin(BuiltinType::Set(capacity), of) => Some((Sequence::Set(*capacity), of.clone())),
            Type::Builtin(BuiltinType::List, of) => Some((Sequence::List, of.clone())),
            Type::Builtin(BuiltinType::Dict, of) => Some((Sequence::Dict, of.clone())),
            Type::Builtin(BuiltinType::GrowingSet, of) => Some((Sequence::GrowingSet, of.clone())),
            _ => None,
        }
    }

    pub fn is_map(self) -> bool {
        matches!(self, Sequence::Map(_) | Sequence::Dict)
    }

    pub fn is_set(self) -> bool {
        matches!(self, Sequence::Set(_) | Sequence::GrowingSet)
    }

    pub fn capacity(self) -> u32 {
        match self {
            Sequence::Array(capacity)
            | Sequence::Ring(capacity)
            | Sequence::Map(capacity)
            | Sequence::Set(capacity) => capacity,
            Sequence::List | Sequence::Dict | Sequence::GrowingSet => ITEMS_MAX,
        }
    }

    /// Its methods, for a message.
    pub fn methods(self) -> &'static str {
        match self {
            Sequence::Array(_) => {
                "`len()`, `iter()`, `iter_mut()`, `get(i)`, `first()`, `last()`, `contains(&value)`, `fill(value)`, `swap(a, b)`, \
                 `reverse()`, `rotate_left(n)`, `rotate_right(n)`, `sort()` and `sort_by_key(..)`"
            }
            Sequence::Ring(_) => {
                "`push(item)`, `pop()`, `pop_last()`, `first()`, `last()`, `get(i)`, `contains(&item)`, `len()`, `is_empty()`, \
                 `is_full()`, `clear()`, `iter()` and `iter_mut()`"
            }
            Sequence::Map(_) => {
                "`insert(key, value)`, `get(&key)`, `get_mut(&key)`, `remove(&key)`, `contains_key(&key)`, `retain(..)`, \
                 `position(&key)`, `key_at(i)`, `value_at(i)`, `len()`, `is_empty()`, `is_full()`, `clear()`, `iter()`, `keys()` and \
                 `values()`"
            }
            Sequence::Set(_) => {
                "`insert(item)`, `contains(&item)`, `remove(&item)`, `retain(..)`, `position(&item)`, `get(i)`, `len()`, `is_empty()`, \
                 `is_full()`, `clear()` and `iter()`"
            }
            Sequence::List => {
                "`push(item)`, `pop()`, `pop_last()`, `insert(i, item)`, `remove(i)`, `first()`, `last()`, `get(i)`, `contains(&item)`, \
                 `len()`, `is_empty()`, `clear()`, `truncate(n)`, `retain(..)`, `swap(a, b)`, `reverse()`, `sort()`, \
                 `sort_by_key(..)`, `iter()` and `iter_mut()`"
            }
            Sequence::Dict => {
                "`insert(key, value)`, `get(&key)`, `get_mut(&key)`, `remove(&key)`, `contains_key(&key)`, `retain(..)`, \
                 `position(&key)`, `key_at(i)`, `value_at(i)`, `len()`, `is_empty()`, `clear()`, `iter()`, `keys()` and `values()`"
            }
            Sequence::GrowingSet => {
                "`insert(item)`, `contains(&item)`, `remove(&item)`, `retain(..)`, `position(&item)`, `get(i)`, `len()`, `is_empty()`, \
                 `clear()` and `iter()`"
            }
        }
    }

    /// The code for how many items `it` has, as a `u32`.
    pub fn count(self, it: &Ident) -> TokenStream {
        match self {
            Sequence::Array(length) => quote!(#length),
            Sequence::Ring(capacity) | Sequence::Map(capacity) | Sequence::Set(capacity) => {
                quote_spanned!(it.span()=> #it.len.min(#capacity))
            }
            Sequence::List | Sequence::Dict | Sequence::GrowingSet => quote_spanned!(it.span()=> #it.len),
        }
    }

    /// The code for the place of the item at a position below the capacity; in a map, of its value.
    pub fn item(self, it: &Ident, position: &TokenStream) -> TokenStream {
        match self {
            Sequence::Array(_) => quote_spanned!(it.span()=> #it[#position]),
            Sequence::Ring(capacity) => {
                quote_spanned!(it.span()=> #it.items[(#it.head % #capacity + (#position) as u32) % #capacity])
            }
            Sequence::Map(_) => quote_spanned!(it.span()=> #it.values[#position]),
            Sequence::List => quote_spanned!(it.span()=> #it.items[#position]),
            Sequence::Dict => quote_spanned!(it.span()=> #it.values[__heap(SlotAt, #it, (#position) as u32)]),
            Sequence::Set(_) | Sequence::GrowingSet => self.key(it, position),
        }
    }

    /// Like [`Sequence::item`], for the key of a map or the item of a set.
    pub fn key(self, it: &Ident, position: &TokenStream) -> TokenStream {
        match self {
            Sequence::Dict | Sequence::GrowingSet => {
                quote_spanned!(it.span()=> #it.keys[__heap(SlotAt, #it, (#position) as u32)])
            }
            _ => quote_spanned!(it.span()=> #it.keys[#position]),
        }
    }
}

/// An argument of a method.
#[derive(Clone, Copy, PartialEq)]
enum ArgumentKind {
    /// An integer, bound to `__first` or `__second` in order.
    Position,
    /// A value of the `n`th of the sequence's types, bound in the same way.
    Value(usize),
    /// Like `Value`, where Rust takes a reference.
    Borrowed(usize),
    Closure,
}

/// Returns a method's arguments, their description for errors, and whether the method changes its receiver.
fn signature(sequence: Sequence, name: &str) -> Option<(&'static [ArgumentKind], &'static str, bool)> {
    use {ArgumentKind::*, Sequence::*};
    // A collection that grows has the methods of its counterpart with a capacity.
    let sequence = match (sequence, name) {
        (List | Dict | GrowingSet, "is_full") => return None,
        (List, "insert" | "remove" | "truncate" | "retain") => List,
        (List, "swap" | "reverse") => Array(0),
        (List, _) if name.starts_with("sort") => Array(0),
        (List, _) => Ring(0),
        (Dict, _) => Map(0),
        (GrowingSet, _) => Set(0),
        _ => sequence,
    };
    Some(match (sequence, name) {
        (List, "insert") => (&[Position, Value(0)], "an index and an item", true),
        (List, "remove") => (&[Position], "the index of an item", true),
        (List, "truncate") => (&[Position], "a number of items", true),
        (_, "len" | "is_empty") | (Ring(_) | Map(_) | Set(_), "is_full") => (&[], "nothing", false),
        (Ring(_) | Map(_) | Set(_), "clear") | (Ring(_), "pop" | "pop_last") => (&[], "nothing", true),
        (Array(_) | Ring(_), "first" | "last" | "first_mut" | "last_mut") => (&[], "nothing", name.ends_with("_mut")),
        (Array(_) | Ring(_), "get" | "get_mut") => (&[Position], "the index of an item", name == "get_mut"),
        (Array(_) | Ring(_), "contains") => (&[Borrowed(0)], "one value", false),
        (Array(_), "fill") | (Ring(_), "push") => (&[Value(0)], "one value", true),
        (Array(_), "swap") => (&[Position, Position], "the indexes of two items", true),
        (Array(_), "reverse" | "sort" | "sort_unstable") => (&[], "nothing", true),
        (Array(_), "rotate_left" | "rotate_right") => (&[Position], "a number of positions", true),
        (Array(_), "sort_by_key" | "sort_unstable_by_key") | (List | Map(_) | Set(_), "retain") => {
            (&[Closure], "a closure", true)
        }
        (Map(_), "key_at" | "value_at" | "value_at_mut") => {
            (&[Position], "the index of an entry", name.ends_with("_mut"))
        }
        (Map(_), "insert") => (&[Value(0), Value(1)], "a key and a value", true),
        (Map(_), "get" | "contains_key" | "position") => (&[Borrowed(0)], "a key", false),
        (Map(_), "get_mut" | "remove") => (&[Borrowed(0)], "a key", true),
        (Set(_), "get") => (&[Position], "the index of an item", false),
        (Set(_), "insert") => (&[Value(0)], "an item", true),
        (Set(_), "contains" | "position" | "remove") => (&[Borrowed(0)], "an item", name == "remove"),
        _ => return None,
    })
}

/// Returns whether an expression contains more than names, literals and operators.
fn may_have_effects(e: &Expr) -> bool {
    struct Effects(bool);
    impl Visit<'_> for Effects {
        fn visit_expr(&mut self, e: &Expr) {
            use Expr::*;
            match e {
                Path(_) | Lit(_) | Field(_) | Index(_) | Paren(_) | Group(_) | Unary(_) | Binary(_) | Cast(_)
                | Reference(_) | Array(_) | Repeat(_) => syn::visit::visit_expr(self, e),
                _ => self.0 = true,
            }
        }
    }
    let mut effects = Effects(false);
    effects.visit_expr(e);
    effects.0
}

/// Writes the code of methods. The receiver is `__it`.
pub struct Code {
    pub sequence: Sequence,
    pub span: Span,
    /// The prefix of a returned place: `&`, `&mut`, or nothing for a copy.
    pub sign: TokenStream,
    /// For a map or a set, whether the key at `__at` differs from `__first`.
    key_differs: TokenStream,
}

impl Code {
    fn count(&self) -> TokenStream {
        self.sequence.count(&Ident::new("__it", self.span))
    }

    fn item(&self, position: TokenStream) -> TokenStream {
        self.sequence.item(&Ident::new("__it", self.span), &position)
    }

    /// `known` is the value of the first argument, where that is a constant.
    fn method(&self, name: &str, known: Option<i128>) -> TokenStream {
        let (span, count, capacity, sign) = (self.span, self.count(), self.sequence.capacity(), &self.sign);
        let at = self.item(quote_spanned!(span=> __at));
        let given = quote_spanned!(span=> Some(#sign #at));
        let positioned = |found: TokenStream| quote_spanned!(span=> { let __at = __first as u64; if __at < #count as u64 { #found } else { None } });
        match (self.sequence, name) {
            (_, "len") => quote_spanned!(span=> __index(#count, #capacity)),
            (_, "is_empty") => quote_spanned!(span=> #count == 0),
            (_, "is_full") => quote_spanned!(span=> #count == #capacity),
            (_, "get" | "get_mut") if !self.sequence.is_map() => positioned(given),
            (_, "value_at" | "value_at_mut") => positioned(given),
            (_, "key_at") => {
                let key = self.sequence.key(&Ident::new("__it", span), &quote_spanned!(span=> __at));
                positioned(quote_spanned!(span=> Some(#sign #key)))
            }
            (Sequence::Dict | Sequence::GrowingSet, _) => self.of_dict(name),
            (Sequence::Map(_) | Sequence::Set(_), _) => self.of_keyed(name),
            (_, "first" | "first_mut") => {
                quote_spanned!(span=> if #count > 0 { let __at = 0u32; #given } else { None })
            }
            (_, "last" | "last_mut") => {
                quote_spanned!(span=> if #count > 0 { let __at = #count - 1; #given } else { None })
            }
            (_, "contains") => quote_spanned! {span=> {
                let mut __found = false;
                for __at in 0..#count { if #at == __first { __found = true; break; } }
                __found
            }},
            (_, "swap") => quote_spanned! {span=> __checked({
                let __held = __moved(__it[__first]);
                __it[__first] = __moved(__it[__second]);
                __it[__second] = __moved(__held);
            })},
            (Sequence::List, _) => self.of_list(name),
            (Sequence::Ring(_), _) => self.of_ring(name),
            (Sequence::Array(length), _) => self.of_array(name, length, known),
        }
    }

    /// Reverses a part of an array or a list.
    pub fn reverse(&self, from: TokenStream, to: TokenStream) -> TokenStream {
        quote_spanned! {self.span=>
            for __step in 0..(#to - #from) / 2 {
                let __low = #from + __step;
                let __high = #to - 1 - __step;
                let __held = __moved(__it[__low]);
                __it[__low] = __moved(__it[__high]);
                __it[__high] = __moved(__held);
            }
        }
    }

    /// Returns the value by which the item behind the reference `__item` is sorted.
    pub fn sort_key(&self, name: &str) -> TokenStream {
        if name.ends_with("_by_key") {
            quote_spanned!(self.span=> __order(__call(0, __item)))
        } else {
            quote_spanned!(self.span=> __order(__item))
        }
    }

    fn of_array(&self, name: &str, length: u32, known: Option<i128>) -> TokenStream {
        let span = self.span;
        let reverse = |from, to| self.reverse(from, to);
        match name {
            "fill" => quote_spanned!(span=> for __at in 0..#length { __it[__at] = __first; }),
            "reverse" => reverse(quote!(0u32), quote!(#length)),
            "rotate_left" | "rotate_right" => {
                // Where Rust panics, a handler faults.
                let check = known.is_none().then(
                    || quote_spanned!(span=> if __first as u64 > #length as u64 { let _ = __checked(&__it[__first]); }),
                );
                let middle = match name {
                    "rotate_left" => quote_spanned!(span=> __first as u32),
                    _ => quote_spanned!(span=> #length - __first as u32),
                };
                let (low, high) = (reverse(quote!(0u32), quote!(__middle)), reverse(quote!(__middle), quote!(#length)));
                let all = reverse(quote!(0u32), quote!(#length));
                quote_spanned!(span=> { #check let __middle = #middle; #low #high #all })
            }
            _ => self.sort(name, length),
        }
    }

    /// Shell's sort with Knuth's gaps, 1, 4, 13, …, which needs no memory. Only the last gap keeps the order of equal keys.
    fn sort(&self, name: &str, length: u32) -> TokenStream {
        let span = self.span;
        let gaps = std::iter::successors(Some(1u32), |gap| Some(3 * gap + 1).filter(|next| *next <= length / 3));
        let gap = if name == "sort_by_key" { 1 } else { gaps.last().unwrap_or(1) };
        let key = self.sort_key(name);
        quote_spanned! {span=> {
            let mut __gap = #gap;
            while __gap > 0 {
                for __from in __gap..#length {
                    let __held = __moved(__it[__from]);
                    let __key = { let __item = &__held; #key };
                    let mut __to = __from;
                    while __to >= __gap {
                        let __before = { let __item = &__it[__to - __gap]; #key };
                        if __before <= __key { break; }
                        __it[__to] = __moved(__it[__to - __gap]);
                        __to -= __gap;
                    }
                    if __to != __from { __it[__to] = __moved(__held); }
                }
                __gap /= 3;
            }
        }}
    }

    fn of_ring(&self, name: &str) -> TokenStream {
        let (span, count, capacity) = (self.span, self.count(), self.sequence.capacity());
        let (oldest, at) = (self.item(quote!(0u32)), self.item(quote_spanned!(span=> __at)));
        let advance = quote_spanned!(span=> __it.head = (__it.head % #capacity + 1) % #capacity;);
        match name {
            "push" => quote_spanned! {span=> {
                let __at = #count;
                if __at == #capacity {
                    let __oldest = __moved(#oldest);
                    #oldest = __moved(__first);
                    #advance
                    Some(__moved(__oldest))
                } else {
                    #at = __moved(__first);
                    __it.len = __at + 1;
                    None
                }
            }},
            "pop" => quote_spanned! {span=>
                if #count > 0 {
                    let __oldest = __moved(#oldest);
                    #oldest = __zero();
                    #advance
                    __it.len = #count - 1;
                    Some(__moved(__oldest))
                } else {
                    None
                }
            },
            "pop_last" => quote_spanned! {span=>
                if #count > 0 {
                    let __at = #count - 1;
                    let __newest = __moved(#at);
                    #at = __zero();
                    __it.len = __at;
                    Some(__moved(__newest))
                } else {
                    None
                }
            },
            _ => quote_spanned!(span=> { for __at in 0..#count { #at = __zero(); } __it.head = 0; __it.len = 0; }),
        }
    }

    /// The methods of a map, and of a set, which is a map without values.
    fn of_keyed(&self, name: &str) -> TokenStream {
        let (span, count, capacity, sign) = (self.span, self.count(), self.sequence.capacity(), &self.sign);
        let is_map = matches!(self.sequence, Sequence::Map(_));
        let of_values = |code: TokenStream| is_map.then_some(code);
        let key_differs = &self.key_differs;
        let search = quote_spanned! {span=>
            let __count = #count;
            let mut __at = 0u32;
            while __at < __count && #key_differs { __at += 1; }
        };
        let clear_value = of_values(quote_spanned!(span=> __it.values[__free] = __zero();));
        let truncate = quote_spanned! {span=>
            for __free in __kept..__count { __it.keys[__free] = __zero(); #clear_value }
            __it.len = __kept;
        };
        let shift_value = of_values(quote_spanned!(span=> __it.values[__kept] = __moved(__it.values[__from]);));
        let shift = quote_spanned!(span=> __it.keys[__kept] = __moved(__it.keys[__from]); #shift_value);
        let remove = quote_spanned! {span=>
            let mut __kept = __at;
            for __from in __at + 1..__count { #shift __kept += 1; }
            #truncate
        };
        let store_value = of_values(quote_spanned!(span=> __it.values[__at] = __moved(__second);));
        let name_value = of_values(quote_spanned!(span=> let __value = &mut __it.values[__from];));
        let pass_value = of_values(quote_spanned!(span=> __value));
        match name {
            "contains_key" | "contains" => quote_spanned!(span=> { #search __at < __count }),
            "position" => quote_spanned!(span=> { #search if __at < __count { Some(__at) } else { None } }),
            "get" | "get_mut" => {
                quote_spanned!(span=> { #search if __at < __count { Some(#sign __it.values[__at]) } else { None } })
            }
            "insert" => quote_spanned! {span=> {
                #search
                if __at < #capacity {
                    #store_value
                    if __at == __count { __it.keys[__at] = __first; __it.len = __count + 1; }
                }
                __at < #capacity
            }},
            "remove" if !is_map => quote_spanned!(span=> { #search if __at < __count { #remove } __at < __count }),
            "remove" => quote_spanned! {span=> {
                #search
                if __at < __count {
                    let __had = __moved(__it.values[__at]);
                    #remove
                    Some(__moved(__had))
                } else {
                    None
                }
            }},
            "retain" => quote_spanned! {span=> {
                let __count = #count;
                let mut __kept = 0u32;
                for __from in 0..__count {
                    let __key = &__it.keys[__from];
                    #name_value
                    if __call(0, __key, #pass_value) {
                        if __kept != __from { #shift }
                        __kept += 1;
                    }
                }
                #truncate
            }},
            _ => quote_spanned!(span=> { let __count = #count; let __kept = 0u32; #truncate }),
        }
    }
}

impl Checker<'_, '_> {
    /// Checks a method of an array or a collection. Returns `None` where there is none of this name.
    pub fn sequence_method(&mut self, place: PlaceNode, call: &ExprMethodCall, at: At) -> Option<Node> {
        let (span, name) = (call.method.span(), call.method.to_string());
        let (sequence, types) = Sequence::of(&self.vars.shallow(&place.ty))?;
        let (takes, described, changes) = signature(sequence, &name)?;
        if !self.takes(call, takes.len(), described) {
            return Some(Node::error(at));
        }
        if let (Sequence::Array(length), "len") = (sequence, name.as_str()) {
            if may_have_effects(&call.receiver) {
                let mut expansion = Expansion::new(&call.method, at);
                self.pin(&mut expansion, place);
                return Some(self.expand(expansion, quote_spanned!(span=> __index(#length, #length))));
            }
            let ty = self.vars.integer();
            self.indexes.push(ty.clone());
            return Some(integer_literal(ty, at, Some(i128::from(length))));
        }
        if name == "contains" && !sequence.is_set() && !self.is_equatable(&types[0]) {
            let found = self.world.quoted(&self.vars, &types[0]);
            self.error(&call.method, format!("{found} has no `==`: write `iter().any(|item| ..)`"));
            return Some(Node::error(at));
        }
        if changes {
            self.require_mutable(&place);
        }
        // A reference cannot outlive a temporary, such as a constant.
        let copies = place.is_value();
        let mut expansion = Expansion::new(&call.method, at);
        let place = self.pin(&mut expansion, place);
        let mut known = None;
        for ((takes, e), name) in takes.iter().zip(&call.args).zip(["__first", "__second"]) {
            let Some(value) = self.sequence_argument(*takes, e, &types, &mut known) else {
                expansion.closure(call);
                continue;
            };
            self.name(&mut expansion, name, value);
        }
        let capacity = sequence.capacity();
        if name.starts_with("rotate") && known.is_some_and(|by| !(0..=i128::from(capacity)).contains(&by)) {
            self.error(&call.args, format!("out of bounds: the array has {capacity} items, so use 0 to {capacity}"));
        }
        let it = self.reference(place, changes);
        self.name(&mut expansion, "__it", it);
        let sign = match (copies, changes) {
            (true, _) => quote!(),
            (false, false) => quote_spanned!(span=> &),
            (false, true) => quote_spanned!(span=> &mut),
        };
        let key_differs = match sequence {
            Sequence::Map(_) | Sequence::Set(_) => {
                let (stored, wanted) = (quote_spanned!(span=> __it.keys[__at]), quote_spanned!(span=> __first));
                self.world.keys_differ(&types[0], &stored, &wanted, span)
            }
            _ => TokenStream::new(),
        };
        let mut node = self
            .expand(expansion, Code { sequence, span, sign, key_differs }.method(&name, known))
            .for_reference(copies);
        if name == "insert" && matches!(sequence, Sequence::Set(_)) {
            node.must_use = Some(
                "the result of `insert` must be used, because a full set stores nothing and returns `false`: write `if \
                 !set.insert(..) { .. }`, or `let _ = ..` if it cannot be full",
            );
        } else if name == "insert" && matches!(sequence, Sequence::Map(_)) {
            node.must_use = Some(
                "the result of `insert` must be used, because a full map stores nothing and returns `false`: write `if \
                 !map.insert(..) { .. }`, or `let _ = ..` if it cannot be full",
            );
        }
        Some(node)
    }

    /// Checks an argument, unless it is a closure.
    fn sequence_argument(
        &mut self,
        takes: ArgumentKind,
        e: &Expr,
        types: &[Type],
        known: &mut Option<i128>,
    ) -> Option<Node> {
        let (value, ty) = match takes {
            ArgumentKind::Position => {
                let value;
                (value, *known) = self.count_argument(e);
                self.indexes.push(value.ty.clone());
                return Some(value);
            }
            ArgumentKind::Value(which) => (self.expect(e, &types[which]), &types[which]),
            ArgumentKind::Borrowed(which) => (self.borrowed_argument(e, &types[which]), &types[which]),
            ArgumentKind::Closure => return None,
        };
        // A mismatch was reported.
        Some(if self.vars.unify(&value.ty, ty) { value } else { value.retyped(Type::Error) })
    }

    /// Checks `new()` of a collection.
    pub fn empty(&mut self, ty: &syn::PathSegment, name: &Ident, call: &ExprCall, hint: Hint) -> Node {
        let (at, which) = (At::of(call), &ty.ident);
        if name != "new" && name != "default" || !call.args.is_empty() {
            self.error(&call.func, format!("a `{which}` can only be created empty: write `{which}::new()`"));
            return Node::error(at);
        }
        let wanted = match ty.arguments.is_empty() {
            true => hint.required().map(|ty| self.vars.shallow(ty)),
            false => Some(self.world.ty(&syn::parse_quote!(#ty), self.owner)),
        };
        match wanted {
            Some(ty @ Type::Builtin(BuiltinType::Ring(_), _)) if which == "Ring" => return zero(ty, at),
            Some(ty @ Type::Builtin(BuiltinType::Map(_), _)) if which == "Map" => return zero(ty, at),
            Some(ty @ Type::Builtin(BuiltinType::Set(_) | BuiltinType::GrowingSet, _)) if which == "Set" => {
                return zero(ty, at);
            }
            Some(ty @ Type::Builtin(BuiltinType::List, _)) if which == "List" => return zero(ty, at),
            Some(ty @ Type::Builtin(BuiltinType::Dict, _)) if which == "Dict" => return zero(ty, at),
            Some(Type::Error) => {}
            _ => {
                let example = match which.to_string().as_str() {
                    "Map" => "Map<u64, u32, 16>".into(),
                    "Dict" => "Dict<u64, u32>".into(),
                    "List" => "List<u32>".into(),
                    _ => format!("{which}<u32, 16>"),
                };
                let advice = format!("use it where the type is known, as in `let name: {example} = {which}::new()`");
                self.error(call, format!("cannot infer the type of this `{which}`: {advice}"));
            }
        }
        Node::error(at)
    }
}
