// Reads an actor's state from outside, in pieces that fit a slot. `kernels/src/cpu/worker/inspect.rs` does the same on a CPU.
#ifndef RH_INSPECT
#define RH_INSPECT

namespace rh {

// The size of `Inspected` of `kernels/actor/src/message/mod.rs`, and its offset that asks for no bytes.
static constexpr u32 inspected_bytes = 24;
static constexpr u32 no_bytes = ~0u;

// Copies a slot, and writes the plain state behind it. The copy's `marks` are the size of that state, or 0 if it is too large.
template <class A>
RH_FN void copy_for_reader(Slot& copy, Slot& slot) {
    copy = slot;
    if constexpr (Grows<typename A::State>::value) {
        Heap heap = thread_heap(), plain{copy.state(), copy.state() + shape::state_bytes_max, nullptr, 0, Limit::none};
        copy.marks = open_state<A, Purpose::reader>(slot, heap, plain) == nullptr ? 0 : (u32)(plain.top - copy.state());
    } else {
        for (u32 i = 0; i < A::State::size; i++) copy.state()[i] = 0;
        store(copy.state(), *reinterpret_cast<const typename A::State*>(slot.state()));
        copy.marks = A::State::size;
    }
}

// Answers the inspect at a place. Only the first thread may call it, because the state's bytes go through the worker's scratch memory.
template <class A>
RH_OUTLINE void answer_inspect(const Message& message, Slot* slot, u32 place) {
    Worker worker;
    const Header& asked = message.header;
    if (asked.len < 4) return worker.not_handled(message, malformed);
    if (slot == nullptr) return worker.answer_error(asked, no_actor, 0);
    if (payload_bytes_max <= inspected_bytes) return worker.answer_error(asked, too_large, 0);
    const u32 offset = get<u32>(message.payload());
    // The pieces of a larger state come from one copy. The actor continues meanwhile.
    Slot& copy = *reinterpret_cast<Slot*>(worker.memory.at<u8>(arena::scratch, (u64)worker.number * (sizeof(Slot) + shape::state_bytes_max)));
    constexpr bool grows = Grows<typename A::State>::value, is_small = !grows && A::State::size + inspected_bytes <= payload_bytes_max;
    u32 size = A::State::size;
    if (grows ? offset != no_bytes : offset < size && !(is_small && offset == 0)) {
        if (offset == 0 || copy.key != slot->key || copy.type_id != slot->type_id) copy_for_reader<A>(copy, *slot);
        if (grows && copy.marks == 0) {
            copy.type_id = 0;
            return may_hand_over(worker.memory) ? hand_over(*slot, place, Limit::heap) : worker.answer_error(asked, too_large, 0);
        }
        slot = &copy;
        size = copy.marks;
    }
    const u32 from = min(offset, size), count = min(size - from, payload_bytes_max - inspected_bytes), type_id = slot->type_id;
    // After its last piece, the copy belongs to no actor.
    if (slot == &copy && from + count == size) copy.type_id = 0;
    worker.shared.replies.add(1);
    Message* reply = worker.send(to_replies, inspected, (Reason)0, make_id(asked.from_type, asked.from_key), make_id(type_id, asked.to_key),
                                 inspected_bytes + count, 0);
    if (reply == nullptr) return;
    u8* to = reply->payload();
    put<u32>(to, size);
    put<u32>(to + 4, offset);
    put<u64>(to + 8, slot->handled);
    put<u32>(to + 16, slot->faults);
    put<u32>(to + 20, worker.number);
    if constexpr (is_small) {
        if (count == size) return store(to + inspected_bytes, *reinterpret_cast<const typename A::State*>(slot->state()));
    }
    for (u32 i = 0; i < count; i++) to[inspected_bytes + i] = copy.state()[from + i];
}

}  // namespace rh
#endif
