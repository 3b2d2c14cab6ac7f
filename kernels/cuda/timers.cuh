// A worker's delayed messages, in a binary heap with the earliest first. The smaller stamp breaks a tie, so the older of two
// messages from one sender comes first. Outside of cuts, only the worker's first thread touches the heap.
#ifndef RH_TIMERS
#define RH_TIMERS

namespace rh {

struct Timers {
    Timer* heap;
    u32 count;
    // Whether a timer was set since the last cut, and the latest due time among that cut's timers that are gone.
    u32 has_new;
    u64 removed_us;

    RH_MEMBER void note_removal(const Timer& timer) {
        if (timer.is_new == 0 && timer.due_us > removed_us) removed_us = timer.due_us;
    }

    RH_FN_MEMBER bool before(const Timer& a, const Timer& b) {
        return a.due_us != b.due_us ? a.due_us < b.due_us : a.stamp < b.stamp;
    }

    // Adds a timer. Returns false if there is no room.
    RH_MEMBER bool push(u64 due_us, u64 stamp, u32 entry, u32 is_new = 1) {
        if (count == shape::timers) return false;
        const Timer added{due_us, stamp, entry, is_new};
        has_new |= is_new;
        u32 at = count++;
        while (at > 0 && before(added, heap[(at - 1) / 2])) {
            heap[at] = heap[(at - 1) / 2];
            at = (at - 1) / 2;
        }
        heap[at] = added;
        return true;
    }

    // Removes the earliest timer and returns its entry, or returns 0 if none is due.
    RH_MEMBER u32 pop(u64 now_us) {
        if (count == 0 || heap[0].due_us > now_us) return 0;
        const u32 entry = heap[0].entry;
        note_removal(heap[0]);
        const Timer last = heap[--count];
        u32 at = 0;
        for (;;) {
            u32 child = 2 * at + 1;
            if (child >= count) break;
            if (child + 1 < count && before(heap[child + 1], heap[child])) child++;
            if (!before(heap[child], last)) break;
            heap[at] = heap[child];
            at = child;
        }
        if (count > 0) heap[at] = last;
        return entry;
    }
};

}  // namespace rh
#endif
