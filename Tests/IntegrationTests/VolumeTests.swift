// Data of PersistentVolumeClaims: they outlive the pods that use them, and pods wait for the node that has them.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
    struct Volumes {
        private static let manifest = """
            apiVersion: v1
            kind: PersistentVolumeClaim
            metadata: {name: data}
            spec:
              accessModes: [ReadWriteOnce]
              resources: {requests: {storage: 1Gi}}
            ---
            apiVersion: apps/v1
            kind: Deployment
            metadata: {name: db}
            spec:
              selector: {matchLabels: {app: db}}
              template:
                metadata: {labels: {app: db}}
                spec:
                  terminationGracePeriodSeconds: 1
                  containers:
                    - name: app
                      image: localhost/host
                      command: [/bin/sh, -c, "umask 077; echo run >> /data/runs; wc -l < /data/runs; exec sleep 1000"]
                      volumeMounts: [{name: data, mountPath: /data}]
                  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
            """

        @Test func dataOutliveTheirPodAndThePodWaitsForTheNodeThatHasThem() async throws {
            try await withCluster(3) { cluster in
                let file = try cluster.file("db.yaml", Self.manifest)
                let applied = try await cluster.ok(["apply", "-f", file])
                #expect(applied.stdout == "persistentvolumeclaim/data created\ndeployment/db created\n")
                /// Waits until the pod has counted this many runs, and returns its node.
                func node(afterRuns count: Int) async throws -> TestNode {
                    try await eventually("the pod runs for the \(count). time", within: 40) {
                        guard try await cluster.ok(["logs", "db-0"]).stdout == "\(count)\n" else { return nil }
                        let pod = try await cluster.json(["get", "pod", "db-0"])
                        return cluster.nodes.first { $0.name == pod["spec"]?["nodeName"]?.stringValue }
                    }
                }
                let home = try await node(afterRuns: 1)
                let claim = try await cluster.json(["get", "pvc", "data"])
                #expect(claim["status"]?["phase"] == "Bound" && claim["status"]?["nodeName"]?.stringValue == home.name)
                try await cluster.ok(["delete", "pod", "db-0"])
                #expect(try await node(afterRuns: 2) === home)

                try await cluster.kill9(home)
                let why =
                    "the data of the PersistentVolumeClaim data are on node \(home.name), and the pod waits for it"
                try await eventually("the pod says why it waits", within: 40) {
                    try await cluster.ok(["describe", "pod", "db-0"]).stdout.contains(why)
                }
                let waiting = try await cluster.json(["get", "pod", "db-0"])
                #expect(
                    waiting["status"]?["phase"] == "Pending" && waiting["spec"]?["nodeName"]?.stringValue == home.name)
                try await cluster.restart(home)
                #expect(try await node(afterRuns: 3) === home)

                let refused = try await cluster.coterie(["delete", "pvc", "data"])
                #expect(
                    refused.code != 0 && refused.stderr.contains("the pod db-0 uses the PersistentVolumeClaim data"))
                let data = home.data + "/volumes/data"
                #expect(FileManager.default.fileExists(atPath: data))
                let deleted = try await cluster.ok(["delete", "-f", file])
                #expect(deleted.stdout == "deployment/db deleted\npersistentvolumeclaim/data deleted\n")
                try await eventually("the data are gone") { !FileManager.default.fileExists(atPath: data) }
                #expect(try await cluster.coterie(["describe", "pvc", "data"]).code == 4)
            }
        }
    }
}
