// After a restore from a backup or a recovery from lost quorum, other nodes may have volumes that the replicated state
// does not know. Until those nodes have reported their volumes, no PersistentVolumeClaim is bound to a node, because
// the claim might start empty there while its data is elsewhere. The nodes are reset before they rejoin, which gives
// them new ids, so they can only be counted and not identified.
import Model
import Wire

public struct AwaitedNodes: Hashable, Sendable {
    static let limit = 100_000

    /// The node on which the cluster was restored or recovered. It has to report too.
    let founder: NodeID
    /// The number of voters and learners before the restore or recovery.
    let expected: Int
    var returned: [NodeID] = []

    /// The number of nodes that have not reported yet.
    public var count: Int { expected - returned.count }

    /// The explanation for users of why claims wait.
    public var reason: String {
        "after the restore or recovery, \(count) of \(expected) nodes \(count == 1 ? "has" : "have") not reported "
            + "\(count == 1 ? "its" : "their") volumes yet (reset and start the missing nodes, or give them up: "
            + "coterie remove --missing)"
    }
}

extension SchedulingMachine {
    /// Starts waiting for the nodes' reports. Call it on the state that a restore or recovery starts from.
    /// - Parameter members: the number of voters and learners before the restore or recovery.
    public mutating func awaitNodes(_ members: Int, founder: NodeID) {
        // If an earlier restore is still waiting for nodes, keep its count, because `members` does not include the
        // nodes that are still missing.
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
