// A worker's part in a cut. The worker stops between two steps until all blocks have stopped, notes where its rings end, and copies
// its data into its staging memory. It continues once all blocks have noted theirs. Its later messages come after the ends that the
// others noted, so all copies show the same moment. Meanwhile `stream.cuh` sends the copy to the node.
//
// If the staging memory fills up, the worker stays stopped until its contents are sent, as often as necessary.
#ifndef RH_CUT
#define RH_CUT

namespace rh {

// Blocks that take part: all but the control block.
static constexpr u32 cut_blocks = shape::workers + 2 * shape::ring_pairs;

// Returns the number of the cut that the caller must take part in, or 0 if there is none. `done` is the caller's last cut.
RH_FN u32 cut_due(const Memory& memory, u32 wishes, u32 done) {
    if ((wishes & wish::cut) == 0) return 0;
    // Acquire, at gpu scope: pairs with the release in `begin_cut`. A block that sees the number also sees the cut's parameters.
    const u32 cut = load_acquire_gpu(&memory.control().cuts.word);
    return cut == done ? 0 : cut;
}

// Waits until all blocks have incremented a counter of `Control` in this cut, and calls `waits` repeatedly meanwhile. Runs on the
// first thread. Returns false if the block is interrupted.
template <class Waits>
RH_FN bool wait_for_all(const Memory& memory, u32* counter, u32 cut, const Waits& waits) {
    // Acquire, at gpu scope: pairs with the release of each block that has arrived. The full count makes all their writes
    // visible.
    while ((i32)(load_acquire_gpu(counter) - cut * cut_blocks) < 0) {
        if (must_return(memory)) return false;
        waits();
        pause(100);
    }
    return true;
}

// Makes the first thread wait in the same way, and gives all threads the result.
template <class Waits>
RH_FN bool wait_together(const Memory& memory, Part& part, u32* counter, u32 cut, const Waits& waits) {
    if (thread_index() == 0) part.over = !wait_for_all(memory, counter, cut, waits);
    sync_block();
    return part.over == 0;
}

// The stages with which a block's part begins. Its first thread calls `prepare`, announces that the block has stopped, and waits until all
// have. No block sends again before all have noted their part, which the first warp does by `note`.
template <class Prepare, class Waits, class Note>
RH_FN bool stand(const Memory& memory, Stages& stages, Part& part, u32 cut, const Prepare& prepare, const Waits& waits, const Note& note) {
    Control& control = memory.control();
    const auto announce = [&] {
        sync_block();
        if (thread_index() == 0) prepare(), add_release_gpu(&control.stood.word, 1);
        return true;
    };
    const auto wait_and_note = [&] {
        if (!wait_together(memory, part, &control.stood.word, cut, waits)) return false;
        if (warp_index() == 0) note();
        sync_block();
        // Release, at gpu scope: pairs with the acquire in `wait_for_all`; the tails are loaded before any block adds to them again.
        if (thread_index() == 0) add_release_gpu(&control.noted.word, 1);
        return true;
    };
    return stages.run(announce) && stages.run(wait_and_note);
}

// A worker's staging memory.
struct Staging {
    Worker worker;

    RH_MEMBER void put(u64 at, u64 word) const { worker.memory.staging(worker.number)[at] = word; }
    // Keeps the steps moving, so that the control block sees that the stopped worker is healthy.
    RH_MEMBER void waits() const {
        store_relaxed_gpu(&worker.memory.counters(worker.number).steps, ++worker.shared.steps);
    }
    RH_MEMBER u64 room(Part& part, bool first) const {
        if (!first) hand_over(part, false);
        if (!first || (shape::returns && bookmark.is_full != 0)) wait_until_taken(part);
        if (Deadline{}.has_passed()) part.over = 1;
        return shape::staging_words - part.at;
    }
    RH_MEMBER void written(Part&) const {}

    // Hands the staged words to the egress block. Like the next method, it runs on the first thread.
    RH_MEMBER void hand_over(const Part& part, bool last) const {
        Staged& copy = worker.memory.staged(worker.number);
        copy.words = part.at;
        copy.last = last;
        copy.hlc = worker.clock();
        copy.pause_ns = nanoseconds() - worker.shared.stood_ns;
        const u64 filled = worker.shared.fillings + 1;
        worker.shared.fillings = filled;
        // Release, at gpu scope: pairs with the acquire in `stream_up`. The barrier orders the block's stores before it.
        store_release_gpu(&copy.filled.word, filled);
    }

    RH_MEMBER void wait_until_taken(Part& part) const {
        if constexpr (shape::returns) bookmark.is_full = 1;
        // Acquire, at gpu scope: pairs with the release in `stream_up`; the loads of the words that are overwritten next are done.
        while (load_acquire_gpu(&worker.memory.staged(worker.number).taken.word) != worker.shared.fillings) {
            if (must_return(worker.memory)) {
                part.over = 1;
                return;
            }
            waits();
            pause(1000);
        }
        if constexpr (shape::returns) bookmark.is_full = 0;
        part.at = 0;
    }
};

RH_FN u32 state_bytes_of(Slot& slot) {
    u32 bytes = 0;
    with_type(slot.type_index, [&](auto tag) { bytes = record_bytes<typename decltype(tag)::Actor>(slot); });
    return bytes;
}
// Returns whether a slot holds the bytes of its state's record: the state has no padding, and does not grow.
RH_FN bool is_plain(u32 type_index) {
    bool plain = false;
    with_type(type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor::State State;
        plain = __has_unique_object_representations(State) && !Grows<State>::value;
    });
    return plain;
}

// Writes any other state. Padding is zero in its record.
RH_OUTLINE void store_state(u64* to, Slot* slot, u32 words) {
    for (u32 i = 0; i < words; i++) to[i] = 0;
    with_type(slot->type_index, [&](auto tag) {
        typedef typename decltype(tag)::Actor A;
        if constexpr (Grows<typename A::State>::value) read_packed<A>(*slot, to);
        else store(reinterpret_cast<u8*>(to), *reinterpret_cast<const typename A::State*>(slot->state()));
    });
}

RH_OUTLINE void copy_words(u64* to, const u64* from, u32 first, u32 count, u32 step) {
#pragma unroll 4
    for (u32 i = first; i < count; i += step) to[i] = from[i];
}

// Copies the states of a warp's actors with a few threads per actor. This coalesces the accesses of neighbouring threads, and
// keeps several states in flight. All threads of the warp call it; those with nothing to copy pass 0 for `words`.
RH_FN void copy_states(const Table& table, u64* staging, u32 reference, u64 to, u32 words) {
    constexpr u32 copiers = warp_threads < 8 ? warp_threads : 8;
    const u32 warp_lane = warp_lane_index(), first = warp_lane / copiers * copiers;
    for (u32 turn = 0; turn < copiers; turn++) {
        const u32 whose = first + turn;
        const u32 count = shuffle(words, whose), from = shuffle(reference, whose);
        const u64 at = shuffle(to, whose);
        copy_words(staging + at, reinterpret_cast<const u64*>(table.slot(from)->state()), warp_lane - first, count, copiers);
    }
}

// Writes a record for each thread's slot: its actor, or the actor's removal. All threads call it; those without a slot pass null.
RH_OUTLINE bool emit_slot(Slot* slot, bool removed) {
    Worker worker;
    const u32 state_bytes = slot == nullptr || removed ? 0 : state_bytes_of(*slot);
    const u32 state_words = (state_bytes + 7) / 8;
    const u32 words = slot == nullptr ? 0 : removed ? record::removed_words : record::actor_words + state_words;
    const Staging sink{worker};
    u64* const staging = worker.memory.staging(worker.number);
    return emit(sink, worker.shared.part, words, [&](bool fits, u64 at) {
        u32 copied = 0;
        if (fits && removed) {
            sink.put(at, record::head(record::removed, 0, 16));
            sink.put(at + 1, slot->key);
            sink.put(at + 2, (u32)slot->handled);
        } else if (fits) {
            sink.put(at, record::head(record::actor, state_grows(slot->type_index), 24 + state_bytes));
            sink.put(at + 1, slot->key);
            sink.put(at + 2, (u64)slot->faults << 32 | slot->type_id);
            sink.put(at + 3, slot->handled);
            if (is_plain(slot->type_index)) {
                copied = state_words;
            } else {
                store_state(staging + at + record::actor_words, slot, state_words);
            }
        }
        const u32 reference = copied == 0 ? 1 : worker.table().reference(slot);
        copy_states(worker.table(), staging, reference, at + record::actor_words, copied);
    });
}

// Puts all actors on the list of changes. All threads call it. Each loads several entries at once, because most are empty.
// Returns false if the worker is interrupted.
RH_OUTLINE bool change_all() {
    Worker worker;
    constexpr u32 at_once = shape::index_slots / shape::threads < 8 ? 1 : 8;
    // Each thread has its own position.
    u32& position = worker.shared.meta[thread_index()];
    u32 from = resumed_position() != 0 ? position : thread_index();
    const Deadline deadline;
    for (bool is_late = false; from < shape::index_slots && !is_late; from += at_once * shape::threads) {
        is_late = deadline.has_passed();
        u64 entries[at_once];
#pragma unroll
        for (u32 i = 0; i < at_once; i++) entries[i] = worker.table().index()[from + i * shape::threads];
#pragma unroll
        for (u32 i = 0; i < at_once; i++) {
            if (entries[i] == 0) continue;
            Slot& slot = *worker.table().slot((u32)entries[i]);
            if ((slot.marks & marked::changed) == 0) worker.change(slot);
        }
    }
    if constexpr (!shape::returns) return true;
    position = from;
    return !any<BlockGroup>(from < shape::index_slots, &worker.shared.word) || interrupt_at(1);
}

RH_OUTLINE void free_gone(Slot* slot) {
    Worker worker;
    const u32 type_index = slot->type_index;
    with_type(type_index, [&](auto tag) {
        worker.table().free(slot, type_index, slot_bytes_of<typename decltype(tag)::Actor>());
        if (worker.table().is_page_empty(slot)) exchange_shared(&worker.shared.emptied, 1);
    });
}

// Captures the actors on a worker's list of changes. Unless the cut is whole, it also records the removed ones.
RH_OUTLINE bool capture_actors(bool whole) {
    Worker worker;
    const u32 me = thread_index();
    const Table& table = worker.table();
    const u32* changes = worker.memory.changes(worker.number);
    const u32 count = worker.shared.changes;
    for (u32 from = resumed_position(); from < count; from += shape::threads) {
        Slot* slot = from + me < count ? table.slot(changes[from + me]) : nullptr;
        const bool lives = slot != nullptr && slot->type_id != 0;
        const bool changed = lives && (slot->marks & marked::changed) != 0;
        const bool gone = slot != nullptr && !lives && (slot->handled & slot_gone) != 0;
        const bool removed = gone && !whole && Worker::find(slot->key, (u32)slot->handled) == nullptr;
        if (!emit_slot(changed || removed ? slot : nullptr, removed)) return interrupt_at(from);
        if (changed) {
            slot->marks = is_parked(*slot) ? marked::kept | marked::parked : marked::kept;
        } else if (gone) {
            free_gone(slot);
        } else if (slot != nullptr && !lives) {
            slot->faults = 0;
        }
    }
    sync_block();
    if (me == 0) {
        worker.shared.changes = 0;
        worker.shared.kept = 1;
    }
    return true;
}

// Notes the next entries of a list, up to one per thread. Runs on the first thread.
RH_OUTLINE void gather() {
    Worker worker;
    Part& part = worker.shared.part;
    u32 count = 0;
    for (; count < shape::threads && part.next != 0; count++) {
        worker.shared.meta[count] = part.next;
        part.next = worker.entries()[part.next].next;
    }
    part.count = count;
}

// Writes the messages of a list, as many at a time as there are threads.
RH_OUTLINE bool capture_list(u32 head, record::Kind kind, u32 phase) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Part& part = shared.part;
    if (thread_index() == 0) part.next = resumed_position() != 0 ? resumed_position() : head;
    for (;;) {
        sync_block();
        if (thread_index() == 0) gather();
        sync_block();
        const u32 count = part.count;
        if (count == 0) return true;
        const Message* message = thread_index() < count ? &worker.entries()[shared.meta[thread_index()]].message : nullptr;
        if (!emit_message(Staging{worker}, part, kind, phase, 0, message)) return interrupt_at(shared.meta[0]);
    }
}

// Captures a worker's messages for a cut. Those in its rings are lined up, beginning with its ring to itself.
RH_FN bool capture_messages(Stages& stages) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const auto line = [&](u32 from, u32 to) {
        return stages.run([&] { return emit_line(Staging{worker}, shared.part, record::queued, worker.intake(), from, to); });
    };
    const auto list = [&](u32 head, record::Kind kind, u32 phase) { return stages.run([&] { return capture_list(head, kind, phase); }); };
    const u32 own = intake_shared.end[0];
    if constexpr (shape::heap_bytes != 0) {
        if (!list(worker.memory.growth(worker.number).parked.head, record::queued, 0)) return false;
    }
    // The worker's messages to itself come next, because restored messages may be among them.
    if (!line(0, own) || !list(worker.entries().list(worker.number).head, record::queued, 0) ||
        (shared.sweep.deferred.head != 0 && !list(shared.sweep.deferred.head, record::queued, 0)) ||
        !line(own, worker.intake().total())) {
        return false;
    }
    // Spilled messages come after those in the rings of all workers.
    for (u32 to = 0; to < shape::workers && shared.pool.spilling != 0; to++) {
        if (to != worker.number && !list(worker.entries().list(to).head, record::queued, 1)) return false;
    }
    return list(worker.entries().list(to_replies).head, record::out, 0) && list(worker.entries().list(to_away).head, record::out, 0);
}

// Captures a worker's new timers, and all that are due by the cut's time. Their order does not matter.
RH_OUTLINE bool capture_timers() {
    Worker worker;
    const Timers& timers = worker.shared.timers;
    const u64 replaced_us = worker.memory.control().timers_replaced_us;
    if (timers.count == 0 || (timers.has_new == 0 && timers.held == 0 && timers.heap[0].due_us > replaced_us)) return true;
    // Each thread has its own position.
    u32& position = worker.shared.meta[thread_index()];
    for (u32 at = resumed_position() != 0 ? position : thread_index();; at += shape::threads) {
        while (at < timers.count && timers.heap[at].is_new == 0 && timers.heap[at].due_us > replaced_us) at += shape::threads;
        const bool there = at < timers.count;
        u64 found;
        prefix(worker.shared.part.sums, there, found);
        if (found == 0) return true;
        const Message* message = there ? &worker.entries()[timers.heap[at].entry].message : nullptr;
        const u64 due_us = there ? timers.heap[at].due_us : 0;
        if (!emit_message(Staging{worker}, worker.shared.part, record::timer, 0, due_us, message)) {
            position = at;
            return interrupt_at(1);
        }
        if (there) timers.heap[at].is_new = 0;
    }
}

// Takes part in the cut `shared.cut`, between two steps. All threads call it. Returns false if the worker is interrupted.
RH_OUTLINE bool take_part() {
    Worker worker;
    const Memory& memory = worker.memory;
    WorkerShared& shared = worker.shared;
    Part& part = shared.part;
    Control& control = memory.control();
    const Staging sink{worker};
    const u32 cut = shared.cut;
    const auto prepare = [&] {
        shared.stood_ns = nanoseconds();
        // Relaxed, at gpu scope: `stand` provides the ordering.
        max_relaxed_gpu(&control.timers_replaced_us, shared.timers.removed_us);
        part.at = 0;
    };
    const auto waits = [&] { sink.waits(); };
    const auto list_all = [&] {
        // If the device started empty, all actors are already on the list before its first cut.
        if (control.whole != 0 && shared.kept != 0 && !change_all()) return false;
        sync_block();
        return true;
    };
    const auto hand_over = [&] {
        sync_block();
        if (thread_index() == 0) sink.hand_over(part, true);
        return true;
    };
    Stages stages;
    if (!stand(memory, stages, part, cut, prepare, waits, [&] { worker.intake().look(worker.number); }) || !stages.run(list_all) ||
        !stages.run([&] { return capture_actors(control.whole != 0); }) || !capture_messages(stages) ||
        !stages.run([] { return capture_timers(); }) || !stages.run(hand_over) ||
        !wait_together(memory, part, &control.noted.word, cut, waits)) {
        return false;
    }
    if (thread_index() == 0) {
        shared.cut = 0;
        shared.cuts = cut;
        shared.timers.removed_us = shared.timers.has_new = 0;
    }
    return stages.finish();
}

}  // namespace rh
#endif
