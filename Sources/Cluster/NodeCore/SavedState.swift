// The replicated state outside a running node, for `coterie snapshot save`, `inspect` and `restore`, for `coterie
// recover`, and for the oracle of simulations.
import Consensus
import Credentials
import Model
import Protocol
import Wire

/// A replicated state to which entries of a log can be applied.
public struct SavedState: Sendable {
    /// Counts of everything in the state.
    public struct Summary: Hashable, Sendable {
        public var tubes = 0
        public var ready: UInt64 = 0
        public var reserved: UInt64 = 0
        public var delayed: UInt64 = 0
        public var buried: UInt64 = 0
        /// Number of leases that are held.
        public var leases = 0
        public var pods = 0
        public var gathers = 0
        public var sessions = 0
        /// Log time of the last command entry.
        public var milliseconds: UInt64 = 0

        public var jobs: UInt64 { ready + reserved + delayed + buried }
    }

    /// The number of log indexes that a recovery or restore skips. Fencing tokens and ids are derived from log indexes,
    /// and must never be given out twice. The old cluster may have continued beyond the last entry that is known here,
    /// so the gap is larger than any number of entries that it can have written.
    public static let indexGap: UInt64 = 1 << 32
    /// Making a token shifts the index by 12 bits, so larger indexes would overflow.
    public static let maximumIndex: UInt64 = 1 << 51

    private(set) var state: ReplicatedState

    /// The state before the first entry.
    public init() { state = ReplicatedState() }

    public init(decoding bytes: [UInt8]) throws(WireError) { state = try ReplicatedState(decoding: bytes) }

    public var appliedIndex: UInt64 { state.appliedIndex }
    /// The feature level of the cluster.
    public var level: Int { state.level }

    public var summary: Summary {
        let jobs = state.queues.totals
        var summary = Summary(
            tubes: state.queues.tubeNames.count, ready: UInt64(jobs.ready), reserved: UInt64(jobs.reserved),
            delayed: UInt64(jobs.delayed), buried: UInt64(jobs.buried))
        summary.leases = state.leases.heldCount
        summary.pods = state.scheduling.podCount
        summary.gathers = state.scheduling.gathers.count + state.scatter.jobs.count
        summary.sessions = state.sessionCount
        summary.milliseconds = state.milliseconds
        return summary
    }

    /// A command of an entry, and its result.
    public struct Applied: Sendable {
        public var command: ClientCommand
        public var result: StateResult
        /// Whether the command had been executed before. If so, `result` is the reply from the first execution.
        public var isReplay: Bool
        /// Position of the command in the log: the entry's index, and the place in that entry.
        public var index: UInt64
        public var place: Int
    }

    /// Applies the next entry as a node does. Returns nil if its payload is unreadable: then the entry changes nothing.
    @discardableResult
    public mutating func apply(_ entry: LogEntry) -> [Applied]? {
        state.begin(entry)
        guard entry.kind == .command else { return [] }
        guard let payload = try? LogPayload(decoding: entry.payload) else { return nil }
        let applied = state.apply(payload, index: entry.index)
        // Free all purged jobs at once, because there is no event loop here that could be delayed.
        state.queues.freePurged(.max)
        // Empty the lists of changes, which would otherwise grow, because no driver consumes them here.
        _ = state.queues.takeReadied()
        _ = state.leases.takeFreed()
        _ = state.leases.takePassed()
        _ = state.scheduling.takeChanged()
        _ = state.scheduling.takeChangedGathers()
        _ = state.scatter.takeChanged()
        _ = state.scheduling.takeForgotten()
        _ = state.credentials.takeChanged()
        return applied.enumerated().map { place, item in
            Applied(
                command: item.command, result: item.result, isReplay: item.isReplay, index: entry.index, place: place)
        }
    }

    /// The encoded state from which a recovered or restored cluster starts, at log index `index`. All leases become
    /// free, because another client may have acquired them after the last entry that is known here. Holders must
    /// acquire them again and then get a higher token. `node` is the node that starts the cluster, and `keys` are its
    /// keys, which replace those in the state if they are newer. `members` is the number of voters and learners in the
    /// old cluster. The new cluster waits for those nodes to return with their volumes.
    public func beginning(at index: UInt64, keys: KeyRegister? = nil, node: NodeID? = nil, members: Int = 1) -> [UInt8]
    {
        var state = state
        if let node { state.scheduling.awaitNodes(members, founder: node) }
        if let node { state.scheduling.moveStandalonePods(exceptFrom: node) }
        if let keys, keys.revision > state.credentials.keys.revision { state.credentials.restore(keys) }
        state.leases.releaseAll()
        state.queues.skipLostHistory()
        state.appliedIndex = index
        return state.encoded
    }
}

extension NodeCore {
    /// A snapshot of the state that this node has applied.
    public struct ExportedState: Sendable {
        public var metadata: SnapshotMetadata
        public var lineage: Lineage
        public var image: StateImage
    }

    /// A snapshot of the applied state; nil before the node belongs to a cluster. Taking it costs nothing until the
    /// image is encoded. It is linearizable if the caller has waited for `localReadReady`.
    public var exportedState: ExportedState? {
        guard let metadata = raft?.snapshotMetadata(at: state.appliedIndex) else { return nil }
        return ExportedState(metadata: metadata, lineage: lineage, image: StateImage(state))
    }
}
