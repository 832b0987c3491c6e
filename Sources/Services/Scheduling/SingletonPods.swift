// Singleton pods: pods that must never run twice at the same time, whatever happens to their node.
//
// A node that does not answer may still run its pods. So each singleton pod runs under a lease: its node extends the
// lease as long as it belongs to the cluster, and `coterie-init` ends the pod when the lease ends, even if the agent
// hangs. When the node is down, the cluster marks the pod with the status reason `NodeUnknown`. A node extends a lease
// only after a linearizable read that shows the pod bound to it and not marked. So once the mark is committed, the
// lease ends within one lease length. After that time the leader reports the pod as gone, on behalf of its node, and
// only then can another node get the pod.
//
// A pod with a PersistentVolumeClaim cannot start elsewhere, so it needs no lease. It stays bound to a node that is
// down until the node returns or is removed, or the claim is deleted.
//
// A leaf of a standing service (a scatter-gather whose leaves keep running and answer requests) is in a StatefulSet
// only to get a stable name. Without a claim it may run twice, so it has no lease either, and the leader reports it
// gone as soon as it is marked.
import Model

/// The leases of the singleton pods of one node. This type does no I/O: the agent performs the linearizable reads, and
/// applies the resulting leases to the pods.
public struct PodLeases: Sendable {
    private let length: TimeSpan
    private var isAsking = false
    private var askedAt = MonotonicTime.zero
    /// The pods that had a lease after the last answer, by uid, with their generations.
    private var held: [UInt64: UInt64] = [:]
    /// When to start the next read; nil if no pod needs a lease.
    public private(set) var nextAsk: MonotonicTime?
    /// Whether a linearizable read has confirmed this node's pods since its agent started. Until then, the agent's copy
    /// of the state may be outdated, and list pods that have since moved to other nodes.
    public private(set) var haveShownPods: Bool

    /// With `showsPods`, the first read starts even if the node has no singleton pod.
    public init(length: TimeSpan = PodRecord.leaseLength, showsPods: Bool = false) {
        self.length = length
        haveShownPods = !showsPods
    }

    /// Decides whether to start a read now, for these pods of the node. A pod that has no lease yet triggers a read
    /// much sooner than a renewal does.
    public mutating func ask(for pods: [PodRecord], now: MonotonicTime) -> Bool {
        let singles = pods.filter(\.mustBeSingle)
        guard !singles.isEmpty || !haveShownPods else {
            nextAsk = nil
            return false
        }
        let isNew = !haveShownPods || singles.contains { held[$0.uid] != $0.generation }
        let due = askedAt + (isNew ? length / 300 : length / 10)
        guard !isAsking, now >= due else {
            nextAsk = max(now, due)
            return false
        }
        isAsking = true
        askedAt = now
        nextAsk = now + length / 10
        return true
    }

    /// Processes the result of a read. `pods` are this node's pods according to the read; nil if the read failed.
    /// Returns the singleton pods that may run, each with the end of its lease, or with nil if it needs no lease.
    public mutating func answered(_ pods: [PodRecord]?) -> [(pod: PodRecord, end: MonotonicTime?)] {
        isAsking = false
        guard let pods else { return [] }
        haveShownPods = true
        let singles = pods.filter { $0.mustBeSingle && !$0.mayStillRun }
        held = Dictionary(singles.map { ($0.uid, $0.generation) }, uniquingKeysWith: { $1 })
        return singles.map { ($0, $0.needsLease ? askedAt + length : nil) }
    }
}

extension PodRecord {
    /// The length of a lease: how long a singleton pod keeps running without confirmation from the cluster.
    public static let leaseLength = TimeSpan.seconds(30)
    /// The status reason that marks a singleton pod whose node is down.
    public static let unknown = "NodeUnknown"
    private static let singleKinds: Set = ["LeaderElection", "StatefulSet"]

    /// Whether the pod must never run twice at the same time.
    public var mustBeSingle: Bool {
        if spec.annotations[PodSpec.singleAnnotation] == "true" { return true }
        if case .pattern(let kind, _) = owner { return PodRecord.singleKinds.contains(kind) }
        return false
    }

    /// Whether claims keep the pod on the node that has their data.
    public var isPinned: Bool { !spec.volumeClaims.isEmpty }

    /// Whether this singleton pod may be replaced at once when its node is down, although it may still run there.
    public var mayOverlap: Bool {
        spec.isStandingLeaf && !isPinned && spec.annotations[PodSpec.singleAnnotation] != "true"
    }

    /// Whether a singleton pod runs under a lease, and so ends when its node loses contact with the cluster.
    var needsLease: Bool { !isPinned && !mayOverlap }

    /// True if the pod's node is down and may still run the pod, until the lease has ended.
    public var mayStillRun: Bool {
        node != nil && status.phase == .pending && status.reason == PodRecord.unknown
    }

    /// True if the pod's status says that its node is down. When the node is back, it reports the pod's real state.
    public var isDoubted: Bool { waitsForNode || mayStillRun }
}
