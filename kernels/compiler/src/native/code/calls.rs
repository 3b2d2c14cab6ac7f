//! Operators, calls and built-in methods as Rust. Arithmetic is the same in debug and release builds.

use super::*;
use crate::faults::CheckKind;

impl Emitter<'_> {
    /// `a op b`, both of type `of` (but for the right side of shifts).
    pub(super) fn binary(
        &self,
        op: BinOp,
        of: &Ty,
        a: TokenStream,
        b: TokenStream,
        right: &Expr,
        whole: &Expr,
    ) -> TokenStream {
        let span = whole.span;
        let plain = |operator: TokenStream| quote_spanned!(span=> (#a) #operator (#b));
        match (op, of) {
            (BinOp::Add, Ty::Int(int)) => arithmetic(*int, "add", [a, b], whole),
            (BinOp::Sub, Ty::Int(int)) => arithmetic(*int, "sub", [a, b], whole),
            (BinOp::Mul, Ty::Int(int)) => arithmetic(*int, "mul", [a, b], whole),
            (BinOp::Div, Ty::Int(int)) => self.division(*int, "div", a, b, right, whole),
            (BinOp::Rem, Ty::Int(int)) => self.division(*int, "rem", a, b, right, whole),
            (BinOp::Shl, Ty::Int(int)) => method(*int, "wrapping_shl", [a, shift_count(*int, b, whole)], span),
            (BinOp::Shr, Ty::Int(int)) => method(*int, "wrapping_shr", [a, shift_count(*int, b, whole)], span),
            (BinOp::Add, _) => plain(quote!(+)),
            (BinOp::Sub, _) => plain(quote!(-)),
            (BinOp::Mul, _) => plain(quote!(*)),
            (BinOp::Div, _) => plain(quote!(/)),
            (BinOp::Rem, _) => plain(quote!(%)),
            (BinOp::BitAnd, _) => plain(quote!(&)),
            (BinOp::BitOr, _) => plain(quote!(|)),
            (BinOp::BitXor, _) => plain(quote!(^)),
            (BinOp::Shl | BinOp::Shr, _) => unreachable!("only integers are shifted"),
            (BinOp::Eq, _) => plain(quote!(==)),
            (BinOp::Ne, _) => plain(quote!(!=)),
            (BinOp::Lt, _) => plain(quote!(<)),
            (BinOp::Le, _) => plain(quote!(<=)),
            (BinOp::Gt, _) => plain(quote!(>)),
            (BinOp::Ge, _) => plain(quote!(>=)),
        }
    }

    fn division(
        &self,
        int: Int,
        name: &str,
        a: TokenStream,
        b: TokenStream,
        right: &Expr,
        whole: &Expr,
    ) -> TokenStream {
        let (span, line) = (whole.span, line(whole.span));
        let divide = |a: TokenStream, b: TokenStream| {
            if faults::known_divisor(right) {
                return method(int, &format!("wrapping_{name}"), [a, b], span);
            }
            let name = Ident::new(name, span);
            quote_spanned!(span=> ::ringhold::rt::arith::#name(#a, #b, #line)?)
        };
        if !whole.is_strict {
            return divide(a, b);
        }
        let (dividend, divisor) = (ours("dividend"), ours("divisor"));
        let result = divide(quote!(#dividend), quote!(#divisor));
        quote_spanned!(span=> ({ let (#dividend, #divisor) = ::ringhold::rt::arith::divisible(#a, #b, #line)?; #result }))
    }

    pub(super) fn call(&self, id: usize, arguments: &[Argument], to_twin: bool, span: Span) -> TokenStream {
        let function = &self.module.functions[id];
        let name = respan(&if to_twin { twin_name(function) } else { inner_name(function) }, span);
        let journal = to_twin.then(journal).map(|journal| quote!(&mut *#journal));
        let question = function.can_fault.then(|| quote_spanned!(span=> ?));
        let is_method = function.params.first().is_some_and(|param| function.locals[param.local.0].ident == "self");
        if is_method {
            // As a method call, so that `&mut self` is borrowed only after the arguments, as Rust has it.
            let receiver = match &arguments[0] {
                Argument::Value(value) => self.operand(value),
                Argument::Ref(place) | Argument::RefMut(place) => {
                    let inner = self.place(place);
                    if place.deref && place.projections.is_empty() { quote!((#inner)) } else { inner }
                }
                Argument::Context => unreachable!("a context is no receiver"),
            };
            let rest = arguments[1..].iter().map(|argument| self.argument(argument)).chain(journal);
            return quote_spanned!(span=> #receiver.#name(#(#rest),*) #question);
        }
        let arguments = arguments.iter().map(|argument| self.argument(argument)).chain(journal);
        match &function.owner {
            Some(owner) => {
                let owner = ty(self.module, owner);
                quote_spanned!(span=> <#owner>::#name(#(#arguments),*) #question)
            }
            None => quote_spanned!(span=> #name(#(#arguments),*) #question),
        }
    }

    pub(super) fn argument(&self, argument: &Argument) -> TokenStream {
        match argument {
            Argument::Value(value) => self.expr(value),
            Argument::Ref(place) => {
                let place = self.place(place);
                quote!(&#place)
            }
            Argument::RefMut(place) => {
                let place = self.place(place);
                quote!(&mut #place)
            }
            Argument::Context => {
                self.askers.update(|askers| askers + 1);
                let context = self.context();
                quote!(&mut *#context)
            }
        }
    }

    pub(super) fn builtin(&self, builtin: Builtin, arguments: &[Expr], whole: &Expr) -> TokenStream {
        use Builtin::*;
        let span = whole.span;
        let receiver = &arguments[0].ty;
        let values: Vec<_> = arguments.iter().map(|argument| self.expr(argument)).collect();
        let inherent = |name: &str| {
            let (of, name) = (ty(self.module, receiver), Ident::new(name, span));
            quote_spanned!(span=> <#of>::#name(#(#values),*))
        };
        let own = |name: &str| {
            let name = Ident::new(name, span);
            quote_spanned!(span=> ::ringhold::rt::arith::Float::#name(#(#values),*))
        };
        let is_float = matches!(receiver, Ty::Float(_));
        match builtin {
            WrappingAdd => inherent("wrapping_add"),
            WrappingSub => inherent("wrapping_sub"),
            WrappingMul => inherent("wrapping_mul"),
            WrappingNeg => inherent("wrapping_neg"),
            WrappingShl => inherent("wrapping_shl"),
            WrappingShr => inherent("wrapping_shr"),
            SaturatingAdd => inherent("saturating_add"),
            SaturatingSub => inherent("saturating_sub"),
            SaturatingMul => inherent("saturating_mul"),
            OverflowingMul => {
                let product = inherent("overflowing_mul");
                quote_spanned!(span=> #product.1)
            }
            Pow if whole.is_strict => exact(inherent("checked_pow"), span),
            Pow => inherent("wrapping_pow"),
            RotateLeft => inherent("rotate_left"),
            RotateRight => inherent("rotate_right"),
            LeadingZeros => inherent("leading_zeros"),
            TrailingZeros => inherent("trailing_zeros"),
            CountOnes => inherent("count_ones"),
            CountZeros => inherent("count_zeros"),
            SwapBytes => inherent("swap_bytes"),
            ReverseBits => inherent("reverse_bits"),
            AbsDiff => inherent("abs_diff"),
            UnsignedAbs => inherent("unsigned_abs"),
            Abs if whole.is_strict => exact(inherent("checked_abs"), span),
            Abs => inherent("wrapping_abs"),
            Signum => inherent("signum"),
            IsPositive => inherent("is_positive"),
            IsNegative => inherent("is_negative"),
            DivEuclid | RemEuclid => {
                let (Ty::Int(int), [a, b]) = (receiver, &values[..]) else {
                    unreachable!("only integers are divided so, by one divisor")
                };
                let name = if builtin == DivEuclid { "div_euclid" } else { "rem_euclid" };
                self.division(*int, name, a.clone(), b.clone(), &arguments[1], whole)
            }
            IsPowerOfTwo => inherent("is_power_of_two"),
            Min if is_float => own("least"),
            Max if is_float => own("greatest"),
            Min => quote_spanned!(span=> ::core::cmp::Ord::min(#(#values),*)),
            Max => quote_spanned!(span=> ::core::cmp::Ord::max(#(#values),*)),
            Clamp if faults::known_bounds(&arguments[1], &arguments[2]) => {
                quote_spanned!(span=> ::ringhold::rt::arith::clamp_ordered(#(#values),*))
            }
            Clamp => {
                let line = line(span);
                quote_spanned!(span=> ::ringhold::rt::arith::clamp(#(#values,)* #line)?)
            }
            Check(index) => {
                let check = &self.module.checks[index];
                let line = check.line;
                let tag = check.tag();
                let kind = match check.kind {
                    CheckKind::Assertion => quote_spanned!(span=> Assertion),
                    CheckKind::Overflow => quote_spanned!(span=> Overflow),
                    CheckKind::Exception => quote_spanned!(span=> Exception),
                };
                quote_spanned!(span=> ::ringhold::rt::Abort::unless(#(#values,)* ::ringhold::rt::FaultKind::#kind, #line, #tag)?)
            }
            Heap(_) => unreachable!("the macro refuses types that grow"),
            FloatAbs => inherent("abs"),
            Sqrt => inherent("sqrt"),
            Floor => inherent("floor"),
            Ceil => inherent("ceil"),
            Trunc => inherent("trunc"),
            Round => inherent("round"),
            MulAdd => inherent("mul_add"),
            IsNan => inherent("is_nan"),
            IsFinite => inherent("is_finite"),
            IsInfinite => inherent("is_infinite"),
            ToBits => own("canonical_bits"),
            FromBits => {
                let of = match receiver {
                    Ty::Int(Int::U32) => quote!(f32),
                    _ => quote!(f64),
                };
                quote_spanned!(span=> #of::from_bits(#(#values),*))
            }
        }
    }

    /// Emits `id(key)`, with an assertion that the actor type has such keys.
    pub(super) fn make_id(&self, foreign: Option<usize>, key: &Expr, span: Span) -> TokenStream {
        let path = foreign.map(|foreign| &self.module.foreign[foreign].path);
        let actor = path.map_or_else(|| quote!(Actor), |path| quote!(#path::Actor));
        let actor = quote_spanned!(span=> <#actor as ::ringhold::rt::Actor>);
        let made = if let Ty::Struct(id) = key.ty { self.module.structs[id].made } else { None };
        let (given, complaint) = match made {
            Some(BuiltinType::Text(capacity)) => (
                KeyType::Text(capacity as u8),
                format!("this key is a `Text<{capacity}>`, but the actor type's keys are shorter, or of another type"),
            ),
            Some(_) => (KeyType::Uuid, "this key is a `Uuid`, but the actor type does not declare `key = Uuid`".into()),
            None => (KeyType::U64, "this key is a `u64`, but the actor type's keys are a `Text` or a `Uuid`".into()),
        };
        let (given, value) = (key_type(given), self.expr(key));
        let id = match made {
            Some(_) => quote_spanned!(span=> ::ringhold::rt::Address(#actor::TYPE, (#value).bytes)),
            None => quote_spanned!(span=> ::ringhold::rt::ActorId::new(#actor::TYPE, ::ringhold::rt::Key(#value))),
        };
        if made.is_none() && foreign.is_none() && self.module.key.bytes() == 0 {
            return id;
        }
        quote_spanned! {span=> ({
            const _: () = ::core::assert!(#actor::KEY.holds(#given), #complaint);
            #id
        })}
    }

    pub(super) fn context_method<'e>(
        &self,
        name: &str,
        arguments: impl IntoIterator<Item = &'e Expr>,
        span: Span,
    ) -> TokenStream {
        let (context, name) = (self.context(), Ident::new(name, span));
        let askers = self.askers.get();
        let arguments: Vec<TokenStream> = arguments.into_iter().map(|argument| self.expr(argument)).collect();
        if askers == self.askers.get() {
            return quote_spanned!(span=> #context.#name(#(#arguments),*));
        }
        // An argument changes the context too: it comes first.
        let names: Vec<Ident> = (0..arguments.len()).map(|index| format_ident!("__argument_{index}")).collect();
        quote_spanned!(span=> { #(let #names = #arguments;)* #context.#name(#(#names),*) })
    }
}

/// Emits an operation that wraps, unless `whole` is strict.
pub(super) fn arithmetic<const N: usize>(
    int: Int,
    name: &str,
    operands: [TokenStream; N],
    whole: &Expr,
) -> TokenStream {
    if whole.is_strict {
        exact(method(int, &format!("checked_{name}"), operands, whole.span), whole.span)
    } else {
        method(int, &format!("wrapping_{name}"), operands, whole.span)
    }
}

fn exact(checked: TokenStream, span: Span) -> TokenStream {
    let line = line(span);
    quote_spanned!(span=> ::ringhold::rt::arith::exact(#checked, #line)?)
}

fn shift_count(of: Int, count: TokenStream, whole: &Expr) -> TokenStream {
    let (span, bits, line) = (whole.span, of.bits(), line(whole.span));
    if whole.is_strict {
        quote_spanned!(span=> ::ringhold::rt::arith::shift_count(#count, #bits, #line)?)
    } else {
        quote!((#count) as u32)
    }
}

fn method<const N: usize>(int: Int, name: &str, arguments: [TokenStream; N], span: Span) -> TokenStream {
    let (int, name) = (int_ident(int), Ident::new(name, span));
    quote_spanned!(span=> #int::#name(#(#arguments),*))
}
