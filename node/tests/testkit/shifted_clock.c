/* Preloaded, this adds CLOCK_SHIFT_S seconds to the wall clock of a process and its children. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static long shift_s;

__attribute__((constructor)) static void read_shift(void) { shift_s = atol(getenv("CLOCK_SHIFT_S")); }

int clock_gettime(clockid_t clock, struct timespec* now) {
    const int status = (int)syscall(SYS_clock_gettime, clock, now);
    if (status == 0 && clock == CLOCK_REALTIME) now->tv_sec += shift_s;
    return status;
}
