// Text and UUID keys, as in `kernels/actor/src/id/typed.rs`. Only generated code uses this header: to the rest of the kernel, a
// `Keyed` value is an ordinary state or message.
#ifndef RH_KEYS
#define RH_KEYS

namespace rh {

// A state or a message, followed by the text of its actor's key.
template <class V, u32 N, bool is_empty = V::size == 0>
struct Keyed {
    V value;
    Array<u8, N> key;
    static constexpr u32 size = V::size + (N + (u32)alignof(V) - 1) / (u32)alignof(V) * (u32)alignof(V);
    static constexpr u32 actor_type = V::actor_type;
    static constexpr bool has_askers = V::has_askers;
};
// A state without fields has no bytes, but C++ would give it one.
template <class V, u32 N>
struct Keyed<V, N, true> {
    union {
        Array<u8, N> key;
        V value;
    };
    static constexpr u32 size = N;
    static constexpr u32 actor_type = V::actor_type;
    static constexpr bool has_askers = false;
};

// The size of the key in a state or a message.
template <class T>
struct KeyBytes {
    static constexpr u32 value = 0;
};
template <class V, u32 N, bool is_empty>
struct KeyBytes<Keyed<V, N, is_empty>> {
    static constexpr u32 value = N;
};

template <class V, u32 N>
RH_FN void store(u8* to, const Keyed<V, N>& from) {
    store(to, from.value);
    store(to + V::size, from.key);
}
template <class V, u32 N>
RH_FN bool load(Keyed<V, N>& to, const u8* from) {
    return load(to.value, from) && load(to.key, from + V::size);
}
template <class V, u32 N, class F>
RH_FN void each_asker(const Keyed<V, N>& from, const F& see) {
    if constexpr (V::has_askers) each_asker(from.value, see);
}

// Computes the 64-bit FNV-1a of the text without its padding.
template <u32 N>
RH_FN u64 hash_key(const Array<u8, N>& key) {
    u64 hash = 0xcbf29ce484222325ull;
    for (u32 i = 0; i < N && key.v[i] != 0; i++) hash = (hash ^ key.v[i]) * 0x100000001b3ull;
    return hash;
}

// Returns whether a message with the key `given` is for this actor. An actor without a key takes the message's.
template <u32 N>
RH_FN bool claim_key(Array<u8, N>& own, const Array<u8, N>& given) {
    if (given.v[0] == 0) return true;
    if (own.v[0] == 0) own = given;
    u32 difference = 0;
    for (u32 i = 0; i < N; i++) difference |= (u32)(own.v[i] ^ given.v[i]);
    return difference == 0;
}

// Adds the receiver's key to a message, or zeros unless it `is_known`. rustc has checked that the key fits.
template <class M, u32 N>
RH_FN Keyed<M, M::key_bytes> with_key(const M& message, const Array<u8, N>& key, bool is_known) {
    static_assert(N <= M::key_bytes, "a key is longer than those of its actor type");
    Keyed<M, M::key_bytes> keyed{message, {}};
    for (u32 i = 0; i < N; i++) keyed.key.v[i] = is_known ? key.v[i] : (u8)0;
    return keyed;
}

// Returns a message to an `ActorId`, with room for a key if its actor type has one.
template <class M>
RH_FN decltype(auto) without_key(const M& message) {
    if constexpr (M::key_bytes == 0) {
        return message;
    } else {
        return Keyed<M, M::key_bytes>{message, {}};
    }
}

// A context (`context.cuh`) that also knows its actor's key.
template <class C, u32 N>
struct KeyedContext {
    C& inner;
    const Array<u8, N>& key;

    RH_MEMBER ActorId id() const { return inner.id(); }
    RH_MEMBER ActorId sender() const { return inner.sender(); }
    RH_MEMBER u64 now() const { return inner.now(); }
    RH_MEMBER bool has_room() const { return inner.has_room(); }
    RH_MEMBER auto& heap() { return inner.heap(); }
    RH_MEMBER u64 random() { return inner.random(); }
    RH_MEMBER ActorId timer() { return inner.timer(); }
    RH_MEMBER ActorId asker() { return inner.asker(); }
    RH_MEMBER void stop() { inner.stop(); }
    RH_MEMBER void log(u32 which, u64 a, u64 b, u64 c) { inner.log(which, a, b, c); }
    template <class R>
    RH_MEMBER void reply(const R& value) {
        inner.reply(value);
    }
    template <class R>
    RH_MEMBER void emit(const R& value) {
        inner.template emit<N>(value, key.v);
    }
    template <class R>
    RH_MEMBER void answer(ActorId to, const R& value) {
        inner.answer(to, value);
    }
    template <class M>
    RH_MEMBER void send(u64 delay_us, ActorId to, const M& value) {
        inner.send(delay_us, to, value);
    }
    template <class M>
    RH_MEMBER void forward(ActorId to, const M& value) {
        inner.forward(to, value);
    }
    template <class Loop>
    RH_MEMBER Fault threads(u64 count, const Loop& loop, typename Loop::Partial& into) {
        return inner.threads(count, loop, into);
    }
};

}  // namespace rh
#endif
