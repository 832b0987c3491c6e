// The leaves of a job with `here` all write into one directory, so a shard must not start again while an attempt may still run.
//
// Such a leaf runs shards only under a lease, which it extends by a linearizable read of this value. When the lease is over, it
// kills its command. The leader keeps the leaf's pod until then, also if the node is down, and the root keeps the leaf's shards for
// as long as the pod is there. A leaf whose shards no other node could run needs no end to its lease, and its pod stays.
import Model
import Scheduling
import Wire

public struct LeafLeases: Equatable, Sendable {
    public struct Leaf: Equatable, Sendable {
        public var node: String
        /// False once the pod is being stopped.
        public var isRenewed: Bool
        /// Another node might run its shards.
        public var isMovable: Bool

        public init(node: String, isRenewed: Bool, isMovable: Bool) {
            self.node = node
            self.isRenewed = isRenewed
            self.isMovable = isMovable
        }
    }

    /// A lease must outlast an election, whatever the grace period is.
    private static let shortestGrace: TimeSpan = .seconds(3)
    private static let renewalsPerGrace: Int = 10
    /// For a slower clock, a leaf's heartbeat, and the time that it takes to kill a command.
    private static let margin: (share: Int, time: TimeSpan) = (20, .seconds(1))

    /// The leaves that may be running a command, by the names of their pods.
    public var leaves: [String: Leaf]
    /// How long a node may be silent.
    public let grace: TimeSpan

    public init(leaves: [String: Leaf], grace: TimeSpan) {
        self.leaves = leaves
        self.grace = max(grace, LeafLeases.shortestGrace)
    }

    /// - Parameters:
    ///   - pods: those of the job.
    ///   - nodes: all members, also those that are down.
    public init(of job: ScatterJob, pods: [PodRecord], nodes: [NodeView], grace: TimeSpan, name: (NodeID) -> String) {
        let refusing: [NodeID] = pods.filter { $0.status.reason == PodStatus.directoryNotShared }.compactMap(\.node)
        let suitable: [NodeID] = nodes.filter { job.leafPod.map($0.selects) == true && !refusing.contains($0.id) }
            .map(\.id)
        var leaves: [String: Leaf] = [:]
        for pod in pods where pod.status.phase == .running && pod.name != ScatterPods.rootName(job.id) {
            guard let node = pod.node else { continue }
            leaves[pod.name] = Leaf(
                node: name(node), isRenewed: pod.canBeSpared, isMovable: suitable.contains { $0 != node })
        }
        self.init(leaves: leaves, grace: grace)
    }

    public var renewalInterval: TimeSpan { grace / LeafLeases.renewalsPerGrace }
    /// From the start of a read. An outage may begin just before the next one.
    public var length: TimeSpan { grace + renewalInterval }
    /// So long after its last read, a movable leaf has certainly killed its command.
    public var patience: TimeSpan { length + length / LeafLeases.margin.share + LeafLeases.margin.time }

    // MARK: - In the job's document

    public var member: JSONValue.Member {
        let members: [JSONValue.Member] = leaves.sorted { $0.key < $1.key }.map { pod, leaf in
            .init(
                pod, ["node": .string(leaf.node), "renewed": .bool(leaf.isRenewed), "movable": .bool(leaf.isMovable)])
        }
        return .init("leases", .object(members))
    }

    /// Nil for a job without `here`, and from a node of an older release.
    public init?(inJob document: JSONValue) {
        guard let members = document["leases"]?.objectValue else { return nil }
        var leaves: [String: Leaf] = [:]
        for member in members {
            leaves[member.key] = Leaf(
                node: member.value["node"]?.stringValue ?? "", isRenewed: member.value["renewed"] == true,
                isMovable: member.value["movable"] == true)
        }
        self.init(leaves: leaves, grace: .milliseconds(document["graceMilliseconds"]?.intValue ?? 0))
    }
}
