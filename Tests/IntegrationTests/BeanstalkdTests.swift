// Replacing a beanstalkd: its command line and signals, its view of tubes, and the import of its jobs.
import Foundation
import TestSupport
import Testing
import Wire

extension RawConnection {
    /// Sends commands and returns their replies. The reply to a last, harmless command marks the end.
    fileprivate func ask(_ commands: String...) -> String {
        send(commands.map { $0 + "\r\n" }.joined() + "nonsense\r\n")
        let end = "UNKNOWN_COMMAND\r\n"
        return receive { $0.hasSuffix(end) }.replacingOccurrences(of: end, with: "")
    }

    fileprivate static func opened(port: UInt16) async throws -> RawConnection {
        try await eventually("port \(port) listens") { try RawConnection(port: port, readLimit: 60) }
    }
}

private func put(_ size: Int, priority: Int = 5, delay: Int = 0) -> String {
    "put \(priority) \(delay) 60 \(size)\r\n" + String(repeating: "x", count: size)
}

extension Integration {
    @Suite struct Beanstalkd {
        @Test func takesTheOriginalsCommandLineAndDrains() async throws {
            try await withBench { bench in
                #expect(try await bench.run(["beanstalkd", "-v"]).stdout.hasPrefix("beanstalkd 1.12+coterie."))
                let port = try PortHolder.freePort()
                let user = geteuid() == 0 ? ["-unobody"] : []
                let server = try bench.start(
                    ["beanstalkd", "-l127.0.0.1", "-cnp\(port)", "-f0", "-F", "-s", "4096", "-z", "100000"] + user,
                    extra: ["TMPDIR": "/tmp"])
                defer { server.signal(SIGKILL) }
                try await eventually("it is ready") { server.output.contains("ready") }
                let client = try await RawConnection.opened(port: port)
                #expect(client.ask("use t", put(100_000), put(100_001)) == "USING t\r\nINSERTED 1\r\nJOB_TOO_BIG\r\n")
                #expect(client.ask("stats").contains("max-job-size: 100000\n"))
                let status = try String(contentsOfFile: "/proc/\(server.pid)/status", encoding: .utf8)
                #expect(!status.contains("Uid:\t0\t"))

                server.signal(SIGUSR1)
                try await eventually("it drains") { client.ask("stats").contains("draining: true\n") }
                #expect(client.ask(put(1), "delete 1") == "DRAINING\r\nDELETED\r\n")
                server.signal(SIGTERM)
                #expect(try await bench.finish(server).code == 0)
            }
        }

        @Test func everyNodeKnowsTheTubesOfAllConnectionsAndTheirJobSize() async throws {
            try await withCluster(2, expect: 1) { cluster in
                let here = try await RawConnection.opened(port: cluster.nodes[0].queuePort)
                let there = try await RawConnection.opened(port: cluster.nodes[1].queuePort)
                #expect(here.ask("stats-tube w", "pause-tube w 1") == "NOT_FOUND\r\nNOT_FOUND\r\n")
                #expect(there.ask("watch w") == "WATCHING 2\r\n")
                try await eventually("the tube is seen") { here.ask("stats-tube w").contains("current-watching: 1\n") }
                try await eventually("it is listed") { here.ask("list-tubes").contains("- w\n") }
                try await eventually("it is paused") { here.ask("pause-tube w 60") == "PAUSED\r\n" }

                try await cluster.ok(["queue", "set", "big", "job-size=200000"], via: cluster.nodes[0])
                #expect(
                    here.ask(put(100_000), "use big", put(100_000), put(200_001))
                        == "JOB_TOO_BIG\r\nUSING big\r\nINSERTED 1\r\nJOB_TOO_BIG\r\n")
            }
        }

        @Test(.enabled(if: Programs.find("beanstalkd") != nil, "beanstalkd is missing"))
        func refusesARealBinlogAndImportsItsJobs() async throws {
            try await withCluster(1) { cluster in
                let (port, binlog) = (try PortHolder.freePort(), cluster.directory + "/binlog")
                try FileManager.default.createDirectory(atPath: binlog, withIntermediateDirectories: false)
                let real = try cluster.start(
                    program: try #require(Programs.find("beanstalkd")),
                    ["-l", "127.0.0.1", "-p", "\(port)", "-b", binlog, "-F", "-z", "100000"])
                defer { real.signal(SIGKILL) }
                let source = try await RawConnection.opened(port: port)
                _ = source.ask(
                    "use a", put(1), put(70_000), put(2), put(3, delay: 900), put(70_000, delay: 900), "reserve-job 1",
                    "bury 1 7", "reserve-job 2", "bury 2 8", "use paused", put(4), "pause-tube paused 900", "use many")
                let bodies = (0..<1_500).map { "job \($0)" }
                _ = source.ask(bodies.map { "put 9 0 60 \($0.utf8.count)\r\n\($0)" }.joined(separator: "\r\n"))

                let refused = try await cluster.run(["beanstalkd", "-p", "0", "-b", binlog])
                #expect(refused.code == 2 && refused.stderr.contains("queue import"), "\(refused)")
                #expect(!FileManager.default.fileExists(atPath: binlog + "/identity"))

                let first = try await cluster.coterie(["--json", "queue", "import", "127.0.0.1:\(port)"])
                #expect(first.code == 7 && first.stderr.contains("queue set a job-size=70000"), "\(first)")
                #expect(try first.json() == ["imported": 1_504, "skipped": 2])
                #expect(source.ask("stats-job 2").contains("state: buried\npri: 8\n"))
                #expect(source.ask("stats-job 5").contains("state: delayed\n"))

                try await cluster.ok(["queue", "set", "a", "job-size=70000"])
                #expect(try await cluster.json(["queue", "import", "127.0.0.1:\(port)"])["imported"] == 2)
                let left = source.ask("stats")
                for state in ["ready", "reserved", "delayed", "buried"] {
                    #expect(left.contains("current-jobs-\(state): 0\n"))
                }
                let target = try await RawConnection.opened(port: cluster.nodes[0].queuePort)
                #expect(
                    target.ask("stats-tube a")
                        .contains(
                            "ready: 1\ncurrent-jobs-reserved: 0\ncurrent-jobs-delayed: 2\ncurrent-jobs-buried: 2\n"))
                #expect(target.ask("use paused", "peek-ready").hasSuffix(" 4\r\nxxxx\r\n"))
                let reserves = bodies.map { _ in "reserve-with-timeout 0" }.joined(separator: "\r\n")
                let lines = target.ask("watch many", reserves).components(separatedBy: "\r\n")
                #expect(lines.filter { $0.hasPrefix("job ") } == bodies)
            }
        }
    }
}
