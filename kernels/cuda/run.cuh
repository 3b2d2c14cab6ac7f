// A *run*: the messages of one actor in a sorted batch, which one thread works through. Plain messages go straight to the handler.
// All others pass `admit` first.
#ifndef RH_RUN
#define RH_RUN

namespace rh {

// A thread's cached data about an actor, between two of its messages.
struct Running {
    Slot* slot;
    // It has stopped: the next message finds a new actor in its place.
    bool gone;

    RH_MEMBER Slot* actor() const { return gone ? nullptr : slot; }
    RH_MEMBER void stop() {
        gone = true;
        Worker::count_actor(*slot, ~(u64)0);
    }
};

// Starts a new actor in the slot of one that has stopped.
RH_FN void begin_anew(Running& running) {
    Slot& slot = *running.slot;
    if (state_grows(slot.type_index)) Worker::resize(slot, 0);
    u32 bytes = 0;
    with_type(slot.type_index, [&](auto tag) { bytes = slot_bytes_of<typename decltype(tag)::Actor>(); });
    u64* words = reinterpret_cast<u64*>(slot.state());
    for (u32 i = 0; i < (bytes - sizeof(Slot)) / 8; i++) words[i] = 0;
    Worker::write_defaults(slot);
    slot.handled = 0;
    slot.faults = 0;
    running.gone = false;
    Worker::count_actor(slot, 1);
}

// Calls `see` with the askers and timers of the tell or ask at a place. It skips a message that is not a value of its type.
template <class See>
RH_FN void each_asker_at(u32 place, u32 type_index, const See& see) {
    with_type(type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor A;
        if constexpr (A::message_has_askers) {
            Message message;
            Worker::read(place, message);
            typename A::Message value;
            Heap heap = heap_for<A>();
            const u32 size = value_bytes<typename A::Message>(message.payload(), message.header.len);
            if (message.header.len >= size && load_message(heap, value, message.payload(), size)) each_asker(value, see);
        }
    });
}

// Returns whether the tell or ask at a place contains a timer. An actor that does not exist has none, so the message creates none.
RH_OUTLINE bool has_timer(u32 place, u32 type_index) {
    bool found = false;
    each_asker_at(place, type_index, [&](const ActorId& timer) { found = found || is_set(timer); });
    return found;
}

// Fails the asks that the message at a place carries.
RH_OUTLINE void fail_askers_at(const Header& header, u32 place, u32 type_index) {
    Worker worker;
    const ActorId self = make_id(header.to_type, header.to_key);
    each_asker_at(place, type_index, [&](const ActorId& asker) {
        if (header.from_type != 0 && is_waiting(asker)) worker.answer_asker(asker, self, error, no_reply, 0);
    });
}

// Drops a message for which `has_timer` holds. Its asks fail, as they do when an existing actor has cancelled the timer.
RH_OUTLINE void drop_cancelled(const Message& message, u32 place, u32 type_index) {
    Worker worker;
    const Header& header = message.header;
    fail_askers_at(header, place, type_index);
    const ActorId forwarded = Worker::forwarded_asker(message);
    if (header.kind == ask || is_waiting(forwarded)) worker.answer_error(header, no_reply, 0, forwarded);
}

// Decides about the message at position `at` of a run that ends at `to`. Returns whether the handler is to run it; its actor then
// exists. Otherwise the message is done with.
RH_OUTLINE bool admit(Running& running, u32 type_index, u32 at, u32 to) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Hand& hand = worker.memory.hand(worker.number, thread_index());
    const u32 place = shared.meta[at] & 0xffffu;
    Message message;
    worker.read(place, message);
    const Header& header = message.header;
    const auto refuse = [&](Reason reason) {
        worker.not_handled(message, reason);
        return false;
    };
    hold(hand, header);
    if (running.actor() != nullptr && is_parked(*running.slot)) {
        park(*running.slot, place);
        return false;
    }
    if (header.kind == inspect && header.reason == actor_stopped) {
        if (running.actor() != nullptr && !can_find_askers(*running.slot) && may_hand_over(worker.memory)) {
            hand_over(*running.slot, place, Limit::heap);
            return false;
        }
        if (stop_actor(running.actor(), type_index, message, at + 1, to)) running.stop();
        return false;
    }
    if (header.kind == inspect) {
        with_type(type_index, [&](auto tag) { answer_inspect<typename decltype(tag)::Actor>(message, running.actor(), place); });
        return false;
    }
    if (header.kind != tell && header.kind != ask) return refuse(malformed);
    if (shared.suspects != 0 && is_condemned(worker.memory, shared.suspects, message, hand)) return refuse(poison);
    if (header.reason == actor_stopped) {
        fail_askers_at(header, place, type_index);
        return refuse(actor_stopped);
    }
    if (running.actor() == nullptr && has_timer(place, type_index)) {
        drop_cancelled(message, place, type_index);
        return false;
    }
    // Such a message creates nothing. An actor that has handled no message was created for a later one.
    if (reason_of(header) == overloaded && (running.actor() == nullptr || running.slot->handled == 0)) return refuse(overloaded);
    if (shared.careful_until_ns != 0) say_hand(worker.memory, worker.number, hand);
    // In a run with an inspect, the first thread creates the actor when it reaches a message that needs it.
    if (running.slot == nullptr && thread_index() == 0) {
        running.slot = worker.create_for_message(header.to_key, header.to_type, type_index);
    }
    if (running.slot == nullptr) return refuse(worker.is_over_quota(header.to_type, type_index) ? over_quota : device_out_of_memory);
    if (running.gone) begin_anew(running);
    const u64 forms = running.slot->handled | (u64)form_of(header) << form_in_handled;
    if (forms >> form_in_handled == 3) return refuse(key_collision);
    running.slot->handled = forms;
    return true;
}

// How far a run has come.
struct Progress {
    u32 at;
    u32 handled;
    u32 replies;
};

// Runs the handler for the messages up to position `to`, one at least. Returns early if one has another outcome than usual, or if
// the launch's time is up.
RH_FN Outcome run_through(u32 type_index, Slot* slot, Progress& progress, u32 to, bool admitted) {
    Worker worker;
    const WorkerShared& shared = worker.shared;
    Hand* const hand = &worker.memory.hand(worker.number, thread_index());
    u32* const beat = &worker.memory.counters(worker.number).progress.word;
    const u32 from = progress.at, earlier = (u32)shared.finished;
    const Deadline deadline;
    Outcome outcome = Outcome::handled;
    with_own_type(type_index, [&](auto tag) {
        const u32* metas = shared.meta + from;
        u32 meta = *metas;
        do {
            // The next place is loaded while this message runs.
            const u32 place = meta & 0xffffu;
            meta = *++metas;
            const Turn turn{slot, hand, worker.next_stamp(2), place, Places{0, 0}, admitted};
            const Turned turned = handle<typename decltype(tag)::Actor>(turn);
            outcome = turned.outcome;
            progress.replies += turned.replies;
            progress.at++;
            // Relaxed, at gpu scope: the control block only watches it change. In a kernel that returns, each launch is a heartbeat.
            if constexpr (!shape::returns) store_relaxed_gpu(beat, earlier + progress.at);
        } while ((outcome == Outcome::handled) & (progress.at < to) & !deadline.has_passed());
    });
    progress.at -= outcome == Outcome::declined;
    progress.handled += progress.at - from;
    return outcome;
}

// Works through the run `from` to `to` of the sorted batch. It is not inlined, so that it does not share the batch loop's registers.
RH_OUTLINE void run(u32 from, u32 to) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u32 type_index = (shared.meta[from] >> 16) % shape::types, timed = shared.watch.place - 1;
    const bool wary = shared.suspects != 0 || shared.careful_until_ns != 0;
    // Some message of the batch is ahead of the clock, so the clock must observe each one before it runs.
    const bool ahead = shared.latest > shared.hlc;
    Running running{shared.slot[from], shared.stopped[from]};
    Progress progress{from, 0, 0};
    u32 owed = to;
    if (shape::returns && RH_RARELY(bookmark.resumes_batch != 0)) {
        u32& left = worker.memory.left_of_run(worker.number, from);
        progress.at = to - left;
        if (left != 0 && exchange_shared(&bookmark.owes_message, 0u) != 0) owed = progress.at;
        left = 0;
    }
    for (Outcome outcome = Outcome::handled; progress.at < to && !(Deadline{}.has_passed() && progress.at != owed);) {
        const u32 at = progress.at;
        const bool admits = (outcome == Outcome::declined) | wary | (running.actor() == nullptr);
        if (RH_RARELY(admits)) {
            // A copy, so that the original stays in registers.
            Running changed = running;
            const bool runs = admit(changed, type_index, at, to);
            running = changed;
            outcome = Outcome::handled;
            progress.at += !runs;
            if (!runs) continue;
        }
        if (ahead) {
            const Header& header = staged.place[shared.meta[at] & 0xffffu].header;
            if (header.kind == tell || header.kind == ask) worker.observe_near(header.hlc);
        }
        const u64 begun_ns = RH_RARELY(at == timed) ? nanoseconds() : 0;
        const u32 until = admits | ahead | (at == timed) ? at + 1 : at < timed && timed < to ? timed : to;
        outcome = run_through(type_index, running.slot, progress, until, admits);
        if (RH_RARELY(at == timed) && outcome != Outcome::declined) {
            worker.note_timed(type_index, staged.place[shared.meta[at] & 0xffffu].header.hlc, begun_ns, nanoseconds());
        }
        if (RH_RARELY(outcome == Outcome::stopped)) running.stop();
    }
    // Relaxed, at gpu scope: as in `hold`.
    store_relaxed_gpu(&worker.memory.hand(worker.number, thread_index()).type, 0u);
    worker.count_type(shared.meta[from] >> 16, &TypeCounts::handled, progress.handled);
    if (progress.replies != 0) shared.replies.add(progress.replies);
    shared.slot[from] = running.slot;
    shared.stopped[from] = running.gone;
    if (running.gone) exchange_shared(&shared.stops, 1u);
    if (shape::returns && RH_RARELY(progress.at < to)) {
        worker.memory.left_of_run(worker.number, from) = to - progress.at;
        exchange_shared(&bookmark.is_interrupted, 1u);
    }
}

// Refuses a run of messages whose type is not registered.
RH_OUTLINE void refuse_all(u32 from, u32 to) {
    for (u32 at = from; at < to; at++) {
        const u32 place = worker_shared.meta[at] & 0xffffu, kind = staged.place[place].header.kind;
        Worker::reject(place, kind == inspect ? no_actor : kind == tell || kind == ask ? unknown_type : malformed);
    }
}

}  // namespace rh
#endif
