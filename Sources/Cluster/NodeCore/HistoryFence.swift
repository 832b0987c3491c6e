// What a node does when its committed entries are not those of its cluster. Raft excludes this, unless disks lose what
// they have synced. If a majority forgets committed entries in that way, it elects a leader without them and commits
// others in their place. The nodes that still have the old entries then answer differently from the rest, for ever.
//
// Nobody can merge the two histories, so such a node is *fenced*: it keeps its data and its process, takes no part in
// the cluster, and answers nothing but its own status. The fence is on disk, so a restart does not end it. An operator
// decides which history stays. To the other nodes a fenced node is a dead one.
//
// Only a committed entry that conflicts with the leader's is proof. The other violations of Raft's rules are not:
// - `commitBeyondLog`: this disk lost entries that it had acknowledged. The leader has them and sends them again.
// - `matchBeyondLog`: the peer has committed what this leader lacks. The peer finds the conflict and fences itself. If
//   the leader fenced itself instead, one peer with a bad disk could stop every new leader in turn.
// - `twoLeaders`: a voter forgot its vote. Both leaders step down, and a new term decides. If everybody who hears of two
//   leaders were fenced, nobody would be left.
// - `badEntries` and `unknownTicket` show errors in programs.
//
// **Who fences itself.** A follower cannot know that a majority elected the sender. A node whose disk lost even the
// entries that made other nodes voters elects itself, and must not stop a healthy majority. So the follower first asks
// the leader for its voters, and is fenced only if a majority of the voters that it knows itself is among them.
// Otherwise it stops following that leader. The majority then elects another one, whose entries fence the damaged node.
import Consensus
import Model
import Protocol
import Wire

/// Why a node is fenced. Stored in its data directory.
public struct HistoryFence: Hashable, Sendable {
    /// An entry that was committed here, and in whose place the cluster has another one.
    public var entry: UInt64
    /// The name of the leader that has the other entry.
    public var leader: String

    public init(entry: UInt64, leader: String) {
        self.entry = entry
        self.leader = leader
    }

    /// The answer to all commands and queries. Its error code, `noLeader`, makes clients try other nodes.
    func error(dataDirectory: String) -> CoterieError {
        CoterieError(
            .noLeader,
            "this node is fenced: entry \(entry) was committed here, but the cluster that \(leader) leads has another in its place",
            hint:
                "stop it, then run coterie reset to take the cluster's data, or make a new cluster of its own with: "
                + "coterie recover --force-new-cluster --data \(dataDirectory)")
    }
}

/// A node's notes about conflicts with the history of its cluster.
struct HistoryGuard: Sendable {
    /// A conflict with a leader that has not named its voters yet.
    struct Dispute: Sendable {
        var entry: UInt64
        var leader: NodeID
        var nonce: UInt64
    }

    /// A leader that no majority can have elected, and the term that it claims to lead.
    struct Usurper: Hashable, Sendable {
        var leader: NodeID
        var term: UInt64
    }

    fileprivate(set) var fence: HistoryFence?
    fileprivate var usurper: Usurper?
    fileprivate var dispute: Dispute?
    /// Whether the fence is on disk. Until then, requests are kept in `waiting` and not answered.
    fileprivate var isDurable = false
    fileprivate var waiting: [NodeInput] = []
    /// The violation that was last written to the agent's log. It is not logged again, because a peer usually repeats
    /// the message that caused it.
    fileprivate var told: RaftViolation?
}

extension NodeCore {
    package var fenceError: CoterieError? { history.fence?.error(dataDirectory: options.dataDirectory) }

    // MARK: - Proof

    /// Handles a message that Raft has refused, one that a correct peer would never send.
    mutating func violated(_ violation: RaftViolation) {
        if case .conflictsWithCommitted(let entry, let leader) = violation, let raft, raft.leader == leader {
            let nonce = history.dispute?.nonce ?? generator.next()
            history.dispute = HistoryGuard.Dispute(entry: entry, leader: leader, nonce: nonce)
            return sendRaft(.inquiry(Inquiry(term: raft.term, nonce: nonce)), to: leader)
        }
        guard violation != history.told else { return }
        history.told = violation
        effects.append(.log(.error, "raft: \(violation)"))
    }

    /// Intercepts the messages that concern a conflict, and returns true if Raft must not see the message. Messages of
    /// a leader that is known to lack a majority are dropped. The leader's answer to this node's inquiry decides
    /// whether this node fences itself or stops following that leader.
    mutating func settlesDispute(_ message: RaftMessage, from: NodeID) -> Bool {
        if history.usurper == HistoryGuard.Usurper(leader: from, term: message.term) { return true }
        guard let dispute = history.dispute, case .inquiryResponse(let response) = message, let raft,
            response.nonce == dispute.nonce, from == dispute.leader
        else { return false }
        history.dispute = nil
        // Another leader may have been elected meanwhile. The conflict will then show up again with that leader.
        guard response.term == raft.term, response.leaderLast != nil else { return true }
        if raft.configuration.hasQuorum({ response.voters.contains($0) }) {
            beginFence(HistoryFence(entry: dispute.entry, leader: displayName(from)))
        } else {
            history.usurper = HistoryGuard.Usurper(leader: from, term: raft.term)
            let what = "\(displayName(from)) leads without a majority of the voters, and contradicts committed entry"
            effects.append(.log(.error, "\(what) \(dispute.entry): this node does not follow it"))
        }
        return true
    }

    // MARK: - The fence

    mutating func beginFence(_ fence: HistoryFence) {
        // Drop the pending effects, because answers of this turn may already be wrong. The affected clients lose their
        // connections, and ask again.
        effects = effects.filter { if case .log = $0 { true } else { false } }
        backlog = Backlog()
        history.fence = fence
        effects += [.persistFence(fence), .assignments([]), .changed([.members, .leader])]
        withdraw()
    }

    /// Restores the fence when the process was started with the data of a fenced node.
    mutating func resumeFence(_ fence: HistoryFence) {
        history.fence = fence
        history.isDurable = true
        withdraw()
    }

    private mutating func withdraw() {
        guard let error = fenceError else { return }
        effects += [.log(.error, "\(error)"), .withdraw(error)]
    }

    mutating func handleFenced(_ input: NodeInput) {
        switch input {
        case .fencePersisted: answerWaiting()
        case .storageFailed(let why):
            effects.append(.log(.error, "the disk failed: \(why); the fence may end with this process"))
            answerWaiting()
        case .request, .local, .localRead:
            if history.isDurable { answerFenced(input) } else { history.waiting.append(input) }
        case .shutdown: effects.append(.stopped)
        default: break
        }
    }

    private mutating func answerWaiting() {
        history.isDurable = true
        let waiting = history.waiting
        history.waiting = []
        for input in waiting { answerFenced(input) }
    }

    private mutating func answerFenced(_ input: NodeInput) {
        guard let error = fenceError else { return }
        switch input {
        case .request(let id, .query(let path), .operator), .request(let id, .query(let path), .console):
            let query: Query? = [.status, .raft, .version].first { $0.path == path }
            if let query { serve(query, id, for: .operator) } else { effects.append(.respond(id, .failure(error))) }
        case .request(let id, _, _): effects.append(.respond(id, .failure(error)))
        case .local(let id, _, _): effects.append(.localResult(id, .failure(error)))
        case .localRead(let id): effects.append(.localReadReady(id, error))
        default: break
        }
    }

    /// For the status document: null, or why the node is fenced and what to do.
    package var fenceDocument: JSONValue {
        guard let fence = history.fence, let error = fenceError else { return .null }
        return ["entry": JSONValue(fence.entry), "reason": .string(error.message), "hint": JSONValue(error.hint)]
    }
}
