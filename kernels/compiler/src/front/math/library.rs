// The mathematical functions of the handler language, written in that language. This is not a module of the compiler: `mod.rs`
// adds the items that an actor needs to that actor.
//
// Every operation here is rounded as IEEE 754 prescribes, so the results have the same bits on all devices. Each result is less
// than one unit in the last place from the exact one. Nothing here can fault.
//
// A *pair* is a number with twice the precision: the sum of a float and a much smaller one (Dekker, "A floating-point technique for
// extending the available precision", 1971). The leading terms of each series are computed in pairs. The others are Taylor
// polynomials, which are evaluated in independent groups so that a processor can overlap them.

const LN_2: (f64, f64) = (0.6931471805599453, 2.3190468138462996e-17);
const LN_10: (f64, f64) = (2.302585092994046, -2.1707562233822494e-16);
const HALF_PI: (f64, f64) = (1.5707963267948966, 6.123233995736766e-17);

// ln 2 in two parts. The first has 40 bits, so its product with an exponent is exact.
const LN_2_HIGH: f64 = 0.6931471805592082;
const LN_2_LOW: f64 = 7.371002565167799e-13;

// Returns the exact sum, if `a` is zero or at least as large as `b`.
fn ordered_sum(a: f64, b: f64) -> (f64, f64) {
    let high = a + b;
    (high, b - (high - a))
}

fn exact_sum(a: f64, b: f64) -> (f64, f64) {
    let high = a + b;
    let from_b = high - a;
    (high, (a - (high - from_b)) + (b - from_b))
}

fn exact_product(a: f64, b: f64) -> (f64, f64) {
    let high = a * b;
    (high, a.mul_add(b, -high))
}

fn pair_sum(a: (f64, f64), b: (f64, f64)) -> (f64, f64) {
    let (high, low) = exact_sum(a.0, b.0);
    exact_sum(high, low + (a.1 + b.1))
}

fn pair_product(a: (f64, f64), b: (f64, f64)) -> (f64, f64) {
    let (high, low) = exact_product(a.0, b.0);
    (high, low + (a.0 * b.1 + a.1 * b.0))
}

fn pair_quotient(a: (f64, f64), b: (f64, f64)) -> (f64, f64) {
    let high = a.0 / b.0;
    (high, ((-high).mul_add(b.0, a.0) + (a.1 - high * b.1)) / b.0)
}

// Divides and rounds. Zeros, infinities and NaNs behave as in a plain division.
fn ratio(a: (f64, f64), b: (f64, f64)) -> f64 {
    let (high, low) = pair_quotient(a, b);
    if high == 0.0 || !high.is_finite() { high } else { high + low }
}

// Rounds to an integer, if the magnitude is below 2^51. Unlike `round`, this needs no library call on a CPU.
fn nearest(x: f64) -> f64 {
    (x + 6755399441055744.0) - 6755399441055744.0
}

// The exponent is from -1022 to 1023.
fn power_of_two(exponent: i64) -> f64 {
    f64::from_bits(((exponent + 1023) as u64) << 52)
}

fn has_sign_bit(x: f64) -> bool {
    x.to_bits() >> 63 == 1
}

// Returns k and a pair m, such that e^x = 2^k (1 + m), and m is from -0.3 to 0.42.
fn exp_parts(x: (f64, f64)) -> (i64, (f64, f64)) {
    let k = nearest(x.0 * 1.4426950408889634);
    let (r, r_low) = exact_sum(x.0 - k * LN_2_HIGH, x.1 - k * LN_2_LOW);
    let (z, z_low) = exact_product(r, r);
    let first = (1.0 / 6.0 + r * (1.0 / 24.0)) + z * (1.0 / 120.0 + r * (1.0 / 720.0));
    let second = (1.0 / 5040.0 + r * (1.0 / 40320.0)) + z * (1.0 / 362880.0 + r * (1.0 / 3628800.0));
    let third = (1.0 / 39916800.0 + r * (1.0 / 479001600.0)) + z * (1.0 / 6227020800.0 + r * (1.0 / 87178291200.0));
    let rest = z * r * (first + z * z * (second + z * z * third));
    let (high, low) = ordered_sum(r, 0.5 * z);
    (k as i64, ordered_sum(high, (low + 0.5 * z_low + r_low * (1.0 + high)) + rest))
}

fn exp_of_pair(x: (f64, f64)) -> f64 {
    if !(x.0.abs() < 750.0) {
        return if x.0 < 0.0 { 0.0 } else { x.0 * f64::INFINITY };
    }
    let (k, m) = exp_parts(x);
    let (high, low) = ordered_sum(1.0, m.0);
    // In two steps, because 2^k itself may be out of range.
    (high + (low + m.1)) * power_of_two(k >> 1) * power_of_two(k - (k >> 1))
}

fn exp(x: f64) -> f64 {
    exp_of_pair((x, 0.0))
}

// Uses tanh x = n / (n + 2), where n = e^2x - 1.
fn tanh(x: f64) -> f64 {
    if !(x.abs() > 1e-9) {
        return x;
    }
    let (k, m) = exp_parts((2.0 * x.abs().min(22.0), 0.0));
    let scale = power_of_two(k);
    let n = pair_sum((scale - 1.0, 0.0), (scale * m.0, scale * m.1));
    let magnitude = ratio(n, pair_sum(n, (2.0, 0.0)));
    if x < 0.0 { -magnitude } else { magnitude }
}

// Writes x as 2^k m with m near 1, and uses ln m = 2 (s + s^3/3 + s^5/5 + ..), where s = (m - 1) / (m + 1). The relative error is
// about 2^-64, which `powf` needs.
fn ln_pair(x: f64) -> (f64, f64) {
    if !(x > 0.0 && x < f64::INFINITY) {
        return (if x == 0.0 { f64::NEG_INFINITY } else if x < 0.0 { f64::NAN } else { x }, 0.0);
    }
    let is_subnormal = x < f64::MIN_POSITIVE;
    let bits = (if is_subnormal { x * 18446744073709551616.0 } else { x }).to_bits() as i64;
    // These are the bits of the square root of a half.
    let exponent = (bits - 0x3fe6_a09e_667f_3bcd) >> 52;
    let k = (if is_subnormal { exponent - 64 } else { exponent }) as f64;
    let f = f64::from_bits((bits - (exponent << 52)) as u64) - 1.0;
    let (s, s_low) = pair_quotient((f, 0.0), ordered_sum(2.0, f));
    let (z, z_low) = exact_product(s, s);
    let cube = pair_product((z, z_low), (s, 0.0));
    let cubic = pair_product(cube, (0.6666666666666666, 3.700743415417188e-17));
    let first = (2.0 / 7.0 + z * (2.0 / 9.0)) + z * z * (2.0 / 11.0 + z * (2.0 / 13.0));
    let second = (2.0 / 15.0 + z * (2.0 / 17.0)) + z * z * (2.0 / 19.0 + z * (2.0 / 21.0));
    let fourth = (z * z) * (z * z);
    let higher = z * (first + fourth * (second + fourth * (2.0 / 23.0 + z * (2.0 / 25.0))));
    let rest = (cube.0 * z + (cube.1 * z + cube.0 * z_low)) * (0.4 + higher);
    let (series, series_low) = ordered_sum(2.0 * s, cubic.0);
    let (high, low) = ordered_sum(k * LN_2_HIGH, series);
    ordered_sum(high, (low + series_low + cubic.1 + 2.0 * s_low * (1.0 + z + z * z) + k * LN_2_LOW) + rest)
}

fn ln(x: f64) -> f64 {
    ln_pair(x).0
}

fn log2(x: f64) -> f64 {
    ratio(ln_pair(x), LN_2)
}

fn log10(x: f64) -> f64 {
    ratio(ln_pair(x), LN_10)
}

fn log(x: f64, base: f64) -> f64 {
    ratio(ln_pair(x), ln_pair(base))
}

// The special cases are those of IEEE 754's `pow`.
fn powf(x: f64, y: f64) -> f64 {
    if y == 0.0 || x == 1.0 || (x == -1.0 && y.is_infinite()) {
        return 1.0;
    }
    let mut sign = 1.0;
    if has_sign_bit(x) {
        if y.trunc() == y {
            sign = if (y * 0.5).trunc() * 2.0 == y { 1.0 } else { -1.0 };
        } else if x != 0.0 && x.is_finite() {
            return f64::NAN;
        }
    }
    sign * exp_of_pair(pair_product(ln_pair(x.abs()), (y, 0.0)))
}

// Returns the 64 bits of 2/pi that end 64 times `word` places after the binary point.
fn two_over_pi(word: u64) -> u64 {
    match word {
        0 => 0,
        1 => 0xa2f9_836e_4e44_1529,
        2 => 0xfc27_57d1_f534_ddc0,
        3 => 0xdb62_9599_3c43_9041,
        4 => 0xfe51_63ab_debb_c561,
        5 => 0xb724_6e3a_424d_d2e0,
        6 => 0x0649_2eea_09d1_921c,
        7 => 0xfe1d_eb1c_b129_a73e,
        8 => 0xe882_35f5_2ebb_4484,
        9 => 0xe99c_7026_b45f_7e41,
        10 => 0x3991_d639_8353_39f4,
        11 => 0x9c84_5f8b_bdf9_283b,
        12 => 0x1ff8_97ff_de05_980f,
        13 => 0xef2f_118b_5a0a_6d1f,
        14 => 0x6d36_7ecf_27cb_09b7,
        15 => 0x4f46_3f66_9e5f_ea2d,
        16 => 0x7527_bac7_ebe5_f17b,
        17 => 0x3d07_39f7_8a52_92ea,
        18 => 0x6bfb_5fb1_1f8d_5d08,
        _ => 0x5603_3046_fc7b_6bab,
    }
}

// Returns the upper half of a product.
fn high_product(a: u64, b: u64) -> u64 {
    let (a_high, a_low, b_high, b_low) = (a >> 32, a & 0xffff_ffff, b >> 32, b & 0xffff_ffff);
    let middle = a_high * b_low + ((a_low * b_low) >> 32);
    a_high * b_high + (middle >> 32) + (((middle & 0xffff_ffff) + a_low * b_high) >> 32)
}

// Like `quarter_turns`, for any finite x above 1. It multiplies by only those 192 bits of 2/pi that affect the result (Payne and
// Hanek, "Radian reduction for trigonometric functions", 1983).
fn many_quarter_turns(x: f64) -> (u64, (f64, f64)) {
    let digits = x.to_bits() & 0xf_ffff_ffff_ffff | 1 << 52;
    let places = (x.to_bits() >> 52) - 1013;
    // The top two bits of `high` count the turns, and the other 126 bits are the fraction.
    let (mut high, mut low, mut carried) = (0u64, 0u64, 0u64);
    let mut lower = 0u64;
    for step in 0..4u64 {
        let word = two_over_pi(places / 64 + 3 - step);
        let window = word << (places % 64) | (lower >> 1) >> (63 - places % 64);
        if step > 0 {
            low = high;
            high = digits * window + carried;
            carried = high_product(digits, window) + (high < carried) as u64;
        }
        lower = word;
    }
    let (upper, lower) = (high << 2 | low >> 62, low << 2);
    let first = ((upper as i64 >> 32) as f64 * power_of_two(-32), (upper & 0xffff_ffff) as f64 * power_of_two(-64));
    let second = ((lower >> 32) as f64 * power_of_two(-96), (lower & 0xffff_ffff) as f64 * power_of_two(-128));
    let angle = pair_product(pair_sum(exact_sum(first.0, first.1), exact_sum(second.0, second.1)), HALF_PI);
    ((high + (1 << 61)) >> 62, ordered_sum(angle.0, angle.1))
}

// Returns k modulo 4 and a pair r of at most pi/4, such that x = k pi/2 + r. x is not negative.
fn quarter_turns(x: f64) -> (u64, (f64, f64)) {
    if !(x < 1e9) {
        return if x.is_finite() { many_quarter_turns(x) } else { (0, (f64::NAN, 0.0)) };
    }
    let k = nearest(x * 0.6366197723675814);
    // The first difference is exact. The last term is the third part of pi/2.
    let second = exact_product(k, HALF_PI.1);
    let (high, low) = exact_sum((-k).mul_add(HALF_PI.0, x), -second.0);
    (k as i64 as u64 & 3, exact_sum(high, (low - second.1) + k * 1.4973849048591698e-33))
}

// Returns the sine of k pi/2 + r.
fn sine_after(k: u64, r: (f64, f64)) -> (f64, f64) {
    let (x, x_low) = r;
    let (z, z_low) = exact_product(x, x);
    let (high, low) = if k & 1 == 0 {
        let cubic = pair_product(pair_product((z, z_low), (x, 0.0)), (-0.16666666666666666, -9.25185853854297e-18));
        let first = (1.0 / 120.0 - z * (1.0 / 5040.0)) + z * z * (1.0 / 362880.0 - z * (1.0 / 39916800.0));
        let second = (1.0 / 6227020800.0 - z * (1.0 / 1307674368000.0)) + z * z * (1.0 / 355687428096000.0);
        let (high, low) = ordered_sum(x, cubic.0);
        (high, (low + cubic.1 + x_low * (1.0 - 0.5 * z)) + x * (z * z) * (first + (z * z) * (z * z) * second))
    } else {
        let first = (1.0 / 24.0 - z * (1.0 / 720.0)) + z * z * (1.0 / 40320.0 - z * (1.0 / 3628800.0));
        let second = (1.0 / 479001600.0 - z * (1.0 / 87178291200.0))
            + z * z * (1.0 / 20922789888000.0 - z * (1.0 / 6402373705728000.0));
        let (high, low) = ordered_sum(1.0, -0.5 * z);
        (high, (low - 0.5 * z_low - x_low * x * (1.0 - z * (1.0 / 6.0))) + z * z * (first + (z * z) * (z * z) * second))
    };
    if k & 2 == 0 { ordered_sum(high, low) } else { ordered_sum(-high, -low) }
}

fn sin(x: f64) -> f64 {
    let (k, r) = quarter_turns(x.abs());
    let sine = sine_after(k, r).0;
    if has_sign_bit(x) { -sine } else { sine }
}

fn cos(x: f64) -> f64 {
    let (k, r) = quarter_turns(x.abs());
    sine_after(k + 1, r).0
}

fn tan(x: f64) -> f64 {
    let (k, r) = quarter_turns(x.abs());
    let tangent = ratio(sine_after(k, r), sine_after(k + 1, r));
    if has_sign_bit(x) { -tangent } else { tangent }
}

// Returns the angle whose tangent is n / d, for 0 <= n <= d. With the nearest quarter c, it is that of c plus that of
// (n - c d) / (d + c n).
fn small_angle(n: f64, d: f64) -> (f64, f64) {
    if n == 0.0 || !(n / d > 1e-18) {
        return if n == f64::INFINITY { (0.5 * HALF_PI.0, 0.5 * HALF_PI.1) } else { (if n == 0.0 { n } else { n / d }, 0.0) };
    }
    let quarters = nearest(4.0 * (n / d));
    // The products must neither overflow nor lose bits.
    let scale = power_of_two(if d > 1e150 { -600 } else if d < 1e-150 { 600 } else { 0 });
    let (n, d, c) = (n * scale, d * scale, 0.25 * quarters);
    let (u, u_low) = pair_quotient(pair_sum((n, 0.0), exact_product(-c, d)), pair_sum((d, 0.0), exact_product(c, n)));
    let z = u * u;
    let first = (z * 0.2 - 1.0 / 3.0) + z * z * (z * (1.0 / 9.0) - 1.0 / 7.0);
    let second = (z * (1.0 / 13.0) - 1.0 / 11.0) + z * z * (z * (1.0 / 17.0) - 1.0 / 15.0);
    let rest = u * z * (first + (z * z) * (z * z) * (second - (z * z) * (z * z) * (1.0 / 19.0)));
    let of_quarters = match quarters as i64 {
        0 => (0.0, 0.0),
        1 => (0.24497866312686414, 1.0698755618734451e-17),
        2 => (0.4636476090008061, 2.2698777452961687e-17),
        3 => (0.6435011087932844, 1.5834785051444286e-17),
        _ => (0.5 * HALF_PI.0, 0.5 * HALF_PI.1),
    };
    pair_sum(of_quarters, (u, u_low * (1.0 - z) + rest))
}

fn atan2(y: f64, x: f64) -> f64 {
    if x.is_nan() || y.is_nan() {
        return f64::NAN;
    }
    let is_steep = y.abs() > x.abs();
    let mut angle = small_angle(x.abs().min(y.abs()), x.abs().max(y.abs()));
    if is_steep {
        angle = pair_sum(HALF_PI, (-angle.0, -angle.1));
    }
    if has_sign_bit(x) {
        angle = pair_sum((2.0 * HALF_PI.0, 2.0 * HALF_PI.1), (-angle.0, -angle.1));
    }
    if has_sign_bit(y) { -angle.0 } else { angle.0 }
}

fn atan(x: f64) -> f64 {
    atan2(x, 1.0)
}

// Returns a multiple of 2^-53 below 1.
fn random_uniform(bits: u64) -> f64 {
    (bits >> 11) as i64 as f64 * power_of_two(-53)
}

// Box and Muller, "A note on the generation of random normal deviates", 1958. The top bits of `angle` choose the quadrant.
fn random_normal(radius: u64, angle: u64) -> f64 {
    let cosine = sine_after(angle >> 62, ((random_uniform(angle << 2) - 0.5) * HALF_PI.0, 0.0)).0;
    (-2.0 * ln(1.0 - random_uniform(radius))).sqrt() * cosine
}
