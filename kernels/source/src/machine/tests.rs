//! Tests of the code for older processors, of code size and of translated files, which the differential tests do not cover.

use std::ptr::NonNull;

use ringhold_actor::message::Header;
use ringhold_actor::outbox::{Outbox, Owners};
use ringhold_actor::registry::{Registry, RunResult};

use super::{Processor, Program};

fn compile(state: &str, items: &str, body: &str, processor: Processor) -> Program {
    let source = format!(
        "#[ringhold::actor] pub mod probe {{
            pub struct State {{ {state} }}
            pub enum Message {{ Go }}
            {items}
            pub fn handle(state: &mut State, _message: Message, _ctx: &mut Context) {{ {body} }}
        }}"
    );
    crate::on_large_stack(|| {
        let (file, declared, mut problems) = crate::checked(&source).unwrap();
        super::compile(&file, &declared, processor, &mut problems).unwrap()
    })
}

fn run(program: Program, state: &mut [u64]) {
    assert!(try_run(program, state) == RunResult::DONE);
}

/// Runs the only message on a state of these words.
fn try_run(program: Program, state: &mut [u64]) -> RunResult {
    let mut registry = Registry::new();
    // SAFETY: this process has compiled it.
    unsafe { program.register(&mut registry) }.unwrap();
    let (of, mut message) = (&registry.types()[0], [Header::default(); 2]);
    assert_eq!(of.state_bytes, size_of_val(state));
    let outbox = &mut Outbox::new(0, 1, Owners::all_here(1), 60);
    // SAFETY: the state has only numbers, and the message is followed by a payload of zeros.
    unsafe { (of.run)(state.as_mut_ptr().cast(), NonNull::from(&mut message).cast(), 1, outbox) }
}

#[test]
fn a_fault_in_a_translation_reports_the_original_line() {
    let body = "\n//@ line 70 of a.py\nstate.n += 1;\n  //@ line 12 of a.py\n\nassert!(state.n == 0);\n//@ line 13\n";
    let program = compile("pub n: u64", "", body, Processor::This);
    assert!(program.types[0].cuda_functions.contains("rh::fault(rh::uncaught_exception, 12u, 1u)"));
    assert_eq!(try_run(program, &mut [0]).as_fault().map(|fault| fault.line), Some(12));
}

#[test]
fn the_checks_of_one_original_line_have_their_own_causes() {
    let body = "\n//@ cause overflow = OverflowError\n//@ line 12\nassert!(state.n != 1, \"one\\n{{line}}\");\n\
                assert!(state.n != 2);\nstate.n = (state.n.strict_add(1) / state.n).clamp(5, state.n);\n";
    for (state, expected) in [
        (0, "division by zero"),
        (1, "one {line}"),
        (2, "assertion failed"),
        (3, "clamp with reversed bounds"),
        (u64::MAX, "OverflowError"),
    ] {
        let program = compile("pub n: u64", "", body, Processor::This);
        let causes = program.types[0].causes.clone();
        let ran = try_run(program, &mut [state]);
        let site = ringhold_actor::cause::Site { line: 12, check: ran.check() };
        assert_eq!(causes.get(ran.as_fault().unwrap().kind.into(), site), Some(expected));
    }
}

#[test]
fn missing_instructions_are_replaced_by_services() {
    let body = "let (x, y) = (state.all[0], state.all[0] as f32);
        let singles = [y.ceil(), y.floor(), y.trunc(), y.round(), y.mul_add(y, -y * y)];
        state.all[0] = x.ceil() + 10.0 * x.floor() + 100.0 * x.trunc() + 1000.0 * x.round();
        state.all[1] = x.mul_add(x, -x * x);
        for i in 0..5 { state.all[i + 2] = singles[i] as f64; }";
    let (x, y) = (-2.6f64, -2.6f32);
    let mut state = [x.to_bits(); 7];
    run(compile("pub all: [f64; 7]", "", body, Processor::Oldest), &mut state);
    let expected = [-3232.0, x.mul_add(x, -x * x), -2.0, -3.0, -2.0, -3.0, y.mul_add(y, -y * y).into()];
    assert_eq!(state.map(f64::from_bits), expected);
    assert!(expected[1] != 0.0 && expected[6] != 0.0, "an unfused product would give zero");
}

#[test]
fn functions_that_each_call_the_previous_twice_do_not_multiply_the_code() {
    let function = |n: u32| format!("fn f{}(n: &mut u64) {{ f{n}(n); f{n}(n); }}", n + 1);
    let items = "fn f0(n: &mut u64) { *n += 1; }".to_owned() + &(0..40).map(function).collect::<String>();
    let program = compile(
        "pub n: u64",
        &items,
        "if state.n == 0 { f20(&mut state.n) } else { f40(&mut state.n) }",
        Processor::This,
    );
    assert!(program.image.bytes.len() < 20_000, "{} bytes", program.image.bytes.len());
    let mut state = [0];
    run(program, &mut state);
    assert_eq!(state, [1 << 20]);
}

#[test]
fn guards_on_alternatives_do_not_multiply_the_code() {
    for pattern in ["0 | 1 | 2 | 3", "0..=3 | 1..=4 | 2..=5"] {
        let function =
            |n: u32| format!("fn f{}(x: u64) -> bool {{ matches!(x % 8, {pattern} if f{n}(x / 8)) }}", n + 1);
        let items = "fn f0(x: u64) -> bool { x == 0 }".to_owned() + &(0..12).map(function).collect::<String>();
        let program = compile("pub n: u64", &items, "state.n = f12(state.n) as u64", Processor::This);
        assert!(program.image.bytes.len() < 20_000, "{} bytes", program.image.bytes.len());
        let mut state = [0o123_123];
        run(program, &mut state);
        assert_eq!(state, [1]);
    }
}

#[test]
fn a_worker_gets_the_stack_that_many_small_values_need() {
    let body: String =
        (0..400).map(|n| format!("let mut a{n} = [state.n; 120]; state.n += bump(&mut a{n});")).collect();
    let program =
        compile("pub n: u64", "fn bump(a: &mut [u64; 120]) -> u64 { a[7] += 1; a[7] }", &body, Processor::This);
    assert!(program.types[0].stack_bytes >= 400 * 960);
}
