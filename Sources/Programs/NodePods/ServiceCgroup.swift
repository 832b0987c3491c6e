// Moves a process that outlives the agent out of the cgroup of the agent's systemd service. Otherwise systemd reports it as
// a left-over process at each restart.
import EventLoop
import Glibc
import Pods

enum ServiceCgroup {
    private static let group: String = "/sys/fs/cgroup/coterie-proxy"

    /// Does nothing outside a system service, or without cgroup v2. Failures are ignored, because their only effect is
    /// systemd's warning.
    static func release(_ process: Int32) {
        guard getppid() == 1, textFile("/proc/self/cgroup")?.hasSuffix(".service\n") == true,
            access("/sys/fs/cgroup/cgroup.controllers", F_OK) == 0, mkdir(group, 0o755) == 0 || errno == EEXIST
        else { return }
        let descriptor: Int32 = open(group + "/cgroup.procs", O_WRONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        _ = writeAll(descriptor, Array("\(process)".utf8))
        close(descriptor)
    }
}
