// Elections (section 5.2 of the paper) with pre-vote (thesis 9.6), and the handover of leadership (thesis 3.10).
//
// Besides the election timeout, evidence of the leader's death starts an election. When a process dies, the kernel
// closes its connections, and peers see that within a millisecond; the driver reports it as `.peerProcessDied`.
// Followers then ask for votes at once. Voters grant them if they have such evidence too, or no longer hear the leader.
// Such an election uses pre-vote like any other, and safety never depends on time, so false evidence costs one refused
// pre-vote. (Reads based on a leader lease would be unsafe with such early elections, which is why reads use
// ReadIndex.)
//
// An election waits for two disk syncs in a row (the candidate's, then a voter's), which may take longer than any
// timeout. Three rules let the election finish. A node starts no election while it writes a vote to disk. It also
// grants no pre-vote during that write. And a candidate that has timed out and asks for pre-votes again still counts
// late votes for its current term.
import Model
import Wire

extension Raft {
    /// Whether this node may ask for votes. Learners and nodes outside the configuration never do (redpanda PR#8495,
    /// hashicorp/raft#483), nor does a node whose disk hangs or has lost acknowledged entries.
    var canCampaign: Bool { !storageFailed && isVoter && !isDiskStalled && recovery == nil }

    mutating func resetElectionTimer() {
        let range = timing.electionMax.nanoseconds - timing.electionMin.nanoseconds
        let extra = range > 0 ? Int64(generator.next() % UInt64(range)) : 0
        electionTimeout = TimeSpan(nanoseconds: timing.electionMin.nanoseconds + extra)
        electionDeadline = now + electionTimeout
    }

    /// Records the round-trip time to a majority of the voters. The election timeouts grow with that time.
    public mutating func noteRoundTrip(_ span: TimeSpan) { timing.noteRoundTrip(span) }

    /// Whether this node's vote in this term, for itself or another, is on its way to the disk.
    var isStoringVote: Bool { held.contains { isVote($0.message) } }

    func isVote(_ message: RaftMessage) -> Bool {
        if case .voteResponse(let response) = message { response.term == term } else { false }
    }

    /// Restarts the election timeout once the vote is on disk, because the vote is sent to other nodes only then. A
    /// candidate adds its own last sync time, since the voters' disks are probably about as slow.
    mutating func voteWasStored() {
        guard leader == nil else { return }
        electionDeadline = now + (role == .candidate ? campaignTimeout + timing.lastSync : electionTimeout)
    }

    /// Whether a leader was heard within the shortest election timeout, and there is no evidence of its death. In that
    /// case an election would only disturb the group (thesis 4.2.3).
    var leaderSeemsAlive: Bool {
        if role == .leader { return true }
        guard let leader, let lastLeaderContact, leader != deadLeader else { return false }
        return now - lastLeaderContact < timing.electionMin
    }

    /// Starts an early election if the dead process was the leader.
    mutating func learnDeath(of peer: NodeID) {
        guard role == .follower, let leader, leader == peer, deadLeader != peer else { return }
        deadLeader = peer
        doubt(peer)
        guard canCampaign else { return }
        // Survivors ask one after another, in the order of their ids, so that the first one usually wins.
        let survivors = configuration.members.filter { configuration.isVoter($0) && $0 != peer }
        let rank = survivors.firstIndex(of: id) ?? 0
        let slot = options.evidenceWindow.nanoseconds / Int64(max(survivors.count, 1)) + timing.distance.nanoseconds
        let jitter = slot > 1 ? Int64(generator.next() % UInt64(slot / 2)) : 0
        // Even the first survivor waits a little: the other voters must notice the leader's death themselves before
        // they grant a vote.
        let delay = slot * Int64(rank) + slot / 8 + jitter / 2
        // Four short rounds follow, of one to two evidence windows each, before the normal timeouts apply again.
        fastAttempts = 4
        electionDeadline = min(electionDeadline, now + TimeSpan(nanoseconds: delay))
        answerDeferredPreVotes()
    }

    /// Grants the pre-votes that were refused only because the leader seemed alive. Other survivors may have noticed
    /// the death some milliseconds earlier; without this answer they would have to ask again.
    private mutating func answerDeferredPreVotes() {
        let waiting = deferredPreVotes
        deferredPreVotes = []
        for ask in waiting where now - ask.at < timing.electionMin {
            receivePreVote(ask.request, from: ask.from)
        }
    }

    // MARK: The first pre-vote after a start

    // If all nodes were restarted, nobody leads, and waiting for the election timeout would waste time. So a voter asks
    // for pre-votes right after its start. An election follows only if *all* voters would elect it: a current leader is
    // one of the voters and would refuse. A majority is not enough here, because voters that have just started have not
    // heard the leader yet either.

    mutating func scheduleFirstPreVote() {
        guard canCampaign else { return }
        firstPreVoteDue = now + options.evidenceWindow * firstPreVoteRank
    }

    /// Position of this voter in the order of ids. The voters ask one after another, so that the first is usually
    /// elected before the others ask.
    private var firstPreVoteRank: Int {
        configuration.members.filter { configuration.isVoter($0) }.firstIndex(of: id) ?? 0
    }

    /// Sends the first pre-vote request to all voters that have not agreed yet. Repeated until all have agreed or a
    /// regular election begins, because some voters may start later.
    mutating func sendFirstPreVote() {
        firstPreVoteDue = now + options.evidenceWindow * (otherVoters.count + 1)
        guard canCampaign else { return }
        if role != .preCandidate {
            role = .preCandidate
            votesFor = [id]
        }
        if hasAllVotes { return startElection(isTransfer: false) }
        let request = VoteRequest(term: term + 1, last: log.last, isTransfer: false)
        for voter in otherVoters where !votesFor.contains(voter) { sendNow(voter, .preVote(request)) }
    }

    private var hasAllVotes: Bool { otherVoters.allSatisfy { votesFor.contains($0) } }

    // MARK: Election timeout

    mutating func electionTimedOut() {
        if isTermLost { return askForTerms() }
        guard canCampaign, !isStoringVote, now >= standsAgainAt else {
            setLeader(nil)
            resetElectionTimer()
            // A node that is no voter has nothing to do until a leader contacts it. A voter whose disk hangs
            // tries again.
            if !isVoter { electionDeadline = .distantFuture }
            return
        }
        startPreVote()
    }

    mutating func startPreVote() {
        if role == .follower { ballots = nil }
        role = .preCandidate
        firstPreVoteDue = .distantFuture
        setLeader(nil)
        resetCampaignTimer()
        votesFor = [id]
        if configuration.hasQuorum({ $0 == id }) { return startElection(isTransfer: false) }
        let request = VoteRequest(term: term + 1, last: log.last, isTransfer: false)
        for voter in otherVoters { sendNow(voter, .preVote(request)) }
    }

    /// Sets the timeout of a pre-vote or election. The first few attempts after evidence of the leader's death get a
    /// short timeout, so that a failed attempt is repeated soon. Other attempts get the regular random timeout, which
    /// makes split votes unlikely.
    private mutating func resetCampaignTimer() {
        resetElectionTimer()
        if fastAttempts > 0 {
            fastAttempts -= 1
            let window = max((options.evidenceWindow + timing.distance * 2).nanoseconds, 1)
            electionDeadline = now + TimeSpan(nanoseconds: window + Int64(generator.next() % UInt64(window)))
        }
    }

    mutating func startElection(isTransfer: Bool) {
        role = .candidate
        firstPreVoteDue = .distantFuture
        term += 1
        vote = id
        hardStateChanged = true
        setLeader(nil)
        votesFor = []
        ballots = []
        if isTransfer { resetElectionTimer() } else { resetCampaignTimer() }
        campaignTimeout = electionDeadline - now
        // Store the vote before anyone learns of it, including this node itself. Otherwise the node could ask for
        // votes, crash, and restart with a shorter log and no record of this election. It could then campaign in the
        // same term again, and count late votes that were granted to its longer log.
        sendWhenDurable(id, .voteResponse(VoteResponse(term: term, granted: true)))
        let request = VoteRequest(term: term, last: log.last, isTransfer: isTransfer)
        for voter in otherVoters { sendWhenDurable(voter, .vote(request)) }
    }

    var otherVoters: [NodeID] { configuration.members.filter { configuration.isVoter($0) && $0 != id } }

    mutating func receivePreVote(_ request: VoteRequest, from: NodeID) {
        let couldBe = request.term > term && mayElect(request.last) && !isStoringVote
        let granted = couldBe && !leaderSeemsAlive
        if couldBe && !granted && role == .follower {
            deferredPreVotes.removeAll { $0.from == from }
            deferredPreVotes.append((from, request, now))
        }
        sendNow(from, .preVoteResponse(VoteResponse(term: granted ? request.term : term, granted: granted)))
    }

    mutating func receivePreVoteResponse(_ response: VoteResponse, from: NodeID) {
        if !response.granted {
            guard response.term > term else { return }
            // Only a regular pre-vote is repeated below. The first pre-vote after a start waits for its next turn,
            // since the refusing node may be the leader.
            let wasAsking = role == .preCandidate && firstPreVoteDue == .distantFuture
            becomeFollower(term: response.term, leader: nil)
            // The pre-vote failed only because of its low term, so repeat it with a higher one. The repetitions end,
            // because each of them requires a higher term.
            if wasAsking && canCampaign { startPreVote() }
            return
        }
        guard role == .preCandidate, response.term == term + 1 else { return }
        record(from)
        let isEnough =
            firstPreVoteDue == .distantFuture ? configuration.hasQuorum({ votesFor.contains($0) }) : hasAllVotes
        if isEnough { startElection(isTransfer: false) }
    }

    mutating func receiveVote(_ request: VoteRequest, from: NodeID) {
        if request.term < term {
            sendNow(from, .voteResponse(VoteResponse(term: term, granted: false)))
            return
        }
        // Do not answer, and above all do not adopt the higher term: the sender merely cannot reach the leader that
        // this node still hears.
        if request.term > term && leaderSeemsAlive && !request.isTransfer { return }
        if request.term > term { becomeFollower(term: request.term, leader: nil) }
        let mayVote = vote == from || (vote == nil && leader == nil)
        guard mayVote && mayElect(request.last) else {
            sendNow(from, .voteResponse(VoteResponse(term: term, granted: false)))
            return
        }
        if vote != from {
            vote = from
            hardStateChanged = true
        }
        // After granting its vote, a node waits a full election timeout before it competes.
        role = .follower
        firstPreVoteDue = .distantFuture
        votesFor = []
        resetElectionTimer()
        sendWhenDurable(from, .voteResponse(VoteResponse(term: term, granted: true)))
    }

    mutating func receiveVoteResponse(_ response: VoteResponse, from: NodeID) {
        if response.term > term { return becomeFollower(term: response.term, leader: nil) }
        guard role == .candidate || role == .preCandidate, var voters = ballots, response.term == term, response.granted
        else { return }
        if !voters.contains(from) { voters.append(from) }
        ballots = voters
        if configuration.hasQuorum({ voters.contains($0) }) { becomeLeader() }
    }

    private mutating func record(_ voter: NodeID) {
        if !votesFor.contains(voter) { votesFor.append(voter) }
    }

    // MARK: Start and end of leadership

    private mutating func becomeLeader() {
        role = .leader
        ballots = nil
        votesFor = []
        deadLeader = nil
        fastAttempts = 0
        incoming = nil
        readRound = 0
        announcedIndex = 0
        uncommittedBytes = log.bytesAfter(commitIndex)
        peers = []
        rebuildPeers()
        setLeader(id)
        effects.append(.becameLeader(term: term))
        // Append the no-op entry that starts the term, with the id of this process as its payload. The AppendEntries
        // message that carries the entry announces the new leader to every peer (sections 5.4.2 and 8).
        var mark = ByteWriter()
        if let run = options.run { mark.u64(run.rawValue) }
        appendOwn(.noop, mark.bytes)
        heartbeatDue = now + options.heartbeat
        quorumGraceUntil = now
        stallGraceUsed = false
    }

    mutating func leaveLeadership() {
        peers = []
        heartbeatDue = .distantFuture
        commitNoticeDue = .distantFuture
        let lost = (activeReads?.contexts ?? []) + waitingReads
        if !lost.isEmpty { effects.append(.readFailed(contexts: lost)) }
        activeReads = nil
        waitingReads = []
        if let transfer, !transfer.isSent { effects.append(.transferFailed(to: transfer.to)) }
        transfer = nil
        uncommittedBytes = 0
    }

    // MARK: Leadership transfer (thesis 3.10)

    mutating func startTransfer(to requested: NodeID?) {
        guard role == .leader else {
            if let requested { effects.append(.transferFailed(to: requested)) }
            return
        }
        guard let target = requested ?? mostAdvancedVoter(), target != id, configuration.isVoter(target) else {
            if let requested { effects.append(.transferFailed(to: requested)) }
            return
        }
        if let transfer, transfer.to != target { effects.append(.transferFailed(to: transfer.to)) }
        transfer = Transfer(to: target, deadline: now + timing.transferLimit, isSent: false)
        continueTransfer()
    }

    /// Tells the target to start its election as soon as it has the whole log. New proposals are refused meanwhile, so
    /// that the target can catch up.
    mutating func continueTransfer() {
        guard let current = transfer, !current.isSent, let i = peerIndex(current.to), peers[i].match == log.lastIndex
        else { return }
        transfer?.isSent = true
        sendNow(current.to, .timeoutNow(TimeoutNow(term: term)))
    }

    func mostAdvancedVoter() -> NodeID? {
        var best: Progress?
        for peer in peers where configuration.isVoter(peer.id) && now - peer.lastContact < timing.electionMin {
            if let current = best, current.match >= peer.match { continue }
            best = peer
        }
        return best?.id
    }

    /// Asks the most advanced voter to start an election at once, so that the group need not wait for the
    /// election timeout when this leader has to stop. The attempt may fail: that voter may lack entries that
    /// others have, and lose.
    mutating func handOver() {
        if let heir = mostAdvancedVoter() { sendNow(heir, .timeoutNow(TimeoutNow(term: term))) }
    }
}
