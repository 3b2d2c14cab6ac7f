// The control block copies the workers' counters and activity to the host.
//
// It stores only the words that have changed. Each store is a PCIe transaction, and the ingress blocks' loads wait behind them. The
// host's words and the copies in the arena both begin at zero.
#ifndef RH_CARRY
#define RH_CARRY

namespace rh {

// Stores a word to the host, unless it equals the last one. Relaxed, at sys scope: `run_control` releases the whole pass.
RH_FN void store_changed(u64* to, u64& last, u64 value) {
    if (value != last) store_relaxed_sys(to, last = value);
}

// Returns whether workers overwrite their pulses and hands in host memory, which outdates the copies: see `say_hand`.
RH_FN bool is_careful(const Memory& memory) { return memory.control().careful_until_ns != 0; }

// Returns whether a worker waits for the next launch. That takes as long as another worker's handler, and is no stall of this one.
RH_FN bool is_suspended(const Memory& memory, u32 worker) {
    return shape::returns && load_relaxed_gpu(&memory.counters(worker).is_suspended) != 0;
}

// Reports to the host one actor that each worker is running. Each warp covers different workers.
RH_OUTLINE void carry_hands(Memory memory) {
    for (u32 worker = warp_index(); worker < shape::workers; worker += warps) {
        u32 type = 0;
        u64 key = 0, hlc = 0, hash = 0;
        for (u32 thread = warp_lane_index(); thread < shape::threads && type == 0; thread += warp_threads) {
            const Hand& hand = memory.hand(worker, thread);
            type = load_relaxed_gpu(&hand.type);
            key = load_relaxed_gpu(&hand.key);
            hlc = load_relaxed_gpu(&hand.hlc);
            hash = load_relaxed_gpu(&hand.hash);
        }
        const u32 found = ballot(type != 0);
        if (warp_lane_index() != (found == 0 ? 0 : lowest(found))) continue;
        if (found == 0 && is_suspended(memory, worker)) store_relaxed_sys(memory.told<u32>(worker, segment::telemetry::hand_type), 0u);
        // There is none between two batches.
        u64& last_hlc = memory.last_told(worker, segment::telemetry::hand_hlc);
        if (found == 0 && last_hlc == 0 && !is_careful(memory)) continue;
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hlc), last_hlc = found == 0 ? 0 : hlc);
        if (found == 0) continue;
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hash), hash);
        store_relaxed_sys(memory.told<u32>(worker, segment::telemetry::hand_type), type);
        store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_key), key);
    }
}

// Copies the tenants' usage and counters to the host, and their quotas from the host.
RH_OUTLINE void carry_tenants(Memory memory) {
    u64* const there = memory.host<u64>(shape::segment_tenants + segment::tenants::of);
    u64* const here = &memory.tenant(0).actors;
    // Relaxed, at both scopes: the words publish nothing else.
    for (u32 word = thread_index(); word < segment::tenants_max * sizeof(OfTenant) / 8; word += shape::threads) {
        if (word % 4 < 2) store_changed(there + word, *memory.at<u64>(arena::last_tenants, word), load_relaxed_gpu(here + word));
        else store_relaxed_gpu(here + word, load_relaxed_sys(there + word));
    }
    constexpr u32 words_each = shape::types * sizeof(TypeCounts) / 8;
    const u32 end = (memory.control().last_tenant + 1) * words_each;
    for (u32 word = words_each + thread_index(); word < end; word += shape::threads) {
        const u64 count = load_relaxed_gpu(memory.at<u64>(arena::tenant_counts, word));
        store_changed(memory.host<u64>(shape::segment_tenant_counts) + word, *memory.at<u64>(arena::last_tenant_counts, word), count);
    }
}

// `Pulse` of `kernels/src/segment/telemetry.rs`.
static constexpr u32 idle_pulse = 1, busy_pulse = 2, stopped_pulse = 3;

// How often an idle or suspended worker gets a heartbeat.
static constexpr u64 idle_beat_us = 1000;

// Copies the counters to the host. Each thread covers different workers.
RH_OUTLINE void carry(Memory memory, bool last) {
    namespace told = segment::telemetry;
    const u64 now_us = (nanoseconds() + load_relaxed_gpu(&memory.control().epoch_offset_ns.word)) / 1000;
    for (u32 worker = thread_index(); worker < shape::workers; worker += shape::threads) {
        const Counters& counters = memory.counters(worker);
        const auto tell = [&](u64 offset, u64 value) {
            store_changed(memory.told<u64>(worker, offset), memory.last_told(worker, offset), value);
        };
        // Acquire, at gpu scope: pairs with the release in `publish`. The rest is relaxed: the counts are for monitoring, and for
        // the node's check that the device is quiet, which reads them twice.
        const u64 said = load_acquire_gpu(&counters.idle);
        const u32 arrived = sum_of_tails<worker_sources>(memory, worker);
        const bool idle = is_idle(said, arrived);
        // Any progress counts as a heartbeat: a step, or a message within a step.
        const u64 beat = load_relaxed_gpu(&counters.steps) << 32 | load_relaxed_gpu(&counters.progress.word);
        Noted& noted = memory.noted(worker);
        const bool waits = idle || is_suspended(memory, worker);
        if (beat != noted.beat || (waits && now_us - memory.last_told(worker, told::beat_us) >= idle_beat_us)) {
            tell(told::beat_us, now_us);
            noted.beat = beat;
        }
        const u64 finished = load_relaxed_gpu(&counters.finished);
        noted.accepted += load_relaxed_gpu(memory.ring(worker, ingress_source).tail) - (u32)noted.accepted;
        tell(told::accepted, noted.accepted + load_relaxed_gpu(&counters.swept));
        tell(told::moved, load_relaxed_gpu(&counters.merged));
        tell(told::sent, load_relaxed_gpu(&counters.sent));
        tell(told::faults, load_relaxed_gpu(&counters.faults));
        tell(told::dead, load_relaxed_gpu(&counters.dead));
        tell(told::replies, load_relaxed_gpu(&counters.replies));
        tell(told::replies_unasked, load_relaxed_gpu(&counters.replies_unasked));
        tell(told::actors, load_relaxed_gpu(&counters.actors));
        tell(told::created, load_relaxed_gpu(&counters.created));
        tell(told::stopped, load_relaxed_gpu(&counters.stopped));
        const i32 in_rings = (i32)(arrived - load_relaxed_gpu(&counters.taken));
        const u64 spilled_now = load_relaxed_gpu(&counters.spilled_now), queued = (in_rings > 0 ? in_rings : 0) + spilled_now;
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
        tell(told::spilled_now, spilled_now);
        tell(told::timers, load_relaxed_gpu(&counters.timers));
        tell(told::table_bytes, load_relaxed_gpu(&counters.table_bytes));
        tell(told::away_waiting, load_relaxed_gpu(&counters.away_waiting));
        tell(told::busy_ns, load_relaxed_gpu(&counters.busy_us) * 1000);
        tell(told::clock_us, load_relaxed_gpu(&counters.clock_us));
        tell(told::from_future, load_relaxed_gpu(&counters.from_future));
        tell(told::finished, finished);
        tell(told::finished_published, finished);
        u64 free_bytes = 0;
        if constexpr (shape::heap_bytes != 0) free_bytes = load_relaxed_gpu(&memory.growth(worker).free.count) * sizeof(Chunk);
        for (u32 type = 0; type < shape::types; type++) {
            const u64 free = load_relaxed_gpu(&Table{memory, worker}.slab(type).free);
            with_type(type, [&](auto tag) { free_bytes += free * slot_bytes_of<typename decltype(tag)::Actor>(); });
            const TypeCounts& counts = memory.type_counts(worker, type);
            TypeCounts& copy = *memory.at<TypeCounts>(arena::last_type_counts, (u64)worker * shape::types + type);
            const u64 at = shape::segment_types + worker * shape::segment_types_bytes + type * segment::type_counts::bytes;
            store_changed(memory.host<u64>(at + segment::type_counts::actors), copy.actors, load_relaxed_gpu(&counts.actors));
            store_changed(memory.host<u64>(at + segment::type_counts::handled), copy.handled, load_relaxed_gpu(&counts.handled));
            store_changed(memory.host<u64>(at + segment::type_counts::faults), copy.faults, load_relaxed_gpu(&counts.faults));
            store_changed(memory.host<u64>(at + segment::type_counts::busy_ns), copy.busy_ns, load_relaxed_gpu(&counts.busy_ns));
            if constexpr (shape::heap_bytes != 0) {
                Growth& growth = memory.growth(worker);
                u64* const held = memory.host<u64>(shape::segment_blocks + worker * shape::segment_blocks_bytes) + type;
                store_changed(held, growth.last_held_bytes[type], load_relaxed_gpu(&growth.held_bytes[type]));
            }
        }
        tell(told::free_bytes, free_bytes);
        // Release, at sys scope: pairs with the acquire in `Link::read_worker`.
        const u32 pulse = last ? stopped_pulse : idle ? idle_pulse : busy_pulse;
        u64& last_pulse = memory.last_told(worker, told::pulse);
        if (pulse != last_pulse || is_careful(memory)) store_release_sys(memory.told<u32>(worker, told::pulse), pulse);
        last_pulse = pulse;
    }
    if (memory.control().last_tenant != 0) carry_tenants(memory);
    const u64* const timings = reinterpret_cast<const u64*>(&memory.timings());
    for (u32 word = thread_index(); word < sizeof(Timings) / 8; word += shape::threads) {
        u64* const to = memory.host_worker(0, segment::worker::timings) + word;
        store_changed(to, *memory.at<u64>(arena::last_timings, word), load_relaxed_gpu(timings + word));
    }
}

}  // namespace rh
#endif
