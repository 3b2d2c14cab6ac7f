//! Every integer operation that can overflow, at every width.

use std::panic::catch_unwind;

use ringhold::testing;
use ringhold_actor::actor::FaultKind;

#[ringhold::actor(threads_per_actor = 32)]
pub mod overflows {
    pub struct State {
        pub last: u64,
        pub terms: [i64; 40],
    }

    pub enum Message {
        Compute { of: u8, operation: u8, a: u64, b: u64 },
        Term { at: u8, value: i64 },
        Sum { of: u8, start: i64 },
    }

    pub enum Reply {
        Is { value: u64 },
    }

    pub const OPERATIONS: u8 = 18;

    fn compute<T: Integer>(operation: u8, a: T, b: T) -> u64 {
        let mut held = [a, b];
        let result = match operation {
            0 => a + b,
            1 => a - b,
            2 => a * b,
            3 => a / b,
            4 => a % b,
            5 => a << b,
            6 => a >> b,
            7 => a.pow(b as u32),
            8 => a.div_euclid(b),
            9 => a.rem_euclid(b),
            10 => held.iter().sum::<T>(),
            11 => held.iter().product::<T>(),
            _ => {
                match operation {
                    12 => held[0] += b,
                    13 => held[0] -= b,
                    14 => held[0] *= b,
                    15 => held[0] /= b,
                    16 => held[0] <<= b,
                    _ => held[0] = a.wrapping_div(b) ^ a.wrapping_rem(b),
                }
                held[0]
            }
        };
        result as u64
    }

    /// Types 8 and 9 stand for the operations of signed integers.
    pub fn of_type(of: u8, operation: u8, a: u64, b: u64) -> u64 {
        match (of, operation % 4) {
            (0, _) => compute(operation, a as i8, b as i8),
            (1, _) => compute(operation, a as i16, b as i16),
            (2, _) => compute(operation, a as i32, b as i32),
            (3, _) => compute(operation, a as i64, b as i64),
            (4, _) => compute(operation, a as u8, b as u8),
            (5, _) => compute(operation, a as u16, b as u16),
            (6, _) => compute(operation, a as u32, b as u32),
            (7, _) => compute(operation, a, b),
            (8, 0) => -(a as i8) as u64,
            (8, 1) => -(a as i16) as u64,
            (8, 2) => -(a as i32) as u64,
            (8, _) => -(a as i64) as u64,
            (_, 0) => (a as i8).abs() as u64,
            (_, 1) => (a as i16).abs() as u64,
            (_, 2) => (a as i32).abs() as u64,
            _ => (a as i64).abs() as u64,
        }
    }

    fn sum(state: &mut State, of: u8, start: i64, ctx: &mut Context) -> u64 {
        let (mut narrow, mut unsigned, mut signed, mut wrapped) = (start as i8, start as u64, start, start);
        for i in ctx.threads(0..40u32) {
            match of {
                0 => narrow += state.terms[i] as i8,
                1 => unsigned += state.terms[i] as u64,
                2 => signed += state.terms[i],
                _ => wrapped = wrapped.wrapping_add(state.terms[i]),
            }
        }
        [narrow as u64, unsigned, signed as u64, wrapped as u64][of]
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        state.last ^= 1;
        match message {
            Message::Compute { of, operation, a, b } => state.last = of_type(of % 10, operation % OPERATIONS, a, b),
            Message::Term { at, value } => state.terms[at % 40] = value,
            Message::Sum { of, start } => state.last = sum(state, of % 4, start, ctx),
        }
        ctx.reply(Reply::Is { value: state.last });
    }
}

macro_rules! in_rust {
    ($type:ty, $operation:expr, $a:expr, $b:expr) => {{
        let (a, b) = ($a as $type, $b as $type);
        let count = u32::try_from(b).ok();
        let result = match $operation {
            0 | 10 | 12 => a.checked_add(b),
            1 | 13 => a.checked_sub(b),
            2 | 11 | 14 => a.checked_mul(b),
            3 | 15 => a.checked_div(b),
            4 => a.checked_rem(b),
            5 | 16 => count.and_then(|count| a.checked_shl(count)),
            6 => count.and_then(|count| a.checked_shr(count)),
            7 => a.checked_pow(b as u32),
            8 => a.checked_div_euclid(b),
            9 => a.checked_rem_euclid(b),
            _ => (b != 0).then(|| a.wrapping_div(b) ^ a.wrapping_rem(b)),
        };
        result.map(|result| result as u64)
    }};
}

fn in_rust(of: u8, operation: u8, a: u64, b: u64) -> Option<u64> {
    let signed = [a as i8 as i64, a as i16 as i64, a as i32 as i64, a as i64][usize::from(operation % 4)];
    let fits = signed != i64::MIN >> (64 - (8 << (operation % 4)));
    match of {
        0 => in_rust!(i8, operation, a, b),
        1 => in_rust!(i16, operation, a, b),
        2 => in_rust!(i32, operation, a, b),
        3 => in_rust!(i64, operation, a, b),
        4 => in_rust!(u8, operation, a, b),
        5 => in_rust!(u16, operation, a, b),
        6 => in_rust!(u32, operation, a, b),
        7 => in_rust!(u64, operation, a, b),
        8 => fits.then(|| -signed as u64),
        _ => fits.then(|| signed.abs() as u64),
    }
}

/// Returns every computation on the edges of the types.
pub fn computations() -> impl Iterator<Item = overflows::Message> {
    (0..10u8).flat_map(|of| {
        let cases = (0..overflows::OPERATIONS)
            .map(move |operation| (operation, 8u64 << (if of < 8 { of } else { operation } % 4)));
        cases.flat_map(move |(operation, bits)| {
            let half = 1 << (bits - 1);
            let edges = [0, 1, 2, 3, bits - 1, bits, 1 << (bits / 2), half - 1, half, half + 1, !1, !0];
            edges.into_iter().flat_map(move |a| edges.map(|b| overflows::Message::Compute { of, operation, a, b }))
        })
    })
}

#[test]
fn a_handler_faults_exactly_where_rust_overflows_and_changes_nothing() {
    let mut actor = testing::actor::<overflows::Actor>(1);
    for message in computations() {
        let overflows::Message::Compute { of, operation, a, b } = message else { unreachable!() };
        let before = actor.state.last;
        match (actor.try_ask(message), in_rust(of, operation, a, b)) {
            (Ok(reply), Some(value)) => assert_eq!(reply, Some(overflows::Reply::Is { value }), "{message:?}"),
            (Err(fault), None) => {
                let cause = if fault.kind == FaultKind::DivisionByZero { "division by zero" } else { "overflow" };
                assert_eq!((actor.state.last, actor.fault_cause()), (before, Some(cause)), "{message:?}");
            }
            (found, expected) => panic!("{message:?} gives {found:?}, and Rust {expected:?}"),
        }
    }
    assert!(catch_unwind(|| overflows::of_type(4, 0, 255, 1)).is_err(), "a public function panics");
}

#[test]
fn a_parallel_sum_faults_only_if_its_total_does_not_fit() {
    let cases: [(u8, i64, &[i64], Option<i64>); 10] = [
        (0, 100, &[100, -73], Some(127)),
        (0, 100, &[100, -72], None),
        (0, 0, &[64; 4], None),
        (1, -2, &[1], Some(-1)),
        (1, -2, &[1, 1], None),
        (1, 0, &[u32::MAX as i64; 40], Some(40 * u32::MAX as i64)),
        (2, i64::MAX, &[i64::MAX, i64::MIN, 1], Some(i64::MAX)),
        (2, i64::MIN, &[i64::MIN; 2], None),
        (2, -1, &[i64::MIN], None),
        (3, -1, &[i64::MIN], Some(i64::MAX)),
    ];
    for (of, start, terms, total) in cases {
        let mut actor = testing::actor::<overflows::Actor>(1);
        actor.state.terms[..terms.len()].copy_from_slice(terms);
        let reply = actor.try_ask(overflows::Message::Sum { of, start }).map_err(|fault| fault.kind);
        let expected = total.map(|total| Some(overflows::Reply::Is { value: total as u64 }));
        assert_eq!(reply, expected.ok_or(FaultKind::Overflow), "{start} + {terms:?}");
    }
}
