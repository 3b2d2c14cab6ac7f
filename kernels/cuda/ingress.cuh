// An ingress block moves messages from the host's ring into the rings of its workers, in order. A message that its worker has no
// room for stays in the host's ring, with all behind it.
#ifndef RH_INGRESS
#define RH_INGRESS

namespace rh {

// How many slots a poll loads while few messages come.
static constexpr u32 reach_min = moved_max < 4 ? moved_max : 4;

// Sets how much this ring pair's workers may get. All threads call it, between barriers.
RH_FN void set_limits(const Memory& memory, u32 ring_pair) {
    for (u32 to = ring_pair + thread_index() * shape::ring_pairs; to < shape::workers; to += shape::threads * shape::ring_pairs) {
        // Relaxed, at gpu scope, all: approximate levels are enough.
        const u32 level = load_relaxed_gpu(&memory.counters(to).level);
        const u64 held = load_relaxed_gpu(&memory.counters(to).spilled_now);
        const bool throttled = load_relaxed_gpu(&memory.noted(to).throttled) != 0;
        const bool asks = (load_relaxed_gpu(&memory.control().wishes.word) & wish::ask) != 0;
        Outlet& outlet = outlets[to];
        const Ring ring = memory.ring(to, ingress_source);
        outlet.limit = (u32)outlet.head + ring.slots();
        if (4 * (u32)outlet.room() <= 3 * ring.slots()) outlet.refresh(ring);
        // Messages between actors have priority over new ones, unless the node itself is asking an actor something: a worker
        // that keeps itself busy has no other room for that.
        const u32 mark = level + (throttled ? shape::low_water : shape::high_water);
        if (!asks && (i32)(mark - outlet.limit) < 0) outlet.limit = mark;
        // A worker that has spilled half as many messages as it can gets nothing new.
        if (held >= shape::entries / 2) outlet.limit = outlet.tail;
    }
}

// Returns whether the staged flits that belong to a message have arrived. The host stores no others.
RH_FN bool has_arrived_from_host(const Flits& flits, u32 lap) {
    u32 stale = 0;
#pragma unroll
    for (u32 i = 0; i < staged_flits; i++) {
        stale |= i < 3 || len_of(flits.flit) > 12 * i - header_bytes ? flits.flit[i].word[3] ^ lap : 0;
    }
    return stale == 0;
}

// The slot that a message has got, and how many messages its thread announces.
struct Admission {
    u64 index;
    u32 announces;
};

// Gives slots to a warp's messages, up to the first that is missing or finds no room. Returns how many got one. All threads of the
// warp call it; `to` is ~0 for those without a message.
RH_FN u32 admit_in_order(u32 to, Admission& admission) {
    const u32 peers = match(to), rank = ones(peers & lanes_before());
    const Outlet outlet = to == ~0u ? Outlet{} : outlets[to];
    const u32 fit = ballot(outlet.room() > (i32)rank), admitted = fit & ~(fit + 1);
    sync_warp();
    admission = Admission{outlet.index_of(outlet.tail + rank), rank == 0 ? ones(peers & admitted) : 0};
    if (admission.announces != 0) outlets[to].tail = outlet.tail + admission.announces;
    return ones(admitted);
}

// Stores this thread's message into a worker's ring. `from` is its slot in the host's ring.
RH_FN void pass_on(const Ring& ring, const Admission& admission, const Flits& flits, const Flit* from, u32 from_lap) {
    Flit* const slot = ring.slot(admission.index);
    const u32 lap = ring.lap(admission.index);
    flits.store(slot, lap);
    for (u32 i = staged_flits; i < flits_of(len_of(flits.flit)); i++) {
        // Relaxed, at both scopes: as for the first flits.
        Flit flit = load_flit_sys(from + i);
        for (; flit.word[3] != from_lap; flit = load_flit_sys(from + i)) pause(100);
        store_flit_gpu(slot + i, with_lap(flit, lap));
    }
    if (admission.announces != 0) announce(ring, admission.announces);
}

RH_OUTLINE void run_ingress(Memory memory, IoShared& shared, u32 ring_pair) {
    const u32 me = thread_index();
    u64* const consumed = memory.host_worker(ring_pair, segment::worker::ingress + segment::ingress::consumed);
    u64* const begun = memory.host_worker(ring_pair, segment::worker::ingress + segment::ingress::begun);
    u64* const polls = &memory.ingress_polls(ring_pair);
    // The messages that a previous host had begun were lost with it. Only the device's side writes this word.
    u64 head = load_relaxed_sys(begun), empty = shape::returns ? load_relaxed_gpu(polls) >> 1 : 0;
    u32 cuts = shape::returns ? bookmark.cuts : 0;
    if (me == 0) {
        store_relaxed_sys(consumed, head);
        shared.word = 0;
    }
    for (u32 to = me; to < outlet_count && !is_resumed(memory); to += shape::threads) outlets[to] = Outlet{};
    if (memory.control().keeps != 0 && !feed_workers(memory, shared.stream.part, ring_pair)) return;
    if (Stages::are_unfinished() && !note_taken(memory, shared.stream.part, ring_pair, cuts, head)) return;
    for (u32 rounds = 0, count = 0, reach = reach_min;;) {
        sync_block();
        Flit loaded[staged_flits];
        // Relaxed, at sys scope: pairs with the stores of `flit.rs`. A flit proves its own arrival.
        each_own_flit(reach, [&](u32 turn, u32 place, u32 flit) {
            loaded[turn] = load_flit_sys(memory.ingress_slot(ring_pair, head + place) + flit);
        });
        // All this overlaps with the trip over PCIe.
        set_limits(memory, ring_pair);
        if (me == shape::threads - 1) {
            // Release, at gpu scope: pairs with the acquire in `is_ingress_empty`, which then sees the tails of all that was passed
            // on. Relaxed is enough to retract that.
            if (rounds > 0 && shared.word == 0) store_release_gpu(polls, ++empty << 1 | 1);
            else store_relaxed_gpu(polls, empty << 1);
            // Release, at sys scope: pairs with the acquire in `Producer::room` of `ring.rs`; our loads of the slots are done.
            if (count > 0) store_release_sys(consumed, head);
            look_for_wishes(memory, shared, cuts);
        }
        each_own_flit(reach, [&](u32 turn, u32 place, u32 flit) { staged.slot[place][flit] = loaded[turn]; });
        sync_block();
        Flits flits;
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) flits.flit[i] = staged.slot[me < reach ? me : 0][i];
        count = 0;
        if (RH_RARELY((shared.cut | shared.over) != 0)) {
            if (shared.cut == 0) return;
            cuts = shared.cut;
            if (!note_taken(memory, shared.stream.part, ring_pair, cuts, head)) return;
            rounds = 0;
            continue;
        }

        const u32 lap = lap_of(head + me, shape::ingress_slots), owner = memory.owner(flits.unpacked().header.to_key);
        const bool found = (me < reach) & has_arrived_from_host(flits, lap);
        // Whether the poll has found anything.
        if (me == 0) shared.word = found;
        // The node sends a message only to the ring pair of its worker.
        const u32 to = !found ? ~0u : (owner < shape::workers) & (owner % shape::ring_pairs == ring_pair) ? owner : ring_pair;
        // One warp after the other, so that an earlier message has its slot before a later one.
        Admission admission{};
        for (u32 turn = 0; count == turn * warp_threads && count < reach; count += shared.words[turn++]) {
            if (warp_index() == turn) {
                const u32 admitted = admit_in_order(to, admission);
                if (warp_lane_index() == 0) shared.words[turn] = admitted;
                // Relaxed, at sys scope: the node reads it only after this device's host has died.
                if (warp_lane_index() == 0 && admitted > 0) store_relaxed_sys(begun, head + count + admitted);
            }
            sync_block();
        }
        if (me < count) pass_on(memory.ring(to, ingress_source), admission, flits, memory.ingress_slot(ring_pair, head + me), lap);
        head += count;
        reach = count == reach || 2 * count > moved_max ? moved_max : 2 * count > reach_min ? 2 * count : reach_min;
        rounds = count > 0 ? 0 : rounds + (rounds < 1000000);
        rest(rounds);
    }
}

}  // namespace rh
#endif
