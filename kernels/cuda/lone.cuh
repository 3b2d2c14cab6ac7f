// A worker that has little to do only polls, with its first warp. A message that is found goes to the front of the queue and runs at
// once. Anything that the queue cannot do ends the polling, and is left to a step.
#ifndef RH_LONE
#define RH_LONE

namespace rh {

// Returns whether a worker may go on without steps.
RH_FN bool may_poll(const WorkerShared& shared) {
    return (shared.wishes & ~wish::ask) == 0 && shared.restored == 0 && shared.suspects == 0 && shared.careful_until_ns == 0 &&
           shared.timers.held == 0 && !holds_messages(shared);
}

// Advances the worker's clock, and returns whether a timer is due. The offset has just been asked for. Runs on the first thread.
RH_FN bool keep_up_with_time(Worker& worker, u64 epoch_offset_ns) {
    WorkerShared& shared = worker.shared;
    u64 now_us = worker.now_us();
    // The clock may have been set during a long handler or a rest. Otherwise the new offset need not be waited for.
    if (RH_RARELY(now_us - shared.watch.step_us > 100)) now_us = (nanoseconds() + epoch_offset_ns) / 1000;
    worker.observe(now_us << 12);
    shared.watch.begin_step(now_us);
    return shared.timers.count != 0 && shared.timers.heap[0].due_us <= now_us;
}

// Polls, and runs arriving messages, until a step is needed. All threads of the first warp call it.
RH_OUTLINE Lookout<worker_sources> run_lone_messages(Lookout<worker_sources> lookout) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const bool is_first = warp_lane_index() == 0;
    Queue queue{worker.memory, worker.number, &worker.memory.hand(worker.number, 0), 0, 0};
    const Intake<worker_sources> intake{queue.memory, queue.worker};
    for (u32 quiet = 0;;) {
        // Relaxed, at gpu scope, both: as in `begin_step`. They are used after the poll, when they have arrived.
        const u32 wishes = load_relaxed_gpu(&queue.memory.control().wishes.word);
        const u64 epoch_offset_ns = load_relaxed_gpu(&queue.memory.control().epoch_offset_ns.word);
        if (ballot(is_first && keep_up_with_time(worker, epoch_offset_ns)) != 0) break;
        sync_warp();
        const u64 hlc = shared.hlc;
        const u32 timed = shared.watch.due_in(), watches_own = ballot(lookout.source == queue.worker);
        const u32 own_waiting = outlets[queue.worker].tail - (u32)intake_shared.head[queue.worker];
        const bool has_queued = queue.head != queue.tail;
        // After a rest, the clock would be too old for more polls.
        const Sighting seen = lookout.poll(intake, has_queued || quiet >= rest_after ? 1 : polls_max);
        if (RH_RARELY(ballot((wishes & ~wish::ask) != 0) != 0)) break;
        const u32 fetches = seen.ready != 0;
        sync_warp();
        if (!RH_RARELY(!fetches & !has_queued)) {
            queue.head -= fetches;
            if (seen.is_mine()) {
                Place place = seen.flits.unpacked();
                place.header.lap = fetched;
                staged.place[queue.head % queue_places].copy(place);
                shared.hlc = place.header.hlc > hlc ? place.header.hlc : hlc;
            }
            sync_warp();
            const u32 fetches_own = (seen.ready & (0u - seen.ready) & watches_own) != 0;
            Served served{};
            if (is_first) served = queue.serve(own_waiting == fetches_own ? runs_max : fetches, timed);
            // A fetched message that has not run is still in its ring.
            const u32 took = ballot(served.ran != 0) != 0 ? fetches : 0;
            // Nor does its stamp count yet.
            if (is_first && fetches != took) shared.hlc = hlc;
            if (is_first) account(worker, served, took, timed);
            queue.head = shuffle(queue.head, 0) + (fetches - took);
            queue.tail = shuffle(queue.tail, 0);
            sync_warp();
            if (took != 0) lookout.take(intake, seen);
            if (ballot(is_first && (served.stuck || holds_messages(shared))) != 0) break;
            quiet = 0;
        } else if (ballot(seen.waiting != 0) == 0) {
            // This takes a fence, which a quick answer should not have to wait for. So it comes after the first empty polls.
            if (is_first && quiet == 0) publish(true);
            rest(quiet += quiet < 1000000);
        }
        if (is_first) shared.epoch_offset_ns = epoch_offset_ns;
        if (!lookout.keeps_up(seen)) break;
    }
    sync_warp();
    // Before a batch runs, because another thread of it may run an actor that has sent something here.
    if (is_first) drain(queue.head, queue.tail);
    sync_warp();
    send_entries(worker);
    sync_warp();
    return lookout;
}

}  // namespace rh
#endif
