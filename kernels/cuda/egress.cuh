// An egress block moves the replies and outbound messages of its workers into the host's ring, and sends their cuts.
#ifndef RH_EGRESS
#define RH_EGRESS

namespace rh {

// Returns whether a slot of the host's ring holds a whole message, like `present` of `flit.rs`.
RH_FN bool holds_whole(const Flit* slot, u32 lap) {
    const Flit first = load_flit_sys(slot);
    if (first.word[3] != lap) return false;
    const u32 count = flits_of(first.word[0] & 0xffffu);
    for (u32 i = 1; i < count && i < slot_flits; i++) {
        if (load_flit_sys(slot + i).word[3] != lap) return false;
    }
    return count <= slot_flits;
}

// The most messages that an egress block of any device stores at once.
static constexpr u32 unfinished_max = 128;
static_assert(moved_max <= unfinished_max, "all unfinished messages are found");

// Returns the index at which the host's ring continues: after the last message that the previous device has published, as in
// `Producer::attach`. All threads call it.
RH_OUTLINE u64 find_tail(Memory memory, u32 ring_pair, const u64* consumed) {
    u64 tail = load_relaxed_sys(consumed);
    const u64 free_from = tail + shape::host_egress_slots;
    while (tail < free_from && holds_whole(memory.egress_slot(ring_pair, tail), lap_of(tail, shape::host_egress_slots))) tail++;
    // A device that died may have stored flits of its last batch behind a message that it did not finish. They are lost with it.
    for (u64 index = tail + thread_index(); index < free_from && index < tail + unfinished_max; index += shape::threads) {
        Flit* const slot = memory.egress_slot(ring_pair, index);
        const u32 lap = lap_of(index, shape::host_egress_slots);
        for (u32 i = 0; i < slot_flits; i++) {
            if (load_flit_sys(slot + i).word[3] == lap) store_flit_sys(slot + i, Flit{{0, 0, 0, lap - 1}});
        }
    }
    // Release, at sys scope: pairs with the acquires in `flit.rs`. A node that sees a new flit of a slot sees no old one.
    fence_sys();
    return tail;
}

// Stores the first `count` messages of the line into the host's ring, from index `tail` on. All threads call it.
RH_FN void carry_out(const Intake<egress_sources>& intake, u32 ring_pair, u64 tail, u32 count) {
    // Relaxed, at sys scope: each flit proves its own arrival to `flit.rs`.
    const auto store = [&](u32 place, u32 number, const Flit& flit) {
        Flit* const slot = intake.memory.egress_slot(ring_pair, tail + place);
        store_flit_sys(slot + number, with_lap(flit, lap_of(tail + place, shape::host_egress_slots)));
    };
    const u32 me = thread_index();
    if (me < count) {
        const Flits flits = intake.load(me);
#pragma unroll
        for (u32 i = 0; i < staged_flits; i++) staged.slot[me][i] = flits.flit[i];
        if (RH_RARELY(!flits.is_whole())) {
            const Origin origin = intake.locate(me);
            for (u32 i = staged_flits; i < flits_of(len_of(flits.flit)); i++) {
                store(me, i, await_flit_gpu(origin.slot + i, origin.lap));
            }
        }
    }
    sync_block();
    each_own_flit(count, [&](u32, u32 place, u32 flit) {
        if (flit < flits_of(len_of(staged.slot[place]))) store(place, flit, staged.slot[place][flit]);
    });
    sync_block();
}

// Stores lone messages into the host's ring as they come, from index `tail` on, `room` at most. Returns how many, when there is a
// pause or a batch is better. All threads of the first warp call it.
RH_FN u32 carry_lone(const Intake<egress_sources>& intake, Lookout<egress_sources>& lookout, u32 ring_pair, u64 tail, u32 room,
                     u32 rounds) {
    for (u32 count = 0;;) {
        Flit* const slot = intake.memory.egress_slot(ring_pair, tail + count);
        const u32 lap = lap_of(tail + count, shape::host_egress_slots);
        const Sighting seen = lookout.poll(intake, count == 0 && rounds >= rest_after ? 1 : polls_max);
        // Relaxed, at sys scope: as in `carry_out`.
        if (seen.is_mine()) {
#pragma unroll
            for (u32 i = 0; i < staged_flits; i++) store_flit_sys(slot + i, with_lap(seen.flits.flit[i], lap));
        }
        if (seen.ready != 0) lookout.take(intake, seen);
        count += seen.ready != 0;
        const bool is_quiet = (seen.ready | ballot(seen.waiting != 0)) == 0;
        sync_warp();
        if (!lookout.keeps_up(seen) | is_quiet | (count == room)) return count;
    }
}

// Continues the host's ring at `tail`, until the block must return. Returns the new tail.
RH_FN u64 carry_all(const Intake<egress_sources>& intake, IoShared& shared, u32 ring_pair, const u64* consumed, u64 tail) {
    const Memory& memory = intake.memory;
    const bool is_last = thread_index() == shape::threads - 1;
    Stream& stream = shared.stream;
    if (Stages::are_unfinished() && !begin_stream(memory, stream, ring_pair, stream.cut, tail)) return tail;
    Lookout<egress_sources> lookout{};
    // Relaxed, at gpu scope: this block is the only writer.
    for (u32 rounds = 0, carried = shape::returns ? load_relaxed_gpu(&memory.carried(ring_pair)) : 0, room = 0;;) {
        sync_block();
        if (is_last) look_for_wishes(memory, shared, stream.cut);
        if (warp_index() == 0) intake.look(intake_shared.next_first);
        sync_block();
        if (const u32 cut = shared.cut) {
            if (!begin_stream(memory, stream, ring_pair, cut, tail)) return tail;
            continue;
        }
        if (stream.open != 0 && stream_up(memory, stream, ring_pair)) rounds = 0;
        u32 count = intake.total() < moved_max ? intake.total() : moved_max;
        if (RH_RARELY(room < count)) {
            // Acquire, at sys scope: pairs with the release in `Consumer::publish` of `ring.rs`; the node is done with the slots
            // that we store to. The load is a trip over PCIe, so it is made only if there may be too little room.
            if (is_last) shared.word = shape::host_egress_slots - (u32)(tail - load_acquire_sys(consumed));
            sync_block();
            room = shared.word;
            count = count < room ? count : room;
        }
        if (count > 0) {
            carry_out(intake, ring_pair, tail, count);
            intake.take<BlockGroup>(count);
        } else if (shared.over != 0) {
            return tail;
        } else if (stream.open == 0 && room > 0) {
            sync_block();
            const u32 most = room < polls_max ? room : polls_max;
            if (warp_index() == 0) count = carry_lone(intake, lookout, ring_pair, tail, most, rounds);
            if (thread_index() == 0) shared.word = count;
            sync_block();
            count = shared.word;
        }
        tail += count;
        room -= count;
        // Release, at gpu scope: pairs with the acquire in `leaving`; the messages are in the host's ring.
        if (is_last && count > 0) store_release_gpu(&memory.carried(ring_pair), carried += count);
        rounds = count > 0 ? 0 : rounds + (rounds < 1000000);
        rest(rounds);
    }
}

RH_OUTLINE void run_egress(Memory memory, IoShared& shared, u32 ring_pair) {
    const Intake<egress_sources> intake{memory, shape::workers + ring_pair};
    const u64* const consumed = memory.host_worker(ring_pair, segment::worker::egress_consumed);
    u64 tail = is_resumed(memory) ? bookmark.tail : find_tail(memory, ring_pair, consumed);
    if (!is_resumed(memory)) {
        intake.set_up();
        if (thread_index() == 0) shared.stream.cut = shared.stream.open = shared.stream.part.at = 0;
    }
    tail = carry_all(intake, shared, ring_pair, consumed, tail);
    if (shape::returns && thread_index() == 0) bookmark.tail = tail;
}

}  // namespace rh
#endif
