// A Deployment as its user sees it: the pods follow what was asked for.
import Foundation
import Glibc
import TestSupport
import Testing
import Wire

extension TestCluster {
    /// Waits until all pods of the Deployment `web` are as wanted, and checks which commands run.
    fileprivate func untilRolledOut(_ count: Int, running command: String) async throws {
        let outcome = try await ok(["rollout", "status", "deployment/web", "--timeout", "90s"], within: 100)
        #expect(outcome.stdout == "deployment/web is rolled out\n")
        let pods = try await json(["get", "pods"])["items"]?.arrayValue ?? []
        let names = pods.compactMap { $0["metadata"]?["name"]?.stringValue }
        #expect(names == (0..<count).map { "web-\($0)" })
        #expect(ProcessTable.processes(exactly: command).count == count)
        let table = try await ok(["get", "deployments"]).stdout
        #expect(table.contains("web   \(count)/\(count)"), "\(table)")
    }
}

/// Where pods of several versions write their figures, and what their consumer finds there.
private struct Feed {
    let directory: String

    init(in cluster: TestCluster) throws {
        directory = cluster.directory + "/feed"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        // Each pod has a user of its own.
        chmod(directory, 0o777)
        chmod(cluster.directory, 0o755)
    }

    /// The times of the figures from pods of a version, for each file. Every line must have the consumer's format.
    func times(_ version: String) throws -> [[Double]] {
        let names = FileManager.default.enumerator(atPath: directory)?.compactMap { $0 as? String } ?? []
        return try names.filter { $0.hasPrefix(version) && !$0.contains("/.") }.compactMap { name in
            guard let text = try? String(contentsOfFile: directory + "/" + name, encoding: .utf8) else { return nil }
            // The last line may be half written.
            return try text.split(separator: "\n", omittingEmptySubsequences: false).dropLast().map { line in
                let statistic = line.wholeMatch(of: /\{"celsius":"17","at":"([0-9.]+)"\}/)
                return try #require(statistic.flatMap { Double($0.1) }, "\(name): \(line)")
            }
        }.filter { !$0.isEmpty }
    }
}

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
    struct Workloads {
        @Test func podsFollowTheirDeployment() async throws {
            try await withCluster(3) { cluster in
                func apply(_ program: String, _ result: String) async throws {
                    let manifest = """
                        apiVersion: apps/v1
                        kind: Deployment
                        metadata: {name: web}
                        spec:
                          replicas: 5
                          selector: {matchLabels: {app: web}}
                          template:
                            metadata: {labels: {app: web}}
                            spec:
                              terminationGracePeriodSeconds: 1
                              containers: [{name: app, image: localhost/host, command: [/bin/sh, -c, "\(program)"]}]
                        """
                    let outcome = try await cluster.ok(["apply", "-f", try cluster.file("web.yaml", manifest)])
                    #expect(outcome.stdout == "deployment/web \(result)\n")
                }
                let (first, second) = ("sleep \(nap(4501))", "sleep \(nap(4502))")
                try await apply("exec \(first)", "created")
                try await cluster.untilRolledOut(5, running: first)
                try await apply("exec \(first)", "unchanged")

                // 5 → 2 → 5.
                try await cluster.ok(["scale", "deployment/web", "--replicas", "2"])
                try await cluster.untilRolledOut(2, running: first)
                try await cluster.ok(["scale", "deployment", "web", "--replicas", "5"])
                try await cluster.untilRolledOut(5, running: first)

                // A deleted pod comes back as a new one.
                let old = try await cluster.json(["get", "pod", "web-1"])["metadata"]?["uid"]
                try await cluster.ok(["delete", "pod", "web-1"])
                try await cluster.untilRolledOut(5, running: first)
                #expect(try await cluster.json(["get", "pod", "web-1"])["metadata"]?["uid"] != old)

                try await apply("exec \(second)", "configured")
                try await cluster.untilRolledOut(5, running: second)
                #expect(ProcessTable.processes(exactly: first).isEmpty)

                // A program that ends at once does not replace those that serve.
                try await apply("exit 3", "configured")
                let stuck = try await cluster.coterie(["rollout", "status", "deployment/web", "--timeout", "8s"])
                #expect(stuck.code == 6 && stuck.stderr.contains("rollout undo deployment/web"), "\(stuck)")
                #expect(ProcessTable.processes(exactly: second).count == 4, "a quarter of 5 may be missing")
                try await cluster.ok(["rollout", "undo", "deployment/web"])
                try await cluster.untilRolledOut(5, running: second)

                try await cluster.ok(["delete", "deployment", "web"])
                try await eventually("the pods are gone", within: 20) {
                    ProcessTable.processes(exactly: second).isEmpty
                }
                #expect(try await cluster.coterie(["get", "deployment", "web"]).code == 4)
            }
        }

        /// What the sidecar pattern is for: the application does not notice that another container of its pod is upgraded.
        @Test func aSidecarIsUpgradedWhileTheApplicationGoesOn() async throws {
            try await withCluster(2) { cluster in
                let app = "sleep \(nap(4511))"
                func apply(_ sidecar: String) async throws {
                    let manifest = """
                        apiVersion: apps/v1
                        kind: Deployment
                        metadata: {name: web}
                        spec:
                          replicas: 3
                          selector: {matchLabels: {app: web}}
                          template:
                            metadata: {labels: {app: web}}
                            spec:
                              terminationGracePeriodSeconds: 1
                              initContainers:
                              - {name: logs, image: localhost/host, restartPolicy: Always, command: [\(sidecar)]}
                              containers:
                              - {name: app, image: localhost/host, command: [sleep, '\(nap(4511))']}
                        """
                    try await cluster.ok(["apply", "-f", try cluster.file("web.yaml", manifest)])
                    try await cluster.untilRolledOut(3, running: app)
                }
                try await apply("sleep, '\(nap(4512))'")
                let before = Set(ProcessTable.processes(exactly: app))
                try await apply("sleep, '\(nap(4513))'")
                #expect(Set(ProcessTable.processes(exactly: app)) == before)
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4512))").isEmpty)
                #expect(ProcessTable.processes(exactly: "sleep \(nap(4513))").count == 3)
            }
        }

        @Test func aSidecarRestartsAloneWhenItsConfigMapChanges() async throws {
            try await withCluster(1) { cluster in
                let app = "sleep \(nap(4514))"
                func apply(_ seconds: Int) async throws {
                    let manifest = """
                        apiVersion: v1
                        kind: ConfigMap
                        metadata: {name: policy}
                        data: {key\(seconds): '\(nap(seconds))'}
                        ---
                        apiVersion: apps/v1
                        kind: Deployment
                        metadata: {name: web}
                        spec:
                          replicas: 1
                          selector: {matchLabels: {app: web}}
                          template:
                            metadata: {labels: {app: web}}
                            spec:
                              terminationGracePeriodSeconds: 1
                              volumes: [{name: policy, configMap: {name: policy}}]
                              initContainers:
                              - name: proxy
                                image: localhost/host
                                restartPolicy: Always
                                command: [sh, -c, 'exec sleep `cat /mnt/*`']
                                volumeMounts: [{name: policy, mountPath: /mnt}]
                              containers:
                              - {name: app, image: localhost/host, command: [sleep, '\(nap(4514))']}
                        """
                    try await cluster.ok(["apply", "-f", try cluster.file("web.yaml", manifest)])
                    try await cluster.untilRolledOut(1, running: app)
                    try await eventually("the sidecar has read the files") {
                        ProcessTable.processes(exactly: "sleep \(nap(seconds))").count == 1
                    }
                }
                try await apply(4515)
                let before = ProcessTable.processes(exactly: app)
                for seconds in [4516, 4517] {
                    try await apply(seconds)
                    #expect(ProcessTable.processes(exactly: app) == before)
                    #expect(ProcessTable.processes(exactly: "sleep \(nap(seconds - 1))").isEmpty)
                }
                try await eventually("both updates are counted as such") {
                    try await cluster.json(["get", "pod", "web-0"]).text().contains(
                        #""restartCount":2,"updateCount":2"#)
                }
                #expect(try await cluster.ok(["get", "pods"]).stdout.contains(/web-0 +\S+ +\w+ +0\s/))
            }
        }

        /// What the adapter pattern is for: the application's format changes, and its consumer need not know.
        @Test func theConsumerSeesTheOldFormatWhileANewOneIsRolledOut() async throws {
            try await withCluster(3) { cluster in
                let feed = try Feed(in: cluster)
                func apply(_ containers: String) async throws {
                    let manifest = """
                        apiVersion: apps/v1
                        kind: Deployment
                        metadata: {name: meter}
                        spec:
                          replicas: 3
                          selector: {matchLabels: {app: meter}}
                          template:
                            metadata: {labels: {app: meter}}
                            spec:
                              terminationGracePeriodSeconds: 2
                              volumes: [{name: feed, hostPath: {path: \(feed.directory)}}, {name: data, emptyDir: {}}]

                        """
                    let lines = containers.split(separator: "\n").map { "      \($0)\n" }.joined()
                    try await cluster.ok(["apply", "-f", try cluster.file("meter.yaml", manifest + lines)])
                    try await cluster.ok(["rollout", "status", "deployment/meter", "--timeout", "90s"], within: 100)
                }
                try await apply(
                    """
                    containers:
                      - name: app
                        image: localhost/host
                        command:
                          - /bin/sh
                          - -c
                          - |
                            file=`mktemp /feed/old-XXXXXX`
                            while read now idle < /proc/uptime; do
                              echo '{"celsius":"17","at":"'$now'"}' >> $file
                              sleep 0.1
                            done
                        volumeMounts: [{name: feed, mountPath: /feed}]
                    """)
                // The new version writes CSV.
                try await apply(
                    """
                    initContainers:
                      - name: adapter
                        image: localhost/host
                        restartPolicy: Always
                        command:
                          - /bin/sh
                          - -c
                          - exec coterie adapter --watch '/data/*.csv' --from csv --to json --out `mktemp -d /feed/new-XXXXXX`
                        volumeMounts: [{name: feed, mountPath: /feed}, {name: data, mountPath: /data, readOnly: true}]
                    containers:
                      - name: app
                        image: localhost/host
                        command:
                          - /bin/sh
                          - -c
                          - |
                            echo celsius,at > /data/figures.csv
                            while read now idle < /proc/uptime; do
                              echo 17,$now >> /data/figures.csv
                              sleep 0.1
                            done
                        volumeMounts: [{name: data, mountPath: /data}]
                    """)
                try await eventually("each new pod delivers", within: 20) { try feed.times("new").count >= 3 }
                let (old, new) = (try feed.times("old").joined(), try feed.times("new").joined())
                let (last, first) = (try #require(old.max()), try #require(new.min()))
                #expect(first < last, "versions that did not run side by side prove nothing")
            }
        }
    }
}
