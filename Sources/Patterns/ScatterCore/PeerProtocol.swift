// What a root and a leaf may expect of each other. Each side sets this value once for a connection, at the other's greeting.

public struct PeerProtocol: Hashable, Sendable {
    /// The job is in the cluster's record. Its leaves keep their results until these are committed, keep working without a
    /// root, and can use the content store. The job of a client of release 0.1.0 has none of that.
    public let isReplicated: Bool
    /// The leaf holds shards ahead, reports their starts and returns them. Otherwise the root takes every shard that it gives
    /// out for running, and takes none back.
    public let sendsAhead: Bool
    /// The root stores the output and the files of a failed attempt.
    public let keepsFailures: Bool
    /// The peer knows ``GatherMessage/inspection(_:)``.
    public let knowsInspection: Bool

    /// - Parameter isCurrent: the peer's frames carry ``GatherLimits/revision``.
    public init(isReplicated: Bool, isCurrent: Bool) {
        self.isReplicated = isReplicated
        sendsAhead = isReplicated && isCurrent
        keepsFailures = isReplicated && isCurrent
        knowsInspection = isCurrent
    }

    /// What is safe to assume of a peer that has not greeted yet.
    public static let oldest: PeerProtocol = PeerProtocol(isReplicated: false, isCurrent: false)
}
