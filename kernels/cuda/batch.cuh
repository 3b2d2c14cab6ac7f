// The batch loop.
#ifndef RH_BATCH
#define RH_BATCH

namespace rh {

// A message's place in the order of a batch: by type, then actor, then arrival.
struct Place {
    u64 key;
    // The type index in the high 16 bits, the position of arrival in the low 16.
    u32 meta;
    RH_MEMBER bool comes_before(const Place& other) const {
        if (meta >> 16 != other.meta >> 16) return meta < other.meta;
        return key != other.key ? key < other.key : meta < other.meta;
    }
};

// Sorts the first `count` places with the bitonic network (Batcher, "Sorting networks and their applications", 1968). The network
// needs a power of two, so the remaining places are padded with values that sort last. No two places are equal, so the sort is
// stable. Threads of one warp exchange values by shuffles, threads of different warps through shared memory.
template <class Group>
RH_OUTLINE void sort(WorkerShared& shared, u32 count) {
    const u32 me = thread_index();
    u32 places = 2;
    while (places < count) places *= 2;
    Group::sync();
    Place mine = me < count ? Place{shared.key[me], shared.meta[me]} : Place{~0ull, 0xffff0000u | me};
    for (u32 run = 2; run <= places; run *= 2) {
        for (u32 apart = run / 2; apart > 0; apart /= 2) {
            Place other;
            if (apart < warp_threads) {
                other = Place{shuffle(mine.key, warp_lane_index() ^ apart), shuffle(mine.meta, warp_lane_index() ^ apart)};
            } else {
                Group::sync();
                shared.key[me] = mine.key;
                shared.meta[me] = mine.meta;
                Group::sync();
                other = Place{shared.key[me ^ apart], shared.meta[me ^ apart]};
            }
            const bool ascending = (me & run) == 0, is_lower = (me & apart) == 0;
            if (other.comes_before(mine) == (ascending == is_lower)) mine = other;
        }
    }
    Group::sync();
    shared.key[me] = mine.key;
    shared.meta[me] = mine.meta;
    Group::sync();
}

// Returns whether a run of one actor's messages begins at this place of the sorted batch.
RH_FN bool begins_run(const WorkerShared& shared, u32 at) {
    return at == 0 || shared.meta[at] >> 16 != shared.meta[at - 1] >> 16 || shared.key[at] != shared.key[at - 1];
}
RH_FN u32 end_of_run(const WorkerShared& shared, u32 at, u32 count) {
    u32 end = at + 1;
    while (end < count && !begins_run(shared, end)) end++;
    return end;
}

// Returns whether any message of a run has this note.
RH_OUTLINE bool has_note(u32 from, u32 to, u8 note) {
    const WorkerShared& shared = worker_shared;
#pragma unroll 1
    for (u32 i = from; i < to; i++) {
        if ((shared.notes[shared.meta[i] & 0xffffu] & note) != 0) return true;
    }
    return false;
}

RH_OUTLINE Class class_of(u32 from, u32 to) {
    Worker worker;
    const WorkerShared& shared = worker.shared;
    const u32 type_index = shared.meta[from] >> 16;
    bool wide = false;
    with_type(type_index, [&](auto tag) { wide = decltype(tag)::Actor::threads_per_actor > 1; });
    if (wide) return Class::wide;
    if (has_note(from, to, noted::inspects)) return Class::serial;
    return Class::narrow;
}

// Puts the timers that are due at the head of what the first thread sends. `start_timers` puts those that handlers set into the
// heap.
RH_OUTLINE void fire_timers(u64 now_us) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    for (u32 fired = 0; fired < shape::threads; fired++) {
        const u32 entry = shared.timers.pop(now_us);
        if (entry == 0) break;
        Header& header = worker.entries()[entry].message.header;
        const u64 set = hops_after(header) != 0 ? span_of(header) : 0;
        header.hlc = worker.next_stamp();
        // The message continues under a new stamp.
        if (set != 0) write_trace(worker.memory, trace_due, span_of(header), set, 0, 0, 0);
        worker.entries().append(shared.out[0], entry);
        shared.stirred = 1;
    }
}
RH_OUTLINE void start_timers(u64 now_us, u32 threads) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    for (u32 thread = 0; thread < threads; thread++) {
        for (u32 at = shared.later[thread].head; at != 0;) {
            const u32 next = worker.entries()[at].next;
            const u64 due_us = now_us + worker.entries()[at].delay_us;
            const u64 stamp = worker.entries()[at].message.header.hlc;
            if (!shared.timers.push(due_us < now_us ? ~0ull : due_us, stamp, at)) worker.fail(out_of_memory);
            at = next;
        }
        shared.later[thread] = Chain{0, 0};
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
            with_type(index, [&](auto tag) { run_all<typename decltype(tag)::Actor>(at, until); });
            if (needs == Class::wide) done(worker.shared.assist);
        } else if (needs == Class::wide) {
            assist_until_done(worker.shared.assist);
        }
    }
}

// Runs one batch, and returns how many messages it took. All threads of the group call it and get the same result. If the first
// thread has set `whole`, the batch needs the whole block and has taken nothing.
template <class Group>
RH_FN u32 step(Worker& worker) {
    WorkerShared& shared = worker.shared;
    const Memory& memory = worker.memory;
    const u32 me = thread_index();
    const u64 now_us = worker.now_us();
    u32 wishes = 0;
    u64 epoch_offset_ns = 0;
    // All threads read this before the barrier, because after it the first ones to unspill decrement it.
    const bool spilling = shared.pool.spilling > 0;
    if (me == 0) {
        // Relaxed, at gpu scope, both: the words publish nothing else. They are stored below, when they have arrived without a
        // wait.
        wishes = load_relaxed_gpu(&memory.control().wishes.word);
        epoch_offset_ns = load_relaxed_gpu(&memory.control().epoch_offset_ns.word);
        max_shared(&shared.hlc, now_us << 12);
        shared.watch.begin_step(now_us);
        fire_timers(now_us);
        if (shared.restored.head != 0) refill();
    }
    Group::sync();
    if (spilling) unspill<Group>(worker.entries(), shared.pool);

    // Finds what has arrived: each thread polls one slot. Relaxed, at gpu scope: pairs with `write`.
    const u64 ticket = shared.head + me;
    const Flit* slot = memory.slot(worker.number, ticket);
    const u32 lap = lap_of(ticket, shape::inbox_slots);
    const Flit first = load_flit_gpu(slot);
    Flit second = load_flit_gpu(slot + 1);
    shared.stopped[me] = false;
    u32 count = leading<Group>(first.word[3] == lap, shared.words);
    if (me == 0) {
        shared.wishes = wishes;
        shared.epoch_offset_ns = epoch_offset_ns;
    }
    if (count > 1 && shared.careful_until_ns != 0) count = 1;
    // Clears `idle` before a handler runs, because the handler may never return, and an idle worker is never considered hung.
    // Relaxed, at gpu scope: `publish` provides the ordering, and this only retracts what it published.
    if (me == 0 && count > 0) store_relaxed_gpu(&memory.counters(worker.number).idle, (u64)0);
    bool wide = false;
    if (me < count) {
        while (second.word[3] != lap) {
            pause(20);
            second = load_flit_gpu(slot + 1);
        }
        // Words 1 to 6 of the header: `len`, `kind` and `reason` are the first, to_key is words 2 and 3, to_type word 4.
        const u32 kind = first.word[0] >> 16 & 0xffu, reason = first.word[0] >> 24;
        const bool makes = (kind == tell || kind == ask) && reason != overloaded && reason != actor_stopped;
        shared.notes[me] = (kind == inspect ? noted::inspects : 0) | (makes ? noted::makes : 0);
        const u32 type_index = type_index_of(second.word[0]);
        shared.key[me] = (u64)first.word[2] << 32 | first.word[1];
        shared.meta[me] = type_index << 16 | me;
        with_type(type_index, [&](auto tag) { wide = decltype(tag)::Actor::threads_per_actor > 1; });
    }
    if constexpr (!Group::whole && warps > 1) {
        // The whole block is better for many messages at once, or for an actor with several threads.
        if (count == Group::size || any<Group>(wide, &shared.word)) {
            if (me == 0) shared.whole = 1;
            Group::sync();
            return 0;
        }
    }
    if (me == 0 && count > 0) shared.watch.begin_batch(count, shared.steps);
    if (count > 1) sort<Group>(shared, count);
    else Group::sync();

    // The thread at the start of each run looks up the actor. The first thread then creates the missing actors.
    const bool mine = me < count && begins_run(shared, me);
    const u32 end = mine ? end_of_run(shared, me, count) : 0;
    const u32 type_index = mine ? shared.meta[me] >> 16 : no_type;
    const Class kind = mine && type_index != no_type ? class_of(me, end) : Class::narrow;
    bool missing = false;
    if (mine) {
        Slot* found = type_index == no_type ? nullptr : worker.table().find(shared.key[me], type_id_of(type_index));
        shared.slot[me] = found;
        missing = found == nullptr && type_index != no_type && kind == Class::narrow && has_note(me, end, noted::makes);
    }
    if (any<Group>(missing, &shared.word)) {
        if (me == 0) {
            for (u32 at = 0; at < count; at++) {
                if (!begins_run(shared, at) || shared.slot[at] != nullptr) continue;
                const u32 index = shared.meta[at] >> 16;
                const u32 until = end_of_run(shared, at, count);
                if (index == no_type || class_of(at, until) != Class::narrow || !has_note(at, until, noted::makes)) continue;
                shared.slot[at] = worker.create_for_message(shared.key[at], type_id_of(index), index);
            }
        }
        Group::sync();
    }

    // Single-threaded actors run in parallel.
    if (mine && type_index == no_type) {
        refuse_all(me, end);
    } else if (mine && kind == Class::narrow) {
        with_type(type_index, [&](auto tag) {
            typedef typename decltype(tag)::Actor A;
            if constexpr (A::threads_per_actor == 1) run_all<A>(me, end);
        });
    }
    if (any<Group>(mine && kind != Class::narrow, &shared.word)) run_in_turn(count);
    Group::sync();

    flush(worker.entries(), shared.pool, shared.out[me].head, shared.spare[me]);
    shared.out[me] = Chain{0, 0};
    // Entries that a fault has released return to the pool, except for one that the thread keeps.
    u32 spare = shared.spare[me];
    while (spare != 0 && (spare & alone) == 0) {
        const u32 next = worker.entries()[spare].next;
        worker.entries().give(shared.pool, spare);
        spare = next;
    }
    shared.spare[me] = spare;
    Group::sync();
    if (me == 0) {
        for (u32 at = 0; at < count && shared.stops != 0; at++) {
            if (shared.stopped[at]) worker.remove(shared.slot[at]);
        }
        shared.stops = 0;
        // If the device makes cuts, the slots listed for the next cut stay in place until then.
        if (shared.emptied != 0 && shared.keeps == 0) give_back_all_pages();
        if (shared.delays != 0) start_timers(now_us, Group::size);
        shared.head += count;
        shared.finished += count;
        shared.steps++;
        if (shared.careful_until_ns != 0 && nanoseconds() > shared.careful_until_ns) shared.careful_until_ns = 0;
        if (shared.restored.head != 0) shared.withheld += count;
        else give_credits(memory.inbox(worker.number), count);
    }
    Group::sync();
    return count;
}

// Publishes the worker's counters. Runs on the first thread. `idle` is stored last, with release, so a reader that sees an idle
// worker sees current counters (pairs with the acquire in `io.cuh`; gpu scope, because both are on this device).
RH_OUTLINE void publish(bool idle) {
    Worker worker;
    const WorkerShared& shared = worker.shared;
    Counters& counters = worker.memory.counters(worker.number);
    store_relaxed_gpu(&counters.steps, shared.steps);
    store_relaxed_gpu(&counters.finished, shared.finished);
    store_relaxed_gpu(&counters.faults, shared.faults);
    store_relaxed_gpu(&counters.dead, shared.dead);
    store_relaxed_gpu(&counters.replies, shared.replies);
    store_relaxed_gpu(&counters.replies_unasked, shared.replies_unasked);
    store_relaxed_gpu(&counters.actors, shared.actors);
    store_relaxed_gpu(&counters.created, shared.created);
    store_relaxed_gpu(&counters.stopped, shared.stopped_count);
    // Relaxed, at gpu scope: an approximate count of the messages that were sent here and not yet taken.
    const u64 waiting = load_relaxed_gpu(&worker.memory.inbox(worker.number).tail.word) - shared.head;
    store_relaxed_gpu(&counters.queued, waiting + shared.pool.spilling + shared.restored_count);
    store_relaxed_gpu(&counters.spilled, shared.pool.spilled);
    store_relaxed_gpu(&counters.spilled_now, (u64)shared.pool.spilling);
    store_relaxed_gpu(&counters.timers, (u64)shared.timers.count);
    store_relaxed_gpu(&counters.table_bytes, shared.table_bytes);
    store_relaxed_gpu(&counters.away_waiting, (u64)shared.pool.away_waiting);
    store_relaxed_gpu(&counters.busy_us, shared.watch.busy_us);
    store_relaxed_gpu(&counters.clock_us, shared.hlc >> 12);
    store_relaxed_gpu(&counters.from_future, shared.watch.from_future);
    store_release_gpu(&counters.idle, (u64)idle);
}

// How long a paused worker keeps up its heartbeat. A host calibrates a clock in a few milliseconds. A host that does not has
// failed, and the supervisor must notice.
static constexpr i64 stand_still_ns_max = 2000000000;

// Pauses for as long as the control block requests it, or until the kernel must end. Runs on the first thread, between two steps.
RH_OUTLINE void stand_still_while_wanted() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u64 since = nanoseconds();
    for (;;) {
        // Acquire, at gpu scope: pairs with the release in `run_control`, so a worker that resumes uses the new time.
        shared.wishes = load_acquire_gpu(&worker.memory.control().wishes.word);
        shared.epoch_offset_ns = load_relaxed_gpu(&worker.memory.control().epoch_offset_ns.word);
        if ((shared.wishes & wish::stand_still) == 0 || (shared.wishes & (wish::end | wish::leave)) != 0) return;
        // Signed, because the clock itself is in doubt.
        if ((i64)(nanoseconds() - since) < stand_still_ns_max) shared.steps++;
        const bool idle = shared.pool.spilling == 0 && shared.out[0].head == 0 && shared.restored.head == 0 &&
                          !ready(worker.memory, worker.number, shared.head);
        publish(idle);
        rest_between_passes();
    }
}

// A worker that is never idle publishes its counters after this many steps.
static constexpr u64 published_every = 16;

// Publishes counters and handles the control block's requests between two steps. Runs on the first thread. Returns whether the
// worker must end.
RH_OUTLINE bool look_around(u32 count, u32& rounds) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const bool idle = count == 0 && shared.pool.spilling == 0 && shared.out[0].head == 0 && shared.stirred == 0 &&
                      shared.restored.head == 0;
    shared.stirred = 0;
    // An idle worker publishes once, and again after it has done something. A busy one publishes only now and then, because it
    // costs a trip to the L2 cache.
    if (idle ? rounds < 2 : shared.steps % published_every == 0) {
        publish(idle);
    } else if (!idle) {
        // Other blocks rely on these two meanwhile. Relaxed, at gpu scope, both: the counts publish nothing else.
        store_relaxed_gpu(&worker.memory.counters(worker.number).finished, shared.finished);
        store_relaxed_gpu(&worker.memory.counters(worker.number).spilled_now, (u64)shared.pool.spilling);
    }
    // The clock may have been set during a long step. Relaxed, at gpu scope: as in `step`.
    if (worker.now_us() - shared.watch.step_us > 100) {
        shared.epoch_offset_ns = load_relaxed_gpu(&worker.memory.control().epoch_offset_ns.word);
    }
    rounds = idle ? (rounds < 1000000 ? rounds + 1 : rounds) : 0;
    if ((shared.wishes & wish::stand_still) != 0) stand_still_while_wanted();
    if ((shared.wishes & wish::leave) != 0) {
        publish(false);
        return true;
    }
    shared.cut = cut_due(worker.memory, shared.wishes, shared.cuts);
    if (!idle) return false;
    // The request was seen before the step that found nothing, so nothing arrived after it.
    if ((shared.wishes & wish::end) != 0) return true;
    if ((shared.wishes & wish::give_up) != 0) {
        // If the device makes checkpoints, the last one contains the timers.
        for (u32 at = shared.keeps != 0 ? 0 : shared.timers.pop(~0ull); at != 0; at = shared.timers.pop(~0ull)) {
            Header& header = worker.entries()[at].message.header;
            worker.entries()[at].destination = to_away;
            header.kind = dead_letter;
            header.reason = stopping;
            shared.dead++;
            worker.entries().append(shared.out[0], at);
            shared.stirred = 1;
        }
        // Release, at gpu scope: pairs with the acquire in `sum`. A reader that sees the end also sees the credits that the dead
        // letters took.
        if (shared.out[0].head == 0) store_release_gpu(&worker.memory.counters(worker.number).ended, (u64)1);
    }
    return false;
}

RH_OUTLINE void run_worker() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    u32 rounds = 0;
    if (thread_index() == 0) worker.begin();
    sync_block();
    if (shared.keeps != 0 && !restore()) return;
    if (thread_index() == 0) {
        // The restored messages go before all others.
        shared.withheld = shape::inbox_slots;
        refill();
        stand_still_while_wanted();
    }
    sync_block();
    for (;;) {
        u32 count = 0;
        if constexpr (warps > 1) {
            if (warp_index() == 0) {
                for (;;) {
                    count = step<WarpGroup>(worker);
                    if (shared.whole != 0) break;
                    if (thread_index() == 0) shared.ended = look_around(count, rounds);
                    sync_warp();
                    if (shared.ended != 0 || shared.cut != 0) break;
                    rest(rounds);
                }
            }
            sync_block();
            if (shared.ended != 0) return;
            if (shared.cut != 0) {
                if (!take_part()) return;
                tidy();
                rounds = 0;
                continue;
            }
            do {
                count = step<BlockGroup>(worker);
                if (thread_index() == 0) {
                    shared.whole = 0;
                    const bool over = look_around(count, rounds);
                    // Neither `ended` nor `cut` is read below: they are for the first warp to write, while others may still read.
                    if (over) shared.next = Next::end;
                    else if (shared.cut != 0) shared.next = Next::cut;
                    else shared.next = count > warp_threads ? Next::batch : Next::warp;
                }
                sync_block();
            } while (shared.next == Next::batch);
            if (shared.next == Next::end) return;
            if (shared.next == Next::cut) {
                if (!take_part()) return;
                tidy();
                rounds = 0;
            }
        } else {
            count = step<BlockGroup>(worker);
            if (thread_index() == 0) shared.ended = look_around(count, rounds);
            sync_block();
            if (shared.ended != 0) return;
            if (shared.cut != 0) {
                if (!take_part()) return;
                tidy();
                rounds = 0;
            }
            rest(rounds);
        }
    }
}

}  // namespace rh
#endif
