// The undo journal: the old values that a handler overwrites, which are restored after a fault. The compiler decides which writes
// are saved (`kernels/compiler/src/undo/`), and how large the journal is; `kernels/actor/src/handler/journal.rs` is the same for
// CPU devices.
#ifndef RH_JOURNAL
#define RH_JOURNAL

namespace rh {

// Writes the entries back into a state, the last one first. An entry is the bytes, padded to eight, then their offset and their count.
RH_OUTLINE void roll_back(u8* state, const u8* entries, u32 used) {
    while (used != 0) {
        const u32 offset = get<u32>(entries + used - 8), count = get<u32>(entries + used - 4);
        used -= 8 + (count + 7) / 8 * 8;
        for (u32 i = 0; i < count; i++) state[offset + i] = entries[used + i];
    }
}

// Outlined, because a handler has many writes and this is rare. Not by the state's type: NVRTC would pass it by value, on the stack.
RH_OUTLINE void copy_state(void* to, const void* from, u32 bytes) {
#ifdef __CUDACC__
    // On a device both are aligned and padded to eight.
    for (u32 i = 0; i < (bytes + 7) / 8; i++) static_cast<u64*>(to)[i] = static_cast<const u64*>(from)[i];
#else
    __builtin_memcpy(to, from, bytes);
#endif
}

// `capacity` bytes of entries, aligned to eight. Where it `may_overflow`, there is room for a state behind them: when they are full,
// that becomes the state from before the handler, and nothing more is saved.
template <class State, u32 capacity, bool may_overflow>
struct Journal {
    State* state;
    u8* entries;
    u32 used;
    bool overflowed;

    RH_MEMBER State* shadow() const { return reinterpret_cast<State*>(entries + capacity); }

    // Saves a place that is about to be written, unless it is a local.
    template <class T>
    RH_MEMBER void save(const T& place) {
        constexpr u32 bytes = (sizeof(T) + 7) / 8 * 8;
        const u64 offset = (u64)&place - (u64)state;
        if (offset >= sizeof(State)) return;
        if constexpr (may_overflow) {
            if (used + bytes + 8 > capacity) return overflow();
        }
        if constexpr (bytes + 8 <= capacity) {
#ifdef __CUDACC__
            *reinterpret_cast<T*>(entries + used) = place;
#else
            __builtin_memcpy(entries + used, &place, sizeof(T));
#endif
            put<u32>(entries + used + bytes, (u32)offset);
            put<u32>(entries + used + bytes + 4, (u32)sizeof(T));
            used += bytes + 8;
        }
    }

    RH_MEMBER void overflow() {
        if (overflowed) return;
        copy_state(shadow(), state, sizeof(State));
        roll_back(reinterpret_cast<u8*>(shadow()), entries, used);
        overflowed = true;
        used = capacity;
    }

    RH_MEMBER void undo() {
        if constexpr (may_overflow) {
            if (overflowed) return copy_state(state, shadow(), sizeof(State));
        }
        if (used != 0) roll_back(reinterpret_cast<u8*>(state), entries, used);
    }
};

}  // namespace rh
#endif
