// Turns the messages of a broadcast into a sweep (`sweep.cuh`). There is one message of the kind `every` for each shard. The worker
// merges those that wait in a row, and does not wait for more, because a pass over unwanted slots costs little. All of this runs on
// the first thread.
#ifndef RH_BROADCAST
#define RH_BROADCAST

namespace rh {

// Relaxed, at gpu scope, here and below: all decisions rest on this one word.
RH_FN void allow_cuts(const Memory& memory) { add_relaxed_gpu(&memory.control().sweeps.word, ~0ull); }

// Keeps cuts from beginning until `allow_cuts`. Returns false if the worker must take part in a cut first.
RH_FN bool defer_cuts(const Memory& memory, u32 cuts) {
    u64* const sweeps = &memory.control().sweeps.word;
    // Without this load, the attempts of waiting workers could keep the count above zero.
    if (load_relaxed_gpu(sweeps) >> 32 != cuts) return false;
    if (fetch_add_relaxed_gpu(sweeps, 1) >> 32 == cuts) return true;
    allow_cuts(memory);
    return false;
}

template <class State, class M>
RH_FN KeyText key_text_of(const State*, const M*) {
    return KeyText{};
}
template <class State, class M, u32 N>
RH_FN KeyText key_text_of(const Keyed<State, N>*, const Keyed<M, N>*) {
    return KeyText{Grows<State>::value ? (u32)sizeof(Resting) : State::size, Grows<M>::value ? packed_key_at : M::size, N};
}

// Prepares a broadcast without shards, for messages like this one.
RH_FN void set_up(Broadcast& broadcast, const Message& first) {
    broadcast.tell.copy(first);
    broadcast.tell.word[1] = what_of(first.header.len, tell);
    for (u32& bits : broadcast.shards) bits = 0;
    broadcast.type_index = type_index_of(first.header.to_type);
    with_type(broadcast.type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor A;
        const KeyText key = key_text_of((const typename A::State*)nullptr, (const typename A::Message*)nullptr);
        const u32 len = first.header.len;
        const bool has_key = len == value_bytes<typename A::Message>(first.payload(), len) && key.in_message + key.bytes <= len;
        broadcast.key = has_key ? key : KeyText{};
        broadcast.slot_bytes = slot_bytes_of<A>();
    });
}

// Adds the shard of a message to the worker's broadcast, which has `merged` so far. Returns false if the message does not belong to it.
RH_OUTLINE bool merge(const Message& message, u32 merged) {
    Broadcast& broadcast = Worker().broadcast();
    if (message.header.kind != every) return false;
    if (merged == 0) set_up(broadcast, message);
    const u32 len = message.header.len, shard = Memory::shard_of(message.header.to_key);
    if (len != broadcast.tell.header.len || broadcast.has(shard)) return false;
    // Everything after the receiver's key must be equal.
    u32 difference = 0;
    for (u32 quad = 1, words = 10 + (len + 3) / 4; 4 * quad < words; quad++) {
        const Flit own = message.quad[quad], first = broadcast.tell.quad[quad];
        for (u32 i = 0; i < 4; i++) difference |= 4 * quad + i < words ? own.word[i] ^ first.word[i] : 0;
    }
    if (difference == 0) broadcast.shards[shard / 32] |= 1u << shard % 32;
    return difference == 0;
}

// Takes a broadcast's messages from the ingress ring, with which the line begins. Returns their number.
RH_FN u32 merge_arrived(Worker& worker) {
    u32 merged = 0;
    for (Message message{}; merged < intake_shared.end[0]; merged++) {
        message.copy(worker.intake().load(merged).unpacked());
        if (message.header.len > staged_bytes) worker.intake().read(merged, staged_flits, message);
        if (!merge(message, merged)) break;
    }
    intake_shared.head[ingress_source] += merged;
    worker.intake().give_back(ingress_source);
    worker.shared.taken += merged;
    return merged;
}

// Does the same with the deferred messages.
RH_FN u32 merge_deferred(Worker& worker) {
    u32 merged = 0;
    for (u32& head = worker.shared.sweep.deferred.head; head != 0 && merge(worker.entries()[head].message, merged); merged++) {
        worker.entries().give(worker.shared.pool, head);
        head = worker.entries()[head].next;
    }
    return merged;
}

// Lets the deferred messages up to the next broadcast run, as restored ones. They follow all that the worker has sent itself.
RH_FN void release_deferred(Worker& worker) {
    WorkerShared& shared = worker.shared;
    u32& head = shared.sweep.deferred.head;
    // A batch at a time, so that the worker can be interrupted.
    for (u32 count = 0; count < batch_max && head != 0 && worker.entries()[head].message.header.kind != every; count++) {
        const u32 entry = head;
        head = worker.entries()[entry].next;
        worker.entries().spill(shared.pool, worker.number, entry);
        shared.restored = outlets[worker.number].tail - (u32)intake_shared.head[worker.number] + shared.pool.own_waiting;
    }
}

// Begins the sweep that is due, unless something must come before it. If the next message is no broadcast, none is due any more.
RH_OUTLINE void begin_sweep() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Sweep& sweep = shared.sweep;
    release_deferred(worker);
    if (shared.restored != 0) return;
    const bool was_deferred = sweep.deferred.head != 0;
    if (!was_deferred && (intake_shared.end[0] == 0 || worker.intake().load(0).unpacked().header.kind != every)) {
        sweep.phase = Phase::none;
        return;
    }
    if (!defer_cuts(worker.memory, shared.cuts)) return;
    Broadcast& broadcast = worker.broadcast();
    broadcast.merged = was_deferred ? merge_deferred(worker) : merge_arrived(worker);
    sweep.phase = Phase::running;
    worker.observe(broadcast.tell.header.hlc);
    // The pass begins with the newest page, so it ends even if its handlers create actors.
    sweep.page = broadcast.type_index == no_type ? 0 : worker.table().slab(broadcast.type_index % shape::types).newest;
    sweep.at = 0;
}

RH_FN void end_sweep(Worker& worker) {
    worker.shared.sweep.phase = Phase::due;
    allow_cuts(worker.memory);
    // Relaxed, at gpu scope: like the counts of `publish`. The node waits for it before it admits more broadcasts.
    add_relaxed_gpu(&worker.memory.counters(worker.number).merged, (u64)worker.broadcast().merged);
}

}  // namespace rh
#endif
