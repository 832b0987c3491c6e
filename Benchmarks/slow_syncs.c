// A library for LD_PRELOAD that makes every sync take SYNC_MICROSECONDS longer. Unlike strace, it slows no other call.
// Build: cc -O2 -Wall -shared -fPIC -DSYNC_MICROSECONDS=5000 -o slow_syncs.so slow_syncs.c
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static void wait_for_disk(void) {
    struct timespec left = {SYNC_MICROSECONDS / 1000000, SYNC_MICROSECONDS % 1000000 * 1000};
    while (nanosleep(&left, &left) < 0 && errno == EINTR) {}
}

#define ORIGINAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

int fsync(int descriptor) {
    wait_for_disk();
    return ORIGINAL(fsync)(descriptor);
}

int fdatasync(int descriptor) {
    wait_for_disk();
    return ORIGINAL(fdatasync)(descriptor);
}

ssize_t pwritev2(int descriptor, const struct iovec *pieces, int count, off_t offset, int flags) {
    if (flags & (RWF_DSYNC | RWF_SYNC)) wait_for_disk();
    return ORIGINAL(pwritev2)(descriptor, pieces, count, offset, flags);
}
