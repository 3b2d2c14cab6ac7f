// Packs and unpacks the states and payloads that grow. `kernels/actor/src/schema/packed/` defines the bytes.
#ifndef RH_PACKED
#define RH_PACKED

namespace rh {

// The last byte of a packed payload's first word. The other three are its size.
static constexpr u32 packed_marker = 0xfe;
// The offset of the key in a packed payload.
static constexpr u32 packed_key_at = 8;

// A walker that writes the packed form as far as there is room, and counts all of its bytes.
struct Packer {
    u8* to;
    u64 room;
    u64 at;

    RH_MEMBER void bytes(const u8* from, u32 count) {
        if (at + count <= room) copy_bytes(to + at, from, count);
        at += count;
    }
    template <class T>
    RH_MEMBER void scalar(const T& value) {
        if (at + sizeof(T) <= room) {
            RH_UNROLL()
            for (u32 i = 0; i < sizeof(T); i++) to[at + i] = (u8)((u64)value >> 8 * i);
        }
        at += sizeof(T);
    }
    RH_MEMBER void scalar(const float& value) { scalar(to_bits(value)); }
    RH_MEMBER void scalar(const double& value) { scalar(to_bits(value)); }
    RH_MEMBER void count(u32 count) {
        for (; count >= 0x80; count >>= 7) scalar((u8)(count | 0x80));
        scalar((u8)count);
    }
    RH_MEMBER void text(const u8* from, u32 len) {
        while (len > 0 && from[len - 1] == 0) len--;
        count(len);
        bytes(from, len);
    }
    RH_MEMBER u32 number(u32&, u32 value, u32) {
        count(value);
        return value;
    }
    template <Contents contents, class K, class V>
    RH_MEMBER void buffer(const Buffer<contents, K, V>& buffer) {
        count(buffer.m_len);
        if constexpr (contents == Contents::text) bytes(buffer.keys(), buffer.m_len);
        else walk_columns(*this, buffer);
    }
    RH_MEMBER void pad(u32 multiple) {
        while (at % multiple != 0) scalar((u8)0);
    }
};

enum class Purpose : u32 {
    // A state for a handler.
    state,
    // A message, which may come from a client.
    message,
    // A state for a reader outside the device: each handle has the distance to its buffer.
    reader,
};

// A walker that unpacks into zeros, and checks the bytes. After a failure, all further counts are 0. Texts for a handler refer to the
// packed bytes, which must outlive them.
template <Purpose purpose>
struct Unpacker {
    Heap& heap;
    const u8* from;
    u32 left;
    // The bytes are invalid, or the heap is exhausted.
    bool has_failed;

    RH_MEMBER u32 fail() {
        has_failed = true;
        left = 0;
        return 0;
    }
    // Returns the next bytes, which must exist.
    RH_MEMBER const u8* take(u32 count) {
        left -= count;
        from += count;
        return from - count;
    }
    template <u32 bytes>
    RH_MEMBER u64 word() {
        if (left < bytes) return fail();
        const u8* const at = take(bytes);
        u64 word = 0;
        RH_UNROLL()
        for (u32 i = 0; i < bytes; i++) word |= (u64)at[i] << 8 * i;
        return word;
    }
    template <class T>
    RH_MEMBER void scalar(T& value) {
        value = (T)word<sizeof(T)>();
    }
    RH_MEMBER void scalar(bool& value) {
        const u64 byte = word<1>();
        value = byte > 1 ? fail() : byte;
    }
    RH_MEMBER void scalar(float& value) { value = from_bits((u32)word<4>()); }
    RH_MEMBER void scalar(double& value) { value = from_bits(word<8>()); }
    RH_MEMBER u32 count(u32 end) {
        u64 count = 0;
        RH_UNROLL(1)
        for (u32 shift = 0; shift < 35; shift += 7) {
            const u64 byte = word<1>();
            count |= (byte & 0x7f) << shift;
            if (byte < 0x80) return count < end && !has_failed ? (u32)count : fail();
        }
        return fail();
    }
    // Reads the number of bytes or items that follow. Each item takes a byte at least.
    RH_MEMBER u32 length(u32 end) {
        const u32 len = count(end);
        return len <= left ? len : fail();
    }
    RH_MEMBER void text(u8* to, u32 capacity) {
        const u32 len = length(capacity + 1);
        copy_bytes(to, take(len), len);
    }
    RH_MEMBER u32 number(u32& stored, u32, u32 end) { return stored = count(end); }

    template <Contents contents, class K, class V>
    RH_MEMBER void buffer(Buffer<contents, K, V>& handle) {
        const u32 len = length(~0u);
        if (len == 0) return;
        if constexpr (contents == Contents::text && purpose != Purpose::reader) {
            handle = String{(u64)take(len), len, 0};
        } else {
            // The items are written as those of a list, which has no index yet.
            Buffer<Contents::list, K, V> items{0, len, len};
            Buffer<contents, K, V> made{0, len, len};
            items.m_at = made.m_at = (u64)heap.allocate(purpose == Purpose::reader ? items.bytes() : made.bytes());
            if (made.m_at == 0) return (void)fail();
            // Unused bytes of an item can be sent, and must not show another actor's data.
            zero_words(items.keys(), items.bytes());
            walk_columns(*this, items);
            if constexpr (purpose == Purpose::reader) made.m_at -= (u64)&handle;
            else if constexpr (contents == Contents::keyed) index(made);
            if (!has_failed) handle = made;
        }
    }

    // Indexes a dict or a set. One in a message must not have a key twice.
    template <class B>
    RH_MEMBER void index(const B& all) {
        B earlier{all.m_at, 0, all.m_room};
        build_index(heap, earlier);
        for (; earlier.m_len < all.m_len && !has_failed; earlier.m_len++) {
            if (purpose == Purpose::message && find_key(heap, earlier, all.keys()[earlier.m_len]) != not_found) fail();
            if (earlier.is_indexed()) index_next(heap, earlier);
        }
    }
};

// Packs a state, with zeros up to a whole word, if `room` suffices. Returns its size without those.
template <class State>
RH_OUTLINE u64 pack_state(u8* to, u64 room, const State& state) {
    Packer packer{to, room, 0};
    walk(packer, const_cast<State&>(state));
    const u64 bytes = packer.at;
    packer.pad(8);
    return bytes;
}

// Unpacks a state into the heap. Returns null if that fails.
template <Purpose purpose, class State>
RH_OUTLINE State* unpack_state(Heap& heap, const u8* from, u32 bytes) {
    State* const state = reinterpret_cast<State*>(heap.allocate(sizeof(State)));
    if (state == nullptr) return nullptr;
    zero_words(state, sizeof(State));
    Unpacker<purpose> unpacker{heap, from, bytes, false};
    walk(unpacker, *state);
    return unpacker.has_failed || unpacker.left != 0 ? nullptr : state;
}

// Packs a message or a reply, if `room` suffices. Returns its size, or 2^24 if it has more.
template <class V>
RH_OUTLINE u32 pack_payload(u8* to, u32 room, const V& value) {
    Packer packer{to, room, 4};
    walk_payload(packer, const_cast<V&>(value));
    packer.pad(4);
    if (packer.at <= room) put<u32>(to, packed_marker << 24 | (u32)packer.at);
    return (u32)min(packer.at, 1ull << 24);
}

// Returns the size of the packed value with which a payload begins, or 0 if there is none.
RH_FN u32 packed_bytes(const u8* payload, u32 len) {
    const u32 word = len < packed_key_at ? 0 : get<u32>(payload), bytes = word & 0xffffffu;
    return word >> 24 == packed_marker && bytes >= packed_key_at && bytes <= len && bytes % 4 == 0 ? bytes : 0;
}

// Unpacks a message with this many `packed_bytes`. Returns false if it is invalid. If the heap is outgrown, the value is incomplete.
template <class V>
RH_OUTLINE bool unpack_payload(Heap& heap, V& value, const u8* payload, u32 bytes) {
    if (bytes == 0) return false;
    write_zeros(value);
    Unpacker<Purpose::message> unpacker{heap, payload + 4, bytes - 4, false};
    bool is_valid = walk_payload(unpacker, value) && !unpacker.has_failed && unpacker.left < 4;
    for (u32 i = 0; is_valid && i < unpacker.left; i++) is_valid = unpacker.from[i] == 0;
    return is_valid || heap.is_outgrown();
}

// The next three functions treat a value that grows and a plain one alike.

// Returns the size of the value with which a payload begins.
template <class V>
RH_FN u32 value_bytes(const u8* payload, u32 len) {
    if constexpr (Grows<V>::value) return packed_bytes(payload, len);
    else return V::size;
}

// Returns the size of a value's payload.
template <class V>
RH_FN u32 payload_bytes(const V& value) {
    if constexpr (Grows<V>::value) return pack_payload(nullptr, 0, value);
    else return V::size;
}

// Writes a payload into `payload_bytes` zeros.
template <class V>
RH_FN void store_payload(u8* to, u32 bytes, const V& value) {
    if constexpr (Grows<V>::value) pack_payload(to, bytes, value);
    else store(to, value);
}

}  // namespace rh
#endif
