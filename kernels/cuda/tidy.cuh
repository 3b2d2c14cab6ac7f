// Returns empty pages to the device's pool. If few pages are left after a cut, it also returns the sparsest ones, and moves their
// actors to other pages of their type. Only `known.cuh` refers to slots at that time.
#ifndef RH_TIDY
#define RH_TIDY

namespace rh {

// The most pages of a type that are emptied at a time, so that the worker does not pause for long.
static constexpr u32 emptied_max = 4;

// Returns the empty pages of a type to the pool. Runs on the first thread.
RH_OUTLINE void give_back_pages(u32 type_index, u32 slot_bytes) {
    Worker worker;
    const Table& table = worker.table();
    Slab& slab = table.slab(type_index);
    for (u32* at = &slab.open; *at != 0;) {
        const u32 number = *at - 1;
        Page& page = worker.memory.page(number);
        if (page.live != 0 || number + 1 == slab.newest) {
            at = &page.next;
            continue;
        }
        *at = page.next;
        worker.memory.page(page.newer - 1).older = page.older;
        if (page.older != 0) worker.memory.page(page.older - 1).newer = page.newer;
        // A free slot is zero except for its link to the next one.
        for (u32 i = 0; i < page.used; i++) table.slot_of(number, i, slot_bytes)->marks = 0;
        store_relaxed_gpu(&slab.free, slab.free - page.used);
        table.give_page(number);
        worker.shared.table_bytes -= shape::page_bytes;
    }
}

RH_OUTLINE void give_back_all_pages() {
    Worker worker;
    worker.shared.emptied = 0;
    for (u32 type = 0; type < shape::types; type++) {
        with_type(type, [&](auto tag) { give_back_pages(type, slot_bytes_of<typename decltype(tag)::Actor>()); });
    }
}

// Takes the page with the fewest actors off the list of pages with free slots, if few pages are left and the others have room for its
// actors. A page that is more than half full is worth moving only if the pool is nearly empty, because clients' tells wait then.
// Returns its number plus one, or 0. Runs on the first thread.
RH_OUTLINE u32 take_sparsest(u32 type_index) {
    Worker worker;
    const u32 left = worker.table().pages_left();
    if (left >= shape::pages / 4) return 0;
    const bool is_urgent = left <= shape::pages / 32;
    Slab& slab = worker.table().slab(type_index);
    u32* sparsest = nullptr;
    u64 least = ~0ull, room = 0;
    for (u32* at = &slab.open; *at != 0; at = &worker.memory.page(*at - 1).next) {
        const Page& page = worker.memory.page(*at - 1);
        room += page.used - page.live;
        if (*at != slab.newest && page.live < least && (is_urgent || 2 * page.live <= page.used)) {
            least = page.live;
            sparsest = at;
        }
    }
    if (sparsest == nullptr) return 0;
    const u32 found = *sparsest;
    const Page& page = worker.memory.page(found - 1);
    if (room - (page.used - page.live) < page.live) return 0;
    *sparsest = page.next;
    return found;
}

// Moves the actors of a page to other pages. All threads call it.
RH_OUTLINE void empty_page(u32 number, u32 type_index, u32 slot_bytes) {
    Worker worker;
    WorkerShared& shared = worker.shared;
    const Table& table = worker.table();
    const u32 me = thread_index(), used = worker.memory.page(number).used;
    forget_all();
    for (u32 from = 0; from < used; from += shape::threads) {
        Slot* slot = from + me < used ? table.slot_of(number, from + me, slot_bytes) : nullptr;
        const bool moves = slot != nullptr && slot->type_id != 0;
        shared.meta[me] = moves;
        sync_block();
        if (me == 0) {
            for (u32 i = 0; i < shape::threads; i++) {
                if (shared.meta[i] != 0) shared.meta[i] = table.reference(table.take_open(type_index));
            }
        }
        sync_block();
        if (moves) {
            Slot* to = table.slot(shared.meta[me]);
            const u64* words = reinterpret_cast<const u64*>(slot);
            for (u32 i = 0; i < slot_bytes / 8; i++) reinterpret_cast<u64*>(to)[i] = words[i];
            table.repoint(slot, to);
            table.free(slot, type_index, slot_bytes);
        }
        sync_block();
    }
}

// Compacts and returns pages after a cut. All threads call it.
RH_OUTLINE void tidy() {
    Worker worker;
    WorkerShared& shared = worker.shared;
    Part& part = shared.part;
    for (u32 type = 0; type < shape::types; type++) {
        u32 slot_bytes = 0;
        with_type(type, [&](auto tag) { slot_bytes = slot_bytes_of<typename decltype(tag)::Actor>(); });
        for (u32 emptied = 0; emptied < emptied_max; emptied++) {
            if (thread_index() == 0) part.next = take_sparsest(type);
            sync_block();
            const u32 page = part.next;
            if (page == 0) break;
            empty_page(page - 1, type, slot_bytes);
            if (thread_index() == 0) {
                Slab& slab = worker.table().slab(type);
                worker.memory.page(page - 1).next = slab.open;
                slab.open = page;
                shared.emptied = 1;
            }
            sync_block();
        }
        sync_block();
    }
    if (thread_index() == 0 && shared.emptied != 0) give_back_all_pages();
    sync_block();
}

}  // namespace rh
#endif
