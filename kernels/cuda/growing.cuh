// Runs the types that use the heap. A state that grows rests in chunks. For each message, the thread copies it into its own heap, unpacks
// it, calls the handler, packs the result, and only then overwrites the chunks. So a fault needs no undo. Any other state stays in its slot.
//
// A run *outgrows* the device if it exhausts the heap, if its packed state exceeds a quarter of the heap, or if it sends more than a slot holds:
// see `outgrown.cuh`.
#ifndef RH_GROWING
#define RH_GROWING

namespace rh {

static_assert(batch_max <= shape::heaps, "each thread that runs handlers has a heap");
static constexpr u32 packed_state_bytes_max = shape::heap_bytes / 4;

// Returns this thread's heap, which is empty. A thread has one at a time.
RH_FN Heap thread_heap() {
    const Worker worker;
    u8* const start = worker.memory.at<u8>(arena::heaps, ((u64)worker.number * shape::heaps + thread_index()) * shape::heap_bytes);
    return Heap{start, start + shape::heap_bytes, nullptr, Dice::mix(worker.shared.hlc), Limit::none};
}

template <class A>
RH_FN Heap heap_for() {
    if constexpr (Grows<A>::value) return thread_heap();
    else return Heap{};
}

// Reads a message of this many `value_bytes`. Returns false if it is invalid. The payload must outlive the value.
template <class M>
RH_FN bool load_message(Heap& heap, M& value, const u8* payload, u32 bytes) {
    if constexpr (Grows<M>::value) return unpack_payload(heap, value, payload, bytes);
    else return load(value, payload);
}

// Returns the size of an actor's state in its record.
template <class A>
RH_FN u32 record_bytes(Slot& slot) {
    if constexpr (Grows<typename A::State>::value) return resting(slot).bytes != 0 ? resting(slot).bytes : A::initial_bytes;
    else return A::State::size;
}

// Copies a packed state, with zeros up to a whole word.
template <class A>
RH_OUTLINE void read_packed(Slot& slot, u64* to) {
    if (resting(slot).bytes == 0) {
        zero_words(to, A::initial_bytes);
        A::write_initial(to);
    }
    Worker().chunks().each(resting(slot), [&](const u64* words, u32 at, u32 count) {
#pragma unroll 4
        for (u32 i = 0; i < count; i++) to[at + i] = words[i];
    });
}

// Replaces a packed state by one with zeros up to a whole word. Returns false, and changes nothing, if the device has no room.
RH_OUTLINE bool write_packed(Slot& slot, const u64* from, u32 bytes, u32 key_bytes) {
    if (!Worker::resize(slot, bytes)) return false;
    Worker().chunks().each(resting(slot), [&](u64* words, u32 at, u32 count) {
#pragma unroll 4
        for (u32 i = 0; i < count; i++) words[i] = from[at + i];
    });
    u8* const key = slot.state() + sizeof(Resting);
    if (key_bytes != 0 && key[0] == 0) {
        Heap unused{};
        Unpacker<Purpose::state>{unused, reinterpret_cast<const u8*>(from), bytes, false}.text(key, key_bytes);
    }
    return true;
}

// Returns an actor's state, which is unpacked into the heap `into` if it grows. Returns null if that outgrows the device.
template <class A, Purpose purpose = Purpose::state>
RH_FN typename A::State* open_state(Slot& slot, Heap& heap, Heap& into) {
    typedef typename A::State State;
    if constexpr (Grows<State>::value) {
        const u32 bytes = record_bytes<A>(slot);
        u8* const packed = heap.allocate(bytes);
        if (packed == nullptr) return nullptr;
        read_packed<A>(slot, reinterpret_cast<u64*>(packed));
        State* const state = unpack_state<purpose, State>(into, packed, bytes);
        if (state == nullptr) heap.exceeded = Limit::heap;
        return state;
    } else {
        return reinterpret_cast<State*>(slot.state());
    }
}

// Makes an unpacked state the actor's. Returns the fault if it has no room.
template <class A>
RH_OUTLINE Fault keep_state(Slot& slot, Heap& heap, const typename A::State& state) {
    const u64 room = min((u64)(heap.end - heap.top), (u64)packed_state_bytes_max), bytes = pack_state(heap.top, room, state);
    if (bytes > room) {
        heap.exceeded = bytes > packed_state_bytes_max ? Limit::state : Limit::heap;
        return excess(Excess::device, A::line);
    }
    const u32 has = chunks_for(resting(slot).bytes), needs = chunks_for((u32)bytes);
    if (needs > has && Worker().exceeds_quota(slot, (needs - has) * sizeof(Chunk))) return excess(Excess::quota, 0);
    const bool is_kept = write_packed(slot, reinterpret_cast<const u64*>(heap.top), (u32)bytes, KeyBytes<typename A::State>::value);
    return is_kept ? 0 : excess(Excess::memory, 0);
}

// Even a fault can change a state: a new actor takes its key, and the message's timers are marked. The heap ends with the message. Returns
// false for a new actor that has no room, and must be removed.
template <class A>
RH_OUTLINE bool keep_after_fault(Slot& slot, Heap heap, const typename A::Message& message, Fault fault) {
    const bool is_new = resting(slot).bytes == 0;
    if (is_new && kind_of_fault(fault) == 0) return false;
    if (kind_of_fault(fault) == other_key || (!A::message_has_askers && KeyBytes<typename A::State>::value == 0)) return true;
    typename A::State* const state = open_state<A>(slot, heap, heap);
    if (state == nullptr) return !is_new;
    if constexpr (KeyBytes<typename A::State>::value != 0) claim_key(state->key, message.key);
    if constexpr (A::message_has_askers) mark_timers(*state, message, failed_timers_type);
    return keep_state<A>(slot, heap, *state) == 0 || !is_new;
}

}  // namespace rh
#endif
