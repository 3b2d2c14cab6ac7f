// The reader's end of all rings that lead to one block.
//
// A *look* loads their tails in one trip, and lines up the waiting messages: those of one source in their order, then those of the
// next. A batch takes the first of that line. The next look begins with the source behind it, so no source starves.
#ifndef RH_INTAKE
#define RH_INTAKE

namespace rh {

// In shared memory.
struct IntakeShared {
    // By source: the index of the next message, and the low half of it that the writer was told last.
    u64 head[worker_sources];
    u32 returned[worker_sources];
    // By position in the line: how many messages wait up to this source's last one.
    u32 end[worker_sources];
    // The source at position 0, and that of the next look.
    u32 first;
    u32 next_first;
};
RH_SHARED IntakeShared intake_shared;

static constexpr u32 no_source = ~0u;

// Where a message lies.
struct Origin {
    Flit* slot;
    u32 lap;
};

template <u32 sources>
struct Intake {
    Memory memory;
    u32 reader;

    // All threads call it.
    RH_MEMBER void set_up() const {
        for (u32 i = thread_index(); i < sources; i += shape::threads) intake_shared.head[i] = intake_shared.returned[i] = 0;
        if (thread_index() == 0) intake_shared.next_first = 0;
    }

    RH_FN_MEMBER u32 wrapped(u32 source) { return source < sources ? source : source - sources; }
    RH_FN_MEMBER u32 start(u32 position) { return position == 0 ? 0 : intake_shared.end[position - 1]; }
    RH_FN_MEMBER u32 total() { return intake_shared.end[sources - 1]; }

    // Lines up the waiting messages, beginning with the source `first` and omitting the source `held`. All threads of the first warp
    // call it, and a barrier follows.
    RH_MEMBER void look(u32 first, u32 held = no_source) const {
        constexpr u32 each = (sources + warp_threads - 1) / warp_threads, lanes = (sources + each - 1) / each;
        const u32 lane = warp_lane_index(), own = lane * each;
        const u32* const tails = memory.ring_words(reader).tail;
        u32 ends[each], sum = 0;
        // Relaxed, at gpu scope: pairs with `announce`.
#pragma unroll
        for (u32 i = 0; i < each; i++) ends[i] = load_relaxed_gpu(tails + (own + i < sources ? wrapped(first + own + i) : 0));
#pragma unroll
        for (u32 i = 0; i < each; i++) {
            // A reader that watches a slot may be ahead of its tail.
            const u32 source = own + i < sources ? wrapped(first + own + i) : 0;
            const i32 waiting = (i32)(ends[i] - (u32)intake_shared.head[source]);
            ends[i] = sum += (own + i < sources) & (waiting > 0) & (held == no_source || source != held) ? waiting : 0;
        }
        u32 upto = sum;
#pragma unroll
        for (u32 apart = 1; apart < lanes; apart *= 2) {
            const u32 before = shuffle(upto, lane >= apart ? lane - apart : lane);
            if (lane >= apart) upto += before;
        }
#pragma unroll
        for (u32 i = 0; i < each; i++) {
            if (own + i < sources) intake_shared.end[own + i] = upto - sum + ends[i];
        }
        if (lane == 0) intake_shared.first = first;
    }

    // Finds a message by its number in the line.
    RH_MEMBER Origin locate(u32 number) const {
        u32 position = 0, before = 0;
#pragma unroll
        for (u32 step = 1u << bits_below(sources); step > 0; step /= 2) {
            const u32 end = position + step < sources ? intake_shared.end[position + step - 1] : ~0u;
            before = end <= number ? end : before;
            position += end <= number ? step : 0;
        }
        const u32 source = wrapped(intake_shared.first + position);
        const Ring ring = memory.ring(reader, source);
        const u64 index = intake_shared.head[source] + (number - before);
        return Origin{ring.slot(index), ring.lap(index)};
    }

    // Loads the first flits of a message of the line. They come promptly, because a writer does not wait after it has announced.
    RH_MEMBER Flits load(u32 number) const {
        const Origin origin = locate(number);
        Flits flits;
        for (flits.load(origin.slot); RH_RARELY(!flits.has_arrived(origin.lap)); flits.load(origin.slot)) pause(20);
        return flits;
    }

    // Reads a message of the line, from flit `from` on. Words after its payload are left unchanged.
    RH_MEMBER void read(u32 number, u32 from, Message& message) const {
        const Origin origin = locate(number);
        for (u32 i = from; i < 3 || i < flits_of(message.header.len); i++) {
            unpack(message.word, i, await_flit_gpu(origin.slot + i, origin.lap));
        }
    }

    // Returns slots to a writer, if they are a quarter of its ring. A barrier lies between their loads and this.
    RH_MEMBER void give_back(u32 source) const {
        const Ring ring = memory.ring(reader, source);
        const u32 head = (u32)intake_shared.head[source];
        if (!RH_RARELY(4 * (head - intake_shared.returned[source]) >= ring.slots())) return;
        intake_shared.returned[source] = head;
        // Release, at gpu scope: pairs with the acquire in `Outlet::refresh`. It is cumulative over the barrier.
        store_release_gpu(ring.head, head);
    }

    // Returns how many messages of a source are behind the first `count` of the line.
    RH_FN_MEMBER u32 left_of(u32 source, u32 count) {
        const u32 position = wrapped(source + sources - intake_shared.first);
        const u32 from = start(position) < count ? count : start(position), end = intake_shared.end[position];
        return end > from ? end - from : 0;
    }

    // Takes the first `count` messages of the line out of their rings. All threads of the group call it, between barriers. The last
    // ones work, because the first has other things to do.
    template <class Group>
    RH_MEMBER void take(u32 count) const {
        for (u32 position = Group::size - 1 - thread_index(); position < sources; position += Group::size) {
            const u32 from = start(position), end = intake_shared.end[position];
            if (from >= count || from == end) continue;
            const u32 source = wrapped(intake_shared.first + position);
            intake_shared.head[source] += (end < count ? end : count) - from;
            if (end >= count) intake_shared.next_first = wrapped(source + 1);
            give_back(source);
        }
    }
};

}  // namespace rh
#endif
