// The operations on lists, dicts and sets without a capacity, and the copying of all values that grow. They work like those of
// `kernels/actor/src/handler/heap/buffer.rs` and `keyed.rs`. A function that allocates returns false if the heap is exhausted.
#ifndef RH_COLLECTIONS
#define RH_COLLECTIONS

namespace rh {

// A walker that compares the key at `own` with the one at `other`.
struct Comparer {
    const u8* own;
    const u8* other;
    bool is_equal;

    template <class T>
    RH_MEMBER const T& counterpart(const T& part) const {
        return *reinterpret_cast<const T*>(other + (reinterpret_cast<const u8*>(&part) - own));
    }
    template <class T>
    RH_MEMBER void scalar(T& value) {
        is_equal = is_equal && value == counterpart(value);
    }
    RH_MEMBER void text(u8* bytes, u32 capacity) {
        for (u32 i = 0; i < capacity && is_equal; i++) scalar(bytes[i]);
    }
    RH_MEMBER u32 number(u32& stored, u32 value, u32) {
        scalar(stored);
        return value;
    }
    RH_MEMBER void buffer(String& text) {
        is_equal = is_equal && text.m_len == counterpart(text).m_len && compare_texts(bytes_of(text), bytes_of(counterpart(text))) == 0;
    }
};

// A walker that hashes a key.
struct Hasher {
    u64 hash;

    template <class T>
    RH_MEMBER void scalar(const T& value) {
        hash = (hash ^ (u64)value) * Dice::gamma;
        hash ^= hash >> 32;
    }
    RH_MEMBER void text(const u8* bytes, u32 capacity) {
        for (u32 i = 0; i < capacity && bytes[i] != 0; i++) scalar(bytes[i]);
    }
    RH_MEMBER u32 number(u32&, u32 value, u32) {
        scalar(value);
        return value;
    }
    RH_MEMBER void buffer(String& text) {
        for (u32 i = 0; i < text.m_len; i++) scalar(text.keys()[i]);
    }
};

template <class K>
RH_FN bool are_equal(const K& a, const K& b) {
    Comparer comparer{reinterpret_cast<const u8*>(&a), reinterpret_cast<const u8*>(&b), true};
    walk(comparer, const_cast<K&>(a));
    return comparer.is_equal;
}

// Never returns 0, which marks a hole.
template <class K>
RH_FN u32 hash_of(const Heap& heap, const K& key) {
    Hasher hasher{heap.seed};
    walk(hasher, const_cast<K&>(key));
    return max((u32)Dice::mix(hasher.hash), 1u);
}

// Returns the first slot with this key.
template <class K, class V>
RH_OUTLINE u32 find_key(const Heap& heap, Buffer<Contents::keyed, K, V> within, const K& key) {
    if (!within.is_indexed()) {
        for (u32 slot = 0; slot < within.m_len; slot++) {
            if (are_equal(key, within.keys()[slot])) return slot;
        }
        return not_found;
    }
    const u32 hash = hash_of(heap, key);
    for (u32 place = hash; within.place(place) != 0; place++) {
        const u32 slot = within.place(place) - 1;
        if (within.hashes()[slot] == hash && are_equal(key, within.keys()[slot])) return slot;
    }
    return not_found;
}

// Adds the next slot of a buffer to its index.
template <class B>
RH_FN void index_next(const Heap& heap, const B& buffer) {
    const u32 slot = buffer.index().used++, hash = hash_of(heap, buffer.keys()[slot]);
    u32 place = hash;
    while (buffer.place(place) != 0 && !buffer.is_hole(buffer.place(place) - 1)) place++;
    buffer.place(place) = slot + 1;
    buffer.hashes()[slot] = hash;
}

// Builds the index of a buffer without holes, if it needs one.
template <Contents contents, class K, class V>
RH_FN void build_index(const Heap& heap, const Buffer<contents, K, V>& buffer) {
    if constexpr (contents == Contents::keyed) {
        if (!buffer.is_indexed()) return;
        buffer.index() = Index{0, 0, 0};
        for (u32 place = 0; place < buffer.table_len(); place++) buffer.place(place) = 0;
        for (u32 slot = 0; slot < buffer.m_len; slot++) index_next(heap, buffer);
    }
}

// Moves the items to the first slots of a buffer with this much room. That is a new buffer, unless `is_in_place`.
template <class B>
RH_OUTLINE bool rebuild(Heap& heap, B& buffer, u32 room, bool is_in_place) {
    B moved{buffer.m_at, buffer.m_len, room};
    if (!is_in_place) moved.m_at = (u64)heap.allocate(moved.bytes());
    if (moved.m_at == 0) return false;
    for (u32 slot = 0, to = 0; to < moved.m_len; slot++) {
        if (!buffer.is_hole(slot)) buffer.move(slot, moved, to++);
    }
    build_index(heap, moved);
    buffer = moved;
    return true;
}

// A walker that gives a value its own buffers. Texts share their bytes, but not the room behind them.
struct Copier {
    Heap& heap;
    bool has_failed;

    template <class T>
    RH_MEMBER void scalar(T&) {}
    RH_MEMBER void text(u8*, u32) {}
    RH_MEMBER u32 number(u32&, u32 value, u32) { return value; }
    template <Contents contents, class K, class V>
    RH_MEMBER void buffer(Buffer<contents, K, V>& buffer) {
        if (contents == Contents::text || buffer.m_len == 0) {
            buffer.m_room = 0;
        } else if constexpr (contents != Contents::text) {
            has_failed = has_failed || !rebuild(heap, buffer, buffer.m_len, false);
            if (!has_failed) walk_columns(*this, buffer);
        }
    }
};

// Turns a copy of a value's bytes into a copy of the value.
template <class T>
RH_FN bool own_buffers(Heap& heap, T& value) {
    Copier copier{heap, false};
    walk(copier, value);
    return !copier.has_failed;
}

// Makes room for an item at a position of a list, up to its length. The caller must write that item.
template <class T>
RH_FN bool insert_item(Heap& heap, Buffer<Contents::list, T>& list, u32 position) {
    if (list.m_len == list.m_room && !rebuild(heap, list, max(4u, 2 * list.m_len), false)) return false;
    for (u32 slot = list.m_len++; slot > position; slot--) list.move(slot - 1, list, slot);
    return true;
}

// Appends an entry with a copy of a key that the collection lacks. The caller must write its value.
template <class K, class V>
RH_OUTLINE bool add_key(Heap& heap, Buffer<Contents::keyed, K, V>& to, const K& key) {
    K copy = key;
    if (to.used() == to.m_room) {
        const bool is_sparse = to.is_indexed() && 3 * to.m_len <= 2 * to.m_room;
        if (!rebuild(heap, to, is_sparse ? to.m_room : max(4u, 2 * to.m_len), is_sparse)) return false;
    }
    if (!own_buffers(heap, copy)) return false;
    to.keys()[to.used()] = copy;
    if (to.is_indexed()) index_next(heap, to);
    to.m_len++;
    return true;
}

// Removes the item or the entry in an occupied slot.
template <Contents contents, class K, class V>
RH_FN void remove_slot(Buffer<contents, K, V>& from, u32 slot) {
    from.m_len--;
    if (from.is_indexed()) {
        from.hashes()[slot] = 0;
        from.index().cursor_position -= slot < from.index().cursor_slot;
    } else if (contents == Contents::list && slot == 0) {
        from.m_at += sizeof(K);
        from.m_room--;
    } else {
        for (; slot < from.m_len; slot++) from.move(slot + 1, from, slot);
    }
}

// Returns the slot of the entry at a position below the length. Nearby positions take constant time.
template <class B>
RH_FN u32 slot_at(const B& within, u32 position) {
    if (within.used() == within.m_len) return position;
    Index& index = within.index();
    u32 slot = index.cursor_slot, before = index.cursor_position;
    if (position < abs_diff(before, position)) slot = before = 0;
    if (within.m_len - position < abs_diff(before, position)) slot = index.used, before = within.m_len;
    while (before > position) before -= !within.is_hole(--slot);
    while (before < position || within.is_hole(slot)) before += !within.is_hole(slot++);
    index.cursor_slot = slot;
    index.cursor_position = position;
    return slot;
}

// Returns the position of the entry in an occupied slot. `slot_at` then finds that position at once.
template <class B>
RH_FN u32 position_of(const B& within, u32 slot) {
    if (within.used() == within.m_len) return slot;
    Index& index = within.index();
    u32 position = index.cursor_position;
    for (u32 at = index.cursor_slot; at < slot; at++) position += !within.is_hole(at);
    for (u32 at = index.cursor_slot; at > slot; at--) position -= !within.is_hole(at - 1);
    index.cursor_slot = slot;
    index.cursor_position = position;
    return position;
}

}  // namespace rh
#endif
