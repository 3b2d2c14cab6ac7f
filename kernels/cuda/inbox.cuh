// An inbox: a ring in device memory with many writers and one reader, all on this device.
//
// A writer takes credits before it takes tickets, so a ticket always has a free slot behind it and no writer waits for
// another. Nothing here blocks: without credits the message goes to a spill list (`spill.cuh`).
#ifndef RH_INBOX
#define RH_INBOX

namespace rh {

// Takes up to `wanted` credits, leaves `floor` of them to other writers, and returns how many it got. A writer that asks for too
// many takes them and returns the excess at once, so others may find too few meanwhile. A writer that retries must therefore
// check `may_take` first. Otherwise many retrying writers could keep each other out of a small inbox for ever.
RH_FN u32 take_credits(Inbox& inbox, u32 wanted, u32 floor) {
    // Acquire, at gpu scope: pairs with the release in `give_credits`; the reader's loads of the slots that these
    // credits stand for are done before we store to them. Relaxed would let our stores overtake them.
    const i32 free = (i32)add_acquire_gpu(&inbox.credits.word, 0u - wanted) - (i32)floor;
    if (free >= (i32)wanted) return wanted;
    const u32 taken = free > 0 ? (u32)free : 0;
    // Release, at gpu scope: as in `give_credits`. The next writer to get these credits sees what was acquired with them.
    add_release_gpu(&inbox.credits.word, wanted - taken);
    return taken;
}

// Returns whether credits are available. Relaxed, at gpu scope: it only decides whether to try.
RH_FN bool may_take(const Inbox& inbox, u32 floor) { return (i32)load_relaxed_gpu(&inbox.credits.word) > (i32)floor; }

RH_FN void give_credits(Inbox& inbox, u32 count) {
    // Release, at gpu scope: pairs with the acquire in `take_credits`. One thread calls this after a barrier with the threads
    // that read the slots, and the release is cumulative over that barrier.
    if (count > 0) add_release_gpu(&inbox.credits.word, count);
}

// Takes `count` tickets and returns the first. Acquire and release, at gpu scope: writers take tickets in turn, so a ticket's
// slot may have been freed for a credit that another writer took. This passes on what that writer acquired with the credit.
RH_FN u64 take_tickets(Inbox& inbox, u32 count) { return add_acquire_release_gpu(&inbox.tail.word, count); }

// Writes a message into the slot of a ticket. Each flit proves its own arrival, so relaxed at gpu scope is enough. Pairs with the
// loads in `ready` and `read`.
RH_FN void write(const Memory& memory, u32 reader, u64 ticket, const u32* word, u32 len) {
    Flit* slot = memory.slot(reader, ticket);
    const u32 lap = lap_of(ticket, slots_of(reader));
    for (u32 i = 0; i < flits_of(len); i++) store_flit_gpu(slot + i, pack(word, i, lap));
}

// Does the same for a message whose first flits are already loaded.
RH_FN void write(const Memory& memory, u32 reader, u64 ticket, const Begin& begin, const Message& message, u32 len) {
    Flit* slot = memory.slot(reader, ticket);
    const u32 lap = lap_of(ticket, slots_of(reader)), count = flits_of(len);
#pragma unroll
    for (u32 i = 0; i < flits_at_once; i++) {
        if (i < count) store_flit_gpu(slot + i, Flit{{begin.word[3 * i], begin.word[3 * i + 1], begin.word[3 * i + 2], lap}});
    }
    for (u32 i = flits_at_once; i < count; i++) store_flit_gpu(slot + i, pack(message.word, i, lap));
}

// Returns whether the first flit of a message has arrived.
RH_FN bool ready(const Memory& memory, u32 reader, u64 ticket) {
    // Relaxed, at gpu scope: pairs with `write`. `read` loads the message again, flit by flit.
    return load_flit_gpu(memory.slot(reader, ticket)).word[3] == lap_of(ticket, slots_of(reader));
}

// Reads the message of a ticket that is `ready`. Words after its payload are left unchanged.
RH_FN void read(const Memory& memory, u32 reader, u64 ticket, Message& message) {
    const Flit* slot = memory.slot(reader, ticket);
    gather_flits(message, lap_of(ticket, slots_of(reader)), 20, [&](u32 number) { return load_flit_gpu(slot + number); });
}

}  // namespace rh
#endif
