// The machine's primitives that the device runtime uses: threads, barriers, votes, atomics with their scopes, 16-byte accesses,
// time. On a GPU, each is an instruction. On a host, `emulated.cuh` implements the same names with threads and fibers.
//
// Every collective (`sync_block`, `sync_warp`, `ballot`, `match`, `shuffle`) is called by all threads of its block or
// warp, converged. That is a rule of this runtime, stricter than the hardware's.
//
// Scopes: `_gpu` between blocks of one device, in device memory; `_sys` between the device and the host, in the
// segment. Shared memory is a block's own.
#ifndef RH_MACHINE
#define RH_MACHINE

namespace rh {

// 16 bytes that are loaded and stored at once.
struct alignas(16) Flit {
    u32 word[4];
};
static_assert(sizeof(Flit) == 16, "a flit is one access");

static constexpr u32 warp_threads = shape::threads < 32 ? shape::threads : 32;
static constexpr u32 warps = shape::threads / warp_threads;
static constexpr u32 warp_mask = warp_threads == 32 ? 0xffffffffu : (1u << warp_threads) - 1u;
static_assert(shape::threads == warps * warp_threads, "a block is whole warps, or part of one");

// A block that has found nothing for this many rounds sleeps between them.
static constexpr u32 rest_after = 64;

#ifdef __CUDACC__

#define RH_SHARED __shared__

RH_FN u32 block_index() { return blockIdx.x; }
RH_FN u32 thread_index() { return threadIdx.x; }
RH_FN void sync_block() { __syncthreads(); }
// Does the same when threads of one warp reach it at different places in the code. It pairs only with itself.
RH_FN void sync_apart() { asm volatile("barrier.sync 1;" ::: "memory"); }
RH_FN void sync_warp() { __syncwarp(warp_mask); }
RH_FN u32 ballot(bool vote) { return __ballot_sync(warp_mask, vote); }
RH_FN u32 shuffle(u32 value, u32 warp_lane) { return __shfl_sync(warp_mask, value, (int)warp_lane); }
// Returns the threads that have the same value as this thread.
RH_FN u32 match(u32 value) { return __match_any_sync(warp_mask, value); }
RH_FN u32 ones(u32 bits) { return (u32)__popc((int)bits); }
// Returns the position of the lowest set bit. At least one must be set.
RH_FN u32 lowest(u32 bits) { return (u32)__ffs((int)bits) - 1u; }
// Returns the number of bits up to the highest set one.
RH_FN u32 bits_of(u64 value) { return 64u - (u32)__clzll((long long)value); }

RH_FN u64 nanoseconds() {
    u64 now;
    asm volatile("mov.u64 %0, %%globaltimer;" : "=l"(now));
    return now;
}
RH_FN void pause(u32 ns) { __nanosleep(ns); }
// Sleeps between two passes of the control block, which only reports for monitoring and supervision.
RH_FN void rest_between_passes() { __nanosleep(20000); }
// Backs off after `rounds` idle rounds. All threads of a warp call it.
RH_FN void rest(u32 rounds) {
    if (rounds >= rest_after) __nanosleep(rounds < 4096 ? 100 : 1000);
}

#define RH_LOADS(SUFFIX, SCOPE)                                                                                    \
    RH_FN u64 load_relaxed_##SUFFIX(const u64* at) {                                                               \
        u64 value;                                                                                                 \
        asm volatile("ld.relaxed." SCOPE ".global.u64 %0, [%1];" : "=l"(value) : "l"(at) : "memory");              \
        return value;                                                                                              \
    }                                                                                                              \
    RH_FN u32 load_relaxed_##SUFFIX(const u32* at) {                                                               \
        u32 value;                                                                                                 \
        asm volatile("ld.relaxed." SCOPE ".global.u32 %0, [%1];" : "=r"(value) : "l"(at) : "memory");              \
        return value;                                                                                              \
    }                                                                                                              \
    RH_FN u64 load_acquire_##SUFFIX(const u64* at) {                                                               \
        u64 value;                                                                                                 \
        asm volatile("ld.acquire." SCOPE ".global.u64 %0, [%1];" : "=l"(value) : "l"(at) : "memory");              \
        return value;                                                                                              \
    }                                                                                                              \
    RH_FN u32 load_acquire_##SUFFIX(const u32* at) {                                                               \
        u32 value;                                                                                                 \
        asm volatile("ld.acquire." SCOPE ".global.u32 %0, [%1];" : "=r"(value) : "l"(at) : "memory");              \
        return value;                                                                                              \
    }                                                                                                              \
    RH_FN void store_relaxed_##SUFFIX(u64* at, u64 value) {                                                        \
        asm volatile("st.relaxed." SCOPE ".global.u64 [%0], %1;" ::"l"(at), "l"(value) : "memory");                \
    }                                                                                                              \
    RH_FN void store_relaxed_##SUFFIX(u32* at, u32 value) {                                                        \
        asm volatile("st.relaxed." SCOPE ".global.u32 [%0], %1;" ::"l"(at), "r"(value) : "memory");                \
    }                                                                                                              \
    RH_FN void store_release_##SUFFIX(u64* at, u64 value) {                                                        \
        asm volatile("st.release." SCOPE ".global.u64 [%0], %1;" ::"l"(at), "l"(value) : "memory");                \
    }                                                                                                              \
    RH_FN void store_release_##SUFFIX(u32* at, u32 value) {                                                        \
        asm volatile("st.release." SCOPE ".global.u32 [%0], %1;" ::"l"(at), "r"(value) : "memory");                \
    }                                                                                                              \
    RH_FN Flit load_flit_##SUFFIX(const Flit* at) {                                                                \
        Flit flit;                                                                                                 \
        asm volatile("{ .reg .b128 flit; .reg .b64 low, high; ld.relaxed." SCOPE ".global.b128 flit, [%4];"        \
                     " mov.b128 {low, high}, flit; mov.b64 {%0, %1}, low; mov.b64 {%2, %3}, high; }"               \
                     : "=r"(flit.word[0]), "=r"(flit.word[1]), "=r"(flit.word[2]), "=r"(flit.word[3])              \
                     : "l"(at)                                                                                     \
                     : "memory");                                                                                  \
        return flit;                                                                                               \
    }                                                                                                              \
    RH_FN void store_flit_##SUFFIX(Flit* at, const Flit& flit) {                                                   \
        asm volatile("{ .reg .b128 flit; .reg .b64 low, high; mov.b64 low, {%1, %2}; mov.b64 high, {%3, %4};"      \
                     " mov.b128 flit, {low, high}; st.relaxed." SCOPE ".global.b128 [%0], flit; }"                 \
                     ::"l"(at), "r"(flit.word[0]), "r"(flit.word[1]), "r"(flit.word[2]), "r"(flit.word[3])         \
                     : "memory");                                                                                  \
    }
RH_LOADS(gpu, "gpu")
RH_LOADS(sys, "sys")
#undef RH_LOADS

RH_FN u64 fetch_add_relaxed_gpu(u64* at, u64 value) {
    u64 old;
    asm volatile("atom.relaxed.gpu.global.add.u64 %0, [%1], %2;" : "=l"(old) : "l"(at), "l"(value) : "memory");
    return old;
}
// These are reductions, which return nothing. The next call would wait for an atomic's result even if it is unused.
RH_FN void max_relaxed_gpu(u64* at, u64 value) {
    asm volatile("red.relaxed.gpu.global.max.u64 [%0], %1;" ::"l"(at), "l"(value) : "memory");
}
RH_FN void add_release_gpu(u32* at, u32 value) {
    asm volatile("red.release.gpu.global.add.u32 [%0], %1;" ::"l"(at), "r"(value) : "memory");
}
RH_FN void add_relaxed_gpu(u64* at, u64 value) {
    asm volatile("red.relaxed.gpu.global.add.u64 [%0], %1;" ::"l"(at), "l"(value) : "memory");
}
RH_FN void add_relaxed_gpu(u32* at, u32 value) {
    asm volatile("red.relaxed.gpu.global.add.u32 [%0], %1;" ::"l"(at), "r"(value) : "memory");
}
RH_FN void fence_gpu() { asm volatile("fence.acq_rel.gpu;" ::: "memory"); }
RH_FN void fence_sys() { asm volatile("fence.acq_rel.sys;" ::: "memory"); }
RH_FN u32 compare_swap_acquire_gpu(u32* at, u32 expected, u32 desired) {
    u32 old;
    asm volatile("atom.acquire.gpu.global.cas.b32 %0, [%1], %2, %3;"
                 : "=r"(old)
                 : "l"(at), "r"(expected), "r"(desired)
                 : "memory");
    return old;
}

// Atomics in shared memory, between the threads of a block.
RH_FN u32 load_shared(const u32* at) { return *static_cast<const volatile u32*>(at); }
RH_FN u32 compare_swap_shared(u32* at, u32 expected, u32 desired) { return atomicCAS(at, expected, desired); }
RH_FN u32 add_shared(u32* at, u32 value) { return atomicAdd(at, value); }
RH_FN u64 add_shared(u64* at, u64 value) { return atomicAdd(at, value); }
RH_FN u32 max_shared(u32* at, u32 value) { return atomicMax(at, value); }
RH_FN u64 max_shared(u64* at, u64 value) { return atomicMax(at, value); }
RH_FN u32 exchange_shared(u32* at, u32 value) { return atomicExch(at, value); }
// Exchanges a word of device memory between the threads of a block. A thread that gets the value also sees the stores before it.
RH_FN u32 exchange_block(u32* at, u32 value) {
    u32 old;
    asm volatile("atom.acq_rel.cta.global.exch.b32 %0, [%1], %2;" : "=r"(old) : "l"(at), "r"(value) : "memory");
    return old;
}

#endif

}  // namespace rh
#endif
