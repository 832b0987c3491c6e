// Heartbeats. A leader sends one to each voter every 50 ms, because voters start an election after 250 ms of silence.
// Learners never start elections. They get separate messages about new entries and commits, and need heartbeats only to
// know that the leader is still there. So the learners take turns: with each heartbeat to the voters, the leader sends
// one to a few learners. The cost of an idle leader thus hardly depends on the number of learners, and the work is
// spread evenly over time.
import Model

extension Raft {
    // MARK: The leader's side

    /// How many learners get their regular heartbeat along with each heartbeat to the voters.
    private var learnersAtOnce: Int {
        let turns = max(1, Int(options.learnerHeartbeat.nanoseconds / max(1, options.heartbeat.nanoseconds)))
        return min(max(1, options.learnersPerHeartbeat), (configuration.learners.count + turns - 1) / turns)
    }

    /// Time from one regular heartbeat of a learner to the next: at most a second with up to 200 learners, and more with
    /// each further learner. Leader and learner both calculate it from the configuration.
    var learnerRound: TimeSpan {
        let atOnce = max(1, learnersAtOnce)
        return options.heartbeat * max(1, (configuration.learners.count + atOnce - 1) / atOnce)
    }

    /// Sends the regular heartbeats: to all voters, to the learners whose turn it is, and to learners whose
    /// acknowledgement is overdue.
    mutating func sendHeartbeats() {
        // Each heartbeat carries a round number, which the answer repeats. Rounds start at 1, because 0 means that no
        // answer is wanted.
        readRound = max(readRound, 1)
        let count = max(1, peers.count { !$0.isVoter })
        let atOnce = min(count, learnersAtOnce)
        nextLearner %= count
        var position = 0
        for i in peers.indices {
            if peers[i].isVoter {
                sendHeartbeat(to: i, round: readRound)
                continue
            }
            let turnsToWait = (position - nextLearner + count) % count
            if turnsToWait < atOnce || owesAnswer(i) { sendHeartbeat(to: i, round: readRound) }
            position += 1
        }
        nextLearner += atOnce
    }

    /// Whether the learner needs an extra heartbeat. It does if it is reachable, but is being probed, is receiving a
    /// snapshot, or has left entries unacknowledged for a heartbeat interval. Its answer makes the leader check for a
    /// lost message, see ``receiveHeartbeatResponse(_:peer:)``.
    private func owesAnswer(_ i: Int) -> Bool {
        guard now - peers[i].lastContact <= learnerRound * 2 + timing.electionMax else { return false }
        return switch peers[i].state {
        case .replicate: peers[i].inflightCount > 0 && now - peers[i].lastProgress >= options.heartbeat
        case .probe, .snapshot: true
        }
    }

    // MARK: The follower's side

    /// How long this node waits for a message from its leader. After that, a voter starts an election, and any other
    /// node says that there is no leader. A learner gets only one heartbeat in each round, so it waits for three rounds
    /// and an election timeout.
    var leaderTimeout: TimeSpan {
        isVoter || isTermLost ? electionTimeout : learnerRound * 3 + electionTimeout
    }

    /// Shortens a learner's long leader timeout to the election timeout, because its leader `peer` may have failed.
    mutating func doubt(_ peer: NodeID) {
        guard !isVoter, role == .follower, leader == peer else { return }
        electionDeadline = min(electionDeadline, now + electionTimeout)
    }
}
