// Real nodes whose syncs strace makes slower than the election timeout.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: Programs.find("strace") != nil && geteuid() == 0, "attaching strace needs it and root"))
    struct SlowDisks {
        private func isTraced(_ pid: Int32) throws -> Bool {
            try FileManager.default.contentsOfDirectory(atPath: "/proc/\(pid)/task").allSatisfy { thread in
                try !String(contentsOfFile: "/proc/\(pid)/task/\(thread)/status", encoding: .utf8)
                    .contains("TracerPid:\t0\n")
            }
        }

        @Test func theSurvivorsElectALeader() async throws {
            try await withCluster(3) { cluster in
                let leader = try await cluster.untilLeader()
                let others = cluster.nodes.filter { $0 !== leader }
                let calls = "fdatasync,pwritev2"
                let tracer = try cluster.start(
                    program: try #require(Programs.find("strace")),
                    ["-fqq", "-o", "/dev/null", "-e", "trace=\(calls)", "-e", "inject=\(calls):delay_exit=400000"]
                        + others.flatMap { ["-p", "\($0.process.pid)"] })
                defer { tracer.signal(SIGTERM) }
                try await eventually("the disks are slow") { try others.allSatisfy { try isTraced($0.process.pid) } }
                try await cluster.kill9(leader)
                #expect(try await cluster.ok(["queue", "put", "t"], input: "x").stdout == "1\n")
            }
        }
    }
}
