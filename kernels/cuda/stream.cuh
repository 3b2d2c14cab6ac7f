// Streams a ring pair's part of a cut to the node: first the messages that wait for its egress block, then the copy of each
// of its workers in turn, then the ring pair's position. The ring pair's egress block does this. It is the only writer of the
// upward staging ring.
#ifndef RH_STREAM
#define RH_STREAM

namespace rh {

// The most words that are sent at a time, because a reply may be waiting meanwhile.
static constexpr u64 stream_words = 2048;

// In shared memory; the first thread writes it, between barriers.
struct Stream {
    Part part;
    // The last cut that the block took part in.
    u32 cut;
    // The worker whose copy is next, and how much of its staged data is sent. `shape::workers` or more means that all are sent.
    u32 worker;
    u64 from;
    // How many words to send now, and whether there is staged data.
    u64 count;
    u32 there;
    // The part's last record is still to come.
    u32 open;
    u64 egress;
    u64 hlc;
    u64 pause_ns;
};

// A ring pair's upward staging ring.
struct Upward {
    Memory memory;
    u32 ring_pair;

    RH_MEMBER void put(u64 at, u64 word) const {
        // Relaxed, at sys scope: the count of bytes written provides the ordering.
        store_relaxed_sys(memory.staging_up(ring_pair, at), word);
    }
    RH_MEMBER u64 room(Part& part, bool) const {
        if (must_return(memory)) part.over = 1;
        // Acquire, at sys scope: pairs with the release in `Reader::read`; the node has read the words that are overwritten next.
        const u64 used = part.at * 8 - load_acquire_sys(memory.host_staging(ring_pair, 136));
        return (shape::staging_bytes - used) / 8;
    }
    RH_MEMBER void written(const Part& part) const {
        // Release, at sys scope: pairs with the acquire in `Reader::read`. The barrier orders the block's stores before it.
        store_release_sys(memory.host_staging(ring_pair, 0), part.at * 8);
    }
};

// Does the ingress block's part in a cut: says how many messages it has `taken` from the host's ring. All threads call it. Returns
// false if the block is interrupted.
RH_OUTLINE bool note_taken(Memory memory, Part& part, u32 ring_pair, u32 cut, u64 taken) {
    const auto prepare = [&] {
        memory.in_hand(ring_pair).taken = taken;
        if constexpr (shape::returns) bookmark.cuts = cut;
    };
    Stages stages;
    // A message delivered before all blocks have noted their part would be in a worker's part, yet not count as taken in this one.
    return stand(memory, stages, part, cut, prepare, [] {}, [] {}) &&
           wait_together(memory, part, &memory.control().noted.word, cut, [] {}) && stages.finish();
}

// Does the egress block's part in a cut: stops, and sends the messages that wait for it. All threads call it. The block has filled
// the host's ring up to `tail`. Returns false if the block is interrupted.
RH_OUTLINE bool begin_stream(Memory memory, Stream& stream, u32 ring_pair, u32 cut, u64 tail) {
    const Intake<egress_sources> intake{memory, shape::workers + ring_pair};
    const auto prepare = [&] {
        stream.cut = cut;
        stream.worker = ring_pair;
        stream.from = stream.hlc = stream.pause_ns = 0;
        stream.open = 1;
        stream.egress = tail;
    };
    const auto send = [&] { return emit_line(Upward{memory, ring_pair}, stream.part, record::out, intake, 0, intake.total()); };
    Stages stages;
    return stand(memory, stages, stream.part, cut, prepare, [] {}, [&] { intake.look(0); }) && stages.run(send) && stages.finish();
}

// Writes the last record of a ring pair's part, and announces the end. Runs on the first thread. Returns false if there is no
// room.
RH_OUTLINE bool end_stream(Memory memory, Stream& stream, u32 ring_pair) {
    const Upward sink{memory, ring_pair};
    Part& part = stream.part;
    if (sink.room(part, true) < record::cut_words) return false;
    const Control& control = memory.control();
    const u64 words[] = {record::head(record::cut, 0, 40), control.epoch, ring_pair, memory.in_hand(ring_pair).taken,
                         stream.egress, stream.hlc};
    for (u32 i = 0; i < record::cut_words; i++) sink.put(part.at + i, words[i]);
    part.at += record::cut_words;
    sink.written(part);
    // `HostWords` of `staging.rs`. The epoch is stored last, with release at sys scope, so a reader that sees it also sees where
    // the part ends. It pairs with the acquire in `Link::collect_cut`.
    store_relaxed_sys(memory.host_staging(ring_pair, 40), control.timers_replaced_us);
    store_relaxed_sys(memory.host_staging(ring_pair, 32), stream.pause_ns);
    store_relaxed_sys(memory.host_staging(ring_pair, 24), part.at * 8);
    store_release_sys(memory.host_staging(ring_pair, 16), control.epoch);
    stream.open = 0;
    // Release, at gpu scope: pairs with the acquire in `run_control`, which may then begin another cut.
    add_release_gpu(&memory.control().parted.word, 1);
    return true;
}

RH_OUTLINE void copy_up(const Upward& sink, u64 at, const u64* from, u64 count) {
    for (u64 i = thread_index(); i < count; i += shape::threads) sink.put(at + i, from[i]);
}

// Sends a little more of the workers' copies. All threads call it while the stream is open. Returns whether it made progress.
RH_OUTLINE bool stream_up(Memory memory, Stream& stream, u32 ring_pair) {
    const Upward sink{memory, ring_pair};
    Part& part = stream.part;
    // After this barrier, all threads have seen that the stream is open.
    sync_block();
    if (thread_index() == 0) {
        stream.there = 0;
        stream.count = 0;
        if (stream.worker >= shape::workers) {
            stream.there = end_stream(memory, stream, ring_pair);
        } else {
            Staged& copy = memory.staged(stream.worker);
            // Acquire, at gpu scope: pairs with the release in `Staging::hand_over`.
            if (load_acquire_gpu(&copy.filled.word) != load_relaxed_gpu(&copy.taken.word)) {
                const u64 room = sink.room(part, true), left = copy.words - stream.from;
                const u64 most = room < stream_words ? room : stream_words;
                stream.count = left < most ? left : most;
                stream.there = stream.count > 0 || left == 0;
            }
        }
    }
    sync_block();
    const bool moved = stream.there != 0;
    const u64 count = stream.count, at = part.at;
    if (count > 0) {
        copy_up(sink, at, memory.staging(stream.worker) + stream.from, count);
    }
    sync_block();
    if (thread_index() == 0 && moved && stream.open != 0) {
        Staged& copy = memory.staged(stream.worker);
        part.at += count;
        stream.from += count;
        sink.written(part);
        if (stream.from == copy.words) {
            stream.from = 0;
            const bool last = copy.last != 0;
            if (copy.hlc > stream.hlc) stream.hlc = copy.hlc;
            if (last && copy.pause_ns > stream.pause_ns) stream.pause_ns = copy.pause_ns;
            // Release, at gpu scope: pairs with the acquire in `Staging::wait_until_taken`; our loads are done.
            store_release_gpu(&copy.taken.word, load_relaxed_gpu(&copy.filled.word));
            if (last) stream.worker += shape::ring_pairs;
        }
    }
    sync_block();
    return moved;
}

}  // namespace rh
#endif
