// Visits the parts of a value in the order of its packed form. The compiler generates `walk` for the structs and enums of a module that
// uses the heap. A *walker* has
//
//     void scalar(T& value);                       a number or a bool
//     void text(u8* bytes, u32 capacity);          a `Text`, or a key
//     u32 number(u32& stored, u32 value, u32 end); a tag or a count below `end`. Returns `value`, or the one that it has written
//     void buffer(Buffer<..>& buffer);
#ifndef RH_WALK
#define RH_WALK

namespace rh {

#define RH_WALK_SCALAR(T) template <class W> RH_FN void walk(W& walker, T& value) { walker.scalar(value); }
RH_WALK_SCALAR(bool)
RH_WALK_SCALAR(i8)
RH_WALK_SCALAR(i16)
RH_WALK_SCALAR(i32)
RH_WALK_SCALAR(i64)
RH_WALK_SCALAR(u8)
RH_WALK_SCALAR(u16)
RH_WALK_SCALAR(u32)
RH_WALK_SCALAR(u64)
RH_WALK_SCALAR(float)
RH_WALK_SCALAR(double)
#undef RH_WALK_SCALAR

// Only locals hold references, and those are only copied.
template <class W, class T>
RH_FN void walk(W&, T*&) {}
template <class W>
RH_FN void walk(W& walker, ActorId& id) {
    walker.scalar(id.key);
    walker.scalar(id.type);
}
template <class W, Contents contents, class K, class V>
RH_FN void walk(W& walker, Buffer<contents, K, V>& buffer) {
    walker.buffer(buffer);
}

// Visits `len` items from the slot `head` on, and continues at the array's start.
template <class W, class T, u32 N>
RH_FN void walk_items(W& walker, Array<T, N>& items, u32 head, u32 len) {
    RH_UNROLL(1)
    for (u32 i = 0; i < len; i++) walk(walker, items.v[(head + i) % N]);
}
template <class W, class T, u32 N>
RH_FN void walk(W& walker, Array<T, N>& items) {
    walk_items(walker, items, 0, N);
}

// Handlers read counts beyond the capacity in the same way as these two functions.
template <class W, class T, u32 N>
RH_FN void walk_ring(W& walker, u32& head, u32& len, Array<T, N>& items) {
    const u32 first = walker.number(head, head % N, N);
    walk_items(walker, items, first, walker.number(len, min(len, N), N + 1));
}
template <class W, u32 N, class... T>
RH_FN void walk_map(W& walker, u32& len, Array<T, N>&... columns) {
    const u32 count = walker.number(len, min(len, N), N + 1);
    (walk_items(walker, columns, 0, count), ...);
}

// Visits all keys or items of a buffer, and then all values.
template <class W, Contents contents, class K, class V>
RH_FN void walk_columns(W& walker, const Buffer<contents, K, V>& buffer) {
    const u32 used = buffer.m_len == 0 ? 0 : buffer.used();
    const bool has_holes = used != buffer.m_len;
    RH_UNROLL(1)
    for (u32 slot = 0; slot < used; slot++) {
        if (!has_holes || !buffer.is_hole(slot)) walk(walker, buffer.keys()[slot]);
    }
    if constexpr (Buffer<contents, K, V>::has_values) {
        RH_UNROLL(1)
        for (u32 slot = 0; slot < used; slot++) {
            if (!has_holes || !buffer.is_hole(slot)) walk(walker, buffer.values()[slot]);
        }
    }
}

// A state begins with its key.
template <class W, class V, u32 N, bool is_empty>
RH_FN void walk(W& walker, Keyed<V, N, is_empty>& state) {
    walker.text(state.key.v, N);
    walk(walker, state.value);
}

// Visits a message or a reply. Returns whether its tag is valid.
template <class W, class V>
RH_FN bool walk_payload(W& walker, V& value) {
    walker.scalar(value.tag);
    return walk_fields(walker, value);
}
template <class W, class V, u32 N, bool is_empty>
RH_FN bool walk_payload(W& walker, Keyed<V, N, is_empty>& message) {
    walker.scalar(message.value.tag);
    walk(walker, message.key);
    for (u32 i = V::size + N; i < Keyed<V, N>::size; i++) {
        u8 padding = 0;
        walker.scalar(padding);
    }
    return walk_fields(walker, message.value);
}

// Calls `see` with the askers in the keys or items of a buffer, in its values, or in both.
template <bool in_keys, bool in_values, class B, class F>
RH_FN void each_asker_in(const B& buffer, const F& see) {
    for (u32 slot = 0, used = buffer.used(); slot < used; slot++) {
        if (buffer.is_hole(slot)) continue;
        if constexpr (in_keys) each_asker(buffer.keys()[slot], see);
        if constexpr (in_values) each_asker(buffer.values()[slot], see);
    }
}

}  // namespace rh
#endif
