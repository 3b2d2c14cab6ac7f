//! Converts between integers, floats and decimals. Floats and decimals do not convert into each other.

use std::ops::RangeInclusive;

use super::{Filled, Fit, misfit, shown};
use crate::decimal::Decimal;
use crate::plain::Plain;
use crate::schema::{Scalar, ScalarValue, Shape, Type};

/// Returns the integers that a numeric type holds without gaps.
fn integers(ty: &Type) -> Option<RangeInclusive<i128>> {
    match ty.shape() {
        Shape::Scalar(Scalar::F32) => Some(-(1 << f32::MANTISSA_DIGITS)..=1 << f32::MANTISSA_DIGITS),
        Shape::Scalar(Scalar::F64) => Some(-(1 << f64::MANTISSA_DIGITS)..=1 << f64::MANTISSA_DIGITS),
        Shape::Scalar(scalar) => scalar.range(),
        Shape::Decimal => Some(i64::MIN.into()..=u64::MAX.into()),
        _ => None,
    }
}

fn is_integer(ty: &Type) -> bool {
    ty.scalar().is_some_and(|scalar| scalar.range().is_some())
}

pub(super) fn fit(from: &Type, to: &Type) -> Fit {
    let Some((was, is)) = integers(from).zip(integers(to)) else { return Fit::Never };
    match (from, to) {
        (Type::F32, Type::F64) => Fit::Always,
        (Type::F64, Type::F32) => Fit::Depends,
        _ if is_integer(from) && is.contains(was.start()) && is.contains(was.end()) => Fit::Always,
        _ if is_integer(from) || is_integer(to) => Fit::Depends,
        _ => Fit::Never,
    }
}

/// Converts a number if `to` has the same one. With `may_round`, an `f64` also converts to the nearest `f32`.
pub(super) fn convert(from: &Type, to: &Type, bytes: &[u8], out: &mut [u8], may_round: bool) -> Filled {
    let converted = match from.scalar().and_then(|scalar| scalar.read(bytes)) {
        Some(ScalarValue::Signed(value)) => of_integer(value.into(), to),
        Some(ScalarValue::Unsigned(value)) => of_integer(value.into(), to),
        Some(ScalarValue::F32(value)) => of_float(value.into(), to, may_round),
        Some(ScalarValue::F64(value)) => of_float(value, to, may_round),
        _ => Decimal::from_bytes(bytes).and_then(whole).and_then(|value| of_integer(value, to)),
    };
    let converted =
        converted.ok_or_else(|| misfit(format!("contains {}, which is no {}", shown(from, bytes), to.name())))?;
    out[..converted.len()].copy_from_slice(&converted);
    Ok(())
}

fn of_integer(value: i128, to: &Type) -> Option<Vec<u8>> {
    match to.scalar() {
        Some(Scalar::F32) => (value as f32 as i128 == value).then(|| (value as f32).to_bytes()),
        Some(Scalar::F64) => (value as f64 as i128 == value).then(|| (value as f64).to_bytes()),
        Some(integer) => integer.range()?.contains(&value).then(|| value.to_le_bytes()[..integer.size()].to_vec()),
        None => Some(value.to_string().parse::<Decimal>().ok()?.to_bytes()),
    }
}

fn of_float(value: f64, to: &Type, may_round: bool) -> Option<Vec<u8>> {
    match to {
        Type::F64 => Some(value.to_bytes()),
        Type::F32 => {
            let narrow = value as f32;
            let is_same = f64::from(narrow) == value || value.is_nan();
            (is_same || may_round && narrow.is_finite()).then(|| narrow.to_bytes())
        }
        // The cast saturates beyond every integer type.
        _ => of_integer((value.fract() == 0.0).then_some(value as i128)?, to),
    }
}

/// Returns a decimal as an integer, unless it has a fraction or is beyond `i128`.
fn whole(value: Decimal) -> Option<i128> {
    let digits = i128::try_from(value.digits()).ok()?;
    if digits == 0 {
        return Some(0);
    }
    let scale = 10i128.checked_pow(value.places().unsigned_abs() as u32)?;
    let magnitude =
        if value.places() < 0 { digits.checked_mul(scale)? } else { (digits % scale == 0).then(|| digits / scale)? };
    Some(if value.is_sign_negative() { -magnitude } else { magnitude })
}
