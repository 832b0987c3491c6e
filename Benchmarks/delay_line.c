// Passes Ethernet frames between two new TAP devices, each after a delay. It stands in for netem, which not every kernel has.
// Build: cc -O2 -Wall -o delay_line delay_line.c
//
//   delay_line MICROSECONDS DEVICE DEVICE
//
// Prints a line when the devices exist. They go with the process.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 4096, FRAME_LIMIT = 2048, NANOSECONDS = 1000000000 };

// All frames wait equally long, so one ring keeps them in the order in which they are due.
static struct {
    int64_t due;
    int target;
    ssize_t size;
    char bytes[FRAME_LIMIT];
} ring[SLOTS];

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (int64_t)time.tv_sec * NANOSECONDS + time.tv_nsec;
}

static int create_device(const char *name) {
    struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", name);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) < 0) err(1, "cannot create %s", name);
    return device;
}

int main(int count, char **words) {
    if (count != 4) errx(2, "usage: delay_line MICROSECONDS DEVICE DEVICE");
    int64_t delay = atoll(words[1]) * 1000;
    struct pollfd ends[2] = {{create_device(words[2]), POLLIN, 0}, {create_device(words[3]), POLLIN, 0}};
    prctl(PR_SET_TIMERSLACK, 1);
    puts("ready");
    fflush(stdout);

    for (uint64_t taken = 0, passed = 0;;) {
        for (; passed < taken && ring[passed % SLOTS].due <= now(); passed++) {
            // A device that is down drops the frame, as an unplugged cable would.
            if (write(ring[passed % SLOTS].target, ring[passed % SLOTS].bytes, ring[passed % SLOTS].size) < 0) continue;
        }
        int64_t wait = passed < taken ? ring[passed % SLOTS].due - now() : NANOSECONDS;
        struct timespec timeout = {wait > 0 ? wait / NANOSECONDS : 0, wait > 0 ? wait % NANOSECONDS : 0};
        ppoll(ends, taken - passed < SLOTS ? 2 : 0, &timeout, NULL);
        for (int end = 0; end < 2; end++) {
            for (; ends[end].revents && taken - passed < SLOTS; taken++) {
                ssize_t size = read(ends[end].fd, ring[taken % SLOTS].bytes, FRAME_LIMIT);
                if (size <= 0) break;
                ring[taken % SLOTS].size = size;
                ring[taken % SLOTS].due = now() + delay;
                ring[taken % SLOTS].target = ends[1 - end].fd;
            }
        }
    }
}
