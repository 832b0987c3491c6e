// Changes of the group's members (thesis, chapter 4). A configuration is in force as soon as it is appended, committed
// or not. A configuration ends when its entry is truncated or when a snapshot replaces the log
// (databendlabs/openraft#1808). Adding or removing a single voter takes one entry. Any larger change goes through a
// joint configuration, which needs majorities of both the old and the new voters. The leader appends the final
// configuration by itself, but only after the joint one is committed (camunda#60086).
import Model

extension Raft {
    /// Proposes new sets of voters and learners. Refused while an earlier change, or the first entry of this
    /// leader's term, is not committed yet: otherwise two leaders could each make a single change, with majorities
    /// that do not overlap.
    public mutating func proposeConfiguration(
        voters: [NodeID], learners: [NodeID], now: MonotonicTime
    ) -> Result<UInt64, ProposeError> {
        self.now = max(self.now, now)
        if let refusal = proposalRefusal { return .failure(refusal) }
        guard isReady, !configuration.isJoint, configurations[configurations.count - 1].index <= commitIndex else {
            return .failure(.configurationInFlight)
        }
        guard !voters.isEmpty else { return .failure(.invalidConfiguration("no voters")) }
        var wanted = RaftConfiguration(voters: voters, learners: learners)
        guard wanted.voters.count <= RaftConfiguration.maxVoters else {
            return .failure(
                .invalidConfiguration("\(wanted.voters.count) voters, the limit is \(RaftConfiguration.maxVoters)"))
        }
        guard wanted.learners.count <= RaftConfiguration.maxLearners else {
            return .failure(
                .invalidConfiguration(
                    "\(wanted.learners.count) learners, the limit is \(RaftConfiguration.maxLearners)"))
        }
        guard wanted != configuration else { return .failure(.invalidConfiguration("nothing changes")) }
        let current = configuration.voters
        let changes =
            wanted.voters.filter { !current.contains($0) }.count + current.filter { !wanted.voters.contains($0) }.count
        if changes > 1 { wanted = RaftConfiguration(voters: voters, outgoing: current, learners: learners) }
        appendOwn(.configuration, wanted.encoded, configuration: wanted)
        return .success(log.lastIndex)
    }

    /// Whether a configuration change is not committed yet, or a joint configuration is still in force.
    public var isChangingConfiguration: Bool {
        configuration.isJoint || configurations[configurations.count - 1].index > commitIndex
    }

    /// How far a member's log is known to agree with this leader's. Nil if this node does not lead, or does not
    /// know the member.
    public func matchIndex(of member: NodeID) -> UInt64? {
        guard role == .leader else { return nil }
        return member == id ? log.lastIndex : peers.first { $0.id == member }?.match
    }

    /// The members that have answered this leader since `time`. A member that the leader began to track after `time`
    /// counts as having answered. A learner gets heartbeats less often than a voter, so its answer may precede `time`
    /// by two of its heartbeat intervals (``learnerRound``). Empty if this node does not lead.
    public func peersHeard(since time: MonotonicTime) -> [NodeID] {
        guard role == .leader else { return [] }
        let earlier = time - learnerRound * 2
        return peers.filter { $0.lastContact >= ($0.isVoter ? time : earlier) }.map(\.id)
    }

    mutating func configurationDidChange() {
        let point = configurations[configurations.count - 1]
        if role == .leader { rebuildPeers() }
        if !isVoter {
            if role == .preCandidate || role == .candidate { role = .follower }
        } else if electionDeadline > now + electionTimeout {
            // A learner that becomes a voter switches from a learner's long leader timeout to the election timeout.
            resetElectionTimer()
        }
        effects.append(.configurationChanged(point.configuration, index: point.index))
    }

    /// Continues a committed change: ends a joint configuration, or steps down if this leader was removed.
    mutating func configurationMayBeCommitted() {
        guard role == .leader, configurations[configurations.count - 1].index <= commitIndex else { return }
        if configuration.isJoint {
            let final = configuration.withoutOutgoing
            appendOwn(.configuration, final.encoded, configuration: final)
        } else if !configuration.isVoter(id) {
            handOver()
            becomeFollower(term: term, leader: nil, reason: .removed)
        }
    }
}
