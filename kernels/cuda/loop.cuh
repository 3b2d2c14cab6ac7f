// A worker's life. It works in one of three ways, by how much waits for it:
//
// - lone messages: the first warp polls, and its first thread runs them (`lone.cuh`, `queue.cuh`);
// - steps of the first warp, while the others wait at a barrier (`batch.cuh`);
// - steps of the whole block.
//
// During a broadcast, steps alternate with the rounds of a sweep (`sweep.cuh`).
#ifndef RH_LOOP
#define RH_LOOP

namespace rh {

// Works with the first warp until the whole block is needed. Returns the reason, on the first thread.
RH_FN Next run_first_warp(Lookout<worker_sources>& lookout) {
    WorkerShared& shared = worker_shared;
    for (u32 rounds = 0;;) {
        const u32 count = step<WarpGroup>();
        if (count == needs_block) return Next::batch;
        if (is_interrupted()) return Next::end;
        const Next next = thread_index() == 0 ? look_around(count, rounds) : Next::warp;
        sync_warp();
        if (ballot(next != Next::warp) != 0) return next;
        if (ballot(count <= few && may_poll(shared)) != 0) {
            lookout = run_lone_messages(lookout);
            rounds = 0;
        }
        rest(rounds);
    }
}

// Gives all threads of the block the first thread's decision.
RH_FN Next agree(Next next) {
    if (thread_index() == 0) worker_shared.next = next;
    sync_block();
    next = worker_shared.next;
    sync_block();
    return next;
}

// Continues the batch or the round that the end of the last launch has interrupted. All threads call it.
RH_OUTLINE void resume_batch() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index(), count = shared.count;
    const bool is_round = shared.sweep.phase == Phase::round;
    sync_block();
    if (me == 0) bookmark.is_interrupted = 0, bookmark.resumes_batch = bookmark.owes_message = 1;
    sync_block();
    if (me < count && begins_run(shared, me) && shared.meta[me] >> 16 != no_type) {
        const u32 end = end_of_run(shared, me, count);
        if (class_of(me, end) == Class::narrow) run(me, end);
    }
    sync_block();
    run_in_turn(count);
    sync_block();
    if (me == 0) bookmark.resumes_batch = bookmark.owes_message = 0;
    if (is_interrupted()) return;
    if (is_round) finish_round(worker, count);
    else finish_step<BlockGroup>(worker, count, shared.watch.step_us);
}

// Waits until the device's clock is right, and finishes the batch of the last launch. Returns the worker's first action.
RH_FN Next begin_work() {
    if (thread_index() == 0) stand_still_while_wanted();
    if constexpr (shape::returns) {
        sync_block();
        if ((worker_shared.wishes & wish::interrupt) != 0) return Next::end;
        if (worker_shared.cut != 0) return Next::cut;
        if (is_interrupted()) resume_batch();
        if (is_interrupted()) return Next::end;
    }
    return Next::warp;
}

RH_OUTLINE void run_worker() {
    Worker worker;
    if (thread_index() == 0 && !is_resumed(worker.memory)) worker.begin();
    const bool is_restored = shape::returns && bookmark.is_restored != 0;
    sync_block();
    if (worker.shared.keeps != 0 && !is_restored && !restore()) return;
    Lookout<worker_sources> lookout{};
    for (Next next = agree(begin_work()); next != Next::end; next = agree(next)) {
        if (next == Next::cut) {
            if (!take_part()) return;
            tidy();
            // A sweep that has waited for this cut comes before the next one.
            next = worker.shared.sweep.phase != Phase::none ? Next::sweep : Next::warp;
        } else if (next == Next::sweep) {
            advance_sweep();
            next = is_interrupted() ? Next::end : Next::warp;
        } else if (next == Next::warp) {
            if (warp_index() == 0) next = run_first_warp(lookout);
        } else if constexpr (warps > 1) {
            const u32 count = step<BlockGroup>();
            u32 rounds = 0;
            if (thread_index() == 0) next = is_interrupted() ? Next::end : look_around(count, rounds);
        }
    }
}

}  // namespace rh
#endif
