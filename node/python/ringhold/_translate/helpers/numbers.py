"""Arithmetic that Rust lacks, or in which it differs from Python."""

SOURCE = """
pub fn py_floor_div(a: f64, b: f64) -> f64 {
    let rest = a % b;
    let exact = (a - rest) / b;
    let quotient = if rest != 0.0 && (b < 0.0) != (rest < 0.0) { exact - 1.0 } else { exact };
    if quotient == 0.0 {
        return py_copysign(0.0, a / b);
    }
    let floor = quotient.floor();
    if quotient - floor > 0.5 { floor + 1.0 } else { floor }
}

pub fn py_mod(a: f64, b: f64) -> f64 {
    let rest = a % b;
    if rest == 0.0 { py_copysign(0.0, b) } else if (b < 0.0) != (rest < 0.0) { rest + b } else { rest }
}

pub fn py_copysign(size: f64, sign: f64) -> f64 {
    if sign.to_bits() >> 63 == 1 { -size.abs() } else { size.abs() }
}

pub fn py_round(x: f64) -> f64 {
    let away = x.round();
    if (x - away).abs() == 0.5 { 2.0 * (x / 2.0).round() } else { away }
}

pub fn py_pow(base: i64, exponent: i64) -> Option<i64> {
    let mut power = 1i64;
    for bit in (0..64 - exponent.leading_zeros()).rev() {
        power = power.checked_mul(power)?;
        if (exponent >> bit) & 1 == 1 {
            power = power.checked_mul(base)?;
        }
    }
    Some(power)
}

/// Rounds the exact product of a positive number and a power of ten to a whole number, if floats can hold its halves.
pub fn py_scaled(x: f64, scale: f64) -> Option<f64> {
    let product = x * scale;
    if !(product < 4503599627370496.0) {
        return None;
    }
    let error = x.mul_add(scale, -product);
    let floor = product.floor();
    if product - floor != 0.5 || error == 0.0 {
        return Some(py_round(product));
    }
    Some(if error > 0.0 { floor + 1.0 } else { floor })
}

pub fn py_round_to(x: f64, digits: i64) -> Option<f64> {
    let size = x.abs();
    let mut scale = 1.0f64;
    for _ in 0..digits.unsigned_abs().min(300) {
        scale *= 10.0;
    }
    if !x.is_finite() || digits > 323 || (digits >= 0 && (x == x.trunc() || size * scale >= 18014398509481984.0)) {
        return Some(x);
    }
    if digits < -308 || (digits < 0 && size < 0.4 * scale) {
        return Some(py_copysign(0.0, x));
    }
    // No larger power of ten is exact.
    if digits.unsigned_abs() > 22 {
        return None;
    }
    if digits >= 0 {
        return Some(py_copysign(py_scaled(size, scale)? / scale, x));
    }
    // The remainders and `scale - rest` are exact, so the result is rounded only once.
    let rest = size % scale;
    let is_up = 2.0 * rest > scale || (2.0 * rest == scale && size % (2.0 * scale) > scale);
    Some(py_copysign(if is_up { size + (scale - rest) } else { size - rest }, x))
}
"""
