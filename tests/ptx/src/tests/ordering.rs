//! Litmus tests: the reorderings that weak memory allows and forbids, and the missing orderings that are detected.

use super::*;

const SEEDS: u64 = 400;

/// Runs a body in each block, with `threads` threads, and returns the outcome of each seed. A block leaves its result
/// in `%r9` of its first thread. `%r1` is 1, and `%rd0` is the address of zeroed memory.
fn outcomes(threads: u32, bodies: &[&str]) -> Vec<Result<Vec<u32>, Fault>> {
    let mut text = String::from(
        ".visible .entry test(.param .u64 out) { .reg .pred %p<4>; .reg .b32 %r<20>; .reg .b64 %rd<8>; .reg .b128 flit;\n\
         .shared .align 4 .b8 own[4]; ld.param.u64 %rd0, [out]; mov.u32 %r0, %tid.x; mov.u32 %r10, %ctaid.x; mov.u32 %r1, 1;\n\
         mov.u32 %r9, 0; setp.eq.u32 %p0, %r0, 0;\n",
    );
    for (block, body) in bodies.iter().enumerate() {
        let body = body.replace('$', &format!("$B{block}"));
        text += &format!(
            "setp.ne.u32 %p3, %r10, {block}; @%p3 bra $NOT{block};\n{body}\n\
             @%p0 st.global.u32 [%rd0+{}], %r9; ret;\n$NOT{block}:\n",
            1024 + 4 * block
        );
    }
    let module = Arc::new(Module::read(&(text + "}")).unwrap());
    let outcome = |seed| {
        let (_memory, from) = aligned(2048);
        let (range, grid) = (Range { from, to: from + 2048, is_host: false }, (bodies.len() as u32, threads));
        // SAFETY: the memory outlives the machine.
        unsafe { Machine::launch(module.clone(), "test", grid, &[from], &[range], options(Pace::Chance, seed)) }
            .unwrap()
            .run()?;
        // SAFETY: the results lie in that memory.
        Ok((0..bodies.len() as u64)
            .map(|block| unsafe { crate::memory::read(from + 1024 + 4 * block, 4) } as u32)
            .collect())
    };
    (0..SEEDS).map(outcome).collect()
}

/// Returns how many seeds give these results. No seed may end with a fault.
fn count(threads: u32, bodies: &[&str], results: &[u32]) -> usize {
    outcomes(threads, bodies).into_iter().filter(|outcome| outcome.as_ref().unwrap() == results).count()
}

/// Returns how many seeds end with a fault. Each fault's message must contain `what`.
fn faults(threads: u32, bodies: &[&str], what: &str) -> u64 {
    let faults = outcomes(threads, bodies).into_iter().filter_map(Result::err);
    faults.inspect(|fault| assert!(fault.why.contains(what), "{fault}")).count() as u64
}

/// Waits until the word at this offset is not zero.
fn wait(order: &str, offset: u32) -> String {
    format!(
        "\n$WAIT{offset}:\nld.{order}.global.u32 %r2, [%rd0+{offset}]; setp.eq.u32 %p1, %r2, 0; @%p1 bra $WAIT{offset};\n"
    )
}

/// The first thread runs `first` alone.
fn first_thread(first: &str) -> String {
    format!("@!%p0 bra $OTHERS; {first}\n$OTHERS:\n")
}

const PUBLISH: &str = "st.relaxed.gpu.global.u32 [%rd0], %r1; st.release.gpu.global.u32 [%rd0+64], %r1;";
const LOAD: &str = "ld.relaxed.gpu.global.u32 %r9, [%rd0];";

#[test]
fn a_load_misses_a_store_unless_an_acquire_or_a_fence_comes_first() {
    let missed = |reader: String| count(1, &[PUBLISH, &(reader + LOAD)], &[0, 0]);
    assert!(missed(wait("relaxed.gpu", 64)) > 50);
    assert_eq!(missed(wait("acquire.gpu", 64)), 0);
    assert_eq!(missed(wait("relaxed.gpu", 64) + "fence.acq_rel.gpu;"), 0);
}

#[test]
fn a_barrier_passes_an_acquire_on_and_a_shuffle_or_a_vote_does_not() {
    let missed = |between: &str| {
        let acquire = first_thread(&wait("acquire.gpu", 64));
        let reader = format!("{acquire} {between} @!%p0 {LOAD} shfl.sync.idx.b32 %r9, %r9, 1, 31, 3;");
        count(2, &[&first_thread(PUBLISH), &reader], &[0, 0])
    };
    assert!(missed("shfl.sync.idx.b32 %r3, %r2, 0, 31, 3;") > 50);
    assert!(missed("vote.sync.ballot.b32 %r3, %p0, 3;") > 50);
    assert_eq!(missed("bar.warp.sync 3;"), 0);
    assert_eq!(missed("bar.sync 0;"), 0);
}

#[test]
fn loads_of_one_place_never_go_back() {
    let writer: String = (1..20).map(|value| format!("st.relaxed.gpu.global.u32 [%rd0], {value};")).collect();
    let reader = "mov.u32 %r3, 0;\n$AGAIN:\nld.relaxed.gpu.global.u32 %r4, [%rd0]; ld.relaxed.gpu.global.u32 %r5, [%rd0];\n\
                  setp.lt.u32 %p1, %r4, %r3; @%p1 trap; setp.lt.u32 %p1, %r5, %r4; @%p1 trap; mov.u32 %r3, %r5;\n\
                  setp.ne.u32 %p1, %r5, 19; @%p1 bra $AGAIN;";
    assert_eq!(faults(1, &[&writer, reader], ""), 0);
}

#[test]
fn what_another_block_has_seen_before_its_release_is_seen_after_the_acquire() {
    let middle = wait("relaxed.gpu", 0) + "st.release.gpu.global.u32 [%rd0+64], %r1;";
    let bodies = ["st.relaxed.gpu.global.u32 [%rd0], %r1;", &middle, &(wait("acquire.gpu", 64) + LOAD)];
    assert_eq!(count(1, &bodies, &[0, 0, 1]), SEEDS as usize);
}

/// The second block stores only after it has seen the first block's store. The first block's earlier load still
/// observes the second block's store.
#[test]
fn a_load_may_take_place_after_a_later_relaxed_store() {
    let answer = wait("acquire.gpu", 64) + "atom.relaxed.gpu.global.exch.b32 %r3, [%rd0], 1;";
    let late = |store: &str| {
        let first = "ld.relaxed.gpu.global.u32 %r9, [%rd0];".to_owned() + store + " [%rd0+64], %r1;";
        count(1, &[&first, &answer], &[1, 0])
    };
    assert!(late("st.relaxed.gpu.global.u32") > 0);
    assert_eq!(late("st.release.gpu.global.u32"), 0);
    assert_eq!(late("fence.acq_rel.gpu; st.relaxed.gpu.global.u32"), 0);
}

#[test]
fn a_weak_access_that_nothing_orders_is_a_race_on_every_schedule() {
    let races = |flag: &str, reader: String| {
        let writer = format!("st.global.u32 [%rd0], %r1; {flag}.global.u32 [%rd0+64], %r1;");
        faults(1, &[&writer, &(reader + "ld.global.u32 %r9, [%rd0];")], "a data race")
    };
    assert_eq!(races("st.release.gpu", wait("acquire.gpu", 64)), 0);
    assert_eq!(races("fence.acq_rel.gpu; st.relaxed.gpu", wait("relaxed.gpu", 64) + "fence.acq_rel.gpu;"), 0);
    assert_eq!(races("red.release.gpu.add", wait("acquire.gpu", 64)), 0);
    assert_eq!(races("st.release.gpu", wait("relaxed.gpu", 64)), SEEDS);
    assert_eq!(races("st.relaxed.gpu", wait("acquire.gpu", 64)), SEEDS);
    assert_eq!(races("st.release.cta", wait("acquire.gpu", 64)), SEEDS);
    assert_eq!(races("st.release.gpu", wait("acquire.cta", 64)), SEEDS);
}

#[test]
fn threads_may_store_to_different_bytes_of_a_word() {
    let store =
        |address: &str| format!("cvt.u64.u32 %rd1, %r0; add.s64 %rd1, %rd1, %rd0; st.global.u8 [{address}], %r0;");
    assert_eq!(faults(4, &[&store("%rd1")], ""), 0);
    assert_eq!(faults(4, &[&store("%rd0")], "a data race"), SEEDS);
}

/// A ring of one slot. The reader polls for a flit, returns the slot with `give`, and polls for the next. The writer's
/// first thread waits for the slot with `take`, and after `between` its second thread stores the next flit.
fn overwritten(give: &str, take: &str, between: &str) -> u64 {
    let store = |lap: u32| {
        format!("mov.u64 %rd3, {lap}; mov.b128 flit, {{%rd3, %rd3}}; @!%p0 st.relaxed.gpu.global.b128 [%rd0], flit;")
    };
    let poll = |lap: u32| {
        format!(
            "\n$POLL{lap}:\nld.relaxed.gpu.global.b128 flit, [%rd0]; mov.b128 {{%rd3, %rd4}}, flit; setp.ne.u64 %p1, %rd4, {lap};\n\
             @%p1 bra $POLL{lap};"
        )
    };
    let reader = first_thread(&format!("{} st.{give}.global.u32 [%rd0+64], %r1; {}", poll(1), poll(2)));
    let writer = format!("{} {} {between} {}", store(1), first_thread(&wait(take, 64)), store(2));
    faults(2, &[&reader, &writer], "a flit is overwritten")
}

#[test]
fn a_slot_that_is_overwritten_after_a_shuffle_without_a_barrier_is_found() {
    let shuffle = "shfl.sync.idx.b32 %r3, %r2, 0, 31, 3;";
    assert_eq!(overwritten("release.gpu", "acquire.gpu", shuffle), SEEDS);
    assert_eq!(overwritten("release.gpu", "acquire.gpu", &format!("{shuffle} bar.warp.sync 3;")), 0);
}

#[test]
fn a_slot_that_is_returned_without_a_release_or_taken_without_an_acquire_is_found() {
    assert_eq!(overwritten("release.gpu", "acquire.gpu", "bar.sync 0;"), 0);
    assert_eq!(overwritten("relaxed.gpu", "acquire.gpu", "bar.sync 0;"), SEEDS);
    assert_eq!(overwritten("release.gpu", "relaxed.gpu", "bar.sync 0;"), SEEDS);
}

/// A worker counts a message as begun, and then the previous one as finished, so some message is always in progress.
/// The control block reads the counters twice, each time after an acquire of another word, and concludes from equal
/// sums that the device is idle.
#[test]
fn two_passes_over_counters_agree_too_early_without_a_fence_between_them() {
    let worker = "st.relaxed.gpu.global.u32 [%rd0], 1; st.release.gpu.global.u32 [%rd0+64], 1;";
    let pass = |begun: &str, finished: &str| {
        format!(
            "ld.acquire.gpu.global.u32 %r2, [%rd0+128]; ld.relaxed.gpu.global.u32 {finished}, [%rd0+64];\n\
             ld.relaxed.gpu.global.u32 {begun}, [%rd0]; add.u32 {begun}, {begun}, 1;"
        )
    };
    let rests = |between: &str| {
        let control = format!(
            "nanosleep.u32 20; {} {between} {} setp.eq.u32 %p1, %r3, %r4; setp.eq.u32 %p2, %r3, %r5; and.pred %p1, %p1, %p2;\n\
             setp.eq.u32 %p2, %r4, %r6; and.pred %p1, %p1, %p2; selp.u32 %r9, 1, 0, %p1;",
            pass("%r3", "%r4"),
            pass("%r5", "%r6")
        );
        count(1, &[&format!("{worker} fence.acq_rel.gpu;"), &control], &[0, 1])
    };
    assert!(rests("") > 10);
    assert_eq!(rests("fence.acq_rel.gpu;"), 0);
}
