// Runs handlers: the context that a handler sees, and the loop over one actor's messages.
#ifndef RH_RUN
#define RH_RUN

namespace rh {

static constexpr u32 served_max = 4;

// See `context.cuh`. `A` is the actor type.
template <class A>
struct RunContext {
    Worker worker;
    const Header& header;
    u64 stamp;
    bool replied;
    bool stopped;
    // The message's span, if it is traced, and the hop count of the messages that it leads to.
    u64 span;
    u32 hops;
    u32 traced;
    // The waiting asker: as it is when the handler begins, and after the handler has taken the right to answer.
    ActorId waiting;
    ActorId taken;
    // Another actor has forwarded the ask.
    bool handed_on;
    // Askers that the handler has answered or sent on. Beyond `served_max`, asks that it drops do not fail.
    u32 served_count;
    ActorId served[served_max];
    // Timers that it has made, and lines that it has logged.
    u32 timers;
    u32 lines;
    Dice dice;

    RH_MEMBER u64 random() { return dice.draw(self(), A::Message::size); }
    RH_MEMBER ActorId timer() { return make_timer(stamp, timers++); }
    RH_MEMBER void log(u32 which, u64 a, u64 b, u64 c) {
        if (lines++ < segment::lines_per_run && worker.shared.watch.may_log()) {
            const u64 about = trace_logged | (u64)which << 8 | (u64)header.to_type << 32;
            write_trace(worker.memory, about, header.to_key, stamp, a, b, c);
        }
    }

    // Returns the tenant's mark in this actor's type id. Handlers see ids without it.
    RH_MEMBER u32 mark() const { return header.to_type ^ A::type; }
    RH_MEMBER ActorId marked(ActorId id) const {
        if (mark() != 0 && !worker.memory.is_shared(id.type)) id.type ^= mark();
        return id;
    }
    RH_MEMBER ActorId self() const { return make_id(header.to_type, header.to_key); }
    RH_MEMBER ActorId from() const { return make_id(header.from_type, header.from_key); }

    RH_MEMBER ActorId id() const { return make_id(A::type, header.to_key); }
    RH_MEMBER ActorId sender() const { return header.from_type == 0 ? from() : marked(from()); }
    RH_MEMBER u64 now() const { return stamp; }
    RH_MEMBER void stop() { stopped = true; }

    template <class R>
    RH_MEMBER void reply(const R& value) {
        if ((header.kind != ask && !handed_on) || replied) {
            add_shared(&worker.shared.replies_unasked, (u64)1);
            return;
        }
        replied = true;
        if constexpr (A::uses_askers) {
            if (handed_on) return answer(waiting, value);
        }
        if constexpr (R::size <= payload_bytes_max) {
            if (Message* message = worker.send(to_replies, rh::answer, (Reason)0, from(), self(), R::size, 0)) {
                store(message->payload(), value);
            }
        } else {
            worker.send(to_replies, error, too_large, from(), self(), 0, 0);
        }
    }

    RH_MEMBER void serve(const ActorId& asker) {
        if (served_count < served_max) served[served_count] = asker;
        served_count++;
    }

    RH_MEMBER ActorId asker() {
        if (!is_waiting(waiting) || replied) return make_id(0u, 0ull);
        replied = true;
        taken = waiting;
        // `Header::handed_on` of `kernels/src/asker.rs`.
        if (!handed_on) worker.send(to_replies, rh::answer, no_reply, from(), self(), 0, 0);
        return taken;
    }

    template <class R>
    RH_MEMBER void answer(ActorId to, const R& value) {
        if (!is_waiting(to)) {
            add_shared(&worker.shared.replies_unasked, (u64)1);
            return;
        }
        serve(to);
        if constexpr (R::size + behind_bytes <= payload_bytes_max) {
            if (Message* message = worker.answer_asker(to, self(), rh::answer, (Reason)0, R::size)) store(message->payload(), value);
        } else {
            worker.answer_asker(to, self(), error, too_large, 0);
        }
    }

    template <class M>
    RH_MEMBER void forward(ActorId to, const M& value) {
        const ActorId who = asker();
        if (!is_waiting(who)) return send(0, to, value);
        serve(who);
        if (to.type != M::actor_type) {
            worker.answer_asker(who, self(), error, wrong_type, 0);
        } else if constexpr (M::size + behind_bytes <= payload_bytes_max) {
            pass_on_askers(value);
            Message* message = worker.send(worker.destination_of(to), tell, (Reason)0, marked(to), self(), M::size + behind_bytes, 0);
            if (message == nullptr) return;
            store(message->payload(), value);
            write_behind(message->payload() + M::size, who.key, who.type);
        } else {
            worker.answer_asker(who, self(), error, too_large, 0);
        }
    }

    template <class M>
    RH_MEMBER void pass_on_askers(const M& value) {
        if constexpr (M::has_askers) each_asker(value, [&](const ActorId& asker) { serve(asker); });
    }

    template <class M>
    RH_MEMBER void send(u64 delay_us, ActorId to, const M& value) {
        static_assert(M::size <= payload_bytes_max, "a message is larger than the slots of the device allow");
        pass_on_askers(value);
        const bool fits = to.type == M::actor_type;
        if (!fits) add_shared(&worker.shared.dead, (u64)1);
        Message* message = fits ? worker.send(worker.destination_of(to), tell, (Reason)0, marked(to), self(), M::size, delay_us)
                                : worker.send(to_away, dead_letter, wrong_type, marked(to), self(), M::size, 0);
        if (message == nullptr) return;
        store(message->payload(), value);
        if (span != 0 && fits && traced++ < segment::traced_per_ms) worker.trace_sent_message(message->header, span, hops, delay_us > 0);
    }

    template <class Loop>
    RH_MEMBER Fault threads(u64 count, const Loop& loop, typename Loop::Partial& into) {
        return assisted(worker.shared.assist, A::threads_per_actor, count, loop, into);
    }
};

// Fails the asks in `had` that can no longer be answered: the handler neither answered, kept nor sent them.
template <class T, class A>
RH_FN void settle_askers(const T& had, const typename A::State& state, RunContext<A>& context) {
    each_asker(had, [&](const ActorId& asker) {
        bool is_served = !is_waiting(asker) || context.served_count > served_max;
        for (u32 i = 0; i < context.served_count && !is_served; i++) is_served = is_same(context.served[i], asker);
        if constexpr (A::state_has_askers) {
            if (!context.stopped) each_asker(state, [&](const ActorId& kept) { is_served = is_served || is_same(kept, asker); });
        }
        if (!is_served) {
            context.serve(asker);
            context.worker.answer_asker(asker, context.self(), error, no_reply, 0);
        }
    });
}

// What a thread remembers about an actor between two of its messages.
struct Running {
    Slot* slot;
    // It has stopped: the next message finds a new actor in its place.
    bool gone;
};

RH_FN Reason reason_of(Fault fault) {
    switch (fault & 0xffu) {
        case division_by_zero: return fault_division_by_zero;
        case index_out_of_bounds: return fault_index_out_of_bounds;
        default: return fault_clamp_bounds;
    }
}

// Returns whether the actor exists for a message that creates nothing. An actor that has handled no message was created for a
// later one.
RH_FN bool exists(const Running& running) {
    return running.slot != nullptr && !running.gone && running.slot->handled != 0;
}

// Starts a new actor in the same slot.
template <class A>
RH_FN void begin_anew(Worker& worker, Running& running) {
    u64* words = reinterpret_cast<u64*>(running.slot->state());
    for (u32 i = 0; i < (slot_bytes_of<A>() - sizeof(Slot)) / 8; i++) words[i] = 0;
    running.slot->handled = 0;
    running.slot->faults = 0;
    running.gone = false;
    add_shared(&worker.shared.created, (u64)1);
    add_shared(&worker.shared.actors, (u64)1);
    worker.count_type(running.slot->type_index, &TypeCounts::actors, 1);
    worker.count_for_tenant(running.slot->type_id, running.slot->type_index, 1);
}

// Marks the actor as stopped. The next message finds a new one in its slot.
RH_FN void let_go(Worker& worker, Running& running) {
    running.gone = true;
    add_shared(&worker.shared.stopped_count, (u64)1);
    add_shared(&worker.shared.actors, ~(u64)0);
    worker.count_type(running.slot->type_index, &TypeCounts::actors, ~(u64)0);
    worker.count_for_tenant(running.slot->type_id, running.slot->type_index, ~(u64)0);
}

// Runs a tell or an ask.
template <class A>
RH_FN void run_message(Worker& worker, Running& running, const Message& message, u32 type_index, bool timed) {
    WorkerShared& shared = worker.shared;
    if (running.slot == nullptr) {
        const bool full = worker.is_over_quota(message.header.to_type, type_index);
        return worker.not_handled(message, full ? over_quota : device_out_of_memory);
    }
    if (running.gone) begin_anew<A>(worker, running);
    Slot& slot = *running.slot;
    const u32 thread = thread_index();
    if ((slot.marks & marked::changed) < shared.keeps) worker.change(slot);
    slot.handled++;
    worker.count_type(type_index, &TypeCounts::handled, 1);
    typename A::Message value;
    const Header& header = message.header;
    const bool handed_on =
        A::uses_askers && header.kind == tell && header.from_type != 0 && header.len == A::Message::size + behind_bytes;
    if ((header.len != A::Message::size && !handed_on) || !load(value, message.payload())) {
        return worker.not_handled(message, malformed);
    }
    if constexpr (A::message_has_askers) {
        // A right to answer is only valid if it comes from an actor.
        bool forged = false;
        each_asker(value, [&](const ActorId& asker) { forged = forged || (header.from_type == 0 && is_waiting(asker)); });
        if (forged) return worker.not_handled(message, malformed);
    }
    ActorId waiting = make_id(0u, 0ull);
    if constexpr (A::uses_askers) {
        if (header.kind == ask) waiting = make_id(Memory::shard_of(header.to_key) + 1u, header.from_key);
        if (handed_on) waiting = read_behind(message.payload() + A::Message::size);
    }
    max_shared(&shared.hlc, message.header.hlc);
    const u32 hops = hops_after(message.header);
    const u64 span = hops != 0 && shared.watch.may_trace() ? span_of(message.header) : 0;
    const u64 begun_ns = timed || span != 0 ? nanoseconds() : 0;
    const Dice dice{slot.handled, message.payload(), 0, false};
    RunContext<A> context{worker, header, worker.next_stamp(), false, false, span, hops, 0, waiting, {}, handed_on, 0, {}, 0, 0, dice};
    typename A::State& state = *reinterpret_cast<typename A::State*>(slot.state());
    const u32 out = shared.out[thread].tail, later = shared.later[thread].tail;
    alignas(8) u8 own[A::spare_in_slot || A::spare_bytes == 0 ? 8 : A::spare_bytes];
    u8* const spare = A::spare_in_slot ? slot.state() + (A::State::size + 7) / 8 * 8 : own;
    // The askers that the state now holds are saved at the start of the spare memory.
    ActorId* const had = reinterpret_cast<ActorId*>(spare);
    u32 had_count = 0;
    if constexpr (A::state_has_askers) {
        each_asker(state, [&](const ActorId& asker) {
            if (is_waiting(asker)) had[had_count++] = asker;
        });
    }
    const Fault fault = A::handle(state, value, context, spare);
    if constexpr (A::state_has_askers) {
        for (u32 i = 0; i < had_count && fault == 0; i++) settle_askers(had[i], state, context);
    }
    if (begun_ns != 0) worker.note_run(message.header, type_index, begun_ns, timed, span, fault != 0);
    if (fault != 0) {
        // Undo the handler's effects. Only the clock keeps its ticks.
        worker.entries().cut(shared.out[thread], out, shared.spare[thread]);
        worker.entries().cut(shared.later[thread], later, shared.spare[thread]);
        slot.faults++;
        add_shared(&shared.faults, (u64)1);
        worker.count_type(type_index, &TypeCounts::faults, 1);
        if (handed_on) return worker.answer_error(header, reason_of(fault), fault >> 8, waiting);
        return worker.not_handled(message, reason_of(fault), fault >> 8);
    }
    if (header.kind == ask || handed_on) {
        if (context.replied) add_shared(&shared.replies, (u64)1);
        else worker.answer_error(header, no_reply, 0, handed_on ? waiting : ActorId{0, 0, 0});
        if constexpr (A::uses_askers) settle_askers(context.taken, state, context);
    }
    if constexpr (A::message_has_askers) settle_askers(value, state, context);
    if (context.stopped) let_go(worker, running);
}

// An operator can stop an actor that keeps itself busy: none of the messages that it has sent itself so far is run. They all wait
// in its own worker, which marks them in place. They travel on as usual, and become dead letters when their turn comes. Cuts
// capture the marks too. `kernels/src/worker/stop.rs` does the same for CPU devices.

// Marks a message if the actor that `order` is for has sent it to itself. Returns 1 if it did, or else 0.
RH_FN u32 mark_own(Header& header, const Header& order) {
    const bool own = header.kind == tell && header.reason != actor_stopped && header.to_key == order.to_key &&
                     header.to_type == order.to_type && header.from_key == order.to_key && header.from_type == order.to_type;
    if (own) header.reason = actor_stopped;
    return own ? 1 : 0;
}

RH_OUTLINE u64 mark_list(Entries entries, u32 head, const Header& order) {
    u64 count = 0;
    for (u32 at = head; at != 0; at = entries[at].next) count += mark_own(entries[at].message.header, order);
    return count;
}

// Marks the messages that the actor has sent itself, wherever they wait, and returns their number. It runs on the first thread,
// whose run contains the order. `ticket` is the order's ticket; everything before it has been run.
RH_OUTLINE u64 mark_all_own(const Header& order, u64 ticket) {
    Worker worker;
    const Memory& memory = worker.memory;
    WorkerShared& shared = worker.shared;
    const Entries& entries = worker.entries();
    // Relaxed, at gpu scope: what the worker has sent itself is there since its last step.
    const u64 end = load_relaxed_gpu(&memory.inbox(worker.number).tail.word);
    u64 count = 0;
    Message message;
    for (u64 at = ticket + 1; at < end; at++) {
        // A message that has not arrived yet is from another sender.
        if (!ready(memory, worker.number, at)) continue;
        read(memory, worker.number, at, message);
        if (mark_own(message.header, order) == 0) continue;
        // Relaxed, at gpu scope: the slot is ours until its credit is given, and the block's own threads read it behind a barrier.
        store_flit_gpu(memory.slot(worker.number, at), pack(message.word, 0, lap_of(at, shape::inbox_slots)));
        count++;
    }
    count += mark_list(entries, shared.restored.head, order);
    count += mark_list(entries, entries.list(worker.number).head, order);
    // What it has sent in this step.
    count += mark_list(entries, shared.out[0].head, order);
    for (u32 at = shared.later[0].head; at != 0; at = entries[at].next) {
        if (mark_own(entries[at].message.header, order) == 0) continue;
        entries[at].delay_us = 0;
        count++;
    }
    // Its timers become due at once. All timers are pushed again in place: the new heap never outgrows the part already read.
    Timers& timers = shared.timers;
    const u32 waiting = timers.count;
    timers.count = 0;
    for (u32 i = 0; i < waiting; i++) {
        const Timer timer = timers.heap[i];
        const u32 own = mark_own(entries[timer.entry].message.header, order);
        timers.push(own != 0 ? 0 : timer.due_us, timer.stamp, timer.entry);
        count += own;
    }
    return count;
}

RH_OUTLINE void stop_actor(Running& running, const Message& order, u64 ticket) {
    Worker worker;
    const Header& header = order.header;
    if (header.len < 4) return worker.not_handled(order, malformed);
    const u64 count = mark_all_own(header, ticket);
    const bool there = running.slot != nullptr && !running.gone;
    if (!there && count == 0) return worker.answer_error(header, no_actor, 0);
    if (there && get<u32>(order.payload()) != 0) {
        if ((running.slot->marks & marked::changed) < worker.shared.keeps) worker.change(*running.slot);
        let_go(worker, running);
    }
    add_shared(&worker.shared.replies, (u64)1);
    Message* reply = worker.send(to_replies, inspected, (Reason)0, make_id(header.from_type, header.from_key),
                                 make_id(header.to_type, header.to_key), 8, 0);
    if (reply != nullptr) put<u64>(reply->payload(), count);
}

// Runs the messages of one actor, `from` to `to` of the sorted batch. It is a separate function for each type, so that its code
// exists once for all callers and it does not share the batch loop's registers.
template <class A>
RH_OUTLINE void run_all(u32 from, u32 to) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u32 thread = thread_index(), type_index = (shared.meta[from] >> 16) % shape::types;
    Running running{shared.slot[from], false};
    Hand& hand = worker.memory.hand(worker.number, thread);
    Message message;
    for (u32 i = from; i < to; i++) {
        read(worker.memory, worker.number, shared.head + (shared.meta[i] & 0xffffu), message);
        // Relaxed, at gpu scope: its reader, the control block, takes it as a hint.
        store_relaxed_gpu(&hand.key, message.header.to_key);
        store_relaxed_gpu(&hand.hlc, message.header.hlc);
        store_relaxed_gpu(&hand.type, (u64)message.header.to_type);
        if (message.header.kind == inspect && message.header.reason == actor_stopped) {
            Running stopped = running;
            stop_actor(stopped, message, shared.head + (shared.meta[i] & 0xffffu));
            running = stopped;
        } else if (message.header.kind == inspect) {
            worker.template answer_inspect<A>(message, running.gone ? nullptr : running.slot);
        } else if (message.header.kind != tell && message.header.kind != ask) {
            worker.not_handled(message, malformed);
        } else if (shared.suspects != 0 && is_condemned(worker.memory, shared.suspects, message, hand)) {
            worker.not_handled(message, poison);
        } else if (message.header.reason == actor_stopped) {
            worker.not_handled(message, actor_stopped);
        } else if (message.header.reason == overloaded && !exists(running)) {
            worker.not_handled(message, overloaded);
        } else {
            if (shared.careful_until_ns != 0) say_hand(worker.memory, worker.number, hand);
            // In a run with an inspect, the first thread creates the actor when it reaches a message that needs it.
            if (running.slot == nullptr && thread == 0) {
                running.slot = worker.create_for_message(message.header.to_key, message.header.to_type, type_index);
            }
            run_message<A>(worker, running, message, type_index, i + 1 == shared.watch.place);
        }
        add_relaxed_gpu(&worker.memory.counters(worker.number).progress.word, 1);
    }
    store_relaxed_gpu(&hand.type, (u64)0);
    shared.slot[from] = running.slot;
    shared.stopped[from] = running.gone;
    if (running.gone) exchange_shared(&shared.stops, 1u);
}

// Refuses a run of messages whose type is not registered.
RH_OUTLINE void refuse_all(u32 from, u32 to) {
    Worker worker;
    Message message;
    for (u32 i = from; i < to; i++) {
        read(worker.memory, worker.number, worker.shared.head + (worker.shared.meta[i] & 0xffffu), message);
        const u8 kind = message.header.kind;
        worker.not_handled(message, kind == inspect ? no_actor : kind == tell || kind == ask ? unknown_type : malformed);
    }
}

}  // namespace rh
#endif
