// Results and errors of the journal.
import Consensus
import Model

/// The reason why a journal operation failed, and whether the journal is still usable.
public enum JournalError: Error, Hashable, Sendable, CustomStringConvertible {
    /// The disk is full, or no descriptor is free. Nothing of the batch counts. The journal is unchanged, and the caller
    /// may try again.
    case noSpace(DiskError)
    /// A write or sync failed, so the state of the disk is unknown. A second sync could report success although data is
    /// lost (LWN, "PostgreSQL's fsync surprise"). From now on the journal throws ``fenced``. The process must stop and
    /// open the journal again.
    case failed(DiskError)
    /// An earlier failure ended all writing.
    case fenced(DiskError)
    /// The journal was opened with damage. Reading works, writing does not.
    case damaged
    /// The batch does not continue the log, which is a bug in the caller. Nothing was written.
    case notContiguous(expected: UInt64, found: UInt64)
    case tooLarge(bytes: Int, limit: Int)
    /// The files cannot be used at all: another format version, another node's files, or unreadable.
    case unusable(file: String, why: String)

    public var description: String {
        switch self {
        case .noSpace(let error): "journal: \(error)"
        case .failed(let error): "journal: \(error); no further writes are accepted"
        case .fenced(let error): "journal: fenced after an earlier error: \(error)"
        case .damaged: "journal: opened read-only because it is damaged"
        case .notContiguous(let expected, let found): "journal: entry \(found) does not follow \(expected - 1)"
        case .tooLarge(let bytes, let limit): "journal: a batch of \(bytes) bytes is over the limit of \(limit)"
        case .unusable(let file, let why): "journal: \(file): \(why)"
        }
    }
}

/// The result of opening a journal.
public struct RecoveredJournal: Sendable {
    public enum Outcome: Hashable, Sendable {
        /// There are no files: this is the first start.
        case fresh
        case clean
        /// A crash cut the last batch short. The batch had not been acknowledged, and was removed.
        case tornTail(TornTail)
        /// Data that may have been acknowledged is unreadable or missing. `log.entries` is the part before the damage.
        /// Unless the journal was opened with `salvage`, which continues from that part, it refuses to write: the node
        /// must not vote, lead or acknowledge with an incomplete log.
        case damaged([Damage])
    }

    public var outcome: Outcome
    /// The log for `Raft.init`, already compared with the snapshot passed to ``Journal/open(disk:options:snapshot:)``.
    public var log: RecoveredLog
    /// The last readable entry, even if it lies after damage.
    public var lastReadable: LogPosition
    public var report: JournalReport
    /// Whether the journal was damaged and has been salvaged: its log now ends before the damage. Then it accepts
    /// writes, and `log.recovery` tells what the node must recover.
    public internal(set) var isSalvaged = false
    /// The newest readable configuration, even if it lies after damage. Empty if there is none.
    public var configuration = RaftConfiguration()

    /// Whether the loss is permanent: entries are missing, and `node` is the only voter, so no other voter can send
    /// them again.
    public func isBeyondRepair(for node: NodeID) -> Bool {
        guard let recovery = log.recovery, configuration.voters == [node], !configuration.isJoint else { return false }
        return log.last < recovery.floor
    }

    /// Whether entries are damaged, and not just the hard state.
    var isLogDamaged: Bool {
        guard case .damaged(let damages) = outcome else { return false }
        return damages.contains { $0.place != .hardState && $0.place != .unfinishedRecovery }
    }

    public var isDamaged: Bool { if case .damaged = outcome { true } else { false } }
}

public struct TornTail: Hashable, Sendable {
    public var segment: String
    /// Offset of the first byte of the incomplete batch.
    public var offset: Int
}

/// A damaged place in the journal.
public struct Damage: Hashable, Sendable, CustomStringConvertible {
    public enum Place: Hashable, Sendable {
        case segment(String, offset: Int)
        /// A segment is missing in the sequence, or at its end.
        case missingSegment(serial: UInt64)
        case hardState
        /// There is a gap: entries are missing between the end of the snapshot and the beginning of the log.
        case gapBehindSnapshot
        /// The other members have not yet replaced the data lost by earlier damage.
        case unfinishedRecovery
    }

    public var place: Place
    public var reason: String
    /// First index that may be lost or changed.
    public var firstIndex: UInt64
    /// Last lost index. Nil if nothing readable follows.
    public var lastIndex: UInt64?
    /// Term of the lost entry, if a single entry is lost and its header is intact.
    public var term: UInt64?

    public var description: String {
        if let lastIndex, lastIndex < firstIndex, case .segment(let name, let offset) = place {
            return "\(name) at byte \(offset): \(reason); no entry is lost"
        }
        let range =
            lastIndex.map { $0 == firstIndex ? "entry \($0)" : "entries \(firstIndex) to \($0)" }
            ?? "entries from \(firstIndex) on"
        switch place {
        case .segment(let name, let offset): return "\(name) at byte \(offset): \(reason); \(range) lost"
        case .missingSegment(let serial): return "segment \(serial) is missing; \(range) lost"
        case .hardState: return "hard state: \(reason)"
        case .gapBehindSnapshot: return "the log begins after the snapshot; \(range) lost"
        case .unfinishedRecovery: return "earlier damage is not healed yet: \(reason)"
        }
    }
}

/// The data that `journal verify` prints.
public struct JournalReport: Hashable, Sendable {
    public struct Segment: Hashable, Sendable {
        public var name: String
        public var serial: UInt64
        public var bytes: Int
        /// Number of bytes in use, including the header.
        public var usedBytes: Int
        public var entries: Int
        public var batches: Int
        public var firstIndex: UInt64?
        public var lastIndex: UInt64?
    }

    public var segments: [Segment] = []
    public var spares: [String] = []
    /// Damaged segments that are kept until the node has recovered their entries.
    public var setAside: [String] = []
    /// The data that the node must still recover after damage.
    public var recovery: LogRecovery?
    public var hardState: HardState?
    public var outcome: RecoveredJournal.Outcome = .fresh
    public var base: LogPosition = .zero
    public var last: LogPosition = .zero

    public init() {}
}

/// The end of the journal after a write.
public struct JournalPosition: Hashable, Sendable {
    public var segment: UInt64
    public var offset: Int
    public var last: LogPosition
}
