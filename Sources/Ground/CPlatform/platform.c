// System calls for Swift: the error queue of UDP sockets, passing descriptors, and starting processes.
// coterie_platform.h documents each function.
#define _GNU_SOURCE
#include "coterie_platform.h"
#include "child_hook.h"
#include "descriptors.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/errqueue.h>
#include <linux/magic.h>
#include <malloc.h>
#include <netinet/in.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <sys/wait.h>
#include <unistd.h>

int coterie_enable_error_queue(int fd, int family) {
    int on = 1;
    int status = family == AF_INET6 ? setsockopt(fd, IPPROTO_IPV6, IPV6_RECVERR, &on, sizeof on)
                                    : setsockopt(fd, IPPROTO_IP, IP_RECVERR, &on, sizeof on);
    return status == 0 ? 0 : -errno;
}

int coterie_take_refused(int fd, struct sockaddr_storage *peer) {
    char payload[64];
    _Alignas(struct cmsghdr) char control[512];
    struct iovec vector = {payload, sizeof payload};
    memset(peer, 0, sizeof *peer);
    struct msghdr message = {0};
    message.msg_name = peer;
    message.msg_namelen = sizeof *peer;
    message.msg_iov = &vector;
    message.msg_iovlen = 1;
    message.msg_control = control;
    message.msg_controllen = sizeof control;
    if (recvmsg(fd, &message, MSG_ERRQUEUE | MSG_DONTWAIT) < 0) return 0;
    for (struct cmsghdr *item = CMSG_FIRSTHDR(&message); item != NULL; item = CMSG_NXTHDR(&message, item)) {
        int is_v4 = item->cmsg_level == IPPROTO_IP && item->cmsg_type == IP_RECVERR;
        int is_v6 = item->cmsg_level == IPPROTO_IPV6 && item->cmsg_type == IPV6_RECVERR;
        if (!is_v4 && !is_v6) continue;
        struct sock_extended_err error;
        memcpy(&error, CMSG_DATA(item), sizeof error);
        return error.ee_errno == ECONNREFUSED ? 1 : 2;
    }
    return 2;
}

int coterie_peer_uid(int fd, uint32_t *uid) {
    struct ucred credentials;
    socklen_t size = sizeof credentials;
    if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &credentials, &size) != 0) return -errno;
    *uid = credentials.uid;
    return 0;
}

int coterie_original_destination(int fd, struct sockaddr_storage *address) {
    socklen_t size = sizeof *address;
    return getsockopt(fd, SOL_IP, 80 /* SO_ORIGINAL_DST */, address, &size) == 0 ? 0 : -errno;
}

#define DESCRIPTOR_LIMIT 32

ssize_t coterie_send_descriptors(int fd, const void *bytes, size_t size, const int *fds, int count) {
    if (count < 0 || count > DESCRIPTOR_LIMIT) return -EINVAL;
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int) * DESCRIPTOR_LIMIT)] = {0};
    struct iovec vector = {(void *)bytes, size};
    struct msghdr message = {0};
    message.msg_iov = &vector;
    message.msg_iovlen = 1;
    if (count > 0) {
        message.msg_control = control;
        message.msg_controllen = CMSG_SPACE(sizeof(int) * (size_t)count);
        struct cmsghdr *header = CMSG_FIRSTHDR(&message);
        header->cmsg_level = SOL_SOCKET;
        header->cmsg_type = SCM_RIGHTS;
        header->cmsg_len = CMSG_LEN(sizeof(int) * (size_t)count);
        memcpy(CMSG_DATA(header), fds, sizeof(int) * (size_t)count);
    }
    for (;;) {
        ssize_t sent = sendmsg(fd, &message, MSG_NOSIGNAL | MSG_DONTWAIT);
        if (sent >= 0) return sent;
        if (errno != EINTR) return -errno;
    }
}

ssize_t coterie_receive_descriptors(int fd, void *bytes, size_t size, int *fds, int capacity, int *count) {
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int) * DESCRIPTOR_LIMIT)];
    struct iovec vector = {bytes, size};
    struct msghdr message = {0};
    message.msg_iov = &vector;
    message.msg_iovlen = 1;
    message.msg_control = control;
    message.msg_controllen = sizeof control;
    *count = 0;
    ssize_t got;
    do got = recvmsg(fd, &message, MSG_CMSG_CLOEXEC | MSG_DONTWAIT);
    while (got < 0 && errno == EINTR);
    if (got < 0) return -errno;
    for (struct cmsghdr *item = CMSG_FIRSTHDR(&message); item != NULL; item = CMSG_NXTHDR(&message, item)) {
        if (item->cmsg_level != SOL_SOCKET || item->cmsg_type != SCM_RIGHTS) continue;
        size_t present = (item->cmsg_len - CMSG_LEN(0)) / sizeof(int);
        for (size_t i = 0; i < present; i++) {
            int descriptor;
            memcpy(&descriptor, CMSG_DATA(item) + i * sizeof(int), sizeof descriptor);
            if (*count < capacity)
                fds[(*count)++] = descriptor;
            else
                close(descriptor);
        }
    }
    return got;
}

void coterie_ignore_broken_pipes(void) {
    struct sigaction action;
    if (sigaction(SIGPIPE, NULL, &action) != 0 || action.sa_handler != SIG_DFL) return;
    action.sa_handler = SIG_IGN;
    sigaction(SIGPIPE, &action, NULL);
}

_Thread_local int (*coterie_child_hook)(void);

// Prepares the child between vfork and exec. The child shares the parent's memory here, so this function may only make
// system calls: no allocation, no locks.
static int spawn_child(const struct coterie_spawn *options, int *moved, pid_t parent) {
    if (options->new_session) {
        if (setsid() < 0) return errno;
    } else if (options->new_group && setpgid(0, 0) != 0) {
        return errno;
    }
    if (options->niceness > 0 && getpriority(PRIO_PROCESS, 0) < options->niceness
        && setpriority(PRIO_PROCESS, 0, options->niceness) != 0)
        return errno;
    // After exec this would be too late for the program's first children. Linux applies it to a vfork child alone.
    int score = options->killed_first ? open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC) : -1;
    if (score >= 0) {
        (void)!write(score, "1000", 4);
        close(score);
    }
    int refusal = coterie_child_hook ? coterie_child_hook() : 0;
    if (refusal != 0) return refusal;
    // First move all descriptors above the target numbers 0, 1, 2, …, and then assign those numbers. Otherwise an
    // assignment could overwrite a descriptor that is still needed. dup2 clears the close-on-exec flag.
    for (int i = 0; i < options->descriptor_count; i++) {
        moved[i] = -1;
        if (options->descriptors[i] < 0) {
            if (i > 2) continue;
            int null = open("/dev/null", O_RDWR | O_CLOEXEC);
            if (null < 0) return errno;
            moved[i] = fcntl(null, F_DUPFD_CLOEXEC, options->descriptor_count);
            close(null);
        } else {
            moved[i] = fcntl(options->descriptors[i], F_DUPFD_CLOEXEC, options->descriptor_count);
        }
        if (moved[i] < 0) return errno;
    }
    for (int i = 0; i < options->descriptor_count; i++) {
        if (moved[i] < 0) {
            close(i);
            continue;
        }
        if (dup2(moved[i], i) < 0) return errno;
    }
    // Mark all other descriptors close-on-exec, since this process may have inherited some from its own parent.
    close_from(options->descriptor_count, true);
    if (options->directory != NULL && chdir(options->directory) != 0) return errno;
    // Use the raw system calls. glibc's versions would change all threads of the parent, because the child
    // shares its memory.
    if (options->uid >= 0 || options->gid >= 0) {
        // The supplementary groups of root must not pass to another user. Without privileges this call fails with
        // EPERM, which is harmless if the user stays the same.
        int stays = options->uid < 0 || options->uid == (int64_t)geteuid();
        if (syscall(SYS_setgroups, 0, NULL) != 0 && !(errno == EPERM && stays)) return errno;
    }
    if (options->gid >= 0) {
        if (syscall(SYS_setresgid, options->gid, options->gid, options->gid) != 0) return errno;
    }
    if (options->uid >= 0 && syscall(SYS_setresuid, options->uid, options->uid, options->uid) != 0) return errno;
    if (options->death_signal != 0 && prctl(PR_SET_PDEATHSIG, options->death_signal) != 0) return errno;
    // If the parent died before prctl, the signal would never arrive.
    if (options->death_signal != 0 && getppid() != parent) return ESRCH;
    // Reset all signals to their default action, which an all-zero kernel structure means. Use the raw system call,
    // because glibc's sigaction refuses the two signals that glibc uses itself.
    static const unsigned long standard[8];
    for (int number = 1; number < 65; number++) syscall(SYS_rt_sigaction, number, standard, NULL, 8);
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    for (int resource = 0; resource < options->limit_count; resource++) {
        struct rlimit limit;
        if (getrlimit(resource, &limit) != 0) continue;
        limit.rlim_cur = options->limits[resource] < limit.rlim_max ? options->limits[resource] : limit.rlim_max;
        setrlimit(resource, &limit);
    }
    execvpe(options->path, options->arguments, options->environment);
    return errno;
}

int coterie_start_process(const struct coterie_spawn *options) {
    if (options->descriptor_count < 0 || options->descriptor_count > 64) return -EINVAL;
    int moved[64];
    volatile int failure = 0;
    // If SIGCHLD is ignored, the kernel discards the exit status of children. Some parents start their children that
    // way, so restore the default.
    struct sigaction child_action;
    if (sigaction(SIGCHLD, NULL, &child_action) == 0 &&
        (child_action.sa_handler == SIG_IGN || (child_action.sa_flags & SA_NOCLDWAIT))) {
        if (child_action.sa_handler == SIG_IGN) child_action.sa_handler = SIG_DFL;
        child_action.sa_flags &= ~SA_NOCLDWAIT;
        sigaction(SIGCHLD, &child_action, NULL);
    }
    sigset_t all, before;
    sigfillset(&all);
    // Block all signals: a handler of this process must not run in the child while both share the same memory.
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pid_t parent = getpid();
    pid_t pid = vfork();
    if (pid == 0) {
        failure = spawn_child(options, moved, parent);
        _exit(127);
    }
    int vfork_error = errno;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (pid < 0) return -vfork_error;
    if (failure != 0) {
        int status;
        while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {}
        return -failure;
    }
    return pid;
}

void coterie_reuse_large_buffers(void) {
    mallopt(M_MMAP_THRESHOLD, 8 << 20);
    mallopt(M_TRIM_THRESHOLD, 64 << 20);
}

void coterie_trim_heap(void) { malloc_trim(0); }

void coterie_widen_pipe(int descriptor) { fcntl(descriptor, F_SETPIPE_SZ, 1 << 20); }

int coterie_rename_unless_taken(const char *from, const char *to) {
    return renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE) == 0 ? 0 : -errno;
}

int coterie_exchange_files(const char *one, const char *other) {
    return renameat2(AT_FDCWD, one, AT_FDCWD, other, RENAME_EXCHANGE) == 0 ? 0 : -errno;
}

// The kernel refuses a read lease on a file that has a writer. NFS and SMB also refuse it without a delegation.
int coterie_has_writer(const char *path) {
    static const uint32_t cifs = 0xFF534D42, smb2 = 0xFE534D42;
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) return 0;
    struct statfs disk;
    int can_tell = fstatfs(fd, &disk) == 0 && disk.f_type != NFS_SUPER_MAGIC && (uint32_t)disk.f_type != cifs &&
                   (uint32_t)disk.f_type != smb2;
    // A writer that breaks the lease would send SIGIO, which ends the process. SIGURG is ignored.
    int has_writer = can_tell && fcntl(fd, F_SETSIG, SIGURG) == 0 && fcntl(fd, F_SETLEASE, F_RDLCK) < 0 && errno == EAGAIN;
    close(fd);
    return has_writer;
}

int coterie_accept(int listener) { return accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK); }

int coterie_pidfd(int pid) {
    long fd = syscall(SYS_pidfd_open, pid, 0);
    if (fd < 0) return -errno;
    fcntl((int)fd, F_SETFD, FD_CLOEXEC);
    return (int)fd;
}

void coterie_kill(int pidfd) { syscall(SYS_pidfd_send_signal, pidfd, SIGKILL, NULL, 0); }

int coterie_become_subreaper(void) { return prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0 ? 0 : -errno; }

int coterie_socket_pair(int *pair) {
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) != 0) return -errno;
    if (fcntl(pair[0], F_SETFL, O_NONBLOCK) != 0) {
        int why = errno;
        close(pair[0]);
        close(pair[1]);
        return -why;
    }
    return 0;
}

ssize_t coterie_write_durably(int descriptor, const void *bytes, size_t size, int64_t offset) {
    struct iovec piece = {(void *)bytes, size};
    return pwritev2(descriptor, &piece, 1, offset, RWF_DSYNC);
}

int coterie_pipe(int *pair) { return pipe2(pair, O_CLOEXEC); }

int coterie_memory_file(const char *name) { return memfd_create(name, MFD_CLOEXEC); }

int coterie_is_on_file_server(int fd) {
    struct statfs system;
    if (fstatfs(fd, &system) != 0) return 0;
    uint32_t kind = (uint32_t)system.f_type;
    return kind == NFS_SUPER_MAGIC || kind == CIFS_SUPER_MAGIC || kind == SMB2_SUPER_MAGIC;
}

void coterie_name_thread(unsigned long thread, const char *name) { pthread_setname_np((pthread_t)thread, name); }

__attribute__((weak)) const char *coterie_commit(void) { return ""; }

int coterie_open_terminal(const char *ptmx, int *pair, unsigned short rows, unsigned short columns) {
    int unlocked = 0;
    pair[0] = open(ptmx, O_RDWR | O_NOCTTY | O_CLOEXEC);
    if (pair[0] < 0) return -errno;
    pair[1] = ioctl(pair[0], TIOCSPTLCK, &unlocked) < 0 ? -1 : ioctl(pair[0], TIOCGPTPEER, O_RDWR | O_NOCTTY | O_CLOEXEC);
    if (pair[1] < 0) {
        int code = errno;
        close(pair[0]);
        return -code;
    }
    coterie_resize_terminal(pair[0], rows, columns);
    return 0;
}

void coterie_resize_terminal(int descriptor, unsigned short rows, unsigned short columns) {
    struct winsize size = {.ws_row = rows, .ws_col = columns};
    ioctl(descriptor, TIOCSWINSZ, &size);
}
