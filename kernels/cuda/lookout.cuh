// How a warp waits for a lone message. A *poll* is one trip to the L2 cache. It loads the tails of all rings, and the next slot,
// whole, of the rings that have brought messages lately. So a message from such a ring is there when it is noticed.
#ifndef RH_LOOKOUT
#define RH_LOOKOUT

namespace rh {

// With more messages than this waiting, a batch takes over from the first thread.
static constexpr u32 few = 6;
// The most polls between two looks at anything else.
static constexpr u32 polls_max = 16;
// A ring stays watched until this many messages have come from others.
static constexpr u32 warmth_max = 4;
// After this many rounds in a row that have left a message waiting, a batch is due, so that no source starves.
static constexpr u32 patience = 16;

// One thread's result of a poll.
struct Sighting {
    Flits flits;
    // The threads that have a whole message. The first of them takes its turn.
    u32 ready;
    // How many messages wait in this thread's rings, and one of those rings that has any.
    u32 waiting;
    u32 busy;

    RH_MEMBER bool is_mine() const { return (ready & (0u - ready)) == 1u << warp_lane_index(); }
};

// One thread's part of polling. A thread is in charge of every 32nd source, and watches one of them. All threads of the first warp
// call its methods. They decide by votes, so all take the same way.
template <u32 sources>
struct Lookout {
    static constexpr u32 each = (sources + warp_threads - 1) / warp_threads;

    u32 source;
    u32 warmth;
    u32 behind;

    // Polls up to `polls` times, until anything waits.
    RH_MEMBER Sighting poll(const Intake<sources>& intake, u32 polls) const {
        const Ring ring = intake.memory.ring(intake.reader, source);
        const Flit* const slot = ring.slot(intake_shared.head[source]);
        const u32 lap = ring.lap(intake_shared.head[source]), *const words = intake.memory.ring_words(intake.reader).tail;
        u32 own[each], heads[each];
#pragma unroll
        for (u32 i = 0; i < each; i++) {
            own[i] = warp_lane_index() + i * warp_threads < sources ? warp_lane_index() + i * warp_threads : sources;
            heads[i] = own[i] < sources ? (u32)intake_shared.head[own[i]] : 0;
        }
        Sighting seen{};
        do {
            if (warmth != 0) seen.flits.load(slot);
            u32 tails[each];
            // Relaxed, at gpu scope: pairs with `announce`. The word behind the last source stays zero.
#pragma unroll
            for (u32 i = 0; i < each; i++) tails[i] = load_relaxed_gpu(words + own[i]);
            seen.waiting = 0;
#pragma unroll
            for (u32 i = 0; i < each; i++) {
                // A watched slot may be ahead of its tail.
                const i32 count = (i32)(tails[i] - heads[i]);
                seen.waiting += count > 0 ? count : 0;
                seen.busy = count > 0 ? own[i] : seen.busy;
            }
            seen.ready = ballot((warmth != 0) & seen.flits.has_arrived(lap) & seen.flits.is_whole());
        } while (((seen.ready | ballot(seen.waiting != 0)) == 0) & (--polls != 0));
        return seen;
    }

    // Takes the message that was seen out of its ring. A barrier lies between its use and this.
    RH_MEMBER void take(const Intake<sources>& intake, const Sighting& seen) {
        warmth = seen.is_mine() ? warmth_max : warmth - (warmth != 0);
        if (!seen.is_mine()) return;
        intake_shared.head[source]++;
        intake.give_back(source);
    }

    // Turns to the rings in which messages were left waiting. Returns false if they are better taken as a batch.
    RH_MEMBER bool keeps_up(const Sighting& seen) {
        const u32 left = ballot(seen.waiting > (seen.is_mine() ? 1u : 0u));
        behind = left != 0 ? behind + 1 : 0;
        const bool is_long = (warmth != 0) & (seen.waiting != 0) & (seen.busy == source) & !seen.flits.is_whole();
        if (seen.waiting != 0 && !seen.is_mine()) *this = Lookout{seen.busy, warmth_max, behind};
        if ((ballot(is_long | (seen.waiting > few)) == 0) & (ones(left) <= few) & (behind < patience)) return true;
        behind = 0;
        return false;
    }
};

}  // namespace rh
#endif
