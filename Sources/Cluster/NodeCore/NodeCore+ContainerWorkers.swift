// The membership of a cluster with ``ContainerWorkers``: which nodes may take part, and when a worker is forgotten.
import Membership
import Model
import Scheduling

extension GossipMember {
    var workerImage: String? { tags[ContainerWorkers.imageTag] }
    var runsPods: Bool { tags[ContainerWorkers.memberTag] == nil }
}

extension NodeOptions {
    /// Whether this node is a container worker, or a member that serves such workers.
    public var hasContainerWorkers: Bool { tags[ContainerWorkers.imageTag] ?? tags[ContainerWorkers.memberTag] != nil }
}

extension NodeCore {
    /// A forgotten member's end is no longer gossiped, so gossip gets this long first.
    private static let forgetDelay: TimeSpan = .seconds(2)

    /// Ends a worker node of the wrong kind for its cluster. It would either get no work, or mix its image into jobs unnoticed.
    mutating func checkWorkerKind() {
        guard options.isWorker, let leader = raft?.leader.flatMap(membership.member),
            leader.runsPods == options.hasContainerWorkers
        else { return }
        fence(
            CoterieError(
                .conflict, "the cluster \(options.cluster) has \(leader.runsPods ? "no" : "only") container workers",
                hint: "use --worker-image exactly if its members have --container-workers"))
    }

    /// Forgets the container workers that are gone, once the leader has taken their pods and dropped them as learners.
    mutating func forgetContainerWorkers() {
        guard options.hasContainerWorkers, let configuration = raft?.configuration else { return }
        for (id, since) in reconciler.downSince.sorted(by: { $0.key < $1.key })
        where now - since >= NodeCore.forgetDelay && !configuration.members.contains(id)
            && state.scheduling.pods(on: id).isEmpty
        {
            guard let member = membership.member(id) else {
                reconciler.forget(id)
                continue
            }
            if member.workerImage != nil { membership.handle(.forget(id), now: now) }
        }
    }
}

extension Reconciler {
    /// How long a node that is down stays a voter or learner.
    func grace(of id: NodeID, _ view: View) -> TimeSpan {
        guard view.options.hasContainerWorkers, view.roster.isWorker(id) else { return view.options.deadVoterGrace }
        return hasEnded(id, view) ? .zero : view.options.silentNodeGrace
    }

    mutating func noteImages(of members: [GossipMember], now: MonotonicTime) {
        let images: Set<String> = Set(members.filter { $0.state != .left }.compactMap(\.workerImage))
        imagesSince = Dictionary(uniqueKeysWithValues: images.map { ($0, imagesSince[$0] ?? now) })
    }
}
