// Messages that wait at their worker, as lists of entries from a pool. A thread's handlers put their messages into entries. `flush`
// moves each message into its ring or, if that has no room, into the spill list of its destination.
//
// Order between two actors: one thread runs an actor's messages, and flushes in the order sent. A spill list has messages only
// while its outlet knows of no room: `make_room` alone finds more, and gives it to the list first. So no message overtakes another.
//
// The pool needs no lock. Entries are taken while handlers run and returned while their messages leave, and a barrier separates
// the two phases.
#ifndef RH_SPILL
#define RH_SPILL

namespace rh {

static_assert((shape::entries & (shape::entries - 1)) == 0, "the pool's counters wrap");

// Entries of one thread, in order, linked by their `next`.
struct Chain {
    u32 head;
    u32 tail;
};

// Marks an entry that has no successor, whatever its `next` holds: see `Worker::take_entry`.
static constexpr u32 alone = 1u << 31;
// Whether the pool is large enough for each thread to keep a free entry.
static constexpr bool threads_keep_entries = shape::entries >= 16 * shape::threads;

// A count that many threads add to. Shared memory adds 32 bits in one instruction, but 64 bits only in a loop.
struct Count {
    u64 earlier;
    u32 lately;

    RH_MEMBER void add(u32 count) { add_shared(&lately, count); }
    // No thread may add during these two. `settle` keeps the short part from wrapping.
    RH_MEMBER u64 total() const { return earlier + lately; }
    RH_MEMBER void settle(u64 total) { *this = Count{total, 0}; }
};

// In shared memory.
struct Pool {
    // How many entries were ever taken from the free ring, and ever returned to it.
    u32 taken;
    u32 given;
    // How many entries are in spill lists, and how many were ever put there.
    u32 spilling;
    // Those of them for other devices, and for the worker itself.
    u32 away_waiting;
    u32 own_waiting;
    Count spilled;
    // Messages to actors of this device.
    Count sent;
};

// The entries, indexed by their number plus one. 0 means none.
struct Entries {
    Memory memory;
    u32 worker;

    RH_MEMBER Entry& operator[](u32 entry) const {
        return *memory.at<Entry>(arena::entries, (u64)worker * shape::entries + entry - 1);
    }
    RH_MEMBER u32* ring() const { return memory.at<u32>(arena::free_entries, (u64)worker * shape::entries); }
    RH_MEMBER List& list(u32 destination) const {
        return *memory.at<List>(arena::lists, (u64)worker * destinations + destination);
    }

    RH_MEMBER void set_up(Pool& pool) const {
        for (u32 i = thread_index(); i < shape::entries; i += shape::threads) ring()[i] = i + 1;
        if (thread_index() == 0) pool = Pool{0, shape::entries, 0, 0, 0, {}, {}};
    }
    // Takes a free entry. Returns 0 if none is left.
    RH_MEMBER u32 take(Pool& pool) const {
        const u32 number = add_shared(&pool.taken, 1u);
        if ((i32)(pool.given - number) <= 0) {
            add_shared(&pool.taken, ~0u);
            return 0;
        }
        return ring()[number % shape::entries];
    }
    RH_MEMBER void give(Pool& pool, u32 entry) const {
        ring()[add_shared(&pool.given, 1u) % shape::entries] = entry;
    }
    RH_MEMBER void append(Chain& chain, u32 entry) const {
        (*this)[entry].next = 0;
        *(chain.tail == 0 ? &chain.head : &(*this)[chain.tail].next) = entry;
        chain.tail = entry;
    }
    // Appends an entry to the spill list of a destination. Several threads may call it at once.
    RH_MEMBER void spill(Pool& pool, u32 destination, u32 entry) const {
        (*this)[entry].next = 0;
        const u32 before = exchange_block(&list(destination).tail, entry);
        *(before == 0 ? &list(destination).head : &(*this)[before].next) = entry;
        add_shared(&pool.spilling, 1u);
        if (destination == to_away) add_shared(&pool.away_waiting, 1u);
        if (destination == worker) add_shared(&pool.own_waiting, 1u);
    }
    // Moves the entries that were appended since the chain ended at `tail` to the front of a list.
    RH_MEMBER void cut(Chain& chain, u32 tail, u32& to) const {
        u32 at = tail == 0 ? chain.head : (*this)[tail].next;
        while (at != 0) {
            const u32 next = (*this)[at].next;
            (*this)[at].next = to;
            to = at;
            at = next;
        }
        if (tail == 0) chain.head = 0;
        else (*this)[tail].next = 0;
        chain.tail = tail;
    }
};

// Sends the entries of each thread's list, starting at `first`. All threads of the warp call it. Each may keep one entry in
// `spare`.
RH_OUTLINE void flush(Entries entries, Pool& pool, u32 first, u32& spare) {
    for (u32 at = first; ballot(at != 0) != 0;) {
        u32 destination = ~0u, next = 0;
        Flits flits;
        if (at != 0) {
            const Entry& entry = entries[at];
            destination = entry.destination;
            next = entry.next;
            flits.pack(entry.message);
        }
        // Threads with the same destination take their slots together.
        const u32 peers = match(destination), leader = lowest(peers), rank = ones(peers & lanes_before());
        const Route route = route_to(entries.memory, entries.worker, destination);
        u32 granted = 0, ticket = 0;
        if (at != 0 && rank == 0) {
            granted = route.outlet.reserve(ones(peers), route.floor, ticket);
            if (destination < shape::workers) pool.sent.add(ones(peers));
        }
        granted = shuffle(granted, leader);
        ticket = shuffle(ticket, leader);
        if (at != 0 && rank < granted) {
            write(route.ring, route.outlet.index_of(ticket + rank), flits, entries[at].message);
            if (rank == 0) announce(route.ring, granted);
            if (threads_keep_entries && spare == 0) spare = at | alone;
            else entries.give(pool, at);
        } else if (at != 0) {
            entries.spill(pool, destination, at);
            pool.spilled.add(1);
        }
        at = next;
        // Orders this round's appends to spill lists before the next round's.
        sync_warp();
    }
}

// Sends a destination's spilled messages, as far as there is room.
RH_OUTLINE void unspill(Entries entries, Pool& pool, u32 destination) {
    const Route route = route_to(entries.memory, entries.worker, destination);
    List& list = entries.list(destination);
    u32 at = list.head, count = 0;
    for (; at != 0 && route.outlet.room() > (i32)route.floor; count++) {
        const u32 next = entries[at].next;
        Flits flits;
        flits.pack(entries[at].message);
        write(route.ring, route.outlet.index_of(route.outlet.tail++), flits, entries[at].message);
        entries.give(pool, at);
        at = next;
    }
    if (count == 0) return;
    announce(route.ring, count);
    list.head = at;
    if (at == 0) list.tail = 0;
    add_shared(&pool.spilling, 0u - count);
    if (destination == to_away) add_shared(&pool.away_waiting, 0u - count);
    if (destination == entries.worker) add_shared(&pool.own_waiting, 0u - count);
}

// Asks the readers of rings that are filling up how far they have come, and sends spilled messages if there are any. All threads of
// the group call it, between barriers. The last ones work, because the first warp has other things to do.
template <class Group>
RH_FN void make_room(const Entries& entries, Pool& pool, bool spilling) {
    for (u32 to = Group::size - 1 - thread_index(); to < outlet_count; to += Group::size) {
        const Route route = route_to(entries.memory, entries.worker, to);
        // Messages for other devices have only half of their ring.
        const u32 quarters = to == to_replies ? 3 : 2;
        if (4 * (u32)route.outlet.room() <= quarters * route.ring.slots()) route.outlet.refresh(route.ring);
        if (!spilling) continue;
        unspill(entries, pool, to);
        if (to == to_replies) unspill(entries, pool, to_away);
    }
}

}  // namespace rh
#endif
