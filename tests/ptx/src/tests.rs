//! Tests of the interpreter, with kernels of a few lines.

mod ordering;
mod timing;

use std::sync::Arc;

use super::*;

/// Runs a kernel `test` with this body on `numbers`, in `blocks` blocks of 64 threads.
fn run(blocks: u32, body: &str, numbers: &mut [u32], options: Options) -> Result<(), Fault> {
    let registers = ".reg .pred %p<4>; .reg .b32 %r<20>; .reg .b64 %rd<8>;";
    let begin = "ld.param.u64 %rd0, [out]; mov.u32 %r0, %tid.x; mul.wide.u32 %rd1, %r0, 4; add.s64 %rd2, %rd0, %rd1;";
    let text = format!(
        ".version 8.0\n.target sm_90\n.address_size 64\n.visible .entry test(.param .u64 out) {{ {registers} {begin}\n{body}\nret; }}"
    );
    let module = Arc::new(Module::read(&text).unwrap());
    let from = numbers.as_mut_ptr().expose_provenance() as u64;
    let range = Range { from, to: from + size_of_val(numbers) as u64, is_host: false };
    // SAFETY: the range covers `numbers`, which outlives the machine.
    unsafe { Machine::launch(module, "test", (blocks, 64), &[from], &[range], options) }.unwrap().run()
}

const PACES: [Pace; 3] = [Pace::Host, Pace::Chance, Pace::Model];

fn options(pace: Pace, seed: u64) -> Options {
    Options { pace, seed, late_stores: pace == Pace::Chance, start_ns: 0 }
}

#[test]
fn threads_that_take_different_ways_meet_again() {
    let body = "and.b32 %r1, %r0, 1; setp.eq.s32 %p0, %r1, 0; mov.u32 %r2, 10; @%p0 bra $EVEN; mov.u32 %r2, 20;\n$EVEN:\n\
                bar.warp.sync -1; shfl.sync.idx.b32 %r3|%p1, %r2, 1, 31, -1; vote.sync.ballot.b32 %r4, %p0, -1;\n\
                match.any.sync.b32 %r5, %r2, -1; and.b32 %r5, %r5, %r4; popc.b32 %r5, %r5; add.s32 %r3, %r3, %r5; bar.sync 0;\n\
                st.global.u32 [%rd2], %r3;";
    for (pace, seed) in PACES.into_iter().flat_map(|pace| (0..50).map(move |seed| (pace, seed))) {
        let mut numbers = [0; 64];
        run(1, body, &mut numbers, options(pace, seed)).unwrap();
        // The value of thread 1, plus the number of even threads that have the same value as this one.
        let expected: Vec<u32> = (0..64).map(|thread| 20 + if thread % 2 == 0 { 16 } else { 0 }).collect();
        assert_eq!(numbers[..], expected, "{pace:?}, {seed}");
    }
}

#[test]
fn a_field_of_bits_is_extracted() {
    let mut numbers = [0; 64];
    run(1, "bfe.u32 %r1, %r0, 2, 3; st.global.u32 [%rd2], %r1;", &mut numbers, options(Pace::Host, 1)).unwrap();
    assert!(numbers.into_iter().eq((0..64).map(|thread| thread >> 2 & 7)), "{numbers:?}");
}

#[test]
fn memory_that_is_not_a_kernels_own_is_not_touched() {
    let mut numbers = [0; 63];
    let fault = run(1, "st.global.u32 [%rd2], %r0;", &mut numbers, options(Pace::Host, 1)).unwrap_err();
    assert!(fault.why.contains("no memory of its"), "{fault}");
    assert_eq!((fault.thread, fault.line), (63, 5));
    let fault = run(1, "st.global.u32 [%rd0+2], %r0;", &mut numbers, options(Pace::Host, 1)).unwrap_err();
    assert!(fault.why.contains("misaligned"), "{fault}");
}

#[test]
fn a_thread_that_goes_by_what_was_never_stored_is_found() {
    let body = |first: &str, last: &str| {
        format!(".shared .align 4 .b8 own[256]; mov.u64 %rd3, own; {first} ld.shared.u32 %r2, [%rd3+4]; {last}")
    };
    let (right, wrong) = ("st.shared.u32 [%rd3+4], %r0;", "st.shared.u32 [%rd3], %r0;");
    let uses = [
        "add.u32 %r3, %r2, 1; setp.eq.u32 %p1, %r3, 5; @%p1 ret;",
        "cvt.u64.u32 %rd4, %r2; and.b64 %rd4, %rd4, 0; add.u64 %rd4, %rd4, %rd0; ld.global.u32 %r3, [%rd4];",
    ];
    run(1, &body(right, uses[0]), &mut [0; 64], options(Pace::Host, 1)).unwrap();
    run(1, &body(wrong, "add.u32 %r3, %r2, 1;"), &mut [0; 64], options(Pace::Host, 1)).unwrap();
    run(
        1,
        &body(wrong, "setp.eq.u32 %p1, %r0, 99; selp.u32 %r3, %r2, 0, %p1; setp.eq.u32 %p1, %r3, 1; @%p1 ret;"),
        &mut [0; 64],
        options(Pace::Host, 1),
    )
    .unwrap();
    let packed = |at: u32, shift: u32| {
        format!(
            "mov.b64 %rd4, {{%r0, %r2}}; cvt.u64.u32 %rd5, %r2; bfi.b64 %rd4, %rd5, %rd4, {at}, 8; {} cvt.u32.u64 %r3, %rd4; \
             setp.eq.u32 %p1, %r3, 99; @%p1 ret;",
            if shift == 0 { String::new() } else { format!("shr.u64 %rd4, %rd4, {shift};") }
        )
    };
    run(1, &body(wrong, &packed(32, 0)), &mut [0; 64], options(Pace::Host, 1)).unwrap();
    for last in [uses[0], uses[1], &packed(24, 0), &packed(32, 8)] {
        let fault = run(1, &body(wrong, last), &mut [0; 64], options(Pace::Host, 1)).unwrap_err();
        assert!(fault.why.contains("where nothing was stored"), "{fault}");
    }
}

#[test]
fn a_barrier_that_some_threads_never_reach_is_found() {
    for pace in PACES {
        let body = "setp.lt.u32 %p0, %r0, 3; @%p0 ret; bar.sync 0;";
        let fault = run(1, body, &mut [0; 64], options(pace, 1)).unwrap_err();
        assert!(fault.why.contains("barrier 0 is never reached by 3 threads"), "{fault}");
    }
}

/// One block stores a number and then a flag. Another block loads the number once it has seen the flag.
#[test]
fn a_store_that_nothing_orders_is_seen_late() {
    let body = |store: &str| {
        format!(
            "setp.ne.u32 %p0, %r0, 0; @%p0 ret; mov.u32 %r1, %ctaid.x; setp.ne.u32 %p1, %r1, 0; mov.u32 %r2, 7; @%p1 bra $WAIT;\n\
             st.relaxed.gpu.global.u32 [%rd0], %r2; {store} [%rd0+64], %r2; ret;\n$WAIT:\nld.acquire.gpu.global.u32 %r3, [%rd0+64];\n\
             setp.eq.u32 %p2, %r3, 0; @%p2 bra $WAIT;\nld.relaxed.gpu.global.u32 %r4, [%rd0]; st.global.u32 [%rd0+128], %r4;"
        )
    };
    let wrong = |store: &str| {
        let takes = |seed: &u64| {
            let mut numbers = [0; 64];
            run(2, &body(store), &mut numbers, options(Pace::Chance, *seed)).unwrap();
            numbers[32] != 7
        };
        (0..300).filter(takes).count()
    };
    assert_eq!(wrong("st.release.gpu.global.u32"), 0);
    assert!(wrong("st.relaxed.gpu.global.u32") > 10);
    assert_eq!(wrong("fence.acq_rel.gpu; st.relaxed.gpu.global.u32"), 0);
}

/// The two halves of a warp call a function from different places. A vote in it includes all threads.
#[test]
fn threads_meet_in_a_function_that_they_have_called_from_different_places() {
    let text = ".func (.param .b32 votes) count(.param .b32 yes) { .reg .pred %p<2>; .reg .b32 %r<3>; ld.param.u32 %r0, [yes];\n\
                setp.ne.s32 %p0, %r0, 0; vote.sync.ballot.b32 %r1, %p0, -1; st.param.b32 [votes], %r1; ret; }\n\
                .visible .entry test(.param .u64 out) { .reg .pred %p<2>; .reg .b32 %r<9>; .reg .b64 %rd<4>;\n\
                .param .b32 given; .param .b32 got; ld.param.u64 %rd0, [out]; mov.u32 %r0, %tid.x; mul.wide.u32 %rd1, %r0, 4;\n\
                add.s64 %rd2, %rd0, %rd1; setp.lt.u32 %p0, %r0, 16; and.b32 %r1, %r0, 1; st.param.b32 [given], %r1; @%p0 bra $LOW;\n\
                call (got), count, (given); bra $END;\n$LOW:\ncall (got), count, (given);\n$END:\n\
                ld.param.b32 %r2, [got]; st.global.u32 [%rd2], %r2; ret; }";
    let module = Arc::new(Module::read(text).unwrap());
    for (pace, seed) in PACES.into_iter().flat_map(|pace| (0..20).map(move |seed| (pace, seed))) {
        let mut numbers = [0u32; 32];
        let from = numbers.as_mut_ptr().expose_provenance() as u64;
        let range = Range { from, to: from + 128, is_host: false };
        // SAFETY: the range covers `numbers`, which outlives the machine.
        let machine =
            unsafe { Machine::launch(module.clone(), "test", (1, 32), &[from], &[range], options(pace, seed)) };
        machine.unwrap().run().unwrap();
        assert_eq!(numbers, [0xaaaa_aaaa; 32], "{pace:?}, {seed}");
    }
}

#[test]
fn an_instruction_that_is_not_known_is_named() {
    let text = ".visible .entry test() { .reg .f32 %f<2>;\n lg2.approx.f32 %f0, %f1; ret; }";
    let why = Module::read(text).map(drop).unwrap_err();
    assert_eq!(why, "line 2: `lg2.approx.f32`: this instruction is not known");
}
