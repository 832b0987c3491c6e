// `coterie exec`: a command in a container, from any node.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
    struct Exec {
        private func pod(_ name: String, node: String) -> String {
            """
            ---
            apiVersion: v1
            kind: Pod
            metadata: {name: \(name)}
            spec:
              nodeName: \(node)
              terminationGracePeriodSeconds: 0
              containers:
                - {name: app, image: localhost/host, command: [sleep, "1000"], env: [{name: WORD, value: hi}]}

            """
        }

        @Test func aCommandRunsInAContainerOfAnotherNode() async throws {
            try await withCluster(3) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("pods.yaml", pod("shop", node: "n1"))])
                try await cluster.untilPod("shop", ["Running"])
                for node in cluster.nodes {
                    let outcome = try await cluster.coterie(
                        ["exec", "shop", "--", "sh", "-c", "echo $WORD $COTERIE_NODE; echo no >&2; exit 7"], via: node)
                    #expect(outcome.code == 7 && outcome.stdout == "hi n1\n" && outcome.stderr == "no\n", "\(outcome)")
                }
                // More than all buffers on the way hold, in both directions.
                let lines = String(repeating: "0123456789abcdef\n", count: 300_000)
                let copied = try await cluster.ok(
                    ["exec", "shop", "-i", "--", "cat"], via: cluster.nodes[0], input: lines)
                #expect(copied.stdout == lines)
                let missing = try await cluster.coterie(["exec", "nobody", "--", "true"], within: 10)
                #expect(missing.code == 125 && missing.stderr.contains("nobody"), "\(missing)")
            }
        }

        @Test func onlyWhoMayRunPodsMayRunCommandsInThem() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("pods.yaml", pod("shop", node: "n0"))])
                try await cluster.untilPod("shop", ["Running"])
                let key = cluster.directory + "/reader.key"
                try await cluster.ok(["credential", "create", "--role", "reader", "--file", key])
                let address = ["--address", cluster.nodes[0].address, "--key", key]
                let outcome = try await cluster.run(address + ["exec", "shop", "--", "true"])
                #expect(outcome.code == 125 && outcome.stderr.contains("does not allow pods"), "\(outcome)")
                try await cluster.nodes[0].untilAudited("pod.exec")
            }
        }

        @Test func aCommandEndsWithTheCredentialOfItsClient() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "--wait", "-f", try cluster.file("pods.yaml", pod("shop", node: "n0"))])
                let key = cluster.directory + "/pods.key"
                let made = try await cluster.json(["credential", "create", "--allow", "read,pods", "--file", key])
                let program = "sleep \(nap(4711))"
                let client = try cluster.start(
                    ["--address", cluster.nodes[0].address, "--key", key, "exec", "shop", "--"]
                        + program.split(separator: " ").map(String.init))
                try await eventually("the command runs", within: 20) {
                    ProcessTable.processes(exactly: program).count == 1
                }
                try await cluster.ok(["credential", "revoke", try #require(made["id"]?.stringValue)])
                #expect(try await client.ended(within: 20) == .exited(125))
                try await eventually("the command has ended", within: 20) {
                    ProcessTable.processes(exactly: program).isEmpty
                }
            }
        }

        /// Docker starts an agent without this capability, unless it is told otherwise.
        @Test func anAgentThatMayNotEnterContainersNamesTheCapability() async throws {
            try await withBench { bench in
                let data = bench.directory + "/data"
                let agent = try bench.start(
                    program: "/usr/bin/setpriv",
                    ["--bounding-set=-sys_ptrace", "--inh-caps=-sys_ptrace", Programs.coterie]
                        + ["agent", "--name", "n0", "--data", data, "--bind", "127.0.0.1:0", "--pods-on-exit", "end"])
                try await eventually("the agent is ready") { agent.output.contains("\"ready\":true") }
                let address = ["COTERIE_ADDRESS": "unix:" + data + "/agent.sock"]
                let manifest = try bench.file("pods.yaml", pod("shop", node: "n0"))
                let applied = try await bench.run(["apply", "--wait", "-f", manifest], extra: address)
                #expect(applied.code == 0, "\(applied)")
                let outcome = try await bench.run(["exec", "shop", "--", "true"], extra: address)
                #expect(outcome.code != 0 && outcome.stderr.contains("SYS_PTRACE"), "\(outcome)")
                agent.signal(SIGTERM)
                try await agent.ended()
            }
        }

        @Test func aCommandEndsWithItsClient() async throws {
            try await withCluster(1) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("pods.yaml", pod("shop", node: "n0"))])
                try await cluster.untilPod("shop", ["Running"])
                let program = "sleep \(nap(4701))"
                let client = try cluster.launch(
                    ["exec", "shop", "--"] + program.split(separator: " ").map(String.init))
                try await eventually("the command runs", within: 20) {
                    ProcessTable.processes(exactly: program).count == 1
                }
                client.signal(SIGKILL)
                try await eventually("the command has ended", within: 20) {
                    ProcessTable.processes(exactly: program).isEmpty
                }
            }
        }
    }
}
