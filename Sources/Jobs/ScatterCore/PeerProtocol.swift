// The protocol features that a root and a leaf can use on one connection. Each side determines them once, when it
// receives the other side's greeting.

public struct PeerProtocol: Hashable, Sendable {
    /// Whether the job is stored in the cluster's replicated state. If so, its leaves keep their results until the
    /// results are committed, keep working without a root, and can use the content store. False for the job of a client
    /// of release 0.1.0.
    public let isReplicated: Bool
    /// Whether the leaf queues shards in advance, reports when each starts, and returns unstarted shards. If false, the
    /// root treats every shard that it assigns as running, and recalls none.
    public let sendsAhead: Bool
    /// The root stores the output and the files of a failed attempt.
    public let keepsFailures: Bool
    /// The peer knows ``GatherMessage/inspection(_:)``.
    public let knowsInspection: Bool

    /// - Parameter isCurrent: whether the peer speaks the current protocol revision (``GatherLimits/revision``).
    public init(isReplicated: Bool, isCurrent: Bool) {
        self.isReplicated = isReplicated
        sendsAhead = isReplicated && isCurrent
        keepsFailures = isReplicated && isCurrent
        knowsInspection = isCurrent
    }

    /// What is safe to assume of a peer that has not greeted yet.
    public static let oldest: PeerProtocol = PeerProtocol(isReplicated: false, isCurrent: false)
}
