// The observer of coterie_observer.h. It writes each event before the process continues, so the file has all the events
// that have led to any output. If it ends, the kernel kills the observed processes, whose system calls would fail.
#define _GNU_SOURCE
#include "calls.h"

#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <search.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { SOCKET = 3, EVENTS = 4, PATH_LIMIT = 1000000, INTERPRETER_LIMIT = 4 };

// The events so far, of the present command and of lasting processes.
static struct {
    void *tree;
    int count;
} seen[2];

// The new command, until it runs its program. The leaf is suspended for that long, and could not end it.
static pid_t starting;

static int compare(const void *a, const void *b) { return strcmp(a, b); }

static bool is_new(bool is_lasting, int access, const char *path) {
    char *key;
    if (asprintf(&key, "%c%s", 'a' + access, path) < 0) _exit(1);
    char **found = tsearch(key, &seen[is_lasting].tree, compare);
    if (!found) _exit(1);
    if (*found == key) return ++seen[is_lasting].count;
    free(key);
    return false;
}

static ssize_t read_link(const char *link, char *target) {
    ssize_t size = readlink(link, target, PATH_MAX - 1);
    target[size < 0 ? 0 : size] = 0;
    return size;
}

static void note(bool is_lasting, int access, const char *path) {
    if (seen[is_lasting].count >= PATH_LIMIT) access = COTERIE_OVERFLOW, path = "";
    if (!is_new(is_lasting, access, path)) return;
    struct coterie_event event = {.path_bytes = (uint16_t)strlen(path), .access = (uint8_t)access, .is_lasting = is_lasting};
    char link[32], real[PATH_MAX] = "";
    struct stat status;
    int file = open(path, O_PATH | (access == COTERIE_FOLLOW ? O_NOFOLLOW : 0));
    if (file >= 0 && fstat(file, &status) == 0) {
        event.size = status.st_size;
        event.modified = status.st_mtim.tv_sec * 1000000000 + status.st_mtim.tv_nsec;
        event.changed = status.st_ctim.tv_sec * 1000000000 + status.st_ctim.tv_nsec;
        event.inode = status.st_ino;
        event.mode = status.st_mode;
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        if (read_link(link, real) > 0 && strcmp(real, path) != 0) event.real_bytes = (uint16_t)strlen(real);
    }
    if (file >= 0) close(file);
    struct iovec parts[] = {{&event, sizeof event}, {(void *)path, event.path_bytes}, {real, event.real_bytes}};
    if (writev(EVENTS, parts, 3) != (ssize_t)(sizeof event + event.path_bytes + event.real_bytes)) _exit(1);
}

// Reads up to the end of a page at a time, because the next page may not exist.
static bool read_text(pid_t pid, uint64_t address, char *text) {
    for (size_t have = 0; have < PATH_MAX;) {
        size_t wanted = 4096 - (address + have) % 4096;
        if (wanted > PATH_MAX - have) wanted = PATH_MAX - have;
        ssize_t got = process_vm_readv(pid, &(struct iovec){text + have, wanted}, 1, &(struct iovec){(void *)(address + have), wanted}, 1, 0);
        if (got <= 0) return false;
        if (memchr(text + have, 0, (size_t)got)) return true;
        have += (size_t)got;
    }
    errno = ENAMETOOLONG;
    return false;
}

// `path` has room for two paths. Returns false if the folder is no directory with a name.
static bool make_absolute(pid_t pid, int folder, const char *name, char *path) {
    if (name[0] == '/') return strcpy(path, name);
    char link[64];
    if (folder == AT_FDCWD) snprintf(link, sizeof link, "/proc/%d/cwd", pid);
    else snprintf(link, sizeof link, "/proc/%d/fd/%d", pid, folder);
    ssize_t size = read_link(link, path);
    if (size <= 0 || path[0] != '/') return false;
    if (name[0]) sprintf(path + size, "%s%s", size > 1 ? "/" : "", name);
    return true;
}

// These paths would mean the observer's own descriptors and directories.
static bool is_of_process(const char *path) {
    return strncmp(path, "/proc/", 6) == 0 || strncmp(path, "/dev/fd/", 8) == 0 || strncmp(path, "/dev/std", 8) == 0;
}

static bool gains_rights(const char *path) {
    struct stat status;
    if (stat(path, &status) != 0 || !S_ISREG(status.st_mode)) return false;
    return (status.st_mode & S_ISUID && status.st_uid != geteuid()) || (status.st_mode & S_ISGID && status.st_gid != getegid())
        || getxattr(path, "security.capability", NULL, 0) > 0;
}

// The kernel opens a script's interpreter without a system call. The filter does not see the calls of a 32-bit program.
static void note_program(pid_t pid, bool is_lasting, const char *path, int depth) {
    note(is_lasting, COTERIE_READ, path);
    struct stat status;
    char head[256] = "", interpreter[2 * PATH_MAX];
    int file = stat(path, &status) == 0 && S_ISREG(status.st_mode) ? open(path, O_RDONLY | O_NONBLOCK) : -1;
    if (file < 0) return;
    (void)!read(file, head, sizeof head - 1);
    close(file);
    if (memcmp(head, ELFMAG, SELFMAG) == 0 && head[EI_CLASS] != ELFCLASS64) note(is_lasting, COTERIE_BLIND, "");
    const char *name = strncmp(head, "#!", 2) == 0 ? strtok(head + 2, " \t\n") : NULL;
    if (name && depth < INTERPRETER_LIMIT && make_absolute(pid, AT_FDCWD, name, interpreter)) note_program(pid, is_lasting, interpreter, depth + 1);
}

static int access_of_open(uint64_t flags) {
    if (flags & (O_PATH | O_DIRECTORY)) return COTERIE_PROBE;
    if ((flags & O_ACCMODE) == O_WRONLY || flags & O_TRUNC) return COTERIE_WRITE;
    return (flags & O_ACCMODE) == O_RDWR || flags & O_CREAT ? COTERIE_UPDATE : COTERIE_READ;
}

// Returns a conflict, or 0.
static int examine(pid_t pid, const struct call *call, const uint64_t *arguments, unsigned data) {
    bool is_lasting = data & IS_LASTING;
    char name[PATH_MAX] = "", path[2 * PATH_MAX];
    if (call->use == TRACES) return COTERIE_TRACES;
    if (call->use == COTERIE_BLIND) return note(is_lasting, COTERIE_BLIND, ""), 0;
    errno = 0;
    if ((call->path >= 0 && !read_text(pid, arguments[call->path], name))
        || !make_absolute(pid, call->folder < 0 ? AT_FDCWD : (int)arguments[call->folder], name, path)) {
        // A process that guards secrets may forbid others to read its memory.
        if (errno == EPERM || errno == EACCES) note(is_lasting, COTERIE_BLIND, "");
        return 0;
    }
    if (is_of_process(path)) return 0;
    if (call->use == RUNS) {
        if (data & LOST_PRIVILEGES && gains_rights(path)) return COTERIE_GAINS_RIGHTS;
        return note_program(pid, is_lasting, path, 0), 0;
    }
    if (call->use != OPENS && call->use != OPENS_WITH_STRUCTURE) return note(is_lasting, call->use, path), 0;
    uint64_t flags = arguments[call->path + 1];
    if (call->use == OPENS_WITH_STRUCTURE
        && process_vm_readv(pid, &(struct iovec){&flags, sizeof flags}, 1, &(struct iovec){(void *)flags, sizeof flags}, 1, 0) < 0)
        return 0;
    // These sanitizers trace their own process at its end, when all its work would be lost.
    const char *last = strrchr(path, '/') + 1;
    if (strncmp(last, "libasan.so.", 11) == 0 || strncmp(last, "liblsan.so.", 11) == 0) return COTERIE_TRACES;
    int access = access_of_open(flags);
    note(is_lasting, access, path);
    if (access == COTERIE_UPDATE) note(is_lasting, COTERIE_READ, path);
    return 0;
}

static int examine_stop(pid_t pid) {
    struct __ptrace_syscall_info info;
    if (ptrace(PTRACE_GET_SYSCALL_INFO, pid, sizeof info, &info) < 0 || info.op != PTRACE_SYSCALL_INFO_SECCOMP) return 0;
    int conflict = info.seccomp.nr == SYS_clone ? COTERIE_TRACES : 0;
    for (size_t i = 0; i < CALL_COUNT && !conflict; i++)
        if ((uint64_t)calls[i].number == info.seccomp.nr) conflict = examine(pid, &calls[i], info.seccomp.args, info.seccomp.ret_data);
    return conflict;
}

static void resume(pid_t pid, int status) {
    int event = status >> 16, number = WSTOPSIG(status), conflict = event == PTRACE_EVENT_SECCOMP ? examine_stop(pid) : 0;
    if (conflict) dprintf(STDOUT_FILENO, "%d %d\n", conflict, pid);
    if (conflict && pid == starting) kill(pid, SIGKILL);
    if (conflict) return;
    if (event == PTRACE_EVENT_EXEC && pid == starting) starting = 0;
    // A process that a signal has stopped stays so until SIGCONT.
    if (event == PTRACE_EVENT_STOP && number != SIGTRAP) ptrace(PTRACE_LISTEN, pid, 0, 0);
    else ptrace(PTRACE_CONT, pid, 0, (long)(event == 0 ? number : 0));
}

static void take_process(void) {
    struct request request;
    if (recv(SOCKET, &request, sizeof request, 0) != sizeof request) _exit(0);
    if (!request.is_lasting) {
        tdestroy(seen[0].tree, free);
        seen[0].tree = NULL;
        seen[0].count = 0;
    }
    long options = PTRACE_O_TRACESECCOMP | PTRACE_O_TRACEFORK | PTRACE_O_TRACEVFORK | PTRACE_O_TRACECLONE | PTRACE_O_TRACEEXEC
        | PTRACE_O_EXITKILL;
    starting = request.pid;
    int answer[2] = {request.pid, 0};
    if (ptrace(PTRACE_SEIZE, request.pid, 0, options) < 0) answer[1] = errno;
    send(SOCKET, answer, sizeof answer, MSG_NOSIGNAL);
}

// Runs before main, so that the observer has none of the program's threads and handlers.
__attribute__((constructor)) static void observe_if_named(int count, char **words) {
    if (count != 1 || strcmp(words[0], COTERIE_OBSERVER_NAME) != 0) return;
    prctl(PR_SET_NAME, "observer", 0, 0, 0);
    // A host's shutdown signals every process, and the commands must still be able to save their work.
    sigset_t blocked, children;
    sigfillset(&blocked);
    sigprocmask(SIG_SETMASK, &blocked, NULL);
    sigemptyset(&children);
    sigaddset(&children, SIGCHLD);
    struct pollfd sources[] = {{signalfd(-1, &children, 0), POLLIN, 0}, {SOCKET, POLLIN, 0}};
    while (sources[0].fd >= 0) {
        if (poll(sources, 2, -1) < 0) continue;
        if (sources[1].revents) take_process();
        if (!sources[0].revents) continue;
        struct signalfd_siginfo ignored;
        (void)!read(sources[0].fd, &ignored, sizeof ignored);
        // A busy daemon must not keep a new command waiting.
        int status, turns = 0;
        for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG | __WALL)) > 0;) {
            if (WIFSTOPPED(status)) resume(pid, status);
            if (++turns % 64 == 0 && poll(&sources[1], 1, 0) > 0) take_process();
        }
    }
    _exit(1);
}
