// The layout of all memory. The arena is device memory, private to the device. The segment is host memory, shared with the node.
// Both exist before the kernel starts; the kernel allocates nothing.
//
// `shape` comes from `kernels/src/ring_kernel/mod.rs`, which writes it before this text for each device.
#ifndef RH_MEMORY
#define RH_MEMORY

namespace rh {

// A word on its own cache line.
template <class T>
struct alignas(128) Line {
    T word;
};

RH_FN constexpr u32 bits_below(u32 number) { return number < 2 ? 0 : 1 + bits_below(number / 2); }

// The workers, then one block for control, then an ingress block for each ring pair of the segment, then the egress blocks.
static constexpr u32 blocks = shape::workers + 1 + 2 * shape::ring_pairs;
// A block may have this much shared memory without asking.
static constexpr u32 shared_bytes_max = 48 * 1024;

// Messages travel between blocks in rings with one writer and one reader. A reader is a worker, or an egress block, which is
// numbered after the workers. The writers of a reader are its *sources*. Those of a worker are all workers, and then its ingress
// block. Those of an egress block are the workers of its ring pair.
static constexpr u32 ingress_source = shape::workers;
static constexpr u32 worker_sources = shape::workers + 1;
static constexpr u32 egress_sources = (shape::workers + shape::ring_pairs - 1) / shape::ring_pairs;

// Returns the size of a ring as a power of two, where this many rings share `inbox_slots`. It has 16 slots at least, if they do.
RH_FN constexpr u32 slot_bits_among(u32 rings) {
    const u32 share = shape::inbox_slots / rings, least = shape::inbox_slots < 16 ? shape::inbox_slots : 16;
    return bits_below(share < least ? least : share);
}
static constexpr u32 ingress_slot_bits = slot_bits_among(1);
static constexpr u32 pair_slot_bits = slot_bits_among(shape::workers);
static constexpr u32 egress_slot_bits = slot_bits_among(egress_sources);
static constexpr u64 slots_of_worker = ((u64)shape::workers << pair_slot_bits) + (1u << ingress_slot_bits);

// The shared words of one reader's rings, by source: the low halves of counts of messages.
struct RingWords {
    // The position up to which the writer has stored messages, or is about to. It tells the reader where to look; the flits prove
    // their own arrival.
    alignas(128) u32 tail[worker_sources + 1];
    // The position up to which the reader has returned slots.
    alignas(128) u32 head[worker_sources];
};

struct Ring {
    Flit* flits;
    u32* tail;
    u32* head;
    u32 slot_bits;

    RH_MEMBER u32 slots() const { return 1u << slot_bits; }
    RH_MEMBER Flit* slot(u64 index) const { return flits + ((u32)index & (slots() - 1)) * (u64)slot_flits; }
    // As `lap_of`.
    RH_MEMBER u32 lap(u64 index) const { return (u32)(index >> slot_bits) + 1u; }
};

// A worker's counters, which `control.cuh` copies to the host. Its first thread writes them, but any thread writes `progress`.
struct alignas(128) Counters {
    u64 steps;
    // 0, or `idle_mark` and the value of `taken` when the worker had nothing left to do: see `is_idle`.
    u64 idle;
    u64 finished;
    u64 sent;
    u64 faults;
    u64 dead;
    u64 replies;
    u64 replies_unasked;
    u64 actors;
    u64 created;
    u64 stopped;
    u64 spilled;
    u64 spilled_now;
    u64 timers;
    u64 table_bytes;
    u64 away_waiting;
    u64 busy_us;
    u64 clock_us;
    u64 from_future;
    // The messages of broadcasts whose sweeps have ended, and the tells that sweeps have made.
    u64 merged;
    u64 swept;
    // Set once the worker has given up its timers at the end.
    u64 ended;
    // The sum of the heads of its rings.
    u32 taken;
    // The tail of its ingress ring, less this, is how many messages wait in all its rings and in its spill list for itself.
    u32 level;
    // Only in a kernel that returns: when its first timer is due, or ~0, and whether it waits for the next launch.
    u64 due_us;
    u32 is_suspended;
    // The number of the message that a thread has finished last.
    Line<u32> progress;
};
static constexpr u64 idle_mark = 1ull << 32;

// The message that a worker's thread is running; type 0 for none. `hash` is set if its actor is suspected: see `suspects.cuh`.
struct Hand {
    u64 key;
    u32 type;
    u64 hlc;
    u64 hash;
};

// The control block's notes on a worker, for itself and for the ingress blocks.
struct Noted {
    // Its steps and progress at the control block's last poll.
    u64 beat;
    // The tail of its ingress ring, with the high half.
    u64 accepted;
    // Whether its queue has passed the high-water mark, and not fallen to the low one since: it gets nothing new from outside.
    u32 throttled;
    // How often throttling began.
    u32 throttles;
};

struct TypeCounts {
    u64 actors;
    u64 handled;
    u64 faults;
    // How long its handlers have run, as estimated from those that were timed.
    u64 busy_ns;
};

// A tenant's usage and quota, as in `kernels/src/segment/words.rs`.
struct OfTenant {
    u64 actors;
    u64 bytes;
    u64 actors_max;
    u64 bytes_max;
};

// How long the device's messages took: two histograms, each with its sum behind it.
struct Timings {
    u64 waits[segment::duration_buckets + 1];
    u64 handlers[segment::duration_buckets + 1];
};

// The control block's requests to all other blocks: bits of one word, which only it writes.
namespace wish {
// Workers handle nothing and do not use the time, because the device's clock is being corrected.
static constexpr u32 stand_still = 1;
// Workers give up their timers.
static constexpr u32 give_up = 2;
// Every block returns. A worker does so once it is idle.
static constexpr u32 end = 4;
// Every block returns as soon as it can, whatever is left.
static constexpr u32 leave = 8;
// All but the control block take part in a cut, once each: `Control::cuts` has its number.
static constexpr u32 cut = 16;
// The node itself is asking an actor, so messages from outside are admitted even if a worker's rings are nearly full.
static constexpr u32 ask = 32;
// Every block returns as soon as it can, and resumes in the next launch: see `bookmark.cuh`.
static constexpr u32 suspend = shape::returns ? 64 : 0;
// Workers run no handler, but take part in cuts: `NodeLine::pause` of `kernels/src/segment/words.rs`.
static constexpr u32 pause = 128;
// Due timers for some types must wait: `Segment::hold_timers`.
static constexpr u32 hold_timers = 256;
// Either of these ends all waits.
static constexpr u32 interrupt = leave | suspend;
}  // namespace wish

// The pages that no worker has.
struct PagePool {
    // Not zero while a worker uses this.
    u32 lock;
    // How many pages were ever handed out, from the start. The others are untouched since the kernel started.
    u32 used;
    // The first page that was given back, plus one, and how many there are.
    u32 back;
    u32 back_count;
};

// Words for all blocks.
struct Control {
    // Blocks that have set their part up.
    Line<u32> started;
    // Bits of `wish`.
    Line<u32> wishes;
    // Why the device cannot go on: a `DeviceError`, or 0.
    Line<u32> failed;
    // The offset from `nanoseconds()` to nanoseconds since the Unix epoch.
    Line<u64> epoch_offset_ns;
    Line<PagePool> pages;
    // The highest number of a tenant. Private to the control block.
    u32 last_tenant;
    // Cuts that are wanted or begun in the high half, and running sweeps in the low half. A cut waits for the sweeps, because it cannot
    // record half of one, and a sweep needs the other blocks to take its output. No sweep begins while a cut waits.
    Line<u64> sweeps;
    // Cuts begun. Written after the newest cut's parameters: its epoch, and whether it includes all actors.
    Line<u32> cuts;
    u64 epoch;
    // The cut contains all timers that are due by this time, and the new ones. Each worker may raise it before it stops.
    u64 timers_replaced_us;
    u32 whole;
    // Whether the device makes checkpoints, and so began with one. Written before any block finishes its setup.
    u32 keeps;
    // The number of entries in `arena::suspects`: messages that may have crashed a host. Written when `keeps` is.
    u64 suspects;
    // Until this time, workers run one message at a time and announce it first: see `say_hand`. Written when `keeps` is.
    u64 careful_until_ns;
    // The barriers of cuts, counted over all cuts since the start: blocks that have paused, and blocks that have recorded their
    // part. The counts wrap, so they are compared by their difference.
    Line<u32> stood;
    Line<u32> noted;
    // Ring pairs that have sent their part, counted over all cuts.
    Line<u32> parted;
    // Workers that get nothing new from outside. Private to the control block.
    Line<u64> throttled;
    // Workers that have loaded the device's initial state.
    Line<u32> loaded;
    // Records of traced messages that were begun.
    Line<u64> traces;
};

// More words for all blocks of a kernel that returns.
struct Launches {
    // This is not the first launch. Written at the end of the one before.
    u32 resumes;
    // How long this launch may take. Private to the control block.
    u64 length_ns;
    Line<u64> deadline_ns;
    // Blocks that have suspended in this launch.
    Line<u32> suspended;
};

// Written to the segment for the host, which explains each error.
enum DeviceError : u32 { out_of_memory = 1, restore_out_of_memory = 2 };

// A worker's progress in copying a cut. It fills its part of the staging memory repeatedly, one filling at a time. The worker
// writes this before `filled`.
struct alignas(128) Staged {
    u64 words;
    // Whether this is the cut's last filling. The following fields then describe the whole cut.
    u64 last;
    u64 hlc;
    u64 pause_ns;
    // Fillings made by the worker, and taken by the ring pair's egress block.
    Line<u64> filled;
    Line<u64> taken;
};

// How far a ring pair's ingress block had come at a cut. It is written before the block pauses.
struct alignas(128) InHand {
    // Messages taken from the host's ring.
    u64 taken;
};

// A message that may have crashed a host: `Suspect` of `kernels/src/segment/suspects.rs`, as it is laid out in the segment.
struct Suspect {
    u64 key;
    u32 type;
    u32 condemned;
    u64 hlc;
    u64 hash;
};
static_assert(sizeof(Suspect) == 32, "layout of Suspect");
static constexpr u32 suspects_max = 16;

// A message that waits to leave its worker, or for its time.
struct alignas(16) Entry {
    // The next in its list, plus one.
    u32 next;
    u32 destination;
    u64 delay_us;
    Message message;
};

struct Timer {
    u64 due_us;
    u64 stamp;
    u32 entry;
    // It was set since the last cut.
    u16 is_new;
    // It is due, but must wait. Such timers come after all others.
    u16 is_held;
};

// The first and the last entry of a list, each plus one.
struct List {
    u32 head;
    u32 tail;
};

// The header before an actor's state: `Slot` of `kernels/src/cpu/table/`.
//
// A slot whose `type_id` is 0 has no actor. If its former actor is in the last cut, the slot is *gone* until the next cut, and
// `handled` holds `slot_gone` and the actor's type. Otherwise it is free.
struct Slot {
    u64 key;
    u32 type_id;
    u32 type_index;
    u64 handled;
    // In a free slot: whether it is on the worker's list of changes, as `marked::changed`.
    u32 faults;
    // With an actor: bits of `marked`. In a free slot: the next free slot.
    u32 marks;
    RH_MEMBER u8* state() { return reinterpret_cast<u8*>(this + 1); }
};
static_assert(sizeof(Slot) == 32, "layout of Slot");
static constexpr u64 slot_gone = 1ull << 32;

namespace marked {
// It is on the worker's list of changes: a message has come to it since the last cut.
static constexpr u32 changed = 1;
// The actor is in the last cut, or in the device's initial state.
static constexpr u32 kept = 2;
// Its messages wait for the CPU: see `outgrown.cuh`.
static constexpr u32 parked = 4;
}  // namespace marked

// A page of slots, of one worker and type. Pages are known by their number plus one, or 0 for none.
struct Page {
    // Slots that are not free.
    u64 live;
    // How many slots were ever handed out, from the start of the page.
    u32 used;
    // The first free one of them.
    u32 free;
    // The next page with free slots, or in the pool; and whether this one is on such a list.
    u32 next;
    u32 open;
    // Its neighbours among all pages of its slab.
    u32 older;
    u32 newer;
};

// The slots of one type in one worker: the page that new slots come from, the first page with free slots, and the number of free
// slots in all pages.
struct Slab {
    u32 newest;
    u32 open;
    u64 free;
};

// A worker's list of unused chunks: see `chunks.cuh`.
struct FreeChunks {
    u32 lock;
    u32 first;
    u32 count;
};

// A worker's data in a kernel whose types use values that grow.
struct alignas(128) Growth {
    FreeChunks free;
    // The size of each type's chunks, and the control block's copy of it.
    u64 held_bytes[shape::types];
    u64 last_held_bytes[shape::types];
    // It has read all of its initial state: see `restore.cuh`.
    u32 has_read;
    // See `outgrown.cuh`. The flag of the first worker is that of the device.
    List parked;
    u32 is_outgrown;
};

// Where a `Text` or `Uuid` key is stored. Other keys have no bytes.
struct KeyText {
    u32 in_state;
    u32 in_message;
    u32 bytes;
};

// The message that a worker's sweep gives to its actors in some shards.
struct Broadcast {
    Message tell;
    // A bit for each shard, and how many are set.
    u32 shards[4096 / 32];
    u32 merged;
    u32 type_index;
    u32 slot_bytes;
    KeyText key;

    RH_MEMBER bool has(u32 shard) const { return (shards[shard / 32] >> shard % 32 & 1) != 0; }

    // Writes the tell for one actor, as far as it fits.
    template <u32 bytes>
    RH_MEMBER void address(MessageOf<bytes>& message, Slot& slot) const {
        message.copy(tell);
        message.header.to_key = slot.key;
        const KeyText text = key;
#pragma unroll 4
        for (u32 i = 0; i < text.bytes && text.in_message + i < bytes; i++) {
            message.payload()[text.in_message + i] = slot.state()[text.in_state + i];
        }
    }
};

// Where a message goes: one of the workers, or the host.
static constexpr u32 to_replies = shape::workers;
static constexpr u32 to_away = shape::workers + 1;
static constexpr u32 destinations = shape::workers + 2;
static constexpr u16 owner_away = 0xffff;

namespace arena {

static constexpr u64 aligned(u64 offset) { return (offset + 255) / 256 * 256; }

// The small regions, whose offsets are compile-time constants.
static constexpr u64 control = 0;
static constexpr u64 ring_words = aligned(control + sizeof(Control));
static constexpr u64 carried = aligned(ring_words + (shape::workers + shape::ring_pairs) * sizeof(RingWords));
static constexpr u64 counters = aligned(carried + shape::ring_pairs * sizeof(Line<u32>));
static constexpr u64 ingress_polls = aligned(counters + shape::workers * sizeof(Counters));
static constexpr u64 noted = aligned(ingress_polls + shape::ring_pairs * sizeof(Line<u64>));
static constexpr u64 hands = aligned(noted + shape::workers * sizeof(Noted));
static constexpr u64 type_counts = aligned(hands + (u64)shape::workers * shape::threads * sizeof(Hand));
static constexpr u64 timings = aligned(type_counts + (u64)shape::workers * shape::types * sizeof(TypeCounts));
static constexpr u64 owners = aligned(timings + sizeof(Timings));
static constexpr u64 lists = aligned(owners + 4096 * sizeof(u16));
static constexpr u64 slabs = aligned(lists + (u64)shape::workers * destinations * sizeof(List));
static constexpr u64 suspects = aligned(slabs + (u64)shape::workers * shape::types * sizeof(Slab));
static constexpr u64 tenants = aligned(suspects + suspects_max * sizeof(Suspect));
static constexpr u64 tenant_counts = aligned(tenants + segment::tenants_max * sizeof(OfTenant));
static constexpr u64 shared_types = aligned(tenant_counts + segment::tenants_max * shape::types * sizeof(TypeCounts));
// The control block's copies of the counters as the host has them.
static constexpr u64 last_told = aligned(shared_types + shape::types);
static constexpr u64 last_type_counts = aligned(last_told + shape::workers * segment::telemetry::bytes);
static constexpr u64 last_timings = aligned(last_type_counts + (u64)shape::workers * shape::types * sizeof(TypeCounts));
static constexpr u64 last_tenants = aligned(last_timings + sizeof(Timings));
static constexpr u64 last_tenant_counts = aligned(last_tenants + segment::tenants_max * sizeof(OfTenant));
static constexpr u64 staged = aligned(last_tenant_counts + segment::tenants_max * shape::types * sizeof(TypeCounts));
static constexpr u64 in_hand = aligned(staged + shape::workers * sizeof(Staged));
static constexpr u64 fed = aligned(in_hand + shape::ring_pairs * sizeof(InHand));
static constexpr u64 eaten = aligned(fed + shape::ring_pairs * sizeof(Line<u64>));
static constexpr u64 broadcasts = aligned(eaten + shape::workers * sizeof(Line<u64>));
static constexpr u64 launches = aligned(broadcasts + shape::workers * sizeof(Broadcast));
static constexpr u64 positions = aligned(launches + sizeof(Launches));
static constexpr u64 saved = aligned(positions + (u64)shape::workers * shape::threads * sizeof(u32));
static constexpr u64 known_bytes = shape::returns ? aligned(saved + (u64)blocks * shared_bytes_max) : launches;
static_assert(known_bytes < 1ull << 31, "what lies at a known place is small");

// The regions whose offsets are looked up, in memory order. For sm_120, ptxas 12.9 crashes on an address with a constant offset
// of 2 GiB or more.
enum Far : u32 {
    worker_slots, egress_slots, entries, free_entries, timers, index, scratch, changes, feeds, staging, page_notes, pages, growth, heaps,
    far_count
};
static constexpr u64 far_bytes[far_count] = {
    shape::workers * slots_of_worker * shape::slot_bytes,
    ((u64)shape::ring_pairs * egress_sources << egress_slot_bits) * shape::slot_bytes,
    (u64)shape::workers * shape::entries * sizeof(Entry),
    (u64)shape::workers * shape::entries * sizeof(u32),
    (u64)shape::workers * shape::timers * sizeof(Timer),
    (u64)shape::workers * shape::index_slots * sizeof(u64),
    (u64)shape::workers * (sizeof(Slot) + shape::state_bytes_max),
    (u64)shape::workers * shape::changes * sizeof(u32),
    (u64)shape::ring_pairs * shape::feed_words * sizeof(u64),
    (u64)shape::workers * shape::staging_words * sizeof(u64),
    (u64)shape::pages * sizeof(Page),
    (u64)shape::pages * shape::page_bytes,
    shape::heap_bytes == 0 ? 0 : shape::workers * sizeof(Growth),
    (u64)shape::workers * shape::heaps * shape::heap_bytes,
};
// Returns where a region begins. For `far_count`, returns where the last one ends.
static constexpr u64 place(u32 far) {
    u64 at = known_bytes;
    for (u32 i = 0; i < far; i++) at = aligned(at + far_bytes[i]);
    return at;
}
static constexpr u64 bytes = place(far_count);

// The compiler must not see this as a constant, or it would put the offsets into the code again.
RH_LOOKED_UP u64 places[far_count] = {place(worker_slots), place(egress_slots), place(entries), place(free_entries),
                                      place(timers), place(index), place(scratch), place(changes), place(feeds),
                                      place(staging), place(page_notes), place(pages), place(growth), place(heaps)};

}  // namespace arena

// The base addresses of the two memories. They are the same for all threads.
struct Memory {
    u8* arena;
    u8* segment;

    template <class T>
    RH_MEMBER T* at(u64 offset, u64 number = 0) const {
        return reinterpret_cast<T*>(arena + offset) + number;
    }
    template <class T>
    RH_MEMBER T* at(arena::Far far, u64 number = 0) const {
        return reinterpret_cast<T*>(arena + arena::places[far]) + number;
    }
    RH_MEMBER Control& control() const { return *at<Control>(arena::control); }
    RH_MEMBER RingWords& ring_words(u32 reader) const { return *at<RingWords>(arena::ring_words, reader); }
    RH_MEMBER Ring ring(u32 reader, u32 source) const {
        const bool leaves = reader >= shape::workers;
        const u32 bits = leaves ? egress_slot_bits : source == ingress_source ? ingress_slot_bits : pair_slot_bits;
        const u64 first = leaves ? (u64)((reader - shape::workers) * egress_sources + source) << egress_slot_bits
                                 : reader * slots_of_worker + ((u64)source << pair_slot_bits);
        Flit* const flits = at<Flit>(leaves ? arena::egress_slots : arena::worker_slots, first * slot_flits);
        return Ring{flits, &ring_words(reader).tail[source], &ring_words(reader).head[source], bits};
    }
    // How many messages an egress block has put into the host's ring.
    RH_MEMBER u32& carried(u32 ring_pair) const { return at<Line<u32>>(arena::carried, ring_pair)->word; }
    RH_MEMBER Counters& counters(u32 worker) const { return *at<Counters>(arena::counters, worker); }
    RH_MEMBER Hand& hand(u32 worker, u32 thread) const {
        return *at<Hand>(arena::hands, (u64)worker * shape::threads + thread);
    }
    // How often an ingress block has polled and found nothing, shifted by one bit. It is odd while the block finds nothing.
    RH_MEMBER u64& ingress_polls(u32 ring_pair) const { return at<Line<u64>>(arena::ingress_polls, ring_pair)->word; }
    RH_MEMBER Noted& noted(u32 worker) const { return *at<Noted>(arena::noted, worker); }
    RH_MEMBER TypeCounts& type_counts(u32 worker, u32 type) const {
        return *at<TypeCounts>(arena::type_counts, (u64)worker * shape::types + type);
    }
    // The counters of a tenant's actors of one type, on all workers.
    RH_MEMBER TypeCounts& tenant_counts(u32 type_index) const { return *at<TypeCounts>(arena::tenant_counts, type_index); }
    RH_MEMBER OfTenant& tenant(u32 number) const { return *at<OfTenant>(arena::tenants, number); }
    // The values that the control block has last stored into a worker's telemetry, by their offsets.
    RH_MEMBER u64& last_told(u32 worker, u64 offset) const { return *at<u64>(arena::last_told + worker * segment::telemetry::bytes + offset); }
    // Whether all tenants share the actors of the type at this position.
    RH_MEMBER bool& is_shared(u32 type) const { return *at<bool>(arena::shared_types, type); }
    RH_MEMBER Timings& timings() const { return *at<Timings>(arena::timings); }
    // The slots that are on a worker's list of changes, as `Table` knows them.
    RH_MEMBER u32* changes(u32 worker) const { return at<u32>(arena::changes, (u64)worker * shape::changes); }
    RH_MEMBER Growth& growth(u32 worker) const { return *at<Growth>(arena::growth, worker); }
    RH_MEMBER Staged& staged(u32 worker) const { return *at<Staged>(arena::staged, worker); }
    RH_MEMBER u64* staging(u32 worker) const { return at<u64>(arena::staging, (u64)worker * shape::staging_words); }
    RH_MEMBER InHand& in_hand(u32 ring_pair) const { return *at<InHand>(arena::in_hand, ring_pair); }
    RH_MEMBER Page& page(u32 number) const { return *at<Page>(arena::page_notes, number); }
    // The initial state that a ring pair delivers to its workers: a ring of words, and how many were ever written to it.
    RH_MEMBER u64& fed(u32 ring_pair) const { return at<Line<u64>>(arena::fed, ring_pair)->word; }
    RH_MEMBER u64& feed(u32 ring_pair, u64 word) const {
        return *at<u64>(arena::feeds, (u64)ring_pair * shape::feed_words + word % shape::feed_words);
    }
    // How many of those words a worker has consumed.
    RH_MEMBER u64& eaten(u32 worker) const { return at<Line<u64>>(arena::eaten, worker)->word; }
    RH_MEMBER Launches& launches() const { return *at<Launches>(arena::launches); }
    // How many messages are left of the run that begins at position `from` of a worker's batch. It is 0 unless that run was interrupted.
    RH_MEMBER u32& left_of_run(u32 worker, u32 from) const { return *at<u32>(arena::positions, worker * shape::threads + from); }
    // A block's state between two launches.
    template <class T>
    RH_MEMBER T* saved(u32 block) const {
        return at<T>(arena::saved + (u64)block * shared_bytes_max);
    }
    RH_MEMBER u16 owner(u64 key) const { return at<u16>(arena::owners)[shard_of(key)]; }

    // Returns the high bits of `Key::mix` of `kernels/actor/src/id/mod.rs`.
    RH_FN_MEMBER u32 shard_of(u64 key) {
        u64 x = (key ^ (key >> 32)) * 0x9e3779b97f4a7c15ull;
        return (u32)(((x ^ (x >> 29)) * 0xbf58476d1ce4e5b9ull) >> 52);
    }

    template <class T>
    RH_MEMBER T* host(u64 offset) const {
        return reinterpret_cast<T*>(segment + offset);
    }
    RH_MEMBER Flit* ingress_slot(u32 ring_pair, u64 index) const {
        return host<Flit>(shape::segment_ingress + ring_pair * shape::segment_ingress_bytes +
                          index % shape::ingress_slots * shape::slot_bytes);
    }
    RH_MEMBER Flit* egress_slot(u32 ring_pair, u64 index) const {
        return host<Flit>(shape::segment_egress + ring_pair * shape::segment_egress_bytes +
                          index % shape::host_egress_slots * shape::slot_bytes);
    }
    // A ring pair's staging words in the segment: `StagingWords` of `kernels/src/segment/staging.rs`, the host's line and then the
    // node's.
    RH_MEMBER u64* host_staging(u32 ring_pair, u64 offset) const {
        return host<u64>(shape::segment_staging + ring_pair * 256ull + offset);
    }
    // The words of a ring pair's staging rings, up to the node and down from it.
    RH_MEMBER u64* staging_up(u32 ring_pair, u64 word) const {
        return host<u64>(shape::segment_staging_rings + 2ull * ring_pair * shape::staging_bytes +
                         word * 8 % shape::staging_bytes);
    }
    RH_MEMBER u64* staging_down(u32 ring_pair, u64 word) const {
        return host<u64>(shape::segment_staging_rings + (2ull * ring_pair + 1) * shape::staging_bytes +
                         word * 8 % shape::staging_bytes);
    }
    // A word of a worker's telemetry in the segment.
    template <class T>
    RH_MEMBER T* told(u32 worker, u64 offset) const {
        return reinterpret_cast<T*>(host_worker(worker, segment::worker::telemetry + offset));
    }
    // A word of a worker's block in the segment.
    RH_MEMBER u64* host_worker(u32 worker, u64 offset) const {
        return host<u64>(shape::segment_workers + worker * segment::worker::bytes + offset);
    }
};

}  // namespace rh
#endif
