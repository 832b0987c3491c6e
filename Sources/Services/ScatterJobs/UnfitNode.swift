// A node on which a job's program is missing, its setup command fails, or its leaves keep losing their root. The job gets
// no leaves there.
import Model
import Scheduling
import Wire

public struct UnfitNode: TaggedRecord, Hashable, Sendable {
    /// The maximum number of unfit nodes in a job's record.
    public static let limit: Int = 64

    public var node: String
    public var reason: String
    /// Whether the job is known to work on another node. Until then, the fault may be the job's and not the node's.
    public var isProven: Bool
    /// Whether only the program of the job's merge command is missing. The node then keeps its leaves, but does not get
    /// the root, which runs the merge.
    public var isForMerge: Bool = false

    public init(node: String, reason: String, isProven: Bool) {
        (self.node, self.reason, self.isProven) = (node, reason.clipped(200), isProven)
    }

    /// Stored in the job's record, where it tells such nodes from the others.
    private static let losingRoot: String = "its leaves keep losing their connection to the job's root"

    public init(losingRoot node: String) { self.init(node: node, reason: UnfitNode.losingRoot, isProven: false) }

    var isLosingRoot: Bool { reason == UnfitNode.losingRoot }

    public static var absent: UnfitNode { UnfitNode(node: "", reason: "", isProven: false) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &node)
        field(2, &reason)
        field(3, &isProven)
        field(4, &isForMerge)
    }

    var isValid: Bool { node.utf8.count <= Limits.nameBytes && reason.utf8.count <= SchedulingLimits.reasonBytes }
    var document: JSONValue {
        ["node": .string(node), "reason": .string(reason), "proven": .bool(isProven), "merge": .bool(isForMerge)]
    }

    init(document: JSONValue) {
        self.init(
            node: document["node"]?.stringValue ?? "", reason: document["reason"]?.stringValue ?? "",
            isProven: document["proven"] == true)
        isForMerge = document["merge"] == true
    }
}

extension RootStatus {
    /// If the merge's program is missing on this many nodes, it is assumed to be missing everywhere.
    private static let mergeTries: Int = 3

    /// The nodes on which the merge's program was not found.
    public var nodesWithoutMerge: [String] { unfitNodes.filter(\.isForMerge).map(\.node) }

    /// The nodes that keep losing the root, if there are several. The fault is then probably at the root's node.
    var nodesLosingRoot: [String] {
        let nodes: [String] = unfitNodes.filter { $0.isLosingRoot }.map(\.node)
        return nodes.count > 1 ? nodes : []
    }

    /// Whether the merge should be tried on another node after its program was not found on `node`. `places` names the
    /// nodes that can run the job.
    public func mayMoveMerge(from node: String, places: [String]) -> Bool {
        let tried: [String] = nodesWithoutMerge
        return !tried.contains(node) && tried.count + 1 < RootStatus.mergeTries
            && places.contains { $0 != node && !tried.contains($0) }
    }

    /// Keeps the nodes on which earlier roots did not find the merge's program, because each root reports only its own
    /// findings.
    mutating func keepMergeFindings(of earlier: RootStatus) {
        let known: [String] = nodesWithoutMerge
        unfitNodes = earlier.unfitNodes.filter { $0.isForMerge && !known.contains($0.node) } + unfitNodes
    }

    mutating func noteMergeSucceeded() {
        for at in unfitNodes.indices where unfitNodes[at].isForMerge { unfitNodes[at].isProven = true }
    }

    private var leftOut: String? {
        var seen: Set<String> = []
        let proven: [UnfitNode] = unfitNodes.filter { $0.isProven && seen.insert($0.node).inserted }
        guard let first = proven.first else { return nil }
        let names: String = proven.map(\.node).joined(separator: ", ")
        return "\(proven.count == 1 ? "node \(names) was" : "nodes \(names) were") left out, because the job works "
            + "elsewhere but not there (\(first.node): \(first.reason))"
    }

    /// The warnings that every client reports at the job's end.
    public var warnings: [String] { [stoppedAttempts.warning, leftOut].compactMap { $0 } }
}
