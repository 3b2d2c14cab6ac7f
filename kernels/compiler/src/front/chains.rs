//! Iterators: a source and its adapters become one loop, which a `for` or a method of [`super::consumers`] completes.
//!
//! Until the first closure, an adapter only changes which position an item is taken from, so `skip` and `step_by` cost nothing and
//! `rev` can be anywhere. From there on, each adapter is a statement in the loop.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Expr, ExprForLoop, ExprMethodCall};

use super::advice::under_parentheses;
use super::body::{Checker, Hint};
use super::calls::value_of;
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::sequences::Sequence;
use super::tree::Node;

const SOURCES: [&str; 6] = ["iter", "iter_mut", "into_iter", "keys", "values", "values_mut"];
const PLAIN: [&str; 4] = ["rev", "enumerate", "copied", "cloned"];
const COUNTED: [&str; 3] = ["skip", "take", "step_by"];
const WITH_CLOSURE: [&str; 5] = ["map", "filter", "filter_map", "take_while", "skip_while"];

/// An iterator as it is written.
pub struct Chain<'e> {
    /// A range or a sequence.
    base: &'e Expr,
    /// A call such as `iter()`.
    source: Option<&'e ExprMethodCall>,
    adapters: Vec<&'e ExprMethodCall>,
}

impl<'e> Chain<'e> {
    /// The range, and whether it is reversed, where the chain has nothing else.
    pub fn plain_range(&self) -> Option<(&'e Expr, bool)> {
        let is_plain = self.adapters.iter().all(|call| call.method == "rev" && call.args.is_empty());
        (is_plain && self.is_range()).then_some((self.base, self.adapters.len() % 2 == 1))
    }

    fn is_range(&self) -> bool {
        matches!(self.base, Expr::Range(_))
    }

    /// Moves each `rev` before the adapters that treat every item alike.
    fn reversed_early(&self) -> Vec<&'e ExprMethodCall> {
        let mut adapters = self.adapters.clone();
        for at in 0..adapters.len() {
            if adapters[at].method == "rev" {
                let alike = |call: &&&ExprMethodCall| is(call, &["map", "filter", "filter_map", "copied", "cloned"]);
                let passed = adapters[..at].iter().rev().take_while(alike).count();
                adapters[at - passed..=at].rotate_right(1);
            }
        }
        adapters
    }
}

fn is(call: &ExprMethodCall, names: &[&str]) -> bool {
    names.iter().any(|name| call.method == name)
}

/// Items by their positions, which are `u64`s where `ChainLoop::is_wide` and else `u32`s.
struct Positions {
    count: TokenStream,
    item: Box<dyn Fn(TokenStream) -> TokenStream>,
}

/// The loop of a chain while it is being built. Each iteration binds `__item`.
pub struct ChainLoop {
    pub expansion: Expansion,
    span: Span,
    is_wide: bool,
    /// How many names were made.
    names: usize,
    /// The statements before the loop, its head, the statements at the start of an iteration, and those after `__item` is bound.
    before: TokenStream,
    head: TokenStream,
    exits: TokenStream,
    steps: TokenStream,
    /// An upper bound on the number of items.
    most: Option<u32>,
    /// Whether items are copies where Rust has references, because their array is a temporary.
    pub copies: bool,
    /// Whether items are or hold a `&mut` into the source.
    pub is_exclusive: bool,
}

impl ChainLoop {
    /// Returns the code of the loop, with `end` as the last part of each iteration.
    pub fn code(&self, label: Option<&syn::Label>, end: TokenStream) -> TokenStream {
        let ChainLoop { before, head, exits, steps, .. } = self;
        quote_spanned!(self.span=> #before #label #head { #exits #steps #end })
    }

    /// The code that makes an index of a position, or with `is_count` of a number of items.
    pub fn index(&self, value: TokenStream, is_count: bool) -> TokenStream {
        match self.most.map(|most| most - u32::from(!is_count)) {
            Some(most) => quote_spanned!(self.span=> __index(#value, #most)),
            None => quote_spanned!(self.span=> (#value) as u32),
        }
    }

    fn fresh(&mut self, what: &str) -> Ident {
        self.names += 1;
        format_ident!("__{what}{}", self.names, span = self.span)
    }

    /// Computes this before the loop.
    fn once(&mut self, value: TokenStream) -> TokenStream {
        let name = self.fresh("count");
        self.before.extend(quote_spanned!(self.span=> let #name = #value;));
        quote!(#name)
    }

    /// Declares a variable before the loop.
    fn variable(&mut self, value: TokenStream) -> Ident {
        let name = self.fresh("kept");
        self.before.extend(quote_spanned!(self.span=> let mut #name = #value;));
        name
    }
}

impl Checker<'_, '_> {
    /// Parses the expression as an iterator, if it is one.
    pub fn chain<'e>(&mut self, e: &'e Expr) -> Option<Chain<'e>> {
        let (mut base, mut adapters) = (under_parentheses(e), Vec::new());
        let source = loop {
            match base {
                Expr::Range(_) => break None,
                Expr::MethodCall(call) => {
                    base = under_parentheses(&call.receiver);
                    if is(call, &SOURCES) && !matches!(base, Expr::Range(_)) {
                        break Some(call);
                    } else if is(call, &PLAIN) || is(call, &COUNTED) || is(call, &WITH_CLOSURE) || call.method == "zip"
                    {
                        adapters.insert(0, call);
                    } else if call.method != "into_iter" {
                        return None;
                    }
                }
                _ => return None,
            }
        };
        let is_own = source.is_some_and(|call| self.is_own_method(call));
        (!is_own).then_some(Chain { base, source, adapters })
    }

    /// Like `chain`, but also accepts a plain sequence, as after `in`.
    pub fn iterable<'e>(&mut self, e: &'e Expr) -> Chain<'e> {
        self.chain(e).unwrap_or_else(|| {
            let (mut base, mut adapters) = (under_parentheses(e), Vec::new());
            while let Expr::MethodCall(call) = base
                && is(call, &["rev", "enumerate"])
            {
                adapters.insert(0, call);
                base = under_parentheses(&call.receiver);
            }
            Chain { base, source: None, adapters }
        })
    }

    /// Returns whether the call is of a user-defined method. That depends on the receiver's type, so the receiver is checked
    /// speculatively.
    fn is_own_method(&mut self, call: &ExprMethodCall) -> bool {
        if !self.world.has_method(&call.method) {
            return false;
        }
        let (errors, locals) = (self.world.errors.count(), self.locals.len());
        let ty = self.place_or_reference(&call.receiver).ty;
        self.world.errors.take_from(errors);
        self.locals.truncate(locals);
        matches!(self.vars.shallow(&ty), Type::Struct(_) | Type::Enum(_))
    }

    /// Checks `for item in chain`.
    pub fn over_chain(&mut self, counted: &ExprForLoop, chain: &Chain, at: At) -> Node {
        let Some(mut looping) = self.looping(chain, &Ident::new("for_", counted.expr.span()), at) else {
            self.declare_refused_names(&counted.pat);
            return Node::error(at);
        };
        looping.expansion.body(counted, looping.copies);
        let code = looping.code(counted.label.as_ref(), quote_spanned!(looping.span=> __body(__item);));
        self.expand(looping.expansion, quote_spanned!(looping.span=> { #code }))
    }

    /// Checks the values in a chain, and writes its loop. Returns `None` where errors were reported.
    pub fn looping(&mut self, chain: &Chain, method: &Ident, at: At) -> Option<ChainLoop> {
        let span = method.span();
        let adapters = chain.reversed_early();
        let (placed, streamed) = adapters.split_at(adapters.iter().take_while(|call| !is(call, &WITH_CLOSURE)).count());
        let mut looping = ChainLoop {
            expansion: Expansion::new(method, at),
            span,
            is_wide: chain.is_range() || placed.iter().any(|call| !is(call, &PLAIN)),
            names: 0,
            before: quote!(),
            head: quote!(),
            exits: quote!(),
            steps: quote!(),
            most: None,
            copies: false,
            is_exclusive: false,
        };
        let placed = Chain { adapters: placed.to_vec(), ..*chain };
        if let Some((range, reversed)) = placed.plain_range() {
            let (from, to, inclusive) = self.bounds(&mut looping, range)?;
            let (dots, rev) = (if inclusive { quote!(..=) } else { quote!(..) }, reversed.then(|| quote!(.rev())));
            looping.head = quote_spanned!(span=> for __item in (#from #dots #to) #rev);
        } else {
            let Positions { count, item } = self.positions(&mut looping, &placed)?;
            let item = item(quote_spanned!(span=> __at));
            looping.head = quote_spanned!(span=> for __at in 0..#count);
            looping.steps = quote_spanned!(span=> let __item = #item;);
        }
        streamed.iter().try_for_each(|call| self.stream(&mut looping, call))?;
        Some(looping)
    }

    fn bounds(&mut self, looping: &mut ChainLoop, range: &Expr) -> Option<(Ident, Ident, bool)> {
        let errors = self.world.errors.count();
        let (from, to, inclusive) = self.range(range)?;
        let (first, last) = (looping.fresh("from").to_string(), looping.fresh("to").to_string());
        let bounds = (self.name(&mut looping.expansion, &first, from), self.name(&mut looping.expansion, &last, to));
        (self.world.errors.count() == errors).then_some((bounds.0, bounds.1, inclusive))
    }

    /// Checks a chain without closures.
    fn positions(&mut self, looping: &mut ChainLoop, chain: &Chain) -> Option<Positions> {
        let span = looping.span;
        let mut adapters = &chain.adapters[..];
        let mut positions = if chain.is_range() {
            let (from, to, inclusive) = self.bounds(looping, chain.base)?;
            let more = u64::from(inclusive);
            let count = looping.once(quote_spanned! {span=>
                if #from <= #to { (#to as u64 - #from as u64).saturating_add(#more) } else { 0u64 }
            });
            // The count of all `u64`s is one too small, so a range is reversed from its end and not by its count.
            let first = match adapters.split_first().filter(|(call, _)| call.method == "rev" && call.args.is_empty()) {
                Some((_, others)) => {
                    adapters = others;
                    quote_spanned!(span=> #to - __like(1 - #more, #to) -)
                }
                None => quote_spanned!(span=> #from +),
            };
            Positions { count, item: Box::new(move |at| quote_spanned!(span=> #first __like(#at, #from))) }
        } else {
            self.items(looping, chain)?
        };
        for call in adapters {
            positions = self.place_adapter(looping, positions, call)?;
        }
        Some(positions)
    }

    /// Checks the source of a chain that is not a range.
    fn items(&mut self, looping: &mut ChainLoop, chain: &Chain) -> Option<Positions> {
        let span = looping.span;
        if chain.source.is_some_and(|call| !self.takes(call, 0, "nothing")) {
            return None;
        }
        let source = chain.source.map_or("into_iter".to_owned(), |call| call.method.to_string());
        let value = if source == "into_iter" {
            self.operand_or_reference(chain.base, Hint::None)
        } else {
            let mut place = self.place_or_reference(chain.base);
            place.bare = false;
            if source.ends_with("_mut") {
                self.require_mutable(&place);
            }
            looping.copies |= place.is_value();
            if place.is_value() { value_of(place) } else { self.reference(place, source.ends_with("_mut")) }
        };
        let (ty, shared, sign) = match self.vars.shallow(&value.ty) {
            Type::Ref(to, mutable) => {
                looping.is_exclusive |= mutable;
                let mutable = mutable.then(|| quote_spanned!(span=> mut));
                (self.vars.shallow(&to), quote_spanned!(span=> &), quote_spanned!(span=> &#mutable))
            }
            ty => (ty, quote!(), quote!()),
        };
        let sequence = self.sequence_for(&ty, &source, chain)?;
        if sequence.is_set() && matches!(self.vars.shallow(&value.ty), Type::Ref(_, true)) {
            self.error(
                chain.base,
                "cannot change the items of a `Set`: write `iter()`, and then `remove` and `insert`",
            );
            return None;
        }
        let name = looping.fresh("items").to_string();
        let it = self.name(&mut looping.expansion, &name, value);
        looping.most = Some(sequence.capacity());
        let count = sequence.count(&it);
        let count = match (looping.is_wide, sequence) {
            (false, Sequence::Array(_)) => count,
            (false, _) => looping.once(count),
            (true, _) => looping.once(quote_spanned!(span=> #count as u64)),
        };
        let item = move |at: TokenStream| {
            let (key, value) = (sequence.key(&it, &at), sequence.item(&it, &at));
            match (sequence.is_map(), source.as_str()) {
                (true, "keys") => quote_spanned!(span=> #shared #key),
                (true, "iter" | "iter_mut" | "into_iter") => quote_spanned!(span=> (#shared #key, #sign #value)),
                _ => quote_spanned!(span=> #sign #value),
            }
        };
        Some(Positions { count, item: Box::new(item) })
    }

    /// Returns the sequence that a chain iterates over. Reports an error if the type is not a sequence, or lacks this source
    /// method.
    fn sequence_for(&mut self, ty: &Type, source: &str, chain: &Chain) -> Option<Sequence> {
        let (of_maps, found) = (!source.contains("iter"), self.world.quoted(&self.vars, ty));
        let message = match Sequence::of(ty) {
            Some((sequence, _)) if !of_maps || sequence.is_map() => return Some(sequence),
            Some(_) => format!("`{source}` requires a `Map`, found {found}: write `iter()`"),
            None if *ty == Type::Error => return None,
            None if matches!(ty, Type::Builtin(crate::ir::BuiltinType::Option, _)) => {
                "cannot iterate over an `Option`: write `if let Some(value) = ..`".to_owned()
            }
            None => format!(
                "cannot iterate over {found}: use a range such as `0..10`, an array, a `Ring`, a `Map` or a `Set`"
            ),
        };
        self.error(chain.base, message);
        None
    }

    /// Checks the argument of `skip`, `take`, `step_by` or `nth`, and returns its code as a `u64`.
    pub fn amount(&mut self, looping: &mut ChainLoop, call: &ExprMethodCall) -> Option<TokenStream> {
        self.takes(call, 1, "a number").then_some(())?;
        let (value, known) = self.count_argument(&call.args[0]);
        if known == Some(0) && call.method == "step_by" {
            self.error(&call.args, "the step must not be 0: write 1 or more");
            return None;
        }
        // A division by a literal cannot fault.
        if let Some(known) = known.and_then(|known| u64::try_from(known).ok()) {
            return Some(quote!(#known));
        }
        self.amounts.push(value.ty.clone());
        let name = looping.fresh("amount").to_string();
        let name = self.name(&mut looping.expansion, &name, value);
        Some(quote_spanned!(looping.span=> (#name as u64)))
    }

    /// Checks an adapter that precedes every closure.
    fn place_adapter(&mut self, looping: &mut ChainLoop, from: Positions, call: &ExprMethodCall) -> Option<Positions> {
        let (Positions { count, item }, span) = (from, call.method.span());
        if is(call, &PLAIN) && !self.takes(call, 0, "nothing") {
            return None;
        }
        let amount = if is(call, &COUNTED) { self.amount(looping, call)? } else { quote!() };
        let (count, item): (_, Box<dyn Fn(TokenStream) -> TokenStream>) = match call.method.to_string().as_str() {
            "rev" => (count.clone(), Box::new(move |at| item(quote_spanned!(span=> (#count - 1 - #at))))),
            "enumerate" => {
                let most = looping.most.map(|most| most - 1);
                let numbered = move |at: TokenStream| {
                    let item = item(at.clone());
                    match most {
                        Some(most) => quote_spanned!(span=> (__index(#at, #most), #item)),
                        None => quote_spanned!(span=> (#at as u32, #item)),
                    }
                };
                (count, Box::new(numbered))
            }
            "skip" => {
                let count = looping.once(quote_spanned!(span=> #count.saturating_sub(#amount)));
                (count, Box::new(move |at| item(quote_spanned!(span=> (#at + #amount)))))
            }
            "take" => (looping.once(quote_spanned!(span=> #count.min(#amount))), item),
            "step_by" => {
                let count = looping.once(quote_spanned!(span=> #count / #amount + (#count % #amount != 0) as u64));
                (count, Box::new(move |at| item(quote_spanned!(span=> (#at * #amount)))))
            }
            "zip" => {
                self.takes(call, 1, "a second sequence").then_some(())?;
                let beside = self.iterable(&call.args[0]);
                if let Some(call) = beside.adapters.iter().find(|call| is(call, &WITH_CLOSURE)) {
                    self.error(&call.method, format!("unsupported adapter inside `zip`: write `{}` after `zip(..)`, so that it applies to the pairs", call.method));
                    return None;
                }
                // Each side numbers its own items.
                let most = looping.most.take();
                let Positions { count: other_count, item: other } = self.positions(looping, &beside)?;
                looping.most = most.into_iter().chain(looping.most).min();
                let pair = move |at: TokenStream| {
                    let (a, b) = (item(at.clone()), other(at));
                    quote_spanned!(span=> (#a, #b))
                };
                (looping.once(quote_spanned!(span=> #count.min(#other_count))), Box::new(pair))
            }
            _ => {
                let copied = move |at| {
                    let item = item(at);
                    quote_spanned!(span=> __read(#item))
                };
                (count, Box::new(copied))
            }
        };
        Some(Positions { count, item })
    }

    /// Checks an adapter that has a closure, or follows one.
    fn stream(&mut self, looping: &mut ChainLoop, call: &ExprMethodCall) -> Option<()> {
        let (name, span) = (call.method.to_string(), call.method.span());
        let given = if is(call, &WITH_CLOSURE) {
            self.takes(call, 1, "a closure").then_some(())?;
            let closure = looping.expansion.closure(call);
            quote_spanned!(span=> __call(#closure, __item))
        } else if is(call, &COUNTED) {
            self.amount(looping, call)?
        } else if name == "zip" || name == "rev" {
            self.error(
                &call.method,
                format!(
                    "`{name}` is not supported after a closure: move it before the first closure, or use a `for` loop"
                ),
            );
            return None;
        } else {
            self.takes(call, 0, "nothing").then_some(quote!())?
        };
        looping.is_exclusive &= !is(call, &["map", "filter_map", "copied", "cloned"]);
        let step = match name.as_str() {
            "map" => quote_spanned!(span=> let __item = #given;),
            "filter" => quote_spanned!(span=> if #given {} else { continue; }),
            "filter_map" => quote_spanned! {span=>
                let mut __some = None;
                __some = #given;
                let __item = match __some { Some(__value) => __value, None => continue };
            },
            "take_while" => quote_spanned!(span=> if #given {} else { break; }),
            "skip_while" => {
                let skips = looping.variable(quote!(true));
                quote_spanned!(span=> if #skips && #given { continue; } #skips = false;)
            }
            "skip" => {
                let left = looping.variable(given);
                quote_spanned!(span=> if #left > 0 { #left -= 1; continue; })
            }
            "take" => {
                // No closure may see an item after the last one.
                let left = looping.variable(given);
                looping.exits.extend(quote_spanned!(span=> if #left == 0 { break; }));
                quote_spanned!(span=> #left -= 1;)
            }
            "step_by" => {
                let seen = looping.variable(quote!(0u64));
                quote_spanned!(span=> #seen += 1; if (#seen - 1) % #given != 0 { continue; })
            }
            "enumerate" => {
                let seen = looping.variable(quote!(0u32));
                let index = looping.index(quote!(#seen), false);
                quote_spanned!(span=> let __item = (#index, __item); #seen += 1;)
            }
            _ => quote_spanned!(span=> let __item = __read(__item);),
        };
        looping.steps.extend(step);
        Some(())
    }

    /// Reports a call that creates an iterator without consuming it, and returns whether it did.
    pub fn refuse_unconsumed_chain(&mut self, e: &Expr, call: &ExprMethodCall) -> bool {
        let is_chain = self.chain(e).is_some();
        if is_chain {
            let advice =
                "use it after `for item in`, or consume it with a method such as `sum()`, `count()` or `any(..)`";
            self.error(&call.method, format!("cannot store an iterator: {advice}"));
        }
        is_chain
    }
}
