//! Checks the time model against the measurements that it is based on.

use super::*;

/// Room for pages in both halves of the L2 cache.
const PAGES: u64 = 16;

/// Runs `functions` and a kernel with this body in blocks of one warp. `%rd0` is the address of the first page, `%rd1`
/// the address of page `page`, and `%r1` the block's number. The body leaves its result in `%rd7`. Returns the result
/// of block 0.
fn timed_with(
    functions: &str,
    blocks: u32,
    page: u64,
    body: &str,
    prepare: impl FnOnce(&mut Machine),
) -> (u64, Machine) {
    let text = format!(
        "{functions} .visible .entry test(.param .u64 out) {{ .reg .pred %p<4>; .reg .b32 %r<20>; .reg .b64 %rd<8>;\n\
         .shared .align 16 .b8 own[4096]; ld.param.u64 %rd0, [out]; add.s64 %rd1, %rd0, {}; mov.u32 %r0, %tid.x;\n\
         mov.u32 %r1, %ctaid.x; mov.u64 %rd2, own; cvt.u64.u32 %rd3, %r0;\n{body}\n\
         setp.eq.u32 %p0, %r1, 0; @%p0 st.global.u64 [%rd0+4088], %rd7; ret; }}",
        page * 4096
    );
    let module = Arc::new(Module::read(&text).unwrap());
    let (_memory, from) = aligned(PAGES as usize * 4096);
    let range = Range { from, to: from + PAGES * 4096, is_host: false };
    // SAFETY: the machine does not run after the memory is freed.
    let launched = unsafe { Machine::launch(module, "test", (blocks, 32), &[from], &[range], options(Pace::Model, 1)) };
    let mut machine = launched.unwrap();
    prepare(&mut machine);
    machine.run().unwrap();
    // SAFETY: the address is in the first page.
    (unsafe { crate::memory::read(from + 4088, 8) } as u64, machine)
}

/// Returns the cycles of one round of a loop around `body`, once the caches are warm. `%r2` counts the rounds from 0.
fn round(blocks: u32, page: u64, before: &str, body: &str) -> u64 {
    let rounds = |count: u32| {
        let body = format!(
            "{before} mov.u32 %r2, 0;\n$ROUND:\n{body}\nadd.u32 %r2, %r2, 1; setp.lt.u32 %p3, %r2, {count}; @%p3 bra $ROUND;\n\
             mov.u64 %rd7, %clock64;"
        );
        timed_with("", blocks, page, &body, |_| {}).0
    };
    (rounds(110) - rounds(10)) / 100
}

/// Returns the cycles that `body` adds to a round.
fn cost(page: u64, body: &str) -> u64 {
    round(1, page, "st.shared.u64 [%rd2], %rd3;", body) - round(1, page, "", "")
}

/// Makes the loop wait for `%r3`.
const USE: &str = "and.b32 %r3, %r3, 0; add.u32 %r2, %r2, %r3;";

#[track_caller]
fn assert_within(cycles: u64, range: std::ops::RangeInclusive<u64>) {
    assert!(range.contains(&cycles), "{cycles} cycles, and not {range:?}");
}

#[test]
fn the_shortest_loop_takes_29_cycles() {
    assert_eq!(round(1, 0, "", "mad.lo.u32 %r3, %r3, %r0, %r1;"), 29);
}

#[test]
fn a_fence_takes_one_trip_and_two_after_a_store() {
    assert_within(cost(0, "fence.acq_rel.gpu;"), 264..=284);
    assert_within(cost(0, "st.global.u32 [%rd1], %r0; fence.acq_rel.gpu;"), 515..=525);
    assert_within(cost(0, "st.release.gpu.global.u32 [%rd1], %r0;"), 515..=525);
    assert_within(cost(0, "fence.acq_rel.cta;"), 13..=46);
}

#[test]
fn half_of_the_l2_cache_is_far_until_the_near_half_has_a_copy() {
    let of = |access: &str| -> Vec<u64> { (0..PAGES).map(|page| cost(page, &format!("{access} {USE}")) - 8).collect() };
    let swaps = of("atom.relaxed.gpu.global.exch.b32 %r3, [%rd1], 0;");
    assert!(swaps.iter().all(|cycles| [270, 427].contains(cycles)), "{swaps:?}");
    assert_within(swaps.iter().filter(|cycles| **cycles == 427).count() as u64, 6..=10);
    assert_eq!(of("ld.relaxed.gpu.global.u32 %r3, [%rd1];"), [270; PAGES as usize]);
}

#[test]
fn an_acquire_empties_the_l1_cache() {
    let load = format!("ld.global.u32 %r3, [%rd1]; {USE}");
    assert_eq!(cost(0, &load) - 8, 41);
    assert_within(cost(0, &format!("fence.acq_rel.gpu; {load}")) - cost(0, "fence.acq_rel.gpu;") - 8, 270..=270);
}

/// Returns the cycles from a store to the answer of the block that polls for it, averaged over pages and polling
/// phases. An even `partner` is near the same half of the L2 cache.
fn flag_one_way(partner: u32, store: &str, load: &str) -> u64 {
    let before = format!(
        "setp.ne.u32 %p1, %r1, 0; setp.ne.u32 %p2, %r1, {partner}; and.pred %p2, %p1, %p2; @%p2 ret;\n\
         selp.u64 %rd4, 128, 0, %p1; add.s64 %rd5, %rd1, %rd4; xor.b64 %rd6, %rd5, 128;"
    );
    let of = |page: u64| {
        // A pause that varies from round to round keeps the blocks from running in lockstep.
        let pause = "mul.lo.u32 %r5, %r2, 37; add.u32 %r5, %r5, %r1; mul.lo.u32 %r5, %r5, %r5; and.b32 %r5, %r5, 255;";
        let body = format!(
            "add.u32 %r4, %r2, 1; @%p1 bra $POLL; {pause} nanosleep.u32 %r5; {store} [%rd5], %r4;\n\
             $POLL:\n{load} %r3, [%rd6]; setp.ne.u32 %p2, %r3, %r4; @%p2 bra $POLL; @%p1 {store} [%rd5], %r4;"
        );
        (round(partner + 1, page, &before, &body) - cost(page, &format!("{pause} nanosleep.u32 %r5;"))) / 2
    };
    (0..PAGES).map(of).sum::<u64>() / PAGES
}

/// Measured in one half: 982 cycles if the flag's home is there, and 1,064 if not (H100, 7).
#[test]
fn a_flag_with_release_and_acquire_takes_about_1000_cycles() {
    assert_within(flag_one_way(2, "st.release.gpu.global.u32", "ld.acquire.gpu.global.u32"), 920..=1_120);
}

/// Measured: 376 to 427 cycles on a Blackwell GPU, and 366 to 732 to each multiprocessor of an H100 (H100, 1).
#[test]
fn a_flag_without_fences_takes_a_trip_and_the_wait_for_a_poll() {
    for partner in [1, 2] {
        assert_within(flag_one_way(partner, "st.relaxed.gpu.global.u32", "ld.relaxed.gpu.global.u32"), 376..=575);
    }
}

/// Block 1 passes on the result of a chain of loads. Block 0 polls for it.
#[test]
fn a_store_is_not_seen_before_its_value_exists() {
    let link = "ld.relaxed.gpu.global.u64 %rd4, [%rd5+256]; add.s64 %rd5, %rd5, %rd4;";
    let body = |links: usize| {
        format!(
            "setp.eq.u32 %p1, %r1, 0; mov.u64 %rd5, %rd1; @%p1 bra $POLL; {} st.relaxed.gpu.global.u64 [%rd1], %rd5; ret;\n\
             $POLL:\nld.acquire.gpu.global.u64 %rd4, [%rd1]; setp.eq.u64 %p2, %rd4, 0; @%p2 bra $POLL; mov.u64 %rd7, %clock64;",
            link.repeat(links)
        )
    };
    // Fetching the first instructions takes a round trip too.
    (1..=3).for_each(|links| assert!(timed_with("", 2, 0, &body(links), |_| {}).0 >= (links as u64 + 2) * 270));
}

#[test]
fn wide_atomics_in_shared_memory_take_a_round_for_each_thread_at_one_address() {
    let apart = "shl.b64 %rd4, %rd3, 3; add.s64 %rd4, %rd4, %rd2;";
    assert_within(cost(0, &format!("{apart} atom.shared.max.u64 %rd5, [%rd4], 1;")), 2 * 29..=100);
    assert_within(cost(0, "atom.shared.max.u64 %rd5, [%rd2], 1;"), 32 * 2 * 29..=32 * 100);
    assert_within(cost(0, &format!("atom.shared.cas.b32 %r3, [%rd2], 0, 0; {USE}")), 29..=110);
}

#[test]
fn threads_that_meet_in_a_bank_of_shared_memory_take_turns() {
    let load = |shift: u32, load: &str| {
        let before = format!("shl.b64 %rd4, %rd3, {shift}; add.s64 %rd4, %rd4, %rd2; st.shared.u32 [%rd4], 0;");
        round(1, 0, &before, &format!("{load}, [%rd4]; {USE}")) - round(1, 0, "", "") - 8
    };
    assert_eq!(load(2, "ld.volatile.shared.u32 %r3"), 29);
    assert_eq!(load(4, "ld.shared::cta.v4.u32 {%r3, %r4, %r5, %r6}"), 29 + 3 * 2);
    assert_eq!(load(7, "ld.shared.u32 %r3"), 29 + 31 * 2);
}

#[test]
fn a_reduction_costs_its_instructions_and_no_trip() {
    assert_within(cost(0, "red.relaxed.gpu.global.add.u32 [%rd1], 1;"), 11..=21);
    let body = "red.relaxed.gpu.global.add.u32 [%rd1], 2; ld.relaxed.gpu.global.u64 %rd7, [%rd1];";
    assert_eq!(timed_with("", 1, 0, body, |_| {}).0, 64);
    let used = cost(0, &format!("atom.relaxed.gpu.global.add.u32 %r3, [%rd1], 1; {USE}"));
    assert_within(used - cost(0, &format!("atom.relaxed.gpu.global.exch.b32 %r3, [%rd1], 1; {USE}")), 39..=50);
}

#[test]
fn a_loop_that_does_not_fit_the_instruction_caches_is_slower() {
    let per_thousand = |thousands: u64| cost(0, &"xor.b32 %r3, %r0, 1;".repeat(thousands as usize * 1_000)) / thousands;
    assert_eq!(per_thousand(1), 1_000);
    assert_within(per_thousand(4), 1_100..=1_500);
    assert_within(per_thousand(10), 2_500..=3_500);
}

#[test]
fn calls_are_recorded_with_their_times() {
    let functions = ".func some_handler() { ret; } .func other() { ret; }";
    let body = "call some_handler; call other; nanosleep.u32 1000; call some_handler;";
    let (_, machine) = timed_with(functions, 2, 0, body, |machine| assert_eq!(machine.record_calls("handle"), 1));
    for block in 0..2 {
        let [first, second] = machine.calls(block) else { panic!("{:?}", machine.calls(block)) };
        assert_within(second - first, 1_000..=1_200);
    }
}
