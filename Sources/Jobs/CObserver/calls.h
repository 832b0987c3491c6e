// The system calls at which an observed process stops, and what the filter tells the observer about it.
#ifndef COTERIE_CALLS_H
#define COTERIE_CALLS_H

#include <linux/audit.h>
#include <sys/syscall.h>

#include "coterie_observer.h"

#if defined(__x86_64__)
#define NATIVE_ARCHITECTURE AUDIT_ARCH_X86_64
#elif defined(__aarch64__)
#define NATIVE_ARCHITECTURE AUDIT_ARCH_AARCH64
#else
#error "the observer does not know this architecture"
#endif

// The filter's data. A process that had to give up new privileges for the filter could otherwise have gained them.
enum { IS_LASTING = 1, LOST_PRIVILEGES = 2 };

struct request {
    int pid, is_lasting;
};

// These uses depend on the call's further arguments.
enum { OPENS = 100, OPENS_WITH_STRUCTURE, RUNS, TRACES };

struct call {
    int number, use;
    // The positions of the arguments; -1 for none. The flags of an open follow its path.
    int folder, path;
};

// A call with two paths has two rows.
static const struct call calls[] = {
    {SYS_openat, OPENS, 0, 1}, {SYS_newfstatat, COTERIE_PROBE, 0, 1}, {SYS_statx, COTERIE_PROBE, 0, 1},
    {SYS_faccessat, COTERIE_PROBE, 0, 1}, {SYS_faccessat2, COTERIE_PROBE, 0, 1}, {SYS_openat2, OPENS_WITH_STRUCTURE, 0, 1},
    {SYS_getdents64, COTERIE_LIST, 0, -1}, {SYS_readlinkat, COTERIE_FOLLOW, 0, 1}, {SYS_chdir, COTERIE_PROBE, -1, 0},
    {SYS_execve, RUNS, -1, 0}, {SYS_execveat, RUNS, 0, 1}, {SYS_mkdirat, COTERIE_UPDATE, 0, 1},
    {SYS_unlinkat, COTERIE_UPDATE, 0, 1}, {SYS_mknodat, COTERIE_UPDATE, 0, 1}, {SYS_symlinkat, COTERIE_UPDATE, 1, 2},
    {SYS_linkat, COTERIE_READ, 0, 1}, {SYS_linkat, COTERIE_UPDATE, 2, 3}, {SYS_truncate, COTERIE_WRITE, -1, 0},
    {SYS_renameat, COTERIE_UPDATE, 0, 1}, {SYS_renameat, COTERIE_UPDATE, 2, 3}, {SYS_renameat2, COTERIE_UPDATE, 0, 1},
    {SYS_renameat2, COTERIE_UPDATE, 2, 3}, {SYS_ptrace, TRACES, -1, -1}, {SYS_io_uring_setup, COTERIE_BLIND, -1, -1},
#ifdef __x86_64__
    {SYS_open, OPENS, -1, 0}, {SYS_stat, COTERIE_PROBE, -1, 0}, {SYS_lstat, COTERIE_PROBE, -1, 0},
    {SYS_access, COTERIE_PROBE, -1, 0}, {SYS_getdents, COTERIE_LIST, 0, -1}, {SYS_readlink, COTERIE_FOLLOW, -1, 0},
    {SYS_creat, COTERIE_WRITE, -1, 0}, {SYS_mkdir, COTERIE_UPDATE, -1, 0}, {SYS_rmdir, COTERIE_UPDATE, -1, 0},
    {SYS_unlink, COTERIE_UPDATE, -1, 0}, {SYS_symlink, COTERIE_UPDATE, -1, 1}, {SYS_link, COTERIE_READ, -1, 0},
    {SYS_link, COTERIE_UPDATE, -1, 1}, {SYS_rename, COTERIE_UPDATE, -1, 0}, {SYS_rename, COTERIE_UPDATE, -1, 1},
#endif
};
#define CALL_COUNT (sizeof calls / sizeof *calls)

#endif
