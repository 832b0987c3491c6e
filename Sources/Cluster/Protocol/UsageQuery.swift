// A query for CPU and memory usage. Each node measures its own usage, and the node that receives the query collects the
// answers.
import Model
import Wire

public struct UsageQuery: Hashable, Sendable {
    public enum Subject: Hashable, Sendable {
        /// The current usage of the nodes and their pods.
        case present
        /// The usage of the nodes during the last hour.
        case history
        /// The usage of a scatter job's leaves (the pods that process its shards), including leaves that have ended.
        case gather(String)
    }

    public var subject: Subject
    /// If set, only the node of this name is asked.
    public var node: String?
    /// Whether the node answers with its own usage only, without asking other nodes.
    public var isLocal: Bool

    public init(_ subject: Subject = .present, node: String? = nil, isLocal: Bool = false) {
        self.subject = subject
        self.node = node
        self.isLocal = isLocal
    }

    var claim: Claim { if case .gather(let id) = subject { .gather(id, reports: false) } else { .read } }

    var path: String {
        let name: String =
            switch subject {
            case .present: "usage"
            case .history: "usage/history"
            case .gather(let id): "usage/gathers/" + percentEncoded(id)
            }
        let parameters: [String] = (node.map { ["node=" + percentEncoded($0)] } ?? []) + (isLocal ? ["here=1"] : [])
        return parameters.isEmpty ? name : name + "?" + parameters.joined(separator: "&")
    }

    /// - Parameter segments: the segments of the path after `usage`.
    init?(_ segments: [String], _ parameters: [String: String]) {
        let subject: Subject
        switch (segments.first, segments.count) {
        case (nil, _): subject = .present
        case ("history", 1): subject = .history
        case ("gathers", 2): subject = .gather(segments[1])
        default: return nil
        }
        self.init(subject, node: parameters["node"], isLocal: parameters["here"] == "1")
    }
}
