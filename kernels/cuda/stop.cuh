// An operator can stop an actor that keeps itself busy: none of the messages that it has sent itself so far is run. They all wait
// in its own worker, which marks them in place. They travel on as usual, and become dead letters when their turn comes. Cuts
// capture the marks too. `kernels/src/cpu/worker/stop.rs` does the same for CPU devices.
#ifndef RH_STOP
#define RH_STOP

namespace rh {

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

// Marks the messages that the actor has sent itself, wherever they wait, and returns their number. It runs on the first thread.
// `from` to `to` of the sorted batch are the actor's messages behind the order.
RH_OUTLINE u64 mark_all_own(const Header& order, u32 from, u32 to) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const Entries& entries = worker.entries();
    u64 count = 0;
    Message message;
    for (u32 at = from; at < to; at++) count += mark_own(staged.place[shared.meta[at] & 0xffffu].header, order);
    for (u32 number = shared.count; number < worker.intake().total(); number++) {
        worker.intake().read(number, 0, message);
        if (mark_own(message.header, order) == 0) continue;
        const Origin origin = worker.intake().locate(number);
        // Relaxed, at gpu scope: the slot is ours until it is given back, and the block's own threads read it behind a barrier.
        store_flit_gpu(origin.slot, pack(message.word, 0, origin.lap));
        count++;
    }
    count += mark_list(entries, entries.list(worker.number).head, order);
    // The messages that it has sent in this step.
    count += mark_list(entries, shared.sent[0].out.head, order);
    for (u32 at = shared.sent[0].later.head; at != 0; at = entries[at].next) {
        if (mark_own(entries[at].message.header, order) == 0) continue;
        entries[at].delay_us = 0;
        count++;
    }
    // Its timers become due at once. All timers are pushed again in place: the new heap never outgrows the part already read.
    Timers& timers = shared.timers;
    const u32 waiting = timers.count;
    timers.count = timers.held = 0;
    for (u32 i = 0; i < waiting; i++) {
        const Timer timer = timers.heap[i];
        const u32 own = mark_own(entries[timer.entry].message.header, order);
        if (own != 0) timers.note_removal(timer);
        timers.push(own != 0 ? 0 : timer.due_us, timer.stamp, timer.entry, timer.is_new);
        count += own;
    }
    return count;
}

// Returns false if an actor's state has askers, and is too large to be unpacked.
RH_FN bool can_find_askers(Slot& slot) {
    bool can = true;
    with_type(slot.type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor A;
        if constexpr (A::state_has_askers && Grows<typename A::State>::value) {
            Heap heap = thread_heap();
            can = open_state<A>(slot, heap, heap) != nullptr;
        }
    });
    return can;
}

// Obeys an order to stop an actor. `slot` is null if there is none. Returns whether the actor is to be freed. The asks in
// its state then fail.
RH_OUTLINE bool stop_actor(Slot* slot, u32 type_index, const Message& order, u32 from, u32 to) {
    Worker worker;
    const Header& header = order.header;
    if (header.len < 4) {
        worker.not_handled(order, malformed);
        return false;
    }
    const u64 count = mark_all_own(header, from, to);
    if (slot == nullptr && count == 0) {
        worker.answer_error(header, no_actor, 0);
        return false;
    }
    const bool frees = slot != nullptr && get<u32>(order.payload()) != 0;
    if (frees && (slot->marks & marked::changed) < worker.shared.keeps) worker.change(*slot);
    with_type(type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor A;
        if constexpr (A::state_has_askers) {
            Heap heap = heap_for<A>();
            const typename A::State* const state = frees ? open_state<A>(*slot, heap, heap) : nullptr;
            if (state == nullptr) return;
            each_asker(*state, [&](const ActorId& asker) {
                if (is_waiting(asker)) worker.answer_asker(asker, make_id(header.to_type, header.to_key), error, no_reply, 0);
            });
        }
    });
    worker.shared.replies.add(1);
    Message* reply = worker.send(to_replies, inspected, (Reason)0, make_id(header.from_type, header.from_key),
                                 make_id(header.to_type, header.to_key), 8, 0);
    if (reply != nullptr) put<u64>(reply->payload(), count);
    return frees;
}

}  // namespace rh
#endif
