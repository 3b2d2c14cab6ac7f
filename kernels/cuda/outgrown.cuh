// Hands the device over to its CPU fallback when a value outgrows it. The run is discarded, and its message is *parked*, like all later
// ones for that actor. The control block pauses the device, and the node moves it at a cut, which has the parked messages before all others.
//
// The node may refuse the hand-over. Outgrowing is then a fault.
#ifndef RH_OUTGROWN
#define RH_OUTGROWN

namespace rh {

// Relaxed, at sys scope: the word publishes nothing else.
RH_FN bool may_hand_over(const Memory& memory) {
    return load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::refuses_hand_over)) == 0;
}

// Names an actor and the limit that it has exceeded, unless another has been named: see `kernels/src/segment/outgrown.rs`.
RH_OUTLINE void report_outgrown(ActorId actor, Limit limit) {
    const Memory& memory = Worker().memory;
    if (compare_swap_acquire_gpu(&memory.growth(0).is_outgrown, 0, 1) != 0) return;
    const u32 bytes = limit == Limit::heap ? shape::heap_bytes : limit == Limit::state ? packed_state_bytes_max : payload_bytes_max;
    // Relaxed, then release, at sys scope: pairs with the acquire in `Link::outgrown`.
    store_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::outgrown_key), actor.key);
    store_relaxed_sys(memory.host<u32>(shape::segment_kernel + segment::kernel::outgrown_type), actor.type);
    store_release_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::outgrown_limit), (u64)bytes << 32 | (u32)limit);
}

RH_FN bool is_parked(const Slot& slot) { return shape::heap_bytes != 0 && (slot.marks & marked::parked) != 0; }

// Parks the message at a place. Several threads may call it at once.
RH_OUTLINE void park(Slot& slot, u32 place) {
    Worker worker;
    slot.marks |= marked::parked;
    const u32 entry = worker.take_entry();
    if (entry == 0) return;
    worker.read(place, worker.entries()[entry].message);
    worker.entries()[entry].next = 0;
    List& list = worker.memory.growth(worker.number).parked;
    const u32 last = exchange_block(&list.tail, entry);
    (last == 0 ? list.head : worker.entries()[last].next) = entry;
}

// Parks the message at a place, and begins the hand-over.
RH_FN void hand_over(Slot& slot, u32 place, Limit limit) {
    park(slot, place);
    report_outgrown(make_id(slot.type_id, slot.key), limit);
}

}  // namespace rh
#endif
