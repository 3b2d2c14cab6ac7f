// A *sweep* runs a broadcast: the worker passes over the pages of one type, in *rounds* of one actor per thread. Each actor gets an
// ordinary tell, so a round is a batch without a sort or a lookup. `kernels/src/cpu/worker/sweep.rs` does the same on a CPU.
//
// Steps between the rounds run the messages of this device's actors. Messages from outside wait until the sweep has ended.
#ifndef RH_SWEEP
#define RH_SWEEP

namespace rh {

// How many slots each thread examines in a round at most, if few of their actors are wanted.
static constexpr u32 scans_max = 64;
// A worker that is short of entries runs this many other messages for each round. It must not stop: actors may keep up their backlog
// forever, and cuts wait for the sweep.
static constexpr u32 crowded_interval = 256 * batch_max;

// Returns whether a round is due. Runs on the first thread.
RH_FN bool has_room_for_round(const WorkerShared& shared) {
    const bool crowded = 4 * shared.pool.spilling > shared.pool.given - shared.pool.taken;
    return !crowded || (u32)shared.finished - shared.sweep.finished >= crowded_interval;
}

// Puts the next wanted actors into `shared.slot`, and returns their number. They are packed, so that a sweep of few shards still
// fills its rounds. All threads call it.
RH_OUTLINE u32 collect_actors() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Sweep& sweep = shared.sweep;
    const Broadcast& broadcast = worker.broadcast();
    const u32 me = thread_index(), type_id = broadcast.tell.header.to_type, most = shared.careful_until_ns != 0 ? 1 : batch_max;
    u32 page = sweep.page, at = sweep.at, count = 0;
    for (u32 scans = 0; scans < scans_max && page != 0 && count < most; scans++) {
        const u32 used = worker.memory.page(page - 1).used, older = worker.memory.page(page - 1).older;
        Slot* const slot = worker.table().slot_of(page - 1, at + me < used ? at + me : 0, broadcast.slot_bytes);
        const bool wanted = (at + me < used) & (slot->type_id == type_id) & broadcast.has(Memory::shard_of(slot->key));
        const u32 votes = ballot(wanted);
        if (warp_lane_index() == 0) shared.meta[warp_index()] = ones(votes);
        sync_block();
        u32 place = count + ones(votes & lanes_before());
        for (u32 warp = 0; warp < warps; warp++) {
            place += warp < warp_index() ? shared.meta[warp] : 0;
            count += shared.meta[warp];
        }
        if (wanted && place < most) shared.slot[place] = slot;
        if (wanted && place == most) shared.word = at + me;
        sync_block();
        at = count > most ? shared.word : at + shape::threads;
        if (at >= used) page = older, at = 0;
    }
    sync_block();
    if (me == 0) sweep.page = page, sweep.at = at;
    return count < most ? count : most;
}

// Stages the tell for the actor that this thread has in `shared.slot`.
RH_FN void stage_tell(Worker& worker) {
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index();
    worker.broadcast().address(staged.place[me], *shared.slot[me]);
    shared.key[me] = staged.place[me].header.to_key;
    shared.meta[me] = worker.broadcast().type_index << 16 | me;
    shared.stopped[me] = false;
}

// Sends the output of a round, and counts it. All threads call it, after a barrier.
RH_FN void finish_round(Worker& worker, u32 count) {
    WorkerShared& shared = worker.shared;
    if (thread_index() < batch_max) send_entries(worker);
    sync_block();
    if (thread_index() != 0) return;
    if (shared.sweep.page == 0) end_sweep(worker);
    else shared.sweep.phase = Phase::running;
    end_batch(worker, count, shared.watch.step_us);
    shared.sweep.finished = (u32)shared.finished;
}

// Runs the next actors of the sweep. All threads call it.
RH_FN void run_round(Worker& worker) {
    WorkerShared& shared = worker.shared;
    const u32 me = thread_index(), count = collect_actors();
    if (me < count) stage_tell(worker);
    if (me == 0 && count > 0) {
        shared.watch.begin_step(worker.now_us());
        shared.watch.begin_batch(count, shared.steps);
        worker.observe(shared.watch.step_us << 12);
        // Relaxed, at gpu scope: like the counts of `publish`.
        add_relaxed_gpu(&worker.memory.counters(worker.number).swept, (u64)count);
        shared.sweep.phase = Phase::round;
    }
    sync_block();
    if (is_wide(worker.broadcast().type_index)) run_in_turn(count);
    else if (me < count) run(me, me + 1);
    sync_block();
    if (!is_interrupted()) finish_round(worker, count);
    else if (me == 0) shared.count = count;
}

// Begins the sweep that is due, or continues the running one, if nothing prevents that. All threads call it.
RH_OUTLINE void advance_sweep() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const bool is_due = shared.sweep.phase == Phase::due;
    if (is_due && warp_index() == 0) worker.intake().look(ingress_source);
    sync_block();
    bool runs = false;
    if (thread_index() == 0) {
        if (is_due) begin_sweep();
        runs = shared.sweep.phase == Phase::running && has_room_for_round(shared);
        if (!runs && shared.watch.worked == 0) pause(100);
    }
    if (any<BlockGroup>(runs, &shared.word)) run_round(worker);
}

}  // namespace rh
#endif
