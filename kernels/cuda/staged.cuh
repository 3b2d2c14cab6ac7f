// Messages in shared memory. A block loads a message from its ring once, to a *place* here, and works on that copy. Of a long
// message only the first 128 bytes of its slot are staged; the rest stays in the ring.
#ifndef RH_STAGED
#define RH_STAGED

namespace rh {

static constexpr u32 staged_flits = slot_flits < 8 ? slot_flits : 8;
static constexpr u32 staged_bytes = staged_flits * 12 - header_bytes;
typedef MessageOf<staged_bytes> Place;

// Returns how many of these places fit beside a worker's other shared memory. `kernel.cuh` checks the estimate.
RH_FN constexpr u32 places_that_fit(u32 places) {
    const u32 place = places <= 128 ? sizeof(Flit) * (staged_flits + 1) : sizeof(Place);
    const u32 bytes = (shape::returns ? 3168 : 3104) + 4 * shape::threads + 96 * warps + 32 * shape::workers + (41 + place) * places;
    return places <= 32 || bytes <= shared_bytes_max ? places : places_that_fit(places / 2);
}

// The most messages of a worker's batch.
static constexpr u32 batch_max = places_that_fit(shape::threads < 256 ? shape::threads : 256);
// The first places also serve as the worker's queue, between batches: see `queue.cuh`.
static constexpr u32 queue_places = 16;
// The most messages that an ingress or an egress block moves at once.
static constexpr u32 moved_max = batch_max < 128 ? batch_max : 128;

// An odd number of 16 bytes from one message to the next spreads the accesses of a warp over all banks.
union Stage {
    Place place[batch_max < queue_places ? queue_places : batch_max];
    // Ingress and egress blocks keep the flits as they are.
    Flit slot[moved_max][staged_flits + 1];
};
RH_SHARED Stage staged;

// The first flits of a message, in registers. They are loaded in one trip.
struct Flits {
    Flit flit[staged_flits];

    RH_MEMBER void load(const Flit* slot) {
        // Relaxed, at gpu scope: pairs with the writer's `store_flit_gpu`. Each flit proves its own arrival.
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) flit[i] = load_flit_gpu(slot + i);
    }
    // Returns whether all have arrived. Writers on the device store them all.
    RH_MEMBER bool has_arrived(u32 lap) const {
        u32 stale = 0;
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) stale |= flit[i].word[3] ^ lap;
        return stale == 0;
    }
    RH_MEMBER bool is_whole() const { return len_of(flit) <= staged_bytes; }

    // Stores them, also those behind a short message, which costs less than to decide about each. Relaxed, at gpu scope: pairs with
    // `load`.
    RH_MEMBER void store(Flit* slot, u32 lap) const {
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) store_flit_gpu(slot + i, with_lap(flit[i], lap));
    }

    template <u32 bytes>
    RH_MEMBER void pack(const MessageOf<bytes>& message) {
        Place copy;
        copy.copy(message);
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) flit[i] = rh::pack(copy.word, i, 0);
    }
    RH_MEMBER Place unpacked() const {
        Place place{};
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) unpack(place.word, i, flit[i]);
        return place;
    }
};

}  // namespace rh
#endif
