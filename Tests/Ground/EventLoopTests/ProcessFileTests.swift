import EventLoop
import Glibc
import Testing

extension EventLoopTests {
    @Suite struct ProcessFiles {
        @Test func mountsAreReadWithTheirEscapes() {
            let table = """
                30 24 0:26 /a\\040b /sys/fs/cgroup/cpu ro,nosuid shared:9 master:1 - cgroup none rw,cpu,cpuacct
                31 24 8:1 / /x\\040\u{301}\\011\\012\\134040 rw - tmpfs  rw
                32 24 8:1 / /cut rw - tmpfs
                nothing

                """
            let mounts = MountEntry.all(in: Array(table.utf8))
            #expect(mounts.map(\.device) == ["0:26", "8:1"])
            #expect(mounts.map(\.root) == ["/a b", "/"])
            #expect(mounts.map(\.point) == ["/sys/fs/cgroup/cpu", "/x \u{301}\t\n\\040"])
            #expect(mounts.map(\.isWritable) == [false, true])
            #expect(mounts.map(\.type) == ["cgroup", "tmpfs"])
            #expect(mounts.map(\.source) == ["none", ""])
            #expect(mounts.map(\.options) == [["rw", "cpu", "cpuacct"], ["rw"]])
            #expect(MountEntry.all().contains { $0.point == "/proc" && $0.type == "proc" })
        }

        @Test func thisProcessIsWhatTheSystemCallsSay() throws {
            let stat = try #require(ProcessStat(of: getpid()))
            #expect([stat.id, stat.parent, stat.group, stat.session] == [getpid(), getppid(), getpgrp(), getsid(0)])
            #expect(stat.isAlive && stat.residentPages > 0 && stat.startTicks > 0)
            let status = ProcessStatus()
            #expect(status["Pid"] == "\(getpid())")
            #expect(status["Uid"]?.hasPrefix("\(getuid())\t\(geteuid())\t") == true)
            #expect(status.bytes("VmRSS") ?? 0 > 1 << 20)
            #expect(status["Vm"] == nil)
        }

        @Test func aChildIsFoundUntilItIsReaped() throws {
            // The name imitates the fields that follow it.
            let words = ["sh", "-c", "printf 'a) R 1 (b' > /proc/self/comm"].map { (word: String) in strdup(word) }
            defer { for word in words { free(word) } }
            var child: pid_t = 0
            try #require(posix_spawn(&child, "/bin/sh", nil, nil, words + [nil], [nil]) == 0)
            var end = siginfo_t()
            while waitid(P_PID, id_t(child), &end, WEXITED | WNOWAIT) != 0, errno == EINTR {}
            let zombie = ProcessStat(of: child)
            #expect(zombie?.isAlive == false && zombie?.parent == getpid())
            #expect(ProcessStatus(of: child)["State"] == "Z (zombie)")
            #expect(ProcessStatus(of: child).bytes("VmRSS") == nil)
            #expect(childProcesses(of: getpid()).contains(child))
            waitpid(child, nil, 0)
            #expect(ProcessStat(of: child) == nil && ProcessStatus(of: child)["State"] == nil)
            #expect(!childProcesses(of: getpid()).contains(child))
        }
    }
}
