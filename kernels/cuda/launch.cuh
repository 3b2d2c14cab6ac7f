// How the control block ends a launch of a kernel that returns, and tells the host when the next one is due.
// `kernels/src/ring_kernel/relaunch.rs` is the other end.
#ifndef RH_LAUNCH
#define RH_LAUNCH

namespace rh {

// One launch, in the registers of the control block's threads.
struct Launch {
    u64 length_ns;
    // Zero during the first pass.
    u64 began_ns;
    // When the device last had work, and the ingress blocks' polls at that time.
    u64 active_ns;
    u64 polls[shape::ring_pairs];
    // The messages that this thread's workers had finished in the last pass.
    u64 finished;

    // Starts the launch's time. Runs on the first thread after the first pass, for which the workers wait. So they get at least one more
    // pass, however slow the machine is.
    RH_MEMBER void begin(const Memory& memory) {
        began_ns = active_ns = nanoseconds();
        note_polls(memory, polls);
        // Relaxed, at gpu scope: the end of `wish::stand_still` publishes it.
        store_relaxed_gpu(&memory.launches().deadline_ns.word, began_ns + length_ns);
    }

    // How long an idle kernel waits for more work.
    RH_MEMBER u64 linger_ns() const { return length_ns / segment::launch_per_linger; }

    // Returns whether a worker is busy, or has a timer that is due before `until_us`. All threads call it after `carry`, whose results
    // it reads.
    RH_FN_MEMBER bool has_busy_worker(const Memory& memory, u64 until_us, bool was_busy, u32* word) {
        for (u32 worker = thread_index(); worker < shape::workers; worker += shape::threads) {
            // Relaxed, at gpu scope: `carry` has acquired the counters of an idle worker.
            was_busy |= memory.last_told(worker, segment::telemetry::pulse) != idle_pulse ||
                        load_relaxed_gpu(&memory.counters(worker).due_us) < until_us;
        }
        return any<BlockGroup>(was_busy, word);
    }

    // Returns whether a worker has had work since the last pass, or soon will. All threads call it after `carry`.
    RH_MEMBER bool sees_work(const Memory& memory, u32* word) {
        const u64 before = finished;
        finished = 0;
        for (u32 worker = thread_index(); worker < shape::workers; worker += shape::threads) {
            finished += memory.last_told(worker, segment::telemetry::finished);
        }
        const u64 soon_us = (nanoseconds() + linger_ns() + load_relaxed_gpu(&memory.control().epoch_offset_ns.word)) / 1000;
        return has_busy_worker(memory, soon_us, finished != before, word);
    }

    // Returns whether the blocks must suspend. Idleness is only a guess here, which is verified after they have. Runs on the first
    // thread.
    RH_MEMBER bool is_due_to_end(const Memory& memory, bool has_work) {
        if (began_ns == 0) {
            begin(memory);
            return false;
        }
        const u64 now_ns = nanoseconds();
        if (has_work) {
            active_ns = now_ns;
            note_polls(memory, polls);
        }
        // A worker may have reached the deadline by a clock that has since been set back. Relaxed, at gpu scope: it is a hint.
        return now_ns - began_ns >= length_ns || load_relaxed_gpu(&memory.launches().suspended.word) != 0 ||
               (now_ns - active_ns > linger_ns() && is_ingress_empty(memory, polls));
    }

    // Returns whether all other blocks have suspended. Until then the control block keeps reporting, so that the node learns the actor
    // of a handler that hangs. Acquire, at gpu scope: pairs with the release in `suspend`.
    RH_FN_MEMBER bool is_finished(const Memory& memory) { return load_acquire_gpu(&memory.launches().suspended.word) == blocks - 1; }

    // Prepares the next launch, and tells the host when it is due. Runs on the first thread, when no other block does.
    RH_FN_MEMBER void hand_over(const Memory& memory, u32 wishes, bool has_work) {
        u64 due_us = has_work ? 0 : ~0ull;
        for (u32 worker = 0; worker < shape::workers && !has_work; worker++) {
            const u64 first_us = load_relaxed_gpu(&memory.counters(worker).due_us);
            due_us = first_us < due_us ? first_us : due_us;
        }
        // The end of the kernel publishes all of these. The workers must not use the time before the next launch has updated it.
        Control& control = memory.control();
        store_relaxed_gpu(&control.wishes.word, (wishes & ~wish::suspend) | wish::stand_still);
        store_relaxed_gpu(&control.started.word, 0u);
        store_relaxed_gpu(&memory.launches().suspended.word, 0u);
        memory.launches().resumes = 1;
        store_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::due_us), due_us);
        store_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::epoch), control.epoch);
        store_relaxed_sys(memory.host<u32>(shape::segment_kernel + segment::kernel::suspended), 1u);
    }
};

}  // namespace rh
#endif
