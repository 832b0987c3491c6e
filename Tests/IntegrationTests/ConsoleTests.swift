// The console: a client process beside the agent that only reads, and only for those who ask for it by its name.
import Foundation
import TestSupport
import Testing
import Wire

extension Integration {
    @Suite(
        .enabled(
            if: Programs.hasConsole && Programs.find("curl") != nil,
            "coterie-console is not built here, or curl is missing"))
    struct Console {
        private func get(_ cluster: TestCluster, _ path: String, _ more: String..., user: Int64? = nil) async throws
            -> (
                code: Int, body: String
            )
        {
            let url = "http://127.0.0.1:\(cluster.nodes[0].httpPort)\(path)"
            let curl = try #require(Programs.find("curl"))
            let outcome = try await cluster.run(
                program: curl, ["-s", "-m", "5", "-w", "\n%{http_code}"] + more + [url], user: user)
            let end = outcome.stdout.lastIndex(of: "\n") ?? outcome.stdout.startIndex
            return (Int(outcome.stdout[end...].filter(\.isNumber)) ?? 0, String(outcome.stdout[..<end]))
        }

        @Test func consoleListsJobsAndSettingsWithoutBodiesOrOutput() async throws {
            try await withCluster(1, http: true) { cluster in
                try await cluster.ok(["queue", "put", "t", "--keep-result"], input: "secret")
                try await cluster.ok(["work", "t", "--until-empty", "--", "cat >&2; exit 65"])
                try await eventually("the console is healthy", within: 20) {
                    try await get(cluster, "/healthz").code == 200
                }
                let jobs = try await get(cluster, "/v1/queues/t/jobs/buried/10").body
                #expect(jobs.contains(#""exitCode":65"#) && !jobs.contains("secret"), "\(jobs)")
                #expect(try await get(cluster, "/v1/queues/t/settings").body.contains("max-attempts"))
                for path in ["/v1/queues/t/peek", "/v1/jobs/1/outcome"] {
                    #expect(try await get(cluster, path).code == 404)
                }
            }
        }

        @Test func consoleAnswersWhatTheContractSays() async throws {
            try await withCluster(1, http: true) { cluster in
                try await eventually("the console is healthy", within: 20) {
                    try await get(cluster, "/healthz").code == 200
                }
                let metrics = try await get(cluster, "/metrics")
                #expect(metrics.code == 200 && metrics.body.contains("# TYPE coterie_"), "\(metrics)")
                #expect(metrics.body.contains("\ncoterie_queue_memory_limit_bytes "), "\(metrics)")
                let status = try JSONValue(parsing: try await get(cluster, "/v1/status").body)
                #expect(status["node"]?["name"] == "n0" && status["members"]?["alive"] == 1)
                let members = try JSONValue(parsing: try await get(cluster, "/v1/members").body)
                #expect(members["members"]?.arrayValue?.first?["state"] == "alive")
                #expect(try await get(cluster, "/").body.contains("<html"))
                #expect(try await get(cluster, "/v1/nothing").code == 404)
                // A page of another site that a browser was talked into asking us for.
                let foreign = try await get(cluster, "/v1/status", "-H", "Host: evil.example")
                #expect((400...499).contains(foreign.code) && !foreign.body.contains("n0"), "\(foreign)")
                let write = try await get(cluster, "/v1/status", "-X", "POST")
                #expect(write.code == 405, "\(write)")
                let head = try await get(cluster, "/", "--head")
                #expect(head.code == 200 && !head.body.contains("<html"), "\(head)")
                // Two requests over one connection, and a stream that the client leaves after a second.
                let two = try await get(cluster, "/healthz", "http://127.0.0.1:\(cluster.nodes[0].httpPort)/v1/leader")
                #expect(two.body.contains("ok") && two.body.contains("\"name\":\"n0\""), "\(two)")
                let events = try await get(cluster, "/v1/events", "-N", "-m", "1")
                #expect(events.code == 200 && events.body.contains("event: leader.change\ndata: {"), "\(events)")
                #expect(try await get(cluster, "/v1/events?after=1000000", "-N", "-m", "1").body.isEmpty)
            }
        }

        @Test(
            .enabled(if: Programs.isRoot, "another user's processes need root"),
            arguments: [("owner", false), ("local", true)])
        func anotherUserReadsHealthAloneUnlessAllOfTheMachineMayReadMore(users: String, served: Bool) async throws {
            try await withCluster(1, http: true, extra: ["--http-users", users]) { cluster in
                try await eventually("the console is healthy", within: 20) {
                    try await get(cluster, "/healthz", user: 65_534).code == 200
                }
                for path in ["/", "/metrics", "/v1/status", "/v1/pods/any/logs", "/v1/events"] {
                    let answer = try await get(cluster, path, "-m", "1", user: 65_534)
                    #expect((answer.code == 403) == !served, "\(path): \(answer)")
                    #expect(served || answer.body.contains("--http-users local"), "\(path): \(answer)")
                }
                #expect(try await get(cluster, "/v1/status").code == 200)
            }
        }

        @Test func otherHostsReachTheConsoleOnDemandOnly() async throws {
            try await withCluster(1, http: true, extra: ["--http", "0.0.0.0:0", "--http-users", "any"]) { cluster in
                let node = cluster.nodes[0]
                #expect(node.http?.hasPrefix("0.0.0.0:") == true)
                try await eventually("the console is healthy", within: 20) {
                    try await get(cluster, "/healthz").code == 200
                }
                // Not the address that a console on loopback listens at.
                let other = try await get(cluster, "/healthz", "http://127.0.0.2:\(node.httpPort)/v1/status")
                #expect(other.body.contains("\"name\":\"n0\""), "\(other)")
                #expect(try await get(cluster, "/healthz", "-H", "Host: node1:7631").code == 200)
                #expect(try await get(cluster, "/healthz", "-H", "Host: rebound.example").code == 403)
            }
        }

        @Test(.enabled(if: Programs.isRoot, "another user's processes need root"))
        func strangersShowACredentialOverHTTPS() async throws {
            try await withCluster(1, http: true, extra: ["--http", "0.0.0.0:0"]) { cluster in
                let node = cluster.nodes[0]
                let curl = try #require(Programs.find("curl"))
                let certificate = try cluster.file(
                    "console.crt", String(contentsOfFile: node.data + "/keys/console.crt", encoding: .utf8))
                chmod(cluster.directory, 0o755)
                chmod(certificate, 0o644)
                func ask(_ path: String, _ more: [String] = [], user: Int64? = 65_534) async throws -> Outcome {
                    try await cluster.run(
                        program: curl,
                        ["-s", "-m", "10", "-w", "\n%{http_code}", "--cacert", certificate] + more
                            + ["https://127.0.0.1:\(node.httpPort)\(path)"], user: user)
                }
                try await eventually("the console is healthy") { try await ask("/healthz").lines.last == "200" }
                #expect(try await ask("/v1/status", user: nil).lines.last == "200", "the agent's user needs none")
                let asked = try await ask("/v1/status", ["-D", "-"])
                #expect(asked.lines.last == "401" && asked.stdout.contains("WWW-Authenticate: Basic"), "\(asked)")
                func credential(_ name: String, _ allow: String) async throws -> String {
                    try await cluster.json(["credential", "create", "--allow", allow, "--name", name])["key"]?
                        .stringValue ?? ""
                }
                let (reader, worker) = (try await credential("r", "read"), try await credential("w", "queue:t"))
                for show in [["-u", "me:\(reader)"], ["-H", "Authorization: Bearer \(reader)"]] {
                    let shown = try await ask("/v1/status", show)
                    #expect(shown.lines.last == "200" && shown.stdout.contains("\"name\":\"n0\""), "\(shown)")
                }
                let other = try await ask("/v1/status", ["-u", "me:\(worker)"])
                #expect(other.lines.last == "401" && other.stdout.contains("does not allow read"), "\(other)")
                let forged = String(reader.dropLast(4)) + (reader.hasSuffix("0000") ? "1111" : "0000")
                #expect(try await ask("/metrics", ["-u", "me:\(forged)"]).lines.last == "401")
                try await cluster.ok(["credential", "revoke", "r"])
                #expect(try await ask("/v1/status", ["-u", "me:\(reader)"]).lines.last == "401")
                let plain = try await cluster.run(
                    program: curl, ["-s", "-m", "10", "http://127.0.0.1:\(node.httpPort)/healthz"])
                #expect(plain.code != 0 && plain.stdout.isEmpty, "\(plain)")
            }
        }

        @Test func consoleEndsWithItsAgent() async throws {
            try await withCluster(1, http: true) { cluster in
                try await eventually("the console is healthy", within: 20) {
                    try await get(cluster, "/healthz").code == 200
                }
                try await cluster.kill9(cluster.nodes[0])
                try await eventually("the console is gone", within: 10) {
                    ProcessTable.processes(running: cluster.nodes[0].data + "/agent.sock").isEmpty
                }
            }
        }
    }
}
