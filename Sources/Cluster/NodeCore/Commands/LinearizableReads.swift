// Reads that see everything that was committed when they began (ReadIndex). The leader confirms with one round of
// heartbeats that it still leads, and names its commit index. This node answers once it has applied that far.
//
//     asking the leader ──confirmed(index)──▶ applied up to index here ──▶ served
import Model
import Protocol
import Wire

struct LinearizableReads: Sendable {
    /// The party at this node that reads.
    enum Reader: Hashable, Sendable {
        case query(RequestID, Query, viewer: Authority)
        /// A query of the queue protocol. The driver reads the state itself after `localReadReady`.
        case local(UInt64)
        /// A request whose permission check waits for this read, identified by its number in ``HeldRequests``.
        case permission(UInt64)
    }

    enum Origin: Hashable, Sendable {
        case here(Reader)
        /// A read that another node asks this leader to confirm, with that node's id for the read.
        case peer(NodeID, UInt64)
    }

    enum Effect: Sendable {
        /// Ask Raft of this node, which leads, to confirm the read.
        case confirm(UInt64)
        /// Ask the leader, another node, to confirm the read.
        case ask(UInt64)
        /// Tell another node the index of its read; nil: this node cannot confirm the read.
        case reply(NodeID, UInt64, index: UInt64?)
        /// Answer from the state of this node, or with the error.
        case serve(Reader, CoterieError?)
    }

    private struct Read: Sendable {
        enum Stage: Sendable {
            /// No leader has confirmed the read yet. The leader is asked, or asked again, at this time.
            case asking(at: MonotonicTime)
            case confirmed(index: UInt64)
        }
        let origin: Origin
        let askedAt: MonotonicTime
        var stage = Stage.asking(at: .zero)
    }

    static let askAgainAfter = TimeSpan.seconds(1)

    private var reads: [UInt64: Read] = [:]
    /// The earliest time at which ``sweep(isLeading:isLeaderless:now:)`` has something to do.
    private(set) var nextSweep = MonotonicTime.distantFuture
    /// How long the reads of this node took.
    private(set) var times = Histogram.ofRequests

    var count: Int { reads.count }
    var isEmpty: Bool { reads.isEmpty }

    /// Begins a read of this node.
    mutating func begin(_ id: UInt64, _ reader: Reader, isLeading: Bool, now: MonotonicTime) -> [Effect] {
        let again = now + LinearizableReads.askAgainAfter
        nextSweep = min(nextSweep, again)
        reads[id] = Read(origin: .here(reader), askedAt: now, stage: .asking(at: isLeading ? again : .zero))
        return isLeading ? [.confirm(id)] : []
    }

    /// Begins a read of another node, at the leader.
    mutating func begin(_ id: UInt64, from peer: NodeID, _ theirs: UInt64, now: MonotonicTime) -> [Effect] {
        reads[id] = Read(origin: .peer(peer, theirs), askedAt: now)
        return [.confirm(id)]
    }

    mutating func cancel(_ matches: (Reader) -> Bool) {
        reads = reads.filter { if case .here(let reader) = $0.value.origin { !matches(reader) } else { true } }
    }

    /// Asks another node, which leads, to confirm the reads that were not asked for yet, or not confirmed in time.
    mutating func askLeader(now: MonotonicTime) -> [Effect] {
        guard !reads.isEmpty else { return [] }
        var effects: [Effect] = []
        for (id, read) in reads.sorted(by: { $0.key < $1.key }) {
            guard case .asking(let time) = read.stage, now >= time, case .here = read.origin else { continue }
            reads[id]?.stage = .asking(at: now + LinearizableReads.askAgainAfter)
            effects.append(.ask(id))
        }
        return effects
    }

    mutating func confirmed(_ ids: [UInt64], index: UInt64) -> [Effect] {
        var effects: [Effect] = []
        for id in ids {
            if case .peer(let peer, let theirs) = reads[id]?.origin {
                reads[id] = nil
                effects.append(.reply(peer, theirs, index: index))
            } else {
                reads[id]?.stage = .confirmed(index: index)
            }
        }
        return effects
    }

    /// Handles reads that no leader could confirm. This node's reads are retried soon, and other nodes get a refusal.
    mutating func refused(_ ids: [UInt64], now: MonotonicTime) -> [Effect] {
        var effects: [Effect] = []
        let again = now + .milliseconds(50)
        for id in ids {
            guard let read = reads[id] else { continue }
            if case .peer(let peer, let theirs) = read.origin {
                reads[id] = nil
                effects.append(.reply(peer, theirs, index: nil))
            } else if case .asking = read.stage {
                reads[id]?.stage = .asking(at: again)
                nextSweep = min(nextSweep, again)
            }
        }
        return effects
    }

    /// Serves the reads whose index has been applied here.
    mutating func serve(appliedIndex: UInt64, now: MonotonicTime) -> [Effect] {
        guard !reads.isEmpty else { return [] }
        var effects: [Effect] = []
        for (id, read) in reads.sorted(by: { $0.key < $1.key }) {
            guard case .confirmed(let index) = read.stage, index <= appliedIndex else { continue }
            reads[id] = nil
            guard case .here(let reader) = read.origin else { continue }
            times.add(now - read.askedAt)
            effects.append(.serve(reader, nil))
        }
        return effects
    }

    /// Asks again for all unconfirmed reads, because there is a new leader, or frames to or from the leader may be
    /// lost.
    mutating func leaderChanged() {
        for id in reads.keys.sorted() {
            if case .asking = reads[id]?.stage { reads[id]?.stage = .asking(at: .zero) }
        }
        nextSweep = .zero
    }

    /// Drops the reads of other nodes, which repeat them at the new leader.
    mutating func stopLeading() {
        reads = reads.filter { if case .here = $0.value.origin { true } else { false } }
    }

    /// Asks again where an answer is overdue, and fails the reads that have waited too long for a leader.
    mutating func sweep(isLeading: Bool, isLeaderless: Bool, now: MonotonicTime) -> [Effect] {
        var effects: [Effect] = []
        nextSweep = now + LinearizableReads.askAgainAfter / 2
        for (id, read) in reads.sorted(by: { $0.key < $1.key }) {
            guard case .asking(let time) = read.stage else { continue }
            if isLeaderless, now - read.askedAt >= OwnedCommands.leaderTimeout {
                reads[id] = nil
                if case .here(let reader) = read.origin { effects.append(.serve(reader, .noLeader)) }
            } else if isLeading, now >= time {
                reads[id]?.stage = .asking(at: now + LinearizableReads.askAgainAfter)
                effects.append(.confirm(id))
            } else if time > now {
                nextSweep = min(nextSweep, time)
            }
        }
        return effects
    }
}
