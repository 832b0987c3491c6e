// Detects that a term had two leaders, and that both committed entries.
//
// Raft recognises an entry by its index and term, because a term has one leader. This fails if a data directory was
// copied and the network was split: the node and its copy vote on one side each, both sides can elect a leader in the
// same term, and both commit. After the split the logs look equal, although their entries differ. And a leader that
// replicated to the copy assumes that the original has the same entries, so it sends the original no entry that would
// show the difference.
//
// The first entry of each term therefore names the process that led the term. Whenever a follower applies such an entry
// or gets a new leader, it sends the leader its list of who led the last terms. The leader compares the lists with its
// own. The side that is wrong is fenced, which means that it stops taking part in the cluster:
//
// - If a majority of the voters contradicts the leader, the leader fences itself (`HistoryFence.swift`).
// - Otherwise it answers those that contradict with its own list. They treat the difference like any other conflict with a
//   committed entry, and are fenced.
import Consensus
import Model
import Protocol
import Wire

/// The processes that led the last terms, as this node's committed entries name them. The list is rebuilt at each start
/// of the process, from the entries after the last snapshot. So two lists may begin at different terms, and an early
/// term that is missing from one of them is no contradiction.
struct TermLeaders: Hashable, Sendable {
    static let limit = 64

    struct Leader: Hashable, Sendable {
        var term: UInt64
        var run: RunID
        /// The index of the term's first entry.
        var index: UInt64
    }

    /// The leaders, by ascending term.
    private(set) var leaders: [Leader] = []
    /// The index of the last applied entry when the list was sent or compared.
    var applied: UInt64 = 0
    /// Whether the leader has not been told of the last change.
    var isUntold = false

    /// Notes the first entry of a term. Entries of earlier builds do not name the leader's process, and are ignored.
    mutating func note(_ entry: LogEntry) {
        var reader = ByteReader(entry.payload)
        guard let run = try? reader.u64(), entry.term > leaders.last?.term ?? 0 else { return }
        if leaders.count == TermLeaders.limit { leaders.removeFirst() }
        leaders.append(Leader(term: entry.term, run: RunID(rawValue: run), index: entry.index))
        isUntold = true
    }

    /// The first entry of a term that proves that the two logs differ; nil if there is no proof. A term is proof if the
    /// two lists name different processes as its leader, or if it begins at an index where the other log is still in an
    /// earlier term.
    func contradiction(to other: TermLeaders) -> Leader? {
        leaders.first { mine in other.leaders.contains { $0.term == mine.term && $0.run != mine.run } }
            ?? missed(by: other) ?? other.missed(by: self)
    }

    /// The first term in this list that the other node lacks, although that node has applied its log up to the term's
    /// first index.
    private func missed(by other: TermLeaders) -> Leader? {
        guard let last = other.leaders.last else { return nil }
        return leaders.first { $0.term > last.term && $0.index <= other.applied }
    }

    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.count(leaders.count)
        for leader in leaders {
            writer.u64(leader.term)
            writer.u64(leader.run.rawValue)
            writer.u64(leader.index)
        }
        writer.u64(applied)
        return writer.bytes
    }

    init() {}

    init(decoding bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        for _ in 0..<(try reader.count(max: TermLeaders.limit, itemBytes: 24)) {
            leaders.append(
                Leader(term: try reader.u64(), run: RunID(rawValue: try reader.u64()), index: try reader.u64()))
        }
        applied = try reader.u64()
    }
}

/// The answers of followers to the leader since its election.
struct TermComparison: Sendable {
    /// How long the leader waits for more followers, if neither side has a majority yet.
    static let timeout = TimeSpan.milliseconds(500)

    var agreeing: Set<NodeID> = []
    var contradicting: Set<NodeID> = []
    /// Since when a follower's list has contradicted the leader's, and at which entry.
    var since: MonotonicTime?
    var entry: UInt64 = 0
}

extension NodeCore {
    /// Tells the leader who led the last terms, after each change. If this node leads, it acts on the followers' lists
    /// instead: it fences itself if a majority contradicts it, and otherwise answers the contradicting followers.
    mutating func compareTermLeaders() {
        guard termLeaders.isUntold || termComparison.since != nil, let raft else { return }
        guard raft.isLeader else {
            termComparison.since = nil
            guard termLeaders.isUntold, let leader = raft.leader else { return }
            termLeaders.isUntold = false
            return sendTermLeaders(to: leader)
        }
        termLeaders.isUntold = false
        guard let since = termComparison.since else { return }
        let comparison = termComparison
        if raft.configuration.hasQuorum({ comparison.contradicting.contains($0) }) {
            let others = comparison.contradicting.sorted().map(displayName).joined(separator: " and ")
            beginFence(HistoryFence(entry: comparison.entry, leader: others))
        } else if now - since >= TermComparison.timeout
            || raft.configuration.hasQuorum({ $0 == options.id || comparison.agreeing.contains($0) })
        {
            for node in comparison.contradicting.sorted() { sendTermLeaders(to: node) }
            termComparison.contradicting = []
            termComparison.since = nil
        }
    }

    private mutating func sendTermLeaders(to node: NodeID) {
        guard let address = membership.address(of: node) else { return }
        termLeaders.applied = state.appliedIndex
        effects.append(.peerFrame(.termLeaders, termLeaders.encoded, to: node, address: address))
    }

    mutating func receiveTermLeaders(_ payload: [UInt8], from: NodeID) throws(WireError) {
        termLeaders.applied = state.appliedIndex
        let contradiction = termLeaders.contradiction(to: try TermLeaders(decoding: payload))
        guard raft?.isLeader ?? false else {
            if let contradiction { violated(.conflictsWithCommitted(index: contradiction.index, from: from)) }
            return
        }
        guard let contradiction else {
            termComparison.agreeing.insert(from)
            return
        }
        termComparison.contradicting.insert(from)
        termComparison.since = termComparison.since ?? now
        termComparison.entry = contradiction.index
    }
}
