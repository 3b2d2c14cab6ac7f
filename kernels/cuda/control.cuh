// The control block: the device's clock, its cuts and its end, and all else that the host asks of it.
#ifndef RH_CONTROL
#define RH_CONTROL

namespace rh {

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
    // Acquire, at sys scope: pairs with the release in `Link::request_cut`; the parameters were written before it.
    const u64 wanted = load_acquire_sys(memory.host<u64>(shape::segment_node + segment::node::epoch));
    if (wanted == control.epoch || is_cutting(control, cuts)) return wishes;
    // Relaxed, at gpu scope, both: as in `defer_cuts`.
    u64 sweeps = load_relaxed_gpu(&control.sweeps.word);
    if (sweeps >> 32 == cuts) sweeps = fetch_add_relaxed_gpu(&control.sweeps.word, 1ull << 32);
    if ((u32)sweeps != 0) return wishes;
    control.epoch = wanted;
    control.whole = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::whole));
    control.timers_replaced_us = load_relaxed_sys(memory.host<u64>(shape::segment_node + segment::node::timers_replaced_us));
    // Release, at gpu scope: pairs with the acquire in `cut_due`.
    store_release_gpu(&control.cuts.word, ++cuts);
    return wishes | wish::cut;
}

// How long a device that is asked to stop while its clock is wrong waits for the correction.
static constexpr u64 right_time_ns_max = 1000000000;

// The state of the control block's first thread. It lasts from one launch to the next.
struct Controller {
    Mapping mapping;
    // The last request for the time that it has answered.
    u64 answered;
    // When the node asked for a stop, and the ingress blocks' polls at that time.
    u64 stopping_since;
    u64 polls[shape::ring_pairs];
    u32 cuts;
    bool may_tell, stopping, ending, loaded;

    // Returns whether the device has work outside of its workers.
    RH_MEMBER bool has_work(const Memory& memory, u32 wishes, u64 leaving) const {
        return !loaded || !may_tell || stopping || leaving != 0 || (wishes & wish::cut) != 0 || is_cutting(memory.control(), cuts);
    }

    // Passes the node's requests on, and coordinates the shutdown. Returns the new wishes.
    RH_MEMBER u32 decide(const Memory& memory, bool keeps, u32 wishes) {
        Control& control = memory.control();
        // Acquire, at gpu scope: pairs with the release in `restore`. A device is up once it has restored its state.
        const bool loads = !loaded;
        loaded = !keeps || load_acquire_gpu(&control.loaded.word) == shape::workers;
        if (loads && loaded) store_release_sys(memory.host<u32>(shape::segment_kernel + segment::kernel::up), 1u);
        const u32 why = load_relaxed_gpu(&control.failed.word);
        if (why != 0) {
            store_release_sys(memory.host<u32>(shape::segment_kernel + segment::kernel::failed), why);
            wishes |= wish::leave;
        }
        if (keeps && loaded) wishes = begin_cut(memory, cuts, wishes);
        // Relaxed, at sys scope: like the next word, it publishes nothing else. The block reads it after a barrier.
        control.last_tenant = (u32)load_relaxed_sys(memory.host<u64>(shape::segment_tenants + segment::tenants::any));
        // Relaxed, at sys scope: the word publishes nothing else.
        const bool asks = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::asks)) != 0;
        wishes = asks ? wishes | wish::ask : wishes & ~wish::ask;
        // Acquire, at sys scope: pairs with the release in `Link::stop`; everything pushed before it is visible.
        const u32 asked = load_acquire_sys(memory.host<u32>(shape::segment_node + segment::node::stop));
        // Relaxed, at both scopes, all: the workers acquire the held types themselves, and a pause may begin a little late.
        const bool holds = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::timer_holds)) != 0;
        const bool is_outgrown = shape::heap_bytes != 0 && load_relaxed_gpu(&memory.growth(0).is_outgrown) != 0;
        const bool pauses = ((load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::pause)) != 0 && !asks) || is_outgrown) &&
                            asked == 0 && (u32)load_relaxed_gpu(&control.sweeps.word) == 0;
        wishes = (wishes & ~(wish::hold_timers | wish::pause)) | (holds ? wish::hold_timers : 0) | (pauses ? wish::pause : 0);
        if (asked == shape::stop_at_once) wishes |= wish::leave;
        if (!stopping && asked != 0) {
            stopping = true;
            stopping_since = nanoseconds();
            note_polls(memory, polls);
        }
        // If the host requests a stop and does not correct the clock, the device stops anyway.
        const bool waits = !may_tell && !(stopping && nanoseconds() - stopping_since > right_time_ns_max);
        wishes = waits ? wishes | wish::stand_still : wishes & ~wish::stand_still;
        // No message is in a ring, a spill list or a handler.
        if (stopping && !waits && !ending && is_ingress_empty(memory, polls) && is_at_rest(memory, 0)) ending = true;
        if (ending) {
            wishes |= wish::give_up;
            // A cut that is in progress, or was requested meanwhile, must be sent too.
            if (is_at_rest(memory, shape::workers) && leaving(memory) == 0 && !is_cutting(control, cuts)) wishes |= wish::end;
        }
        return wishes;
    }
};

// Ends a pass, and returns how many messages are leaving the device. Runs on the first thread, after `carry` and a barrier.
RH_FN u64 publish_pass(const Memory& memory, u64 pass) {
    const u64 count = leaving(memory);
    store_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::leaving), count);
    // Relaxed, at both scopes: the word publishes nothing else.
    store_relaxed_sys(memory.host<u32>(shape::segment_device + segment::device::throttled),
                      (u32)load_relaxed_gpu(&memory.control().throttled.word));
    // Release, at sys scope: a reader that sees the pass also sees the copied counters, and the messages that had left before it.
    store_release_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::passes), pass);
    return count;
}

// Sends heartbeats and counters to the host, and passes the host's requests to the device.
RH_OUTLINE void run_control(const Memory& memory, IoShared& shared) {
    Control& control = memory.control();
    const bool keeps = control.keeps != 0, is_first = thread_index() == 0;
    Controller controller = shape::returns ? *memory.saved<Controller>(shape::workers) : Controller{};
    // The host counts the passes while no kernel runs.
    u64 pass = shape::returns && is_first ? load_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::passes)) : 0;
    u32 wishes = control.wishes.word;
    Launch launch{};
    if constexpr (shape::returns) launch.length_ns = memory.launches().length_ns;
    for (;;) {
        carry_hands(memory);
        carry(memory, false);
        const bool sees_work = shape::returns && launch.sees_work(memory, &shared.word);
        sync_block();
        if (is_first) {
            controller.may_tell = keep_time(memory, controller.mapping, controller.answered, controller.may_tell);
            const u64 leaving = publish_pass(memory, ++pass);
            wishes = controller.decide(memory, keeps, wishes);
            if (shape::returns && launch.is_due_to_end(memory, sees_work || controller.has_work(memory, wishes, leaving))) {
                wishes |= wish::suspend;
            }
            // Release, at gpu scope: pairs with the acquire in `stand_still_while_wanted`, which then sees the new time.
            store_release_gpu(&control.wishes.word, wishes);
        }
        if (any<BlockGroup>(is_first && (is_over(memory) || (shape::returns && Launch::is_finished(memory))), &shared.word)) break;
        rest_between_passes();
    }
    const bool resumes = shape::returns && !is_over(memory);
    // A device that abandons its messages reports its last activity, like one whose host was killed.
    carry(memory, controller.ending && !resumes);
    const bool is_busy = resumes && Launch::has_busy_worker(memory, 0, false, &shared.word);
    sync_block();
    if (!is_first) return;
    const u64 leaving = publish_pass(memory, pass + 1);
    if (!resumes) return;
    *memory.saved<Controller>(shape::workers) = controller;
    // Relaxed, at gpu scope: a worker may have failed after the last pass. The next launch reports that.
    const bool has_failed = load_relaxed_gpu(&control.failed.word) != 0;
    Launch::hand_over(memory, wishes, is_busy || has_failed || controller.has_work(memory, wishes, leaving));
}

}  // namespace rh
#endif
