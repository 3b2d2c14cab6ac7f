//! Parses numbers as people and spreadsheets write them. A number with two possible values is refused.

use clap::ValueEnum;
use ringhold_actor::decimal::{self, Decimal};

/// Besides the point and the comma, these may separate thousands.
const GROUPING: [char; 7] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’', '_'];
/// Spreadsheets write numbers from this size on with an exponent, and drop digits.
const ROUNDED_FROM: i128 = 100_000_000_000;

/// The decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mark {
    /// 1,234.5
    Point,
    /// 1.234,5
    Comma,
}

/// Why a text is not a number of the wanted kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    Invalid,
    Ambiguous,
    Fraction,
    Rounded,
}

impl Error {
    /// Returns words that follow the text.
    pub fn why(self) -> &'static str {
        match self {
            Error::Invalid => "is not a number",
            Error::Ambiguous => "may have a decimal or a thousands separator: add --decimal point or --decimal comma",
            Error::Fraction => "is not a whole number",
            Error::Rounded => "has lost digits in a spreadsheet: format the column as text, and export it again",
        }
    }
}

impl Mark {
    /// Returns the decimal separator, and the thousands separator that goes with it.
    pub fn signs(self) -> (char, char) {
        match self {
            Mark::Point => ('.', ','),
            Mark::Comma => (',', '.'),
        }
    }
}

/// A number without separators.
pub struct Number<'a> {
    is_negative: bool,
    whole: String,
    fraction: &'a str,
    exponent: i32,
    /// The decimal separator, if the text is valid with only one of the two.
    pub shows: Option<Mark>,
}

impl<'a> Number<'a> {
    /// Parses a number whose decimal separator is `mark` or, without that, the only one that fits.
    pub fn parse(text: &'a str, mark: Option<Mark>) -> Result<Number<'a>, Error> {
        if let Some(mark) = mark {
            return Number::with(text, mark).ok_or(Error::Invalid);
        }
        match (Number::with(text, Mark::Point), Number::with(text, Mark::Comma)) {
            (Some(_), Some(_)) if text.contains(['.', ',']) => Err(Error::Ambiguous),
            (Some(number), Some(_)) => Ok(number),
            (Some(number), None) => Ok(Number { shows: Some(Mark::Point), ..number }),
            (None, Some(number)) => Ok(Number { shows: Some(Mark::Comma), ..number }),
            (None, None) => Err(Error::Invalid),
        }
    }

    fn with(text: &'a str, mark: Mark) -> Option<Number<'a>> {
        let bracketed = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
        let negative = text.strip_prefix(['-', '−']).or_else(|| text.strip_suffix('-')).or(bracketed);
        let unsigned = negative.or_else(|| text.strip_prefix('+')).unwrap_or(text);
        let (digits, exponent) = match unsigned.split_once(['e', 'E']) {
            Some((digits, exponent)) => (digits, Some(exponent.parse().ok()?)),
            None => (unsigned, None),
        };
        let (decimal, thousands) = mark.signs();
        let (whole, fraction) = digits.split_once(decimal).unwrap_or((digits, ""));
        let whole = match whole.chars().find(|c| !c.is_ascii_digit()) {
            None => whole.to_string(),
            Some(between) if exponent.is_none() && (between == thousands || GROUPING.contains(&between)) => {
                ungrouped(whole, between)?
            }
            Some(_) => return None,
        };
        let is_valid = is_digits(fraction) && whole.len() + fraction.len() > 0;
        let (is_negative, exponent) = (negative.is_some(), exponent.unwrap_or(0));
        is_valid.then_some(Number { is_negative, whole, fraction, exponent, shows: None })
    }

    /// Returns the exact value. One that is too large for any integer type saturates.
    pub fn integer(&self) -> Result<i128, Error> {
        let digits = format!("{}{}", self.whole, self.fraction);
        let significant = digits.trim_end_matches('0');
        if significant.is_empty() {
            return Ok(0);
        }
        let shift = i64::from(self.exponent) - self.fraction.len() as i64;
        let zeros = u32::try_from((digits.len() - significant.len()) as i64 + shift).map_err(|_| Error::Fraction)?;
        let value = significant.parse().unwrap_or(i128::MAX).saturating_mul(10i128.saturating_pow(zeros));
        if self.is_rounded() {
            return Err(Error::Rounded);
        }
        Ok(if self.is_negative { -value } else { value })
    }

    /// Returns whether a spreadsheet has dropped digits of the number.
    pub fn is_rounded(&self) -> bool {
        let has_zeros_appended = i64::from(self.exponent) > self.fraction.len() as i64 && !self.fraction.is_empty();
        has_zeros_appended && self.truncated(0).is_none_or(|value| value.abs() >= ROUNDED_FROM)
    }

    /// Returns the exact value, with the places as they are written.
    pub fn decimal(&self) -> Result<Decimal, decimal::Error> {
        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}0{}.{}e{}", self.whole, self.fraction, self.exponent).parse()
    }

    /// Returns the value times ten to the power of `decimals`, without its fraction. Returns `None` if that is too large.
    pub fn truncated(&self, decimals: i64) -> Option<i128> {
        let digits = format!("0{}{}", self.whole, self.fraction);
        let shift = i64::from(self.exponent) - self.fraction.len() as i64 + decimals;
        let kept: i128 = digits[..(digits.len() as i64 + shift.min(0)).max(1) as usize].parse().ok()?;
        let value = kept.checked_mul(10i128.checked_pow(shift.max(0).try_into().ok()?)?)?;
        Some(if self.is_negative { -value } else { value })
    }

    /// Returns whether the number is written with decimals or an exponent.
    pub fn is_float(&self) -> bool {
        !self.fraction.is_empty() || self.exponent != 0
    }

    /// Returns the number as Rust parses floats.
    pub fn plain(&self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        format!("{sign}0{}.{}0e{}", self.whole, self.fraction, self.exponent)
    }
}

pub fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Joins groups of three digits.
fn ungrouped(whole: &str, between: char) -> Option<String> {
    let mut groups = whole.split(between);
    let first = groups.next()?;
    let is_first_valid = (1..=3).contains(&first.len()) && !first.starts_with('0');
    (is_first_valid && groups.all(|group| group.len() == 3 && is_digits(group))).then(|| whole.replace(between, ""))
}
