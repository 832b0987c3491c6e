// A node on which a job's program is missing or its setup fails. The job has no leaves there.
import Model
import Scheduling
import Wire

public struct UnfitNode: TaggedRecord, Hashable, Sendable {
    /// The most in a job's record.
    public static let limit: Int = 64

    public var node: String
    public var reason: String
    /// The job works on another node. Until that is known, the fault may be the job's own.
    public var isProven: Bool

    public init(node: String, reason: String, isProven: Bool) {
        (self.node, self.reason, self.isProven) = (node, reason.clipped(200), isProven)
    }

    public static var absent: UnfitNode { UnfitNode(node: "", reason: "", isProven: false) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &node)
        field(2, &reason)
        field(3, &isProven)
    }

    var isValid: Bool { node.utf8.count <= Limits.nameBytes && reason.utf8.count <= SchedulingLimits.reasonBytes }
    var document: JSONValue { ["node": .string(node), "reason": .string(reason), "proven": .bool(isProven)] }

    init(document: JSONValue) {
        self.init(
            node: document["node"]?.stringValue ?? "", reason: document["reason"]?.stringValue ?? "",
            isProven: document["proven"] == true)
    }
}

extension RootStatus {
    private var leftOut: String? {
        let proven: [UnfitNode] = unfitNodes.filter(\.isProven)
        guard let first = proven.first else { return nil }
        let names: String = proven.map(\.node).joined(separator: ", ")
        return "\(proven.count == 1 ? "node \(names) was" : "nodes \(names) were") left out, because the job works "
            + "elsewhere but not there (\(first.node): \(first.reason))"
    }

    /// What every client reports at the job's end.
    public var warnings: [String] { [stoppedAttempts.warning, leftOut].compactMap { $0 } }
}
