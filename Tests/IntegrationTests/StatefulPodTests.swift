// Pods with data through accidents: recovery, restore, a node reset, long outages, and many jobs in between.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and namespaces"))
    struct StatefulPods {
        /// Each start adds a row to a private file and prints their number. The lock fails if two pods use the data at once.
        private static let script =
            "umask 077; exec 9>>/d/table; flock -n 9 || echo clash >&9; echo row >&9; wc -l </d/table; exec sleep 999"
        private static let claims =
            "volumeClaimTemplates: [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]"

        private func podSpec(_ script: String) -> String {
            """
            terminationGracePeriodSeconds: 2, containers: [{name: app, image: localhost/host, command: [sh, -c, '\(script)'], \
            volumeMounts: [{name: d, mountPath: /d}]}]
            """
        }

        @discardableResult
        private func applySet(
            _ cluster: TestCluster, _ name: String, replicas: Int = 1, script: String = script, hostPath: String? = nil
        ) async throws -> Outcome {
            let volumes = hostPath.map { ", volumes: [{name: d, hostPath: {path: \($0)}}]" } ?? ""
            let manifest = """
                apiVersion: apps/v1
                kind: StatefulSet
                metadata: {name: \(name)}
                spec:
                  serviceName: \(name)
                  replicas: \(replicas)
                  podManagementPolicy: Parallel
                  selector: {matchLabels: {a: \(name)}}
                  template: {metadata: {labels: {a: \(name)}}, spec: {\(podSpec(script))\(volumes)}}
                  \(hostPath == nil ? Self.claims : "")
                """
            return try await cluster.ok(["apply", "-f", "-"], input: manifest)
        }

        private func untilRows(_ cluster: TestCluster, _ count: Int, in pods: String...) async throws {
            for pod in pods {
                try await eventually("\(pod) counts \(count) rows", within: 40, every: 0.2) { () -> Bool in
                    let log = try await cluster.ok(["logs", pod]).stdout
                    guard log == "\(count)\n" else { throw TestFailure("its log is \(log)") }
                    return true
                }
            }
        }

        private func node(of pod: String, _ cluster: TestCluster) async throws -> TestNode {
            let name = try await cluster.json(["get", "pod", pod])["spec"]?["nodeName"]?.stringValue
            return try #require(cluster.nodes.first { $0.name == name })
        }

        private func sharedDirectory(_ cluster: TestCluster) -> String {
            let path = cluster.directory + "/shared"
            mkdir(path, 0o777)
            chmod(path, 0o777)
            return path
        }

        @Test func nodesThatKeptOnlyTheirVolumesReattachThemAfterARecovery() async throws {
            try await withCluster(3) { cluster in
                try await applySet(cluster, "db", replicas: 3)
                try await untilRows(cluster, 1, in: "db-0", "db-1", "db-2")
                try await cluster.kill9(cluster.nodes)
                try await cluster.ok(["recover", "--force-new-cluster", "--data", cluster.nodes[0].data])
                for node in cluster.nodes.dropFirst() {
                    for entry in try FileManager.default.contentsOfDirectory(atPath: node.data) where entry != "volumes"
                    {
                        try FileManager.default.removeItem(atPath: node.data + "/" + entry)
                    }
                }
                try await cluster.restart(cluster.nodes)
                try await untilRows(cluster, 2, in: "db-0", "db-1", "db-2")
            }
        }

        @Test func aRestoreKeepsVolumesThatAreNewerThanTheSnapshot() async throws {
            try await withCluster(1) { cluster in
                let (node, file) = (cluster.nodes[0], cluster.directory + "/saved")
                try await applySet(cluster, "old")
                try await untilRows(cluster, 1, in: "old-0")
                try await cluster.ok(["snapshot", "save", file])
                try await applySet(cluster, "new")
                try await untilRows(cluster, 1, in: "new-0")
                try await cluster.kill9(node)
                try await cluster.ok(["snapshot", "restore", file, "--force", "--data", node.data])
                try await cluster.restart(node)
                try await untilRows(cluster, 2, in: "old-0")
                try await applySet(cluster, "new")
                try await untilRows(cluster, 2, in: "new-0")
            }
        }

        @Test func afterARestoreAClaimWaitsForTheNodeThatMayHaveItsData() async throws {
            try await withCluster(3) { cluster in
                let file = cluster.directory + "/saved"
                try await cluster.ok(["scatter", "--index", "1", "--leaf", "true"])
                try await cluster.ok(["snapshot", "save", file])
                try await applySet(cluster, "db")
                try await untilRows(cluster, 1, in: "db-0")
                let home = try await node(of: "db-0", cluster)
                let founder = try #require(cluster.nodes.first { $0.name != home.name })
                try await cluster.kill9(cluster.nodes)
                try await cluster.ok(["snapshot", "restore", file, "--force", "--data", founder.data], via: founder)
                try await cluster.restart(founder)
                #expect(try await applySet(cluster, "db").stderr.contains("coterie remove --missing"))
                try await eventually("the pod says why it waits", within: 40) {
                    try await cluster.ok(["describe", "pod", "db-0"]).stdout.contains("2 of 3 nodes have not reported")
                }
                try await cluster.ok(["reset", "--force", "--data", home.data])
                try await cluster.restart(home)
                try await untilRows(cluster, 2, in: "db-0")

                #expect(try await applySet(cluster, "new").stderr.contains("coterie remove --missing"))
                #expect(try await cluster.json(["remove", "--missing"])["givenUp"] == true)
                try await untilRows(cluster, 1, in: "new-0")
                #expect(try await applySet(cluster, "new").stderr.isEmpty)
            }
        }

        @Test func aResetNodeReattachesItsVolumeWhenItsOldPodHasEnded() async throws {
            try await withCluster(3, extra: ["--pods-on-exit", "keep"]) { cluster in
                try await applySet(cluster, "db", script: "trap \"\" TERM; " + Self.script)
                try await untilRows(cluster, 1, in: "db-0")
                let home = try await node(of: "db-0", cluster)
                let reset = ["reset", "--force", "--data", home.data]
                #expect(try await cluster.coterie(reset).stderr.contains("is in use"))
                try await cluster.kill9(home)
                #expect(try await cluster.coterie(["reset", "--data", home.data]).code == 2)
                #expect(try await cluster.coterie(["reset", "--force", "--data", cluster.directory]).code == 4)
                try await cluster.ok(reset)
                #expect(FileManager.default.fileExists(atPath: home.data + "/before-reset-1/journal"))
                try await cluster.restart(home)
                try await untilRows(cluster, 2, in: "db-0")
                try await eventually("the agent reports it") { home.process.errors.contains("re-attached") }
            }
        }

        @Test func aPodWithAClaimOutlastsTheLeaseAndAnotherSinglePodGetsSIGTERM() async throws {
            try await withCluster(1, extra: ["--pods-on-exit", "keep"]) { cluster in
                let shared = sharedDirectory(cluster)
                try await applySet(cluster, "db")
                let script =
                    "trap \"touch /d/term\" TERM; exec 9>/d/lock; flock 9; echo 1; while :; do sleep 99 & wait; done"
                try await applySet(cluster, "single", script: script, hostPath: shared)
                try await untilRows(cluster, 1, in: "db-0", "single-0")
                try await cluster.kill9(cluster.nodes[0])
                let lock = open(shared + "/lock", O_RDONLY | O_CLOEXEC)
                try await eventually("the lease has ended", within: 60) { flock(lock, LOCK_EX | LOCK_NB) == 0 }
                close(lock)
                #expect(FileManager.default.fileExists(atPath: shared + "/term"))
                try await cluster.restart(cluster.nodes[0])
                let rows = try await eventually("db-0 runs") { () -> String? in
                    try await cluster.ok(["exec", "db-0", "--", "cat", "/d/table"]).stdout
                }
                #expect(rows == "row\n")
            }
        }

        @Test func noPodInheritsAUserWhenTheTableOfThePreviousReleaseIsFull() async throws {
            try await withCluster(1) { cluster in
                let (node, shared) = (cluster.nodes[0], sharedDirectory(cluster))
                try await cluster.kill9(node)
                let table = (["0 db-0\n"] + (1...250).map { "\($0) job-\($0)\n" }).joined()
                try table.write(toFile: node.data + "/pod-numbers", atomically: true, encoding: .utf8)
                try await cluster.restart(node)
                try await applySet(cluster, "db", hostPath: shared)
                try await untilRows(cluster, 1, in: "db-0")
                try await cluster.ok(["scale", "statefulset/db", "--replicas", "0"])
                try await eventually("db-0 is gone") { try await cluster.coterie(["get", "pod", "db-0"]).code == 4 }
                // As after 250 jobs that started later than db-0.
                try await cluster.kill9(node)
                try table.write(toFile: node.data + "/pod-numbers", atomically: true, encoding: .utf8)
                try await cluster.restart(node)
                try await applySet(
                    cluster, "other", script: "cat /d/table 2>/dev/null | wc -l; exec sleep 999", hostPath: shared)
                try await untilRows(cluster, 0, in: "other-0")
                try await cluster.ok(["scale", "statefulset/db", "--replicas", "1"])
                try await untilRows(cluster, 2, in: "db-0")
            }
        }
    }
}
