// The leader's record of how far each other member has replicated the log.
import Model

/// The leader's knowledge about one other member. The states follow etcd's tracker:
///
///              accepted                next entry compacted
///     probe ─────────────▶ replicate ────────────────────────▶ snapshot
///       ▲                      │             (also from probe)     │
///       ├────── rejected ──────┘                                   │
///       └────────────── installed, or sending failed ──────────────┘
///
/// In `probe`, the leader sends one message at a time until it finds the last common entry. In `replicate`, it sends a
/// pipeline of messages without waiting for each answer.
struct Progress: Sendable {
    enum State: Hashable, Sendable {
        /// The leader sends one message at a time. `awaitingSince` is when the unanswered one was sent, nil if
        /// there is none.
        case probe(awaitingSince: MonotonicTime?)
        case replicate
        case snapshot(SnapshotTransfer)
    }

    struct SnapshotTransfer: Hashable, Sendable {
        static let mostDoublings: Int = 3

        var metadata: SnapshotMetadata
        var offset: UInt64
        /// When the chunk at `offset` counts as lost.
        var retryAt: MonotonicTime
        /// How often a chunk was repeated although the stream held. Each time doubles the wait, because on a slow link a
        /// duplicate delays the next chunk too.
        var timeouts: Int = 0
        var hasLostChunk: Bool = false
    }

    let id: NodeID
    /// Whether the peer votes in the configuration in force. Learners, which do not vote, get fewer heartbeats.
    var isVoter = false
    var state: State = .probe(awaitingSince: nil)
    /// Index of the last entry that is durable on the peer and equal to the leader's.
    var match: UInt64 = 0
    /// Index of the next entry to send.
    var next: UInt64
    /// Highest commit index that a message has told the peer.
    var sentCommit: UInt64 = 0
    /// Highest index that the leader has reported to this peer as durable on its own disk.
    var toldDurable: UInt64 = 0
    /// When the last message of this term arrived. The initial value is the start of the leadership, so that a new
    /// leader does not consider its peers unreachable at once.
    var lastContact: MonotonicTime
    /// When the peer last acknowledged entries, or when the leader last checked for a lost message.
    var lastProgress: MonotonicTime
    /// Heartbeats are numbered by round. This is the highest round that the peer has answered.
    var ackedRound: UInt64 = 0
    var wait: ReplicationWait
    /// The size of the entries in the first probe at `next`; nil before that probe.
    var probeBytes: Int?
    private var inflight: [(last: UInt64, bytes: Int)] = []
    private var inflightHead = 0
    private(set) var inflightBytes = 0

    init(id: NodeID, next: UInt64, now: MonotonicTime) {
        self.id = id
        self.next = next
        lastContact = now
        lastProgress = now
        wait = ReplicationWait(since: now)
    }

    /// Highest index that the peer knows to be committed. Either the leader sent that commit index, or the peer can
    /// infer it: the peer has the entry on its disk and was told that the leader has too, and the two form a majority
    /// (see Raft+EarlyCommit.swift).
    var knownCommit: UInt64 { max(sentCommit, min(match, toldDurable)) }

    /// False for a transfer that has stopped advancing.
    var receivesSnapshot: Bool {
        guard case .snapshot(let sending) = state else { return false }
        return !wait.keepsBreaking && sending.timeouts < SnapshotTransfer.mostDoublings
    }

    var unacknowledgedBytes: Int {
        if case .snapshot = state { InstallSnapshot.chunkBytes } else { inflightBytes + (probeBytes ?? 0) }
    }

    var inflightCount: Int { inflight.count - inflightHead }

    mutating func sent(last: UInt64, bytes: Int) {
        inflight.append((last, bytes))
        inflightBytes += bytes
    }

    private mutating func freeInflight(through match: UInt64) {
        while inflightHead < inflight.count, inflight[inflightHead].last <= match {
            inflightBytes -= inflight[inflightHead].bytes
            inflightHead += 1
        }
        if inflightHead == inflight.count {
            inflight.removeAll(keepingCapacity: true)
            inflightHead = 0
        } else if inflightHead >= 64 {
            inflight.removeFirst(inflightHead)
            inflightHead = 0
        }
    }

    private mutating func clearInflight() {
        inflight.removeAll()
        inflightHead = 0
        inflightBytes = 0
        probeBytes = nil
    }

    /// Records that the peer's log matches up to `newMatch`. Returns whether the match index advanced.
    mutating func accepted(_ newMatch: UInt64) -> Bool {
        let isNew = newMatch > match
        match = max(match, newMatch)
        next = max(next, match + 1)
        freeInflight(through: match)
        return isNew
    }

    /// Drops the match index, because the peer lost entries that it had acknowledged.
    mutating func forget() { match = 0 }

    mutating func becomeProbe(next newNext: UInt64) {
        clearInflight()
        state = .probe(awaitingSince: nil)
        next = max(newNext, match + 1)
    }

    mutating func becomeReplicate() {
        clearInflight()
        state = .replicate
        next = match + 1
    }

    mutating func becomeSnapshot(_ metadata: SnapshotMetadata, now: MonotonicTime) {
        clearInflight()
        state = .snapshot(SnapshotTransfer(metadata: metadata, offset: 0, retryAt: now))
    }
}
