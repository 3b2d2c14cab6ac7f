// The context that a handler sees on a device: where its messages, replies and other effects go.
#ifndef RH_EFFECTS
#define RH_EFFECTS

namespace rh {

static constexpr u32 served_max = 4;

// The free places of the worker's queue (`queue.cuh`), as numbers that wrap. In a batch there are none.
struct Places {
    u32 next;
    u32 end;
};

// In the queue, a message's lap word is its destination, or this: that of its actor.
static constexpr u32 to_its_actor = ~0u;

// Adds or removes a tenant's mark in a type id, unless all tenants share the type.
RH_OUTLINE u32 with_mark(u32 type_id, u32 mark) { return Worker().is_shared(type_id) ? type_id : type_id ^ mark; }

// Begins the dead letter of a message that cannot be sent. The caller writes the payload.
RH_OUTLINE Message* refuse_send(Reason reason, ActorId to, u32 mark, ActorId from, u32 len) {
    Worker worker;
    add_shared(&worker.shared.dead, (u64)1);
    return worker.send(to_away, dead_letter, reason, make_id(with_mark(to.type, mark), to.key), from, len, 0);
}

// See `context.cuh`. `A` is the actor type.
template <class A>
struct RunContext {
    Worker worker;
    const Header& header;
    Places places;
    u32 enqueued;
    // The next stamp is reserved too.
    u64 stamp;
    bool replied;
    bool stopped;
    // The message's span, if it is traced, and how many messages it has led to.
    u64 span;
    u32 traced;
    // The waiting asker: as it is when the handler begins, and after the handler has taken the right to answer.
    ActorId waiting;
    ActorId taken;
    // Another actor has forwarded the ask.
    bool handed_on;
    // Askers that the handler has answered or sent on. Beyond `served_max`, asks that it drops do not fail.
    u32 served_count;
    ActorId served[served_max];
    // Timers that it has made, and lines that it has logged.
    u32 timers;
    u32 lines;
    Dice dice;
    // Its messages, events and answers.
    u32 outputs;
    // The size of the message without its trailer.
    u32 size;
    Heap& own_heap;

    RH_MEMBER Heap& heap() { return own_heap; }
    RH_MEMBER bool has_room() const { return outputs <= shape::outputs_max; }
    RH_MEMBER u64 random() { return dice.draw(self(), size); }
    RH_MEMBER ActorId timer() { return make_timer(stamp, timers++); }
    RH_MEMBER void log(u32 which, u64 a, u64 b, u64 c) {
        if (lines++ < segment::lines_per_run && worker.shared.watch.may_log()) {
            const u64 about = trace_logged | (u64)which << 8 | (u64)header.to_type << 32;
            write_trace(worker.memory, about, header.to_key, stamp, a, b, c);
        }
    }

    // Returns the tenant's mark in this actor's type id. Handlers see ids without it.
    RH_MEMBER u32 mark() const { return header.to_type ^ A::type; }
    // Returns the id of the actor that receives an `M` at this key.
    template <class M>
    RH_MEMBER ActorId receiver(u64 key) const {
        return make_id(M::actor_type ^ (worker.is_shared(M::actor_type) ? 0 : mark()), key);
    }
    RH_MEMBER ActorId self() const { return make_id(header.to_type, header.to_key); }
    RH_MEMBER ActorId from() const { return make_id(header.from_type, header.from_key); }

    RH_MEMBER ActorId id() const { return make_id(A::type, header.to_key); }
    RH_MEMBER ActorId sender() const {
        return RH_RARELY((header.from_type != 0) & (mark() != 0)) ? make_id(with_mark(header.from_type, mark()), header.from_key) : from();
    }
    RH_MEMBER u64 now() const { return stamp; }
    RH_MEMBER void stop() { stopped = true; }

    // Returns whether a slot holds a payload with a `V`. If one that grows is too long, the run has outgrown the device.
    // A handler without a heap sends no such value: see `Registry::check_slots`.
    template <class V>
    RH_MEMBER bool holds(u32 len) {
        if (Grows<A>::value && Grows<V>::value && len > payload_bytes_max) own_heap.exceeded = Limit::slot;
        return len <= payload_bytes_max;
    }

    // Puts a message into the queue. Returns false if it does not fit; it then goes into an entry, and so do all later ones.
    template <class V>
    RH_MEMBER bool enqueue(u32 destination, Kind kind, ActorId to, const V& value, u32 len) {
        if constexpr (Grows<V>::value || V::size <= staged_bytes) {
            if (len <= staged_bytes && !RH_RARELY(places.next == places.end)) {
                Place& place = staged.place[places.next++ % queue_places];
                for (u32 i = 0; i < (len + 7) / 8; i++) put<u64>(place.payload() + 8 * i, 0);
                store_payload(place.payload(), len, value);
                // The first has its stamp already, so that it need not wait for one.
                const u64 sent = enqueued++ == 0 ? stamp + 1 : worker.next_stamp();
                place.set_header(Header{destination, (u16)len, kind, 0, to.key, to.type, header.to_type, header.to_key, sent});
                return true;
            }
        }
        close_queue();
        return false;
    }
    // The queue leaves before the entries do, so nothing may enter it after a message that went into an entry.
    RH_MEMBER void close_queue() { places.end = places.next; }

    template <class R>
    RH_MEMBER void reply(const R& value) {
        if ((header.kind != ask && !handed_on) || replied) {
            add_shared(&worker.shared.replies_unasked, (u64)1);
            return;
        }
        replied = true;
        if constexpr (A::uses_askers) {
            if (handed_on) return answer(waiting, value);
        }
        const u32 len = payload_bytes(value);
        if (enqueue(to_replies, rh::answer, from(), value, len)) return;
        if (holds<R>(len)) {
            if (Message* message = worker.send(to_replies, rh::answer, (Reason)0, from(), self(), len, 0)) {
                store_payload(message->payload(), len, value);
            }
        } else {
            worker.send(to_replies, error, too_large, from(), self(), 0, 0);
        }
    }

    RH_MEMBER void serve(const ActorId& asker) {
        if (served_count < served_max) served[served_count] = asker;
        served_count++;
    }

    RH_MEMBER ActorId asker() {
        if (!is_waiting(waiting) || replied) return make_id(0u, 0ull);
        replied = true;
        taken = waiting;
        // `Header::handed_on` of `kernels/actor/src/handler/asker.rs`.
        if (!handed_on) worker.send(to_replies, rh::answer, no_reply, from(), self(), 0, 0);
        return taken;
    }

    template <class R>
    RH_MEMBER void answer(ActorId to, const R& value) {
        if (!is_waiting(to)) {
            add_shared(&worker.shared.replies_unasked, (u64)1);
            return;
        }
        serve(to);
        outputs++;
        const u32 len = payload_bytes(value);
        if (holds<R>(len + behind_bytes)) {
            constexpr u32 other = R::actor_type == A::type ? 0 : R::actor_type;
            Message* message = worker.answer_asker(to, self(), rh::answer, (Reason)0, len, other);
            if (message != nullptr) store_payload(message->payload(), len, value);
        } else {
            worker.answer_asker(to, self(), error, too_large, 0);
        }
    }

    // As in `kernels/actor/src/handler/event.rs`.
    template <u32 N = 0, class R>
    RH_MEMBER void emit(const R& value, const u8* key = nullptr) {
        static_assert(Grows<R>::value || R::size + N + behind_bytes <= payload_bytes_max, "an event is larger than the slots of the device allow");
        const u32 size = payload_bytes(value), len = size + N + behind_bytes;
        if (!holds<R>(len)) return;
        outputs++;
        const ActorId to = make_id(answers_type, key_with_type(Memory::shard_of(header.to_key), 0));
        const Reason form = (Reason)(dice.number >> form_in_handled << form_in_reason);
        Message* message = worker.send(to_away, tell, form, to, self(), len, 0);
        if (message == nullptr) return;
        store_payload(message->payload(), size, value);
        if constexpr (N > 0) {
            for (u32 i = 0; i < N; i++) message->payload()[size + i] = key[i];
        }
        write_behind(message->payload() + size + N, 0, (u32)tell | N << 24);
    }

    template <class M>
    RH_MEMBER void forward(ActorId to, const M& value) {
        const ActorId who = asker();
        if (!is_waiting(who)) return send(0, to, value);
        serve(who);
        close_queue();
        const u32 len = payload_bytes(value);
        if (to.type != M::actor_type) {
            refuse_forward(wrong_type, who, to, value, len);
        } else if (holds<M>(len + behind_bytes)) {
            pass_on_askers(value);
            Message* message = worker.send(worker.destination_of(to), tell, (Reason)0, receiver<M>(to.key), self(), len + behind_bytes, 0);
            if (message == nullptr) return;
            store_payload(message->payload(), len, value);
            write_behind(message->payload() + len, who.key, who.type);
        } else {
            refuse_forward(too_large, who, to, value, len);
        }
    }

    template <class M>
    RH_MEMBER void refuse_forward(Reason reason, ActorId who, ActorId to, const M& value, u32 len) {
        Message* const letter = holds<M>(len) ? refuse_send(reason, to, mark(), self(), len) : nullptr;
        if (letter != nullptr) store_payload(letter->payload(), len, value);
        worker.answer_asker(who, self(), error, reason, 0);
    }

    template <class M>
    RH_MEMBER void pass_on_askers(const M& value) {
        if constexpr (M::has_askers) each_asker(value, [&](const ActorId& asker) { serve(asker); });
    }

    template <class M>
    RH_MEMBER void send(u64 delay_us, ActorId to, const M& value) {
        static_assert(Grows<M>::value || M::size <= payload_bytes_max, "a message is larger than the slots of the device allow");
        const u32 len = payload_bytes(value);
        if (!holds<M>(len)) return;
        pass_on_askers(value);
        outputs++;
        const bool fits = to.type == M::actor_type;
        const ActorId target = receiver<M>(to.key);
        if (delay_us == 0) {
            places.end = fits & (span == 0) ? places.end : places.next;
            if (enqueue(to_its_actor, tell, target, value, len)) return;
        }
        Message* message = fits ? worker.send(worker.destination_of(to), tell, (Reason)0, target, self(), len, delay_us)
                                : refuse_send(wrong_type, to, mark(), self(), len);
        if (message == nullptr) return;
        store_payload(message->payload(), len, value);
        if (span != 0 && fits && traced++ < segment::traced_per_ms) {
            worker.trace_sent_message(message->header, span, hops_after(header), delay_us > 0);
        }
    }

    template <class Loop>
    RH_MEMBER Fault threads(u64 count, const Loop& loop, typename Loop::Partial& into) {
        return assisted(worker.shared.assist, A::threads_per_actor, count, loop, into);
    }
};

// Fails the asks in `had` that can no longer be answered: the handler neither answered, kept nor sent them.
template <class T, class A>
RH_FN void settle_askers(const T& had, const typename A::State& state, RunContext<A>& context) {
    each_asker(had, [&](const ActorId& asker) {
        bool is_served = !is_waiting(asker) || context.served_count > served_max;
        for (u32 i = 0; i < context.served_count && !is_served; i++) is_served = is_same(context.served[i], asker);
        if constexpr (A::state_has_askers) {
            if (!context.stopped) each_asker(state, [&](const ActorId& kept) { is_served = is_served || is_same(kept, asker); });
        }
        if (!is_served) {
            // A count beyond `served_max` would spare the remaining askers.
            if (context.served_count < served_max) context.serve(asker);
            context.worker.answer_asker(asker, context.self(), error, no_reply, 0);
        }
    });
}

}  // namespace rh
#endif
