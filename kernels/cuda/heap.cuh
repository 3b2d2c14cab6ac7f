// The texts and collections without a capacity, in the scratch heap of the thread that runs a handler. Their handles and buffers are as in
// `kernels/actor/src/handler/heap/`. Nothing is saved for an undo, because a state that grows is a copy: see `growing.cuh`.
//
// A function that allocates returns false if the heap is exhausted.
#ifndef RH_HEAP
#define RH_HEAP

namespace rh {

// Whether a state, a message or a reply can contain a buffer, or an `Actor` uses the heap. Generated code specialises it.
template <class T>
struct Grows {
    static constexpr bool value = false;
};
template <class V, u32 N, bool is_empty>
struct Grows<Keyed<V, N, is_empty>> : Grows<V> {};

// The limit that a run has exceeded. It is the check of a fault without a kind. A fault with a line reports it to the node, as the `Excess`
// of `kernels/actor/src/handler/heap/mod.rs`.
enum class Excess : u32 { memory = 4, device = 5, quota = 6 };
RH_FN Fault excess(Excess which, u32 line) { return line << 8 | (u32)which << 3; }

RH_FN constexpr u64 in_whole_words(u64 bytes) { return (bytes + 7) / 8 * 8; }

RH_FN void zero_words(void* to, u64 bytes) {
    for (u64 i = 0; i < in_whole_words(bytes) / 8; i++) static_cast<u64*>(to)[i] = 0;
}

RH_FN void copy_bytes(u8* __restrict__ to, const u8* __restrict__ from, u32 count) {
    RH_UNROLL(8)
    for (u32 i = 0; i < count; i++) to[i] = from[i];
}

// The limit of the device that a value exceeds: `Limit` of `kernels/src/segment/outgrown.rs`.
enum class Limit : u32 { none, heap, state, slot };

// A bump allocator.
struct Heap {
    u8* top;
    u8* end;
    // The exact end of the last text that got no spare room. No value has the bytes behind it.
    u8* text_end;
    // It differs from run to run, so that no client can choose keys or texts whose hashes collide.
    u64 seed;
    Limit exceeded;

    RH_MEMBER bool is_outgrown() const { return exceeded != Limit::none; }

    // Returns uninitialised memory that is aligned to words, or null.
    RH_MEMBER u8* allocate(u64 bytes) {
        if (in_whole_words(bytes) > (u64)(end - top)) {
            exceeded = Limit::heap;
            return nullptr;
        }
        u8* const start = top;
        top += in_whole_words(bytes);
        return start;
    }
    // Frees everything that was allocated since `top` had this value.
    RH_MEMBER void release(u8* mark) {
        top = mark;
        text_end = nullptr;
    }
};

enum class Contents : u32 { text, list, keyed };
struct NoValue {};

// The result of a search that finds nothing.
static constexpr u32 not_found = ~0u;

// Follows the items of a large dict or set. Behind it are the hash of each slot, which is 0 for a hole, and a table of slots plus one.
struct Index {
    // How many slots are entries or holes.
    u32 used;
    // The slot that was last found by its position, and the number of entries before it.
    u32 cursor_slot;
    u32 cursor_position;
};
static constexpr u32 unindexed_room_max = 32;

// A `String`, a `List<K>`, a `Set<K>` or a `Dict<K, V>`. Zeros are an empty one.
template <Contents contents, class K, class V = NoValue>
struct Buffer {
    u64 m_at;
    u32 m_len;
    u32 m_room;

    static constexpr bool has_values = !Same<V, NoValue>::value;

    RH_MEMBER u64 keys_bytes() const { return in_whole_words((u64)m_room * sizeof(K)); }
    RH_MEMBER u64 items_bytes() const { return keys_bytes() + (has_values ? in_whole_words((u64)m_room * sizeof(V)) : 0); }
    RH_MEMBER u64 bytes() const { return items_bytes() + (is_indexed() ? sizeof(Index) + 4ull * (m_room + table_len()) : 0); }
    RH_MEMBER K* keys() const { return reinterpret_cast<K*>(m_at); }
    RH_MEMBER V* values() const { return reinterpret_cast<V*>(m_at + keys_bytes()); }

    RH_MEMBER bool is_indexed() const { return contents == Contents::keyed && m_room > unindexed_room_max; }
    // At most half of the table is ever used.
    RH_MEMBER u32 table_len() const { return 1u << (32 - leading_zeros(2 * m_room - 1)); }
    RH_MEMBER Index& index() const { return *reinterpret_cast<Index*>(m_at + items_bytes()); }
    RH_MEMBER u32* hashes() const { return reinterpret_cast<u32*>(&index() + 1); }
    RH_MEMBER u32& place(u32 number) const { return hashes()[m_room + (number & (table_len() - 1))]; }
    RH_MEMBER u32 used() const { return is_indexed() ? index().used : m_len; }
    RH_MEMBER bool is_hole(u32 slot) const { return is_indexed() && hashes()[slot] == 0; }

    RH_MEMBER void move(u32 slot, const Buffer& other, u32 to) const {
        other.keys()[to] = keys()[slot];
        if constexpr (has_values) other.values()[to] = values()[slot];
    }
};
typedef Buffer<Contents::text, u8> String;

// ---- Texts.

struct Bytes {
    const u8* at;
    u32 len;
};

RH_FN Bytes bytes_of(const String& text) { return Bytes{text.keys(), text.m_len}; }
template <u32 N>
RH_FN Bytes bytes_of(const Array<u8, N>& padded) {
    u32 len = 0;
    while (len < N && padded.v[len] != 0) len++;
    return Bytes{padded.v, len};
}

// Returns -1, 0 or 1.
RH_FN i32 compare_texts(Bytes a, Bytes b) {
    for (u32 i = 0; i < a.len && i < b.len; i++) {
        if (a.at[i] != b.at[i]) return a.at[i] < b.at[i] ? -1 : 1;
    }
    return a.len == b.len ? 0 : a.len < b.len ? -1 : 1;
}

RH_FN u32 characters_before(const String& text, u32 end) {
    u32 count = 0;
    for (u32 i = 0; i < end; i++) count += text.keys()[i] >> 6 != 2;
    return count;
}

// Returns the position of a text in another. It compares rolling hashes, as in Karp and Rabin's algorithm.
RH_FN u32 search_text(const Heap& heap, Bytes within, Bytes wanted) {
    if (wanted.len > within.len) return not_found;
    const u64 base = heap.seed | 1;
    u64 sought = 0, hash = 0, power = 1;
    for (u32 i = 0; i < wanted.len; i++) {
        sought = sought * base + wanted.at[i];
        hash = hash * base + within.at[i];
        power *= base;
    }
    for (u32 at = 0;; at++) {
        if (hash == sought && compare_texts(Bytes{within.at + at, wanted.len}, wanted) == 0) return at;
        if (at + wanted.len == within.len) return not_found;
        hash = hash * base + within.at[at + wanted.len] - power * within.at[at];
    }
}

// Appends bytes to a text. They may be its own. A copy gets no spare room, but grows in place while nothing follows it.
RH_FN bool append_text(Heap& heap, String& text, Bytes more) {
    if (more.len == 0) return true;
    const u32 len = text.m_len + more.len;
    if (len > text.m_room) {
        const bool is_last = text.m_len > 0 && text.keys() + text.m_len == heap.text_end && in_whole_words((u64)heap.text_end) == (u64)heap.top;
        const bool is_exact = is_last || (text.m_room == 0 && text.m_len > 0);
        const u32 room = is_exact ? len : max(max(len, 2 * text.m_len), 16u);
        if (is_last) {
            if (text.m_at + len > (u64)heap.top && heap.allocate(text.m_at + len - (u64)heap.top) == nullptr) return false;
        } else {
            u8* const start = heap.allocate(room);
            if (start == nullptr) return false;
            copy_bytes(start, text.keys(), text.m_len);
            text.m_at = (u64)start;
        }
        text.m_room = room;
        if (is_exact) heap.text_end = text.keys() + len;
    }
    copy_bytes(text.keys() + text.m_len, more.at, more.len);
    text.m_len = len;
    return true;
}

}  // namespace rh
#endif
