// System calls that Swift cannot import or must not make itself: error queues, passing descriptors, and starting
// processes. On failure the functions return a negated errno, as libuv does, unless their comment says otherwise.
#ifndef COTERIE_PLATFORM_H
#define COTERIE_PLATFORM_H
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

/// Asks the kernel to queue the ICMP errors of a UDP socket (IP_RECVERR, IPV6_RECVERR: ip(7)).
int coterie_enable_error_queue(int fd, int family);

/// Takes one error from the queue. Returns 1 if `peer` refused a datagram (port unreachable), 2 for any other error,
/// and 0 if the queue is empty.
int coterie_take_refused(int fd, struct sockaddr_storage *_Nonnull peer);

/// Gets the effective uid of the process at the other end of a Unix socket (SO_PEERCRED).
int coterie_peer_uid(int fd, uint32_t *_Nonnull uid);

/// Gets the uid that owns the socket at the other end of a TCP connection within this machine and network
/// namespace. Fails with ENOENT if there is no such socket, and with ENOTCONN if the peer has closed it: the kernel
/// then reports uid 0, whoever owned the socket.
int coterie_tcp_peer_uid(int fd, uint32_t *_Nonnull uid);

/// Gets the IPv4 address to which a redirected TCP connection was made at first (SO_ORIGINAL_DST).
int coterie_original_destination(int fd, struct sockaddr_storage *_Nonnull address);

/// Sends bytes together with `count` descriptors (SCM_RIGHTS), at most 32. Returns the number of bytes sent.
ssize_t coterie_send_descriptors(int fd, const void *_Nonnull bytes, size_t size, const int *_Nullable fds, int count);

/// Receives bytes and up to `capacity` descriptors, with close-on-exec set. Returns the number of bytes, 0 at the end
/// of the stream. Descriptors beyond the capacity are closed.
ssize_t coterie_receive_descriptors(
    int fd, void *_Nonnull bytes, size_t size, int *_Nonnull fds, int capacity, int *_Nonnull count);

struct coterie_spawn {
    const char *_Nonnull path;  // a path, or a name to look up in PATH
    char *_Nullable const *_Nonnull arguments;
    char *_Nullable const *_Nonnull environment;
    const char *_Nullable directory;
    const int *_Nonnull descriptors;  // become 0, 1, 2, … in the child; -1 leaves a number closed (0 to 2: /dev/null)
    int descriptor_count;
    int new_session;
    int new_group;
    int death_signal;  // sent when the thread that starts the child ends; 0 for none
    int64_t uid, gid;  // -1: unchanged; if either is set, supplementary groups are dropped
    int niceness;      // the least niceness of the child; 0: unchanged
    int killed_first;  // the first choice of the out-of-memory killer
    const uint64_t *_Nullable limits;  // soft resource limits, in the order of the resources; the hard ones still apply
    int limit_count;
};

/// Ignores SIGPIPE, so that writing to a closed connection fails with EPIPE instead of ending the process. Keeps an
/// existing handler.
void coterie_ignore_broken_pipes(void);

/// Starts a program and returns its pid. The program starts with default signal actions, no blocked signals, and only
/// the listed descriptors. If a step fails in the child, its errno is returned, negated.
int coterie_start_process(const struct coterie_spawn *_Nonnull options);

/// Accepts a connection as a descriptor that neither blocks nor is inherited. Returns -1 and sets errno on failure.
int coterie_accept(int listener);

/// Returns a descriptor that becomes readable when the process has ended (pidfd_open).
int coterie_pidfd(int pid);

/// Sends SIGKILL to the process of a descriptor from coterie_pidfd().
void coterie_kill(int pidfd);

/// Makes this process the parent of its orphaned descendants (PR_SET_CHILD_SUBREAPER).
int coterie_become_subreaper(void);

/// Creates a pair of connected Unix stream sockets, both close-on-exec, the first one non-blocking.
int coterie_socket_pair(int *_Nonnull pair);

/// Opens a new file that exists only in memory, with close-on-exec. Returns -1 on failure.
int coterie_memory_file(const char *_Nonnull name);

/// Returns 1 if the file is on NFS or SMB, otherwise 0.
int coterie_is_on_file_server(int fd);

/// Sets the name of a thread in the system's tools, at most 15 bytes.
void coterie_name_thread(unsigned long thread, const char *_Nonnull name);

/// Like pwrite, but the bytes are on stable storage when it returns (RWF_DSYNC). Returns -1 and sets `errno` on
/// failure: EOPNOTSUPP, ENOSYS or EINVAL if the kernel or the file system does not support it.
ssize_t coterie_write_durably(int descriptor, const void *_Nullable bytes, size_t size, int64_t offset);

/// Creates a pipe with both ends close-on-exec; the reading end comes first. Returns -1 and sets `errno` on failure.
int coterie_pipe(int *_Nonnull pair);

/// Opens a new pseudo-terminal through this `ptmx` of a devpts file system. `pair` receives the master, then the slave.
/// Returns a negated errno on failure.
int coterie_open_terminal(const char *_Nonnull ptmx, int *_Nonnull pair, unsigned short rows, unsigned short columns);

/// Tells the programs in a terminal its new size.
void coterie_resize_terminal(int descriptor, unsigned short rows, unsigned short columns);

/// Makes the allocator keep freed buffers of a few MiB for reuse. Otherwise each one costs page faults, which take longer
/// than copying its bytes.
void coterie_reuse_large_buffers(void);

/// Returns free pages to the system.
void coterie_trim_heap(void);

/// Raises the capacity of a pipe to 1 MiB. Does nothing if the descriptor is not a pipe or the system refuses.
void coterie_widen_pipe(int descriptor);

/// Renames a file unless the new path exists (RENAME_NOREPLACE). Not every file system can do that.
int coterie_rename_unless_taken(const char *_Nonnull from, const char *_Nonnull to);

/// Exchanges two files in one step (RENAME_EXCHANGE). Not every file system can do that.
int coterie_exchange_files(const char *_Nonnull one, const char *_Nonnull other);

/// Returns 1 if a process has the file open for writing, and 0 if none has, or if that cannot be told.
int coterie_has_writer(const char *_Nonnull path);

/// The commit that this program was built from, if scripts/build-release has linked it in; else empty.
const char *_Nonnull coterie_commit(void);

#endif
