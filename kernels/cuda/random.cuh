// Random numbers for handlers: `kernels/actor/src/handler/random.rs`.
#ifndef RH_RANDOM
#define RH_RANDOM

namespace rh {

// An actor's count of handled messages has the form of its key from this bit on: see `flit.cuh`.
static constexpr u32 form_in_handled = 62;

// The random numbers of one run of a handler. The seed is computed when the first one is drawn.
struct Dice {
    static constexpr u64 gamma = 0x9e3779b97f4a7c15ull;

    // Which of the actor's messages this is, from 1, with the form of its key.
    u64 number;
    const u8* payload;
    u64 position;
    bool seeded;

    RH_FN_MEMBER u64 mix(u64 word) {
        word += gamma;
        word = (word ^ (word >> 30)) * 0xbf58476d1ce4e5b9ull;
        word = (word ^ (word >> 27)) * 0x94d049bb133111ebull;
        return word ^ (word >> 31);
    }

    // Draws the next number for the actor `id`. `bytes` is the size of its messages: a multiple of four, as for every enum.
    RH_MEMBER u64 draw(ActorId id, u32 bytes) {
        if (!seeded) {
            position = mix(mix(mix(id.key) ^ id.type) ^ (number & ((1ull << form_in_handled) - 1)));
            for (u32 at = 0; at < bytes; at += 8) {
                const u64 high = at + 4 < bytes ? get<u32>(payload + at + 4) : 0u;
                position = mix(position ^ (high << 32 | get<u32>(payload + at)));
            }
            seeded = true;
        }
        const u64 drawn = mix(position);
        position += gamma;
        return drawn;
    }
};

}  // namespace rh
#endif
