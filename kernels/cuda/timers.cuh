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
    // How many timers are held, and the version of the node's holds.
    u32 held;
    u32 holds;

    RH_MEMBER void note_removal(const Timer& timer) {
        if (timer.is_new == 0 && timer.due_us > removed_us) removed_us = timer.due_us;
    }

    RH_FN_MEMBER bool before(const Timer& a, const Timer& b) {
        if (a.is_held != b.is_held) return b.is_held != 0;
        return a.due_us != b.due_us ? a.due_us < b.due_us : a.stamp < b.stamp;
    }

    // Adds a timer. Returns false if there is no room.
    RH_MEMBER bool push(u64 due_us, u64 stamp, u32 entry, u32 is_new = 1) {
        if (count == shape::timers) return false;
        const Timer added{due_us, stamp, entry, (u16)is_new, 0};
        has_new |= is_new;
        u32 at = count++;
        while (at > 0 && before(added, heap[(at - 1) / 2])) {
            heap[at] = heap[(at - 1) / 2];
            at = (at - 1) / 2;
        }
        heap[at] = added;
        return true;
    }

    // Returns when the earliest timer that is not held is due.
    RH_MEMBER u64 first_us() const { return count != held ? heap[0].due_us : ~0ull; }

    // Removes the earliest timer and returns its entry. There is one that is not held.
    RH_MEMBER u32 pop() {
        const u32 entry = heap[0].entry;
        note_removal(heap[0]);
        replace_first(heap[--count]);
        return entry;
    }

    // Sets the earliest timer aside until `release`.
    RH_MEMBER void hold_first() {
        Timer first = heap[0];
        first.is_held = 1;
        held++;
        replace_first(first);
    }

    // Lets the held timers fire again. All are pushed again in place: the new heap never outgrows the part already read.
    RH_MEMBER void release() {
        const u32 waiting = count;
        count = held = 0;
        for (u32 i = 0; i < waiting; i++) {
            const Timer timer = heap[i];
            push(timer.due_us, timer.stamp, timer.entry, timer.is_new);
        }
    }

    RH_MEMBER void replace_first(const Timer last) {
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
    }
};

}  // namespace rh
#endif
