// A leaf that has been getting ready for long: it runs its setup, or waits for its image, files or mounts. The root reports
// it, and nobody ends it.
import Model
import Wire

public struct SlowLeaf: TaggedRecord, Hashable, Sendable {
    public var pod: String
    public var node: String
    /// Whether the leader no longer counts the leaf, and so gives the job another one on another node.
    public var isPassedOver: Bool
    /// Whether shards wait for the leaf, so that the root's reason to wait names it.
    public var isAwaited: Bool

    public init(pod: String, node: String, isPassedOver: Bool, isAwaited: Bool) {
        (self.pod, self.node, self.isPassedOver, self.isAwaited) = (pod, node, isPassedOver, isAwaited)
    }

    public static var absent: SlowLeaf { SlowLeaf(pod: "", node: "", isPassedOver: false, isAwaited: false) }

    public mutating func fields(_ field: inout FieldCoder) {
        field(1, &pod)
        field(2, &node)
        field(3, &isPassedOver)
        field(4, &isAwaited)
    }

    var isValid: Bool { max(pod.utf8.count, node.utf8.count) <= Limits.nameBytes }
}

extension ScatterJob {
    /// Whether the job has the rules of ``FeatureLevel/watchedStarts``. They need a leader that replaces its pods.
    public var watchesStarts: Bool { createdAtLevel >= FeatureLevel.watchedStarts && rootPod != nil }
}
