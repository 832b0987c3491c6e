// The leader's housekeeping: admits members as learners, promotes learners to voters, places pods, and cleans up after
// lost nodes. Gossip suggests what to do; the log decides, so every step is a committed command or configuration.
import Consensus
import Leases
import Membership
import Model
import Protocol
import Queues
import ScatterJobs
import Scheduling
import Wire

/// The leader's notes for housekeeping, kept in memory only.
struct Reconciler: Sendable {
    static let interval = TimeSpan.milliseconds(250)
    /// How long gossip may lag behind the first reservation through a restarted agent.
    static let restartGrace = TimeSpan.milliseconds(500)
    /// How many connections lose their jobs in one turn.
    static let returnsPerTurn = 1_000

    /// What the leader knows.
    struct View: Sendable {
        var options: NodeOptions
        var lineage: Lineage
        var raft: Raft
        var scheduling: SchedulingMachine
        var scatter: ScatterJobMachine
        var queues: QueueMachine
        var leases: LeaseMachine
        var membership: Membership
        var level: Int
        /// See ``NodeCore/levelToJoin``.
        var levelToJoin: Int
        /// This node is about to end, so it gets no further pods.
        var isStopping: Bool
        /// People's clocks, in minutes since 1970.
        var minute: UInt64?
        var now: MonotonicTime
    }

    enum Effect: Sendable {
        case submit(StateCommand)
        /// Propose this configuration. If the log takes it, ``proposed(_:now:)`` must be called.
        case configure(VoterPlan.Step)
    }

    private(set) var nextRun = MonotonicTime.zero
    /// Members that are down, and since when.
    var downSince: [NodeID: MonotonicTime] = [:]
    /// Members that are down and whose process is known to have ended, by the word of their host.
    var ended: Set<NodeID> = []
    /// When the host of a member that still counts as present last refused a connection.
    private(set) var refusedAt: [NodeID: MonotonicTime] = [:]
    /// When the log was last told that these members are down.
    var toldDown: [NodeID: MonotonicTime] = [:]
    /// Since when this leader has known that a node which is down may still run these pods, by their uids.
    var doubtedSince: [UInt64: MonotonicTime] = [:]
    /// The uids of the leaves on such nodes whose shards no other node could run.
    var immovableLeaves: Set<UInt64> = []
    /// Live members that lack committed entries: how far their logs go, and since when.
    var stalled: [NodeID: (match: UInt64, since: MonotonicTime)] = [:]
    var nextMarks: MonotonicTime = .zero
    /// When this leader was last asked to confirm a read, by node. Only by such a read does a node extend the leases of its pods.
    private var lastReads: [NodeID: MonotonicTime] = [:]
    /// The first turn of this leader. Those before it have confirmed no read since.
    private var leadsSince: MonotonicTime?
    /// When this leader last removed a dead voter.
    private var lastRemoval: MonotonicTime?
    /// Learners that are close to the end of the log, and since when.
    private var keptUpSince: [NodeID: MonotonicTime] = [:]
    /// Agents that hold jobs for their connections although no such process is a member, and since when.
    private var goneHolders: [ConnectionHolders: MonotonicTime] = [:]
    /// Agents of which the host said that the process has ended, the latest last.
    private var endedHolders: [ConnectionHolders] = []
    /// The nodes of the agents that hold jobs for their connections. Kept because gossip forgets dead members.
    private var holderNodes: [ConnectionHolders: NodeID] = [:]
    /// Pods of finished gathers whose deletion was already proposed.
    private var clearedRoots: [String] = []
    /// Bindings that were already proposed, by pod.
    private var proposedBindings: [String: UInt64] = [:]
    private var workloads = WorkloadKeeper()
    private(set) var scatterPods = ScatterPods()

    mutating func memberChanged(_ event: MemberEvent, now: MonotonicTime) {
        let id = event.member.id
        switch event.kind {
        case .dead, .leave, .reaped: downSince[id] = downSince[id] ?? now
        case .join, .alive:
            (downSince[id], refusedAt[id]) = (nil, nil)
            ended.remove(id)
            toldDown[id] = nil
        case .suspect, .update: break
        }
        nextRun = min(nextRun, now)
    }

    /// The process of a member that is down has ended, by the word of its host.
    mutating func processEnded(_ id: NodeID, now: MonotonicTime) {
        ended.insert(id)
        nextRun = now
    }

    /// The stream to this member broke, and its host refuses a new one: its clients have lost their connections too.
    mutating func connectionsEnded(of member: Member, now: MonotonicTime) {
        if member.state.isPresent { refusedAt[member.id] = now }
        guard let run = GossipMeta(decoding: member.meta)?.connectionRun, run > 0 else { return }
        endedHolders.append(ConnectionHolders(run: run))
        if endedHolders.count > 64 { endedHolders.removeFirst() }
        nextRun = now
    }

    /// Something has changed that the next turn must see.
    mutating func runSoon(now: MonotonicTime) { nextRun = now }

    /// Begins a turn. Must be called on every node, so that the next turn has a time.
    mutating func turnBegins(now: MonotonicTime) { nextRun = now + Reconciler.interval }

    /// This node does not lead: forgets what only a leader can know.
    mutating func stopLeading() {
        proposedBindings = [:]
        workloads = WorkloadKeeper()
        scatterPods = ScatterPods()
        keptUpSince = [:]
        lastRemoval = nil
        goneHolders = [:]
        doubtedSince = [:]
        immovableLeaves = []
        stalled = [:]
        (lastReads, leadsSince) = ([:], nil)
    }

    mutating func willConfirmRead(of node: NodeID, now: MonotonicTime) { lastReads[node] = now }

    /// The latest time at which the node can have asked for longer leases.
    func lastChance(of node: NodeID, now: MonotonicTime) -> MonotonicTime {
        max(leadsSince ?? now, lastReads[node] ?? .zero)
    }

    /// Decides what the leader does next.
    mutating func run(_ view: View, using generator: inout SeededGenerator) -> [Effect] {
        leadsSince = leadsSince ?? view.now
        var effects: [Effect] = []
        if !view.raft.isChangingConfiguration, let step = voterPlan(view).next { effects.append(.configure(step)) }
        effects += tendMarks(view).map { .submit(.scheduling($0)) }
        effects += clearLostPods(view).map { .submit($0) }
        effects += tendWorkloads(view).map { .submit(.scheduling(.workload($0))) }
        // This plan says which leaves may be placed.
        let scatterSteps: [StateCommand] = tendScatterJobs(view)
        effects += placePods(view, using: &generator).map { .submit(.scheduling($0)) }
        effects += tendGathers(view).map { .submit(.scheduling($0)) }
        effects += scatterSteps.map { .submit($0) }
        effects += returnJobs(view).map { .submit(.queue($0)) }
        return effects
    }

    // MARK: - Voters and learners

    mutating func proposed(_ step: VoterPlan.Step, now: MonotonicTime) {
        switch step.kind {
        case .replace(_, _, atOnce: false), .demote: lastRemoval = now
        case .replace, .remove, .prune, .admit, .promote, .exchange, .resign: break
        }
    }

    /// Collects what the leader knows about voters, learners and newcomers.
    private mutating func voterPlan(_ view: View) -> VoterPlan {
        let (raft, membership, options, now) = (view.raft, view.membership, view.options, view.now)
        let configuration = raft.configuration
        var plan = VoterPlan(raft, membership, now: now)
        plan.retired = view.scheduling.retired.sorted()
        let members = membership.members
        let alive = members.filter { $0.state == .alive }
        let known = Set(configuration.members)
        plan.newcomers = alive.filter { !known.contains($0.id) && mayJoin($0, view) }.map(\.id).sorted()
        let roster: Roster = view.roster
        plan.target =
            alive.count { !roster.isWorker($0.id) } >= 5 ? options.voterTargets.large : options.voterTargets.small
        plan.minimum = members.compactMap { GossipMeta(decoding: $0.meta).map { Int($0.expect) } }.max() ?? 1
        plan.mayRemoveDead = lastRemoval.map { now - $0 >= options.deadVoterGrace } ?? true
        plan.leader = options.id
        for member in members { plan.zones[member.id] = member.tags[VoterPlan.zoneTag] }
        for id in configuration.members where id != options.id {
            let member = membership.member(id)
            let isGone = plan.absent.contains(id)
            if member == nil, downSince[id] == nil { downSince[id] = now }
            let isOverdue = downSince[id].map { now - $0 >= options.deadVoterGrace } ?? false
            if isGone && isOverdue {
                if configuration.isLearner(id) { plan.goneLearners.insert(id) }
                // A voter that left on purpose (a stopped agent) is expected back. Only `coterie leave` and `coterie
                // remove` take its vote.
                if member?.state != .left { plan.dead.insert(id) }
            }
            if let member, !plan.inContact.contains(id),
                alive.contains(where: { $0.id != id && $0.address == member.address })
            {
                plan.supplanted.insert(id)
            }
        }
        plan.noteLearners(raft, roster)
        plan.caughtUp = configuration.learners.filter { learner in
            guard plan.keepingUp.contains(learner) else {
                keptUpSince[learner] = nil
                return false
            }
            let since = keptUpSince[learner] ?? now
            keptUpSince[learner] = since
            return now - since >= options.promotionDelay
        }
        return plan
    }

    private func mayJoin(_ member: Member, _ view: View) -> Bool {
        guard !view.scheduling.isRetired(member.id), let meta = GossipMeta(decoding: member.meta),
            meta.level >= view.levelToJoin
        else { return false }
        return meta.state == .virgin || meta.lineage == view.lineage
    }

    // MARK: - Pods

    private mutating func tendWorkloads(_ view: View) -> [WorkloadCommand] {
        let workers = WorkerIndex(view.queues)
        let surroundings = WorkloadSurroundings(
            nodes: { view.nodes }, minute: view.minute, jobs: { view.queues.openJobs(in: $0) },
            isBusy: workers.isBusy, holders: view.leases.podThatHolds)
        return workloads.commands(view.scheduling, surroundings, now: view.now)
    }

    private mutating func placePods(_ view: View, using generator: inout SeededGenerator) -> [SchedulingCommand] {
        let scheduling = view.scheduling
        let pending = scheduling.unboundPods
        let names = Set(pending.map(\.spec.name))
        proposedBindings = proposedBindings.filter { names.contains($0.key) }
        let open = pending.filter {
            proposedBindings[$0.spec.name] != $0.uid &+ $0.generation && !scatterPods.heldBack.contains($0.name)
        }
        guard !open.isEmpty else { return [] }
        let placed = Placement.place(
            pending: open, nodes: view.nodes, existing: scheduling.pods, claims: scheduling.volumeClaims,
            generator: &generator)
        var commands: [SchedulingCommand] = []
        let explanations = placed.explanations(for: open)
        if !explanations.isEmpty { commands.append(.explain(explanations)) }
        if !placed.bindings.isEmpty { commands.append(.bind(placed.bindings)) }
        for binding in placed.bindings { proposedBindings[binding.name] = binding.uid &+ binding.generation }
        return commands
    }

    // MARK: - Jobs

    /// Whether the member's agent is known to have ended. One that is only silent may run on behind a partition.
    func hasEnded(_ id: NodeID, _ view: View) -> Bool {
        ended.contains(id) || view.membership.member(id)?.state == .left
    }

    /// Returns the jobs of connections whose agent has ended or restarted. Clients of a silent agent may still be working,
    /// so they keep their jobs for the time to run.
    private mutating func returnJobs(_ view: View) -> [QueueCommand] {
        let connections = view.queues.connectionsWithJobs
        guard !connections.isEmpty else { return [] }
        var runs: [NodeID: ConnectionHolders] = [:]
        for member in view.membership.members {
            guard let meta = GossipMeta(decoding: member.meta) else { continue }
            let run = ConnectionHolders(run: meta.connectionRun)
            runs[member.id] = run
            holderNodes[run] = member.id
        }
        let holding = Set(connections.compactMap { ConnectionHolders(of: $0) })
        holderNodes = holderNodes.filter { holding.contains($0.key) }
        let knowsAllRuns = view.raft.configuration.members.allSatisfy { runs[$0] != nil }
        let finished = holding.filter { run in
            guard let node = holderNodes[run] else { return knowsAllRuns }
            return hasEnded(node, view) || (runs[node] ?? run) != run
        }
        var gone: [ConnectionHolders: MonotonicTime] = [:]
        var commands: [QueueCommand] = []
        for connection in connections {
            guard let holders = ConnectionHolders(of: connection) else { continue }
            if !endedHolders.contains(holders) {
                guard finished.contains(holders) else { continue }
                let since = goneHolders[holders] ?? view.now
                gone[holders] = since
                guard view.now - since >= Reconciler.restartGrace else { continue }
            }
            commands.append(.releaseHolder(connection))
            if commands.count == Reconciler.returnsPerTurn { break }
        }
        goneHolders = gone
        return commands
    }

    private mutating func tendScatterJobs(_ view: View) -> [StateCommand] {
        let nodes = { [self] in
            view.nodes.map {
                var node = ScatterNode($0, member: view.membership.member($0.id))
                node.hasEnded = hasEnded($0.id, view)
                if view.scheduling.has(.unreached, $0.id) { node.isPresent = false }
                return node
            }
        }
        return scatterPods.steps(view.scatter, view.scheduling, nodes: nodes, now: view.now).map { step in
            switch step {
            case .pods(let command): .scheduling(command)
            case .job(let command): .scatter(command)
            }
        }
    }

    /// Fails a gather whose root pod has failed. After a gather has ended, deletes its root pod, but only once the pod
    /// has ended too: until then it delivers the result.
    private mutating func tendGathers(_ view: View) -> [SchedulingCommand] {
        let scheduling = view.scheduling
        var commands: [SchedulingCommand] = []
        var done: [String] = []
        for pod in scheduling.pods where !pod.deleting {
            guard case .gather(let id) = pod.owner, view.scatter[id] == nil else { continue }
            let isEnded = scheduling.gather(id)?.state.isTerminal ?? true
            if isEnded && (pod.status.phase.isTerminal || pod.node == nil) { done.append(pod.name) }
        }
        if !done.isEmpty, clearedRoots != done {
            clearedRoots = done
            commands.append(.deletePods(done))
        }
        for gather in scheduling.gathers where !gather.state.isTerminal {
            let pods = gather.pods.compactMap { scheduling.pod(named: $0) }
            guard let root = pods.first(where: { $0.spec.name.hasSuffix("-root") }) else { continue }
            guard root.status.phase == .failed, root.status.reason != "NodeLost" else { continue }
            var progress = gather.progress
            progress.fail(
                GatherFailure(
                    shard: nil, node: root.node.map(view.membership.displayName) ?? "", attempts: 1,
                    error: "the root pod failed: \(root.status.reason) \(root.status.message)"))
            commands.append(.finishGather(id: gather.id, state: .failed, progress: progress))
        }
        return commands
    }
}

extension Reconciler.View {
    var roster: Roster {
        Roster(membership: membership, scheduling: scheduling, configured: raft.configuration.members)
    }

    /// A new node gets pods once the log has reached it. The leader knows that before gossip does.
    var nodes: [NodeView] {
        membership.nodeViews(scheduling, options, isStopping: isStopping) { raft.matchIndex(of: $0) ?? 0 > 0 }
    }
}

extension Membership {
    /// The members as the scheduler sees them.
    /// - Parameter hasLog: asked for a node that gossips that it belongs to no cluster yet.
    func nodeViews(
        _ scheduling: SchedulingMachine, _ options: NodeOptions, isStopping: Bool,
        hasLog: (NodeID) -> Bool = { _ in true }
    ) -> [NodeView] {
        let members = members
        // If no node can start pods, they are placed anyway, so that they fail with the host's own explanation.
        let hasSandbox = members.contains { $0.state == .alive && $0.ailment != .noSandbox }
        return members.map { member in
            let meta = GossipMeta(decoding: member.meta)
            var node = NodeView(
                id: member.id, name: member.name, tags: member.tags, architecture: meta?.architecture ?? "",
                isCordoned: scheduling.isCordoned(member.id) || scheduling.isRetired(member.id),
                podCount: scheduling.pods(on: member.id).count { !$0.status.phase.isTerminal },
                isAlive: member.state == .alive && !(member.id == options.id && isStopping), podLimit: options.podLimit)
            node.capacity = meta?.capacity ?? ResourceAmounts()
            node.ailment = meta?.ailment == .noSandbox && !hasSandbox ? nil : meta?.ailment?.text
            if scheduling.has(.unreached, member.id) || meta?.state == .virgin && !hasLog(member.id) {
                node.ailment = member.unreachedText
            }
            node.isWorker = meta?.role ?? .member != .member
            return node
        }
    }
}

extension VoterPlan {
    /// A voter or learner that has not answered the leader for this long counts as unreachable.
    private static let contactPatience = TimeSpan.seconds(1)

    /// A plan that knows the configuration in force, and whom the leader reaches.
    init(_ raft: Raft, _ membership: Membership, now: MonotonicTime) {
        self.init(configuration: raft.configuration)
        inContact = Set(raft.peersHeard(since: now - VoterPlan.contactPatience))
        inContact.insert(raft.id)
        absent = Set(raft.configuration.members.filter { !(membership.member($0)?.state.isPresent ?? false) })
    }

    mutating func noteLearners(_ raft: Raft, _ roster: Roster) {
        workers = Set(configuration.members.filter(roster.isWorker))
        keepingUp = configuration.learners.filter { learner in
            guard roster.isReachable(learner), inContact.contains(learner), !workers.contains(learner),
                let match = raft.matchIndex(of: learner)
            else { return false }
            return match > 0 && match + 256 >= raft.commitIndex
        }
    }
}

extension VoterPlan.Step {
    /// What the step does, for the agent's log.
    func outline(_ name: (NodeID) -> String) -> String {
        func names(_ ids: [NodeID]) -> String { ids.map(name).joined(separator: " and ") }
        switch kind {
        case .remove(let node): return "\(name(node)) was removed and leaves the voters and learners"
        case .resign(let node): return "\(name(node)) becomes a worker node and votes no longer"
        case .prune(let node): return "the learner \(name(node)) is gone and no longer kept"
        case .admit(let node): return "\(name(node)) becomes a learner"
        case .promote(let nodes): return "\(names(nodes)) shall vote"
        case .replace(let gone, let heir, let atOnce):
            let why = atOnce ? "runs with a new data directory" : "is dead"
            return "the voter \(name(gone)) (\(gone)) \(why): \(name(heir)) takes its place"
        case .demote(let nodes): return "\(names(nodes)) are dead and vote no longer"
        case .exchange(let voter, let heir):
            return "too many voters are in one zone: \(name(heir)) votes instead of \(name(voter))"
        }
    }
}

extension NodeCore {
    /// Lets the reconciler have a turn: once in a while, and at once after a change.
    mutating func reconcile() {
        let hasPending =
            changes.pods || orders.hasRemovals || !changes.topics.isDisjoint(with: [.pods, .members])
        guard now >= reconciler.nextRun || hasPending else { return }
        reconciler.turnBegins(now: now)
        endOrders()
        remindRemovedMembers()
        raiseLevel()
        checkRoles()
        guard tendPodNetwork() else { return reconciler.runSoon(now: now + .milliseconds(10)) }
        for effect in housekeeping() {
            switch effect {
            case .submit(let command): submit(command)
            case .configure(let step): propose(step)
            }
        }
    }

    /// The reconciler's view holds copies, which must be gone before the originals change: the log would be copied.
    private mutating func housekeeping() -> [Reconciler.Effect] {
        guard let raft, raft.isReady else {
            reconciler.stopLeading()
            return []
        }
        let view = Reconciler.View(
            options: options, lineage: lineage, raft: raft, scheduling: state.scheduling, scatter: state.scatter,
            queues: state.queues, leases: state.leases,
            membership: membership, level: state.level, levelToJoin: levelToJoin,
            isStopping: shutdown != nil, minute: minute, now: now)
        return reconciler.run(view, using: &generator)
    }

    private mutating func propose(_ step: VoterPlan.Step) {
        guard case .success = raft?.proposeConfiguration(voters: step.voters, learners: step.learners, now: now)
        else { return }
        reconciler.proposed(step, now: now)
        effects.append(.log(.info, step.outline(displayName)))
    }
}
