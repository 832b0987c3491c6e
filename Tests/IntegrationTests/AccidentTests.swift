// Ordinary accidents that must do no lasting harm: a pause, a full disk, a lost seed, a restore, oversized input.
// `StatefulPods` has the accidents of volumes and user ids, and `SlowDisks` that of slow syncs.
import Foundation
import Glibc
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite struct Accidents {
        /// A Job with three pods that are ready as long as they run.
        private let job = """
            apiVersion: batch/v1
            kind: Job
            metadata: {name: work}
            spec:
              completions: 3
              parallelism: 3
              backoffLimit: 0
              template:
                spec:
                  restartPolicy: Never
                  terminationGracePeriodSeconds: 0
                  containers: [{name: app, image: localhost/host, command: [sleep, "999"]}]
            """

        /// The nodes of the pods that are ready, by pod.
        private func ready(_ cluster: TestCluster, via node: TestNode) async throws -> [String: String] {
            let pods = try await cluster.json(["get", "pods"], via: node)["items"]?.arrayValue ?? []
            var nodes: [String: String] = [:]
            for pod in pods {
                let conditions = pod["status"]?["conditions"]?.arrayValue ?? []
                guard conditions.contains(where: { $0["type"] == "Ready" && $0["status"] == "True" }) else { continue }
                nodes[pod["metadata"]?["name"]?.stringValue ?? ""] = pod["spec"]?["nodeName"]?.stringValue
            }
            return nodes
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func aPausedNodeKeepsThePodsOfAJob() async throws {
            try await withCluster(3) { cluster in
                let (leader, node) = (try await cluster.untilLeader(), try await cluster.follower())
                try await cluster.ok(["apply", "-f", "-"], input: job)
                let before: [String: String] = try await eventually("the pods run", within: 40) {
                    let pods = try await ready(cluster, via: leader)
                    return pods.count == 3 ? pods : nil
                }
                let name = try #require(before.first { $0.value == node.name }?.key)
                cluster.freeze(node)
                try await eventually("the leader has acted on the silence", within: 60, every: 0.2) {
                    try await ready(cluster, via: leader)[name] != node.name
                }
                let pod = try await cluster.json(["get", "pod", name], via: leader)
                #expect(pod["spec"]?["nodeName"]?.stringValue == node.name && pod["status"]?["phase"] == "Running")
                cluster.thaw(node)
                try await eventually("the pod is ready again where it was", within: 40) {
                    try await ready(cluster, via: leader) == before
                }
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func aShardMovesWhenTheGracePeriodIsOver() async throws {
            try await withCluster(3, extra: ["--silent-node-grace", "1s"]) { cluster in
                // With --parallel, the leaf does not share the root's node.
                try await cluster.ok([
                    "scatter", "--name", "j", "--index", "1", "--parallel", "1", "--detach", "--leaf", "sleep 999",
                ])
                let name: String = try await eventually("the shard runs", within: 60) {
                    let gather = try await cluster.json(["gather", "show", "j"])
                    return gather["shards"]?["running"] == 1 ? gather["podNodes"]?["gather-j-leaf-0"]?.stringValue : nil
                }
                let silent = try #require(cluster.nodes.first { $0.name == name })
                let other = try #require(cluster.nodes.first { $0 !== silent })
                cluster.freeze(silent)
                try await eventually("the shard runs elsewhere", within: 55) {
                    let gather = try await cluster.json(["gather", "show", "j"], via: other)
                    return gather["retried"] == 1 && gather["shards"]?["running"] == 1
                }
                cluster.thaw(silent)
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func aRestoredClusterRunsItsPodsAndGivesLeasesThatSurviveJSON() async throws {
            try await withCluster(1) { cluster in
                let pod = """
                    apiVersion: v1
                    kind: Pod
                    metadata: {name: alone}
                    spec:
                      terminationGracePeriodSeconds: 0
                      containers: [{name: app, image: localhost/host, command: [sleep, "999"]}]
                    """
                let (node, file) = (cluster.nodes[0], cluster.directory + "/saved")
                try await cluster.ok(["apply", "-f", "-"], input: pod)
                try await eventually("the pod runs", within: 40) { try await ready(cluster, via: node).count == 1 }
                try await cluster.ok(["queue", "put", "t"], input: "x")
                try await cluster.ok(["snapshot", "save", file])
                try await cluster.terminate(node)
                try FileManager.default.moveItem(atPath: node.data, toPath: node.data + ".lost")
                #expect(try await cluster.run(["snapshot", "restore", file, "--data", node.data]).code == 0)
                try await cluster.restart(node)

                // jq and JavaScript read every number as a double.
                let lease = try #require(try await cluster.json(["queue", "reserve", "t"])["lease"]?.intValue)
                try await cluster.ok(["queue", "delete", "1", "--lease", "\(Int64(Double(lease)))"])
                try await eventually("the pod runs again", within: 40) {
                    try await ready(cluster, via: node).count == 1
                }
            }
        }

        @Test(.enabled(if: NamespaceHosts.blocker == nil, "\(NamespaceHosts.blocker ?? "")"))
        func aNodeThatLosesItsAddressSaysSo() async throws {
            try await withHosts(1) { hosts in
                func reason(after verb: String, is expected: JSONValue?) async throws {
                    let change = try hosts.launch(on: "h1", ["ip", "addr", verb, "10.20.0.11/24", "dev", "eth0"])
                    #expect(try await hosts.finish(change).code == 0)
                    try await eventually("status follows the address") {
                        let status = try await hosts.run(["--json", "status", "--address", hosts.socket("h1")])
                        return try status.json()["joining"]?["reason"] == expected
                    }
                }
                try await reason(after: "del", is: "this host no longer has the address of 10.20.0.11:7630")
                try await reason(after: "add", is: nil)
            }
        }

        @Test(.enabled(if: Programs.canRunPods, "pods need root and namespaces"))
        func fullDisksGetNoPodsAndStillAllowDeletion() async throws {
            try await withCluster(3, small: [0: 100 << 20, 1: 100 << 20, 2: 100 << 20]) { cluster in
                let first = cluster.nodes[0]
                func untilUnhealthy(_ names: [JSONValue]) async throws {
                    try await eventually("\(names) are unhealthy", within: 40) {
                        var views: [[JSONValue]] = []
                        for node in cluster.nodes {
                            let list = try await cluster.status(node)["unhealthy"]?.arrayValue ?? []
                            views.append(list.compactMap { $0["name"] })
                        }
                        return views.allSatisfy { $0 == names }
                    }
                }
                let ballast = cluster.nodes[2].data + "/ballast"
                _ = try await cluster.run(program: "/bin/sh", ["-c", "cat /dev/zero >\(ballast)"])
                try await untilUnhealthy(["n2"])
                #expect(try await cluster.ok(["status"]).stdout.contains("n2: the disk is full"))
                try await cluster.ok(["apply", "-f", "-"], input: job)
                try await eventually("the pods run on the healthy nodes", within: 40) {
                    let pods = try await ready(cluster, via: first)
                    return pods.count == 3 && !pods.values.contains("n2")
                }
                try FileManager.default.removeItem(atPath: ballast)
                try await untilUnhealthy([])

                let hog = """
                    apiVersion: apps/v1
                    kind: DaemonSet
                    metadata: {name: hog}
                    spec:
                      selector: {matchLabels: {app: hog}}
                      template:
                        metadata: {labels: {app: hog}}
                        spec:
                          terminationGracePeriodSeconds: 0
                          volumes: [{name: d, emptyDir: {}}]
                          containers:
                            - name: app
                              image: localhost/host
                              command: [sh, -c, "while :; do cat /dev/zero >>/d/big 2>/dev/null; sleep 0.1; done"]
                              volumeMounts: [{name: d, mountPath: /d}]
                    """
                try await cluster.ok(["apply", "-f", "-"], input: hog)
                try await untilUnhealthy(["n0", "n1", "n2"])
                try await eventually("puts are refused") {
                    try await cluster.coterie(["queue", "put", "t"], input: "x").stderr.contains("the disk is full on")
                }
                try await cluster.ok(["delete", "daemonset", "hog"])
                try await untilUnhealthy([])
                try await eventually("puts are accepted") {
                    try await cluster.coterie(["queue", "put", "t"], input: "x").code == 0
                }
            }
        }

        @Test func aRestartedMajorityFindsItselfWithoutItsSeed() async throws {
            try await withCluster(3) { cluster in
                let others = Array(cluster.nodes[1...])
                try await eventually("the peers are stored") {
                    try others.allSatisfy { node in
                        let text = try String(contentsOfFile: node.data + "/peers", encoding: .utf8)
                        return text.split(separator: "\n").count == 3
                    }
                }
                // A write without the seed shows that both others have synced the cluster's configuration.
                try await cluster.kill9(cluster.nodes[0])
                try await cluster.ok(["queue", "put", "jobs"], via: others[0], input: "x")
                try await cluster.kill9(others)
                for node in others {
                    _ = try cluster.start([
                        "agent", "--name", node.name, "--data", node.data, "--bind", node.address, "--join",
                        cluster.nodes[0].address,
                    ])
                }
                try await eventually("they have a leader", within: 40) {
                    try await cluster.status(others[0])["leader"]?["name"] != nil
                }
            }
        }

        @Test func oversizedInputIsRefusedWithinAMemoryLimit() async throws {
            try await withBench { bench in
                let aliases = (1...990).map { "  k\($0): *a\n" }.joined()
                let head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  a: &a "
                let file = try bench.file("a.yaml", head + String(repeating: "x", count: 900_000) + "\n" + aliases)
                for (command, words) in [
                    ("validate -f \(file)", "aliases expanded"),
                    ("snapshot restore - --data \(bench.directory)/data </dev/zero", "it is not a snapshot"),
                ] {
                    let outcome = try await bench.run(
                        program: "/bin/sh", ["-c", "ulimit -d 524288; coterie " + command])
                    #expect(outcome.code == 2 && outcome.stderr.contains(words), "\(outcome)")
                }
            }
        }
    }
}
