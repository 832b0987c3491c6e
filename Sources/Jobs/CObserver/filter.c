// The leaf's side of coterie_observer.h: hands a new process to the observer, and installs the filter in it.
#define _GNU_SOURCE
#include "../../Ground/CPlatform/child_hook.h"
#include "calls.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

static int observer_socket = -1, observer_pid, is_lasting;

int coterie_observer_socket(int *pair) { return socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) == 0 ? 0 : -errno; }

void coterie_forget_events(int file, int64_t bytes) { fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 0, bytes); }

#define LOAD(field) (struct sock_filter) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN(value) (struct sock_filter) BPF_STMT(BPF_RET | BPF_K, value)
#define JUMP(test, value, yes, no) (struct sock_filter) BPF_JUMP(BPF_JMP | test | BPF_K, value, yes, no)

static int install_filter(unsigned data) {
    const struct sock_filter allow = RETURN(SECCOMP_RET_ALLOW), trace = RETURN(SECCOMP_RET_TRACE | data);
    // fstat() is one of the first two with an empty path. LeakSanitizer clones a task that escapes every tracer.
    const struct {
        unsigned number, argument, flag;
        struct sock_filter with, without;
    } conditions[] = {{SYS_newfstatat, 3, AT_EMPTY_PATH, allow, trace}, {SYS_statx, 2, AT_EMPTY_PATH, allow, trace},
                      {SYS_clone, 0, CLONE_UNTRACED, trace, allow}};
    struct sock_filter steps[2 * CALL_COUNT + 32];
    unsigned short count = 0;
    steps[count++] = LOAD(arch);
    steps[count++] = JUMP(BPF_JEQ, NATIVE_ARCHITECTURE, 1, 0);
    steps[count++] = allow;
    steps[count++] = LOAD(nr);
    for (size_t i = 0; i < sizeof conditions / sizeof *conditions; i++) {
        steps[count++] = JUMP(BPF_JEQ, conditions[i].number, 0, 4);
        steps[count] = LOAD(args);
        steps[count++].k += 8 * conditions[i].argument;
        steps[count++] = JUMP(BPF_JSET, conditions[i].flag, 0, 1);
        steps[count++] = conditions[i].with;
        steps[count++] = conditions[i].without;
    }
    for (size_t i = 0; i < CALL_COUNT; i++) {
        steps[count++] = JUMP(BPF_JEQ, (unsigned)calls[i].number, 0, 1);
        steps[count++] = trace;
    }
    steps[count++] = allow;
    // Without the flag, older kernels turn off a speculation of the CPU, which slows down computing.
    struct sock_fprog filter = {count, steps};
    return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_SPEC_ALLOW, &filter) == 0 ? 0 : errno;
}

static int enter_observation(void) {
    // Under Yama, only an ancestor may trace a process without this.
    prctl(PR_SET_PTRACER, observer_pid, 0, 0, 0);
    struct request request = {(int)syscall(SYS_getpid), is_lasting};
    if (send(observer_socket, &request, sizeof request, MSG_NOSIGNAL) < 0) return errno;
    // An earlier child may have been killed before it took its answer.
    int answer[2] = {0, 0};
    while (answer[0] != request.pid) {
        ssize_t got = recv(observer_socket, answer, sizeof answer, 0);
        if (got == 0 || (got < 0 && errno != EINTR)) return ESRCH;
    }
    if (answer[1] != 0) return answer[1];
    unsigned data = is_lasting ? IS_LASTING : 0;
    int failure = install_filter(data);
    if (failure != EACCES) return failure;
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 ? install_filter(data | LOST_PRIVILEGES) : errno;
}

void coterie_observe_children(int are_lasting) {
    is_lasting = are_lasting;
    coterie_child_hook = enter_observation;
}

void coterie_stop_observing(void) { coterie_child_hook = NULL; }

int coterie_observer_try(int socket, int pid) {
    observer_socket = socket;
    observer_pid = pid;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pid_t child = vfork();
    if (child == 0) _exit(enter_observation());
    int status = 0, failure = errno;
    while (child > 0 && waitpid(child, &status, 0) < 0 && errno == EINTR) {}
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return child < 0 ? failure : WIFEXITED(status) ? WEXITSTATUS(status) : EPERM;
}
