// Tracks the leaves that may still be running a shard but have no connection to this root. Such a leaf keeps its shard
// until it reconnects, the cluster removes its pod, or its grace period is over (``LeafOutages``).
//
// In a job with `here`, all shards write into one shared directory, so a shard must never run twice at once. The root
// therefore waits until the leaf's lease has ended (``LeafLeases``), even if the connection was closed cleanly. A new
// root of such a job assigns no shard until every leaf has reported its shards or is gone.
import Model
import ScatterJobs

public struct SilentLeaves: Sendable {
    private struct Entry: Sendable {
        var running: RunningShard
        var since: MonotonicTime
        /// Whether the connection went silent, and was not closed as by a crash.
        var isSilent: Bool = false
    }

    /// A shard that has run for less than this is not reported to the cluster, because little is lost if it starts
    /// again.
    public static let youngShard: TimeSpan = .milliseconds(500)
    /// The pause between two reads of the job's `PodPlacement` while ``needsPlacement`` is true.
    public static let pollInterval: TimeSpan = .milliseconds(250)
    /// If a silent leaf's node is up and its pod still exists, the root counts the leaf as dead after this multiple of
    /// ``LeafLeases/timeout``.
    private static let unreachableFactor: Int = 2
    /// A wait that is shorter than this is not reported to the user.
    private static let quietWait: TimeSpan = .seconds(2)

    private let isExclusive: Bool
    private let began: MonotonicTime
    private var entries: [LeafID: Entry] = [:]
    /// The pods that may still run shards of an earlier root, with their nodes. Nil until the placement has been read.
    private var inherited: [String: String]?
    /// The pods that reported their shards to this root before the placement was first read.
    private var answered: Set<String> = []
    private var leases: LeafLeases?
    /// The attempts that were lost with their leaf in a job with `here`, which may have left half-written files.
    public private(set) var stoppedAttempts: StoppedAttempts

    /// - Parameter job: the job's record just after this root has taken over the job.
    public init(of job: ScatterJob, machine: inout GatherMachine, newLeaf: () -> LeafID, now: MonotonicTime) {
        isExclusive = machine.options.isExclusive
        began = now
        inherited = isExclusive && job.epoch > 1 ? nil : [:]
        stoppedAttempts = job.status.stoppedAttempts
        // The leaves of the previous root count as silent until they connect.
        for running in job.status.runningShards {
            let id: LeafID = newLeaf()
            guard machine.adopt(shard: running.shard, number: 1, at: id, node: running.node, now: now) != nil
            else { continue }
            entries[id] = Entry(running: running, since: now)
        }
    }

    public subscript(leaf: LeafID) -> RunningShard? { entries[leaf]?.running }

    public var needsPlacement: Bool { !entries.isEmpty || !allowsDispatch }
    public var allowsDispatch: Bool { inherited?.isEmpty == true }

    /// A leaf's connection is closed, or has been silent for too long.
    /// - Parameter mayRun: tells whether the leaf may be running the given attempt without a connection. If not, the
    ///   shard is reassigned at once.
    /// - Parameter isOverdue: whether the leaf has made no progress for its grace period.
    public mutating func disconnected(
        _ leaf: LeafID, pod: String, node: String, isSilent: Bool, isOverdue: Bool = false, mayRun: (AttemptID) -> Bool,
        machine: inout GatherMachine, now: MonotonicTime
    ) {
        let kept: Int?
        if isExclusive {
            let held: (started: [Int], queued: Int?) = machine.holdings(of: leaf)
            kept = held.started.first ?? held.queued
        } else {
            // A closed connection is not enough to fail a shard, because only the root's agent may have ended.
            kept =
                machine.oldestAttempts(startedBy: now).first {
                    $0.leaf == leaf && mayRun($0.id)
                        && (isSilent || !isOverdue && machine.failsWithLoss($0.shard, at: leaf))
                }?.shard
        }
        guard let kept else { return machine.lost(leaf, blamesShards: !isSilent, now: now) }
        entries[leaf] = Entry(running: RunningShard(shard: kept, pod: pod, node: node), since: now, isSilent: isSilent)
        machine.fellSilent(leaf, now: now)
    }

    /// Stops waiting for a pod that has reconnected. Call this when the pod requests or returns shards, because by then
    /// it has reported every shard that it still has.
    public mutating func returned(pod: String, machine: inout GatherMachine, now: MonotonicTime) {
        guard needsPlacement else { return }
        if inherited == nil { answered.insert(pod) } else { inherited?[pod] = nil }
        release(from: &machine, hasReturned: true, now: now) { $0.running.pod == pod }
    }

    /// Stops waiting for the leaves that the placement shows to be gone or past their grace period. Leaves that
    /// are not pods of the job, such as long-lived leaves on Kubernetes, are not in the placement and get no grace
    /// period.
    /// - Parameter askedAt: when the read began. The placement says nothing about a leaf that fell silent later.
    mutating func read(
        _ placement: PodPlacement, _ outages: LeafOutages, askedAt: MonotonicTime, machine: inout GatherMachine,
        now: MonotonicTime
    ) {
        guard isExclusive, let leases = placement.leases else {
            inherited = [:]
            return release(from: &machine, now: now) {
                !placement.keeps($0.running.pod, on: $0.running.node) || outages.isOverdue($0.running.pod)
            }
        }
        self.leases = leases
        func isDead(_ pod: String, on node: String, silentSince since: MonotonicTime) -> Bool {
            guard let leaf = leases.leaves[pod] else { return since <= askedAt }
            // An agent that has just started gives a node's id until gossip brings its name. That is not a move.
            if leaf.node != node, NodeID(text: leaf.node) == nil, NodeID(text: node) == nil { return since <= askedAt }
            return leaf.endsWithLease && now - since >= leases.timeout * SilentLeaves.unreachableFactor
        }
        let known: [String: String] = inherited ?? leases.leaves.filter { !answered.contains($0.key) }.mapValues(\.node)
        inherited = known.filter { !isDead($0.key, on: $0.value, silentSince: began) }
        release(from: &machine, now: now) { isDead($0.running.pod, on: $0.running.node, silentSince: $0.since) }
    }

    /// Why the job waits for a leaf, beyond the ordinary grace period of a shard; nil if it does not.
    func blocker(_ outages: LeafOutages, now: MonotonicTime) -> String? {
        guard let leases else {
            let tied: [Entry] = entries.values.filter {
                !outages.canMove($0.running.pod) && now - $0.since >= SilentLeaves.quietWait
            }
            return tied.map(\.running.node).min().map {
                "a leaf on node \($0) does not answer, and no other node can run its shard; the job waits until it is back"
            }
        }
        var places: [(pod: String, node: String)] = entries.values.filter { now - $0.since >= SilentLeaves.quietWait }
            .map { ($0.running.pod, $0.running.node) }
        if now - began >= SilentLeaves.quietWait { places += (inherited ?? [:]).map { ($0.key, $0.value) } }
        // The job's document explains the wait for an unkillable process, whose node does answer.
        places.removeAll { leases.leaves[$0.pod]?.isUnkillable == true }
        guard let (pod, node) = places.min(by: <) else { return nil }
        let end: String =
            leases.leaves[pod]?.isMovable == false
            ? "until it is back, or removed with: coterie remove \(node)"
            : "until it is back, or has stopped the shard after its grace period of \(leases.grace)"
        return "node \(node) does not answer, and a shard may still be writing there; the job waits \(end)"
    }

    private mutating func release(
        from machine: inout GatherMachine, hasReturned: Bool = false, now: MonotonicTime, where isOver: (Entry) -> Bool
    ) {
        for (leaf, entry) in entries.filter({ isOver($0.value) }).sorted(by: { $0.key < $1.key }) {
            entries[leaf] = nil
            if isExclusive {
                for shard in machine.holdings(of: leaf).started { stoppedAttempts.add(shard, on: entry.running.node) }
            }
            // A leaf that never returns may have been frozen by its shard. One that returns had only lost its link.
            machine.lost(leaf, blamesShards: !(hasReturned && entry.isSilent), now: now)
        }
    }
}
