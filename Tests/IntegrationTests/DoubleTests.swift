// Copied and restored data directories, and two nodes of one name, on real processes.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Doubles {
        /// Starts an agent that knows all members of the cluster.
        private func agent(
            of cluster: TestCluster, name: String, data: String, join: [String]? = nil
        ) throws -> ChildProgram {
            var words = ["agent", "--name", name, "--data", data, "--bind", "127.0.0.1:0", "--key", cluster.keyFile]
            for address in join ?? cluster.nodes.map(\.address) { words += ["--join", address] }
            return try cluster.start(words)
        }

        /// A directory of a killed agent has its socket in it, which `FileManager` does not copy.
        private func clone(_ data: String, to copy: String, in cluster: TestCluster) async throws {
            let outcome = try await cluster.run(program: "/bin/cp", ["-a", data, copy])
            guard outcome.code == 0 else { throw TestFailure("\(outcome)") }
        }

        @Test(arguments: [true, false]) func copyOfANodeEndsAndTheClusterGoesOn(ofTheLeader: Bool) async throws {
            try await withCluster(3) { cluster in
                let original = ofTheLeader ? try await cluster.untilLeader() : try await cluster.follower()
                try await cluster.ok(["queue", "put", "t"], input: "one")
                try await cluster.kill9(original)
                let copy = cluster.directory + "/copy"
                try await clone(original.data, to: copy, in: cluster)
                try await cluster.restart(original)
                try await cluster.untilAgreed()
                for _ in 0..<2 {
                    let double = try agent(of: cluster, name: original.name, data: copy)
                    while double.isRunning {
                        try await cluster.ok(["queue", "put", "t"], input: "more")
                    }
                    let outcome = try await cluster.finish(double)
                    #expect(outcome.code == 5, "\(outcome)")
                    #expect(outcome.stderr.contains("already runs at \(original.address)"), "\(outcome)")
                    #expect(original.process.isRunning)
                    try await cluster.untilAgreed()
                }
            }
        }

        @Test func secondNodeOfANameEnds() async throws {
            try await withCluster(3) { cluster in
                let second = try agent(of: cluster, name: "n1", data: cluster.directory + "/second")
                let outcome = try await cluster.finish(second, within: 20)
                #expect(outcome.code == 5, "\(outcome)")
                #expect(outcome.stderr.contains("another node at \(cluster.nodes[1].address) is already called n1"))
                #expect(outcome.stderr.contains("--name"))
                // Its name is free when the first one is gone.
                try await cluster.kill9(cluster.nodes[1])
                let third = try agent(of: cluster, name: "n1", data: cluster.directory + "/third")
                defer { third.signal(SIGKILL) }
                try await eventually("the new n1 takes part", within: 30) {
                    let list = try await cluster.json(["members"], via: cluster.nodes[0])["members"]?.arrayValue ?? []
                    return list.contains { $0["name"] == "n1" && $0["state"] == "alive" && $0["role"] != "none" }
                }
                #expect(third.isRunning)
            }
        }

        /// The key and nonce of a datagram follow from its first bytes.
        @Test func restoredDirectoryRepeatsNoDatagram() async throws {
            try await withCluster(1) { cluster in
                let python = try #require(Programs.python())
                let script = try cluster.file(
                    "listen.py",
                    """
                    import socket, sys
                    s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind(("127.0.0.1", 0))
                    print(s.getsockname()[1], flush=True)
                    while True: print(s.recv(2000)[:21].hex(), flush=True)
                    """)
                let listener = try cluster.start(program: python, [script])
                defer { listener.signal(SIGKILL) }
                let port = try await eventually("the listener has a port") {
                    listener.output.split(separator: "\n").first
                }
                let (data, backup) = (cluster.directory + "/restored", cluster.directory + "/backup")
                // The first line is the port.
                var heads = 1
                for round in 0..<3 {
                    let node = try agent(of: cluster, name: "x", data: data, join: ["127.0.0.1:\(port)"])
                    try await eventually("datagrams arrive") {
                        listener.output.split(separator: "\n").count >= heads + 4
                    }
                    node.signal(SIGKILL)
                    _ = try await node.ended()
                    heads = listener.output.split(separator: "\n").count
                    if round == 0 {
                        try await clone(data, to: backup, in: cluster)
                    } else {
                        try FileManager.default.removeItem(atPath: data)
                        try await clone(backup, to: data, in: cluster)
                    }
                }
                let lines = listener.output.split(separator: "\n").dropFirst()
                #expect(lines.count >= 12 && Set(lines).count == lines.count, "\(lines)")
            }
        }
    }
}
