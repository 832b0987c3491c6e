// The labels on the pods of a standing service, which is a scatter-gather whose root and leaves keep running and answer
// requests. The `Manifests` module sets the labels, and the scheduler reads them.

public enum StandingLabels {
    /// The service's name, without a namespace.
    public static let service = "coterie.internal/service"
    /// `root` or `leaf`.
    public static let role = "coterie.internal/role"
    /// Set only if shards have replicas: the number N of ranges into which the shards are divided. Two leaves serve the
    /// same range if the numbers in their pod names are equal modulo N.
    public static let ranges = "coterie.internal/shard-ranges"
}

extension PodSpec {
    public var isStandingLeaf: Bool { labels[StandingLabels.role] == "leaf" && labels[StandingLabels.service] != nil }

    /// Whether both pods are leaves that serve the same shards. `other` need not have the label `ranges`, because it
    /// may have been created before the service had replicas.
    public func isReplica(of other: PodSpec) -> Bool {
        guard let ranges = labels[StandingLabels.ranges].flatMap({ UInt($0) }), ranges > 0, other.isStandingLeaf,
            other.labels[StandingLabels.service] == labels[StandingLabels.service], other.namespace == namespace,
            let own = ordinal, let its = other.ordinal
        else { return false }
        return own % ranges == its % ranges
    }

    private var ordinal: UInt? { shortName.split(separator: "-").last.flatMap { UInt($0) } }
}
