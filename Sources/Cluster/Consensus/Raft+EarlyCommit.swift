// Lets a follower commit without waiting for the leader. If the leader and one follower form a majority, as two of
// three voters do, an entry on both disks is committed (section 5.4.2 of the paper: an entry of the leader's own term
// that a majority stores). So the leader reports how much of its log is on its own disk, and the follower commits as
// soon as its own disk has the same entries. Otherwise the follower would wait for its acknowledgement to reach the
// leader, for the leader to process it, and for the answer.
//
// A follower may therefore know of a commit before the leader does. So a linearizable read must wait for the highest
// index that the leader has reported as durable, and not only for the leader's commit index, see ``possiblyCommitted``.
//
// For the same reason, the leader answers "there is nothing" from its own state only after it has applied everything
// that it has reported.
//
// A configuration change that the follower has not received yet does no harm. A majority of the old voters and a
// majority of the new ones have a member in common, and a joint configuration needs both majorities.
import Model

extension Raft {
    // MARK: The leader's side

    private func makesMajority(with peer: NodeID) -> Bool {
        configuration.hasQuorum { $0 == id || $0 == peer }
    }

    /// Returns the index to report to this peer as durable on the leader's disk; 0 if the two do not form a majority.
    mutating func announcement(to i: Int) -> UInt64 {
        guard makesMajority(with: peers[i].id) else { return 0 }
        peers[i].toldDurable = max(peers[i].toldDurable, durableIndex)
        announcedIndex = max(announcedIndex, durableIndex)
        return durableIndex
    }

    /// Reports the leader's durable index in a heartbeat, once the disk has caught up with the log while followers are
    /// still writing. If more entries are being written, the next AppendEntries will carry the index soon enough.
    mutating func announceOwnCopy() {
        guard durableIndex == log.lastIndex, durableIndex > commitIndex else { return }
        for i in peers.indices {
            guard case .replicate = peers[i].state, peers[i].next > durableIndex, peers[i].match < durableIndex,
                peers[i].toldDurable < durableIndex, makesMajority(with: peers[i].id)
            else { continue }
            sendHeartbeat(to: i, round: 0)
        }
    }

    /// The highest index that any node may consider committed, including followers that committed early.
    public var possiblyCommitted: UInt64 { max(commitIndex, announcedIndex) }

    /// Whether the follower can tell by itself that the entry is committed.
    public func knowsOfCommit(_ peer: NodeID, _ index: UInt64) -> Bool {
        guard role == .leader, let i = peerIndex(peer) else { return false }
        return index <= peers[i].knownCommit
    }

    // MARK: The follower's side

    /// Records how much of its log the current leader has on its disk.
    mutating func learnLeadersCopy(_ index: UInt64) {
        if leadersCopy.term != term { leadersCopy = LogPosition(index: 0, term: term) }
        leadersCopy.index = max(leadersCopy.index, index)
        commitByTwoCopies()
    }

    /// Commits entries that are on both the leader's disk and this one, if the two nodes form a majority. A node that
    /// started with a damaged disk does not use this shortcut, see `Raft+Recovery.swift`.
    mutating func commitByTwoCopies() {
        guard role == .follower, !isSalvaged, let leader, leadersCopy.term == term, agreedTerm == term else { return }
        let reached = min(leadersCopy.index, agreedIndex, durableIndex)
        guard reached > commitIndex, log.term(at: reached) == term,
            configuration.hasQuorum({ $0 == id || $0 == leader })
        else { return }
        commitIndex = reached
    }
}
