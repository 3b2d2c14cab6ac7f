// A worker: the block that runs the actors of its shards. This file defines its data and the operations that all its parts share.
// `loop.cuh` explains how the parts fit together.
#ifndef RH_WORKER
#define RH_WORKER

namespace rh {

template <class A>
struct Tag {
    typedef A Actor;
};

// A type index is the type's position in the registry, plus the number of types times the number of the actor's tenant.
static constexpr u32 no_type = 0xffffu;
static_assert((u64)shape::types * segment::tenants_max <= no_type, "a type index has 16 bits");

// Calls `f(Tag<Actor>())` for the actor type at this position. `RH_ACTORS` is written by `kernels/src/ring_kernel/mod.rs`.
template <class F>
RH_FN void with_own_type(u32 index, const F& f) {
    switch (index) {
#define RH_CASE(INDEX, NAMESPACE) \
    case INDEX: f(Tag<NAMESPACE::Actor>()); break;
        RH_ACTORS(RH_CASE)
#undef RH_CASE
        default: __builtin_unreachable();
    }
}

// Does the same for a type of any tenant, and nothing for `no_type`.
template <class F>
RH_FN void with_type(u32 type_index, const F& f) {
    if (type_index != no_type) with_own_type(type_index < shape::types ? type_index : type_index % shape::types, f);
}

RH_FN u32 own_type_index_of(u32 type_id) {
    switch (type_id) {
#define RH_CASE(INDEX, NAMESPACE) \
    case NAMESPACE::Actor::type: return INDEX;
        RH_ACTORS(RH_CASE)
#undef RH_CASE
        default: return no_type;
    }
}

// Convert between a tenant and the mark in its actors' type ids: see `kernels/actor/src/id/tenant.rs`.
RH_FN u32 mark_of(u32 tenant) { return tenant * (u32)segment::tenant_mark; }
RH_FN u32 tenant_of(u32 mark) {
    u32 inverse = (u32)segment::tenant_mark;
    for (u32 i = 0; i < 4; i++) inverse *= 2 - (u32)segment::tenant_mark * inverse;
    return mark * inverse;
}

RH_FN u32 type_index_of(u32 type_id) {
    u32 index = own_type_index_of(type_id);
    for (u32 tenant = 1; index == no_type && tenant < segment::tenants_max; tenant++) {
        const u32 own = own_type_index_of(type_id ^ mark_of(tenant));
        if (own != no_type) index = tenant * shape::types + own;
    }
    return index;
}

RH_FN u32 type_id_of(u32 type_index) {
    u32 id = 0;
    with_type(type_index, [&](auto tag) { id = decltype(tag)::Actor::type; });
    return type_index == no_type ? 0 : id ^ mark_of(type_index / shape::types);
}

// Returns the type index of an actor. Its slot stores only the type's position.
RH_FN u32 type_index_of(const Slot& slot) {
    return tenant_of(slot.type_id ^ type_id_of(slot.type_index)) * shape::types + slot.type_index;
}

template <class A>
RH_FN constexpr u32 slot_bytes_of() {
    constexpr u32 state_bytes = Grows<typename A::State>::value ? sizeof(Resting) + KeyBytes<typename A::State>::value : A::State::size;
    // A handler's undo memory follows the state, if it is too large for a thread.
    constexpr u32 bytes = (u32)sizeof(Slot) + (state_bytes + 7) / 8 * 8 + (A::spare_in_slot ? A::spare_bytes : 0);
    static_assert(bytes <= shape::page_bytes, "an actor fits into a page");
    return bytes;
}

RH_FN bool state_grows(u32 type_index) {
    bool grows = false;
    if constexpr (shape::heap_bytes != 0) {
        with_type(type_index, [&](auto tag) { grows = Grows<typename decltype(tag)::Actor::State>::value; });
    }
    return grows;
}

// The kind of work that a run of one actor's messages needs.
enum class Class : u32 {
    // One thread, beside other actors.
    narrow,
    // Only the first thread: the run contains an inspect, which needs the worker's scratch memory.
    serial,
    // All threads together.
    wide,
};

// A worker's next action after a step.
enum class Next : u32 {
    // The first warp goes on alone.
    warp,
    batch,
    // All take part in a cut first.
    cut,
    sweep,
    end,
};

// How far a worker is with a broadcast. It takes messages from outside only in the first phase.
enum class Phase : u32 {
    none,
    // The next message from outside may belong to a broadcast.
    due,
    running,
    // The sweep is running, and the staged messages are its tells.
    round,
};

struct Sweep {
    Phase phase;
    // The next slot: its page, or 0 at the end, and its number there.
    u32 page;
    u32 at;
    // The worker's count of messages after the last round.
    u32 finished;
    // The restored messages of clients, from the first broadcast on. They come before those in the ingress ring.
    Chain deferred;
};

// A thread's entries: its immediate messages, its delayed messages, and free entries that it may take before it asks the pool.
struct alignas(8) Sent {
    Chain out;
    Chain later;
    u32 spare;
};

struct WorkerShared {
    Memory memory;
    u32 number;
    u64 key[batch_max];
    // The type index in the high bits, and the message's place in the low bits. The batch is ordered by both. Between steps, each
    // thread has a word here. One more may be loaded ahead.
    u32 meta[shape::threads + 1];
    // For each run, at its first position: its actor, and whether that has stopped.
    Slot* slot[batch_max];
    bool stopped[batch_max];
    Sent sent[batch_max];
    u32 word;
    // The clock is the sum of these two. While handlers run, only the ticks change.
    u64 hlc;
    u32 ticks;
    // The latest stamp of a batch's messages, if that is ahead of the clock.
    u64 latest;
    // The messages of this batch, and whether an inspect is among them.
    u32 count;
    u32 inspects;
    // The complement of the first place with a message of a broadcast, or 0.
    u32 first_every;
    Sweep sweep;
    // The sum of the heads of its rings, and how many messages from actors the last step has left in them.
    u32 taken;
    u32 backlog;
    Next next;
    // The control block's requests (bits of `wish`) and clock offset when the last step began.
    u32 wishes;
    u64 epoch_offset_ns;
    // In this step an actor was stopped, or something is sent later.
    u32 stops;
    u32 delays;
    // Timers have fired since the worker last reported.
    u32 stirred;
    // The last cut that the worker took part in, and the one that it is to take part in next, or 0.
    u32 cuts;
    u32 cut;
    // Whether the device makes checkpoints. If so, `changes` counts the slots on the worker's list of changes, and `fillings` the
    // fillings of its staging memory.
    u32 keeps;
    u32 changes;
    // There may be actors that are not on that list.
    u32 kept;
    u64 fillings;
    // A page has no actor any more.
    u32 emptied;
    u64 stood_ns;
    // Restored messages that have not run yet. They are the first in the worker's ring to itself.
    u32 restored;
    u64 suspects;
    u64 careful_until_ns;
    // When the counters were last published.
    u64 published_ns;
    // A bit for each type whose actors all tenants share.
    u32 shared_types[shape::types / 32 + 1];
    Pool pool;
    Timers timers;
    u64 steps;
    u64 finished;
    u64 faults;
    u64 dead;
    Count replies;
    u64 replies_unasked;
    u64 actors;
    u64 created;
    u64 stopped_count;
    u64 table_bytes;
    Watch watch;
    Part part;
    Assist assist;
};

RH_SHARED WorkerShared worker_shared;

// One batch of one worker. All its data is in shared memory, at an address that the compiler knows. So it is not passed around,
// and nothing derived from it stays in registers for long.
struct Worker {
    const Memory& memory;
    WorkerShared& shared;
    const u32& number;

    RH_MEMBER Worker() : memory(worker_shared.memory), shared(worker_shared), number(worker_shared.number) {}

    RH_MEMBER Table table() const { return Table{memory, number}; }
    RH_MEMBER Chunks chunks() const { return Chunks{table()}; }
    RH_MEMBER Entries entries() const { return Entries{memory, number}; }
    RH_MEMBER Broadcast& broadcast() const { return *memory.at<Broadcast>(arena::broadcasts, number); }

    RH_MEMBER Intake<worker_sources> intake() const { return Intake<worker_sources>{memory, number}; }

    RH_MEMBER void set_up() {
        const u32 me = thread_index();
        entries().set_up(shared.pool);
        intake().set_up();
        forget_all();
        for (u32 to = me; to < outlet_count; to += shape::threads) {
            outlets[to] = Outlet{0, 0, route_to(memory, number, to).ring.slots()};
        }
        // The place after the queue's last message is loaded ahead.
        for (u32 place = me; place < queue_places; place += shape::threads) staged.place[place].header = Header{};
        if (me < batch_max) shared.sent[me] = Sent{};
        if (me == 0) {
            // A restore may have altered or dropped timers, so the first cut replaces all of them.
            shared.timers = Timers{memory.at<Timer>(arena::timers, (u64)number * shape::timers), 0, 0, ~0ull, 0, 0};
            shared.hlc = shared.latest = shared.steps = shared.finished = shared.faults = shared.dead = 0;
            shared.replies_unasked = shared.actors = shared.created = shared.stopped_count = 0;
            shared.replies = Count{};
            shared.table_bytes = shape::index_slots * sizeof(u64);
            shared.ticks = shared.inspects = shared.taken = shared.backlog = shared.wishes = shared.stirred = 0;
            shared.cuts = shared.cut = shared.changes = shared.restored = shared.kept = shared.emptied = 0;
            shared.published_ns = shared.fillings = shared.stops = shared.delays = 0;
            shared.watch = Watch{};
            shared.sweep = Sweep{};
        }
    }

    // Reads the values that are known once all blocks are set up. Only the first thread calls it.
    RH_MEMBER void begin() {
        const Control& control = memory.control();
        shared.keeps = control.keeps;
        shared.suspects = control.suspects;
        shared.careful_until_ns = control.careful_until_ns;
        for (u32& bits : shared.shared_types) bits = 0;
        for (u32 type = 0; type < shape::types; type++) shared.shared_types[type / 32] |= (u32)memory.is_shared(type) << type % 32;
    }

    // Returns whether all tenants share the actors of a type. For a constant type, it needs one load and no branch.
    RH_MEMBER bool is_shared(u32 type_id) const {
        const u32 type = own_type_index_of(type_id);
        return type != no_type && (shared.shared_types[type / 32] >> type % 32 & 1) != 0;
    }

    RH_MEMBER u64 now_us() const { return (nanoseconds() + shared.epoch_offset_ns) / 1000; }

    // Takes new, unique stamps, and returns the first.
    RH_MEMBER u64 next_stamp(u32 count = 1) { return shared.hlc + add_shared(&shared.ticks, count) + 1; }
    RH_MEMBER u64 clock() const { return shared.hlc + shared.ticks; }
    // Makes later stamps greater than this one. No handler may run meanwhile.
    RH_MEMBER void observe(u64 stamp) {
        shared.hlc = clock() < stamp ? stamp : clock();
        shared.ticks = 0;
    }

    // Does the same while handlers run, for a stamp that the ticks can reach: see `approach`.
    RH_MEMBER void observe_near(u64 stamp) {
        if (stamp > shared.hlc) max_shared(&shared.ticks, (u32)(stamp - shared.hlc));
    }
    // Advances the clock only so far that the ticks can reach this stamp, with half of their range to spare.
    RH_MEMBER void approach(u64 stamp) { observe(stamp > 1ull << 31 ? stamp - (1ull << 31) : 0); }

    // Reads the whole message at a place.
    RH_OUTLINE_MEMBER void read(u32 place, Message& message) {
        message.copy(staged.place[place]);
        message.header.lap = 0;
        // Only rounds and batches have longer messages. The places of a batch are numbers in the line.
        if constexpr (payload_bytes_max > staged_bytes) {
            Worker worker;
            if (message.header.len <= staged_bytes) return;
            if (worker.shared.sweep.phase == Phase::round) worker.broadcast().address(message, *worker.shared.slot[place]);
            else worker.intake().read(place, staged_flits, message);
        }
    }

    RH_MEMBER void fail(DeviceError error) {
        // Relaxed, at gpu scope: the control block polls it, and it publishes no other data.
        store_relaxed_gpu(&memory.control().failed.word, error);
    }

    // Takes an entry for a message that a handler sends. Returns 0 if there is none; the device has then failed, and ends.
    RH_MEMBER u32 take_entry() {
        u32& spare = shared.sent[thread_index()].spare;
        u32 entry = spare & ~alone;
        if (entry != 0) {
            spare = (spare & alone) != 0 ? 0 : entries()[entry].next;
        } else {
            entry = entries().take(shared.pool);
            if (entry == 0) fail(out_of_memory);
        }
        return entry;
    }

    // Appends an entry to this thread's output, and stamps its message. It is not inlined, because every send would repeat its code.
    RH_OUTLINE_MEMBER Message* append(u32 destination, Header header, u64 delay_us) {
        Worker worker;
        const u32 taken = worker.take_entry();
        if (taken == 0) return nullptr;
        Entry& entry = worker.entries()[taken];
        Sent& sent = worker.shared.sent[thread_index()];
        header.hlc = worker.next_stamp();
        entry.destination = destination;
        entry.delay_us = delay_us;
        entry.message.set_header(header);
        if (delay_us > 0) exchange_shared(&worker.shared.delays, 1u);
        worker.entries().append(delay_us > 0 ? sent.later : sent.out, taken);
        return &entry.message;
    }

    // Appends a message to this thread's output. Its payload is zeroed, and the caller writes it.
    RH_MEMBER Message* send(u32 destination, Kind kind, Reason reason, ActorId to, ActorId from, u32 len, u64 delay_us) {
        Message* message = append(destination, Header{0, (u16)len, kind, reason, to.key, to.type, from.type, from.key, 0}, delay_us);
        for (u32 i = 0; message != nullptr && i < (len + 7) / 8; i++) put<u64>(message->payload() + 8 * i, 0);
        return message;
    }

    RH_MEMBER u32 destination_of(ActorId to) const {
        if (to.type == answers_type) return to_away;
        const u16 owner = memory.owner(to.key);
        return owner == owner_away ? to_away : owner;
    }

    // Answers an asker through the dispatcher that knows it. The reply is zeroed, and the caller writes it. `other` is the type
    // that was asked, if the reply comes from an actor of another type.
    RH_MEMBER Message* answer_asker(ActorId asker, ActorId from, Kind kind, Reason reason, u32 len, u32 other = 0) {
        Message* message = send(to_away, tell, (Reason)0, make_id(answers_type, key_with_type(asker.type - 1u, other)), from,
                                len + behind_bytes, 0);
        // As `answer` in `kernels/actor/src/handler/asker.rs`.
        const bool lacks_room = reason == overloaded || reason == over_quota || reason == device_out_of_memory;
        const u32 reasons = lacks_room ? (u32)no_reply | (u32)reason << 8 : (u32)reason;
        if (message != nullptr) write_behind(message->payload() + len, asker.key, (u32)kind | reasons << 8);
        return message;
    }

    // Answers with an error. `asker` is given if another actor has forwarded the message.
    RH_OUTLINE_MEMBER void answer_error(const Header& asked, Reason reason, Fault fault, ActorId asker = ActorId{0, 0, 0}) {
        Worker worker;
        // `Site::to_error` of `kernels/actor/src/handler/cause.rs`.
        char text[16] = "line";
        u32 length = 0;
        const auto append = [&](char separator, u32 number) {
            text[length++] = separator;
            u32 digits = 1;
            for (u32 rest = number; rest >= 10; rest /= 10) digits++;
            for (u32 i = digits, rest = number; i > 0; i--, rest /= 10) text[length + i - 1] = (char)('0' + rest % 10);
            length += digits;
        };
        if (line_of_fault(fault) != 0) {
            length = 4;
            append(' ', line_of_fault(fault));
            append(':', check_of_fault(fault));
        }
        const bool handed_on = is_waiting(asker);
        const u32 room = payload_bytes_max - (handed_on ? behind_bytes : 0);
        if (length > room) length = 0;
        worker.shared.replies.add(1);
        const ActorId self = make_id(asked.to_type, asked.to_key);
        Message* message = handed_on ? worker.answer_asker(asker, self, error, reason, length)
                                     : worker.send(to_replies, error, reason, make_id(asked.from_type, asked.from_key), self, length, 0);
        if (message == nullptr) return;
        for (u32 i = 0; i < length; i++) message->payload()[i] = (u8)text[i];
    }

    // Returns the asker of a message that another actor has forwarded, or an empty one.
    RH_FN_MEMBER ActorId forwarded_asker(const Message& message) {
        const Header& header = message.header;
        bool is_forwarded = false;
        with_type(type_index_of(header.to_type), [&](auto tag) {
            typedef typename decltype(tag)::Actor A;
            is_forwarded = A::uses_askers && header.kind == tell && header.from_type != 0 &&
                           header.len == value_bytes<typename A::Message>(message.payload(), header.len) + behind_bytes;
        });
        return is_forwarded ? read_behind(message.payload() + header.len - behind_bytes) : make_id(0u, 0ull);
    }

    // Disposes of a message that no handler will answer: its asker gets an error, or it goes to the dead-letter queue. Both happen
    // for a poison message, so that an operator can inspect it, and for a forwarded ask, whose sender's changes remain.
    RH_OUTLINE_MEMBER void not_handled(const Message& message, Reason reason, Fault fault = 0) {
        const bool is_direct = message.header.kind == ask || message.header.kind == inspect;
        if (!is_direct || reason == poison) make_dead_letter(message, reason, fault);
        const ActorId asker = forwarded_asker(message);
        if (is_direct || is_waiting(asker)) answer_error(message.header, reason, fault, asker);
    }

    RH_FN_MEMBER void make_dead_letter(const Message& message, Reason reason, Fault fault) {
        Worker worker;
        const Header& header = message.header;
        const ActorId receiver = make_id(header.to_type, header.to_key);
        add_shared(&worker.shared.dead, (u64)1);
        if (line_of_fault(fault) != 0) {
            // `Header::fault_report` of `kernels/actor/src/message/mod.rs`.
            Message* report = worker.send(to_away, error, reason, make_id(0, 0), receiver, 5, 0);
            if (report != nullptr) put<u64>(report->payload(), (u64)check_of_fault(fault) << 32 | line_of_fault(fault));
        }
        const Reason with_form = (Reason)((u32)reason | form_of(header) << form_in_reason);
        Message* letter = worker.send(to_away, dead_letter, with_form, receiver, make_id(header.from_type, header.from_key), header.len, 0);
        if (letter == nullptr) return;
        letter->header.hlc = header.hlc;
        for (u32 i = 10; i < 10 + (header.len + 7u) / 8u * 2u; i++) letter->word[i] = message.word[i];
    }

    // Does the same with the message at a place.
    RH_OUTLINE_MEMBER void reject(u32 place, Reason reason, Fault fault = 0) {
        Message message;
        read(place, message);
        not_handled(message, reason, fault);
    }

    // Counts for a type, and for the tenant in the type index.
    RH_MEMBER void count_type(u32 type_index, u64 TypeCounts::* which, u64 by) {
        // Relaxed, at gpu scope, both: counts for the host, which the control block carries there.
        if (RH_RARELY(type_index >= shape::types)) {
            add_relaxed_gpu(&(memory.tenant_counts(type_index).*which), by);
            type_index %= shape::types;
        }
        add_relaxed_gpu(&(memory.type_counts(number, type_index).*which), by);
    }

    // Records that an actor has changed since the last cut.
    RH_OUTLINE_MEMBER void change(Slot& slot) {
        Worker worker;
        slot.marks |= marked::changed;
        worker.memory.changes(worker.number)[add_shared(&worker.shared.changes, 1u)] = worker.table().reference(&slot);
    }

    // Records how long a timed message waited and ran.
    RH_OUTLINE_MEMBER void note_timed(u32 type_index, u64 stamp, u64 begun_ns, u64 ended_ns) {
        Worker worker;
        const u64 took = ended_ns > begun_ns ? ended_ns - begun_ns : 0, begun = begun_ns + worker.shared.epoch_offset_ns;
        const u64 sent = (stamp >> 12) * 1000, times = worker.shared.watch.times;
        count_duration(worker.memory.timings().waits, begun > sent ? begun - sent : 0, times);
        count_duration(worker.memory.timings().handlers, took, times);
        worker.count_type(type_index, &TypeCounts::busy_ns, took * times);
        if (sent > begun) add_shared(&worker.shared.watch.from_future, (u64)1);
    }
    // Records the outcome of the traced message at a place, which has just run.
    RH_OUTLINE_MEMBER void note_traced(u32 place, u64 span, u64 begun_ns, bool fault) {
        Worker worker;
        const Header& header = staged.place[place].header;
        const u64 ended_ns = nanoseconds(), took = ended_ns > begun_ns ? ended_ns - begun_ns : 0;
        const u64 begun = begun_ns + worker.shared.epoch_offset_ns;
        const u64 about = trace_handled | (fault ? trace_fault : 0) | (header.kind == ask ? trace_asked : 0) |
                          (u64)worker.number << 16 | (u64)header.to_type << 32;
        write_trace(worker.memory, about, span, header.to_key, header.hlc, begun, begun + took);
    }
    // Traces a message that a traced message led to. Only some delayed messages are traced, because their chains often never end.
    RH_OUTLINE_MEMBER void trace_sent_message(Header& header, u64 cause, u32 hops, bool later) {
        Worker worker;
        const u64 span = span_of(header);
        if (later ? span / 2 % segment::traced_later_one_in != 0 : hops > hops_max) return;
        header.reason = (Reason)(traced_mark | (later ? 0 : hops));
        write_trace(worker.memory, later ? trace_sent_later : trace_sent, span, cause, 0, 0, 0);
    }

    // Counts an actor that was made, or freed, if it is a tenant's.
    RH_MEMBER void count_for_tenant(u32 type_id, u32 type_index, u64 by) {
        const u32 mark = type_id ^ type_id_of(type_index % shape::types);
        if (mark == 0) return;
        u64 bytes = 0;
        with_type(type_index, [&](auto tag) { bytes = slot_bytes_of<typename decltype(tag)::Actor>(); });
        // Relaxed, at gpu scope, both: the counts publish no other data.
        add_relaxed_gpu(&memory.tenant(tenant_of(mark)).actors, by);
        add_relaxed_gpu(&memory.tenant(tenant_of(mark)).bytes, by * bytes);
    }

    // Returns whether the tenant's quota forbids creating this actor.
    RH_MEMBER bool is_over_quota(u32 type_id, u32 type_index) const {
        const u32 mark = type_id ^ type_id_of(type_index % shape::types);
        if (mark == 0) return false;
        u64 bytes = 0;
        with_type(type_index, [&](auto tag) { bytes = slot_bytes_of<typename decltype(tag)::Actor>(); });
        OfTenant& of = memory.tenant(tenant_of(mark));
        // Relaxed, at gpu scope, all: as above.
        return load_relaxed_gpu(&of.actors) >= load_relaxed_gpu(&of.actors_max) ||
               load_relaxed_gpu(&of.bytes) + bytes > load_relaxed_gpu(&of.bytes_max);
    }

    // Returns whether an actor's quota forbids it to grow by this much.
    RH_MEMBER bool exceeds_quota(const Slot& slot, u64 bytes) const {
        const u32 mark = slot.type_id ^ type_id_of(slot.type_index);
        if (mark == 0) return false;
        OfTenant& of = memory.tenant(tenant_of(mark));
        // Relaxed, at gpu scope, both: as above.
        return load_relaxed_gpu(&of.bytes) + bytes > load_relaxed_gpu(&of.bytes_max);
    }

    // Gives a state that grows the chunks for this many bytes, and charges its tenant. Returns false if the device has no room.
    RH_FN_MEMBER bool resize(Slot& slot, u32 bytes) {
        Worker worker;
        const u32 mark = slot.type_id ^ type_id_of(slot.type_index);
        const u64 added = ((u64)chunks_for(bytes) - chunks_for(resting(slot).bytes)) * sizeof(Chunk);
        if (!worker.chunks().resize(resting(slot), bytes, worker.shared.table_bytes)) return false;
        if (added == 0) return true;
        // Relaxed, at gpu scope, both: as above.
        add_relaxed_gpu(&worker.memory.growth(worker.number).held_bytes[slot.type_index], added);
        if (mark != 0) add_relaxed_gpu(&worker.memory.tenant(tenant_of(mark)).bytes, added);
        return true;
    }

    RH_OUTLINE_MEMBER Slot* find(u64 key, u32 type_id) { return Worker().table().find(key, type_id); }

    // Creates an actor. Only the first thread may call it.
    RH_OUTLINE_MEMBER Slot* create(u64 key, u32 type_id, u32 type_index) {
        Worker worker;
        Slot* made = nullptr;
        type_index %= shape::types;
        with_type(type_index, [&](auto tag) {
            made = worker.table().create(key, type_id, type_index, slot_bytes_of<typename decltype(tag)::Actor>(), worker.shared.actors,
                                worker.shared.table_bytes);
        });
        if (made != nullptr) {
            write_defaults(*made);
            count_actor(*made, 1);
        }
        return made;
    }

    // Turns a state of zeros into that of a new actor.
    RH_FN_MEMBER void write_defaults(Slot& slot) {
        with_type(slot.type_index, [&](auto tag) {
            typedef typename decltype(tag)::Actor A;
            if constexpr (A::has_defaults) A::write_defaults(reinterpret_cast<u8*>(slot.state()));
        });
    }

    // Creates an actor for a message, if its tenant's quota allows that.
    RH_MEMBER Slot* create_for_message(u64 key, u32 type_id, u32 type_index) {
        return is_over_quota(type_id, type_index) ? nullptr : create(key, type_id, type_index);
    }
    // Counts an actor that begins, with 1, or that ends, with ~0.
    RH_OUTLINE_MEMBER void count_actor(const Slot& slot, u64 by) {
        Worker worker;
        add_shared(by == 1 ? &worker.shared.created : &worker.shared.stopped_count, (u64)1);
        add_shared(&worker.shared.actors, by);
        worker.count_type(type_index_of(slot), &TypeCounts::actors, by);
        worker.count_for_tenant(slot.type_id, slot.type_index, by);
    }
    RH_OUTLINE_MEMBER void remove(Slot* gone) {
        Worker worker;
        forget(*gone);
        if (state_grows(gone->type_index)) resize(*gone, 0);
        with_type(gone->type_index, [&](auto tag) {
            if (worker.table().remove(gone, slot_bytes_of<typename decltype(tag)::Actor>())) worker.shared.emptied = 1;
        });
    }
};

}  // namespace rh
#endif
