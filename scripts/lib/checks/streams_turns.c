// Preloaded into an agent, appends to the file $TURNS the CPU milliseconds of each long turn of its main loop. The
// agent's own metric has the elapsed time, which on a busy machine is mostly that of other processes.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int turns;
static double previous;

__attribute__((constructor)) static void begin(void) {
    turns = open(getenv("TURNS"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    // A launcher such as nsenter must pass the library on.
    if (strcmp(program_invocation_short_name, "coterie") == 0) unsetenv("LD_PRELOAD");
}

int epoll_pwait(int poller, struct epoll_event *events, int count, int timeout, const sigset_t *mask) {
    if (gettid() == getpid()) {
        struct timespec time;
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
        double now = time.tv_sec * 1e3 + time.tv_nsec / 1e6;
        if (now - previous > 1) dprintf(turns, "%.1f\n", now - previous);
        previous = now;
    }
    return syscall(SYS_epoll_pwait, poller, events, count, timeout, mask, 8);
}

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout) {
    return epoll_pwait(poller, events, count, timeout, NULL);
}
