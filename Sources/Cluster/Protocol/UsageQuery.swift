// A question about CPU and memory. Each node measures its own, and the node that is asked collects the answers.
import Model
import Wire

public struct UsageQuery: Hashable, Sendable {
    public enum Subject: Hashable, Sendable {
        /// The nodes and their pods now.
        case present
        /// The last hour of the nodes.
        case history
        /// The leaves of a scatter job, also those that have ended.
        case gather(String)
    }

    public var subject: Subject
    /// Only the node of this name is asked.
    public var node: String?
    /// The node asks no other node, and answers with its own part.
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

    /// - Parameter segments: those of the path after `usage`.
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
