// The leaves of a job with the option `here` all write into one shared directory, so a shard must not start again while
// an attempt may still run.
//
// Such a leaf runs shards only under a lease. It renews the lease with a linearizable read of the job's `LeafLeases`,
// and kills its command if the lease expires. The leader does not remove the leaf's pod before the lease has expired,
// even if the node is down. The root does not give the leaf's shards to another leaf while that pod exists. If no other
// node could run a leaf's shards, its lease never expires, and its pod stays. A process that SIGKILL does not end
// outlasts any lease, so the root and the leader wait for the pod of such a leaf too.
//
// The leader and the root wait a little longer than the lease before they move a shard. A leaf checks that its root is
// the job's newest on each connection and when it gets its lease, because a new root knows nothing of the shards that a
// deposed one assigns later. A stuck leaf cannot kill its command, so its node kills the leaf, also without a leader
// (`SilenceRules.leased`).
import Model
import Scheduling
import Wire

public struct LeafLeases: Equatable, Sendable {
    public struct Leaf: Equatable, Sendable {
        public var node: String
        /// Whether the lease is still being renewed; false once the pod is being stopped.
        public var isRenewed: Bool
        /// Whether another node could run the leaf's shards.
        public var isMovable: Bool
        public var isUnkillable: Bool = false

        /// Whether nothing of the leaf can write once its lease has expired.
        public var endsWithLease: Bool { isMovable && !isUnkillable }

        public init(node: String, isRenewed: Bool, isMovable: Bool) {
            self.node = node
            self.isRenewed = isRenewed
            self.isMovable = isMovable
        }
    }

    /// A leaf's exit code when its lease expires. The pod then restarts the leaf.
    public static let fencedCode: Int32 = 75
    /// The lower bound of the grace period, because a lease must outlast a leader election.
    private static let shortestGrace: TimeSpan = .seconds(3)
    private static let renewalsPerGrace: Int = 10
    /// The safety margin after a lease expires: 1/`share` of the lease's length for a slower clock, plus `time` for the
    /// node to notice that the leaf is stuck, and for killing a command.
    private static let margin: (share: Int, time: TimeSpan) = (20, SilenceRules.fencingTime + .seconds(1))

    /// The leaves that may be running a command, by the names of their pods.
    public var leaves: [String: Leaf]
    /// The grace period: how long a leaf's node may be out of contact before the leaf must stop.
    public let grace: TimeSpan

    public init(leaves: [String: Leaf], grace: TimeSpan) {
        self.leaves = leaves
        self.grace = max(grace, LeafLeases.shortestGrace)
    }

    /// - Parameters:
    ///   - pods: the job's pods.
    ///   - nodes: all members, including those that are down.
    public init(of job: ScatterJob, pods: [PodRecord], nodes: [NodeView], grace: TimeSpan, name: (NodeID) -> String) {
        let refusing: [NodeID] = pods.filter { $0.status.reason == PodStatus.directoryNotShared }.compactMap(\.node)
        let suitable: [NodeID] = nodes.filter { job.leafPod.map($0.selects) == true && !refusing.contains($0.id) }
            .map(\.id)
        var leaves: [String: Leaf] = [:]
        for pod in pods where pod.status.phase == .running && pod.name != ScatterPods.rootName(job.id) {
            guard let node = pod.node else { continue }
            leaves[pod.name] = Leaf(
                node: name(node), isRenewed: pod.canBeSpared, isMovable: suitable.contains { $0 != node })
            leaves[pod.name]?.isUnkillable = pod.isUnkillable
        }
        self.init(leaves: leaves, grace: grace)
    }

    public var renewalInterval: TimeSpan { grace / LeafLeases.renewalsPerGrace }
    /// The lease's length, measured from the start of the read that renews it. The length is the grace period plus one
    /// renewal interval, because an outage may begin just before the next read.
    public var length: TimeSpan { grace + renewalInterval }
    /// How long after its last renewal a leaf has certainly killed its command. See ``Leaf/endsWithLease``.
    public var timeout: TimeSpan { length + length / LeafLeases.margin.share + LeafLeases.margin.time }

    // MARK: - In the job's document

    public var member: JSONValue.Member {
        let members: [JSONValue.Member] = leaves.sorted { $0.key < $1.key }.map { pod, leaf in
            var members: JSONMembers = .pairs([
                "node": .string(leaf.node), "renewed": .bool(leaf.isRenewed), "movable": .bool(leaf.isMovable),
            ])
            members.flag("unkillable", leaf.isUnkillable)
            return .init(pod, .object(members))
        }
        return .init("leases", .object(members))
    }

    /// Reads the leases from a job's JSON document. Nil for a job without `here`, and for a document from a node of an
    /// older release.
    public init?(inJob document: JSONValue) {
        guard let members = document["leases"]?.objectValue else { return nil }
        var leaves: [String: Leaf] = [:]
        for member in members {
            leaves[member.key] = Leaf(
                node: member.value["node"]?.stringValue ?? "", isRenewed: member.value["renewed"] == true,
                isMovable: member.value["movable"] == true)
            leaves[member.key]?.isUnkillable = member.value["unkillable"] == true
        }
        self.init(leaves: leaves, grace: .milliseconds(document["graceMilliseconds"]?.intValue ?? 0))
    }
}
