// A kernel that *returns* (`shape::returns`) runs in many short launches. Each block *suspends* independently: it stops at a place
// from which it can resume, and `suspend.cuh` saves its shared memory. To the other blocks, it is merely slow. So every wait for another
// block or for the node ends on `wish::interrupt`, and long work ends at the launch's deadline.
//
// The endless kernel contains none of this.
#ifndef RH_BOOKMARK
#define RH_BOOKMARK

namespace rh {

// Where a block resumes. The first thread writes it, between barriers.
struct Bookmark {
    // When a worker's work ends in this launch.
    u64 deadline_ns;
    // In a cut: the finished stages, the position in the next one, and the words of its current records that are written.
    u32 stage;
    u32 from;
    u64 written;
    // The worker's staging memory is handed over, and is not free yet.
    u32 is_full;
    // Some run of the batch has stopped early. Any thread sets it.
    u32 is_interrupted;
    // The runs of the batch begin at their saved positions.
    u32 resumes_batch;
    // A resumed batch runs one message even if the deadline has passed, so that launches of any length make progress.
    u32 owes_message;
    u32 is_restored;
    // An ingress block's last cut, and the tail of an egress block's ring to the host.
    u32 cuts;
    u64 tail;
};
RH_SHARED Bookmark bookmark;

RH_FN bool is_resumed(const Memory& memory) { return shape::returns && memory.launches().resumes != 0; }

// Returns whether a waiting block must return. Relaxed, at gpu scope: these wishes last as long as the launch, and publish nothing.
RH_FN bool must_return(const Memory& memory) { return (load_relaxed_gpu(&memory.control().wishes.word) & wish::interrupt) != 0; }

// The end of a worker's time in this launch. A loop over messages keeps a copy in registers, because a load would delay each of them.
struct Deadline {
    u64 ns = shape::returns ? bookmark.deadline_ns : 0;

    RH_MEMBER bool has_passed() const { return shape::returns && nanoseconds() >= ns; }
};

// Returns whether a batch is unfinished. A barrier lies between its runs and this.
RH_FN bool is_interrupted() { return shape::returns && bookmark.is_interrupted != 0; }

// Returns the position at which the current stage was interrupted, or 0.
RH_FN u32 resumed_position() { return shape::returns ? bookmark.from : 0; }

// Notes that position, and returns false. All threads call it.
RH_FN bool interrupt_at(u32 from) {
    if (shape::returns && thread_index() == 0) bookmark.from = from;
    return false;
}

// A block's part in a cut, as a sequence of stages. After an interruption the block goes through the same sequence, and skips the
// finished ones. All threads call the methods.
struct Stages {
    u32 next = 0;

    // Returns whether the block was interrupted in a cut.
    RH_FN_MEMBER bool are_unfinished() { return shape::returns && bookmark.stage != 0; }

    // Returns false if `work` does, because it was interrupted.
    template <class Work>
    RH_MEMBER bool run(const Work& work) {
        if constexpr (!shape::returns) return work();
        sync_block();
        if (next++ < bookmark.stage) return true;
        if (!work()) return false;
        set(next);
        return true;
    }

    RH_FN_MEMBER bool finish() {
        if constexpr (shape::returns) set(0);
        return true;
    }

    RH_FN_MEMBER void set(u32 stage) {
        sync_block();
        if (thread_index() == 0) bookmark.stage = stage, bookmark.from = 0;
    }
};

}  // namespace rh
#endif
