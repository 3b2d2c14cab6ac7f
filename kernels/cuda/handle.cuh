// Runs a handler for one message. This is the short path: it loads its inputs, branches once, and leaves rare cases to other
// functions. Batches (`run.cuh`) and the queue (`queue.cuh`) both come here, so a handler's code exists once.
#ifndef RH_HANDLE
#define RH_HANDLE

namespace rh {

// One call of a handler.
struct Turn {
    Slot* slot;
    Hand* hand;
    // The first of two stamps that the caller has reserved.
    u64 stamp;
    u32 place;
    Places places;
    // `admit` has seen the message, so it need not be plain.
    bool admitted;
};

enum class Outcome : u32 {
    handled,
    // The handler has stopped its actor.
    stopped,
    // Nothing was done, because the message is not *plain*: a tell or an ask of the right length, without a reason.
    declined,
};

struct Turned {
    Outcome outcome;
    // The first free place of the queue.
    u32 next;
    // 1 if the handler has answered an ask. The caller counts it.
    u32 replies;
};

// Says which message this thread runs.
RH_FN void hold(Hand& hand, const Header& header) {
    // Relaxed, at gpu scope: its reader, the control block, takes it as a hint.
    store_relaxed_gpu(&hand.key, header.to_key);
    store_relaxed_gpu(&hand.hlc, header.hlc);
    store_relaxed_gpu(&hand.type, header.to_type);
}

// The special properties of a message that is not plain.
struct Unusual {
    // It is malformed, and has been disposed of.
    bool rejected;
    // Another actor has forwarded the ask of this asker.
    bool handed_on;
    ActorId forwarded;
    // It is traced.
    u64 span;
    u64 begun_ns;
};

// Prepares a handler's run in the cases that the short path omits. The actor's messages have `size` bytes, and `valid` says whether
// that many of this one are a value of their type.
RH_OUTLINE Unusual prepare(Slot& slot, u32 place, u32 size, bool valid, bool uses_askers) {
    Worker worker;
    const Header& header = staged.place[place].header;
    Unusual unusual{};
    unusual.handed_on = uses_askers && header.kind == tell && header.from_type != 0 && header.len == size + behind_bytes;
    unusual.rejected = !valid || (header.len != size && !unusual.handed_on);
    if (unusual.rejected) {
        slot.handled++;
        if ((slot.marks & marked::changed) < worker.shared.keeps) worker.change(slot);
        worker.reject(place, malformed);
        return unusual;
    }
    if (unusual.handed_on) {
        Message message;
        worker.read(place, message);
        unusual.forwarded = read_behind(message.payload() + size);
    }
    if (hops_after(header) != 0 && worker.shared.watch.may_trace()) {
        unusual.span = span_of(header);
        unusual.begun_ns = nanoseconds();
    }
    return unusual;
}

// Answers the ask at a place with an error. `asker` is given if another actor has forwarded it.
RH_OUTLINE void fail_ask(u32 place, Reason reason, ActorId asker) {
    Message message;
    Worker::read(place, message);
    Worker::answer_error(message.header, reason, 0, asker);
}

// Discards the messages that a handler has sent since its thread's lists ended at `out` and `later`.
RH_FN void discard_output(u32 out, u32 later) {
    Worker worker;
    Sent& sent = worker.shared.sent[thread_index()];
    worker.entries().cut(sent.out, out, sent.spare);
    worker.entries().cut(sent.later, later, sent.spare);
}

// Discards a handler's output, and reports its fault. The handler has restored the state. Only the clock keeps its ticks.
RH_OUTLINE void take_back(Slot& slot, u32 place, Fault fault, u32 out, u32 later) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const u32 cause = kind_of_fault(fault);
    discard_output(out, later);
    slot.faults++;
    add_shared(&shared.faults, (u64)1);
    worker.count_type(type_index_of(slot), &TypeCounts::faults, 1);
    if (shape::heap_bytes != 0 && cause == 0) {
        const Excess excess = (Excess)check_of_fault(fault);
        return worker.reject(place, excess == Excess::memory ? device_out_of_memory : excess == Excess::quota ? over_quota : fault_too_large, fault);
    }
    const Reason reason = cause == division_by_zero      ? fault_division_by_zero
                          : cause == index_out_of_bounds ? fault_index_out_of_bounds
                          : cause == other_key           ? key_collision
                          : cause == failed_assertion    ? fault_assertion
                          : cause == overflowed          ? fault_overflow
                          : cause == uncaught_exception  ? fault_exception
                                                         : fault_clamp_bounds;
    worker.reject(place, reason, fault);
}

// Returns whether a message has a right to answer that no actor has given it.
template <class A>
RH_FN bool is_forged(const Header& header, const typename A::Message& value) {
    bool forged = false;
    if constexpr (A::message_has_askers) {
        each_asker(value, [&](const ActorId& asker) { forged = forged || (header.from_type == 0 && is_waiting(asker)); });
    }
    return forged;
}

// Runs the handler, keeps a state that grows, and then fails the asks that were in the state and can no longer be answered.
template <class A>
RH_FN Fault run_handler(Slot& slot, typename A::State& state, const typename A::Message& value, RunContext<A>& context) {
    constexpr bool grows = Grows<typename A::State>::value;
    alignas(8) u8 own[A::spare_in_slot || A::spare_bytes == 0 ? 8 : A::spare_bytes];
    u8* const spare = A::spare_in_slot ? slot.state() + (A::State::size + 7) / 8 * 8 : own;
    // The askers that the state now holds are saved at the start of the spare memory, or in the heap.
    ActorId* const had = reinterpret_cast<ActorId*>(grows ? context.heap().top : spare);
    u32 had_count = 0;
    if constexpr (A::state_has_askers) {
        each_asker(state, [&](const ActorId& asker) {
            if (is_waiting(asker) && (!grows || context.heap().allocate(sizeof(ActorId)) != nullptr)) had[had_count++] = asker;
        });
    }
    Fault fault = A::handle(state, value, context, spare);
    if constexpr (grows) {
        if (fault == 0 && !context.stopped) fault = keep_state<A>(slot, context.heap(), state);
    }
    if constexpr (A::state_has_askers) {
        for (u32 i = 0; i < had_count && fault == 0; i++) settle_askers(had[i], state, context);
    }
    return fault;
}

// It is a separate function for each type, so that it does not share the registers of its callers.
template <class A>
RH_OUTLINE Turned handle(Turn turn) {
    typedef typename A::Message Value;
    constexpr bool is_short = !Grows<Value>::value && Value::size <= staged_bytes;
    Worker worker;
    WorkerShared& shared = worker.shared;
    Slot& slot = *turn.slot;
    if (Grows<A>::value && RH_RARELY(is_parked(slot))) {
        park(slot, turn.place);
        return Turned{Outcome::handled, turn.places.next, 0};
    }
    MessageOf<is_short ? Value::size : payload_bytes_max> message;
    if constexpr (is_short) {
        message.copy(staged.place[turn.place]);
    } else {
        if constexpr (!Grows<Value>::value) message = Message{};
        worker.read(turn.place, message);
    }
    const Header& header = message.header;
    const u32 size = value_bytes<Value>(message.payload(), header.len);
    const bool asked = header.kind == ask, plain = (message.what() == what_of(size, tell)) | (message.what() == what_of(size, ask));
    Heap heap = heap_for<A>();
    Value value;
    const bool valid = load_message(heap, value, message.payload(), size) && !is_forged<A>(header, value);
    hold(*turn.hand, header);

    Unusual unusual{};
    if (RH_RARELY(!plain | !valid)) {
        if (!plain && !turn.admitted) return Turned{Outcome::declined, turn.places.next, 0};
        unusual = prepare(slot, turn.place, size, valid, A::uses_askers);
        if (unusual.rejected) return Turned{Outcome::handled, turn.places.next, 0};
    }
    // These loads overlap with the handler's first load from the state.
    const u64 handled = slot.handled + 1;
    const bool unchanged = (slot.marks & marked::changed) < shared.keeps;
    const u32 out = shared.sent[thread_index()].out.tail, later = shared.sent[thread_index()].later.tail;

    const ActorId forwarded = A::uses_askers ? unusual.forwarded : make_id(0u, 0ull);
    const bool handed_on = A::uses_askers && unusual.handed_on;
    const ActorId waiting = A::uses_askers && asked ? make_id(Memory::shard_of(header.to_key) + 1u, header.from_key) : forwarded;
    RunContext<A> context{worker, header, turn.places, 0, turn.stamp, false, false, unusual.span, 0, waiting, {},
                          handed_on, 0, {}, 0, 0, Dice{handled, message.payload(), 0, false}, 0, size, heap};
    const Heap with_message = heap;
    typename A::State* const state = open_state<A>(slot, heap, heap);
    Fault fault;
    if constexpr (Grows<A>::value) fault = heap.is_outgrown() ? excess(Excess::device, A::line) : run_handler<A>(slot, *state, value, context);
    else fault = run_handler<A>(slot, *state, value, context);
    if (Grows<A>::value && RH_RARELY(fault != 0 && heap.is_outgrown()) && may_hand_over(worker.memory)) {
        discard_output(out, later);
        hand_over(slot, turn.place, heap.exceeded);
        return Turned{Outcome::handled, turn.places.next, 0};
    }
    slot.handled = handled;
    const bool unanswered = (asked | handed_on) & !context.replied;
    if (RH_RARELY((unusual.span != 0) | (fault != 0) | unanswered | unchanged)) {
        if (unchanged) worker.change(slot);
        if (unusual.span != 0) worker.note_traced(turn.place, unusual.span, unusual.begun_ns, fault != 0);
        if (fault != 0) {
            take_back(slot, turn.place, fault, out, later);
            if constexpr (Grows<typename A::State>::value) {
                if (!keep_after_fault<A>(slot, with_message, value, fault)) return Turned{Outcome::stopped, turn.places.next, 0};
            }
            return Turned{Outcome::handled, turn.places.next, 0};
        }
        if (unanswered) fail_ask(turn.place, no_reply, forwarded);
    }
    if constexpr (A::uses_askers) settle_askers(context.taken, *state, context);
    if constexpr (A::message_has_askers) settle_askers(value, *state, context);
    return Turned{context.stopped ? Outcome::stopped : Outcome::handled, context.places.next, context.replied};
}

}  // namespace rh
#endif
