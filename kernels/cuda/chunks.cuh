// A state that grows rests packed, in a list of *chunks*. Each worker cuts its chunks from pages of the pool, and keeps those pages.
#ifndef RH_CHUNKS
#define RH_CHUNKS

namespace rh {

static constexpr u32 chunk_words = 31;

// Chunks are known by references, like slots. 0 means none.
struct Chunk {
    u32 next;
    u64 word[chunk_words];
};
static_assert(sizeof(Chunk) == 256 && shape::page_bytes % sizeof(Chunk) == 0, "a page consists of chunks");

// The start of the state in such an actor's slot. The text of its key follows, for broadcasts.
struct Resting {
    // The size of the packed state, or 0 for that of a new actor.
    u32 bytes;
    u32 first;
};

RH_FN Resting& resting(Slot& slot) { return *reinterpret_cast<Resting*>(slot.state()); }
RH_FN u32 chunks_for(u32 bytes) { return (bytes + 8 * chunk_words - 1) / (8 * chunk_words); }

// Any thread of the worker may use this, for the actor that it runs.
struct Chunks {
    Table table;

    RH_MEMBER FreeChunks& free() const { return table.memory.growth(table.worker).free; }
    RH_MEMBER Chunk& operator[](u32 reference) const { return *reinterpret_cast<Chunk*>(table.slot(reference)); }

    // Moves the first chunk of one list to the start of another.
    RH_MEMBER void move(u32& from, u32& to) const {
        const u32 moved = from;
        from = (*this)[moved].next;
        (*this)[moved].next = to;
        to = moved;
    }

    // Adds the chunks of another page to the free ones. Returns how many those are.
    RH_MEMBER u32 add_page(u64& table_bytes) const {
        constexpr u32 count = shape::page_bytes / sizeof(Chunk);
        const u32 page = table.take_page();
        if (page == 0) return 0;
        table_bytes += shape::page_bytes;
        u32 first = free().first;
        for (u32 number = count; number-- > 0;) {
            const u32 reference = table.reference(table.slot_of(page - 1, number, sizeof(Chunk)));
            (*this)[reference].next = first;
            first = reference;
        }
        free().first = first;
        return count;
    }

    // Gives a state the chunks for this many bytes, which the caller must then write. Returns false, and leaves the state as it is, if
    // the device has no room.
    RH_MEMBER bool resize(Resting& state, u32 bytes, u64& table_bytes) const {
        const u32 has = chunks_for(state.bytes), needs = chunks_for(bytes);
        bool has_room = true;
        if (has != needs) {
            // Acquire and release, at block scope, here and below: the holder of the lock owns the list and `table_bytes`.
            while (exchange_block(&free().lock, 1) != 0) pause(20);
            u32 count = free().count;
            while (has_room && count + has < needs) {
                const u32 added = add_page(table_bytes);
                count += added;
                has_room = added != 0;
            }
            for (u32 i = has; has_room && i < needs; i++) move(free().first, state.first);
            for (u32 i = needs; i < has; i++) move(state.first, free().first);
            // Relaxed, at gpu scope: a count for monitoring.
            store_relaxed_gpu(&free().count, has_room ? count + has - needs : count);
            exchange_block(&free().lock, 0);
        }
        if (has_room) state.bytes = bytes;
        return has_room;
    }

    // Calls `copy` with the words of each chunk, their position in the packed state, and their number.
    template <class Copy>
    RH_MEMBER void each(const Resting& state, const Copy& copy) const {
        const u32 words = (state.bytes + 7) / 8;
        for (u32 at = 0, reference = state.first; at < words; at += chunk_words) {
            Chunk& chunk = (*this)[reference];
            reference = chunk.next;
            copy(chunk.word, at, min(words - at, chunk_words));
        }
    }
};

}  // namespace rh
#endif
