// The records of a checkpoint, as `kernels/src/checkpoint.rs` defines them. The threads of a block write them in parallel, at
// most one record each.
#ifndef RH_RECORDS
#define RH_RECORDS

namespace rh {

namespace record {
enum Kind : u32 { actor = 1, removed = 2, queued = 3, timer = 4, out = 5, cut = 6 };
// These sizes, and all that follow, are in words of 8 bytes.
static constexpr u32 actor_words = 4;
static constexpr u32 removed_words = 3;
static constexpr u32 cut_words = 6;

RH_FN u64 head(Kind kind, u32 phase, u32 len) { return (u64)len << 32 | phase << 8 | (u32)kind; }
RH_FN u32 words_of(u64 head) { return 1 + ((u32)(head >> 32) + 7) / 8; }
RH_FN u32 message_words(Kind kind, u32 len) { return (kind == timer ? 7 : 6) + (len + 7) / 8; }
}  // namespace record

// Where a block writes records, in shared memory. The first thread writes it, between barriers.
struct Part {
    u64 sums[warps];
    // The place of the next record.
    u64 at;
    u64 room;
    u64 moved;
    // The block is interrupted: it must return at once.
    u32 over;
    // How many entries of a list are processed together, and the entry after them.
    u32 count;
    u32 next;
};

// Returns the sum of this thread's value and those of all earlier threads. Sets `total` to the sum over the block.
RH_FN u64 prefix(u64* sums, u64 value, u64& total) {
    const u32 warp_lane = warp_lane_index();
    u64 sum = value;
    for (u32 apart = 1; apart < warp_threads; apart *= 2) {
        const u64 other = shuffle(sum, warp_lane >= apart ? warp_lane - apart : warp_lane);
        if (warp_lane >= apart) sum += other;
    }
    if (warp_lane == warp_threads - 1) sums[warp_index()] = sum;
    sync_block();
    total = 0;
    for (u32 i = 0; i < warps; i++) {
        if (i < warp_index()) sum += sums[i];
        total += sums[i];
    }
    sync_block();
    return sum;
}

// Writes a record of `words` words for each thread that has one, in thread order. All threads of the block call it. All of them
// call `write(fits, at)`, which writes only if `fits`. The sink reports how much room there is, and makes more. Returns false if
// the block is interrupted. It then resumes with a call for the same records.
template <class Sink, class Write>
RH_FN bool emit(const Sink& sink, Part& part, u32 words, const Write& write) {
    u64 total;
    const u64 end = prefix(part.sums, words, total);
    u64 sent = shape::returns ? bookmark.written : 0;
    bool done = words == 0 || (shape::returns && end <= sent);
    for (bool first = true; sent < total; first = false) {
        if (thread_index() == 0) {
            part.moved = sent;
            part.room = sink.room(part, first);
        }
        sync_block();
        if (part.over != 0) return false;
        const bool fits = !done && end - sent <= part.room;
        write(fits, part.at + (end - sent) - words);
        done |= fits;
        if (fits) max_shared(&part.moved, end);
        sync_block();
        const u64 moved = part.moved;
        sync_block();
        if (thread_index() == 0) {
            part.at += moved - sent;
            sink.written(part);
            if constexpr (shape::returns) bookmark.written = moved < total ? moved : 0;
        }
        sent = moved;
    }
    return true;
}

// Runs on one thread. It is not inlined, so that its registers do not add to those of its callers.
template <class Sink>
RH_OUTLINE void put_message(const Sink& sink, u64 at, record::Kind kind, u32 phase, u64 due_us, const Message& message) {
    const bool timer = kind == record::timer;
    const u32* from = message.word;
    const u32 len = message.header.len;
    sink.put(at++, record::head(kind, phase, (timer ? 48 : 40) + len));
    if (timer) sink.put(at++, due_us);
    // The lap is zero outside of rings.
    sink.put(at++, (u64)from[1] << 32);
    for (u32 i = 1; i < 5 + (len + 7) / 8; i++) {
        u64 word = (u64)from[2 * i + 1] << 32 | from[2 * i];
        // The bytes after the payload are zero, whatever the slot held there.
        const u32 over = 40 + len - 8 * i;
        if (over < 8) word &= (1ull << 8 * over) - 1;
        sink.put(at++, word);
    }
}

// Writes a queued message, an outgoing one, or a timer's. All threads of the block call it; those without a message pass null.
template <class Sink>
RH_OUTLINE bool emit_message(const Sink& sink, Part& part, record::Kind kind, u32 phase, u64 due_us, const Message* message) {
    const u32 len = message == nullptr ? 0 : message->header.len;
    const u32 words = message == nullptr ? 0 : record::message_words(kind, len);
    return emit(sink, part, words, [&](bool fits, u64 at) {
        if (fits) put_message(sink, at, kind, phase, due_us, *message);
    });
}

// Writes the messages `from` to `to` of an intake's line. All threads of the block call it.
template <class Sink, u32 sources>
RH_OUTLINE bool emit_line(const Sink& sink, Part& part, record::Kind kind, Intake<sources> intake, u32 from, u32 to) {
    for (u32 at = from + resumed_position(); at < to; at += shape::threads) {
        Message message;
        const bool there = at + thread_index() < to;
        if (there) intake.read(at + thread_index(), 0, message);
        if (!emit_message(sink, part, kind, 0, 0, there ? &message : nullptr)) return interrupt_at(at - from);
    }
    return true;
}

}  // namespace rh
#endif
