// Closes all descriptors from a number on, also where close_range() is missing: before Linux 5.9, for its flag before
// 5.11, and under seccomp filters that do not know it. coterie-init uses this too. It allocates nothing, so a child that
// shares its parent's memory may call it.
#ifndef COTERIE_DESCRIPTORS_H
#define COTERIE_DESCRIPTORS_H

#include <dirent.h>
#include <fcntl.h>
#include <linux/close_range.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

static inline void close_one(int fd, bool at_exec) { (void)(at_exec ? fcntl(fd, F_SETFD, FD_CLOEXEC) : close(fd)); }

// Returns false if /proc does not list the descriptors.
static inline bool close_listed(int first, bool at_exec) {
    int list = open("/proc/self/fd", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (list < 0) return false;
    _Alignas(struct dirent64) char entries[1024];
    long length;
    while ((length = syscall(SYS_getdents64, list, entries, sizeof entries)) > 0)
        for (long at = 0; at < length;) {
            const struct dirent64 *entry = (const struct dirent64 *)(entries + at);
            at += entry->d_reclen;
            if (entry->d_name[0] == '.') continue;
            int fd = 0;
            for (const char *digit = entry->d_name; *digit; digit++) fd = fd * 10 + (*digit - '0');
            if (fd >= first && fd != list) close_one(fd, at_exec);
        }
    close(list);
    return length == 0;
}

// With `at_exec`, the descriptors stay open until the process runs another program.
static inline void close_from(int first, bool at_exec) {
    if (syscall(SYS_close_range, first, ~0u, at_exec ? CLOSE_RANGE_CLOEXEC : 0) == 0 || close_listed(first, at_exec)) return;
    struct rlimit limit = {.rlim_max = 1 << 20};
    getrlimit(RLIMIT_NOFILE, &limit);
    for (rlim_t fd = (rlim_t)first; fd < limit.rlim_max && fd < INT32_MAX; fd++) close_one((int)fd, at_exec);
}

#endif
