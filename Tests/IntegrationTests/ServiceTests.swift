// An agent under a service manager: what it says to systemd's notification socket.
import Foundation
import Glibc
import TestSupport
import Testing

/// The service manager's end of the notification socket.
private final class NotificationSocket: @unchecked Sendable {
    private let descriptor: Int32
    /// All lines so far.
    private(set) var lines: [String] = []

    /// An abstract address begins with "@".
    init(_ address: String) throws {
        descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue), 0)
        var system = sockaddr_un()
        system.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &system.sun_path) { $0.copyBytes(from: address.utf8) }
        if address.hasPrefix("@") { system.sun_path.0 = 0 }
        let length = socklen_t(2 + address.utf8.count + (address.hasPrefix("@") ? 0 : 1))
        let status = withUnsafePointer(to: &system) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { bind(descriptor, $0, length) }
        }
        guard status == 0 else { throw TestFailure("cannot bind \(address): errno \(errno)") }
    }

    deinit { close(descriptor) }

    /// Takes what has come. The number of datagrams.
    @discardableResult
    func read() -> Int {
        var count = 0
        var buffer = [UInt8](repeating: 0, count: 4_096)
        while case let n = recv(descriptor, &buffer, buffer.count, 0), n > 0 {
            lines += String(decoding: buffer[..<n], as: UTF8.self).split(separator: "\n").map(String.init)
            count += 1
        }
        return count
    }

    func count(_ line: String) -> Int {
        read()
        return lines.count { $0 == line }
    }
}

extension Integration {
    @Suite struct ServiceTests {
        @Test(arguments: ["", "@"])
        func anAgentTellsItsServiceManagerHowItFares(prefix: String) async throws {
            try await withBench { bench in
                let path = prefix + bench.directory + "/notify"
                let manager = try NotificationSocket(path)
                let agent = try bench.start(
                    ["agent", "--name", "solo", "--data", bench.directory + "/data", "--bind", "127.0.0.1:0"],
                    extra: ["NOTIFY_SOCKET": path, "WATCHDOG_USEC": "200000"])
                try await eventually("the agent is ready") { manager.count("READY=1") == 1 }
                #expect(agent.output.contains("\"ready\":true"))
                try await eventually("the status says that it leads") {
                    manager.count("STATUS=leader; members: 1 alive") > 0
                }
                let before = manager.count("WATCHDOG=1")
                try await eventually("the loop reports again and again") { manager.count("WATCHDOG=1") > before + 3 }
                #expect(manager.count("STOPPING=1") == 0)
                kill(agent.pid, SIGTERM)
                #expect(try await agent.ended(within: 20) == .exited(0))
                #expect(manager.count("STOPPING=1") == 1)
            }
        }

        @Test func aHeartbeatMeantForAnotherProcessIsNotSent() async throws {
            try await withBench { bench in
                let path = bench.directory + "/notify"
                let manager = try NotificationSocket(path)
                let agent = try bench.start(
                    ["agent", "--name", "solo", "--data", bench.directory + "/data", "--bind", "127.0.0.1:0"],
                    extra: ["NOTIFY_SOCKET": path, "WATCHDOG_USEC": "2000", "WATCHDOG_PID": "1"])
                try await eventually("the status says that it leads") {
                    manager.count("STATUS=leader; members: 1 alive") > 0
                }
                kill(agent.pid, SIGTERM)
                #expect(try await agent.ended(within: 20) == .exited(0))
                #expect(manager.count("WATCHDOG=1") == 0)
            }
        }

        /// After a power cut all hosts start at once, and the name server may be the last.
        @Test(.enabled(if: Programs.canRunPods, "needs root and mount name spaces"))
        func aNameThatCanNotBeResolvedYetIsTriedAgain() async throws {
            try await withCluster(1) { cluster in
                let hosts = try cluster.file("hosts", "127.0.0.1 localhost\n")
                let data = cluster.directory + "/late"
                let agent = try cluster.start(
                    program: "/usr/bin/unshare",
                    [
                        "--mount", "/bin/sh", "-c", "mount --bind \(hosts) /etc/hosts && exec \"$0\" \"$@\"",
                        Programs.coterie, "agent",
                        "--name", "late", "--data", data, "--bind", "127.0.0.1:0", "--key", cluster.keyFile,
                        "--join", "first.test:\(cluster.nodes[0].port)",
                    ])
                defer { agent.signalGroup(SIGKILL) }
                try await eventually("the agent waits for the name") { agent.errors.contains("tried again") }
                #expect(agent.exitStatus == nil)
                try "127.0.0.1 localhost first.test\n".write(toFile: hosts, atomically: false, encoding: .utf8)
                try await eventually("the node has joined") {
                    try await cluster.json(["members"])["members"]?.arrayValue?.contains { $0["name"] == "late" }
                        == true
                }
            }
        }

        /// The first process of the trial pod hangs once, as on a host that has just been started and has much to do.
        @Test(.enabled(if: Programs.canRunPods, "needs root and name spaces"))
        func aTrialPodThatTakesTooLongIsTriedAgain() async throws {
            try await withBench { bench in
                let programs = bench.directory + "/programs"
                try FileManager.default.createDirectory(atPath: programs, withIntermediateDirectories: true)
                try FileManager.default.copyItem(atPath: Programs.coterie, toPath: programs + "/coterie")
                // The agent checks the way out of pods with the same program at the same time; that call must not be the one to hang.
                let first = try bench.file(
                    "programs/coterie-init",
                    "#!/bin/sh\n[ \"$1\" != check-egress ] && mkdir \(programs)/hung 2>/dev/null && exec sleep 1000\n"
                        + "exec \(Programs.directory)/coterie-init \"$@\"\n")
                chmod(first, 0o755)
                let data = bench.directory + "/data"
                let agent = try bench.start(
                    program: programs + "/coterie",
                    ["agent", "--name", "busy", "--data", data, "--bind", "127.0.0.1:0"])
                defer { agent.signalGroup(SIGKILL) }
                try await eventually("the agent is ready") { agent.output.contains("\"ready\":true") }
                let manifest = try bench.file(
                    "pod.yaml",
                    "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec:\n  restartPolicy: Never\n  containers:\n"
                        + "    - {name: c, image: localhost/host, command: [\"true\"]}\n")
                let address = ["COTERIE_ADDRESS": "unix:" + data + "/agent.sock"]
                let applied = try await bench.run(["apply", "-f", manifest], extra: address)
                #expect(applied.code == 0, "\(applied)")
                try await eventually("the pod has run", within: 60) {
                    try await bench.run(["get", "pod", "p"], extra: address).stdout.contains("Succeeded")
                }
                #expect(agent.errors.contains("tried again"))
            }
        }
    }
}
