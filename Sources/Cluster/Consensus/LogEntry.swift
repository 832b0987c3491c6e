// The data types of the replicated log (figure 2 of the Raft paper): entries and their positions, the state that a node
// must remember across restarts, and the description of a snapshot.
import Model
import Wire

/// An entry of the replicated log, identified by index and term. If two logs contain an entry with the same index and
/// term, they are equal up to that entry (Log Matching).
public struct LogEntry: Hashable, Sendable {
    public enum Kind: UInt8, Hashable, Sendable, CaseIterable {
        /// The first entry of each leader's term. By committing it, the leader also commits entries of earlier terms
        /// (thesis 6.4).
        case noop = 0
        /// A command for the state machine.
        case command = 1
        /// A new ``RaftConfiguration``, in force as soon as the entry is appended.
        case configuration = 2
    }

    /// Position in the log, starting at 1.
    public var index: UInt64
    public var term: UInt64
    public var kind: Kind
    public var payload: [UInt8]

    public init(index: UInt64, term: UInt64, kind: Kind, payload: [UInt8]) {
        self.index = index
        self.term = term
        self.kind = kind
        self.payload = payload
    }

    public var position: LogPosition { LogPosition(index: index, term: term) }

    /// Size that counts towards byte limits: the payload and a fixed allowance for the header.
    public var cost: Int { payload.count + LogEntry.overhead }
    public static let overhead = 32
}

/// Index and term of an entry, which identify it. Ordered by term, then index: this is Raft's "at least as up to date"
/// (section 5.4.1 of the paper).
public struct LogPosition: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var index: UInt64
    public var term: UInt64

    public init(index: UInt64, term: UInt64) {
        self.index = index
        self.term = term
    }

    /// The position before the first entry.
    public static let zero = LogPosition(index: 0, term: 0)

    public static func < (a: Self, b: Self) -> Bool { (a.term, a.index) < (b.term, b.index) }

    public var description: String { "\(index)@\(term)" }
}

/// Term and vote, which must be on stable storage before any message that depends on them leaves the node.
public struct HardState: Hashable, Sendable {
    public var term: UInt64
    /// The node that got this node's vote in `term`.
    public var vote: NodeID?
    /// A lower bound of the commit index. A restarted node can apply entries up to here before it hears from a leader.
    public var commit: UInt64

    public init(term: UInt64 = 0, vote: NodeID? = nil, commit: UInt64 = 0) {
        self.term = term
        self.vote = vote
        self.commit = commit
    }
}

/// Describes a snapshot: the state after applying the entry at `index`, and the configuration in force at that point.
public struct SnapshotMetadata: Hashable, Sendable {
    public var index: UInt64
    public var term: UInt64
    public var configuration: RaftConfiguration

    public init(index: UInt64, term: UInt64, configuration: RaftConfiguration) {
        self.index = index
        self.term = term
        self.configuration = configuration
    }

    /// Stands for "no snapshot": the empty state before the first entry.
    public static let none = SnapshotMetadata(index: 0, term: 0, configuration: RaftConfiguration())

    public var position: LogPosition { LogPosition(index: index, term: term) }
}

/// The state that a node finds on its disk when it starts. `Journal` reads it.
public struct RecoveredLog: Sendable {
    public var hardState: HardState
    /// The newest snapshot, or ``SnapshotMetadata/none``.
    public var snapshot: SnapshotMetadata
    /// The position before the first of `entries`. At most `snapshot.index`, because the log keeps some entries that
    /// the snapshot already covers.
    public var base: LogPosition
    /// Contiguous from `base.index + 1`, and at least up to `snapshot.index`.
    public var entries: [LogEntry]
    /// Set if the disk lost data that this node may have acknowledged.
    public var recovery: LogRecovery?

    public init(
        hardState: HardState = HardState(), snapshot: SnapshotMetadata = .none, base: LogPosition = .zero,
        entries: [LogEntry] = [],
        recovery: LogRecovery? = nil
    ) {
        self.hardState = hardState
        self.snapshot = snapshot
        self.base = base
        self.entries = entries
        self.recovery = recovery
    }

    public var last: LogPosition { entries.last?.position ?? base }

    /// The initial state of a member that bootstraps the cluster. Every such member writes the same first entry, the
    /// configuration, at index 1 of term 1, so that later members receive it by ordinary replication. The driver
    /// persists this state (see ``PersistRequest``) before it creates the `Raft`. A node that joins later starts from
    /// an empty `RecoveredLog` instead.
    public static func founding(_ configuration: RaftConfiguration) -> RecoveredLog {
        let first = LogEntry(index: 1, term: 1, kind: .configuration, payload: configuration.encoded)
        return RecoveredLog(hardState: HardState(term: 1, vote: nil, commit: 0), entries: [first])
    }
}

/// Records that a damaged disk lost data which this node may have acknowledged. Stays on disk until the node has the
/// data again. `Raft+Recovery.swift` explains what the node may do meanwhile, and why that is safe.
public struct LogRecovery: Hashable, Sendable {
    /// The *vote floor*: a position at or above the last entry that this node ever acknowledged, in the order of
    /// ``LogPosition``.
    ///
    /// Usually the journal can still tell which entry was its last, because readable records follow the damage or the
    /// header of the damaged record is intact. Then the floor is the position of that entry. Otherwise the index is
    /// ``unknownIndex``, which means that any entry up to the floor's term may have been acknowledged.
    public var floor: LogPosition
    /// Whether term and vote are lost too. Then this node may have voted in any term.
    public var isTermLost: Bool

    public static let unknownIndex = UInt64.max

    public init(floor: LogPosition, isTermLost: Bool = false) {
        self.floor = floor
        self.isTermLost = isTermLost
    }

    public var isFloorKnown: Bool { floor.index != LogRecovery.unknownIndex }

    /// Whether a log that ends with `last` contains everything that was acknowledged.
    public func isSettled(by last: LogPosition) -> Bool { !isTermLost && last >= floor }
}
