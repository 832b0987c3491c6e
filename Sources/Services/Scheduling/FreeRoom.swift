// Exposes the scheduler's accounting of memory, CPU and GPUs to other planning code that must agree with it.
import Model

/// What is still free on each node. Nodes are addressed by their position in the list.
public struct FreeRoom: Sendable {
    private var room: NodeRoom

    public init(_ nodes: [NodeView]) { room = NodeRoom(nodes) }

    public mutating func take(_ requests: ResourceAmounts, at node: Int) { room.take(requests, at: node) }

    public func fits(_ requests: ResourceAmounts, at node: Int) -> Bool {
        requests == ResourceAmounts() || room.shortages(requests, at: node).isEmpty
    }

    /// The requested amounts that are not free, such as `512 MiB of memory`.
    public func shortages(_ requests: ResourceAmounts, at node: Int) -> [String] {
        room.shortages(requests, at: node).map { $0.text($0.amount(requests)) }
    }
}
