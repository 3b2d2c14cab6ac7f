//! The expected texts are CPython's. `node/python/tests/test_library.py` compares random operations with it.

use super::*;
use crate::trial::Random;

fn decimal(text: &str) -> Decimal {
    text.parse().unwrap()
}

/// Returns a decimal of any length, often with runs of zeros or nines.
fn any(random: &mut Random, exponents: u64) -> Decimal {
    let alphabet: &[u8] = [&b"0123456789"[..], b"09", b"0005", b"9"][random.below(4) as usize];
    let digits = (0..=random.below(28)).map(|_| alphabet[random.below(alphabet.len() as u64) as usize] as char);
    let digits: String = digits.collect();
    let exponent = random.below(2 * exponents) as i64 - exponents as i64;
    decimal(&format!("{}{digits}e{exponent}", ["", "-"][random.below(2) as usize]))
}

#[test]
fn text_keeps_the_sign_and_the_places() {
    for text in
        ["0", "-0", "0.00", "12.50", "-0.000001", "1E-7", "0E-7", "1.2E+3", "9999999999999999999999999999", "1E-99999"]
    {
        assert_eq!(decimal(text).to_string(), text);
    }
    for (written, text) in [(" +1_000.50 ", "1000.50"), (".5", "0.5"), ("5.", "5"), ("1e2", "1E+2"), ("007", "7")] {
        assert_eq!(decimal(written).to_string(), text);
    }
    assert_eq!(decimal(&format!("1.{}", "0".repeat(40))).to_string(), format!("1.{}", "0".repeat(27)));
    let random = &mut Random(1);
    for _ in 0..5_000 {
        let value = any(random, 40);
        assert!(value.to_string().len() <= TEXT_BYTES);
        assert_eq!(decimal(&value.to_string()).to_bytes(), value.to_bytes());
    }
}

#[test]
fn text_that_is_no_exact_decimal_is_refused() {
    for text in ["", ".", "-", "1,200.00", "12,50", "NaN", "inf", "1e", "1.2.3", "--1", "１"] {
        assert_eq!(text.parse::<Decimal>(), Err(Error::Syntax), "{text}");
    }
    assert_eq!("1".repeat(29).parse::<Decimal>(), Err(Error::Digits));
    for text in ["1e100000", "1e-100000", "1e-9223372036854775808"] {
        assert_eq!(text.parse::<Decimal>(), Err(Error::Exponent), "{text}");
    }
}

#[test]
fn results_are_those_of_python() {
    for line in [
        "12.50 + 0.005 = 12.505",
        "1E+30 + 1E-30 = 1.000000000000000000000000000E+30",
        "1E+30 - 1E-30 = 1.000000000000000000000000000E+30",
        "9999999999999999999999999999 + 0.5 = 1.000000000000000000000000000E+28",
        "1.10 - 1.1 = 0.00",
        "-0 + -0.0 = -0.0",
        "1.10 * -3 = -3.30",
        "9999999999999999999999999999 * 9999999999999999999999999999 = 9.999999999999999999999999998E+55",
        "2 / 3 = 0.6666666666666666666666666667",
        "10.00 / 4 = 2.50",
        "100 / 0.1 = 1.00E+3",
        "-7.5 % 2 = -1.5",
        "1E+27 % 7 = 6",
    ] {
        let [a, operator, b, _, expected] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let operations =
            [("+", Add::add as fn(_, _) -> _), ("-", Sub::sub), ("*", Mul::mul), ("/", Div::div), ("%", Rem::rem)];
        let (_, operation) = operations.into_iter().find(|(sign, _)| *sign == operator).unwrap();
        let found: Decimal = operation(decimal(a), decimal(b));
        assert_eq!(found.to_string(), expected, "{line}");
    }
    let half = decimal("-2.665");
    let roundings =
        [Decimal::round, Decimal::round_half_up, Decimal::round_half_down, Decimal::round_up, Decimal::ceil];
    assert_eq!(roundings.map(|round| round(half, 2).to_string()), ["-2.66", "-2.67", "-2.66", "-2.67", "-2.66"]);
    assert_eq!(decimal("1E+99999").checked_mul(decimal("1E+1")), None);
    assert_eq!((half.checked_div(Decimal::ZERO), decimal("1E+28").checked_rem(Decimal::from(1))), (None, None));
    let limits = ["-9223372036854775808.9", "9223372036854775808", "1E+99"].map(|text| decimal(text).to_i64());
    assert_eq!(limits, [Some(i64::MIN), None, None]);
}

#[test]
fn a_float_is_the_nearest_one() {
    let random = &mut Random(2);
    let halves =
        ["9007199254740993", "4503599627370496.5", "2.470328229206232720882843964E-324", "2.225073858507201136E-308"];
    let sampled: Vec<Decimal> = (0..20_000).map(|i| any(random, [30, 360][i % 2])).collect();
    for value in halves.map(decimal).into_iter().chain(sampled) {
        assert_eq!(value.to_f64().to_bits(), value.to_string().parse::<f64>().unwrap().to_bits(), "{value}");
    }
}

#[test]
fn the_order_is_that_of_the_difference() {
    let random = &mut Random(3);
    for _ in 0..20_000 {
        let (a, b) = (any(random, 6), any(random, 6));
        let difference = a - b;
        let sign = if difference.is_sign_negative() { Ordering::Less } else { Ordering::Greater };
        assert_eq!(a.cmp(&b), if difference.is_zero() { Ordering::Equal } else { sign }, "{a} and {b}");
        assert_eq!(a.normalize(), a);
    }
}
