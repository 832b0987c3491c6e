// Reports which paths a command and its descendants use. A seccomp filter stops them at each system call that takes a
// path, and a separate process, the *observer*, traces them and writes down the path.
//
// seccomp's user notification would need no tracer, but a signal interrupts the wait for it, so that an open() fails with
// EINTR. A preloaded library would miss static programs, and fanotify needs root and misses the files that are absent.
#ifndef COTERIE_OBSERVER_H
#define COTERIE_OBSERVER_H

#include <stdint.h>

/// This program becomes the observer if it is started under this name. Descriptor 3 is then its end of the socket, and 4 the
/// file of events.
#define COTERIE_OBSERVER_NAME "coterie-observer"

enum coterie_access {
    COTERIE_PROBE,   // asks whether the path exists, and what it is
    COTERIE_READ,    // opens or runs it
    COTERIE_LIST,
    COTERIE_FOLLOW,  // reads it as a symbolic link
    COTERIE_UPDATE,  // may change it
    COTERIE_WRITE,   // writes it without reading it
    COTERIE_BLIND,   // no path: the process uses files in a way that cannot be seen
    COTERIE_OVERFLOW,  // no path: there are too many
};

/// The first use of a path in one way, with the state that the file had just before. The absolute path follows, and then
/// the path without symbolic links if that differs.
struct coterie_event {
    int64_t size, modified, changed;  // times in nanoseconds
    uint64_t inode;
    uint32_t mode;  // 0 if there is no such file
    uint16_t path_bytes, real_bytes;
    uint8_t access;
    uint8_t is_lasting;
};

/// Why a process cannot go on under observation. The observer leaves it stopped before the system call, and prints this
/// number and the process id in a line.
enum coterie_conflict { COTERIE_TRACES = 1, COTERIE_GAINS_RIGHTS = 2 };

/// Makes the socket to the observer. The second descriptor is the observer's. Returns 0 or a negated errno.
int coterie_observer_socket(int *_Nonnull pair);

/// Names the observer for the following calls. Returns 0 if it can observe a child, and otherwise an errno.
int coterie_observer_try(int socket, int pid);

/// Observes the children that this thread starts until coterie_stop_observing(). A lasting process may serve later
/// commands. Any other begins a new command, whose paths are reported again.
void coterie_observe_children(int are_lasting);
void coterie_stop_observing(void);

/// Frees the memory of the first bytes of the file of events.
void coterie_forget_events(int file, int64_t bytes);

#endif
