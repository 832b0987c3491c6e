// What a replicated store (of job data or logs) knows of the other nodes: which nodes to ask first, and which are lost,
// so that their copies must be replaced.
import Model

/// Another member of the cluster.
public struct ReplicaPeer: Sendable {
    public var id: NodeID
    /// The node's name in error messages.
    public var name: String
    public var address: SocketAddress
    public var isAlive: Bool
    /// Whether the node stores copies. False for a worker node, and for a node whose copies are being moved away.
    public var keepsCopies: Bool = true

    public init(id: NodeID, name: String = "a node", address: SocketAddress, isAlive: Bool) {
        self.id = id
        self.name = name
        self.address = address
        self.isAlive = isAlive
    }
}

struct PeerHealth {
    /// A peer that has failed is asked last for this long. It is still asked, because it may be the only one.
    static let backOff = TimeSpan.seconds(10)
    /// How long a store remembers when a dead peer was last alive. Must exceed the grace period after which any store
    /// replaces the copies of a dead peer.
    private static let memory = TimeSpan.seconds(600)

    private(set) var peers: [ReplicaPeer] = []
    private let startedAt: MonotonicTime
    private var lastAlive: [NodeID: MonotonicTime] = [:]
    private var failedAt: [NodeID: MonotonicTime] = [:]

    init(now: MonotonicTime) { startedAt = now }

    mutating func follow(_ peers: [ReplicaPeer], now: MonotonicTime) {
        // A peer that was alive in the previous update counts as alive until now.
        for peer in self.peers where peer.isAlive { lastAlive[peer.id] = now }
        lastAlive = lastAlive.filter { now - $0.value < PeerHealth.memory }
        failedAt = failedAt.filter { now - $0.value < PeerHealth.backOff }
        self.peers = peers
    }

    mutating func noteFailure(of id: NodeID, now: MonotonicTime) { failedAt[id] = now }

    func living(_ id: NodeID) -> ReplicaPeer? { peers.first { $0.id == id && $0.isAlive } }

    func hasFailed(_ id: NodeID, now: MonotonicTime) -> Bool {
        failedAt[id].map { now - $0 < PeerHealth.backOff } ?? false
    }

    func candidates(now: MonotonicTime, by precedes: (NodeID, NodeID) -> Bool) -> [NodeID] {
        let sorted: [NodeID] = peers.filter(\.isAlive).map(\.id).sorted(by: precedes)
        return sorted.filter { !hasFailed($0, now: now) } + sorted.filter { hasFailed($0, now: now) }
    }

    func isLost(_ id: NodeID, after grace: TimeSpan, now: MonotonicTime) -> Bool {
        now - (lastAlive[id] ?? startedAt) >= grace && living(id) == nil
    }
}
