// A client of the HTTP API for tests, through curl and through bare sockets.
import Foundation
import TestSupport
import Testing
import Wire

/// One token at one node.
struct HTTPCaller {
    let cluster: TestCluster
    var token: String
    var node: TestNode

    struct Answer {
        var status: Int
        var body: [UInt8]
        var text: String { String(decoding: body, as: UTF8.self) }
        var json: JSONValue { (try? JSONValue(parsing: body)) ?? .null }
    }

    init(_ cluster: TestCluster, role: String) async throws {
        (self.cluster, node) = (cluster, cluster.nodes[0])
        token = try #require(try await cluster.json(["credential", "create", "--role", role])["key"]?.stringValue)
        for node in cluster.running {
            try await eventually("the console is ready") { [self] in
                (try? await at(node).send("GET /readyz"))?.status == 200
            }
        }
    }

    func at(_ node: TestNode) -> HTTPCaller {
        var caller = self
        caller.node = node
        return caller
    }

    /// - Parameter request: the method and the path.
    func send(_ request: String, _ body: some Collection<UInt8>, headers: [String] = []) async throws -> Answer {
        let words = request.split(separator: " ").map(String.init)
        let file = URL(fileURLWithPath: cluster.directory + "/body-" + UUID().uuidString)
        try Data(body).write(to: file)
        var arguments = ["-sS", "-m", "60", "-o", file.path + ".out", "-w", "%{http_code}", "-X", words[0]]
        arguments += (headers + ["Authorization: Bearer \(token)"]).flatMap { ["-H", $0] }
        if words[0] != "GET" { arguments += ["--data-binary", "@" + file.path] }
        let outcome = try await cluster.run(
            program: try #require(Programs.find("curl")), arguments + ["http://127.0.0.1:\(node.httpPort)\(words[1])"])
        guard outcome.code == 0, let status = Int(outcome.stdout) else { throw TestFailure("\(outcome)") }
        return Answer(status: status, body: Array(FileManager.default.contents(atPath: file.path + ".out") ?? Data()))
    }

    func send(_ request: String, _ body: String = "", key: String? = nil) async throws -> Answer {
        try await send(request, body.utf8, headers: key.map { ["Idempotency-Key: \($0)"] } ?? [])
    }

    @discardableResult
    func ok(_ request: String, _ body: String = "", key: String? = nil) async throws -> Answer {
        let answer = try await send(request, body, key: key)
        guard answer.status < 300 else { throw TestFailure("\(request): \(answer.status) \(answer.text)") }
        return answer
    }

    /// Sends a request, and leaves the connection to the caller.
    func open(_ request: String, _ body: String = "", authorization: String? = nil, length: Int? = nil) throws
        -> RawConnection
    {
        let connection = try RawConnection(port: node.httpPort, readLimit: 60)
        let header = authorization ?? "Authorization: Bearer \(token)"
        connection.send(
            "\(request) HTTP/1.1\r\nHost: localhost\r\n\(header)\r\nContent-Length: \(length ?? body.utf8.count)\r\n\r\n\(body)"
        )
        return connection
    }
}

extension RawConnection {
    var status: Int { Int(receive { $0.contains("\r\n") }.dropFirst(9).prefix(3)) ?? 0 }
}

func framedShards(_ shards: [[UInt8]]) -> [UInt8] {
    shards.flatMap { shard in withUnsafeBytes(of: UInt32(shard.count).bigEndian) { Array($0) } + shard }
}
