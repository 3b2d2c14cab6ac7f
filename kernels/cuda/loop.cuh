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

RH_OUTLINE void run_worker() {
    Worker worker;
    if (thread_index() == 0) worker.begin();
    sync_block();
    if (worker.shared.keeps != 0 && !restore()) return;
    if (thread_index() == 0) stand_still_while_wanted();
    Lookout<worker_sources> lookout{};
    for (Next next = agree(Next::warp); next != Next::end; next = agree(next)) {
        if (next == Next::cut) {
            if (!take_part()) return;
            tidy();
            // A sweep that has waited for this cut comes before the next one.
            next = worker.shared.sweep.phase != Phase::none ? Next::sweep : Next::warp;
        } else if (next == Next::sweep) {
            advance_sweep();
            next = Next::warp;
        } else if (next == Next::warp) {
            if (warp_index() == 0) next = run_first_warp(lookout);
        } else if constexpr (warps > 1) {
            const u32 count = step<BlockGroup>();
            u32 rounds = 0;
            if (thread_index() == 0) next = look_around(count, rounds);
        }
    }
}

}  // namespace rh
#endif
