// The leaves that may run a shard but have no connection to this root. Each keeps its shard until it is back, the cluster has taken
// its pod away, or the grace period for silent nodes is over.
//
// In a job with `here`, only the end of the leaf's lease ends that wait (``LeafLeases``), and a closed connection counts as silence.
// A later root of such a job gives out no shard until each leaf has said what it has, or is gone.
import Model
import ScatterJobs
import Wire

public struct SilentLeaves: Sendable {
    private struct Entry: Sendable {
        var running: RunningShard
        var since: MonotonicTime
    }

    /// A younger shard is not reported to the cluster, because little is lost if it starts again.
    public static let youngShard: TimeSpan = .milliseconds(500)
    /// The driver reads the job's document this often while it ``needsDocument``.
    public static let pollInterval: TimeSpan = .milliseconds(250)
    /// A root counts a leaf as dead after this many times the leader's patience, if its node is up and its pod stays.
    private static let unreachableFactor: Int = 2
    /// A shorter wait is not worth a message.
    private static let quietWait: TimeSpan = .seconds(2)

    private let isExclusive: Bool
    private let began: MonotonicTime
    private var entries: [LeafID: Entry] = [:]
    /// The nodes of the pods that may run shards of an earlier root. Nil until the document has been read.
    private var inherited: [String: String]?
    /// The pods that have answered before that.
    private var answered: Set<String> = []
    private var leases: LeafLeases?
    /// Where attempts were cut off, in a job with `here`.
    public private(set) var stoppedAttempts: StoppedAttempts

    /// - Parameter job: as its root has just claimed it.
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

    public var needsDocument: Bool { !entries.isEmpty || !allowsDispatch }
    public var allowsDispatch: Bool { inherited?.isEmpty == true }

    /// A leaf's connection is closed, or has been silent for too long.
    /// - Parameter mayRun: whether the leaf can have begun its oldest attempt, and keeps it without a connection.
    public mutating func disconnected(
        _ leaf: LeafID, pod: String, node: String, isSilent: Bool, mayRun: (AttemptID) -> Bool,
        machine: inout GatherMachine, now: MonotonicTime
    ) {
        let kept: Int?
        if isExclusive {
            let held: (started: [Int], queued: Int?) = machine.holdings(of: leaf)
            kept = held.started.first ?? held.queued
        } else {
            kept = machine.oldestAttempts(startedBy: now).first { isSilent && $0.leaf == leaf && mayRun($0.id) }?.shard
        }
        guard let kept else { return machine.lost(leaf, now: now) }
        entries[leaf] = Entry(running: RunningShard(shard: kept, pod: pod, node: node), since: now)
        machine.fellSilent(leaf, now: now)
    }

    /// The pod asks for work or returns some on a new connection, so it has offered every shard that it still has.
    public mutating func returned(pod: String, machine: inout GatherMachine, now: MonotonicTime) {
        guard needsDocument else { return }
        if inherited == nil { answered.insert(pod) } else { inherited?[pod] = nil }
        release(from: &machine, now: now) { $0.running.pod == pod }
    }

    /// Leaves that are not pods of the job, such as those of a pool, are not in its document and get no grace period.
    /// - Parameter askedAt: when the read was begun. It says nothing about a leaf that fell silent later.
    public mutating func read(
        _ document: JSONValue, askedAt: MonotonicTime, machine: inout GatherMachine, now: MonotonicTime
    ) {
        guard isExclusive, let leases = LeafLeases(inJob: document) else {
            inherited = [:]
            let grace: TimeSpan = .milliseconds(document["graceMilliseconds"]?.intValue ?? 0)
            return release(from: &machine, now: now) {
                document["podNodes"]?[$0.running.pod]?.stringValue != $0.running.node || now - $0.since >= grace
            }
        }
        self.leases = leases
        func isDead(_ pod: String, on node: String, silentSince since: MonotonicTime) -> Bool {
            guard let leaf = leases.leaves[pod], leaf.node == node else { return since <= askedAt }
            return leaf.isMovable && now - since >= leases.patience * SilentLeaves.unreachableFactor
        }
        let known: [String: String] = inherited ?? leases.leaves.filter { !answered.contains($0.key) }.mapValues(\.node)
        inherited = known.filter { !isDead($0.key, on: $0.value, silentSince: began) }
        release(from: &machine, now: now) { isDead($0.running.pod, on: $0.running.node, silentSince: $0.since) }
    }

    /// Why shards of a job with `here` do not start; nil if none waits for a leaf.
    public func obstacle(now: MonotonicTime) -> String? {
        guard let leases else { return nil }
        var places: [(pod: String, node: String)] = entries.values.filter { now - $0.since >= SilentLeaves.quietWait }
            .map { ($0.running.pod, $0.running.node) }
        if now - began >= SilentLeaves.quietWait { places += (inherited ?? [:]).map { ($0.key, $0.value) } }
        guard let (pod, node) = places.min(by: <) else { return nil }
        let end: String =
            leases.leaves[pod]?.isMovable == false
            ? "until it is back, or removed with: coterie remove \(node)"
            : "until it is back, or has stopped the shard after its grace period of \(leases.grace)"
        return "node \(node) does not answer, and a shard may still be writing there; the job waits \(end)"
    }

    private mutating func release(from machine: inout GatherMachine, now: MonotonicTime, where isOver: (Entry) -> Bool)
    {
        for (leaf, entry) in entries.filter({ isOver($0.value) }).sorted(by: { $0.key < $1.key }) {
            entries[leaf] = nil
            if isExclusive {
                for shard in machine.holdings(of: leaf).started { stoppedAttempts.add(shard, on: entry.running.node) }
            }
            machine.lost(leaf, now: now)
        }
    }
}
