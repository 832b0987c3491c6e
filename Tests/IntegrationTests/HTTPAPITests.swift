// The HTTP API, through curl and through bare sockets.
import Foundation
import TestSupport
import Testing
import Wire

private typealias Caller = HTTPCaller

/// The heads of a result stream, each with its output.
private func records(_ stream: [UInt8]) throws -> [(head: JSONValue, output: [UInt8])] {
    var (rest, found) = (stream[...], [(head: JSONValue, output: [UInt8])]())
    func take(_ count: Int64?) -> [UInt8] {
        defer { rest = rest.dropFirst(Int(count ?? 0)) }
        return Array(rest.prefix(Int(count ?? 0)))
    }
    while !rest.isEmpty {
        let length = take(4).reduce(Int64(0)) { $0 << 8 | Int64($1) }
        guard length > 0 else { continue }
        let head = try JSONValue(parsing: take(length))
        found.append((head, ["stderrBytes", "outputBytes", "filesBytes"].map { take(head[$0]?.intValue) }[1]))
    }
    return found
}

extension Integration {
    @Suite(
        .enabled(
            if: Programs.hasConsole && Programs.find("curl") != nil,
            "coterie-console is not built here, or curl is missing"))
    struct HTTPAPI {
        private static let everyone = ["GET /healthz", "GET /readyz", "GET /openapi.json"]
        private static let reads = """
            / /page/{file} /metrics /v1/status /v1/members /v1/leader /v1/version /v1/queues /v1/queues/{queue} \
            /v1/queues/{queue}/settings /v1/queues/{queue}/jobs /v1/queues/{queue}/jobs/{state} \
            /v1/queues/{queue}/jobs/{state}/{limit} /v1/queues/{queue}/buried/{job} /v1/elections /v1/elections/{name} /v1/pods /v1/pods/{name} \
            /v1/pods/{name}/logs /v1/logs /v1/workloads/{kind} /v1/workloads/{kind}/{name}/history /v1/flows /v1/services /v1/services/{name} /v1/gathers /v1/gathers/{id} \
            /v1/gathers/{id}/attempts /v1/gathers/{id}/history /v1/gathers/{id}/timings /v1/reservations /v1/events /v1/problems /v1/traffic /v1/usage /v1/usage/{node} \
            /v1/history/nodes /v1/history/queues /v1/history/queues/{queue} /v1/gathers/{id}/usage /v1/gathers/{id}/stderr
            """.split(separator: " ").map { "GET \($0)" }
        private static let manifest = #"{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "x"}}"#
        /// The lowest role below `operator` that may send each of the other requests, if any. The job is somebody else's.
        private static let writes: [String: (role: String, query: String, body: String)] = [
            "POST /v1/gathers": ("runner", "", #"{"leaf": "true", "open": true, "nodeSelector": {"no": "node"}}"#),
            "PUT /v1/gathers/{id}/files": ("", "", ""), "PUT /v1/gathers/{id}/input": ("", "", ""),
            "POST /v1/gathers/{id}/shards": ("", "?first=0", ""), "POST /v1/gathers/{id}/keepalive": ("", "", ""),
            "POST /v1/gathers/{id}/resume": ("", "", ""), "GET /v1/gathers/{id}/files": ("", "", ""),
            "POST /v1/gathers/{id}/known": ("", "", #"{"sha256": []}"#),
            "POST /v1/gathers/{id}/row-files": ("", "", ""), "PUT /v1/gathers/{id}/retry-files": ("", "", ""),
            "PUT /v1/gathers/{id}/values/{name}": ("", "?size=1", ""),
            "POST /v1/gathers/{id}/values/{name}": ("", "", #"{"size": 1, "parts": []}"#),
            "POST /v1/gathers/{id}/drop-values": ("", "", #"{"names": []}"#),
            "POST /v1/gathers/{id}/acknowledge": ("", "", #"{"position": 0, "run": 1}"#),
            "POST /v1/gathers/{id}/cancel": ("", "", ""), "POST /v1/gathers/{id}/retry": ("", "", ""),
            "DELETE /v1/gathers/{id}": ("", "", ""), "GET /v1/gathers/{id}/wait": ("", "", ""),
            "GET /v1/gathers/{id}/output": ("", "", ""), "GET /v1/gathers/{id}/results": ("", "", ""),
            "GET /v1/gathers/{id}/shards/{shard}/{part}": ("", "", ""), "GET /v1/gathers/{id}/out": ("", "", ""),
            "GET /v1/gathers/{id}/running": ("", "", ""), "GET /v1/gathers/{id}/failed": ("", "", ""),
            "GET /v1/gathers/{id}/checkpoints": ("", "", ""), "GET /v1/gathers/{id}/checkpoints/{shard}": ("", "", ""),
            "POST /v1/gathers/{id}/update": ("", "", #"{"retries": 1}"#),
            "GET /v1/gathers/{id}/logs": ("", "", ""), "GET /v1/gathers/{id}/direct": ("", "", ""),
            "POST /v1/gathers/{id}/direct": ("", "?channel=0&first=0", ""),
            "POST /v1/gathers/{id}/cancel-shards": ("", "", #"{"shards": []}"#),
            "POST /v1/queues/{queue}/jobs": ("submitter", "", #"{"jobs": [{"body": "x"}]}"#),
            "POST /v1/queues/{queue}/reserve": ("", "", ""), "GET /v1/queues/{queue}/peek/{job}": ("reader", "", ""),
            "POST /v1/queues/{queue}/retry": ("", "", #"{"count": 1}"#),
            "POST /v1/reservations": ("", "", #"{"jobs": [{"id": 1, "lease": 1}]}"#),
            "POST /v1/locks/{name}/acquire": ("", "", #"{"holder": "h"}"#),
            "POST /v1/locks/{name}/renew": ("", "", #"{"token": 1}"#),
            "POST /v1/locks/{name}/release": ("", "", #"{"token": 1}"#), "POST /v1/apply": ("", "", manifest),
            "POST /v1/delete": ("", "", manifest), "DELETE /v1/objects/{kind}/{name}": ("", "", ""),
        ]

        private static func filled(_ route: String) -> String {
            let values: [String: String] = [
                "kind": "Deployment", "state": "all", "limit": "5", "shard": "0", "part": "output", "job": "1",
            ]
            return route.replacing(/\{(\w+)\}/) { values[String($0.1)] ?? "x" } + (writes[route]?.query ?? "")
        }

        @Test(.enabled(if: Programs.isRoot, "another user's processes need root"))
        func everyRouteAllowsItsRolesAndNobodyElse() async throws {
            try await withCluster(1, http: true) { cluster in
                let owner = try await Caller(cluster, role: "operator")
                try await owner.ok("POST /v1/gathers", #"{"name": "x", "leaf": "echo secret"}"#)
                try await owner.ok("GET /v1/gathers/x/output")
                try await owner.ok("POST /v1/queues/x/jobs", #"{"jobs": [{"body": "x"}, {"body": "y"}]}"#)
                // Without a buried job, a retry only reads.
                let reserved = try await owner.ok("POST /v1/queues/x/reserve").json["jobs"]?.arrayValue?.first
                let (id, lease) = (try #require(reserved?["id"]?.intValue), try #require(reserved?["lease"]?.intValue))
                try await owner.ok(
                    "POST /v1/reservations", #"{"jobs": [{"id": \#(id), "lease": \#(lease), "action": "bury"}]}"#)
                let paths = try await owner.ok("GET /openapi.json").json["paths"]?.objectValue ?? []
                let routes = paths.flatMap { path in
                    (path.value.objectValue ?? []).map { "\($0.key.uppercased()) \(path.key)" }
                }
                #expect(Set(routes) == Set(Self.everyone + Self.reads + Self.writes.keys))
                func status(_ route: String, _ caller: Caller, authorization: String? = nil) throws -> Int {
                    try caller.open(Self.filled(route), Self.writes[route]?.body ?? "", authorization: authorization)
                        .status
                }

                // A browser sends a password by itself, so that must not be enough.
                let password = "Authorization: Basic " + Base64.encode(Array(":\(owner.token)".utf8))
                let mistyped =
                    "Authorization: Bearer " + owner.token.dropLast() + (owner.token.hasSuffix("0") ? "1" : "0")
                for route in Self.writes.keys {
                    for header in ["Accept: */*", password, mistyped] {
                        #expect(try status(route, owner, authorization: header) == 401, "\(route)")
                    }
                }
                let urls = (Self.everyone + Self.reads).flatMap {
                    ["-o", "/dev/null", "http://127.0.0.1:\(owner.node.httpPort)" + Self.filled($0).dropFirst(4)]
                }
                let stranger = try await cluster.run(
                    program: try #require(Programs.find("curl")), ["-s", "-m", "10", "-w", "%{http_code}\n"] + urls,
                    user: 65_534)
                #expect(stranger.lines == Self.everyone.map { _ in "200" } + Self.reads.map { _ in "403" })

                // Below, these roles delete the job before they get to its files.
                for role in ["operator", "admin"] {
                    let caller = try await Caller(cluster, role: role)
                    #expect(try status("GET /v1/gathers/{id}/files", caller) == 403, "\(role)")
                }

                for role in ["reader", "submitter", "runner", "operator", "admin"] {
                    let caller = try await Caller(cluster, role: role)
                    for route in routes {
                        let isAllowed: Bool =
                            ["operator", "admin"].contains(role) || Self.writes[route]?.role ?? role == role
                            || role == "submitter" && Self.writes[route]?.role == "reader"
                        // A runner has `read`, which does not cover the body of a queue job.
                        let isWithheld: Bool = role == "runner" && route == "GET /v1/queues/{queue}/buried/{job}"
                        let answer = try status(route, caller)
                        #expect(
                            isAllowed && !isWithheld ? [200, 201, 400, 404, 409].contains(answer) : answer == 403,
                            "\(role) \(route): \(answer)")
                    }
                }
                try await cluster.ok(["credential", "revoke", String(owner.token.split(separator: ":")[2])])
                try await eventually("the token is refused") { try status("POST /v1/apply", owner) == 401 }
                #expect(try status("GET /v1/status", owner) == 401)
            }
        }

        @Test func aRunnerShipsFilesReadsFailuresAndRetries() async throws {
            try await withCluster(1, http: true) { cluster in
                let runner = try await Caller(cluster, role: "runner")
                _ = try cluster.file(
                    "leaf.sh",
                    "cat; echo $COTERIE_SHARD >$COTERIE_OUT/n; [ $COTERIE_SHARD = 0 ] || { echo bad >&2; exit 65; }")
                _ = try await cluster.run(
                    program: "/bin/tar", ["-cf", cluster.directory + "/a.tar", "-C", cluster.directory, "leaf.sh"])
                let archive = try #require(FileManager.default.contents(atPath: cluster.directory + "/a.tar"))
                func submit(_ name: String, as caller: Caller) async throws {
                    try await caller.ok(
                        "POST /v1/gathers", #"{"name": "\#(name)", "leaf": "sh leaf.sh", "open": true}"#)
                }
                try await submit("first", as: runner)
                #expect(try await runner.send("PUT /v1/gathers/first/files", archive.prefix(600)).status == 400)
                let digest = try #require(
                    try await runner.send("PUT /v1/gathers/first/files", archive).json["sha256"]?.stringValue)
                try await submit("second", as: runner)
                try await runner.ok("PUT /v1/gathers/second/files?sha256=\(digest)")
                let other = try await Caller(cluster, role: "runner")
                try await submit("third", as: other)
                #expect(try await other.send("PUT /v1/gathers/third/files?sha256=\(digest)").status == 404)
                for (caller, name) in [(runner, "first"), (other, "third")] {
                    try await caller.ok("POST /v1/gathers/\(name)/cancel")
                    try await caller.ok("DELETE /v1/gathers/\(name)")
                }

                for _ in 0..<2 {
                    let stored = try await runner.ok(
                        "PUT /v1/gathers/second/input?records=csv", "a,b\n1,\"x\ny\"\n2,z\n")
                    #expect(stored.json["shards"] == 2)
                }
                #expect(try await runner.send("PUT /v1/gathers/second/input", "other\n").status == 409)
                let job = try await runner.ok("GET /v1/gathers/second/wait").json
                #expect(job["state"] == "failed" && job["mine"] == true, "\(job)")
                #expect(try await other.ok("GET /v1/gathers/second").json["mine"] == false)
                #expect(try await runner.send("GET /v1/gathers/second/output").status == 409)
                #expect(try await runner.ok("GET /v1/gathers/second/shards/1/stderr").text == "bad\n")
                #expect(try await runner.ok("GET /v1/gathers/second/shards/0/files").text.hasPrefix("n\0"))
                try await runner.ok("POST /v1/gathers/second/retry", #"{"leaf": "cat"}"#)
                #expect(try await runner.ok("GET /v1/gathers/second/output?mine=1").text == "a,b\n1,\"x\ny\"\n2,z\n")
                let admin = try await Caller(cluster, role: "admin")
                #expect(try await admin.send("GET /v1/gathers/second/output?mine=1").status == 403)

                let manifest = """
                    {"apiVersion": "coterie.internal/v1alpha1", "kind": "ScatterGather", "metadata": {"name": "applied"},
                     "spec": {"leaf": "echo hello", "index": 1}}
                    """
                for _ in 0..<2 { try await runner.ok("POST /v1/apply", manifest, key: "once") }
                #expect(try await runner.ok("GET /v1/gathers/applied/output").text == "hello\n")
            }
        }

        @Test func requestsThatAreRepeatedAtAnotherNodeTakeEffectOnce() async throws {
            try await withCluster(3, http: true) { cluster in
                let first = try await Caller(cluster, role: "operator")
                let callers = cluster.nodes.map(first.at)
                /// The one answer that all nodes give.
                func everywhere(_ request: String, _ body: String, key: String, _ field: String) async throws
                    -> JSONValue
                {
                    var answers: Set<JSONValue?> = []
                    for caller in callers { answers.insert(try await caller.ok(request, body, key: key).json[field]) }
                    #expect(answers.count == 1, "\(request)")
                    return try #require(answers.compactMap { $0 }.first)
                }
                _ = try await everywhere(
                    "POST /v1/queues/q/jobs", #"{"jobs": [{"bodyBase64": "/w=="}, {"body": "b"}]}"#, key: "c/1", "jobs")
                let job = try #require(
                    try await everywhere("POST /v1/queues/q/reserve", "", key: "c/2", "jobs").arrayValue?.first)
                #expect(job["bodyBase64"] == "/w==")
                let done: JSONValue = ["jobs": [["id": job["id"] ?? 0, "lease": job["lease"] ?? 0]]]
                #expect(
                    try await everywhere("POST /v1/reservations", done.text(), key: "c/3", "jobs").arrayValue?.first?[
                        "outcome"] == "ok")
                #expect(
                    try await first.ok("POST /v1/queues/q/reserve", #"{"count": 9}"#).json["jobs"]?.arrayValue?.count
                        == 1)

                let options = #"{"leaf": "cat", "open": true, "streamLeaf": true, "frames": true, "parallel": 1}"#
                let path =
                    "/v1/gathers/"
                    + (try await everywhere("POST /v1/gathers", options, key: "job", "id").stringValue ?? "")
                let large = Array([[UInt8]](repeating: Array(0...250), count: 20_000).joined())
                let shards: [[UInt8]] = [Array("early".utf8), [], [0, 10, 255], large, [1]]
                func append(_ range: Range<Int>, at node: Int, end: Int = 0) async throws -> Caller.Answer {
                    try await callers[node].send(
                        "POST \(path)/shards?first=\(range.lowerBound)&end=\(end)", framedShards(Array(shards[range])))
                }
                #expect(try await append(0..<2, at: 0).json["shards"] == 2)
                let live = try callers[2].open("GET \(path)/results")
                #expect(live.receive { $0.contains("early") }.contains("early"), "results come while the input is open")
                #expect(try await append(3..<4, at: 1).status == 409)
                #expect(try await append(1..<4, at: 1).json["shards"] == 4)
                #expect(try await append(2..<3, at: 0).json["shards"] == 4)
                for node in [2, 0] { #expect(try await append(3..<5, at: node, end: 1).json["shards"] == 5) }
                let all = try records(await callers[1].ok("GET \(path)/results").body)
                #expect(all.dropLast().map(\.output) == shards)
                #expect(all.last?.head["end"]?["state"] == "succeeded")
                let rest = try records(
                    await first.ok("GET \(path)/results?from=\(all[3].head["position"]?.intValue ?? 0)").body)
                #expect(rest.map { $0.head["shard"] } == [4, nil])
                try await first.ok("POST \(path)/acknowledge", #"{"position": 5, "run": 1, "whole": true}"#)
                #expect(try await first.ok("GET \(path)").json["collected"] == true)
            }
        }

        @Test func badRequestsAreRefusedWithTheirReason() async throws {
            try await withCluster(1, http: true) { cluster in
                let caller = try await Caller(cluster, role: "operator")
                let stalled = try caller.open("POST /v1/gathers", "{", length: 100)
                let silent = try RawConnection(port: caller.node.httpPort, readLimit: 60)
                #expect(try caller.open("POST /v1/gathers", length: 1 << 30).status == 413)
                #expect(try await caller.send("POST /v1/apply", [UInt8](repeating: 32, count: 5 << 20)).status == 413)
                for (request, body, words) in [
                    ("POST /v1/gathers", "{", "invalid JSON"),
                    ("POST /v1/gathers", #"{"leaf": "x", "line": 1}"#, "unknown field line"),
                    ("POST /v1/gathers", #"{"leaf": "x", "retries": -1}"#, "retries must be"),
                    ("POST /v1/gathers", #"{"leaf": "x", "files": {"../a": ""}}"#, "relative path"),
                    ("POST /v1/queues/q/jobs", #"{"jobs": [{"body": 1}]}"#, "jobs[0].body must be"),
                    ("POST /v1/gathers/x/shards", "", "first is missing"),
                    ("POST /v1/gathers/x/shards?first=0", "abcdef", "ends inside"),
                    ("POST /v1/apply", "kind: Pod", "body:1"),
                ] {
                    let answer = try await caller.send(request, body)
                    #expect(answer.status == 400 && answer.text.contains(words), "\(answer.text)")
                }

                let token = try await caller.ok(
                    "POST /v1/locks/l/acquire", #"{"holder": "a", "ttlMilliseconds": 600000}"#
                ).json["token"]
                let held = JSONValue.object([.init("token", token ?? 0)]).text()
                #expect(try await caller.send("POST /v1/locks/l/acquire", #"{"holder": "b"}"#).status == 409)
                let waiting = try caller.open(
                    "POST /v1/locks/l/acquire", #"{"holder": "b", "waitMilliseconds": 60000}"#)
                try await caller.ok("POST /v1/locks/l/renew", held)
                try await caller.ok("POST /v1/locks/l/release", held)
                #expect(waiting.status == 200)
                #expect(try await caller.send("POST /v1/locks/l/renew", held).status == 409)

                for connection in [stalled, silent] {
                    try await eventually("the slow connection is closed", within: 60) { connection.isClosed }
                }
            }
        }

        @Test func aSelfSignedCertificateOfAnEarlierReleaseStays() async throws {
            try await withCluster(1, http: true, extra: ["--http", "0.0.0.0:0"]) { cluster in
                let (node, file) = (cluster.nodes[0], cluster.nodes[0].data + "/keys/console.crt")
                try await cluster.kill9(node)
                // Earlier releases wrote no comment.
                let old = try String(contentsOfFile: file, encoding: .utf8).drop { $0 != "-" }
                try old.write(toFile: file, atomically: false, encoding: .utf8)
                try await cluster.restart(node)
                #expect(try String(contentsOfFile: file, encoding: .utf8) == old)
            }
        }

        @Test func aLoginTrustsTheConsolesOfAllNodes() async throws {
            try await withCluster(2, expect: 1, http: true, extra: ["--http", "0.0.0.0:0"]) { cluster in
                let state = ["XDG_STATE_HOME": cluster.directory + "/laptop"]
                let token = try await cluster.json(["token", "login", "--role", "runner"])["token"]?.stringValue ?? ""
                let outcome = try await cluster.run(["login", "--name", "far", token], extra: state)
                try #require(outcome.code == 0, "\(outcome)")
                func saved(_ suffix: String) throws -> String {
                    try String(
                        contentsOfFile: cluster.directory + "/laptop/coterie/logins/far." + suffix, encoding: .utf8)
                }
                let consoles =
                    try JSONValue(parsing: saved("json"))["consoles"]?.arrayValue?.compactMap(\.stringValue) ?? []
                #expect(Set(consoles) == Set(cluster.nodes.map { "127.0.0.1:\($0.httpPort)" }))
                let arguments = [
                    "-sS", "--cacert", try cluster.file("authority.crt", saved("crt")), "-H",
                    "Authorization: Bearer " + (try saved("key").dropLast()),
                ]
                let curl = try #require(Programs.find("curl"))
                for console in consoles {
                    try await eventually("the console answers over HTTPS") {
                        try await cluster.run(program: curl, arguments + ["https://\(console)/v1/gathers/x/wait"])
                            .stdout
                            .contains("notFound")
                    }
                }
            }
        }
    }
}
