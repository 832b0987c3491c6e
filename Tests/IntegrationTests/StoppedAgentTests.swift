// What becomes of pods when the agent of their node is stopped in order: by systemctl restart, an upgrade, a reboot.
import Glibc
import TestSupport
import Testing
import Wire

extension TestCluster {
    /// Name, phase, reason and node of each pod, for messages.
    fileprivate func podLines() async throws -> [String] {
        let pods = try await json(["get", "pods"])["items"]?.arrayValue ?? []
        return pods.map { pod in
            let status = pod["status"] ?? .null
            let parts = [
                pod["metadata"]?["name"], status["phase"], status["reason"], pod["spec"]?["nodeName"],
            ]
            return parts.map { $0?.stringValue ?? "-" }.joined(separator: " ")
        }
    }

    /// Waits until there are so many pods, all of them running on nodes that are up.
    fileprivate func untilAllRun(_ count: Int, within seconds: Double = 40) async throws {
        let names = Set(running.map(\.name))
        var last: [String] = []
        do {
            try await eventually("\(count) pods run on \(names.sorted())", within: seconds) {
                last = try await self.podLines()
                return last.count == count
                    && last.allSatisfy { line in
                        let words = line.split(separator: " ").map(String.init)
                        return words[1] == "Running" && names.contains(words[3])
                    }
            }
        } catch { throw TestFailure("\(error)\n\(last.joined(separator: "\n"))") }
    }
}

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
    struct StoppedAgents {
        private let patterns = """
            apiVersion: coterie.internal/v1alpha1
            kind: LeaderElection
            metadata: {name: reporter}
            spec:
              replicas: 3
              ttl: 3s
              template:
                spec:
                  terminationGracePeriodSeconds: 1
                  containers: [{name: app, image: localhost/host, command: [sleep, "\(nap(4401))"]}]
            ---
            apiVersion: coterie.internal/v1alpha1
            kind: WorkQueue
            metadata: {name: thumbnails}
            spec: {workers: 3, image: localhost/host, command: [cat]}
            """

        @Test func podsOfPatternsSurviveThatEachNodeIsRestartedInTurn() async throws {
            try await withCluster(3) { cluster in
                try await cluster.ok(["apply", "-f", try cluster.file("patterns.yaml", patterns)])
                try await cluster.untilAllRun(6)
                for node in cluster.nodes {
                    #expect(try await cluster.terminate(node) == .exited(0))
                    try await cluster.untilAllRun(6)
                    try await cluster.restart(node)
                    try await cluster.untilAgreed()
                }
                try await cluster.untilAllRun(6)
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4401))").count == 3)
                // The patterns do their work.
                try await cluster.ok(["queue", "put", "thumbnails", "--lines"], input: "1\n2\n3\n")
                try await eventually("the items are done", within: 20) {
                    // An empty tube that nobody watches is gone.
                    let tubes = try await cluster.json(["queue", "list"])["tubes"]?.arrayValue ?? []
                    return !tubes.contains { $0["name"] == "thumbnails" && ($0["ready"] != 0 || $0["reserved"] != 0) }
                }
                try await eventually("somebody leads", within: 20) {
                    try await cluster.json(["election", "show", "reporter"])["holder"]?.isNull == false
                }
            }
        }

        @Test func podsOfASingleNodeReturnWithIt() async throws {
            try await withCluster(1) { cluster in
                func pod(_ name: String, _ policy: String, _ command: String) -> String {
                    """
                    ---
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: \(name)}
                    spec:
                      restartPolicy: \(policy)
                      terminationGracePeriodSeconds: 1
                      containers: [{name: app, image: localhost/host, command: [/bin/sh, -c, "\(command)"]}]

                    """
                }
                // Programs that end with 0 when they are asked to: that is not the end of their pods.
                let waiting = "trap 'exit 0' TERM; while :; do sleep 0.1; done"
                let manifest = """
                    apiVersion: apps/v1
                    kind: Deployment
                    metadata: {name: web}
                    spec:
                      selector: {matchLabels: {app: web}}
                      template:
                        metadata: {labels: {app: web}}
                        spec:
                          terminationGracePeriodSeconds: 1
                          containers: [{name: app, image: localhost/host, command: [sleep, "\(nap(4402))"]}]
                    ---
                    apiVersion: batch/v1
                    kind: Job
                    metadata: {name: job}
                    spec:
                      template:
                        spec:
                          restartPolicy: Never
                          terminationGracePeriodSeconds: 1
                          containers: [{name: app, image: localhost/host, command: [/bin/sh, -c, "\(waiting)"]}]

                    """
                let text =
                    manifest + pod("stay", "Always", waiting) + pod("retry", "OnFailure", waiting)
                    + pod("once", "Never", waiting) + pod("done", "Never", "exit 0")
                try await cluster.ok(["apply", "-f", try cluster.file("all.yaml", text)])
                let living = ["web-0", "job-0", "stay", "retry"]
                for name in living + ["once"] { try await cluster.untilPod(name, ["Running"]) }
                try await cluster.untilPod("done", ["Succeeded"])

                #expect(try await cluster.terminate(cluster.nodes[0]) == .exited(0))
                try await cluster.restart(cluster.nodes[0])
                for name in living { try await cluster.untilPod(name, ["Running"]) }
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4402))").count == 1)
                // A pod that may run only once was interrupted, and says so.
                let once = try await cluster.untilPod("once", ["Failed"])
                #expect(once["status"]?["reason"] == "NodeStopped", "\(once.text())")
                try await cluster.untilPod("done", ["Succeeded"])
            }
        }

        @Test func podWithoutOwnerWaitsForItsNode() async throws {
            try await withCluster(3) { cluster in
                func pod(_ name: String) -> String {
                    """
                    ---
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: \(name)}
                    spec:
                      nodeName: n1
                      terminationGracePeriodSeconds: 1
                      containers: [{name: app, image: localhost/host, command: [sleep, "\(nap(4403))"]}]

                    """
                }
                try await cluster.ok(["apply", "-f", try cluster.file("pods.yaml", pod("stay") + pod("unwanted"))])
                try await cluster.untilAllRun(2)
                #expect(try await cluster.terminate(cluster.nodes[1]) == .exited(0))
                try await eventually("the cluster says why they do not run", within: 20) {
                    try await cluster.podLines() == ["stay Pending NodeDown n1", "unwanted Pending NodeDown n1"]
                }
                // Nobody has to be waited for to delete one.
                try await cluster.ok(["delete", "pod", "unwanted"])
                #expect(try await cluster.podLines().count == 1)
                try await cluster.restart(cluster.nodes[1])
                try await cluster.untilAllRun(1)
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4403))").count == 1)
            }
        }

        @Test func podMovesAtOnceWhenItsAgentIsKilledWhileItStops() async throws {
            try await withCluster(3) { cluster in
                // Deaf to SIGTERM: the agent waits for its whole grace period, longer than a supervisor may have patience.
                let manifest = """
                    apiVersion: apps/v1
                    kind: Deployment
                    metadata: {name: deaf}
                    spec:
                      selector: {matchLabels: {app: deaf}}
                      template:
                        metadata: {labels: {app: deaf}}
                        spec:
                          terminationGracePeriodSeconds: 60
                          containers:
                            - {name: app, image: localhost/host, command: [sh, -c, "trap '' TERM; while :; do sleep 0.1; done"]}
                    """
                try await cluster.ok(["apply", "-f", try cluster.file("deaf.yaml", manifest)])
                let pod = try await cluster.untilPod("deaf-0", ["Running"])
                let node = try #require(cluster.nodes.first { $0.name == pod["spec"]?["nodeName"]?.stringValue })
                let other = try #require(cluster.nodes.first { $0.name != node.name })
                node.process.signal(SIGTERM)
                try await eventually("the node has said good-bye", within: 10) {
                    try await cluster.members(other)[node.name] == "left"
                }
                #expect(
                    try await cluster.json(["get", "pod", "deaf-0"], via: other)["spec"]?["nodeName"]
                        == pod["spec"]?["nodeName"])
                try await cluster.kill9(node)
                try await cluster.untilAllRun(1, within: 15)
            }
        }

        @Test func podOfANodeThatWasTakenForDeadIsSeenRunningAgain() async throws {
            try await withCluster(3) { cluster in
                let node = try await cluster.follower()
                let manifest = """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: stay}
                    spec:
                      nodeName: \(node.name)
                      terminationGracePeriodSeconds: 1
                      containers: [{name: app, image: localhost/host, command: [sleep, "\(nap(4404))"]}]
                    """
                try await cluster.ok(["apply", "-f", try cluster.file("stay.yaml", manifest)])
                try await cluster.untilAllRun(1)
                let process = ProcessTable.processes(exactly: "sleep \(nap(4404))")
                cluster.freeze(node)
                defer { cluster.thaw(node) }
                let other = try #require(cluster.nodes.first { $0.name != node.name })
                try await eventually("the pod waits for its node", within: 30) {
                    try await cluster.json(["get", "pod", "stay"], via: other)["status"]?["reason"] == "NodeDown"
                }
                cluster.thaw(node)
                try await cluster.untilAllRun(1, within: 30)
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4404))") == process && process.count == 1)
            }
        }
    }
}
