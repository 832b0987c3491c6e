// A ScatterGather as a service, on real nodes.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(.enabled(if: Programs.canRunPods, "leaves run in pods"))
    struct StandingServices {
        private let example = URL(fileURLWithPath: #filePath).resolvingSymlinksInPath().deletingLastPathComponent()
            .appendingPathComponent("../../cluster-configs/search.yaml").standardized.path

        @Test func theSearchExampleEqualsOneIndexAndOutlivesANode() async throws {
            try await withCluster(3, http: Programs.hasConsole) { cluster in
                let search = try String(contentsOfFile: example, encoding: .utf8)
                let whole: String = search.replacing("name: search", with: "name: whole")
                    .replacing("index: 8", with: "index: 1").replacing("port: 80", with: "roots: 1")
                // Pods that are applied by hand must do the same.
                let pods: String = try await cluster.ok(["expand", "-f", "-"], input: whole).stdout
                try await cluster.ok(["apply", "--wait", "-f", example, "-f", "-"], input: pods, within: 120)
                let waiting = ["--lines", "1", "--deadline", "20s"]
                let queries = "patent infringement\nFree Software\nnosuchword\nwarranty\n"
                let expected = try await cluster.ok(["scatter", "--to", "whole"] + waiting, input: queries)
                #expect(expected.lines.count == 15 && expected.stderr.isEmpty, "\(expected)")
                let found = try await cluster.ok(["scatter", "--to", "search"] + waiting, input: queries)
                #expect(found.stdout == expected.stdout && found.stderr.isEmpty, "\(found)")
                let url = "http://search/?q=patent+infringement&deadline=20s"
                let fetched = try await cluster.ok(["exec", "whole-root-0", "--", "curl", "-sS", "--noproxy", "*", url])
                #expect(fetched.lines == Array(expected.lines.prefix(5)))
                // There are two roots, so the third node has only what the others tell it.
                for node in cluster.nodes where Programs.hasConsole {
                    let reader = try await HTTPCaller(cluster, role: "reader").at(node)
                    try await eventually("\(node.name) has the traffic of both roots", within: 60, every: 0.5) {
                        // The figures cover only the last minute.
                        try await cluster.ok(["scatter", "--to", "search"] + waiting, input: "warranty")
                        let traffic = try await reader.ok("GET /v1/traffic")
                        let search: JSONValue? = traffic.json["items"]?.arrayValue?.first
                        guard search?["name"] == "search", search?["reportingRoots"] == 2, search?["requests"] != 0
                        else { throw TestFailure(traffic.text) }
                        return true
                    }
                }

                let name = try await cluster.nodes(running: "search-leaf-1").first
                // Otherwise the leaf could move before a request has missed it.
                let others = cluster.nodes.map(\.name).filter { $0 != name }
                for other in others { try await cluster.ok(["cordon", other]) }
                try await cluster.kill9(try #require(cluster.nodes.first { $0.name == name }))
                try await eventually("the other shards answer", within: 60) {
                    let partial = try await cluster.coterie(["scatter", "--to", "search"], input: "license")
                    guard partial.stderr.contains("from 5 of 8 shards; missing: 2-4") else {
                        throw TestFailure("\(partial)")
                    }
                    return partial.lines.count == 5
                }
                for other in others { try await cluster.ok(["uncordon", other]) }
                try await eventually("the lost shards answer from another node", within: 120) {
                    try await cluster.coterie(["scatter", "--to", "search"] + waiting, input: queries).stdout
                        == expected.stdout
                }

                try await cluster.ok(["delete", "scattergather", "search"])
                for kind in ["services", "statefulsets", "deployments", "configmaps"] {
                    #expect(!(try await cluster.ok(["get", kind]).stdout.contains("search")))
                }
                #expect(try await cluster.coterie(["scatter", "--to", "search"]).code == 4)
            }
        }

        @Test func lastingFailuresAreProblemsUntilARequestSucceeds() async throws {
            try await withCluster(1) { cluster in
                func service(_ name: String, _ fields: String) -> String {
                    """
                    ---
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: \(name)}
                    spec: {service: {roots: 1}, index: 1, parallel: 1, \(fields)}

                    """
                }
                func errors() async throws -> [String: String] {
                    let items = try await cluster.json(["status"])["problems"]?["items"]?.arrayValue ?? []
                    let pairs = items.filter { $0["kind"] == "failingRequests" }.map {
                        ($0["object"]?["name"]?.stringValue ?? "", $0["lastError"]?.stringValue ?? "")
                    }
                    return Dictionary(pairs) { $1 }
                }
                try await cluster.ok(
                    ["apply", "-f", "-"], input: service("crash", "leaf: 'echo no index >&2; exit 3'"))
                try await cluster.ok(
                    ["apply", "--wait", "-f", "-"],
                    input: service("merge", "leaf: cat, merge: 'grep good || { echo no tool >&2; exit 4; }'")
                        + service(
                            "lazy", "leaf: 'while read q; do [ $q = good ] || { echo no $q >&2; exit 5; }; echo; done'"),
                    within: 120)
                let wanted = [
                    "crash-leaf": "shard 0: the command ended with exit code 3: no index",
                    "merge-root": "the merge ended with exit code 4: no tool",
                    "lazy-leaf": "shard 0: the command ended with exit code 5: no bad",
                ]
                try await eventually("all are named", within: 60, every: 0.5) {
                    for name in ["merge", "lazy"] {
                        _ = try await cluster.coterie(["scatter", "--to", name], input: "bad")
                    }
                    let found = try await errors()
                    guard wanted.allSatisfy({ found[$0] == $1 }) else { throw TestFailure("\(found)") }
                    return true
                }
                #expect(try await cluster.ok(["logs", "crash-leaf-0"]).stdout.contains("no index\n"))
                try await eventually("successes end the problems", within: 60, every: 0.5) {
                    for name in ["merge", "lazy"] {
                        _ = try await cluster.coterie(["scatter", "--to", name], input: "good")
                    }
                    return try await Array(errors().keys) == ["crash-leaf"]
                }
            }
        }

        @Test func slowAndCrashingShardsGiveMarkedPartialAnswers() async throws {
            try await withCluster(1) { cluster in
                let manifest = """
                    apiVersion: coterie.internal/v1alpha1
                    kind: ScatterGather
                    metadata: {name: s}
                    spec:
                      service: {roots: 1}
                      index: 4
                      parallel: 2
                      deadline: 30s
                      setup: echo data$COTERIE_SHARD/$COTERIE_SHARDS > own
                      leaf: |
                        while read -r request; do
                          case $request in
                            crash$COTERIE_SHARD) exit 3;;
                            slow$COTERIE_SHARD) until [ -e /tmp/go ]; do sleep 0.05; done;;
                          esac
                          echo "$(cat own) $request"
                        done
                    """
                try await cluster.ok(["apply", "--wait", "-f", "-"], input: manifest)
                func ask(_ request: String, _ flags: String...) async throws -> Outcome {
                    try await cluster.coterie(["scatter", "--to", "s"] + flags, input: request)
                }
                func answers(_ shards: [Int], _ request: String) -> [String] { shards.map { "data\($0)/4 \(request)" } }
                #expect(try await ask("a").lines == answers([0, 1, 2, 3], "a"))

                let crashed = try await ask("crash2")
                #expect(
                    crashed.code == 1 && crashed.stderr.contains("shard 2: the command ended with exit code 3"),
                    "\(crashed)")
                let partial = try await ask("crash0", "--min-success", "0.75")
                #expect(partial.code == 0 && partial.lines == answers([1, 2, 3], "crash0"), "\(partial)")
                #expect(partial.errorLines == ["coterie: s: partial answer from 3 of 4 shards; missing: 0"])

                // Shard 0 shares its pod with the slow one.
                let slow = try await eventually("the others answer in time", within: 60) {
                    let slow = try await ask("slow1", "--min-success", "0.75", "--deadline", "300ms")
                    return slow.code == 0 ? slow : nil
                }
                #expect(slow.lines == answers([0, 2, 3], "slow1") && slow.stderr.contains("missing: 1"), "\(slow)")
                let late = try await ask("slow1", "--deadline", "100ms")
                #expect(
                    late.code == 6 && late.stdout.isEmpty && late.stderr.contains("no answer within 100ms"), "\(late)")
                try await cluster.ok(["exec", "s-leaf-0", "--", "touch", "/tmp/go"])
                #expect(try await ask("c").lines == answers([0, 1, 2, 3], "c"))

                try await cluster.ok(["delete", "pod", "s-leaf-0"])
                try await eventually("a new pod has the same shards", within: 60) {
                    try await cluster.coterie(["exec", "s-leaf-0", "--", "test", "!", "-e", "/tmp/go"]).code == 0
                }
                try await eventually("it serves", within: 60) {
                    try await ask("d").lines == answers([0, 1, 2, 3], "d")
                }

                let curl = ["exec", "s-leaf-1", "--", "curl", "-sSi", "--noproxy", "*"]
                let posted = try await cluster.ok(
                    curl + ["-H", "Expect: 100-continue", "-d", "crash3", "http://s/?min-success=0.5"])
                for line in [
                    "100 Continue", "200 OK", "Coterie-Answered: 3\r\nCoterie-Missing: 3\r\n", "data2/4 crash3",
                ] {
                    #expect(posted.stdout.utf8.firstRange(of: line.utf8) != nil, "\(posted)")
                }
                #expect(try await cluster.ok(curl + ["http://s/?q=%zz"]).stdout.hasPrefix("HTTP/1.1 400"))
            }
        }
    }
}
