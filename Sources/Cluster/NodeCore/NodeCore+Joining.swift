// How this node joins a cluster, and how it learns that its data no longer belongs to that cluster. ``Bootstrap``
// decides when a new cluster is formed; this file carries out its decisions.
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

    /// Whether this node accepts Raft messages of the given lineage. A lineage identifies one history of the cluster;
    /// each recovery or restore starts a new history. A node without a cluster adopts the lineage, but accepts messages
    /// only after the lineage is on disk. Otherwise, after a crash, it could attribute its stored entries to the wrong
    /// history.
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
    mutating func compareHistory(with member: GossipMember) {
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
        // If a cluster of this name exists already, do not bootstrap another one, but wait to be admitted.
        let announced = membership.members.filter { $0.state == .alive || $0.state == .suspect }
            .map { ($0.id, GossipMeta(decoding: $0.meta)) }
        let virgins = announced.filter { $0.1?.state == .virgin && Int($0.1?.expect ?? 0) == options.expect }.map(\.0)
        let exists = announced.contains { $0.1?.state == .member }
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

    mutating func updateGossipMeta() {
        let isMember = raft.map { $0.lastIndex > 0 || $0.snapshot.index > 0 || $0.recovery != nil } ?? false
        let cordoned = state.scheduling.isCordoned(options.id)
        var current = gossipMeta
        current.state = isMember ? .member : .virgin
        current.cordoned = cordoned
        current.lineage = lineage
        current.ailment = ownAilment
        current.lacksNftables = health.lacksNftables
        current.hasTroubledFlows = health.hasTroubledFlows
        current.unenforced = health.unenforced
        current.isolation = health.isolation
        current.capacity = health.capacity
        current.findings = fitness.gossiped
        current.hasSlowDisk = fitness.disk.isSlow(now: now)
        current.clockError = health.clockError
        if options.isWorker, health.hasHandedOver { current.role = .worker }
        guard current != gossipMeta else { return }
        gossipMeta = current
        fitness.reports = nil
        // Many tags leave little room in a member's record, and gossip would refuse the whole update.
        while !current.findings.isEmpty,
            !Membership.fits(name: options.name, tags: options.tags, meta: current.encoded, version: options.version)
        {
            current.findings.removeLast()
        }
        membership.handle(.update(tags: options.tags, meta: current.encoded), now: now)
    }

    // MARK: - Exclusion

    /// Handles another member's report that this node was removed by an operator.
    mutating func wasRemoved(by member: NodeID) {
        guard raft != nil else { return }
        guard now >= orders.leavingUntil else { return endLeaving() }
        fence(
            CoterieError(
                .notAllowed, "this node was removed from the cluster, as \(displayName(member)) says",
                hint: NodeCore.resetHint))
    }

    /// How long a node that has lost its leader waits for a new one, before it believes a member that refuses it as a
    /// duplicate, that is, as a second process with the same id or name.
    private static let doubleTimeout = TimeSpan.seconds(1)

    /// Handles a member's refusal of this process as a duplicate of another process with the same id or name, and ends
    /// this process if the refusal counts. While there is a leader, only the leader's refusal counts. Each member
    /// accepts whichever of the two processes it met first, so members can disagree, and one of them must decide.
    /// Heartbeats from the leader do not prove that it accepts this process, because they also travel as datagrams,
    /// which need no accepted connection.
    mutating func refusedAsDouble(_ why: CoterieError, by member: NodeID) {
        if let leader = raft?.leader {
            guard leader == member else { return }
        } else {
            guard leaderLost.map({ now - $0 >= NodeCore.doubleTimeout }) ?? true else { return }
        }
        isDouble = true
        fence(CoterieError(.notAllowed, why.message, hint: why.hint))
    }

    /// Tells a removed node that it was removed, when gossip sees that node again. This is needed for learners, which
    /// send no Raft messages that could be refused.
    mutating func refuseIfRemoved(_ member: GossipMember) {
        guard member.id != options.id, member.state == .alive, state.scheduling.isRetired(member.id),
            raft?.configuration.members.contains(member.id) == false,
            GossipMeta(decoding: member.meta)?.lineage == lineage
        else { return }
        effects.append(.peerFrame(.removed, [], to: member.id, address: member.address))
    }

    /// The leader repeats the removal notice while a removed node is alive, because a single message can be lost, and
    /// gossip may not notice a quick restart.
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

    /// Tells the driver to end the process, because this node's data no longer belongs to the cluster.
    mutating func fence(_ why: CoterieError) {
        guard !isFenced else { return }
        isFenced = true
        effects.append(.fenced(why))
    }
}
