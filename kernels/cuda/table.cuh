// A worker's actors. An open-addressed index of 8-byte entries maps an id to a slot. The slots of a type are in pages. All
// workers take pages from one pool, and return them when they are empty: see `tidy.cuh`.
//
// All threads of the worker look up concurrently. Only its first thread creates and removes, while no other thread looks up.
// Barriers separate the two phases, so only the pool and concurrent frees need atomics.
#ifndef RH_TABLE
#define RH_TABLE

namespace rh {

struct Table {
    Memory memory;
    u32 worker;

    RH_MEMBER u64* index() const { return memory.at<u64>(arena::index, (u64)worker * shape::index_slots); }
    RH_MEMBER Slab& slab(u32 type) const {
        return *memory.at<Slab>(arena::slabs, (u64)worker * shape::types + type);
    }
    // A reference to a slot is its offset among all pages in units of 8 bytes, plus one.
    RH_MEMBER Slot* slot(u32 reference) const {
        return reinterpret_cast<Slot*>(memory.at<u64>(arena::pages, (u64)reference - 1));
    }
    RH_MEMBER u32 reference(const Slot* slot) const {
        return (u32)(reinterpret_cast<const u64*>(slot) - memory.at<u64>(arena::pages)) + 1;
    }

    // Like `hash` of `kernels/src/cpu/table/`. The high bits give the position, and the entry stores the low half.
    RH_FN_MEMBER u64 hash(u64 key, u32 type) { return (key ^ (u64)type << 32) * 0x9e3779b97f4a7c15ull; }
    RH_FN_MEMBER u32 home(u64 hash) { return (u32)(hash >> 32) & (shape::index_slots - 1); }
    RH_FN_MEMBER u64 entry(u64 hash, u32 reference) { return hash << 32 | reference; }

    RH_MEMBER Slot* find(u64 key, u32 type) const {
        const u64 wanted = hash(key, type);
        for (u32 at = home(wanted);; at = (at + 1) & (shape::index_slots - 1)) {
            const u64 found = index()[at];
            if (found == 0) return nullptr;
            if (found >> 32 == (u32)wanted) {
                Slot* held = slot((u32)found);
                if (held->key == key && held->type_id == type) return held;
            }
        }
    }

    RH_MEMBER Slot* slot_of(u32 page, u32 number, u32 slot_bytes) const {
        return reinterpret_cast<Slot*>(memory.at<u8>(arena::pages, page * shape::page_bytes + (u64)number * slot_bytes));
    }
    RH_MEMBER Page& page_of(const Slot* slot) const {
        return memory.page((u32)((u64)(reference(slot) - 1) * 8 / shape::page_bytes));
    }

    // Locks the pool against other workers. Runs on the first thread, which unlocks it promptly.
    RH_MEMBER PagePool& take_pool() const {
        PagePool& pool = memory.control().pages.word;
        // Acquire, at gpu scope: pairs with the release in `leave_pool`; a page is as its last worker left it.
        while (compare_swap_acquire_gpu(&pool.lock, 0, 1) != 0) pause(50);
        return pool;
    }
    RH_MEMBER void leave_pool(PagePool& pool) const { store_release_gpu(&pool.lock, 0u); }

    // Takes a zeroed page without actors. Returns its number plus one, or 0 if there is none.
    RH_MEMBER u32 take_page() const {
        PagePool& pool = take_pool();
        u32 taken = pool.back;
        if (taken != 0) {
            pool.back = memory.page(taken - 1).next;
            pool.back_count--;
            memory.page(taken - 1).next = 0;
        } else if (pool.used < shape::pages) {
            taken = ++pool.used;
        }
        leave_pool(pool);
        return taken;
    }
    RH_MEMBER void give_page(u32 number) const {
        PagePool& pool = take_pool();
        memory.page(number) = Page{0, 0, 0, pool.back, 0, 0, 0};
        pool.back = number + 1;
        pool.back_count++;
        leave_pool(pool);
    }
    RH_MEMBER u32 pages_left() const {
        PagePool& pool = take_pool();
        const u32 left = shape::pages - pool.used + pool.back_count;
        leave_pool(pool);
        return left;
    }

    // Takes a freed slot. Returns null if there is none.
    RH_MEMBER Slot* take_open(u32 type_index) const {
        Slab& from = slab(type_index);
        while (from.open != 0) {
            Page& page = memory.page(from.open - 1);
            if (page.free != 0) {
                Slot* taken = slot(page.free);
                page.free = taken->marks;
                taken->marks = taken->faults;
                taken->faults = 0;
                page.live++;
                // Relaxed, at gpu scope: a count for monitoring.
                store_relaxed_gpu(&from.free, from.free - 1);
                return taken;
            }
            from.open = page.next;
            page.open = 0;
        }
        return nullptr;
    }

    // Creates an actor with a state of zeros. Returns null if there is no room. `actors` is the number of actors, and `bytes` the
    // size of the table.
    RH_MEMBER Slot* create(u64 key, u32 type, u32 type_index, u32 slot_bytes, u64 actors,
                           u64& bytes) const {
        // The index never fills up, so every search ends.
        if (actors >= shape::index_slots / 4 * 3) return nullptr;
        Slot* made = take_open(type_index);
        if (made == nullptr) {
            u32& newest = slab(type_index).newest;
            if (newest == 0 || memory.page(newest - 1).used == shape::page_bytes / slot_bytes) {
                const u32 taken = take_page();
                if (taken == 0) return nullptr;
                memory.page(taken - 1).older = newest;
                if (newest != 0) memory.page(newest - 1).newer = taken;
                newest = taken;
                bytes += shape::page_bytes;
            }
            Page& page = memory.page(newest - 1);
            made = slot_of(newest - 1, page.used++, slot_bytes);
            page.live++;
        }
        made->key = key;
        made->type_id = type;
        made->type_index = type_index;
        const u64 wanted = hash(key, type);
        u32 at = home(wanted);
        while (index()[at] != 0) at = (at + 1) & (shape::index_slots - 1);
        index()[at] = entry(wanted, reference(made));
        return made;
    }

    // Points an actor's entry to another slot. Several threads may call it at once.
    RH_MEMBER void repoint(const Slot* from, const Slot* to) const {
        const u64 wanted = hash(from->key, from->type_id), old = entry(wanted, reference(from));
        u32 at = home(wanted);
        // Relaxed, at gpu scope, both: other threads change neighbouring entries.
        while (load_relaxed_gpu(&index()[at]) != old) at = (at + 1) & (shape::index_slots - 1);
        store_relaxed_gpu(&index()[at], entry(wanted, reference(to)));
    }

    // Removes an actor. The entries after it in its run move up, so no tombstone is left. Its slot is freed, or marked as gone
    // until the next cut has recorded the removal. Returns whether its page is now empty.
    RH_MEMBER bool remove(Slot* gone, u32 slot_bytes) const {
        const u32 mask = shape::index_slots - 1, type_index = gone->type_index;
        const u64 removed = entry(hash(gone->key, gone->type_id), reference(gone));
        u32 hole = home(hash(gone->key, gone->type_id));
        while (index()[hole] != removed) hole = (hole + 1) & mask;
        for (u32 at = (hole + 1) & mask; index()[at] != 0; at = (at + 1) & mask) {
            const Slot* held = slot((u32)index()[at]);
            // The entry may fill the hole unless its home is after the hole and not after the entry, in ring order.
            if (((at - home(hash(held->key, held->type_id))) & mask) >= ((at - hole) & mask)) {
                index()[hole] = index()[at];
                hole = at;
            }
        }
        index()[hole] = 0;
        if ((gone->marks & marked::kept) != 0) {
            gone->handled = slot_gone | gone->type_id;
            gone->type_id = 0;
            return false;
        }
        const u32 listed = gone->marks & marked::changed;
        free(gone, type_index, slot_bytes);
        gone->faults = listed;
        return is_page_empty(gone);
    }

    // Frees the slot of an actor that is not in the index. Several threads may call it at once, while none creates an actor.
    RH_MEMBER void free(Slot* gone, u32 type_index, u32 slot_bytes) const {
        u64* words = reinterpret_cast<u64*>(gone);
        for (u32 i = 0; i < slot_bytes / 8; i++) words[i] = 0;
        Page& page = page_of(gone);
        const u32 number = (u32)(&page - &memory.page(0)) + 1;
        gone->marks = exchange_block(&page.free, reference(gone));
        if (exchange_block(&page.open, 1) == 0) page.next = exchange_block(&slab(type_index).open, number);
        // Relaxed, at gpu scope, both: only this block changes these counts.
        add_relaxed_gpu(&slab(type_index).free, 1);
        add_relaxed_gpu(&page.live, ~0ull);
    }
    // Returns whether the page of a freed slot is empty. Relaxed, at gpu scope: the last thread to free a slot sees its own count.
    RH_MEMBER bool is_page_empty(Slot* freed) const { return load_relaxed_gpu(&page_of(freed).live) == 0; }
};

}  // namespace rh
#endif
