// A request that is sent again takes effect once and exactly, a different one is refused, and a cut download shows.
import Foundation
import TestSupport
import Testing
import Wire

private func numbered(_ count: Int) -> [UInt8] { Array((0..<count).map { "line \($0) of the input\n" }.joined().utf8) }

extension HTTPCaller {
    fileprivate func openJob(_ name: String, _ options: String = #""lines": 20000"#) async throws {
        try await ok("POST /v1/gathers", #"{"name": "\#(name)", "leaf": "cat", "open": true, \#(options)}"#)
    }

    /// Sends the beginning of an input in small writes, and returns when the job has committed some of it.
    fileprivate func beginUpload(_ name: String, _ input: [UInt8], upTo end: Int) async throws -> RawConnection {
        let connection = try open("PUT /v1/gathers/\(name)/input", length: input.count)
        for start in stride(from: 0, to: end, by: 70_001) {
            connection.send(String(decoding: input[start..<min(start + 70_001, end)], as: UTF8.self))
        }
        try await eventually("a segment is committed", within: 60) {
            try await ok("GET /v1/gathers/\(name)").json["shards"]?["total"]?.intValue ?? 0 > 0
        }
        return connection
    }

    func head(_ request: String, version: String = "1.0", host: String = "localhost") throws -> String {
        let connection = try RawConnection(port: node.httpPort, readLimit: 60)
        connection.send("\(request) HTTP/\(version)\r\nHost: \(host)\r\nAuthorization: Bearer \(token)\r\n\r\n")
        return connection.receive { $0.contains("\r\n\r\n") }
    }
}

extension Integration {
    @Suite(
        .enabled(
            if: Programs.hasConsole && Programs.find("curl") != nil,
            "coterie-console is not built here, or curl is missing"))
    struct RepeatedRequests {
        @Test func aBrokenUploadIsRepeatedExactlyAndOtherBytesAreRefused() async throws {
            try await withCluster(1, http: true) { cluster in
                let runner = try await HTTPCaller(cluster, role: "runner")
                let input = numbered(400_000)
                var other = input
                other[100] = UInt8(ascii: "x")
                for (name, end) in [("early", 3_300_000), ("late", 7_100_000)] {
                    try await runner.openJob(name)
                    // It stays open, as a connection does whose client has moved to another node.
                    let broken = try await runner.beginUpload(name, input, upTo: end)
                    let put = "PUT /v1/gathers/\(name)/input"
                    #expect(try await runner.send(put, other).status == 409)
                    #expect(try await runner.send(put, input.prefix(1_000)).status == 409)
                    #expect(try await runner.send(put, input).json["shards"] == 20)
                    broken.send(String(decoding: input[end...], as: UTF8.self))
                    #expect(broken.status == 200)
                    let isExact = try await runner.ok("GET /v1/gathers/\(name)/output").body == input
                    #expect(isExact)
                    #expect(try await runner.send(put, input).status == 200)
                    for body in [other, input + [10], Array(input.dropLast()), []] {
                        #expect(try await runner.send(put, body).status == 409)
                    }
                    #expect(try await runner.send(put + "?header=1", input).status == 409)
                }
            }
        }

        @Test func inputWithAnotherDigestNeverEndsAndShardsAreCompared() async throws {
            try await withCluster(1, http: true) { cluster in
                let runner = try await HTTPCaller(cluster, role: "runner")
                try await runner.openJob("digest")
                let ofABC = ["Content-Digest: sha-256=:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=:"]
                #expect(try await runner.send("PUT /v1/gathers/digest/input", "abd".utf8, headers: ofABC).status == 400)
                #expect(try await runner.send("PUT /v1/gathers/digest/input", "abc".utf8, headers: ofABC).status == 200)
                #expect(try await runner.ok("GET /v1/gathers/digest/output").text == "abc")

                try await runner.openJob("parts")
                for (shards, status) in [
                    (["a", "b"], 200), (["a", "c"], 409), (["a", "bb"], 409), (["a", "b", "c"], 200),
                ] {
                    let body = framedShards(shards.map { Array($0.utf8) })
                    #expect(try await runner.send("POST /v1/gathers/parts/shards?first=0", body).status == status)
                }
            }
        }

        @Test func aUsedKeyRefusesAnotherRequest() async throws {
            try await withCluster(1, http: true) { cluster in
                let caller = try await HTTPCaller(cluster, role: "operator")
                func put(_ queue: String, _ job: String = #""body": "x", "priority": 1"#, key: String) async throws
                    -> Int
                {
                    try await caller.send("POST /v1/queues/\(queue)/jobs", #"{"jobs": [{\#(job)}]}"#, key: key).status
                }
                #expect(try await put("mail", key: "order/17") == 201)
                #expect(try await put("mail", #""priority": 1, "body": "x""#, key: "order/17") == 201)
                #expect(try await put("ship", key: "order/17") == 409)
                #expect(try await put("ship", key: "order/18") == 201)
                #expect(try await put("ship", key: "order/16") == 409)
                // A plain key counts for one route.
                for queue in ["mail", "ship"] { #expect(try await put(queue, key: "plain") == 201) }
                #expect(try await put("mail", #""body": "y""#, key: "plain") == 409)
                for queue in ["mail", "ship"] {
                    #expect(try await caller.ok("GET /v1/queues/\(queue)").json["current-jobs-ready"] == 2)
                }
                for (value, status) in [("1", 200), ("2", 409), ("1", 200)] {
                    let manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: '\(value)'}}"
                    #expect(try await caller.send("POST /v1/apply", manifest, key: "apply").status == status)
                }
                for (leaf, status) in [("true", 201), ("false", 409)] {
                    #expect(
                        try await caller.send("POST /v1/gathers", #"{"leaf": "\#(leaf)"}"#, key: "job").status == status
                    )
                }
            }
        }

        @Test func aProxyLearnsTheLengthOfADownloadAndBuffersNoStream() async throws {
            try await withCluster(1, http: true) { cluster in
                let runner = try await HTTPCaller(cluster, role: "runner")
                let failing = #""leaf": "cat; [ $COTERIE_SHARD != 1 ] || exit 65", "minSuccess": 0.5"#
                try await runner.ok("POST /v1/gathers", #"{"name": "plain", "input": "a\nb\nc\n", \#(failing)}"#)
                try await runner.openJob("table", #""lines": 1"#)
                try await runner.ok("PUT /v1/gathers/table/input?records=csv", "id\n1\n2\n")
                for (path, text) in [
                    ("plain/output", "a\nc\n"), ("table/output", "id\n1\n2\n"), ("table/shards/1/output", "id\n2\n"),
                ] {
                    #expect(try await runner.ok("GET /v1/gathers/\(path)").text == text)
                    let head = try runner.head("GET /v1/gathers/\(path)", host: "jobs.example.org")
                    #expect(head.contains("Content-Length: \(text.count)\r\n"), "\(head)")
                }
                let writer =
                    #"{"name": "files", "strict": false, "leaf": "touch é $COTERIE_OUT/a; tail -f /dev/null &", "merge": "touch total"}"#
                try await runner.ok("POST /v1/gathers", writer)
                let notes = try runner.head("GET /v1/gathers/files/output")
                for text in [
                    "Coterie-Shards-With-Files: 1", "%C3%A9, left by shard 0", "were killed",
                    "total, left by the merge",
                ] {
                    #expect(notes.contains(text), "\(notes)")
                }
                let encoded = try await runner.send("POST /v1/gathers", "{}".utf8, headers: ["Content-Encoding: gzip"])
                #expect(encoded.status == 400 && encoded.text.contains("Content-Encoding"))
                #expect(try runner.head("GET /v1/gathers/table/results").contains("X-Accel-Buffering: no\r\n"))
                #expect(try !runner.head("HEAD /v1/gathers/table/results", version: "1.1").contains("chunked"))
                #expect(try runner.head("GET /v1/gathers/table", host: "jobs.example.org").contains(" 200 OK"))
            }
        }

        @Test func noRowIsDroppedAsAHeaderInAnyClient() async throws {
            try await withCluster(1, http: true) { cluster in
                let table = "id,country\n1,DE\n2,FR\n3,DE\n4,US\n"
                func scatter(_ name: String, _ leaf: String, _ more: String...) async throws -> Outcome {
                    try await cluster.ok(
                        ["scatter", "--name", name, "--csv", "--lines", "2", "--leaf", leaf] + more, input: table)
                }
                let json = try await scatter("json", #"awk -F, 'NR > 1 {print "{\"country\": \"" $2 "\"}"}'"#)
                #expect(json.lines == ["DE", "FR", "DE", "US"].map { #"{"country": "\#($0)"}"# })
                let count = "echo total; tail -n +2 | wc -l"
                let merged = try await scatter("merged", count, "--no-strict", "--merge", "wc -l")
                let unmerged = try await scatter("unmerged", count, "--no-strict")
                #expect(merged.stdout == "4\n" && unmerged.stdout == "total\n2\ntotal\n2\n")
                let caller = try await HTTPCaller(cluster, role: "operator")
                for (name, outcome) in [("merged", merged), ("unmerged", unmerged)] {
                    #expect(outcome.stderr.contains("--output-header"), "\(outcome)")
                    #expect(
                        try caller.head("GET /v1/gathers/\(name)/output").contains("Coterie-Warning: all 2 results"))
                }
                let stated = try await scatter("stated", count, "--output-header", "1", "--merge", "cat")
                #expect(stated.stdout == "total\n2\n2\n" && stated.stderr == "", "\(stated)")
                let job = #"{"name": "http", "index": 2, "outputHeader": 1, "leaf": "echo n; echo $COTERIE_SHARD"}"#
                try await caller.ok("POST /v1/gathers", job)
                #expect(try await caller.ok("GET /v1/gathers/http/output").text == "n\n0\n1\n")
            }
        }
    }
}
