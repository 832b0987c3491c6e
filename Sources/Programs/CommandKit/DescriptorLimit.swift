// The limit of open files, for commands that serve many connections.
import Glibc

/// Raises the limit of open files to the maximum. Each peer, client and pod needs descriptors, and many systems allow
/// only 1024 by default.
package func raiseDescriptorLimit() {
    var limit = rlimit()
    guard getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit) == 0 else { return }
    limit.rlim_cur = limit.rlim_max
    _ = setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &limit)
}
