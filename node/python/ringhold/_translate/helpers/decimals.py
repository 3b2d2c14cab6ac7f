"""Parses and formats decimals, as Python does."""

SOURCE = """
/// The first item is 0 for a decimal, 1 if Python refuses the text too, and 2 if it may not.
pub fn py_decimal_read_N(text: Text<N>) -> (u8, Decimal) {
    let mut is_negative = false;
    // The digits are `first * scale + rest`. The first 18 are in `first`.
    let mut first = 0u64;
    let mut rest = 0u64;
    let mut scale = 1u64;
    let mut places = 0i64;
    let mut has_digits = false;
    let mut has_point = false;
    let mut has_mark = false;
    let mut may_have_sign = true;
    let mut is_valid = true;
    let mut is_beyond = false;
    let mut power = 0i64;
    let mut power_sign = 1i64;
    let mut word = 0u64;
    for at in 0u64..text.len() as u64 {
        let byte = text.byte(at).unwrap_or(0);
        if byte >= 48 && byte <= 57 {
            has_digits = true;
            if has_mark {
                power = (power * 10 + (byte - 48) as i64).min(100000000);
            } else {
                places += has_point as i64;
                if first < 100000000000000000 {
                    first = first * 10 + (byte - 48) as u64;
                } else if scale < 100000000000 {
                    rest = rest * 10 + (byte - 48) as u64;
                    scale *= 10;
                }
            }
        } else if byte == 95 {
            continue;
        } else if (byte == 43 || byte == 45) && may_have_sign {
            if has_mark { power_sign = 44 - byte as i64; } else { is_negative = byte == 45; }
        } else if byte == 46 && !has_point && !has_mark {
            has_point = true;
        } else if byte | 32 == 101 && has_digits && !has_mark {
            has_mark = true;
            has_digits = false;
            may_have_sign = true;
            continue;
        } else {
            is_valid = false;
            word = word << 8 | (byte | 32) as u64;
            is_beyond |= byte >= 128;
        }
        may_have_sign = false;
    }
    // The letters are "inf", "infinity", "nan" or "snan".
    is_beyond |= matches!(word, 0x696e66 | 0x696e66696e697479 | 0x6e616e | 0x736e616e);
    if is_beyond || !is_valid || !has_digits {
        return (1 + is_beyond as u8, Decimal::ZERO);
    }
    let kept = 1000000000000000000 / scale;
    match Decimal::from_parts(is_negative, first / kept, first % kept * scale + rest, places - power * power_sign) {
        Some(made) => (0, made),
        None => (2, Decimal::ZERO),
    }
}

/// Writes the magnitude times a power of ten, with this many `places`, or with its own if they are negative. It must
/// not need more. A `group` other than zero separates thousands.
pub fn py_decimal_digits_N(number: Decimal, power: i64, places: i64, group: u8) -> Option<Text<N>> {
    let (_, mut upper, mut lower, own) = number.to_parts();
    let exponent = power - own;
    let bottom = if places < 0 { exponent.min(0) } else { -places };
    let mut top = if upper == 0 { exponent } else { exponent + 18 };
    let mut limit = 10u64;
    while limit <= if upper == 0 { lower } else { upper } {
        top += 1;
        limit *= 10;
    }
    top = if number.is_zero() { 0 } else { top.max(0) };
    let mut end = top - bottom + 1 + (bottom < 0) as i64 + if group == 0 { 0 } else { top / 3 };
    if end >= N {
        return None;
    }
    let mut bytes = [0u8; N];
    for at in bottom..top + 1 {
        if (at == 0 && bottom < 0) || (group != 0 && at > 0 && at % 3 == 0) {
            end -= 1;
            bytes[end] = if at == 0 { 46 } else { group };
        }
        if at == exponent + 18 {
            lower = upper;
            upper = 0;
        }
        end -= 1;
        bytes[end] = 48;
        if at >= exponent {
            bytes[end] += (lower % 10) as u8;
            lower /= 10;
        }
    }
    let mut made: Text<N> = "";
    let _ = made.set_bytes(bytes);
    Some(made)
}
"""
