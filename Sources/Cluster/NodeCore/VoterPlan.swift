// Decides which members vote, one step at a time. The rules follow Consul's autopilot and ScyllaDB's group 0, but are
// stricter. No voter is removed only because gossip reports it dead: the leader must have lost contact too. And no
// voter is removed without a replacement, unless enough voters remain.
//
// The next step is the first of these that applies, provided that a majority of the remaining voters can be reached:
//
// 1. A node that was removed by command leaves, and a learner that has kept up takes a removed voter's place in the
//    same step. A voter that has become a worker node is made a learner in the same way.
// 2. A learner that has been dead, gone or unknown for the grace period is dropped.
// 3. Every live member that is not in the configuration becomes a learner.
// 4. A dead voter is replaced by a learner that has kept up, in one joint change, and at most one in each grace period.
//    If another live node has its address and it does not answer, it was reset or has lost its disk, and is replaced at
//    once. It is replaced even if that makes a zone more crowded.
// 5. Learners that have kept up are promoted until the voters reach their target. If one promotion would make their
//    number even, two learners are promoted together.
// 6. Two dead voters leave together if nobody can replace them, and if at least `--expect` voters and the target number
//    remain. Three live voters survive one more loss, while five voters of which two are dead survive none.
// 7. A voter of a zone that holds a majority of the votes exchanges roles with a learner in another zone. This repeats,
//    one voter at a time, as long as it helps.
import Consensus
import Membership
import Model

/// The leader's view of the cluster, and the next step that follows from it. A pure function of its fields.
struct VoterPlan: Sendable {
    /// The configuration to propose, and the reason.
    struct Step: Hashable, Sendable {
        enum Kind: Hashable, Sendable {
            /// An operator requested the removal.
            case remove(NodeID)
            /// The voter has become a worker node.
            case resign(NodeID)
            /// The learner is gone.
            case prune(NodeID)
            case admit(NodeID)
            case promote([NodeID])
            /// A learner replaces a lost voter. With `atOnce`, the grace period for dead voters is skipped, because
            /// another node runs at the lost voter's address.
            case replace(NodeID, by: NodeID, atOnce: Bool)
            /// Dead voters beyond the wanted number lose their vote.
            case demote([NodeID])
            /// One zone holds a majority of the votes: a voter there is exchanged for a learner elsewhere.
            case exchange(NodeID, by: NodeID)
        }
        var kind: Kind
        var voters: [NodeID]
        var learners: [NodeID]
    }

    /// The tag that names a node's zone: nodes that may fail together, such as a rack, a room or a site.
    static let zoneTag = "zone"

    var configuration: RaftConfiguration
    /// Nodes that an operator removed. Sorted.
    var retired: [NodeID] = []
    /// Live members that are not in the configuration and may join it. Sorted.
    var newcomers: [NodeID] = []
    /// Learners that are alive, in contact, and have kept up with the log long enough. Sorted.
    var caughtUp: [NodeID] = []
    /// Like `caughtUp`, but without a minimum time. Worker nodes are never listed.
    var keepingUp: [NodeID] = []
    /// Voters and learners that want to be worker nodes.
    var workers: Set<NodeID> = []
    /// Voters and learners that have answered the leader lately, the leader included.
    var inContact: Set<NodeID> = []
    /// Members that gossip reports dead or gone now, even if they answered a moment ago.
    var absent: Set<NodeID> = []
    /// Voters that gossip has reported dead, or has not known, for the whole grace period
    /// (`NodeOptions.deadVoterGrace`). Excludes voters that left on purpose: they are expected back.
    var dead: Set<NodeID> = []
    /// Learners that have been gone for the whole grace period, for whatever reason.
    var goneLearners: Set<NodeID> = []
    /// Members whose address now belongs to another live node, because their data directory was emptied.
    var supplanted: Set<NodeID> = []
    /// Each member's zone, from its tag `zone`. A member without the tag is in a zone of its own.
    var zones: [NodeID: String] = [:]
    /// The node that makes the plan, and never gives its own vote away.
    var leader: NodeID?
    /// The wanted number of voters.
    var target = 3
    /// K of `--expect`. The plan never reduces the voters below this number.
    var minimum = 1
    /// Whether a whole grace period has passed since the last removal of a dead voter.
    var mayRemoveDead = true

    /// The next step, or nil if nothing needs to or can be done.
    var next: Step? {
        if let step = removal ?? resignation ?? pruning { return step }
        if let newcomer = newcomers.first {
            return step(.admit(newcomer), configuration.voters, configuration.learners + [newcomer])
        }
        return replacement ?? promotion ?? demotion ?? exchange
    }

    /// Whether a majority of `voters` is reachable. Otherwise the new configuration could never be committed.
    func canDecide(_ voters: [NodeID]) -> Bool {
        !voters.isEmpty && voters.count { inContact.contains($0) && !absent.contains($0) } * 2 > voters.count
    }

    private func step(_ kind: Step.Kind, _ voters: [NodeID], _ learners: [NodeID]) -> Step? {
        guard canDecide(voters) else { return nil }
        let wanted = RaftConfiguration(voters: voters, learners: learners)
        return Step(kind: kind, voters: wanted.voters, learners: wanted.learners)
    }

    /// The step that removes a retired node, which has priority over all other steps. If a learner is ready, it takes
    /// over the vote in the same step.
    private var removal: Step? {
        let members = configuration.members
        for node in retired where members.contains(node) {
            if let step = step(.remove(node), without: node, staysLearner: false) { return step }
        }
        return nil
    }

    private var resignation: Step? {
        configuration.voters.lazy.filter(workers.contains).compactMap {
            step(.resign($0), without: $0, staysLearner: true)
        }
        .first
    }

    /// The voters and learners that are neither workers nor removed.
    private var fullMembers: [NodeID] {
        configuration.members.filter { !workers.contains($0) && !retired.contains($0) }
    }

    /// The step that takes the vote from `node`, because it is being removed or becomes a worker node. If only two full
    /// members remain, just one of them votes, because a cluster with two voters would stop if either failed.
    private func step(_ kind: Step.Kind, without node: NodeID, staysLearner: Bool) -> Step? {
        var voters: [NodeID] = configuration.voters.filter { $0 != node }
        if configuration.isVoter(node), voters.count < target {
            // If no learner has kept up long enough, promote one that has only just caught up: that is better than
            // having one voter fewer.
            let proven: [NodeID] = heirs(1, to: voters)
            voters += proven.isEmpty ? Array(keepingUp.filter { !retired.contains($0) }.prefix(1)) : proven
        }
        let reachable: [NodeID] = voters.filter { inContact.contains($0) && !absent.contains($0) }
        if voters.count == 2, reachable.count == 2, Set(fullMembers) == Set(voters),
            !workers.contains(node) || staysLearner
        {
            voters = [reachable.first { $0 == leader } ?? reachable[0]]
        }
        let learners: [NodeID] = configuration.members.filter { $0 != node || staysLearner }
        return step(kind, voters, learners)
    }

    // MARK: Zones

    /// Measures how badly the voters are spread over zones. First criterion: one zone holds a majority, so that its
    /// failure stops the cluster. Second: the sum of squares of the voters per zone, which is smallest for an even
    /// spread.
    struct Crowding: Comparable {
        var hasMajority = false
        var squares = 0

        static func < (a: Crowding, b: Crowding) -> Bool {
            a.hasMajority == b.hasMajority ? a.squares < b.squares : !a.hasMajority
        }
    }

    func crowding(_ voters: [NodeID]) -> Crowding {
        let named = voters.compactMap { zones[$0] }
        var crowding = Crowding(squares: voters.count - named.count)
        for count in Dictionary(named.map { ($0, 1) }, uniquingKeysWith: +).values {
            crowding.squares += count * count
            if count * 2 > voters.count { crowding.hasMajority = true }
        }
        return crowding
    }

    /// Up to `count` learners that are ready to vote, chosen for the best spread over zones; ties go to the smallest
    /// id. Choosing one at a time is optimal, because the cost of one more voter depends only on the number already in
    /// its zone.
    private func heirs(_ count: Int, to voters: [NodeID]) -> [NodeID] {
        var chosen: [NodeID] = []
        for _ in 0..<count {
            let open = caughtUp.filter { !retired.contains($0) && !chosen.contains($0) }
            let counts = Dictionary((voters + chosen).compactMap { zones[$0] }.map { ($0, 1) }, uniquingKeysWith: +)
            // Thousands of learners may be ready. Comparing the number of voters per zone avoids a ``crowding(_:)`` for
            // each candidate.
            func crowd(_ id: NodeID) -> Int { zones[id].map { counts[$0] ?? 0 } ?? 0 }
            guard let best = open.min(by: { (crowd($0), $0) < (crowd($1), $1) }) else { break }
            chosen.append(best)
        }
        return chosen
    }

    /// The step that moves a vote to another zone. It is taken only when one zone holds a majority and all voters are
    /// reachable: moving a vote is a risk, so it needs a reason.
    private var exchange: Step? {
        let voters = configuration.voters
        let now = crowding(voters)
        guard now.hasMajority, voters.allSatisfy({ inContact.contains($0) && !absent.contains($0) }) else { return nil }
        for voter in voters.reversed() where voter != leader && zones[voter] != nil {
            let others = voters.filter { $0 != voter }
            guard let heir = heirs(1, to: others).first, crowding(others + [heir]) < now else { continue }
            return step(
                .exchange(voter, by: heir), others + [heir], configuration.learners.filter { $0 != heir } + [voter])
        }
        return nil
    }

    private var pruning: Step? {
        for learner in configuration.learners
        where !inContact.contains(learner) && (goneLearners.contains(learner) || supplanted.contains(learner)) {
            // Keep an absent learner that is one of only two full members: without it, jobs would keep only one copy of
            // their data.
            if !supplanted.contains(learner), fullMembers.count == 2, fullMembers.contains(learner) { continue }
            let learners = configuration.learners.filter { $0 != learner }
            if let step = step(.prune(learner), configuration.voters, learners) { return step }
        }
        return nil
    }

    private var replacement: Step? {
        let lost = configuration.voters.filter { !inContact.contains($0) }
        let supplanted = lost.first(where: self.supplanted.contains)
        guard let gone = supplanted ?? (mayRemoveDead ? lost.first(where: dead.contains) : nil) else { return nil }
        let others = configuration.voters.filter { $0 != gone }
        guard let heir = heirs(1, to: others).first else { return nil }
        return step(
            .replace(gone, by: heir, atOnce: supplanted != nil), others + [heir], configuration.learners)
    }

    /// Keeps the number of voters odd. An even number survives no more failures than the odd number below it, but needs
    /// one more node to agree.
    private var promotion: Step? {
        let count = configuration.voters.count % 2 == 0 ? 1 : 2
        guard configuration.voters.count + count <= target else { return nil }
        let ready = heirs(count, to: configuration.voters).sorted()
        guard ready.count == count else { return nil }
        return step(.promote(ready), configuration.voters + ready, configuration.learners)
    }

    /// Removes two dead voters that no learner can replace. The majority becomes smaller by one, so the cluster
    /// survives one more failure among the remaining voters.
    private var demotion: Step? {
        guard mayRemoveDead, configuration.voters.count - 2 >= max(target, minimum) else { return nil }
        let gone = configuration.voters.filter { !inContact.contains($0) && dead.contains($0) }.prefix(2)
        guard gone.count == 2 else { return nil }
        return step(
            .demote(Array(gone)), configuration.voters.filter { !gone.contains($0) }, configuration.learners)
    }
}
