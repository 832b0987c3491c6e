// CPU, memory and throttling of real pods, in the command line and the HTTP API.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods && Programs.hasConsole, "pods need root and namespaces"))
    struct Usage {
        static let heldPod = """
            apiVersion: v1
            kind: Pod
            metadata: {name: held}
            spec:
              nodeName: n1
              terminationGracePeriodSeconds: 0
              initContainers:
              - {name: helper, image: localhost/host, restartPolicy: Always, command: [sh, -c, 'echo "<b>side</b>"; exec sleep 600']}
              containers:
              - name: app
                image: localhost/host
                command: [sh, -c, 'while :; do :; done']
                resources: {limits: {cpu: 20m, memory: 64Mi}}
            """

        @Test func aPodAtItsLimitShowsEverywhereAndASilentNodeIsUnknown() async throws {
            try await withCluster(2, expect: 1, http: true) { cluster in
                let reader = try await HTTPCaller(cluster, role: "reader")
                try await cluster.ok(["apply", "-f", "-"], input: Usage.heldPod)
                let usage = try await eventually("the pod is throttled", within: 60) { () -> JSONValue? in
                    let usage = try await cluster.json(["describe", "pod", "held"], via: cluster.nodes[0])["usage"]
                    return usage?["throttled"]?.doubleValue ?? 0 > 0.3 && usage?["cpu"]?.doubleValue ?? 0 > 0
                        ? usage : nil
                }
                let app = try #require(usage["containers"]?.arrayValue?.last)
                #expect(app["cpuLimit"] == 0.02 && app["memoryLimitBytes"] == JSONValue(64 << 20))
                #expect((1..<64 << 20).contains(app["memoryBytes"]?.intValue ?? 0))
                let described = try await cluster.ok(["describe", "pod", "held"]).stdout
                #expect(described.contains(/app +\S+\/0.02 +\S+\/64Mi +\d+%/), "\(described)")
                #expect(try await cluster.ok(["top"]).stdout.contains(/POD +CPU +MEMORY +THROTTLED\nheld +\d/))
                #expect(try await cluster.ok(["describe", "node", "n1"]).stdout.contains(/GPUS +DISK FREE\nn1 +\d/))
                let metrics = try await reader.at(cluster.nodes[1]).ok("GET /metrics").text
                #expect(metrics.contains(/coterie_pod_throttled_seconds_total\{pod="held"\} (0\.)?[1-9]/))
                #expect(!(try await reader.ok("GET /metrics").text.contains("pod=\"held\"")))

                func reason() async throws -> String? {
                    let node = try #require(try await reader.ok("GET /v1/usage").json["nodes"]?.arrayValue?.last)
                    #expect(node["cores"]?.doubleValue ?? 0 > 0 && (node["unknown"] == .null) == (node["cpu"] != nil))
                    return node["unknown"]?.stringValue
                }
                #expect(try await reason() == nil)
                // No other member may answer in its place.
                cluster.freeze(cluster.nodes[1])
                #expect(try await reason()?.contains(/did not answer within|is down/) == true)
                try await eventually("the node is down", within: 60) { try await reason() == "it is down" }
                let text = try await cluster.ok(["top"], via: cluster.nodes[0]).stdout
                #expect(
                    text.contains(/n1 +unknown +unknown/) && text.contains("the usage of n1 is unknown: it is down"))
                cluster.thaw(cluster.nodes[1])
            }
        }

        @Test func aJobShowsItsShardsAndItsUseOnlyToThoseWhoMayReadIt() async throws {
            try await withCluster(1, http: true) { cluster in
                func caller(_ allow: String) async throws -> HTTPCaller {
                    var caller = try await HTTPCaller(cluster, role: "reader")
                    caller.token =
                        try await cluster.json(["credential", "create", "--allow", allow])["key"]?.stringValue ?? ""
                    return caller
                }
                let (reader, narrow) = (try await caller("read"), try await caller("jobs,queue:mail:read"))
                for queue in ["mail", "private"] { try await cluster.ok(["queue", "put", queue], input: "x") }
                // The second shard waits until it is cancelled.
                let leaf =
                    "if [ $COTERIE_SHARD = 0 ]; then x=$(head -c 20000000 /dev/zero | tr '\\0' x); "
                    + "else echo result; echo waiting >&2; sleep 600; fi"
                try await cluster.ok([
                    "scatter", "--name", "j", "--index", "2", "--parallel", "1", "--cpus", "1", "--memory", "256Mi",
                    "--detach", "--leaf", leaf,
                ])
                let allowed = try await caller("read,pods")
                let running = try await eventually("the shard has written", within: 60) { () -> JSONValue? in
                    let answer = try await allowed.send("GET /v1/gathers/j/stderr").json
                    return answer["shards"]?.arrayValue?.first?["stderr"] == "waiting\n" ? answer : nil
                }
                #expect(!running.text().contains("result"))
                #expect(
                    try await reader.ok("GET /v1/gathers/j/stderr").json["shards"]?.arrayValue?.first?["stderr"] == "")
                try await eventually("the shard has figures") {
                    let shard = try await reader.ok("GET /v1/gathers/j/usage").json["shards"]?.arrayValue?.first
                    return shard?["shard"] == 1 && shard?["cpuLimit"]?.doubleValue == 1
                }
                #expect(
                    try await cluster.ok(["describe", "gather", "j"]).stdout.contains(/SHARD\ngather-j-leaf-0 .* 1\n/))
                #expect(try await cluster.json(["gather", "show", "j"])["wantedPods"] != nil)
                #expect(!(try await cluster.ok(["gather", "show", "j"]).stdout.contains(/wantedPods|podNodes|places/)))

                try await eventually("the queue has a history", within: 60) {
                    try await narrow.ok("GET /v1/history/queues/mail").json["tubes"]?.arrayValue?.first?["rows"] != []
                }
                #expect(!(try await narrow.ok("GET /v1/history/queues/mail").text.contains("private")))
                for path in [
                    "usage", "usage/n0", "history/nodes", "history/queues", "history/queues/private", "gathers/j/usage",
                    "gathers/j/stderr",
                ] {
                    #expect(try await reader.send("GET /v1/\(path)").status == 200, "\(path)")
                    #expect([401, 403].contains(try await narrow.send("GET /v1/\(path)").status), "\(path)")
                }
                let rows = try await reader.ok("GET /v1/history/nodes").json["nodes"]?.arrayValue?.first?["rows"]
                #expect(rows?.arrayValue?.last?.arrayValue?.last?.intValue ?? 0 > 0)

                try await cluster.ok(["gather", "cancel", "j"])
                try await eventually("the leaf is gone") { try await cluster.json(["get", "pods"])["items"] == [] }
                let usage = try #require(try await cluster.json(["gather", "show", "j"])["usage"])
                #expect(usage["leaves"] == 1 && usage["reservedCores"]?.doubleValue == 1 && usage["unknown"] == [])
                #expect(usage["cpuSeconds"]?.doubleValue ?? 0 > 0.02)
                #expect((20_000_000...256 << 20).contains(usage["peakMemoryBytes"]?.intValue ?? 0), "\(usage.text())")
                #expect(try await cluster.ok(["gather", "show", "j"]).stdout.contains("% of the 256Mi reserved"))
                _ = try await cluster.terminate(cluster.nodes[0])
                try await cluster.restart(cluster.nodes[0])
                #expect(try await cluster.json(["gather", "show", "j"])["usage"] == usage)
            }
        }
    }
}
