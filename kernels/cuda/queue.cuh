// The worker's own queue. While messages come one at a time, the first thread runs them alone, and their handlers' output goes into
// a queue in shared memory. A message for an actor of this worker runs straight from there, without a trip to the L2 cache. Any
// other is stored into its ring.
//
// The queue continues the worker's ring to itself: a message runs from it only while that ring is empty. Whatever cannot run
// from it goes into that ring, before any entry is sent. So the queue is empty during every step and cut, which know nothing of it.
#ifndef RH_QUEUE
#define RH_QUEUE

namespace rh {

// The most messages that run between two polls.
static constexpr u32 runs_max = 64;
// In the place of a destination: the message has come from a ring.
static constexpr u32 fetched = ~1u;

// Spills the message at a place, unless its ring has room after all. Returns whether it has spilled.
RH_OUTLINE bool spill_if_full(u32 place, u32 destination) {
    Worker worker;
    Pool& pool = worker.shared.pool;
    const Route route = route_to(worker.memory, worker.number, destination);
    // New room belongs to spilled messages first.
    if (pool.spilling == 0) route.outlet.refresh(route.ring);
    if (route.outlet.room() > (i32)route.floor) return false;
    if (const u32 entry = worker.take_entry()) {
        worker.read(place, worker.entries()[entry].message);
        worker.entries().spill(pool, destination, entry);
        pool.spilled.add(1);
    }
    return true;
}

// Stores the message at a place into its ring.
RH_FN void forward(const Memory& memory, u32 worker, u32 place, u32 destination) {
    Flits flits;
    flits.pack(staged.place[place]);
    const Route route = route_to(memory, worker, destination);
    // A head that is refreshed meanwhile gives the same index.
    const Outlet outlet = route.outlet;
    if (RH_RARELY(outlet.room() <= (i32)route.floor) && spill_if_full(place, destination)) return;
    const u64 index = outlet.index_of(outlet.tail);
    flits.store(route.ring.slot(index), route.ring.lap(index));
    announce(route.ring, 1);
    route.outlet.tail = outlet.tail + 1;
}

// Frees an actor that has stopped outside of a batch.
RH_OUTLINE void remove_now(Slot* slot) {
    Worker worker;
    worker.count_actor(*slot, ~(u64)0);
    worker.remove(slot);
    if (worker.shared.emptied != 0 && worker.shared.keeps == 0) give_back_all_pages();
}

// The first thread's counts for one uninterrupted run.
struct Served {
    u32 ran;
    // Messages that it has stored into the rings of other workers.
    u32 forwarded;
    u32 replies;
    // The first message of the queue cannot run from it.
    bool stuck;
    // The type that ran last, and how many messages had run before that type's began.
    u32 type_index;
    u32 before;

    RH_MEMBER void count_type() {
        if (ran != before) Worker().count_type(type_index, &TypeCounts::handled, ran - before);
        before = ran;
    }
};

// The message that was timed last. It is reported once its handler's output has been sent.
struct Timed {
    u32 type_index;
    u64 stamp;
    u64 begun_ns;
    u64 ended_ns;
};
RH_SHARED Timed timed_last;

// Finds out where the actor of the message at a place is, and remembers it if it exists.
RH_OUTLINE Known get_to_know(u32 place) {
    Worker worker;
    const Header& header = staged.place[place].header;
    Known known{header.to_key, header.to_type, worker.destination_of(make_id(header.to_type, header.to_key)), nullptr};
    if (known.where == worker.number) {
        known.slot = worker.table().find(known.key, known.type_id);
        if (known.slot == nullptr) return known;
        known.where |= type_index_of(*known.slot) << 16;
    }
    return known_place(known.key, known.type_id) = known;
}

// The first message of the queue: its lap word, and its actor unless `differs` is set.
struct Front {
    u32 lap;
    u32 differs;
    Known known;
    // The queue is empty or too long, or a message has gone into an entry.
    bool needs_step;
};

// The queue, and the addresses that serving it needs. It is in the registers of the first thread.
struct Queue {
    Memory memory;
    u32 worker;
    Hand* hand;
    // Numbers of places, which wrap.
    u32 head;
    u32 tail;

    // Looks the first message up. The result is meaningless if the queue is empty.
    RH_MEMBER Front peek() const {
        const Header header = staged.place[head % queue_places].header;
        const Known known = known_place(header.to_key, header.to_type);
        return Front{header.lap, known.differs(header), known, (bool)((tail - head - 1 >= few) | (worker_shared.sent[0].out.head != 0))};
    }

    // Runs the first message, and the following ones for known actors of the same type, until `most` have run. Each type has a copy
    // of this loop, so that a hop needs one branch and no choice of handler. `slot` receives the last actor.
    template <class A>
    RH_MEMBER Outcome run_type(Front& front, Served& served, u32 most, Slot*& slot) {
        WorkerShared& shared = worker_shared;
        const u32 where = front.known.where;
        const u64 hlc = shared.hlc + 1;
        u32 ticks = shared.ticks;
        const Deadline deadline;
        Turned turned;
        do {
            // No other thread takes stamps, so they need no atomic.
            shared.ticks = ticks + 2;
            slot = front.known.slot;
            turned = handle<A>(Turn{slot, hand, hlc + ticks, head % queue_places, Places{tail, head + queue_places}, false});
            head++;
            tail = turned.next;
            served.replies += turned.replies;
            front = peek();
            ticks = shared.ticks;
            // Relaxed, at gpu scope: as in `run_through`.
            store_relaxed_gpu(&memory.counters(worker).progress.word, ++served.ran);
        } while (((front.differs | (front.known.where ^ where) | (u32)turned.outcome) == 0) & (front.lap != to_replies) &
                 !front.needs_step & (served.ran != most) & !deadline.has_passed());
        head -= turned.outcome == Outcome::declined;
        served.ran -= turned.outcome == Outcome::declined;
        return turned.outcome;
    }

    // Runs and forwards messages in their order, until the queue is empty or `most` have run. The one with the number `timed`, from
    // 1, is timed. The queue is not empty.
    RH_MEMBER Served serve(u32 most, u32 timed) {
        Served served{};
        for (Front front = peek();;) {
            const u32 place = head % queue_places;
            const bool is_reply = front.lap == to_replies, is_timed = served.ran + 1 == timed;
            const bool must_end = (served.ran == most) | front.needs_step;
            if (RH_RARELY(is_reply | is_timed | must_end | (front.differs != 0) | (front.known.slot == nullptr))) {
                if (RH_RARELY(!is_reply & (front.differs != 0))) front.known = get_to_know(place);
                const u32 destination = is_reply ? to_replies : front.known.destination();
                if ((destination != worker) & (front.lap != fetched)) {
                    forward(memory, worker, place, destination);
                    served.forwarded += destination < shape::workers;
                    if (++head == tail) break;
                    front = peek();
                    continue;
                }
                served.stuck = served.ran != most;
                if (must_end || front.known.slot == nullptr) break;
                served.stuck = false;
                if (is_timed) timed_last = Timed{(front.known.where >> 16) % shape::types, staged.place[place].header.hlc, nanoseconds(), 0};
            }
            served.count_type();
            served.type_index = front.known.where >> 16;
            const u32 until = is_timed ? timed : (served.ran < timed) & (timed <= most) ? timed - 1 : most;
            Outcome outcome = Outcome::declined;
            Slot* slot = nullptr;
            with_own_type(served.type_index % shape::types, [&](auto tag) {
                typedef typename decltype(tag)::Actor A;
                if constexpr (A::threads_per_actor == 1) outcome = run_type<A>(front, served, until, slot);
            });
            if (RH_RARELY(Deadline{}.has_passed())) most = served.ran;
            if (RH_RARELY((outcome != Outcome::handled) | is_timed | (head == tail))) {
                if (is_timed) timed_last.ended_ns = nanoseconds();
                if (outcome == Outcome::stopped) remove_now(slot);
                served.stuck = outcome == Outcome::declined;
                if (served.stuck | (head == tail)) break;
                front = peek();
            }
        }
        return served;
    }
};

// Stores all that is in the queue into rings.
RH_OUTLINE void drain(u32 head, u32 tail) {
    Worker worker;
    for (; head != tail; head++) {
        const Header& header = staged.place[head % queue_places].header;
        const u32 destination = header.lap == to_replies ? to_replies : worker.destination_of(make_id(header.to_type, header.to_key));
        forward(worker.memory, worker.number, head % queue_places, destination);
        if (destination < shape::workers) worker.shared.pool.sent.add(1);
    }
}

// Counts the first thread's work, once its messages are on their way. `took` is 1 if one of them came from a ring.
RH_FN void account(Worker& worker, Served& served, u32 took, u32 timed) {
    WorkerShared& shared = worker.shared;
    // All are loaded before the first is stored, so that the loads overlap.
    const u64 sent = shared.pool.sent.earlier, replies = shared.replies.earlier, finished = shared.finished, steps = shared.steps;
    const u32 taken = shared.taken, delays = shared.delays;
    // Relaxed, at gpu scope: as in `hold`.
    store_relaxed_gpu(&worker.memory.hand(worker.number, 0).type, 0u);
    served.count_type();
    shared.pool.sent.earlier = sent + (served.ran - took + served.forwarded);
    shared.replies.earlier = replies + served.replies;
    shared.finished = finished + served.ran;
    shared.taken = taken + took;
    shared.backlog = 0;
    shared.steps = steps + 1;
    const u32 until = timed <= served.ran ? timed : 0;
    if (RH_RARELY(until != 0)) {
        shared.watch.count(until, until, steps);
        worker.note_timed(timed_last.type_index, timed_last.stamp, timed_last.begun_ns, timed_last.ended_ns);
    }
    shared.watch.count(served.ran - until, served.ran - until, steps);
    if (RH_RARELY(delays != 0)) start_timers(worker.now_us(), 1);
    publish_briefly(worker);
}

}  // namespace rh
#endif
