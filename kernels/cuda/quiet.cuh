// How the control block finds that no message is under way. Workers send without fences, so their counts alone cannot show it.
//
// An idle worker says how many messages it has taken, with release. It counts as idle only while that is the sum of its tails. Let
// all workers be idle in two passes with a fence between them, with the same counts. If any had woken since, take the first. Its
// message was sent, and so were all that it had taken, before their senders said that they were idle. So the second pass has seen
// them all in the tails, and the sum was too large.
#ifndef RH_QUIET
#define RH_QUIET

namespace rh {

// Returns how many messages were announced to a reader. It wraps.
template <u32 sources>
RH_FN u32 sum_of_tails(const Memory& memory, u32 reader) {
    u32 sum = 0;
    // Relaxed, at gpu scope: pairs with `announce`. The callers provide the ordering.
#pragma unroll 8
    for (u32 source = 0; source < sources; source++) sum += load_relaxed_gpu(&memory.ring_words(reader).tail[source]);
    return sum;
}

RH_FN bool is_idle(u64 said, u32 arrived) { return said == (idle_mark | arrived); }

// The totals of one pass over the workers.
struct Sums {
    u32 idle;
    u32 ended;
    u32 taken;
};

RH_OUTLINE Sums sum(Memory memory) {
    Sums sums{0, 0, 0};
    for (u32 worker = 0; worker < shape::workers; worker++) {
        // Relaxed, at gpu scope, both: `is_at_rest` has the fences.
        sums.ended += (u32)load_relaxed_gpu(&memory.counters(worker).ended);
        const u64 said = load_relaxed_gpu(&memory.counters(worker).idle);
        sums.idle += is_idle(said, sum_of_tails<worker_sources>(memory, worker));
        sums.taken += (u32)said;
    }
    return sums;
}

// Returns whether no message is in a worker or on its way to one, and at least `ended` workers have given up their timers.
RH_FN bool is_at_rest(const Memory& memory, u32 ended) {
    const Sums first = sum(memory);
    // Acquire, at gpu scope: pairs with the releases in `publish` and `give_up_timers`. Without it, loads of the second pass could
    // be done before those of the first.
    fence_gpu();
    const Sums second = sum(memory);
    return first.idle == shape::workers && second.idle == shape::workers && first.taken == second.taken && first.ended >= ended;
}

// Notes how many empty polls each ingress block has made.
RH_FN void note_polls(const Memory& memory, u64* since) {
    for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
        since[ring_pair] = load_relaxed_gpu(&memory.ingress_polls(ring_pair)) >> 1;
    }
}

// Returns whether the ingress blocks have passed on all that the node had pushed before `note_polls`. Each block must have had three
// empty polls since then: it reports a poll during the next one, so the first two may be older.
RH_FN bool is_ingress_empty(const Memory& memory, const u64* since) {
    for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
        // Acquire, at gpu scope: pairs with the release in `run_ingress`.
        const u64 polls = load_acquire_gpu(&memory.ingress_polls(ring_pair));
        if ((polls & 1) == 0 || (polls >> 1) < since[ring_pair] + 3) return false;
    }
    return true;
}

// Returns how many messages have left their workers and are not in the host's rings yet.
RH_OUTLINE u64 leaving(Memory memory) {
    u64 count = 0;
    for (u32 ring_pair = 0; ring_pair < shape::ring_pairs; ring_pair++) {
        // Acquire, at gpu scope: pairs with the release in `run_egress`; the messages copied before it are in the host's ring.
        const u32 carried = load_acquire_gpu(&memory.carried(ring_pair));
        count += sum_of_tails<egress_sources>(memory, shape::workers + ring_pair) - carried;
    }
    return count;
}

}  // namespace rh
#endif
