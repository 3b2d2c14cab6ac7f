// A worker's reports to the control block, and its responses to that block's requests. All of it runs on the first thread, while no
// handler does.
#ifndef RH_REPORT
#define RH_REPORT

namespace rh {

// Publishes how far the worker has read its rings. Relaxed, at gpu scope, both: they are approximate levels.
RH_FN void publish_levels(const WorkerShared& shared, Counters& to) {
    const u32 taken = shared.taken, level = (u32)intake_shared.head[ingress_source] - shared.backlog - shared.pool.own_waiting;
    store_relaxed_gpu(&to.taken, taken);
    store_relaxed_gpu(&to.level, level);
}

// How often a kernel that returns is launched to check whether held timers may fire.
static constexpr u64 hold_poll_us = 100000;

// Returns when a worker that has timers must run again.
RH_OUTLINE u64 next_wake_us() {
    Worker worker;
    const Timers& timers = worker.shared.timers;
    const u64 first_us = timers.first_us(), poll_us = timers.held != 0 ? worker.now_us() + hold_poll_us : ~0ull;
    return first_us < poll_us ? first_us : poll_us;
}

// Publishes the worker's counters.
RH_OUTLINE void publish(bool idle) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Counters& to = worker.memory.counters(worker.number);
    // All are loaded before the first is stored, so that the loads overlap.
    const u64 sent = shared.pool.sent.total(), replies = shared.replies.total(), spilled = shared.pool.spilled.total();
    const struct {
        u64* at;
        u64 value;
    } counts[] = {{&to.steps, shared.steps},
                  {&to.finished, shared.finished},
                  {&to.sent, sent},
                  {&to.faults, shared.faults},
                  {&to.dead, shared.dead},
                  {&to.replies, replies},
                  {&to.replies_unasked, shared.replies_unasked},
                  {&to.actors, shared.actors},
                  {&to.created, shared.created},
                  {&to.stopped, shared.stopped_count},
                  {&to.spilled, spilled},
                  {&to.spilled_now, shared.pool.spilling},
                  {&to.timers, shared.timers.count},
                  {&to.table_bytes, shared.table_bytes},
                  {&to.away_waiting, shared.pool.away_waiting},
                  {&to.busy_us, shared.watch.busy_us},
                  {&to.clock_us, worker.clock() >> 12},
                  {&to.from_future, shared.watch.from_future}};
    shared.pool.sent.settle(sent);
    shared.replies.settle(replies);
    shared.pool.spilled.settle(spilled);
    // Relaxed, at gpu scope, all: while a worker is busy, its counts are for monitoring and for approximate levels.
#pragma unroll
    for (u32 i = 0; i < sizeof(counts) / sizeof(counts[0]); i++) store_relaxed_gpu(counts[i].at, counts[i].value);
    if constexpr (shape::returns) {
        store_relaxed_gpu(&to.due_us, shared.timers.count != 0 ? next_wake_us() : ~0ull);
    }
    publish_levels(shared, to);
    shared.published_ns = nanoseconds();
    // Release, at gpu scope: pairs with the acquire in `carry` and the fence in `is_at_rest`. A reader that sees an idle worker
    // sees its counters, and the tails of all that it has sent.
    if (idle) store_release_gpu(&to.idle, idle_mark | shared.taken);
    else store_relaxed_gpu(&to.idle, (u64)0);
}

// About one pass of the control block.
static constexpr u64 publish_interval_ns = 50000;

// Reports between two lone messages. The worker cannot poll meanwhile, so most counters wait until they are due, or until it is idle.
RH_FN void publish_briefly(Worker& worker) {
    if (RH_RARELY(nanoseconds() - worker.shared.published_ns > publish_interval_ns)) return publish(false);
    Counters& to = worker.memory.counters(worker.number);
    publish_levels(worker.shared, to);
    // Relaxed, at gpu scope: as in `publish`.
    store_relaxed_gpu(&to.idle, (u64)0);
}

// Returns whether the worker holds messages that are in no ring, or a broadcast.
RH_FN bool holds_messages(const WorkerShared& shared) {
    return (shared.pool.spilling | shared.sent[0].out.head | (u32)shared.sweep.phase) != 0;
}

// How long a paused worker keeps up its heartbeat. A host calibrates a clock in a few milliseconds. A host that does not has
// failed, and the supervisor must notice.
static constexpr i64 stand_still_ns_max = 2000000000;

// Pauses for as long as the control block requests it, or until the block must return.
RH_OUTLINE void stand_still_while_wanted() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u64 since = nanoseconds();
    for (;;) {
        // Acquire, at gpu scope: pairs with the release in `run_control`, so a worker that resumes uses the new time.
        shared.wishes = load_acquire_gpu(&worker.memory.control().wishes.word);
        shared.epoch_offset_ns = load_relaxed_gpu(&worker.memory.control().epoch_offset_ns.word);
        if constexpr (shape::returns) bookmark.deadline_ns = load_relaxed_gpu(&worker.memory.launches().deadline_ns.word);
        if ((shared.wishes & wish::stand_still) == 0 || (shared.wishes & (wish::end | wish::interrupt)) != 0) return;
        // Signed, because the clock itself is in doubt.
        if ((i64)(nanoseconds() - since) < stand_still_ns_max) shared.steps++;
        publish(!holds_messages(shared));
        rest_between_passes();
    }
}

// Turns the worker's timers into dead letters, at the end. If the device makes checkpoints, the last one contains them instead.
RH_OUTLINE void give_up_timers() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    // A few at a time, so that the worker can be interrupted.
    for (u32 count = 0; count < shape::threads && shared.keeps == 0 && shared.timers.count != 0; count++) {
        const u32 at = shared.timers.pop();
        Header& header = worker.entries()[at].message.header;
        worker.entries()[at].destination = to_away;
        header.kind = dead_letter;
        header.reason = stopping;
        shared.dead++;
        worker.entries().append(shared.sent[0].out, at);
    }
    // Release, at gpu scope: pairs with the fence in `is_at_rest`. A reader that sees the end also sees the tail that the dead
    // letters have moved.
    if (shared.sent[0].out.head == 0) store_release_gpu(&worker.memory.counters(worker.number).ended, (u64)1);
}

// The most steps between two rounds of a sweep, while actors' messages wait.
static constexpr u32 steps_per_round = 8;

// Reports a step that ran `count` messages, and returns the next action. `rounds` counts the idle steps in a row.
RH_OUTLINE Next look_around(u32 count, u32& rounds) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    // A paused worker may have messages, so it must keep publishing its heartbeat.
    const bool is_paused = (shared.wishes & wish::pause) != 0;
    if (is_paused) rest_between_passes();
    const bool at_rest = count == 0 && shared.stirred == 0 && shared.restored == 0 && !holds_messages(shared) && !is_paused;
    shared.stirred = 0;
    if (at_rest && (shared.wishes & wish::give_up) != 0) give_up_timers();
    const bool idle = at_rest && !holds_messages(shared);
    if (!idle || rounds == 0) publish(idle);
    rounds = idle ? (rounds < 1000000 ? rounds + 1 : rounds) : 0;
    // The clock may have been set during a long step. Relaxed, at gpu scope: as in `begin_step`.
    if (worker.now_us() - shared.watch.step_us > 100) {
        shared.epoch_offset_ns = load_relaxed_gpu(&worker.memory.control().epoch_offset_ns.word);
    }
    if ((shared.wishes & wish::stand_still) != 0) stand_still_while_wanted();
    if ((shared.wishes & wish::leave) != 0) {
        publish(false);
        return Next::end;
    }
    if ((shared.wishes & wish::suspend) != 0) return Next::end;
    // The request was seen before the step that found nothing, so nothing arrived after it.
    if (idle && (shared.wishes & wish::end) != 0) return Next::end;
    shared.cut = cut_due(worker.memory, shared.wishes, shared.cuts);
    // A worker that has failed has dropped a message, so its state must not reach a checkpoint. Relaxed, at gpu scope: a barrier has
    // followed its own block's store.
    if (shared.cut != 0 && load_relaxed_gpu(&worker.memory.control().failed.word) != 0) shared.cut = 0;
    const bool sweeps = shared.sweep.phase != Phase::none && (shared.backlog == 0 || shared.steps % steps_per_round == 0);
    return shared.cut != 0 ? Next::cut : sweeps ? Next::sweep : count > warp_threads ? Next::batch : Next::warp;
}

}  // namespace rh
#endif
