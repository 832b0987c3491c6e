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

        @Test func initAndTokensWaitForTheFirstCommit() async throws {
            try await withBench { bench in
                let (config, data) = (bench.directory + "/agent.yaml", bench.directory + "/data")
                let address = "127.0.0.1:\(try PortHolder.freePort())"
                let setup = ["init", "--config", config, "--data", data, "--advertise", address]
                #expect(try await bench.run(setup).code == 0)
                let calls = "fdatasync,pwritev2"
                let agent = try bench.start(
                    program: try #require(Programs.find("strace")),
                    ["-Dfqq", "-o", "/dev/null", "-e", "trace=\(calls)", "-e", "inject=\(calls):delay_exit=400000"]
                        + [Programs.coterie, "agent", "--config", config, "--pods-on-exit", "end"])
                defer { agent.signal(SIGKILL) }
                try await eventually("the agent listens", within: 60) { agent.output.contains("ready") }
                let token = try bench.start(["token", "join", "--address", "unix:\(data)/agent.sock"])
                for outcome in [try await bench.run(setup), try await bench.finish(token)] {
                    #expect(outcome.code == 0, "\(outcome)")
                }
                agent.signal(SIGINT)
                try await agent.ended(within: 60)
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
