//! The mathematical functions keep the error bound that `docs/mathematics.md` states, and the random numbers their distributions.

use std::f64::consts::{FRAC_PI_2, SQRT_2};

use astro_float_num::{BigFloat, Consts, RoundingMode};
use ringhold_tests::differential::random::Random;

use super::formulas::formulas::{Actor, Message, Reply};
use super::formulas::functions::Function::{self, *};
use super::formulas::functions::{double, single};

const ALL: [Function; 13] = [Exp, Ln, Log, Log2, Log10, Powf, Powi, Sin, Cos, Tan, Tanh, Atan, Atan2];
const BITS: usize = 128;
const NEAREST: RoundingMode = RoundingMode::ToEven;

/// Converts a float exactly.
fn big(x: f64) -> BigFloat {
    let scale = 2f64.powi(100);
    if x.abs() < 1e-300 { exact(x * scale).div(&exact(scale), BITS, NEAREST) } else { exact(x) }
}

fn exact(normal: f64) -> BigFloat {
    BigFloat::from_f64(normal, BITS)
}

fn reference(function: Function, x: f64, y: f64, consts: &mut Consts) -> BigFloat {
    let (a, b) = (big(x), big(y));
    match function {
        Exp => a.exp(BITS, NEAREST, consts),
        Ln => a.ln(BITS, NEAREST, consts),
        Log | Log2 | Log10 => {
            let base = big(if function == Log {
                y
            } else if function == Log2 {
                2.0
            } else {
                10.0
            });
            a.ln(BITS, NEAREST, consts).div(&base.ln(BITS, NEAREST, consts), BITS, NEAREST)
        }
        Powf | Powi => a.ln(BITS, NEAREST, consts).mul(&b, BITS, NEAREST).exp(BITS, NEAREST, consts),
        Sin => a.sin(BITS, NEAREST, consts),
        Cos => a.cos(BITS, NEAREST, consts),
        Tan => a.tan(BITS, NEAREST, consts),
        Tanh => a.tanh(BITS, NEAREST, consts),
        Atan => a.atan(BITS, NEAREST, consts),
        Atan2 => {
            let angle = a.div(&b, BITS, NEAREST).atan(BITS, NEAREST, consts);
            let half_turn = consts.pi(BITS, NEAREST).mul(&big(x.signum()), BITS, NEAREST);
            if y > 0.0 { angle } else { angle.add(&half_turn, BITS, NEAREST) }
        }
    }
}

fn between(low: f64, high: f64, random: &mut Random) -> f64 {
    low + (high - low) * ((random.bits() >> 11) as f64 / (1u64 << 53) as f64)
}

/// Returns arguments with a finite result, often where an algorithm is weakest.
fn arguments(function: Function, random: &mut Random) -> (f64, f64) {
    let (kind, sign) = (random.below(4), *random.pick(&[-1.0, 1.0]));
    let mut any = |low, high| between(low, high, random);
    let positive =
        [any(-1.0, 1.0).exp2(), any(-1074.0, 1023.0).exp2(), 1.0 + sign * any(-50.0, -3.0).exp2(), any(1.4, SQRT_2)]
            [kind];
    match function {
        Exp => ([any(-745.0, 709.0), any(-745.0, -700.0), any(-1.0, 1.0), sign * any(-60.0, 0.0).exp2()][kind], 0.0),
        Ln | Log | Log2 | Log10 => (positive, any(-20.0, 20.0).exp2()),
        Powf => (positive, any(-745.0, 709.0) / positive.ln()),
        Powi => (any(0.01, 20.0), any(-100.0, 100.0).trunc()),
        Sin | Cos | Tan => {
            let near_a_zero = any(0.0, 34.0).exp2().trunc() * FRAC_PI_2;
            (sign * [any(0.0, 7.0), any(-40.0, 31.0).exp2(), any(29.0, 1023.0).exp2(), near_a_zero][kind], 0.0)
        }
        Tanh | Atan => (sign * [any(0.0, 1.0), any(0.0, 1.0), any(-35.0, 5.0).exp2(), any(0.0, 25.0)][kind], 0.0),
        Atan2 => {
            let scale = [1.0, 1e-310, 1e308, 1.0][kind];
            (sign * scale * any(if kind == 3 { -70.0 } else { -4.0 }, 0.0).exp2(), scale * any(-1.0, 1.0))
        }
    }
}

/// Returns whether the exact value lies strictly between the neighbours of the result.
fn is_within_one_unit(exact: &BigFloat, below: f64, above: f64) -> bool {
    big(below) < *exact && *exact < big(above)
}

fn check_errors(samples: u64) {
    let consts = &mut Consts::new().unwrap();
    // No float is closer to a multiple of pi/2 (Muller, "Elementary Functions").
    let hardest = (6_381_956_970_095_103.0 * 2f64.powi(797), 0.0);
    for function in ALL {
        let random = &mut Random::new(samples);
        let extra = matches!(function, Sin | Cos | Tan).then_some(hardest);
        for (x, y) in (0..samples).map(|_| arguments(function, random)).chain(extra) {
            let (result, exact) = (double(function, x, y), reference(function, x, y, consts));
            let is_close = is_within_one_unit(&exact, result.next_down(), result.next_up());
            assert!(is_close, "{function:?} of {x:e} and {y:e} is {exact}, not {result:e}");
        }
    }
    let random = &mut Random::new(samples);
    for _ in 0..samples {
        let (x, y) = (between(0.0, 80.0, random) as f32, between(-19.0, 19.0, random) as f32);
        for (function, result) in [Exp, Powf].into_iter().zip(<[f32; 2]>::from(single(x, y))) {
            let exact = reference(function, x.into(), y.into(), consts);
            let (below, above) = (f64::from(result.next_down()), f64::from(result.next_up()));
            assert!(
                result.is_infinite() || is_within_one_unit(&exact, below, above),
                "{function:?} of {x:e} and {y:e}"
            );
        }
    }
}

#[test]
fn results_are_less_than_one_unit_from_the_exact_ones() {
    check_errors(100);
}

#[test]
#[ignore = "slow"]
fn many_more_results_are_less_than_one_unit_from_the_exact_ones() {
    check_errors(4_000);
}

#[test]
fn a_kernel_calls_the_functions_instead_of_inlining_them() {
    let mut registry = ringhold::Registry::new();
    registry.register::<Actor>().unwrap();
    let definitions = registry.types()[0].cuda_functions.lines().filter(|line| line.starts_with("RH_OUTLINE "));
    let outlined: Vec<&str> = definitions.filter_map(|line| line.split('(').next()?.rsplit("rh_").next()).collect();
    assert!(["exp", "powf", "sin", "atan2"].iter().all(|name| outlined.contains(name)), "{outlined:?}");
    assert!(!outlined.contains(&"exact_sum"), "small helpers stay inline");
}

#[test]
fn zeros_infinities_and_nans_give_the_results_of_the_standard_library() {
    let positive =
        [0.0, 1.0, 0.5, 2.0, 3.0, 5e-324, 1e-300, 710.0, 746.0, 9_007_199_254_740_991.0, f64::MAX, f64::INFINITY];
    let edges: Vec<f64> = positive.iter().flat_map(|x| [*x, -x]).chain([f64::NAN]).collect();
    for (x, y) in edges.iter().flat_map(|x| edges.iter().map(move |y| (*x, *y))) {
        let power = x.powf(f64::from(y as i32));
        let logarithms = [x.exp(), x.ln(), x.log(y), x.log2(), x.log10(), x.powf(y), power];
        let expected = logarithms.into_iter().chain([x.sin(), x.cos(), x.tan(), x.tanh(), x.atan(), x.atan2(y)]);
        for (function, expected) in ALL.into_iter().zip(expected) {
            let result = double(function, x, y);
            // The standard library's other results depend on the machine.
            let units = if expected == 0.0 || expected.is_infinite() { 0 } else { 4 };
            let agrees = result.to_bits().abs_diff(expected.to_bits()) <= units || result.is_nan() && expected.is_nan();
            assert!(agrees, "{function:?} of {x:e} and {y:e} is {expected:e}, not {result:e}");
        }
    }
}

#[test]
fn a_result_that_a_float_can_hold_is_exact() {
    for n in 0..=22 {
        let (power, n) = ((0..n).fold(1.0, |power, _| power * 10.0), f64::from(n));
        assert_eq!([double(Powf, 10.0, n), double(Log10, power, 0.0), double(Log, power, 10.0)], [power, n, n]);
    }
    assert_eq!([double(Powi, -3.0, 3.0), double(Powf, 2.0, -1074.0), double(Log2, 0.125, 0.0)], [-27.0, 5e-324, -3.0]);
}

/// Compares the share of the numbers below several points with the distribution's, within five standard deviations.
#[test]
fn random_numbers_are_uniform_and_normal() {
    const DRAWS: usize = 40_000;
    let mut actor = ringhold::testing::actor::<Actor>(1u64);
    let mut draw = || actor.ask(Message::Draw).map(|Reply::Results { first, second }| (first, second)).unwrap();
    let (uniform, normal): (Vec<f64>, Vec<f64>) = (0..DRAWS).map(|_| draw()).unzip();
    let check = |all: &[f64], point: f64, share: f64| {
        let below = all.iter().filter(|number| **number < point).count() as f64 / DRAWS as f64;
        assert!((below - share).abs() <= 5.0 * (share * (1.0 - share) / DRAWS as f64).sqrt(), "{below} below {point}");
    };
    [0.0, 0.01, 0.3, 0.5, 0.99, 1.0].into_iter().for_each(|point| check(&uniform, point, point));
    for (point, share) in [(0.0, 0.5), (0.5, 0.691_462), (1.0, 0.841_345), (2.0, 0.977_250), (3.0, 0.998_650)] {
        check(&normal, point, share);
        check(&normal, -point, 1.0 - share);
    }
}
