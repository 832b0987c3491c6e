// How a member returns safely after its disk lost entries that it had acknowledged. Such a member must not simply
// truncate its log at the damage: committed entries could get lost, because they may no longer exist on a majority. Nor
// must it stop for good, because the other members have the entries (Alagappan et al., "Protocol-aware recovery for
// consensus-based storage", FAST '18). The rules below apply their idea to Raft's own order of logs.
//
// **The vote floor.** Raft is safe because a voter refuses every candidate whose last entry is older than the voter's
// own. A member with a damaged log no longer has its last entry, but it only needs a position that is at least as high:
// the floor. While its log ends below the floor, the member
// - does not start elections;
// - grants votes and pre-votes only to candidates whose log ends at or above the floor;
// - follows the leader, appends entries, and acknowledges what it has appended.
//
// The member refuses every candidate that an intact member in its place would refuse. So every election that it takes
// part in is one that plain Raft allows. Once its log ends at or above the floor, it *is* an intact member again. If
// the last terms are equal, Log Matching says that both logs are equal up to the floor. If its last term is higher,
// that entry came from a later leader, and the intact member would have adopted that leader's log up to there as well.
//
// **Unknown floor.** If nothing readable follows the damage, the last acknowledged entry is unknown. But its term is at
// most that of the hard state, which is stored before any acknowledgement. So (highest possible index, that term) is a
// valid floor. There are two ways to reach this floor. First, the leader of a later term replicates its first entry to
// the member. That leader was elected without this member's vote, and therefore has everything that was committed with
// this member's help. Second, the leader of the floor's term still leads. All entries of that term came from this
// leader, so the current end of its log is a valid floor too, and the member asks for that position (``Inquiry``). The
// inquiry carries a nonce, because a delayed answer from before the member's restart may name too low a position. The
// leader's commit index cannot serve as the floor, for two reasons. A new leader's commit index may be too low until it
// has committed an entry of its own term. And a leader that already led before the member's restart may still commit
// further entries by counting the member's old acknowledgements.
//
// **What the leader remembers.** The leader's `match` for this member may be too high. No committed entry is lost by
// that, because the floor stands for the old acknowledgements in every election. But the leader also uses `match` to
// cap the commit index in a heartbeat, and a follower normally trusts that its own entries up to that index are the
// committed ones. After damage that may be false: if a truncation record was lost, the member's log contains entries
// that had been replaced. So a process that started with damage commits only entries that it has compared with the
// current leader's log since its start. If it has compared none, or a heartbeat names a higher index, the member
// answers with ``AppendResponse/Outcome/shortened(last:)``, and the leader resets `match`.
//
// **Lost term and vote.** Without them even an acknowledgement is dangerous: a leader of an old term could use it to
// commit, although this member had voted for the leader's successor. So the member ignores all messages except answers
// to its inquiry, until every other voter has reported its term. "Every voter" includes the voters of all
// configurations that the answers name. Each candidate that this member may have voted for, and each leader that it may
// have followed, stored its term before it contacted the member. So the highest reported term is an upper bound for the
// member's promises. The member enters that term with its vote used, and votes only in higher terms. A member in this
// state answers no inquiries, so if two voters lose their terms, an operator must intervene. One case is not covered:
// the member may have voted for a candidate that is a voter only in a configuration which none of the answering nodes
// knows.
//
// **A majority damaged at the same place.** If a majority has lost the same entry, none of those members can reach its
// floor or be elected, and none votes for a candidate that lacks the entry. So there is no leader until a member with
// an intact log returns. The damaged members may all vote for that one.
import Model

extension Raft {
    var isTermLost: Bool { recovery?.isTermLost ?? false }

    mutating func beginRecovery() {
        inquiryNonce = generator.next()
        if isTermLost {
            // Send the first inquiry at once.
            electionDeadline = now
        } else if let recovery, recovery.isFloorKnown, recovery.floor.term > term {
            // A sound journal stores the term before the entries, so this should not happen. Adopt the term anyway: a
            // node must never return to an older term than one it has seen, nor vote in that one again.
            term = recovery.floor.term
            vote = id
            hardStateChanged = true
        }
        settleRecovery()
    }

    /// Whether this node may vote for a candidate whose log ends with `last`. Raft's election restriction (section
    /// 5.4.1), with the vote floor in place of the lost entries.
    func mayElect(_ last: LogPosition) -> Bool { last >= log.last && last >= recovery?.floor ?? .zero }

    /// Ends the recovery if the log has reached the floor. Call it after the log grew or the floor became known.
    mutating func settleRecovery() {
        guard let recovery, recovery.isSettled(by: log.last) else { return }
        self.recovery = nil
        // The next persist request records the end of the recovery. Votes granted from now on are sent only after that
        // request is durable.
        pendingRecovered = true
        effects.append(.recovered(through: log.last))
    }

    // MARK: Comparing the log with the leader's

    /// Whether this run began with damage and has not yet found out where its log agrees with the current leader's.
    var isUnverified: Bool { isSalvaged && agreedTerm != term }

    mutating func noteAgreement(through index: UInt64) {
        if agreedTerm != term {
            agreedTerm = term
            agreedIndex = 0
        }
        agreedIndex = max(agreedIndex, index)
    }

    mutating func receiveCommitAfterDamage(_ commit: UInt64, from leader: NodeID) {
        let agreed = agreedTerm == term ? agreedIndex : 0
        if isUnverified || commit > agreed {
            sendNow(leader, .appendResponse(AppendResponse(term: term, outcome: .shortened(last: log.last))))
        }
        commitIndex = max(commitIndex, min(commit, agreed))
        if let recovery, !recovery.isFloorKnown, recovery.floor.term == term {
            sendNow(leader, .inquiry(Inquiry(term: term, nonce: inquiryNonce)))
        }
    }

    // MARK: Inquiries after an unknown floor

    mutating func answer(_ inquiry: Inquiry, from asker: NodeID) {
        let voters = configuration.members.filter { configuration.isVoter($0) }
        let last = role == .leader ? log.lastIndex : nil
        sendNow(
            asker, .inquiryResponse(InquiryResponse(term: term, nonce: inquiry.nonce, leaderLast: last, voters: voters))
        )
    }

    mutating func receiveInquiryResponse(_ response: InquiryResponse, from leader: NodeID) {
        guard var current = recovery, response.nonce == inquiryNonce, !current.isFloorKnown,
            response.term == current.floor.term, let last = response.leaderLast
        else { return }
        current.floor.index = last
        recovery = current
        settleRecovery()
    }

    // MARK: Lost term and vote

    /// All other voters that this node knows of, from its own configuration or from the answers to its inquiries.
    private var knownVoters: [NodeID] {
        var all = otherVoters
        for voter in votersTold where voter != id && !all.contains(voter) { all.append(voter) }
        return all
    }

    /// Replaces elections while the term is unknown: asks the voters that have not answered.
    mutating func askForTerms() {
        resetElectionTimer()
        for voter in knownVoters where !termsToldBy.contains(voter) { ask(voter) }
        termMayBeKnown()
    }

    private mutating func ask(_ voter: NodeID) { sendNow(voter, .inquiry(Inquiry(term: term, nonce: inquiryNonce))) }

    mutating func receiveWithoutTerm(_ message: RaftMessage, from peer: NodeID) {
        switch message {
        case .inquiryResponse(let response):
            guard response.nonce == inquiryNonce else { return }
            if !termsToldBy.contains(peer) { termsToldBy.append(peer) }
            highestTermTold = max(highestTermTold, response.term)
            for voter in response.voters where voter != id && !votersTold.contains(voter) {
                votersTold.append(voter)
                if !termsToldBy.contains(voter) { ask(voter) }
            }
            termMayBeKnown()
        case .heartbeat, .append:
            // Ask a leader that contacts this node for its term too. The damaged log may have lost the configuration,
            // so this leader may be the only voter that the node can find.
            if !termsToldBy.contains(peer) { ask(peer) }
        default: break
        }
    }

    private mutating func termMayBeKnown() {
        guard var current = recovery, current.isTermLost else { return }
        // Wait for at least one answer, unless this node is the only voter. A sole voter cannot have voted for or
        // followed another node, so it need not ask anyone.
        guard configuration.voters == [id] || !termsToldBy.isEmpty else { return }
        guard knownVoters.allSatisfy({ termsToldBy.contains($0) }) else { return }
        term = max(term, highestTermTold, current.floor.term)
        // The lost vote may have been given in this term. Mark the vote as used.
        vote = id
        hardStateChanged = true
        current.isTermLost = false
        if !current.isFloorKnown { current.floor.term = max(current.floor.term, term) }
        recovery = current
        resetElectionTimer()
        settleRecovery()
    }
}
