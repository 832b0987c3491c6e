// Raft measures no round trips itself, so it is given the round-trip times of gossip's probes.
import Consensus
import Membership
import Model

extension NodeCore {
    /// Tells Raft how far away the nearest majority of the voters is. Voters that seem dead do not count.
    mutating func noteRoundTrip() {
        guard let voters = raft?.configuration.voters, voters.count > 1 else { return }
        let times = voters.compactMap { id -> TimeSpan? in
            guard id != options.id, let member = membership.member(id), member.state == .alive else { return nil }
            return member.rtt
        }
        if let farthest = times.sorted().prefix(voters.count / 2).last { raft?.noteRoundTrip(farthest) }
    }
}
