// The messages of Raft (figure 2 of the paper), pre-vote (thesis 9.6), and the inquiries of a node with a damaged
// disk. Unlike in the paper, heartbeats are separate from AppendEntries. Heartbeats carry no entries, so they never
// wait for a disk.
import Model

public enum RaftMessage: Hashable, Sendable {
    /// Asks whether the receiver would vote for the sender. Changes no state on either side.
    case preVote(VoteRequest)
    case preVoteResponse(VoteResponse)
    case vote(VoteRequest)
    case voteResponse(VoteResponse)
    case append(AppendEntries)
    case appendResponse(AppendResponse)
    case heartbeat(Heartbeat)
    case heartbeatResponse(HeartbeatResponse)
    case installSnapshot(InstallSnapshot)
    case installSnapshotResponse(InstallSnapshotResponse)
    /// Tells the receiver to start an election at once, because the leader hands over leadership.
    case timeoutNow(TimeoutNow)
    /// A request from a node whose disk was damaged. Changes no state at the receiver.
    case inquiry(Inquiry)
    case inquiryResponse(InquiryResponse)
}

public struct VoteRequest: Hashable, Sendable {
    /// The term of the election. For a pre-vote, the term that the election would have.
    public var term: UInt64
    /// The last entry in the candidate's log.
    public var last: LogPosition
    /// Set if the leader itself asked for this election. Voters then grant their votes even though they still hear the
    /// leader.
    public var isTransfer: Bool

    public init(term: UInt64, last: LogPosition, isTransfer: Bool) {
        self.term = term
        self.last = last
        self.isTransfer = isTransfer
    }
}

public struct VoteResponse: Hashable, Sendable {
    /// If granted, the term of the request. If refused, the voter's own term.
    public var term: UInt64
    public var granted: Bool

    public init(term: UInt64, granted: Bool) {
        self.term = term
        self.granted = granted
    }
}

public struct AppendEntries: Hashable, Sendable {
    public var term: UInt64
    /// The position before the first of `entries`.
    public var previous: LogPosition
    public var commit: UInt64
    /// The leader has its log up to this index on its own disk; 0 if not reported (see Raft+EarlyCommit.swift).
    public var durable: UInt64
    public var entries: [LogEntry]

    public init(term: UInt64, previous: LogPosition, commit: UInt64, durable: UInt64 = 0, entries: [LogEntry]) {
        self.term = term
        self.previous = previous
        self.commit = commit
        self.durable = durable
        self.entries = entries
    }
}

public struct AppendResponse: Hashable, Sendable {
    public enum Outcome: Hashable, Sendable {
        /// The follower's log equals the leader's up to this index, and is on stable storage.
        case accepted(match: UInt64)
        /// The follower does not have the request's `previous` entry, whose index is `rejected`. `hint` is the last
        /// entry that both logs may have in common: its index is at most `rejected`, and its term at most that of
        /// `previous` (the optimization at the end of section 5.3).
        case rejected(rejected: UInt64, hint: LogPosition)
        /// The follower's disk was damaged, and it has not compared its log with this leader's yet. Entries that it
        /// acknowledged earlier may be missing. `last` is the last entry that both logs may have in common.
        case shortened(last: LogPosition)
    }

    public var term: UInt64
    public var outcome: Outcome

    public init(term: UInt64, outcome: Outcome) {
        self.term = term
        self.outcome = outcome
    }
}

public struct Heartbeat: Hashable, Sendable {
    public var term: UInt64
    /// Entries up to this index are committed and known to be in the receiver's log.
    public var commit: UInt64
    /// The leader has its log up to this index on its own disk; 0 if not reported.
    public var durable: UInt64
    /// The receiver returns this number to confirm the leadership for reads (thesis 6.4). 0 means that no
    /// answer is wanted.
    public var round: UInt64

    public init(term: UInt64, commit: UInt64, durable: UInt64 = 0, round: UInt64) {
        self.term = term
        self.commit = commit
        self.durable = durable
        self.round = round
    }
}

public struct HeartbeatResponse: Hashable, Sendable {
    public var term: UInt64
    public var round: UInt64

    public init(term: UInt64, round: UInt64) {
        self.term = term
        self.round = round
    }
}

/// A chunk of a snapshot file: a copy of the leader's bytes, which contain their own checksums.
public struct InstallSnapshot: Hashable, Sendable {
    /// The most bytes that a driver puts into one chunk.
    public static let chunkBytes: Int = 1 << 20

    public var term: UInt64
    public var metadata: SnapshotMetadata
    /// Length and checksum of the whole file. A transfer resumes only if both are unchanged.
    public var totalBytes: UInt64
    public var checksum: UInt32
    public var offset: UInt64
    public var data: [UInt8]

    public init(
        term: UInt64, metadata: SnapshotMetadata, totalBytes: UInt64, checksum: UInt32, offset: UInt64, data: [UInt8]
    ) {
        self.term = term
        self.metadata = metadata
        self.totalBytes = totalBytes
        self.checksum = checksum
        self.offset = offset
        self.data = data
    }

    public var isLast: Bool { offset + UInt64(data.count) >= totalBytes }
}

public struct InstallSnapshotResponse: Hashable, Sendable {
    public var term: UInt64
    public var snapshot: LogPosition
    /// The receiver has all bytes before this offset, and needs the next chunk from here.
    public var nextOffset: UInt64

    public init(term: UInt64, snapshot: LogPosition, nextOffset: UInt64) {
        self.term = term
        self.snapshot = snapshot
        self.nextOffset = nextOffset
    }
}

public struct TimeoutNow: Hashable, Sendable {
    public var term: UInt64

    public init(term: UInt64) { self.term = term }
}

/// Asks a node for its term, for the voters it knows, and, if it leads, for the end of its log. See
/// Raft+Recovery.swift.
public struct Inquiry: Hashable, Sendable {
    public var term: UInt64
    /// A random number from the start of the asking process. The answer repeats it, so that answers to an earlier run
    /// are ignored.
    public var nonce: UInt64

    public init(term: UInt64, nonce: UInt64) {
        self.term = term
        self.nonce = nonce
    }
}

public struct InquiryResponse: Hashable, Sendable {
    /// The sender's current term. It is at least as high as every term in which the sender has asked for votes, voted
    /// or acknowledged entries.
    public var term: UInt64
    public var nonce: UInt64
    /// The last index in the leader's log. Nil if the sender does not lead `term`.
    public var leaderLast: UInt64?
    /// All voters in the configuration in force at the sender, ascending.
    public var voters: [NodeID]

    public init(term: UInt64, nonce: UInt64, leaderLast: UInt64?, voters: [NodeID]) {
        self.term = term
        self.nonce = nonce
        self.leaderLast = leaderLast
        self.voters = voters
    }
}

extension RaftMessage {
    public var term: UInt64 {
        switch self {
        case .preVote(let m), .vote(let m): m.term
        case .preVoteResponse(let m), .voteResponse(let m): m.term
        case .append(let m): m.term
        case .appendResponse(let m): m.term
        case .heartbeat(let m): m.term
        case .heartbeatResponse(let m): m.term
        case .installSnapshot(let m): m.term
        case .installSnapshotResponse(let m): m.term
        case .timeoutNow(let m): m.term
        case .inquiry(let m): m.term
        case .inquiryResponse(let m): m.term
        }
    }
}
