// After a restore or a recovery, the other nodes may have volumes of which the state knows nothing. Until they have reported,
// no claim is bound to a node, where it would start empty. A reset gives a node a new id, so the nodes are counted.
import Model
import Wire

public struct AwaitedNodes: Hashable, Sendable {
    static let limit = 100_000

    /// The node on which the new history began. It has to report too.
    let founder: NodeID
    /// The number of voters and learners before.
    let expected: Int
    var returned: [NodeID] = []

    /// The number of nodes that have not reported yet.
    public var count: Int { expected - returned.count }

    /// For users.
    public var reason: String {
        "after the restore or recovery, \(count) of \(expected) nodes \(count == 1 ? "has" : "have") not reported "
            + "\(count == 1 ? "its" : "their") volumes yet (reset and start the missing nodes, or give them up: "
            + "coterie remove --missing)"
    }
}

extension SchedulingMachine {
    /// Call it for the state with which a new history begins. Needs feature level 3.
    /// - Parameter members: the number of voters and learners of the earlier history.
    public mutating func awaitNodes(_ members: Int, founder: NodeID) {
        // Nodes that an earlier restore still waits for are no members.
        let expected: Int = max(1, members, volumeClaims.awaited?.expected ?? 0)
        volumeClaims.awaited = AwaitedNodes(founder: founder, expected: min(expected, AwaitedNodes.limit))
    }

    mutating func noteReturn(of node: NodeID) {
        guard var awaited = volumeClaims.awaited, !awaited.returned.contains(node) else { return }
        awaited.returned.append(node)
        volumeClaims.awaited = awaited.count > 0 ? awaited : nil
    }

    mutating func giveUpAwaitedNodes() -> SchedulingResult {
        guard volumeClaims.awaited != nil else { return .unchanged }
        volumeClaims.awaited = nil
        haveWorkloadsChanged = true
        return .done
    }
}

extension AwaitedNodes {
    func encode(into writer: inout ByteWriter) {
        writer.nodeID(founder)
        writer.natural(expected)
        writer.count(returned.count)
        for node in returned { writer.nodeID(node) }
    }

    init(decoding reader: inout ByteReader) throws(WireError) {
        self.init(founder: try reader.nodeID(), expected: try reader.natural(max: AwaitedNodes.limit))
        for _ in 0..<(try reader.count(max: expected, itemBytes: 16)) { returned.append(try reader.nodeID()) }
    }
}
