// The context, through which a handler calls the code that runs it. Handlers are templates over it. The device's worker is one such
// class, and the recorder of the differential tests is another. It has
//
//     ActorId id() const;         this actor
//     ActorId sender() const;     the sender of the message
//     u64 now() const;            the HLC stamp of this run of the handler
//     void reply(const R&);       R is the module's Reply; the first counts
//     void send(u64 delay_us, ActorId to, const M&);
//                                 M is some module's Message; M::actor_type is the type it is for
//     void stop();                frees the actor when the handler returns
//     void log(u32 which, u64 a, u64 b, u64 c);
//                                 logs a line, if there is room; needed only if the handler uses it, like `timer`
//     ActorId timer();            makes a timer
//     template <u32 N = 0> void emit(const R&, const u8* key = nullptr);
//                                 emits an event; the stored text of the actor's key has N bytes
//     u64 random();               draws a number: see `random.cuh`
//     bool has_room() const;      whether the handler is within its limit of messages and events
//
// and, if the handler uses them, these calls, in which an `ActorId` stands for the right to answer an ask
//
//     void forward(ActorId to, const M&);
//                                 as `send`; the reply of the handler of M answers this ask
//     ActorId asker();            takes that right
//     void answer(ActorId asker, const R&);
//                                 R is the Reply of the module that was asked first; R::actor_type is its type
//     Heap& heap();               the memory of the values that grow: see `heap.cuh`
//
// None of them blocks or fails. A handler that returns a fault has had no effect: it has restored the state, unless that grows, and its
// caller drops the effects that these calls recorded. For the undo, the caller gives it `Actor::spare_bytes` of memory, aligned to eight.
//
// The handler of a wide actor (`Actor::threads_per_actor` above 1) is called by one of the actor's threads. When it reaches a
// data-parallel loop, it hands the loop to all of them. So the context of a wide actor also has
//
//     template <class Loop>
//     Fault threads(u64 count, const Loop& loop, typename Loop::Partial& into);
//
// which runs the iterations 0 to `count - 1`, each once, by any thread and at any time before it returns:
//
//     Fault Loop::run(u64 iteration, Partial& partial) const;
//         Runs one iteration, on the thread that owns `partial`. Returns its fault, or 0. It writes only what no other
//         iteration reads or writes: its own items of arrays in the state, and `partial`.
//     struct Loop::Partial;
//         What one thread's iterations combine into; `static Partial neutral()` changes nothing when combined.
//     void Partial::combine(const Partial& later);
//         Merges `later` into this one. It is associative, except for the rounding of sums of floats.
//
// A thread starts from `neutral()`. The partials are combined in thread order. Then `into`, which holds the locals' values from
// before the loop, is combined with the result. If iterations fault, the call returns the fault of the lowest one, whichever thread
// ran it, so no iteration below a faulting one is skipped. Every iteration sees the handler's writes from before the loop, and the
// handler sees their writes after it. A `Loop` may be copied byte by byte (to memory that all threads see); it holds copies of
// locals and pointers into the actor's state.
#ifndef RH_CONTEXT
#define RH_CONTEXT

namespace rh {

// Reports the methods that a context class lacks, so that the compile error does not appear somewhere inside a handler.
template <class M, class R, class C>
RH_FN void check_context(C& context, const C& seen, const M* message = nullptr, const R* reply = nullptr) {
    static_assert(Same<decltype(seen.id()), ActorId>::value, "a context has ActorId id() const");
    static_assert(Same<decltype(seen.sender()), ActorId>::value, "a context has ActorId sender() const");
    static_assert(Same<decltype(seen.now()), u64>::value, "a context has u64 now() const");
    static_assert(Same<decltype(context.reply(*reply)), void>::value, "a context has void reply(const R&)");
    static_assert(Same<decltype(context.send(0ull, ActorId(), *message)), void>::value,
                  "a context has void send(u64 delay_us, ActorId to, const M&)");
    static_assert(Same<decltype(context.stop()), void>::value, "a context has void stop()");
    (void)context, (void)seen, (void)message, (void)reply;
}

// The maximum sizes of a `Loop` and its `Partial`. The front end of the macro has the same numbers.
static constexpr u32 loop_bytes_max = 512;
static constexpr u32 partial_bytes_max = 128;

template <class Loop>
struct FitsThreads {
    static constexpr bool value = sizeof(Loop) <= loop_bytes_max && sizeof(typename Loop::Partial) <= partial_bytes_max &&
                                  __is_trivially_copyable(Loop) && __is_trivially_copyable(typename Loop::Partial);
};

// Counts the numbers in `low..high`, and in `low..=high`. A range of all 2^64 numbers counts as one fewer: a loop over it would
// never end in practice.
template <class T> RH_FN u64 count_up_to(T low, T high) { return low < high ? (u64)high - (u64)low : 0ull; }
template <class T> RH_FN u64 count_through(T low, T high) {
    u64 steps = (u64)high - (u64)low;
    return high < low ? 0ull : steps == Int<u64>::max ? steps : steps + 1ull;
}

// A loop that does nothing, to ask a context whether it runs loops.
struct NoLoop {
    struct Partial {
        RH_FN_MEMBER Partial neutral() { return Partial{}; }
        RH_MEMBER void combine(const Partial&) {}
    };
    RH_MEMBER Fault run(u64, Partial&) const { return 0; }
};

// Like `check_context`, but checks the additional members of a wide actor's context.
template <class C>
RH_FN void check_wide_context(C& context, NoLoop::Partial* into = nullptr) {
    static_assert(Same<decltype(context.threads(0ull, NoLoop{}, *into)), Fault>::value,
                  "the context of a wide actor has Fault threads(u64 count, const Loop&, typename Loop::Partial& into)");
    (void)context, (void)into;
}

}  // namespace rh
#endif
