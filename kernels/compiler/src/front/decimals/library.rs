// The arithmetic of `Decimal`, written in the handler language. This is not a module of the compiler: `mod.rs` adds the items that an
// actor needs to that actor. The results follow Cowlishaw's *General Decimal Arithmetic*, with 28 digits and rounding to even.
//
// A decimal is passed as its two words, `(low, high)`: see `kernels/actor/src/value/decimal/mod.rs`. Its digits are computed as a *pair*
// of integers, `upper * LIMB + low`. With a power of ten as the base, scaling and rounding need no integers beyond 64 bits.
//
// Nothing here can fault. A result that is beyond the limits has the high word `INVALID`.

const LIMB: u64 = 1_000_000_000_000_000_000;
const HALF_LIMB: u64 = 1_000_000_000;
// The upper digits of a decimal are below this.
const UPPER_LIMIT: u64 = 10_000_000_000;
const UPPER: u64 = 0x7f_ffff_ffff;
const SIGN: u64 = 0x80_0000_0000;
const INVALID: u64 = 0xffff_ffff_ffff_ffff;

const TENS: [u64; 32] = [
    1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000, 1_000_000_000, 10_000_000_000, 100_000_000_000,
    1_000_000_000_000, 10_000_000_000_000, 100_000_000_000_000, 1_000_000_000_000_000, 10_000_000_000_000_000,
    100_000_000_000_000_000, 1_000_000_000_000_000_000, 10_000_000_000_000_000_000, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1,
];

// How dropped digits compare with half a unit of the last kept one. Zero means that they were all zero.
const BELOW_HALF: u64 = 1;
const HALF: u64 = 2;
const ABOVE_HALF: u64 = 3;

// Takes a power from 0 to 19.
fn ten_to(power: i64) -> u64 {
    TENS[power & 31]
}

// Counts the digits of a pair. Zero has none. 1233 / 4096 is just below log10(2).
fn count_digits(upper: u64, low: u64) -> i64 {
    let top = if upper == 0 { low } else { upper };
    let guess = ((64 - top.leading_zeros()) * 1233 >> 12) as i64;
    guess + (top >= TENS[guess & 31]) as i64 + if upper == 0 { 0 } else { 18 }
}

// Appends zeros to a pair. The result must have at most 36 digits.
fn append_zeros(upper: u64, low: u64, count: i64) -> (u64, u64) {
    if count >= 18 {
        return (low * TENS[(count - 18) & 31], 0);
    }
    let factor = TENS[count & 31];
    let kept = TENS[(18 - count) & 31];
    if low < kept { (upper * factor, low * factor) } else { (upper * factor + low / kept, low % kept * factor) }
}

// Drops the last digits of a pair, and compares them with a half.
fn drop_digits(upper: u64, low: u64, count: i64) -> (u64, u64, u64) {
    if count > 36 {
        return (0, 0, (upper | low != 0) as u64);
    }
    let mut kept = (0u64, 0u64);
    let unit = TENS[if count > 18 { count - 18 } else { count } & 31];
    let twice = if count > 18 {
        kept.1 = upper / unit;
        2 * (upper - kept.1 * unit) + (low != 0) as u64
    } else {
        let whole = low / unit;
        if upper != 0 {
            kept.0 = upper / unit;
        }
        kept.1 = whole + (upper - kept.0 * unit) * TENS[(18 - count) & 31];
        2 * (low - whole * unit)
    };
    (kept.0, kept.1, (twice != 0) as u64 + (twice >= unit) as u64 + (twice > unit) as u64)
}

// Drops up to `most` final zeros of a pair that is not zero, and counts them.
fn drop_zeros(upper: u64, low: u64, most: i64) -> (u64, u64, i64) {
    let mut rest = if low == 0 { upper } else { low };
    let mut count = if low == 0 { 18i64 } else { 0 };
    if rest % 10_000_000_000_000_000 == 0 {
        rest /= 10_000_000_000_000_000;
        count += 16;
    }
    if rest % 100_000_000 == 0 {
        rest /= 100_000_000;
        count += 8;
    }
    if rest % 10_000 == 0 {
        rest /= 10_000;
        count += 4;
    }
    if rest % 100 == 0 {
        rest /= 100;
        count += 2;
    }
    count = most.min(count + (rest % 10 == 0) as i64);
    let kept = drop_digits(upper, low, count);
    (kept.0, kept.1, count)
}

fn decimal_of_parts(is_negative: bool, upper: u64, low: u64, exponent: i64) -> (u64, u64) {
    if upper >= UPPER_LIMIT || low >= LIMB || exponent < -99_999 || exponent > 99_999 {
        return (0, INVALID);
    }
    (low, (exponent << 40) as u64 | (is_negative as u64) << 39 | upper)
}

// Makes a decimal from 28 digits at most, and rounds it by the digits that were dropped.
fn decimal_nearest(is_negative: bool, upper: u64, low: u64, dropped: u64, exponent: i64) -> (u64, u64) {
    let raised = low + (dropped + (low & 1) > HALF) as u64;
    if raised < LIMB {
        decimal_of_parts(is_negative, upper, raised, exponent)
    } else if upper + 1 < UPPER_LIMIT {
        decimal_of_parts(is_negative, upper + 1, 0, exponent)
    } else {
        decimal_of_parts(is_negative, UPPER_LIMIT / 10, 0, exponent + 1)
    }
}

// Rounds a pair to 28 digits. If the pair is not exact, it must be odd and have more than 29 digits: it then lies on the same side of
// every half as the exact number.
fn decimal_rounded(is_negative: bool, upper: u64, low: u64, exponent: i64) -> (u64, u64) {
    if upper < UPPER_LIMIT {
        return decimal_of_parts(is_negative, upper, low, exponent);
    }
    let count = count_digits(upper, low) - 28;
    let kept = drop_digits(upper, low, count);
    decimal_nearest(is_negative, kept.0, kept.1, kept.2, exponent + count)
}

fn decimal_add(left: (u64, u64), right: (u64, u64)) -> (u64, u64) {
    let is_swapped = (left.1 as i64 >> 40) < (right.1 as i64 >> 40);
    let a = if is_swapped { right } else { left };
    let b = if is_swapped { left } else { right };
    let mut x = (a.1 & UPPER, a.0);
    let mut y = (b.1 & UPPER, b.0);
    let mut exponent = b.1 as i64 >> 40;
    let gap = (a.1 as i64 >> 40) - exponent;
    if gap > 0 && x.0 | x.1 != 0 {
        let count = if gap <= 8 { gap } else { gap.min(36 - count_digits(x.0, x.1)) };
        x = append_zeros(x.0, x.1, count);
        if count < gap {
            let kept = drop_digits(y.0, y.1, gap - count);
            y = (kept.0, kept.1 | (kept.2 != 0) as u64);
            exponent += gap - count;
        }
    }
    if (a.1 ^ b.1) & SIGN == 0 {
        let carry = (x.1 + y.1 >= LIMB) as u64;
        return decimal_rounded(a.1 & SIGN != 0, x.0 + y.0 + carry, x.1 + y.1 - carry * LIMB, exponent);
    }
    let is_less = x.0 < y.0 || (x.0 == y.0 && x.1 < y.1);
    let larger = if is_less { y } else { x };
    let smaller = if is_less { x } else { y };
    let borrow = (larger.1 < smaller.1) as u64;
    let upper = larger.0 - smaller.0 - borrow;
    let low = larger.1 + borrow * LIMB - smaller.1;
    decimal_rounded(upper | low != 0 && (a.1 & SIGN != 0) != is_less, upper, low, exponent)
}

fn decimal_sub(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    decimal_add(a, (b.0, b.1 ^ SIGN))
}

// Returns the sign of the difference.
fn decimal_compare(a: (u64, u64), b: (u64, u64)) -> i64 {
    let mut x = (a.1 & UPPER, a.0);
    let mut y = (b.1 & UPPER, b.0);
    let sign = (x.0 | x.1 != 0) as i64 * if a.1 & SIGN == 0 { 1 } else { -1 };
    let other_sign = (y.0 | y.1 != 0) as i64 * if b.1 & SIGN == 0 { 1 } else { -1 };
    if sign != other_sign || sign == 0 {
        return (sign - other_sign).signum();
    }
    let gap = (a.1 as i64 >> 40) - (b.1 as i64 >> 40);
    if gap.abs() > 8 {
        let excess = count_digits(x.0, x.1) + gap - count_digits(y.0, y.1);
        if excess != 0 {
            return sign * excess.signum();
        }
    }
    if gap > 0 {
        x = append_zeros(x.0, x.1, gap);
    } else if gap < 0 {
        y = append_zeros(y.0, y.1, -gap);
    }
    sign * if x.0 == y.0 { x.1 as i64 - y.1 as i64 } else { x.0 as i64 - y.0 as i64 }.signum()
}

// Multiplies two pairs of up to 36 digits, nine digits at a time. The result has four limbs, and the highest comes first.
fn multiply_pairs(x: (u64, u64), y: (u64, u64)) -> (u64, u64, u64, u64) {
    let a = (x.1 % HALF_LIMB, x.1 / HALF_LIMB, x.0 % HALF_LIMB, x.0 / HALF_LIMB);
    let b = (y.1 % HALF_LIMB, y.1 / HALF_LIMB, y.0 % HALF_LIMB, y.0 / HALF_LIMB);
    let first = a.0 * b.1 + a.1 * b.0;
    let second = a.0 * b.3 + a.1 * b.2 + a.2 * b.1 + a.3 * b.0;
    let third = a.2 * b.3 + a.3 * b.2;
    let lowest = a.0 * b.0 + first % HALF_LIMB * HALF_LIMB;
    let low = lowest / LIMB + first / HALF_LIMB + a.0 * b.2 + a.1 * b.1 + a.2 * b.0 + second % HALF_LIMB * HALF_LIMB;
    let high = low / LIMB + second / HALF_LIMB + a.1 * b.3 + a.2 * b.2 + a.3 * b.1 + third % HALF_LIMB * HALF_LIMB;
    (high / LIMB + third / HALF_LIMB + a.3 * b.3, high % LIMB, low % LIMB, lowest % LIMB)
}

fn decimal_mul(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    let is_negative = (a.1 ^ b.1) & SIGN != 0;
    let mut exponent = (a.1 as i64 >> 40) + (b.1 as i64 >> 40);
    if (a.1 | b.1) & UPPER == 0 && a.0.leading_zeros() + b.0.leading_zeros() >= 69 {
        return decimal_of_parts(is_negative, 0, a.0 * b.0, exponent);
    }
    let mut limbs = multiply_pairs((a.1 & UPPER, a.0), (b.1 & UPPER, b.0));
    if limbs.0 != 0 {
        limbs = (0, limbs.0, limbs.1, limbs.2 | (limbs.3 != 0) as u64);
        exponent += 18;
    }
    if limbs.1 == 0 {
        return decimal_rounded(is_negative, limbs.2, limbs.3, exponent);
    }
    // Keep 36 digits.
    let count = count_digits(0, limbs.1);
    let kept = drop_digits(limbs.2, limbs.3, count);
    let upper = kept.0 + limbs.1 * ten_to(18 - count);
    decimal_rounded(is_negative, upper, kept.1 | (kept.2 != 0) as u64, exponent + count)
}

// Divides two decimals that are not zero. Returns the first 28 digits as a pair, how the rest compares with a half, and the exponent.
//
// Each step estimates nine digits with floats, which is off by one at most, and then computes the remainder exactly. The upper limb
// may wrap in between, because the remainder fits.
fn decimal_quotient(a: (u64, u64), b: (u64, u64)) -> (u64, u64, u64, i64) {
    let count = count_digits(a.1 & UPPER, a.0);
    let other_count = count_digits(b.1 & UPPER, b.0);
    let mut x = append_zeros(a.1 & UPPER, a.0, 28 - count);
    let y = append_zeros(b.1 & UPPER, b.0, 28 - other_count);
    let mut exponent = (a.1 as i64 >> 40) + count - (b.1 as i64 >> 40) - other_count - 27;
    if x.0 < y.0 || (x.0 == y.0 && x.1 < y.1) {
        x = (x.0 * 10 + x.1 / (LIMB / 10), x.1 % (LIMB / 10) * 10);
        exponent -= 1;
    }
    let limb = LIMB as i64;
    let divisor = (y.0 as i64, y.1 as i64);
    let halves = (y.1 / HALF_LIMB, y.1 % HALF_LIMB);
    let inverse = 1.0 / (divisor.0 as f64 * 1e18 + divisor.1 as f64);
    let mut upper = x.0 as i64;
    let mut low = x.1 as i64;
    let mut quotient = (0u64, 0u64);
    for step in 0..4u32 {
        let mut digits = ((upper as f64 * 1e18 + low as f64) * if step == 0 { inverse } else { inverse * 1e9 }) as i64;
        if step > 0 {
            upper = upper.wrapping_mul(HALF_LIMB as i64).wrapping_add((low as u64 / HALF_LIMB) as i64);
            low = (low as u64 % HALF_LIMB * HALF_LIMB) as i64;
        }
        let middle = digits as u64 * halves.0;
        low -= (middle % HALF_LIMB * HALF_LIMB + digits as u64 * halves.1) as i64;
        let borrow = (low < 0) as i64 + (low < -limb) as i64;
        low += borrow * limb;
        upper = upper.wrapping_sub(digits.wrapping_mul(divisor.0)).wrapping_sub((middle / HALF_LIMB) as i64 + borrow);
        if upper < 0 || upper > divisor.0 || (upper == divisor.0 && low >= divisor.1) {
            let error = if upper < 0 { -1i64 } else { 1 };
            digits += error;
            low -= error * divisor.1;
            let carry = (low >= limb) as i64 - (low < 0) as i64;
            low -= carry * limb;
            upper += carry - error * divisor.0;
        }
        let scaled = digits as u64 * if step & 1 == 0 { HALF_LIMB } else { 1 };
        if step < 2 {
            quotient.0 += scaled;
        } else {
            quotient.1 += scaled;
        }
        if upper | low == 0 {
            return (quotient.0, quotient.1, 0, exponent);
        }
    }
    // This has the sign of twice the remainder minus the divisor.
    let excess = (2 * upper - divisor.0).clamp(-3, 3) * limb + 2 * low - divisor.1;
    (quotient.0, quotient.1, (HALF as i64 + excess.signum()) as u64, exponent)
}

fn decimal_div(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    let is_negative = (a.1 ^ b.1) & SIGN != 0;
    let ideal = (a.1 as i64 >> 40) - (b.1 as i64 >> 40);
    if b.0 | b.1 & UPPER == 0 {
        return (0, INVALID);
    }
    if a.0 | a.1 & UPPER == 0 {
        return decimal_of_parts(is_negative, 0, 0, ideal);
    }
    let quotient = decimal_quotient(a, b);
    if quotient.2 != 0 {
        return decimal_nearest(is_negative, quotient.0, quotient.1, quotient.2, quotient.3);
    }
    let kept = drop_zeros(quotient.0, quotient.1, ideal - quotient.3);
    decimal_of_parts(is_negative, kept.0, kept.1, quotient.3 + kept.2)
}

fn decimal_div_trunc(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    let is_negative = (a.1 ^ b.1) & SIGN != 0;
    let gap = (a.1 as i64 >> 40) - (b.1 as i64 >> 40);
    if b.0 | b.1 & UPPER == 0 {
        return (0, INVALID);
    }
    if a.0 | a.1 & UPPER == 0 {
        return decimal_of_parts(is_negative, 0, 0, 0);
    }
    if (a.1 | b.1) & UPPER == 0 && gap.abs() <= 8 {
        let x = append_zeros(0, a.0, gap.max(0));
        let y = append_zeros(0, b.0, (-gap).max(0));
        if x.0 | y.0 == 0 {
            return decimal_of_parts(is_negative, 0, x.1 / y.1, 0);
        }
    }
    let quotient = decimal_quotient(a, b);
    if quotient.3 > 0 {
        return (0, INVALID);
    }
    let whole = drop_digits(quotient.0, quotient.1, -quotient.3);
    decimal_of_parts(is_negative, whole.0, whole.1, 0)
}

// The remainder has at most 28 digits, so it is computed modulo 10^36.
fn decimal_rem(a: (u64, u64), b: (u64, u64)) -> (u64, u64) {
    let whole = decimal_div_trunc(a, b);
    if whole.1 == INVALID {
        return whole;
    }
    let gap = (a.1 as i64 >> 40) - (b.1 as i64 >> 40);
    let mut x = (a.1 & UPPER, a.0);
    if gap >= 36 {
        x = (0, 0);
    } else if gap > 8 {
        let limbs = multiply_pairs(x, append_zeros(0, 1, gap));
        x = (limbs.2, limbs.3);
    } else if gap > 0 {
        x = append_zeros(x.0, x.1, gap);
    }
    if whole.0 | whole.1 & UPPER != 0 {
        let y = append_zeros(b.1 & UPPER, b.0, (-gap).max(0));
        if x.0 | y.0 | whole.1 & UPPER == 0 && gap <= 8 {
            x.1 -= whole.0 * y.1;
        } else {
            let limbs = multiply_pairs((whole.1 & UPPER, whole.0), y);
            let borrow = (x.1 < limbs.3) as u64;
            x = ((x.0 + LIMB - limbs.2 - borrow) % LIMB, x.1 + borrow * LIMB - limbs.3);
        }
    }
    decimal_of_parts(a.1 & SIGN != 0, x.0, x.1, (a.1 as i64 >> 40) - gap.max(0))
}

// The `mode` is a position in `ROUNDINGS` of `mod.rs`.
fn decimal_round(a: (u64, u64), places: i64, mode: u32) -> (u64, u64) {
    let is_negative = a.1 & SIGN != 0;
    let exponent = -places.clamp(-1_000_000, 1_000_000);
    let count = exponent - (a.1 as i64 >> 40);
    if a.0 | a.1 & UPPER == 0 {
        return decimal_of_parts(is_negative, 0, 0, exponent);
    }
    if count <= 0 {
        if count < -8 && count_digits(a.1 & UPPER, a.0) - count > 28 {
            return (0, INVALID);
        }
        let x = append_zeros(a.1 & UPPER, a.0, -count);
        return decimal_of_parts(is_negative, x.0, x.1, exponent);
    }
    let kept = drop_digits(a.1 & UPPER, a.0, count);
    let is_raised = match mode {
        0 => kept.2 + (kept.1 & 1) > HALF,
        1 => kept.2 >= HALF,
        2 => kept.2 == ABOVE_HALF,
        3 => kept.2 >= BELOW_HALF,
        4 => false,
        _ => kept.2 >= BELOW_HALF && is_negative == (mode == 6),
    };
    decimal_nearest(is_negative, kept.0, kept.1, if is_raised { ABOVE_HALF } else { 0 }, exponent)
}

fn decimal_normalize(a: (u64, u64)) -> (u64, u64) {
    if a.0 | a.1 & UPPER == 0 {
        return (0, a.1 & SIGN);
    }
    let kept = drop_zeros(a.1 & UPPER, a.0, 28);
    decimal_of_parts(a.1 & SIGN != 0, kept.0, kept.1, (a.1 as i64 >> 40) + kept.2)
}

fn decimal_to_i64(a: (u64, u64)) -> Option<i64> {
    let whole = decimal_round(a, 0, 4);
    if whole.1 & UPPER > 9 {
        return None;
    }
    let magnitude = (whole.1 & UPPER) * LIMB + whole.0;
    if a.1 & SIGN != 0 && magnitude <= 1 << 63 {
        Some(magnitude.wrapping_neg() as i64)
    } else if magnitude < 1 << 63 {
        Some(magnitude as i64)
    } else {
        None
    }
}

// Multiplies the number by a power of two, exactly, until its whole part has 57 to 62 bits. So it is rounded only once.
fn decimal_to_f64(a: (u64, u64)) -> f64 {
    let sign = if a.1 & SIGN == 0 { 1.0f64 } else { -1.0f64 };
    let exponent = a.1 as i64 >> 40;
    if a.1 & UPPER == 0 && a.0 < 1 << 53 && exponent.abs() <= 18 {
        let scale = ten_to(exponent.abs()) as i64 as f64;
        return sign * if exponent < 0 { a.0 as i64 as f64 / scale } else { a.0 as i64 as f64 * scale };
    }
    let count = count_digits(a.1 & UPPER, a.0);
    if count == 0 || exponent + count < -330 {
        return sign * 0.0;
    }
    if exponent + count > 310 {
        return sign * f64::INFINITY;
    }
    // The constant is log2(10) with 16 bits of fraction. No float has bits below 2^-1074, and two more decide the rounding.
    let doublings = (61 - ((exponent + count) * 217_706 >> 16)).min(1076);
    let x = append_zeros(a.1 & UPPER, a.0, 28 - count);
    let mut limbs = [0u32; 82];
    limbs[0] = (x.1 % HALF_LIMB) as u32;
    limbs[1] = (x.1 / HALF_LIMB) as u32;
    limbs[2] = (x.0 % HALF_LIMB) as u32;
    limbs[3] = (x.0 / HALF_LIMB) as u32;
    let mut used = 4u64;
    let mut left = doublings.abs();
    while left > 0 {
        // Halving is multiplying by five, and moving the point.
        let step = left.min(if doublings > 0 { 29 } else { 12 });
        let factor = if doublings > 0 { 1u64 << step } else { ten_to(step) >> step };
        let mut carry = 0u64;
        for at in 0..used {
            let sum = limbs[at] as u64 * factor + carry;
            carry = sum / HALF_LIMB;
            limbs[at] = (sum - carry * HALF_LIMB) as u32;
        }
        limbs[used] = carry as u32;
        used += (carry != 0) as u64;
        left -= step;
    }
    let point = (28 - count - exponent - doublings.min(0)) as u64;
    let unit = ten_to((point % 9) as i64);
    let mut whole = 0u64;
    let mut rest = limbs[point / 9] as u64 % unit;
    for at in 0..point / 9 {
        rest |= limbs[at] as u64;
    }
    for at in (point / 9 + 1..used).rev() {
        whole = whole * HALF_LIMB + limbs[at] as u64;
    }
    whole = (whole * ten_to(9 - (point % 9) as i64) + limbs[point / 9] as u64 / unit) | (rest != 0) as u64;
    if whole < 1 << 55 {
        return sign * f64::from_bits((whole + 1 + (whole >> 2 & 1)) >> 2);
    }
    let half = doublings / 2;
    let scaled = whole as i64 as f64 * f64::from_bits(((1023 - half) << 52) as u64);
    sign * scaled * f64::from_bits(((1023 - doublings + half) << 52) as u64)
}

// Writes the text of Python's `str`, padded with zeros.
fn decimal_to_text(a: (u64, u64)) -> [u8; 40] {
    let count = count_digits(a.1 & UPPER, a.0).max(1);
    let exponent = a.1 as i64 >> 40;
    let top = exponent + count - 1;
    let is_plain = exponent <= 0 && top >= -6;
    let places = if is_plain { -exponent } else { count - 1 };
    let digits = count.max(places + 1);
    let end = (a.1 & SIGN != 0) as i64 + digits + (places > 0) as i64;
    let mut bytes = [0u8; 40];
    bytes[0] = b'-';
    if places > 0 {
        bytes[end - places - 1] = b'.';
    }
    let mut rest = a.0;
    let mut at = end;
    for place in 0..digits {
        if place == 18 {
            rest = a.1 & UPPER;
        }
        at -= 1 + (place == places && place > 0) as i64;
        let tens = rest / 10;
        bytes[at] = b'0' + (rest - tens * 10) as u8;
        rest = tens;
    }
    if !is_plain {
        bytes[end] = b'E';
        bytes[end + 1] = if top < 0 { b'-' } else { b'+' };
        rest = top.unsigned_abs();
        for place in (0..count_digits(0, rest)).rev() {
            bytes[end + 2 + place] = b'0' + (rest % 10) as u8;
            rest /= 10;
        }
    }
    bytes
}
