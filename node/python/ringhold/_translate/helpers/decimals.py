"""Decimal arithmetic in Python's default context: 28 digits, and halves are rounded to even.

A decimal is stored as its `str()`, and empty text is zero. `None` means that a number is beyond the limits.
"""

SOURCE = """
/// The least significant digit comes first. Zero has a `count` of 0.
pub struct Py_Decimal {
    pub is_negative: bool,
    pub digits: [u8; 80],
    pub count: i64,
    pub exponent: i64,
}

pub fn py_decimal_zero(is_negative: bool, exponent: i64) -> Py_Decimal {
    Py_Decimal { is_negative, digits: [0u8; 80], count: 0, exponent }
}

/// The `count` is -1 if Python refuses the text too, and -2 if it may not.
pub fn py_decimal_read_N(text: Text<N>) -> Py_Decimal {
    let all = text.padded_bytes();
    let mut made = py_decimal_zero(false, 0);
    let mut has_digits = false;
    let mut has_point = false;
    let mut has_mark = false;
    let mut may_have_sign = true;
    let mut is_valid = true;
    let mut is_beyond = false;
    let mut power = 0i64;
    let mut power_sign = 1i64;
    let mut word = 0u64;
    for at in 0i64..text.len() as i64 {
        let byte = all[at];
        if byte == 95 {
            continue;
        }
        if byte >= 48 && byte <= 57 {
            has_digits = true;
            if has_mark {
                power = (power * 10 + (byte - 48) as i64).min(100000000);
            } else {
                made.exponent -= has_point as i64;
                if (made.count > 0 || byte != 48) && made.count < 29 {
                    made.digits[made.count] = byte - 48;
                    made.count += 1;
                }
            }
        } else if (byte == 43 || byte == 45) && may_have_sign {
            if has_mark { power_sign = 44 - byte as i64; } else { made.is_negative = byte == 45; }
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
    for at in 0..made.count / 2 {
        made.digits.swap(at, made.count - 1 - at);
    }
    made.exponent += power * power_sign;
    // The letters are "inf", "infinity", "nan" or "snan".
    is_beyond |= matches!(word, 0x696e66 | 0x696e66696e697479 | 0x6e616e | 0x736e616e);
    if is_beyond || !is_valid || !has_digits {
        made.count = if is_beyond { -2 } else { -1 };
    } else if made.count > 28 || made.exponent.abs() > 99999 {
        made.count = -2;
    }
    made
}

pub fn py_decimal_load(text: Text<40>) -> Option<Py_Decimal> {
    let number = if text.is_empty() { py_decimal_zero(false, 0) } else { py_decimal_read_40(text) };
    if number.count < 0 { None } else { Some(number) }
}

/// Writes the digits from the power of ten `top` down to the exponent. A `group` other than zero separates thousands.
pub fn py_decimal_digits_N(number: &Py_Decimal, top: i64, group: u8) -> Option<Text<N>> {
    let mut bytes = [0u8; N];
    let mut length = 0i64;
    for power in (number.exponent.min(0)..top + 1).rev() {
        if length + 2 > N {
            return None;
        }
        if power == -1 || (group != 0 && power >= 0 && power < top && power % 3 == 2) {
            bytes[length] = if power == -1 { 46 } else { group };
            length += 1;
        }
        let at = power - number.exponent;
        bytes[length] = 48 + if at >= 0 && at < number.count { number.digits[at] } else { 0 };
        length += 1;
    }
    let mut made: Text<N> = "";
    let _ = made.set_bytes(bytes);
    Some(made)
}

/// Rounds a result to 28 digits, and writes it.
pub fn py_decimal_store(exact: Py_Decimal) -> Option<Text<40>> {
    let mut number = exact;
    while number.count > 28 {
        number = py_decimal_rescale(number, number.exponent + number.count - 28, 0)?;
    }
    if number.exponent.abs() > 99999 {
        return None;
    }
    let top = number.exponent + number.count.max(1) - 1;
    let is_plain = number.exponent <= 0 && top >= -6;
    number.exponent -= if is_plain { 0 } else { top };
    let mut made: Text<40> = if number.is_negative { "-" } else { "" };
    let _ = made.push_str(py_decimal_digits_40(&number, if is_plain { top.max(0) } else { 0 }, 0)?);
    if !is_plain {
        let mark: Text<2> = if top < 0 { "E-" } else { "E+" };
        let _ = made.push_str(mark) && made.push_str(py_digits_20(top.unsigned_abs(), 1, 0, 0));
    }
    Some(made)
}

/// Changes the exponent. The modes round to half even, half up, half down, up, down, the ceiling and the floor.
pub fn py_decimal_rescale(number: Py_Decimal, exponent: i64, mode: u8) -> Option<Py_Decimal> {
    let dropped = exponent - number.exponent;
    let mut made = py_decimal_zero(number.is_negative, exponent);
    made.count = if number.count == 0 { 0 } else { (number.count - dropped).max(0) };
    if made.count > 78 {
        return None;
    }
    // The first dropped digit counts twice, and all later ones once: 10 is exactly a half.
    let mut rest = 0u8;
    for at in 0..number.count {
        if at >= dropped {
            made.digits[at - dropped] = number.digits[at];
        } else {
            rest |= if at == dropped - 1 { 2 * number.digits[at] } else { number.digits[at].min(1) };
        }
    }
    let is_raised = match mode {
        0 => rest + made.digits[0] % 2 > 10,
        1 => rest >= 10,
        2 => rest > 10,
        4 => false,
        _ => rest > 0 && (mode == 3 || (mode == 6) == number.is_negative),
    };
    if is_raised {
        let one = py_decimal_of_int(1);
        py_decimal_accumulate(&mut made, &one, 1, 0);
    }
    Some(made)
}

/// Adds a multiple of other digits, moved up by `shift`. The result must not be negative.
pub fn py_decimal_accumulate(number: &mut Py_Decimal, other: &Py_Decimal, factor: i64, shift: i64) {
    let mut carry = 0i64;
    let mut at = shift;
    while at < other.count + shift || carry != 0 {
        let sum = number.digits[at] as i64 + factor * other.digits[at - shift] as i64 + carry;
        number.digits[at] = sum.rem_euclid(10) as u8;
        carry = sum.div_euclid(10);
        at += 1;
    }
    number.count = number.count.max(at);
    while number.count > 0 && number.digits[number.count - 1] == 0 {
        number.count -= 1;
    }
}

/// Returns whether the digits are at least the other digits, moved up by `shift`.
pub fn py_decimal_covers(number: &Py_Decimal, other: &Py_Decimal, shift: i64) -> bool {
    if number.count != other.count + shift {
        return number.count > other.count + shift;
    }
    for at in (0..other.count).rev() {
        if number.digits[at + shift] != other.digits[at] {
            return number.digits[at + shift] > other.digits[at];
        }
    }
    true
}

pub fn py_decimal_of_int(whole: i64) -> Py_Decimal {
    let mut made = py_decimal_zero(whole < 0, 0);
    let mut rest = whole.unsigned_abs();
    while rest > 0 {
        made.digits[made.count] = (rest % 10) as u8;
        made.count += 1;
        rest /= 10;
    }
    made
}

pub fn py_decimal_sum(left: Text<40>, right: Text<40>, subtracts: bool) -> Option<Py_Decimal> {
    let a = py_decimal_load(left)?;
    let mut b = py_decimal_load(right)?;
    b.is_negative ^= subtracts;
    let mut high = if a.exponent < b.exponent { b } else { a };
    let mut low = if a.exponent < b.exponent { a } else { b };
    // Below this power of ten, only the sign of the lower number affects the rounded sum.
    let floor = high.exponent + high.count - 32;
    if high.count > 0 && low.exponent + low.count <= floor {
        low = py_decimal_of_int(low.count.min(1) * if low.is_negative { -1 } else { 1 });
        low.exponent = floor;
    }
    high = py_decimal_rescale(high, low.exponent, 0)?;
    let is_larger = py_decimal_covers(&high, &low, 0);
    let mut sum = if is_larger { high } else { low };
    let smaller = if is_larger { low } else { high };
    py_decimal_accumulate(&mut sum, &smaller, if a.is_negative == b.is_negative { 1 } else { -1 }, 0);
    if sum.count == 0 {
        sum.is_negative = a.is_negative && b.is_negative;
    }
    Some(sum)
}

pub fn py_decimal_add(left: Text<40>, right: Text<40>, subtracts: bool) -> Option<Text<40>> {
    py_decimal_store(py_decimal_sum(left, right, subtracts)?)
}

/// Returns the sign of the difference.
pub fn py_decimal_compare(left: Text<40>, right: Text<40>) -> Option<i64> {
    let difference = py_decimal_sum(left, right, true)?;
    Some(if difference.is_negative { -difference.count.min(1) } else { difference.count.min(1) })
}

pub fn py_decimal_multiply(left: Text<40>, right: Text<40>) -> Option<Text<40>> {
    let a = py_decimal_load(left)?;
    let b = py_decimal_load(right)?;
    let mut product = py_decimal_zero(a.is_negative != b.is_negative, a.exponent + b.exponent);
    for at in 0..b.count {
        py_decimal_accumulate(&mut product, &a, b.digits[at] as i64, at);
    }
    py_decimal_store(product)
}

/// Divides the digits by others that are not zero, and leaves the remainder.
pub fn py_decimal_quotient(rest: &mut Py_Decimal, divisor: &Py_Decimal) -> Py_Decimal {
    let mut quotient = py_decimal_zero(rest.is_negative != divisor.is_negative, rest.exponent - divisor.exponent);
    for shift in (0..rest.count - divisor.count + 1).rev() {
        while py_decimal_covers(rest, divisor, shift) {
            py_decimal_accumulate(rest, divisor, -1, shift);
            quotient.digits[shift] += 1;
            quotient.count = quotient.count.max(shift + 1);
        }
    }
    quotient
}

pub fn py_decimal_divide(left: Text<40>, right: Text<40>) -> Option<Text<40>> {
    let a = py_decimal_load(left)?;
    let b = py_decimal_load(right)?;
    let mut rest = py_decimal_rescale(a, a.exponent + a.count - b.count - 29, 0)?;
    let mut quotient = py_decimal_quotient(&mut rest, &b);
    if rest.count > 0 {
        // The last digit is rounded away, and must not look exact.
        quotient.digits[0] += (quotient.digits[0] % 5 == 0) as u8;
        return py_decimal_store(quotient);
    }
    py_decimal_store(py_decimal_trimmed(quotient, a.exponent - b.exponent)?)
}

/// Removes final zeros, up to an exponent.
pub fn py_decimal_trimmed(number: Py_Decimal, most: i64) -> Option<Py_Decimal> {
    let zeros = (0..number.count).find(|at| number.digits[*at] != 0);
    py_decimal_rescale(number, zeros.map_or(most, |zeros| most.min(number.exponent + zeros)), 0)
}

/// Computes `//` or `%`, which both round towards zero.
pub fn py_decimal_split(left: Text<40>, right: Text<40>, wants_rest: bool) -> Option<Text<40>> {
    let a = py_decimal_load(left)?;
    let b = py_decimal_load(right)?;
    let mut rest = py_decimal_rescale(a, a.exponent.min(b.exponent), 0)?;
    let divisor = py_decimal_rescale(b, rest.exponent, 0)?;
    let quotient = py_decimal_quotient(&mut rest, &divisor);
    if quotient.count > 28 { None } else { py_decimal_store(if wants_rest { rest } else { quotient }) }
}

/// Sets the sign of a number other than zero: -1 turns it, 0 removes it, and 1 keeps it.
pub fn py_decimal_signed(text: Text<40>, how: i64) -> Option<Text<40>> {
    let mut number = py_decimal_load(text)?;
    number.is_negative = number.count > 0 && how != 0 && number.is_negative == (how == 1);
    py_decimal_store(number)
}

pub fn py_decimal_quantize(text: Text<40>, exponent: i64, mode: u8) -> Option<Text<40>> {
    let number = py_decimal_rescale(py_decimal_load(text)?, exponent.clamp(-1000000, 1000000), mode)?;
    if number.count > 28 { None } else { py_decimal_store(number) }
}

pub fn py_decimal_normalize(text: Text<40>) -> Option<Text<40>> {
    let number = py_decimal_load(text)?;
    py_decimal_store(py_decimal_trimmed(number, if number.count == 0 { 0 } else { i64::MAX })?)
}

pub fn py_decimal_whole(exact: Py_Decimal, mode: u8) -> Option<i64> {
    let number = py_decimal_rescale(exact, 0, mode)?;
    let mut whole = 0i64;
    for at in (0..number.count).rev() {
        let digit = number.digits[at] as i64;
        whole = whole.checked_mul(10)?.checked_add(if number.is_negative { -digit } else { digit })?;
    }
    Some(whole)
}

/// Doubles the number until its whole part has the 53 bits of a float, so that it is rounded only once.
pub fn py_decimal_float(text: Text<40>) -> Option<f64> {
    let mut number = py_decimal_load(text)?;
    let mut scale = if number.is_negative { -1.0f64 } else { 1.0f64 };
    number.is_negative = false;
    if number.count > 0 && number.exponent < -60 {
        return None;
    }
    while number.count > 0 && (number.exponent + number.count < 16 || py_decimal_whole(number, 4)? < 1 << 52) {
        let same = number;
        py_decimal_accumulate(&mut number, &same, 1, 0);
        scale /= 2.0;
    }
    let whole = py_decimal_whole(number, 0)?;
    if whole > 1 << 53 { None } else { Some(whole as f64 * scale) }
}

/// Formats the magnitude, times a power of ten, with this many `places`. If they are negative, it keeps its own.
pub fn py_decimal_fixed(text: Text<40>, power: i64, places: i64, group: u8) -> Option<Text<56>> {
    let mut number = py_decimal_load(text)?;
    number.exponent += power;
    number = py_decimal_rescale(number, if places < 0 { number.exponent.min(0) } else { -places }, 0)?;
    py_decimal_digits_56(&number, (number.exponent + number.count - 1).max(0), group)
}
"""
