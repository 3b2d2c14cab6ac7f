// Keeps a block's shared memory in the arena from one launch to the next: see `bookmark.cuh`.
#ifndef RH_SUSPEND
#define RH_SUSPEND

namespace rh {

// Calls `f(word, number)` for this thread's share of the words of shared memory.
template <class F>
RH_FN void each_shared_word(const F& f) {
    u32 first = 0;
    const auto of = [&](auto& variable) {
        static_assert(sizeof(variable) % sizeof(u64) == 0, "it consists of whole words");
        constexpr u32 count = (u32)sizeof(variable) / 8;
        for (u32 i = thread_index(); i < count; i += shape::threads) f(reinterpret_cast<u64*>(&variable)[i], first + i);
        first += count;
    };
    of(bookmark);
    of(worker_shared);
    of(io_shared);
    of(staged);
    of(outlets);
    of(intake_shared);
    of(known_actors);
}

// Relaxed, at gpu scope: it is a hint for `carry`.
RH_FN void report_suspension(const Memory& memory, bool is_suspended) {
    if (thread_index() != 0 || block_index() >= shape::workers) return;
    store_relaxed_gpu(&memory.counters(block_index()).is_suspended, (u32)is_suspended);
}

// All threads call it, before a barrier.
RH_OUTLINE void resume(Memory memory) {
    const u64* const saved = memory.saved<u64>(block_index());
    each_shared_word([&](u64& word, u32 number) { word = saved[number]; });
    report_suspension(memory, false);
}

// All threads call it, as the last thing that the block does.
RH_OUTLINE void suspend(Memory memory) {
    u64* const saved = memory.saved<u64>(block_index());
    sync_block();
    if (thread_index() == 0) worker_shared.part.over = io_shared.stream.part.over = 0;
    sync_block();
    each_shared_word([&](u64& word, u32 number) { saved[number] = word; });
    report_suspension(memory, !is_over(memory));
    sync_block();
    // Release, at gpu scope: pairs with the acquire in `Launch::is_finished`. It is cumulative over the barrier.
    if (thread_index() == 0) add_release_gpu(&memory.launches().suspended.word, 1);
}

}  // namespace rh
#endif
