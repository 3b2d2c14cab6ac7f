// Restores a device from the records of a checkpoint, which the node sends down the ring pairs before anything else.
//
// A ring pair's ingress block copies the records into a ring of words in device memory. Each worker of the ring pair reads all of
// them and takes its own: actors into its table, timers into its heap, unsent messages into its lists. Messages that an actor has
// yet to handle go to the worker's spill list for itself. Their sender may belong to another worker by now, so the worker reads no
// other ring until the last of them has run. A sweep must read those rings, so broadcasts and the clients' messages after them are
// deferred instead: see `broadcast.cuh`.
#ifndef RH_RESTORE
#define RH_RESTORE

namespace rh {

// A worker that reads the records from its ring pair.
struct Restore {
    Worker worker;
    u32 ring_pair;
    // How many words had arrived at the last check, and how many are consumed.
    u64 come;
    u64 at;

    RH_MEMBER u64 word(u64 number) const { return worker.memory.feed(ring_pair, at + number); }

    // Waits until `words` words of the next record have arrived. Returns false if the worker is interrupted.
    RH_MEMBER bool wait_for(u64 words) {
        while (come - at < words) {
            // Release, at gpu scope: pairs with the acquire in `feed_workers`; our loads are done.
            store_release_gpu(&worker.memory.eaten(worker.number), at);
            // Acquire, at gpu scope: pairs with the release in `feed_workers`.
            come = load_acquire_gpu(&worker.memory.fed(ring_pair));
            if (must_return(worker.memory)) return false;
            if (come - at < words) pause(1000);
        }
        return true;
    }

    // Returns whether this worker takes a record of this ring pair that belongs to the actor with this key.
    RH_MEMBER bool is_mine(u64 key) const {
        const u16 owner = worker.memory.owner(key);
        // The ring pair's first worker takes the messages whose sender is now elsewhere.
        return (owner < shape::workers && owner % shape::ring_pairs == ring_pair ? owner : ring_pair) == worker.number;
    }

    // Reads the message that begins at word `from` of the record into an entry. Returns the entry, or 0 if there is no room.
    RH_MEMBER u32 take_message(u32 from) {
        const u32 len = (u32)(word(from) >> 32) & 0xffffu;
        const u32 taken = len > payload_bytes_max ? 0 : worker.entries().take(worker.shared.pool);
        if (taken == 0) {
            worker.fail(restore_out_of_memory);
            return 0;
        }
        Message& message = worker.entries()[taken].message;
        for (u32 i = 0; i < 5 + (len + 7) / 8; i++) {
            const u64 value = word(from + i);
            message.word[2 * i] = (u32)value;
            message.word[2 * i + 1] = (u32)(value >> 32);
        }
        return taken;
    }

    // Reads the state of the record into a new actor's chunks. Returns false if there is no room.
    template <class A>
    RH_MEMBER bool take_packed(Slot& slot) const {
        const u32 bytes = (u32)(word(0) >> 32) - 24;
        u64* const packed = reinterpret_cast<u64*>(thread_heap().top);
        for (u32 i = 0; i < (bytes + 7) / 8; i++) packed[i] = word(record::actor_words + i);
        return write_packed(slot, packed, bytes, KeyBytes<typename A::State>::value);
    }

    // Creates an actor's slot, and fills in everything but a plain state. Returns null if there is no room.
    RH_MEMBER Slot* take_actor(u32 state_words) {
        const u32 type_id = (u32)word(2), type_index = type_index_of(type_id);
        Slot* made = type_index == no_type ? nullptr : worker.create(word(1), type_id, type_index);
        bool fits = false;
        with_type(made == nullptr ? no_type : type_index, [&](auto tag) {
            typedef typename decltype(tag)::Actor A;
            if constexpr (Grows<typename A::State>::value) fits = take_packed<A>(*made);
            else fits = (A::State::size + 7) / 8 == state_words;
        });
        if (!fits) {
            worker.fail(restore_out_of_memory);
            return nullptr;
        }
        // A restored actor does not count as created.
        add_shared(&worker.shared.created, ~(u64)0);
        made->faults = (u32)(word(2) >> 32);
        made->handled = word(3);
        made->marks = marked::kept;
        worker.shared.kept = 1;
        return made;
    }

    // Restores a record other than an actor of this worker.
    RH_MEMBER void take_in(record::Kind kind) {
        WorkerShared& shared = worker.shared;
        if (kind == record::queued && is_mine(word(2))) {
            const u32 entry = take_message(1);
            if (entry == 0) return;
            const Header& header = worker.entries()[entry].message.header;
            if (header.kind == every || (shared.sweep.phase == Phase::due && header.from_type == 0)) {
                worker.entries().append(shared.sweep.deferred, entry);
                shared.sweep.phase = Phase::due;
            } else {
                worker.entries().spill(shared.pool, worker.number, entry);
                shared.restored++;
            }
            // The message counts as sent again.
            shared.pool.sent.add(1);
        } else if (kind == record::timer && is_mine(word(5))) {
            const u32 entry = take_message(2);
            if (entry == 0) return;
            const Header& header = worker.entries()[entry].message.header;
            worker.entries()[entry].destination = worker.destination_of(make_id(header.to_type, header.to_key));
            if (!shared.timers.push(word(1), header.hlc, entry)) worker.fail(restore_out_of_memory);
        } else if (kind == record::out && is_mine(word(4))) {
            const u32 entry = take_message(1);
            if (entry == 0) return;
            const u8 of = worker.entries()[entry].message.header.kind;
            worker.entries().spill(shared.pool, of == answer || of == error || of == inspected ? to_replies : to_away, entry);
            shared.pool.spilled.add(1);
        } else if (kind == record::cut) {
            worker.observe(word(5));
        }
    }

    // Checks the next record. If that outgrows the device, the node ends this kernel, and a CPU restores the same state. So no worker
    // passes its last record, and runs a message, until all have come that far. Returns false if the worker is interrupted.
    RH_MEMBER bool check_record() {
        const Memory& memory = worker.memory;
        const record::Kind kind = (record::Kind)(word(0) & 0xffu);
        const u32 len = (u32)(word(0) >> 32), from = kind == record::timer ? 2 : 1;
        if (!wait_for(kind == record::actor ? record::actor_words : from + 5)) return false;
        const bool is_large = kind == record::actor ? len - 24 > packed_state_bytes_max && state_grows(type_index_of((u32)word(2)))
                                                    : len - 8 * (from + 4) > payload_bytes_max;
        if (is_large) {
            const ActorId actor = kind == record::actor ? make_id((u32)word(2), word(1))
                                  : kind == record::out ? make_id((u32)(word(3) >> 32), word(4))
                                                        : make_id((u32)word(from + 2), word(from + 1));
            // Relaxed, at sys scope: the report releases it.
            store_relaxed_sys(memory.host<u32>(shape::segment_kernel + segment::kernel::outgrown_restore), 1u);
            report_outgrown(actor, kind == record::actor ? Limit::state : Limit::slot);
            return wait_for(~0ull);
        }
        if (kind != record::cut) return true;
        // Release, at gpu scope: as in `wait_for`. Relaxed, for the flags: they publish nothing else.
        store_release_gpu(&memory.eaten(worker.number), at);
        store_relaxed_gpu(&memory.growth(worker.number).has_read, 1u);
        for (u32 other = 0; other < shape::workers; other++) {
            for (; load_relaxed_gpu(&memory.growth(other).has_read) == 0; pause(1000)) {
                if (must_return(memory)) return false;
            }
        }
        return true;
    }

    // Reads until there is a state for all threads to copy, or until the end. Runs on the first thread.
    RH_MEMBER void next(Part& part) {
        part.count = 0;
        for (;;) {
            part.over = !wait_for(1);
            if constexpr (shape::heap_bytes != 0) part.over = part.over != 0 || !check_record();
            part.over = part.over != 0 || !wait_for(record::words_of(word(0)));
            if (part.over != 0) return;
            const record::Kind kind = (record::Kind)(word(0) & 0xffu);
            const u32 words = record::words_of(word(0));
            if (kind == record::actor && is_mine(word(1))) {
                const u32 state_words = words - record::actor_words;
                Slot* made = take_actor(state_words);
                if (made != nullptr && !state_grows(made->type_index)) {
                    part.next = worker.table().reference(made);
                    part.at = at + record::actor_words;
                    part.count = state_words;
                }
            } else {
                take_in(kind);
            }
            at += words;
            part.moved = kind == record::cut;
            if (part.count > 0 || part.moved != 0) return;
        }
    }
};

// Restores the worker from its records. All threads call it. Returns false if the worker is interrupted.
RH_OUTLINE bool restore() {
    Worker worker;
    const u32 me = thread_index();
    Part& part = worker.shared.part;
    // An interrupted worker has published its position. Relaxed, at gpu scope: it is the only writer.
    const u64 eaten = shape::returns && me == 0 ? load_relaxed_gpu(&worker.memory.eaten(worker.number)) : 0;
    Restore restore{worker, worker.number % shape::ring_pairs, eaten, eaten};
    for (;;) {
        if (me == 0) restore.next(part);
        sync_block();
        if (part.over != 0) return false;
        const u32 count = part.count;
        const u64 from = part.at, last = part.moved;
        u64* state = count == 0 ? nullptr : reinterpret_cast<u64*>(worker.table().slot(part.next)->state());
        for (u32 i = me; i < count; i += shape::threads) state[i] = worker.memory.feed(restore.ring_pair, from + i);
        sync_block();
        if (last != 0) break;
    }
    if (me == 0) {
        // Release, at gpu scope, both. The first is as in `wait_for`, but final. The second pairs with the acquire in
        // `run_control`.
        store_release_gpu(&worker.memory.eaten(worker.number), ~(u64)0);
        add_release_gpu(&worker.memory.control().loaded.word, 1);
        if constexpr (shape::returns) bookmark.is_restored = 1;
    }
    return true;
}

// Feeds the records to the ring pair's workers until they have all of them. All threads of the ingress block call it. Returns
// false if the block is interrupted.
RH_OUTLINE bool feed_workers(Memory memory, Part& part, u32 ring_pair) {
    // The node's count of bytes written, and the host's count of bytes taken: see `staging.rs`.
    const u64* const written = memory.host_staging(ring_pair, 128);
    u64* const taken = memory.host_staging(ring_pair, 8);
    // Relaxed, at gpu scope: this block is the only writer.
    for (u64 fed = shape::returns ? load_relaxed_gpu(&memory.fed(ring_pair)) : 0;;) {
        if (thread_index() == 0) {
            u64 slowest = ~(u64)0;
            for (u32 worker = ring_pair; worker < shape::workers; worker += shape::ring_pairs) {
                // Acquire, at gpu scope: pairs with the releases in `Restore`; the worker has read the words that are overwritten
                // next.
                const u64 eaten = load_acquire_gpu(&memory.eaten(worker));
                if (eaten < slowest) slowest = eaten;
            }
            // Acquire, at sys scope: pairs with the release in `Writer::write`.
            const u64 come = load_acquire_sys(written) / 8 - fed, room = shape::feed_words - (fed - slowest);
            part.moved = slowest == ~(u64)0;
            part.room = part.moved != 0 ? 0 : come < room ? come : room;
            part.over = must_return(memory);
        }
        sync_block();
        if (part.over != 0) return false;
        if (part.moved != 0) return true;
        const u64 count = part.room;
        for (u64 i = thread_index(); i < count; i += shape::threads) {
            // Relaxed, at sys scope: the count of bytes written provides the ordering.
            memory.feed(ring_pair, fed + i) = load_relaxed_sys(memory.staging_down(ring_pair, fed + i));
        }
        sync_block();
        fed += count;
        if (thread_index() == 0 && count > 0) {
            // Release, at gpu scope: pairs with the acquire in `Restore::wait_for`.
            store_release_gpu(&memory.fed(ring_pair), fed);
            // Release, at sys scope: pairs with the acquire in `Writer::write`; our loads are done.
            store_release_sys(taken, fed * 8);
        }
        if (count == 0) pause(1000);
    }
}

}  // namespace rh
#endif
