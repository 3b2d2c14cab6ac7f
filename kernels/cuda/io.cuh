// Code shared by the blocks that communicate with the host: an ingress and an egress block for each ring pair of the segment, and
// one control block. They access host memory at sys scope. Workers touch it only in `say_hand` and `write_trace`.
#ifndef RH_IO
#define RH_IO

namespace rh {

struct IoShared {
    u32 words[warps];
    u32 word;
    // The cut that the block must take part in now, or 0, and whether the block must return.
    u32 cut;
    u32 over;
    Stream stream;
};
RH_SHARED IoShared io_shared;

// Sets `shared.cut` and `shared.over`, which are read between two barriers. Runs on one thread.
RH_FN void look_for_wishes(const Memory& memory, IoShared& shared, u32 done) {
    // Relaxed, at gpu scope, as in `is_over`: `cut_due` provides the ordering.
    const u32 wishes = load_relaxed_gpu(&memory.control().wishes.word);
    shared.cut = cut_due(memory, wishes, done);
    shared.over = (wishes & (wish::end | wish::interrupt)) != 0;
}

// Returns whether the device has ended for good.
RH_FN bool is_over(const Memory& memory) {
    // Relaxed, at gpu scope: the flags are never cleared, and nothing is published with them.
    return (load_relaxed_gpu(&memory.control().wishes.word) & (wish::end | wish::leave)) != 0;
}

// Slots cross PCIe whole: neighbouring threads access neighbouring flits, which a GPU joins into one request. This calls
// `f(turn, place, flit)` for this thread's share of the staged flits of the first `count` places. It has at most `staged_flits` turns.
template <class F>
RH_FN void each_own_flit(u32 count, const F& f) {
    const auto take_turn = [&](u32 turn) {
        const u32 number = turn * shape::threads + thread_index();
        if (number < count * staged_flits) f(turn, number / staged_flits, number % staged_flits);
    };
    take_turn(0);
    if (count * staged_flits <= shape::threads) return;
#pragma unroll
    for (u32 turn = 1; turn * shape::threads < moved_max * staged_flits; turn++) take_turn(turn);
}

}  // namespace rh
#endif
