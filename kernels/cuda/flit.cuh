// A message in a slot: 12 bytes of it in each flit, and the lap of the ring in the flit's last word.
//
// Every flit proves its own arrival. Its 16 bytes are one access, so a reader that finds the expected lap in a flit also has that
// flit's 12 bytes. Relaxed accesses are therefore enough, at the scope of the ring's two ends, and a message crosses PCIe in one
// trip. `kernels/src/segment/flit.rs` is the host's end of the same framing.
#ifndef RH_FLIT
#define RH_FLIT

namespace rh {

// The start of every message: `Header` of `kernels/actor/src/message/mod.rs`.
struct Header {
    u32 lap;
    u16 len;
    u8 kind;
    u8 reason;
    u64 to_key;
    u32 to_type;
    u32 from_type;
    u64 from_key;
    u64 hlc;
};

// Whether an untyped key is a number (1) or a name (2): `kernels/actor/src/id/form.rs`. A tell, an ask and a dead letter have that
// *form* in their reason, and an actor in its count of handled messages.
static constexpr u32 form_in_reason = 5;
RH_FN u32 form_of(const Header& header) { return (u32)header.reason >> form_in_reason & 3u; }
RH_FN u32 reason_of(const Header& header) { return (u32)header.reason & ~(3u << form_in_reason); }
static_assert(sizeof(Header) == 40 && alignof(Header) == 8, "layout of Header");
static_assert(RH_OFFSET(Header, len) == 4 && RH_OFFSET(Header, to_key) == 8 && RH_OFFSET(Header, to_type) == 16 &&
                  RH_OFFSET(Header, from_key) == 24 && RH_OFFSET(Header, hlc) == 32,
              "layout of Header");

enum Kind : u8 { tell = 1, ask = 2, answer = 3, error = 4, dead_letter = 5, inspect = 6, inspected = 7, every = 9 };

enum Reason : u8 {
    unknown_type = 1,
    malformed = 2,
    too_large = 3,
    fault_division_by_zero = 4,
    fault_index_out_of_bounds = 5,
    fault_clamp_bounds = 6,
    no_reply = 7,
    stopping = 12,
    no_actor = 13,
    wrong_type = 15,
    device_out_of_memory = 16,
    poison = 19,
    overloaded = 20,
    // On a tell: an actor had sent it to itself when it was stopped. On an inspect: it stops the actor. See `run.cuh`.
    actor_stopped = 22,
    over_quota = 23,
    key_collision = 24,
    fault_assertion = 25,
    fault_overflow = 26,
    fault_exception = 27,
    fault_too_large = 28,
};

// As in `kernels/actor/src/handler/asker.rs`: the type that answers and events go to, and the size of the trailer that ends
// a forwarded ask, an answer or an event.
static constexpr u32 answers_type = ~0u;
static constexpr u32 behind_bytes = 12;
RH_FN void write_behind(u8* to, u64 key, u32 word) {
    for (u32 i = 0; i < 8; i++) to[i] = (u8)(key >> 8 * i);
    for (u32 i = 0; i < 4; i++) to[8 + i] = (u8)(word >> 8 * i);
}
RH_FN ActorId read_behind(const u8* from) {
    ActorId asker = make_id(0u, 0ull);
    for (u32 i = 0; i < 8; i++) asker.key |= (u64)from[i] << 8 * i;
    for (u32 i = 0; i < 4; i++) asker.type |= (u32)from[8 + i] << 8 * i;
    return asker;
}
// `key_with_type` of `kernels/actor/src/handler/asker.rs`.
RH_FN u64 key_with_type(u32 shard, u32 type) {
    u64 x = ((u64)shard << 52 | type) * 0x96de1b173f119089ull;
    x = (x ^ x >> 29 ^ x >> 58) * 0xf1de83e19937733dull;
    return x ^ x >> 32;
}

static constexpr u32 slot_flits = shape::slot_bytes / 16;
// The header without its lap word, which the flits carry, is the first three flits.
static constexpr u32 header_bytes = 36;
static constexpr u32 payload_bytes_max = slot_flits * 12 - header_bytes;
static_assert(slot_flits >= 4, "a slot holds a header and something");

// Returns how many flits a message with `len` payload bytes takes.
RH_FN constexpr u32 flits_of(u32 len) { return (header_bytes + len + 11) / 12; }

// A whole message, contiguous: the header with its lap word zero, then room for a payload of `bytes`.
template <u32 bytes>
struct alignas(16) MessageOf {
    static constexpr u32 flits = flits_of(bytes), quads = (1 + 3 * flits + 3) / 4;
    union {
        Header header;
        u32 word[4 * quads];
        // For copies of 16 bytes at a time.
        Flit quad[quads];
    };
    RH_MEMBER u8* payload() { return reinterpret_cast<u8*>(word + 10); }
    RH_MEMBER const u8* payload() const { return reinterpret_cast<const u8*>(word + 10); }

    // Assigns the header with three stores instead of one for each field.
    RH_MEMBER void set_header(const Header& of) {
        quad[0] = Flit{{of.lap, of.len | (u32)of.kind << 16 | (u32)of.reason << 24, (u32)of.to_key, (u32)(of.to_key >> 32)}};
        quad[1] = Flit{{of.to_type, of.from_type, (u32)of.from_key, (u32)(of.from_key >> 32)}};
        header.hlc = of.hlc;
    }
    // Copies as much of another message as both have room for.
    template <class Other>
    RH_MEMBER void copy(const Other& other) {
#pragma unroll
        for (u32 i = 0; i < quads && i < Other::quads; i++) quad[i] = other.quad[i];
    }
    // Returns the length, the kind and the reason in one word.
    RH_MEMBER u32 what() const { return word[1]; }
};
// As wide as a slot allows.
typedef MessageOf<payload_bytes_max> Message;

// Returns `what()` of a message without a reason.
RH_FN constexpr u32 what_of(u32 len, Kind kind) { return len | (u32)kind << 16; }
RH_FN u32 len_of(const Flit* flits) { return flits[0].word[0] & 0xffffu; }

// Returns the lap that marks the message with this index in a ring of `slots` slots, a power of two. The lap wraps after 2^32
// rounds. The flits of a header are stored in every round, so a stale one is behind by 1. A later flit is stored only by a
// message that is long enough. A stale one would pass for fresh only if it was last stored exactly 2^32 rounds ago, and a reader
// came between two stores of one message.
RH_FN u32 lap_of(u64 index, u32 slots) { return (u32)(index / slots) + 1u; }

// Packs flit `number` of a message: its words 1 + 3n, 2 + 3n and 3 + 3n, because word 0 is the lap.
RH_FN Flit pack(const u32* word, u32 number, u32 lap) {
    const u32* from = word + 1 + 3 * number;
    // The last flit of the longest message ends inside its padding.
    return Flit{{from[0], from[1], from[2], lap}};
}

RH_FN void unpack(u32* word, u32 number, const Flit& flit) {
    for (u32 i = 0; i < 3; i++) word[1 + 3 * number + i] = flit.word[i];
}
RH_FN Flit with_lap(const Flit& flit, u32 lap) { return Flit{{flit.word[0], flit.word[1], flit.word[2], lap}}; }

// Returns a flit of a message that is being written. It comes promptly, because a writer never waits within a message.
RH_FN Flit await_flit_gpu(const Flit* at, u32 lap) {
    for (;; pause(20)) {
        // Relaxed, at gpu scope: pairs with the writer's `store_flit_gpu`. The flit proves its own arrival.
        const Flit flit = load_flit_gpu(at);
        if (flit.word[3] == lap) return flit;
    }
}

}  // namespace rh
#endif
