// Timing of a device's work, and the events of traced messages. `kernels/src/cpu/worker/watch.rs` does the same on a CPU, and
// `kernels/src/segment/trace.rs` reads the events.
#ifndef RH_TELEMETRY
#define RH_TELEMETRY

namespace rh {

static_assert(sizeof(Timings) <= segment::timings::bytes && RH_OFFSET(Timings, handlers) == segment::timings::handlers &&
                  segment::timings::waits == 0,
              "layout of Timings");
static_assert(sizeof(TypeCounts) == segment::type_counts::bytes, "layout of TypeCounts");

// Returns the histogram bucket of a duration: `bucket` of `kernels/actor/src/util/histogram.rs`.
RH_FN u32 bucket_of(u64 ns) {
    // 2^60 / 10^9, rounded.
    const u64 scale = 1152921505;
    const u64 units = ns < 1ull << 33 ? ns * scale >> 30 : (ns >> 12) * scale >> 18;
    const u32 bucket = bits_of(units);
    return bucket < segment::duration_buckets ? bucket : (u32)segment::duration_buckets - 1;
}

// Counts a duration `times` times. The sum follows the buckets. Relaxed, at gpu scope: the control block copies it to the host.
RH_FN void count_duration(u64* histogram, u64 ns, u64 times) {
    add_relaxed_gpu(histogram + bucket_of(ns), times);
    add_relaxed_gpu(histogram + segment::duration_buckets, ns * times);
}

// Identifies a message: `Header::span` of `kernels/actor/src/message/mod.rs`.
RH_FN u64 span_of(const Header& header) {
    const auto mix = [](u64 hash, u64 word) {
        hash = (hash ^ word) * 0x9e3779b97f4a7c15ull;
        return hash ^ hash >> 29;
    };
    return mix(mix(mix(0, header.hlc), header.from_key), header.to_key) | 1;
}

// The reason of a traced tell or ask holds this mark, and the number of messages that led to it: see `message.rs`.
static constexpr u32 traced_mark = 0x80, hops_max = 0x1f;

// Returns the hop count of the messages that this one causes, or 0 if it is not traced.
RH_FN u32 hops_after(const Header& header) {
    return ((u32)header.reason & traced_mark) != 0 ? ((u32)header.reason & hops_max) + 1 : 0;
}

enum TraceKind : u64 { trace_handled = 1, trace_sent = 2, trace_sent_later = 3, trace_due = 4, trace_logged = 5, trace_fault = 1 << 8, trace_asked = 1 << 9 };

// Writes a record for the host. If the ring has wrapped around, the host may read halves of two different records. That makes one
// trace wrong, and harms nothing else.
RH_OUTLINE void write_trace(Memory memory, u64 about, u64 span, u64 key, u64 sent, u64 begun_ns, u64 ended_ns) {
    const u64 number = fetch_add_relaxed_gpu(&memory.control().traces.word, 1);
    u64* const to = memory.host<u64>(shape::segment_traces + 128 + number % segment::trace_records * 64);
    store_relaxed_sys(to, (u64)0);
    store_relaxed_sys(to + 1, about);
    store_relaxed_sys(to + 2, span);
    store_relaxed_sys(to + 3, key);
    store_relaxed_sys(to + 4, sent);
    store_relaxed_sys(to + 5, begun_ns);
    store_relaxed_sys(to + 6, ended_ns);
    // Release, at sys scope: pairs with the acquire in `Reader::read`.
    store_release_sys(to, number + 1);
}

// The least time between two messages that a worker times, and how many batches it may skip after that time.
static constexpr u64 timed_every_us = 64, skipped_max = 8;

// A worker's own measurements, in shared memory. Only the first thread writes them, except for `from_future`, `traces_left` and
// `lines_left`.
struct Watch {
    // When the step began, and when a message was last timed.
    u64 step_us;
    u64 timed_us;
    u64 busy_us;
    u64 from_future;
    // Messages since the last timed one, and how many messages the current sample represents.
    u64 untimed;
    u64 times;
    // Batches since then, and how many more to skip: the first message after a pause is often of the same kind.
    u64 batches;
    u64 skip;
    // The place in the sorted batch of the message to time, plus one.
    u32 place;
    // Whether the last step ran anything.
    u32 worked;
    // The current millisecond of tracing, and how many more messages may be traced in it.
    u64 traced_ms;
    u32 traces_left;
    // How many more lines handlers may log in it.
    u32 lines_left;

    RH_MEMBER void begin_step(u64 now_us) {
        const bool is_new_ms = now_us / 1000 != traced_ms;
        busy_us += (worked != 0) & (now_us > step_us) ? now_us - step_us : 0;
        step_us = now_us;
        worked = 0;
        place = 0;
        if (RH_RARELY(is_new_ms)) {
            traced_ms = now_us / 1000;
            traces_left = (u32)segment::traced_per_ms;
            lines_left = (u32)segment::lines_per_ms;
        }
    }
    // Returns which of the next batches has a message to time, from 1, or 0 if it is too early. A lone message counts as a batch.
    RH_MEMBER u32 due_in() const { return step_us - timed_us < timed_every_us ? 0 : (u32)skip + 1; }
    // Counts batches and their messages, up to the batch that is timed.
    RH_MEMBER void count(u32 more_batches, u32 messages, u64 steps) {
        const u32 due = due_in();
        worked = 1;
        untimed += messages;
        batches += more_batches;
        if (due == 0) return;
        if (more_batches < due) {
            skip -= more_batches;
            return;
        }
        skip = (u32)(steps * 0x9e3779b97f4a7c15ull >> 32) % (u32)(batches < skipped_max ? batches : skipped_max);
        batches = 0;
        timed_us = step_us;
        times = untimed;
        untimed = 0;
    }
    // Records that a batch is about to run. The place that is timed rotates through the batch.
    RH_MEMBER void begin_batch(u32 messages, u64 steps) {
        if (due_in() == 1) place = 1 + (u32)steps % messages;
        count(1, messages, steps);
    }
    RH_MEMBER bool may_trace() { return (i32)add_shared(&traces_left, ~0u) > 0; }
    RH_MEMBER bool may_log() { return (i32)add_shared(&lines_left, ~0u) > 0; }
};

}  // namespace rh
#endif
