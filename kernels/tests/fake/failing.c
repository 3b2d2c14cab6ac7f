/* One of the other fakes, in which one function fails. Compile it with the fake's SOURCE, the function's name as CALL, and that name
 * defined as `working`. */
#include SOURCE

#include <fcntl.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>

/* A word in the command line of the processes in which it fails. */
#ifndef ROLE
#define ROLE ""
#endif
/* Whether it never returns instead. */
#ifndef STUCK
#define STUCK 0
#endif

static int has_role(void) {
    char line[4096] = {0};
    const int file = open("/proc/self/cmdline", O_RDONLY);
    const ssize_t bytes = read(file, line, sizeof line - 1);
    close(file);
    for (ssize_t at = 0; at < bytes; at++) if (line[at] == 0) line[at] = ' ';
    return strstr(line, ROLE) != NULL;
}

/* No function has more arguments, and each of them fits into a word. */
typedef uintptr_t W;
typedef int Function(W, W, W, W, W, W, W, W, W, W);
Function failing __asm__(CALL);
int failing(W a, W b, W c, W d, W e, W f, W g, W h, W i, W j) {
    Function* volatile call = (Function*)working;
    if (!has_role()) return call(a, b, c, d, e, f, g, h, i, j);
    while (STUCK) pause();
    return 999;
}
