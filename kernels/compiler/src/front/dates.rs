//! `Date`, a struct with one `i64` of days since 1970. It is compared like the [time types](super::times).
//!
//! `kernels/actor/src/value/time/date.rs` has the same methods for programs. The calendar arithmetic is Howard Hinnant's:
//! <https://howardhinnant.github.io/date_algorithms.html>.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::{ExprCall, ExprMethodCall};

use super::body::Checker;
use super::errors::At;
use super::infer::Type;
use super::inline::{Expansion, built};
use super::tree::Node;
use crate::ir::{BuiltinType, Int};

const I64: Type = Type::Int(Int::I64);
/// The first and the last day of the years 1 to 9999.
const FIRST: i64 = -719_162;
const LAST: i64 = 2_932_896;
const DAY_US: i64 = 86_400_000_000;

/// Returns the code for whether a number of days is a date.
pub fn is_valid(days: &TokenStream, span: Span) -> TokenStream {
    let before = -FIRST;
    quote_spanned!(span=> #days >= -#before && #days <= #LAST)
}

/// Returns the code for the date with these days, or for a fault.
fn checked(days: TokenStream, span: Span) -> TokenStream {
    let is_valid = is_valid(&quote_spanned!(span=> __days), span);
    quote_spanned!(span=> { let __days = #days; __fits(#is_valid, "date out of range"); __struct(Date, __days) })
}

impl Checker<'_, '_> {
    /// Checks a constructor, such as `Date::from_ymd(2026, 1, 31)`.
    pub fn date_function(&mut self, name: &Ident, call: &ExprCall, at: At) -> Node {
        let span = name.span();
        let (wanted, code): (&[(&str, Type)], _) = match name.to_string().as_str() {
            "from_days" => (&[("count", I64)], checked(quote_spanned!(span=> __count), span)),
            "from_ymd" => (&[("year", I64), ("month", I64), ("day", I64)], from_ymd(span)),
            _ => {
                let known = "`ctx.time().date()`, `from_ymd` or `from_days`";
                self.error(&call.func, format!("`Date` has no function `{name}` in a handler: use {known}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        self.call_span = span;
        let errors = self.world.errors.count();
        let values = self.fixed_arguments(&call.args, wanted, name);
        if self.world.errors.count() > errors {
            return Node::error(at);
        }
        if let Some(days) = self.known_integer(&call.args[0]).filter(|_| wanted.len() == 1) {
            if !(FIRST.into()..=LAST.into()).contains(&days) {
                self.error(&call.args[0], "a `Date` is in the years 1 to 9999");
            }
            return built(BuiltinType::Date, values, at);
        }
        let mut expansion = Expansion::new(name, at);
        for (value, (name, _)) in values.into_iter().zip(wanted) {
            self.name(&mut expansion, &format!("__{name}"), value);
        }
        self.expand(expansion, code)
    }

    /// Checks a method of a date, other than `min` and `max`.
    pub fn date_method(&mut self, days: Node, call: &ExprMethodCall, at: At) -> Node {
        let (span, name) = (call.method.span(), call.method.to_string());
        let code = match name.as_str() {
            "as_days" => quote_spanned!(span=> __it),
            "add_days" => checked(quote_spanned!(span=> __it.saturating_add(__more)), span),
            "weekday" => quote_spanned!(span=> (__it + 3).rem_euclid(7)),
            "midnight" => quote_spanned!(span=> __struct(Timestamp, __it * #DAY_US)),
            "ymd" => ymd(span),
            _ => {
                let known = "`ymd`, `weekday`, `add_days`, `as_days`, `midnight`, `min` and `max`";
                self.error(&call.method, format!("`Date` has no method `{name}`: its methods are {known}"));
                self.check_anyway(&call.args);
                return Node::error(at);
            }
        };
        let mut expansion = Expansion::new(&call.method, at);
        self.name(&mut expansion, "__it", days);
        let errors = self.world.errors.count();
        let wanted = (name == "add_days").then_some(("days", I64));
        for more in self.fixed_arguments(&call.args, wanted.as_slice(), &call.method) {
            self.name(&mut expansion, "__more", more);
        }
        if self.world.errors.count() > errors { Node::error(at) } else { self.expand(expansion, code) }
    }

    /// Checks the method `date` of a timestamp.
    pub fn date_of_timestamp(&mut self, micros: Node, method: &Ident, at: At) -> Node {
        let (span, mut expansion) = (method.span(), Expansion::new(method, at));
        self.name(&mut expansion, "__it", micros);
        self.expand(expansion, checked(quote_spanned!(span=> __it.div_euclid(#DAY_US)), span))
    }
}

/// The calculation counts years from March, so that a leap day is last, and eras of 400 years from the year 0.
fn ymd(span: Span) -> TokenStream {
    quote_spanned! {span=> {
        let __era = (__it + 719_468) / 146_097;
        let __of_era = (__it + 719_468) % 146_097;
        let __year = (__of_era - __of_era / 1_460 + __of_era / 36_524 - __of_era / 146_096) / 365;
        let __of_year = __of_era - (365 * __year + __year / 4 - __year / 100);
        let __month = (5 * __of_year + 2) / 153;
        (__era * 400 + __year + __month / 10, (__month + 2) % 12 + 1, __of_year - (153 * __month + 2) / 5 + 1)
    }}
}

fn from_ymd(span: Span) -> TokenStream {
    quote_spanned! {span=> {
        let __is_leap = __year % 4 == 0 && (__year % 100 != 0 || __year % 400 == 0);
        let __length = if __month == 2 { 28 + __is_leap as i64 } else { 30 + ((__month ^ __month >> 3) & 1) };
        if __year >= 1 && __year <= 9_999 && __month >= 1 && __month <= 12 && __day >= 1 && __day <= __length {
            let __years = __year - (__month <= 2) as i64;
            let __of_year = (153 * ((__month + 9) % 12) + 2) / 5 + __day - 1;
            Some(__struct(Date, 365 * __years + __years / 4 - __years / 100 + __years / 400 + __of_year - 719_468))
        } else {
            None
        }
    }}
}
