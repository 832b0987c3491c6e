// One machine of a simulated cluster, and the process that runs on it.
import Consensus
import Model
import NodeCore
import Protocol

/// The contents of a node's log, as followed from its persist requests.
struct LogView {
    /// The index before the first entry.
    var base: UInt64 = 0
    var entries: [LogEntry] = []
    /// Indexes of the entries that are configurations.
    private(set) var configurations: [UInt64] = []

    init() {}

    init(base: UInt64, entries: [LogEntry]) {
        self.base = base
        self.entries = entries
        configurations = entries.filter { $0.kind == .configuration }.map(\.index)
    }

    /// The payload of the newest configuration.
    var configuration: [UInt8]? { configurations.last.flatMap { self[$0]?.payload } }

    var lastIndex: UInt64 { base + UInt64(entries.count) }

    subscript(index: UInt64) -> LogEntry? {
        index > base && index <= lastIndex ? entries[Int(index - base - 1)] : nil
    }

    mutating func take(_ request: PersistRequest) throws {
        if let reset = request.reset {
            base = reset.index
            entries = []
            configurations = []
        }
        if let from = request.truncateFrom, from <= lastIndex {
            guard from > base else { throw Violation("a log is truncated from \(from), before its base \(base)") }
            entries.removeLast(Int(lastIndex - from + 1))
            while let last = configurations.last, last >= from { configurations.removeLast() }
        }
        for entry in request.entries {
            guard entry.index == lastIndex + 1 else {
                throw Violation("entry \(entry.index) is appended after \(lastIndex)")
            }
            entries.append(entry)
            if entry.kind == .configuration { configurations.append(entry.index) }
        }
    }
}

/// The effect of a persist request on the log, until it is synced.
struct UnsyncedLog {
    var ticket: UInt64
    var reset: LogPosition?
    var truncateFrom: UInt64?
    /// The entry before the truncation.
    var before: LogPosition
    var last: LogPosition?
}

final class SimulatedHost {
    let index: Int
    /// The node's id. It changes when the node loses its data and returns as a new one.
    private(set) var id: NodeID
    private(set) var name: String
    let address: SocketAddress
    private(set) var expect: Int
    private(set) var disks = MachineDisks()
    var clock: SimulatedClock
    /// How far the wall clock is ahead, in milliseconds.
    var wallClockError: Int64 = 0

    // MARK: The process

    var core: NodeCore?
    var storage: SimulatedStorage?
    var pods: SimulatedPods?
    /// The pods that run on while the process is down.
    var orphans: SimulatedPods?
    var isUp: Bool { core != nil }
    /// The machine is on, so it refuses connections to a dead process. False: it does not answer at all.
    var isPowered = true
    /// The machine has died for good.
    var isLost = false
    /// Counts the starts of the process. Events that were scheduled for an earlier run are ignored.
    private(set) var life = 0
    var pausedUntil = MonotonicTime.zero
    var timerAt: MonotonicTime?
    var timerGeneration = 0
    var isFlushScheduled = false
    /// Whether the process opens its connections with small segments.
    var usesSmallSegments: Bool = false
    /// Since when the node has known that it cannot follow the log.
    var detachedSince: MonotonicTime?
    /// If set, the process is to crash during its next write to the Raft log. `life` identifies the process run, and
    /// `powered` says whether its machine stays on.
    var doom: (life: Int, powered: Bool)?
    /// SIGTERM was sent.
    var isStopping = false

    // MARK: Damage

    /// The disk was damaged while the process was down.
    private(set) var isSpoiled = false
    private(set) var isTermSpoiled = false
    /// Damage has destroyed the term. Stays true until a start finds a term again.
    private(set) var mayLoseTerm = false
    /// The end of the log before it was damaged. The node must get back everything up to here.
    private(set) var owed = LogPosition.zero
    /// Snapshots were damaged at some time.
    private(set) var areSnapshotsSpoiled = false
    /// The node has not yet recovered what its disk lost.
    var isMarkedDamaged: Bool { isFenced || storage?.isRecovering ?? isSpoiled }
    /// The data directory has a fence: a marker that the node's log conflicts with the cluster's, which keeps the node
    /// from taking part. See `World+Fences.swift`.
    var isFenced = false
    /// The agent refuses to start, because no other node has a copy of the lost data.
    var isRefused = false
    /// The term that the node guessed after disk damage had destroyed its stored term and vote.
    var guessedTerm: UInt64?
    /// `level` is the highest feature level (version of the log's contents) that the running process supports.
    /// `installedLevel` is the same for the release that the next start will run.
    private(set) var level = FeatureLevel.highest
    var installedLevel = FeatureLevel.highest
    /// The machine is added to the cluster later.
    var isLate = false
    /// The data directory is a copy of another node's: see `World+Copies.swift`.
    private(set) var isCopy = false
    /// How often a process had started with this data before it was copied here.
    private(set) var startsBefore = 0

    // MARK: The oracle's notes

    /// Identifies the log entry or snapshot from which the node's current Raft configuration comes.
    struct ConfigurationPlace: Equatable {
        var newest: LogPosition
        var base: UInt64
        var snapshot: UInt64
    }

    /// The source of the configuration at the last successful check. Skips the check while nothing has changed.
    var checkedLog: ConfigurationPlace?
    /// The last index at which the state was compared.
    var comparedIndex: UInt64 = 0
    /// Since when a command has been waiting here although it could be served.
    var servableSince: MonotonicTime?
    /// An acquire that waits at this leader although its lease is free, and since when. `mark` is the log's last index
    /// shortly after that, with the time at which it was noted. Once that index is applied, no earlier command can
    /// explain the wait.
    var freeLease: (waiter: String, since: MonotonicTime, mark: (time: MonotonicTime, index: UInt64)?)?
    /// The configuration in force at the end of the last turn.
    var configuration: RaftConfiguration?
    /// The disk was damaged since the last start, so the next start is allowed to miss entries that had been synced.
    private(set) var wasSpoiled = false
    private(set) var hasEverBeenSpoiled = false

    var log = LogView()
    /// Terms, votes and changes of the log that are on their way to the disk.
    var unsyncedVotes: [(ticket: UInt64, state: HardState)] = []
    var unsyncedLogs: [UnsyncedLog] = []
    /// The last entry that is known to be on disk.
    var durableLast = LogPosition.zero
    var lastTerm: UInt64 = 0
    var lastCommit: UInt64 = 0
    var wasLeader = false
    /// The term and vote that are known to be on disk, across all restarts.
    var durable = HardState()

    init(index: Int, expect: Int, seed: UInt64, drift: Int64, generator: inout SeededGenerator) {
        self.index = index
        self.expect = expect
        // Random ids, so that any node can be the one with the smallest id.
        id = NodeID(high: generator.next(), low: seed)
        name = "n\(index)"
        address = SocketAddress(host: .v4(0x0A00_0001 + UInt32(index)), port: 7630)
        clock = SimulatedClock(offset: .milliseconds(Int64(generator.next() % 100_000_000)), drift: drift)
    }

    func begin() {
        life += 1
        level = installedLevel
        usesSmallSegments = false
        detachedSince = nil
        isPowered = true
        isStopping = false
        timerAt = nil
        timerGeneration += 1
        isFlushScheduled = false
        wasLeader = false
    }

    func spoil(isTermLost: Bool, ofSnapshots: Bool, owed: LogPosition) {
        // If the node has not recovered from earlier damage yet, it must also get back everything that it lost then.
        self.owed = isMarkedDamaged ? max(self.owed, owed) : owed
        isSpoiled = true
        wasSpoiled = true
        hasEverBeenSpoiled = true
        isTermSpoiled = isTermSpoiled || isTermLost
        mayLoseTerm = mayLoseTerm || isTermLost
        areSnapshotsSpoiled = areSnapshotsSpoiled || ofSnapshots
    }

    func forgetSpoiling() { wasSpoiled = false }

    /// The process has opened its disk and knows what was lost.
    func opened(isTermLost: Bool) {
        isSpoiled = false
        isTermSpoiled = isTermLost
        if !isTermLost { mayLoseTerm = false }
        isRefused = false
    }

    /// Deletes the data directory.
    func wipe(newID: NodeID) {
        id = newID
        orphans = nil
        disks.wipe()
        isSpoiled = false
        isFenced = false
        isTermSpoiled = false
        areSnapshotsSpoiled = false
        owed = .zero
        isRefused = false
        durable = HardState()
        durableLast = .zero
        // A node that bootstrapped alone only joins from now on, as when an operator adds a machine to a running
        // cluster. Otherwise it would bootstrap a second cluster.
        if expect == 1 { expect = 0 }
    }

    /// Gets a copy of another node's data directory, and with it that node's identity.
    func takeData(of original: SimulatedHost) {
        id = original.id
        name = original.name
        disks = original.disks.copy()
        isCopy = true
        startsBefore = original.startsBefore + original.life - life
        durable = HardState()
        durableLast = .zero
    }

    func end() {
        if let storage { isSpoiled = storage.isRecovering }
        core = nil
        storage = nil
        pods = nil
    }

    func localTime(_ time: MonotonicTime) -> MonotonicTime { clock.reading(at: time) }
    func worldTime(_ local: MonotonicTime) -> MonotonicTime { clock.moment(of: local) }
}
