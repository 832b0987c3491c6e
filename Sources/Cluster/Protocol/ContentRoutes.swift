// What a client needs to reach the holders of a job's data itself: the answer to the content store's `routes`.
import Model
import Wire

public struct ContentRoutes: TaggedRecord, Sendable {
    public struct Route: TaggedRecord, Sendable {
        public var node: NodeID
        public var address: String

        public init(node: NodeID, address: String) { (self.node, self.address) = (node, address) }

        public static var absent: Route { Route(node: .absent, address: "") }

        public mutating func fields(_ field: inout FieldCoder) {
            field(1, &node)
            field(2, &address)
        }
    }

    /// The job's key. A node that lags may know an earlier job of the same name, so direct requests carry it.
    public var key: UInt64 = 0
    public var copies: Int = 0
    /// The nodes that take new copies, in the order in which stripes rotate among them.
    public var ring: [NodeID] = []
    /// The other living nodes that store data. Empty for a pod, and for a job of a cluster whose nodes may be too old.
    public var routes: [Route] = []
    /// Whether the cluster has a node on another machine.
    public var spansMachines: Bool = false

    public init() {}

    public static var absent: ContentRoutes { ContentRoutes() }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &key)
        field(2, &copies)
        field(3, &ring)
        field(4, &routes)
        field(5, &spansMachines)
    }
}
