//! Decimal numbers of up to 28 digits, which compute as Python's `Decimal` does in its default context.
//!
//! The arithmetic is written once, in the handler language: `kernels/compiler/src/front/decimals/library.rs`.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Add, AddAssign, Div, DivAssign, Mul, MulAssign, Neg, Rem, RemAssign, Sub, SubAssign};
use std::str::FromStr;

use crate::plain::Plain;
use crate::schema;
use crate::text::Text;

/// The most digits of a decimal, without its leading zeros.
pub const DIGITS_MAX: u32 = 28;
/// The most places after the point, and the most zeros that follow the digits.
pub const PLACES_MAX: i64 = 99_999;
/// The text of every decimal fits into this many bytes.
pub const TEXT_BYTES: usize = 40;

/// The value of one in the upper digits.
const LIMB: u64 = 10u64.pow(18);
const SIGN: u64 = 1 << 39;
const EXPONENT_SHIFT: u32 = 40;

/// A decimal number of up to 28 digits. It keeps its places: `12.50` equals `12.5`, but prints differently.
///
/// A result with more digits is rounded to the nearest, and a half to the even neighbour. The operators panic where a handler faults.
#[derive(Clone, Copy, Default)]
#[repr(C)]
pub struct Decimal {
    /// The lower 18 digits.
    #[doc(hidden)]
    pub low: u64,
    /// The upper 10 digits in bits 0 to 38, the sign in bit 39, and the signed power of ten above it.
    #[doc(hidden)]
    pub high: u64,
}

/// Why a text or a number is not a [`Decimal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not a finite number.
    #[error("write a decimal like 12.50, with a point and without thousands separators")]
    Syntax,
    /// The number could only be stored rounded.
    #[error("a Decimal has at most {DIGITS_MAX} digits: round it first")]
    Digits,
    /// The number is too large or too small.
    #[error("the exponent of a Decimal is from -{PLACES_MAX} to {PLACES_MAX}")]
    Exponent,
}

impl Decimal {
    /// Zero without places, which is the value in a new actor.
    pub const ZERO: Decimal = Decimal { low: 0, high: 0 };

    /// Creates a decimal from its digits and the number of places among them: `Decimal::new(1250, 2)` is 12.50.
    ///
    /// # Panics
    /// If `places` is beyond ±99,999.
    pub const fn new(digits: i64, places: i64) -> Decimal {
        match Decimal::from_digits(digits < 0, digits.unsigned_abs() as u128, places) {
            Ok(decimal) => decimal,
            Err(_) => panic!("a Decimal has at most 99,999 places"),
        }
    }

    /// Creates a decimal from its sign, its digits and its places. It drops final zeros beyond 28 digits.
    ///
    /// # Errors
    /// If no decimal has this value.
    pub const fn from_digits(is_negative: bool, mut digits: u128, mut places: i64) -> Result<Decimal, Error> {
        while digits >= 10u128.pow(DIGITS_MAX) {
            if !digits.is_multiple_of(10) {
                return Err(Error::Digits);
            }
            digits /= 10;
            places = places.saturating_sub(1);
        }
        if places < -PLACES_MAX || places > PLACES_MAX {
            return Err(Error::Exponent);
        }
        let upper = if digits < LIMB as u128 { 0 } else { (digits / LIMB as u128) as u64 };
        let high = (-places << EXPONENT_SHIFT) as u64 | if is_negative { SIGN } else { 0 } | upper;
        Ok(Decimal { low: (digits - upper as u128 * LIMB as u128) as u64, high })
    }

    #[doc(hidden)]
    #[inline(always)]
    pub const fn of_words(low: u64, high: u64) -> Decimal {
        Decimal { low, high }
    }

    /// Returns the digits, without the sign and the point.
    pub const fn digits(self) -> u128 {
        (self.high % SIGN) as u128 * LIMB as u128 + self.low as u128
    }

    /// Returns the number of places after the point. It is negative for a number such as `1E+3`.
    pub const fn places(self) -> i64 {
        -(self.high as i64 >> EXPONENT_SHIFT)
    }

    /// Returns whether the decimal has a minus sign, which zero can have too.
    pub const fn is_sign_negative(self) -> bool {
        self.high & SIGN != 0
    }

    /// Returns whether the bytes are within the limits. Only raw bytes from outside can fail this.
    pub(crate) fn is_valid(self) -> bool {
        self.low < LIMB && self.digits() < 10u128.pow(DIGITS_MAX) && self.places().abs() <= PLACES_MAX
    }

    /// Returns an integer that is ordered as the decimal is. Equal values have one rank, and no value lies between two consecutive
    /// ranks.
    #[doc(hidden)]
    pub fn rank(self) -> i128 {
        let Some(count) = self.digits().checked_ilog10().map(|log| log + 1) else { return 0 };
        let magnitude = i128::from(i64::from(count) - self.places() + (1 << 24));
        let rank = (magnitude << 100) + (self.digits() * 10u128.pow(DIGITS_MAX.saturating_sub(count))) as i128;
        if self.is_sign_negative() { -rank } else { rank }
    }
}

/// Defines methods by compiling those of the handler language.
macro_rules! compiled {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $ty:ident)?) -> $result:ty;)*) => {
        #[crate::shared]
        mod compiled {
            $(pub fn $name(it: Decimal $(, $argument: $ty)?) -> $result { it.$name($($argument)?) })*

            pub fn neg(it: Decimal) -> Decimal {
                -it
            }
        }

        impl Decimal {
            $($(#[$doc])* #[must_use] pub fn $name(self $(, $argument: $ty)?) -> $result {
                compiled::$name(self $(, $argument)?)
            })*
        }
    };
}
compiled! {
    /// Adds, or returns `None` if the exponent overflows.
    fn checked_add(other: Decimal) -> Option<Decimal>;
    /// Subtracts, or returns `None` if the exponent overflows.
    fn checked_sub(other: Decimal) -> Option<Decimal>;
    /// Multiplies, or returns `None` if the exponent overflows.
    fn checked_mul(other: Decimal) -> Option<Decimal>;
    /// Divides, or returns `None` if the divisor is zero or the exponent overflows.
    fn checked_div(other: Decimal) -> Option<Decimal>;
    /// Returns the remainder of [`Decimal::div_trunc`], or `None` where that panics.
    fn checked_rem(other: Decimal) -> Option<Decimal>;
    /// Returns the whole part of the quotient. Panics if the divisor is zero, or if the result has more than 28 digits.
    fn div_trunc(other: Decimal) -> Decimal;
    /// Rounds or extends to this many places. A half goes to the even neighbour.
    ///
    /// All rounding methods panic if the result has more than 28 digits.
    fn round(places: i64) -> Decimal;
    /// Rounds to this many places. A half goes away from zero.
    fn round_half_up(places: i64) -> Decimal;
    /// Rounds to this many places. A half goes towards zero.
    fn round_half_down(places: i64) -> Decimal;
    /// Rounds away from zero to this many places.
    fn round_up(places: i64) -> Decimal;
    /// Rounds towards zero to this many places.
    fn trunc(places: i64) -> Decimal;
    /// Rounds towards positive infinity to this many places.
    fn ceil(places: i64) -> Decimal;
    /// Rounds towards negative infinity to this many places.
    fn floor(places: i64) -> Decimal;
    /// Removes the final zeros. Panics if the exponent overflows.
    fn normalize() -> Decimal;
    /// Returns the decimal without its sign.
    fn abs() -> Decimal;
    /// Returns whether the decimal is zero.
    fn is_zero() -> bool;
    /// Returns the whole part, or `None` if it does not fit.
    fn to_i64() -> Option<i64>;
    /// Returns the nearest float.
    fn to_f64() -> f64;
    /// Returns the text of Python's `str`, which has an exponent if the places are negative or the number is below 10⁻⁶.
    fn to_text() -> Text<40>;
}

macro_rules! operators {
    ($($operator:ident $name:ident $assignment:ident $assign:ident $checked:ident),*) => {$(
        impl $operator for Decimal {
            type Output = Decimal;

            fn $name(self, other: Decimal) -> Decimal {
                self.$checked(other).expect("decimal overflow, or division by zero")
            }
        }

        impl $assignment for Decimal {
            fn $assign(&mut self, other: Decimal) {
                *self = self.$name(other);
            }
        }
    )*};
}
operators!(
    Add add AddAssign add_assign checked_add,
    Sub sub SubAssign sub_assign checked_sub,
    Mul mul MulAssign mul_assign checked_mul,
    Div div DivAssign div_assign checked_div,
    Rem rem RemAssign rem_assign checked_rem
);

impl Neg for Decimal {
    type Output = Decimal;

    fn neg(self) -> Decimal {
        compiled::neg(self)
    }
}

impl std::iter::Sum for Decimal {
    fn sum<I: Iterator<Item = Decimal>>(terms: I) -> Decimal {
        terms.fold(Decimal::ZERO, Add::add)
    }
}

impl From<i64> for Decimal {
    fn from(whole: i64) -> Decimal {
        Decimal::new(whole, 0)
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Decimal) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Decimal) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Decimal) -> bool {
        self.rank() == other.rank()
    }
}

impl Eq for Decimal {}

impl Hash for Decimal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.rank().hash(state);
    }
}

/// Reads `12.50`, `-1_000` or `1.5E+3`. It never rounds.
impl FromStr for Decimal {
    type Err = Error;

    fn from_str(text: &str) -> Result<Decimal, Error> {
        let text = text.trim();
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let mut places = exponent.parse::<i64>().map_err(|_| Error::Syntax)?.saturating_neg();
        let unsigned = number.strip_prefix(['+', '-']).unwrap_or(number);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let count = |part: &str| part.bytes().filter(|byte| *byte != b'_').count();
        let all = whole.bytes().chain(fraction.bytes()).filter(|byte| *byte != b'_');
        if count(whole) + count(fraction) == 0 || !all.clone().all(|byte| byte.is_ascii_digit()) {
            return Err(Error::Syntax);
        }
        places = places.saturating_add(count(fraction) as i64);
        let mut digits = 0u128;
        for byte in all {
            match byte - b'0' {
                digit if digits < 10u128.pow(DIGITS_MAX - 1) => digits = digits * 10 + u128::from(digit),
                0 => places = places.saturating_sub(1),
                _ => return Err(Error::Digits),
            }
        }
        Decimal::from_digits(number.starts_with('-'), digits, places)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_valid() {
            return f.pad("NaN");
        }
        f.pad_integral(!self.is_sign_negative(), "", self.to_text().as_str().trim_start_matches('-'))
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

// SAFETY: two integers without padding.
unsafe impl Plain for Decimal {
    const SIZE: usize = 16;
    const ALIGN: usize = 8;
    fn describe() -> schema::Type {
        let words = (schema::HELD, 0, <[u64; 2]>::describe as fn() -> schema::Type, None);
        schema::Type::structure("Decimal", 16, 8, &[words])
    }
    #[inline(always)]
    unsafe fn write(&self, to: *mut u8) {
        // SAFETY: guaranteed by the caller.
        unsafe { [self.low, self.high].write(to) }
    }
    #[inline(always)]
    unsafe fn read(from: *const u8) -> Option<Self> {
        // SAFETY: guaranteed by the caller.
        unsafe { <[u64; 2]>::read(from) }.map(|[low, high]| Decimal { low, high })
    }
}

#[cfg(test)]
mod tests;
