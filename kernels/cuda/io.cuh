// The blocks that communicate with the host: an ingress and an egress block for each ring pair of the segment, and one control
// block. They access host memory at sys scope. Workers touch it only in `say_hand` and `write_trace`.
#ifndef RH_IO
#define RH_IO

namespace rh {

struct IoShared {
    u32 words[warps];
    u32 word;
    // The cut that the block must take part in now, or 0, and whether the block must return.
    u32 cut;
    u32 over;
    // A warp of the ingress block is holding messages back, so all later warps must too.
    u32 held;
    u64 room;
    Stream stream;
};

// Sets `shared.cut` and `shared.over`, which are read between two barriers. Runs on the first thread.
RH_FN void look_for_wishes(const Memory& memory, IoShared& shared, u32 done) {
    // Relaxed, at gpu scope, as in `is_over`: `cut_due` provides the ordering.
    const u32 wishes = load_relaxed_gpu(&memory.control().wishes.word);
    shared.cut = cut_due(memory, wishes, done);
    shared.over = (wishes & (wish::end | wish::leave)) != 0;
}

// Returns whether this block must return.
RH_FN bool is_over(const Memory& memory) {
    // Relaxed, at gpu scope: the flags are never cleared, and nothing is published with them.
    return (load_relaxed_gpu(&memory.control().wishes.word) & (wish::end | wish::leave)) != 0;
}

// Puts a warp's waiting messages into their inboxes. Returns whether this thread's message no longer waits: a cut, or the end,
// may come before there is a credit for it. All threads of the warp call it.
RH_FN bool pass_on(const Memory& memory, const Message& message, u32 destination, bool waits, u32 cuts) {
    // Set if the node itself is asking an actor something. An inbox that its own worker keeps full has no other room for that.
    bool asks = false;
    while (ballot(waits) != 0) {
        const u32 peers = match(waits ? destination : ~0u), leader = lowest(peers);
        const u32 rank = ones(peers & ((1u << warp_lane_index()) - 1u));
        u32 granted = 0;
        u64 ticket = 0;
        if (waits && warp_lane_index() == leader) {
            Inbox& inbox = memory.inbox(destination);
            // The last part of an inbox is reserved for messages between actors, which have priority over new ones. A worker that
            // has spilled half as many messages as it can gets nothing new. Relaxed, at gpu scope: an approximate count is
            // enough.
            const u64 held = load_relaxed_gpu(&memory.counters(destination).spilled_now);
            const bool throttled = load_relaxed_gpu(&memory.noted(destination).throttled) != 0;
            const u32 floor = asks ? 0 : shape::inbox_slots - (throttled ? shape::low_water : shape::high_water);
            const bool has_room = may_take(inbox, floor);
            if (held < shape::entries / 2 && has_room) granted = take_credits(inbox, ones(peers), floor);
            if (granted > 0) {
                // Counted before the message can run, so that no worker finishes more than was begun.
                add_relaxed_gpu(&memory.counters(destination).accepted.word, granted);
                ticket = take_tickets(inbox, granted);
            }
        }
        granted = shuffle(granted, leader);
        ticket = shuffle(ticket, leader);
        if (waits && rank < granted) {
            write(memory, destination, ticket + rank, message.word, message.header.len);
            waits = false;
        }
        if (ballot(waits) != 0) {
            // Relaxed, at gpu scope: as in `is_over`. `cut_due` provides its own ordering.
            const u32 wishes = load_relaxed_gpu(&memory.control().wishes.word);
            if (ballot((wishes & (wish::end | wish::leave)) != 0 || cut_due(memory, wishes, cuts) != 0) != 0) break;
            asks = (wishes & wish::ask) != 0;
            pause(200);
        }
    }
    return !waits;
}

// Moves messages from the host's ring into the workers' inboxes, in order.
RH_OUTLINE void run_ingress(const Memory& memory, IoShared& shared, u32 ring_pair) {
    u64* const consumed = memory.host_worker(ring_pair, segment::worker::ingress + segment::ingress::consumed);
    u64* const begun = memory.host_worker(ring_pair, segment::worker::ingress + segment::ingress::begun);
    u64* const polls = &memory.ingress_polls(ring_pair);
    // The messages that a previous host had begun were lost with it. Only the device's side writes this word.
    u64 head = load_relaxed_sys(begun), empty = 0;
    if (thread_index() == 0) store_relaxed_sys(consumed, head);
    if (memory.control().keeps != 0 && !feed_workers(memory, shared.stream.part, ring_pair)) return;
    u32 cuts = 0;
    for (u32 rounds = 0;;) {
        const Flit* slot = memory.ingress_slot(ring_pair, head + thread_index());
        const u32 lap = lap_of(head + thread_index(), shape::ingress_slots);
        // Relaxed, at sys scope: pairs with the stores of `flit.rs`. A flit proves its own arrival.
        const Flit first = load_flit_sys(slot);
        // This overlaps with the load above.
        if (thread_index() == 0) look_for_wishes(memory, shared, cuts);
        const u32 count = leading<BlockGroup>(first.word[3] == lap, shared.words);
        if (const u32 cut = shared.cut) {
            if (!leave_in_hand(memory, shared.stream.part, ring_pair, cut, head, nullptr)) return;
            cuts = cut;
            rounds = 0;
            continue;
        }
        if (count == 0) {
            empty++;
            // Relaxed, at gpu scope: the control block counts empty polls at shutdown, and nothing is published with them.
            if (thread_index() == 0) store_relaxed_gpu(polls, empty << 1 | 1);
            const bool over = shared.over != 0;
            sync_block();
            if (over) return;
            rest(++rounds);
            continue;
        }
        rounds = 0;
        if (thread_index() == 0) {
            store_relaxed_gpu(polls, empty << 1);
            // Relaxed, at sys scope: the node reads it only after this device's host has died. The store overlaps with loading
            // the messages.
            store_relaxed_sys(begun, head + count);
        }
        Message message;
        u32 destination = ~0u;
        if (thread_index() < count) {
            gather_flits(message, lap, 100, [&](u32 number) { return load_flit_sys(slot + number); });
            const u16 owner = memory.owner(message.header.to_key);
            // The node never sends a message here for a shard that is elsewhere.
            destination = owner < shape::workers ? owner : 0;
        }
        for (bool waits = destination != ~0u;;) {
            if (thread_index() == 0) shared.held = 0;
            sync_block();
            // One warp after the other, so that an earlier message has its ticket before a later one of the same pair.
            for (u32 turn = 0; turn * warp_threads < count; turn++) {
                if (warp_index() == turn && shared.held == 0) {
                    waits = !pass_on(memory, message, destination, waits, cuts);
                    if (ballot(waits) != 0 && warp_lane_index() == 0) shared.held = 1;
                }
                sync_block();
            }
            if (shared.held == 0) break;
            if (thread_index() == 0) look_for_wishes(memory, shared, cuts);
            if (any<BlockGroup>(thread_index() == 0 && is_over(memory), &shared.word)) return;
            if (const u32 cut = shared.cut) {
                if (!leave_in_hand(memory, shared.stream.part, ring_pair, cut, head + count, waits ? slot : nullptr)) return;
                cuts = cut;
            }
        }
        head += count;
        // Release, at sys scope: pairs with the acquire in `Producer::room` of `ring.rs`; our loads of the slots are done.
        if (thread_index() == 0) store_release_sys(consumed, head);
    }
}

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

// Moves the workers' replies and outbound messages into the host's ring.
RH_OUTLINE void run_egress(const Memory& memory, IoShared& shared, u32 ring_pair) {
    const u32 reader = shape::workers + ring_pair;
    u64* const consumed = memory.host_worker(ring_pair, segment::worker::egress_consumed);
    Inbox& inbox = memory.inbox(reader);
    u64 head = 0;
    // The host's ring continues where the previous device left it, after the last published message, as in `Producer::attach`.
    u64 tail = load_relaxed_sys(consumed);
    const u64 free_from = tail + shape::host_egress_slots;
    while (tail < free_from && holds_whole(memory.egress_slot(ring_pair, tail), lap_of(tail, shape::host_egress_slots))) tail++;
    // A device that died may have published messages after one that it did not publish. They are lost with it.
    const u64 mine = tail + thread_index();
    if (mine < free_from) {
        Flit* slot = memory.egress_slot(ring_pair, mine);
        const u32 lap = lap_of(mine, shape::host_egress_slots);
        if (load_flit_sys(slot).word[3] == lap) store_flit_sys(slot, Flit{{0, 0, 0, lap - 1}});
    }
    Stream& stream = shared.stream;
    if (thread_index() == 0) stream.cut = stream.open = stream.part.at = 0;
    sync_block();
    // How far the node had consumed at the last check. Only the first thread uses it.
    u64 taken = tail - shape::host_egress_slots;
    for (u32 rounds = 0;;) {
        const bool is_ready = ready(memory, reader, head + thread_index());
        if (thread_index() == 0) look_for_wishes(memory, shared, stream.cut);
        u32 count = leading<BlockGroup>(is_ready, shared.words);
        if (const u32 cut = shared.cut) {
            if (!begin_stream(memory, stream, ring_pair, cut, head, tail)) return;
            continue;
        }
        if (stream.open != 0 && stream_up(memory, stream, ring_pair)) rounds = 0;
        if (count > 0) {
            if (thread_index() == 0) {
                // Acquire, at sys scope: pairs with the release in `Consumer::publish` of `ring.rs`; the node is done with the
                // slots that we store to. The load is a trip over PCIe, so it is made only if there may be too little room.
                if (shape::host_egress_slots - (tail - taken) < count) taken = load_acquire_sys(consumed);
                shared.room = shape::host_egress_slots - (tail - taken);
            }
            sync_block();
            if (count > shared.room) count = (u32)shared.room;
            sync_block();
        }
        if (count == 0) {
            const bool over = shared.over != 0;
            sync_block();
            if (over) return;
            rest(++rounds);
            continue;
        }
        rounds = 0;
        if (thread_index() < count) {
            Message message;
            read(memory, reader, head + thread_index(), message);
            Flit* slot = memory.egress_slot(ring_pair, tail + thread_index());
            const u32 lap = lap_of(tail + thread_index(), shape::host_egress_slots);
            // Relaxed, at sys scope: each flit proves its own arrival to `flit.rs`. The first flit is stored last, because the
            // node polls it, and then finds that the others have arrived or are about to.
            for (u32 i = flits_of(message.header.len); i > 0; i--) {
                store_flit_sys(slot + i - 1, pack(message.word, i - 1, lap));
            }
        }
        sync_block();
        head += count;
        tail += count;
        if (thread_index() == 0) give_credits(inbox, count);
    }
}

// The totals of one pass over the workers' counters. If two passes are equal and every worker is idle, nothing was in flight
// between them.
struct Sums {
    u64 begun;
    u64 finished;
    u64 idle;
    u64 ended;
};

// Reports to the host one actor that each worker is running. Each warp covers different workers.
RH_OUTLINE void carry_hands(Memory memory) {
    for (u32 worker = warp_index(); worker < shape::workers; worker += warps) {
        u64 type = 0, key = 0, hlc = 0, hash = 0;
        for (u32 thread = warp_lane_index(); thread < shape::threads && type == 0; thread += warp_threads) {
            const Hand& hand = memory.hand(worker, thread);
            type = load_relaxed_gpu(&hand.type);
            key = load_relaxed_gpu(&hand.key);
            hlc = load_relaxed_gpu(&hand.hlc);
            hash = load_relaxed_gpu(&hand.hash);
        }
        const u32 found = ballot(type != 0);
        if (warp_lane_index() != (found == 0 ? 0 : lowest(found))) continue;
        // There is none between two batches.
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hlc), found == 0 ? 0 : hlc);
        if (found == 0) continue;
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hash), hash);
        store_relaxed_sys(memory.told<u32>(worker, segment::telemetry::hand_type), (u32)type);
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_key), key);
    }
}

// Copies the tenants' usage to the host, and their quotas from the host.
RH_OUTLINE void carry_tenants(Memory memory) {
    u64* const there = memory.host<u64>(shape::segment_tenants + segment::tenants::of);
    u64* const here = &memory.tenant(0).actors;
    // Relaxed, at both scopes: the words publish nothing else.
    for (u32 word = thread_index(); word < segment::tenants_max * sizeof(OfTenant) / 8; word += shape::threads) {
        if (word % 4 < 2) store_relaxed_sys(there + word, load_relaxed_gpu(here + word));
        else store_relaxed_gpu(here + word, load_relaxed_sys(there + word));
    }
}

// Copies the counters to the host. Each thread covers different workers.
RH_OUTLINE void carry(Memory memory, bool last) {
    namespace told = segment::telemetry;
    const u64 now_us = (nanoseconds() + load_relaxed_gpu(&memory.control().epoch_offset_ns.word)) / 1000;
    for (u32 worker = thread_index(); worker < shape::workers; worker += shape::threads) {
        const Counters& counters = memory.counters(worker);
        const auto tell = [&](u64 offset, u64 value) { store_relaxed_sys(memory.told<u64>(worker, offset), value); };
        // Acquire, at gpu scope: pairs with the release in `publish`. The rest is relaxed: the counts are for monitoring, and for
        // the node's check that the device is quiet, which reads them twice.
        const bool idle = load_acquire_gpu(&counters.idle) != 0;
        const u64 progress = load_relaxed_gpu(&counters.progress.word);
        // Any progress counts as a heartbeat: a step, or a message within a step.
        const u64 beat = load_relaxed_gpu(&counters.steps) + progress;
        Noted& noted = memory.noted(worker);
        if (beat != noted.beat || idle) {
            tell(told::beat_us, now_us);
            noted.beat = beat;
        }
        const u64 finished = load_relaxed_gpu(&counters.finished);
        tell(told::accepted, load_relaxed_gpu(&counters.accepted.word));
        tell(told::sent, load_relaxed_gpu(&counters.sent));
        tell(told::faults, load_relaxed_gpu(&counters.faults));
        tell(told::dead, load_relaxed_gpu(&counters.dead));
        tell(told::replies, load_relaxed_gpu(&counters.replies));
        tell(told::replies_unasked, load_relaxed_gpu(&counters.replies_unasked));
        tell(told::actors, load_relaxed_gpu(&counters.actors));
        tell(told::created, load_relaxed_gpu(&counters.created));
        tell(told::stopped, load_relaxed_gpu(&counters.stopped));
        const u64 queued = load_relaxed_gpu(&counters.queued);
        tell(told::queued, queued);
        const bool throttled = noted.throttled != 0 ? queued > shape::low_water : queued >= shape::high_water;
        if (throttled != (noted.throttled != 0)) {
            // Relaxed, at gpu scope: an approximate level is enough.
            store_relaxed_gpu(&noted.throttled, (u32)throttled);
            add_relaxed_gpu(&memory.control().throttled.word, throttled ? 1ull : ~0ull);
            noted.throttles += throttled;
            tell(told::throttled, throttled);
            tell(told::throttles, noted.throttles);
        }
        tell(told::spilled, load_relaxed_gpu(&counters.spilled));
        tell(told::spilled_now, load_relaxed_gpu(&counters.spilled_now));
        tell(told::timers, load_relaxed_gpu(&counters.timers));
        tell(told::table_bytes, load_relaxed_gpu(&counters.table_bytes));
        tell(told::away_waiting, load_relaxed_gpu(&counters.away_waiting));
        tell(told::busy_ns, load_relaxed_gpu(&counters.busy_us) * 1000);
        tell(told::clock_us, load_relaxed_gpu(&counters.clock_us));
        tell(told::from_future, load_relaxed_gpu(&counters.from_future));
        tell(told::finished, finished);
        tell(told::finished_published, finished);
        u64 free_bytes = 0;
        for (u32 type = 0; type < shape::types; type++) {
            const u64 free = load_relaxed_gpu(&Table{memory, worker}.slab(type).free);
            with_type(type, [&](auto tag) { free_bytes += free * slot_bytes_of<typename decltype(tag)::Actor>(); });
            const TypeCounts& counts = memory.type_counts(worker, type);
            const u64 at = shape::segment_types + worker * shape::segment_types_bytes + type * segment::type_counts::bytes;
            store_relaxed_sys(memory.host<u64>(at + segment::type_counts::actors), load_relaxed_gpu(&counts.actors));
            store_relaxed_sys(memory.host<u64>(at + segment::type_counts::handled), load_relaxed_gpu(&counts.handled));
            store_relaxed_sys(memory.host<u64>(at + segment::type_counts::faults), load_relaxed_gpu(&counts.faults));
            store_relaxed_sys(memory.host<u64>(at + segment::type_counts::busy_ns), load_relaxed_gpu(&counts.busy_ns));
        }
        tell(told::free_bytes, free_bytes);
        // `Pulse`: idle 1, busy 2, stopped 3. Release, at sys scope: pairs with the acquire in `Link::read_worker`.
        store_release_sys(memory.told<u32>(worker, told::pulse), last ? 3u : idle ? 1u : 2u);
    }
    if (memory.control().has_tenants) carry_tenants(memory);
    const u64* const timings = reinterpret_cast<const u64*>(&memory.timings());
    for (u32 word = thread_index(); word < sizeof(Timings) / 8; word += shape::threads) {
        store_relaxed_sys(memory.host_worker(0, segment::worker::timings) + word, load_relaxed_gpu(timings + word));
    }
}

// Sums the workers' counters. Runs on the first thread.
RH_FN Sums sum(const Memory& memory) {
    Sums sums{0, 0, 0, 0};
    for (u32 worker = 0; worker < shape::workers; worker++) {
        const Counters& counters = memory.counters(worker);
        // Loaded first, so that the sums include what a worker sent before it gave up its timers.
        sums.ended += load_acquire_gpu(&counters.ended);
        sums.idle += load_acquire_gpu(&counters.idle);
        sums.finished += load_relaxed_gpu(&counters.finished);
        sums.begun += load_relaxed_gpu(&counters.accepted.word) + load_relaxed_gpu(&counters.sent);
    }
    return sums;
}

// Returns whether nothing is in flight: no message is in a ring, an inbox, a spill list or a handler. `polls` counts an ingress
// block's empty polls. Each block must have had two since `since`.
RH_FN bool nothing_under_way(const Memory& memory, const u64* since) {
    const Sums first = sum(memory);
    for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
        const u64 polls = load_relaxed_gpu(&memory.ingress_polls(ring_pair));
        if ((polls & 1) == 0 || (polls >> 1) < since[ring_pair] + 2) return false;
    }
    const Sums second = sum(memory);
    return first.idle == shape::workers && second.idle == shape::workers && first.begun == first.finished &&
           first.begun == second.begun && first.finished == second.finished;
}

// Returns how many messages have left their workers and are not in the host's rings yet.
RH_FN u64 leaving(const Memory& memory) {
    u64 count = 0;
    for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
        // Acquire, at gpu scope: pairs with the release in `give_credits`; what was copied before it is in the host's ring.
        count += shape::egress_slots - load_acquire_gpu(&memory.inbox(shape::workers + ring_pair).credits.word);
    }
    return count;
}

// The host's mapping from this device's clock to its own: `ClockLine` of `kernels/src/segment/words.rs`.
struct Mapping {
    u64 version;
    u64 reference_ns;
    u64 offset_ns;
    i64 rate_ppb;
    u64 floor_ns;
};

// Gives the host the device's time on request, and gives the device the host's time. Returns whether the device may use its
// clock. Runs on the first thread of the control block.
RH_FN bool keep_time(const Memory& memory, Mapping& mapping, u64& answered, bool may) {
    const auto word = [&](u64 offset) { return memory.host<u64>(shape::segment_clock + offset); };
    // Acquire, at sys scope: pairs with the release in `ClockHost::step`. The clock is read after the request is seen.
    const u64 request = load_acquire_sys(word(segment::clock::request));
    if (request != answered) {
        answered = request;
        store_relaxed_sys(word(segment::clock::device_ns), nanoseconds());
        // Release, at sys scope: pairs with the acquire in `ClockHost::reply`. A host that sees the reply also sees the time.
        store_release_sys(word(segment::clock::reply), request);
    }
    // Acquire, at sys scope: pairs with the last store of `ClockLine::publish`, so the loads below see the mapping with which a
    // paused device resumes. While paused, the device adopts no mapping, because the published one is wrong.
    if (load_acquire_sys(word(segment::clock::paused)) != 0) return false;
    // Acquire, at sys scope, these and those below: the reader's side of the sequence lock in `ClockLine::publish`. Each
    // load is done before the next, so a version that is still the same was the same throughout.
    const u64 version = load_acquire_sys(word(segment::clock::version));
    if (version != mapping.version && version % 2 == 0) {
        const bool told = load_acquire_sys(word(segment::clock::samples)) > 0;
        const Mapping read{version, load_acquire_sys(word(segment::clock::reference_ns)),
                           load_acquire_sys(word(segment::clock::offset_ns)),
                           (i64)load_acquire_sys(word(segment::clock::rate_ppb)), load_acquire_sys(word(segment::clock::floor_ns))};
        if (told && load_acquire_sys(word(segment::clock::version)) == version) {
            mapping = read;
            may = true;
        }
    }
    // Without a mapping, the device uses the offset from its launch: no host synchronizes its clock.
    if (mapping.version == 0) return version == 0;
    // After a pause, it waits for a new mapping.
    if (!may) return false;
    const u64 now = nanoseconds();
    const i64 since_us = (i64)(now - mapping.reference_ns) / 1000;
    u64 host = now + mapping.offset_ns + (u64)(since_us * mapping.rate_ppb / 1000000);
    if (host < mapping.floor_ns) host = mapping.floor_ns;
    // Relaxed, at gpu scope: the word publishes nothing else. Stamps do not go back when time does: see the callers of
    // `Worker::now_us`.
    store_relaxed_gpu(&memory.control().epoch_offset_ns.word, host - now);
    return true;
}

// Returns whether parts of a cut are still being sent. Acquire, at gpu scope: pairs with the release in `end_stream`; the copies
// are no longer in use.
RH_FN bool is_cutting(Control& control, u32 cuts) {
    return load_acquire_gpu(&control.parted.word) != cuts * shape::ring_pairs;
}

// Starts a cut on all blocks if the node requests one and the last one is over. Withdraws the request once all blocks have noted
// their part. Returns the new wishes. Runs on the first thread of the control block.
RH_FN u32 begin_cut(const Memory& memory, u32& cuts, u32 wishes) {
    Control& control = memory.control();
    // Acquire, at gpu scope: only then is the request removed from the word that the blocks poll.
    if ((wishes & wish::cut) != 0 && load_acquire_gpu(&control.noted.word) == cuts * cut_blocks) wishes &= ~wish::cut;
    // Acquire, at sys scope: pairs with the release in `Link::ask_cut`; `whole` was written before it.
    const u64 wanted = load_acquire_sys(memory.host<u64>(shape::segment_node + segment::node::epoch));
    if (wanted == control.epoch || is_cutting(control, cuts)) return wishes;
    control.epoch = wanted;
    control.whole = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::whole));
    // Release, at gpu scope: pairs with the acquire in `cut_due`.
    store_release_gpu(&control.cuts.word, ++cuts);
    return wishes | wish::cut;
}

// How long a device that is asked to stop while its clock is wrong waits for the correction.
static constexpr u64 right_time_ns_max = 1000000000;

// Sends heartbeats and counters to the host, passes the host's requests to the device, and coordinates the shutdown.
RH_OUTLINE void run_control(const Memory& memory, IoShared& shared) {
    Control& control = memory.control();
    // The node's stop word, and the kernel's own line: whether it is up, why it failed, and how many passes it has made.
    const u32* const stop = memory.host<u32>(shape::segment_node + segment::node::stop);
    u32* const up = memory.host<u32>(shape::segment_kernel + segment::kernel::up);
    u32* const failed = memory.host<u32>(shape::segment_kernel + segment::kernel::failed);
    u64* const passes = memory.host<u64>(shape::segment_kernel + segment::kernel::passes);
    u64* const still_leaving = memory.host<u64>(shape::segment_kernel + segment::kernel::leaving);
    const bool keeps = control.keeps != 0;
    u32 cuts = 0;
    u64 since[shape::ring_pairs], pass = 0, answered = 0, stopping_since = 0;
    Mapping mapping{0, 0, 0, 0, 0};
    bool may_tell = false, stopping = false, ending = false, loaded = false;
    u32 wishes = control.wishes.word;
    for (;;) {
        carry_hands(memory);
        carry(memory, false);
        sync_block();
        if (thread_index() == 0) {
            may_tell = keep_time(memory, mapping, answered, may_tell);
            store_relaxed_sys(still_leaving, leaving(memory));
            // Relaxed, at both scopes: the word publishes nothing else.
            store_relaxed_sys(memory.host<u32>(shape::segment_device + segment::device::throttled),
                              (u32)load_relaxed_gpu(&control.throttled.word));
            // Release, at sys scope, both: a reader that sees the pass also sees what it copied, and what had left before it.
            store_release_sys(passes, ++pass);
            // Acquire, at gpu scope: pairs with the release in `restore`. A device is up once it has restored its state.
            const bool loads = !loaded;
            loaded = !keeps || load_acquire_gpu(&control.loaded.word) == shape::workers;
            if (loads && loaded) store_release_sys(up, 1u);
            const u32 why = load_relaxed_gpu(&control.failed.word);
            if (why != 0) {
                store_release_sys(failed, why);
                wishes |= wish::leave;
            }
            if (keeps && loaded) wishes = begin_cut(memory, cuts, wishes);
            // Relaxed, at sys scope: like the next word, it publishes nothing else. The block reads it after a barrier.
            control.has_tenants = load_relaxed_sys(memory.host<u64>(shape::segment_tenants + segment::tenants::any)) != 0;
            // Relaxed, at sys scope: the word publishes nothing else.
            const bool asks = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::asks)) != 0;
            wishes = asks ? wishes | wish::ask : wishes & ~wish::ask;
            // Acquire, at sys scope: pairs with the release in `Link::stop`; everything pushed before it is visible.
            const u32 asked = load_acquire_sys(stop);
            if (asked == shape::stop_at_once) wishes |= wish::leave;
            if (!stopping && asked != 0) {
                stopping = true;
                stopping_since = nanoseconds();
                for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
                    since[ring_pair] = load_relaxed_gpu(&memory.ingress_polls(ring_pair)) >> 1;
                }
            }
            // If the host requests a stop and does not correct the clock, the device stops anyway.
            const bool waits = !may_tell && !(stopping && nanoseconds() - stopping_since > right_time_ns_max);
            wishes = waits ? wishes | wish::stand_still : wishes & ~wish::stand_still;
            if (stopping && !waits && !ending && nothing_under_way(memory, since)) ending = true;
            if (ending) {
                wishes |= wish::give_up;
                const Sums sums = sum(memory);
                // A cut that is in progress, or was requested meanwhile, must be sent too.
                const bool left = leaving(memory) == 0 && !is_cutting(control, cuts);
                if (sums.ended == shape::workers && sums.begun == sums.finished && left) wishes |= wish::end;
            }
            // Release, at gpu scope: pairs with the acquire in `stand_still_while_wanted`, which then sees the new time.
            store_release_gpu(&control.wishes.word, wishes);
        }
        if (any<BlockGroup>(thread_index() == 0 && is_over(memory), &shared.word)) break;
        rest_between_passes();
    }
    // A device that abandons its messages reports what it was doing, like one whose host was killed.
    carry(memory, ending);
    sync_block();
    if (thread_index() == 0) store_release_sys(passes, pass + 1);
}

}  // namespace rh
#endif
