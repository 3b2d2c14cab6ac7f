// The ring kernel. It ends when the node has asked it to stop, or when it has failed. The endless kernel runs in one launch until then,
// and the kernel that returns in many: see `bookmark.cuh`.
//
// All blocks are resident at once (the launch is cooperative), because they wait for each other.
#ifndef RH_KERNEL
#define RH_KERNEL

namespace rh {

static_assert(sizeof(WorkerShared) + sizeof(IoShared) + sizeof(staged) + sizeof(outlets) + sizeof(IntakeShared) +
                      sizeof(known_actors) + sizeof(Timed) + (shape::returns ? sizeof(Bookmark) : 0) <= shared_bytes_max,
              "the shared memory fits: see `places_that_fit`");

// Prepares a block in the first launch. All threads call it.
RH_FN void set_up_block(const Memory& memory, u32 block, u64 epoch_offset_ns) {
    if (shape::returns && thread_index() == 0) bookmark = Bookmark{};
    if (block < shape::workers) {
        if (thread_index() == 0) {
            worker_shared.memory = memory;
            worker_shared.number = block;
        }
        sync_block();
        Worker().set_up();
    } else if (block == shape::workers) {
        // Relaxed, at sys scope: the table was written before the kernel started. Each word holds two shards.
        const u32* from = memory.host<u32>(shape::segment_owners);
        for (u32 i = thread_index(); i < 2048; i += shape::threads) memory.at<u32>(arena::owners)[i] = load_relaxed_sys(from + i);
        // Relaxed, at sys scope: like all words that are read here, these were written before the kernel started.
        const u64* const suspects = memory.host<u64>(shape::segment_suspects);
        for (u32 i = thread_index(); i < suspects_max * sizeof(Suspect) / 8; i += shape::threads) {
            memory.at<u64>(arena::suspects)[i] = load_relaxed_sys(suspects + 1 + i);
        }
        const u32* const shared = memory.host<u32>(shape::segment_tenants + segment::tenants::shared_types);
        for (u32 i = thread_index(); i < segment::shared_types_max; i += shape::threads) {
            const u32 type = own_type_index_of(load_relaxed_sys(shared + i));
            if (type != no_type) memory.is_shared(type) = true;
        }
        carry_tenants(memory);
        if (thread_index() == 0) {
            const u64 count = load_relaxed_sys(suspects);
            memory.control().suspects = count % shape::careful < suspects_max ? count % shape::careful : suspects_max;
            memory.control().careful_until_ns = (count & shape::careful) != 0 ? nanoseconds() + careful_ns : 0;
            memory.control().keeps = load_relaxed_sys(memory.host<u32>(shape::segment_node + segment::node::restores)) != 0;
            memory.control().epoch = load_relaxed_sys(memory.host<u64>(shape::segment_node + segment::node::epoch));
            memory.control().epoch_offset_ns.word = epoch_offset_ns;
            // Workers pause until this block's first pass has seen whether the host synchronizes the clock.
            memory.control().wishes.word = wish::stand_still;
        }
    }
}

RH_FN void ring_kernel(const Memory& memory, u64 epoch_offset_ns) {
    const u32 block = block_index();
    if (!is_resumed(memory)) set_up_block(memory, block, epoch_offset_ns);
    else if (block != shape::workers) resume(memory);
    // A quota may have changed while no kernel ran.
    else carry_tenants(memory);
    if (shape::returns && block == shape::workers && thread_index() == 0) {
        // Relaxed, at sys scope: written before the launch.
        memory.launches().length_ns = load_relaxed_sys(memory.host<u64>(shape::segment_kernel + segment::kernel::launch_ns));
    }
    sync_block();
    if (thread_index() == 0) {
        u32* const started = &memory.control().started.word;
        // Release, then acquire, at gpu scope: a block that has counted all blocks sees each block's setup.
        add_release_gpu(started, 1);
        while (load_acquire_gpu(started) < blocks) pause(100);
    }
    sync_block();
    if (block < shape::workers) run_worker();
    else if (block == shape::workers) run_control(memory, io_shared);
    else if (block < shape::workers + 1 + shape::ring_pairs) run_ingress(memory, io_shared, block - shape::workers - 1);
    else run_egress(memory, io_shared, block - shape::workers - 1 - shape::ring_pairs);
    if (shape::returns && block != shape::workers) suspend(memory);
}

}  // namespace rh

#ifdef __CUDACC__

// How much device memory a launch needs. The host reads it before the launch.
extern "C" __device__ const unsigned long long rh_arena_bytes = rh::arena::bytes;

extern "C" __global__ void __launch_bounds__(rh::shape::threads, 1)
rh_ring_kernel(unsigned char* arena, unsigned char* segment, unsigned long long epoch_offset_ns) {
    rh::ring_kernel(rh::Memory{arena, segment}, epoch_offset_ns);
}

#else

RH_EXPORT const bool rh_returns = rh::shape::returns;

// Runs one launch, and returns 0 or an errno. `*arena` is null before the first launch, which allocates the arena. The last one frees it.
RH_EXPORT int rh_ring_kernel(void** arena, unsigned char* segment, unsigned long long epoch_offset_ns) {
    struct Arguments {
        rh::Memory memory;
        rh::u64 epoch_offset_ns;
    };
    if (*arena == nullptr) {
        // The memory is zeroed, and the system allocates it on first touch.
        void* mapped = mmap(nullptr, rh::arena::bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
        if (mapped == MAP_FAILED) return errno;
        *arena = mapped;
    }
    const Arguments arguments{rh::Memory{static_cast<rh::u8*>(*arena), segment}, epoch_offset_ns};
    const auto body = [](const void* argument) {
        const Arguments& given = *static_cast<const Arguments*>(argument);
        if (rh::is_resumed(given.memory)) {
            // On a GPU, other kernels have used the shared memory meanwhile.
            rh::each_shared_word([](rh::u64& word, rh::u32 number) { word = (number + 1) * 0x9e3779b97f4a7c15ull; });
            rh::sync_block();
        }
        rh::ring_kernel(given.memory, given.epoch_offset_ns);
    };
    rh::emulated::launch(rh::blocks, body, &arguments);
    if (rh::load_relaxed_sys(arguments.memory.host<rh::u32>(rh::shape::segment_kernel + rh::segment::kernel::suspended)) == 0) {
        munmap(*arena, rh::arena::bytes);
        *arena = nullptr;
    }
    return 0;
}

#endif
#endif
