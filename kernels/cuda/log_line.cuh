// Lines that handlers log, and timers that can be cancelled: `kernels/actor/src/handler/log_line.rs` and `kernels/actor/src/handler/timer.rs`.
#ifndef RH_LOG_LINE
#define RH_LOG_LINE

namespace rh {

// Converts a value to a word.
template <class T> RH_FN u64 word_of(T value) {
    if constexpr (Int<T>::is_signed) return (u64)(i64)value;
    return (u64)value;
}
RH_FN u64 word_of(bool value) { return value ? 1 : 0; }
RH_FN u64 word_of(float value) { return to_bits(value); }
RH_FN u64 word_of(double value) { return to_bits(value); }

static constexpr u32 timers_type = 0xfffffffeu;
static constexpr u32 failed_timers_type = 0xfffffffau;

RH_FN bool is_set(const ActorId& timer) { return timer.type == timers_type; }
// Makes the `number`th timer of one run of a handler.
RH_FN ActorId make_timer(u64 now, u32 number) { return make_id(timers_type, now * 64 + number % 64); }

// Returns whether a place in a state holds this timer, set or failed.
RH_FN bool holds_timer(const ActorId& place, const ActorId& timer) {
    return is_set(timer) && place.key == timer.key && (is_set(place) || place.type == failed_timers_type);
}

// Gives the timers of a message another type in the state: see `kernels/actor/src/handler/timer.rs`.
template <class S, class M>
RH_FN void mark_timers(S& state, const M& message, u32 type) {
    if constexpr (S::has_askers) {
        each_asker(message, [&](const ActorId& timer) {
            each_asker(state, [&](const ActorId& place) {
                if (holds_timer(place, timer) && place.type != type) const_cast<ActorId&>(place).type = type;
            });
        });
    }
}

// Returns whether a message contains a timer that the state does not.
template <class S, class M>
RH_FN bool is_cancelled(const S& state, const M& message) {
    bool cancelled = false;
    each_asker(message, [&](const ActorId& timer) {
        if (!is_set(timer)) return;
        bool kept = false;
        if constexpr (S::has_askers) each_asker(state, [&](const ActorId& other) { kept = kept || holds_timer(other, timer); });
        cancelled = cancelled || !kept;
    });
    return cancelled;
}

}  // namespace rh
#endif
