// The status and members of a cluster, as values. The nodes answer with the JSON documents of docs/reference/compatibility.md.
import Model
import Queues
import Wire

/// The cluster as one node sees it.
public struct ClusterStatus: Hashable, Sendable {
    /// The cluster's name.
    public var name: String
    /// The node that answered.
    public var node: String
    /// The name of the leader, or nil while there is none. Queues and elections then wait.
    public var leader: String?
    /// The nodes that vote in Raft. A decision needs a majority of them.
    public var voters: [String]
    /// The nodes that hold a copy of the cluster's state, but do not vote.
    public var learners: [String]
    /// The version of the node that answered.
    public var version: String

    init(_ document: JSONValue) throws(CoterieError) {
        name = try document.member("cluster").text("name")
        node = try document.member("node").text("name")
        leader = document["leader"]?["name"]?.stringValue
        voters = try document.list("voters").compactMap(\.stringValue)
        learners = try document.list("learners").compactMap(\.stringValue)
        version = try document.text("version")
    }
}

/// A node of the cluster.
public struct Member: Hashable, Sendable, Identifiable {
    public enum State: String, Hashable, Sendable { case alive, suspect, dead, left }
    public enum Role: String, Hashable, Sendable { case leader, voter, learner, none }

    public var id: String
    public var name: String
    public var address: String
    public var state: State
    public var role: Role
    public var tags: [String: String]
    public var version: String
    /// Whether no new pods are placed on the node.
    public var isCordoned: Bool
    /// `healthy`, `recovering`, `unhealthy`, `suspect`, `down` or `left`.
    public var condition: String?
    /// Why the node is unhealthy or recovering.
    public var reason: String?

    init(_ document: JSONValue) throws(CoterieError) {
        id = try document.text("id")
        name = try document.text("name")
        address = try document.text("address")
        guard let state = State(rawValue: try document.text("state")),
            let role = Role(rawValue: try document.text("role"))
        else { throw .wrongAnswer }
        self.state = state
        self.role = role
        tags = Dictionary(
            (document["tags"]?.objectValue ?? []).map { ($0.key, $0.value.stringValue ?? "") }, uniquingKeysWith: { $1 }
        )
        version = try document.text("version")
        isCordoned = document["cordoned"] == .bool(true)
        condition = document["condition"]?.stringValue
        reason = document["reason"]?.stringValue
    }
}

/// How many jobs a queue has.
public struct QueueStatistics: Hashable, Sendable {
    public var ready: UInt64 = 0
    public var reserved: UInt64 = 0
    public var delayed: UInt64 = 0
    public var buried: UInt64 = 0
    /// All jobs that were ever put.
    public var total: UInt64 = 0

    init() {}

    init(_ document: JSONValue) throws(CoterieError) {
        ready = try document.count("current-jobs-ready")
        reserved = try document.count("current-jobs-reserved")
        delayed = try document.count("current-jobs-delayed")
        buried = try document.count("current-jobs-buried")
        total = try document.count("total-jobs")
    }
}

/// A job that was looked at without reserving it.
public struct WaitingJob: Hashable, Sendable, Identifiable {
    public enum State: String, Hashable, Sendable { case ready, reserved, delayed, buried }

    public var id: UInt64
    public var state: State
    public var body: [UInt8]

    /// The body as a text. Bytes that are no UTF-8 are replaced.
    public var text: String { String(decoding: body, as: UTF8.self) }

    init(_ document: JSONValue) throws(CoterieError) {
        id = try document.count("id")
        guard let state = State(rawValue: try document.text("state")),
            let body = document["body"]?.stringValue.map({ Array($0.utf8) })
                ?? document["bodyBase64"]?.stringValue.flatMap({ Base64.decode($0) })
        else { throw .wrongAnswer }
        self.state = state
        self.body = body
    }
}

extension JSONValue {
    func member(_ key: String) throws(CoterieError) -> JSONValue {
        guard let value = self[key] else { throw .wrongAnswer }
        return value
    }

    func text(_ key: String) throws(CoterieError) -> String {
        guard let text = self[key]?.stringValue else { throw .wrongAnswer }
        return text
    }

    func count(_ key: String) throws(CoterieError) -> UInt64 {
        guard let value = self[key]?.intValue, value >= 0 else { throw .wrongAnswer }
        return UInt64(value)
    }

    func list(_ key: String) throws(CoterieError) -> [JSONValue] {
        guard let values = self[key]?.arrayValue else { throw .wrongAnswer }
        return values
    }
}
