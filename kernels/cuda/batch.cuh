// A *step*: a worker takes the messages that wait for it, at most one per thread, and runs them as a batch. The first warp does
// that alone while there are few; otherwise the whole block does.
#ifndef RH_BATCH
#define RH_BATCH

namespace rh {

// Returns whether any message of a run is one that `holds` is true of.
template <class Holds>
RH_FN bool any_of_run(u32 from, u32 to, const Holds& holds) {
#pragma unroll 1
    for (u32 at = from; at < to; at++) {
        if (holds(staged.place[worker_shared.meta[at] & 0xffffu].header)) return true;
    }
    return false;
}

// Returns the position of a run's first message that creates its actor if necessary, or else `to`. A tell or an ask does, unless it
// has the reason `overloaded`, contains a timer, or will not run because its actor was stopped.
RH_OUTLINE u32 first_creator(u32 from, u32 to) {
    const u32 type_index = worker_shared.meta[from] >> 16;
#pragma unroll 1
    for (u32 at = from; at < to; at++) {
        const u32 place = worker_shared.meta[at] & 0xffffu;
        const Header& header = staged.place[place].header;
        const bool runs = (header.kind == tell || header.kind == ask) && reason_of(header) != overloaded && header.reason != actor_stopped;
        if (runs && !has_timer(place, type_index)) return at;
    }
    return to;
}

RH_FN bool is_wide(u32 type_index) {
    bool wide = false;
    with_type(type_index, [&](auto tag) { wide = decltype(tag)::Actor::threads_per_actor > 1; });
    return wide;
}

RH_FN Class class_of(u32 from, u32 to) {
    if (is_wide(worker_shared.meta[from] >> 16)) return Class::wide;
    const auto inspects = [](const Header& header) { return header.kind == inspect; };
    return RH_RARELY(worker_shared.inspects != 0) && any_of_run(from, to, inspects) ? Class::serial : Class::narrow;
}

// Returns the version of the node's holds: `NodeLine::timer_holds` of `kernels/src/segment/words.rs`. Acquire, at sys scope: pairs
// with the last release in `Segment::hold_timers`.
RH_FN u32 timer_holds(const Memory& memory) { return load_acquire_sys(memory.host<u32>(shape::segment_node + segment::node::timer_holds)); }

// Returns whether due timers for a type must wait. Acquire, at sys scope: after a newer word, `timer_holds` returns a newer version.
RH_FN bool holds_timers(const Memory& memory, u32 type_id) {
    const u32 bit = type_index_of(type_id);
    if (bit == no_type) return false;
    return (load_acquire_sys(memory.host<u32>(shape::segment_tenants + segment::tenants::held_timers) + bit / 32) >> bit % 32 & 1) != 0;
}

// Puts the timers that are due at the head of the first thread's output. `start_timers` puts those that handlers set into the heap.
RH_OUTLINE void fire_timers(u64 now_us) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Timers& timers = shared.timers;
    const u32 holds = RH_RARELY((shared.wishes & wish::hold_timers) != 0) ? timer_holds(worker.memory) : 0;
    if (RH_RARELY(holds != timers.holds) && timers.held != 0) timers.release();
    timers.holds = holds;
    for (u32 fired = 0; fired < shape::threads && timers.first_us() <= now_us; fired++) {
        if (RH_RARELY(holds != 0)) {
            const bool must_wait = holds_timers(worker.memory, worker.entries()[timers.heap[0].entry].message.header.to_type);
            // During a change of the holds, the timer could overtake those that were set aside.
            if (holds % 2 == 1 || timer_holds(worker.memory) != holds) break;
            if (must_wait) {
                timers.hold_first();
                continue;
            }
        }
        const u32 entry = timers.pop();
        Header& header = worker.entries()[entry].message.header;
        const u64 set = hops_after(header) != 0 ? span_of(header) : 0;
        header.hlc = worker.next_stamp();
        // The message continues under a new stamp.
        if (set != 0) write_trace(worker.memory, trace_due, span_of(header), set, 0, 0, 0);
        worker.entries().append(shared.sent[0].out, entry);
        shared.stirred = 1;
    }
}
RH_OUTLINE void start_timers(u64 now_us, u32 threads) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    for (u32 thread = 0; thread < threads; thread++) {
        for (u32 at = shared.sent[thread].later.head; at != 0;) {
            const u32 next = worker.entries()[at].next;
            const u64 due_us = now_us + worker.entries()[at].delay_us;
            const u64 stamp = worker.entries()[at].message.header.hlc;
            if (!shared.timers.push(due_us < now_us ? ~0ull : due_us, stamp, at)) worker.fail(out_of_memory);
            at = next;
        }
        shared.sent[thread].later = Chain{0, 0};
    }
    shared.delays = 0;
}

// Runs the actors that need several threads, or the first thread, one after the other. All threads of the group call it.
RH_OUTLINE void run_in_turn(u32 count) {
    Worker worker;
    const WorkerShared& shared = worker.shared;
    for (u32 at = 0; at < count; at++) {
        if (!begins_run(shared, at)) continue;
        const u32 index = shared.meta[at] >> 16;
        if (index == no_type) continue;
        const u32 until = end_of_run(shared, at, count);
        const Class needs = class_of(at, until);
        if (needs == Class::narrow) continue;
        if (thread_index() == 0) {
            run(at, until);
            if (needs == Class::wide) done(worker.shared.assist);
        } else if (needs == Class::wide) {
            assist_until_done(worker.shared.assist);
        }
    }
}

// Timers that precede the message that creates an actor must not find it. So it waits for that message as if it had stopped.
RH_OUTLINE void hide_from_timers(u32 from, u32 creator) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    for (u32 at = from; at < creator && !shared.stopped[from]; at++) {
        shared.stopped[from] = has_timer(shared.meta[at] & 0xffffu, shared.meta[from] >> 16);
    }
    if (!shared.stopped[from]) return;
    worker.count_actor(*shared.slot[from], ~(u64)0);
    // `begin_anew` counts it as created.
    shared.created--;
    shared.stopped_count--;
}

// Creates the actors that runs of one thread lack. Runs on the first thread.
RH_OUTLINE void create_missing(u32 count) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    for (u32 at = 0; at < count; at++) {
        if (!begins_run(shared, at) || shared.slot[at] != nullptr) continue;
        const u32 index = shared.meta[at] >> 16, until = end_of_run(shared, at, count);
        if (index == no_type || class_of(at, until) != Class::narrow) continue;
        const u32 creator = first_creator(at, until);
        if (creator == until) continue;
        shared.slot[at] = worker.create_for_message(shared.key[at], type_id_of(index), index);
        if (RH_RARELY(creator != at) && shared.slot[at] != nullptr) hide_from_timers(at, creator);
    }
}

// Sends due timers and spilled messages, and checks for waiting messages. Returns how many messages this group could take.
template <class Group>
RH_FN u32 begin_step(Worker& worker, u64 now_us) {
    WorkerShared& shared = worker.shared;
    // All threads read this before the barrier, because after it the first ones to unspill decrement it.
    const bool spilling = shared.pool.spilling > 0;
    u32 wishes = 0;
    u64 epoch_offset_ns = 0;
    if (thread_index() == 0) {
        // Relaxed, at gpu scope, both: the words publish nothing else. They are stored below, when they have arrived without a
        // wait.
        wishes = load_relaxed_gpu(&worker.memory.control().wishes.word);
        epoch_offset_ns = load_relaxed_gpu(&worker.memory.control().epoch_offset_ns.word);
        worker.observe(now_us << 12);
        shared.watch.begin_step(now_us);
        shared.first_every = 0;
        if (shared.timers.count != 0 && (shared.wishes & wish::pause) == 0) fire_timers(now_us);
    }
    Group::sync();
    make_room<Group>(worker.entries(), shared.pool, spilling);
    // The look must find all that the worker has in its ring to itself: see `mark_all_own`.
    if (spilling) Group::sync();
    if (warp_index() == 0) {
        const u32 held = shared.sweep.phase != Phase::none ? ingress_source : no_source;
        worker.intake().look(shared.restored != 0 ? worker.number : intake_shared.next_first, held);
    }
    if (thread_index() == 0) {
        shared.wishes = wishes;
        shared.epoch_offset_ns = epoch_offset_ns;
    }
    Group::sync();
    u32 count = worker.intake().total();
    if (RH_RARELY(shared.restored != 0)) count = intake_shared.end[0] < shared.restored ? intake_shared.end[0] : shared.restored;
    // No handler runs by a clock that is known to be wrong, or while the node has no room for its output.
    const bool is_ahead_of_node = shared.pool.away_waiting > shape::entries / 2;
    if (RH_RARELY(((shared.wishes & (wish::stand_still | wish::pause)) != 0) | is_ahead_of_node)) return 0;
    const u32 most = shared.careful_until_ns != 0 ? 1 : Group::size < batch_max ? Group::size : batch_max;
    return count < most ? count : most;
}

// Stages the message with this thread's number, and notes its rank and its stamp. Returns whether it is for a wide actor.
RH_FN bool stage(Worker& worker, u64& stamp) {
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index();
    const Place place = worker.intake().load(me).unpacked();
    const Header& header = place.header;
    staged.place[me].copy(place);
    const u32 type_index = type_index_of(header.to_type);
    shared.key[me] = header.to_key;
    shared.meta[me] = type_index << 16 | me;
    shared.stopped[me] = false;
    if (RH_RARELY(header.kind == inspect)) exchange_shared(&shared.inspects, 1u);
    if (RH_RARELY(header.kind == every)) max_shared(&shared.first_every, ~me);
    stamp = header.kind == tell || header.kind == ask ? header.hlc : 0;
    return is_wide(type_index);
}

// Notes the latest stamp of a warp's messages, if that is ahead of the clock. All threads of the warp call it. They agree first,
// because threads take turns at a maximum of 64 bits.
RH_FN void note_latest(WorkerShared& shared, u64 stamp) {
    if (ballot(stamp > shared.hlc) == 0) return;
    for (u32 apart = 1; apart < warp_threads; apart *= 2) {
        const u64 other = shuffle(stamp, warp_lane_index() ^ apart);
        stamp = other > stamp ? other : stamp;
    }
    if (warp_lane_index() == 0) max_shared(&shared.latest, stamp);
}

// Runs the staged messages.
template <class Group>
RH_FN void run_batch(Worker& worker, u32 count) {
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index();
    if (me == 0) {
        shared.count = count;
        worker.approach(shared.latest);
        shared.watch.begin_batch(count, shared.steps);
    }
    if (count > 1) sort<Group>(shared, count);

    // The thread at the start of each run looks up the actor. The first thread then creates the missing actors.
    const bool mine = me < count && begins_run(shared, me);
    const u32 end = mine ? end_of_run(shared, me, count) : 0;
    const u32 type_index = mine ? shared.meta[me] >> 16 : no_type;
    const Class kind = mine && type_index != no_type ? class_of(me, end) : Class::narrow;
    bool missing = false;
    if (mine) {
        Slot* found = type_index == no_type ? nullptr : worker.table().find(shared.key[me], type_id_of(type_index));
        shared.slot[me] = found;
        missing = found == nullptr && type_index != no_type && kind == Class::narrow && first_creator(me, end) != end;
    }
    if (any<Group>(missing, &shared.word)) {
        if (me == 0) create_missing(count);
        Group::sync();
    }

    // Single-threaded actors run in parallel.
    if (mine && type_index == no_type) refuse_all(me, end);
    else if (mine && kind == Class::narrow) run(me, end);
    if (any<Group>(mine && kind != Class::narrow, &shared.word)) {
        run_in_turn(count);
        Group::sync();
    }
}

// Sends the messages in this thread's entries. All threads of a warp call it, after a barrier.
RH_FN void send_entries(Worker& worker) {
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index();
    flush(worker.entries(), shared.pool, shared.sent[me].out.head, shared.sent[me].spare);
    shared.sent[me].out = Chain{0, 0};
    // Entries that a fault has released return to the pool, except for one that the thread keeps.
    u32 spare = shared.sent[me].spare;
    while (spare != 0 && (spare & alone) == 0) {
        const u32 next = worker.entries()[spare].next;
        worker.entries().give(shared.pool, spare);
        spare = next;
    }
    shared.sent[me].spare = spare;
}

// Removes stopped actors, starts timers, and counts the batch. Runs on the first thread.
RH_FN void end_batch(Worker& worker, u32 count, u64 now_us) {
    WorkerShared& shared = worker.shared;
    for (u32 at = 0; at < count && shared.stops != 0; at++) {
        if (shared.stopped[at]) worker.remove(shared.slot[at]);
    }
    shared.stops = shared.inspects = 0;
    shared.latest = 0;
    // If the device makes cuts, the slots listed for the next cut stay in place until then. A sweep needs its next page.
    if (shared.emptied != 0 && shared.keeps == 0 && shared.sweep.page == 0) give_back_all_pages();
    if (shared.delays != 0) start_timers(now_us, count);
    shared.finished += count;
    shared.steps++;
    if (shared.careful_until_ns != 0 && nanoseconds() > shared.careful_until_ns) shared.careful_until_ns = 0;
}

// Does the same for a batch that came from the rings.
RH_FN void end_step(Worker& worker, u32 count, u64 now_us) {
    WorkerShared& shared = worker.shared;
    shared.backlog = worker.intake().total() - count - worker.intake().left_of(ingress_source, count);
    if (shared.restored != 0) shared.restored -= count;
    shared.taken += count;
    if (shared.first_every != 0) shared.sweep.phase = Phase::due;
    end_batch(worker, count, now_us);
}

// Sends the output of a batch that came from the rings, and takes its messages out of them. All threads of the group call it.
template <class Group>
RH_FN void finish_step(Worker& worker, u32 count, u64 now_us) {
    if (thread_index() < batch_max) send_entries(worker);
    Group::sync();
    worker.intake().template take<Group>(count);
    if (thread_index() == 0) end_step(worker, count, now_us);
    Group::sync();
}

// The result of a step of the first warp that has taken nothing, because the whole block is needed.
static constexpr u32 needs_block = ~0u;

// Takes one step, and returns how many messages it ran. All threads of the group call it and get the same result. If the batch
// is interrupted, the worker must do nothing else before `resume_batch`.
template <class Group>
RH_OUTLINE u32 step() {
    Worker worker;
    const u32 me = thread_index();
    const u64 now_us = worker.now_us();
    u32 count = begin_step<Group>(worker, now_us);
    // The whole block is better for many messages at once, and necessary for an actor with several threads.
    constexpr bool has_help = Group::size < shape::threads;
    if (has_help && count == Group::size && count < batch_max) return needs_block;
    u64 stamp = 0;
    const bool wide = me < count && stage(worker, stamp);
    note_latest(worker.shared, stamp);
    if constexpr (has_help) {
        if (any<Group>(wide, &worker.shared.word)) return needs_block;
    } else {
        Group::sync();
    }
    // A batch ends before a broadcast, because sorting would change their order.
    count = count < ~worker.shared.first_every ? count : ~worker.shared.first_every;
    if (count > 0) run_batch<Group>(worker, count);
    if (!is_interrupted()) finish_step<Group>(worker, count, now_us);
    return count;
}

}  // namespace rh
#endif
