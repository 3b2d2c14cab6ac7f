//! Numeric constants, read without rounding for integers and decimals, and with one rounding for floats.

use ringhold_actor::decimal::{DIGITS_MAX, Decimal};

use crate::error::excerpt;

/// A number as it was written.
#[derive(Clone, Debug)]
pub(crate) struct Number {
    is_negative: bool,
    /// The number is these decimal digits times ten to the power of `exponent`.
    digits: String,
    exponent: i32,
}

impl Number {
    /// Reads `12`, `1_000`, `0.5`, `1e6` or `0xff`. The error describes the problem.
    pub fn parse(text: &str, is_negative: bool) -> Result<Number, String> {
        let wrong = || format!("`{}` is not a number: write it like 1_000, 0.5, 1e6 or 0xff", excerpt(text));
        let plain = text.replace('_', "").to_ascii_lowercase();
        if let Some(hex) = plain.strip_prefix("0x") {
            let value = u64::from_str_radix(hex, 16).map_err(|_| wrong())?;
            return Ok(Number { is_negative, digits: value.to_string(), exponent: 0 });
        }
        let (mantissa, exponent) = plain.split_once('e').unwrap_or((&plain, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        let exponent: i16 = exponent.parse().map_err(|_| wrong())?;
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(wrong());
        }
        Ok(Number { is_negative, digits, exponent: i32::from(exponent) - fraction.len() as i32 })
    }

    /// Returns the greatest integer that is not above the number, and whether a fraction remains. It saturates far beyond 64 bits.
    pub fn floor(&self) -> (i128, bool) {
        let places = self.exponent.min(0).unsigned_abs() as usize;
        let (whole, fraction) = self.digits.split_at(self.digits.len().saturating_sub(places));
        let has_fraction = fraction.bytes().any(|digit| digit != b'0');
        let magnitude = whole
            .bytes()
            .fold(0i128, |sum, digit| sum.saturating_mul(10).saturating_add((digit - b'0').into()))
            .saturating_mul(10i128.saturating_pow(self.exponent.max(0).unsigned_abs()));
        (if self.is_negative { -magnitude - i128::from(has_fraction) } else { magnitude }, has_fraction)
    }

    /// Like [`Number::floor`], in the ranks of decimals. Returns `None` beyond their exponents.
    pub fn decimal_floor(&self) -> Option<(i128, bool)> {
        let digits = self.digits.trim_start_matches('0');
        let (kept, rest) = digits.split_at(digits.len().min(DIGITS_MAX as usize));
        let places = -(i64::from(self.exponent) + rest.len() as i64);
        let rank = Decimal::from_digits(self.is_negative, kept.parse().unwrap_or(0), places).ok()?.rank();
        let has_more = rest.bytes().any(|digit| digit != b'0');
        Some((rank - i128::from(has_more && self.is_negative), has_more))
    }

    /// Returns the number as an integer, if it has no fraction.
    pub fn whole(&self) -> Option<i128> {
        let (floor, has_fraction) = self.floor();
        (!has_fraction).then_some(floor)
    }

    /// Returns the nearest `f64`, which is infinite if the number is too large.
    pub fn to_f64(&self) -> f64 {
        self.scientific().parse().expect("digits with an exponent are a float")
    }

    /// Returns the nearest `f32`, so that a field equals the constant that it prints as. A number outside the range of `f32` is
    /// not rounded to zero or infinity.
    pub fn to_f32(&self) -> f64 {
        let narrow: f32 = self.scientific().parse().expect("digits with an exponent are a float");
        if narrow.is_finite() && narrow != 0.0 { narrow.into() } else { self.to_f64() }
    }

    fn scientific(&self) -> String {
        format!("{}{}e{}", if self.is_negative { "-" } else { "" }, self.digits, self.exponent)
    }
}
