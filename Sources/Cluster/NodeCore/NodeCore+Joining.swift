// How this node comes to a cluster, and how it learns that its data no longer belong to one. Founding is the work of
// ``Bootstrap``; here its decisions are carried out.
import Consensus
import Membership
import Model

extension NodeCore {
    /// The remedy for a node whose state is of no use to its cluster.
    public static let resetHint =
        "to join as a new node, stop it and run: coterie reset --force --data DIR, which keeps its volumes"

    /// The remedy for a node whose host lacks its address.
    public static let addressHint =
        "if the host's address has changed, follow it with: coterie init --interface NAME, "
        + "or name the new one with: coterie init --advertise HOST, or in the agent's bind and advertise"

    /// Whether messages of that history are for this node. A node without a cluster joins the history, but only after
    /// the history is on disk: entries stored later must never be mistaken for part of another history.
    mutating func belongs(to other: Lineage) -> Bool {
        guard other != lineage else { return adopting == nil }
        if raft == nil, adopting == nil {
            adopting = other
            effects.append(.persistLineage(other))
        }
        return false
    }

    /// Ends this node if the member belongs to a later history: the cluster was recovered without this node, so its
    /// data was given up.
    mutating func compareHistory(with member: Member) {
        guard raft != nil, member.state.isPresent, let other = GossipMeta(decoding: member.meta),
            other.state == .member,
            other.lineage.epoch > lineage.epoch
        else { return }
        fence(
            CoterieError(
                .notAllowed,
                "the cluster \(options.cluster) was recovered or restored without this node: \(member.name) is at epoch "
                    + "\(other.lineage.epoch), and the data here are of epoch \(lineage.epoch)",
                hint: NodeCore.resetHint))
    }

    mutating func joinThroughRaft() {
        raft = Raft(
            id: options.id, options: options.raft, recovered: RecoveredLog(), generator: generator.fork(), now: now)
        bootstrap = nil
    }

    mutating func updateBootstrap() {
        guard bootstrap != nil, raft == nil, founding == nil else { return }
        // If a cluster of this name exists already, found none: wait to be admitted.
        let standings = membership.members.filter { $0.state == .alive || $0.state == .suspect }
            .map { ($0.id, GossipMeta(decoding: $0.meta)) }
        let virgins = standings.filter { $0.1?.state == .virgin && Int($0.1?.expect ?? 0) == options.expect }.map(\.0)
        let exists = standings.contains { $0.1?.state == .member }
        bootstrap?.update(virgins: exists ? [] : virgins, now: now)
        for effect in bootstrap?.takeEffects() ?? [] {
            switch effect {
            case .persist(let promise): effects.append(.persistPromise(promise))
            case .send(let message, let to): sendBootstrap(message, to: to)
            case .form(let voters):
                let recovered = RecoveredLog.founding(RaftConfiguration(voters: voters))
                founding = recovered
                effects.append(.found(.founding(recovered)))
            }
        }
    }

    mutating func sendBootstrap(_ message: Bootstrap.Message, to: NodeID) {
        guard let member = membership.member(to) else { return }
        effects.append(.peerFrame(.bootstrapAsk, message.encoded, to: to, address: member.address))
    }

    mutating func foundingIsDurable() {
        guard let recovered = founding else { return }
        founding = nil
        bootstrap = nil
        raft = Raft(id: options.id, options: options.raft, recovered: recovered, generator: generator.fork(), now: now)
        effects.append(.log(.info, "founded the cluster \(options.cluster)"))
    }

    mutating func updateStanding() {
        let isMember = raft.map { $0.lastIndex > 0 || $0.snapshot.index > 0 || $0.recovery != nil } ?? false
        let cordoned = state.scheduling.isCordoned(options.id)
        var current = gossipMeta
        current.state = isMember ? .member : .virgin
        current.cordoned = cordoned
        current.lineage = lineage
        current.ailment = ownAilment
        current.lacksNftables = health.lacksNftables
        current.unenforced = health.unenforced
        current.capacity = health.capacity
        if health.ports.hasFailed { health.ports.follow(watchedMember?.id) }
        current.closedNode = health.ports.closedNode
        if options.isWorker, health.hasHandedOver { current.role = .worker }
        guard current != gossipMeta else { return }
        gossipMeta = current
        membership.handle(.update(tags: options.tags, meta: gossipMeta.encoded), now: now)
    }

    // MARK: - Exclusion

    /// Another member reports that this node was removed by an operator.
    mutating func wasRemoved(by member: NodeID) {
        guard raft != nil else { return }
        guard now >= orders.leavingUntil else { return endLeaving() }
        fence(
            CoterieError(
                .notAllowed, "this node was removed from the cluster, as \(displayName(member)) says",
                hint: NodeCore.resetHint))
    }

    /// How long a node without a leader waits for another one, before it believes that it is the double.
    private static let doublePatience = TimeSpan.seconds(1)

    /// Ends this process if its cluster does not know it. The leader accepts no double. So if it accepts this process, the
    /// other one is the newcomer, and only the member that refuses this one met the other one first. Heartbeats prove no
    /// acceptance, because they also travel as datagrams: what counts is whether the leader itself refuses.
    mutating func refusedAsDouble(_ why: CoterieError, by member: NodeID) {
        if let leader = raft?.leader {
            guard leader == member else { return }
        } else {
            guard leaderLost.map({ now - $0 >= NodeCore.doublePatience }) ?? true else { return }
        }
        isDouble = true
        fence(CoterieError(.notAllowed, why.message, hint: why.hint))
    }

    /// Tells a removed node that gossip has found again. A learner sends no Raft messages that could be refused.
    mutating func refuseIfRemoved(_ member: Member) {
        guard member.id != options.id, member.state == .alive, state.scheduling.isRetired(member.id),
            raft?.configuration.members.contains(member.id) == false,
            GossipMeta(decoding: member.meta)?.lineage == lineage
        else { return }
        effects.append(.peerFrame(.removed, [], to: member.id, address: member.address))
    }

    /// A single message can be lost, and gossip may not notice a quick restart. So the leader repeats it while such a node is alive.
    mutating func remindRemovedMembers() {
        guard raft?.isLeader ?? false, now >= remindRemovedAfter else { return }
        remindRemovedAfter = now + NodeCore.reminderInterval
        for member in membership.members { refuseIfRemoved(member) }
    }

    private static let reminderInterval: TimeSpan = .seconds(1)

    /// Tells a removed node that it was removed. Called when such a node still sends Raft messages, for example to ask
    /// for votes.
    mutating func refuse(removed node: NodeID) {
        guard let address = membership.address(of: node), now >= tellRemovedAfter else { return }
        tellRemovedAfter = now + .milliseconds(200)
        effects.append(.peerFrame(.removed, [], to: node, address: address))
    }

    /// This node's data no longer belongs to the cluster: the driver must end the process.
    mutating func fence(_ why: CoterieError) {
        guard !isFenced else { return }
        isFenced = true
        effects.append(.fenced(why))
    }
}
