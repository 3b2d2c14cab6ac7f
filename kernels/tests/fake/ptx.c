/* A driver and a compiler for a GPU that is none, for tests: its machine code is PTX, and the program that loads this interprets it.
 * `tests/src/interpreted/driver.rs` has the other side. */
#define _GNU_SOURCE
#include "cuda.c"

#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>

typedef struct { uint64_t from, to; int is_host; } Range;

/* What the program has for us. It says where by a variable. */
typedef struct {
    int (*compile)(const char* source, char** ptx, char** log);
    void* (*load)(const char* ptx);
    void (*unload)(void* module);
    uint64_t (*variable)(void* module, const char* name, size_t* bytes);
    int (*parameters)(void* module, const char* kernel);
    int (*run)(void* module, const char* kernel, unsigned blocks, unsigned threads, const uint64_t* arguments, const Range* ranges);
} Program;
static const Program* program(void) { return (const Program*)strtoull(getenv("FAKE_PTX"), NULL, 10); }

/* Memory that kernels may use. */
static Range ranges[8];
static int keep(uint64_t from, size_t bytes, int is_host) {
    for (int i = 0; i < 8; i++) {
        if (ranges[i].to != 0) continue;
        ranges[i] = (Range){from, from + bytes, is_host};
        return 0;
    }
    return 2;
}
static size_t forget(uint64_t from) {
    for (int i = 0; i < 8; i++) {
        if (ranges[i].to == 0 || ranges[i].from != from) continue;
        const size_t bytes = ranges[i].to - from;
        ranges[i] = (Range){0, 0, 0};
        return bytes;
    }
    return 0;
}

int cuCtxSetCurrent(void* context) { current = context; return 0; }
int cuMemAlloc_v2(uint64_t* address, size_t bytes) {
    size_t used = bytes;
    for (int i = 0; i < 8; i++) used += ranges[i].is_host ? 0 : ranges[i].to - ranges[i].from;
    if (used > (size_t)FREE_MIB << 20) return 2;
    void* memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (memory == MAP_FAILED) return 2;
    *address = (uint64_t)memory;
    return keep(*address, bytes, 0);
}
int cuMemFree_v2(uint64_t address) { return munmap((void*)address, forget(address)) == 0 ? 0 : 1; }
int cuMemsetD8Async(uint64_t address, unsigned char value, size_t bytes, void* stream) {
    (void)stream;
    /* Much of it was never touched, and is zero. */
    const size_t whole = value == 0 && address % 4096 == 0 ? bytes / 4096 * 4096 : 0;
    if (whole > 0 && madvise((void*)address, whole, MADV_DONTNEED) != 0) return 999;
    memset((char*)address + whole, value, bytes - whole);
    return 0;
}
int cuMemcpyDtoH_v2(void* to, uint64_t from, size_t bytes) { memcpy(to, (void*)from, bytes); return 0; }
int cuMemHostRegister_v2(void* base, size_t bytes, unsigned flags) { return flags == 3 ? keep((uint64_t)base, bytes, 1) : 1; }
int cuMemHostGetDevicePointer_v2(uint64_t* address, void* base, unsigned flags) { (void)flags; *address = (uint64_t)base; return 0; }
int cuMemHostUnregister(void* base) { return forget((uint64_t)base) > 0 ? 0 : 1; }

int cuModuleLoadData(void** module, const void* image) { *module = program()->load(image); return *module ? 0 : 200; }
int cuModuleUnload(void* module) { program()->unload(module); return 0; }
int cuModuleGetGlobal_v2(uint64_t* address, size_t* bytes, void* module, const char* name) {
    *address = program()->variable(module, name, bytes);
    return *address ? 0 : 500;
}
typedef struct { void* module; char name[64]; } Kernel;
int cuModuleGetFunction(void** handle, void* module, const char* name) {
    Kernel* kernel = calloc(1, sizeof *kernel);
    kernel->module = module;
    strncpy(kernel->name, name, sizeof kernel->name - 1);
    *handle = kernel;
    return 0;
}
int cuOccupancyMaxActiveBlocksPerMultiprocessor(int* blocks, void* kernel, int threads, size_t shared) {
    (void)kernel, (void)threads, (void)shared;
    *blocks = 1;
    return 0;
}

static struct { Kernel* kernel; unsigned blocks, threads; uint64_t arguments[5]; int started, done, result; pthread_t thread; } launched;
static void* run(void* nothing) {
    launched.result =
        program()->run(launched.kernel->module, launched.kernel->name, launched.blocks, launched.threads, launched.arguments, ranges);
    /* The limit is the real driver's, but in processor time, so that it does not depend on the machine's load. */
    struct timespec ran;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &ran);
    if (WATCHDOG && ran.tv_sec >= 7) {
        fputs("the watchdog has fired\n", stderr);
        launched.result = 702;
    }
    __atomic_store_n(&launched.done, 1, __ATOMIC_RELEASE);
    return nothing;
}
int cuStreamCreate(void** stream, unsigned flags) { *stream = &launched; return flags == 1 ? 0 : 1; }
int cuStreamSynchronize(void* stream) {
    (void)stream;
    if (!launched.started) return 0;
    launched.started = 0;
    pthread_join(launched.thread, NULL);
    return launched.result;
}
int cuStreamDestroy_v2(void* stream) { return cuStreamSynchronize(stream); }
int cuStreamQuery(void* stream) {
    (void)stream;
    if (!launched.started) return 0;
    return __atomic_load_n(&launched.done, __ATOMIC_ACQUIRE) ? launched.result : 600;
}
int cuLaunchCooperativeKernel(void* kernel, unsigned x, unsigned y, unsigned z, unsigned threads, unsigned by, unsigned bz,
                              unsigned shared, void* stream, void** arguments) {
    if (y != 1 || z != 1 || by != 1 || bz != 1 || threads == 0 || shared != 0) return 1;
    if (x > MULTIPROCESSORS) return 720;
    const int failed = cuStreamSynchronize(stream);
    if (failed) return failed;
    launched.kernel = kernel;
    launched.blocks = x;
    launched.threads = threads;
    const int count = program()->parameters(launched.kernel->module, launched.kernel->name);
    if (count > 5) return 1;
    for (int i = 0; i < count; i++) launched.arguments[i] = *(uint64_t*)arguments[i];
    launched.started = 1;
    launched.done = 0;
    return pthread_create(&launched.thread, NULL, run, NULL) == 0 ? 0 : 999;
}

static struct { char *source, *ptx, *log; } compiled;
int nvrtcVersion(int* major, int* minor) { *major = 12; *minor = 9; return 0; }
int nvrtcGetNumSupportedArchs(int* count) { *count = 1; return 0; }
int nvrtcGetSupportedArchs(int* to) { *to = 90; return 0; }
int nvrtcCreateProgram(void** made, const char* source, const char* name, int headers, const void* texts, const void* names) {
    (void)name, (void)texts, (void)names;
    compiled.source = strdup(source);
    compiled.ptx = NULL;
    *made = &compiled;
    return headers == 0 ? 0 : 3;
}
int nvrtcCompileProgram(void* of, int count, const char* const* options) {
    (void)of, (void)count, (void)options;
    return program()->compile(compiled.source, &compiled.ptx, &compiled.log);
}
int nvrtcGetProgramLogSize(void* of, size_t* bytes) { (void)of; *bytes = strlen(compiled.log) + 1; return 0; }
int nvrtcGetProgramLog(void* of, char* to) { (void)of; strcpy(to, compiled.log); return 0; }
int nvrtcGetCUBINSize(void* of, size_t* bytes) { (void)of; *bytes = strlen(compiled.ptx) + 1; return 0; }
int nvrtcGetCUBIN(void* of, char* to) { (void)of; strcpy(to, compiled.ptx); return 0; }
int nvrtcDestroyProgram(void** of) { *of = NULL; return 0; }
