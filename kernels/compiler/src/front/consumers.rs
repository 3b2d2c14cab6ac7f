//! The methods that consume an iterator of [`super::chains`] and return a value.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Expr, ExprMethodCall, GenericArgument, RangeLimits};

use super::body::{Checker, Hint};
use super::chains::{Chain, ChainLoop};
use super::errors::At;
use super::infer::Type;
use super::inline::Expansion;
use super::tree::Node;

const OF_ITERATORS: &str = "`all`, `any`, `position`, `find`, `find_map`, `count`, `sum`, `product`, `min`, `max`, `min_by_key`, \
    `max_by_key`, `fold`, `for_each`, `next`, `nth` and `last`; before them `map`, `filter`, `filter_map`, `take_while`, \
    `skip_while`, `enumerate`, `rev`, `skip`, `take`, `step_by`, `zip` and `copied`";

impl Checker<'_, '_> {
    /// Checks a method that consumes an iterator.
    pub fn consume(&mut self, chain: &Chain, call: &ExprMethodCall, at: At) -> Node {
        let name = call.method.to_string();
        let (count, described) = match name.as_str() {
            "contains" if matches!(chain.plain_range(), Some((_, false))) => {
                return self.range_contains(chain, call, at);
            }
            "count" | "len" | "sum" | "product" | "min" | "max" | "next" | "last" => (0, "nothing"),
            "all" | "any" | "position" | "find" | "find_map" | "min_by_key" | "max_by_key" | "for_each" => {
                (1, "a closure")
            }
            "nth" => (1, "a number"),
            "fold" => (2, "an initial value and a closure"),
            _ => {
                self.error(&call.method, format!("`{name}`: {}", advice(&name)));
                return Node::error(at);
            }
        };
        if !self.takes(call, count, described) {
            return Node::error(at);
        }
        let Some(mut looping) = self.looping(chain, &call.method, at) else { return Node::error(at) };
        let wanted = self.wanted_type(call);
        let Some(code) = self.consumer(&mut looping, call) else { return Node::error(at) };
        // `min` and `max` give a copy of the item.
        let was_reference = looping.copies || name == "min" || name == "max";
        let node = self.expand(looping.expansion, code);
        if let Some(ty) = wanted {
            self.same(&node.ty, &ty, &call.turbofish);
        }
        node.for_reference(was_reference)
    }

    fn consumer(&mut self, looping: &mut ChainLoop, call: &ExprMethodCall) -> Option<TokenStream> {
        let (span, name) = (call.method.span(), call.method.to_string());
        let closure = (!call.args.is_empty() && name != "nth").then(|| looping.expansion.closure(call));
        let given = quote_spanned!(span=> __call(#closure, __item));
        // Each method has statements before the loop, statements at the end of an iteration, and a value after the loop.
        let (before, round, value) = match name.as_str() {
            "count" | "len" => {
                let count = looping.index(quote!(__count), true);
                (quote!(let mut __count = 0u32;), quote!(__count += 1;), count)
            }
            "sum" => {
                (quote!(let mut __sum = __neutral(0);), quote!(__exact(__sum += __number(__item));), quote!(__sum))
            }
            "product" => {
                (quote!(let mut __all = __neutral(1);), quote!(__exact(__all *= __number(__item));), quote!(__all))
            }
            "for_each" => (quote!(), quote!(#given;), quote!(())),
            "fold" => {
                let first = self.operand(&call.args[0], Hint::None);
                self.name(&mut looping.expansion, "__first", first);
                (quote!(let mut __all = __first;), quote!(__all = __call(#closure, __all, __item);), quote!(__all))
            }
            "all" => (quote!(), quote!(if #given {} else { break '__found false; }), quote!(true)),
            "any" => (quote!(), quote!(if #given { break '__found true; }), quote!(false)),
            "position" => {
                let index = looping.index(quote!(__seen), false);
                let round = quote!(if #given { break '__found Some(#index); } __seen += 1;);
                (quote!(let mut __seen = 0u32;), round, quote!(None))
            }
            "find" => (quote!(), quote!(if #given { break '__found Some(__item); }), quote!(None)),
            "find_map" => {
                let round = quote! {
                    let mut __some = None;
                    __some = #given;
                    if let Some(__value) = __some { break '__found Some(__value); }
                };
                (quote!(), round, quote!(None))
            }
            "next" | "nth" => {
                let skipped = if name == "nth" { self.amount(looping, call)? } else { quote!(0u64) };
                let round = quote!(if __left == 0 { break '__found Some(__item); } __left -= 1;);
                (quote!(let mut __left = #skipped;), round, quote!(None))
            }
            _ if looping.is_exclusive => {
                let advice = "find its position with `iter().enumerate()`, and change the item there";
                self.error(&call.method, format!("`{name}` cannot return a mutable reference: {advice}"));
                return None;
            }
            "last" => (quote!(let mut __last = None;), quote!(__last = Some(__item);), quote!(__last)),
            _ => {
                let (key, item) =
                    if closure.is_some() { (given, quote!(__item)) } else { (quote!(__item), quote!(__read(__item))) };
                // As in Rust: the first of the least, and the last of the greatest.
                let beats = if name.starts_with("min") { quote!(<) } else { quote!(>=) };
                let round = quote! {
                    let __key = __order(#key);
                    if match __best { Some((__was, _)) => __key #beats __was, None => true } {
                        __best = Some((__key, #item));
                    }
                };
                let value = quote!(match __best {
                    Some((_, __item)) => Some(__item),
                    None => None,
                });
                (quote!(let mut __best = None;), round, value)
            }
        };
        let leaves = ["all", "any", "position", "find", "find_map", "next", "nth"].contains(&name.as_str());
        let code = looping.code(None, at(round, span));
        let (before, value) = (at(before, span), at(value, span));
        Some(match leaves {
            true => quote_spanned!(span=> { #before '__found: loop { #code break #value; } }),
            false => quote_spanned!(span=> { #before #code #value }),
        })
    }

    /// The type in `sum::<u64>()`.
    fn wanted_type(&mut self, call: &ExprMethodCall) -> Option<Type> {
        let generics = call.turbofish.as_ref()?;
        match generics.args.first() {
            Some(GenericArgument::Type(ty)) if call.method == "sum" || call.method == "product" => {
                Some(self.world.ty(ty, self.owner))
            }
            _ => {
                self.error(generics, "generic arguments are not supported: remove them");
                None
            }
        }
    }

    /// `(low..high).contains(&value)`, also of floats.
    fn range_contains(&mut self, chain: &Chain, call: &ExprMethodCall, at: At) -> Node {
        let Some((Expr::Range(range), _)) = chain.plain_range() else { unreachable!("the caller has looked") };
        if !self.takes(call, 1, "one value") {
            return Node::error(at);
        }
        let (mut expansion, ty, mut code) = (Expansion::new(&call.method, at), self.vars.any(), quote!(true));
        let below = if matches!(range.limits, RangeLimits::Closed(_)) { quote!(<=) } else { quote!(<) };
        for (end, name, sign) in [(&range.start, "__from", quote!(>=)), (&range.end, "__to", below)] {
            let Some(end) = end else { continue };
            let end = self.expect(end, &ty);
            let name = self.name(&mut expansion, name, end);
            code.extend(quote!(&& __number(__value) #sign #name));
        }
        let value = self.borrowed_argument(&call.args[0], &ty);
        self.name(&mut expansion, "__value", value);
        self.expand(expansion, self::at(code, call.method.span()))
    }
}

/// Suggests a replacement for an unsupported iterator method.
fn advice(name: &str) -> String {
    match name {
        "collect" | "unzip" | "partition" => {
            "this is not supported: `push` the items into a `Ring` or a `List` in a `for` loop".into()
        }
        "min_by" | "max_by" => format!(
            "write `{name}_key(|item| ..)`, with a closure that returns the number to compare, which may be a float"
        ),
        "chain" => "write two consecutive loops".into(),
        "flatten" | "flat_map" => {
            "write nested loops; for items that are an `Option`, `filter_map(|item| *item)`".into()
        }
        "reduce" => "write `fold(first, |a, b| ..)`".into(),
        _ => format!("iterators support {OF_ITERATORS}; for anything else, write a `for` loop"),
    }
}

/// The code, with its errors and faults at this place.
fn at(code: TokenStream, span: proc_macro2::Span) -> TokenStream {
    let respanned = code.into_iter().map(|mut token| {
        if let proc_macro2::TokenTree::Group(group) = &token {
            token = proc_macro2::Group::new(group.delimiter(), at(group.stream(), span)).into();
        }
        token.set_span(span);
        token
    });
    respanned.collect()
}
