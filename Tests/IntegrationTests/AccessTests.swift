// Credentials and the rights of pods, between real processes.
import Foundation
import TestSupport
import Testing
import Wire

extension TestCluster {
    /// Runs a command with a key file over TCP, as a client on another host would.
    fileprivate func outside(_ words: [String], key: String, node: Int = 0, input: String? = nil) async throws
        -> Outcome
    {
        try await run(["--address", nodes[node].address, "--key", key] + words, input: input)
    }

    fileprivate func auditLog() throws -> [JSONValue] {
        try nodes.flatMap { node -> [JSONValue] in
            guard let text = try? String(contentsOfFile: node.data + "/audit.log", encoding: .utf8) else { return [] }
            return try text.split(separator: "\n").map { try JSONValue(parsing: String($0)) }
        }
    }
}

extension TestNode {
    /// Another thread writes the audit log, so a line may appear after the client has had its answer.
    func untilAudited(_ action: String) async throws {
        try await eventually("the audit log of \(name) tells of \(action)") {
            try String(contentsOfFile: data + "/audit.log", encoding: .utf8).contains(action)
        }
    }
}

extension Integration {
    @Suite struct Access {
        @Test func aCredentialOpensItsDoorsUntilItIsRevoked() async throws {
            try await withCluster(3) { cluster in
                let key = cluster.directory + "/shop.key"
                let made = try await cluster.json([
                    "credential", "create", "--allow", "queue:pages,election:boss", "--name", "shop", "--file", key,
                ])
                let id = try #require(made["id"]?.stringValue)
                #expect(try FileManager.default.attributesOfItem(atPath: key)[.posixPermissions] as? Int == 0o600)
                // At once, at every node.
                for node in 0..<3 {
                    let put = try await cluster.outside(["queue", "put", "pages"], key: key, node: node, input: "x")
                    #expect(put.code == 0, "\(put)")
                }
                #expect(try await cluster.outside(["elect", "boss", "--", "true"], key: key).code == 0)
                let refused = [
                    ["queue", "put", "other"], ["queue", "purge", "pages"], ["queue", "list"], ["status"],
                    ["get", "pods"],
                    ["credential", "list"], ["transfer"], ["election", "show", "other"],
                    ["snapshot", "save", key + "x"],
                ]
                for words in refused {
                    let outcome = try await cluster.outside(words, key: key, input: "x")
                    #expect(outcome.code == 5 && outcome.stderr.contains("does not allow"), "\(outcome)")
                }
                let node = try await cluster.run([
                    "agent", "--data", cluster.directory + "/other", "--join", cluster.nodes[0].address, "--key", key,
                ])
                #expect(node.code == 5 && node.stderr.contains("a node needs the cluster's key"), "\(node)")

                try await cluster.ok(["credential", "revoke", "shop"])
                let late = try await cluster.outside(["queue", "put", "pages"], key: key, node: 2, input: "x")
                #expect(late.code == 5 && late.stderr.contains("revoked"), "\(late)")

                try await eventually("the audit log tells of it") {
                    let log = try cluster.auditLog()
                    let who = JSONValue.string("credential \(id)")
                    return log.contains { $0["who"] == who && $0["action"] == "queue.purge" && $0["allowed"] == false }
                        && log.contains { $0["who"] == who && $0["action"] == "queue.put" && $0["allowed"] == true }
                        && log.contains { $0["action"] == "credential.revoke" && $0["who"] == "operator" }
                }
            }
        }

        @Test func revocationAndExpiryEndWhatIsOpen() async throws {
            try await withCluster(1) { cluster in
                for isRevoked in [true, false] {
                    let key = cluster.directory + "/\(isRevoked).key"
                    let end = isRevoked ? "1h" : "4s"
                    try await cluster.ok([
                        "credential", "create", "--allow", "queue:t", "--name", "w", "--expires", end, "--file", key,
                    ])
                    let worker = try cluster.start([
                        "--address", cluster.nodes[0].address, "--key", key, "queue", "reserve", "t", "--wait", "5m",
                    ])
                    try await eventually("the worker waits") {
                        let tubes = try await cluster.json(["queue", "list"])["tubes"]?.arrayValue
                        return tubes?.first { $0["name"] == "t" }?["waiting"]?.intValue == 1
                    }
                    if isRevoked { try await cluster.ok(["credential", "revoke", "w"]) }
                    let outcome = try await cluster.finish(worker, within: 20)
                    // The reserve may have got a job at the last moment, so its outcome is unknown.
                    #expect(outcome.code == 6, "\(outcome)")
                    #expect(outcome.stderr.contains(isRevoked ? "revoked" : "expired"), "\(outcome)")
                }
            }
        }

        /// Any pod could once depose any leader and purge any queue.
        @Test(.enabled(if: Programs.canRunPods, "pods need root, coterie-init and a kernel that gives name spaces"))
        func aPodDoesWhatItsManifestSaysAndNoMore() async throws {
            try await withCluster(1) { cluster in
                let leader = try cluster.launch(["elect", "boss", "--", "sleep", "120"])
                defer { leader.signal(SIGTERM) }
                try await eventually("the election is held") {
                    try await cluster.json(["election", "show", "boss"])["holder"]?.isNull == false
                }
                try await cluster.ok(["queue", "put", "pages"], input: "x")
                func pod(_ name: String, allow: String?) -> String {
                    """
                    apiVersion: v1
                    kind: Pod
                    metadata:
                      name: \(name)
                      annotations: {\(allow.map { "coterie.internal/allow: \"\($0)\"" } ?? "")}
                    spec:
                      restartPolicy: Never
                      containers:
                        - name: c
                          image: localhost/host
                          command: [sh, -c, "coterie election resign boss; echo resign $?; coterie queue purge pages; echo purge $?"]
                    ---

                    """
                }
                let first = try cluster.file("plain.yaml", pod("plain", allow: nil) + pod("half", allow: "queue:pages"))
                try await cluster.ok(["apply", "-f", first])
                for name in ["plain", "half"] {
                    let log = try await cluster.untilLog(name, "c", contains: "purge 5")
                    #expect(log.contains("resign 5"), "\(log)")
                }
                #expect(try await cluster.json(["queue", "stats", "pages"])["current-jobs-ready"]?.intValue == 1)
                #expect(try await cluster.json(["election", "show", "boss"])["holder"]?.isNull == false)
                let second = try cluster.file(
                    "full.yaml", pod("full", allow: "queue:pa*:manage, election:boss"))
                try await cluster.ok(["apply", "-f", second])
                let log = try await cluster.untilLog("full", "c", contains: "purge 0")
                #expect(log.contains("resign 0"), "\(log)")
                let wrong = try cluster.file("wrong.yaml", pod("wrong", allow: "queue:pages:purge"))
                let refused = try await cluster.coterie(["apply", "-f", wrong])
                #expect(refused.code == 2 && refused.stderr.contains("manage"), "\(refused)")
            }
        }
    }
}
