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
    /// How long the leader waits before it releases the reserved jobs of an agent process that gossip does not list.
    /// The process may be new rather than gone: after a restart, its clients may reserve jobs before gossip announces
    /// it.
    static let restartGrace = TimeSpan.milliseconds(500)
    /// The maximum number of connections whose jobs are released in one run of the reconciler.
    static let returnsPerTurn = 1_000
    /// The most time between two runs that counts towards the end of a pod's lease. After a longer gap, the leader
    /// cannot tell whether it was paused or its clock jumped ahead. If the clock jumped, the pod may still be running.
    private static let longestCountedGap: TimeSpan = .milliseconds(500)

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
        /// See ``NodeCore/levelToJoin``.
        var levelToJoin: Int
        /// Whether this node is about to stop, so it gets no further pods.
        var isStopping: Bool
        /// The wall clock, in minutes since 1970.
        var minute: UInt64?
        var now: MonotonicTime
        /// The number of commands that wait for the next log entry.
        var gatheredCommands: Int
        var verdict: NodeVerdict = NodeVerdict()
        var unfitTimes: [NodeID: UnfitTimes] = [:]
        var outages: NodeOutages
    }

    enum Effect: Sendable {
        case submit(StateCommand)
        /// Propose this configuration. If the log takes it, ``proposed(_:now:)`` must be called.
        case configure(VoterPlan.Step)
    }

    private(set) var nextRun = MonotonicTime.zero
    private var lastRun: MonotonicTime?
    /// Members that are down, and since when.
    var downSince: [NodeID: MonotonicTime] = [:]
    /// Members that are down and whose process is known to have ended, because their host refuses connections.
    var ended: Set<NodeID> = []
    /// When the host of a member that still counts as present last refused a connection.
    private(set) var refusedAt: [NodeID: MonotonicTime] = [:]
    /// When this leader next looks at the pods of each member that is down or given up.
    var nextEviction: [NodeID: MonotonicTime] = [:]
    /// For each pod that may still be running on a node that is down, by uid: since when this leader has known that.
    var doubtedSince: [UInt64: MonotonicTime] = [:]
    /// The uids of leaf pods that stay on their node although it is down, because no other node could run their shards.
    var immovableLeaves: Set<UInt64> = []
    var nextMarks: MonotonicTime = .zero
    /// See ``ScatterNode/imageSince``. Every node keeps this, so that a new leader knows it.
    var imagesSince: [String: MonotonicTime] = [:]
    /// When this leader was last asked to confirm a read, by node. Only by such a read does a node extend the leases of its pods.
    private var lastReads: [NodeID: MonotonicTime] = [:]
    /// When the reconciler first ran under this leader. Earlier leaders cannot have confirmed any read since then.
    private var leadsSince: MonotonicTime?
    /// When this leader last removed a dead voter.
    private var lastRemoval: MonotonicTime?
    /// Learners that are close to the end of the log, and since when.
    private var keptUpSince: [NodeID: MonotonicTime] = [:]
    /// Agent processes whose connections still hold jobs although the process is no longer a member, and since when.
    private var goneHolders: [ConnectionHolders: MonotonicTime] = [:]
    /// Agent processes that have ended, as shown by their host refusing connections. The newest comes last.
    private var endedHolders: [ConnectionHolders] = []
    /// The nodes of the agents that hold jobs for their connections. Kept because gossip forgets dead members.
    private var holderNodes: [ConnectionHolders: NodeID] = [:]
    /// Pods of finished gathers (scatter jobs) whose deletion was already proposed.
    private var clearedRoots: [String] = []
    /// Bindings that were already proposed, by pod.
    private var proposedBindings: [String: UInt64] = [:]
    private(set) var placements: PlacementQueue = PlacementQueue()
    private(set) var workloads = WorkloadController()
    private(set) var scatterPods = ScatterPods()

    mutating func memberChanged(_ event: MemberEvent, now: MonotonicTime) {
        let id = event.member.id
        switch event.kind {
        case .dead, .leave, .reaped: downSince[id] = downSince[id] ?? now
        case .join, .alive: forget(id)
        case .suspect, .update: break
        }
        nextRun = min(nextRun, now)
    }

    /// Forgets that the member was down.
    mutating func forget(_ id: NodeID) {
        (downSince[id], refusedAt[id]) = (nil, nil)
        ended.remove(id)
        nextEviction[id] = nil
    }

    /// Records that the process of a member that is down has ended, as shown by its host refusing connections.
    mutating func processEnded(_ id: NodeID, now: MonotonicTime) {
        ended.insert(id)
        nextRun = now
    }

    /// Records that the stream to this member broke, and that its host refuses a new one. So the member's clients have
    /// lost their connections too.
    mutating func connectionsEnded(of member: GossipMember, now: MonotonicTime) {
        if member.state.isPresent { refusedAt[member.id] = now }
        guard let run = GossipMeta(decoding: member.meta)?.connectionRun, run > 0 else { return }
        endedHolders.append(ConnectionHolders(run: run))
        if endedHolders.count > 64 { endedHolders.removeFirst() }
        nextRun = now
    }

    /// Schedules a run at the given time, because something has changed that the reconciler must see.
    mutating func runSoon(now: MonotonicTime) { nextRun = now }

    /// Begins a run of the reconciler, and schedules the next run. Must be called on every node, not only on the
    /// leader.
    mutating func turnBegins(now: MonotonicTime) {
        if let lastRun, now - lastRun > Reconciler.longestCountedGap {
            extendLeaseWaits(by: now - lastRun - Reconciler.longestCountedGap, now: now)
        }
        lastRun = now
        nextRun = now + Reconciler.interval
    }

    private mutating func extendLeaseWaits(by span: TimeSpan, now: MonotonicTime) {
        func later(_ time: MonotonicTime) -> MonotonicTime { min(time + span, now) }
        leadsSince = leadsSince.map(later)
        lastReads = lastReads.mapValues(later)
        doubtedSince = doubtedSince.mapValues(later)
    }

    /// Forgets the state that only a leader needs, because this node does not lead.
    mutating func stopLeading() {
        proposedBindings = [:]
        placements = PlacementQueue()
        workloads = WorkloadController()
        scatterPods = ScatterPods()
        keptUpSince = [:]
        lastRemoval = nil
        goneHolders = [:]
        doubtedSince = [:]
        immovableLeaves = []
        lastReads = [:]
        leadsSince = nil
    }

    mutating func willConfirmRead(of node: NodeID, now: MonotonicTime) { lastReads[node] = now }

    /// The latest time at which the node can have extended its pods' leases, which it does by a read that the leader
    /// confirms.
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
        effects += workloads.resignations.compactMap(view.leases.resignation).map { .submit(.lease($0)) }
        // Plan the scatter jobs before placing pods, because the plan decides which leaf pods may be placed.
        let scatterSteps: [StateCommand] = tendScatterJobs(view)
        let created: [PodRecord] = newPods(of: scatterSteps, at: view.gatheredCommands + effects.count, view)
        let placement = placePods(view, created: created, using: &generator)
        effects += scatterSteps.map { .submit($0) }
        effects += placement.now.map { .submit(.scheduling($0)) }
        effects += tendGathers(view).map { .submit(.scheduling($0)) }
        if !placement.afterCreation.isEmpty { effects.append(.submit(.scheduling(.bind(placement.afterCreation)))) }
        nextRun = min(nextRun, scatterPods.nextDeadline ?? .distantFuture)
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
        let raft = view.raft
        let membership = view.membership
        let options = view.options
        let now = view.now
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
            let isOverdue = downSince[id].map { now - $0 >= grace(of: id, view) } ?? false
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

    private func mayJoin(_ member: GossipMember, _ view: View) -> Bool {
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

    /// The pods that these commands create, and that can be bound in the same log entry. Pods that reserve resources or
    /// depend on other pods wait for the next run, which sees the effect of the entries that are still uncommitted.
    /// - Parameter position: the likely position of the first command in its entry.
    private func newPods(of commands: [StateCommand], at position: Int, _ view: View) -> [PodRecord] {
        let first: Int? = commands.firstIndex { if case .scheduling(.createPods) = $0 { true } else { false } }
        guard let first else { return [] }
        // ``ReplicatedState`` numbers the commands in this way. The uids are thus a forecast. After a wrong one, the
        // pods are bound in the next entry.
        let number: UInt64 = (view.raft.lastIndex + 1) << 12 | UInt64(min(position + first, 4_095))
        let scheduling: [SchedulingCommand] = commands.compactMap {
            if case .scheduling(let command) = $0 { command } else { nil }
        }
        return view.scheduling.forecast(scheduling, index: number).filter {
            $0.spec.requests == ResourceAmounts() && $0.spec.volumeClaims.isEmpty && $0.spec.affinity == Affinity()
                && !scatterPods.heldBack.contains($0.name)
        }
    }

    /// Returns the commands for the pods that exist, and the bindings of the `created` pods.
    private mutating func placePods(_ view: View, created: [PodRecord], using generator: inout SeededGenerator)
        -> (now: [SchedulingCommand], afterCreation: [PodBinding])
    {
        let scheduling = view.scheduling
        let pending = placements.pending(in: scheduling, nodes: view.nodes)
        let names = Set(pending.map(\.spec.name))
        proposedBindings = proposedBindings.filter { names.contains($0.key) }
        let open = pending.filter {
            proposedBindings[$0.spec.name] != $0.uid &+ $0.generation && !scatterPods.heldBack.contains($0.name)
        }
        guard !open.isEmpty || !created.isEmpty else { return ([], []) }
        let placed = Placement.place(
            pending: open + created, nodes: view.nodes, existing: scheduling.unparkedPods,
            claims: scheduling.volumeClaims,
            transient: scheduling.transientPods(beside: open), generator: &generator)
        let bindings: [PodBinding] = placed.bindings.filter { names.contains($0.name) }
        var commands: [SchedulingCommand] = []
        let explanations = placed.explanations(for: open)
        if explanations.isEmpty, placed.bindings.isEmpty { placements.settle(open, in: scheduling, nodes: view.nodes) }
        if !explanations.isEmpty { commands.append(.explain(explanations)) }
        if !bindings.isEmpty { commands.append(.bind(bindings)) }
        for binding in bindings { proposedBindings[binding.name] = binding.uid &+ binding.generation }
        return (commands, placed.bindings.filter { !names.contains($0.name) })
    }

    // MARK: - Jobs

    /// Whether the member's agent is known to have ended. An agent that is only silent may keep running behind a
    /// partition.
    func hasEnded(_ id: NodeID, _ view: View) -> Bool {
        ended.contains(id) || view.membership.member(id)?.state == .left
    }

    /// Releases the jobs of connections whose agent has ended or restarted. Clients of a silent agent may still be
    /// working, so they keep their jobs for the time to run.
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
                if let image = node.image { node.imageSince = imagesSince[image] ?? view.now }
                if isSettling($0.id, view) { node.isPresent = true }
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
        for id in scheduling.gathersWithPods
        where view.scatter[id] == nil && scheduling.gather(id)?.state.isTerminal ?? true {
            let pods = scheduling.pods(ownedBy: .gather(id))
            done += pods.filter { !$0.deleting && ($0.status.phase.isTerminal || $0.node == nil) }.map(\.name)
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
    func leafLeases(of job: ScatterJob) -> LeafLeases {
        LeafLeases(
            of: job, pods: scheduling.pods(ownedBy: .gather(job.id)), nodes: nodes, grace: options.silentNodeGrace,
            name: membership.displayName)
    }

    var roster: Roster {
        Roster(membership: membership, scheduling: scheduling, verdict: verdict, configured: raft.configuration.members)
    }

    /// The members as the scheduler sees them. A new node gets pods once it has log entries, which the leader learns
    /// from Raft sooner than from gossip.
    var nodes: [NodeView] {
        membership.nodeViews(scheduling, verdict, options, isStopping: isStopping) { raft.matchIndex(of: $0) ?? 0 > 0 }
    }
}

extension Membership {
    /// The members as the scheduler sees them.
    /// - Parameter hasLog: whether a node has received log entries. Called only for a node whose gossip says that it
    ///   belongs to no cluster yet.
    func nodeViews(
        _ scheduling: SchedulingMachine, _ verdict: NodeVerdict, _ options: NodeOptions, isStopping: Bool,
        hasLog: (NodeID) -> Bool = { _ in true }
    ) -> [NodeView] {
        let members = members.filter(\.runsPods)
        // If no node at all can start pods, ignore that fault and place pods anyway. They then fail with the host's own
        // error message, instead of staying pending.
        let hasSandbox = members.contains { $0.state == .alive && $0.ailment != .noSandbox }
        return members.map { member in
            let meta = GossipMeta(decoding: member.meta)
            var node = NodeView(
                id: member.id, name: member.name, tags: member.tags, architecture: meta?.architecture ?? "",
                isCordoned: scheduling.isCordoned(member.id) || scheduling.isRetired(member.id),
                podCount: scheduling.livePodCount(on: member.id),
                isAlive: member.state == .alive && !(member.id == options.id && isStopping))
            node.capacity = meta?.capacity ?? ResourceAmounts()
            node.ailment = meta?.ailment == .noSandbox && !hasSandbox ? nil : meta?.ailment?.text
            if scheduling.has(.unreached, member.id) || meta?.state == .virgin && !hasLog(member.id) {
                node.ailment = verdict.reason(for: member, name: displayName)
            }
            node.isWorker = meta?.role ?? .member != .member
            node.isolation = meta?.isolation ?? []
            return node
        }
    }
}

extension VoterPlan {
    /// A voter or learner that has not answered the leader for this long counts as unreachable.
    static let contactTimeout = TimeSpan.seconds(1)

    /// A plan that knows the configuration in force, and whom the leader reaches.
    init(_ raft: Raft, _ membership: Membership, now: MonotonicTime) {
        self.init(configuration: raft.configuration)
        inContact = Set(raft.peersHeard(since: now - VoterPlan.contactTimeout))
        inContact.insert(raft.id)
        absent = Set(raft.configuration.members.filter { !(membership.member($0)?.state.isPresent ?? false) })
    }

    mutating func noteLearners(_ raft: Raft, _ roster: Roster) {
        workers = Set(configuration.members.filter(roster.isWorker))
        keepingUp = configuration.learners.filter { learner in
            guard roster.isReachable(learner), inContact.contains(learner), !workers.contains(learner),
                let match = raft.matchIndex(of: learner)
            else { return false }
            // A learner keeps up if it is within 256 entries of the commit index, because under load it always lags a
            // little.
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
    /// Runs the reconciler periodically, and at once after a change.
    mutating func reconcile() {
        let hasPending =
            changes.pods || orders.hasRemovals || !changes.topics.isDisjoint(with: [.pods, .members])
        guard now >= reconciler.nextRun || hasPending else { return }
        reconciler.turnBegins(now: now)
        reviewFitness()
        compareClocks()
        if isBelowFloor { leaveOlderCluster() }
        raiseLevel()
        guard !isBelowFloor else {
            if raft?.isLeader == true { reconciler.runSoon(now: now + .milliseconds(5)) }
            return
        }
        endOrders()
        remindRemovedMembers()
        checkWorkerKind()
        forgetContainerWorkers()
        tendPodNetwork()
        watchJobs()
        let chores: [Reconciler.Effect] = housekeeping()
        router.favour(reconciler.workloads.favouredPods)
        for effect in chores {
            switch effect {
            case .submit(let command): submit(command)
            case .configure(let step): propose(step)
            }
        }
    }

    /// Runs the reconciler in a function of its own, so that its view is released before the effects are carried out.
    /// The view shares storage with Raft and the state, so changing them while it exists would copy the whole log.
    private mutating func housekeeping() -> [Reconciler.Effect] {
        guard let raft, isCurrentLeader else {
            reconciler.stopLeading()
            return []
        }
        let view = Reconciler.View(
            options: options, lineage: lineage, raft: raft, scheduling: state.scheduling, scatter: state.scatter,
            queues: state.queues, leases: state.leases,
            membership: membership, levelToJoin: levelToJoin,
            isStopping: shutdown != nil, minute: clocks.minute(now: now), now: now,
            gatheredCommands: router.leading.gathered.count, verdict: fitness.verdict, unfitTimes: fitness.times,
            outages: fitness.outages)
        return reconciler.run(view, using: &generator)
    }

    private mutating func propose(_ step: VoterPlan.Step) {
        guard case .success = raft?.proposeConfiguration(voters: step.voters, learners: step.learners, now: now)
        else { return }
        reconciler.proposed(step, now: now)
        effects.append(.log(.info, step.outline(displayName)))
    }
}
